//! Changes of tags, with several replicas.

use mews_golden::search;

use super::{get_object, put_object, schedules::run_in_random_order, test_bytes};
use crate::{
    effect::PeerError,
    store::StoreError,
    testing::{
        CommitFault, Req,
        cluster::{Cluster, Delivery},
    },
};

/// Replaces all tags of an object or a bucket with this one.
fn put_tag(target: &str, tag: &str) -> Req {
    let tag = format!("<Tag><Key>{tag}</Key><Value/></Tag>");
    let document = format!("<Tagging><TagSet>{tag}</TagSet></Tagging>");
    Req::put(&format!("{target}?tagging"), document).with_md5()
}

/// The tag of an object or a bucket, if it has one.
fn read_tag(cluster: &mut Cluster, at: usize, target: &str) -> Option<String> {
    let reply = cluster.send(at, Req::get(&format!("{target}?tagging")));
    assert!([200, 404].contains(&reply.status), "{}", reply.text());
    reply.element("Key").map(str::to_owned)
}

#[test]
fn acknowledged_tags_are_on_a_quorum() {
    for len in [5, 1000, 3500] {
        let mut cluster = Cluster::replicated(3);
        cluster.set_down(&[2]);
        put_object(&mut cluster, 0, "k", test_bytes(len));
        // This node has never had the object.
        cluster.set_down(&[1]);
        for (target, status) in [("/bucket/k", 200), ("/bucket", 204)] {
            assert_eq!(cluster.send(0, put_tag(target, "a")).status, status);
        }
        cluster.set_down(&[0]);
        for target in ["/bucket/k", "/bucket"] {
            assert_eq!(read_tag(&mut cluster, 1, target), Some("a".to_owned()), "{target}");
        }
        assert_eq!(get_object(&mut cluster, 2, "k"), Ok(test_bytes(len)));
    }
}

#[test]
fn tag_reads_are_monotonic() {
    for len in [5, 1000] {
        for is_old in [false, true] {
            let mut cluster = Cluster::replicated(3);
            put_object(&mut cluster, 0, "k", test_bytes(len));
            if is_old {
                cluster.elapse(cluster.hosts[0].view.config.tombstone_delay);
            }
            // The tags reach only one replica, so they are not acknowledged.
            cluster.set_network(|call| match call.effect.starts_with("Commit") && call.to != 2 {
                true => Delivery::Lost,
                false => Delivery::Answered,
            });
            let failed = CommitFault::NotApplied(PeerError::Store(StoreError::Closed));
            cluster.hosts[0].faults.commit = Some((0, failed));
            assert_eq!(cluster.send(0, put_tag("/bucket/k", "a")).status, 503);
            cluster.set_down(&[1]);
            assert_eq!(read_tag(&mut cluster, 0, "/bucket/k"), Some("a".to_owned()));
            cluster.set_down(&[2]);
            assert_eq!(
                read_tag(&mut cluster, 1, "/bucket/k"),
                Some("a".to_owned()),
                "old: {is_old}"
            );
            assert_eq!(get_object(&mut cluster, 1, "k"), Ok(test_bytes(len)));
        }
    }
}

/// In any order of their calls.
#[test]
fn concurrent_tagging_and_copy_onto_itself_both_persist() {
    for seed in 0..search::size(8, 64) {
        let mut cluster = Cluster::replicated(3);
        put_object(&mut cluster, 0, "k", test_bytes([10, 3500][(seed % 2) as usize]));
        let copy = Req::put("/bucket/k", "")
            .header("x-amz-copy-source", "bucket/k")
            .header("x-amz-metadata-directive", "REPLACE")
            .header("x-amz-meta-colour", "blue");
        let mut sessions = [cluster.begin(1, copy), cluster.begin(2, put_tag("/bucket/k", "a"))];
        run_in_random_order(&mut cluster, &mut sessions, seed);
        for session in &sessions {
            assert_eq!(session.running.reply.outcome(), "200", "seed {seed}");
        }
        for at in 0..3 {
            let head = cluster.send(at, Req::new("HEAD", "/bucket/k"));
            assert_eq!(head.header("x-amz-meta-colour"), Some("blue"), "seed {seed}");
            assert_eq!(
                read_tag(&mut cluster, at, "/bucket/k"),
                Some("a".to_owned()),
                "seed {seed}"
            );
        }
    }
}
