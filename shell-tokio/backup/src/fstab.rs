//! Detects that the disk for a backup is not mounted.
//!
//! If `/mnt/usb` is in `/etc/fstab` but not mounted, it is an ordinary folder. A backup below it
//! would fill the system's disk, and nobody would notice.

use std::{fs, io::ErrorKind, path::Path};

use crate::BackupError;

/// The mount point above `path` that is in `/etc/fstab`, but not mounted. Returns `None` if there
/// is none, or if the system lacks or hides these tables.
pub fn find_missing_mount(path: &Path) -> Result<Option<String>, BackupError> {
    let Some(fstab) = read_table(Path::new("/etc/fstab"))? else { return Ok(None) };
    let Some(mounts) = read_table(Path::new("/proc/self/mounts"))? else { return Ok(None) };
    let existing = path.ancestors().find_map(|folder| folder.canonicalize().ok());
    Ok(existing.and_then(|existing| find_in_tables(&existing, &fstab, &mounts)))
}

fn read_table(file: &Path) -> Result<Option<String>, BackupError> {
    match fs::read(file) {
        // A comment may have any encoding.
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        // Some systems hide their tables from users, who must still be able to make a backup.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        Err(error) => Err(BackupError::inaccessible(file, error)),
    }
}

/// Like [`find_missing_mount`], with the texts of `/etc/fstab` and `/proc/self/mounts`.
fn find_in_tables(path: &Path, fstab: &str, mounts: &str) -> Option<String> {
    let is_mounted =
        |point: &str| list_points(mounts).any(|mounted| Path::new(&mounted) == Path::new(point));
    list_points(fstab).find(|point| point != "/" && path.starts_with(point) && !is_mounted(point))
}

/// The mount points of a table: the second field of each line. Spaces and tabs are escaped there.
fn list_points(table: &str) -> impl Iterator<Item = String> {
    let lines = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    let points = lines.filter_map(|line| line.split_whitespace().nth(1));
    points.map(|point| point.replace("\\040", " ").replace("\\011", "\t"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn io_error_or_latin_1_does_not_make_a_table_absent() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("fstab");
        assert_eq!(read_table(&file).unwrap(), None);
        fs::write(&file, b"# caf\xe9\n/dev/sdb /mnt xfs").unwrap();
        assert!(list_points(&read_table(&file).unwrap().unwrap()).eq(["/mnt"]));
        assert!(read_table(folder.path()).is_err());
    }

    #[test]
    fn only_a_listed_disk_above_the_path_can_be_missing() {
        let fstab = "# /dev/sdz /mnt ext4\n/dev/sda / ext4\n\
                     LABEL=a /mnt/usb\\040disk/ exfat nofail\n\
                     /dev/sdb /srv xfs\n/swap none swap";
        let find = |path| find_in_tables(Path::new(path), fstab, "/dev/sdb /srv xfs rw 0 0");
        assert_eq!(find("/mnt/usb disk/mews").as_deref(), Some("/mnt/usb disk/"));
        assert_eq!(["/mnt/usb disk2", "/srv/mews", "/mnt"].map(find), [None, None, None]);
    }
}
