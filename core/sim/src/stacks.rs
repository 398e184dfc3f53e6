//! Keys whose current versions clients delete by ID, beside conditional and plain writes.
//!
//! The model of such a key is a stack of versions, in the order of their IDs. Each answer shows the
//! top of the stack at some moment of its request. So there must be a version that fits the answer,
//! that may exist during the request, and that no other version covers throughout. A request
//! without an answer may take effect at any later time.
//!
//! In the mode `degraded`, a read may miss a write, so only the final state of these keys is
//! checked.

use std::collections::BTreeMap;

use crate::{
    client::{ClientRequest, TestContent},
    linearizability::Tick,
    rng::Rng,
};

/// The prefix of the keys. No other model knows them.
pub const PREFIX: &str = "stack/";

const KEYS: [&str; 2] = ["stack/a", "stack/b"];

/// The ID of a null version, and of an object without versioning.
pub const NULL: &str = "null";

/// The end of a request that may still take effect.
const NEVER: Tick = Tick::MAX;

/// A request that adds a version or a delete marker.
#[derive(Clone, Debug)]
struct Push {
    /// `None` for a delete marker.
    content: Option<TestContent>,
    is_conditional: bool,
    began: Tick,
    /// The time of its acknowledgement.
    ended: Tick,
    /// The acknowledged ID.
    id: Option<String>,
    /// Whether it is ordered after the writes that were acknowledged before it. Not so in the mode
    /// `degraded`.
    is_ordered: bool,
}

impl Push {
    /// The acknowledged ID, unless it is that of a null version. Only these IDs have an order.
    fn ordered_id(&self) -> Option<&str> {
        self.id.as_deref().filter(|id| *id != NULL)
    }
}

/// A request that deletes a version by its ID.
#[derive(Clone, Debug)]
struct Removal {
    id: String,
    began: Tick,
    /// The time of its acknowledgement.
    ended: Tick,
}

/// What an answer says about the top of the stack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Top {
    /// The object that this request has written, with its ID if the answer has one.
    Written(u64, Option<String>),
    /// The delete marker with this ID.
    Marker(String),
    /// Any delete marker, or nothing.
    Absent,
    /// Any object.
    Present,
    Content(TestContent),
    OtherContent(TestContent),
}

#[derive(Clone, Debug)]
struct Sighting {
    top: Top,
    began: Tick,
    ended: Tick,
    /// The conditional write that has succeeded on this top.
    successor: Option<u64>,
}

#[derive(Debug, Default)]
struct Stack {
    /// By request. Refused writes are removed.
    pushes: BTreeMap<u64, Push>,
    removals: BTreeMap<u64, Removal>,
    sightings: Vec<Sighting>,
    /// The IDs and contents that the clients assume, the current version last. All share them, so
    /// they race.
    assumed: Vec<(String, Option<TestContent>)>,
}

#[derive(Debug, Default)]
pub struct StackModel {
    stacks: BTreeMap<String, Stack>,
    /// Whether a write may make a null version, which replaces the earlier one.
    has_null_versions: bool,
}

/// The key of a request, if it belongs to this model.
pub fn find_key(s3_op: &ClientRequest) -> Option<&str> {
    let (ClientRequest::Put(key, _)
    | ClientRequest::PutIfAbsent(key, _)
    | ClientRequest::PutIfMatch(key, ..)
    | ClientRequest::Delete(key)
    | ClientRequest::DeleteVersion(key, _)
    | ClientRequest::Get(key)) = s3_op
    else {
        return None;
    };
    Some(key.as_str()).filter(|key| key.starts_with(PREFIX))
}

/// The bytes that a request of this model uploads.
pub fn find_content(s3_op: &ClientRequest) -> Option<TestContent> {
    let (ClientRequest::Put(_, content)
    | ClientRequest::PutIfAbsent(_, content)
    | ClientRequest::PutIfMatch(_, content, _)) = s3_op
    else {
        return None;
    };
    Some(*content)
}

impl StackModel {
    pub fn new(has_null_versions: bool) -> Self {
        Self { stacks: BTreeMap::new(), has_null_versions }
    }

    /// Deletions are about as frequent as successful writes, so a stack stays low, and is sometimes
    /// empty. No other write may have `content`.
    pub fn choose_request(&mut self, rng: &mut Rng, content: TestContent) -> ClientRequest {
        let key = rng.pick(&KEYS).to_owned();
        let assumed = &self.stacks.entry(key.clone()).or_default().assumed;
        let mut newest = assumed.iter().rev().cloned();
        match (rng.below(20), newest.next(), newest.next()) {
            (0..4, Some((id, _)), _) | (4, _, Some((id, _))) => {
                ClientRequest::DeleteVersion(key, id)
            }
            (5..10, Some((_, Some(base))), _) => ClientRequest::PutIfMatch(key, content, base),
            (5..11, ..) => ClientRequest::PutIfAbsent(key, content),
            (11, ..) => ClientRequest::Put(key, content),
            (12, ..) => ClientRequest::Delete(key),
            _ => ClientRequest::Get(key),
        }
    }

    pub fn list_final_reads(&self) -> impl Iterator<Item = ClientRequest> {
        self.stacks.keys().cloned().map(ClientRequest::Get)
    }

    pub fn record_request(&mut self, request: u64, key: &str, s3_op: &ClientRequest, began: Tick) {
        let stack = self.stacks.entry(key.to_owned()).or_default();
        if let ClientRequest::DeleteVersion(_, id) = s3_op {
            stack.removals.insert(request, Removal { id: id.clone(), began, ended: NEVER });
        } else if s3_op.is_write() {
            let push = Push {
                content: find_content(s3_op),
                is_conditional: !matches!(s3_op, ClientRequest::Put(..) | ClientRequest::Delete(_)),
                began,
                ended: NEVER,
                id: None,
                is_ordered: false,
            };
            stack.pushes.insert(request, push);
        }
    }

    /// Records an acknowledged version or delete marker.
    pub fn record_push(&mut self, request: u64, key: &str, id: &str, is_ordered: bool, now: Tick) {
        let stack = self.stacks.entry(key.to_owned()).or_default();
        let push = stack.pushes.get_mut(&request).expect("it has begun");
        *push = Push { ended: now, id: Some(id.to_owned()), is_ordered, ..*push };
        let content = push.content;
        stack.assume_current(id, content);
    }

    /// Records a write whose condition has failed. No answer may show it.
    pub fn record_refusal(&mut self, request: u64, key: &str) {
        self.stacks.entry(key.to_owned()).or_default().pushes.remove(&request);
    }

    /// Records an acknowledged deletion by ID. `is_lasting` is false if its version may stay.
    pub fn record_removal(&mut self, request: u64, key: &str, is_lasting: bool, now: Tick) {
        let stack = self.stacks.entry(key.to_owned()).or_default();
        let removal = stack.removals.get_mut(&request).expect("it has begun");
        stack.assumed.retain(|(id, _)| *id != removal.id);
        if is_lasting {
            removal.ended = now;
        }
    }

    /// Lets the clients learn from a read, also about versions that nobody has acknowledged.
    pub fn assume_top(&mut self, key: &str, top: &Top) {
        let stack = self.stacks.entry(key.to_owned()).or_default();
        if let Top::Written(request, id) = top {
            let content = stack.pushes.get(request).and_then(|push| push.content);
            stack.assume_current(id.as_deref().unwrap_or(NULL), content);
        } else if let Top::Marker(id) = top {
            stack.assume_current(id, None);
        }
    }

    /// Records what a request has seen between two times. A conditional write that has succeeded is
    /// the `successor`.
    pub fn record_sighting(
        &mut self,
        key: &str,
        top: Top,
        (began, ended): (Tick, Tick),
        successor: Option<u64>,
    ) {
        let sighting = Sighting { top, began, ended, successor };
        self.stacks.entry(key.to_owned()).or_default().sightings.push(sighting);
    }

    /// The first impossible answer of each key.
    pub fn find_violations(&self) -> impl Iterator<Item = String> {
        self.stacks.iter().filter_map(|(key, stack)| {
            let check = StackCheck { stack, has_null_versions: self.has_null_versions };
            let wrong = stack.sightings.iter().find(|sighting| !check.is_possible(sighting))?;
            Some(format!("{key}: {wrong:?} is impossible, after {}", stack.describe_context(wrong)))
        })
    }
}

impl Stack {
    fn assume_current(&mut self, id: &str, content: Option<TestContent>) {
        self.assumed.retain(|(other, _)| other != id);
        self.assumed.push((id.to_owned(), content));
    }

    /// The last writes and deletions that began before the end of a sighting.
    fn describe_context(&self, sighting: &Sighting) -> String {
        const REQUESTS_MAX: usize = 14;
        let pushes = self.pushes.iter().map(|(number, it)| (it.began, format!("{number} {it:?}")));
        let removals = self.removals.values().map(|it| (it.began, format!("{it:?}")));
        let requests: BTreeMap<Tick, String> = pushes.chain(removals).collect();
        let mut last: Vec<&str> =
            requests.range(..sighting.ended).rev().take(REQUESTS_MAX).map(|it| &**it.1).collect();
        last.reverse();
        last.join("; ").replace(&NEVER.to_string(), "?")
    }
}

/// A version that may be the top.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    push: &'a Push,
    /// The ID that the answer names, or else the acknowledged one. They differ if the write has
    /// needed a second attempt.
    id: Option<&'a str>,
}

struct StackCheck<'a> {
    stack: &'a Stack,
    has_null_versions: bool,
}

impl StackCheck<'_> {
    fn is_possible(&self, sighting: &Sighting) -> bool {
        let pushes = &self.stack.pushes;
        let covers = pushes.iter().filter(|(number, _)| Some(**number) != sighting.successor);
        let covers = covers.map(|(_, push)| push);
        let covers: Vec<&Push> = covers.filter(|push| self.surely_exists(push, sighting)).collect();
        if sighting.top == Top::Absent && covers.is_empty() {
            return true;
        }
        let others = pushes.iter().filter(|(number, _)| Some(**number) != sighting.successor);
        let mut candidates = others.filter_map(|(number, push)| match_top(sighting, *number, push));
        candidates.any(|candidate| {
            self.may_exist(candidate, sighting)
                && !covers.iter().any(|cover| is_above(cover, candidate))
        })
    }

    /// Whether this version exists at the moment of the sighting, whenever that is.
    fn surely_exists(&self, push: &Push, sighting: &Sighting) -> bool {
        if push.ended < sighting.began {
            return !self.may_be_gone(push, sighting.ended);
        }
        // Of two concurrent conditional writes, the one with the later ID has found the other.
        let Some(successor) = sighting.successor.map(|number| &self.stack.pushes[&number]) else {
            return false;
        };
        let both_ended = push.ended.max(successor.ended);
        push.is_conditional
            && push.ordered_id().is_some()
            && push.ordered_id() < successor.ordered_id()
            && !self.may_be_gone(push, both_ended)
            && !self.may_be_gone(successor, both_ended)
    }

    /// Whether a request that began before `until` may have removed this acknowledged version.
    fn may_be_gone(&self, push: &Push, until: Tick) -> bool {
        let Stack { pushes, removals, .. } = self.stack;
        let overlaps = |began: Tick, ended: Tick| began < until && ended > push.began;
        let deletes =
            |it: &Removal| Some(&it.id) == push.id.as_ref() && overlaps(it.began, it.ended);
        let replaces = |it: &Push| {
            it.began != push.began && it.ordered_id().is_none() && overlaps(it.began, it.ended)
        };
        let is_null = self.has_null_versions && push.ordered_id().is_none();
        removals.values().any(deletes) || (is_null && pushes.values().any(replaces))
    }

    fn may_exist(&self, Candidate { push, id }: Candidate<'_>, sighting: &Sighting) -> bool {
        let is_first_attempt = push.ordered_id().is_some() && id != push.id.as_deref();
        let deletes = |removal: &Removal| {
            // The deletion of the null version names no particular one.
            Some(&*removal.id) == id
                && removal.ended < sighting.began
                && (removal.id != NULL || push.ended < removal.began)
        };
        let replaces = |it: &Push| {
            let are_null = id == Some(NULL) && it.id.as_deref() == Some(NULL);
            are_null && it.is_ordered && push.ended < it.began && it.ended < sighting.began
        };
        let is_superseded = is_first_attempt && push.ended < sighting.began;
        push.began < sighting.ended
            && !is_superseded
            && !self.stack.removals.values().any(deletes)
            && !self.stack.pushes.values().any(replaces)
    }
}

/// The version of this write, if it fits the answer.
fn match_top<'a>(sighting: &'a Sighting, request: u64, push: &'a Push) -> Option<Candidate<'a>> {
    let (fits, named) = match &sighting.top {
        Top::Written(origin, id) => (*origin == request, id.as_deref()),
        Top::Marker(id) => (push.content.is_none(), Some(id.as_str())),
        Top::Absent => (push.content.is_none(), None),
        Top::Present => (push.content.is_some(), None),
        Top::Content(content) => (push.content == Some(*content), None),
        Top::OtherContent(content) => (push.content.is_some_and(|it| it != *content), None),
    };
    let id = named.filter(|id| *id != NULL).or(push.id.as_deref());
    fits.then_some(Candidate { push, id })
}

/// The order of the IDs must agree with time. If it does not, each of two versions is above the
/// other.
fn is_above(cover: &Push, Candidate { push, id }: Candidate<'_>) -> bool {
    let id = id.filter(|id| *id != NULL);
    let has_later_id = id.is_some() && cover.ordered_id() > id;
    has_later_id || (cover.is_ordered && push.ended < cover.began)
}

#[cfg(test)]
mod tests;
