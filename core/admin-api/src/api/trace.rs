//! The recent requests of S3 clients and website visitors, and the traffic of access keys.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct ListRequestsRequest {
    /// The name or the full ID of an access key.
    pub access_key: Option<String>,
    /// A name or the full ID of a bucket. Copies from that bucket match too.
    pub bucket: Option<String>,
    /// Only requests that were refused, have failed, or were broken off.
    pub failed: bool,
    /// The `cursor` of an earlier answer: only requests that have ended since then match.
    pub after: Option<String>,
    /// The most requests; by default 100.
    #[cfg_attr(test, schemars(range(min = 1, max = ListRequestsRequest::LIMIT_MAX)))]
    pub limit: Option<u32>,
}

impl ListRequestsRequest {
    pub const LIMIT_MAX: u32 = 2000;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ListRequestsResponse {
    /// The newest matches, oldest first. The last failure of each known key and cause has priority,
    /// for up to half of `limit`.
    pub requests: Vec<TracedRequest>,
    /// To follow new requests, pass this as `after`, to any node.
    pub cursor: String,
    /// Whether `limit` has left out older matches.
    pub has_more: bool,
    /// The nodes whose requests are missing, with the reason.
    pub missing_nodes: BTreeMap<String, String>,
    /// One sentence for each missing node, and then some about requests that were missed since
    /// `after`.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct TracedRequest {
    /// When the request ended, by the clock of its node.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub time: String,
    /// The ID of the node that has served the request.
    pub node: String,
    pub node_name: String,
    pub request_id: Option<String>,
    /// `s3`, `web`, or `console` for an access key that has signed in there.
    pub api: String,
    /// The client's IP address.
    pub client: Option<String>,
    /// The key that the request names, even with a wrong signature. An unknown ID is shortened,
    /// because it may be a secret.
    pub access_key_id: Option<String>,
    /// Only for a known key.
    pub access_key_name: Option<String>,
    /// Whether the request was signed with the secret from before the key's rotation.
    #[serde(default)]
    pub used_previous_secret: bool,
    /// An S3 operation, or the method of a request to a website.
    pub operation: String,
    pub bucket: Option<String>,
    /// The key of the object.
    pub object: Option<String>,
    /// `BUCKET/KEY` of the source of a copy, or of the page that a website has sent instead.
    pub source: Option<String>,
    pub status: u16,
    pub bytes_received: u64,
    pub bytes_sent: u64,
    pub duration_micros: u64,
    /// The error code. Only for a failed request, whose status may be 200 if it has failed later or
    /// in part.
    pub error: Option<String>,
    /// For scripts, such as `MissingPermission`. It repeats `error` if the node knows no more.
    pub cause: Option<String>,
    /// Why the request has failed.
    pub reason: Option<String>,
    /// What the operator can do about the failure.
    pub advice: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ListKeyTrafficResponse {
    /// By access key ID. An absent key has signed no request since `since`, except perhaps at the
    /// missing nodes.
    pub keys: BTreeMap<String, KeyTraffic>,
    /// From this time on, each node that has answered has counted all requests. The counts may
    /// include earlier ones.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub since: String,
    /// The nodes whose counts are missing, with the reason.
    pub missing_nodes: BTreeMap<String, String>,
    /// Sentences about the missing nodes.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct LocalListKeyTrafficResponse {
    /// By access key ID.
    pub keys: BTreeMap<String, KeyTraffic>,
    /// An absent key has signed no request to this node for so long.
    pub counted_secs: u64,
}

/// The requests with a valid signature of one access key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct KeyTraffic {
    pub requests: u64,
    pub bytes_received: u64,
    pub bytes_sent: u64,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub last_used: String,
    /// The earliest time from which a node has counted these requests.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub since: String,
}
