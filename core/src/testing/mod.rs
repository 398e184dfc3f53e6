//! Nodes in memory. They perform effects on maps and on a disk that can fail, in an order that the
//! test decides.
//!
//! [`Host::send`] runs a request to its end, and [`Host::run`] a job. [`Host::begin`] and
//! [`RunningTask::step`] perform one effect at a time, so that a test can interleave requests, or
//! stop. [`Host::trace`] records every effect. [`cluster`] has several nodes and the network
//! between them.

#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "as in the tests themselves"
)]

mod acme;
mod admin;
mod body_reader;
pub mod cluster;
mod commands;
mod counting;
mod disk;
mod job;
mod req;
mod running;
mod trace;

use std::{assert_matches, collections::BTreeMap, sync::Arc, time::Duration};

pub use acme::TestAuthority;
pub use admin::AdminResponse;
use body_reader::BodyReader;
pub use req::{Reply, Req};
pub use running::RunningTask;

use crate::{
    block::{disk::MemDisk, files::BlockStore},
    effect::PeerError,
    id::NodeId,
    node::{
        edit_turns::EditTurns, loads::LoadScheduler, lookups::LookupLimiter, pace::Pacer,
        quota_watch::QuotaWatch, turnover::TurnoverLimiter,
    },
    s3::serve,
    seed::Seed,
    store::{Batch, Op, Outcome, Table, apply, map::MapStore},
    table::{
        self,
        access::{AccessKeyRow, Lww},
    },
    task::{Cx, Task},
    time::{Instant, Now, Stamp, Timestamp},
    view::{Config, View},
    web,
};

/// The access key that signs requests by default.
pub const KEY_ID: &str = "MKtest";
pub const SECRET: &str = "a secret for tests";
pub const HOST: &str = "s3.example.org";

/// How far a wrong clock is off in tests.
pub const YEAR: Duration = Duration::from_hours(365 * 24);

/// The initial wall time: 2023-11-14T22:13:20Z.
pub const START: Timestamp = Timestamp(1_700_000_000_000);

/// A node in memory.
pub struct Host {
    /// Blocks have 1,000 bytes, and payloads up to 100 are inline.
    pub view: Arc<View>,
    /// The database.
    pub store: MapStore,
    /// The disk, and the block store on it.
    pub disk: Arc<MemDisk>,
    pub files: Arc<BlockStore>,
    /// The snapshots of the database, oldest first.
    pub snapshots: Vec<crate::effect::SnapshotId>,
    /// The rows of each.
    pub snapshot_rows: BTreeMap<crate::effect::SnapshotId, MapStore>,
    pub webhook_events: Vec<String>,
    pub heartbeats: usize,
    /// The data directories that were taken for new disks.
    pub initialized_disks: Vec<String>,
    pub history: Vec<crate::history::Record>,
    pub requests: crate::trace::Trace,
    /// Both clocks; a millisecond passes with every effect.
    pub now: Now,
    /// The effects performed, a line each.
    pub trace: Vec<String>,
    /// The rows that reads have touched.
    pub rows_read: u64,
    /// The disk of the block store after [`Host::open_counted_dirs`].
    counting_disk: Arc<counting::CountingDisk>,
    /// Answers the commands that the host does not know.
    node: Option<Box<crate::node::Node>>,
    pub faults: Faults,
    pub authority: TestAuthority,
    /// The last report of `Job::Watch`.
    pub watch_report: Option<crate::node::WatchReport>,
    /// The problems that other jobs have reported.
    pub problems: Vec<crate::problem::Problem>,
    /// The status that tasks read. Without one, they read that of a single node.
    pub status: Option<crate::node::status::Status>,
    pub seed: Seed,
    lookups: LookupLimiter,
    edit_turns: EditTurns,
    turnover: TurnoverLimiter,
    quotas: QuotaWatch,
    pub pacer: Pacer,
    load_scheduler: LoadScheduler,
    keep_memory: crate::job::keep::KeepMemory,
    resume_point: crate::job::facts::offload_progress::ResumePoint,
}

/// Injected faults. Numbers count down to the effect that fails; it fails once.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// The commit (or block with a commit) to fail, and how.
    pub commit: Option<(usize, CommitFault)>,
    /// The load to fail.
    pub load: Option<(usize, PeerError)>,
    /// Why no webhook can be reached, if so.
    pub webhook: Option<String>,
    /// Each webhook answers with this status if an event contains this text.
    pub webhook_refusal: Option<(&'static str, u16)>,
    /// No alert with a body arrives. A heartbeat has none.
    pub refuses_alerts: bool,
    /// Why no snapshot can be made, if so.
    pub snapshot: Option<PeerError>,
    /// The snapshots on a disk that is missing.
    pub hidden_snapshots: Vec<crate::effect::SnapshotId>,
    /// The states that the node reports for its disks.
    pub disk_states: Vec<mews_store::block::status::DiskState>,
    /// The lack of room of the disks. Freed bytes lower it for good.
    pub shortage: crate::node::control::Shortage,
    /// The free bytes of the metadata disk above its reserve, if they were measured.
    pub metadata_room: Option<u64>,
    /// Earlier uploads fill the uplink, so no patient client is admitted.
    pub is_uplink_busy: bool,
    /// The node has missed writes. A sync with read quorums ends that.
    pub has_missed_writes: bool,
    /// There is no memory to read ahead.
    pub no_spare_memory: bool,
    /// A download pauses after this many bytes of each piece.
    pub pause_after: Option<usize>,
}

/// Whether a failing commit has changed the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitFault {
    NotApplied(PeerError),
    Applied(PeerError),
}

impl Default for Host {
    fn default() -> Self {
        Self::new()
    }
}

impl Host {
    /// A node with a key that may create buckets, and a bucket called `bucket`.
    pub fn new() -> Self {
        let mut host = Self::without_rows(NodeId([7; 32]), Seed::new([1; 32]));
        host.add_key(KEY_ID, SECRET, true);
        let created = host.send(Req::put("/bucket", ""));
        assert_eq!(created.status, 200, "{}", created.text());
        host.trace.clear();
        host
    }

    /// A single node with an empty database.
    pub fn without_rows(node: NodeId, seed: Seed) -> Self {
        let config = Config { block_size: 1000, inline_max: 100, ..Config::default() };
        let disk = Arc::new(MemDisk::new());
        let mut host = Self {
            view: Arc::new(View::single(node, 1, config)),
            store: MapStore::default(),
            files: disk::open_files(&disk, false),
            counting_disk: Arc::new(counting::CountingDisk::new(&disk)),
            node: None,
            disk,
            snapshots: Vec::new(),
            snapshot_rows: BTreeMap::new(),
            webhook_events: Vec::new(),
            heartbeats: 0,
            initialized_disks: Vec::new(),
            now: Now { mono: Instant(0), wall: START },
            history: Vec::new(),
            requests: crate::trace::Trace::new(1, Now::default()),
            trace: Vec::new(),
            rows_read: 0,
            faults: Faults::default(),
            authority: TestAuthority::default(),
            watch_report: None,
            problems: Vec::new(),
            seed,
            lookups: LookupLimiter::default(),
            edit_turns: EditTurns::default(),
            turnover: TurnoverLimiter::default(),
            quotas: QuotaWatch::default(),
            load_scheduler: LoadScheduler::default(),
            status: None,
            keep_memory: crate::job::keep::KeepMemory::default(),
            resume_point: crate::job::facts::offload_progress::ResumePoint::default(),
            pacer: Pacer::new(Instant(0)),
        };
        host.elapse(Duration::ZERO);
        host
    }

    /// An independent copy of the node's view, rows, files and snapshots. It counts listed entries.
    pub fn fork(&mut self) -> Self {
        let disk = Arc::new(self.disk.durable_copy());
        let mut copy = Self {
            view: Arc::clone(&self.view),
            store: self.store.clone(),
            counting_disk: Arc::new(counting::CountingDisk::new(&disk)),
            disk,
            snapshots: self.snapshots.clone(),
            snapshot_rows: self.snapshot_rows.clone(),
            now: self.now,
            ..Self::without_rows(self.view.node, self.seed.child())
        };
        copy.open_counted_dirs(&["data"]);
        copy
    }

    pub fn view_mut(&mut self) -> &mut View {
        Arc::make_mut(&mut self.view)
    }

    /// Adds an access key.
    pub fn add_key(&mut self, id: &str, secret: &str, create_bucket: bool) {
        let at = Stamp::from_wall(self.now.wall);
        let row = AccessKeyRow {
            created: self.now.wall,
            secret: secret.to_owned(),
            name: Lww { at, value: format!("key {id}") },
            create_bucket: Lww { at, value: create_bucket },
            ..AccessKeyRow::default()
        };
        self.merge(Table::AccessKey, id.as_bytes(), table::encode(&row));
    }

    /// Changes the database directly, without a request.
    pub fn apply_ops(&mut self, ops: Vec<Op>) {
        // No copy of the store for a rollback: this batch must not fail.
        let batch = Batch::new(self.now.wall, ops);
        let delays = self.delays();
        let outcome = apply::apply_batch(&batch, &mut self.store, &delays);
        assert_matches!(outcome, Ok(Outcome::Applied(_)));
    }

    /// Merges a row directly, without a request.
    pub fn merge(&mut self, table: Table, key: &[u8], value: Vec<u8>) {
        self.apply_ops(vec![Op::Merge { table, key: key.to_vec(), value, inline: None }]);
    }

    /// How many rows there are in a table.
    pub fn count(&self, table: Table) -> usize {
        self.store.rows(table).count()
    }

    /// Runs a request to its end.
    pub fn send(&mut self, req: Req) -> Reply {
        let mut running = self.begin(req);
        while running.step(self) {}
        running.reply
    }

    /// Starts a request, up to its first wait.
    pub fn begin(&mut self, req: Req) -> RunningTask {
        let (head, body, cut) = req.into_head(self.now.wall);
        let view = self.view.clone();
        let task = Task::new("s3", self.seed.child(), view, |cx| serve::serve_request(cx, head));
        RunningTask::start(self, task, BodyReader::new(body, cut))
    }

    /// Runs a request to a website to its end.
    pub fn send_web(&mut self, req: Req) -> Reply {
        let (head, body, cut) = req.anonymous().into_head(self.now.wall);
        let view = self.view.clone();
        let task = Task::new("page", self.seed.child(), view, |cx| web::serve::serve(cx, head));
        let mut running = RunningTask::start(self, task, BodyReader::new(body, cut));
        while running.step(self) {}
        running.reply
    }

    /// Advances both clocks.
    pub fn elapse(&mut self, time: Duration) {
        self.set_clock(Now { mono: self.now.mono.after(time), wall: self.now.wall.after(time) });
    }

    /// Sets the wall clock, and leaves the monotonic one.
    pub fn set_date(&mut self, wall: Timestamp) {
        self.set_clock(Now { wall, ..self.now });
    }

    fn set_clock(&mut self, now: Now) {
        self.now = now;
        self.disk.set_clock(now.wall.0);
    }

    /// Provides the `Cx` that handlers take, without running a task.
    pub fn with_cx(&self, f: impl FnOnce(&Cx)) {
        drop(Task::new("none", Seed::new([0; 32]), Arc::clone(&self.view), |cx| {
            f(&cx);
            std::future::ready(())
        }));
    }

    /// Applies a batch in a transaction of its own.
    pub fn apply(&mut self, batch: &Batch) -> Result<Outcome, PeerError> {
        let delays = self.delays();
        let (outcome, _) = self.store.apply_atomically(batch, &delays).map_err(PeerError::Store)?;
        Ok(outcome)
    }

    fn delays(&self) -> apply::DeletionDelays {
        let config = &self.view.config;
        apply::DeletionDelays { block: config.block_delay, tombstone: config.tombstone_delay }
    }
}
