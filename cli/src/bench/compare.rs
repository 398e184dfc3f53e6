//! Runs a workload on one endpoint, or alternately on two, so that other load on the machine
//! affects both.

use super::{
    fixture::Fixture,
    load::Measurement,
    workload::{Workload, WorkloadKind},
};
use crate::failure::Failure;

/// The number of turns of each endpoint for a workload.
const ROUNDS: u32 = 4;

/// An endpoint, and the server's processes.
pub struct Contender<'a> {
    pub fixture: Fixture,
    pub pids: &'a [u32],
}

pub fn measure_all(
    sides: &mut [Contender<'_>],
    workload: &Workload,
) -> Result<Vec<Measurement>, Failure> {
    let rounds = if sides.len() == 1 { 1 } else { ROUNDS };
    let mut outcomes = vec![Measurement::default(); sides.len()];
    for round in 0..rounds {
        let share = round_share(workload, round, rounds);
        if share.count == Some(0) {
            continue;
        }
        let mut order: Vec<usize> = (0..sides.len()).collect();
        // The second turn finds a warmer machine or a busier disk, so the order alternates too.
        if round % 2 == 1 {
            order.reverse();
        }
        for at in order {
            let Contender { fixture, pids } = &mut sides[at];
            outcomes[at].append(&fixture.measure(&share, pids)?);
        }
    }
    Ok(outcomes)
}

fn round_share(workload: &Workload, round: u32, rounds: u32) -> Workload {
    let part = |all: u64| {
        let round = u64::from(round);
        let rounds = u64::from(rounds);
        all / rounds + u64::from(round < all % rounds)
    };
    let objects = if workload.kind == WorkloadKind::Delete {
        part(workload.objects).max(1)
    } else {
        workload.objects
    };
    let duration =
        if workload.count.is_some() { workload.duration } else { workload.duration / rounds };
    Workload { duration, count: workload.count.map(part), objects, ..workload.clone() }
}

#[cfg(test)]
mod tests {
    use argh::FromArgs;

    use super::*;
    use crate::bench::BenchArgs;

    #[test]
    fn round_shares_add_up_to_the_workload() {
        let row = |words: &[&str]| {
            let args = BenchArgs::from_args(&["bench"], words).unwrap();
            Workload::new(args.kind.unwrap(), args.size, args.connections, &args)
        };
        let counted = row(&["put", "--count", "10"]);
        let counts = (0..4).map(|round| round_share(&counted, round, 4).count.unwrap());
        assert_eq!(counts.collect::<Vec<_>>(), [3, 3, 2, 2]);
        let timed = row(&["get", "--duration", "6s"]);
        let times = (0..4).map(|round| round_share(&timed, round, 4).duration);
        assert_eq!(times.sum::<std::time::Duration>(), timed.duration);
        assert_eq!(round_share(&timed, 0, 4).objects, timed.objects, "the same objects each time");
        let deleted = row(&["delete", "--count", "10"]);
        let objects = (0..4).map(|round| round_share(&deleted, round, 4).objects);
        assert_eq!(objects.sum::<u64>(), 10);
        assert_eq!(round_share(&counted, 0, 1), counted);
    }
}
