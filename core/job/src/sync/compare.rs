//! Narrows down the differences between this node and a peer to single rows.

use std::time::Duration;

use mews_base::{
    id::{NodeId, Position},
    time::Instant,
};
use mews_cluster::{
    effect::PeerError, node::pace::WorkKind, quorum, task::PageKind, view::SyncLimits,
};
use mews_domain::{meta, pages::split_into_pages};
use mews_store::{
    Guard, Op, StoreError, Table,
    digest::{
        CompareQuery, CompareResult, FULL_COPY_TABLES, Fingerprint, FullRow, KeyRange, RowHash,
        RowKey, to_inline_bytes,
    },
    table::{
        self, key,
        object::{Content, ObjectRow},
    },
};

use super::{SyncError, SyncRun};
use crate::{
    pacing::{run_concurrently, yield_to_requests},
    report::{NEXT_RUN, fail},
    rows::commit_if,
};

/// A range of positions that differs is split into this many parts. A partition of 256 positions
/// takes two rounds.
const FAN_OUT: u32 = 16;

/// Ranges per question: some 10 KiB each way.
const RANGES_PER_READ: usize = 512;

/// Ranges that fit into a page of hashes are pulled concurrently, because each takes two round
/// trips.
const CONCURRENT_RANGES: usize = 16;

/// Pages of hashes in one answer about a long range: 2 MiB with keys of 1 KiB.
const HASH_PAGES_MAX: usize = 8;

/// The size of a usual page of hashes, and the least size of a page of rows.
const SMALL_PAGE_BYTES: usize = 32 << 10;

/// The approximate size of a page of rows that is fetched and committed. Its commit occupies the
/// writer for some ten milliseconds.
pub(super) const PAGE_BYTES: usize = 1 << 20;

pub(super) type PositionRange = (Table, Position, Position);

/// A range of positions, with the peer's and this node's number of rows.
pub(super) type DifferingRange = (PositionRange, (u64, u64));

/// A range whose hashes fit into one page.
pub(super) struct SmallRange {
    pub table: Table,
    pub keys: KeyRange,
    /// The peer's number of rows.
    pub rows: u64,
}

type TablePage = (Table, Vec<(RowKey, RowHash)>);

struct HashPage {
    hashes: Vec<(RowKey, RowHash)>,
    /// The start of the next page, if there may be one.
    next: Option<RowKey>,
}

/// Joins the ranges that follow each other.
fn join_ranges(ranges: &[PositionRange]) -> Vec<PositionRange> {
    let runs = ranges.chunk_by(|(table, _, last), (next_table, first, _)| {
        table == next_table && last.0.checked_add(1) == Some(first.0)
    });
    runs.map(|run| (run[0].0, run[0].1, run[run.len() - 1].2)).collect()
}

/// Adds a range, as a part of the last one if they are adjacent and fit into one page of hashes.
pub(super) fn append_range(ranges: &mut Vec<SmallRange>, range: SmallRange, page_rows: usize) {
    if let Some(last) = ranges.last_mut()
        && last.table == range.table
        && last.keys.1.as_ref() == Some(&range.keys.0)
        && last.rows + range.rows <= page_rows as u64
    {
        last.keys.1 = range.keys.1;
        last.rows += range.rows;
    } else {
        ranges.push(range);
    }
}

/// Takes the first ranges that stay within both limits together, and at least one. `rest` must not
/// be empty.
pub(super) fn take_group<'a, T>(
    rest: &mut &'a [T],
    ranges_max: usize,
    rows_max: u64,
    count_rows: fn(&T) -> u64,
) -> &'a [T] {
    let mut rows = 0_u64;
    let fitting = rest.iter().take(ranges_max).take_while(|range| {
        rows = rows.saturating_add(count_rows(range));
        rows <= rows_max
    });
    let (group, later) = rest.split_at(fitting.count().max(1));
    *rest = later;
    group
}

impl SyncRun<'_> {
    /// Fetches the rows that `peer` has and this node lacks in these ranges of positions.
    pub(super) async fn pull_ranges(
        &mut self,
        peer: NodeId,
        ranges: &[PositionRange],
    ) -> Result<(), SyncError> {
        let SyncLimits { leaf_rows, page_rows, .. } = self.limits();
        let lacks = |theirs: &Fingerprint, ours: &Fingerprint| theirs.rows > 0 && theirs != ours;
        let joined = join_ranges(ranges);
        let mut ranges = ranges.to_vec();
        if joined.len() < ranges.len() {
            // Most replicas are equal, and then one fingerprint for each table will do.
            let unequal = self.find_differing(peer, &joined, lacks).await?;
            ranges.retain(|(table, first, _)| {
                unequal
                    .iter()
                    .any(|((of, from, to), _)| of == table && (from..=to).contains(&first))
            });
        }
        let mut level = self.find_differing(peer, &ranges, lacks).await?;
        while !level.is_empty() {
            let mut narrower = Vec::new();
            let mut small = Vec::new();
            let mut large = Vec::new();
            for (range, (theirs, ours)) in level {
                let (table, first, last) = range;
                // Narrowing down saves nothing where most rows are missing.
                let is_sparse = ours <= theirs / 2 && theirs < page_rows as u64;
                if is_sparse || theirs <= leaf_rows {
                    let keys = (key_range(table, first).0, key_range(table, last).1);
                    append_range(&mut small, SmallRange { table, keys, rows: theirs }, page_rows);
                } else if let Some(parts) = split_positions(range) {
                    narrower.extend(parts);
                } else {
                    large.push((range, (theirs, ours)));
                }
            }
            Box::pin(self.pull_positions(peer, &large)).await?;
            self.pull_small_ranges(peer, &small).await?;
            level = self.find_differing(peer, &narrower, lacks).await?;
        }
        Ok(())
    }

    pub(super) fn limits(&self) -> SyncLimits {
        self.cx.view().config.sync
    }

    /// The bytes of rows that a peer is asked for at a time. They must arrive long before their
    /// timeout.
    pub(super) fn limit_bytes(&self, peer: NodeId) -> usize {
        let rate =
            self.cx.view().slow_rates(peer).incoming.and_then(|rate| usize::try_from(rate).ok());
        let shared = rate.unwrap_or(usize::MAX).min(8 * PAGE_BYTES);
        (shared / self.concurrent_searches).max(SMALL_PAGE_BYTES)
    }

    /// The pages of hashes or rows that a peer is asked for at a time: at least one.
    pub(super) fn limit_pages(&self, peer: NodeId) -> usize {
        (self.limit_bytes(peer) / SMALL_PAGE_BYTES)
            .min(CONCURRENT_RANGES / self.concurrent_searches)
    }

    /// How much shorter a step's rest is: its two round trips were no work, and count as rest.
    pub(super) fn discount_round_trips(&self, peer: NodeId) -> Duration {
        4 * self.cx.view().peers.get(&peer).and_then(|peer| peer.rtt).unwrap_or_default()
    }

    pub(super) async fn rest_after_page(&self, peer: NodeId, began: Instant) {
        let began = began.after(self.discount_round_trips(peer));
        yield_to_requests(self.cx, WorkKind::Recovery, began, 1).await;
    }

    /// Fetches missing rows in ranges where the peer has few.
    pub(super) async fn pull_small_ranges(
        &mut self,
        peer: NodeId,
        mut ranges: &[SmallRange],
    ) -> Result<(), SyncError> {
        while !ranges.is_empty() {
            let ranges_max = CONCURRENT_RANGES / self.concurrent_searches;
            let rows_max = (self.limit_pages(peer) * self.limits().page_rows) as u64;
            let group = take_group(&mut ranges, ranges_max, rows_max, |range| range.rows);
            Box::pin(self.pull_together(peer, group)).await?;
        }
        Ok(())
    }

    /// Asks for the hashes of all these ranges in one round trip, and for their missing rows in a
    /// second one.
    async fn pull_together(
        &mut self,
        peer: NodeId,
        ranges: &[SmallRange],
    ) -> Result<(), SyncError> {
        let began = self.cx.now().mono;
        // The room for one more hash shows that a full page is the last one.
        let limit = self.limits().page_rows + 1;
        let reads = ranges
            .iter()
            .map(|range| self.read_hashes(peer, range.table, range.keys.clone(), limit));
        let answers = run_concurrently(CONCURRENT_RANGES, reads.collect()).await?;
        let mut pages: Vec<TablePage> = Vec::new();
        let mut grown = Vec::new();
        for (range, HashPage { hashes, next }) in ranges.iter().zip(answers) {
            grown.extend(next.map(|next| (range.table, (next, range.keys.1.clone()))));
            if let Some((table, page)) = pages.last_mut()
                && *table == range.table
                && page.len() + hashes.len() <= self.limits().page_rows
            {
                page.extend(hashes);
            } else {
                pages.push((range.table, hashes));
            }
        }
        self.fetch_pages(peer, pages).await?;
        self.rest_after_page(peer, began).await;
        for (table, range) in grown {
            self.pull_range(peer, table, range).await?;
        }
        Ok(())
    }

    /// Fetches the missing rows of these pages of hashes concurrently, and returns their number.
    async fn fetch_pages(&mut self, peer: NodeId, pages: Vec<TablePage>) -> Result<u64, SyncError> {
        let concurrent = pages.len().clamp(1, self.limit_pages(peer));
        let fetches = pages
            .into_iter()
            .map(|(table, page)| self.fetch_missing(peer, table, page, concurrent));
        let fetched = run_concurrently(concurrent, fetches.collect()).await?;
        if fetched.iter().any(|(_, is_damaged)| *is_damaged) {
            self.damaged_peers.insert(peer);
        }
        let rows = fetched.iter().map(|(rows, _)| rows).sum();
        self.pulled += rows;
        Ok(rows)
    }

    /// The ranges in which the peer's rows differ from this node's.
    pub(super) async fn find_differing(
        &self,
        peer: NodeId,
        ranges: &[PositionRange],
        differ: impl Fn(&Fingerprint, &Fingerprint) -> bool,
    ) -> Result<Vec<DifferingRange>, SyncError> {
        let mut differing = Vec::new();
        for chunk in ranges.chunks(RANGES_PER_READ) {
            let theirs = self.send_question(peer, CompareQuery::Positions(chunk.to_vec())).await?;
            let theirs = expect_fingerprints(theirs, chunk.len()).map_err(SyncError::Peer)?;
            let ours = self
                .send_question(self.cx.view().node, CompareQuery::Positions(chunk.to_vec()))
                .await?;
            let ours = expect_fingerprints(ours, chunk.len())?;
            let pairs = chunk.iter().zip(theirs.into_iter().zip(ours));
            let differ = pairs.filter(|(_, (theirs, ours))| differ(theirs, ours));
            differing
                .extend(differ.map(|(range, (theirs, ours))| (*range, (theirs.rows, ours.rows))));
        }
        Ok(differing)
    }

    /// Fetches the rows of a range that this node lacks or has differently.
    pub(super) async fn pull_range(
        &mut self,
        peer: NodeId,
        table: Table,
        (mut from, until): KeyRange,
    ) -> Result<(), SyncError> {
        let mut limit = self.limits().page_rows;
        loop {
            let began = self.cx.now().mono;
            let HashPage { hashes, next } =
                self.read_hashes(peer, table, (from, until.clone()), limit).await?;
            let rows = self.pull_listed(peer, table, &hashes).await?;
            if rows > 0 {
                self.rest_after_page(peer, began).await;
            }
            let Some(next) = next else { return Ok(()) };
            let lacks_most = rows > limit as u64 / 2;
            if lacks_most && table == Table::Object {
                return Box::pin(self.pull_objects(peer, (next, until))).await;
            }
            from = next;
            limit = self.limits().page_rows * self.limit_pages(peer).min(HASH_PAGES_MAX);
        }
    }

    /// The first of a peer's hashes in a range.
    async fn read_hashes(
        &self,
        peer: NodeId,
        table: Table,
        range: KeyRange,
        limit: usize,
    ) -> Result<HashPage, SyncError> {
        let question = CompareQuery::Hashes { table, range, limit };
        let hashes = self.send_question(peer, question).await?.into_hashes();
        let hashes = hashes.ok_or_else(|| SyncError::Peer(unexpected_response()))?;
        let next = hashes.last().filter(|_| hashes.len() >= limit);
        let next = next.map(|(last, _)| RowKey::from(key::successor(last)));
        Ok(HashPage { hashes, next })
    }

    /// Fetches those of a peer's rows that this node lacks or has differently, and returns their
    /// number.
    pub(super) async fn pull_listed(
        &mut self,
        peer: NodeId,
        table: Table,
        hashes: &[(RowKey, RowHash)],
    ) -> Result<u64, SyncError> {
        let pages = hashes.chunks(self.limits().page_rows).map(|page| (table, page.to_vec()));
        self.fetch_pages(peer, pages.collect()).await
    }

    /// Returns the number of fetched rows, and whether the peer has damaged ones among the missing.
    async fn fetch_missing(
        &self,
        peer: NodeId,
        table: Table,
        hashes: Vec<(RowKey, RowHash)>,
        concurrent: usize,
    ) -> Result<(u64, bool), SyncError> {
        let lacking = self.find_missing(table, hashes.clone()).await?;
        let (rows, withheld) = self.fetch_rows(peer, table, lacking, concurrent).await?;
        let is_damaged = !withheld.is_empty() && {
            let rows = hashes.into_iter().filter(|(key, _)| withheld.contains(key)).collect();
            let still =
                self.send_question(peer, CompareQuery::Same { table, rows }).await?.into_flags();
            // A withheld row that the peer still has is damaged. Otherwise, it was deleted
            // meanwhile.
            still.ok_or_else(|| SyncError::Peer(unexpected_response()))?.contains(&true)
        };
        Ok((rows, is_damaged))
    }

    /// The keys of rows that this node lacks or has differently, except those damaged here. A
    /// damaged row may have been newer than a single peer's, so a read quorum replaces it.
    pub(super) async fn find_missing(
        &self,
        table: Table,
        rows: Vec<(RowKey, RowHash)>,
    ) -> Result<Vec<RowKey>, SyncError> {
        let differing = self.find_mismatches(table, rows).await?;
        if differing.is_empty() {
            return Ok(differing);
        }
        // A damaged row reads as empty.
        let empty = |key: RowKey| (key.clone(), RowHash::of(&key, []));
        self.find_mismatches(table, differing.into_iter().map(empty).collect()).await
    }

    /// The keys at which this node has no row or a different one.
    async fn find_mismatches(
        &self,
        table: Table,
        rows: Vec<(RowKey, RowHash)>,
    ) -> Result<Vec<RowKey>, SyncError> {
        let keys: Vec<RowKey> = rows.iter().map(|(key, _)| key.clone()).collect();
        let same =
            self.send_question(self.cx.view().node, CompareQuery::Same { table, rows }).await?;
        let same = same.into_flags().ok_or_else(|| SyncError::Local(unexpected_response()))?;
        let pairs = keys.into_iter().zip(same);
        Ok(pairs.filter(|(_, same)| !same).map(|(key, _)| key).collect())
    }

    /// Fetches these rows. Returns their number, and the keys for which the peer has no sound row.
    pub(super) async fn fetch_rows(
        &self,
        peer: NodeId,
        table: Table,
        mut keys: Vec<RowKey>,
        concurrent: usize,
    ) -> Result<(u64, Vec<RowKey>), SyncError> {
        let mut pulled = 0;
        let mut withheld = Vec::new();
        let bytes = (self.limit_bytes(peer) / concurrent).min(PAGE_BYTES);
        let mut fitting = keys.len();
        while !keys.is_empty() {
            let guard = self.collection_guard().await?;
            let asked = keys.iter().take(2 * fitting).cloned().collect();
            let question = CompareQuery::Rows { table, keys: asked, bytes };
            let rows = self.send_question(peer, question).await?.into_rows();
            let rows = rows.filter(|rows| !rows.is_empty() && rows.len() <= keys.len());
            let rows = rows.ok_or_else(|| SyncError::Peer(unexpected_response()))?;
            fitting = rows.len();
            let pairs = keys.iter().cloned().zip(rows.iter().cloned());
            let ops: Vec<Op> =
                pairs.filter_map(|(key, row)| Some(merge_op(table, key, row?))).collect();
            if table == Table::Object {
                Box::pin(self.fetch_manifests(peer, &ops)).await?;
            }
            let merged = self.merge_rows(peer, ops, guard).await?;
            pulled += merged as u64;
            self.cx.view().metrics.table(table).received.add(merged as u64);
            let first_unmerged = (0..rows.len()).filter(|at| rows[*at].is_some()).nth(merged);
            let answered = keys.drain(..first_unmerged.unwrap_or(rows.len())).zip(&rows);
            withheld.extend(answered.filter(|(_, row)| row.is_none()).map(|(key, _)| key));
        }
        Ok((pulled, withheld))
    }

    /// Fetches the missing manifests of these objects. One that was completed after the manifests
    /// were compared would be unreadable here, and reads would spread its row alone.
    pub(super) async fn fetch_manifests(
        &self,
        peer: NodeId,
        objects: &[Op],
    ) -> Result<(), SyncError> {
        let list_pages = |op: &Op| {
            let Op::Merge { key, value, .. } = op else { return None };
            let row: ObjectRow = table::decode(Table::Object, value).ok()?;
            let Content::Parts(_, parts) = row.content else { return None };
            let position = key::position_of(key)?;
            Some(parts.page_keys(position).map(|key| (Table::Manifest, key)).collect::<Vec<_>>())
        };
        let pages: Vec<_> = objects.iter().filter_map(list_pages).flatten().collect();
        for chunk in pages.chunks(self.limits().page_rows) {
            let own = quorum::get_local(self.cx, chunk.to_vec()).await?;
            let absent = chunk.iter().zip(own).filter(|(_, value)| value.is_none());
            let keys = absent.map(|((_, key), _)| key.clone().into()).collect();
            self.fetch_rows(peer, Table::Manifest, keys, 1).await?;
        }
        Ok(())
    }

    /// The guard for rows that are requested from now on: this node has collected no tombstones
    /// since. A peer may send an old row until it learns of the tombstone. Then every holder has
    /// the tombstone, and once this node has collected it, nothing rejects the old row.
    pub(super) async fn collection_guard(&self) -> Result<Guard, PeerError> {
        let count = meta::COLLECTED_COUNT.read_encoded(self.cx).await?;
        Ok(meta::COLLECTED_COUNT.guard_encoded(count))
    }

    /// Merges rows into this node's tables, in their order, and returns how many it has passed. The
    /// guard has refused the remaining ones, which have to be requested again. A row that does not
    /// decode does not block the others.
    pub(super) async fn merge_rows(
        &self,
        peer: NodeId,
        ops: Vec<Op>,
        guard: Guard,
    ) -> Result<usize, PeerError> {
        let kind = PageKind::at(self.cx.view().node, "merge rows");
        let mut merged = 0;
        for page in split_into_pages(self.cx, kind, &ops) {
            if !self.merge_page(peer, page, &guard).await? {
                break;
            }
            merged += page.len();
        }
        Ok(merged)
    }

    async fn merge_page(&self, peer: NodeId, ops: &[Op], guard: &Guard) -> Result<bool, PeerError> {
        match commit_if(self.cx, ops.to_vec(), guard.clone()).await {
            Err(PeerError::Store(StoreError::Damaged { .. })) => {}
            done => return done,
        }
        for op in ops {
            match commit_if(self.cx, vec![op.clone()], guard.clone()).await {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(PeerError::Store(error @ StoreError::Damaged { .. })) => {
                    fail!(self.cx, NEXT_RUN, "sync: cannot merge a row of node {peer}: {error}");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}

/// Splits a range of positions. `None` for a single position.
pub(super) fn split_positions(
    (table, first, last): PositionRange,
) -> Option<impl Iterator<Item = PositionRange>> {
    if first == last {
        return None;
    }
    let start = u32::from(first.0);
    let end = u32::from(last.0) + 1;
    debug_assert!(start < end, "position ranges are ordered");
    let width = (end - start).div_ceil(FAN_OUT);
    let narrow = |position: u32| u16::try_from(position).expect("between two positions");
    Some((0..FAN_OUT).map(move |part| start + part * width).take_while(move |at| *at < end).map(
        move |at| {
            let last = (at + width).min(end) - 1;
            (table, Position(narrow(at)), Position(narrow(last)))
        },
    ))
}

/// The rows of a table at a position. Full copies are at position 0 as a whole.
pub(super) fn key_range(table: Table, position: Position) -> KeyRange {
    if FULL_COPY_TABLES.contains(&table) {
        return (RowKey::new(), None);
    }
    let (from, until) = key::partition_range((position, position));
    (from.into(), until.map(RowKey::from))
}

pub(super) fn merge_op(table: Table, key: RowKey, (value, inline): FullRow) -> Op {
    let key = key.into_vec();
    let value = value.into_vec();
    Op::Merge { table, key, value, inline: to_inline_bytes(inline) }
}

fn expect_fingerprints(
    findings: CompareResult,
    count: usize,
) -> Result<Vec<Fingerprint>, PeerError> {
    let each = findings.into_fingerprints().filter(|each| each.len() == count);
    each.ok_or_else(unexpected_response)
}

/// An answer that does not fit the question. From this node, it would be a bug. A peer may run
/// another release.
pub(super) fn unexpected_response() -> PeerError {
    log::debug!("sync: unexpected answer");
    PeerError::Malformed
}
