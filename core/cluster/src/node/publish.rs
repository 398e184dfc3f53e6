//! Publishes the node's view: the state of the cluster for tasks, replaced after each change.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mews_base::{id::NodeId, time::Now};

use super::{Node, peers::PeerState, shares::UNSHARED_REQUESTS_MAX};
use crate::{
    job::Job,
    view::{Peer, SlowRates, View},
};

/// A round-trip time must change by this fraction, and by [`RTT_CHANGE_MIN`], before replicas are reordered.
const RTT_CHANGE_DIVISOR: u32 = 4;

/// See [`RTT_CHANGE_DIVISOR`].
const RTT_CHANGE_MIN: Duration = Duration::from_millis(1);

/// The clock of a peer must jump or drift by this much before the view changes. It only decides much longer delays.
pub(super) const CLOCK_CHANGE_MIN: Duration = Duration::from_secs(60);

impl Node {
    /// Whether the peers differ from those of the view.
    pub(super) fn have_peers_changed(&self) -> bool {
        let differs = |a: Option<Duration>, b: Option<Duration>| match (a, b) {
            (Some(a), Some(b)) => a.abs_diff(b) > RTT_CHANGE_MIN.max(a / RTT_CHANGE_DIVISOR),
            (a, b) => a.is_some() != b.is_some(),
        };
        let same = |old: &Peer, peer: &PeerState| {
            let clocks = match (old.clock, peer.clock) {
                (Some(old), Some(new)) => old.distance_to(new) < CLOCK_CHANGE_MIN,
                (old, new) => old == new,
            };
            clocks
                && old.boot == peer.boot()
                && old.holds_rows_back == peer.holds_rows_back()
                && old.slow_rates == peer.slow_rates
                && old.relay == peer.relay
                && !differs(old.rtt, peer.rtt)
        };
        let mut up = self.membership.up_peers();
        let mut before = self.view.peers.iter().filter(|(_, peer)| peer.up);
        loop {
            match (up.next(), before.next()) {
                (None, None) => return false,
                (Some((a, peer)), Some((b, old))) if a == *b && same(old, peer) => {}
                _ => return true,
            }
        }
    }

    /// Whether the state of the database differs from that of the view.
    pub(super) fn has_database_changed(&self, now: Now) -> bool {
        let ours = (self.is_recovering(now), self.layouts.complete_version());
        (self.view.recovering, self.view.complete_version) != ours
    }

    /// Whether the database lacks rows, or may lack some. A node that has just started cannot know that before a peer
    /// tells it.
    fn is_recovering(&self, now: Now) -> bool {
        let members = &self.layouts.summary().members;
        let others = members.iter().any(|member| *member != self.view.node);
        let lacks = self.membership.lacks_rows() || self.membership.is_peer_report_pending(now);
        self.layouts.is_recovering() || (others && lacks)
    }

    /// The view with the facts that concern only a client's request.
    pub(super) fn build_request_view(&self) -> Arc<View> {
        let access_rows = self.assess_access_rows();
        let is_crowded = self.requests > UNSHARED_REQUESTS_MAX;
        if access_rows == self.view.access_rows && !is_crowded {
            return Arc::clone(&self.view);
        }
        Arc::new(View { access_rows, is_crowded, ..View::clone(&self.view) })
    }

    pub(super) fn publish_view(&mut self, now: Now) {
        let me = self.view.node;
        let members = self.layouts.summary().members.iter().filter(|id| **id != me);
        let down = |id: &NodeId| Peer {
            up: false,
            rtt: None,
            clock: None,
            boot: 0,
            slow_rates: SlowRates::default(),
            relay: None,
            holds_rows_back: self.membership.peers.get(id).is_some_and(PeerState::holds_rows_back),
        };
        let mut peers: BTreeMap<NodeId, Peer> = members.map(|id| (*id, down(id))).collect();
        peers.extend(self.membership.up_peers().map(|(id, peer)| {
            let PeerState { rtt, clock, slow_rates, relay, .. } = *peer;
            let boot = peer.boot();
            let holds_rows_back = peer.holds_rows_back();
            (id, Peer { up: true, rtt, clock, boot, slow_rates, relay, holds_rows_back })
        }));
        let distance = |id: NodeId| {
            let micros = match peers.get(&id) {
                _ if id == me => 0,
                Some(Peer { up: true, rtt, .. }) => rtt.map_or(u64::MAX - 1, |rtt| {
                    1 + u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX - 3)
                }),
                Some(Peer { up: false, .. }) | None => u64::MAX,
            };
            (micros, id)
        };
        let ring = self.layouts.build_ring(self.view.config.consistency, &distance);
        if ring.version() != self.view.ring.version() {
            match ring.version() {
                0 => log::info!("this node has no layout"),
                version => log::info!("this node uses layout version {version}"),
            }
            self.schedule.make_due(now.mono, Job::Keep);
        }
        if self.epoch.0 != self.layouts.epoch() {
            self.epoch = (self.layouts.epoch(), now.mono);
        }
        let recovering = self.is_recovering(now);
        self.membership.info.recovering = self.layouts.is_recovering();
        let complete_version = self.layouts.complete_version();
        let level = self.layouts.saved().level();
        if level > self.view.level {
            log::info!("the cluster has level {level}: all features of {} work", level.release());
        }
        let cluster = self.layouts.saved().cluster();
        let view = View {
            cluster,
            is_left_out: self.layouts.saved().is_left_out(me),
            keeps_copies: self.layouts.saved().lacks_copies_without(me),
            ring,
            peers,
            recovering,
            complete_version,
            level,
            ..View::clone(&self.view)
        };
        self.view = Arc::new(view);
    }
}
