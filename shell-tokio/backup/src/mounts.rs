//! Detects that the disk for a new backup is not mounted.
//!
//! While its disk is not mounted, `/mnt/usb` is an ordinary folder. A backup below it would fill
//! the system's disk, and nobody would notice.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use crate::BackupError;

/// Ends a cycle of symbolic links. Linux has the same limit.
const LINKS_MAX: u8 = 40;

/// The top folders that exist only to contain mount points.
const MOUNT_FOLDERS: [&str; 2] = ["mnt", "media"];

/// A line of `/proc/self/mountinfo`.
struct Mount {
    /// The folder of the file system that is visible at `point`. Only for a bind mount or a
    /// subvolume, this is not `/`.
    root: PathBuf,
    point: PathBuf,
    is_tmpfs: bool,
}

/// Fails if the absolute path `dir` is meant for a disk that is not mounted. On a system that lacks
/// or hides its table of mounts, every path passes.
pub fn check_mounted(dir: &Path) -> Result<(), BackupError> {
    // Resolving the path comes first, because that makes an automounter mount the disk.
    let Some(real) = resolve_existing_part(dir, LINKS_MAX) else { return Ok(()) };
    let Some(table) = read_table(Path::new("/proc/self/mountinfo"))? else { return Ok(()) };
    let mounts = parse_mounts(&table);
    let fstab = read_table(Path::new("/etc/fstab"))?.unwrap_or_default();
    if let Some(mount_point) = find_missing_mount(&real, &fstab, &mounts) {
        return Err(BackupError::NotMounted { dir: dir.to_owned(), mount_point });
    }
    if lacks_own_disk(&real, Path::new("/"), &mounts) {
        return Err(BackupError::SystemDisk(dir.to_owned()));
    }
    if is_on_placeholder(&real, Path::new("/"), &mounts) {
        return Err(BackupError::InMemory(dir.to_owned()));
    }
    Ok(())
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

/// The mount point above the real path `path` that `fstab` lists, but that is not mounted.
fn find_missing_mount(path: &Path, fstab: &str, mounts: &[Mount]) -> Option<String> {
    let is_mounted = |point: &Path| mounts.iter().any(|mount| mount.point == point);
    // The disk may also be mounted further down, such as at `/mnt/usb` below an unused `/mnt`.
    let has_disk_from =
        |top: &Path| path.ancestors().take_while(|it| it.starts_with(top)).any(is_mounted);
    let is_missing = |point: &Path| {
        // A mounted share may hang, so its path is not resolved.
        if point.is_relative() || is_mounted(point) {
            return false;
        }
        // `/etc/fstab` may name a link, but the kernel lists real paths.
        point.canonicalize().is_ok_and(|real| path.starts_with(&real) && !has_disk_from(&real))
    };
    list_points(fstab).find(|point| point != "/" && is_missing(Path::new(point)))
}

/// Whether the real path `path` is below `/mnt` or `/media` of the tree `top`, with no disk mounted
/// there.
///
/// Comparing devices would not work, because containers and systemd units see `/mnt` as a bind
/// mount. But within its own file system, a folder on a mounted disk is called `/mews`, whereas one
/// on the system's disk is still called `/mnt/usb/mews`, perhaps below the name of a subvolume.
fn lacks_own_disk(path: &Path, top: &Path, mounts: &[Mount]) -> bool {
    let Some((mount, below)) = find_mount(path, mounts) else { return false };
    let inner_path = mount.root.join(below);
    MOUNT_FOLDERS.into_iter().any(|name| {
        // On some systems, `/mnt` is a link to `/var/mnt`.
        let Ok(folder) = top.join(name).canonicalize() else { return false };
        path.strip_prefix(folder).is_ok_and(|rest| inner_path.ends_with(Path::new(name).join(rest)))
    })
}

/// Whether the real path `path` is on a tmpfs at `/mnt` or `/media` of the tree `top`. Some systems
/// keep their mount points there. A tmpfs further down is deliberate.
fn is_on_placeholder(path: &Path, top: &Path, mounts: &[Mount]) -> bool {
    let Some((mount, _)) = find_mount(path, mounts) else { return false };
    let is_at = |name| top.join(name).canonicalize().is_ok_and(|folder| folder == mount.point);
    mount.is_tmpfs && MOUNT_FOLDERS.into_iter().any(is_at)
}

/// The mount that has the real path `path`, and the part of the path below its mount point.
fn find_mount<'a>(path: &'a Path, mounts: &'a [Mount]) -> Option<(&'a Mount, &'a Path)> {
    let above = mounts.iter().filter_map(|it| Some((it, path.strip_prefix(&it.point).ok()?)));
    // Of several mounts at one point, the last one hides the others.
    above.max_by_key(|(mount, _)| mount.point.as_os_str().len())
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

/// The mount points of `/etc/fstab`: the second field of each line.
fn list_points(fstab: &str) -> impl Iterator<Item = String> {
    let lines = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.filter_map(|line| line.split_whitespace().nth(1)).map(unescape_path)
}

fn parse_mounts(mountinfo: &str) -> Vec<Mount> {
    let parse_line = |line: &str| {
        let mut paths = line.split(' ').skip(3).map(|field| PathBuf::from(unescape_path(field)));
        let is_tmpfs = line.contains(" - tmpfs ");
        Some(Mount { root: paths.next()?, point: paths.next()?, is_tmpfs })
    };
    mountinfo.lines().filter_map(parse_line).collect()
}

/// Both tables write these characters as octal escapes.
fn unescape_path(field: &str) -> String {
    let field = field.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n");
    field.replace("\\134", "\\")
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

    /// Parses mounts in the form `ROOT POINT`, separated by commas.
    fn build_mounts(list: &str) -> Vec<Mount> {
        let lines =
            list.split(", ").map(|paths| format!("2 1 8:1 {paths} rw - ext4 /dev/sda rw\n"));
        parse_mounts(&lines.collect::<String>())
    }

    fn find_in_tables(path: &Path, fstab: &str, mounts: &str) -> Option<String> {
        find_missing_mount(&resolve_existing_part(path, LINKS_MAX)?, fstab, &build_mounts(mounts))
    }

    #[test]
    fn folder_below_mnt_or_media_needs_a_disk_of_its_own() {
        let (tree, top) = create_tree(&["mnt/usb", "var/media/my disk", "srv"]);
        std::os::unix::fs::symlink("var/media", tree.path().join("media")).unwrap();
        let layouts = [
            ("mnt/usb", "/ TOP", true),
            ("mnt", "/ TOP", true),
            ("mnt/usb", "/@ TOP", true),
            ("mnt/usb", "/ TOP, / TOP/mnt/usb2", true),
            ("mnt/usb", "/ TOP, /mnt TOP/mnt", true),
            ("mnt/usb", "/ TOP, /mnt/usb TOP/mnt/usb", true),
            ("var/media/my disk", "/ TOP", true),
            ("srv", "/ TOP", false),
            ("mnt/usb", "/ TOP/mnt/usb, / TOP", false),
            ("mnt/usb", "/ TOP, /mnt TOP/mnt, / TOP/mnt/usb", false),
            ("mnt/usb", "/ TOP, /mnt/usb TOP/mnt/usb, / TOP/mnt/usb", false),
            ("mnt/usb", "/ TOP, / TOP/mnt, / TOP/mnt", false),
            ("mnt/usb", "/ TOP, /backups TOP/mnt/usb", false),
            ("var/media/my disk", "/ TOP, / TOP/var/media/my\\040disk", false),
        ];
        for (path, mounts, is_refused) in layouts {
            let table = build_mounts(&mounts.replace("TOP", &top));
            let top = Path::new(&top);
            assert_eq!(
                lacks_own_disk(&top.join(path), top, &table),
                is_refused,
                "{path}: {mounts}"
            );
        }
    }

    #[test]
    fn tmpfs_is_no_disk_at_mnt_itself_but_is_one_further_down() {
        let (_tree, top) = create_tree(&["mnt/usb"]);
        for (mounts, is_refused) in [
            (&[("mnt", "tmpfs")][..], true),
            (&[("mnt", "ext4")], false),
            (&[("mnt/usb", "tmpfs")], false),
            (&[("mnt", "tmpfs"), ("mnt/usb", "ext4")], false),
        ] {
            let format =
                |(point, kind): &(_, _)| format!("2 1 0:1 / {top}/{point} rw - {kind} x rw\n");
            let table = parse_mounts(&mounts.iter().map(format).collect::<String>());
            let top = Path::new(&top);
            assert_eq!(
                is_on_placeholder(&top.join("mnt/usb"), top, &table),
                is_refused,
                "{mounts:?}"
            );
        }
    }

    #[test]
    fn only_a_listed_disk_above_the_path_can_be_missing() {
        let (tree, root) = create_tree(&["mnt/usb disk", "mnt/usb disk2", "srv"]);
        let fstab = format!(
            "#/dev/sdz {root}/mnt ext4\n/dev/sda / ext4\n\
             LABEL=a {root}/mnt/usb\\040disk/ exfat nofail\n\
             /dev/sdb {root}/srv xfs\n/swap none swap"
        );
        let mounts = format!("/ {root}/srv");
        let find = |path| find_in_tables(&tree.path().join(path), &fstab, &mounts);
        assert_eq!(find("mnt/usb disk/mews"), Some(format!("{root}/mnt/usb disk/")));
        assert_eq!(["mnt/usb disk2", "srv/mews", "mnt"].map(find), [None, None, None]);
    }

    #[test]
    fn disk_may_be_mounted_below_a_listed_folder_that_is_not() {
        let (tree, root) = create_tree(&["mnt/usb", "mnt/other"]);
        let (fstab, mounts) =
            (format!("/dev/sdb {root}/mnt ext4 noauto"), format!("/ {root}/mnt/usb"));
        let find = |path| find_in_tables(&tree.path().join(path), &fstab, &mounts);
        assert_eq!(["mnt/usb/mews", "mnt/other"].map(find), [None, Some(format!("{root}/mnt"))]);
    }

    #[test]
    fn unmounted_disk_is_found_behind_symbolic_links() {
        let (tree, root) = create_tree(&["var/mnt/usb"]);
        for (link, target) in [("mnt", "var/mnt"), ("backup", "mnt/usb/mews"), ("cycle", "cycle")] {
            std::os::unix::fs::symlink(target, tree.path().join(link)).unwrap();
        }
        let fstab = format!("/dev/sdb {root}/mnt/usb ext4");
        let mounted = format!("/ {root}/var/mnt/usb");
        let find = |path, mounts: &str| find_in_tables(&tree.path().join(path), &fstab, mounts);
        for path in ["mnt/usb/mews", "var/mnt/usb/mews", "backup", "backup/", "backup/daily"] {
            assert_eq!(find(path, "/ /"), Some(format!("{root}/mnt/usb")), "{path}");
            assert_eq!(find(path, &mounted), None, "{path}");
        }
        assert_eq!(find("cycle", "/ /"), None);
    }
}
