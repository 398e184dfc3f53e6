//! The history of changes, deletions and slow requests.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ListHistoryRequest {
    /// `deletion` also finds the deletions of buckets, whose entries have the kind `change`.
    #[cfg_attr(test, schemars(extend("enum" = ["change", "deletion", "object-setting", "slow", null])))]
    pub kind: Option<String>,
    /// A name or a full ID, also of a deleted bucket.
    pub bucket: Option<String>,
    /// The key of an object.
    pub key: Option<String>,
    /// The beginning of keys.
    pub prefix: Option<String>,
    /// The name or the full ID of an access key or an admin token, or `lifecycle`.
    pub actor: Option<String>,
    /// The earliest time. By default, there is no limit.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub since: Option<String>,
    /// The latest time. By default, there is no limit.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub until: Option<String>,
    /// The `cursor` of an entry: only earlier entries match.
    pub before: Option<String>,
    /// The most entries; by default 100.
    #[cfg_attr(test, schemars(range(min = 1, max = ListHistoryRequest::LIMIT_MAX)))]
    pub limit: Option<u32>,
    /// Join the deletions of one actor in one bucket, and the pages of an undo, unless five minutes
    /// lie between them. Not with `before`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub group: bool,
    /// Find the `bursts` for the menu of an undo, instead of entries. Ignores `kind`, `limit` and
    /// `group`; not with `before`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bursts: bool,
}

impl ListHistoryRequest {
    /// More than one DeleteObjects, whose entries have the same time.
    pub const LIMIT_MAX: u32 = 2000;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ListHistoryResponse {
    /// The newest matches, oldest first.
    pub entries: Vec<HistoryEntry>,
    /// Whether older entries match, too. Continue with the `cursor` of the first entry as `before`.
    pub has_more: bool,
    /// The nodes whose entries are missing, with the reason.
    pub missing_nodes: BTreeMap<String, String>,
    /// Sentences about entries that are dropped or damaged, and about missing and removed nodes.
    pub warnings: Vec<String>,
    /// Only on request, and only from `ListHistory`: the three largest bursts, then the three
    /// newest of the others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bursts: Vec<DeletionBurst>,
    /// Only with `bursts`: the objects that lifecycle rules have deleted, whatever the pauses
    /// between them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiries: Option<DeletionBurst>,
    /// Only with `bursts`. For each `actorKind` whose older deletions may be dropped: the time from
    /// which none is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_since: Option<BTreeMap<String, String>>,
}

/// The deletions of one actor in one bucket, up to a quiet minute.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct DeletionBurst {
    /// The deletions, joined into one entry.
    pub entry: HistoryEntry,
    /// The `since` of an `UndoDeletions` for this burst.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub since: String,
    /// The `until` of that call.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub until: String,
    /// The history does not reach back to a pause before these deletions, so they may have begun
    /// before `since`.
    #[serde(default)]
    pub is_start_unknown: bool,
}

impl DeletionBurst {
    /// An undo reaches this far beyond both ends: a deletion can be older than its entry in the
    /// history, and clocks differ.
    pub const MARGIN: Duration = Duration::from_mins(1);
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct HistoryEntry {
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub time: String,
    /// Its place in the list, also among entries of the same time.
    pub cursor: String,
    /// The ID of the node that has served the request.
    pub node: String,
    pub node_name: String,
    /// `change`, `deletion`, `object-setting` or `slow`.
    pub kind: String,
    /// Such as an S3 operation or a call of this API. `EntriesLost` stands for entries that the
    /// node could not write.
    pub operation: String,
    /// `client`, `admin`, `token` (an admin token with a limited scope) or `lifecycle`.
    pub actor_kind: String,
    /// The ID of the access key or admin token; `config` for the token of the configuration. For a
    /// session, that of the token with which it ends.
    pub actor_id: Option<String>,
    pub actor_name: Option<String>,
    /// The client's IP address.
    pub client: Option<String>,
    pub request_id: Option<String>,
    pub bucket_id: Option<String>,
    pub bucket: Option<String>,
    pub key: Option<String>,
    /// The error of the request. Its change may have taken effect nevertheless.
    pub failure: Option<String>,
    /// For people: the version, the parameters, or where the time was spent.
    pub detail: Option<String>,
    /// The number of entries that `group` has joined. The other fields are those of the last one.
    /// Absent for a single entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The time of the first of these entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub first_time: Option<String>,
}
