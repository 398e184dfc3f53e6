//! What the cluster tells its operator: one alert at each end of a lasting fault, none otherwise,
//! and a true status.

use std::time::Duration;

use mews_core::{
    acme::Authority,
    admin_api::call::Call,
    alert::Delivery,
    effect::{Effect, PeerEffect},
};
use serde_json::{Value, json};

use super::{SECOND, ScriptFn, content_of_blocks, partition_hosts, release_effects, sites::wait};
use crate::{
    client::{ClientRequest, TestContent},
    disk::{DirFault, METADATA_DIR},
    host::Crash,
    stress::Stress,
};

const MINUTE: Duration = Duration::from_mins(1);

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    Some(match name {
        "alert-each-fault" => alert_each_fault,
        "alert-despite-obstacles" => alert_despite_obstacles,
        "alert-nothing" => alert_nothing,
        "live-through-a-month" => live_through_a_month,
        "split-in-every-way" => split_in_every_way,
        "fail-in-every-way" => fail_in_every_way,
        _ => return None,
    })
}

fn add_target(stress: &mut Stress, format: &str) -> Result<(), String> {
    let body = json!({ "url": format!("http://receiver.test/{format}"), "format": format });
    stress.call_admin(0, Call::AddAlertTarget, "", &body).map(drop)
}

/// The event of an alert, and the code and the host of its first problem.
fn summarise_alert(stress: &Stress, message: &Value) -> String {
    let event = message["event"].as_str().unwrap_or_default();
    let problem = ["new", "resolved", "open"].iter().find_map(|group| message[group].get(0));
    let problem = problem.unwrap_or(&Value::Null);
    let code = problem["code"].as_str().unwrap_or_default();
    let mut hosts = stress.cluster.hosts.iter();
    match hosts.position(|host| problem["subject"]["node"] == host.node.to_string()) {
        Some(host) => format!("{event}: {code} on host-{host}"),
        None => format!("{event}: {code}"),
    }
}

/// Demands the beginnings of the summaries of all alerts since the last call, in alphabetical
/// order.
fn expect_alerts(stress: &mut Stress, expected: &[&str]) -> Result<(), String> {
    let mut alerts = Vec::new();
    for delivery in std::mem::take(&mut stress.cluster.world.alerts) {
        let Delivery::Http { body: Some(body), .. } = delivery else { continue };
        let message: Value = serde_json::from_str(&body).expect("JSON");
        alerts.push((summarise_alert(stress, &message), message["text"].to_string()));
    }
    alerts.sort();
    let is_equal = alerts.len() == expected.len()
        && alerts.iter().zip(expected).all(|((summary, _), start)| summary.starts_with(start));
    is_equal.ok_or_else(|| format!("expected the alerts {expected:?}, not {alerts:#?}"))
}

/// Writes an object of one block after each pause.
fn write_for(
    stress: &mut Stress,
    host: usize,
    time: Duration,
    pause: Duration,
) -> Result<(), String> {
    let end = stress.cluster.world.now.after(time);
    while stress.cluster.world.now < end {
        let number = 2 * stress.cluster.world.true_time().0;
        let content = TestContent { number, ..content_of_blocks(stress, 1) };
        stress.expect_status(host, &ClientRequest::Put("steady".to_owned(), content), 200)?;
        wait(stress, pause)?;
    }
    Ok(())
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Off(Crash),
    Isolated,
    OneWay,
    /// Only the line to the next host.
    CutPair,
    Clock(i64),
    Disk(DirFault),
    Metadata(DirFault),
}

fn alert_each_fault(stress: &mut Stress) -> Result<(), String> {
    add_target(stress, "json")?;
    for (fault, code) in [
        (Fault::Off(Crash::Kill), "node-down"),
        (Fault::Off(Crash::Power), "node-down"),
        (Fault::Isolated, "node-down"),
        (Fault::OneWay, "node-down"),
        (Fault::CutPair, "line-cut"),
        (Fault::Clock(-90_000), "clock-skew"),
        (Fault::Disk(DirFault::Full), "disk-full"),
        (Fault::Disk(DirFault::Hung), "disk-hung"),
        (Fault::Disk(DirFault::Dead), "disk-unwritable"),
        (Fault::Disk(DirFault::Vanished), "disk-missing"),
        (Fault::Clock(400 * 86_400_000), "clock-skew"),
    ] {
        let host = stress.rng.index(3);
        play_fault(stress, host, fault, code)
            .map_err(|error| format!("{fault:?} at {host}: {error}"))?;
    }
    Ok(())
}

fn begin_fault(stress: &mut Stress, host: usize, fault: Fault) {
    let others = [(host + 1) % 3, (host + 2) % 3];
    match fault {
        Fault::Off(how) => stress.stop_host(host, how),
        Fault::Isolated => partition_hosts(stress, &[host], &others),
        Fault::OneWay => stress.cluster.net.cut(&mut stress.cluster.world, &[host], &others),
        Fault::CutPair => partition_hosts(stress, &[host], &others[..1]),
        Fault::Metadata(fault) => {
            stress.cluster.hosts[host].disk().set_dir_fault(METADATA_DIR, Some(fault))
        }
        Fault::Clock(skew) => stress.cluster.hosts[host].set_skew(skew),
        Fault::Disk(fault) => stress.cluster.hosts[host].disk().set_dir_fault("data", Some(fault)),
    }
}

fn end_fault(stress: &mut Stress, host: usize, fault: Fault) -> Result<(), String> {
    match fault {
        Fault::Off(_) => stress.boot(host)?,
        Fault::Isolated | Fault::OneWay | Fault::CutPair => {
            stress.cluster.net.heal(&mut stress.cluster.world)
        }
        Fault::Metadata(_) => stress.cluster.hosts[host].disk().set_dir_fault(METADATA_DIR, None),
        Fault::Clock(_) => stress.cluster.hosts[host].set_skew(0),
        Fault::Disk(_) => stress.cluster.hosts[host].disk().set_dir_fault("data", None),
    }
    Ok(())
}

fn play_fault(stress: &mut Stress, host: usize, fault: Fault, code: &str) -> Result<(), String> {
    let others = [(host + 1) % 3, (host + 2) % 3];
    begin_fault(stress, host, fault);
    write_for(stress, others[0], 5 * MINUTE, 20 * SECOND)?;
    // A node that is cut off speaks for itself.
    let mut expected = Vec::from_iter(
        matches!(fault, Fault::Isolated | Fault::OneWay).then_some("problem: no-quorum"),
    );
    let is_greater = stress.cluster.hosts[host].node > stress.cluster.hosts[others[0]].node;
    let named = if matches!(fault, Fault::CutPair) && is_greater { others[0] } else { host };
    let begun = format!("problem: {code} on host-{named}");
    expected.push(&begun);
    expect_alerts(stress, &expected)?;
    end_fault(stress, host, fault)?;
    write_for(stress, others[0], 6 * MINUTE, 20 * SECOND)?;
    expect_alerts(stress, &[&format!("resolved: {code} on host-{named}")])
}

fn alert_despite_obstacles(stress: &mut Stress) -> Result<(), String> {
    add_target(stress, "json")?;
    stress.cluster.world.offline_hosts = vec![0, 1];
    stress.stop_host(2, Crash::Kill);
    wait(stress, 5 * MINUTE)?;
    let status = stress.call_admin(0, Call::GetClusterStatus, "", &Value::Null)?;
    let mut problems = status["problems"].as_array().into_iter().flatten();
    if !problems.any(|problem| problem["code"] == "alert-failing") {
        return Err("the status hides that alerts fail".to_owned());
    }
    // The only host that reaches the receiver cannot write to its own disk.
    stress.cluster.world.offline_hosts = vec![0];
    stress.cluster.hosts[1].hold_effects(Some(
        |effect, own| matches!(effect, Effect::At(at, PeerEffect::Commit(_)) if *at == own),
    ));
    wait(stress, 6 * MINUTE)?;
    expect_alerts(stress, &["problem: node-down on host-2"])?;
    release_effects(stress);
    stress.cluster.world.offline_hosts.clear();
    // A restart of all nodes repeats nothing, and keeps the end.
    for host in [0, 1] {
        stress.stop_host(host, Crash::Power);
        stress.boot(host)?;
    }
    wait(stress, 5 * MINUTE)?;
    stress.boot(2)?;
    wait(stress, 5 * MINUTE)?;
    expect_alerts(stress, &["resolved: node-down on host-2"])?;
    add_target(stress, "heartbeat")?;
    for (host, expected) in [(0, 2..=5), (1, 0..=0)] {
        stress.stop_host(host, Crash::Kill);
        wait(stress, MINUTE / 2)?;
        stress.cluster.world.alerts.clear();
        wait(stress, 2 * MINUTE)?;
        let alerts = stress.cluster.world.alerts.iter();
        let beats = alerts.filter(|it| matches!(it, Delivery::Http { body: None, .. })).count();
        if !expected.contains(&beats) {
            return Err(format!("{beats} heartbeats after the end of host {host}"));
        }
    }
    Ok(())
}

/// An hour of writes, then a reboot of each host while they continue.
fn alert_nothing(stress: &mut Stress) -> Result<(), String> {
    add_target(stress, "json")?;
    write_for(stress, 0, 60 * MINUTE, 2 * SECOND)?;
    for host in 0..3 {
        stress.stop_host(host, Crash::Kill);
        write_for(stress, (host + 1) % 3, 2 * MINUTE, 2 * SECOND)?;
        stress.boot(host)?;
        write_for(stress, (host + 1) % 3, MINUTE, 2 * SECOND)?;
    }
    wait(stress, 5 * MINUTE)?;
    expect_alerts(stress, &[])
}

/// Each day has writes, and every third one a reboot. The authority refuses one renewal, and one
/// host is off for a night. Only that night is worth an alert.
fn live_through_a_month(stress: &mut Stress) -> Result<(), String> {
    const HOUR: Duration = Duration::from_hours(1);
    let authority = Authority {
        directory: "https://acme.example/directory".to_owned(),
        email: None,
        external_account: None,
        domains: vec!["s3.example.org".to_owned()],
    };
    stress.cluster.world.refused_orders = Some(0);
    for host in 0..3 {
        stress.stop_host(host, Crash::Kill);
        stress.cluster.hosts[host].options.config.acme = Some(authority.clone());
        stress.boot(host)?;
        wait(stress, MINUTE)?;
    }
    add_target(stress, "json")?;
    stress.cluster.world.refused_orders = Some(1);
    stress.waits_for_days = true;
    let night = stress.rng.index(30);
    for day in 0..30 {
        let end = stress.cluster.world.now.after(24 * HOUR);
        let host = stress.rng.index(3);
        let other = (host + 1) % 3;
        write_for(stress, other, MINUTE, 10 * SECOND)?;
        if day == night || day % 3 == 0 {
            stress.stop_host(host, Crash::Kill);
            write_for(stress, other, MINUTE, 10 * SECOND)?;
            wait(stress, if day == night { 10 * HOUR } else { Duration::ZERO })?;
            stress.boot(host)?;
            write_for(stress, other, MINUTE, 10 * SECOND)?;
        }
        stress.run_until(end)?;
        let events = ["problem", "resolved"].into_iter().filter(|_| day == night);
        let expected = Vec::from_iter(events.map(|it| format!("{it}: node-down on host-{host}")));
        expect_alerts(stress, &Vec::from_iter(expected.iter().map(String::as_str)))
            .map_err(|error| format!("day {day}: {error}"))?;
    }
    let world = &stress.cluster.world;
    let orders = (world.issued_certificates, world.refused_orders);
    (orders == (2, Some(0))).ok_or_else(|| format!("issued, and refusals left: {orders:?}"))
}

fn split_in_every_way(stress: &mut Stress) -> Result<(), String> {
    let hosts = stress.cluster.hosts.len();
    for number in 0..8 {
        let put = ClientRequest::Put(format!("probe/{number}"), TestContent { number, len: 9 });
        stress.expect_status(0, &put, 200)?;
    }
    for split in 0..1 << (hosts - 1) {
        let (one, other): (Vec<_>, Vec<_>) = (0..hosts).partition(|host| split >> host & 1 == 1);
        partition_hosts(stress, &one, &other);
        wait(stress, MINUTE / 2)?;
        stress
            .check_availability_claims("probe/")
            .map_err(|error| format!("without {one:?}: {error}"))?;
        stress.cluster.net.heal(&mut stress.cluster.world);
        stress.wait_until("no mesh", 2 * MINUTE, SECOND, Stress::check_mesh)?;
    }
    Ok(())
}

/// Each fault of a host or a disk: alone, and with each other one at a second host, which has newer
/// objects.
fn fail_in_every_way(stress: &mut Stress) -> Result<(), String> {
    const FAULTS: [Fault; 6] = [
        Fault::Off(Crash::Power),
        Fault::Disk(DirFault::Full),
        Fault::Disk(DirFault::Dead),
        Fault::Disk(DirFault::Hung),
        Fault::Metadata(DirFault::Full),
        Fault::Metadata(DirFault::Hung),
    ];
    let create_content = |stress: &Stress| TestContent {
        number: 2 * stress.cluster.world.true_time().0,
        ..content_of_blocks(stress, 2)
    };
    let check_fault = |stress: &mut Stress, host, fault| {
        let large = create_content(stress);
        for (key, content) in [("large", large), ("small", TestContent { len: 9, ..large })] {
            stress.expect_status(2, &ClientRequest::Put(key.to_owned(), content), 200)?;
        }
        wait(stress, SECOND)?;
        begin_fault(stress, host, fault);
        // A disk shows its fault only when it is used. Until then, the status cannot know the
        // outcome.
        drop(stress.call(2, &ClientRequest::Put("first".to_owned(), create_content(stress))));
        wait(stress, 40 * SECOND)?;
        (0..3).try_for_each(|host| stress.check_request_claims(host, create_content(stress)))
    };
    for (index, first) in FAULTS.into_iter().enumerate() {
        check_fault(stress, 0, first).map_err(|error| format!("{first:?}: {error}"))?;
        for second in FAULTS.into_iter().take(index + 1) {
            check_fault(stress, 1, second)
                .map_err(|error| format!("{first:?}, then {second:?}: {error}"))?;
            end_fault(stress, 1, second)?;
            wait(stress, 20 * SECOND)?;
        }
        end_fault(stress, 0, first)?;
        wait(stress, MINUTE)?;
    }
    Ok(())
}
