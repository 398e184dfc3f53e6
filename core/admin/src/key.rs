//! Access keys.

use std::time::Duration;

use mews_admin_api::{
    api::{self, ImportKeyRequest, KeyFlags, UpdateKeyRequest},
    call::Call,
};
use mews_base::{date, id::BucketId, level::Feature, time::Timestamp};
use mews_cluster::{flow, node::turnover::QuotaHolder, task::Cx, view::View};
use mews_daemon::identity::KeyPair;
use mews_domain::{
    bucket,
    key::{self, KeySettings},
    quota,
};
use mews_s3::error::S3Error;
use mews_store::table::access::{AccessKeyRow, BucketRow, Quotas};

use crate::{
    authorize::AdminPrincipal,
    error::AdminError,
    query::{AdminQuery, Pagination},
    row,
};

/// Maximum entries per page of ListKeys and ListBuckets.
pub(super) const LIST_MAX: usize = 10_000;

/// Maximum entries per page of ListKeysInfo and ListBucketsInfo.
pub(super) const INFO_LIST_MAX: usize = 1000;

const OVERLAP_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

fn parse_settings(view: &View, update: UpdateKeyRequest) -> Result<KeySettings, AdminError> {
    let expiration = row::parse_expiration(update.expiration, update.never_expires)?;
    let set = |flags: Option<KeyFlags>| flags.unwrap_or_default().create_bucket;
    let create_bucket = match (set(update.allow), set(update.deny)) {
        (true, true) => {
            return Err(AdminError::invalid("`createBucket` is both allowed and denied"));
        }
        (allow, deny) => (allow || deny).then_some(allow),
    };
    let quotas =
        update.quotas.map(|it| Quotas { max_size: it.max_size, max_objects: it.max_objects });
    if let Some(Quotas { max_size, max_objects }) = quotas {
        // Generated clients read them as signed numbers.
        if max_size.max(max_objects).is_some_and(|max| i64::try_from(max).is_err()) {
            return Err(AdminError::invalid("a quota must be below 2^63; use null for none"));
        }
        view.check_level(Feature::KeyQuotas.level()).map_err(S3Error::from)?;
    }
    Ok(KeySettings { name: row::check_name(update.name)?, expiration, create_bucket, quotas })
}

pub(super) async fn list(
    cx: &Cx,
    page: Pagination,
) -> Result<Vec<api::ListKeysResponseItem>, AdminError> {
    let keys = key::list_all(cx).await?;
    let now = cx.now().wall;
    Ok(page.select(keys.iter()).map(|(id, key)| summarize_key(id, key, now)).collect())
}

fn summarize_key(id: &str, key: &AccessKeyRow, now: Timestamp) -> api::ListKeysResponseItem {
    api::ListKeysResponseItem {
        id: id.to_owned(),
        name: key.name.value.clone(),
        created: date::to_iso8601(key.created),
        expiration: key.expiration.value.map(date::to_iso8601),
        expired: key.is_expired(now),
    }
}

pub(super) async fn list_info(
    cx: &Cx,
    page: Pagination,
) -> Result<Vec<api::GetKeyInfoResponse>, AdminError> {
    let keys = key::list_all(cx).await?;
    let mut infos = Vec::new();
    for (id, key) in page.select(keys.iter()) {
        // With a quota, the usage of each bucket is a call.
        let calls = if key.quotas.value == Quotas::default() { 1 } else { key.buckets.len() };
        infos.push((calls, build_info(cx, id, key, false)));
    }
    flow::try_join_weighted(infos).await
}

pub(super) async fn get(
    cx: &Cx,
    principal: &AdminPrincipal,
    query: &AdminQuery,
) -> Result<api::GetKeyInfoResponse, AdminError> {
    let secret = query.is_set("showSecretKey")?;
    if secret && !principal.covers(Call::GetKeyInfo.name()) {
        return Err(AdminError::out_of_scope(
            "this token has no access to secret keys; that needs the scope GetKeyInfo",
        ));
    }
    let (id, key) = match query.one_of(&["id", "search"])? {
        ("id", id) => (id.to_owned(), key::get(cx, id).await?),
        (_, text) => key::find(cx, text).await?,
    };
    build_info(cx, &id, &key, secret).await
}

async fn build_info(
    cx: &Cx,
    id: &str,
    key: &AccessKeyRow,
    secret: bool,
) -> Result<api::GetKeyInfoResponse, AdminError> {
    let buckets = bucket::get_existing(cx, key::list_buckets(key).into_iter().collect()).await?;
    let bucket = |(id, bucket): (&BucketId, &BucketRow)| api::KeyInfoBucketResponse {
        id: id.to_string(),
        global_aliases: bucket.global_aliases().map(str::to_owned).collect(),
        local_aliases: key.local_aliases(*id).map(str::to_owned).collect(),
        permissions: row::describe_permissions(key.permissions(*id)),
        prefixes: row::describe_prefixes(&key.prefix_permissions(*id)),
    };
    let Quotas { max_size, max_objects } = key.quotas.value;
    let usage = match max_size.or(max_objects) {
        // A key must stay manageable while its buckets are unavailable.
        Some(_) => quota::read_key_usage(cx, key).await.ok(),
        None => None,
    };
    Ok(api::GetKeyInfoResponse {
        access_key_id: id.to_owned(),
        secret_access_key: secret.then(|| key.current_secret().to_owned()),
        previous_secret_expiration: key
            .previous_secret(cx.now().wall)
            .map(|(_, expires)| date::to_iso8601(*expires)),
        name: key.name.value.clone(),
        created: date::to_iso8601(key.created),
        expiration: key.expiration.value.map(date::to_iso8601),
        expired: key.is_expired(cx.now().wall),
        permissions: KeyFlags { create_bucket: key.create_bucket.value },
        buckets: buckets.iter().map(bucket).collect(),
        quotas: api::NewQuotas { max_size, max_objects },
        usage: usage.map(|usage| api::KeyUsage {
            objects: usage.objects,
            bytes: usage.bytes.saturating_add(usage.parts),
            metadata_bytes: usage.metadata,
        }),
    })
}

pub(super) async fn create(
    cx: &Cx,
    update: Option<UpdateKeyRequest>,
) -> Result<api::GetKeyInfoResponse, AdminError> {
    let settings = parse_settings(cx.view(), update.unwrap_or_default())?;
    let KeyPair { id, secret } = KeyPair::from_random(cx.random());
    let key = key::create(cx, &id, secret, &settings).await?;
    build_info(cx, &id, &key, true).await
}

pub(super) async fn import(
    cx: &Cx,
    import: ImportKeyRequest,
) -> Result<api::GetKeyInfoResponse, AdminError> {
    let ImportKeyRequest { access_key_id: id, secret_access_key: secret, name } = import;
    key::check_credentials(&id, &secret).map_err(AdminError::invalid)?;
    let settings = KeySettings { name: row::check_name(name)?, ..KeySettings::default() };
    let key = key::create(cx, &id, secret, &settings).await?;
    build_info(cx, &id, &key, false).await
}

pub(super) async fn update(
    cx: &Cx,
    id: &str,
    update: UpdateKeyRequest,
) -> Result<api::GetKeyInfoResponse, AdminError> {
    let settings = parse_settings(cx.view(), update)?;
    let key = key::update(cx, id, &settings).await?;
    if settings.quotas.is_some() {
        crate::quota::note_change(cx, QuotaHolder::Key(id.to_owned())).await;
    }
    build_info(cx, id, &key, false).await
}

pub(super) async fn rotate(
    cx: &Cx,
    id: &str,
    request: Option<api::RotateKeyRequest>,
) -> Result<api::GetKeyInfoResponse, AdminError> {
    let overlap = Duration::from_secs(request.unwrap_or_default().overlap_secs);
    if overlap > OVERLAP_MAX {
        return Err(AdminError::invalid("the overlap is longer than a year; choose a shorter one"));
    }
    let overlap_end = (!overlap.is_zero()).then(|| cx.now().wall.after(overlap));
    // After a lost answer, a repeated call would end the only secret that clients have.
    if overlap_end.is_some() && key::get(cx, id).await?.previous_secret(cx.now().wall).is_some() {
        return Err(AdminError::invalid(
            "the last overlap has not ended; `mews key info --show-secret` shows the new secret. A \
             rotation without an overlap ends both at once",
        ));
    }
    let secret = KeyPair::from_random(cx.random()).secret;
    let key = key::rotate_secret(cx, id, &secret, overlap_end).await?;
    build_info(cx, id, &key, true).await
}

pub(super) async fn delete(cx: &Cx, id: &str) -> Result<api::Nothing, AdminError> {
    key::delete(cx, id).await?;
    Ok(api::Nothing)
}
