//! A simulated machine. It runs the core's `Node` and its tasks on virtual time, with a database and the real block
//! store on disks that lose unsynced data. The seed determines the order and the delays of all effects.
//!
//! The host works in the same stages as the daemons: reads use snapshots, one writer groups commits, blocks are stored
//! in groups before their rows, and files are unlinked after the commit that reaped them. Each stage is an event. A
//! crash may come before any event, or during it.

mod disks;
mod peers;
mod perform;
mod release;
mod run;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
pub use disks::Image;
use mews_core::{
    block::{
        Payload,
        disk::Disk,
        files::{DataDir, DataFsync, Files, FilesError, FilesOptions, Pin},
    },
    daemon::owner::Owner,
    effect::{Completion, Effect, EffectId},
    http::{RequestHead, ResponseHead},
    id::{DatabaseId, Hash, NodeId},
    level::Level,
    node::{Contact, Node, Saved, Setup, StateFile, layouts, status::Status},
    rpc::{self, Origin},
    service::Service,
    store::{
        Batch, Snapshot, StoreError,
        apply::Delays,
        read::{holds_blocks, lost, synced},
    },
    task::Task,
    time::{Instant, Now},
    view::{Config, EncryptionKey, View},
};

use crate::{
    body::Body,
    database::{Database, Engine, Medium},
    disk::SimDisk,
    disk_image::DiskImage,
    fault::Fault,
    fault_injection,
    net::{Net, PORT, Token},
    rng::Rng,
    scripts::Held,
    world::{self, World},
};

/// The id of a single node.
pub const NODE: NodeId = NodeId([0xa1; 32]);

/// The setup of a simulated machine.
#[derive(Clone, Debug)]
pub struct Options {
    /// The configuration of the node.
    pub config: Config,
    /// The kind of database.
    pub engine: Engine,
    /// Whether it is a single-node cluster.
    pub alone: bool,
    /// The level of its release.
    pub level: Level,
    /// A fault to plant.
    pub fault: Option<Fault>,
    /// Whether to keep the trace's text.
    pub keep_trace: bool,
}

impl Default for Options {
    fn default() -> Self {
        let config = Config {
            // Small blocks, so that objects have many. Short delays, so that they end during a run.
            block_size: 4 << 10,
            inline_max: 64,
            part_min: 1,
            index_shards: 4,
            resharding: None,
            // Longer than a slow client takes for an object.
            block_delay: Duration::from_secs(20),
            tombstone_delay: Duration::from_secs(6),
            ..Config::default()
        };
        Self {
            config,
            engine: Engine::Redb,
            alone: true,
            level: Level::CURRENT,
            fault: None,
            keep_trace: false,
        }
    }
}

/// A request, as sent by a client.
#[derive(Clone, Debug)]
pub struct Sent {
    /// The signed head.
    pub head: RequestHead,
    /// The pieces of the body, as they arrive.
    pub pieces: Vec<Bytes>,
    /// The connection breaks after these pieces, before the end of the body.
    pub broken: bool,
}

/// A response, as received by its client.
#[derive(Clone, Debug)]
pub struct Received {
    pub head: ResponseHead,
    /// The received bytes.
    pub body: Vec<u8>,
    /// Whether the body has the length that the head declares.
    pub complete: bool,
}

impl Received {
    pub fn header(&self, name: &str) -> Option<String> {
        let found = self.head.headers.iter().find(|(field, _)| field == name);
        found.map(|(_, value)| String::from_utf8_lossy(value).into_owned())
    }
}

/// An event for a client.
#[derive(Clone, Debug)]
pub enum Happened {
    /// The answer to a request; `None` if the connection broke without one.
    Answered(u64, Option<Received>),
    /// A wake-up requested by [`Cluster::wake_in`](crate::cluster::Cluster::wake_in).
    Wake(u64),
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
pub enum Event {
    Perform(u64, EffectId),
    /// An effect is complete.
    Complete(u64, EffectId, Completion),
    /// The writer commits all queued batches.
    Write,
    /// The writer unlinks the files of blocks that its commit has reaped.
    Unlink(Vec<Hash>),
    /// The block threads store all queued blocks.
    Store,
    /// With [`Fault::RowsBeforeFile`].
    StoreLate(Payload, u64, EffectId, Completion),
    /// A task's timeout is due.
    TaskDue(u64),
    /// The node's timeout is due.
    NodeDue,
    /// A client disconnects.
    Leave(u64),
    /// A state file is on the disk.
    Saved(EffectId, StateFile, Vec<u8>),
}

/// The task that waits for a commit, and the pin that protects its block until then.
struct Waiter {
    task: u64,
    effect: EffectId,
    _pin: Option<Pin>,
    /// With [`Fault::RowsBeforeFile`], the block to write afterwards.
    late: Option<Payload>,
}

enum Kind {
    Request(u64),
    Job(EffectId),
    /// A flow without a client.
    Start,
    Served(Token, rpc::Slot),
}

struct Running {
    task: Task,
    kind: Kind,
    body: Option<Body>,
    received: Option<Received>,
    gone: bool,
    slow: bool,
    due: Option<Instant>,
    /// Whether the task is a read request, whose writes can only be repairs.
    reads: bool,
}

/// The state that a crash destroys.
struct Process {
    db: Database,
    files: Arc<Files>,
    node: Node,
    node_due: Option<Instant>,
    tasks: BTreeMap<u64, Running>,
    /// Effects that are not performed yet. They may outlive their task.
    given: BTreeMap<(u64, EffectId), (Effect, Origin)>,
    held: Vec<(u64, EffectId)>,
    queue: VecDeque<(Batch, Waiter)>,
    writing: bool,
    blocks: Vec<(Payload, Pin, Batch, Waiter)>,
    storing: bool,
    old: Option<Box<dyn Snapshot>>,
}

/// A simulated machine.
pub struct Host {
    pub number: usize,
    pub node: NodeId,
    options: Options,
    rng: Rng,
    /// The error of the wall clock, in milliseconds.
    skew: i64,
    /// The factor by which the delays of all effects grow.
    slow: u32,
    medium: Medium,
    disk: Arc<SimDisk>,
    /// The small files beside the database.
    saved: Saved,
    process: Option<Process>,
    next_task: u64,
    boots: u64,
    /// The number of starts, as recorded beside the database.
    starts: u64,
    /// A backup of the database.
    copy: Option<Medium>,
    /// Selects the effects to hold back.
    held: Option<Held>,
    /// The next start has the operator's permission to use another database.
    adopts: bool,
}

impl Host {
    /// A machine with empty disks, switched off.
    pub fn new(number: usize, node: NodeId, rng: Rng, options: Options) -> Self {
        Self {
            number,
            node,
            medium: medium(&options, 0),
            disk: Arc::new(SimDisk::new(options.fault)),
            saved: Saved::default(),
            options,
            rng,
            skew: 0,
            slow: 1,
            process: None,
            next_task: 0,
            boots: 0,
            starts: 0,
            copy: None,
            held: None,
            adopts: false,
        }
    }

    pub fn now(&self, world: &World) -> Now {
        let wall = world.true_time();
        let wall = mews_core::time::Timestamp(wall.0.saturating_add_signed(self.skew));
        Now { mono: world.now, wall }
    }

    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// The running node's database and block files, for the checkers.
    pub fn stores(&self) -> Option<(&Database, &Arc<Files>)> {
        self.process.as_ref().map(|process| (&process.db, &process.files))
    }

    /// Reads the rows on the disk, also while the host is off. `None` if they do not read, or with redb.
    pub(crate) fn peek<R>(
        &self,
        look: impl FnOnce(&dyn Snapshot) -> Result<R, StoreError>,
    ) -> Option<R> {
        self.medium.peek(look)?.ok()
    }

    pub fn disk(&self) -> Arc<SimDisk> {
        self.disk.clone()
    }

    pub fn disk_image(&self) -> DiskImage {
        self.medium.disk_image.clone()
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

    /// Starts the process.
    ///
    /// # Errors
    /// The error that the operator gets if the store does not open.
    pub fn boot(&mut self, world: &mut World) -> Result<(), String> {
        assert!(self.process.is_none(), "it is running");
        self.disk.mem.set_clock(self.now(world).wall.0);
        let config = self.options.config.clone();
        if self.options.fault == Some(Fault::Counters) && self.boots > 0 {
            fault_injection::counters(&self.medium.disk_image)?;
        }
        let no_delay = self.options.fault == Some(Fault::BlockDelay);
        let block = if no_delay { Duration::ZERO } else { config.block_delay };
        let forgets = self.options.fault == Some(Fault::EarlyForget);
        let tombstone = if forgets { Duration::ZERO } else { config.tombstone_delay };
        let careless = self.options.fault == Some(Fault::Orphans);
        let adopts = std::mem::take(&mut self.adopts) || careless;
        if let Some(owner) = self.disk.owner().filter(|_| !adopts) {
            let own = owner.check("data", self.node, self.medium.id);
            own.map_err(|error| error.to_string())?;
        }
        let mut db = self.medium.open(Delays { block, tombstone })?;
        if db.boot() <= self.starts {
            let alone = layouts::is_alone(self.node, self.saved.layout.as_deref());
            db.count_on(self.starts, !alone).map_err(|error| error.to_string())?;
        }
        let dirs = vec![DataDir { path: "data".to_owned(), capacity: 1, read_only: false }];
        let used_before = db.look(holds_blocks).map_err(|error| error.to_string())?;
        let options = FilesOptions { fsync: DataFsync::Batch, reserve: Some(0), used_before };
        let files = self.open_files(dirs, &options).map_err(|error| error.to_string())?;
        if careless {
            db.look(|rows| self.disk.unlink_uncounted(rows)).map_err(|error| error.to_string())?;
        }
        let boot = db.boot();
        world.trace.note(world.now, format_args!("host {} boot {boot}", self.number));
        self.boots += 1;
        self.starts = boot;
        let database = Some(self.medium.id);
        self.disk.set_owner(Owner { node: self.node, start: boot, database });
        let complete = db.look(synced).map_err(|error| error.to_string())?;
        let feigns = self.options.fault == Some(Fault::Recovering);
        self.saved.synced = if feigns { complete.max(self.saved.synced) } else { complete };
        self.saved.lost = !feigns && db.look(lost).map_err(|error| error.to_string())?;
        let setup = self.setup(boot, config);
        let node = Node::new(setup, Arc::new(Service::default()), self.now(world))
            .map_err(|error| error.to_string())?;
        self.process = Some(Process {
            db,
            files: Arc::new(files),
            node,
            node_due: None,
            tasks: BTreeMap::new(),
            given: BTreeMap::new(),
            held: Vec::new(),
            queue: VecDeque::new(),
            writing: false,
            blocks: Vec::new(),
            storing: false,
            old: None,
        });
        self.drain_node(world);
        Ok(())
    }

    fn setup(&mut self, boot: u64, config: Config) -> Setup {
        let seed = self.rng.seed();
        if self.options.alone {
            return Setup::alone(self.node, boot, config, seed);
        }
        // Every node knows one other. Establishing the full mesh is up to the nodes.
        let known = if self.number == 0 { 1 } else { 0 };
        let bootstrap = vec![Contact { id: None, address: Net::address(known) }];
        Setup {
            id: self.node,
            boot,
            level: self.level(),
            config,
            seed,
            hostname: format!("host-{}", self.number),
            listen: Some(PORT),
            public: Some(Net::address(self.number)),
            disk: None,
            bootstrap,
            saved: self.saved.clone(),
        }
    }

    /// Ends the process. Requests in flight end with a broken connection.
    pub fn crash(&mut self, world: &mut World, how: Crash) {
        let process = self.process.take();
        world.trace.note(world.now, format_args!("host {} {how:?}", self.number));
        world.forget(self.number);
        for running in process.iter().flat_map(|process| process.tasks.values()) {
            if let Kind::Request(request) = running.kind {
                world.happened.push_back(Happened::Answered(request, None));
            }
        }
        match how {
            Crash::Kill => {
                world.met.kills += 1;
                self.medium.kill();
                self.disk.mem.kill();
            }
            Crash::Power => {
                world.met.power += 1;
                self.medium.crash(&mut self.rng.child());
                self.disk.mem.crash(&mut self.rng.seed());
            }
        }
        // The destructors no longer have access to the disks.
        drop(process);
    }

    /// The data directories. A new disk gets its marker file from the operator, as the error of the refused start
    /// demands.
    fn open_files(&self, dirs: Vec<DataDir>, options: &FilesOptions) -> Result<Files, FilesError> {
        match Files::open(self.disk.clone(), dirs.clone(), options.clone()) {
            Err(FilesError::NoMarker { marker, .. }) if self.disk.mem.files().is_empty() => {
                let marked =
                    self.disk.create_dir("data").and_then(|()| self.disk.create(&marker, b""));
                marked.map_err(|error| FilesError::Disk { path: marker, error })?;
                Files::open(self.disk.clone(), dirs, options.clone())
            }
            opened => opened,
        }
    }

    /// Sets the lead of the wall clock over true time, in milliseconds.
    pub fn set_skew(&mut self, skew: i64) {
        self.skew = skew;
    }

    /// Slows everything down by this factor.
    pub fn set_slow(&mut self, slow: u32) {
        self.slow = slow;
    }

    /// Sets which effects are held back from now on, if any.
    pub(crate) fn hold(&mut self, held: Option<Held>) {
        self.held = held;
    }

    pub(crate) fn holds(&self) -> usize {
        self.process.as_ref().map_or(0, |process| process.held.len())
    }

    /// Continues with the effects that were held back.
    pub(crate) fn let_go(&mut self, world: &mut World) {
        let held = self.process.as_mut().map(|process| std::mem::take(&mut process.held));
        for (task, id) in held.into_iter().flatten() {
            self.soon(world, Event::Perform(task, id));
        }
    }

    pub fn busy(&self) -> usize {
        self.process.as_ref().map_or(0, |process| process.tasks.len())
    }

    /// The effects that the running tasks wait for.
    pub fn waiting(&self) -> Vec<String> {
        let tasks = self.process.iter().flat_map(|process| process.tasks.values());
        tasks.map(|r| format!("{}: {:?}", r.task.name(), r.task.waiting_for())).collect()
    }

    fn schedule(&self, world: &mut World, wait: Duration, event: Event) {
        world.schedule(wait, world::Event::Host(self.number, event));
    }

    fn soon(&self, world: &mut World, event: Event) {
        let wait = world.delay() * self.slow;
        self.schedule(world, wait, event);
    }

    fn running(&mut self, task: u64) -> Option<&mut Running> {
        self.process.as_mut()?.tasks.get_mut(&task)
    }

    fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("events of a process go with it")
    }
}

/// An empty database. No other database of this host has the same `start`.
fn medium(options: &Options, start: u64) -> Medium {
    let mut medium = Medium::new(options.engine, DatabaseId((u128::from(start) + 1).to_be_bytes()));
    medium.syncs_later = options.fault == Some(Fault::JournalSync);
    if options.fault == Some(Fault::DatabaseSync) {
        medium.lie_about_syncs();
    }
    medium
}
