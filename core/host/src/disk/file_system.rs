//! Kinds of file systems, by what makes a change durable on them.

use std::{io, path::Path};

// The values of `f_type`, from statfs(2).
const EXT4: i128 = 0xef53;
const XFS: i128 = 0x5846_5342;
const BTRFS: i128 = 0x9123_683e;
const F2FS: i128 = 0xf2f5_2010;
const FUSE: i128 = 0x6573_5546;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    /// One `syncfs` is known to make all changes durable.
    WithSyncfs,
    /// The kernel does not pass `syncfs` on. A sync of a directory also succeeds if the file system ignores it, as
    /// mergerfs does.
    Fuse,
    /// Each file and each directory needs its own sync.
    Other,
}

impl FileSystem {
    pub fn detect(path: &Path) -> io::Result<Self> {
        Ok(Self::from_magic(rustix::fs::statfs(path)?.f_type.into()))
    }

    fn from_magic(magic: i128) -> Self {
        // The field is signed on some 32-bit platforms.
        match magic & 0xffff_ffff {
            EXT4 | XFS | BTRFS | F2FS => Self::WithSyncfs,
            FUSE => Self::Fuse,
            _ => Self::Other,
        }
    }
}

/// Warns of a directory in which Mews cannot be sure that acknowledged writes survive a power cut.
pub fn warn_of_fuse(dir: &Path) {
    match FileSystem::detect(dir) {
        Ok(FileSystem::Fuse) => log::warn!(
            "{} is on a FUSE file system, which may lose acknowledged writes in a power cut. If it is a pool, use its disks directly",
            dir.display()
        ),
        Ok(FileSystem::WithSyncfs | FileSystem::Other) => {}
        Err(error) => log::warn!("cannot detect the file system of {}: {error}", dir.display()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncfs_is_used_only_on_file_systems_that_are_known_to_support_it() {
        let signed_btrfs = 0x9123_683e_u32.cast_signed().into();
        assert_eq!(FileSystem::from_magic(signed_btrfs), FileSystem::WithSyncfs);
        assert_eq!(FileSystem::from_magic(FUSE), FileSystem::Fuse);
        assert_eq!(FileSystem::detect(Path::new("/proc")).unwrap(), FileSystem::Other);
    }
}
