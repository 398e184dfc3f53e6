//! Gets and renews the cluster's TLS certificates by ACME.
//!
//! Every node runs this job. Before a node orders a certificate, it claims the order's row. So one node orders, and
//! another one takes over if that fails. If two nodes claim a row at the same moment, both may order: that costs the
//! authority some work, and the later certificate stays. All delays are in the rows, so that no restart makes the
//! cluster ask more often than the authority allows.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Serialize, de::DeserializeOwned};

use super::{JobOutcome, get_value};
use crate::{
    acme::{
        Account, AcmeCommand, AcmeError, AcmeErrorKind, AcmeReport, Authority, Certificate, Method,
        Validity,
    },
    domain::{
        certificate::{
            ACCOUNT_PREFIX, CERTIFICATE_PREFIX, ORDER_PREFIX, OrderState, decode_value,
            name_from_key, parse_row, row_key, to_json,
        },
        pager::Pager,
    },
    effect::PeerError,
    flow::Window,
    node::{
        control::{Command, Report},
        gossip::CertificateInfo,
    },
    quorum, span,
    store::Table,
    table::{access::SettingRow, key},
    task::{Cx, Reason},
    time::Timestamp,
    view::View,
    web::site,
};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// How long a node may take for an order. It has three steps at most, and the host gives up each after 90 s.
const CLAIM_DURATION: Duration = MINUTE.saturating_mul(5);

/// How long a node waits for concurrent claims of others.
const CLAIM_RACE_WAIT: Duration = Duration::from_millis(300);

/// How long clients wait for a certificate that another node orders.
const PEER_ORDER_TIMEOUT: Duration = Duration::from_secs(15);

const FIRST_RETRY_DELAY: Duration = Duration::from_secs(10);

const CONCURRENT_ORDERS: usize = 4;

/// The maximum number of orders per hour and cluster for domains that are not configured. Let's Encrypt allows 100 an
/// hour for an account.
const ORDERS_PER_HOUR: usize = 20;

/// In characters, for the status.
const ERROR_LEN_MAX: usize = 300;

/// The delay after so many failures: 10 s, 1, 6 and 36 minutes, and so on, up to an hour for configured domains, and a day
/// for others. Let's Encrypt allows five failures an hour for a domain.
fn retry_delay(failures: u32, is_configured: bool) -> Duration {
    let all = FIRST_RETRY_DELAY.saturating_mul(6_u32.saturating_pow(failures.saturating_sub(1)));
    all.min(if is_configured { HOUR } else { DAY })
}

/// The longest delay after an authority did not answer, because it has counted no failure.
const OUTAGE_DELAY_MAX: Duration = MINUTE.saturating_mul(10);

/// Orders all certificates that are due.
pub(super) async fn run(cx: Cx, view: &View) -> Result<JobOutcome, PeerError> {
    let Some(authority) = &view.config.acme else { return Ok(JobOutcome::Done) };
    let wanted: BTreeSet<String> = match cx.control(Command::WantedCertificates).await {
        Ok(Report::Names(names)) => names.into_iter().collect(),
        other => panic!("asked for names, the node answered {other:?}"),
    };
    // A node without a role has no copy of the rows.
    let result = if view.ring.members().contains(&view.node) {
        Box::pin(order_due(cx, view, authority, &wanted)).await
    } else {
        Ok(())
    };
    for name in wanted {
        wake_waiting_clients(cx, &name).await;
    }
    result?;
    report_first_expiry(cx, view, authority).await?;
    Ok(JobOutcome::Done)
}

async fn wake_waiting_clients(cx: Cx, name: &str) {
    let settled = cx.control(Command::SettleCertificate(name.to_owned())).await;
    settled.expect("the node accepts every name");
}

async fn order_due(
    cx: Cx,
    view: &View,
    authority: &Authority,
    wanted: &BTreeSet<String>,
) -> Result<(), PeerError> {
    let due = list_due_domains(cx, view, authority, wanted).await?;
    let (mut window, mut result) = (Window::new(CONCURRENT_ORDERS), Ok(()));
    for name in &due {
        if window.is_full() {
            result = result.and(window.next().await.unwrap_or(Ok(())));
        }
        window.push(async move {
            let ended = obtain_certificate(cx, view, authority, name).await;
            wake_waiting_clients(cx, name).await;
            ended
        });
    }
    while let Some(ended) = window.next().await {
        result = result.and(ended);
    }
    result
}

/// The rows with this prefix, as this node has them. Those of a thousand websites have some 100 KiB without their
/// certificates.
async fn collect_settings<T: DeserializeOwned, V>(
    cx: Cx,
    view: &View,
    prefix: &str,
    keep: impl Fn(T) -> V,
) -> Result<BTreeMap<String, V>, PeerError> {
    let mut found = BTreeMap::new();
    let mut pager = Pager::local(cx, view, Table::Setting, key::prefix_range(row_key(prefix, "")));
    while let Some(rows) = pager.next_page().await? {
        for (row_key, value) in &rows {
            if let (Some(name), Some(contents)) =
                (name_from_key(prefix, row_key), decode_value(Some(value))?)
            {
                found.insert(name, keep(contents));
            }
        }
    }
    Ok(found)
}

/// The domains whose certificates are to be ordered now.
async fn list_due_domains(
    cx: Cx,
    view: &View,
    authority: &Authority,
    wanted: &BTreeSet<String>,
) -> Result<Vec<String>, PeerError> {
    let now = cx.now().wall;
    let certificates =
        collect_settings(cx, view, CERTIFICATE_PREFIX, |found: Certificate| found.valid).await?;
    let orders = collect_settings(cx, view, ORDER_PREFIX, |order: OrderState| order).await?;
    let is_configured = |name: &String| authority.domains.contains(name);
    let is_due = |name: &&String| {
        certificates.get(*name).is_none_or(|valid| now >= valid.renewal_time())
            && orders
                .get(*name)
                .is_none_or(|order| now >= order.next || is_claimed(view, order, now))
    };
    let is_recent = |(name, order): &(&String, &OrderState)| {
        !is_configured(name) && order.began.after(HOUR) > now
    };
    let mut orders_left = ORDERS_PER_HOUR.saturating_sub(orders.iter().filter(is_recent).count());
    let mut due: Vec<String> = authority.domains.iter().filter(is_due).cloned().collect();
    let others: BTreeSet<&String> = certificates.keys().chain(wanted).collect();
    for name in others.into_iter().filter(|name| !is_configured(name)).filter(is_due) {
        if site::find_domain_owner(cx, view, name).await?.is_none() {
            if certificates.contains_key(name) {
                delete_certificate(cx, view, name).await?;
            }
        } else if orders_left == 0 {
            if wanted.contains(name) {
                log::warn!(
                    "no TLS certificate for {name} yet: {ORDERS_PER_HOUR} were ordered in an hour"
                );
            }
        } else {
            orders_left -= 1;
            due.push(name.clone());
        }
    }
    Ok(due)
}

/// Deletes a certificate that is due for renewal, and that no bucket needs any more.
async fn delete_certificate(cx: Cx, view: &View, name: &str) -> Result<(), PeerError> {
    log::info!(
        "deleting the TLS certificate {name}: no website and no public bucket has this domain"
    );
    let certificate = row_key(CERTIFICATE_PREFIX, name);
    let deleted = edit_setting(cx, view, &certificate, |row| {
        let now = cx.now().wall;
        if parse_row::<Certificate>(row)?.is_some_and(|found| now >= found.valid.renewal_time()) {
            row.document.set(None, now);
        }
        Ok(())
    });
    deleted.await.map(drop)
}

/// Replaces the contents of a row, on every node that can be reached.
async fn write_setting<T: Serialize>(
    cx: Cx,
    view: &View,
    row_key: &[u8],
    contents: Option<&T>,
) -> Result<(), PeerError> {
    let wanted = contents.and_then(to_json);
    edit_setting(cx, view, row_key, |row| {
        row.document.set(wanted.clone(), cx.now().wall);
        Ok(())
    })
    .await
    .map(drop)
}

async fn edit_setting(
    cx: Cx,
    view: &View,
    row_key: &[u8],
    change: impl Fn(&mut SettingRow) -> Result<(), PeerError>,
) -> Result<SettingRow, PeerError> {
    let live = |row: Option<SettingRow>| Ok::<_, PeerError>(row.unwrap_or_default());
    quorum::edit_row(cx, view, row_key, live, change).await?.ok_or(PeerError::Busy)
}

/// Orders a certificate, unless another node has it or orders it.
async fn obtain_certificate(
    cx: Cx,
    view: &View,
    authority: &Authority,
    name: &str,
) -> Result<(), PeerError> {
    let certificate = row_key(CERTIFICATE_PREFIX, name);
    let row =
        quorum::get_confirmed_row::<SettingRow>(cx, view, &certificate).await?.unwrap_or_default();
    let stored = parse_row::<Certificate>(&row)?;
    if stored.is_some_and(|stored| cx.now().wall < stored.valid.renewal_time()) {
        return Ok(());
    }
    let is_configured = authority.domains.iter().any(|domain| domain == name);
    let Some(state) = claim_order(cx, view, name, is_configured).await? else {
        return wait_for_peer_order(cx, view, name).await;
    };
    log::info!("ordering a TLS certificate for {name}");
    let ended = match place_order(cx, view, authority, name, &state).await {
        Ok(issued) => {
            write_setting(cx, view, &certificate, Some(&issued)).await?;
            log::info!("new TLS certificate for {name}");
            OrderState { began: state.began, ..OrderState::default() }
        }
        Err(OrderError::Peer(error)) => return Err(error),
        Err(OrderError::Acme(error)) => {
            let delay = retry_delay(state.failures, is_configured);
            record_failure(cx, name, &state, &error, delay)
        }
    };
    write_setting(cx, view, &row_key(ORDER_PREFIX, name), Some(&ended)).await
}

/// Logs a failed attempt, and returns the order's new state.
fn record_failure(
    cx: Cx,
    name: &str,
    state: &OrderState,
    error: &AcmeError,
    delay: Duration,
) -> OrderState {
    let is_unavailable = error.kind == AcmeErrorKind::Unavailable;
    let delay = if is_unavailable { delay.min(OUTAGE_DELAY_MAX) } else { delay };
    let delay = delay.max(error.retry_after.unwrap_or_default());
    let wait = span::format_duration(delay);
    log::warn!("cannot get a TLS certificate for {name}: {error}; retrying in {wait}");
    OrderState {
        began: state.began,
        failures: state.failures,
        error: Some(error.reason.chars().take(ERROR_LEN_MAX).collect()),
        next: cx.now().wall.after(delay),
        ..OrderState::default()
    }
}

/// Whether another node that is up has claimed the order.
fn is_claimed(view: &View, state: &OrderState, now: Timestamp) -> bool {
    let mut up = view.peers.iter().filter(|(_, peer)| peer.up);
    up.any(|(node, _)| state.is_claimed_by(*node, now))
}

/// Claims the order of a certificate. `None` if another node that is up has claimed it, or has just failed.
///
/// An attempt counts as failed until it has succeeded. So nodes that crash during orders do not repeat them at once.
async fn claim_order(
    cx: Cx,
    view: &View,
    name: &str,
    is_configured: bool,
) -> Result<Option<OrderState>, PeerError> {
    let (order, now) = (row_key(ORDER_PREFIX, name), cx.now().wall);
    let row = edit_setting(cx, view, &order, |row| {
        let state = parse_row::<OrderState>(row)?.unwrap_or_default();
        if !is_claimed(view, &state, now) && now >= state.next {
            let failures = state.failures.saturating_add(1);
            let claimed = OrderState {
                node: Some(view.node.to_string()),
                until: now.after(CLAIM_DURATION),
                began: now,
                challenge: None,
                failures,
                next: now.after(retry_delay(failures, is_configured)),
                error: state.error,
            };
            row.document.set(to_json(&claimed), now);
        }
        Ok(())
    });
    let mut row = row.await?;
    if !quorum::has_single_full_copy(view) {
        cx.sleep(CLAIM_RACE_WAIT, Reason("other nodes may claim the same order")).await;
        row = quorum::get_confirmed_row(cx, view, &order).await?.unwrap_or_default();
    }
    let is_ours = |state: &OrderState| state.is_claimed_by(view.node, now) && state.began == now;
    Ok(parse_row::<OrderState>(&row)?.filter(is_ours))
}

/// Waits while another node orders the certificate, because clients of this node may wait for it, too.
async fn wait_for_peer_order(cx: Cx, view: &View, name: &str) -> Result<(), PeerError> {
    let began = cx.now().mono;
    loop {
        let value = get_value(cx, view, Table::Setting, &row_key(ORDER_PREFIX, name)).await?;
        let state = decode_value::<OrderState>(value.as_deref())?.unwrap_or_default();
        let now = cx.now();
        if !is_claimed(view, &state, now.wall) || now.mono.since(began) > PEER_ORDER_TIMEOUT {
            return Ok(());
        }
        cx.sleep(CLAIM_RACE_WAIT, Reason("another node orders the certificate")).await;
    }
}

enum OrderError {
    Peer(PeerError),
    Acme(AcmeError),
}

impl From<PeerError> for OrderError {
    fn from(error: PeerError) -> Self {
        Self::Peer(error)
    }
}

impl From<AcmeError> for OrderError {
    fn from(error: AcmeError) -> Self {
        Self::Acme(error)
    }
}

async fn place_order(
    cx: Cx,
    view: &View,
    authority: &Authority,
    name: &str,
    state: &OrderState,
) -> Result<Certificate, OrderError> {
    let directory = || authority.directory.clone();
    // Alternate the methods: one of the two works wherever clients reach the node.
    let method = if state.failures.is_multiple_of(2) { Method::Http } else { Method::TlsAlpn };
    let account = load_or_create_account(cx, view, authority).await?;
    let command = AcmeCommand::Order {
        directory: directory(),
        account: account.clone(),
        name: name.to_owned(),
        method,
    };
    let (order, challenge) = match cx.acme(command).await {
        Ok(AcmeReport::Ordered(order, challenge)) => (order, challenge),
        Ok(other) => panic!("asked for an order, the host answered {other:?}"),
        Err(error) => {
            if error.kind == AcmeErrorKind::NoAccount {
                // The next attempt creates another one.
                let accounts = row_key(ACCOUNT_PREFIX, &authority.directory);
                write_setting::<Account>(cx, view, &accounts, None).await?;
            }
            return Err(error.into());
        }
    };
    if challenge.is_some() {
        let state = OrderState { challenge, ..state.clone() };
        write_setting(cx, view, &row_key(ORDER_PREFIX, name), Some(&state)).await?;
    }
    let report = cx.acme(AcmeCommand::Finish { directory: directory(), account, order }).await?;
    let AcmeReport::Issued(certificate) = report else {
        panic!("asked for a certificate, the host answered {report:?}")
    };
    Ok(certificate)
}

async fn load_or_create_account(
    cx: Cx,
    view: &View,
    authority: &Authority,
) -> Result<Account, OrderError> {
    let row_key = row_key(ACCOUNT_PREFIX, &authority.directory);
    let row =
        quorum::get_confirmed_row::<SettingRow>(cx, view, &row_key).await?.unwrap_or_default();
    if let Some(account) = parse_row(&row)? {
        return Ok(account);
    }
    let report = cx.acme(AcmeCommand::Register { authority: authority.clone() }).await?;
    let AcmeReport::Registered(created) = report else {
        panic!("asked for an account, the host answered {report:?}")
    };
    // Another node may have created one at the same time.
    let row = edit_setting(cx, view, &row_key, |row| {
        if row.document.value.is_none() {
            row.document.set(to_json(&created), cx.now().wall);
        }
        Ok(())
    });
    Ok(parse_row(&row.await?)?.unwrap_or(created))
}

/// Reports the certificate that expires first, or a missing one, for the status.
async fn report_first_expiry(cx: Cx, view: &View, authority: &Authority) -> Result<(), PeerError> {
    let certificates =
        collect_settings(cx, view, CERTIFICATE_PREFIX, |found: Certificate| found.valid).await?;
    let mut orders =
        collect_settings(cx, view, ORDER_PREFIX, |order: OrderState| order.error).await?;
    let names: BTreeSet<&String> = certificates.keys().chain(&authority.domains).collect();
    let infos = names.into_iter().map(|name| CertificateInfo {
        name: name.clone(),
        valid: certificates.get(name).copied(),
        error: orders.remove(name).flatten(),
    });
    let end =
        |info: &CertificateInfo| info.valid.map_or(Timestamp(0), |Validity { until, .. }| until);
    let first = infos.min_by_key(end);
    let reported = cx.control(Command::Certificate(first)).await;
    reported.expect("the node accepts every certificate");
    Ok(())
}
