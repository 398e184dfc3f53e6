//! Zones in the status: the links between them, and the availability after the loss of each.

use std::collections::{BTreeMap, BTreeSet};

use mews_admin_api::api;
use mews_base::id::NodeId;
use mews_cluster::node::status::Status;

/// The measurements from the nodes of one zone to those of another.
#[derive(Clone, Copy, Default)]
pub(super) struct ZoneLine {
    /// The shortest, in microseconds.
    pub rtt_micros: Option<u64>,
    /// The greatest, in bytes per second. Connections that share the line measure less.
    pub rate: Option<u64>,
    pub is_yielding: bool,
}

fn find_zone(status: &Status, node: NodeId) -> Option<&str> {
    status.lineage.role(node).map(|role| role.zone.as_str())
}

/// By the zones of sender and receiver.
pub(super) fn list_lines(status: &Status) -> BTreeMap<(&str, &str), ZoneLine> {
    let mut lines: BTreeMap<_, ZoneLine> = BTreeMap::new();
    for node in status.nodes.iter().filter(|node| node.up) {
        for line in node.network.lines.iter().filter(|line| line.rtt_micros.is_some()) {
            let zones = find_zone(status, line.peer).zip(find_zone(status, node.id));
            if let Some(zones) = zones.filter(|(from, to)| from != to) {
                let known = lines.entry(zones).or_default();
                known.rtt_micros = known.rtt_micros.into_iter().chain(line.rtt_micros).min();
                known.rate = known.rate.max(line.rate);
                if line.is_yielding {
                    // The sender reports this, and the receiver the rest.
                    lines.entry((zones.1, zones.0)).or_default().is_yielding = true;
                }
            }
        }
    }
    lines
}

pub(super) fn describe_lines(status: &Status) -> Vec<api::ZoneLineResp> {
    let describe = |((from, to), line): ((&str, &str), ZoneLine)| api::ZoneLineResp {
        from: from.to_owned(),
        to: to.to_owned(),
        rtt_millis: line.rtt_micros.map(|micros| micros as f64 / 1000.0),
        bytes_per_second: line.rate,
        yielding: line.is_yielding,
    };
    list_lines(status).into_iter().map(describe).collect()
}

pub(super) fn describe_relayed(status: &Status) -> Vec<api::RelayedPair> {
    let describe = |(nodes, relay): ([NodeId; 2], NodeId)| api::RelayedPair {
        nodes: nodes.map(|node| node.to_string()).into(),
        relay: relay.to_string(),
    };
    status.list_relayed_pairs().into_iter().map(describe).collect()
}

pub(super) fn describe_zones(status: &Status) -> Vec<api::ZoneResp> {
    let Some(layout) = status.lineage.current() else { return Vec::new() };
    let zones: BTreeSet<&str> = layout.roles.values().map(|role| role.zone.as_str()).collect();
    let copies = usize::from(layout.parameters.replication);
    let describe = |zone: &str| {
        let availability = status.assess_without(&status.list_nodes_in_zone(zone)).find_best();
        api::ZoneResp {
            name: zone.to_owned(),
            is_primary: layout.parameters.primary_zone.as_deref() == Some(zone),
            has_only_copies: status.count_most_replicas_in(zone) == copies,
            bytes_only_here: status.count_bytes_only_in(zone),
            without: api::WithoutZone {
                partitions: layout.partitions(),
                partitions_readable: availability.readable,
                partitions_lacking_blocks: availability.lacking_blocks,
                partitions_writable: availability.writable,
                can_change_buckets: availability.can_change_buckets,
            },
        }
    };
    zones.into_iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mews_base::{
        id::ClusterId,
        seed::Seed,
        time::{Now, Timestamp},
    };
    use mews_cluster::{
        node::{
            Node, Setup,
            gossip::{Line, MissingBlocks, Space},
            status::NodeStatus,
        },
        placement::{
            layout::{Parameters, Role},
            lineage::Lineage,
        },
        view::Config,
    };

    use super::*;

    /// The advice and the plan for a cluster with one node for each letter, which is its zone.
    /// Capitals are gateways.
    fn advise_on(
        zones: &str,
        primary: Option<&str>,
        change: impl FnOnce(&mut [NodeStatus]),
    ) -> String {
        let (status, plan) = build_status(zones, primary, change);
        format!("{:?} {plan}", crate::cluster::get_status(&status).advice)
    }

    /// Also returns the description of the plan.
    fn build_status(
        zones: &str,
        primary: Option<&str>,
        change: impl FnOnce(&mut [NodeStatus]),
    ) -> (Status, String) {
        let setup = Setup::single_node(NodeId([0; 32]), 1, Config::default(), Seed::new([1; 32]));
        let node =
            Node::new(setup, Arc::new(mews_core::service::Service::default()), Now::default())
                .unwrap();
        let mut status = node.status(Now::default());
        let mut lineage = Lineage::default();
        status.nodes.clear();
        for (number, zone) in (0..).zip(zones.chars()) {
            let id = NodeId([number; 32]);
            let capacity = zone.is_lowercase().then_some(1 << 30);
            lineage
                .stage_role(
                    id,
                    Some(Role { zone: zone.to_string(), capacity, tags: vec![] }),
                    Timestamp(1),
                )
                .unwrap();
            let missing = Some(MissingBlocks { version: 1, ..MissingBlocks::default() });
            status.nodes.push(NodeStatus { id, up: true, missing, ..NodeStatus::default() });
        }
        let parameters =
            Parameters { primary_zone: primary.map(str::to_owned), ..Parameters::default() };
        lineage.stage_parameters(parameters, Timestamp(1)).unwrap();
        let mut draft = lineage.draft().unwrap();
        lineage.apply(draft.clone(), ClusterId([1; 16]), Timestamp(2)).unwrap();
        status.lineage = Arc::new(lineage);
        change(&mut status.nodes);
        status.review_draft(&mut draft);
        let plan = crate::layout::describe_plan(&draft.plan, &status);
        (status, format!("{plan:?}"))
    }

    fn line_to(peer: u8, relay: Option<u8>, missed_bytes: u64) -> Line {
        let relay = relay.map(|relay| NodeId([relay; 32]));
        Line {
            peer: NodeId([peer; 32]),
            rtt_micros: Some(30_000),
            rate: None,
            relay,
            missed_bytes,
            is_yielding: false,
        }
    }

    #[test]
    fn yielding_is_shown_in_its_direction_and_is_no_problem() {
        let [calm, yielding] = [false, true].map(|is_yielding| {
            let line = Line { is_yielding, ..line_to(1, None, 0) };
            let (status, _) =
                build_status("abc", None, |nodes| nodes[0].network.lines = vec![line]);
            crate::cluster::get_status(&status)
        });
        let lines: Vec<_> =
            yielding.lines.iter().map(|line| (&*line.from, line.yielding)).collect();
        assert_eq!(lines, [("a", true), ("b", false)]);
        assert_eq!(yielding.problems.len(), calm.problems.len());
    }

    #[test]
    fn no_zone_may_fail_if_it_has_the_only_relay() {
        let advise = |zones, second_relay| {
            advise_on(zones, None, |nodes| {
                nodes[1].network.lines = vec![line_to(0, None, 0), line_to(2, Some(0), 0)];
                nodes[3].network.lines =
                    vec![line_to(0, None, 0), line_to(1, None, 0), line_to(2, second_relay, 0)];
            })
        };
        for (text, survives) in [
            (advise("abcG", Some(0)), false),
            (advise("abca", None), false),
            (advise("abcG", None), true),
        ] {
            assert_eq!(text.contains("any 1 zone"), survives, "{text}");
            assert_eq!(text.contains("reach each other only through"), !survives, "{text}");
            assert!(
                text.contains("With any 2 zones or any 2 nodes down, no data is lost"),
                "{text}"
            );
        }
    }

    #[test]
    fn a_relay_within_a_zone_is_a_problem() {
        for (peer, is_problem) in [(1, true), (2, false)] {
            let text = advise_on("aabc", None, |nodes| {
                nodes[0].network.lines = vec![line_to(peer, Some(3), 0)]
            });
            assert_eq!(text.contains("mews node connect"), is_problem, "{text}");
        }
    }

    #[test]
    fn the_status_says_what_works_without_each_zone() {
        let lose_one = |nodes: &mut [NodeStatus]| {
            nodes[3].up = false;
            nodes[0].network.lines = vec![line_to(3, None, 5 << 20)];
        };
        let relay_all = |nodes: &mut [NodeStatus]| {
            for (node, peer) in [(0, 1), (1, 2), (2, 0)] {
                nodes[node].network.lines = vec![line_to(peer, Some(3), 0)];
            }
        };
        for (advice, sentences) in [
            (
                advise_on("abc", None, |_| ()),
                vec!["has 3 copies", "Without zone a or b or c, everything still works."],
            ),
            (
                advise_on("abc", None, |nodes| nodes[2].up = false),
                vec!["zone a or b, nothing can be read", "zone c, everything"],
            ),
            (
                advise_on("abc", None, |nodes| {
                    nodes[2].disk = Some(Space { total: 1 << 40, available: 0 })
                }),
                vec!["zone a or b, objects can be read, but writes fail"],
            ),
            (
                advise_on("abc", None, |nodes| {
                    nodes[1].missing =
                        Some(MissingBlocks { version: 1, queued: 9, failed: 0, bytes: 9 });
                    nodes[2].missing = None;
                }),
                vec![
                    "and 2 are being checked",
                    "zone a, objects may be unreadable",
                    "zone b or c, everything",
                ],
            ),
            (
                advise_on("aabb", None, |_| ()),
                vec!["% of the data is readable, so listings and large objects fail"],
            ),
            (
                advise_on("aabb", Some("a"), lose_one),
                vec![
                    "zone a, nothing can be read",
                    "zone b, objects can be read and written, but buckets and keys cannot be \
                     changed",
                    "0303030303030303 has missed about 5.0 MiB",
                    "5.0 MiB of recent writes exist only in zone a",
                ],
            ),
            (
                advise_on("abcG", None, relay_all),
                vec!["zone G, nothing can be read", "depend on 0303030303030303 as their relay"],
            ),
        ] {
            for sentence in sentences {
                assert!(advice.contains(sentence), "{sentence} is not in {advice}");
            }
        }
    }
}
