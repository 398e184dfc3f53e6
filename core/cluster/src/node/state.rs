//! The node's knowledge of the cluster, and the view of it that tasks get.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use mews_base::{
    id::NodeId,
    seed::Seed,
    time::{Instant, Now},
};
use mews_store::block::status::{DiskState, DiskStatus};

use super::{
    effects::Effects,
    layouts::Layouts,
    membership::{
        Membership,
        missed_writes::{MissedWrites, is_cut_off},
        revocations::assess_access_rows,
    },
    peers::PeerState,
};
use crate::{
    placement::{layout::Parameters, lineage::Lineage},
    task::Task,
    trust::{Keyring, KeyringFile},
    view::{CLOCK_CHANGE_MIN, Peer, Replicas, SlowRates, View},
};

/// A round-trip time must change by this fraction, and by [`RTT_CHANGE_MIN`], before replicas are
/// reordered.
const RTT_CHANGE_DIVISOR: u32 = 4;

/// See [`RTT_CHANGE_DIVISOR`].
const RTT_CHANGE_MIN: Duration = Duration::from_millis(1);

/// After this time, a node serves in any case, and reports errors to clients itself. Clients
/// usually wait a minute for an answer.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The members, the layouts, and the view made from them. The other parts of the node decide by
/// these, and add their findings to the gossip and to the view.
pub(super) struct ClusterState {
    pub(super) membership: Membership,
    pub(super) layouts: Layouts,
    /// For new tasks.
    pub(super) view: Arc<View>,
    /// The epoch of the view, and its start.
    epoch: (u64, Instant),
    pub(super) seed: Seed,
    pub(super) effects: Effects,
}

impl ClusterState {
    pub(super) fn new(
        now: Now,
        membership: Membership,
        layouts: Layouts,
        view: View,
        seed: Seed,
    ) -> Self {
        Self {
            membership,
            layouts,
            view: Arc::new(view),
            epoch: (0, now.mono),
            seed,
            effects: Effects::default(),
        }
    }

    /// Changes the view of later tasks. Running ones keep theirs.
    pub(super) fn view_mut(&mut self) -> &mut View {
        Arc::make_mut(&mut self.view)
    }

    pub(super) fn lineage(&self) -> &Lineage {
        self.layouts.working()
    }

    /// Whether a node has left for good, and has no connection of any kind.
    pub(super) fn is_gone(&self, node: NodeId) -> bool {
        node != self.view.node && !self.membership.links.is_up(node) && self.lineage().is_gone(node)
    }

    pub(super) fn keyring(&self) -> &Keyring {
        &self.membership.keyring.file().keyring
    }

    pub(super) fn change_keyring<T>(
        &mut self,
        now: Now,
        change: impl FnOnce(&mut KeyringFile) -> T,
    ) -> T {
        self.membership.change_keyring(now, &mut self.effects, change)
    }

    /// Puts a new mark into the view, from where it reaches the database. Returns whether there was
    /// one.
    pub(super) fn publish_ban_mark(&mut self) -> bool {
        let is_new = self.view.ban_mark != self.membership.keyring.mark.encoded;
        if is_new {
            let mark = self.membership.keyring.mark.encoded.clone();
            self.view_mut().ban_mark = mark;
        }
        is_new
    }

    /// Since when the view has its present layouts.
    pub(super) fn epoch_start(&self) -> Instant {
        self.epoch.1
    }

    /// The configured parameters of a cluster's first layout.
    pub(super) fn configured_parameters(&self) -> Parameters {
        let replication = self.view.config.replication_factor;
        Parameters { replication, ..Parameters::default() }
    }

    /// Counts a new task under the present layouts, and gives it its origin and this node's
    /// metrics.
    pub(super) fn begin_task(&mut self, task: Task, is_background: bool) -> Task {
        let origin = self.layouts.begin_task(is_background);
        task.with_origin(origin).with_metrics(self.view.node, Arc::clone(&self.view.metrics))
    }

    pub(super) fn is_view_outdated(&self, now: Now) -> bool {
        self.have_peers_changed()
            || self.has_database_changed(now)
            || self.list_hung_nodes() != self.view.hung_nodes
    }

    fn list_hung_nodes(&self) -> BTreeSet<NodeId> {
        let peers = self.membership.up_peers();
        let infos = peers.filter_map(|(id, peer)| Some((id, &peer.info.as_ref()?.disks)));
        let all = infos.chain([(self.view.node, &self.membership.info.disks)]);
        let is_hung = |disk: &DiskStatus| disk.is_metadata && disk.state == DiskState::Hung;
        all.filter(|(_, disks)| disks.iter().any(is_hung)).map(|(id, _)| id).collect()
    }

    /// Whether the peers differ from those of the view.
    fn have_peers_changed(&self) -> bool {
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
    fn has_database_changed(&self, now: Now) -> bool {
        let ours = (self.is_recovering(now), self.layouts.complete_version());
        (self.view.recovering, self.view.complete_version) != ours
    }

    /// Whether the database lacks rows, or may lack some. A node that has just started cannot know
    /// that before a peer tells it.
    fn is_recovering(&self, now: Now) -> bool {
        let members = &self.layouts.summary().members;
        let others = members.iter().any(|member| *member != self.view.node);
        let lacks = self.membership.lacks_rows() || self.membership.is_peer_report_pending(now);
        self.layouts.is_recovering() || (others && lacks)
    }

    /// The view with the facts that concern only a client's request.
    pub(super) fn build_request_view(&self, is_crowded: bool) -> Arc<View> {
        let access_rows = assess_access_rows(self);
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
        }
        if self.epoch.0 != self.layouts.epoch() {
            self.epoch = (self.layouts.epoch(), now.mono);
        }
        let recovering = self.is_recovering(now);
        self.membership.info.recovering = self.layouts.is_recovering();
        let complete_version = self.layouts.complete_version();
        let level = self.layouts.saved().usable_level();
        if level > self.view.level {
            log::info!("the cluster has level {level}: all features of {} work", level.release());
        }
        let cluster = self.layouts.saved().cluster();
        let view = View {
            cluster,
            is_left_out: self.layouts.saved().is_left_out(me),
            ring,
            peers,
            recovering,
            complete_version,
            level,
            hung_nodes: self.list_hung_nodes(),
            ..View::clone(&self.view)
        };
        if is_cut_off(&view) {
            self.membership.missed_writes = MissedWrites::default();
        }
        self.view = Arc::new(view);
    }

    /// All nodes with a role must be connected, because after a rolling restart of one node, the
    /// next one may stop. A node that is unreachable at all its addresses is not waited for if
    /// there are quorums without it.
    pub(super) fn is_ready(&self, now: Now) -> bool {
        // Also a node without a role, which could only answer with 503.
        if self.membership.is_hearing() {
            return false;
        }
        let members = &self.layouts.summary().members;
        let others: Vec<NodeId> =
            members.iter().copied().filter(|id| *id != self.view.node).collect();
        if others.is_empty()
            || others.len() == members.len()
            || now.mono >= self.membership.started_at.after(STARTUP_TIMEOUT)
        {
            return true;
        }
        let missing: Vec<&NodeId> =
            others.iter().filter(|id| !self.membership.is_up(**id)).collect();
        // Until the node's next step, requests would get a view that still distrusts the rows.
        !self.membership.is_peer_report_pending(now)
            && !self.has_database_changed(now)
            && missing.iter().all(|id| self.membership.is_unreachable(**id))
            && (missing.is_empty() || self.has_quorums())
    }

    /// Whether every row and block can be read and written.
    fn has_quorums(&self) -> bool {
        let ring = &self.view.ring;
        let is_reachable = |id: &&NodeId| self.membership.is_reachable(**id);
        let reached = |set: Replicas<'_>| {
            set.nodes.iter().filter(is_reachable).count()
                >= set.write_quorum().max(set.read_quorum())
        };
        ring.full_copy_write_sets().into_iter().all(reached)
            && ring.partitions().all(|(first, _)| ring.write_sets(first).into_iter().all(reached))
    }
}
