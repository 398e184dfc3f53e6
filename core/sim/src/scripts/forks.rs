//! Scripts in which a recovery calls nodes lost that come back with a quorum. A scenario names one with `script =`.

use std::time::Duration;

use mews_core::{
    id::NodeId,
    job::sync::held_rows,
    node::{control, status::Status},
    placement::layout::ParametersChange,
    task::Task,
};

use super::{
    SCRIPT_TIMEOUT, SECOND, Script, ScriptFn, THREE_HOSTS, content_of_blocks, partition_hosts,
};
use crate::{
    client::{ClientRequest, TestContent},
    host::Crash,
    stress::Stress,
};

const MINUTE: Duration = Duration::from_secs(60);

/// The hosts that keep a quorum, and the one that recovers.
const SIDES: [&[usize]; 2] = [&[0, 1], &[2]];

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    Some(match name {
        "recover-during-a-cut" => recover_during_a_cut,
        "return-together" => return_together,
        _ => return None,
    })
}

/// One of three hosts is cut off, and calls the others lost.
pub(crate) const RECOVERY_DURING_A_CUT: Script =
    Script { lines: THREE_HOSTS, run: recover_during_a_cut };

fn recover_during_a_cut(stress: &mut Stress) -> Result<(), String> {
    put_object(stress, 0, 0)?;
    partition_hosts(stress, SIDES[0], SIDES[1]);
    run_for(stress, MINUTE)?;
    recover_alone(stress)?;
    put_object(stress, 0, 1)?;
    stress.cluster.net.heal(&mut stress.cluster.world);
    serve_and_end_fork(stress)
}

fn return_together(stress: &mut Stress) -> Result<(), String> {
    put_object(stress, 0, 0)?;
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

/// Host 2 continues without the others, and takes a write.
fn recover_alone(stress: &mut Stress) -> Result<(), String> {
    let lost = SIDES[0].iter().map(|host| stress.cluster.hosts[*host].node).collect();
    let draft = read_status(stress, 2)?.history.draft_without(lost);
    stress.cluster.control(2, control::Apply(draft.map_err(|it| it.to_string())?))?;
    run_for(stress, MINUTE)?;
    put_object(stress, 2, 2)
}

/// Both sides take writes, until the operator chooses one on any host. Then all hosts get their roles back.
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
    stress.cluster.control(chosen, control::Stage { roles, parameters, force: false })?;
    stress.apply_roles(chosen, Vec::new(), false)?;
    stress.wait_for_one_layout()?;
    stress.reload_members()?;
    stress.converge()?;
    (0..15).try_for_each(|each| get_object(stress, each % 3, each as u64 / 3))
}

impl Stress {
    /// Runs `mews layout continue` on host `at`, and has the other side hand over all its writes.
    pub(crate) fn end_fork(&mut self, at: usize, chosen: usize) -> Result<(), String> {
        self.wait_until("no fork is reported", SCRIPT_TIMEOUT, SECOND, |stress| {
            let fork = read_status(stress, at)?.fork.ok_or("none")?;
            let nodes: usize = fork.sides.iter().map(|side| side.nodes.len()).sum();
            let running = stress.cluster.hosts.iter().filter(|host| host.is_up()).count();
            if nodes == running { Ok(()) } else { Err(format!("only with {nodes} nodes")) }
        })?;
        let fork = read_status(self, at)?.fork.ok_or("the fork has ended")?;
        let end = fork.resolve(self.cluster.hosts[chosen].node).map_err(|it| it.to_string())?;
        let version = end.history.version();
        let yielding = end.yielding.clone();
        self.cluster.control(at, control::EndFork(end))?;
        let end = self.cluster.world.now.after(10 * MINUTE);
        loop {
            run_for(self, 10 * SECOND)?;
            let mut behind = read_status(self, chosen)?.nodes;
            behind.retain(|node| yielding.contains(&node.id) && node.handed_over < Some(version));
            let Some(first) = behind.first() else { break };
            if self.cluster.world.now > end {
                return Err(format!("node {} does not hand over its writes", first.id));
            }
            let holding = behind.iter().filter(|node| node.unconfirmed_rows > 0);
            holding.for_each(|node| self.publish_held_writes(node.id));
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
