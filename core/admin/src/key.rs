//! Access keys.

use std::{collections::BTreeMap, time::Duration};

use mews_admin_api::{
    api::{self, ImportKeyRequest, KeyFlags, UpdateKeyRequest},
    call::Call,
    outcome::Outcome,
};
use mews_base::{date, id::BucketId, time::Timestamp};
use mews_cluster::{flow, node::turnover::QuotaHolder, task::Cx};
use mews_daemon::identity::KeyPair;
use mews_domain::bucket::find::RowSource;
use mews_domain::{
    bucket,
    key::{self, KeySettings},
    quota, request_log,
};
use mews_store::table::access::{AccessKeyRow, Quotas};

use crate::{
    authorize::AdminPrincipal,
    error::AdminError,
    query::{AdminQuery, Pagination},
    row,
    ways::list_ways_of_key,
};

/// The global aliases of existing buckets.
type BucketAliases = BTreeMap<BucketId, Vec<String>>;

const OVERLAP_MAX: Duration = Duration::from_hours(366 * 24);

fn parse_settings(update: UpdateKeyRequest) -> Result<KeySettings, AdminError> {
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
    }
    Ok(KeySettings { name: row::check_name(update.name)?, expiration, create_bucket, quotas })
}

pub(super) async fn list(
    cx: &Cx,
    mut page: Pagination,
) -> Result<Vec<api::ListKeysResponseItem>, AdminError> {
    let now = cx.expiry_time().date();
    let mut items = Vec::new();
    key::visit_all(cx, RowSource::for_reader(cx.view()), &mut |id, key| {
        if page.admit_next(&id) {
            items.push(summarize_key(&id, &key, now));
        }
    })
    .await?;
    Ok(items)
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
    mut page: Pagination,
) -> Result<Vec<api::GetKeyInfoResponse>, AdminError> {
    let mut aliases = BucketAliases::new();
    bucket::visit_all(cx, RowSource::for_reader(cx.view()), &mut |id, row| {
        drop(aliases.insert(id, bucket::list_aliases_by_age(&row)))
    })
    .await?;
    let now = cx.expiry_time().date();
    let mut infos = Vec::new();
    let mut with_quota = Vec::new();
    key::visit_all(cx, RowSource::for_reader(cx.view()), &mut |id, key| {
        if !page.admit_next(&id) {
            return;
        }
        infos.push(describe_key(&id, &key, &aliases, now));
        if key.quotas.value != Quotas::default() {
            with_quota.push((infos.len() - 1, key));
        }
    })
    .await?;
    for keys in with_quota.chunks(flow::CONCURRENT_CALLS) {
        let mut reads = Vec::new();
        for (index, key) in keys {
            let read = async move { Ok::<_, AdminError>((*index, read_usage(cx, key).await)) };
            reads.push((key.buckets.len(), read));
        }
        for (index, usage) in flow::try_join_weighted(reads).await? {
            infos[index].usage = usage;
        }
    }
    Ok(infos)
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
        ("id", id) => (id.to_owned(), key::get_for_reader(cx, id).await?),
        (_, text) => key::find(cx, text).await?,
    };
    let mut info = build_info(cx, &id, &key, secret).await?;
    if query.is_set("showWays")? {
        info.ways = Some(list_ways_of_key(cx, &id, &key).await?);
    }
    if secret {
        request_log::log_shown_secret(&id);
    }
    Ok(info)
}

async fn build_info(
    cx: &Cx,
    id: &str,
    key: &AccessKeyRow,
    secret: bool,
) -> Result<api::GetKeyInfoResponse, AdminError> {
    let buckets = bucket::get_existing(
        cx,
        RowSource::for_reader(cx.view()),
        key::list_buckets(key).into_iter().collect(),
    )
    .await?;
    let aliases =
        buckets.into_iter().map(|(id, row)| (id, bucket::list_aliases_by_age(&row))).collect();
    let usage = read_usage(cx, key).await;
    Ok(api::GetKeyInfoResponse {
        secret_access_key: secret.then(|| key.current_secret().to_owned()),
        usage,
        ..describe_key(id, key, &aliases, cx.expiry_time().date())
    })
}

/// `None` without a quota.
pub(super) async fn read_usage(cx: &Cx, key: &AccessKeyRow) -> Option<api::KeyUsage> {
    if key.quotas.value == Quotas::default() {
        return None;
    }
    // A key must stay manageable while its buckets are unavailable.
    let usage = quota::read_key_usage(cx, key).await.ok()?;
    Some(api::KeyUsage {
        objects: usage.objects,
        bytes: usage.bytes.saturating_add(usage.parts),
        metadata_bytes: usage.metadata,
    })
}

/// Without its secret and its usage.
fn describe_key(
    id: &str,
    key: &AccessKeyRow,
    aliases: &BucketAliases,
    now: Timestamp,
) -> api::GetKeyInfoResponse {
    let describe_bucket = |id: BucketId| {
        Some(api::KeyInfoBucketResponse {
            id: id.to_string(),
            global_aliases: aliases.get(&id)?.clone(),
            local_aliases: key.local_aliases(id).map(str::to_owned).collect(),
            permissions: row::describe_permissions(key.permissions(id)),
            prefixes: row::describe_prefixes(&key.prefix_permissions(id)),
        })
    };
    let Quotas { max_size, max_objects } = key.quotas.value;
    api::GetKeyInfoResponse {
        access_key_id: id.to_owned(),
        secret_access_key: None,
        previous_secret_expiration: key
            .previous_secret(now)
            .map(|(_, expires)| date::to_iso8601(*expires)),
        name: key.name.value.clone(),
        created: date::to_iso8601(key.created),
        expiration: key.expiration.value.map(date::to_iso8601),
        expired: key.is_expired(now),
        permissions: KeyFlags { create_bucket: key.create_bucket.value },
        buckets: key::list_buckets(key).into_iter().filter_map(describe_bucket).collect(),
        ways: None,
        quotas: api::NewQuotas { max_size, max_objects },
        usage: None,
    }
}

pub(super) async fn create(
    cx: &Cx,
    update: Option<UpdateKeyRequest>,
) -> Result<api::GetKeyInfoResponse, AdminError> {
    let settings = parse_settings(update.unwrap_or_default())?;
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
    let settings = parse_settings(update)?;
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
    let overlap_end = (!overlap.is_zero()).then(|| cx.expiry_time().date().after(overlap));
    // After a lost answer, a repeated call would end the only secret that clients have.
    if overlap_end.is_some()
        && key::get(cx, id).await?.previous_secret(cx.expiry_time().date()).is_some()
    {
        return Err(AdminError::invalid(
            "the last overlap has not ended; `mews key info --show-secret` shows the new secret. A \
             rotation without an overlap ends both at once",
        ));
    }
    let secret = KeyPair::from_random(cx.random()).secret;
    let key = key::rotate_secret(cx, id, &secret, overlap_end).await.map_err(|error| {
        let mut error = AdminError::from(error);
        if error.outcome == Outcome::Changed {
            error.message += ". `mews key info --show-secret` shows the new secret";
        }
        error
    })?;
    build_info(cx, id, &key, true).await
}

pub(super) async fn delete(cx: &Cx, id: &str) -> Result<api::Nothing, AdminError> {
    key::delete(cx, id).await?;
    Ok(api::Nothing)
}
