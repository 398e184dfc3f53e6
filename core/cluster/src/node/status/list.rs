//! Lists the nodes of a status.

use mews_base::{level::Level, sort};

use super::NodeStatus;
use crate::node::{gossip::Network, state::ClusterState};

/// All known nodes, including this one, in order of id.
pub(in crate::node) fn list_nodes(cluster: &ClusterState, own_level: Level) -> Vec<NodeStatus> {
    let info = &cluster.membership.info;
    let me = NodeStatus {
        id: cluster.view.node,
        up: true,
        address: info.address.as_ref().or(cluster.membership.listen_address.as_ref()).cloned(),
        level: Some(own_level),
        duplicates: cluster.membership.list_duplicates(cluster.view.node),
        network: Network {
            lines: cluster.membership.list_lines(),
            local_addresses: cluster.membership.local_addresses.clone(),
            ..info.network.clone()
        },
        ..NodeStatus::from_info(info)
    };
    let peers = cluster.membership.peers.iter().map(|(id, peer)| {
        let up = cluster.membership.is_up(*id);
        let info = peer.info.as_ref();
        NodeStatus {
            id: *id,
            up,
            address: peer.addresses.first().cloned(),
            hostname: peer.hostname.clone(),
            level: peer.level,
            has_rival_ban: peer.has_rival_ban
                || cluster.membership.keyring.file().rivals.contains(id),
            duplicates: cluster.membership.list_duplicates(*id),
            refusal: cluster.membership.explain_refusal(*id),
            dial_errors: peer.list_dial_errors(),
            is_displaced: !up && cluster.membership.is_displaced(peer),
            last_seen: (!up && info.is_some()).then_some(peer.last_seen),
            absent_since: peer.absent_since,
            rtt: peer.rtt.filter(|_| up),
            clock_skew: peer.clock_skew.filter(|_| up),
            ..info.map_or_default(NodeStatus::from_info)
        }
    });
    let mut nodes: Vec<NodeStatus> = peers.chain([me]).collect();
    // Members that this node has never met.
    for member in cluster.lineage().members() {
        if nodes.iter().all(|node| node.id != member) {
            nodes.push(NodeStatus { id: member, ..NodeStatus::default() });
        }
    }
    sort::by_key(&mut nodes, |node| node.id);
    nodes
}
