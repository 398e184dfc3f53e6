//! Detects that the disk for a backup is not mounted.
//!
//! If `/mnt/usb` is in `/etc/fstab` but not mounted, it is an ordinary folder. A backup below it
//! would fill the system's disk, and nobody would notice.

use std::{fs, path::Path};

/// The mount point above `path` that is in `/etc/fstab`, but not mounted. Returns `None` if there
/// is none, or if the system lacks these tables.
pub fn find_missing_mount(path: &Path) -> Option<String> {
    let existing = path.ancestors().find_map(|folder| folder.canonicalize().ok())?;
    let fstab = fs::read_to_string("/etc/fstab").ok()?;
    let mounts = fs::read_to_string("/proc/self/mounts").ok()?;
    find_in_tables(&existing, &fstab, &mounts)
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
    fn only_a_listed_disk_above_the_path_can_be_missing() {
        let fstab = "# /dev/sdz /mnt ext4\n/dev/sda / ext4\n\
                     LABEL=a /mnt/usb\\040disk/ exfat nofail\n\
                     /dev/sdb /srv xfs\n/swap none swap";
        let find = |path| find_in_tables(Path::new(path), fstab, "/dev/sdb /srv xfs rw 0 0");
        assert_eq!(find("/mnt/usb disk/mews").as_deref(), Some("/mnt/usb disk/"));
        assert_eq!(["/mnt/usb disk2", "/srv/mews", "/mnt"].map(find), [None, None, None]);
    }
}
