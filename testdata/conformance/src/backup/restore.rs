//! The decisions of a restore: access, lost objects, and damage in the backup.

use std::{fs, process::Command};

use serde_json::json;

use super::Site;
use crate::daemon::{ACCESS_KEY, BUCKET};

fn flip_bit(path: &str) {
    let mut bytes = fs::read(path).expect("a file");
    bytes[30] ^= 1;
    fs::write(path, bytes).expect("a file");
}

pub(super) fn is_public(site: &Site, bucket: &str) -> bool {
    site.json(&["bucket", "info", bucket])["publicRead"]["enabled"] == true
}

#[test]
#[ignore = "left to .ci/run"]
fn restore_publishes_nothing_unless_told_and_names_it_then() {
    let site = Site::start();
    let backup = site.path("disk/mews");
    fs::create_dir(site.path("disk")).unwrap();
    let bucket = site.bucket(BUCKET);
    bucket.put("passport", b"private");
    let share = site.create_bucket("share");
    share.send_ok("PUT", ("flyer", ""), &[("x-amz-acl", "public-read")], b"flyer");
    site.run_ok(&["bucket", "public", "share", "--read"]);
    site.run_ok(&["backup", &backup]);
    bucket.send_ok("DELETE", ("passport", ""), &[], b"");
    share.send_ok("DELETE", ("flyer", ""), &[], b"");
    site.run_ok(&["bucket", "public", BUCKET, "--read"]);
    site.run_ok(&["bucket", "public", "share", "--off"]);
    site.run_ok(&["bucket", "alias", "share", "family"]);
    site.run_ok(&["bucket", "unalias", "share"]);

    let text = site.expect(&["restore", &backup, "--yes"], 1, "would become public");
    assert!(text.contains("the public ACL of 1 object (flyer)"), "{text}");
    assert_eq!([bucket.get("passport"), site.bucket("family").get("flyer")], ["404", "flyer"]);
    site.expect(&["bucket", "info", "share"], 1, "share");
    assert!(!is_public(&site, "family"));

    let told = ["restore", &backup, "--bucket", BUCKET, "--prefix", "pass", "--allow-access"];
    site.expect(&told, 2, "It makes public: 1 object in conformance");
    site.run_ok(&[&told[..], &["--yes"]].concat());
    assert_eq!(bucket.get("passport"), "private");

    let disk = site.path("disk");
    let wrong_path = ["restore", &disk, "--bucket", BUCKET, "--yes"];
    fs::write(site.path("disk/taxes"), "secret").unwrap();
    site.expect(&wrong_path, 1, "is no backup, but has one");
    fs::remove_dir_all(&backup).unwrap();
    site.expect(&wrong_path, 1, "would become public");
    assert_eq!(bucket.get("taxes"), "404");
    site.expect(&["restore", &disk, "--to", BUCKET, "--yes"], 0, "make public 1 object (taxes)");
}

#[test]
#[ignore = "left to .ci/run"]
fn new_store_gets_its_default_bucket_and_only_current_secrets() {
    let site = Site::start();
    let target = Site::start();
    let backup = site.path("backup");
    site.create_bucket("default").put("a", b"content");
    site.run_ok(&["bucket", "public", "default", "--read"]);
    site.run_ok(&["key", "create", "phone"]);
    site.run_ok(&["backup", &backup, "--keys"]);
    site.run_ok(&["key", "rotate", "phone"]);
    site.run_ok(&["backup", &backup, "--keys"]);
    target.create_bucket("default");
    target.expect(&["restore", &backup], 2, "It makes public: the bucket default");
    target.run_ok(&["restore", &backup, "--yes"]);
    assert!(is_public(&target, "default"));
    let aliases = &target.json(&["bucket", "info", "default"])["globalAliases"];
    assert_eq!(*aliases, serde_json::json!(["default"]));

    let keys = ["restore", &backup, "--keys", "--yes"];
    target.expect(&[&keys[..], &["--at", "1"]].concat(), 1, "changed or deleted before run 2");
    flip_bit(&site.path("backup/.mews/runs/000002.keys.json"));
    target.expect(&keys, 1, "access keys as of run 1");
    target.expect(&["key", "info", "phone"], 1, "phone");
    target.expect(&[&keys[..], &["--allow-access"]].concat(), 1, "keys.json is damaged");
    target.run_ok(&["key", "info", "phone"]);
}

#[test]
#[ignore = "left to .ci/run"]
fn restore_heals_lost_versions_in_place_and_writes_encrypted_objects_again() {
    let mut site = Site::start();
    let backup = site.path("backup");
    let content = |letter: u8| vec![letter; 20_000];
    let locked = site.create_bucket("locked");
    locked.enable_object_lock();
    locked.send_ok("PUT", ("a", ""), &[("x-amz-object-lock-legal-hold", "ON")], &content(b'a'));
    locked.upload_parts("a", &[], &[content(b'b'), content(b'c')]);
    let encrypted = [("x-amz-server-side-encryption", "AES256")];
    for bucket in [locked, site.bucket(BUCKET)] {
        bucket.send_ok("PUT", ("secret", ""), &encrypted, &content(b'd'));
    }
    let versions = locked.list_versions();
    site.run_ok(&["backup", &backup, "--yes"]);
    // The second start empties the journal, which has small blocks.
    site.daemon.terminate();
    site.daemon.start_again();
    site.daemon.terminate();
    let blocks = site.daemon.dir().join("data/blocks");
    let removal = Command::new("find").arg(blocks).args(["-type", "f", "-delete"]).status();
    assert!(removal.unwrap().success());
    site.daemon.start_again();

    site.expect(&["lost"], 1, "4 of 4");
    site.expect(&["restore", &backup, "--bucket", BUCKET, "--yes"], 0, "Healed 1 lost object.");
    site.expect(&["restore", &backup, "--lost", "--yes"], 0, "Healed 3 lost objects.");
    site.expect(&["worker", "info", "repair"], 0, "has only counted");
    site.expect(&["lost"], 0, "No object is lost");
    let locked = site.bucket("locked");
    let healed = locked.list_versions();
    assert_eq!((&healed[..2], healed.len()), (&versions[..2], 3));
    assert_eq!(locked.get("a").into_bytes(), [content(b'b'), content(b'c')].concat());
    assert_eq!(site.bucket(BUCKET).get("secret").into_bytes(), content(b'd'));
}

#[test]
#[ignore = "left to .ci/run"]
fn damaged_documents_cost_only_the_settings() {
    let site = Site::start();
    let backup = site.path("backup");
    let photos = site.create_bucket("photos");
    photos.set_versioning("Enabled");
    ["old", "new"].iter().for_each(|content| photos.put("b", content.as_bytes()));
    photos.put("a", b"first line of the catalog");
    site.run_ok(&["bucket", "public", "photos", "--read"]);
    site.run_ok(&["backup", &backup]);
    site.run_ok(&["bucket", "delete", "photos", "--force", "--yes"]);
    flip_bit(&site.path("backup/.mews/runs/000001.json"));
    site.expect(&["restore", &backup, "--allow-access", "--yes"], 0, "its second copy is sound");
    assert!(is_public(&site, "photos"));
    assert!(photos.list_versions().len() == 3, "the key has its permissions again");

    site.run_ok(&["bucket", "delete", "photos", "--force", "--yes"]);
    for file in ["backup.json", "last-run.json", "catalog/photos/000001.jsonl"] {
        flip_bit(&site.path(&format!("backup/.mews/{file}")));
    }
    site.expect(&["backup", "verify", &backup], 1, "last-run.json");
    site.expect(&["restore", &backup, "--yes"], 1, "Copied 2 objects");
    assert!(!is_public(&site, "photos"));
    site.run_ok(&["bucket", "allow", "photos", "--key", ACCESS_KEY, "--read"]);
    assert_eq!(["a", "b"].map(|key| photos.get(key)), ["404", "new"]);
}

#[test]
#[ignore = "left to .ci/run"]
fn earlier_run_and_repeated_restore_revive_no_withdrawn_access() {
    let site = Site::start();
    let backup = site.path("backup");
    let photos = site.create_bucket("photos");
    let withdraw = || {
        site.run_ok(&["bucket", "public", "photos", "--off"]);
        site.run_ok(&["bucket", "deny", "photos", "--key", ACCESS_KEY, "--read"]);
    };
    let assert_closed = || assert!(!is_public(&site, "photos") && photos.get("a") == "403");
    photos.put("a", b"content");
    site.run_ok(&["bucket", "public", "photos", "--read"]);
    site.run_ok(&["backup", &backup]);
    withdraw();
    site.run_ok(&["backup", &backup]);
    site.run_ok(&["bucket", "delete", "photos", "--force", "--yes"]);
    let restore = ["restore", &backup, "--at", "1", "--yes"];
    site.expect(&restore, 1, "public read access: only with --allow-access");
    assert_closed();
    site.run_ok(&[&restore[..], &["--allow-access"]].concat());
    assert!(is_public(&site, "photos"));

    // As after an interruption during the copies.
    let mark = "unfinished-restore-84a6dae49cf04812";
    site.run_ok(&["bucket", "alias", "photos", mark]);
    withdraw();
    site.expect(&restore, 1, "only with --allow-access");
    assert_closed();
    site.expect(&["bucket", "info", mark], 1, mark);

    // The backup does not know the new ID, so the question must name the twin.
    site.run_ok(&["bucket", "alias", "photos", "family"]);
    site.run_ok(&["bucket", "unalias", "photos"]);
    let twin = ["restore", &backup, "--at", "1", "--allow-access"];
    site.expect(&twin, 2, "public: the bucket photos");
}

#[test]
fn no_older_version_becomes_current_if_the_current_file_is_damaged_or_missing() {
    let site = Site::start();
    let target = Site::start();
    let backup = site.path("backup");
    let bucket = site.bucket(BUCKET);
    bucket.set_versioning("Enabled");
    for key in ["damaged", "missing", "sound"] {
        ["address", "redacted"].iter().for_each(|content| bucket.put(key, content.as_bytes()));
    }
    site.run_ok(&["backup", &backup]);
    fs::write(format!("{backup}/{BUCKET}/damaged"), "Redacted").unwrap();
    fs::remove_file(format!("{backup}/{BUCKET}/missing")).unwrap();
    target.expect(&["restore", &backup, "--yes"], 1, "its file in the backup is damaged");
    let contents = ["damaged", "missing", "sound"].map(|key| target.bucket(BUCKET).get(key));
    assert_eq!(contents, ["404", "404", "redacted"]);
}

#[test]
fn no_older_version_becomes_current_if_the_line_of_the_current_one_is_damaged() {
    let site = Site::start();
    let target = Site::start();
    let backup = site.path("backup");
    let bucket = site.bucket(BUCKET);
    bucket.set_versioning("Enabled");
    for key in ["a", "b", "c"] {
        ["address", "redacted"].iter().for_each(|content| bucket.put(key, content.as_bytes()));
    }
    site.run_ok(&["backup", &backup]);
    let catalog = format!("{backup}/.mews/catalog/{BUCKET}/000001.jsonl");
    let text = fs::read_to_string(&catalog).unwrap();
    let mut lines: Vec<_> = text.lines().collect();
    // The current version of `a`, and the older one of `c`.
    (lines[1], lines[4]) = ("rot", "rot");
    fs::write(&catalog, lines.join("\n")).unwrap();
    target.expect(&["restore", &backup, "--yes"], 1, "may have had its current version");
    let contents = ["a", "b", "c"].map(|key| target.bucket(BUCKET).get(key));
    assert_eq!(contents, ["404", "redacted", "redacted"]);
}

#[test]
fn upload_compares_contents_also_with_parts() {
    let site = Site::start();
    let bucket = site.bucket(BUCKET);
    let scans = site.path("scans");
    let upload = ["restore", &scans, "--to", BUCKET, "--overwrite", "--yes"];
    let write_old_file = |name: &str, content: &str| {
        let path = format!("{scans}/{name}");
        fs::write(&path, content).unwrap();
        let file = fs::File::options().write(true).open(path).unwrap();
        file.set_modified(std::time::UNIX_EPOCH).unwrap();
    };
    fs::create_dir(&scans).unwrap();
    bucket.upload_parts("parts", &[], &[b"bl".to_vec(), b"urre".to_vec(), b"d".to_vec()]);
    ["page", "parts"].iter().for_each(|name| write_old_file(name, "blurred"));
    site.expect(&upload, 0, "Copied 1 object");
    ["page", "parts"].iter().for_each(|name| write_old_file(name, "sharper"));
    site.expect(&upload, 0, "Copied 2 objects");
    assert_eq!(["page", "parts"].map(|key| bucket.get(key)), ["sharper", "sharper"]);
}

#[test]
#[ignore = "left to .ci/run"]
fn restore_of_only_objects_replaces_contents_and_gives_no_access() {
    let site = Site::start();
    let backup = site.path("backup");
    let bucket = site.create_bucket("documents");
    bucket.put("letter", b"original");
    site.run_ok(&["key", "create", "leaked"]);
    site.run_ok(&["bucket", "allow", "documents", "--key", "leaked", "--write"]);
    site.run_ok(&["bucket", "public", "documents", "--read"]);
    site.create_bucket("deleted").put("page", b"page");
    site.run_ok(&["bucket", "allow", "deleted", "--key", "leaked", "--write"]);
    site.run_ok(&["bucket", "public", "deleted", "--read"]);
    site.run_ok(&["backup", &backup]);
    bucket.put("letter", b"encrypted");
    site.run_ok(&["bucket", "delete", "deleted", "--force", "--yes"]);
    site.run_ok(&["bucket", "deny", "documents", "--key", "leaked", "--write"]);
    site.run_ok(&["bucket", "public", "documents", "--off"]);
    let may_write = |name: &str| {
        let info = site.json(&["bucket", "info", name]);
        let mut keys = info["keys"].as_array().unwrap().iter();
        keys.any(|key| key["name"] == "leaked" && key["permissions"]["write"] == true)
    };

    site.run_ok(&["restore", &backup, "--overwrite", "--objects-only", "--yes"]);
    assert_eq!(bucket.get("letter"), "original");
    for name in ["documents", "deleted"] {
        assert!(!may_write(name) && !is_public(&site, name), "{name}");
    }
    site.run_ok(&["bucket", "allow", "deleted", "--key", ACCESS_KEY, "--read"]);
    assert_eq!(site.bucket("deleted").get("page"), "page");

    site.run_ok(&["restore", &backup, "--allow-access", "--yes"]);
    assert!(may_write("documents") && is_public(&site, "documents"));
}

#[test]
#[ignore = "left to .ci/run"]
fn restore_of_only_objects_resets_the_acls_of_a_thief_and_reports_the_settings() {
    let site = Site::start();
    let backup = site.path("backup");
    let bucket = site.bucket(BUCKET);
    let set_acl = |key, acl| bucket.send_ok("PUT", (key, "acl="), &[("x-amz-acl", acl)], b"");
    let is_shared = |key| bucket.send_ok("GET", (key, "acl="), &[], b"").contains("AllUsers");
    let keys = ["passport", "flyer", "withdrawn"];
    keys.iter().for_each(|key| bucket.put(key, b"content"));
    set_acl("flyer", "public-read");
    set_acl("withdrawn", "public-read");
    site.run_ok(&["backup", &backup]);
    set_acl("passport", "public-read");
    set_acl("withdrawn", "private");

    site.expect(&["restore", &backup, "--objects-only", "--yes"], 1, "(passport)");
    let restore = ["restore", &backup, "--overwrite", "--objects-only", "--yes"];
    site.run_ok(&restore);
    assert_eq!(keys.map(is_shared), [false, true, false]);

    bucket.configure(
        "lifecycle",
        "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status>\
         <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>",
    );
    site.expect(&restore, 1, "lifecycle rules: changed since the backup");
}

#[test]
#[ignore = "left to .ci/run"]
fn restore_of_a_prefix_fails_if_the_catalog_has_lost_its_lines() {
    let site = Site::start();
    let backup = site.path("backup");
    for key in ["2025/a", "2026/a", "2026/b"] {
        site.bucket(BUCKET).put(key, b"photo");
    }
    site.run_ok(&["backup", &backup]);
    let catalog = format!("{backup}/.mews/catalog/{BUCKET}/000001.jsonl");
    let lines = fs::read_to_string(&catalog).unwrap();
    let restore = ["restore", &backup, "--bucket", BUCKET, "--prefix", "2026/", "--yes"];
    site.run_ok(&restore);
    // The remaining lines are sound, as after the loss of one of several files.
    fs::write(&catalog, lines.split_inclusive('\n').take(2).collect::<String>()).unwrap();
    site.expect(&restore, 1, "objects may be missing");
}

#[test]
#[ignore = "left to .ci/run"]
fn quota_of_the_creator_limits_other_keys_after_a_restore() {
    let old = Site::start();
    let backup = old.path("backup");
    let friend = old.json(&["key", "create", "friend"]);
    let alias = json!({ "accessKeyId": friend["accessKeyId"], "alias": "mine" });
    let request = json!({ "globalAlias": "family", "localAlias": alias });
    old.run_ok(&["json-api", "CreateBucket", &request.to_string()]);
    old.run_ok(&["bucket", "allow", "family", "--key", "friend", "--owner"]);
    old.run_ok(&["bucket", "allow", "family", "--key", ACCESS_KEY, "--read", "--write"]);
    old.bucket("family").put("cat", b"more than the quota");
    old.run_ok(&["key", "set-quotas", "friend", "--max-size", "10"]);
    old.run_ok(&["backup", &backup, "--keys"]);

    let new = Site::start();
    new.run_ok(&["restore", &backup, "--keys", "--yes"]);
    let family = new.bucket("family");
    assert_eq!(family.get("cat"), "more than the quota");
    let refusal = family.send("PUT", ("video", ""), &[], b"video");
    assert!(String::from_utf8_lossy(&refusal.body).contains("QuotaExceeded"));
}
