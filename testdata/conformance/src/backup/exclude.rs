//! `--exclude` in a backup and a restore.

use std::fs;

use serde_json::json;

use super::Site;

#[test]
fn folder_with_a_final_slash_is_neither_copied_nor_overwritten() {
    let site = Site::start();
    let docs = site.create_bucket("docs");
    site.run_ok(&["bucket", "alias", "docs", "papers"]);
    docs.put("private/diary", b"old");
    docs.put("public/page", b"old");
    let [part, whole] = ["part", "whole"].map(|name| site.path(name));
    let output = site.run_ok(&["backup", &part, "--exclude", "docs/private/"]);
    assert!(!output.contains("matches no"), "{output}");
    let is_copied = |key| fs::exists(format!("{part}/docs/{key}")).expect("a folder");
    assert_eq!(["private/diary", "public/page"].map(is_copied), [false, true]);

    site.run_ok(&["backup", &whole]);
    docs.put("private/diary", b"new");
    for pattern in ["docs/private/", "papers/private/"] {
        site.run_ok(&["restore", &whole, "--exclude", pattern, "--overwrite", "--yes"]);
        assert_eq!(docs.get("private/diary"), "new", "{pattern}");
    }
    let rename = ["--bucket", "docs", "--to", "trial", "--exclude", "docs/private/", "--yes"];
    site.expect(&[&["restore", &whole], &rename[..]].concat(), 0, "Copied 1 object");
}

#[test]
fn excluded_buckets_and_unused_patterns_are_named() {
    let site = Site::start();
    site.create_bucket("logs").put("today", b"x");
    let [part, whole] = ["part", "whole"].map(|name| site.path(name));
    site.run_ok(&["backup", &whole]);
    for command in [&["backup", &part][..], &["restore", &whole, "--yes"]] {
        let line = [command, &["--exclude", "log?", "--exclude", "s3://docs"]].concat();
        let output = site.expect(&line, 0, "--exclude leaves out the bucket logs");
        assert_eq!(output.matches(" matches no bucket").count(), 1, "{output}");
        assert!(output.contains("--exclude s3://docs matches no bucket"), "{output}");
    }
}

#[test]
fn pattern_matches_neither_a_part_of_an_id_nor_a_hidden_local_alias() {
    let site = Site::start();
    let alias = json!({
        "accessKeyId": crate::daemon::ACCESS_KEY, "alias": "cache", "allow": { "write": true },
    });
    let request = json!({ "localAlias": alias }).to_string();
    let id = site.json(&["json-api", "CreateBucket", &request])["id"].take();
    let id = id.as_str().expect("an ID");
    site.bucket("cache").put("thesis", b"the only copy");
    site.run_ok(&["bucket", "create", "cache"]);
    let backup = site.path("backup");
    for (pattern, objects) in [("cache", 1), (&format!("*{}*", &id[4..12]), 1), (id, 0)] {
        let report = site.json(&["backup", &backup, "--exclude", pattern]);
        assert_eq!(report["objects"], objects, "{pattern}");
    }
}

#[test]
fn pattern_that_fails_to_spare_its_folder_stops_only_a_command_that_overwrites() {
    let site = Site::start();
    let docs = site.create_bucket("docs");
    docs.put("2025-tax/", b"");
    docs.put("2025-tax/form", b"old");
    let backup = site.path("backup");
    site.run_ok(&["backup", &backup]);
    docs.put("2025-tax/form", b"new");
    let overwrite = ["restore", &backup, "--overwrite", "--yes", "--exclude"];
    for (pattern, cure) in [("docs/2025-*/", "docs/2025-*/*"), ("docs/2025-tax", "docs/2025-tax/*")]
    {
        let advice = format!("write '{cure}'");
        site.expect(&[&overwrite[..], &[pattern]].concat(), 2, &advice);
        site.run_ok(&[&overwrite[..], &[cure]].concat());
        assert_eq!(docs.get("2025-tax/form"), "new");
        site.expect(&["backup", &site.path("other"), "--exclude", pattern], 0, &advice);
    }
    site.expect(&[&overwrite[..], &["*/", "--exclude", "logs/old"]].concat(), 0, "Copied 1 object");
}
