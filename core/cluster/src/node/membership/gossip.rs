//! Gossip messages: the state of nodes and of their cluster.

use mews_base::{
    id::{ClusterId, Hash, NodeId},
    time::Timestamp,
};
use mews_store::block::{
    disk,
    status::{DiskStatus, SyncCounts},
};
use serde::{Deserialize, Serialize};

use super::address_memory::AddressMemory;
use crate::node::status::Machine;
use crate::{
    acme::Validity, cbor::is_default, effect::SnapshotId, options::StoreOptions, problem::Problem,
    trust::Keyring,
};

/// One side of a gossip exchange. The payload contains the sender's lineage if the receiver lacks
/// part of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gossip {
    #[serde(rename = "c")]
    pub info: NodeInfo,
    /// The sender's wall clock at the time of sending.
    #[serde(rename = "w")]
    pub clock: Timestamp,
    /// The sender's cluster; `None` before its first layout.
    #[serde(rename = "i")]
    pub cluster: Option<ClusterId>,
    /// Other nodes that the sender knows, with their addresses.
    #[serde(rename = "p")]
    pub peers: Vec<Known>,
    /// A write of the sender has not reached the receiver, which should sync.
    #[serde(rename = "m", default, skip_serializing_if = "std::ops::Not::not")]
    pub missed_write: bool,
    /// The hash of the sender's lineage; `None` if that is empty.
    #[serde(rename = "l")]
    pub lineage_digest: Option<LineageDigest>,
    /// The hash of the layouts in that lineage. A receiver with the same layouts sends its lineage
    /// without them.
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    pub layouts_hash: Option<Hash>,
    /// The greatest [`NodeInfo::progress`] of the receiver that the sender knows. If the receiver's
    /// own is smaller, its disks were restored from an older state.
    #[serde(rename = "y", default, skip_serializing_if = "is_default")]
    pub receiver_progress: u64,
    /// A random number of the sender's process.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub process: Option<u64>,
    /// The machines that run with the receiver's ID, if there are several.
    #[serde(rename = "d", default, skip_serializing_if = "Vec::is_empty")]
    pub duplicates: Vec<Machine>,
    /// The hash of the sender's keyring; `None` if that is empty.
    #[serde(rename = "j", default, skip_serializing_if = "Option::is_none")]
    pub keyring_digest: Option<Hash>,
    /// That keyring, unless the receiver has the same.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub keyring: Option<Keyring>,
    /// The sender asks for the receiver's [`NodeInfo::options`].
    #[serde(rename = "o", default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_options: bool,
    /// The message omits [`Gossip::peers`] and [`Network::lines`], which have not changed.
    #[serde(rename = "n", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_brief: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LineageDigest(#[serde(with = "serde_bytes")] pub [u8; 16]);

/// A node's description of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// The number of this start of the node's process. Increases with each start.
    #[serde(rename = "b")]
    pub boot: u64,
    #[serde(rename = "h")]
    pub hostname: String,
    /// Its [`Build`](mews_base::release::Build).
    #[serde(rename = "v")]
    pub version: String,
    /// The public address, if the operator has set one.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The port that the node listens on, if any. Together with the host of an incoming connection,
    /// it gives another possible address.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The space of all data directories together; `None` before the first measurement.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<Space>,
    /// The node is still fetching rows that it should have.
    #[serde(rename = "r", default, skip_serializing_if = "std::ops::Not::not")]
    pub recovering: bool,
    /// Rows that the node holds back: they were deleted elsewhere, or are the only copies.
    #[serde(rename = "k", default, skip_serializing_if = "is_default")]
    pub unconfirmed: u64,
    /// The newest layout version for which the present holders have all rows that the node no
    /// longer holds.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub handed_over: Option<u64>,
    /// A counter that increases while the node is in use. It is on disk before it is sent.
    #[serde(rename = "p", default, skip_serializing_if = "is_default")]
    pub progress: u64,
    /// The blocks that the node lacks; `None` before they are counted.
    #[serde(rename = "m", default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<MissingBlocks>,
    /// Damaged rows on the node that no other node could replace.
    #[serde(rename = "d", default, skip_serializing_if = "is_default")]
    pub damaged: u64,
    #[serde(rename = "c", default, skip_serializing_if = "is_default")]
    pub condition: Condition,
    /// The IDs of its keys for encrypted objects. The first one encrypts.
    #[serde(rename = "e", default, skip_serializing_if = "Vec::is_empty")]
    pub encryption_keys: Vec<u64>,
    /// Its TLS certificate that expires first, or whose order has failed.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateInfo>,
    #[serde(rename = "n", default, skip_serializing_if = "is_default")]
    pub notices: Notices,
    #[serde(rename = "x", default, skip_serializing_if = "is_default")]
    pub network: Network,
    /// The problems that it has detected itself.
    #[serde(rename = "q", default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// The newest layout version of which this process has once had all blocks.
    #[serde(rename = "f", default, skip_serializing_if = "is_default")]
    pub filled_version: u64,
    #[serde(rename = "g", default, skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<DiskStatus>,
    /// The hash of its options of the store; 0 if all have their defaults.
    #[serde(rename = "u", default, skip_serializing_if = "is_default")]
    pub options_digest: u32,
    /// Those options. Sent only in the first message of a connection, and on request.
    #[serde(rename = "w", default, skip_serializing_if = "is_default")]
    pub options: StoreOptions,
}

/// The number of lines in a node's description.
pub(in crate::node) const LINES_MAX: usize = 8;

/// A node's place in the network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// In a large cluster, only some: first those with a relay or with missed writes.
    #[serde(rename = "l", default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<Line>,
    /// Its addresses in its own network. Only sent through relays: the receiver may be behind the
    /// same router.
    #[serde(rename = "a", default, skip_serializing_if = "Vec::is_empty")]
    pub local_addresses: Vec<String>,
    /// An estimate of the time in which it fetches its missing blocks.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub fetch_seconds: Option<u64>,
    /// It has not finished comparing its rows and blocks with the reachable nodes.
    #[serde(rename = "c", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_comparing: bool,
    #[serde(rename = "m", default, skip_serializing_if = "Vec::is_empty")]
    pub moved_peers: Vec<MovedPeer>,
}

/// A peer that the reporting node dials at a guessed public address, which has changed recently.
/// Neither of the two has a configured address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedPeer {
    #[serde(rename = "i")]
    pub peer: NodeId,
    /// The peer has dialled the reporting node since that change.
    #[serde(rename = "c", default, skip_serializing_if = "is_default")]
    pub has_called: bool,
}

/// The network path from a peer to the reporting node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    #[serde(rename = "i")]
    pub peer: NodeId,
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub rtt_micros: Option<u64>,
    /// The bytes per second at which blocks have last come from the peer.
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<u64>,
    #[serde(rename = "v", default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<NodeId>,
    /// The bytes of this process's writes that have not reached the peer, until it fetches them.
    #[serde(rename = "m", default, skip_serializing_if = "is_default")]
    pub missed_bytes: u64,
    /// Whether background blocks for the peer yield to other traffic on the line.
    #[serde(rename = "y", default, skip_serializing_if = "is_default")]
    pub is_yielding: bool,
}

impl Line {
    /// Whether the two nodes are connected without a relay.
    pub fn is_direct(&self) -> bool {
        self.rtt_micros.is_some() && self.relay.is_none()
    }
}

/// A node's findings about its own data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notices {
    /// The IDs of the encryption keys that its objects and uploads need.
    #[serde(rename = "k", default, skip_serializing_if = "Vec::is_empty")]
    pub keys_in_use: Vec<u64>,
    /// It has read all its rows once, so those keys are complete.
    #[serde(rename = "c", default, skip_serializing_if = "std::ops::Not::not")]
    pub are_keys_counted: bool,
    /// It may have missed writes since it last compared its rows and blocks, or the check of its
    /// block files is due.
    #[serde(rename = "b", default, skip_serializing_if = "std::ops::Not::not")]
    pub may_lack_writes: bool,
    #[serde(rename = "h", default, skip_serializing_if = "is_default")]
    pub holds: HoldSummary,
    #[serde(rename = "d", default, skip_serializing_if = "is_default")]
    pub doubt: DoubtState,
    #[serde(rename = "s", default, skip_serializing_if = "is_default")]
    pub snapshots: EarlierSnapshots,
}

/// The snapshots that a node has of the cluster from before the loss of all metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierSnapshots {
    /// The time of the snapshot that the node has restored, until its loss is accepted.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub restored_at: Option<Timestamp>,
    /// The node's newest snapshot, unless the node has restored that one or a later one.
    #[serde(rename = "u", default, skip_serializing_if = "Option::is_none")]
    pub unrestored: Option<SnapshotId>,
    /// The search has covered all disks, so the node has no newer snapshot than `unrestored`.
    #[serde(rename = "c", default, skip_serializing_if = "is_default")]
    pub is_complete: bool,
}

/// What the operator can decide about the rows that a node holds back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DoubtState {
    /// The rows can be restored or discarded.
    #[default]
    #[serde(rename = "o")]
    Open,
    /// The node is still comparing its rows, and may hold back more. A further row would cancel a
    /// restoration.
    #[serde(rename = "g")]
    Growing,
    /// A restoration has failed, because the other nodes have erased the data of these rows.
    #[serde(rename = "u")]
    Unrestorable,
}

/// The deleted data that the daily snapshots and the trash of a node keep.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldSummary {
    /// The times in the names of the daily snapshots whose blocks stay, oldest first. Only its own
    /// node knows.
    #[serde(skip)]
    pub offered: Vec<Timestamp>,
    /// The earliest of them that has all partitions of the node in the newest layout.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// An estimate of the bytes that become free when a disk needs them.
    #[serde(rename = "b", default, skip_serializing_if = "is_default")]
    pub bytes: u64,
    /// A disk has lacked room, so some held blocks or snapshots are gone.
    #[serde(rename = "y", default, skip_serializing_if = "is_default")]
    pub is_yielding: bool,
    /// From this time on, the trash has the deletions of all buckets.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub trash_since: Option<Timestamp>,
    /// An estimate of the trash's rows and blocks. `bytes` counts those blocks too.
    #[serde(rename = "z", default, skip_serializing_if = "is_default")]
    pub trash_bytes: u64,
    /// The node has dropped deletions that have not expired yet, for lack of room or after damage.
    #[serde(rename = "d", default, skip_serializing_if = "is_default")]
    pub has_dropped_early: bool,
    /// Set while nothing expires on the node, for any reason: the time by which data has last
    /// expired, or 0 if that is unknown.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub stopped_at: Option<Timestamp>,
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseSummary>,
}

impl HoldSummary {
    /// Whether a problem has put data in doubt. A pause alone also follows each harmless
    /// replacement of a node.
    pub fn is_paused_by_problem(&self) -> bool {
        self.pause.as_ref().is_some_and(|pause| pause.problem.is_some())
    }
}

/// A node keeps its deleted data because data is in doubt, or was within the last day.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseSummary {
    /// The end of the pause. While the doubt lasts, it stays about a day ahead. Only release 0.10.0
    /// sends `None`, while it has no agreed time.
    #[serde(rename = "u", default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    /// The code of a problem. `None` if a loss or a recovery has raised none yet.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl NodeInfo {
    pub(in crate::node) fn set_options(&mut self, options: StoreOptions) {
        self.options_digest = options.compute_digest();
        self.options = options;
    }

    /// Whether only the hash of its options has arrived.
    pub(in crate::node) fn lacks_options(&self) -> bool {
        self.options_digest != 0 && self.options.0.is_empty()
    }
}

/// A TLS certificate as operators see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateInfo {
    /// Its domain, or its file.
    #[serde(rename = "n")]
    pub name: String,
    /// `None` if there is no certificate.
    #[serde(rename = "v", default, skip_serializing_if = "Option::is_none")]
    pub valid: Option<Validity>,
    /// Why its files cannot be loaded, or why ACME cannot replace one that is missing or expires
    /// soon.
    #[serde(rename = "e", default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl CertificateInfo {
    /// Whether clients refuse the certificate or soon will, or the node's next start would fail.
    pub fn needs_attention(&self, now: Timestamp) -> bool {
        self.error.is_some() || self.valid.is_some_and(|valid| valid.expires_soon(now))
    }

    /// The state of the certificate, and the reason if it was not renewed.
    pub fn describe(&self, now: Timestamp) -> String {
        let state = match self.valid {
            None => "is missing".to_owned(),
            Some(valid) if valid.is_expired(now) => "has expired".to_owned(),
            Some(valid) => {
                let left = valid.until.seconds().saturating_sub(now.seconds());
                let (count, unit) = match left {
                    172_800.. => (left / 86_400, "days"),
                    7_200.. => (left / 3_600, "hours"),
                    _ => (left / 60, "minutes"),
                };
                format!("expires in {count} {unit}")
            }
        };
        let error = self.error.as_ref().map(|error| format!(" Last error: {error}"));
        format!("The TLS certificate {} {state}.{}", self.name, error.unwrap_or_default())
    }
}

/// Problems that affect clients: disks that refuse data, and failed requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The space on the metadata disk, including free pages of the database; `None` before the
    /// first measurement.
    #[serde(rename = "m", default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Space>,
    /// Directories that should be writable, but are not.
    #[serde(rename = "u", default, skip_serializing_if = "is_default")]
    pub unwritable: u64,
    /// Failed requests of clients. Reset after a minute without a failure.
    #[serde(rename = "f", default, skip_serializing_if = "is_default")]
    pub failed: u64,
}

/// A measurement of a node's disks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskReport {
    /// The data directories in the order of the configuration, then the metadata directory.
    pub disks: Vec<DiskStatus>,
    /// The space of all data directories together; `None` if unknown. A directory that is not
    /// writable has none.
    pub data: Option<Space>,
    /// See [`Condition::metadata`].
    pub metadata: Option<Space>,
    /// See [`Condition::unwritable`].
    pub unwritable: u64,
    /// Whether a directory has no inodes left but the reserve.
    pub lacks_inodes: bool,
    /// The syncs in each directory since the last report.
    pub syncs: Vec<(String, SyncCounts)>,
    /// Each file system that still takes writes.
    pub fills: Vec<DiskFill>,
    pub shortage: crate::node::control::MeasuredShortage,
}

/// How full a file system is, in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskFill {
    /// The first directory on it.
    pub path: String,
    /// It has no data directory.
    pub is_metadata: bool,
    pub used: u64,
    pub available: u64,
}

/// Blocks with references on a node, but perhaps without a file. Counted every few seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingBlocks {
    /// The newest layout version whose rows the node had synced before it counted. Blocks that a
    /// later version assigns to it may be missing from the count.
    #[serde(rename = "v")]
    pub version: u64,
    /// Blocks in the queue: to be checked, and fetched if missing.
    #[serde(rename = "q")]
    pub queued: u64,
    /// Blocks that could not be fetched, and are retried later.
    #[serde(rename = "f")]
    pub failed: u64,
    /// An estimate of the bytes still to fetch for the queue.
    #[serde(rename = "b")]
    pub bytes: u64,
}

impl MissingBlocks {
    /// The number of possibly missing blocks.
    pub fn blocks(self) -> u64 {
        self.queued.saturating_add(self.failed)
    }
}

/// Disk space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    #[serde(rename = "t")]
    pub total: u64,
    #[serde(rename = "a")]
    pub available: u64,
}

impl Space {
    /// Whether only the default reserve is left, so that nothing more is stored there.
    pub fn is_full(self) -> bool {
        let Self { total, available } = self;
        disk::Space { total, available }.usable_bytes(None) == 0
    }
}

/// A node known to the sender.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    #[serde(rename = "i")]
    pub id: NodeId,
    /// Its addresses, best first.
    #[serde(rename = "a")]
    pub addresses: Vec<String>,
    /// The greatest [`NodeInfo::progress`] received from the node.
    #[serde(rename = "p", default, skip_serializing_if = "is_default")]
    pub progress: u64,
    /// In gossip only while the node is down.
    #[serde(rename = "h", default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// Only in the file of peers: this node has kept a quorum, and has refused a recovery of that
    /// one.
    #[serde(rename = "f", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_forked: bool,
    /// Only in the file of peers: the beginning of a member's present absence.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub absent_since: Option<Timestamp>,
    /// Only in the file of peers.
    #[serde(rename = "m", default, skip_serializing_if = "is_default")]
    pub memory: AddressMemory,
}
