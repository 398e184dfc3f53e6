//! Access keys.

use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    admit::Holder,
    call::Call,
    error::Error,
    query::{Page, Query},
    row,
};
use crate::{
    daemon::identity::KeyPair,
    domain::{
        bucket,
        key::{self, Settings},
    },
    id::BucketId,
    table::access::{AccessKeyRow, BucketRow},
    task::Cx,
    time::Timestamp,
    view::View,
};

/// Maximum entries per page of ListKeys and ListBuckets.
pub(super) const LIST_MAX: usize = 10_000;

/// Maximum entries per page of ListKeysInfo and ListBucketsInfo.
pub(super) const INFO_MAX: usize = 1000;

/// The body of CreateKey and UpdateKey.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Update {
    name: Option<String>,
    expiration: Option<String>,
    #[serde(default)]
    never_expires: bool,
    allow: Option<Flags>,
    deny: Option<Flags>,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Flags {
    #[serde(default)]
    create_bucket: bool,
}

impl Update {
    fn parse(self) -> Result<Settings, Error> {
        let expiration = row::expiration(self.expiration, self.never_expires)?;
        let set = |flags: Option<Flags>| flags.unwrap_or_default().create_bucket;
        let create_bucket = match (set(self.allow), set(self.deny)) {
            (true, true) => {
                return Err(Error::bad("`createBucket` is both allowed and denied"));
            }
            (allow, deny) => (allow || deny).then_some(allow),
        };
        Ok(Settings { name: row::check_name(self.name)?, expiration, create_bucket })
    }
}

pub(super) async fn list(cx: Cx, view: &View, page: Page) -> Result<Value, Error> {
    let (keys, now) = (key::all(cx, view).await?, cx.now().wall);
    Ok(page.of(keys.iter()).map(|(id, key)| line(id, key, now)).collect())
}

fn line(id: &str, key: &AccessKeyRow, now: Timestamp) -> Value {
    json!({
        "id": id,
        "name": key.name.value,
        "created": row::date(key.created),
        "expiration": key.expiration.value.map(row::date),
        "expired": key.is_expired(now),
    })
}

pub(super) async fn list_info(cx: Cx, view: &View, page: Page) -> Result<Value, Error> {
    let keys = key::all(cx, view).await?;
    let mut infos = Vec::new();
    for (id, key) in page.of(keys.iter()) {
        infos.push(info(cx, view, id, key, false).await?);
    }
    Ok(json!(infos))
}

pub(super) async fn get(
    cx: Cx,
    view: &View,
    holder: &Holder,
    query: &Query,
) -> Result<Value, Error> {
    let secret = query.is_set("showSecretKey")?;
    if secret && !holder.covers(Call::GetKeyInfo.name()) {
        return Err(Error::denied(
            "this token has no access to secret keys; that needs the scope GetKeyInfo",
        ));
    }
    let (id, key) = match query.one_of(&["id", "search"])? {
        ("id", id) => (id.to_owned(), key::get(cx, view, id).await?),
        (_, text) => key::find(cx, view, text).await?,
    };
    info(cx, view, &id, &key, secret).await
}

async fn info(
    cx: Cx,
    view: &View,
    id: &str,
    key: &AccessKeyRow,
    secret: bool,
) -> Result<Value, Error> {
    let buckets = bucket::some(cx, view, key::list_buckets(key).into_iter().collect()).await?;
    let bucket = |(id, bucket): (&BucketId, &BucketRow)| {
        json!({
            "id": id.to_string(),
            "globalAliases": bucket.names().collect::<Vec<_>>(),
            "localAliases": key.local_names(*id).collect::<Vec<_>>(),
            "permissions": row::permissions(key.permissions(*id)),
            "prefixes": row::prefixes(&key.prefixes(*id)),
        })
    };
    Ok(json!({
        "accessKeyId": id,
        "secretAccessKey": secret.then_some(&key.secret),
        "name": key.name.value,
        "created": row::date(key.created),
        "expiration": key.expiration.value.map(row::date),
        "expired": key.is_expired(cx.now().wall),
        "permissions": { "createBucket": key.create_bucket.value },
        "buckets": buckets.iter().map(bucket).collect::<Vec<_>>(),
    }))
}

pub(super) async fn create(cx: Cx, view: &View, update: Option<Update>) -> Result<Value, Error> {
    let settings = update.unwrap_or_default().parse()?;
    let KeyPair { id, secret } = KeyPair::from_random(cx.random());
    let key = key::create(cx, view, &id, secret, &settings).await?;
    info(cx, view, &id, &key, true).await
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Import {
    access_key_id: String,
    secret_access_key: String,
    name: Option<String>,
}

pub(super) async fn import(cx: Cx, view: &View, import: Import) -> Result<Value, Error> {
    let Import { access_key_id: id, secret_access_key: secret, name } = import;
    key::check(&id, &secret).map_err(Error::bad)?;
    let settings = Settings { name: row::check_name(name)?, ..Settings::default() };
    let key = key::create(cx, view, &id, secret, &settings).await?;
    info(cx, view, &id, &key, false).await
}

pub(super) async fn update(cx: Cx, view: &View, id: &str, update: Update) -> Result<Value, Error> {
    let key = key::update(cx, view, id, &update.parse()?).await?;
    info(cx, view, id, &key, false).await
}

pub(super) async fn delete(cx: Cx, view: &View, id: &str) -> Result<Value, Error> {
    key::delete(cx, view, id).await?;
    Ok(Value::Null)
}
