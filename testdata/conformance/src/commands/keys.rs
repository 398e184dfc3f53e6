//! Access keys.

use std::path::Path;

use serde_json::json;

use super::CliRunner;
use crate::admin;

test_both_daemons! {
    keys_are_created_and_shown,
    key_name_expiry_and_permissions_can_be_changed,
    access_key_can_be_imported_only_once,
    import_minio_needs_both_credentials,
    saved_credentials_follow_their_key,
    keys_are_deleted_permanently_after_confirmation,
    deletion_of_a_user_lists_its_service_accounts_and_keeps_them,
    only_expired_keys_are_deleted_after_confirmation,
}

fn keys_are_created_and_shown(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let created = cli.json(&["key", "create", "phone"]);
    let id = created["accessKeyId"].as_str().expect("an id");
    let secret = created["secretAccessKey"].as_str().expect("a secret");
    cli.expect(&["key", "list"], id);
    cli.expect(&["key", "list"], "phone");
    for name in [id, &id[..10], "phone"] {
        let info = cli.run_ok(&["key", "info", name]);
        assert!(info.contains(id) && !info.contains(secret), "{name}: {info}");
    }
    cli.expect(&["key", "info", "phone", "--show-secret"], secret);
    cli.expect_err(&["key", "info", "fone"], 1, "no access key matches fone");
    let env = cli.run_ok(&["key", "create", "tablet", "--env", "--expires-in", "30d"]);
    let lines: Vec<&str> = env.lines().collect();
    let [id, secret] = lines[..] else { panic!("{env}") };
    assert!(id.starts_with("export AWS_ACCESS_KEY_ID="), "{env}");
    assert!(secret.starts_with("export AWS_SECRET_ACCESS_KEY="), "{env}");
    let info = cli.json(&["key", "info", "tablet"]);
    assert!(info["expiration"].is_string() && info["expired"] == false, "{info}");
    cli.expect_err(&["key", "create", "k", "--expires-in", "soon"], 2, "invalid duration");
}

fn key_name_expiry_and_permissions_can_be_changed(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["key", "create", "phone"]);
    cli.run_ok(&["key", "create", "tablet", "--expires-in", "30d"]);
    cli.expect(&["key", "rename", "tablet", "old tablet"], "to old tablet");
    cli.expect(&["key", "set", "old tablet", "--never-expires"], "expires: never");
    cli.expect(&["key", "set", "old tablet", "--expires-in", "1d"], "expires: 20");
    cli.expect_err(&["key", "set", "old tablet"], 2, "missing --expires-in or --never-expires");
    cli.expect(&["key", "allow", "phone", "--create-bucket"], "(phone) may create buckets");
    cli.expect(&["key", "deny", "phone", "--create-bucket"], "(phone) may not create buckets");
    cli.expect_err(&["key", "allow", "phone"], 2, "--create-bucket");
    cli.run_ok(&["key", "set-quotas", "phone", "--max-objects", "5"]);
    cli.expect(&["key", "set-quotas", "phone", "--max-size", "2G"], " and 5 objects");
    cli.expect(&["key", "info", "phone"], "0 objects, 0 B");
}

fn access_key_can_be_imported_only_once(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let args = ["key", "import", "AKIAIOSFODNN7EXAMPLE", "a-foreign-secret", "--name", "foreign"];
    cli.expect(&args, "Imported AKIAIOSFODNN7EXAMPLE (foreign).");
    cli.expect(&["key", "info", "foreign", "--show-secret"], "a-foreign-secret");
    cli.expect_err(&args, 1, "AKIAIOSFODNN7EXAMPLE");
}

/// Only the usage error: an actual import needs a MinIO server.
fn import_minio_needs_both_credentials(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let args = ["import", "minio", "http://127.0.0.1:1", "--access-key", "a", "--yes"];
    cli.expect_err(&args, 2, "--access-key and --secret-key must be used together");
}

fn keys_are_deleted_permanently_after_confirmation(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["key", "import", "AKIAIOSFODNN7EXAMPLE", "a-foreign-secret", "--name", "foreign"]);
    cli.expect_err(&["key", "delete", "fore", "--yes"], 1, "Did you mean foreign?");
    cli.expect_err(&["key", "delete", "foreign"], 2, "add --yes to confirm");
    cli.expect(&["key", "delete", "foreign", "--yes"], "(foreign).");
    cli.expect_err(&["key", "info", "foreign"], 1, "no access key matches foreign");
    let again = ["key", "import", "AKIAIOSFODNN7EXAMPLE", "a-foreign-secret"];
    cli.expect_err(&again, 1, "never");
}

fn deletion_of_a_user_lists_its_service_accounts_and_keeps_them(binary: &Path) {
    let cli = &CliRunner::start(binary);
    for (id, name) in [("dev", "ann"), ("A", "dev/laptop"), ("B", "ann/ci"), ("C", "dev2/laptop")] {
        cli.run_ok(&["key", "import", id, "a-foreign-secret", "--name", name]);
    }
    let expected = "\
Deleted dev (ann).
These keys are named after a deleted key, and remain. To delete them too:
  mews key delete A    # dev/laptop
  mews key delete B    # ann/ci
";
    assert_eq!(cli.run_ok(&["key", "delete", "ann", "--yes"]), expected);
    cli.expect(&["key", "info", "B"], "ann/ci");
    let said = cli.run_ok(&["key", "delete", "dev/laptop", "--yes"]);
    assert_eq!(said, "Deleted A (dev/laptop).\n");
}

fn only_expired_keys_are_deleted_after_confirmation(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["key", "create", "valid", "--expires-in", "1h"]);
    cli.expect(&["key", "delete-expired"], "No access key has expired.");
    cli.run_ok(&["key", "import", "OLD", "a-foreign-secret", "--name", "old"]);
    let change = json!({ "expiration": "2020-01-01T00:00:00Z" });
    admin::call_ok(&cli.daemon, "POST UpdateKey?id=OLD", Some(change));
    cli.expect_err(&["key", "delete-expired"], 2, "OLD (old), expired at 2020-01-01T00:00:00Z\n");
    cli.expect(&["key", "delete-expired", "--yes"], "Deleted OLD (old).");
    let left = cli.run_ok(&["key", "list"]);
    assert!(left.contains("valid") && left.contains("quickstart") && !left.contains("OLD"));
}

fn saved_credentials_follow_their_key(binary: &Path) {
    let mut cli = CliRunner::start(binary);
    let file = cli.daemon.dir().join("credentials");
    cli.run_ok(&["key", "create", "other"]);
    let rotated = cli.json(&["key", "rotate", "quickstart"]);
    cli.run_ok(&["key", "rotate", "other"]);
    let saved = std::fs::read_to_string(&file).expect("a file");
    assert!(saved.contains(rotated["secretAccessKey"].as_str().expect("a secret")));
    // As after a rotation in the console. The invalid name spares the doctor's checks.
    let outdated = saved.replace(rotated["secretAccessKey"].as_str().expect("a secret"), "old");
    std::fs::write(&file, outdated).expect("written");
    cli.expect_err(&["doctor", "s3", "--bucket", "No_Name"], 2, "invalid bucket name");
    assert_eq!(std::fs::read_to_string(&file).expect("a file"), saved);
    cli.run_ok(&["key", "delete", "quickstart", "--yes"]);
    cli.daemon.restart();
    cli.expect(&["key", "list"], "other");
    assert!(!file.exists());
}
