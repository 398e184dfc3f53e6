//! A retention on a single node whose clock has jumped ahead, or that is off for most of the time.

use std::time::Duration;

use super::lock::{delete_version, enable_object_lock};
use crate::{
    date,
    domain::clock::confirm_clock,
    job::{Job, block::purge::purge_blocks},
    testing::{Req, cluster::Cluster},
};

const DAY: Duration = Duration::from_hours(24);

/// A node that has stored its time, and the ID of a version with a retention of 30 days.
fn lock_for_a_month(mode: &str) -> (Cluster, String) {
    let mut cluster = Cluster::replicated(1);
    enable_object_lock(&mut cluster);
    let until = date::to_iso8601(cluster.now.wall.after(30 * DAY));
    let put = Req::put("/bucket/k", super::test_bytes(9000)).with_md5();
    let put = put.header("x-amz-object-lock-mode", mode);
    let reply = cluster.send(0, put.header("x-amz-object-lock-retain-until-date", &until));
    let id = reply.header("x-amz-version-id").expect("an ID").to_owned();
    cluster.run(0, Job::Watch);
    (cluster, id)
}

/// The clients run on the same machine, so their clock jumps, too.
fn move_clock_ahead(cluster: &mut Cluster) {
    cluster.now.wall = cluster.now.wall.after(60 * DAY);
    cluster.elapse(Duration::ZERO);
}

fn remove_retention(id: &str) -> Req {
    Req::put(&format!("/bucket/k?retention&versionId={id}"), "<Retention></Retention>").with_md5()
}

#[test]
fn retention_outlasts_a_jump_of_the_clock_until_it_is_confirmed() {
    for restarts in [false, true] {
        let (mut cluster, id) = lock_for_a_month("COMPLIANCE");
        move_clock_ahead(&mut cluster);
        if restarts {
            cluster.hosts[0].crash();
        }
        for request in [delete_version(&id), remove_retention(&id)] {
            let reply = cluster.send(0, request);
            assert_eq!(reply.outcome(), "403 AccessDenied");
            assert!(reply.text().contains("mews node confirm clock"), "{}", reply.text());
        }
        cluster.run_flow(0, |cx| async move { confirm_clock(&cx).await }).unwrap();
        assert_eq!(cluster.send(0, delete_version(&id)).outcome(), "204");
    }
}

#[test]
fn purge_keeps_a_version_whose_retention_has_ended_only_by_a_jump() {
    let (mut cluster, id) = lock_for_a_month("COMPLIANCE");
    move_clock_ahead(&mut cluster);
    let lost = *cluster.hosts[0].blocks().first().expect("a block");
    cluster.run_flow(0, move |cx| async move { purge_blocks(&cx, &[lost]).await }).unwrap();
    assert_eq!(cluster.send(0, Req::get("/bucket?versions")).elements("VersionId"), [&id]);
}

#[test]
fn purge_gives_up_the_block_of_a_version_whose_retention_has_ended() {
    let (mut cluster, _) = lock_for_a_month("COMPLIANCE");
    cluster.elapse(31 * DAY);
    cluster.run(0, Job::Watch);
    let lost = *cluster.hosts[0].blocks().first().expect("a block");
    let purged = cluster.run_flow(0, move |cx| async move { purge_blocks(&cx, &[lost]).await });
    assert_eq!(purged.unwrap().unneeded, [lost]);
}

#[test]
fn governance_is_bypassed_while_the_clock_is_in_doubt() {
    let (mut cluster, id) = lock_for_a_month("GOVERNANCE");
    move_clock_ahead(&mut cluster);
    assert_eq!(cluster.send(0, delete_version(&id)).outcome(), "403 AccessDenied");
    let bypass = delete_version(&id).header("x-amz-bypass-governance-retention", "true");
    assert_eq!(cluster.send(0, bypass).outcome(), "204");
}

#[test]
fn retention_that_has_ended_before_a_jump_or_a_start_stays_ended() {
    for jumps in [false, true] {
        let (mut cluster, id) = lock_for_a_month("COMPLIANCE");
        cluster.elapse(31 * DAY);
        cluster.run(0, Job::Watch);
        if jumps {
            move_clock_ahead(&mut cluster);
        }
        cluster.hosts[0].crash();
        assert_eq!(cluster.send(0, delete_version(&id)).outcome(), "204", "jumps: {jumps}");
    }
}

/// Starts the node after it was off for some days by its clock, and runs it for two hours.
fn wake_after(cluster: &mut Cluster, days: u32) {
    cluster.now.wall = cluster.now.wall.after(days * DAY);
    cluster.hosts[0].crash();
    for uptime in [Duration::ZERO, DAY / 12] {
        cluster.elapse(uptime);
        cluster.run(0, Job::Watch);
    }
}

/// A node that is switched on once a week. The retention has ended during its last sleep.
fn sleep_past_the_retention() -> (Cluster, String) {
    let (mut cluster, id) = lock_for_a_month("COMPLIANCE");
    for _ in 0..5 {
        wake_after(&mut cluster, 7);
    }
    let reply = cluster.send(0, delete_version(&id));
    assert_eq!(reply.outcome(), "403 AccessDenied");
    assert!(reply.text().contains("mews node confirm clock"), "{}", reply.text());
    (cluster, id)
}

#[test]
fn retention_on_a_sleeping_node_ends_once_the_previous_start_has_passed_it() {
    let (mut cluster, id) = sleep_past_the_retention();
    wake_after(&mut cluster, 0);
    assert_eq!(cluster.send(0, delete_version(&id)).outcome(), "403 AccessDenied", "a reboot");
    wake_after(&mut cluster, 7);
    assert_eq!(cluster.send(0, delete_version(&id)).outcome(), "204");
}

#[test]
fn retention_on_a_sleeping_node_ends_after_a_confirmation_or_a_day_of_uptime() {
    for is_confirmed in [false, true] {
        let (mut cluster, id) = sleep_past_the_retention();
        if is_confirmed {
            cluster.run_flow(0, |cx| async move { confirm_clock(&cx).await }).unwrap();
        } else {
            cluster.elapse(DAY);
        }
        assert_eq!(cluster.send(0, delete_version(&id)).outcome(), "204", "{is_confirmed}");
    }
}

#[test]
fn jump_during_a_run_does_not_end_the_wait_for_the_next_start() {
    let (mut cluster, id) = sleep_past_the_retention();
    move_clock_ahead(&mut cluster);
    cluster.run(0, Job::Watch);
    assert_eq!(cluster.send(0, delete_version(&id)).outcome(), "403 AccessDenied");
}

#[test]
fn lifecycle_rule_on_a_sleeping_node_waits_for_the_lock() {
    let (mut cluster, id) = lock_for_a_month("COMPLIANCE");
    let rule = "<Rule><Prefix/><Status>Enabled</Status><NoncurrentVersionExpiration>\
        <NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration></Rule>";
    assert_eq!(cluster.send(0, Req::put_lifecycle(rule)).outcome(), "200");
    assert_eq!(cluster.send(0, Req::new("DELETE", "/bucket/k")).outcome(), "204");
    for week in 1..=6 {
        wake_after(&mut cluster, 7);
        cluster.run(0, Job::Lifecycle);
        let versions = cluster.send(0, Req::get("/bucket?versions"));
        assert_eq!(versions.text().contains(&id), week < 6, "week {week}");
    }
}

#[test]
fn clock_that_stays_60_days_ahead_through_five_weekly_starts_ends_no_lock() {
    for earlier_weeks in 0..3 {
        let (mut cluster, id) = lock_for_a_month("COMPLIANCE");
        for _ in 0..earlier_weeks {
            wake_after(&mut cluster, 7);
        }
        move_clock_ahead(&mut cluster);
        for week in 1..=5 {
            wake_after(&mut cluster, 7);
            let outcome = cluster.send(0, delete_version(&id)).outcome();
            assert_eq!(outcome, "403 AccessDenied", "week {earlier_weeks} + {week}");
        }
    }
}
