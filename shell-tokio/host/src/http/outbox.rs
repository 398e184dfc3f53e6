//! The piece of a download that is being written.
//!
//! hyper never returns bytes that it has buffered, so a stalled client would keep their memory. Therefore the stream
//! writes a piece itself, while hyper's buffer is empty. hyper then gets the written part to count it, and the stream
//! skips these bytes.

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

/// Responses up to this length fit into the kernel's buffers. hyper writes them, together with their head.
pub const SHORT_RESPONSE_MAX: u64 = 64 << 10;

/// A part of a streamed body.
pub struct Piece {
    pub bytes: Bytes,
    /// Receives the unsent rest. `None` in a short response.
    pub unsent: Option<oneshot::Sender<Bytes>>,
}

#[derive(Default)]
pub enum Outbox {
    #[default]
    Empty,
    Writing {
        bytes: Bytes,
        written: usize,
        unsent: oneshot::Sender<Bytes>,
    },
    Written(Bytes),
}

impl Outbox {
    /// The next bytes for hyper. `None` if the task has ended, or sends more than `remaining` bytes.
    pub fn poll_bytes(
        &mut self,
        cx: &mut Context<'_>,
        pieces: &mut mpsc::Receiver<Piece>,
        remaining: u64,
    ) -> Poll<Option<Bytes>> {
        match std::mem::take(self) {
            Self::Written(bytes) => return Poll::Ready(Some(bytes)),
            writing @ Self::Writing { .. } => *self = writing,
            Self::Empty => {
                let piece = ready!(pieces.poll_recv(cx));
                match piece.filter(|piece| piece.bytes.len() as u64 <= remaining) {
                    Some(Piece { bytes, unsent: Some(unsent) }) => {
                        *self = Self::Writing { bytes, written: 0, unsent };
                        // hyper may not flush again in this turn.
                        cx.waker().wake_by_ref();
                    }
                    other => return Poll::Ready(other.map(|piece| piece.bytes)),
                }
            }
        }
        Poll::Pending
    }

    /// Ends the current piece, if any, and returns its rest to the task. The result is the number of bytes to skip.
    pub fn end_piece(&mut self, cx: &Context<'_>) -> usize {
        match std::mem::take(self) {
            Self::Writing { bytes, written, unsent } => {
                *self = Self::Written(bytes.slice(..written));
                // An empty slice might keep the block in memory.
                let rest = Some(bytes.slice(written..)).filter(|rest| !rest.is_empty());
                // Fails only if the task has ended.
                drop(unsent.send(rest.unwrap_or_default()));
                cx.waker().wake_by_ref();
                written
            }
            other @ (Self::Empty | Self::Written(_)) => {
                *self = other;
                0
            }
        }
    }
}
