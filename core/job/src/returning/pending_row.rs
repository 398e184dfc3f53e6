//! The pure decisions of a [hand-over](crate::rebalance::hand_over) about one row: whether a holder gets it,
//! and what becomes of it here.

use std::collections::BTreeMap;

use mews_base::{
    id::{NodeId, Position, VersionId},
    time::Timestamp,
};
use mews_store::{
    Guard, Op, Stored, Table, digest,
    table::{
        self, key, merge,
        object::{Content, ObjectRow},
    },
    tombstone,
};

use super::judge::{Testimony, Verdict};
use crate::row_origin::parse_origin;

/// What the holders have at the key of a row, after the row was sent to those that may get it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HolderFacts {
    /// A write quorum has the row, or a later one.
    pub has_quorum: bool,
    pub all_answered: bool,
    /// No holder that has answered had any row at the key.
    pub all_lack_key: bool,
    /// Why a write quorum discards the row on arrival. Only for a row that would wait otherwise.
    pub void_cause: Option<VoidCause>,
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

/// What becomes of a row on the node that hands it over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowVerdict {
    /// The holders have the row. The offload removes it.
    Delivered,
    /// The holders do not need the row. The offload removes it.
    Obsolete,
    /// A later attempt asks the holders again.
    Wait,
    /// The object or upload was deleted. Its row goes at once, so that it stays deleted if the
    /// operator publishes others.
    Forget,
    /// The row may be the last copy, so the operator decides.
    Hold,
    /// The row is in doubt, and belongs to an object or upload at its position. It stays in its
    /// table, and shares that fate. If the holders have its owner,
    /// `rebalance::named_data` sends a list, a manifest or a part.
    FollowOwner,
    /// The row is damaged, and no holder has a copy.
    Withhold,
}

pub(crate) fn judge_damaged_row(holders: HolderFacts) -> RowVerdict {
    match (holders.all_lack_key, holders.all_answered) {
        (false, _) => RowVerdict::Delivered,
        (true, false) => RowVerdict::Wait,
        (true, true) => RowVerdict::Withhold,
    }
}

/// Marks rows as incomplete if their data may have been dropped, because no holder refers to it.
pub(crate) fn mark_unreferenced(
    table: Table,
    rows: &mut [Option<PendingRow>],
    answers: &BTreeMap<NodeId, Testimony>,
) {
    for (at, row) in rows.iter_mut().enumerate() {
        let Some(row) = row.as_mut().filter(|row| row.may_lack_data) else { continue };
        let theirs = answers.values().filter_map(|answer| answer.values.get(at)?.as_ref());
        let theirs: Vec<_> = theirs
            .map(|theirs| parse_origin(table, &row.key, theirs.as_slice().require(table)?))
            .collect();
        let is_completed_otherwise = theirs
            .iter()
            .flatten()
            .any(|theirs| theirs.data == row.data && theirs.completion != row.completion);
        if !row.is_data_young || is_completed_otherwise {
            row.is_complete = theirs.iter().any(|theirs| match theirs {
                Ok(theirs) => (theirs.data, theirs.completion) == (row.data, row.completion),
                // A damaged row may have named it.
                Err(_) => true,
            });
        }
    }
}

/// Marks old promotions of inline objects as incomplete, unless a holder has made the same version
/// current. Clients may have deleted that version on the holders, which promote for themselves.
/// For an object with blocks, [`mark_unreferenced`] has the same effect. A promoted delete marker
/// stays complete unless a holder has a later version, because only this node may have the marker.
pub(crate) fn mark_foreign_promotions(
    rows: &mut [Option<PendingRow>],
    answers: &BTreeMap<NodeId, Testimony>,
) {
    for (at, row) in rows.iter_mut().enumerate() {
        let Some(row) = row.as_mut().filter(|row| row.may_be_deleted) else { continue };
        let Ok(ours) = table::decode::<ObjectRow>(Table::Object, &row.value) else { continue };
        if !ours.is_promoted() {
            continue;
        }
        let theirs = answers.values().filter_map(|answer| answer.values.get(at)?.as_ref());
        let mut theirs = theirs.flat_map(|it| table::decode::<ObjectRow>(Table::Object, it));
        row.is_complete &= match ours.content {
            Content::Inline(_) => theirs.any(|theirs| theirs.version == ours.version),
            Content::Deleted => theirs.all(|theirs| theirs.version <= ours.version),
            Content::Marker | Content::Blocks(..) | Content::Parts(..) => true,
        };
    }
}

/// A row that too few of its holders have.
pub(crate) struct PendingRow {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    pub inline: Option<serde_bytes::ByteBuf>,
    /// The holders may have deleted the row, and collected its tombstone. False for a young row,
    /// for one that the operator has restored, and for a reference whose data the holders list.
    pub may_be_deleted: bool,
    /// The holders have the rows that it refers to.
    pub is_complete: bool,
    /// The holders may have dropped its data, unless one of them names the data. If a write quorum
    /// was skipped, a young row can complete an old upload whose parts they have.
    pub may_lack_data: bool,
    /// If the holders have dropped its data, they remember that.
    pub is_data_young: bool,
    /// `None` for rows whose tombstones are never collected.
    pub written: Option<Timestamp>,
    /// The data that the row names, or the upload.
    pub data: Option<VersionId>,
    /// The completion that has selected the upload's parts.
    pub completion: Option<VersionId>,
}

pub(crate) enum SendDecision {
    /// The holder has it, or something later.
    AlreadyThere,
    /// The holder applies it only if the guard holds.
    Send(Option<Guard>, Op),
    /// The row might revive a deleted one, or lack rows that it refers to.
    Never,
}

impl PendingRow {
    pub(crate) fn position(&self) -> Option<Position> {
        key::position_of(&self.key)
    }

    /// Whether the row is too old to be sent to the holders that lack it, and one holder has it.
    pub(crate) fn awaits_anti_entropy(&self, holders: HolderFacts) -> bool {
        let is_on_too_few = holders.all_answered && !holders.has_quorum && !holders.all_lack_key;
        is_on_too_few && self.is_complete && self.may_be_deleted
    }

    /// `if_missing` is the verdict of the judge, which counts only for a row that the holders can
    /// neither have nor get.
    pub(crate) fn judge(
        &self,
        table: Table,
        holders: HolderFacts,
        if_missing: Verdict,
    ) -> RowVerdict {
        if holders.has_quorum {
            return RowVerdict::Delivered;
        }
        let can_be_sent = self.is_complete && !(self.may_be_deleted && holders.all_lack_key);
        if !holders.all_answered {
            return RowVerdict::Wait;
        }
        if can_be_sent {
            return match (holders.void_cause, if_missing) {
                (None, _) => RowVerdict::Wait,
                (Some(VoidCause::Completed), _) => RowVerdict::Obsolete,
                (Some(VoidCause::Dropped), Verdict::Deleted) => RowVerdict::Obsolete,
                (Some(VoidCause::Dropped), Verdict::InDoubt) => RowVerdict::FollowOwner,
            };
        }
        if tombstone::is_tombstone(table, &self.value).unwrap_or(false) {
            // The tombstone deletes nothing that the holders have.
            return RowVerdict::Obsolete;
        }
        let is_owner = matches!(table, Table::Object | Table::Upload);
        // The object of a reference may be held at another node. A part that would replace one of
        // the holders has its upload there.
        let stands_alone =
            table == Table::BlockRef || (table == Table::Part && !holders.all_lack_key);
        match if_missing {
            Verdict::Deleted if is_owner => RowVerdict::Forget,
            Verdict::Deleted => RowVerdict::Obsolete,
            Verdict::InDoubt if is_owner || stands_alone => RowVerdict::Hold,
            Verdict::InDoubt => RowVerdict::FollowOwner,
        }
    }

    /// Decides about a holder that has `theirs` at the row's key.
    pub(crate) fn decide_send(&self, table: Table, theirs: Option<&Stored>) -> SendDecision {
        let Self { key, value, inline, may_be_deleted, is_complete, .. } = self;
        if let Some(Stored::Sound(theirs)) = theirs
            && let Ok(merged) = merge::merge_encoded(table, theirs.clone(), value.clone())
            && *theirs == merged
        {
            return SendDecision::AlreadyThere;
        }
        if !is_complete {
            return SendDecision::Never;
        }
        let unchanged = match (may_be_deleted, theirs) {
            (false, _) => None,
            (true, None) => return SendDecision::Never,
            // A row that exists there has not been deleted. The guard covers a deletion at this
            // moment.
            (true, Some(theirs)) => {
                Some(Guard::Unchanged { table, key: key.clone(), value: theirs.clone() })
            }
        };
        let key = key.clone();
        let value = value.clone();
        let inline = digest::to_inline_bytes(inline.clone());
        SendDecision::Send(unchanged, Op::Merge { table, key, value, inline })
    }

    /// The version or delete marker that must accompany an old row of an object with versions. The
    /// holders lack the version's own row, so that row counts as deleted and is never sent. Without
    /// the version, a GET and the list of versions would disagree about the latest one.
    pub(crate) fn plan_version_row(&self, table: Table) -> Option<Op> {
        if table != Table::Object || !self.may_be_deleted {
            return None;
        }
        let row: ObjectRow = table::decode(table, &self.value).ok()?;
        let (key, version) = row.to_version_row(&self.key, false)?;
        // An inline payload arrives with the object's row.
        Some(Op::Merge { table, key, value: table::encode(&version), inline: None })
    }
}

#[cfg(test)]
mod tests {
    use mews_store::table::object::Meta;

    use super::*;

    fn build_old_row(content: Content) -> PendingRow {
        PendingRow {
            key: Vec::new(),
            value: table::encode(&ObjectRow::new(VersionId([1; 16]), content)),
            inline: None,
            may_be_deleted: true,
            is_complete: true,
            may_lack_data: false,
            is_data_young: true,
            written: None,
            data: None,
            completion: None,
        }
    }

    #[test]
    fn row_goes_only_if_its_holders_have_it_or_have_deleted_it() {
        let old = build_old_row(Content::Inline(Meta::default()));
        let young =
            PendingRow { may_be_deleted: false, ..build_old_row(Content::Inline(Meta::default())) };
        let tombstone = build_old_row(Content::Deleted);
        let nowhere = HolderFacts {
            has_quorum: false,
            all_answered: true,
            all_lack_key: true,
            void_cause: None,
        };
        let on_one = HolderFacts { all_lack_key: false, ..nowhere };
        let unknown = HolderFacts { all_answered: false, ..nowhere };
        let on_quorum = HolderFacts { has_quorum: true, ..unknown };
        let completed = HolderFacts { void_cause: Some(VoidCause::Completed), ..on_one };
        let dropped = HolderFacts { void_cause: Some(VoidCause::Dropped), ..on_one };
        for (row, table, holders, if_missing, verdict) in [
            (&old, Table::Object, on_quorum, Verdict::InDoubt, RowVerdict::Delivered),
            (&old, Table::Object, unknown, Verdict::Deleted, RowVerdict::Wait),
            (&old, Table::Object, on_one, Verdict::Deleted, RowVerdict::Wait),
            (&young, Table::Object, nowhere, Verdict::Deleted, RowVerdict::Wait),
            (&tombstone, Table::Object, nowhere, Verdict::InDoubt, RowVerdict::Obsolete),
            (&old, Table::Object, nowhere, Verdict::Deleted, RowVerdict::Forget),
            (&old, Table::Object, nowhere, Verdict::InDoubt, RowVerdict::Hold),
            (&old, Table::BlockList, nowhere, Verdict::Deleted, RowVerdict::Obsolete),
            (&old, Table::BlockList, nowhere, Verdict::InDoubt, RowVerdict::FollowOwner),
            (&old, Table::Part, completed, Verdict::InDoubt, RowVerdict::Obsolete),
            (&old, Table::BlockList, dropped, Verdict::Deleted, RowVerdict::Obsolete),
            (&old, Table::BlockList, dropped, Verdict::InDoubt, RowVerdict::FollowOwner),
        ] {
            assert_eq!(row.judge(table, holders, if_missing), verdict, "{table:?}, {holders:?}");
        }
    }
}
