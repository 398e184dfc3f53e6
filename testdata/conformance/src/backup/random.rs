//! The property of backups: whatever the store has, and however runs are interrupted, a restore
//! gives an equal store.
//!
//! The modules add an owner and a world, who act between and during runs. [`checks`] has what must
//! hold then.
//!
//! A *story* is a sequence of their actions and of commands. A *chapter* is a few steps that put
//! one property at stake. One test plays each chapter by itself, with each kill at its worst
//! moment. A seed plays two chapters, inserts random steps, and varies the moments.
//!
//! The stories need neither root nor code in the programs. A proxy holds back a request of `mews`,
//! and preloaded libraries move the clock, fill the backup's disk and kill runs.
//!
//! They cover only a single node, and a backup disk that keeps letter case. Nobody acts during a
//! restore.

mod access;
mod backups;
mod chapters;
mod checks;
pub(crate) mod clock;
mod commands;
mod disk;
mod model;
mod node;
mod ordinary;
mod owner;
mod planted;
mod preload;
pub(crate) mod proxy;
mod restores;
mod routine;
mod run;
mod seeds;
mod story;
mod survey;
mod world;

use std::{
    assert_matches,
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use mews_golden::search;

use super::{
    Site,
    store::{Bucket, dump_store},
};
use crate::{
    programs,
    seeds::{Dice, read_seeds},
};

const BUCKETS: [&str; 4] = ["plain", "versioned", "suspended", "locked"];

const ODD_KEYS: [&str; 22] = [
    "a",
    "a/b",
    "a/",
    "a//b",
    "A",
    "A/b",
    "Readme",
    "README",
    "..",
    "../up",
    "./here",
    "/root",
    ".mews/lock",
    "dot.",
    "dot",
    "space ",
    "q?*:<>|\"\\",
    "tab\tand\nline",
    "é",
    "e\u{301}",
    "100%25+&=",
    "😀/x.jpg",
];

const OBJECT_HEADERS: [(&str, &str); 10] = [
    ("cache-control", "max-age=60"),
    ("content-disposition", "attachment; filename=\"é.txt\""),
    ("content-encoding", "gzip"),
    ("content-type", "text/html"),
    ("x-amz-acl", "public-read"),
    ("x-amz-meta-name", "Zoë"),
    ("x-amz-server-side-encryption", "AES256"),
    ("x-amz-storage-class", "STANDARD_IA"),
    ("x-amz-tagging", "k=v%20w&empty="),
    ("x-amz-website-redirect-location", "/elsewhere"),
];

const LOCK_HEADERS: [(&str, &str); 2] = [
    ("x-amz-object-lock-mode", "COMPLIANCE"),
    ("x-amz-object-lock-retain-until-date", "2099-01-01T00:00:00Z"),
];

/// Each with its bucket. They follow the first objects, some of which they would have refused or
/// changed.
const SETTINGS: [(&str, &str, &str); 7] = [
    (
        "plain",
        "cors",
        "<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod><AllowedOrigin>*</\
         AllowedOrigin></CORSRule></CORSConfiguration>",
    ),
    (
        "plain",
        "website",
        "<WebsiteConfiguration><IndexDocument><Suffix>start.html</Suffix></IndexDocument></\
         WebsiteConfiguration>",
    ),
    (
        "plain",
        "policy",
        r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::plain/a/*"}}"#,
    ),
    (
        "versioned",
        "tagging",
        "<Tagging><TagSet><Tag><Key>team</Key><Value>home</Value></Tag></TagSet></Tagging>",
    ),
    (
        "versioned",
        "lifecycle",
        "<LifecycleConfiguration><Rule><ID>old</ID><Filter/><Status>Enabled</Status><Expiration>\
         <Days>400</Days></Expiration></Rule></LifecycleConfiguration>",
    ),
    (
        "versioned",
        "publicAccessBlock",
        "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></\
         PublicAccessBlockConfiguration>",
    ),
    (
        "locked",
        "object-lock",
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
         <DefaultRetention><Mode>GOVERNANCE</Mode><Days>9</Days></DefaultRetention></Rule></\
         ObjectLockConfiguration>",
    ),
];

impl Dice {
    fn draw_key(&mut self) -> String {
        match ODD_KEYS.get(self.roll(ODD_KEYS.len() + 2)) {
            Some(key) => (*key).to_owned(),
            None => ["x".repeat(300), "/".repeat(600)][self.roll(2)].clone(),
        }
    }

    /// Empty, in its row, or in a block. Some are equal.
    fn draw_content(&mut self) -> Vec<u8> {
        vec![self.roll(4) as u8; [0, 5, 5, 900, 30_000][self.roll(5)]]
    }
}

/// Makes one random change. `is_configured` tells whether the [`SETTINGS`] are in force.
fn change_store(site: &Site, dice: &mut Dice, is_configured: bool) {
    let bucket = site.bucket(BUCKETS[dice.roll(BUCKETS.len())]);
    let key = dice.draw_key();
    let mut headers: Vec<_> = OBJECT_HEADERS.into_iter().filter(|_| dice.roll(4) == 0).collect();
    headers
        .retain(|(name, _)| *name != "x-amz-acl" || bucket.name != "versioned" || !is_configured);
    if bucket.name == "locked" && dice.roll(3) == 0 {
        headers.extend(LOCK_HEADERS);
    }
    match dice.roll(10) {
        0..4 => {
            let content = dice.draw_content();
            // Only a request with a body has the checksum that a lock needs.
            headers.retain(|it| !content.is_empty() || !LOCK_HEADERS.contains(it));
            let content =
                if bucket.name == "locked" && content.is_empty() { vec![0] } else { content };
            bucket.send_ok("PUT", (&key, ""), &headers, &content);
        }
        4 | 5 => {
            let algorithm = ["SHA256", "CRC32", "CRC64NVME"].get(dice.roll(5));
            headers.extend(algorithm.map(|name| ("x-amz-checksum-algorithm", *name)));
            let parts: Vec<_> = (0..=dice.roll(3)).map(|_| dice.draw_content()).collect();
            bucket.upload_parts(&key, &headers, &parts);
        }
        6 => drop(bucket.send_ok("DELETE", (&key, ""), &[], b"")),
        _ => change_version(bucket, dice, &headers),
    }
}

fn change_version(bucket: Bucket<'_>, dice: &mut Dice, headers: &[(&str, &str)]) {
    let versions = bucket.list_versions();
    let Some((key, id, is_marker)) = versions.get(dice.roll(versions.len().max(1))) else { return };
    let select = |attribute: &str| format!("{attribute}&versionId={id}");
    match dice.roll(4) {
        0 if !is_marker => {
            let tags = format!(
                "<Tagging><TagSet><Tag><Key>n</Key><Value>{}</Value></Tag></TagSet></Tagging>",
                dice.roll(9)
            );
            bucket.send_ok("PUT", (key, &select("tagging=")), &[], tags.as_bytes());
        }
        1 if !is_marker && bucket.name == "locked" => {
            let hold =
                format!("<LegalHold><Status>{}</Status></LegalHold>", ["ON", "OFF"][dice.roll(2)]);
            bucket.send_ok("PUT", (key, &select("legal-hold=")), &[], hold.as_bytes());
        }
        2 if !is_marker => {
            let encoded =
                percent_encoding::utf8_percent_encode(key, percent_encoding::NON_ALPHANUMERIC);
            let source = format!("/{}/{encoded}?versionId={id}", bucket.name);
            let copy = [("x-amz-copy-source", &*source), ("x-amz-metadata-directive", "REPLACE")];
            bucket.send_ok("PUT", (&dice.draw_key(), ""), &[headers, &copy].concat(), b"");
        }
        // A lock may refuse it.
        _ => {
            assert_matches!(bucket.send("DELETE", (key, &select("")), &[], b"").status, 204 | 403)
        }
    }
}

fn fill_store(site: &Site, dice: &mut Dice) {
    let [_, versioned, suspended, locked] = BUCKETS.map(|name| site.create_bucket(name));
    locked.enable_object_lock();
    (0..search::size(10, 30)).for_each(|_| change_store(site, dice, false));
    [versioned, suspended].iter().for_each(|bucket| bucket.set_versioning("Enabled"));
    (0..search::size(20, 120)).for_each(|_| change_store(site, dice, false));
    suspended.set_versioning("Suspended");
    SETTINGS
        .iter()
        .for_each(|(bucket, setting, document)| site.bucket(bucket).configure(setting, document));
    site.run_ok(&["bucket", "alias", "plain", "plain-too"]);
    site.run_ok(&["bucket", "public", "suspended", "--read", "--prefix", "a"]);
    site.run_ok(&["bucket", "set-quotas", "versioned", "--max-size", "1G"]);
}

/// Restores into an empty store, once interrupted.
fn assert_restores(backup: &str, options: &[&str], expected: &[String], dice: &mut Dice) {
    let target = Site::start();
    let restore = [&["restore", backup, "--allow-access", "--yes"], options].concat();
    kill_after(target.command(&restore), dice.roll(1500));
    target.run_ok(&restore);
    let found = dump_store(&target, &BUCKETS);
    let difference = found.iter().zip(expected).find(|(one, other)| one != other);
    assert!(
        found == expected,
        "{options:?}: {} and {} lines, such as {difference:#?}",
        found.len(),
        expected.len()
    );
    target.expect(&restore, 0, "Copied 0 objects");
}

fn kill_after(mut command: Command, millis: usize) {
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("mews runs");
    thread::sleep(Duration::from_millis(millis as u64));
    child.kill().expect("it is a child");
    child.wait().expect("it ends");
}

/// `disk` is an empty folder for the backup and the export.
pub fn check_seed(seed: u64, disk: &std::path::Path) {
    println!("seed {seed}");
    let [backup, export] =
        ["backup", "export"].map(|name| format!("{}/{name}-{seed}", disk.display()));
    let mut site = Site::start();
    let dice = &mut Dice(seed);
    let back_up = ["backup", &backup, "--yes"];
    fill_store(&site, dice);
    site.run_ok(&back_up);
    let first = dump_store(&site, &BUCKETS);

    let is_writing = AtomicBool::new(true);
    let mut writer_dice = Dice(!seed);
    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in (0..search::size(30, 400)).take_while(|_| is_writing.load(Ordering::Relaxed)) {
                change_store(&site, &mut writer_dice, true);
            }
        });
        (0..search::size(2, 8)).for_each(|_| kill_after(site.command(&back_up), dice.roll(400)));
        site.run_ok(&back_up);
        is_writing.store(false, Ordering::Relaxed);
    });
    site.run_ok(&back_up);
    assert_eq!(site.json(&back_up)["copiedBytes"], 0);
    site.run_ok(&["backup", "verify", &backup]);
    let last = dump_store(&site, &BUCKETS);
    assert_restores(&backup, &[], &last, dice);
    assert_restores(&backup, &["--at", "1"], &first, dice);

    site.daemon.kill();
    let mut command = Command::new(programs::mewsd());
    let output = command
        .args(["export", &export, "--yes", "--dir"])
        .arg(site.daemon.dir())
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{output:?}");
    assert_restores(&export, &[], &last, dice);
}

#[test]
#[ignore = "left to .ci/run"]
fn random_store_is_restored_exactly_from_its_backup_and_its_export() {
    check_seed(1, tempfile::tempdir().expect("a folder").path());
}

#[test]
#[ignore = "slow"]
fn further_random_stores_are_restored_exactly() {
    for seed in read_seeds("BACKUP_SEEDS").unwrap_or(2..4) {
        check_seed(seed, tempfile::tempdir().expect("a folder").path());
    }
}
