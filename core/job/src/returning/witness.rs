//! Records since when the database of a node has lost nothing. Only then does a missing row prove a
//! deletion.

use std::collections::BTreeMap;

use mews_base::{id::NodeId, time::Timestamp};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::{
    loss::{WITNESS_KEY, Witness},
    meta,
};
use mews_store::{Op, SYNCED_LAYOUT_KEY, Table, claim, table};

use super::{held_rows, origin};
use crate::{
    facts::{
        loss::record_loss, offload_progress::read_clean_version, recheck,
        references::follow_loss_ops,
    },
    rows::{commit_local, merge_op},
};

/// See [`Witness::compared`].
pub(super) async fn read_compared_time(cx: &Cx) -> Result<Timestamp, PeerError> {
    let witness = meta::WITNESS.read_sound(cx).await?;
    Ok(witness.map_or(NEVER_LOST, |witness| witness.compared))
}

const LOSS_CAUSE: &str = "this node has lost rows, and too few other nodes had complete copies. \
     Acknowledged writes may be missing";

/// The database has never lost anything.
const NEVER_LOST: Timestamp = Timestamp(0);

/// The findings of a sync that lets this node vouch for its rows.
pub(crate) struct EndedSync<'a> {
    pub cx: &'a Cx,
    pub began: Timestamp,
    /// Peers that have all rows that they should have, and since when they have lost nothing.
    pub complete_peers: &'a BTreeMap<NodeId, Option<Witness>>,
    /// The latest recovery that each of those peers knows of.
    pub last_recoveries: &'a BTreeMap<NodeId, Timestamp>,
    /// Whether each partition had a read quorum of complete holders. Otherwise, acknowledged rows
    /// may be lost.
    pub has_complete_quorum: bool,
    /// Whether all other storage nodes were complete, and have answered.
    pub has_pulled_from_all: bool,
}

impl EndedSync<'_> {
    /// Records in the database that it has all rows that this node should have under this layout
    /// version, and since when.
    pub async fn record_synced(&self) -> Result<(), PeerError> {
        let keys = [SYNCED_LAYOUT_KEY, WITNESS_KEY].map(|key| (Table::Meta, key.to_vec()));
        let stored = quorum::get_local(self.cx, keys.to_vec()).await?;
        let witness = Witness::decode(stored.get(1).and_then(Option::as_ref));
        let before = witness.unwrap_or_default();
        let mut compared = before.compared;
        if self.is_settled().await? {
            let are_fetched =
                |since: Timestamp| self.have_others_fetched(since.max(before.complete_since));
            origin::end_foreign_time(self.cx, are_fetched).await?;
            if self.have_others_fetched(before.complete_since) {
                compared = self.list_witnesses().map(|other| other.since).fold(compared, Ord::max);
            }
        }
        let witness = Witness {
            since: self.lossless_since(witness),
            forced: self.cx.view().ring.forced_version(),
            compared,
            complete_since: if self.is_complete() { before.complete_since } else { self.now() },
            last_full_sync: if self.has_pulled_from_all {
                self.began
            } else {
                before.last_full_sync
            },
        };
        let rows = [self.cx.view().ring.version().to_be_bytes().to_vec(), table::encode(&witness)];
        let rows = keys.into_iter().zip(rows).zip(stored);
        let changed =
            rows.filter(|((_, value), stored)| !stored.as_ref().is_some_and(|it| it.equals(value)));
        let ops = changed.map(|(((table, key), value), _)| merge_op(table, key, value));
        // The promises that were lost with the rows do not come back. After a mere restart, the
        // node is complete. A new member has lost nothing, but cannot be told apart.
        let lost = self.cx.view().recovering && self.cx.view().complete_version == 0;
        // Without other members, all writers have ended with the last process.
        let has_writers = self.cx.view().ring.members().len() > 1;
        let suspension =
            (lost && has_writers).then(|| claim::suspend_claims(self.cx.own_time().date()));
        let loss = (lost && !self.has_complete_quorum).then(|| record_loss(self.now(), LOSS_CAUSE));
        let mut ops: Vec<Op> = ops.chain(suspension).chain(loss).collect();
        ops.extend(self.request_restoration_after_loss(witness).await?);
        ops.extend(self.schedule_recheck().await?);
        ops.extend(self.cx.view().recovering.then(|| origin::UNJUDGED_ROWS.remove_op()));
        commit_local(self.cx, ops).await
    }

    async fn schedule_recheck(&self) -> Result<Option<Op>, PeerError> {
        let view = self.cx.view();
        // After a mere restart, the node is complete.
        if view.recovering && view.complete_version < view.ring.version() {
            return Ok(Some(recheck::record_recovery_op(self.cx)));
        }
        recheck::follow_peers_op(self.cx, self.last_recoveries.values().copied()).await
    }

    /// The losses of other nodes count too, because the block lists of their references may be
    /// here.
    async fn request_restoration_after_loss(&self, own: Witness) -> Result<Vec<Op>, PeerError> {
        let now = self.now();
        let losses = self.list_witnesses().map(|other| other.since).chain([own.since]);
        let latest = losses.filter(|since| *since <= now).max().unwrap_or(NEVER_LOST);
        follow_loss_ops(self.cx, latest, now).await
    }

    /// The date for a witness, by the [`MedianTime`](mews_cluster::view::MedianTime).
    fn now(&self) -> Timestamp {
        self.cx.view().median_time(self.cx.now()).date()
    }

    /// Whether this node had all rows of the newest layout before this run.
    fn is_complete(&self) -> bool {
        !self.cx.view().recovering
            && self.cx.view().complete_version >= self.cx.view().ring.version()
    }

    /// Whether this node has compared all its rows with all their holders: it neither holds back
    /// nor hands over any.
    async fn is_settled(&self) -> Result<bool, PeerError> {
        Ok(self.is_complete()
            && self.has_pulled_from_all
            && read_clean_version(self.cx).await? >= self.cx.view().ring.version()
            && held_rows::count_rows(self.cx).await? == 0)
    }

    /// The records of the other members. A time in the future is from a wrong clock, and would
    /// cover future losses.
    fn list_witnesses(&self) -> impl Iterator<Item = &Witness> {
        let now = self.now();
        self.complete_peers.values().flatten().filter(move |other| other.since <= now)
    }

    /// Whether the other members have fetched all rows of this node after this time, and have lost
    /// nothing since.
    fn have_others_fetched(&self, since: Timestamp) -> bool {
        // For clocks that differ.
        let slack = self.cx.view().config.tombstone_delay / 8;
        self.list_witnesses().all(|other| {
            let whole = since.after(slack).max(other.since);
            (whole..=self.now().after(slack)).contains(&other.last_full_sync)
        })
    }

    /// Since when this node has lost nothing, as of the end of a run.
    fn lossless_since(&self, stored: Option<Witness>) -> Timestamp {
        let view = self.cx.view();
        let ring = &self.cx.view().ring;
        let now = self.now();
        let is_new = !view.recovering && view.complete_version == 0;
        if is_new && ring.version() == 1 {
            // Nothing was written before the first layout.
            return NEVER_LOST;
        }
        if !self.has_complete_quorum {
            return now;
        }
        // The rows that this node has fetched are as complete as those of the others. During a
        // layout change, it may have been complete for a layout that lost a conflict, and fetch
        // those of other partitions now.
        let changes = ring.oldest() < ring.version();
        let fetched = view.recovering || view.complete_version < ring.version() || changes;
        let storage = ring.full_copy().nodes;
        let others =
            self.complete_peers.iter().filter(|(node, _)| fetched && storage.contains(node));
        let own = (!view.recovering && !is_new).then_some(stored);
        let known = others.map(|(_, witness)| *witness).chain(own).map(|witness| {
            // A database may have no record, and then counts from now.
            witness
                .filter(|each| each.forced >= ring.forced_version())
                .map_or(now, |each| each.since)
        });
        known.max().unwrap_or(now)
    }
}
