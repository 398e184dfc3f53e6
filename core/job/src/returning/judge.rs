//! Decides whether a row that its holders lack was deleted, or is the last copy. Both a
//! [recovery](crate::sync) and a [hand-over](crate::rebalance::hand_over) ask this judge, and
//! [hold back](super::held_rows) the rows in doubt.
//!
//! A tombstone is later than the row that it deletes, and lives for a day. So a younger row was not
//! deleted: the holders would have its tombstone.
//!
//! Each acknowledged row is on a write quorum. So without a deletion, one of a read quorum of
//! [witnesses](Witness) would have the row, or a later one. That proof needs a row that a write
//! quorum of these holders once had. It fails if:
//!
//! * the row may be [from another cluster](super::origin);
//! * the others have continued without a write quorum, which may have acknowledged the row without
//!   them;
//! * a restored image [may have acknowledged it alone](origin::may_have_written_alone);
//! * one node acknowledges writes alone, with `consistency_mode = "dangerous"`.

use mews_base::{
    id::{NodeId, Position},
    time::Timestamp,
};
use mews_cluster::{
    effect::PeerError,
    node::control,
    task::Cx,
    view::{Consistency, View},
};
use mews_domain::loss::{WITNESS_KEY, Witness};
use mews_store::{
    Answer, Read, Stored, Table,
    table::{
        self,
        object::{Content, ObjectRow},
    },
};

use super::{origin, witness};
use crate::facts::{
    offload_progress::{OffloadRow, read_clean_version},
    received::{Received, read_received_time},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The row was deleted, or never acknowledged.
    Deleted,
    /// It may be the last copy.
    InDoubt,
}

/// The rows that a holder has at some keys, and since when it has lost nothing.
pub(crate) struct Testimony {
    witness: Option<Witness>,
    pub values: Vec<Option<Stored>>,
}

impl Testimony {
    /// The question to a holder. It is one read, so the witness record is that of these rows.
    pub fn ask_about(table: Table, keys: impl Iterator<Item = Vec<u8>>) -> Read {
        Self::ask_about_rows(keys.map(|key| (table, key)))
    }

    /// [`Self::ask_about`] for keys of several tables.
    pub fn ask_about_rows(keys: impl Iterator<Item = (Table, Vec<u8>)>) -> Read {
        Read::Get([(Table::Meta, WITNESS_KEY.to_vec())].into_iter().chain(keys).collect())
    }

    pub fn from_answer(answer: Answer) -> Self {
        let mut values = answer.into_values().into_iter();
        let witness = Witness::decode(values.next().flatten().as_ref());
        Self { witness, values: values.collect() }
    }
}

/// The facts about this node's database on which a verdict depends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Judge {
    /// Whether the database has rows that this cluster may never have had.
    pub has_foreign_rows: bool,
    /// Whether a write quorum was skipped since this node last had no rows to hand over.
    pub has_skipped_quorum: bool,
    /// See [`origin::may_have_written_alone`]. Only a recovery can find that out.
    pub may_have_written_alone: bool,
    /// Whether a recovering database has last vouched for a layout that is retired by now.
    has_retired_layout: bool,
    /// See [`witness::read_compared_time`].
    compared: Timestamp,
}

impl Judge {
    pub async fn load(cx: &Cx) -> Result<Self, PeerError> {
        let clean_version = read_clean_version(cx).await?;
        Ok(Self {
            has_foreign_rows: origin::has_foreign_rows(cx).await?,
            has_skipped_quorum: cx.view().ring.forced_version() > clean_version,
            may_have_written_alone: false,
            has_retired_layout: false,
            compared: witness::read_compared_time(cx).await?,
        })
    }

    pub async fn load_for_recovery(cx: &Cx) -> Result<Self, PeerError> {
        let Some(vouched) = origin::read_vouched_version(cx).await? else {
            return Self::load(cx).await;
        };
        Ok(Self {
            may_have_written_alone: origin::may_have_written_alone(cx, vouched).await,
            has_retired_layout: vouched < cx.view().ring.oldest(),
            ..Self::load(cx).await?
        })
    }

    /// Whether a row was written after one of these holders had moved on from this database's
    /// layout. Only a quorum of old images can have acknowledged it, which no witness would know.
    pub fn postdates_layout<'a>(
        self,
        view: &View,
        written: Timestamp,
        holders: impl Iterator<Item = &'a Testimony>,
    ) -> bool {
        // For clocks that differ.
        let slack = view.config.tombstone_delay / 8;
        let mut witnesses = holders.filter_map(|testimony| testimony.witness);
        self.has_retired_layout && witnesses.any(|it| it.complete_since.after(slack) < written)
    }

    /// The judge of rows that a hand-over has found on a write quorum, or superseded there, at
    /// `since` or later.
    pub fn after_hand_over(self, since: Timestamp) -> Self {
        Self {
            has_foreign_rows: false,
            has_skipped_quorum: false,
            may_have_written_alone: false,
            has_retired_layout: false,
            compared: self.compared.max(since),
        }
    }

    /// Judges a row that was written at this time, and that none of these holders has.
    pub fn judge_missing_row<'a>(
        self,
        view: &View,
        position: Position,
        written: Timestamp,
        holders: impl IntoIterator<Item = (&'a NodeId, &'a Testimony)>,
    ) -> Verdict {
        let replicas = view.ring.replicas(position);
        let witnesses = holders.into_iter().filter(|(node, testimony)| {
            replicas.nodes.contains(node)
                && testimony.witness.is_some_and(|it| it.covers(view, written, self.compared))
        });
        let was_on_quorum = !self.has_foreign_rows
            && !self.has_skipped_quorum
            && !self.may_have_written_alone
            && view.config.consistency != Consistency::Dangerous;
        if was_on_quorum && witnesses.count() >= replicas.sync_quorum() {
            Verdict::Deleted
        } else {
            Verdict::InDoubt
        }
    }
}

/// The writes that both sides had, if this node returns after a skipped write quorum and has yet to
/// look for those that the survivors would hide.
pub(crate) async fn find_received_time(
    cx: &Cx,
    judge: Judge,
    progress: &OffloadRow,
) -> Result<Option<Received>, PeerError> {
    let view = cx.view();
    let forced = view.ring.forced_version();
    if !judge.has_skipped_quorum || progress.examined_for >= forced {
        return Ok(None);
    }
    let lineage = cx.ask(control::ReadStatus).await.lineage;
    let is_survivor = match lineage.layout(forced) {
        Some(layout) => layout.storage.contains(&view.node),
        None => view.has_role(),
    };
    if is_survivor { Ok(None) } else { read_received_time(cx, &lineage).await.map(Some) }
}

/// Whether no tombstone of a row that was written at this time can have been collected yet.
pub(crate) fn is_young(cx: &Cx, written: Timestamp) -> bool {
    !cx.view().median_time(cx.now()).may_have_reached(find_collection_time(cx.view(), written))
}

/// The earliest time at which the holders collect a tombstone that was written at this time.
fn find_collection_time(view: &View, written: Timestamp) -> Timestamp {
    let delay = view.config.tombstone_delay;
    // An eighth less, because clocks differ.
    written.after(delay - delay / 8)
}

/// Whether the operator has published a holder's row after the holders had collected a deletion of
/// this time. A later deletion never counts, unless its node's clock is almost a day behind.
pub(crate) fn overrules_deletion(view: &View, theirs: &Stored, deleted: Timestamp) -> bool {
    table::decode::<ObjectRow>(Table::Object, theirs).is_ok_and(|row| {
        row.content != Content::Deleted
            && row.published_at.is_some_and(|at| at >= find_collection_time(view, deleted))
    })
}
