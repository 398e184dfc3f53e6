//! A store begins on one node, a row rots there, and the store then grows or moves. No other node
//! ever gets that row.
//!
//! **The properties:** each readable object stays readable. The status reports the damage from the
//! end of the layout change, and claims neither health nor a drained node while copies lack. After
//! the advised salvage, all copies exist.

use std::{collections::BTreeMap, time::Duration};

use mews_core::{
    admin,
    admin_api::call::Call,
    id::ClusterId,
    node::status::Status,
    placement::layout::{Parameters, Redundancy},
    problem::code,
    store::Table,
};
use serde_json::json;

use super::{SCRIPT_TIMEOUT, SECOND, Script, ScriptFn, content_of_blocks, forks::run_for};
use crate::{
    client::{ClientRequest, TestContent},
    copies,
    disk_faults::{DiskFault, DiskFaultChoice},
    host::Crash,
    planted::{BECOMES_WHOLE, COUNTS_ON_EVIDENCE, KEEPS_READABLE},
    rng::Rng,
    stress::{SYNC_TIME, Stress},
    swarm::RunPlan,
};

/// The host on which the store begins.
const FIRST: usize = 0;

/// The time that a host takes after its start to report its damage again, and to hear of the
/// others'.
const START_TIME: Duration = Duration::from_secs(10);

/// The row of an empty object has no bit to flip, so another row is chosen.
const DAMAGE_ATTEMPTS: usize = 20;

const OTHER_TABLES: [Table; 4] = [Table::Object, Table::Inline, Table::BlockList, Table::Manifest];

/// The contents of objects, by key.
type Objects = BTreeMap<String, Vec<u8>>;

/// The reference to a block rots, and the store grows to three nodes.
pub(crate) const ROTTEN_REFERENCE: Script = Script {
    lines: &[("rotten_growth", "yes"), ("ops", "0"), ("spare", "2")],
    run: grow_with_rotten_reference,
};

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    Some(match name {
        "grow-with-a-rotten-reference" => grow_with_rotten_reference,
        "move-with-a-rotten-reference" => {
            |stress| damage_rows_and_grow(stress, &[Table::BlockRef], true)
        }
        _ => return None,
    })
}

/// Whether a seed without a scenario begins on one node.
pub(crate) fn has_rotten_growth(seed: u64) -> bool {
    seed > 40 && seed % 32 == 7
}

/// Replaces a plan. One to four hosts wait for their roles.
pub(crate) fn enable_rotten_growth(plan: &mut RunPlan, seed: u64) {
    let mut rng = Rng::new(seed ^ 0x726f_7474_656e);
    let mut fresh = RunPlan::base_plan(seed, 120).with_fault(plan.options.fault);
    fresh.options.keep_trace = plan.options.keep_trace;
    fresh.zones = vec![0];
    fresh.spare_hosts = rng.pick(&[1, 2, 2, 2, 3, 4]);
    fresh.gateways = 0;
    fresh.replication = 1;
    fresh.bucket_clients = 0;
    // Nothing may change the objects after the damage, and each read must succeed.
    fresh.workload.lifecycle = false;
    fresh.network.reset_every = 0;
    fresh.enable_disk_faults(seed, &DiskFaultChoice::Listed(vec![DiskFault::RowRot]));
    fresh.script = Some(play_at_random);
    *plan = fresh;
}

fn grow_with_rotten_reference(stress: &mut Stress) -> Result<(), String> {
    damage_rows_and_grow(stress, &[Table::BlockRef], false)
}

fn play_at_random(stress: &mut Stress) -> Result<(), String> {
    let tables = if stress.rng.one_in(2) { &[Table::BlockRef][..] } else { &OTHER_TABLES };
    let does_first_leave = stress.rng.one_in(3);
    damage_rows_and_grow(stress, tables, does_first_leave)
}

fn damage_rows_and_grow(
    stress: &mut Stress,
    tables: &[Table],
    does_first_leave: bool,
) -> Result<(), String> {
    let written = fill_store(stress)?;
    let host = &mut stress.cluster.hosts[FIRST];
    let mut attempts =
        (0..DAMAGE_ATTEMPTS).map(|_| host.plan_damage(DiskFault::RowRot, tables, &mut stress.rng));
    let planned = attempts.find_map(Result::transpose).transpose()?;
    host.damage_database(&mut stress.cluster.world, planned.ok_or("there is no row to damage")?);
    stress.restart_host(FIRST)?;
    run_for(stress, START_TIME)?;
    // A failed read tells the node of its damage. Otherwise it first meets the row when a peer asks
    // for it.
    if stress.rng.one_in(2) {
        read_objects(stress)?;
    }
    grow_store(stress, does_first_leave)?;
    watch_status(stress, 10 * SECOND, SECOND / 20)?;
    stress.wait_for_layout(2, 5 * SCRIPT_TIMEOUT, SECOND)?;
    watch_status(stress, SCRIPT_TIMEOUT, SECOND)?;
    let readable = read_objects(stress)?;
    // Each other row belongs to one object. A reference only keeps a block from its deletion.
    let lost_max = usize::from(tables != [Table::BlockRef]);
    if readable.len() + lost_max < written.len() {
        return Err(format!("{KEEPS_READABLE}: only {:?} are left", readable.keys()));
    }
    let repair = json!({ "repairType": "tables" });
    stress.call_admin(FIRST, Call::LaunchRepairOperation, "node=self", &repair)?;
    watch_status(stress, SYNC_TIME, 20 * SECOND)?;
    let restarted = stress.rng.pick(&[FIRST, FIRST, 1]);
    stress.restart_host(restarted)?;
    run_for(stress, START_TIME)?;
    watch_status(stress, SCRIPT_TIMEOUT, 10 * SECOND)?;
    check_readable(stress, &readable)?;
    follow_advice(stress, written.keys().filter(|key| !readable.contains_key(*key)))?;
    wait_for_copies(stress)?;
    stress.wait_until_whole()?;
    // Longer than both delays of a deletion.
    run_for(stress, 2 * SYNC_TIME)?;
    check_readable(stress, &readable)
}

/// Lets the clients work, and waits until only live rows are left.
fn fill_store(stress: &mut Stress) -> Result<Objects, String> {
    // A snapshot would hide the deletion of a block for days.
    stress.set_hold_to_zero(FIRST)?;
    stress.allow_requests(0);
    stress.serve_all()?;
    stress.abort_uploads()?;
    stress.retry_until_ok(&ClientRequest::Put("key/0".to_owned(), content_of_blocks(stress, 3)))?;
    stress.converge()?;
    read_objects(stress)
}

/// Gives all other hosts a role, and the objects up to three copies.
fn grow_store(stress: &mut Stress, does_first_leave: bool) -> Result<(), String> {
    let hosts = 0..stress.cluster.hosts.len();
    stress.members = hosts.clone().skip(usize::from(does_first_leave)).collect();
    stress.plan.replication = u16::try_from(stress.members.len().min(3)).expect("at most three");
    let mut roles = Vec::new();
    for host in hosts {
        let role = stress.random_role(host, false);
        let role = if stress.members.contains(&host) { Some(role) } else { None };
        roles.push((stress.cluster.hosts[host].node, role));
    }
    let replication = stress.plan.replication;
    let parameters =
        Parameters { replication, redundancy: Redundancy::Maximum, ..Parameters::default() };
    let now = stress.cluster.world.true_time();
    stress.add_trace_line(&format!("the store moves to hosts {:?}", stress.members));
    stress.cluster.world.stats.layouts += 1;
    stress.cluster.change_layout(FIRST, |lineage| {
        for (node, role) in roles {
            lineage.stage_role(node, role, now).map_err(|error| error.to_string())?;
        }
        lineage.stage_parameters(parameters, now).map_err(|error| error.to_string())?;
        let applied =
            lineage.draft().and_then(|draft| lineage.apply(draft, ClusterId([7; 16]), now));
        applied.map(drop).map_err(|error| error.to_string())
    })
}

/// Lets time pass, and checks the status of each host for which the layout change has ended.
fn watch_status(stress: &mut Stress, time: Duration, every: Duration) -> Result<(), String> {
    let end = stress.cluster.world.now.after(time);
    while stress.cluster.world.now < end {
        run_for(stress, every)?;
        for host in &stress.cluster.hosts {
            let status = host.status(&stress.cluster.world).ok_or("a host is down")?;
            if status.lineage.oldest() == 2 {
                check_status(stress, &status).map_err(|claim| {
                    format!("{COUNTS_ON_EVIDENCE}: host {} {claim}", host.number)
                })?;
            }
        }
    }
    Ok(())
}

fn check_status(stress: &Stress, status: &Status) -> Result<(), String> {
    let first = &stress.cluster.hosts[FIRST];
    let node = status.nodes.iter().find(|node| node.id == first.node).ok_or("lacks a node")?;
    let is_healthy = admin::is_healthy(status, stress.plan.options.config.consistency);
    if is_healthy || status.may_be_switched_off(node) == Some(true) {
        copies::check_copies(&stress.cluster, first)
            .map_err(|lack| format!("calls it safe, but {lack}"))?;
    }
    let mut problems = status.list_problems().into_iter();
    if problems.any(|it| it.is(code::DAMAGED_ROWS) && it.node == Some(first.node)) {
        return Ok(());
    }
    match first.find_database_damage() {
        Some(damage) => Err(format!("does not report the damaged {damage}")),
        None => Ok(()),
    }
}

/// Waits until the restored rows and their blocks have spread. Until then, the status must not be
/// safe.
fn wait_for_copies(stress: &mut Stress) -> Result<(), String> {
    let end = stress.cluster.world.now.after(SYNC_TIME);
    let mut was_called_safe = false;
    loop {
        run_for(stress, 4 * SECOND)?;
        let observer = &stress.cluster.hosts[1];
        let Err(lack) = copies::check_copies(&stress.cluster, observer) else { return Ok(()) };
        let status = observer.status(&stress.cluster.world).ok_or("a host is down")?;
        let first = stress.cluster.hosts[FIRST].node;
        let first = status.nodes.iter().find(|node| node.id == first).ok_or("it lacks a node")?;
        // A node that has left has the warning `node-draining` until its hand-over has ended.
        let is_safe = status
            .may_be_switched_off(first)
            .unwrap_or_else(|| admin::is_healthy(&status, stress.plan.options.config.consistency));
        // Gossip may be on its way, so a false claim must last.
        if is_safe && was_called_safe {
            return Err(format!("{COUNTS_ON_EVIDENCE}: it is safe after the salvage, but {lack}"));
        }
        was_called_safe = is_safe;
        if stress.cluster.world.now >= end {
            return Err(format!("{BECOMES_WHOLE}: after the salvage, {lack}"));
        }
    }
}

/// Uploads the unreadable objects again, and salvages the database.
fn follow_advice<'a>(
    stress: &mut Stress,
    unreadable: impl Iterator<Item = &'a String>,
) -> Result<(), String> {
    for key in unreadable {
        let put = ClientRequest::Put(key.clone(), TestContent { number: 0, len: 9 });
        stress.expect_status(1, &put, 200).map_err(|error| format!("{BECOMES_WHOLE}: {error}"))?;
    }
    if stress.cluster.hosts[FIRST].find_database_damage().is_none() {
        let repair = json!({ "repairType": "tables" });
        return stress
            .call_admin(FIRST, Call::LaunchRepairOperation, "node=self", &repair)
            .map(drop);
    }
    stress.add_trace_line("the operator salvages the first host");
    stress.stop_host(FIRST, Crash::Kill);
    stress.cluster.hosts[FIRST].salvage_by_command(&mut stress.cluster.world)?;
    stress.boot(FIRST)
}

/// The objects that a member can read.
fn read_objects(stress: &mut Stress) -> Result<Objects, String> {
    let mut objects = Objects::new();
    for key in stress.clients.timeline.keys() {
        let host = stress.rng.pick(&stress.members);
        let response = stress.call(host, &ClientRequest::Get(key.clone()))?;
        if response.head.status == 200 && response.complete {
            objects.insert(key, response.body);
        }
    }
    Ok(objects)
}

fn check_readable(stress: &mut Stress, expected: &Objects) -> Result<(), String> {
    let found = read_objects(stress)?;
    match expected.iter().find(|(key, bytes)| found.get(*key) != Some(bytes)) {
        Some((key, _)) => Err(format!("{KEEPS_READABLE}: {key} was readable")),
        None => Ok(()),
    }
}
