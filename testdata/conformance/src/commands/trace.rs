//! The trace of requests, and the traffic of access keys.

use std::{
    fs::{self, File},
    path::Path,
    process::Child,
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

use super::CliRunner;
use crate::{daemon::ACCESS_KEY, signed, wire::RawConnection};

const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

test_both_daemons! {
    the_trace_follows_transfers_and_refusals,
}

/// A command that never ends by itself.
struct Follower(Child);

impl Drop for Follower {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).expect("mews ends");
    }
}

/// A request is recorded only after its response.
fn wait_for_request(output: &Path, index: usize) -> Value {
    let began = Instant::now();
    loop {
        let text = fs::read_to_string(output).expect("the output");
        if let Some(Ok(request)) = text.lines().nth(index).map(serde_json::from_str) {
            return request;
        }
        assert!(began.elapsed() < WAIT_TIMEOUT, "no request {index} in\n{text}");
        thread::sleep(Duration::from_millis(20));
    }
}

fn the_trace_follows_transfers_and_refusals(binary: &Path) {
    let cli = CliRunner::start(binary);
    cli.expect(&["trace"], "No recent requests match.");
    cli.expect(&["key", "info", ACCESS_KEY], "none since");
    let output = &cli.daemon.dir().join("trace.json");
    let mut follow = cli.command(&["trace", "--follow", "--json"]);
    follow.stdout(File::create(output).expect("a file"));
    let _follower = Follower(follow.spawn().expect("mews runs"));

    let size = 3 << 20;
    signed::put(&cli.daemon, "large", &vec![7; size]);
    assert_eq!(wait_for_request(output, 0)["bytesReceived"], size);
    signed::get(&cli.daemon, "large");
    assert_eq!(wait_for_request(output, 1)["bytesSent"], size);
    signed::get(&cli.daemon, "missing");
    assert_eq!(wait_for_request(output, 2)["error"], "NoSuchKey");
    // The first lacks its `Host`, and the second is no HTTP.
    for (index, request) in [(3, "GET / HTTP/1.1\r\n\r\n"), (4, "\x16\x03\x01\r\n\r\n")] {
        let mut connection = RawConnection::connect(cli.daemon.s3());
        connection.send(request.as_bytes());
        let refused = wait_for_request(output, index);
        assert_eq!([&refused["operation"], &refused["client"]], ["Refused", "127.0.0.1"]);
    }

    cli.expect(&["trace", "--failed", "--key", ACCESS_KEY], "/missing\"  404 NoSuchKey");
    cli.expect(&["trace", "--bucket", "other"], "No recent requests match.");
    // The requests are presigned.
    assert!(!cli.run_ok(&["trace", "--json"]).contains("X-Amz-"));
    cli.expect(&["key", "info", ACCESS_KEY], " 3 since ");
    assert_eq!(cli.json(&["key", "info", ACCESS_KEY])["traffic"]["counts"]["bytesReceived"], size);
}
