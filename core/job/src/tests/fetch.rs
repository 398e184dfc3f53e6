//! Lost and damaged blocks are fetched again. Failures are recorded, and retried with backoff.

use super::*;
use crate::block::{
    fetch::{BACKOFF, retry_delay},
    inspect,
    scrub::DEFAULT_INTERVAL,
};

/// Three nodes that all have these blocks.
fn cluster_with_blocks(blocks: &[Payload]) -> Cluster {
    let mut cluster = fully_replicated(3);
    for host in &mut cluster.hosts {
        host.put_data(POSITION, test_id(1), blocks);
    }
    for index in 0..3 {
        assert_eq!(cluster.run(index, Job::Fetch), JobOutcome::Done);
    }
    assert!(cluster.traffic.blocks.is_empty(), "everybody had everything");
    cluster
}

fn read_fetch_error(
    cluster: &mut Cluster,
    index: usize,
    block: Hash,
) -> Option<(u32, Timestamp, String)> {
    let info =
        cluster.run_flow(index, move |cx| async move { inspect::read_info(&cx, block).await });
    info.unwrap().error.map(|row| (row.errors, row.next_attempt, row.reason))
}

fn queue_block_repair(cluster: &mut Cluster, index: usize, block: Hash) {
    let retried =
        cluster.run_flow(index, move |cx| async move { inspect::queue_retry(&cx, &[block]).await });
    retried.unwrap();
}

#[test]
fn early_attempts_do_not_lengthen_the_wait_for_a_block() {
    let block = test_block(1).hash();
    let mut cluster = cluster_with_blocks(&[test_block(1)]);
    cluster.hosts.iter_mut().for_each(|host| host.lose_block(block));
    for _ in 0..8 {
        queue_block_repair(&mut cluster, 0, block);
        cluster.run(0, Job::Fetch);
    }
    let (errors, next_attempt, _) = read_fetch_error(&mut cluster, 0, block).unwrap();
    assert_eq!(errors, 8);
    assert!(next_attempt < cluster.hosts[0].now.wall.after(2 * BACKOFF.first));
}

#[test]
fn lost_and_damaged_blocks_are_refetched() {
    let blocks: Vec<Payload> = (0..5).map(test_block).collect();
    let mut cluster = cluster_with_blocks(&blocks);
    let lost = blocks[1].hash();
    let damaged = blocks[2].hash();
    cluster.hosts[0].lose_block(lost);
    cluster.hosts[0].damage_block(damaged);
    cluster.elapse(DEFAULT_INTERVAL);
    assert_eq!(cluster.run(0, Job::Scrub), JobOutcome::Done);
    cluster.elapse(DEFAULT_INTERVAL);
    assert_eq!(cluster.run(0, Job::Scrub), JobOutcome::Done);
    assert_eq!(cluster.hosts[0].count(Table::Fetch), 2, "the scrub has found both");
    assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Done);
    cluster.hosts[0].assert_blocks_sound();
    assert_eq!(cluster.traffic.blocks.values().sum::<u64>(), 16, "two blocks of eight bytes");
    let host = &cluster.hosts[0];
    assert_eq!((host.count(Table::Fetch), host.count(Table::BlockError)), (0, 0));
    let files = host.disk.list_files();
    assert!(!files.iter().any(|file| file.ends_with(".corrupted")), "healed, and left: {files:?}");
}

#[test]
#[ignore = "left to .ci/run"]
fn synced_references_trigger_block_fetches() {
    let blocks: Vec<Payload> = (0..300).map(test_block).collect();
    let mut cluster = cluster_with_blocks(&blocks);
    let rows = blocks.iter().map(|block| ref_row(test_id(1), block)).collect();
    // A node that was wiped: the sync has brought the rows.
    let lost = std::mem::replace(&mut cluster.hosts[2], bare_host(9));
    cluster.hosts[2].view = lost.view;
    cluster.hosts[2].apply_ops(rows);
    assert_eq!(cluster.hosts[2].count(Table::Fetch), 300);
    while cluster.hosts[2].count(Table::Fetch) > 0 {
        assert_eq!(cluster.run(2, Job::Fetch), JobOutcome::Done);
    }
    cluster.hosts[2].assert_blocks_sound();
    assert_eq!(cluster.hosts[2].blocks().len(), 300);
}

#[test]
fn damaged_source_is_skipped_and_repairs_itself() {
    let blocks = [test_block(1)];
    let mut cluster = cluster_with_blocks(&blocks);
    let hash = blocks[0].hash();
    cluster.hosts[0].lose_block(hash);
    cluster.hosts[1].damage_block(hash);
    queue_block_repair(&mut cluster, 0, hash);
    assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Done);
    assert!(cluster.hosts[0].is_block_intact(hash));
    assert_eq!(
        cluster.traffic.blocks.keys().collect::<Vec<_>>(),
        [&(2, 0)],
        "the third has given it"
    );
    assert_eq!(cluster.hosts[1].count(Table::Fetch), 1, "the second has learnt of its damage");
    assert_eq!(cluster.run(1, Job::Fetch), JobOutcome::Done);
    assert!(cluster.hosts[1].is_block_intact(hash));
}

#[test]
fn unavailable_block_is_retried_with_backoff_until_holder_returns() {
    let blocks = [test_block(1)];
    let mut cluster = cluster_with_blocks(&blocks);
    let hash = blocks[0].hash();
    (0..2).for_each(|index| cluster.hosts[index].lose_block(hash));
    cluster.set_down(&[2]);
    cluster.hosts[0].view_mut().peers.get_mut(&node_id(2)).unwrap().up = false;
    queue_block_repair(&mut cluster, 0, hash);
    let mut wait = BACKOFF.first;
    for errors in 1..10 {
        assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Done);
        let (count, next, reason) = read_fetch_error(&mut cluster, 0, hash).unwrap();
        assert_eq!((count, next), (errors, cluster.hosts[0].now.wall.after(wait)));
        assert!(reason.contains("block missing") && reason.contains("unreachable"), "{reason}");
        assert_eq!((wait, retry_delay(errors)), (retry_delay(errors), wait));
        cluster.elapse(wait - Duration::from_secs(2));
        assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Done);
        assert_eq!(
            read_fetch_error(&mut cluster, 0, hash).unwrap().0,
            errors,
            "not before its time"
        );
        cluster.elapse(Duration::from_secs(2));
        wait = (wait * 2).min(BACKOFF.max);
    }
    cluster.set_down(&[]);
    cluster.hosts[0].view_mut().peers.get_mut(&node_id(2)).unwrap().up = true;
    cluster.run(0, Job::Fetch);
    assert_eq!(read_fetch_error(&mut cluster, 0, hash), None);
    assert!(cluster.hosts[0].is_block_intact(hash));
}

#[test]
fn given_up_block_is_retried_as_soon_as_a_holder_returns() {
    let block = test_block(1).hash();
    for (fails_again, holder_has_block) in [(false, true), (true, true), (true, false)] {
        let mut cluster = cluster_with_blocks(&[test_block(1)]);
        let losers = if holder_has_block { 0..2 } else { 0..3 };
        losers.for_each(|index| cluster.hosts[index].lose_block(block));
        cluster.set_down(&[2]);
        cluster.hosts[0].view_mut().peers.get_mut(&node_id(2)).unwrap().up = false;
        queue_block_repair(&mut cluster, 0, block);
        cluster.run(0, Job::Fetch);
        cluster
            .run_flow(0, move |cx| async move { inspect::give_up(&cx, &[block]).await })
            .unwrap();
        if fails_again {
            cluster.elapse(BACKOFF.max);
            cluster.run(0, Job::Fetch);
        }
        cluster.set_down(&[]);
        cluster.hosts[0].view_mut().peers.get_mut(&node_id(2)).unwrap().up = true;
        cluster.run(0, Job::Fetch);
        cluster.run(0, Job::Fetch);
        let errors = read_fetch_error(&mut cluster, 0, block).map(|(errors, ..)| errors);
        assert_eq!(errors, (!holder_has_block).then_some(3), "one early attempt");
        assert_eq!(count_missing(&mut cluster), (0, 0));
    }
}

/// Three nodes, of which the first has lost these blocks and has them in its queue.
fn lose_blocks(count: u64) -> Cluster {
    let blocks: Vec<Payload> = (0..count).map(test_block).collect();
    let mut cluster = cluster_with_blocks(&blocks);
    for block in &blocks {
        cluster.hosts[0].lose_block(block.hash());
        queue_block_repair(&mut cluster, 0, block.hash());
    }
    cluster
}

#[test]
fn isolated_node_records_no_block_errors_and_resumes_fetching() {
    let mut cluster = lose_blocks(10);
    cluster.set_down(&[1, 2]);
    assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Failed);
    let host = &cluster.hosts[0];
    assert_eq!((host.count(Table::Fetch), host.count(Table::BlockError)), (10, 0));
    cluster.set_down(&[]);
    assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Done);
    assert_eq!(cluster.hosts[0].blocks().len(), 10);
}

#[test]
fn fetches_spread_over_remote_holders_unless_one_is_local() {
    for (rtts, sources) in [([30, 100], 2), ([30, 1], 1)] {
        let mut cluster = lose_blocks(20);
        for (peer, rtt) in cluster.hosts[0].view_mut().peers.values_mut().zip(rtts) {
            peer.rtt = Some(Duration::from_millis(rtt));
            peer.slow_rates.incoming = (rtt > 1).then_some(100);
        }
        assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Done);
        let traffic = &cluster.traffic.blocks;
        assert!(traffic.len() == sources && traffic[&(2, 0)] >= 5 * 8, "{traffic:?}");
    }
}

#[test]
fn block_of_released_partition_is_fetched_only_when_it_returns() {
    let blocks = [test_block(1), test_block(2)];
    let mut cluster = cluster_with_blocks(&blocks);
    let hash = blocks[0].hash();
    cluster.hosts[0].lose_block(hash);
    queue_block_repair(&mut cluster, 0, hash);
    cluster.set_layouts(&[&build_layout(2, 3, |_| vec![1, 2])], 2);
    assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Done);
    assert!(cluster.traffic.blocks.is_empty());
    assert_eq!(cluster.hosts[0].count(Table::Fetch), 0);
    assert_eq!(count_missing(&mut cluster), (0, 0));
    cluster.set_layouts(&[&build_layout(3, 3, |_| vec![0, 1, 2])], 3);
    assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Done);
    assert!(cluster.hosts[0].is_block_intact(hash));
    cluster.hosts[0].assert_blocks_sound();
}

#[test]
fn block_is_fetched_from_holder_of_discarded_layout() {
    let blocks = [test_block(1)];
    let hash = blocks[0].hash();
    // The last node has stored it as a holder in a layout that lost against another one of the same
    // version.
    let mut cluster = Cluster::new(3, &build_layout(1, 3, |_| vec![0]));
    cluster.hosts[2].put_data(POSITION, test_id(1), &blocks);
    cluster.hosts[0].apply_ops(vec![ref_row(test_id(1), &blocks[0])]);
    assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Done);
    assert!(cluster.hosts[0].is_block_intact(hash));
}

#[test]
fn offloaded_block_leaves_no_fetch_error() {
    let blocks = [test_block(1)];
    let mut cluster = cluster_with_blocks(&blocks);
    cluster.hosts[0].lose_block(blocks[0].hash());
    queue_block_repair(&mut cluster, 0, blocks[0].hash());
    cluster.set_layouts(&[&build_layout(2, 3, |_| vec![1, 2])], 2);
    for job in [Job::Fetch, Job::Offload] {
        assert_eq!(cluster.run(0, job), JobOutcome::Done);
    }
    cluster.elapse(DELAYS.block);
    assert_eq!(cluster.run(0, Job::Queue), JobOutcome::Done);
    let host = &cluster.hosts[0];
    assert_eq!((host.count(Table::BlockCount), host.count(Table::BlockError)), (0, 0));
}

#[test]
fn block_that_loses_its_last_reference_during_a_fetch_leaves_no_error() {
    let mut cluster = lose_blocks(1);
    let hash = test_block(0).hash();
    cluster.hosts[1..].iter_mut().for_each(|host| host.lose_block(hash));
    let mut fetch = cluster.begin_job(0, Job::Fetch);
    while fetch.pending_calls().is_empty() {
        assert!(fetch.step(&mut cluster));
    }
    let dropped = table::encode(&BlockRefRow::Dropped);
    cluster.hosts[0].merge(Table::BlockRef, &key::block_ref(hash, test_id(1)), dropped);
    fetch.run(&mut cluster);
    let host = &cluster.hosts[0];
    assert_eq!((host.count(Table::Fetch), host.count(Table::BlockError)), (0, 0));
}

#[test]
fn unreferenced_block_is_not_queued_for_repair() {
    let mut cluster = cluster_with_blocks(&[]);
    let unknown = test_block(7).hash();
    cluster.run_flow(1, move |cx| async move {
        mews_cluster::quorum::queue_block_repair(&cx, unknown).await
    });
    assert_eq!(cluster.hosts[1].count(Table::Fetch), 0);
}

#[test]
fn read_of_the_only_copy_records_its_loss() {
    let mut host = bare_host(6);
    let block = test_block(1);
    host.put_data(POSITION, test_id(1), std::slice::from_ref(&block));
    assert_eq!(host.run(Job::Fetch), JobOutcome::Done);
    host.damage_block(block.hash());
    let loaded = host.run_flow(move |cx| async move {
        mews_cluster::quorum::load_block(&cx, block.hash(), block.len()).await
    });
    assert_eq!(loaded, Err(mews_cluster::effect::PeerError::Corrupt));
    assert_eq!(host.run(Job::Fetch), JobOutcome::Done);
    assert_eq!(host.count(Table::BlockError), 1);
}

#[test]
fn cut_off_node_does_not_call_a_block_lost() {
    let mut cluster = cluster_with_blocks(&[]);
    let block = test_block(1);
    let loaded = cluster.run_flow(0, move |cx| async move {
        let mut view = mews_cluster::view::View::clone(cx.view());
        view.access_rows = mews_cluster::view::AccessRows::CutOff;
        view.peers.values_mut().for_each(|peer| peer.up = false);
        mews_cluster::quorum::load_block(&cx.with_view(view), block.hash(), block.len()).await
    });
    assert_eq!(loaded, Err(mews_cluster::effect::PeerError::Unreachable));
}

#[test]
fn single_node_records_lost_blocks_until_they_are_stored_again() {
    let mut host = bare_host(6);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    let file = host.disk.list_files().into_iter().find(|file| file.contains("blocks/")).unwrap();
    mews_store::block::disk::Disk::unlink(&*host.disk, &file).unwrap();
    assert_eq!(host.run(Job::Fetch), JobOutcome::Done);
    let (_, value) = host.store.rows(Table::BlockError).next().expect("an error");
    let row: mews_store::table::block::BlockErrorRow =
        table::decode(Table::BlockError, value).unwrap();
    assert_eq!((row.errors, row.reason.as_str()), (1, "no other node stores it"));
    // An upload of the same bytes also repairs the block.
    assert_eq!(host.files.store(&[test_block(1)]), [Ok(())]);
    host.elapse(BACKOFF.first);
    assert_eq!(host.run(Job::Fetch), JobOutcome::Done);
    assert_eq!(host.count(Table::BlockError), 0);
}

#[test]
fn full_disk_keeps_missing_blocks_in_fetch_queue() {
    let mut blocks = [1, 2, 3, 4].map(test_block);
    blocks.sort_by_key(Payload::hash);
    let mut cluster = cluster_with_blocks(&blocks);
    blocks.iter().for_each(|block| queue_block_repair(&mut cluster, 0, block.hash()));
    blocks[..2].iter().for_each(|block| cluster.hosts[0].lose_block(block.hash()));
    cluster.hosts[0].disk.set_capacity(1);
    assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Failed);
    assert_eq!(
        (cluster.hosts[0].count(Table::Fetch), cluster.hosts[0].count(Table::BlockError)),
        (2, 0)
    );
    cluster.hosts[0].disk.set_capacity(u64::MAX);
    assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Done);
    cluster.hosts[0].assert_blocks_sound();
}

/// The queued and the failed blocks that the first node reports after a fetch.
fn count_missing(cluster: &mut Cluster) -> (u64, u64) {
    let missing = cluster.run_to_end(0, Job::Fetch).missing.unwrap();
    (missing.queued, missing.errors)
}

#[test]
fn blocks_that_a_dead_disk_rejects_are_no_errors() {
    let mut cluster = lose_blocks(40);
    let disk = Arc::clone(&cluster.hosts[0].disk);
    disk.fail_at_step(disk.steps(), true);
    assert_eq!(count_missing(&mut cluster), (40, 0));
    assert!(cluster.traffic.blocks.values().sum::<u64>() < 10 * 8, "it gives up early");
    disk.kill();
    assert_eq!(count_missing(&mut cluster), (0, 0));
    cluster.hosts[0].assert_blocks_sound();
}

#[test]
fn a_disk_error_is_no_proof_of_loss() {
    use crate::block::purge::{Survival, find_survival};
    let mut host = bare_host(1);
    let error = PeerError::Disk("not mounted".to_owned());
    host.faults.load = Some((0, error.clone()));
    let found = host.run_flow(|cx| async move { find_survival(&cx, test_block(1).hash()).await });
    assert_eq!(found, Some(Survival::Unknown(node_id(0), error)));
}

#[test]
fn one_failed_read_reveals_an_emptied_disk() {
    let blocks: Vec<Payload> = (0..40).map(test_block).collect();
    let mut cluster = cluster_with_blocks(&blocks);
    cluster.run(0, Job::Scrub);
    cluster.hosts[0].lose_blocks();
    queue_block_repair(&mut cluster, 0, blocks[0].hash());
    for job in [Job::Fetch, Job::Scrub, Job::Fetch] {
        assert_eq!(cluster.run(0, job), JobOutcome::Done);
    }
    assert_eq!(cluster.hosts[0].blocks().len(), 40);
}
