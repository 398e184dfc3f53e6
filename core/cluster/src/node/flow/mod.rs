//! Flow control: how many requests run, who uses a slow line next, and how long background work
//! rests.

pub mod commands;
mod commits;
pub mod deliveries;
mod demand;
pub mod edit_turns;
pub mod loads;
pub mod lookups;
pub mod pace;
mod shares;
pub(super) mod traffic;
pub mod turnover;
pub mod uplink;

use mews_base::time::{Instant, Now};

use super::{RefusalReason, state::ClusterState};
use crate::{rpc::Origin, view::View};
use commits::CommitWatch;
use deliveries::Deliveries;
use demand::BlockDemand;
use edit_turns::EditTurns;
use loads::LoadScheduler;
use lookups::LookupLimiter;
use pace::Pacer;
use shares::{RequestShares, UNSHARED_REQUESTS_MAX};
use turnover::TurnoverLimiter;
use uplink::Uplink;

/// The maximum number of client requests in flight, beside downloads. The next one gets 503
/// SlowDown, upon which S3 clients retry more slowly. At 10 ms each, this many are 200,000 per
/// second, more than a node can serve: further ones would only wait and hold memory. Each holds
/// about 16 KiB beside the host's pooled buffers, so at most 32 MiB in total.
pub const REQUESTS_MAX: usize = 2048;

/// The maximum number of peers' requests in flight. The next one gets `PeerError::Busy`. A client
/// request causes a little more than one request to each node, so this is twice their number. The
/// credit windows of the connections bound their memory.
pub const PEER_REQUESTS_MAX: usize = 4096;

pub(super) struct FlowControl {
    requests: usize,
    /// The downloads among them, at the last admission.
    downloads: usize,
    peer_requests: usize,
    pub(super) pacer: Pacer,
    pub(super) commits: CommitWatch,
    loads: LoadScheduler,
    demand: BlockDemand,
    uplink: Uplink,
    deliveries: Deliveries,
    shares: RequestShares,
    lookups: LookupLimiter,
    turnover: TurnoverLimiter,
    edit_turns: EditTurns,
}

impl FlowControl {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            requests: 0,
            downloads: 0,
            peer_requests: 0,
            pacer: Pacer::new(now),
            commits: CommitWatch::default(),
            loads: LoadScheduler::default(),
            demand: BlockDemand::default(),
            uplink: Uplink::default(),
            deliveries: Deliveries::default(),
            shares: RequestShares::default(),
            lookups: LookupLimiter::default(),
            turnover: TurnoverLimiter::default(),
            edit_turns: EditTurns::default(),
        }
    }

    /// Client requests in flight.
    pub(super) fn requests(&self) -> usize {
        self.requests
    }

    /// Other nodes' requests in flight.
    pub(super) fn peer_requests(&self) -> usize {
        self.peer_requests
    }

    pub(super) fn record_downloads(&mut self, count: usize) {
        self.downloads = count;
    }

    /// The requests that count towards [`REQUESTS_MAX`].
    fn count_limited_requests(&self) -> usize {
        self.requests.saturating_sub(self.downloads)
    }

    /// Whether a request must fit into its tenant's share.
    pub(super) fn is_crowded(&self) -> bool {
        self.count_limited_requests() > UNSHARED_REQUESTS_MAX
    }

    pub(super) fn begin_request(&mut self, now: Now, cluster: &mut ClusterState) {
        self.requests += 1;
        self.publish_late_nodes(now, cluster);
    }

    /// Updates the view for a new request, so that this needs no timer.
    fn publish_late_nodes(&mut self, now: Now, cluster: &mut ClusterState) {
        let late_nodes = self.commits.list_late_nodes(now);
        if late_nodes != cluster.view.late_nodes {
            cluster.view_mut().late_nodes = late_nodes;
        }
    }

    /// The reason for refusing the client request that has just begun, if any.
    pub(super) fn find_refusal(&self, view: &View) -> Option<RefusalReason> {
        if self.count_limited_requests() > REQUESTS_MAX {
            Some(RefusalReason::Busy)
        } else if view.ring.version() == 0 {
            Some(RefusalReason::NoCluster)
        } else if !view.has_role() {
            Some(RefusalReason::NoRole)
        } else {
            None
        }
    }

    pub(super) fn end_request(&mut self, now: Now, origin: Origin) {
        self.requests = self.requests.checked_sub(1).expect("each request is released once");
        if let Some(request) = origin.request {
            self.uplink.forget_request(request);
            self.shares.forget_request(request);
            if !request.is_administrative() {
                self.pacer.end_client_request(now.mono);
            }
        }
    }

    /// False if too many are in flight.
    pub(super) fn try_begin_peer_request(&mut self) -> bool {
        let has_room = self.peer_requests < PEER_REQUESTS_MAX;
        self.peer_requests += usize::from(has_room);
        has_room
    }

    pub(super) fn end_peer_request(&mut self) {
        self.peer_requests = self.peer_requests.checked_sub(1).expect("each is reported once");
    }
}
