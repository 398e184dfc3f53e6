//! The workload: random requests of clients, whose answers form a shared history.

mod answers;
mod choice;

use std::collections::BTreeMap;

use crate::{
    client::{ClientRequest, Content, Slice, len},
    counter::Counter,
    history::{History, Step, Tick, WriteId},
    rng::Rng,
    versions::Versions,
};

/// The parameters of the workload.
#[derive(Clone, Debug)]
pub struct Habits {
    /// The number of shared keys.
    pub keys: u64,
    /// One object in this many shares its blocks with others; 0 for none.
    pub repeat_every: u64,
    /// The number of distinct contents among the objects that share blocks.
    pub pool: u64,
    /// The length of the longest object, in blocks.
    pub blocks_max: u64,
    /// Whether all objects are small enough for a row.
    pub small_only: bool,
    pub block: u64,
    /// The length of the longest payload stored in a row.
    pub inline: u64,
    /// Whether to use all operations: copies of changing objects, DeleteObjects, multipart uploads, UploadPartCopy,
    /// ranges, pages and delimiters.
    pub all: bool,
    /// Whether some objects are written only if they do not exist.
    pub conditional: bool,
    /// Whether to write and read tags.
    pub tags: bool,
    /// Whether the bucket keeps versions.
    pub versions: bool,
    /// Whether clients enable and suspend versioning as they go, so that there are null versions among the others.
    pub null_versions: bool,
    /// Whether versions have legal holds.
    pub holds: bool,
    /// Whether clients increment a counter by conditional writes.
    pub counts: bool,
    /// Whether the bucket reports events to a webhook.
    pub events: bool,
    /// Whether the bucket has lifecycle rules.
    pub lifecycle: bool,
    /// One writing request in this many is sent twice, to two hosts; 0 for none.
    pub twice_every: u64,
}

/// A client's multipart upload in progress.
#[derive(Clone, Debug)]
struct Upload {
    key: String,
    id: String,
    /// The request that created it.
    request: u64,
    parts: Vec<Part>,
}

/// A planned or completed part.
#[derive(Clone, Debug)]
enum Part {
    New(Content),
    /// A key, or a range of it.
    Copy(String, Option<(usize, usize)>),
    /// Uploaded, with this entity tag.
    Done(String, Vec<Slice>),
}

/// A request without an answer yet.
#[derive(Clone, Debug)]
pub struct Pending {
    pub client: u64,
    pub ask: ClientRequest,
    began: Tick,
    /// See [`Counter::least`].
    least: u64,
    writes: Vec<WriteId>,
    /// The client has sent the same request to another host.
    has_twin: bool,
    /// A crash or a disconnect may abort its response.
    pub disturbed: bool,
    /// The store may be temporarily unable to serve it.
    pub hindered: bool,
}

/// Sources of copies: these objects never change.
pub const SOURCES: [(&str, Content); 2] = [
    ("source/small", Content { number: 1, len: 33 }),
    ("source/large", Content { number: 2, len: 9000 }),
];

/// The prefix of the objects that a lifecycle rule removes. The clients leave them alone.
pub const EXPIRING: &str = "expiring/";

/// The simulated clients, and their model of the bucket.
pub struct Clients {
    habits: Habits,
    rng: Rng,
    /// All writes and reads.
    pub history: History,
    pending: BTreeMap<u64, Pending>,
    uploads: BTreeMap<u64, Upload>,
    versions: Versions,
    pub(crate) counter: Counter,
    /// The bytes that each request has uploaded.
    brought: BTreeMap<u64, Vec<Slice>>,
    /// The IDs of the acknowledged requests that have written an object.
    pub(crate) acknowledged: BTreeMap<String, String>,
    written: u64,
    /// The number of responses with a temporary error.
    pub unavailable: u64,
    pub wrong: Vec<String>,
}

impl Clients {
    pub fn new(habits: Habits, rng: Rng) -> Self {
        let mut history = History::default();
        history.tags.has_versions = habits.versions;
        Self {
            habits,
            rng,
            history,
            pending: BTreeMap::new(),
            uploads: BTreeMap::new(),
            versions: Versions::default(),
            counter: Counter::default(),
            brought: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            written: 1000,
            unavailable: 0,
            wrong: Vec::new(),
        }
    }

    /// The number of requests without an answer.
    pub fn waiting(&self) -> usize {
        self.pending.len()
    }

    /// Whether a client waits for an answer.
    pub fn is_waiting(&self, client: u64) -> bool {
        self.pending.values().any(|pending| pending.client == client)
    }

    /// Forgets all uploads, because they were aborted.
    pub fn forget_uploads(&mut self) {
        self.uploads.clear();
    }

    /// From now on, an aborted response to a request in flight is no error.
    pub fn disturb(&mut self) {
        self.pending.values_mut().for_each(|pending| pending.disturbed = true);
    }

    /// The store may be unable to serve the requests in flight from now on.
    pub fn hinder(&mut self) {
        self.pending.values_mut().for_each(|pending| pending.hindered = true);
    }

    /// An aborted response to this request is no error.
    pub fn may_leave(&mut self, request: u64) {
        if let Some(pending) = self.pending.get_mut(&request) {
            pending.disturbed = true;
        }
    }

    fn content(&mut self) -> Content {
        self.written += 1;
        let Habits { blocks_max, pool, repeat_every, small_only, block, inline, .. } = self.habits;
        let len = match if small_only { 0 } else { self.rng.below(4) } {
            0 => self.rng.below(inline + 1),
            1 => self.rng.below(block + 1),
            2 => block * self.rng.below(blocks_max / 2),
            _ => self.rng.below(block * blocks_max),
        };
        let number =
            if self.rng.one_in(repeat_every) { 10 + self.rng.below(pool) } else { self.written };
        Content { number, len: usize::try_from(len).unwrap_or(0) }
    }

    /// A content that fits into a row.
    fn small(&mut self) -> Content {
        self.written += 1;
        let len = self.rng.below(self.habits.inline + 1);
        Content { number: self.written, len: usize::try_from(len).unwrap_or(0) }
    }

    /// The requests that read back everything at the end of a run.
    pub fn looks(&self) -> Vec<ClientRequest> {
        let keys = || self.history.keys().into_iter();
        let tags = keys().filter(|_| self.habits.tags).map(ClientRequest::Tags);
        let list = ClientRequest::List(1000, None);
        let versions = if self.habits.versions { self.versions.looks() } else { Vec::new() };
        let counter = self.habits.counts.then_some(ClientRequest::ReadCounter);
        let all = keys().map(ClientRequest::Get).chain(tags).chain([list]);
        all.chain(versions).chain(counter).collect()
    }

    pub fn sent(&mut self, request: u64, client: u64, ask: ClientRequest, hindered: bool) {
        let began = self.history.tick();
        let writes = match &ask {
            ClientRequest::Put(key, content) | ClientRequest::PutTagged(key, content) => {
                self.brought.insert(request, vec![Slice::whole(*content)]);
                vec![(key, Step::Put(request, content.len))]
            }
            ClientRequest::PutNew(key, content) => {
                self.brought.insert(request, vec![Slice::whole(*content)]);
                vec![(key, Step::PutNew(request, content.len))]
            }
            ClientRequest::Delete(key) => vec![(key, Step::Delete)],
            ClientRequest::DeleteAll(keys) => keys.iter().map(|key| (key, Step::Delete)).collect(),
            // With versioning, a copy of an object onto itself is a write like any other.
            ClientRequest::Copy(from, to) if from == to && !self.habits.versions => {
                vec![(to, Step::Relabel(request))]
            }
            ClientRequest::Copy(from, to) => {
                vec![(to, Step::Copy { request, from: from.clone(), bytes: None })]
            }
            ClientRequest::Complete(key, ..) => self.completes(client).map(|step| (key, step)).into_iter().collect(),
            ClientRequest::Get(_)
            | ClientRequest::Head(_)
            | ClientRequest::Range(..)
            | ClientRequest::List(..)
            | ClientRequest::Page(..)
            | ClientRequest::Create(_)
            | ClientRequest::Part(..)
            | ClientRequest::PartCopy(..)
            | ClientRequest::Abort(..)
            | ClientRequest::Uploads
            | ClientRequest::Tag(..)
            | ClientRequest::Untag(_)
            | ClientRequest::Tags(_)
            | ClientRequest::Version(..)
            | ClientRequest::DeleteVersion(..)
            | ClientRequest::Hold(..)
            | ClientRequest::Increment(_)
            | ClientRequest::ReadCounter
            | ClientRequest::Versions
            // Not used by these clients.
            | ClientRequest::Join(..)
            | ClientRequest::Enable
            | ClientRequest::EnableLock
            | ClientRequest::Configure(..)
            | ClientRequest::PutChecked(_)
            | ClientRequest::Report
            | ClientRequest::CreateBucket(_)
            | ClientRequest::DeleteBucket(_)
            | ClientRequest::In(..) => Vec::new(),
        };
        let writes = writes.into_iter().map(|(key, step)| self.history.begin(key, step)).collect();
        self.history.tags.sent(request, &ask, began);
        let least = self.counter.least();
        let twin =
            self.pending.values_mut().find(|other| other.client == client && other.ask == ask);
        let has_twin = twin.map(|twin| twin.has_twin = true).is_some();
        let pending =
            Pending { client, ask, began, least, writes, has_twin, disturbed: false, hindered };
        self.pending.insert(request, pending);
    }

    /// The write that completes a client's upload.
    fn completes(&mut self, client: u64) -> Option<Step> {
        let upload = self.uploads.get(&client)?;
        let parts = upload.parts.iter().flat_map(|part| match part {
            Part::Done(_, slices) => slices.clone(),
            Part::New(_) | Part::Copy(..) => Vec::new(),
        });
        let slices: Vec<Slice> = parts.collect();
        let len = len(&slices);
        self.brought.insert(upload.request, slices);
        Some(Step::Put(upload.request, len))
    }

    /// Adds all violations of linearizability to the errors.
    pub fn finish(&mut self) {
        self.wrong.extend(self.history.wrong());
    }
}
