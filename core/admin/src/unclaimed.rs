//! What the operator reads about unclaimed data, and the step that frees it.

use mews_admin_api::{
    advice::warn_of_lost_nodes,
    api::{RepairRequest, RepairType},
    call::Call,
    node_names::NodeNames,
};
use mews_cluster::node::status::Status;
use mews_job::repair::{Repair, unclaimed::SearchRow};

use crate::remedy::{NodeRequest, Operation, Plan};

/// Follows a discard, which leaves data without rows.
pub(crate) const DISCARD_ADVICE: &str = "Their data may stay on the disks. To free it, run `mews \
     repair uploads`, `mews repair versions` and `mews repair block-refs`, each with `--node '*'`.";

/// Includes the former holders that are forgotten. `None` if there never was a loss.
pub(crate) fn list_lost_nodes(status: &Status) -> Option<Vec<String>> {
    if status.find_last_loss_version() == 0 {
        return None;
    }
    let lost = status.lineage.list_left_out().into_iter().chain(status.list_forgotten_holders());
    Some(lost.map(|node| node.to_string()).collect())
}

pub(crate) fn describe_search(repair: Repair, search: &SearchRow) -> String {
    let SearchRow { kept, freed, files, .. } = search;
    let items = if repair == Repair::BlockRefs { "references" } else { repair.name() };
    let mut text = format!("Unclaimed {items}: {freed} freed, {kept} kept.");
    let files_kept = files.orphans.saturating_sub(files.deleted);
    if repair == Repair::BlockRefs {
        text += &format!(" Unclaimed files: {} deleted, {files_kept} kept.", files.deleted);
    }
    if search.is_partial {
        text += " The repair could not check everything; the log of the node says why.";
    }
    if !search.may_free() {
        text += " The repair has only counted; with --yes, it frees this data.";
    } else if files.orphans > files.expired {
        text += " A file can be deleted only after a week in quarantine.";
    }
    text
}

pub(crate) fn plan_freeing(status: &Status) -> Plan {
    let mut lines = vec![
        "The storage nodes run the repairs uploads, versions and block-refs. These delete data \
         that no object claims, such as the remains of crashes and of discarded objects."
            .to_owned(),
        "If you still want to restore a snapshot of the metadata, do that first.".to_owned(),
    ];
    let lost = list_lost_nodes(status);
    lines.extend(lost.iter().map(|lost| warn_of_lost_nodes(&NodeNames::from_status(status), lost)));
    let mut operations = Vec::new();
    for node in status.list_storage_nodes() {
        for repair in RepairType::FREEING {
            let body = RepairRequest { free_unclaimed: Some(true), ..RepairRequest::start(repair) };
            let request = NodeRequest::new(node, Call::LaunchRepairOperation, body);
            operations.push(Operation::Call(request));
        }
    }
    let result =
        "The repairs have begun. `mews worker info repair` shows what they free.".to_owned();
    Plan { lines, loses_data: lost.is_some(), operations, result, ..Plan::default() }
}
