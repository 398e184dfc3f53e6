//! During a change of the layout, writes reach a quorum of the old replicas and one of the new
//! replicas.

use super::{get_object, put_object, test_bytes};
use crate::{
    placement::layout::Layout,
    testing::{
        Req,
        cluster::{Cluster, Delivery, build_layout},
    },
};

fn old_layout() -> Layout {
    build_layout(1, 6, |_| vec![0, 1, 2])
}

fn new_layout() -> Layout {
    build_layout(2, 6, |_| vec![3, 4, 5])
}

fn cluster_in_transition(read: u64) -> Cluster {
    let mut cluster = Cluster::new(6, &old_layout());
    cluster.set_layouts(&[&old_layout(), &new_layout()], read);
    cluster
}

#[test]
fn writes_during_layout_change_are_readable_in_both_layouts() {
    let mut cluster = cluster_in_transition(1);
    for (key, len) in [("inline", 5), ("block", 1000), ("blocks", 3500)] {
        put_object(&mut cluster, 0, key, test_bytes(len));
    }
    for read in [1, 2] {
        cluster.set_layouts(&[&old_layout(), &new_layout()], read);
        for at in 0..6 {
            for (key, len) in [("inline", 5), ("block", 1000), ("blocks", 3500)] {
                assert_eq!(
                    get_object(&mut cluster, at, key),
                    Ok(test_bytes(len)),
                    "{key} at {at} by {read}"
                );
            }
        }
    }
    cluster.set_layouts(&[&new_layout()], 2);
    cluster.set_down(&[0, 1, 2, 4]);
    assert_eq!(get_object(&mut cluster, 3, "blocks"), Ok(test_bytes(3500)));
}

/// The client reads so slowly that all data has moved before it gets the second page of the block
/// list.
#[test]
#[ignore = "left to .ci/run"]
fn long_download_continues_after_layout_change() {
    let mut cluster = cluster_in_transition(1);
    put_object(&mut cluster, 0, "k", test_bytes(300_000));
    cluster.set_layouts(&[&old_layout()], 1);
    let mut download = cluster.begin(5, Req::get("/bucket/k"));
    download.run_until_response(&mut cluster);
    cluster.set_layouts(&[&new_layout()], 2);
    cluster.set_down(&[0, 1, 2]);
    cluster.elapse(std::time::Duration::from_secs(2));
    download.run(&mut cluster);
    assert_eq!(download.running.reply.body, test_bytes(300_000));
}

/// A write without an acknowledgement has reached all old replicas and none of the new ones, which
/// have fetched their data before.
#[test]
fn value_read_in_old_layout_is_visible_in_new_layout() {
    let one = || (build_layout(1, 4, |_| vec![0]), build_layout(2, 4, |_| vec![3]));
    for (old, new) in [(old_layout(), new_layout()), one()] {
        let moved = new.storage.clone();
        let mut cluster = Cluster::new(old.roles.len(), &old);
        cluster.set_layouts(&[&old, &new], 1);
        cluster.set_network(move |call| {
            let to_new = moved.contains(&crate::testing::cluster::node_id(call.to));
            if to_new && call.effect.starts_with("Commit") {
                Delivery::Lost
            } else {
                Delivery::Answered
            }
        });
        let reply = cluster.send(0, Req::put("/bucket/k", "new"));
        assert_eq!(reply.outcome(), "503 ServiceUnavailable");
        cluster.set_down(&[]);
        assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"new".to_vec()));
        assert_eq!(cluster.send(1, Req::new("HEAD", "/bucket/k")).status, 200);
        cluster.set_layouts(&[&new], 2);
        assert_eq!(get_object(&mut cluster, 3, "k"), Ok(b"new".to_vec()));
    }
}

/// One node was replaced by another. The row is on a write quorum of the old set, and on one node
/// of the new set.
#[test]
fn read_repair_completes_write_quorum_of_new_layout() {
    let old = build_layout(1, 4, |_| vec![0, 1, 2]);
    let new = build_layout(2, 4, |_| vec![0, 1, 3]);
    let mut cluster = Cluster::new(4, &old);
    cluster.set_layouts(&[&old, &new], 1);
    cluster.set_network(|call| match (call.to, call.effect.starts_with("Commit")) {
        (1 | 3, true) => Delivery::Lost,
        (_, _) => Delivery::Answered,
    });
    let reply = cluster.send(0, Req::put("/bucket/k", "new"));
    assert_eq!(reply.outcome(), "503 ServiceUnavailable");
    cluster
        .set_network(|call| if call.to == 1 { Delivery::Unreachable } else { Delivery::Answered });
    assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"new".to_vec()));
    cluster.set_layouts(&[&new], 2);
    cluster.set_down(&[0, 2]);
    assert_eq!(
        get_object(&mut cluster, 1, "k").map_err(|_| ()),
        get_object(&mut cluster, 3, "k").map_err(|_| ())
    );
    assert_eq!(get_object(&mut cluster, 3, "k"), Ok(b"new".to_vec()));
}

#[test]
fn read_during_layout_change_takes_one_round_trip() {
    let mut cluster = cluster_in_transition(1);
    put_object(&mut cluster, 0, "k", "there");
    cluster.set_network(|call| {
        assert!(!call.effect.starts_with("Commit"), "{}", call.effect);
        Delivery::Answered
    });
    assert_eq!(cluster.send_timed(0, Req::get("/bucket/k")), ("200".to_owned(), 1));
}

/// The new replicas have not fetched anything yet, and are away. Old rows are read nevertheless,
/// and are not written back.
#[test]
fn old_rows_are_not_written_back_during_layout_change() {
    let mut cluster = Cluster::new(6, &old_layout());
    put_object(&mut cluster, 0, "k", "old");
    cluster.elapse(std::time::Duration::from_hours(24));
    cluster.set_layouts(&[&old_layout(), &new_layout()], 1);
    for dead in [vec![], vec![3, 4, 5]] {
        cluster.set_network(move |call| {
            assert!(!call.effect.starts_with("Commit"), "{}", call.effect);
            if dead.contains(&call.to) { Delivery::Unreachable } else { Delivery::Answered }
        });
        assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"old".to_vec()));
    }
}

#[test]
fn write_needs_quorum_in_old_and_new_layout() {
    for (dead, writes) in [
        (vec![0], true),
        (vec![5], true),
        (vec![2, 3], true),
        (vec![1, 2], false),
        (vec![4, 5], false),
    ] {
        let mut cluster = cluster_in_transition(1);
        put_object(&mut cluster, 0, "k", "old");
        cluster.set_down(&dead);
        let at = if dead.contains(&0) { 1 } else { 0 };
        for body in [test_bytes(5), test_bytes(1000), test_bytes(3500)] {
            let reply = cluster.send(at, Req::put("/bucket/k", body));
            let expected = if writes { "200" } else { "503 ServiceUnavailable" };
            assert_eq!(reply.outcome(), expected, "without {dead:?}");
        }
    }
}

#[test]
fn node_in_both_layouts_counts_towards_both_quorums() {
    let old = build_layout(1, 4, |_| vec![0, 1, 2]);
    let new = build_layout(2, 4, |_| vec![1, 2, 3]);
    let mut cluster = Cluster::new(4, &old);
    cluster.set_layouts(&[&old, &new], 1);
    cluster.set_down(&[0, 3]);
    put_object(&mut cluster, 1, "k", "both");
    assert_eq!(get_object(&mut cluster, 2, "k"), Ok(b"both".to_vec()));
}

#[test]
fn conditional_writes_stay_correct_during_layout_change() {
    let old = build_layout(1, 2, |_| vec![0]);
    let new = build_layout(2, 2, |_| vec![1]);
    let mut cluster = Cluster::new(2, &old);
    let ask = |key: &str| Req::put(&format!("/bucket/{key}"), "x").header("if-none-match", "*");
    assert_eq!(cluster.send(1, ask("k")).outcome(), "200", "one replica decides, wherever it is");
    cluster.set_layouts(&[&old, &new], 1);
    assert_eq!(cluster.send(0, ask("k")).outcome(), "412 PreconditionFailed");
    assert_eq!(cluster.send(0, ask("l")).outcome(), "200");
    cluster.set_layouts(&[&new], 2);
    assert_eq!(cluster.send(1, ask("l")).outcome(), "412 PreconditionFailed");
    assert_eq!(cluster.send(0, Req::new("DELETE", "/bucket/l")).outcome(), "204");
    assert_eq!(
        cluster.send(0, ask("l")).outcome(),
        "200",
        "the claims of the change do not matter"
    );
}

#[test]
fn requests_without_layout_return_503() {
    let mut cluster = Cluster::replicated(1);
    let mut view = crate::view::View::clone(&cluster.hosts[0].view);
    view.ring = crate::view::Ring::empty();
    cluster.hosts[0].view = view.into();
    for ask in [Req::put("/bucket/k", "x"), Req::get("/bucket/k"), Req::get("/bucket?list-type=2")]
    {
        assert_eq!(cluster.send(0, ask).outcome(), "503 ServiceUnavailable");
    }
}
