//! Snapshots of the metadata: their retention, and their hold on dropped blocks.

use mews_cluster::effect::SnapshotId;
use mews_core::testing::{START, YEAR};
use mews_store::{
    DAMAGED_COUNT_KEY, Writer,
    snapshots::{self, HoldRow, OwnSnapshot},
};

use super::*;
use crate::{
    gc::blocks::hold::{self, Reach},
    pacing::run_concurrently,
    watch::holds::review_holds,
};

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

fn snapshotting_host(seed: u8) -> Host {
    let mut host = super::bare_host(seed);
    host.view_mut().config.snapshot_interval = Some(DAY);
    host.view_mut().config.tuning.daily_snapshot = false;
    host
}

/// It keeps one daily snapshot.
fn host_without_holds(seed: u8) -> Host {
    let mut host = super::bare_host(seed);
    host.view_mut().config.tuning.snapshot_hold = Duration::ZERO;
    host
}

fn take_explicit(host: &mut Host) -> SnapshotId {
    host.run_flow(|cx| async move { crate::snapshot::take(&cx, false).await.unwrap() })
}

/// Returns the names of the snapshots that this has removed.
fn set_variable(host: &mut Host, variable: variables::Variable, value: &str) -> Vec<SnapshotId> {
    let mut tuning = host.view.config.tuning;
    variable.set_in(&mut tuning, value).unwrap();
    let removed = host.run_flow(move |cx| async move {
        crate::snapshot::apply_settings(&cx, tuning).await.unwrap()
    });
    host.view_mut().config.tuning = tuning;
    removed
}

fn run_queue_after(host: &mut Host, time: Duration) -> BTreeSet<Hash> {
    host.elapse(time);
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    host.blocks()
}

/// Adds a replicated row, so that the next day gets its snapshot.
pub(super) fn change_a_row(host: &mut Host) {
    let name = format!("changed {}", host.count(Table::Object));
    let row = ObjectRow::new(test_id(1), Content::Marker);
    let row_key = key::object(mews_base::id::BucketId([5; 16]), 0, name.as_bytes());
    host.apply_ops(vec![Op::merge(row_key, &row)]);
}

/// Returns the daily snapshots after a change and the run.
fn run_job_after(host: &mut Host, time: Duration) -> Vec<SnapshotId> {
    change_a_row(host);
    host.elapse(time);
    assert_eq!(host.run(Job::Snapshot), JobOutcome::Done);
    // Ends the holds that are over, and removes their snapshots.
    host.run_flow(|cx| async move {
        let review = review_holds(&cx, gc::pause::OwnFindings::default()).await.unwrap();
        review.end_withdrawn(&cx).await.unwrap();
    });
    assert_eq!(host.run(Job::Snapshot), JobOutcome::Done);
    host.snapshots.iter().copied().filter(|id| id.is_daily).collect()
}

pub(super) fn drop_data(host: &mut Host, data: VersionId) {
    host.apply_ops(vec![drop_data_op(host.now.wall, data)]);
    host.run(Job::Queue);
}

#[test]
fn snapshot_holds_dropped_blocks_until_its_hold_expires() {
    let mut host = snapshotting_host(1);
    for n in [1, 2] {
        host.put_data(POSITION, test_id(n), &[test_block(n)]);
    }
    drop_data(&mut host, test_id(1));
    host.elapse(2 * HOUR);
    assert_eq!(host.run(Job::Snapshot), JobOutcome::Done);
    assert_eq!(host.snapshots.len(), 1);
    drop_data(&mut host, test_id(2));
    host.elapse(DAY);
    host.run(Job::Queue);
    assert_eq!(host.blocks(), [test_block(2).hash()].into(), "the first was dropped before it");
    // One that was made after the block was dropped does not keep it any longer.
    assert_eq!(host.run(Job::Snapshot), JobOutcome::Done);
    host.elapse(2 * DAY - HOUR);
    host.run(Job::Queue);
    assert_eq!(host.blocks(), [test_block(2).hash()].into(), "the hold is three days");
    host.elapse(2 * HOUR);
    host.run(Job::Queue);
    assert_eq!(host.blocks(), BTreeSet::new());
    assert_eq!(host.count(Table::Queue), 0, "nothing is put off any more");
}

#[test]
fn removed_snapshot_holds_no_blocks() {
    let mut host = snapshotting_host(2);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    host.run(Job::Snapshot);
    drop_data(&mut host, test_id(1));
    host.view_mut().config.tuning.snapshots_kept = 1;
    host.elapse(DAY + HOUR);
    host.run(Job::Snapshot);
    assert_eq!(host.snapshots.len(), 1);
    host.view_mut().config.tuning.snapshot_hold = Duration::ZERO;
    host.run(Job::Queue);
    assert_eq!(host.blocks(), BTreeSet::new());
}

#[test]
fn snapshots_are_taken_on_schedule_and_oldest_are_removed() {
    let mut host = snapshotting_host(3);
    for _ in 0..10 {
        assert_eq!(host.run(Job::Snapshot), JobOutcome::Done);
        host.elapse(DAY / 2);
    }
    let made: Vec<Timestamp> = host.snapshots.iter().map(|id| id.at).collect();
    assert_eq!(made.len(), 2, "{made:?}");
    assert_eq!(made[1].0 - made[0].0, u64::try_from(DAY.as_millis()).unwrap());
    let prefix = b"snapshot/".to_vec();
    let mut cursor = host.store.cursor(Table::Meta, &prefix, None).unwrap();
    let mut rows = 0;
    while cursor.advance().unwrap() && cursor.key().starts_with(&prefix) {
        rows += 1;
    }
    assert_eq!(rows, 2, "a row for each");
}

#[test]
fn the_snapshot_of_an_upgrade_holds_blocks_while_later_ones_are_removed() {
    let mut host = snapshotting_host(4);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    let hold = meta::SNAPSHOT_HOLDS
        .at(key::upgrade_snapshot(host.now.wall))
        .set_op(&HoldRow::new(0, host.now.wall));
    host.apply_ops(vec![hold, meta::SNAPSHOT_EPOCH.set_op(&1)]);
    drop_data(&mut host, test_id(1));
    host.view_mut().config.tuning.snapshots_kept = 1;
    for _ in 0..2 {
        host.elapse(DAY);
        host.run(Job::Snapshot);
        host.run(Job::Queue);
    }
    assert_eq!(host.blocks(), [test_block(1).hash()].into());
    host.elapse(DAY + HOUR);
    host.run(Job::Queue);
    assert_eq!(host.blocks(), BTreeSet::new());
}

#[test]
fn snapshot_holds_no_block_that_was_written_after_it() {
    let mut host = bare_host(5);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    take_explicit(&mut host);
    // The first block is shared with the object in the snapshot.
    host.put_data(POSITION, test_id(2), &[test_block(1), test_block(2)]);
    drop_data(&mut host, test_id(1));
    drop_data(&mut host, test_id(2));
    assert_eq!(run_queue_after(&mut host, DELAYS.block * 2), [test_block(1).hash()].into());
}

#[test]
fn held_blocks_are_released_when_the_hold_or_the_number_of_snapshots_is_lowered() {
    use variables::Variable::{SnapshotHold, SnapshotsKept};
    for (variable, value, removed) in [(SnapshotHold, "0s", 0), (SnapshotsKept, "0", 1)] {
        let mut host = bare_host(6);
        host.put_data(POSITION, test_id(1), &[test_block(1)]);
        take_explicit(&mut host);
        drop_data(&mut host, test_id(1));
        assert_eq!(run_queue_after(&mut host, 2 * DAY).len(), 1);
        assert_eq!(set_variable(&mut host, variable, value).len(), removed);
        assert_eq!(run_queue_after(&mut host, HOUR), BTreeSet::new(), "{variable:?}");
    }
}

#[test]
fn daily_snapshot_is_made_by_default_until_it_is_switched_off() {
    let mut host = bare_host(7);
    let first = run_job_after(&mut host, Duration::ZERO);
    assert_eq!(run_job_after(&mut host, DAY - HOUR), first);
    let both = run_job_after(&mut host, HOUR);
    assert_eq!((first.len(), both.len()), (1, 2));
    assert_eq!(set_variable(&mut host, variables::Variable::DailySnapshot, "off"), both);
    assert_eq!(run_job_after(&mut host, 2 * DAY), []);
}

#[test]
fn daily_and_explicit_snapshots_do_not_replace_each_other() {
    let mut host = host_without_holds(8);
    let daily = run_job_after(&mut host, Duration::ZERO);
    let explicit = [(); 3].map(|()| take_explicit(&mut host));
    assert_eq!(host.snapshots, [&daily[..], &explicit[1..]].concat());
    (0..3).for_each(|_| drop(run_job_after(&mut host, DAY)));
    assert_eq!(host.snapshots[..2], explicit[1..]);
}

#[test]
fn new_or_restored_database_keeps_the_snapshots_of_the_lost_one() {
    for is_restored in [false, true] {
        let mut host = host_without_holds(9);
        run_job_after(&mut host, Duration::ZERO);
        take_explicit(&mut host);
        let lost = host.snapshots.clone();
        if is_restored {
            let copied = meta::OWN_SNAPSHOTS.set_op(&Vec::<OwnSnapshot>::new());
            host.apply_ops(vec![copied]);
        } else {
            host.store = bare_host(9).store;
        }
        for _ in 0..4 {
            run_job_after(&mut host, DAY);
            take_explicit(&mut host);
        }
        assert_eq!(set_variable(&mut host, variables::Variable::SnapshotsKept, "0").len(), 3);
        assert_eq!(host.snapshots, lost);
    }
}

#[test]
fn snapshot_with_an_empty_hold_row_holds_blocks_and_is_rotated() {
    let mut host = bare_host(10);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    host.snapshots.push(SnapshotId { at: START, is_daily: false });
    host.apply_ops(vec![merge_op(Table::Meta, key::snapshot(START), table::encode(&()))]);
    drop_data(&mut host, test_id(1));
    assert_eq!(run_queue_after(&mut host, HOUR).len(), 1);
    let later = [(); 2].map(|()| take_explicit(&mut host));
    assert_eq!(host.snapshots, later);
}

fn list_offered(host: &mut Host) -> Vec<SnapshotId> {
    let (held, _) =
        host.run_flow(|cx| async move { crate::snapshot::offer::list_offered(&cx).await.unwrap() });
    held.iter().map(|held| held.id).collect()
}

#[test]
fn snapshot_is_forgotten_only_after_a_complete_listing() {
    let mut host = super::bare_host(14);
    let first = take_explicit(&mut host);
    host.faults.hidden_snapshots = vec![first];
    let second = take_explicit(&mut host);
    assert_eq!(list_offered(&mut host), [first, second]);

    // An empty disk replaces the missing one.
    host.faults.hidden_snapshots.clear();
    host.snapshots.retain(|id| *id != first);
    let third = take_explicit(&mut host);
    assert_eq!(list_offered(&mut host), [second, third]);
}

#[test]
fn missing_disk_stops_no_rotation_and_loses_its_old_snapshot_when_it_returns() {
    let mut host = super::bare_host(15);
    let first = run_job_after(&mut host, DAY)[0];
    host.faults.hidden_snapshots = vec![first];
    let second = run_job_after(&mut host, DAY)[1];
    assert_eq!(list_offered(&mut host), [first, second]);
    for _ in 0..7 {
        run_job_after(&mut host, DAY);
    }
    assert!(!list_offered(&mut host).contains(&first), "its hold has ended");
    assert!(host.snapshots.contains(&first) && !host.snapshots.contains(&second));
    host.faults.hidden_snapshots.clear();
    assert!(!run_job_after(&mut host, HOUR).contains(&first));
}

#[test]
fn snapshots_from_before_damaged_rows_are_kept_up_to_a_bound() {
    let mut host = super::bare_host(11);
    for _ in 0..4 {
        run_job_after(&mut host, DAY);
    }
    let sound = run_job_after(&mut host, DAY);
    assert_eq!(sound.len(), 5);
    host.store.put(Table::Meta, DAMAGED_COUNT_KEY, &table::encode(&1_u64)).unwrap();
    for _ in 0..12 {
        let daily = run_job_after(&mut host, DAY);
        assert!(daily.starts_with(&sound) && daily.len() <= 13, "{daily:?}");
    }
}

#[test]
fn a_salvage_keeps_blocks_and_earlier_snapshots_until_its_loss_is_confirmed() {
    let mut host = host_without_holds(21);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    let earlier = run_job_after(&mut host, Duration::ZERO)[0];
    let salvage = snapshots::SalvageRow { snapshots: vec![earlier.at], ..Default::default() };
    let loss = facts::loss::record_loss(host.now.wall, "a part of the database was unreadable");
    host.apply_ops(vec![meta::SALVAGED.set_op(&salvage), loss]);
    drop_data(&mut host, test_id(1));
    for _ in 0..3 {
        host.run(Job::Watch);
        let daily = run_job_after(&mut host, DAY);
        assert_eq!((daily.len(), daily[0]), (2, earlier));
        assert_eq!(run_queue_after(&mut host, HOUR).len(), 1);
    }
    host.run_flow(|cx| async move { watch::confirm_loss(&cx).await.unwrap() });
    host.run(Job::Watch);
    assert_eq!(run_queue_after(&mut host, HOUR), BTreeSet::new());
    assert_eq!(run_job_after(&mut host, DAY).len(), 1);
}

#[test]
fn a_salvage_ends_with_a_recovery_that_finds_no_loss() {
    let mut host = bare_host(22);
    host.apply_ops(vec![meta::SALVAGED.set_op(&snapshots::SalvageRow::default())]);
    for is_recovering in [true, false] {
        host.view_mut().recovering = is_recovering;
        host.run(Job::Watch);
        let row = host.store.get(Table::Meta, snapshots::SALVAGED_KEY).unwrap();
        assert_eq!(row.is_some(), is_recovering);
    }
}

#[test]
fn snapshots_are_made_and_rotated_in_order_after_a_wrong_clock() {
    for wrong in [START.after(YEAR), START.before(YEAR)] {
        let mut host = host_without_holds(12);
        host.set_date(wrong);
        let misdated = run_job_after(&mut host, Duration::ZERO);
        let [_, second] = [(); 2].map(|()| take_explicit(&mut host));
        host.set_date(START);
        let third = take_explicit(&mut host);
        assert_eq!(host.snapshots, [misdated[0], second, third]);
        let daily = run_job_after(&mut host, Duration::ZERO);
        assert!(daily.len() == 1 && daily != misdated, "{daily:?}");
        assert_eq!(run_job_after(&mut host, HOUR), daily, "the next one is due in a day");
    }
}

#[test]
fn snapshot_from_a_wrong_clock_holds_its_blocks_for_three_days() {
    for wrong in [START.after(YEAR), START.before(YEAR)] {
        let mut host = bare_host(13);
        host.view_mut().trusted_clock =
            Some(mews_cluster::view::PeerClock::new(START, host.now.mono));
        host.set_date(wrong);
        host.put_data(POSITION, test_id(1), &[test_block(1)]);
        take_explicit(&mut host);
        host.set_date(START);
        drop_data(&mut host, test_id(1));
        assert_eq!(run_queue_after(&mut host, HOUR).len(), 1, "{wrong:?}");
        assert_eq!(run_queue_after(&mut host, 2 * DAY).len(), 1, "{wrong:?}");
        assert_eq!(run_queue_after(&mut host, DAY + HOUR).len(), 0, "{wrong:?}");
    }
}

#[test]
fn failing_snapshot_is_a_problem_and_replaces_no_earlier_one() {
    let mut host = host_without_holds(14);
    let first = run_job_after(&mut host, Duration::ZERO);
    host.faults.snapshot = Some(PeerError::Disk("not enough space".to_owned()));
    change_a_row(&mut host);
    host.elapse(DAY);
    assert_eq!((host.run(Job::Snapshot), &host.snapshots), (JobOutcome::Failed, &first));
    let text = host.find_problem(mews_cluster::problem::code::SNAPSHOT_FAILING).expect("a problem");
    assert!(text.contains("daily metadata snapshot"), "{text}");
    assert!(text.contains("not enough space"), "{text}");
    host.faults.snapshot = None;
    assert_ne!(run_job_after(&mut host, Duration::ZERO), first);
    assert_eq!(host.find_problem(mews_cluster::problem::code::SNAPSHOT_FAILING), None);
}

#[test]
fn overlapping_snapshots_each_raise_the_epoch() {
    let mut host = super::bare_host(1);
    let epochs = host.run_flow(|cx| async move {
        let ids = [true, false].map(|is_daily| SnapshotId { at: cx.own_time().date(), is_daily });
        run_concurrently(2, Vec::from(ids.map(|id| hold::begin(&cx, id)))).await.unwrap();
        let after_beginning = hold::read_epoch(&cx).await.unwrap();
        let ends = ids.map(|id| hold::finish(&cx, id, Reach::EndOfCopy));
        run_concurrently(2, Vec::from(ends)).await.unwrap();
        [after_beginning, hold::read_epoch(&cx).await.unwrap()]
    });
    assert_eq!(epochs, [2, 4]);
}
