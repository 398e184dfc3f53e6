//! Copies a database while it is in use.

use ::redb::{Builder, Database, ReadableDatabase, StorageBackend};

use super::{
    BOOT_COUNT_KEY, COPY_MARKER_KEY, JOURNAL_KEY, NO_JOURNAL, StoreError, Table,
    redb::{DbSnapshot, Format, OpenError, catch_redb_panic, engine_error, table_definition},
};

/// Bytes of rows in a commit. It bounds the dirty pages in memory, and the copy pauses after each commit.
const CHUNK_BYTES: usize = 4 << 20;

/// redb's page cache for the copy. Rows come in order, so each page is written once.
const CACHE_BYTES: usize = 16 << 20;

/// Copies all rows of a snapshot into a new database on `backend`, which must be empty, and returns their number.
/// `pause` is called after each commit and may block, because the snapshot does not change. The copy is marked as one: a
/// node that opens it lacks all later changes.
///
/// After an error, the contents of `backend` are of no use.
pub fn copy_database(
    snapshot: &DbSnapshot,
    backend: impl StorageBackend,
    pause: &mut dyn FnMut(),
) -> Result<u64, StoreError> {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_BYTES);
    let database = builder.create_with_backend(backend).map_err(engine_error)?;
    let mut rows = 0;
    for table in Table::ALL {
        let mut stored = snapshot.raw_rows(table)?;
        while let Some(copied) = copy_chunk(&database, table, &mut stored)? {
            rows += copied;
            pause();
        }
    }
    match snapshot.format {
        Format(1) => {
            rewind_boot_counter(&database).map_err(|error| StoreError::Engine(error.to_string()))?
        }
        format => mark_as_copy(&database, format).map_err(engine_error)?,
    }
    Ok(rows)
}

/// Makes a copy of format 1 older than the start that has made it, so that a start notices its restore. Release 0.1.0
/// would never remove a [`mark_as_copy`].
fn rewind_boot_counter(database: &Database) -> Result<(), OpenError> {
    let mut transaction = database.begin_write()?;
    transaction.set_quick_repair(true);
    let boot =
        Format(1).read_boot_count(&transaction.open_table(table_definition(Table::Meta))?)?;
    Format(1).put_meta(&transaction, BOOT_COUNT_KEY, &boot.saturating_sub(1).to_be_bytes())?;
    Ok(transaction.commit()?)
}

/// Marks a database as a copy. It needs no journal: the operator may want to undo the later changes.
fn mark_as_copy(database: &Database, format: Format) -> Result<(), ::redb::Error> {
    let mut transaction = database.begin_write()?;
    transaction.set_quick_repair(true);
    format.put_meta(&transaction, COPY_MARKER_KEY, b"1")?;
    format.put_meta(&transaction, JOURNAL_KEY, &NO_JOURNAL)?;
    transaction.commit()?;
    Ok(())
}

/// Copies the next rows of a table; `None` at its end. Values keep their checksums, so that damaged ones stay
/// recognisable. Creates the table even if it has no rows.
fn copy_chunk(
    database: &Database,
    table: Table,
    stored: &mut ::redb::Range<'_, &'static [u8], &'static [u8]>,
) -> Result<Option<u64>, StoreError> {
    let mut transaction = database.begin_write().map_err(engine_error)?;
    transaction.set_quick_repair(true);
    let (mut rows, mut bytes) = (0, 0);
    {
        let mut target = transaction.open_table(table_definition(table)).map_err(engine_error)?;
        while bytes < CHUNK_BYTES
            && let Some(row) = stored.next()
        {
            let (key, value) = row.map_err(engine_error)?;
            target.insert(key.value(), value.value()).map_err(engine_error)?;
            bytes += key.value().len() + value.value().len();
            rows += 1;
        }
    }
    transaction.commit().map_err(engine_error)?;
    Ok((rows > 0).then_some(rows))
}

/// Checks that `backend` has a complete database of a known format, and marks it as a copy. Repairs a database that was not
/// closed cleanly.
pub fn adopt_as_copy(backend: impl StorageBackend) -> Result<(), OpenError> {
    let empty = backend.len().map_err(|error| OpenError::Disk(error.to_string()))? == 0;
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
        mark_as_copy(&database, format).map_err(|error| OpenError::Disk(error.to_string()))
    })
}
