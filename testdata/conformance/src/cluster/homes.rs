//! Homes behind NAT, and a gateway behind a slow line.

use std::{
    io::{Read, Write},
    net::TcpStream,
    thread,
    time::Duration,
};

use super::Cluster;
use crate::{metrics, programs, signed};

const OBJECT_SIZE: usize = 2_000_000;

#[test]
#[ignore = "runs a cluster"]
fn gateway_relays_for_nodes_behind_nat_and_fetches_each_block_once() {
    let tokio = programs::mewsd;
    let smol = programs::mewsd_smol;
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
        let status = cluster.run_cli(2, &["status", "--verbose"]);
        let relay = format!("({:.16}) as their relay", cluster.id(gateway));
        let is_whole = status.contains(&relay) && status.contains("Each object has 3 copies, in");
        is_whole.ok_or(status)
    });
    let body: Vec<u8> =
        (0..OBJECT_SIZE / 1000).flat_map(|_| super::random_bytes::<1000>()).collect();
    assert_eq!(signed::put(&cluster.nodes[1], "photo", &body).status, 200);

    // The second range is long enough for the block cache, and the third lies in the same block.
    let check_ranges = |cluster: &Cluster| {
        let mut connection =
            signed::SignedSession::open(&cluster.nodes[gateway]).expect("a connection");
        for (first, last) in [(1_500_000, 1_504_095), (100_000, 400_000), (900_000, 900_009)] {
            let range = format!("bytes={first}-{last}");
            let headers = [("range", range.as_str())];
            let answer = connection.send("GET", "photo", &headers, b"", Duration::from_mins(1));
            assert!(answer.is_some_and(|it| it.body == body[first..=last]), "{range}");
        }
    };
    check_ranges(&cluster);
    cluster.net.slow_down(gateway);
    let before = cluster.net.count_received(gateway);
    for _ in 0..4 {
        thread::scope(|scope| {
            for _ in 0..6 {
                scope.spawn(|| assert!(signed::get(&cluster.nodes[gateway], "photo").body == body));
            }
        });
    }
    check_ranges(&cluster);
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

#[test]
#[ignore = "runs a cluster"]
fn botocore_gets_heartbeats_behind_a_slow_uplink() {
    let tokio = programs::mewsd;
    let smol = programs::mewsd_smol;
    let cluster = Cluster::start(&[(tokio(), "a"), (smol(), "b"), (tokio(), "c")]);
    (0..3).for_each(|node| cluster.net.slow_down(node));
    let body: Vec<u8> =
        (0..OBJECT_SIZE / 1000).flat_map(|_| super::random_bytes::<1000>()).collect();
    for node in &cluster.nodes[..2] {
        assert_eq!(signed::put(node, "measures-the-line", &body).status, 200);
        let target = signed::presign_target(node, "PUT", "part", &[]);
        let host = node.s3();
        let mut stream = TcpStream::connect(host).expect("it listens");
        stream.set_read_timeout(Some(Duration::from_mins(1))).expect("a timeout");
        let head = format!(
            "PUT {target} HTTP/1.1\r\nHost: {host}\r\n\
             Content-Length: {OBJECT_SIZE}\r\n\
             Connection: close\r\nExpect: 100-continue\r\n\
             User-Agent: Botocore/1.40.0\r\n\
             \r\n"
        );
        stream.write_all(head.as_bytes()).expect("it reads");
        // The 25 bytes of the interim response, and a heartbeat.
        let mut answer = vec![0; 26];
        stream.read_exact(&mut answer).expect("a heartbeat");
        stream.write_all(&body).expect("it reads");
        stream.read_to_end(&mut answer).expect("a response");
        let answer = String::from_utf8_lossy(&answer);
        let words: Vec<_> = answer.split_whitespace().take(5).collect();
        assert_eq!(words, ["HTTP/1.1", "100", "Continue", "HTTP/1.1", "200"]);
    }
}
