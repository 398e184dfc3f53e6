//! A checker for linearizability: whether there is an order of all operations in which every answer
//! is right, and which agrees with time (Wing and Gong, 1993). An operation that ended before
//! another one began precedes it, and each takes effect once.
//!
//! The search follows the history in time and orders an operation only when it must: when it ends
//! (Lowe, 2017). It only keeps the possible states at that moment, each with the operations in
//! flight that have already taken effect. So the cost depends on the overlap of operations, not on
//! the length of the history: without operations in flight, only states are left. A write that no
//! client can have seen is not ordered at all.

use std::collections::BTreeSet;

/// Logical time, in the order of the clients' requests and answers.
pub type Tick = u64;

#[derive(Clone, Debug)]
pub struct Operation<S> {
    /// The action, and its result.
    pub step: S,
    /// When it was sent.
    pub began: Tick,
    /// The last moment at which it can have taken effect, if any.
    pub ended: Option<Tick>,
    /// Whether it was acknowledged, and so has taken effect. Otherwise it may have done so at any
    /// time from its start to its end, or not at all.
    pub acknowledged: bool,
}

/// The semantics of operations.
pub trait Model {
    /// The contents of the store, as far as known.
    type State: Clone + Ord;
    /// The action of an operation, and its result.
    type Step: Clone + PartialEq;

    /// The state after an operation; `None` if its answer is impossible.
    fn apply(operation: &Operation<Self::Step>, state: &Self::State) -> Option<Self::State>;

    fn is_read(step: &Self::Step) -> bool;

    /// Whether no client can tell, after `later`, if `earlier` took effect just before it.
    fn hides(later: &Self::Step, earlier: &Self::Step) -> bool;

    /// Whether the answer of a read, or the success of a conditional write, may depend on this
    /// write.
    fn depends_on(read: &Self::Step, write: &Self::Step) -> bool;
}

/// A possible state at a moment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<S> {
    /// The operations in flight that have taken effect, if a client has seen that.
    done: Vec<usize>,
    /// Acknowledged writes in flight that may have taken effect just before another write, which
    /// hid them.
    hidden: Vec<usize>,
    state: S,
}

/// The maximum number of steps to end one operation. Their memory is about 10 MiB.
const STEPS_MAX: usize = 20_000;

/// The reason why no valid order was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// The answer of this operation is impossible in any order of the operations before it.
    Impossible(usize),
    /// Too many operations overlap with this one for a search.
    TooManyOverlaps(usize),
}

/// Searches for the order.
///
/// # Errors
/// [`Violation`], with the index of the first operation for which there is none.
pub fn check<M: Model>(
    operations: &[Operation<M::Step>],
    start: M::State,
) -> Result<(), Violation> {
    let mut events = Vec::with_capacity(2 * operations.len());
    // A read without a response constrains nothing.
    let is_relevant =
        |operation: &Operation<M::Step>| operation.acknowledged || !M::is_read(&operation.step);
    for (at, operation) in
        operations.iter().enumerate().filter(|(_, operation)| is_relevant(operation))
    {
        events.push((operation.began, false, at));
        events.extend(operation.ended.map(|ended| (ended, true, at)));
    }
    events.sort_unstable();
    let mut search = OrderSearch::<M> { operations, in_flight: Vec::new() };
    let first = Candidate { done: Vec::new(), hidden: Vec::new(), state: start };
    let mut candidates = BTreeSet::from([first]);
    for (_, ends, at) in events {
        if ends {
            candidates = search.end_operation(at, candidates)?;
        } else {
            search.in_flight.push(at);
            candidates = candidates.into_iter().map(|each| search.apply_reads(each)).collect();
        }
    }
    Ok(())
}

/// An operation in words: its step, its times, and whether it was acknowledged.
pub fn describe_operation<S: std::fmt::Debug>(operation: &Operation<S>) -> String {
    let Operation { step, began, ended, acknowledged } = operation;
    let ended = ended.map_or("?".to_owned(), |ended| ended.to_string());
    format!("{step:?} {began}..{ended}{}", if *acknowledged { "" } else { " (not acknowledged)" })
}

struct OrderSearch<'a, M: Model> {
    operations: &'a [Operation<M::Step>],
    in_flight: Vec<usize>,
}

impl<M: Model> OrderSearch<'_, M> {
    /// The possible states after the end of operation `at`.
    fn end_operation(
        &mut self,
        at: usize,
        candidates: BTreeSet<Candidate<M::State>>,
    ) -> Result<BTreeSet<Candidate<M::State>>, Violation> {
        let mut next = BTreeSet::new();
        let mut seen = BTreeSet::new();
        for each in candidates {
            let is_over = !self.operations[at].acknowledged || each.hidden.contains(&at);
            if is_over && !each.done.contains(&at) {
                next.insert(each.clone().without(at));
            }
            self.explore_orders(at, each, None, &mut seen, &mut next);
            if seen.len() > STEPS_MAX {
                return Err(Violation::TooManyOverlaps(at));
            }
        }
        self.in_flight.retain(|open| *open != at);
        if next.is_empty() {
            Err(Violation::Impossible(at))
        } else {
            Ok(self.prune_dominated(next))
        }
    }

    /// Removes states whose possible successors are all covered by another state.
    fn prune_dominated(
        &self,
        candidates: BTreeSet<Candidate<M::State>>,
    ) -> BTreeSet<Candidate<M::State>> {
        let mut best: Vec<Candidate<M::State>> = Vec::new();
        for each in candidates {
            if !best.iter().any(|other| self.dominates(other, &each)) {
                best.retain(|other| !self.dominates(&each, other));
                best.push(each);
            }
        }
        best.into_iter().collect()
    }

    /// Whether `one` covers all possible successors of `other`: more reads have their answers, and
    /// more writes can still take effect, or need not.
    fn dominates(&self, one: &Candidate<M::State>, other: &Candidate<M::State>) -> bool {
        let reads = |at: &usize| M::is_read(&self.operations[*at].step);
        let is_free = |at: &usize| {
            one.done.contains(at) || one.hidden.contains(at) || !self.operations[*at].acknowledged
        };
        one.state == other.state
            && one.done.iter().all(|at| reads(at) || other.done.contains(at))
            && other.done.iter().all(|at| one.done.contains(at) || (!reads(at) && is_free(at)))
            && other.hidden.iter().all(is_free)
    }

    /// Lets operations in flight take effect, in every distinguishable order, until `goal` has.
    /// `last` took effect just before, and no client has seen it yet.
    fn explore_orders(
        &self,
        goal: usize,
        now: Candidate<M::State>,
        last: Option<usize>,
        seen: &mut BTreeSet<(Candidate<M::State>, Option<usize>)>,
        reached: &mut BTreeSet<Candidate<M::State>>,
    ) {
        if now.done.contains(&goal) {
            reached.insert(now.without(goal));
            return;
        }
        if seen.len() > STEPS_MAX || !seen.insert((now.clone(), last)) {
            return;
        }
        for at in &self.in_flight {
            let step = &self.operations[*at].step;
            let hides = |last: usize| M::hides(step, &self.operations[last].step);
            if now.done.contains(at)
                || last.is_some_and(hides)
                || !(*at == goal || self.is_needed(*at, goal, &now.done))
            {
                continue;
            }
            let Some(next) = self.apply_operation(*at, &now) else { continue };
            let count = next.done.len();
            let next = self.apply_reads(next);
            let is_seen = next.done.len() > count;
            self.explore_orders(goal, next, (!is_seen).then_some(*at), seen, reached);
        }
    }

    /// The possible state after an operation has taken effect.
    fn apply_operation(&self, at: usize, now: &Candidate<M::State>) -> Option<Candidate<M::State>> {
        let state = M::apply(&self.operations[at], &now.state)?;
        let mut next = Candidate { state, ..now.clone() };
        next.hidden.retain(|hidden| *hidden != at);
        insert_sorted(&mut next.done, at);
        let open =
            || self.in_flight.iter().filter(|other| **other != at && !now.done.contains(other));
        for other in open() {
            let operation = &self.operations[*other];
            let follows = |state: &M::State| M::apply(operation, state).is_some();
            let follows_another = |another: &usize| {
                let state = M::apply(&self.operations[*another], &now.state);
                another != other && state.is_some_and(|state| follows(&state))
            };
            if operation.acknowledged
                && !M::is_read(&operation.step)
                && M::hides(&self.operations[at].step, &operation.step)
                && (follows(&now.state) || open().any(follows_another))
            {
                insert_sorted(&mut next.hidden, *other);
            }
        }
        Some(next)
    }

    /// Whether a write must take effect before its end. It must if an operation in flight may
    /// depend on it, and no other write of the same kind with less time left can replace it.
    fn is_needed(&self, at: usize, goal: usize, done: &[usize]) -> bool {
        let this = &self.operations[at];
        let end = |at: usize| (self.operations[at].ended.unwrap_or(Tick::MAX), at);
        let open = || self.in_flight.iter().filter(|other| **other != at && !done.contains(other));
        let depends = |other: &usize| {
            let another = &self.operations[*other];
            if M::is_read(&another.step) {
                another.acknowledged && M::depends_on(&another.step, &this.step)
            } else {
                M::depends_on(&another.step, &this.step)
                    || (*other == goal && !M::hides(&another.step, &this.step))
            }
        };
        let replaces = |other: &usize| {
            let another = &self.operations[*other];
            !this.acknowledged
                && !another.acknowledged
                && end(*other) < end(at)
                && another.step == this.step
        };
        !M::is_read(&this.step) && open().any(depends) && !open().any(replaces)
    }

    /// Lets reads take effect that match this state. Doing so as early as possible excludes
    /// nothing.
    fn apply_reads(&self, mut now: Candidate<M::State>) -> Candidate<M::State> {
        for at in &self.in_flight {
            let operation = &self.operations[*at];
            if operation.acknowledged
                && M::is_read(&operation.step)
                && !now.done.contains(at)
                && M::apply(operation, &now.state).is_some()
            {
                insert_sorted(&mut now.done, *at);
            }
        }
        now
    }
}

impl<S> Candidate<S> {
    /// The same state after the end of an operation.
    fn without(mut self, at: usize) -> Self {
        self.done.retain(|done| *done != at);
        self.hidden.retain(|hidden| *hidden != at);
        self
    }
}

fn insert_sorted(sorted: &mut Vec<usize>, at: usize) {
    debug_assert!(sorted.is_sorted());
    if let Err(place) = sorted.binary_search(&at) {
        sorted.insert(place, at);
    }
}
