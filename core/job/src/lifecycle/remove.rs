//! Removes a version that is due, unless a client has replaced it meanwhile.

use mews_base::{
    id::{Position, VersionId},
    time::Stamp,
};
use mews_cluster::{
    effect::PeerError,
    history::{Action, ActorKind, EntryKind},
    quorum,
    task::Cx,
    view::AgreedTime,
};
use mews_domain::{
    data::{Target, Version},
    lifecycle::{ItemKind, TOMBSTONE_BACKDATING},
    object::{lock, promotion},
    request_log::record_change,
    version::{self, object_row_ops},
};
use mews_store::{
    Batch, Guard, Op, Outcome, Read, Table,
    table::{
        self, key,
        object::{Content, ObjectRow},
    },
};

use super::{Candidate, LifecycleBucket};
use crate::rows::malformed_key;

/// Applies the rules of one bucket at the time of a pass.
#[derive(Clone, Copy)]
pub(super) struct Remover<'a> {
    pub cx: &'a Cx,
    pub bucket: &'a LifecycleBucket,
    pub now: AgreedTime,
}

impl Remover<'_> {
    /// Removes the version if it is still due according to a quorum. Returns whether it did.
    pub(super) async fn remove_if_due(self, candidate: &Candidate) -> Result<bool, PeerError> {
        match candidate.kind {
            ItemKind::Current => self.expire_current(candidate).await,
            ItemKind::Noncurrent { .. } | ItemKind::Marker => self.delete_version(candidate).await,
            ItemKind::Upload => Ok(false),
        }
    }

    /// Deletes the current version as a client would: in a bucket with versioning, by a delete
    /// marker.
    ///
    /// The tombstone's place is directly after the expired version ([`ObjectRow::self_copy`]). So
    /// every write that this node does not know of replaces it. That includes copies of the object
    /// onto itself, whose places differ by their dates only: the tombstone has an earlier date than
    /// any that is in flight.
    async fn expire_current(self, candidate: &Candidate) -> Result<bool, PeerError> {
        let Self { cx, bucket, now } = self;
        let target = bucket.target(key::parse_object_key(&candidate.row_key));
        let Some(row) = self.read_object_row(target.position, &target.row_key).await? else {
            return Ok(false);
        };
        let candidate = Candidate { since: row.last_modified(), row, ..candidate.clone() };
        if candidate.row.content.meta().is_none() || !bucket.is_due(&candidate, now) {
            return Ok(false);
        }
        let seen = candidate.row.version.stamp().max(candidate.row.write_order().stamp());
        let stamp = Stamp::later_than(now.before(TOMBSTONE_BACKDATING), seen);
        let version = VersionId::new(stamp, cx.random());
        let tombstone = ObjectRow::self_copy(&candidate.row, version, Content::Deleted);
        let date = cx.view().choose_date(stamp, cx.now());
        let tombstone = ObjectRow { slot: target.slot, date, ..tombstone };
        let ops = object_row_ops(&target.row_key, &tombstone, None)
            .chain(target.event_op(&tombstone))
            .collect();
        self.record_removal(&target, None, self.write_guarded(target.position, ops).await)
    }

    /// Adds a removal to the history, and passes its result on. A failed one may have taken effect.
    fn record_removal(
        self,
        target: &Target,
        version: Option<Version>,
        removed: Result<bool, PeerError>,
    ) -> Result<bool, PeerError> {
        let Self { cx, bucket, .. } = self;
        if removed != Ok(false) {
            let name = bucket.row.global_aliases().next().unwrap_or_default().to_owned();
            cx.set_actor(ActorKind::Lifecycle, "", ActorKind::Lifecycle.name());
            cx.with_facts(|facts| (facts.bucket_id, facts.bucket) = (Some(bucket.id), name));
            let action = Action {
                kind: EntryKind::Deletion,
                operation: "Expiration",
                key: &String::from_utf8_lossy(target.key()),
                detail: &version.map_or_default(|version| format!("version {version}")),
                failure: if removed.is_ok() { "" } else { "ServiceUnavailable" },
            };
            record_change(cx, action);
        }
        removed
    }

    /// Deletes a noncurrent version, or a delete marker that is the only version.
    async fn delete_version(self, candidate: &Candidate) -> Result<bool, PeerError> {
        let Self { cx, bucket, now } = self;
        let row_key = key::current_of_version(&candidate.row_key);
        let row_key = row_key.ok_or_else(|| malformed_key(Table::Object, &candidate.row_key))?;
        let target = bucket.target(key::parse_object_key(&row_key));
        let position = target.position;
        let Some(row) = self.read_object_row(position, &candidate.row_key).await? else {
            return Ok(false);
        };
        let current = self.read_object_row(position, &row_key).await?;
        let current = current.filter(|current| current.content.meta().is_some());
        let is_same = row.version == candidate.row.version && row.content != Content::Deleted;
        let is_current = current.as_ref().is_some_and(|current| current.version == row.version);
        let candidate = Candidate { row, ..candidate.clone() };
        if !is_same || is_current || !bucket.is_due(&candidate, now) {
            return Ok(false);
        }
        if candidate.kind == ItemKind::Marker
            && (current.is_some() || !version::has_single_version(cx, position, &row_key).await?)
        {
            return Ok(false);
        }
        let version = Version::of(&candidate.row);
        let at = cx.new_version_after(candidate.row.stamp());
        let event = target.removal_event_op(version, candidate.row.version, at);
        let record = |removed| self.record_removal(&target, Some(version), removed);
        let removed = if bucket.row.lock.value.is_some() {
            let removed = record(lock::delete_if_unlocked(cx, &target, version).await)?;
            if removed {
                self.write_guarded(position, event.into_iter().collect()).await?;
            }
            removed
        } else {
            let deletion = version::deletion_op(cx, &target, version, &candidate.row);
            record(
                self.write_guarded(position, [deletion].into_iter().chain(event).collect()).await,
            )?
        };
        promotion::promote_newest_version(cx, position, &row_key).await?;
        Ok(removed)
    }

    /// The object row at this key. `None` if there is none, or if the bucket is being deleted.
    async fn read_object_row(
        self,
        position: Position,
        row_key: &[u8],
    ) -> Result<Option<ObjectRow>, PeerError> {
        let Self { cx, bucket, .. } = self;
        let read = Read::Object { key: row_key.to_vec(), payload: false };
        let guards = bucket_guards(bucket);
        let answer = quorum::read_guarded(cx, position, read, false, &guards).await?;
        let found = answer.and_then(|answer| answer.into_object());
        Ok(table::decode_optional(Table::Object, found.map(|found| found.row))?)
    }

    /// Returns whether it was written.
    async fn write_guarded(self, position: Position, ops: Vec<Op>) -> Result<bool, PeerError> {
        let Self { cx, bucket, .. } = self;
        let batch = Batch { guards: bucket_guards(bucket), ..Batch::new(cx.now().wall, ops) };
        Ok(matches!(quorum::write(cx, position, batch).await?, Outcome::Applied(_)))
    }
}

/// Requires that this node knows the bucket's rules, and that no deletion has begun: a delete
/// marker is a version, too.
fn bucket_guards(bucket: &LifecycleBucket) -> Vec<Guard> {
    let table = Table::Bucket;
    let key = bucket.id.0.to_vec();
    let rules = Guard::Rules { bucket: bucket.id, since: bucket.row.rules_changed_at() };
    vec![Guard::NotDeleted { table, key }, Guard::Unsealed { bucket: bucket.id }, rules]
}
