//! A keep-alive connection with one request at a time. Bodies are counted and discarded, unless they are short or
//! requested.

use std::{
    io,
    net::{SocketAddr, TcpStream},
};

use mews_core::http::{
    body::{Body, BodyStep},
    check::Framing,
    limits::Limits,
};
use smol::{
    Async,
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
};

use crate::admin::tls;

/// The size of a read. Large enough for few system calls, small enough for 64 connections: 16 MiB.
const READ_BUFFER_LEN: usize = 256 << 10;

/// The maximum length of a kept body. Larger than any error document or listing.
const KEPT_BODY_MAX: usize = 8 << 20;

/// A payload up to this size is sent together with the head in one write.
const JOINED_WRITE_MAX: usize = 64 << 10;

/// The maximum number of header fields in a response.
const HEADERS_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpResponse {
    pub status: u16,
    /// The header fields with names in lower case, if the body was requested.
    pub headers: Vec<(String, String)>,
    /// The length of the body in bytes.
    pub len: u64,
    /// The body, if it was requested or the status is not 2xx.
    pub body: Vec<u8>,
}

/// Where to connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub addr: SocketAddr,
    /// The name in the server's certificate; `None` for plain HTTP.
    pub tls: Option<String>,
}

impl From<SocketAddr> for Endpoint {
    fn from(addr: SocketAddr) -> Self {
        Self { addr, tls: None }
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Stream for T {}

/// A connection that is opened when needed.
pub struct HttpClient {
    endpoint: Endpoint,
    stream: Option<Box<dyn Stream>>,
    /// Whether a request has begun whose response has not been read to its end. Such a connection cannot be reused.
    is_busy: bool,
    /// The rest of the present response.
    body: Option<Body>,
    /// Whether the server closes the connection after the present response.
    will_close: bool,
    buffer: Vec<u8>,
    /// The part of the buffer that has been read, but not used yet.
    filled: std::ops::Range<usize>,
    out: Vec<u8>,
}

/// The fields of a response's head that describe its body.
struct ParsedHead {
    status: u16,
    framing: Option<Framing>,
    close: bool,
    headers: Vec<(String, String)>,
}

impl HttpClient {
    /// A client for this endpoint, not connected yet.
    pub fn new(endpoint: impl Into<Endpoint>) -> Self {
        Self {
            endpoint: endpoint.into(),
            stream: None,
            is_busy: false,
            body: None,
            will_close: false,
            buffer: vec![0; READ_BUFFER_LEN],
            filled: 0..0,
            out: Vec::new(),
        }
    }

    /// Sends a request and reads the response. Closes the connection after an error; the next request opens a new one.
    pub async fn request(
        &mut self,
        head: &[u8],
        body: &[u8],
        is_head: bool,
        keep: bool,
    ) -> io::Result<HttpResponse> {
        self.connect().await?;
        let sent = match &mut self.stream {
            Some(stream) => write_request(stream, &mut self.out, head, body).await,
            None => Err(io::ErrorKind::NotConnected.into()),
        };
        self.read_response(sent, is_head, keep).await
    }

    /// Begins a request whose body follows with [`Self::write_body`], and ends with [`Self::finish_request`].
    pub async fn begin_request(&mut self, head: &[u8]) -> io::Result<()> {
        self.connect().await?;
        self.write_body(head).await
    }

    /// Sends a piece of a request's body.
    pub async fn write_body(&mut self, piece: &[u8]) -> io::Result<()> {
        let stream = self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        stream.write_all(piece).await
    }

    /// Reads the response to a request that was sent in pieces. `sent` is the result of the last of them.
    pub async fn finish_request(&mut self, sent: io::Result<()>) -> io::Result<HttpResponse> {
        let sent = match (sent, &mut self.stream) {
            (Ok(()), Some(stream)) => stream.flush().await,
            (sent, _) => sent,
        };
        self.read_response(sent, false, true).await
    }

    /// Sends a request without a body, and reads the head of the response. [`Self::read_chunk`] returns its body.
    pub async fn open_response(&mut self, head: &[u8], is_head: bool) -> io::Result<HttpResponse> {
        self.begin_request(head).await?;
        self.begin_response(Ok(()), is_head, true).await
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

    /// Connects unless there is a usable connection. A future that was dropped may have left an unusable one.
    async fn connect(&mut self) -> io::Result<()> {
        if self.is_busy || self.stream.is_none() {
            self.stream = None;
            let stream = Async::<TcpStream>::connect(self.endpoint.addr).await?;
            stream.get_ref().set_nodelay(true)?;
            self.stream = Some(match &self.endpoint.tls {
                None => Box::new(stream),
                Some(name) => {
                    Box::new(tls::connect_tls(stream, name).await.map_err(io::Error::other)?)
                }
            });
        }
        (self.filled, self.body, self.is_busy) = (0..0, None, true);
        Ok(())
    }

    async fn read_response(
        &mut self,
        sent: io::Result<()>,
        is_head: bool,
        keep: bool,
    ) -> io::Result<HttpResponse> {
        let mut response = self.begin_response(sent, is_head, keep).await?;
        let keep = keep || response.status >= 300;
        while let Some(piece) = self.read_chunk().await? {
            response.len += piece.len() as u64;
            if keep && response.body.len() + piece.len() <= KEPT_BODY_MAX {
                response.body.extend_from_slice(piece);
            }
        }
        Ok(response)
    }

    /// Reads the head of the response. `sent` is the result of sending the request.
    async fn begin_response(
        &mut self,
        sent: io::Result<()>,
        is_head: bool,
        keep: bool,
    ) -> io::Result<HttpResponse> {
        // A server may answer and close before it has read everything. Its answer says more than the broken pipe.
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

async fn write_request(
    stream: &mut Box<dyn Stream>,
    out: &mut Vec<u8>,
    head: &[u8],
    body: &[u8],
) -> io::Result<()> {
    let joined = body.len().min(JOINED_WRITE_MAX);
    out.clear();
    out.extend_from_slice(head);
    out.extend_from_slice(&body[..joined]);
    stream.write_all(out).await?;
    stream.write_all(&body[joined..]).await?;
    stream.flush().await
}

async fn read_some(stream: &mut Option<Box<dyn Stream>>, into: &mut [u8]) -> io::Result<usize> {
    let stream = stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
    match stream.read(into).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        read => Ok(read),
    }
}

/// Parses the head at the start of `bytes`. Returns it with its length; `None` if it is incomplete.
fn parse_head(bytes: &[u8], keep: bool) -> io::Result<Option<(usize, ParsedHead)>> {
    let mut fields = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut fields);
    let used = match response.parse(bytes).map_err(|error| invalid_data(&error.to_string()))? {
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

fn invalid_data(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_owned())
}
