//! Errors that prevent a start, with their solutions.

use core::net::SocketAddr;

use mews_base::id::NodeId;
use mews_store::{StoreError, redb::is_page_damage};

use crate::{
    messages::UNKNOWN_BLOCKS,
    plan::{DATA_DIR, META_DIR, NODE_KEY},
};

/// An error at the start. `Display` prints the problem and its solution.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartupError {
    /// The directory contains foreign files.
    #[error(
        "{dir} is not a Mews data directory: it contains {foreign_file:?}. Choose an empty or new \
         directory with --dir."
    )]
    NotMewsDir {
        dir: String,
        /// One of these files.
        foreign_file: String,
    },
    /// Another daemon uses the directory.
    #[error(
        "{dir} is in use by another Mews daemon{}. Stop it, or choose another directory.",
        pid.map_or_default(|pid| format!(" (process {pid})"))
    )]
    Locked {
        dir: String,
        /// The process ID in its lock file, if any.
        pid: Option<u32>,
    },
    #[error(
        "no permission to read and write {path}. Start the daemon as its owner, or change the \
         owner (chown -R)."
    )]
    PermissionDenied { path: String },
    #[error(
        "{path} is on a read-only file system. Check the kernel log (`dmesg`) for disk errors, and \
         replace a failing disk. Otherwise, remount the file system writable (see `findmnt`)."
    )]
    ReadOnly { path: String },
    /// Any other error of a file.
    #[error("cannot use {path}: {reason}.")]
    File {
        path: String,
        /// From the operating system.
        reason: String,
    },
    #[error(
        "no space left for {path}. Free disk space, then start again. No acknowledged data is lost."
    )]
    NoSpace { path: String },
    #[error(
        "{address} is in use by another program. Stop it, or choose another address with {option}."
    )]
    AddressInUse {
        /// The option that sets the address.
        option: &'static str,
        address: String,
    },
    #[error(
        "cannot listen on {address}: a port below {FIRST_UNPRIVILEGED_PORT} needs the capability \
         CAP_NET_BIND_SERVICE. Choose a higher port with {option}, or grant the capability. Under \
         systemd, run `systemctl edit mewsd`, and add the lines `[Service]`, \
         `AmbientCapabilities=CAP_NET_BIND_SERVICE`, `CapabilityBoundingSet=CAP_NET_BIND_SERVICE` \
         and `PrivateUsers=no`."
    )]
    PrivilegedPort {
        /// The option that sets the address.
        option: &'static str,
        address: String,
    },
    /// Any other error of a listening address.
    #[error(
        "cannot listen on {address}: {reason}. Choose an address of this machine with {option}."
    )]
    Address {
        /// The option that sets the address.
        option: &'static str,
        address: String,
        /// From the operating system.
        reason: String,
    },
    /// The database does not open.
    #[error(
        "cannot open the database {path}: {reason}. Nothing in {DATA_DIR} was changed. Check the \
         disk. Then restore a snapshot with `mewsd restore --from SNAPSHOT` and the same --dir or \
         --config, or restore the {META_DIR} directory from a backup. If other nodes have replicas \
         of all data, you can instead move the database away and start once with --adopt-data: \
         this node then fetches its rows from them."
    )]
    Database { path: String, reason: String },
    /// The start has met damage in the database.
    #[error(
        "cannot open the metadata database: it is damaged ({reason}). Nothing in {DATA_DIR} was \
         changed. Check the disk. Then keep all that is readable with `mewsd salvage`, or restore \
         a snapshot with `mewsd restore --from SNAPSHOT`, each with the same --dir or --config."
    )]
    DamagedDatabase { reason: String },
    /// The restore was given no valid snapshot.
    #[error("cannot restore {from}: {reason}. Nothing was changed.")]
    Snapshot {
        from: String,
        /// The error, and the existing snapshots.
        reason: String,
    },
    /// The node's key file is invalid.
    #[error(
        "{path} is not a node key (64 hexadecimal digits). Restore this file from a backup: it is \
         the identity of the node."
    )]
    NodeKey { path: String },
    /// The file of the cluster's secret is invalid.
    #[error(
        "{path} is not a cluster secret (64 hexadecimal digits). Copy it from another node of the \
         cluster."
    )]
    RpcSecret { path: String },
    /// The file of the layouts is damaged, or has another version.
    #[error(
        "cannot read the cluster layout {path}: {}. If there are other nodes, move the file away: \
         this node fetches the layout from them. Otherwise, restore it from a backup.",
        reason.trim_end_matches('.')
    )]
    InvalidLayout { path: String, reason: String },
    /// The node was in a cluster, but the file of its layouts is missing.
    #[error(
        "{path} is missing, but this node belongs to a cluster, and quickstart would create a new \
         one. Start `mewsd` without a command: it fetches the file from the nodes that it knows. \
         Otherwise, join again with a token of `mews node invite`, or restore the file from a \
         backup."
    )]
    NoLayout {
        /// The expected path.
        path: String,
    },
    /// The database was restored, and the file of its layouts is missing.
    #[error(
        "the database was restored, but {path} is missing. If this was a single node, start once \
         with --adopt-data: it then serves the objects in that database. If other nodes still \
         run, run `mews fix` at one of them instead, and its join command here."
    )]
    RestoredWithoutLayout {
        /// The expected path.
        path: String,
    },
    /// A data directory belongs to this database, but the node has another key now.
    #[error(
        "data directory {dir} belongs to node {former_owner}, whose key this node lacks. Check \
         that the metadata disk is mounted, or restore the file {NODE_KEY} from a backup. \
         Otherwise, {}. On a single node, start once with --adopt-data. {UNKNOWN_BLOCKS}.",
        advise_replacement(*former_owner)
    )]
    OtherKey { dir: String, former_owner: NodeId },
    /// A data directory belongs to another node or database.
    #[error(
        "data directory {dir} belongs to {owner}. Nothing was changed. Check data_dir, \
         metadata_dir and their mounts. If a node of a cluster has lost its metadata, run `mews \
         fix` at another one, and its join command here. To adopt the directory, such as a copy \
         that is to fill this node, start once with --adopt-data. {UNKNOWN_BLOCKS}."
    )]
    ForeignDataDir {
        dir: String,
        /// The owner.
        owner: String,
    },
    /// There are blocks, but no database that counts them.
    #[error(
        "{}\n{UNKNOWN_BLOCKS}.",
        describe_no_database(meta, data, *former)
    )]
    NoDatabase {
        /// The metadata directory.
        meta: String,
        /// The data directory with the blocks.
        data: String,
        /// The owner of the blocks, if that is a node whose key is missing.
        former: Option<NodeId>,
    },
    /// The disks have the mark of a ban that this node lacks, and that does not name it as a
    /// member.
    #[error(
        "this node has data of a cluster in which a ban has replaced the rpc_secret, but it lacks \
         the new secret. Run `mews node invite` at a node that has the ban, and `mewsd join` here. \
         If all nodes have lost their metadata, give them a new rpc_secret instead: a banned node \
         knows this one."
    )]
    LostBan,
    /// The directories cannot be used, or quickstart cannot create its key or bucket.
    #[error(
        "{}.",
        reason.trim_end_matches('.')
    )]
    Explained {
        /// The error, and its solution.
        reason: String,
    },
    /// The database failed while the daemon was running.
    #[error(
        "stopped, because the database rejects writes: {}. Check the disk and its free space, then \
         start again. No acknowledged data is lost.",
        reason.trim_end_matches('.')
    )]
    DatabaseFailed {
        /// From the database engine.
        reason: String,
    },
    /// The operating system refused a basic resource: a thread, a signal handler or randomness.
    #[error(
        "operating system error: {}.",
        reason.trim_end_matches('.')
    )]
    System {
        /// The resource, and the error of the operating system.
        reason: String,
    },
}

const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

impl StartupError {
    /// [`Self::DamagedDatabase`] for damage. `explain` gets any other error.
    pub fn from_store_error(error: StoreError, explain: impl FnOnce(StoreError) -> Self) -> Self {
        if matches!(error, StoreError::Damaged { .. }) || is_page_damage(&error) {
            Self::DamagedDatabase { reason: error.to_string() }
        } else {
            explain(error)
        }
    }

    /// Classifies a file error by its solution.
    #[allow(clippy::wildcard_enum_match_arm, reason = "the enum is not ours and may grow")]
    pub fn from_file_error(path: &str, error: &std::io::Error) -> Self {
        let path = path.to_owned();
        match error.kind() {
            std::io::ErrorKind::PermissionDenied => Self::PermissionDenied { path },
            std::io::ErrorKind::ReadOnlyFilesystem => Self::ReadOnly { path },
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
                Self::NoSpace { path }
            }
            // For all other errors, the text of the operating system has to do.
            _ => Self::File { path, reason: error.to_string() },
        }
    }

    /// An error whose `reason` includes its solution.
    pub fn explained(reason: impl ToString) -> Self {
        Self::Explained { reason: reason.to_string() }
    }

    pub fn from_listen_error(
        option: &'static str,
        address: SocketAddr,
        error: &std::io::Error,
    ) -> Self {
        let is_privileged = (1..FIRST_UNPRIVILEGED_PORT).contains(&address.port());
        let address = address.to_string();
        if error.kind() == std::io::ErrorKind::AddrInUse {
            Self::AddressInUse { option, address }
        } else if error.kind() == std::io::ErrorKind::PermissionDenied && is_privileged {
            Self::PrivilegedPort { option, address }
        } else {
            Self::Address { option, address, reason: error.to_string() }
        }
    }
}

fn advise_replacement(node: NodeId) -> String {
    format!(
        "in a cluster, run `mews fix` (or `mews node replace {node}`) at another node, and its \
         join command here"
    )
}

fn describe_no_database(meta: &str, data: &str, former: Option<NodeId>) -> String {
    const MOUNT: &str = "First check that its disk is mounted. Otherwise:";
    const RESTORE: &str = "Single node: run `mewsd restore --from SNAPSHOT` with the same --dir or \
         --config, or all objects are lost.";
    // With its key, it is still a member.
    let Some(former) = former else {
        return format!(
            "{meta} has no database, but {data} has blocks.\n\
             {MOUNT}\n  \
             In a cluster: start once with --adopt-data. This node then fetches its metadata.\n  \
             {RESTORE}"
        );
    };
    format!(
        "{meta} has no metadata, but {data} has blocks.\n\
         {MOUNT}\n  \
         In a cluster: run `mews fix` at another node, and its `mewsd join` command here.\n  \
         Helm with several pods: add this to `config` instead.\n    \
         adopt_data_of = \"{former}\"\n  \
         {RESTORE}\n    \
         Then start once with --adopt-data.\n  \
         Copied disk: to fill a new node, join with --adopt-data."
    )
}

#[cfg(test)]
mod tests {
    use std::io::{Error, ErrorKind};

    use super::*;

    #[test]
    fn missing_database_warns_a_single_node_and_lets_copied_blocks_join() {
        let describe = |former| describe_no_database("meta", "data", former);
        let id = "1f".repeat(32);
        let foreign = describe(NodeId::from_hex(&id));
        assert!(foreign.contains(&format!("adopt_data_of = \"{id}\"\n")), "{foreign}");
        assert!(foreign.contains("to fill a new node, join with --adopt-data"), "{foreign}");
        for text in [foreign, describe(None)] {
            assert!(text.contains("or all objects are lost"), "{text}");
            assert!(text.lines().all(|line| line.len() <= 110), "{text}");
        }
    }

    fn describe_listen_error(port: u16, kind: ErrorKind) -> String {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        StartupError::from_listen_error("--s3-addr", address, &kind.into()).to_string()
    }

    #[test]
    fn only_a_denied_low_port_names_the_capability() {
        let names = |port, kind| describe_listen_error(port, kind).contains("CAP_NET_BIND_SERVICE");
        assert!(names(443, ErrorKind::PermissionDenied));
        assert!(!names(1024, ErrorKind::PermissionDenied));
        assert!(!names(443, ErrorKind::AddrNotAvailable));
    }

    #[test]
    fn startup_errors_suggest_a_remedy() {
        let text = describe_listen_error(3900, ErrorKind::AddrInUse);
        assert!(text.contains("127.0.0.1:3900 is in use") && text.contains("--s3-addr"), "{text}");
        let text =
            StartupError::from_file_error("/srv/m", &Error::from(ErrorKind::PermissionDenied))
                .to_string();
        assert!(text.contains("no permission") && text.contains("chown"), "{text}");
        let text =
            StartupError::from_file_error("/srv/m", &Error::from(ErrorKind::ReadOnlyFilesystem))
                .to_string();
        assert!(text.contains("read-only file system") && !text.contains("permission"), "{text}");
        let text = StartupError::from_file_error("/srv/m", &Error::from(ErrorKind::StorageFull))
            .to_string();
        assert!(text.contains("no space left"), "{text}");
        let text = StartupError::Locked { dir: "d".to_owned(), pid: Some(7) }.to_string();
        assert!(text.contains("process 7"), "{text}");
    }
}
