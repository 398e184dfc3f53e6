//! Upgrades from earlier releases: the stores that they have written, and their programs.

pub mod features;
pub mod packed;
pub mod stores;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, PoisonError},
};

use mews_core::{level::Level, store::redb::Format};
use mews_golden::is_switched_on;

use crate::programs;

/// A row of the table of releases in `core/docs/upgrades.md`.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    pub level: Level,
    pub format: Format,
    pub commit: &'static str,
}

/// All earlier releases, oldest first.
pub const RELEASES: [Release; Level::CURRENT.0 as usize - 1] = [
    Release { level: Level(1), format: Format(1), commit: "728e1c5" },
    Release { level: Level(2), format: Format(2), commit: "f93ced2" },
    Release { level: Level(3), format: Format(3), commit: "c517953" },
    Release { level: Level(4), format: Format(4), commit: "2669bbd" },
    Release { level: Level(5), format: Format(4), commit: "02bf9ef" },
    Release { level: Level(6), format: Format(4), commit: "5a711f6" },
    Release { level: Level(7), format: Format(4), commit: "c74bf32" },
    Release { level: Level(8), format: Format(4), commit: "6d28800" },
    Release { level: Level(9), format: Format(4), commit: "319c106" },
    Release { level: Level(10), format: Format(4), commit: "1db48f1" },
    Release { level: Level(11), format: Format(4), commit: "8a28cfc" },
];

/// The release before this one.
pub const PREVIOUS_RELEASE: Release = RELEASES[RELEASES.len() - 1];

fn find_repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

impl Release {
    pub fn find(version: &str) -> Self {
        let found = RELEASES.into_iter().find(|release| release.version() == version);
        found.unwrap_or_else(|| panic!("{version} is no earlier release"))
    }

    pub fn version(self) -> &'static str {
        self.level.release()
    }

    /// The folder with a sample of this release's data, such as `testdata/releases/0.2.0` for the
    /// prefix `releases/`. With `BLESS=1`, `record` writes a missing one. An existing one is never
    /// rewritten.
    pub fn find_sample(self, prefix: &str, record: impl FnOnce(&Path)) -> PathBuf {
        static RECORD_LOCK: Mutex<()> = Mutex::new(());
        let _turn = RECORD_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let sample = find_repository().join(format!("testdata/{prefix}{}", self.version()));
        if !sample.exists() {
            assert!(is_switched_on("BLESS"), "{sample:?} is missing; BLESS=1 writes it");
            record(&sample);
        }
        sample
    }

    /// Builds the daemon and `mews` from the release's commit, unless that was done before. Returns
    /// their folder.
    pub fn build(self) -> PathBuf {
        static BUILD_LOCK: Mutex<()> = Mutex::new(());
        let _turn = BUILD_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let home = programs::target_dir().join("releases").join(self.version());
        let built = home.join("target/debug");
        if ["mewsd", "mews"].iter().all(|program| built.join(program).exists()) {
            return built;
        }
        fs::create_dir_all(&home).expect("a writable folder");
        let archive = home.join("sources.tar");
        let run = |command: &mut Command| {
            let status = command.status().unwrap_or_else(|error| panic!("{command:?}: {error}"));
            assert!(status.success(), "{command:?} failed. This test needs a full Git clone");
        };
        let mut git = Command::new("git");
        run(git
            .current_dir(find_repository())
            .args(["archive", self.commit, "--output"])
            .arg(&archive));
        run(Command::new("tar").current_dir(&home).arg("-xf").arg(&archive));
        let mut cargo = Command::new(env!("CARGO"));
        cargo.current_dir(&home).env("CARGO_TARGET_DIR", home.join("target"));
        cargo.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_DEBUG", "false");
        run(cargo.args(["build", "--quiet", "--locked", "--bin", "mewsd", "--bin", "mews"]));
        built
    }
}

#[test]
fn the_table_of_releases_has_their_commits_formats_and_levels() {
    let page = include_str!("../../../../core/docs/upgrades.md");
    let check_row = |commit: &str, format: Format, level: Level| {
        let begins = format!("| {} | {commit} | {format} |", level.release());
        let row = page.lines().find(|line| line.starts_with(&begins));
        // The first two releases share protocol version 1.
        let protocol = if level < Level(3) { 1 } else { level.protocol() };
        let ends = format!("{protocol} | {level} |");
        assert!(row.is_some_and(|row| row.ends_with(&ends)), "{begins}");
    };
    for (level, release) in (1..).zip(RELEASES) {
        assert_eq!(release.level, Level(level));
        check_row(&format!("`{}`", release.commit), release.format, release.level);
    }
    check_row("not released yet", Format::CURRENT, Level::CURRENT);
}
