//! Event notifications: which changes of objects a bucket reports, and to which webhook.

mod filter;

use std::{sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
pub use filter::KeyFilter;
use mews_base::{date, id::VersionId};
use mews_store::{
    Op, Table,
    table::{
        self,
        event::{EventRow, EventSource, NotificationRule},
        key,
        object::{Content, Meta, ObjectRow, VersionSlot},
    },
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde_json::{Value, json};

use crate::data::{Target, Version};

/// The events that are reported, by their names on AWS.
pub const EVENT_NAMES: [&str; 8] = [
    "s3:ObjectCreated:Put",
    "s3:ObjectCreated:Post",
    "s3:ObjectCreated:Copy",
    "s3:ObjectCreated:CompleteMultipartUpload",
    "s3:ObjectRemoved:Delete",
    "s3:ObjectRemoved:DeleteMarkerCreated",
    "s3:LifecycleExpiration:Delete",
    "s3:LifecycleExpiration:DeleteMarkerCreated",
];

/// The event by which a webhook is tested, without the leading `s3:`.
pub const TEST_EVENT: &str = "TestEvent";

/// The webhook that an ARN names: `arn:mews:webhook:::NAME`, MinIO's
/// `arn:minio:sqs:REGION:NAME:webhook`, or any ARN of AWS that ends with the name, because some
/// tools accept nothing else.
pub fn webhook_name(arn: &str) -> Option<&str> {
    let parts: Vec<&str> = arn.split(':').collect();
    let name = match parts[..] {
        ["arn", "minio", "sqs", _, name, "webhook"] => name,
        ["arn", "mews", "webhook", "", "", name] => name,
        ["arn", "aws", "sqs" | "sns", _, _, name] => name,
        ["arn", "aws", "lambda", _, _, "function", name] => name,
        _ => return None,
    };
    Some(name).filter(|name| is_webhook_name(name))
}

/// Whether the receiver behind this ARN expects the events of MinIO.
pub fn is_minio_arn(arn: &str) -> bool {
    arn.starts_with("arn:minio:")
}

/// Whether a webhook can have this name. It is a part of ARNs and of row keys.
pub fn is_webhook_name(name: &str) -> bool {
    let letter = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    (1..=64).contains(&name.len()) && name.bytes().all(letter)
}

/// Whether a rule's event pattern, which may end with `*`, matches this event name.
fn pattern_matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(family) => name.starts_with(family),
        None => pattern == name,
    }
}

/// Whether a rule asks for the event with this name.
pub fn covers_event(rule: &NotificationRule, name: &str) -> bool {
    rule.events.iter().any(|pattern| pattern_matches(pattern, name))
}

/// The data of a request or job from which its events are built.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventContext {
    /// The rules of the bucket.
    pub rules: Vec<NotificationRule>,
    /// The name of the bucket in the request.
    pub bucket: String,
    /// The event of a new object.
    pub created_event: &'static str,
    /// The prefix of deletion events, such as `s3:ObjectRemoved`.
    pub removed_prefix: &'static str,
    pub cause: EventSource,
}

/// The change that an event is about.
struct ObjectChange<'a> {
    name: String,
    row_key: &'a [u8],
    /// The version and row key that identify the event on all nodes.
    identity: (VersionId, &'a [u8]),
    sequencer: VersionId,
    version: Option<String>,
    meta: Option<&'a Meta>,
}

impl EventContext {
    /// The event and the key of its row, if a rule asks for it.
    fn build_event(&self, change: ObjectChange<'_>) -> Option<(Vec<u8>, EventRow)> {
        let ObjectChange { name, row_key, identity, sequencer, version, meta } = change;
        let key = key::parse_object_key(row_key);
        let rules = self.rules.iter().filter(|rule| covers_event(rule, &name));
        let rule = filter::find_rule(rules, &String::from_utf8_lossy(key))?;
        let event = EventRow {
            name: name.trim_start_matches("s3:").to_owned(),
            row_key: row_key.to_vec(),
            sequencer,
            version,
            object: meta.map(|meta| (meta.size, meta.etag.clone())),
            minio_headers: is_minio_arn(&rule.arn)
                .then(|| meta.map_or_default(|meta| meta.headers.clone())),
            rule: rule.id.clone(),
            bucket: self.bucket.clone(),
            cause: self.cause.clone(),
            arrived_at: None,
        };
        let (version, row_key) = identity;
        Some((key::event(webhook_name(&rule.arn)?, version, row_key), event))
    }
}

pub fn enqueue_op((key, event): (Vec<u8>, EventRow)) -> Op {
    Op::Merge { table: Table::Event, key, value: table::encode(&event), inline: None }
}

impl Target {
    /// Makes writes to this target queue events.
    #[must_use]
    pub fn with_events(mut self, context: Option<&Arc<EventContext>>) -> Self {
        self.event_context = context.cloned();
        self
    }

    /// The event of a new object row, for the batch that writes it.
    pub fn event_op(&self, row: &ObjectRow) -> Option<Op> {
        self.event_row(row).map(enqueue_op)
    }

    fn event_row(&self, row: &ObjectRow) -> Option<(Vec<u8>, EventRow)> {
        let context = self.event_context.as_deref()?;
        let meta = row.content.meta();
        let name = match (meta, self.slot) {
            (Some(_), _) => context.created_event.to_owned(),
            (None, Some(_)) => format!("{}:DeleteMarkerCreated", context.removed_prefix),
            (None, None) => format!("{}:Delete", context.removed_prefix),
        };
        let version = (self.slot == Some(VersionSlot::Id)).then(|| row.version.to_string());
        let row_key = &self.row_key[..];
        let identity = (row.version, &self.row_key[..]);
        context.build_event(ObjectChange {
            name,
            row_key,
            identity,
            sequencer: row.version,
            version,
            meta,
        })
    }

    /// The event of a deletion by version ID. `removed` is the ID in the deleted row; the sequencer
    /// `at` is later.
    pub fn removal_event_op(
        &self,
        version: Version,
        removed: VersionId,
        at: VersionId,
    ) -> Option<Op> {
        let context = self.event_context.as_deref()?;
        let version_key = self.version_key(version);
        let event = context.build_event(ObjectChange {
            name: format!("{}:Delete", context.removed_prefix),
            row_key: &self.row_key,
            identity: (removed, &version_key),
            sequencer: at,
            version: Some(version.to_string()),
            meta: None,
        });
        event.map(enqueue_op)
    }

    /// Removes the event of a write attempt that a retry replaces.
    pub fn cancel_event_op(&self, attempt: VersionId, content: &Content) -> Option<Op> {
        let (key, _) = self.event_row(&ObjectRow::new(attempt, content.clone()))?;
        Some(Op::Remove { table: Table::Event, key })
    }
}

/// How long the replicas remember that an event was delivered. Also covers writes that reach one of
/// them late.
pub const DELIVERY_RETENTION: Duration = Duration::from_mins(10);

/// Keys are form-encoded, except for their slashes.
const KEY_ENCODE_SET: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'*').remove(b'/').remove(b' ');

/// The JSON document that a webhook receives: that of AWS, with the two fields that MinIO adds.
pub fn to_json(event: &EventRow, region: &str) -> Value {
    let EventRow { name, row_key, sequencer, version, object, rule, bucket, cause, .. } = event;
    let time = date::to_iso8601(event.arrived_at.unwrap_or_default());
    let host = STANDARD.encode(cause.node.0);
    if name == TEST_EVENT {
        return json!({
            "Service": "Amazon S3",
            "Event": "s3:TestEvent",
            "Time": time,
            "Bucket": bucket,
            "RequestId": cause.request,
            "HostId": host,
        });
    }
    let key = key::parse_object_key(row_key);
    let encoded = percent_encode(key, KEY_ENCODE_SET).to_string().replace(' ', "+");
    let mut object_json = json!({ "key": encoded, "sequencer": hex::encode_upper(sequencer.0) });
    if let Some((size, etag)) = object {
        object_json["size"] = json!(size);
        object_json["eTag"] = json!(etag);
    }
    if let Some(version) = version {
        object_json["versionId"] = json!(version);
    }
    // AWS reports this principal and address in lifecycle events.
    let by_rule = name.starts_with("Lifecycle").then_some("s3.amazonaws.com");
    let sender = by_rule.or(cause.sender.as_deref()).unwrap_or("Anonymous");
    let address = by_rule.or(cause.address.as_deref()).unwrap_or_default();
    let mut document = json!({
        "EventName": format!("s3:{name}"),
        "Key": format!("{bucket}/{}", String::from_utf8_lossy(key)),
        "Records": [{
            "eventVersion": "2.1",
            "eventSource": "aws:s3",
            "awsRegion": region,
            "eventTime": time,
            "eventName": name,
            "userIdentity": { "principalId": sender },
            "requestParameters": { "sourceIPAddress": address },
            "responseElements": { "x-amz-request-id": cause.request, "x-amz-id-2": host },
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": rule,
                "bucket": {
                    "name": bucket,
                    "ownerIdentity": {
                        "principalId": key::bucket_of(row_key).map(|id| id.to_string()),
                    },
                    "arn": format!("arn:aws:s3:::{bucket}"),
                },
                "object": object_json,
            },
        }],
    });
    if event.minio_headers.is_some() {
        convert_to_minio(&mut document["Records"][0], event);
    }
    document
}

/// Receivers that were written for MinIO select records by its names, and ignore all others.
fn convert_to_minio(record: &mut Value, event: &EventRow) {
    record["eventName"] = json!(format!("s3:{}", event.name));
    record["eventSource"] = json!("minio:s3");
    record["requestParameters"]["principalId"] = record["userIdentity"]["principalId"].clone();
    record["requestParameters"]["region"] = record["awsRegion"].clone();
    let host = &record["requestParameters"]["sourceIPAddress"];
    record["source"] = json!({ "host": host, "port": "", "userAgent": "" });
    if event.object.is_none() {
        return;
    }
    let mut metadata = json!({ "content-type": "binary/octet-stream" });
    for (name, value) in event.minio_headers.iter().flatten() {
        // MinIO writes `X-Amz-Meta-My-Name`, but `cache-control`.
        let mut words: Vec<_> = name.split('-').map(str::to_owned).collect();
        if name.starts_with("x-amz-") {
            words.iter_mut().filter_map(|it| it.get_mut(..1)).for_each(str::make_ascii_uppercase);
        }
        metadata[words.join("-")] = json!(String::from_utf8_lossy(value));
    }
    record["s3"]["object"]["contentType"] = metadata["content-type"].clone();
    record["s3"]["object"]["userMetadata"] = metadata;
}
