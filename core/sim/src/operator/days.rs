//! Waits of many days in which holds and the trash can expire. A single jump would not do: one run
//! of the jobs dates the replacement of a daily snapshot, and only a later one ends its hold.

use std::time::Duration;

use super::{DAY, MINUTE, Operator, SECOND};

/// How long the machines run after each jump.
const AWAKE_TIME: Duration = Duration::from_mins(2);

/// The jumps that add up to this time, together with the waits after them. The first one reaches
/// the check that follows an hour after a recovery, and the second one the next daily snapshot.
/// None is as long as the life of the trash, for which all machines would have to be off.
fn list_jumps(time: Duration) -> Vec<Duration> {
    let mut lengths = [70 * MINUTE, DAY].into_iter();
    let mut jumps = Vec::new();
    let mut rest = time;
    while rest > AWAKE_TIME {
        let jump = lengths.next().unwrap_or(3 * DAY).min(rest - AWAKE_TIME);
        jumps.push(jump);
        rest -= jump + AWAKE_TIME;
    }
    jumps
}

impl Operator<'_> {
    pub(super) fn pass_days(&mut self, time: Duration) -> Result<(), String> {
        self.wait(AWAKE_TIME)?;
        for jump in list_jumps(time.saturating_sub(AWAKE_TIME)) {
            self.run_until_idle()?;
            self.stress.cluster.skip_time(jump);
            self.wait(AWAKE_TIME)?;
        }
        Ok(())
    }

    /// Runs until no call is in flight, because a jump would time such a call out. Gives up after
    /// 20 s.
    fn run_until_idle(&mut self) -> Result<(), String> {
        let stress = &mut *self.stress;
        let end = stress.cluster.world.now.after(20 * SECOND);
        while stress.cluster.next_event_at().is_some_and(|at| at < end)
            && (!stress.cluster.is_idle() || stress.cluster.net.has_bytes_in_flight())
        {
            stress.step()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jumps_fill_the_time_and_are_shorter_than_the_life_of_the_trash() {
        for time in [7 * DAY, 14 * DAY] {
            let jumps = list_jumps(time);
            assert_eq!(jumps.iter().map(|jump| *jump + AWAKE_TIME).sum::<Duration>(), time);
            assert!(jumps.iter().all(|jump| *jump < 4 * DAY), "{jumps:?}");
        }
    }
}
