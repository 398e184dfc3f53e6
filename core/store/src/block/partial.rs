//! Reads for clients. The first read of a block takes its whole file; later ones take only the
//! pieces that they need.

use bytes::Bytes;
use mews_base::{error::PeerError, id::Hash};

use super::{
    BlockEncoding, LoadForm, Payload,
    disk::Disk,
    encoding::{DecodeBlockError, decode_block_as, decode_block_in_pieces},
    files::{BlockStore, OnDamage},
    hash_cache::HashCache,
    pieces::{LoadedRange, PieceRange, Pieces},
};

impl BlockStore {
    /// Sets the memory for the hashes of pieces.
    #[must_use]
    pub fn with_hash_cache(self, bytes: usize) -> Self {
        Self { hash_cache: HashCache::new(bytes), ..self }
    }

    pub fn hash_cache(&self) -> &HashCache {
        &self.hash_cache
    }

    /// Like [`BlockStore::load_as`], and remembers the hashes of the block's pieces.
    pub fn load_for_client(&self, hash: Hash, wanted: LoadForm) -> Result<Payload, PeerError> {
        let decode = |form, stored| {
            // A compressed file has no partial reads, and hashing in one go is a little faster.
            if form == BlockEncoding::Zstd || self.hash_cache.find_hashes(hash).is_some() {
                return decode_block_as(hash, form, stored, wanted);
            }
            let (block, hashes) = decode_block_in_pieces(hash, form, stored)?;
            if let Some(hashes) = hashes {
                self.hash_cache.remember_hashes(hash, hashes);
            }
            Ok(block)
        };
        self.load_with(hash, &decode, OnDamage::Keep)
    }

    /// Reads pieces, and verifies them. If that needs the whole file, a reader gets the whole
    /// block. With [`LoadForm::Stored`], the result is the smaller of the pieces and the stored
    /// block.
    ///
    /// # Errors
    /// As [`BlockStore::load`]'s. Damage outside the pieces may go unnoticed.
    pub fn load_pieces(
        &self,
        range: PieceRange,
        wanted: LoadForm,
    ) -> Result<LoadedRange, PeerError> {
        if let Some(pieces) = self.try_read_pieces(range) {
            return Ok(LoadedRange::Pieces(pieces));
        }
        let decode = |form, stored| self.decode_for_range(range, form, stored, wanted);
        self.load_with(range.block(), &decode, OnDamage::Keep)
    }

    /// `None` after any failure. The read of the whole file then tells a damaged block from a
    /// missing one or a bad disk.
    fn try_read_pieces(&self, range: PieceRange) -> Option<Pieces> {
        let hashes = self.hash_cache.find_hashes(range.block())?;
        let paths = self.dirs.candidate_paths(range.block()).into_iter();
        paths.filter(|(_, form, _)| *form == BlockEncoding::Plain).find_map(|(_, _, file)| {
            let bytes =
                self.dirs.disk.read_range(&file, range.offset(), range.count_bytes()).ok()?;
            self.metrics().blocks.bytes_read.add(bytes.len() as u64);
            hashes.prove_pieces(range, bytes.into())
        })
    }

    fn decode_for_range(
        &self,
        range: PieceRange,
        form: BlockEncoding,
        stored: Bytes,
        wanted: LoadForm,
    ) -> Result<LoadedRange, DecodeBlockError> {
        let hash = range.block();
        let is_sent_whole =
            wanted == LoadForm::Plain || stored.len() <= range.count_bytes() as usize;
        if form == BlockEncoding::Zstd && is_sent_whole {
            return decode_block_as(hash, form, stored, wanted).map(LoadedRange::Block);
        }
        let (block, hashes) = decode_block_in_pieces(hash, form, stored)?;
        let Some(hashes) = hashes else { return Ok(LoadedRange::Block(block)) };
        if form == BlockEncoding::Plain {
            self.hash_cache.remember_hashes(hash, hashes.clone());
        }
        if is_sent_whole {
            return Ok(LoadedRange::Block(block));
        }
        // A range with the wrong length of the block has no proof. The reader finds its mistake in
        // the whole block.
        let pieces = hashes.copy_pieces(range, &block.bytes);
        Ok(pieces.map_or(LoadedRange::Block(block), LoadedRange::Pieces))
    }
}
