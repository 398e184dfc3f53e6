//! Finds nodes that seem to be in one place, and are in different zones only because nobody has
//! named any.

use std::{net::SocketAddr, time::Duration};

use mews_base::id::NodeId;
use mews_cluster::{
    node::status::{NodeStatus, Status},
    placement::layout::{DEFAULT_ZONE, Layout},
    view::LOCAL_RTT,
};

/// The largest group of such storage nodes.
pub(super) fn find_neighbours(status: &Status, layout: &Layout) -> Option<Vec<NodeId>> {
    let mut unnamed = Vec::new();
    for node in status.nodes.iter().filter(|node| layout.storage.contains(&node.id)) {
        let zone = &layout.roles.get(&node.id)?.zone;
        // Without `--zone`, a join takes the name of the node.
        if zone == DEFAULT_ZONE || node.hostname.as_ref() == Some(zone) {
            unnamed.push((node, zone));
        }
    }
    let mut groups = Vec::new();
    for (node, zone) in &unnamed {
        let mut group = unnamed.clone();
        group.retain(|(other, _)| is_near(status, node, other) || is_near(status, other, node));
        if group.iter().any(|(_, other)| other != zone) {
            groups.push(Vec::from_iter(group.iter().map(|(node, _)| node.id)));
        }
    }
    groups.into_iter().max_by_key(Vec::len)
}

fn is_near(status: &Status, from: &NodeStatus, to: &NodeStatus) -> bool {
    let line = from.network.lines.iter().find(|line| line.peer == to.id);
    let rtt = line.and_then(|line| line.rtt_micros).map(Duration::from_micros);
    // On a busy machine, even the round trips between its own processes are long.
    let address = to.address.as_ref().and_then(|address| address.parse::<SocketAddr>().ok());
    let is_on_this_machine = from.id == status.node
        && line.is_some_and(|line| line.relay.is_none())
        && address.is_some_and(|address| address.ip().is_loopback());
    from.id == to.id || is_on_this_machine || rtt.is_some_and(|rtt| rtt < LOCAL_RTT)
}
