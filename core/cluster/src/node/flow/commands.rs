//! The questions of tasks to flow control.

use mews_base::{
    id::{Hash, NodeId, RequestId, Tenant},
    time::Now,
};
use mews_store::block::pieces::LoadTarget;

use super::{
    deliveries::DeliveryStep,
    edit_turns::{EditTicket, EditedRow},
    loads::{SourceChoice, SourceQuery},
    lookups::LookupDecision,
    pace::{RestAdvice, RestQuery},
    turnover::Allowance,
    uplink::{Admission, UplinkTurn},
};
use crate::{
    node::{Node, control::Command},
    view::Pace,
};

/// Asks how long a job has to rest after a step.
#[derive(Debug)]
pub struct Rest(pub RestQuery);

impl Command for Rest {
    type Answer = RestAdvice;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        let view = &node.cluster.view;
        // Jobs do not rest while the node lacks rows, because until then it cannot serve requests.
        let pace = if view.recovering { Pace::Fast } else { view.config.tuning.pace };
        node.flow.pacer.compute_rest(now.mono, pace, self.0)
    }
}

/// Asks whether a request may run on a crowded node.
#[derive(Debug)]
pub struct TakeShare(pub RequestId, pub Tenant);

impl Command for TakeShare {
    type Answer = Admission;

    fn execute(self, node: &mut Node, _: Now) -> Self::Answer {
        let in_flight = node.flow.count_limited_requests();
        node.flow.shares.admit_request(self.0, self.1, in_flight)
    }
}

/// Records a step of a block on a slow line. The answer lists the stalled holders.
#[derive(Debug)]
pub struct Deliver(pub DeliveryStep);

impl Command for Deliver {
    type Answer = Vec<NodeId>;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        let Self(mut step) = self;
        let view = &node.cluster.view;
        if let DeliveryStep::Wait { spare, .. } = &mut step {
            // If the own line has slowed down, the spares are late, and their rates outdated.
            spare.retain(|spare| !view.is_late(*spare));
        }
        let find_rate = |peer| node.cluster.membership.peers.get(&peer)?.rates.outgoing;
        node.flow.deliveries.record_step(now.mono, step, view.config.block_size, find_rate)
    }
}

/// Asks whether an upload should ask its client for the body.
#[derive(Debug)]
pub struct AdmitUpload(pub UplinkTurn);

impl Command for AdmitUpload {
    type Answer = Admission;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        node.flow.uplink.admit_upload(now.mono, self.0)
    }
}

/// Asks whether an upload may send its next block over a slow line.
#[derive(Debug)]
pub struct TakeTurn(pub UplinkTurn);

impl Command for TakeTurn {
    type Answer = Admission;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        node.flow.uplink.take_turn(now.mono, self.0)
    }
}

/// Reports that the block of a turn has arrived, or has failed.
#[derive(Debug)]
pub struct EndTurn(pub UplinkTurn);

impl Command for EndTurn {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.flow.uplink.end_turn(now.mono, self.0);
    }
}

/// Asks whether an edit of this row may begin. The number is that of its last ticket.
#[derive(Debug)]
pub struct TakeEditTurn(pub EditedRow, pub Option<u64>);

impl Command for TakeEditTurn {
    type Answer = EditTicket;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        node.flow.edit_turns.take_turn(now.mono, self.0, self.1)
    }
}

/// Returns the ticket with this number.
#[derive(Debug)]
pub struct EndEditTurn(pub EditedRow, pub u64);

impl Command for EndEditTurn {
    type Answer = ();

    fn execute(self, node: &mut Node, _: Now) {
        node.flow.edit_turns.end_turn(&self.0, self.1);
    }
}

/// Asks for the holder that a load should ask next, or should release.
#[derive(Debug)]
pub struct ChooseSource(pub SourceQuery);

impl Command for ChooseSource {
    type Answer = SourceChoice;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        let Self(query) = self;
        let measured =
            |peer| query.lane.select_rate(node.cluster.membership.peers.get(&peer)?.rates);
        node.flow.loads.choose_source(now.mono, &node.cluster.view, measured, &query)
    }
}

/// Reports that a chosen holder has answered.
#[derive(Debug)]
pub struct EndLoad {
    pub target: LoadTarget,
    pub from: NodeId,
    pub has_arrived: bool,
}

impl Command for EndLoad {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.flow.loads.end_load(now.mono, self.target, self.from, self.has_arrived);
    }
}

/// Reports a request for some `bytes` of a distant block, and asks whether the block cache should
/// get all of it.
#[derive(Debug)]
pub struct CountDemand {
    pub block: Hash,
    pub block_len: u32,
    pub bytes: u32,
}

impl Command for CountDemand {
    type Answer = bool;

    fn execute(self, node: &mut Node, _: Now) -> bool {
        let config = &node.cluster.view.config;
        node.flow.demand.count_request(config, self.block, self.block_len, self.bytes)
    }
}

/// Asks whether to ask the other nodes about an unknown access key, or about a request without a
/// key.
#[derive(Debug)]
pub struct LookUp(pub Option<String>);

impl Command for LookUp {
    type Answer = LookupDecision;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        node.flow.lookups.admit_lookup(now.mono, self.0.as_deref().map(str::as_bytes))
    }
}

/// Reports that a majority of the nodes has no access key with this id.
#[derive(Debug)]
pub struct RecordAbsent(pub String);

impl Command for RecordAbsent {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.flow.lookups.record_absent(now.mono, self.0.as_bytes());
    }
}

/// Takes bytes from the allowances of quotas. The answer is an allowance that is used up, if any.
#[derive(Debug)]
pub struct Charge(pub Vec<(Allowance, u64)>);

impl Command for Charge {
    type Answer = Option<Allowance>;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        node.flow.turnover.charge(now.mono, self.0)
    }
}
