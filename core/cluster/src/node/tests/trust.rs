//! Bans, invitations, and the growth to three copies.

use std::{assert_matches, time::Duration};

use mews_base::id::ClusterId;

use super::{
    forks::{heal, set_cut, start_cluster},
    layouts::{role_in_zone, start_quickstart_mesh},
    net::{Net, host_id},
};
use crate::{
    effect::PeerError,
    node::{
        PeerAccess, PeerResponse, TrustCommand,
        control::{self, CommandError},
        layouts,
    },
    problem::{Code, code},
    rpc::{self, Reply, Request},
    trust::{Invitation, JoinRequest, Secret},
};

const SECOND: Duration = Duration::from_secs(1);
const TOKEN: Secret = Secret([5; 32]);

fn control_trust(net: &mut Net, at: usize, command: TrustCommand) -> Result<(), CommandError> {
    net.with_node(at, |node, now| node.control(now, command)).map(drop)
}

pub(super) fn ban_host(
    net: &mut Net,
    at: usize,
    host: usize,
    members: &[usize],
) -> Result<(), CommandError> {
    let members = members.iter().copied().map(host_id).collect();
    control_trust(net, at, TrustCommand::Ban { banned: [host_id(host)].into(), members })
}

pub(super) fn has_problem(net: &Net, host: usize, code: Code) -> bool {
    net.node(host).status(net.clock(host)).list_problems().iter().any(|it| it.is(code))
}

pub(super) fn is_alone(net: &Net, host: usize) -> bool {
    net.node(host).view().peers.values().all(|peer| !peer.up)
}

fn invite_one(net: &mut Net) {
    invite_at(net, "host-0:1");
}

fn invite_at(net: &mut Net, address: &str) {
    let created = net.clock(0).wall;
    let expires = created.after(SECOND * 3600);
    let invitation = Invitation {
        secret: TOKEN,
        created,
        expires,
        nodes_max: 1,
        guests: [].into(),
        predecessor: None,
    };
    control_trust(net, 0, TrustCommand::Invite(invitation, address.to_owned())).unwrap();
}

#[test]
fn peers_learn_the_public_name_despite_invitations_with_a_local_address() {
    let mut net = Net::running(2);
    for (invited, announced) in [
        ("192.168.1.5:1", "192.168.1.5:1"),
        ("home.example.org:1", "home.example.org:1"),
        ("192.168.1.5:1", "home.example.org:1"),
        ("nas:1", "home.example.org:1"),
        ("203.0.113.1:1", "203.0.113.1:1"),
    ] {
        invite_at(&mut net, invited);
        net.run_for(5 * SECOND);
        net.stop(0);
        net.start(0);
        net.run_for(10 * SECOND);
        let home = &net.node(1).cluster.membership.peers[&host_id(0)];
        assert_eq!(home.info.as_ref().unwrap().address.as_deref(), Some(announced));
        assert!(home.addresses[..2].contains(&announced.to_owned()), "{:?}", home.addresses);
    }
}

/// `None` if the connection is refused.
fn send_as_guest(net: &mut Net, guest: usize, request: &Request) -> Option<Reply> {
    net.with_node(0, |node, now| {
        let link = match node.screen_peer(now, host_id(guest), Some(TOKEN.0)) {
            PeerAccess::Guest(link) => link,
            PeerAccess::LockedOut => return None,
            PeerAccess::Member => panic!("a token makes no member"),
        };
        let message = rpc::encode_request(request, Default::default());
        let PeerResponse::Reply(reply) = node.serve_peer(now, link, message) else {
            panic!("served")
        };
        Some(rpc::decode_reply(&reply).unwrap())
    })
}

fn ask_to_join(net: &mut Net, guest: usize) -> Option<Reply> {
    let request = JoinRequest {
        name: format!("guest-{guest}"),
        is_name_chosen: false,
        clock: net.clock(0).wall,
        cluster: None,
        is_restored: false,
    };
    send_as_guest(net, guest, &Request::Join(request))
}

#[test]
fn guest_of_another_cluster_is_admitted_only_with_a_snapshot_of_the_inviters_earlier_one() {
    let earlier = ClusterId([1; 16]);
    let mut net = start_quickstart_mesh(1);
    invite_one(&mut net);
    // The token admits one node, so no refusal may have used it up before the last case.
    for (restored_from, cluster, is_restored, refusal) in [
        (None, earlier, true, Some("already accepted that loss")),
        (Some(earlier), ClusterId([2; 16]), true, Some("restored from the same cluster")),
        (Some(earlier), earlier, false, Some("store of its own")),
        (Some(earlier), earlier, true, None),
    ] {
        net.with_node(0, |node, _| node.trust.restored_from = restored_from);
        let request = Request::Join(JoinRequest {
            name: "guest".to_owned(),
            is_name_chosen: false,
            clock: net.clock(0).wall,
            cluster: Some(cluster),
            is_restored,
        });
        let guest = if refusal.is_some() { 1 } else { 2 };
        // An admitted guest gets its answer once the inviting node has saved that.
        send_as_guest(&mut net, guest, &request);
        net.run_for(SECOND);
        let Some(Reply::Join(answer)) = send_as_guest(&mut net, guest, &request) else {
            panic!("no answer")
        };
        match refusal {
            Some(text) => assert_matches!(answer, Err(error) if error.contains(text)),
            None => assert_matches!(answer, Ok(_)),
        }
    }
}

#[test]
fn ban_keeps_members_connected_and_reaches_one_that_was_off() {
    let mut net = start_cluster(5, 6);
    net.stop(3);
    ban_host(&mut net, 0, 4, &[0, 1, 2, 3]).unwrap();
    for _ in 0..500 {
        net.run_for(SECOND / 100);
        assert!(net.is_mesh(&[0, 1, 2]));
    }
    assert!(has_problem(&net, 1, code::BAN_PENDING) && has_problem(&net, 1, code::NODE_BANNED));
    net.stop(4);
    net.stop(0);
    net.start(0);
    net.start(3);
    heal(&mut net);
    assert!(net.is_mesh(&[0, 1, 2, 3]) && !has_problem(&net, 1, code::BAN_PENDING));
    assert!(is_alone(&net, 5) && net.node(5).keyring().ban.is_none(), "another ID of the thief");
}

#[test]
fn ban_is_enforced_with_a_full_disk_but_does_not_count_as_stored() {
    let mut net = start_cluster(3, 3);
    net.machines[1].disk_fails = true;
    ban_host(&mut net, 0, 2, &[0, 1]).unwrap();
    heal(&mut net);
    assert!(is_alone(&net, 2) && has_problem(&net, 0, code::BAN_PENDING));
    net.machines[1].disk_fails = false;
    heal(&mut net);
    assert!(!has_problem(&net, 0, code::BAN_PENDING));
}

#[test]
fn rival_ban_is_a_fork_until_the_operator_repeats_the_ban() {
    let mut net = start_cluster(4, 4);
    set_cut(&mut net, &[0, 1], &[2, 3], true);
    ban_host(&mut net, 0, 3, &[0, 1, 2]).unwrap();
    ban_host(&mut net, 3, 1, &[0, 2, 3]).unwrap();
    net.run_for(SECOND);
    heal(&mut net);
    assert!(net.is_mesh(&[0, 1]) && net.node(0).link_to(host_id(2)).is_none());
    assert!(has_problem(&net, 0, code::RIVAL_BAN) && has_problem(&net, 2, code::RIVAL_BAN));
    ban_host(&mut net, 2, 3, &[0, 1, 2]).unwrap();
    heal(&mut net);
    assert!(net.is_mesh(&[0, 1, 2]) && is_alone(&net, 3));
    assert_eq!(net.node(1).keyring(), net.node(2).keyring());
}

#[test]
fn guest_gets_secrets_only_after_its_place_is_saved() {
    let mut net = start_quickstart_mesh(1);
    invite_one(&mut net);
    let read = Request::Holds { blocks: Vec::new(), request: None };
    assert_eq!(send_as_guest(&mut net, 7, &read), Some(Reply::Failed(PeerError::Malformed)));
    assert_eq!(ask_to_join(&mut net, 7), Some(Reply::Failed(PeerError::Busy)));
    net.run_for(SECOND);
    net.lose_power(0);
    net.start(0);
    assert_matches!(ask_to_join(&mut net, 8), Some(Reply::Join(Err(why))) if why.contains("used up"));
    assert_matches!(ask_to_join(&mut net, 7), Some(Reply::Join(Ok(_))));
}

#[test]
fn ban_at_another_node_revokes_invitations() {
    let mut net = start_cluster(3, 3);
    invite_one(&mut net);
    ban_host(&mut net, 1, 2, &[0, 1]).unwrap();
    net.run_for(SECOND * 5);
    assert_eq!(ask_to_join(&mut net, 7), None);
    invite_one(&mut net);
    assert_matches!(ask_to_join(&mut net, 2), Some(Reply::Join(Err(why))) if why.contains("banned"));
}

#[test]
fn restored_node_revokes_the_invitations_of_its_backup() {
    let mut net = start_cluster(3, 3);
    invite_one(&mut net);
    net.run_for(SECOND * 60);
    net.stop(0);
    let backup = net.machines[0].saved.clone();
    net.start(0);
    net.run_for(SECOND * 10);
    assert!(ask_to_join(&mut net, 7).is_some(), "a restart keeps the invitation");
    net.run_for(SECOND);
    net.stop(0);
    net.machines[0].saved = backup;
    net.start(0);
    net.run_for(SECOND * 2);
    assert_eq!(ask_to_join(&mut net, 8), None);
}

#[test]
fn store_grows_only_with_three_running_nodes_and_enough_space() {
    use layouts::growth::{self, Growth, Newcomer, plan_join};

    let mut net = Net::new(4);
    net.machines[0].saved.layout = Some(layouts::encode_first_layout(
        host_id(0),
        layouts::default_role(1 << 40),
        Default::default(),
    ));
    (0..4).for_each(|host| net.start(host));
    net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1, 2, 3]));
    let add_node = |net: &mut Net, host, stored_bytes| {
        let roles = vec![(host_id(host), Some(role_in_zone(host)))];
        net.with_node(0, |node, now| {
            node.control(now, control::Stage { roles, parameters: None, force: false }).unwrap();
            let newcomer = Newcomer { id: host_id(host), predecessor: None, has_blocks: false };
            plan_join(&node.status(now), newcomer, stored_bytes).unwrap()
        })
    };
    assert_eq!(add_node(&mut net, 1, Some(0)), Growth::NeedsThirdNode);
    assert!(growth::spreads_only_copy(&net.node(0).status(net.clock(0)).lineage));
    assert_eq!(add_node(&mut net, 2, Some(1 << 40)), Growth::MayNotFit);
    assert_eq!(add_node(&mut net, 2, None), Growth::MayNotFit);
    net.set_cut(0, 1, true);
    assert_eq!(add_node(&mut net, 2, Some(0)), Growth::NodeDown);
    heal(&mut net);
    assert_eq!(net.node(0).lineage().version(), 1);
    let Growth::Planned(draft) = add_node(&mut net, 2, Some(0)) else { panic!("no plan") };
    assert_eq!((draft.plan.replication, draft.plan.zones), (3, 3));
    net.with_node(0, |node, now| node.control(now, control::Apply(*draft))).unwrap();
    assert!(net.node(0).lineage().staged().is_empty());
    assert_eq!(add_node(&mut net, 3, Some(0)), Growth::NotAutomatic);
}
