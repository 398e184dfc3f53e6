//! Decides which data directories a start uses, before it writes to any. `mewsd check` asks the
//! same questions.

use std::{collections::BTreeMap, io, sync::Arc};

use mews_store::block::{
    disk::Disk,
    files::{BlockStore, BlockStoreError, BlockStoreOptions, DataDir},
    watch::HUNG_SECONDS,
};

use super::mounts::Mount;

/// The contents of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirContents {
    Marked,
    /// It has no marker file, or does not exist.
    Unmarked,
    /// A [whole disk](Mount::is_whole_disk) without any user's files.
    BlankDisk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirUse {
    /// Create it if necessary, and lock it.
    Claim,
    /// Also write its marker.
    Initialize,
    /// Write nothing until the database tells whether it is new or unmounted.
    Postpone,
    LeaveOut,
}

/// What the metadata directory tells without opening the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirPolicy {
    pub has_database: bool,
    /// Whether this is a storage node whose layouts keep several copies. Then it starts without any
    /// directory that has a [problem](DirProblem).
    pub has_other_copies: bool,
}

impl DirPolicy {
    pub fn choose_use(self, dir: &DataDir, contents: DirContents) -> DirUse {
        match contents {
            DirContents::Marked => DirUse::Claim,
            DirContents::BlankDisk if self.has_other_copies && !dir.read_only => DirUse::Initialize,
            _ if self.has_other_copies => DirUse::LeaveOut,
            _ if self.has_database => DirUse::Postpone,
            DirContents::Unmarked | DirContents::BlankDisk => DirUse::Claim,
        }
    }

    /// Opens the block store. Adds directories that fail only now to `left_out`, if the node may
    /// start without them.
    pub fn open_blocks(
        self,
        disk: &Arc<dyn Disk>,
        dirs: &[DataDir],
        options: &BlockStoreOptions,
        left_out: &mut BTreeMap<String, DirProblem>,
    ) -> Result<BlockStore, BlockStoreError> {
        loop {
            let reasons = left_out.iter().map(|(path, it)| (path.clone(), format!("it {it}")));
            let disk = Arc::clone(disk);
            let reasons = reasons.collect();
            let (path, problem) =
                match BlockStore::open_without(disk, dirs.to_vec(), options.clone(), &reasons) {
                    Err(BlockStoreError::Disk { path, error }) if self.has_other_copies => {
                        (path, DirProblem::Failed(error.to_string()))
                    }
                    opened => return opened,
                };
            log::error!("{}", problem.explain_absence(&path));
            left_out.insert(path, problem);
        }
    }
}

/// False if a directory has hung at the start, because a restart would wait for that thread.
pub fn may_restart(left_out: &BTreeMap<String, DirProblem>) -> bool {
    left_out.values().all(|problem| *problem != DirProblem::Hung)
}

/// The directories that are left out until their disks are mounted or initialized. The node
/// restarts to use them, so there are none unless it [may](may_restart).
pub fn list_awaited(left_out: &BTreeMap<String, DirProblem>) -> Vec<&str> {
    let may_restart = may_restart(left_out);
    let unmarked = left_out.iter().filter(|(_, it)| may_restart && **it == DirProblem::NoMarker);
    unmarked.map(|(path, _)| path.as_str()).collect()
}

/// Fails if the running node would not use this directory by itself once it has a marker.
pub fn check_awaited(left_out: &BTreeMap<String, DirProblem>, path: &str) -> Result<(), String> {
    match left_out.get(path) {
        Some(problem) if problem.needs_restart() => Err(problem.explain_absence(path)),
        Some(_) | None if !may_restart(left_out) => {
            Err("another disk does not answer. Repair it first, and restart the daemon".to_owned())
        }
        Some(_) | None => Ok(()),
    }
}

/// Why a directory cannot be used. Its text follows the directory's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DirProblem {
    #[error("has no marker file")]
    NoMarker,
    #[error("is on a read-only mount of a writable disk")]
    Restricted,
    #[error("is hidden by the sandbox of systemd")]
    Hidden,
    #[error("is on a read-only file system")]
    ReadOnly,
    #[error("denies access to the user of the daemon")]
    Denied,
    #[error("is not a directory")]
    NotDirectory,
    #[error("is on a full disk")]
    Full,
    #[error("has not answered for {HUNG_SECONDS} s")]
    Hung,
    #[error("cannot be used: {0}")]
    Failed(String),
}

impl DirProblem {
    #[allow(clippy::wildcard_enum_match_arm, reason = "the enum is not ours and may grow")]
    pub fn classify(error: &io::Error, mount: Mount) -> Self {
        match error.kind() {
            _ if mount.is_hidden => Self::Hidden,
            io::ErrorKind::ReadOnlyFilesystem if mount.is_restricted => Self::Restricted,
            io::ErrorKind::ReadOnlyFilesystem => Self::ReadOnly,
            io::ErrorKind::PermissionDenied => Self::Denied,
            io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => Self::NotDirectory,
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full,
            _ => Self::Failed(error.to_string()),
        }
    }

    /// The problem and its remedy.
    pub fn explain(&self, path: &str) -> String {
        let word = mews_base::shell::quote(path);
        let advice: &str = match self {
            Self::NoMarker => &format!(
                "Check that its disk is mounted. For a new disk, run `mewsd init-disk {word}`"
            ),
            Self::Restricted => &format!(
                "Under systemd, create it, and add ReadWritePaths=-{path} with `systemctl edit \
                 mewsd`. In a container, mount a writable volume there"
            ),
            Self::Hidden => &format!(
                "Add ProtectHome=read-only and ReadWritePaths=-{path} with `systemctl edit mewsd`"
            ),
            Self::ReadOnly => {
                "Check the kernel log (`dmesg`) for disk errors, and replace a failing disk. \
                 Otherwise, remount it writable"
            }
            Self::Denied => {
                "If its disk is mounted, make that user its owner (chown -R), with access to the \
                 folders above it"
            }
            Self::NotDirectory => "Correct the path",
            Self::Full => "Free some space",
            Self::Hung | Self::Failed(_) => "Check its disk, and the kernel log (`dmesg`)",
        };
        format!("{path} {self}. {advice}")
    }

    /// Whether a directory that the start has left out for this reason stays unused until the
    /// operator restarts the daemon.
    pub fn needs_restart(&self) -> bool {
        *self != Self::NoMarker
    }

    /// Like [`Self::explain`], for a directory that the start leaves out.
    pub fn explain_absence(&self, path: &str) -> String {
        let end = if self.needs_restart() { ". Then restart the daemon" } else { "" };
        format!("the node starts without a data directory: {}{end}", self.explain(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_first_start_or_a_blank_disk_makes_a_directory_new() {
        use DirUse::{Claim, Initialize, LeaveOut, Postpone};
        let contents = [DirContents::Marked, DirContents::Unmarked, DirContents::BlankDisk];
        for (has_database, has_other_copies, read_only, expected) in [
            (false, false, false, [Claim, Claim, Claim]),
            (true, false, false, [Claim, Postpone, Postpone]),
            (true, true, false, [Claim, LeaveOut, Initialize]),
            (false, true, false, [Claim, LeaveOut, Initialize]),
            (true, true, true, [Claim, LeaveOut, LeaveOut]),
        ] {
            let policy = DirPolicy { has_database, has_other_copies };
            let dir = DataDir { path: "data".to_owned(), capacity: 1, read_only };
            assert_eq!(contents.map(|it| policy.choose_use(&dir, it)), expected, "{policy:?}");
        }
    }

    #[test]
    fn new_disk_is_refused_if_the_node_would_not_use_it() {
        let check = |all: &[(&str, DirProblem)]| {
            let left_out = all.iter().map(|(path, it)| ((*path).to_owned(), it.clone()));
            check_awaited(&left_out.collect(), "a")
        };
        assert_eq!([check(&[]), check(&[("a", DirProblem::NoMarker)])], [Ok(()), Ok(())]);
        assert!(check(&[("a", DirProblem::Denied)]).unwrap_err().contains("chown"));
        assert!(check(&[("a", DirProblem::NoMarker), ("b", DirProblem::Hung)]).is_err());
        assert!(check(&[("b", DirProblem::Hung)]).is_err());
    }

    #[test]
    fn only_a_denied_access_blames_the_owner() {
        use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
        let plain = Mount::default();
        for (kind, mount, remedy) in [
            (ReadOnlyFilesystem, plain, "dmesg"),
            (ReadOnlyFilesystem, Mount { is_restricted: true, ..plain }, "ReadWritePaths=-/d"),
            (PermissionDenied, Mount { is_hidden: true, ..plain }, "ProtectHome"),
            (PermissionDenied, plain, "chown"),
        ] {
            let text = DirProblem::classify(&kind.into(), mount).explain("/d");
            assert!(text.contains(remedy), "{text}");
            assert_eq!(text.contains("chown"), remedy == "chown", "{text}");
        }
    }
}
