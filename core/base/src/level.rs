//! Compatibility levels: the messages, rows and calls that the nodes of a release support.
//!
//! A cluster has the lowest level of its nodes. A node sends and stores an item only once the cluster has its level,
//! and understands all items up to its own level at any time.
//!
//! Code asks for a [`Feature`]. `testdata/encodings/level-N.txt` list the fields, tables and calls of each level. A test
//! fails for one that is in no list, and the simulator fails if one reaches a node of a lower level.

#[cfg(feature = "testing")]
pub mod items;

use std::fmt;

use serde::{Deserialize, Serialize};

/// The release that has introduced each level, from level 1 on.
const RELEASES: [&str; 11] = [
    "0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0", "0.10.0",
    "0.11.0",
];

/// The way to upgrade a cluster whose level is below [`Level::OLDEST_PEER`].
pub const FULL_STOP_ADVICE: &str = "stop all nodes, upgrade them, and start them";

/// Something that nodes of an earlier release do not understand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Manifests that belong to one completion of an upload.
    CompletionManifests,
    EncryptedChecksums,
    /// Proposals that name their writer.
    ClaimWriters,
    /// Gossip about a node's data and its links.
    Notices,
    /// Copies that follow a write.
    FollowingCopies,
    Relays,
    /// Requests that test the packet size and the rate of a path.
    Probes,
    PrimaryZone,
    /// Condition keys such as `s3:object-lock-mode`.
    PolicyConditions,
    /// Authorities and renewal times of TLS certificates.
    CertificateIssuance,
    /// `BlockedEncryptionTypes` and `BucketKeyEnabled`.
    EncryptionOptions,
    /// Listings in which replicas skip their tombstones.
    ListFilters,
    /// Digests in place of a second answer.
    DigestReads,
    /// Connections have room for many background blocks beside rows.
    WideFetches,
    /// Quotas of access keys.
    KeyQuotas,
    /// Gossip with typed problems, and with the layout whose data a node holds.
    TypedProblems,
    /// Rows of the alerts that were sent.
    Alerts,
    /// Gossip with the host names of absent peers, and about machines that share a node ID.
    MachineIdentity,
    /// Admin tokens that end with another one.
    TokenSessions,
    /// Gossip about lines on which a node yields.
    Yielding,
    /// Rows with the values of variables for all nodes.
    SharedVariables,
    /// Gossip with bans and encryption keys.
    Keyring,
    /// Gossip with the state of each disk.
    DiskStates,
    /// Events in the format of MinIO.
    MinioEvents,
    /// Gossip about the deleted data that daily snapshots hold.
    DailyHolds,
    /// Gossip without unchanged lists of peers and lines.
    BriefGossip,
    /// Anti-entropy that compares recently changed rows first.
    RecentChanges,
    /// Anti-entropy that fetches payloads apart from their rows.
    SortedPayloads,
    /// Object rows with a date beside their stamp.
    ObjectDates,
    /// Reports of backups with deletions and answers.
    BackupDeletions,
    /// Layouts with the wanted copies, and lineages with nodes that are gone for good.
    GoneNodes,
    /// Gossip about the options of the store.
    StoreOptions,
    /// The row with the problems that the operator has accepted.
    AcceptedProblems,
    /// Layouts with the wanted zones, and with the mark of a single copy that nobody has chosen.
    LastingWish,
    /// Problems about disks, quotas, keys and tokens that near their end, and the row with the findings about quotas.
    EarlyWarnings,
    /// The row with the time that each node may be away. An earlier release would still send alerts.
    PlannedAbsences,
    /// Gossip about the decisions that the held rows of a node allow.
    DoubtStates,
    /// Reads of the snapshots of other nodes, and groups in the history.
    Undo,
    /// The trash, and reads of that of other nodes.
    Trash,
    /// Gossip about deletions that the trash has dropped early.
    DroppedDeletions,
    /// Nodes keep deleted data while data is in doubt, and check their objects after a loss.
    ExpiryPause,
    /// Calls for the trace of a node. They depend on the level of that node, not of the cluster.
    Trace,
    /// Nodes restore their references when another node asks for that.
    RestorationRequests,
    /// Scans that the answering node filters.
    FilteredScans,
    /// Searches of the history for bursts of deletions.
    Bursts,
    /// Conditional writes that remember their predecessors, and that any writer completes at once.
    ConditionalVotes,
    /// Loads of some pieces of a block, with their proof.
    PartialReads,
    /// Promotions of versions that go through the register of conditional writes.
    AgreedPromotions,
    /// Gossip about peers whose guessed addresses have changed.
    MovedPeers,
    /// Gossip about the snapshots of an earlier cluster.
    EarlierSnapshots,
    /// Digests of the pages that snapshots list.
    SnapshotDigests,
}

impl Feature {
    /// The lowest level of a cluster that may use it.
    pub fn level(self) -> Level {
        Level::default()
    }
}

/// A compatibility level; see the [module](self).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u8);

impl Level {
    /// The level of this release.
    pub const CURRENT: Self = Self(11);

    /// The level of the previous release, which is the oldest one that can share a cluster with
    /// this one. A node uses all features of this level, even if its cluster has saved a lower one.
    pub const OLDEST_PEER: Self = Self(Self::CURRENT.0 - 1);

    /// The newest protocol version that nodes of this level speak. From level 3 on, it is the level.
    pub const fn protocol(self) -> u8 {
        if self.0 < 3 { 1 } else { self.0 }
    }

    /// The level that both ends of a connection have at least. `None` for protocol 1, which levels 1 and 2 share.
    pub fn of_protocol(version: u8) -> Option<Self> {
        (version >= 3).then_some(Self(version))
    }

    /// The release that has introduced this level.
    pub fn release(self) -> &'static str {
        let known = usize::from(self.0).checked_sub(1).and_then(|at| RELEASES.get(at));
        known.copied().unwrap_or("an unknown release")
    }
}

/// The level in a layout file that names none. It is part of the stored format, so it never rises.
impl Default for Level {
    fn default() -> Self {
        Self(2)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The refusal of an item that needs a higher level than the cluster has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this feature needs {} on all nodes: {obstacle}", needed.release())]
pub struct LevelTooLow {
    pub needed: Level,
    /// The reason why the level cannot rise, and the remedy.
    pub obstacle: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::release::VERSION;

    #[test]
    fn current_level_matches_release_version() {
        let minor = |version: &'static str| version.rsplit_once('.').map(|(minor, _)| minor);
        assert_eq!(minor(Level::CURRENT.release()), minor(VERSION));
    }
}
