//! Daily holds and the trash do not expire while data is in doubt.

use mews_cluster::{
    node::{control, gossip::PauseSummary, status::NodeStatus},
    problem::{Subject, code},
};

use super::{
    daily_holds::{pass_time, run_jobs},
    trashed_blocks::{host_with_holds_and_trash, list_block_numbers},
    *,
};
use crate::variables::{Variable, adopt_shared_values, set, share_value};

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// Two blocks under daily holds, and one in the trash.
const ALL_BLOCKS: [u64; 3] = [1, 2, 99];

pub(super) fn record_loss(host: &mut Host) {
    host.apply_ops(vec![facts::loss::record_loss(host.now.wall, "a disk has failed")]);
}

/// Returns the blocks that are left.
fn pass_days(host: &mut Host, days: u32) -> Vec<u64> {
    for _ in 0..days {
        pass_time(host, DAY);
    }
    list_block_numbers(host)
}

/// All of its blocks would have expired without the loss, which it has reported for eight days.
fn host_with_overdue_blocks() -> Host {
    let mut host = host_with_holds_and_trash(2);
    record_loss(&mut host);
    run_jobs(&mut host);
    assert_eq!(pass_days(&mut host, 8), ALL_BLOCKS);
    host
}

fn set_hold(host: &mut Host, value: &'static str) {
    host.run_flow(move |cx| async move { set(&cx, Variable::SnapshotHold, value).await.unwrap() });
    pass_time(host, MINUTE);
}

#[test]
fn loss_keeps_holds_and_trash_until_a_day_after_its_acceptance() {
    let mut host = host_with_overdue_blocks();
    let summary = run_jobs(&mut host);
    assert_eq!(summary.offered.len(), 10);
    assert!(summary.trash_since.unwrap() < host.now.wall.before(8 * DAY), "{summary:?}");
    host.run_flow(|cx| async move { watch::confirm_loss(&cx).await.unwrap() });
    let pause = run_jobs(&mut host).pause.unwrap();
    assert_eq!(pause.problem.as_deref(), Some("data-loss"));
    assert_eq!(pause.until.unwrap().seconds() / 60, host.now.wall.after(DAY).seconds() / 60);
    assert_eq!(pass_time(&mut host, 23 * HOUR).1, 3);
    assert_eq!(pass_time(&mut host, 2 * HOUR).1, 0);
    let summary = run_jobs(&mut host);
    assert_eq!((summary.pause, summary.stopped_at), (None, None));
}

#[test]
fn nothing_expires_by_a_time_at_which_nobody_has_looked_for_doubts() {
    let mut host = host_with_holds_and_trash(2);
    host.elapse(7 * DAY);
    host.run(Job::Queue);
    assert_eq!(list_block_numbers(&host), ALL_BLOCKS);
    record_loss(&mut host);
    assert_eq!(pass_time(&mut host, MINUTE).1, 3);
}

#[test]
fn outage_before_the_check_of_a_recovery_keeps_deleted_data_for_a_day_after_the_check() {
    // The last snapshot before the outage holds one block for four more days.
    for (has_checked_in_time, blocks_left) in [(true, 1), (false, 3)] {
        let mut host = host_with_holds_and_trash(2);
        let check = |host: &mut Host| {
            host.run(Job::Watch);
            while host.run(Job::Repair) == JobOutcome::Paused {}
        };
        check(&mut host);
        host.apply_ops(vec![facts::recheck::LAST_RECOVERY_ROW.set_op(&host.now.wall)]);
        if has_checked_in_time {
            host.elapse(2 * HOUR);
            check(&mut host);
        }
        host.elapse(7 * DAY);
        check(&mut host);
        assert_eq!(pass_time(&mut host, MINUTE).1, blocks_left);
        assert_eq!(pass_time(&mut host, DAY + HOUR).1, 1);
    }
}

#[test]
fn doubt_or_recovery_of_another_node_keeps_deleted_data() {
    type Report = fn(&mut NodeStatus, Timestamp);
    let reports: [Report; 4] = [
        |peer, _| peer.problems = vec![code::UNREADABLE_OBJECTS.report(Subject::Node, "Seen.")],
        |peer, _| peer.unconfirmed_rows = 1,
        |peer, _| peer.recovering = true,
        |peer, now| {
            let until = Some(now.after(10 * DAY));
            peer.notices.holds.pause = Some(PauseSummary { until, problem: None });
        },
    ];
    for (index, report) in reports.into_iter().enumerate() {
        let mut host = host_with_holds_and_trash(2);
        let mut status = host.run_flow(|cx| async move { cx.ask(control::ReadStatus).await });
        let mut peer = NodeStatus { id: NodeId([77; 32]), up: true, ..NodeStatus::default() };
        report(&mut peer, host.now.wall);
        status.nodes.push(peer);
        host.status = Some(status);
        assert_eq!(pass_days(&mut host, 8), ALL_BLOCKS, "report {index}");
        host.status = None;
        // The peer may not have reported the outcome of its recovery yet.
        if index == 2 {
            assert_eq!(pass_time(&mut host, Duration::from_secs(5)).1, 3);
            host.elapse(MINUTE);
        }
        run_jobs(&mut host);
        assert_eq!(pass_time(&mut host, DAY + HOUR).1, 0, "report {index}");
    }
}

#[test]
fn node_that_restarts_daily_frees_space_on_the_same_days() {
    let mut steady = host_with_holds_and_trash(2);
    let expected: Vec<_> = (0..7).map(|_| pass_days(&mut steady, 1)).collect();
    assert!(expected[0] == ALL_BLOCKS && expected[6].is_empty(), "{expected:?}");
    let mut host = host_with_holds_and_trash(2);
    for blocks in expected {
        host.elapse(DAY);
        host.view_mut().boot += 1;
        host.view_mut().recovering = true;
        host.run(Job::Watch);
        host.view_mut().recovering = false;
        host.run_flow(|cx| async move { mews_domain::clock::confirm_clock(&cx).await.unwrap() });
        host.run(Job::Watch);
        pass_time(&mut host, Duration::ZERO);
        assert_eq!(list_block_numbers(&host), blocks);
    }
}

#[test]
fn long_outage_of_a_single_node_begins_no_pause() {
    let mut host = host_with_holds_and_trash(2);
    host.set_date(host.now.wall.after(7 * DAY));
    host.run(Job::Watch);
    assert!(host.watch_report.as_ref().unwrap().problems[0].is(code::CLOCK_JUMP));
    host.run_flow(|cx| async move { mews_domain::clock::confirm_clock(&cx).await.unwrap() });
    host.run(Job::Watch);
    assert_eq!(run_jobs(&mut host).pause, None);
    assert_eq!(list_block_numbers(&host), [2]);
}

#[test]
fn shortening_the_undo_takes_effect_despite_a_doubt_or_a_recovery() {
    for (value, left) in [("6d", 3), ("3d", 0), ("0s", 0)] {
        let mut host = host_with_overdue_blocks();
        set_hold(&mut host, value);
        assert_eq!(pass_time(&mut host, HOUR).1, left, "{value}");
    }
    let mut host = host_with_holds_and_trash(2);
    host.elapse(7 * DAY);
    host.view_mut().recovering = true;
    assert!(run_jobs(&mut host).stopped_at.is_some());
    set_hold(&mut host, "3d");
    assert_eq!(run_jobs(&mut host).stopped_at, None);
}

#[test]
fn shortening_from_before_the_pause_does_not_end_it() {
    let mut host = host_with_overdue_blocks();
    host.run_flow(|cx| async move {
        let set_at = cx.now().wall.before(30 * DAY);
        share_value(&cx, Variable::SnapshotHold, "3d".to_owned(), set_at).await.unwrap();
        adopt_shared_values(&cx).await.unwrap();
    });
    assert_eq!(host.view.config.tuning.snapshot_hold, 3 * DAY);
    assert_eq!(pass_days(&mut host, 1), ALL_BLOCKS);
}

#[test]
fn wrong_drop_that_no_problem_reports_yet_pauses_expiry() {
    use facts::{
        references::DUE_ROW,
        repairs::{Repair, RepairRow},
    };
    let unfinished_pass = RepairRow { failed: 1, ..RepairRow::default() };
    let findings =
        [DUE_ROW.set_op(&Timestamp(1)), Repair::Objects.progress_row().set_op(&unfinished_pass)];
    for finding in findings {
        let mut host = host_with_holds_and_trash(2);
        host.apply_ops(vec![finding]);
        assert_eq!(pass_days(&mut host, 8), ALL_BLOCKS);
        assert_eq!(run_jobs(&mut host).pause.unwrap().problem, None);
    }
}
