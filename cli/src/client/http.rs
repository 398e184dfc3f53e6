//! A keep-alive connection with one request at a time. Bodies are counted and discarded, unless
//! they are short or requested.

use std::io::{self, Write};

use mews_http::{
    RequestHead,
    body::{Body, BodyStep},
    check::Framing,
    limits::Limits,
};
use mews_s3::early_answer::find_late_failure;
use smol::io::{AsyncReadExt, AsyncWriteExt};

use super::{Endpoint, HttpResponse, endpoint::Stream};

/// The size of a read. Large enough for few system calls, small enough for 64 connections: 16 MiB.
const READ_BUFFER_LEN: usize = 256 << 10;

/// A payload up to this size is sent together with the head in one write.
const JOINED_WRITE_MAX: usize = 64 << 10;

/// The number of header fields in a response that are parsed without an allocation.
const USUAL_HEADERS_MAX: usize = 64;

/// The default limit of a kept body. Larger than any error document or listing.
const KEPT_BODY_MAX: usize = 8 << 20;

/// A connection that is opened when needed.
pub struct HttpClient {
    endpoint: Endpoint,
    stream: Option<Box<dyn Stream>>,
    /// Whether a request has begun whose response has not been read to its end. Such a connection
    /// cannot be reused.
    is_busy: bool,
    /// The rest of the present response.
    body: Option<Body>,
    /// Whether the server closes the connection after the present response.
    will_close: bool,
    buffer: Vec<u8>,
    /// The part of the buffer that has been read, but not used yet.
    filled: std::ops::Range<usize>,
    out: Vec<u8>,
    kept_body_max: usize,
}

/// The fields of a response's head that describe its body.
pub(super) struct ParsedHead {
    pub status: u16,
    pub framing: Option<Framing>,
    close: bool,
    pub headers: Vec<(String, String)>,
}

impl HttpClient {
    /// A client for this endpoint, not connected yet.
    pub fn new(endpoint: &Endpoint) -> Self {
        Self {
            endpoint: endpoint.clone(),
            stream: None,
            is_busy: false,
            body: None,
            will_close: false,
            buffer: vec![0; READ_BUFFER_LEN],
            filled: 0..0,
            out: Vec::new(),
            kept_body_max: KEPT_BODY_MAX,
        }
    }

    /// A client on an open connection, with another limit for kept bodies.
    pub fn with_stream(endpoint: &Endpoint, stream: Box<dyn Stream>, kept_body_max: usize) -> Self {
        Self { stream: Some(stream), kept_body_max, ..Self::new(endpoint) }
    }

    /// Takes over the first bytes of a response, at most [`READ_BUFFER_LEN`], from another reader.
    pub(super) fn with_received(mut self, received: &[u8]) -> Self {
        self.filled = 0..received.len();
        self.buffer[..received.len()].copy_from_slice(received);
        self
    }

    /// Sends a request and reads the response. `keep` requests its header fields and body. Closes
    /// the connection after an error; the next request opens a new one.
    pub async fn request(
        &mut self,
        head: &RequestHead,
        body: &[u8],
        keep: bool,
    ) -> io::Result<HttpResponse> {
        self.connect().await?;
        let (joined, rest) = body.split_at(body.len().min(JOINED_WRITE_MAX));
        let sent = async {
            self.write_head(head, joined).await?;
            self.write_body(rest).await
        };
        let sent = sent.await;
        let mut response = self.read_response(sent, head.method == "HEAD", keep).await?;
        // A long copy or completion reports its failure after a 200. The body of a GET may be any
        // object.
        if response.status == 200
            && matches!(head.method.as_str(), "PUT" | "POST")
            && let Some(failure) = find_late_failure(&response.body)
        {
            response.status = failure.status;
            response.body = failure.document;
        }
        Ok(response)
    }

    /// Begins a request whose body follows with [`Self::write_body`], and ends with
    /// [`Self::finish_request`].
    pub async fn begin_request(&mut self, head: &RequestHead) -> io::Result<()> {
        self.connect().await?;
        self.write_head(head, b"").await
    }

    /// Sends the head and the start of the body in one write.
    async fn write_head(&mut self, head: &RequestHead, body: &[u8]) -> io::Result<()> {
        self.out.clear();
        encode_head(head, &mut self.out)?;
        self.out.extend_from_slice(body);
        self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?.write_all(&self.out).await
    }

    /// Sends a piece of a request's body.
    pub async fn write_body(&mut self, piece: &[u8]) -> io::Result<()> {
        let stream = self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        stream.write_all(piece).await
    }

    /// Reads the response to a request that was sent in pieces. `sent` is the result of the last of
    /// them.
    pub async fn finish_request(&mut self, sent: io::Result<()>) -> io::Result<HttpResponse> {
        self.read_response(sent, false, true).await
    }

    /// Sends a GET, and reads the head of the response. [`Self::read_chunk`] returns the body of a
    /// success.
    pub async fn open_response(&mut self, head: &RequestHead) -> io::Result<HttpResponse> {
        self.begin_request(head).await?;
        let response = self.begin_response(Ok(()), false, true).await?;
        if response.is_success() { Ok(response) } else { self.read_body(response, true).await }
    }

    /// The next bytes of the response's body; `None` at its end.
    pub async fn read_chunk(&mut self) -> io::Result<Option<&[u8]>> {
        loop {
            let Some(body) = &mut self.body else { return Ok(None) };
            let bytes = &self.buffer[self.filled.clone()];
            let (used, next) =
                body.advance(bytes).map_err(|fault| invalid_data(&fault.to_string()))?;
            self.filled.start += used;
            let left = match next {
                BodyStep::End => {
                    self.end_response();
                    return Ok(None);
                }
                BodyStep::NeedInput => 0,
                BodyStep::Data(left) => left,
            };
            if self.filled.is_empty() {
                self.filled = 0..read_some(&mut self.stream, &mut self.buffer).await?;
            }
            let here = self.filled.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            if here > 0 {
                body.consume(here as u64);
                let from = self.filled.start;
                self.filled.start += here;
                return Ok(Some(&self.buffer[from..from + here]));
            }
        }
    }

    /// The response has ended.
    fn end_response(&mut self) {
        self.body = None;
        self.is_busy = false;
        if self.will_close {
            self.stream = None;
        }
    }

    /// Connects unless there is a usable connection. A future that was dropped may have left an
    /// unusable one.
    async fn connect(&mut self) -> io::Result<()> {
        if self.is_busy || self.stream.is_none() {
            self.stream = None;
            // Boxed, because a TLS handshake would enlarge the future of every request.
            self.stream = Some(Box::pin(self.endpoint.connect()).await?);
        }
        self.filled = 0..0;
        self.body = None;
        self.is_busy = true;
        Ok(())
    }

    async fn read_response(
        &mut self,
        sent: io::Result<()>,
        is_head: bool,
        keep: bool,
    ) -> io::Result<HttpResponse> {
        let sent = match (sent, &mut self.stream) {
            (Ok(()), Some(stream)) => stream.flush().await,
            (sent, _) => sent,
        };
        let response = self.begin_response(sent, is_head, keep).await?;
        self.read_body(response, keep).await
    }

    async fn read_body(&mut self, mut into: HttpResponse, keep: bool) -> io::Result<HttpResponse> {
        let keep = keep || into.status >= 300;
        let max = self.kept_body_max;
        while let Some(piece) = self.read_chunk().await? {
            into.len += piece.len() as u64;
            if keep && into.len > max as u64 {
                let reason = format!("the response is larger than the limit of {} MiB", max >> 20);
                return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
            } else if keep {
                into.body.extend_from_slice(piece);
            }
        }
        Ok(into)
    }

    /// Reads the head of the response. `sent` is the result of sending the request.
    async fn begin_response(
        &mut self,
        sent: io::Result<()>,
        is_head: bool,
        keep: bool,
    ) -> io::Result<HttpResponse> {
        // A server may answer and close before it has read everything. Its answer says more than
        // the broken pipe.
        let head = match (self.read_head(keep).await, sent) {
            (Ok(head), _) => head,
            (Err(_), Err(error)) | (Err(error), Ok(())) => return Err(error),
        };
        self.will_close = head.close;
        if is_head || head.status == 204 || head.status == 304 {
            self.end_response();
        } else if let Some(framing) = head.framing {
            self.body = Some(Body::new(framing, &Limits::default()));
        } else {
            return Err(invalid_data("response has neither content-length nor chunked encoding"));
        }
        Ok(HttpResponse { status: head.status, headers: head.headers, ..HttpResponse::default() })
    }

    async fn read_head(&mut self, keep: bool) -> io::Result<ParsedHead> {
        loop {
            let bytes = &self.buffer[self.filled.clone()];
            if let Some((used, head)) = parse_head(bytes, keep)? {
                self.filled.start += used;
                // Skip interim responses.
                if head.status >= 200 {
                    return Ok(head);
                }
                continue;
            }
            if self.filled.end == self.buffer.len() {
                return Err(invalid_data("response head too long"));
            }
            let free = self.filled.end;
            let read = read_some(&mut self.stream, &mut self.buffer[free..]).await?;
            self.filled.end += read;
        }
    }
}

fn encode_head(head: &RequestHead, out: &mut Vec<u8>) -> io::Result<()> {
    for part in [head.method.as_bytes(), b" ", &head.target, b" HTTP/1.1\r\n"] {
        out.extend_from_slice(part);
    }
    for (name, value) in &head.headers {
        for part in [name.as_bytes(), b": ", value, b"\r\n"] {
            out.extend_from_slice(part);
        }
    }
    if let Some(len) = head.body_len {
        write!(out, "content-length: {len}\r\n")?;
    }
    out.extend_from_slice(b"\r\n");
    Ok(())
}

async fn read_some(stream: &mut Option<Box<dyn Stream>>, into: &mut [u8]) -> io::Result<usize> {
    let stream = stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
    match stream.read(into).await? {
        0 => Err(truncation_error()),
        read => Ok(read),
    }
}

/// Parses the head at the start of `bytes`. Returns it with its length; `None` if it is incomplete.
pub(super) fn parse_head(bytes: &[u8], keep: bool) -> io::Result<Option<(usize, ParsedHead)>> {
    let mut fields = [httparse::EMPTY_HEADER; USUAL_HEADERS_MAX];
    let mut many_fields = Vec::new();
    let mut response = httparse::Response::new(&mut fields);
    let mut status = response.parse(bytes);
    if status == Err(httparse::Error::TooManyHeaders) {
        // Each metadata field of an object is a line.
        many_fields.resize(bytes.split(|byte| *byte == b'\n').count(), httparse::EMPTY_HEADER);
        response = httparse::Response::new(&mut many_fields);
        status = response.parse(bytes);
    }
    let used = match status.map_err(|error| invalid_data(&error.to_string()))? {
        httparse::Status::Complete(used) => used,
        httparse::Status::Partial => return Ok(None),
    };
    let mut head = ParsedHead {
        status: response.code.unwrap_or(0),
        framing: None,
        close: response.version == Some(0),
        headers: Vec::new(),
    };
    for field in response.headers {
        if keep {
            let value = String::from_utf8_lossy(field.value).into_owned();
            head.headers.push((field.name.to_ascii_lowercase(), value));
        }
        if field.name.eq_ignore_ascii_case("content-length") {
            let len =
                std::str::from_utf8(field.value).ok().and_then(|text| text.trim().parse().ok());
            let len = len.ok_or_else(|| invalid_data("invalid content-length in response"))?;
            head.framing.get_or_insert(Framing::Length(len));
        } else if field.name.eq_ignore_ascii_case("transfer-encoding") {
            head.framing = Some(Framing::Chunked);
        } else if field.name.eq_ignore_ascii_case("connection") {
            head.close |= field.value.eq_ignore_ascii_case(b"close");
        }
    }
    Ok(Some((used, head)))
}

pub(super) fn truncation_error() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "missing or truncated response")
}

fn invalid_data(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_owned())
}
