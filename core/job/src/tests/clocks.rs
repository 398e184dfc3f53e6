//! Jobs that delete by age go by the clocks of a majority.

use std::assert_matches;

use mews_cluster::problem::code;
use mews_core::testing::{Req, START, YEAR};

use super::*;

const DAY: Duration = Duration::from_hours(24);
const STALLED: JobOutcome = JobOutcome::Stalled(NO_AGREED_TIME);

/// A cluster with an object that expires after 30 days, and an open upload.
pub(super) fn cluster_with_young_data(nodes: usize) -> Cluster {
    let mut cluster = Cluster::replicated(nodes);
    let rule =
        "<Rule><Prefix/><Status>Enabled</Status><Expiration><Days>30</Days></Expiration></Rule>";
    let upload = Req::new("POST", "/bucket/open?uploads");
    for ask in [Req::put_lifecycle(rule), Req::put("/bucket/k", "x"), upload] {
        assert_eq!(cluster.send(0, ask).outcome(), "200");
    }
    cluster
}

/// Runs the jobs on all nodes, and counts the objects and uploads that are left.
pub(super) fn count_survivors(cluster: &mut Cluster) -> [usize; 2] {
    for at in cluster.list_up_nodes() {
        for job in [Job::Lifecycle, Job::Uploads] {
            let verdict = cluster.run(at, job);
            let may_doubt = cluster.skew[at] > 0 || cluster.hosts.len() == 1;
            assert!(verdict == JobOutcome::Done || may_doubt && verdict == STALLED, "{verdict:?}");
        }
    }
    ["/bucket", "/bucket?uploads"].map(|list| {
        let reply = cluster.send(0, Req::get(list));
        assert_eq!(reply.outcome(), "200");
        reply.elements("Key").len()
    })
}

#[test]
fn one_fast_clock_expires_no_object_and_aborts_no_upload() {
    // The holders take turns by day.
    for days in 40..43 {
        for has_told_others in [false, true] {
            let mut cluster = cluster_with_young_data(3);
            cluster.skew[2] = (DAY * days).as_millis() as u64;
            if has_told_others {
                cluster.gossip_clocks();
            }
            assert_eq!(count_survivors(&mut cluster), [1, 1], "{days} days ahead");
        }
    }
}

#[test]
fn one_wrong_clock_delays_expiration_by_a_day_at_most() {
    for days in 40..43 {
        let mut cluster = cluster_with_young_data(3);
        cluster.skew[2] = (DAY * 400).as_millis() as u64;
        cluster.gossip_clocks();
        cluster.elapse(DAY * days);
        count_survivors(&mut cluster);
        cluster.elapse(DAY);
        assert_eq!(count_survivors(&mut cluster), [0, 0], "after {days} days");
    }
}

#[test]
fn down_node_does_not_count_towards_agreed_time() {
    let mut cluster = cluster_with_young_data(5);
    let ahead = DAY * 40;
    cluster.skew[..3].fill(ahead.as_millis() as u64);
    cluster.gossip_clocks();
    for (absent, expected) in [(4, Some(cluster.now.wall.after(ahead))), (0, None)] {
        cluster.hosts[1].view_mut().peers.get_mut(&node_id(absent)).unwrap().up = false;
        let agreed = cluster.run_flow(1, |cx| async move { cx.view().agreed_time(cx.now()) });
        assert_eq!(agreed.map(|time| time.date()), expected, "without node {absent}");
    }
}

/// A single node that was off for 41 days, or whose clock has jumped.
fn node_after_a_jump() -> Cluster {
    let mut cluster = cluster_with_young_data(1);
    assert_eq!(read_clock_problem(&mut cluster), None);
    cluster.elapse(DAY * 41);
    cluster.restart();
    cluster
}

fn read_clock_problem(cluster: &mut Cluster) -> Option<String> {
    assert_eq!(cluster.run(0, Job::Watch), JobOutcome::Done);
    cluster.hosts[0].find_problem(code::CLOCK_JUMP)
}

#[test]
fn single_node_expires_nothing_after_clock_jump_until_confirmed() {
    let mut cluster = node_after_a_jump();
    let problem = read_clock_problem(&mut cluster).expect("a problem");
    assert!(problem.contains("24 h of uptime") && problem.contains("run `mews fix`"), "{problem}");
    assert_eq!(cluster.run(0, Job::Lifecycle), STALLED);
    assert_eq!(count_survivors(&mut cluster), [1, 1]);
    cluster.run_flow(0, |cx| async move { mews_domain::clock::confirm_clock(&cx).await }).unwrap();
    assert_eq!(read_clock_problem(&mut cluster), None);
    assert_eq!(count_survivors(&mut cluster), [0, 0]);
}

#[test]
fn single_node_trusts_clock_after_a_day_of_total_uptime() {
    let mut cluster = node_after_a_jump();
    for _ in 0..2 {
        assert!(read_clock_problem(&mut cluster).is_some());
        assert_eq!(count_survivors(&mut cluster), [1, 1]);
        cluster.elapse(DAY / 2);
        read_clock_problem(&mut cluster);
        cluster.restart();
    }
    assert_eq!(read_clock_problem(&mut cluster), None);
    assert_eq!(count_survivors(&mut cluster), [0, 0]);
}

#[test]
fn a_single_node_needs_no_confirmation_once_its_clock_is_corrected() {
    let mut cluster = cluster_with_young_data(1);
    assert_eq!(read_clock_problem(&mut cluster), None);
    cluster.skew[0] = (DAY * 41).as_millis() as u64;
    assert!(read_clock_problem(&mut cluster).is_some());
    cluster.skew[0] = 0;
    assert_eq!(read_clock_problem(&mut cluster), None);
    assert_eq!(cluster.run(0, Job::Lifecycle), JobOutcome::Done);
    assert_eq!(count_survivors(&mut cluster), [1, 1]);
}

#[test]
fn clock_confirmation_survives_concurrent_clock_check() {
    let mut cluster = node_after_a_jump();
    let host = &mut cluster.hosts[0];
    let mut check =
        host.start_task(create_task(Job::Watch, Arc::clone(&host.view), Seed::new([1; 32])).0);
    while check.in_flight("Commit") == 0 {
        assert!(check.step(host), "it stores the time");
    }
    host.run_flow(|cx| async move { mews_domain::clock::confirm_clock(&cx).await }).unwrap();
    while check.step(host) {}
    assert_eq!(read_clock_problem(&mut cluster), None);
}

#[test]
fn quarantine_of_orphans_is_not_dated_by_a_clock_that_is_behind() {
    let mut host = bare_host(1);
    host.view_mut().trusted_clock = Some(mews_cluster::view::PeerClock::new(START, host.now.mono));
    host.put_data(POSITION, test_id(1), &[test_block(1), test_block(2)]);
    assert_eq!(host.files.store(&[test_block(3)]), [Ok(())]);
    let files = host.disk.list_files().len();
    for date in [START.before(YEAR), START.after(DAY / 2)] {
        host.set_date(date);
        assert_eq!(host.run(Job::Orphans), JobOutcome::Done);
    }
    assert_eq!(host.disk.list_files().len(), files, "it is set aside for a week");
}

#[test]
fn monthly_repairs_continue_after_a_wrong_clock() {
    for wrong in [START.after(YEAR), START.before(YEAR)] {
        let mut host = bare_host(2);
        for date in [wrong, START, START.after(DAY * 31)] {
            host.set_date(date);
            assert_eq!(host.run(Job::Repair), JobOutcome::Done);
        }
        let value = host.store.get(Table::Meta, b"repaired/tables").unwrap().unwrap();
        let ended: Timestamp = table::decode(Table::Meta, &value).unwrap();
        assert!((START.after(DAY * 31)..START.after(DAY * 32)).contains(&ended), "{wrong:?}");
    }
}

#[test]
fn wait_that_began_under_a_clock_that_was_ahead_backs_off() {
    let now = bare_host(1).run_flow(|cx| async move { cx.own_time() });
    assert_eq!(pacing::backoff_since(now, now.after(YEAR), gc::tombstones::BACKOFF), DAY);
}

#[test]
fn upload_from_a_clock_that_was_ahead_can_be_aborted() {
    let mut host = Host::new();
    host.set_date(START.after(YEAR));
    assert_eq!(host.send(Req::new("POST", "/bucket/open?uploads")).outcome(), "200");
    host.set_date(START);
    let id = host.admin("GetBucketInfo?search=bucket", &serde_json::Value::Null).ok()["id"].take();
    let all = serde_json::json!({ "bucketId": id, "olderThanSecs": 0 });
    assert_eq!(host.admin("CleanupIncompleteUploads", &all).ok()["uploadsDeleted"], 1);
}

fn read_end_of_repair(host: &Host) -> Timestamp {
    let value = host.store.get(Table::Meta, b"repaired/tables").unwrap().unwrap();
    table::decode(Table::Meta, &value).unwrap()
}

#[test]
fn wrong_clock_moves_no_monthly_repair() {
    for wrong in [Timestamp(0), START.before(YEAR), START.after(YEAR)] {
        let mut host = bare_host(3);
        host.run(Job::Watch);
        host.run(Job::Repair);
        let before = read_end_of_repair(&host);
        for date in [wrong, START.after(DAY / 2)] {
            host.set_date(date);
            assert_eq!(host.run(Job::Repair), JobOutcome::Done);
            assert_eq!(read_end_of_repair(&host), before, "{wrong:?}");
        }
    }
}

#[test]
fn start_in_1970_replaces_no_snapshot() {
    let mut host = bare_host(4);
    host.run(Job::Watch);
    host.run(Job::Snapshot);
    let before = host.snapshots.clone();
    assert_eq!(before.len(), 1);
    for date in [Timestamp(0), START.after(DAY / 2)] {
        host.set_date(date);
        assert_eq!(host.run(Job::Snapshot), JobOutcome::Done);
        assert_eq!(host.snapshots, before);
    }
}

#[test]
fn start_in_1970_keeps_the_due_times_in_the_queue() {
    let mut host = bare_host(5);
    host.run(Job::Watch);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    host.apply_ops(vec![drop_data_op(host.now.wall, test_id(1))]);
    host.run(Job::Queue);
    let files = host.disk.list_files();
    let queued = host.count(Table::Queue);
    assert!(queued > 0);
    for date in [Timestamp(0), START.after(Duration::from_mins(1))] {
        host.set_date(date);
        assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    }
    assert_eq!((host.disk.list_files(), host.count(Table::Queue)), (files, queued));
}

#[test]
fn other_nodes_confirm_a_later_time_but_not_an_earlier_one() {
    let mut cluster = Cluster::replicated(3);
    cluster.run(0, Job::Watch);
    cluster.skew.fill(YEAR.as_millis() as u64);
    cluster.gossip_clocks();
    assert_eq!(cluster.run(0, Job::Scrub), JobOutcome::Done);
    cluster.run_flow(0, |cx| async move { mews_domain::clock::confirm_clock(&cx).await }).unwrap();
    cluster.skew.fill(0);
    cluster.gossip_clocks();
    assert_matches!(cluster.run(0, Job::Scrub), JobOutcome::Stalled(_));
}
