//! `mewsd export`: objects as plain files, from the directories of stopped nodes.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::{
        fs::{FileExt, MetadataExt, PermissionsExt, chown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use mews_core::{
    daemon::{plan, snapshots::DAILY_DIR},
    id::Hash,
    level::Level,
};
use tempfile::TempDir;

use crate::{
    admin,
    cluster::Cluster,
    daemon::{BUCKET, Daemon},
    programs, signed,
    upgrade::{
        PREVIOUS_RELEASE, RELEASES,
        features::{self, make_content},
        packed::list_files,
        stores::unpack_store,
    },
};

test_both_daemons! {
    #[ignore = "left to .ci/run"]
    killed_node_is_exported_without_a_change_of_its_files,
    #[ignore = "left to .ci/run"]
    read_only_source_is_exported,
    snapshot_is_exported_with_a_data_directory,
    deleted_object_is_exported_from_the_daily_snapshot_of_a_running_node,
    missing_and_damaged_blocks_are_named,
    damaged_page_is_named_and_other_objects_are_exported,
    #[ignore = "left to .ci/run"]
    encrypted_objects_need_consent_and_their_key,
    #[ignore = "left to .ci/run"]
    stores_of_earlier_releases_are_exported,
    unsafe_sources_and_targets_are_refused,
}

/// The target of exports.
struct Target(TempDir);

impl Target {
    fn new() -> Self {
        Self(TempDir::new().expect("a directory"))
    }

    /// Expects this exit code. Returns stdout and stderr.
    #[track_caller]
    fn export(&self, binary: &Path, code: i32, paths: &[(&str, &Path)], more: &[&str]) -> String {
        let mut command = Command::new(binary);
        command.arg("export").arg(self.0.path()).args(more);
        for (option, path) in paths {
            command.arg(option).arg(path);
        }
        run_command(&mut command, code)
    }

    /// `path` is `BUCKET/KEY`.
    fn read(&self, path: &str) -> Option<Vec<u8>> {
        fs::read(self.0.path().join(path)).ok()
    }

    fn read_default(&self, key: &str) -> Option<Vec<u8>> {
        self.read(&format!("{BUCKET}/{key}"))
    }

    /// Checks the current versions that [`features::store_all`] has stored under the prefix `old`.
    fn verify_features(&self, level: Level) {
        let mut expected = vec![
            ("objects/ünï code", Some(b"named".to_vec())),
            ("objects/size/0", Some(Vec::new())),
            ("objects/size/1048577", Some(make_content((1 << 20) + 1))),
            ("objects/copy", Some(make_content(9000))),
            ("objects/replaced", Some(b"second".to_vec())),
            ("objects/deleted", None),
            ("uploads/completed", Some(make_content(40_000))),
            ("uploads/open", None),
        ];
        if level >= Level(2) {
            expected.extend([
                ("versions/k", None),
                ("locks/k", Some(b"kept".to_vec())),
                ("encryption/100", Some(make_content(100))),
                ("encryption/9000", Some(make_content(9000))),
                ("conditions/k", Some(b"first".to_vec())),
            ]);
            let files = list_files(self.0.path());
            let contents: Vec<_> =
                files.iter().map(|it| fs::read(self.0.path().join(it)).ok()).collect();
            assert!(
                contents.contains(&Some(make_content(10_000))),
                "no older version in {files:?}"
            );
        }
        for (path, content) in expected {
            assert!(self.read(&format!("old-{path}")) == content, "{path} at {level:?}");
        }
    }
}

#[track_caller]
fn run_command(command: &mut Command, code: i32) -> String {
    let output = command.output().expect("the daemon's binary runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{command:?}: {text}");
    text
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}

fn put(daemon: &Daemon, key: &str, body: &[u8]) {
    assert_eq!(signed::put(daemon, key, body).status, 200, "{key}");
}

/// All files and folders in `dir`, and `dir` itself.
fn list_tree(dir: &Path) -> Vec<PathBuf> {
    let entries = dir.is_dir().then(|| fs::read_dir(dir).expect("a folder")).into_iter().flatten();
    let below = entries.flat_map(|entry| list_tree(&entry.expect("a folder").path()));
    below.chain([dir.to_owned()]).collect()
}

/// The content and the times of change of each file and folder.
fn fingerprint_tree(dir: &Path) -> BTreeMap<PathBuf, (Option<Hash>, [i64; 4])> {
    let fingerprint = |path: PathBuf| {
        let meta = fs::metadata(&path).expect("a file");
        let hash = meta.is_file().then(|| Hash::of(&fs::read(&path).expect("a file")));
        (path, (hash, [meta.mtime(), meta.mtime_nsec(), meta.ctime(), meta.ctime_nsec()]))
    };
    list_tree(dir).into_iter().map(fingerprint).collect()
}

fn find_block_file(dir: &Path, content: &[u8]) -> PathBuf {
    let name = Hash::of(content).to_string();
    let mut paths = list_tree(&dir.join(plan::DATA_DIR).join("blocks")).into_iter();
    paths.find(|path| path.to_string_lossy().contains(&name)).expect("the file of the block")
}

fn killed_node_is_exported_without_a_change_of_its_files(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    features::store_all(&daemon, &admin::root_token(&daemon), "old", Level::CURRENT);
    daemon.kill();
    let before = fingerprint_tree(daemon.dir());
    let target = Target::new();
    target.export(binary, 0, &[("--dir", daemon.dir())], &["--yes", "--keys"]);
    assert_eq!(fingerprint_tree(daemon.dir()), before);
    target.verify_features(Level::CURRENT);

    let target = Target::new();
    let text = target.export(binary, 1, &[("--dir", daemon.dir())], &["--bucket", "absent"]);
    assert_contains(&text, "absent");
    target.export(binary, 0, &[("--dir", daemon.dir())], &["--bucket", "old-tags"]);
    assert_eq!((target.read("old-tags/k").is_some(), target.read("old-locks/k")), (true, None));
}

fn read_only_source_is_exported(binary: &Path) {
    /// Permissions do not bind root.
    const NOBODY: u32 = 65_534;
    let store = unpack_store(PREVIOUS_RELEASE);
    let target = Target::new();
    // Another user may have no access to the folder of the build.
    let program = store.path().join("mewsd");
    run_command(Command::new("cp").arg(binary).arg(&program), 0);
    let set_modes = |mode| {
        for path in list_tree(store.path()) {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("an own file");
        }
    };
    set_modes(0o555);
    let mut command = Command::new(&program);
    if rustix::process::geteuid().is_root() {
        chown(target.0.path(), Some(NOBODY), Some(NOBODY)).expect("root may do that");
        command.uid(NOBODY).gid(NOBODY);
    }
    command.args(["export", "--yes", "--dir"]).arg(store.path()).arg(target.0.path());
    run_command(&mut command, 0);
    set_modes(0o700);
    target.verify_features(PREVIOUS_RELEASE.level);
}

#[test]
fn prefix_without_objects_fails_also_after_an_earlier_export() {
    let binary = &programs::mewsd();
    let mut daemon = Daemon::start(binary);
    put(&daemon, "2026/cat", b"miaow");
    daemon.kill();
    let target = Target::new();
    for (prefix, code) in [("/2026/", 1), ("2026/", 0), ("2025/", 1)] {
        let text = target.export(binary, code, &[("--dir", daemon.dir())], &["--prefix", prefix]);
        assert_eq!(text.contains("no object has the prefix"), code == 1, "{text}");
    }
    assert_eq!(target.read_default("2026/cat").as_deref(), Some(&b"miaow"[..]));
}

fn snapshot_is_exported_with_a_data_directory(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    put(&daemon, "early", &make_content(100_000));
    admin::call_ok(&daemon, "POST CreateMetadataSnapshot?node=self", None);
    put(&daemon, "late", b"not in the snapshot");
    daemon.kill();
    let meta = daemon.dir().join(plan::META_DIR);
    let data = daemon.dir().join(plan::DATA_DIR);
    let mut snapshots = fs::read_dir(meta.join(plan::SNAPSHOTS_DIR)).expect("snapshots");
    let snapshot = snapshots.next().expect("a snapshot").expect("a folder").path();
    let target = Target::new();
    let text = target.export(binary, 0, &[("--metadata", &snapshot), ("--data", &data)], &[]);
    let name = snapshot.file_name().expect("a name").to_string_lossy();
    assert_contains(&text, &format!("a snapshot of {}", &name[.."2026-03-01T12".len()]));
    assert!(target.read_default("early") == Some(make_content(100_000)));
    assert_eq!(target.read_default("late"), None);

    // Without the layout, nothing proves that this was the only node.
    let copy = daemon.dir().join("copy.redb");
    let target = Target::new();
    fs::rename(snapshot.join(plan::DATABASE), &copy).expect("a file");
    fs::remove_dir_all(meta).expect("a folder");
    let text = target.export(binary, 1, &[("--metadata", &copy), ("--data", &data)], &[]);
    assert_contains(&text, "the layout of the cluster is unknown");
    assert!(target.read_default("early") == Some(make_content(100_000)));
}

fn deleted_object_is_exported_from_the_daily_snapshot_of_a_running_node(binary: &Path) {
    let daemon = Daemon::start(binary);
    put(&daemon, "2026/cat", &make_content(100_000));
    put(&daemon, "other", b"not in the folder");
    // This removes an earlier snapshot, and starts the job at once.
    for value in ["off", "on"] {
        let body = serde_json::json!({ "variable": "metadata-daily-snapshot", "value": value });
        admin::call_ok(&daemon, "POST SetWorkerVariable?node=self", Some(body));
    }
    let daily = daemon.dir().join(plan::DATA_DIR).join(DAILY_DIR);
    let is_daily = |entry: fs::DirEntry| entry.file_name().to_string_lossy().ends_with("-daily");
    let deadline = Instant::now() + Duration::from_mins(2);
    while !fs::read_dir(&daily).is_ok_and(|entries| entries.flatten().any(is_daily)) {
        assert!(Instant::now() < deadline, "no daily snapshot:\n{}", daemon.output());
        std::thread::sleep(Duration::from_millis(50));
    }
    put(&daemon, "2026/cat", b"overwritten");

    let target = Target::new();
    let source = [("--dir", daemon.dir())];
    assert_contains(&target.export(binary, 1, &source, &["--at", "2h"]), "for the oldest one");
    let options = ["--at", "0s", "--bucket", BUCKET, "--prefix", "2026/"];
    assert_contains(&target.export(binary, 0, &source, &options), "Next: mews restore");
    assert!(target.read_default("2026/cat") == Some(make_content(100_000)));
    assert_eq!(target.read_default("other"), None);
    target.export(binary, 0, &source, &["--at", "0s", "--prefix", "other"]);
    assert!(target.read_default("2026/cat").is_some() && target.read_default("other").is_some());

    admin::call_ok(&daemon, "POST CreateMetadataSnapshot?node=self", None);
    assert_contains(&target.export(binary, 1, &source, &options), "choose a new folder");
    let absent = daemon.dir().join("absent");
    let text = target.export(binary, 2, &[("--dir", &absent)], &options);
    assert_contains(&text, "--dir DIR or --config FILE");
}

fn missing_and_damaged_blocks_are_named(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    let objects = [("sound", 20_000), ("lost\u{1b}[2J", 30_000), ("rotten", 40_000)];
    objects.iter().for_each(|(key, size)| put(&daemon, key, &make_content(*size)));
    assert!(daemon.terminate().success());
    let spare = TempDir::new().expect("a directory");
    let [lost, rotten] = [30_000, 40_000].map(|size| {
        let file = find_block_file(daemon.dir(), &make_content(size));
        let copy = spare.path().join(file.strip_prefix(daemon.dir()).expect("it is below"));
        fs::create_dir_all(copy.parent().expect("a folder")).expect("a writable folder");
        fs::copy(&file, copy).expect("a file");
        file
    });
    fs::remove_file(lost).expect("a file");
    fs::write(rotten, "rot").expect("a file");

    let target = Target::new();
    let text = target.export(binary, 1, &[("--dir", daemon.dir())], &[]);
    for part in ["lost", "is missing", "rotten", "is damaged", "--data"] {
        assert_contains(&text, part);
    }
    assert!(!text.contains('\u{1b}'), "{text:?}");
    assert!(target.read_default("sound") == Some(make_content(20_000)));
    assert_eq!(target.read_default("rotten"), None);

    let spare = spare.path().join(plan::DATA_DIR);
    target.export(binary, 0, &[("--dir", daemon.dir()), ("--data", &spare)], &[]);
    assert!(target.read_default("rotten") == Some(make_content(40_000)));
}

fn damaged_page_is_named_and_other_objects_are_exported(binary: &Path) {
    const PAGE: usize = 4096;
    let mut daemon = Daemon::start(binary);
    let keys: Vec<_> = (0..100).map(|number| format!("{number:03}-{}", "x".repeat(200))).collect();
    keys.iter().for_each(|key| put(&daemon, key, b"content"));
    assert!(daemon.terminate().success());
    let path = daemon.dir().join(plan::META_DIR).join(plan::DATABASE);
    let bytes = fs::read(&path).expect("a file");
    let file = File::options().write(true).open(&path);
    let file = file.expect("a file");
    for (number, page) in bytes.chunks(PAGE).enumerate() {
        // The first byte of a leaf is 1. It stays, because redb with its assertions checks it in
        // all pages at its start.
        if page[0] == 1 && page.windows(6).any(|window| window == b"050-xx") {
            file.write_all_at(&[0xff; PAGE - 4], (number * PAGE + 4) as u64).expect("a file");
        }
    }
    let target = Target::new();
    let text = target.export(binary, 1, &[("--dir", daemon.dir())], &[]);
    assert_contains(&text, "damaged page");
    assert!(text.lines().count() < 20, "{text}");
    let exported = keys.iter().filter(|key| target.read_default(key).is_some()).count();
    assert!((80..100).contains(&exported), "{exported} objects:\n{text}");
}

fn encrypted_objects_need_consent_and_their_key(binary: &Path) {
    let store = unpack_store(PREVIOUS_RELEASE);
    let target = Target::new();
    assert_contains(&target.export(binary, 1, &[("--dir", store.path())], &[]), "--yes");
    assert_eq!(target.read("old-encryption/100"), None);

    let moved = store.path().join("moved-key");
    fs::rename(store.path().join(plan::META_DIR).join(plan::ENCRYPTION_KEY), &moved)
        .expect("a key");
    let text = target.export(binary, 1, &[("--dir", store.path())], &["--yes"]);
    assert_contains(&text, "--encryption-key-file");
    target.export(
        binary,
        0,
        &[("--dir", store.path()), ("--encryption-key-file", &moved)],
        &["--yes"],
    );
    target.verify_features(PREVIOUS_RELEASE.level);
}

fn stores_of_earlier_releases_are_exported(binary: &Path) {
    for release in RELEASES {
        let store = unpack_store(release);
        let target = Target::new();
        if release.level >= Level(3) {
            // A power failure may lose the files of blocks that are in the journal.
            fs::remove_file(find_block_file(store.path(), &make_content(40_000))).expect("a file");
        }
        let before = fingerprint_tree(store.path());
        target.export(binary, 0, &[("--dir", store.path())], &["--yes"]);
        assert_eq!(fingerprint_tree(store.path()), before);
        target.verify_features(release.level);
    }
}

fn unsafe_sources_and_targets_are_refused(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    let target = Target::new();
    assert_contains(&target.export(binary, 1, &[("--dir", daemon.dir())], &[]), "running daemon");
    daemon.kill();
    let other = unpack_store(PREVIOUS_RELEASE);
    let text = target.export(binary, 1, &[("--dir", daemon.dir()), ("--dir", other.path())], &[]);
    assert_contains(&text, "different clusters");
    let text = target.export(binary, 1, &[("--dir", &daemon.dir().join("absent"))], &[]);
    assert_contains(&text, "no database can be read");
    target.export(binary, 2, &[("--data", daemon.dir())], &[]);
    assert_eq!(list_tree(target.0.path()).len(), 1);

    let link = target.0.path().join("link");
    std::os::unix::fs::symlink(daemon.dir(), &link).expect("a writable folder");
    let mut command = Command::new(binary);
    command.arg("export").arg(link.join("out")).arg("--dir").arg(daemon.dir());
    assert_contains(&run_command(&mut command, 1), "is inside the source");
}

#[test]
#[ignore = "starts a cluster"]
fn export_merges_nodes_that_are_each_incomplete() {
    let binary = programs::mewsd();
    let smol = programs::mewsd_smol();
    let mut cluster = Cluster::start(&[(binary.clone(), "a"), (smol, "b"), (binary.clone(), "c")]);
    put(&cluster.nodes[0], "deleted", b"old");
    cluster.kill(2);
    put(&cluster.nodes[0], "early", &make_content(100_000));
    put(&cluster.nodes[0], "replaced", b"old");
    cluster.kill(0);
    cluster.kill(1);
    cluster.start_again_in_mode(2, "dangerous");
    put(&cluster.nodes[2], "late", &make_content(200_000));
    put(&cluster.nodes[2], "replaced", b"new");
    assert_eq!(signed::send(&cluster.nodes[2], "DELETE", "deleted", b"").status, 204);
    cluster.kill(2);

    let first = cluster.nodes[0].dir().join("mews.toml");
    let target = Target::new();
    let text = target.export(&binary, 1, &[("--config", &first)], &[]);
    assert_contains(&text, &format!("{} (zone c)", &cluster.id(2)[..16]));
    assert_eq!((target.read_default("early").is_some(), target.read_default("late")), (true, None));
    let new = Daemon::start(&binary);
    let mut restore = Command::new(programs::mews());
    restore.env_clear().arg("--dir").arg(new.dir()).args(["restore", "--yes"]).arg(target.0.path());
    assert_contains(&run_command(&mut restore, 1), &format!("{} (zone c)", &cluster.id(2)[..16]));
    assert!(signed::get(&new, "early").body == make_content(100_000));

    let target = Target::new();
    target.export(&binary, 0, &[("--config", &first), ("--dir", cluster.nodes[2].dir())], &[]);
    assert!(target.read_default("early") == Some(make_content(100_000)));
    assert!(target.read_default("late") == Some(make_content(200_000)));
    assert_eq!(target.read_default("replaced"), Some(b"new".to_vec()));
    assert_eq!(target.read_default("deleted"), None);
}
