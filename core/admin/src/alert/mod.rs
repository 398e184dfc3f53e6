//! Alerts: messages to the operator when a problem begins and ends. `architecture/alerts.md` has
//! the design.
//!
//! This file has the targets and their calls. The job is in this crate because it needs the whole
//! status.

pub(crate) mod acceptances;
mod job;
pub(crate) mod memory;
mod message;
mod plan;
mod receipt;

use mews_admin_api::api::{self, ErrorCode};
use mews_cluster::{alert::Delivery, flow::join_all, node::status::Status, task::Cx, view::View};
use mews_daemon::webhook::{Url, format_authorization};
use mews_domain::{
    self as domain,
    alert::{ALERT_TARGETS, AlertFormat, AlertTarget},
};
use mews_store::table::access::SettingRow;

use crate::{authorize::AdminPrincipal, cluster, error::AdminError};
pub use job::create_alert_task;
pub(crate) use message::Message;
pub(crate) use plan::Survey;

/// All targets share one row, and get their messages concurrently.
const TARGETS_MAX: usize = 8;

/// The most bytes in a URL, and in a token.
const TEXT_MAX: usize = 2048;

enum Target<'a> {
    Url(AlertTarget),
    /// The `alert_command` of this node.
    Command(&'a [String]),
}

impl Target<'_> {
    fn describe(&self) -> api::AlertTargetResp {
        let (id, format, address) = match self {
            Self::Url(AlertTarget { id, format, url, .. }) => {
                let origin: Vec<&str> = url.split(['/', '?']).take(3).collect();
                (id.clone(), format.name(), origin.join("/"))
            }
            // Nodes with the same command share the ID, and so send one message together.
            Self::Command(words) => {
                let hash = blake3::hash(words.join("\0").as_bytes()).to_hex();
                // A whole command line in one word may contain a secret.
                let program = words[0].split_whitespace().next().unwrap_or_default();
                (hash[..8].to_owned(), "command", program.to_owned())
            }
        };
        api::AlertTargetResp { id, format: format.to_owned(), address }
    }

    async fn send_message(&self, cx: &Cx, message: &Message) -> Result<(), String> {
        match self {
            Self::Url(target) => {
                let receipt = cx.deliver_alert(message.build_request(target)).await?;
                receipt::check_receipt(target, &receipt)
            }
            Self::Command(words) => {
                let title = message.title.clone();
                let text = format!("{}\n", message.text);
                let delivery = Delivery::Command { words: words.to_vec(), title, text };
                cx.deliver_alert(delivery).await.map(drop)
            }
        }
    }
}

fn parse_targets<'a>(view: &'a View, row: &SettingRow) -> Result<Vec<Target<'a>>, AdminError> {
    let command = Some(&view.config.alert_command[..]).filter(|words| !words.is_empty());
    let targets = ALERT_TARGETS.parse(row)?.unwrap_or_default();
    Ok(targets.into_iter().map(Target::Url).chain(command.map(Target::Command)).collect())
}

/// The targets to which this node sends. Needs no quorum.
async fn read_targets(cx: &Cx) -> Result<Vec<Target<'_>>, AdminError> {
    let view = cx.view();
    if !view.has_role() {
        return Err(AdminError::invalid("a node without a role sends no alerts; ask another one"));
    }
    parse_targets(view, &job::read_row(cx, view.node, ALERT_TARGETS.key("")).await?)
}

pub(super) async fn list(cx: &Cx) -> Result<Vec<api::AlertTargetResp>, AdminError> {
    Ok(read_targets(cx).await?.iter().map(Target::describe).collect())
}

/// Whether any node has a target. `None` if this node cannot tell.
pub(super) async fn has_target(cx: &Cx, status: &Status) -> Option<bool> {
    let mut options = status.nodes.iter().filter_map(|node| node.options.as_ref());
    let has_command = options.any(|options| options.get("alert_command").is_some());
    Some(has_command || !read_targets(cx).await.ok()?.is_empty())
}

pub(super) async fn send_test(cx: &Cx) -> Result<Vec<api::AlertTestResp>, AdminError> {
    let targets = read_targets(cx).await?;
    if targets.is_empty() {
        return Err(AdminError::invalid(
            "alerts have no target; add one with `mews alert add URL`",
        ));
    }
    let message = &Message::for_test(&cluster::read_status(cx).await);
    let tests = targets.iter().map(|target| async move {
        let error = target.send_message(cx, message).await.err();
        api::AlertTestResp { target: target.describe(), error }
    });
    Ok(join_all(tests.collect()).await)
}

fn guess_format(url: &Url) -> AlertFormat {
    let host = url.host.as_str();
    let path = url.target.split('?').next().unwrap_or_default();
    if host.starts_with("ntfy.") {
        AlertFormat::Ntfy
    } else if host == "hooks.slack.com" || path.ends_with("/slack") {
        AlertFormat::Slack
    } else if host.ends_with("discord.com") || host.ends_with("discordapp.com") {
        AlertFormat::Discord
    } else if host == "hc-ping.com" || path.starts_with("/ping/") || path.contains("/api/push/") {
        AlertFormat::Heartbeat
    } else if path.ends_with("/message") {
        AlertFormat::Gotify
    } else {
        AlertFormat::Json
    }
}

fn parse_request(cx: &Cx, request: api::AddAlertTargetRequest) -> Result<AlertTarget, AdminError> {
    let api::AddAlertTargetRequest { url, format, auth } = request;
    let parsed = url.parse::<Url>().ok().filter(|_| url.len() <= TEXT_MAX).ok_or_else(|| {
        AdminError::invalid(format!(
            "invalid URL: expected one such as https://ntfy.sh/TOPIC, of at most {TEXT_MAX} bytes, \
             without spaces and without USER:PASSWORD@"
        ))
    })?;
    let format = match format {
        None => guess_format(&parsed),
        Some(name) => {
            AlertFormat::ALL.into_iter().find(|it| it.name() == name).ok_or_else(|| {
                let names = AlertFormat::ALL.map(AlertFormat::name).join(", ");
                AdminError::invalid(format!("unknown format `{name}`; choose one of {names}"))
            })?
        }
    };
    let is_valid = |token: &str| {
        (1..=TEXT_MAX).contains(&token.len()) && token.bytes().all(|b| matches!(b, b' '..=b'~'))
    };
    if !auth.as_deref().is_none_or(is_valid) {
        let message = format!("invalid token: expected 1 to {TEXT_MAX} visible ASCII characters");
        return Err(AdminError::invalid(message));
    }
    let id: [u8; 4] = cx.random();
    let authorization = auth.as_deref().map(format_authorization);
    let url = format!(
        "http{}://{}{}",
        if parsed.is_secure { "s" } else { "" },
        parsed.authority,
        parsed.target
    );
    Ok(AlertTarget { id: hex::encode(id), format, url, authorization })
}

pub(super) async fn add(
    cx: &Cx,
    principal: &AdminPrincipal,
    request: api::AddAlertTargetRequest,
) -> Result<api::AlertTargetResp, AdminError> {
    let has_format = request.format.is_some();
    let mut target = parse_request(cx, request)?;
    let change =
        |targets: &mut Vec<AlertTarget>| match targets.iter_mut().find(|it| it.url == target.url) {
            Some(known) => {
                // The ID names the alerts that it has received.
                target.id.clone_from(&known.id);
                if !has_format {
                    target.format = known.format;
                }
                target.authorization = target.authorization.take().or(known.authorization.take());
                *known = target.clone();
            }
            None => targets.push(target.clone()),
        };
    edit_targets(cx, principal, change).await?;
    Ok(Target::Url(target).describe())
}

pub(super) async fn remove(
    cx: &Cx,
    principal: &AdminPrincipal,
    id: &str,
) -> Result<api::Nothing, AdminError> {
    let mut is_known = false;
    let change = |targets: &mut Vec<AlertTarget>| {
        is_known |= targets.iter().any(|target| target.id == id);
        targets.retain(|target| target.id != id);
    };
    edit_targets(cx, principal, change).await?;
    let message = "no URL has this ID; see `mews alert list`. To remove a command, edit the \
         configuration file";
    is_known
        .then_some(api::Nothing)
        .ok_or_else(|| AdminError::not_found(ErrorCode::NoSuchAlertTarget, message))
}

async fn edit_targets(
    cx: &Cx,
    principal: &AdminPrincipal,
    mut change: impl FnMut(&mut Vec<AlertTarget>),
) -> Result<(), AdminError> {
    // A target makes every node send requests into its own network.
    if !principal.has_full_access() {
        return Err(AdminError::denied("only a token with the scope * may change alert targets"));
    }
    let change = |row: &mut SettingRow| {
        let mut targets = ALERT_TARGETS.parse(row)?.unwrap_or_default();
        change(&mut targets);
        if targets.len() > TARGETS_MAX {
            return Err(AdminError::invalid(format!(
                "alerts have {TARGETS_MAX} targets, the maximum; remove one with `mews alert \
                 remove ID`"
            )));
        }
        ALERT_TARGETS.set(row, Some(&targets), cx.now().wall);
        Ok(())
    };
    let edited = ALERT_TARGETS.edit(cx, "", change).await?;
    edited.map(drop).ok_or_else(|| domain::Error::Contended("alert targets".to_owned()).into())
}
