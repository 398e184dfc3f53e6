//! A real file system on a disk that loses unflushed sectors. The disk is the process
//! `volatile_disk.py`: a thread of the test could not unmount it after the test was killed.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use tempfile::TempDir;

/// The image is sparse. This size keeps the daemon away from its reserve.
const IMAGE_BYTES: u64 = 4 << 30;

fn run_program(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {output:?}");
}

/// Gives this thread and its children their own mounts. Otherwise the namespace of another test
/// could inherit a file system, and keep it mounted across a cut.
pub fn isolate_mounts() {
    const CLONE_NEWNS: i32 = 0x2_0000;
    unsafe extern "C" {
        fn unshare(flags: i32) -> i32;
    }
    // SAFETY: with this flag, the call changes no memory and no file descriptor.
    let result = unsafe { unshare(CLONE_NEWNS) };
    assert_eq!(result, 0, "cannot make a namespace: {}", io::Error::last_os_error());
    run_program(Command::new("mount").args(["--make-rprivate", "/"]));
}

/// Unmounted when dropped.
pub struct VolatileDisk {
    file_system: &'static str,
    mount_point: PathBuf,
    /// Has the image.
    dir: TempDir,
    /// `None` while the disk is not mounted.
    process: Option<Child>,
}

impl VolatileDisk {
    /// Mounts a new disk over a folder, with a copy of the folder's contents.
    pub fn mount_over(folder: &Path, file_system: &'static str) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let image = dir.path().join("image");
        File::create(&image).and_then(|file| file.set_len(IMAGE_BYTES)).expect("an image");
        run_program(Command::new(format!("mkfs.{file_system}")).arg(&image));
        let contents = dir.path().join("contents");
        run_program(Command::new("cp").arg("-aT").arg(folder).arg(&contents));
        let mut disk = Self { file_system, mount_point: folder.to_owned(), dir, process: None };
        disk.mount();
        run_program(Command::new("cp").arg("-aT").arg(&contents).arg(folder));
        disk.sync();
        disk
    }

    pub fn sync(&self) {
        run_program(Command::new("sync").arg("--file-system").arg(&self.mount_point));
    }

    fn mount(&mut self) {
        let mut command = Command::new("python3");
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/src/kill9/volatile_disk.py"));
        command.arg(self.dir.path().join("image")).arg(self.file_system).arg(&self.mount_point);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        self.process = Some(command.spawn().expect("python3 runs"));
        // The first answer follows the mount.
        assert!(!self.is_stalled());
    }

    fn ask(&mut self, command: &str) -> u64 {
        let process = self.process.as_mut().expect("the disk is mounted");
        writeln!(process.stdin.as_mut().expect("it is piped"), "{command}").expect("the disk runs");
        let mut answer = String::new();
        let mut output = BufReader::new(process.stdout.as_mut().expect("it is piped"));
        output.read_line(&mut answer).expect("the disk runs");
        answer.trim().parse().expect("the disk answers")
    }

    /// Lets the disk complete this many flushes. The next one hangs until the cut.
    pub fn stall_after(&mut self, flushes: u64) {
        self.ask(&format!("stall {flushes}"));
    }

    pub fn is_stalled(&mut self) -> bool {
        self.ask("stalled") == 1
    }

    /// Returns the number of lost sectors. Send SIGKILL to the disk's users first, because later
    /// flushes store nothing.
    pub fn cut_power(&mut self, seed: u64) -> u64 {
        self.ask(&format!("cut {seed}"))
    }

    /// Mounts what has survived the cut. The disk's users must have ended.
    pub fn restore_power(&mut self) {
        // Waiting closes the input, which unmounts the disk.
        let status = self.process.take().expect("the disk is mounted").wait();
        assert!(status.expect("the child is ours").success(), "the disk has failed");
        self.mount();
    }
}

impl Drop for VolatileDisk {
    fn drop(&mut self) {
        // A panic here would hide that of the test.
        let _unmounted = self.process.as_mut().map(Child::wait);
    }
}
