//! The times of requests that the table cannot show, because its sizes are small, its disks take no
//! time, and all its nodes answer.

use std::time::Duration;

use mews_core::{
    effect::{Effect, PeerEffect},
    placement::layout::CAPACITY_MIN,
};

use super::play::{ROUND_TRIP, build_plan};
use crate::{
    client::{ClientRequest, TestContent},
    host::Crash,
    scripts::writes_object_row,
    stress::Stress,
    swarm::RunPlan,
};

const FLUSH_TIME: Duration = Duration::from_millis(100);
const KEY: &str = "key/0";

/// A cluster whose hosts are in these zones. Each message takes the same time, also within a zone.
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
    for zones in [&[0, 1, 2][..], &[0, 1, 2, 3, 4]] {
        let keys = (0..1000).map(|number| format!("key/{number}")).collect();
        let took = time_request(&mut start_cluster(zones), &ClientRequest::DeleteObjects(keys));
        assert!(took < ROUND_TRIP * 9 / 2, "{took:?} in the zones {zones:?}");
    }
}

fn put_small(number: u64) -> ClientRequest {
    ClientRequest::Put(KEY.to_owned(), TestContent { number, len: 20 })
}

#[test]
fn small_put_takes_one_flush_within_a_zone_and_two_between_homes() {
    let one = FLUSH_TIME + ROUND_TRIP;
    let two = 2 * FLUSH_TIME + ROUND_TRIP;
    for (zones, expected) in [([0, 0, 0], one), ([0, 0, 1], one), ([0, 1, 2], two)] {
        let stress = &mut start_cluster(&zones);
        stress.cluster.world.flush_time = FLUSH_TIME;
        let mut longest = Duration::ZERO;
        for number in 0..5 {
            longest = longest.max(time_request(stress, &put_small(number)));
            wait(stress, Duration::from_secs(1));
        }
        assert!(longest.abs_diff(expected) < ROUND_TRIP / 2, "{longest:?} in the zones {zones:?}");
    }
}

#[test]
fn head_directly_after_a_put_between_homes_needs_no_repair() {
    let stress = &mut start_cluster(&[0, 1, 2]);
    stress.cluster.world.flush_time = FLUSH_TIME;
    for number in 0..5 {
        time_request(stress, &put_small(number));
        let took = time_request(stress, &ClientRequest::Head(KEY.to_owned()));
        assert!(took < ROUND_TRIP * 3 / 2, "{took:?}");
    }
}

#[test]
fn get_takes_one_round_trip_beside_a_dead_node_that_has_missed_writes() {
    let stress = &mut start_cluster(&[0, 1, 2]);
    stress.stop_host(2, Crash::Kill);
    // The gossip of host 1 then keeps its line to the dead host.
    let dead = stress.cluster.hosts[2].node;
    stress.cluster.hosts[1].record_missed_write(dead, 1000);
    for second in 0..40 {
        stress.expect_status(1, &put_small(second), 200).unwrap();
        wait(stress, Duration::from_secs(1));
        let took = time_request(stress, &ClientRequest::Get(KEY.to_owned()));
        assert!(took < ROUND_TRIP * 3 / 2, "{took:?} after {second} s");
    }
}

#[test]
fn hung_own_disk_delays_a_put_between_homes_by_under_a_second() {
    let stress = &mut start_cluster(&[0, 1, 2]);
    stress.cluster.hosts[0].hold_effects(Some(
        |effect, me| matches!(effect, Effect::At(at, PeerEffect::Commit(_)) if *at == me),
    ));
    for number in 0..5 {
        let took = time_request(stress, &put_small(number));
        assert!(took < Duration::from_secs(1), "{took:?}");
    }
}

/// The connection stays up, so nothing but the writer's report starts a sync.
#[test]
#[ignore = "left to .ci/run"]
fn held_replica_soon_fetches_a_write_whose_answer_came_too_late() {
    let stress = &mut start_cluster(&[0, 1]);
    wait(stress, Duration::from_mins(2));
    stress.cluster.hosts[1].hold_effects(Some(|effect, _| writes_object_row(effect)));
    stress.expect_status(0, &put_small(1), 503).unwrap();
    let cluster = &mut stress.cluster;
    cluster.hosts[1].hold_effects(None);
    cluster.hosts[1].release_effects(&mut cluster.world);
    wait(stress, Duration::from_mins(1));
    for host in [1, 0] {
        let listing = stress.expect_status(host, &ClientRequest::List(10, None), 200).unwrap();
        assert!(String::from_utf8_lossy(&listing.body).contains(KEY), "at host {host}");
    }
}
