//! Checks the requests to a bucket's name: whether there is an order in which every answer is right, and which agrees
//! with time. A request that ended before another one began precedes it (Wing and Gong, 1993).
//!
//! A request that was not acknowledged may have taken effect once, between its start and its end, or not at all. There
//! are three exceptions:
//! * A request to create may have taken effect a second time before that: another proposer finished its proposal, and
//!   then deleted the bucket.
//! * Of two concurrent deletions of a bucket, both may be acknowledged.
//! * Listings are not repaired. During a write or deletion of an object, one listing may show it and the next one not.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::Tick;

/// The state of a bucket's name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    /// No bucket. If there was one, this is the latest possible time of its deletion.
    Free(Tick),
    /// A bucket with these objects, by key.
    Taken(BTreeMap<String, u64>),
}

/// A request, and the result if it was a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Creates a bucket, or finds that there is one: all clients have the same key, so they own it.
    Create,
    /// Deletes a bucket without objects. Also if it existed at first, and another request deleted it.
    Delete,
    Put(String, u64),
    /// Deletes an object, or finds none. A deleted bucket has no objects either: a node that has missed the
    /// deletion reports the object as absent, not the bucket.
    Remove(String),
    /// Reads a key, with this result; for a deleted bucket, as with [`Step::Remove`].
    Read(String, Option<u64>),
    /// Lists these keys.
    List(BTreeSet<String>),
    /// Finds no bucket.
    Absent,
}

#[derive(Clone, Debug)]
pub struct NameOperation {
    pub step: Step,
    /// When it was sent.
    pub began: Tick,
    /// When it ended, if that is known.
    pub ended: Option<Tick>,
    /// Whether it was acknowledged: it has taken effect, and its result was true.
    pub sure: bool,
}

/// The maximum number of requests in a search.
pub const MOST: usize = 64;

/// Searches for the order.
///
/// # Errors
/// The requests, if there is none.
pub fn find(name: &str, asked: &[NameOperation]) -> Result<(), String> {
    let again = asked.iter().filter(|asked| asked.step == Step::Create);
    let again = again.map(|asked| NameOperation { sure: false, ..asked.clone() });
    let told = asked
        .iter()
        .map(|each| NameOperation { sure: each.sure && !is_vague(each, asked), ..each.clone() });
    let all: Vec<NameOperation> = told.chain(again).collect();
    if all.len() > 2 * MOST {
        return Err(format!("{name}: {} requests are too many to look for an order", all.len()));
    }
    let mut search = Search { all: &all, seen: BTreeSet::new() };
    if search.goes_on(0, 0, &State::Free(0)) {
        return Ok(());
    }
    let lines = asked.iter().map(|NameOperation { step, began, ended, sure }| {
        let ended = ended.map_or("?".to_owned(), |ended| ended.to_string());
        format!("{step:?} {began}..{ended}{}", if *sure { "" } else { " (not acknowledged)" })
    });
    let lines: Vec<String> = lines.collect();
    Err(format!("{name}: in no order can all this have happened: {}", lines.join("; ")))
}

/// Whether an object was written or deleted during this listing.
fn is_vague(listing: &NameOperation, all: &[NameOperation]) -> bool {
    let Step::List(_) = listing.step else { return false };
    let is_beside = |other: &NameOperation| {
        listing.ended.is_none_or(|ended| other.began < ended)
            && other.ended.is_none_or(|ended| ended > listing.began)
    };
    let changes = |other: &&NameOperation| matches!(other.step, Step::Put(..) | Step::Remove(_));
    all.iter().filter(changes).any(is_beside)
}

struct Search<'a> {
    all: &'a [NameOperation],
    /// Dead ends of the search: the requests that had taken effect or never can, and the state that they led to.
    seen: BTreeSet<(u128, State)>,
}

impl Search<'_> {
    /// Whether the other requests are possible after those in `done`, which led to `state`. `last_begin` is the start
    /// of the last of them.
    fn goes_on(&mut self, done: u128, last_begin: Tick, state: &State) -> bool {
        let all = self.all;
        let left =
            move |done: u128| all.iter().enumerate().filter(move |(at, _)| done & (1 << at) == 0);
        let is_over = |asked: &NameOperation| asked.ended.is_some_and(|ended| ended < last_begin);
        let over = left(done).filter(|(_, asked)| is_over(asked));
        let (mut never, mut missed) = (0, false);
        for (at, asked) in over {
            never |= 1 << at;
            missed |= asked.sure;
        }
        let done = done | never;
        let mut sure = left(done).filter(|(_, asked)| asked.sure).peekable();
        if missed || sure.peek().is_none() {
            return !missed;
        }
        let first_end = sure.filter_map(|(_, asked)| asked.ended).min().unwrap_or(Tick::MAX);
        if !self.seen.insert((done, state.clone())) {
            return false;
        }
        let next: Vec<(usize, State)> = left(done)
            .filter(|(_, asked)| asked.began <= first_end)
            .filter(|(at, asked)| {
                asked.sure
                    || !left(done).any(|(other, another)| {
                        replaces((other, another), (*at, asked), last_begin)
                    })
            })
            .filter_map(|(at, asked)| Some((at, after(asked, state)?, asked.sure)))
            .filter(|(at, next, sure)| *sure || self.helps(done, &all[*at].step, state, next))
            .map(|(at, next, _)| (at, next))
            .collect();
        next.into_iter()
            .any(|(at, next)| self.goes_on(done | 1 << at, last_begin.max(all[at].began), &next))
    }

    /// Whether an unacknowledged request can explain the answer of another one.
    fn helps(&self, done: u128, step: &Step, state: &State, next: &State) -> bool {
        let shows = |asked: &NameOperation| match (step, &asked.step) {
            (Step::Put(key, number), Step::Read(read, found)) => {
                read == key && *found == Some(*number)
            }
            (Step::Put(key, _), Step::List(keys)) => keys.contains(key),
            _ => false,
        };
        let is_shown = || {
            let left = self.all.iter().enumerate().filter(|(at, _)| done & (1 << at) == 0);
            left.filter(|(_, asked)| asked.sure).any(|(_, asked)| shows(asked))
        };
        match (step, state, next) {
            (Step::Read(..) | Step::List(_) | Step::Absent, ..)
            | (_, State::Free(_), State::Free(_)) => false,
            (Step::Put(..), ..) => next != state && is_shown(),
            (Step::Create | Step::Delete | Step::Remove(_), ..) => next != state,
        }
    }
}

/// Whether an unacknowledged request can replace another one. It can if it is the same, excludes nothing more, and has
/// no more time left.
fn replaces(
    (at, one): (usize, &NameOperation),
    (than, other): (usize, &NameOperation),
    last_begin: Tick,
) -> bool {
    let end = |asked: &NameOperation| asked.ended.unwrap_or(Tick::MAX);
    let began = |asked: &NameOperation| asked.began.max(last_begin);
    // The time of a deletion also limits the time of other deletions of the bucket.
    let has_time =
        if one.step == Step::Delete { end(one) == end(other) } else { end(one) <= end(other) };
    !one.sure
        && one.step == other.step
        && has_time
        && began(one) <= began(other)
        && (end(one), began(one), at) < (end(other), began(other), than)
}

/// The state after a request that takes effect now; `None` if that is impossible.
fn after(asked: &NameOperation, state: &State) -> Option<State> {
    let end = asked.ended.unwrap_or(Tick::MAX);
    match state {
        State::Free(deleted) => {
            // After an early end, the deletion must have been early too.
            let still = State::Free(end.min(*deleted));
            match &asked.step {
                Step::Create => Some(State::Taken(BTreeMap::new())),
                Step::Delete => (asked.sure && asked.began <= *deleted).then_some(still),
                Step::Remove(_) | Step::Read(_, None) | Step::Absent => Some(still),
                Step::List(keys) => keys.is_empty().then_some(still),
                Step::Put(..) | Step::Read(_, Some(_)) => None,
            }
        }
        State::Taken(objects) => {
            let mut objects = objects.clone();
            match &asked.step {
                Step::Delete => return objects.is_empty().then_some(State::Free(end)),
                Step::Put(key, number) => {
                    objects.insert(key.clone(), *number);
                }
                Step::Remove(key) => {
                    objects.remove(key);
                }
                Step::Read(key, found) if objects.get(key) == found.as_ref() => {}
                Step::List(keys) if objects.keys().eq(keys) => {}
                Step::Create => {}
                Step::Absent | Step::Read(..) | Step::List(_) => return None,
            }
            Some(State::Taken(objects))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sure(step: Step, began: Tick, ended: Tick) -> NameOperation {
        NameOperation { step, began, ended: Some(ended), sure: true }
    }

    fn doubtful(step: Step, began: Tick) -> NameOperation {
        NameOperation { step, began, ended: None, sure: false }
    }

    fn put(number: u64) -> Step {
        Step::Put("k".to_owned(), number)
    }

    fn read(number: Option<u64>) -> Step {
        Step::Read("k".to_owned(), number)
    }

    #[test]
    fn a_second_creation_keeps_the_bucket() {
        let two = [sure(Step::Create, 1, 2), sure(put(7), 3, 4), sure(Step::Create, 5, 6)];
        let and = |number| [&two[..], &[sure(read(number), 7, 8)]].concat();
        assert_eq!(find("n", &and(Some(7))), Ok(()));
        assert!(find("n", &and(None)).is_err());
    }

    #[test]
    fn two_may_delete_one_bucket_at_once() {
        let made = sure(Step::Create, 1, 2);
        let two = [made.clone(), sure(Step::Delete, 3, 6), sure(Step::Delete, 4, 5)];
        assert_eq!(find("n", &two), Ok(()));
        let later = [made.clone(), sure(Step::Delete, 3, 4), sure(Step::Delete, 5, 6)];
        assert!(find("n", &later).is_err());
        // By then, another client had seen that it was gone.
        let seen = [&two[..2], &[sure(Step::Absent, 3, 4), sure(Step::Delete, 5, 7)]].concat();
        assert!(find("n", &seen).is_err());
    }

    #[test]
    fn a_deleted_bucket_takes_nothing_acknowledged_with_it() {
        let all = [
            sure(Step::Create, 1, 2),
            sure(put(7), 3, 6),
            sure(Step::Delete, 4, 5),
            sure(Step::Absent, 7, 8),
        ];
        assert!(find("n", &all).is_err());
        assert_eq!(find("n", &[&all[..1], &all[2..]].concat()), Ok(()));
        let removed = [&all[..], &[doubtful(Step::Remove("k".to_owned()), 3)]].concat();
        assert_eq!(find("n", &removed), Ok(()));
        // It was not acknowledged, so it may be lost.
        let lost = [&all[..1], &[doubtful(put(7), 3)], &all[2..]].concat();
        assert_eq!(find("n", &lost), Ok(()));
    }

    #[test]
    fn reads_and_listings_agree_with_what_was_acknowledged() {
        let made = [sure(Step::Create, 1, 2), sure(put(7), 3, 4)];
        let and = |step| [&made[..], &[sure(step, 5, 6)]].concat();
        assert_eq!(find("n", &and(read(Some(7)))), Ok(()));
        assert_eq!(find("n", &and(Step::List(BTreeSet::from(["k".to_owned()])))), Ok(()));
        for wrong in [read(None), read(Some(8)), Step::List(BTreeSet::new()), Step::Absent] {
            assert!(find("n", &and(wrong.clone())).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_listing_may_miss_what_is_under_way() {
        let list = |keys: &[&str], began| {
            sure(Step::List(keys.iter().map(|key| (*key).to_owned()).collect()), began, began + 1)
        };
        let made = sure(Step::Create, 1, 2);
        let ends = |ended| NameOperation { ended: Some(ended), ..doubtful(put(7), 3) };
        let all = [made.clone(), ends(20), list(&["k"], 5), list(&[], 7)];
        assert_eq!(find("n", &all), Ok(()));
        let settled = [made, ends(4), list(&["k"], 5), list(&[], 7)];
        assert!(find("n", &settled).is_err());
    }

    #[test]
    fn a_bucket_created_anew_is_empty() {
        let all = [
            sure(Step::Create, 1, 2),
            doubtful(put(7), 3),
            sure(read(Some(7)), 4, 5),
            doubtful(Step::Remove("k".to_owned()), 6),
            sure(Step::Delete, 7, 8),
            sure(Step::Create, 9, 10),
        ];
        let and = |number| [&all[..], &[sure(read(number), 11, 12)]].concat();
        assert_eq!(find("n", &and(None)), Ok(()));
        assert!(find("n", &and(Some(7))).is_err());
    }

    #[test]
    fn what_was_begun_and_deleted_by_another_may_be_done_again() {
        let all = [
            sure(Step::Create, 1, 9),
            sure(put(7), 2, 3),
            sure(Step::Remove("k".to_owned()), 4, 5),
            sure(Step::Delete, 6, 7),
            sure(read(None), 10, 11),
            sure(put(8), 12, 13),
        ];
        assert_eq!(find("n", &all), Ok(()));
    }
}
