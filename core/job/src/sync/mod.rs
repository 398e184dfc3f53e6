//! Anti-entropy: fetches the rows that other replicas have and this node lacks.
//!
//! Nodes only pull. A run compares every partition that this node holds, in any layout in force,
//! with each of the other holders. Equal partitions cost a fingerprint. Differences are narrowed
//! down (see [`mews_store::digest`]), and only rows that differ are sent. Rows merge by the rules
//! of their tables, so the order of pulls, repetitions and interruptions do not matter.
//!
//! A node may have an empty database, or be new to a partition. It vouches for the partition once
//! it has pulled from a read quorum of the former holders: every acknowledged write is on one of
//! them. In all consistency modes, this means the quorum that overlaps with that of writes.
//!
//! A recovering node may have rows that were deleted long ago. Only other recovering nodes pull
//! from it, until it has removed those (see `deleted`).

mod changes;
mod compare;
mod deleted;
mod objects;
mod pending_markers;
mod positions;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use mews_base::{
    id::{NodeId, Position},
    sort,
    time::Timestamp,
};
use mews_cluster::{
    effect::PeerError,
    node::{control, pace::WorkKind},
    problem::format_id,
    problem::{self, Problem, Subject, code},
    task::Cx,
    view::{Replicas, View},
};
use mews_domain::loss::{WITNESS_KEY, Witness};
use mews_store::{
    Read, Table,
    digest::{CompareQuery, CompareResult, FULL_COPY_TABLES, SHARDED_TABLES},
    redb::is_page_damage,
};
use positions::FIRST_WINDOW;

use crate::{
    Job, JobOutcome,
    facts::{catch_up, offload_progress::load_progress, recheck::LAST_RECOVERY_ROW},
    outcome::{judge_error, wait_or_fail},
    pacing::yield_to_requests,
    returning::{
        judge::{Judge, find_received_time},
        local_aliases::settle_local_aliases,
        old_drops, origin,
        witness::EndedSync,
    },
};

/// Partitions whose fingerprints are requested at a time: with seven tables, a question of some 5
/// KiB and an answer of 12 KiB.
const PARTITIONS_PER_READ: usize = 64;

/// Compares this node's rows with those of all other replicas, and fetches those that it lacks.
///
/// A run has no time limit, but the node stops it for a new layout. With a limit of some minutes,
/// each run would begin again with the first partitions. It would never reach the last ones of a
/// store where large buckets change all the time.
pub(super) async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let view = cx.view();
    if view.ring.version() == 0 {
        return Ok(JobOutcome::Done);
    }
    if view.recovering && view.lacks_clocks() {
        // Rows that are old by the other clocks might look new by this node's.
        log::info!("sync: waiting for the clocks of other nodes");
        return Ok(wait_or_fail(cx).await);
    }
    origin::record_cluster(cx).await?;
    if view.must_forget_drops {
        Box::pin(old_drops::forget_all(cx)).await?;
    }
    if !view.has_role()
        && let Err(error) = Box::pin(protect_local_aliases(cx)).await
    {
        log::info!("sync: cannot compare local aliases yet: {error}");
        return Ok(judge_error(cx, &error).await);
    }
    let round = catch_up::Step::begin_sync(cx).await?;
    let mut run = SyncRun::new(cx);
    let copies = run.sync_full_copies().await?;
    let mut coverage = Coverage::Quorum;
    let held = |partition: &(Position, Position)| view.ring.holds(view.node, partition.0);
    // At most 4096 partitions of four bytes each.
    let partitions: Vec<_> = view.ring.partitions().filter(held).collect();
    for chunk in partitions.chunks(PARTITIONS_PER_READ) {
        coverage = coverage.min(run.sync_partitions(chunk).await?);
    }
    if run.pulled > 0 {
        log::info!("sync: fetched {} rows from other replicas", run.pulled);
    }
    if view.recovering {
        let is_blocked = copies.min(coverage) == Coverage::TooFew;
        let problem = run.unreadable_peer.filter(|_| is_blocked).map(describe_blocked_recovery);
        problem::report(cx, code::JOB_STALLED, problem).await;
    }
    if copies.min(coverage) == Coverage::TooFew {
        return Ok(judge_incomplete_run(cx, run.skipped_reachable).await);
    }
    // Also where this node holds nothing any more: a later layout may give it back what it has not
    // offloaded yet.
    if view.recovering && !run.remove_deleted(view.ring.partitions()).await? {
        return Ok(judge_incomplete_run(cx, run.skipped_reachable).await);
    }
    if view.has_role() || view.recovering {
        run.summarize(coverage).record_synced().await?;
    }
    if run.has_read_quorums {
        cx.ask(control::ReportQuorumSync).await;
        round.end_sync(cx).await?;
    }
    let version = view.ring.version();
    Ok(if run.skipped_reachable || run.is_failed_peer_still_up().await {
        JobOutcome::SyncedByQuorum { version }
    } else {
        JobOutcome::Synced { version }
    })
}

/// Keeps the rows that a returning node is about to fetch from replacing its own local aliases.
async fn protect_local_aliases(cx: &Cx) -> Result<(), PeerError> {
    let (judge, progress) = (Judge::load(cx).await?, load_progress(cx).await?);
    match find_received_time(cx, judge, &progress).await? {
        Some(received) => settle_local_aliases(cx, received).await,
        None => Ok(()),
    }
}

async fn judge_incomplete_run(cx: &Cx, has_reachable_peer_failed: bool) -> JobOutcome {
    if has_reachable_peer_failed { JobOutcome::Failed } else { wait_or_fail(cx).await }
}

/// That peer salvages its database at once when it sees this problem.
fn describe_blocked_recovery(peer: NodeId) -> Problem {
    let peer = problem::format_id(peer);
    code::JOB_STALLED.report(
        Subject::Job(Job::Sync.name().to_owned()),
        format!(
            "Its recovery needs records that are unreadable on {peer}. It continues once {peer} \
             has salvaged its database."
        ),
    )
}

/// Fetches the keys, tokens and buckets that this node lacks from the nearest quorum. Then it has
/// every acknowledged revocation. The other nodes, which may be slow, are left to the next sync.
/// Without a quorum, it fetches them from all connected storage nodes.
pub(super) async fn compare_access_rows(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let view = cx.view();
    let replicas = view.ring.full_copy();
    let mut peers: Vec<NodeId> = replicas.nodes.to_vec();
    peers.retain(|node| *node != view.node && view.is_up(*node));
    sort::by_key(&mut peers, |node| view.is_late(*node));
    if view.lacks_majority() {
        return compare_with_side(cx, &peers).await;
    }
    let own = usize::from(replicas.nodes.contains(&view.node) && !view.recovering);
    let mut peers = peers.into_iter();
    let mut run = SyncRun::new(cx);
    let mut responders = Responders::default();
    while own + responders.complete.len() < replicas.sync_quorum() {
        let Some(peer) = peers.next() else {
            // It is no failure that the peers of a new cluster do not use its layout yet.
            return Ok(if run.skipped_reachable { JobOutcome::Failed } else { JobOutcome::Paused });
        };
        run.pull_from_peer(peer, &list_full_copy_ranges(), &mut responders).await?;
    }
    Ok(JobOutcome::Done)
}

/// A recovering peer is no part of the side, so it counts for no quorum.
async fn compare_with_side(cx: &Cx, peers: &[NodeId]) -> Result<JobOutcome, PeerError> {
    let view = cx.view();
    let mut run = SyncRun::new(cx);
    let mut responders = Responders::default();
    for peer in peers {
        run.pull_from_peer(*peer, &list_full_copy_ranges(), &mut responders).await?;
    }
    let mut side = Vec::from_iter(responders.complete);
    side.extend((!view.recovering).then_some(view.node));
    Ok(if run.failed_peers.is_empty() && view.ring.has_all_read_quorums(&side) {
        JobOutcome::Done
    } else if run.skipped_reachable {
        JobOutcome::Failed
    } else {
        JobOutcome::Paused
    })
}

fn list_full_copy_ranges() -> Vec<(Table, Position, Position)> {
    FULL_COPY_TABLES.iter().map(|table| (*table, Position(0), Position(0))).collect()
}

/// The side that failed. A peer is skipped for the rest of the run. A failure of this node ends the
/// run.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
enum SyncError {
    Peer(PeerError),
    /// Errors are this node's, unless a call to a peer marks them.
    Local(#[from] PeerError),
}

/// How many holders have reported their rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Coverage {
    /// Too few for this node to vouch for its rows.
    TooFew,
    /// All that exist. Some lack rows themselves, so acknowledged rows may be lost.
    All,
    /// A read quorum of holders that lack nothing.
    Quorum,
}

#[derive(Default)]
struct Responders {
    all: BTreeSet<NodeId>,
    /// Those that have all rows that they should have. The others are recovering lost rows.
    complete: BTreeSet<NodeId>,
}

struct SyncRun<'a> {
    cx: &'a Cx,
    began: Timestamp,
    /// Peers that have all rows that they should have, and since when they have lost nothing.
    complete_peers: BTreeMap<NodeId, Option<Witness>>,
    /// The latest recovery that each of those peers knows of.
    last_recoveries: BTreeMap<NodeId, Timestamp>,
    /// Peers that have lacked rows at some time of this run.
    incomplete_peers: BTreeSet<NodeId>,
    /// Peers with damaged rows that this node lacks. Other replicas may have sound ones.
    damaged_peers: BTreeSet<NodeId>,
    /// Peers that have failed to answer in this run.
    failed_peers: BTreeSet<NodeId>,
    /// One of them that has met a damaged page.
    unreadable_peer: Option<NodeId>,
    /// Whether a failed peer is reachable. For an unreachable one, a sync begins as soon as it is
    /// back.
    skipped_reachable: bool,
    /// Whether each partition was compared with a read quorum, so that this node has all
    /// acknowledged rows.
    has_read_quorums: bool,
    pulled: u64,
    /// Rows per question about a large position.
    window_rows: u64,
    /// The searches of positions that share the line and the memory, this one included.
    concurrent_searches: usize,
}

impl<'a> SyncRun<'a> {
    fn new(cx: &'a Cx) -> Self {
        Self {
            cx,
            began: cx.own_time().date(),
            complete_peers: BTreeMap::new(),
            last_recoveries: BTreeMap::new(),
            incomplete_peers: BTreeSet::new(),
            damaged_peers: BTreeSet::new(),
            failed_peers: BTreeSet::new(),
            unreadable_peer: None,
            skipped_reachable: false,
            has_read_quorums: true,
            pulled: 0,
            window_rows: FIRST_WINDOW,
            concurrent_searches: 1,
        }
    }

    /// Compares the tables of which every node has a full copy.
    async fn sync_full_copies(&mut self) -> Result<Coverage, PeerError> {
        let ring = &self.cx.view().ring;
        let ranges = list_full_copy_ranges();
        let mut responders = Responders::default();
        for peer in ring.members() {
            if *peer != self.cx.view().node {
                self.pull_from_peer(*peer, &ranges, &mut responders).await?;
            }
        }
        Ok(assess_coverage(self.cx.view(), &ring.full_copy_write_sets(), &responders))
    }

    /// Compares partitions with all their other holders. The partition with the fewest answers
    /// determines the result.
    async fn sync_partitions(
        &mut self,
        chunk: &[(Position, Position)],
    ) -> Result<Coverage, PeerError> {
        let mut began = self.cx.now().mono;
        let pulled = self.pulled;
        let ring = &self.cx.view().ring;
        let mut peers: BTreeSet<NodeId> =
            chunk.iter().flat_map(|(first, _)| ring.holders(*first)).collect();
        peers.remove(&self.cx.view().node);
        // The first one sends most of the rows.
        let mut peers = Vec::from_iter(peers);
        sort::by_key(&mut peers, |peer| {
            self.cx.view().slow_rates(*peer).guess_incoming().map(Reverse)
        });
        let mut responders = Responders::default();
        for peer in peers {
            let shared = chunk.iter().filter(|(first, _)| ring.holds(peer, *first));
            let ranges: Vec<_> = SHARDED_TABLES
                .iter()
                .flat_map(|table| shared.clone().map(|(first, last)| (*table, *first, *last)))
                .collect();
            self.pull_from_peer(peer, &ranges, &mut responders).await?;
            began = began.after(self.discount_round_trips(peer));
        }
        let complete = self.cx.view().complete_version >= ring.version();
        let work = if complete { WorkKind::Backlog } else { WorkKind::Recovery };
        // Each page of rows has had its own rest.
        if self.pulled == pulled {
            yield_to_requests(self.cx, work, began, 1).await;
        }
        let has_all = |node: &&NodeId| {
            responders.complete.contains(node)
                || (**node == self.cx.view().node && !self.cx.view().recovering)
        };
        let mut sets = chunk.iter().flat_map(|(first, _)| ring.write_sets(*first));
        self.has_read_quorums &=
            sets.all(|set| set.nodes.iter().filter(has_all).count() >= set.sync_quorum());
        let each = chunk.iter().map(|(first, _)| {
            assess_coverage(self.cx.view(), &ring.write_sets(*first), &responders)
        });
        Ok(each.min().unwrap_or(Coverage::Quorum))
    }

    /// Fetches differing rows in these ranges of positions from `peer`, and records whether it has
    /// answered.
    async fn pull_from_peer(
        &mut self,
        peer: NodeId,
        ranges: &[(Table, Position, Position)],
        responders: &mut Responders,
    ) -> Result<(), PeerError> {
        if self.failed_peers.contains(&peer) {
            return Ok(());
        }
        // Ask this before fetching rows: a peer that is complete later may have lacked some of the
        // requested rows.
        let pulled = match self.is_peer_complete(peer).await {
            Ok(false) if !self.cx.view().recovering => return Ok(()),
            Ok(whole) => {
                if !whole && ranges.iter().any(|(table, ..)| *table == Table::Object) {
                    origin::mark_unjudged_rows(self.cx).await?;
                }
                Box::pin(self.pull_ranges(peer, ranges)).await.map(|()| whole)
            }
            Err(error) => Err(SyncError::Peer(error)),
        };
        match pulled {
            Ok(whole) => {
                responders.all.insert(peer);
                let whole = whole && !self.damaged_peers.contains(&peer);
                responders.complete.extend(whole.then_some(peer));
                Ok(())
            }
            Err(SyncError::Local(error)) => Err(error),
            Err(SyncError::Peer(error)) => {
                log::info!("sync: skipped unreachable node {peer}: {error}");
                self.cx.explain_failure(format!("node {}: {error}", format_id(peer)));
                self.skipped_reachable |= error != PeerError::Unreachable;
                self.failed_peers.insert(peer);
                if matches!(&error, PeerError::Store(error) if is_page_damage(error)) {
                    self.unreadable_peer = Some(peer);
                }
                Ok(())
            }
        }
    }

    fn summarize(&self, coverage: Coverage) -> EndedSync<'_> {
        EndedSync {
            cx: self.cx,
            began: self.began,
            complete_peers: &self.complete_peers,
            last_recoveries: &self.last_recoveries,
            has_complete_quorum: coverage == Coverage::Quorum,
            has_pulled_from_all: self.has_pulled_from_all(),
        }
    }

    /// Whether this run has fetched the rows of all other storage nodes, and none of these has
    /// lacked any.
    fn has_pulled_from_all(&self) -> bool {
        let sets = self.cx.view().ring.full_copy_write_sets();
        let mut others =
            sets.iter().flat_map(|set| set.nodes).filter(|node| **node != self.cx.view().node);
        others.all(|node| {
            self.complete_peers.contains_key(node)
                && !self.incomplete_peers.contains(node)
                && !self.failed_peers.contains(node)
        })
    }

    /// Whether a failed peer has lost only one of its connections. It never goes down then, so no
    /// return begins a sync.
    async fn is_failed_peer_still_up(&self) -> bool {
        let mut peers = self.failed_peers.clone();
        peers.retain(|peer| self.cx.view().is_up(*peer));
        if peers.is_empty() {
            return false;
        }
        let status = self.cx.ask(control::ReadStatus).await;
        peers.into_iter().any(|peer| status.is_up(peer))
    }

    /// Whether a peer has all rows that it should have. Only then does it answer reads.
    async fn is_peer_complete(&mut self, peer: NodeId) -> Result<bool, PeerError> {
        let keys = [WITNESS_KEY.to_vec(), LAST_RECOVERY_ROW.key().to_vec()];
        let read = Read::Get(keys.map(|key| (Table::Meta, key)).to_vec());
        match self.cx.read(peer, read).await {
            Ok(answer) => {
                let mut values = answer.into_values().into_iter();
                self.complete_peers.insert(peer, Witness::decode(values.next().flatten().as_ref()));
                if let Some(value) = values.next().flatten()
                    && let Ok(time) = LAST_RECOVERY_ROW.decode(&value)
                {
                    self.last_recoveries.insert(peer, time);
                }
                Ok(true)
            }
            Err(PeerError::Syncing) => {
                self.incomplete_peers.insert(peer);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    async fn send_question(
        &self,
        at: NodeId,
        question: CompareQuery,
    ) -> Result<CompareResult, SyncError> {
        let answer = self.cx.read(at, Read::Compare(question)).await;
        let fault = if at == self.cx.view().node { SyncError::Local } else { SyncError::Peer };
        answer.map(mews_store::Answer::into_compared).map_err(fault)
    }
}

/// Whether this node may vouch for the rows of these replica sets (oldest first), after pulling
/// from the peers that have answered.
///
/// For a set of an older layout, it needs a read quorum, which may include itself. In the newest
/// set, it has held its own share since that layout came into force. Rows that it lacks were
/// written to a quorum of the others. A node whose database has lost rows does not count, be it
/// this one or another. But once every other member has answered, there is nothing more to wait
/// for.
fn assess_coverage(view: &View, sets: &[Replicas<'_>], responders: &Responders) -> Coverage {
    let each = sets.iter().enumerate().map(|(age, set)| {
        let here = set.nodes.contains(&view.node) && !view.recovering;
        let others = || set.nodes.iter().filter(|node| **node != view.node);
        let whole = others().filter(|node| responders.complete.contains(node)).count();
        if whole + usize::from(here) >= set.sync_quorum() || (here && age + 1 == sets.len()) {
            Coverage::Quorum
        } else if others().all(|node| responders.all.contains(node)) {
            Coverage::All
        } else {
            Coverage::TooFew
        }
    });
    each.min().unwrap_or(Coverage::Quorum)
}
