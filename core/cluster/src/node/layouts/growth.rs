//! Decides which layout a join applies by itself, and how many copies further nodes make.

use std::collections::BTreeMap;

use mews_base::id::NodeId;

use super::spare::list_staged_newcomers;
use crate::node::status::Status;
use crate::placement::{
    explain::LayoutPlan,
    layout::{DEFAULT_ZONE, Layout, Role},
    lineage::{ApplyError, Change, Draft, Lineage},
};

/// The copies that a store of one node gets, unless the operator has chosen a number.
pub const DEFAULT_COPIES: u16 = 3;

/// A node that has just joined. Its role is staged.
#[derive(Clone, Copy, Debug)]
pub struct Newcomer {
    pub id: NodeId,
    /// The node that its invitation replaces.
    pub predecessor: Option<NodeId>,
    /// Its disks have the blocks of that node.
    pub has_blocks: bool,
}

/// The result of [`plan_join`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Growth {
    Planned(Box<Draft>),
    /// No copy is missing, or the operator is changing the layout.
    NotAutomatic,
    /// On two nodes, one copy would depend on two disks, and two copies on two lines.
    NeedsThirdNode,
    NodeDown,
    MayNotFit,
    /// Requests that work now would fail during the change.
    WouldInterrupt,
}

/// The only storage node of a store whose one copy nobody has chosen.
fn find_founder(lineage: &Lineage) -> Option<(NodeId, &Role)> {
    lineage.current()?.find_unchosen_holder()
}

/// The copies towards which joins work: the wanted ones, or three if nobody has chosen any.
pub fn find_goal(lineage: &Lineage) -> u16 {
    if find_founder(lineage).is_some() { DEFAULT_COPIES } else { lineage.wanted_copies() }
}

/// Whether nothing is staged but the roles of new storage nodes.
pub fn has_only_newcomers_staged(lineage: &Lineage) -> bool {
    let staged = lineage.staged();
    staged.parameters().is_none() && staged.roles().count() == list_staged_newcomers(lineage).len()
}

/// Whether the staged changes would spread the only copy of each object over more nodes.
pub fn spreads_only_copy(lineage: &Lineage) -> bool {
    let (roles, proposed) = lineage.proposed();
    let stores = roles.values().filter(|role| role.capacity.is_some()).count();
    is_spreading(lineage.current().map(AsRef::as_ref), proposed.replication, stores)
}

fn is_spreading(before: Option<&Layout>, copies: u16, stores: usize) -> bool {
    copies == 1 && before.is_some_and(|before| stores > before.storage.len())
}

/// The change that wants `wanted` copies, and makes as many as it can. It uses the `new` nodes only
/// if they add copies.
pub fn choose_copies(status: &Status, wanted: u16, new: BTreeMap<NodeId, Option<Role>>) -> Change {
    let lineage = &status.lineage;
    let mut change = Change { roles: new, wanted_copies: Some(wanted), ..Change::default() };
    let copies = match wanted.min(lineage.count_storage_after(&change)) {
        2 if wanted > 2 && lineage.copies() == 1 => 1,
        possible => possible,
    };
    change.copies = Some(copies);
    if copies <= lineage.copies() {
        change.roles.clear();
    } else if let Some((founder, role)) = find_founder(lineage)
        && role.zone == DEFAULT_ZONE
    {
        let name = status.find_node(founder).and_then(|it| it.hostname.clone());
        let named = name.filter(|name| !name.is_empty()).map(|zone| Role { zone, ..role.clone() });
        change.roles.extend(named.map(|role| (founder, Some(role))));
    }
    change
}

/// Whether a change makes more copies than the newest layout has.
pub fn adds_copies(lineage: &Lineage, change: &Change) -> bool {
    change.copies > Some(lineage.copies())
}

/// Whether each node has room for the data that it gains. `reusing` has that data on its disks
/// already.
pub fn has_room(status: &Status, plan: &LayoutPlan, reusing: Option<NodeId>) -> bool {
    // A tenth stays free, for the reserve of the disks and for writes during the copy.
    let fits = |bytes: Option<u64>, room: u64| bytes.is_some_and(|it| it <= room - room / 10);
    let has_space = |node: NodeId, gained: u64| {
        let Some(disk) = status.find_node(node).and_then(|it| it.find_data_room()) else {
            return true;
        };
        let room = if reusing == Some(node) { disk.total } else { disk.available };
        gained == 0 || fits(plan.estimate_bytes(gained), room)
    };
    let is_smaller = Some(plan.usable_capacity()) < plan.old_usable_capacity();
    let is_tighter = is_smaller || plan.replication > status.lineage.copies();
    (!is_tighter || fits(plan.stored_bytes, plan.usable_capacity()))
        && plan.nodes.iter().all(|it| has_space(it.node, it.gained))
}

/// Decides what a join applies. It never applies a staged change other than the role of a new node.
pub fn plan_join(
    status: &Status,
    newcomer: Newcomer,
    stored_bytes: Option<u64>,
) -> Result<Growth, ApplyError> {
    let lineage = &status.lineage;
    let is_settled = status.fork.is_none()
        && lineage.conflicts().next().is_none()
        && lineage.check_can_apply(lineage.version() + 1).is_ok();
    if lineage.version() == 0 || !is_settled {
        return Ok(Growth::NotAutomatic);
    }
    let change = match choose_join(status, newcomer) {
        Ok(change) => change,
        Err(obstacle) => return Ok(obstacle),
    };
    if !lineage.members().into_iter().all(|node| status.is_up(node)) {
        return Ok(Growth::NodeDown);
    }
    let mut draft = lineage.draft_change(&change)?;
    draft.plan.stored_bytes = stored_bytes;
    if !has_room(status, &draft.plan, newcomer.has_blocks.then_some(newcomer.id)) {
        return Ok(Growth::MayNotFit);
    }
    if is_spreading(
        lineage.current().map(AsRef::as_ref),
        draft.plan.replication,
        draft.layout.storage.len(),
    ) {
        return Ok(Growth::NotAutomatic);
    }
    if status.review_draft(&mut draft).is_some() {
        return Ok(Growth::WouldInterrupt);
    }
    Ok(Growth::Planned(Box::new(draft)))
}

fn choose_join(status: &Status, newcomer: Newcomer) -> Result<Change, Growth> {
    let lineage = &status.lineage;
    let staged = lineage.staged().roles().find(|(node, _)| *node == newcomer.id);
    let role = staged.and_then(|(_, role)| role.cloned()).ok_or(Growth::NotAutomatic)?;
    let is_gateway = role.capacity.is_none();
    let mut roles = BTreeMap::from([(newcomer.id, Some(role))]);
    let leaving = newcomer.predecessor.filter(|node| lineage.role(*node).is_some());
    let goal = find_goal(lineage);
    if leaving.is_some() || is_gateway || goal <= lineage.copies() {
        // A further gateway moves no data, so it needs no consent.
        if newcomer.predecessor.is_none() && !is_gateway {
            return Err(Growth::NotAutomatic);
        }
        roles.extend(leaving.map(|node| (node, None)));
        return Ok(Change { roles, ..Change::default() });
    }
    let is_being_changed = |(founder, _)| {
        lineage.staged().parameters().is_some() || lineage.staged().has_change_for(founder)
    };
    if find_founder(lineage).is_some_and(is_being_changed) {
        return Err(Growth::NotAutomatic);
    }
    let alone = choose_copies(status, goal, roles);
    if alone.copies == Some(goal) {
        return Ok(alone);
    }
    let all = list_staged_newcomers(lineage);
    let mut running = all.clone();
    running.retain(|node, _| status.is_up(*node));
    let change = choose_copies(status, goal, running);
    if adds_copies(lineage, &change) {
        Ok(change)
    } else if adds_copies(lineage, &choose_copies(status, goal, all)) {
        Err(Growth::NodeDown)
    } else {
        Err(Growth::NeedsThirdNode)
    }
}
