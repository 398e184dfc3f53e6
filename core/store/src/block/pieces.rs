//! Verifies parts of a block against the block's hash.
//!
//! BLAKE3 is a Merkle tree, and each *piece* of a block is one of its subtrees. The *proof* of a
//! range of pieces lists the hashes of the largest subtrees outside the range, from left to right.
//! Together with the pieces, they give the block's hash.

use std::{ops::Range, sync::Arc};

use blake3::hazmat::{
    ChainingValue, HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root,
};
use bytes::Bytes;
use mews_base::{id::Hash, size::BLOCK_MAX};
use serde::{Deserialize, Serialize};

use super::Payload;

/// The smallest size that fills the widest SIMD registers while it is hashed. Another size needs a
/// new level.
pub const PIECE_LEN: u32 = 16 << 10;

/// Consecutive pieces of a block: at least one, and not all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PieceRange {
    #[serde(rename = "h")]
    block: Hash,
    #[serde(rename = "l")]
    block_len: u32,
    /// The number of the first piece.
    #[serde(rename = "f")]
    first: u32,
    /// The number of the piece after the last one.
    #[serde(rename = "e")]
    end: u32,
}

impl PieceRange {
    /// The pieces that contain these bytes of a block. `None` if the bytes need the whole block.
    pub fn cover_bytes(block: Hash, block_len: u32, bytes: Range<u32>) -> Option<Self> {
        let first = bytes.start / PIECE_LEN;
        let end = bytes.end.div_ceil(PIECE_LEN);
        Some(Self { block, block_len, first, end }).filter(Self::is_valid)
    }

    /// A range from a peer needs this check before any other use.
    pub fn is_valid(&self) -> bool {
        self.block_len <= BLOCK_MAX
            && self.first < self.end
            && self.end <= self.count_block_pieces()
            && self.end - self.first < self.count_block_pieces()
    }

    pub fn block(&self) -> Hash {
        self.block
    }

    /// The offset of the first piece in the block.
    pub fn offset(&self) -> u32 {
        self.first * PIECE_LEN
    }

    pub fn count_bytes(&self) -> u32 {
        (self.end * PIECE_LEN).min(self.block_len) - self.offset()
    }

    fn count_block_pieces(&self) -> u32 {
        self.block_len.div_ceil(PIECE_LEN)
    }

    fn overlaps(&self, subtree: &Range<u32>) -> bool {
        subtree.start < self.end && self.first < subtree.end
    }
}

/// The subject of a load. Only loads with equal targets may share their result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoadTarget {
    Block(Hash),
    Pieces(PieceRange),
}

impl LoadTarget {
    pub fn block(&self) -> Hash {
        match self {
            Self::Block(block) => *block,
            Self::Pieces(range) => range.block,
        }
    }
}

/// Verified pieces. Unlike a [`Payload`], they cannot be stored, and do not prove that a node has
/// their block.
#[derive(Clone, PartialEq, Eq)]
pub struct Pieces {
    range: PieceRange,
    bytes: Bytes,
    proof: Bytes,
}

impl Pieces {
    /// `None` unless the bytes and the proof give the hash of the range's block.
    pub fn verify(range: PieceRange, bytes: Bytes, proof: Bytes) -> Option<Self> {
        if !range.is_valid() || bytes.len() != range.count_bytes() as usize {
            return None;
        }
        let (outside, []) = proof.as_chunks() else { return None };
        let mut outside = outside.iter().copied();
        let mut inside = hash_pieces(range.first, &bytes);
        let (left, right) = split_subtree(0..range.count_block_pieces());
        let left = rebuild_subtree(&range, left, &mut inside, &mut outside)?;
        let right = rebuild_subtree(&range, right, &mut inside, &mut outside)?;
        drop(inside);
        if outside.next().is_some() || merge_root(&left, &right) != range.block {
            return None;
        }
        Some(Self { range, bytes, proof })
    }

    /// Skips the verification, for a fault that the simulator plants.
    #[cfg(feature = "testing")]
    pub fn forge(range: PieceRange, bytes: Bytes) -> Self {
        Self { range, bytes, proof: Bytes::new() }
    }

    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub fn proof(&self) -> &Bytes {
        &self.proof
    }
}

impl std::fmt::Debug for Pieces {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Pieces({:?})", self.range)
    }
}

/// The result of a load of pieces. Any source may answer with the whole block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoadedRange {
    Block(Payload),
    Pieces(Pieces),
}

impl LoadedRange {
    /// The offset of the plain bytes in a block of this length, and the bytes. `None` for a
    /// compressed block, or another length.
    pub fn locate_plain_bytes(&self, block_len: u32) -> Option<(u32, Bytes)> {
        match self {
            Self::Block(block) if block.len() == block_len => Some((0, block.plain_bytes()?)),
            Self::Pieces(pieces) if pieces.range.block_len == block_len => {
                Some((pieces.range.offset(), pieces.bytes.clone()))
            }
            Self::Block(_) | Self::Pieces(_) => None,
        }
    }

    /// See [`Payload::wrap_bytes`].
    #[must_use]
    pub fn wrap_bytes(self, wrap: impl FnOnce(Bytes) -> Bytes) -> Self {
        match self {
            Self::Block(block) => Self::Block(block.wrap_bytes(wrap)),
            Self::Pieces(pieces) => Self::Pieces(Pieces { bytes: wrap(pieces.bytes), ..pieces }),
        }
    }
}

/// The hashes of all pieces of a block that has several.
#[derive(Clone)]
pub struct PieceHashes {
    block_len: usize,
    hashes: Arc<[ChainingValue]>,
}

impl PieceHashes {
    /// `None` for a block of one piece.
    pub fn compute(plain: &[u8]) -> Option<Self> {
        if plain.len() <= PIECE_LEN as usize {
            return None;
        }
        Some(Self { block_len: plain.len(), hashes: hash_pieces(0, plain).collect() })
    }

    pub fn compute_block_hash(&self) -> Hash {
        let count = u32::try_from(self.hashes.len()).expect("a block has a few thousand pieces");
        let (left, right) = split_subtree(0..count);
        merge_root(&self.hash_subtree(left), &self.hash_subtree(right))
    }

    /// `None` unless `bytes` are the range's pieces. The check ends at the block's hash, so wrong
    /// hashes cannot pass wrong bytes.
    pub fn prove_pieces(&self, range: PieceRange, bytes: Bytes) -> Option<Pieces> {
        if range.block_len as usize != self.block_len {
            return None;
        }
        let mut proof = Vec::new();
        self.append_proof(&range, 0..range.count_block_pieces(), &mut proof);
        Pieces::verify(range, bytes, proof.into())
    }

    /// Copies pieces out of their block, because a slice would keep the whole block in memory.
    pub(super) fn copy_pieces(&self, range: PieceRange, plain: &[u8]) -> Option<Pieces> {
        let bytes = plain.get(range.offset() as usize..)?.get(..range.count_bytes() as usize)?;
        self.prove_pieces(range, Bytes::copy_from_slice(bytes))
    }

    pub(super) fn count_bytes(&self) -> usize {
        size_of_val(&*self.hashes)
    }

    fn append_proof(&self, range: &PieceRange, subtree: Range<u32>, proof: &mut Vec<u8>) {
        if !range.overlaps(&subtree) {
            proof.extend(self.hash_subtree(subtree));
        } else if subtree.len() > 1 {
            let (left, right) = split_subtree(subtree);
            self.append_proof(range, left, proof);
            self.append_proof(range, right, proof);
        }
    }

    fn hash_subtree(&self, subtree: Range<u32>) -> ChainingValue {
        if subtree.len() == 1 {
            return self.hashes[subtree.start as usize];
        }
        let (left, right) = split_subtree(subtree);
        merge_subtrees_non_root(&self.hash_subtree(left), &self.hash_subtree(right), Mode::Hash)
    }
}

/// The hashes of the pieces in `bytes`, which begin with the piece `first` of their block.
fn hash_pieces(first: u32, bytes: &[u8]) -> impl Iterator<Item = ChainingValue> {
    bytes.chunks(PIECE_LEN as usize).zip(u64::from(first)..).map(|(piece, number)| {
        let mut hasher = blake3::Hasher::new();
        hasher.set_input_offset(number * u64::from(PIECE_LEN));
        hasher.update(piece).finalize_non_root()
    })
}

/// Splits two or more pieces as BLAKE3 does: the left side gets the largest power of two that
/// leaves a rest.
fn split_subtree(subtree: Range<u32>) -> (Range<u32>, Range<u32>) {
    let middle = subtree.start + (subtree.end - subtree.start).next_power_of_two() / 2;
    (subtree.start..middle, middle..subtree.end)
}

/// The hash of a subtree, from the hashes of the pieces `inside` the range and of the subtrees
/// `outside` it.
fn rebuild_subtree(
    range: &PieceRange,
    subtree: Range<u32>,
    inside: &mut dyn Iterator<Item = ChainingValue>,
    outside: &mut dyn Iterator<Item = ChainingValue>,
) -> Option<ChainingValue> {
    if !range.overlaps(&subtree) {
        return outside.next();
    }
    if subtree.len() == 1 {
        return inside.next();
    }
    let (left, right) = split_subtree(subtree);
    let left = rebuild_subtree(range, left, inside, outside)?;
    let right = rebuild_subtree(range, right, inside, outside)?;
    Some(merge_subtrees_non_root(&left, &right, Mode::Hash))
}

fn merge_root(left: &ChainingValue, right: &ChainingValue) -> Hash {
    Hash(*merge_subtrees_root(left, right, Mode::Hash).as_bytes())
}
