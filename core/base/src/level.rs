//! Compatibility levels: the messages, rows and calls that the nodes of a release support.
//!
//! A cluster has the lowest level of its nodes. A node sends and stores an item only once the cluster has its level,
//! and understands all items up to its own level at any time.
//!
//! [`ADDED`] is the one place that gives an item a level. All other items are those of level 2, which
//! `testdata/encodings/level-2.txt` lists. A test fails for an item that is in neither.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::table::Table;

/// The level that each item needs, if release 0.2.0 does not understand it.
pub const ADDED: &[(Item<'static>, Level)] = &[
    // The level itself, in the layout history.
    (Item::Field { of: "StoredHistory", name: "q" }, Level(3)),
    (Item::Field { of: "StoredHistory", name: "v" }, Level(3)),
    // Manifests that belong to one completion.
    (Item::Field { of: "ManifestRef", name: "k" }, Level(3)),
    // Encrypted checksums.
    (Item::Field { of: "Checksum", name: "e" }, Level(3)),
    // The writer of a proposal.
    (Item::Field { of: "Op", name: "Claim.writer" }, Level(3)),
    (Item::Field { of: "ClaimReply", name: "Granted.writer" }, Level(3)),
    (Item::Field { of: "ClaimRow", name: "w" }, Level(3)),
    (Item::Field { of: "ProcessId", name: "n" }, Level(3)),
    (Item::Field { of: "ProcessId", name: "b" }, Level(3)),
    // Problems that nodes report about their data, and the related calls.
    (Item::Field { of: "NodeInfo", name: "n" }, Level(3)),
    (Item::Field { of: "Notices", name: "b" }, Level(3)),
    (Item::Field { of: "Notices", name: "c" }, Level(3)),
    (Item::Field { of: "Notices", name: "k" }, Level(3)),
    (Item::Field { of: "Notices", name: "p" }, Level(3)),
    (Item::Field { of: "NoticeKind", name: "c" }, Level(3)),
    (Item::Field { of: "NoticeKind", name: "i" }, Level(3)),
    (Item::Field { of: "NoticeKind", name: "l" }, Level(3)),
    (Item::Field { of: "NoticeKind", name: "u" }, Level(3)),
    (Item::Call("ConfirmNodeWarning"), Level(3)),
    (Item::Call("ListObjectsWithOldKey"), Level(3)),
    // Typed problems.
    (Item::Field { of: "NodeInfo", name: "q" }, Level(4)),
    (Item::Field { of: "Problem", name: "a" }, Level(4)),
    (Item::Field { of: "Problem", name: "c" }, Level(4)),
    (Item::Field { of: "Problem", name: "o" }, Level(4)),
    (Item::Field { of: "Problem", name: "s" }, Level(4)),
    (Item::Field { of: "Problem", name: "t" }, Level(4)),
    (Item::Field { of: "Problem", name: "v" }, Level(4)),
    (Item::Field { of: "Severity", name: "c" }, Level(4)),
    (Item::Field { of: "Severity", name: "e" }, Level(4)),
    (Item::Field { of: "Severity", name: "w" }, Level(4)),
    (Item::Field { of: "Subject", name: "b" }, Level(4)),
    (Item::Field { of: "Subject", name: "c" }, Level(4)),
    (Item::Field { of: "Subject", name: "d" }, Level(4)),
    (Item::Field { of: "Subject", name: "j" }, Level(4)),
    (Item::Field { of: "Subject", name: "n" }, Level(4)),
    // Copies by what nodes hold.
    (Item::Field { of: "NodeInfo", name: "f" }, Level(4)),
    // It asks other nodes nothing new, and must work while a lost node keeps the level from rising.
    (Item::Call("ListLostObjects"), Level(2)),
    // Copies that follow a write.
    (Item::Field { of: "QueueItem", name: "follow" }, Level(3)),
    (Item::Field { of: "QueueItem", name: "follow.h" }, Level(3)),
    (Item::Field { of: "QueueItem", name: "follow.w" }, Level(3)),
    (Item::Field { of: "FetchRow", name: "w" }, Level(3)),
    (Item::Field { of: "Request", name: "g.n" }, Level(3)),
    // Connections through a relay.
    (Item::Field { of: "Request", name: "t" }, Level(3)),
    (Item::Field { of: "Reply", name: "t" }, Level(3)),
    (Item::Field { of: "Meeting", name: "f" }, Level(3)),
    (Item::Field { of: "Meeting", name: "p" }, Level(3)),
    (Item::Field { of: "Meeting", name: "t" }, Level(3)),
    // Measurements of the links between nodes.
    (Item::Field { of: "NodeInfo", name: "x" }, Level(3)),
    (Item::Field { of: "Network", name: "a" }, Level(3)),
    (Item::Field { of: "Network", name: "c" }, Level(3)),
    (Item::Field { of: "Network", name: "l" }, Level(3)),
    (Item::Field { of: "Network", name: "t" }, Level(3)),
    (Item::Field { of: "Line", name: "b" }, Level(3)),
    (Item::Field { of: "Line", name: "i" }, Level(3)),
    (Item::Field { of: "Line", name: "m" }, Level(3)),
    (Item::Field { of: "Line", name: "r" }, Level(3)),
    (Item::Field { of: "Line", name: "v" }, Level(3)),
    // The primary zone.
    (Item::Field { of: "Parameters", name: "p" }, Level(3)),
    // Condition keys such as `s3:object-lock-mode`.
    (Item::PolicyConditions, Level(3)),
    // Authorities and renewal times of TLS certificates.
    (Item::Field { of: "Certificate", name: "issuance" }, Level(3)),
    (Item::Field { of: "Issuance", name: "directory" }, Level(3)),
    (Item::Field { of: "Issuance", name: "obtained" }, Level(3)),
    (Item::Field { of: "Issuance", name: "first_obtained" }, Level(3)),
    (Item::Field { of: "OrderState", name: "directory" }, Level(3)),
    (Item::Field { of: "OrderState", name: "has_retry_after" }, Level(3)),
    (Item::Field { of: "RenewalPlan", name: "certificate" }, Level(3)),
    (Item::Field { of: "RenewalPlan", name: "renew_at" }, Level(3)),
    (Item::Field { of: "RenewalPlan", name: "next_check" }, Level(3)),
    (Item::Call("ListCertificates"), Level(3)),
    (Item::Call("RenewCertificate"), Level(3)),
    // `BlockedEncryptionTypes` and `BucketKeyEnabled`.
    (Item::Field { of: "BucketRow", name: "h" }, Level(3)),
    (Item::Field { of: "EncryptionOptions", name: "c" }, Level(3)),
    (Item::Field { of: "EncryptionOptions", name: "k" }, Level(3)),
    // The old data of a site that lags: local rows, and the related calls.
    (Item::Field { of: "KeepSwitch", name: "g" }, Level(4)),
    (Item::Field { of: "KeepSwitch", name: "l" }, Level(4)),
    (Item::Field { of: "KeepSwitch", name: "o" }, Level(4)),
    (Item::Field { of: "KeptObject", name: "d" }, Level(4)),
    (Item::Field { of: "KeptObject", name: "g" }, Level(4)),
    (Item::Field { of: "KeptObject", name: "i" }, Level(4)),
    (Item::Field { of: "KeptObject", name: "k" }, Level(4)),
    (Item::Field { of: "KeptObject", name: "l" }, Level(4)),
    (Item::Field { of: "KeptObject", name: "p" }, Level(4)),
    (Item::Field { of: "KeptObject", name: "r" }, Level(4)),
    (Item::Field { of: "KeptRow", name: "g" }, Level(4)),
    (Item::Field { of: "KeptRow", name: "v" }, Level(4)),
    (Item::Field { of: "KeptBlock", name: "d" }, Level(4)),
    (Item::Field { of: "KeptBlock", name: "g" }, Level(4)),
    (Item::Field { of: "KeepState", name: "a" }, Level(4)),
    (Item::Field { of: "KeepState", name: "f" }, Level(4)),
    (Item::Field { of: "KeepState", name: "k" }, Level(4)),
    (Item::Field { of: "KeepState", name: "o" }, Level(4)),
    (Item::Field { of: "KeepState", name: "r" }, Level(4)),
    (Item::Field { of: "KeepState", name: "s" }, Level(4)),
    (Item::Field { of: "KeepState", name: "w" }, Level(4)),
    (Item::Field { of: "KeepRequest", name: "d" }, Level(4)),
    (Item::Field { of: "KeepRequest", name: "r" }, Level(4)),
    (Item::Field { of: "CatchUp", name: "n" }, Level(4)),
    (Item::Field { of: "CatchUp", name: "r" }, Level(4)),
    (Item::Field { of: "Restoration", name: "d" }, Level(4)),
    (Item::Field { of: "Restoration", name: "n" }, Level(4)),
    (Item::Field { of: "Restoration", name: "p" }, Level(4)),
    (Item::Field { of: "RestorePass", name: "a" }, Level(4)),
    (Item::Field { of: "RestorePass", name: "k" }, Level(4)),
    (Item::Field { of: "RestorePass", name: "r" }, Level(4)),
    (Item::Call("ListKeptObjects"), Level(4)),
    (Item::Call("RestoreKeptObjects"), Level(4)),
    (Item::Call("DiscardKeptObjects"), Level(4)),
    // Digests in place of a second answer.
    (Item::Field { of: "Read", name: "ObjectDigest" }, Level(3)),
    (Item::Field { of: "Read", name: "ListDigest" }, Level(3)),
    (Item::Field { of: "Answer", name: "Digest" }, Level(3)),
    // Two machines with one node ID, and the file of peers.
    (Item::Field { of: "Gossip", name: "d" }, Level(4)),
    (Item::Field { of: "Gossip", name: "r" }, Level(4)),
    (Item::Field { of: "Known", name: "f" }, Level(4)),
    (Item::Field { of: "Known", name: "h" }, Level(4)),
    (Item::Field { of: "Machine", name: "a" }, Level(4)),
    (Item::Field { of: "Machine", name: "h" }, Level(4)),
    // A fork keeps the level from rising, so its end must work at each. It stores only items of level 2.
    (Item::Call("ContinueClusterLayout"), Level(2)),
    // Snapshots, in local rows of format 4.
    (Item::Field { of: "BlockCountRow", name: "f" }, Level(4)),
    (Item::Field { of: "BlockCountRow", name: "l" }, Level(4)),
    (Item::Field { of: "HoldRow", name: "f" }, Level(4)),
    (Item::Field { of: "HoldRow", name: "l" }, Level(4)),
    (Item::Field { of: "HoldRow", name: "s" }, Level(4)),
    (Item::Field { of: "OwnSnapshot", name: "c" }, Level(4)),
    (Item::Field { of: "OwnSnapshot", name: "d" }, Level(4)),
    (Item::Field { of: "OwnSnapshot", name: "t" }, Level(4)),
    // The objects that a purge would delete.
    (Item::Call("PreviewPurgeBlocks"), Level(4)),
    // Local rows of format 3.
    (Item::Field { of: "ClockRow", name: "b" }, Level(3)),
    (Item::Field { of: "ClockRow", name: "d" }, Level(3)),
    (Item::Field { of: "ClockRow", name: "m" }, Level(3)),
    (Item::Field { of: "ClockRow", name: "t" }, Level(3)),
    (Item::Field { of: "RepairRow", name: "n" }, Level(3)),
    (Item::Field { of: "MigrationRow", name: "k" }, Level(3)),
    (Item::Field { of: "MigrationRow", name: "t" }, Level(3)),
    // The cluster of a database, and rows that are held back.
    (Item::Field { of: "OriginRow", name: "c" }, Level(4)),
    (Item::Field { of: "OriginRow", name: "f" }, Level(4)),
    (Item::Call("ListHeldObjects"), Level(4)),
];

/// The release that has introduced each level, from level 1 on.
const RELEASES: [&str; 4] = ["0.1.0", "0.2.0", "0.3.0", "0.4.0"];

/// Something that nodes send, store or offer, and that an earlier release may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item<'a> {
    Table(Table),
    /// A field or a variant of a message or a row: the name of its type, and its encoded name. For a field of a
    /// variant, that is `variant.field`.
    Field {
        of: &'a str,
        name: &'a str,
    },
    /// An S3 operation.
    Operation(&'a str),
    /// A call of the Admin API.
    Call(&'a str),
    /// Conditions of bucket policies that the previous release cannot parse.
    PolicyConditions,
}

impl Item<'_> {
    /// The lowest level of a cluster that may use it.
    pub fn level(self) -> Level {
        let added = ADDED.iter().find(|(item, _)| *item == self);
        added.map_or(Level::OLDEST_PEER, |(_, level)| *level)
    }
}

/// A compatibility level; see the [module](self).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u8);

impl Level {
    /// The level of this release.
    pub const CURRENT: Self = Self(4);

    /// The lowest level of a node that this release works with.
    pub const OLDEST_PEER: Self = Self(2);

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

/// The level of a cluster that has not recorded one.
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
        assert!(ADDED.iter().all(|(_, level)| *level <= Level::CURRENT));
    }

    #[test]
    fn items_need_level_2_unless_they_were_added() {
        assert_eq!(Item::Field { of: "StoredHistory", name: "v" }.level(), Level(3));
        assert_eq!(Item::Operation("PutObject").level(), Level(2));
    }
}
