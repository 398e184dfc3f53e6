//! Daily holds under pressure: which blocks and snapshot files a tight disk takes, and which it
//! leaves.

use mews_cluster::{node::gossip::HoldSummary, problem::code};
use mews_core::testing::{CommitFault, YEAR};
use mews_domain::data::drop_reference_op;
use mews_store::{
    block::chore::{BlockChore, ChoreReport},
    snapshots::SalvageRow,
};

use super::{
    daily_holds::{host_after_days, pass_time, run_jobs},
    snapshot::{change_a_row, drop_data},
    *,
};
use crate::snapshot::offer;

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

const BLOCKS_PER_OBJECT: u64 = 20;

/// The IDs fall as the numbers rise, so that only the time can put the deletions in the order of
/// their numbers.
pub(super) fn data_id(object: u8) -> VersionId {
    VersionId::new(Stamp::from_wall(Timestamp(1)), [u8::MAX - object; 8])
}

pub(super) fn list_blocks(object: u8) -> Vec<Payload> {
    let first = u64::from(object) * BLOCKS_PER_OBJECT;
    (first..first + BLOCKS_PER_OBJECT).map(test_block).collect()
}

/// A host with a daily snapshot of this many objects.
fn host_with_objects(count: u8) -> Host {
    let mut host = bare_host(1);
    for object in 0..count {
        host.put_data(POSITION, data_id(object), &list_blocks(object));
    }
    run_jobs(&mut host);
    host
}

/// The objects were deleted one by one after the snapshot, and their blocks are parked.
fn host_with_deletions(count: u8) -> Host {
    let mut host = host_with_objects(count);
    for object in 0..count {
        host.elapse(MINUTE);
        drop_data(&mut host, data_id(object));
    }
    pass_time(&mut host, HOUR);
    host
}

/// The numbers of the objects that still have all their blocks.
pub(super) fn list_whole_objects(host: &Host, count: u8) -> Vec<u8> {
    let stored = host.blocks();
    let is_whole = |object: &u8| list_blocks(*object).iter().all(|it| stored.contains(&it.hash()));
    (0..count).filter(is_whole).collect()
}

pub(super) fn measure_blocks(host: &Host) -> u64 {
    let measure = BlockChore::Measure(host.blocks().into_iter().collect());
    let Ok(ChoreReport::Bytes(bytes)) = host.files.run_chore(&measure, &|_| Ok(false)) else {
        panic!("a disk in memory does not fail");
    };
    bytes
}

/// Lets the disk lack this share of the bytes of all blocks. Returns the summary after the yield.
fn demand_percent(host: &mut Host, percent: u64) -> HoldSummary {
    host.faults.shortage.bytes = measure_blocks(host) * percent / 100;
    run_jobs(host);
    run_jobs(host)
}

#[test]
#[ignore = "left to .ci/run"]
fn tight_disk_takes_whole_objects_of_the_oldest_deletions() {
    let mut host = host_with_deletions(50);
    let snapshot_at = host.snapshots[0].at;
    let summary = demand_percent(&mut host, 10);
    assert_eq!(host.faults.shortage.bytes, 0);
    assert_eq!(list_whole_objects(&host, 50), (6..50).collect::<Vec<u8>>());
    assert!(summary.is_yielding);
    let sixth_deletion = snapshot_at.after(6 * MINUTE)..snapshot_at.after(7 * MINUTE);
    assert!(sixth_deletion.contains(&summary.since.unwrap()), "{summary:?}");
    assert_eq!(summary.bytes, measure_blocks(&host));
}

#[test]
#[ignore = "left to .ci/run"]
fn tight_disk_takes_whole_objects_of_deletions_in_the_same_millisecond() {
    let mut host = host_with_objects(50);
    let mut drops = Vec::new();
    for object in 0..50 {
        for block in list_blocks(object) {
            drops.push(drop_reference_op(&host.view, block.hash(), data_id(object)));
        }
    }
    host.apply_ops(drops);
    host.elapse(HOUR);
    // The blocks are parked and yield in the same run.
    demand_percent(&mut host, 10);
    assert_eq!(host.faults.shortage.bytes, 0);
    assert_eq!(list_whole_objects(&host, 50).len(), 44);
}

#[test]
#[ignore = "left to .ci/run"]
fn overwrite_that_nearly_fills_the_disk_costs_only_the_missing_bytes() {
    let mut host = host_with_deletions(50);
    let summary = demand_percent(&mut host, 3);
    assert_eq!(summary.offered, [host.snapshots[0].at]);
    let (offered, blocks) = pass_time(&mut host, 3 * HOUR);
    assert_eq!(offered, 1);
    assert!((961..=970).contains(&blocks), "{blocks} of 1000 blocks are left");
}

#[test]
fn briefly_full_disk_without_held_blocks_ends_no_hold() {
    let mut host = host_with_objects(2);
    host.faults.shortage.bytes = u64::MAX;
    host.faults.shortage.refusing_for = Some(MINUTE);
    let tight = run_jobs(&mut host);
    assert_eq!((tight.since, tight.is_yielding), (None, true));
    host.faults.shortage = Default::default();
    host.elapse(2 * HOUR);
    drop_data(&mut host, data_id(0));
    assert_eq!(pass_time(&mut host, 3 * HOUR), (1, 40));
    let relaxed = run_jobs(&mut host);
    assert_eq!((relaxed.since, relaxed.is_yielding), (Some(host.snapshots[0].at), false));
}

#[test]
fn disk_that_stays_tight_frees_a_deletion_as_soon_as_its_delay_ends() {
    let mut host = host_with_objects(2);
    host.faults.shortage.bytes = u64::MAX;
    drop_data(&mut host, data_id(0));
    assert_eq!(host.blocks().len(), 40);
    host.elapse(DELAYS.block);
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    assert_eq!(host.blocks().len(), 20);
    assert_eq!(list_whole_objects(&host, 2), [1]);
    assert_eq!(run_jobs(&mut host).bytes, 0);
}

#[test]
fn explicit_snapshot_does_not_yield() {
    let mut host = host_with_objects(1);
    host.run_flow(|cx| async move { crate::snapshot::take(&cx, false).await.unwrap() });
    drop_data(&mut host, data_id(0));
    host.elapse(HOUR);
    demand_percent(&mut host, 100);
    assert_eq!(list_whole_objects(&host, 1), [0]);
}

#[test]
fn salvage_keeps_parked_blocks_from_yielding() {
    let mut host = host_with_deletions(1);
    host.apply_ops(vec![meta::SALVAGED.set_op(&SalvageRow::default())]);
    host.faults.shortage.bytes = u64::MAX;
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    assert_eq!(list_whole_objects(&host, 1), [0]);
    host.apply_ops(vec![meta::SALVAGED.remove_op()]);
    assert_eq!(pass_time(&mut host, HOUR), (1, 0));
}

#[test]
fn parked_block_that_is_used_again_does_not_yield() {
    let mut host = host_with_deletions(2);
    host.put_data(POSITION, data_id(9), &list_blocks(0));
    demand_percent(&mut host, 100);
    assert_eq!(list_whole_objects(&host, 2), [0]);
    assert_eq!(run_jobs(&mut host).bytes, 0, "no block is parked");
}

#[test]
fn parked_block_that_is_deleted_again_keeps_its_delay_when_its_hold_ends() {
    let mut host = host_with_deletions(1);
    host.put_data(POSITION, data_id(9), &list_blocks(0));
    let mut drops = Vec::new();
    for block in list_blocks(0) {
        drops.push(drop_reference_op(&host.view, block.hash(), data_id(9)));
    }
    host.apply_ops(drops);
    host.view_mut().config.tuning.snapshot_hold = Duration::ZERO;
    assert_eq!(pass_time(&mut host, MINUTE), (0, 20));
    assert_eq!(pass_time(&mut host, DELAYS.block), (0, 0));
}

#[test]
#[ignore = "left to .ci/run"]
fn status_admits_a_yield_whichever_commit_fails() {
    let error = PeerError::TimedOut;
    for fault in [CommitFault::NotApplied(error.clone()), CommitFault::Applied(error)] {
        for failing in 0..8 {
            let mut host = host_with_deletions(6);
            let snapshot_at = host.snapshots[0].at;
            host.faults.shortage.bytes = measure_blocks(&host) / 6;
            host.faults.commit = Some((failing, fault.clone()));
            host.run(Job::Queue);
            host.faults.commit = None;
            run_jobs(&mut host);
            let since = run_jobs(&mut host).since.unwrap();
            let whole = list_whole_objects(&host, 6);
            let context = format!("commit {failing} is {fault:?}: {whole:?} are whole");
            assert_eq!(host.faults.shortage.bytes, 0, "{context}");
            assert!(whole.ends_with(&[4, 5]), "{context}");
            // The object with the number n was deleted n + 1 minutes after the snapshot.
            let last_lost_at = snapshot_at.after(MINUTE * u32::from(whole[0]));
            assert!(since >= last_lost_at, "{context}");
        }
    }
}

#[test]
fn blocks_yield_while_the_clock_is_behind() {
    let mut host = host_with_deletions(2);
    let snapshot_at = host.snapshots[0].at;
    let right = host.now.wall;
    host.set_date(right.before(YEAR));
    host.faults.shortage.bytes = measure_blocks(&host) / 4;
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    assert_eq!(list_whole_objects(&host, 2), [1]);
    host.set_date(right.after(MINUTE));
    assert!(run_jobs(&mut host).since >= Some(snapshot_at.after(MINUTE)));
}

#[test]
fn look_at_parked_blocks_under_a_clock_that_is_behind_ends_no_explicit_hold() {
    let mut host = host_with_deletions(1);
    // Only the explicit snapshot has this object.
    host.put_data(POSITION, data_id(1), &list_blocks(1));
    host.run_flow(|cx| async move { crate::snapshot::take(&cx, false).await.unwrap() });
    let right = host.now.wall;
    host.set_date(right.before(YEAR));
    // As after a start, until the job `watch` has reported the last known time.
    host.view_mut().trusted_clock = None;
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    host.set_date(right);
    drop_data(&mut host, data_id(1));
    pass_time(&mut host, HOUR);
    assert_eq!(list_whole_objects(&host, 2), [0, 1]);
}

#[test]
fn yield_pauses_during_an_undo_unless_writes_are_refused() {
    let mut host = host_with_deletions(1);
    host.faults.shortage.is_undo_running = true;
    demand_percent(&mut host, 100);
    assert_eq!(host.blocks().len(), 20);
    host.faults.shortage.refusing_for = Some(Duration::ZERO);
    demand_percent(&mut host, 100);
    assert_eq!(host.blocks().len(), 0);
}

#[test]
fn snapshot_without_room_takes_older_files_before_held_blocks() {
    let mut host = host_after_days(2);
    let newest = host.snapshots[1];
    host.faults.snapshot = Some(PeerError::Full);
    change_a_row(&mut host);
    host.elapse(DAY);
    assert_eq!(host.run(Job::Snapshot), JobOutcome::Paused);
    assert_eq!(host.snapshots, [newest]);
    assert_eq!(host.find_problem(code::SNAPSHOT_FAILING), None);
    host.run(Job::Watch);
    host.run(Job::Queue);
    let summary = host.watch_report.clone().unwrap().notices.holds;
    assert_eq!((summary.since, summary.is_yielding), (Some(newest.at), true));
    assert_eq!(host.blocks().len(), 2, "the hold outlasts the file");
    let gap = host.run_flow(|cx| async move { offer::read_removed_until(&cx).await.unwrap() });
    assert!(gap >= Some(newest.at), "{gap:?}");

    assert_eq!(host.run(Job::Snapshot), JobOutcome::Failed);
    assert!(host.find_problem(code::SNAPSHOT_FAILING).is_some());
    host.run(Job::Queue);
    assert_eq!(host.snapshots, [newest]);
    assert_eq!(host.blocks(), [test_block(2).hash()].into());
}

#[test]
fn snapshot_without_room_in_its_own_directory_takes_no_held_blocks() {
    let mut host = host_after_days(2);
    host.view_mut().config.has_snapshots_dir = true;
    host.faults.snapshot = Some(PeerError::Full);
    change_a_row(&mut host);
    host.elapse(DAY);
    assert_eq!(host.run(Job::Snapshot), JobOutcome::Paused);
    assert_eq!(host.run(Job::Snapshot), JobOutcome::Failed);
    assert!(host.find_problem(code::SNAPSHOT_FAILING).is_some());
    host.run(Job::Queue);
    assert_eq!(host.blocks().len(), 2);
}

#[test]
fn snapshot_without_room_removes_no_file_during_an_undo() {
    let mut host = host_after_days(2);
    host.faults.snapshot = Some(PeerError::Full);
    host.faults.shortage.is_undo_running = true;
    assert_eq!(pass_time(&mut host, DAY), (2, 2));
    assert_eq!(host.snapshots.len(), 2);
}

#[test]
fn refused_writes_cost_a_snapshot_file_only_after_all_blocks_and_twenty_minutes() {
    let mut host = host_after_days(3);
    let snapshots = host.snapshots.clone();
    host.faults.shortage.bytes = u64::MAX;
    host.faults.shortage.refusing_for = Some(20 * MINUTE);
    host.run(Job::Snapshot);
    assert_eq!(host.snapshots, snapshots, "blocks are still parked");
    host.faults.shortage.refusing_for = Some(MINUTE);
    run_jobs(&mut host);
    assert_eq!(pass_time(&mut host, Duration::ZERO), (3, 0));
    host.faults.shortage.refusing_for = Some(20 * MINUTE);
    for first_left in [1, 2, 2] {
        assert_eq!(host.run(Job::Snapshot), JobOutcome::Done);
        assert_eq!(host.snapshots, snapshots[first_left..]);
    }
}

/// Returns the epoch of the request.
fn request_snapshot(host: &mut Host) -> u64 {
    host.run_flow(|cx| async move { offer::request(&cx).await.unwrap().unwrap() })
}

/// The numbers of the snapshots that an undo may read, and whether a request is open.
fn list_offers(host: &mut Host) -> (Vec<u64>, bool) {
    let (held, is_requested) =
        host.run_flow(|cx| async move { offer::list_offered(&cx).await.unwrap() });
    (held.iter().map(|snapshot| snapshot.number).collect(), is_requested)
}

#[test]
fn request_makes_a_snapshot_without_a_change_that_also_holds_later_blocks() {
    let mut host = host_with_objects(1);
    let epoch = request_snapshot(&mut host);
    assert!(list_offers(&mut host).1);
    assert_eq!(host.run(Job::Snapshot), JobOutcome::Done);
    let (numbers, is_requested) = list_offers(&mut host);
    assert_eq!((numbers.len(), is_requested), (2, false));
    assert!(numbers.iter().any(|number| *number > epoch), "{numbers:?} after {epoch}");
    host.put_data(POSITION, data_id(1), &list_blocks(1));
    drop_data(&mut host, data_id(1));
    assert_eq!(pass_time(&mut host, HOUR), (2, 40));
}

#[test]
fn request_without_room_removes_nothing() {
    let mut host = host_after_days(2);
    host.faults.snapshot = Some(PeerError::Full);
    request_snapshot(&mut host);
    assert_eq!(host.run(Job::Snapshot), JobOutcome::Done);
    assert_eq!(host.find_problem(code::SNAPSHOT_FAILING), None);
    assert_eq!(pass_time(&mut host, MINUTE), (2, 2));
    assert_eq!(host.snapshots.len(), 2);
    assert!(!list_offers(&mut host).1, "the request has ended");
}

/// The state of a stored hold that has a due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EarlierState {
    /// Also after the status had withdrawn the hold, which stored nothing.
    Holding,
    /// The row has `ended_at`, and the blocks still wait.
    Ended,
    /// The row has `ended_at`, and the blocks are due.
    Released,
}

/// A host with one deleted object, and the rows of a hold that has a due time.
fn host_with_unconverted_hold(state: EarlierState) -> Host {
    let mut host = host_with_objects(1);
    drop_data(&mut host, data_id(0));
    host.elapse(HOUR);
    let due = host.now.wall.after(DAY / 2);
    let mut ops = Vec::new();
    for (row_key, value) in host.store.rows(Table::Queue) {
        let job: QueueItem = table::decode(Table::Queue, value).unwrap();
        if state != EarlierState::Released && matches!(job, QueueItem::Reap { .. }) {
            ops.push(remove_op(Table::Queue, row_key.to_vec()));
            ops.push(Op::Enqueue { due, job });
        }
    }
    let row = meta::SNAPSHOT_HOLDS.at(key::daily_snapshot(host.snapshots[0].at));
    let value = host.store.get(Table::Meta, row.key()).unwrap().unwrap();
    let mut hold = row.decode(&value).unwrap();
    let daily = hold.daily.as_mut().unwrap();
    daily.due = due;
    daily.bytes = measure_blocks(&host);
    if state != EarlierState::Holding {
        daily.ended_at = Some(host.now.wall);
    }
    ops.push(row.set_op(&hold));
    host.apply_ops(ops);
    host
}

#[test]
fn blocks_of_an_unconverted_hold_are_parked_whichever_commit_fails() {
    for failing in 0..4 {
        let mut host = host_with_unconverted_hold(EarlierState::Holding);
        host.faults.commit = Some((failing, CommitFault::NotApplied(PeerError::TimedOut)));
        host.run(Job::Queue);
        host.faults.commit = None;
        assert_eq!(pass_time(&mut host, MINUTE), (1, 20), "commit {failing}");
        assert_eq!(run_jobs(&mut host).bytes, measure_blocks(&host), "commit {failing}");
        demand_percent(&mut host, 100);
        assert_eq!(host.blocks().len(), 0, "commit {failing}");
    }
}

#[test]
fn unconverted_hold_frees_its_blocks_at_once_when_holds_are_switched_off() {
    let mut host = host_with_unconverted_hold(EarlierState::Holding);
    host.view_mut().config.tuning.snapshot_hold = Duration::ZERO;
    run_jobs(&mut host);
    assert_eq!(pass_time(&mut host, MINUTE), (0, 0));
}

#[test]
fn unconverted_hold_that_has_ended_frees_its_blocks_and_is_replaced() {
    for state in [EarlierState::Ended, EarlierState::Released] {
        let mut host = host_with_unconverted_hold(state);
        let ended = host.snapshots[0];
        assert_eq!(host.run(Job::Queue), JobOutcome::Done);
        assert_eq!(host.blocks().len(), 0, "{state:?}");
        let row = host.store.get(Table::Meta, &key::daily_snapshot(ended.at)).unwrap();
        assert_eq!(row, None, "{state:?}");
        let offered = run_jobs(&mut host).offered;
        assert!(offered.len() == 1 && offered[0] > ended.at, "{state:?}: {offered:?}");
    }
}
