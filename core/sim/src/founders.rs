//! Clients that create and delete buckets and write objects into them. If two clients create a bucket with the same
//! name, one of them wins. The deletion of a bucket must not delete acknowledged objects: see [`name_history`].

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    client::{ClientRequest, Content, texts},
    host::Received,
    linearizability::Tick,
    name_history::{self, NameOperation, Step},
    rng::Rng,
};

/// The number of names in use at a time.
const NAMES: u64 = 2;

/// The number of requests for a name before another one replaces it. It is small enough for the search for an order.
const REQUESTS: usize = 24;

const KEYS: [&str; 2] = ["a", "b"];

/// The first content number, far above those of the other clients.
const CONTENTS: u64 = 1 << 40;

struct Pending {
    client: u64,
    name: String,
    ask: ClientRequest,
    /// The index among the requests for this name.
    at: usize,
    disturbed: bool,
    hindered: bool,
}

/// The clients, and the history of each bucket name.
pub struct Founders {
    rng: Rng,
    /// The maximum length of an object.
    len_max: u64,
    now: Tick,
    /// The names in use, by their number.
    current: Vec<u64>,
    asked: BTreeMap<String, Vec<NameOperation>>,
    pending: BTreeMap<u64, Pending>,
    contents: BTreeMap<[u8; 32], u64>,
    /// All nodes have all writes.
    settled: bool,
}

impl Founders {
    pub fn new(rng: Rng, len_max: u64) -> Self {
        Self {
            rng,
            len_max,
            now: 0,
            current: (0..NAMES).collect(),
            asked: BTreeMap::new(),
            pending: BTreeMap::new(),
            contents: BTreeMap::new(),
            settled: false,
        }
    }

    fn tick(&mut self) -> Tick {
        self.now += 1;
        self.now
    }

    /// The number of requests without an answer.
    pub fn waiting(&self) -> usize {
        self.pending.len()
    }

    /// An aborted response to this request is no error.
    pub fn may_leave(&mut self, request: u64) {
        if let Some(pending) = self.pending.get_mut(&request) {
            pending.disturbed = true;
        }
    }

    pub fn ask(&mut self) -> ClientRequest {
        let place = self.rng.index(self.current.len());
        let is_spent = |asked: &Vec<NameOperation>| asked.len() >= REQUESTS;
        if self.asked.get(&name(self.current[place])).is_some_and(is_spent) {
            self.current[place] += NAMES;
        }
        let name = name(self.current[place]);
        let key = self.rng.pick(&KEYS).to_owned();
        let inside = match self.rng.below(16) {
            0..3 => return ClientRequest::CreateBucket(name),
            3..5 => return ClientRequest::DeleteBucket(name),
            5..9 => ClientRequest::Put(key, self.content()),
            9..11 => ClientRequest::Get(key),
            11 | 12 => ClientRequest::List(100, None),
            _ => ClientRequest::Delete(key),
        };
        ClientRequest::In(name, Box::new(inside))
    }

    fn content(&mut self) -> Content {
        let number = CONTENTS + self.contents.len() as u64;
        // Long enough to be unique.
        let len = 32 + usize::try_from(self.rng.below(self.len_max)).unwrap_or(0);
        // Contents with even numbers do not compress.
        let content = Content { number: 2 * number, len };
        self.contents.insert(*blake3::hash(&content.bytes()).as_bytes(), content.number);
        content
    }

    pub fn sent(&mut self, request: u64, client: u64, ask: ClientRequest, hindered: bool) {
        let began = self.tick();
        let (name, step) = match &ask {
            ClientRequest::CreateBucket(name) => (name, Step::Create),
            ClientRequest::DeleteBucket(name) => (name, Step::Delete),
            ClientRequest::In(name, inside) => {
                let step = if let ClientRequest::Put(key, content) = &**inside {
                    Step::Put(key.clone(), content.number)
                } else if let ClientRequest::Delete(key) = &**inside {
                    Step::Remove(key.clone())
                } else {
                    // The answer determines the step.
                    Step::Absent
                };
                (name, step)
            }
            other @ (ClientRequest::Put(..)
            | ClientRequest::PutNew(..)
            | ClientRequest::PutTagged(..)
            | ClientRequest::Tag(..)
            | ClientRequest::Untag(_)
            | ClientRequest::Tags(_)
            | ClientRequest::Enable
            | ClientRequest::Version(..)
            | ClientRequest::DeleteVersion(..)
            | ClientRequest::EnableLock
            | ClientRequest::Configure(..)
            | ClientRequest::PutChecked(_)
            | ClientRequest::Report
            | ClientRequest::Hold(..)
            | ClientRequest::Increment(_)
            | ClientRequest::ReadCounter
            | ClientRequest::Versions
            | ClientRequest::Get(_)
            | ClientRequest::Head(_)
            | ClientRequest::Range(..)
            | ClientRequest::Delete(_)
            | ClientRequest::DeleteAll(_)
            | ClientRequest::Copy(..)
            | ClientRequest::PartCopy(..)
            | ClientRequest::List(..)
            | ClientRequest::Page(..)
            | ClientRequest::Create(_)
            | ClientRequest::Part(..)
            | ClientRequest::Complete(..)
            | ClientRequest::Abort(..)
            | ClientRequest::Uploads
            | ClientRequest::Join(..)) => unreachable!("they do not ask for {other:?}"),
        };
        let name = name.clone();
        let asked = self.asked.entry(name.clone()).or_default();
        asked.push(NameOperation { step, began, ended: None, sure: false });
        let at = asked.len() - 1;
        let pending = Pending { client, name, ask, at, disturbed: false, hindered };
        self.pending.insert(request, pending);
    }

    /// Handles the answer to a request, or its broken connection. Returns the client, and the error in the answer, if
    /// any.
    pub fn answered(
        &mut self,
        request: u64,
        received: &Option<Received>,
    ) -> Option<(u64, Result<(), String>)> {
        let pending = self.pending.remove(&request)?;
        let told = match received {
            Some(received) => self.told(&pending, received),
            None if pending.disturbed => Ok(()),
            None => Err(format!("{:?} was never answered", pending.ask)),
        };
        Some((pending.client, told))
    }

    fn told(&mut self, pending: &Pending, received: &Received) -> Result<(), String> {
        let Pending { name, ask, at, .. } = pending;
        let status = received.head.status;
        let text = String::from_utf8_lossy(&received.body).into_owned();
        let unexpected = || Err(format!("{ask:?} was answered {status}: {text}"));
        if status >= 500 {
            let excused = pending.disturbed || (status == 503 && pending.hindered);
            return if excused { Ok(()) } else { unexpected() };
        }
        let no_bucket = status == 404 && text.contains("<Code>NoSuchBucket</Code>");
        let learned = match (ask, status) {
            (ClientRequest::CreateBucket(_), 200) | (ClientRequest::DeleteBucket(_), 204) => None,
            (ClientRequest::CreateBucket(_) | ClientRequest::DeleteBucket(_), 409) => return Ok(()),
            // An earlier attempt of the same request may have deleted it.
            (ClientRequest::DeleteBucket(_), 404) if no_bucket => return Ok(()),
            (ClientRequest::In(_, inside), _) => match (&**inside, status) {
                (ClientRequest::Put(..), 200) | (ClientRequest::Delete(_), 204) => None,
                (ClientRequest::Put(..) | ClientRequest::Delete(_), 404) if no_bucket => {
                    return Ok(());
                }
                // A deletion of the bucket in progress prevents these.
                (ClientRequest::Put(..) | ClientRequest::Delete(_), 409) => return Ok(()),
                (ClientRequest::Get(_) | ClientRequest::List(..), 404) if no_bucket => {
                    Some(Step::Absent)
                }
                (ClientRequest::Get(key), 404) => Some(Step::Read(key.clone(), None)),
                (ClientRequest::Get(key), 200) if received.complete => {
                    let hash = *blake3::hash(&received.body).as_bytes();
                    let Some(number) = self.contents.get(&hash) else {
                        return Err(format!("{ask:?} gave what nobody wrote"));
                    };
                    Some(Step::Read(key.clone(), Some(*number)))
                }
                (ClientRequest::Get(_), 200) if pending.disturbed || pending.hindered => {
                    return Ok(());
                }
                (ClientRequest::List(..), 200) => {
                    let keys = texts(&text, "Key").into_iter().map(str::to_owned);
                    Some(Step::List(keys.collect()))
                }
                _ => return unexpected(),
            },
            _ => return unexpected(),
        };
        let ended = self.tick();
        let asked = self.asked.get_mut(name).expect("it was asked");
        let step = learned.unwrap_or_else(|| asked[*at].step.clone());
        let sure = self.settled || !may_be_of_an_earlier_bucket(&step, asked);
        asked[*at] = NameOperation { step, began: asked[*at].began, ended: Some(ended), sure };
        Ok(())
    }

    pub fn looks(&self) -> Vec<ClientRequest> {
        let names = self.asked.keys();
        let inside = KEYS.iter().map(|key| ClientRequest::Get((*key).to_owned()));
        let inside: Vec<ClientRequest> = inside.chain([ClientRequest::List(100, None)]).collect();
        let of = |name: &String| {
            let name = name.clone();
            inside.iter().map(move |ask| ClientRequest::In(name.clone(), Box::new(ask.clone())))
        };
        names.flat_map(of).collect()
    }

    /// Requests that have not taken effect by now never will.
    pub fn settled(&mut self) {
        self.settled = true;
        let now = self.tick();
        for asked in self.asked.values_mut().flatten() {
            asked.ended = asked.ended.or(Some(now));
        }
    }

    /// Hosts may lack changes again, until the cluster has converged.
    pub fn unsettle(&mut self) {
        self.settled = false;
    }

    /// All answers that are impossible in any order of the requests.
    pub fn wrong(&self) -> Vec<String> {
        let found = self.asked.iter().map(|(name, asked)| name_history::find(name, asked));
        found.filter_map(Result::err).collect()
    }
}

/// Whether this may be the answer of a node that was disconnected while the bucket was deleted and another one created
/// with its name. Until the node gets those changes, it finds nothing under the key.
fn may_be_of_an_earlier_bucket(step: &Step, asked: &[NameOperation]) -> bool {
    let finds_nothing = match step {
        Step::Remove(_) | Step::Read(_, None) => true,
        Step::List(keys) => keys.is_empty(),
        Step::Create | Step::Delete | Step::Put(..) | Step::Read(_, Some(_)) | Step::Absent => {
            false
        }
    };
    finds_nothing && asked.iter().any(|asked| asked.step == Step::Delete)
}

fn name(number: u64) -> String {
    format!("founded-{number}")
}

impl std::fmt::Debug for Founders {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: BTreeSet<&String> = self.asked.keys().collect();
        write!(f, "Founders of {names:?}")
    }
}
