//! Event notifications: the reason for a change, and events that are reported on their own.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/notification-content-structure.html>

use mews_base::{id::Position, time::Timestamp};
use mews_cluster::{quorum, task::Cx};
use mews_domain::{
    bucket::find::ResolvedBucket,
    client::resolve_client,
    data::Target,
    notification::{DELIVERY_RETENTION, EventContext},
};
use mews_store::{
    Batch, Op, Outcome,
    table::{event::EventSource, object::ObjectRow},
};

use mews_domain::bucket::find::find_bucket_locally;

use crate::{
    error::S3Error,
    request::{Operation, Request, Requirement},
};

/// `None` unless the request writes to a bucket with event notifications.
pub(super) fn build_context(
    cx: &Cx,
    request: &Request,
    sender: Option<&str>,
    bucket: &ResolvedBucket,
) -> Option<EventContext> {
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
    Some(EventContext {
        rules: rules.clone(),
        bucket: bucket.name.clone(),
        created_event,
        removed_prefix: "s3:ObjectRemoved",
        cause: build_cause(cx, request, sender),
    })
}

/// The bucket's name in events. Receivers fetch objects by that name, so a local alias stays,
/// unless it is the global name of another bucket: all owners share the webhooks.
pub(super) async fn choose_bucket_name(
    cx: &Cx,
    bucket: &ResolvedBucket,
) -> Result<String, S3Error> {
    let is_global = bucket.row.global_aliases().any(|alias| alias == bucket.name);
    if is_global || find_bucket_locally(cx, &bucket.name).await?.is_none() {
        return Ok(bucket.name.clone());
    }
    Ok(bucket.row.global_aliases().next().map_or_else(|| bucket.id.to_string(), str::to_owned))
}

pub(super) fn build_cause(cx: &Cx, request: &Request, sender: Option<&str>) -> EventSource {
    let address =
        resolve_client(&request.head, &cx.view().config).0.map(|address| address.to_string());
    let request = cx.request_id().to_text();
    let sender = sender.map(str::to_owned);
    EventSource { request, node: cx.view().node, sender, address }
}

/// Queues the event of an earlier try of the same request, which may have reached too few replicas.
/// Idempotent.
pub(crate) async fn report_change(
    cx: &Cx,
    target: &Target,
    row: &ObjectRow,
) -> Result<(), S3Error> {
    enqueue_event(cx, target, row.last_modified(), target.event_op(row)).await
}

/// Queues the event of a change made `at` this time, in a batch of its own. Skips old changes:
/// replicas have forgotten their delivery, and no client retries for so long.
pub(crate) async fn enqueue_event(
    cx: &Cx,
    target: &Target,
    at: Timestamp,
    event: Option<Op>,
) -> Result<(), S3Error> {
    let event = event.filter(|_| is_recent(cx, at));
    enqueue_all(cx, target.position, event.into_iter().collect()).await
}

fn is_recent(cx: &Cx, at: Timestamp) -> bool {
    cx.now().wall < at.after(DELIVERY_RETENTION / 2)
}

/// Like [`report_change`], for several objects at one position.
pub(crate) async fn report_changes(
    cx: &Cx,
    position: Position,
    changes: Vec<(&Target, ObjectRow)>,
) -> Result<(), S3Error> {
    let recent = changes.into_iter().filter(|(_, row)| is_recent(cx, row.last_modified()));
    let events = recent.filter_map(|(target, row)| target.event_op(&row)).collect();
    enqueue_all(cx, position, events).await
}

async fn enqueue_all(cx: &Cx, position: Position, events: Vec<Op>) -> Result<(), S3Error> {
    if events.is_empty() {
        return Ok(());
    }
    match quorum::write(cx, position, Batch::new(cx.now().wall, events)).await? {
        Outcome::Applied(_) => Ok(()),
        Outcome::Refused { guard } => panic!("guard {guard} of a batch without guards"),
    }
}
