//! Records and gathers the facts by which the core [decides](restore::plan_restore) on a restore.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use mews_core::{
    daemon::{
        identity::NodeKey,
        plan,
        restore::{self, LastStop, StoppedNode},
        setup::Setup,
        startup::StartupError,
    },
    id::ClusterId,
    placement::lineage::Lineage,
    table::origin::RestoredRow,
    time::Timestamp,
};

use super::{data_dirs, probe, store_dir::startup_error};
use crate::{
    db::snapshot_reader::open_unchanged,
    disk::{self, if_found},
};

/// redb's page cache for reading one row.
const CACHE_BYTES: usize = 1 << 20;

/// Records the other storage nodes that were down or incomplete at a clean stop.
pub(super) fn record_stop(setup: &Setup, incomplete: Vec<String>) {
    let path = Path::new(&setup.metadata_dir).join(plan::LAST_STOP_FILE);
    let written = data_dirs::read_owner(&setup.metadata_dir).and_then(|owner| {
        let owner = owner.ok_or_else(|| io::Error::other("the number of this start is unknown"))?;
        disk::replace_file(&path, &LastStop { start_count: owner.start_count, incomplete }.encode())
    });
    if let Err(error) = written {
        log::warn!("cannot record the state of the other nodes in {}: {error}", path.display());
    }
}

/// Refuses a restore of `file` that could lose writes. Returns the row for the restored database.
pub(super) fn check_restore(
    setup: &Setup,
    file: &Path,
    is_forced: bool,
) -> Result<Option<RestoredRow>, StartupError> {
    let origin = read_origin(file).unwrap_or_else(|error| {
        // A snapshot with one bad page may be the last one. A later step rejects a foreign file.
        log::warn!("cannot tell which cluster {} is from: {error}", file.display());
        None
    });
    let Some(origin) = origin else { return Ok(None) };
    let node = match read_stopped_node(setup) {
        Err(error) if is_forced => {
            log::warn!("{error}");
            None
        }
        read => read?,
    };
    restore::plan_restore(origin, find_time(file), node.as_ref(), is_forced).map_err(|refusal| {
        StartupError::Snapshot { from: file.display().to_string(), reason: refusal.to_string() }
    })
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

/// `None` if the node lacks the key or the layout of a member.
fn read_stopped_node(setup: &Setup) -> Result<Option<StoppedNode>, StartupError> {
    let meta = Path::new(&setup.metadata_dir);
    let read = |name| {
        let path = meta.join(name);
        if_found(fs::read(&path)).map_err(startup_error(&path))
    };
    let key = read(plan::NODE_KEY)?.and_then(|key| NodeKey::from_text(str::from_utf8(&key).ok()?));
    let lineage = read(plan::LAYOUT_FILE)?.and_then(|bytes| Lineage::decode(&bytes).ok());
    let (Some(key), Some(lineage)) = (key, lineage) else { return Ok(None) };
    let has_database = probe::has_database(meta)?;
    let owner = data_dirs::read_owner(&setup.metadata_dir).map_err(startup_error(meta))?;
    // Only the restore of another cluster's snapshot needs this file, and is refused without it.
    let last_stop = read(plan::LAST_STOP_FILE).unwrap_or_else(|error| {
        log::warn!("{error}");
        None
    });
    Ok(Some(StoppedNode {
        id: key.id(),
        lineage,
        has_database,
        start_count: owner.map(|owner| owner.start_count),
        last_stop: last_stop.and_then(|bytes| LastStop::decode(&bytes)),
    }))
}
