//! The holds of daily snapshots: what they keep, and when they end.

use mews_cluster::node::gossip::HoldSummary;
use mews_core::testing::{CommitFault, YEAR};

use super::{
    snapshot::{change_a_row, drop_data},
    *,
};

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// A host with a daily snapshot for each of these days. The block with the number of a day was
/// deleted after its snapshot.
pub(super) fn host_after_days(days: u8) -> Host {
    let mut host = bare_host(1);
    for day in 1..=days {
        host.put_data(POSITION, test_id(day.into()), &[test_block(day.into())]);
        run_jobs(&mut host);
        drop_data(&mut host, test_id(day.into()));
        pass_time(&mut host, HOUR);
        host.elapse(if day < days { DAY - HOUR } else { Duration::ZERO });
    }
    host
}

pub(super) fn run_jobs(host: &mut Host) -> HoldSummary {
    for job in [Job::Snapshot, Job::Watch, Job::Watch, Job::Queue] {
        host.run(job);
    }
    host.watch_report.clone().unwrap().notices.holds
}

/// Returns the numbers of offered snapshots and of blocks, after a change.
pub(super) fn pass_time(host: &mut Host, time: Duration) -> (usize, usize) {
    change_a_row(host);
    host.elapse(time);
    (run_jobs(host).offered.len(), host.blocks().len())
}

#[test]
fn daily_snapshot_holds_until_four_days_after_the_next_one_however_late_that_is() {
    let mut host = host_after_days(1);
    let first = host.snapshots[0];
    let size = host.files.run_chore(
        &mews_store::block::chore::BlockChore::Measure(host.blocks().into_iter().collect()),
        &|_| Ok(false),
    );
    host.faults.snapshot = Some(PeerError::Disk("it fails".to_owned()));
    for _ in 0..5 {
        assert_eq!(pass_time(&mut host, DAY), (1, 1), "the newest always holds");
    }
    let summary = run_jobs(&mut host);
    assert_eq!(summary.since, Some(first.at));
    assert_eq!(size, Ok(mews_store::block::chore::ChoreReport::Bytes(summary.bytes)));
    host.faults.snapshot = None;
    assert_eq!(pass_time(&mut host, HOUR), (2, 1));
    for offered in 3..=5 {
        assert_eq!(pass_time(&mut host, DAY), (offered, 1));
    }
    assert_eq!(pass_time(&mut host, DAY - HOUR), (5, 1));
    assert_eq!(pass_time(&mut host, 2 * HOUR), (5, 0));
    run_jobs(&mut host);
    assert!(!host.snapshots.contains(&first), "{:?}", host.snapshots);
}

#[test]
fn hold_of_zero_frees_all_blocks_whichever_commit_fails() {
    for failing in 0..8 {
        let mut host = host_after_days(2);
        host.view_mut().config.tuning.snapshot_hold = Duration::ZERO;
        host.faults.commit = Some((failing, CommitFault::NotApplied(PeerError::TimedOut)));
        run_jobs(&mut host);
        host.faults.commit = None;
        pass_time(&mut host, MINUTE);
        assert_eq!(pass_time(&mut host, MINUTE), (0, 0), "commit {failing}");
    }
}

#[test]
fn clock_that_jumps_ahead_ends_no_hold() {
    let mut host = host_after_days(2);
    let right = host.now.wall;
    host.set_date(right.after(YEAR));
    assert_eq!(pass_time(&mut host, HOUR), (3, 2));
    host.set_date(right.after(HOUR));
    assert_eq!(pass_time(&mut host, HOUR).1, 2);
    for _ in 0..6 {
        pass_time(&mut host, DAY);
    }
    assert_eq!(host.blocks(), BTreeSet::new());
}

#[test]
fn earlier_deletion_of_the_same_bytes_takes_no_block_from_a_snapshot() {
    for steps in 0.. {
        let mut host = bare_host(1);
        host.put_data(POSITION, test_id(1), &[test_block(1)]);
        drop_data(&mut host, test_id(1));
        host.put_data(POSITION, test_id(2), &[test_block(1)]);
        host.run(Job::Snapshot);
        host.elapse(HOUR);
        let (task, _) = create_task(Job::Queue, host.view.clone(), host.seed.child());
        let mut queue = host.start_task(task);
        let is_running = (0..steps).all(|_| queue.step(&mut host));
        drop_data(&mut host, test_id(2));
        while queue.step(&mut host) {}
        assert_eq!(pass_time(&mut host, HOUR), (1, 1), "dropped after {steps} steps");
        if !is_running {
            break;
        }
    }
}
