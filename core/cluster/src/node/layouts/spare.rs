//! Finds the running nodes that could store data, and the roles that they would get.
//!
//! A new node that takes a free place inherits its zone, however it has arrived. A zone made up
//! from its host name would turn two homes into three, and promise that any one of them may fail.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::NodeId;

use crate::{
    node::status::{NodeStatus, Status},
    placement::{
        layout::{CAPACITY_MIN, Role},
        lineage::Lineage,
    },
};

/// Roles for a [`Change`](crate::placement::lineage::Change).
pub type NewRoles = BTreeMap<NodeId, Option<Role>>;

/// The staged roles of new storage nodes.
pub(super) fn list_staged_newcomers(lineage: &Lineage) -> NewRoles {
    let is_new = |(node, role): &(NodeId, Option<&Role>)| {
        lineage.role(*node).is_none() && role.is_some_and(|role| role.capacity.is_some())
    };
    lineage.staged().roles().filter(is_new).map(|(node, role)| (node, role.cloned())).collect()
}

/// The role of a node that is nobody's successor. `None` until it has reported its disks.
pub fn propose_role(node: &NodeStatus) -> Option<Role> {
    let zone = node.hostname.clone().filter(|name| !name.is_empty())?;
    Some(Role { zone, capacity: Some(node.disk?.total.max(CAPACITY_MIN)), tags: Vec::new() })
}

/// The places that new nodes inherit. A lost node that is back can have its own place again.
fn list_vacancies(status: &Status) -> Vec<(NodeId, Role)> {
    let mut absent = Vec::from_iter(list_staged_newcomers(&status.lineage).into_keys());
    absent.retain(|node| !status.is_up(*node));
    let mut vacancies = status.lineage.list_vacancies(&absent);
    vacancies.retain(|(node, _)| !(status.is_up(*node) && status.lineage.is_left_out(*node)));
    vacancies
}

/// The index of the vacancy whose node had the host name of `heir`, as after a new installation on
/// one machine.
fn find_namesake(
    status: &Status,
    vacancies: &[(NodeId, Role)],
    heir: &NodeStatus,
) -> Option<usize> {
    vacancies.iter().position(|(id, _)| {
        let mut known = status.nodes.iter().chain(&status.gone_nodes);
        known.any(|node| node.id == *id && node.hostname == heir.hostname)
    })
}

/// The former node whose place a new one takes, with its role.
pub fn find_vacancy(status: &Status, heir: &NodeStatus) -> Option<(NodeId, Role)> {
    let vacancies = list_vacancies(status);
    vacancies.get(find_namesake(status, &vacancies, heir).unwrap_or(0)).cloned()
}

/// New nodes, and lost ones that have handed over their writes. Not those that the operator has
/// removed.
pub fn list_spare_nodes(status: &Status) -> NewRoles {
    assign_spare_nodes(status, list_vacancies(status))
}

/// The nodes on which a remedy may offer to store data: the spare ones, and those whose staged role
/// has a capacity.
pub(crate) fn list_candidates(status: &Status) -> BTreeSet<NodeId> {
    let mut candidates: BTreeSet<NodeId> = list_spare_nodes(status).into_keys().collect();
    for (node, role) in status.lineage.staged().roles() {
        if role.is_some_and(|role| role.capacity.is_some()) {
            candidates.insert(node);
        }
    }
    candidates
}

/// [`list_spare_nodes`] if `leaving` gives up its place, too.
pub fn list_successors(status: &Status, leaving: NodeId) -> NewRoles {
    let mut vacancies = list_vacancies(status);
    if let Some(role) = status.lineage.role(leaving).filter(|role| role.capacity.is_some()) {
        vacancies.insert(0, (leaving, role.clone()));
    }
    assign_spare_nodes(status, vacancies)
}

fn list_free_nodes(status: &Status) -> impl Iterator<Item = &NodeStatus> {
    let lineage = &status.lineage;
    status.nodes.iter().filter(|node| {
        node.up && lineage.role(node.id).is_none() && !lineage.staged().has_change_for(node.id)
    })
}

fn assign_spare_nodes(status: &Status, mut vacancies: Vec<(NodeId, Role)>) -> NewRoles {
    let lineage = &status.lineage;
    let mut spare = list_staged_newcomers(lineage);
    spare.retain(|node, _| status.is_up(*node));
    let mut heirs = Vec::new();
    for node in list_free_nodes(status) {
        let is_lost = lineage.is_left_out(node.id);
        let has_handed_over =
            node.handed_over >= lineage.lost_since(node.id) && node.unconfirmed_rows == 0;
        match lineage.find_last_role(node.id) {
            _ if is_lost && !has_handed_over => {}
            Some((_, role)) if is_lost && role.capacity.is_some() => {
                spare.insert(node.id, Some(role.clone()));
            }
            Some(_) => {}
            None => heirs.extend(propose_role(node).map(|role| (node, role))),
        }
    }
    // Namesakes choose first.
    heirs.sort_by_key(|(node, _)| find_namesake(status, &vacancies, node).is_none());
    for (node, mut role) in heirs {
        if !vacancies.is_empty() {
            let namesake = find_namesake(status, &vacancies, node);
            let (_, inherited) = vacancies.remove(namesake.unwrap_or(0));
            // The volume of a pod may report the size of a whole shared disk.
            if namesake.is_some() && inherited.capacity.is_some() {
                role.capacity = role.capacity.min(inherited.capacity);
            }
            role = Role { capacity: role.capacity, ..inherited };
        }
        spare.insert(node.id, Some(role));
    }
    spare
}

/// The running storage nodes that the operator has removed, with their last roles.
pub fn list_leaving_nodes(status: &Status) -> NewRoles {
    let removed = list_free_nodes(status).filter(|node| !status.lineage.is_left_out(node.id));
    let with_role = |node: &NodeStatus| {
        let (_, role) = status.lineage.find_last_role(node.id)?;
        role.capacity?;
        Some((node.id, Some(role.clone())))
    };
    removed.filter_map(with_role).collect()
}
