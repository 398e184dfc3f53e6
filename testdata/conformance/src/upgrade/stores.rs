//! The stores in `testdata/releases`: each release has written one, and was then killed. Each file
//! is compressed.
//!
//! `BLESS=1` writes a missing store with the release's own daemon. An existing one is never
//! rewritten.

use std::{fs, path::Path, sync::Arc};

use mews_core::{daemon::plan, level::Level, release::VERSION, store::redb::Format};
use tempfile::TempDir;

use super::{
    RELEASES, Release, features,
    packed::{pack_folder, unpack_folder, write_private},
};
use crate::{
    admin,
    daemon::Daemon,
    lifecycle::{expect_exit, run_to_exit},
};

/// The beginning of the names of the stored buckets.
const BUCKET_PREFIX: &str = "old";

test_both_daemons! {
    store_of_the_first_release_upgrades_without_data_loss,
    #[ignore = "left to .ci/run"]
    stores_of_all_later_releases_upgrade_without_data_loss,
    migration_does_not_start_if_its_snapshot_fails,
}

fn verify_store(daemon: &Daemon, release: Release) {
    features::verify_all(daemon, &admin::root_token(daemon), BUCKET_PREFIX, release.level);
}

/// Lets a release write its store, and packs that into `packed`.
fn record_store(release: Release, packed: &Path) {
    let mut daemon = Daemon::start(release.build().join("mewsd"));
    features::store_all(&daemon, &admin::root_token(&daemon), BUCKET_PREFIX, release.level);
    verify_store(&daemon, release);
    daemon.kill();
    pack_folder(daemon.dir(), packed);
}

pub fn unpack_store(release: Release) -> Arc<TempDir> {
    unpack_folder(&release.find_sample("releases/", |packed| record_store(release, packed)))
}

/// Writes a configuration with these further options. Returns the arguments that start a daemon
/// with it.
fn write_config(dir: &Path, options: &str) -> Vec<String> {
    let home = dir.display();
    let config = dir.join("mews.toml");
    let text = format!(
        r#"
        metadata_dir = "{home}/meta"
        data_dir = "{home}/data"
        replication_factor = 1
        rpc_bind_addr = "127.0.0.1:0"
        # The open upload gets older with each day.
        abort_idle_uploads_after = "never"
        {options}
        [s3_api]
        api_bind_addr = "127.0.0.1:0"
        [admin]
        api_bind_addr = "127.0.0.1:0"
        admin_token_file = "{home}/admin.token"
        "#
    );
    write_private(&config, text.as_bytes());
    vec!["serve".to_owned(), "--config".to_owned(), config.display().to_string()]
}

/// The names of the snapshots that starts of this release have taken before a migration.
fn list_upgrade_snapshots(dir: &Path) -> Vec<String> {
    let folder = dir.join(plan::META_DIR).join(plan::SNAPSHOTS_DIR);
    if !folder.exists() {
        return Vec::new();
    }
    let entries = fs::read_dir(folder).expect("a readable folder");
    let names = entries.map(|entry| entry.expect("readable").file_name().display().to_string());
    names.filter(|name| name.ends_with(&format!("-before-{VERSION}"))).collect()
}

fn check_store_upgrade(binary: &Path, release: Release) {
    let dir = unpack_store(release);
    let args = write_config(dir.path(), "");
    let mut daemon = Daemon::launch(binary, Arc::clone(&dir), args.clone());
    verify_store(&daemon, release);
    assert!(!daemon.output().contains("ERROR"), "{}", daemon.output());
    let status = admin::call_ok(&daemon, "GET GetClusterStatus", None);
    assert_eq!(status["level"]["current"], Level::CURRENT.0, "{status}");
    let usage = admin::call_ok(&daemon, "GET GetBucketInfo?globalAlias=old-uploads", None);
    assert_eq!(usage["unfinishedMultipartUploadBytes"], 40_000, "{usage}");

    daemon.kill_and_restart();
    verify_store(&daemon, release);
    let snapshots = list_upgrade_snapshots(dir.path());
    assert_eq!(snapshots.len(), usize::from(release.format < Format::CURRENT), "{snapshots:?}");
    let Some(snapshot) = snapshots.first() else { return };

    // The snapshot has the writes that only the journal had.
    daemon.kill();
    let restored = run_to_exit(binary, &["restore", "--config", &args[2], "--from", snapshot]);
    assert!(restored.status.success(), "{restored:?}");
    daemon.start_again();
    verify_store(&daemon, release);
}

fn store_of_the_first_release_upgrades_without_data_loss(binary: &Path) {
    check_store_upgrade(binary, RELEASES[0]);
}

fn stores_of_all_later_releases_upgrade_without_data_loss(binary: &Path) {
    for release in &RELEASES[1..] {
        println!("the store of {}", release.version());
        check_store_upgrade(binary, *release);
    }
}

fn migration_does_not_start_if_its_snapshot_fails(binary: &Path) {
    let release = Release::find("0.3.0");
    let dir = unpack_store(release);
    let file = dir.path().join(plan::CREDENTIALS);
    let args = write_config(dir.path(), &format!("metadata_snapshots_dir = {:?}", file.join("x")));
    let text = expect_exit(binary, &args.iter().map(String::as_str).collect::<Vec<_>>(), 1);
    assert!(text.contains("the earlier release still starts"), "{text}");
    let daemon = Daemon::launch(binary, Arc::clone(&dir), write_config(dir.path(), ""));
    verify_store(&daemon, release);
    assert_eq!(list_upgrade_snapshots(dir.path()).len(), 1, "this start has found the old format");
}
