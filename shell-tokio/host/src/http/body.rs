//! Reads a request's body from hyper.

use std::{error::Error, future::poll_fn, io, pin::Pin, task::Poll};

use bytes::Bytes;
use hyper::body::{Body as _, Frame, Incoming};
use mews_core::{
    daemon::{chunker::Chunker, cuts},
    http::decode::BodyError,
    http::limits::{Limits, ProgressDeadline},
};

use crate::{
    buffers::PoolClient,
    clock::Clock,
    http::timed_stream::IdleTracker,
    runtime::{Deadline, Runtime},
};

pub struct IncomingBody<R: Runtime> {
    clock: Clock,
    body: Incoming,
    pace: ProgressDeadline,
    deadline: Deadline<R>,
    memory: PoolClient,
    idle: IdleTracker,
    /// The longest unread rest that is read at the end, to keep the connection open.
    drain_max: u64,
}

impl<R: Runtime> IncomingBody<R> {
    /// Blocks of the body use `memory`. An unread rest of at most `drain_max` bytes is read at the
    /// end.
    pub fn new(
        clock: Clock,
        body: Incoming,
        limits: &Limits,
        memory: PoolClient,
        idle: IdleTracker,
        drain_max: u64,
    ) -> Self {
        let pace = ProgressDeadline::of_body(limits);
        let deadline = Deadline::new(clock);
        Self { clock, body, pace, deadline, memory, idle, drain_max }
    }

    /// The next frame, or an error after the deadline.
    async fn next_frame(&mut self) -> Option<Result<Frame<Bytes>, BodyError>> {
        self.pace.resume(self.clock.mono());
        let until = self.pace.deadline().expect("waiting has just begun");
        let Self { clock, body, memory, idle, deadline, .. } = self;
        let frame = poll_fn(|cx| match Pin::new(&mut *body).poll_frame(cx) {
            Poll::Ready(frame) => {
                Poll::Ready(frame.map(|frame| frame.map_err(|error| to_body_error(&error))))
            }
            Poll::Pending if memory.poll_evicted(cx).is_ready() => {
                idle.record_cut(clock.mono(), cuts::STALLED_UPLOAD);
                Poll::Ready(Some(Err(BodyError::TimedOut)))
            }
            Poll::Pending if deadline.has_passed(cx, until) => {
                Poll::Ready(Some(Err(BodyError::TimedOut)))
            }
            Poll::Pending => Poll::Pending,
        });
        let frame = frame.await?;
        let len = frame.as_ref().ok().and_then(|frame| frame.data_ref()).map_or(0, Bytes::len);
        self.pace.record_progress(self.clock.mono(), len as u64);
        self.memory.record_progress(len);
        Some(frame)
    }

    pub fn memory(&self) -> &PoolClient {
        &self.memory
    }

    /// Whether the body has been read to its end.
    pub fn is_at_end(&self) -> bool {
        self.body.is_end_stream()
    }

    /// Passes the next bytes, the end or an error to `chunker`.
    pub async fn feed_chunker(&mut self, chunker: &mut Chunker) {
        match self.next_frame().await {
            None => chunker.end(Vec::new()),
            Some(Err(error)) => chunker.fail(error),
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => {
                    chunker.feed(data);
                    if self.is_at_end() {
                        chunker.end(Vec::new());
                    }
                }
                Err(frame) => {
                    let trailers = frame.into_trailers().unwrap_or_default();
                    let trailers = trailers.iter();
                    let trailers = trailers
                        .map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec()));
                    chunker.end(trailers.collect());
                }
            },
        }
    }

    /// Reads and drops the rest of the body after the request, if it is short. Then the connection
    /// can be used again.
    pub async fn drain(mut self) {
        let mut left = self.drain_max;
        while left > 0
            && let Some(Ok(frame)) = self.next_frame().await
        {
            left = left.saturating_sub(frame.data_ref().map_or(1, |data| data.len() as u64));
        }
        // The stream has taken these bytes for the beginning of the next request.
        self.idle.forget_head();
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is not ours")]
fn to_body_error(error: &hyper::Error) -> BodyError {
    let mut cause: Option<&(dyn Error + 'static)> = Some(error);
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            return match error.kind() {
                io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData => {
                    BodyError::Malformed("malformed chunked encoding")
                }
                _ => BodyError::Incomplete,
            };
        }
        cause = error.source();
    }
    BodyError::Incomplete
}
