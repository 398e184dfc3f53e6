//! Snapshots of the metadata: made under load, and restored after the loss of the database.

use std::{
    assert_matches, fs,
    os::unix::fs::MetadataExt,
    path::Path,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use mews_core::daemon::plan;
use serde_json::json;

use super::{call_ok, single_node_result};
use crate::{
    daemon::Daemon,
    lifecycle::{expect_exit, run_to_exit},
    signed,
};

/// The number of objects that the snapshot must contain.
const OBJECTS: usize = 24;

test_both_daemons! {
    #[ignore = "left to .ci/run"]
    a_snapshot_under_load_restores_a_lost_database,
    #[ignore = "left to .ci/run"]
    a_snapshot_restores_a_single_node_without_its_metadata_directory,
    #[ignore = "left to .ci/run"]
    automatic_snapshots_follow_the_configuration,
    #[ignore = "left to .ci/run"]
    only_the_newest_snapshots_are_kept,
    #[ignore = "left to .ci/run"]
    a_small_object_is_only_in_snapshots_from_before_its_deletion,
    #[ignore = "left to .ci/run"]
    a_snapshot_is_restored_where_chmod_is_refused,
}

/// Some are stored in rows, most in blocks.
fn object_content(n: usize) -> Vec<u8> {
    let len = if n.is_multiple_of(4) { 100 } else { 20_000 * (n + 1) };
    (0..len).map(|at| u8::try_from((at * 31 + n * 7 + at / 251) % 256).expect("a byte")).collect()
}

fn a_snapshot_under_load_restores_a_lost_database(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    for n in 0..OBJECTS {
        assert_eq!(signed::put(&daemon, &format!("kept-{n}"), &object_content(n)).status, 200);
    }
    let name = snapshot_under_load(&daemon);
    // The restore undoes changes made after the snapshot.
    for n in 0..OBJECTS {
        let key = format!("kept-{n}");
        let status = match n % 3 {
            0 => signed::send(&daemon, "DELETE", &key, b"").status,
            1 => signed::put(&daemon, &key, b"replaced").status,
            _ => 200,
        };
        assert_matches!(status, 200 | 204, "{key}: {status}");
    }
    let dir = daemon.dir().display().to_string();
    let restore = documented_restore_args(&dir, &name);
    let restore: Vec<&str> = restore.iter().map(String::as_str).collect();
    let text = expect_exit(binary, &restore, 1);
    assert!(text.contains("in use by another Mews daemon"), "{text}");
    daemon.kill();
    let text = expect_exit(binary, &["restore", "--dir", &dir, "--from", "yesterday"], 1);
    assert!(text.contains("unknown snapshot") && text.contains(&name), "{text}");

    let database = daemon.dir().join("meta/db.redb");
    fs::remove_file(&database).expect("it exists");
    let (is_started, refusal) = daemon.start_second_instance();
    assert!(!is_started && refusal.contains(&name), "{refusal}");
    fs::write(&database, "not what it was").expect("it can be written");
    let restored = run_to_exit(binary, &restore);
    let text = String::from_utf8_lossy(&restored.stdout).into_owned();
    assert!(restored.status.success() && text.contains("db.redb.before-"), "{restored:?}");
    daemon.start_again();
    assert!(daemon.output().contains("restored from a backup"), "it knows: {}", daemon.output());
    for n in 0..OBJECTS {
        let response = signed::get(&daemon, &format!("kept-{n}"));
        assert_eq!(response.status, 200, "kept-{n}");
        assert!(response.body == object_content(n), "kept-{n} is another");
    }
    assert_eq!(signed::put(&daemon, "after", &object_content(5)).status, 200);
    assert!(signed::get(&daemon, "after").body == object_content(5));
}

/// Preloaded into a program, this imitates a share with restricted ACLs.
const REFUSE_CHMOD: &str = "#include <errno.h>
int chmod() { errno = EPERM; return -1; }
int fchmod() { errno = EPERM; return -1; }
int fchmodat() { errno = EPERM; return -1; }";

fn a_snapshot_is_restored_where_chmod_is_refused(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    let source = daemon.dir().join("refuse_chmod.c");
    let library = source.with_extension("so");
    fs::write(&source, REFUSE_CHMOD).expect("a file");
    let built =
        Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).output();
    assert!(built.as_ref().is_ok_and(|built| built.status.success()), "{built:?}");

    assert_eq!(signed::put(&daemon, "letter", b"text").status, 200);
    let response = call_ok(&daemon, "POST CreateMetadataSnapshot?node=self", None);
    let name = single_node_result(&response)["snapshot"].as_str().expect("a name").to_owned();
    assert_eq!(signed::put(&daemon, "letter", b"replaced").status, 200);
    daemon.kill();
    let database = daemon.dir().join("meta/db.redb");
    fs::write(database.with_extension("restored"), "of an interrupted restore").expect("a file");
    let mut restore = Command::new(binary);
    restore.args(["restore", "--from", &name, "--dir"]).arg(daemon.dir());
    let restored = restore.env("LD_PRELOAD", &library).output().expect("the daemon's binary runs");
    assert!(restored.status.success(), "{restored:?}");
    assert_eq!(fs::metadata(&database).expect("it exists").mode() & 0o777, plan::SECRET_MODE);
    daemon.start_again();
    assert_eq!(signed::get(&daemon, "letter").body, b"text");
}

/// The key of the node and its layout are lost, too.
fn a_snapshot_restores_a_single_node_without_its_metadata_directory(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    let dir = daemon.shared_dir();
    let copies = daemon.dir().join("copies");
    let quickstart = crate::daemon::quickstart_args(dir.path());
    daemon.restart_with(
        &format!("metadata_snapshots_dir = {copies:?}"),
        &format!(
            "[admin]\napi_bind_addr = \"127.0.0.1:0\"\nadmin_token_file = {:?}",
            dir.path().join(plan::ADMIN_TOKEN)
        ),
    );
    for n in 0..4 {
        assert_eq!(signed::put(&daemon, &format!("kept-{n}"), &object_content(n)).status, 200);
    }
    let response = call_ok(&daemon, "POST CreateMetadataSnapshot?node=self", None);
    let snapshot = copies.join(single_node_result(&response)["snapshot"].as_str().expect("a name"));
    daemon.kill();
    fs::remove_dir_all(dir.path().join(plan::META_DIR)).expect("removed");

    let home = dir.path().display().to_string();
    let from = snapshot.display().to_string();
    let restored = run_to_exit(binary, &["restore", "--dir", &home, "--from", &from]);
    assert!(restored.status.success(), "{restored:?}");
    let text = expect_exit(binary, &quickstart.iter().map(String::as_str).collect::<Vec<_>>(), 1);
    assert!(text.contains("whose key this node lacks") && text.contains("--adopt-data"), "{text}");
    let adopting = [&quickstart[..], &["--adopt-data".to_owned()]].concat();
    for args in [adopting, quickstart] {
        let mut daemon = Daemon::launch(binary, dir.clone(), args);
        // The sync after a start is the job that could hold back or remove rows.
        let began = Instant::now();
        while call_ok(&daemon, "GET GetClusterStatus", None)["copying"]["complete"] != true {
            assert!(began.elapsed() < Duration::from_mins(2), "{}", daemon.output());
            thread::sleep(Duration::from_millis(100));
        }
        for n in 0..4 {
            let response = signed::get(&daemon, &format!("kept-{n}"));
            assert!(response.body == object_content(n), "kept-{n}: {}", daemon.output());
        }
        assert_eq!(signed::put(&daemon, "after", &object_content(5)).status, 200);
        daemon.kill();
    }
}

/// The arguments of the documented command that restores a snapshot.
fn documented_restore_args(dir: &str, snapshot: &str) -> Vec<String> {
    let page = include_str!("../../../../core/docs/undo.md");
    let line = page.lines().find(|line| line.starts_with("mewsd restore --from "));
    let (command, _comment) = line.and_then(|line| line.split_once('#')).expect("the command");
    let words = command.split_whitespace().skip(1).map(|word| word.replace("SNAPSHOT", snapshot));
    words.chain(["--dir".to_owned(), dir.to_owned()]).collect()
}

/// Automatic snapshots follow the configuration file. An earlier setting determines how many are
/// kept.
fn automatic_snapshots_follow_the_configuration(binary: &Path) {
    let daemon = &mut Daemon::start(binary);
    keep_one_snapshot(daemon);
    let copies = daemon.dir().join("copies");
    let options = format!(
        r#"
        metadata_auto_snapshot_interval = "10s"
        metadata_snapshots_dir = "{}"
        "#,
        copies.display()
    );
    let config = daemon.restart_with(&options, "");
    assert_eq!(signed::put(daemon, "in-both", b"of before").status, 200);
    // The next snapshot replaces the first.
    let first = wait_for_single_snapshot(&copies, None);
    let second = wait_for_single_snapshot(&copies, Some(&first));
    assert_eq!(signed::put(daemon, "in-none", b"of after").status, 200);
    daemon.kill();
    let config = config.display().to_string();
    let restored = run_to_exit(binary, &["restore", "--config", &config, "--from", &second]);
    assert!(restored.status.success(), "{restored:?}");
    daemon.start_again();
    assert_eq!(signed::get(daemon, "in-both").body, b"of before");
    assert_eq!(signed::get(daemon, "in-none").status, 404);
}

/// Waits until there is a single snapshot, other than `other`.
fn wait_for_single_snapshot(dir: &Path, other: Option<&str>) -> String {
    let began = Instant::now();
    loop {
        if let [name] = &list_snapshots(dir)[..]
            && other != Some(name)
        {
            return name.clone();
        }
        assert!(began.elapsed() < Duration::from_mins(1), "{:?}", list_snapshots(dir));
        thread::sleep(Duration::from_millis(100));
    }
}

/// Makes a snapshot during writes and deletions. Returns its name.
fn snapshot_under_load(daemon: &Daemon) -> String {
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for writer in 0..3 {
            let stop = &stop;
            scope.spawn(move || {
                for n in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let key = format!("load-{writer}-{}", n % 5);
                    assert_eq!(signed::put(daemon, &key, &object_content(n % 7)).status, 200);
                    if n % 3 == 0 {
                        assert_eq!(signed::send(daemon, "DELETE", &key, b"").status, 204);
                    }
                }
            });
        }
        let response = call_ok(daemon, "POST CreateMetadataSnapshot?node=self", None);
        stop.store(true, Ordering::Relaxed);
        single_node_result(&response)["snapshot"].as_str().expect("a name").to_owned()
    })
}

/// The complete snapshots in a directory, if it exists.
fn list_snapshots(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten();
    let names = entries.map(|entry| entry.expect("an entry").file_name());
    let mut names: Vec<String> = names.map(|name| name.to_string_lossy().into_owned()).collect();
    names.retain(|name| name != plan::SNAPSHOT_PARTIAL);
    names.sort_unstable();
    names
}

fn only_the_newest_snapshots_are_kept(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let take = || {
        let response = call_ok(daemon, "POST CreateMetadataSnapshot", None);
        single_node_result(&response)["snapshot"].as_str().expect("a name").to_owned()
    };
    let created = [take(), take(), take()];
    let snapshots = || list_snapshots(&daemon.dir().join("meta/snapshots"));
    assert_eq!(snapshots(), created[1..], "two, if nothing was said");
    keep_one_snapshot(daemon);
    assert_eq!(snapshots(), created[2..]);
}

/// The manual's section on erasing relies on this.
fn a_small_object_is_only_in_snapshots_from_before_its_deletion(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let secret = b"the combination of the safe is 7-41-93";
    let take = || {
        let response = call_ok(daemon, "POST CreateMetadataSnapshot", None);
        let name = single_node_result(&response)["snapshot"].as_str().expect("a name").to_owned();
        daemon.dir().join("meta/snapshots").join(name)
    };
    assert_eq!(signed::put(daemon, "secret", secret).status, 200);
    let before = take();
    assert_eq!(signed::send(daemon, "DELETE", "secret", b"").status, 204);
    let after = take();
    assert!(contains_bytes(&before, secret));
    assert!(!contains_bytes(&after, secret));
}

/// Whether this file, or any file below this directory, has these bytes.
fn contains_bytes(path: &Path, wanted: &[u8]) -> bool {
    if path.is_dir() {
        let mut entries = fs::read_dir(path).expect("a directory");
        return entries.any(|entry| contains_bytes(&entry.expect("an entry").path(), wanted));
    }
    fs::read(path).expect("a file").windows(wanted.len()).any(|bytes| bytes == wanted)
}

fn keep_one_snapshot(daemon: &Daemon) {
    let body = json!({ "variable": "metadata-snapshots-kept", "value": "1" });
    call_ok(daemon, "POST SetWorkerVariable", Some(body));
}
