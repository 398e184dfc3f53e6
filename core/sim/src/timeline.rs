//! The operations on each key, and their possible answers: a model for [`linearizability`].
//!
//! Every object records which request uploaded its bytes, and which one wrote it last (see
//! [`client`](crate::client)). So a read identifies the write that it has seen.

use std::collections::{BTreeMap, BTreeSet};

pub use crate::linearizability::Tick;
use crate::{
    linearizability::{self, Model, Operation, Violation},
    tags::{TagTimeline, TagValue},
};

/// The writes that an answer shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeenWrites {
    pub origin: u64,
    /// The request that wrote the object: the same one, or a copy's.
    pub writer: u64,
}

/// What a listing shows of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListingEntry {
    Absent,
    /// It exists, with an unknown length.
    Present,
    ExactLen(usize),
    LenAtMost(usize),
}

/// Stands for all requests whose bytes no client has read. Their length is unknown.
const UNREAD_WRITE: u64 = u64::MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyStep {
    /// This request writes new bytes of this length.
    Put(u64, usize),
    /// The same, if the object does not exist.
    PutIfAbsent(u64, usize),
    Copy {
        request: u64,
        /// The source key.
        from: String,
        /// The request that uploaded the bytes, and their length, once a read has shown them.
        bytes: Option<(u64, usize)>,
    },
    /// This request copies the object onto itself, which keeps the bytes.
    SelfCopy(u64),
    Delete,
    /// A read has returned this.
    Read(Option<SeenWrites>),
    /// A copy has read this key as its source, and found the bytes that this request uploaded.
    CopySource(u64),
    /// A conditional write has found the object.
    Exists,
    /// A listing, or an answer without the object's headers, has shown this.
    List(ListingEntry),
}

/// The contents of a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ObjectState {
    /// The request that uploaded the bytes, and their length; `None` after a copy that no client
    /// has read.
    bytes: Option<(u64, usize)>,
    writer: u64,
}

/// The [`Model`] of a key.
struct KeyModel;

impl Model for KeyModel {
    type State = Option<ObjectState>;
    type Step = KeyStep;

    fn apply(
        operation: &Operation<KeyStep>,
        state: &Option<ObjectState>,
    ) -> Option<Option<ObjectState>> {
        let is_right = match &operation.step {
            KeyStep::Put(..) | KeyStep::Copy { .. } | KeyStep::Delete => {
                return state_after_write(&operation.step);
            }
            KeyStep::PutIfAbsent(..) => {
                return if state.is_none() { state_after_write(&operation.step) } else { None };
            }
            KeyStep::Exists => state.is_some(),
            KeyStep::SelfCopy(request) => {
                let object = state.clone()?;
                return Some(Some(ObjectState { writer: *request, ..object }));
            }
            KeyStep::Read(seen) => match (seen, state) {
                (None, None) => true,
                (Some(seen), Some(object)) => {
                    object.writer == seen.writer && has_bytes_of(object, seen.origin)
                }
                (None, Some(_)) | (Some(_), None) => false,
            },
            KeyStep::CopySource(bytes) => {
                state.as_ref().is_some_and(|object| has_bytes_of(object, *bytes))
            }
            KeyStep::List(listed) => {
                let known = |(request, len)| (request != UNREAD_WRITE).then_some(len);
                let len = state.as_ref().map(|object| object.bytes.and_then(known));
                match (listed, len) {
                    (ListingEntry::Absent, len) => len.is_none(),
                    (_, None) => false,
                    (ListingEntry::Present, _) | (_, Some(None)) => true,
                    (ListingEntry::ExactLen(listed), Some(Some(len))) => *listed == len,
                    (ListingEntry::LenAtMost(most), Some(Some(len))) => len <= *most,
                }
            }
        };
        is_right.then(|| state.clone())
    }

    fn is_read(step: &KeyStep) -> bool {
        match step {
            KeyStep::Put(..)
            | KeyStep::PutIfAbsent(..)
            | KeyStep::Copy { .. }
            | KeyStep::SelfCopy(_)
            | KeyStep::Delete => false,
            KeyStep::Read(_) | KeyStep::CopySource(_) | KeyStep::Exists | KeyStep::List(_) => true,
        }
    }

    fn hides(later: &KeyStep, earlier: &KeyStep) -> bool {
        match later {
            KeyStep::Put(..) | KeyStep::Copy { .. } | KeyStep::Delete => true,
            KeyStep::SelfCopy(_) => matches!(earlier, KeyStep::SelfCopy(_)),
            KeyStep::PutIfAbsent(..)
            | KeyStep::Read(_)
            | KeyStep::CopySource(_)
            | KeyStep::Exists
            | KeyStep::List(_) => false,
        }
    }

    fn depends_on(read: &KeyStep, write: &KeyStep) -> bool {
        let (bytes, written) = match read {
            KeyStep::Read(Some(seen)) => (seen.origin, Some(seen.writer)),
            KeyStep::CopySource(bytes) => (*bytes, None),
            KeyStep::Read(None) | KeyStep::PutIfAbsent(..) => return *write == KeyStep::Delete,
            KeyStep::Exists => {
                return state_after_write(write).is_some_and(|state| state.is_some());
            }
            // Listings that may show a concurrent write are not checked.
            KeyStep::List(_)
            | KeyStep::Put(..)
            | KeyStep::Copy { .. }
            | KeyStep::SelfCopy(_)
            | KeyStep::Delete => {
                return false;
            }
        };
        match write {
            KeyStep::Put(request, _) | KeyStep::PutIfAbsent(request, _) => *request == bytes,
            KeyStep::Copy { request, bytes: copied, .. } => {
                Some(*request) == written || copied.is_none_or(|(copied, _)| copied == bytes)
            }
            KeyStep::SelfCopy(request) => Some(*request) == written,
            KeyStep::Delete
            | KeyStep::Read(_)
            | KeyStep::CopySource(_)
            | KeyStep::Exists
            | KeyStep::List(_) => false,
        }
    }
}

fn has_bytes_of(object: &ObjectState, bytes: u64) -> bool {
    object.bytes.is_none_or(|(origin, _)| origin == bytes)
}

/// The state after a write, as far as it does not depend on the state before.
fn state_after_write(step: &KeyStep) -> Option<Option<ObjectState>> {
    match step {
        KeyStep::Put(request, len) | KeyStep::PutIfAbsent(request, len) => {
            Some(Some(ObjectState { bytes: Some((*request, *len)), writer: *request }))
        }
        KeyStep::Copy { request, bytes, .. } => {
            Some(Some(ObjectState { bytes: *bytes, writer: *request }))
        }
        KeyStep::SelfCopy(request) => Some(Some(ObjectState { bytes: None, writer: *request })),
        KeyStep::Delete => Some(None),
        KeyStep::Read(_) | KeyStep::CopySource(_) | KeyStep::Exists | KeyStep::List(_) => None,
    }
}

/// Identifies a write, to match its answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteId(String, usize);

#[derive(Debug, Default)]
pub struct KeyTimeline {
    keys: BTreeMap<String, Vec<Operation<KeyStep>>>,
    pub tags: TagTimeline,
    now: Tick,
    /// With an even number of copies, a read may show a write that is not acknowledged, and the
    /// next read may miss it.
    pub reads_may_flicker: bool,
    /// Reads may miss writes, because the mode is `degraded`.
    pub degraded: bool,
    /// The start times of reads, including copies, to which `flickers` applies.
    flickering_reads: BTreeSet<Tick>,
    /// The start times of copies that may have missed writes to their source.
    stale_copies: BTreeSet<Tick>,
}

impl KeyTimeline {
    /// Advances the time by one.
    pub fn tick(&mut self) -> Tick {
        self.now += 1;
        self.now
    }

    /// Records the start of a write.
    pub fn begin_write(&mut self, key: &str, step: KeyStep) -> WriteId {
        let began = self.tick();
        if matches!(step, KeyStep::Copy { .. } | KeyStep::SelfCopy(_)) {
            self.flickering_reads.extend(self.reads_may_flicker.then_some(began));
            self.stale_copies.extend(self.degraded.then_some(began));
        }
        let operations = self.keys.entry(key.to_owned()).or_default();
        operations.push(Operation { step, began, ended: None, acknowledged: false });
        WriteId(key.to_owned(), operations.len() - 1)
    }

    fn end_write(
        &mut self,
        WriteId(key, at): &WriteId,
        acknowledged: bool,
    ) -> &mut Operation<KeyStep> {
        let now = self.tick();
        let operation = &mut self.keys.get_mut(key).expect("it has begun")[*at];
        operation.ended = Some(now);
        operation.acknowledged = acknowledged;
        operation
    }

    /// Records a successful answer.
    pub fn record_success(&mut self, write: &WriteId) {
        let operation = self.end_write(write, true);
        let began = operation.began;
        let relabels = matches!(operation.step, KeyStep::SelfCopy(_));
        if relabels && self.stale_copies.contains(&began) {
            // A write that the copy had missed has replaced it.
            self.end_write(write, false);
        }
    }

    /// Records a refused write, which has changed nothing.
    pub fn record_refusal(&mut self, write: &WriteId) {
        // The checker ignores unacknowledged reads, so this cancels the operation.
        self.end_write(write, false).step = KeyStep::Read(None);
    }

    /// Records a read from `began` until now.
    pub fn record_read(&mut self, key: &str, began: Tick, step: KeyStep) {
        let ended = Some(self.tick());
        if self.degraded {
            return;
        }
        self.flickering_reads.extend(self.reads_may_flicker.then_some(began));
        let operation = Operation { step, began, ended, acknowledged: true };
        self.keys.entry(key.to_owned()).or_default().push(operation);
    }

    /// Records a read of tags from `began` until now.
    pub fn record_tag_read(&mut self, key: &str, began: Tick, tag: TagValue) {
        let now = self.tick();
        // Before the replicas have converged, such reads may show a change that the next one
        // misses.
        if !self.degraded && !self.reads_may_flicker {
            self.tags.record_read(key, began, tag, now);
        }
    }

    /// Records that all processes have ended, or that no operations are left in flight. Writes that
    /// have not taken effect by now never will.
    pub fn record_crash(&mut self) {
        let now = self.tick();
        for operation in self.keys.values_mut().flatten() {
            // A later conditional write may complete one whose process has ended.
            if !matches!(operation.step, KeyStep::PutIfAbsent(..)) {
                operation.ended = operation.ended.or(Some(now));
            }
        }
        self.tags.record_crash(now);
    }

    /// Records that all replicas are equal. Like [`KeyTimeline::record_crash`], and from now on
    /// reads are stable.
    pub fn mark_converged(&mut self) {
        self.record_crash();
        self.reads_may_flicker = false;
        self.degraded = false;
    }

    /// All keys ever used.
    pub fn keys(&self) -> Vec<String> {
        self.keys.keys().cloned().collect()
    }

    /// All violations of linearizability.
    pub fn find_violations(&self) -> Vec<String> {
        let mut keys = self.keys.clone();
        let mut errors = resolve_copies(&mut keys, &self.stale_copies);
        errors.extend(self.tags.find_violations());
        for operations in keys.values_mut() {
            self.drop_flickering_reads(operations);
        }
        merge_unread_writes(&mut keys);
        for (key, operations) in keys {
            errors.extend(linearizability::check::<KeyModel>(&operations, None).err().map(
                |violation| {
                    let (at, error) = match violation {
                        Violation::Impossible(at) => (at, "is impossible in any order"),
                        Violation::TooManyOverlaps(at) => {
                            (at, "overlaps with too much to look for an order")
                        }
                    };
                    let what = linearizability::describe_operation(&operations[at]);
                    format!(
                        "{key}: {what} {error}, after {}",
                        describe_context(&operations, at).join("; ")
                    )
                },
            ));
        }
        errors
    }

    /// Removes reads that show a concurrent write, because the next read may miss it.
    fn drop_flickering_reads(&self, operations: &mut Vec<Operation<KeyStep>>) {
        let all = operations.clone();
        operations.retain(|operation| {
            let flickers = match operation.step {
                KeyStep::List(_) => true,
                KeyStep::Read(_) | KeyStep::CopySource(_) | KeyStep::Exists => {
                    self.flickering_reads.contains(&operation.began)
                }
                KeyStep::Put(..)
                | KeyStep::PutIfAbsent(..)
                | KeyStep::Copy { .. }
                | KeyStep::SelfCopy(_)
                | KeyStep::Delete => false,
            };
            !(flickers && shows_concurrent_write(operation, &all))
        });
    }
}

/// Whether a read shows the state after a concurrent write.
fn shows_concurrent_write(read: &Operation<KeyStep>, all: &[Operation<KeyStep>]) -> bool {
    let is_concurrent = |write: &&Operation<KeyStep>| {
        read.ended.is_none_or(|ended| write.began < ended)
            && write.ended.is_none_or(|ended| ended > read.began)
    };
    all.iter()
        .filter(is_concurrent)
        .filter_map(|write| state_after_write(&write.step))
        .any(|state| KeyModel::apply(read, &state).is_some())
}

/// Adds a read of the source for each copy whose bytes a client has read: the source had them
/// during the copy. Returns contradictions.
fn resolve_copies(
    keys: &mut BTreeMap<String, Vec<Operation<KeyStep>>>,
    stale: &BTreeSet<Tick>,
) -> Vec<String> {
    let mut lens = BTreeMap::new();
    let mut shown: BTreeMap<u64, (u64, Tick)> = BTreeMap::new();
    let mut errors = Vec::new();
    for operation in keys.values().flatten() {
        if let KeyStep::Put(request, len) | KeyStep::PutIfAbsent(request, len) = operation.step {
            lens.insert(request, len);
        }
        if let KeyStep::Read(Some(seen)) = operation.step {
            let ended = operation.ended.unwrap_or(Tick::MAX);
            let (bytes, first) = shown.entry(seen.writer).or_insert((seen.origin, ended));
            *first = ended.min(*first);
            if *bytes != seen.origin {
                let one = *bytes;
                let other = seen.origin;
                let written = seen.writer;
                errors.push(format!("request {written} wrote the bytes of {one} and of {other}"));
            }
        }
    }
    let mut copied = Vec::new();
    for operation in keys.values_mut().flatten() {
        if let KeyStep::Copy { request, from, bytes } = &mut operation.step
            && let Some((origin, first)) = shown.get(request)
        {
            *bytes = lens.get(origin).map(|len| (*origin, *len));
            let ended = Some(operation.ended.unwrap_or(Tick::MAX).min(*first));
            let step = KeyStep::CopySource(*origin);
            let began = operation.began;
            let acknowledged = !stale.contains(&began);
            copied.push((from.clone(), Operation { step, began, ended, acknowledged }));
        }
    }
    for (from, operation) in copied {
        keys.entry(from).or_default().push(operation);
    }
    errors
}

/// Gives the same value to all writes that were neither acknowledged nor read. They are
/// interchangeable, so the search tries only one of them.
fn merge_unread_writes(keys: &mut BTreeMap<String, Vec<Operation<KeyStep>>>) {
    let mut seen = BTreeSet::new();
    for operation in keys.values().flatten() {
        if let KeyStep::Read(Some(SeenWrites { origin, writer })) = operation.step {
            seen.extend([origin, writer]);
        }
    }
    for operation in keys.values_mut().flatten().filter(|operation| !operation.acknowledged) {
        match &operation.step {
            KeyStep::Put(request, _) if !seen.contains(request) => {
                operation.step = KeyStep::Put(UNREAD_WRITE, 0);
            }
            KeyStep::PutIfAbsent(request, _) if !seen.contains(request) => {
                operation.step = KeyStep::PutIfAbsent(UNREAD_WRITE, 0);
            }
            // Its bytes may have been read after a copy of the object onto itself.
            KeyStep::Copy { request, .. } if !seen.contains(request) => {
                operation.step =
                    KeyStep::Copy { request: UNREAD_WRITE, from: String::new(), bytes: None };
            }
            // All answers would be the same without it.
            KeyStep::SelfCopy(request) if !seen.contains(request) => {
                operation.step = KeyStep::Read(None)
            }
            KeyStep::Put(..)
            | KeyStep::PutIfAbsent(..)
            | KeyStep::Copy { .. }
            | KeyStep::SelfCopy(_)
            | KeyStep::Delete
            | KeyStep::Read(_)
            | KeyStep::CopySource(_)
            | KeyStep::Exists
            | KeyStep::List(_) => {}
        }
    }
}

/// The operations that help to explain an impossible one: the concurrent ones, and the last ones
/// before it.
fn describe_context(all: &[Operation<KeyStep>], at: usize) -> Vec<String> {
    const EARLIER_MAX: usize = 8;
    let this = &all[at];
    let mut concurrent = Vec::new();
    let mut earlier = Vec::new();
    for operation in all.iter().filter(|other| Some(other.began) < this.ended) {
        match operation.ended {
            Some(ended) if ended < this.began => earlier.push(operation),
            Some(_) | None => concurrent.push(operation),
        }
    }
    earlier.sort_by_key(|operation| operation.ended);
    let last = earlier.split_off(earlier.len().saturating_sub(EARLIER_MAX));
    last.into_iter().chain(concurrent).map(linearizability::describe_operation).collect()
}

#[cfg(test)]
mod tests;
