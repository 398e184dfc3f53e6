//! Scripts in which a recovery calls nodes lost that come back with a quorum. A scenario names one
//! with `script =`.

use std::{collections::BTreeSet, time::Duration};

use mews_core::{
    admin_api::call::Call,
    effect::{Effect, PeerEffect},
    id::NodeId,
    job::returning::held_rows,
    node::{control, gossip::DoubtState, status::Status},
    placement::layout::ParametersChange,
    store::{HELD_COUNT_KEY, Op, Read, Table, digest::FullRow},
    table::{
        decode, encode, key,
        names::MetaKey,
        object::{Content, ObjectRow},
        queue::QueueItem,
        upload::IntentRow,
    },
    task::Task,
};
use serde_json::json;

use super::{
    RawRow, SCRIPT_TIMEOUT, SECOND, Script, ScriptFn, THREE_HOSTS, commit_on_host,
    content_of_blocks, partition_hosts, release_effects,
};
use crate::{
    client::{ClientRequest, TestContent},
    copies,
    host::Crash,
    operator,
    stress::{Stress, holds::DAY},
};

const MINUTE: Duration = Duration::from_mins(1);

/// The hosts that keep a quorum, and the one that recovers.
const SIDES: [&[usize]; 2] = [&[0, 1], &[2]];

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    Some(match name {
        "recover-during-a-cut" => recover_during_a_cut,
        "return-together" => return_together,
        "repair-during-a-hand-over" => repair_during_hand_over,
        "hold-a-row-for-a-month" => hold_row_for_a_month,
        "hold-an-unrestorable-row" => hold_unrestorable_row,
        "yield-with-a-queued-drop" => yield_with_queued_drop,
        "restore-held-rows-partly" => restore_held_rows_partly,
        "overwrite-on-the-chosen-side" => overwrite_on_chosen_side,
        _ => return None,
    })
}

/// One of three hosts is cut off, and calls the others lost.
pub(crate) const RECOVERY_DURING_A_CUT: Script =
    Script { lines: THREE_HOSTS, run: recover_during_a_cut };

fn recover_during_a_cut(stress: &mut Stress) -> Result<(), String> {
    put_object(stress, 0, 0)?;
    cut_sides_apart(stress)?;
    recover_alone(stress)?;
    put_object(stress, 0, 1)?;
    stress.cluster.net.heal(&mut stress.cluster.world);
    serve_and_end_fork(stress)
}

fn return_together(stress: &mut Stress) -> Result<(), String> {
    put_object(stress, 0, 0)?;
    stress.wait_for_access_key()?;
    stress.stop_host(2, Crash::Power);
    put_object(stress, 0, 1)?;
    SIDES[0].iter().for_each(|host| stress.stop_host(*host, Crash::Power));
    stress.boot(2)?;
    run_for(stress, MINUTE)?;
    recover_alone(stress)?;
    for host in SIDES[0] {
        stress.boot(*host)?;
        run_for(stress, 20 * SECOND)?;
    }
    serve_and_end_fork(stress)
}

/// The references of an old object reach the side that continues before its block list does. The
/// operator repairs then.
fn repair_during_hand_over(stress: &mut Stress) -> Result<(), String> {
    cut_sides_apart(stress)?;
    recover_alone(stress)?;
    put_object(stress, 0, 1)?;
    stress.cluster.skip_time(3 * DAY);
    stress.cluster.net.heal(&mut stress.cluster.world);
    run_for(stress, 5 * MINUTE)?;
    for host in SIDES[0] {
        stress.cluster.hosts[*host].hold_effects(Some(reads_offload_progress));
    }
    let choice = stress.choose_side(2, 2)?;
    run_for(stress, MINUTE)?;
    for (key, value) in stress.cluster.hosts[0].read_rows(Table::BlockRef)? {
        commit_on_host(stress, 2, Op::Merge { table: Table::BlockRef, key, value, inline: None })?;
    }
    let repair = json!({ "repairType": "blockRefs", "freeUnclaimed": true });
    stress.call_admin(2, Call::LaunchRepairOperation, "node=self", &repair)?;
    run_for(stress, MINUTE)?;
    release_effects(stress);
    stress.wait_for_hand_over(2, &choice)?;
    run_for(stress, 5 * MINUTE)?;
    // A read would also find the blocks among the spare copies of the other side.
    copies::check_copies(&stress.cluster, &stress.cluster.hosts[2])?;
    get_object(stress, 2, 1)?;
    let progress =
        stress.cluster.hosts[2].inspect(|rows| rows.get(Table::Meta, b"repair/block-refs"));
    if progress?.is_some() { Err("the repair never ends".to_owned()) } else { Ok(()) }
}

fn reads_offload_progress(effect: &Effect, _: NodeId) -> bool {
    let Effect::At(_, PeerEffect::Read(Read::Get(keys))) = effect else { return false };
    keys.iter().any(|(_, key)| key == MetaKey::Offload.bytes())
}

/// A member holds an object back that the others lack, as after the restore of an old database. Its
/// data stays until the operator decides, so the check for leftovers needs that decision.
fn hold_row_for_a_month(stress: &mut Stress) -> Result<(), String> {
    put_object(stress, 0, 0)?;
    run_for(stress, MINUTE)?;
    let (row_key, value) = find_first_object(stress)?;
    let held: FullRow = (value.into(), None);
    for (key, value) in [
        (key::held_row(Table::Object, &row_key), encode(&held)),
        (HELD_COUNT_KEY.to_vec(), encode(&1_u64)),
    ] {
        commit_on_host(stress, 0, Op::Merge { table: Table::Meta, key, value, inline: None })?;
    }
    for host in 0..3 {
        commit_on_host(stress, host, Op::Forget { table: Table::Object, key: row_key.clone() })?;
    }
    run_for(stress, MINUTE)?;
    stress.check_after_downtime()
}

/// The side that yields has an old object whose data the other side has dropped. The operator can
/// only discard it.
fn hold_unrestorable_row(stress: &mut Stress) -> Result<(), String> {
    end_fork_with_dropped_data(stress)?;
    discard_unrestorable_row(stress)
}

/// The operator asks for a restoration although one object cannot return. The other one must.
fn restore_held_rows_partly(stress: &mut Stress) -> Result<(), String> {
    stress.waits_for_days = true;
    end_fork_with_dropped_data(stress)?;
    run_for(stress, 10 * MINUTE)?;
    for host in SIDES[0] {
        stress.publish_held_writes(stress.cluster.hosts[*host].node);
    }
    run_for(stress, 10 * MINUTE)?;
    get_object(stress, 2, 1).map_err(|error| format!("after a partial restoration: {error}"))?;
    discard_unrestorable_row(stress)?;
    run_for(stress, 10 * MINUTE)?;
    copies::check_copies(&stress.cluster, &stress.cluster.hosts[2])
}

/// Only the side that yields has objects 0 and 1. The other side has dropped the data of object 0.
fn end_fork_with_dropped_data(stress: &mut Stress) -> Result<(), String> {
    stress.cluster.world.is_split_brain = true;
    cut_sides_apart(stress)?;
    recover_alone(stress)?;
    put_object(stress, 0, 0)?;
    put_object(stress, 0, 1)?;
    stress.cluster.skip_time(3 * DAY);
    stress.cluster.net.heal(&mut stress.cluster.world);
    run_for(stress, 5 * MINUTE)?;
    let (row_key, value) = find_first_object(stress)?;
    let row: ObjectRow = decode(Table::Object, &value).map_err(|error| error.to_string())?;
    let Content::Blocks(_, listed) = row.content else { return Err("no blocks".to_owned()) };
    let key = key::intent(key::position_of(&row_key).ok_or("no position")?, listed.data);
    let value = encode(&IntentRow::Dropped);
    commit_on_host(stress, 2, Op::Merge { table: Table::Intent, key, value, inline: None })?;
    stress.choose_side(2, 2).map(drop)
}

fn discard_unrestorable_row(stress: &mut Stress) -> Result<(), String> {
    operator::scripts::set_everything_right(stress)?;
    stress.expect_status(2, &ClientRequest::Get("fork/0".to_owned()), 404)?;
    (1..3).try_for_each(|number| get_object(stress, 2, number))
}

/// The side that yields has decided to drop data that the other side still needs. The drop is due
/// after the choice.
fn yield_with_queued_drop(stress: &mut Stress) -> Result<(), String> {
    put_object(stress, 0, 0)?;
    run_for(stress, MINUTE)?;
    cut_sides_apart(stress)?;
    recover_alone(stress)?;
    stress.cluster.net.heal(&mut stress.cluster.world);
    run_for(stress, 5 * MINUTE)?;
    let (row_key, value) = find_first_object(stress)?;
    let row: ObjectRow = decode(Table::Object, &value).map_err(|error| error.to_string())?;
    let position = key::position_of(&row_key).ok_or("no position")?;
    let data = row.content.data_id().ok_or("no blocks")?;
    let job = QueueItem::DropData { position, data, unless: None };
    let due = stress.cluster.world.true_time().after(MINUTE);
    commit_on_host(stress, 0, Op::Enqueue { due, job })?;
    stress.end_fork(2, 2)?;
    run_for(stress, 10 * MINUTE)?;
    get_object(stress, 2, 0)
}

/// The chosen side overwrites an object from before the fork, and one that only the other side has.
fn overwrite_on_chosen_side(stress: &mut Stress) -> Result<(), String> {
    stress.cluster.world.is_split_brain = true;
    put_object(stress, 0, 0)?;
    run_for(stress, 25 * MINUTE)?;
    cut_sides_apart(stress)?;
    put_object(stress, 0, 1)?;
    recover_alone(stress)?;
    for number in 0..2 {
        let put = ClientRequest::Put(format!("fork/{number}"), build_content(stress, 10 + number));
        stress.expect_status(2, &put, 200)?;
    }
    stress.cluster.net.heal(&mut stress.cluster.world);
    let choice = stress.choose_side(2, 2)?;
    run_for(stress, 5 * MINUTE)?;
    for host in SIDES[0] {
        let listed = stress.call_admin(*host, Call::ListHeldObjects, "node=self", &json!(null))?;
        let listed = format!("{listed:?}");
        if listed.contains("fork/0") || !listed.contains("fork/1") {
            return Err(format!("host {host} must hold only the unseen write: {listed}"));
        }
    }
    stress.wait_for_hand_over(2, &choice)
}

/// The row of object 0 on host 0.
fn find_first_object(stress: &Stress) -> Result<RawRow, String> {
    let mut rows = stress.cluster.hosts[0].read_rows(Table::Object)?.into_iter();
    let found = rows.find(|(row_key, _)| key::parse_object_key(row_key) == b"fork/0");
    found.ok_or_else(|| "no row".to_owned())
}

/// Host 2 will serve alone, so it needs the access key. Its creation waits only for a quorum.
fn cut_sides_apart(stress: &mut Stress) -> Result<(), String> {
    stress.wait_for_access_key()?;
    partition_hosts(stress, SIDES[0], SIDES[1]);
    run_for(stress, MINUTE)
}

/// Host 2 continues without the others, and takes a write.
fn recover_alone(stress: &mut Stress) -> Result<(), String> {
    let lost = SIDES[0].iter().map(|host| stress.cluster.hosts[*host].node).collect();
    let draft = read_status(stress, 2)?.lineage.draft_without(lost);
    stress.cluster.control(2, control::Apply(draft.map_err(|it| it.to_string())?))?;
    run_for(stress, MINUTE)?;
    put_object(stress, 2, 2)
}

/// Both sides take writes, until the operator chooses one on any host. Then all hosts get their
/// roles back.
fn serve_and_end_fork(stress: &mut Stress) -> Result<(), String> {
    run_for(stress, 5 * MINUTE)?;
    for (host, number) in [(0, 1), (1, 1), (2, 2)] {
        get_object(stress, host, number).map_err(|error| format!("during a fork: {error}"))?;
    }
    put_object(stress, 1, 3)?;
    put_object(stress, 2, 4)?;
    let at = stress.rng.index(3);
    let chosen = stress.rng.index(3);
    stress.end_fork(at, chosen)?;
    (0..5).try_for_each(|number| get_object(stress, chosen, number))?;
    let role = |host: usize| {
        (stress.cluster.hosts[host].node, Some(stress.build_role(host, Some(1 << 40))))
    };
    let parameters = Some(ParametersChange { replication: Some(3), ..ParametersChange::default() });
    let roles = (0..3).map(role).collect();
    stress.cluster.control(chosen, control::Stage { roles, parameters, force: true })?;
    stress.apply_roles(chosen, Vec::new(), false)?;
    stress.wait_for_one_layout()?;
    stress.reload_members()?;
    stress.converge()?;
    (0..15).try_for_each(|each| get_object(stress, each % 3, each as u64 / 3))
}

/// The operator's choice between the sides of a fork.
struct Choice {
    /// The layout version that ends the fork.
    version: u64,
    yielding: BTreeSet<NodeId>,
}

impl Stress {
    /// Runs `mews layout continue` on host `at`, and has the other side hand over all its writes.
    pub(crate) fn end_fork(&mut self, at: usize, chosen: usize) -> Result<(), String> {
        let choice = self.choose_side(at, chosen)?;
        self.wait_for_hand_over(chosen, &choice)
    }

    fn choose_side(&mut self, at: usize, chosen: usize) -> Result<Choice, String> {
        self.wait_until("no fork is reported", SCRIPT_TIMEOUT, SECOND, |stress| {
            let fork = read_status(stress, at)?.fork.ok_or("none")?;
            let nodes: usize = fork.sides.iter().map(|side| side.nodes.len()).sum();
            let running = stress.cluster.hosts.iter().filter(|host| host.is_up()).count();
            if nodes == running { Ok(()) } else { Err(format!("only with {nodes} nodes")) }
        })?;
        let fork = read_status(self, at)?.fork.ok_or("the fork has ended")?;
        let end = fork.resolve(self.cluster.hosts[chosen].node).map_err(|it| it.to_string())?;
        let version = end.lineage.version();
        let yielding = end.yielding.clone();
        self.cluster.control(at, control::EndFork(end))?;
        Ok(Choice { version, yielding })
    }

    fn wait_for_hand_over(&mut self, chosen: usize, choice: &Choice) -> Result<(), String> {
        let Choice { version, yielding } = choice;
        let end = self.cluster.world.now.after(10 * MINUTE);
        loop {
            run_for(self, 10 * SECOND)?;
            let mut behind = read_status(self, chosen)?.nodes;
            behind.retain(|node| yielding.contains(&node.id) && node.handed_over < Some(*version));
            let Some(first) = behind.first() else { break };
            if self.cluster.world.now > end {
                return Err(format!("node {} does not hand over its writes", first.id));
            }
            for node in behind.iter().filter(|node| node.unconfirmed_rows > 0) {
                let host = self.cluster.hosts.iter().position(|host| host.node == node.id);
                match host {
                    Some(host) if node.notices.doubt == DoubtState::Unrestorable => {
                        self.confirm_warning(host, "deletion");
                    }
                    Some(_) | None => self.publish_held_writes(node.id),
                }
            }
        }
        // The blocks follow their references.
        run_for(self, MINUTE)?;
        self.reload_members()
    }

    /// Writes are held back if the fork has lasted longer than tombstones live.
    fn publish_held_writes(&mut self, node: NodeId) {
        let host = self.cluster.hosts.iter().find(|host| host.node == node);
        let Some((host, view)) = host.and_then(|host| Some((host.number, host.view()?))) else {
            return;
        };
        let publish = |cx| async move {
            held_rows::request_publication(&cx).await.expect("its database works");
        };
        self.cluster.start_task(host, Task::new("publish", self.rng.seed(), view, publish));
    }
}

fn read_status(stress: &Stress, host: usize) -> Result<Status, String> {
    let status = stress.cluster.hosts[host].status(&stress.cluster.world);
    status.ok_or_else(|| format!("host {host} is down"))
}

pub(super) fn run_for(stress: &mut Stress, time: Duration) -> Result<(), String> {
    stress.run_until(stress.cluster.world.now.after(time))
}

fn build_content(stress: &Stress, number: u64) -> TestContent {
    TestContent { number: 2_000 + number, ..content_of_blocks(stress, 2) }
}

pub(super) fn put_object(stress: &mut Stress, host: usize, number: u64) -> Result<(), String> {
    let put = ClientRequest::Put(format!("fork/{number}"), build_content(stress, number));
    stress.expect_status(host, &put, 200).map(drop)
}

pub(super) fn get_object(stress: &mut Stress, host: usize, number: u64) -> Result<(), String> {
    let response =
        stress.expect_status(host, &ClientRequest::Get(format!("fork/{number}")), 200)?;
    let is_intact = response.body == build_content(stress, number).bytes();
    if is_intact { Ok(()) } else { Err(format!("host {host} has other bytes of fork/{number}")) }
}
