//! Bans, joins and new secrets under cuts and crashes, beside a thief whose nodes keep running.
//!
//! The network checks each message: none may go to a node that its sender has locked out.

use mews_core::{
    admin_api::call::Call,
    node::TrustCommand,
    trust::{JoinToken, Keyring},
};
use serde_json::{Value, json};

use super::{
    SECOND, ScriptFn,
    forks::{get_object, put_object, run_for},
    partition_hosts,
};
use crate::{host::Crash, stress::Stress};

/// Five hosts have a role. The thief has the last one, and another ID with the same secret.
const STOLEN: [usize; 2] = [4, 5];
const NEWCOMER: usize = 6;

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    (name == "ban-under-faults").then_some(ban_under_faults as ScriptFn)
}

fn ban_under_faults(stress: &mut Stress) -> Result<(), String> {
    let mut members = vec![0, 1, 2, 3];
    put_object(stress, 0, 0)?;
    let has_rival = stress.rng.one_in(3);
    disturb_hosts(stress, &members)?;
    if has_rival {
        let victim = stress.rng.pick(&members);
        let kept: Vec<usize> = (0..NEWCOMER).filter(|host| *host != victim).collect();
        ban_host(stress, STOLEN[0], victim, &kept)?;
    }
    change_secrets(stress, &members)?;
    if has_rival {
        // No message can end that fork, so the operator repeats the ban everywhere.
        for host in &members {
            ban_host(stress, *host, STOLEN[0], &members)?;
        }
    }
    wait_for_agreement(stress, &members)?;
    put_object(stress, 1, 1)?;
    join_newcomer(stress, &members)?;
    members.push(NEWCOMER);
    wait_for_agreement(stress, &members)?;
    change_secrets(stress, &members)?;
    wait_for_agreement(stress, &members)?;
    (0..8).try_for_each(|each| get_object(stress, each / 2, each as u64 % 2))?;
    // The checks after a script expect all hosts. This also tries `--keep` for a node that was
    // banned wrongly.
    let all = Vec::from_iter(0..=NEWCOMER);
    let ids: Vec<_> = stress.cluster.hosts.iter().map(|host| host.node).collect();
    for host in [0, STOLEN[0], STOLEN[1]] {
        let ban = TrustCommand::Ban { banned: [].into(), members: ids.iter().copied().collect() };
        stress.cluster.control(host, ban)?;
    }
    wait_for_agreement(stress, &all)
}

/// Bans and key rotations at random members. The last ban is on the disk of at least one.
fn change_secrets(stress: &mut Stress, members: &[usize]) -> Result<(), String> {
    for _ in 0..stress.rng.range(0, 3) {
        let at = start_any(stress, members)?;
        if stress.rng.one_in(2) {
            ban_host(stress, at, STOLEN[0], members)?;
        } else if let Err(refusal) =
            stress.call_admin(at, Call::RotateEncryptionKey, "", &Value::Null)
        {
            stress.add_trace_line(&refusal);
        }
        disturb_hosts(stress, members)?;
    }
    let at = start_any(stress, members)?;
    ban_host(stress, at, STOLEN[0], members)?;
    run_for(stress, SECOND)?;
    disturb_hosts(stress, members)
}

fn join_newcomer(stress: &mut Stress, members: &[usize]) -> Result<(), String> {
    let at = stress.rng.pick(members);
    let answer = stress.call_admin(at, Call::CreateInvitation, "", &json!({ "nodes": 1 }))?;
    let token: JoinToken = answer["token"].as_str().unwrap_or_default().parse()?;
    let ask = |stress: &mut Stress, guest: usize| {
        let cluster = &mut stress.cluster;
        let guest = cluster.hosts[guest].node;
        let name = format!("{guest:?}");
        let welcome = cluster.hosts[at].serve_join(&mut cluster.world, guest, &name, &token);
        cluster.flush();
        welcome.ok().flatten()
    };
    for _ in 0..50 {
        let welcome = ask(stress, NEWCOMER);
        disturb_hosts(stress, members)?;
        start_any(stress, &[at])?;
        if let Some(welcome) = welcome {
            // The token has leaked after its use. A second member would show in
            // `wait_for_agreement`.
            ask(stress, STOLEN[1]);
            stress.stop_host(NEWCOMER, Crash::Kill);
            stress.cluster.hosts[NEWCOMER].save_welcome(&token, &welcome, None);
            stress.boot(NEWCOMER)?;
            return disturb_hosts(stress, members);
        }
    }
    Err("the newcomer is never admitted".to_owned())
}

/// One of these hosts, running.
fn start_any(stress: &mut Stress, hosts: &[usize]) -> Result<usize, String> {
    let host = stress.rng.pick(hosts);
    if !stress.cluster.hosts[host].is_up() {
        stress.boot(host)?;
    }
    Ok(host)
}

fn ban_host(stress: &mut Stress, at: usize, host: usize, members: &[usize]) -> Result<(), String> {
    start_any(stress, &[at])?;
    let find_id = |host: &usize| stress.cluster.hosts[*host].node;
    let banned = [find_id(&host)].into();
    let members = members.iter().map(find_id).collect();
    stress.cluster.control(at, TrustCommand::Ban { banned, members }).map(drop)
}

/// Some faults, with pauses from a millisecond to half a minute. They may outlast the call.
fn disturb_hosts(stress: &mut Stress, members: &[usize]) -> Result<(), String> {
    for _ in 0..stress.rng.range(1, 4) {
        let host = stress.rng.pick(members);
        match stress.rng.below(4) {
            0 => stress.cluster.net.heal(&mut stress.cluster.world),
            1 => {
                let (one, other): (Vec<_>, Vec<_>) =
                    (0..=NEWCOMER).partition(|_| stress.rng.one_in(2));
                partition_hosts(stress, &one, &other);
            }
            _ if stress.cluster.hosts[host].is_up() => stress.stop_host(host, Crash::Power),
            _ => stress.boot(host)?,
        }
        let pause = SECOND / 1000 * (1 << stress.rng.below(16));
        run_for(stress, pause)?;
    }
    Ok(())
}

/// Ends all faults. Then exactly the members must be connected, and have one secret and the same
/// keys.
fn wait_for_agreement(stress: &mut Stress, members: &[usize]) -> Result<(), String> {
    stress.cluster.net.heal(&mut stress.cluster.world);
    members.iter().try_for_each(|host| start_any(stress, &[*host]).map(drop))?;
    // Connections that a cut has broken end by then.
    run_for(stress, 45 * SECOND)?;
    stress.wait_until("the members do not agree", 300 * SECOND, SECOND, |stress| {
        let hosts = &stress.cluster.hosts;
        let pairs = members.iter().flat_map(|member| hosts.iter().map(|it| (&hosts[*member], it)));
        for (member, other) in pairs.filter(|(member, other)| member.node != other.node) {
            let view = member.view().ok_or("a member is down")?;
            let facts = [
                view.peers.get(&other.node).is_some_and(|peer| peer.up),
                member.keyring() == other.keyring(),
                member.keyring().and_then(Keyring::secret)
                    == other.keyring().and_then(Keyring::secret),
            ];
            if facts != [members.contains(&other.number); 3] {
                let pair = (member.number, other.number);
                return Err(format!("hosts {pair:?}: connection, keyring and secret: {facts:?}"));
            }
        }
        Ok(())
    })
}
