//! Brings deleted and overwritten objects back, from the trash and the snapshots of all nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    BucketRecord, DeletionSpan, OmissionReason, OverwriteHour, UndoGapKind, UndoSummary,
    UndoTargetState,
};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UndoRequest {
    /// A name or a full ID, also of a deleted bucket. Only for a dry run.
    pub bucket: Option<String>,
    /// The `bucketId` of the dry run. A change needs it.
    pub bucket_id: Option<String>,
    /// Undo the deletions from this time on.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub since: String,
    /// The end of the accident. Versions from after this time are ignored, and objects that were
    /// first deleted or overwritten after it stay as they are. It may be in the future.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub until: Option<String>,
    /// The beginning of keys.
    pub prefix: Option<String>,
    /// The key of a single object, instead of `prefix`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The name of the bucket that gets the objects. It is created if the name is free.
    pub to: Option<String>,
    /// Also bring back the earlier contents of overwritten objects.
    #[serde(default)]
    pub overwrite: bool,
    /// Bring each deleted object back in the version that its last deletion within the period
    /// removed, and not as it was at `since`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub as_deleted: bool,
    /// Leave an object alone if, after `since`, it has returned to contents that are older than
    /// those which it had at `since`. Set it for each entry of `keptOverwrites`, whose time may
    /// follow the damage of objects that another undo has restored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_restored: bool,
    /// Keep public ACLs, and bring back objects that get new readers. Needs the scope
    /// `UpdateBucket`.
    #[serde(default)]
    pub allow_access: bool,
    /// Leave out the objects that were created after `since`. Set it if the plan exceeds a quota,
    /// so that temporary files do not take the room of older objects.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_short_lived: bool,
    /// Only count the objects.
    #[serde(default)]
    pub dry_run: bool,
    /// Add a `summary` to each page. Set it for all pages or for none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub summarize: bool,
    /// The value of `next` in the last answer.
    pub cursor: Option<String>,
}

/// One page of an undo or of its plan. All counts are those of this page.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct UndoPage {
    /// The bucket whose deletions are undone.
    pub bucket_id: String,
    /// Its first global alias, or the last one that it had before its deletion.
    pub bucket_name: Option<String>,
    /// The clock of the node. In a change with `overwrite`, from the first page that is not
    /// waiting: the `since` of an undo that reverses this one.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub time: String,
    pub target: UndoTarget,
    /// The settings and permissions that the bucket had. Only in the first page, if the target is
    /// `new`.
    pub former_bucket: Option<BucketRecord>,
    /// Deleted objects that can come back.
    pub deleted: ObjectCount,
    /// Overwritten objects whose earlier contents can come back, with or without `overwrite`.
    pub overwritten: ObjectCount,
    /// The objects that are back. Zero in a dry run.
    pub restored: ObjectCount,
    /// Objects that come back private, because their ACL is public and `allowAccess` is not set.
    pub public_acls: u64,
    /// Objects that would get new readers. They are in `omitted`, and not in `deleted` or
    /// `overwritten`.
    pub exposed: u64,
    /// Objects that stay deleted, because a lifecycle rule is due for them.
    pub expired: u64,
    /// Objects that were written since `since`, while no earlier object with their key is known.
    /// They stay. Each is new, or has replaced an object that cannot come back.
    pub written: u64,
    /// Deleted objects that were also changed after `since`. They come back as they were before.
    /// Zero with `asDeleted`.
    pub outdated: u64,
    /// With `asDeleted`: deleted objects that come back with other contents than they had at
    /// `since`. Ransomware may have written these contents.
    #[serde(default)]
    pub changed: u64,
    /// Objects that were deleted before `since`, and stay deleted.
    pub deleted_earlier: u64,
    /// The latest of these deletions.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub last_earlier_deletion: Option<String>,
    /// In a dry run: the times of these deletions, joined up to pauses of a minute, oldest first.
    #[serde(default)]
    pub earlier_spans: Vec<DeletionSpan>,
    /// Always true: the node accepts `until` and `skipShortLived`.
    #[serde(default)]
    pub supports_until: bool,
    /// Objects that were deleted after `until`, and stay deleted.
    #[serde(default)]
    pub deleted_later: u64,
    /// Objects that were first overwritten after `until`, and keep their present contents.
    #[serde(default)]
    pub overwritten_later: u64,
    /// Objects that stay as they are because of `keepRestored`.
    #[serde(default)]
    pub already_restored: u64,
    /// The keys of the objects that come back although they may have been deleted or overwritten
    /// after `until`. Public ones are `exposed` instead, unless `allowAccess` is set.
    #[serde(default)]
    pub undated: Vec<String>,
    /// Objects that stay deleted because of `skipShortLived`. They are in no other count.
    #[serde(default)]
    pub skipped: ObjectCount,
    /// When the target got its present public settings. Null if it is private.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub public_since: Option<String>,
    /// Why objects are `exposed`, such as `the website lets everybody read the object`.
    pub public_settings: Vec<String>,
    /// The objects that cannot come back, or have not come back. One that is back only in an older
    /// version is also in `restored`.
    pub omitted: Vec<UndoOmission>,
    /// The nodes whose snapshots or trash are missing from this page, by their IDs, with the
    /// reason.
    pub missing_nodes: BTreeMap<String, String>,
    /// The time of the oldest snapshot that has the bucket.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub oldest_snapshot: Option<String>,
    /// A nearly full disk has deleted data that snapshots kept.
    pub is_shortened: bool,
    /// The bucket has versions. Only the current version of each object comes back.
    pub has_versions: bool,
    /// In a dry run: the objects that this request would bring back, in the order of their keys.
    #[serde(default)]
    pub returning: Vec<ReturningObject>,
    /// The part of `deleted` that was created after `since`. It may include temporary files and
    /// locks.
    #[serde(default)]
    pub short_lived: ObjectCount,
    /// Objects that were created after `since`, and then overwritten. Their earlier contents need a
    /// later `since`.
    #[serde(default)]
    pub rewritten: u64,
    /// Such a `since`: the earliest of their last overwrites. Take the minimum of all pages.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub first_rewrite: Option<String>,
    /// The objects whose contents after this undo replaced other contents, at any time that an undo
    /// can still reach. One entry for each hour, oldest first. Over all pages, add the `objects` of
    /// each hour, and keep its earliest `first`.
    pub kept_overwrites: Option<Vec<OverwriteHour>>,
    /// The end of a gap in the trash before `since`. `keptOverwrites` may lack the overwrites up to
    /// this time. Null if a quorum has no such gap. Take the maximum of all pages.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub earlier_gap_until: Option<String>,
    /// What the returning objects add to the usage of the target.
    #[serde(default)]
    pub growth: ObjectCount,
    /// Only in the first page of a dry run, if the target has a quota. Compare it with the `growth`
    /// of all pages.
    pub quota_room: Option<QuotaRoom>,
    /// A node keeps a trash. Otherwise, only objects in snapshots and versions come back.
    #[serde(default)]
    pub has_trash: bool,
    /// The periods after `since` in which the trash of a node is incomplete. A change lists them
    /// only until its first write.
    #[serde(default)]
    pub gaps: Vec<UndoGap>,
    /// For some keys, no node that has answered has a complete trash from `since` on, or from the
    /// start of the undo period if that is later. Objects may then be missing without being named.
    #[serde(default)]
    pub has_uncovered_gap: bool,
    /// The nodes are still making the snapshots that `overwrite` needs. Nothing has changed;
    /// continue with `next`.
    pub is_waiting: bool,
    /// Only with `summarize`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<UndoSummary>,
    /// The `cursor` for the next page. Null on the last page.
    pub next: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ReturningObject {
    pub key: String,
    pub size: u64,
    /// When the returning version was written.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub last_modified: String,
    /// The object was overwritten, not deleted.
    pub is_overwritten: bool,
    /// The object was created after `since`.
    pub is_short_lived: bool,
    /// A website, a public prefix, a public policy or its own ACL may let everybody read the
    /// object.
    #[serde(default)]
    pub is_public: bool,
    /// The object counts as `changed` or `outdated`.
    #[serde(default)]
    pub is_changed: bool,
    /// The object comes back because it was overwritten within the period, although its deletion
    /// may be after `until`. Never with `asDeleted`.
    #[serde(default)]
    pub may_be_deleted_later: bool,
}

/// How much the quotas of a bucket and of its owner still admit. Null is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QuotaRoom {
    pub objects: Option<u64>,
    pub bytes: Option<u64>,
}

impl QuotaRoom {
    /// A returned object reduces the room and the growth alike, so a repeated undo gets the same
    /// answer.
    pub fn admits_growth(self, growth: ObjectCount) -> bool {
        self.objects.is_none_or(|objects| growth.objects <= objects)
            && self.bytes.is_none_or(|bytes| growth.bytes <= bytes)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UndoGap {
    /// The ID of the node.
    pub node: String,
    pub kind: UndoGapKind,
    /// The end of the gap. Null if the gap lasts.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub until: Option<String>,
}

/// The bucket that gets the objects.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UndoTarget {
    /// Its ID, if it has no global alias.
    pub name: String,
    /// Null until the bucket exists.
    pub id: Option<String>,
    pub state: UndoTargetState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ObjectCount {
    pub objects: u64,
    pub bytes: u64,
}

impl ObjectCount {
    pub fn add_object(&mut self, bytes: u64) {
        self.objects += 1;
        self.bytes += bytes;
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UndoOmission {
    pub key: String,
    pub reason: OmissionReason,
    /// For people.
    pub message: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct LocalListSnapshotsResponse {
    /// The snapshots of the node that keep deleted data, oldest first.
    pub snapshots: Vec<HeldSnapshotResp>,
    /// The node has not yet finished the snapshot of a `RequestSnapshot`.
    pub is_requested: bool,
    /// Objects that were deleted up to this time may have lost their data on this node, for lack of
    /// room.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub data_evicted_until: Option<String>,
    /// Objects that were deleted up to this time may be unknown to this node, because it has
    /// removed a snapshot for lack of room.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub metadata_evicted_until: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct HeldSnapshotResp {
    /// The name of its folder.
    pub name: String,
    /// Later snapshots of the node have greater numbers, whatever its clock says.
    pub number: u64,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub time: String,
    /// The layout at that time. Zero if it is unknown.
    pub layout_version: u64,
    /// The node stored a copy of everything at that time.
    pub has_all_partitions: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LocalRequestSnapshotResponse {
    /// The new snapshot gets a greater `number` than this. Null if the node makes no daily
    /// snapshots that keep deleted data.
    pub number: Option<u64>,
}
