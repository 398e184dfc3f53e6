//! The queue: dropping, reaping, collecting, failing.

use mews_base::id::BucketId;
use mews_core::testing::CommitFault;
use mews_store::{
    DAMAGED_COUNT_KEY, ObjectReply,
    claim::ClaimRow,
    table::{
        encode,
        object::{Content, Meta, ObjectRow},
    },
};

use super::*;

#[test]
fn dropping_data_deletes_only_unshared_blocks() {
    let mut host = bare_host(1);
    // Three pages of block list, some blocks in it twice.
    let blocks: Vec<Payload> = (0..600).map(|n| test_block(n % 500)).collect();
    host.put_data(POSITION, test_id(1), &blocks);
    host.put_data(POSITION, test_id(2), &blocks[10..20]);
    host.apply_ops(vec![drop_data_op(host.now.wall, test_id(1))]);
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    host.assert_blocks_sound();
    assert_eq!((host.count(Table::BlockList), host.count(Table::BlockRef)), (10, 10));
    assert_eq!(host.blocks().len(), 500, "nothing is unlinked before the delay");
    assert_eq!(host.count(Table::Queue), 490);
    host.elapse(DELAYS.block);
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    assert_eq!((host.count(Table::BlockCount), host.count(Table::Queue)), (10, 0));
    assert_eq!(host.blocks(), blocks[10..20].iter().map(Payload::hash).collect());
}

#[test]
#[ignore = "left to .ci/run"]
fn interrupted_data_drop_is_finished_by_next_run() {
    let blocks: Vec<Payload> = (0..300).map(test_block).collect();
    for after in 0.. {
        let mut host = bare_host(2);
        host.put_data(POSITION, test_id(1), &blocks);
        host.put_data(POSITION, test_id(2), &blocks[..1]);
        host.apply_ops(vec![drop_data_op(host.now.wall, test_id(1))]);
        let broken = host.interrupt_job(Job::Queue, after);
        host.crash();
        host.assert_blocks_sound();
        host.run_jobs_for_days();
        host.assert_blocks_sound();
        assert_eq!(host.blocks(), BTreeSet::from([test_block(0).hash()]));
        for table in [Table::BlockList, Table::BlockRef, Table::BlockCount] {
            assert_eq!(host.count(table), 1, "{table:?}");
        }
        assert_eq!(host.count(Table::Queue), 0);
        if !broken {
            assert!(after > 6, "two pages are more than {after} effects");
            break;
        }
    }
}

#[test]
fn block_referenced_again_is_not_deleted() {
    let mut host = bare_host(3);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    host.apply_ops(vec![drop_data_op(host.now.wall, test_id(1))]);
    host.run(Job::Queue);
    host.elapse(DELAYS.block);
    host.put_data(POSITION, test_id(2), &[test_block(1)]);
    host.run(Job::Queue);
    host.assert_blocks_sound();
    assert_eq!(host.count(Table::Queue), 0);
    assert!(host.files.load(test_block(1).hash()).is_ok());
}

#[test]
fn tombstone_is_collected_after_delay_unless_key_was_rewritten() {
    let mut host = bare_host(4);
    let row = |version, content| table::encode(&ObjectRow::new(test_id(version), content));
    let op = |key: &[u8], value| Op::Merge {
        table: Table::Object,
        key: [&[0; 20], key].concat(),
        value,
        inline: None,
    };
    let again = op(b"b", row(5, Content::Deleted));
    host.apply_ops(vec![op(b"a", row(1, Content::Deleted)), op(b"b", row(1, Content::Deleted))]);
    host.run(Job::Queue);
    assert_eq!(host.count(Table::Object), 2, "not before its time");
    host.elapse(Duration::from_hours(1));
    host.apply_ops(vec![again]);
    host.elapse(DELAYS.tombstone - Duration::from_hours(1));
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    assert_eq!(host.count(Table::Object), 1);
    assert_eq!(host.count(Table::Queue), 1, "the later tombstone waits for its own time");
    host.elapse(Duration::from_hours(1));
    host.run(Job::Queue);
    assert_eq!((host.count(Table::Object), host.count(Table::Queue)), (0, 0));
}

#[test]
fn tombstone_is_collected_in_the_run_that_drops_its_data() {
    let mut host = bare_host(4);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    host.apply_ops(vec![intent_op(POSITION, test_id(1), IntentRow::Dropped)]);
    host.elapse(PAST_ALL_DELAYS);
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    assert_eq!((host.count(Table::BlockList), host.count(Table::Intent)), (0, 0));
}

#[test]
fn database_failure_leaves_queue_unchanged() {
    let mut host = bare_host(5);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    host.apply_ops(vec![drop_data_op(host.now.wall, test_id(1))]);
    let before = host.store.clone();
    let failure = PeerError::Store(StoreError::Engine("injected".to_owned()));
    host.faults.commit = Some((0, CommitFault::NotApplied(failure)));
    assert_eq!(host.run(Job::Queue), JobOutcome::Failed);
    assert_eq!(host.store, before);
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    assert_eq!(host.count(Table::BlockRef), 0);
}

#[test]
fn queue_item_with_damaged_row_is_postponed_without_blocking_others() {
    let mut host = bare_host(6);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    host.put_data(POSITION, test_id(2), &[test_block(2)]);
    let damaged_row = key::block_list(POSITION, test_id(1), 0);
    let sound = host.store.get(Table::BlockList, &damaged_row).unwrap().unwrap().sound().unwrap();
    mews_store::Writer::put(&mut host.store, Table::BlockList, &damaged_row, b"?").unwrap();
    let now = host.now.wall;
    host.apply_ops(vec![drop_data_op(now, test_id(1)), drop_data_op(now, test_id(2))]);
    let (task, slot) = crate::create_task(Job::Queue, host.view.clone(), host.seed.child());
    host.run_task(task);
    let ended = slot.get().expect("the job has ended");
    let retry_in = ended.left.as_ref().map(|left| left.retry_in);
    assert_eq!((ended.outcome, retry_in), (JobOutcome::Done, Some(Duration::from_hours(1))));
    assert_eq!(host.count(Table::BlockRef), 1, "the second is dropped");
    let performed = host.trace.len();
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    assert_eq!(host.trace.len(), performed + 11, "nothing is due now: a look, no spinning");
    mews_store::Writer::put(&mut host.store, Table::BlockList, &damaged_row, &sound).unwrap();
    host.run_jobs_for_days();
    assert_eq!((host.count(Table::BlockRef), host.count(Table::Queue)), (0, 0));
    assert_eq!(host.blocks().len(), 0);
}

#[test]
fn claim_on_damaged_object_does_not_block_queue() {
    let mut host = bare_host(8);
    let object = key::object(BucketId([1; 16]), 0, b"key");
    mews_store::Writer::put(&mut host.store, Table::Object, &object, b"").unwrap();
    let promised = VersionId::new(Stamp::from_wall(host.now.wall), [1; 8]);
    let claim = ClaimRow { at: host.now.wall, promised, accepted: None, writer: None };
    mews_store::Writer::put(&mut host.store, Table::Claim, &object, &encode(&claim)).unwrap();
    host.elapse(DELAYS.tombstone);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    host.apply_ops(vec![drop_data_op(host.now.wall, test_id(1))]);
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    assert_eq!((host.count(Table::BlockRef), host.count(Table::Claim)), (0, 1));
    assert!(
        host.store.get(Table::Meta, DAMAGED_COUNT_KEY).unwrap().is_some(),
        "it will be repaired"
    );
}

/// The clock of this node was ahead when it promised, so the promise stays for long.
#[test]
fn tombstone_is_kept_while_its_key_has_a_claim() {
    let mut host = bare_host(9);
    let key = key::object(BucketId([1; 16]), 0, b"key");
    let version = VersionId::new(Stamp::from_wall(host.now.wall), [2; 8]);
    let row = ObjectRow::new(version, Content::Deleted);
    host.apply_ops(vec![Op::merge(key.clone(), &row)]);
    // By a fast clock, which must not keep it for ever.
    let ahead = host.now.wall.after(DELAYS.tombstone * 300);
    let claim = ClaimRow { at: ahead, promised: version, accepted: None, writer: None };
    mews_store::Writer::put(&mut host.store, Table::Claim, &key, &encode(&claim)).unwrap();
    for left in [1, 0] {
        host.elapse(DELAYS.tombstone * 2);
        assert_eq!(host.run(Job::Queue), JobOutcome::Done);
        assert_eq!((host.count(Table::Object), host.count(Table::Claim)), (left, left));
    }
}

/// The layout has changed since. The present holders complete the write.
#[test]
fn former_holder_deletes_claim_without_completing_it() {
    let mut cluster = cluster_with_layouts(&[layout_held_by(1, &[0, 1, 2])]);
    let key = key::object(BucketId([1; 16]), 0, b"key");
    let version = VersionId::new(Stamp::from_wall(cluster.now.wall), [2; 8]);
    let row = encode(&ObjectRow::new(version, Content::Inline(Meta::default())));
    let found = ObjectReply { row, inline: Some("".into()), blocks: Vec::new() };
    let claim = ClaimRow {
        writer: None,
        at: cluster.now.wall,
        promised: version,
        accepted: Some((cluster.now.wall, found)),
    };
    let store = &mut cluster.hosts[5].store;
    mews_store::Writer::put(store, Table::Claim, &key, &encode(&claim)).unwrap();
    cluster.elapse(Duration::from_secs(61));
    assert_eq!(cluster.run(5, Job::Queue), JobOutcome::Done);
    assert_eq!([0, 1, 2, 5].map(|at| cluster.hosts[at].count(Table::Claim)), [0; 4]);
}

#[test]
fn undecodable_queue_item_is_kept_without_blocking_others() {
    let mut host = bare_host(7);
    let due = host.now.wall.0.to_be_bytes();
    mews_store::Writer::put(&mut host.store, Table::Queue, &due, b"\x09later").unwrap();
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    host.apply_ops(vec![drop_data_op(host.now.wall, test_id(1))]);
    assert_eq!(host.run(Job::Queue), JobOutcome::Failed);
    assert_eq!(host.count(Table::BlockRef), 0);
    assert!(host.store.get(Table::Queue, &due).unwrap().is_some());
}

#[test]
#[ignore = "left to .ci/run"]
fn queue_processes_several_pages_in_one_run() {
    let mut host = bare_host(8);
    for n in 0..700 {
        host.put_data(POSITION, test_id(n), &[test_block(n)]);
        host.apply_ops(vec![drop_data_op(host.now.wall, test_id(n))]);
    }
    host.run(Job::Queue);
    assert_eq!(host.count(Table::BlockRef), 0);
    host.elapse(DELAYS.block + Duration::from_mins(1));
    host.run(Job::Queue);
    assert_eq!((host.count(Table::Queue), host.blocks().len()), (0, 0));
}

#[test]
fn queue_item_misdated_by_wrong_clock_runs_now() {
    let mut host = bare_host(9);
    for (data, days) in [(1, 1), (2, 365 * 50)] {
        host.put_data(POSITION, test_id(data), &[test_block(data)]);
        let due = host.now.wall.after(Duration::from_secs(24 * 3600 * days));
        host.apply_ops(vec![drop_data_op(due, test_id(data))]);
    }
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    let left = host.store.rows(Table::BlockRef).map(|(key, _)| key[32..].to_vec());
    assert_eq!(left.collect::<Vec<_>>(), [test_id(1).0], "tomorrow's is left for tomorrow");
}
