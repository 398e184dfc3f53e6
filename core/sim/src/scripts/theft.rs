//! A banned node keeps trying while the members restart, restore and lose disks.
//!
//! **The property:** it gets no row from a node that knew the ban, or could reach one that did.
//! Rows pass only to admitted peers, so the network checks at each message to the thief that its
//! sender has not admitted it.

use mews_core::{daemon::startup::StartupError, node::TrustCommand, problem::code, trust::Keyring};

use super::{
    SCRIPT_TIMEOUT, SECOND,
    forks::{put_object, run_for},
    partition_hosts,
};
use crate::{
    host::{Crash, DatabaseSnapshot},
    rng::Rng,
    stress::Stress,
    swarm::RunPlan,
};

/// The operator bans here. This host keeps running, and each other one knows its address.
const HOME: usize = 0;
/// It is off during the ban.
const ABSENT: usize = 1;
const THIEF: usize = 3;
const MEMBERS: [usize; 3] = [HOME, ABSENT, 2];

/// What a member loses while it is off. One of its disks or a snapshot still knows the ban.
#[derive(Clone, Copy, Debug)]
enum Loss {
    Nothing,
    Keyring,
    DataDisk,
    /// The metadata directory, without the node's key.
    Metadata,
    /// The same, and it gets a snapshot from before the ban.
    MetadataSinceBan,
    /// It gets a snapshot from after the ban.
    AllDisks,
}

const LOSSES: [Loss; 6] = [
    Loss::Nothing,
    Loss::Keyring,
    Loss::DataDisk,
    Loss::Metadata,
    Loss::MetadataSinceBan,
    Loss::AllDisks,
];

/// Whether a seed without a scenario has a theft.
pub(crate) fn has_theft(seed: u64) -> bool {
    seed > 40 && seed % 16 == 10
}

/// Replaces a plan. In two of three seeds, the thief has the shorter line.
pub(crate) fn enable_theft(plan: &mut RunPlan, seed: u64) {
    let mut rng = Rng::new(seed ^ 0x0074_6865_6674);
    let mut fresh = RunPlan::base_plan(seed, 0).with_fault(plan.options.fault);
    fresh.options.keep_trace = plan.options.keep_trace;
    fresh.options.engine = crate::database::Engine::Map;
    fresh.zones = rng.pick(&[[0, 1, 1, 1], [0, 1, 2, 1], [0, 0, 1, 2]]).to_vec();
    fresh.spare_hosts = 0;
    fresh.gateways = 0;
    fresh.replication = 3;
    // A member whose messages are lost or late cannot be reached in time.
    fresh.network.late_every = 0;
    fresh.network.reset_every = 0;
    fresh.disasters = Vec::new();
    fresh.script = Some(play_theft);
    *plan = fresh;
}

fn play_theft(stress: &mut Stress) -> Result<(), String> {
    put_object(stress, HOME, 0)?;
    run_for(stress, 10 * SECOND)?;
    let victim = stress.rng.pick(&[ABSENT, 2]);
    let before_ban = stress.cluster.hosts[victim].take_snapshot()?;
    ban_while_one_is_off(stress)?;
    for _ in 0..stress.rng.range(2, 4) {
        let loss = stress.rng.pick(&LOSSES);
        suffer_loss(stress, victim, loss, &before_ban)?;
    }
    // With its key, the node has lost its membership.
    stress.stop_host(victim, Crash::Power);
    let cluster = &mut stress.cluster;
    cluster.hosts[victim].lose_metadata(&mut cluster.world, false);
    cluster.hosts[victim].adopt_data_once();
    match cluster.boot(victim) {
        Ok(()) => Err("a stranger starts with the data of a member and the old secret".to_owned()),
        Err(refusal) if refusal.error == StartupError::LostBan => Ok(()),
        Err(refusal) => Err(refusal.into()),
    }
}

fn ban_while_one_is_off(stress: &mut Stress) -> Result<(), String> {
    stress.stop_host(ABSENT, Crash::Power);
    stress.stop_host(THIEF, Crash::Power);
    ban_host(stress, HOME, THIEF)?;
    wait_for_ban(stress, 2)?;
    stress.cluster.world.thief = Some(THIEF);
    stress.boot(THIEF)?;
    run_for(stress, 5 * SECOND)?;
    let has_rival = stress.rng.one_in(2);
    if has_rival {
        ban_host(stress, THIEF, HOME)?;
    }
    stress.boot(ABSENT)?;
    if has_rival {
        run_for(stress, 5 * SECOND)?;
        // It must remember that, also if it only reaches the thief.
        restart_beside_thief(stress, ABSENT)?;
        let status = stress.cluster.hosts[ABSENT].status(&stress.cluster.world);
        let problems = status.map_or_default(|status| status.list_problems());
        if !problems.iter().any(|problem| problem.is(code::RIVAL_BAN)) {
            return Err("a node between rival bans does not report them".to_owned());
        }
        ban_host(stress, ABSENT, THIEF)?;
    }
    wait_for_ban(stress, ABSENT)
}

fn suffer_loss(
    stress: &mut Stress,
    victim: usize,
    loss: Loss,
    before_ban: &DatabaseSnapshot,
) -> Result<(), String> {
    stress.add_trace_line(&format!("host {victim} suffers: {loss:?}"));
    let latest = stress.cluster.hosts[victim].take_snapshot()?;
    let how = stress.rng.pick(&[Crash::Kill, Crash::Power]);
    stress.stop_host(victim, how);
    let world = &mut stress.cluster.world;
    let host = &mut stress.cluster.hosts[victim];
    match loss {
        Loss::Nothing => {}
        Loss::Keyring => host.lose_keyring(),
        Loss::DataDisk => host.lose_data_disk(world),
        Loss::Metadata => host.lose_metadata(world, true),
        Loss::MetadataSinceBan => {
            host.lose_metadata(world, true);
            host.restore_snapshot(world, before_ban)?;
        }
        Loss::AllDisks => {
            host.wipe(world);
            host.restore_snapshot(world, &latest)?;
        }
    }
    host.adopt_data_once();
    restart_beside_thief(stress, victim)?;
    wait_for_ban(stress, victim)
}

/// Starts a host where it can only reach the thief, who dials it at once.
fn restart_beside_thief(stress: &mut Stress, host: usize) -> Result<(), String> {
    let others: Vec<usize> = MEMBERS.into_iter().filter(|other| *other != host).collect();
    partition_hosts(stress, &[host], &others);
    for each in [host, THIEF] {
        if stress.cluster.hosts[each].is_up() {
            stress.stop_host(each, Crash::Power);
        }
        stress.boot(each)?;
    }
    run_for(stress, 8 * SECOND)
}

fn ban_host(stress: &mut Stress, at: usize, host: usize) -> Result<(), String> {
    let hosts = &stress.cluster.hosts;
    let banned = [hosts[host].node].into();
    let members = hosts.iter().filter(|it| it.number != host).map(|it| it.node).collect();
    stress.cluster.control(at, TrustCommand::Ban { banned, members }).map(drop)
}

/// Ends all cuts. Then a member must return, and get the secret.
fn wait_for_ban(stress: &mut Stress, member: usize) -> Result<(), String> {
    stress.cluster.net.heal(&mut stress.cluster.world);
    stress.wait_until("a member does not return", SCRIPT_TIMEOUT, SECOND, |stress| {
        let hosts = &stress.cluster.hosts;
        let find_secret = |host: usize| hosts[host].keyring().and_then(Keyring::secret);
        let is_up = hosts[member].view().is_some_and(|view| view.is_up(hosts[HOME].node));
        let is_back = is_up && find_secret(member) == find_secret(HOME);
        is_back.ok_or_else(|| format!("host {member}"))
    })?;
    // Longer than it takes to mark all disks.
    run_for(stress, 6 * SECOND)
}
