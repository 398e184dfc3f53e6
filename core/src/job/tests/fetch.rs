//! Lost and damaged blocks are fetched again. Failures are recorded, and retried with backoff.

use super::*;
use crate::job::{
    blocks,
    fetch::{RETRY, RETRY_MAX, backoff},
    scrub::PASS,
};

/// Three nodes that all have these blocks.
fn three(blocks: &[Payload]) -> Cluster {
    let mut cluster = replicated(3);
    for world in &mut cluster.hosts {
        world.put_data(HERE, id(1), blocks);
    }
    for index in 0..3 {
        assert_eq!(cluster.run(index, Job::Fetch), Verdict::Done);
    }
    assert!(cluster.traffic.blocks.is_empty(), "everybody had everything");
    cluster
}

fn error_of(cluster: &mut Cluster, index: usize, block: Hash) -> Option<(u32, Timestamp, String)> {
    let info =
        cluster.flow(index, move |cx, view| async move { blocks::info(cx, &view, block).await });
    info.unwrap().error.map(|row| (row.errors, row.next, row.reason))
}

fn queue_block_repair(cluster: &mut Cluster, index: usize, block: Hash) {
    let retried = cluster
        .flow(index, move |cx, view| async move { blocks::retry(cx, &view, &[block]).await });
    retried.unwrap();
}

#[test]
fn a_replica_that_lost_its_file_fetches_it_again() {
    let blocks: Vec<Payload> = (0..5).map(block).collect();
    let mut cluster = three(&blocks);
    let (lost, damaged) = (blocks[1].hash(), blocks[2].hash());
    cluster.hosts[0].lose(lost);
    cluster.hosts[0].damage(damaged);
    cluster.pass(PASS);
    assert_eq!(cluster.run(0, Job::Scrub), Verdict::Done);
    cluster.pass(PASS);
    assert_eq!(cluster.run(0, Job::Scrub), Verdict::Done);
    assert_eq!(cluster.hosts[0].count(Table::Fetch), 2, "the scrub has found both");
    assert_eq!(cluster.run(0, Job::Fetch), Verdict::Done);
    cluster.hosts[0].check();
    assert_eq!(cluster.traffic.blocks.values().sum::<u64>(), 16, "two blocks of eight bytes");
    let world = &cluster.hosts[0];
    assert_eq!((world.count(Table::Fetch), world.count(Table::BlockError)), (0, 0));
    let files = world.disk.files();
    assert!(!files.iter().any(|file| file.ends_with(".corrupted")), "healed, and left: {files:?}");
}

#[test]
fn references_that_come_without_their_blocks_bring_them() {
    let blocks: Vec<Payload> = (0..300).map(block).collect();
    let mut cluster = three(&blocks);
    let rows = blocks.iter().map(|block| ref_row(id(1), block)).collect();
    // A node that was wiped: the sync has brought the rows.
    let lost = std::mem::replace(&mut cluster.hosts[2], world(9));
    cluster.hosts[2].view = lost.view;
    cluster.hosts[2].change(rows);
    assert_eq!(cluster.hosts[2].count(Table::Fetch), 300);
    while cluster.hosts[2].count(Table::Fetch) > 0 {
        assert_eq!(cluster.run(2, Job::Fetch), Verdict::Done);
    }
    cluster.hosts[2].check();
    assert_eq!(cluster.hosts[2].blocks().len(), 300);
}

#[test]
fn a_source_that_is_damaged_is_passed_over_and_heals_itself() {
    let blocks = [block(1)];
    let mut cluster = three(&blocks);
    let hash = blocks[0].hash();
    cluster.hosts[0].lose(hash);
    cluster.hosts[1].damage(hash);
    queue_block_repair(&mut cluster, 0, hash);
    assert_eq!(cluster.run(0, Job::Fetch), Verdict::Done);
    assert!(cluster.hosts[0].is_sound(hash));
    assert_eq!(
        cluster.traffic.blocks.keys().collect::<Vec<_>>(),
        [&(2, 0)],
        "the third has given it"
    );
    assert_eq!(cluster.hosts[1].count(Table::Fetch), 1, "the second has learnt of its damage");
    assert_eq!(cluster.run(1, Job::Fetch), Verdict::Done);
    assert!(cluster.hosts[1].is_sound(hash));
}

#[test]
fn a_block_that_nobody_gives_waits_longer_each_time_and_comes_back_when_somebody_has_it() {
    let blocks = [block(1)];
    let mut cluster = three(&blocks);
    let hash = blocks[0].hash();
    (0..2).for_each(|index| cluster.hosts[index].lose(hash));
    cluster.down(&[2]);
    cluster.hosts[0].view_mut().peers.get_mut(&node(2)).unwrap().up = false;
    queue_block_repair(&mut cluster, 0, hash);
    let mut wait = RETRY;
    for errors in 1..10 {
        assert_eq!(cluster.run(0, Job::Fetch), Verdict::Done);
        let (count, next, reason) = error_of(&mut cluster, 0, hash).unwrap();
        assert_eq!((count, next), (errors, cluster.hosts[0].now.wall.after(wait)));
        assert!(reason.contains("block missing") && reason.contains("unreachable"), "{reason}");
        assert_eq!((wait, backoff(errors)), (backoff(errors), wait));
        cluster.pass(wait - Duration::from_secs(2));
        assert_eq!(cluster.run(0, Job::Fetch), Verdict::Done);
        assert_eq!(error_of(&mut cluster, 0, hash).unwrap().0, errors, "not before its time");
        cluster.pass(Duration::from_secs(2));
        wait = (wait * 2).min(RETRY_MAX);
    }
    cluster.down(&[]);
    cluster.hosts[0].view_mut().peers.get_mut(&node(2)).unwrap().up = true;
    cluster.run(0, Job::Fetch);
    assert_eq!(error_of(&mut cluster, 0, hash), None);
    assert!(cluster.hosts[0].is_sound(hash));
}

/// Three nodes, of which the first has lost these blocks and has them in its queue.
fn lose_blocks(count: u64) -> Cluster {
    let blocks: Vec<Payload> = (0..count).map(block).collect();
    let mut cluster = three(&blocks);
    for block in &blocks {
        cluster.hosts[0].lose(block.hash());
        queue_block_repair(&mut cluster, 0, block.hash());
    }
    cluster
}

#[test]
fn a_node_that_is_cut_off_blames_no_block_and_goes_on_once_it_is_back() {
    let mut cluster = lose_blocks(10);
    cluster.down(&[1, 2]);
    assert_eq!(cluster.run(0, Job::Fetch), Verdict::Failed);
    let world = &cluster.hosts[0];
    assert_eq!((world.count(Table::Fetch), world.count(Table::BlockError)), (10, 0));
    cluster.down(&[]);
    assert_eq!(cluster.run(0, Job::Fetch), Verdict::Done);
    assert_eq!(cluster.hosts[0].blocks().len(), 10);
}

#[test]
fn blocks_come_from_all_remote_holders_unless_one_is_in_the_same_network() {
    for (rtts, sources) in [([30, 100], 2), ([30, 1], 1)] {
        let mut cluster = lose_blocks(20);
        for (peer, rtt) in cluster.hosts[0].view_mut().peers.values_mut().zip(rtts) {
            peer.rtt = Some(Duration::from_millis(rtt));
        }
        assert_eq!(cluster.run(0, Job::Fetch), Verdict::Done);
        let traffic = &cluster.traffic.blocks;
        assert!(traffic.len() == sources && traffic[&(2, 0)] >= 5 * 8, "{traffic:?}");
    }
}

#[test]
fn a_block_of_others_is_not_fetched_until_its_partition_comes_back() {
    let blocks = [block(1), block(2)];
    let mut cluster = three(&blocks);
    let hash = blocks[0].hash();
    cluster.hosts[0].lose(hash);
    queue_block_repair(&mut cluster, 0, hash);
    cluster.set_layouts(&[&layout(2, 3, |_| vec![1, 2])], 2);
    assert_eq!(cluster.run(0, Job::Fetch), Verdict::Done);
    assert!(cluster.traffic.blocks.is_empty());
    assert_eq!(cluster.hosts[0].count(Table::Fetch), 0);
    cluster.set_layouts(&[&layout(3, 3, |_| vec![0, 1, 2])], 3);
    cluster.pass(RETRY);
    assert_eq!(cluster.run(0, Job::Fetch), Verdict::Done);
    assert!(cluster.hosts[0].is_sound(hash));
    cluster.hosts[0].check();
}

#[test]
fn a_block_of_a_forgotten_layout_is_found() {
    let blocks = [block(1)];
    let hash = blocks[0].hash();
    // The last node has stored it as a holder in a layout that lost against another one of the same version.
    let mut cluster = Cluster::new(3, &layout(1, 3, |_| vec![0]));
    cluster.hosts[2].put_data(HERE, id(1), &blocks);
    cluster.hosts[0].change(vec![ref_row(id(1), &blocks[0])]);
    assert_eq!(cluster.run(0, Job::Fetch), Verdict::Done);
    assert!(cluster.hosts[0].is_sound(hash));
}

#[test]
fn a_block_let_go_is_not_waited_for() {
    let blocks = [block(1)];
    let mut cluster = three(&blocks);
    cluster.hosts[0].lose(blocks[0].hash());
    queue_block_repair(&mut cluster, 0, blocks[0].hash());
    cluster.set_layouts(&[&layout(2, 3, |_| vec![1, 2])], 2);
    for job in [Job::Fetch, Job::Offload] {
        assert_eq!(cluster.run(0, job), Verdict::Done);
    }
    cluster.pass(DELAYS.block);
    assert_eq!(cluster.run(0, Job::Queue), Verdict::Done);
    let world = &cluster.hosts[0];
    assert_eq!((world.count(Table::BlockCount), world.count(Table::BlockError)), (0, 0));
}

#[test]
fn what_nobody_refers_to_is_not_queued() {
    let mut cluster = three(&[]);
    let unknown = block(7).hash();
    cluster.flow(1, move |cx, view| async move {
        crate::quorum::queue_block_repair(cx, &view, unknown).await
    });
    assert_eq!(cluster.hosts[1].count(Table::Fetch), 0);
}

#[test]
fn a_lone_node_keeps_a_list_of_what_it_has_lost() {
    let mut world = world(6);
    world.put_data(HERE, id(1), &[block(1)]);
    let file = world.disk.files().into_iter().find(|file| file.contains("blocks/")).unwrap();
    crate::block::disk::Disk::unlink(&*world.disk, &file).unwrap();
    assert_eq!(world.run(Job::Fetch), Verdict::Done);
    let (_, value) = world.store.rows(Table::BlockError).next().expect("an error");
    let row: crate::table::block::BlockErrorRow = table::decode(Table::BlockError, value).unwrap();
    assert_eq!((row.errors, row.reason.as_str()), (1, "no other node stores it"));
    // An upload of the same bytes also repairs the block.
    assert_eq!(world.files.store(&[block(1)]), [Ok(())]);
    world.pass(RETRY);
    assert_eq!(world.run(Job::Fetch), Verdict::Done);
    assert_eq!(world.count(Table::BlockError), 0);
}

#[test]
fn on_a_full_disk_only_the_blocks_that_are_there_leave_the_queue() {
    let mut blocks = [1, 2, 3, 4].map(block);
    blocks.sort_by_key(Payload::hash);
    let mut cluster = three(&blocks);
    blocks.iter().for_each(|block| queue_block_repair(&mut cluster, 0, block.hash()));
    blocks[..2].iter().for_each(|block| cluster.hosts[0].lose(block.hash()));
    cluster.hosts[0].disk.set_total(1);
    assert_eq!(cluster.run(0, Job::Fetch), Verdict::Failed);
    assert_eq!(
        (cluster.hosts[0].count(Table::Fetch), cluster.hosts[0].count(Table::BlockError)),
        (2, 0)
    );
    cluster.hosts[0].disk.set_total(u64::MAX);
    assert_eq!(cluster.run(0, Job::Fetch), Verdict::Done);
    cluster.hosts[0].check();
}
