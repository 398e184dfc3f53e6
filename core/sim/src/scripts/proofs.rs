//! Data that looks unused on one node, and that only a proof may drop.

use mews_core::{
    effect::{Effect, PeerEffect},
    id::{NodeId, Position},
    job::{self, Job},
    store::{Guard, Op, Table},
    table::{
        self, key,
        object::{self, ObjectRow},
        upload::{IntentRow, RowRef},
    },
};

use super::{
    MILLISECOND, SCRIPT_TIMEOUT, SECOND, SHORT_TOMBSTONE_LIFE, Script, THREE_HOSTS, commit_on_host,
    content_of_blocks, find_object_row, release_effects, send_put, wait_for_response,
    writes_object_row,
};
use crate::{client::TestContent, host::Crash, stress::Stress};

/// A writer dies when the batch that refers to an object's data has arrived at the replicas. The
/// batch is committed after the data was dropped.
pub(crate) const LATE_COMMIT: Script = Script { lines: THREE_HOSTS, run: commit_after_data_drop };

fn commit_after_data_drop(stress: &mut Stress) -> Result<(), String> {
    for host in &mut stress.cluster.hosts {
        host.hold_effects(Some(commits_reference));
    }
    send_put(stress, 0, content_of_blocks(stress, 3));
    stress.wait_until("the batch has not arrived", SCRIPT_TIMEOUT, MILLISECOND, |stress| {
        let held = stress.cluster.hosts[1..].iter().all(|host| host.held_count() > 0);
        if held { Ok(()) } else { Err("it is not there".to_owned()) }
    })?;
    stress.cluster.crash(0, Crash::Kill);
    stress.boot(0)?;
    stress.wait_until(
        "the writer is not there again",
        SCRIPT_TIMEOUT,
        MILLISECOND,
        Stress::check_mesh,
    )?;
    wait_until_writer_vouches(stress)?;
    // At its start, the job had no other nodes to ask.
    examine_intents(stress, 0)?;
    release_and_read(stress)
}

/// A write replaces an object on a single replica, which is due to drop the old data before the
/// others have that write.
pub(crate) const REPLACED_ON_ONE_REPLICA: Script =
    Script { lines: THREE_HOSTS, run: replace_object_on_one_replica };

fn replace_object_on_one_replica(stress: &mut Stress) -> Result<(), String> {
    let written = send_put(stress, 0, content_of_blocks(stress, 3));
    wait_for_response(stress, written)?;
    stress.run_until(stress.cluster.world.now.after(5 * SECOND))?;
    for host in &mut stress.cluster.hosts[1..] {
        host.hold_effects(Some(|effect, me| writes_object_row(effect) && effect.at() == Some(me)));
    }
    let replaced = send_put(stress, 0, TestContent { number: 1_001, len: 21 });
    wait_for_response(stress, replaced)?;
    let delay = stress.plan.options.config.block_delay;
    stress.run_until(stress.cluster.world.now.after(delay + 5 * SECOND))?;
    release_and_read(stress)
}

/// A snapshot restores an intent of an earlier process, when all nodes have forgotten that its data
/// is in use.
pub(crate) const RESTORED_INTENT: Script =
    Script { lines: SHORT_TOMBSTONE_LIFE, run: restore_old_intent };

fn restore_old_intent(stress: &mut Stress) -> Result<(), String> {
    let written = send_put(stress, 0, content_of_blocks(stress, 3));
    wait_for_response(stress, written)?;
    let (db, _) = stress.cluster.hosts[1].stores().ok_or("it is down")?;
    let (row_key, row) = find_object_row(db)?.ok_or("it does not have the row")?;
    let row: ObjectRow = table::decode(Table::Object, &row).map_err(|error| error.to_string())?;
    let object::Content::Blocks(_, data) = row.content else {
        return Err("it has no blocks".to_owned());
    };
    let position = Position(u16::from_be_bytes([row_key[0], row_key[1]]));
    let key = key::intent(position, data.data);
    stress.wait_until(
        "it is not forgotten that the data is named",
        5 * SCRIPT_TIMEOUT,
        SECOND,
        |stress| {
            for host in &stress.cluster.hosts {
                let (db, _) = host.stores().ok_or("it is down")?;
                let intent = db.read(|rows| rows.get(Table::Intent, &key));
                if intent.map_err(|error| error.to_string())?.is_some() {
                    return Err(format!("host {} knows it", host.number));
                }
            }
            Ok(())
        },
    )?;
    let named_by = Some(RowRef { table: Table::Object, key: row_key });
    let node = stress.cluster.hosts[1].node;
    let intent = IntentRow::Writing { boot: 0, node, referrer: named_by, abandoned: false };
    let value = table::encode(&intent);
    let back = Op::Merge { table: Table::Intent, key, value, inline: None };
    commit_on_host(stress, 1, back)?;
    examine_intents(stress, 1)?;
    stress.read_all()
}

fn wait_until_writer_vouches(stress: &mut Stress) -> Result<(), String> {
    stress.wait_until("the writer does not trust its rows", SCRIPT_TIMEOUT, MILLISECOND, |stress| {
        let view = stress.cluster.hosts[0].view().ok_or("it is down")?;
        let vouches = view.vouches_for(view.ring.version());
        if vouches { Ok(()) } else { Err("it is recovering".to_owned()) }
    })
}

/// Runs the job that drops the data of stale intents, to its end.
fn examine_intents(stress: &mut Stress, host: usize) -> Result<(), String> {
    let view = stress.cluster.hosts[host].view().ok_or("it is down")?;
    let (task, slot) = job::create_task(Job::Intents, view, stress.rng.seed());
    stress.cluster.start_task(host, task);
    stress.wait_until("the intent is not looked at", SCRIPT_TIMEOUT, MILLISECOND, |_| {
        slot.get().map(drop).ok_or("it is under way".to_owned())
    })
}

fn release_and_read(stress: &mut Stress) -> Result<(), String> {
    release_effects(stress);
    stress.run_until(stress.cluster.world.now.after(5 * SECOND))?;
    stress.converge()?;
    stress.read_all()
}

/// Whether a node would commit a batch that refers to data.
fn commits_reference(effect: &Effect, me: NodeId) -> bool {
    let Effect::At(at, PeerEffect::Commit(batch)) = effect else { return false };
    *at == me && batch.guards.iter().any(|guard| matches!(guard, Guard::Wanted { .. }))
}
