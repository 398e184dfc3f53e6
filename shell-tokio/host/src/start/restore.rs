//! Gathers the facts by which the core [decides](restore::plan_restore) on a restore.

use std::{
    fs::{self, File},
    path::Path,
};

use mews_core::{
    daemon::{
        plan,
        restore::{self, RestoreKind},
        setup::Setup,
        startup::StartupError,
    },
    id::ClusterId,
    placement::lineage::Lineage,
    table::origin::RestoredRow,
    time::Timestamp,
};

use super::store_dir::startup_error;
use crate::{db::snapshot_reader::open_unchanged, disk::if_found};

/// redb's page cache for reading one row.
const CACHE_BYTES: usize = 1 << 20;

/// Refuses a restore of `file` that could lose writes. Returns the row for the restored database.
pub(super) fn check_restore(
    setup: &Setup,
    file: &Path,
    is_forced: bool,
) -> Result<(Option<RestoredRow>, RestoreKind), StartupError> {
    let origin = read_origin(file).unwrap_or_else(|error| {
        // The restore goes on, because a snapshot with one bad page may be the last one. If the
        // file is no database of Mews, a later step rejects it.
        log::warn!("cannot tell which cluster {} is from: {error}", file.display());
        None
    });
    let Some(origin) = origin else { return Ok((None, RestoreKind::OwnCluster)) };
    let own = match read_own_cluster(setup) {
        Err(error) if is_forced => {
            log::warn!("{error}");
            None
        }
        read => read?,
    };
    let row =
        restore::plan_restore(origin, find_time(file), own, is_forced).map_err(|refusal| {
            StartupError::Snapshot { from: file.display().to_string(), reason: refusal.to_string() }
        })?;
    Ok((row, RestoreKind::find(origin, own)))
}

fn read_origin(path: &Path) -> Result<Option<ClusterId>, String> {
    let file = File::open(path).map_err(|error| error.to_string())?;
    let db = open_unchanged(file, path, CACHE_BYTES)?;
    let origin = db.snapshot().and_then(|rows| restore::read_origin(&rows));
    db.close_damaged();
    origin.map_err(|error| error.to_string())
}

/// The time in the name of the snapshot's folder, which the operator may have reached by a link.
fn find_time(file: &Path) -> Option<Timestamp> {
    let file = fs::canonicalize(file).ok()?;
    plan::find_snapshot_time(file.parent()?.file_name()?.to_str()?)
}

/// `None` if the node has no readable layout.
fn read_own_cluster(setup: &Setup) -> Result<Option<ClusterId>, StartupError> {
    let path = Path::new(&setup.metadata_dir).join(plan::LAYOUT_FILE);
    let bytes = if_found(fs::read(&path)).map_err(startup_error(&path))?;
    Ok(bytes.and_then(|bytes| Lineage::decode(&bytes).ok()?.cluster()))
}
