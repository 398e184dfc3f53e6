//! The console for the holder of an access key.
//!
//! The page signs each request with Signature V4, and the S3 API authenticates and authorizes it
//! like any other. There is no token, and no session on a node. So the holder has exactly the
//! permissions of the key, for as long as the key is valid, and the secret never leaves the
//! browser.

use std::collections::BTreeMap;

use bytes::Bytes;
use mews_base::{date, id::BucketId};
use mews_cluster::{
    quorum::{self, BucketShards, BucketUsage},
    task::Cx,
};
use mews_domain::bucket::find::RowSource;
use mews_domain::{bucket, key, quota::may_see_usage};
use mews_http::RequestHead;
use mews_s3::{
    auth::canonical::ALGORITHM,
    call::Response,
    error::{Code, S3Error},
    serve::handle_signed_request,
};
use mews_store::table::access::{Permissions, Quotas};
use serde_json::{Value, json};

use crate::{error::AdminError, per_node, row};

/// The host that the page signs. Proxies may change the real one, and it must not name a bucket.
const SIGNED_HOST: &str = "console";

/// Adds the usage to the description of a key. Only the list of buckets sends it, because counting
/// waits for other nodes.
const USAGE_HEADER: &str = "x-mews-usage";

/// Whether a request claims a signature, and not a token or a ticket.
pub(super) fn is_signed(head: &RequestHead, authorization: Option<&[u8]>) -> bool {
    let mut pairs = head.path_and_query().1.unwrap_or_default().split(|byte| *byte == b'&');
    match authorization {
        Some(value) => value.starts_with(ALGORITHM.as_bytes()),
        None => pairs.any(|pair| pair.starts_with(b"X-Amz-Signature=")),
    }
}

/// Runs a request of the S3 API, whose `head` lacks host and authorization. `GET /` describes the
/// key.
pub(super) async fn handle_request(
    cx: &Cx,
    mut head: RequestHead,
    authorization: Option<Vec<u8>>,
    operation: &mut Option<&'static str>,
) -> Result<Response, S3Error> {
    if !cx.view().has_role() {
        let message =
            "This node has no role in the cluster layout. Use the console of another node.";
        return Err(S3Error::new(Code::ServiceUnavailable, message));
    }
    head.headers.push(("host".to_owned(), Bytes::from_static(SIGNED_HOST.as_bytes())));
    head.headers.extend(authorization.map(|value| ("authorization".to_owned(), value.into())));
    let is_about_key = head.method == "GET" && head.target == b"/";
    let wants_usage = head.get(USAGE_HEADER).is_some();
    let (key_id, response) = match handle_signed_request(cx, head, operation).await {
        // The page asks for each folder that it opens. A 404 would list all these requests among
        // the failures of the trace.
        Err(error) if error.code == Code::ObjectLockConfigurationNotFoundError => {
            return Ok(Response::empty(204));
        }
        result => result?,
    };
    if !is_about_key {
        return Ok(response);
    }
    // That request was ListBuckets, which has verified the key.
    let description = describe_key(cx, &key_id, wants_usage).await.map_err(|error| {
        let code = if error.status == 404 { Code::AccessDenied } else { Code::ServiceUnavailable };
        S3Error::new(code, error.message)
    })?;
    Ok(Response::full(200, description.to_string()).header("content-type", "application/json"))
}

/// The key's own grants, and the facts for signing. Without its prefixes, a key that may not list a
/// whole bucket could not find its files.
async fn describe_key(cx: &Cx, key_id: &str, wants_usage: bool) -> Result<Value, AdminError> {
    let key = key::get(cx, key_id).await?;
    let rows =
        bucket::get_existing(cx, RowSource::Quorum, key::list_buckets(&key).into_iter().collect())
            .await?;
    let mut usages = BTreeMap::new();
    let mut own_usage = None;
    if wants_usage {
        let counted: Vec<_> = rows
            .iter()
            .filter(|(id, bucket)| may_see_usage(key_id, key.permissions(**id), bucket))
            .map(|(id, bucket)| (*id, bucket.all_shards()))
            .collect();
        usages = read_usages(cx, &counted).await;
        own_usage = crate::key::read_usage(cx, &key).await;
    }
    let buckets = rows.iter().filter_map(|(id, bucket)| {
        let permissions = key.permissions(*id);
        let prefixes = key.prefix_permissions(*id);
        if permissions == Permissions::default() && prefixes.is_empty() {
            return None;
        }
        // A local alias hides the same name of another bucket.
        let is_visible = |name: &&str| {
            key.resolve_local_alias(name).is_none_or(|other| !rows.contains_key(&other))
        };
        let name = key.local_aliases(*id).next().or(bucket.global_aliases().find(is_visible))?;
        let mut description = json!({
            "name": name,
            "permissions": row::describe_permissions(permissions),
            "prefixes": row::describe_prefixes(&prefixes),
        });
        if let Some(usage) = usages.get(id) {
            description["usage"] = json!({ "objects": usage.objects, "bytes": usage.bytes });
            description["quotas"] = describe_quotas(bucket.quotas.value);
        }
        Some(description)
    });
    Ok(json!({
        "name": key.name.value,
        "mayCreateBuckets": key.create_bucket.value,
        "quotas": describe_quotas(key.quotas.value),
        "usage": own_usage,
        "buckets": buckets.collect::<Vec<_>>(),
        "region": cx.view().config.region,
        "s3Api": per_node::describe_s3_api(cx.view()),
        "time": date::to_iso8601(cx.now().wall),
    }))
}

/// Empty if too few nodes answer: the page must still lead to the files.
async fn read_usages(cx: &Cx, buckets: &[BucketShards]) -> BTreeMap<BucketId, BucketUsage> {
    match quorum::read_usages(cx, buckets).await {
        Ok(usages) => buckets.iter().map(|(id, _)| *id).zip(usages).collect(),
        Err(error) => {
            log::debug!("cannot read the usage of the buckets of an access key: {error}");
            BTreeMap::new()
        }
    }
}

fn describe_quotas(quotas: Quotas) -> Value {
    json!({ "maxSize": quotas.max_size, "maxObjects": quotas.max_objects })
}
