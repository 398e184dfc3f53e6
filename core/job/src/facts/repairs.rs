//! The kinds of repairs, and the rows with their progress.
use std::time::Duration;

use mews_base::time::Timestamp;
use mews_domain::meta::{MetaRow, MetaRows};
use mews_store::table::{key, names::MetaPrefix};
use serde::{Deserialize, Serialize};

mews_base::named_enum! {
    /// The names appear on the command line and in the keys of their rows.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Repair {
        /// Verifies the checksum of every row, and fetches damaged rows from other replicas. Then
        /// recomputes the fingerprints, and compares every table with the other replicas.
        Tables = "tables",
        /// Looks for the file of every referenced block, and fetches missing blocks.
        Blocks = "blocks",
        /// Drops data that no object and no part refers to.
        Versions = "versions",
        /// Drops parts whose upload is gone.
        Uploads = "uploads",
        /// Restores missing references of listed blocks, drops references whose data is gone, and
        /// deletes quarantined files.
        BlockRefs = "block-refs",
        /// Only restores missing references. Nodes launch it by themselves.
        References = "references",
        /// Recounts the objects and bytes of buckets, and the references of blocks.
        Counters = "counters",
        /// Moves every block file to the data directory where it belongs.
        Rebalance = "rebalance",
        /// Lists objects and versions that cannot be read, finishes interrupted undeletes, and
        /// finds the encryption keys in use.
        Objects = "objects",
        /// Encrypts objects with the current key of the cluster that have an older one.
        Encryption = "encryption",
    }
}

impl Repair {
    /// Whether the repair looks for [unclaimed](crate::repair::unclaimed) data. Only the operator
    /// launches such a repair.
    pub fn searches_unclaimed_data(self) -> bool {
        match self {
            Self::Versions | Self::Uploads | Self::BlockRefs => true,
            Self::Tables
            | Self::References
            | Self::Blocks
            | Self::Counters
            | Self::Rebalance
            | Self::Objects
            | Self::Encryption => false,
        }
    }

    pub(crate) fn progress_row(self) -> MetaRow<RepairRow> {
        PROGRESS_ROWS.named(self.name())
    }

    /// The fields of the [`Unrepaired`](crate::repair::Unrepaired) of its last run.
    pub(crate) fn unrepaired_row(self) -> MetaRow<(u64, Vec<String>)> {
        MetaRows::new(MetaPrefix::Unrepaired).named(self.name())
    }

    /// The time at which it last ended.
    pub(crate) fn ended_row(self) -> MetaRow<Timestamp> {
        MetaRows::new(MetaPrefix::Repaired).named(self.name())
    }
}

/// Unrepaired items whose names are kept. The log has all.
const NAMES_MAX: usize = 100;

pub(crate) const PROGRESS_ROWS: MetaRows<RepairRow> = MetaRows::new(MetaPrefix::Repair);

/// The progress of a repair: the value of its row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairRow {
    #[serde(rename = "s")]
    pub started: Timestamp,
    /// The current pass. Some repairs have several.
    #[serde(rename = "p")]
    pub pass: u8,
    /// The key up to which this pass has come.
    #[serde(rename = "a", with = "serde_bytes")]
    pub after: Vec<u8>,
    #[serde(rename = "c")]
    pub checked: u64,
    #[serde(rename = "r")]
    pub repaired: u64,
    #[serde(rename = "f", default)]
    pub failed: u64,
    /// See [`Unrepaired::names`](crate::repair::Unrepaired::names).
    #[serde(rename = "n", default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

mews_store::impl_decode!(RepairRow);

impl RepairRow {
    pub fn new(started: Timestamp) -> Self {
        Self { started, ..Self::default() }
    }

    /// Counts an object that stays unrepaired.
    pub(crate) fn record_unrepaired(&mut self, name: String) {
        self.failed += 1;
        if self.names.len() < NAMES_MAX {
            self.names.push(name);
        }
    }

    /// Stores the start of the next page. Returns false if there is none.
    pub(crate) fn advance_to(&mut self, next: Option<Vec<u8>>) -> bool {
        let more = next.is_some();
        self.after = next.unwrap_or_default();
        more
    }

    /// Whether more has changed than the position within the pass.
    pub(crate) fn has_news(&self, earlier: &Self) -> bool {
        (self.pass, self.repaired, self.failed) != (earlier.pass, earlier.repaired, earlier.failed)
    }

    /// The progress of this pass in thousandths.
    pub fn thousandths(&self) -> u16 {
        key::thousandths_before(&self.after)
    }

    /// The remaining time of this pass, extrapolated; `None` while it cannot be estimated.
    pub fn time_left(&self, now: Timestamp) -> Option<Duration> {
        let done = u64::from(self.thousandths());
        let taken = now.0.checked_sub(self.started.0)?;
        (self.pass == 0 && done > 0).then(|| Duration::from_millis(taken * (1000 - done) / done))
    }
}
