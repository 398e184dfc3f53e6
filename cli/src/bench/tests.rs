//! Tests the client with various answers.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener},
    thread::JoinHandle,
    time::Duration,
};

use super::{client::HttpClient, *};

/// A server that gives each connection a list of literal answers, one per request, and then closes it.
fn start_server(connections: Vec<Vec<&'static str>>) -> (SocketAddr, JoinHandle<Vec<String>>) {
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
                requests.push(String::from_utf8(request).unwrap());
                // In pieces, so that no answer arrives at once.
                for piece in answer.as_bytes().chunks(7) {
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

fn send_get(client: &mut HttpClient) -> std::io::Result<client::HttpResponse> {
    smol::block_on(client.request(b"GET / HTTP/1.1\r\n\r\n", b"", false, true))
}

#[test]
fn client_reads_every_body_framing_on_one_connection() {
    let (addr, thread) = start_server(vec![vec![
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n1;x=y\r\n!\r\n0\r\nA: b\r\n\r\n",
        "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 204 No Content\r\n\r\n",
        "HTTP/1.1 404 Not Found\r\nContent-Length: 3\r\nConnection: close\r\n\r\nxyz",
    ]]);
    let mut client = HttpClient::new(addr);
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
fn client_reconnects_after_connection_close() {
    let close = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 1\r\n\r\na";
    let (addr, thread) = start_server(vec![vec![close], vec![close]]);
    let mut client = HttpClient::new(addr);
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
        assert!(send_get(&mut HttpClient::new(addr)).is_err(), "{answer:?}");
        thread.join().unwrap();
    }
}

#[test]
fn head_response_has_no_body_despite_content_length() {
    let head = "HTTP/1.1 200 OK\r\nContent-Length: 500\r\n\r\n";
    let (addr, thread) = start_server(vec![vec![head, head]]);
    let mut client = HttpClient::new(addr);
    for _ in 0..2 {
        let answer = client.request(b"HEAD / HTTP/1.1\r\n\r\n", b"", true, false);
        assert_eq!(smol::block_on(answer).unwrap().len, 0);
    }
    thread.join().unwrap();
}

#[test]
fn durations_are_parsed_within_bounds() {
    assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
    assert_eq!(
        (parse_duration("10"), parse_duration("2m")),
        (Ok(Duration::from_secs(10)), Ok(Duration::from_secs(120)))
    );
    assert!(
        parse_duration("0").is_err()
            && parse_duration("1h").is_err()
            && parse_duration("-1s").is_err()
    );
}

#[test]
fn payloads_differ_in_every_block() {
    let mut fill = workload::RandomPayload::new((128 << 10) + 3, 1).unwrap();
    let first = fill.with_mark(1).to_vec();
    let second = fill.with_mark(2);
    assert_ne!(first[..64 << 10], second[..64 << 10]);
    assert_ne!(first[64 << 10..128 << 10], second[64 << 10..128 << 10]);
    assert_ne!(first[128 << 10..], second[128 << 10..]);
    assert_ne!(
        workload::RandomPayload::new(100, 1).unwrap().with_mark(1),
        workload::RandomPayload::new(100, 2).unwrap().with_mark(1)
    );
}
