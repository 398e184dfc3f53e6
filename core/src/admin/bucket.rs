//! Calls about buckets.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    error::Error,
    lifecycle, permission,
    query::{Page, Query},
    row,
    website::{self, WebsiteAccess, WebsiteChange},
};
use crate::{
    domain::{
        self,
        bucket::{
            self, alias,
            create::{self, Created, NewBucket, Owner},
            delete::{self, Deletion},
            name,
        },
        key,
        upload::{self, Unfinished},
    },
    id::BucketId,
    quorum,
    s3::{
        access::{
            policy,
            public::{self, Opening, PublicAccess},
        },
        acl,
        cors::config,
        request::KEY_MAX,
    },
    table::access::{AccessKeyRow, BucketRow, Permissions, PublicRead, Quotas, Versioning},
    task::Cx,
    view::View,
};

type Keys = BTreeMap<String, AccessKeyRow>;

/// Access keys with their IDs.
type KeysOfBucket<'a> = Vec<(&'a String, &'a AccessKeyRow)>;

/// For each bucket, the keys that have permissions or a local alias for it.
fn group_by_bucket(keys: &Keys) -> BTreeMap<BucketId, KeysOfBucket<'_>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key_id, key) in keys {
        for bucket in key::list_buckets(key) {
            groups.entry(bucket).or_default().push((key_id, key));
        }
    }
    groups
}

fn describe_public_access(view: &View, bucket: &BucketRow) -> Value {
    let public = PublicAccess::of(bucket, &view.config);
    let describe =
        |opening: &Opening| json!({ "setting": opening.name(), "text": opening.describe() });
    json!({
        "isPublic": public.is_public(),
        "openings": public.openings.iter().map(describe).collect::<Vec<_>>(),
        "objectAcls": public.has_object_acls,
    })
}

pub(super) async fn list(cx: Cx, view: &View, page: Page) -> Result<Value, Error> {
    let (buckets, keys) = (bucket::all(cx, view).await?, key::all(cx, view).await?);
    let keys = group_by_bucket(&keys);
    let line = |(id, bucket): (&BucketId, &BucketRow)| {
        let local = keys.get(id).into_iter().flatten().flat_map(|(key_id, key)| {
            let alias = move |name| json!({ "accessKeyId": key_id, "alias": name });
            key.local_names(*id).map(alias)
        });
        json!({
            "id": id.to_string(),
            "created": row::date(bucket.created),
            "globalAliases": bucket.names().collect::<Vec<_>>(),
            "localAliases": local.collect::<Vec<_>>(),
            "publicAccess": describe_public_access(view, bucket),
        })
    };
    Ok(page.of(buckets.iter()).map(line).collect())
}

pub(super) async fn list_info(cx: Cx, view: &View, page: Page) -> Result<Value, Error> {
    let (buckets, keys) = (bucket::all(cx, view).await?, key::all(cx, view).await?);
    let (mut keys, mut infos) = (group_by_bucket(&keys), Vec::new());
    for (id, bucket) in page.of(buckets.iter()) {
        infos.push(info_among(cx, view, *id, bucket, keys.remove(id).unwrap_or_default()).await?);
    }
    Ok(json!(infos))
}

pub(super) async fn get(cx: Cx, view: &View, query: &Query) -> Result<Value, Error> {
    let id = match query.one_of(&["id", "globalAlias", "search"])? {
        ("id", id) => row::bucket_id(id)?,
        ("globalAlias", name) => bucket::named(cx, view, name).await?,
        (_, text) => bucket::find(cx, view, text).await?,
    };
    info(cx, view, id).await
}

/// The answer of GetBucketInfo.
pub(super) async fn info(cx: Cx, view: &View, id: BucketId) -> Result<Value, Error> {
    let (bucket, keys) = (bucket::get(cx, view, id).await?, key::all(cx, view).await?);
    info_among(cx, view, id, &bucket, keys.iter().collect()).await
}

async fn info_among(
    cx: Cx,
    view: &View,
    id: BucketId,
    bucket: &BucketRow,
    keys: KeysOfBucket<'_>,
) -> Result<Value, Error> {
    let usage = quorum::usage(cx, view, id, &bucket.all_shards()).await?;
    let open = match usage.uploads {
        0 => Unfinished::default(),
        _ => upload::unfinished(cx, view, id, bucket).await?,
    };
    let key = |(key_id, key): (&String, &AccessKeyRow)| {
        let (granted, local) = (key.permissions(id), key.local_names(id).collect::<Vec<_>>());
        let prefixes = key.prefixes(id);
        let is_named = !local.is_empty() || !prefixes.is_empty();
        (granted != Permissions::default() || is_named).then(|| {
            json!({
                "accessKeyId": key_id,
                "name": key.name.value,
                "permissions": row::permissions(granted),
                "bucketLocalAliases": local,
                "prefixes": row::prefixes(&prefixes),
            })
        })
    };
    let website = bucket.website.value.as_ref().map(website::show);
    let Quotas { max_size, max_objects } = bucket.quotas.value;
    let public = bucket.public_read.value.as_ref();
    let cors: Vec<_> = bucket.cors.value.iter().map(config::Rule::from).collect();
    Ok(json!({
        "id": id.to_string(),
        "created": row::date(bucket.created),
        "globalAliases": bucket.names().collect::<Vec<_>>(),
        "websiteAccess": website.is_some(),
        "websiteConfig": website,
        "corsRules": (!cors.is_empty()).then_some(cors),
        "lifecycleRules": lifecycle::show(&bucket.lifecycle.value),
        "keys": keys.into_iter().filter_map(key).collect::<Vec<_>>(),
        "objects": usage.objects,
        "bytes": usage.bytes,
        "unfinishedUploads": open.uploads,
        "unfinishedMultipartUploads": open.uploads,
        "unfinishedMultipartUploadParts": open.parts,
        "unfinishedMultipartUploadBytes": open.bytes,
        "quotas": { "maxSize": max_size, "maxObjects": max_objects },
        "versioning": bucket.versioning.value.name(),
        "objectLock": bucket.lock.value.is_some(),
        "indexShards": bucket.reshard.as_ref().map_or(bucket.shards, |reshard| reshard.shards),
        "resharding": bucket.reshard.as_ref().is_some_and(|reshard| !reshard.is_finished()),
        "acl": acl::name(bucket.acl.value),
        "policy": policy::is_public(bucket).map(|is_public| if is_public { "public" } else { "private" }),
        "publicAccess": describe_public_access(view, bucket),
        "publicRead": {
            "enabled": public.is_some(),
            "prefixes": public.map(|public| &public.prefixes).into_iter().flatten().collect::<Vec<_>>(),
        },
    }))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct New {
    global_alias: Option<String>,
    local_alias: Option<Local>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Local {
    access_key_id: String,
    alias: String,
    #[serde(default)]
    allow: Option<permission::Flags>,
}

pub(super) async fn create(cx: Cx, view: &View, new: Option<New>) -> Result<BucketId, Error> {
    let New { global_alias, local_alias } = new.unwrap_or_default();
    global_alias.as_deref().map_or(Ok(()), name::check)?;
    let owner = match &local_alias {
        None => None,
        Some(local) => {
            name::check(&local.alias)?;
            let key = key::get(cx, view, &local.access_key_id).await?;
            if alias::local(cx, view, &key, &local.alias).await?.is_some() {
                return Err(domain::Error::NameTaken(local.alias.clone()).into());
            }
            key::check_bucket_limit(cx, view, &key, None).await?;
            Some((local, key))
        }
    };
    let owner = owner.as_ref().map(|(local, key)| Owner {
        id: &local.access_key_id,
        key,
        permissions: local.allow.unwrap_or_default().into(),
        alias: Some(&local.alias),
    });
    let wanted = NewBucket { name: global_alias.as_deref(), owner, settings: Default::default() };
    match create::create(cx, view, wanted).await? {
        Created::New(id) => Ok(id),
        Created::Taken(_) => Err(domain::Error::NameTaken(global_alias.unwrap_or_default()).into()),
    }
}

/// The body of UpdateBucket. Omitted fields stay unchanged.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Update {
    website_access: Option<WebsiteAccess>,
    quotas: Option<NewQuotas>,
    public_read: Option<NewPublicRead>,
    cors_rules: Option<Vec<config::Rule>>,
    lifecycle_rules: Option<Vec<Value>>,
    versioning: Option<String>,
    /// Removes every setting that makes the bucket public.
    close_public_access: Option<bool>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct NewQuotas {
    max_size: Option<u64>,
    max_objects: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct NewPublicRead {
    enabled: bool,
    prefixes: Option<Vec<String>>,
}

/// Bounds the size of the bucket's row: every read of the row loads all prefixes.
const PREFIXES_MAX: usize = 100;

impl NewPublicRead {
    fn parse(self) -> Result<Option<PublicRead>, Error> {
        let prefixes = self.prefixes.unwrap_or_default();
        let fits = |prefix: &String| (1..=KEY_MAX).contains(&prefix.len());
        if !self.enabled && !prefixes.is_empty() {
            return Err(Error::bad("`prefixes` requires `enabled: true`"));
        }
        if prefixes.len() > PREFIXES_MAX || !prefixes.iter().all(fits) {
            return Err(Error::bad(format!(
                "`prefixes` must be at most {PREFIXES_MAX} key prefixes of 1 to {KEY_MAX} bytes; if empty, all objects are public"
            )));
        }
        Ok(self.enabled.then(|| PublicRead { prefixes: prefixes.into_iter().collect() }))
    }
}

/// Refuses rules that would have no effect.
fn unless_empty(rules: Option<Vec<Value>>, what: &str) -> Result<(), Error> {
    match rules {
        Some(rules) if !rules.is_empty() => Err(Error::not_implemented(what)),
        Some(_) | None => Ok(()),
    }
}

pub(super) async fn update(
    cx: Cx,
    view: &View,
    id: &str,
    update: Update,
) -> Result<BucketId, Error> {
    let removes_rules = update.lifecycle_rules.is_some();
    unless_empty(update.lifecycle_rules, "`lifecycleRules`")?;
    let site = update.website_access.map(WebsiteAccess::parse).transpose()?;
    let public = update.public_read.map(NewPublicRead::parse).transpose()?;
    if matches!(public, Some(Some(_))) && !view.config.allow_public_access {
        return Err(Error::bad(
            "the configuration of this node has allow_public_access = false, so no bucket can be public",
        ));
    }
    let closes = update.close_public_access == Some(true);
    if closes && (matches!(public, Some(Some(_))) || matches!(site, Some(WebsiteChange::On { .. })))
    {
        return Err(Error::bad(
            "`closePublicAccess` contradicts an enabled `publicRead` or `websiteAccess`",
        ));
    }
    let status = |name: String| {
        let status = Versioning::from_name(&name);
        status.ok_or_else(|| Error::bad("`versioning` must be Enabled or Suspended"))
    };
    let versioning = update.versioning.map(status).transpose()?;
    let cors = update.cors_rules.map(config::parse).transpose();
    let cors = cors.map_err(|invalid| Error::bad(format!("`corsRules`: {invalid}")))?;
    let quotas =
        update.quotas.map(|NewQuotas { max_size, max_objects }| Quotas { max_size, max_objects });
    let (bucket, now) = (row::bucket_id(id)?, cx.now().wall);
    let row = bucket::edit(cx, view, bucket, |bucket| -> Result<(), Error> {
        if let Some(site) = &site {
            let site = site.apply(bucket.website.value.as_ref(), &view.config.web.index)?;
            bucket.website.set(site, now);
        }
        quotas.iter().for_each(|quotas| bucket.quotas.set(*quotas, now));
        public.iter().for_each(|public| bucket.public_read.set(public.clone(), now));
        cors.iter().for_each(|cors| bucket.cors.set(cors.clone(), now));
        if let Some(versioning) = versioning {
            if !bucket::keeps_lock(bucket, versioning) {
                return Err(Error::conflict(
                    "InvalidBucketState",
                    "the bucket has object lock, so its versioning cannot be suspended",
                ));
            }
            bucket.versioning.set(versioning, bucket.date_rule_change(now));
        }
        if closes {
            public::close_bucket(bucket, now).map_err(Error::internal)?;
        }
        if removes_rules {
            bucket.lifecycle.set(Vec::new(), now);
        }
        Ok(())
    })
    .await?;
    if versioning.is_some() {
        bucket::bind_writes(cx, view, (bucket, &row), bucket.0.to_vec(), &row).await?;
    }
    Ok(bucket)
}

pub(super) async fn delete(cx: Cx, view: &View, id: &str) -> Result<Value, Error> {
    let bucket = row::bucket_id(id)?;
    let stored = bucket::get(cx, view, bucket).await?;
    match delete::delete(cx, view, bucket).await? {
        Deletion::Done => Ok(Value::Null),
        Deletion::Gone => Err(domain::Error::NoSuchBucket(id.to_owned()).into()),
        Deletion::Contended => Err(domain::Error::Contended(id.to_owned()).into()),
        Deletion::NotEmpty => {
            let counted = quorum::usage(cx, view, bucket, &stored.all_shards()).await?.objects;
            let many = match counted {
                // The object that prevented the deletion is not counted yet.
                0 | 1 => "1 object".to_owned(),
                many => format!("{many} objects"),
            };
            Err(Error::conflict(
                "BucketNotEmpty",
                format!("the bucket is not empty: it has {many}; delete them first"),
            ))
        }
    }
}
