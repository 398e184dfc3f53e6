//! The times of writes that the table cannot show, because its sizes are small and its disks take
//! no time.

use std::time::Duration;

use mews_core::placement::layout::CAPACITY_MIN;

use super::play::{ROUND_TRIP, build_plan};
use crate::{client::ClientRequest, stress::Stress, swarm::RunPlan};

/// A cluster with exact timing, whose hosts are in these zones.
fn start_cluster(zones: &[usize]) -> Stress {
    let replication = u16::try_from(zones.len().min(3)).unwrap();
    let plan = RunPlan { zones: zones.to_vec(), replication, ..build_plan(zones.len()) };
    let mut stress = Stress::new(1, plan);
    stress.cluster.world.has_exact_timing = true;
    stress.create_empty_cluster(|_| CAPACITY_MIN).unwrap();
    wait(&mut stress, Duration::from_secs(10));
    stress
}

fn wait(stress: &mut Stress, time: Duration) {
    stress.run_until(stress.cluster.world.now.after(time)).unwrap();
}

/// The duration of a successful request at host 0.
fn time_request(stress: &mut Stress, request: &ClientRequest) -> Duration {
    let began = stress.cluster.world.now;
    stress.expect_status(0, request, 200).unwrap();
    stress.cluster.world.now.since(began)
}

#[test]
fn deletion_of_1000_keys_takes_at_most_four_round_trips() {
    for zones in [&[0, 1, 2][..], &[0, 1, 2, 0, 1]] {
        let keys = (0..1000).map(|number| format!("key/{number}")).collect();
        let took = time_request(&mut start_cluster(zones), &ClientRequest::DeleteObjects(keys));
        assert!(took < ROUND_TRIP * 9 / 2, "{took:?} in the zones {zones:?}");
    }
}
