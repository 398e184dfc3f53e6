//! Risks of data loss are refused or reported: a lost journal, a removed disk, a missing encryption key.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

use super::Keeper;
use crate::signed;

test_both_daemons! {
    a_known_loss_is_shown_until_it_is_confirmed,
    a_disk_with_the_only_copies_is_needed_until_it_is_emptied,
    an_old_encryption_key_is_needed_until_its_objects_are_rewritten,
    a_single_node_deletes_versions_under_object_lock_right_after_a_restart,
}

static BODY: [u8; 20_000] = [7; 20_000];
const ADMIN: &str = "[admin]\napi_bind_addr = \"127.0.0.1:0\"";

impl Keeper {
    /// Waits until the output of a command is as expected. A job collects what it shows every few seconds.
    fn await_output(&self, words: &[&str], is_expected: impl Fn(&str) -> bool) {
        let end = Instant::now() + Duration::from_secs(120);
        loop {
            let text = self.says(words);
            if is_expected(&text) {
                return;
            }
            assert!(Instant::now() < end, "mews {words:?} still says:\n{text}");
            thread::sleep(Duration::from_millis(200));
        }
    }

    /// Sends a request with these headers, which must succeed. Returns the ID of the version, if any.
    fn send_ok(
        &self,
        method: &str,
        key: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Option<String> {
        let mut session = signed::Session::open(&self.daemon).expect("a connection");
        let response =
            session.ask(method, key, headers, body, Duration::from_secs(20)).expect("an answer");
        assert_eq!(response.status / 100, 2, "{}", String::from_utf8_lossy(&response.body));
        response.header("x-amz-version-id").map(str::to_owned)
    }
}

fn a_known_loss_is_shown_until_it_is_confirmed(binary: &Path) {
    let keeper = &mut Keeper::start(binary);
    keeper.hears(&["node", "confirm", "loss"], "knows of no loss");
    assert_eq!(signed::put(&keeper.daemon, "k", b"x").status, 200);
    keeper.daemon.kill();
    fs::remove_file(keeper.daemon.dir().join("meta/journal")).expect("a killed daemon leaves it");
    keeper.daemon.start_again();
    keeper.daemon.restart();
    keeper.await_output(&["status"], |text| text.contains("Data loss at "));
    assert_eq!(keeper.json(&["health"])["status"], "degraded");
    keeper.hears(&["node", "confirm", "loss"], "no longer reports the loss");
    assert_eq!(keeper.json(&["health"])["status"], "healthy");
    keeper.hears(&["node", "confirm", "clock"], "trusts its clock");
    keeper.is_refused(&["node", "confirm", "deletion"], 2, "add --yes to confirm");
    keeper.hears(&["node", "confirm", "deletion", "--yes"], "deleted now: 0.");
    keeper.is_refused(&["node", "confirm", "all"], 2, "available: clock, loss, deletion");
}

fn a_disk_with_the_only_copies_is_needed_until_it_is_emptied(binary: &Path) {
    let keeper = &mut Keeper::start(binary);
    assert_eq!(signed::put(&keeper.daemon, "k", &BODY).status, 200);
    let config = keeper.daemon.restart_with("", ADMIN);
    let [old, new] = ["data", "new"].map(|name| keeper.daemon.dir().join(name));
    fs::create_dir(&new).and_then(|()| fs::write(new.join("mews-marker"), "")).expect("a new disk");
    let text = fs::read_to_string(&config).expect("a file");
    let set_dirs = |dirs: String| {
        fs::write(&config, text.replace(&format!("{old:?}"), &dirs)).expect("a file")
    };

    keeper.daemon.terminate();
    set_dirs(format!("{new:?}"));
    let (has_started, output) = keeper.daemon.second();
    assert!(!has_started && output.contains("there is no other copy"), "{output}");

    set_dirs(format!(
        "[{{ path = {new:?}, capacity = \"1G\" }}, {{ path = {old:?}, read_only = true }}]"
    ));
    keeper.daemon.start_again();
    keeper.hears(&["repair", "rebalance", "--wait"], "Repair complete.");
    set_dirs(format!("{new:?}"));
    keeper.daemon.restart();
    assert!(signed::get(&keeper.daemon, "k").body == BODY);
}

fn an_old_encryption_key_is_needed_until_its_objects_are_rewritten(binary: &Path) {
    let keeper = &mut Keeper::start(binary);
    keeper.send_ok("PUT", "secret", &[("x-amz-server-side-encryption", "AES256")], &BODY);
    keeper.hears(&["encryption", "list"], "No object needs an old key.");
    let [file, away] = ["meta/encryption_key", "away"].map(|name| keeper.daemon.dir().join(name));
    fs::rename(&file, &away).expect("quickstart has made a key");
    let option =
        format!("allow_world_readable_secrets = true\nencryption_key = \"{}\"", "ab".repeat(32));
    keeper.daemon.restart_with(&option, ADMIN);
    keeper.await_output(&["status"], |text| {
        text.contains("cannot read encrypted objects that need the key")
    });
    assert!(!keeper.output(&["health"]).status.success());
    keeper.says(&["health", "--serving"]);
    keeper.is_refused(&["encryption", "rewrite"], 1, "/secret");

    fs::rename(&away, &file).expect("it is back");
    keeper.daemon.restart();
    keeper.hears(&["encryption", "list"], "secret");
    keeper.hears(&["encryption", "rewrite"], "No object needs an old key.");
    keeper.await_output(&["encryption", "status", "--json"], |text| {
        let keys: Vec<Value> = serde_json::from_str(text).expect("a list");
        keys.len() == 2 && keys.iter().all(|key| key["inUse"] == key["encrypts"])
    });
    fs::remove_file(&file).expect("it is there");
    keeper.daemon.restart();
    assert!(signed::get(&keeper.daemon, "secret").body == BODY);
    keeper.says(&["health"]);
}

fn a_single_node_deletes_versions_under_object_lock_right_after_a_restart(binary: &Path) {
    let keeper = &mut Keeper::start(binary);
    let configure = |name: &str, document: &str| {
        let digest = mews_core::s3::digest::checksum(
            mews_core::checksum::Algorithm::Crc32,
            document.as_bytes(),
        );
        keeper.send_ok(
            "PUT",
            name,
            &[("x-amz-checksum-crc32", &digest.text(None))],
            document.as_bytes(),
        )
    };
    configure(
        "?versioning=",
        "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
    );
    configure(
        "?object-lock=",
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>",
    );
    let version = keeper.send_ok("PUT", "k", &[], b"x").expect("a version");
    keeper.daemon.restart();
    keeper.send_ok("DELETE", &format!("k?versionId={version}"), &[], b"");
}
