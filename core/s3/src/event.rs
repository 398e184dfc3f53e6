//! Event notifications: the reason for a change, events that are reported on their own, and the document that a webhook
//! receives.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/notification-content-structure.html>

use std::{sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_base::{date, id::Position, time::Timestamp};
use mews_cluster::{quorum, task::Cx, view::View};
use mews_domain::notification::{EventContext, TEST_EVENT};
use mews_store::{
    Batch, Op, Outcome,
    table::{
        event::{EventRow, EventSource},
        key,
        object::ObjectRow,
    },
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde_json::{Value, json};

use crate::{
    access::{Requirement, policy::resolve_client},
    call::{ResolvedBucket, Target},
    error::S3Error,
    request::{Operation, Request},
};

/// How long the replicas remember that an event was delivered. Also covers writes that reach one of them late.
pub const DELIVERY_RETENTION: Duration = Duration::from_secs(600);

/// `None` unless the request writes to a bucket with event notifications.
pub(super) fn build_context(
    cx: Cx,
    view: &View,
    request: &Request,
    sender: Option<&str>,
    bucket: &ResolvedBucket,
) -> Option<Arc<EventContext>> {
    let rules = &bucket.row.notifications.value;
    if rules.is_empty() || request.op.needs() != Requirement::Write {
        return None;
    }
    #[allow(clippy::wildcard_enum_match_arm, reason = "the others create no objects")]
    let created_event = match request.op {
        Operation::PostObject => "s3:ObjectCreated:Post",
        Operation::CopyObject => "s3:ObjectCreated:Copy",
        Operation::CompleteMultipartUpload => "s3:ObjectCreated:CompleteMultipartUpload",
        _ => "s3:ObjectCreated:Put",
    };
    Some(Arc::new(EventContext {
        rules: rules.clone(),
        bucket: bucket.name.clone(),
        created_event,
        removed_prefix: "s3:ObjectRemoved",
        cause: build_cause(cx, view, request, sender),
    }))
}

pub(super) fn build_cause(
    cx: Cx,
    view: &View,
    request: &Request,
    sender: Option<&str>,
) -> EventSource {
    let address = resolve_client(request, &view.config).0.map(|address| address.to_string());
    let (request, sender) = (cx.request_id().to_text(), sender.map(str::to_owned));
    EventSource { request, node: view.node, sender, address }
}

/// Queues the event of an earlier try of the same request, which may have reached too few replicas. Idempotent.
pub(crate) async fn report_change(
    cx: Cx,
    view: &View,
    target: &Target,
    row: &ObjectRow,
) -> Result<(), S3Error> {
    enqueue_event(cx, view, target, row.last_modified(), target.event_op(row)).await
}

/// Queues the event of a change made `at` this time, in a batch of its own. Skips old changes: replicas have forgotten
/// their delivery, and no client retries for so long.
pub(crate) async fn enqueue_event(
    cx: Cx,
    view: &View,
    target: &Target,
    at: Timestamp,
    event: Option<Op>,
) -> Result<(), S3Error> {
    let event = event.filter(|_| is_recent(cx, at));
    enqueue_all(cx, view, target.position, event.into_iter().collect()).await
}

fn is_recent(cx: Cx, at: Timestamp) -> bool {
    cx.now().wall < at.after(DELIVERY_RETENTION / 2)
}

/// Like [`report_change`], for several objects at one position.
pub(crate) async fn report_changes(
    cx: Cx,
    view: &View,
    position: Position,
    changes: Vec<(&Target, ObjectRow)>,
) -> Result<(), S3Error> {
    let recent = changes.into_iter().filter(|(_, row)| is_recent(cx, row.last_modified()));
    let events = recent.filter_map(|(target, row)| target.event_op(&row)).collect();
    enqueue_all(cx, view, position, events).await
}

async fn enqueue_all(
    cx: Cx,
    view: &View,
    position: Position,
    events: Vec<Op>,
) -> Result<(), S3Error> {
    if events.is_empty() {
        return Ok(());
    }
    match quorum::write(cx, view, position, Batch::new(cx.now().wall, events)).await? {
        Outcome::Applied(_) => Ok(()),
        Outcome::Refused { guard } => panic!("guard {guard} of a batch without guards"),
    }
}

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
        (object_json["size"], object_json["eTag"]) = (json!(size), json!(etag));
    }
    if let Some(version) = version {
        object_json["versionId"] = json!(version);
    }
    // AWS reports this principal and address in lifecycle events.
    let by_rule = name.starts_with("Lifecycle").then_some("s3.amazonaws.com");
    let sender = by_rule.or(cause.sender.as_deref()).unwrap_or("Anonymous");
    let address = by_rule.or(cause.address.as_deref()).unwrap_or_default();
    json!({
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
                    "ownerIdentity": { "principalId": key::bucket_of(row_key).map(|id| id.to_string()) },
                    "arn": format!("arn:aws:s3:::{bucket}"),
                },
                "object": object_json,
            },
        }],
    })
}
