//! A node is complete only after a check that fits the way in which its data directory can be
//! wrong.

use std::assert_matches;

use mews_cluster::job::BlockCheck;
use mews_store::block::{disk::Disk, presence::NEWEST_PREFIX};

use super::*;
use crate::block::inspect;

/// Several for each folder, so that a quick check skips most.
const BLOCK_COUNT: u64 = 2000;

/// A single node whose check has passed.
fn start_checked_host() -> Host {
    let mut host = bare_host(1);
    store_blocks(&mut host, 0..BLOCK_COUNT);
    assert_eq!(list_found_losses(&mut host), []);
    host
}

fn store_blocks(host: &mut Host, numbers: std::ops::Range<u64>) {
    let blocks: Vec<Payload> = numbers.map(test_block).collect();
    assert!(host.files.store(&blocks).iter().all(Result::is_ok));
    for block in blocks {
        let batch = Batch::new(host.now.wall, vec![ref_row(test_id(1), &block)]);
        host.apply(&batch.with_stored_block(block.hash())).unwrap();
    }
}

fn read_check(host: &mut Host) -> BlockCheck {
    let read = |cx| async move { inspect::read_resync_progress(&cx).await };
    host.run_flow(read).unwrap().check
}

/// Lets the check pass. A single node cannot fetch the blocks that it finds missing.
fn list_found_losses(host: &mut Host) -> Vec<Hash> {
    while host.run(Job::Fetch) == JobOutcome::Paused {}
    assert_eq!((read_check(host), host.count(Table::Fetch)), (BlockCheck::Passed, 0));
    host.store.rows(Table::BlockError).map(|(key, _)| Hash::from_slice(key).unwrap()).collect()
}

/// The last block that is neither among the first ones of its folder nor its newest.
fn find_skipped_block(host: &Host) -> Hash {
    let blocks = Vec::from_iter(host.blocks());
    let is_newest =
        |block: Hash| host.store.rows(Table::Meta).any(|(_, value)| value == table::encode(&block));
    let found = blocks.windows(3).rfind(|it| it[0].0[0] == it[2].0[0] && !is_newest(it[2]));
    found.unwrap()[2]
}

fn copy_without(host: &Host, block: Hash) {
    let name = block.to_string();
    host.disk.replace_with_copy("data", |path| !path.contains(&name));
}

/// The host's monitor looks at the marker, and the node tells its jobs.
fn notice_dir_change(host: &mut Host) {
    host.files.tick(host.now.wall);
    let _state_is_recorded = host.files.has_files(&[Hash::default()]);
    host.view_mut().dir_changes += 1;
}

#[test]
fn plain_restart_gets_only_a_quick_check() {
    let mut host = start_checked_host();
    host.lose_block(find_skipped_block(&host));
    host.crash();
    assert_eq!(read_check(&mut host), BlockCheck::Due);
    assert_eq!(list_found_losses(&mut host), []);
}

#[test]
#[ignore = "left to .ci/run"]
fn loss_of_any_folder_leads_to_a_full_check() {
    let mut host = start_checked_host();
    // Only the first blocks of each folder are to reveal the loss.
    let rows = host.store.rows(Table::Meta).filter(|(it, _)| it.starts_with(NEWEST_PREFIX));
    let removals = rows.map(|(row_key, _)| remove_op(Table::Meta, row_key.to_vec())).collect();
    host.apply_ops(removals);
    for folder in [0x00, 0x7f, 0xff] {
        host.crash();
        let blocks: Vec<Hash> = host.blocks().into_iter().filter(|it| it.0[0] == folder).collect();
        assert!(blocks.len() > 2, "more than the quick check takes");
        blocks.iter().for_each(|block| host.lose_block(*block));
        // The crash may have brought back files of an earlier folder.
        let mut found = list_found_losses(&mut host);
        found.retain(|it| it.0[0] == folder);
        assert_eq!(found, blocks);
    }
}

#[test]
fn older_state_of_a_directory_is_noticed_by_its_newest_blocks() {
    let mut host = start_checked_host();
    let lost = find_skipped_block(&host);
    let number = (0..BLOCK_COUNT).find(|it| test_block(*it).hash() == lost).unwrap();
    store_blocks(&mut host, number..number + 1);
    host.crash();
    host.lose_block(lost);
    assert_eq!(list_found_losses(&mut host), [lost]);
}

#[test]
#[ignore = "left to .ci/run"]
fn copied_directory_is_checked_in_full_despite_a_restart() {
    let mut host = start_checked_host();
    let lost = find_skipped_block(&host);
    copy_without(&host, lost);
    host.crash();
    assert!(host.interrupt_job(Job::Fetch, 16));
    host.crash();
    assert_matches!(read_check(&mut host), BlockCheck::Full { percent: 1..100 });
    assert_eq!(list_found_losses(&mut host), [lost]);
}

#[test]
fn file_that_a_copy_has_truncated_is_found() {
    let mut host = start_checked_host();
    let torn = find_skipped_block(&host);
    let path = host.block_path(torn).unwrap();
    host.disk.replace_with_copy("data", |_| true);
    host.elapse(Duration::from_mins(1));
    host.disk.set_clock(host.now.wall.0);
    host.disk.touch(&path).unwrap();
    host.disk.damage_file(&path, |bytes| bytes.truncate(3));
    host.crash();
    assert_eq!(list_found_losses(&mut host), [torn]);
}

#[test]
fn directory_that_is_replaced_while_the_node_runs_is_checked_in_full() {
    let mut host = start_checked_host();
    let lost = find_skipped_block(&host);
    copy_without(&host, lost);
    notice_dir_change(&mut host);
    assert_eq!(list_found_losses(&mut host), [lost]);
}

#[test]
fn directory_that_was_away_for_a_moment_is_checked_in_full() {
    let mut host = start_checked_host();
    let lost = find_skipped_block(&host);
    host.disk.rename("data/mews-marker", "data/away").unwrap();
    notice_dir_change(&mut host);
    host.lose_block(lost);
    host.disk.rename("data/away", "data/mews-marker").unwrap();
    notice_dir_change(&mut host);
    assert_eq!(list_found_losses(&mut host), [lost]);
}

/// Restarts the node with these directories, and without a loss of unsynced files.
fn restart_with(host: &mut Host, dirs: &[&str]) {
    for dir in ["data", "second"] {
        host.disk.sync_file_system(dir).unwrap();
    }
    host.crash();
    host.open_counted_dirs(dirs);
}

/// The losses that the due check finds, and the number of files that it examines.
fn measure_check(host: &mut Host) -> (Vec<Hash>, u64) {
    let before = host.files_examined();
    let losses = list_found_losses(host);
    (losses, host.files_examined() - before)
}

/// A checked node with all blocks in `data`, except the returned one, which is in `second`.
fn start_host_with_two_dirs() -> (Host, Hash) {
    let mut host = start_checked_host();
    let block = find_skipped_block(&host);
    restart_with(&mut host, &["data", "second"]);
    assert_eq!(list_found_losses(&mut host), []);
    move_to_second_dir(&host, block);
    (host, block)
}

fn move_to_second_dir(host: &Host, block: Hash) {
    let path = host.block_path(block).unwrap();
    let moved = path.replacen("data", "second", 1);
    host.disk.create_dir(moved.rsplit_once('/').unwrap().0).unwrap();
    host.disk.rename(&path, &moved).unwrap();
}

fn truncate_file(host: &Host, block: Hash, len: usize) {
    host.disk.damage_file(&host.block_path(block).unwrap(), |bytes| bytes.truncate(len));
}

/// A block beyond the sample of a node with two directories, in the first half of the folders.
fn find_unsampled_block(host: &Host) -> Hash {
    let blocks = Vec::from_iter(host.blocks());
    let is_newest =
        |block: Hash| host.store.rows(Table::Meta).any(|(_, value)| value == table::encode(&block));
    blocks.windows(5).find(|it| it[0].0[0] == it[4].0[0] && !is_newest(it[4])).unwrap()[4]
}

#[test]
fn added_empty_directory_costs_no_more_than_a_later_start() {
    let mut host = start_checked_host();
    restart_with(&mut host, &["data", "second"]);
    // Uploads may arrive before the check begins.
    store_blocks(&mut host, BLOCK_COUNT..BLOCK_COUNT + 8);
    host.trace.clear();
    let added = measure_check(&mut host);
    assert!(!host.trace.iter().any(|line| line.starts_with("Chore ListIn")));
    restart_with(&mut host, &["data", "second"]);
    assert_eq!(measure_check(&mut host), added);
    assert!(added.0.is_empty() && added.1 < BLOCK_COUNT * 2 / 3, "{added:?}");
}

#[test]
fn added_directory_with_blocks_is_checked_in_full() {
    let mut host = start_checked_host();
    let torn = find_unsampled_block(&host);
    move_to_second_dir(&host, torn);
    truncate_file(&host, torn, 3);
    restart_with(&mut host, &["data", "second"]);
    assert_eq!(list_found_losses(&mut host), [torn]);
}

#[test]
fn added_empty_directory_does_not_hide_the_copy_of_another() {
    let mut host = start_checked_host();
    let lost = find_unsampled_block(&host);
    copy_without(&host, lost);
    restart_with(&mut host, &["data", "second"]);
    assert_eq!(list_found_losses(&mut host), [lost]);
}

#[test]
fn removal_of_a_directory_examines_only_a_sample_of_the_other() {
    let (mut host, removed) = start_host_with_two_dirs();
    restart_with(&mut host, &["data"]);
    let listed = host.entries_listed();
    let (losses, examined) = measure_check(&mut host);
    assert_eq!(losses, [removed]);
    assert!(examined <= 3 * 256, "{examined}");
    assert!(host.entries_listed() - listed <= BLOCK_COUNT, "each folder is listed once");
}

#[test]
fn quarantined_file_in_a_listing_proves_no_block() {
    let (mut host, removed) = start_host_with_two_dirs();
    let mut blocks = host.blocks().into_iter();
    let [damaged, orphaned] = [(); 2].map(|()| blocks.next().unwrap());
    for (block, suffix) in [(damaged, ".corrupted"), (orphaned, ".orphan")] {
        let path = host.block_path(block).unwrap();
        host.disk.rename(&path, &format!("{path}{suffix}")).unwrap();
    }
    restart_with(&mut host, &["data"]);
    assert_eq!(list_found_losses(&mut host), [damaged, removed]);
    assert!(host.blocks().contains(&orphaned), "its quarantine has ended");
}

#[test]
fn empty_file_in_the_sample_rules_out_listings() {
    let (mut host, removed) = start_host_with_two_dirs();
    let emptied = [*host.blocks().first().unwrap(), find_unsampled_block(&host)];
    emptied.iter().for_each(|block| truncate_file(&host, *block, 0));
    restart_with(&mut host, &["data"]);
    assert_eq!(list_found_losses(&mut host), [emptied[0], emptied[1], removed]);
}

#[test]
fn unfinished_check_of_a_copy_uses_no_listings_after_another_change() {
    let (mut host, removed) = start_host_with_two_dirs();
    let emptied = find_unsampled_block(&host);
    host.disk.replace_with_copy("data", |_| true);
    restart_with(&mut host, &["data", "second"]);
    let (task, _) = create_task(Job::Fetch, host.view.clone(), host.seed.child());
    let mut running = host.start_task(task);
    while !matches!(read_check(&mut host), BlockCheck::Full { .. }) {
        assert!(running.step(&mut host));
    }
    drop(running);
    truncate_file(&host, emptied, 0);
    restart_with(&mut host, &["data"]);
    assert_eq!(list_found_losses(&mut host), [emptied, removed]);
}
