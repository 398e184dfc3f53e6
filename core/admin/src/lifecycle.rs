//! Lifecycle rules in the JSON of aws-cli.

use mews_base::date;
use mews_store::table::lifecycle::{Expiration, LifecycleRule, RuleFilter};
use serde_json::{Map, Value, json};

/// `None` without rules.
pub(super) fn to_json(rules: &[LifecycleRule]) -> Option<Vec<Value>> {
    (!rules.is_empty()).then(|| rules.iter().map(rule_json).collect())
}

fn rule_json(rule: &LifecycleRule) -> Value {
    let LifecycleRule { id, enabled, prefix, filter, expiration, noncurrent, abort_days } = rule;
    let mut object = Map::new();
    let mut add = |name: &str, value| object.insert(name.to_owned(), value);
    add("ID", json!(id));
    add("Status", json!(if *enabled { "Enabled" } else { "Disabled" }));
    match prefix {
        Some(prefix) => add("Prefix", json!(prefix)),
        None => add("Filter", filter_json(filter)),
    };
    if let Some(expiration) = expiration {
        let expiration = match expiration {
            Expiration::Days(days) => json!({ "Days": days }),
            Expiration::Date(at) => json!({ "Date": date::to_iso8601(*at) }),
            Expiration::Marker(marker) => json!({ "ExpiredObjectDeleteMarker": marker }),
        };
        add("Expiration", expiration);
    }
    if let Some(noncurrent) = noncurrent {
        let mut expiration = json!({ "NoncurrentDays": noncurrent.days });
        if let Some(kept) = noncurrent.versions_kept {
            expiration["NewerNoncurrentVersions"] = json!(kept);
        }
        add("NoncurrentVersionExpiration", expiration);
    }
    if let Some(days) = abort_days {
        add("AbortIncompleteMultipartUpload", json!({ "DaysAfterInitiation": days }));
    }
    Value::Object(object)
}

fn filter_json(filter: &[RuleFilter]) -> Value {
    let mut object = json!({});
    let mut tags = Vec::new();
    for predicate in filter {
        match predicate {
            RuleFilter::Prefix(prefix) => object["Prefix"] = json!(prefix),
            RuleFilter::Tag(key, value) => tags.push(json!({ "Key": key, "Value": value })),
            RuleFilter::Larger(size) => object["ObjectSizeGreaterThan"] = json!(size),
            RuleFilter::Smaller(size) => object["ObjectSizeLessThan"] = json!(size),
            RuleFilter::And(all) => {
                let mut all = filter_json(all);
                if let Some(tag) = all.as_object_mut().and_then(|all| all.remove("Tag")) {
                    all["Tags"] = json!([tag]);
                }
                object["And"] = all;
            }
        }
    }
    match tags.len() {
        0 => {}
        1 => object["Tag"] = tags.remove(0),
        _ => object["Tags"] = Value::Array(tags),
    }
    object
}
