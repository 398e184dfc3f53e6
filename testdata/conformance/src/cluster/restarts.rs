//! A rolling restart, as seen by clients.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use super::{
    Cluster,
    load::{WrittenObjects, seeded_bytes},
    mixed_nodes,
};
use crate::{signed, wire::Response};

/// The maximum number of attempts of a client, as in boto3 and the AWS CLI by default.
const ATTEMPTS_MAX: u32 = 5;

/// The mean wait of such a client before its second attempt. It doubles with each further one.
const BACKOFF: Duration = Duration::from_millis(500);

/// Restarts each node in turn while each has a client. No request fails.
#[test]
#[ignore = "runs a cluster"]
fn no_request_fails_during_a_rolling_restart() {
    let mut cluster = Cluster::start(&mixed_nodes());
    let mut written = WrittenObjects::default();
    written.write(&cluster, "calm", &[0, 1, 2]);
    keep_clients_busy(&mut cluster, |cluster| {
        for node in 0..3 {
            let address = cluster.nodes[node].s3();
            cluster.restart(node);
            assert_eq!(cluster.nodes[node].s3(), address);
            // The node answers once it is connected to the others. Then the next one may stop.
            assert_eq!(signed::get(&cluster.nodes[node], "?list-type=2&max-keys=1").status, 200);
        }
    });
    written.check(&cluster, &[0, 1, 2]);
}

/// Writes and reads at each node while `meanwhile` runs. No request may fail after its retries.
pub(super) fn keep_clients_busy(cluster: &mut Cluster, meanwhile: impl FnOnce(&mut Cluster)) {
    let addresses: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.s3()).collect();
    let over = AtomicBool::new(false);
    // Stops the threads after a panic, too. Otherwise the scope would wait for ever.
    struct StopClientsOnDrop<'a>(&'a AtomicBool);
    impl Drop for StopClientsOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    thread::scope(|scope| {
        for address in &addresses {
            let over = &over;
            scope.spawn(move || {
                let key = format!("restarted/{address}");
                let body = seeded_bytes(7, 100 << 10);
                while !over.load(Ordering::Relaxed) {
                    send_with_retries(*address, "PUT", &key, &body);
                    assert!(
                        send_with_retries(*address, "GET", &key, b"").body == body,
                        "{key} came wrong"
                    );
                }
                send_with_retries(*address, "DELETE", &key, b"");
            });
        }
        let _end = StopClientsOnDrop(&over);
        meanwhile(cluster);
    });
}

/// Retries after a connection error or a 503, as clients do by default.
fn send_with_retries(address: SocketAddr, method: &str, key: &str, body: &[u8]) -> Response {
    let mut failures = Vec::new();
    for attempt in 0..ATTEMPTS_MAX {
        match signed::try_send(address, method, key, body) {
            Ok(response) if response.status < 300 => return response,
            Ok(response) if response.status == 503 => failures.push("503".to_owned()),
            Ok(response) => panic!("{method} {key}: {}", response.status),
            Err(reason) => failures.push(reason),
        }
        thread::sleep(BACKOFF * (1 << attempt));
    }
    panic!("{method} {key} at {address} failed: {failures:?}");
}
