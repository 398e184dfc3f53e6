//! What a long pause keeps, and what a tight disk takes during a pause.

use mews_cluster::{
    node::{control, gossip::HoldSummary, status::NodeStatus},
    problem::{Subject, code},
};

use super::{
    daily_holds::{pass_time, run_jobs},
    pause::record_loss,
    snapshot::drop_data,
    tight_disks::measure_blocks,
    trashed_blocks::{host_with_holds_and_trash, list_block_numbers},
    *,
};
use crate::snapshot::offer::read_removed_until;

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// Two blocks under daily holds, and one in the trash.
const SPARED: [u64; 3] = [1, 2, 99];

fn write_block(host: &mut Host, number: u64) {
    host.put_data(POSITION, test_id(number), &[test_block(number)]);
}

/// Unlike a single jump, this lets the job `watch` see a queue that has caught up.
fn pass_days(host: &mut Host, days: u32) -> HoldSummary {
    for _ in 0..days {
        pass_time(host, DAY);
        run_jobs(host);
    }
    run_jobs(host)
}

/// A host that has just reported a loss. Block 10 is in use.
fn host_after_loss() -> Host {
    let mut host = host_with_holds_and_trash(2);
    write_block(&mut host, 10);
    record_loss(&mut host);
    run_jobs(&mut host);
    host
}

/// After the boundary, block 10 was deleted and parked, and block 11 went to the trash.
fn host_with_later_deletions() -> Host {
    let mut host = host_after_loss();
    pass_days(&mut host, 8);
    write_block(&mut host, 11);
    [10, 11].into_iter().for_each(|number| drop_data(&mut host, test_id(number)));
    pass_time(&mut host, HOUR);
    assert_eq!(list_block_numbers(&host), [1, 2, 10, 11, 99]);
    host
}

/// Runs the jobs after a new measurement of a disk that lacks more than all deleted data.
fn measure_tight_disk(host: &mut Host, is_refusing: bool) -> Vec<u64> {
    let shortage = &mut host.faults.shortage;
    shortage.bytes = u64::MAX;
    shortage.step = 1;
    shortage.available = Some(0);
    shortage.refusing_for = is_refusing.then_some(Duration::ZERO);
    shortage.is_outdated = false;
    run_jobs(host);
    run_jobs(host);
    list_block_numbers(host)
}

/// Keeps the disk tight until all later snapshots and blocks have had their turn, because a
/// measurement may end only one hold.
fn tighten_disk_until_settled(host: &mut Host) {
    for _ in 0..20 {
        measure_tight_disk(host, false);
    }
}

#[test]
fn tight_disk_takes_nothing_on_the_first_day() {
    let mut host = host_after_loss();
    // The quorum for this drop has returned only after the loss.
    pass_time(&mut host, 5 * HOUR);
    drop_data(&mut host, test_id(10));
    pass_time(&mut host, HOUR);
    assert_eq!(measure_tight_disk(&mut host, false), [1, 2, 10, 99]);
    pass_days(&mut host, 8);
    assert_eq!(measure_tight_disk(&mut host, false), [1, 2, 10, 99]);
}

#[test]
fn tight_disk_takes_only_later_blocks_and_snapshots() {
    let mut host = host_with_later_deletions();
    let before = host.snapshots.clone();
    for _ in 0..10 {
        measure_tight_disk(&mut host, false);
    }
    assert_eq!(list_block_numbers(&host), SPARED);
    assert_eq!(host.snapshots[..3], before[..3]);
    assert!(!host.snapshots.contains(&before[3]), "the first one after the boundary is extended");
    assert_eq!(run_jobs(&mut host).bytes, measure_blocks(&host), "the spared blocks still count");
}

#[test]
fn tight_disk_with_only_spared_blocks_promises_no_undo() {
    let mut host = host_with_later_deletions();
    assert!(run_jobs(&mut host).trash_since.is_some());
    for _ in 0..10 {
        measure_tight_disk(&mut host, false);
    }
    assert_eq!(list_block_numbers(&host), SPARED);
    let summary = run_jobs(&mut host);
    assert_eq!((summary.since, summary.trash_since), (None, None));
}

#[test]
fn budget_of_the_trash_evicts_only_later_blocks() {
    let mut host = host_with_later_deletions();
    host.faults.shortage.available = Some(0);
    run_jobs(&mut host);
    assert_eq!(list_block_numbers(&host), [1, 2, 10, 99]);
    assert_eq!(run_jobs(&mut host).bytes, measure_blocks(&host));
}

#[test]
fn refused_writes_take_spared_blocks_last_and_one_step_for_each_measurement() {
    let mut host = host_with_later_deletions();
    let spared = host.snapshots[..3].to_vec();
    assert_eq!(measure_tight_disk(&mut host, true), SPARED);
    assert!(host.snapshots.len() > 4, "the freed blocks may have ended the refusal");
    // Only the newest later snapshot stays.
    while host.snapshots.len() > 4 {
        assert_eq!(measure_tight_disk(&mut host, true), SPARED);
    }
    for left in [&[2, 99][..], &[99], &[]] {
        assert_eq!(measure_tight_disk(&mut host, true), left);
        assert_eq!(host.snapshots[..3], spared);
    }
    measure_tight_disk(&mut host, true);
    assert_eq!(host.snapshots[..2], spared[1..]);
}

#[test]
fn lasting_refusal_takes_later_snapshots_but_no_spared_block_before_a_new_measurement() {
    let mut host = host_with_later_deletions();
    measure_tight_disk(&mut host, true);
    assert!(host.faults.shortage.is_outdated && host.snapshots.len() > 4);
    host.faults.shortage.refusing_for = Some(Duration::from_secs(20));
    run_jobs(&mut host);
    run_jobs(&mut host);
    assert_eq!((host.snapshots.len(), list_block_numbers(&host)), (4, SPARED.to_vec()));
}

#[test]
fn new_loss_spares_the_deletions_after_the_former_boundary() {
    let mut host = host_with_later_deletions();
    record_loss(&mut host);
    assert_eq!(measure_tight_disk(&mut host, false), [1, 2, 10, 11, 99]);
    pass_days(&mut host, 2);
    assert_eq!(measure_tight_disk(&mut host, false), [1, 2, 10, 11, 99]);
}

#[test]
fn wrong_drop_on_the_fifth_day_of_a_pause_survives_until_the_twentieth() {
    for is_reported in [false, true] {
        let mut host = host_after_loss();
        pass_days(&mut host, 5);
        drop_data(&mut host, test_id(10));
        pass_time(&mut host, HOUR);
        if is_reported {
            let mut status = host.run_flow(|cx| async move { cx.ask(control::ReadStatus).await });
            let problems = vec![code::UNREADABLE_OBJECTS.report(Subject::Node, "Seen.")];
            let id = NodeId([77; 32]);
            status.nodes.push(NodeStatus { id, up: true, problems, ..NodeStatus::default() });
            host.status = Some(status);
        }
        pass_days(&mut host, 15);
        assert_eq!(list_block_numbers(&host), [1, 2, 10, 99], "{is_reported}");
        // Only the report moves the boundary past the drop, so that a tight disk spares it too.
        tighten_disk_until_settled(&mut host);
        assert_eq!(list_block_numbers(&host).contains(&10), is_reported);
    }
}

#[test]
fn tight_disk_frees_all_churn_of_a_long_pause_before_writes_are_refused() {
    let mut host = host_after_loss();
    let ample = host.faults.shortage;
    pass_days(&mut host, 3);
    for day in 1..=100_u64 {
        let number = 100 + day;
        write_block(&mut host, number);
        pass_days(&mut host, 1);
        drop_data(&mut host, test_id(number));
        pass_time(&mut host, HOUR);
        assert!(host.snapshots.len() <= 20, "day {day}: {:?}", host.snapshots);
        if day.is_multiple_of(50) {
            assert_eq!(host.blocks().len(), 4 + 50, "nothing has expired by day {day}");
            tighten_disk_until_settled(&mut host);
            assert_eq!(list_block_numbers(&host), [1, 2, 10, 99], "day {day}");
            assert_eq!(host.blocks().len(), 4, "day {day}");
            host.faults.shortage = ample;
        }
    }
}

#[test]
fn snapshot_without_room_removes_only_later_ones_and_then_fails() {
    let mut host = host_with_later_deletions();
    let spared = host.snapshots[..3].to_vec();
    host.faults.snapshot = Some(PeerError::Full);
    pass_time(&mut host, DAY);
    for _ in 0..20 {
        run_jobs(&mut host);
    }
    assert_eq!(host.snapshots[..host.snapshots.len() - 1], spared);
    assert_eq!(list_block_numbers(&host), SPARED);
    assert!(host.find_problem(code::SNAPSHOT_FAILING).is_some());
}

#[test]
fn pause_of_100_days_keeps_all_blocks_but_only_14_later_snapshots() {
    let mut host = host_after_loss();
    pass_days(&mut host, 3);
    // Only snapshots after the boundary have this block.
    write_block(&mut host, 11);
    pass_days(&mut host, 2);
    drop_data(&mut host, test_id(11));
    let spared = host.snapshots[..3].to_vec();
    let summary = pass_days(&mut host, 95);
    assert_eq!(list_block_numbers(&host), [1, 2, 10, 11, 99]);
    assert_eq!(host.snapshots[..3], spared);
    assert_eq!(host.snapshots.len(), 3 + 14);
    let gap = host.run_flow(|cx| async move { read_removed_until(&cx).await.unwrap() });
    assert!(gap >= Some(host.snapshots[3].at), "{gap:?}");
    assert_eq!(summary.since, Some(host.snapshots[3].at));
    assert_eq!(summary.trash_since, gap);
    assert!(!summary.is_yielding);
    drop_data(&mut host, test_id(10));
    pass_time(&mut host, HOUR);
    assert_eq!(run_jobs(&mut host).bytes, measure_blocks(&host));

    host.run_flow(|cx| async move { watch::confirm_loss(&cx).await.unwrap() });
    pass_days(&mut host, 7);
    assert_eq!(host.blocks(), BTreeSet::new());
}

#[test]
fn pause_removes_no_snapshot_within_the_undo_period() {
    let mut host = host_after_loss();
    host.view_mut().config.tuning.snapshot_hold = 31 * DAY;
    assert_eq!(pass_days(&mut host, 20).offered.len(), 22);
}
