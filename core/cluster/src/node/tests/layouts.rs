use std::time::Duration;

use mews_base::{
    api::Api,
    id::{ClusterId, NodeId, Position},
    seed::Seed,
    time::Now,
};
use mews_golden::search;
use mews_http::RequestHead;

use super::net::{Net, TestMachine, host_id};
use crate::{
    node::{
        Node, NodeEffect, NodeEvent, SavedState, StateFile,
        control::{self, CommandError},
        jobs::STALE_JOB_GRACE,
        layouts::{self},
    },
    placement::{
        layout::{Parameters, ParametersChange, Redundancy, Role},
        lineage::Lineage,
        trackers::Step,
    },
    view::{Consistency, Ring},
};

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn role_in_zone(zone: usize) -> Role {
    Role { zone: format!("zone-{zone}"), capacity: Some(1 << 40), tags: vec![] }
}

pub(super) fn request_head() -> RequestHead {
    RequestHead {
        method: "GET".to_owned(),
        target: b"/bucket/key".to_vec(),
        headers: vec![],
        body_len: Some(0),
        peer: "127.0.0.1:1".to_owned(),
        is_secure: false,
        is_http_1_0: false,
    }
}

/// The first of `count` machines has a cluster of its own, as quickstart makes it; the others are
/// fresh.
pub(super) fn start_quickstart_mesh(count: usize) -> Net {
    let mut net = Net::new(count);
    let layout = layouts::encode_first_layout(host_id(0), role_in_zone(0), ClusterId([7; 16]));
    net.machines[0].saved =
        SavedState { layout: Some(layout), synced_version: 1, ..SavedState::default() };
    (0..count).for_each(|host| net.start(host));
    let hosts: Vec<usize> = (0..count).collect();
    net.run_until(SECOND * 10, |net| net.is_mesh(&hosts));
    net
}

/// Applies a layout with exactly these hosts and this replication factor. Returns its version.
pub(super) fn apply_layout(net: &mut Net, at: usize, hosts: &[usize], copies: u16) -> u64 {
    let version = net.node(at).lineage().version() + 1;
    let result = net.with_node(at, |node, now| {
        node.change_layout(now, |lineage| {
            let gone = lineage
                .members()
                .into_iter()
                .filter(|node| hosts.iter().all(|h| host_id(*h) != *node));
            for node in gone.collect::<Vec<_>>() {
                lineage.stage_drain(node, now.wall).unwrap();
            }
            for host in hosts {
                lineage.stage_role(host_id(*host), Some(role_in_zone(*host)), now.wall).unwrap();
            }
            let bits = Parameters::default().bits;
            let parameters = Parameters {
                replication: copies,
                redundancy: Redundancy::Maximum,
                bits,
                primary_zone: None,
                wanted: None,
            };
            lineage.stage_parameters(parameters, now.wall).unwrap();
            let draft = lineage.draft()?;
            lineage.apply(draft, ClusterId([9; 16]), now.wall)
        })
    });
    result.unwrap();
    version
}

fn skip_dead(
    net: &mut Net,
    at: usize,
    version: u64,
    dead: &[usize],
) -> Result<Vec<NodeId>, CommandError> {
    let nodes = dead.iter().map(|host| host_id(*host)).collect();
    let command = control::SkipDead { version, nodes, missing_data: true };
    net.with_node(at, |node, now| node.control(now, command))
}

#[test]
fn each_layout_change_is_durable_after_its_own_save() {
    let now = Now::default();
    let mut node = crate::testing::create_single_node(now);
    let save = |node: &mut Node| loop {
        let (id, effect) = node.poll_effect().expect("a save");
        if matches!(effect, NodeEffect::Save { file: StateFile::Layout, .. }) {
            break id;
        }
    };
    let saves = |node: &Node| {
        let status = node.status(now);
        (status.pending_save, status.last_save)
    };
    assert_eq!(saves(&node), (0, 0));
    let parameters = |replication| {
        let change = ParametersChange { replication: Some(replication), ..Default::default() };
        control::Stage { roles: vec![], parameters: Some(change), force: false }
    };
    node.control(now, parameters(2)).unwrap();
    assert_eq!(saves(&node), (1, 0));
    let first = save(&mut node);
    node.control(now, parameters(3)).unwrap();
    assert_eq!(saves(&node), (2, 0));
    node.handle_event(now, first, NodeEvent::Saved(Ok(())));
    assert_eq!(saves(&node), (2, 1), "the first change is there, and the second on its way");
    let second = save(&mut node);
    node.handle_event(now, second, NodeEvent::Saved(Err("injected".to_owned())));
    assert_eq!(saves(&node), (3, 1), "what could not be saved is saved again");
}

/// Whether this version is the only active one on these hosts.
pub(super) fn use_only_version(net: &Net, hosts: &[usize], version: u64) -> bool {
    hosts.iter().all(|host| {
        let ring = &net.node(*host).view().ring;
        (ring.version(), ring.oldest()) == (version, version)
    })
}

fn assert_invariants(net: &Net) {
    let saved: Vec<Lineage> = net.machines.iter().map(TestMachine::read_saved_layout).collect();
    let running = || (0..net.machines.len()).filter(|host| net.machines[*host].node.is_some());
    for host in running() {
        let node = net.node(host);
        let lineage = node.cluster.layouts.saved();
        for (other, machine) in net.machines.iter().enumerate() {
            for step in [Step::Ack, Step::Sync, Step::Read] {
                let told = lineage.trackers().get(step, machine.id);
                let kept = saved[other].trackers().get(step, machine.id);
                assert!(
                    told <= kept,
                    "host {host} is told of {step:?} {told} of host {other}, who has {kept} on disk"
                );
            }
        }
        // Reads use only a version that all members write to.
        for other in running().filter(|other| lineage.members().contains(&host_id(*other))) {
            let version = net.node(other).view().ring.version();
            let ring = &node.view().ring;
            if ring.version() > 1 {
                assert!(
                    lineage.read_version() <= version.max(1),
                    "host {host} reads what host {other} does not write"
                );
            }
            assert!(
                ring.oldest() <= version.max(1),
                "host {host} has retired what host {other} goes by"
            );
        }
    }
}

pub(super) fn run_checked_until(
    net: &mut Net,
    timeout: Duration,
    is_done: impl Fn(&Net) -> bool,
) -> Duration {
    net.run_until(timeout, |net| {
        assert_invariants(net);
        is_done(net)
    })
}

#[test]
fn sync_counts_only_for_a_layout_that_all_nodes_acknowledged() {
    let mut net = start_quickstart_mesh(3);
    let held = net.with_node(2, |node, now| node.admit(Api::S3, now, request_head()));
    let version = apply_layout(&mut net, 0, &[0, 1, 2], 2);
    let version_of = |net: &Net, host: usize| net.node(host).view().ring.version();
    run_checked_until(&mut net, SECOND * 10, |net| {
        (0..3).all(|host| version_of(net, host) == version)
    });
    net.run_for(SECOND * 5);
    // One node has not acknowledged the new layout, because its task may write by the old one. A
    // sync ends meanwhile.
    let acknowledged = net.node(0).cluster.layouts.acknowledged_version();
    assert!(acknowledged < version);
    net.with_node(0, |node, now| {
        node.cluster.layouts.record_sync(version, acknowledged);
        node.handle_timeout(now);
    });
    net.run_for(SECOND * 5);
    let claimed = |net: &Net| net.node(1).lineage().trackers().get(Step::Sync, host_id(0));
    assert!(claimed(&net) < version, "what is written now, it lacks");
    net.with_node(2, |node, now| node.end_request(now, held.origin()));
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], version));
    assert_eq!(claimed(&net), version, "another sync has begun after that");
}

#[test]
fn a_quickstart_node_grows_to_three() {
    let mut net = start_quickstart_mesh(3);
    let task = net.with_node(0, |node, now| node.admit(Api::S3, now, request_head()));
    assert_eq!(task.name(), "request");
    net.with_node(0, |node, now| node.end_request(now, task.origin()));
    let task = net.with_node(1, |node, now| node.admit(Api::S3, now, request_head()));
    assert_eq!(task.name(), "refusal", "it belongs to no cluster yet");
    net.with_node(1, |node, now| node.end_request(now, task.origin()));
    let version = apply_layout(&mut net, 1, &[0, 1, 2], 3);
    assert_eq!(version, 2);
    let took = run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 2));
    assert!(took < SECOND * 4, "two of which are for fetching the data: {took:?}");
    for host in 0..3 {
        let lineage = net.node(host).lineage();
        assert_eq!(lineage.cluster(), Some(ClusterId([7; 16])), "still the same cluster");
        assert_eq!(lineage.waiting_for(), []);
        assert_eq!(lineage.retired().count(), 1);
        assert_eq!(net.node(host).view().ring.members().len(), 3);
    }
    // An idle cluster sends only a few small messages.
    let (messages, bytes) = net.sent;
    net.run_for(SECOND * 30);
    let each = (net.sent.1 - bytes) / (net.sent.0 - messages);
    assert!(net.sent.0 - messages <= 30 * 6 + 6 && each < 1500, "{each} bytes a message");
}

#[test]
fn all_nodes_learn_which_have_offloaded() {
    let mut net = start_quickstart_mesh(3);
    let version = apply_layout(&mut net, 0, &[0, 1, 2], 3);
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], version));
    for host in 0..3 {
        net.with_node(host, |node, _| node.cluster.layouts.record_offload(version));
    }
    net.run_for(SECOND * 5);
    for (host, other) in [(0, 1), (1, 2), (2, 0)] {
        let offloaded = net.node(host).lineage().trackers().get(Step::Offload, host_id(other));
        assert_eq!(offloaded, version, "{other}");
    }
}

#[test]
fn only_requests_with_an_older_view_delay_a_layout_change() {
    let mut net = start_quickstart_mesh(3);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 2));
    let old = net.with_node(1, |node, now| node.admit(Api::S3, now, request_head()).origin());
    assert_eq!(old.layout, 2);
    apply_layout(&mut net, 0, &[0, 1, 2], 2);
    net.run_for(SECOND * 30);
    let waiting = net.node(2).lineage().waiting_for();
    assert_eq!(
        (waiting[0].version, waiting[0].step, &waiting[0].nodes[..]),
        (3, Step::Ack, &[host_id(1)][..])
    );
    assert_eq!(net.node(0).view().ring.oldest(), 2);
    // A new request uses the new layout, and does not delay the acknowledgement.
    let new = net.with_node(1, |node, now| node.admit(Api::S3, now, request_head()).origin());
    assert_eq!(new.layout, 3);
    net.with_node(1, |node, now| node.end_request(now, old));
    run_checked_until(&mut net, SECOND * 20, |net| net.node(0).lineage().read_version() == 3);
    // But it still reads by the old layout, so it delays the read step.
    net.run_for(SECOND * 20);
    assert_eq!(net.node(0).lineage().waiting_for()[0].step, Step::Read);
    net.with_node(1, |node, now| node.end_request(now, new));
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 3));
}

#[test]
fn download_with_a_renewed_view_does_not_delay_a_layout_change() {
    let mut net = start_quickstart_mesh(3);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 2));
    let download = net.with_node(1, |node, now| node.admit(Api::S3, now, request_head()).origin());
    let renew = |net: &mut Net, origin| {
        let (view, origin) =
            net.with_node(1, |node, now| node.control(now, control::Renew(origin)));
        assert_eq!(view.ring.version(), origin.layout);
        origin
    };
    apply_layout(&mut net, 0, &[0, 1, 2], 2);
    net.run_for(SECOND * 5);
    assert_eq!(net.node(0).view().ring.oldest(), 2, "it may still write");
    let renewed = renew(&mut net, download);
    assert_eq!((renewed.layout, renewed.request), (3, download.request));
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 3));
    // After any number of renewals, the request ends once, with its first origin or its latest.
    renew(&mut net, renewed);
    net.with_node(1, |node, now| node.end_request(now, download));
    assert_eq!(net.node(1).requests(), 0);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 4));
}

/// Readers rely on a node's claimed sync, even after the node has lost its disks and forgotten the
/// claim.
#[test]
fn wiped_node_vouches_for_a_layout_only_after_its_sync() {
    let mut net = start_quickstart_mesh(3);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 2));
    net.machines[2].saved = SavedState::default();
    net.lose_power(2);
    net.start(2);
    assert!(!net.node(2).view().vouches_for(0), "it knows nothing");
    let task = net.with_node(0, |node, now| node.admit(Api::S3, now, request_head()).origin());
    assert_eq!((task.layout, task.vouched), (2, 2));
    assert!(!net.node(2).view().vouches_for(task.vouched));
    net.run_until(SECOND * 20, |net| net.node(2).view().ring.version() == 2);
    assert!(!net.node(2).view().vouches_for(task.vouched), "it knows what it has lost");
    net.run_until(SECOND * 20, |net| net.node(2).view().vouches_for(task.vouched));
}

#[test]
fn a_dead_node_is_waited_for_until_it_is_skipped() {
    let mut net = start_quickstart_mesh(4);
    apply_layout(&mut net, 0, &[0, 1, 2, 3], 3);
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2, 3], 2));
    net.stop(3);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    net.run_for(SECOND * 60);
    assert_invariants(&net);
    let waiting = net.node(1).lineage().waiting_for();
    assert_eq!((waiting[0].step, &waiting[0].nodes[..]), (Step::Ack, &[host_id(3)][..]));
    assert_eq!(skip_dead(&mut net, 1, 3, &[]), Ok(vec![host_id(3)]));
    net.run_until(SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 3));
    // It comes back, learns that it has no role any more, and serves nobody.
    net.start(3);
    net.run_until(SECOND * 20, |net| use_only_version(net, &[3], 3));
    assert_eq!(
        net.with_node(3, |node, now| node.admit(Api::S3, now, request_head()).name()),
        "refusal"
    );
}

/// Applies a layout without these permanently lost hosts.
pub(super) fn recover_without(
    net: &mut Net,
    at: usize,
    lost: &[usize],
) -> Result<u64, CommandError> {
    let lost = lost.iter().map(|host| host_id(*host)).collect();
    net.with_node(at, |node, now| {
        let draft = node.lineage().draft_without(lost).unwrap();
        let version = draft.layout.version;
        node.control(now, control::Apply(draft)).map(|_| version)
    })
}

#[test]
fn last_of_three_nodes_recovers_without_the_lost_ones() {
    let mut net = start_quickstart_mesh(3);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 2));
    assert_eq!(
        recover_without(&mut net, 0, &[1, 2]),
        Err(CommandError::Alive(vec![host_id(1), host_id(2)]))
    );
    net.stop(1);
    net.stop(2);
    // An operator tries a normal layout change first.
    apply_layout(&mut net, 0, &[0], 1);
    net.run_for(SECOND * 60);
    assert!(!use_only_version(&net, &[0], 3), "it waits for nodes that are gone");
    assert_eq!(recover_without(&mut net, 0, &[1, 2]), Ok(4));
    net.run_until(SECOND * 20, |net| use_only_version(net, &[0], 4));
    let status = net.with_node(0, |node, now| node.status(now));
    assert!(status.former_holders().is_empty(), "nobody knows what only they had");
    let ring = &net.node(0).view().ring;
    assert_eq!(ring.members(), [host_id(0)]);
    assert!(ring.write_sets(Position(0)).iter().all(|set| set.nodes == [host_id(0)]));
    assert_eq!(
        net.with_node(0, |node, now| node.admit(Api::S3, now, request_head()).name()),
        "request"
    );
    // The others come back after all, one by one. They learn that they have no role any more, and
    // serve nobody.
    for host in [1, 2] {
        net.start(host);
        net.run_until(SECOND * 90, |net| use_only_version(net, &[0, host], 4));
        assert_eq!(
            net.with_node(host, |node, now| node.admit(Api::S3, now, request_head()).name()),
            "refusal"
        );
    }
}

#[test]
fn skip_dead_refuses_live_nodes_and_minority_partitions() {
    let mut net = start_quickstart_mesh(4);
    apply_layout(&mut net, 0, &[0, 1, 2, 3], 3);
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2, 3], 2));
    assert_eq!(skip_dead(&mut net, 0, 2, &[]), Ok(vec![]), "all are there");
    assert_eq!(skip_dead(&mut net, 0, 1, &[3]), Err(CommandError::NoSuchVersion(1)));
    assert_eq!(skip_dead(&mut net, 0, 2, &[9]), Err(CommandError::NoMember(host_id(9))));
    assert_eq!(
        skip_dead(&mut net, 0, 2, &[2, 3]),
        Err(CommandError::Alive(vec![host_id(2), host_id(3)]))
    );
    net.stop(3);
    net.run_for(SECOND * 50);
    assert_eq!(
        skip_dead(&mut net, 0, 2, &[]),
        Err(CommandError::Alive(vec![host_id(3)])),
        "it may be back soon"
    );
    net.run_for(SECOND * 11);
    assert_eq!(skip_dead(&mut net, 0, 2, &[]), Ok(vec![host_id(3)]));
    // Two of four: either half may be the one that is cut off.
    net.stop(2);
    net.run_for(SECOND * 61);
    assert_eq!(
        skip_dead(&mut net, 0, 2, &[]),
        Err(CommandError::Minority { reached: 2, members: 4 })
    );
    assert_eq!(
        skip_dead(&mut net, 0, 2, &[2, 3]),
        Ok(vec![host_id(2), host_id(3)]),
        "the operator knows"
    );
}

#[test]
fn layout_is_not_acknowledged_until_it_is_saved() {
    let mut net = start_quickstart_mesh(3);
    net.machines[2].disk_fails = true;
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    for _ in 0..300 {
        net.run_for(Duration::from_millis(100));
        assert_invariants(&net);
    }
    assert_eq!(net.node(2).view().ring.version(), 1, "it goes by what it has saved");
    assert_eq!(net.node(0).lineage().waiting_for()[0].nodes, [host_id(2)]);
    net.machines[2].disk_fails = false;
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 2));
}

#[test]
#[ignore = "left to .ci/run"]
fn conflicting_layouts_converge_after_a_network_partition() {
    let mut net = start_quickstart_mesh(4);
    apply_layout(&mut net, 0, &[0, 1, 2, 3], 3);
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2, 3], 2));
    for (a, b) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
        net.set_cut(a, b, true);
    }
    assert_eq!(apply_layout(&mut net, 0, &[0, 1, 2], 3), apply_layout(&mut net, 2, &[1, 2, 3], 3));
    net.run_for(SECOND * 5);
    for (a, b) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
        net.set_cut(a, b, false);
    }
    net.run_until(SECOND * 60, |net| net.is_mesh(&[0, 1, 2, 3]));
    net.run_for(SECOND * 5);
    for host in 0..4 {
        let lineage = net.node(host).lineage();
        assert_eq!(lineage.current(), net.node(0).lineage().current(), "host {host}");
        assert_eq!(lineage.conflicts().collect::<Vec<_>>(), [3]);
    }
    let version = apply_layout(&mut net, 1, &[0, 1, 2, 3], 3);
    net.run_until(SECOND * 30, |net| use_only_version(net, &[0, 1, 2, 3], version));
}

#[test]
fn jobs_with_an_older_layout_are_cancelled() {
    let mut net = start_quickstart_mesh(2);
    net.machines[1].jobs_hang = true;
    net.run_for(SECOND * 2);
    apply_layout(&mut net, 0, &[0, 1], 2);
    let took = run_checked_until(&mut net, SECOND * 60, |net| use_only_version(net, &[0, 1], 2));
    assert!(
        took > STALE_JOB_GRACE && took < STALE_JOB_GRACE * 5,
        "each step waits for them: {took:?}"
    );
}

#[test]
#[ignore = "left to .ci/run"]
fn layout_changes_complete_despite_random_crashes() {
    for seed in 0..search::size(1, 3) {
        let mut rng = Seed::new([seed; 32]);
        let mut net = start_quickstart_mesh(5);
        let mut version = apply_layout(&mut net, 0, &[0, 1, 2], 3);
        for round in 0..24 {
            let host = usize::try_from(rng.below(5)).unwrap();
            match rng.below(4) {
                0 if net.machines[host].node.is_some() => net.lose_power(host),
                1 if net.machines[host].node.is_some() => net.stop(host),
                _ if net.machines[host].node.is_none() => net.start(host),
                _ => {}
            }
            if round == 8 || round == 16 {
                (0..5)
                    .filter(|h| net.machines[*h].node.is_none())
                    .collect::<Vec<_>>()
                    .into_iter()
                    .for_each(|h| net.start(h));
                net.run_until(SECOND * 120, |net| net.is_mesh(&[0, 1, 2, 3, 4]));
                net.run_for(SECOND);
                let hosts: &[usize] = if round == 8 { &[2, 3, 4] } else { &[0, 1, 2, 3, 4] };
                version = apply_layout(&mut net, host, hosts, 3);
                net.run_for(Duration::from_millis(10));
            }
            for _ in 0..rng.below(12) {
                net.run_for(Duration::from_millis(80));
                assert_invariants(&net);
            }
        }
        (0..5)
            .filter(|h| net.machines[*h].node.is_none())
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|h| net.start(h));
        run_checked_until(&mut net, SECOND * 120, |net| {
            use_only_version(net, &[0, 1, 2, 3, 4], version)
        });
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn layout_change_on_twenty_nodes_bounds_traffic_and_time() {
    let count = search::size(6, 20);
    let mut net = start_quickstart_mesh(count);
    let hosts: Vec<usize> = (0..count).collect();
    apply_layout(&mut net, 0, &hosts, 3);
    net.run_until(SECOND * 60, |net| use_only_version(net, &hosts, 2));
    net.run_for(SECOND * 10);
    let (_, before) = net.sent;
    let version = apply_layout(&mut net, 0, &hosts[1..], 3);
    let took = net.run_until(SECOND * 60, |net| use_only_version(net, &hosts[1..], version));
    let bytes = net.sent.1 - before;
    // Each step of each node goes to all others, and a new layout goes once. With the layouts
    // beside each step it would be 20 MB.
    assert!(bytes < 10_000_000, "{bytes} bytes");
    assert!(took < SECOND * 4, "two of which are for fetching the data: {took:?}");
}

#[test]
fn reordered_ring_equals_a_newly_built_one() {
    let mut net = start_quickstart_mesh(4);
    apply_layout(&mut net, 0, &[0, 1, 2, 3], 3);
    net.run_until(SECOND * 20, |net| use_only_version(net, &[0, 1, 2, 3], 2));
    let far = |node: NodeId| (u64::from(node.0[0]), node);
    let lineage = net.node(0).lineage();
    let layouts: Vec<_> = lineage.active().map(|layout| &**layout).collect();
    let retired: Vec<_> = lineage.retired().map(|layout| &**layout).collect();
    let ring = &net.node(0).view().ring;
    let new = Ring::new(&layouts, ring.read_version(), &retired, Consistency::Consistent, &far);
    assert_eq!(format!("{:?}", ring.reordered(&far)), format!("{new:?}"));
}
