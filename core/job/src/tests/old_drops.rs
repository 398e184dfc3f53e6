//! An old database drops no data on other nodes, but its deletions stay in force.

use mews_core::testing::Req;
use mews_store::table::{access::AccessKeyRow, upload::UploadRow};

use super::{
    objects::{ENABLE_VERSIONING, send_expecting_success},
    returning_node::cluster_with_old_object,
    tombstones::{BUCKET, completed_upload_ops, data_ops, merge_op, object_op, shard_position},
    *,
};

const HOUR: Duration = Duration::from_hours(1);

/// The node finds out that it has lost rows.
fn begin_recovery(cluster: &mut Cluster, at: usize) {
    let view = cluster.hosts[at].view_mut();
    view.recovering = true;
    view.must_forget_drops = true;
    view.complete_version = 0;
}

fn end_recovery(cluster: &mut Cluster, at: usize) {
    assert_eq!(cluster.run(at, Job::Sync), JobOutcome::Synced { version: 1 });
    let view = cluster.hosts[at].view_mut();
    assert!(!view.must_forget_drops);
    view.recovering = false;
    view.complete_version = 1;
}

pub(super) fn recover(cluster: &mut Cluster, at: usize) {
    begin_recovery(cluster, at);
    end_recovery(cluster, at);
}

/// Drops the data of [`data_ops`] on one node, as an image does that runs alone.
fn drop_locally(cluster: &mut Cluster, at: usize, number: u64) {
    let mut ops = vec![intent_op(shard_position(), test_id(number), IntentRow::Dropped)];
    for op in data_ops(number) {
        let Op::Merge { table, key, .. } = op else { panic!("a row") };
        ops.push(match table {
            Table::BlockRef => merge_op(key, &BlockRefRow::Dropped),
            _ => remove_op(table, key),
        });
    }
    cluster.hosts[at].apply_ops(ops);
}

fn queue_drop(cluster: &mut Cluster, at: usize, number: u64) {
    let job =
        QueueItem::DropData { position: shard_position(), data: test_id(number), unless: None };
    let due = cluster.now.wall.after(HOUR);
    cluster.hosts[at].apply_ops(vec![Op::Enqueue { due, job }]);
}

#[track_caller]
fn assert_data_stays(cluster: &mut Cluster) {
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::BlockList, 2);
    // Dropped references are collected by now.
    cluster.assert_rows(Table::BlockRef, 2);
}

#[test]
fn an_old_image_drops_no_data_on_other_nodes() {
    let mut cluster = cluster_with_old_object();
    drop_locally(&mut cluster, 2, 5);
    recover(&mut cluster, 2);
    assert_data_stays(&mut cluster);
}

#[test]
fn a_restart_forgets_no_drop() {
    let mut cluster = cluster_with_old_object();
    drop_locally(&mut cluster, 2, 5);
    cluster.set_recovering(&[2]);
    end_recovery(&mut cluster, 2);
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::BlockList, 0);
}

#[test]
fn queued_drops_of_an_old_database_do_not_run() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([data_ops(5), completed_upload_ops()].concat());
    // The upload, and the data of its part.
    for number in [3, 5] {
        queue_drop(&mut cluster, 2, number);
    }
    recover(&mut cluster, 2);
    assert_data_stays(&mut cluster);
    cluster.assert_rows(Table::Manifest, 1);
}

#[test]
fn a_recovering_node_fetches_no_drop_that_its_peer_has_yet_to_forget() {
    let mut cluster = cluster_with_old_object();
    drop_locally(&mut cluster, 2, 5);
    begin_recovery(&mut cluster, 2);
    recover(&mut cluster, 1);
    end_recovery(&mut cluster, 2);
    assert_data_stays(&mut cluster);
}

/// A write has failed during a cut, and its cleanup could not reach the holders of the blocks.
#[test]
fn a_recovering_node_fetches_no_list_of_a_drop_that_its_peer_has_yet_to_forget() {
    let mut cluster = three_replicas();
    let position = shard_position();
    let [failed, written] = [5, 6].map(test_id);
    cluster.hosts[2].apply_ops(vec![
        block_list_op(position, failed, 0, &test_block(7)),
        block_list_op(position, written, 0, &test_block(7)),
        intent_op(position, failed, IntentRow::Dropped),
    ]);
    begin_recovery(&mut cluster, 2);
    recover(&mut cluster, 1);
    let lists = cluster.hosts[1].store.rows(Table::BlockList);
    assert_eq!(Vec::from_iter(lists.map(|(row_key, _)| key::data_of(row_key))), [Some(written)]);
}

#[test]
fn a_recovery_fetches_the_drops_that_the_others_have() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(data_ops(5));
    (0..3).for_each(|at| drop_locally(&mut cluster, at, 5));
    recover(&mut cluster, 2);
    assert_eq!(cluster.replicated_rows(2), cluster.replicated_rows(0));
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

#[test]
fn a_recovery_keeps_done_intents_and_closed_uploads() {
    let mut cluster = three_replicas();
    let aborted = key::upload(BUCKET, 0, b"key", test_id(3));
    cluster.hosts[2].apply_ops(vec![
        intent_op(shard_position(), test_id(5), IntentRow::Done),
        merge_op(aborted, &UploadRow::Closed { etag: None }),
    ]);
    recover(&mut cluster, 2);
    cluster.sync_all();
    cluster.assert_rows(Table::Intent, 1);
    cluster.assert_rows(Table::Upload, 1);
}

/// Otherwise, the rows would spread, and name blocks that were rightly deleted.
#[test]
fn rows_of_a_pending_cleanup_go_if_the_other_holders_have_erased_them() {
    for (ops, number) in [(vec![], 5), (completed_upload_ops()[..1].to_vec(), 3)] {
        let mut cluster = three_replicas();
        cluster.apply_on_replicas([data_ops(5), ops].concat());
        cluster.apply_on_replicas(vec![intent_op(
            shard_position(),
            test_id(number),
            IntentRow::Dropped,
        )]);
        let snapshot = cluster.hosts[2].store.clone();
        cluster.run_jobs_for_days();
        cluster.assert_empty();
        cluster.hosts[2].store = snapshot;
        recover(&mut cluster, 2);
        cluster.run_jobs_for_days();
        cluster.assert_empty();
    }
}

/// A salvage has lost the queued cleanup of a write that had reached no other node.
#[test]
fn rows_of_a_drop_without_a_queued_cleanup_go_unless_another_holder_has_them() {
    for (ops, number) in [(vec![], 5), (completed_upload_ops()[..1].to_vec(), 3)] {
        for (writers, list_rows) in [(2..3, 0), (1..3, 2)] {
            let mut cluster = three_replicas();
            writers.for_each(|at| cluster.hosts[at].apply_ops([data_ops(5), ops.clone()].concat()));
            let host = &mut cluster.hosts[2];
            host.apply_ops(vec![intent_op(shard_position(), test_id(number), IntentRow::Dropped)]);
            let queued = host.store.rows(Table::Queue);
            let removals = queued.map(|(key, _)| remove_op(Table::Queue, key.to_vec())).collect();
            host.apply_ops(removals);
            recover(&mut cluster, 2);
            assert_eq!(cluster.hosts[2].count(Table::BlockList), list_rows);
            cluster.sync_all();
            cluster.assert_rows(Table::BlockList, list_rows);
        }
    }
}

#[test]
fn rows_of_a_forgotten_drop_stay_while_no_other_holder_answers() {
    let one_copy = Cluster::without_rows(3, &build_layout(1, 3, |_| vec![2]));
    let mut all_restored = three_replicas();
    (0..2).for_each(|at| begin_recovery(&mut all_restored, at));
    // No other node can have an object that names the data of a sole holder.
    for (mut cluster, list_rows) in [(one_copy, 0), (all_restored, 2)] {
        cluster.hosts[2].apply_ops(data_ops(5));
        queue_drop(&mut cluster, 2, 5);
        recover(&mut cluster, 2);
        cluster.elapse(2 * HOUR);
        cluster.run(2, Job::Queue);
        let count = |table| cluster.hosts[2].count(table);
        assert_eq!([Table::BlockList, Table::BlockRef].map(count), [list_rows, 2]);
    }
}

#[test]
fn drop_that_no_other_holder_could_confirm_is_judged_once_all_answer() {
    for (mut cluster, list_rows) in [(three_replicas(), 0), (cluster_with_old_object(), 2)] {
        let dropped = intent_op(shard_position(), test_id(5), IntentRow::Dropped);
        cluster.hosts[2].apply_ops([data_ops(5), vec![dropped]].concat());
        begin_recovery(&mut cluster, 2);
        cluster.set_down(&[0, 1]);
        cluster.run(2, Job::Sync);
        assert_eq!(cluster.hosts[2].count(Table::BlockList), 2);
        cluster.set_down(&[]);
        end_recovery(&mut cluster, 2);
        cluster.run_jobs_for_days();
        cluster.assert_rows(Table::BlockList, list_rows);
    }
}

#[test]
fn a_deletion_that_only_a_restored_node_has_stays_in_force_and_frees_its_data() {
    let mut cluster = cluster_with_old_object();
    cluster.hosts[2].apply_ops(vec![object_op(2, Content::Deleted)]);
    drop_locally(&mut cluster, 2, 5);
    recover(&mut cluster, 2);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

/// Deletes an object, a version, an upload, a bucket and a key. Then all nodes except `keeper` lose
/// these deletions. Returns the requests that must find nothing.
pub(super) fn delete_only_on(cluster: &mut Cluster, keeper: usize) -> Vec<String> {
    let send = send_expecting_success;
    send(cluster, Req::put("/bucket/object", vec![7; 9000]));
    for path in ["/empty", "/versioned"] {
        send(cluster, Req::put(path, ""));
    }
    send(cluster, Req::put("/versioned?versioning", ENABLE_VERSIONING));
    let version = send(cluster, Req::put("/versioned/key", vec![8; 9000])).expect("an ID");
    let created = cluster.send(0, Req::new("POST", "/bucket/upload?uploads")).text().to_owned();
    let upload = created.split("UploadId>").nth(1).unwrap().trim_end_matches("</");
    cluster.hosts.iter_mut().for_each(|host| host.add_key(REVOKED_KEY, "secret", false));
    let before: Vec<MapStore> = cluster.hosts.iter().map(|host| host.store.clone()).collect();
    let paths = vec![
        "/bucket/object".to_owned(),
        format!("/versioned/key?versionId={version}"),
        format!("/bucket/upload?uploadId={upload}"),
        "/empty".to_owned(),
    ];
    for path in &paths {
        assert_eq!(cluster.send(0, Req::get(path)).status, 200, "{path}");
        send(cluster, Req::new("DELETE", path));
    }
    let (row_key, row) = read_revoked_key(&cluster.hosts[keeper]);
    cluster.hosts[keeper]
        .apply_ops(vec![merge_op(row_key, &AccessKeyRow { deleted: true, ..row })]);
    for (at, store) in before.into_iter().enumerate().filter(|(at, _)| *at != keeper) {
        cluster.hosts[at].store = store;
    }
    paths
}

const REVOKED_KEY: &str = "GKrevoked";

fn read_revoked_key(host: &Host) -> (Vec<u8>, AccessKeyRow) {
    let mut rows = host.store.rows(Table::AccessKey);
    let (row_key, value) = rows.find(|(key, _)| key.ends_with(REVOKED_KEY.as_bytes())).unwrap();
    (row_key.to_vec(), table::decode(Table::AccessKey, value).unwrap())
}

#[track_caller]
pub(super) fn assert_deleted_on(cluster: &mut Cluster, at: usize, paths: &[String]) {
    for path in paths {
        assert_eq!(cluster.send(at, Req::get(path)).status, 404, "{path}");
    }
    assert!(read_revoked_key(&cluster.hosts[at]).1.deleted);
}

#[test]
fn deletions_of_each_kind_that_only_a_restored_node_has_stay_in_force() {
    let mut cluster = Cluster::replicated(3);
    let paths = delete_only_on(&mut cluster, 2);
    recover(&mut cluster, 2);
    cluster.sync_all();
    cluster.set_down(&[2]);
    assert_deleted_on(&mut cluster, 0, &paths);
}
