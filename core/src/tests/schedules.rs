//! Concurrent requests, with their calls in any order.

use crate::testing::cluster::{Cluster, Session};

/// Runs both to their ends. `schedule` contains the index of the next call among the pending ones
/// of both; after its end, the first one is next. Returns how many calls were pending at each step.
pub(super) fn run_schedule(
    cluster: &mut Cluster,
    sessions: &mut [Session; 2],
    schedule: &[usize],
) -> Vec<usize> {
    let mut choices = Vec::new();
    while !sessions.iter().all(Session::is_done) {
        let calls = list_pending_calls(sessions);
        if calls.is_empty() {
            // Each request waits for the other one to finish.
            for session in &mut *sessions {
                session.fire_timer(cluster);
            }
            continue;
        }
        let choice = schedule.get(choices.len()).copied().unwrap_or(0);
        choices.push(calls.len());
        let (at, id) = calls[choice];
        sessions[at].deliver(cluster, id);
    }
    for session in sessions {
        session.run(cluster);
    }
    choices
}

/// Tries every order of the first `depth` calls; later ones go as they come. `play` plays one order
/// by [`run_schedule`]. Returns the number of orders.
pub(super) fn try_every_order(depth: usize, mut play: impl FnMut(&[usize]) -> Vec<usize>) -> usize {
    let mut played = 0;
    let mut schedule: Vec<usize> = Vec::new();
    loop {
        let choices = play(&schedule);
        played += 1;
        // The next schedule in lexicographic order: the last choice that can be increased.
        schedule.resize(choices.len().min(depth), 0);
        while let Some(last) = schedule.pop() {
            if last + 1 < choices[schedule.len()] {
                schedule.push(last + 1);
                break;
            }
        }
        if schedule.is_empty() {
            return played;
        }
    }
}

/// Pseudorandom numbers from a seed.
pub(super) struct SeededRandom(u64);

impl SeededRandom {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(super) fn below(&mut self, below: usize) -> usize {
        let hash = blake3::hash(&self.0.to_le_bytes());
        self.0 = u64::from_le_bytes(hash.as_bytes()[..8].try_into().expect("eight"));
        usize::try_from(self.0 % below as u64).expect("small")
    }
}

/// Runs both to their ends, with their calls in a random order drawn from `seed`, and timers in
/// between.
pub(super) fn run_in_random_order(cluster: &mut Cluster, sessions: &mut [Session; 2], seed: u64) {
    let mut random = SeededRandom::new(seed);
    while !sessions.iter().all(Session::is_done) {
        let calls = list_pending_calls(sessions);
        if calls.is_empty() || random.below(20) == 0 {
            let waiting = sessions.iter_mut().filter(|session| !session.is_done());
            for session in waiting {
                session.fire_timer(cluster);
            }
        } else {
            let (at, id) = calls[random.below(calls.len())];
            sessions[at].deliver(cluster, id);
        }
    }
    for session in sessions {
        session.run(cluster);
    }
}

fn list_pending_calls(sessions: &[Session; 2]) -> Vec<(usize, crate::effect::EffectId)> {
    let of = |at: usize| sessions[at].pending_calls().into_iter().map(move |(id, _)| (at, id));
    (0..2).flat_map(of).collect()
}
