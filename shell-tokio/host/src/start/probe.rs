//! Looks at directories without changing them, for the start and for `mewsd check`.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use mews_core::{
    block::{dirs::MARKER_FILE, files::DataDir, watch::HUNG_SECONDS},
    daemon::{
        identity::NodeKey,
        plan,
        setup::Setup,
        start::{
            dirs::{DirContents, DirPolicy, DirProblem},
            mounts::{self, Mount},
        },
        startup::StartupError,
    },
    node::layouts,
};

use super::{copied_folder::CopyCheck, machine::system_error, store_dir::startup_error};
use crate::disk::if_found;

pub(super) fn has_database(meta: &Path) -> Result<bool, StartupError> {
    let path = meta.join(plan::DATABASE);
    let file = mews_local::examine(&path).map_err(startup_error(&path))?;
    Ok(file.is_some_and(|file| file.len() > 0))
}

/// An unreadable key or layout allows nothing here. A later step of the start reports it.
pub(super) fn read_policy(setup: &Setup) -> Result<DirPolicy, StartupError> {
    let meta = Path::new(&setup.metadata_dir);
    let key = super::config::read_text(meta.join(plan::NODE_KEY)).ok();
    let node = key.and_then(|text| NodeKey::from_text(&text)).map(|key| key.id());
    let layout = fs::read(meta.join(plan::LAYOUT_FILE)).ok();
    let copies = node.map_or(0, |node| layouts::count_copies_of(node, layout.as_deref()));
    Ok(DirPolicy { has_database: has_database(meta)?, has_other_copies: copies > 1 })
}

/// Runs `work` for all data directories at once. `None` for one that hangs, if the node may start
/// without it. Fails, and skips `work` there, if a directory is in the original of a copied folder.
pub(super) fn visit_data_dirs<T: Send + 'static>(
    setup: &Setup,
    policy: DirPolicy,
    work: fn(&DataDir, DirPolicy) -> T,
) -> Result<Vec<Option<T>>, StartupError> {
    let copy_check = CopyCheck::new(setup);
    let visit = move |dir: &DataDir| -> Result<T, StartupError> {
        copy_check.check_dir(&dir.path).map_err(StartupError::explained)?;
        Ok(work(dir, policy))
    };
    if !policy.has_other_copies {
        return setup.data_dirs.iter().map(|dir| visit(dir).map(Some)).collect();
    }
    let mut results = Vec::new();
    for dir in setup.data_dirs.clone() {
        let (sender, result) = mpsc::sync_channel(1);
        let visit = visit.clone();
        // Nobody waits for a late result.
        thread::Builder::new()
            .spawn(move || drop(sender.send(visit(&dir))))
            .map_err(system_error)?;
        results.push(result);
    }
    let deadline = Instant::now() + Duration::from_secs(HUNG_SECONDS);
    let left = || deadline.saturating_duration_since(Instant::now());
    results.iter().map(|result| result.recv_timeout(left()).ok().transpose()).collect()
}

pub(super) fn read_contents(dir: &str) -> Result<DirContents, DirProblem> {
    let path = Path::new(dir);
    let read = || {
        if if_found(fs::metadata(path.join(MARKER_FILE)))?.is_some() {
            return Ok(DirContents::Marked);
        }
        // The table also lists mounts that a later one covers, so the devices must confirm it.
        if !find_mount(path).is_whole_disk
            || fs::metadata(path)?.dev() == fs::metadata(path.join(".."))?.dev()
        {
            return Ok(DirContents::Unmarked);
        }
        for entry in fs::read_dir(path)? {
            let name = entry?.file_name();
            if name != plan::DATA_LOCK && !plan::is_system_entry(&name.to_string_lossy()) {
                return Ok(DirContents::Unmarked);
            }
        }
        Ok(DirContents::BlankDisk)
    };
    read().map_err(|error| diagnose(dir, &error))
}

/// The cause of an error in this directory.
pub(super) fn diagnose(dir: &str, error: &io::Error) -> DirProblem {
    DirProblem::classify(error, find_mount(Path::new(dir)))
}

/// Unknown on systems without `/proc`.
fn find_mount(path: &Path) -> Mount {
    let table = fs::read("/proc/self/mountinfo").unwrap_or_default();
    mounts::find_mount(&String::from_utf8_lossy(&table), &resolve_path(path))
}

/// The absolute path without symbolic links, also if its end does not exist.
pub(super) fn resolve_path(path: &Path) -> String {
    let path = Path::new(".").join(path);
    let resolved = path.ancestors().find_map(|parent| {
        let mut real = fs::canonicalize(parent).ok()?;
        real.extend(path.strip_prefix(parent).ok()?);
        Some(real)
    });
    resolved.unwrap_or(path).display().to_string()
}
