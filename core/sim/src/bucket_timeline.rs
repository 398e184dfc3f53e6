//! Checks the requests to a bucket's name: whether there is an order in which every answer is
//! right, and which agrees with time. A request that ended before another one began precedes it
//! (Wing and Gong, 1993).
//!
//! A request that was not acknowledged may have taken effect once, between its start and its end,
//! or not at all. There are three exceptions:
//! * A request to create may have taken effect a second time before that: another proposer finished
//!   its proposal, and then deleted the bucket.
//! * Of two concurrent deletions of a bucket, both may be acknowledged.
//! * Listings are not repaired. During a write or deletion of an object, one listing may show it
//!   and the next one not.

use std::collections::{BTreeMap, BTreeSet};

use crate::timeline::Tick;

/// The state of a bucket's name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum NameState {
    /// No bucket. If there was one, this is the latest possible time of its deletion.
    Free(Tick),
    /// A bucket with these objects, by key.
    Taken(BTreeMap<String, u64>),
}

/// A request, and the result if it was a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameStep {
    /// Creates a bucket, or finds that there is one: all clients have the same key, so they own it.
    CreateBucket,
    /// Deletes a bucket without objects. Also if it existed at first, and another request deleted
    /// it.
    DeleteBucket,
    Put(String, u64),
    /// Deletes an object, or finds none. A deleted bucket has no objects either: a node that has
    /// missed the deletion reports the object as absent, not the bucket.
    DeleteObject(String),
    /// Reads a key, with this result; for a deleted bucket, as with [`NameStep::DeleteObject`].
    Read(String, Option<u64>),
    /// Lists these keys.
    List(BTreeSet<String>),
    /// Finds no bucket.
    NoSuchBucket,
}

#[derive(Clone, Debug)]
pub struct NameOperation {
    pub step: NameStep,
    /// When it was sent.
    pub began: Tick,
    /// When it ended, if that is known.
    pub ended: Option<Tick>,
    /// Whether it was acknowledged: it has taken effect, and its result was true.
    pub acknowledged: bool,
}

/// The maximum number of requests in a search.
pub const REQUESTS_MAX: usize = 64;

/// Searches for the order.
///
/// # Errors
/// The requests, if there is none.
pub fn find_order(name: &str, recorded: &[NameOperation]) -> Result<(), String> {
    let again = recorded.iter().filter(|recorded| recorded.step == NameStep::CreateBucket);
    let again = again.map(|recorded| NameOperation { acknowledged: false, ..recorded.clone() });
    let told = recorded.iter().map(|each| NameOperation {
        acknowledged: each.acknowledged && !overlaps_a_write(each, recorded),
        ..each.clone()
    });
    let all: Vec<NameOperation> = told.chain(again).collect();
    if all.len() > 2 * REQUESTS_MAX {
        return Err(format!("{name}: {} requests are too many to look for an order", all.len()));
    }
    let mut search = NameOrderSearch { operations: &all, dead_ends: BTreeSet::new() };
    if search.can_order_rest(0, 0, &NameState::Free(0)) {
        return Ok(());
    }
    let lines = recorded.iter().map(|NameOperation { step, began, ended, acknowledged }| {
        let ended = ended.map_or("?".to_owned(), |ended| ended.to_string());
        format!(
            "{step:?} {began}..{ended}{}",
            if *acknowledged { "" } else { " (not acknowledged)" }
        )
    });
    let lines: Vec<String> = lines.collect();
    Err(format!("{name}: in no order can all this have happened: {}", lines.join("; ")))
}

/// Whether an object was written or deleted during this listing.
fn overlaps_a_write(listing: &NameOperation, all: &[NameOperation]) -> bool {
    let NameStep::List(_) = listing.step else { return false };
    let is_concurrent = |other: &NameOperation| {
        listing.ended.is_none_or(|ended| other.began < ended)
            && other.ended.is_none_or(|ended| ended > listing.began)
    };
    let changes = |other: &&NameOperation| {
        matches!(other.step, NameStep::Put(..) | NameStep::DeleteObject(_))
    };
    all.iter().filter(changes).any(is_concurrent)
}

struct NameOrderSearch<'a> {
    operations: &'a [NameOperation],
    /// Dead ends of the search: the requests that had taken effect or never can, and the state that
    /// they led to.
    dead_ends: BTreeSet<(u128, NameState)>,
}

impl NameOrderSearch<'_> {
    /// Whether the other requests are possible after those in `done`, which led to `state`.
    /// `last_begin` is the start of the last of them.
    fn can_order_rest(&mut self, done: u128, last_begin: Tick, state: &NameState) -> bool {
        let all = self.operations;
        let left =
            move |done: u128| all.iter().enumerate().filter(move |(at, _)| done & (1 << at) == 0);
        let is_over =
            |recorded: &NameOperation| recorded.ended.is_some_and(|ended| ended < last_begin);
        let over = left(done).filter(|(_, recorded)| is_over(recorded));
        let mut never = 0;
        let mut missed = false;
        for (at, recorded) in over {
            never |= 1 << at;
            missed |= recorded.acknowledged;
        }
        let done = done | never;
        let mut sure = left(done).filter(|(_, recorded)| recorded.acknowledged).peekable();
        if missed || sure.peek().is_none() {
            return !missed;
        }
        let first_end = sure.filter_map(|(_, recorded)| recorded.ended).min().unwrap_or(Tick::MAX);
        if !self.dead_ends.insert((done, state.clone())) {
            return false;
        }
        let next: Vec<(usize, NameState)> = left(done)
            .filter(|(_, recorded)| recorded.began <= first_end)
            .filter(|(at, recorded)| {
                recorded.acknowledged
                    || !left(done).any(|(other, another)| {
                        can_replace((other, another), (*at, recorded), last_begin)
                    })
            })
            .filter_map(|(at, recorded)| {
                Some((at, apply_operation(recorded, state)?, recorded.acknowledged))
            })
            .filter(|(at, next, sure)| {
                *sure || self.explains_a_response(done, &all[*at].step, state, next)
            })
            .map(|(at, next, _)| (at, next))
            .collect();
        next.into_iter().any(|(at, next)| {
            self.can_order_rest(done | 1 << at, last_begin.max(all[at].began), &next)
        })
    }

    /// Whether an unacknowledged request can explain the answer of another one.
    fn explains_a_response(
        &self,
        done: u128,
        step: &NameStep,
        state: &NameState,
        next: &NameState,
    ) -> bool {
        let shows = |recorded: &NameOperation| match (step, &recorded.step) {
            (NameStep::Put(key, number), NameStep::Read(read, found)) => {
                read == key && *found == Some(*number)
            }
            (NameStep::Put(key, _), NameStep::List(keys)) => keys.contains(key),
            _ => false,
        };
        let is_shown = || {
            let left = self.operations.iter().enumerate().filter(|(at, _)| done & (1 << at) == 0);
            left.filter(|(_, recorded)| recorded.acknowledged).any(|(_, recorded)| shows(recorded))
        };
        match (step, state, next) {
            (NameStep::Read(..) | NameStep::List(_) | NameStep::NoSuchBucket, ..)
            | (_, NameState::Free(_), NameState::Free(_)) => false,
            (NameStep::Put(..), ..) => next != state && is_shown(),
            (NameStep::CreateBucket | NameStep::DeleteBucket | NameStep::DeleteObject(_), ..) => {
                next != state
            }
        }
    }
}

/// Whether an unacknowledged request can replace another one. It can if it is the same, excludes
/// nothing more, and has no more time left.
fn can_replace(
    (at, one): (usize, &NameOperation),
    (than, other): (usize, &NameOperation),
    last_begin: Tick,
) -> bool {
    let end = |recorded: &NameOperation| recorded.ended.unwrap_or(Tick::MAX);
    let began = |recorded: &NameOperation| recorded.began.max(last_begin);
    // The time of a deletion also limits the time of other deletions of the bucket.
    let has_time = if one.step == NameStep::DeleteBucket {
        end(one) == end(other)
    } else {
        end(one) <= end(other)
    };
    !one.acknowledged
        && one.step == other.step
        && has_time
        && began(one) <= began(other)
        && (end(one), began(one), at) < (end(other), began(other), than)
}

/// The state after a request that takes effect now; `None` if that is impossible.
fn apply_operation(recorded: &NameOperation, state: &NameState) -> Option<NameState> {
    let end = recorded.ended.unwrap_or(Tick::MAX);
    match state {
        NameState::Free(deleted) => {
            // After an early end, the deletion must have been early too.
            let still = NameState::Free(end.min(*deleted));
            match &recorded.step {
                NameStep::CreateBucket => Some(NameState::Taken(BTreeMap::new())),
                NameStep::DeleteBucket => {
                    (recorded.acknowledged && recorded.began <= *deleted).then_some(still)
                }
                NameStep::DeleteObject(_) | NameStep::Read(_, None) | NameStep::NoSuchBucket => {
                    Some(still)
                }
                NameStep::List(keys) => keys.is_empty().then_some(still),
                NameStep::Put(..) | NameStep::Read(_, Some(_)) => None,
            }
        }
        NameState::Taken(objects) => {
            let mut objects = objects.clone();
            match &recorded.step {
                NameStep::DeleteBucket => {
                    return objects.is_empty().then_some(NameState::Free(end));
                }
                NameStep::Put(key, number) => {
                    objects.insert(key.clone(), *number);
                }
                NameStep::DeleteObject(key) => {
                    objects.remove(key);
                }
                NameStep::Read(key, found) if objects.get(key) == found.as_ref() => {}
                NameStep::List(keys) if objects.keys().eq(keys) => {}
                NameStep::CreateBucket => {}
                NameStep::NoSuchBucket | NameStep::Read(..) | NameStep::List(_) => return None,
            }
            Some(NameState::Taken(objects))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acknowledged_op(step: NameStep, began: Tick, ended: Tick) -> NameOperation {
        NameOperation { step, began, ended: Some(ended), acknowledged: true }
    }

    fn unacknowledged_op(step: NameStep, began: Tick) -> NameOperation {
        NameOperation { step, began, ended: None, acknowledged: false }
    }

    fn put_step(number: u64) -> NameStep {
        NameStep::Put("k".to_owned(), number)
    }

    fn read_step(number: Option<u64>) -> NameStep {
        NameStep::Read("k".to_owned(), number)
    }

    #[test]
    fn a_second_creation_keeps_the_bucket() {
        let two = [
            acknowledged_op(NameStep::CreateBucket, 1, 2),
            acknowledged_op(put_step(7), 3, 4),
            acknowledged_op(NameStep::CreateBucket, 5, 6),
        ];
        let and = |number| [&two[..], &[acknowledged_op(read_step(number), 7, 8)]].concat();
        assert_eq!(find_order("n", &and(Some(7))), Ok(()));
        assert!(find_order("n", &and(None)).is_err());
    }

    #[test]
    fn concurrent_deletions_of_a_bucket_may_both_succeed() {
        let made = acknowledged_op(NameStep::CreateBucket, 1, 2);
        let two = [
            made.clone(),
            acknowledged_op(NameStep::DeleteBucket, 3, 6),
            acknowledged_op(NameStep::DeleteBucket, 4, 5),
        ];
        assert_eq!(find_order("n", &two), Ok(()));
        let later = [
            made.clone(),
            acknowledged_op(NameStep::DeleteBucket, 3, 4),
            acknowledged_op(NameStep::DeleteBucket, 5, 6),
        ];
        assert!(find_order("n", &later).is_err());
        // By then, another client had seen that it was gone.
        let seen = [
            &two[..2],
            &[
                acknowledged_op(NameStep::NoSuchBucket, 3, 4),
                acknowledged_op(NameStep::DeleteBucket, 5, 7),
            ],
        ]
        .concat();
        assert!(find_order("n", &seen).is_err());
    }

    #[test]
    fn bucket_deletion_must_not_lose_acknowledged_objects() {
        let all = [
            acknowledged_op(NameStep::CreateBucket, 1, 2),
            acknowledged_op(put_step(7), 3, 6),
            acknowledged_op(NameStep::DeleteBucket, 4, 5),
            acknowledged_op(NameStep::NoSuchBucket, 7, 8),
        ];
        assert!(find_order("n", &all).is_err());
        assert_eq!(find_order("n", &[&all[..1], &all[2..]].concat()), Ok(()));
        let removed =
            [&all[..], &[unacknowledged_op(NameStep::DeleteObject("k".to_owned()), 3)]].concat();
        assert_eq!(find_order("n", &removed), Ok(()));
        // It was not acknowledged, so it may be lost.
        let lost = [&all[..1], &[unacknowledged_op(put_step(7), 3)], &all[2..]].concat();
        assert_eq!(find_order("n", &lost), Ok(()));
    }

    #[test]
    fn reads_and_listings_must_show_acknowledged_writes() {
        let made =
            [acknowledged_op(NameStep::CreateBucket, 1, 2), acknowledged_op(put_step(7), 3, 4)];
        let and = |step| [&made[..], &[acknowledged_op(step, 5, 6)]].concat();
        assert_eq!(find_order("n", &and(read_step(Some(7)))), Ok(()));
        assert_eq!(find_order("n", &and(NameStep::List(BTreeSet::from(["k".to_owned()])))), Ok(()));
        for wrong in [
            read_step(None),
            read_step(Some(8)),
            NameStep::List(BTreeSet::new()),
            NameStep::NoSuchBucket,
        ] {
            assert!(find_order("n", &and(wrong.clone())).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_listing_may_miss_a_concurrent_write() {
        let list = |keys: &[&str], began| {
            acknowledged_op(
                NameStep::List(keys.iter().map(|key| (*key).to_owned()).collect()),
                began,
                began + 1,
            )
        };
        let made = acknowledged_op(NameStep::CreateBucket, 1, 2);
        let ends =
            |ended| NameOperation { ended: Some(ended), ..unacknowledged_op(put_step(7), 3) };
        let all = [made.clone(), ends(20), list(&["k"], 5), list(&[], 7)];
        assert_eq!(find_order("n", &all), Ok(()));
        let settled = [made, ends(4), list(&["k"], 5), list(&[], 7)];
        assert!(find_order("n", &settled).is_err());
    }

    #[test]
    fn a_recreated_bucket_must_be_empty() {
        let all = [
            acknowledged_op(NameStep::CreateBucket, 1, 2),
            unacknowledged_op(put_step(7), 3),
            acknowledged_op(read_step(Some(7)), 4, 5),
            unacknowledged_op(NameStep::DeleteObject("k".to_owned()), 6),
            acknowledged_op(NameStep::DeleteBucket, 7, 8),
            acknowledged_op(NameStep::CreateBucket, 9, 10),
        ];
        let and = |number| [&all[..], &[acknowledged_op(read_step(number), 11, 12)]].concat();
        assert_eq!(find_order("n", &and(None)), Ok(()));
        assert!(find_order("n", &and(Some(7))).is_err());
    }

    #[test]
    fn bucket_creation_may_take_effect_again_after_a_concurrent_deletion() {
        let all = [
            acknowledged_op(NameStep::CreateBucket, 1, 9),
            acknowledged_op(put_step(7), 2, 3),
            acknowledged_op(NameStep::DeleteObject("k".to_owned()), 4, 5),
            acknowledged_op(NameStep::DeleteBucket, 6, 7),
            acknowledged_op(read_step(None), 10, 11),
            acknowledged_op(put_step(8), 12, 13),
        ];
        assert_eq!(find_order("n", &all), Ok(()));
    }
}
