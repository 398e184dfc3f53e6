//! Resharding loses no object with the primary zone.

use std::{cell::Cell, rc::Rc};

use mews_cluster::view::Resharding;
use mews_core::testing::Req;
use mews_golden::search;
use mews_store::table::{access::BucketRow, reshard::Reshard};

use super::{two_sites::*, *};

fn list_objects() -> [(&'static str, Vec<u8>); 3] {
    [("a", contents(1, 2500)), ("b", contents(2, 50)), ("c", contents(3, 1500))]
}

/// The nodes of [`two_sites`] in one zone, with a bucket that has outgrown its only shard.
fn build_one_site() -> Cluster {
    let mut layout = two_sites_layout();
    layout.roles.values_mut().for_each(|role| role.zone = "z".to_owned());
    let mut cluster = Cluster::without_bucket(4, &layout);
    for host in &mut cluster.hosts {
        let config = &mut host.view_mut().config;
        config.index_shards = 1;
        config.resharding = Some(Resharding { objects_min: 1, shards: 8, ..Resharding::default() });
    }
    cluster.expect_ok(0, Req::put("/bucket", ""));
    for (key, body) in list_objects() {
        cluster.put_at_primary(key, body);
    }
    cluster.work_for(&ALL, 1);
    cluster
}

/// The move has begun with one site, and has copied nothing yet.
fn build_move_with_two_sites() -> Cluster {
    let mut cluster = build_one_site();
    cluster.run(0, Job::Reshard);
    assert!(find_move(&cluster).is_some());
    cluster.set_layouts(&[&two_sites_layout()], 1);
    cluster
}

fn find_move(cluster: &Cluster) -> Option<Box<Reshard>> {
    let (_, row) = cluster.hosts[0].store.rows(Table::Bucket).next().expect("a bucket");
    table::decode::<BucketRow>(Table::Bucket, row).unwrap().reshard
}

/// Also deletes the old rows. No node syncs meanwhile.
fn finish_move(cluster: &mut Cluster) {
    for _ in 0..4 {
        cluster.run_each(&ALL, &[Job::Reshard, Job::Queue]);
        cluster.elapse(Duration::from_hours(2));
    }
    assert!(find_move(cluster).is_some_and(|reshard| reshard.is_finished()));
}

fn assert_site_has_all_objects(cluster: &mut Cluster, case: &str) {
    cluster.lose_primary();
    cluster.run_each(&SITE, &[Job::Reshard]);
    for (key, body) in list_objects() {
        assert!(cluster.read_at_site(key) == Some(body), "{key} is lost {case}");
    }
}

#[test]
fn kept_version_in_an_old_shard_returns_only_if_it_is_live_in_the_new_one() {
    for is_purged in [false, true] {
        let mut cluster = build_move_with_two_sites();
        cluster.enable_versioning();
        cluster.run_each(&ALL, &[Job::Keep]);
        let old = cluster.expect_ok(0, Req::put("/bucket/key", blocks(1)));
        cluster.block_line();
        cluster.put_at_primary("key", blocks(2));
        finish_move(&mut cluster);
        if is_purged {
            let id = old.header("x-amz-version-id").unwrap();
            cluster.delete_at_primary(&format!("key?versionId={id}"));
        }
        cluster.lose_primary();
        assert!(cluster.read_at_site("key") == (!is_purged).then(|| blocks(1)), "{is_purged}");
    }
}

#[test]
fn delete_marker_in_the_new_shard_hides_a_version_that_is_kept_in_the_old_one() {
    for is_marker_purged in [false, true] {
        let mut cluster = build_move_with_two_sites();
        cluster.enable_versioning();
        cluster.run_each(&ALL, &[Job::Keep]);
        cluster.put_at_primary("key", blocks(1));
        cluster.block_line();
        let marker = cluster.expect_ok(0, Req::new("DELETE", "/bucket/key"));
        cluster.put_at_primary("key", blocks(2));
        finish_move(&mut cluster);
        if is_marker_purged {
            let id = marker.header("x-amz-version-id").unwrap();
            cluster.delete_at_primary(&format!("key?versionId={id}"));
        }
        cluster.lose_primary();
        let expected = is_marker_purged.then(|| blocks(1));
        assert!(cluster.read_at_site("key") == expected, "{is_marker_purged}");
    }
}

#[test]
fn no_move_begins_while_a_site_may_lag() {
    let mut cluster = build_one_site();
    cluster.set_layouts(&[&two_sites_layout()], 1);
    cluster.run_each(&ALL, &[Job::Reshard]);
    assert_eq!(find_move(&cluster), None);
}

#[test]
fn move_loses_no_object_if_the_other_site_is_cut_off_at_any_step() {
    let mut prepared = build_move_with_two_sites();
    for step in (0..).step_by(if search::is_quick() { 5 } else { 1 }) {
        let mut cluster = prepared.fork();
        let calls = Rc::new(Cell::new(0));
        let counted = Rc::clone(&calls);
        cluster.set_network(move |call| {
            let is_cut = crosses_line(call) && counted.replace(counted.get() + 1) >= step;
            if is_cut { Delivery::Unreachable } else { Delivery::Answered }
        });
        cluster.run_each(&ALL, &[Job::Reshard]);
        cluster.set_down(&[]);
        finish_move(&mut cluster);
        assert_site_has_all_objects(&mut cluster, &format!("after a cut at call {step}"));
        if calls.get() <= step {
            assert!(step > 20, "the move has made only {step} calls");
            break;
        }
    }
}

#[test]
fn move_loses_no_object_if_the_other_site_misses_one_kind_of_rows() {
    let mut prepared = build_move_with_two_sites();
    for table in [Table::BlockList, Table::BlockRef, Table::Object] {
        let mut cluster = prepared.fork();
        cluster.set_network(move |call| {
            let is_missed = call.effect.starts_with("Commit") && call.effect.contains(table.name());
            if is_missed && crosses_line(call) { Delivery::Lost } else { Delivery::Answered }
        });
        cluster.run_each(&ALL, &[Job::Reshard]);
        let moved = find_move(&cluster).expect("it has begun").moved;
        assert!(!moved.covers(b"a"), "it has moved without its {}", table.name());
        cluster.set_down(&[]);
        finish_move(&mut cluster);
        assert_site_has_all_objects(&mut cluster, &format!("with its {}", table.name()));
    }
}

#[test]
fn old_rows_stay_until_the_other_site_knows_that_they_have_moved() {
    let mut cluster = build_move_with_two_sites();
    let mut is_announced = false;
    cluster.set_network(move |call| {
        is_announced |= call.effect.contains("block_list");
        let is_missed = is_announced && call.effect == "Commit: bucket" && call.to == SITE[0];
        if is_missed { Delivery::Unreachable } else { Delivery::Answered }
    });
    for _ in 0..4 {
        cluster.run_each(&PRIMARY, &[Job::Reshard]);
        cluster.elapse(Duration::from_hours(2));
    }
    let reshard = find_move(&cluster).expect("it has begun");
    assert!(reshard.moved.covers(b"c") && !reshard.cleaned.covers(b"a"), "{reshard:?}");
    cluster.set_down(&[]);
    finish_move(&mut cluster);
}

#[test]
fn move_freezes_no_key_while_a_holder_would_refuse_its_copy() {
    let mut cluster = build_move_with_two_sites();
    SITE.iter().for_each(|at| cluster.skew[*at] = 13 * 3_600_000);
    cluster.run_each(&PRIMARY, &[Job::Reshard]);
    assert!(!find_move(&cluster).expect("it has begun").frozen.covers(b"a"));
    cluster.skew.fill(0);
    finish_move(&mut cluster);
}
