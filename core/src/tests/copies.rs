//! Copies of objects onto themselves, with several replicas.

use mews_golden::search;

use super::{get_object, put_object, schedules::run_in_random_order, test_bytes};
use crate::testing::{Req, cluster::Cluster};

fn copy_onto_itself() -> Req {
    Req::put("/bucket/k", "")
        .header("x-amz-copy-source", "bucket/k")
        .header("x-amz-metadata-directive", "REPLACE")
}

/// In any order of their calls, the new bytes stay, or the object stays deleted.
#[test]
fn a_copy_onto_itself_never_undoes_a_concurrent_write() {
    for seed in 0..search::size(12, 96_u64) {
        let mut cluster = Cluster::replicated(3);
        // The clock of the copying node may be ahead.
        cluster.skew[1] = (seed % 2) * 600_000;
        put_object(&mut cluster, 0, "k", test_bytes([10, 3500][(seed / 2 % 2) as usize]));
        let new = [Some(test_bytes(20)), Some(test_bytes(2500)), None][(seed % 3) as usize].clone();
        let other = match &new {
            Some(new) => Req::put("/bucket/k", new.clone()),
            None => Req::new("DELETE", "/bucket/k"),
        };
        let mut sessions = [cluster.begin(1, copy_onto_itself()), cluster.begin(2, other)];
        run_in_random_order(&mut cluster, &mut sessions, seed);
        let [copied, written] = sessions.each_ref().map(|session| session.running.reply.outcome());
        assert!(written.starts_with('2'), "seed {seed}: {written}");
        let is_late = new.is_none() && copied == "404 NoSuchKey";
        assert!(copied == "200" || is_late, "seed {seed}: {copied}");
        for at in 0..3 {
            assert!(
                get_object(&mut cluster, at, "k").ok() == new,
                "seed {seed}: undone, asked of {at}"
            );
        }
    }
}

#[test]
fn a_write_after_a_copy_onto_itself_replaces_it() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", "old");
    // The clock of the copying node is ahead, so the others see a version from the future.
    cluster.skew[1] = 600_000;
    for _ in 0..3 {
        assert_eq!(cluster.send(1, copy_onto_itself()).outcome(), "200");
    }
    put_object(&mut cluster, 0, "k", "new");
    assert_eq!(get_object(&mut cluster, 2, "k"), Ok(b"new".to_vec()));
    assert_eq!(cluster.send(1, copy_onto_itself()).outcome(), "200");
    assert_eq!(cluster.send(0, Req::new("DELETE", "/bucket/k")).outcome(), "204");
    assert_eq!(cluster.send(1, copy_onto_itself()).outcome(), "404 NoSuchKey");
}
