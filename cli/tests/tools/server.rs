//! A small HTTP server for the mock stores.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
};

use bytes::Bytes;
use mews_http::RequestHead;

/// Serves until the process ends. `handle` returns the status and the body for a request.
pub fn serve(
    handle: impl Fn(RequestHead, Vec<u8>) -> (u16, Vec<u8>) + Clone + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let stream = stream.unwrap();
            let handle = handle.clone();
            std::thread::spawn(move || serve_connection(stream, handle));
        }
    });
    addr
}

/// An address that refuses connections. The sockets keep its port from other processes.
pub fn reserve_refusing_addr() -> (SocketAddr, (TcpListener, TcpStream)) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (stream.local_addr().unwrap(), (listener, stream))
}

fn serve_connection(stream: TcpStream, handle: impl Fn(RequestHead, Vec<u8>) -> (u16, Vec<u8>)) {
    stream.set_nodelay(true).unwrap();
    let mut writer = stream.try_clone().unwrap();
    let mut reader = BufReader::new(stream);
    while let Some(head) = read_head(&mut reader) {
        let mut body = vec![0; usize::try_from(head.body_len.unwrap()).unwrap()];
        reader.read_exact(&mut body).unwrap();
        let is_head = head.method == "HEAD";
        let (status, answer) = handle(head, body);
        let len = answer.len();
        write!(writer, "HTTP/1.1 {status} X\r\netag: \"1\"\r\ncontent-length: {len}\r\n\r\n")
            .unwrap();
        if !is_head {
            writer.write_all(&answer).unwrap();
        }
    }
}

fn read_head(reader: &mut impl BufRead) -> Option<RequestHead> {
    let mut line = String::new();
    reader.read_line(&mut line).ok().filter(|read| *read > 0)?;
    let mut words = line.split(' ');
    let method = words.next()?.to_owned();
    let target = words.next()?.as_bytes().to_vec();
    let mut head = RequestHead {
        method,
        target,
        headers: vec![],
        body_len: Some(0),
        peer: String::new(),
        is_secure: false,
        is_http_1_0: false,
    };
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        let Some((name, value)) = line.trim_end().split_once(':') else { return Some(head) };
        if name == "content-length" {
            head.body_len = value.trim().parse().ok();
        }
        head.headers.push((name.to_owned(), Bytes::from(value.trim().to_owned())));
    }
}
