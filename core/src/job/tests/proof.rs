//! Data is deleted on proof that nothing refers to it, not because its intent is missing.

use super::{
    tombstones::{BUCKET, blocks, completed, data, merge, object, part, position},
    *,
};
use crate::{
    id::BucketId,
    job::repair::RepairRow,
    table::{
        block::BlockListRow,
        object::{Content, ObjectRow},
        upload::RowRef,
    },
    view::Consistency,
};

/// The intent of data 5, whose writer was node 0. Older releases do not say which row is to name the data.
fn intent(named_by: Option<RowRef>) -> Op {
    intent_row(position(), id(5), IntentRow::writing(1, node(0), named_by))
}

fn the_object() -> Option<RowRef> {
    Some(RowRef { table: Table::Object, key: key::object(BUCKET, 0, b"key") })
}

fn the_part() -> Option<RowRef> {
    Some(RowRef { table: Table::Part, key: key::part(position(), id(3), 1) })
}

fn done() -> Op {
    intent_row(position(), id(5), IntentRow::Done)
}

/// Node 2 was replaced by node 3 while data was being written, and is switched on again days later.
#[test]
fn a_replaced_node_that_comes_back_drops_no_live_data() {
    for named_by in [None, the_object()] {
        let (old, new) = (held_by(1, &[0, 1, 2]), held_by(2, &[0, 1, 3]));
        let mut cluster = replicas(&[old.clone(), new.clone()]);
        cluster.adopt(&[old]);
        cluster.everywhere([vec![intent(named_by)], data(5)].concat());
        cluster.down.insert(2);
        for at in [0, 1] {
            cluster.hosts[at].change(vec![done(), object(1, blocks(5))]);
        }
        cluster.adopt(&[new]);
        cluster.settle();
        assert_eq!(cluster.hosts[0].count(Table::Intent), 0, "that it is named is forgotten");
        cluster.down.clear();
        assert_eq!(cluster.run(2, Job::Intents), Verdict::Done);
        cluster.settle();
        for at in [0, 1, 3] {
            assert_eq!(cluster.hosts[at].count(Table::BlockList), 2, "{at}");
        }
    }
}

/// A snapshot of node 2 was made while data was being written, and is put back days later.
#[test]
fn a_snapshot_that_is_put_back_drops_no_live_data() {
    let whole = |named: Vec<Op>| [vec![done()], named].concat();
    let of_part = merge(key::part(position(), id(3), 1), &part(5));
    for (named_by, named) in [
        (None, vec![object(1, blocks(5))]),
        (the_object(), vec![object(1, blocks(5))]),
        (the_part(), vec![of_part.clone()]),
        (the_part(), completed()),
        (None, completed()),
    ] {
        for judge in [1, 2] {
            let mut cluster = three();
            cluster.everywhere([vec![intent(named_by.clone())], data(5)].concat());
            let snapshot = cluster.hosts[2].store.clone();
            cluster.everywhere(whole(named.clone()));
            cluster.settle();
            cluster.has(Table::Intent, 0);
            cluster.hosts[2].store = snapshot;
            // The restored node itself judges the old intent, or a peer that syncs from it.
            cluster.hosts[2].view_mut().recovering = true;
            assert!(matches!(cluster.run(judge, Job::Sync), Verdict::Synced { .. }));
            cluster.run(judge, Job::Intents);
            cluster.recover(&[]);
            cluster.settle();
            cluster.has(Table::BlockList, 2);
        }
    }
}

/// While the holders are asked whether the data is in use, batches that name it are accepted as before.
#[test]
fn a_part_whose_intent_comes_back_can_be_named_all_the_time() {
    let mut cluster = three();
    cluster.everywhere([data(5), vec![merge(key::part(position(), id(3), 1), &part(5))]].concat());
    cluster.hosts[1].change(vec![intent(the_part())]);
    cluster.pass(LONG);
    cluster.down.insert(2);
    cluster.run(1, Job::Intents);
    let wanted = crate::store::Guard::Wanted { position: position(), data: id(5) };
    let batch = Batch::new(Timestamp(0), completed()).guarded(wanted);
    for at in [0, 1] {
        let outcome = cluster.hosts[at].apply(&batch);
        assert!(matches!(outcome, Ok(Outcome::Applied(_))), "{outcome:?}");
    }
}

/// An interrupted search for references needs the referrer when it is resumed.
#[test]
fn abandoned_data_keeps_the_row_that_was_to_name_it() {
    let mut cluster = three();
    cluster.everywhere([vec![intent(the_object())], data(5)].concat());
    cluster.restart();
    cluster.down.insert(2);
    assert_eq!(cluster.run(0, Job::Intents), Verdict::Failed);
    let value = cluster.hosts[1].store.get(Table::Intent, &key::intent(position(), id(5)));
    let row: IntentRow = table::decode(Table::Intent, &value.unwrap().unwrap()).unwrap();
    assert!(row.is_given_up());
    assert!(matches!(row, IntentRow::Writing { named_by, .. } if named_by == the_object()));
    cluster.down.clear();
    cluster.settle();
    cluster.is_empty();
}

/// An abort raced with a completion while several nodes held the upload. Now one node holds it, and it is complete.
#[test]
fn a_node_that_is_left_alone_drops_nothing_that_is_named() {
    let (position, upload, unless) = (position(), id(3), Some(key::object(BUCKET, 0, b"key")));
    for (job, named) in [
        (QueueItem::DropUpload { position, upload, unless: None, aborted: None }, completed()),
        (QueueItem::DropPart { position, upload, data: id(5), since: None }, completed()),
        (QueueItem::DropData { position, data: id(5), unless }, vec![object(1, blocks(5))]),
    ] {
        let mut cluster = replicas(&[held_by(1, &[0])]);
        cluster.hosts[0].change([data(5), named].concat());
        cluster.hosts[0].change(vec![Op::Enqueue { due: Timestamp(0), job }]);
        cluster.settle();
        assert_eq!(cluster.hosts[0].count(Table::BlockList), 2);
    }
}

/// Node 0 has lost its database and fetches it again. Its repair of references is due when it has the references, and not yet the lists.
#[test]
fn the_repair_of_references_asks_every_holder_in_every_mode() {
    for mode in [Consistency::Consistent, Consistency::Degraded, Consistency::Dangerous] {
        let mut cluster = three();
        cluster.mode = mode;
        cluster.adopt(&[held_by(1, &[0, 1, 2])]);
        // Rows are fetched by position.
        let at = |bucket: BucketId| Position::of_shard(bucket, 0);
        let buckets = || (0..=255).map(|number| BucketId([number; 16]));
        let late = buckets().find(|bucket| at(*bucket).0 >= 0xc000).unwrap();
        let early = buckets().find(|bucket| at(*bucket).0 < 0x4000).unwrap();
        let named = |bucket, content| {
            merge(key::object(bucket, 0, b"key"), &ObjectRow::new(id(9), content))
        };
        let mut ops = vec![named(late, blocks(5)), named(early, Content::Deleted)];
        for (offset, hash) in [[0x12; 32], [0x13; 32]].into_iter().enumerate() {
            let list = BlockListRow { block: Hash(hash), len: 1 };
            ops.push(merge(key::block_list(at(late), id(5), offset as u64), &list));
            let row = BlockRefRow::Live { owner: Some(at(late)) };
            ops.push(merge(key::block_ref(Hash(hash), id(5)), &row));
        }
        for replica in [1, 2] {
            cluster.hosts[replica].change(ops.clone());
        }
        cluster.before_merge = Some(Box::new(|cluster| {
            let value = table::encode(&RepairRow::new(Timestamp(1)));
            let key = b"repair/block-refs".to_vec();
            cluster.hosts[0].change(vec![Op::Merge {
                table: Table::Meta,
                key,
                value,
                inline: None,
            }]);
            let there =
                [Table::BlockRef, Table::BlockList].map(|table| cluster.hosts[0].count(table));
            assert_eq!(there, [2, 0]);
            while cluster.run(0, Job::Repair) == Verdict::Paused {}
        }));
        assert!(matches!(cluster.run(0, Job::Sync), Verdict::Synced { .. }));
        assert!(cluster.before_merge.is_none());
        cluster.sync();
        for replica in [0, 1, 2] {
            let rows = cluster.hosts[replica].store.rows(Table::BlockRef);
            let live = rows.filter(|(_, value)| {
                table::decode::<BlockRefRow>(Table::BlockRef, value).unwrap().is_live()
            });
            assert_eq!(live.count(), 2, "{mode:?}: the object still names the data");
        }
    }
}
