//! Deletes plain keys with one commit for each replica set.

use std::collections::BTreeMap;

use mews_base::{
    id::{Position, VersionId},
    time::Stamp,
};
use mews_cluster::{
    effect::PeerError,
    flow,
    quorum::{self, LatestWrite},
    task::Cx,
};
use mews_domain::{
    data::Target,
    object::{
        ObjectError,
        promotion::promote_late_version,
        row::{self, StoredObject, WriteAttempt},
    },
};
use mews_store::{
    Batch, Outcome, Read, Table,
    table::{
        self,
        object::{Content, ObjectRow},
    },
};

use super::{Deletion, EntryResult};
use crate::{error::S3Error, event, object::delete::marker_version};

/// Limits how often the tombstones of a batch are retried. Each retry means that a concurrent
/// writer succeeded.
const RETRIES_MAX: usize = 64;

/// The keys of `page` are distinct. Returns the results in their order.
pub(super) async fn delete_in_batches(
    cx: &Cx,
    page: &[&Deletion<'_>],
    has_room: bool,
) -> Vec<EntryResult> {
    let groups = group_by_replicas(cx, page);
    let mut deletions = Vec::new();
    for (position, targets) in &groups {
        deletions.push(delete_group(cx, *position, targets, has_room));
    }
    let mut failed: BTreeMap<&Vec<u8>, S3Error> = BTreeMap::new();
    let mut markers: BTreeMap<&Vec<u8>, VersionId> = BTreeMap::new();
    for ((_, targets), deleted) in groups.iter().zip(flow::join_all(deletions).await) {
        let (keys, error) = match deleted {
            Ok((uncertain, added)) => {
                markers.extend(added);
                if uncertain.is_empty() {
                    continue;
                }
                (uncertain, ObjectError::Contended.into())
            }
            Err(error) => (targets.keys().collect(), error),
        };
        let cause = error.cause.as_deref().unwrap_or_default();
        log::warn!("DeleteObjects: {} keys: {error} {cause}", keys.len());
        failed.extend(keys.into_iter().map(|row_key| (row_key, error.clone())));
    }
    let mut results = Vec::new();
    for Deletion { target, .. } in page {
        let marker = markers.get(&target.row_key).and_then(|id| marker_version(target, *id));
        let marker = marker.map(|marker| Some(marker.to_string()));
        results.push(failed.remove(&target.row_key).map_or(Ok(marker), Err));
    }
    results
}

/// The objects of each replica set by their row keys, with one position of that set.
fn group_by_replicas(
    cx: &Cx,
    page: &[&Deletion<'_>],
) -> Vec<(Position, BTreeMap<Vec<u8>, Target>)> {
    let mut groups: Vec<(Position, BTreeMap<Vec<u8>, Target>)> = Vec::new();
    for Deletion { target, .. } in page {
        let keyed = [(target.row_key.clone(), target.clone())];
        let group = groups.iter_mut().find(|(position, _)| {
            quorum::have_same_replicas(cx.view(), *position, target.position)
        });
        match group {
            Some((_, targets)) => targets.extend(keyed),
            None => groups.push((target.position, BTreeMap::from(keyed))),
        }
    }
    groups
}

/// An object with the key of its row.
type KeyedTarget<'a> = (&'a Vec<u8>, &'a Target);

/// Keys of object rows, and the versions of the delete markers there.
type NewMarkers<'a> = Vec<(&'a Vec<u8>, VersionId)>;

/// Deletes the existing objects among `targets`, and retries those that concurrent writers
/// replaced. Returns the keys whose deletion is uncertain, and in a bucket with versioning the ids
/// of the delete markers.
async fn delete_group<'a>(
    cx: &Cx,
    position: Position,
    targets: &'a BTreeMap<Vec<u8>, Target>,
    has_room: bool,
) -> Result<(Vec<&'a Vec<u8>>, NewMarkers<'a>), S3Error> {
    let view = cx.view();
    let is_versioned = targets.values().any(|target| target.slot.is_some());
    let is_reported = targets.values().any(|target| target.event_context.is_some());
    let reads_first = (quorum::has_single_replica(view, position) || is_reported) && !is_versioned;
    let live = if reads_first || !has_room {
        find_existing(cx, position, targets).await?
    } else {
        // A read first would cost a second round trip, and a tombstone costs little.
        targets.iter().collect()
    };
    if !live.is_empty()
        && !quorum::has_single_replica(view, position)
        && quorum::has_late_replica(view, position)
    {
        let mut markers = Box::pin(delete_once(cx, position, &live)).await?;
        markers.retain(|_| is_versioned);
        return Ok((Vec::new(), markers));
    }
    let mut live: Vec<_> = live.into_iter().map(|each| (each, None)).collect();
    let mut seen = Stamp(0);
    let mut uncertain = Vec::new();
    let mut markers = Vec::new();
    for _ in 0..RETRIES_MAX {
        if live.is_empty() {
            break;
        }
        // Each key has an attempt of its own, because its version is the ID of the delete marker.
        let attempts: Vec<_> = live
            .iter()
            .map(|(each, tried)| (*each, WriteAttempt::next(cx, *tried, seen)))
            .collect();
        let batch = build_deletions(cx, &attempts);
        let mut superseded = Vec::new();
        let outcomes = quorum::write_each_as_latest(cx, position, batch).await?;
        for ((each, attempt), last) in attempts.into_iter().zip(outcomes) {
            match last {
                LatestWrite::Done if is_versioned => markers.push((each.0, attempt.version)),
                LatestWrite::Done => {}
                LatestWrite::Superseded(stamp) => {
                    seen = seen.max(stamp);
                    superseded.push((each, Some(attempt)));
                }
                LatestWrite::Undecided => uncertain.push(each),
                LatestWrite::Refused { .. } => {
                    return Err(row::outdated_rules_error(cx, each.1).await.into());
                }
            }
        }
        live = superseded;
    }
    uncertain.extend(live.into_iter().map(|(each, _)| each));
    // These reads bring the rows to a quorum, so that a retry can tell whether the keys are
    // deleted.
    let reads = uncertain.iter().map(|(_, target)| row::read(cx, target, false));
    flow::try_join_bounded(reads.collect()).await?;
    Ok((uncertain.into_iter().map(|(row_key, _)| row_key).collect(), markers))
}

/// Reads the stamps of these objects, and deletes them with one write. Returns the new versions.
async fn delete_once<'a>(
    cx: &Cx,
    position: Position,
    live: &[KeyedTarget<'a>],
) -> Result<NewMarkers<'a>, S3Error> {
    let row_keys: Vec<Vec<u8>> = live.iter().map(|(row_key, _)| (*row_key).clone()).collect();
    let stamps = quorum::read_stamps(cx, position, row_keys).await?;
    let attempts = stamps.into_iter().map(|seen| WriteAttempt::next(cx, None, seen));
    let attempts: Vec<_> = live.iter().copied().zip(attempts).collect();
    let outcome = quorum::write_for_client(cx, position, build_deletions(cx, &attempts)).await?;
    if let (Outcome::Refused { .. }, Some((_, target))) = (&outcome, live.first()) {
        return Err(row::outdated_rules_error(cx, target).await.into());
    }
    if row::is_superseded(&outcome) {
        let versioned = live.iter().filter(|(_, target)| target.slot.is_some());
        let promotions = versioned.map(|(_, target)| promote_late_version(cx, target));
        flow::try_join_bounded(promotions.collect()).await?;
    }
    Ok(attempts.into_iter().map(|((row_key, _), attempt)| (row_key, attempt.version)).collect())
}

fn build_deletions(cx: &Cx, attempts: &[(KeyedTarget<'_>, WriteAttempt)]) -> Batch {
    let ops = attempts.iter().flat_map(|((_, target), attempt)| {
        attempt.ops(target, &attempt.row(target, Content::Deleted), None)
    });
    let guards = attempts.first().and_then(|((_, target), _)| target.rules_guard());
    Batch { guards: guards.into_iter().collect(), ..Batch::new(cx.now().wall, ops.collect()) }
}

async fn find_existing<'a>(
    cx: &Cx,
    position: Position,
    targets: &'a BTreeMap<Vec<u8>, Target>,
) -> Result<Vec<KeyedTarget<'a>>, S3Error> {
    let keys = targets.keys().map(|row_key| (Table::Object, row_key.clone())).collect();
    let values = quorum::read_from_write_quorum(cx, position, Read::Get(keys)).await?.into_values();
    let mut live = Vec::with_capacity(values.len());
    let mut deleted = Vec::new();
    for (target, value) in targets.iter().zip(values) {
        let Some(value) = value else { continue };
        let row: ObjectRow = table::decode(Table::Object, &value).map_err(PeerError::Store)?;
        if row.content.meta().is_some() {
            live.push(target);
        } else if !quorum::has_single_replica(cx.view(), position) {
            deleted.push(target);
        }
    }
    live.extend(Box::pin(confirm_deletions(cx, position, deleted)).await?);
    Ok(live)
}

/// Brings the tombstones of these objects and their events to a write quorum, because an earlier
/// deletion may have reached too few replicas. Returns the objects that exist after all.
async fn confirm_deletions<'a>(
    cx: &Cx,
    position: Position,
    deleted: Vec<KeyedTarget<'a>>,
) -> Result<Vec<KeyedTarget<'a>>, S3Error> {
    let reads = deleted.iter().map(|(_, target)| row::read_from_write_quorum(cx, target));
    let rows = flow::try_join_bounded(reads.collect()).await?;
    let mut live = Vec::new();
    let mut changes = Vec::new();
    for (target, stored) in deleted.into_iter().zip(rows) {
        let Some(StoredObject { row, .. }) = stored else { continue };
        if row.content.meta().is_some() {
            live.push(target);
        } else if !row.is_final_tombstone() {
            changes.push((target.1, row));
        }
    }
    event::report_changes(cx, position, changes).await?;
    Ok(live)
}
