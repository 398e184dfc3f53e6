//! Long passes take turns, resume after a restart, and list each folder once.

use mews_base::{id::BucketId, time::Stamp};
use mews_cluster::view::Pace;
use mews_core::testing::CommitFault;
use mews_store::{
    COUNTER_REPAIR_KEY, RECOUNT_DUE_KEY, Writer as _,
    block::disk::Disk,
    table::{
        access::BucketRow,
        names::{MetaKey, MetaPrefix},
        upload::UploadRow,
    },
};

use super::*;
use crate::{
    block::scrub::{ScrubRequest, store_command},
    repair::{Repair, RepairRow, cancel, launch, list_running},
};

const HOUR: Duration = Duration::from_hours(1);

/// Runs a job on a machine so slow that a slice ends after its first step.
pub(super) fn run_slowly(host: &mut Host, job: Job) -> JobOutcome {
    let (task, slot) = create_task(job, host.view.clone(), host.seed.child());
    let mut running = host.start_task(task);
    let slow_until = host.now.mono.after(50 * host.view.config.slice_length);
    while running.step(host) {
        if host.now.mono < slow_until {
            host.elapse(host.view.config.slice_length);
        }
    }
    slot.get().unwrap().outcome
}

/// Returns the number of slices, and the outcome of the last.
fn finish_slowly(host: &mut Host, job: Job) -> (usize, JobOutcome) {
    let mut slices = (1..1000).map(|count| (count, run_slowly(host, job)));
    slices.find(|(_, outcome)| *outcome != JobOutcome::Paused).unwrap()
}

/// Creates files in one folder, whose contents do not match their names.
fn add_files(host: &mut Host, folder: u8, count: u16) -> Vec<Hash> {
    let path = format!("data/blocks/{folder:02x}");
    host.disk.create_dir(&path).unwrap();
    let create = |number: u16| {
        let mut block = Hash([folder; 32]);
        block.0[1..3].copy_from_slice(&number.to_be_bytes());
        host.disk.create(&format!("{path}/{block}"), b"x").unwrap();
        block
    };
    let blocks = (0..count).map(create).collect();
    host.disk.sync_dirs(&[path, "data/blocks".to_owned(), "data".to_owned()]).unwrap();
    blocks
}

fn add_counted_files(host: &mut Host, folder: u8, count: u16) {
    let row = BlockRefRow::Live { owner: Some(POSITION) };
    let blocks = add_files(host, folder, count).into_iter();
    host.apply_ops(blocks.map(|it| Op::merge(key::block_ref(it, test_id(1)), &row)).collect());
}

fn take_list_count(host: &mut Host) -> usize {
    host.trace.drain(..).filter(|line| line.starts_with("Chore List")).count()
}

fn launch_repair(host: &mut Host, repair: Repair) {
    host.run_flow(move |cx| async move { launch(&cx, repair).await }).unwrap();
}

fn has_meta(host: &Host, key: &[u8]) -> bool {
    host.store.get(Table::Meta, key).unwrap().is_some()
}

#[test]
fn interleaved_passes_list_a_folder_once_each() {
    let mut host = bare_host(1);
    add_counted_files(&mut host, 255, 600);
    launch_repair(&mut host, Repair::Rebalance);
    launch_repair(&mut host, Repair::BlockRefs);
    host.run_flow(|cx| async move { store_command(&cx, ScrubRequest::Start).await }).unwrap();
    let mut jobs = vec![Job::Scrub, Job::Orphans, Job::Repair];
    while !jobs.is_empty() {
        jobs.retain(|job| run_slowly(&mut host, *job) == JobOutcome::Paused);
    }
    assert_eq!(take_list_count(&mut host), 4);
}

#[test]
fn orphan_search_ends_despite_a_restart_after_each_slice() {
    let mut host = bare_host(2);
    add_counted_files(&mut host, 7, 600);
    for folder in [0, 9, 255] {
        add_files(&mut host, folder, 300);
    }
    host.elapse(2 * HOUR);
    let last = (0..30).position(|_| {
        // A power failure would undo some renames, which the next search repeats.
        host.disk.sync_dirs(&["00", "09", "ff"].map(|it| format!("data/blocks/{it}"))).unwrap();
        host.crash();
        run_slowly(&mut host, Job::Orphans) == JobOutcome::Done
    });
    assert!(last > Some(5), "{last:?}");
    assert_eq!((host.blocks().len(), host.view.metrics.blocks.orphans.get()), (600, 900));
    assert!(!has_meta(&host, MetaKey::OrphanSearch.bytes()));
}

#[test]
fn orphan_search_covers_all_files_after_a_long_downtime() {
    let mut host = bare_host(3);
    add_counted_files(&mut host, 7, 600);
    assert_eq!(run_slowly(&mut host, Job::Orphans), JobOutcome::Paused);
    add_files(&mut host, 1, 1);
    host.crash();
    host.elapse(2 * HOUR);
    assert_eq!(host.blocks().len(), 601);
    assert_eq!(finish_slowly(&mut host, Job::Orphans).1, JobOutcome::Done);
    assert_eq!(host.blocks().len(), 600);
}

#[test]
fn counts_from_a_snapshot_do_not_excuse_too_many_orphans() {
    let mut host = bare_host(4);
    add_counted_files(&mut host, 7, 1280);
    for _ in 0..5 {
        assert_eq!(run_slowly(&mut host, Job::Orphans), JobOutcome::Paused);
    }
    add_files(&mut host, 9, 1100);
    host.crash();
    host.elapse(2 * HOUR);
    assert_eq!(finish_slowly(&mut host, Job::Orphans).1, JobOutcome::Failed);
    assert_eq!(host.blocks().len(), 2380);
}

#[test]
fn damaged_progress_of_the_orphan_search_needs_no_salvage() {
    let mut cluster = fully_replicated(1);
    cluster.hosts[0].store.put(Table::Meta, MetaKey::OrphanSearch.bytes(), b"").unwrap();
    repair::run_repair(&mut cluster, 0, Repair::Tables);
    // New damage causes a second pass.
    repair::finish_repairs(&mut cluster, 0);
    assert!(!has_meta(&cluster.hosts[0], mews_store::DAMAGED_COUNT_KEY));
}

#[test]
fn pass_over_intents_keeps_a_failure_until_its_end() {
    for restarts in [false, true] {
        let mut host = bare_host(5);
        host.store.put(Table::Intent, &key::intent(POSITION, test_id(0)), b"?").unwrap();
        let done = (1..600).map(|number| intent_op(POSITION, test_id(number), IntentRow::Done));
        host.apply_ops(done.collect());
        assert_eq!(run_slowly(&mut host, Job::Intents), JobOutcome::Paused);
        if restarts {
            host.crash();
        }
        let slices = if restarts { 2 + 3 } else { 2 };
        assert_eq!(finish_slowly(&mut host, Job::Intents), (slices, JobOutcome::Failed));
    }
}

#[test]
fn uploads_are_aborted_in_slices() {
    let mut host = bare_host(6);
    let bucket = BucketId([1; 16]);
    let row = BucketRow { shards: 1, deleted: true, ..BucketRow::default() };
    host.apply_ops(vec![Op::merge(bucket.0.to_vec(), &row)]);
    for number in 0..130 {
        let upload = key::upload(bucket, 0, b"key", test_id(number));
        host.apply_ops(vec![Op::merge(upload, &UploadRow::Open(Default::default()))]);
    }
    assert_eq!(finish_slowly(&mut host, Job::Uploads), (3, JobOutcome::Done));
    let is_open =
        |value: &[u8]| table::decode::<UploadRow>(Table::Upload, value).unwrap().is_open();
    assert!(!host.store.rows(Table::Upload).any(|(_, value)| is_open(value)));
}

#[test]
fn pending_unlinks_are_retried_in_slices() {
    let mut host = bare_host(7);
    for block in add_files(&mut host, 7, 300) {
        host.store.put(Table::Meta, &key::pending_unlink(block), &table::encode(&())).unwrap();
    }
    for left in [300 - PAGE_ROWS, 0] {
        assert_eq!(run_slowly(&mut host, Job::Orphans), JobOutcome::Paused);
        assert_eq!(host.blocks().len(), left);
    }
}

/// Runs a slice after which the rows with this prefix are as before, as if the slice had made no
/// progress.
fn run_without_progress(host: &mut Host, job: Job, prefix: &[u8]) -> JobOutcome {
    let mut saved = host.store.rows(Table::Meta).map(|(key, value)| (key.to_vec(), value.to_vec()));
    let (row_key, value) = saved.find(|(key, _)| key.starts_with(prefix)).expect("a paused pass");
    drop(saved);
    let (task, slot) = create_task(job, host.view.clone(), host.seed.child());
    let mut running = host.start_task(task);
    while running.step(host) {
        host.elapse(host.view.config.slice_length);
        host.store.put(Table::Meta, &row_key, &value).unwrap();
    }
    slot.get().unwrap().outcome
}

#[test]
fn pass_over_rows_that_pauses_at_the_same_row_is_stalled() {
    for (job, table) in [(Job::Intents, Table::Intent), (Job::Uploads, Table::Upload)] {
        let mut host = bare_host(7);
        for number in 0..3 * PAGE_ROWS as u64 {
            let id = VersionId::new(Stamp(number), [0; 8]);
            let (row_key, value) = match table {
                Table::Intent => (key::intent(POSITION, id), table::encode(&IntentRow::Done)),
                _ => (
                    key::upload(BucketId([1; 16]), 0, b"key", id),
                    table::encode(&UploadRow::Closed { etag: None }),
                ),
            };
            host.store.put(table, &row_key, &value).unwrap();
        }
        assert_eq!(run_slowly(&mut host, job), JobOutcome::Paused);
        let outcome = run_without_progress(&mut host, job, MetaPrefix::Pass.bytes());
        assert_eq!(outcome, JobOutcome::Stalled(NO_PROGRESS), "{job:?}");
        assert_eq!(finish_slowly(&mut host, job).1, JobOutcome::Done, "{job:?}");
    }
}

#[test]
fn search_for_orphans_that_pauses_at_the_same_file_is_stalled() {
    let mut host = bare_host(7);
    add_counted_files(&mut host, 7, 600);
    assert_eq!(run_slowly(&mut host, Job::Orphans), JobOutcome::Paused);
    let outcome = run_without_progress(&mut host, Job::Orphans, MetaKey::OrphanSearch.bytes());
    assert_eq!(outcome, JobOutcome::Stalled(NO_PROGRESS));
    assert_eq!(finish_slowly(&mut host, Job::Orphans).1, JobOutcome::Done);
}

#[test]
fn retry_of_unlinks_that_pauses_at_the_same_row_is_stalled() {
    let mut host = bare_host(7);
    for block in add_files(&mut host, 7, 900) {
        host.store.put(Table::Meta, &key::pending_unlink(block), &table::encode(&())).unwrap();
    }
    for _ in 0..2 {
        assert_eq!(run_slowly(&mut host, Job::Orphans), JobOutcome::Paused, "the search waits");
    }
    let outcome = run_without_progress(&mut host, Job::Orphans, MetaPrefix::Pass.bytes());
    assert_eq!(outcome, JobOutcome::Stalled(NO_PROGRESS));
}

#[test]
fn repairs_take_turns() {
    let mut host = bare_host(8);
    add_counted_files(&mut host, 7, 600);
    host.run(Job::Repair);
    for repair in [Repair::Blocks, Repair::Rebalance, Repair::Tables] {
        launch_repair(&mut host, repair);
    }
    for _ in 0..6 {
        assert_eq!(run_slowly(&mut host, Job::Repair), JobOutcome::Paused);
    }
    let running = host.run_flow(|cx| async move { list_running(&cx).await }).unwrap();
    let progress: Vec<_> = running.iter().map(|(_, row)| (row.pass, row.checked)).collect();
    // Each repair has had two of the six slices, with one step in each.
    let blocks = (0, 2 * PAGE_ROWS as u64);
    let rebalance = (0, 2 * 256);
    let tables_after_two_empty_ones = (2, 0);
    assert_eq!(progress, [blocks, rebalance, tables_after_two_empty_ones]);
}

#[test]
fn quick_repair_without_findings_saves_only_its_first_step_and_its_end() {
    let mut host = bare_host(8);
    add_counted_files(&mut host, 7, 600);
    host.run(Job::Repair);
    launch_repair(&mut host, Repair::Rebalance);
    host.trace.clear();
    assert_eq!(host.run(Job::Repair), JobOutcome::Done);
    assert_eq!(host.trace.iter().filter(|line| line.starts_with("Commit")).count(), 2);
}

#[test]
fn failed_step_of_a_repair_keeps_the_unsaved_steps_before_it() {
    let mut host = bare_host(8);
    add_counted_files(&mut host, 7, 600);
    let missing = key::block_ref(Hash([8; 32]), test_id(1));
    host.apply_ops(vec![Op::merge(missing, &BlockRefRow::Live { owner: Some(POSITION) })]);
    host.run(Job::Repair);
    launch_repair(&mut host, Repair::Blocks);
    // The first commit saves the first page. The second one queues the missing block, on the third
    // page.
    host.faults.commit = Some((1, CommitFault::NotApplied(PeerError::TimedOut)));
    assert_eq!(host.run(Job::Repair), JobOutcome::Failed);
    let running = host.run_flow(|cx| async move { list_running(&cx).await }).unwrap();
    assert_eq!(running[0].1.checked, 2 * PAGE_ROWS as u64);
}

#[test]
fn cancelled_repair_stops_after_its_step_although_no_save_is_due() {
    let mut host = bare_host(8);
    add_counted_files(&mut host, 7, 600);
    host.run(Job::Repair);
    launch_repair(&mut host, Repair::Rebalance);
    let count_steps =
        |host: &Host| host.trace.iter().filter(|line| line.starts_with("Chore Rebalance")).count();
    let (task, _) = create_task(Job::Repair, host.view.clone(), host.seed.child());
    let mut running = host.start_task(task);
    while count_steps(&host) < 2 {
        assert!(running.step(&mut host));
    }
    host.run_flow(|cx| async move { cancel(&cx, Repair::Rebalance).await }).unwrap();
    while running.step(&mut host) {}
    assert_eq!(count_steps(&host), 2, "600 files take three steps");
}

#[test]
fn recount_waits_for_the_end_of_a_repair_that_replaces_rows() {
    let mut host = bare_host(9);
    add_counted_files(&mut host, 7, 600);
    host.run(Job::Repair);
    let row = RepairRow { repaired: 1, ..Default::default() };
    host.store.put(Table::Meta, mews_store::TABLE_REPAIR_KEY, &table::encode(&row)).unwrap();
    for _ in 0..3 {
        assert_eq!(run_slowly(&mut host, Job::Repair), JobOutcome::Paused);
        assert!(!has_meta(&host, COUNTER_REPAIR_KEY));
        host.store.put(Table::Meta, RECOUNT_DUE_KEY, &table::encode(&())).unwrap();
    }
    while host.run(Job::Repair) == JobOutcome::Paused {}
    run_slowly(&mut host, Job::Repair);
    assert!(has_meta(&host, COUNTER_REPAIR_KEY));
}

#[test]
fn single_data_directory_has_no_monthly_rebalance() {
    let mut host = bare_host(10);
    host.run(Job::Repair);
    host.elapse(31 * 24 * HOUR);
    while host.run(Job::Repair) == JobOutcome::Paused {}
    assert_eq!(take_list_count(&mut host), 0);
}

#[test]
fn rebalance_moves_full_pages_although_lists_end_between_them() {
    let mut host = bare_host(11);
    for folder in 0..3 {
        add_counted_files(&mut host, folder, 260);
    }
    host.run(Job::Repair);
    launch_repair(&mut host, Repair::Rebalance);
    host.trace.clear();
    while host.run(Job::Repair) == JobOutcome::Paused {}
    let groups = host.trace.iter().filter(|line| line.starts_with("Chore Rebalance"));
    assert_eq!(groups.count(), 4);
}

#[test]
fn rebalance_of_large_blocks_has_fewer_files_in_a_step() {
    let mut host = bare_host(12);
    host.view_mut().config.block_size = 16 << 20;
    add_counted_files(&mut host, 7, 100);
    host.run(Job::Repair);
    launch_repair(&mut host, Repair::Rebalance);
    host.trace.clear();
    while host.run(Job::Repair) == JobOutcome::Paused {}
    let groups = host.trace.iter().filter(|line| line.starts_with("Chore Rebalance"));
    assert_eq!(groups.count(), 100_usize.div_ceil(16));
}

#[test]
fn repair_rests_after_a_step_that_has_used_up_its_slice() {
    let mut host = bare_host(13);
    host.view_mut().config.tuning.pace = Pace::Idle;
    add_counted_files(&mut host, 7, 600);
    while host.run(Job::Repair) == JobOutcome::Paused {}
    launch_repair(&mut host, Repair::Rebalance);
    let (task, slot) = create_task(Job::Repair, host.view.clone(), host.seed.child());
    let mut running = host.start_task(task);
    running.run_until(&mut host, "Chore Rebalance");
    host.elapse(host.view.config.slice_length);
    let moved_at = host.now.mono;
    while running.step(&mut host) {}
    assert_eq!(slot.get().unwrap().outcome, JobOutcome::Paused);
    assert!(host.now.mono.since(moved_at) >= mews_cluster::node::pace::REST_MAX);
}
