//! Three homes whose IP addresses change, or whose names fail. The first one always has a name.

use std::net::IpAddr;

use mews_core::problem::{Problem, code, format_id};

use super::{SECOND, ScriptFn, forks::put_object, sites::wait};
use crate::{host::Crash, stress::Stress};

const HOME: usize = 0;
const PARENTS: usize = 1;
const OFFICE: usize = 2;

const INTERNET: [u8; 2] = [198, 51];

/// More than the addresses that a node keeps of a peer.
const MANY_CHANGES: u8 = 10;

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    Some(match name {
        "change-a-named-address" => change_named_address,
        "change-a-guessed-address" => change_guessed_address,
        "change-private-addresses" => change_private_addresses,
        "lose-all-names" => lose_all_names,
        _ => return None,
    })
}

/// Starts the hosts again in a network, without the addresses that they have learnt so far. Only
/// the `open` ones forward their port, and only the `named` ones have a configured address.
fn install_hosts(
    stress: &mut Stress,
    network: [u8; 2],
    open: &[usize],
    named: &[usize],
) -> Result<(), String> {
    let net = &mut stress.cluster.net;
    net.conditions.has_nat = true;
    net.conditions.open_zones = open.iter().map(|host| net.zone(*host)).collect();
    for host in [HOME, PARENTS, OFFICE] {
        stress.stop_host(host, Crash::Kill);
        stress.cluster.hosts[host].forget_peers();
        stress.cluster.hosts[host].has_public_address = named.contains(&host);
        assign_ip(stress, host, network, 0);
    }
    [HOME, PARENTS, OFFICE].into_iter().try_for_each(|host| stress.boot(host))?;
    wait_for_mesh(stress)
}

fn assign_ip(stress: &mut Stress, host: usize, network: [u8; 2], serial: u8) {
    let ip = IpAddr::from([network[0], network[1], host as u8, serial]);
    stress.cluster.net.assign_ip(&mut stress.cluster.world, host, ip);
}

/// The first wait is for dead connections to end, and for direct ones to replace those by relay.
fn wait_for_mesh(stress: &mut Stress) -> Result<(), String> {
    wait(stress, 90 * SECOND)?;
    stress.wait_until("no mesh", 60 * SECOND, SECOND, Stress::check_mesh)
}

fn restart_host(stress: &mut Stress, host: usize) -> Result<(), String> {
    stress.stop_host(host, Crash::Power);
    stress.boot(host)
}

fn find_only_relay(stress: &Stress, host: usize) -> Result<Option<Problem>, String> {
    let status = stress.cluster.hosts[host].status(&stress.cluster.world).ok_or("it is down")?;
    Ok(status.list_problems().into_iter().find(|problem| problem.is(code::ONLY_RELAY)))
}

fn check_no_warning(stress: &Stress) -> Result<(), String> {
    for host in [HOME, PARENTS, OFFICE] {
        if let Some(problem) = find_only_relay(stress, host)? {
            return Err(format!("host {host} warns: {}", problem.seen));
        }
    }
    Ok(())
}

/// Each change adds a guess at the office's address, and none of them may displace its name.
fn change_named_address(stress: &mut Stress) -> Result<(), String> {
    install_hosts(stress, INTERNET, &[HOME, OFFICE], &[HOME, OFFICE])?;
    for serial in 1..=MANY_CHANGES {
        assign_ip(stress, OFFICE, INTERNET, serial);
        wait_for_mesh(stress)?;
        check_no_warning(stress)?;
    }
    stress.stop_host(HOME, Crash::Power);
    for serial in MANY_CHANGES + 1..=MANY_CHANGES + 6 {
        assign_ip(stress, OFFICE, INTERNET, serial);
        if stress.rng.one_in(2) {
            assign_ip(stress, PARENTS, INTERNET, serial);
        }
        if stress.rng.one_in(2) {
            restart_host(stress, PARENTS)?;
        }
        // The timeouts of the dead connection, and of an attempt at the old address.
        wait(stress, 45 * SECOND)?;
        put_object(stress, PARENTS, serial.into())?;
    }
    Ok(())
}

/// The warning appears only once the two other homes depend on an address that has changed.
fn change_guessed_address(stress: &mut Stress) -> Result<(), String> {
    install_hosts(stress, INTERNET, &[HOME, PARENTS, OFFICE], &[HOME])?;
    for serial in [1, 2] {
        assign_ip(stress, OFFICE, INTERNET, serial);
        wait_for_mesh(stress)?;
        // Restart the parents, so that they must dial the office. No warning is due yet, because
        // the office could still dial them.
        restart_host(stress, PARENTS)?;
        wait_for_mesh(stress)?;
        check_no_warning(stress)?;
    }

    install_hosts(stress, INTERNET, &[HOME, OFFICE], &[HOME])?;
    for host in [HOME, PARENTS] {
        assign_ip(stress, host, INTERNET, 1);
        wait_for_mesh(stress)?;
        check_no_warning(stress)?;
    }
    assign_ip(stress, OFFICE, INTERNET, 1);
    wait_for_mesh(stress)?;
    restart_host(stress, PARENTS)?;
    wait_for_mesh(stress)?;
    let names = [HOME, OFFICE].map(|host| format_id(stress.cluster.hosts[host].node));
    for host in [HOME, PARENTS, OFFICE] {
        let problem = find_only_relay(stress, host)?.ok_or(format!("host {host} does not warn"))?;
        if !names.iter().all(|name| problem.seen.contains(name)) {
            return Err(format!("the warning lacks the home or the office: {}", problem.seen));
        }
    }

    stress.cluster.hosts[OFFICE].has_public_address = true;
    restart_host(stress, OFFICE)?;
    wait_for_mesh(stress)?;
    check_no_warning(stress)
}

/// The addresses of a LAN, of pods, and of a VPN.
fn change_private_addresses(stress: &mut Stress) -> Result<(), String> {
    for network in [[192, 168], [10, 244], [100, 64]] {
        install_hosts(stress, network, &[HOME, OFFICE], &[HOME])?;
        for host in [OFFICE, PARENTS] {
            assign_ip(stress, host, network, 1);
            restart_host(stress, host)?;
            wait_for_mesh(stress)?;
            check_no_warning(stress)?;
        }
    }
    Ok(())
}

/// The first home is the only relay, so the others also need its address to reach each other.
fn lose_all_names(stress: &mut Stress) -> Result<(), String> {
    install_hosts(stress, INTERNET, &[HOME], &[HOME])?;
    assign_ip(stress, HOME, INTERNET, 1);
    wait_for_mesh(stress)?;
    stress.cluster.net.do_names_fail = true;
    for hosts in [&[HOME][..], &[HOME, PARENTS, OFFICE]] {
        hosts.iter().try_for_each(|host| restart_host(stress, *host))?;
        wait_for_mesh(stress)?;
        put_object(stress, PARENTS, hosts.len() as u64)?;
    }
    // Once names resolve again, the others must follow the home to a new address. That shows that
    // the remembered address has not replaced the name.
    stress.cluster.net.do_names_fail = false;
    assign_ip(stress, HOME, INTERNET, 2);
    wait_for_mesh(stress)
}
