//! Reads a request's body from hyper.

use std::{error::Error, future::poll_fn, io, pin::Pin, task::Poll};

use bytes::Bytes;
use hyper::body::{Body as _, Frame, Incoming};
use mews_core::{
    daemon::chunker::Chunker,
    http::decode::BodyError,
    http::limits::{Limits, Pace},
};

use crate::{
    buffers::Client,
    clock::Clock,
    runtime::{Deadline, Runtime},
};

pub struct IncomingBody<R: Runtime> {
    clock: Clock,
    body: Incoming,
    pace: Pace,
    deadline: Deadline<R>,
    memory: Client,
    /// The longest unread rest that is read at the end, to keep the connection open.
    drain: u64,
}

impl<R: Runtime> IncomingBody<R> {
    /// Blocks of the body use `memory`. An unread rest of at most `drain` bytes is read at the end.
    pub fn new(clock: Clock, body: Incoming, limits: &Limits, memory: Client, drain: u64) -> Self {
        let (pace, deadline) = (Pace::of_body(limits), Deadline::new(clock));
        Self { clock, body, pace, deadline, memory, drain }
    }

    /// The next frame, or an error after the deadline.
    async fn frame(&mut self) -> Option<Result<Frame<Bytes>, BodyError>> {
        self.pace.wait(self.clock.mono());
        let until = self.pace.deadline().expect("waiting has just begun");
        let Self { body, memory, deadline, .. } = self;
        let frame = poll_fn(|cx| match Pin::new(&mut *body).poll_frame(cx) {
            Poll::Ready(frame) => {
                Poll::Ready(frame.map(|frame| frame.map_err(|error| fault(&error))))
            }
            // Also closes a slow client while others wait for its memory.
            Poll::Pending if memory.poll_closed(cx).is_ready() || deadline.is_over(cx, until) => {
                Poll::Ready(Some(Err(BodyError::TimedOut)))
            }
            Poll::Pending => Poll::Pending,
        });
        let frame = frame.await?;
        let len = frame.as_ref().ok().and_then(|frame| frame.data_ref()).map_or(0, Bytes::len);
        self.pace.progress(self.clock.mono(), len as u64);
        self.memory.moved(len);
        Some(frame)
    }

    pub fn memory(&self) -> &Client {
        &self.memory
    }

    /// Whether the body has been read to its end.
    pub fn is_over(&self) -> bool {
        self.body.is_end_stream()
    }

    /// Passes the next bytes, the end or an error to `cutter`.
    pub async fn feed(&mut self, cutter: &mut Chunker) {
        match self.frame().await {
            None => cutter.end(Vec::new()),
            Some(Err(error)) => cutter.fail(error),
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => {
                    cutter.feed(data);
                    if self.is_over() {
                        cutter.end(Vec::new());
                    }
                }
                Err(frame) => {
                    let trailers = frame.into_trailers().unwrap_or_default();
                    let trailers = trailers.iter();
                    let trailers = trailers
                        .map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec()));
                    cutter.end(trailers.collect());
                }
            },
        }
    }

    /// Reads and drops the rest of the body after the request, if it is short. Then the connection can be used again.
    pub async fn drain(mut self) {
        let mut left = self.drain;
        while left > 0
            && let Some(Ok(frame)) = self.frame().await
        {
            left = left.saturating_sub(frame.data_ref().map_or(1, |data| data.len() as u64));
        }
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is not ours")]
fn fault(error: &hyper::Error) -> BodyError {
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
