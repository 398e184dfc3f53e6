//! Copies a database while it is in use.
//!
//! Each step reads the latest state: it updates the copied rows that have changed since the last
//! step, and adds the next ones. So the copy equals the database at the last step, and no read
//! transaction lasts longer than a step.
//!
//! A copy lacks the [trash](crate::trash), whose deleted data would otherwise last as long as the
//! copy.

use ::redb::{
    Builder, Database, ReadableDatabase, ReadableTable, ReadableTableMetadata, StorageBackend,
    WriteTransaction,
};
use mews_base::time::Timestamp;

use super::{
    BOOT_COUNT_KEY, Batch, COPY_MARKER_KEY, JOURNAL_KEY, NO_JOURNAL, Snapshot, StoreError, Table,
    redb::{
        Db, DbSnapshot, FollowedState, Format, OpenError, catch_redb_panic, disk_error,
        engine_error, table_definition,
    },
    snapshots::{OWN_SNAPSHOTS_KEY, OwnSnapshot},
    table::{
        self,
        origin::{RESTORED_KEY, RestoredRow},
    },
    trash::is_trash_row,
};

/// Bytes of rows in a commit. It bounds the dirty pages in memory, and the copy pauses after each
/// commit.
pub(crate) const FULL_CHUNK_BYTES: usize = 1 << 20;

const CHUNK_BYTES: usize = if cfg!(test) { 4 << 10 } else { FULL_CHUNK_BYTES };

/// redb's page cache for the copy. Half of it takes dirty pages. Unless those of a chunk fit, redb
/// writes many pages twice.
const CACHE_BYTES: usize = 4 * FULL_CHUNK_BYTES;

/// The first row that is not copied yet; `None` after the last table.
type CopyCursor = Option<(Table, Vec<u8>)>;

type RawRow = (Vec<u8>, Vec<u8>);

/// Copies all rows into a new database on `backend`, which must be empty, and returns their number.
/// `pause` is called between two steps, and may block. The copy is marked as one: a node that opens
/// it lacks all later changes. It does not need the journal, whose blocks are durable by then.
///
/// Each row is verified. Damage is recorded in `db`, so that no earlier copy is removed in favour
/// of this one.
///
/// After an error, the contents of `backend` are of no use.
pub fn copy_database(
    db: &Db,
    backend: impl StorageBackend,
    pause: &mut dyn FnMut(),
) -> Result<u64, StoreError> {
    copy_in_chunks(db, backend, CHUNK_BYTES, pause)
}

pub(crate) fn copy_in_chunks(
    db: &Db,
    backend: impl StorageBackend,
    chunk_bytes: usize,
    pause: &mut dyn FnMut(),
) -> Result<u64, StoreError> {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_BYTES);
    let database = builder.create_with_backend(backend).map_err(engine_error)?;
    let follower = db.follow_changes()?;
    let mut cursor = Some((Table::ALL[0], Vec::new()));
    let mut last_state = None;
    let mut is_sound = true;
    let rows = loop {
        let mut state = last_state.take().map_or_else(|| follower.take_state(), Ok)?;
        // Only the commit after this loop saves the allocator's state for a quick repair, because
        // that grows with the file.
        let transaction = database.begin_write().map_err(engine_error)?;
        update_changed_rows(&transaction, &mut state, &cursor)?;
        is_sound &= copy_chunk(&transaction, &state.rows, chunk_bytes, &mut cursor)?;
        let rows =
            Table::ALL.into_iter().map(|table| state.rows.count(table)).sum::<Result<u64, _>>()?;
        if cursor.is_none() {
            check_row_counts(&transaction, &state.rows)?;
        }
        last_state = Some(state).filter(|state| state.is_last);
        transaction.commit().map_err(engine_error)?;
        if cursor.is_none() {
            break rows;
        }
        pause();
    };
    drop((follower, last_state));
    if !is_sound {
        for outcome in db.commit(&Batch::record_damage(Timestamp(0)))? {
            outcome?;
        }
    }
    db.sync_committed_blocks()?;
    match db.format() {
        Format(1) => {
            rewind_boot_counter(&database).map_err(|error| StoreError::Engine(error.to_string()))?
        }
        format => mark_as_copy(&database, format, None).map_err(engine_error)?,
    }
    Ok(rows)
}

/// Verifies each row as [`copy_database`] does, but writes nothing. False after a damaged row, and
/// if a table seems to lack rows, which a write meanwhile can also cause.
pub fn verify_rows(db: &Db, pause: &mut dyn FnMut()) -> Result<bool, StoreError> {
    for table in Table::ALL {
        let mut from = Some(Vec::new());
        let mut count = 0;
        while let Some(first) = from.take() {
            let rows = db.snapshot()?;
            let source = rows.table(table)?;
            let mut range = rows.damage.guard_read(|| source.range(&first[..]..))?;
            let mut bytes = 0;
            while let Some((key, value)) = rows.damage.guard_read(|| read_next_row(&mut range))? {
                if bytes >= CHUNK_BYTES {
                    from = Some(key);
                    break;
                }
                if !rows.verify_stored(table, &key, &value) {
                    return Ok(false);
                }
                bytes += key.len() + value.len();
                count += 1;
            }
            if from.is_none() && count != rows.count(table)? {
                return Ok(false);
            }
            drop(range);
            drop(rows);
            pause();
        }
    }
    Ok(true)
}

/// The key and the value as it is stored.
fn read_next_row(
    range: &mut ::redb::Range<'_, &'static [u8], &'static [u8]>,
) -> Result<Option<RawRow>, ::redb::StorageError> {
    let row = range.next().transpose()?;
    Ok(row.map(|(key, value)| (key.value().to_vec(), value.value().to_vec())))
}

/// Damage can hide rows from a scan without an error. [`Table::Meta`] is left out, because
/// checkpoints change it unnoticed.
fn check_row_counts(transaction: &WriteTransaction, source: &DbSnapshot) -> Result<(), StoreError> {
    for table in Table::ALL.into_iter().filter(|table| *table != Table::Meta) {
        let copied = transaction.open_table(table_definition(table)).map_err(engine_error)?;
        if copied.len().map_err(engine_error)? != source.count(table)? {
            return Err(source.damage.record_page(&format!("table {} lacks rows", table.name())));
        }
    }
    Ok(())
}

/// Makes a copy of format 1 older than the start that has made it, so that a start notices its
/// restore. That format has no [`mark_as_copy`].
fn rewind_boot_counter(database: &Database) -> Result<(), OpenError> {
    let mut transaction = database.begin_write()?;
    transaction.set_quick_repair(true);
    let boot =
        Format(1).read_boot_count(&transaction.open_table(table_definition(Table::Meta))?)?;
    Format(1).put_meta(&transaction, BOOT_COUNT_KEY, &boot.saturating_sub(1).to_be_bytes())?;
    Ok(transaction.commit()?)
}

/// Marks a database as a copy. It needs no journal: the operator may want to undo the later
/// changes.
fn mark_as_copy(
    database: &Database,
    format: Format,
    restored: Option<&RestoredRow>,
) -> Result<(), ::redb::Error> {
    let mut transaction = database.begin_write()?;
    transaction.set_quick_repair(true);
    format.put_meta(&transaction, COPY_MARKER_KEY, b"1")?;
    format.put_meta(&transaction, JOURNAL_KEY, &NO_JOURNAL)?;
    format.put_meta(&transaction, OWN_SNAPSHOTS_KEY, &table::encode(&Vec::<OwnSnapshot>::new()))?;
    if let Some(restored) = restored {
        format.put_meta(&transaction, RESTORED_KEY, &table::encode(restored))?;
    }
    transaction.commit()?;
    Ok(())
}

/// Brings the rows before the cursor to this state.
fn update_changed_rows(
    transaction: &WriteTransaction,
    state: &mut FollowedState,
    cursor: &CopyCursor,
) -> Result<(), StoreError> {
    let changed = std::mem::take(&mut state.changed).into_iter();
    let changed = changed.filter(|(table, key)| !is_trash_row(*table, key));
    for (table, key) in changed.take_while(|row| cursor.as_ref().is_none_or(|next| row < next)) {
        let mut target = transaction.open_table(table_definition(table)).map_err(engine_error)?;
        let source = state.rows.table(table)?;
        let get = || source.get(&key[..]).map(|found| Some(found?.value().to_vec()));
        match state.rows.damage.guard_read(get)? {
            Some(value) => target.insert(&key[..], &value[..]).map(drop),
            None => target.remove(&key[..]).map(drop),
        }
        .map_err(engine_error)?;
    }
    Ok(())
}

/// Copies the next rows, and advances the cursor. Values keep their checksums, so that damaged ones
/// stay recognisable. Creates tables even if they have no rows. Returns whether all these rows are
/// sound.
fn copy_chunk(
    transaction: &WriteTransaction,
    rows: &DbSnapshot,
    chunk_bytes: usize,
    cursor: &mut CopyCursor,
) -> Result<bool, StoreError> {
    let mut bytes = 0;
    let mut is_sound = true;
    while let Some((table, from)) = cursor.take() {
        let mut target = transaction.open_table(table_definition(table)).map_err(engine_error)?;
        let source = rows.table(table)?;
        let mut range = rows.damage.guard_read(|| source.range(&from[..]..))?;
        while let Some((key, value)) = rows.damage.guard_read(|| read_next_row(&mut range))? {
            if bytes >= chunk_bytes {
                *cursor = Some((table, key));
                return Ok(is_sound);
            }
            is_sound &= rows.verify_stored(table, &key, &value);
            if !is_trash_row(table, &key) {
                target.insert(&key[..], &value[..]).map_err(engine_error)?;
            }
            bytes += key.len() + value.len();
        }
        let next = Table::ALL.into_iter().filter(|next| *next > table).min();
        *cursor = next.map(|next| (next, Vec::new()));
    }
    Ok(is_sound)
}

/// Checks that `backend` has a complete database of a known format, and marks it as a copy. Repairs
/// a database that was not closed cleanly. Without `restored`, the database keeps its own
/// [`RestoredRow`].
pub fn adopt_as_copy(
    backend: impl StorageBackend,
    restored: Option<&RestoredRow>,
) -> Result<(), OpenError> {
    let empty = backend.len().map_err(disk_error)? == 0;
    if empty {
        return Err(OpenError::Damaged("it is empty".to_owned()));
    }
    catch_redb_panic(|| {
        let mut builder = Builder::new();
        builder.set_cache_size(CACHE_BYTES);
        let database = builder.create_with_backend(backend)?;
        let format = {
            let transaction = database.begin_read()?;
            let meta = transaction.open_table(table_definition(Table::Meta))?;
            let format = Format::read(&meta)?;
            format.read_boot_count(&meta)?;
            format
        };
        mark_as_copy(&database, format, restored)
            .map_err(|error| OpenError::Disk(error.to_string()))
    })
}
