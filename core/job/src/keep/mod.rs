//! Keeps the old data of a site that lags behind another zone, and restores it after the loss of
//! that zone.
//!
//! Rows cross a thin line at once, and blocks follow much later. So a site learns that an object
//! was replaced or deleted long before it has the data that takes its place.
//! [Hooks](mews_store::kept) keep the old data, and date it with the node's *generation*.
//!
//! The nodes of the site go through *rounds* together. In each, a node catches up (`catch_up`), and
//! then releases old data (`release`). It begins the next round, and the next generation, once all
//! have finished this one.

mod contents;
pub mod inventory;
mod release;
mod restore;
mod write_back;

use std::time::Duration;

use inventory::Inventory;
use mews_base::{
    id::{BucketId, NodeId},
    time::Instant,
};
use mews_cluster::{
    effect::PeerError,
    node::control,
    task::Cx,
    view::{Site, View},
};
use mews_domain::meta::{self, MetaRow};
use mews_store::{
    Op, Stored,
    kept::{self, KeepSwitch},
    key_use::KeyId,
    table::names::MetaKey,
};
use restore::Restoration;
use serde::{Deserialize, Serialize};

use crate::{
    Job, JobOutcome,
    block::inspect,
    facts::catch_up::{self, CATCH_UP_ROW},
    report::note,
    rows::{commit_if, commit_local, scan_meta},
};

const STATE_ROW: MetaRow<KeepState> = MetaRow::new(MetaKey::KeepState);

/// A request that the job has not taken up yet.
const REQUEST_ROW: MetaRow<KeepRequest> = MetaRow::new(MetaKey::KeepRequest);

/// Generations until old data is released. Another node may be one round ahead, and that round may
/// have begun before the data was kept. The round after it began later on all nodes, and has ended
/// when the third one begins.
const GENERATIONS_KEPT: u64 = 3;

/// A site is reported as behind once a node has waited this long, which is its third run, because
/// runs are half a minute apart. Two runs of waiting are normal: a peer may begin the round later,
/// and then miss a run by a moment.
const WAIT_BEFORE_REPORT: Duration = Duration::from_secs(50);

const WAITS_FOR_NODES: &str = "restoring old contents needs all remaining storage nodes";

/// Only the job writes this row. The other nodes of the site read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct KeepState {
    /// Unlike the generation, it jumps to that of the other nodes when this one joins the site.
    #[serde(rename = "r")]
    round: u64,
    #[serde(rename = "w")]
    is_in_round: bool,
    /// The last [forced version](mews_cluster::view::Ring::forced_version) that the job has seen.
    #[serde(rename = "f")]
    forced_version: u64,
    #[serde(rename = "s")]
    restoration: Option<Restoration>,
    /// Whether the node keeps anything, and so needs rounds.
    #[serde(rename = "a")]
    has_data: bool,
    #[serde(rename = "o")]
    has_objects: bool,
    /// The encryption keys that kept objects need.
    #[serde(rename = "k")]
    encryption_keys: Vec<KeyId>,
    /// The [number of losses](KeepSwitch::losses) at the last request to restore all buckets.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    requested_at_losses: Option<u64>,
}

impl KeepState {
    /// Whether the node has seen the last loss, and has restored what it can.
    fn is_settled(&self, view: &View) -> bool {
        self.restoration.is_none() && self.forced_version >= view.ring.forced_version()
    }
}

/// The operator's decision about the kept data of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeepRequest {
    /// Restore deleted objects too: those of one bucket, or of all.
    #[serde(rename = "r")]
    Restore(Option<BucketId>),
    #[serde(rename = "d")]
    Discard,
}

mews_store::impl_decode!(KeepState, KeepRequest);

/// What the job remembers between its runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeepMemory {
    waiting_since: Option<Instant>,
}

/// One run of the job.
struct Keeper<'a> {
    cx: &'a Cx,
    site: Site,
    switch: KeepSwitch,
    state: KeepState,
}

pub(super) async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let view = cx.view();
    let site = view.ring.find_site(view.node);
    let state = STATE_ROW.read(cx).await?;
    let switch = meta::KEEP_SWITCH.read_sound(cx).await?;
    if view.ring.version() == 0 || (state.is_none() && switch.is_none() && !site.may_lag) {
        return Ok(JobOutcome::Done);
    }
    let saved = state.and_then(Stored::sound);
    // Beside a switch, the state was lost. The node may not have seen the last loss of nodes then.
    let forced_version = if switch.is_some() { 0 } else { view.ring.forced_version() };
    let first = KeepState { forced_version, ..KeepState::default() };
    let state = saved.clone().unwrap_or(first);
    let mut keeper = Keeper { cx, site, switch: switch.unwrap_or_default(), state };
    if saved.is_none() || switch.is_none_or(|it| it.keeps_objects != keeper.keeps_objects()) {
        keeper.save(Vec::new()).await?;
    }
    let worked = if view.recovering { Err(PeerError::Syncing) } else { keeper.work().await };
    let (outcome, progress) = match worked {
        Ok(Progress::Stopped) => {
            Inventory::default().report(cx, false, false).await;
            return Ok(JobOutcome::Done);
        }
        Ok(progress) => (JobOutcome::Done, progress),
        Err(error) if !error.is_temporary() => return Err(error),
        // The status names the node that is away.
        Err(error) => {
            log::debug!("keep: waiting for other nodes: {error}");
            let is_restoring = keeper.state.restoration.is_some();
            let stall = is_restoring.then_some(WAITS_FOR_NODES);
            (stall.map_or(JobOutcome::Done, JobOutcome::Stalled), Progress::Waiting)
        }
    };
    let inventory = keeper.take_inventory().await?;
    let is_behind = measure_wait(cx, progress).await >= WAIT_BEFORE_REPORT;
    inventory.report(cx, is_behind, keeper.has_tried_all_offers()).await;
    Ok(outcome)
}

/// Records the progress of this run, and returns for how long the runs have been waiting.
async fn measure_wait(cx: &Cx, progress: Progress) -> Duration {
    let now = cx.now().mono;
    let memory = cx.ask(control::Recall::<KeepMemory>::default()).await;
    let waiting_since = match progress {
        Progress::Waiting => Some(memory.waiting_since.unwrap_or(now)),
        Progress::Made | Progress::Stopped => None,
    };
    cx.ask(control::Remember(KeepMemory { waiting_since })).await;
    waiting_since.map_or(Duration::ZERO, |since| now.since(since))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Made,
    /// The site has not caught up since the last run.
    Waiting,
    /// The node keeps nothing any more.
    Stopped,
}

impl Keeper<'_> {
    async fn work(&mut self) -> Result<Progress, PeerError> {
        let cx = self.cx;
        let view = self.cx.view();
        if !self.site.nodes.contains(&view.node) {
            return self.stop().await;
        }
        if view.ring.forced_version() > self.state.forced_version {
            self.state.forced_version = view.ring.forced_version();
            self.switch.losses += 1;
            self.begin_restoration(Vec::new(), Vec::new()).await?;
        }
        self.take_request().await?;
        if self.state.restoration.is_some() && !self.restore_objects().await? {
            return Ok(Progress::Made);
        }
        let peers = self.read_peers().await?;
        if !peers.iter().all(|(_, peer)| peer.is_settled(view)) {
            return Ok(Progress::Waiting);
        }
        let has_objects = peers.iter().any(|(_, peer)| peer.has_objects)
            || has_rows(cx, kept::OBJECT_PREFIX).await?;
        if !self.site.may_lag && !has_objects {
            return self.stop().await;
        }
        self.advance_round(&peers).await
    }

    /// Whether the objects that are still offered are those that a restoration has had to leave.
    fn has_tried_all_offers(&self) -> bool {
        self.state.requested_at_losses == Some(self.switch.losses)
            && !self.state.restoration.as_ref().is_some_and(Restoration::is_in_first_pass)
    }

    /// Ends the present round if this node has caught up, and begins the next one if all have.
    async fn advance_round(
        &mut self,
        peers: &[(NodeId, KeepState)],
    ) -> Result<Progress, PeerError> {
        let cx = self.cx;
        let latest = peers.iter().map(|(_, peer)| peer.round).max().unwrap_or(0);
        if latest > self.state.round + 1 {
            self.state.round = latest;
            return self.begin_round().await;
        }
        if self.state.is_in_round {
            // Once no zone is ahead, a block that cannot be fetched is lost, and not late.
            if !has_caught_up(cx, self.site.may_lag).await? {
                return Ok(Progress::Waiting);
            }
            self.release_old(peers.iter().map(|(node, _)| *node).collect()).await?;
            self.state.is_in_round = false;
            self.save(Vec::new()).await?;
            return Ok(Progress::Made);
        }
        let round = self.state.round;
        let is_needed = peers.iter().any(|(_, peer)| peer.has_data || peer.round > round)
            || has_rows(cx, kept::PREFIX).await?;
        if !is_needed {
            return Ok(Progress::Made);
        }
        // The nodes of a site go through the rounds together, so the next one waits until each has
        // ended this one.
        let has_ended_round =
            |peer: &KeepState| peer.round > round || (peer.round == round && !peer.is_in_round);
        if !peers.iter().all(|(_, peer)| has_ended_round(peer)) {
            return Ok(Progress::Waiting);
        }
        self.state.round += 1;
        self.switch.generation += 1;
        self.begin_round().await
    }

    async fn begin_round(&mut self) -> Result<Progress, PeerError> {
        self.state.is_in_round = true;
        self.save(vec![catch_up::begin_op(self.state.round)]).await?;
        self.cx.ask(control::StartJob(Job::Sync)).await;
        Ok(Progress::Made)
    }

    /// The round begins again, so that no node releases a block before this one has pinned the
    /// objects that it offers.
    async fn begin_restoration(
        &mut self,
        deleted_in: Vec<Option<BucketId>>,
        mut ops: Vec<Op>,
    ) -> Result<(), PeerError> {
        let earlier = self.state.restoration.take();
        self.state.restoration = Some(Restoration::new(earlier, deleted_in));
        self.state.is_in_round = true;
        ops.push(catch_up::begin_op(self.state.round));
        self.save(ops).await
    }

    async fn take_request(&mut self) -> Result<(), PeerError> {
        let cx = self.cx;
        let view = self.cx.view();
        let done = vec![REQUEST_ROW.remove_op()];
        match REQUEST_ROW.read(cx).await? {
            None => Ok(()),
            Some(Stored::Damaged) => {
                note!("keep: dropping a damaged request; run the command again");
                commit_local(cx, done).await
            }
            Some(Stored::Sound(KeepRequest::Discard)) => {
                self.release_all().await?;
                commit_local(cx, done).await
            }
            Some(Stored::Sound(KeepRequest::Restore(bucket))) => {
                // A zone can lose its disks and keep its roles. Then only the operator knows of the
                // loss.
                if !inventory::count_objects(cx, view.node).await?.has_offers {
                    self.switch.losses += 1;
                }
                if bucket.is_none() {
                    self.state.requested_at_losses = Some(self.switch.losses);
                }
                self.begin_restoration(vec![bucket], done).await
            }
        }
    }

    /// The other nodes of the site that keep data. A recovery may have split the site, so after a
    /// loss, nodes outside it count too while they keep objects: they may pin blocks of this one.
    async fn read_peers(&self) -> Result<Vec<(NodeId, KeepState)>, PeerError> {
        let site = &self.site.nodes;
        let mut peers = Vec::new();
        let nodes = if self.switch.losses > 0 {
            self.cx.view().ring.list_storage_nodes()
        } else {
            site.clone()
        };
        for node in nodes.into_iter().filter(|node| *node != self.cx.view().node) {
            let state = read_state(self.cx, node).await?;
            let state = state.filter(|state| state.has_objects || site.contains(&node));
            peers.extend(state.map(|state| (node, state)));
        }
        Ok(peers)
    }

    async fn take_inventory(&mut self) -> Result<Inventory, PeerError> {
        let cx = self.cx;
        let view = self.cx.view();
        let inventory = inventory::count_objects(cx, view.node).await?;
        let state = KeepState {
            has_data: has_rows(cx, kept::PREFIX).await?,
            has_objects: inventory.overwritten + inventory.deleted > 0,
            encryption_keys: inventory.encryption_keys.iter().copied().collect(),
            ..self.state.clone()
        };
        if state != self.state {
            self.state = state;
            self.save(Vec::new()).await?;
        }
        Ok(inventory)
    }

    async fn stop(&mut self) -> Result<Progress, PeerError> {
        commit_local(self.cx, vec![meta::KEEP_SWITCH.remove_op()]).await?;
        self.release_all().await?;
        let ops = vec![
            STATE_ROW.remove_op(),
            REQUEST_ROW.remove_op(),
            catch_up::CATCH_UP_ROW.remove_op(),
        ];
        commit_local(self.cx, ops).await.map(|()| Progress::Stopped)
    }

    /// During a restoration, anti-entropy may bring back a lost version, which replaces the
    /// restored one.
    fn keeps_objects(&self) -> bool {
        self.site.may_lag || !self.state.is_settled(self.cx.view())
    }

    fn is_old(&self, generation: u64) -> bool {
        generation + GENERATIONS_KEPT <= self.switch.generation
    }

    /// Commits the state and the switch, together with `ops`.
    async fn save(&mut self, mut ops: Vec<Op>) -> Result<(), PeerError> {
        self.switch.keeps_objects = self.keeps_objects();
        ops.push(STATE_ROW.set_op(&self.state));
        ops.push(meta::KEEP_SWITCH.set_op(&self.switch));
        commit_local(self.cx, ops).await
    }
}

async fn has_rows(cx: &Cx, prefix: &[u8]) -> Result<bool, PeerError> {
    Ok(!scan_meta(cx, prefix, 1).await?.rows.is_empty())
}

async fn read_state(cx: &Cx, node: NodeId) -> Result<Option<KeepState>, PeerError> {
    if !cx.view().is_up(node) {
        return Err(PeerError::Unreachable);
    }
    STATE_ROW.get_at(cx, node).await
}

/// Hands the operator's decision to the job.
///
/// # Errors
/// [`PeerError::Busy`] until the job has taken up the last one.
pub async fn submit_request(cx: &Cx, request: KeepRequest) -> Result<(), PeerError> {
    if !STATE_ROW.exists(cx).await? {
        return Ok(());
    }
    let ops = vec![REQUEST_ROW.set_op(&request)];
    let is_stored = commit_if(cx, ops, REQUEST_ROW.guard_encoded(None)).await?;
    cx.ask(control::StartJob(Job::Keep)).await;
    if is_stored { Ok(()) } else { Err(PeerError::Busy) }
}

/// Whether a node has yet to carry out a request, or to restore its kept objects after the loss in
/// layout `version`.
pub async fn is_working(cx: &Cx, node: NodeId, version: u64) -> Result<bool, PeerError> {
    // In this order, because one commit turns a request into a restoration.
    let request = REQUEST_ROW.get_at(cx, node).await?;
    let state = STATE_ROW.get_at(cx, node).await?;
    Ok(state.is_some_and(|state| {
        request.is_some()
            || state.forced_version < version
            || state.restoration.is_some_and(|restoration| restoration.is_in_first_pass())
    }))
}

/// The encryption keys that the kept objects of this node need.
pub(super) async fn list_encryption_keys(cx: &Cx) -> Result<Vec<KeyId>, PeerError> {
    let state = STATE_ROW.read_sound(cx).await?;
    Ok(state.map_or_default(|state| state.encryption_keys))
}

/// Whether the node has caught up. With `needs_all`, no block may have failed either.
async fn has_caught_up(cx: &Cx, needs_all: bool) -> Result<bool, PeerError> {
    if CATCH_UP_ROW.exists(cx).await? {
        return Ok(false);
    }
    Ok(!needs_all || !inspect::has_failed_blocks(cx).await?)
}
