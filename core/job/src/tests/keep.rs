//! A site keeps its old data while it lags behind the primary zone, and restores it after the loss
//! of that zone.

use mews_cluster::{problem::code, view::PART_MIN};
use mews_core::testing::Req;
use mews_store::kept;
use serde_json::{Value, json};

use super::{two_sites::*, *};
use crate::{keep::KeepRequest, repair::Repair};

#[test]
#[ignore = "left to .ci/run"]
fn overwritten_objects_get_their_old_contents_back_after_the_loss_of_the_primary_zone() {
    let mut cluster = two_sites();
    let old = [("a", blocks(1)), ("b", blocks(2)), ("inline", contents(3, 50))];
    old.iter().for_each(|(key, body)| cluster.put_at_primary(key, body.clone()));
    cluster.put_at_primary("shrunk", blocks(4));
    cluster.block_line();
    old.iter().zip(10..).for_each(|((key, _), new)| cluster.put_at_primary(key, blocks(new)));
    cluster.put_at_primary("shrunk", contents(5, 50));
    cluster.work_for(&ALL, 8);
    assert!(cluster.has_site_problem(code::KEPT_DATA));
    assert_eq!(cluster.count_kept(&PRIMARY, b"keep"), 0, "the primary zone keeps nothing");
    // Neither a restart, nor days, nor a wrong clock, nor a repair releases anything.
    cluster.restart();
    cluster.elapse(3 * PAST_ALL_DELAYS);
    for (at, repair) in SITE.into_iter().flat_map(|at| Repair::ALL.map(|it| (at, it))) {
        super::repair::order_repair(&mut cluster, at, repair);
        cluster.run(at, Job::Repair);
        cluster.run(at, Job::Orphans);
    }
    cluster.skew[SITE[0]] = 365 * 24 * 3_600_000;
    cluster.work_for(&ALL, 4);
    cluster.skew[SITE[0]] = 0;
    cluster.lose_primary();
    // The old data IDs are dropped by now, and the restored objects must not depend on them.
    cluster.work_for(&SITE, 12);
    // No block is deleted before the references are restored.
    for at in SITE {
        super::repair::finish_repairs(&mut cluster, at);
    }
    cluster.work_for(&SITE, 4);
    for (key, body) in old {
        assert_eq!(cluster.read_at_site(key), Some(body), "{key}");
    }
    assert_eq!(cluster.read_at_site("shrunk"), Some(contents(5, 50)));
    assert_eq!(cluster.count_kept(&SITE, b"ke"), 0, "one zone keeps nothing");
    assert!(!cluster.has_site_problem(code::KEPT_DATA));
    for at in SITE {
        assert_eq!(cluster.hosts[at].count(Table::BlockError), 0);
        assert_eq!(cluster.hosts[at].count(Table::BlockCount), 10);
    }
}

#[test]
fn a_site_is_reported_as_behind_only_after_three_waiting_runs() {
    let mut cluster = two_sites();
    cluster.put_at_primary("a", blocks(1));
    cluster.put_at_primary("a", blocks(2));
    // The first run begins a round, which no sync ends.
    for is_behind in [false, false, false, true] {
        cluster.run_each(&ALL, &[Job::Keep]);
        assert_eq!(cluster.has_site_problem(code::KEPT_DATA), is_behind);
        cluster.elapse(Duration::from_secs(30));
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn a_site_that_keeps_up_frees_its_space_after_twenty_minutes() {
    let mut cluster = two_sites();
    ["a", "b"].iter().zip(1..).for_each(|(key, old)| cluster.put_at_primary(key, blocks(old)));
    cluster.put_at_primary("a", blocks(3));
    cluster.delete_at_primary("b");
    // A round takes a minute.
    for _ in 0..22 {
        cluster.run_each(&ALL, &[Job::Queue, Job::Keep, Job::Sync, Job::Fetch, Job::Keep]);
        assert!(!cluster.has_site_problem(code::KEPT_DATA));
        cluster.elapse(Duration::from_secs(61));
    }
    assert_eq!((cluster.count_site_blocks(), cluster.count_kept(&SITE, kept::PREFIX)), (5, 0));
}

#[test]
#[ignore = "left to .ci/run"]
fn a_failed_block_that_has_moved_to_another_node_does_not_delay_the_release() {
    let mut cluster = two_sites();
    let is_held = |block: &Payload| {
        crate::block::inspect::is_held(&cluster.hosts[SITE[0]].view, block.hash())
    };
    let moved = (0..).map(test_block).find(|block| !is_held(block)).unwrap();
    cluster.hosts[SITE[0]].apply_ops(vec![ref_row(test_id(1), &moved)]);
    cluster.put_at_primary("a", blocks(1));
    cluster.delete_at_primary("a");
    cluster.work_for(&ALL, 12);
    assert_eq!(cluster.hosts[SITE[0]].count(Table::BlockError), 1);
    assert_eq!(cluster.count_kept(&SITE, kept::PREFIX), 0);
}

#[test]
fn nodes_that_cannot_lag_behind_one_zone_keep_nothing() {
    let mut three_zones = build_layout(1, 3, |_| vec![0, 1, 2]);
    let one_zone = three_zones.clone();
    three_zones.roles.iter_mut().for_each(|(node, role)| role.zone = node.to_string());
    for layout in [one_zone, three_zones] {
        let mut cluster = Cluster::new(3, &layout);
        cluster.work_for(&[0, 1, 2], 1);
        (1..3).for_each(|number| cluster.put_at_primary("a", blocks(number)));
        assert_eq!(
            cluster.count_kept(&[0, 1, 2], b"keep") + cluster.count_kept(&[0, 1, 2], kept::PREFIX),
            0
        );
    }
}

/// A backup program writes a new pack, and then deletes the old one.
#[test]
#[ignore = "left to .ci/run"]
fn deleted_objects_are_offered_and_come_back_only_on_request() {
    for is_versioned in [false, true] {
        let mut cluster = two_sites();
        if is_versioned {
            cluster.enable_versioning();
        }
        cluster.put_at_primary("old-pack", blocks(1));
        cluster.put_at_primary("index", contents(2, 50));
        cluster.put_at_primary("recreated", blocks(3));
        cluster.block_line();
        cluster.put_at_primary("new-pack", blocks(4));
        ["old-pack", "index", "recreated"].iter().for_each(|key| cluster.delete_at_primary(key));
        cluster.put_at_primary("recreated", blocks(5));
        cluster.work_for(&ALL, 8);
        cluster.lose_primary();
        cluster.expect_ok(SITE[0], Req::put("/bucket/later", blocks(6)));
        cluster.expect_ok(SITE[0], Req::new("DELETE", "/bucket/later"));
        cluster.work_for(&SITE, 12);
        cluster.elapse(PAST_ALL_DELAYS);
        cluster.work_for(&SITE, 2);
        assert!(cluster.has_site_problem(code::RESTORABLE_OBJECTS));
        let keys = ["old-pack", "index", "recreated", "later"];
        assert_eq!(keys.map(|key| cluster.read_at_site(key)), [None, None, None, None]);
        cluster.ask_site(KeepRequest::Restore(None));
        cluster.work_for(&SITE, 12);
        let expected = [Some(blocks(1)), Some(contents(2, 50)), Some(blocks(3)), None];
        assert_eq!(keys.map(|key| cluster.read_at_site(key)), expected, "{is_versioned}");
        assert_eq!(cluster.count_kept(&SITE, kept::PREFIX), 0);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn a_discard_frees_the_space_of_a_site_that_cannot_catch_up() {
    let mut cluster = two_sites();
    cluster.put_at_primary("a", blocks(1));
    cluster.block_line();
    cluster.put_at_primary("b", blocks(2));
    cluster.delete_at_primary("a");
    cluster.work_for(&ALL, 8);
    assert_eq!(cluster.count_site_blocks(), 10);
    cluster.ask_site(KeepRequest::Discard);
    assert_eq!((cluster.count_site_blocks(), cluster.count_kept(&SITE, kept::PREFIX)), (5, 0));
}

/// The blocks of each version are dropped before they arrive, so the site does catch up again and
/// again.
#[test]
#[ignore = "left to .ci/run"]
fn the_last_complete_version_of_a_hot_key_survives_and_nothing_else_piles_up() {
    let mut cluster = two_sites();
    (1..3).for_each(|number| cluster.put_at_primary("hot", blocks(number)));
    cluster.put_at_primary("garbage", blocks(3));
    cluster.delete_at_primary("garbage");
    cluster.block_line();
    for number in 10..30 {
        cluster.run_each(&SITE, &[Job::Keep, Job::Sync]);
        // As if the version that is in the queue had been dropped just in time.
        for at in SITE {
            let queued = cluster.hosts[at].store.rows(Table::Fetch);
            let ops = queued.map(|(key, _)| remove_op(Table::Fetch, key.to_vec())).collect();
            cluster.hosts[at].apply_ops(ops);
        }
        cluster.run_each(&SITE, &[Job::Fetch]);
        cluster.put_at_primary("hot", blocks(number));
        cluster.run_each(&SITE, &[Job::Keep]);
        cluster.elapse(Duration::from_secs(601));
        cluster.run_each(&ALL, &[Job::Queue, Job::Queue]);
    }
    let versions = cluster.count_kept(&SITE, kept::OBJECT_PREFIX);
    assert!(versions <= 5 && cluster.count_site_blocks() <= 5 * 8, "{versions}");
    assert!(SITE.iter().all(|at| !cluster.hosts[*at].is_block_intact(first_block(&blocks(3)))));
    cluster.lose_primary();
    assert_eq!(cluster.read_at_site("hot"), Some(blocks(2)));
}

fn first_block(body: &[u8]) -> Hash {
    encode_block(body[..1000].to_vec().into(), None).hash()
}

#[test]
#[ignore = "left to .ci/run"]
fn old_data_is_released_although_the_queue_of_blocks_never_becomes_empty() {
    let mut cluster = two_sites();
    // With one block in flight, each node fetches three in a step.
    cluster.hosts.iter_mut().for_each(|host| host.view_mut().config.tuning.pace = Pace::Idle);
    cluster.put_at_primary("old", blocks(1));
    cluster.set_network(|call| match crosses_line(call) {
        true if call.effect.starts_with("StoreBlock") => Delivery::Unreachable,
        true if call.effect.starts_with("LoadBlock") => Delivery::Slow(Duration::from_secs(8)),
        true | false => Delivery::Answered,
    });
    cluster.put_at_primary("backlog", contents(2, 14_000));
    cluster.delete_at_primary("old");
    let has_old = |cluster: &Cluster| {
        SITE.iter().any(|at| cluster.hosts[*at].is_block_intact(first_block(&blocks(1))))
    };
    for number in 10..60 {
        cluster.work_for(&ALL, 1);
        let queued: usize = SITE.iter().map(|at| cluster.hosts[*at].count(Table::Fetch)).sum();
        assert!(queued > 0);
        // The lag stays the same.
        let len = 1000 * 14_usize.saturating_sub(queued);
        cluster.put_at_primary(&format!("new-{number}"), contents(number, len));
        if !has_old(&cluster) {
            assert_eq!(cluster.count_kept(&SITE, kept::OBJECT_PREFIX), 0);
            cluster.lose_primary();
            return assert_eq!(cluster.read_at_site("backlog"), Some(contents(2, 14_000)));
        }
    }
    panic!("nothing is released");
}

#[test]
#[ignore = "left to .ci/run"]
fn nothing_is_released_during_a_cut_or_while_a_node_of_the_site_is_down() {
    for down in [&PRIMARY[..], &SITE[1..]] {
        let mut cluster = two_sites();
        (1..5).for_each(|number| cluster.put_at_primary(&format!("{number}"), blocks(number)));
        (1..5).for_each(|number| cluster.delete_at_primary(&format!("{number}")));
        cluster.elapse(Duration::from_secs(601));
        cluster.run_each(&ALL, &[Job::Queue, Job::Queue]);
        let rows = cluster.count_kept(&SITE, kept::PREFIX);
        let stored = cluster.count_site_blocks();
        cluster.set_down(down);
        cluster.work_for(&SITE.into_iter().filter(|at| !down.contains(at)).collect::<Vec<_>>(), 12);
        assert_eq!((cluster.count_kept(&SITE, kept::PREFIX), stored), (rows, 20));
        assert_eq!(cluster.count_site_blocks(), 20);
        cluster.set_down(&[]);
        cluster.work_for(&ALL, 8);
        assert_eq!((cluster.count_kept(&SITE, kept::PREFIX), cluster.count_site_blocks()), (0, 0));
    }
}

/// After a cut, anti-entropy brings the drop of the old data, and the line fails before any object
/// row.
#[test]
#[ignore = "left to .ci/run"]
fn an_object_survives_if_only_the_drop_of_its_data_has_arrived() {
    for tables in [&[Table::BlockRef][..], &[Table::Intent], &[Table::Intent, Table::BlockRef]] {
        let mut cluster = two_sites();
        cluster.put_at_primary("a", blocks(1));
        cluster.set_down(&SITE);
        cluster.put_at_primary("a", blocks(2));
        cluster.work_for(&PRIMARY, 6);
        for (at, table) in SITE.into_iter().flat_map(|at| tables.iter().map(move |it| (at, *it))) {
            let ring = &cluster.hosts[at].view.ring;
            let rows = cluster.hosts[0].store.rows(table);
            let held =
                rows.filter(|(key, _)| ring.holds(node_id(at), key::position_of(key).unwrap()));
            let held: Vec<_> = held.map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
            held.into_iter().for_each(|(key, value)| cluster.hosts[at].merge(table, &key, value));
        }
        cluster.set_primary_up(false);
        cluster.work_for(&SITE, 8);
        cluster.lose_primary();
        cluster.work_for(&SITE, 12);
        assert_eq!(cluster.read_at_site("a"), Some(blocks(1)), "{tables:?}");
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn a_current_version_that_was_deleted_by_its_id_comes_back_only_on_request() {
    let mut cluster = two_sites();
    cluster.enable_versioning();
    cluster.block_line();
    cluster.put_at_primary("key", blocks(1));
    let reply = cluster.expect_ok(PRIMARY[0], Req::put("/bucket/key", contents(2, 50)));
    let id = reply.header("x-amz-version-id").expect("an ID").to_owned();
    cluster.delete_at_primary(&format!("key?versionId={id}"));
    cluster.work_for(&ALL, 8);
    cluster.lose_primary();
    cluster.work_for(&SITE, 12);
    assert_eq!(cluster.read_at_site("key"), None);
    assert!(cluster.has_site_problem(code::RESTORABLE_OBJECTS));
    cluster.ask_site(KeepRequest::Restore(None));
    cluster.work_for(&SITE, 12);
    assert_eq!(cluster.read_at_site("key"), Some(contents(2, 50)));
}

#[test]
#[ignore = "left to .ci/run"]
fn an_object_reverts_past_the_versions_that_were_deleted_by_their_ids() {
    let mut cluster = two_sites();
    cluster.enable_versioning();
    cluster.put_at_primary("key", blocks(1));
    cluster.block_line();
    cluster.put_at_primary("key", blocks(2));
    // The small version arrives complete, and is no longer current when it is deleted.
    let ids = [contents(3, 50), blocks(4)].map(|body| {
        let reply = cluster.expect_ok(PRIMARY[0], Req::put("/bucket/key", body));
        reply.header("x-amz-version-id").expect("an ID").to_owned()
    });
    for id in ids {
        cluster.delete_at_primary(&format!("key?versionId={id}"));
    }
    cluster.work_for(&ALL, 8);
    cluster.lose_primary();
    cluster.work_for(&SITE, 12);
    assert_eq!(cluster.read_at_site("key"), Some(blocks(1)));
}

#[test]
#[ignore = "left to .ci/run"]
fn multipart_objects_and_versions_are_restored() {
    for is_versioned in [false, true] {
        let mut cluster = two_sites();
        cluster.hosts.iter_mut().for_each(|host| host.view_mut().config.block_size = 2 << 20);
        if is_versioned {
            cluster.enable_versioning();
        }
        let parts = [contents(1, PART_MIN as usize), contents(2, 500)];
        cluster.upload_parts("big", &parts);
        cluster.block_line();
        cluster.upload_parts("big", &[contents(3, 500)]);
        cluster.upload_parts("big", &[contents(4, 500)]);
        cluster.work_for(&ALL, 8);
        cluster.lose_primary();
        cluster.work_for(&SITE, 12);
        assert!(cluster.read_at_site("big") == Some(parts.concat()), "{is_versioned}");
        assert_eq!(cluster.count_kept(&SITE, kept::PREFIX), 0);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn the_newer_contents_win_again_if_the_primary_zone_returns() {
    let mut cluster = two_sites();
    ["a", "rewritten", "pack"]
        .iter()
        .zip(1..)
        .for_each(|(key, old)| cluster.put_at_primary(key, blocks(old)));
    cluster.block_line();
    ["a", "rewritten"]
        .iter()
        .zip(10..)
        .for_each(|(key, new)| cluster.put_at_primary(key, blocks(new)));
    cluster.delete_at_primary("pack");
    cluster.work_for(&ALL, 8);
    cluster.lose_primary();
    cluster.ask_site(KeepRequest::Restore(None));
    cluster.expect_ok(SITE[0], Req::put("/bucket/rewritten", blocks(20)));
    cluster.work_for(&SITE, 12);
    assert_eq!(cluster.read_at_site("a"), Some(blocks(1)));
    cluster.set_primary_up(true);
    for _ in 0..3 {
        cluster.run_each(&PRIMARY, &[Job::Offload]);
        cluster.work_for(&ALL, 6);
    }
    cluster.set_primary_up(false);
    let found = ["a", "rewritten", "pack"].map(|key| cluster.read_at_site(key));
    assert_eq!(found, [10, 20, 3].map(|number| Some(blocks(number))));
}

#[test]
#[ignore = "left to .ci/run"]
fn a_restoration_while_the_primary_zone_works_changes_and_releases_nothing() {
    let mut cluster = two_sites();
    cluster.put_at_primary("a", blocks(1));
    cluster.block_line();
    cluster.put_at_primary("a", blocks(2));
    cluster.ask_site(KeepRequest::Restore(None));
    cluster.work_for(&ALL, 8);
    assert_eq!(cluster.expect_ok(0, Req::get("/bucket/a")).body, blocks(2));
    cluster.lose_primary();
    assert_eq!(cluster.read_at_site("a"), Some(blocks(1)));
}

#[test]
fn kept_objects_are_listed_and_named_in_the_plan_of_a_recovery() {
    let mut cluster = two_sites();
    ["a", "b"].iter().zip(1..).for_each(|(key, old)| cluster.put_at_primary(key, blocks(old)));
    cluster.block_line();
    (10..13).for_each(|new| cluster.put_at_primary("a", blocks(new)));
    cluster.delete_at_primary("b");
    let mut listed = Vec::new();
    for at in SITE {
        let page = cluster.run_flow(at, |cx| async move {
            json!(mews_admin::kept::list_objects(&cx, None).await.unwrap())
        });
        let describe =
            |it: &Value| json!([it["bucket"], it["key"], it["bytes"], it["isDeleted"]]).to_string();
        listed.extend(page["objects"].as_array().unwrap().iter().map(describe));
    }
    listed.sort();
    assert_eq!(listed, [r#"["bucket","a",15000,false]"#, r#"["bucket","b",5000,true]"#]);
    let plan = cluster.run_flow(SITE[0], |cx| async move {
        mews_admin::kept::describe_kept(&cx, &PRIMARY.map(node_id), |node| node.to_string())
            .await
            .join("\n")
    });
    for part in ["1 overwritten", "1 deleted", "`mews kept restore`"] {
        assert!(plan.contains(part), "{plan}");
    }
}
