//! Lets the edits of one row that this node has received take turns, in the order of their arrival.
//!
//! Otherwise, a refused edit pauses while each new one tries at once, so in a stream of edits the
//! oldest has the worst chances. A turn is no lock: the guard at the arbiter still decides.
//!
//! A cancelled task returns nothing, so each place in a queue lapses by time.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use mews_base::time::Instant;
use mews_store::Table;

/// A turn lapses after this time. It covers a read and a commit between continents, on hard disks.
const TURN_MAX: Duration = Duration::from_secs(3);

/// A waiting edit asks again after this time for each edit before it.
const WAIT_PER_PLACE: Duration = Duration::from_millis(5);
const WAIT_MAX: Duration = Duration::from_millis(100);

/// A waiting edit loses its place if it has not asked for this long.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// A table, and the key of a row in it.
pub type EditedRow = (Table, Vec<u8>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EditTicket {
    pub number: u64,
    /// When to ask again. `None` if the edit has its turn.
    pub wait: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct Place {
    number: u64,
    lapses_at: Instant,
}

/// It has one place for each waiting request or job.
#[derive(Clone, Debug, Default)]
pub struct EditTurns {
    /// Each queue is sorted by number.
    queues: BTreeMap<EditedRow, VecDeque<Place>>,
    last_number: u64,
}

impl EditTurns {
    /// `number` is that of the edit's last ticket. Without one, or if its place has lapsed, the
    /// edit goes to the end of the queue.
    pub fn take_turn(&mut self, now: Instant, row: EditedRow, number: Option<u64>) -> EditTicket {
        if number.is_none() {
            self.queues.retain(|_, queue| queue.iter().any(|place| place.lapses_at > now));
        }
        let queue = self.queues.entry(row).or_default();
        let has_lapsed = |place: &mut Place| place.lapses_at <= now && Some(place.number) != number;
        while queue.pop_front_if(has_lapsed).is_some() {}
        let found = number.and_then(|it| queue.binary_search_by_key(&it, |it| it.number).ok());
        let position = found.unwrap_or_else(|| {
            self.last_number += 1;
            queue.push_back(Place { number: self.last_number, lapses_at: now });
            queue.len() - 1
        });
        let place = &mut queue[position];
        place.lapses_at = now.after(if position == 0 { TURN_MAX } else { SILENCE_MAX });
        let places = u32::try_from(position).unwrap_or(u32::MAX);
        let wait = (position > 0).then(|| WAIT_PER_PLACE.saturating_mul(places).min(WAIT_MAX));
        EditTicket { number: place.number, wait }
    }

    pub fn end_turn(&mut self, row: &EditedRow, number: u64) {
        let Some(queue) = self.queues.get_mut(row) else { return };
        queue.retain(|place| place.number != number);
        if queue.is_empty() {
            self.queues.remove(row);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name_row(key: &str) -> EditedRow {
        (Table::AccessKey, key.into())
    }

    #[test]
    fn edits_of_one_row_go_in_the_order_of_their_arrival() {
        let (mut turns, now) = (EditTurns::default(), Instant::default());
        let [first, second, third] = [(); 3].map(|()| turns.take_turn(now, name_row("a"), None));
        assert_eq!([first, second, third].map(|it| it.wait.is_none()), [true, false, false]);
        assert_eq!(turns.take_turn(now, name_row("b"), None).wait, None);
        turns.end_turn(&name_row("a"), first.number);
        assert!(turns.take_turn(now, name_row("a"), Some(third.number)).wait.is_some());
        assert_eq!(turns.take_turn(now, name_row("a"), Some(second.number)).wait, None);
    }

    #[test]
    fn cancelled_edits_lose_their_turn_and_their_places() {
        let (mut turns, now) = (EditTurns::default(), Instant::default());
        let [.., last] = [(); 3].map(|()| turns.take_turn(now, name_row("a"), None));
        assert_eq!(
            turns.take_turn(now.after(TURN_MAX), name_row("a"), Some(last.number)).wait,
            None
        );
        turns.take_turn(now.after(2 * TURN_MAX), name_row("b"), None);
        assert_eq!(turns.queues.len(), 1);
    }
}
