//! The receiving side: messages assembled from frames, and the windows that bound them.

use bytes::{Bytes, BytesMut};

use super::{
    Message, Priority, WireError,
    frame::MessageKind,
    limits::{FIRST_ALLOCATION, MESSAGE_MAX, WINDOW_BYTES},
};

pub(super) struct PartialMessage {
    head_len: usize,
    remaining: usize,
    bytes: BytesMut,
}

impl PartialMessage {
    /// A message with these lengths, still without data.
    pub fn new(head_len: u32, payload: u32) -> Result<Self, WireError> {
        let len = head_len.saturating_add(payload) as usize;
        let head_len = head_len as usize;
        if len > MESSAGE_MAX {
            return Err(WireError::Protocol("a message is longer than any may be"));
        }
        let bytes = BytesMut::with_capacity(len.min(FIRST_ALLOCATION));
        Ok(Self { head_len, remaining: len, bytes })
    }

    /// Appends data; true when the message is complete.
    pub fn push(&mut self, data: &[u8]) -> Result<bool, WireError> {
        self.remaining = self
            .remaining
            .checked_sub(data.len())
            .ok_or(WireError::Protocol("a message is longer than it said"))?;
        self.bytes.extend_from_slice(data);
        Ok(self.remaining == 0)
    }

    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// The message, both parts in one allocation.
    pub fn finish(self) -> Message {
        let mut head = self.bytes.freeze();
        let payload = head.split_off(self.head_len.min(head.len()));
        // An empty slice would keep the head's memory allocated.
        let payload = if payload.is_empty() { Bytes::new() } else { payload };
        Message { head, payload }
    }
}

/// The credit for a message: its length, or the whole window if that is less.
pub(super) fn credit_cost(len: usize, window: u32) -> u32 {
    u32::try_from(len).map_or(window, |len| len.min(window))
}

/// The credit charged and not yet returned, by kind and class.
pub(super) struct ReceiveWindows {
    held: [[u32; 4]; 2],
    freed: [[u32; 4]; 2],
}

impl ReceiveWindows {
    pub fn new() -> Self {
        Self { held: [[0; 4]; 2], freed: [[0; 4]; 2] }
    }

    /// Charges a new message, and returns its credit.
    pub fn charge(
        &mut self,
        kind: MessageKind,
        priority: Priority,
        len: usize,
    ) -> Result<u32, WireError> {
        let window = WINDOW_BYTES[priority as usize];
        let charge = credit_cost(len, WINDOW_BYTES[priority as usize]);
        let held = &mut self.held[kind as usize][priority as usize];
        // Credit is still in use until the peer knows that it was returned.
        let in_use = *held + self.freed[kind as usize][priority as usize];
        debug_assert!(in_use <= window);
        if in_use + charge > window {
            return Err(WireError::Protocol("more bytes than there was credit for"));
        }
        *held += charge;
        Ok(charge)
    }

    /// Returns the credit of a message that has left memory.
    pub fn release(&mut self, kind: MessageKind, priority: Priority, charge: u32) {
        self.held[kind as usize][priority as usize] -= charge;
        self.freed[kind as usize][priority as usize] += charge;
    }

    /// The credit to return to the peer now, if any. It waits for a sixteenth of a window: small
    /// messages do not cost a frame each, and the peer can use nearly the whole window. If nothing
    /// else is in flight, it returns any amount, so that a message as long as the window can begin.
    pub fn take_credit_update(&mut self) -> Option<(MessageKind, Priority, u32)> {
        for kind in MessageKind::ALL {
            for priority in Priority::ALL {
                let held = self.held[kind as usize][priority as usize];
                let freed = &mut self.freed[kind as usize][priority as usize];
                let window = WINDOW_BYTES[priority as usize];
                if *freed >= window / 16 || (*freed > 0 && held == 0) {
                    return Some((kind, priority, std::mem::take(freed)));
                }
            }
        }
        None
    }

    #[cfg(test)]
    pub fn held(&self) -> u32 {
        self.held.iter().flatten().sum()
    }
}
