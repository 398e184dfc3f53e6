//! Removes a version that is due, unless a client has replaced it meanwhile.

use std::time::Duration;

use super::{Bucket, Found};
use crate::{
    domain::{
        data::Version,
        lifecycle::Kind,
        version::{self, merges},
    },
    effect::PeerError,
    id::{Position, VersionId},
    job::damaged,
    quorum,
    s3::object::lock::change,
    store::{Batch, Guard, Op, Outcome, Read, Table},
    table::{
        self, key,
        object::{Content, ObjectRow},
    },
    task::Cx,
    time::{Stamp, Timestamp},
    view::View,
};

/// Longer than a write takes, and than clocks differ. Tombstones are dated back by this time.
const IN_FLIGHT: Duration = Duration::from_secs(600);

/// Removes the version if it is still due according to a quorum. Returns whether it did.
pub(super) async fn remove(
    cx: Cx,
    view: &View,
    bucket: &Bucket,
    found: &Found,
    now: Timestamp,
) -> Result<bool, PeerError> {
    match found.kind {
        Kind::Current => expire(cx, view, bucket, found, now).await,
        Kind::Noncurrent { .. } | Kind::Marker => {
            delete_version(cx, view, bucket, found, now).await
        }
        Kind::Upload => Ok(false),
    }
}

/// Deletes the current version as a client would: in a bucket with versioning, by a delete marker.
///
/// The tombstone's place is directly after the expired version ([`ObjectRow::copy_of`]). So every write that this node does
/// not know of replaces it. That includes copies of the object onto itself, whose places differ by their dates only: the
/// tombstone has an earlier date than any that is in flight.
async fn expire(
    cx: Cx,
    view: &View,
    bucket: &Bucket,
    found: &Found,
    now: Timestamp,
) -> Result<bool, PeerError> {
    let target = bucket.target(key::object_key(&found.row_key));
    let Some(row) = read(cx, view, bucket, target.position, &target.row_key).await? else {
        return Ok(false);
    };
    let found = Found { since: row.written(), row, ..found.clone() };
    if found.row.content.meta().is_none() || !bucket.is_due(&found, now) {
        return Ok(false);
    }
    let seen = found.row.version.stamp().max(found.row.place().stamp());
    let stamp = Stamp::past(now.before(IN_FLIGHT), seen);
    let version = VersionId::new(stamp, cx.random());
    let tombstone = ObjectRow::copy_of(&found.row, version, Content::Deleted);
    let tombstone = ObjectRow { slot: target.slot, ..tombstone };
    let ops = merges(&target.row_key, &tombstone, None).chain(target.event(&tombstone)).collect();
    write(cx, view, bucket, target.position, ops).await
}

/// Deletes a noncurrent version, or a delete marker that is the only version.
async fn delete_version(
    cx: Cx,
    view: &View,
    bucket: &Bucket,
    found: &Found,
    now: Timestamp,
) -> Result<bool, PeerError> {
    let row_key = key::current(&found.row_key);
    let row_key = row_key.ok_or_else(|| damaged(Table::Object, &found.row_key))?;
    let target = bucket.target(key::object_key(&row_key));
    let position = target.position;
    let Some(row) = read(cx, view, bucket, position, &found.row_key).await? else {
        return Ok(false);
    };
    let current = read(cx, view, bucket, position, &row_key).await?;
    let current = current.filter(|current| current.content.meta().is_some());
    let is_same = row.version == found.row.version && row.content != Content::Deleted;
    let is_current = current.as_ref().is_some_and(|current| current.version == row.version);
    let found = Found { row, ..found.clone() };
    if !is_same || is_current || !bucket.is_due(&found, now) {
        return Ok(false);
    }
    if found.kind == Kind::Marker
        && (current.is_some() || !version::is_only(cx, view, position, &row_key).await?)
    {
        return Ok(false);
    }
    let version = Version::of(&found.row);
    let at = cx.version_past(found.row.stamp());
    let event = target.event_of_removal(version, found.row.version, at);
    let removed = if bucket.row.lock.value.is_some() {
        let removed = change::delete(cx, view, &target, version).await?;
        if removed {
            write(cx, view, bucket, position, event.into_iter().collect()).await?;
        }
        removed
    } else {
        let deletion = version::deletion(cx, view, &target, version, &found.row);
        write(cx, view, bucket, position, [deletion].into_iter().chain(event).collect()).await?
    };
    version::settle(cx, view, position, &row_key).await?;
    Ok(removed)
}

/// The object row at this key. `None` if there is none, or if the bucket is being deleted.
async fn read(
    cx: Cx,
    view: &View,
    bucket: &Bucket,
    position: Position,
    row_key: &[u8],
) -> Result<Option<ObjectRow>, PeerError> {
    let read = Read::Object { key: row_key.to_vec(), payload: false };
    let guards = guards(bucket);
    let answer = quorum::read_guarded(cx, view, position, read, false, &guards).await?;
    let Some(found) = answer.and_then(|answer| answer.into_object()) else { return Ok(None) };
    table::decode(Table::Object, &found.row).map(Some).map_err(PeerError::Store)
}

/// Returns whether it was written.
async fn write(
    cx: Cx,
    view: &View,
    bucket: &Bucket,
    position: Position,
    ops: Vec<Op>,
) -> Result<bool, PeerError> {
    let batch = Batch { guards: guards(bucket), ..Batch::new(cx.now().wall, ops) };
    Ok(matches!(quorum::write(cx, view, position, batch).await?, Outcome::Applied(_)))
}

/// Requires that this node knows the bucket's rules, and that no deletion has begun: a delete marker is a version, too.
fn guards(bucket: &Bucket) -> Vec<Guard> {
    let (table, key) = (Table::Bucket, bucket.id.0.to_vec());
    let rules = Guard::Rules { bucket: bucket.id, since: bucket.row.rules_changed() };
    vec![Guard::NotDeleted { table, key }, Guard::Unsealed { bucket: bucket.id }, rules]
}
