//! Calls about buckets.

use std::collections::BTreeMap;

use mews_admin_api::api::{
    self, CreateBucketRequest, ErrorCode, NewPublicRead, NewQuotas, UpdateBucketRequest,
};
use mews_base::{date, id::BucketId};
use mews_cluster::{
    flow,
    node::turnover::QuotaHolder,
    quorum::{self, BucketUsage},
    task::Cx,
    view::View,
};
use mews_domain as domain;
use mews_domain::bucket::find::RowSource;
use mews_domain::{
    bucket::{
        self, alias,
        create::{self, CreateOutcome, NewBucket, NewOwner},
        delete::{self, DeleteOutcome},
        name,
        public::{self, PublicAccess, PublicSetting},
        revision::compute_bucket_revision,
    },
    cors as config, key, policy,
    upload::{self, OpenUploadTotals},
};
use mews_s3::request::{acl::canned_name, lock::mode_name};
use mews_store::table::{
    access::{AccessKeyRow, BucketRow, CorsRule, Permissions, PublicRead, Quotas, Versioning},
    event::NotificationRule,
    lock::{DefaultRetention, Period},
};
use serde_json::Value;

use crate::{
    error::AdminError,
    import_origin::record_origin,
    lifecycle,
    query::{AdminQuery, Pagination},
    row,
    ways::BucketWays,
    website::{self, WebsiteChange},
};

type KeysById = BTreeMap<String, AccessKeyRow>;

/// Access keys with their IDs.
type KeysOfBucket<'a> = Vec<(&'a String, &'a AccessKeyRow)>;

/// For each bucket, the keys that have permissions or a local alias for it.
pub(super) fn group_by_bucket(keys: &KeysById) -> BTreeMap<BucketId, KeysOfBucket<'_>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key_id, key) in keys {
        for bucket in key::list_buckets(key) {
            groups.entry(bucket).or_default().push((key_id, key));
        }
    }
    groups
}

fn describe_public_access(view: &View, bucket: &BucketRow) -> api::PublicAccessResp {
    let public = PublicAccess::of(bucket, view.config.allow_public_access);
    let describe = |opening: &PublicSetting| api::PublicAccessOpening {
        setting: opening.name().to_owned(),
        text: opening.describe(),
        is_limited: *opening == PublicSetting::LimitedWebsite,
    };
    let overridden = public::list_overridden(bucket, view.config.allow_public_access);
    let overridden = overridden.into_iter().map(|(setting, cause)| {
        let mut reason = cause.describe().to_owned();
        // That option refuses only unsigned requests, and a website gets no others.
        if cause == public::Override::Configuration && setting != PublicSetting::Website.name() {
            reason += "; but every access key has this access";
        }
        api::OverriddenSetting { setting: setting.to_owned(), reason }
    });
    api::PublicAccessResp {
        overridden: overridden.collect(),
        is_public: public.is_public(),
        openings: public.settings.iter().map(describe).collect(),
        object_acls: public.has_object_acls,
    }
}

fn describe_cors_rule(rule: &CorsRule) -> api::CorsRuleResponse {
    let rule = config::CorsRuleSpec::from(rule);
    api::CorsRuleResponse {
        id: rule.id,
        max_age_seconds: rule.max_age,
        allowed_origin: rule.origins,
        allowed_method: rule.methods,
        allowed_header: rule.headers,
        expose_header: rule.expose,
    }
}

fn describe_retention(DefaultRetention { mode, period }: DefaultRetention) -> api::BucketRetention {
    let (days, years) = match period {
        Period::Days(days) => (Some(days.into()), None),
        Period::Years(years) => (None, Some(years.into())),
    };
    api::BucketRetention { mode: mode_name(mode).to_owned(), days, years }
}

fn describe_notification(rule: &NotificationRule) -> api::BucketNotificationRule {
    let NotificationRule { id, kind: _, arn, events, prefix, suffix } = rule.clone();
    api::BucketNotificationRule { id, arn, events, prefix, suffix }
}

pub(super) async fn list(
    cx: &Cx,
    mut page: Pagination,
) -> Result<Vec<api::ListBucketsResponseItem>, AdminError> {
    let mut items = BTreeMap::new();
    let mut ways = BucketWays::default();
    bucket::visit_all(cx, RowSource::for_reader(cx.view()), &mut |id, bucket| {
        if page.admit_next(&id.to_string()) {
            items.insert(id, summarize_bucket(cx.view(), id, &bucket));
            ways.add_bucket(cx.view(), id, &bucket);
        }
    })
    .await?;
    key::visit_all(cx, RowSource::for_reader(cx.view()), &mut |key_id, key| {
        ways.note_key(&key_id, &key);
        for (name, alias) in &key.aliases {
            let Some(item) = alias.value.and_then(|id| items.get_mut(&id)) else { continue };
            let access_key_id = key_id.clone();
            item.local_aliases.push(api::BucketLocalAlias { access_key_id, alias: name.clone() });
        }
    })
    .await?;
    for (id, item) in &mut items {
        item.ways = ways.describe_bucket(*id);
    }
    Ok(items.into_values().collect())
}

/// Without its local aliases and its ways.
fn summarize_bucket(view: &View, id: BucketId, bucket: &BucketRow) -> api::ListBucketsResponseItem {
    api::ListBucketsResponseItem {
        id: id.to_string(),
        created: date::to_iso8601(bucket.created),
        global_aliases: bucket::list_aliases_by_age(bucket),
        local_aliases: Vec::new(),
        public_access: describe_public_access(view, bucket),
        ways: Vec::new(),
    }
}

pub(super) async fn list_info(
    cx: &Cx,
    mut page: Pagination,
) -> Result<Vec<api::GetBucketInfoResponse>, AdminError> {
    let mut buckets = Vec::new();
    bucket::visit_all(cx, RowSource::for_reader(cx.view()), &mut |id, bucket| {
        if page.admit_next(&id.to_string()) {
            buckets.push((id, bucket));
        }
    })
    .await?;
    let shards: Vec<_> = buckets.iter().map(|(id, bucket)| (*id, bucket.all_shards())).collect();
    let (usages, access) =
        flow::join(quorum::read_usages(cx, &shards), find_access(cx, &buckets)).await;
    let usages = usages?;
    let mut access = access?;
    let mut counts = Vec::new();
    for ((id, bucket), usage) in buckets.iter().zip(&usages) {
        // The parts of each open upload are a call.
        let calls = usize::try_from(usage.uploads).unwrap_or(usize::MAX);
        counts.push((calls, count_open_uploads(cx, *id, bucket, *usage)));
    }
    let open = flow::try_join_weighted(counts).await?;
    let infos = buckets.into_iter().zip(usages).zip(open).map(|(((id, bucket), usage), open)| {
        build_info(cx, id, &bucket, usage, open, access.remove(&id).unwrap_or_default())
    });
    Ok(infos.collect())
}

/// Who has access to a bucket.
#[derive(Default)]
struct BucketAccess {
    /// Those that have permissions or a local alias for it.
    keys: Vec<api::GetBucketInfoKey>,
    ways: Vec<api::AccessWay>,
}

async fn find_access(
    cx: &Cx,
    buckets: &[(BucketId, BucketRow)],
) -> Result<BTreeMap<BucketId, BucketAccess>, AdminError> {
    let mut found = BTreeMap::new();
    let mut ways = BucketWays::default();
    for (id, bucket) in buckets {
        found.insert(*id, BucketAccess::default());
        ways.add_bucket(cx.view(), *id, bucket);
    }
    key::visit_all(cx, RowSource::for_reader(cx.view()), &mut |key_id, key| {
        ways.note_key(&key_id, &key);
        for id in key::list_buckets(&key) {
            if let Some(access) = found.get_mut(&id) {
                access.keys.extend(describe_grant(id, &key_id, &key));
            }
        }
    })
    .await?;
    for (id, access) in &mut found {
        access.ways = ways.describe_bucket(*id);
    }
    Ok(found)
}

fn describe_grant(id: BucketId, key_id: &str, key: &AccessKeyRow) -> Option<api::GetBucketInfoKey> {
    let granted = key.permissions(id);
    let local: Vec<_> = key.local_aliases(id).map(str::to_owned).collect();
    let prefixes = key.prefix_permissions(id);
    if granted == Permissions::default() && local.is_empty() && prefixes.is_empty() {
        return None;
    }
    Some(api::GetBucketInfoKey {
        access_key_id: key_id.to_owned(),
        name: key.name.value.clone(),
        permissions: row::describe_permissions(granted),
        bucket_local_aliases: local,
        prefixes: row::describe_prefixes(&prefixes),
    })
}

async fn count_open_uploads(
    cx: &Cx,
    id: BucketId,
    bucket: &BucketRow,
    usage: BucketUsage,
) -> Result<OpenUploadTotals, AdminError> {
    if usage.uploads == 0 {
        return Ok(OpenUploadTotals::default());
    }
    Ok(Box::pin(upload::count_open_uploads(cx, id, bucket)).await?)
}

async fn read_usage(cx: &Cx, id: BucketId, bucket: &BucketRow) -> Result<BucketUsage, AdminError> {
    Ok(quorum::read_usage(cx, id, &bucket.all_shards()).await?)
}

pub(super) async fn get(
    cx: &Cx,
    query: &AdminQuery,
) -> Result<api::GetBucketInfoResponse, AdminError> {
    let id = match query.one_of(&["id", "globalAlias", "search"])? {
        ("id", id) => row::parse_bucket_id(id)?,
        (_, name) if let Some(id) = bucket::resolve_own_alias(cx, name).await? => id,
        ("globalAlias", name) => bucket::resolve_alias(cx, name).await?,
        (_, text) => bucket::find(cx, text).await?,
    };
    read_info(cx, id).await
}

/// The answer of GetBucketInfo.
pub(super) async fn read_info(
    cx: &Cx,
    id: BucketId,
) -> Result<api::GetBucketInfoResponse, AdminError> {
    let bucket = bucket::get_for_reader(cx, id).await?;
    let access = find_access(cx, &[(id, bucket.clone())]).await?.remove(&id).unwrap_or_default();
    let usage = read_usage(cx, id, &bucket).await?;
    let open = count_open_uploads(cx, id, &bucket, usage).await?;
    Ok(build_info(cx, id, &bucket, usage, open, access))
}

fn build_info(
    cx: &Cx,
    id: BucketId,
    bucket: &BucketRow,
    usage: BucketUsage,
    open: OpenUploadTotals,
    BucketAccess { keys, ways }: BucketAccess,
) -> api::GetBucketInfoResponse {
    let website = bucket.website.value.as_ref().map(website::describe_website);
    let Quotas { max_size, max_objects } = bucket.quotas.value;
    let public = bucket.public_read.value.as_ref();
    let cors: Vec<_> = bucket.cors.value.iter().map(describe_cors_rule).collect();
    api::GetBucketInfoResponse {
        id: id.to_string(),
        created: date::to_iso8601(bucket.created),
        global_aliases: bucket::list_aliases_by_age(bucket),
        website_access: website.is_some(),
        website_config: website,
        cors_rules: (!cors.is_empty()).then_some(cors),
        lifecycle_rules: lifecycle::to_json(&bucket.lifecycle.value),
        revision: compute_bucket_revision(bucket),
        keys,
        objects: usage.objects,
        bytes: usage.bytes,
        versions: usage.versions,
        metadata_bytes: usage.metadata,
        unfinished_uploads: open.uploads,
        unfinished_multipart_uploads: open.uploads,
        unfinished_multipart_upload_parts: open.parts,
        unfinished_multipart_upload_bytes: open.bytes,
        quotas: NewQuotas { max_size, max_objects },
        versioning: bucket.versioning.value.name().map(str::to_owned),
        object_lock: bucket.lock.value.is_some(),
        default_retention: bucket.lock.value.and_then(|lock| lock.default).map(describe_retention),
        default_encryption: bucket.encryption.value,
        notification_rules: bucket.notifications.value.iter().map(describe_notification).collect(),
        index_shards: bucket.reshard.as_ref().map_or(bucket.shards, |reshard| reshard.shards),
        resharding: bucket.reshard.as_ref().is_some_and(|reshard| !reshard.is_finished()),
        acl: canned_name(bucket.acl.value).to_owned(),
        policy: policy::is_public(bucket)
            .map(|is_public| if is_public { "public" } else { "private" }.to_owned()),
        public_access: describe_public_access(cx.view(), bucket),
        ways,
        public_read: api::GetBucketInfoPublicRead {
            enabled: public.is_some(),
            prefixes: public.iter().flat_map(|public| &public.prefixes).cloned().collect(),
        },
    }
}

pub(super) async fn create(
    cx: &Cx,
    request: Option<CreateBucketRequest>,
) -> Result<BucketId, AdminError> {
    let CreateBucketRequest { global_alias, local_alias } = request.unwrap_or_default();
    global_alias.as_deref().map_or(Ok(()), name::check)?;
    let owner = match &local_alias {
        None => None,
        Some(local) => {
            name::check(&local.alias)?;
            let key = key::get(cx, &local.access_key_id).await?;
            if alias::resolve_local(cx, &key, &local.alias).await?.is_some() {
                return Err(domain::Error::NameTaken(local.alias.clone()).into());
            }
            key::check_bucket_limit(cx, &key, None).await?;
            Some((local, key))
        }
    };
    let owner = owner.as_ref().map(|(local, key)| NewOwner {
        id: &local.access_key_id,
        key,
        permissions: local.allow.unwrap_or_default().into(),
        alias: Some(&local.alias),
    });
    let wanted = NewBucket { name: global_alias.as_deref(), owner, settings: Default::default() };
    match create::create_bucket(cx, wanted).await? {
        CreateOutcome::New(id) => Ok(id),
        CreateOutcome::NameTaken(_) => {
            Err(domain::Error::NameTaken(global_alias.unwrap_or_default()).into())
        }
    }
}

/// Omitted prefixes keep the stored ones. An empty list would make the whole bucket public.
fn merge_public_read(change: &NewPublicRead, stored: Option<&PublicRead>) -> Option<PublicRead> {
    let prefixes = match &change.prefixes {
        Some(prefixes) => prefixes.iter().cloned().collect(),
        None => stored.map_or_default(|public| public.prefixes.clone()),
    };
    change.enabled.then_some(PublicRead { prefixes })
}

/// Refuses rules that would have no effect.
fn check_no_rules(rules: Option<Vec<Value>>, what: &str) -> Result<(), AdminError> {
    match rules {
        Some(rules) if !rules.is_empty() => Err(AdminError::not_implemented(what)),
        Some(_) | None => Ok(()),
    }
}

/// A creator has no stamp, so replicas could not agree on a later one. Its access key need not
/// exist, because a second restore may bring the keys.
fn set_creator(bucket: &mut BucketRow, creator: &api::NewCreator) -> Result<(), AdminError> {
    let api::NewCreator { access_key_id, name } = creator;
    key::check_id(access_key_id).map_err(AdminError::invalid)?;
    row::check_name(Some(name.clone()))?;
    match &bucket.owner {
        None => bucket.owner = Some((access_key_id.clone(), name.clone())),
        Some((present, _)) if present == access_key_id => {}
        Some((present, _)) => {
            let message = format!("key {present} has created the bucket, and stays its creator");
            return Err(AdminError::conflict(ErrorCode::InvalidBucketState, message));
        }
    }
    Ok(())
}

/// Refuses to replace settings that the sender has not read. An equal row passes, because it may be
/// the call's own write.
fn check_revision(
    read: Option<&str>,
    stored: &BucketRow,
    new: &BucketRow,
) -> Result<(), AdminError> {
    if read.is_none_or(|read| stored == new || read == compute_bucket_revision(stored)) {
        return Ok(());
    }
    let message = "the bucket's settings have changed since they were read; read them again";
    Err(AdminError::conflict(ErrorCode::OperationAborted, message)
        .with_refusal(api::Refusal::Outdated))
}

pub(super) async fn update(
    cx: &Cx,
    id: &str,
    update: UpdateBucketRequest,
) -> Result<BucketId, AdminError> {
    let removes_rules = update.lifecycle_rules.is_some();
    check_no_rules(update.lifecycle_rules, "`lifecycleRules`")?;
    let site = update.website_access.map(website::parse_access).transpose()?;
    let public = update.public_read;
    public.iter().try_for_each(NewPublicRead::check).map_err(AdminError::invalid)?;
    let opens = public.as_ref().is_some_and(|public| public.enabled);
    if opens && !cx.view().config.allow_public_access {
        return Err(AdminError::invalid(
            "the configuration of this node has allow_public_access = false, so no bucket can be \
             public",
        ));
    }
    let closes = update.close_public_access == Some(true);
    if closes && (opens || matches!(site, Some(WebsiteChange::On { .. }))) {
        return Err(AdminError::invalid(
            "`closePublicAccess` contradicts an enabled `publicRead` or `websiteAccess`",
        ));
    }
    let status = |name: String| {
        let status = Versioning::from_name(&name);
        status.ok_or_else(|| AdminError::invalid("`versioning` must be Enabled or Suspended"))
    };
    let versioning = update.versioning.map(status).transpose()?;
    let cors = update.cors_rules.map(config::parse_rules).transpose();
    let cors = cors.map_err(|invalid| AdminError::invalid(format!("`corsRules`: {invalid}")))?;
    let quotas =
        update.quotas.map(|NewQuotas { max_size, max_objects }| Quotas { max_size, max_objects });
    let bucket = row::parse_bucket_id(id)?;
    let now = cx.now().wall;
    let row = bucket::edit(cx, bucket, |bucket| -> Result<(), AdminError> {
        let stored = bucket.clone();
        if let Some(site) = &site {
            let site = site.apply(bucket.website.value.as_ref(), &cx.view().config.web.index)?;
            bucket.website.set(site, now);
        }
        quotas.iter().for_each(|quotas| bucket.quotas.set(*quotas, now));
        if let Some(public) = &public {
            let public = merge_public_read(public, bucket.public_read.value.as_ref());
            bucket.public_read.set(public, now);
        }
        cors.iter().for_each(|cors| bucket.cors.set(cors.clone(), now));
        if let Some(versioning) = versioning {
            if !bucket::lock_allows_versioning(bucket, versioning) {
                return Err(AdminError::conflict(
                    ErrorCode::InvalidBucketState,
                    "the bucket has object lock, so its versioning cannot be suspended",
                ));
            }
            bucket.versioning.set(versioning, bucket.next_rule_change_time(now));
        }
        if closes {
            public::make_private(bucket, now)
                .map_err(|error| AdminError::internal(error.to_string()))?;
        }
        if let Some(creator) = &update.creator {
            set_creator(bucket, creator)?;
        }
        if removes_rules {
            bucket.lifecycle.set(Vec::new(), now);
        }
        check_revision(update.if_revision.as_deref(), &stored, bucket)?;
        // After the check, which recognises a repeated call by an unchanged row.
        if closes || (public.is_some() && !opens) {
            bucket.public_read.renew(now);
        }
        if closes || matches!(site, Some(WebsiteChange::Off)) {
            bucket.website.renew(now);
        }
        if closes {
            bucket.policy.renew(now);
            bucket.acl.renew(now);
            bucket.public_access_block.renew(now);
        }
        if removes_rules {
            bucket.lifecycle.renew(now);
        }
        Ok(())
    })
    .await?;
    if let Some(origin) = &update.import_origin {
        record_origin(cx, bucket, origin).await?;
    }
    if quotas.is_some() {
        crate::quota::note_change(cx, QuotaHolder::Bucket(bucket)).await;
    }
    if versioning.is_some() {
        bucket::enforce_rules(cx, (bucket, &row), bucket.0.to_vec(), &row).await?;
    }
    Ok(bucket)
}

pub(super) async fn delete(cx: &Cx, id: &str) -> Result<api::Nothing, AdminError> {
    let bucket = row::parse_bucket_id(id)?;
    let stored = bucket::get(cx, bucket).await?;
    match delete::delete_bucket(cx, bucket).await? {
        DeleteOutcome::Done => Ok(api::Nothing),
        DeleteOutcome::NotFound => Err(domain::Error::NoSuchBucket(id.to_owned()).into()),
        DeleteOutcome::Contended => Err(domain::Error::Contended(id.to_owned()).into()),
        DeleteOutcome::HasHeldObjects => Err(AdminError::conflict(
            ErrorCode::BucketNotEmpty,
            "a node holds objects of this bucket back; publish or discard them first, see `mews \
             node held`",
        )),
        DeleteOutcome::NotEmpty => {
            let usage = read_usage(cx, bucket, &stored).await?;
            let many = match usage.objects {
                0 if usage.versions > 0 => "old versions or delete markers".to_owned(),
                // The object that prevented the deletion is not counted yet.
                0 | 1 => "1 object".to_owned(),
                many => format!("{many} objects"),
            };
            Err(AdminError::conflict(
                ErrorCode::BucketNotEmpty,
                format!("the bucket is not empty: it has {many}; delete them first"),
            )
            .with_refusal(api::Refusal::HasObjects))
        }
    }
}
