//! `AssignJoinedNode`: gives a new node its role, and applies it if that makes missing copies,
//! replaces a node or adds a gateway.

use mews_admin_api::{api::JoinedNodeRequest, node_names::NodeNames};
use mews_base::{id::NodeId, level::FULL_STOP_ADVICE, shell, size::RoundSize};
use mews_cluster::{
    node::{
        TrustCommand,
        control::{self, CommandError},
        layouts::{
            growth::{self, Growth, Newcomer},
            spare,
        },
        status::Status,
    },
    placement::{layout::Role, lineage::ApplyError},
    task::Cx,
    trust::Predecessor,
};

use crate::{
    cluster,
    error::AdminError,
    kept,
    keyring::{control_trust, wait_until},
    remedy::describe_outcome,
    usage,
};

/// Each join at the same moment may outdate one plan.
const ATTEMPTS_MAX: usize = 4;

/// Returns the lines for the operator of the new node.
pub(super) async fn assign_role(
    cx: &Cx,
    request: JoinedNodeRequest,
) -> Result<Vec<String>, AdminError> {
    let id = cluster::parse_node_id(&request.id)?;
    // A node measures its disks and looks for the other nodes just after its start. Those without a
    // role count, too: the second node of a cluster gets its role with the third, and the plan
    // would take the first for their relay.
    let is_ready = |status: &Status| {
        status.find_node(id).is_none_or(|it| it.disk.is_some() && status.reaches_all_nodes(id))
    };
    wait_until(cx, |status, _| is_ready(status)).await?;
    let status = cluster::read_status(cx).await;
    if status.lineage.role(id).is_some() {
        return Ok(vec!["It keeps its zone and capacity; see `mews node set`.".to_owned()]);
    }
    // A refusal would end the joining process, and with it the hand-over.
    if status.may_have_unseen_writes(id) {
        let text = "It was declared lost, and first hands over the writes that only it has. Keep it \
                    running, and run `mews fix`, which then offers to use it again.";
        return Ok(vec![text.to_owned()]);
    }
    if status.lineage.is_level_outdated() {
        let message = format!("the upgrade of the cluster is unfinished; {FULL_STOP_ADVICE}");
        return Err(AdminError::invalid(message));
    }
    let stored_bytes = usage::estimate_cluster_bytes(cx, &status).await?;
    let node = status.find_node(id).filter(|it| it.up);
    let Some((node, proposed)) = node.zip(node.and_then(spare::propose_role)) else {
        return Err(AdminError::invalid(
            "the new node is not connected, or has not reported its disks",
        ));
    };
    let name = proposed.zone.clone();
    let mut predecessor = find_predecessor(cx, id).await?;
    if request.is_gateway && predecessor.as_ref().is_some_and(|it| it.role.capacity.is_some()) {
        return Err(AdminError::invalid(
            "this token replaces a node that stores copies; join without --gateway, or with a \
             token of `mews node invite`",
        ));
    }
    let is_guessed = request.zone.is_none() && predecessor.is_none() && !request.is_gateway;
    if is_guessed {
        let vacancy = spare::find_vacancy(&status, node);
        predecessor = vacancy.map(|(node, role)| Predecessor { node, name: None, role });
    }
    let role = choose_role(proposed, predecessor.as_ref(), &request);
    let capacity = role.capacity.map_or("none".to_owned(), |bytes| RoundSize(bytes).to_string());
    let mut lines =
        vec![format!("Name: {name}. Zone: {}. Capacity: {capacity}.", role.zone), String::new()];
    let predecessor = predecessor.map(|it| it.node);
    let leaving = predecessor.filter(|node| status.lineage.role(*node).is_some());
    let roles = [(id, Some(role))].into_iter().chain(leaving.map(|node| (node, None))).collect();
    cx.ask(control::Stage { roles, parameters: None, force: false }).await?;
    let newcomer = Newcomer { id, predecessor, has_blocks: request.has_blocks };
    lines.extend(apply_join(cx, newcomer, stored_bytes).await?);
    cluster::wait_for_save(cx).await?;
    if is_guessed {
        let hint = format!(
            "Without --zone, the zone is a guess. Machines that share a place need one zone, and \
             others must not share it. To correct it, run `mews node set {} --zone ZONE`.",
            shell::quote(&name)
        );
        lines.extend([String::new(), hint]);
    }
    Ok(lines)
}

async fn find_predecessor(cx: &Cx, guest: NodeId) -> Result<Option<Predecessor>, AdminError> {
    let invitations = control_trust(cx, TrustCommand::Read).await?.file.invitations;
    let latest = invitations.into_iter().rfind(|it| it.guests.contains_key(&guest));
    Ok(latest.and_then(|invitation| invitation.predecessor))
}

fn choose_role(
    proposed: Role,
    predecessor: Option<&Predecessor>,
    request: &JoinedNodeRequest,
) -> Role {
    let inherited = predecessor.map(|Predecessor { role, .. }| {
        // With the same capacity, it gets the partitions whose blocks it has.
        let keeps_capacity = request.has_blocks || role.capacity.is_none();
        let capacity =
            if keeps_capacity { role.capacity.min(proposed.capacity) } else { proposed.capacity };
        Role { capacity, ..role.clone() }
    });
    let role = inherited.unwrap_or(proposed);
    let zone = request.zone.clone().unwrap_or(role.zone);
    let capacity = if request.is_gateway { None } else { request.capacity.or(role.capacity) };
    Role { zone, capacity, tags: role.tags }
}

/// Applies the layout that the join leads to, if there is one. Returns the lines that say what has
/// happened.
async fn apply_join(
    cx: &Cx,
    newcomer: Newcomer,
    stored_bytes: Option<u64>,
) -> Result<Vec<String>, AdminError> {
    let ask_operator = |reason: &str| vec![format!("{reason} Run `mews fix` at a running node.")];
    for _ in 0..ATTEMPTS_MAX {
        let status = cluster::read_status(cx).await;
        if status.lineage.role(newcomer.id).is_some() {
            let line = "Another node has joined at the same time. See `mews status`.";
            return Ok(vec![line.to_owned()]);
        }
        let draft = match growth::plan_join(&status, newcomer, stored_bytes) {
            Ok(Growth::Planned(draft)) => draft,
            Ok(Growth::NeedsThirdNode) => return Ok(describe_missing_node()),
            Ok(Growth::NotAutomatic) => {
                return Ok(ask_operator("It stores nothing until you agree."));
            }
            Ok(Growth::NodeDown) => {
                return Ok(ask_operator("It stores nothing yet, because a node is down."));
            }
            Ok(Growth::MayNotFit) => {
                return Ok(ask_operator("It stores nothing yet, because the data may not fit."));
            }
            Ok(Growth::WouldInterrupt) => {
                return Ok(ask_operator(
                    "It stores nothing yet, because requests would fail meanwhile.",
                ));
            }
            Err(error) => return Ok(ask_operator(&format!("It stores nothing yet: {error}."))),
        };
        if kept::check_offers_stay(&status, &draft.layout).is_err() {
            return Ok(ask_operator("It stores nothing yet: the old node has a question for you."));
        }
        let plan = draft.plan.clone();
        let is_gateway = !draft.layout.storage.contains(&newcomer.id);
        match cx.ask(control::Apply(*draft)).await {
            Err(CommandError::Apply(ApplyError::WrongVersion { .. } | ApplyError::Changed)) => {
                continue;
            }
            applied => applied?,
        };
        let heading = match plan.replication {
            _ if is_gateway => "It serves all requests, and stores no copies.",
            3 if status.lineage.copies() < 3 => "The store now makes three copies of each object.",
            _ => "It now fetches its copies.",
        };
        let names = NodeNames::from_status(&status);
        let reusing = if newcomer.has_blocks { Some(newcomer.id) } else { None };
        let outcome = describe_outcome(&status, &plan, reusing);
        let lines = [heading].into_iter().chain(outcome.iter().map(String::as_str));
        return Ok(lines.map(|line| names.replace_ids(line)).collect());
    }
    Ok(ask_operator("It stores nothing yet, because other nodes are joining."))
}

fn describe_missing_node() -> Vec<String> {
    vec![
        "The store still has one copy. It gets three when a third node joins; until then, this one \
         serves no objects."
            .to_owned(),
        "For two copies on two nodes, where each write needs both, run `mews settings copies 2`."
            .to_owned(),
    ]
}
