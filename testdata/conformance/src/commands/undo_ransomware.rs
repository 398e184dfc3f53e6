//! Attacks that overwrite objects. The operator uses only the commands that `mews undo` prints.

use std::time::UNIX_EPOCH;

use mews_core::{date, time::Timestamp};
use tempfile::TempDir;

use super::{
    CliRunner,
    terminal::converse,
    trust::wait_until,
    undo::find_command,
    undo_accidents::{delete_object, put_object},
    undo_menu::{run_menu, start_with_clock},
};
use crate::{
    backup::random::clock::Clock,
    daemon::{ACCESS_KEY, BUCKET},
    signed,
};

const DOCUMENTS: usize = 40;

/// The time that the attacker needs for one document.
const UPLOAD_SECONDS: u64 = 4;

fn list_keys() -> impl Iterator<Item = String> {
    (0..DOCUMENTS).map(|number| format!("doc/{number}"))
}

/// A node whose clock passes over the long steps of an attack.
struct Victim {
    cli: CliRunner,
    clock: Clock,
    elapsed_seconds: u64,
    _folder: TempDir,
}

impl Victim {
    fn start() -> Self {
        let (cli, clock, folder) = start_with_clock();
        Self { cli, clock, elapsed_seconds: 0, _folder: folder }
    }

    fn pass_seconds(&mut self, seconds: u64) {
        self.elapsed_seconds += seconds;
        self.clock.set_lead_seconds(self.elapsed_seconds);
    }

    /// A time after all changes. `0s` would go by the clock of `mews`, which is behind.
    fn format_time(&self) -> String {
        let now = self.clock.read_time().duration_since(UNIX_EPOCH).expect("it is past 1970");
        date::to_iso8601(Timestamp(0).after(now))
    }

    fn store_documents(&self) {
        list_keys().for_each(|key| put_object(&self.cli, &key, "original"));
    }

    fn encrypt_documents(&mut self) {
        for key in list_keys() {
            self.pass_seconds(UPLOAD_SECONDS);
            put_object(&self.cli, &key, "ciphertext");
        }
    }

    fn delete_documents(&self) {
        list_keys().for_each(|key| delete_object(&self.cli, &key));
        self.wait_for_history();
    }

    fn wait_for_history(&self) {
        let has_deletions = || self.cli.run_ok(&["history"]).contains("doc/");
        wait_until("the history has the deletions", has_deletions);
    }

    fn count_originals(&self, bucket: &str) -> usize {
        let access = signed::BucketAccess { bucket, ..signed::DEFAULT_ACCESS };
        let read = |key: &String| access.send(&self.cli.daemon, "GET", key, b"").body;
        list_keys().filter(|key| read(key) == b"original").count()
    }

    /// Runs the first command below this total, which must bring back all documents.
    fn follow_advice(&self, shown: &str, total: &str) {
        let command = find_command_below(shown, total);
        let output = self.cli.run_ok(&[&command[..], &["--yes"]].concat());
        assert_eq!(self.count_originals(BUCKET), DOCUMENTS, "{shown}\n{output}");
        assert!(!output.contains("replaced earlier ones"), "{output}");
    }
}

fn find_command_below<'a>(shown: &'a str, text: &str) -> Vec<&'a str> {
    let (_, rest) = shown.split_once(text).unwrap_or_else(|| panic!("no `{text}` in: {shown}"));
    find_command(rest, "undo").expect(shown)
}

#[test]
#[ignore = "left to .ci/run"]
fn plan_names_the_start_of_overwrites_that_began_before_its_period() {
    let victim = &mut Victim::start();
    victim.store_documents();
    victim.encrypt_documents();
    victim.delete_documents();
    let shown = run_menu(&victim.cli, &[], &["original", "y"], 0);
    let encrypted = DOCUMENTS - victim.count_originals(BUCKET);
    assert!((1..DOCUMENTS).contains(&encrypted), "{shown}");
    assert!(shown.contains(&format!("{encrypted} objects still have contents")), "{shown}");
    assert!(shown.contains("The contents as of ") && !shown.contains("original contents"));
    victim.follow_advice(&shown, &format!("{encrypted} objects will keep"));
}

#[test]
#[ignore = "left to .ci/run"]
fn plan_names_overwrites_that_ended_before_its_period() {
    let victim = &mut Victim::start();
    victim.store_documents();
    victim.encrypt_documents();
    victim.pass_seconds(120);
    victim.delete_documents();
    let shown = run_menu(&victim.cli, &[], &["y"], 0);
    assert_eq!(victim.count_originals(BUCKET), 0, "{shown}");
    assert!(shown.contains("For overwritten objects, run: mews undo"), "{shown}");
    victim.follow_advice(&shown, "40 objects will keep");
}

#[test]
#[ignore = "left to .ci/run"]
fn plan_names_overwrites_whose_old_versions_were_purged() {
    let victim = &mut Victim::start();
    victim.cli.run_ok(&["bucket", "versioning", BUCKET, "--enable"]);
    let mut versions = Vec::new();
    for key in list_keys() {
        let response = signed::put(&victim.cli.daemon, &key, b"original");
        let id = response.header("x-amz-version-id").expect("a version");
        versions.push(format!("{key}?versionId={id}"));
    }
    victim.encrypt_documents();
    victim.pass_seconds(120);
    versions.iter().for_each(|version| delete_object(&victim.cli, version));
    victim.wait_for_history();
    let shown = run_menu(&victim.cli, &[], &[], 0);
    assert!(!shown.contains("There is nothing to restore"), "{shown}");
    victim.follow_advice(&shown, "40 objects will keep");
}

#[test]
#[ignore = "left to .ci/run"]
fn empty_menu_leads_to_the_overwrites() {
    let victim = &mut Victim::start();
    victim.store_documents();
    victim.encrypt_documents();
    let (code, menu) = converse(&victim.cli, &["undo", BUCKET], |_| None);
    assert_eq!(code, Some(2), "{menu}");
    let dry_run = find_command_below(&menu, "For overwritten objects");
    victim.follow_advice(&victim.cli.run_ok(&dry_run), "40 objects will keep");
    victim.cli.expect(&dry_run, "No object will keep");
}

#[test]
#[ignore = "left to .ci/run"]
fn recreated_bucket_gets_a_command_with_a_new_name() {
    let victim = &mut Victim::start();
    victim.store_documents();
    victim.encrypt_documents();
    victim.pass_seconds(120);
    victim.delete_documents();
    let cli = &victim.cli;
    cli.run_ok(&["bucket", "delete", BUCKET, "--yes"]);
    let (code, shown) = converse(cli, &["undo", BUCKET, "--yes"], |shown| {
        let replies = [("which one? ", "1"), ("[y/N] ", "y")];
        let (_, reply) = replies.iter().find(|(question, _)| shown.ends_with(question))?;
        Some((*reply).to_owned())
    });
    assert_eq!(code, Some(0), "{shown}");
    let after_work = find_command_below(&shown, "40 objects still have");

    // The command of the plan was right only until the bucket was created again.
    let outdated = find_command_below(&shown, "40 objects will keep");
    let refusal = cli.output(&[&outdated[..], &["--yes"]].concat());
    let text = String::from_utf8_lossy(&refusal.stdout);
    assert!(refusal.status.code() == Some(1) && text.contains("use --to"), "{refusal:?}");
    assert_eq!(find_command_below(&text, "40 objects will keep"), after_work);

    cli.expect(&["undo", BUCKET, "--since", &victim.format_time(), "--dry-run"], "has recreated");

    let output = cli.run_ok(&[&after_work[..], &["--yes"]].concat());
    let new_bucket = after_work.last().expect("a name");
    assert!(new_bucket.starts_with(&format!("{BUCKET}-20")), "{shown}");
    cli.run_ok(&["bucket", "allow", new_bucket, "--key", ACCESS_KEY, "--read"]);
    assert_eq!(victim.count_originals(new_bucket), DOCUMENTS, "{output}");
}
