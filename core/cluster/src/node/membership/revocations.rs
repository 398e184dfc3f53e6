//! Tracks whether this node may have missed a revocation: a deleted key or token, or a bucket that
//! was made private.
//!
//! Revocations go to every connected node. One that was off, cut off, unable to write or unable to
//! reach a running member trusts its own rows again once [`Job::Access`](crate::job::Job::Access)
//! has compared the full-copy tables with a quorum, from beginning to end without another fault.
//!
//! Without a quorum, the job compares with all nodes of this node's *side*: the storage nodes that
//! can answer it. That is enough if they are a read quorum in every partition, because
//! [each confirmed revocation](crate::quorum::write_access_change) is on one of them.

use std::time::Duration;

use mews_base::{
    id::NodeId,
    time::{Instant, Now},
};
use mews_store::block::status::DiskState;
use mews_wire::limits::PING_INTERVAL;

use super::GOSSIP_INTERVAL;
use crate::{
    job::JobOutcome, node::state::ClusterState, problem::code, rpc::ACK_LIFETIME, view::AccessRows,
};

/// The pause after a comparison for which the peers were not ready.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// For this long, the peers may still report a line to a member that has fallen silent for all of
/// them: each notices that at its own ping, and then needs a round or two of gossip. Requests would
/// meanwhile wait for a quorum of silent nodes, also in a primary zone that needs none.
const OUTDATED_LINE_TIME: Duration =
    PING_INTERVAL.saturating_add(GOSSIP_INTERVAL.saturating_mul(2));

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ComparisonState {
    #[default]
    Needed,
    Running,
    Done,
}

/// The comparison of the full-copy tables.
#[derive(Debug, Default)]
pub(in crate::node) struct FullCopySync {
    state: ComparisonState,
    not_before: Instant,
    /// The end of the wait after a failed comparison.
    retry_at: Instant,
    /// The side for which the state holds; `None` for a quorum.
    side: Option<Vec<NodeId>>,
}

impl FullCopySync {
    /// Records this node's side, and distrusts the rows if the last comparison no longer holds. A
    /// comparison with a side ends when the side gains a node, which may have further revocations.
    /// A comparison with a quorum ends when the quorum is lost, because the nodes that have left
    /// may have confirmed a revocation before the cut was noticed.
    fn record_side(&mut self, side: Option<Vec<NodeId>>) {
        let still_holds = match (&self.side, &side) {
            (None, None) => true,
            (Some(before), Some(now)) => now.iter().all(|node| before.contains(node)),
            (None, Some(_)) | (Some(_), None) => false,
        };
        if !still_holds {
            self.distrust_rows();
        }
        if self.side != side {
            // Retry at once, because requests wait for the comparison, and its last failure was
            // with another set of nodes.
            self.retry_at = Instant::default();
        }
        self.side = side;
    }

    /// Also voids a comparison in progress.
    pub(in crate::node) fn distrust_rows(&mut self) {
        self.state = ComparisonState::Needed;
    }

    /// The comparison waits for the end of that write. Until then, the other nodes may lack its
    /// rows too.
    pub(in crate::node) fn record_failed_commit(&mut self, now: Instant) {
        self.distrust_rows();
        self.not_before = self.not_before.max(now.after(ACK_LIFETIME));
    }

    pub(in crate::node) fn record_start(&mut self) {
        self.state = ComparisonState::Running;
    }

    /// `backoff` is the schedule's wait after a failure.
    pub(in crate::node) fn record_end(
        &mut self,
        now: Instant,
        outcome: JobOutcome,
        backoff: Duration,
    ) {
        if self.state != ComparisonState::Running {
            return;
        }
        if outcome == JobOutcome::Done {
            self.state = ComparisonState::Done;
        } else {
            self.distrust_rows();
            self.retry_at = now.after(backoff.max(RETRY_DELAY));
        }
    }
}

/// Returns whether the comparison is due. Needs no timeout of its own, because jobs wake the node
/// every second.
#[must_use]
pub(in crate::node) fn watch_access_rows(now: Now, cluster: &mut ClusterState) -> bool {
    let side = find_side(cluster);
    cluster.membership.full_copy_sync.record_side(side);
    if !can_store_revocations(now, cluster) {
        cluster.membership.full_copy_sync.distrust_rows();
    }
    is_access_job_due(now, cluster)
}

pub(in crate::node) fn is_access_job_due(now: Now, cluster: &ClusterState) -> bool {
    let FullCopySync { state, not_before, retry_at, side } = &cluster.membership.full_copy_sync;
    let ring = &cluster.view.ring;
    *state == ComparisonState::Needed
        && *not_before.max(retry_at) <= now.mono
        && ring.members().len() > 1
        && can_store_revocations(now, cluster)
        && match side {
            Some(side) => ring.has_all_read_quorums(side),
            None => iter_answering_nodes(cluster).count() >= ring.full_copy().sync_quorum(),
        }
}

/// Whether revocations are sent to this node, and its database takes and keeps them.
///
/// Without a quorum, a full disk is no obstacle: its side can confirm no revocation, and the
/// comparison fails by itself if it has a row to store. Nor is a broken line, because a side has no
/// quorum to ask instead, and would refuse all requests.
fn can_store_revocations(now: Now, cluster: &ClusterState) -> bool {
    let info = &cluster.membership.info;
    let lacks_quorum = cluster.membership.full_copy_sync.side.is_some();
    let is_usable = |state| state == DiskState::Ok || (state == DiskState::Full && lacks_quorum);
    cluster.view.has_role()
        && !cluster.view.recovering
        && !info.disks.iter().any(|disk| disk.is_metadata && !is_usable(disk.state))
        && !info.problems.iter().any(|problem| problem.is(code::DATABASE_DAMAGED))
        && (lacks_quorum || !is_beyond_broken_line(now, cluster))
}

/// Whether a member runs that cannot send its revocations to this node, while a quorum has them.
fn is_beyond_broken_line(now: Now, cluster: &ClusterState) -> bool {
    let ClusterState { membership, view, .. } = cluster;
    let replicas = view.ring.full_copy();
    // A node that is a read quorum by itself would only ask itself.
    if replicas.read_quorum() == 1 && replicas.nodes.contains(&view.node) {
        return false;
    }
    view.iter_absent_members().any(|member| {
        membership.downtime(member, now) >= OUTDATED_LINE_TIME
            && !membership.is_locked_out(member)
            && membership.is_reached_by_peer(member)
    })
}

/// The storage nodes that can answer a read of the full-copy tables.
fn iter_answering_nodes(cluster: &ClusterState) -> impl Iterator<Item = NodeId> {
    let answers = move |id: &NodeId| {
        if *id == cluster.view.node {
            return !cluster.view.recovering;
        }
        let info = cluster.membership.peers.get(id).and_then(|peer| peer.info.as_ref());
        cluster.view.is_up(*id) && !info.is_some_and(|info| info.recovering)
    };
    cluster.view.ring.full_copy().nodes.iter().copied().filter(answers)
}

/// The answering nodes, unless they are a read quorum.
fn find_side(cluster: &ClusterState) -> Option<Vec<NodeId>> {
    let quorum = cluster.view.ring.full_copy().read_quorum();
    let lacks_quorum = iter_answering_nodes(cluster).count() < quorum;
    lacks_quorum.then(|| iter_answering_nodes(cluster).collect())
}

pub(in crate::node) fn assess_access_rows(cluster: &ClusterState) -> AccessRows {
    let FullCopySync { state, side, .. } = &cluster.membership.full_copy_sync;
    let ring = &cluster.view.ring;
    if ring.members().len() <= 1 {
        return AccessRows::Current;
    }
    let is_compared = *state == ComparisonState::Done && !cluster.view.recovering;
    match side {
        None if is_compared => AccessRows::Current,
        Some(side) if is_compared && ring.has_all_read_quorums(side) => AccessRows::CutOff,
        None | Some(_) if find_side(cluster).is_some() => AccessRows::Unavailable,
        None | Some(_) => AccessRows::Unconfirmed,
    }
}
