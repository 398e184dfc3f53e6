//! File names in the daemon's directories, and their permissions.

use mews_base::{date, release::VERSION, time::Timestamp};

use crate::startup::StartupError;

/// Quickstart's directory without `--dir`.
pub const DEFAULT_DIR: &str = "./mews-data";
/// The directory of the node of a package or a container. Commands other than `quickstart` use it
/// without [`DEFAULT_DIR`].
pub const SYSTEM_DIR: &str = "/var/lib/mews";
/// The configuration of the node of a package.
pub const SYSTEM_CONFIG: &str = "/etc/mews/mews.toml";
/// In quickstart's directory: an optional configuration.
pub const CONFIG_FILE: &str = "mews.toml";
/// In quickstart's directory: metadata.
pub const META_DIR: &str = "meta";
/// In quickstart's directory: block files.
pub const DATA_DIR: &str = "data";
/// In quickstart's directory: its access key, as an AWS credentials file. [`SECRET_MODE`].
pub const CREDENTIALS: &str = "credentials";
/// In quickstart's directory: the token of the Admin API. [`SECRET_MODE`].
pub const ADMIN_TOKEN: &str = "admin.token";

/// In the metadata directory: the URL of the Admin API, from [`crate::messages::admin_url`].
/// `mews --dir` reads it in [`META_DIR`].
pub const ADMIN_URL: &str = "admin.url";
/// In the metadata directory: the lock that keeps a second daemon out.
pub const LOCK_FILE: &str = "mews.lock";
/// In the metadata directory: the database. It contains secrets, so [`SECRET_MODE`].
pub const DATABASE: &str = "db.redb";
/// In the metadata directory: changes that the database's file lacks. It contains secrets, so
/// [`SECRET_MODE`].
pub const JOURNAL: &str = "journal";
/// In the metadata directory: a journal that did not belong to the database beside it.
pub const FOREIGN_JOURNAL: &str = "journal.foreign";
/// In the metadata directory, followed by a time: a damaged database that the node has replaced.
pub const DAMAGED_PREFIX: &str = "db.redb.damaged-";
/// In the metadata directory: an empty file that makes the next run look for damaged pages.
pub const DAMAGE_MARKER: &str = "verify-database";
/// In the metadata directory: an empty file that makes the next start salvage the database.
pub const SALVAGE_MARKER: &str = "salvage-database";
/// In the metadata directory: an empty file that tells the next run of a fatal panic.
pub const ABORT_MARKER: &str = "aborted";
/// In the metadata directory: the node's private key, hexadecimal. [`SECRET_MODE`].
pub const NODE_KEY: &str = "node_key";
/// In the metadata directory: the secret shared by all nodes of the cluster, hexadecimal.
/// [`SECRET_MODE`].
pub const RPC_SECRET: &str = "rpc_secret";
/// In the metadata directory: a key for encrypted objects, which quickstart creates.
/// [`SECRET_MODE`].
pub const ENCRYPTION_KEY: &str = "encryption_key";
/// In the metadata directory: the self-signed certificate for TLS, as PEM.
pub const TLS_CERTIFICATE: &str = "tls-certificate.pem";
/// In the metadata directory: its private key, as PEM. [`SECRET_MODE`].
pub const TLS_KEY: &str = "tls-key.pem";
/// In the metadata directory: the layouts, in the format of
/// [`mews_cluster::node::StateFile::Layout`].
pub const LAYOUT_FILE: &str = "cluster_layout";
/// In the metadata directory: the peers, in the format of [`mews_cluster::node::StateFile::Peers`].
pub const PEERS_FILE: &str = "peers";
/// In the metadata directory: a [`mews_cluster::trust::KeyringFile`]. [`SECRET_MODE`].
pub const KEYRING_FILE: &str = "keyring";
/// In the metadata directory: the ID of the invitation with which the node has completed its join.
pub const JOINED_FILE: &str = "joined";
/// In the metadata directory, until a join is complete: a
/// [`JoinProgress`](crate::join::JoinProgress). [`SECRET_MODE`].
pub const JOINING_FILE: &str = "joining";
/// In the metadata directory: a [`LastStart`](crate::folder::LastStart).
pub const LAST_START_FILE: &str = "last-start";
/// The files of the history, in the metadata directory.
pub const HISTORY_DIR: &str = "history";

/// In the metadata directory: a folder of files without contents. They keep space and inodes for
/// the time when another program has filled the disk.
pub const BALLAST_DIR: &str = "ballast";

/// In each data directory: the lock that keeps a second daemon out. Its name differs from
/// [`LOCK_FILE`], because one directory may be both.
pub const DATA_LOCK: &str = "mews-data.lock";

/// In the metadata directory and in each data directory: a
/// [`DataDirOwner`](crate::owner::DataDirOwner). The data directories need it, too, because a
/// restore of an older database replaces the whole metadata directory.
pub const OWNER_FILE: &str = "mews-starts";

/// In each data directory, after a ban: a [`mews_cluster::trust::BanMark`].
pub const BAN_MARK_FILE: &str = "mews-ban";

/// In the metadata directory, unless configured otherwise: snapshots of the database. Each is a
/// directory with a file [`DATABASE`].
pub const SNAPSHOTS_DIR: &str = "snapshots";

/// In the directory of snapshots: the unfinished one.
pub const SNAPSHOT_PARTIAL: &str = "being-made";

/// The name of a snapshot created at this time: `2026-03-01T12-00-00.000Z`.
pub fn snapshot_name(at: Timestamp) -> String {
    date::to_iso8601(at).replace(':', "-")
}

/// The creation time in a snapshot's name; `None` for other names.
pub fn parse_snapshot_name(name: &str) -> Option<Timestamp> {
    let (day, time) = name.split_once('T')?;
    let at = date::parse_iso8601(format!("{day}T{}", time.replace('-', ":")).as_bytes())?;
    (snapshot_name(at) == name).then_some(at)
}

/// The name of the snapshot that precedes a migration: `2026-03-01T12-00-00.000Z-before-0.3.0`. It
/// is not one of [`parse_snapshot_name`], so later snapshots do not replace it.
pub fn upgrade_snapshot_name(at: Timestamp) -> String {
    format!("{}-before-{VERSION}", snapshot_name(at))
}

/// The creation time in the name of a snapshot of any kind.
pub fn find_snapshot_time(name: &str) -> Option<Timestamp> {
    parse_snapshot_name(name.split_inclusive('Z').next()?)
}

/// Whether [`upgrade_snapshot_name`] returned this name, in any release.
pub fn is_upgrade_snapshot(name: &str) -> bool {
    name.split_once("-before-").and_then(|(at, _)| parse_snapshot_name(at)).is_some()
}

/// The name of a database that a restored snapshot replaced at this time.
pub fn database_backup_name(at: Timestamp) -> String {
    format!("{DATABASE}.before-{}", snapshot_name(at))
}

/// Whether [`database_backup_name`] returned this name.
pub fn is_database_backup(name: &str) -> bool {
    let at = name.strip_prefix(DATABASE).and_then(|rest| rest.strip_prefix(".before-"));
    at.and_then(parse_snapshot_name).is_some()
}

/// For directories with secrets or data: only the owner has access.
pub const DIR_MODE: u32 = 0o700;
/// For files with secrets.
pub const SECRET_MODE: u32 = 0o600;

/// The state of a directory, judged by the names in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirState {
    /// Unused, without foreign files.
    Fresh,
    /// A store that was started before.
    Existing,
}

/// Whether file systems, NAS or desktops create this name by themselves, such as `.snapshots`,
/// `@eaDir`, `#recycle` or `$RECYCLE.BIN`.
pub fn is_system_entry(name: &str) -> bool {
    const NAMES: [&str; 6] = [
        "lost+found",
        "aquota.user",
        "aquota.group",
        "System Volume Information",
        "Network Trash Folder",
        "Temporary Items",
    ];
    NAMES.contains(&name) || name.starts_with(['.', '@', '#', '$'])
}

/// Checks the names in quickstart's directory. A directory with other files is refused, because
/// `--dir` is probably mistyped.
pub fn inspect_dir(dir: &str, names: &[String]) -> Result<DirState, StartupError> {
    if names.iter().any(|name| name == META_DIR) {
        return Ok(DirState::Existing);
    }
    match names.iter().find(|name| !is_system_entry(name)) {
        None => Ok(DirState::Fresh),
        Some(name) => {
            Err(StartupError::NotMewsDir { dir: dir.to_owned(), foreign_file: name.clone() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_strings(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn snapshots_are_named_by_their_time() {
        let at = Timestamp(1_772_366_400_123);
        assert_eq!(snapshot_name(at), "2026-03-01T12-00-00.123Z");
        assert_eq!(parse_snapshot_name(&snapshot_name(at)), Some(at));
        assert!(is_database_backup(&database_backup_name(at)) && !is_database_backup(DATABASE));
        for name in ["", SNAPSHOT_PARTIAL, "2026-03-01T12:00:00.123Z", "2026-03-01"] {
            assert_eq!(parse_snapshot_name(name), None, "{name}");
        }
    }

    #[test]
    fn quickstart_refuses_directories_with_foreign_files() {
        assert_eq!(inspect_dir("d", &[]), Ok(DirState::Fresh));
        assert_eq!(
            inspect_dir("d", &to_strings(&["lost+found", ".keep", "@eaDir", "#recycle"])),
            Ok(DirState::Fresh)
        );
        assert_eq!(
            inspect_dir("d", &to_strings(&["notes.txt", META_DIR, DATA_DIR])),
            Ok(DirState::Existing)
        );
        let refused =
            StartupError::NotMewsDir { dir: "d".to_owned(), foreign_file: "notes.txt".to_owned() };
        assert_eq!(inspect_dir("d", &to_strings(&["notes.txt"])), Err(refused));
    }
}
