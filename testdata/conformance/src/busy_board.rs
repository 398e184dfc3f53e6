//! More transfers at once than a node has memory for.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use crate::{
    daemon::{BUCKET, Daemon},
    metrics::read_metric,
    signed::{self, presign_target},
};

const MIB: usize = 1 << 20;

/// The blocks of a board that one key may hold.
const UPLOAD_BLOCKS: usize = 31;

const TIMEOUT: Duration = Duration::from_secs(100);

/// A transfer on a shared line moves a piece in each step: a third of 1 Mbit/s.
const PIECE: usize = 10_000;
const STEP: Duration = Duration::from_millis(250);

test_both_daemons! {
    slow_uploads_stay_open_while_boto3_waits_with_heartbeats,
    fast_upload_passes_slow_ones_of_its_key,
    stalled_visitors_delay_nobody_and_get_all_their_bytes,
}

fn start_board(binary: &Path) -> Daemon {
    Daemon::start_with(binary, &[("MEWS_MEMORY_LIMIT", "256MiB")])
}

pub(crate) fn send_head(daemon: &Daemon, method: &str, target: &str, fields: &str) -> TcpStream {
    let mut stream = TcpStream::connect(daemon.s3()).expect("the daemon listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let head = format!("{method} {target} HTTP/1.1\r\nHost: {}\r\n{fields}\r\n", daemon.s3());
    stream.write_all(head.as_bytes()).expect("the daemon reads");
    stream
}

fn begin_upload(daemon: &Daemon, number: usize, fields: &str) -> TcpStream {
    let target = presign_target(daemon, "PUT", &format!("photo-{number}"), &[]);
    send_head(daemon, "PUT", &target, &format!("Content-Length: {MIB}\r\n{fields}"))
}

/// Reads a head, and no byte beyond it.
pub(crate) fn read_status(stream: &TcpStream) -> String {
    let lines = BufReader::with_capacity(1, stream).lines().map(|line| line.expect("a head"));
    let head: String = lines.take_while(|line| !line.is_empty()).collect();
    head.split_whitespace().nth(1).expect("a status").to_owned()
}

fn send_to_each(streams: &[TcpStream], len: usize) {
    for mut stream in streams {
        stream.write_all(&vec![7; len]).expect("the upload is open");
    }
}

fn count_free_mib(daemon: &Daemon) -> usize {
    read_metric(daemon, "block_ram_buffer_free_kb") as usize / 1024
}

pub(crate) fn wait_until(goal: &str, is_reached: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_reached() {
        assert!(began.elapsed() < TIMEOUT, "timed out waiting for {goal}");
        thread::sleep(STEP);
    }
}

fn slow_uploads_stay_open_while_boto3_waits_with_heartbeats(binary: &Path) {
    const STEPS: usize = 20;
    let daemon = &start_board(binary);
    let slow: Vec<_> = (0..UPLOAD_BLOCKS).map(|number| begin_upload(daemon, number, "")).collect();
    send_to_each(&slow, PIECE);
    wait_until("full buffers", || count_free_mib(daemon) == 1);
    let fields = "User-Agent: Botocore/1.40.0\r\nExpect: 100-continue\r\n";
    let mut patient = begin_upload(daemon, UPLOAD_BLOCKS, fields);
    for _ in 1..STEPS {
        send_to_each(&slow, PIECE);
        thread::sleep(STEP);
    }
    let mut early = [0; 64];
    let len = patient.peek(&mut early).expect("a heartbeat");
    assert!(len > 0 && b"HTTP/1.1".starts_with(early[..len].trim_ascii_end()), "{early:?}");
    wait_until("the metric to show that an upload waits", || count_free_mib(daemon) == 0);
    send_to_each(&slow, MIB - STEPS * PIECE);
    assert_eq!(read_status(&patient), "100");
    patient.write_all(&vec![7; MIB]).expect("the upload is open");
    for stream in slow.iter().chain([&patient]) {
        assert_eq!(read_status(stream), "200");
    }
}

fn fast_upload_passes_slow_ones_of_its_key(binary: &Path) {
    const PHONES: usize = 20;
    let daemon = &start_board(binary);
    let all = count_free_mib(daemon);
    let slow: Vec<_> = (0..PHONES).map(|number| begin_upload(daemon, number, "")).collect();
    send_to_each(&slow, PIECE);
    wait_until("a block for each phone", || count_free_mib(daemon) + PHONES == all);
    assert_eq!(signed::put(daemon, "fast", &vec![1; 3 * MIB]).status, 200);
    send_to_each(&slow, MIB - PIECE);
    for stream in &slow {
        assert_eq!(read_status(stream), "200");
    }
}

fn stalled_visitors_delay_nobody_and_get_all_their_bytes(binary: &Path) {
    /// Enough that the first ones shrink several times.
    const VISITORS: usize = 60;
    let daemon = &start_board(binary);
    let policy = serde_json::json!({"Version": "2012-10-17", "Statement": [{
        "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
        "Resource": format!("arn:aws:s3:::{BUCKET}/*"),
    }]});
    assert_eq!(signed::put(daemon, "?policy=", policy.to_string().as_bytes()).status, 204);
    let video = (0..251).collect::<Vec<u8>>().repeat(2 * MIB / 251);
    assert_eq!(signed::put(daemon, "video", &video).status, 200);
    let visit = |_| {
        let stream = send_head(daemon, "GET", &format!("/{BUCKET}/video"), "");
        assert_eq!(read_status(&stream), "200");
        stream
    };
    let stalled: Vec<_> = (0..VISITORS).map(visit).collect();
    assert!(signed::get(daemon, "video").body == video);
    for mut stream in stalled {
        let mut received = vec![0; video.len()];
        stream.read_exact(&mut received).expect("the download is open");
        assert!(received == video);
    }
}

#[test]
#[ignore = "left to .ci/run"]
#[cfg(target_os = "linux")]
fn memory_returns_to_the_system_after_a_burst() {
    const UPLOADS: usize = 96;
    let daemon = &Daemon::start_with(crate::programs::mewsd(), &[("MEWS_MEMORY_LIMIT", "16GiB")]);
    assert_eq!(signed::put(daemon, "warm-up", &vec![7; MIB]).status, 200);
    let (before, _) = daemon.memory_usage();
    let growth = || daemon.memory_usage().0.saturating_sub(before) as usize / MIB;
    let uploads: Vec<_> = (0..UPLOADS).map(|number| begin_upload(daemon, number, "")).collect();
    send_to_each(&uploads, MIB - 1);
    wait_until("the burst", || growth() >= UPLOADS * 3 / 4);
    send_to_each(&uploads, 1);
    for stream in uploads {
        assert_eq!(read_status(&stream), "200");
    }
    wait_until("the trim", || growth() <= UPLOADS / 3);
}
