//! Homes behind NAT, and a gateway behind a slow line.

use std::thread;

use super::Cluster;
use crate::{metrics, programs, signed};

const OBJECT_SIZE: usize = 2_000_000;

#[test]
#[ignore = "runs a cluster"]
fn gateway_relays_for_nodes_behind_nat_and_fetches_each_block_once() {
    let (tokio, smol) = (programs::mewsd, programs::mewsd_smol);
    let mut cluster = Cluster::start(&[(tokio(), "a"), (smol(), "b"), (tokio(), "c")]);
    let gateway = cluster.add_node(&smol());
    cluster.wait_for_peers(&[gateway]);
    cluster
        .run_cli(0, &["layout", "assign", &cluster.id(gateway), "--zone", "rented", "--gateway"]);
    cluster.run_cli(0, &["layout", "apply", "--wait"]);
    cluster.wait_for_layout(3);

    (0..3).for_each(|home| cluster.net.put_behind_nat(home));
    cluster.restart(1);
    cluster.wait_until(|| {
        let status = cluster.run_cli(2, &["status"]);
        let relay = format!("depend on {:.16} as their relay", cluster.id(gateway));
        let is_whole = status.contains(&relay) && status.contains("all replicas are available");
        is_whole.then_some(()).ok_or(status)
    });
    let body: Vec<u8> =
        (0..OBJECT_SIZE / 1000).flat_map(|_| super::random_bytes::<1000>()).collect();
    assert_eq!(signed::put(&cluster.nodes[1], "photo", &body).status, 200);

    cluster.net.slow_down(gateway);
    let before = cluster.net.count_received(gateway);
    for _ in 0..4 {
        thread::scope(|scope| {
            for _ in 0..6 {
                scope.spawn(|| assert!(signed::get(&cluster.nodes[gateway], "photo").body == body));
            }
        });
    }
    // A late copy may still pass the relay, and a stalled load may be repeated.
    let received = cluster.net.count_received(gateway) - before;
    assert!(received < 4 * OBJECT_SIZE as u64, "24 downloads have cost {received} bytes");
    let page =
        metrics::get_admin(&cluster.nodes[gateway], "/metrics", Some(super::ADMIN_TOKEN)).body;
    for series in
        ["mews_line_bytes_per_second{from_zone=", "mews_line_round_trip_seconds{from_zone="]
    {
        assert!(String::from_utf8_lossy(&page).contains(series), "{series}");
    }
}
