//! Event notifications: the rules of a bucket, and the events that wait for their delivery.

use mews_base::{
    id::{NodeId, VersionId},
    time::Timestamp,
};
use serde::{Deserialize, Serialize};

/// A rule of a bucket's notification configuration, in the form in which the client has sent it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NotificationRule {
    #[serde(rename = "i")]
    pub id: String,
    #[serde(rename = "k")]
    pub kind: Destination,
    /// The ARN of the webhook.
    #[serde(rename = "a")]
    pub arn: String,
    /// Names of events, such as `s3:ObjectCreated:Put`. One with `*` at its end stands for all that
    /// begin like it.
    #[serde(rename = "e")]
    pub events: Vec<String>,
    /// The prefix of the keys that the rule matches.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The suffix of these keys.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub suffix: Option<String>,
}

/// The element of the configuration in which a rule was sent. All three mean a webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Destination {
    #[serde(rename = "q")]
    Queue,
    #[serde(rename = "t")]
    Topic,
    #[serde(rename = "f")]
    Function,
}

/// The value of a row in [`Table::Event`](crate::Table::Event), keyed by
/// [`key::event`](super::key::event). Local to each replica of the object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRow {
    /// Without the leading `s3:`.
    #[serde(rename = "n")]
    pub name: String,
    /// The key of the object row.
    #[serde(rename = "k", with = "serde_bytes")]
    pub row_key: Vec<u8>,
    /// The time of the event. Later events of an object have a greater one.
    #[serde(rename = "s")]
    pub sequencer: VersionId,
    /// The object's version, in a bucket with versioning.
    #[serde(rename = "v", default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Size and entity tag of a new object.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub object: Option<(u64, String)>,
    /// Only for an event in the format of MinIO: the stored header fields of a new object.
    #[serde(rename = "m", default, skip_serializing_if = "Option::is_none")]
    pub minio_headers: Option<Vec<(String, serde_bytes::ByteBuf)>>,
    /// The ID of the rule.
    #[serde(rename = "r")]
    pub rule: String,
    /// The bucket's name in the request.
    #[serde(rename = "b")]
    pub bucket: String,
    #[serde(rename = "c")]
    pub cause: EventSource,
    /// When the event reached the first replica, by its clock.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    pub arrived_at: Option<Timestamp>,
}

/// The request that caused an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventSource {
    /// The ID of the request.
    #[serde(rename = "r")]
    pub request: String,
    /// The node that has served it.
    #[serde(rename = "n")]
    pub node: NodeId,
    /// The ID of the access key; `None` for unsigned requests.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub sender: Option<String>,
    /// The client's address.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

/// The value of a row in [`Table::Delivered`](crate::Table::Delivered), with the key of the event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveredRow {
    /// When this replica learned of the delivery.
    #[serde(rename = "t")]
    pub at: Timestamp,
}
