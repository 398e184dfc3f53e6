//! The facts about one row of a returning node, from which [`super::decision`] derives its fate.

use mews_store::{Stored, Table, table::merge};

use super::judge::{Testimony, Verdict};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// The node has fetched the rows of the others. Once it vouches, they fetch each row that is
    /// still in its tables.
    Recovery(Role),
    /// The node no longer holds the row, so the holders get it only if the node sends it.
    HandOver(Purpose),
}

/// The part that a recovering node has at the row's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Reads rely on it.
    Replica,
    /// It holds the position in a layout that reads do not use.
    Holder,
    FormerHolder,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The node wants to remove its rows.
    Offload,
    /// The operator has published the held rows.
    Publication,
    /// A row of the holders refers to this one, or is its open upload.
    NamedData,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowState {
    Live,
    Tombstone,
    Damaged,
}

/// The result of a question that costs a read, and that a pass therefore asks only for some rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    NotAsked,
    Unanswered,
    No,
    Yes,
}

impl From<bool> for Finding {
    fn from(is_true: bool) -> Self {
        if is_true { Self::Yes } else { Self::No }
    }
}

/// What another holder has at the row's key. The greatest value stands for several holders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HolderRow {
    Missing,
    /// A row that this one would change.
    Earlier,
    /// A row that cannot be compared, and so may be this one.
    Damaged,
    SameOrLater,
}

impl HolderRow {
    /// Compares `value` with the holder's answer for the key with the index `at`.
    pub fn compare(table: Table, value: &[u8], holder: &Testimony, at: usize) -> Self {
        match holder.values.get(at) {
            Some(None) => Self::Missing,
            Some(Some(Stored::Sound(theirs))) => {
                match merge::merge_encoded(table, theirs.clone(), value.to_vec()) {
                    Ok(merged) if merged == *theirs => Self::SameOrLater,
                    Ok(_) => Self::Earlier,
                    Err(_) => Self::Damaged,
                }
            }
            Some(Some(Stored::Damaged)) | None => Self::Damaged,
        }
    }

    pub fn compare_all<'a>(
        table: Table,
        value: &[u8],
        holders: impl Iterator<Item = &'a Testimony>,
        at: usize,
    ) -> Self {
        holders.map(|it| Self::compare(table, value, it, at)).max().unwrap_or(Self::Missing)
    }
}

/// How many of the replicas that reads use have answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reports {
    None,
    Some,
    ReadQuorum,
}

/// Why clients would not get an object of which the holders may never have known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HidingCause {
    /// It has an [obstacle](super::visibility::Obstacle).
    Blocked,
    /// Another bucket has taken its bucket's name.
    Renamed,
}

/// Why a holder stores no more rows under the ID of an upload or of data. A drop overrides a
/// completion, as in the merge of their intents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum VoidCause {
    /// The row is a part, and the manifest has replaced the parts of its upload.
    Completed,
    /// The data is dropped there. An object of this node may still need the row.
    Dropped,
}

/// A pass fills each field at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Evidence {
    pub occasion: Occasion,
    pub table: Table,
    pub state: RowState,
    /// No tombstone of the row can have been collected yet.
    pub is_young: bool,
    pub holders_row: HolderRow,
    /// It counts only if the holders lack the row.
    pub verdict: Verdict,

    // Only in a recovery:
    /// The database has rows that this cluster may never have had.
    pub has_foreign_rows: bool,
    /// One node acknowledges writes alone.
    pub is_dangerous: bool,
    pub reports: Reports,
    /// The row was written under a layout that the holders had left behind.
    pub postdates_layout: bool,
    /// The row is the tombstone of an object that the operator has published since.
    pub is_overruled: bool,
    /// Another holder holds the object back. Asked if the row may be from that holder, because this
    /// node has fetched from recovering nodes.
    pub is_held_elsewhere: Finding,
    /// The row is a delete marker whose deletion has yet to reach some holder.
    pub is_pending_marker: Finding,

    // Only in a hand-over:
    /// Looked for once after each skipped write quorum.
    pub hiding_cause: Option<HidingCause>,
    /// Each block of this part of an open upload has a reference on its holders.
    pub has_all_references: Finding,
    pub all_answered: bool,
    /// A write quorum was skipped since this node last had no rows to hand over.
    pub has_skipped_quorum: bool,
    /// An earlier row of this pass was in doubt, and so was not sent.
    pub follows_doubt: bool,
    /// If the holders have dropped the row's data, they still remember that.
    pub is_data_young: bool,
    /// A holder's row at this key names the same data, or is damaged and may have named it.
    pub is_data_named: bool,
    /// A holder's row at this key names the same upload, but other parts of it.
    pub is_completed_otherwise: bool,
    /// The row makes an older version current, and no holder agrees with that.
    pub is_foreign_promotion: bool,
    /// The operator's publication has covered this object or upload.
    pub is_published: Finding,
    /// A holder remembers that it has dropped the row's data.
    pub is_dropped: Finding,

    /// Some holder has the list of blocks that this reference belongs to.
    pub is_listed: Finding,

    // Only in a hand-over, after the sending:
    /// A write quorum has the row, or a later one.
    pub has_quorum: bool,
    /// Why a write quorum discards the row on arrival. Looked for if the row would wait otherwise.
    pub void_cause: Option<VoidCause>,
}

impl Evidence {
    /// The evidence about an old, live row before any question. No row is forgotten on it.
    pub const fn new(occasion: Occasion, table: Table) -> Self {
        Self {
            occasion,
            table,
            state: RowState::Live,
            is_young: false,
            holders_row: HolderRow::Missing,
            verdict: Verdict::InDoubt,
            has_foreign_rows: false,
            is_dangerous: false,
            reports: Reports::None,
            postdates_layout: false,
            is_overruled: false,
            is_held_elsewhere: Finding::NotAsked,
            is_pending_marker: Finding::NotAsked,
            hiding_cause: None,
            has_all_references: Finding::NotAsked,
            all_answered: false,
            has_skipped_quorum: false,
            follows_doubt: false,
            is_data_young: false,
            is_data_named: false,
            is_completed_otherwise: false,
            is_foreign_promotion: false,
            is_published: Finding::NotAsked,
            is_dropped: Finding::NotAsked,
            is_listed: Finding::NotAsked,
            has_quorum: false,
            void_cause: None,
        }
    }
}
