//! Partial reads, and their proofs.

use std::{assert_matches, ops::Range};

use proptest::{prelude::*, sample::Index};

use super::*;
use crate::block::{
    LoadForm,
    encoding::BLOCK_MAX,
    hash_cache::HashCache,
    pieces::{LoadedRange, PIECE_LEN, PieceHashes, PieceRange, Pieces},
};

/// Random bytes, of which only the bits in `mask` vary.
fn build_plain(len: u32, mask: u8) -> Bytes {
    let mut bytes = vec![0; len as usize];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    if mask != u8::MAX {
        bytes.iter_mut().for_each(|byte| *byte &= mask);
    }
    bytes.into()
}

fn cover_bytes(plain: &[u8], bytes: Range<u32>) -> Option<PieceRange> {
    PieceRange::cover_bytes(Hash::of(plain), plain.len().try_into().unwrap(), bytes)
}

fn store_plain(plain: &Bytes) -> (Arc<MemDisk>, BlockStore) {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    files.store(&[encode_block(plain.clone(), Some(1))]).remove(0).unwrap();
    (disk, files)
}

fn damage_block(disk: &MemDisk, damage: impl FnOnce(&mut Vec<u8>)) {
    let file = disk.list_files().into_iter().find(|path| path.contains("/blocks/")).unwrap();
    disk.damage_file(&file, damage);
}

#[test]
fn pieces_verify_with_each_block_size() {
    let largest = build_plain(BLOCK_MAX, u8::MAX);
    let powers = (15..=BLOCK_MAX.ilog2()).map(|power| 1_u32 << power);
    for len in powers.chain([PIECE_LEN + 1, 100_000, 1_000_000, (1 << 20) + 1, 3 << 20]) {
        let plain = &largest[..len as usize];
        let hashes = PieceHashes::compute(plain).unwrap();
        let block = Hash::of(plain);
        assert_eq!(hashes.compute_block_hash(), block, "{len}");
        for at in [0, len / 3, len - 1] {
            let range = PieceRange::cover_bytes(block, len, at..at + 1).unwrap();
            assert!(hashes.copy_pieces(range, plain).is_some(), "{range:?}");
        }
    }
}

#[test]
fn empty_whole_and_overlong_ranges_have_no_pieces() {
    let cover = |len, bytes| PieceRange::cover_bytes(Hash([1; 32]), len, bytes);
    assert_eq!(cover(PIECE_LEN, 0..1), None);
    assert_eq!(cover(40_000, 0..0), None);
    assert_eq!(cover(40_000, 1..39_000), None);
    assert_eq!(cover(40_000, 39_000..50_000), None);
    assert_eq!(cover(u32::MAX, 0..1), None);
}

#[test]
fn equal_piece_at_another_offset_does_not_verify() {
    let plain = build_plain(4 * PIECE_LEN, 0);
    let [first, last] = [0..1, 60_000..60_001].map(|bytes| cover_bytes(&plain, bytes).unwrap());
    let pieces = PieceHashes::compute(&plain).unwrap().copy_pieces(first, &plain).unwrap();
    assert_eq!(Pieces::verify(last, pieces.bytes().clone(), pieces.proof().clone()), None);
}

#[test]
fn holder_sends_the_smaller_of_the_pieces_and_the_compressed_block() {
    for (mask, sends_pieces) in [(0, false), (0x0f, true)] {
        let plain = build_plain(200_000, mask);
        let (_, files) = store_plain(&plain);
        let loaded = files.load_pieces(cover_bytes(&plain, 0..1).unwrap(), LoadForm::Stored);
        match loaded.unwrap() {
            LoadedRange::Pieces(_) => assert!(sends_pieces),
            LoadedRange::Block(block) => assert!(!sends_pieces && block.stored_len() < PIECE_LEN),
        }
    }
}

#[test]
fn wrong_cached_hashes_do_not_condemn_a_sound_block() {
    let plain = build_plain(100_000, u8::MAX);
    let (_, files) = store_plain(&plain);
    let range = cover_bytes(&plain, 0..1).unwrap();
    let wrong = PieceHashes::compute(&build_plain(100_000, 1)).unwrap();
    files.hash_cache().remember_hashes(range.block(), wrong);
    assert_matches!(files.load_pieces(range, LoadForm::Plain), Ok(LoadedRange::Block(_)));
    assert_matches!(files.load_pieces(range, LoadForm::Plain), Ok(LoadedRange::Pieces(_)));
}

#[test]
fn hash_cache_is_bounded_and_keeps_the_blocks_in_use() {
    let cache = HashCache::new(10 * (128 + 64));
    let hashes = PieceHashes::compute(&build_plain(2 * PIECE_LEN, u8::MAX)).unwrap();
    for number in 0..100 {
        cache.remember_hashes(Hash([number; 32]), hashes.clone());
        assert!(cache.find_hashes(Hash([0; 32])).is_some());
    }
    assert!((1..90).all(|number| cache.find_hashes(Hash([number; 32])).is_none()));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(mews_golden::search::size(64, 1024)))]

    #[test]
    fn damaged_file_never_gives_a_wrong_byte(
        len in 3 * PIECE_LEN..6 * PIECE_LEN,
        start in 0..3 * PIECE_LEN,
        mask in prop_oneof![Just(0x0f), Just(u8::MAX)],
        (at, bit, is_cut) in (any::<Index>(), 0..8, any::<bool>()),
        was_read in any::<bool>(),
    ) {
        let plain = build_plain(len, mask);
        let (disk, files) = store_plain(&plain);
        let range = cover_bytes(&plain, start..len.min(start + 4096)).unwrap();
        if was_read {
            files.load_for_client(range.block(), LoadForm::Plain).unwrap();
        }
        damage_block(&disk, |bytes| {
            let at = at.index(bytes.len());
            if is_cut { bytes.truncate(at) } else { bytes[at] ^= 1_u8 << bit }
        });
        match files.load_pieces(range, LoadForm::Plain) {
            Ok(loaded) => {
                let (offset, bytes) = loaded.locate_plain_bytes(len).unwrap();
                prop_assert!(plain[offset as usize..].starts_with(&bytes));
            }
            Err(error) => prop_assert_eq!(error, PeerError::Corrupt),
        }
    }
}
