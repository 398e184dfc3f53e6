//! `mews backup` and `mews restore`, between daemons and real folders.

mod access;
mod advice;
mod continued;
mod cost;
mod damaged_row;
mod disks;
mod exclude;
mod last_copies;
mod lost;
mod pages;
pub(crate) mod random;
mod restore;
mod runs;
mod store;
mod unfinished;

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use random::proxy::Proxy;
use serde_json::Value;
pub(crate) use store::find_elements;
use store::{Bucket, dump_store};

use crate::{
    daemon::{BUCKET, Daemon},
    programs,
};

test_both_daemons! {
    #[ignore = "left to .ci/run"]
    a_folder_of_photos_equals_its_backup_and_survives_the_deletion_of_everything,
}

/// A daemon, and a place for its backup.
struct Site {
    daemon: Daemon,
    scratch: tempfile::TempDir,
}

impl Site {
    fn start() -> Self {
        Self::start_with(&programs::mewsd())
    }

    fn start_with(binary: &Path) -> Self {
        Self { daemon: Daemon::start(binary), scratch: tempfile::tempdir().expect("a folder") }
    }

    fn path(&self, name: &str) -> String {
        self.scratch.path().join(name).display().to_string()
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(self.daemon.mews());
        command.env_clear().arg("--dir").arg(self.daemon.dir()).args(args).stdin(Stdio::null());
        command
    }

    /// Runs `mews`, which must end with this code, and print `part`. Returns all that it has
    /// printed.
    fn expect(&self, args: &[&str], code: i32, part: &str) -> String {
        let output = self.command(args).output().expect("mews runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(
            output.status.code() == Some(code) && text.contains(part),
            "mews {args:?}: {:?}\n{text}",
            output.status
        );
        text
    }

    fn run_ok(&self, args: &[&str]) -> String {
        self.expect(args, 0, "")
    }

    fn json(&self, args: &[&str]) -> Value {
        let output = self.command(args).arg("--json").output().expect("mews runs");
        assert!(output.status.success(), "mews {args:?}: {output:?}");
        serde_json::from_slice(&output.stdout).expect("JSON")
    }

    fn bucket<'a>(&'a self, name: &'a str) -> Bucket<'a> {
        Bucket { daemon: &self.daemon, name }
    }

    /// Runs `mews`, and kills it when it sends a request with this method for the object `key`.
    fn interrupt_command(&self, args: &[&str], (method, key): (&str, &str)) {
        let mut proxy = Proxy::bind();
        let url = proxy.format_url();
        let mut command =
            self.command(&[&["--admin", &url], args, &["--connections", "1"]].concat());
        let mut child = command.stderr(Stdio::null()).spawn().expect("mews runs");
        loop {
            let request = proxy.take_request(&mut child).expect("the request for the object");
            if request.line.starts_with(method) && request.line.contains(key) {
                child.kill().expect("it is a child");
                break;
            }
            request.forward_to(self.daemon.admin());
        }
        child.wait().expect("it ends");
    }

    /// Creates a bucket that the default key owns.
    fn create_bucket<'a>(&'a self, name: &'a str) -> Bucket<'a> {
        self.run_ok(&["bucket", "create", name]);
        self.run_ok(&[
            "bucket",
            "allow",
            name,
            "--key",
            crate::daemon::ACCESS_KEY,
            "--read",
            "--write",
            "--owner",
        ]);
        self.bucket(name)
    }
}

fn assert_equal_folders(one: &str, other: &str) {
    let output = Command::new("diff").args(["-r", one, other]).output().expect("diff runs");
    assert!(output.status.success(), "{output:?}");
}

fn write_photos(dir: &str) {
    for (at, name) in
        ["2026/été 12:30.jpg", "2026/100%.JPG", "2026.txt", ".hidden", "a/b/c"].iter().enumerate()
    {
        let path = PathBuf::from(dir).join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
        fs::write(path, name.repeat(at * at * 10_000)).expect("a file");
    }
    fs::create_dir(PathBuf::from(dir).join("empty")).expect("a folder");
}

fn a_folder_of_photos_equals_its_backup_and_survives_the_deletion_of_everything(binary: &Path) {
    let site = Site::start_with(binary);
    let copy = site.path("backup/photos");
    let photos = site.path("photos");
    let backup = site.path("backup");
    write_photos(&photos);
    site.expect(&["restore", &photos], 2, "add --yes");
    site.expect(&["restore", &photos, "--yes"], 0, "Copied 6 objects");
    site.expect(&["restore", &photos, "--yes"], 0, "Copied 0 objects");
    site.expect(&["backup", &backup], 0, "The backup is complete: 6 objects");
    assert_equal_folders(&photos, &copy);
    assert_eq!(site.json(&["backup", &backup])["copiedBytes"], 0);

    site.run_ok(&["bucket", "delete", "photos", "--force", "--yes"]);
    site.expect(&["backup", &backup], 0, "kept for at least 30 days: 6 objects");
    assert!(!Path::new(&copy).exists());
    site.expect(&["restore", &backup, "--bucket", "photos", "--yes"], 1, "--at 2 --bucket photos");
    let runs = site.json(&["backup", "runs", &backup]);
    site.expect(
        &["restore", &backup, "--at", runs[1]["ended"].as_str().expect("a time"), "--yes"],
        0,
        "as of run 2",
    );
    assert_eq!(site.json(&["backup", &backup])["copiedBytes"], 0);
    assert_equal_folders(&photos, &copy);
    site.expect(&["backup", "verify", &backup], 0, "The backup is intact.");
}

#[test]
#[ignore = "left to .ci/run"]
fn changed_tags_acls_and_locks_are_noticed_without_a_transfer() {
    let site = Site::start();
    let target = Site::start();
    let bucket = site.create_bucket("locked");
    let backup = site.path("backup");
    bucket.enable_object_lock();
    bucket.put("a", b"content");
    site.run_ok(&["backup", &backup]);
    for (query, headers, body) in [
        (
            "tagging=",
            &[][..],
            "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>",
        ),
        ("acl=", &[("x-amz-acl", "public-read")], ""),
        ("legal-hold=", &[], "<LegalHold><Status>ON</Status></LegalHold>"),
    ] {
        bucket.send_ok("PUT", ("a", query), headers, body.as_bytes());
        let report = site.json(&["backup", &backup]);
        assert_eq!([&report["retired"], &report["copiedBytes"]], [1, 0], "{query}");
        target.run_ok(&["restore", &backup, "--yes", "--overwrite", "--allow-access"]);
        assert_eq!(dump_store(&target, &["locked"]), dump_store(&site, &["locked"]));
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn restore_overwrites_nothing_newer_unless_told() {
    let site = Site::start();
    let bucket = site.bucket(BUCKET);
    let backup = site.path("backup");
    ["docs/a", "docs/b", "other"].iter().for_each(|key| bucket.put(key, b"old"));
    site.run_ok(&["key", "create", "thief"]);
    site.run_ok(&["bucket", "allow", BUCKET, "--key", "thief", "--read"]);
    site.run_ok(&["bucket", "website", BUCKET, "--allow"]);
    site.run_ok(&["backup", &backup]);
    bucket.put("docs/a", b"new");
    ["docs/b", "other"].iter().for_each(|key| drop(bucket.send_ok("DELETE", (key, ""), &[], b"")));
    site.run_ok(&["bucket", "deny", BUCKET, "--key", "thief", "--read"]);
    site.run_ok(&["bucket", "website", BUCKET, "--deny"]);

    let prefix = ["restore", &backup, "--prefix", "docs/", "--yes"];
    site.expect(&prefix, 1, "newer in the cluster, not replaced: 1 object (docs/a)");
    assert_eq!(["docs/a", "docs/b", "other"].map(|key| bucket.get(key)), ["new", "old", "404"]);
    site.run_ok(&[&prefix[..], &["--overwrite"]].concat());
    assert_eq!(bucket.get("docs/a"), "old");
    let text =
        site.expect(&["restore", &backup, "--yes"], 1, "website as in the backup: only with");
    assert!(text.contains("(thief) to read: only with --allow-access"), "{text}");
    let info = site.json(&["bucket", "info", BUCKET]);
    assert_eq!(
        (&info["websiteAccess"], info["keys"].as_array().unwrap().len()),
        (&false.into(), 1)
    );
    site.run_ok(&["restore", &backup, "--to", "trial", "--yes"]);
    let info = site.json(&["bucket", "info", "trial"]);
    assert_eq!((&info["websiteAccess"], &info["objects"]), (&false.into(), &3.into()));
}

#[test]
fn copy_of_a_multipart_object_gets_its_etag_back_which_no_client_can_choose() {
    let site = Site::start();
    let target = Site::start();
    let bucket = site.bucket(BUCKET);
    let backup = site.path("backup");
    bucket.upload_parts("parts", &[], &[vec![1; 20_000], vec![2; 5]]);
    bucket.send_ok("PUT", ("copy", ""), &[("x-amz-copy-source", &format!("{BUCKET}/parts"))], b"");
    bucket.send_ok(
        "PUT",
        ("forged", ""),
        &[("x-mews-etag", &format!("{}-2", "0".repeat(32)))],
        b"",
    );
    site.run_ok(&["backup", &backup]);
    target.run_ok(&["restore", &backup, "--yes"]);
    let restored = dump_store(&target, &[BUCKET]);
    assert_eq!(restored, dump_store(&site, &[BUCKET]));
    assert_eq!(restored.iter().filter(|line| line.contains("-2\\\"")).count(), 2, "{restored:#?}");
}

#[test]
fn files_of_an_ordinary_folder_get_the_default_retention() {
    let site = Site::start();
    let bucket = site.bucket(BUCKET);
    let photos = site.path("photos");
    bucket.enable_object_lock();
    let rule =
        "<Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule>";
    bucket.configure(
        "object-lock",
        &format!(
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</\
             ObjectLockConfiguration>"
        ),
    );
    write_photos(&photos);
    site.expect(&["restore", &photos, "--to", BUCKET, "--yes"], 0, "Copied 6 objects");
    assert!(bucket.send_ok("GET", ("a/b/c", "retention="), &[], b"").contains("GOVERNANCE"));
}

#[test]
fn restore_undoes_delete_markers() {
    let site = Site::start();
    let bucket = site.bucket(BUCKET);
    let backup = site.path("backup");
    bucket.set_versioning("Enabled");
    bucket.put("a", b"content");
    site.run_ok(&["backup", &backup]);
    bucket.send_ok("DELETE", ("a", ""), &[], b"");
    site.run_ok(&["backup", &backup]);
    site.run_ok(&["restore", &backup, "--at", "1", "--yes"]);
    assert_eq!(bucket.get("a"), "content");
}

#[test]
fn restore_reverts_no_later_decision() {
    let site = Site::start();
    let bucket = site.bucket(BUCKET);
    let backup = site.path("backup");
    let tag = |value| {
        format!(
            "<Tagging><TagSet><Tag><Key>state</Key><Value>{value}</Value></Tag></TagSet></Tagging>"
        )
    };
    bucket.set_versioning("Enabled");
    ["tagged", "undeleted"].iter().for_each(|key| bucket.put(key, b"content"));
    bucket.send_ok("PUT", ("tagged", "tagging="), &[], tag("draft").as_bytes());
    bucket.send_ok("DELETE", ("undeleted", ""), &[], b"");
    site.run_ok(&["backup", &backup]);
    bucket.send_ok("PUT", ("tagged", "tagging="), &[], tag("final").as_bytes());
    let (key, marker, _) = bucket.list_versions().into_iter().find(|version| version.2).unwrap();
    bucket.send_ok("DELETE", (&key, &format!("versionId={marker}")), &[], b"");
    let before = dump_store(&site, &[BUCKET]);
    let text = site.expect(&["restore", &backup, "--yes"], 1, "not replaced: 1 object (undeleted)");
    assert!(text.contains("with other tags, locks or ACL in the cluster"), "{text}");
    assert_eq!(dump_store(&site, &[BUCKET]), before);
}

#[test]
fn restore_into_an_emptied_bucket_does_not_publish_it_again() {
    let site = Site::start();
    let bucket = site.bucket(BUCKET);
    let backup = site.path("backup");
    bucket.put("a", b"content");
    site.run_ok(&["bucket", "website", BUCKET, "--allow"]);
    site.run_ok(&["backup", &backup]);
    site.run_ok(&["bucket", "website", BUCKET, "--deny"]);
    bucket.send_ok("DELETE", ("a", ""), &[], b"");
    site.expect(&["restore", &backup, "--yes"], 1, "website as in the backup: only with");
    assert_eq!(bucket.get("a"), "content");
    assert_eq!(site.json(&["bucket", "info", BUCKET])["websiteAccess"], false);
}

#[test]
fn trial_restore_of_locked_objects_can_be_deleted() {
    let site = Site::start();
    let bucket = site.bucket(BUCKET);
    let backup = site.path("backup");
    bucket.enable_object_lock();
    bucket.send_ok("PUT", ("a", ""), &[("x-amz-object-lock-legal-hold", "ON")], b"content");
    site.run_ok(&["backup", &backup]);
    site.expect(&["restore", &backup, "--to", "trial", "--yes"], 0, "Copied 1 object");
    site.run_ok(&["bucket", "delete", "trial", "--force", "--yes"]);
}

#[test]
fn damaged_older_version_does_not_keep_the_current_one_from_being_restored() {
    let site = Site::start();
    let target = Site::start();
    let bucket = site.bucket(BUCKET);
    let backup = site.path("backup");
    bucket.set_versioning("Enabled");
    ["old", "new"].iter().for_each(|content| bucket.put("a", content.as_bytes()));
    site.run_ok(&["backup", &backup]);
    fs::remove_dir_all(site.path("backup/.mews/versions")).unwrap();
    target.expect(&["restore", &backup, "--yes"], 1, "a: an older version: cannot read");
    assert_eq!(target.bucket(BUCKET).get("a"), "new");
}

#[test]
#[ignore = "left to .ci/run"]
fn token_that_only_reads_backs_up_despite_a_policy_and_keys_need_more() {
    let site = Site::start();
    let target = Site::start();
    let bucket = site.create_bucket("closed");
    let backup = site.path("backup");
    bucket.put("a", b"content");
    let deny = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": ["s3:GetObject", "s3:PutObject"], "Resource": "arn:aws:s3:::closed/*"}}"#;
    bucket.send_ok("PUT", ("", "policy="), &[], deny.as_bytes());
    let created = site.json(&["token", "create", "backup", "--scope", "Backup"]);
    let token = created["secretToken"].as_str().unwrap();
    site.expect(&["backup", &backup, "--token", token], 0, "complete: 1 object");
    site.expect(&["backup", &backup, "--token", token, "--keys"], 1, "ListKeys and GetKeyInfo");
    site.expect(&["restore", &backup, "--token", token, "--yes"], 1, "403");
    target.expect(&["restore", &backup, "--keys", "--yes"], 1, "made without --keys");

    let secret = site.json(&["key", "create", "app"])["secretAccessKey"].clone();
    site.run_ok(&["backup", &backup, "--keys"]);
    let file = fs::metadata(site.path("backup/.mews/runs/000002.keys.json")).unwrap();
    assert_eq!(file.permissions().mode() & 0o777, 0o600);
    target.expect(&["restore", &backup, "--yes"], 0, "Copied 1 object");
    target.expect(&["key", "info", "app"], 1, "app");
    target.run_ok(&["restore", &backup, "--keys", "--allow-access", "--yes"]);
    assert_eq!(target.json(&["key", "info", "app", "--show-secret"])["secretAccessKey"], secret);
    assert_eq!(target.bucket("closed").get("a"), "403");
}

#[test]
fn encrypted_objects_need_consent_once_and_those_with_a_client_key_are_named() {
    let site = Site::start();
    let bucket = site.bucket(BUCKET);
    let backup = site.path("backup");
    bucket.send_ok("PUT", ("secret", ""), &[("x-amz-server-side-encryption", "AES256")], b"plain");
    site.expect(
        &["backup", &backup],
        1,
        "secret: encrypted (SSE-S3). To store such objects decrypted, add --yes",
    );
    site.run_ok(&["backup", &backup, "--yes"]);
    assert_eq!(fs::read(site.path(&format!("backup/{BUCKET}/secret"))).unwrap(), b"plain");
    let customer = [
        ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
        (
            "x-amz-server-side-encryption-customer-key",
            "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=",
        ),
        ("x-amz-server-side-encryption-customer-key-md5", "cLyPS3KoaSFGi/joRB3OUQ=="),
    ];
    bucket.send_ok("PUT", ("own\x1b", ""), &customer, b"plain");
    let text =
        site.expect(&["backup", &backup], 1, "own\\u{1b}: encrypted with a key of its client");
    assert!(!text.contains("SSE-S3"), "{text}");
    site.expect(&["backup", &backup, "--detailed-exit-code"], 3, "key of its client");
    site.expect(&["backup", "verify", &backup], 1, "intact, but incomplete");
    Site::start().expect(&["restore", &backup, "--yes"], 1, "the backup lacks it");
    site.run_ok(&["backup", &backup, "--exclude", "*/own?"]);
}

#[test]
fn unmounted_foreign_and_busy_targets_are_refused() {
    let site = Site::start();
    let other = Site::start();
    let backup = site.path("backup");
    site.run_ok(&["backup", &backup]);
    other.expect(&["backup", &backup], 1, "another store");
    let lock = fs::File::open(site.path("backup/.mews/lock")).unwrap();
    lock.lock_shared().unwrap();
    site.expect(&["backup", &backup], 1, "in use");
    drop(lock);
    fs::rename(&backup, site.path("unplugged")).unwrap();
    fs::create_dir(&backup).unwrap();
    site.expect(&["backup", &format!("{backup}/")], 1, "Check that its disk is mounted");
    site.expect(&["restore", &backup], 1, "Check that its disk is mounted");
    assert_eq!(fs::read_dir(&backup).unwrap().count(), 0);
    site.expect(&["backup", "list"], 0, "had a backup");
    site.run_ok(&["backup", &backup, "--new"]);
    other.run_ok(&["backup", &backup, "--adopt"]);
}

#[test]
#[ignore = "left to .ci/run"]
fn rot_is_found_without_the_cluster_and_never_restored() {
    let mut site = Site::start();
    let target = Site::start();
    let bucket = site.bucket(BUCKET);
    let backup = site.path("backup");
    bucket.put("whole", b"content");
    bucket.upload_parts("parts", &[], &[b"con".to_vec(), b"tent".to_vec()]);
    site.run_ok(&["backup", &backup]);
    for key in ["whole", "parts"] {
        fs::write(site.path(&format!("backup/{BUCKET}/{key}")), "c0ntent").unwrap();
    }
    site.daemon.kill();
    let text = site.expect(&["backup", "verify", &backup], 1, "--repair");
    assert_eq!(text.matches("does not match its checksum").count(), 2, "{text}");
    target.expect(&["restore", &backup, "--yes"], 1, "its file in the backup is damaged");
    assert_eq!(["whole", "parts"].map(|key| target.bucket(BUCKET).get(key)), ["404", "404"]);
    site.daemon.start_again();
    site.expect(&["backup", &backup, "--repair"], 0, "copied again: 2 objects");
    site.run_ok(&["backup", "verify", &backup]);
}

#[test]
fn repeated_backup_is_shown_and_missed_once_it_has_ended() {
    let site = Site::start();
    let backup = site.path("backup");
    let name = "nightly";
    let wait_until = |is_done: &dyn Fn() -> bool| {
        let began = Instant::now();
        while !is_done() {
            assert!(began.elapsed() < Duration::from_mins(2), "it did not happen");
            thread::sleep(Duration::from_millis(200));
        }
    };
    let mut command = site.command(&["backup", &backup, "--every", "1s", "--name", name]);
    let mut repeating = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    wait_until(&|| Path::new(&site.path("backup/.mews/runs/000003.json")).exists());
    repeating.kill().unwrap();
    repeating.wait().unwrap();
    wait_until(&|| site.json(&["backup", "list"])[0]["overdue"] == true);
    wait_until(&|| site.run_ok(&["status", "--verbose"]).contains("Check its schedule"));
    site.run_ok(&["backup", "forget", name]);
    wait_until(&|| !site.run_ok(&["status", "--verbose"]).contains(name));
}

#[test]
fn backup_of_format_1_is_restored_and_continued() {
    let site = Site::start();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/../backup-format-1");
    let backup = site.path("backup");
    assert!(Command::new("cp").args(["-r", sample, &backup]).status().unwrap().success());
    site.expect(&["backup", "verify", &backup], 0, "Read 3 files");
    site.expect(&["restore", &backup, "--bucket", "photos", "--yes"], 0, "Copied 4 objects");
    site.run_ok(&["bucket", "allow", "photos", "--key", crate::daemon::ACCESS_KEY, "--read"]);
    assert_eq!(
        ["2026/cat.txt", "gone"].map(|key| site.bucket("photos").get(key)),
        ["newer", "404"]
    );
    assert_eq!(site.json(&["backup", &backup, "--adopt"])["copiedBytes"], 0);
}

#[test]
fn rate_limits_the_transfer() {
    let site = Site::start();
    site.bucket(BUCKET).put("a", &[0; 500_000]);
    let began = Instant::now();
    site.run_ok(&["backup", &site.path("backup"), "--rate", "2Mbit"]);
    assert!(began.elapsed() > Duration::from_millis(1500));
}
