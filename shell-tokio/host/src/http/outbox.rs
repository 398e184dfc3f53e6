//! The piece of a download that is being written.
//!
//! hyper never returns bytes that it has buffered, so a slow client would keep their memory.
//! Therefore the stream writes a piece itself, while hyper's buffer is empty. hyper then gets as
//! many bytes of filler to count them, and the stream skips these. So the task can take the rest of
//! a piece back at any time, whatever the connection waits for.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use mews_core::effect::{ClientGone, Unsent};
use tokio::sync::{mpsc, oneshot};

use crate::{
    buffers::{MemoryPermit, ResponseMemory},
    http::timed_stream::IdleTracker,
    mutex::Mutex,
    runtime::race,
};

/// hyper writes responses up to this length, together with their head. Like documents, they wait
/// for their client outside the memory for blocks.
pub const SHORT_RESPONSE_MAX: u64 = 64 << 10;

static FILLER: [u8; 64 << 10] = [0; 64 << 10];

/// A part of a streamed body.
pub enum Piece {
    /// Written by hyper.
    Short(Bytes),
    /// Written by the stream.
    Shared(SharedPiece),
}

pub struct SharedPiece {
    /// The unwritten bytes. The task empties them when it shrinks.
    pub rest: Arc<Mutex<Bytes>>,
    ended: oneshot::Sender<()>,
}

/// Passes a piece of a short response to hyper.
pub async fn send_short_piece(stream: mpsc::Sender<Piece>, bytes: Bytes) -> Result<(), ClientGone> {
    stream.send(Piece::Short(bytes)).await.map_err(|_| ClientGone)
}

/// Waits until the stream has written a piece, or until other requests need its memory.
pub async fn send_shared_piece(
    stream: mpsc::Sender<Piece>,
    bytes: Bytes,
    mut permit: MemoryPermit,
    memory: ResponseMemory,
    connection: IdleTracker,
) -> Result<Option<Unsent>, ClientGone> {
    permit.lend_to_download(bytes.len(), connection);
    let rest = Arc::new(Mutex::new(bytes));
    let (ended, end) = oneshot::channel();
    let piece = Piece::Shared(SharedPiece { rest: Arc::clone(&rest), ended });
    let written = async {
        stream.send(piece).await.map_err(|_| ClientGone)?;
        end.await.map_err(|_| ClientGone)?;
        Ok::<_, ClientGone>(None)
    };
    let shrunk = async {
        let kept = poll_fn(|cx| permit.poll_shrink_target(cx)).await;
        let taken = std::mem::take(&mut *rest.lock());
        Ok(Unsent::copy_from(&taken, kept))
    };
    let unsent = race(written, shrunk).await?;
    drop(rest);
    if let Some(unsent) = &unsent {
        memory.shrink_reservations(permit, unsent.kept.len());
    }
    Ok(unsent)
}

#[derive(Default)]
pub enum Outbox {
    #[default]
    Empty,
    Writing {
        piece: SharedPiece,
        written: usize,
    },
    /// hyper has yet to count this many bytes.
    Written(usize),
}

impl Outbox {
    /// The next bytes for hyper. `None` if the task has ended, or sends more than `remaining`
    /// bytes.
    pub fn poll_bytes(
        &mut self,
        cx: &mut Context<'_>,
        pieces: &mut mpsc::Receiver<Piece>,
        remaining: u64,
    ) -> Poll<Option<Bytes>> {
        match self {
            Self::Writing { .. } => Poll::Pending,
            Self::Empty | Self::Written(0) => match ready!(pieces.poll_recv(cx)) {
                Some(Piece::Short(bytes)) => Poll::Ready(Some(bytes)),
                Some(Piece::Shared(piece)) if piece.rest.lock().len() as u64 <= remaining => {
                    *self = Self::Writing { piece, written: 0 };
                    // hyper may not flush again in this turn.
                    cx.waker().wake_by_ref();
                    Poll::Pending
                }
                Some(Piece::Shared(_)) | None => Poll::Ready(None),
            },
            Self::Written(uncounted) => {
                let len = FILLER.len().min(*uncounted);
                *uncounted -= len;
                Poll::Ready(Some(Bytes::from_static(&FILLER[..len])))
            }
        }
    }

    /// Ends the current piece, if any, once it has no rest. The result is the number of bytes to
    /// skip.
    pub fn end_piece(&mut self, cx: &Context<'_>) -> usize {
        match std::mem::take(self) {
            Self::Writing { piece, written } => {
                *self = Self::Written(written);
                drop(piece.rest);
                // Fails only if the task has shrunk the piece, or has ended.
                let _ = piece.ended.send(());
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
