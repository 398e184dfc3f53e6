//! What the random stories of backups and of imports have in common.

use std::{
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

/// More than one, because a story often waits, as for a node to notice its clock.
const STORIES_PER_CORE: usize = 3;

/// SplitMix64.
pub struct Dice(pub u64);

impl Dice {
    pub fn roll(&mut self, sides: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % sides as u64) as usize
    }
}

/// The seeds of an environment variable with the value `FIRST..END`.
pub fn read_seeds(variable: &str) -> Option<Range<u64>> {
    let seeds = std::env::var(variable).ok()?;
    let (first, end) = seeds.split_once("..").expect("FIRST..END");
    Some(first.parse().expect("a number")..end.parse().expect("a number"))
}

/// Plays a story for each input, several at a time, and fails with all that have failed. Returns
/// their results in no particular order.
pub fn play_all<T: Sync, R: Send>(inputs: &[T], play: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let play_rest = || {
        let mut outcomes = Vec::new();
        while let Some(input) = inputs.get(next.fetch_add(1, Ordering::Relaxed)) {
            outcomes.push(catch_unwind(AssertUnwindSafe(|| play(input))));
        }
        outcomes
    };
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let mut results = Vec::new();
    let mut failures = Vec::new();
    thread::scope(|scope| {
        let players = Vec::from_iter((0..cores * STORIES_PER_CORE).map(|_| scope.spawn(play_rest)));
        for outcome in players.into_iter().flat_map(|it| it.join().expect("panics are caught")) {
            match outcome.map_err(|panic| panic.downcast::<String>()) {
                Ok(result) => results.push(result),
                Err(text) => failures.push(text.map_or("a panic".to_owned(), |it| *it)),
            }
        }
    });
    let failed = failures.len();
    let all = inputs.len();
    assert!(failures.is_empty(), "{failed} of {all} stories fail:\n{}", failures.join("\n"));
    results
}
