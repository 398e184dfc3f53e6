//! Access keys.

use std::path::Path;

use super::Keeper;

test_both_daemons! {
    keys_are_created_and_shown,
    keys_are_changed,
    keys_are_imported,
    import_minio_needs_both_credentials,
    keys_are_deleted_permanently_after_confirmation,
}

fn keys_are_created_and_shown(binary: &Path) {
    let keeper = &Keeper::start(binary);
    let made = keeper.json(&["key", "create", "phone"]);
    let id = made["accessKeyId"].as_str().expect("an id");
    let secret = made["secretAccessKey"].as_str().expect("a secret");
    keeper.hears(&["key", "list"], id);
    keeper.hears(&["key", "list"], "phone");
    for name in [id, &id[..10], "phone", "pho"] {
        let info = keeper.says(&["key", "info", name]);
        assert!(info.contains(id) && !info.contains(secret), "{name}: {info}");
    }
    keeper.hears(&["key", "info", "phone", "--show-secret"], secret);
    keeper.is_refused(&["key", "info", "fone"], 1, "no access key matches fone");
    let env = keeper.says(&["key", "create", "tablet", "--env", "--expires-in", "30d"]);
    let lines: Vec<&str> = env.lines().collect();
    let [id, secret] = lines[..] else { panic!("{env}") };
    assert!(id.starts_with("export AWS_ACCESS_KEY_ID="), "{env}");
    assert!(secret.starts_with("export AWS_SECRET_ACCESS_KEY="), "{env}");
    let info = keeper.json(&["key", "info", "tablet"]);
    assert!(info["expiration"].is_string() && info["expired"] == false, "{info}");
    keeper.is_refused(&["key", "create", "k", "--expires-in", "soon"], 2, "invalid duration");
}

fn keys_are_changed(binary: &Path) {
    let keeper = &Keeper::start(binary);
    keeper.says(&["key", "create", "phone"]);
    keeper.says(&["key", "create", "tablet", "--expires-in", "30d"]);
    keeper.hears(&["key", "rename", "tablet", "old tablet"], "to old tablet");
    keeper.hears(&["key", "set", "old tablet", "--never-expires"], "expires: never");
    keeper.hears(&["key", "set", "old tablet", "--expires-in", "1d"], "expires: 20");
    keeper.is_refused(&["key", "set", "old tablet"], 2, "missing --expires-in or --never-expires");
    keeper.hears(&["key", "allow", "phone", "--create-bucket"], "(phone) may create buckets");
    keeper.hears(&["key", "deny", "phone", "--create-bucket"], "(phone) may not create buckets");
    keeper.is_refused(&["key", "allow", "phone"], 2, "--create-bucket");
}

fn keys_are_imported(binary: &Path) {
    let keeper = &Keeper::start(binary);
    let words = ["key", "import", "AKIAIOSFODNN7EXAMPLE", "a-foreign-secret", "--name", "foreign"];
    keeper.hears(&words, "Imported AKIAIOSFODNN7EXAMPLE (foreign).");
    keeper.hears(&["key", "info", "foreign", "--show-secret"], "a-foreign-secret");
    keeper.is_refused(&words, 1, "AKIAIOSFODNN7EXAMPLE");
}

/// Only the usage error: an actual import needs a MinIO server.
fn import_minio_needs_both_credentials(binary: &Path) {
    let keeper = &Keeper::start(binary);
    let words = ["import", "minio", "http://127.0.0.1:1", "--access-key", "a", "--yes"];
    keeper.is_refused(&words, 2, "--access-key and --secret-key must be used together");
}

fn keys_are_deleted_permanently_after_confirmation(binary: &Path) {
    let keeper = &Keeper::start(binary);
    keeper.says(&[
        "key",
        "import",
        "AKIAIOSFODNN7EXAMPLE",
        "a-foreign-secret",
        "--name",
        "foreign",
    ]);
    let whole = "no access key has the exact name fore. Destructive commands need the full name; did you mean foreign?";
    keeper.is_refused(&["key", "delete", "fore", "--yes"], 1, whole);
    keeper.is_refused(&["key", "delete", "foreign"], 2, "add --yes to confirm");
    keeper.hears(&["key", "delete", "foreign", "--yes"], "(foreign).");
    keeper.is_refused(&["key", "info", "foreign"], 1, "no access key matches foreign");
    let again = ["key", "import", "AKIAIOSFODNN7EXAMPLE", "a-foreign-secret"];
    keeper.is_refused(&again, 1, "never");
}
