//! Nodes in memory. They perform effects on maps and on a disk that can fail, in an order that the test decides.
//!
//! [`Host::ask`] runs a request to its end, and [`Host::run`] a job. [`Host::begin`] and [`Running::step`] perform
//! one effect at a time, so that a test can interleave requests, or stop. [`Host::trace`] records every effect.
//! [`cluster`] has several nodes and the network between them.

mod admin;
mod ask;
mod authority;
mod body_reader;
pub mod cluster;
mod disk;
mod job;
mod running;
mod trace;

use std::{sync::Arc, time::Duration};

use crate::{
    block::{disk::MemDisk, files::Files},
    effect::PeerError,
    id::NodeId,
    node::{lookups::Lookups, pace::Pacer},
    s3::{
        access, auth,
        call::{self, Bucket, Call},
        request, serve,
    },
    seed::Seed,
    store::{Batch, Op, Outcome, Snapshot, Table, apply, map::MapStore},
    table::{
        self,
        access::{AccessKeyRow, AliasRow, BucketRow, Lww},
    },
    task::{Cx, Task},
    time::{Instant, Now, Stamp, Timestamp},
    view::{Config, View},
    web,
};

pub use admin::Answer;
pub use ask::{Ask, Reply};
pub use authority::TestAuthority;
use body_reader::BodyReader;
pub use running::Running;

/// The access key that signs requests by default.
pub const KEY_ID: &str = "MKtest";
pub const SECRET: &str = "a secret for tests";
const HOST: &str = "s3.example.org";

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
    pub files: Arc<Files>,
    /// When the snapshots of the database were made.
    pub snapshots: Vec<Timestamp>,
    pub notified: Vec<String>,
    /// Both clocks; a millisecond passes with every effect.
    pub now: Now,
    /// The effects performed, a line each.
    pub trace: Vec<String>,
    pub faults: Faults,
    pub authority: TestAuthority,
    /// The last report of `Job::Watch`.
    pub watched: Option<crate::node::Watched>,
    pub seed: Seed,
    lookups: Lookups,
    pacer: Pacer,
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
    /// There is no memory to read ahead.
    pub no_spare_memory: bool,
}

/// Whether a failing commit has changed the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitFault {
    Nothing(PeerError),
    Done(PeerError),
}

impl Default for Host {
    fn default() -> Self {
        Self::new()
    }
}

impl Host {
    /// A node with a key that may create buckets, and a bucket called `bucket`.
    pub fn new() -> Self {
        let mut host = Self::bare(NodeId([7; 32]), Seed::new([1; 32]));
        host.add_key(KEY_ID, SECRET, true);
        let created = host.ask(Ask::put("/bucket", ""));
        assert_eq!(created.status, 200, "{}", created.text());
        host.trace.clear();
        host
    }

    /// A single node with an empty database.
    pub fn bare(node: NodeId, seed: Seed) -> Self {
        let config = Config { block_size: 1000, inline_max: 100, ..Config::default() };
        let disk = Arc::new(MemDisk::new());
        let mut host = Self {
            view: Arc::new(View::single(node, 1, config)),
            store: MapStore::default(),
            files: disk::open(&disk, false),
            disk,
            snapshots: Vec::new(),
            notified: Vec::new(),
            now: Now { mono: Instant(0), wall: START },
            trace: Vec::new(),
            faults: Faults::default(),
            authority: TestAuthority::default(),
            watched: None,
            seed,
            lookups: Lookups::default(),
            pacer: Pacer::new(Instant(0)),
        };
        host.pass(Duration::ZERO);
        host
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
    pub fn change(&mut self, ops: Vec<Op>) {
        // No copy of the store for a rollback: this batch must not fail.
        let (batch, delays) = (Batch::new(self.now.wall, ops), self.delays());
        let outcome = apply::apply(&batch, &mut self.store, &delays);
        assert!(matches!(outcome, Ok(Outcome::Applied(_))), "{outcome:?}");
    }

    /// Merges a row directly, without a request.
    pub fn merge(&mut self, table: Table, key: &[u8], value: Vec<u8>) {
        self.change(vec![Op::Merge { table, key: key.to_vec(), value, inline: None }]);
    }

    /// How many rows there are in a table.
    pub fn count(&self, table: Table) -> usize {
        self.store.rows(table).count()
    }

    /// Runs a request to its end.
    pub fn ask(&mut self, ask: Ask) -> Reply {
        let mut running = self.begin(ask);
        while running.step(self) {}
        running.reply
    }

    /// Starts a request, up to its first wait.
    pub fn begin(&mut self, ask: Ask) -> Running {
        let (head, body, cut) = ask.into_head(self.now.wall);
        let view = self.view.clone();
        let task = Task::new("s3", self.seed.child(), |cx| serve::serve(cx, view, head));
        Running::start(self, task, BodyReader::new(body, cut))
    }

    /// Runs a request to a website to its end.
    pub fn browse(&mut self, ask: Ask) -> Reply {
        let (head, body, cut) = ask.anonymous().into_head(self.now.wall);
        let view = self.view.clone();
        let task = Task::new("page", self.seed.child(), |cx| web::serve::serve(cx, view, head));
        let mut running = Running::start(self, task, BodyReader::new(body, cut));
        while running.step(self) {}
        running.reply
    }

    /// Advances both clocks.
    pub fn pass(&mut self, time: Duration) {
        self.set_clock(Now { mono: self.now.mono.after(time), wall: self.now.wall.after(time) });
    }

    fn set_clock(&mut self, now: Now) {
        self.now = now;
        self.disk.set_clock(now.wall.0);
    }

    /// A verified request on an existing bucket, for tests that call handlers directly.
    pub fn call(&self, ask: Ask) -> Call {
        let (head, ..) = ask.into_head(self.now.wall);
        let request = request::parse(head, &self.view.config).expect("a request");
        let claim = auth::claim(&request, self.now.wall, &self.view.config).expect("a claim");
        let row = |table: Table, key: &[u8]| {
            self.store.get(table, key).expect("a map").expect("a row of that key")
        };
        let key = row(Table::AccessKey, claim.key_id().as_bytes());
        let key: AccessKeyRow = table::decode(Table::AccessKey, &key).expect("a key");
        let verified = claim.verify(&key.secret, &request).expect("a good signature");
        let name = request.bucket.clone().expect("a bucket");
        let alias: AliasRow =
            table::decode(Table::Alias, &row(Table::Alias, name.as_bytes())).expect("an alias");
        let id = alias.bucket.value.expect("a bucket of that name");
        let bucket = row(Table::Bucket, &id.0);
        let permissions = key.buckets.get(&id).map(|each| each.value).unwrap_or_default();
        let bucket: BucketRow = table::decode(Table::Bucket, &bucket).expect("a bucket");
        Call {
            view: self.view.clone(),
            request,
            allowed: access::Allowed::Everything,
            signer: Some(call::Signer {
                id: verified.key_id().to_owned(),
                verified,
                key: key.into(),
            }),
            bucket: Some(Bucket {
                read: Default::default(),
                name,
                id,
                row: bucket.into(),
                permissions,
                prefixes: Default::default(),
                occasion: None,
            }),
        }
    }

    /// Provides the `Cx` that handlers take, without running a task.
    pub fn with_cx(&self, f: impl FnOnce(Cx)) {
        drop(Task::new("none", Seed::new([0; 32]), |cx| {
            f(cx);
            std::future::ready(())
        }));
    }

    /// Applies a batch in a transaction of its own.
    pub fn apply(&mut self, batch: &Batch) -> Result<Outcome, PeerError> {
        let mut changed = self.store.clone();
        let outcome =
            apply::apply(batch, &mut changed, &self.delays()).map_err(PeerError::Store)?;
        self.store = changed;
        Ok(outcome)
    }

    fn delays(&self) -> apply::Delays {
        let config = &self.view.config;
        apply::Delays { block: config.block_delay, tombstone: config.tombstone_delay }
    }
}
