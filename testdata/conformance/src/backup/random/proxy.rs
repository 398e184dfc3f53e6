//! Passes the requests of `mews` to the daemon one at a time, so that a test can act between two of
//! them.

use std::{
    io::{BufRead, BufReader, ErrorKind, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    process::Child,
    thread,
    time::Duration,
};

const IO_TIMEOUT: Duration = Duration::from_mins(2);

pub struct Proxy {
    listener: TcpListener,
    /// The connections whose requests have not begun.
    waiting: Vec<TcpStream>,
}

/// A request whose client waits for the response.
pub struct HeldRequest {
    client: TcpStream,
    /// Its first line.
    pub line: String,
    pub bytes: Vec<u8>,
}

impl Proxy {
    pub fn bind() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        Self { listener, waiting: Vec::new() }
    }

    pub fn format_url(&self) -> String {
        format!("http://{}", self.listener.local_addr().expect("an address"))
    }

    /// The next request; `None` once the client has ended.
    pub fn take_request(&mut self, client: &mut Child) -> Option<HeldRequest> {
        let is_ready = |stream: &TcpStream| {
            !stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
        };
        while client.try_wait().expect("it is a child").is_none() {
            while let Ok((stream, _)) = self.listener.accept() {
                stream.set_nonblocking(true).expect("a socket");
                self.waiting.push(stream);
            }
            let Some(at) = self.waiting.iter().position(is_ready) else {
                thread::sleep(Duration::from_millis(2));
                continue;
            };
            if let Some(request) = read_request(self.waiting.remove(at)) {
                return Some(request);
            }
        }
        None
    }
}

/// `None` if the client gives it up, as it does when it meets a damaged file.
fn read_request(client: TcpStream) -> Option<HeldRequest> {
    client.set_nonblocking(false).expect("a socket");
    client.set_read_timeout(Some(IO_TIMEOUT)).expect("a socket");
    let mut reader = BufReader::new(&client);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        reader.read_line(&mut head).ok().filter(|len| *len > 0)?;
    }
    let fields = head.to_ascii_lowercase();
    assert!(!fields.contains("\ntransfer-encoding:"), "the proxy needs a length: {head}");
    let len = fields.lines().find_map(|line| line.strip_prefix("content-length:"));
    let mut body = vec![0; len.map_or(0, |len| len.trim().parse().expect("a length"))];
    reader.read_exact(&mut body).ok()?;
    let line = head.lines().next()?.to_owned();
    Some(HeldRequest { client, line, bytes: [head.into_bytes(), body].concat() })
}

/// Makes a request or a response the last one of its connection.
fn add_close_field(message: &[u8]) -> Vec<u8> {
    let end = message.iter().position(|byte| *byte == b'\n');
    let (line, rest) = message.split_at(end.expect("a first line") + 1);
    [line, b"connection: close\r\n", rest].concat()
}

impl HeldRequest {
    pub fn forward_to(mut self, server: SocketAddr) {
        let mut server = TcpStream::connect(server).expect("the daemon listens");
        server.set_read_timeout(Some(IO_TIMEOUT)).expect("a socket");
        // The daemon may refuse a request before its end, or cut a response. The client then gets
        // what has arrived.
        let _ = server.write_all(&add_close_field(&self.bytes));
        let mut response = Vec::new();
        let read = server.read_to_end(&mut response);
        let has_timed_out = read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        assert!(!has_timed_out, "no end of the response to {}", self.line);
        if !response.is_empty() {
            // The client may have read all that it needs.
            let _ = self.client.write_all(&add_close_field(&response));
        }
    }
}
