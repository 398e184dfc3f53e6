//! Finds the access key and the bucket of a request.

use std::{cell::RefCell, sync::Arc, thread::LocalKey};

use serde::de::DeserializeOwned;

use super::{others, public::PublicAccess};
use crate::{
    effect::PeerError,
    id::BucketId,
    quorum,
    s3::{call::Bucket, error::S3Error, recent::Recent, request::Request},
    store::Table,
    table::{
        self,
        access::{AccessKeyRow, AliasRow, BucketRow, is_hidden},
    },
    task::Cx,
    view::View,
};

/// No access key has a longer ID.
const KEY_ID_MAX: usize = 128;

/// Decoded rows by their encoding. Most requests use the same few keys and buckets.
type Decoded<R> = RefCell<Recent<Vec<u8>, Arc<R>>>;

/// For each table and thread. A longer row is decoded for each request.
const REMEMBERED_MAX: usize = 512 << 10;

fn decode<R: DeserializeOwned>(
    recent: &'static LocalKey<Decoded<R>>,
    table: Table,
    value: &[u8],
) -> Result<Arc<R>, PeerError> {
    if let Some(row) = recent.with_borrow(|rows| rows.get(|known| known == value)) {
        return Ok(row);
    }
    let row = Arc::new(table::decode(table, value).map_err(PeerError::Store)?);
    if value.len() <= REMEMBERED_MAX {
        recent.with_borrow_mut(|rows| {
            rows.add(value.to_vec(), Arc::clone(&row));
            rows.limit_bytes(REMEMBERED_MAX);
        });
    }
    Ok(row)
}

/// Decodes the row of an access key; `None` if the key is deleted.
pub(in crate::s3) fn live_key(
    value: Option<&[u8]>,
) -> Result<Option<Arc<AccessKeyRow>>, PeerError> {
    thread_local! {
        static KEYS: Decoded<AccessKeyRow> = const { RefCell::new(Recent::new()) };
    }
    let row = value.map(|value| decode(&KEYS, Table::AccessKey, value));
    Ok(row.transpose()?.filter(|row| !row.deleted))
}

/// Decodes the row of an alias, and returns its bucket.
fn aliased(value: Option<&[u8]>) -> Result<Option<BucketId>, PeerError> {
    let row = value.map(|value| table::decode::<AliasRow>(Table::Alias, value));
    Ok(row.transpose().map_err(PeerError::Store)?.and_then(|row| row.bucket.value))
}

/// The source of a request's rows in the full-copy tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::s3) enum Rows {
    /// This node's copy, which may lag behind.
    Own,
    Confirmed,
}

impl Rows {
    async fn get(
        self,
        cx: Cx,
        view: &View,
        table: Table,
        key: Vec<u8>,
    ) -> Result<Option<Vec<u8>>, PeerError> {
        Ok(self.get_all(cx, view, vec![(table, key)]).await?.into_iter().next().flatten())
    }

    pub(super) async fn get_all(
        self,
        cx: Cx,
        view: &View,
        keys: Vec<(Table, Vec<u8>)>,
    ) -> Result<Vec<Option<Vec<u8>>>, PeerError> {
        match self {
            Self::Own => quorum::get_local(cx, view, keys).await,
            Self::Confirmed => quorum::confirm(cx, view, keys).await,
        }
    }
}

/// Fails if the request expects another owner of its bucket.
pub(in crate::s3) async fn check_owner(
    cx: Cx,
    view: &View,
    request: &Request,
    bucket: Option<&Bucket>,
    whose: Rows,
) -> Result<(), S3Error> {
    let (Some(expected), Some(bucket)) = (request.header("x-amz-expected-bucket-owner"), bucket)
    else {
        return Ok(());
    };
    if is_owned_by(cx, view, bucket.id, expected, whose).await? {
        return Ok(());
    }
    Err(super::denied("the bucket has another owner than x-amz-expected-bucket-owner says."))
}

/// Whether a bucket has this owner: an access key, or for unsigned requests the bucket itself. Responses show both.
pub(in crate::s3) async fn is_owned_by(
    cx: Cx,
    view: &View,
    bucket: BucketId,
    owner: &[u8],
    whose: Rows,
) -> Result<bool, S3Error> {
    if owner == bucket.to_string().as_bytes() {
        return Ok(true);
    }
    if owner.is_empty() || owner.len() > KEY_ID_MAX {
        return Ok(false);
    }
    let row = whose.get(cx, view, Table::AccessKey, owner.to_vec()).await?;
    Ok(live_key(row.as_deref())?.is_some_and(|key| key.permissions(bucket).owner))
}

/// Reads a bucket, with the permissions of `key`; `None` if it is deleted.
async fn bucket(
    cx: Cx,
    view: &View,
    key: Option<&AccessKeyRow>,
    name: &str,
    id: BucketId,
    whose: Rows,
) -> Result<Option<Bucket>, PeerError> {
    thread_local! {
        static BUCKETS: Decoded<BucketRow> = const { RefCell::new(Recent::new()) };
    }
    let read = cx.now().mono;
    let Some(value) = whose.get(cx, view, Table::Bucket, id.0.to_vec()).await? else {
        return Ok(None);
    };
    let row = decode(&BUCKETS, Table::Bucket, &value)?;
    if row.deleted {
        return Ok(None);
    }
    let permissions = key.map(|key| key.permissions(id)).unwrap_or_default();
    let prefixes = key.map(|key| key.prefixes(id)).unwrap_or_default();
    Ok(Some(Bucket { name: name.to_owned(), id, row, read, permissions, prefixes, occasion: None }))
}

/// Resolves a bucket name for a key: first its local alias, then the global alias. `alias` is the row of the latter.
pub(in crate::s3) async fn resolve(
    cx: Cx,
    view: &View,
    key: &AccessKeyRow,
    name: &str,
    alias: Option<&[u8]>,
    whose: Rows,
) -> Result<Option<Bucket>, PeerError> {
    if let Some(id) = key.local(name) {
        let found = bucket(cx, view, Some(key), name, id, whose).await?;
        if found.is_some() {
            return Ok(found);
        }
    }
    shared(cx, view, Some(key), name, alias, whose).await
}

/// Resolves a global alias. `alias` is its row.
pub(in crate::s3) async fn shared(
    cx: Cx,
    view: &View,
    key: Option<&AccessKeyRow>,
    name: &str,
    alias: Option<&[u8]>,
    whose: Rows,
) -> Result<Option<Bucket>, PeerError> {
    match aliased(alias)? {
        Some(id) if !is_hidden(name) => bucket(cx, view, key, name, id, whose).await,
        Some(_) | None => Ok(None),
    }
}

/// Resolves the bucket name of a copy source.
pub async fn bucket_named(
    cx: Cx,
    view: &View,
    key: &AccessKeyRow,
    name: &str,
) -> Result<Option<Bucket>, PeerError> {
    sought(cx, view, key, name, |bucket| bucket.permissions.read).await
}

/// Finds a website by the global alias of its bucket. Asks other nodes unless this node's copy passes `will_do`.
pub async fn website_named(
    cx: Cx,
    view: &View,
    name: &str,
    will_do: impl Fn(&Bucket) -> bool,
) -> Result<Option<Bucket>, PeerError> {
    let is_website = |bucket: &Bucket| others::has_open_website(&bucket.row);
    let will_do = |bucket: &Bucket| is_website(bucket) && will_do(bucket);
    let found = sought(cx, view, &nobody(), name, will_do).await?;
    Ok(found.filter(is_website))
}

/// Finds a bucket with public objects or a website by its global alias.
pub async fn public_named(cx: Cx, view: &View, name: &str) -> Result<Option<Bucket>, PeerError> {
    let is_public = |bucket: &Bucket| {
        PublicAccess::of(&bucket.row, &view.config).is_public()
            || others::has_open_website(&bucket.row)
    };
    Ok(sought(cx, view, &nobody(), name, is_public).await?.filter(is_public))
}

/// Finds a bucket by its global alias in this node's copy.
pub(in crate::s3) async fn known(
    cx: Cx,
    view: &View,
    name: &str,
) -> Result<Option<Bucket>, PeerError> {
    named(cx, view, &nobody(), name, Rows::Own).await
}

/// Stands for unsigned requests: a key without local aliases.
fn nobody() -> AccessKeyRow {
    AccessKeyRow::default()
}

/// Resolves a name with this node's copy, which may lag behind. Asks other nodes unless the result passes `will_do`.
async fn sought(
    cx: Cx,
    view: &View,
    key: &AccessKeyRow,
    name: &str,
    will_do: impl Fn(&Bucket) -> bool,
) -> Result<Option<Bucket>, PeerError> {
    let found = named(cx, view, key, name, Rows::Own).await?;
    if found.as_ref().is_some_and(will_do) || quorum::is_sole_copy(view) {
        return Ok(found);
    }
    named(cx, view, key, name, Rows::Confirmed).await
}

async fn named(
    cx: Cx,
    view: &View,
    key: &AccessKeyRow,
    name: &str,
    whose: Rows,
) -> Result<Option<Bucket>, PeerError> {
    let value = whose.get(cx, view, Table::Alias, name.as_bytes().to_vec()).await?;
    resolve(cx, view, key, name, value.as_deref(), whose).await
}
