//! A simulated machine. It runs the core's `Node` and its tasks on virtual time, with a database
//! and the real block store on disks that lose unsynced data. The seed determines the order and the
//! delays of all effects.
//!
//! The host works in the same stages as the daemons: reads use snapshots, one writer groups
//! commits, and blocks are stored in groups before their rows. Each stage is an event. A crash may
//! come before any event, or during it.

mod damage;
mod data_dirs;
mod disks;
mod downloads;
mod history;
mod http;
mod isolation;
mod offers;
mod options;
mod peers;
mod perform;
mod process;
mod release;
mod run;
mod salvage;
mod snapshots;
mod start;
mod timing_faults;
mod trust;
mod trusting_service;
mod wrong_drops;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
pub(crate) use damage::{PlannedDamage, RowState, SCRUB_INTERVAL};
pub use disks::{DatabaseSnapshot, HostSnapshot};
pub use http::{HttpResponse, SentRequest};
use mews_core::{
    block::{
        Payload,
        deferred::DeferredBlock,
        files::{BlockPin, BlockStore},
    },
    daemon::{owner::DataDirOwner, start::dirs::DirProblem},
    effect::{Completion, Effect, EffectId, SnapshotId},
    id::NodeId,
    node::{Node, SavedState, StateFile, status::Status},
    rpc::{self, Origin},
    store::{Batch, Snapshot, StoreError, group::CommitQueue},
    task::Task,
    time::{Instant, Now},
    trust::Secret,
    view::{EncryptionKey, View},
};
pub use options::{HostOptions, Installation};
pub use process::Crash;
pub use start::FailedStart;
pub(crate) use timing_faults::COMMIT_DELAY_MAX;

use crate::{
    body::IncomingBody,
    database::{Database, DatabaseDisk},
    disk::SimDisk,
    disk_image::DiskImage,
    fault::PlantedFault,
    net::CallToken,
    rng::Rng,
    scripts::EffectFilter,
    world::{self, World},
};

/// The id of a single node.
pub const SINGLE_NODE_ID: NodeId = NodeId([0xa1; 32]);

/// The token of the Admin API on every host.
pub const ADMIN_TOKEN: &str = "operator";

/// The client whose requests go to the Admin API.
pub(crate) const OPERATOR: &str = "operator";

/// An event for a client.
#[derive(Clone, Debug)]
pub enum ClientEvent {
    /// The answer to a request; `None` if the connection broke without one.
    Response(u64, Option<HttpResponse>),
    /// A wake-up requested by [`Cluster::wake_in`](crate::cluster::Cluster::wake_in).
    Wake(u64),
    /// The process on this host ends by itself.
    Exit(usize),
}

/// A scheduled event in a process.
pub enum HostEvent {
    Perform(u64, EffectId),
    /// An effect is complete.
    Complete(u64, EffectId, Completion),
    /// The writer commits all queued batches.
    CommitBatches,
    /// The block threads store all queued blocks.
    StoreBlocks,
    /// With [`PlantedFault::RowsBeforeFile`].
    StoreLate(Payload, u64, EffectId, Completion),
    /// A task's timeout is due.
    TaskTimeout(u64),
    /// The node's timeout is due.
    NodeTimeout,
    /// A client disconnects.
    Disconnect(u64),
    /// A state file is on the disk.
    FileSaved(EffectId, StateFile, Vec<u8>),
    /// The mark of a ban is on the data disk.
    MarkSaved(EffectId, Bytes),
}

/// The task that waits for a commit, and the pin that protects its block until then.
struct CommitWaiter {
    task: u64,
    effect: EffectId,
    is_background: bool,
    _pin: Option<BlockPin>,
    /// Its block, if the commit has to make that durable.
    deferred: Option<DeferredBlock>,
    /// With [`PlantedFault::RowsBeforeFile`], the block to write afterwards.
    late_block: Option<Payload>,
}

impl CommitWaiter {
    fn new(task: u64, effect: EffectId, origin: Origin) -> Self {
        let is_background = origin.background;
        Self { task, effect, is_background, _pin: None, deferred: None, late_block: None }
    }
}

enum TaskKind {
    Request(u64),
    Job(EffectId),
    /// A flow without a client.
    Standalone,
    PeerRequest(CallToken, rpc::ReplySlot),
}

struct RunningTask {
    task: Task,
    kind: TaskKind,
    body: Option<IncomingBody>,
    response: Option<HttpResponse>,
    is_client_gone: bool,
    is_client_slow: bool,
    timeout_at: Option<Instant>,
    method: Method,
    damaged_reads: usize,
    /// Set for a request whose host has had no write quorum at any of its effects.
    isolation: Option<isolation::Isolation>,
}

/// The HTTP method of a task, as far as planted faults depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    /// GET or HEAD, whose writes can only be repairs.
    Read,
    Delete,
    /// Also for tasks that are no requests.
    Other,
}

/// The state that a crash destroys.
struct Process {
    db: Database,
    files: Arc<BlockStore>,
    node: Node,
    node_timeout_at: Option<Instant>,
    tasks: BTreeMap<u64, RunningTask>,
    /// Effects that are not performed yet. They may outlive their task.
    pending_effects: BTreeMap<(u64, EffectId), (Effect, Origin)>,
    held_effects: Vec<(u64, EffectId)>,
    commit_queue: CommitQueue<CommitWaiter>,
    is_committing: bool,
    block_queue: Vec<(Payload, BlockPin, Batch, CommitWaiter)>,
    is_storing: bool,
    dirs: data_dirs::DirMonitor,
    /// The data directories without which it has started.
    left_out: BTreeMap<String, DirProblem>,
    stale_snapshot: Option<Box<dyn Snapshot>>,
}

/// A simulated machine.
pub struct Host {
    pub number: usize,
    pub node: NodeId,
    pub(crate) options: HostOptions,
    installation: Installation,
    /// The host that its configuration file names, if not the usual one.
    contact: Option<usize>,
    /// Whether its configuration file has its own name. Otherwise, its peers must guess.
    pub has_public_address: bool,
    rpc_secret: Secret,
    rng: Rng,
    /// The error of the wall clock, in milliseconds.
    clock_skew_ms: i64,
    /// The factor by which the delays of all effects grow.
    slowdown: u32,
    database_disk: DatabaseDisk,
    disk: Arc<SimDisk>,
    /// The small files beside the database.
    state_files: SavedState,
    process: Option<Process>,
    next_task: u64,
    boots: u64,
    /// The owner file in the metadata directory.
    meta_owner: Option<DataDirOwner>,
    /// Whether the key of `node` is on the disk.
    has_key: bool,
    /// The number of attempts to start, from which new IDs are derived.
    start_attempts: u64,
    /// A backup of the database.
    backup: Option<DatabaseSnapshot>,
    /// Selects the effects to hold back.
    hold_filter: Option<EffectFilter>,
    /// Whether the process handles no events for now.
    pub(crate) is_frozen: bool,
    /// The next start has `--adopt-data`.
    adopts_data: bool,
    snapshots: BTreeMap<SnapshotId, DatabaseDisk>,
    /// A fault that takes the data disk, or undoes commits unnoticed, ends them.
    offers: BTreeMap<SnapshotId, offers::Offer>,
    damage: damage::DamageRecord,
    salvage: salvage::SalvageState,
    history: history::History,
    wrong_drops: wrong_drops::DropSchedule,
}

impl Host {
    /// A machine with empty disks, switched off.
    pub fn new(number: usize, node: NodeId, rng: Rng, options: HostOptions) -> Self {
        Self {
            number,
            node,
            database_disk: create_database_disk(&options),
            disk: Arc::new(SimDisk::new(options.fault)),
            state_files: SavedState::default(),
            options,
            installation: Installation::Configured,
            contact: None,
            has_public_address: true,
            rpc_secret: Secret::default(),
            rng,
            clock_skew_ms: 0,
            slowdown: 1,
            process: None,
            next_task: 0,
            boots: 0,
            meta_owner: None,
            has_key: false,
            start_attempts: 0,
            backup: None,
            hold_filter: None,
            is_frozen: false,
            adopts_data: false,
            snapshots: BTreeMap::new(),
            offers: BTreeMap::new(),
            damage: damage::DamageRecord::default(),
            salvage: salvage::SalvageState::default(),
            history: history::History::new(),
            wrong_drops: wrong_drops::DropSchedule::default(),
        }
    }

    pub fn now(&self, world: &World) -> Now {
        let wall = world.true_time();
        let wall = mews_core::time::Timestamp(wall.0.saturating_add_signed(self.clock_skew_ms));
        Now { mono: world.now, wall }
    }

    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// The running node's database and block files, for the checkers.
    pub fn stores(&self) -> Option<(&Database, &Arc<BlockStore>)> {
        self.process.as_ref().map(|process| (&process.db, &process.files))
    }

    /// Reads the rows on the disk, also while the host is off. Bad pages count as sound. `None` if
    /// the rows do not read.
    pub(crate) fn peek<R>(
        &self,
        look: impl FnOnce(&dyn Snapshot) -> Result<R, StoreError>,
    ) -> Option<R> {
        if self.is_up() {
            return self.inspect(look).ok();
        }
        self.database_disk.read_at_rest(self.deletion_delays(), look).ok()
    }

    pub fn disk(&self) -> Arc<SimDisk> {
        self.disk.clone()
    }

    pub fn disk_image(&self) -> DiskImage {
        self.database_disk.disk_image.clone()
    }

    pub fn view(&self) -> Option<Arc<View>> {
        self.process.as_ref().map(|process| process.node.view().clone())
    }

    pub fn status(&self, world: &World) -> Option<Status> {
        self.process.as_ref().map(|process| process.node.status(self.now(world)))
    }

    /// Sets the encryption keys for the next start.
    pub fn set_keys(&mut self, keys: Vec<EncryptionKey>) {
        self.options.config.encryption_keys = keys;
    }

    pub fn install(&mut self, installation: Installation) {
        self.installation = installation;
    }

    pub fn contact(&self) -> Option<usize> {
        self.contact
    }

    pub fn set_contact(&mut self, host: Option<usize>) {
        self.contact = host;
    }

    /// Lets the next [`Host::boot`], and only that, run with `--adopt-data`.
    pub fn adopt_data_once(&mut self) {
        self.adopts_data = true;
    }

    /// Sets the lead of the wall clock over true time, in milliseconds.
    pub fn set_skew(&mut self, skew: i64) {
        self.clock_skew_ms = skew;
    }

    /// Slows everything down by this factor.
    pub fn set_slowdown(&mut self, slow: u32) {
        self.slowdown = slow;
    }

    /// Sets which effects are held back from now on, if any.
    pub(crate) fn hold_effects(&mut self, held: Option<EffectFilter>) {
        self.hold_filter = held;
    }

    pub(crate) fn held_count(&self) -> usize {
        self.process.as_ref().map_or(0, |process| process.held_effects.len())
    }

    /// Continues with the effects that were held back.
    pub(crate) fn release_effects(&mut self, world: &mut World) {
        let held = self.process.as_mut().map(|process| std::mem::take(&mut process.held_effects));
        for (task, id) in held.into_iter().flatten() {
            self.schedule_soon(world, HostEvent::Perform(task, id));
        }
    }

    pub fn task_count(&self) -> usize {
        self.process.as_ref().map_or(0, |process| process.tasks.len())
    }

    /// The effects that the running tasks wait for.
    pub fn describe_tasks(&self) -> Vec<String> {
        let tasks = self.process.iter().flat_map(|process| process.tasks.values());
        tasks.map(|r| format!("{}: {:?}", r.task.name(), r.task.waiting_for())).collect()
    }

    fn schedule(&self, world: &mut World, wait: Duration, event: HostEvent) {
        world.schedule(wait, world::WorldEvent::Host(self.number, event));
    }

    fn schedule_soon(&self, world: &mut World, event: HostEvent) {
        let wait = world.random_delay() * self.slowdown;
        self.schedule(world, wait, event);
    }

    fn find_task(&mut self, task: u64) -> Option<&mut RunningTask> {
        self.process.as_mut()?.tasks.get_mut(&task)
    }

    fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("events of a process go with it")
    }
}

/// An empty database.
fn create_database_disk(options: &HostOptions) -> DatabaseDisk {
    let mut medium = DatabaseDisk::new(options.engine);
    medium.skips_journal_sync = options.fault == Some(PlantedFault::NoJournalSync);
    if options.fault == Some(PlantedFault::NoDatabaseSync) {
        medium.ignore_syncs();
    }
    medium
}
