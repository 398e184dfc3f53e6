//! Finds the lines that are far worse than they were. No request needs to wait for them, so nothing
//! else shows them.
//!
//! Delay counts only in a local network. Between homes, each upload of the household adds as much
//! as a fault does.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{
    id::NodeId,
    time::{Instant, Now},
};
use mews_wire::Rate;

use super::slowness::SLOW_RATE;
use crate::{
    node::state::ClusterState,
    problem::{Problem, Subject, code, format_ids},
    view::LOCAL_RTT,
};

/// A local line is slow from this round trip on. TCP repeats a lost ping after 200 ms, so heavy
/// loss reaches it too.
const SLOW_LOCAL_RTT: Duration = Duration::from_millis(50);

/// It stays slow down to this one, because losses come in bursts.
const RECOVERED_RTT: Duration = Duration::from_millis(20);

/// A running transfer has a sample of its rate this often.
const SAMPLE_AGE_MAX: Duration = Duration::from_millis(500);

/// How long the queues of a fast transfer show in the smoothed round trip.
const TRANSFER_ECHO: Duration = Duration::from_mins(2);

/// A shorter state is chance: one late ping, one small object, or a relay that is found before the
/// direct path.
const LOOKS_MIN: u32 = 3;

/// The past of the line to one process of a peer. A restart forgets it: the machine may have moved
/// to another home.
#[derive(Default)]
struct LinePast {
    boot: u64,
    was_direct: bool,
    was_local: bool,
    /// The smoothed round trip at the last look.
    rtt: Option<Duration>,
    slow_looks: u32,
    relayed_looks: u32,
}

#[derive(Default)]
pub(super) struct LineWatch {
    by_peer: BTreeMap<NodeId, LinePast>,
    busy_looks: u32,
    busy_until: Instant,
}

/// Counts the consecutive looks at which a state holds.
fn count_look(looks: &mut u32, holds: bool) {
    *looks = if holds { looks.saturating_add(1) } else { 0 };
}

/// Whether a smoothed round trip has fallen as it does with a fast ping, which has a weight of one
/// eighth. After one stall of some seconds, it stays high for minutes.
fn is_fading(before: Option<Duration>, now: Option<Duration>) -> bool {
    before.zip(now).is_some_and(|(before, now)| now <= before - before / 8 + LOCAL_RTT)
}

impl LineWatch {
    /// Call this every ten seconds.
    pub(super) fn observe_lines(&mut self, now: Now, cluster: &ClusterState) {
        let LineWatch { by_peer: lines, busy_looks, busy_until } = self;
        let members = &cluster.layouts.summary().members;
        let is_watched = |id: &NodeId| members.contains(id) && members.contains(&cluster.view.node);
        lines.retain(|id, _| is_watched(id));
        let is_fast = |rate: Rate| {
            rate.bytes_per_second >= SLOW_RATE && now.mono < rate.at.after(SAMPLE_AGE_MAX)
        };
        let rates = cluster.membership.up_peers().map(|(_, peer)| peer.rates);
        let is_busy = rates.flat_map(|it| [it.incoming, it.outgoing]).flatten().any(is_fast);
        count_look(busy_looks, is_busy);
        if *busy_looks >= LOOKS_MIN {
            *busy_until = now.mono.after(TRANSFER_ECHO);
        }
        for (id, peer) in cluster.membership.peers.iter().filter(|(id, _)| is_watched(id)) {
            let line = lines.entry(*id).or_default();
            if line.boot != peer.boot() {
                *line = LinePast { boot: peer.boot(), ..LinePast::default() };
            }
            let is_direct = peer.is_admitted && cluster.membership.links.is_direct(*id);
            let is_cut = peer.is_admitted && line.was_direct && !is_direct;
            count_look(&mut line.relayed_looks, is_cut);
            line.was_direct |= is_direct;
            let rtt = peer.rtt.filter(|_| is_direct);
            let limit = if line.slow_looks >= LOOKS_MIN { RECOVERED_RTT } else { SLOW_LOCAL_RTT };
            line.was_local |= rtt.is_some_and(|rtt| rtt < LOCAL_RTT);
            let is_slow = line.was_local && now.mono >= *busy_until && rtt >= Some(limit);
            if !is_slow || !is_fading(line.rtt, rtt) {
                count_look(&mut line.slow_looks, is_slow);
            }
            line.rtt = rtt;
        }
    }

    fn list_peers_with(&self, has: impl Fn(&LinePast) -> bool) -> Vec<NodeId> {
        self.by_peer.iter().filter(|(_, line)| has(line)).map(|(id, _)| *id).collect()
    }

    /// The lesser node of a pair reports it. A relay within a zone is a problem of its own.
    pub(super) fn find_cut_lines(&self, cluster: &ClusterState) -> Option<Problem> {
        let own = cluster.view.node;
        let zone = |id| cluster.lineage().role(id).map(|role| &role.zone);
        let mut peers = self.list_peers_with(|line| line.relayed_looks >= LOOKS_MIN);
        peers.retain(|peer| own < *peer && zone(own) != zone(*peer));
        (!peers.is_empty()).then(|| {
            code::LINE_CUT.report(
                Subject::Node,
                format!(
                    "It has lost its direct connection to {} and now depends on a relay.",
                    format_ids(&peers)
                ),
            )
        })
    }

    /// The fault is at the node of which most local lines are slow. Of only two nodes, the lesser
    /// one reports it.
    pub(super) fn find_slow_lines(&self, own: NodeId) -> Option<Problem> {
        let local = self.list_peers_with(|line| line.was_local);
        let slow = self.list_peers_with(|line| line.slow_looks >= LOOKS_MIN);
        let is_own = 2 * slow.len() > local.len() && (slow.len() > 1 || own < slow[0]);
        is_own.then(|| {
            code::LINE_SLOW.report(
                Subject::Node,
                format!(
                    "Its local network is slow or losing packets, or a machine is overloaded: \
                     round trips to {} have risen from under {} ms to over {} ms.",
                    format_ids(&slow),
                    LOCAL_RTT.as_millis(),
                    SLOW_LOCAL_RTT.as_millis()
                ),
            )
        })
    }
}
