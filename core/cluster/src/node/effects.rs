//! Effects that the host has not fetched yet.

use std::{collections::VecDeque, time::Duration};

use mews_wire::{Message, Priority};

use super::{LinkId, NodeEffect};
use crate::effect::EffectId;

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
