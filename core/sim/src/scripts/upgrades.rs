//! A cluster with an outdated level is upgraded node by node, against the advice, while a new
//! machine tries to join it.

use mews_core::{
    admin_api::call::Call,
    daemon::join::{self, JoinProgress},
    level::{FULL_STOP_ADVICE, Level},
    trust::{JoinToken, Welcome},
};
use serde_json::{Value, json};

use super::{
    SCRIPT_TIMEOUT, SECOND, Script, ScriptFn,
    forks::{get_object, put_object, run_for},
};
use crate::{
    client::ClientRequest,
    host::{Crash, Installation},
    stress::Stress,
};

const STORAGE_HOSTS: [usize; 3] = [0, 1, 2];
/// It stays off until the end, and so holds the level back.
const GATEWAY: usize = 3;
const NEWCOMER: usize = 4;

pub(crate) const OUTDATED_LEVEL: Script = Script {
    lines: &[
        ("replication", "3"),
        ("hosts", "4"),
        ("gateways", "1"),
        ("spare", "1"),
        ("upgrade", "yes"),
        ("data_dirs", "1"),
    ],
    run: upgrade_from_outdated_level,
};

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    (name == "upgrade-from-an-outdated-level").then_some(upgrade_from_outdated_level as ScriptFn)
}

fn upgrade_from_outdated_level(stress: &mut Stress) -> Result<(), String> {
    let saved = Level(stress.rng.pick(&Vec::from_iter(Level::default().0..Level::OLDEST_PEER.0)));
    put_object(stress, 0, 0)?;
    // Get the welcome before the level is lowered. The simulated previous release is this code,
    // which would refuse the guest afterwards.
    let token = invite_newcomer(stress, 1)?;
    let welcome = fetch_welcome(stress, 1, &token)?;
    (0..=NEWCOMER).for_each(|host| stress.stop_host(host, Crash::Kill));
    for host in &mut stress.cluster.hosts[..NEWCOMER] {
        host.lower_saved_level(saved)?;
    }
    STORAGE_HOSTS.into_iter().try_for_each(|host| stress.boot(host))?;
    run_for(stress, 30 * SECOND)?;

    start_newcomer(stress, &token, &welcome)?;
    expect_advice("a join at the previous release", request_role(stress, &token))?;

    upgrade_host(stress, 0)?;
    check_upgraded_host(stress, 0)?;
    stress.expect_status(0, &ClientRequest::Get("fork/0".to_owned()), 503)?;
    put_object(stress, 1, 1)?;

    upgrade_host(stress, 1)?;
    for host in [0, 1] {
        check_upgraded_host(stress, host)?;
    }
    put_object(stress, 0, 2)?;
    expect_advice("a role from an upgraded node", request_role(stress, &token))?;
    let later_token = invite_newcomer(stress, 0)?;
    expect_advice("a join at an upgraded node", fetch_welcome(stress, 0, &later_token))?;
    for host in &stress.cluster.hosts {
        let lineage = host.read_saved_lineage()?;
        if (lineage.level(), lineage.version()) != (saved, 1) {
            return Err(format!("host {} has saved another level or layout", host.number));
        }
    }

    upgrade_host(stress, 2)?;
    put_object(stress, 2, 3)?;
    stress.cluster.hosts[GATEWAY].install_release(&mut stress.cluster.world, Level::CURRENT);
    stress.boot(GATEWAY)?;
    stress.wait_for_level()?;
    stress.wait_until("the mesh is not complete", SCRIPT_TIMEOUT, SECOND, Stress::check_mesh)?;
    for host in STORAGE_HOSTS {
        (0..4).try_for_each(|number| get_object(stress, host, number))?;
    }
    request_role(stress, &token).map(drop)
}

fn upgrade_host(stress: &mut Stress, host: usize) -> Result<(), String> {
    stress.stop_host(host, Crash::Kill);
    stress.cluster.hosts[host].install_release(&mut stress.cluster.world, Level::CURRENT);
    stress.boot(host)?;
    run_for(stress, 90 * SECOND)
}

/// The host must work with no node of the previous release, and must let none be declared lost.
fn check_upgraded_host(stress: &mut Stress, host: usize) -> Result<(), String> {
    let hosts = &stress.cluster.hosts;
    let view = hosts[host].view().ok_or("it is down")?;
    let older = hosts.iter().filter(|other| other.level() < Level::CURRENT);
    for node in Vec::from_iter(older.map(|other| other.node)) {
        if view.is_up(node) {
            return Err(format!("host {host} works with a node of the previous release"));
        }
        let node = node.to_string();
        let calls = [
            (Call::RemoveNode, json!({ "node": node, "isDestroyed": true })),
            (Call::RecoverClusterLayout, json!({ "lostNodes": [node] })),
        ];
        for (call, body) in calls {
            expect_advice(call.name(), stress.call_admin(host, call, "", &body))?;
        }
    }
    let status = stress.call_admin(host, Call::GetClusterStatus, "", &Value::Null)?.to_string();
    if status.contains("--destroyed") || !status.contains(FULL_STOP_ADVICE) {
        return Err(format!("the status of host {host} has the wrong advice: {status}"));
    }
    Ok(())
}

fn expect_advice<T>(attempt: &str, result: Result<T, String>) -> Result<(), String> {
    match result {
        Ok(_) => Err(format!("{attempt} has succeeded although the level is outdated")),
        Err(error) if error.contains(FULL_STOP_ADVICE) => Ok(()),
        Err(error) => Err(format!("{attempt} has failed without the advice: {error}")),
    }
}

fn invite_newcomer(stress: &mut Stress, host: usize) -> Result<JoinToken, String> {
    let answer = stress.call_admin(host, Call::CreateInvitation, "", &json!({ "nodes": 1 }))?;
    Ok(answer["token"].as_str().unwrap_or_default().parse()?)
}

fn fetch_welcome(stress: &mut Stress, host: usize, token: &JoinToken) -> Result<Welcome, String> {
    let end = stress.cluster.world.now.after(join::STEP_TIMEOUT);
    while stress.cluster.world.now < end {
        let cluster = &mut stress.cluster;
        let guest = cluster.hosts[NEWCOMER].node;
        let answer = cluster.hosts[host].serve_join(&mut cluster.world, guest, "newcomer", token);
        cluster.flush();
        match answer? {
            Some(welcome) => return Ok(welcome),
            None => run_for(stress, join::RETRY_DELAY)?,
        }
    }
    Err("the inviting node stays busy".to_owned())
}

fn start_newcomer(stress: &mut Stress, token: &JoinToken, welcome: &Welcome) -> Result<(), String> {
    let cluster = &mut stress.cluster;
    let host = &mut cluster.hosts[NEWCOMER];
    host.wipe(&mut cluster.world);
    host.install_release(&mut cluster.world, Level::CURRENT);
    host.save_welcome(token, welcome, Some("newcomer".to_owned()));
    host.install(Installation::Join(None));
    stress.boot(NEWCOMER)
}

fn request_role(stress: &mut Stress, token: &JoinToken) -> Result<String, String> {
    let progress = JoinProgress {
        token: token.clone(),
        name: None,
        zone: None,
        capacity: None,
        address: None,
        is_gateway: true,
        is_admitted: true,
        predecessor: None,
        has_blocks: false,
    };
    let seed = stress.rng.seed();
    stress.request_role(NEWCOMER, &progress, seed)
}
