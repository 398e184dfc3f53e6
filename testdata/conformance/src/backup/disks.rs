//! Backups on real file systems in images. These tests need root, loop devices and FUSE.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Command,
};

use super::{Site, random::check_seed};
use crate::{daemon::BUCKET, programs};

/// Unmounted when dropped.
struct MountedImage {
    point: PathBuf,
    _dir: tempfile::TempDir,
}

fn run_program(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {output:?}");
}

impl MountedImage {
    fn create(mkfs: &str, kind: &str, mib: u64) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let image = dir.path().join("image");
        let point = dir.path().join("disk");
        File::create(&image).and_then(|file| file.set_len(mib << 20)).expect("an image");
        fs::create_dir(&point).expect("a mount point");
        run_program(Command::new(mkfs).arg(&image));
        run_program(Command::new("mount").args(["-o", "loop", "-t", kind]).args([&image, &point]));
        Self { point, _dir: dir }
    }

    fn create_exfat(mib: u64) -> Self {
        Self::create("mkfs.exfat", "exfat-fuse", mib)
    }
}

impl Drop for MountedImage {
    fn drop(&mut self) {
        // A panic here would hide that of the test.
        let _unmounted = Command::new("umount").arg("--lazy").arg(&self.point).status();
    }
}

#[test]
#[ignore = "needs root"]
fn random_store_is_restored_exactly_from_exfat() {
    check_seed(4, &MountedImage::create_exfat(256).point);
}

#[test]
#[ignore = "needs root"]
fn secrets_are_not_stored_where_all_users_can_read_them() {
    let site = Site::start();
    let disk = MountedImage::create_exfat(16);
    site.expect(&["backup", disk.point.to_str().unwrap(), "--keys"], 1, "umask=077");
    assert!(!disk.point.join(".mews/runs/000001.keys.json").exists());
}

#[test]
#[ignore = "needs root"]
fn full_disk_damages_no_earlier_run_and_a_shorter_keep_makes_room() {
    for disk in [MountedImage::create_exfat(32), MountedImage::create("mkfs.ext4", "ext4", 40)] {
        let site = Site::start();
        let backup = disk.point.to_str().unwrap();
        let write_objects = |byte| {
            (0..16).for_each(|at| site.bucket(BUCKET).put(&format!("{at}/file"), &[byte; 1 << 20]))
        };
        write_objects(1);
        site.run_ok(&["backup", backup]);
        write_objects(2);
        for _ in 0..2 {
            site.expect(&["backup", backup], 1, "is full. Earlier runs are intact");
        }
        let target = Site::start();
        target.expect(&["restore", backup, "--at", "1", "--yes"], 0, "Copied 16 objects");
        assert_eq!(target.bucket(BUCKET).get("0/file").as_bytes(), [1; 1 << 20]);
        // The new contents may be those of ransomware, so even `--keep 0` frees no room. The runs
        // may or may not have seen enough of them to ask. Both the question and the advice without
        // one name `--turns-over`.
        site.expect(&["backup", backup, "--keep", "0"], 1, &format!("--turns-over {BUCKET}"));
        site.run_ok(&["backup", backup, "--turns-over", BUCKET]);
        site.run_ok(&["backup", "verify", backup]);
    }
}

#[test]
#[ignore = "needs root"]
fn keys_share_no_file_after_a_move_to_exfat() {
    let site = Site::start();
    // The files of the second and third pair have one size, and nearly the same time.
    let objects = [
        ("IMG_1.JPG", "a cat"),
        ("img_1.jpg", "two dogs"),
        ("Notes/a", "yes"),
        ("notes/a", "no!"),
        ("README", "same"),
        ("Readme", "same"),
        ("readme", "same"),
    ];
    objects.iter().for_each(|(key, text)| site.bucket(BUCKET).put(key, text.as_bytes()));
    let first = tempfile::tempdir().expect("a folder");
    site.run_ok(&["backup", first.path().to_str().unwrap()]);
    let disk = MountedImage::create_exfat(32);
    let mut copy = Command::new("rsync");
    run_program(copy.args(["--recursive", "--times"]).arg(first.path().join("")).arg(&disk.point));
    // Wait for the cache of FUSE, which for a second goes on showing each file as rsync has written
    // it under that spelling.
    std::thread::sleep(std::time::Duration::from_secs(2));

    let backup = disk.point.to_str().unwrap();
    site.expect(&["backup", backup], 0, "The backup is complete: 7 objects");
    site.expect(&["backup", backup], 0, "copied 0 objects");
    site.run_ok(&["backup", "verify", backup]);
    let target = Site::start();
    target.run_ok(&["restore", backup, "--yes"]);
    for (key, text) in objects {
        assert_eq!(target.bucket(BUCKET).get(key), text, "{key}");
    }
}

#[test]
#[ignore = "needs root"]
fn new_backup_and_export_below_mnt_need_a_mounted_disk() {
    let layouts = [
        ("true", false),
        ("mount --bind /mnt/usb /mnt/usb", false),
        ("mount -t tmpfs none /mnt/usb", true),
        ("mount -t tmpfs none /mnt && mkdir /mnt/usb", false),
        (r#"mkdir -p "$0/disk/usb" && mount --bind "$0/disk" /mnt"#, true),
    ];
    let mut site = Site::start();
    // `/tmp` may be a tmpfs, which could not stand for a disk.
    let system = tempfile::tempdir_in("/var/tmp").expect("a folder");
    fs::create_dir_all(system.path().join("mnt/usb")).expect("a mount point");
    // As in a container, `/mnt` is a bind mount. Only the command sees these mounts.
    let run_with_mounts = |mounts: &str, command: &Command| {
        let script = format!("mount --bind \"$0/mnt\" /mnt && {mounts} && exec \"$@\"");
        let mut isolated = Command::new("unshare");
        isolated.args(["--mount", "sh", "-c", &script]).arg(system.path());
        isolated.arg(command.get_program()).args(command.get_args());
        isolated.output().expect("unshare runs")
    };
    let check_layouts = |command: &Command| {
        for (mounts, is_mounted) in layouts {
            let output = run_with_mounts(mounts, command);
            let is_refused = String::from_utf8_lossy(&output.stderr).contains("system's disk");
            assert_eq!(output.status.success(), is_mounted, "{mounts}: {output:?}");
            assert_eq!(is_refused, !is_mounted, "{mounts}: {output:?}");
        }
    };
    check_layouts(&site.command(&["backup", "/mnt/usb/mews", "--new"]));
    site.daemon.kill();
    let mut export = Command::new(programs::mewsd());
    check_layouts(export.args(["export", "/mnt/usb/rescue", "--dir"]).arg(site.daemon.dir()));
}
