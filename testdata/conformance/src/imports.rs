//! `mews import`: from one daemon into another, interrupted and resumed.

mod access;
mod cutover;
mod deletions;
mod differences;
mod mock;
mod odd_source;
mod quotas;
mod requests;
mod stories;

use std::{
    path::Path,
    process::{Command, Output, Stdio},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::{
    daemon::{ACCESS_KEY, BUCKET, Daemon, SECRET_KEY},
    programs,
    signed::{self, BucketAccess},
};

/// More objects than are copied before the interruption.
const OBJECTS: usize = 100;

/// The least length of a part that another one follows.
const PART_SIZE_MIN: usize = 5 << 20;

test_both_daemons! {
    #[ignore = "left to .ci/run"]
    import_preview_changes_nothing,
    #[ignore = "left to .ci/run"]
    an_interrupted_import_continues,
    #[ignore = "left to .ci/run"]
    a_repeated_import_copies_only_differences,
    #[ignore = "left to .ci/run"]
    a_repeated_import_keeps_newer_objects,
}

struct ImportPair {
    source: Daemon,
    target: Daemon,
}

impl ImportPair {
    /// A filled source and an empty target.
    fn start(binary: &Path) -> Self {
        let stores = Self { source: Daemon::start(binary), target: Daemon::start(binary) };
        stores.fill_source();
        stores
    }

    /// Imports everything. Returns the summary.
    fn import_all(&self) -> Value {
        parse_summary(&self.import_garage(&["--yes", "--json"]).output().expect("it runs"))
    }

    fn command(&self, daemon: &Daemon, args: &[&str]) -> Command {
        let mut command = Command::new(programs::mews());
        command.env_clear().arg("--dir").arg(daemon.dir()).args(args).stdin(Stdio::null());
        command
    }

    /// Runs a command at the source.
    fn run_at_source(&self, args: &[&str]) {
        let output = self.command(&self.source, args).output().expect("it runs");
        assert!(output.status.success(), "{args:?}: {output:?}");
    }

    fn import_command(&self, args: &[&str]) -> Command {
        let mut command = self.command(&self.target, &["import"]);
        command.args(args).args(["--endpoint", &format!("http://{}", self.target.s3())]);
        command
    }

    fn import_garage(&self, args: &[&str]) -> Command {
        let admin = self.source.admin();
        let s3 = self.source.s3();
        let token =
            std::fs::read_to_string(self.source.dir().join("admin.token")).expect("a token");
        let mut command =
            self.import_command(&["garage", &format!("http://{admin}"), "--token", &token]);
        command.args(["--s3", &format!("http://{s3}")]).args(args);
        command
    }

    fn import_s3(&self, args: &[&str]) -> Output {
        let mut command = self.import_command(&["s3", &format!("http://{}", self.source.s3())]);
        command.args(["--access-key", ACCESS_KEY, "--secret-key", SECRET_KEY]).args(args);
        command.output().expect("it runs")
    }

    fn fill_source(&self) {
        self.run_at_source(&[
            "key",
            "import",
            "AKIAPHONE",
            "secret-of-the-phone",
            "--name",
            "phone",
        ]);
        self.run_at_source(&["bucket", "create", "photos"]);
        self.run_at_source(&[
            "bucket", "allow", "photos", "--key", "phone", "--read", "--write", "--owner",
        ]);
        for index in 0..OBJECTS {
            let body = format!("object {index}");
            assert_eq!(
                signed::put(&self.source, &format!("all/{index}"), body.as_bytes()).status,
                200
            );
        }
        let begun = PHONE_KEY.send(&self.source, "POST", "large?uploads=", b"");
        let text = String::from_utf8(begun.body).expect("text");
        let upload = text.split("UploadId>").nth(1).expect("an upload").trim_end_matches("</");
        let parts: String = [vec![1; PART_SIZE_MIN], vec![2; 10]]
            .iter()
            .zip(1..)
            .map(|(part, number)| {
                let target = format!("large?partNumber={number}&uploadId={upload}");
                let etag = PHONE_KEY.send(&self.source, "PUT", &target, part);
                let etag = etag.header("etag").expect("a tag").to_owned();
                format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
            })
            .collect();
        let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let target = format!("large?uploadId={upload}");
        let done = PHONE_KEY.send(&self.source, "POST", &target, document.as_bytes());
        assert_eq!(done.status, 200, "{done:?}");
    }
}

fn import_preview_changes_nothing(binary: &Path) {
    let stores = ImportPair::start(binary);
    let output = stores.import_garage(&["--diff"]).output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    for part in ["+ key AKIAPHONE (phone)", "+ bucket photos", "copy 100 objects", "copy 1 object,"]
    {
        assert!(text.contains(part), "`{part}` is missing:\n{text}");
    }
    assert_eq!(PHONE_KEY.send(&stores.target, "GET", "large", b"").status, 403);
    let output = stores.import_garage(&[]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(2), "without a confirmation: {output:?}");
}

#[test]
fn unreadable_keys_stop_no_bucket() {
    let [source, target] = [(); 2].map(|()| Daemon::start(programs::mewsd()));
    let stores = ImportPair { source, target };
    stores.run_at_source(&["bucket", "create", "photos"]);
    let args = ["--json", "token", "create", "t", "--scope", "ListKeys,ListBuckets,GetBucketInfo"];
    let created = parse_summary(&stores.command(&stores.source, &args).output().expect("it runs"));
    let token = created["secretToken"].as_str().expect("a token");
    std::fs::write(stores.source.dir().join("admin.token"), token).expect("written");
    let output = stores.import_garage(&["--yes", "--json"]).output().expect("it runs");
    assert!(parse_incomplete(&output)["omissions"].to_string().contains("cannot read key"));
    let info = stores.command(&stores.target, &["bucket", "info", "photos"]).output();
    assert!(info.expect("it runs").status.success());
}

#[test]
fn unreadable_bucket_can_be_selected_or_excluded() {
    let [source, target] = [(); 2].map(|()| Daemon::start(programs::mewsd()));
    let stores = ImportPair { source, target };
    let args = ["--json", "token", "create", "t", "--scope", "ListKeys,ListBuckets,GetKeyInfo"];
    let created = parse_summary(&stores.command(&stores.source, &args).output().expect("it runs"));
    let token = created["secretToken"].as_str().expect("a token");
    std::fs::write(stores.source.dir().join("admin.token"), token).expect("written");
    for (option, is_named) in [("--bucket", true), ("--exclude", false)] {
        let output = stores.import_garage(&["--diff", option, BUCKET]).output().expect("it runs");
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(text.contains("cannot read bucket"), is_named, "{output:?}");
    }
}

fn an_interrupted_import_continues(binary: &Path) {
    let stores = ImportPair::start(binary);
    let mut command = stores.import_garage(&["--yes", "--connections", "1"]);
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it runs");
    let began = Instant::now();
    // Listings are sorted, so `all/0` comes first.
    while signed::get(&stores.target, "all/0").status != 200 {
        assert!(began.elapsed() < Duration::from_mins(1), "nothing is copied");
        thread::sleep(Duration::from_millis(2));
    }
    child.kill().expect("the child is ours");
    child.wait().expect("the child can be waited for");
    let rest = stores.import_all();
    let copied = rest["objects"].as_u64().expect("a number");
    assert!((1..=OBJECTS as u64).contains(&copied), "{rest}");
    // Clients only change the endpoint.
    for key in ["all/0", "all/99"] {
        let [one, other] = [&stores.source, &stores.target].map(|it| signed::get(it, key));
        assert_eq!((other.status, &other.body), (200, &one.body), "{key}");
    }
    let [one, other] =
        [&stores.source, &stores.target].map(|it| PHONE_KEY.send(it, "GET", "large", b""));
    assert_eq!((other.status, other.body.len()), (200, PART_SIZE_MIN + 10));
    assert!(other.body == one.body && one.header("etag") == other.header("etag"));
    assert!(one.header("etag").is_some_and(|etag| etag.ends_with("-2\"")), "{:?}", one.headers);
}

fn a_repeated_import_copies_only_differences(binary: &Path) {
    let stores = ImportPair::start(binary);
    stores.import_all();
    assert_eq!(stores.import_all()["objects"], 0);
    assert_eq!(signed::put(&stores.source, "all/7", b"changed").status, 200);
    assert_eq!(signed::put(&stores.source, "new", b"new").status, 200);
    let found = parse_summary(&stores.import_s3(&["--bucket", BUCKET, "--yes", "--json"]));
    assert_eq!((&found["objects"], &found["failed"]), (&json!(2), &json!(0)), "{found}");
    assert_eq!(signed::get(&stores.target, "all/7").body, b"changed");
}

/// Somebody who repeats an import after the move must not lose what was written since.
fn a_repeated_import_keeps_newer_objects(binary: &Path) {
    let stores = ImportPair::start(binary);
    assert_eq!(signed::put(&stores.source, "new", b"new").status, 200);
    stores.import_all();
    assert_eq!(signed::put(&stores.target, "new", b"newer").status, 200);
    let found = parse_incomplete(&stores.import_s3(&["--bucket", BUCKET, "--yes", "--json"]));
    assert_eq!(found["objects"], 0, "{found}");
    assert_omitted(&found, &["newer in the cluster, not replaced: 1 object (new)"]);
    assert!(found.to_string().contains("--overwrite replaces"), "{found}");
    assert_eq!(signed::get(&stores.target, "new").body, b"newer");
    let overwrite = ["--bucket", BUCKET, "--yes", "--json", "--overwrite", "--after-cutover"];
    let found = parse_summary(&stores.import_s3(&overwrite));
    assert_eq!(found["objects"], 1, "{found}");
    assert_eq!(signed::get(&stores.target, "new").body, b"new");
}

/// The key that the source has and the target gets.
const PHONE_KEY: BucketAccess<'static> =
    BucketAccess { id: "AKIAPHONE", secret: "secret-of-the-phone", bucket: "photos" };

/// The result of an import.
fn parse_summary(output: &Output) -> Value {
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

/// The result of an import or a comparison that leaves a difference.
fn parse_incomplete(output: &Output) -> Value {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

/// Checks that the omissions are those that contain these texts.
fn assert_omitted(result: &Value, texts: &[&str]) {
    let omissions = result["omissions"].as_array().expect("a list");
    let is_named = |text: &&str| omissions.iter().any(|line| line.to_string().contains(text));
    assert!(omissions.len() == texts.len() && texts.iter().all(is_named), "{result:#}");
}
