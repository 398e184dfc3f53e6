//! The explanation of used space.

use mews_core::testing::Req;

use super::{objects::ENABLE_VERSIONING, *};

/// The bytes of old versions, those kept for the undo, and those that are free soon.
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
    host.elapse(Duration::from_secs(1));
    host.run_flow(|cx| async move { crate::snapshot::take(&cx, false).await.unwrap() });
    host.elapse(Duration::from_secs(1));
    host.send(Req::put("/bucket/later", vec![2; 9000]));
    host.send(Req::new("DELETE", "/bucket/held"));
    host.send(Req::new("DELETE", "/bucket/later"));
    for expected in [[0, 9000, 9000], [0, 10_000, 10_000], [0, 10_000, 0]] {
        assert_eq!(measure(&mut host), expected);
        host.elapse(DELAYS.block);
        host.run(Job::Queue);
    }
}

#[test]
fn data_that_the_trash_will_keep_is_never_called_free() {
    for size in [5, 100_000] {
        let mut host = Host::new();
        host.run(Job::Trash);
        let mut body = vec![0; size];
        blake3::Hasher::new().finalize_xof().fill(&mut body);
        host.send(Req::put("/bucket/new", body));
        host.send(Req::new("DELETE", "/bucket/new"));
        for step in 0..3 {
            let [_, kept, free_soon] = measure(&mut host);
            assert!(kept >= size as u64 && free_soon == 0, "step {step}: {kept}, {free_soon}");
            host.elapse(DELAYS.block);
            host.run(Job::Queue);
        }
    }
}
