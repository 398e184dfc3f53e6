//! The stored progress of an [offload](crate::rebalance::offload), and the phases that follow from
//! it.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{
    id::NodeId,
    time::{Instant, Timestamp},
};
use mews_cluster::{effect::PeerError, node::gossip::DoubtState, task::Cx, view::View};
use mews_domain::meta::MetaRow;
use mews_store::{
    Op, Stored,
    digest::{FULL_COPY_TABLES, SHARDED_TABLES},
    table::names::MetaKey,
};
use serde::{Deserialize, Serialize};

use super::{damage, released::has_released_rows};
use crate::rows::load_progress_row;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// A pass compares the rows with their holders, and sends the missing ones.
    Comparing,
    /// The pass has left rows that too few holders have. They are compared again.
    AwaitingHolders,
    /// Rows are held back or withheld. All data stays until the operator has acted, and a new pass
    /// follows.
    AwaitingOperator,
    /// The holders have all rows, so this node removes its own.
    Removing,
    /// No row is left, except spare copies.
    Ended,
}

impl Phase {
    /// Whether each row is on its holders, deleted, or held back.
    pub(crate) fn has_judged_all(self) -> bool {
        match self {
            Self::Comparing | Self::AwaitingHolders => false,
            Self::AwaitingOperator | Self::Removing | Self::Ended => true,
        }
    }
}

/// The progress of offloading, as it is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OffloadRow {
    /// The layout version that this progress belongs to.
    #[serde(rename = "v")]
    pub version: u64,
    /// The oldest version in force when this progress began. When it retires, the node gives up
    /// more partitions.
    #[serde(rename = "o", default)]
    pub oldest: u64,
    /// When a pass over everything last ended with nothing left.
    #[serde(rename = "e")]
    pub ended: Option<Timestamp>,
    /// The reference up to which the current pass has come.
    #[serde(rename = "a", with = "serde_bytes")]
    pub after: Vec<u8>,
    /// References that had to stay in the current pass.
    #[serde(rename = "k")]
    pub kept: u64,
    #[serde(rename = "h", default)]
    pub hand_over: HandOverProgress,
    /// The newest layout version for which this node had nothing to offload while no other version
    /// was in force.
    #[serde(rename = "s", default)]
    pub clean_version: u64,
    /// Whether the operator has published the held rows, so that the next hand-over sends them with
    /// all their data.
    #[serde(rename = "r", default)]
    pub restore: bool,
    /// The number of held rows that a restoration could not make readable, as of the last look.
    #[serde(rename = "u", default)]
    pub unrestorable: u64,
    /// The beginning of an earlier hand-over of the rows that are still here; see
    /// `HandOver::judged_since`.
    #[serde(rename = "j", default)]
    pub judged_since: Option<Timestamp>,
    /// Whether this hand-over passes on rows that the node has withheld.
    #[serde(rename = "w", default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_withholding: bool,
    /// Whether `restore` has ended early, because of a new layout or of rows that were held back
    /// again.
    #[serde(rename = "f", default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_restoration: bool,
    /// The last forced layout version after which a pass has looked for hidden writes. A second
    /// look would name the handed-over objects that clients have replaced since.
    #[serde(rename = "n", default)]
    pub examined_for: u64,
}

mews_store::impl_decode!(OffloadRow);

impl OffloadRow {
    /// Whether this progress belongs to the layouts in force.
    pub(crate) fn is_current(&self, view: &View) -> bool {
        (self.version, self.oldest) == (view.ring.version(), view.ring.oldest())
    }

    /// Whether this node may have copies that no new holder replaces.
    pub(crate) fn needs_verification(&self, view: &View) -> bool {
        view.ring.has_fewer_copies_since(self.clean_version, view.node)
    }

    /// Whether the holders may have dropped references of the objects that this node has handed
    /// over. Until those are restored, no holder knows that it needs the files of this node.
    pub(crate) fn awaits_references(&self, view: &View) -> bool {
        self.has_restored() || view.is_left_out
    }

    /// Whether this node has handed over held rows since its last offload ended.
    pub(crate) fn has_restored(&self) -> bool {
        self.restore || self.follows_restoration
    }

    /// Whether this hand-over may bring the holders rows that they lack since a loss. A left-out
    /// node passes over its spare copies again after each later layout. Such a pass brings nothing
    /// new, and does not count.
    pub(crate) fn follows_loss(&self, view: &View, is_clean: bool) -> bool {
        let is_forced = view.is_left_out || view.ring.forced_version() > self.clean_version;
        self.has_restored() || (is_forced && !is_clean && self.judged_since.is_none())
    }

    pub(crate) fn phase(&self) -> Phase {
        let pass = &self.hand_over;
        if self.ended.is_some() {
            Phase::Ended
        } else if pass.tables_done < FULL_COPY_TABLES.len() + SHARDED_TABLES.len() {
            Phase::Comparing
        } else if pass.waiting > 0 {
            Phase::AwaitingHolders
        } else if pass.held > 0 || pass.damaged > 0 {
            Phase::AwaitingOperator
        } else {
            Phase::Removing
        }
    }

    /// Begins again if other layouts are in force.
    pub(crate) fn follow_layouts(&mut self, view: &View) {
        if self.is_current(view) {
            return;
        }
        // Otherwise, each new layout would put the kept copies of objects in doubt that clients
        // have deleted since.
        let is_proof_valid = !view.has_role() && view.ring.forced_version() <= self.version;
        *self = Self {
            judged_since: if is_proof_valid { self.judged_since } else { None },
            version: view.ring.version(),
            oldest: view.ring.oldest(),
            restore: self.restore && self.version == view.ring.version(),
            clean_version: self.clean_version,
            unrestorable: self.unrestorable + self.hand_over.blocked,
            examined_for: self.examined_for,
            follows_withholding: self.follows_withholding || self.hand_over.damaged > 0,
            follows_restoration: self.has_restored(),
            ..Self::default()
        };
    }

    /// Whether a run has nothing to do. `is_clean` says that the node has no rows at the positions
    /// of others.
    pub(crate) fn stays_ended(&self, view: &View, is_clean: bool) -> bool {
        if self.phase() != Phase::Ended {
            return false;
        }
        if !is_clean {
            // Spare copies are handed over. A later comparison would find the deleted ones in
            // doubt.
            return view.is_left_out;
        }
        let is_only_layout = self.oldest == self.version;
        is_only_layout == (self.clean_version == self.version)
    }

    /// Takes note of the rows that are `held` or withheld now. Once the operator has dealt with
    /// them, a new pass begins.
    pub(crate) fn begin_run(&mut self, held: u64, is_withholding: bool, is_clean: bool) {
        self.ended = None;
        let are_discarded = held == 0 && self.hand_over.held > 0;
        let is_salvaged = !is_withholding && self.hand_over.damaged > 0;
        if are_discarded && self.phase().has_judged_all() && self.hand_over.damaged == 0 {
            self.judged_since = self.hand_over.began;
        }
        if are_discarded || is_salvaged {
            self.hand_over = HandOverProgress::default();
        }
        self.follows_withholding |= is_salvaged;
        if held == 0 {
            self.unrestorable = 0;
        }
        self.hand_over.held = held.max(self.hand_over.held);
        if is_withholding && !is_clean {
            self.hand_over.damaged = self.hand_over.damaged.max(1);
        }
        debug_assert!(held == 0 || self.phase() != Phase::Removing, "held rows keep their data");
    }

    /// Takes note of a pass that has judged all rows.
    pub(crate) fn record_examination(&mut self, view: &View) {
        self.unrestorable += std::mem::take(&mut self.hand_over.blocked);
        // While a layout from before the forced one is in force, the node may still hold some
        // partitions, and hand them over later. So the look for hidden writes does not count as
        // done yet.
        if self.oldest >= view.ring.forced_version() {
            self.examined_for = view.ring.forced_version();
        }
    }

    /// Ends a restoration that has held rows back again. The other rows are restored, and still
    /// need their references.
    pub(crate) fn end_partial_restoration(&mut self, unrestorable: u64) {
        self.unrestorable = unrestorable;
        self.restore = false;
        self.follows_restoration = true;
    }

    pub(crate) fn record_end(&mut self, view: &View, now: Timestamp, is_clean: bool) {
        debug_assert_eq!(self.phase(), Phase::Removing);
        self.judged_since = if view.is_left_out { self.hand_over.began } else { None };
        self.hand_over = HandOverProgress::default();
        self.ended = Some(now);
        self.restore = false;
        self.follows_withholding = false;
        self.follows_restoration = false;
        if is_clean && self.oldest == self.version {
            self.clean_version = self.version;
        }
    }
}

/// The progress of one pass over all rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HandOverProgress {
    #[serde(rename = "t")]
    pub tables_done: usize,
    /// The key up to which the next table is finished.
    #[serde(rename = "a", with = "serde_bytes")]
    pub after: Vec<u8>,
    /// Rows that too few of their holders have yet.
    #[serde(rename = "w")]
    pub waiting: u64,
    /// The most rows that were held back at a time during this pass. If there were any, it proves
    /// nothing: the operator may have put them back into tables that it has finished.
    #[serde(rename = "u")]
    pub held: u64,
    /// Whether any row was in doubt, including rows that belong to an object or upload.
    #[serde(rename = "p")]
    pub has_kept_rows: bool,
    /// Not zero while the node [withholds](crate::facts::damage) damaged rows. The pass then proves
    /// nothing.
    #[serde(rename = "d", default)]
    pub damaged: u64,
    /// The beginning of the pass, if the clocks of a majority were known.
    #[serde(rename = "b", default)]
    pub began: Option<Timestamp>,
    /// Rows that this pass has held back, and that a restoration could not make readable.
    #[serde(rename = "h", default)]
    pub blocked: u64,
}

mews_store::impl_decode!(HandOverProgress);

/// A pass that is stuck at one page for this long begins again. That allows three attempts at the
/// job's longest retry delay.
const RESUME_TIME_MAX: Duration = Duration::from_mins(16);

/// The first page on which a row of the current pass had to wait. The next attempt begins there, so
/// a pass ends although a connection breaks in each attempt. It is kept in memory, and after a
/// restart the pass begins again.
#[derive(Clone, Debug, Default)]
pub struct ResumePoint {
    /// The progress before that page.
    before: HandOverProgress,
    /// The number of the start of each peer that was connected during the pass.
    boots: BTreeMap<NodeId, u64>,
    /// The end of the first attempt that had to wait at that page.
    stuck_since: Option<Instant>,
}

impl ResumePoint {
    pub(crate) fn record_wait(&mut self, view: &View, before: HandOverProgress) {
        debug_assert_eq!(before.waiting, 0, "each earlier row is judged");
        if (before.tables_done, &before.after) != (self.before.tables_done, &self.before.after) {
            self.stuck_since = None;
        }
        self.before = before;
        for (node, peer) in view.peers.iter().filter(|(_, peer)| peer.up) {
            self.boots.entry(*node).or_insert(peer.boot);
        }
    }

    pub(crate) fn record_end_of_attempt(&mut self, now: Instant) {
        self.stuck_since.get_or_insert(now);
    }

    /// The progress from which the next attempt goes on. `None` if the pass has to begin again,
    /// because a holder may have lost the earlier rows meanwhile.
    pub(crate) fn resume(self, view: &View, now: Instant) -> Option<HandOverProgress> {
        let has_restarted = |(node, boot): (&NodeId, &u64)| {
            view.peers.get(node).is_some_and(|peer| peer.up && peer.boot != *boot)
        };
        if now.since(self.stuck_since?) >= RESUME_TIME_MAX || self.boots.iter().any(has_restarted) {
            return None;
        }
        Some(self.before)
    }
}

pub(crate) const PROGRESS_ROW: MetaRow<OffloadRow> = MetaRow::new(MetaKey::Offload);

pub(crate) async fn load_progress(cx: &Cx) -> Result<OffloadRow, PeerError> {
    let warning = "offload: cannot read the saved progress, starting over";
    Ok(load_progress_row(cx, &PROGRESS_ROW, warning).await?.unwrap_or_default())
}

/// The newest layout version for which this node had nothing to offload while no other version was
/// in force.
pub(crate) async fn read_clean_version(cx: &Cx) -> Result<u64, PeerError> {
    Ok(load_progress(cx).await?.clean_version)
}

/// Whether a hand-over has yet to judge some rows, and so may hold back more.
pub async fn has_unjudged_rows(cx: &Cx) -> Result<bool, PeerError> {
    let view = cx.view();
    let row = load_progress(cx).await?;
    let has_ended = row.is_current(view) && row.phase().has_judged_all();
    Ok(!has_ended && has_released_rows(cx, view.node, &SHARDED_TABLES).await?)
}

/// Whether a salvage may have restored withheld references that their holders still lack.
pub(crate) async fn owes_references(cx: &Cx) -> Result<bool, PeerError> {
    let row = PROGRESS_ROW.read(cx).await?.map_or_default(Stored::sound_or_default);
    if row.hand_over.damaged > 0 {
        return Ok(!damage::is_withholding(cx).await?);
    }
    Ok(row.follows_withholding && !row.phase().has_judged_all())
}

/// What the operator can decide about the `held` rows of this node.
pub(crate) async fn assess_doubt(cx: &Cx, held: u64) -> Result<DoubtState, PeerError> {
    // After an ordinary change of the layout, the holders have each acknowledged row, and no search
    // is worth a report.
    let forced = cx.view().ring.forced_version();
    let row = load_progress(cx).await?;
    // Restored rows are no longer held, but clients get them only after their hand-over.
    let expects_held_rows = held > 0 || forced > row.clean_version || row.has_restored();
    if expects_held_rows && has_unjudged_rows(cx).await? {
        Ok(DoubtState::Growing)
    } else if held > 0 && row.unrestorable == held {
        Ok(DoubtState::Unrestorable)
    } else {
        Ok(DoubtState::Open)
    }
}

pub(crate) fn forget_progress_op() -> Op {
    PROGRESS_ROW.remove_op()
}
