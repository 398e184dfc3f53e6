//! Homes with unequal lines: transfers take about as long as the lines demand.

use std::cell::Cell;

use super::{
    SECOND,
    lines::{build_put, check_at_most, time_health, time_request, time_requests, time_until},
    send_request,
};
use crate::{client::ClientRequest, copies, host::Crash, net::ZoneLine, stress::Stress};

const BLOCK: usize = 1 << 20;
const BLOCKS: usize = 48;

/// The round trips, slow starts and intervals of jobs. Fast lines carry all blocks in less.
const FIXED_SECONDS: f64 = 3.0;

/// A heal first compares its rows.
const SYNC_SECONDS: f64 = 9.0;

/// Third copies have yielded to the upload, and the throttle raises their rate with care.
const RESUME_SECONDS: f64 = 6.0;

/// The seconds until a host that has just started has all blocks, from its first request for rows.
fn time_heal(stress: &mut Stress, host: usize) -> Result<f64, String> {
    const SYNC_DELAY: f64 = 5.0;
    let blocks = copies::list_blocks(&stress.cluster, &stress.cluster.hosts[0])?;
    // Files count, not fetches: a late write may still reach the host after its start.
    let found = Cell::new(0);
    let check_files = |stress: &Stress| {
        for (_, block) in &blocks[found.get()..] {
            if !copies::has_file(&stress.cluster.hosts[host], *block) {
                return Err(format!("host {host} lacks block {block}"));
            }
            found.set(found.get() + 1);
        }
        Ok(())
    };
    stress.boot(host)?;
    if check_files(stress).is_ok() {
        return Err(format!("host {host} has nothing to heal"));
    }
    let took = time_until(stress, "the heal does not end", check_files)?;
    time_health(stress).map(|_| took - SYNC_DELAY)
}

/// Three homes and a gateway, whose lines are drawn at random and not measured yet.
pub(super) fn use_unequal_lines(stress: &mut Stress) -> Result<(), String> {
    let lines = [(); 4].map(|()| ZoneLine::draw(&mut stress.rng));
    stress.cluster.net.conditions.lines = lines.into_iter().enumerate().collect();
    let [a, b, c, gateway] = lines;
    let check = |what: &str, took: f64, rate: u64| {
        let allowed = (BLOCKS * BLOCK) as f64 / rate as f64;
        let what = format!("seconds of the {what} on {lines:?}");
        check_at_most(&what, took, 1.5 * allowed + FIXED_SECONDS)
    };
    time_health(stress)?;
    let began = stress.cluster.world.now;
    time_request(stress, 0, build_put(0, BLOCKS * BLOCK))?;
    stress.wait_until("copies are missing", 3600 * SECOND, SECOND / 4, |stress| {
        copies::check_copies(&stress.cluster, &stress.cluster.hosts[0])
    })?;
    let took = stress.cluster.world.now.since(began).as_secs_f64() - RESUME_SECONDS;
    let copies = check("copies", took, a.up.min(b.down).min(c.down).min((a.up + b.up + c.up) / 2));

    let took = time_request(stress, 3, ClientRequest::Get("key/0".to_owned()))?;
    let download = check("download", took, gateway.down.min(a.up + b.up + c.up));

    stress.stop_host(2, Crash::Kill);
    stress.run_until(stress.cluster.world.now.after(SECOND))?;
    // Only the heal is timed, and fast lines cost fewer events.
    let fast = (0..4).map(|zone| (zone, ZoneLine { up: 1 << 27, down: 1 << 27, jitter_us: 0 }));
    let drawn = std::mem::replace(&mut stress.cluster.net.conditions.lines, fast.collect());
    time_request(stress, 0, build_put(1, BLOCKS * BLOCK))?;
    stress.cluster.net.conditions.lines = drawn;
    let heal = check("heal", time_heal(stress, 2)? - SYNC_SECONDS, c.down.min(a.up + b.up));
    copies.and(download).and(heal)
}

pub(super) fn heal_small_objects(stress: &mut Stress) -> Result<(), String> {
    const OBJECTS: usize = 1500;
    time_health(stress)?;
    stress.stop_host(2, Crash::Kill);
    for number in 0..OBJECTS {
        send_request(stress, 0, build_put(number as u64, 20_000));
        time_requests(stress, 20)?;
    }
    time_requests(stress, 0)?;
    // With four blocks for each round trip, the heal would take 80 s.
    check_at_most("seconds of the heal", time_heal(stress, 2)?, 16.0)
}
