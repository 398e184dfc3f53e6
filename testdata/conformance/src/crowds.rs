//! Idle and paused clients make room at the limits of visitors and downloads, and the trace names
//! each cut.

use std::{
    io::{self, Write},
    net::TcpStream,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use mews_core::{
    daemon::{cuts, downloads::SILENCE_MIN},
    http::reject::Reject,
};
use serde_json::Value;

use crate::{
    busy_board::{read_status, send_head, wait_until},
    daemon::{ACCESS_KEY, Daemon, quickstart_args},
    metrics::read_metric,
    programs,
    signed::{self, presign_target},
    websites::{enable_website, site_host, web_address},
    wire::RawConnection,
};

const TIMEOUT: Duration = Duration::from_secs(100);

/// More than the kernel buffers for a client that does not read.
const VIDEO_BYTES: usize = 1 << 20;

/// The limit of [`start_small_website`].
const VISITORS: usize = 4;

test_both_daemons! {
    idle_browsers_make_room_and_a_burst_is_not_cut,
    unanswered_visitor_makes_room_and_is_traced,
    #[cfg(target_os = "linux")]
    paused_viewer_makes_room_after_ten_seconds,
    #[cfg(target_os = "linux")]
    paused_signed_download_makes_room_at_the_limit_of_downloads,
}

fn start_small_website(binary: &Path) -> Daemon {
    let shell = ["-c", "ulimit -n 144 && exec \"$0\" \"$@\"", &binary.display().to_string()];
    let dir = tempfile::tempdir().expect("a temporary directory");
    let args = [shell.map(str::to_owned).to_vec(), quickstart_args(dir.path())];
    Daemon::launch(Path::new("sh"), dir.into(), args.concat())
}

fn connect_visitor(daemon: &Daemon) -> RawConnection {
    RawConnection::connect(web_address(daemon))
}

fn request_options(visitor: &mut RawConnection) -> u16 {
    visitor.send(b"OPTIONS / HTTP/1.1\r\nhost: web\r\n\r\n");
    visitor.response(false, TIMEOUT).expect("an answer").status
}

fn pause_video(daemon: &Daemon) -> TcpStream {
    let mut stream = TcpStream::connect(web_address(daemon)).expect("the daemon listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let head = format!("GET /video HTTP/1.1\r\nhost: {}\r\n\r\n", site_host());
    stream.write_all(head.as_bytes()).expect("the daemon reads");
    assert_eq!(read_status(&stream), "200");
    stream
}

fn list_cuts(daemon: &Daemon, cut: Reject) -> Vec<Value> {
    let mut command = Command::new(programs::mews());
    command.arg("--dir").arg(daemon.dir()).args(["trace", "--failed", "--json"]);
    let output = command.output().expect("mews runs");
    let trace: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let requests = trace["requests"].as_array().expect("a list");
    requests.iter().filter(|request| request["reason"] == cut.reason).cloned().collect()
}

fn wait_for_single_cut(daemon: &Daemon, cut: Reject) -> Value {
    wait_until("the cut in the trace", || !list_cuts(daemon, cut).is_empty());
    let [entry] = list_cuts(daemon, cut).try_into().expect("one entry");
    entry
}

fn count_refused(daemon: &Daemon, api: &str) -> f64 {
    let labels = format!("{{api=\"{api}\",reason=\"limit\"}}");
    read_metric(daemon, &format!("mews_connections_refused_total{labels}"))
}

/// Repeats a refused request. None may succeed before a download that began at `began` can count as
/// silent.
fn wait_for_replacement(began: Instant, request: impl Fn() -> u16) {
    loop {
        match request() {
            200 => return assert!(began.elapsed() >= SILENCE_MIN, "admitted beyond the limit"),
            status => assert_eq!(status, 503),
        }
        assert!(began.elapsed() < 2 * TIMEOUT, "no download makes room");
        thread::sleep(Duration::from_millis(500));
    }
}

fn count_resets(streams: &[TcpStream]) -> usize {
    let errors = streams.iter().filter_map(|stream| stream.take_error().expect("a socket"));
    errors.filter(|error| error.kind() == io::ErrorKind::ConnectionReset).count()
}

fn idle_browsers_make_room_and_a_burst_is_not_cut(binary: &Path) {
    let daemon = &start_small_website(binary);
    let mut idle: Vec<RawConnection> = Vec::new();
    for _ in 0..3 {
        let mut burst: Vec<_> = (0..VISITORS).map(|_| connect_visitor(daemon)).collect();
        // The last one first: its answer proves that the node has accepted all.
        for visitor in burst.iter_mut().rev() {
            assert_eq!(request_options(visitor), 200);
        }
        for mut replaced in std::mem::replace(&mut idle, burst) {
            assert_eq!(replaced.wait_for_close(TIMEOUT), Ok(true));
        }
    }
    assert!(list_cuts(daemon, cuts::VISITOR_LIMIT).is_empty(), "no client has lost anything");
    assert_eq!(count_refused(daemon, "web"), 0.0);
}

fn unanswered_visitor_makes_room_and_is_traced(binary: &Path) {
    let daemon = &start_small_website(binary);
    let mut visitors: Vec<_> = (0..=VISITORS).map(|_| connect_visitor(daemon)).collect();
    assert_eq!(visitors[0].wait_for_close(TIMEOUT), Ok(true));
    for visitor in &mut visitors[1..] {
        assert_eq!(request_options(visitor), 200);
    }
    let entry = wait_for_single_cut(daemon, cuts::VISITOR_LIMIT);
    assert_eq!([&entry["operation"], &entry["client"]], ["Refused", "127.0.0.1"]);
    assert_eq!(count_refused(daemon, "web"), 1.0);
}

#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "the kernel may buffer a video"))]
fn paused_viewer_makes_room_after_ten_seconds(binary: &Path) {
    let daemon = &start_small_website(binary);
    enable_website(daemon);
    assert_eq!(signed::put(daemon, "video", &vec![7; VIDEO_BYTES]).status, 200);
    let began = Instant::now();
    let paused: Vec<_> = (0..VISITORS).map(|_| pause_video(daemon)).collect();
    wait_for_replacement(began, || request_options(&mut connect_visitor(daemon)));
    assert_eq!(wait_for_single_cut(daemon, cuts::VISITOR_LIMIT)["object"], "video");
    wait_until("the reset", || count_resets(&paused) == 1);
}

#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "the kernel may buffer a video"))]
fn paused_signed_download_makes_room_at_the_limit_of_downloads(binary: &Path) {
    /// Seven eighths of 512.
    const DOWNLOADS_OF_ONE_KEY: usize = 448;
    let daemon = &Daemon::start_with(binary, &[("MEWS_MEMORY_LIMIT", "128MiB")]);
    enable_website(daemon);
    assert_eq!(signed::put(daemon, "video", &vec![7; VIDEO_BYTES]).status, 200);
    let target = presign_target(daemon, "GET", "video", &[]);
    let pause = |_| {
        let stream = send_head(daemon, "GET", &target, "");
        assert_eq!(read_status(&stream), "200");
        stream
    };
    let began = Instant::now();
    let paused: Vec<_> = (0..DOWNLOADS_OF_ONE_KEY).map(pause).collect();
    let _other_key = pause_video(daemon);
    wait_for_replacement(began, || {
        let response = signed::get(daemon, "video");
        let is_slow_down = || String::from_utf8_lossy(&response.body).contains("SlowDown");
        assert!(response.body.len() == VIDEO_BYTES || is_slow_down());
        response.status
    });
    let entry = wait_for_single_cut(daemon, cuts::DOWNLOAD_LIMIT);
    assert_eq!([&entry["accessKeyId"], &entry["object"]], [ACCESS_KEY, "video"]);
    assert_eq!(count_refused(daemon, "s3"), 1.0);
    wait_until("the reset", || count_resets(&paused) == 1);
}
