//! Concurrent writers of one key, with their effects in random order.

use std::assert_matches;

use mews_base::seed::Seed;
use mews_core::testing::{Host, Req};
use mews_golden::search;
use mews_store::{
    Op, Table,
    table::{self, key, queue::QueueItem},
};

use super::{assert_no_open_intent, get_ok, test_data};

/// Drops all queued data, like the job.
fn drop_queued_data(host: &mut Host) {
    let jobs = host.store.rows(Table::Queue).map(|(_, value)| value.to_vec()).collect::<Vec<_>>();
    let mut ops = Vec::new();
    for job in jobs {
        let job: QueueItem = table::decode(Table::Queue, &job).expect("a job");
        let QueueItem::DropData { position, data, .. } = job else { continue };
        let prefix = &key::block_list(position, data, 0)[..18];
        let rows = host.store.rows(Table::BlockList);
        let rows = rows.filter(|(row_key, _)| row_key.starts_with(prefix));
        ops.extend(
            rows.map(|(row_key, _)| Op::Remove { table: Table::BlockList, key: row_key.to_vec() }),
        );
        let refs = host.store.rows(Table::BlockRef);
        let refs = refs.filter(|(row_key, _)| row_key.ends_with(&data.0));
        ops.extend(
            refs.map(|(row_key, _)| Op::Remove { table: Table::BlockRef, key: row_key.to_vec() }),
        );
    }
    host.apply_ops(ops);
}

/// Every writer is acknowledged, one of them wins, its data is complete, and no other data remains.
#[test]
fn concurrent_writers_leave_one_complete_object() {
    for n in 0..search::size(15, 150u8) {
        let mut seed = Seed::new([n; 32]);
        let mut host = Host::new();
        let lengths = [50, 600, 2500, 3100];
        let mut contents: Vec<Option<Vec<u8>>> = Vec::new();
        let mut running = Vec::new();
        for _ in 0..4 {
            let content = match seed.below(5) {
                4 => None,
                kind => Some(test_data(lengths[usize::from(kind as u8)] + running.len())),
            };
            let req = match &content {
                Some(content) => Req::put("/bucket/k", content.clone()),
                None => Req::new("DELETE", "/bucket/k"),
            };
            running.push(host.begin(req));
            contents.push(content);
        }
        let mut open: Vec<usize> = (0..running.len()).collect();
        while !open.is_empty() {
            let at = seed.below(open.len() as u64) as usize;
            if !running[open[at]].step(&mut host) {
                open.remove(at);
            }
        }
        for writer in &running {
            assert_matches!(writer.reply.status, 200 | 204, "seed {n}");
        }
        assert_no_open_intent(&host);
        drop_queued_data(&mut host);
        let reply = host.send(Req::get("/bucket/k"));
        match reply.status {
            404 => {
                assert!(contents.contains(&None), "seed {n}");
                assert_eq!(host.count(Table::BlockList), 0, "seed {n}");
            }
            _ => {
                let found = get_ok(&mut host, "/bucket/k");
                assert!(contents.contains(&Some(found.clone())), "seed {n}");
                let blocks = if found.len() <= 100 { 0 } else { found.len().div_ceil(1000) };
                assert_eq!(host.count(Table::BlockList), blocks, "seed {n}");
                assert_eq!(host.count(Table::BlockRef), blocks, "seed {n}");
            }
        }
    }
}
