//! Objects with many blocks, over stalling and breaking connections. Acknowledged writes are
//! complete and last; others leave no trace. Memory is bounded regardless of the size of objects
//! and the number of waiting clients.

use std::{
    io::{Read, Write},
    net::{Shutdown, TcpStream},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use crate::{
    daemon::Daemon,
    signed::{self, presign_target},
    wire::{RawConnection, Response},
};

const MIB: usize = 1 << 20;

/// The maximum memory of a daemon during sequential large transfers.
const MEMORY_MAX: u64 = 29 << 20;

test_both_daemons! {
    large_objects_round_trip,
    #[ignore = "left to .ci/run"]
    ranges_across_blocks_are_exact,
    chunked_bodies_of_many_blocks_are_joined,
    #[ignore = "left to .ci/run"]
    aborted_transfers_change_nothing,
    #[ignore = "left to .ci/run"]
    stalled_transfers_delay_no_other_client,
    acknowledged_objects_survive_a_kill,
}

/// Bytes that neither compress nor repeat, determined by `seed`.
fn incompressible_bytes(seed: u64, len: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = || {
        // xorshift64 (Marsaglia, 2003).
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    };
    let mut bytes: Vec<u8> = (0..len.div_ceil(8)).flat_map(|_| next()).collect();
    bytes.truncate(len);
    bytes
}

fn expect_status(response: &Response, status: u16) {
    let start = &response.body[..response.body.len().min(1000)];
    assert_eq!(response.status, status, "{}", String::from_utf8_lossy(start));
}

fn put_object(daemon: &Daemon, key: &str, body: &[u8]) {
    expect_status(&signed::put(daemon, key, body), 200);
}

fn expect_object(daemon: &Daemon, key: &str, body: &[u8]) {
    let response = signed::get(daemon, key);
    expect_status(&response, 200);
    assert!(response.body == body, "{key} came back different");
}

fn assert_memory_is_bounded(daemon: &Daemon) {
    let (_, most) = daemon.memory_usage();
    assert!(most < MEMORY_MAX, "the daemon took {} MiB of memory", most >> 20);
}

/// Stores an object that exceeds all buffers of a connection. Returns its key and its content.
fn put_large_object(daemon: &Daemon) -> (&'static str, Vec<u8>) {
    let body = incompressible_bytes(4, 24 * MIB + 17);
    put_object(daemon, "large", &body);
    ("large", body)
}

fn large_objects_round_trip(binary: &Path) {
    let daemon = &Daemon::start(binary);
    for (seed, len) in [(1, MIB - 1), (2, MIB), (3, MIB + 1), (4, 24 * MIB + 17)] {
        let key = format!("large-{len}");
        let body = incompressible_bytes(seed, len);
        put_object(daemon, &key, &body);
        expect_object(daemon, &key, &body);
    }
    // Compressible, so that it is stored in another form.
    let body = b"all work and no play ".repeat(200_000);
    put_object(daemon, "compressible", &body);
    expect_object(daemon, "compressible", &body);
    assert_memory_is_bounded(daemon);
}

fn ranges_across_blocks_are_exact(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let (key, body) = put_large_object(daemon);
    for (start, end) in
        [(0, 0), (MIB - 1, MIB), (5 * MIB - 3, 9 * MIB + 3), (24 * MIB, 24 * MIB + 16)]
    {
        let head = format!(
            "GET {} HTTP/1.1\r\nHost: {}\r\nRange: bytes={start}-{end}\r\n\r\n",
            presign_target(daemon, "GET", key, &[]),
            daemon.s3()
        );
        let mut conn = RawConnection::connect(daemon.s3());
        conn.send(head.as_bytes());
        let response = conn.response(false, Duration::from_secs(20)).expect("a response");
        expect_status(&response, 206);
        assert!(response.body == body[start..=end], "{start}-{end} came back different");
    }
    assert_memory_is_bounded(daemon);
}

fn chunked_bodies_of_many_blocks_are_joined(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let body = incompressible_bytes(5, 3 * MIB + 5);
    let length = body.len().to_string();
    let target = presign_target(
        daemon,
        "PUT",
        "chunked-large",
        &[("x-amz-decoded-content-length", &length)],
    );
    let mut sent = format!(
        "PUT {target} HTTP/1.1\r\nHost: {}\r\n\
         Transfer-Encoding: chunked\r\nX-Amz-Decoded-Content-Length: {length}\r\n\
         \r\n",
        daemon.s3()
    )
    .into_bytes();
    for (at, chunk) in body.chunks(50_000).enumerate() {
        // Chunks of all sizes, so that they end everywhere in a buffer.
        let (first, second) = chunk.split_at(at * 997 % chunk.len());
        for part in [first, second].iter().filter(|part| !part.is_empty()) {
            sent.extend_from_slice(format!("{:x}\r\n", part.len()).as_bytes());
            sent.extend_from_slice(part);
            sent.extend_from_slice(b"\r\n");
        }
    }
    sent.extend_from_slice(b"0\r\n\r\n");
    let mut conn = RawConnection::connect(daemon.s3());
    conn.send(&sent);
    expect_status(&conn.response(false, Duration::from_secs(20)).expect("a response"), 200);
    expect_object(daemon, "chunked-large", &body);
    assert_memory_is_bounded(daemon);
}

fn begin_put(daemon: &Daemon, key: &str, len: usize, body: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(daemon.s3()).expect("the daemon listens");
    let target = presign_target(daemon, "PUT", key, &[]);
    let host = daemon.s3();
    let head = format!("PUT {target} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {len}\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("the daemon reads");
    stream.write_all(body).expect("the daemon reads");
    stream
}

fn begin_get(daemon: &Daemon, key: &str) -> TcpStream {
    let mut stream = TcpStream::connect(daemon.s3()).expect("the daemon listens");
    let target = presign_target(daemon, "GET", key, &[]);
    let head = format!("GET {target} HTTP/1.1\r\nHost: {}\r\n\r\n", daemon.s3());
    stream.write_all(head.as_bytes()).expect("the daemon reads");
    // The answer has begun.
    stream.read_exact(&mut [0; 100]).expect("the daemon answers");
    stream
}

fn aborted_transfers_change_nothing(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let (large, _) = put_large_object(daemon);
    put_object(daemon, "kept", b"before");
    let part = incompressible_bytes(6, 3 * MIB);
    for how in [Shutdown::Write, Shutdown::Both] {
        let stream = begin_put(daemon, "kept", 5 * MIB, &part);
        stream.shutdown(how).expect("it is connected");
    }
    for _ in 0..4 {
        drop(begin_get(daemon, large));
    }
    expect_object(daemon, "kept", b"before");
}

fn stalled_transfers_delay_no_other_client(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let (large, _) = put_large_object(daemon);
    let (_, before) = daemon.memory_usage();
    let part = incompressible_bytes(7, MIB / 2);
    let writers: Vec<TcpStream> =
        (0..6).map(|n| begin_put(daemon, &format!("stalled-{n}"), 5 * MIB, &part)).collect();
    let readers: Vec<TcpStream> = (0..6).map(|_| begin_get(daemon, large)).collect();
    // Long enough for the daemon to fill all buffers.
    thread::sleep(Duration::from_millis(500));
    let began = Instant::now();
    put_object(daemon, "beside", b"hello");
    expect_object(daemon, "beside", b"hello");
    assert!(began.elapsed() < Duration::from_secs(5), "it took {:?}", began.elapsed());
    let (_, most) = daemon.memory_usage();
    // A stalled writer holds the block that it has begun, a reader two or three. Some buffers come
    // on top.
    let allowed = 6 * (MIB + 4 * MIB) as u64 + (8 << 20);
    assert!(most < before + allowed, "{} MiB of memory", most >> 20);
    drop((writers, readers));
}

fn acknowledged_objects_survive_a_kill(binary: &Path) {
    let daemon = &mut Daemon::start(binary);
    let objects: Vec<(String, Vec<u8>)> = (0..20)
        .map(|n| {
            (
                format!("survives-{n}"),
                incompressible_bytes(100 + n, if n % 2 == 0 { 100 } else { 2 * MIB }),
            )
        })
        .collect();
    for (key, body) in &objects {
        put_object(daemon, key, body);
    }
    let unfinished = begin_put(daemon, "unfinished", 5 * MIB, &incompressible_bytes(8, 3 * MIB));
    daemon.kill_and_restart();
    drop(unfinished);
    for (key, body) in &objects {
        expect_object(daemon, key, body);
    }
    expect_status(&signed::get(daemon, "unfinished"), 404);
}
