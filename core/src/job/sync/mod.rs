//! Anti-entropy: fetches the rows that other replicas have and this node lacks.
//!
//! Nodes only pull. A run compares every partition that this node holds, in any layout in force, with each of the other
//! holders. Equal partitions cost a fingerprint. Differences are narrowed down (see [`crate::store::digest`]), and only
//! rows that differ are sent. Rows merge by the rules of their tables, so the order of pulls, repetitions and
//! interruptions do not matter.
//!
//! A node may have an empty database, or be new to a partition. It vouches for the partition once it has pulled from a
//! read quorum of the former holders: every acknowledged write is on one of them. In all consistency modes, this means
//! the quorum that overlaps with that of writes.
//!
//! A recovering node may have rows that were deleted long ago. Only other recovering nodes pull from it, until it has
//! [removed](deleted) those.

mod compare;
mod deleted;
mod witness;

use std::collections::{BTreeMap, BTreeSet};

use self::compare::FIRST_WINDOW;
pub(super) use self::witness::{WITNESS_KEY, Witness, compared, is_witnessed};
use super::{Verdict, rest};
use crate::{
    effect::PeerError,
    id::{NodeId, Position},
    node::pace::Work,
    store::{
        Read, Table,
        digest::{FULL_COPY, Findings, Question, SHARDED},
    },
    task::Cx,
    time::Timestamp,
    view::{Replicas, View},
};

/// Partitions whose fingerprints are requested at a time: with seven tables, a question of some 5 KiB and an answer of
/// 12 KiB.
const PARTITIONS: usize = 64;

/// Compares this node's rows with those of all other replicas, and fetches those that it lacks.
///
/// A run has no time limit, but the node stops it for a new layout. With a limit of some minutes, each run would begin
/// again with the first partitions. It would never reach the last ones of a store where large buckets change all the
/// time.
pub(super) async fn run(cx: Cx, view: &View) -> Result<Verdict, PeerError> {
    if view.ring.version() == 0 {
        return Ok(Verdict::Done);
    }
    if view.recovering && view.lacks_clocks() {
        // Rows that are old by the other clocks might look new by this node's.
        log::info!("sync: waiting for the clocks of other nodes");
        return Ok(Verdict::Failed);
    }
    let mut run = Run {
        cx,
        view,
        began: cx.now().wall,
        whole: BTreeMap::new(),
        partial: BTreeSet::new(),
        damaged: BTreeSet::new(),
        lost: BTreeSet::new(),
        unfinished: false,
        pulled: 0,
        window: FIRST_WINDOW,
    };
    let copies = run.full_copies().await?;
    let mut heard = Heard::Quorum;
    let held = |partition: &(Position, Position)| view.ring.holds(view.node, partition.0);
    // At most 4096 partitions of four bytes each.
    let partitions: Vec<_> = view.ring.partitions().filter(held).collect();
    for some in partitions.chunks(PARTITIONS) {
        heard = heard.min(run.partitions(some).await?);
    }
    run.tell();
    if copies.min(heard) == Heard::TooFew {
        return Ok(Verdict::Failed);
    }
    // Also where this node holds nothing any more: a later layout may give it back what it has not offloaded yet.
    if view.recovering && !run.remove_deleted(view.ring.partitions()).await? {
        return Ok(Verdict::Failed);
    }
    if view.ring.everyone().contains(&view.node) || view.recovering {
        run.mark(heard).await?;
    }
    let version = view.ring.version();
    Ok(if run.unfinished { Verdict::Vouched { version } } else { Verdict::Synced { version } })
}

/// The side that failed. A peer is skipped for the rest of the run. A failure of this node ends the run.
enum Fault {
    Peer(PeerError),
    Own(PeerError),
}

/// How many holders have reported their rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Heard {
    /// Too few for this node to vouch for its rows.
    TooFew,
    /// All that exist. Some lack rows themselves, so acknowledged rows may be lost.
    All,
    /// A read quorum of holders that lack nothing.
    Quorum,
}

#[derive(Default)]
struct Answered {
    all: BTreeSet<NodeId>,
    /// Those that have all rows that they should have. The others are recovering lost rows.
    whole: BTreeSet<NodeId>,
}

struct Run<'a> {
    cx: Cx,
    view: &'a View,
    began: Timestamp,
    /// Peers that have all rows that they should have, and since when they have lost nothing.
    whole: BTreeMap<NodeId, Option<Witness>>,
    /// Peers that have lacked rows at some time of this run.
    partial: BTreeSet<NodeId>,
    /// Peers with damaged rows that this node lacks. Other replicas may have sound ones.
    damaged: BTreeSet<NodeId>,
    /// Peers that have failed to answer in this run.
    lost: BTreeSet<NodeId>,
    /// Whether a failed peer is reachable. For an unreachable one, a sync begins as soon as it is back.
    unfinished: bool,
    pulled: u64,
    /// Rows per question about a large position.
    window: u64,
}

impl Run<'_> {
    /// Compares the tables of which every node has a full copy.
    async fn full_copies(&mut self) -> Result<Heard, PeerError> {
        let ring = &self.view.ring;
        let ranges: Vec<_> =
            FULL_COPY.iter().map(|table| (*table, Position(0), Position(0))).collect();
        let mut answered = Answered::default();
        for peer in ring.everyone() {
            if *peer != self.view.node {
                self.pull(*peer, &ranges, &mut answered).await?;
            }
        }
        Ok(heard(self.view, &ring.full_copy_write_sets(), &answered))
    }

    /// Compares partitions with all their other holders. The partition with the fewest answers determines the result.
    async fn partitions(&mut self, some: &[(Position, Position)]) -> Result<Heard, PeerError> {
        let began = self.cx.now().mono;
        let ring = &self.view.ring;
        let mut peers: BTreeSet<NodeId> =
            some.iter().flat_map(|(first, _)| ring.holders(*first)).collect();
        peers.remove(&self.view.node);
        let mut answered = Answered::default();
        for peer in peers {
            let shared = some.iter().filter(|(first, _)| ring.holds(peer, *first));
            let ranges: Vec<_> = SHARDED
                .iter()
                .flat_map(|table| shared.clone().map(|(first, last)| (*table, *first, *last)))
                .collect();
            self.pull(peer, &ranges, &mut answered).await?;
        }
        let complete = self.view.complete >= ring.version();
        rest(self.cx, if complete { Work::Owed } else { Work::Missing }, began, 1).await;
        let each =
            some.iter().map(|(first, _)| heard(self.view, &ring.write_sets(*first), &answered));
        Ok(each.min().unwrap_or(Heard::Quorum))
    }

    /// Fetches differing rows in these ranges of positions from `peer`, and records whether it has answered.
    async fn pull(
        &mut self,
        peer: NodeId,
        ranges: &[(Table, Position, Position)],
        answered: &mut Answered,
    ) -> Result<(), PeerError> {
        if self.lost.contains(&peer) {
            return Ok(());
        }
        // Ask this before fetching rows: a peer that is complete later may have lacked some of the requested rows.
        let pulled = match self.is_whole(peer).await {
            Ok(false) if !self.view.recovering => return Ok(()),
            Ok(whole) => Box::pin(self.compare(peer, ranges)).await.map(|()| whole),
            Err(error) => Err(Fault::Peer(error)),
        };
        match pulled {
            Ok(whole) => {
                answered.all.insert(peer);
                let whole = whole && !self.damaged.contains(&peer);
                answered.whole.extend(whole.then_some(peer));
                Ok(())
            }
            Err(Fault::Own(error)) => Err(error),
            Err(Fault::Peer(error)) => {
                log::info!("sync: skipped unreachable node {peer}: {error}");
                self.unfinished |= error != PeerError::Unreachable;
                self.lost.insert(peer);
                Ok(())
            }
        }
    }

    /// Whether a peer has all rows that it should have. Only then does it answer reads.
    async fn is_whole(&mut self, peer: NodeId) -> Result<bool, PeerError> {
        let read = Read::Get(vec![(Table::Meta, WITNESS_KEY.to_vec())]);
        match self.cx.read(peer, read).await {
            Ok(answer) => {
                let value = answer.into_values().into_iter().next().flatten();
                self.whole.insert(peer, Witness::decode(value.as_ref()));
                Ok(true)
            }
            Err(PeerError::Syncing) => {
                self.partial.insert(peer);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    async fn ask(&self, at: NodeId, question: Question) -> Result<Findings, Fault> {
        let answer = self.cx.read(at, Read::Compare(question)).await;
        let fault = if at == self.view.node { Fault::Own } else { Fault::Peer };
        answer.map(crate::store::Answer::into_compared).map_err(fault)
    }

    fn tell(&self) {
        if self.pulled > 0 {
            log::info!("sync: fetched {} rows from other replicas", self.pulled);
        }
    }
}

/// Whether this node may vouch for the rows of these replica sets (oldest first), after pulling from the peers that
/// have answered.
///
/// For a set of an older layout, it needs a read quorum, which may include itself. In the newest set, it has held its
/// own share since that layout came into force. Rows that it lacks were written to a quorum of the others. A node whose
/// database has lost rows does not count, be it this one or another. But once every other member has answered, there is
/// nothing more to wait for.
fn heard(view: &View, sets: &[Replicas<'_>], answered: &Answered) -> Heard {
    let each = sets.iter().enumerate().map(|(age, set)| {
        let here = set.nodes.contains(&view.node) && !view.recovering;
        let others = || set.nodes.iter().filter(|node| **node != view.node);
        let whole = others().filter(|node| answered.whole.contains(node)).count();
        if whole + usize::from(here) >= set.sync_quorum() || (here && age + 1 == sets.len()) {
            Heard::Quorum
        } else if others().all(|node| answered.all.contains(node)) {
            Heard::All
        } else {
            Heard::TooFew
        }
    });
    each.min().unwrap_or(Heard::Quorum)
}
