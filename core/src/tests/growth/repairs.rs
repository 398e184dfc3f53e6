//! Each repair runs on a healthy store, and then on one with a fault that it must find.

use super::{
    Checker,
    Traffic::{Flat, Linear},
    store::{HOUR, Item, Store},
};
use crate::{
    domain::object::block_writer::{block_list_op, block_ref_op},
    id::{Position, VersionId},
    job::{
        Job,
        repair::{
            self, Repair, encryption_keys,
            unclaimed::{self, Freeing},
        },
    },
    store::{Op, Table, Writer},
    table::{key, upload::ManifestRow},
    testing::START,
    time::Stamp,
    view::EncryptionKey,
};

pub(super) fn check_repairs(checker: &mut Checker) {
    for repair in Repair::ALL {
        checker.compare(&format!("repair {}", repair.name()), |store| check_repair(store, repair));
    }
}

fn check_repair(store: &mut Store, repair: Repair) {
    // Only then do a block's list and its reference lie on different nodes.
    let spans_nodes = store.nodes > 3 && matches!(repair, Repair::References | Repair::BlockRefs);
    let traffic = if spans_nodes { Linear } else { Flat };
    store.measure("healthy", traffic, |store| run_repair(store, repair));
    let position = store.position;
    let data = VersionId::new(Stamp::from_wall(START), [1; 8]);
    let block = store.make_block();
    match repair {
        Repair::Tables => restore_row(store, repair, Table::Fingerprint),
        Repair::Counters => restore_row(store, repair, Table::BlockCount),
        Repair::Blocks => find_missing_block(store),
        Repair::Versions => {
            free_unclaimed(store, repair, position, &block_list_op(position, data, 0, &block));
        }
        Repair::Uploads => {
            let page = ManifestRow { parts: Vec::new(), completion: Some(data) };
            let row = Op::merge(key::manifest(position, data, 0), &page);
            free_unclaimed(store, repair, position, &row);
        }
        Repair::BlockRefs => {
            let row = block_ref_op(position, data, block.hash());
            free_unclaimed(store, repair, Position::of_block(block.hash()), &row);
        }
        Repair::References => restore_row(store, repair, Table::BlockRef),
        Repair::Rebalance => fill_new_disk(store),
        Repair::Objects => find_unreadable_object(store),
        Repair::Encryption => replace_encryption_key(store),
    }
}

/// Runs a repair on all nodes, to its end.
pub(super) fn run_repair(store: &mut Store, repair: Repair) {
    for at in 0..store.nodes {
        let launch = move |cx| async move {
            if repair.searches_unclaimed_data() {
                unclaimed::launch_search(&cx, repair, Freeing::Confirmed).await
            } else {
                repair::launch(&cx, repair).await
            }
        };
        assert_eq!(store.cluster.run_flow(at, launch), Ok(true));
    }
    // A repair may wait for the other nodes, or launch another one.
    for _ in 0..100 {
        let mut running = Vec::new();
        for at in 0..store.nodes {
            assert_eq!(store.cluster.run_to_end(at, Job::Repair).error, None);
            let list = |cx| async move { repair::list_running(&cx).await };
            running.extend(store.cluster.run_flow(at, list).unwrap());
        }
        if running.is_empty() {
            return;
        }
    }
    panic!("{repair:?} does not end");
}

/// All nodes lose a row, and no hook notices.
fn lose_row(store: &mut Store, table: Table, row_key: &[u8]) {
    for host in &mut store.cluster.hosts {
        host.store.delete(table, row_key).unwrap();
    }
}

fn list_row_keys(store: &Store, table: Table) -> Vec<Vec<u8>> {
    store.cluster.hosts[store.holder].store.rows(table).map(|(key, _)| key.to_vec()).collect()
}

fn restore_row(store: &mut Store, repair: Repair, table: Table) {
    let row_key = list_row_keys(store, table).pop().unwrap();
    lose_row(store, table, &row_key);
    store.measure("one lost row", Linear, |store| run_repair(store, repair));
    assert!(list_row_keys(store, table).contains(&row_key));
}

fn find_missing_block(store: &mut Store) {
    let host = &store.cluster.hosts[store.holder];
    host.lose_block(*host.blocks().last().unwrap());
    store.measure("one lost file", Flat, |store| run_repair(store, Repair::Blocks));
    assert_eq!(store.count_rows(Table::Fetch), 1);
}

fn free_unclaimed(store: &mut Store, repair: Repair, position: Position, row: &Op) {
    for host in &mut store.cluster.hosts {
        if host.view.ring.holds(host.view.node, position) {
            host.apply_ops(vec![row.clone()]);
        }
    }
    store.measure("unclaimed data", Linear, |store| run_repair(store, repair));
    let list = |cx| async move { unclaimed::list_searches(&cx).await };
    let searches = (0..store.nodes).flat_map(|at| store.cluster.run_flow(at, list).unwrap());
    assert_eq!(searches.map(|(_, search)| search.freed).sum::<u64>(), 1);
}

fn fill_new_disk(store: &mut Store) {
    // With several, few blocks stay where they are.
    store.cluster.hosts[store.holder].open_counted_dirs(&["data", "new1", "new2", "new3"]);
    let before = store.list_files("data/blocks/").len();
    store.measure("new disks", Flat, |store| run_repair(store, Repair::Rebalance));
    assert!(store.list_files("data/blocks/").len() < before);
}

fn find_unreadable_object(store: &mut Store) {
    let known = list_row_keys(store, Table::BlockList);
    store.put_blocks(&Item::new("/bucket/unreadable"), 1);
    let list = list_row_keys(store, Table::BlockList).into_iter().find(|it| !known.contains(it));
    lose_row(store, Table::BlockList, &list.unwrap());
    store.measure("one lost list", Flat, |store| run_repair(store, Repair::Objects));
    let list = |cx| async move { repair::list_failures(&cx).await };
    let failures = (0..store.nodes).flat_map(|at| store.cluster.run_flow(at, list).unwrap());
    assert_eq!(failures.map(|(_, left)| left.count).sum::<u64>(), 1);
}

fn set_encryption_keys(store: &mut Store, keys: &[u8]) {
    for host in &mut store.cluster.hosts {
        let config = &mut host.view_mut().config;
        config.encryption_keys = keys.iter().map(|byte| EncryptionKey::new([*byte; 32])).collect();
        config.block_size = 16 << 10;
        config.inline_max = 100;
    }
}

fn count_objects_with_old_key(store: &mut Store) -> usize {
    let list =
        |cx| async move { encryption_keys::list_old(&cx, (Table::Object, Vec::new())).await };
    (0..store.nodes).map(|at| store.cluster.run_flow(at, list).unwrap().0.len()).sum()
}

fn replace_encryption_key(store: &mut Store) {
    set_encryption_keys(store, &[1]);
    for object in store.contents.objects.clone().iter().step_by(4) {
        let request = object.build_request("PUT", "").body("x");
        store.send(request.header("x-amz-server-side-encryption", "AES256"));
    }
    store.cluster.elapse(HOUR);
    set_encryption_keys(store, &[2, 1]);
    assert!(count_objects_with_old_key(store) > 0);
    store.measure("a new key", Linear, |store| run_repair(store, Repair::Encryption));
    assert_eq!(count_objects_with_old_key(store), 0);
}
