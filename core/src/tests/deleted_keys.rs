//! The round trips of listings do not grow with the number of deleted keys.

use std::ops::Range;

use super::{put_object, spread_cluster};
use crate::{
    id::{BucketId, VersionId},
    store::{Op, Table},
    table::{
        self,
        access::BucketRow,
        key,
        object::{Content, ObjectRow},
        upload::UploadRow,
    },
    testing::{Req, cluster::Cluster},
    time::Stamp,
};

/// Gives all replicas the tombstones of an object, of a version and of an upload for each key.
fn add_tombstones(cluster: &mut Cluster, numbers: Range<usize>) {
    let (id, row) = cluster.hosts[0].store.rows(Table::Bucket).next().expect("the bucket");
    let bucket = BucketId(id[..].try_into().expect("an ID"));
    let row: BucketRow = table::decode(Table::Bucket, row).expect("a row");
    let version = VersionId::new(Stamp(1), [0; 8]);
    let deleted = ObjectRow::new(version, Content::Deleted);
    for name in numbers.map(|n| format!("k{n:06}").into_bytes()) {
        let shard = row.shard_of(&name);
        let object = key::object(bucket, shard, &name);
        let upload = key::upload(bucket, shard, &name, version);
        let ops = [
            Op::merge(key::version(&object, Some(version)), &deleted),
            Op::merge(object, &deleted),
            Op::merge(upload, &UploadRow::Closed { etag: None }),
        ];
        for op in ops {
            let Op::Merge { key, .. } = &op else { unreachable!("these are merges") };
            let position = key::position_of(key).expect("a sharded row");
            for host in &mut cluster.hosts {
                if host.view.ring.holds(host.view.node, position) {
                    host.apply_ops(vec![op.clone()]);
                }
            }
        }
    }
}

/// The listed keys, and the round trips.
fn list_keys(cluster: &mut Cluster, at: usize, query: &str) -> (Vec<String>, u32) {
    let mut session = cluster.begin(at, Req::get(&format!("/bucket?{query}")));
    session.run(cluster);
    let reply = &session.running.reply;
    assert_eq!(reply.outcome(), "200", "{query}");
    (reply.elements("Key").into_iter().map(str::to_owned).collect(), session.round_trips())
}

#[test]
#[ignore = "left to .ci/run"]
fn all_listings_skip_tombstones_on_the_replicas() {
    for (mut cluster, trips) in [(Cluster::replicated(3), 1), (spread_cluster(), 2)] {
        add_tombstones(&mut cluster, 0..3500);
        for query in ["", "list-type=2", "delimiter=/", "max-keys=1", "versions", "uploads"] {
            assert_eq!(list_keys(&mut cluster, 1, query), (Vec::new(), trips), "{query}");
        }
        put_object(&mut cluster, 0, "z", "x");
        assert_eq!(list_keys(&mut cluster, 1, ""), (vec!["z".to_owned()], trips));
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn bucket_deletion_takes_no_longer_after_more_deleted_keys() {
    for build in [|| Cluster::replicated(3), spread_cluster] {
        let [few, many] = [250, 2500].map(|count| {
            let mut cluster = build();
            add_tombstones(&mut cluster, 0..count);
            cluster.send_timed(1, Req::new("DELETE", "/bucket"))
        });
        assert_eq!(few.0, "204");
        assert_eq!(few, many);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn one_call_decides_on_all_missed_writes_and_deletions_among_tombstones() {
    for (mut cluster, trips) in [(Cluster::replicated(3), 4), (spread_cluster(), 3)] {
        add_tombstones(&mut cluster, 0..3000);
        let name = |n: usize, kind: &str| format!("k{:06}-{kind}", 200 + n * 100);
        (0..25).for_each(|n| put_object(&mut cluster, 0, &name(n, "deleted"), "x"));
        cluster.set_down(&[2]);
        for n in 0..25 {
            let delete = Req::new("DELETE", &format!("/bucket/{}", name(n, "deleted")));
            assert_eq!(cluster.send(0, delete).outcome(), "204");
            put_object(&mut cluster, 0, &name(n, "new"), "x");
        }
        cluster.set_down(&[]);
        let expected = (0..25).map(|n| name(n, "new")).collect();
        assert_eq!(list_keys(&mut cluster, 2, "max-keys=50"), (expected, trips));
    }
}

#[test]
fn a_replica_skips_a_bounded_number_of_tombstones_for_each_call() {
    let mut cluster = Cluster::replicated(3);
    add_tombstones(&mut cluster, 0..250);
    put_object(&mut cluster, 0, "z", "x");
    cluster.hosts[0].view_mut().config.list_skips_max = 100;
    assert_eq!(list_keys(&mut cluster, 0, ""), (vec!["z".to_owned()], 3));
}
