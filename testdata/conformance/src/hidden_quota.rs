//! A node under a btrfs quota, which the free space does not show. These tests need root and loop
//! devices.

use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use mews_core::seed::Seed;

use crate::{
    daemon::{Daemon, quickstart_args},
    programs, signed,
};

/// Longer than the minute for which trials must confirm a refusal, also on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(3);

/// A subvolume with a quota, on a file system of 8 GiB. Unmounted when dropped.
struct Share {
    path: PathBuf,
    dir: Arc<tempfile::TempDir>,
}

fn run_program(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {output:?}");
}

impl Share {
    fn create(quota: &str) -> Self {
        let dir = Arc::new(tempfile::tempdir().expect("a folder"));
        let image = dir.path().join("image");
        let volume = dir.path().join("volume");
        File::create(&image).and_then(|file| file.set_len(8 << 30)).expect("an image");
        fs::create_dir(&volume).expect("a mount point");
        run_program(Command::new("mkfs.btrfs").arg(&image));
        run_program(Command::new("mount").args(["-o", "loop"]).args([&image, &volume]));
        let share = Self { path: volume.join("share"), dir };
        run_program(Command::new("btrfs").args(["quota", "enable"]).arg(&volume));
        run_program(Command::new("btrfs").args(["subvolume", "create"]).arg(&share.path));
        share.set_quota(quota);
        share
    }

    fn set_quota(&self, quota: &str) {
        run_program(Command::new("btrfs").args(["qgroup", "limit", quota]).arg(&self.path));
    }

    fn start_daemon(&self, folder: &Path) -> Daemon {
        Daemon::launch(&programs::mewsd(), Arc::clone(&self.dir), quickstart_args(folder))
    }

    /// Takes the rest of the quota, as another program would.
    fn fill(&self) -> File {
        let mut file = File::create(self.path.join("download")).expect("a file");
        while file.write_all(&[1; 4096]).is_ok() {}
        file
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        // A panic here would hide that of the test.
        let volume = self.dir.path().join("volume");
        let _unmounted = Command::new("umount").arg("--lazy").arg(volume).status();
    }
}

/// Uploads `len` bytes that neither compress nor repeat, and returns the status.
fn upload(daemon: &Daemon, key: &str, len: usize) -> u16 {
    let mut seed = Seed::new(mews_core::id::Hash::of(key.as_bytes()).0);
    let body: Vec<u8> = (0..len / 4096).flat_map(|_| seed.bytes::<4096>()).collect();
    signed::put(daemon, key, &body).status
}

fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < TIMEOUT, "{what}");
        thread::sleep(Duration::from_secs(1));
    }
}

fn read_status(folder: &Path) -> String {
    let output = Command::new(programs::mews()).arg("--dir").arg(folder).arg("status").output();
    String::from_utf8_lossy(&output.expect("mews runs").stdout).into_owned()
}

#[test]
#[ignore = "needs root"]
fn full_quota_stops_small_uploads_too_and_is_named_until_it_is_raised() {
    let share = Share::create("100M");
    let folder = share.path.join("node");
    let mut daemon = share.start_daemon(&folder);
    let is_stored = |number: &u32| upload(&daemon, &format!("large-{number}"), 1 << 20) == 200;
    let stored = (0..100).take_while(is_stored).count();
    assert!((20..100).contains(&stored), "{stored} uploads fit");
    assert_eq!(signed::send(&daemon, "DELETE", "large-0", b"").status, 204);
    assert_eq!(upload(&daemon, "small", 4096), 503, "it would take the room for deletions");

    daemon.restart();
    assert_eq!(signed::send(&daemon, "DELETE", "large-1", b"").status, 204);
    wait_until("no problem names the quota", || read_status(&folder).contains("quota"));
    share.set_quota("200M");
    wait_until("the raised quota takes no upload", || upload(&daemon, "new", 1 << 20) == 200);
}

#[test]
#[ignore = "needs root"]
fn deleted_small_objects_leave_room_for_further_deletions() {
    let share = Share::create("120M");
    let daemon = share.start_daemon(&share.path.join("node"));
    let small: Vec<String> = (0..2400).map(|number| format!("small-{number}")).collect();
    for key in &small {
        assert_eq!(upload(&daemon, key, 8192), 200);
    }
    let is_stored = |number: &u32| upload(&daemon, &format!("large-{number}"), 1 << 20) == 200;
    assert!((1..120).contains(&(0..120).take_while(is_stored).count()));
    for key in small.iter().map(String::as_str).chain(["large-0"]) {
        assert_eq!(signed::send(&daemon, "DELETE", key, b"").status, 204, "{key}");
    }
}

#[test]
#[ignore = "needs root"]
fn node_starts_although_another_program_has_used_up_the_quota() {
    for has_metadata in [true, false] {
        let share = Share::create("60M");
        let folder = if has_metadata { &share.path } else { share.dir.path() }.join("node");
        if !has_metadata {
            fs::create_dir(&folder).expect("a folder");
            let text = format!("data_dir = {:?}", share.path.join("data"));
            fs::write(folder.join("mews.toml"), text).expect("a configuration");
        }
        let mut daemon = share.start_daemon(&folder);
        assert_eq!(upload(&daemon, "object", 1 << 20), 200);
        wait_until("there is no ballast", || folder.join("meta/ballast/15").metadata().is_ok());
        assert!(daemon.terminate().success());
        share.fill();
        daemon.start_again();
        assert_eq!(signed::send(&daemon, "DELETE", "object", b"").status, 204);
    }
}

#[test]
#[ignore = "needs root"]
fn metadata_disk_that_another_program_keeps_full_is_full_not_hung() {
    let share = Share::create("60M");
    let folder = share.path.join("node");
    let mut daemon = share.start_daemon(&folder);
    assert_eq!(upload(&daemon, "object", 4096), 200);
    let address = daemon.s3();
    let mut download = share.fill();
    let observer = thread::spawn(move || {
        let mut status = String::new();
        wait_until("no commit waits for space", || {
            // Each deletion needs a commit. It may get no answer, so it runs in a thread of its
            // own.
            thread::spawn(move || signed::try_send(address, "DELETE", "object", b"").is_ok());
            status = read_status(&folder);
            status.contains("is full") || status.contains("hung")
        });
        status
    });
    while !observer.is_finished() {
        if download.write_all(&[1; 1 << 16]).is_err() {
            thread::sleep(Duration::from_millis(10));
        }
    }
    let status = observer.join().expect("a status");
    assert!(!status.contains("hung"), "{status}");
    daemon.kill();
}
