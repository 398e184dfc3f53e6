//! The layouts in force, and this node's progress with them.
//!
//! A node claims a step of a layout (acknowledged, synced, read) only once the claim is on its
//! disk. It also uses a layout only once that is on disk, because a crash must not forget what
//! other nodes rely on. So there are two lineages: the saved one, which is in use and sent to
//! others, and the working one with later changes, which is being saved.
//!
//! A task uses the view of its start. Each change of the view begins an *epoch*. A layout is
//! acknowledged when the last task of all earlier epochs has ended. A long response renews its view
//! instead, and delays nothing.

pub mod commands;
mod fork;
pub mod growth;
pub mod spare;
#[cfg(test)]
mod tests;
pub(super) mod upgrade;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use mews_base::{
    id::{ClusterId, Hash, NodeId, RequestId},
    level::Level,
    time::{Instant, Now},
};

use super::{
    NodeEffect, SavedState, StateFile, effects::Effects, gossip::LineageDigest,
    membership::LineageSummary,
};
use crate::{
    effect::EffectId,
    placement::{
        layout::{CAPACITY_MIN, DEFAULT_ZONE, Layout, Role},
        lineage::{ClusterMismatch, Lineage},
        trackers::Step,
    },
    rpc::Origin,
    view::{Consistency, Ring},
};

/// The wait after a failed save.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The role of the first node of a new cluster, with `capacity` bytes.
pub fn default_role(capacity: u64) -> Role {
    let capacity = Some(capacity.max(CAPACITY_MIN));
    Role { zone: DEFAULT_ZONE.to_owned(), capacity, tags: Vec::new() }
}

/// The saved layout of a new cluster with `node` as its only member.
pub fn encode_first_layout(node: NodeId, role: Role, cluster: ClusterId) -> Vec<u8> {
    let mut lineage = Lineage::new(cluster, Layout::single(node, role));
    // No other node has any data, so there is nothing to wait for.
    for step in [Step::Ack, Step::Sync, Step::Read, Step::Offload] {
        lineage.record_step(step, node, 1);
    }
    lineage.encode()
}

/// Whether a node without a saved layout may found a new cluster. It may not if it knows other
/// nodes, or if its database has followed layout changes. In that case the layout was lost, and a
/// new cluster would separate the node from its own for good. Losing the first layout of a single
/// node does no harm, because it can be recreated.
pub fn may_create_cluster(saved: &SavedState) -> bool {
    saved.layout.is_none() && saved.peers.is_none() && saved.synced_version <= 1
}

/// Whether `node` is the only member in this saved layout. Then no peer can replace its lost data.
pub fn is_only_member(node: NodeId, saved: Option<&[u8]>) -> bool {
    let lineage = saved.and_then(|saved| Lineage::decode(saved).ok());
    lineage.is_some_and(|lineage| lineage.members() == BTreeSet::from([node]))
}

/// Whether a saved layout keeps only one copy of each object.
pub fn has_one_copy(saved: Option<&[u8]>) -> bool {
    let lineage = saved.and_then(|saved| Lineage::decode(saved).ok());
    lineage.is_some_and(|lineage| lineage.active().any(|layout| layout.parameters.replication == 1))
}

/// Whether each saved layout in force keeps several copies of each object.
pub fn has_other_copies(saved: Option<&[u8]>) -> bool {
    saved.is_some_and(|saved| Lineage::decode(saved).is_ok()) && !has_one_copy(saved)
}

/// The fewest copies that a saved layout in force keeps; 0 if `node` stores data in none.
pub fn count_copies_of(node: NodeId, saved: Option<&[u8]>) -> u16 {
    let lineage = saved.and_then(|saved| Lineage::decode(saved).ok());
    let lineage = lineage.filter(|it| it.active().any(|layout| layout.storage.contains(&node)));
    lineage
        .and_then(|it| it.active().map(|layout| layout.parameters.replication).min())
        .unwrap_or(0)
}

/// The layouts that the tasks of an epoch use.
#[derive(Clone, Copy, Debug)]
struct Epoch {
    layout: u64,
    read: u64,
    /// The number of running tasks.
    tasks: usize,
}

/// The latest ring, with the inputs that it was made from.
struct CachedRing {
    active: Vec<Arc<Layout>>,
    retired: Vec<Arc<Layout>>,
    ring: Ring,
}

/// See the [module](self).
#[derive(Default)]
pub(super) struct Layouts {
    me: NodeId,
    saved: Arc<Lineage>,
    /// [`Lineage::vouched_version`] of the saved lineage.
    vouched_version: u64,
    summary: LineageSummary,
    /// The saved lineage with all later changes.
    working: Lineage,
    dirty: bool,
    /// The number of saves begun, and the number of the last successful one.
    save_counts: (u64, u64),
    /// The save in progress: its effect, the lineage and its encoded bytes.
    saving: Option<(EffectId, Arc<Lineage>, Bytes)>,
    save_at: Instant,
    /// The newest version that this node may claim as synced.
    synced_version: u64,
    /// The newest version for which this node had nothing to offload. 0 until the first report
    /// after a start.
    offloaded_version: u64,
    /// The version for which the own database records that it is complete.
    complete_version: u64,
    epoch: u64,
    epochs: BTreeMap<u64, Epoch>,
    /// Requests in flight that do not count in any epoch: see [`Layouts::renew_origin`]. At most as
    /// many as requests in flight.
    renewed: BTreeSet<RequestId>,
    cached_ring: Option<CachedRing>,
}

impl Layouts {
    pub(super) fn load(
        me: NodeId,
        level: Level,
        saved: Option<&[u8]>,
        complete_version: u64,
        lost: bool,
    ) -> Result<Self, String> {
        let mut lineage = saved.map_or(Ok(Lineage::default()), Lineage::decode)?;
        lineage.cap_levels(level);
        if lost && lineage.members().contains(&me) {
            // As in `handle_forgotten_claim`. Repeated at each start until the rows have been
            // fetched.
            lineage.record_step(Step::Sync, me, lineage.read_version());
        }
        let synced_version = lineage.trackers().get(Step::Sync, me).min(complete_version);
        let working = lineage.clone();
        let mut this = Self { me, working, synced_version, complete_version, ..Self::default() };
        let bytes = Bytes::from(lineage.encode());
        this.activate_lineage(Arc::new(lineage), bytes);
        Ok(this)
    }

    /// The saved lineage, which this node uses.
    pub(super) fn saved(&self) -> &Arc<Lineage> {
        &self.saved
    }

    /// The working lineage, saved or not. Changes apply to this one.
    pub(super) fn working(&self) -> &Lineage {
        &self.working
    }

    /// The number of the save that will contain the present state, and of the last one on disk.
    /// Changes never cease, so a caller that waits for a change waits for its save, not for the
    /// moment when nothing is left to save.
    pub(super) fn save_numbers(&self) -> (u64, u64) {
        let (begun, saved) = self.save_counts;
        (begun + u64::from(self.dirty), saved)
    }

    /// The summary of the saved lineage, for gossip.
    pub(super) fn summary(&self) -> &LineageSummary {
        &self.summary
    }

    fn activate_lineage(&mut self, lineage: Arc<Lineage>, bytes: Bytes) {
        let digest = (*lineage != Lineage::default()).then(|| {
            let mut digest = [0; 16];
            digest.copy_from_slice(&blake3::hash(&bytes).as_bytes()[..16]);
            LineageDigest(digest)
        });
        let cluster = lineage.cluster();
        let members = lineage.members();
        let before = self.summary.layouts_hash.filter(|_| self.saved.has_layouts_of(&lineage));
        let layouts_hash = digest.map(|_| before.unwrap_or_else(|| lineage.layouts_hash()));
        let delta = layouts_hash.map_or_default(|hash| Bytes::from(lineage.encode_delta(hash)));
        let is_gateway =
            |id: &NodeId| lineage.role(*id).is_some_and(|role| role.capacity.is_none());
        let gateways = members.iter().copied().filter(is_gateway).collect();
        self.summary =
            LineageSummary { cluster, digest, bytes, layouts_hash, delta, members, gateways };
        self.vouched_version = lineage.vouched_version().unwrap_or(0);
        self.saved = lineage;
        self.begin_epoch();
    }

    fn begin_epoch(&mut self) {
        let layout = self.saved.version();
        let read = self.saved.read_version();
        if self.current_epoch().is_some_and(|now| (now.layout, now.read) == (layout, read)) {
            return;
        }
        self.epoch += 1;
        self.epochs.insert(self.epoch, Epoch { layout, read, tasks: 0 });
        self.drop_idle_epochs();
    }

    fn current_epoch(&self) -> Option<&Epoch> {
        self.epochs.last_key_value().map(|(_, epoch)| epoch)
    }

    fn drop_idle_epochs(&mut self) {
        let current = self.epoch;
        self.epochs.retain(|number, epoch| *number == current || epoch.tasks > 0);
    }

    /// Counts a new task.
    pub(super) fn begin_task(&mut self, background: bool) -> Origin {
        let epoch = self.epochs.get_mut(&self.epoch).expect("the current epoch is kept");
        epoch.tasks += 1;
        Origin { background, ..self.current_origin() }
    }

    /// The origin of a task that begins now.
    fn current_origin(&self) -> Origin {
        let now = self.current_epoch().expect("the current epoch is kept");
        let layout = now.layout;
        let vouched = self.vouched_version.min(now.read);
        Origin { layout, vouched, epoch: self.epoch, background: false, request: None }
    }

    /// Gives a client's request the newest view. The request writes nothing any more, so it cannot
    /// break the promise of an acknowledgement, and no longer counts in an epoch. Replicas refuse
    /// reads with an outdated view, so the request must renew it repeatedly.
    pub(super) fn renew_origin(&mut self, origin: Origin) -> Origin {
        let request = origin.request.expect("only requests of clients renew their view");
        if !self.renewed.contains(&request) {
            self.end_task(origin);
            self.renewed.insert(request);
        }
        Origin { request: origin.request, ..self.current_origin() }
    }

    /// Counts the end of a task.
    pub(super) fn end_task(&mut self, origin: Origin) {
        if origin.request.is_some_and(|request| self.renewed.remove(&request)) {
            return;
        }
        let epoch = self.epochs.get_mut(&origin.epoch).expect("an epoch with tasks is kept");
        epoch.tasks = epoch.tasks.checked_sub(1).expect("a task ends once");
        self.drop_idle_epochs();
    }

    /// The epoch in which new tasks begin.
    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Whether tasks of `origin` delay the newest layout.
    pub(super) fn is_stale(&self, origin: Origin) -> bool {
        origin.epoch < self.epoch
    }

    /// The number of tasks with an earlier view.
    pub(super) fn count_stale_tasks(&self) -> usize {
        self.epochs.range(..self.epoch).map(|(_, epoch)| epoch.tasks).sum()
    }

    /// A lineage with the layouts of this hash.
    fn find_lineage(&self, hash: Hash) -> Option<&Lineage> {
        if self.summary.layouts_hash == Some(hash) {
            return Some(&self.saved);
        }
        let is_match =
            !self.working.has_layouts_of(&self.saved) && self.working.layouts_hash() == hash;
        is_match.then_some(&self.working)
    }

    /// The lineage in a peer's gossip, if there is a valid one.
    pub(super) fn decode_lineage(&self, bytes: &[u8], from: NodeId) -> Option<Lineage> {
        if bytes.is_empty() {
            return None;
        }
        // `None` if the layouts here have changed since the peer learned of them. It will get the
        // new ones, and send its own.
        Lineage::decode_delta(bytes, |hash| self.find_lineage(hash)).unwrap_or_else(|reason| {
            log::warn!("ignoring an invalid layout history of node {from}: {reason}");
            None
        })
    }

    /// Merges a peer's lineage.
    pub(super) fn merge(&mut self, theirs: &Lineage, from: NodeId) -> Result<(), ClusterMismatch> {
        let mut both = self.working.clone();
        let merged = both.merge(theirs)?;
        if let Err(reason) = both.check() {
            log::error!(
                "ignoring the layouts of node {from}, which contradict those of this node: {reason}"
            );
            return Ok(());
        }
        let claimed = theirs.trackers().get(Step::Ack, self.me);
        // At the end of a fork, the operator acknowledges for the nodes that yield.
        let forgotten = claimed > self.working.trackers().get(Step::Ack, self.me)
            && !theirs.is_left_out(self.me);
        self.working = both;
        if forgotten {
            self.handle_forgotten_claim(claimed);
        }
        if let Some(version) = merged.conflict {
            log::error!(
                "conflict: during a network partition, two different layouts were applied as \
                 version {version}. All nodes now use the same one. Check it with `mews layout \
                 show`, then apply a new version"
            );
            self.handle_conflict(version);
        }
        self.dirty |= merged.has_changes();
        Ok(())
    }

    /// Gives up the own lineage for that of the other side of a fork. Only the claims that this has
    /// are still true.
    pub(super) fn switch_to(&mut self, mut chosen: Lineage) {
        chosen.raise_required_level(self.working.required_level());
        chosen.raise_level(self.working.level());
        self.handle_conflict(chosen.trackers().get(Step::Sync, self.me) + 1);
        self.offloaded_version = 0;
        self.replace(chosen);
    }

    /// Handles a claim of this node that others know, but this node does not. Every claim is on
    /// disk before it is sent, so this node has lost its data. If reads used it, it counts as
    /// having had all rows. That holds even if it never claimed so, because there was nothing to
    /// fetch when the first layout began.
    fn handle_forgotten_claim(&mut self, claimed: u64) {
        let version = claimed.min(self.working.read_version());
        log::warn!(
            "this node lost its data, but has a role since layout version {claimed}; fetching the \
             data again"
        );
        self.dirty |= self.working.record_step(Step::Sync, self.me, version);
    }

    /// Handles a restore of all directories from an earlier state: the node lacks rows, and fetches
    /// them.
    pub(super) fn mark_rows_lost(&mut self) {
        self.complete_version = 0;
        self.synced_version = 0;
        self.dirty |= self.working.record_step(Step::Sync, self.me, self.working.read_version());
    }

    /// Handles a conflict about version `version`: tasks and data of this version may belong to the
    /// losing layout.
    fn handle_conflict(&mut self, version: u64) {
        let before = version - 1;
        self.synced_version = self.synced_version.min(before);
        for epoch in self.epochs.values_mut() {
            epoch.layout = epoch.layout.min(before);
            epoch.read = epoch.read.min(before);
        }
        // Save even if this node's layout has won and is unchanged, because only a save begins a
        // new epoch, with the newest version again.
        self.dirty = true;
    }

    /// Records the end of a sync, after which the database is complete for `version`. At its start,
    /// all nodes had acknowledged `acknowledged`. Writes of a node that does not know a version may
    /// have bypassed this node.
    ///
    /// Without a role, a node holds nothing under that version, so its rows are as old as before.
    pub(super) fn record_sync(&mut self, version: u64, acknowledged: u64) {
        if !self.summary.members.contains(&self.me) && !self.is_recovering() {
            return;
        }
        self.complete_version = self.complete_version.max(version);
        self.synced_version = self.synced_version.max(version.min(acknowledged));
    }

    /// Records that this node had nothing to offload while `version` was the only one in force.
    pub(super) fn record_offload(&mut self, version: u64) {
        self.offloaded_version = version;
    }

    /// The version that all nodes have acknowledged.
    pub(super) fn acknowledged_version(&self) -> u64 {
        self.saved.sync_version()
    }

    /// The newest version that this node has synced: it has every row that the version assigns to
    /// it.
    pub(super) fn synced_version(&self) -> u64 {
        self.synced_version
    }

    /// The version for which the own database records that it is complete.
    pub(super) fn complete_version(&self) -> u64 {
        self.complete_version
    }

    /// Whether the database lacks rows that the layout expects here, because it was lost or the
    /// node was skipped as dead. Also true if it may have rows that were deleted while this node
    /// had no role.
    pub(super) fn is_recovering(&self) -> bool {
        self.complete_version < self.saved.trackers().get(Step::Sync, self.me)
            || self.has_regained_role()
    }

    /// Whether a recovery has called this node lost, and it has a role again but has not synced
    /// since. That includes the role of a gateway, which starts no recovery.
    pub(super) fn is_back_after_loss(&self) -> bool {
        self.saved.lost_since(self.me).is_some_and(|since| self.complete_version < since)
            && !self.saved.is_left_out(self.me)
    }

    /// Whether this node has regained a role after a time without one, and has not compared its
    /// rows since.
    fn has_regained_role(&self) -> bool {
        let holds = |layout: &&Arc<Layout>| layout.storage.contains(&self.me);
        // A layout from before its loss may still be in force.
        let mut counting =
            self.saved.active().filter(|it| !self.saved.is_lost(self.me, it.version));
        let Some(joined) = counting.find(holds).map(|layout| layout.version) else {
            return false;
        };
        let oldest = self.saved.retired().last().map_or(0, |layout| layout.version);
        joined > self.saved.read_version()
            && self.complete_version < joined
            && (self.saved.retired().any(|layout| holds(&layout))
                || self.saved.lost_since(self.me).is_some()
                || (1..oldest).contains(&self.complete_version))
    }

    /// The version whose data this node should fetch, if any.
    pub(super) fn version_to_sync(&self) -> Option<u64> {
        let version = self.saved.sync_version();
        let is_member = self.summary.members.contains(&self.me);
        (is_member && self.synced_version < version).then_some(version)
    }

    /// Replaces the working lineage by a changed copy of it.
    pub(super) fn replace(&mut self, changed: Lineage) {
        if changed != self.working {
            self.working = changed;
            self.dirty = true;
        }
    }

    /// Claims this node's progress, retires unused versions, and saves all changes.
    pub(super) fn advance(&mut self, now: Now, effects: &mut Effects) {
        if self.summary.members.contains(&self.me) {
            let oldest = self.epochs.values().next().expect("the current epoch is kept");
            let layout = oldest.layout;
            let read = oldest.read;
            let synced = self.synced_version;
            let offloaded = self.offloaded_version;
            for (step, version) in [
                (Step::Ack, layout),
                (Step::Sync, synced),
                (Step::Read, read),
                (Step::Offload, offloaded),
            ] {
                self.dirty |= self.working.record_step(step, self.me, version);
            }
        }
        self.dirty |= self.working.retire_versions();
        if self.dirty && self.saving.is_none() && self.save_at <= now.mono {
            self.dirty = false;
            self.save_counts.0 += 1;
            let lineage = Arc::new(self.working.clone());
            let bytes = self.working.encode();
            let file = StateFile::Layout;
            let save = effects.push(NodeEffect::Save { file, bytes: bytes.clone() });
            self.saving = Some((save, lineage, Bytes::from(bytes)));
        }
    }

    /// When to retry a failed save, if there is anything to save.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        (self.dirty && self.saving.is_none()).then_some(self.save_at)
    }

    /// Handles the end of a save. Returns whether this node now uses another lineage; `None` if the
    /// save was of another file.
    pub(super) fn handle_saved(
        &mut self,
        now: Now,
        effect: EffectId,
        result: &Result<(), String>,
    ) -> Option<bool> {
        let (_, lineage, bytes) = self.saving.take_if(|(saving, ..)| *saving == effect)?;
        match result {
            Ok(()) => {
                self.save_counts.1 = self.save_counts.0;
                self.activate_lineage(lineage, bytes);
                Some(true)
            }
            Err(reason) => {
                log::error!(
                    "cannot save the layout: {reason}. This node blocks layout changes until this \
                     succeeds"
                );
                self.dirty = true;
                self.save_at = now.mono.after(SAVE_RETRY_DELAY);
                Some(false)
            }
        }
    }

    /// The ring of the saved lineage.
    pub(super) fn build_ring(
        &mut self,
        mode: Consistency,
        distance: &dyn Fn(NodeId) -> (u64, NodeId),
    ) -> Ring {
        let active: Vec<Arc<Layout>> = self.saved.active().cloned().collect();
        if active.is_empty() {
            return Ring::empty();
        }
        let retired: Vec<Arc<Layout>> = self.saved.retired().cloned().collect();
        let read = self.saved.read_version();
        // Usually, only a distance has changed: nodes come and go, but layouts stay.
        let same = |cached: &&CachedRing| {
            (&cached.active, &cached.retired, cached.ring.read_version())
                == (&active, &retired, read)
        };
        let ring = match self.cached_ring.as_ref().filter(same) {
            Some(cached) => cached.ring.reordered(distance),
            None => {
                let new: Vec<&Layout> = active.iter().map(AsRef::as_ref).collect();
                let old: Vec<&Layout> = retired.iter().map(AsRef::as_ref).collect();
                let is_lost = |node, version| self.saved.is_lost(node, version);
                Ring::new(&new, read, &old, mode, distance)
                    .without_lost(&is_lost, &self.summary.members)
            }
        };
        let ring = ring
            .with_forced(self.saved.forced_version())
            .with_stale_holders(self.saved.stale_holders());
        self.cached_ring = Some(CachedRing { active, retired, ring: ring.clone() });
        ring
    }
}
