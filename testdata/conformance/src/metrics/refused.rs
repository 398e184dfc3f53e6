//! Refused connections are counted by reason.

use std::{
    path::Path,
    thread,
    time::{Duration, Instant, UNIX_EPOCH},
};

use mews_core::{node::ADMIN_CONNECTIONS_MAX, s3::sign::RequestSigner, time::Timestamp};

use super::{WAIT_TIMEOUT, read_metric};
use crate::{
    daemon::{ACCESS_KEY, Daemon, SECRET_KEY},
    wire::RawConnection,
};

test_both_daemons! {
    a_failed_rpc_handshake_is_counted,
    one_tenant_cannot_take_all_admin_connections,
}

fn count_refused(daemon: &Daemon, api: &str, reason: &str) -> f64 {
    let labels = format!("{{api=\"{api}\",reason=\"{reason}\"}}");
    read_metric(daemon, &format!("mews_connections_refused_total{labels}"))
}

fn a_failed_rpc_handshake_is_counted(binary: &Path) {
    let daemon = &Daemon::start(binary);
    assert_eq!(count_refused(daemon, "rpc", "handshake"), 0.0);
    let mut conn = RawConnection::connect(daemon.rpc());
    conn.send("GET / HTTP/1.1\r\nHost: node\r\n\r\n".repeat(10).as_bytes());
    let began = Instant::now();
    while count_refused(daemon, "rpc", "handshake") != 1.0 {
        assert!(began.elapsed() < WAIT_TIMEOUT, "not counted");
        thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(count_refused(daemon, "rpc", "limit"), 0.0);
}

/// A connection that has been served, and stays open. 503 only says that earlier ones are still
/// closing.
fn hold_connection(daemon: &Daemon, request: &str) -> RawConnection {
    let began = Instant::now();
    loop {
        let mut conn = RawConnection::connect(daemon.admin());
        conn.send(request.as_bytes());
        let response = conn.response(false, WAIT_TIMEOUT).expect("an answer");
        if response.status == 200 {
            return conn;
        }
        assert!(began.elapsed() < WAIT_TIMEOUT, "{response:?}");
        thread::sleep(Duration::from_millis(20));
    }
}

fn one_tenant_cannot_take_all_admin_connections(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let now = Timestamp(UNIX_EPOCH.elapsed().expect("a clock").as_secs() * 1000);
    let mut signer = RequestSigner::new(ACCESS_KEY, SECRET_KEY, "mews");
    let target = signer.presign("GET", "console", "/", Duration::from_mins(10), now);
    let signed = format!("GET /s3{} HTTP/1.1\r\nHost: admin\r\n\r\n", target.expect("a link"));
    let fill_port = || -> Vec<_> {
        (0..ADMIN_CONNECTIONS_MAX).map(|_| hold_connection(daemon, &signed)).collect()
    };
    let health = "GET /health HTTP/1.1\r\nHost: admin\r\n\r\n";
    let _before = fill_port();
    let mut monitor = hold_connection(daemon, health);
    let _after = fill_port();
    monitor.send(health.as_bytes());
    assert_eq!(monitor.response(false, WAIT_TIMEOUT).expect("it has its share").status, 200);
    assert!(count_refused(daemon, "admin", "limit") >= 2.0);
    assert_eq!(count_refused(daemon, "s3", "limit"), 0.0);
}
