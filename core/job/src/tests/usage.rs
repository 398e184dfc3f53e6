//! The explanation of used space.

use mews_core::testing::Req;

use super::{objects::ENABLE_VERSIONING, *};

/// The bytes of old versions, those held by snapshots, and those that are free soon.
fn measure(host: &mut Host) -> [u64; 3] {
    let usage = host.run_flow(|cx| async move { crate::usage::measure(&cx).await.unwrap() });
    assert!(!usage.is_estimate && !usage.has_more_deleted);
    [usage.old_versions, usage.held_by_snapshots, usage.free_soon]
}

#[test]
fn replaced_and_hidden_versions_are_old() {
    let mut host = Host::new();
    host.send(Req::put("/bucket/a", vec![1; 1]));
    host.send(Req::put("/bucket?versioning", ENABLE_VERSIONING));
    host.send(Req::put("/bucket/a", vec![1; 20]));
    host.send(Req::put("/bucket/a", vec![1; 300]));
    assert_eq!(measure(&mut host), [21, 0, 0]);
    host.send(Req::new("DELETE", "/bucket/a"));
    assert_eq!(measure(&mut host), [321, 0, 0]);
}

#[test]
fn deleted_data_counts_until_its_blocks_are_gone() {
    let mut host = Host::new();
    host.view_mut().config.block_size = 10_000;
    host.send(Req::put("/bucket/held", vec![1; 9000]));
    host.run_flow(|cx| async move { crate::snapshot::take(&cx, false).await.unwrap() });
    host.send(Req::put("/bucket/later", vec![2; 9000]));
    host.send(Req::new("DELETE", "/bucket/held"));
    host.send(Req::new("DELETE", "/bucket/later"));
    for expected in [[0, 0, 18_000], [0, 10_000, 10_000], [0, 10_000, 0]] {
        assert_eq!(measure(&mut host), expected);
        host.elapse(DELAYS.block);
        host.run(Job::Queue);
    }
}
