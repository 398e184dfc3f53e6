//! Runs that force the coincidence which a fault needs to show: they hold back effects of a node
//! until the other events have happened.

pub(crate) mod addresses;
pub(crate) mod alerts;
pub(crate) mod bans;
pub(crate) mod cut_off;
pub(crate) mod damaged_rows;
#[cfg(test)]
mod declarations;
pub(crate) mod disks;
pub(crate) mod forks;
pub(crate) mod growth;
mod hidden_quota;
pub(crate) mod holds;
mod homes;
pub(crate) mod lines;
pub(crate) mod proofs;
pub(crate) mod reads;
pub(crate) mod revocations;
pub(crate) mod rot;
pub(crate) mod seams;
pub(crate) mod sites;
pub(crate) mod theft;
pub(crate) mod undo;
pub(crate) mod upgrades;
mod uploads;

use std::time::Duration;

use mews_core::{
    effect::{Effect, PeerEffect},
    id::{ClusterId, NodeId},
    store::{Batch, Op, Table},
    table::key,
};

use crate::{
    client::{ClientRequest, TestContent},
    clients::COPY_SOURCES,
    database::Database,
    fault::PlantedFault,
    fault_injection::is_tombstone_gc_guard,
    host::Crash,
    scenario::PlanOverrides,
    stress::Stress,
};

/// The maximum time that a script waits for an event.
const SCRIPT_TIMEOUT: Duration = Duration::from_mins(2);

/// Plays a script with or without a fault. Returns the error found, if any.
pub(crate) fn run_script(script: Script, seed: u64, fault: Option<PlantedFault>) -> Option<String> {
    let common = [
        ("ops", "0"),
        ("founders", "0"),
        ("disasters", ""),
        ("late_every", "0"),
        ("reset_every", "0"),
        ("far_us", "500"),
    ];
    let lines = common.iter().chain(script.lines);
    let fixed = lines.fold(PlanOverrides::default(), |all, (name, value)| all.with(name, value));
    let plan = fixed.build_plan(seed).expect("a scenario of this file").with_fault(fault);
    let mut stress = Stress::new(seed, plan);
    let played = stress.create_cluster().and_then(|()| (script.run)(&mut stress));
    stress.clients.check_timeline();
    played.err().or_else(|| stress.clients.errors.into_iter().next())
}

/// A cluster, and a sequence of events.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Script {
    lines: &'static [(&'static str, &'static str)],
    run: ScriptFn,
}

pub(crate) type ScriptFn = fn(&mut Stress) -> Result<(), String>;

const THREE_HOSTS: &[(&str, &str)] =
    &[("replication", "3"), ("hosts", "3"), ("zones", "1"), ("gateways", "0"), ("spare", "0")];

/// Three storage hosts, a gateway (3), and a host that will replace host 2 (4).
const REPLACEMENT_CLUSTER: &[(&str, &str)] =
    &[("replication", "3"), ("hosts", "4"), ("zones", "1"), ("gateways", "1"), ("spare", "1")];
const GATEWAY: usize = 3;
const NEW_HOST: usize = 4;
/// The hosts that read by the new layout, and those that write by the old one.
const SIDES: [&[usize]; 2] = [&[1, NEW_HOST], &[0, 2, GATEWAY]];

/// A gateway is suspended during a layout change, and wakes up with a request in flight.
pub(crate) const MISSED_LAYOUT_CHANGE: Script =
    Script { lines: REPLACEMENT_CLUSTER, run: miss_layout_change };

fn miss_layout_change(stress: &mut Stress) -> Result<(), String> {
    begin_put_on_old_layout(stress)?;
    partition_hosts(stress, &[GATEWAY], &[0, 1, 2, NEW_HOST]);
    replace_host(stress, 2, NEW_HOST)?;
    let now = stress.cluster.world.now;
    stress.run_until(now.after(Duration::from_secs(20)))?;
    let gateway = stress.cluster.hosts[GATEWAY].node;
    stress.cluster.change_layout(0, |lineage| Ok(lineage.skip_dead(2, &[gateway], &[], false)))?;
    stress.wait_until(
        "the old layout is not left behind",
        SCRIPT_TIMEOUT,
        MILLISECOND,
        |stress| {
            let left = [0, 1, 2, NEW_HOST].iter().all(|host| {
                stress.cluster.hosts[*host].view().is_some_and(|view| view.ring.oldest() == 2)
            });
            if left { Ok(()) } else { Err("not by all".to_owned()) }
        },
    )?;
    stress.cluster.net.heal(&mut stress.cluster.world);
    partition_hosts(stress, SIDES[0], SIDES[1]);
    stress.wait_until("the gateway reaches nobody", SCRIPT_TIMEOUT, MILLISECOND, |stress| {
        let view = stress.cluster.hosts[GATEWAY].view().ok_or("it is down")?;
        let up = [0, 2].iter().all(|host| {
            view.peers.get(&stress.cluster.hosts[*host].node).is_some_and(|peer| peer.up)
        });
        if up { Ok(()) } else { Err("of those that it writes to".to_owned()) }
    })?;
    finish_put_and_read_across(stress)
}

fn begin_put_on_old_layout(stress: &mut Stress) -> Result<(), String> {
    let first = send_put(stress, 0, TestContent { number: 1_001, len: 21 });
    wait_for_response(stress, first)?;
    // It waits for its body, because a write that has begun fails after 20 s.
    stress.cluster.hosts[GATEWAY]
        .hold_effects(Some(|effect, _| matches!(effect, Effect::Client(_))));
    send_put(stress, GATEWAY, TestContent { number: 1_002, len: 22 });
    stress.wait_until("the request is not under way", SCRIPT_TIMEOUT, MILLISECOND, |stress| {
        let held = stress.cluster.hosts[GATEWAY].held_count();
        if held == 1 { Ok(()) } else { Err(format!("{held} effects instead of one")) }
    })
}

fn finish_put_and_read_across(stress: &mut Stress) -> Result<(), String> {
    partition_hosts(stress, SIDES[0], SIDES[1]);
    release_effects(stress);
    let now = stress.cluster.world.now;
    stress.run_until(now.after(Duration::from_secs(2)))?;
    let read = send_request(stress, NEW_HOST, ClientRequest::Get(KEY.to_owned()));
    wait_for_response(stress, read)
}

/// Data moves from one host to another, which fetches its blocks slowly.
pub(crate) const SLOW_BLOCK_FETCH: Script = Script {
    lines: &[
        ("replication", "1"),
        ("hosts", "1"),
        ("zones", "1"),
        ("gateways", "0"),
        ("spare", "1"),
    ],
    run: fetch_blocks_slowly,
};

fn fetch_blocks_slowly(stress: &mut Stress) -> Result<(), String> {
    let written = send_put(stress, 0, content_of_blocks(stress, 3));
    wait_for_response(stress, written)?;
    stress.cluster.hosts[1].hold_effects(Some(is_block_fetch));
    replace_host(stress, 0, 1)?;
    stress.members = vec![1];
    // Long enough for the former holder to check several times whether it may drop the data, and to
    // reap it.
    let now = stress.cluster.world.now;
    stress.run_until(now.after(Duration::from_mins(10)))?;
    release_effects(stress);
    stress.read_all()
}

/// A write quorum is partitioned from the others and acknowledges a write. The others permanently
/// continue without it. Then the quorum is connected again, and the operator makes it yield.
pub(crate) const REMOVED_QUORUM_RETURNS: Script =
    Script { lines: THREE_HOSTS, run: reconnect_removed_quorum };

fn reconnect_removed_quorum(stress: &mut Stress) -> Result<(), String> {
    partition_hosts(stress, &[0, 1], &[2]);
    // Waits for hanging connections to time out.
    stress.run_until(stress.cluster.world.now.after(Duration::from_mins(1)))?;
    let written = send_put(stress, 0, TestContent { number: 1_001, len: 21 });
    wait_for_response(stress, written)?;
    let lost = [0, 1].map(|host| stress.cluster.hosts[host].node).to_vec();
    let now = stress.cluster.world.true_time();
    stress.cluster.change_layout(2, |lineage| {
        let draft = lineage.draft_without(lost);
        let applied = draft.and_then(|draft| lineage.apply(draft, ClusterId([7; 16]), now));
        applied.map(drop).map_err(|error| error.to_string())
    })?;
    stress.wait_until("the others do not go on alone", SCRIPT_TIMEOUT, MILLISECOND, |stress| {
        let view = stress.cluster.hosts[2].view().ok_or("it is down")?;
        if view.ring.oldest() == 2 { Ok(()) } else { Err("they wait".to_owned()) }
    })?;
    stress.cluster.net.heal(&mut stress.cluster.world);
    stress.end_fork(2, 2)?;
    stress.read_all()
}

/// An object is copied while only one host has files of its blocks. That host loses them after the
/// copy is acknowledged.
pub(crate) const COPY_WITH_ONE_REPLICA: Script = Script {
    lines: &[
        ("replication", "2"),
        ("hosts", "2"),
        ("zones", "1"),
        ("gateways", "0"),
        ("spare", "0"),
    ],
    run: copy_with_one_replica,
};

fn copy_with_one_replica(stress: &mut Stress) -> Result<(), String> {
    replace_data_disk(stress, 1)?;
    stress.cluster.hosts[1].hold_effects(Some(is_block_fetch));
    let copy =
        send_request(stress, 0, ClientRequest::Copy(COPY_SOURCES[1].0.to_owned(), KEY.to_owned()));
    wait_for_response(stress, copy)?;
    replace_data_disk(stress, 0)?;
    release_effects(stress);
    stress.read_all()
}

fn replace_data_disk(stress: &mut Stress, host: usize) -> Result<(), String> {
    stress.stop_host(host, Crash::Power);
    stress.cluster.hosts[host].lose_data_disk(&mut stress.cluster.world);
    stress.boot(host)?;
    stress.wait_until("a host is not there again", SCRIPT_TIMEOUT, MILLISECOND, Stress::check_mesh)
}

/// A read finds an old row that one replica lacks. Before the read writes it back, the object is
/// deleted, and the tombstone collected.
pub(crate) const LATE_READ_REPAIR: Script =
    Script { lines: SHORT_TOMBSTONE_LIFE, run: repair_after_tombstone_gc };

/// Three hosts that collect tombstones early.
const SHORT_TOMBSTONE_LIFE: &[(&str, &str)] = &[
    ("replication", "3"),
    ("hosts", "3"),
    ("zones", "1"),
    ("gateways", "0"),
    ("spare", "0"),
    ("tombstone_delay_ms", "20000"),
];

fn repair_after_tombstone_gc(stress: &mut Stress) -> Result<(), String> {
    let written = send_put(stress, 0, TestContent { number: 1_001, len: 21 });
    wait_for_response(stress, written)?;
    // Longer than half the life of tombstones. From then on, a row may have been deleted.
    stress.run_until(stress.cluster.world.now.after(Duration::from_secs(15)))?;
    let (db, _) = stress.cluster.hosts[2].stores().ok_or("it is down")?;
    let (key, _) = find_object_row(db)?.ok_or("it does not have the row")?;
    commit_on_host(stress, 2, Op::Forget { table: Table::Object, key })?;
    stress.cluster.hosts[2].hold_effects(Some(is_read_repair));
    send_request(stress, 2, ClientRequest::Get(KEY.to_owned()));
    stress.wait_until("nothing is written back", SCRIPT_TIMEOUT, MILLISECOND, |stress| {
        let held = stress.cluster.hosts[2].held_count();
        if held == 3 { Ok(()) } else { Err(format!("{held} of 3 effects")) }
    })?;
    let deleted = send_request(stress, 1, ClientRequest::Delete(KEY.to_owned()));
    wait_for_response(stress, deleted)?;
    stress.wait_until("the tombstone is not collected", 5 * SCRIPT_TIMEOUT, SECOND, |stress| {
        for host in &stress.cluster.hosts {
            let (db, _) = host.stores().ok_or("it is down")?;
            if find_object_row(db)?.is_some() {
                return Err(format!("host {} has it", host.number));
            }
        }
        Ok(())
    })?;
    release_effects(stress);
    stress.run_until(stress.cluster.world.now.after(SECOND))?;
    let read = send_request(stress, 0, ClientRequest::Get(KEY.to_owned()));
    wait_for_response(stress, read)
}

/// Changes a row on a single host.
fn commit_on_host(stress: &Stress, host: usize, op: Op) -> Result<(), String> {
    let (db, _) = stress.cluster.hosts[host].stores().ok_or("it is down")?;
    let batch = Batch::new(stress.cluster.world.true_time(), vec![op]);
    let outcomes = db.commit(&[batch]).map_err(|error| error.to_string())?;
    outcomes
        .into_iter()
        .try_for_each(|outcome| outcome.map(drop).map_err(|error| error.to_string()))
}

type RawRow = (Vec<u8>, Vec<u8>);

/// The row of the object that scripts write.
fn find_object_row(db: &Database) -> Result<Option<RawRow>, String> {
    let found = db.read(|rows| {
        let mut cursor = rows.cursor(Table::Object, &[], None)?;
        while cursor.advance()? {
            if key::parse_object_key(cursor.key()) == KEY.as_bytes() {
                return Ok(Some((cursor.key().to_vec(), cursor.value().as_wire().to_vec())));
            }
        }
        Ok(None)
    });
    found.map_err(|error| error.to_string())
}

fn is_read_repair(effect: &Effect, _: NodeId) -> bool {
    let Effect::At(_, PeerEffect::Commit(batch)) = effect else { return false };
    batch.guards.iter().any(is_tombstone_gc_guard)
}

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const KEY: &str = "key/0";

fn content_of_blocks(stress: &Stress, count: usize) -> TestContent {
    let block = usize::try_from(stress.plan.options.config.block_size).expect("small");
    TestContent { number: 1_000, len: count * block }
}

fn send_request(stress: &mut Stress, host: usize, ask: ClientRequest) -> u64 {
    let request = stress.send(host, &ask);
    stress.clients.record_request(request, 0, ask, true);
    stress.clients.allow_to_break(request);
    request
}

fn send_put(stress: &mut Stress, host: usize, content: TestContent) -> u64 {
    send_request(stress, host, ClientRequest::Put(KEY.to_owned(), content))
}

fn wait_for_response(stress: &mut Stress, request: u64) -> Result<(), String> {
    stress.wait_until("a request is not answered", SCRIPT_TIMEOUT, MILLISECOND, |stress| {
        let open = stress.request_hosts.contains_key(&request);
        if open { Err("it is under way".to_owned()) } else { Ok(()) }
    })
}

fn partition_hosts(stress: &mut Stress, one: &[usize], other: &[usize]) {
    let cluster = &mut stress.cluster;
    cluster.net.cut(&mut cluster.world, one, other);
    cluster.net.cut(&mut cluster.world, other, one);
}

fn release_effects(stress: &mut Stress) {
    for host in &mut stress.cluster.hosts {
        host.hold_effects(None);
        host.release_effects(&mut stress.cluster.world);
    }
}

fn replace_host(stress: &mut Stress, old: usize, new: usize) -> Result<(), String> {
    let nodes = [old, new].map(|host| stress.cluster.hosts[host].node);
    let now = stress.cluster.world.true_time();
    stress.cluster.change_layout(0, |lineage| {
        lineage.stage_replacement(nodes[0], nodes[1], now).map_err(|error| error.to_string())?;
        let applied =
            lineage.draft().and_then(|draft| lineage.apply(draft, ClusterId([7; 16]), now));
        applied.map(drop).map_err(|error| error.to_string())
    })
}

fn is_block_fetch(effect: &Effect, me: NodeId) -> bool {
    matches!(effect, Effect::At(at, PeerEffect::LoadBlock { .. }) if *at != me)
}

pub(crate) fn writes_object_row(effect: &Effect) -> bool {
    let Effect::At(_, PeerEffect::Commit(batch)) = effect else { return false };
    batch.ops.iter().any(|op| matches!(op, Op::Merge { table: Table::Object, .. }))
}

/// Selects the effects to hold back, given the node that would perform them.
pub(crate) type EffectFilter = fn(&Effect, NodeId) -> bool;
