//! Calls that change the keyring: bans, and the rotation of the encryption key.

use std::{collections::BTreeSet, time::Duration};

use mews_admin_api::{
    api::{self, BanRequest},
    node_names::NodeNames,
};
use mews_base::id::NodeId;
use mews_cluster::{
    node::{TrustCommand, TrustReport, status::Status},
    problem::{self, Problem},
    task::{ChangeProgress, Cx, Reason},
    trust::Secret,
    view::EncryptionKey,
};

use crate::{cluster, error::AdminError};

/// How long a change may take to reach the disks of the connected nodes.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) async fn control_trust(
    cx: &Cx,
    command: TrustCommand,
) -> Result<TrustReport, AdminError> {
    let is_change = !matches!(command, TrustCommand::Read | TrustCommand::CheckAddress(_));
    let report = cx.ask(command).await?;
    if is_change {
        cx.note_progress(ChangeProgress::Applied);
    }
    Ok(report)
}

/// Returns whether the condition has become true in time.
pub(super) async fn wait_until(
    cx: &Cx,
    is_done: impl Fn(&Status, &TrustReport) -> bool,
) -> Result<bool, AdminError> {
    let deadline = cx.now().mono.after(SPREAD_TIMEOUT);
    while !is_done(&cluster::read_status(cx).await, &control_trust(cx, TrustCommand::Read).await?) {
        if cx.now().mono > deadline {
            return Ok(false);
        }
        cx.sleep(Duration::from_millis(50), Reason("gossip and saves")).await;
    }
    Ok(true)
}

pub(super) async fn save_change(cx: &Cx, command: TrustCommand) -> Result<(), AdminError> {
    control_trust(cx, command).await?;
    let failure =
        "the change is applied, but cannot be saved on the disk of this node; see its log";
    wait_until(cx, |_, trust| trust.is_saved).await?.ok_or_else(|| AdminError::internal(failure))
}

fn includes_connected(status: &Status, nodes: &BTreeSet<NodeId>) -> bool {
    status.nodes.iter().all(|node| !node.up || nodes.contains(&node.id))
}

pub(super) async fn ban_nodes(
    cx: &Cx,
    request: BanRequest,
) -> Result<api::BanNodesResponse, AdminError> {
    let parse_ids = |ids: &[String]| {
        ids.iter().map(|id| cluster::parse_node_id(id)).collect::<Result<BTreeSet<_>, _>>()
    };
    let banned = parse_ids(&request.nodes)?;
    let mut members = parse_ids(&request.members)?;
    if banned.contains(&cx.view().node) {
        return Err(AdminError::invalid(
            "a node cannot ban itself; run the command at a node that stays",
        ));
    }
    if let Some(both) = banned.intersection(&members).next() {
        return Err(AdminError::invalid(format!("node {both} cannot both stay and be banned")));
    }
    let mut status = cluster::read_status(cx).await;
    let (holds, message) = if request.dry_run {
        members.extend(propose_members(&status, &banned));
        (false, describe_risks(&status, &banned, &members))
    } else {
        spread_ban(cx, banned, members.clone()).await?;
        status = cluster::read_status(cx).await;
        let holds = status.ban.as_ref().is_some_and(|ban| ban.holds(&status.lineage.members()));
        (holds, problem::ban::find_problems(&status).iter().map(Problem::text).collect())
    };
    let names = NodeNames::from_status(&status);
    Ok(api::BanNodesResponse {
        members: members.iter().map(ToString::to_string).collect(),
        holds,
        message: message.iter().map(|line| names.replace_ids(line)).collect(),
    })
}

/// The nodes that stay after a ban, unless the operator names more.
pub(super) fn propose_members(status: &Status, banned: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let with_role = status.lineage.members().into_iter().chain([status.node]);
    with_role.filter(|it| !banned.contains(it) && !status.is_locked_out(*it)).collect()
}

/// Saves a ban, and waits a little for the connected nodes to do so.
pub(super) async fn spread_ban(
    cx: &Cx,
    banned: BTreeSet<NodeId>,
    members: BTreeSet<NodeId>,
) -> Result<(), AdminError> {
    save_change(cx, TrustCommand::Ban { banned, members }).await?;
    wait_until(cx, |status, _| {
        status.ban.iter().all(|ban| includes_connected(status, &ban.saved_by))
    })
    .await
    .map(drop)
}

fn describe_risks(
    status: &Status,
    banned: &BTreeSet<NodeId>,
    members: &BTreeSet<NodeId>,
) -> Vec<String> {
    let mut after = status.clone();
    let mut lines = Vec::new();
    for node in &mut after.nodes {
        let id = node.id;
        if members.contains(&id) && !node.up {
            lines.push(format!(
                "{id} is down, and gets the new secret when it returns. Ban it too if you do not \
                 know where it is."
            ));
        } else if !members.contains(&id) && !banned.contains(&id) {
            let reason = if status.is_locked_out(id) {
                "stays locked out"
            } else {
                "has no role, and is locked out too"
            };
            lines.push(format!("{id} {reason}. If it is safe and yours, add `--keep {id}`."));
        }
        node.up &= members.contains(&id);
    }
    let before = status.assess();
    let after = after.assess();
    if after.with_quorum < before.with_quorum || after.readable < before.readable {
        lines.push(
            "Some data becomes unavailable, because the running nodes that stay lack a quorum or \
             its copies. If there is time, first start all nodes, or run `mews backup`."
                .to_owned(),
        );
    }
    lines
}

pub(super) async fn rotate_encryption_key(
    cx: &Cx,
) -> Result<api::RotateEncryptionKeyResponse, AdminError> {
    let status = cluster::read_status(cx).await;
    let mut members = status.lineage.members();
    members.retain(|node| !status.is_locked_out(*node));
    if members.iter().filter(|it| status.is_up(**it)).count() * 2 <= members.len() {
        return Err(AdminError::unavailable(
            "a new key needs a majority of the nodes; start those that `mews status` shows as down",
        ));
    }
    let key = Secret(cx.random());
    control_trust(cx, TrustCommand::AddKey(key)).await?;
    let is_safe = |status: &Status, trust: &TrustReport| {
        trust.file.keyring.keys.get(&key).is_some_and(|holders| {
            includes_connected(status, holders) && (holders & &members).len() * 2 > members.len()
        })
    };
    if !wait_until(cx, is_safe).await? {
        return Err(AdminError::unavailable(
            "not all nodes have saved the new key in time; see `mews status`",
        ));
    }
    // No timeout may fail the call from here on: the operator needs the key, which is saved
    // already.
    control_trust(cx, TrustCommand::ActivateKey(key)).await?;
    let id = u64::from_be_bytes(EncryptionKey::new(key.0).id());
    let list_switched = |status: &Status| {
        let switched = status.nodes.iter().filter(|it| it.encryption_keys.first() == Some(&id));
        BTreeSet::from_iter(switched.map(|it| it.id))
    };
    wait_until(cx, |status, trust| {
        trust.is_saved && includes_connected(status, &list_switched(status))
    })
    .await?;
    let pending = &members - &list_switched(&cluster::read_status(cx).await);
    Ok(api::RotateEncryptionKeyResponse {
        id: format!("{id:016x}"),
        key: hex::encode(key.0),
        pending: pending.iter().map(ToString::to_string).collect(),
    })
}
