//! Reads from the database.

use mews_core::{
    effect::PeerError,
    id::Hash,
    store::{self, Answer, Read, Snapshot, StoreError, Table, redb::Db},
    table::key,
};

/// Reads committed rows. Blocks for microseconds; scans and listings take longer.
pub fn read(db: &Db, read: &Read) -> Result<Answer, PeerError> {
    store::count_read(db.metrics(), read);
    let answer =
        db.shared_snapshot().and_then(|snapshot| store::read::answer_read(read, &*snapshot));
    answer.map_err(PeerError::Store)
}

/// Whether the block has a reference count row in the latest state.
pub fn has_block_count(db: &Db, block: Hash) -> Result<bool, StoreError> {
    let row = db.shared_snapshot()?.get(Table::BlockCount, &key::block_count(block))?;
    Ok(row.is_some())
}
