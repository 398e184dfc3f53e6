//! Moves the index of a large bucket to more shards once the cluster has outgrown its old ones.
//!
//! Keys move in slices, in their order. A slice is *frozen*, *copied* and *moved*: each step is a
//! bound in the bucket's row ([`Reshard`]). Bounds only grow and copies merge like any rows, so a
//! run may stop anywhere, and two nodes may run at once. `s3::resharding` has the checks that
//! requests make during a move.
//!
//! Copies have data IDs of their own. So the old rows are deleted like any others, and no proof for
//! the deletion of data has to know of a move.

mod clean;
mod copy;
mod probe;
mod source;

use std::{collections::BTreeSet, time::Duration};

use copy::{CopyPhase, ShardCopier};
use mews_base::{
    id::{BucketId, Position},
    time::{Stamp, Timestamp},
};
use mews_cluster::{
    effect::PeerError,
    node::pace::WorkKind,
    quorum,
    task::{Cx, Reason},
    view::{Consistency, Resharding, View},
};
use mews_domain::{
    bucket::seal::{self, LiftError},
    index::{self, ListKind},
    pager::{PAGE_ROWS, Pager},
};
use mews_store::{
    Batch, Op, Outcome, Table,
    table::{
        self, CounterRow,
        access::{AccessKeyRow, BucketRow, Quotas},
        key,
        reshard::{KeyBound, Reshard, UNFINISHED_PREFIX},
    },
};
use probe::{commit_on_all, probe_holders, probe_nodes};

use crate::{
    JobOutcome,
    pacing::{TimeSlice, order_for_turn, run_concurrently, yield_to_requests},
    rows::{malformed_key, scan_meta},
};

/// Old shards that are read or copied at a time.
const CONCURRENT_SHARDS: usize = 16;

/// The old shards at a time while a site may lag. They are fewer, because all their calls must
/// cross the slow line to that site before they time out.
const CONCURRENT_SHARDS_WITH_SITE: usize = 4;

/// Nodes that take over a frozen slice, one after the other, if the first node does not finish it.
const DEPUTIES: usize = 2;

/// Old rows stay for this many times as long as replaced data, because downloads in progress still
/// read their lists.
const OLD_ROW_DELAY_FACTOR: u32 = 6;

/// If the preparation of a slice takes longer, it is repeated once, for the objects that clients
/// have added meanwhile.
const PREPARE_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// A move is stalled once it has frozen no slice for this long. By then, anti-entropy has repaired
/// what it can.
const STALL_TIMEOUT: Duration = Duration::from_hours(1);

/// Continues the unfinished moves, or begins one.
pub(super) async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let view = cx.view();
    let Some(config) = &view.config.resharding else { return Ok(JobOutcome::Done) };
    let unfinished = scan_meta(cx, UNFINISHED_PREFIX, PAGE_ROWS).await?;
    // In weaker modes, a read quorum may lack acknowledged writes.
    let may_freeze = view.config.consistency == Consistency::Consistent && is_cluster_stable(view);
    let slice = TimeSlice::begin_with_preparation(cx);
    let mut failure = None;
    let mut is_moving = false;
    for (row_key, _) in unfinished.rows {
        let id = row_key.strip_prefix(UNFINISHED_PREFIX).and_then(BucketId::from_slice);
        let Some(id) = id else { continue };
        let Some(row) = index::read_local_row(cx, id).await? else { continue };
        // Buckets move one after the other, unless one makes no progress.
        let active =
            row.active_reshard().map(|reshard| reshard.frozen_at.max(reshard.since.wall()));
        is_moving |= active
            .is_some_and(|at| view.is_pending(at.after(STALL_TIMEOUT), cx.now(), STALL_TIMEOUT));
        let Some(reshard) = row.reshard.clone() else { continue };
        let has_lagging_site = view.ring.has_lagging_site();
        let mut mover = BucketMove { cx, config, id, row, reshard: *reshard, has_lagging_site };
        // One bucket that cannot move does not hold up the others.
        failure = mover.run(slice, may_freeze).await.err().or(failure);
    }
    if may_freeze && !is_moving {
        begin_move(cx, config).await?;
    }
    failure.map_or(Ok(if slice.is_over(cx) { JobOutcome::Paused } else { JobOutcome::Done }), Err)
}

/// Whether all nodes are up, and no layout change is in progress. Otherwise, frozen keys might stay
/// so for long.
fn is_cluster_stable(view: &View) -> bool {
    view.ring.oldest() == view.ring.version()
        && view.ring.members().iter().all(|node| view.is_up(*node))
}

/// Begins the move of a bucket that has many objects on this node, if the cluster has outgrown its
/// shards.
async fn begin_move(cx: &Cx, config: &Resharding) -> Result<(), PeerError> {
    let view = cx.view();
    let may_move = |row: &BucketRow| {
        // With a quota, each upload asks all holders of the bucket, and old rows would count
        // towards it.
        let is_free =
            !row.deleted && row.reshard.is_none() && row.quotas.value == Quotas::default();
        is_free && index::is_outgrown(view, row.shards)
    };
    // No move begins while a site may lag. Each slice would have to wait for that site, although
    // the writes of clients do not.
    if !index::is_outgrown(view, view.config.index_shards) || view.ring.has_lagging_site() {
        return Ok(());
    }
    let mut pager = Pager::local(cx, Table::Counter, key::ALL);
    while let Some((id, value)) = pager.next_row().await? {
        // The repair of counters replaces damaged rows.
        let counts = table::decode::<CounterRow>(Table::Counter, &value).unwrap_or_default();
        let is_large = counts.objects.max(counts.versions) >= config.objects_min;
        let Some(id) = BucketId::from_slice(&id).filter(|_| is_large) else { continue };
        if index::read_local_row(cx, id).await?.filter(may_move).is_none()
            || has_owner_with_quota(cx, id).await?
        {
            continue;
        }
        probe_nodes(cx, id).await?;
        // The time of the move would hide a change of the rules that this node has missed.
        let row: Option<BucketRow> = quorum::get_confirmed_row(cx, &id.0).await?;
        let Some(mut row) = row.filter(may_move) else { continue };
        let Some(first) = find_first_shard(id, row.shards, config.shards) else { continue };
        let since = Stamp::later_than(cx.own_time().date(), row.rules_changed_at());
        let shards = config.shards;
        row.reshard =
            Some(Box::new(Reshard { since, first_shard: first, shards, ..Reshard::default() }));
        let batch = Batch::new(cx.now().wall, vec![Op::merge(id.0, &row)]);
        quorum::write_full_copy_to_majority(cx, batch).await?;
        log::info!("resharding bucket {id} from {} to {shards} index shards", row.shards);
        return Ok(());
    }
    Ok(())
}

/// Whether the bucket counts towards the quota of an access key. Such a bucket is not moved,
/// because its old rows would count towards the quota too.
async fn has_owner_with_quota(cx: &Cx, bucket: BucketId) -> Result<bool, PeerError> {
    let mut pager = Pager::local(cx, Table::AccessKey, key::ALL);
    while let Some((_, value)) = pager.next_row().await? {
        let row: AccessKeyRow = table::decode(Table::AccessKey, &value)?;
        if !row.deleted && row.permissions(bucket).owner && row.quotas.value != Quotas::default() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The first number from which `new` shards have other positions than the `old` ones. Payloads and
/// manifests keep their IDs, so at the same position they would be deleted with the old rows.
fn find_first_shard(bucket: BucketId, old: u16, new: u16) -> Option<u16> {
    let position = |shard| Position::of_shard(bucket, shard);
    let taken: BTreeSet<Position> = (0..old).map(position).collect();
    let mut firsts = (Position::FIRST_EVEN_SHARD..Position::VERSIONS_FLAG)
        .step_by(usize::from(Position::FIRST_EVEN_SHARD));
    firsts.find(|first| (*first..first + new).all(|shard| !taken.contains(&position(shard))))
}

/// The keys after the first bound, up to the second.
type KeySlice<'a> = (&'a KeyBound, &'a KeyBound);

/// The first row key, and the first one after the range.
type ShardRange = (Vec<u8>, Vec<u8>);

/// The move of one bucket.
struct BucketMove<'a> {
    cx: &'a Cx,
    config: &'a Resharding,
    id: BucketId,
    row: BucketRow,
    reshard: Reshard,
    /// No move begins while a site may lag, but one that is already running must still finish.
    has_lagging_site: bool,
}

impl BucketMove<'_> {
    async fn run(&mut self, slice: TimeSlice, may_freeze: bool) -> Result<(), PeerError> {
        let Some(rank) = self.rank() else { return Ok(()) };
        let takeover_delay =
            self.config.interval * 2 * u32::try_from(rank).expect("a few deputies");
        let is_overdue = self.has_passed(takeover_delay, self.reshard.frozen_at);
        if self.reshard.frozen > self.reshard.moved && (rank == 0 || is_overdue) {
            self.refresh_from_majority().await?;
            self.transfer_slice(self.reshard.frozen.clone(), self.create_copiers()).await?;
        }
        while rank == 0 && !slice.is_over(self.cx) {
            let began = self.cx.now().mono;
            let has_cleaned = self.delete_old_rows().await?;
            let has_keys = may_freeze && self.reshard.moved != KeyBound::All;
            if has_keys {
                self.move_next_slice().await?;
            } else if !has_cleaned {
                break;
            }
            // Until the move ends, requests take a round trip more.
            yield_to_requests(self.cx, WorkKind::Backlog, began, 1).await;
        }
        Ok(())
    }

    /// Whether `wait` has passed since a time in the bucket's row.
    fn has_passed(&self, wait: Duration, since: Timestamp) -> bool {
        !self.cx.view().is_pending(since.after(wait), self.cx.now(), wait)
    }

    /// The place of this node among the storage nodes that are up, in an order of the bucket's own.
    /// `None` if it is neither the first nor a deputy.
    fn rank(&self) -> Option<usize> {
        let nodes =
            order_for_turn(self.cx.view().ring.full_copy().nodes.to_vec(), self.id.0[0].into());
        let up = nodes.into_iter().filter(|node| self.cx.view().is_up(*node));
        up.take(1 + DEPUTIES).position(|node| node == self.cx.view().node)
    }

    /// Merges a majority's row of the bucket. Later steps write it to all shards, including its
    /// seals and rules.
    async fn refresh_from_majority(&mut self) -> Result<(), PeerError> {
        let row: Option<BucketRow> = quorum::get_confirmed_row(self.cx, &self.id.0).await?;
        if let Some(row) = row {
            self.row = table::merge::Row::merge(self.current_row(), row);
            self.reshard = *self.row.reshard.clone().expect("it was merged with a move");
        }
        Ok(())
    }

    fn current_row(&self) -> BucketRow {
        BucketRow { reshard: Some(Box::new(self.reshard.clone())), ..self.row.clone() }
    }

    fn progress_batch(&self) -> Batch {
        Batch::new(self.cx.now().wall, vec![Op::merge(self.id.0, &self.current_row())])
    }

    /// Brings the progress to a majority, and to a write quorum of each shard.
    async fn publish_progress(&self) -> Result<(), PeerError> {
        let positions = seal::shard_positions(self.id, &self.current_row());
        quorum::write_full_copy_at(self.cx, &positions, self.progress_batch()).await.map(drop)
    }

    /// Writes a part of a copy. A site that may lag must have it too: it has the original, and
    /// would lose an old object if the primary zone were lost before its next sync.
    async fn write_copy(&self, position: Position, batch: Batch) -> Result<Outcome, PeerError> {
        if self.has_lagging_site {
            quorum::write_to_all(self.cx, position, batch).await
        } else {
            quorum::write(self.cx, position, batch).await
        }
    }

    /// [`Self::write_copy`] for changes without guards.
    async fn commit_copy(&self, position: Position, ops: Vec<Op>) -> Result<(), PeerError> {
        let batch = Batch::new(self.cx.now().wall, ops);
        self.write_copy(position, batch).await.map(Outcome::assert_applied)
    }

    fn create_copiers(&self) -> Vec<ShardCopier> {
        (0..self.row.shards).map(ShardCopier::new).collect()
    }

    /// Moves the next slice. Its block lists are copied before it is frozen, because that may take
    /// long. This also finds damaged objects while clients can still delete them.
    async fn move_next_slice(&mut self) -> Result<(), PeerError> {
        let Self { cx, id, .. } = *self;
        self.refresh_from_majority().await?;
        if self.reshard.frozen == KeyBound::Nothing {
            commit_on_all(cx, self.progress_batch()).await?;
            cx.sleep(self.config.start_delay(), Reason("letting requests notice a move")).await;
            self.refresh_from_majority().await?;
        }
        let mut copiers = self.create_copiers();
        let mut end = self.reshard.frozen.clone();
        if self.row.deleted {
            end = KeyBound::All;
        } else if end == self.reshard.moved && end != KeyBound::All {
            let began = cx.now().mono;
            end = self.slice_end((&self.reshard.moved, &KeyBound::All)).await?;
            let mut prepared = self.copy_shards(&mut copiers, &end, CopyPhase::Prepare).await;
            if prepared.is_ok() && cx.now().mono.since(began) > PREPARE_AGAIN_AFTER {
                end = self.slice_end((&self.reshard.moved, &end)).await?;
                prepared = self.copy_shards(&mut copiers, &end, CopyPhase::Prepare).await;
            }
            if prepared.is_ok() {
                prepared = probe_nodes(cx, id).await;
            }
            if prepared.is_err() {
                self.drop_unused_lists(copiers).await;
                return prepared;
            }
        }
        self.transfer_slice(end, copiers).await
    }

    /// Freezes the keys up to `end`, copies them, and sends requests to the copies. It repeats an
    /// earlier freeze, which may have reached too few nodes.
    async fn transfer_slice(
        &mut self,
        end: KeyBound,
        mut copiers: Vec<ShardCopier>,
    ) -> Result<(), PeerError> {
        if end <= self.reshard.moved {
            return Ok(());
        }
        if end > self.reshard.frozen {
            self.reshard.frozen = end.clone();
            self.reshard.frozen_at = self.cx.own_time().date();
        }
        self.publish_progress().await?;
        // A deleted bucket has no keys left in its old shards.
        while self.reshard.copied < end && !self.row.deleted {
            let part = self.slice_end((&self.reshard.copied, &end)).await?;
            if let Err(error) = self.copy_shards(&mut copiers, &part, CopyPhase::Write).await {
                // The copy may fail again for as long as the site is away, and each attempt would
                // leave block lists behind. Dropping them needs only a quorum, so it works without
                // the site.
                if self.has_lagging_site {
                    self.drop_unused_lists(copiers).await;
                }
                return Err(error);
            }
            self.reshard.copied = part;
        }
        self.reshard.copied = end.clone();
        self.publish_progress().await?;
        self.reshard.moved = end;
        self.publish_progress().await?;
        if self.reshard.moved == KeyBound::All {
            log::info!("bucket {} has {} index shards now", self.id, self.reshard.shards);
        }
        self.drop_unused_lists(copiers).await;
        Ok(())
    }

    /// Copies the keys after those that are copied already, up to `end`.
    async fn copy_shards(
        &self,
        copiers: &mut [ShardCopier],
        end: &KeyBound,
        phase: CopyPhase,
    ) -> Result<(), PeerError> {
        let mut concurrent = CONCURRENT_SHARDS;
        if self.has_lagging_site {
            probe_holders(self.cx, self.id).await?;
            concurrent = CONCURRENT_SHARDS_WITH_SITE;
        }
        let keys = (&self.reshard.copied, end);
        let shards =
            copiers.iter_mut().map(|copier| copier.copy_slice(self, keys, phase)).collect();
        run_concurrently(concurrent, shards).await.map(drop)
    }

    /// Drops the copied block lists that no row has named.
    async fn drop_unused_lists(&self, copiers: Vec<ShardCopier>) {
        for copier in copiers {
            copier.drop_unused_lists(self).await;
        }
    }

    /// The end of the first slice of these keys, in which each old shard has at most a page of each
    /// kind of rows. The rows of one key are never divided.
    async fn slice_end(&self, keys: KeySlice<'_>) -> Result<KeyBound, PeerError> {
        let mut ends = Vec::new();
        for shard in 0..self.row.shards {
            ends.extend(ListKind::ALL.map(|listed| self.page_end(shard, listed, keys)));
        }
        let ends = run_concurrently(CONCURRENT_SHARDS * ListKind::ALL.len(), ends).await?;
        Ok(ends.into_iter().flatten().min().unwrap_or_else(|| keys.1.clone()))
    }

    /// The last key of a full page.
    async fn page_end(
        &self,
        shard: u16,
        listed: ListKind,
        keys: KeySlice<'_>,
    ) -> Result<Option<KeyBound>, PeerError> {
        let pager = self.scan_shard(shard, listed, keys);
        let page = pager.limit(self.config.page_rows).first_page().await?;
        let Some((row_key, _)) = page.next.and(page.rows.last()) else { return Ok(None) };
        Ok(Some(KeyBound::Through(s3_key(listed.table(), row_key)?)))
    }

    /// Reads the rows of a slice of keys from a quorum.
    fn scan_shard(&self, shard: u16, listed: ListKind, keys: KeySlice<'_>) -> Pager<'_> {
        let (from, until) = self.row_range(shard, listed, keys);
        let position = Position::of_shard(self.id, shard);
        Pager::quorum(self.cx, position, listed.table(), (from, Some(until)))
    }

    /// The rows of these keys in an old shard.
    fn row_range(
        &self,
        shard: u16,
        listed: ListKind,
        (after, through): KeySlice<'_>,
    ) -> ShardRange {
        let prefix = key::shard_prefix(self.id, listed.shard(shard));
        let past = |prefix: &[u8]| key::after_prefix(prefix).expect("no shard has only 0xff");
        let edge = |bound: &KeyBound| match bound {
            KeyBound::Nothing => prefix.clone(),
            KeyBound::Through(last) if listed == ListKind::Objects => {
                [&prefix[..], last, &[0]].concat()
            }
            KeyBound::Through(last) => past(&[&prefix[..], &key::escape(last)].concat()),
            KeyBound::All => past(&prefix),
        };
        (edge(after), edge(through))
    }

    /// Deletes a slice of the old rows that have expired. Returns whether there was one.
    async fn delete_old_rows(&mut self) -> Result<bool, PeerError> {
        let now = self.cx.own_time().date();
        let Reshard { moved, expiring: (expiring, since), cleaned, .. } = self.reshard.clone();
        if expiring == cleaned && moved > cleaned {
            self.reshard.expiring = (moved, now);
            return self.publish_progress().await.map(|()| false);
        }
        // An absent replica may have rows that the others lack.
        let is_due =
            self.has_passed(self.cx.view().config.block_delay * OLD_ROW_DELAY_FACTOR, since);
        if expiring <= cleaned || !is_due || !is_cluster_stable(self.cx.view()) {
            return Ok(false);
        }
        if self.has_lagging_site {
            // Send the progress to all nodes before the old rows are deleted. A site that has
            // missed it would still read the old shards, and find tombstones instead of the copies.
            commit_on_all(self.cx, self.progress_batch()).await?;
        }
        let end = self.slice_end((&cleaned, &expiring)).await?;
        let shards = (0..self.row.shards).map(|shard| self.clean_shard(shard, (&cleaned, &end)));
        run_concurrently(CONCURRENT_SHARDS, shards.collect()).await?;
        self.reshard.cleaned = end;
        self.publish_progress().await.map(|()| true)
    }
}

/// The S3 key in the key of a row of an object, a version or an upload.
fn s3_key(table: Table, row_key: &[u8]) -> Result<Vec<u8>, PeerError> {
    let located =
        key::parse_shard_and_key(table, row_key).ok_or_else(|| malformed_key(table, row_key))?;
    Ok(located.1)
}

/// Lifts a seal that has refused a write. Returns the error with which the run ends; the next one
/// writes again.
async fn lift_seal(mover: &BucketMove<'_>, position: Position) -> PeerError {
    match seal::lift_seal(mover.cx, mover.id, &[position]).await {
        Ok(()) | Err(LiftError::Deleted { .. }) => PeerError::Busy,
        Err(LiftError::Peer(error)) => error,
    }
}
