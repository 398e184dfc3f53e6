//! DeleteObjects.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteObjects.html>

use std::{borrow::Cow, collections::BTreeMap, time::Duration};

use mews_base::{
    id::{Position, VersionId},
    time::Stamp,
};
use mews_cluster::{
    effect::PeerError,
    flow::{self, Window},
    quorum::{self, LatestWrite},
    task::{Cx, Reason},
};
use mews_domain::{
    data::{Target, Version},
    object::{
        ObjectError,
        promotion::{promote_late_version, promote_newest_version},
        row::{self, StoredObject, WriteAttempt},
    },
    policy::STEPS_MAX,
};
use mews_store::{
    Batch, Outcome, Read, Table,
    table::{
        self,
        object::{Content, ObjectRow, VersionSlot},
    },
};
use serde::{Deserialize, Serialize};

use crate::{
    access::{AccessCheck, AccessGrant},
    call::{Response, S3Call},
    error::{Code, S3Error},
    event, history,
    object::{
        conditional_write::WriteCondition,
        delete,
        version::{self, RemovedVersion},
    },
    quota, refusal,
    request::KEY_MAX,
    resharding, xml,
};

const KEYS_MAX: usize = 1000;

/// Replica sets whose keys are deleted concurrently: all, because a layout has no more partitions.
const CONCURRENT_REPLICA_SETS: usize = 256;

/// Objects that are handled concurrently, where each needs steps of its own.
const CONCURRENT_OBJECTS: usize = mews_cluster::flow::CONCURRENT_CALLS;

/// Limits how often the tombstones of a batch are retried. Each retry means that a concurrent
/// writer succeeded.
const RETRIES_MAX: usize = 64;

#[derive(Debug, Default)]
struct DeleteRequest {
    objects: Vec<DeleteEntry>,
    quiet: bool,
}

impl DeleteRequest {
    fn add_element(&mut self, element: &xml::Element<'_>) -> Result<(), S3Error> {
        match element.name() {
            "Object" if self.objects.len() == KEYS_MAX => return Err(entry_count_error()),
            "Object" => self.objects.push(element.parse()?),
            "Quiet" => self.quiet = element.parse()?,
            _ => {}
        }
        Ok(())
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DeleteEntry {
    key: String,
    version_id: Option<String>,
    #[serde(rename = "ETag")]
    etag: Option<String>,
    last_modified_time: Option<String>,
    size: Option<String>,
}

#[derive(Debug, Default, Serialize)]
struct DeleteResult {
    #[serde(rename = "Deleted")]
    deleted: Vec<DeletedXml>,
    #[serde(rename = "Error")]
    errors: Vec<DeleteErrorXml>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct DeletedXml {
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    version_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delete_marker: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delete_marker_version_id: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct DeleteErrorXml {
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    version_id: Option<String>,
    code: &'static str,
    message: String,
}

/// Deletes up to 1000 objects, with one commit for each replica set. Each key has its own result.
pub(crate) async fn delete_objects(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    call.require_digest()?;
    let document = call.read_optional_document(cx).await?;
    let mut request = DeleteRequest::default();
    xml::for_each_element(cx, &document, "Delete", |element| request.add_element(element)).await?;
    drop(document);
    if request.objects.is_empty() {
        return Err(entry_count_error());
    }
    let refusals = check_entries(cx, call, &request.objects).await;
    let mut groups: Vec<(Position, BTreeMap<Vec<u8>, Target>)> = Vec::new();
    let is_moving = resharding::is_moving(cx, call.bucket()).await?;
    let accepted = request.objects.iter().zip(&refusals).filter(|(_, refusal)| refusal.is_none());
    // A request that fails from here on may have deleted any of its keys.
    let record_failure = |error: S3Error| {
        for (object, _) in accepted.clone() {
            history::record_deletion(
                cx,
                call,
                &object.key,
                object.version_id.as_deref(),
                Some(&error),
            );
        }
        error
    };
    let individual = delete_individually(cx, call, &request.objects, &refusals, is_moving).await;
    let individual = individual.map_err(record_failure)?;
    for (object, _) in accepted.clone() {
        let target = call.bucket().target(object.key.as_bytes());
        if is_moving || needs_own_request(&target, object) {
            continue;
        }
        let group = groups.iter_mut().find(|(position, _)| {
            quorum::have_same_replicas(cx.view(), *position, target.position)
        });
        match group {
            Some((_, targets)) => {
                targets.insert(target.row_key.clone(), target);
            }
            None => {
                let targets = BTreeMap::from([(target.row_key.clone(), target.clone())]);
                groups.push((target.position, targets));
            }
        }
    }
    let weight =
        groups.iter().flat_map(|(_, targets)| targets.values()).map(quota::weigh_tombstone).sum();
    let has_room = quota::admit_tombstones(cx, call, weight).await;
    let mut failed: BTreeMap<&Vec<u8>, S3Error> = BTreeMap::new();
    let mut markers: BTreeMap<&Vec<u8>, VersionId> = BTreeMap::new();
    let mut window = Window::new(CONCURRENT_REPLICA_SETS);
    let mut waiting = groups.iter();
    let mut done = groups.iter();
    loop {
        while !window.is_full()
            && let Some((position, targets)) = waiting.next()
        {
            window.push(Box::pin(delete_group(cx, *position, targets, has_room)));
        }
        let Some(deleted) = window.next().await else { break };
        let (_, targets) = done.next().expect("results come in the order of the groups");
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
    // If no key was deleted, the whole request fails, because clients know how to retry that.
    if individual.is_empty()
        && failed.len() == groups.iter().map(|(_, targets)| targets.len()).sum::<usize>()
        && let Some((_, error)) = failed.pop_last()
    {
        return Err(record_failure(error));
    }
    if !is_moving && resharding::is_moving(cx, call.bucket()).await.map_err(record_failure)? {
        return Err(record_failure(resharding::in_transit_error()));
    }
    let result = build_result(cx, call, request, refusals, (&individual, &markers, &failed));
    Ok(Response::xml(200, xml::to_xml("DeleteResult", &result)?))
}

/// The results of individually deleted entries. For batched entries: the new delete markers and
/// errors, by row key.
type EntryResults<'a> = (
    &'a BTreeMap<usize, Result<MarkerId, S3Error>>,
    &'a BTreeMap<&'a Vec<u8>, VersionId>,
    &'a BTreeMap<&'a Vec<u8>, S3Error>,
);

fn build_result(
    cx: &Cx,
    call: &S3Call,
    request: DeleteRequest,
    refusals: Vec<Option<S3Error>>,
    (individual, markers, failed): EntryResults<'_>,
) -> DeleteResult {
    let mut result = DeleteResult::default();
    let entries = request.objects.into_iter().zip(refusals).enumerate();
    for (at, (object, refusal)) in entries {
        let target = call.bucket().target(object.key.as_bytes());
        let (marker, error) = match individual.get(&at) {
            Some(Ok(marker)) => (marker.clone(), None),
            Some(Err(error)) => (None, Some(error.clone())),
            None => {
                let marker = markers.get(&target.row_key).map(|version| match target.slot {
                    Some(VersionSlot::Id) => Some(version.to_string()),
                    Some(VersionSlot::Null) | None => Some(Version::Null.to_string()),
                });
                (marker, failed.get(&target.row_key).cloned())
            }
        };
        let error = refusal.or(error);
        let DeleteEntry { key, version_id, .. } = object;
        history::record_deletion(cx, call, &key, version_id.as_deref(), error.as_ref());
        if let Some(error) = &error
            && result.errors.is_empty()
        {
            report_first_error(cx, call, &key, error);
        }
        // One unreadable key would hide the results of all others.
        let key = xml::to_lossy_text(&key);
        let version_id = version_id.as_deref().map(xml::to_lossy_text);
        match error {
            Some(S3Error { code, message, .. }) => {
                let message = xml::to_lossy_text(&message);
                result.errors.push(DeleteErrorXml { key, version_id, code: code.name(), message });
            }
            None if request.quiet => {}
            None => result.deleted.push(DeletedXml {
                key,
                version_id,
                delete_marker: marker.as_ref().map(|_| true),
                delete_marker_version_id: marker.flatten(),
            }),
        }
    }
    result
}

/// The status is 200, so nothing else tells the operator.
fn report_first_error(cx: &Cx, call: &S3Call, key: &str, error: &S3Error) {
    let failure = refusal::describe_failure(error);
    let request = format!("DeleteObjects in {}", call.bucket().name);
    refusal::log_refusal(cx, &request, error, &failure);
    cx.with_facts(|facts| facts.key = key.bytes().take(KEY_MAX).collect());
    refusal::record_failure(cx, failure);
}

fn entry_count_error() -> S3Error {
    xml::malformed_error("it must name 1 to 1000 objects")
}

/// All keys together may take as many steps of policy evaluation as this many single requests.
const POLICY_BUDGET_FACTOR: usize = 32;

/// The task yields its thread after this many steps of policy evaluation.
const STEPS_PER_YIELD: usize = 2 * STEPS_MAX;

async fn check_entries(cx: &Cx, call: &S3Call, objects: &[DeleteEntry]) -> Vec<Option<S3Error>> {
    let max_steps = STEPS_MAX.min(STEPS_MAX * POLICY_BUDGET_FACTOR / objects.len());
    let access = AccessCheck { max_steps, ..call.access(cx) };
    let is_per_object = call.allowed == AccessGrant::ByObject;
    let mut refusals = Vec::with_capacity(objects.len());
    for chunk in objects.chunks(STEPS_PER_YIELD / max_steps) {
        if is_per_object && !refusals.is_empty() {
            // A task can only yield its thread by sleeping.
            cx.sleep(Duration::from_nanos(1), Reason("checking many keys")).await;
        }
        refusals.extend(chunk.iter().map(|object| {
            let version = object.version_id.as_deref().and_then(Version::parse);
            let compares = object.etag.as_deref().is_some_and(|etag| etag != "*")
                || object.size.is_some()
                || object.last_modified_time.is_some();
            find_entry_error(object).or_else(|| {
                let needs_check = is_per_object || version.is_some() || compares;
                needs_check.then(|| access.check_deletion(&object.key, version, compares).err())?
            })
        }));
    }
    refusals
}

fn find_entry_error(object: &DeleteEntry) -> Option<S3Error> {
    if object.key.is_empty() {
        return Some(S3Error::new(Code::InvalidArgument, "A key must have at least one byte."));
    }
    if object.key.len() > KEY_MAX {
        return Some(S3Error::new(Code::KeyTooLongError, "Your key is too long."));
    }
    if object.version_id.as_deref().is_some_and(|id| Version::parse(id).is_none()) {
        return Some(S3Error::new(Code::NoSuchVersion, "The specified version does not exist."));
    }
    None
}

/// The version that an entry names.
fn requested_version(target: &Target, object: &DeleteEntry) -> Option<Version> {
    version::version_to_delete(target, object.version_id.as_deref().and_then(Version::parse))
}

/// Whether an entry names a version or has a condition.
fn needs_own_request(target: &Target, object: &DeleteEntry) -> bool {
    let DeleteEntry { etag, size, last_modified_time, .. } = object;
    requested_version(target, object).is_some()
        || etag.as_ref().or(size.as_ref()).or(last_modified_time.as_ref()).is_some()
}

/// A delete marker that was removed or made, with its ID if the response has it.
type MarkerId = Option<Option<String>>;

/// Deletes the objects of entries that name a version or have a condition, or of all if the bucket
/// `is_moving`. Returns the results by the position of the entry.
async fn delete_individually(
    cx: &Cx,
    call: &S3Call,
    objects: &[DeleteEntry],
    refusals: &[Option<S3Error>],
    is_moving: bool,
) -> Result<BTreeMap<usize, Result<MarkerId, S3Error>>, S3Error> {
    let mut window = Window::new(CONCURRENT_OBJECTS);
    let mut results = BTreeMap::new();
    for (at, object) in objects.iter().enumerate().filter(|(at, _)| refusals[*at].is_none()) {
        let target = call.bucket().target(object.key.as_bytes());
        if !is_moving && !needs_own_request(&target, object) {
            continue;
        }
        if window.is_full() {
            results.extend(window.next().await.transpose()?);
        }
        window.push(Box::pin(async move {
            if is_moving {
                return Ok((at, Box::pin(delete_while_resharding(cx, call, object)).await?));
            }
            Ok::<_, S3Error>((at, delete_one(cx, call, &target, object).await))
        }));
    }
    while let Some(result) = window.next().await {
        results.extend([result?]);
    }
    if !is_moving {
        promote_newest_versions(cx, call, objects, &mut results).await;
    }
    Ok(results)
}

/// Deletes an object of a bucket that moves to more shards, like a request of its own. The outer
/// error fails the whole request, because clients repeat that, but not single entries.
async fn delete_while_resharding(
    cx: &Cx,
    call: &S3Call,
    object: &DeleteEntry,
) -> Result<Result<MarkerId, S3Error>, S3Error> {
    let mut call = Cow::Borrowed(call);
    let key = object.key.as_bytes();
    resharding::wait_for_key(cx, &mut call, key).await?;
    let target = call.bucket().target(key);
    let deleted = delete_one(cx, &call, &target, object).await;
    if requested_version(&target, object).is_some() {
        promote_newest_version(cx, target.position, &target.row_key).await?;
    }
    if resharding::passes_freeze_check(cx, &mut call, key).await? {
        Ok(deleted)
    } else {
        Err(resharding::in_transit_error())
    }
}

/// Runs once for each object with deleted versions, because one promotion skips all of them.
async fn promote_newest_versions(
    cx: &Cx,
    call: &S3Call,
    objects: &[DeleteEntry],
    results: &mut BTreeMap<usize, Result<MarkerId, S3Error>>,
) {
    let mut changed: BTreeMap<Vec<u8>, (Target, Vec<usize>)> = BTreeMap::new();
    for at in results.keys() {
        let target = call.bucket().target(objects[*at].key.as_bytes());
        if requested_version(&target, &objects[*at]).is_some() {
            changed.entry(target.row_key.clone()).or_insert((target, vec![])).1.push(*at);
        }
    }
    let mut window = Window::new(CONCURRENT_OBJECTS);
    let mut failed = Vec::new();
    for (target, entries) in changed.values() {
        if window.is_full() {
            failed.extend(window.next().await.flatten());
        }
        window.push(Box::pin(async move {
            let settled = promote_newest_version(cx, target.position, &target.row_key).await;
            settled.err().map(|error| (entries, S3Error::from(error)))
        }));
    }
    while let Some(result) = window.next().await {
        failed.extend(result);
    }
    for (entries, error) in failed {
        results.extend(entries.iter().map(|at| (*at, Err(error.clone()))));
    }
}

async fn delete_one(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    object: &DeleteEntry,
) -> Result<MarkerId, S3Error> {
    let DeleteEntry { etag, size, last_modified_time: modified, version_id, .. } = object;
    let condition =
        WriteCondition::for_deletion(call, etag.as_deref(), size.as_deref(), modified.as_deref())?;
    if let Some(version) = requested_version(target, object) {
        let removed = version::delete_by_id(cx, call, target, version, condition.as_ref()).await?;
        return Ok((removed == RemovedVersion::Marker).then(|| version_id.clone()));
    }
    let marker = delete::delete_current(cx, call, target, condition.as_ref()).await?;
    Ok(marker.map(|marker| Some(marker.to_string())))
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
    let mut window = Window::new(CONCURRENT_OBJECTS);
    for (_, target) in &uncertain {
        if window.is_full() {
            window.next().await.transpose()?;
        }
        window.push(Box::pin(row::read(cx, target, false)));
    }
    while let Some(read) = window.next().await {
        read?;
    }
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
