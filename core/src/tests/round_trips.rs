//! The number of round trips that a request takes, one after the other.

use super::{get_object, put_object, spread_cluster, test_bytes};
use crate::testing::{
    Req,
    cluster::{Cluster, RTT, build_layout},
};

fn count_round_trips(cluster: &mut Cluster, at: usize, ask: Req) -> u32 {
    let (outcome, trips) = cluster.send_timed(at, ask);
    assert!(outcome.starts_with('2'), "{outcome}");
    trips
}

#[test]
fn small_object_requests_take_one_round_trip() {
    for (mut cluster, nodes) in [(Cluster::replicated(3), 3), (spread_cluster(), 7)] {
        for at in 0..nodes {
            let key = format!("/bucket/k{at}");
            assert_eq!(
                count_round_trips(&mut cluster, at, Req::put(&key, "hello")),
                1,
                "PUT at {at}"
            );
            assert_eq!(
                count_round_trips(&mut cluster, at, Req::put(&key, "again")),
                1,
                "PUT at {at}"
            );
            assert_eq!(count_round_trips(&mut cluster, at, Req::get(&key)), 1, "GET at {at}");
            assert_eq!(
                count_round_trips(&mut cluster, at, Req::new("HEAD", &key)),
                1,
                "HEAD at {at}"
            );
            let list = Req::get("/bucket?list-type=2");
            assert_eq!(count_round_trips(&mut cluster, at, list), 1, "LIST at {at}");
            assert_eq!(
                count_round_trips(&mut cluster, at, Req::new("DELETE", &key)),
                1,
                "DELETE at {at}"
            );
            assert_eq!(
                get_object(&mut cluster, at, &format!("k{at}")),
                Err("404 NoSuchKey".to_owned())
            );
        }
    }
}

#[test]
fn single_block_object_takes_at_most_two_round_trips() {
    let mut cluster = Cluster::replicated(3);
    assert_eq!(count_round_trips(&mut cluster, 1, Req::put("/bucket/k", test_bytes(1000))), 2);
    assert_eq!(count_round_trips(&mut cluster, 2, Req::get("/bucket/k")), 1);
    let mut cluster = spread_cluster();
    for at in 0..7 {
        let key = format!("/bucket/k{at}");
        let wrote = count_round_trips(&mut cluster, at, Req::put(&key, test_bytes(900 + at)));
        assert_eq!(wrote, 2, "at {at}");
        let read = count_round_trips(&mut cluster, at, Req::get(&key));
        assert!((1..=2).contains(&read), "{read} at {at}");
        assert_eq!(get_object(&mut cluster, at, &format!("k{at}")), Ok(test_bytes(900 + at)));
    }
}

#[test]
fn blocks_of_large_object_are_written_concurrently() {
    for (mut cluster, at) in [(Cluster::replicated(3), 0), (spread_cluster(), 6)] {
        // As many blocks as may be in flight.
        assert_eq!(count_round_trips(&mut cluster, at, Req::put("/bucket/k", test_bytes(2500))), 2);
        assert_eq!(get_object(&mut cluster, at, "k"), Ok(test_bytes(2500)));
    }
}

#[test]
fn large_object_on_distant_node_takes_few_round_trips() {
    // The second node is a gateway.
    let mut cluster = Cluster::new(2, &build_layout(1, 2, |_| vec![0]));
    let body = test_bytes(100_000);
    // 100 blocks, with 3, 9, 21 and 32 in flight, and the rows.
    let wrote = count_round_trips(&mut cluster, 1, Req::put("/bucket/k", body.clone()));
    assert!(wrote <= 8, "{wrote}");
    let began = cluster.now.mono;
    assert_eq!(get_object(&mut cluster, 1, "k"), Ok(body));
    let read = cluster.now.mono.since(began);
    assert!(read <= 8 * RTT, "{read:?}");
    assert!(cluster.traffic.max_in_flight <= 2 * 32, "a block, and its row");
    // Near blocks are loaded one ahead.
    cluster.traffic.max_in_flight = 0;
    get_object(&mut cluster, 0, "k").unwrap();
    assert_eq!(cluster.traffic.max_in_flight, 0);
}

#[test]
fn multi_object_delete_of_a_few_keys_takes_one_round_trip() {
    let mut cluster = spread_cluster();
    let keys: Vec<String> = (0..16).map(|n| format!("k{n}")).collect();
    keys.iter().for_each(|key| put_object(&mut cluster, 0, key, "x"));
    let lines = keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>"));
    let body = format!("<Delete>{}</Delete>", lines.collect::<String>());
    let ask = Req::new("POST", "/bucket?delete").body(body).with_md5();
    assert_eq!(count_round_trips(&mut cluster, 3, ask), 1);
    for key in keys {
        assert_eq!(get_object(&mut cluster, 5, &key), Err("404 NoSuchKey".to_owned()));
    }
}
