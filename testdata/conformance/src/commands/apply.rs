//! `mews apply`.

use std::{fs, path::Path, sync::Arc};

use serde_json::json;

use super::CliRunner;
use crate::daemon::Daemon;

const CLUSTER_TOML: &str = r#"
[layout]
zone_redundancy = "maximum"
[layout.nodes.NODE]
zone = "cellar"
capacity = "1G"

[keys.camera]
create_bucket = true
expires = 2090-01-31
[keys.moved]
id = "MOVEDKEY"
secret_file = "moved.secret"

[buckets.videos]
aliases = ["films"]
local_aliases = { camera = ["roll"] }
max_size = "10GiB"
website = { error = "404.html" }
public = { prefixes = ["trailers/"] }
allow = { camera = ["read", "write"], moved = ["read"] }
"#;

test_both_daemons! {
    #[ignore = "left to .ci/run"]
    apply_makes_only_the_missing_changes,
    apply_creates_the_first_layout,
    #[ignore = "left to .ci/run"]
    apply_of_many_buckets_for_one_key_leaves_no_difference,
    apply_names_all_mistakes_before_it_changes_anything,
}

fn apply_makes_only_the_missing_changes(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["layout", "config", "--redundancy", "1"]);
    cli.run_ok(&["layout", "apply", "--wait"]);
    let id = cli.json(&["node", "id"])["id"].as_str().expect("an id").to_owned();
    let path = cli.daemon.dir().join("cluster.toml");
    let file = path.display().to_string();
    let text = CLUSTER_TOML.replace("NODE", &id[..8]);
    fs::write(&path, &text).expect("written");
    fs::write(cli.daemon.dir().join("moved.secret"), "a-moved-secret\n").expect("written");
    let apply = ["apply", "-f", &file];
    let diff = ["apply", "-f", &file, "--diff"];

    let output = cli.output(&diff);
    let message = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    for line in [
        &format!("~ node {}: zone cellar, 1 GB", cli.node_name()),
        "~ layout: in as many zones as possible",
        "+ key camera",
        "~ key camera: allow to create buckets",
        "~ key camera: expires 2090-01-31T00:00:00Z",
        "+ key moved, imported as MOVEDKEY",
        "+ bucket videos",
        "~ bucket videos: alias films",
        "~ bucket videos: alias roll for key camera",
        "~ bucket videos: at most 10 GiB",
        "~ bucket videos: enable website, error document 404.html",
        "~ bucket videos: public read access to objects with the prefix trailers/",
        "~ bucket videos: allow camera to read, write",
        "~ bucket videos: allow moved to read",
        "Not applied. Run without --diff to apply these changes.",
    ] {
        assert!(message.contains(&format!("{line}\n")), "no `{line}`:\n{message}");
    }
    cli.expect_err(&["bucket", "info", "videos"], 1, "no bucket matches videos");

    cli.expect(&apply, "+ bucket videos\n");
    cli.expect(&["bucket", "info", "films"], "at most 10 GiB");
    cli.expect(&["bucket", "info", "films"], "objects with the prefix trailers/");
    cli.expect(&["key", "info", "camera"], "videos  read, write  roll");
    cli.expect(&["key", "info", "camera"], "2090-01-31T00:00:00Z");
    cli.expect(&["key", "info", "MOVEDKEY", "--show-secret"], "a-moved-secret");
    cli.expect(&["layout", "show"], "cellar");
    // The second time, nothing changes.
    cli.expect(&diff, "No changes.");
    cli.expect(&apply, "No changes.");
    assert_eq!(cli.json(&apply)["changes"], json!([]));

    let text = text.replace("[\"read\", \"write\"]", "[\"read\"]").replace("10GiB", "none");
    let text = text.replace("{ prefixes = [\"trailers/\"] }", "false");
    fs::write(&path, &text).expect("written");
    let expected = "~ bucket videos: no quotas\n- bucket videos: disable public read access\n\
                    - bucket videos: revoke from camera: write\n";
    assert_eq!(cli.run_ok(&apply), expected);
    cli.expect(&apply, "No changes.");

    // Rules that the file format does not support are kept.
    let rules =
        json!([{ "Redirect": { "ReplaceKeyWith": "moved.html", "HttpRedirectCode": 301 } }]);
    let access = json!({ "enabled": true, "indexDocument": "index.html", "routingRules": rules });
    let id = cli.json(&["bucket", "info", "videos"])["id"].take();
    let change = json!({ "id": id, "body": { "websiteAccess": access } });
    cli.json(&["json-api", "UpdateBucket", &change.to_string()]);
    cli.expect(
        &apply,
        "~ bucket videos: enable website, index index.html, error document 404.html\n",
    );
    let config = cli.json(&["bucket", "info", "videos"])["websiteConfig"].take();
    assert_eq!((&config["errorDocument"], &config["routingRules"]), (&json!("404.html"), &rules));

    cli.run_ok(&["key", "delete", "MOVEDKEY", "--yes"]);
    cli.expect_err(&diff, 2, "imported as MOVEDKEY: the access key `MOVEDKEY` was deleted");

    fs::write(&path, "[buckets.videos]\nallow.nobody = ['read']\n").expect("written");
    cli.expect_err(&diff, 2, "refers to the unknown key nobody");
    fs::write(&path, "[buckets.b]\nmax_sise = 1\n").expect("written");
    cli.expect_err(&apply, 2, "cluster.toml: line 2: unknown key max_sise");
}

/// On a node without a cluster, the first layout comes before the keys and the buckets.
fn apply_creates_the_first_layout(binary: &Path) {
    let dir = Arc::new(tempfile::tempdir().expect("a temporary directory"));
    let place = dir.path().display().to_string();
    let config = format!("{place}/mews.toml");
    let cluster = format!("{place}/cluster.toml");
    let text = format!(
        r#"
        metadata_dir = "{place}/meta"
        data_dir = "{place}/data"
        rpc_bind_addr = "127.0.0.1:0"
        allow_world_readable_secrets = true
        [s3_api]
        api_bind_addr = "127.0.0.1:0"
        [admin]
        api_bind_addr = "127.0.0.1:0"
        admin_token_file = "{place}/admin.token"
        "#
    );
    fs::write(&config, text).expect("written");
    fs::write(dir.path().join("admin.token"), "0123456789abcdef").expect("written");
    let arguments = ["serve", "--config", &config].map(str::to_owned);
    let cli = CliRunner { daemon: Daemon::launch(binary, dir, arguments.into()) };
    let id = cli.json(&["node", "id"])["id"].as_str().expect("an id").to_owned();
    let text = CLUSTER_TOML
        .replace("NODE", &id[..8])
        .replace("[layout]", "[layout]\nreplication_factor = 1");
    fs::write(&cluster, text).expect("written");
    fs::write(format!("{place}/moved.secret"), "a-moved-secret\n").expect("written");
    cli.expect(&["apply", "-f", &cluster], "+ bucket videos\n");
    cli.expect(&["apply", "-f", &cluster], "No changes.");
}

/// So many buckets are read in pages, and not one by one.
fn apply_of_many_buckets_for_one_key_leaves_no_difference(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let bucket = |number| format!("[buckets.site-{number}]\nallow = {{ deploy = [\"write\"] }}\n");
    let path = cli.daemon.dir().join("cluster.toml");
    let buckets: String = (0..60).map(bucket).collect();
    fs::write(&path, format!("[keys.deploy]\n{buckets}")).expect("written");
    let file = path.display().to_string();
    cli.run_ok(&["apply", "-f", &file]);
    assert_eq!(cli.json(&["apply", "-f", &file, "--diff"])["changes"], json!([]));
    let key = cli.json(&["key", "info", "deploy"]);
    assert_eq!(key["buckets"].as_array().map(Vec::len), Some(60));
}

fn apply_names_all_mistakes_before_it_changes_anything(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let path = cli.daemon.dir().join("cluster.toml");
    let file = path.display().to_string();
    let text = "[layout]\nprimary_zone = 'moon'\n\
                [keys.camera]\n[buckets.Photos]\n\
                public.prefixes = ['shared/*']";
    fs::write(&path, text).expect("written");
    for part in ["`moon` cannot be the primary", "bucket Photos: ", "shared/* is taken literally"] {
        cli.expect_err(&["apply", "-f", &file, "--diff"], 2, part);
        cli.expect_err(&["apply", "-f", &file], 2, part);
    }
    cli.expect_err(&["key", "info", "camera"], 1, "no access key matches");
    cli.expect(&["layout", "show"], "No staged changes.");
}

#[test]
fn differing_secret_fails_after_the_other_changes_are_applied() {
    let cli = &CliRunner::start(&crate::programs::mewsd());
    let [file, secret] = ["cluster.toml", "app.secret"].map(|name| cli.daemon.dir().join(name));
    let key = "[keys.app]\nid = 'application'\nsecret_file = 'app.secret'\n";
    fs::write(&file, key).expect("written");
    fs::write(&secret, "the-leaked-secret\n").expect("written");
    let apply = ["apply", "-f", file.to_str().expect("a path")];
    cli.run_ok(&apply);
    cli.expect(&apply, "No changes.");

    fs::write(&secret, "a-replaced-secret\n").expect("written");
    cli.expect_err(&[&apply[..], &["--diff"]].concat(), 1, "key app: its secret differs");
    fs::write(&file, format!("{key}[buckets.photos]")).expect("written");
    cli.expect_err(&apply, 1, "key app: its secret differs");
    cli.run_ok(&["bucket", "info", "photos"]);

    // This token may not ask whether a node is down, which a revocation in the file would need.
    fs::write(&file, format!("{key}[buckets.photos]\npublic = false")).expect("written");
    let scope = "ListKeys,GetKeyInfoWithoutSecret,ListBuckets,GetBucketInfo";
    let narrow = cli.json(&["token", "create", "job", "--scope", scope]);
    let narrow = narrow["secretToken"].as_str().expect("a token");
    cli.expect(&[&apply[..], &["--token", narrow]].concat(), "No changes.");
    fs::remove_file(&secret).expect("it exists");
    cli.expect(&apply, "No changes.");
}

#[test]
fn apply_names_a_removed_member_with_commands_that_end_the_drift() {
    let cli = &CliRunner::start(&crate::programs::mewsd());
    let path = cli.daemon.dir().join("members.toml");
    let apply = ["apply", "-f", path.to_str().unwrap()];
    let stays = "[keys.stays]\n[buckets.docs]\nallow.stays = ['read']\n";
    let leaves = "allow.leaves = ['write']\naliases = ['papers']\n[keys.leaves]";
    fs::write(&path, format!("{stays}{leaves}")).unwrap();
    cli.run_ok(&apply);
    cli.run_ok(&["bucket", "allow", "docs", "--key", "leaves", "--read", "--prefix", "a/"]);

    fs::write(&path, format!("{stays}aliases = []")).unwrap();
    cli.expect(
        &[&apply[..], &["--diff"]].concat(),
        "(leaves) has the permissions write; read in a/",
    );
    cli.expect(&apply, "mews bucket unalias papers");
    let result = cli.json(&apply);
    let drift = result["drift"].as_array().unwrap();
    assert_eq!(drift.len(), 2, "nothing is removed unasked: {result}");
    for item in drift {
        cli.run_ok(&Vec::from_iter(item["command"].as_str().unwrap().split(' ').skip(1)));
    }
    assert_eq!(cli.run_ok(&apply), "No changes.\n");
}
