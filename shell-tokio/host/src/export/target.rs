//! Refuses a target in which an export of the past would do harm.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use mews_backup::Folder;
use mews_core::{
    admin_api::api::BucketRecord,
    daemon::export::{args::ExportArgs, moment::would_fill_disk},
    size::BinarySize,
};

use super::{nodes::StoppedNodes, source::ExportSource};
use crate::disk::read_space;

/// Fails if the target shares a disk with the blocks, and the export would fill it.
pub(super) fn check_room(
    args: &ExportArgs,
    nodes: &StoppedNodes,
    source: &ExportSource<'_>,
) -> Result<(), String> {
    let failed = |error| format!("{}: {error}", args.target);
    let target = std::path::absolute(&args.target).map_err(failed)?;
    let find_device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
    let Some(device) = target.ancestors().find_map(find_device) else { return Ok(()) };
    let shared = nodes.data_dirs.iter().find(|dir| find_device(Path::new(dir)) == Some(device));
    let Some(dir) = shared else { return Ok(()) };
    let is_selected = |bucket: &BucketRecord| {
        let is_named = |name: &String| bucket.id == *name || bucket.global_aliases.contains(name);
        args.bucket.is_empty() || args.bucket.iter().any(is_named)
    };
    let buckets = source.describe_buckets()?.into_iter().filter(is_selected);
    let bytes = buckets.map(|bucket| source.count_bytes(&bucket)).sum();
    let (space, stat) = read_space(Path::new(dir)).map_err(failed)?;
    let used = stat.f_blocks.saturating_sub(stat.f_bfree).saturating_mul(stat.f_frsize);
    if !would_fill_disk(used, space.available, bytes) {
        return Ok(());
    }
    Err(format!(
        "the export has {}, and would fill the disk of {dir} so far that the node deletes the data \
         of its snapshots; choose a folder on another disk, or export less with --prefix",
        BinarySize(bytes)
    ))
}

/// Fails unless the folder is new, or has only this snapshot. Later writes in it would win over
/// those of the snapshot.
pub(super) fn check_earlier_runs(target: &str, time: &str, folder: &Folder) -> Result<(), String> {
    let runs = folder.list_runs().map_err(|error| error.to_string())?;
    let Some(last) = runs.last() else { return Ok(()) };
    if folder.read_run(*last).map_err(|error| error.to_string())?.started == time {
        return Ok(());
    }
    Err(format!("{target} has an export of another time; choose a new folder"))
}
