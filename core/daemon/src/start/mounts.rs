//! The mount of a directory, from Linux's `/proc/self/mountinfo`.

/// File systems that exist only with their disks. An empty pool, tmpfs or automount proves nothing.
const DISK_FILE_SYSTEMS: [&str; 5] = ["ext4", "xfs", "btrfs", "f2fs", "zfs"];

/// All fields are false if the mount is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mount {
    /// The directory is the root of a disk's file system. Being a mount point is not enough:
    /// systemd and Docker also bind the folder of an unmounted disk.
    pub is_whole_disk: bool,
    /// The mount is read-only, although its file system is writable.
    pub is_restricted: bool,
    /// systemd has covered it with an inaccessible folder.
    pub is_hidden: bool,
}

/// `path` is absolute, and without symbolic links.
pub fn find_mount(mountinfo: &str, path: &str) -> Mount {
    let path = path.replace('\\', "\\134").replace(' ', "\\040");
    let is_read_only = |options: &str| options.split(',').any(|option| option == "ro");
    let mounts = mountinfo.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split(' ').collect();
        let [_, _, _, root, point, options, .., "-", kind, _, disk_options] = fields[..] else {
            return None;
        };
        let rest = path.strip_prefix(point.trim_end_matches('/'))?;
        let mount = Mount {
            is_whole_disk: rest.is_empty() && root == "/" && DISK_FILE_SYSTEMS.contains(&kind),
            is_restricted: is_read_only(options) && !is_read_only(disk_options),
            is_hidden: root.contains("/inaccessible/"),
        };
        (rest.is_empty() || rest.starts_with('/')).then_some((point.len(), mount))
    });
    // Of several mounts at one point, the last covers the others.
    mounts.max_by_key(|(len, _)| *len).map_or_default(|(_, mount)| mount)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTINFO: &str = "\
1 0 8:1 / / ro,relatime shared:1 master:2 - ext4 /dev/sda1 rw,errors=remount-ro
2 1 0:9 / /mnt/new\\040disk rw - autofs systemd-1 rw
3 2 8:2 / /mnt/new\\040disk rw - xfs /dev/sdb rw
4 1 8:1 /mnt/unmounted /mnt/unmounted rw - ext4 /dev/sda1 rw
5 1 0:8 / /mnt/pool rw - fuse.mergerfs a:b rw
6 1 8:3 / /mnt/dying rw - ext4 /dev/sdc ro
7 1 0:7 /systemd/inaccessible/dir /home ro - tmpfs tmpfs rw";

    #[test]
    fn only_the_root_of_a_mounted_disk_is_a_whole_disk() {
        assert!(find_mount(MOUNTINFO, "/mnt/new disk").is_whole_disk);
        for path in ["/mnt/new disk/a", "/mnt/new disk2", "/mnt/unmounted", "/mnt/pool", "/mnt"] {
            assert!(!find_mount(MOUNTINFO, path).is_whole_disk, "{path}");
        }
    }

    #[test]
    fn sandbox_differs_from_a_read_only_file_system() {
        assert!(find_mount(MOUNTINFO, "/srv/mews").is_restricted);
        assert!(!find_mount(MOUNTINFO, "/mnt/dying/mews").is_restricted);
        assert!(find_mount(MOUNTINFO, "/home/pi").is_hidden);
        assert!(!find_mount(MOUNTINFO, "/homes").is_hidden);
    }
}
