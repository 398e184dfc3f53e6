//! The table that gives each row of a returning node its fate, in a recovery and in a hand-over.
//!
//! A hand-over sends rows between its findings and its verdict, and a write quorum is a result of
//! that. So there are two functions. [`decide_before_sending`] finds the rows that need no
//! [judge](super::judge), and [`decide_after_sending`] gives the final answer. A recovery sends
//! nothing, and calls only the second.
//!
//! **Never change a cell from [`Answer::Forget`] to [`Answer::Spread`].** That revives deleted
//! objects, and can replace an acknowledged row with one whose data is gone.

use mews_store::Table;

use super::{
    evidence::{
        Evidence, Finding, HidingCause, HolderRow,
        Occasion::{HandOver, Recovery},
        Purpose, Reports, Role, RowState, VoidCause,
    },
    judge::Verdict,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The holders get the row. A hand-over sends it, and after a recovery they fetch it.
    Spread,
    /// The row stays in its table, and this pass gives it to nobody.
    Leave(LeftTo),
    /// The holders must be asked further, or again.
    Wait,
    /// The row may be the last copy. It is [held back](super::held_rows) with its data until the
    /// operator decides. A damaged row is [withheld](crate::facts::damage) instead.
    Hold,
    /// The row was deleted or never acknowledged, and is removed at once.
    Forget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeftTo {
    /// The offload removes the row once a hand-over has found that the holders do not need it.
    Offload,
    /// The row belongs to an object or upload at its position, and shares that fate.
    Owner,
}

/// `Spread` or `Hold`, or `None` if the row's fate depends on the judge.
pub(crate) fn decide_before_sending(row: &Evidence) -> Option<Answer> {
    let must_be_named = match row.hiding_cause {
        Some(HidingCause::Blocked) => true,
        // The operator has seen the new name of the bucket, and wants the object there.
        Some(HidingCause::Renamed) => row.occasion != HandOver(Purpose::Publication),
        // A client could complete an unreadable object from a part that lacks a block.
        None => row.has_all_references == Finding::No,
    };
    if must_be_named {
        return Some(Answer::Hold);
    }
    let is_undeleted = match (row.holders_row, row.occasion) {
        _ if !may_be_deleted(row) => true,
        (HolderRow::Missing, _) => false,
        // In these tables, the earlier row is of another write, which may be the acknowledged one.
        // A recovery does not check the data of its row, so it asks the judge first.
        (HolderRow::Earlier, Recovery(_)) => {
            !matches!(row.table, Table::Object | Table::Part | Table::Manifest)
        }
        // A deletion would have removed the earlier row too, and the data is checked below.
        (HolderRow::Earlier, HandOver(_)) => true,
        // A tombstone is collected only once no holder has the row.
        (HolderRow::Damaged | HolderRow::SameOrLater, _) => true,
    };
    (is_undeleted && has_its_data(row)).then_some(Answer::Spread)
}

/// Whether the holders may have deleted the row, and collected its tombstone since. Such a row must
/// never go to a holder that has nothing at its key.
pub(crate) fn may_be_deleted(row: &Evidence) -> bool {
    // A listed reference belongs to a live object. The deletion of a pending marker would have
    // given each holder a later row of its object.
    if row.is_listed == Finding::Yes || row.is_pending_marker == Finding::Yes {
        return false;
    }
    let is_live = row.state == RowState::Live;
    match row.occasion {
        // This node may have the only copy of a deletion, so tombstones spread. Foreign rows are
        // judged at any age, because their tombstones would be in another cluster.
        Recovery(_) => is_live && (!row.is_young || row.has_foreign_rows),
        HandOver(Purpose::Offload) => !row.is_young,
        // Clients may have deleted the node's other objects while the published ones were held. All
        // remaining rows are sent, because a published object may need any of them.
        HandOver(Purpose::Publication) => {
            is_live && !row.is_young && row.is_published == Finding::No
        }
        HandOver(Purpose::NamedData) => false,
    }
}

/// Whether the holders have the rows that this one refers to, so that it is readable there.
fn has_its_data(row: &Evidence) -> bool {
    // Clients may have deleted the promoted version on the holders, which promote for themselves.
    if row.is_dropped == Finding::Yes || (row.is_foreign_promotion && may_be_deleted(row)) {
        return false;
    }
    match row.occasion {
        // The holders fetch the data's rows too.
        Recovery(_) => true,
        // The pass has sent all data before.
        HandOver(Purpose::Publication | Purpose::NamedData) => true,
        HandOver(Purpose::Offload) => {
            // After a skipped quorum, a young row can complete an old upload of the holders.
            let is_recent_write = row.has_skipped_quorum && row.is_young;
            if !is_recent_write && (!row.is_data_young || row.is_completed_otherwise) {
                // The holders may have dropped data that none of their rows names, and forgotten
                // that they did.
                row.is_data_named
            } else {
                // Old data may be among the rows that the pass has kept in doubt.
                row.is_data_young || !row.follows_doubt
            }
        }
    }
}

pub(crate) fn decide_after_sending(row: &Evidence) -> Answer {
    if row.state == RowState::Damaged {
        return decide_damaged(row);
    }
    match (decide_before_sending(row), row.occasion) {
        (Some(Answer::Hold), _) => Answer::Hold,
        (_, HandOver(_)) if row.has_quorum => Answer::Leave(LeftTo::Offload),
        // A silent holder may have the row. A recovery cannot wait for each holder, because its
        // node serves no reads meanwhile. It fails only if a complete peer falls silent.
        (_, HandOver(_)) if !row.all_answered => Answer::Wait,
        (Some(_), HandOver(_)) => decide_undelivered(row),
        // The operator has undone this very deletion, which only an old database remembers. A
        // hand-over still sends it, because it may also send the drops of the object's data.
        (_, Recovery(_)) if row.is_overruled && row.holders_row == HolderRow::Earlier => {
            Answer::Forget
        }
        (Some(_), Recovery(role)) => keep_in_table(role),
        // The tombstone deletes nothing that the holders have.
        (None, HandOver(_)) if row.state == RowState::Tombstone => Answer::Leave(LeftTo::Offload),
        // On a holder, the removal of an object or upload queues that of its parts and manifests.
        (None, Recovery(Role::Replica | Role::Holder))
            if matches!(row.table, Table::Part | Table::Manifest)
                && row.holders_row == HolderRow::Missing =>
        {
            Answer::Leave(LeftTo::Owner)
        }
        (None, _) => match row.verdict {
            Verdict::Deleted => decide_deleted(row),
            Verdict::InDoubt => decide_doubtful(row),
        },
    }
}

/// The holders lack the row, and the judge has proven that they did not lose it.
fn decide_deleted(row: &Evidence) -> Answer {
    match (row.occasion, row.table) {
        // Its row goes at once, so that it stays deleted if the operator publishes other rows.
        (HandOver(_), Table::Object | Table::Upload) => Answer::Forget,
        // A held object may need the row, and the offload waits for the operator's answer.
        (HandOver(_), _) => Answer::Leave(LeftTo::Offload),
        // Another image may hold the object back, and the offload would release its block.
        (Recovery(Role::FormerHolder), Table::BlockRef) if row.postdates_layout => Answer::Hold,
        // The pass asks these questions only now, because each costs a read for one row.
        (Recovery(_), Table::Object) if row.is_pending_marker != Finding::No => Answer::Wait,
        (Recovery(_), Table::BlockRef) if row.is_listed == Finding::NotAsked => Answer::Wait,
        // A surplus reference only wastes space, but a missing one loses a block.
        (Recovery(role), Table::BlockRef) if row.is_listed != Finding::No => keep_in_table(role),
        // Old images may have acknowledged the row among themselves. The rows of its data stay in
        // their tables, where an export finds them.
        (
            Recovery(Role::FormerHolder),
            Table::Intent | Table::BlockList | Table::Manifest | Table::Part,
        ) if row.postdates_layout => Answer::Leave(LeftTo::Owner),
        // A held reference also stays in its table, so the holders fetch it. That revives no
        // object, and costs at most its block until a repair.
        (Recovery(_), _) if row.postdates_layout => Answer::Hold,
        // The proof covers only this database's own rows, and forgetting a fetched object would
        // drop its data on the other holder too.
        (Recovery(_), _) if matches!(row.is_held_elsewhere, Finding::Yes | Finding::Unanswered) => {
            Answer::Hold
        }
        (Recovery(_), _) => Answer::Forget,
    }
}

/// The holders lack the row, and may have lost it or never have had it.
fn decide_doubtful(row: &Evidence) -> Answer {
    let is_key_missing = row.holders_row == HolderRow::Missing;
    match (row.occasion, row.table) {
        (HandOver(_), Table::Object | Table::Upload) => Answer::Hold,
        // The object of a reference may be held at another node.
        (HandOver(_), Table::BlockRef) => Answer::Hold,
        // A part that would replace one of the holders has its upload there.
        (HandOver(_), Table::Part) if !is_key_missing => Answer::Hold,
        // If the holders have the owner, the hand-over sends the row as named data.
        (HandOver(_), _) => Answer::Leave(LeftTo::Owner),
        // The holders' earlier row shows that the key was not deleted, and this one may be the
        // last acknowledged write.
        (Recovery(role), _) if !is_key_missing => keep_in_table(role),
        (Recovery(role), Table::Object | Table::Upload) => {
            let has_enough_reports = match role {
                // This replica may be one of those that have acknowledged the row, or the only one.
                Role::Replica => !row.is_dangerous && row.reports == Reports::ReadQuorum,
                Role::Holder | Role::FormerHolder => row.reports != Reports::None,
            };
            if has_enough_reports { Answer::Hold } else { keep_in_table(role) }
        }
        // No client sees the rows of data without their object, and a held object needs them.
        (Recovery(role), _) => keep_in_table(role),
    }
}

/// A hand-over has sent the row, but no write quorum has it yet.
fn decide_undelivered(row: &Evidence) -> Answer {
    match (row.void_cause, row.verdict) {
        // A later attempt, or anti-entropy among the holders, delivers it.
        (None, _) => Answer::Wait,
        // The manifest has replaced the part.
        (Some(VoidCause::Completed), _) => Answer::Leave(LeftTo::Offload),
        // The holders reject a row of dropped data, so the judge decides as for a missing row.
        (Some(VoidCause::Dropped), Verdict::Deleted) => Answer::Leave(LeftTo::Offload),
        (Some(VoidCause::Dropped), Verdict::InDoubt) => Answer::Leave(LeftTo::Owner),
    }
}

/// Only a hand-over asks, because a recovery replaces a damaged row with that of a peer.
fn decide_damaged(row: &Evidence) -> Answer {
    match (row.holders_row, row.all_answered) {
        (HolderRow::Missing, false) => Answer::Wait,
        // A salvage may still restore the row from the rest of the database.
        (HolderRow::Missing, true) => Answer::Hold,
        (HolderRow::Earlier | HolderRow::Damaged | HolderRow::SameOrLater, _) => {
            Answer::Leave(LeftTo::Offload)
        }
    }
}

/// The effect of a row that a recovery does not touch.
fn keep_in_table(role: Role) -> Answer {
    match role {
        Role::Replica | Role::Holder => Answer::Spread,
        Role::FormerHolder => Answer::Leave(LeftTo::Offload),
    }
}
