//! The workload: random requests of clients, whose answers form a shared timeline.

mod answers;
mod choice;
mod stack_answers;

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    client::{ClientRequest, ContentSlice, TestContent, total_len},
    counter::CounterModel,
    rng::Rng,
    stacks::{self, StackModel},
    timeline::{KeyStep, KeyTimeline, Tick, WriteId},
    versions::VersionModel,
};

/// The parameters of the workload.
#[derive(Clone, Debug)]
pub struct Workload {
    /// The number of shared keys.
    pub keys: u64,
    /// One object in this many shares its blocks with others; 0 for none.
    pub repeat_every: u64,
    /// The number of distinct contents among the objects that share blocks.
    pub pool_size: u64,
    /// The length of the longest object, in blocks.
    pub blocks_max: u64,
    /// Whether all objects are small enough for a row.
    pub small_only: bool,
    pub block_size: u64,
    /// The length of the longest payload stored in a row.
    pub inline_max: u64,
    /// Whether to use all operations: copies of changing objects, DeleteObjects, multipart uploads,
    /// UploadPartCopy, ranges, pages and delimiters.
    pub all_operations: bool,
    /// Whether some objects are written only if they do not exist.
    pub conditional: bool,
    /// Whether to write and read tags.
    pub tags: bool,
    /// Whether the bucket keeps versions.
    pub versions: bool,
    /// Whether clients enable and suspend versioning as they go, so that there are null versions
    /// among the others.
    pub null_versions: bool,
    /// Whether clients also delete current versions by ID, on [keys of their own](stacks).
    pub deletes_current_versions: bool,
    /// Whether versions have legal holds.
    pub legal_holds: bool,
    /// Whether clients increment a counter by conditional writes.
    pub uses_counter: bool,
    /// Whether the bucket reports events to a webhook.
    pub events: bool,
    /// Whether the bucket has lifecycle rules.
    pub lifecycle: bool,
    /// One writing request in this many is sent twice, to two hosts; 0 for none.
    pub duplicate_every: u64,
}

/// A client's multipart upload in progress.
#[derive(Clone, Debug)]
struct OpenUpload {
    key: String,
    id: String,
    /// The request that created it.
    request: u64,
    parts: Vec<PlannedPart>,
}

/// A planned or completed part.
#[derive(Clone, Debug)]
enum PlannedPart {
    New(TestContent),
    /// A key, or a range of it.
    Copy(String, Option<(usize, usize)>),
    /// Uploaded, with this entity tag.
    Uploaded(String, Vec<ContentSlice>),
}

/// A request without an answer yet.
#[derive(Clone, Debug)]
pub struct PendingRequest {
    pub client: u64,
    pub s3_op: ClientRequest,
    began: Tick,
    /// See [`CounterModel::lower_bound`].
    counter_min: u64,
    writes: Vec<WriteId>,
    /// The client has sent the same request to another host.
    has_duplicate: bool,
    /// A request that enables or suspends versioning was in flight at the same time.
    meets_new_rules: bool,
    /// A crash or a disconnect may abort its response.
    pub may_break: bool,
    /// The store may be temporarily unable to serve it.
    pub may_get_503: bool,
    /// The keys that a listing may show with one byte, because no sound row could be reached.
    placeholders: BTreeSet<String>,
}

/// Sources of copies: these objects never change.
pub const COPY_SOURCES: [(&str, TestContent); 2] = [
    ("source/small", TestContent { number: 1, len: 33 }),
    ("source/large", TestContent { number: 2, len: 9000 }),
];

/// The prefix of the objects that a lifecycle rule removes. The clients leave them alone.
pub const EXPIRING_PREFIX: &str = "expiring/";

/// The simulated clients, and their model of the bucket.
pub struct Clients {
    workload: Workload,
    rng: Rng,
    /// All writes and reads.
    pub timeline: KeyTimeline,
    pending: BTreeMap<u64, PendingRequest>,
    uploads: BTreeMap<u64, OpenUpload>,
    versions: VersionModel,
    stacks: StackModel,
    pub(crate) counter: CounterModel,
    /// The bytes that each request has uploaded.
    sent_bytes: BTreeMap<u64, Vec<ContentSlice>>,
    /// The IDs of the acknowledged requests that have written an object.
    pub(crate) acknowledged: BTreeMap<String, String>,
    last_content: u64,
    /// The number of responses with a temporary error.
    pub unavailable: u64,
    pub errors: Vec<String>,
}

impl Clients {
    pub fn new(workload: Workload, rng: Rng) -> Self {
        let mut timeline = KeyTimeline::default();
        timeline.tags.has_versions = workload.versions;
        let stacks = StackModel::new(workload.null_versions || !workload.versions);
        Self {
            workload,
            rng,
            timeline,
            pending: BTreeMap::new(),
            uploads: BTreeMap::new(),
            versions: VersionModel::default(),
            stacks,
            counter: CounterModel::default(),
            sent_bytes: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            last_content: 1000,
            unavailable: 0,
            errors: Vec::new(),
        }
    }

    /// The number of requests without an answer.
    pub fn pending_count(&self) -> usize {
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
    pub fn allow_all_to_break(&mut self) {
        self.pending.values_mut().for_each(|pending| pending.may_break = true);
    }

    /// The store may be unable to serve the requests in flight from now on.
    pub fn allow_503(&mut self) {
        self.pending.values_mut().for_each(|pending| pending.may_get_503 = true);
    }

    /// An aborted response to this request is no error.
    pub fn allow_to_break(&mut self, request: u64) {
        if let Some(pending) = self.pending.get_mut(&request) {
            pending.may_break = true;
        }
    }

    pub(crate) fn allow_placeholders(&mut self, request: u64, keys: BTreeSet<String>) {
        if let Some(pending) = self.pending.get_mut(&request) {
            pending.placeholders = keys;
        }
    }

    fn random_content(&mut self) -> TestContent {
        self.last_content += 1;
        let Workload {
            blocks_max,
            pool_size,
            repeat_every,
            small_only,
            block_size,
            inline_max,
            ..
        } = self.workload;
        let len = match if small_only { 0 } else { self.rng.below(4) } {
            0 => self.rng.below(inline_max + 1),
            1 => self.rng.below(block_size + 1),
            2 => block_size * self.rng.below(blocks_max / 2),
            _ => self.rng.below(block_size * blocks_max),
        };
        let number = if self.rng.one_in(repeat_every) {
            10 + self.rng.below(pool_size)
        } else {
            self.last_content
        };
        TestContent { number, len: usize::try_from(len).unwrap_or(0) }
    }

    /// A content that fits into a row.
    fn inline_content(&mut self) -> TestContent {
        self.last_content += 1;
        let len = self.rng.below(self.workload.inline_max + 1);
        TestContent { number: self.last_content, len: usize::try_from(len).unwrap_or(0) }
    }

    /// The requests that read back everything at the end of a run.
    pub fn list_final_reads(&self) -> Vec<ClientRequest> {
        let keys = || self.timeline.keys().into_iter();
        let tags = keys().filter(|_| self.workload.tags).map(ClientRequest::GetTags);
        let list = ClientRequest::List(1000, None);
        let versions =
            if self.workload.versions { self.versions.list_final_reads() } else { Vec::new() };
        let counter = self.workload.uses_counter.then_some(ClientRequest::ReadCounter);
        let all = keys().map(ClientRequest::Get).chain(tags).chain([list]);
        all.chain(versions).chain(counter).chain(self.stacks.list_final_reads()).collect()
    }

    pub fn record_request(
        &mut self,
        request: u64,
        client: u64,
        s3_op: ClientRequest,
        may_get_503: bool,
    ) {
        let began = self.timeline.tick();
        let stack_key = stacks::find_key(&s3_op);
        let writes = match &s3_op {
            _ if stack_key.is_some() => Vec::new(),
            ClientRequest::Put(key, content) | ClientRequest::PutTagged(key, content) => {
                self.sent_bytes.insert(request, vec![ContentSlice::whole(*content)]);
                vec![(key, KeyStep::Put(request, content.len))]
            }
            ClientRequest::PutIfAbsent(key, content) => {
                self.sent_bytes.insert(request, vec![ContentSlice::whole(*content)]);
                vec![(key, KeyStep::PutIfAbsent(request, content.len))]
            }
            ClientRequest::Delete(key) => vec![(key, KeyStep::Delete)],
            ClientRequest::DeleteObjects(keys) => {
keys.iter().map(|key| (key, KeyStep::Delete)).collect()
}
            // With versioning, a copy of an object onto itself is a write like any other.
            ClientRequest::Copy(from, to) if from == to && !self.workload.versions => {
                vec![(to, KeyStep::SelfCopy(request))]
            }
            ClientRequest::Copy(from, to) => {
                vec![(to, KeyStep::Copy { request, from: from.clone(), bytes: None })]
            }
            ClientRequest::Complete(key, ..) => {
Vec::from_iter(self.build_completion(client).map(|step| (key, step)))
}
            ClientRequest::Get(_)
            | ClientRequest::Head(_)
            | ClientRequest::GetRange(..)
            | ClientRequest::List(..)
            | ClientRequest::ListPage(..)
            | ClientRequest::CreateUpload(_)
            | ClientRequest::UploadPart(..)
            | ClientRequest::PartCopy(..)
            | ClientRequest::Abort(..)
            | ClientRequest::ListUploads
            | ClientRequest::PutTags(..)
            | ClientRequest::DeleteTags(_)
            | ClientRequest::GetTags(_)
            | ClientRequest::GetVersion(..)
            | ClientRequest::DeleteVersion(..)
            | ClientRequest::SetLegalHold(..)
            | ClientRequest::Increment(_)
            | ClientRequest::ReadCounter
            | ClientRequest::ListVersions
            | ClientRequest::PutIfMatch(..)
            // Not used by these clients.
            | ClientRequest::PutConcatenated(..)
            | ClientRequest::EnableVersioning
            | ClientRequest::EnableLock
            | ClientRequest::Configure(..)
            | ClientRequest::PutWithChecksum(_)
            | ClientRequest::EnableEvents
            | ClientRequest::CreateBucket(_)
            | ClientRequest::DeleteBucket(_)
            | ClientRequest::HeadPart(..)
            | ClientRequest::WithHeaders(..)
            | ClientRequest::InBucket(..) => Vec::new(),
        };
        let writes =
            writes.into_iter().map(|(key, step)| self.timeline.begin_write(key, step)).collect();
        if let Some(key) = stack_key {
            let content = stacks::find_content(&s3_op);
            self.sent_bytes.extend(content.map(|it| (request, vec![ContentSlice::whole(it)])));
            self.stacks.record_request(request, key, &s3_op, began);
        } else {
            self.timeline.tags.record_request(request, &s3_op, began);
        }
        let counter_min = self.counter.lower_bound();
        let duplicate =
            self.pending.values_mut().find(|other| other.client == client && other.s3_op == s3_op);
        let has_duplicate = duplicate.map(|duplicate| duplicate.has_duplicate = true).is_some();
        let pending = PendingRequest {
            client,
            s3_op,
            began,
            counter_min,
            writes,
            has_duplicate,
            meets_new_rules: false,
            may_break: false,
            may_get_503,
            placeholders: BTreeSet::new(),
        };
        self.pending.insert(request, pending);
        let changes = [ClientRequest::EnableVersioning, ClientRequest::SUSPEND_VERSIONING];
        if self.pending.values().any(|pending| changes.contains(&pending.s3_op)) {
            self.pending.values_mut().for_each(|pending| pending.meets_new_rules = true);
        }
    }

    /// The write that completes a client's upload.
    fn build_completion(&mut self, client: u64) -> Option<KeyStep> {
        let upload = self.uploads.get(&client)?;
        let parts = upload.parts.iter().flat_map(|part| match part {
            PlannedPart::Uploaded(_, slices) => slices.clone(),
            PlannedPart::New(_) | PlannedPart::Copy(..) => Vec::new(),
        });
        let slices: Vec<ContentSlice> = parts.collect();
        let len = total_len(&slices);
        self.sent_bytes.insert(upload.request, slices);
        Some(KeyStep::Put(upload.request, len))
    }

    /// Adds all violations of linearizability to the errors.
    pub fn check_timeline(&mut self) {
        self.errors.extend(self.timeline.find_violations());
        self.errors.extend(self.stacks.find_violations());
    }
}
