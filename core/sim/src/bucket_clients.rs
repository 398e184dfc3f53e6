//! Clients that create and delete buckets and write objects into them. If two clients create a
//! bucket with the same name, one of them wins. The deletion of a bucket must not delete
//! acknowledged objects: see [`bucket_timeline`].

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    bucket_timeline::{self, NameOperation, NameStep},
    client::{ClientRequest, TestContent, xml_texts},
    host::HttpResponse,
    linearizability::Tick,
    rng::Rng,
};

/// The number of names in use at a time.
const ACTIVE_NAMES: u64 = 2;

/// The number of requests for a name before another one replaces it. It is small enough for the
/// search for an order.
const REQUESTS_PER_NAME: usize = 24;

const KEYS: [&str; 2] = ["a", "b"];

/// The first content number, far above those of the other clients.
const FIRST_CONTENT: u64 = 1 << 40;

struct PendingBucketRequest {
    client: u64,
    name: String,
    s3_op: ClientRequest,
    /// The index among the requests for this name.
    index: usize,
    may_break: bool,
    may_get_503: bool,
}

/// The clients, and the timeline of each bucket name.
pub struct BucketClients {
    rng: Rng,
    /// The maximum length of an object.
    len_max: u64,
    now: Tick,
    /// The names in use, by their number.
    active_names: Vec<u64>,
    timelines: BTreeMap<String, Vec<NameOperation>>,
    pending: BTreeMap<u64, PendingBucketRequest>,
    contents: BTreeMap<[u8; 32], u64>,
    /// All nodes have all writes.
    is_converged: bool,
    /// Reads may miss writes until the nodes have converged, because the mode is `degraded`.
    pub has_stale_reads: bool,
}

impl BucketClients {
    pub fn new(rng: Rng, len_max: u64) -> Self {
        Self {
            rng,
            len_max,
            now: 0,
            active_names: (0..ACTIVE_NAMES).collect(),
            timelines: BTreeMap::new(),
            pending: BTreeMap::new(),
            contents: BTreeMap::new(),
            is_converged: false,
            has_stale_reads: false,
        }
    }

    fn tick(&mut self) -> Tick {
        self.now += 1;
        self.now
    }

    /// The number of requests without an answer.
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// An aborted response to this request is no error.
    pub fn allow_to_break(&mut self, request: u64) {
        if let Some(pending) = self.pending.get_mut(&request) {
            pending.may_break = true;
        }
    }

    pub fn choose_request(&mut self) -> ClientRequest {
        let place = self.rng.index(self.active_names.len());
        let is_spent = |recorded: &Vec<NameOperation>| recorded.len() >= REQUESTS_PER_NAME;
        if self.timelines.get(&bucket_name(self.active_names[place])).is_some_and(is_spent) {
            self.active_names[place] += ACTIVE_NAMES;
        }
        let name = bucket_name(self.active_names[place]);
        let key = self.rng.pick(&KEYS).to_owned();
        let inside = match self.rng.below(16) {
            0..3 => return ClientRequest::CreateBucket(name),
            3..5 => return ClientRequest::DeleteBucket(name),
            5..9 => ClientRequest::Put(key, self.unique_content()),
            9..11 => ClientRequest::Get(key),
            11 | 12 => ClientRequest::List(100, None),
            _ => ClientRequest::Delete(key),
        };
        ClientRequest::InBucket(name, Box::new(inside))
    }

    fn unique_content(&mut self) -> TestContent {
        let number = FIRST_CONTENT + self.contents.len() as u64;
        // Long enough to be unique.
        let len = 32 + usize::try_from(self.rng.below(self.len_max)).unwrap_or(0);
        // Contents with even numbers do not compress.
        let content = TestContent { number: 2 * number, len };
        self.contents.insert(*blake3::hash(&content.bytes()).as_bytes(), content.number);
        content
    }

    pub fn record_request(
        &mut self,
        request: u64,
        client: u64,
        s3_op: ClientRequest,
        may_get_503: bool,
    ) {
        let began = self.tick();
        let (name, step) = match &s3_op {
            ClientRequest::CreateBucket(name) => (name, NameStep::CreateBucket),
            ClientRequest::DeleteBucket(name) => (name, NameStep::DeleteBucket),
            ClientRequest::InBucket(name, inside) => {
                let step = if let ClientRequest::Put(key, content) = &**inside {
                    NameStep::Put(key.clone(), content.number)
                } else if let ClientRequest::Delete(key) = &**inside {
                    NameStep::DeleteObject(key.clone())
                } else {
                    // The answer determines the step.
                    NameStep::NoSuchBucket
                };
                (name, step)
            }
            other @ (ClientRequest::Put(..)
            | ClientRequest::PutIfAbsent(..)
            | ClientRequest::PutIfMatch(..)
            | ClientRequest::PutTagged(..)
            | ClientRequest::PutTags(..)
            | ClientRequest::DeleteTags(_)
            | ClientRequest::GetTags(_)
            | ClientRequest::EnableVersioning
            | ClientRequest::GetVersion(..)
            | ClientRequest::DeleteVersion(..)
            | ClientRequest::EnableLock
            | ClientRequest::Configure(..)
            | ClientRequest::PutWithChecksum(_)
            | ClientRequest::EnableEvents
            | ClientRequest::SetLegalHold(..)
            | ClientRequest::Increment(_)
            | ClientRequest::ReadCounter
            | ClientRequest::ListVersions
            | ClientRequest::Get(_)
            | ClientRequest::Head(_)
            | ClientRequest::GetRange(..)
            | ClientRequest::Delete(_)
            | ClientRequest::DeleteObjects(_)
            | ClientRequest::Copy(..)
            | ClientRequest::PartCopy(..)
            | ClientRequest::List(..)
            | ClientRequest::ListPage(..)
            | ClientRequest::CreateUpload(_)
            | ClientRequest::UploadPart(..)
            | ClientRequest::Complete(..)
            | ClientRequest::Abort(..)
            | ClientRequest::ListUploads
            | ClientRequest::HeadPart(..)
            | ClientRequest::WithHeaders(..)
            | ClientRequest::PutConcatenated(..)) => unreachable!("they do not ask for {other:?}"),
        };
        let name = name.clone();
        let recorded = self.timelines.entry(name.clone()).or_default();
        recorded.push(NameOperation { step, began, ended: None, acknowledged: false });
        let index = recorded.len() - 1;
        let pending =
            PendingBucketRequest { client, name, s3_op, index, may_break: false, may_get_503 };
        self.pending.insert(request, pending);
    }

    /// Handles the answer to a request, or its broken connection. Returns the client, and the error
    /// in the answer, if any.
    pub fn handle_response(
        &mut self,
        request: u64,
        response: &Option<HttpResponse>,
    ) -> Option<(u64, Result<(), String>)> {
        let pending = self.pending.remove(&request)?;
        let result = match response {
            Some(response) => self.check_response(&pending, response),
            None if pending.may_break => Ok(()),
            None => Err(format!("{:?} was never answered", pending.s3_op)),
        };
        Some((pending.client, result))
    }

    fn check_response(
        &mut self,
        pending: &PendingBucketRequest,
        response: &HttpResponse,
    ) -> Result<(), String> {
        let PendingBucketRequest { name, s3_op, index, .. } = pending;
        let status = response.head.status;
        let text = String::from_utf8_lossy(&response.body).into_owned();
        let unexpected = || Err(format!("{s3_op:?} was answered {status}: {text}"));
        if status >= 500 {
            let excused = pending.may_break || (status == 503 && pending.may_get_503);
            return if excused { Ok(()) } else { unexpected() };
        }
        let no_bucket = status == 404 && text.contains("<Code>NoSuchBucket</Code>");
        let learned = match (s3_op, status) {
            (ClientRequest::CreateBucket(_), 200) | (ClientRequest::DeleteBucket(_), 204) => None,
            (ClientRequest::CreateBucket(_) | ClientRequest::DeleteBucket(_), 409) => return Ok(()),
            // An earlier attempt of the same request may have deleted it.
            (ClientRequest::DeleteBucket(_), 404) if no_bucket => return Ok(()),
            (ClientRequest::InBucket(_, inside), _) => match (&**inside, status) {
                (ClientRequest::Put(..), 200) | (ClientRequest::Delete(_), 204) => None,
                (ClientRequest::Put(..) | ClientRequest::Delete(_), 404) if no_bucket => {
                    return Ok(());
                }
                // A deletion of the bucket in progress prevents these.
                (ClientRequest::Put(..) | ClientRequest::Delete(_), 409) => return Ok(()),
                (ClientRequest::Get(_) | ClientRequest::List(..), 404) if no_bucket => {
                    Some(NameStep::NoSuchBucket)
                }
                (ClientRequest::Get(key), 404) => Some(NameStep::Read(key.clone(), None)),
                (ClientRequest::Get(key), 200) if response.complete => {
                    let hash = *blake3::hash(&response.body).as_bytes();
                    let Some(number) = self.contents.get(&hash) else {
                        return Err(format!("{s3_op:?} gave what nobody wrote"));
                    };
                    Some(NameStep::Read(key.clone(), Some(*number)))
                }
                (ClientRequest::Get(_), 200) if pending.may_break || pending.may_get_503 => {
                    return Ok(());
                }
                (ClientRequest::List(..), 200) => {
                    let keys = xml_texts(&text, "Key").into_iter().map(str::to_owned);
                    Some(NameStep::List(keys.collect()))
                }
                _ => return unexpected(),
            },
            _ => return unexpected(),
        };
        let ended = self.tick();
        let recorded = self.timelines.get_mut(name).expect("it was asked");
        let may_be_stale = self.has_stale_reads && learned.is_some();
        let step = learned.unwrap_or_else(|| recorded[*index].step.clone());
        let acknowledged =
            self.is_converged || !(may_be_stale || may_see_older_bucket(&step, recorded));
        recorded[*index] =
            NameOperation { step, began: recorded[*index].began, ended: Some(ended), acknowledged };
        Ok(())
    }

    pub fn list_final_reads(&self) -> Vec<ClientRequest> {
        let names = self.timelines.keys();
        let inside = KEYS.iter().map(|key| ClientRequest::Get((*key).to_owned()));
        let inside: Vec<ClientRequest> = inside.chain([ClientRequest::List(100, None)]).collect();
        let of = |name: &String| {
            let name = name.clone();
            inside
                .iter()
                .map(move |s3_op| ClientRequest::InBucket(name.clone(), Box::new(s3_op.clone())))
        };
        names.flat_map(of).collect()
    }

    /// Requests that have not taken effect by now never will.
    pub fn mark_converged(&mut self) {
        self.is_converged = true;
        let now = self.tick();
        for recorded in self.timelines.values_mut().flatten() {
            recorded.ended = recorded.ended.or(Some(now));
        }
    }

    /// Hosts may lack changes again, until the cluster has converged.
    pub fn mark_diverged(&mut self) {
        self.is_converged = false;
    }

    /// All answers that are impossible in any order of the requests.
    pub fn find_violations(&self) -> Vec<String> {
        let found = self
            .timelines
            .iter()
            .map(|(name, recorded)| bucket_timeline::find_order(name, recorded));
        found.filter_map(Result::err).collect()
    }
}

/// Whether this may be the answer of a node that was disconnected while the bucket was deleted and
/// another one created with its name. Until the node gets those changes, it finds nothing under the
/// key.
fn may_see_older_bucket(step: &NameStep, recorded: &[NameOperation]) -> bool {
    let finds_nothing = match step {
        NameStep::DeleteObject(_) | NameStep::Read(_, None) => true,
        NameStep::List(keys) => keys.is_empty(),
        NameStep::CreateBucket
        | NameStep::DeleteBucket
        | NameStep::Put(..)
        | NameStep::Read(_, Some(_))
        | NameStep::NoSuchBucket => false,
    };
    finds_nothing && recorded.iter().any(|recorded| recorded.step == NameStep::DeleteBucket)
}

fn bucket_name(number: u64) -> String {
    format!("founded-{number}")
}

impl std::fmt::Debug for BucketClients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: BTreeSet<&String> = self.timelines.keys().collect();
        write!(f, "Founders of {names:?}")
    }
}
