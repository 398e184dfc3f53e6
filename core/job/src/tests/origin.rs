//! A snapshot is restored into a cluster that was founded after it. The founders' lack of its rows
//! proves nothing.

use std::assert_matches;

use mews_base::id::ClusterId;
use mews_cluster::{placement::lineage::Lineage, testing::create_single_node};
use mews_domain::bucket::delete::{DeleteOutcome, delete_bucket};
use mews_store::table::{access::BucketRow, origin::OriginRow};

use super::{
    returning_node::{cluster_with_old_object, inline_object_op},
    tombstones::{BUCKET, blocks_content, object_op},
    *,
};
use crate::repair::Repair;

/// The database of a node with an old object of blocks and a new inline one.
fn take_snapshot() -> MapStore {
    let mut cluster = cluster_with_old_object();
    let bucket = Op::merge(BUCKET.0, &BucketRow { shards: 1, ..BucketRow::default() });
    cluster.apply_on_replicas(vec![bucket, inline_object_op(b"new", cluster.now.wall)]);
    cluster.hosts[2].store.clone()
}

/// Makes a database name no cluster, as a migration of its format does.
fn forget_origin(host: &mut Host) {
    host.apply_ops(vec![meta::ORIGIN.set_op(&OriginRow::default())]);
}

/// Three nodes with empty databases, some days after [`take_snapshot`] began.
fn found_cluster() -> Cluster {
    found_cluster_with(layout_held_by(1, &[0, 1, 2]))
}

fn found_cluster_with(layout: Layout) -> Cluster {
    let mut cluster = Cluster::without_rows(6, &layout);
    cluster.elapse(Duration::from_hours(3 * 24));
    for host in &mut cluster.hosts {
        let view = host.view_mut();
        view.cluster = Some(ClusterId([9; 16]));
        view.complete_version = 0;
    }
    cluster.sync_all();
    cluster.activate_layouts(&[layout]);
    cluster
}

/// Node 2 recovers after a restore.
fn recover(cluster: &mut Cluster) {
    let view = cluster.hosts[2].view_mut();
    view.recovering = true;
    view.complete_version = 0;
    assert_matches!(cluster.run(2, Job::Sync), JobOutcome::Synced { .. });
    let view = cluster.hosts[2].view_mut();
    view.recovering = false;
    view.complete_version = 1;
}

fn restore_into_new_cluster(has_origin: bool) -> Cluster {
    let mut cluster = found_cluster();
    cluster.hosts[2].store = take_snapshot();
    if !has_origin {
        forget_origin(&mut cluster.hosts[2]);
    }
    recover(&mut cluster);
    cluster
}

#[test]
#[ignore = "left to .ci/run"]
fn objects_of_a_snapshot_with_no_or_another_cluster_are_held_with_their_blocks() {
    for has_origin in [false, true] {
        let mut cluster = restore_into_new_cluster(has_origin);
        assert_eq!(cluster.count_held(2), 2, "{has_origin}");
        cluster.run_jobs_for_days();
        for repair in [Repair::Versions, Repair::BlockRefs] {
            (0..3).for_each(|at| super::repair::run_repair(&mut cluster, at, repair));
        }
        cluster.run_jobs_for_days();
        cluster.publish_held(2);
        cluster.sync_all();
        for table in [Table::Object, Table::BlockList, Table::BlockRef] {
            cluster.assert_rows(table, 2);
        }
    }
}

fn has_recorded_loss(cluster: &mut Cluster, at: usize) -> bool {
    cluster.run_flow(at, |cx| async move { meta::LOSS.exists(&cx).await }).unwrap()
}

#[test]
fn snapshot_of_another_cluster_records_a_loss() {
    assert!(has_recorded_loss(&mut restore_into_new_cluster(true), 2));
    // A snapshot that names no cluster may be from this one.
    assert!(!has_recorded_loss(&mut restore_into_new_cluster(false), 2));
}

#[test]
fn complete_database_that_changes_its_cluster_records_no_loss() {
    let mut cluster = found_cluster();
    let view = cluster.hosts[2].view_mut();
    view.cluster = Some(ClusterId([10; 16]));
    view.complete_version = 1;
    cluster.run(2, Job::Sync);
    assert!(!has_recorded_loss(&mut cluster, 2));
}

#[test]
fn published_objects_stay_in_doubt_until_the_other_nodes_have_fetched_them() {
    let mut cluster = restore_into_new_cluster(true);
    cluster.run_jobs_for_days();
    cluster.publish_held(2);
    assert_matches!(cluster.run(2, Job::Sync), JobOutcome::Synced { .. });
    recover(&mut cluster);
    assert_eq!(cluster.count_held(2), 2);
}

#[test]
fn deletions_are_proven_again_once_the_other_nodes_have_fetched_the_objects() {
    let mut cluster = restore_into_new_cluster(true);
    cluster.publish_held(2);
    cluster.run_jobs_for_days();
    let snapshot = cluster.hosts[2].store.clone();
    cluster.apply_on_replicas(vec![object_op(2, Content::Deleted)]);
    cluster.run_jobs_for_days();
    cluster.hosts[2].store = snapshot;
    recover(&mut cluster);
    assert_eq!((cluster.hosts[2].count(Table::Object), cluster.count_held(2)), (1, 0));
}

#[test]
fn an_upgraded_database_takes_the_cluster_of_its_layout() {
    let mut cluster = cluster_with_old_object();
    forget_origin(&mut cluster.hosts[2]);
    cluster.sync_all();
    let snapshot = cluster.hosts[2].store.clone();
    cluster.apply_on_replicas(vec![object_op(2, Content::Deleted)]);
    cluster.run_jobs_for_days();
    cluster.hosts[2].store = snapshot;
    recover(&mut cluster);
    assert_eq!((cluster.hosts[2].count(Table::Object), cluster.count_held(2)), (0, 0));
}

#[test]
fn a_bucket_with_held_objects_is_not_empty() {
    let mut cluster = restore_into_new_cluster(true);
    cluster.sync_all();
    cluster.hosts[0].view_mut().peers.get_mut(&node_id(2)).unwrap().holds_rows_back = true;
    for at in [0, 2] {
        let outcome = cluster.run_flow(at, |cx| async move { delete_bucket(&cx, BUCKET).await });
        assert_eq!(outcome, Ok(DeleteOutcome::HasHeldObjects), "{at}");
    }
}

#[test]
fn held_objects_are_listed_by_bucket_and_key() {
    let mut cluster = restore_into_new_cluster(true);
    let listed = cluster.run_flow(2, |cx| async move { held_rows::list_held(&cx, &[]).await });
    let held_rows::HeldPage { objects, next, .. } = listed.unwrap();
    let keys: Vec<&str> = objects.iter().map(|held| held.name.key.as_str()).collect();
    assert_eq!((keys, next), (vec!["key", "new"], None));
}

#[test]
fn restored_and_published_objects_get_their_missing_references_at_once() {
    let mut cluster = restore_into_new_cluster(true);
    for is_published in [false, true] {
        super::objects::lose_rows(&mut cluster, Table::BlockRef, |_, _| true);
        if is_published {
            cluster.publish_held(2);
        }
        cluster.run(2, Job::Repair);
        cluster.assert_rows(Table::BlockRef, 2);
    }
}

/// The history in which the roles and parameters of `next` follow `first`.
fn build_lineage(first: &Layout, next: &Layout, now: Timestamp) -> Lineage {
    let id = ClusterId([1; 16]);
    let mut lineage = Lineage::new(id, first.clone());
    for (node, role) in &next.roles {
        lineage.stage_role(*node, Some(role.clone()), now).unwrap();
    }
    lineage.stage_parameters(next.parameters.clone(), now).unwrap();
    let draft = lineage.draft().unwrap();
    lineage.apply(draft, id, now).unwrap();
    lineage
}

/// The image of node 0 is from the time of one copy, and accepts a write before any peer answers.
#[test]
fn write_that_a_restored_image_has_acknowledged_alone_is_kept() {
    let single = layout_held_by(1, &[0]);
    let grown = layout_held_by(2, &[0, 1, 2]);
    for (time_alone, held) in [(Duration::from_mins(1), 0), (PAST_ALL_DELAYS, 1)] {
        let mut cluster = cluster_with_layouts(std::slice::from_ref(&single));
        let image = cluster.hosts[0].store.clone();
        cluster.activate_layouts(&[single.clone(), grown.clone()]);
        cluster.sync_all();
        cluster.activate_layouts(std::slice::from_ref(&grown));
        cluster.run_jobs_for_days();

        cluster.hosts[0].store = image;
        let written = inline_object_op(b"alone", cluster.now.wall);
        cluster.hosts[0].apply_ops(vec![written]);
        cluster.elapse(time_alone);
        let mut status = create_single_node(cluster.now).status(cluster.now);
        status.lineage = build_lineage(&single, &grown, cluster.now.wall).into();
        cluster.hosts[0].status = Some(status);
        cluster.set_recovering(&[0]);
        assert_matches!(cluster.run(0, Job::Sync), JobOutcome::Synced { .. });
        cluster.set_recovering(&[]);
        assert_eq!(cluster.count_held(0), held);
        if held > 0 {
            cluster.publish_held(0);
        }
        cluster.sync_all();
        cluster.assert_rows(Table::Object, 1);
    }
}

/// Nodes 0 and 2 join the only holder at once. Node 2 fetches the foreign rows of node 0, and has
/// no such rows of its own. Node 0 is still recovering when node 2 judges them, or has ended.
#[test]
fn rows_fetched_from_a_recovering_node_keep_their_data_for_its_verdict() {
    for has_source_ended in [false, true] {
        let single = layout_held_by(1, &[1]);
        let grown = layout_held_by(2, &[0, 1, 2]);
        let mut cluster = found_cluster_with(single.clone());
        cluster.set_layouts(&[&single, &grown], 1);
        cluster.hosts[0].store = take_snapshot();
        cluster.set_recovering(&[0, 2]);
        if has_source_ended {
            // The first attempt of node 2 fetches the rows, but lacks the only witness.
            cluster.down.insert(1);
            cluster.run(2, Job::Sync);
            cluster.down.clear();
            assert_matches!(cluster.run(0, Job::Sync), JobOutcome::Synced { .. });
            cluster.set_recovering(&[2]);
        }
        assert_matches!(cluster.run(2, Job::Sync), JobOutcome::Synced { .. });
        if !has_source_ended {
            cluster.set_recovering(&[0]);
            assert_matches!(cluster.run(0, Job::Sync), JobOutcome::Synced { .. });
        }
        cluster.set_recovering(&[]);
        cluster.sync_all();
        cluster.activate_layouts(&[grown]);
        cluster.run_jobs_for_days();
        cluster.publish_held(0);
        cluster.sync_all();
        for table in [Table::Object, Table::BlockList] {
            cluster.assert_rows(table, 2);
        }
    }
}

#[test]
fn a_dead_holder_keeps_no_returning_node_from_removing_deleted_objects() {
    let mut cluster = cluster_with_old_object();
    let database = cluster.hosts[2].store.clone();
    cluster.apply_on_replicas(vec![object_op(2, Content::Deleted)]);
    cluster.run_jobs_for_days();
    cluster.hosts[3].store = database;
    cluster.down.insert(2);
    cluster.activate_layouts(&[layout_held_by(1, &[0, 1, 2]), layout_held_by(2, &[0, 1, 3])]);
    cluster.set_recovering(&[3]);
    cluster.run(3, Job::Sync);
    assert_eq!((cluster.hosts[3].count(Table::Object), cluster.count_held(3)), (0, 0));
}

#[test]
fn an_earlier_version_does_not_replace_a_held_one() {
    for versions in [[1, 2], [2, 1]] {
        let mut cluster = found_cluster();
        let build_row = |version| ObjectRow::new(test_id(version), blocks_content(version));
        let row_key = key::object(BUCKET, 0, b"key");
        for version in versions {
            cluster.hosts[2].apply_ops(vec![Op::merge(row_key.clone(), &build_row(version))]);
            let (row_key, value) = (row_key.clone(), table::encode(&build_row(version)));
            let held = cluster.run_flow(2, |cx| async move {
                held_rows::hold_back(&cx, Table::Object, &[(&row_key, &value)]).await
            });
            held.unwrap();
        }
        assert_eq!((cluster.hosts[2].count(Table::Object), cluster.count_held(2)), (0, 1));
        let held = meta::HELD_ROWS.at(key::held_row(Table::Object, &row_key));
        let held = cluster.run_flow(2, |cx| async move { held.get(&cx).await });
        assert_eq!(held.unwrap().unwrap().0[..], table::encode(&build_row(2)), "{versions:?}");
    }
}
