//! The state of one disk, as all views show it.

use std::collections::BTreeMap;

use mews_base::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::redb::Compaction;

mews_base::named_enum! {
    /// What real IO has shown. The names appear in the Admin API and in metrics.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum DiskState {
        #[serde(rename = "o")]
        Ok = "ok",
        /// A data disk has no room for a whole block above its reserve. The metadata disk has only
        /// its reserve left. Either is also full after a [refused
        /// write](super::refusal), until a trial succeeds.
        #[serde(rename = "u")]
        Full = "full",
        /// It rejects writes for another reason, such as an IO error or a read-only mount.
        #[serde(rename = "f")]
        Failing = "failing",
        /// A call has not returned for longer than any spin-up takes.
        #[serde(rename = "h")]
        Hung = "hung",
        /// Its marker file is gone, or the node has started without it.
        #[serde(rename = "m")]
        Missing = "missing",
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskErrors {
    #[serde(rename = "r")]
    pub read: u64,
    #[serde(rename = "w")]
    pub write: u64,
    #[serde(rename = "c")]
    pub checksum: u64,
}

impl DiskState {
    /// Whether the disk is failing, hung or missing. Its free space then means nothing.
    pub fn is_faulty(self) -> bool {
        !matches!(self, Self::Ok | Self::Full)
    }
}

impl DiskErrors {
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Combines the counts of each kind.
    #[must_use]
    pub fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            read: with(self.read, other.read),
            write: with(self.write, other.write),
            checksum: with(self.checksum, other.checksum),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncCounts {
    pub all: u64,
    /// Those that took about a second or more.
    pub slow: u64,
}

impl SyncCounts {
    pub fn count_sync(&mut self, is_slow: bool) {
        self.merge(Self { all: 1, slow: is_slow.into() });
    }

    pub fn merge(&mut self, other: Self) {
        self.all += other.all;
        self.slow += other.slow;
    }
}

/// The errors of a node's directories since they were last cleared, by path.
pub type ErrorRecord = BTreeMap<String, DiskErrors>;

crate::impl_decode!(ErrorRecord);

/// A data directory, or the metadata directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskStatus {
    #[serde(rename = "p")]
    pub path: String,
    #[serde(rename = "m")]
    pub is_metadata: bool,
    /// `read_only` in the configuration.
    #[serde(rename = "r")]
    pub is_read_only: bool,
    #[serde(rename = "s")]
    pub state: DiskState,
    /// The cause of a state that is failing, hung or missing, or else the last error. A phrase
    /// without a full stop.
    #[serde(rename = "w")]
    pub seen: Option<String>,
    /// The host counts from the start of the process. A status has the [`ErrorRecord`] instead.
    #[serde(rename = "e")]
    pub errors: DiskErrors,
    /// When IO has last found the disk in place.
    #[serde(rename = "v")]
    pub verified_at: Option<Timestamp>,
    /// Bytes of its file system; 0 if unknown.
    #[serde(rename = "t")]
    pub total: u64,
    #[serde(rename = "a")]
    pub available: u64,
    /// Set for a full disk that has the database, if a restart would shrink that.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub compaction: Option<Compaction>,
    /// How often this process has found the directory back after an absence, or replaced by a copy.
    /// Only its own node knows.
    #[serde(skip)]
    pub returns: u64,
    /// Set if it refuses writes although its file system reports room: how many trials have
    /// [confirmed](super::refusal::RefusalWatch::count_confirmations) that. Only its own node
    /// knows.
    #[serde(skip)]
    pub confirmed_refusals: Option<u64>,
}

impl DiskStatus {
    /// Its purpose, as messages and the Admin API name it.
    pub fn kind(&self) -> &'static str {
        if self.is_metadata { "metadata" } else { "data" }
    }
}
