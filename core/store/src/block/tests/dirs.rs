//! Tests with several data directories.

use super::*;

fn list_files(files: &BlockStore, from: Hash, enough: usize) -> crate::block::chore::FileList {
    files.run_chore(&BlockChore::List { from, enough }, &no_refs).unwrap().into_list()
}

fn list_page(files: &BlockStore, after: Option<Hash>, limit: usize) -> Vec<Hash> {
    let mut page = Vec::new();
    let mut next = after.or(Some(Hash([0; 32])));
    while let Some(from) = next
        && page.len() < limit
    {
        let list = list_files(files, from, limit);
        assert!(list.files.len() <= 4 && list.files.iter().all(|file| list.covers(file.block)));
        page.extend(list.files.iter().map(|file| file.block).filter(|it| Some(*it) != after));
        next = list.next;
    }
    page.truncate(limit);
    page
}

pub(super) fn files_in(disk: &MemDisk, dir: &str) -> usize {
    let prefix = format!("{dir}/blocks/");
    disk.list_files().iter().filter(|file| file.starts_with(&prefix)).count()
}

/// A small block, so that many are quickly made.
pub(super) fn tiny_block(number: u64) -> Payload {
    encode_block(number.to_le_bytes().to_vec().into(), None)
}

#[test]
fn blocks_are_spread_by_capacity() {
    let disk = Arc::new(MemDisk::new());
    let files = open_store(&disk, vec![data_dir("a", 300 << 30), data_dir("b", 100 << 30)]);
    let blocks: Vec<Payload> = (0..1000).map(tiny_block).collect();
    store_all(&files, &blocks);
    let in_a = files_in(&disk, "a");
    assert!((700..800).contains(&in_a), "{in_a} of 1000 where 750 are expected");
}

#[test]
fn rebalance_moves_blocks_only_to_the_new_directory() {
    let disk = Arc::new(MemDisk::new());
    let blocks: Vec<Payload> = (0..300).map(tiny_block).collect();
    store_all(&open_store(&disk, vec![data_dir("a", 1), data_dir("b", 1)]), &blocks);
    let before = (files_in(&disk, "a"), files_in(&disk, "b"));
    let files = open_store(&disk, vec![data_dir("a", 1), data_dir("b", 1), data_dir("c", 1)]);
    let moved = usize::try_from(rebalance_all(&files, &blocks)).unwrap();
    assert!((70..130).contains(&moved), "{moved} of 300 where 100 are expected");
    assert_eq!(files_in(&disk, "c"), moved, "nothing moved between the old directories");
    assert_eq!(files_in(&disk, "a") + files_in(&disk, "b"), before.0 + before.1 - moved);
    blocks.iter().for_each(|block| assert_loads(&files, block));
    assert_eq!(rebalance_all(&files, &blocks), 0);
}

#[test]
fn read_only_directory_is_drained_and_gets_no_new_blocks() {
    let disk = Arc::new(MemDisk::new());
    store_all(&open_store(&disk, vec![data_dir("a", 1)]), &test_blocks(0..4));
    let read_only = DataDir { read_only: true, ..data_dir("a", 1000) };
    let files = open_store(&disk, vec![read_only, data_dir("b", 1)]);
    store_all(&files, &test_blocks(4..8));
    assert_eq!((files_in(&disk, "a"), files_in(&disk, "b")), (4, 4));
    store_all(&files, &test_blocks(0..1));
    assert_eq!(files_in(&disk, "b"), 4, "what is there already is not stored again");
    assert_eq!(files.unlink_reaped(&[test_block(0).hash()], &no_refs), Ok(1));
    for block in test_blocks(1..8) {
        assert_loads(&files, &block);
        rebalance_all(&files, std::slice::from_ref(&block));
        assert_loads(&files, &block);
    }
    assert_eq!((files_in(&disk, "a"), files_in(&disk, "b")), (0, 7));
}

#[test]
fn draining_a_read_only_directory_fails_without_free_space() {
    let disk = Arc::new(MemDisk::new());
    store_all(&open_store(&disk, vec![data_dir("a", 1)]), &test_blocks(0..1));
    let files =
        open_store(&disk, vec![DataDir { read_only: true, ..data_dir("a", 1) }, data_dir("b", 1)]);
    disk.set_capacity(0);
    assert_eq!(
        rebalance(&files, &test_blocks(0..1)).failures,
        [(test_block(0).hash(), PeerError::Full)]
    );
    assert_loads(&files, &test_block(0));
}

#[test]
fn store_with_only_read_only_directories_is_full() {
    let disk = Arc::new(MemDisk::new());
    store_all(&open_one_dir(&disk), &test_blocks(0..1));
    let files = open_store(&disk, vec![DataDir { read_only: true, ..data_dir("data", 1) }]);
    assert_eq!(files.store(&test_blocks(0..2)), [Ok(()), Err(PeerError::Full)]);
}

#[test]
fn directory_is_reported_failing_until_a_write_succeeds() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    assert_eq!(check_state(&files, 0), DiskState::Ok);
    disk.fail_at_step(disk.steps(), true);
    assert!(files.store(&test_blocks(0..1))[0].is_err());
    assert_eq!(check_state(&files, 0), DiskState::Failing);
    disk.kill();
    assert_eq!(check_state(&files, 0), DiskState::Ok, "it is tried again");
}

#[test]
fn rebalance_keeps_the_old_file_of_a_pinned_block() {
    let disk = Arc::new(MemDisk::new());
    store_all(&open_store(&disk, vec![data_dir("a", 1)]), &test_blocks(0..1));
    let read_only = DataDir { read_only: true, ..data_dir("a", 1) };
    let files = open_store(&disk, vec![read_only, data_dir("b", 1)]);
    let hash = test_block(0).hash();
    let pin = files.pin(hash);
    assert_eq!(rebalance_all(&files, &test_blocks(0..1)), 0);
    assert_eq!((files_in(&disk, "a"), files_in(&disk, "b")), (1, 1));
    drop(pin);
    assert_eq!(rebalance_all(&files, &test_blocks(0..1)), 1);
    assert_eq!((files_in(&disk, "a"), files_in(&disk, "b")), (0, 1));
}

#[test]
fn load_falls_back_from_a_damaged_copy_to_an_intact_one() {
    let disk = Arc::new(MemDisk::new());
    store_all(&open_store(&disk, vec![data_dir("a", 1)]), &test_blocks(0..1));
    store_all(&open_store(&disk, vec![data_dir("b", 1)]), &test_blocks(0..1));
    let files = open_store(&disk, vec![data_dir("a", 1), data_dir("b", 1)]);
    let victim = disk.list_files().into_iter().find(|file| file.starts_with("a/blocks/")).unwrap();
    disk.damage_file(&victim, |bytes| bytes.clear());
    assert_loads(&files, &test_block(0));
}

#[test]
fn listing_gives_every_block_once_in_order_of_hash() {
    let disk = Arc::new(MemDisk::new());
    let files = open_store(&disk, vec![data_dir("a", 1), data_dir("b", 1)]);
    let blocks: Vec<Payload> = (0..300).map(tiny_block).collect();
    store_all(&files, &blocks);
    // Duplicates in both directories, a set-aside file, and foreign files.
    store_all(&open_store(&disk, vec![data_dir("a", 1)]), &blocks[..20]);
    disk.damage_file(&block_path(&disk, blocks[200].hash()), |bytes| bytes.clear());
    assert_eq!(files.load(blocks[200].hash()), Err(PeerError::Corrupt));
    let leaf = block_path(&disk, blocks[7].hash());
    let leaf = leaf.rsplit_once('/').unwrap().0;
    disk.create(&format!("{leaf}/README"), b"").unwrap();
    disk.create(&format!("{leaf}/{}.txt", blocks[7].hash()), b"").unwrap();
    disk.create(&format!("{leaf}/{}", Hash([0x5a; 32])), b"in the wrong folder").unwrap();
    let mut expected: Vec<Hash> = blocks.iter().map(Payload::hash).collect();
    expected.sort_unstable();
    for limit in [1, 7, 299, 300, 1000] {
        let mut found = Vec::new();
        let mut after = None;
        loop {
            let page = list_page(&files, after, limit);
            assert!(page.len() <= limit);
            let Some(last) = page.last() else { break };
            after = Some(*last);
            found.extend(page);
            if limit == 1 && found.len() == 40 {
                break;
            }
        }
        assert_eq!(found, expected[..found.len()]);
        assert!(limit == 1 || found.len() == 300);
    }
}

#[test]
fn failed_block_write_falls_back_to_the_next_directory() {
    let disk = Arc::new(MemDisk::new());
    let files = open_store(&disk, vec![data_dir("a", 1), data_dir("b", 1)]);
    for number in 0..8 {
        disk.fail_at_step(disk.steps(), false);
        store_all(&files, &[tiny_block(number)]);
        assert_loads(&files, &tiny_block(number));
    }
    let in_a = files_in(&disk, "a");
    let in_b = files_in(&disk, "b");
    assert!(in_a > 0 && in_b > 0 && in_a + in_b == 8, "{in_a} and {in_b}");
}

/// Moves a block's file into a leaf folder.
fn move_to_leaf(disk: &MemDisk, hash: Hash) -> String {
    let file = block_path(disk, hash);
    let (branch, name) = file.rsplit_once('/').unwrap();
    let moved = format!("{branch}/{}/{name}", &name[2..4]);
    disk.create_dir(moved.rsplit_once('/').unwrap().0).unwrap();
    disk.rename(&file, &moved).unwrap();
    moved
}

#[test]
fn directory_with_leaf_folders_keeps_them() {
    let disk = Arc::new(MemDisk::new());
    store_all(&open_one_dir(&disk), &test_blocks(0..1));
    move_to_leaf(&disk, test_block(0).hash());
    assert_eq!(crate::block::dirs::has_block_files(&*disk, "data"), Ok(true));
    let files = open_one_dir(&disk);
    store_all(&files, &test_blocks(0..2));
    let hex = test_block(1).hash().to_string();
    assert_eq!(
        block_path(&disk, test_block(1).hash()),
        format!("data/blocks/{}/{}/{hex}", &hex[..2], &hex[2..4])
    );
    assert_eq!(files_in(&disk, "data"), 2);
    disk.crash(&mut Seed::new([1; 32]));
    test_blocks(0..2).iter().for_each(|block| assert_loads(&open_one_dir(&disk), block));
}

#[test]
fn blocks_in_branch_and_leaf_folders_are_listed_loaded_and_reaped() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    let blocks: Vec<Payload> = (0..600).map(tiny_block).collect();
    store_all(&files, &blocks);
    let mut hashes: Vec<Hash> = blocks.iter().map(Payload::hash).collect();
    hashes.iter().step_by(2).for_each(|hash| drop(move_to_leaf(&disk, *hash)));
    hashes.sort_unstable();
    for (at, after) in hashes.iter().enumerate() {
        assert_eq!(list_page(&files, Some(*after), 2), hashes[at + 1..hashes.len().min(at + 3)]);
    }
    blocks.iter().for_each(|block| assert_loads(&files, block));
    assert_eq!(files.unlink_reaped(&hashes, &no_refs), Ok(600));
    assert_eq!(crate::block::dirs::has_block_files(&*disk, "data"), Ok(false));
}

#[test]
fn blocks_are_sorted_by_their_position_on_the_disk() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    store_all(&files, &test_blocks(1..9));
    // The first has no file.
    let in_disk_order: Vec<Hash> = test_blocks(0..9).iter().map(Payload::hash).collect();
    let mut hashes = in_disk_order.clone();
    hashes.sort_unstable();
    hashes.sort_by_key(|block| {
        list_files(&files, *block, 1).find_file(*block).map(|file| file.position)
    });
    assert_eq!(hashes, in_disk_order);
}
