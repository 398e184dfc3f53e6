//! Keeps a repeated restore with an age, such as `--at 2d`, at the run with which it began.
//!
//! A day later, the same age selects a later run. After ransomware, that run may have the encrypted
//! objects, and the restore would write them over those that it has just brought back.

use mews_admin_api::call;
use mews_backup::Folder;
use mews_base::{date, time::Timestamp};
use mews_cluster::problem::code;
use mews_daemon::moment::{Moment, parse_moment};
use mews_domain::bucket::mark;

use super::{
    args::RestoreArgs,
    run::{advise_runs, find_run_before},
};
use crate::{
    admin::Client,
    failure::Failure,
    transfer::{
        model::{
            cluster::{ClusterBucket, ClusterInventory},
            exclusion::{BucketName, Exclusions},
            inventory::SourceBucket,
            scope::RestoreScope,
        },
        plan::pairing::find_restored_bucket,
    },
};

/// Fails unless the age in `--at` has also selected this `run` when the unfinished restores of
/// these buckets began. `buckets` are those that the command restores into the cluster `target`.
pub fn check_age(
    client: &Client,
    (folder, run): (&Folder, u64),
    (buckets, target): (&[SourceBucket], &ClusterInventory),
    args: &RestoreArgs,
) -> Result<(), Failure> {
    let Some(Ok(Moment::Ago(age))) = args.at.as_deref().map(parse_moment) else { return Ok(()) };
    let unfinished = list_unfinished(buckets, target, args);
    if unfinished.is_empty() {
        return Ok(());
    }
    let start = fetch_start(client, &unfinished)?;
    let advice = match start.and_then(|start| find_run_before(folder, start.before(age))) {
        Some(earlier) if earlier == run => return Ok(()),
        Some(earlier) => format!(
            "this age selects another run than when it began. To continue it: {}",
            args.format_command(earlier)
        ),
        None => format!(
            "this age may select another run than when it began. Name the run by its number. {}",
            advise_runs(&args.dir)
        ),
    };
    Err(Failure::Failed(format!("an earlier restore has not finished, and {advice}")))
}

/// The selected buckets of the cluster that a restore with `--at` has not finished.
fn list_unfinished<'a>(
    buckets: &[SourceBucket],
    target: &'a ClusterInventory,
    args: &RestoreArgs,
) -> Vec<&'a ClusterBucket> {
    let mut selected: Vec<&ClusterBucket> = if args.bucket.is_empty() && args.to.is_none() {
        // The later run may lack the unfinished bucket, and would still damage the finished ones.
        let exclude = Exclusions::new(&args.exclude);
        let is_selected = |bucket: &&ClusterBucket| {
            let names = bucket.aliases.iter().map(|alias| BucketName::from_alias(alias));
            !exclude.excludes_bucket(&bucket.id, &Vec::from_iter(names))
        };
        target.buckets.iter().filter(is_selected).collect()
    } else {
        let positions = buckets.iter().filter_map(|bucket| find_restored_bucket(bucket, target));
        positions.map(|position| &target.buckets[position]).collect()
    };
    selected.retain(|bucket| {
        let mut scopes =
            bucket.aliases.iter().filter_map(|it| mark::parse_copy_mark(&bucket.id, it));
        scopes.any(RestoreScope::names_chosen_run)
    });
    selected
}

/// When the first of the restores into these buckets began. `None` if the status names none of
/// them.
fn fetch_start(client: &Client, buckets: &[&ClusterBucket]) -> Result<Option<Timestamp>, Failure> {
    let mut problems = client.fetch(call::GetClusterStatus, &[])?.problems;
    let is_selected =
        |name: &String| buckets.iter().any(|it| it.id == *name || it.aliases.contains(name));
    problems.retain(|problem| {
        problem.code == code::UNFINISHED_RESTORE.name
            && problem.subject.name.as_ref().is_some_and(is_selected)
    });
    Ok(problems.iter().filter_map(|it| date::parse_iso8601(it.since.as_bytes())).min())
}
