//! The explanation of used space.

use mews_core::testing::Req;
use mews_store::block::status::DiskState;

use super::{objects::ENABLE_VERSIONING, *};

/// The bytes of old versions, those kept for the undo, and those that are free soon.
fn measure(host: &mut Host) -> [u64; 3] {
    let usage = host.run_flow(|cx| async move { crate::usage::measure(&cx).await.unwrap() });
    assert!(!usage.is_estimate && !usage.has_more_deleted);
    [usage.old_versions, usage.held_by_snapshots, usage.free_soon]
}

/// The bytes do not compress, and differ for each seed.
fn build_body(seed: u8, size: usize) -> Vec<u8> {
    let mut body = vec![0; size];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut body);
    body
}

/// Its queue has the blocks of 50 deleted objects of 10 kB, which have just lost their references.
fn create_host_with_unreferenced_blocks() -> Host {
    let mut host = Host::new();
    host.view_mut().config.block_size = 1 << 20;
    for seed in 0..50 {
        host.send(Req::put("/bucket/picture", build_body(seed, 10_000)));
    }
    host.send(Req::new("DELETE", "/bucket/picture"));
    host.elapse(DELAYS.block);
    host.run(Job::Queue);
    host
}

/// Rounds away the headers of block files.
fn measure_kilobytes(host: &mut Host) -> [u64; 3] {
    measure(host).map(|bytes| bytes / 1000)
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
    host.send(Req::put("/bucket/held", build_body(1, 9000)));
    host.elapse(Duration::from_secs(1));
    host.run_flow(|cx| async move { crate::snapshot::take(&cx, false).await.unwrap() });
    host.elapse(Duration::from_secs(1));
    host.send(Req::put("/bucket/later", build_body(2, 9000)));
    host.send(Req::new("DELETE", "/bucket/held"));
    host.send(Req::new("DELETE", "/bucket/later"));
    for expected in [[0, 9, 9], [0, 9, 9], [0, 9, 0]] {
        assert_eq!(measure_kilobytes(&mut host), expected);
        host.elapse(DELAYS.block);
        host.run(Job::Queue);
    }
}

#[test]
fn data_that_the_trash_will_keep_is_never_called_free() {
    for size in [5, 100_000] {
        let mut host = Host::new();
        host.run(Job::Trash);
        host.send(Req::put("/bucket/new", build_body(0, size)));
        host.send(Req::new("DELETE", "/bucket/new"));
        for step in 0..3 {
            let [_, kept, free_soon] = measure(&mut host);
            assert!(kept >= size as u64 && free_soon == 0, "step {step}: {kept}, {free_soon}");
            host.elapse(DELAYS.block);
            host.run(Job::Queue);
        }
    }
}

#[test]
fn small_unreferenced_blocks_count_with_the_size_of_their_files() {
    let mut host = create_host_with_unreferenced_blocks();
    let [_, _, free_soon] = measure_kilobytes(&mut host);
    assert!((500..510).contains(&free_soon), "{free_soon} kB");
}

#[test]
fn unreferenced_blocks_need_a_working_disk_only_for_their_first_measurement() {
    let mut host = create_host_with_unreferenced_blocks();
    host.faults.disk_states = vec![DiskState::Hung];
    assert_eq!(measure(&mut host), [0, 0, 50 << 20], "each block counts as full");
    host.faults.disk_states = vec![DiskState::Ok];
    let measured = measure(&mut host);
    host.faults.disk_states = vec![DiskState::Hung];
    assert_eq!(measure(&mut host), measured);
}
