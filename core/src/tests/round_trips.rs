//! The number of round trips that a request takes, one after the other.

use super::{bytes, get, put, spread};
use crate::testing::{
    Ask,
    cluster::{Cluster, RTT, layout},
};

fn trips(cluster: &mut Cluster, at: usize, ask: Ask) -> u32 {
    let (outcome, trips) = cluster.timed(at, ask);
    assert!(outcome.starts_with('2'), "{outcome}");
    trips
}

#[test]
fn small_objects_take_one() {
    for (mut cluster, nodes) in [(Cluster::replicated(3), 3), (spread(), 7)] {
        for at in 0..nodes {
            let key = format!("/bucket/k{at}");
            assert_eq!(trips(&mut cluster, at, Ask::put(&key, "hello")), 1, "PUT at {at}");
            assert_eq!(trips(&mut cluster, at, Ask::put(&key, "again")), 1, "PUT at {at}");
            assert_eq!(trips(&mut cluster, at, Ask::get(&key)), 1, "GET at {at}");
            assert_eq!(trips(&mut cluster, at, Ask::new("HEAD", &key)), 1, "HEAD at {at}");
            let list = Ask::get("/bucket?list-type=2");
            assert_eq!(trips(&mut cluster, at, list), 1, "LIST at {at}");
            assert_eq!(trips(&mut cluster, at, Ask::new("DELETE", &key)), 1, "DELETE at {at}");
            assert_eq!(get(&mut cluster, at, &format!("k{at}")), Err("404 NoSuchKey".to_owned()));
        }
    }
}

#[test]
fn an_object_of_one_block_takes_two_at_most_to_write_and_one_to_read_where_it_is() {
    let mut cluster = Cluster::replicated(3);
    assert_eq!(trips(&mut cluster, 1, Ask::put("/bucket/k", bytes(1000))), 2);
    assert_eq!(trips(&mut cluster, 2, Ask::get("/bucket/k")), 1);
    let mut cluster = spread();
    for at in 0..7 {
        let key = format!("/bucket/k{at}");
        let wrote = trips(&mut cluster, at, Ask::put(&key, bytes(900 + at)));
        assert_eq!(wrote, 2, "at {at}");
        let read = trips(&mut cluster, at, Ask::get(&key));
        assert!((1..=2).contains(&read), "{read} at {at}");
        assert_eq!(get(&mut cluster, at, &format!("k{at}")), Ok(bytes(900 + at)));
    }
}

#[test]
fn blocks_of_a_long_object_go_out_side_by_side() {
    for (mut cluster, at) in [(Cluster::replicated(3), 0), (spread(), 6)] {
        // As many blocks as may be in flight.
        assert_eq!(trips(&mut cluster, at, Ask::put("/bucket/k", bytes(2500))), 2);
        assert_eq!(get(&mut cluster, at, "k"), Ok(bytes(2500)));
    }
}

#[test]
fn a_long_object_of_a_distant_node_takes_few() {
    // The second node is a gateway.
    let mut cluster = Cluster::new(2, &layout(1, 2, |_| vec![0]));
    let body = bytes(100_000);
    // 100 blocks, with 3, 9, 21 and 32 in flight, and the rows.
    let wrote = trips(&mut cluster, 1, Ask::put("/bucket/k", body.clone()));
    assert!(wrote <= 8, "{wrote}");
    let began = cluster.now.mono;
    assert_eq!(get(&mut cluster, 1, "k"), Ok(body));
    let read = cluster.now.mono.since(began);
    assert!(read <= 8 * RTT, "{read:?}");
    assert!(cluster.traffic.side_by_side <= 2 * 32, "a block, and its row");
    // Near blocks are loaded one ahead.
    cluster.traffic.side_by_side = 0;
    get(&mut cluster, 0, "k").unwrap();
    assert_eq!(cluster.traffic.side_by_side, 0);
}

#[test]
fn many_keys_on_many_nodes_are_deleted_in_one() {
    let mut cluster = spread();
    let keys: Vec<String> = (0..40).map(|n| format!("k{n}")).collect();
    keys.iter().for_each(|key| put(&mut cluster, 0, key, "x"));
    let lines = keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>"));
    let body = format!("<Delete>{}</Delete>", lines.collect::<String>());
    let ask = Ask::new("POST", "/bucket?delete").body(body).digested();
    assert_eq!(trips(&mut cluster, 3, ask), 1);
    for key in keys {
        assert_eq!(get(&mut cluster, 5, &key), Err("404 NoSuchKey".to_owned()));
    }
}

#[test]
fn a_short_listing_passes_a_thousand_deleted_keys_in_each_round_trip() {
    let mut cluster = Cluster::replicated(3);
    put(&mut cluster, 0, "z", "x");
    let keys: String = (0..1000).map(|n| format!("<Object><Key>{n}</Key></Object>")).collect();
    let delete = Ask::new("POST", "/bucket?delete").body(format!("<Delete>{keys}</Delete>"));
    assert_eq!(cluster.ask(0, delete.digested()).status, 200);
    assert_eq!(cluster.timed(0, Ask::get("/bucket?max-keys=1")), ("200".to_owned(), 2));
}
