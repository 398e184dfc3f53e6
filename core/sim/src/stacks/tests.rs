use super::*;

const KEY: &str = KEYS[0];

fn build_content(number: u64) -> TestContent {
    TestContent { number, len: 64 }
}

/// A model whose requests are numbered by the times of their beginnings.
#[derive(Default)]
struct History(StackModel);

impl History {
    fn put(mut self, id: &str, began: Tick, ended: Tick) -> Self {
        let s3_op = ClientRequest::Put(KEY.to_owned(), build_content(began));
        self.0.record_request(began, KEY, &s3_op, began);
        self.0.record_push(began, KEY, id, true, ended);
        self
    }

    fn put_if_absent(mut self, id: &str, began: Tick, ended: Tick) -> Self {
        let s3_op = ClientRequest::PutIfAbsent(KEY.to_owned(), build_content(began));
        self.0.record_request(began, KEY, &s3_op, began);
        self.0.record_push(began, KEY, id, true, ended);
        self.0.record_sighting(KEY, Top::Absent, (began, ended), Some(began));
        self
    }

    fn delete(mut self, id: &str, began: Tick, ended: Tick) -> Self {
        let s3_op = ClientRequest::DeleteVersion(KEY.to_owned(), id.to_owned());
        self.0.record_request(began, KEY, &s3_op, began);
        self.0.record_removal(began, KEY, true, ended);
        self
    }

    fn is_possible(&self) -> bool {
        self.0.find_violations().next().is_none()
    }

    fn may_show(mut self, top: Top, at: Tick) -> bool {
        self.0.record_sighting(KEY, top, (at, at + 1), None);
        self.is_possible()
    }
}

#[test]
fn older_version_is_shown_only_once_the_deletion_of_the_newer_one_has_begun() {
    let history = || History::default().put("a", 1, 2).put("b", 3, 4).delete("b", 10, 20);
    let shows = |origin, at| history().may_show(Top::Written(origin, None), at);
    assert_eq!([5, 15, 25].map(|at| shows(1, at)), [false, true, true]);
    assert_eq!([5, 15, 25].map(|at| shows(3, at)), [true, true, false]);
    assert!(!history().may_show(Top::Absent, 25));
}

#[test]
fn deletion_of_its_base_does_not_hide_a_write() {
    let history = || History::default().put("a", 1, 2).put("b", 3, 9).delete("a", 4, 8);
    assert!(history().may_show(Top::Written(3, Some("b".to_owned())), 10));
    assert!(!history().may_show(Top::Absent, 10));
}

#[test]
fn two_creations_succeed_only_with_a_deletion_between_them() {
    let history = || History::default().put_if_absent("a", 1, 8).put_if_absent("b", 2, 9);
    assert!(!history().is_possible());
    assert!(history().delete("a", 3, 4).is_possible());
}

#[test]
fn deleted_null_version_does_not_return() {
    let history = || History::default().put(NULL, 1, 2).delete(NULL, 3, 4);
    assert!(!history().may_show(Top::Written(1, None), 10));
    assert!(history().put(NULL, 5, 6).may_show(Top::Written(5, None), 10));
    assert!(!history().put(NULL, 5, 6).may_show(Top::Absent, 10));
}
