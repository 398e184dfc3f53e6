//! The tags of each key: a register, which [`linearizability`] checks apart from the objects.
//!
//! Requests set one tag, with a number of their own as its value. A copy of an object onto itself
//! keeps the tags, so it is no change here. Neither is a deletion, because an object that does not
//! exist has no tags to read.

use std::collections::BTreeMap;

use crate::{
    client::ClientRequest,
    linearizability::{self, Model, Operation, Tick, Violation},
};

/// The value of the object's tag; `None` without tags.
pub type TagValue = Option<u64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TagStep {
    Write(TagValue),
    /// Creates an object without tags. Another writer may complete it after its process has ended.
    Create,
    /// Takes over the tags of another key.
    Copy,
    Read(TagValue),
}

/// The [`Model`] of a key's tags. The state is `None` if they are unknown.
struct TagModel;

impl Model for TagModel {
    type State = Option<TagValue>;
    type Step = TagStep;

    fn apply(operation: &Operation<TagStep>, state: &Option<TagValue>) -> Option<Option<TagValue>> {
        match operation.step {
            TagStep::Write(tag) => Some(Some(tag)),
            TagStep::Create => Some(Some(None)),
            TagStep::Copy => Some(None),
            TagStep::Read(tag) => state.is_none_or(|known| known == tag).then_some(*state),
        }
    }

    fn is_read(step: &TagStep) -> bool {
        matches!(step, TagStep::Read(_))
    }

    fn hides(later: &TagStep, _: &TagStep) -> bool {
        !Self::is_read(later)
    }

    fn depends_on(read: &TagStep, write: &TagStep) -> bool {
        match (read, write) {
            (TagStep::Read(tag), TagStep::Write(written)) => tag == written,
            (TagStep::Read(tag), TagStep::Create) => tag.is_none(),
            (TagStep::Read(_), TagStep::Copy) => true,
            _ => false,
        }
    }
}

#[derive(Debug, Default)]
pub struct TagTimeline {
    /// With versioning, a copy of an object onto itself is a copy like any other.
    pub has_versions: bool,
    keys: BTreeMap<String, Vec<Operation<TagStep>>>,
    /// The changes without an answer, by request.
    pending: BTreeMap<u64, (String, usize)>,
}

impl TagTimeline {
    /// Records the start of a request.
    pub fn record_request(&mut self, request: u64, s3_op: &ClientRequest, began: Tick) {
        #[allow(clippy::wildcard_enum_match_arm, reason = "other requests do not change tags")]
        let (key, step) = match s3_op {
            ClientRequest::Put(key, _)
            | ClientRequest::Complete(key, ..)
            | ClientRequest::DeleteTags(key) => (key, TagStep::Write(None)),
            ClientRequest::PutTagged(key, content) => (key, TagStep::Write(Some(content.number))),
            ClientRequest::PutTags(key, number) => (key, TagStep::Write(Some(*number))),
            ClientRequest::PutIfAbsent(key, _) => (key, TagStep::Create),
            ClientRequest::Copy(from, to) if from != to || self.has_versions => (to, TagStep::Copy),
            _ => return,
        };
        let operations = self.keys.entry(key.clone()).or_default();
        self.pending.insert(request, (key.clone(), operations.len()));
        operations.push(Operation { step, began, ended: None, acknowledged: false });
    }

    /// Records the answer to a request: whether it was done, or has changed nothing. `is_lasting`
    /// is false if it may have changed an outdated version.
    pub fn record_response(&mut self, request: u64, done: bool, is_lasting: bool, now: Tick) {
        let Some((key, at)) = self.pending.remove(&request) else { return };
        let operation = &mut self.keys.get_mut(&key).expect("it has begun")[at];
        operation.ended = Some(now);
        operation.acknowledged = done && is_lasting;
        if !done {
            // The checker ignores unacknowledged reads, so this cancels the operation.
            operation.step = TagStep::Read(None);
        }
    }

    /// Records a read from `began` until now.
    pub fn record_read(&mut self, key: &str, began: Tick, tag: TagValue, now: Tick) {
        let operation =
            Operation { step: TagStep::Read(tag), began, ended: Some(now), acknowledged: true };
        self.keys.entry(key.to_owned()).or_default().push(operation);
    }

    /// Records that all processes have ended: see
    /// [`KeyTimeline::record_crash`](crate::timeline::KeyTimeline::record_crash).
    pub fn record_crash(&mut self, now: Tick) {
        for operation in self.keys.values_mut().flatten() {
            if operation.step != TagStep::Create {
                operation.ended = operation.ended.or(Some(now));
            }
        }
    }

    /// All reads of tags that no order of operations explains.
    pub fn find_violations(&self) -> impl Iterator<Item = String> {
        self.keys.iter().filter_map(|(key, operations)| {
            let (at, error) = match linearizability::check::<TagModel>(operations, None).err()? {
                Violation::Impossible(at) => (at, "are impossible in any order"),
                Violation::TooManyOverlaps(at) => {
                    (at, "overlap with too much to look for an order")
                }
            };
            let before = operations[..at].iter().rev().take(12).rev();
            let before: Vec<String> = before.map(linearizability::describe_operation).collect();
            let what = linearizability::describe_operation(&operations[at]);
            Some(format!("{key}: its tags {error}: {what}, after {}", before.join("; ")))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::TestContent;

    const PUT: TestContent = TestContent { number: 1, len: 5 };

    /// Performs requests at times 0..10, 1..11 and so on if `concurrent`, else one after the other.
    /// Returns whether these tags are possible afterwards.
    fn can_read(requests: &[ClientRequest], concurrent: bool, tags: &[TagValue]) -> bool {
        let mut timeline = TagTimeline::default();
        for (at, s3_op) in (0..).zip(requests) {
            timeline.record_request(at, s3_op, if concurrent { at } else { 2 * at });
            timeline.record_response(at, true, true, if concurrent { 10 + at } else { 2 * at + 1 });
        }
        for (at, tag) in (20..).step_by(2).zip(tags) {
            timeline.record_read("k", at, *tag, at + 1);
        }
        timeline.find_violations().next().is_none()
    }

    #[test]
    fn tag_reads_must_show_the_last_change() {
        let key = || "k".to_owned();
        let put = || ClientRequest::PutTagged(key(), PUT);
        let requests = [put(), ClientRequest::PutTags(key(), 2)];
        assert!(can_read(&requests, false, &[Some(2), Some(2)]));
        assert!(!can_read(&requests, false, &[Some(1)]));
        assert!(!can_read(&requests, false, &[None]));
        assert!(can_read(&requests, true, &[Some(1)]));
        assert!(!can_read(&requests, true, &[Some(1), Some(2)]));
        let relabelled = [put(), ClientRequest::Copy(key(), key())];
        assert!(!can_read(&relabelled, false, &[None]));
        assert!(can_read(&[put(), ClientRequest::DeleteTags(key())], false, &[None]));
        assert!(can_read(&[put(), ClientRequest::Copy("other".to_owned(), key())], false, &[None]));
    }

    #[test]
    fn an_unanswered_change_takes_effect_before_the_crash_or_never() {
        let tag = ClientRequest::PutTags("k".to_owned(), 2);
        for (crashed, is_possible) in [(false, true), (true, false)] {
            let mut timeline = TagTimeline::default();
            timeline.record_request(0, &ClientRequest::Put("k".to_owned(), PUT), 0);
            timeline.record_response(0, true, true, 1);
            timeline.record_request(1, &tag, 2);
            if crashed {
                timeline.record_crash(3);
            }
            timeline.record_read("k", 4, None, 5);
            timeline.record_read("k", 6, Some(2), 7);
            assert_eq!(timeline.find_violations().next().is_none(), is_possible);
        }
    }
}
