//! The data directories at a start: their locks, their contents, and the owner files that name
//! their node and database.

use std::{collections::BTreeMap, fs, io, os::unix::fs::MetadataExt, path::Path, sync::Arc};

use mews_core::{
    block::{
        dirs::{self, MARKER_FILE, MARKER_TEXT},
        disk::Disk,
        files::{BlockStore, BlockStoreOptions, DataDir},
    },
    daemon::{
        messages,
        owner::DataDirOwner,
        plan,
        setup::Setup,
        start::{
            DataDirFacts,
            dirs::{DirPolicy, DirProblem, DirUse},
        },
        startup::StartupError,
    },
};

use crate::{
    disk,
    start::{
        probe::{self, diagnose},
        store_dir::{DirLock, startup_error, try_lock_file, working_dir_disk},
    },
};

#[derive(Debug)]
pub(super) struct DataDirs {
    policy: DirPolicy,
    /// In the order of the configuration.
    pub facts: Vec<DataDirFacts>,
    /// Nothing is written below these paths.
    pub left_out: BTreeMap<String, DirProblem>,
    /// They keep other daemons out, for as long as they are open.
    locks: Vec<DirLock>,
}

/// Why a directory was not locked.
pub(super) enum ClaimError {
    /// By the process with this ID.
    Locked(Option<u32>),
    Unusable(DirProblem),
}

impl ClaimError {
    pub(super) fn into_refusal(self, dir: &str) -> StartupError {
        match self {
            Self::Locked(pid) => StartupError::Locked { dir: dir.to_owned(), pid },
            Self::Unusable(problem) => StartupError::explained(problem.explain(dir)),
        }
    }
}

impl DataDirs {
    /// Locks the directories whose disks are in place.
    pub(super) fn open(setup: &Setup) -> Result<Self, StartupError> {
        let policy = probe::read_policy(setup)?;
        let (facts, left_out, locks) = Default::default();
        let mut all = Self { policy, facts, left_out, locks };
        let results = probe::visit_data_dirs(setup, policy, open_dir)?;
        for (DataDir { path, .. }, result) in setup.data_dirs.iter().zip(results) {
            match result.unwrap_or(Err(ClaimError::Unusable(DirProblem::Hung))) {
                Ok((facts, lock)) => {
                    all.facts.push(facts);
                    all.locks.extend(lock);
                }
                Err(ClaimError::Unusable(problem)) if policy.has_other_copies => {
                    log::error!("{}", problem.explain_absence(path));
                    all.facts.push(DataDirFacts::unknown(path));
                    all.left_out.insert(path.clone(), problem);
                }
                Err(error) => return Err(refuse(path, error)),
            }
        }
        Ok(all)
    }

    /// The setup for snapshots and the cache, without any path below a directory that is left out.
    pub(super) fn restrict_setup(&self, setup: &Setup) -> Setup {
        let mut setup = setup.clone();
        setup.data_dirs.retain(|dir| !self.left_out.contains_key(&dir.path));
        setup
            .snapshots_dir
            .take_if(|it| self.left_out.keys().any(|dir| Path::new(it).starts_with(dir)));
        setup
    }

    pub(super) fn open_blocks(
        &mut self,
        setup: &Setup,
        used_before: bool,
    ) -> Result<BlockStore, StartupError> {
        let dirs = setup.data_dirs.iter().zip(&self.facts);
        for (dir, _) in dirs.filter(|(_, facts)| facts.lacks_marker) {
            // Also if its disk has been mounted since: its owner is not checked.
            if used_before {
                return Err(StartupError::explained(DirProblem::NoMarker.explain(&dir.path)));
            }
            self.locks.extend(claim_dir(dir).map_err(|error| refuse(&dir.path, error))?);
        }
        let options = BlockStoreOptions {
            fsync: setup.data_fsync,
            reserve: None,
            used_before,
            block_size: setup.config.block_size,
        };
        let disk: Arc<dyn Disk> = Arc::new(working_dir_disk());
        let files = self.policy.open_blocks(&disk, &setup.data_dirs, &options, &mut self.left_out);
        files.map_err(StartupError::explained)
    }

    /// Writes the owner file of the metadata directory, and those of the data directories.
    pub(super) fn save_owner(
        &self,
        setup: &Setup,
        owner: DataDirOwner,
    ) -> Result<(), StartupError> {
        let text = owner.to_text();
        let save = |dir: &str| {
            let file = Path::new(dir).join(plan::OWNER_FILE);
            disk::replace_or_overwrite(&file, text.as_bytes()).map_err(startup_error(&file))
        };
        save(&setup.metadata_dir)?;
        for DataDir { path, read_only, .. } in &self.restrict_setup(setup).data_dirs {
            match save(path) {
                // Nothing can be deleted there, so its owner does not matter.
                Err(StartupError::PermissionDenied { .. } | StartupError::ReadOnly { .. })
                    if *read_only => {}
                // A quota may leave no room at all, and only a running node can free some. The
                // file of an earlier start still names the owner.
                Err(error @ StartupError::NoSpace { .. }) if is_owned_by(path, owner) => {
                    log::warn!("{error}")
                }
                // The block store reports a failing disk.
                Err(error @ (StartupError::File { .. } | StartupError::ReadOnly { .. }))
                    if self.policy.has_other_copies =>
                {
                    log::error!("{error}")
                }
                done => done?,
            }
        }
        Ok(())
    }
}

fn is_owned_by(dir: &str, owner: DataDirOwner) -> bool {
    let Ok(Some(found)) = read_owner(dir) else { return false };
    found.node == owner.node && found.database == owner.database
}

fn refuse(path: &str, error: ClaimError) -> StartupError {
    if matches!(error, ClaimError::Locked(Some(by)) if by == std::process::id()) {
        return StartupError::explained(format!(
            "data_dir lists {path} twice, with different paths"
        ));
    }
    error.into_refusal(path)
}

fn open_dir(
    dir: &DataDir,
    policy: DirPolicy,
) -> Result<(DataDirFacts, Option<DirLock>), ClaimError> {
    let path = &dir.path;
    let failed = |error| ClaimError::Unusable(diagnose(path, &error));
    let chosen = policy.choose_use(dir, probe::read_contents(path).map_err(ClaimError::Unusable)?);
    let lock = match chosen {
        DirUse::LeaveOut => return Err(ClaimError::Unusable(DirProblem::NoMarker)),
        DirUse::Postpone => None,
        DirUse::Claim | DirUse::Initialize => claim_dir(dir)?,
    };
    if chosen == DirUse::Initialize {
        log::warn!("{path} is a new, empty disk; this node fetches its blocks from other nodes");
        write_marker(Path::new(path)).map_err(failed)?;
    }
    // Until a sync, the kernel's cache can answer for a dead or hung disk.
    if let Some(lock) = lock.as_ref().filter(|_| policy.has_other_copies && !dir.read_only)
        && let Err(error) = lock.0.sync_all()
        && !disk::is_full(&error)
    {
        return Err(failed(error));
    }
    // Only if needed, because a failing disk can make the search slow.
    let has_blocks = !policy.has_database
        && dirs::has_block_files(&working_dir_disk(), path).unwrap_or_else(|error| {
            log::error!("cannot list {path}, which may have blocks: {error}");
            true
        });
    let owner = match read_owner(path) {
        // As for the lock: the disk of another user may be read, and loses no block.
        Err(error) if lock.is_none() && error.kind() == io::ErrorKind::PermissionDenied => None,
        read => read.map_err(failed)?,
    };
    let facts = DataDirFacts {
        path: path.clone(),
        real_path: probe::resolve_path(Path::new(path)),
        owner,
        ban_mark: disk::ban_marks::read_mark(Path::new(path)),
        has_blocks,
        lacks_marker: chosen == DirUse::Postpone,
        is_read_only: dir.read_only,
    };
    Ok((facts, lock))
}

fn claim_dir(dir: &DataDir) -> Result<Option<DirLock>, ClaimError> {
    let path = Path::new(&dir.path);
    if !dir.read_only {
        disk::create_dirs(path)
            .map_err(|error| ClaimError::Unusable(diagnose(&dir.path, &error)))?;
    }
    match try_lock_file(&dir.path, plan::DATA_LOCK) {
        // Without write access, no daemon can delete a block.
        Err(ClaimError::Unusable(
            DirProblem::Denied | DirProblem::ReadOnly | DirProblem::Restricted,
        )) if dir.read_only => Ok(None),
        locked => locked.map(Some),
    }
}

/// `None` for a missing or torn file. An unreadable one is an error: the node would take another
/// node's blocks for orphans.
pub(crate) fn read_owner(dir: &str) -> io::Result<Option<DataDirOwner>> {
    let path = Path::new(dir).join(plan::OWNER_FILE);
    let add_name =
        |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", plan::OWNER_FILE));
    let bytes = disk::if_found(fs::read(path)).map_err(add_name)?;
    Ok(bytes.and_then(|bytes| DataDirOwner::parse(str::from_utf8(&bytes).ok()?)))
}

/// Fails if a data directory belongs to another node or database than the metadata directory
/// `meta`.
pub(super) fn check_owner(meta: &str, dir: &str) -> Result<(), String> {
    let read = |dir| read_owner(dir).map_err(|error| format!("cannot use {dir}: {error}"));
    let Some(owner) = read(dir)? else { return Ok(()) };
    let own = read(meta)?.and_then(|it| Some((it.node, it.database?)));
    let (node, database) = own.ok_or("its owner cannot be checked. Restart the daemon")?;
    owner.check(dir, node, database).map_err(|error| error.to_string())
}

fn write_marker(dir: &Path) -> io::Result<()> {
    disk::replace_file(&dir.join(MARKER_FILE), MARKER_TEXT)
}

/// `mewsd init-disk`. Returns its output.
pub(super) fn init_disk(dir: &str, force: bool) -> Result<String, StartupError> {
    let path = Path::new(dir);
    let failed = |error| StartupError::explained(diagnose(dir, &error).explain(dir));
    let Some(found) = disk::if_found(fs::metadata(path)).map_err(failed)? else {
        return Err(StartupError::explained(messages::no_dir_to_initialize(dir)));
    };
    if !path.join(MARKER_FILE).try_exists().map_err(failed)? {
        // In a container, `/etc/hosts` is on the system disk of the host.
        let is_beside = |file| fs::metadata(file).is_ok_and(|it| it.dev() == found.dev());
        if !force && ["/", "/etc/hosts"].into_iter().any(is_beside) {
            return Err(StartupError::explained(messages::dir_on_system_disk(dir)));
        }
        write_marker(path).map_err(failed)?;
    }
    Ok(messages::disk_initialized(dir, disk::read_space(path).map_err(failed)?.0.total))
}
