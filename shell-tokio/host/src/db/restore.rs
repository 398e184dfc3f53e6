//! Replaces the database by a checked copy of a snapshot.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use mews_core::{
    daemon::{plan, startup::StartupError},
    store::{copy, redb::OpenError},
    table::origin::RestoredRow,
};
use redb::backends::FileBackend;

use super::snapshots::sync_all;
use crate::{
    disk::{self, if_found},
    start::store_dir::startup_error,
};

/// Copies the database in `from` to a file beside the one that it will replace. Repairs the copy if
/// it was not closed cleanly, and marks it as a copy.
pub(crate) fn prepare_restore(
    from: &Path,
    database: &Path,
    restored: Option<&RestoredRow>,
) -> Result<PathBuf, StartupError> {
    let path = database.with_extension("restored");
    let made = copy_privately(from, &path).map_err(startup_error(&path)).and_then(|()| {
        verify_and_mark_copy(&path, restored).map_err(|reason| {
            let from = from.display().to_string();
            StartupError::Snapshot { from, reason }
        })?;
        sync_all(&[&path]).map_err(startup_error(&path))
    });
    if made.is_err()
        && let Err(error) = if_found(fs::remove_file(&path))
    {
        log::warn!("cannot remove {}: {error}", path.display());
    }
    made.map(|()| path)
}

/// Unlike `fs::copy`, this sets the mode only by creating the file, because some shares refuse
/// `chmod`.
fn copy_privately(from: &Path, to: &Path) -> io::Result<()> {
    let mut source = File::open(from)?;
    // The file of an interrupted restore may have another mode.
    if_found(fs::remove_file(to))?;
    let mut copy = File::options().write(true).create_new(true).mode(plan::SECRET_MODE).open(to)?;
    io::copy(&mut source, &mut copy).map(drop)
}

/// Replaces `database` by a copy. Keeps the old one as `aside`, and returns whether it existed.
pub(crate) fn replace_database(
    copy: &Path,
    database: &Path,
    aside: &Path,
) -> Result<bool, StartupError> {
    // A link, so that there is a database at any time. Some file systems have none.
    let link = fs::hard_link(database, aside).or_else(|_| fs::rename(database, aside));
    let kept = if_found(link).map_err(startup_error(database))?.is_some();
    fs::rename(copy, database).map_err(startup_error(database))?;
    let dir = disk::parent_dir(database);
    sync_all(&[dir]).map_err(startup_error(dir))?;
    Ok(kept)
}

/// Fails if the file is damaged or foreign.
fn verify_and_mark_copy(path: &Path, restored: Option<&RestoredRow>) -> Result<(), String> {
    let file = OpenOptions::new().read(true).write(true).open(path);
    let file = file.map_err(|error| error.to_string())?;
    let backend = FileBackend::new(file);
    copy::adopt_as_copy(backend, restored).map_err(|error: OpenError| error.to_string())
}
