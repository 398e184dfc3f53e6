//! Raw connections: sends bytes unchanged, and splits the received bytes into responses by the
//! rules of RFC 9112 § 6.3.

use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

/// A connection. A separate thread reads, as in a real client. So an answer that arrives during a
/// send is not lost to a reset.
#[derive(Debug)]
pub struct RawConnection {
    stream: TcpStream,
    inbox: Arc<Inbox>,
}

#[derive(Debug, Default)]
struct Inbox {
    state: Mutex<InboxState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct InboxState {
    bytes: Vec<u8>,
    ended: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    /// Names in lower case, trimmed values.
    pub headers: Vec<(String, String)>,
    /// The body, without its framing.
    pub body: Vec<u8>,
    /// Whether the body ended as its framing says.
    pub complete: bool,
}

impl Response {
    /// The first value of a header field. `name` is in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(n, _)| n == name).map(|(_, value)| value.as_str())
    }
}

/// The reason why no response arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoResponse {
    /// The connection ended before the first byte of a response.
    Closed,
    /// The connection ended inside a response's head.
    TruncatedHead,
    /// No complete head arrived in time.
    TimedOut,
}

impl RawConnection {
    pub fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address).expect("the daemon listens")
    }

    /// Connects, if a server listens there.
    pub fn try_connect(address: SocketAddr) -> Option<Self> {
        let stream = TcpStream::connect(address).ok()?;
        stream.set_nodelay(true).expect("TCP_NODELAY");
        let inbox = Arc::new(Inbox::default());
        let mut reader = stream.try_clone().expect("a descriptor");
        let into = Arc::clone(&inbox);
        thread::spawn(move || {
            let mut piece = [0; 16 << 10];
            loop {
                let count = reader.read(&mut piece).unwrap_or(0);
                let mut state = into.lock();
                state.bytes.extend_from_slice(&piece[..count]);
                state.ended = count == 0;
                into.changed.notify_all();
                if count == 0 {
                    return;
                }
            }
        });
        Some(Self { stream, inbox })
    }

    /// Sends these bytes. Returns whether the peer accepted them all. If it closes instead, only
    /// its answer matters.
    pub fn send(&mut self, bytes: &[u8]) -> bool {
        self.stream.write_all(bytes).is_ok()
    }

    /// Shuts down the sending direction.
    pub fn half_close(&mut self) {
        // The peer may have closed already.
        let _ = self.stream.shutdown(Shutdown::Write);
    }

    /// The next response. `head_only` if it answers a HEAD.
    pub fn response(&mut self, head_only: bool, timeout: Duration) -> Result<Response, NoResponse> {
        let until = Instant::now() + timeout;
        let mut state = self.inbox.lock();
        loop {
            let ended = state.ended;
            let late = Instant::now() >= until;
            match parse_response(&state.bytes, head_only, ended || late) {
                Some((response, used)) => {
                    state.bytes.drain(..used);
                    return Ok(response);
                }
                None if ended && state.bytes.is_empty() => return Err(NoResponse::Closed),
                None if ended => return Err(NoResponse::TruncatedHead),
                None if late => return Err(NoResponse::TimedOut),
                None => state = self.inbox.wait(state, until),
            }
        }
    }

    /// Whether the peer closes in time. Fails with the bytes that it sends before.
    pub fn wait_for_close(&mut self, timeout: Duration) -> Result<bool, Vec<u8>> {
        let until = Instant::now() + timeout;
        let mut state = self.inbox.lock();
        while !state.ended && state.bytes.is_empty() && Instant::now() < until {
            state = self.inbox.wait(state, until);
        }
        if state.bytes.is_empty() { Ok(state.ended) } else { Err(state.bytes.clone()) }
    }
}

impl Drop for RawConnection {
    fn drop(&mut self) {
        // Ends the reading thread, if the peer has not done so.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, InboxState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(
        &self,
        state: MutexGuard<'a, InboxState>,
        until: Instant,
    ) -> MutexGuard<'a, InboxState> {
        let left = until.saturating_duration_since(Instant::now());
        self.changed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0
    }
}

/// Splits one response off the front of `bytes`. Returns it with its length in bytes. If `last`, no
/// more bytes will arrive, so an incomplete body is returned as it is.
fn parse_response(bytes: &[u8], head_only: bool, last: bool) -> Option<(Response, usize)> {
    let head_len = bytes.windows(4).position(|window| window == b"\r\n\r\n")? + 4;
    let head = String::from_utf8_lossy(&bytes[..head_len]);
    let mut lines = head.split("\r\n");
    let status = lines.next().and_then(|line| line.split(' ').nth(1)?.parse().ok());
    let status = status.expect("a status line");
    let headers: Vec<(String, String)> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    let mut response = Response { status, headers, body: Vec::new(), complete: true };
    if head_only || status < 200 || status == 204 || status == 304 {
        return Some((response, head_len));
    }
    let rest = &bytes[head_len..];
    let (body, used, whole) = if response.header("transfer-encoding") == Some("chunked") {
        decode_chunks(rest)
    } else if let Some(length) = response.header("content-length") {
        let length: usize = length.parse().expect("Content-Length is a number");
        let here = rest.len().min(length);
        if here < length && !last {
            // Do not copy an incomplete body, because large ones arrive in many pieces.
            return None;
        }
        (rest[..here].to_vec(), here, here == length)
    } else {
        (rest.to_vec(), rest.len(), last)
    };
    response.body = body;
    response.complete = whole;
    (whole || last).then_some((response, head_len + used))
}

/// Joins chunks. Returns the body so far, the number of bytes used, and whether the body has ended.
/// Trailers are not supported.
fn decode_chunks(bytes: &[u8]) -> (Vec<u8>, usize, bool) {
    let mut body = Vec::new();
    let mut at = 0;
    while let Some(line) = bytes[at..].windows(2).position(|window| window == b"\r\n") {
        let size = String::from_utf8_lossy(&bytes[at..at + line]);
        let size = usize::from_str_radix(&size, 16).expect("a chunk size");
        let start = at + line + 2;
        let Some(chunk) = bytes.get(start..start + size + 2) else { break };
        assert!(chunk.ends_with(b"\r\n"), "a chunk ends with CR LF");
        body.extend_from_slice(&chunk[..size]);
        at = start + size + 2;
        if size == 0 {
            return (body, at, true);
        }
    }
    (body, bytes.len(), false)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_text(text: &str, last: bool) -> Option<(u16, String, bool, usize)> {
        parse_response(text.as_bytes(), false, last).map(|(response, used)| {
            let body = String::from_utf8_lossy(&response.body).into_owned();
            (response.status, body, response.complete, used)
        })
    }

    #[test]
    fn responses_end_where_their_framing_says() {
        let length = "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc";
        assert_eq!(
            parse_text(&format!("{length}HTTP"), false),
            Some((200, "abc".into(), true, length.len()))
        );
        assert_eq!(parse_text(&length[..length.len() - 1], false), None);
        let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n";
        assert_eq!(parse_text(chunked, false), Some((200, "abc".into(), true, chunked.len())));
        assert_eq!(parse_text(&chunked[..chunked.len() - 2], false), None);
        let close = "HTTP/1.0 200 OK\r\n\r\nabc";
        assert_eq!(parse_text(close, false), None);
        assert_eq!(parse_text(close, true), Some((200, "abc".into(), true, close.len())));
    }

    #[test]
    fn truncated_body_is_marked_incomplete() {
        let text = "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\na";
        assert_eq!(parse_text(text, true), Some((200, "a".into(), false, text.len())));
    }

    #[test]
    fn status_304_has_no_body_despite_content_length() {
        let text = "HTTP/1.1 304 Not Modified\r\nContent-Length: 3\r\n\r\n";
        assert_eq!(parse_text(text, false), Some((304, String::new(), true, text.len())));
    }
}
