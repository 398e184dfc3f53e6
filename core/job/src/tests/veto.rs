//! Each doubt keeps the data of the deletions that wait for it, and only for as long as the doubt
//! lasts.

use std::assert_matches;

use mews_base::id::ClusterId;
use mews_cluster::{
    node::status::{NodeStatus, Status},
    placement::lineage::Lineage,
    testing::create_single_node,
};
use mews_store::{
    snapshots::SalvageRow,
    table::{access::BucketRow, upload::UploadRow},
};

use super::{
    proof::{object_referrer, writing_intent},
    tombstones::{
        BUCKET, blocks_content, completed_upload_ops, data_ops, merge_op, object_op,
        shard_position, two_byte_part,
    },
    unclaimed::{cluster_with_quarantined_file, count_quarantined, free_quarantined_files},
    *,
};
use crate::{gc::veto::Doubt, repair::Repair};

const EIGHT_DAYS: Duration = Duration::from_hours(8 * 24);

/// The node without a role that has rows to hand over.
const LEAVING: usize = 3;

pub(super) fn build_status_with_leaving_node(cluster: &Cluster) -> Status {
    let id = ClusterId([1; 16]);
    let mut lineage = Lineage::new(id, build_layout(1, 4, |at| vec![0, 1, 2 + at % 2]));
    let draft = lineage.draft_without(vec![node_id(LEAVING)]).unwrap();
    lineage.apply(draft, id, cluster.now.wall).unwrap();
    let mut status = create_single_node(cluster.now).status(cluster.now);
    status.lineage = lineage.into();
    status.nodes = vec![NodeStatus { id: node_id(LEAVING), up: true, ..NodeStatus::default() }];
    status
}

/// These nodes, which follow the first three, were removed together and without a hand-over. They
/// have been down for so long that they are not listed.
pub(super) fn build_status_with_forgotten_holders(cluster: &Cluster, removed: &[usize]) -> Status {
    let id = ClusterId([1; 16]);
    let nodes = 3 + removed.len();
    let layout = build_layout(1, nodes, |at| vec![0, 1, 2 + at % (nodes - 2)]);
    let mut lineage = Lineage::new(id, layout);
    for node in removed {
        lineage.stage_drain(node_id(*node), cluster.now.wall).unwrap();
    }
    lineage.apply(lineage.draft().unwrap(), id, cluster.now.wall).unwrap();
    let mut status = create_single_node(cluster.now).status(cluster.now);
    status.lineage = lineage.into();
    status
}

/// Runs `work` while one node has the doubt.
pub(super) fn run_in_doubt(
    cluster: &mut Cluster,
    at: usize,
    doubt: Doubt,
    work: impl FnOnce(&mut Cluster),
) {
    let held_key = key::held_row(Table::Object, &key::object(BUCKET, 0, b"held"));
    let record = match doubt {
        Doubt::HeldRows => meta::HELD_ROWS.at(held_key).set_op(&Default::default()),
        Doubt::Damage => meta::DAMAGED_COUNT.set_op(&1),
        Doubt::Salvage => meta::SALVAGED.set_op(&SalvageRow::default()),
        Doubt::Loss => facts::loss::record_loss(cluster.now.wall, "a snapshot was restored"),
        Doubt::HandOver => {
            let status = build_status_with_leaving_node(cluster);
            cluster.hosts.iter_mut().for_each(|host| host.status = Some(status.clone()));
            work(cluster);
            cluster.hosts.iter_mut().for_each(|host| host.status = None);
            return;
        }
    };
    let Op::Merge { key, .. } = record.clone() else { panic!("a record is a row") };
    cluster.hosts[at].apply_ops(vec![record]);
    work(cluster);
    cluster.hosts[at].apply_ops(vec![remove_op(Table::Meta, key)]);
}

/// Runs the job and the queue on node 0, until all delays have passed.
pub(super) fn clean_up(cluster: &mut Cluster, job: Job) {
    for _ in 0..5 {
        cluster.run(0, job);
        cluster.run(0, Job::Queue);
        cluster.elapse(Duration::from_hours(2));
    }
}

fn launch_and_clean_up(cluster: &mut Cluster, repair: Repair) {
    super::repair::order_repair(cluster, 0, repair);
    clean_up(cluster, Job::Repair);
}

pub(super) fn count_live_references(cluster: &Cluster) -> usize {
    let rows = cluster.hosts[0].store.rows(Table::BlockRef);
    let rows = rows.map(|(_, value)| table::decode::<BlockRefRow>(Table::BlockRef, value).unwrap());
    rows.filter(|row| row.is_live()).count()
}

/// `rows` have two references, which `work` on node 0 drops. It must wait for a doubt on that node,
/// and for one on another holder.
fn assert_data_waits(doubt: Doubt, rows: &[Op], work: impl Fn(&mut Cluster)) {
    for at in [0, 2] {
        let mut cluster = three_replicas();
        cluster.apply_on_replicas(rows.to_vec());
        cluster.restart();
        run_in_doubt(&mut cluster, at, doubt, &work);
        assert_eq!(count_live_references(&cluster), 2, "during {doubt:?} at {at}");
        work(&mut cluster);
        assert_eq!(count_live_references(&cluster), 0, "after {doubt:?} at {at}");
    }
}

fn interrupted_write_ops() -> Vec<Op> {
    [vec![writing_intent(object_referrer())], data_ops(5)].concat()
}

pub(super) fn part_ops() -> Vec<Op> {
    let part = merge_op(key::part(shard_position(), test_id(3), 1), &two_byte_part(5));
    [data_ops(5), vec![part]].concat()
}

fn upload_op(row: &UploadRow) -> Op {
    merge_op(key::upload(BUCKET, 0, b"key", test_id(3)), row)
}

fn assert_interrupted_write_waits(doubt: Doubt) {
    assert_data_waits(doubt, &interrupted_write_ops(), |cluster| clean_up(cluster, Job::Intents));
}

fn assert_orphaned_data_waits(doubt: Doubt) {
    assert_data_waits(doubt, &data_ops(5), |it| launch_and_clean_up(it, Repair::Versions));
    assert_data_waits(doubt, &part_ops(), |it| launch_and_clean_up(it, Repair::Uploads));
    let mut references = data_ops(5);
    references.retain(|op| matches!(op, Op::Merge { table: Table::BlockRef, .. }));
    assert_data_waits(doubt, &references, |it| launch_and_clean_up(it, Repair::BlockRefs));
    let mut without_manifest = part_ops();
    without_manifest.push(upload_op(&UploadRow::Closed { etag: Some("e".to_owned()) }));
    assert_data_waits(doubt, &without_manifest, |it| clean_up(it, Job::Queue));
}

fn assert_stale_upload_waits(doubt: Doubt) {
    let mut rows = part_ops();
    rows.push(merge_op(BUCKET.0.to_vec(), &BucketRow { shards: 1, ..BucketRow::default() }));
    rows.push(upload_op(&UploadRow::Open(Default::default())));
    assert_data_waits(doubt, &rows, |cluster| clean_up(cluster, Job::Uploads));
}

/// Node 0 has twenty blocks in use, and one orphan.
pub(super) fn cluster_with_orphan() -> Cluster {
    let mut cluster = three_replicas();
    cluster.hosts[0].put_data(POSITION, test_id(1), &(0..20).map(test_block).collect::<Vec<_>>());
    assert_eq!(cluster.hosts[0].files.store(&[test_block(20)]), [Ok(())]);
    cluster.elapse(EIGHT_DAYS);
    cluster
}

fn assert_quarantine_waits(doubt: Doubt) {
    let mut cluster = cluster_with_orphan();
    run_in_doubt(&mut cluster, 0, doubt, |cluster| clean_up(cluster, Job::Orphans));
    assert_eq!(cluster.hosts[0].blocks().len(), 21);
    clean_up(&mut cluster, Job::Orphans);
    assert_eq!(cluster.hosts[0].blocks().len(), 20);
}

/// The doubt is on another node than the file.
fn assert_orphaned_file_waits(doubt: Doubt) {
    let mut cluster = cluster_with_quarantined_file();
    run_in_doubt(&mut cluster, 2, doubt, free_quarantined_files);
    assert_eq!(count_quarantined(&cluster.hosts[0]), 1);
    free_quarantined_files(&mut cluster);
    assert_eq!(count_quarantined(&cluster.hosts[0]), 0);
}

/// A client has deleted an object, whose block is on node 0.
pub(super) fn cluster_with_deletion() -> Cluster {
    let mut cluster = three_replicas();
    for host in &mut cluster.hosts[..3] {
        host.put_data(shard_position(), test_id(5), &[test_block(1)]);
    }
    cluster.apply_on_replicas(vec![object_op(1, blocks_content(5))]);
    cluster.apply_on_replicas(vec![object_op(2, Content::Deleted)]);
    cluster
}

fn assert_unreferenced_block_waits(doubt: Doubt) {
    let mut cluster = cluster_with_deletion();
    run_in_doubt(&mut cluster, 0, doubt, |cluster| clean_up(cluster, Job::Queue));
    assert_eq!(cluster.hosts[0].blocks().len(), 1);
    clean_up(&mut cluster, Job::Queue);
    assert_eq!(cluster.hosts[0].blocks().len(), 0);
}

/// One test for each cell of the table that says "wait".
macro_rules! test_waits {
    ($($name:ident: $assert:ident($doubt:ident),)*) => {$(
        #[test]
        fn $name() {
            $assert(Doubt::$doubt);
        }
    )*};
}

test_waits! {
    unreferenced_block_waits_for_a_salvage: assert_unreferenced_block_waits(Salvage),
    interrupted_write_waits_for_held_rows: assert_interrupted_write_waits(HeldRows),
    interrupted_write_waits_for_a_hand_over: assert_interrupted_write_waits(HandOver),
    interrupted_write_waits_for_damaged_rows: assert_interrupted_write_waits(Damage),
    interrupted_write_waits_for_a_salvage: assert_interrupted_write_waits(Salvage),
    interrupted_write_waits_for_an_unconfirmed_loss: assert_interrupted_write_waits(Loss),
    stale_upload_waits_for_held_rows: assert_stale_upload_waits(HeldRows),
    stale_upload_waits_for_a_hand_over: assert_stale_upload_waits(HandOver),
    stale_upload_waits_for_damaged_rows: assert_stale_upload_waits(Damage),
    stale_upload_waits_for_a_salvage: assert_stale_upload_waits(Salvage),
    stale_upload_waits_for_an_unconfirmed_loss: assert_stale_upload_waits(Loss),
    orphaned_data_waits_for_held_rows: assert_orphaned_data_waits(HeldRows),
    orphaned_data_waits_for_a_hand_over: assert_orphaned_data_waits(HandOver),
    orphaned_data_waits_for_damaged_rows: assert_orphaned_data_waits(Damage),
    orphaned_data_waits_for_a_salvage: assert_orphaned_data_waits(Salvage),
    orphaned_data_waits_for_an_unconfirmed_loss: assert_orphaned_data_waits(Loss),
    quarantine_waits_for_damaged_rows: assert_quarantine_waits(Damage),
    orphaned_file_waits_for_held_rows: assert_orphaned_file_waits(HeldRows),
    orphaned_file_waits_for_a_hand_over: assert_orphaned_file_waits(HandOver),
    orphaned_file_waits_for_damaged_rows: assert_orphaned_file_waits(Damage),
    orphaned_file_waits_for_a_salvage: assert_orphaned_file_waits(Salvage),
    orphaned_file_waits_for_an_unconfirmed_loss: assert_orphaned_file_waits(Loss),
}

#[test]
fn deletion_by_a_client_frees_space_during_each_doubt_but_a_salvage() {
    for doubt in [Doubt::HeldRows, Doubt::HandOver, Doubt::Damage, Doubt::Loss] {
        let mut cluster = cluster_with_deletion();
        run_in_doubt(&mut cluster, 0, doubt, |cluster| clean_up(cluster, Job::Queue));
        assert_eq!(cluster.hosts[0].blocks().len(), 0, "{doubt:?}");
    }
}

#[test]
fn multipart_deletion_and_abort_by_a_client_drop_data_during_each_doubt() {
    let deleted = [completed_upload_ops(), vec![object_op(10, Content::Deleted)]].concat();
    let aborted = vec![upload_op(&UploadRow::Closed { etag: None })];
    for doubt in Doubt::ALL {
        for ending in [&deleted, &aborted] {
            let mut cluster = three_replicas();
            cluster.apply_on_replicas([part_ops(), ending.clone()].concat());
            run_in_doubt(&mut cluster, 0, doubt, |cluster| clean_up(cluster, Job::Queue));
            assert_eq!(count_live_references(&cluster), 0, "{doubt:?}");
        }
    }
}

#[test]
fn waiting_job_names_its_doubt() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(interrupted_write_ops());
    cluster.restart();
    run_in_doubt(&mut cluster, 1, Doubt::Salvage, |cluster| {
        let reason = Doubt::Salvage.describe_wait();
        assert_eq!(cluster.run(0, Job::Intents), JobOutcome::Stalled(reason));
    });
}

#[test]
fn row_that_is_held_back_during_the_search_keeps_its_data() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(interrupted_write_ops());
    cluster.restart();
    let mut job = cluster.begin_job(0, Job::Intents);
    while !job.pending_calls().iter().any(|(_, call)| call.effect.starts_with("Commit")) {
        assert!(job.step(&mut cluster), "the job marks the data as abandoned");
    }
    run_in_doubt(&mut cluster, 2, Doubt::HeldRows, |cluster| {
        job.run(cluster);
        clean_up(cluster, Job::Intents);
    });
    assert_eq!(count_live_references(&cluster), 2);
}

/// The holders refuse a row that names abandoned data.
#[test]
fn abandoned_write_and_hand_over_do_not_wait_for_each_other() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(interrupted_write_ops());
    cluster.apply_on_replicas(vec![intent_op(shard_position(), test_id(5), IntentRow::Abandoned)]);
    cluster.hosts[LEAVING].apply_ops(vec![object_op(1, blocks_content(5))]);
    run_in_doubt(&mut cluster, 0, Doubt::HandOver, |cluster| clean_up(cluster, Job::Intents));
    let wanted = mews_store::Guard::Wanted { position: shard_position(), data: test_id(5) };
    let batch = Batch::new(cluster.now.wall, vec![object_op(1, blocks_content(5))]);
    let outcome = cluster.hosts[0].apply(&batch.with_guard(wanted));
    assert_matches!(outcome, Ok(Outcome::Applied(_)));
}

/// The node that stores another partition, and has restored a database from an earlier cluster.
const RESTORED: usize = 3;

/// `rows` have two references, which `work` on node 0 drops. It must wait while the restored node
/// has `stray_row`.
fn assert_data_waits_for_restored_node(rows: Vec<Op>, stray_row: Op, work: impl Fn(&mut Cluster)) {
    let layout = build_layout(1, 4, |at| vec![0, 1, if at == 0 { RESTORED } else { 2 }]);
    let mut cluster = cluster_with_layouts(&[layout]);
    assert!(!cluster.hosts[0].view.ring.holds(node_id(RESTORED), shard_position()));
    cluster.hosts[..3].iter_mut().for_each(|host| host.apply_ops(rows.clone()));
    let Op::Merge { table, key, .. } = stray_row.clone() else { panic!("a row") };
    cluster.hosts[RESTORED].apply_ops(vec![stray_row]);
    cluster.restart();
    work(&mut cluster);
    assert_eq!(count_live_references(&cluster), 2);
    cluster.hosts[RESTORED].apply_ops(vec![remove_op(table, key)]);
    work(&mut cluster);
    assert_eq!(count_live_references(&cluster), 0);
}

#[test]
fn interrupted_write_waits_for_the_loss_of_a_node_that_is_no_holder() {
    let loss = facts::loss::record_loss(Timestamp(0), "a snapshot was restored");
    assert_data_waits_for_restored_node(interrupted_write_ops(), loss, |cluster| {
        clean_up(cluster, Job::Intents);
    });
}

#[test]
fn references_stay_while_only_a_restored_node_lists_their_data() {
    let is_reference = |op: &Op| matches!(op, Op::Merge { table: Table::BlockRef, .. });
    let (references, mut list): (Vec<Op>, Vec<Op>) =
        data_ops(5).into_iter().partition(is_reference);
    assert_data_waits_for_restored_node(references, list.remove(0), |it| {
        launch_and_clean_up(it, Repair::BlockRefs)
    });
}

#[test]
fn data_stays_while_only_a_restored_node_has_its_object() {
    let held_key = key::held_row(Table::Object, &key::object(BUCKET, 0, b"held"));
    let held = meta::HELD_ROWS.at(held_key).set_op(&Default::default());
    for object in [object_op(1, blocks_content(5)), held] {
        assert_data_waits_for_restored_node(data_ops(5), object, |it| {
            launch_and_clean_up(it, Repair::Versions)
        });
    }
}
