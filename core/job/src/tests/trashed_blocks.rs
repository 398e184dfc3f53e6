//! The blocks of the trash: their lifetime, their budget, and their place in the order of a yield.

use mews_core::testing::{CommitFault, YEAR};
use mews_store::{Writer as _, snapshots::SalvageRow};

use super::{
    daily_holds::{host_after_days, pass_time, run_jobs},
    repair::{finish_repairs, run_repair},
    snapshot::{change_a_row, drop_data},
    tight_disks::{data_id, list_blocks, list_whole_objects, measure_blocks},
    *,
};
use crate::{
    facts::damage::read_damage_count,
    gc::blocks::trashed::{LEDGER_ROW, read_evicted_until},
    repair::Repair,
    snapshot::offer::read_removed_until,
};

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

fn write_and_delete(host: &mut Host, data: VersionId, blocks: &[Payload]) {
    host.run(Job::Trash);
    host.put_data(POSITION, data, blocks);
    drop_data(host, data);
}

/// The object with the number n was written and deleted n + 1 minutes after the only snapshot.
fn host_with_trash(count: u8) -> Host {
    let mut host = bare_host(1);
    run_jobs(&mut host);
    for object in 0..count {
        host.elapse(MINUTE);
        write_and_delete(&mut host, data_id(object), &list_blocks(object));
    }
    pass_time(&mut host, HOUR);
    host
}

/// Like [`host_after_days`], with block 99 in the trash.
pub(super) fn host_with_holds_and_trash(days: u8) -> Host {
    let mut host = host_after_days(days);
    write_and_delete(&mut host, test_id(99), &[test_block(99)]);
    pass_time(&mut host, HOUR);
    host
}

pub(super) fn list_block_numbers(host: &Host) -> Vec<u64> {
    let stored = host.blocks();
    (0..100).filter(|number| stored.contains(&test_block(*number).hash())).collect()
}

fn read_gap(host: &mut Host) -> Option<Timestamp> {
    host.run_flow(|cx| async move { read_evicted_until(&cx).await.unwrap() })
}

/// Returns the number of blocks afterwards.
fn pass_hours(host: &mut Host, hours: u32) -> usize {
    for _ in 0..hours {
        pass_time(host, HOUR);
    }
    host.blocks().len()
}

#[test]
fn trash_keeps_a_young_block_for_four_days() {
    let mut host = host_with_trash(1);
    let summary = run_jobs(&mut host);
    assert_eq!(summary.bytes, measure_blocks(&host));
    assert!(summary.trash_bytes >= summary.bytes, "{summary:?}");
    assert!(summary.trash_since.unwrap() <= host.snapshots[0].at.after(2 * MINUTE));
    assert_eq!(pass_hours(&mut host, 94), 20);
    assert_eq!(pass_hours(&mut host, 2), 0);
    let summary = run_jobs(&mut host);
    assert_eq!((summary.bytes, read_gap(&mut host)), (0, None));
    assert!(summary.trash_since >= Some(host.now.wall.before(4 * DAY)));
}

#[test]
fn trash_keeps_a_block_for_the_day_after_its_explicit_hold() {
    let mut host = host_with_trash(0);
    host.run(Job::Trash);
    host.put_data(POSITION, data_id(0), &list_blocks(0));
    host.run_flow(|cx| async move { crate::snapshot::take(&cx, false).await.unwrap() });
    drop_data(&mut host, data_id(0));
    assert_eq!(pass_hours(&mut host, 95), 20);
    assert_eq!(pass_hours(&mut host, 2), 0);
}

#[test]
fn trash_is_emptied_by_the_setting_but_not_by_a_lost_switch() {
    let mut host = host_with_trash(1);
    host.apply_ops(vec![meta::TRASH_SWITCH.remove_op()]);
    assert_eq!(pass_hours(&mut host, 1), 20);
    host.view_mut().config.tuning.snapshot_hold = DAY;
    assert_eq!(pass_hours(&mut host, 1), 0);
    assert_eq!(run_jobs(&mut host).trash_since, None);
}

#[test]
fn trash_takes_a_third_of_the_otherwise_free_space_unless_an_undo_runs() {
    let mut host = host_with_trash(11);
    // The eviction of six objects leaves five, and room for ten.
    host.faults.shortage.available = Some(4 * measure_blocks(&host) / 11);
    host.faults.shortage.is_undo_running = true;
    assert_eq!(pass_hours(&mut host, 1), 220);
    host.faults.shortage.is_undo_running = false;
    let left = pass_hours(&mut host, 2);
    assert!((85..=100).contains(&left), "{left} blocks");
    assert_eq!(list_whole_objects(&host, 11), [7, 8, 9, 10]);
    let summary = run_jobs(&mut host);
    assert_eq!((summary.bytes, summary.is_yielding), (measure_blocks(&host), false));
    assert_eq!(summary.trash_since, read_gap(&mut host));
}

#[test]
fn trash_keeps_an_upload_that_has_taken_a_quarter_of_an_empty_disk() {
    let mut host = host_with_trash(2);
    host.faults.shortage.available = Some(3 * measure_blocks(&host));
    pass_hours(&mut host, 2);
    assert_eq!(list_whole_objects(&host, 2), [0, 1]);
    assert_eq!(read_gap(&mut host), None);
}

#[test]
fn eviction_from_the_trash_leaves_a_gap_whichever_commit_fails() {
    let error = PeerError::TimedOut;
    for fault in [CommitFault::NotApplied(error.clone()), CommitFault::Applied(error)] {
        for failing in 0..6 {
            let mut host = host_with_trash(2);
            host.faults.shortage.bytes = u64::MAX;
            host.faults.commit = Some((failing, fault.clone()));
            host.run(Job::Queue);
            host.faults.commit = None;
            let lost = 2 - u32::try_from(list_whole_objects(&host, 2).len()).unwrap();
            let snapshot_at = host.snapshots[0].at;
            let gap = read_gap(&mut host).unwrap_or(snapshot_at);
            assert!(gap >= snapshot_at.after(MINUTE * lost), "commit {failing} is {fault:?}");
        }
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn trashed_block_that_is_deleted_again_counts_once_and_stays_four_more_days() {
    let mut host = host_with_trash(2);
    // After the next snapshot, a hold would cover the block.
    pass_hours(&mut host, 12);
    for data in [8, 9] {
        host.elapse(MINUTE);
        write_and_delete(&mut host, data_id(data), &list_blocks(0));
    }
    assert_eq!(pass_hours(&mut host, 94), 20);
    assert_eq!(list_whole_objects(&host, 2), [0]);
    assert_eq!(run_jobs(&mut host).bytes, measure_blocks(&host));
}

#[test]
fn trashed_block_outlasts_a_full_disk_if_it_is_used_again_or_in_doubt() {
    let mut host = host_with_trash(2);
    host.put_data(POSITION, data_id(9), &list_blocks(1));
    host.apply_ops(vec![meta::SALVAGED.set_op(&SalvageRow::default())]);
    host.faults.shortage.bytes = u64::MAX;
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    assert_eq!(list_whole_objects(&host, 2), [0, 1]);
    host.apply_ops(vec![meta::SALVAGED.remove_op()]);
    assert_eq!(pass_hours(&mut host, 1), 20);
    assert_eq!(list_whole_objects(&host, 2), [1]);
}

#[test]
fn full_metadata_disk_empties_the_trash_and_ends_its_promise() {
    let mut host = host_with_trash(1);
    host.faults.metadata_room = Some(0);
    host.run(Job::Trash);
    assert_eq!(run_jobs(&mut host).trash_since, None);
    assert_eq!(host.blocks().len(), 0);
    assert!(read_gap(&mut host).is_some());
}

#[test]
fn repair_replaces_a_damaged_ledger_by_a_gap() {
    let mut cluster = fully_replicated(1);
    cluster.hosts[0].store.put(Table::Meta, LEDGER_ROW.key(), b"").unwrap();
    run_repair(&mut cluster, 0, Repair::Tables);
    finish_repairs(&mut cluster, 0);
    assert_eq!(cluster.run_flow(0, |cx| async move { read_damage_count(&cx).await }), Ok(None));
    let repaired_at = cluster.hosts[0].now.wall;
    cluster.elapse(HOUR);
    assert!(read_gap(&mut cluster.hosts[0]).unwrap() <= repaired_at);
}

#[test]
fn wrong_clock_expires_no_trashed_block() {
    let mut host = host_with_trash(1);
    let right = host.now.wall;
    for date in [right.after(YEAR), right.before(YEAR), right.after(2 * HOUR)] {
        host.set_date(date);
        assert_eq!(pass_hours(&mut host, 1), 20, "{date:?}");
    }
}

/// When the hold before the deletion ends, such a date no longer looks wrong.
#[test]
fn block_that_was_deleted_under_a_clock_some_days_ahead_leaves_the_trash_in_time() {
    for days_ahead in [3, 5] {
        let mut host = host_with_trash(0);
        host.run(Job::Trash);
        host.put_data(POSITION, data_id(0), &[test_block(0)]);
        let right = host.now.wall;
        host.set_date(right.after(DAY * days_ahead));
        drop_data(&mut host, data_id(0));
        host.elapse(HOUR);
        host.run(Job::Queue);
        host.set_date(right.after(HOUR));
        let blocks: Vec<usize> = (0..6).map(|_| pass_time(&mut host, DAY).1).collect();
        assert_eq!(blocks, [1, 1, 1, 1, 0, 0], "{days_ahead} days ahead");
    }
}

#[test]
fn tight_disk_takes_extended_holds_then_the_trash_then_held_blocks() {
    let mut host = host_with_holds_and_trash(5);
    let third_at = host.snapshots[2].at;
    for (snapshots, blocks) in [
        (5, &[2, 3, 4, 5, 99][..]),
        (5, &[3, 4, 5, 99]),
        (4, &[3, 4, 5, 99]),
        (3, &[3, 4, 5, 99]),
        (3, &[3, 4, 5]),
        (3, &[4, 5]),
    ] {
        host.faults.shortage.bytes = 1;
        host.run(Job::Queue);
        assert!(run_jobs(&mut host).is_yielding);
        assert_eq!((host.snapshots.len(), &list_block_numbers(&host)[..]), (snapshots, blocks));
    }
    let gap = host.run_flow(|cx| async move { read_removed_until(&cx).await.unwrap() });
    assert!((third_at..third_at.after(MINUTE)).contains(&gap.unwrap()), "{gap:?}");
}

#[test]
fn hold_that_the_operator_has_set_yields_after_the_trash() {
    let mut host = host_with_holds_and_trash(5);
    variables::Variable::SnapshotHold.set_in(&mut host.view_mut().config.tuning, "5d").unwrap();
    host.faults.shortage.bytes = 1;
    run_jobs(&mut host);
    assert_eq!(list_block_numbers(&host), [1, 2, 3, 4, 5]);
}

#[test]
fn snapshot_without_room_takes_the_trash_before_a_recent_file() {
    let mut host = host_with_holds_and_trash(2);
    host.faults.snapshot = Some(PeerError::Full);
    change_a_row(&mut host);
    host.elapse(DAY);
    run_jobs(&mut host);
    assert_eq!((host.snapshots.len(), list_block_numbers(&host)), (2, vec![1, 2]));
    host.run(Job::Snapshot);
    assert_eq!(host.snapshots.len(), 1);
}
