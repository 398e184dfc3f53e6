//! The node's effects and their results, and the queue of those that the host has not fetched yet.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use mews_base::id::NodeId;
use mews_wire::{Message, Priority};

use super::{LinkId, RelayLeg, StateFile};
use crate::{
    effect::{EffectId, PeerError},
    task::Task,
};

/// Work for the host on behalf of the node.
pub enum NodeEffect {
    /// Drive this task to its end, then report [`NodeEvent::Done`], also after a panic. It has no
    /// client: it never emits effects about a request or its response.
    Run(Task),
    /// Abort the task of the [`NodeEffect::Run`] with this id, as a crash would, and report
    /// [`NodeEvent::Done`] for it. A local commit of that task is either abandoned, or applied
    /// before those of later jobs.
    Stop(EffectId),
    /// Connect to this address, and report [`Node::handle_link_up`](super::Node::handle_link_up) or
    /// [`Node::handle_link_down`](super::Node::handle_link_down).
    Dial {
        /// The id of the new connection.
        link: LinkId,
        /// `HOST:PORT`.
        address: String,
        /// The node that must answer there, if known.
        expected: Option<NodeId>,
        /// The address is that of a relay, and the node answers through it.
        leg: Option<RelayLeg>,
        /// The TCP segment size, if the path drops large packets.
        segment_size: Option<u16>,
    },
    /// Close a connection, or stop dialling it. The node has already forgotten it, so
    /// [`Node::handle_link_down`](super::Node::handle_link_down) is unnecessary, but harmless.
    Close { link: LinkId },
    /// Send a request → [`NodeEvent::Answered`].
    Call {
        link: LinkId,
        priority: Priority,
        message: Message,
        /// The timeout of the answer.
        timeout: Duration,
    },
    /// Replace a state file durably → [`NodeEvent::Saved`]. Saves of one file happen in order.
    Save { file: StateFile, bytes: Vec<u8> },
    /// Replace the [`BanMark`](crate::trust::BanMark) of each data directory durably →
    /// [`NodeEvent::Saved`].
    SaveBanMark { bytes: Bytes },
}

impl std::fmt::Debug for NodeEffect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Run(task) => write!(f, "Run({})", task.name()),
            Self::Stop(run) => write!(f, "Stop({})", run.0),
            Self::Dial { link, address, .. } => write!(f, "Dial({}, {address})", link.0),
            Self::Close { link } => write!(f, "Close({})", link.0),
            Self::Call { link, message, .. } => {
                let len = message.head.len() + message.payload.len();
                write!(f, "Call({}, {len} B)", link.0)
            }
            Self::Save { file, bytes } => write!(f, "Save({file:?}, {} B)", bytes.len()),
            Self::SaveBanMark { bytes } => write!(f, "SaveBanMark({} B)", bytes.len()),
        }
    }
}

/// The result of one of the node's effects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeEvent {
    /// The task of a [`NodeEffect::Run`] has ended.
    Done,
    Answered(Result<Message, PeerError>),
    /// With the operating system's error message.
    Saved(Result<(), String>),
}

/// In order of creation.
#[derive(Default)]
pub(super) struct Effects {
    queue: VecDeque<(EffectId, NodeEffect)>,
    next: u64,
}

impl Effects {
    pub(super) fn push(&mut self, effect: NodeEffect) -> EffectId {
        let id = EffectId(self.next);
        self.next += 1;
        self.queue.push_back((id, effect));
        id
    }

    pub(super) fn pop(&mut self) -> Option<(EffectId, NodeEffect)> {
        self.queue.pop_front()
    }

    /// Sends a request of this node's state machine to that of a peer.
    pub(super) fn call(&mut self, link: LinkId, message: Message, timeout: Duration) -> EffectId {
        self.push(NodeEffect::Call { link, priority: Priority::Control, message, timeout })
    }
}
