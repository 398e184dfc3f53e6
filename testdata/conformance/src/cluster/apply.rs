//! `mews apply` while a node is down.

use std::{fs, process::Output};

use serde_json::{Value, json};

use super::{Cluster, mixed_nodes};
use crate::daemon::BUCKET;

const FILE: &str = r#"
[keys.guest]
create_bucket = false
[buckets.photos]
public = false
website = false
allow = { guest = ["read"] }
"#;

fn apply_file(cluster: &Cluster, options: &[&str]) -> Output {
    let path = cluster.nodes[0].dir().join("cluster.toml");
    fs::write(&path, FILE).expect("written");
    let args = [&["apply", "-f", path.to_str().expect("a path")], options].concat();
    cluster.run_program(&cluster.nodes[0].mews(), 0, &args)
}

fn wait_for_connections(cluster: &Cluster, node: usize, count: usize) {
    cluster.wait_until(|| {
        let health = cluster.call_admin(node, "GetClusterHealth");
        (health["connectedNodes"] == count).ok_or_else(|| health.to_string())
    });
}

fn read_json(cluster: &Cluster, node: usize, args: &[&str]) -> Value {
    serde_json::from_str(&cluster.run_cli(node, &[args, &["--json"]].concat())).expect("JSON")
}

#[test]
#[ignore = "left to .ci/run"]
fn apply_cancels_failed_grants_on_a_node_that_is_down() {
    let mut cluster = Cluster::start(&mixed_nodes()[..2]);
    assert!(apply_file(&cluster, &[]).status.success());
    cluster.kill(0);
    wait_for_connections(&cluster, 1, 1);
    let grants: [&[&str]; 5] = [
        &["bucket", "public", "photos", "--read"],
        &["bucket", "website", "photos", "--allow"],
        &["bucket", "allow", "photos", "--key", "guest", "--write"],
        &["key", "allow", "guest", "--create-bucket"],
        &["bucket", "public", BUCKET, "--read"],
    ];
    for grant in grants {
        let output = cluster.run_program(&cluster.nodes[1].mews(), 1, grant);
        assert!(String::from_utf8_lossy(&output.stderr).contains("stored"), "{output:?}");
    }
    cluster.kill(1);
    cluster.start_again(0);
    cluster.wait_until(|| {
        let output = apply_file(&cluster, &["--diff"]);
        output.status.success().ok_or_else(|| format!("{output:?}"))
    });

    // One of two nodes stores the revocations, but cannot confirm them.
    let output = apply_file(&cluster, &[]);
    cluster.start_again(1);
    wait_for_connections(&cluster, 0, 2);
    cluster.wait_until(|| {
        let undeclared = read_json(&cluster, 0, &["bucket", "info", BUCKET]);
        (undeclared["publicRead"]["enabled"] == true).ok_or_else(|| undeclared.to_string())
    });
    (0..2).for_each(|node| cluster.wait_until_healed(node));
    for node in 0..2 {
        let bucket = read_json(&cluster, node, &["bucket", "info", "photos"]);
        assert_eq!(bucket["publicRead"]["enabled"], false);
        assert_eq!(bucket["websiteAccess"], false);
        let permissions = json!({ "read": true, "write": false, "owner": false });
        assert_eq!(bucket["keys"][0]["permissions"], permissions);
        let key = read_json(&cluster, node, &["key", "info", "guest"]);
        assert_eq!(key["permissions"]["createBucket"], false);
    }
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(message.contains("bucket photos: disable public read access"), "{message}");
}

#[test]
#[ignore = "left to .ci/run"]
fn apply_repeats_revocations_only_while_a_node_is_down_and_never_as_changes() {
    let mut cluster = Cluster::start(&mixed_nodes());
    assert!(apply_file(&cluster, &[]).status.success());
    let expect_revocations = |cluster: &Cluster, options: &[&str], count: usize| {
        let output = apply_file(cluster, options);
        assert!(output.status.success() && output.stdout == b"No changes.\n", "{output:?}");
        // The history of a node that is down is missing, which the exit code reports.
        let history = cluster.run_program(&cluster.nodes[0].mews(), 0, &["history", "--json"]);
        let history = String::from_utf8_lossy(&history.stdout);
        assert_eq!(history.matches("\"DenyBucketKey\"").count(), count, "{history}");
    };
    expect_revocations(&cluster, &[], 0);
    cluster.kill(2);
    wait_for_connections(&cluster, 0, 2);
    expect_revocations(&cluster, &["--diff"], 0);
    expect_revocations(&cluster, &[], 1);
}
