//! Calls about the cluster and its nodes.

use std::time::Duration;

use serde_json::{Value, json};

use super::{
    advice::{self, Advice},
    error::AdminError,
    layout::waiting_json,
    serve, zones,
};
use crate::{
    id::NodeId,
    level::Level,
    node::{
        Contact,
        control::{Command, Report},
        gossip::Space,
        status::{ContactStatus, CopyProgress, NodeStatus, Status},
    },
    placement::{explain::BinarySize, layout::Role},
    s3::access::policy::denials,
    task::{Cx, Reason},
    view::{Consistency, View},
};

/// How long a change may take to reach the disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long ConnectClusterNodes waits for answers of nodes. Known failures are reported at once.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn read_status(cx: Cx) -> Result<Status, AdminError> {
    match cx.control(Command::Status).await? {
        Report::Status(status) => Ok(*status),
        Report::Done
        | Report::Applied(_)
        | Report::Skipped(_)
        | Report::Rest(_)
        | Report::Admission(_)
        | Report::Rates(_)
        | Report::Lookup(_)
        | Report::History(_)
        | Report::Names(_)
        | Report::Renewed(..) => {
            Err(AdminError::internal("unexpected answer of the node to a status request"))
        }
    }
}

/// The status once all changes until now are on disk, so that a crash after the response does not lose them.
pub(super) async fn wait_for_save(cx: Cx) -> Result<Status, AdminError> {
    let begun = cx.now().mono;
    let mut wanted = None;
    loop {
        let status = read_status(cx).await?;
        if status.last_save >= *wanted.get_or_insert(status.pending_save) {
            return Ok(status);
        }
        if cx.now().mono.since(begun) > SAVE_TIMEOUT {
            let message =
                "the change is applied, but cannot be saved on the disk of this node; see its log";
            return Err(AdminError::internal(message));
        }
        cx.sleep(Duration::from_millis(5), Reason("the layout is being saved")).await;
    }
}

pub(super) fn parse_node_id(text: &str) -> Result<NodeId, AdminError> {
    let id = NodeId::from_hex(text);
    id.ok_or_else(|| {
        AdminError::invalid(format!("invalid node ID `{text}`: expected 64 hexadecimal digits"))
    })
}

/// The answer of GetClusterStatus, which also warns of bucket policies that deny nothing.
pub(super) async fn get_status_with_policies(cx: Cx, view: &View) -> Result<Value, AdminError> {
    let mut json = get_status(view, &read_status(cx).await?);
    // The status is needed most when the database fails.
    let warnings = denials::list_policy_warnings(cx, view).await;
    let warnings =
        warnings.unwrap_or_else(|error| vec![format!("Cannot check bucket policies: {error}.")]);
    if let Some(advice) = json["advice"].as_array_mut() {
        advice.extend(warnings.iter().map(|text| json!({ "isWarning": true, "text": text })));
    }
    Ok(json)
}

pub(super) fn get_status(view: &View, status: &Status) -> Value {
    let former = status.former_holders();
    let nodes = status.nodes.iter().map(|node| {
        let mut json = node_json(status, node);
        let is_drained = former.contains(&node.id).then(|| status.is_drained(node));
        json["mayBeSwitchedOff"] = json!(is_drained);
        let last_keys = is_drained.map(|_| status.list_unshared_keys(node)).unwrap_or_default();
        json["encryptionKeys"]["onlyHere"] = format_key_ids(&last_keys);
        json
    });
    let nodes: Vec<Value> = nodes.collect();
    let mut json = json!({
        "layoutVersion": status.history.version(),
        "clusterId": status.history.cluster().map(|id| id.to_string()),
        "node": status.node.to_string(),
        "waitingFor": status.history.waiting_for().iter().map(waiting_json).collect::<Vec<_>>(),
        "consistencyMode": match view.config.consistency {
            Consistency::Consistent => "consistent",
            Consistency::Degraded => "degraded",
            Consistency::Dangerous => "dangerous",
        },
        "copying": copying_json(&status.copy_progress()),
        "level": {
            "current": status.history.level().0,
            "supported": Level::CURRENT.0,
            "release": status.history.level().release(),
            "waitingFor": status.obstacles.iter().map(|obstacle| json!({
                "node": obstacle.node.to_string(),
                "reason": obstacle.reason,
            })).collect::<Vec<_>>(),
        },
        "copies": status.history.current().map(|layout| layout.parameters.replication),
        "zones": zones::describe_zones(status, view.config.consistency),
        "lines": zones::describe_lines(status),
        "relayed": zones::describe_relayed(status),
        "nodes": nodes,
        "jobs": status.jobs.iter().map(|job| json!({
            "name": job.job.name(),
            "running": job.due.is_none(),
            "dueInSecs": job.due.map(|due| due.since(status.now.mono).as_secs()),
            "failures": job.failures,
            "stall": job.stall,
        })).collect::<Vec<_>>(),
    });
    let advice = advice::describe_status(&json).into_iter();
    let advice =
        advice.map(|Advice { is_warning, text }| json!({ "isWarning": is_warning, "text": text }));
    json["advice"] = advice.collect();
    json
}

fn node_json(status: &Status, node: &NodeStatus) -> Value {
    let history = &status.history;
    let role = history.role(node.id);
    let space = |space: Space| json!({ "available": space.available, "total": space.total });
    let seen = node.last_seen.map(|seen| status.now.wall.0.saturating_sub(seen.0) / 1000);
    json!({
        "id": node.id.to_string(),
        "garageVersion": node.version,
        "commit": node.commit,
        "refusal": node.refusal,
        "addr": node.address,
        "hostname": node.hostname,
        "isUp": node.up,
        "lastSeenSecsAgo": seen,
        "role": role.map(role_json),
        "draining": role.is_none() && history.members().contains(&node.id),
        "dataPartition": node.disk.map(space),
        "metadataPartition": node.condition.metadata.map(space),
        "rttMillis": node.rtt.map(|rtt| rtt.as_secs_f64() * 1000.0),
        "clockSkewMillis": node.clock_skew,
        "recovering": node.recovering,
        "unconfirmedRows": node.unconfirmed_rows,
        "damagedRows": node.damaged_rows,
        "unwritableDirectories": node.condition.unwritable,
        "failedRequests": node.condition.failed,
        "lacksEncryptionKey": status.lacks_key(node),
        "encryptionKeys": {
            "configured": format_key_ids(&node.encryption_keys),
            "inUse": format_key_ids(&node.notices.keys_in_use),
            "isCounted": node.notices.are_keys_counted,
            "missing": format_key_ids(&status.list_missing_keys(node)),
        },
        "mayLackWrites": node.notices.may_lack_writes,
        "lagBytes": status.count_lag_bytes(node),
        "catchUpSecs": node.network.fetch_seconds.filter(|_| node.up),
        "problems": node.notices.problems.iter().map(|(problem, text)| json!({
            "kind": problem.name(),
            "text": text,
        })).collect::<Vec<_>>(),
        "certificate": node.certificate.as_ref().map(|certificate| json!({
            "name": certificate.name,
            "expiresInSecs": certificate.valid.map(|valid| {
                valid.until.seconds().saturating_sub(status.now.wall.seconds())
            }),
            "warning": certificate
                .needs_attention(status.now.wall)
                .then(|| certificate.describe(status.now.wall)),
        })),
        "missingBlocks": node.missing.map(|missing| json!({
            "blocks": missing.blocks(),
            "failed": missing.failed,
            "bytes": missing.bytes,
        })),
    })
}

fn format_key_ids<'a>(ids: impl IntoIterator<Item = &'a u64>) -> Value {
    ids.into_iter().map(|id| format!("{id:016x}")).collect()
}

/// The copies that the nodes of the newest layout still lack.
pub(super) fn copying_json(copying: &CopyProgress) -> Value {
    json!({
        "complete": copying.is_complete(),
        "blocks": copying.blocks,
        "failed": copying.failed,
        "bytes": copying.bytes,
        "unknown": copying.unknown.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}

pub(super) fn role_json(role: &Role) -> Value {
    json!({ "zone": role.zone, "capacity": role.capacity, "tags": role.tags })
}

pub(super) fn get_statistics(status: &Status) -> Value {
    let members = status.history.members();
    let disks: Vec<Space> =
        status.nodes.iter().filter(|n| members.contains(&n.id)).filter_map(|n| n.disk).collect();
    let (free, total) =
        disks.iter().fold((0, 0), |sum, disk| (sum.0 + disk.available, sum.1 + disk.total));
    let layout = status.history.current();
    let usable = layout.map_or(0, |layout| layout.partition_size() * layout.partitions() as u64);
    let copies = layout.map_or(1, |layout| u64::from(layout.parameters.replication));
    json!({
        "freeform": format!(
            "Usable capacity of the layout: {}\nFree disk space: {} of {}, enough for {} of new data\n",
            BinarySize(usable), BinarySize(free), BinarySize(total), BinarySize(free / copies)
        ),
        "dataAvail": free / copies,
        "usableCapacity": usable,
    })
}

pub(super) async fn connect_nodes(cx: Cx, addresses: Vec<String>) -> Result<Value, AdminError> {
    let parsed: Vec<ParsedContact> = addresses.iter().map(|place| place.parse()).collect();
    let contacts = parsed.iter().filter_map(|contact| contact.clone().ok()).collect();
    cx.control(Command::Connect(contacts)).await?;
    let begun = cx.now().mono;
    loop {
        let status = read_status(cx).await?;
        let waits = parsed.iter().any(|place| is_pending(place, &status));
        if !waits || cx.now().mono.since(begun) > CONNECT_TIMEOUT {
            let results = parsed.iter().map(|place| connect_result(place, &status));
            return Ok(results.map(connect_result_json).collect());
        }
        cx.sleep(Duration::from_millis(50), Reason("nodes are being looked for")).await;
    }
}

/// A parsed contact, or why it is invalid.
type ParsedContact = Result<Contact, String>;

fn find_contact_status<'a>(contact: &Contact, status: &'a Status) -> Option<&'a ContactStatus> {
    status.contacts.iter().find(|place| place.contact == *contact)
}

/// Whether the contact has neither been reached nor failed yet.
fn is_pending(place: &ParsedContact, status: &Status) -> bool {
    let place = place.as_ref().ok().and_then(|contact| find_contact_status(contact, status));
    place.is_some_and(|place| place.peer.is_none() && place.error.is_none())
}

/// The node that was reached at a contact, or why none was.
pub(super) fn connect_result(place: &ParsedContact, status: &Status) -> Result<NodeId, String> {
    let contact = place.clone()?;
    let place = find_contact_status(&contact, status);
    place.and_then(|place| place.peer).ok_or_else(|| {
        let error = place.and_then(|place| place.error.as_deref());
        let error = error.unwrap_or("no response yet");
        format!("cannot connect to {contact}: {error}. This node keeps retrying")
    })
}

fn connect_result_json(result: Result<NodeId, String>) -> Value {
    match result {
        Ok(node) => json!({ "success": true, "error": Value::Null, "node": node.to_string() }),
        Err(error) => json!({ "success": false, "error": error, "node": Value::Null }),
    }
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeRequest {
    pub node: String,
}

pub(super) async fn forget_node(cx: Cx, request: NodeRequest) -> Result<Value, AdminError> {
    cx.control(Command::Forget(parse_node_id(&request.node)?)).await?;
    wait_for_save(cx).await?;
    Ok(serve::empty_object())
}
