//! Converts requests and responses between hyper and the core.

use std::{
    convert::Infallible,
    future::Future,
    io,
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use hyper::{
    Request, Response, StatusCode, Uri, Version as HttpVersion,
    body::{Body, Frame, Incoming, SizeHint},
    header::{self, HeaderMap, HeaderName, HeaderValue},
    http::request::Parts,
    service::Service,
};
use mews_core::{
    daemon::{messages, visitors::VisitorKind},
    domain::site::select_api,
    http::{
        RequestHead, ResponseHead,
        check::{Framing, ParsedHead, RequestMeta, Version, check_head},
        limits::Limits,
        patience::{FIRST_HEARTBEAT, HEARTBEAT_INTERVAL, is_patient},
        reject::Reject,
    },
    node::Api,
    time::Instant,
};
use tokio::sync::oneshot;

use super::{
    IncomingBody,
    outbox::{Outbox, Piece},
    places::VisitorPlace,
    timed_stream::IdleTracker,
};
use crate::{
    buffers::ConnectionMemory,
    host::Host,
    http::{
        body_reader::BodyReader,
        request_client::{ConnectionSlot, RequestClient, TaskResponse, TaskResponseBody},
    },
    runtime::{Deadline, Runtime, poll_catching_panic},
};

/// Serves the requests of one connection.
pub struct RequestService<R: Runtime> {
    pub host: Arc<Host<R>>,
    pub api: Api,
    /// Whether websites share this port.
    pub is_shared: bool,
    pub limits: Limits,
    /// Shared with the tasks: a connection counts as open until all its requests have ended.
    pub slot: Arc<ConnectionSlot>,
    /// Shared with the stream.
    pub idle: IdleTracker,
    /// The memory for bodies.
    pub memory: ConnectionMemory,
    pub peer: String,
    pub peer_ip: IpAddr,
    /// Whether the connection uses TLS.
    pub is_secure: bool,
}

impl<R: Runtime> Service<Request<Incoming>> for RequestService<R> {
    type Response = Response<OutgoingBody<R>>;
    type Error = Infallible;
    type Future = ResponseFuture<R>;

    fn call(&self, request: Request<Incoming>) -> ResponseFuture<R> {
        self.idle.mark_busy();
        let host = Arc::clone(&self.host);
        let slot = Arc::clone(&self.slot);
        let busy = BusyGuard { host, _slot: slot, idle: self.idle.clone() };
        let (parts, body) = request.into_parts();
        let checked = self
            .check_head(&parts)
            .and_then(|(head, meta)| Ok((self.route_request(&head)?, head, meta)));
        let spare_headers = recycle_headers(parts.headers);
        let ((api, visitor), head, meta) = match checked {
            Ok(checked) => checked,
            Err(reject) => {
                self.host.with_node_now(|node, now| {
                    node.record_reject(now, self.api, self.peer_ip, reject)
                });
                let response = Err(reject);
                let busy = Some(busy);
                return ResponseFuture {
                    busy,
                    response,
                    serving: None,
                    heartbeat: None,
                    has_body: false,
                    drains: false,
                    spare_headers,
                };
            }
        };
        if head.is_proxied() {
            self.idle.keep_alive();
        }
        if meta.expects_continue && meta.framing == Framing::None {
            self.idle.queue_continue();
        }
        // Reading a short rest of a body keeps the connection open. A body that the client has not
        // begun to send is not worth that.
        let drain = match meta.framing {
            _ if meta.expects_continue => 0,
            Framing::Length(len) if len <= self.limits.drain_bytes => len,
            Framing::None | Framing::Length(_) | Framing::Chunked => 0,
        };
        let heartbeat = (meta.expects_continue && is_patient(&head)).then(|| {
            let clock = self.host.clock;
            Box::new((Deadline::new(clock), clock.mono().after(FIRST_HEARTBEAT)))
        });
        // On a busy node, the timer may fire too late for the client.
        if heartbeat.is_some() && self.host.needs_heartbeats() {
            self.idle.set_heartbeat_due(true);
        }
        let (reply, response) = oneshot::channel();
        let ConnectionMemory { upload, download } = self.memory.clone();
        let body = IncomingBody::new(
            self.host.clock,
            body,
            &self.limits,
            upload,
            self.idle.clone(),
            drain,
        );
        let body_reader = BodyReader::new(Arc::clone(&self.host), body, heartbeat.is_some());
        let client = RequestClient::new(reply, body_reader, download, Arc::clone(&self.slot));
        let host = Arc::clone(&self.host);
        let serving = Some(Box::pin(async move {
            host.serve_request(api, head, client).await;
            drop(visitor);
        }) as RequestFuture);
        ResponseFuture {
            busy: Some(busy),
            response: Ok(response),
            serving,
            heartbeat,
            has_body: meta.framing != Framing::None,
            drains: drain > 0,
            spare_headers,
        }
    }
}

impl<R: Runtime> RequestService<R> {
    /// The API of a request, and the place of a website's visitor on a shared port.
    fn route_request(&self, head: &RequestHead) -> Result<(Api, Option<VisitorPlace>), Reject> {
        if !self.is_shared {
            return Ok((self.api, None));
        }
        let name = String::from_utf8_lossy(head.get("host").unwrap_or_default());
        if self.host.with_node(|node| select_api(&name, &node.view().config)) == Api::S3 {
            return Ok((Api::S3, None));
        }
        let now = self.host.clock.mono();
        let handle = self.slot.handle.clone();
        let place = self.host.visitors.take_place(now, VisitorKind::Request, self.peer_ip, handle);
        let Some(place) = place else {
            self.host.with_node(|node| node.record_api_overload(Api::Web));
            return Err(messages::TOO_MANY_CONNECTIONS);
        };
        Ok((Api::Web, Some(place)))
    }

    fn check_head(&self, parts: &Parts) -> Result<(RequestHead, RequestMeta), Reject> {
        // All values are parts of one buffer.
        let values: Vec<&[u8]> = parts.headers.values().map(HeaderValue::as_bytes).collect();
        let mut values = Bytes::from(values.concat());
        let field = |(name, value): (&HeaderName, &HeaderValue)| {
            (name.as_str().to_owned(), values.split_to(value.len()))
        };
        let target = request_target(&parts.uri);
        check_head(ParsedHead {
            method: parts.method.as_str(),
            target: target.as_bytes(),
            version: match parts.version {
                HttpVersion::HTTP_10 => Version::Http10,
                _ => Version::Http11,
            },
            headers: parts.headers.iter().map(field).collect(),
            peer: self.peer.clone(),
            is_secure: self.is_secure,
        })
    }
}

/// An empty map, with the memory of this one if it has a usual size. An idle connection keeps that
/// memory.
fn recycle_headers(mut fields: HeaderMap) -> HeaderMap {
    /// The capacity for a request of an SDK: about 2.5 KiB.
    const USUAL_CAPACITY: usize = 24;
    if fields.capacity() > USUAL_CAPACITY {
        return HeaderMap::new();
    }
    fields.clear();
    fields
}

/// The request target as sent, as far as hyper preserves it.
fn request_target(uri: &Uri) -> std::borrow::Cow<'_, str> {
    match uri.path_and_query() {
        Some(path) if uri.scheme().is_none() => path.as_str().into(),
        _ => uri.to_string().into(),
    }
}

/// The work for a request.
type RequestFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

pub struct ResponseFuture<R: Runtime> {
    busy: Option<BusyGuard<R>>,
    response: Result<oneshot::Receiver<TaskResponse>, Reject>,
    /// The work, while it runs in the connection's task.
    serving: Option<RequestFuture>,
    /// For a patient client: when its next heartbeat is due.
    heartbeat: Option<Box<(Deadline<R>, Instant)>>,
    has_body: bool,
    /// Whether an unread rest of the request's body is read at the end.
    drains: bool,
    /// The request's emptied map. The response reuses its memory, and hyper then reuses it for the
    /// next request.
    spare_headers: HeaderMap,
}

/// Held from a request's arrival until its response is written. Then the connection waits for the
/// next request.
struct BusyGuard<R: Runtime> {
    host: Arc<Host<R>>,
    _slot: Arc<ConnectionSlot>,
    idle: IdleTracker,
}

impl<R: Runtime> Drop for BusyGuard<R> {
    fn drop(&mut self) {
        *self.idle.lock_outbox() = Outbox::Empty;
        self.idle.mark_idle(self.host.clock.mono());
    }
}

impl<R: Runtime> ResponseFuture<R> {
    /// Runs the work in the connection's own task, which saves waking another. An upload goes on in
    /// a task of its own, so that one core hashes while another receives.
    fn advance_serving(&mut self, cx: &mut Context<'_>) {
        self.serving.take_if(|serving| poll_catching_panic(serving.as_mut(), cx).is_ready());
        if self.has_body {
            self.detach_serving();
        }
    }

    fn schedule_heartbeat(&mut self, cx: &mut Context<'_>) {
        if let (Some((timer, due)), Some(busy)) = (self.heartbeat.as_deref_mut(), &self.busy) {
            while timer.has_passed(cx, *due) {
                *due = busy.host.clock.mono().after(HEARTBEAT_INTERVAL);
                busy.idle.set_heartbeat_due(busy.host.needs_heartbeats());
            }
        }
    }

    /// Lets unfinished work go on to its end in a task of its own.
    fn detach_serving(&mut self) {
        if let (Some(serving), Some(busy)) = (self.serving.take(), &self.busy) {
            busy.host.runtime.spawn(serving);
        }
    }
}

/// hyper drops the future if the client disconnects. The work must still end in order.
impl<R: Runtime> Drop for ResponseFuture<R> {
    fn drop(&mut self) {
        self.detach_serving();
    }
}

impl<R: Runtime> Future for ResponseFuture<R> {
    type Output = Result<Response<OutgoingBody<R>>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.advance_serving(cx);
        self.schedule_heartbeat(cx);
        if self.busy.as_ref().is_some_and(|busy| busy.idle.unsent_continue().is_some()) {
            return Poll::Pending;
        }
        let answer = match &mut self.response {
            Ok(answer) => ready!(Pin::new(answer).poll(cx)).ok(),
            Err(reject) => Some(reject_response(*reject)),
        };
        self.detach_serving();
        let busy = self.busy.take().expect("polled after its end");
        busy.idle.set_heartbeat_due(false);
        busy.idle.mark_answered();
        // A task that ends without a response has panicked.
        let answer = answer.unwrap_or_else(|| reject_response(messages::INTERNAL_ERROR));
        // Not every proxy leaves a trace in its requests.
        if answer.head.status < 400 {
            busy.idle.keep_alive();
        }
        let fields = std::mem::take(&mut self.spare_headers);
        Poll::Ready(Ok(to_hyper_response(answer, self.drains, busy, fields)))
    }
}

fn reject_response(reject: Reject) -> TaskResponse {
    let (head, body) = reject.response();
    TaskResponse { head, body: TaskResponseBody::Full(body), is_request_read: false }
}

fn to_hyper_response<R: Runtime>(
    answer: TaskResponse,
    drains: bool,
    busy: BusyGuard<R>,
    mut fields: HeaderMap,
) -> Response<OutgoingBody<R>> {
    let TaskResponse { head: ResponseHead { status, headers, len }, body, is_request_read } =
        answer;
    let mut response =
        Response::new(OutgoingBody { body, remaining: len, is_breaking: false, busy });
    if let TaskResponseBody::Full(bytes) = &response.body().body {
        response.body_mut().remaining = bytes.len() as u64;
    }
    *response.status_mut() =
        StatusCode::from_u16(status).expect("the core uses statuses that exist");
    fields.reserve(headers.len() + 2);
    for (name, value) in headers {
        let name = HeaderName::from_bytes(name.as_bytes());
        let value = HeaderValue::from_maybe_shared(Bytes::from(value));
        let invariant = "ResponseHead::header sees to that";
        fields.append(name.expect(invariant), value.expect(invariant));
    }
    // hyper would derive the length from the body, which the response to a HEAD does not have.
    if !matches!(status, 100..=199 | 204 | 304) && response.body().has_length() {
        fields.insert(header::CONTENT_LENGTH, HeaderValue::from(len));
    }
    // The connection can be reused only after the request's body was read.
    if !is_request_read && !drains {
        fields.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    *response.headers_mut() = fields;
    response
}

/// A response's body for hyper.
pub struct OutgoingBody<R: Runtime> {
    body: TaskResponseBody,
    /// Bytes still to come.
    remaining: u64,
    /// Whether a body without a length has lost its task, and hyper has had its turn to write the
    /// last piece.
    is_breaking: bool,
    busy: BusyGuard<R>,
}

/// The task ended before its body did, or sent more than it had declared. The connection is closed.
const WRONG_LENGTH: &str = "the response's body was not as long as declared";

/// The same for a body without a length. Otherwise, the client would take the white space for a
/// success.
const MISSING_END: &str = "the response's body has no end";

impl<R: Runtime> OutgoingBody<R> {
    fn has_length(&self) -> bool {
        !matches!(self.body, TaskResponseBody::Unsized(_))
    }
}

impl<R: Runtime> Body for OutgoingBody<R> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        if self.is_end_stream() {
            return Poll::Ready(None);
        }
        let Self { body, remaining, is_breaking, busy } = &mut *self;
        let piece = match body {
            TaskResponseBody::Full(bytes) => Some(std::mem::take(bytes)),
            TaskResponseBody::Stream(pieces) => {
                ready!(busy.idle.lock_outbox().poll_bytes(cx, pieces, *remaining))
            }
            TaskResponseBody::Unsized(pieces) => {
                return match ready!(pieces.poll_recv(cx)) {
                    Some(Piece::Short(bytes)) if bytes.is_empty() => Poll::Ready(None),
                    Some(Piece::Short(bytes)) => Poll::Ready(Some(Ok(Frame::data(bytes)))),
                    Some(Piece::Shared(_)) => unreachable!("only hyper can write chunks"),
                    None if *is_breaking => Poll::Ready(Some(Err(io::Error::other(MISSING_END)))),
                    // hyper writes its buffer when the body is pending, and drops it at an error.
                    None => {
                        *is_breaking = true;
                        cx.waker().wake_by_ref();
                        Poll::Pending
                    }
                };
            }
        };
        Poll::Ready(Some(match piece {
            Some(piece) if piece.len() as u64 <= self.remaining => {
                self.remaining -= piece.len() as u64;
                Ok(Frame::data(piece))
            }
            Some(_) | None => Err(io::Error::other(WRONG_LENGTH)),
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.remaining == 0 && self.has_length()
    }

    fn size_hint(&self) -> SizeHint {
        if self.has_length() { SizeHint::with_exact(self.remaining) } else { SizeHint::new() }
    }
}
