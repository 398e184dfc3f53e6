//! The state of the cluster in sentences, with advice for the operator: for `mews status`, the console and scripts.
//!
//! They are made from answers of the Admin API, so that `mews` also has them for answers of earlier releases.

mod zones;

use super::{
    api::{
        Advice, CopyingResp, FreeSpaceResp, GetClusterHealthResponse, GetClusterStatusResponse,
        LayoutWait, NodeResp,
    },
    node_names::NodeNames,
    value::{format_duration, shorten_id},
};
use crate::{block::disk::Space, placement::explain::BinarySize};

/// The nodes that a sentence names.
const LISTED_NODES_MAX: usize = 4;

fn note(text: impl Into<String>) -> Advice {
    Advice { is_warning: false, text: text.into() }
}

pub(super) fn warning(text: impl Into<String>) -> Advice {
    Advice { is_warning: true, text: text.into() }
}

/// The storage nodes that lack data or cannot serve it. Answers of earlier releases do not name them.
#[derive(Debug, Default)]
pub struct Outage {
    /// Their names, and the seconds since they were last seen.
    pub down: Vec<(String, Option<u64>)>,
    pub recovering: Vec<String>,
    /// The copies of each object; `None` during a layout change.
    pub copies: Option<u16>,
}

impl Outage {
    fn list_causes(&self) -> Vec<String> {
        let down = self.down.iter().map(|(name, seconds)| match seconds {
            Some(seconds) => format!("{name} is down for {}", format_duration(*seconds)),
            None => format!("{name} is down"),
        });
        down.chain(self.recovering.iter().map(|name| format!("{name} is catching up"))).collect()
    }
}

/// The state of the cluster's data, in a sentence. Failed requests follow it.
pub fn describe_health(health: &GetClusterHealthResponse, outage: &Outage) -> Advice {
    let state = describe_data(health, outage);
    match health.failed_requests {
        0 => state,
        failed => warning(format!("{} {} failed.", state.text, format_requests(failed))),
    }
}

fn format_requests(count: u64) -> String {
    format!("{count} recent request{}", if count == 1 { "" } else { "s" })
}

fn describe_data(health: &GetClusterHealthResponse, outage: &Outage) -> Advice {
    let (all, quorum, complete) =
        (health.partitions, health.partitions_quorum, health.partitions_all_ok);
    let causes = outage.list_causes();
    let nodes = match causes[..] {
        [] => {
            format!("{} of {} storage nodes are up", health.storage_nodes_up, health.storage_nodes)
        }
        _ => join_some(&causes),
    };
    let intact =
        format!("All data can be read and written, and all replicas are available: {nodes}.");
    match health.status.0.as_str() {
        "healthy" => note(intact),
        "degraded" if health.nodes_with_unreadable_data > 0 => {
            warning(format!("Some objects cannot be read; {nodes}."))
        }
        "degraded" if health.storage_nodes_full > 0 => warning(format!(
            "{}, but {} of {} storage nodes reject writes: {}.",
            if health.partitions_writable < all {
                "All data can be read"
            } else {
                "All data can be read and written"
            },
            health.storage_nodes_full,
            health.storage_nodes,
            if health.unwritable_directories > 0 {
                "their disks are full, read-only or failing"
            } else {
                "their disks are full. Free space or add capacity"
            }
        )),
        "degraded" if health.unwritable_directories > 0 => warning(format!(
            "{} directories of storage nodes are not writable: their disks are read-only or failing.",
            health.unwritable_directories
        )),
        "degraded" if complete == all && health.blocks_failed > 0 => warning(format!(
            "{} copies of blocks could not be fetched from any node, so their objects may be unreadable. See `mews block list-errors --node '*'`.",
            health.blocks_failed
        )),
        "degraded" if complete == all && health.nodes_with_problems > 0 => warning(format!(
            "Requests are served, but attention is needed at {} of the nodes; {nodes}.",
            health.nodes_with_problems
        )),
        "degraded"
            if complete == all && health.blocks_missing == 0 && health.nodes_catching_up > 0 =>
        {
            note(format!(
                "All data can be read and written, and a check for missed writes is under way at {} of the nodes: {nodes}.",
                health.nodes_catching_up
            ))
        }
        "degraded" if complete == all && health.blocks_missing == 0 => warning(intact),
        "degraded" if complete == all => warning(format!(
            "All data can be read and written, but {} blocks (about {}) lack a replica and are being fetched.",
            health.blocks_missing,
            BinarySize(health.bytes_missing)
        )),
        "degraded" => {
            let copies = match (outage.copies, causes.len()) {
                (Some(copies @ 2..), 1) if complete == 0 => {
                    format!("with {} of {copies} copies", copies - 1)
                }
                (Some(copies @ 2..), 1) => format!("some with {} of {copies} copies", copies - 1),
                (Some(_) | None, _) => "but copies are missing".to_owned(),
            };
            warning(format!("All data can be read and written, {copies}: {nodes}."))
        }
        _ if all == 0 => warning("The cluster cannot store data yet."),
        _ => warning(format!(
            "{} % of the data has no quorum and is unavailable: {nodes}. {}",
            (all.saturating_sub(quorum) * 100).div_ceil(all),
            if health.storage_nodes_up < health.storage_nodes {
                "Start or reconnect the missing nodes. If too many are permanently lost, run `mews layout recover`."
            } else {
                "See `mews worker info sync` for the progress."
            }
        )),
    }
}

/// The layout, the nodes and the jobs.
pub fn describe_status(status: &GetClusterStatusResponse) -> Vec<Advice> {
    let nodes = status.nodes.iter().flat_map(describe_node);
    let failing = status.jobs.iter().filter(|job| job.failures > 0);
    let failing = failing.map(|job| {
        warning(format!(
            "The job {} failed {} times in a row; see `mews worker list`.",
            job.name, job.failures
        ))
    });
    let stalled = status.jobs.iter().filter_map(|job| {
        let reason = job.stall.as_ref()?;
        Some(warning(format!("The job {} makes no progress: {reason}.", job.name)))
    });
    let all = describe_layout(status)
        .into_iter()
        .chain(zones::describe_zones(status))
        .chain(describe_upgrade(status))
        .chain(nodes);
    let all = all.chain(describe_certificates(status)).chain(failing).chain(stalled);
    let problems = status.problems.iter().map(|it| warning(it.text()));
    let all = all.chain(problems);
    let names = NodeNames::from_answer(status);
    all.map(|advice| Advice { text: names.replace_ids(&advice.text), ..advice }).collect()
}

/// An unfinished upgrade, and the nodes that are refused because of their release.
fn describe_upgrade(status: &GetClusterStatusResponse) -> Vec<Advice> {
    let refused = status.nodes.iter().filter_map(|node| Some((&node.id, node.refusal.as_ref()?)));
    let refusals = refused.clone().map(|(_, reason)| format!("Refused: {reason}."));
    let release = &status.level.release;
    let waiting = status.level.waiting_for.iter();
    let waiting = waiting.filter(|each| refused.clone().all(|(id, _)| *id != each.node));
    let waiting = waiting.map(|each| {
        note(format!("Only the features of {release} are available: {}.", each.reason))
    });
    refusals.map(warning).chain(waiting).collect()
}

/// TLS certificates that expire soon. Nodes with the same certificate share a line.
fn describe_certificates(status: &GetClusterStatusResponse) -> Vec<Advice> {
    let mut warnings: Vec<(&str, Vec<String>)> = Vec::new();
    for node in &status.nodes {
        let Some(warning) = node.certificate.as_ref().and_then(|it| it.warning.as_deref()) else {
            continue;
        };
        match warnings.iter_mut().find(|(other, _)| *other == warning) {
            Some((_, nodes)) => nodes.push(shorten_id(&node.id)),
            None => warnings.push((warning, vec![shorten_id(&node.id)])),
        }
    }
    let line =
        |(text, nodes): (&str, Vec<String>)| warning(format!("{}: {text}", nodes.join(", ")));
    warnings.into_iter().map(line).collect()
}

fn describe_layout(status: &GetClusterStatusResponse) -> Vec<Advice> {
    let mut all = match status.layout_version {
        0 => vec![note(
            "No layout exists. Assign roles with `mews layout assign`, then run `mews layout apply`.",
        )],
        version => vec![note(format!("Layout version {version}."))],
    };
    all.extend(describe_staged(status));
    let mut steps = describe_waiting(&status.waiting_for);
    if let Some(first) = steps.first_mut() {
        *first = format!("Layout change in progress. {first}");
        all.extend(steps.into_iter().map(note));
        let dead = list_dead_blockers(status);
        if !dead.is_empty() {
            all.push(warning(format!(
                "The layout change is waiting for nodes that are down: {}. Start them. If they are permanently lost, run `mews layout skip-dead-nodes`.",
                dead.join(", ")
            )));
        }
    }
    all.extend(describe_copying(&status.copying).into_iter().map(note));
    match status.consistency_mode.0.as_str() {
        "" | "consistent" => {}
        "degraded" => {
            all.push(warning("consistency_mode = \"degraded\": reads may return stale data."));
        }
        mode => {
            all.push(warning(format!("consistency_mode = \"{mode}\": recent writes may be lost.")));
        }
    }
    all
}

fn describe_staged(status: &GetClusterStatusResponse) -> Option<Advice> {
    let staged = status.staged.as_ref()?;
    let nodes: Vec<String> = staged.nodes.iter().map(|id| shorten_id(id)).collect();
    let roles = (!nodes.is_empty()).then(|| format!("roles of {}", join_some(&nodes)));
    let parameters = staged.copies.map(|copies| match status.copies {
        Some(present) if present == copies => "parameters".to_owned(),
        Some(_) | None => format!("replication factor {copies}"),
    });
    let changes: Vec<String> = roles.into_iter().chain(parameters).collect();
    Some(warning(format!(
        "Staged layout changes have no effect yet: {}. Check them with `mews layout plan`, then run `mews layout apply`.",
        changes.join("; ")
    )))
}

/// Joins the first few items, so that a large cluster still fits into a line.
fn join_some(items: &[String]) -> String {
    match items.split_at_checked(LISTED_NODES_MAX) {
        Some((first, rest @ [_, ..])) => format!("{}, and {} more", first.join(", "), rest.len()),
        Some(_) | None => items.join(", "),
    }
}

/// The steps that a layout change waits for.
pub fn describe_waiting(steps: &[LayoutWait]) -> Vec<String> {
    let line = |waiting: &LayoutWait| {
        let nodes: Vec<String> = waiting.nodes.iter().map(|id| shorten_id(id)).collect();
        let step = match waiting.step.0.as_str() {
            "ack" => "to finish earlier requests",
            "sync" if nodes.len() == 1 => "to fetch its data",
            "sync" => "to fetch their data",
            _ => "to switch reads to it",
        };
        format!("Version {} waits for {} {step}.", waiting.version, nodes.join(", "))
    };
    steps.iter().map(line).collect()
}

/// Disconnected nodes that the layout waits for.
fn list_dead_blockers(status: &GetClusterStatusResponse) -> Vec<String> {
    let waiting = status.waiting_for.iter().flat_map(|step| &step.nodes);
    let waits = |node: &&NodeResp| waiting.clone().any(|waiting| *waiting == node.id);
    let down = status.nodes.iter().filter(|node| !node.is_up);
    down.filter(waits).map(|node| shorten_id(&node.id)).collect()
}

/// The blocks that the newest layout's nodes still lack; empty if there are none.
pub fn describe_copying(copying: &CopyingResp) -> Vec<String> {
    let mut lines = Vec::new();
    if copying.blocks > 0 {
        lines.push(format!(
            "{} blocks remain to be copied (about {}).",
            copying.blocks,
            BinarySize(copying.bytes)
        ));
    }
    if copying.failed > 0 {
        lines.push(format!(
            "{} of them failed on all nodes and will be retried. See `mews block list-errors --node '*'`.",
            copying.failed
        ));
    }
    let unknown: Vec<String> = copying.unknown.iter().map(|id| shorten_id(id)).collect();
    if !unknown.is_empty() {
        lines.push(format!("The missing blocks of {} are not known yet.", unknown.join(", ")));
    }
    lines
}

fn describe_node(node: &NodeResp) -> Vec<Advice> {
    let (name, mut all) = (shorten_id(&node.id), Vec::new());
    if node.recovering {
        all.push(note(format!(
            "{name} is fetching missing rows; meanwhile, other replicas serve them."
        )));
    }
    let damaged = node.damaged_rows;
    if damaged > 0 {
        all.push(warning(format!(
            "{name} has {damaged} damaged rows without a replica; their objects are unreadable. Find them in its log. Upload them again or restore a snapshot, then run `mews repair tables --node {name}`."
        )));
    }
    all.extend(describe_keys(node).map(warning));
    all.extend(describe_blocks(node));
    if node.lag_bytes > missing_bytes(node) {
        all.push(warning(format!(
            "{name} has missed about {} of writes.",
            BinarySize(node.lag_bytes)
        )));
    }
    let skew = node.clock_skew_millis.unwrap_or(0);
    if skew.abs() > 3000 {
        all.push(warning(format!(
            "The clock of {name} is {} {} the clock of this node. Synchronise both, for example with NTP.",
            format_duration(skew.unsigned_abs() / 1000),
            if skew > 0 { "ahead of" } else { "behind" },
        )));
    }
    all
}

/// Encryption keys that a node lacks, or that would leave with it.
fn describe_keys(node: &NodeResp) -> Option<String> {
    let name = shorten_id(&node.id);
    let join = |ids: &[String]| (!ids.is_empty()).then(|| ids.join(", "));
    if let Some(keys) = join(&node.encryption_keys.only_here) {
        Some(format!(
            "Only {name} has the key {keys}, which encrypted objects may need. Before you shut it down, add its key to encryption_key on the other nodes; it may be in meta/encryption_key."
        ))
    } else if let Some(keys) = join(&node.encryption_keys.missing) {
        Some(format!(
            "{name} cannot read encrypted objects that need the key {keys}. Add it to encryption_key; `mews encryption status` shows which nodes have it."
        ))
    } else {
        node.lacks_encryption_key.then(|| format!(
            "{name} cannot read objects that other nodes encrypt. Set the same encryption_key on all nodes; the first node may have it in meta/encryption_key."
        ))
    }
}

/// The state of a node's blocks: how many it lacks, and whether other nodes still need its own.
fn describe_blocks(node: &NodeResp) -> Vec<Advice> {
    let name = shorten_id(&node.id);
    let is_down = !node.is_up;
    match node.may_be_switched_off {
        // Unconfirmed rows have their own warning.
        Some(false) if node.unconfirmed_rows > 0 => Vec::new(),
        Some(false) if !is_down && !node.encryption_keys.only_here.is_empty() => Vec::new(),
        Some(true) if is_down => Vec::new(),
        Some(false) if is_down => vec![warning(format!(
            "{name} is down and may hold data that is not replicated yet. Start it, unless it is permanently lost."
        ))],
        Some(true) => vec![note(format!("{name} is drained and can be shut down."))],
        Some(false) => {
            vec![warning(format!("{name} is draining. Do not shut it down yet."))]
        }
        None if node.is_up => {
            let lacking = node.missing_blocks.as_ref().map_or(0, |missing| missing.blocks);
            let fetching = (lacking > 0).then(|| {
                warning(format!(
                    "{name} is fetching {lacking} missing blocks (about {}) from other nodes.{}",
                    BinarySize(missing_bytes(node)),
                    describe_catch_up(node).unwrap_or_default(),
                ))
            });
            fetching.into_iter().chain(describe_disks(node)).collect()
        }
        None => describe_absence(node),
    }
}

fn describe_catch_up(node: &NodeResp) -> Option<String> {
    let seconds = node.catch_up_secs.filter(|seconds| *seconds > 0)?;
    let time = format_duration(seconds);
    let rate = crate::rate::format_rounded(missing_bytes(node) / seconds);
    Some(format!(" That takes about {time} at {rate}."))
}

/// A storage node that has been down for days. The others keep the tombstones that it lacks.
fn describe_absence(node: &NodeResp) -> Vec<Advice> {
    let (name, days) = (shorten_id(&node.id), node.last_seen_secs_ago.unwrap_or(0) / (24 * 3600));
    if !is_storage(node) || days == 0 {
        return Vec::new();
    }
    vec![warning(format!(
        "{name} has been down for more than {days} d. Until it is back, records of deleted objects take space on the other nodes. If it is permanently lost, replace it with `mews node replace {name} NEW`."
    ))]
}

/// Disk problems of a connected node that prevent it from storing data or serving clients.
fn describe_disks(node: &NodeResp) -> Vec<Advice> {
    let (name, mut all) = (shorten_id(&node.id), Vec::new());
    let unwritable = node.unwritable_directories;
    if is_storage(node) {
        for (disk, space) in
            [("data", &node.data_partition), ("metadata", &node.metadata_partition)]
        {
            let Some(FreeSpaceResp { available, total }) = *space else { continue };
            // Only the reserve is left. An unwritable directory counts as full too.
            let is_full = Space { total, available }.usable_bytes(None) == 0;
            if is_full && !(unwritable > 0 && available == 0) {
                all.push(warning(format!(
                    "The {disk} disk of {name} is full and rejects writes. Free space or add capacity."
                )));
            }
        }
    }
    if unwritable > 0 {
        all.push(warning(format!(
            "{unwritable} directories of {name} are not writable: the disk is read-only or failing. See the log of {name}."
        )));
    }
    let failed = node.failed_requests;
    if failed > 0 {
        all.push(warning(format!("{} to {name} failed. See its log.", format_requests(failed))));
    }
    all
}

fn is_storage(node: &NodeResp) -> bool {
    node.role.as_ref().is_some_and(|role| role.capacity.is_some())
}

fn missing_bytes(node: &NodeResp) -> u64 {
    node.missing_blocks.as_ref().map_or(0, |missing| missing.bytes)
}
