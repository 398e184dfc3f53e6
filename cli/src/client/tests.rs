//! Tests the client with various answers.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    thread::JoinHandle,
    time::Duration,
};

use super::*;

/// A server that gives each connection a list of literal answers, one per request, and then closes
/// it.
pub fn start_server(connections: Vec<Vec<&'static str>>) -> (SocketAddr, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    let thread = std::thread::spawn(move || {
        let mut requests = Vec::new();
        for answers in connections {
            let (mut stream, _) = listener.accept().unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
            for answer in answers {
                let mut request = Vec::new();
                let mut byte = [0];
                while !request.ends_with(b"\r\n\r\n") {
                    stream.read_exact(&mut byte).unwrap();
                    request.push(byte[0]);
                }
                let head = String::from_utf8(request).unwrap();
                // Closing a socket with unread bytes resets it, which can cut off the answer.
                let mut body = (&stream).take(parse_content_length(&head));
                std::io::copy(&mut body, &mut std::io::sink()).unwrap();
                requests.push(head);
                // In pieces, so that no answer arrives at once.
                for piece in answer.as_bytes().chunks((answer.len() / 100).max(7)) {
                    // The client may disconnect after a part of an invalid answer.
                    if stream.write_all(piece).and_then(|()| stream.flush()).is_err() {
                        break;
                    }
                }
            }
        }
        requests
    });
    (addr, thread)
}

fn parse_content_length(head: &str) -> u64 {
    let mut headers = head.lines().filter_map(|line| line.split_once(": "));
    let length = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    length.map_or(0, |(_, value)| value.parse().unwrap())
}

/// A successful answer for [`start_server`].
pub fn response_with_body(body: &str) -> &'static str {
    format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).leak()
}

/// The lengths of lists that end just before, at and just after their first and second page.
pub fn list_page_edges(page: usize) -> [usize; 6] {
    [page - 1, page, page + 1, 2 * page - 1, 2 * page, 2 * page + 1]
}

/// The pages of a server that marks the end of its list only by a short page, which may be empty.
pub fn split_into_pages<T>(items: &[T], page: usize) -> impl Iterator<Item = &[T]> {
    let full = items.chunks_exact(page);
    let rest = full.remainder();
    full.chain([rest])
}

/// An address that refuses connections. The sockets keep its port from other processes.
pub fn reserve_refusing_addr() -> (SocketAddr, (TcpListener, TcpStream)) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (stream.local_addr().unwrap(), (listener, stream))
}

fn store_at(addr: SocketAddr) -> S3Store {
    S3Store::resolve(&addr.to_string(), DEFAULT_REGION).unwrap()
}

fn client_at(addr: SocketAddr) -> HttpClient {
    HttpClient::new(&store_at(addr).endpoint)
}

fn send(client: &mut HttpClient, method: &str, keep: bool) -> std::io::Result<HttpResponse> {
    let head =
        S3Store::resolve("[::1]", "").unwrap().server.build_head(method, "/".to_owned(), None);
    smol::block_on(client.request(&head, b"", keep))
}

fn send_get(client: &mut HttpClient) -> std::io::Result<HttpResponse> {
    send(client, "GET", true)
}

#[test]
fn client_reads_every_body_framing_on_one_connection() {
    let (addr, thread) = start_server(vec![vec![
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\
         \r\n5\r\nhello\r\n1;x=y\r\n!\r\n\
         0\r\nA: b\r\n\r\n",
        "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 204 No Content\r\n\r\n",
        "HTTP/1.1 404 Not Found\r\nContent-Length: 3\r\nConnection: close\r\n\r\nxyz",
    ]]);
    let mut client = client_at(addr);
    let mut body = || {
        let answer = send_get(&mut client).unwrap();
        (answer.status, answer.len, String::from_utf8(answer.body).unwrap())
    };
    assert_eq!(body(), (200, 5, "hello".to_owned()));
    assert_eq!(body(), (200, 6, "hello!".to_owned()));
    assert_eq!(body(), (200, 0, String::new()));
    assert_eq!(body(), (204, 0, String::new()));
    assert_eq!(body(), (404, 3, "xyz".to_owned()));
    assert_eq!(thread.join().unwrap().len(), 5);
}

#[test]
fn error_document_after_200_fails_a_write_but_not_a_download() {
    let late =
        response_with_body("<?xml version=\"1.0\"?>\n  <Error><Code>SlowDown</Code></Error>");
    let (addr, thread) = start_server(vec![vec![late; 3]]);
    let mut client = client_at(addr);
    let statuses =
        ["PUT", "POST", "GET"].map(|method| send(&mut client, method, true).unwrap().status);
    assert_eq!(statuses, [503, 503, 200]);
    thread.join().unwrap();
}

#[test]
fn early_answer_that_breaks_off_fails_a_write() {
    let broken =
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n16\r\n<?xml version=\"1.0\"?> \r\n";
    let ended_by_proxy = response_with_body("<?xml version=\"1.0\"?>  ");
    let (addr, thread) = start_server(vec![vec![broken], vec![ended_by_proxy]]);
    let mut client = client_at(addr);
    let error = send(&mut client, "POST", true).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof);
    assert_eq!(send(&mut client, "POST", true).unwrap().status, 503);
    thread.join().unwrap();
}

#[test]
fn client_reconnects_after_connection_close() {
    let close = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 1\r\n\r\na";
    let (addr, thread) = start_server(vec![vec![close], vec![close]]);
    let mut client = client_at(addr);
    send_get(&mut client).unwrap();
    send_get(&mut client).unwrap();
    assert_eq!(thread.join().unwrap().len(), 2);
}

#[test]
fn truncated_or_malformed_responses_are_errors() {
    for answer in [
        "",
        "HTTP/1.1 200 OK\r\nContent-Le",
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhel",
        "HTTP/1.1 200 OK\r\nContent-Length: five\r\n\r\n",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n",
        "HTTP/1.1 200 OK\r\n\r\n",
        "SSH-2.0-OpenSSH\r\n\r\n",
    ] {
        let (addr, thread) = start_server(vec![vec![answer]]);
        assert!(send_get(&mut client_at(addr)).is_err(), "{answer:?}");
        thread.join().unwrap();
    }
}

#[test]
fn head_response_has_no_body_despite_content_length() {
    let head = "HTTP/1.1 200 OK\r\nContent-Length: 500\r\n\r\n";
    let (addr, thread) = start_server(vec![vec![head, head]]);
    let mut client = client_at(addr);
    for _ in 0..2 {
        assert_eq!(send(&mut client, "HEAD", false).unwrap().len, 0);
    }
    thread.join().unwrap();
}

#[test]
fn client_tries_every_address_of_a_name() {
    let (refusing, _sockets) = reserve_refusing_addr();
    let answer = response_with_body("hello");
    let (addr, thread) = start_server(vec![vec![answer], vec![answer]]);
    let endpoint = Endpoint::new(&[refusing, addr], None);
    // The second connection begins with the address that has worked.
    for _ in 0..2 {
        assert_eq!(send_get(&mut HttpClient::new(&endpoint)).unwrap().body, b"hello");
    }
    assert_eq!(thread.join().unwrap(), ["GET / HTTP/1.1\r\nhost: [::1]\r\n\r\n"; 2]);
    let error = send_get(&mut client_at(refusing)).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
}

#[test]
fn kept_body_beyond_8_mib_is_an_error_without_retries() {
    let [largest, larger] = [0, 1].map(|more| response_with_body(&"x".repeat((8 << 20) + more)));
    let (addr, thread) = start_server(vec![vec![largest, larger], vec![larger]]);
    let bucket = store_at(addr).bucket("photos");
    let mut connection = S3Connection::new(&bucket.store);
    let mut get = || smol::block_on(connection.send(&bucket, &S3Request::bucket("GET")));
    assert_eq!(get().unwrap().body.len(), 8 << 20);
    let error = get().err();
    assert_eq!(error, Some(format!("{addr}: the response is larger than the limit of 8 MiB")));
    // A body that is only counted has no limit.
    assert_eq!(send(&mut client_at(addr), "GET", false).unwrap().len, (8 << 20) + 1);
    thread.join().unwrap();
}

#[test]
fn downloads_forbid_a_proxy_to_unpack_objects() {
    let store = S3Store::resolve("[::1]", DEFAULT_REGION).unwrap();
    for store in [store.clone(), store.with_admin_token("t")] {
        let head = store.bucket("b").build_head(&S3Request::object("GET", "app.js")).unwrap();
        assert!(head.headers.contains(&("accept-encoding".to_owned(), "identity".into())));
    }
}
