//! Refused connections are counted by reason.

use std::{
    path::Path,
    thread,
    time::{Duration, Instant},
};

use mews_core::node::ADMIN_CONNECTIONS_MAX;

use super::{WAIT_TIMEOUT, read_metric};
use crate::{
    daemon::Daemon,
    signed,
    wire::{RawConnection, Response},
};

test_both_daemons! {
    a_failed_rpc_handshake_is_counted,
    an_admin_connection_beyond_the_limit_gets_503_and_is_counted,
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

/// Opens another connection to the Admin API and keeps it open. Returns the answer to a request, too.
fn open_admin_connection(daemon: &Daemon) -> (RawConnection, Response) {
    let mut conn = RawConnection::connect(daemon.admin());
    conn.send(b"GET /health HTTP/1.1\r\nHost: admin\r\n\r\n");
    let response = conn.response(false, WAIT_TIMEOUT).expect("an answer");
    (conn, response)
}

/// A connection that is served, once the earlier ones are closed.
fn wait_for_admin_slot(daemon: &Daemon) -> RawConnection {
    let began = Instant::now();
    loop {
        let (conn, response) = open_admin_connection(daemon);
        if response.status == 200 {
            return conn;
        }
        assert!(began.elapsed() < WAIT_TIMEOUT, "{response:?}");
        thread::sleep(Duration::from_millis(20));
    }
}

fn an_admin_connection_beyond_the_limit_gets_503_and_is_counted(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let all: Vec<RawConnection> =
        (0..ADMIN_CONNECTIONS_MAX).map(|_| wait_for_admin_slot(daemon)).collect();
    for _ in 0..2 {
        let (_, response) = open_admin_connection(daemon);
        assert_eq!(response.status, 503);
        let text = String::from_utf8_lossy(&response.body).into_owned();
        assert!(text.contains("Too many connections"), "{text}");
    }
    assert_eq!(signed::put(daemon, "meanwhile", b"S3 has its own").status, 200);
    drop(all);
    drop(wait_for_admin_slot(daemon));
    assert!(count_refused(daemon, "admin", "limit") >= 2.0);
    assert_eq!(count_refused(daemon, "s3", "limit"), 0.0);
}
