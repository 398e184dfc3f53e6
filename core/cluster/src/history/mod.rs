//! The history of a node: who has changed or deleted what, and which requests were slow.
//!
//! A task encodes each entry as a line, and emits it as
//! [`Effect::Record`](crate::effect::Effect::Record) without waiting. The host appends it to the
//! file of its [`Section`]. The history is neither replicated nor synced, and no decision depends
//! on it.
//!
//! **Invariant:** each section has a bound of its own. So no client displaces the entries of
//! administrators, and no deletion those of settings.

pub mod search;
#[cfg(test)]
mod tests;

use std::{fmt::Write as _, time::Duration};

use mews_base::{
    id::{BucketId, NodeId, RequestId, push_hex},
    time::Timestamp,
};

mews_base::named_enum! {
    /// The names appear in the Admin API and in file names.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum EntryKind {
        /// Of a bucket, or by a call of the Admin API.
        Change = "change",
        /// Of an object or a version.
        Deletion = "deletion",
        /// A change of an object's tags, ACL, retention or legal hold. Backup programs make one for
        /// each object.
        ObjectSetting = "object-setting",
        Slow = "slow",
    }
}

/// The ID of the actor of requests with the admin token of the configuration.
pub const CONFIG_ACTOR: &str = "config";

/// The names of that token in the console's history, and in lists of tokens.
const CONFIG_ACTOR_NAMES: [&str; 2] = ["admin", "admin_token"];

mews_base::named_enum! {
    /// The names appear in the Admin API and in file names.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
    pub enum ActorKind {
        /// An access key, or an unsigned request.
        #[default]
        Client = "client",
        /// An admin token with full access.
        Admin = "admin",
        /// An admin token with a limited scope.
        Token = "token",
        Lifecycle = "lifecycle",
    }
}

/// Entries that share a file and a bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Section {
    pub kind: EntryKind,
    pub actor: ActorKind,
}

impl Section {
    pub fn list_all() -> impl Iterator<Item = Self> {
        EntryKind::ALL.into_iter().flat_map(|kind| ActorKind::ALL.map(|actor| Self { kind, actor }))
    }

    /// The size at which its file replaces the previous one. An entry has about 160 bytes, so
    /// 100,000 deletions of clients remain, and 13,000 entries of each other section. The 13
    /// sections in use take at most 80 MiB.
    pub fn max_file_bytes(self) -> usize {
        let is_large = (self.kind, self.actor) == (EntryKind::Deletion, ActorKind::Client);
        if is_large { 16 << 20 } else { 2 << 20 }
    }
}

/// The sender and the target of a task's request, as far as they are known. Unknown texts are
/// empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestFacts {
    pub actor: ActorKind,
    /// The ID of the access key or of the admin token.
    pub actor_id: String,
    pub actor_name: String,
    /// The client's address, also behind a trusted proxy.
    pub client: String,
    pub bucket_id: Option<BucketId>,
    pub bucket: String,
    pub key: Vec<u8>,
    /// Boxed, because few requests have one, and the trace keeps the facts of all.
    pub source: Option<Box<RequestSource>>,
    /// Whether the access key has really signed the request. Anybody can send its ID.
    pub is_verified: bool,
    /// Whether the signature was made with the secret from before the key's rotation.
    pub has_previous_secret: bool,
    /// Also with the status 200, if a part of the request has failed.
    pub failure: Option<Box<RequestFailure>>,
}

/// Another object than its target that a request reads: the source of a copy, or the page that a
/// website sends in place of the requested one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestSource {
    pub bucket_id: Option<BucketId>,
    pub bucket: String,
    pub key: Vec<u8>,
}

impl RequestSource {
    /// `BUCKET/KEY`.
    pub fn format_path(&self) -> String {
        format!("{}/{}", self.bucket, String::from_utf8_lossy(&self.key))
    }
}

/// Why a request has failed, for the operator. No text has a secret, a signature, a query or a
/// control character.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestFailure {
    /// The error code that the client got, such as `AccessDenied`.
    pub code: &'static str,
    /// Groups similar failures, such as `MissingPermission`. It repeats the code if the node knows
    /// no more.
    pub cause: &'static str,
    pub reason: String,
    /// May be empty. Commands are in backticks.
    pub advice: String,
    /// The shortened ID, if the request names an access key that does not exist.
    pub unknown_key: String,
}

/// The part of an entry that [`RequestFacts`] lack.
#[derive(Clone, Copy, Debug)]
pub struct Action<'a> {
    pub kind: EntryKind,
    pub operation: &'a str,
    pub key: &'a str,
    pub detail: &'a str,
    /// An error code, or empty. The change may have taken effect nevertheless.
    pub failure: &'a str,
}

/// An encoded entry. Each field ends with a tab, so a torn line is recognised. Later releases may
/// append fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub section: Section,
    pub line: String,
}

/// Longer fields are cut. An object's key fits.
const FIELD_BYTES_MAX: usize = 1024;

/// The operation of an entry that stands for lost ones.
pub const GAP_OPERATION: &str = "EntriesLost";

impl Record {
    pub fn encode(
        at: Timestamp,
        request: Option<RequestId>,
        facts: &RequestFacts,
        action: Action<'_>,
    ) -> Self {
        let RequestFacts { actor, actor_id, actor_name, client, bucket_id, bucket, .. } = facts;
        let Action { kind, operation, key, detail, failure } = action;
        let mut line = String::with_capacity(256);
        write!(line, "{}\t", at.0).expect("text grows");
        push_hex(&mut line, request.as_ref().map_or(&[], |id| &id.0));
        line.push('\t');
        push_hex(&mut line, bucket_id.as_ref().map_or(&[], |id| &id.0));
        line.push('\t');
        for field in [operation, actor_id, actor_name, client, bucket, key, failure, detail] {
            push_escaped(&mut line, field);
            line.push('\t');
        }
        line.push('\n');
        Self { section: Section { kind, actor: *actor }, line }
    }
}

fn push_escaped(line: &mut String, text: &str) {
    let (kept, rest) = text.split_at(text.floor_char_boundary(FIELD_BYTES_MAX));
    if kept.bytes().any(|byte| matches!(byte, b'\\' | b'\t' | b'\n')) {
        line.push_str(&kept.replace('\\', r"\\").replace('\t', r"\t").replace('\n', r"\n"));
    } else {
        line.push_str(kept);
    }
    if !rest.is_empty() {
        line.push('…');
    }
}

/// The lines of a section that wait for the disk.
#[derive(Clone, Debug, Default)]
pub struct Backlog {
    lines: String,
    /// The number of entries that found no room, and the time of the last.
    lost: (u64, Timestamp),
}

impl Backlog {
    /// Holds the largest DeleteObjects, and fits into the smallest file.
    const BYTES_MAX: usize = 1536 << 10;

    pub fn push(&mut self, line: &str) {
        if self.lines.len() + line.len() <= Self::BYTES_MAX {
            self.lines.push_str(line);
        } else {
            let at = line.split('\t').next().and_then(|time| time.parse().ok());
            self.lost = (self.lost.0 + 1, at.map_or(self.lost.1, Timestamp));
        }
    }

    /// Whether it should be written at once, so that it keeps room.
    pub fn is_filling_up(&self) -> bool {
        self.lines.len() > Self::BYTES_MAX / 16
    }

    /// The lines, and then an entry that counts the lost ones.
    pub fn into_text(self) -> String {
        let (count @ 1.., at) = self.lost else { return self.lines };
        let detail =
            &format!("{count} entries are lost: the metadata disk was full, failing or too slow");
        let gap = Action {
            kind: EntryKind::Change,
            operation: GAP_OPERATION,
            key: "",
            detail,
            failure: "",
        };
        self.lines + &Record::encode(at, None, &RequestFacts::default(), gap).line
    }
}

/// The cause of a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitCause {
    /// It sends or receives a body.
    Client,
    /// For memory, for a thread, or before a retry.
    Queue,
    MetadataDisk,
    DataDisk,
    Peer(NodeId),
}

/// A task's waiting time by cause. The time between two steps counts for the event that ends it. So
/// concurrent waits count once, and a replica that the quorum does not need is not blamed.
#[derive(Clone, Debug, Default)]
pub struct WaitTimes(Vec<(WaitCause, Duration)>);

impl WaitTimes {
    /// Shorter waits are not counted, so fast requests pay nothing.
    pub const WAIT_MIN: Duration = Duration::from_millis(1);

    pub fn add(&mut self, cause: WaitCause, time: Duration) {
        match self.0.iter_mut().find(|(known, _)| *known == cause) {
            Some((_, sum)) => *sum += time,
            None if time >= Self::WAIT_MIN => self.0.push((cause, time)),
            None => {}
        }
    }

    /// The cause of more than half of a request's duration.
    pub fn find_main_cause(&self, elapsed: Duration) -> Option<WaitCause> {
        self.0.iter().find(|(_, time)| *time > elapsed / 2).map(|(cause, _)| *cause)
    }

    /// Such as `2100 ms: node 42c14b40808d3b6a 2000 ms, client 100 ms`.
    pub fn describe(&self, elapsed: Duration) -> String {
        let name = |cause| match cause {
            WaitCause::Client => "client".to_owned(),
            WaitCause::Queue => "queue".to_owned(),
            WaitCause::MetadataDisk => "metadata disk".to_owned(),
            WaitCause::DataDisk => "data disk".to_owned(),
            WaitCause::Peer(node) => format!("node {}", crate::problem::format_id(node)),
        };
        let rest = elapsed.saturating_sub(self.0.iter().map(|(_, time)| *time).sum());
        let mut parts: Vec<_> = self.0.iter().map(|(cause, time)| (*time, name(*cause))).collect();
        parts.extend((rest >= Self::WAIT_MIN).then(|| (rest, "other".to_owned())));
        parts.sort();
        let parts =
            parts.iter().rev().map(|(time, name)| format!("{name} {} ms", time.as_millis()));
        format!("{} ms: {}", elapsed.as_millis(), parts.collect::<Vec<_>>().join(", "))
    }
}

/// Whether a request took more than a second, and a second for each MiB of its bodies.
pub fn is_slow(elapsed: Duration, bytes: u64) -> bool {
    elapsed.as_secs() > bytes >> 20
}
