//! The client of a request, as its task sees it.

use std::sync::Arc;

use bytes::Bytes;
use mews_core::{
    daemon::buffers::Urgency,
    effect::{ClientGone, ResponseBody, Unsent},
    http::ResponseHead,
    http::decode::BodyDecoder,
    http::reject::Reject,
    id::Tenant,
};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use crate::{
    buffers::{self, Claim, ResponseMemory},
    host::Host,
    http::{
        body_reader::BodyReader,
        connection::ConnectionHandle,
        outbox::{Piece, SHORT_RESPONSE_MAX, send_shared_piece, send_short_piece},
        places::{DownloadPlace, VisitorPlace},
        unproven::UnprovenEntry,
    },
    runtime::Runtime,
};

/// Pieces of a streamed body between the task and the connection.
const STREAM_QUEUE_LEN: usize = 1;

/// The response of a task to its client.
pub struct TaskResponse {
    pub head: ResponseHead,
    pub body: TaskResponseBody,
    /// Whether the request's body was read to its end.
    pub is_request_read: bool,
}

pub enum TaskResponseBody {
    Full(Bytes),
    /// Piece by piece, up to the length in the head.
    Stream(mpsc::Receiver<Piece>),
    /// Piece by piece, up to an empty one.
    Unsized(mpsc::Receiver<Piece>),
}

/// The place of a connection within the limits of its port.
pub enum ConnectionPlace {
    /// The entry among unproven connections, until a request was served.
    Api(UnprovenEntry<ConnectionHandle>),
    Website {
        _visitor: VisitorPlace,
    },
}

/// The connection's resources, held until it is closed and its last request has ended.
pub struct ConnectionSlot {
    pub place: ConnectionPlace,
    pub handle: ConnectionHandle,
    /// Counts towards the limit of connections.
    pub _permit: OwnedSemaphorePermit,
    /// The receiver learns when all connections have ended.
    pub _open: mpsc::Sender<!>,
}

pub struct RequestClient<R: Runtime> {
    /// Receives the response; `None` after that.
    response_sender: Option<oneshot::Sender<TaskResponse>>,
    /// Receives the pieces of a streamed body.
    stream: Option<mpsc::Sender<Piece>>,
    is_response_short: bool,
    /// The memory for these pieces.
    pub(crate) memory: ResponseMemory,
    /// The request's body. `None` while a piece is being read, and after such a read was cancelled.
    pub(crate) body_reader: Option<Box<BodyReader<R>>>,
    /// Counts the connection as open until its requests have ended.
    slot: Arc<ConnectionSlot>,
    has_tenant: bool,
    download: Option<DownloadPlace>,
}

impl<R: Runtime> RequestClient<R> {
    /// `response_sender` receives the response; `body_reader` reads the request's body.
    pub fn new(
        response_sender: oneshot::Sender<TaskResponse>,
        body_reader: BodyReader<R>,
        memory: buffers::PoolClient,
        slot: Arc<ConnectionSlot>,
    ) -> Self {
        slot.handle.idle.pending_cut().begin_request();
        let response_sender = Some(response_sender);
        let body_reader = Some(Box::new(body_reader));
        Self {
            response_sender,
            stream: None,
            is_response_short: false,
            memory: ResponseMemory::new(memory),
            body_reader,
            slot,
            has_tenant: false,
            download: None,
        }
    }

    /// Call this once, at the end of the task. Returns the reason if the node has cut the request.
    pub(crate) fn end_request(&mut self) -> Option<Reject> {
        self.download = None;
        self.slot.handle.idle.pending_cut().end_request()
    }

    /// Reads and drops the rest of the body after the request, if that is worthwhile.
    pub(crate) async fn drain(self) {
        let Self { response_sender, stream, memory, body_reader, slot: _admission, .. } = self;
        drop((response_sender, stream, memory));
        if let Some(body_reader) = body_reader {
            body_reader.drain().await;
        }
    }

    /// Counts the connection for the sender of this request. Only the first call counts.
    pub(crate) fn mark_proven(&mut self, tenant: Tenant) {
        if !std::mem::replace(&mut self.has_tenant, true)
            && let ConnectionPlace::Api(unproven) = &self.slot.place
        {
            unproven.mark_proven(tenant);
        }
    }

    /// Takes a place among the downloads, unless the request has one. False at their limit.
    pub(crate) fn admit_download(&mut self, host: &Host<R>, tenant: Tenant) -> bool {
        if self.download.is_none() {
            // Visitors who arrive together would otherwise evict each other while their first
            // blocks are loaded.
            self.mark_proven(tenant);
            self.slot.handle.idle.mark_answered();
            let connection = self.slot.handle.clone();
            self.download = host.downloads.take_place(host.clock.mono(), tenant, connection);
        }
        self.download.is_some()
    }

    /// The first block of a response is urgent: during later loads, the client still reads from the
    /// kernel's buffer.
    pub(crate) fn build_claim(&self, tenant: Tenant) -> Claim {
        let urgency = if self.stream.is_none() { Urgency::Urgent } else { Urgency::Normal };
        Claim { tenant, urgency }
    }

    pub(crate) fn has_body_begun(&self) -> bool {
        self.slot.handle.idle.has_body_begun()
    }

    pub(crate) fn open_body(&mut self, decoder: Box<dyn BodyDecoder>) {
        // An upload may take long.
        if decoder.is_authenticated() {
            self.mark_proven(Tenant::default());
        }
        self.body_reader.as_mut().expect("opened before it is read").set_decoder(decoder);
    }

    pub(crate) fn respond(&mut self, head: ResponseHead, body: ResponseBody) {
        if head.status < 400 {
            self.mark_proven(Tenant::default());
        }
        let body = match body {
            ResponseBody::Empty => TaskResponseBody::Full(Bytes::new()),
            ResponseBody::Full(bytes) => TaskResponseBody::Full(bytes),
            ResponseBody::Stream => {
                TaskResponseBody::Stream(self.open_stream(head.len <= SHORT_RESPONSE_MAX))
            }
            // Only hyper can write chunks.
            ResponseBody::Unsized => TaskResponseBody::Unsized(self.open_stream(true)),
        };
        let is_request_read =
            self.body_reader.as_ref().is_some_and(|body_reader| body_reader.is_at_end());
        let reply = self.response_sender.take().expect("a task answers once");
        // If the client has disconnected, [`RequestClient::wait_for_disconnect`] tells the task.
        drop(reply.send(TaskResponse { head, body, is_request_read }));
    }

    fn open_stream(&mut self, is_short: bool) -> mpsc::Receiver<Piece> {
        let (pieces, stream) = mpsc::channel(STREAM_QUEUE_LEN);
        self.stream = Some(pieces);
        self.is_response_short = is_short;
        stream
    }

    /// Sends a piece of a streamed body, and returns its unsent rest.
    pub(crate) fn send_piece(
        &self,
        bytes: Bytes,
    ) -> impl Future<Output = Result<Option<Unsent>, ClientGone>> + Send + use<R> {
        let permit = self.memory.take_next_permit();
        let memory = self.memory.clone();
        let stream = self.stream.clone().expect("the response is a stream");
        let is_short = self.is_response_short;
        let connection = self.slot.handle.idle.clone();
        async move {
            match permit {
                Some(permit) if !is_short => {
                    send_shared_piece(stream, bytes, permit, memory, connection).await
                }
                unneeded => {
                    drop(unneeded);
                    send_short_piece(stream, bytes).await.map(|()| None)
                }
            }
        }
    }

    pub(crate) async fn wait_for_disconnect(&mut self) {
        match (&mut self.response_sender, &self.stream) {
            (Some(reply), _) => reply.closed().await,
            (None, Some(stream)) => stream.closed().await,
            (None, None) => std::future::pending().await,
        }
    }
}
