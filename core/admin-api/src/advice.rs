//! The state of the cluster in sentences: for `mews status`, the console and scripts. A warning is a
//! [problem](mews_cluster::problem), and is not worded here.
//!
//! The sentences are made from answers of the Admin API, so that `mews` also has them for answers of earlier releases.

mod zones;

use mews_cluster::{placement::explain::BinarySize, problem::join_some};

use crate::{
    api::{
        Advice, CopyingResp, GetClusterHealthResponse, GetClusterStatusResponse, HealthStatus,
        LayoutWait, NodeResp, WaitingStep,
    },
    node_names::NodeNames,
    value::{format_duration, shorten_id},
};

fn note(text: impl Into<String>) -> Advice {
    Advice { is_warning: false, text: text.into() }
}

fn warning(text: impl Into<String>) -> Advice {
    Advice { is_warning: true, text: text.into() }
}

/// The storage nodes that lack data or cannot serve it. Answers of earlier releases do not name them.
#[derive(Debug, Default)]
pub struct Outage {
    /// Their names, and the seconds since they were last seen.
    pub down: Vec<(String, Option<u64>)>,
    pub recovering: Vec<String>,
    /// They are running, but on another side of a fork, or on two machines.
    pub refused: Vec<String>,
    /// A clause for each disk that is full or faulty.
    pub disks: Vec<String>,
    pub is_forked: bool,
    /// Reads of recent writes wait for a faulty metadata disk.
    pub has_stalled_reads: bool,
    /// The copies of each object; `None` during a layout change.
    pub copies: Option<u16>,
    /// See [`Availability::complete_copies`](mews_cluster::node::copies::Availability::complete_copies).
    pub complete_copies: (usize, usize),
}

impl Outage {
    fn list_causes(&self) -> Vec<String> {
        let down = self.down.iter().map(|(name, seconds)| match seconds {
            Some(seconds) => format!("{name} is down for {}", format_duration(*seconds)),
            None => format!("{name} is down"),
        });
        let down = down.chain(self.refused.iter().map(|name| format!("{name} is refused")));
        let down = down.chain(self.disks.iter().cloned());
        down.chain(self.recovering.iter().map(|name| format!("{name} is catching up"))).collect()
    }
}

/// The state of the cluster's data, in a sentence. Failed requests follow it.
pub fn describe_health(health: &GetClusterHealthResponse, outage: &Outage) -> Advice {
    let mut state = describe_data(health, outage);
    if outage.is_forked {
        state = warning(format!("The cluster has forked. On this side: {}", state.text));
    }
    match health.failed_requests {
        0 => state,
        failed => warning(format!("{} {} failed.", state.text, format_requests(failed))),
    }
}

fn format_requests(count: u64) -> String {
    format!("{count} recent request{}", if count == 1 { "" } else { "s" })
}

fn describe_data(health: &GetClusterHealthResponse, outage: &Outage) -> Advice {
    let all = health.partitions;
    let quorum = health.partitions_quorum;
    let complete = health.partitions_all_ok;
    let causes = outage.list_causes();
    let nodes = match causes[..] {
        [] => {
            format!("{} of {} storage nodes are up", health.storage_nodes_up, health.storage_nodes)
        }
        _ => join_some(&causes),
    };
    let intact =
        format!("All data can be read and written, and all replicas are available: {nodes}.");
    match health.status {
        HealthStatus::Healthy => note(intact),
        HealthStatus::Degraded if health.nodes_with_unreadable_data > 0 => {
            warning(format!("Some objects cannot be read; {nodes}."))
        }
        HealthStatus::Degraded if health.partitions_lacking_blocks > 0 => warning(format!(
            "Some objects may be unreadable, because no reachable node is known to have all their \
             blocks: {nodes}."
        )),
        HealthStatus::Degraded if outage.has_stalled_reads => warning(format!(
            "Some data cannot be written, and recent objects may be unreadable: {nodes}."
        )),
        HealthStatus::Degraded if health.unwritable_directories > 0 && !outage.disks.is_empty() => {
            warning(match health.partitions_writable < all {
                true => format!("Some data cannot be written: {nodes}."),
                false => format!("Requests are served, but {nodes}."),
            })
        }
        HealthStatus::Degraded if health.storage_nodes_full > 0 => warning(format!(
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
        HealthStatus::Degraded if health.unwritable_directories > 0 => warning(format!(
            "{} directories of storage nodes are not writable: their disks are read-only or \
             failing.",
            health.unwritable_directories
        )),
        HealthStatus::Degraded if complete == all && health.blocks_failed > 0 => warning(format!(
            "{} copies of blocks could not be fetched from any node, so their objects may be \
             unreadable. See `mews lost`.",
            health.blocks_failed
        )),
        HealthStatus::Degraded if complete == all && health.nodes_with_problems > 0 => {
            warning(format!(
                "Requests are served, but attention is needed at {} of the nodes; {nodes}.",
                health.nodes_with_problems
            ))
        }
        HealthStatus::Degraded
            if complete == all && health.blocks_missing == 0 && health.nodes_catching_up > 0 =>
        {
            note(format!(
                "All data can be read and written, and a check for missed writes is under way at \
                 {} of the nodes: {nodes}.",
                health.nodes_catching_up
            ))
        }
        HealthStatus::Degraded if complete == all && health.blocks_missing == 0 => warning(intact),
        HealthStatus::Degraded if complete == all => warning(format!(
            "All data can be read and written, but {} blocks (about {}) lack a replica and are \
             being fetched.",
            health.blocks_missing,
            BinarySize(health.bytes_missing)
        )),
        HealthStatus::Degraded => {
            let copies = match (outage.copies.map(usize::from), outage.complete_copies) {
                (Some(all), (least @ 1.., most)) if least < all => {
                    let some = if least == most { "" } else { "some " };
                    format!("{some}with {least} of {all} copies")
                }
                (Some(_) | None, _) => "but copies are missing".to_owned(),
            };
            warning(format!("All data can be read and written, {copies}: {nodes}."))
        }
        HealthStatus::Unavailable | HealthStatus::Other(_) if all == 0 => {
            warning("The cluster cannot store data yet.")
        }
        HealthStatus::Unavailable | HealthStatus::Other(_) => warning(format!(
            "{} % of the data has no quorum and is unavailable: {nodes}.",
            (all.saturating_sub(quorum) * 100).div_ceil(all),
        )),
    }
}

/// Notes about the layout and the nodes, then each problem as a warning.
pub fn describe_status(status: &GetClusterStatusResponse) -> Vec<Advice> {
    let notes = describe_layout(status)
        .into_iter()
        .chain(zones::describe_zones(status))
        .chain(describe_upgrade(status))
        .chain(status.nodes.iter().flat_map(describe_node));
    let names = NodeNames::from_answer(status);
    let notes = notes.map(|advice| note(names.replace_ids(&advice.text)));
    notes.chain(status.problems.iter().map(|problem| warning(problem.text()))).collect()
}

/// The nodes that an upgrade waits for. A refused one is a problem instead.
fn describe_upgrade(status: &GetClusterStatusResponse) -> Vec<Advice> {
    let is_refused = |id: &str| status.nodes.iter().any(|it| it.id == id && it.refusal.is_some());
    let release = &status.level.release;
    let waiting = status.level.waiting_for.iter().filter(|each| !is_refused(&each.node));
    waiting
        .map(|each| note(format!("Only the features of {release} are available: {}.", each.reason)))
        .collect()
}

fn describe_layout(status: &GetClusterStatusResponse) -> Vec<Advice> {
    let version = status.layout_version;
    let version = (version > 0).then(|| format!("Layout version {version}."));
    let mut steps = describe_waiting(&status.waiting_for);
    if let Some(first) = steps.first_mut() {
        *first = format!("Layout change in progress. {first}");
    }
    version.into_iter().chain(steps).chain(describe_copying(&status.copying)).map(note).collect()
}

/// The steps that a layout change waits for.
pub fn describe_waiting(steps: &[LayoutWait]) -> Vec<String> {
    let line = |waiting: &LayoutWait| {
        let nodes: Vec<String> = waiting.nodes.iter().map(|id| shorten_id(id)).collect();
        let step = match waiting.step {
            WaitingStep::Ack => "to finish earlier requests",
            WaitingStep::Sync if nodes.len() == 1 => "to fetch its data",
            WaitingStep::Sync => "to fetch their data",
            WaitingStep::SyncAck | WaitingStep::Other(_) => "to switch reads to it",
        };
        format!("Version {} waits for {} {step}.", waiting.version, nodes.join(", "))
    };
    steps.iter().map(line).collect()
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
            "{} of them failed on all nodes and will be retried. See `mews block list-errors \
             --node '*'`.",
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
    let name = shorten_id(&node.id);
    let recovering = node
        .recovering
        .then(|| format!("{name} is fetching missing rows; meanwhile, other replicas serve them."));
    let drained = (node.is_up && node.may_be_switched_off == Some(true))
        .then(|| format!("{name} is drained and can be shut down."));
    recovering.into_iter().chain(drained).map(note).collect()
}
