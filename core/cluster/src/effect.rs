//! The contract between tasks and the host: [`Effect`]s and their [`Completion`]s.
//!
//! Both are plain data. The host and the simulator perform the same effects, and neither knows what
//! the core does next. The core never looks at the bytes of objects: they pass as [`Payload`]s.

use std::time::Duration;

use bytes::Bytes;
use mews_base::{
    id::{Hash, NodeId},
    time::Timestamp,
};
use mews_http::{
    ResponseHead,
    decode::{BodyDecoder, BodyError, BodySummary},
};
use mews_store::{
    Answer, Batch, Outcome, Read,
    block::{
        LoadForm, Payload,
        chore::{BlockChore, ChoreReport},
        pieces::{LoadedRange, PieceRange},
    },
};
use serde::{Deserialize, Serialize};

use crate::{
    acme::{AcmeCommand, AcmeError, AcmeReport},
    alert::{Delivery, Receipt},
    history::{
        Record,
        search::{Filter, SearchResult},
    },
    lease::{Lease, LeaseRequest},
    node::{
        control::{AnyAnswer, AnyCommand},
        pace::Waits,
    },
    rpc::AdminCall,
};

pub use mews_base::error::PeerError;

/// Identifies an effect of a task, for its completion or cancellation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EffectId(pub u64);

/// Work for the host, grouped by who performs it. Each effect names the [`Completion`] that answers
/// it.
#[derive(Debug)]
pub enum Effect {
    /// The named node performs it: the own node, or another one by a
    /// [call](crate::rpc::build_call).
    At(NodeId, PeerEffect),
    /// The own node performs it.
    Local(LocalEffect),
    /// The connection of the task's client performs it. Jobs and the requests of peers have no
    /// client.
    Client(ClientEffect),
    /// Memory for a block that the task loads next, from any node → [`Completion::Leased`].
    Lease(LeaseRequest),
    /// How long the task has waited for others since its last report, for
    /// [`Node::record_waits`](crate::node::Node::record_waits). No completion.
    Waited(Waits),
    /// Append an entry to the own node's [history](crate::history). No completion.
    Record(Record),
    /// The task no longer waits for this effect. The host may abandon or complete it; the task
    /// ignores the completion.
    Cancel(EffectId),
}

/// An effect that any node can perform.
#[derive(Debug)]
pub enum PeerEffect {
    /// Read from a node's database → [`Completion::Read`]. On the own node, this reads a snapshot
    /// at once.
    Read(Read),
    /// Read from one of a node's snapshots → [`Completion::Read`]. Fails with
    /// [`PeerError::Missing`] if that is gone.
    ReadSnapshot { id: SnapshotId, read: Read },
    /// Change a node's database → [`Completion::Committed`], once durable there.
    Commit(Batch),
    /// Store a block on a node's disk, then commit the rows that refer to it →
    /// [`Completion::Committed`]. The file is durable before the commit begins, and nothing unlinks
    /// it in between.
    StoreBlock {
        block: Payload,
        /// The block's reference, and all other changes of the same transaction.
        then: Batch,
    },
    /// Load a block, verified against its hash → [`Completion::Loaded`]. Between nodes, the block
    /// travels as it is stored, whatever the `form`.
    LoadBlock { hash: Hash, form: LoadForm },
    /// Load pieces of a block, verified against its hash → [`Completion::LoadedRange`]. The answer
    /// may be the whole block, so the load needs the memory of one.
    LoadPieces {
        range: PieceRange,
        form: LoadForm,
        /// Unless the block cache has the block, load all of it into that cache.
        fills_cache: bool,
    },
    /// Ask which of these blocks a node has files of. It verifies only those that no acknowledged
    /// write has stored → [`Completion::Held`].
    Holds(Vec<Hash>),
    /// Make a call of the Admin API at the node that it is about → [`Completion::Asked`].
    Ask(AdminCall),
}

/// An effect that only the own node performs.
#[derive(Debug)]
pub enum LocalEffect {
    /// Maintenance of the own node's block files → [`Completion::Chore`].
    Chore(BlockChore),
    /// Manage snapshots of the own node's metadata → [`Completion::Snapshots`].
    Snapshot(SnapshotCommand),
    /// Search the own node's history → [`Completion::Searched`].
    SearchHistory(Box<Filter>),
    /// Talk to the authority that signs TLS certificates → [`Completion::Acme`].
    Acme(Box<AcmeCommand>),
    /// Command the own node's state machine, by [`Node::control`](crate::node::Node::control) →
    /// [`Completion::Control`].
    Control(AnyCommand),
    /// Send a JSON document to a webhook of the configuration → [`Completion::Notified`].
    Notify { webhook: String, document: String },
    /// Send an alert to the operator → [`Completion::Alerted`].
    Alert(Box<Delivery>),
    /// Take the missing data directory with this path for a new disk → [`Completion::Initialized`].
    InitializeDisk(String),
}

/// An effect on the request's body or on its response.
#[derive(Debug)]
pub enum ClientEffect {
    /// How to decode and check the request's body. No completion. Comes before the first pull.
    Open(Box<dyn BodyDecoder>),
    /// The next piece of the request's body → [`Completion::Pulled`]. Bytes enter only this way, so
    /// a handler that does not pull exerts backpressure on the client. The first pull sends
    /// `100 Continue`.
    Pull {
        /// A block ends after this many bytes, or at the body's end.
        block: u32,
        /// A whole body up to this size comes as [`Chunk::Inline`], unhashed and uncompressed.
        inline: u32,
    },
    /// The whole body of a request with a small document → [`Completion::Collected`].
    Collect {
        /// A longer body fails with [`BodyError::TooLarge`].
        max: u32,
    },
    /// The response's head, and its body unless that is streamed. Exactly one per request. No
    /// completion.
    Respond { head: ResponseHead, body: ResponseBody },
    /// Memory for the next block of a streamed response → [`Completion::Reserved`]. Comes before
    /// the block is loaded, from any node. The next [`Self::Send`] without memory takes it over,
    /// until the client has received those bytes.
    Reserve {
        bytes: u32,
        /// Take memory only if plenty is free, and do not wait for it.
        spare: bool,
        /// Whether the client's request is unsigned. Such a download never replaces a signed one.
        public: bool,
    },
    /// The bytes that each download may keep while memory is short → [`Completion::Share`].
    AskShare,
    /// The next bytes of a streamed response body → [`Completion::Sent`], once there is room for
    /// more, or once the host has [shrunk](Unsent) the response. Their reservation falls to their
    /// length, so they must not be a slice of a larger buffer.
    Send(Bytes),
}

impl Effect {
    /// The name in logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::At(_, effect) => effect.name(),
            Self::Local(LocalEffect::Chore(_)) => "Chore",
            Self::Local(LocalEffect::Snapshot(_)) => "Snapshot",
            Self::Local(LocalEffect::SearchHistory(_)) => "SearchHistory",
            Self::Local(LocalEffect::Acme(_)) => "Acme",
            Self::Local(LocalEffect::Control(_)) => "Control",
            Self::Local(LocalEffect::Notify { .. }) => "Notify",
            Self::Local(LocalEffect::Alert(_)) => "Alert",
            Self::Local(LocalEffect::InitializeDisk(_)) => "InitializeDisk",
            Self::Client(ClientEffect::Open(_)) => "Open",
            Self::Client(ClientEffect::Pull { .. }) => "Pull",
            Self::Client(ClientEffect::Collect { .. }) => "Collect",
            Self::Client(ClientEffect::Respond { .. }) => "Respond",
            Self::Client(ClientEffect::Reserve { .. }) => "Reserve",
            Self::Client(ClientEffect::AskShare) => "AskShare",
            Self::Client(ClientEffect::Send(_)) => "Send",
            Self::Lease(_) => "Lease",
            Self::Waited(_) => "Waited",
            Self::Record(_) => "Record",
            Self::Cancel(_) => "Cancel",
        }
    }

    /// The node that performs the effect, for effects that any node can perform.
    pub fn at(&self) -> Option<NodeId> {
        if let Self::At(node, _) = self { Some(*node) } else { None }
    }
}

impl PeerEffect {
    /// The name in logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Read(_) => "Read",
            Self::ReadSnapshot { .. } => "ReadSnapshot",
            Self::Commit(_) => "Commit",
            Self::StoreBlock { .. } => "StoreBlock",
            Self::LoadBlock { .. } | Self::LoadPieces { .. } => "LoadBlock",
            Self::Holds(_) => "Holds",
            Self::Ask(_) => "Ask",
        }
    }
}

/// The name of a snapshot of the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SnapshotId {
    /// When it was made, by a clock that may have been wrong.
    #[serde(rename = "t")]
    pub at: Timestamp,
    /// Daily snapshots have a place and a rotation of their own, and a tight disk deletes the
    /// blocks that they hold.
    #[serde(rename = "d")]
    pub is_daily: bool,
}

/// The snapshots of one kind whose files the host has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotListing {
    pub ids: Vec<SnapshotId>,
    /// False if a disk is missing or unreadable, so that further snapshots may exist.
    pub is_complete: bool,
}

impl SnapshotListing {
    pub fn proves_absence(&self, id: SnapshotId) -> bool {
        self.is_complete && !self.ids.contains(&id)
    }
}

/// An operation on the snapshots of one kind: the daily ones, or the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotCommand {
    List {
        is_daily: bool,
    },
    /// Make a snapshot of the rows as they are now or a little later. A daily one that finds no
    /// room fails with [`PeerError::Full`].
    Take {
        id: SnapshotId,
        /// The pause after each piece, as a multiple of the time that the piece took.
        rest: u32,
    },
    /// Read all rows of the database, and the file of a daily snapshot. Fails unless both are
    /// sound.
    Verify {
        id: SnapshotId,
        /// As for [`Self::Take`].
        rest: u32,
    },
    /// Remove a snapshot. Idempotent. Fails if the snapshot may be on a missing or unreadable disk.
    Remove {
        id: SnapshotId,
    },
}

impl SnapshotCommand {
    pub fn is_daily(self) -> bool {
        match self {
            Self::List { is_daily } => is_daily,
            Self::Take { id, .. } | Self::Verify { id, .. } | Self::Remove { id } => id.is_daily,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseBody {
    /// No bytes. In an answer to HEAD, the head may declare a length nevertheless.
    Empty,
    Full(Bytes),
    /// As many bytes as the head's `content-length` declares, by [`ClientEffect::Send`]. If the
    /// task ends before that, the host breaks off the connection, so that the client notices.
    Stream,
    /// Short pieces by [`ClientEffect::Send`], without a declared length. The host returns no rest
    /// of them. An empty one ends the body; without it, the host sends the pieces and then breaks
    /// off the connection.
    Unsized,
}

/// The answer to an [`Effect`].
#[derive(Debug)]
pub enum Completion {
    Read(Result<Answer, PeerError>),
    /// Answers [`PeerEffect::Commit`] and [`PeerEffect::StoreBlock`].
    Committed(Result<Outcome, PeerError>),
    Loaded(Result<Payload, PeerError>),
    LoadedRange(Result<LoadedRange, PeerError>),
    /// Answers [`PeerEffect::Holds`], for each block in turn.
    Held(Result<Vec<bool>, PeerError>),
    Chore(Result<ChoreReport, PeerError>),
    /// The snapshots of the operation's kind after it.
    Snapshots(Result<SnapshotListing, PeerError>),
    Searched(Result<SearchResult, String>),
    Acme(Result<AcmeReport, AcmeError>),
    Control(AnyAnswer),
    /// JSON, of the answer or of the error.
    Asked(Result<Result<String, String>, PeerError>),
    /// The status of the response, or why there is none.
    Notified(Result<u16, String>),
    /// The response, or why there is none.
    Alerted(Result<Receipt, String>),
    /// Fails with the reason why the directory is not fit, for the operator.
    Initialized(Result<(), String>),
    Pulled(Result<PulledChunk, BodyError>),
    Collected(Result<Bytes, BodyError>),
    /// Whether the memory is reserved. The host refuses spare memory, and a response's first block
    /// at its limit of downloads.
    Reserved(bool),
    /// `None` if the task has asked for spare memory, and there is none.
    Leased(Option<Lease>),
    Share(u32),
    /// `None` if all bytes were sent.
    Sent(Result<Option<Unsent>, ClientGone>),
}

impl Completion {
    /// The error of a node that did not perform the effect.
    pub fn failure(&self) -> Option<&PeerError> {
        match self {
            Self::Read(result) => result.as_ref().err(),
            Self::Committed(result) => result.as_ref().err(),
            Self::Loaded(result) => result.as_ref().err(),
            Self::LoadedRange(result) => result.as_ref().err(),
            Self::Held(result) => result.as_ref().err(),
            Self::Chore(result) => result.as_ref().err(),
            Self::Snapshots(result) => result.as_ref().err(),
            Self::Asked(result) => result.as_ref().err(),
            Self::Acme(_)
            | Self::Control(_)
            | Self::Notified(_)
            | Self::Alerted(_)
            | Self::Initialized(_)
            | Self::Pulled(_)
            | Self::Collected(_)
            | Self::Reserved(_)
            | Self::Leased(_)
            | Self::Searched(_)
            | Self::Share(_)
            | Self::Sent(_) => None,
        }
    }
}

/// One step through a request's body.
#[derive(Debug, Clone)]
pub struct PulledChunk {
    pub chunk: Chunk,
    /// Set with the last chunk, once the body has ended as declared and every checksum and
    /// signature in it holds.
    pub end: Option<BodySummary>,
    /// The time that the host has waited for memory and threads, and not for the client.
    pub queued: Duration,
}

/// A piece of a request's body.
#[derive(Debug, Clone)]
pub enum Chunk {
    /// Nothing more: the body ended with the previous chunk, or is empty.
    None,
    /// The whole body, small enough for a row.
    Inline(Bytes),
    /// A block, hashed and, if that helps, compressed.
    Block(Payload),
}

/// The client closed the connection, or stopped reading for longer than the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientGone;

/// The rest of a piece whose memory other requests need. The task must drop its prefetched blocks,
/// and send `kept` next: no other reservation remains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unsent {
    /// A copy of the next bytes.
    pub kept: Bytes,
    /// The number of bytes after these, which the task must load again.
    pub dropped: usize,
}

impl Unsent {
    /// Keeps up to `max` bytes, as a copy: a slice would keep its whole block in memory. `None`
    /// without a rest.
    pub fn copy_from(rest: &[u8], max: usize) -> Option<Self> {
        if rest.is_empty() {
            return None;
        }
        let (kept, dropped) = rest.split_at(max.min(rest.len()));
        Some(Self { kept: Bytes::copy_from_slice(kept), dropped: dropped.len() })
    }
}

/// The level for a log line about an error. The cluster is built for absent peers, and the status
/// reports them.
pub fn choose_log_level(error: &PeerError) -> log::Level {
    let is_full = matches!(error, PeerError::Full | PeerError::MetadataFull);
    if error.is_temporary() && !is_full { log::Level::Info } else { log::Level::Error }
}
