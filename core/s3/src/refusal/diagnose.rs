//! Collects evidence about a request that has failed before its bucket was found. Reads only this
//! node's rows, and never changes the response.

use std::sync::Arc;

use mews_cluster::{effect::PeerError, history::ActorKind, task::Cx};
use mews_domain::{
    bucket::{
        find::{RowSource, decode_live_key, find_bucket_locally},
        name,
    },
    site::bucket_of_host,
};
use mews_http::RequestHead;
use mews_store::{Table, table::access::AccessKeyRow};

use super::Refusal;
use crate::{
    access::KEY_ID_MAX,
    auth,
    error::{Code, S3Error},
    request::{Request, addressing},
};

/// Each possible name of a bucket in a host takes a read, and anybody can send a host.
const BUCKET_LABELS_MAX: usize = 3;

/// Names the key, the bucket and the object in the request's facts, and recognises a wrong
/// addressing style. `request` is `None` if the head cannot be parsed.
pub(crate) async fn diagnose_error(
    cx: &Cx,
    head: &RequestHead,
    request: Option<&Request>,
    error: S3Error,
) -> S3Error {
    if let Some(request) = request {
        cx.with_facts(|facts| {
            facts.bucket = request.bucket.clone().unwrap_or_default();
            facts.key = request.key.clone().unwrap_or_default();
        });
    }
    // An overloaded or failing node needs no further reads.
    if matches!(error.code.status(), 500 | 503) || error.code == Code::InvalidAccessKeyId {
        return error;
    }
    let diagnosis = async {
        let key = name_claimed_key(cx, head, request).await?;
        check_addressing(cx, head, key.as_deref(), &error).await
    };
    match diagnosis.await {
        Ok(Some(refusal)) => error.because(refusal),
        Ok(None) => error,
        Err(failure) => {
            log::debug!("cannot look for the cause of a refusal: {failure}");
            error
        }
    }
}

/// A wrong clock or region fails before the key is read, but the operator searches by key.
async fn name_claimed_key(
    cx: &Cx,
    head: &RequestHead,
    request: Option<&Request>,
) -> Result<Option<Arc<AccessKeyRow>>, PeerError> {
    let form = request.and_then(|request| request.form.as_deref());
    let id = auth::find_claimed_key(head, form).unwrap_or_default();
    if !(1..=KEY_ID_MAX).contains(&id.len()) {
        return Ok(None);
    }
    let row = RowSource::Local.get(cx, Table::AccessKey, id.clone().into_bytes()).await?;
    let key = decode_live_key(row.as_ref())?;
    if let Some(key) = &key {
        cx.set_actor(ActorKind::Client, &id, &key.name.value);
    }
    Ok(key)
}

/// Without `root_domain`, the node takes the object of a virtual-hosted request for a bucket. So an
/// upload looks like CreateBucket, and a grant would not help.
async fn check_addressing(
    cx: &Cx,
    head: &RequestHead,
    key: Option<&AccessKeyRow>,
    error: &S3Error,
) -> Result<Option<Refusal>, PeerError> {
    let config = &cx.view().config;
    let host = addressing::read_host(head);
    if let Some(bucket) = bucket_of_host(&host, config) {
        if error.code == Code::NoSuchBucket {
            return Ok(Some(Refusal::HostTakenAsBucket { host, bucket }));
        }
        return Ok(None);
    }
    if addressing::is_endpoint(&host, config)
        || !error.refusal.as_deref().is_none_or(may_follow_from_addressing)
    {
        return Ok(None);
    }
    for (end, _) in host.match_indices('.').take(BUCKET_LABELS_MAX) {
        let bucket = &host[..end];
        if key.is_some_and(|key| key.resolve_local_alias(bucket).is_some())
            || (name::check(bucket).is_ok() && find_bucket_locally(cx, bucket).await?.is_some())
        {
            let bucket = bucket.to_owned();
            return Ok(Some(Refusal::HostBeginsWithBucket { host: host.clone(), bucket }));
        }
    }
    Ok(None)
}

fn may_follow_from_addressing(refusal: &Refusal) -> bool {
    // Signature V2 covers the bucket instead of the host.
    matches!(
        refusal,
        Refusal::BucketInHost
            | Refusal::CorsWithoutBucket { .. }
            | Refusal::MayNotCreateBuckets { .. }
            | Refusal::SignatureMismatch { host: None, .. }
    )
}
