//! Risks of data loss are refused or reported: a lost journal, a removed disk, a missing encryption
//! key.

use std::{
    cell::Cell,
    fs,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

use super::{CliRunner, terminal::converse};
use crate::{programs, signed};

test_both_daemons! {
    status_reports_data_loss_until_it_is_confirmed,
    disk_errors_survive_restarts_until_they_are_cleared,
    a_single_node_keeps_no_old_data,
    #[ignore = "left to .ci/run"]
    data_dir_with_the_only_copies_cannot_be_removed_before_rebalance,
    #[ignore = "left to .ci/run"]
    an_old_encryption_key_is_needed_until_its_objects_are_rewritten,
    a_single_node_deletes_versions_under_object_lock_right_after_a_restart,
}

static BODY: [u8; 20_000] = [7; 20_000];
const ADMIN_SECTION: &str = "[admin]\napi_bind_addr = \"127.0.0.1:0\"";

impl CliRunner {
    /// Waits until the output of a command is as expected. A job collects what it shows every few
    /// seconds.
    fn wait_for_output(&self, args: &[&str], is_expected: impl Fn(&str) -> bool) {
        let end = Instant::now() + Duration::from_mins(2);
        loop {
            let text = self.run_ok(args);
            if is_expected(&text) {
                return;
            }
            assert!(Instant::now() < end, "mews {args:?} still says:\n{text}");
            thread::sleep(Duration::from_millis(200));
        }
    }

    /// Sends a request with these headers, which must succeed. Returns the ID of the version, if
    /// any.
    fn send_ok(
        &self,
        method: &str,
        key: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Option<String> {
        let mut session = signed::SignedSession::open(&self.daemon).expect("a connection");
        let response =
            session.send(method, key, headers, body, Duration::from_secs(20)).expect("an answer");
        assert_eq!(response.status / 100, 2, "{}", String::from_utf8_lossy(&response.body));
        response.header("x-amz-version-id").map(str::to_owned)
    }
}

fn status_reports_data_loss_until_it_is_confirmed(binary: &Path) {
    let cli = &mut CliRunner::start(binary);
    cli.expect(&["node", "confirm", "loss"], "knows of no loss");
    assert_eq!(signed::put(&cli.daemon, "k", b"x").status, 200);
    cli.daemon.kill();
    fs::remove_file(cli.daemon.dir().join("meta/journal")).expect("a killed daemon leaves it");
    cli.daemon.start_again();
    cli.daemon.restart();
    cli.wait_for_output(&["status", "--verbose"], |text| text.contains("Data loss at "));
    assert_eq!(cli.json(&["health"])["status"], "degraded");
    cli.expect(&["node", "confirm", "loss"], "no longer reports the loss");
    assert_eq!(cli.json(&["health"])["status"], "healthy");
    cli.expect(&["node", "confirm", "clock"], "trusts its clock");
    cli.expect(&["node", "held"], "No node that has answered holds anything back.");
    cli.expect_err(&["node", "confirm", "deletion"], 2, "add --yes to confirm");
    cli.expect(&["node", "confirm", "deletion", "--yes"], "deleted now: 0.");
    cli.expect_err(&["node", "confirm", "all"], 2, "available: clock, loss, deletion");
}

#[test]
#[ignore = "left to .ci/run"]
fn fix_heals_lost_objects_from_a_backup_and_asks_again() {
    let cli = &mut CliRunner::start(&programs::mewsd());
    let backup = tempfile::tempdir().unwrap();
    assert_eq!(signed::put(&cli.daemon, "k", &BODY).status, 200);
    cli.run_ok(&["backup", backup.path().join("mews").to_str().unwrap()]);
    // Afterwards, neither the journal nor a cache has the block.
    cli.daemon.restart();
    assert_eq!(signed::put(&cli.daemon, "late", b"x").status, 200);
    cli.daemon.kill();
    fs::remove_file(cli.daemon.dir().join("meta/journal")).unwrap();
    let blocks = cli.daemon.dir().join("data/blocks");
    let removal = Command::new("find").arg(blocks).args(["-type", "f", "-delete"]).status();
    assert!(removal.unwrap().success());
    cli.daemon.start_again();
    cli.wait_for_output(&["status", "--verbose"], |text| text.contains("Data loss at "));

    let offers = Cell::new(0);
    let (code, shown) = converse(cli, &["fix"], |shown| {
        if shown.ends_with("[y/N] ") {
            return Some("y".to_owned());
        }
        shown.ends_with("decide later: ").then(|| {
            let is_offer = shown.contains("Restore the lost objects from the backup");
            offers.set(offers.get() + u32::from(is_offer));
            if is_offer && offers.get() == 1 { "1" } else { "" }.to_owned()
        })
    });
    assert!(code == Some(1) && offers.get() >= 2, "{shown}");
    assert!(
        shown.contains("Healed 1 lost object.") && shown.contains("Comparing the backup"),
        "{shown}"
    );
    assert!(signed::get(&cli.daemon, "k").body == BODY);
}

fn disk_errors_survive_restarts_until_they_are_cleared(binary: &Path) {
    let cli = &mut CliRunner::start(binary);
    assert_eq!(signed::put(&cli.daemon, "k", &BODY).status, 200);
    // Afterwards, neither the journal nor a cache has the block.
    cli.daemon.restart();
    let find_entry =
        |dir| fs::read_dir(dir).expect("a folder").flatten().next().expect("an entry").path();
    let block = find_entry(find_entry(cli.daemon.dir().join("data/blocks")));
    let sound = fs::read(&block).expect("a block");
    fs::write(&block, vec![0; sound.len()]).expect("a write");
    cli.run_ok(&["repair", "scrub", "start"]);
    let has_errors = |text: &str| text.contains("may be damaged");
    cli.wait_for_output(&["disk", "list"], has_errors);
    fs::write(&block, sound).expect("a write");
    cli.expect_err(&["disk", "clear", "/other"], 1, "no directory `/other`");
    let meta = cli.daemon.dir().join("meta").display().to_string();
    cli.expect(&["disk", "clear", &meta], "Cleared");
    cli.daemon.restart();
    cli.wait_for_output(&["status", "--verbose"], has_errors);
    cli.expect(&["disk", "clear"], "Cleared");
    assert!(!has_errors(&cli.run_ok(&["status", "--verbose"])));
}

fn a_single_node_keeps_no_old_data(binary: &Path) {
    let cli = CliRunner::start(binary);
    for body in [&BODY[..], &BODY[1..]] {
        assert_eq!(signed::put(&cli.daemon, "k", body).status, 200);
    }
    cli.expect(&["kept", "list"], "No object is kept.");
    cli.expect(&["kept", "restore"], "No object is left to restore.");
    cli.expect_err(&["kept", "discard"], 2, "add --yes to confirm");
    cli.run_ok(&["kept", "discard", "--yes"]);
    assert_eq!(signed::get(&cli.daemon, "k").body, BODY[1..]);
}

fn data_dir_with_the_only_copies_cannot_be_removed_before_rebalance(binary: &Path) {
    let cli = &mut CliRunner::start(binary);
    assert_eq!(signed::put(&cli.daemon, "k", &BODY).status, 200);
    let config = cli.daemon.restart_with("", ADMIN_SECTION);
    let [old, new] = ["data", "new"].map(|name| cli.daemon.dir().join(name));
    fs::create_dir(&new).and_then(|()| fs::write(new.join("mews-marker"), "")).expect("a new disk");
    let text = fs::read_to_string(&config).expect("a file");
    let set_dirs = |dirs: String| {
        fs::write(&config, text.replace(&format!("{old:?}"), &dirs)).expect("a file")
    };

    cli.daemon.terminate();
    set_dirs(format!("{new:?}"));
    let (has_started, output) = cli.daemon.start_second_instance();
    assert!(!has_started && output.contains("there is no other copy"), "{output}");

    set_dirs(format!(
        "[{{ path = {new:?}, capacity = \"1G\" }}, {{ path = {old:?}, read_only = true }}]"
    ));
    cli.daemon.start_again();
    cli.expect(&["repair", "rebalance", "--wait"], "Repair complete.");
    set_dirs(format!("{new:?}"));
    cli.daemon.restart();
    assert!(signed::get(&cli.daemon, "k").body == BODY);
}

fn an_old_encryption_key_is_needed_until_its_objects_are_rewritten(binary: &Path) {
    let cli = &mut CliRunner::start(binary);
    cli.send_ok("PUT", "secret", &[("x-amz-server-side-encryption", "AES256")], &BODY);
    cli.expect(&["encryption", "list"], "No object needs an old key.");
    let [file, away] = ["meta/encryption_key", "away"].map(|name| cli.daemon.dir().join(name));
    fs::rename(&file, &away).expect("quickstart has made a key");
    let option =
        format!("allow_world_readable_secrets = true\nencryption_key = \"{}\"", "ab".repeat(32));
    cli.daemon.restart_with(&option, ADMIN_SECTION);
    cli.wait_for_output(&["status", "--verbose"], |text| {
        text.contains("cannot read encrypted objects that need the key")
    });
    assert!(!cli.output(&["health"]).status.success());
    cli.run_ok(&["health", "--serving"]);
    cli.expect_err(&["encryption", "rewrite"], 1, "/secret");

    fs::rename(&away, &file).expect("it is back");
    cli.daemon.restart();
    cli.expect(&["encryption", "list"], "secret");
    cli.expect(&["encryption", "rewrite"], "No object needs an old key.");
    cli.wait_for_output(&["encryption", "status", "--json"], |text| {
        let keys: Vec<Value> = serde_json::from_str(text).expect("a list");
        keys.len() == 2 && keys.iter().all(|key| key["inUse"] == key["encrypts"])
    });
    fs::remove_file(&file).expect("it is there");
    cli.daemon.restart();
    assert!(signed::get(&cli.daemon, "secret").body == BODY);
    cli.run_ok(&["health"]);
}

fn a_single_node_deletes_versions_under_object_lock_right_after_a_restart(binary: &Path) {
    let cli = &mut CliRunner::start(binary);
    let configure = |name: &str, document: &str| {
        let digest = mews_core::domain::digest::compute_checksum(
            mews_core::checksum::Algorithm::Crc32,
            document.as_bytes(),
        );
        cli.send_ok(
            "PUT",
            name,
            &[("x-amz-checksum-crc32", &digest.to_base64(None))],
            document.as_bytes(),
        )
    };
    configure(
        "?versioning=",
        "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
    );
    configure(
        "?object-lock=",
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></\
         ObjectLockConfiguration>",
    );
    let version = cli.send_ok("PUT", "k", &[], b"x").expect("a version");
    cli.daemon.restart();
    cli.send_ok("DELETE", &format!("k?versionId={version}"), &[], b"");

    let checksum = ("x-amz-checksum-crc32", "AAAAAA==");
    cli.send_ok("PUT", "held", &[("x-amz-object-lock-legal-hold", "ON"), checksum], b"");
    for key in ["held", "unlocked", "unlocked"] {
        cli.send_ok("PUT", key, &[], b"new");
    }
    let list_versions = || signed::send(&cli.daemon, "GET", "?versions=", b"").body;
    let before = list_versions();
    let force = ["bucket", "delete", crate::daemon::BUCKET, "--force", "--yes"];
    cli.expect_err(&force, 1, "cannot empty the bucket: held: ");
    assert_eq!(signed::get(&cli.daemon, "held").body, b"new");
    assert!(list_versions() == before, "a refused command deletes nothing");
}
