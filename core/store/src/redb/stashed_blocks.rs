//! Stashed blocks: blocks of the journal whose files a checkpoint could not make durable in time.
//! The checkpoint keeps them as rows instead. No further syncs are deferred meanwhile, so the size
//! of the journal bounds them.

use ::redb::WriteTransaction;
use mews_base::{error::PeerError, id::Hash, time::Timestamp};

use super::Db;
use crate::{
    Batch, Op, Snapshot, StoreError, Stored, Table,
    block::{
        BlockEncoding, Payload,
        encoding::{BLOCK_MAX, verify_block},
    },
    table::{key::prefix_range, names::MetaPrefix},
};

/// In [`Table::Meta`], before the hash. The value is `p` (plain) or `z` (zstd), and the bytes of
/// the file.
const STASHED_PREFIX: &[u8] = MetaPrefix::StashedBlock.bytes();

impl Db {
    /// Keeps blocks durably until [`Db::write_stashed_blocks`] succeeds. For the start, before the
    /// journal has begun.
    pub fn stash_blocks(&self, blocks: &[Payload]) -> Result<(), StoreError> {
        let transaction = self.begin_durable()?;
        self.stash_in(&transaction, blocks)?;
        self.damage.guard_write(|| transaction.commit())
    }

    pub(super) fn stash_in(
        &self,
        transaction: &WriteTransaction,
        blocks: &[Payload],
    ) -> Result<(), StoreError> {
        for block in blocks {
            let (form, bytes) = block.stored_bytes();
            let value =
                [if form == BlockEncoding::Zstd { b"z" } else { b"p" }, &bytes[..]].concat();
            let key = [STASHED_PREFIX, &block.hash().0].concat();
            self.damage.guard_write(|| self.format.put_meta(transaction, &key, &value))?;
        }
        Ok(())
    }

    /// Writes the stashed blocks to their files, and then removes their rows. Call it every few
    /// seconds, on a thread that may wait for the data disks.
    pub fn write_stashed_blocks(&self) -> Result<(), PeerError> {
        let Some(files) = &self.files else { return Ok(()) };
        let (blocks, removals) = self.read_stashed_blocks()?;
        if !removals.is_empty() {
            files.allow_deferring(false);
            files.rewrite_blocks(&blocks)?;
            self.commit(&[Batch::new(Timestamp(0), removals)])?.remove(0)?;
        }
        files.allow_deferring(true);
        Ok(())
    }

    /// The stashed blocks, whose files may be missing or torn.
    pub fn list_stashed_blocks(&self) -> Result<Vec<Payload>, StoreError> {
        Ok(self.read_stashed_blocks()?.0)
    }

    /// The blocks that are still counted, and the removals of all rows.
    fn read_stashed_blocks(&self) -> Result<(Vec<Payload>, Vec<Op>), StoreError> {
        let mut blocks = Vec::new();
        let mut removals = Vec::new();
        let rows = self.snapshot()?;
        let (from, until) = prefix_range(STASHED_PREFIX);
        let mut cursor = rows.cursor(Table::Meta, &from, until.as_deref())?;
        while cursor.advance()? {
            removals.push(Op::Remove { table: Table::Meta, key: cursor.key().to_vec() });
            match decode_stashed_block(cursor.key(), cursor.value()) {
                Some(block)
                    if rows
                        .get(Table::BlockCount, &crate::table::key::block_count(block.hash()))?
                        .is_some() =>
                {
                    blocks.push(block)
                }
                Some(_) => {}
                None => {
                    log::error!("a block in the database is damaged; the scrub will check its file")
                }
            }
        }
        Ok((blocks, removals))
    }
}

fn decode_stashed_block(key: &[u8], value: Stored<&[u8]>) -> Option<Payload> {
    let hash = Hash::from_slice(key.strip_prefix(STASHED_PREFIX)?)?;
    let (form, bytes) = value.sound()?.split_first()?;
    let form = if *form == b'z' { BlockEncoding::Zstd } else { BlockEncoding::Plain };
    verify_block(hash, form, bytes.to_vec().into(), BLOCK_MAX).ok()
}
