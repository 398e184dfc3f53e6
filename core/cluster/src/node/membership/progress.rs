//! Detects that all directories of a node were restored from a virtual machine snapshot or a
//! backup. Such a node lacks rows, but nothing on its own disks shows it.
//!
//! A node increments a counter after its start and while it is in use, saves it beside its
//! database, and only then sends it to its peers. The peers remember the greatest value and send it
//! back. A node that receives a greater value than its own has lost rows.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{
    id::NodeId,
    time::{Instant, Now},
};

use crate::{
    effect::EffectId,
    node::{NodeEffect, StateFile, effects::Effects, membership::Membership},
};

/// Time between two increments, each of which writes a small file. A restore to a state of the same
/// run that is younger than this is not noticed.
const INCREMENT_INTERVAL: Duration = Duration::from_secs(30);

/// How long a node that has just started waits for a peer's value before it trusts its own rows.
/// Longer than a connection takes. Without any peer, reads fail for this time.
const PEER_REPORT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(in crate::node) struct ProgressCounter {
    count: u64,
    /// There may have been writes since the last increment.
    pub(in crate::node) has_writes: bool,
    /// The count that the previous process has saved.
    at_start: u64,
    /// The time of the next increment.
    due: Instant,
    /// The counts in files that are being saved.
    saving: BTreeMap<EffectId, u64>,
    /// The value that peers remember, while it is greater than the own count.
    lost_count: Option<u64>,
    /// A peer has sent the value that it remembers.
    has_peer_report: bool,
}

impl ProgressCounter {
    pub(super) fn restore_count(&mut self, count: u64) {
        self.count = count;
        self.at_start = count;
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Handles the value that a peer remembers of this node. Returns whether it is the first sign
    /// of lost rows.
    pub(super) fn handle_peer_report(&mut self, remembered: u64) -> bool {
        self.has_peer_report = true;
        if remembered <= self.count {
            return false;
        }
        let before = self.lost_count.replace(remembered.max(self.lost_count.unwrap_or(0)));
        before.is_none()
    }
}

impl Membership {
    /// Increments the counter if it is time to. Not while rows are missing, because a restart must
    /// detect that again.
    pub(super) fn increment_progress(&mut self, now: Now) {
        let progress = &self.progress;
        let is_due = (progress.has_writes || progress.count == progress.at_start)
            && progress.due <= now.mono;
        // Without peers, nobody would remember it.
        if is_due
            && progress.has_peer_report
            && progress.lost_count.is_none()
            && self.up_peers().next().is_some()
        {
            self.progress.count += 1;
            self.progress.due = now.mono.after(INCREMENT_INTERVAL);
            self.progress.has_writes = false;
            self.save_at = Some(now.mono);
        }
    }

    /// Remembers the count of a peer. That of a start is saved at once. Later ones wait for others,
    /// to spare the disk.
    pub(super) fn remember_progress(&mut self, id: NodeId, count: u64, now: Now) {
        let Some(peer) = self.peers.get_mut(&id).filter(|peer| count > peer.progress) else {
            return;
        };
        peer.progress = count;
        // The peer has been running, perhaps while this node was off.
        peer.absent_since = None;
        let is_new =
            self.links.of_peer(id).any(|(_, link)| now.mono < link.since.after(INCREMENT_INTERVAL));
        self.save_by(if is_new { now.mono } else { now.mono.after(INCREMENT_INTERVAL) });
    }

    /// Saves the file of peers.
    pub(super) fn save_peers(&mut self, effects: &mut Effects) {
        self.save_at = None;
        let file = StateFile::Peers;
        let bytes = self.encode_peers();
        let save = effects.push(NodeEffect::Save { file, bytes });
        self.progress.saving.insert(save, self.progress.count);
    }

    /// Handles the end of a save. A count on disk may be sent.
    pub(super) fn handle_progress_saved(&mut self, save: EffectId, saved: bool) {
        let count = self.progress.saving.remove(&save);
        if let Some(count) = count.filter(|count| saved && *count > self.info.progress) {
            self.info.progress = count;
            if count == self.progress.at_start + 1 {
                let up: Vec<NodeId> = self.up_peers().map(|(id, _)| id).collect();
                self.urgent_peers.extend(up);
            }
        }
    }

    /// Whether this node has just started, and no peer has sent the value that it remembers yet.
    pub(in crate::node) fn is_peer_report_pending(&self, now: Now) -> bool {
        !self.progress.has_peer_report && now.mono < self.started_at.after(PEER_REPORT_TIMEOUT)
    }

    /// Whether the node knows that it lacks rows, and has not fetched them yet.
    pub(in crate::node) fn lacks_rows(&self) -> bool {
        self.progress.lost_count.is_some()
    }

    /// Records that the node has fetched the lost rows. It continues to count from there.
    pub(in crate::node) fn mark_recovered(&mut self, now: Now) {
        if let Some(lost) = self.progress.lost_count.take() {
            self.progress.count = lost + 1;
            self.save_at = Some(now.mono);
        }
    }
}
