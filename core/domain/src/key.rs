//! Access keys and their bucket permissions.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::{id::BucketId, time::Timestamp};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_store::{
    Batch, Guard, Op, Table,
    table::{
        self,
        access::{AccessKeyRow, BucketRow, KeyRotation, Permissions, PrefixPermissions, Quotas},
    },
};

use crate::bucket::find::RowSource;
use crate::{
    Error, bucket,
    limits::{BUCKETS_PER_KEY_MAX, GRANTED_PREFIXES_MAX},
};

/// Changes to an access key. `None` leaves a field unchanged.
#[derive(Clone, Debug, Default)]
pub struct KeySettings {
    pub name: Option<String>,
    /// `Some(None)` removes the expiry.
    pub expiration: Option<Option<Timestamp>>,
    pub create_bucket: Option<bool>,
    pub quotas: Option<Quotas>,
}

impl KeySettings {
    /// The row of a new key.
    pub fn to_row(&self, secret: String, now: Timestamp) -> AccessKeyRow {
        let mut key = AccessKeyRow { created: now, secret, ..AccessKeyRow::default() };
        self.apply(&mut key, now);
        key
    }

    fn apply(&self, key: &mut AccessKeyRow, now: Timestamp) {
        self.name.iter().for_each(|name| key.name.set(name.clone(), now));
        self.expiration.iter().for_each(|at| key.expiration.set(*at, now));
        self.create_bucket.iter().for_each(|may| key.create_bucket.set(*may, now));
        self.quotas.iter().for_each(|quotas| key.quotas.set(*quotas, now));
    }
}

/// Checks an imported key. Accepts any text that fits into an `Authorization` header.
///
/// # Errors
/// The rule that it breaks.
pub fn check_credentials(id: &str, secret: &str) -> Result<(), &'static str> {
    check_id(id)?;
    if !(8..=256).contains(&secret.len()) || !secret.bytes().all(|b| b.is_ascii_graphic()) {
        return Err("a secret access key has 8 to 256 visible ASCII characters");
    }
    Ok(())
}

/// The part of [`check_credentials`] that concerns the ID.
pub fn check_id(id: &str) -> Result<(), &'static str> {
    // The ID is between `Credential=` and the first `/`. A comma or space would end it.
    let id_ok = |b: u8| b.is_ascii_graphic() && !matches!(b, b'/' | b',' | b'=');
    if !(1..=128).contains(&id.len()) || !id.bytes().all(id_ok) {
        return Err(
            "an access key ID has 1 to 128 visible ASCII characters other than `/`, `,` and `=`",
        );
    }
    Ok(())
}

pub async fn list_all(
    cx: &Cx,
    source: RowSource,
) -> Result<BTreeMap<String, AccessKeyRow>, PeerError> {
    let mut keys = BTreeMap::new();
    visit_all(cx, source, &mut |id, key| drop(keys.insert(id, key))).await?;
    Ok(keys)
}

/// Passes each key to `visit`, in the order of their IDs. Keeps only a page of rows in memory.
pub async fn visit_all(
    cx: &Cx,
    source: RowSource,
    visit: &mut (dyn FnMut(String, AccessKeyRow) + Send),
) -> Result<(), PeerError> {
    let mut rows = source.open_rows::<AccessKeyRow>(cx).await?;
    while let Some((id, key)) = rows.next_row().await? {
        if !key.deleted {
            visit(String::from_utf8_lossy(&id).into_owned(), key);
        }
    }
    Ok(())
}

pub async fn get(cx: &Cx, id: &str) -> Result<AccessKeyRow, Error> {
    require_live(id, quorum::get_confirmed_row(cx, id.as_bytes()).await?)
}

/// [`get`] for a request that [only reads](RowSource::for_reader). Only a majority proves that a
/// key is absent.
pub async fn get_for_reader(cx: &Cx, id: &str) -> Result<AccessKeyRow, Error> {
    if RowSource::for_reader(cx.view()) == RowSource::Local
        && let Ok(row) = require_live(id, RowSource::Local.get_row(cx, id.as_bytes()).await?)
    {
        return Ok(row);
    }
    get(cx, id).await
}

fn require_live(id: &str, key: Option<AccessKeyRow>) -> Result<AccessKeyRow, Error> {
    match key {
        Some(key) if key.deleted => Err(Error::NoLongerKey(id.to_owned())),
        key => key.ok_or_else(|| Error::NoSuchKey(id.to_owned())),
    }
}

/// The message of the Admin API for an ID of a deleted key. `mews apply` recognises it.
pub fn describe_deleted(id: &str) -> String {
    format!("the access key `{id}` was deleted, and the ID of a deleted key is never used again")
}

/// Finds a key by its ID, or else by a unique name or ID prefix.
pub async fn find(cx: &Cx, text: &str) -> Result<(String, AccessKeyRow), Error> {
    let mut keys = list_all(cx, RowSource::Quorum).await?;
    if let Some(exact) = keys.remove_entry(text) {
        return Ok(exact);
    }
    let is_match = |(id, key): &(String, AccessKeyRow)| {
        id.starts_with(text) || key.name.value.eq_ignore_ascii_case(text)
    };
    let mut found = keys.into_iter().filter(is_match);
    match (found.next(), found.next()) {
        (Some((a, _)), Some((b, _))) => Err(Error::Ambiguous(text.to_owned(), [a, b])),
        (found, _) => found.ok_or_else(|| Error::NoSuchKey(text.to_owned())),
    }
}

/// Creates a key with an ID that was never used.
pub async fn create(
    cx: &Cx,
    id: &str,
    secret: String,
    settings: &KeySettings,
) -> Result<AccessKeyRow, Error> {
    let exists = |stored: AccessKeyRow| match stored.deleted {
        false => Error::KeyExists(id.to_owned()),
        true => Error::KeyDeleted(id.to_owned()),
    };
    if let Some(stored) = quorum::get_confirmed_row(cx, id.as_bytes()).await? {
        return Err(exists(stored));
    }
    let key = settings.to_row(secret, cx.now().wall);
    let absent = Guard::Absent { table: Table::AccessKey, key: id.as_bytes().to_vec() };
    write_row(cx, id, &key, vec![absent]).await?;
    // Another request may have imported the same ID concurrently.
    match quorum::get_confirmed_row::<AccessKeyRow>(cx, id.as_bytes()).await? {
        Some(stored) if !stored.deleted && stored.secret == key.secret => Ok(stored),
        Some(stored) => Err(exists(stored)),
        None => Err(Error::Contended(id.to_owned())),
    }
}

/// Merges a key's row on every reachable node. The caller must read the row again to detect a
/// refusal by a guard.
pub async fn write_row(
    cx: &Cx,
    id: &str,
    key: &AccessKeyRow,
    guards: Vec<Guard>,
) -> Result<(), PeerError> {
    let batch = Batch { guards, ..Batch::new(cx.now().wall, vec![Op::merge(id, key)]) };
    quorum::write_full_copy_everywhere(cx, batch).await.map(drop)
}

pub async fn update(cx: &Cx, id: &str, settings: &KeySettings) -> Result<AccessKeyRow, Error> {
    let now = cx.now().wall;
    let change = |key: &mut AccessKeyRow| {
        settings.apply(key, now);
        if settings.create_bucket == Some(false) {
            key.create_bucket.renew(now);
        }
        Ok(())
    };
    edit_row(cx, id, change).await
}

/// Replaces the secret. The present one stays valid until `overlap_end`, and all earlier ones end
/// now.
pub async fn rotate_secret(
    cx: &Cx,
    id: &str,
    secret: &str,
    overlap_end: Option<Timestamp>,
) -> Result<AccessKeyRow, Error> {
    let change = |key: &mut AccessKeyRow| {
        // Skip a secret that is already set, because the edit repeats this change to check its
        // result, and a second rotation would replace the previous secret.
        if key.current_secret() != secret {
            let previous = overlap_end.map(|end| (key.current_secret().to_owned(), end));
            let rotation = KeyRotation { secret: secret.to_owned(), previous };
            key.rotation.set(Some(rotation), cx.now().wall);
        }
        Ok(())
    };
    edit_row(cx, id, change).await
}

/// Changes the row of a key, and returns the result.
pub(super) async fn edit_row(
    cx: &Cx,
    id: &str,
    change: impl Fn(&mut AccessKeyRow) -> Result<(), Error>,
) -> Result<AccessKeyRow, Error> {
    let edited =
        quorum::edit_access_row(cx, id.as_bytes(), |key| require_live(id, key), change).await?;
    edited.ok_or_else(|| Error::Contended(id.to_owned()))
}

/// Deletes a key. The row stays, so that the ID is never reused.
pub async fn delete(cx: &Cx, id: &str) -> Result<(), Error> {
    let stored: Option<AccessKeyRow> = quorum::get_confirmed_row(cx, id.as_bytes()).await?;
    // Also if it is deleted already, because that deletion may have reached too few nodes.
    if let Some(key) = &stored {
        let tombstone = Op::merge(id, &AccessKeyRow { deleted: true, ..key.clone() });
        quorum::write_access_change(cx, Batch::new(cx.now().wall, vec![tombstone])).await?;
    }
    require_live(id, stored).map(drop)
}

/// The buckets for which a key has permissions or local aliases. Some may be deleted.
pub fn list_buckets(key: &AccessKeyRow) -> BTreeSet<BucketId> {
    let whole = key.buckets.iter().filter(|(_, each)| each.value != Permissions::default());
    let in_part = key.prefixes.iter().filter(|(_, each)| !each.value.is_empty());
    let named = key.aliases.values().filter_map(|alias| alias.value);
    whole.map(|(id, _)| *id).chain(in_part.map(|(id, _)| *id)).chain(named).collect()
}

/// Fails if a key has too many buckets to get this one, or a new one.
pub async fn check_bucket_limit(
    cx: &Cx,
    key: &AccessKeyRow,
    bucket: Option<BucketId>,
) -> Result<(), Error> {
    if key.buckets.len() + key.prefixes.len() + key.aliases.len() < BUCKETS_PER_KEY_MAX {
        return Ok(());
    }
    let ids = list_buckets(key);
    if bucket.is_some_and(|id| ids.contains(&id)) {
        return Ok(());
    }
    let keys: Vec<_> = ids.iter().map(|id| (Table::Bucket, id.0.to_vec())).collect();
    let mut live = 0;
    for page in keys.chunks(quorum::FULL_COPY_PAGE) {
        for value in quorum::get_local(cx, page.to_vec()).await?.into_iter().flatten() {
            live += usize::from(!table::decode::<BucketRow>(Table::Bucket, &value)?.deleted);
        }
    }
    if live < BUCKETS_PER_KEY_MAX {
        return Ok(());
    }
    Err(Error::Limit(format!(
        "an access key can have at most {BUCKETS_PER_KEY_MAX} buckets; delete some, or use another \
         key"
    )))
}

/// Adds permissions for a bucket, or for its objects with a prefix.
pub async fn grant_permissions(
    cx: &Cx,
    bucket: BucketId,
    id: &str,
    prefix: Option<&str>,
    granted: Permissions,
) -> Result<(), Error> {
    check_bucket_limit(cx, &get(cx, id).await?, Some(bucket)).await?;
    let change = |whole: &mut Permissions, prefixes: &mut PrefixPermissions| {
        let permissions = match prefix {
            None => whole,
            Some(prefix)
                if prefixes.len() < GRANTED_PREFIXES_MAX || prefixes.contains_key(prefix) =>
            {
                prefixes.entry(prefix.to_owned()).or_default()
            }
            Some(_) => {
                return Err(Error::Limit(format!(
                    "an access key can have at most {GRANTED_PREFIXES_MAX} prefixes in a bucket; \
                     use a shorter prefix that covers several"
                )));
            }
        };
        *permissions = permissions.union(granted);
        Ok(())
    };
    bucket::get(cx, bucket).await?;
    let now = cx.now().wall;
    edit_row(cx, id, |key| change_permissions(key, bucket, now, change)).await.map(drop)
}

/// Removes permissions for a bucket or a prefix, and for all longer prefixes. Then fails if a
/// broader grant still gives one of them.
pub async fn revoke_permissions(
    cx: &Cx,
    bucket: BucketId,
    id: &str,
    prefix: Option<&str>,
    revoked: Permissions,
) -> Result<(), Error> {
    let change = |whole: &mut Permissions, prefixes: &mut PrefixPermissions| {
        if prefix.is_none() {
            *whole = whole.without(revoked);
        }
        for (each, granted) in prefixes {
            if each.starts_with(prefix.unwrap_or_default()) {
                *granted = granted.without(revoked);
            }
        }
        Ok(())
    };
    bucket::get(cx, bucket).await?;
    let now = cx.now().wall;
    let revoke = |key: &mut AccessKeyRow| -> Result<(), Error> {
        change_permissions(key, bucket, now, change)?;
        // Also without an entry, because a failed grant may have been the key's first.
        key.prefixes.entry(bucket).or_default().renew(now);
        if prefix.is_none() {
            key.buckets.entry(bucket).or_default().renew(now);
        }
        Ok(())
    };
    edit_row(cx, id, revoke).await?;
    let Some(prefix) = prefix else { return Ok(()) };
    let key = get(cx, id).await?;
    let shorter =
        key.prefix_permissions(bucket).into_iter().filter(|(each, _)| prefix.starts_with(each));
    let broader = shorter.map(|(each, granted)| (Some(each), granted));
    for (scope, granted) in [(None, key.permissions(bucket))].into_iter().chain(broader) {
        let kept = granted.without(granted.without(revoked));
        if kept != Permissions::default() {
            return Err(Error::BroaderGrant(scope, kept));
        }
    }
    Ok(())
}

/// Changes the permissions of a key for the whole bucket, and those for prefixes.
fn change_permissions(
    key: &mut AccessKeyRow,
    bucket: BucketId,
    now: Timestamp,
    change: impl Fn(&mut Permissions, &mut PrefixPermissions) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut whole = key.permissions(bucket);
    let mut prefixes = key.prefix_permissions(bucket);
    change(&mut whole, &mut prefixes)?;
    prefixes.retain(|_, granted| *granted != Permissions::default());
    if whole != key.permissions(bucket) {
        key.buckets.entry(bucket).or_default().set(whole, now);
    }
    if prefixes != key.prefix_permissions(bucket) {
        key.prefixes.entry(bucket).or_default().set(prefixes, now);
    }
    Ok(())
}

/// The ID of the operator where responses and policies name an access key.
pub const OPERATOR_ID: &str = "operator";
