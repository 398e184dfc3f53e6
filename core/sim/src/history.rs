//! The operations on each key, and their possible answers: a model for [`linearizability`].
//!
//! Every object records which request uploaded its bytes, and which one wrote it last (see [`client`](crate::client)).
//! So a read identifies the write that it has seen.

use std::collections::{BTreeMap, BTreeSet};

pub use crate::linearizability::Tick;
use crate::{
    linearizability::{self, Model, Operation, Violation},
    tags::{Tag, TagHistory},
};

/// The writes that an answer shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seen {
    pub bytes: u64,
    /// The request that wrote the object: the same one, or a copy's.
    pub written: u64,
}

/// What a listing shows of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listed {
    Nothing,
    /// It exists, with an unknown length.
    Something,
    Long(usize),
    AtMost(usize),
}

/// Stands for all requests whose bytes no client has read. Their length is unknown.
const UNSEEN: u64 = u64::MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// This request writes new bytes of this length.
    Put(u64, usize),
    /// The same, if the object does not exist.
    PutNew(u64, usize),
    Copy {
        request: u64,
        /// The source key.
        from: String,
        /// The request that uploaded the bytes, and their length, once a read has shown them.
        bytes: Option<(u64, usize)>,
    },
    /// This request copies the object onto itself, which keeps the bytes.
    Relabel(u64),
    Delete,
    /// A read has returned this.
    Read(Option<Seen>),
    /// A copy has read this key as its source, and found the bytes that this request uploaded.
    Copied(u64),
    /// A conditional write has found the object.
    Exists,
    /// A listing, or an answer without the object's headers, has shown this.
    List(Listed),
}

/// The contents of a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Object {
    /// The request that uploaded the bytes, and their length; `None` after a copy that no client has read.
    bytes: Option<(u64, usize)>,
    written: u64,
}

/// The [`Model`] of a key.
struct Key;

impl Model for Key {
    type State = Option<Object>;
    type Step = Step;

    fn after(operation: &Operation<Step>, state: &Option<Object>) -> Option<Option<Object>> {
        let is_right = match &operation.step {
            Step::Put(..) | Step::Copy { .. } | Step::Delete => {
                return written(&operation.step);
            }
            Step::PutNew(..) => {
                return if state.is_none() { written(&operation.step) } else { None };
            }
            Step::Exists => state.is_some(),
            Step::Relabel(request) => {
                let object = state.clone()?;
                return Some(Some(Object { written: *request, ..object }));
            }
            Step::Read(seen) => match (seen, state) {
                (None, None) => true,
                (Some(seen), Some(object)) => {
                    object.written == seen.written && has(object, seen.bytes)
                }
                (None, Some(_)) | (Some(_), None) => false,
            },
            Step::Copied(bytes) => state.as_ref().is_some_and(|object| has(object, *bytes)),
            Step::List(listed) => {
                let known = |(request, len)| (request != UNSEEN).then_some(len);
                let len = state.as_ref().map(|object| object.bytes.and_then(known));
                match (listed, len) {
                    (Listed::Nothing, len) => len.is_none(),
                    (_, None) => false,
                    (Listed::Something, _) | (_, Some(None)) => true,
                    (Listed::Long(listed), Some(Some(len))) => *listed == len,
                    (Listed::AtMost(most), Some(Some(len))) => len <= *most,
                }
            }
        };
        is_right.then(|| state.clone())
    }

    fn reads(step: &Step) -> bool {
        match step {
            Step::Put(..)
            | Step::PutNew(..)
            | Step::Copy { .. }
            | Step::Relabel(_)
            | Step::Delete => false,
            Step::Read(_) | Step::Copied(_) | Step::Exists | Step::List(_) => true,
        }
    }

    fn hides(later: &Step, earlier: &Step) -> bool {
        match later {
            Step::Put(..) | Step::Copy { .. } | Step::Delete => true,
            Step::Relabel(_) => matches!(earlier, Step::Relabel(_)),
            Step::PutNew(..) | Step::Read(_) | Step::Copied(_) | Step::Exists | Step::List(_) => {
                false
            }
        }
    }

    fn shows(read: &Step, write: &Step) -> bool {
        let (bytes, written) = match read {
            Step::Read(Some(seen)) => (seen.bytes, Some(seen.written)),
            Step::Copied(bytes) => (*bytes, None),
            Step::Read(None) | Step::PutNew(..) => return *write == Step::Delete,
            Step::Exists => return written(write).is_some_and(|state| state.is_some()),
            // Listings that may show a concurrent write are not checked.
            Step::List(_) | Step::Put(..) | Step::Copy { .. } | Step::Relabel(_) | Step::Delete => {
                return false;
            }
        };
        match write {
            Step::Put(request, _) | Step::PutNew(request, _) => *request == bytes,
            Step::Copy { request, bytes: copied, .. } => {
                Some(*request) == written || copied.is_none_or(|(copied, _)| copied == bytes)
            }
            Step::Relabel(request) => Some(*request) == written,
            Step::Delete | Step::Read(_) | Step::Copied(_) | Step::Exists | Step::List(_) => false,
        }
    }
}

fn has(object: &Object, bytes: u64) -> bool {
    object.bytes.is_none_or(|(brought, _)| brought == bytes)
}

/// The state after a write, as far as it does not depend on the state before.
fn written(step: &Step) -> Option<Option<Object>> {
    match step {
        Step::Put(request, len) | Step::PutNew(request, len) => {
            Some(Some(Object { bytes: Some((*request, *len)), written: *request }))
        }
        Step::Copy { request, bytes, .. } => {
            Some(Some(Object { bytes: *bytes, written: *request }))
        }
        Step::Relabel(request) => Some(Some(Object { bytes: None, written: *request })),
        Step::Delete => Some(None),
        Step::Read(_) | Step::Copied(_) | Step::Exists | Step::List(_) => None,
    }
}

/// Identifies a write, to match its answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteId(String, usize);

#[derive(Debug, Default)]
pub struct History {
    keys: BTreeMap<String, Vec<Operation<Step>>>,
    pub tags: TagHistory,
    now: Tick,
    /// With an even number of copies, a read may show a write that is not acknowledged, and the next read may miss it.
    pub flickers: bool,
    /// Reads may miss writes, because the mode is `degraded`.
    pub degraded: bool,
    /// The start times of reads, including copies, to which `flickers` applies.
    flickering: BTreeSet<Tick>,
    /// The start times of copies that may have missed writes to their source.
    stale: BTreeSet<Tick>,
}

impl History {
    /// Advances the time by one.
    pub fn tick(&mut self) -> Tick {
        self.now += 1;
        self.now
    }

    /// Records the start of a write.
    pub fn begin(&mut self, key: &str, step: Step) -> WriteId {
        let began = self.tick();
        if matches!(step, Step::Copy { .. } | Step::Relabel(_)) {
            self.flickering.extend(self.flickers.then_some(began));
            self.stale.extend(self.degraded.then_some(began));
        }
        let operations = self.keys.entry(key.to_owned()).or_default();
        operations.push(Operation { step, began, ended: None, sure: false });
        WriteId(key.to_owned(), operations.len() - 1)
    }

    fn end(&mut self, WriteId(key, at): &WriteId, sure: bool) -> &mut Operation<Step> {
        let now = self.tick();
        let operation = &mut self.keys.get_mut(key).expect("it has begun")[*at];
        operation.ended = Some(now);
        operation.sure = sure;
        operation
    }

    /// Records a successful answer.
    pub fn succeeded(&mut self, write: &WriteId) {
        let operation = self.end(write, true);
        let (began, relabels) = (operation.began, matches!(operation.step, Step::Relabel(_)));
        if relabels && self.stale.contains(&began) {
            // A write that the copy had missed has replaced it.
            self.end(write, false);
        }
    }

    /// Records a refused write, which has changed nothing.
    pub fn refused(&mut self, write: &WriteId) {
        // The checker ignores unacknowledged reads, so this cancels the operation.
        self.end(write, false).step = Step::Read(None);
    }

    /// Records a read from `began` until now.
    pub fn saw(&mut self, key: &str, began: Tick, step: Step) {
        let ended = Some(self.tick());
        if self.degraded {
            return;
        }
        self.flickering.extend(self.flickers.then_some(began));
        let operation = Operation { step, began, ended, sure: true };
        self.keys.entry(key.to_owned()).or_default().push(operation);
    }

    /// Records a read of tags from `began` until now.
    pub fn saw_tags(&mut self, key: &str, began: Tick, tag: Tag) {
        let now = self.tick();
        // Before the replicas have converged, such reads may show a change that the next one misses.
        if !self.degraded && !self.flickers {
            self.tags.saw(key, began, tag, now);
        }
    }

    /// Records that all processes have ended, or that no operations are left in flight. Writes that have not taken
    /// effect by now never will.
    pub fn crashed(&mut self) {
        let now = self.tick();
        for operation in self.keys.values_mut().flatten() {
            // A later conditional write may complete one whose process has ended.
            if !matches!(operation.step, Step::PutNew(..)) {
                operation.ended = operation.ended.or(Some(now));
            }
        }
        self.tags.crashed(now);
    }

    /// Records that all replicas are equal. Like [`History::crashed`], and from now on reads are stable.
    pub fn converged(&mut self) {
        self.crashed();
        self.flickers = false;
        self.degraded = false;
    }

    /// All keys ever used.
    pub fn keys(&self) -> Vec<String> {
        self.keys.keys().cloned().collect()
    }

    /// All violations of linearizability.
    pub fn wrong(&self) -> Vec<String> {
        let mut keys = self.keys.clone();
        let mut wrong = resolve_copies(&mut keys, &self.stale);
        wrong.extend(self.tags.wrong());
        for operations in keys.values_mut() {
            self.forget_flickers(operations);
        }
        simplify(&mut keys);
        for (key, operations) in keys {
            wrong.extend(linearizability::check::<Key>(&operations, None).err().map(|violation| {
                let (at, why) = match violation {
                    Violation::Impossible(at) => (at, "is impossible in any order"),
                    Violation::TooMany(at) => (at, "overlaps with too much to look for an order"),
                };
                let what = linearizability::describe(&operations[at]);
                format!("{key}: {what} {why}, after {}", before(&operations, at).join("; "))
            }));
        }
        wrong
    }

    /// Removes reads that show a concurrent write, because the next read may miss it.
    fn forget_flickers(&self, operations: &mut Vec<Operation<Step>>) {
        let all = operations.clone();
        operations.retain(|operation| {
            let flickers = match operation.step {
                Step::List(_) => true,
                Step::Read(_) | Step::Copied(_) | Step::Exists => {
                    self.flickering.contains(&operation.began)
                }
                Step::Put(..)
                | Step::PutNew(..)
                | Step::Copy { .. }
                | Step::Relabel(_)
                | Step::Delete => false,
            };
            !(flickers && shows_a_write_under_way(operation, &all))
        });
    }
}

/// Whether a read shows the state after a concurrent write.
fn shows_a_write_under_way(read: &Operation<Step>, all: &[Operation<Step>]) -> bool {
    let is_beside = |write: &&Operation<Step>| {
        read.ended.is_none_or(|ended| write.began < ended)
            && write.ended.is_none_or(|ended| ended > read.began)
    };
    all.iter()
        .filter(is_beside)
        .filter_map(|write| written(&write.step))
        .any(|state| Key::after(read, &state).is_some())
}

/// Adds a read of the source for each copy whose bytes a client has read: the source had them during the copy. Returns
/// contradictions.
fn resolve_copies(
    keys: &mut BTreeMap<String, Vec<Operation<Step>>>,
    stale: &BTreeSet<Tick>,
) -> Vec<String> {
    let mut lens = BTreeMap::new();
    let mut shown: BTreeMap<u64, (u64, Tick)> = BTreeMap::new();
    let mut wrong = Vec::new();
    for operation in keys.values().flatten() {
        if let Step::Put(request, len) | Step::PutNew(request, len) = operation.step {
            lens.insert(request, len);
        }
        if let Step::Read(Some(seen)) = operation.step {
            let ended = operation.ended.unwrap_or(Tick::MAX);
            let (bytes, first) = shown.entry(seen.written).or_insert((seen.bytes, ended));
            *first = ended.min(*first);
            if *bytes != seen.bytes {
                let (one, other, written) = (*bytes, seen.bytes, seen.written);
                wrong.push(format!("request {written} wrote the bytes of {one} and of {other}"));
            }
        }
    }
    let mut copied = Vec::new();
    for operation in keys.values_mut().flatten() {
        if let Step::Copy { request, from, bytes } = &mut operation.step
            && let Some((brought, first)) = shown.get(request)
        {
            *bytes = lens.get(brought).map(|len| (*brought, *len));
            let ended = Some(operation.ended.unwrap_or(Tick::MAX).min(*first));
            let (step, began) = (Step::Copied(*brought), operation.began);
            let sure = !stale.contains(&began);
            copied.push((from.clone(), Operation { step, began, ended, sure }));
        }
    }
    for (from, operation) in copied {
        keys.entry(from).or_default().push(operation);
    }
    wrong
}

/// Gives the same value to all writes that were neither acknowledged nor read. They are interchangeable, so the search
/// tries only one of them.
fn simplify(keys: &mut BTreeMap<String, Vec<Operation<Step>>>) {
    let mut seen = BTreeSet::new();
    for operation in keys.values().flatten() {
        if let Step::Read(Some(Seen { bytes, written })) = operation.step {
            seen.extend([bytes, written]);
        }
    }
    for operation in keys.values_mut().flatten().filter(|operation| !operation.sure) {
        match &operation.step {
            Step::Put(request, _) if !seen.contains(request) => {
                operation.step = Step::Put(UNSEEN, 0);
            }
            Step::PutNew(request, _) if !seen.contains(request) => {
                operation.step = Step::PutNew(UNSEEN, 0);
            }
            // Its bytes may have been read after a copy of the object onto itself.
            Step::Copy { request, .. } if !seen.contains(request) => {
                operation.step = Step::Copy { request: UNSEEN, from: String::new(), bytes: None };
            }
            // All answers would be the same without it.
            Step::Relabel(request) if !seen.contains(request) => operation.step = Step::Read(None),
            Step::Put(..)
            | Step::PutNew(..)
            | Step::Copy { .. }
            | Step::Relabel(_)
            | Step::Delete
            | Step::Read(_)
            | Step::Copied(_)
            | Step::Exists
            | Step::List(_) => {}
        }
    }
}

/// The operations that help to explain an impossible one: the concurrent ones, and the last ones before it.
fn before(all: &[Operation<Step>], at: usize) -> Vec<String> {
    const LAST: usize = 8;
    let this = &all[at];
    let (mut beside, mut earlier) = (Vec::new(), Vec::new());
    for operation in all.iter().filter(|other| Some(other.began) < this.ended) {
        match operation.ended {
            Some(ended) if ended < this.began => earlier.push(operation),
            Some(_) | None => beside.push(operation),
        }
    }
    earlier.sort_by_key(|operation| operation.ended);
    let last = earlier.split_off(earlier.len().saturating_sub(LAST));
    last.into_iter().chain(beside).map(linearizability::describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(request: u64) -> Step {
        Step::Read(Some(Seen { bytes: request, written: request }))
    }

    /// Performs these reads in order. Returns whether all answers are possible.
    fn holds(history: &mut History, steps: &[Step]) -> bool {
        for step in steps {
            let began = history.tick();
            history.saw("k", began, step.clone());
        }
        history.wrong().is_empty()
    }

    fn written(requests: &[u64]) -> History {
        let mut history = History::default();
        // Concurrent, so that their order is unknown.
        let writes = requests.iter().map(|request| history.begin("k", Step::Put(*request, 5)));
        let writes: Vec<_> = writes.collect();
        writes.iter().for_each(|write| history.succeeded(write));
        history
    }

    #[test]
    fn an_acknowledged_write_is_read() {
        assert!(holds(&mut written(&[1]), &[read(1), read(1)]));
        assert!(!holds(&mut written(&[1]), &[Step::Read(None)]));
        assert!(!holds(&mut written(&[1]), &[read(2)]), "nobody wrote that");
        assert!(!holds(&mut written(&[1]), &[Step::List(Listed::Nothing)]));
        assert!(!holds(&mut written(&[1]), &[Step::List(Listed::Long(6))]));
        assert!(holds(&mut written(&[1]), &[Step::List(Listed::Long(5))]));
    }

    #[test]
    fn a_write_takes_effect_once() {
        assert!(holds(&mut written(&[1, 2]), &[read(1), read(1)]));
        assert!(!holds(&mut written(&[1, 2]), &[read(1), read(2)]));
        let mut history = written(&[1]);
        history.begin("k", Step::Put(2, 5));
        assert!(holds(&mut history, &[read(1), read(2), read(2)]));
        assert!(!holds(&mut history, &[read(1)]), "it was replaced");
    }

    #[test]
    fn an_unacknowledged_write_takes_effect_late_or_never() {
        let mut history = written(&[1]);
        history.begin("k", Step::Delete);
        let again = history.begin("k", Step::Put(3, 5));
        history.succeeded(&again);
        assert!(holds(&mut history, &[read(3), Step::Read(None)]));
        assert!(!holds(&mut history, &[read(3)]));
        let mut history = History::default();
        history.begin("k", Step::Put(1, 5));
        history.crashed();
        assert!(holds(&mut history, &[Step::Read(None)]));
        assert!(!holds(&mut history, &[read(1)]), "its process had ended, and it was not there");
        let mut history = History::default();
        history.begin("k", Step::Put(1, 5));
        history.crashed();
        assert!(holds(&mut history, &[read(1), read(1)]));
    }

    #[test]
    fn a_copy_onto_itself_undoes_nothing() {
        let mut history = written(&[1]);
        let copy = history.begin("k", Step::Relabel(2));
        let put = history.begin("k", Step::Put(3, 5));
        history.succeeded(&put);
        history.succeeded(&copy);
        let seen = |bytes| Step::Read(Some(Seen { bytes, written: 2 }));
        assert!(!holds(&mut history, &[seen(1)]));
        let mut history = written(&[1]);
        let copy = history.begin("k", Step::Relabel(2));
        history.succeeded(&copy);
        assert!(holds(&mut history, &[seen(1)]));
        assert!(!holds(&mut history, &[read(1)]));
    }

    #[test]
    fn a_copy_has_what_its_source_had_meanwhile() {
        for (copies_late, fits) in [(false, true), (true, false)] {
            let mut history = written(&[1]);
            let copy = |history: &mut History| {
                let step = Step::Copy { request: 3, from: "k".to_owned(), bytes: None };
                let copy = history.begin("copy", step);
                history.succeeded(&copy);
            };
            if !copies_late {
                copy(&mut history);
            }
            let put = history.begin("k", Step::Put(2, 5));
            history.succeeded(&put);
            if copies_late {
                copy(&mut history);
            }
            let began = history.tick();
            history.saw("copy", began, Step::Read(Some(Seen { bytes: 1, written: 3 })));
            assert_eq!(history.wrong().is_empty(), fits);
        }
    }

    #[test]
    fn an_unacknowledged_copy_shows_through_a_later_one() {
        let mut history = History::default();
        history.begin("k", Step::Copy { request: 2, from: "source".to_owned(), bytes: None });
        let relabel = history.begin("k", Step::Relabel(3));
        history.succeeded(&relabel);
        assert!(holds(&mut history, &[Step::Read(Some(Seen { bytes: 1, written: 3 }))]));
    }

    #[test]
    fn what_one_of_two_copies_shows_may_go_away_until_it_is_acknowledged() {
        let mut history = written(&[1]);
        history.flickers = true;
        let write = history.begin("k", Step::Put(2, 5));
        assert!(holds(&mut history, &[read(2), read(1), read(2), read(1)]));
        history.succeeded(&write);
        assert!(holds(&mut history, &[read(2)]));
        assert!(!holds(&mut history, &[read(1)]));
    }
}
