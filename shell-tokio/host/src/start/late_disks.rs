//! Waits for the data disks that were not mounted at the start, and for new ones that replace a
//! disk in use. USB disks and network shares often come late.

use std::{collections::BTreeSet, sync::Arc, thread, time::Duration};

use mews_core::{
    block::files::{BlockStore, DataDir},
    daemon::{
        setup::Setup,
        start::dirs::{DirContents, DirProblem, list_awaited, may_restart},
        startup::StartupError,
    },
};
use tokio::sync::Notify;

use super::{config, data_dirs::check_owner, machine::system_error, probe, store_dir::StoreDir};

/// The kernel answers these checks from its cache.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Notifies when the daemon should restart, to use another disk.
pub(super) fn spawn_watcher(
    store_dir: &StoreDir,
    setup: &Setup,
    files: &Arc<BlockStore>,
) -> Result<Arc<Notify>, StartupError> {
    let left_out = store_dir.data.lock().left_out.clone();
    let found = Arc::new(Notify::new());
    if !may_restart(&left_out) || setup.data_dirs.is_empty() {
        return Ok(found);
    }
    let setup = setup.clone();
    let files = Arc::clone(files);
    let notify = Arc::clone(&found);
    let mut logged = BTreeSet::new();
    let watch = move || {
        let awaited = list_awaited(&left_out);
        for (index, dir) in setup.data_dirs.iter().enumerate().cycle() {
            if index == 0 {
                thread::sleep(CHECK_INTERVAL);
            }
            if !awaited.contains(&dir.path.as_str()) && !files.is_new_dir(index) {
                continue;
            }
            match is_ready(&setup, dir) {
                // A restart would wait for the threads in a hung disk.
                Ok(true) if !files.has_stalled_dir() => {
                    log::warn!("restarting to use data directory {}", dir.path);
                    return notify.notify_one();
                }
                Err(reason) if logged.insert(reason.clone()) => {
                    log::error!("data directory {} stays unused: {reason}", dir.path);
                }
                Ok(_) | Err(_) => {}
            }
        }
    };
    thread::Builder::new().name("late-disks".to_owned()).spawn(watch).map_err(system_error)?;
    Ok(found)
}

/// Whether the disk has appeared. Fails if a start might be refused, which would end a node that
/// works.
pub(super) fn is_ready(setup: &Setup, dir: &DataDir) -> Result<bool, String> {
    let policy = probe::read_policy(setup).map_err(|error| error.to_string())?;
    let is_in_place = |dir: &DataDir| {
        probe::read_contents(&dir.path) == Ok(DirContents::Marked)
            && config::check_data_dir(dir, policy).is_ok()
            && check_owner(&setup.metadata_dir, &dir.path).is_ok()
    };
    if !policy.has_other_copies && !setup.data_dirs.iter().all(is_in_place) {
        return Err("with one copy, a start needs all disks. Mount them, then restart the \
                    daemon"
            .to_owned());
    }
    match config::check_data_dir(dir, policy) {
        Err(DirProblem::NoMarker) => return Ok(false),
        checked => checked.map_err(|problem| problem.explain(&dir.path))?,
    };
    check_owner(&setup.metadata_dir, &dir.path)?;
    if !config::is_still_valid() {
        return Err("the configuration file has errors now. See `mewsd check`".to_owned());
    }
    Ok(true)
}
