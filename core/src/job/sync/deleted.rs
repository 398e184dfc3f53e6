//! Removes rows that were deleted without this node.
//!
//! A tombstone is collected once all holders have it. But a database that was restored from a copy lacks the tombstones
//! that came after it, and a node without a role does not delay their collection. Such a database may contain objects
//! that were deleted long ago. Other nodes do not fetch rows of a recovering node. At the end of its recovery, it
//! removes what was deleted.
//!
//! **The rule.** An old row was deleted or never acknowledged if none of its other holders has it or a later one at its
//! key, and a read quorum of them are witnesses. A witness has all rows that it should have, and has [lost none](Witness)
//! since the row was written. Each acknowledged row is on a write quorum. So without a deletion, one witness of a read
//! quorum would have it, or a later one.
//!
//! The others may have an earlier row at the key: that of the last acknowledged write, or its tombstone. This node had it
//! too, or would have fetched it, but the later row replaced it here. So it fetches theirs before it vouches. Otherwise,
//! the others would fetch a row whose data they have dropped, and lose the acknowledged one.
//!
//! References to blocks are removed only if no holder lists their data either, so that no remaining object loses its
//! blocks.
//!
//! With `consistency_mode = "dangerous"`, a write is acknowledged by one node alone, and nothing is removed.
//!
//! In any other case, the row stays. It may be the only copy: all databases were lost, and this one was restored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    Fault, Heard, Run,
    compare::{PositionRange, cut, key_range},
};
use crate::{
    effect::PeerError,
    flow::Window,
    id::{NodeId, Position, VersionId},
    job::{
        PAGE, commit_local, hand_over, offload, remove,
        repair::refs::{self, Remains},
        rest, scan_local,
    },
    node::pace::Work,
    quorum,
    rpc::PATIENCE,
    store::{
        Batch, Guard, Op, Outcome, Read, SYNCED_KEY, Table, claim,
        digest::{Question, RowHash, RowKey, SHARDED},
    },
    table::{
        self,
        block::BlockRefRow,
        key, merge,
        object::{Content, ObjectRow},
        queue::QueueItem,
        upload::UploadRow,
    },
    task::{Cx, Reason},
    time::Timestamp,
    view::{Consistency, View},
};

/// The key of this node's [`Witness`] in [`Table::Meta`].
pub(in crate::job) const WITNESS_KEY: &[u8] = b"witness";

/// Rows that objects and uploads refer to at their own position are removed with them. References to blocks are at
/// other positions. Where this node is no holder, each row is compared by itself.
const TABLES: [Table; 5] =
    [Table::Object, Table::Upload, Table::BlockRef, Table::Part, Table::Manifest];

/// References whose data is checked concurrently.
const WINDOW: usize = 16;

/// Bytes of rows per check, some 50,000 rows. Each check waits as long as writes may be in flight.
const SUSPECTS: usize = 16 << 20;

/// Since when a database has lost nothing. If it lacks a later row, the row was deleted, or is on a write quorum of the
/// other holders. The same applies to all rows of a node that has [compared](Self::compared) them since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::job) struct Witness {
    #[serde(rename = "s")]
    since: Timestamp,
    /// The [forced](crate::view::Ring::forced) version that this takes into account.
    #[serde(rename = "f")]
    forced: u64,
    /// The greatest `since` of the other members when they had last fetched all rows of this node. They had these rows
    /// after that loss.
    #[serde(rename = "c", default)]
    compared: Timestamp,
    /// Since when others fetch all its rows: its last recovery or layout change.
    #[serde(rename = "w", default)]
    whole: Timestamp,
    /// The beginning of the last run that has fetched the rows of all storage nodes.
    #[serde(rename = "a", default)]
    all: Timestamp,
}

impl Witness {
    pub(in crate::job) fn decode(value: Option<&Vec<u8>>) -> Option<Self> {
        value.and_then(|value| table::decode(Table::Meta, value).ok())
    }

    /// Whether it can tell the fate of a row that was written at this time. An eighth of the tombstone delay is for
    /// clocks that differ.
    fn is_of(self, view: &View, written: Timestamp, compared: Timestamp) -> bool {
        self.forced >= view.ring.forced()
            && (self.since <= compared
                || self.since.after(view.config.tombstone_delay / 8) <= written)
    }
}

/// Whether a read quorum of a position's replicas are witnesses of a row that was written at this time. If none of them
/// has it, it was deleted or never acknowledged. `compared` is that of the node with the row.
pub(in crate::job) fn is_witnessed(
    view: &View,
    position: Position,
    witnesses: &[(NodeId, Option<Witness>)],
    written: Timestamp,
    compared: Timestamp,
) -> bool {
    let replicas = view.ring.replicas(position);
    let witnesses = witnesses.iter().filter(|(node, witness)| {
        replicas.nodes.contains(node)
            && witness.is_some_and(|each| each.is_of(view, written, compared))
    });
    witnesses.count() >= replicas.sync_quorum()
}

/// See [`Witness::compared`].
pub(in crate::job) async fn compared(cx: Cx, view: &View) -> Result<Timestamp, PeerError> {
    let stored = quorum::get_local(cx, view, vec![(Table::Meta, WITNESS_KEY.to_vec())]).await?;
    let witness = Witness::decode(stored.first().and_then(Option::as_ref));
    Ok(witness.map_or(ALWAYS, |witness| witness.compared))
}

/// The database has never lost anything.
const ALWAYS: Timestamp = Timestamp(0);

/// A row that another holder lacks.
struct Suspect {
    at: PositionRange,
    key: Vec<u8>,
    value: Vec<u8>,
    written: Timestamp,
}

impl Suspect {
    fn size(&self) -> usize {
        size_of::<Self>() + self.key.len() + self.value.len()
    }

    /// Whether a holder has neither this row nor a later one, but `theirs`.
    fn is_unknown_to(&self, theirs: Option<&Vec<u8>>) -> bool {
        let Some(theirs) = theirs else { return true };
        // In the other tables, all rows at a key are of one write.
        matches!(self.at.0, Table::Object | Table::Part | Table::Manifest)
            && merge::encoded(self.at.0, theirs.clone(), self.value.clone())
                .is_ok_and(|merged| merged != *theirs)
    }

    /// Removes the row. If this node is its holder, also queues the cleanup of what it refers to.
    fn removal(&self, view: &View, now: Timestamp) -> Vec<Op> {
        let (table, key) = (self.at.0, self.key.clone());
        if !view.ring.holds(view.node, self.at.1) {
            return vec![Op::Forget { table, key }];
        }
        match key::upload_parts(&key).filter(|_| table == Table::Upload) {
            // The upload was aborted or completed: its object may exist.
            Some((_, upload)) => {
                let job = QueueItem::TidyUpload { position: self.at.1, upload };
                vec![Op::Forget { table, key }, Op::Enqueue { due: now, job }]
            }
            None => vec![remove(table, key)],
        }
    }
}

impl Run<'_> {
    /// Records in the database that it has all rows that this node should have under this layout version, and since
    /// when.
    pub(super) async fn mark(&self, heard: Heard) -> Result<(), PeerError> {
        let keys = [SYNCED_KEY, WITNESS_KEY].map(|key| (Table::Meta, key.to_vec()));
        let stored = quorum::get_local(self.cx, self.view, keys.to_vec()).await?;
        let witness = Witness::decode(stored.get(1).and_then(Option::as_ref));
        let before = witness.unwrap_or_default();
        let witness = Witness {
            since: self.since(heard, witness),
            forced: self.view.ring.forced(),
            compared: self.compared(before).await?,
            whole: if self.is_complete() { before.whole } else { self.now() },
            all: if self.has_heard_all() { self.began } else { before.all },
        };
        let rows = [self.view.ring.version().to_be_bytes().to_vec(), table::encode(&witness)];
        let rows = keys.into_iter().zip(rows).zip(stored);
        let changed = rows.filter(|((_, value), stored)| Some(value) != stored.as_ref());
        let ops =
            changed.map(|(((table, key), value), _)| Op::Merge { table, key, value, inline: None });
        // The promises that were lost with the rows do not come back. After a mere restart, the node is complete. A new
        // member has lost nothing, but cannot be told apart.
        let lost = self.view.recovering && self.view.complete == 0;
        let suspension = lost.then(|| claim::suspension(self.cx.now().wall));
        let ops: Vec<Op> = ops.chain(suspension).collect();
        if ops.is_empty() { Ok(()) } else { commit_local(self.cx, self.view, ops).await }
    }

    /// See [`View::by_most_clocks`].
    fn now(&self) -> Timestamp {
        self.view.by_most_clocks(self.cx.now())
    }

    /// Whether this node had all rows of the newest layout before this run.
    fn is_complete(&self) -> bool {
        !self.view.recovering && self.view.complete >= self.view.ring.version()
    }

    /// Whether this run has fetched the rows of all other storage nodes, and none of these has lacked any.
    fn has_heard_all(&self) -> bool {
        let sets = self.view.ring.full_copy_write_sets();
        let mut others =
            sets.iter().flat_map(|set| set.nodes).filter(|node| **node != self.view.node);
        others.all(|node| {
            self.whole.contains_key(node)
                && !self.partial.contains(node)
                && !self.lost.contains(node)
        })
    }

    /// See [`Witness::compared`].
    async fn compared(&self, own: Witness) -> Result<Timestamp, PeerError> {
        let (view, now) = (self.view, self.now());
        if !self.is_complete()
            || !self.has_heard_all()
            || offload::settled(self.cx, view).await? < view.ring.version()
        {
            return Ok(own.compared);
        }
        // A later time is of a wrong clock, and would cover losses to come.
        let others = self.whole.values().flatten().filter(|other| other.since <= now);
        // For clocks that differ.
        let slack = view.config.tombstone_delay / 8;
        let have_fetched = others.clone().all(|other| {
            let whole = own.whole.after(slack).max(other.since);
            (whole..=now.after(slack)).contains(&other.all)
        });
        let losses = others.filter(|_| have_fetched).map(|other| other.since);
        Ok(losses.chain([own.compared]).max().unwrap_or(own.compared))
    }

    /// Since when this node has lost nothing, as of the end of a run.
    fn since(&self, heard: Heard, stored: Option<Witness>) -> Timestamp {
        let (view, ring, now) = (self.view, &self.view.ring, self.now());
        let is_new = !view.recovering && view.complete == 0;
        if is_new && ring.version() == 1 {
            // Nothing was written before the first layout.
            return ALWAYS;
        }
        if heard < Heard::Quorum {
            return now;
        }
        // The rows that this node has fetched are as complete as those of the others. During a layout change, it may
        // have been complete for a layout that lost a conflict, and fetch those of other partitions now.
        let changes = ring.oldest() < ring.version();
        let fetched = view.recovering || view.complete < ring.version() || changes;
        let storage = ring.full_copy().nodes;
        let others = self.whole.iter().filter(|(node, _)| fetched && storage.contains(node));
        let own = (!view.recovering && !is_new).then_some(stored);
        let known = others.map(|(_, witness)| *witness).chain(own).map(|witness| {
            // A database of an earlier release does not know.
            witness.filter(|each| each.forced >= ring.forced()).map_or(now, |each| each.since)
        });
        known.max().unwrap_or(now)
    }

    /// Removes rows that were deleted without this node, once it has fetched those of the others. Returns false if a
    /// peer has stopped answering, and this has to be retried: once this node counts as complete, the others fetch all
    /// its rows.
    pub(super) async fn remove_deleted(
        &self,
        partitions: impl Iterator<Item = (Position, Position)>,
    ) -> Result<bool, PeerError> {
        let is_alone = self.view.config.consistency == Consistency::Dangerous;
        if is_alone || self.view.ring.forced() > offload::settled(self.cx, self.view).await? {
            // One node may have acknowledged these rows without the others: in this mode, or because they continued
            // without its side.
            return Ok(true);
        }
        let mut all = true;
        let mut by_peer: BTreeMap<NodeId, Vec<PositionRange>> = BTreeMap::new();
        for (first, last) in partitions {
            let ring = &self.view.ring;
            let holds = ring.holds(self.view.node, first);
            let tables = if holds { &TABLES[..] } else { &SHARDED[..] };
            let readers = ring.replicas(first).nodes;
            // All members have been asked about the tables of which each has a full copy.
            if let Some(peer) = readers.iter().find(|node| self.whole.contains_key(node)) {
                let ranges = by_peer.entry(*peer).or_default();
                ranges.extend(tables.iter().map(|table| (*table, first, last)));
            }
        }
        for (peer, ranges) in by_peer {
            match self.suspect(peer, ranges).await {
                Err(Fault::Own(error)) => return Err(error),
                Err(Fault::Peer(error)) => {
                    log::info!("sync: cannot get the deletions of {peer}: {error}");
                    all = false;
                }
                Ok(()) => {}
            }
        }
        Ok(all)
    }

    /// Finds old rows that `peer` lacks in these ranges, and checks them.
    async fn suspect(&self, peer: NodeId, ranges: Vec<PositionRange>) -> Result<(), Fault> {
        let (mut level, mut positions) = (ranges, Vec::new());
        while !level.is_empty() {
            let differs =
                self.differing(peer, &level, |theirs, ours| ours.rows > 0 && theirs != ours);
            let differs = differs.await?;
            level = Vec::new();
            for (range, _) in differs {
                match cut(range) {
                    Some(parts) => level.extend(parts),
                    None => positions.push(range),
                }
            }
        }
        let mut suspects = Vec::new();
        for at in positions {
            let (table, position, _) = at;
            let (from, until) = key_range(table, position);
            let (mut from, until) = (from.into_vec(), until.map(RowKey::into_vec));
            loop {
                let began = self.cx.now().mono;
                let page = scan_local(self.cx, self.view, table, from, until.clone(), PAGE).await;
                let page = page.map_err(Fault::Own)?;
                suspects.extend(self.lacking_at(peer, at, page.rows).await?);
                if suspects.iter().map(Suspect::size).sum::<usize>() >= SUSPECTS {
                    self.check(std::mem::take(&mut suspects)).await?;
                }
                let Some(next) = page.next else { break };
                from = next;
                rest(self.cx, Work::Owed, began, 1).await;
            }
        }
        self.check(suspects).await
    }

    /// The rows that `peer` lacks or has differently, and that are so old that their tombstones may have been
    /// collected.
    async fn lacking_at(
        &self,
        peer: NodeId,
        at: PositionRange,
        rows: Vec<(Vec<u8>, Vec<u8>)>,
    ) -> Result<Vec<Suspect>, Fault> {
        let delay = self.view.config.tombstone_delay;
        let now = self.now();
        let suspect = |(key, value): (Vec<u8>, Vec<u8>)| {
            let written = written(at.0, &key, &value)?;
            // An eighth less, because clocks differ.
            let is_old = written.after(delay - delay / 8) <= now;
            is_old.then_some(Suspect { at, key, value, written })
        };
        let old: Vec<Suspect> = rows.into_iter().filter_map(suspect).collect();
        if old.is_empty() {
            return Ok(old);
        }
        let hash =
            |row: &Suspect| (RowKey::from(row.key.clone()), RowHash::of(&row.key, &row.value));
        let question = Question::Same { table: at.0, rows: old.iter().map(hash).collect() };
        let same = self.ask(peer, question).await?.flags().unwrap_or_default();
        let lacks = |at: usize| same.get(at) == Some(&false);
        Ok(old.into_iter().enumerate().filter(|(at, _)| lacks(*at)).map(|(_, row)| row).collect())
    }

    /// Removes the rows that were deleted.
    async fn check(&self, suspects: Vec<Suspect>) -> Result<(), Fault> {
        if suspects.is_empty() {
            return Ok(());
        }
        // A write in flight may have reached this node first.
        self.cx.sleep(PATIENCE * 2, Reason("writes under way")).await;
        let mut removed = 0;
        for some in suspects.chunk_by(|a, b| a.at == b.at).flat_map(|rows| rows.chunks(PAGE)) {
            let Some((table, ..)) = some.first().map(|row| row.at) else { continue };
            let (mut deleted, others) = self.deleted(some).await?;
            if table == Table::BlockRef {
                deleted = self.unlisted(deleted).await;
            }
            removed += deleted.len();
            self.remove(&deleted).await.map_err(Fault::Own)?;
            for (node, keys) in others {
                self.fetch(node, table, keys).await?;
            }
        }
        if removed > 0 {
            log::info!("sync: removed {removed} rows that were deleted while this node was down");
        }
        Ok(())
    }

    /// The rows that were deleted or never acknowledged, and the keys at which other holders have earlier ones. All are
    /// of one position.
    async fn deleted<'s>(
        &self,
        rows: &'s [Suspect],
    ) -> Result<(Vec<&'s Suspect>, BTreeMap<NodeId, Vec<RowKey>>), Fault> {
        let (mut deleted, mut others) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        let Some((table, position, _)) = rows.first().map(|row| row.at) else {
            return Ok((deleted, others));
        };
        let ring = &self.view.ring;
        let keys = rows.iter().map(|row| (table, row.key.clone()));
        let read =
            Read::Get([(Table::Meta, WITNESS_KEY.to_vec())].into_iter().chain(keys).collect());
        let holders = ring.holders(position).into_iter().filter(|node| *node != self.view.node);
        let calls: Vec<_> = holders.map(|node| (node, self.cx.read(node, read.clone()))).collect();
        let compared = compared(self.cx, self.view).await.map_err(Fault::Own)?;
        let (mut answers, mut witnesses) = (Vec::new(), Vec::new());
        for (node, call) in calls {
            let answer = match call.await {
                Ok(answer) => answer,
                // A retry would find the same damaged row. It is no evidence for either case.
                Err(PeerError::Store(_)) => continue,
                Err(error) if self.whole.contains_key(&node) => return Err(Fault::Peer(error)),
                Err(_) => continue,
            };
            let mut values = answer.into_values().into_iter();
            witnesses.push((node, Witness::decode(values.next().flatten().as_ref())));
            answers.push((node, values.collect::<Vec<_>>()));
        }
        let holds = ring.holds(self.view.node, position);
        for (at, row) in rows.iter().enumerate() {
            let theirs = |(_, values): &(NodeId, Vec<Option<Vec<u8>>>)| values.get(at).cloned();
            let is_unknown = answers.iter().all(|answer| {
                theirs(answer).is_some_and(|theirs| row.is_unknown_to(theirs.as_ref()))
            });
            let earlier = answers.iter().filter(|answer| theirs(answer).flatten().is_some());
            let earlier: Vec<NodeId> = earlier.map(|(node, _)| *node).collect();
            // Without an earlier one, a holder removes these with the object or upload.
            let is_alone =
                !holds || !matches!(table, Table::Part | Table::Manifest) || !earlier.is_empty();
            if is_unknown
                && is_alone
                && is_witnessed(self.view, position, &witnesses, row.written, compared)
            {
                deleted.push(row);
                for node in earlier.into_iter().filter(|_| holds) {
                    others.entry(node).or_default().push(row.key.clone().into());
                }
            }
        }
        Ok((deleted, others))
    }

    /// The references whose data no holder lists.
    async fn unlisted<'s>(&self, rows: Vec<&'s Suspect>) -> Vec<&'s Suspect> {
        let (mut window, mut unlisted) = (Window::new(WINDOW), Vec::new());
        for row in rows {
            if window.is_full() {
                unlisted.extend(window.next().await.flatten());
            }
            window.push(async move {
                let gone = self.is_unlisted(row).await;
                gone.unwrap_or_else(|error| {
                    log::debug!(
                        "sync: keeping a reference whose data may still be in use: {error}"
                    );
                    false
                })
                .then_some(row)
            });
        }
        while let Some(row) = window.next().await {
            unlisted.extend(row);
        }
        unlisted
    }

    async fn is_unlisted(&self, row: &Suspect) -> Result<bool, PeerError> {
        let (cx, view) = (self.cx, self.view);
        let reference = table::decode(Table::BlockRef, &row.value).map_err(PeerError::Store)?;
        let data = row.key.get(32..48).and_then(VersionId::from_slice);
        let (BlockRefRow::Live { owner: Some(owner) }, Some(data)) = (reference, data) else {
            return Ok(false);
        };
        let from = key::intent(owner, data);
        let until = key::after_prefix(&from);
        if view.ring.holds(view.node, owner)
            && !scan_local(cx, view, Table::BlockList, from, until, 1).await?.rows.is_empty()
        {
            // This node lists the data, and the reference is removed with it.
            return Ok(false);
        }
        let mut holders = view.ring.keepers(owner);
        holders.retain(|node| *node != view.node);
        Ok(refs::remains(cx, view, &holders, owner, data).await? == Remains::Nothing)
    }

    /// Removes rows, unless they were written again.
    async fn remove(&self, rows: &[&Suspect]) -> Result<(), PeerError> {
        let now = self.cx.now().wall;
        let batch = |rows: &[&Suspect]| {
            let ops: Vec<Op> = rows.iter().flat_map(|row| row.removal(self.view, now)).collect();
            let unchanged = rows.iter().map(|row| Guard::Unchanged {
                table: row.at.0,
                key: row.key.clone(),
                value: row.value.clone(),
            });
            let mut batch = Batch::new(now, ops);
            batch.guards.extend(unchanged);
            batch
        };
        if rows.is_empty() {
            return Ok(());
        }
        if let Outcome::Refused { .. } = self.cx.commit(self.view.node, batch(rows)).await? {
            for row in rows {
                self.cx.commit(self.view.node, batch(&[row])).await?;
            }
        }
        Ok(())
    }
}

/// When a row was written. `None` for tombstones, and for rows that do not decode.
fn written(table: Table, row_key: &[u8], value: &[u8]) -> Option<Timestamp> {
    let id = if table == Table::Object {
        let row: ObjectRow = table::decode(table, value).ok()?;
        return (row.content != Content::Deleted).then(|| row.written());
    } else if table == Table::Upload {
        let row: UploadRow = table::decode(table, value).ok()?;
        key::upload_parts(row_key).filter(|_| row.is_open()).map(|parts| parts.1)
    } else if table == Table::BlockRef {
        let row: BlockRefRow = table::decode(table, value).ok()?;
        row_key.get(32..48).and_then(VersionId::from_slice).filter(|_| row.is_live())
    } else {
        return hand_over::written(table, row_key, value);
    };
    id.map(|id| id.stamp().wall())
}
