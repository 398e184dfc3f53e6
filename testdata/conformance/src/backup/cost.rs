//! The requests of a restore, which grow only with what it restores.

use std::{fs, process::Stdio};

use super::{
    Site,
    random::proxy::{HeldRequest, Proxy},
};
use crate::daemon::BUCKET;

/// Runs `mews`, which must succeed. `meddle` gets each request before the daemon does. Returns the
/// first line of each request.
fn run_behind_proxy(
    site: &Site,
    args: &[&str],
    mut meddle: impl FnMut(&HeldRequest),
) -> Vec<String> {
    let mut proxy = Proxy::bind();
    let mut command = site.command(&["--admin", &proxy.format_url()]);
    command.args(args).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("mews runs");
    let mut lines = Vec::new();
    while let Some(request) = proxy.take_request(&mut child) {
        meddle(&request);
        lines.push(request.line.clone());
        request.forward_to(site.daemon.admin());
    }
    let output = child.wait_with_output().expect("it ends");
    assert!(output.status.success(), "mews {args:?}: {output:?}");
    lines
}

fn list_requests(site: &Site, args: &[&str]) -> Vec<String> {
    run_behind_proxy(site, args, |_| {})
}

/// The body of a request, if it asks for the lost objects.
fn read_lost_request(request: &HeldRequest) -> Option<String> {
    let text = String::from_utf8_lossy(&request.bytes);
    let (_, body) = text.split_once("\r\n\r\n")?;
    request.line.contains("ListLostObjects").then(|| body.to_owned())
}

#[test]
fn restore_lets_the_node_check_only_the_selected_objects() {
    let site = Site::start();
    let backup = site.path("backup");
    let photos = site.create_bucket("photos");
    for key in ["2025/a", "2025/b", "2026/a", "2026/b", "2026/c"] {
        photos.put(key, b"photo");
        site.bucket(BUCKET).put(key, b"other");
    }
    site.run_ok(&["backup", &backup]);
    for (selection, count) in [(&[][..], 5), (&["--prefix", "2026/"], 3)] {
        photos.send_ok("DELETE", ("2026/a", ""), &[], b"");
        let args = [&["restore", &backup, "--bucket", "photos", "--yes"], selection].concat();
        let mut searches = Vec::new();
        let lines = run_behind_proxy(&site, &args, |it| searches.extend(read_lost_request(it)));
        assert_eq!(photos.get("2026/a"), "photo");

        let mut search: serde_json::Value = searches[0].parse().expect("JSON");
        let mut checked = 0;
        loop {
            let page = site.json(&["json-api", "ListLostObjects", &search.to_string()]);
            checked += page["checked"].as_u64().expect("a number");
            search["after"] = page["next"].clone();
            if page["next"].is_null() {
                break;
            }
        }
        assert_eq!(checked, count, "{searches:?}");
        let listing = lines.iter().find(|line| line.contains("ListObjectRecords"));
        let has_prefix = listing.expect("a listing").contains("prefix=2026%2F");
        assert_eq!(has_prefix, !selection.is_empty(), "{lines:?}");
    }
}

/// The requests, without those for lost objects, whose pages end after a time.
fn count_untimed_requests(site: &Site, args: &[&str]) -> usize {
    list_requests(site, args).iter().filter(|line| !line.contains("ListLostObjects")).count()
}

#[test]
fn restore_reads_keys_buckets_and_settings_in_bulk() {
    let site = Site::start();
    let backup = site.path("backup");
    let add_application = |name: &str| {
        site.run_ok(&["key", "create", name]);
        site.create_bucket(name).set_versioning("Enabled");
        site.run_ok(&["bucket", "allow", name, "--key", name, "--read"]);
    };
    let restore_all = ["restore", &backup, "--yes"];
    let restore_one = [&restore_all[..], &["--bucket", "app0"]].concat();
    let restore_keys = [&restore_one[..], &["--keys"]].concat();
    let count = || {
        site.run_ok(&["backup", &backup, "--keys"]);
        [&restore_one[..], &restore_keys, &restore_all].map(|it| count_untimed_requests(&site, it))
    };
    add_application("app0");
    let [one, with_keys, all] = count();
    (1..6).for_each(|number| add_application(&format!("app{number}")));
    // Each further bucket adds the listing of its objects.
    assert_eq!(count(), [one, with_keys, all + 5]);
    assert_eq!(with_keys, one + 2, "the secrets of the bucket's two keys");
}

#[test]
fn objects_that_are_still_there_need_no_request_of_their_own() {
    let site = Site::start();
    let backup = site.path("backup");
    let folder = site.path("files");
    fs::create_dir(&folder).expect("a folder");
    let upload = ["restore", &folder, "--to", BUCKET, "--yes"];
    let count_with_files = |count: usize| {
        for number in 0..count {
            fs::write(format!("{folder}/{number}.txt"), "text").expect("a file");
        }
        site.run_ok(&upload);
        site.run_ok(&["backup", &backup]);
        [&upload[..], &["restore", &backup, "--yes"], &["restore", &backup, "--diff"]]
            .map(|args| count_untimed_requests(&site, args))
    };
    assert_eq!(count_with_files(2), count_with_files(20));
}

#[test]
fn object_written_after_the_comparison_does_not_get_the_tags_of_its_predecessor() {
    let site = Site::start();
    let backup = site.path("backup");
    let bucket = site.bucket(BUCKET);
    bucket.send_ok("PUT", ("page", ""), &[("x-amz-tagging", "public=yes")], b"old");
    site.run_ok(&["backup", &backup]);
    bucket.send_ok("DELETE", ("page", "tagging="), &[], b"");
    let mut is_written = false;
    run_behind_proxy(&site, &["restore", &backup, "--overwrite", "--yes"], |request| {
        // The restore marks its bucket after the comparison, and before it changes any object.
        if request.line.contains("AddBucketAlias") {
            bucket.put("page", b"secret");
            is_written = true;
        }
    });
    assert!(is_written);
    assert_eq!(bucket.get("page"), "old");
}
