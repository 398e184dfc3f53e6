//! Data loss that is detectable at startup: records it for the status, or refuses to start.

use std::{collections::BTreeSet, fs};

use mews_core::{
    block::files::BlockStore,
    daemon::{messages, setup::Setup, startup::StartupError},
    id::Hash,
    job::watch,
    store::{Snapshot, StoreError, Table, redb::Db},
    table::{self, block::BlockCountRow},
};

use crate::clock::Clock;

/// The key in [`Table::Meta`] of the paths of the data directories at the last start.
const DATA_DIRS_KEY: &[u8] = b"data_dirs";

/// Records a loss, which the status shows until the operator confirms it.
pub(crate) fn record_loss(db: &Db, cause: &str) -> Result<(), StoreError> {
    let text = watch::describe_loss(Clock::start().now().wall, cause);
    db.set_meta(watch::LOSS_KEY, &table::encode(&text))
}

/// Refuses a start without a data directory of the last one, if blocks are missing that no other node has. A directory that
/// was emptied or has moved passes.
pub(crate) fn check_data_dirs(
    db: &Db,
    files: &BlockStore,
    setup: &Setup,
    has_single_copy: bool,
) -> Result<(), StartupError> {
    let failed = |error: String| {
        StartupError::explained(format!("cannot check the data directories: {error}"))
    };
    let resolve = |path: &String| {
        fs::canonicalize(path).map_or(path.clone(), |path| path.display().to_string())
    };
    let paths: BTreeSet<String> = setup.data_dirs.iter().map(|dir| resolve(&dir.path)).collect();
    let stored = db.snapshot().and_then(|rows| rows.get(Table::Meta, DATA_DIRS_KEY));
    let stored = stored.map_err(|error| failed(error.to_string()))?;
    // The row is only a safeguard, so a damaged one must not prevent a start.
    let known: BTreeSet<String> =
        stored.and_then(|value| table::decode(Table::Meta, &value).ok()).unwrap_or_default();
    if known == paths {
        return Ok(());
    }
    let removed = known.difference(&paths).cloned().collect::<Vec<_>>().join(", ");
    if has_single_copy && !removed.is_empty() {
        log::info!(
            "{removed} is no longer in data_dir; looking for all blocks in the other directories"
        );
        if has_missing_blocks(db, files).map_err(|error| failed(error.to_string()))? {
            if !setup.adopt_data {
                return Err(StartupError::explained(messages::data_dir_missing(&removed)));
            }
            record_loss(db, &messages::data_dir_given_up(&removed))
                .map_err(|error| failed(error.to_string()))?;
        }
    }
    db.set_meta(DATA_DIRS_KEY, &table::encode(&paths)).map_err(|error| failed(error.to_string()))
}

/// Whether a block in use has no file, other than those that were known to be missing.
fn has_missing_blocks(db: &Db, files: &BlockStore) -> Result<bool, Box<dyn std::error::Error>> {
    let rows = db.snapshot()?;
    let mut counts = rows.cursor(Table::BlockCount, &[], None)?;
    while counts.advance()? {
        let count = table::decode::<BlockCountRow>(Table::BlockCount, counts.value());
        let block =
            Hash::from_slice(counts.key()).filter(|_| count.map_or(true, |row| row.refs > 0));
        if let Some(block) = block
            && files.has_files(&[block])? == [false]
            && rows.get(Table::BlockError, counts.key())?.is_none()
        {
            return Ok(true);
        }
    }
    Ok(false)
}
