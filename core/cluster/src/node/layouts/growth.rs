//! Gives a store of one node three copies, once two more nodes have joined. All other layouts are the operator's choice.

use mews_base::id::ClusterId;

use super::{DEFAULT_ZONE, commands::CommandError};
use crate::node::status::Status;
use crate::placement::{
    explain::LayoutPlan,
    history::History,
    layout::{Parameters, Role},
};

const COPIES: u16 = 3;

/// The result of [`Grow`](super::commands::Grow).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Growth {
    Applied(Box<LayoutPlan>),
    /// The operator has applied or staged a layout.
    NotDefault,
    /// On two nodes, one copy would depend on two disks, and two copies on two lines.
    NeedsThirdNode,
    NodeDown,
    MayNotFit,
}

/// Changes `history`, a copy of that in `status`. It is only of use if the result is [`Growth::Applied`].
pub(super) fn grow_to_three_copies(
    history: &mut History,
    status: &Status,
    stored_bytes: Option<u64>,
) -> Result<Growth, CommandError> {
    let Status { nodes, now, .. } = status;
    let first = history.current().filter(|it| it.version == 1 && it.roles.len() == 1);
    let Some((founder, role)) = first.and_then(|it| it.roles.clone().pop_first()) else {
        return Ok(Growth::NotDefault);
    };
    let staged = history.staged();
    if role.zone != DEFAULT_ZONE || staged.parameters().is_some() || staged.has_change_for(founder)
    {
        return Ok(Growth::NotDefault);
    }
    let (roles, parameters) = history.proposed();
    if roles.values().filter(|role| role.capacity.is_some()).count() < COPIES.into() {
        return Ok(Growth::NeedsThirdNode);
    }
    if !roles.keys().all(|node| status.is_up(*node)) {
        return Ok(Growth::NodeDown);
    }
    let name = nodes.iter().find(|it| it.id == founder).and_then(|it| it.hostname.clone());
    if let Some(zone) = name.filter(|name| !name.is_empty()) {
        history.stage_role(founder, Some(Role { zone, ..role }), now.wall)?;
    }
    history.stage_parameters(Parameters { replication: COPIES, ..parameters }, now.wall)?;
    let plan = history.apply(history.draft()?, ClusterId::default(), now.wall)?;
    let newcomers = nodes.iter().filter(|it| it.id != founder && roles.contains_key(&it.id));
    let room =
        newcomers.filter_map(|it| Some(it.disk?.available)).fold(plan.usable_capacity(), u64::min);
    // A tenth stays free, for the reserve of the disks and for writes during the copy.
    if stored_bytes.is_none_or(|bytes| bytes > room - room / 10) {
        return Ok(Growth::MayNotFit);
    }
    Ok(Growth::Applied(Box::new(LayoutPlan { stored_bytes, ..plan })))
}
