//! Tests of orphaned files.

use std::time::Duration;

use super::*;
use crate::block::chore::Orphan;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

/// Runs the orphan check on a block at this time.
fn look(files: &Files, hash: Hash, now: u64, counted: bool) -> Orphan {
    let keep = Duration::from_millis(7 * DAY);
    let chore = Chore::Orphan { block: hash, now: Timestamp(now), keep, act: true };
    match files.chore(&chore, &|_| Ok(counted)).unwrap() {
        ChoreReport::Orphan(orphan) => orphan,
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_old_uncounted_and_unused_files_are_orphans() {
    let disk = Arc::new(MemDisk::new());
    let files = one(&disk);
    disk.set_clock(DAY);
    stored(&files, &[block(0)]);
    let hash = block(0).hash();
    assert_eq!(look(&files, hash, DAY + HOUR, false), Orphan::No, "too young");
    assert_eq!(look(&files, hash, DAY + HOUR + 1, true), Orphan::No, "counted");
    let pin = files.pin(hash);
    assert_eq!(look(&files, hash, DAY + HOUR + 1, false), Orphan::No, "pinned");
    drop(pin);
    assert_eq!(look(&files, block(1).hash(), DAY, false), Orphan::No, "not there");
    assert!(!file_of(&disk, hash).ends_with(".orphan"));
    assert_eq!(look(&files, hash, DAY + HOUR + 1, false), Orphan::Found);
    assert!(file_of(&disk, hash).ends_with(".orphan"));
}

#[test]
fn an_orphan_is_unlinked_after_a_week_aside_unless_it_is_wanted() {
    let disk = Arc::new(MemDisk::new());
    let files = one(&disk);
    let hashes = blocks(0..4).iter().map(Payload::hash).collect::<Vec<_>>();
    stored(&files, &blocks(0..4));
    disk.set_clock(2 * DAY);
    for hash in &hashes {
        assert_eq!(look(&files, *hash, 2 * DAY, false), Orphan::Found);
        assert_eq!(look(&files, *hash, 9 * DAY - 1, false), Orphan::Kept);
    }
    assert_loads(&files, &block(0));
    assert_eq!(files.holds(&hashes[1..2]), Ok(vec![true]));
    assert_eq!(look(&files, hashes[2], 9 * DAY, true), Orphan::No, "counted again");
    assert_eq!(look(&files, hashes[3], 9 * DAY, false), Orphan::Expired);
    assert_eq!(files.load(hashes[3]), Err(PeerError::Missing));
    blocks(0..3).iter().for_each(|block| assert_loads(&files, block));
    // A restored block gets a new quarantine period.
    disk.set_clock(20 * DAY);
    assert_eq!(look(&files, hashes[0], 20 * DAY, false), Orphan::Found);
    assert_eq!(look(&files, hashes[0], 20 * DAY, false), Orphan::Kept);
}

#[test]
fn a_clock_that_was_ahead_neither_protects_an_orphan_for_ever_nor_hastens_its_end() {
    let disk = Arc::new(MemDisk::new());
    let files = one(&disk);
    disk.set_clock(1000 * DAY);
    stored(&files, &[block(0)]);
    let hash = block(0).hash();
    assert_eq!(look(&files, hash, 2 * DAY, false), Orphan::Found, "written by a clock far ahead");
    assert_eq!(look(&files, hash, 2 * DAY, false), Orphan::Found, "and set aside by it");
    disk.set_clock(2 * DAY);
    assert_eq!(look(&files, hash, 2 * DAY, false), Orphan::Found);
    assert_eq!(look(&files, hash, 3 * DAY, false), Orphan::Kept);
}

#[test]
fn a_block_that_is_stored_again_leaves_no_second_file() {
    let disk = Arc::new(MemDisk::new());
    let files = one(&disk);
    stored(&files, &[block(0)]);
    disk.set_clock(2 * DAY);
    assert_eq!(look(&files, block(0).hash(), 2 * DAY, false), Orphan::Found);
    stored(&files, &[block(0)]);
    assert_eq!(disk.files().len(), 3, "{:?}", disk.files());
    let verify = files.chore(&Chore::Verify(block(0).hash()), &none);
    assert_eq!(verify, Ok(ChoreReport::Checked(Soundness::Sound)));
    assert_eq!(disk.files().len(), 2, "{:?}", disk.files());
    assert_loads(&files, &block(0));
}
