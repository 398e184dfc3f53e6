//! Calls about the cluster: its nodes and its health.

use std::time::Duration;

use serde_json::{Value, json};

use super::{
    advice::{self, Advice},
    error::Error,
    layout::waiting_json,
    serve,
};
use crate::{
    id::NodeId,
    level::Level,
    node::{
        Contact,
        control::{Command, Report},
        gossip::Space,
        status::{Copying, NodeStatus, PlaceStatus, Status},
    },
    placement::{explain::Bytes, layout::Role},
    task::{Cx, Reason},
    view::{Consistency, View},
};

/// How long a change may take to reach the disk.
const SETTLE: Duration = Duration::from_secs(10);

/// How long ConnectClusterNodes waits for answers of nodes. Known failures are reported at once.
const MEETING: Duration = Duration::from_secs(5);

pub(super) async fn status(cx: Cx) -> Result<Status, Error> {
    match cx.control(Command::Status).await? {
        Report::Status(status) => Ok(*status),
        Report::Done
        | Report::Applied(_)
        | Report::Skipped(_)
        | Report::Rest(_)
        | Report::Lookup(_)
        | Report::History(_)
        | Report::Names(_)
        | Report::Renewed(..) => {
            Err(Error::internal("unexpected answer of the node to a status request"))
        }
    }
}

/// The status once all changes until now are on disk, so that a crash after the response does not lose them.
pub(super) async fn settled(cx: Cx) -> Result<Status, Error> {
    let begun = cx.now().mono;
    let mut wanted = None;
    loop {
        let status = status(cx).await?;
        if status.saved >= *wanted.get_or_insert(status.save) {
            return Ok(status);
        }
        if cx.now().mono.since(begun) > SETTLE {
            let message =
                "the change is applied, but cannot be saved on the disk of this node; see its log";
            return Err(Error::internal(message));
        }
        cx.sleep(Duration::from_millis(5), Reason("the layout is being saved")).await;
    }
}

pub(super) fn node_id(text: &str) -> Result<NodeId, Error> {
    let id = NodeId::from_hex(text);
    id.ok_or_else(|| {
        Error::bad(format!("invalid node ID `{text}`: expected 64 hexadecimal digits"))
    })
}

pub(super) fn get_status(view: &View, status: &Status) -> Value {
    let former = status.former_holders();
    let nodes = status.nodes.iter().map(|node| {
        let mut json = node_json(status, node);
        let is_drained = former.contains(&node.id).then(|| status.is_drained(node));
        json["mayBeSwitchedOff"] = json!(is_drained);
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
        "copying": copying_json(&status.copying()),
        "level": {
            "current": status.history.level().0,
            "supported": Level::CURRENT.0,
            "release": status.history.level().release(),
            "waitingFor": status.obstacles.iter().map(|obstacle| json!({
                "node": obstacle.node.to_string(),
                "reason": obstacle.reason,
            })).collect::<Vec<_>>(),
        },
        "nodes": nodes,
        "jobs": status.jobs.iter().map(|job| json!({
            "name": job.job.name(),
            "running": job.due.is_none(),
            "dueInSecs": job.due.map(|due| due.since(status.now.mono).as_secs()),
            "failures": job.failures,
        })).collect::<Vec<_>>(),
    });
    let advice = advice::of_status(&json).into_iter();
    let advice =
        advice.map(|Advice { is_warning, text }| json!({ "isWarning": is_warning, "text": text }));
    json["advice"] = advice.collect();
    json
}

fn node_json(status: &Status, node: &NodeStatus) -> Value {
    let history = &status.history;
    let role = history.role(node.id);
    let space = |space: Space| json!({ "available": space.available, "total": space.total });
    let seen = node.seen.map(|seen| status.now.wall.0.saturating_sub(seen.0) / 1000);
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
        "clockSkewMillis": node.skew,
        "recovering": node.recovering,
        "unconfirmedRows": node.unconfirmed,
        "damagedRows": node.damaged,
        "unwritableDirectories": node.condition.unwritable,
        "failedRequests": node.condition.failed,
        "lacksEncryptionKey": status.lacks_key(node),
        "certificate": node.certificate.as_ref().map(|certificate| json!({
            "name": certificate.name,
            "expiresInSecs": certificate.valid.map(|valid| {
                valid.until.seconds().saturating_sub(status.now.wall.seconds())
            }),
            "warning": certificate
                .needs_attention(status.now.wall)
                .then(|| certificate.sentence(status.now.wall)),
        })),
        "missingBlocks": node.missing.map(|missing| json!({
            "blocks": missing.blocks(),
            "failed": missing.failed,
            "bytes": missing.bytes,
        })),
    })
}

/// The copies that the nodes of the newest layout still lack.
pub(super) fn copying_json(copying: &Copying) -> Value {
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

pub(super) struct Health {
    status: &'static str,
    pub storage: Vec<NodeId>,
    pub up: usize,
    /// Nodes that are up and have a full disk, for data or metadata.
    full: usize,
    /// Directories that cannot be written, on all nodes that are up.
    unwritable: u64,
    /// Requests that have failed lately, on all nodes that are up.
    failed: u64,
    pub partitions: usize,
    /// Partitions with the quorums that the consistency mode requires, in every layout version in force.
    pub quorum: usize,
    /// Those that also have a quorum of nodes with free disk space.
    writable: usize,
    /// Partitions whose nodes are all up.
    pub all: usize,
    /// Blocks that lack a copy.
    pub copying: Copying,
}

impl Health {
    /// Whether everything can be read, and written where disks have space.
    pub fn is_available(&self) -> bool {
        self.partitions > 0 && self.quorum == self.partitions
    }

    /// Whether everything can be written.
    pub fn is_writable(&self) -> bool {
        self.partitions > 0 && self.writable == self.partitions
    }
}

pub(super) fn health(status: &Status, mode: Consistency) -> Health {
    let history = &status.history;
    let mut storage: Vec<NodeId> =
        history.active().flat_map(|layout| history.storage(layout)).collect();
    storage.sort_unstable();
    storage.dedup();
    let reachable: Vec<NodeId> =
        storage.iter().copied().filter(|node| status.is_up(*node)).collect();
    let is_up = |node: &NodeId| reachable.binary_search(node).is_ok();
    // A recovering node accepts writes, while others answer reads for it.
    let recovering = status.nodes.iter().filter(|node| node.recovering).map(|node| node.id);
    let recovering: Vec<NodeId> = recovering.collect();
    let is_whole = |node: &NodeId| is_up(node) && !recovering.contains(node);
    let up = || status.nodes.iter().filter(|node| node.up);
    let full: Vec<NodeId> = up().filter(|node| is_full(node)).map(|node| node.id).collect();
    let partitions = history.current().map_or(0, |layout| layout.partitions());
    let (mut quorum, mut writable, mut all) = (0, 0, 0);
    for partition in 0..partitions {
        let (mut has_quorum, mut has_room, mut has_all) = (true, true, true);
        for layout in history.active() {
            let nodes = history.replicas(layout, partition);
            if nodes.is_empty() {
                // All nodes are lost for good, and the replicas of the next layout have taken over.
                continue;
            }
            let up = nodes.iter().filter(|node| is_up(node)).count();
            let whole = nodes.iter().filter(|node| is_whole(node)).count();
            let needed = mode.quorums(nodes.len(), layout.replicas(partition).len());
            has_quorum &= up >= needed.write && whole >= needed.read;
            let stores = |node: &&NodeId| is_up(node) && !full.contains(node);
            has_room &= nodes.iter().filter(stores).count() >= needed.write;
            has_all &= whole == nodes.len();
        }
        quorum += usize::from(has_quorum);
        writable += usize::from(has_quorum && has_room);
        all += usize::from(has_all);
    }
    let copying = status.copying();
    let full = full.iter().filter(|node| is_up(node)).count();
    let unwritable = up().map(|node| node.condition.unwritable).sum();
    let failed = up().map(|node| node.condition.failed).sum();
    let summary = if partitions == 0 || quorum < partitions {
        "unavailable"
    } else if reachable.len() < storage.len()
        || all < partitions
        || copying.blocks > 0
        || full > 0
        || unwritable > 0
        || failed > 0
    {
        "degraded"
    } else {
        "healthy"
    };
    let (status, up) = (summary, reachable.len());
    Health {
        status,
        storage,
        up,
        full,
        unwritable,
        failed,
        partitions,
        quorum,
        writable,
        all,
        copying,
    }
}

/// Whether the disk for data or metadata is full.
fn is_full(node: &NodeStatus) -> bool {
    [node.disk, node.condition.metadata].into_iter().flatten().any(Space::is_full)
}

pub(super) fn get_health(status: &Status, mode: Consistency) -> Value {
    let health = health(status, mode);
    let mut json = json!({
        "status": health.status,
        "knownNodes": status.nodes.len(),
        "connectedNodes": status.nodes.iter().filter(|node| node.up).count(),
        "storageNodes": health.storage.len(),
        "storageNodesUp": health.up,
        // The former name of `storageNodesUp`.
        "storageNodesOk": health.up,
        "storageNodesFull": health.full,
        "unwritableDirectories": health.unwritable,
        "failedRequests": health.failed,
        "partitions": health.partitions,
        "partitionsQuorum": health.quorum,
        "partitionsWritable": health.writable,
        "partitionsAllOk": health.all,
        "blocksMissing": health.copying.blocks,
        "blocksFailed": health.copying.failed,
        "bytesMissing": health.copying.bytes,
    });
    json["message"] = json!(advice::of_health(&json).text);
    json
}

/// For load balancers: whether requests can be served, and a line that explains it.
pub(super) fn health_line(status: &Status, mode: Consistency) -> (bool, String) {
    let health = health(status, mode);
    let text = format!(
        "Mews is {}: {} of {} partitions have a quorum, {} of {} storage nodes are up, {} are full, {} directories are not writable, {} blocks lack a replica, {} recent requests failed.\n",
        health.status,
        health.quorum,
        health.partitions,
        health.up,
        health.storage.len(),
        health.full,
        health.unwritable,
        health.copying.blocks,
        health.failed,
    );
    (health.is_available(), text)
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
            Bytes(usable), Bytes(free), Bytes(total), Bytes(free / copies)
        ),
        "dataAvail": free / copies,
        "usableCapacity": usable,
    })
}

pub(super) async fn connect(cx: Cx, places: Vec<String>) -> Result<Value, Error> {
    let parsed: Vec<Place> = places.iter().map(|place| place.parse()).collect();
    let contacts = parsed.iter().filter_map(|contact| contact.clone().ok()).collect();
    cx.control(Command::Connect(contacts)).await?;
    let begun = cx.now().mono;
    loop {
        let status = status(cx).await?;
        let waits = parsed.iter().any(|place| is_open(place, &status));
        if !waits || cx.now().mono.since(begun) > MEETING {
            let results = parsed.iter().map(|place| meeting(place, &status));
            return Ok(results.map(connected).collect());
        }
        cx.sleep(Duration::from_millis(50), Reason("nodes are being looked for")).await;
    }
}

/// A parsed contact, or why it is invalid.
type Place = Result<Contact, String>;

fn looked_for<'a>(contact: &Contact, status: &'a Status) -> Option<&'a PlaceStatus> {
    status.places.iter().find(|place| place.contact == *contact)
}

/// Whether the contact has neither been reached nor failed yet.
fn is_open(place: &Place, status: &Status) -> bool {
    let place = place.as_ref().ok().and_then(|contact| looked_for(contact, status));
    place.is_some_and(|place| place.met.is_none() && place.trouble.is_none())
}

/// The node that was reached at a contact, or why none was.
pub(super) fn meeting(place: &Place, status: &Status) -> Result<NodeId, String> {
    let contact = place.clone()?;
    let place = looked_for(&contact, status);
    place.and_then(|place| place.met).ok_or_else(|| {
        let trouble = place.and_then(|place| place.trouble.as_deref());
        let trouble = trouble.unwrap_or("no response yet");
        format!("cannot connect to {contact}: {trouble}. This node keeps retrying")
    })
}

fn connected(result: Result<NodeId, String>) -> Value {
    match result {
        Ok(node) => json!({ "success": true, "error": Value::Null, "node": node.to_string() }),
        Err(error) => json!({ "success": false, "error": error, "node": Value::Null }),
    }
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OneNode {
    pub node: String,
}

pub(super) async fn forget(cx: Cx, one: OneNode) -> Result<Value, Error> {
    cx.control(Command::Forget(node_id(&one.node)?)).await?;
    settled(cx).await?;
    Ok(serve::done())
}
