//! Nodes with the same host name. A machine or pod that loses its metadata comes back as a new node
//! under its old name.

use mews_admin_api::api::GetClusterLayoutResponse;

use super::plan::CurrentState;
use crate::admin::{Failure, find};

/// The nodes that a name in the file stands for.
pub struct NamedNodes {
    /// Of several nodes with this name, the only one with a role.
    pub id: String,
    /// If that one is down, the only node with its name that is up.
    pub successor: Option<String>,
}

pub fn resolve_name(current: &CurrentState, name: &str) -> Result<NamedNodes, Failure> {
    let named = current.nodes.iter().filter(|node| node.names.iter().any(|it| it == name));
    let running = named.clone().filter(|node| !current.down_nodes.contains(&node.id)).count();
    if running > 1 {
        return Err(Failure::Failed(format!(
            "{running} running nodes have the name {name}. Use their IDs from `mews node list`, or \
             give them different names. With Helm, each zone needs its own release name"
        )));
    }
    let has_role =
        |id: &&String| current.layout.iter().flat_map(|it| &it.roles).any(|role| role.id == **id);
    let (members, mut others): (Vec<_>, Vec<_>) = named.map(|node| &node.id).partition(has_role);
    others.retain(|id| !current.down_nodes.contains(*id));
    let (id, successor) = match (&members[..], &others[..]) {
        (&[old], &[new]) if current.down_nodes.contains(old) => (old, Some(new.clone())),
        (&[id], _) => (id, None),
        _ => (&find::select_item(find::NODES, &current.nodes, name)?.id, None),
    };
    Ok(NamedNodes { id: id.clone(), successor })
}

/// A replacement stops waiting for the lost node. That needs the other copies of all its data.
pub fn check_replacement(
    current: &CurrentState,
    layout: &GetClusterLayoutResponse,
    name: &str,
) -> Result<(), Failure> {
    let down = layout.roles.iter().filter(|role| current.down_nodes.contains(&role.id));
    let reason = if layout.parameters.replication_factor < 2 {
        "the cluster keeps only one copy"
    } else if down.count() > 1 {
        "another node is down, too"
    } else {
        return Ok(());
    };
    Err(Failure::Failed(format!("cannot replace {name}: {reason}. See `mews status`")))
}
