//! The tags of each key: a register, which [`linearizability`] checks apart from the objects.
//!
//! Requests set one tag, with a number of their own as its value. A copy of an object onto itself keeps the tags, so it is no
//! change here. Neither is a deletion, because an object that does not exist has no tags to read.

use std::collections::BTreeMap;

use crate::{
    client::ClientRequest,
    linearizability::{self, Model, Operation, Tick, Violation},
};

/// The value of the object's tag; `None` without tags.
pub type Tag = Option<u64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Write(Tag),
    /// Creates an object without tags. Another writer may complete it after its process has ended.
    Create,
    /// Takes over the tags of another key.
    Copy,
    Read(Tag),
}

/// The [`Model`] of a key's tags. The state is `None` if they are unknown.
struct Register;

impl Model for Register {
    type State = Option<Tag>;
    type Step = Step;

    fn after(operation: &Operation<Step>, state: &Option<Tag>) -> Option<Option<Tag>> {
        match operation.step {
            Step::Write(tag) => Some(Some(tag)),
            Step::Create => Some(Some(None)),
            Step::Copy => Some(None),
            Step::Read(tag) => state.is_none_or(|known| known == tag).then_some(*state),
        }
    }

    fn reads(step: &Step) -> bool {
        matches!(step, Step::Read(_))
    }

    fn hides(later: &Step, _: &Step) -> bool {
        !Self::reads(later)
    }

    fn shows(read: &Step, write: &Step) -> bool {
        match (read, write) {
            (Step::Read(tag), Step::Write(written)) => tag == written,
            (Step::Read(tag), Step::Create) => tag.is_none(),
            (Step::Read(_), Step::Copy) => true,
            _ => false,
        }
    }
}

#[derive(Debug, Default)]
pub struct TagHistory {
    /// With versioning, a copy of an object onto itself is a copy like any other.
    pub has_versions: bool,
    keys: BTreeMap<String, Vec<Operation<Step>>>,
    /// The changes without an answer, by request.
    open: BTreeMap<u64, (String, usize)>,
}

impl TagHistory {
    /// Records the start of a request.
    pub fn sent(&mut self, request: u64, ask: &ClientRequest, began: Tick) {
        #[allow(clippy::wildcard_enum_match_arm, reason = "other requests do not change tags")]
        let (key, step) = match ask {
            ClientRequest::Put(key, _)
            | ClientRequest::Complete(key, ..)
            | ClientRequest::Untag(key) => (key, Step::Write(None)),
            ClientRequest::PutTagged(key, content) => (key, Step::Write(Some(content.number))),
            ClientRequest::Tag(key, number) => (key, Step::Write(Some(*number))),
            ClientRequest::PutNew(key, _) => (key, Step::Create),
            ClientRequest::Copy(from, to) if from != to || self.has_versions => (to, Step::Copy),
            _ => return,
        };
        let operations = self.keys.entry(key.clone()).or_default();
        self.open.insert(request, (key.clone(), operations.len()));
        operations.push(Operation { step, began, ended: None, sure: false });
    }

    /// Records the answer to a request: whether it was done, or has changed nothing. `is_lasting` is false if it may have
    /// changed an outdated version.
    pub fn answered(&mut self, request: u64, done: bool, is_lasting: bool, now: Tick) {
        let Some((key, at)) = self.open.remove(&request) else { return };
        let operation = &mut self.keys.get_mut(&key).expect("it has begun")[at];
        operation.ended = Some(now);
        operation.sure = done && is_lasting;
        if !done {
            // The checker ignores unacknowledged reads, so this cancels the operation.
            operation.step = Step::Read(None);
        }
    }

    /// Records a read from `began` until now.
    pub fn saw(&mut self, key: &str, began: Tick, tag: Tag, now: Tick) {
        let operation = Operation { step: Step::Read(tag), began, ended: Some(now), sure: true };
        self.keys.entry(key.to_owned()).or_default().push(operation);
    }

    /// Records that all processes have ended: see [`History::crashed`](crate::history::History::crashed).
    pub fn crashed(&mut self, now: Tick) {
        for operation in self.keys.values_mut().flatten() {
            if operation.step != Step::Create {
                operation.ended = operation.ended.or(Some(now));
            }
        }
    }

    /// All reads of tags that no order of operations explains.
    pub fn wrong(&self) -> impl Iterator<Item = String> {
        self.keys.iter().filter_map(|(key, operations)| {
            let (at, why) = match linearizability::check::<Register>(operations, None).err()? {
                Violation::Impossible(at) => (at, "are impossible in any order"),
                Violation::TooMany(at) => (at, "overlap with too much to look for an order"),
            };
            let before = operations[..at].iter().rev().take(12).rev();
            let before: Vec<String> = before.map(linearizability::describe).collect();
            let what = linearizability::describe(&operations[at]);
            Some(format!("{key}: its tags {why}: {what}, after {}", before.join("; ")))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Content;

    const PUT: Content = Content { number: 1, len: 5 };

    /// Performs requests at times 0..10, 1..11 and so on if `beside`, else one after the other. Returns whether these tags
    /// are possible afterwards.
    fn can_read(asks: &[ClientRequest], beside: bool, tags: &[Tag]) -> bool {
        let mut history = TagHistory::default();
        for (at, ask) in (0..).zip(asks) {
            history.sent(at, ask, if beside { at } else { 2 * at });
            history.answered(at, true, true, if beside { 10 + at } else { 2 * at + 1 });
        }
        for (at, tag) in (20..).step_by(2).zip(tags) {
            history.saw("k", at, *tag, at + 1);
        }
        history.wrong().next().is_none()
    }

    #[test]
    fn the_last_change_is_read() {
        let key = || "k".to_owned();
        let put = || ClientRequest::PutTagged(key(), PUT);
        let asks = [put(), ClientRequest::Tag(key(), 2)];
        assert!(can_read(&asks, false, &[Some(2), Some(2)]));
        assert!(!can_read(&asks, false, &[Some(1)]));
        assert!(!can_read(&asks, false, &[None]));
        assert!(can_read(&asks, true, &[Some(1)]));
        assert!(!can_read(&asks, true, &[Some(1), Some(2)]));
        let relabelled = [put(), ClientRequest::Copy(key(), key())];
        assert!(!can_read(&relabelled, false, &[None]));
        assert!(can_read(&[put(), ClientRequest::Untag(key())], false, &[None]));
        assert!(can_read(&[put(), ClientRequest::Copy("other".to_owned(), key())], false, &[None]));
    }

    #[test]
    fn an_unanswered_change_takes_effect_before_the_crash_or_never() {
        let tag = ClientRequest::Tag("k".to_owned(), 2);
        for (crashed, is_possible) in [(false, true), (true, false)] {
            let mut history = TagHistory::default();
            history.sent(0, &ClientRequest::Put("k".to_owned(), PUT), 0);
            history.answered(0, true, true, 1);
            history.sent(1, &tag, 2);
            if crashed {
                history.crashed(3);
            }
            history.saw("k", 4, None, 5);
            history.saw("k", 6, Some(2), 7);
            assert_eq!(history.wrong().next().is_none(), is_possible);
        }
    }
}
