//! Response headers that say when a lifecycle rule applies: `x-amz-expiration`, `x-amz-abort-date`
//! and `x-amz-abort-rule-id`.

use mews_base::{date, time::Timestamp};
use mews_domain::{
    lifecycle::{DueRule, ItemKind, LifecycleItem, find_due_rule},
    upload::Upload,
};
use mews_store::table::object::Tags;
use percent_encoding::utf8_percent_encode;

use crate::{
    call::{Response, S3Call},
    list::page::URL_ENCODE_SET,
};

/// Adds when the current version of the request's object expires.
pub(crate) fn add_header(
    response: Response,
    call: &S3Call,
    size: u64,
    tags: &Tags,
    modified: Timestamp,
) -> Response {
    let kind = ItemKind::Current;
    let size = Some(size);
    let tags = Some(tags);
    let item = LifecycleItem { kind, key: b"", size, tags, since: modified };
    let Some((date, id)) = find_first_rule(call, item) else { return response };
    response.header("x-amz-expiration", format!("expiry-date=\"{date}\", rule-id=\"{id}\""))
}

/// Adds when the request's upload is aborted if it is not completed.
pub(crate) fn add_abort_headers(response: Response, call: &S3Call, upload: &Upload) -> Response {
    let since = upload.id.stamp().wall();
    let item = LifecycleItem { kind: ItemKind::Upload, key: b"", size: None, tags: None, since };
    let Some((date, id)) = find_first_rule(call, item) else { return response };
    response.header("x-amz-abort-date", date).header("x-amz-abort-rule-id", id)
}

/// The date and the URL-encoded ID of the rule that applies first to the request's key.
fn find_first_rule(call: &S3Call, item: LifecycleItem<'_>) -> Option<(String, String)> {
    let key = call.request.key.as_deref()?;
    let DueRule { at, rule } =
        find_due_rule(&call.bucket().row.lifecycle.value, &LifecycleItem { key, ..item })?;
    Some((date::to_http(at), utf8_percent_encode(&rule.id, URL_ENCODE_SET).to_string()))
}
