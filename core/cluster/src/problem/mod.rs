//! Problems: everything that needs the operator's attention. The status, the health, the console
//! and the metrics derive from one list of them,
//! [`Status::list_problems`](crate::node::status::Status::list_problems).
//!
//! # Add a problem
//!
//! Add a row to the table in [`code`], which also has its remedy. Then make the problem with
//! [`Code::report`], where it is detected:
//!
//! | detected | hand it over |
//! |---|---|
//! | in a node's [`Status`](crate::node::status::Status) | return it from a function in `find/` |
//! | in the node's own rows | push it to `problems` in `job::watch::run`, which runs every five seconds |
//! | by another job | [`report`], at each run: with no problems, it ends those of the code |
//! | by the [`Node`](crate::node::Node) | `Problems::set`, likewise |
//!
//! The last three are gossiped, so that any node shows them, after the name of the reporting node.
//! A new code needs no level.
//!
//! The node remembers when it first saw each problem. If a row has the true time, pass it to
//! [`Problem::since`].
//!
//! Name nodes by [`format_id`]; the status shows their host names instead. The step must be safe at
//! any moment, also on the cut-off side of a network partition. A step that stops a node is a
//! [`Way::Restart`].

pub mod ban;
pub mod code;
pub mod disk;
pub mod fill;
mod find;
mod fork;
mod kind;

use mews_base::{id::NodeId, time::Timestamp};
use serde::{Deserialize, Serialize};

use crate::{node::control, task::Cx};
pub use kind::{AlertDelay, Cause, Code, DataState, Question, Severity, Way};

/// The maximum number of problems in one report, which bounds the size of gossip.
pub const REPORTED_MAX: usize = 20;

/// The items that a sentence names.
const LISTED_MAX: usize = 4;

/// The thing that has a problem. Nodes, disks and jobs are those of [`Problem::node`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    #[serde(rename = "c")]
    Cluster,
    #[serde(rename = "n")]
    Node,
    /// A directory, or `data` or `metadata`. Empty if the node does not tell which.
    #[serde(rename = "d")]
    Disk(String),
    #[serde(rename = "b")]
    Bucket(String),
    /// A job, or a webhook of the job `events`.
    #[serde(rename = "j")]
    Job(String),
    #[serde(rename = "k")]
    Backup(String),
    /// The ID of an access key.
    #[serde(rename = "a")]
    Key(String),
    /// The ID of an admin token.
    #[serde(rename = "t")]
    Token(String),
}

impl Subject {
    /// Its kind and its name in the Admin API.
    pub fn describe(&self) -> (&'static str, Option<&str>) {
        let (kind, name) = match self {
            Self::Cluster => ("cluster", ""),
            Self::Node => ("node", ""),
            Self::Disk(name) => ("disk", name.as_str()),
            Self::Bucket(name) => ("bucket", name.as_str()),
            Self::Job(name) => ("job", name.as_str()),
            Self::Backup(name) => ("backup", name.as_str()),
            Self::Key(id) => ("key", id.as_str()),
            Self::Token(id) => ("token", id.as_str()),
        };
        (kind, Some(name).filter(|name| !name.is_empty()))
    }
}

impl Code {
    /// A problem of this kind. `seen` is whole sentences, and gives no advice, except for a
    /// command that only the reporting node can know.
    pub fn report(self, subject: Subject, seen: impl Into<String>) -> Problem {
        let mut problem = Problem {
            code: self.name.to_owned(),
            severity: self.severity,
            node: None,
            subject,
            since: None,
            seen: seen.into(),
            advice: String::new(),
            is_local: false,
            extent: None,
        };
        problem.advice = problem.fill_text(self.way.step());
        problem
    }
}

/// See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// A text, because a later release has more codes.
    #[serde(rename = "c")]
    pub code: String,
    #[serde(rename = "v")]
    pub severity: Severity,
    /// The node that has the problem, or has reported it.
    #[serde(skip)]
    pub node: Option<NodeId>,
    #[serde(rename = "o")]
    pub subject: Subject,
    /// A stored time, or else when a running node first saw it. Always set in the list of a status.
    #[serde(rename = "t")]
    pub since: Option<Timestamp>,
    /// What was seen.
    #[serde(rename = "s")]
    pub seen: String,
    /// The step from the table. It is gossiped for nodes of other releases, whose tables may lack
    /// the code.
    #[serde(rename = "a")]
    pub advice: String,
    /// Every node finds it by itself, so it is not gossiped.
    #[serde(skip)]
    pub is_local: bool,
    /// Set if the operator can accept the problem; see [`Problem::acceptable`].
    #[serde(rename = "e", default, skip_serializing_if = "Option::is_none")]
    pub extent: Option<String>,
}

/// The identity of a problem, which lasts while its texts change.
pub type ProblemKey = (String, Option<NodeId>, Subject);

impl Problem {
    /// Sets the time at which it began.
    #[must_use]
    pub fn since(self, since: impl Into<Option<Timestamp>>) -> Self {
        Self { since: since.into(), ..self }
    }

    /// Sets the node that has it. A node's own reports do not need this.
    #[must_use]
    pub fn on(self, node: NodeId) -> Self {
        let problem = Self { node: Some(node), ..self };
        match problem.kind().map(|code| code.way) {
            Some(Way::ByFinder(_)) | None => problem,
            Some(way) => Self { advice: problem.fill_text(way.step()), ..problem },
        }
    }

    /// Sets the step of a problem whose way is [`Way::ByFinder`].
    #[must_use]
    pub fn with_step(self, step: String) -> Self {
        Self { advice: step, ..self }
    }

    /// Lets the operator accept the problem. The acceptance lasts while `extent` stays the same, so
    /// that text must change when the problem gets worse. The acceptance of an extent `A+B` also
    /// covers the lesser extent `A`.
    #[must_use]
    pub fn acceptable(self, extent: String) -> Self {
        Self { extent: Some(extent), ..self }
    }

    /// Its row of the table; `None` if a node of a later release has reported it.
    pub fn kind(&self) -> Option<&'static Code> {
        code::find(&self.code)
    }

    /// Its name in `mews fix`, which stays the same while it lasts.
    pub fn name(&self) -> String {
        // Every node reports keys and tokens by itself, and an acceptance must hold at all of them.
        let is_shared = matches!(self.subject, Subject::Key(_) | Subject::Token(_));
        let node = if is_shared { None } else { self.node.map(format_id) };
        let parts = [Some(self.code.as_str()), node.as_deref(), self.subject.describe().1];
        parts.into_iter().flatten().collect::<Vec<_>>().join(":")
    }

    /// Inserts its node and the name of its subject into a text of the table.
    pub fn fill_text(&self, text: &str) -> String {
        let node = self.node.map_or("this node".to_owned(), format_id);
        let name = self.subject.describe().1.unwrap_or_default();
        text.replace("{node}", &node).replace("{name}", name)
    }

    /// See [`Cause::External`].
    pub fn is_external(&self) -> bool {
        self.kind().is_some_and(|code| code.cause == Cause::External)
    }

    pub fn is(&self, code: Code) -> bool {
        self.code == code.name
    }

    pub fn is_any(&self, codes: &[Code]) -> bool {
        codes.iter().any(|code| self.is(*code))
    }

    pub fn key(&self) -> ProblemKey {
        (self.code.clone(), self.node, self.subject.clone())
    }

    /// What was seen, then what to do.
    pub fn text(&self) -> String {
        format!("{} {}", self.seen, self.advice).trim_end().to_owned()
    }
}

/// A node in the text of a problem: the beginning of its ID, which commands accept.
pub fn format_id(node: NodeId) -> String {
    format!("{:.16}", node.to_string())
}

/// The first few nodes, so that a large cluster still fits into a line.
pub fn format_ids(nodes: &[NodeId]) -> String {
    join_some(&nodes.iter().copied().map(format_id).collect::<Vec<_>>())
}

/// Joins the first few items, and counts the others.
pub fn join_some(items: &[String]) -> String {
    match items.split_at_checked(LISTED_MAX) {
        Some((first, rest @ [_, ..])) => format!("{}, and {} more", first.join(", "), rest.len()),
        Some(_) | None => items.join(", "),
    }
}

/// Replaces this node's problems of one code. They last until the next report, or the end of the
/// process.
pub async fn report(cx: &Cx, code: Code, problems: impl IntoIterator<Item = Problem>) {
    let command = control::ReportProblems(code, problems.into_iter().collect());
    cx.ask(command).await;
}
