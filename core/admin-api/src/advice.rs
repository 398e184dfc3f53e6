//! The details of the status in sentences: for `mews status --verbose` and the console. A warning
//! is a [problem](mews_cluster::problem), and is not worded here. Nor is the health, which only the
//! daemon judges.

mod zones;

use mews_base::size::BinarySize;

use crate::{
    api::{Advice, CopyingResp, GetClusterStatusResponse, LayoutWait, NodeResp, WaitingStep},
    node_names::NodeNames,
    value::{format_time, shorten_id},
};

fn note(text: impl Into<String>) -> Advice {
    Advice { is_warning: false, text: text.into() }
}

fn warning(text: impl Into<String>) -> Advice {
    Advice { is_warning: true, text: text.into() }
}

/// Notes about the layout and the nodes, then each problem as a warning.
pub fn describe_status(status: &GetClusterStatusResponse) -> Vec<Advice> {
    let notes = describe_layout(status)
        .into_iter()
        .chain(zones::describe_zones(status))
        .chain(describe_upgrade(status))
        .chain(status.nodes.iter().flat_map(|node| describe_node(status, node)));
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
        format!("Version {} is waiting for {} {step}.", waiting.version, nodes.join(", "))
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
        lines.push(format!(
            "It is not yet known how many blocks are missing on {}.",
            unknown.join(", ")
        ));
    }
    lines
}

/// The risk of freeing unclaimed data after a loss of nodes. `lost` has the IDs of the nodes that
/// are still remembered.
pub fn warn_of_lost_nodes(names: &NodeNames, lost: &[String]) -> String {
    let names: Vec<String> = lost.iter().map(|id| names.get(id)).collect();
    let subject = if names.is_empty() {
        "Nodes were declared lost in the past".to_owned()
    } else {
        format!(
            "These nodes have left without being drained, or were declared lost: {}",
            names.join(", ")
        )
    };
    format!("{subject}. If one of their disks turns up, its objects may need the unclaimed data.")
}

/// For a drained node whose deleted data no other node has.
pub fn advise_on_undo(status: &GetClusterStatusResponse, node: &NodeResp) -> String {
    let until = status.undo.as_ref().and_then(|undo| undo.former_holders.get(&node.id));
    until.map_or_default(|until| {
        format!(
            " Its disk serves the undo until {}: without it, you cannot undo the deletions and \
             overwrites from before its removal.",
            format_time(until)
        )
    })
}

/// For a drained node that was declared lost, and so has erased nothing.
pub fn advise_wiping(status: &GetClusterStatusResponse, node: &NodeResp) -> &'static str {
    if status.lost_nodes.iter().flatten().any(|id| *id == node.id) {
        " It still holds its old data: wipe its disks once `mews lost` finds nothing."
    } else {
        ""
    }
}

fn describe_node(status: &GetClusterStatusResponse, node: &NodeResp) -> Vec<Advice> {
    let name = shorten_id(&node.id);
    let recovering = node
        .recovering
        .then(|| format!("{name} is fetching missing rows; meanwhile, other replicas serve them."));
    let drained = (node.is_up && node.may_be_switched_off == Some(true)).then(|| {
        let undo = advise_on_undo(status, node);
        format!("{name} is drained and can be shut down.{undo}{}", advise_wiping(status, node))
    });
    recovering.into_iter().chain(drained).map(note).collect()
}
