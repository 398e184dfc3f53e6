//! Runs that force the coincidence which a fault needs to show: they hold back effects of a node until the other events
//! have happened.

pub(crate) mod lines;
pub(crate) mod seams;

use std::time::Duration;

use mews_core::{
    effect::Effect,
    id::{ClusterId, NodeId, Position},
    job::{self, Job},
    store::{Batch, Guard, Op, Table},
    table::{
        self, key,
        object::{self, ObjectRow},
        upload::{IntentRow, RowRef},
    },
};

use crate::{
    client::{ClientRequest, Content},
    clients::SOURCES,
    database::Database,
    fault::Fault,
    fault_injection::is_count_of_collected,
    host::Crash,
    scenario::Fixed,
    stress::Stress,
};

/// The maximum time that a script waits for an event.
const PATIENCE: Duration = Duration::from_secs(120);

/// Plays a script with or without a fault. Returns the error found, if any.
pub(crate) fn play(script: Script, seed: u64, fault: Option<Fault>) -> Option<String> {
    let common = [
        ("ops", "0"),
        ("founders", "0"),
        ("disasters", ""),
        ("late_every", "0"),
        ("reset_every", "0"),
        ("far_us", "500"),
    ];
    let lines = common.iter().chain(script.lines);
    let fixed = lines.fold(Fixed::default(), |all, (name, value)| all.with(name, value));
    let plan = fixed.plan(seed).expect("a scenario of this file").with(fault);
    let mut stress = Stress::new(seed, plan);
    let played = stress.found().and_then(|()| (script.play)(&mut stress));
    stress.clients.finish();
    played.err().or_else(|| stress.clients.wrong.into_iter().next())
}

/// A cluster, and a sequence of events.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Script {
    lines: &'static [(&'static str, &'static str)],
    play: Play,
}

pub(crate) type Play = fn(&mut Stress) -> Result<(), String>;

/// A writer dies when the batch that refers to an object's data has arrived at the replicas. The batch is committed
/// after the data was dropped.
pub(crate) const NAMED_TOO_LATE: Script = Script {
    lines: &[
        ("replication", "3"),
        ("hosts", "3"),
        ("zones", "1"),
        ("gateways", "0"),
        ("spare", "0"),
    ],
    play: named_too_late,
};

fn named_too_late(stress: &mut Stress) -> Result<(), String> {
    for host in &mut stress.cluster.hosts {
        host.hold(Some(|effect, me| names_data(effect) && effect.at() == Some(me)));
    }
    put(stress, 0, blocks(stress, 3));
    stress.until("the batch has not arrived", PATIENCE, MOMENT, |stress| {
        let held = stress.cluster.hosts[1..].iter().all(|host| host.holds() > 0);
        if held { Ok(()) } else { Err("it is not there".to_owned()) }
    })?;
    stress.cluster.crash(0, Crash::Kill);
    stress.boot(0)?;
    stress.until("the writer is not there again", PATIENCE, MOMENT, Stress::is_mesh)?;
    stress.until("the writer does not trust its rows", PATIENCE, MOMENT, |stress| {
        let view = stress.cluster.hosts[0].view().ok_or("it is down")?;
        if view.vouches_for(view.ring.version()) {
            Ok(())
        } else {
            Err("it is recovering".to_owned())
        }
    })?;
    // At its start, the job had no other nodes to ask.
    let view = stress.cluster.hosts[0].view().ok_or("it is down")?;
    let (task, slot) = job::task(Job::Intents, view, stress.rng.seed());
    stress.cluster.start(0, task);
    stress.until("the intent is not looked at", PATIENCE, MOMENT, |_| {
        slot.get().map(drop).ok_or("it is under way".to_owned())
    })?;
    let_go(stress);
    let now = stress.cluster.world.now;
    stress.pass(now.after(Duration::from_secs(5)))?;
    stress.converge()?;
    stress.read_all()
}

/// Three storage hosts, a gateway (3), and a host that will replace host 2 (4).
const REPLACED: &[(&str, &str)] =
    &[("replication", "3"), ("hosts", "4"), ("zones", "1"), ("gateways", "1"), ("spare", "1")];
const GATEWAY: usize = 3;
const NEW: usize = 4;
/// The hosts that read by the new layout, and those that write by the old one.
const SIDES: [&[usize]; 2] = [&[1, NEW], &[0, 2, GATEWAY]];

/// A gateway is suspended during a layout change, and wakes up with a request in flight.
pub(crate) const SLEPT_THROUGH_A_CHANGE: Script =
    Script { lines: REPLACED, play: slept_through_a_change };

fn slept_through_a_change(stress: &mut Stress) -> Result<(), String> {
    begin_by_the_old_layout(stress)?;
    cut(stress, &[GATEWAY], &[0, 1, 2, NEW]);
    replace(stress, 2, NEW)?;
    let now = stress.cluster.world.now;
    stress.pass(now.after(Duration::from_secs(20)))?;
    let gateway = stress.cluster.hosts[GATEWAY].node;
    stress.cluster.change_layout(0, |history| Ok(history.skip_dead(2, &[gateway], &[], false)))?;
    stress.until("the old layout is not left behind", PATIENCE, MOMENT, |stress| {
        let left = [0, 1, 2, NEW].iter().all(|host| {
            stress.cluster.hosts[*host].view().is_some_and(|view| view.ring.oldest() == 2)
        });
        if left { Ok(()) } else { Err("not by all".to_owned()) }
    })?;
    stress.cluster.net.heal(&mut stress.cluster.world);
    cut(stress, SIDES[0], SIDES[1]);
    stress.until("the gateway reaches nobody", PATIENCE, MOMENT, |stress| {
        let view = stress.cluster.hosts[GATEWAY].view().ok_or("it is down")?;
        let up = [0, 2].iter().all(|host| {
            view.peers.get(&stress.cluster.hosts[*host].node).is_some_and(|peer| peer.up)
        });
        if up { Ok(()) } else { Err("of those that it writes to".to_owned()) }
    })?;
    write_here_and_read_there(stress)
}

fn begin_by_the_old_layout(stress: &mut Stress) -> Result<(), String> {
    let first = put(stress, 0, Content { number: 1_001, len: 21 });
    answered(stress, first)?;
    stress.cluster.hosts[GATEWAY].hold(Some(|effect, _| makes_an_object(effect)));
    put(stress, GATEWAY, Content { number: 1_002, len: 22 });
    stress.until("the request is not under way", PATIENCE, MOMENT, |stress| {
        let held = stress.cluster.hosts[GATEWAY].holds();
        if held == 3 { Ok(()) } else { Err(format!("{held} of 3 effects")) }
    })
}

fn write_here_and_read_there(stress: &mut Stress) -> Result<(), String> {
    cut(stress, SIDES[0], SIDES[1]);
    let_go(stress);
    let now = stress.cluster.world.now;
    stress.pass(now.after(Duration::from_secs(2)))?;
    let read = ask(stress, NEW, ClientRequest::Get(KEY.to_owned()));
    answered(stress, read)
}

/// Data moves from one host to another, which fetches its blocks slowly.
pub(crate) const SLOW_TO_FETCH: Script = Script {
    lines: &[
        ("replication", "1"),
        ("hosts", "1"),
        ("zones", "1"),
        ("gateways", "0"),
        ("spare", "1"),
    ],
    play: slow_to_fetch,
};

fn slow_to_fetch(stress: &mut Stress) -> Result<(), String> {
    let written = put(stress, 0, blocks(stress, 3));
    answered(stress, written)?;
    stress.cluster.hosts[1].hold(Some(fetches));
    replace(stress, 0, 1)?;
    stress.members = vec![1];
    // Long enough for the former holder to check several times whether it may drop the data, and to reap it.
    let now = stress.cluster.world.now;
    stress.pass(now.after(Duration::from_secs(600)))?;
    let_go(stress);
    stress.read_all()
}

/// A write quorum is partitioned from the others and acknowledges a write. The others permanently continue without it.
/// Then the quorum is connected again.
pub(crate) const LEFT_OUT_AND_ALIVE: Script = Script {
    lines: &[
        ("replication", "3"),
        ("hosts", "3"),
        ("zones", "1"),
        ("gateways", "0"),
        ("spare", "0"),
    ],
    play: left_out_and_alive,
};

fn left_out_and_alive(stress: &mut Stress) -> Result<(), String> {
    cut(stress, &[0, 1], &[2]);
    // Waits for hanging connections to time out.
    stress.pass(stress.cluster.world.now.after(Duration::from_secs(60)))?;
    let written = put(stress, 0, Content { number: 1_001, len: 21 });
    answered(stress, written)?;
    let lost = [0, 1].map(|host| stress.cluster.hosts[host].node).to_vec();
    let now = stress.cluster.world.true_time();
    stress.cluster.change_layout(2, |history| {
        let draft = history.draft_without(lost);
        let applied = draft.and_then(|draft| history.apply(draft, ClusterId([7; 16]), now));
        applied.map(drop).map_err(|error| error.to_string())
    })?;
    stress.until("the others do not go on alone", PATIENCE, MOMENT, |stress| {
        let view = stress.cluster.hosts[2].view().ok_or("it is down")?;
        if view.ring.oldest() == 2 { Ok(()) } else { Err("they wait".to_owned()) }
    })?;
    stress.cluster.net.heal(&mut stress.cluster.world);
    stress.members = vec![2];
    stress.until("the rows stay where they were", 5 * PATIENCE, SECOND, |stress| {
        for host in &stress.cluster.hosts[..2] {
            let (db, _) = host.stores().ok_or("it is down")?;
            if object_row(db)?.is_some() {
                return Err(format!("on host {}", host.number));
            }
        }
        Ok(())
    })?;
    stress.read_all()
}

/// An object is copied while only one host has files of its blocks. That host loses them after the copy is
/// acknowledged.
pub(crate) const COPIED_FROM_ONE_FILE: Script = Script {
    lines: &[
        ("replication", "2"),
        ("hosts", "2"),
        ("zones", "1"),
        ("gateways", "0"),
        ("spare", "0"),
    ],
    play: copied_from_one_file,
};

fn copied_from_one_file(stress: &mut Stress) -> Result<(), String> {
    replace_data_disk(stress, 1)?;
    stress.cluster.hosts[1].hold(Some(fetches));
    let copy = ask(stress, 0, ClientRequest::Copy(SOURCES[1].0.to_owned(), KEY.to_owned()));
    answered(stress, copy)?;
    replace_data_disk(stress, 0)?;
    let_go(stress);
    stress.read_all()
}

fn replace_data_disk(stress: &mut Stress, host: usize) -> Result<(), String> {
    stress.stop(host, Crash::Power);
    stress.cluster.hosts[host].lose_data(&mut stress.cluster.world);
    stress.boot(host)?;
    stress.until("a host is not there again", PATIENCE, MOMENT, Stress::is_mesh)
}

/// A read finds an old row that one replica lacks. Before the read writes it back, the object is deleted, and the
/// tombstone collected.
pub(crate) const REVIVED_BY_A_READ: Script = Script { lines: FORGETFUL, play: revived_by_a_read };

/// Three hosts that collect tombstones early.
const FORGETFUL: &[(&str, &str)] = &[
    ("replication", "3"),
    ("hosts", "3"),
    ("zones", "1"),
    ("gateways", "0"),
    ("spare", "0"),
    ("tombstone_delay_ms", "20000"),
];

fn revived_by_a_read(stress: &mut Stress) -> Result<(), String> {
    let written = put(stress, 0, Content { number: 1_001, len: 21 });
    answered(stress, written)?;
    // Longer than half the life of tombstones. From then on, a row may have been deleted.
    stress.pass(stress.cluster.world.now.after(Duration::from_secs(15)))?;
    let (db, _) = stress.cluster.hosts[2].stores().ok_or("it is down")?;
    let (key, _) = object_row(db)?.ok_or("it does not have the row")?;
    change(stress, 2, Op::Forget { table: Table::Object, key })?;
    stress.cluster.hosts[2].hold(Some(writes_back));
    ask(stress, 2, ClientRequest::Get(KEY.to_owned()));
    stress.until("nothing is written back", PATIENCE, MOMENT, |stress| {
        let held = stress.cluster.hosts[2].holds();
        if held == 3 { Ok(()) } else { Err(format!("{held} of 3 effects")) }
    })?;
    let deleted = ask(stress, 1, ClientRequest::Delete(KEY.to_owned()));
    answered(stress, deleted)?;
    stress.until("the tombstone is not collected", 5 * PATIENCE, SECOND, |stress| {
        for host in &stress.cluster.hosts {
            let (db, _) = host.stores().ok_or("it is down")?;
            if object_row(db)?.is_some() {
                return Err(format!("host {} has it", host.number));
            }
        }
        Ok(())
    })?;
    let_go(stress);
    stress.pass(stress.cluster.world.now.after(SECOND))?;
    let read = ask(stress, 0, ClientRequest::Get(KEY.to_owned()));
    answered(stress, read)
}

/// A snapshot restores an intent of an earlier process, when all nodes have forgotten that its data is in use.
pub(crate) const OLD_INTENT: Script = Script { lines: FORGETFUL, play: old_intent };

fn old_intent(stress: &mut Stress) -> Result<(), String> {
    let written = put(stress, 0, blocks(stress, 3));
    answered(stress, written)?;
    let (db, _) = stress.cluster.hosts[1].stores().ok_or("it is down")?;
    let (row_key, row) = object_row(db)?.ok_or("it does not have the row")?;
    let row: ObjectRow = table::decode(Table::Object, &row).map_err(|error| error.to_string())?;
    let object::Content::Blocks(_, data) = row.content else {
        return Err("it has no blocks".to_owned());
    };
    let position = Position(u16::from_be_bytes([row_key[0], row_key[1]]));
    let key = key::intent(position, data.data);
    stress.until("it is not forgotten that the data is named", 5 * PATIENCE, SECOND, |stress| {
        for host in &stress.cluster.hosts {
            let (db, _) = host.stores().ok_or("it is down")?;
            let intent = db.look(|rows| rows.get(Table::Intent, &key));
            if intent.map_err(|error| error.to_string())?.is_some() {
                return Err(format!("host {} knows it", host.number));
            }
        }
        Ok(())
    })?;
    let named_by = Some(RowRef { table: Table::Object, key: row_key });
    let node = stress.cluster.hosts[1].node;
    let intent = IntentRow::Writing { boot: 0, node, named_by, abandoned: false };
    let value = table::encode(&intent);
    let back = Op::Merge { table: Table::Intent, key, value, inline: None };
    change(stress, 1, back)?;
    let view = stress.cluster.hosts[1].view().ok_or("it is down")?;
    let (task, slot) = job::task(Job::Intents, view, stress.rng.seed());
    stress.cluster.start(1, task);
    stress.until("the intent is not looked at", PATIENCE, MOMENT, |_| {
        slot.get().map(drop).ok_or("it is under way".to_owned())
    })?;
    stress.read_all()
}

/// Changes a row on a single host.
fn change(stress: &Stress, host: usize, op: Op) -> Result<(), String> {
    let (db, _) = stress.cluster.hosts[host].stores().ok_or("it is down")?;
    let batch = Batch::new(stress.cluster.world.true_time(), vec![op]);
    let outcomes = db.commit(&[batch]).map_err(|error| error.to_string())?;
    outcomes
        .into_iter()
        .try_for_each(|outcome| outcome.map(drop).map_err(|error| error.to_string()))
}

type Row = (Vec<u8>, Vec<u8>);

/// The row of the object that scripts write.
fn object_row(db: &Database) -> Result<Option<Row>, String> {
    let found = db.look(|rows| {
        let mut cursor = rows.cursor(Table::Object, &[], None)?;
        while cursor.advance()? {
            if key::object_key(cursor.key()) == KEY.as_bytes() {
                return Ok(Some((cursor.key().to_vec(), cursor.value().to_vec())));
            }
        }
        Ok(None)
    });
    found.map_err(|error| error.to_string())
}

fn writes_back(effect: &Effect, _: NodeId) -> bool {
    let Effect::Commit { batch, .. } = effect else { return false };
    batch.guards.iter().any(is_count_of_collected)
}

const MOMENT: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const KEY: &str = "key/0";

fn blocks(stress: &Stress, count: usize) -> Content {
    let block = usize::try_from(stress.plan.options.config.block_size).expect("small");
    Content { number: 1_000, len: count * block }
}

fn ask(stress: &mut Stress, host: usize, ask: ClientRequest) -> u64 {
    let request = stress.send(host, &ask);
    stress.clients.sent(request, 0, ask, true);
    stress.clients.may_leave(request);
    request
}

fn put(stress: &mut Stress, host: usize, content: Content) -> u64 {
    ask(stress, host, ClientRequest::Put(KEY.to_owned(), content))
}

fn answered(stress: &mut Stress, request: u64) -> Result<(), String> {
    stress.until("a request is not answered", PATIENCE, MOMENT, |stress| {
        let open = stress.routes.contains_key(&request);
        if open { Err("it is under way".to_owned()) } else { Ok(()) }
    })
}

fn cut(stress: &mut Stress, one: &[usize], other: &[usize]) {
    let cluster = &mut stress.cluster;
    cluster.net.cut(&mut cluster.world, one, other);
    cluster.net.cut(&mut cluster.world, other, one);
}

fn let_go(stress: &mut Stress) {
    for host in &mut stress.cluster.hosts {
        host.hold(None);
        host.let_go(&mut stress.cluster.world);
    }
}

fn replace(stress: &mut Stress, old: usize, new: usize) -> Result<(), String> {
    let nodes = [old, new].map(|host| stress.cluster.hosts[host].node);
    let now = stress.cluster.world.true_time();
    stress.cluster.change_layout(0, |history| {
        history.replace(nodes[0], nodes[1], now).map_err(|error| error.to_string())?;
        let applied =
            history.draft().and_then(|draft| history.apply(draft, ClusterId([7; 16]), now));
        applied.map(drop).map_err(|error| error.to_string())
    })
}

fn names_data(effect: &Effect) -> bool {
    let Effect::Commit { batch, .. } = effect else { return false };
    batch.guards.iter().any(|guard| matches!(guard, Guard::Wanted { .. }))
}

fn fetches(effect: &Effect, me: NodeId) -> bool {
    matches!(effect, Effect::LoadBlock { at, .. } if *at != me)
}

fn makes_an_object(effect: &Effect) -> bool {
    let Effect::Commit { batch, .. } = effect else { return false };
    batch.ops.iter().any(|op| matches!(op, Op::Merge { table: Table::Object, .. }))
}

/// Selects the effects to hold back, given the node that would perform them.
pub(crate) type Held = fn(&Effect, NodeId) -> bool;
