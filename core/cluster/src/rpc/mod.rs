//! Messages between nodes: an effect at another node becomes a [`Request`], and the [`Reply`]
//! becomes its completion.
//!
//! A message's head is one format byte and then CBOR. A block travels as the payload, in its stored
//! form, and is verified against its hash on arrival. Requests about rows carry the sender's layout
//! version. A replica that has left that version behind refuses them. So a sender that missed a
//! layout change cannot write to replicas that nobody reads any more.

mod codec;
#[cfg(test)]
mod tests;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use mews_base::id::{Hash, NodeId, RequestId};
use mews_store::{
    Answer, Batch, Op, Outcome, Read,
    block::{
        BlockEncoding, LoadForm, Payload, encoding,
        pieces::{LoadedRange, PieceRange, Pieces},
    },
    replaced::VERSION_RETENTION,
};
use mews_wire::{Message, Priority, RequestTimeout};
use serde::{Deserialize, Serialize};

use crate::{
    effect::{Completion, PeerEffect, PeerError, SnapshotId},
    node::{Meeting, gossip::Gossip},
    trust::{JoinRequest, Welcome},
    view::Ring,
};

pub use codec::{decode_reply, decode_request, encode_reply, encode_request, is_for_node};

/// Receives the reply to a served request when its task is done. A task that ends without a reply
/// has panicked.
pub type ReplySlot = Arc<OnceLock<Message>>;

/// Timeout of requests without a block.
pub const RPC_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of a client's reads and commits while blocks move on their connection. When a line drops
/// from 50 to 1 Mbit/s, the bytes that TCP has already taken need longer than [`RPC_TIMEOUT`].
pub const RPC_TIMEOUT_MAX: Duration = Duration::from_secs(20);

/// How long after the beginning of a write an acknowledgement counts for its quorum, also that of
/// the own node. No recovery begins sooner after a start, so none can miss a write that the node
/// has acknowledged before it lost its rows.
pub const ACK_LIFETIME: Duration = RPC_TIMEOUT_MAX;

// Replicas remember replaced versions for longer than `quorum::latest_write` trusts their answers.
const _: () = assert!(RPC_TIMEOUT.as_secs() < VERSION_RETENTION.as_secs());

/// How long a request with a block may make no progress. The rows that go with a block rely on no
/// time limit: a late one finds its data dropped, or has a guard.
pub const BLOCK_STALL_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// [`PeerEffect::Read`].
    #[serde(rename = "r")]
    Read {
        /// The newest layout that the sender knows.
        #[serde(rename = "l")]
        layout: u64,
        /// The layout that the sender reads by: all its storage nodes have vouched for their data,
        /// as far as the sender knows. 0 if there is none.
        #[serde(rename = "v", default)]
        vouched: u64,
        #[serde(rename = "r")]
        read: Read,
        /// The client's request that caused this one, if any.
        #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
        request: Option<RequestId>,
    },
    /// [`PeerEffect::ReadSnapshot`].
    #[serde(rename = "n")]
    ReadSnapshot {
        #[serde(rename = "s")]
        snapshot: SnapshotId,
        #[serde(rename = "r")]
        read: Read,
        /// The client's request that caused this one, if any.
        #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
        request: Option<RequestId>,
    },
    /// [`PeerEffect::Commit`].
    #[serde(rename = "c")]
    Commit {
        /// The newest layout that the sender knows.
        #[serde(rename = "l")]
        layout: u64,
        #[serde(rename = "b")]
        batch: Batch,
        /// As in [`Request::Read`], if the batch has a claim: only a node that has not lost its
        /// promises may answer it.
        #[serde(rename = "v", default, skip_serializing_if = "Option::is_none")]
        vouched: Option<u64>,
        /// The client's request that caused this one, if any.
        #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
        request: Option<RequestId>,
    },
    /// [`PeerEffect::StoreBlock`]. The payload is the block.
    #[serde(rename = "s")]
    StoreBlock {
        /// The newest layout that the sender knows.
        #[serde(rename = "l")]
        layout: u64,
        /// Describes the payload.
        #[serde(rename = "h")]
        block: BlockHead,
        /// The rows to commit with the block.
        #[serde(rename = "b")]
        then: Batch,
        /// The client's request that caused this one, if any.
        #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
        request: Option<RequestId>,
    },
    /// [`PeerEffect::LoadBlock`].
    #[serde(rename = "g")]
    LoadBlock {
        #[serde(rename = "h")]
        hash: Hash,
        /// Unused, but part of the recorded encoding of this request.
        #[serde(rename = "n", default, skip_serializing_if = "std::ops::Not::not")]
        is_new: bool,
        /// The client's request that caused this one, if any.
        #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
        request: Option<RequestId>,
    },
    /// [`PeerEffect::LoadPieces`].
    #[serde(rename = "e")]
    LoadPieces {
        #[serde(rename = "r")]
        range: PieceRange,
        /// The client's request that caused this one, if any.
        #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
        request: Option<RequestId>,
    },
    /// [`PeerEffect::Holds`].
    #[serde(rename = "h")]
    Holds {
        #[serde(rename = "h")]
        blocks: Vec<Hash>,
        /// The client's request that caused this one, if any.
        #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
        request: Option<RequestId>,
    },
    /// The sender's state of the cluster.
    #[serde(rename = "m")]
    Gossip(Box<Gossip>),
    /// A call of the Admin API about the receiving node.
    #[serde(rename = "a")]
    Admin(AdminCall),
    /// Arranges a connection through a relay.
    #[serde(rename = "t")]
    Meet(Meeting),
    #[serde(rename = "j")]
    Join(JoinRequest),
    /// Asks for a payload of this many bytes, to test the path. Both payloads are padding.
    #[serde(rename = "p")]
    Probe(u32),
}

impl Request {
    /// The client's request that caused this one, if any: its id is in the log lines, and a client
    /// waits for the answer.
    pub fn request_id(&self) -> Option<RequestId> {
        match self {
            Self::Read { request, .. }
            | Self::ReadSnapshot { request, .. }
            | Self::Commit { request, .. }
            | Self::StoreBlock { request, .. }
            | Self::LoadBlock { request, .. }
            | Self::LoadPieces { request, .. }
            | Self::Holds { request, .. } => *request,
            Self::Admin(call) => call.request,
            Self::Gossip(_) | Self::Meet(_) | Self::Join(_) | Self::Probe(_) => None,
        }
    }

    /// The name in the log.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Read { .. } => "Read",
            Self::ReadSnapshot { .. } => "ReadSnapshot",
            Self::Commit { .. } => "Commit",
            Self::StoreBlock { .. } => "StoreBlock",
            Self::LoadBlock { .. } | Self::LoadPieces { .. } => "LoadBlock",
            Self::Holds { .. } => "Holds",
            Self::Gossip(_) => "Gossip",
            Self::Admin(_) => "Ask",
            Self::Meet(_) => "Meet",
            Self::Join(_) => "Join",
            Self::Probe(_) => "Probe",
        }
    }
}

/// A call of the Admin API that is forwarded to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminCall {
    /// The call's name, as in `/v2/<name>`.
    #[serde(rename = "c")]
    pub call: String,
    /// JSON.
    #[serde(rename = "p")]
    pub parameters: String,
    /// The client's request that caused this call; set when it is sent.
    #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
    pub request: Option<RequestId>,
}

/// Describes the block in a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockHead {
    #[serde(rename = "h")]
    pub hash: Hash,
    /// The encoding of the stored bytes.
    #[serde(rename = "f")]
    pub form: BlockEncoding,
}

impl BlockHead {
    pub fn split_block(block: &Payload) -> (Self, Bytes) {
        let (form, bytes) = block.stored_bytes();
        (Self { hash: block.hash(), form }, bytes.clone())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    #[serde(rename = "r")]
    Answer(Answer),
    /// Answers [`Request::Commit`] and [`Request::StoreBlock`].
    #[serde(rename = "c")]
    Outcome(Outcome),
    /// Answers [`Request::LoadBlock`] and [`Request::LoadPieces`]. The payload is the block.
    #[serde(rename = "b")]
    Block(BlockHead),
    /// Answers [`Request::LoadPieces`]. The payload is the pieces, uncompressed.
    #[serde(rename = "e")]
    Pieces {
        #[serde(rename = "p")]
        proof: Bytes,
    },
    #[serde(rename = "h")]
    Held(Vec<bool>),
    /// The receiver's state of the cluster.
    #[serde(rename = "m")]
    Gossip(Box<Gossip>),
    /// JSON, of the answer or of the error.
    #[serde(rename = "a")]
    Admin(Result<String, String>),
    /// Answers [`Request::Meet`] and [`Request::Probe`].
    #[serde(rename = "t")]
    Agreed,
    /// The error is a message for the operator.
    #[serde(rename = "j")]
    Join(Result<Box<Welcome>, String>),
    /// Answers any request.
    #[serde(rename = "f")]
    Failed(PeerError),
}

/// The context that a task's calls to other nodes carry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The newest layout in the task's view.
    pub layout: u64,
    /// The layout that the task reads by, if all its storage nodes have vouched for their data;
    /// otherwise 0.
    pub vouched: u64,
    /// The number of the view, as this node counts them.
    pub epoch: u64,
    /// The task is a background job, so its calls have low priority.
    pub background: bool,
    pub request: Option<RequestId>,
}

impl Origin {
    /// The origin of a task that uses this ring. All storage nodes of the ring have vouched for
    /// their data.
    pub fn from_ring(ring: &Ring) -> Self {
        Self { layout: ring.version(), vouched: ring.read_version(), ..Self::default() }
    }
}

/// A call to another node.
#[derive(Debug)]
pub struct Call {
    pub to: NodeId,
    pub priority: Priority,
    /// The timeout of the answer.
    pub timeout: RequestTimeout,
    pub message: Message,
    /// The bytes of memory that the call occupies until its answer. A compressed block keeps the
    /// buffer of its plain bytes reserved.
    pub memory: usize,
    /// The kind of answer to expect.
    pub expected: ExpectedReply,
    /// It moves a block, and may be sent again through a better connection.
    pub is_movable: bool,
}

/// The kind of [`Completion`] that answers a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedReply {
    Read,
    Committed,
    /// With this block, in this form.
    Loaded(Hash, LoadForm),
    /// With these pieces, or with their block in this form.
    LoadedRange(PieceRange, LoadForm),
    /// For this number of blocks.
    Held(usize),
    Asked,
}

impl ExpectedReply {
    fn fail(self, error: PeerError) -> Completion {
        match self {
            Self::Read => Completion::Read(Err(error)),
            Self::Committed => Completion::Committed(Err(error)),
            Self::Loaded(..) => Completion::Loaded(Err(error)),
            Self::LoadedRange(..) => Completion::LoadedRange(Err(error)),
            Self::Held(_) => Completion::Held(Err(error)),
            Self::Asked => Completion::Asked(Err(error)),
        }
    }
}

/// The call that performs an effect at another node.
pub fn build_call(to: NodeId, effect: PeerEffect, origin: Origin) -> Call {
    let Origin { layout, vouched, request: id, .. } = origin;
    let urgent = if origin.background { Priority::Background } else { Priority::Request };
    let bulk = if origin.background { Priority::Background } else { Priority::Bulk };
    let plain = if let PeerEffect::StoreBlock { block, .. } = &effect { block.len() } else { 0 };
    let (request, payload, priority, expected) = match effect {
        PeerEffect::Read(read) => {
            let request = Request::Read { layout, vouched, read, request: id };
            (request, Bytes::new(), urgent, ExpectedReply::Read)
        }
        PeerEffect::ReadSnapshot { id: snapshot, read } => {
            let request = Request::ReadSnapshot { snapshot, read, request: id };
            (request, Bytes::new(), urgent, ExpectedReply::Read)
        }
        PeerEffect::Commit(batch) => {
            let claims = batch.ops.iter().any(|op| matches!(op, Op::Claim { .. }));
            let vouched = claims.then_some(vouched);
            let request = Request::Commit { layout, batch, vouched, request: id };
            (request, Bytes::new(), urgent, ExpectedReply::Committed)
        }
        PeerEffect::StoreBlock { block, then } => {
            let (block, bytes) = BlockHead::split_block(&block);
            let request = Request::StoreBlock { layout, block, then, request: id };
            (request, bytes, bulk, ExpectedReply::Committed)
        }
        PeerEffect::LoadBlock { hash, form } => {
            let request = Request::LoadBlock { hash, is_new: false, request: id };
            (request, Bytes::new(), bulk, ExpectedReply::Loaded(hash, form))
        }
        PeerEffect::LoadPieces { range, form, .. } => {
            let request = Request::LoadPieces { range, request: id };
            (request, Bytes::new(), bulk, ExpectedReply::LoadedRange(range, form))
        }
        PeerEffect::Holds(blocks) => {
            let expected = ExpectedReply::Held(blocks.len());
            (Request::Holds { blocks, request: id }, Bytes::new(), urgent, expected)
        }
        PeerEffect::Ask(call) => {
            let request = Request::Admin(AdminCall { request: id, ..call });
            (request, Bytes::new(), urgent, ExpectedReply::Asked)
        }
    };
    let blocks = matches!(
        request,
        Request::StoreBlock { .. } | Request::LoadBlock { .. } | Request::LoadPieces { .. }
    );
    // The promises of conditional writes expire, so these keep the fixed timeout.
    let may_stretch = matches!(
        request,
        Request::Read { .. }
            | Request::ReadSnapshot { .. }
            | Request::Holds { .. }
            | Request::Commit { vouched: None, .. }
    );
    let timeout = if blocks {
        RequestTimeout::Idle(BLOCK_STALL_TIMEOUT)
    } else if may_stretch && !origin.background {
        RequestTimeout::Stretched { usual: RPC_TIMEOUT, most: RPC_TIMEOUT_MAX }
    } else {
        RequestTimeout::Total(RPC_TIMEOUT)
    };
    let message = encode_request(&request, payload);
    let memory = message.head.len() + message.payload.len().max(plain as usize);
    // Guards and object rows may give another outcome the second time.
    let has_outcome = matches!(&request, Request::StoreBlock { then, .. }
        if !then.guards.is_empty() || then.ops.iter().any(Op::is_object_write));
    Call { to, priority, timeout, message, memory, expected, is_movable: blocks && !has_outcome }
}

/// Converts an answer to the completion of its effect. Verifies a block, which takes a millisecond
/// for each MiB.
pub fn to_completion(expect: ExpectedReply, answer: Result<Message, PeerError>) -> Completion {
    let reply = answer.and_then(|message| Ok((decode_reply(&message)?, message.payload)));
    match (expect, reply) {
        (ExpectedReply::Read, Ok((Reply::Answer(answer), _))) => Completion::Read(Ok(answer)),
        (ExpectedReply::Committed, Ok((Reply::Outcome(outcome), _))) => {
            Completion::Committed(Ok(outcome))
        }
        (ExpectedReply::Loaded(hash, form), Ok((Reply::Block(head), bytes)))
            if head.hash == hash =>
        {
            Completion::Loaded(decode_received_block(head, bytes, form))
        }
        (ExpectedReply::LoadedRange(range, form), Ok((Reply::Block(head), bytes)))
            if head.hash == range.block() =>
        {
            let block = decode_received_block(head, bytes, form);
            Completion::LoadedRange(block.map(LoadedRange::Block))
        }
        (ExpectedReply::LoadedRange(range, _), Ok((Reply::Pieces { proof }, bytes))) => {
            let pieces = Pieces::verify(range, bytes, proof).ok_or_else(|| {
                log::error!("received a damaged part of block {} from a peer", range.block());
                PeerError::Corrupt
            });
            Completion::LoadedRange(pieces.map(LoadedRange::Pieces))
        }
        (ExpectedReply::Held(count), Ok((Reply::Held(held), _))) if held.len() == count => {
            Completion::Held(Ok(held))
        }
        (ExpectedReply::Asked, Ok((Reply::Admin(answer), _))) => Completion::Asked(Ok(answer)),
        (_, Ok((Reply::Failed(error), _)) | Err(error)) => expect.fail(error),
        (_, Ok((reply, _))) => {
            log::warn!("unexpected answer of a peer: {reply:?}");
            expect.fail(PeerError::Malformed)
        }
    }
}

fn decode_received_block(
    head: BlockHead,
    bytes: Bytes,
    wanted: LoadForm,
) -> Result<Payload, PeerError> {
    encoding::decode_block_as(head.hash, head.form, bytes, wanted).map_err(|error| {
        log::error!("received a damaged block {} from a peer: {error}", head.hash);
        PeerError::Corrupt
    })
}

pub fn encode_error(error: PeerError) -> Message {
    encode_reply(&Reply::Failed(error), Bytes::new())
}
