//! Daily snapshots whose files are lost, damaged, or on a missing disk.

use mews_cluster::{node::gossip::HoldSummary, problem::code::SNAPSHOT_FAILING};
use mews_store::block::status::DiskState;

use super::{
    daily_holds::{host_after_days, run_jobs},
    *,
};
use crate::snapshot::offer::{read_removed_until, request};

const MINUTE: Duration = Duration::from_mins(1);

/// It has the snapshots of two days, and a trash.
fn create_host() -> Host {
    let mut host = host_after_days(2);
    pass_minute(&mut host);
    host
}

fn pass_minute(host: &mut Host) -> HoldSummary {
    host.elapse(MINUTE);
    assert_eq!(host.run(Job::Watch), JobOutcome::Done);
    assert_eq!(host.run(Job::Trash), JobOutcome::Done);
    run_jobs(host)
}

/// Lets the node check its files, as after a start.
fn change_disk(host: &mut Host) -> HoldSummary {
    host.view_mut().dir_changes += 1;
    pass_minute(host)
}

/// Flows see nothing that jobs remember, because the host's jobs are from another build of this
/// crate.
fn read_stored_gap(host: &mut Host) -> Option<Timestamp> {
    host.run_flow(|cx| async move { read_removed_until(&cx).await.unwrap() })
}

/// Takes the snapshots of three undos that overwrite objects.
fn prepare_three_undos(host: &mut Host) {
    let before = host.snapshots.len();
    for _ in 0..3 {
        host.run_flow(|cx| async move { request(&cx).await.unwrap() });
        pass_minute(host);
    }
    assert_eq!(host.snapshots.len(), before + 3);
}

#[test]
fn lost_or_damaged_snapshot_is_replaced_once_and_leaves_a_gap() {
    for is_damaged in [false, true] {
        let mut host = create_host();
        if is_damaged {
            host.snapshot_rows.remove(&host.snapshots[1]);
        } else {
            host.snapshots.pop();
        }
        change_disk(&mut host);
        let replaced_at = Some(host.now.wall);
        let summary = change_disk(&mut host);
        assert_eq!(host.snapshots.last().map(|id| id.at), replaced_at);
        assert_eq!([summary.since, summary.trash_since], [replaced_at; 2]);
        assert_eq!(read_stored_gap(&mut host), replaced_at);
        assert!(!summary.is_yielding, "the status must not blame a full disk");
        assert_eq!(host.blocks().len(), 2, "the snapshots of other nodes may need them");
    }
}

#[test]
fn snapshot_that_fails_only_one_read_leaves_no_gap() {
    let mut host = create_host();
    let newest = host.snapshots[1];
    let rows = host.snapshot_rows.remove(&newest).unwrap();
    host.view_mut().dir_changes += 1;
    host.elapse(MINUTE);
    host.run(Job::Watch);
    host.snapshot_rows.insert(newest, rows);
    run_jobs(&mut host);
    assert_eq!(host.snapshots.len(), 3, "the failed read has caused a replacement");
    assert_eq!(read_stored_gap(&mut host), None);
}

#[test]
fn sleeping_disk_is_not_checked_until_an_undo_wakes_it() {
    let mut host = create_host();
    host.snapshots.clear();
    pass_minute(&mut host);
    assert_eq!(host.snapshots, []);
    host.faults.shortage.is_undo_running = true;
    pass_minute(&mut host);
    assert_eq!(host.snapshots.len(), 1);
}

#[test]
fn disk_that_damages_each_snapshot_gets_only_two_replacements() {
    let mut host = create_host();
    let before = host.snapshots.len();
    for _ in 0..10 {
        host.snapshot_rows.clear();
        change_disk(&mut host);
    }
    assert_eq!(host.snapshots.len(), before + 2);
    let summary = pass_minute(&mut host);
    assert_eq!([summary.since, summary.trash_since], [None; 2]);
}

#[test]
fn snapshots_that_are_lost_together_count_as_one_loss() {
    let mut host = create_host();
    for loss in 1..=2 {
        prepare_three_undos(&mut host);
        host.snapshots.clear();
        change_disk(&mut host);
        let replaced_at = Some(host.now.wall);
        let summary = pass_minute(&mut host);
        assert_eq!(host.snapshots.len(), 1, "loss {loss}");
        assert_eq!([summary.since, summary.trash_since], [replaced_at; 2]);
        assert_eq!(read_stored_gap(&mut host), replaced_at, "earlier deletions have a gap");
    }
    prepare_three_undos(&mut host);
    host.snapshots.clear();
    change_disk(&mut host);
    assert_eq!(host.snapshots, [], "the third loss of a day gets no replacement");
}

#[test]
fn losses_are_limited_although_a_missing_disk_leaves_them_unproven() {
    let mut host = create_host();
    prepare_three_undos(&mut host);
    let before = host.snapshots.len();
    for _ in 0..10 {
        host.faults.hidden_snapshots = host.snapshots.clone();
        change_disk(&mut host);
    }
    assert_eq!(host.snapshots.len(), before + 2);
}

#[test]
fn replacement_on_a_full_disk_is_a_problem_and_evicts_nothing() {
    let mut host = create_host();
    let before = host.snapshots.clone();
    host.snapshot_rows.remove(&before[1]);
    host.faults.snapshot = Some(PeerError::Full);
    change_disk(&mut host);
    assert_eq!(host.run(Job::Snapshot), JobOutcome::Failed, "the job backs off");
    assert!(host.find_problem(SNAPSHOT_FAILING).is_some());
    assert_eq!((&host.snapshots, host.blocks().len()), (&before, 2));
    host.run(Job::Watch);
    let switch =
        host.run_flow(|cx| async move { meta::TRASH_SWITCH.read_sound(&cx).await.unwrap() });
    assert_eq!(switch.unwrap().keeps_from, Timestamp(0), "the trash keeps old rows, too");
    host.faults.snapshot = None;
    assert_eq!(pass_minute(&mut host).since, Some(host.now.wall));
}

#[test]
fn missing_disk_gets_one_attempt_and_leaves_no_gap_when_it_returns() {
    let mut host = create_host();
    let promised = pass_minute(&mut host);
    host.faults.hidden_snapshots = host.snapshots.clone();
    host.faults.disk_states = vec![DiskState::Missing];
    host.faults.snapshot = Some(PeerError::Disk("it is not mounted".to_owned()));
    assert_eq!(pass_minute(&mut host).trash_since, None);
    assert_eq!(host.find_problem(SNAPSHOT_FAILING), None, "the disk has its own problem");
    host.faults.snapshot = None;
    pass_minute(&mut host);

    host.faults.hidden_snapshots.clear();
    host.faults.disk_states = vec![DiskState::Ok];
    assert_eq!(pass_minute(&mut host), promised);
    assert_eq!(read_stored_gap(&mut host), None);
}
