//! Hands rows over to their new holders before this node removes them.
//!
//! Rows may go once a write quorum of their present holders has each of them, or something later.
//! After an ordinary change of the layout, that is already so. The comparison then costs a
//! fingerprint for each partition, or the hashes of its rows where something was written since.
//! After `skip-dead-nodes`, it may not be so: a side that was only cut off has continued to
//! acknowledge writes.
//!
//! The present holders collect tombstones without asking this node. So a row that all of them lack
//! either never reached them, or was deleted. The [table of decisions](crate::returning::decision)
//! says what becomes of each such row.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mews_base::{
    id::{NodeId, Position},
    time::Timestamp,
};
use mews_cluster::{
    effect::PeerError,
    node::{control, pace::WorkKind},
    quorum,
    task::{Cx, Reason},
    view::{AgreedTime, Replicas, View},
};
use mews_domain::pager::Pager;
use mews_store::{
    Answer, Read, Rows, Stored, Table,
    digest::{CompareQuery, FULL_COPY_TABLES, Fingerprint, RowHash, RowKey, SHARDED_TABLES},
    table::key::{self, RowRange},
};

use crate::{
    facts::{
        offload_progress::{HandOverProgress, ResumePoint},
        received::Received,
    },
    gc::own_drops::forget_drops,
    pacing::{TimeSlice, rest_after_page},
    returning::{evidence::Purpose, judge::Judge, old_drops::remove_dropped_lists},
};

/// Partitions whose fingerprints are compared at a time: a question of 1 KiB, an answer of 2 KiB.
const PARTITIONS_PER_READ: usize = 64;

/// Rows per batch: at most some 1.3 MiB, with inline payloads or as pages of a manifest.
pub(super) const ROWS_PER_BATCH: usize = 32;

/// A node dials again soon after a connection has broken.
const RECONNECT_TIME: Duration = Duration::from_secs(2);

pub(super) struct HandOver<'a> {
    pub cx: &'a Cx,
    pub slice: TimeSlice,
    pub judge: Judge,
    pub purpose: Purpose,
    /// The beginning of an earlier pass over all rows, which held none back, or only discarded
    /// ones. The holders then had each remaining row, or a later one. So a row that they lack now
    /// was deleted, and needs no second question.
    pub judged_since: Option<Timestamp>,
    /// Set while a node that returns after a skipped write quorum looks for
    /// [hidden writes](super::hidden_writes).
    pub received: Option<Received>,
}

type PartitionBounds = (Position, Position);

impl HandOver<'_> {
    /// Continues table by table, first those that others refer to. Returns false if the time slice
    /// ends first.
    pub(super) async fn run(&self, progress: &mut HandOverProgress) -> Result<bool, PeerError> {
        if progress.tables_done == 0 && progress.after.is_empty() {
            // A time in the future would vouch for holders that lose rows until then.
            progress.began = self.cx.view().agreed_time(self.cx.now()).map(AgreedTime::date);
            if let Some(received) = self.received {
                Box::pin(super::returned_buckets::settle_buckets(self.cx, received)).await?;
            }
        }
        let tables = [&FULL_COPY_TABLES[..], &SHARDED_TABLES[..]].concat();
        while let Some(table) = tables.get(progress.tables_done).copied() {
            for chunk in self.list_released(table).chunks(PARTITIONS_PER_READ) {
                let left = |positions: &&PartitionBounds| {
                    let (_, until) = key_range(table, **positions);
                    until.is_none_or(|until| until > progress.after)
                };
                let left: Vec<PartitionBounds> = chunk.iter().filter(left).copied().collect();
                let incomplete = self.find_incomplete(table, &left, progress).await?;
                let differing = BTreeSet::from_iter(self.find_differing(table, left).await?);
                for positions in differing.union(&incomplete).copied() {
                    let is_incomplete = incomplete.contains(&positions);
                    if !self.hand_over_partition(table, positions, is_incomplete, progress).await? {
                        return Ok(false);
                    }
                }
            }
            progress.tables_done += 1;
            progress.after.clear();
        }
        Ok(true)
    }

    /// The partitions that this node no longer holds. Nodes with a role compare full copies among
    /// each other. A node without a role has to hand them over.
    fn list_released(&self, table: Table) -> Vec<PartitionBounds> {
        let ring = &self.cx.view().ring;
        let me = self.cx.view().node;
        if FULL_COPY_TABLES.contains(&table) {
            let member = ring.members().contains(&me);
            return if member { Vec::new() } else { vec![(Position(0), Position(0))] };
        }
        ring.partitions().filter(|(first, _)| !ring.holds(me, *first)).collect()
    }

    fn replica_sets(&self, table: Table, (first, _): PartitionBounds) -> Vec<Replicas<'_>> {
        let ring = &self.cx.view().ring;
        if FULL_COPY_TABLES.contains(&table) {
            ring.full_copy_write_sets()
        } else {
            ring.write_sets(first)
        }
    }

    /// The partitions whose rows on this node are not the same as on a write quorum.
    async fn find_differing(
        &self,
        table: Table,
        partitions: Vec<PartitionBounds>,
    ) -> Result<Vec<PartitionBounds>, PeerError> {
        let question = |of: &[PartitionBounds]| {
            let ranges = of.iter().map(|(first, last)| (table, *first, *last));
            Read::Compare(CompareQuery::Positions(ranges.collect()))
        };
        let ours = quorum::read_local(self.cx, question(&partitions)).await?;
        let ours = partitions.into_iter().zip(into_fingerprints(ours).unwrap_or_default());
        let (partitions, ours): (Vec<PartitionBounds>, Vec<Fingerprint>) =
            ours.filter(|(_, ours)| ours.rows > 0).unzip();
        if partitions.is_empty() {
            return Ok(partitions);
        }
        let sets: Vec<_> = partitions.iter().map(|each| self.replica_sets(table, *each)).collect();
        let theirs = self
            .read_from_all(sets.iter().flatten(), &question(&partitions), into_fingerprints)
            .await;
        let same = |at: usize| {
            let has = |node: &NodeId| theirs.get(node).and_then(|all| all.get(at)) == ours.get(at);
            has_write_quorum(&sets[at], has)
        };
        let differing = partitions.iter().enumerate().filter(|(at, _)| !same(*at));
        Ok(differing.map(|(_, positions)| *positions).collect())
    }

    /// The partitions in which the holders' rows of this table may [name data](super::named_data)
    /// that the pass has not sent.
    async fn find_incomplete(
        &self,
        table: Table,
        partitions: &[PartitionBounds],
        progress: &HandOverProgress,
    ) -> Result<BTreeSet<PartitionBounds>, PeerError> {
        let mut incomplete = BTreeSet::new();
        // After a discard, missing rows count as deleted. But another node may have published their
        // object meanwhile.
        let has_met_doubt = progress.has_kept_rows || self.judged_since.is_some();
        if has_met_doubt {
            for named in super::named_data::list_named_tables(table) {
                incomplete.extend(self.find_differing(*named, partitions.to_vec()).await?);
            }
        }
        Ok(incomplete)
    }

    /// Compares the rows of a partition, page by page.
    async fn hand_over_partition(
        &self,
        table: Table,
        positions: PartitionBounds,
        is_incomplete: bool,
        progress: &mut HandOverProgress,
    ) -> Result<bool, PeerError> {
        let (first, until) = key_range(table, positions);
        let sets = self.replica_sets(table, positions);
        debug_assert!(
            sets.iter().all(|set| !set.nodes.contains(&self.cx.view().node)),
            "the own copy proves nothing"
        );
        let mut page_start = first.max(progress.after.clone());
        let mut pager = Pager::local(self.cx, table, (page_start.clone(), until.clone()));
        while let Some(mut rows) = pager.next_page().await? {
            if self.cx.view().is_left_out {
                if table == Table::Intent {
                    Box::pin(remove_dropped_lists(self.cx, &rows)).await?;
                }
                rows = forget_drops(self.cx, table, rows).await?;
            }
            self.hand_over_page(table, &sets, rows, progress).await?;
            let page_end = pager.next.clone().or_else(|| until.clone());
            if is_incomplete {
                let range = (page_start, page_end.clone());
                self.complete_owners(table, positions.0, range, progress).await?;
            }
            let Some(next) = page_end else { break };
            progress.after.clone_from(&next);
            page_start = next;
            if self.slice.is_over(self.cx) {
                return Ok(false);
            }
            rest_after_page(&pager, WorkKind::Maintenance).await;
        }
        Ok(true)
    }

    pub(super) async fn hand_over_page(
        &self,
        table: Table,
        sets: &[Replicas<'_>],
        rows: Rows,
        progress: &mut HandOverProgress,
    ) -> Result<(), PeerError> {
        for chunk in self.find_underreplicated(table, sets, rows).await.chunks(ROWS_PER_BATCH) {
            self.hand_over_with_retry(table, sets, chunk, progress).await?;
        }
        Ok(())
    }

    /// [`Self::hand_over_rows`]. The first rows of a pass that have to wait get a second try, and
    /// then mark its [`ResumePoint`].
    async fn hand_over_with_retry(
        &self,
        table: Table,
        sets: &[Replicas<'_>],
        rows: &[(Vec<u8>, Stored)],
        progress: &mut HandOverProgress,
    ) -> Result<(), PeerError> {
        let before = progress.clone();
        let mut result = self.hand_over_rows(table, sets, rows, progress).await;
        if before.waiting > 0 {
            return result;
        }
        if progress.waiting > 0 || result == Err(PeerError::Unreachable) {
            self.cx.sleep(RECONNECT_TIME, Reason("waiting for a new connection")).await;
            progress.waiting = 0;
            result = self.hand_over_rows(table, sets, rows, progress).await;
        }
        // Also after an error, because the number of waiting rows is stored then, too.
        if progress.waiting > 0 {
            self.mark_resume_point(before).await;
        }
        result
    }

    pub(super) async fn mark_resume_point(&self, before: HandOverProgress) {
        let mut point = self.cx.ask(control::Recall::<ResumePoint>::default()).await;
        point.record_wait(self.cx.view(), before);
        self.cx.ask(control::Remember(point)).await;
    }

    /// The rows that are not the same on a write quorum.
    async fn find_underreplicated(&self, table: Table, sets: &[Replicas<'_>], rows: Rows) -> Rows {
        if rows.is_empty() {
            return rows;
        }
        let hash =
            |(key, value): &(Vec<u8>, Stored)| (RowKey::from(key.clone()), RowHash::of(key, value));
        let hashes = rows.iter().map(hash).collect();
        let question = Read::Compare(CompareQuery::Same { table, rows: hashes });
        let same =
            self.read_from_all(sets, &question, |answer| answer.into_compared().into_flags()).await;
        let has = |node: &NodeId, at: usize| {
            same.get(node).and_then(|flags| flags.get(at)).copied().unwrap_or(false)
        };
        let rows = rows.into_iter().enumerate();
        let lacking = rows.filter(|(at, _)| !has_write_quorum(sets, |node| has(node, *at)));
        lacking.map(|(_, row)| row).collect()
    }

    /// The answers of the members of these sets. Members that do not answer are omitted, and so are
    /// those whose clocks the view lacks: without them, old rows might look young.
    pub(super) async fn read_from_all<'s, T>(
        &self,
        sets: impl IntoIterator<Item = &'s Replicas<'s>>,
        read: &Read,
        parse: impl Fn(Answer) -> Option<T>,
    ) -> BTreeMap<NodeId, T> {
        let View { node: me, peers, .. } = self.cx.view();
        let has_clock =
            |node: &NodeId| node == me || peers.get(node).is_some_and(|peer| peer.clock.is_some());
        let nodes = sets.into_iter().flat_map(|set| set.nodes.iter().copied());
        let nodes: BTreeSet<NodeId> = nodes.filter(has_clock).collect();
        let calls: Vec<_> =
            nodes.into_iter().map(|node| (node, self.cx.read(node, read.clone()))).collect();
        let mut answers = BTreeMap::new();
        for (node, call) in calls {
            match call.await {
                Ok(answer) => answers.extend(parse(answer).map(|answer| (node, answer))),
                Err(error) => log::debug!("cannot compare rows with {node}: {error}"),
            }
        }
        answers
    }
}

/// The first key, and the first key after these positions.
fn key_range(table: Table, positions: PartitionBounds) -> RowRange {
    if FULL_COPY_TABLES.contains(&table) { key::ALL } else { key::partition_range(positions) }
}

/// Whether a write quorum of each set has it. In every consistency mode, this means the quorum that
/// overlaps with that of reads.
pub(super) fn has_write_quorum(sets: &[Replicas<'_>], has: impl Fn(&NodeId) -> bool) -> bool {
    sets.iter().all(|set| {
        let holders = set.nodes.iter().filter(|node| has(node)).count();
        holders + set.sync_quorum() > set.nodes.len()
    })
}

fn into_fingerprints(answer: Answer) -> Option<Vec<Fingerprint>> {
    answer.into_compared().into_fingerprints()
}
