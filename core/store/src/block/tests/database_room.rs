//! Tests of a data directory on the disk of the database.

use std::ops::Range;

use super::*;

const BLOCK_BYTES: u64 = 8;

fn create_blocks(numbers: Range<u64>) -> Vec<Payload> {
    numbers.map(|number| encode_block(number.to_le_bytes().to_vec().into(), None)).collect()
}

/// Device 0 has room for 50 blocks, and all blocks prefer it. Device 1 has room for 100.
fn open_two_disks(is_new_read_only: bool) -> (Arc<MemDisk>, BlockStore) {
    let disk = Arc::new(MemDisk::new());
    let new = DataDir { read_only: is_new_read_only, ..data_dir("new", 1) };
    let files = open_store(&disk, vec![data_dir("old", 1 << 40), new]);
    for (index, (dir, blocks)) in [("old", 50), ("new", 100)].into_iter().enumerate() {
        let total = blocks * BLOCK_BYTES;
        disk.set_dir_size(dir, total + crate::block::dirs::MARKER_TEXT.len() as u64);
        let info = FileSystemInfo {
            device: index as u64,
            change_stamp: 0,
            space: Space { total, available: total },
            used: 0,
            writable: true,
            lacks_inodes: false,
            has_few_inodes: false,
        };
        files.check_dir(index, |_| Ok(info));
    }
    (disk, files)
}

fn count_free_blocks(disk: &MemDisk) -> [u64; 2] {
    ["old", "new"].map(|dir| disk.space(dir).unwrap().available / BLOCK_BYTES)
}

#[test]
fn blocks_leave_the_database_room_while_another_disk_has_more() {
    let (disk, files) = open_two_disks(false);
    files.set_database_device(0);
    // The blocks to store, and the room that the two disks have afterwards.
    for (numbers, free) in [
        // The first disk fills up to its last fifth, which is spared for the database.
        (0..40, [10, 100]),
        // The second disk takes all blocks while it has more room.
        (40..130, [10, 10]),
        // Then both fill up together.
        (130..140, [6, 4]),
        (140..150, [0, 0]),
    ] {
        store_all(&files, &create_blocks(numbers));
        assert_eq!(count_free_blocks(&disk), free);
    }
    assert_eq!(files.store(&create_blocks(150..151)), [Err(PeerError::Full)]);
}

#[test]
fn blocks_fill_the_disk_of_the_database_if_no_other_takes_them() {
    let (disk, files) = open_two_disks(true);
    files.set_database_device(0);
    store_all(&files, &create_blocks(0..50));
    assert_eq!(count_free_blocks(&disk)[0], 0);
}

#[test]
fn rebalance_returns_room_to_the_database_and_moves_nothing_back() {
    // The stored blocks, those that move, and the room that the two disks have afterwards.
    for (count, moved, free) in [
        // The second disk is empty, so the database gets a fifth of its disk back.
        (50, 10, [10, 90]),
        // The second disk has room for nine blocks, and takes some only while it has more room.
        (141, 5, [5, 4]),
    ] {
        let (disk, files) = open_two_disks(false);
        let blocks = create_blocks(0..count);
        store_all(&files, &blocks);
        assert_eq!(count_free_blocks(&disk)[0], 0);
        files.set_database_device(0);
        assert_eq!(rebalance_all(&files, &blocks), moved);
        assert_eq!(rebalance_all(&files, &blocks), 0);
        assert_eq!(count_free_blocks(&disk), free);
        blocks.iter().for_each(|block| assert_loads(&files, block));
    }
}
