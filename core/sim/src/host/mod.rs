//! A simulated machine. It runs the core's `Node` and its tasks on virtual time, with a database and the real block
//! store on disks that lose unsynced data. The seed determines the order and the delays of all effects.
//!
//! The host works in the same stages as the daemons: reads use snapshots, one writer groups commits, and blocks are
//! stored in groups before their rows. Each stage is an event. A
//! crash may come before any event, or during it.

mod damage;
mod data_dirs;
mod disks;
mod offers;
mod peers;
mod perform;
mod release;
mod run;
mod salvage;
mod snapshots;
mod start;
mod trust;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
pub(crate) use damage::{PlannedDamage, RowState, SCRUB_INTERVAL};
pub use disks::{DatabaseSnapshot, HostSnapshot};
use mews_core::{
    admin::auth::Tokens,
    block::{
        Payload,
        deferred::DeferredBlock,
        files::{BlockPin, BlockStore},
    },
    daemon::{
        owner::DataDirOwner,
        start::{check_lost_ban, dirs::DirProblem},
        startup::StartupError,
    },
    effect::{Completion, Effect, EffectId, SnapshotId},
    http::{RequestHead, ResponseHead},
    id::NodeId,
    level::Level,
    node::{Contact, Node, SavedState, Setup, StateFile, status::Status},
    rpc::{self, Origin},
    s3::error::S3Error,
    service::Service,
    store::{Batch, Snapshot, StoreError},
    task::Task,
    time::{Instant, Now},
    trust::Secret,
    view::{Config, EncryptionKey, View},
};
pub use start::FailedStart;

use crate::{
    body::IncomingBody,
    client::xml_texts,
    database::{Database, DatabaseDisk, Engine},
    disk::SimDisk,
    disk_image::DiskImage,
    fault::PlantedFault,
    fault_injection,
    net::{CallToken, Net, PORT},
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

/// The setup of a simulated machine.
#[derive(Clone, Debug)]
pub struct HostOptions {
    /// The configuration of the node.
    pub config: Config,
    /// The kind of database.
    pub engine: Engine,
    /// The number of data directories. If it is set, the node also gets reports of their states.
    pub data_dirs: Option<usize>,
    /// Whether the run has [disk faults](crate::disk_faults). Only then does somebody restart a process that ends by itself,
    /// or that has started without a data directory.
    pub has_failing_disks: bool,
    /// Whether the run checks the holds of daily snapshots.
    pub checks_holds: bool,
    /// Whether it is a single-node cluster.
    pub is_single_node: bool,
    /// The level of its release.
    pub level: Level,
    /// A fault to plant.
    pub fault: Option<PlantedFault>,
    /// Whether to keep the trace's text.
    pub keep_trace: bool,
}

impl Default for HostOptions {
    fn default() -> Self {
        let config = Config {
            // Small blocks, so that objects have many. Short delays, so that they end during a run.
            block_size: 4 << 10,
            inline_max: 64,
            part_min: 1,
            index_shards: 4,
            resharding: None,
            // Only runs that check snapshots pay for them.
            tuning: mews_core::view::Tuning { daily_snapshot: false, ..Default::default() },
            // Longer than a slow client takes for an object.
            block_delay: Duration::from_secs(20),
            tombstone_delay: Duration::from_secs(6),
            ..Config::default()
        };
        Self {
            config,
            engine: Engine::Redb,
            data_dirs: None,
            has_failing_disks: false,
            checks_holds: false,
            is_single_node: true,
            level: Level::CURRENT,
            fault: None,
            keep_trace: false,
        }
    }
}

/// How a node of a cluster was set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Installation {
    /// With a configuration file that names another node.
    Configured,
    /// By `mewsd quickstart`, with this capacity.
    Quickstart(u64),
    /// By `mewsd join`. Until that is done, with the node that this one replaces.
    Join(Option<NodeId>),
}

/// A request, as sent by a client.
#[derive(Clone, Debug)]
pub struct SentRequest {
    /// The signed head.
    pub head: RequestHead,
    /// The pieces of the body, as they arrive.
    pub pieces: Vec<Bytes>,
    /// The connection breaks after these pieces, before the end of the body.
    pub is_broken: bool,
}

/// A response, as received by its client.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    pub head: ResponseHead,
    /// The received bytes.
    pub body: Vec<u8>,
    /// Whether the body has the length that the head declares, or has ended without one.
    pub complete: bool,
    /// Only for the checkers: the reads before the head that a damaged row has failed.
    pub(crate) damaged_reads: usize,
}

impl HttpResponse {
    fn receive_piece(&mut self, bytes: &[u8]) {
        self.body.extend_from_slice(bytes);
        if self.head.len == 0 && bytes.is_empty() {
            self.apply_late_failure();
            self.head.len = self.body.len() as u64;
        }
        self.complete = self.body.len() as u64 == self.head.len;
    }

    /// The response at the end of its task. An early answer without its end is a failure.
    fn close(mut self) -> Self {
        if self.head.len == 0 && !self.complete {
            self.head.status = 503;
            self.apply_late_failure();
        }
        self
    }

    /// Gives an early answer the status and the document of its failure, so that the checks judge the cause.
    fn apply_late_failure(&mut self) {
        if let Some(failure) = mews_core::s3::early_answer::find_late_failure(&self.body) {
            self.head.status = failure.status;
            self.body = failure.document;
        }
    }

    /// Whether the body is the document of this error. Its code alone has many causes.
    pub(crate) fn is_error(&self, error: impl Into<S3Error>) -> bool {
        let document = String::from_utf8_lossy(&self.body);
        xml_texts(&document, "Message") == [error.into().message]
    }

    pub fn header(&self, name: &str) -> Option<String> {
        let found = self.head.headers.iter().find(|(field, _)| field == name);
        found.map(|(_, value)| String::from_utf8_lossy(value).into_owned())
    }
}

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

/// The ways in which a process can crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process is killed. The operating system keeps all written data.
    Kill,
    /// The power fails. Any part of the unsynced data may be lost.
    Power,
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
    _pin: Option<BlockPin>,
    /// Its block, if the commit has to make that durable.
    deferred: Option<DeferredBlock>,
    /// With [`PlantedFault::RowsBeforeFile`], the block to write afterwards.
    late_block: Option<Payload>,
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
    /// Whether the task is a read request, whose writes can only be repairs.
    is_read: bool,
    damaged_reads: usize,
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
    commit_queue: VecDeque<(Batch, CommitWaiter)>,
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
    options: HostOptions,
    installation: Installation,
    /// The host that its configuration file names, if not the usual one.
    contact: Option<usize>,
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
    /// The next start has `--adopt-data`.
    adopts_data: bool,
    snapshots: BTreeMap<SnapshotId, DatabaseDisk>,
    /// A fault that takes the data disk, or undoes commits unnoticed, ends them.
    offers: BTreeMap<SnapshotId, offers::Offer>,
    damage: damage::DamageRecord,
    salvage: salvage::SalvageState,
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
            adopts_data: false,
            snapshots: BTreeMap::new(),
            offers: BTreeMap::new(),
            damage: damage::DamageRecord::default(),
            salvage: salvage::SalvageState::default(),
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

    /// Reads the rows on the disk, also while the host is off. `None` if they do not read, or with redb.
    pub(crate) fn peek<R>(
        &self,
        look: impl FnOnce(&dyn Snapshot) -> Result<R, StoreError>,
    ) -> Option<R> {
        self.database_disk.peek(look)?.ok()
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

    pub fn set_contact(&mut self, host: Option<usize>) {
        self.contact = host;
    }

    /// Lets the next [`Host::boot`], and only that, run with `--adopt-data`.
    pub fn adopt_data_once(&mut self) {
        self.adopts_data = true;
    }

    /// Starts the process: as `mewsd quickstart` on a single node, and as `mewsd serve` in a cluster.
    ///
    /// # Errors
    /// The error that the operator gets if the store does not open.
    pub fn boot(&mut self, world: &mut World) -> Result<(), FailedStart> {
        assert!(self.process.is_none(), "it is running");
        if self.options.fault == Some(PlantedFault::WrongCounters) && self.boots > 0 {
            fault_injection::corrupt_counter(&self.database_disk.disk_image)
                .map_err(StartupError::explained)?;
        }
        let unlinks_orphans = self.options.fault == Some(PlantedFault::BlindOrphanGc);
        let adopt_data = std::mem::take(&mut self.adopts_data) || unlinks_orphans;
        let start::Started { mut db, files, mut saved, left_out } =
            self.start_node(world, adopt_data)?;
        db.set_block_store(&files);
        if unlinks_orphans {
            db.read(|rows| self.disk.unlink_uncounted(rows)).map_err(StartupError::explained)?;
        }
        let boot = db.boot();
        world.trace.record(world.now, format_args!("host {} boot {boot}", self.number));
        self.boots += 1;
        if self.options.fault == Some(PlantedFault::HiddenRecovery) {
            let highest = &mut self.state_files.synced_version;
            *highest = saved.synced_version.max(*highest);
            saved.synced_version = *highest;
            saved.has_lost_rows = false;
        }
        if self.options.fault == Some(PlantedFault::ForgottenBan) {
            saved.ban_marks.clear();
        }
        let setup = self.build_setup(boot, saved);
        if let Err(refusal) = check_lost_ban(self.node, &setup.saved, setup.rpc_secret) {
            db.close();
            return Err(refusal.into());
        }
        let service = Service::new(Tokens::new(Some(ADMIN_TOKEN), None));
        let node = Node::new(setup, Arc::new(service), self.now(world))
            .map_err(StartupError::explained)?;
        self.process = Some(Process {
            db,
            files,
            node,
            node_timeout_at: None,
            tasks: BTreeMap::new(),
            pending_effects: BTreeMap::new(),
            held_effects: Vec::new(),
            commit_queue: VecDeque::new(),
            is_committing: false,
            block_queue: Vec::new(),
            is_storing: false,
            dirs: data_dirs::DirMonitor::default(),
            left_out,
            stale_snapshot: None,
        });
        self.drain_node(world);
        Ok(())
    }

    fn build_setup(&mut self, boot: u64, saved: SavedState) -> Setup {
        let saved = SavedState { keyring: self.state_files.keyring.clone(), ..saved };
        let seed = self.rng.seed();
        let config = self.options.config.clone();
        if self.options.is_single_node {
            return Setup { saved, ..Setup::single_node(self.node, boot, config, seed) };
        }
        // Every node knows one other. Establishing the full mesh is up to the nodes.
        let known = self.contact.unwrap_or(if self.number == 0 { 1 } else { 0 });
        let contact = Contact { id: None, address: Net::address(known) };
        let is_configured = self.installation == Installation::Configured;
        let bootstrap = is_configured.then_some(contact).into_iter().collect();
        Setup {
            id: self.node,
            boot,
            level: self.level(),
            config,
            rpc_secret: self.rpc_secret,
            seed,
            hostname: format!("host-{}", self.number),
            listen_port: Some(PORT),
            public_address: Some(Net::address(self.number)),
            disk: None,
            bootstrap,
            saved,
        }
    }

    /// Ends the process. Requests in flight end with a broken connection.
    pub fn crash(&mut self, world: &mut World, how: Crash) {
        let process = self.process.take();
        world.trace.record(world.now, format_args!("host {} {how:?}", self.number));
        world.drop_host_events(self.number);
        for running in process.iter().flat_map(|process| process.tasks.values()) {
            if let TaskKind::Request(request) = running.kind {
                world.client_events.push_back(ClientEvent::Response(request, None));
            }
        }
        match how {
            Crash::Kill => {
                world.stats.kills += 1;
                self.database_disk.kill();
                self.disk.mem.kill();
            }
            Crash::Power => {
                world.stats.power_failures += 1;
                self.database_disk.crash(&mut self.rng.child());
                self.disk.mem.crash(&mut self.rng.seed());
            }
        }
        // The destructors no longer have access to the disks.
        if let Some(process) = process {
            process.db.close();
        }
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
