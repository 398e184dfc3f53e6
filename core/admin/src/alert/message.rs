//! The text of an alert, and its request in the format of each service.

use std::cmp::Reverse;

use mews_admin_api::{api::ProblemResp, node_names::NodeNames};
use mews_base::date;
use mews_cluster::{
    alert::Delivery,
    node::status::Status,
    problem::{Problem, Severity},
};
use mews_domain::alert::{AlertFormat, AlertTarget};
use serde_json::{Value, json};

use crate::cluster::describe_problem;

/// The bytes of all problems in a text. Discord takes 2,000 characters, and ntfy 4,096 bytes.
const TEXT_MAX: usize = 1500;
const NAME_MAX: usize = 120;

/// The bytes of the largest body with a text. A test has exactly this size, so a service that takes
/// it takes every alert.
const TEXT_BODY_MAX: usize = 2000;

/// The same for plain JSON, which has whole problems: about fifty fit.
const JSON_BODY_MAX: usize = 64 << 10;

const PADDING_NOTE: &str = "\n\nThe dots give this test the size of the largest alert:\n";

/// Discord's flag against previews of links.
const SUPPRESS_EMBEDS: u32 = 1 << 2;

pub(crate) struct Message {
    /// Plain ASCII without any text of users, so it is safe in a header and in markup.
    pub title: String,
    pub text: String,
    /// `None` for good news.
    severity: Option<Severity>,
    document: Value,
    is_test: bool,
}

/// At most `max` bytes of a text, and a mark if it has more.
pub(super) fn clip_text(text: &str, max: usize) -> String {
    match text.char_indices().find(|(at, letter)| at + letter.len_utf8() > max) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// The problem, and its next step unless another one causes it.
fn describe_alert(problem: &ProblemResp) -> String {
    match &problem.remedy {
        Some(remedy) if remedy.caused_by.is_none() => format!("{} {}", remedy.summary, remedy.step),
        Some(remedy) => remedy.summary.clone(),
        None => problem.seen.clone(),
    }
}

impl Message {
    pub fn for_test(status: &Status) -> Self {
        Self::new(status, Default::default())
    }

    /// `groups` are the problems that have begun, that have ended, and that last.
    pub fn new(status: &Status, mut groups: [Vec<Problem>; 3]) -> Self {
        groups.iter_mut().for_each(|group| group.sort_by_key(|it| Reverse(it.severity)));
        let names = NodeNames::from_status(status);
        let [begun, ended, lasting] = &groups;
        let sender = clip_text(&names.get(&status.node.to_string()), NAME_MAX);
        let mut events = ["problem", "resolved", "reminder"].into_iter().zip(&groups);
        let (event, main) = events.find(|(_, group)| !group.is_empty()).unwrap_or(("test", begun));
        let topic = main.first().map_or(format!("from {sender}"), |first| {
            let node = first.node.map(|node| format!(" on {}", names.get(&node.to_string())));
            let more = (main.len() > 1).then(|| format!(", and {} more", main.len() - 1));
            format!("{}{}{}", first.code, node.unwrap_or_default(), more.unwrap_or_default())
        });
        let title = format!("Mews {event}: {}", clip_text(&topic, NAME_MAX));
        let open = [&begun[..], &lasting[..]].concat();
        let describe = |group: &[Problem]| -> Vec<_> {
            group.iter().map(|it| describe_problem(status, &names, it, &open)).collect()
        };
        let [begun, mut ended, lasting] = [begun, ended, lasting].map(|group| describe(group));
        ended.iter_mut().for_each(|problem| problem.remedy = None);
        let mut lines = Vec::new();
        for (label, group) in [("New", &begun), ("Resolved", &ended), ("Still open", &lasting)] {
            // A name must not begin a line: mail programs take some lines for commands.
            let texts = group.iter().map(|it| describe_alert(it).replace(char::is_control, " "));
            lines.extend(texts.map(|text| format!("{label}: {text}")));
        }
        if main.is_empty() {
            lines.push("This is a test. Alerts arrive here.".to_owned());
        } else if begun.is_empty() && lasting.is_empty() {
            lines.push("No alert is open.".to_owned());
        }
        let text = clip_text(&lines.join("\n\n"), TEXT_MAX);
        let text = format!("{text}\n\nSent by {sender}. `mews status` shows all problems.");
        let document = json!({
            "event": event,
            "title": title,
            "text": text,
            "time": date::to_iso8601(status.now.wall),
            "clusterId": status.lineage.cluster().map(|id| id.to_string()),
            "sender": status.node.to_string(),
            "new": begun,
            "resolved": ended,
            "open": lasting,
            "omitted": 0,
        });
        let is_good_news = begun.is_empty() && !ended.is_empty();
        let severity = main.first().filter(|_| !is_good_news).map(|it| it.severity);
        Self { title, text, severity, document, is_test: main.is_empty() }
    }

    pub fn build_request(&self, target: &AlertTarget) -> Delivery {
        let Self { title, severity, .. } = self;
        let (ntfy_priority, gotify_priority, tag) = match severity {
            None => (3, 4, "white_check_mark"),
            Some(Severity::Warning) => (3, 5, "warning"),
            Some(Severity::Error) => (4, 8, "warning"),
            Some(Severity::Critical) => (5, 10, "rotating_light"),
        };
        // In a code block, chats apply no markup. Mattermost has no other way to turn it off.
        let format_chat = |text: &str| format!("{title}\n```\n{}\n```", text.replace('`', "\""));
        let mut headers =
            Vec::from_iter(target.authorization.clone().map(|it| ("authorization", it)));
        let as_json = |build: &dyn Fn(&str) -> Value| {
            Some(("application/json", self.fit_text(|text| build(text).to_string())))
        };
        let content = match target.format {
            AlertFormat::Ntfy => {
                let priority = ("x-priority", ntfy_priority.to_string());
                headers.extend([("x-title", title.clone()), priority, ("x-tags", tag.to_owned())]);
                Some(("text/plain; charset=utf-8", self.fit_text(str::to_owned)))
            }
            AlertFormat::Gotify => as_json(
                &|text| json!({ "title": title, "message": text, "priority": gotify_priority }),
            ),
            AlertFormat::Slack => as_json(&|text| {
                let chat = format_chat(text);
                let text = chat.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
                json!({ "text": text, "unfurl_links": false, "unfurl_media": false })
            }),
            AlertFormat::Discord => as_json(&|text| {
                let chat = format_chat(text);
                let mentions = json!({ "parse": [] });
                json!({ "content": chat, "allowed_mentions": mentions, "flags": SUPPRESS_EMBEDS })
            }),
            AlertFormat::Json => Some(("application/json", self.fit_document())),
            AlertFormat::Heartbeat => None,
        };
        let (content_type, body) = content.unzip();
        headers.extend(content_type.map(|it| ("content-type", it.to_owned())));
        Delivery::Http { url: target.url.clone(), headers, body }
    }

    /// The body that `encode` makes of the text, within [`TEXT_BODY_MAX`].
    fn fit_text(&self, encode: impl Fn(&str) -> String) -> String {
        if self.is_test {
            let text = format!("{}{PADDING_NOTE}", self.text);
            let room = TEXT_BODY_MAX.saturating_sub(encode(&text).len());
            return encode(&format!("{text}{}", ".".repeat(room)));
        }
        let mut len = self.text.len();
        loop {
            let body = encode(&clip_text(&self.text, len));
            if body.len() <= TEXT_BODY_MAX || len == 0 {
                return body;
            }
            len = len * 7 / 8;
        }
    }

    /// The document, within [`JSON_BODY_MAX`]. The least urgent problems are left out first.
    fn fit_document(&self) -> String {
        let mut document = self.document.clone();
        if self.is_test {
            document["padding"] = json!("");
            let room = JSON_BODY_MAX.saturating_sub(document.to_string().len());
            document["padding"] = json!(".".repeat(room));
            return document.to_string();
        }
        let mut excess = document.to_string().len().saturating_sub(JSON_BODY_MAX);
        let mut omitted = 0;
        for group in ["open", "resolved", "new"] {
            let Some(problems) = document[group].as_array_mut() else { continue };
            while excess > 0
                && let Some(problem) = problems.pop()
            {
                // The count may get one more digit.
                excess = (excess + 1).saturating_sub(problem.to_string().len());
                omitted += 1;
            }
        }
        document["omitted"] = json!(omitted);
        document.to_string()
    }
}
