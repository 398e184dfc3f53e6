//! The disks of the backup. A preloaded library fills one, or kills a run between two of its
//! changes, so neither needs root.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use tempfile::TempDir;

use super::preload::compile_library;

static LIBRARY: LazyLock<Vec<u8>> = LazyLock::new(|| compile_library(include_str!("disk.c")));

#[derive(Clone, Copy, Debug)]
pub enum DiskFault {
    /// The backup can grow by so many bytes.
    Room(usize),
    /// The run is killed after so many writes, renames, creations and deletions.
    LastChange(usize),
}

/// A folder that stands for a mounted disk. It has the backup, and a private file beside that.
pub struct Disk {
    parent: TempDir,
}

impl Disk {
    pub fn create() -> Self {
        let disk = Self { parent: tempfile::tempdir().expect("a folder") };
        fs::create_dir(disk.locate_top()).expect("a folder");
        fs::write(disk.locate_top().join("taxes.pdf"), "private").expect("a file");
        disk
    }

    /// The top folder of the disk, without symbolic links, because the preloaded library compares
    /// this path with the resolved ones of open files.
    pub fn locate_top(&self) -> PathBuf {
        self.parent.path().canonicalize().expect("a path").join("usb")
    }

    pub fn locate_backup(&self) -> PathBuf {
        self.locate_top().join("mews")
    }

    pub fn while_unmounted<T>(&self, work: impl FnOnce() -> T) -> T {
        let drawer = self.parent.path().join("drawer");
        fs::rename(self.locate_top(), &drawer).expect("a rename");
        let result = work();
        fs::rename(&drawer, self.locate_top()).expect("a rename");
        result
    }

    /// The command must already preload the clock.
    pub fn add_fault(&self, command: &mut Command, fault: DiskFault) {
        let library = self.parent.path().join("disk.so");
        fs::write(&library, &*LIBRARY).expect("a file");
        let clock = command.get_envs().find(|(name, _)| *name == "LD_PRELOAD");
        let clock = Path::new(clock.and_then(|(_, path)| path).expect("the clock"));
        let libraries = format!("{} {}", clock.display(), library.display());
        command.env("LD_PRELOAD", libraries).env("DISK_FOLDER", self.locate_backup());
        match fault {
            DiskFault::Room(bytes) => command.env("DISK_ROOM", bytes.to_string()),
            DiskFault::LastChange(number) => command.env("DISK_LAST_CHANGE", number.to_string()),
        };
    }
}

/// With the option `-a`, the copies keep their times, and with `-r`, they get new ones.
pub fn copy_folder(option: &str, from: &Path, to: &Path) {
    let output = Command::new("cp").arg(option).args([from, to]).output().expect("cp runs");
    assert!(output.status.success(), "{output:?}");
}
