//! A single node that is switched on for two hours at a time.

use mews_cluster::problem::code;
use mews_domain::clock::{assess_clock, confirm_clock};

use super::{
    clocks::{cluster_with_young_data, count_survivors},
    daily_holds::run_jobs,
    scrub::read_scrub_row,
    snapshot::{change_a_row, drop_data},
    *,
};

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

#[derive(Clone, Copy, Debug)]
enum Event {
    /// A start whose clock is this many hours beyond the previous stop, and two hours of uptime.
    Start(i64),
    /// The clock of the running node jumps by this many hours.
    Jump(i64),
    /// The node keeps running for this many hours.
    Run(u32),
    Confirm,
}

use Event::{Confirm, Jump, Run, Start};

const WEEK: i64 = 7 * 24;
const WEEKLY: Event = Start(WEEK);

fn move_clock(host: &mut Host, hours: i64) {
    host.set_date(Timestamp(host.now.wall.0.checked_add_signed(hours * 3_600_000).unwrap()));
}

fn apply_event(host: &mut Host, event: Event) {
    match event {
        Start(hours) => {
            move_clock(host, hours);
            host.view_mut().boot += 1;
            host.run(Job::Watch);
            host.elapse(2 * HOUR);
        }
        Jump(hours) => move_clock(host, hours),
        Run(hours) => host.elapse(hours * HOUR),
        Confirm => host.run_flow(|cx| async move { confirm_clock(&cx).await }).unwrap(),
    }
    assert_eq!(host.run(Job::Watch), JobOutcome::Done);
}

/// One sign for each event: `+` if the node trusts its clock afterwards, and `-` if not.
fn trace_trust(events: &[Event]) -> String {
    let mut host = bare_host(1);
    host.run(Job::Watch);
    let mut trace = String::new();
    for event in events {
        apply_event(&mut host, *event);
        let clock = host.run_flow(|cx| async move { assess_clock(&cx).await }).unwrap();
        if let Some(time) = clock.trusted_time() {
            assert!(time.agreed().is_some(), "{events:?}");
            assert_eq!(host.find_problem(code::CLOCK_JUMP), None, "{events:?}");
            trace.push('+');
        } else {
            trace.push('-');
        }
    }
    trace
}

#[test]
fn second_start_in_a_row_after_one_to_16_days_ends_the_doubt() {
    assert_eq!(trace_trust(&[WEEKLY; 4]), "-+++");
    assert_eq!(trace_trust(&[Start(25), Start(25)]), "-+");
    assert_eq!(trace_trust(&[Start(16 * 24), Start(16 * 24)]), "-+");
    assert_eq!(trace_trust(&[WEEKLY, Start(24)]), "--");
    assert_eq!(trace_trust(&[WEEKLY, Start(16 * 24 + 1)]), "--");
    // A server that is off at weekends.
    assert_eq!(trace_trust(&[Start(60), Run(106), Start(60)]), "-++");
}

#[test]
fn confirmation_or_early_reboot_does_not_interrupt_the_weekly_starts() {
    assert_eq!(trace_trust(&[WEEKLY, Confirm, WEEKLY]), "-++");
    assert_eq!(trace_trust(&[WEEKLY, Start(0), WEEKLY, Start(0), WEEKLY]), "--+++");
    assert_eq!(trace_trust(&[WEEKLY, WEEKLY, Run(24), Start(0), WEEKLY]), "-+++-");
}

#[test]
fn weekly_starts_end_no_doubt_that_has_another_cause() {
    for cause in [Start(17 * 24), Start(-48), Jump(WEEK), Jump(-48)] {
        for (weeks, before) in [(0, ""), (1, "-"), (2, "-+")] {
            let events = [vec![WEEKLY; weeks], vec![cause], vec![WEEKLY; 3]].concat();
            assert_eq!(trace_trust(&events), format!("{before}----"), "{events:?}");
        }
    }
    assert_eq!(trace_trust(&[WEEKLY, WEEKLY, Jump(WEEK), Start(0), WEEKLY]), "-+---");
    assert_eq!(trace_trust(&[Start(60 * 24), Confirm, WEEKLY, WEEKLY]), "-+-+");
}

#[test]
fn corrected_clock_counts_as_no_sleep() {
    assert_eq!(trace_trust(&[WEEKLY, Jump(-WEEK), WEEKLY]), "-+-");
    assert_eq!(trace_trust(&[WEEKLY, WEEKLY, Jump(WEEK), Jump(-WEEK), WEEKLY]), "-+-++");
}

#[test]
fn member_of_a_cluster_does_not_trust_its_own_weekly_starts() {
    let mut cluster = Cluster::replicated(3);
    cluster.gossip_clocks();
    cluster.run(0, Job::Watch);
    for _ in 0..3 {
        cluster.skew[0] += (7 * DAY).as_millis() as u64;
        cluster.restart();
        cluster.run(0, Job::Watch);
        let clock = cluster.run_flow(0, |cx| async move { assess_clock(&cx).await }).unwrap();
        assert_eq!(clock.trusted_time(), None);
    }
}

/// A node with 100 blocks in use, and one that was deleted after its daily snapshot.
fn host_after_a_deletion() -> Host {
    let mut host = bare_host(1);
    host.put_data(POSITION, test_id(1), &(0..100).map(test_block).collect::<Vec<_>>());
    host.put_data(POSITION, test_id(2), &[test_block(100)]);
    run_jobs(&mut host);
    host.run(Job::Scrub);
    drop_data(&mut host, test_id(2));
    host
}

fn back_up_after_a_week(host: &mut Host) {
    apply_event(host, WEEKLY);
    change_a_row(host);
    run_jobs(host);
    run_jobs(host);
    host.run(Job::Scrub);
}

#[test]
fn weekly_server_frees_space_removes_snapshots_and_scrubs() {
    let mut host = host_after_a_deletion();
    back_up_after_a_week(&mut host);
    assert!(host.find_problem(code::CLOCK_JUMP).is_some());
    assert_eq!((host.blocks().len(), read_scrub_row(&host).checked), (101, 0));
    for week in 2..=5 {
        let checked = read_scrub_row(&host).checked;
        back_up_after_a_week(&mut host);
        assert_eq!((host.blocks().len(), host.snapshots.len()), (100, 2), "week {week}");
        assert!(read_scrub_row(&host).checked > checked, "week {week}");
    }
    assert_eq!((read_scrub_row(&host).checked, read_scrub_row(&host).ended), (100, true));
}

#[test]
fn clock_that_stays_60_days_ahead_through_five_weekly_starts_frees_no_block() {
    let mut host = host_after_a_deletion();
    let snapshot = host.snapshots[0];
    move_clock(&mut host, 60 * 24);
    for _ in 0..5 {
        back_up_after_a_week(&mut host);
        assert!(host.find_problem(code::CLOCK_JUMP).is_some());
        assert_eq!(host.blocks().len(), 101);
        assert!(host.snapshots.contains(&snapshot));
    }
}

/// The objects and uploads that are left after weekly starts, between which the clock jumps.
fn count_survivors_of_weeks(before: usize, jump: Duration, after: usize) -> [usize; 2] {
    let mut cluster = cluster_with_young_data(1);
    cluster.run(0, Job::Watch);
    for gap in [vec![7 * DAY; before], vec![jump + 7 * DAY], vec![7 * DAY; after]].concat() {
        cluster.now.wall = cluster.now.wall.after(gap);
        cluster.restart();
        for uptime in [Duration::ZERO, 2 * HOUR] {
            cluster.elapse(uptime);
            cluster.run(0, Job::Watch);
        }
        count_survivors(&mut cluster);
    }
    count_survivors(&mut cluster)
}

#[test]
fn weekly_server_applies_lifecycle_rules_unless_its_clock_stays_60_days_ahead() {
    assert_eq!(count_survivors_of_weeks(0, Duration::ZERO, 4), [0, 0]);
    for weeks in 0..3 {
        let [objects, _] = count_survivors_of_weeks(weeks, 60 * DAY, 5);
        assert_eq!(objects, 1, "after {weeks} weeks with the right time");
    }
    assert_eq!(count_survivors_of_weeks(0, 60 * DAY, 5), [1, 1]);
}
