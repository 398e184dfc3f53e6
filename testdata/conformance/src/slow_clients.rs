//! Slow and stalled clients, and others that must be served meanwhile.

use std::{
    io::{BufRead, BufReader, ErrorKind, Read, Write},
    net::TcpStream,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use mews_host::peer::HANDSHAKES_MAX;
use rustix::process::Signal;

use crate::{
    daemon::{BUCKET, Daemon},
    metrics::read_metric,
    signed::{self, presign_target},
    wire::RawConnection,
};

/// The size of a block.
const MIB: usize = 1 << 20;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

test_both_daemons! {
    refused_request_ends_without_waiting_for_its_body,
    oldest_silent_rpc_connection_is_closed_at_the_handshake_limit,
    stalled_clients_cannot_exhaust_the_block_buffers,
}

#[test]
#[ignore = "waits 30 s for the timeout"]
fn idle_connection_is_closed_if_its_request_came_before_the_first_read() {
    let daemon = Daemon::start(crate::programs::mewsd());
    daemon.signal(Signal::STOP);
    let mut conn = RawConnection::connect(daemon.s3());
    conn.send(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
    daemon.signal(Signal::CONT);
    conn.response(false, RESPONSE_TIMEOUT).expect("an answer");
    assert_eq!(conn.wait_for_close(Duration::from_secs(100)), Ok(true));
}

fn refused_request_ends_without_waiting_for_its_body(binary: &Path) {
    let daemon = &Daemon::start(binary);
    // Includes the request for the metrics.
    let idle = read_metric(daemon, "mews_requests_in_flight");
    let mut conn = RawConnection::connect(daemon.s3());
    let head = format!("PUT /{BUCKET}/refused HTTP/1.1\r\nHost: {}\r\n", daemon.s3());
    conn.send(format!("{head}Content-Length: 60000\r\n\r\nthe beginning").as_bytes());
    assert_eq!(conn.response(false, RESPONSE_TIMEOUT).expect("an answer").status, 403);
    let began = Instant::now();
    while read_metric(daemon, "mews_requests_in_flight") > idle {
        // The daemon waits longer than this for the rest of the body.
        assert!(began.elapsed() < RESPONSE_TIMEOUT, "the refused request is still in flight");
        thread::sleep(Duration::from_millis(20));
    }
    drop(conn);
}

fn oldest_silent_rpc_connection_is_closed_at_the_handshake_limit(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let connect = || {
        let stream = TcpStream::connect(daemon.rpc()).expect("the daemon listens");
        stream.set_read_timeout(Some(Duration::from_secs(5))).expect("a timeout");
        stream
    };
    let began = Instant::now();
    let mut oldest = connect();
    let mut others: Vec<TcpStream> = (0..HANDSHAKES_MAX).map(|_| connect()).collect();
    let closed = |stream: &mut TcpStream| {
        loop {
            match stream.read(&mut [0; 64]) {
                Ok(0) => return true,
                // The daemon sends first.
                Ok(_) => {}
                Err(error) => return error.kind() == ErrorKind::ConnectionReset,
            }
        }
    };
    assert!(closed(&mut oldest), "the oldest is still open");
    let newest = others.last_mut().expect("there are some");
    newest.set_read_timeout(Some(Duration::from_millis(100))).expect("a timeout");
    // A handshake may take ten seconds; after that, all are closed.
    assert!(!closed(newest) || began.elapsed() > Duration::from_secs(9), "the newest was closed");
}

/// As many clients stall as there are buffers. Without a limit to that, no other client would be
/// served for 30 s.
fn stalled_clients_cannot_exhaust_the_block_buffers(binary: &Path) {
    let daemon = &Daemon::start_with(binary, &[("MEWS_MEMORY_LIMIT", "256MiB")]);
    let body = vec![7; MIB];
    let large = (0..251).collect::<Vec<u8>>().repeat(4 * MIB / 251);
    assert_eq!(signed::put(daemon, "read-slowly", &large).status, 200);
    let buffers = read_metric(daemon, "block_ram_buffer_free_kb") as usize / 1024;
    let begin = |method, key: &str, length: usize, body: &[u8]| {
        let target = presign_target(daemon, method, key, &[]);
        let head = format!("{method} {target} HTTP/1.1\r\nHost: {}\r\n", daemon.s3());
        let mut stream = TcpStream::connect(daemon.s3()).expect("the daemon listens");
        let head = format!("{head}Content-Length: {length}\r\n\r\n");
        stream.write_all(&[head.as_bytes(), body].concat()).expect("the daemon reads");
        stream
    };
    let stalled: Vec<TcpStream> = (0..buffers + 8)
        .flat_map(|_| {
            let upload = begin("PUT", "never-stored", MIB, &body[..20_000]);
            [upload, begin("GET", "read-slowly", 0, b"")]
        })
        .collect();
    assert_eq!(signed::put(daemon, "beside", &body).status, 200);
    let read = signed::get(daemon, "beside");
    assert!(read.status == 200 && read.body == body, "{}", read.status);
    // The earliest downloads have lost their memory, but not their connections.
    for stream in stalled.iter().skip(1).step_by(2).take(8) {
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("a timeout");
        let mut reader = BufReader::new(stream);
        let mut received = vec![0; large.len()];
        assert!(reader.by_ref().lines().any(|line| line.expect("a head").is_empty()));
        reader.read_exact(&mut received).expect("the whole body");
        assert!(received == large, "a shrunk download has other bytes");
    }
}
