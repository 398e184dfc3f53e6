//! Detects that the disk for a backup is not mounted.
//!
//! If `/mnt/usb` is in `/etc/fstab` but not mounted, it is an ordinary folder. A backup below it
//! would fill the system's disk, and nobody would notice.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use crate::BackupError;

/// Ends a cycle of symbolic links. Linux has the same limit.
const LINKS_MAX: u8 = 40;

/// The mount point above `path` that is in `/etc/fstab`, but not mounted. Returns `None` if there
/// is none, or if the system lacks or hides these tables.
pub fn find_missing_mount(path: &Path) -> Result<Option<String>, BackupError> {
    let Some(fstab) = read_table(Path::new("/etc/fstab"))? else { return Ok(None) };
    let Some(mounts) = read_table(Path::new("/proc/self/mounts"))? else { return Ok(None) };
    Ok(find_in_tables(path, &fstab, &mounts))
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
    let path = resolve_existing_part(path, LINKS_MAX)?;
    let is_mounted = |point: &Path| list_points(mounts).any(|it| Path::new(&it) == point);
    let is_missing = |point: &Path| {
        // A mounted share may hang, so its path is not resolved.
        if point.is_relative() || is_mounted(point) {
            return false;
        }
        // `/etc/fstab` may name a link, but the kernel lists real paths.
        point.canonicalize().is_ok_and(|real| path.starts_with(&real) && !is_mounted(&real))
    };
    list_points(fstab).find(|point| point != "/" && is_missing(Path::new(point)))
}

/// The real path of the nearest existing folder at or above `path`. It also follows a link whose
/// target is missing, such as a folder on an unmounted disk.
fn resolve_existing_part(path: &Path, links_left: u8) -> Option<PathBuf> {
    for folder in path.ancestors() {
        if let Ok(real) = folder.canonicalize() {
            return Some(real);
        }
        // With a final slash, the system would follow the link instead of reading it.
        if let Ok(target) = folder.components().as_path().read_link() {
            let target = folder.parent()?.join(target);
            return resolve_existing_part(&target, links_left.checked_sub(1)?);
        }
    }
    None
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

    /// A temporary folder with these subfolders, and its real path.
    fn create_tree(names: &[&str]) -> (tempfile::TempDir, String) {
        let tree = tempfile::tempdir().unwrap();
        for name in names {
            fs::create_dir_all(tree.path().join(name)).unwrap();
        }
        let root = tree.path().canonicalize().unwrap().display().to_string();
        (tree, root)
    }

    #[test]
    fn only_a_listed_disk_above_the_path_can_be_missing() {
        let (tree, root) = create_tree(&["mnt/usb disk", "mnt/usb disk2", "srv"]);
        let fstab = format!(
            "#/dev/sdz {root}/mnt ext4\n/dev/sda / ext4\n\
             LABEL=a {root}/mnt/usb\\040disk/ exfat nofail\n\
             /dev/sdb {root}/srv xfs\n/swap none swap"
        );
        let mounts = format!("/dev/sdb {root}/srv xfs rw 0 0");
        let find = |path| find_in_tables(&tree.path().join(path), &fstab, &mounts);
        assert_eq!(find("mnt/usb disk/mews"), Some(format!("{root}/mnt/usb disk/")));
        assert_eq!(["mnt/usb disk2", "srv/mews", "mnt"].map(find), [None, None, None]);
    }

    #[test]
    fn unmounted_disk_is_found_behind_symbolic_links() {
        let (tree, root) = create_tree(&["var/mnt/usb"]);
        for (link, target) in [("mnt", "var/mnt"), ("backup", "mnt/usb/mews"), ("cycle", "cycle")] {
            std::os::unix::fs::symlink(target, tree.path().join(link)).unwrap();
        }
        let fstab = format!("/dev/sdb {root}/mnt/usb ext4");
        let mounted = format!("/dev/sdb {root}/var/mnt/usb ext4");
        let find = |path, mounts: &str| find_in_tables(&tree.path().join(path), &fstab, mounts);
        for path in ["mnt/usb/mews", "var/mnt/usb/mews", "backup", "backup/", "backup/daily"] {
            assert_eq!(find(path, ""), Some(format!("{root}/mnt/usb")), "{path}");
            assert_eq!(find(path, &mounted), None, "{path}");
        }
        assert_eq!(find("cycle", ""), None);
    }
}
