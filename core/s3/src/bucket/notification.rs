//! GetBucketNotificationConfiguration, PutBucketNotificationConfiguration.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketNotificationConfiguration.html>

use bytes::Bytes;
use mews_base::time::Stamp;
use mews_cluster::task::Cx;
use mews_domain::notification::{
    EVENT_NAMES, KeyFilter, TEST_EVENT, covers_event, enqueue_op, is_minio_arn, webhook_name,
};
use mews_store::table::{
    access::{BucketRow, Lww},
    event::{Destination, EventRow, NotificationRule},
    key,
};
use serde::{Deserialize, Serialize, de::IgnoredAny};

use super::setting::{Setting, rule_id, store_setting};
use crate::{
    call::{Response, S3Call},
    error::{Code, S3Error},
    event,
    request::KEY_MAX,
    xml,
};

const ROOT: &str = "NotificationConfiguration";

/// The maximum on AWS.
const RULES_MAX: usize = 100;

/// The events of one rule: more than there are names.
const EVENTS_MAX: usize = 32;

/// In characters.
const ID_MAX: usize = 255;

const WILDCARD_EVENTS: [&str; 3] =
    ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:LifecycleExpiration:*"];

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct NotificationXml {
    #[serde(default)]
    topic_configuration: Vec<EventRuleXml>,
    #[serde(default)]
    queue_configuration: Vec<EventRuleXml>,
    #[serde(default)]
    cloud_function_configuration: Vec<EventRuleXml>,
    #[serde(default, skip_serializing)]
    event_bridge_configuration: Vec<IgnoredAny>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct EventRuleXml {
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cloud_function: Option<String>,
    #[serde(default)]
    event: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    filter: Option<EventFilterXml>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EventFilterXml {
    #[serde(rename = "S3Key")]
    key: Option<KeyFilterXml>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyFilterXml {
    #[serde(rename = "FilterRule", default)]
    rules: Vec<FilterRuleXml>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct FilterRuleXml {
    name: String,
    #[serde(default)]
    value: String,
}

/// The notification configuration of a bucket.
pub(crate) struct Notifications;

impl Setting for Notifications {
    type Value = Vec<NotificationRule>;
    type Row = BucketRow;
    // A node with the earlier rules would acknowledge writes without their events.
    const GUARDS_WRITES: bool = true;
    const UNSET_ERROR: Option<(Code, &str)> = None;

    fn field_mut(row: &mut BucketRow) -> &mut Lww<Vec<NotificationRule>> {
        &mut row.notifications
    }

    fn parse(document: &[u8]) -> Result<Vec<NotificationRule>, S3Error> {
        let configuration: NotificationXml = xml::parse_strict(document, ROOT)?;
        if !configuration.event_bridge_configuration.is_empty() {
            return Err(S3Error::not_implemented("EventBridgeConfiguration"));
        }
        let lists = [
            (Destination::Topic, configuration.topic_configuration),
            (Destination::Queue, configuration.queue_configuration),
            (Destination::Function, configuration.cloud_function_configuration),
        ];
        let all = lists
            .into_iter()
            .flat_map(|(kind, list)| list.into_iter().map(move |rule| (kind, rule)));
        let mut rules: Vec<NotificationRule> = Vec::new();
        for ((kind, rule), number) in all.zip(0_u64..) {
            let id = rule_id(rule.id.as_deref(), document, number);
            let rule = rule.parse(kind, id)?;
            if rules.iter().any(|before| before.id == rule.id) {
                let message = "Same ID used for multiple configurations. IDs must be unique";
                return Err(S3Error::invalid_argument("Id", rule.id, message));
            }
            if let Some(before) = rules.iter().find(|before| rules_overlap(before, &rule)) {
                return Err(overlap_error(before, &rule));
            }
            if rules.len() == RULES_MAX {
                return Err(xml::malformed_error(&format!(
                    "it has more than {RULES_MAX} configurations"
                )));
            }
            rules.push(rule);
        }
        Ok(rules)
    }

    fn to_xml(rules: &Vec<NotificationRule>) -> Result<Bytes, S3Error> {
        let of = |kind| rules.iter().filter(move |rule| rule.kind == kind).map(EventRuleXml::from);
        let configuration = NotificationXml {
            topic_configuration: of(Destination::Topic).collect(),
            queue_configuration: of(Destination::Queue).collect(),
            cloud_function_configuration: of(Destination::Function).collect(),
            event_bridge_configuration: Vec::new(),
        };
        xml::to_xml(ROOT, &configuration)
    }
}

/// Whether an event may match both rules.
fn rules_overlap(a: &NotificationRule, b: &NotificationRule) -> bool {
    EVENT_NAMES.iter().any(|name| covers_event(a, name) && covers_event(b, name))
        && KeyFilter::of(a).overlaps(&KeyFilter::of(b))
}

/// `mc event add --ignore-existing` reports success if it gets MinIO's message. That is true only
/// if the earlier rule sends all events of the later one, so other overlaps get the message of AWS.
fn overlap_error(earlier: &NotificationRule, later: &NotificationRule) -> S3Error {
    let is_repeated = earlier.arn == later.arn
        && earlier.prefix == later.prefix
        && earlier.suffix == later.suffix
        && EVENT_NAMES.iter().all(|name| covers_event(earlier, name) || !covers_event(later, name));
    let message = if is_repeated && is_minio_arn(&later.arn) {
        "An object key name filtering rule defined with overlapping prefixes, overlapping \
         suffixes, or overlapping combinations of prefixes and suffixes for the same event types."
    } else {
        "Configuration is ambiguously defined. Cannot have overlapping suffixes in two rules if \
         the prefixes are overlapping for the same event type."
    };
    S3Error::invalid_argument("Id", format!("{}, {}", earlier.id, later.id), message)
}

impl EventRuleXml {
    fn parse(self, kind: Destination, id: String) -> Result<NotificationRule, S3Error> {
        if id.chars().count() > ID_MAX || !xml::is_xml_text(&id) {
            let message = format!("An ID has at most {ID_MAX} printable characters.");
            return Err(S3Error::invalid_argument("Id", id, message));
        }
        let arn = match (kind, self.topic, self.queue, self.cloud_function) {
            (Destination::Topic, Some(arn), None, None)
            | (Destination::Queue, None, Some(arn), None)
            | (Destination::Function, None, None, Some(arn)) => arn,
            _ => {
                return Err(xml::malformed_error(
                    "a configuration needs the ARN of its destination",
                ));
            }
        };
        if self.event.is_empty() {
            return Err(xml::malformed_error("a configuration needs at least one Event"));
        }
        if self.event.len() > EVENTS_MAX {
            return Err(xml::malformed_error(&format!(
                "a configuration has more than {EVENTS_MAX} events"
            )));
        }
        let is_known = |event: &&String| {
            EVENT_NAMES.contains(&event.as_str()) || WILDCARD_EVENTS.contains(&event.as_str())
        };
        if let Some(event) = self.event.iter().find(|event| !is_known(event)) {
            let message = format!(
                "A specified event is not supported for notifications. Supported are {}, and the \
                 events that these include.",
                WILDCARD_EVENTS.join(", ")
            );
            return Err(S3Error::invalid_argument("Event", event, message));
        }
        let mut prefix = None;
        let mut suffix = None;
        let filter = self.filter.and_then(|filter| filter.key).map(|key| key.rules);
        for FilterRuleXml { name, value } in filter.unwrap_or_default() {
            let place = match name.to_ascii_lowercase().as_str() {
                "prefix" => &mut prefix,
                "suffix" => &mut suffix,
                _ => {
                    let message = "filter rule name must be either prefix or suffix";
                    return Err(S3Error::invalid_argument("FilterRule.Name", name, message));
                }
            };
            if value.len() > KEY_MAX || !xml::is_xml_text(&value) {
                let message = format!(
                    "Size of filter rule value cannot exceed {KEY_MAX} bytes in UTF-8 \
                     representation"
                );
                return Err(S3Error::invalid_argument("FilterRule.Value", value, message));
            }
            if place.replace(value).is_some() {
                let message = format!("Cannot specify more than one {name} rule in a filter.");
                return Err(S3Error::invalid_argument("FilterRule.Name", name, message));
            }
        }
        Ok(NotificationRule { id, kind, arn, events: self.event, prefix, suffix })
    }
}

impl From<&NotificationRule> for EventRuleXml {
    fn from(rule: &NotificationRule) -> Self {
        let NotificationRule { id, kind, arn, events, prefix, suffix } = rule;
        let arn_of = |wanted| (*kind == wanted).then(|| arn.clone());
        let rules =
            [("prefix", prefix), ("suffix", suffix)].into_iter().filter_map(|(name, value)| {
                Some(FilterRuleXml { name: name.to_owned(), value: value.clone()? })
            });
        let rules: Vec<_> = rules.collect();
        Self {
            id: Some(id.clone()),
            topic: arn_of(Destination::Topic),
            queue: arn_of(Destination::Queue),
            cloud_function: arn_of(Destination::Function),
            event: events.clone(),
            filter: (!rules.is_empty())
                .then_some(EventFilterXml { key: Some(KeyFilterXml { rules }) }),
        }
    }
}

/// Only the operator can add webhooks. Each new one gets a test event, unless it was written for
/// MinIO, which sends none.
pub(crate) async fn put_bucket_notification_configuration(
    cx: &Cx,
    call: &S3Call,
) -> Result<Response, S3Error> {
    let document = call.read_document(cx).await?;
    let rules = Notifications::parse(&document)?;
    let is_known =
        |arn: &str| webhook_name(arn).is_some_and(|name| cx.view().config.has_webhook(name));
    if let Some(rule) = rules.iter().find(|rule| !is_known(&rule.arn)) {
        let message = "Unable to validate the following destination configurations: the ARN names \
             no webhook of this server. It must look like arn:mews:webhook:::NAME, and the \
             operator must add [[webhook]] with this name to the configuration.";
        return Err(S3Error::invalid_argument("Arn", &rule.arn, message));
    }
    let before = &call.bucket().row.notifications.value;
    let mut tested: Vec<&str> = before.iter().filter_map(|rule| webhook_name(&rule.arn)).collect();
    let skips = call.request.header("x-amz-skip-destination-validation");
    let skips = skips.is_some_and(|value| value.eq_ignore_ascii_case(b"true"));
    for rule in rules.iter().filter(|rule| !skips && !is_minio_arn(&rule.arn)) {
        let Some(name) = webhook_name(&rule.arn).filter(|name| !tested.contains(name)) else {
            continue;
        };
        tested.push(name);
        queue_test_event(cx, call, name).await?;
    }
    store_setting::<Notifications>(cx, call, rules).await?;
    Ok(Response::empty(200))
}

/// Queues a test event, beside the events of the bucket's first index shard.
async fn queue_test_event(cx: &Cx, call: &S3Call, webhook: &str) -> Result<(), S3Error> {
    let target = call.bucket().target(b"");
    let version = cx.new_version_after(Stamp(0));
    let sender = call.signer.as_ref().map(|signer| &*signer.id);
    let event = EventRow {
        name: TEST_EVENT.to_owned(),
        row_key: target.row_key.clone(),
        sequencer: version,
        version: None,
        object: None,
        minio_headers: None,
        rule: String::new(),
        bucket: call.bucket().name.clone(),
        cause: event::build_cause(cx, &call.request, sender),
        arrived_at: None,
    };
    let event = enqueue_op((key::event(webhook, version, &target.row_key), event));
    event::enqueue_event(cx, &target, cx.now().wall, Some(event)).await
}
