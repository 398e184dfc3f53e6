//! Decides which peers get gossip: those that lack news of this node. An idle cluster is nearly
//! silent.

use std::time::Duration;

use mews_base::{
    id::NodeId,
    time::{Instant, Now},
};

use super::{LineageSummary, Membership, exchange::GOSSIP_TIMEOUT};
use crate::{
    node::{
        gossip::{NodeInfo, Space},
        health::disks::limit_disks,
        peers::PeerState,
    },
    view::PeerClock,
};

/// Without news, a peer gets the exact figures this often, and its clock is compared.
const IDLE_GOSSIP_INTERVAL: Duration = Duration::from_mins(1);

/// The interval for peers on another side of a fork. Their lineages always differ, so each exchange
/// carries both.
const FORK_GOSSIP_INTERVAL: Duration = Duration::from_secs(10);

/// A smaller jump of a clock causes no gossip.
pub(super) const CLOCK_JUMP_MIN: Duration = Duration::from_secs(2);

/// Other programs change the free space all the time. So only a change by this share of it causes
/// gossip, and by [`SPACE_GRANULARITY`] at least.
const SPACE_CHANGE_DIVISOR: u64 = 8;

const SPACE_GRANULARITY: u64 = 64 << 20;

/// Unchanged lists of peers and lines are repeated this often, with the present round trips.
const LISTS_INTERVAL: Duration = Duration::from_mins(10);

/// The state whose changes cause gossip, and the time of its last change.
#[derive(Default)]
pub(super) struct Announcement {
    info: NodeInfo,
    /// The connected peers, with the number of their addresses.
    peers: Vec<(NodeId, usize)>,
    clock: Option<PeerClock>,
    changed_at: Instant,
}

impl Membership {
    /// The description of this node for others. Also records whether it has changed enough to cause
    /// gossip.
    pub(super) fn describe_self(&mut self, now: Now) -> NodeInfo {
        let mut info = self.info.clone();
        info.network.lines = self.list_lines();
        info.problems.retain(|problem| !problem.is_local);
        limit_disks(&mut info.disks);
        let rounded = round_figures(info.clone(), &self.announcement.info);
        let peers: Vec<_> = self.up_peers().map(|(id, peer)| (id, peer.addresses.len())).collect();
        let clock = PeerClock::new(now.wall, now.mono);
        let has_jumped =
            self.announcement.clock.is_none_or(|old| old.distance_to(clock) >= CLOCK_JUMP_MIN);
        if has_jumped || rounded != self.announcement.info || peers != self.announcement.peers {
            self.announcement =
                Announcement { info: rounded, peers, clock: Some(clock), changed_at: now.mono };
        }
        info
    }

    /// Whether a message to this peer may omit the lists of peers and lines. After a change, they
    /// are repeated for a minute, because a peer that has just started may discard some messages.
    pub(super) fn has_current_lists(&self, id: NodeId, now: Now) -> bool {
        let changed_at = self.announcement.changed_at.max(self.peers_changed_at);
        self.peers.get(&id).is_some_and(|peer| {
            peer.is_admitted
                && peer.has_peer_list
                && peer.lists_sent_at >= changed_at.after(IDLE_GOSSIP_INTERVAL)
                && now.mono < peer.lists_sent_at.after(LISTS_INTERVAL)
        })
    }

    pub(super) fn list_outdated_peers(
        &mut self,
        now: Now,
        summary: &LineageSummary,
    ) -> Vec<NodeId> {
        self.describe_self(now);
        // An older reply of this node may arrive after the update. So repeat the update once all
        // replies have timed out.
        let changed = self.announcement.changed_at;
        let repeat_at = self.announcement.changed_at.after(GOSSIP_TIMEOUT);
        let wanted = if now.mono >= repeat_at { repeat_at } else { changed };
        let is_outdated = |peer: &PeerState| {
            if peer.is_on_other_side() {
                return peer
                    .gossiped_at
                    .is_none_or(|at| now.mono >= at.after(FORK_GOSSIP_INTERVAL));
            }
            peer.missed_write
                || !peer.is_admitted
                || peer.lacks_options
                || peer.keyring_digest != self.keyring.digest
                || peer.digest != Some(summary.digest)
                || peer
                    .gossiped_at
                    .is_none_or(|at| at < wanted || now.mono >= at.after(IDLE_GOSSIP_INTERVAL))
        };
        self.gossip_peers().filter(|(_, peer)| is_outdated(peer)).map(|(id, _)| id).collect()
    }
}

/// Keeps the announced space, unless the present one differs much. Rounding would flap at the
/// boundary of two steps.
fn keep_similar_space(announced: Option<Space>, present: Option<Space>) -> Option<Space> {
    let Some((old, new)) = announced.zip(present) else { return present };
    let is_near =
        |old: u64, new: u64| old.abs_diff(new) < SPACE_GRANULARITY.max(old / SPACE_CHANGE_DIVISOR);
    let is_similar = old.is_full() == new.is_full()
        && is_near(old.total, new.total)
        && (new.is_full() || is_near(old.available, new.available));
    if is_similar { announced } else { present }
}

fn round_figures(mut info: NodeInfo, announced: &NodeInfo) -> NodeInfo {
    info.disk = keep_similar_space(announced.disk, info.disk);
    info.condition.metadata =
        keep_similar_space(announced.condition.metadata, info.condition.metadata);
    info.notices.holds.bytes /= SPACE_GRANULARITY;
    info.notices.holds.trash_bytes /= SPACE_GRANULARITY;
    if let Some(since) = &mut info.notices.holds.trash_since {
        // A trash at its budget moves this time with each deletion, so only another minute is news.
        since.0 /= 60_000;
    }
    for disk in &mut info.disks {
        disk.total = 0;
        disk.available = 0;
        disk.verified_at = None;
        disk.compaction = None;
    }
    for line in &mut info.network.lines {
        line.rtt_micros = line.rtt_micros.map(|_| 0);
    }
    info
}
