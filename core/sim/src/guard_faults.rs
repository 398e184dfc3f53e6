//! Planted faults that forge the answer on which a guard against a deletion relies. Each matches
//! only the guard's own read, so the loss shows that the guard was needed.

use mews_core::{
    effect::{Completion, Effect, PeerEffect, PeerError},
    job::Job,
    store::{
        Answer, Read, Table,
        filter::{FilteredPage, RowFilter},
    },
    table::key,
};

use crate::fault::PlantedFault;

/// The forged completion of an effect of the named task, on any node, if the fault requires one.
pub(crate) fn forge_answer(fault: PlantedFault, task: &str, effect: &Effect) -> Option<Completion> {
    let Effect::At(_, effect) = effect else { return None };
    if fault == PlantedFault::DeniedBlock
        && task == "admin"
        && matches!(effect, PeerEffect::LoadBlock { .. })
    {
        return Some(Completion::Loaded(Err(PeerError::Missing)));
    }
    let PeerEffect::Read(read) = effect else { return None };
    if fault == PlantedFault::KeptOldDrops
        && task == Job::Sync.name()
        && matches!(read, Read::Scan { table: Table::Queue | Table::Intent | Table::BlockRef, .. })
    {
        return Some(Completion::Read(Ok(Answer::Rows(Vec::new()))));
    }
    if task != Job::Queue.name() {
        return None;
    }
    let answer = match (fault, read) {
        (PlantedFault::HiddenTwinVersion, Read::Filter(query))
            if matches!(query.filter, RowFilter::Naming(_)) =>
        {
            Answer::Filtered(FilteredPage::default())
        }
        (PlantedFault::HiddenUsedPart, Read::Filter(query)) if query.table == Table::Manifest => {
            Answer::Filtered(FilteredPage::default())
        }
        (PlantedFault::HiddenCompletion, Read::Scan { table: Table::Manifest, from, .. })
            if is_first_manifest_page(from) =>
        {
            Answer::Rows(Vec::new())
        }
        _ => return None,
    };
    Some(Completion::Read(Ok(answer)))
}

/// The check for a completion scans from this key. The other scans of a manifest begin at the
/// upload's ID.
fn is_first_manifest_page(row_key: &[u8]) -> bool {
    let upload = key::position_of(row_key).zip(key::data_of(row_key));
    upload.is_some_and(|(position, upload)| row_key == key::manifest(position, upload, 0))
}
