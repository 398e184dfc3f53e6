//! Household lines with blocks of real size. A scenario names one with `script =`, and gives the
//! rate of the uplinks.

use std::time::Duration;

use mews_core::{
    admin,
    id::ClusterId,
    node::{control, status::Status},
    placement::layout::Parameters,
    view::{Consistency, Tuning},
};

use super::{SECOND, ScriptFn, partition_hosts, send_request};
use crate::{
    client::{ClientRequest, TestContent},
    copies,
    host::Crash,
    stress::Stress,
};

const MB: usize = 1_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const HOUR: Duration = Duration::from_hours(1);

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    Some(match name {
        "upload-once" => upload_once,
        "crowd-the-uplink" => saturate_uplink,
        "lose-the-chosen-holder" => lose_the_chosen_holder,
        "hang-a-holders-disk" => super::uploads::hang_a_holders_disk,
        "download-at-a-gateway" => download_at_a_gateway,
        "use-unequal-lines" => super::homes::use_unequal_lines,
        "heal-small-objects" => super::homes::heal_small_objects,
        "heal-a-node" => heal_a_node,
        "write-behind-nat" => write_behind_nat,
        "share-a-home" => connect_behind_same_nat,
        "cut-two-sites" => cut_two_sites,
        "stay-idle" => stay_idle,
        "lose-the-first-of-three" => super::growth::lose_the_first_of_three,
        _ => return None,
    })
}

pub(super) fn check_at_most(what: &str, found: f64, most: f64) -> Result<(), String> {
    if found <= most { Ok(()) } else { Err(format!("{what}: {found:.2}, but at most {most:.2}")) }
}

/// The seconds that one uplink needs for this many bytes.
fn uplink_seconds(stress: &Stress, bytes: usize) -> f64 {
    bytes as f64 / stress.plan.network.uplink_rate.expect("the scenario has lines") as f64
}

pub(super) fn count_uploaded(stress: &Stress, zones: &[usize]) -> f64 {
    zones.iter().filter_map(|zone| stress.cluster.net.uploaded.get(zone)).sum::<u64>() as f64
}

fn read_status(stress: &Stress, host: usize) -> Result<Status, String> {
    stress.cluster.hosts[host].status(&stress.cluster.world).ok_or(format!("host {host} is down"))
}

/// A PUT of bytes that do not compress.
pub(super) fn build_put(number: u64, len: usize) -> ClientRequest {
    ClientRequest::Put(format!("key/{number}"), TestContent { number: 2 * (1_000 + number), len })
}

/// The seconds until a condition holds.
pub(super) fn time_until(
    stress: &mut Stress,
    what: &str,
    holds: impl Fn(&Stress) -> Result<(), String>,
) -> Result<f64, String> {
    let began = stress.cluster.world.now;
    stress.wait_until(what, HOUR, POLL_INTERVAL, holds)?;
    Ok(stress.cluster.world.now.since(began).as_secs_f64())
}

/// The seconds until at most `left` requests are open. None may get a 503.
pub(super) fn time_requests(stress: &mut Stress, left: usize) -> Result<f64, String> {
    let took = time_until(stress, "requests are open", |stress| {
        check_at_most("their number", stress.request_hosts.len() as f64, left as f64)
    })?;
    check_at_most("answers of 503", stress.clients.unavailable as f64, 0.0).map(|()| took)
}

pub(super) fn time_request(
    stress: &mut Stress,
    host: usize,
    request: ClientRequest,
) -> Result<f64, String> {
    send_request(stress, host, request);
    time_requests(stress, 0)
}

/// The seconds until host 0 claims health with all copies in place.
pub(super) fn time_health(stress: &mut Stress) -> Result<f64, String> {
    time_until(stress, "the cluster is not healthy", |stress| {
        let status = read_status(stress, 0)?;
        if !admin::is_healthy(&status, Consistency::Consistent) {
            return Err(format!("{:?}", status.nodes));
        }
        copies::check_copies(&stress.cluster, &stress.cluster.hosts[0])
    })
}

fn upload_once(stress: &mut Stress) -> Result<(), String> {
    const SIZE: usize = 30 * MB;
    time_health(stress)?;
    let before = count_uploaded(stress, &[0]);
    let took = time_request(stress, 0, build_put(0, SIZE))?;
    check_at_most("seconds of the PUT", took, 1.25 * uplink_seconds(stress, SIZE))?;
    check_at_most("seconds until the third copy", time_health(stress)?, 10.0)?;
    check_at_most(
        "crossings of the uplink",
        (count_uploaded(stress, &[0]) - before) / SIZE as f64,
        1.15,
    )?;
    let status = read_status(stress, 1)?;
    let lines = status.nodes.iter().flat_map(|node| &node.network.lines);
    // The writer may send all blocks to one site. The other one has then had nothing to measure.
    let from_writer = lines.filter(|line| line.peer == stress.cluster.hosts[0].node);
    let rate = from_writer.filter_map(|line| line.rate).max();
    // Two connections may have shared the line.
    let share = uplink_seconds(stress, rate.ok_or("no rate is shown")? as usize);
    check_at_most("error of the measured rate", (share - 0.75).abs(), 0.4)
}

fn saturate_uplink(stress: &mut Stress) -> Result<(), String> {
    const PART: usize = 5 * MB;
    time_health(stress)?;
    let alone = time_request(stress, 0, build_put(20, 100_000))?;
    for number in 0..10 {
        send_request(stress, 0, build_put(number, PART));
    }
    let mut took = time_requests(stress, 9)?;
    check_at_most("seconds of the first upload", took, 3.0 * uplink_seconds(stress, PART))?;
    for (number, len) in [(21, 1000), (22, 100_000)] {
        let small = send_request(stress, 0, build_put(number, len));
        let began = stress.cluster.world.now;
        super::wait_for_response(stress, small)?;
        let beside = stress.cluster.world.now.since(began).as_secs_f64();
        check_at_most("seconds of a small PUT", beside, alone + 1.5)?;
        took += beside;
    }
    took += time_requests(stress, 0)?;
    check_at_most("seconds of all uploads", took, 1.25 * uplink_seconds(stress, 10 * PART))?;
    time_health(stress)?;
    (0..3).try_for_each(|host| {
        match read_status(stress, host)?.jobs.iter().find(|job| job.errors > 0) {
            Some(job) => Err(format!("a job has failed on host {host}: {job:?}")),
            None => Ok(()),
        }
    })
}

/// The connection to the replica that gets the upload hangs, and no node has noticed yet.
fn lose_the_chosen_holder(stress: &mut Stress) -> Result<(), String> {
    for host in [1, 2] {
        time_health(stress)?;
        partition_hosts(stress, &[host], &[0, 3 - host]);
        let took = time_request(stress, 0, build_put(host as u64, 4 * MB))?;
        check_at_most("seconds of the PUT", took, 5.0 + uplink_seconds(stress, 4 * MB))?;
        stress.cluster.net.heal(&mut stress.cluster.world);
    }
    time_health(stress).map(drop)
}

fn download_at_a_gateway(stress: &mut Stress) -> Result<(), String> {
    const SIZE: usize = 40 * MB;
    time_request(stress, 0, build_put(0, SIZE))?;
    time_health(stress)?;
    let before = count_uploaded(stress, &[0, 1, 2]);
    let took = time_request(stress, 3, ClientRequest::Get("key/0".to_owned()))?;
    check_at_most(
        "loads of each byte",
        (count_uploaded(stress, &[0, 1, 2]) - before) / SIZE as f64,
        1.05,
    )?;
    check_at_most("seconds of the GET", took, 0.7 * uplink_seconds(stress, SIZE))
}

fn heal_a_node(stress: &mut Stress) -> Result<(), String> {
    const SIZE: usize = 60 * MB;
    for (number, share) in [(0, 1), (1, 4)] {
        time_health(stress)?;
        stress.stop_host(2, Crash::Kill);
        time_request(stress, 0, build_put(number, SIZE))?;
        let background_rate =
            stress.plan.network.uplink_rate.filter(|_| share > 1).map(|rate| rate / share);
        for host in [0, 1] {
            stress.cluster.ask(
                host,
                control::Tune(Tuning {
                    background_rate,
                    daily_snapshot: false,
                    ..Tuning::default()
                }),
            )?;
        }
        stress.boot(2)?;
        time_until(stress, "the lag is not shown", |stress| {
            let status = read_status(stress, 0)?;
            let own =
                status.nodes.iter().filter_map(|node| node.missing).map(|missing| missing.bytes);
            check_at_most(
                "bytes not shown",
                SIZE as f64 - own.sum::<u64>() as f64,
                SIZE as f64 / 2.0,
            )
        })?;
        let took = time_health(stress)?;
        let allowed = uplink_seconds(stress, SIZE / 2) * share as f64;
        check_at_most("seconds of the heal", took, 1.25 * allowed)?;
        check_at_most("seconds that the limit demands", 0.8 * allowed, took)?;
    }
    Ok(())
}

fn write_behind_nat(stress: &mut Stress) -> Result<(), String> {
    for number in 0..2 {
        time_health(stress)?;
        let before = count_uploaded(stress, &[0, 1, 2]);
        time_request(stress, 1, build_put(number, 3 * MB))?;
        check_at_most(
            "seconds until all copies",
            time_health(stress)?,
            10.0 + 2.0 * uplink_seconds(stress, 3 * MB),
        )?;
        let sent = count_uploaded(stress, &[0, 1, 2]) - before;
        check_at_most("crossings of all uplinks", sent / (3 * MB) as f64, 2.2)?;
        let status = read_status(stress, 0)?;
        let relays: Vec<_> = status
            .nodes
            .iter()
            .flat_map(|node| &node.network.lines)
            .filter_map(|line| line.relay)
            .collect();
        if relays != [stress.cluster.hosts[0].node; 2] {
            return Err(format!("the status names these relays: {relays:?}"));
        }
        stress.stop_host(0, Crash::Kill);
        stress.run_until(stress.cluster.world.now.after(20 * SECOND))?;
        stress.boot(0)?;
        check_at_most(
            "seconds until the mesh",
            time_until(stress, "no mesh", Stress::check_mesh)?,
            45.0,
        )?;
    }
    // A direct connection replaces the relayed one.
    stress.cluster.net.conditions.has_nat = false;
    check_at_most("seconds until the direct connection", time_end_of_relays(stress)?, 60.0)
}

fn time_end_of_relays(stress: &mut Stress) -> Result<f64, String> {
    time_until(stress, "a relay is still used", |stress| {
        let status = read_status(stress, 0)?;
        let lines = status.nodes.iter().flat_map(|node| &node.network.lines);
        check_at_most(
            "relayed lines",
            lines.filter(|line| line.relay.is_some()).count() as f64,
            0.0,
        )
    })
}

/// Hosts 1 and 3 are behind the same router, and only know its public address at first.
fn connect_behind_same_nat(stress: &mut Stress) -> Result<(), String> {
    check_at_most("seconds until the direct connection", time_end_of_relays(stress)?, 45.0)?;
    if stress.cluster.world.stats.relayed == 0 {
        Err("they never had a relay".to_owned())
    } else {
        Ok(())
    }
}

/// Hosts 0 and 2 are one site, 1 and 3 the other.
fn cut_two_sites(stress: &mut Stress) -> Result<(), String> {
    const SIZE: usize = 10 * MB;
    let now = stress.cluster.world.true_time();
    stress.cluster.change_layout(0, |lineage| {
        let parameters =
            Parameters { primary_zone: Some("zone-0".to_owned()), ..Parameters::default() };
        lineage.stage_parameters(parameters, now).map_err(|error| error.to_string())?;
        let applied =
            lineage.draft().and_then(|draft| lineage.apply(draft, ClusterId([7; 16]), now));
        applied.map(drop).map_err(|error| error.to_string())
    })?;
    stress.wait_for_layout(2, HOUR, SECOND)?;
    for host in [0, 1] {
        time_health(stress)?;
        let before = count_uploaded(stress, &[0, 1]);
        time_request(stress, host, build_put(host as u64, SIZE))?;
        time_health(stress)?;
        check_at_most(
            "crossings between the sites",
            (count_uploaded(stress, &[0, 1]) - before) / SIZE as f64,
            1.15,
        )?;
    }
    partition_hosts(stress, &[0, 2], &[1, 3]);
    for request in [build_put(2, SIZE), ClientRequest::Get("key/1".to_owned())] {
        check_at_most("seconds in the primary zone", time_request(stress, 2, request)?, 5.0)?;
    }
    stress.cluster.net.heal(&mut stress.cluster.world);
    time_health(stress).map(drop)
}

fn stay_idle(stress: &mut Stress) -> Result<(), String> {
    time_health(stress)?;
    stress.run_until(stress.cluster.world.now.after(HOUR / 6))?;
    let before = count_uploaded(stress, &[0]);
    stress.run_until(stress.cluster.world.now.after(HOUR))?;
    // Without the headers of TCP and IP, which are as much again.
    check_at_most(
        "MB sent in a month",
        (count_uploaded(stress, &[0]) - before) * 720.0 / MB as f64,
        250.0,
    )
}
