//! The client of a request, as its task sees it.

use std::{convert::Infallible, sync::Arc};

use bytes::Bytes;
use mews_core::{effect::ResponseBody, http::ResponseHead, http::decode::BodyDecoder};
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, oneshot};

use crate::{
    body_reader::BodyReader,
    buffers::{self, Response},
    runtime::Runtime,
    unproven::Entry,
};

/// Pieces of a streamed body between the task and the connection. With one, the next block is read from disk while the
/// last is being sent.
const STREAM: usize = 1;

/// The response of a task to its client.
pub struct Answer {
    pub head: ResponseHead,
    pub body: AnswerBody,
    /// Whether the request's body was read to its end.
    pub is_read: bool,
}

pub enum AnswerBody {
    Full(Bytes),
    /// Piece by piece, up to the length in the head.
    Stream(mpsc::Receiver<Bytes>),
}

/// The connection's resources, held until it is closed and its last request has ended.
pub struct Admission {
    /// Its entry among unproven connections, until a request was served.
    pub entry: Entry<Arc<Notify>>,
    pub close: Arc<Notify>,
    /// Counts towards the limit of connections.
    pub _permit: OwnedSemaphorePermit,
    /// The receiver learns when all connections have ended.
    pub _open: mpsc::Sender<Infallible>,
}

pub struct Client<R: Runtime> {
    /// Receives the response; `None` after that.
    reply: Option<oneshot::Sender<Answer>>,
    /// Receives the pieces of a streamed body.
    pub(crate) stream: Option<mpsc::Sender<Bytes>>,
    /// The memory for these pieces.
    pub(crate) memory: Response,
    /// The request's body. `None` while a piece is being read, and after such a read was cancelled.
    pub(crate) pump: Option<Box<BodyReader<R>>>,
    /// Counts the connection as open until its requests have ended.
    admission: Arc<Admission>,
}

impl<R: Runtime> Client<R> {
    /// `reply` receives the response; `body_reader` reads the request's body.
    pub fn new(
        reply: oneshot::Sender<Answer>,
        pump: BodyReader<R>,
        memory: buffers::Client,
        admission: Arc<Admission>,
    ) -> Self {
        let (reply, pump) = (Some(reply), Some(Box::new(pump)));
        Self { reply, stream: None, memory: Response::new(memory), pump, admission }
    }

    /// Reads and drops the rest of the body after the request, if that is worthwhile.
    pub(crate) async fn drain(self) {
        let Self { reply, stream, memory, pump, admission: _admission } = self;
        drop((reply, stream, memory));
        if let Some(pump) = pump {
            pump.drain().await;
        }
    }

    pub(crate) fn open(&mut self, intake: Box<dyn BodyDecoder>) {
        // An upload may take long.
        if intake.is_authenticated() {
            self.admission.entry.prove();
        }
        self.pump.as_mut().expect("opened before it is read").open(intake);
    }

    pub(crate) fn respond(&mut self, head: ResponseHead, body: ResponseBody) {
        let body = match body {
            ResponseBody::Empty => AnswerBody::Full(Bytes::new()),
            ResponseBody::Full(bytes) => AnswerBody::Full(bytes),
            ResponseBody::Stream => {
                let (pieces, stream) = mpsc::channel(STREAM);
                self.stream = Some(pieces);
                AnswerBody::Stream(stream)
            }
        };
        let is_read = self.pump.as_ref().is_some_and(|pump| pump.is_over());
        let reply = self.reply.take().expect("a task answers once");
        // If the client has disconnected, [`Client::gone`] tells the task.
        drop(reply.send(Answer { head, body, is_read }));
    }

    pub(crate) async fn gone(&mut self) {
        match (&mut self.reply, &self.stream) {
            (Some(reply), _) => reply.closed().await,
            (None, Some(stream)) => stream.closed().await,
            (None, None) => std::future::pending().await,
        }
    }
}
