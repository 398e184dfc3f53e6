//! Creation, lookup, aliases and deletion of buckets.

pub mod alias;
pub mod create;
pub mod delete;
pub mod find;
pub mod mark;
pub mod name;
pub mod public;
pub mod readers;
pub mod revision;
pub mod seal;
pub mod setting;

use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::BucketId;
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_store::{
    Batch, Op, Table,
    table::{
        self,
        access::{AliasRow, BucketRow, Versioning, is_internal_alias},
        merge::Row,
    },
};

use self::find::RowSource;
use crate::{Error, key};

/// The global aliases, oldest first. Lists name a bucket by its first alias, which a new one must
/// not displace.
pub fn list_aliases_by_age(row: &BucketRow) -> Vec<String> {
    let dated: BTreeSet<_> =
        row.global_aliases().map(|name| (row.aliases[name].at, name)).collect();
    dated.into_iter().map(|(_, name)| name.to_owned()).collect()
}

/// Passes each bucket to `visit`, in the order of their IDs. Keeps only a page of rows in memory.
pub async fn visit_all(
    cx: &Cx,
    source: RowSource,
    visit: &mut (dyn FnMut(BucketId, BucketRow) + Send),
) -> Result<(), PeerError> {
    let mut rows = source.open_rows::<BucketRow>(cx).await?;
    while let Some((id, row)) = rows.next_row().await? {
        if let Some(id) = BucketId::from_slice(&id)
            && !row.deleted
        {
            visit(id, row);
        }
    }
    Ok(())
}

/// Omits missing and deleted buckets.
pub async fn get_existing(
    cx: &Cx,
    source: RowSource,
    ids: Vec<BucketId>,
) -> Result<BTreeMap<BucketId, BucketRow>, PeerError> {
    let keys = ids.iter().map(|id| (Table::Bucket, id.0.to_vec())).collect();
    let mut buckets = BTreeMap::new();
    for (id, value) in ids.into_iter().zip(source.get_all(cx, keys).await?) {
        let Some(value) = value else { continue };
        let row: BucketRow = table::decode(Table::Bucket, &value).map_err(PeerError::Store)?;
        if !row.deleted {
            buckets.insert(id, row);
        }
    }
    Ok(buckets)
}

pub async fn get(cx: &Cx, id: BucketId) -> Result<BucketRow, Error> {
    require_live(id, quorum::get_confirmed_row(cx, &id.0).await?)
}

/// [`get`] for a request that [only reads](RowSource::for_reader). Only a majority proves that a
/// bucket is absent.
pub async fn get_for_reader(cx: &Cx, id: BucketId) -> Result<BucketRow, Error> {
    if RowSource::for_reader(cx.view()) == RowSource::Local
        && let Ok(row) = require_live(id, RowSource::Local.get_row(cx, &id.0).await?)
    {
        return Ok(row);
    }
    get(cx, id).await
}

/// Writes changed rules for object writes to a write quorum of each shard. From then on, no write
/// that follows the earlier rules is acknowledged ([`Guard::Rules`](mews_store::Guard::Rules)).
pub async fn enforce_rules<R: Row>(
    cx: &Cx,
    (id, bucket): (BucketId, &BucketRow),
    row_key: Vec<u8>,
    row: &R,
) -> Result<(), PeerError> {
    let positions = seal::shard_positions(id, bucket);
    let batch = Batch::new(cx.now().wall, vec![Op::merge(row_key, row)]);
    quorum::write_full_copy_at(cx, &positions, batch).await.map(drop)
}

/// A bucket with object lock must keep versioning enabled.
pub fn lock_allows_versioning(row: &BucketRow, versioning: Versioning) -> bool {
    row.lock.value.is_none() || versioning == Versioning::Enabled
}

fn require_live(id: BucketId, row: Option<BucketRow>) -> Result<BucketRow, Error> {
    row.filter(|row| !row.deleted).ok_or_else(|| Error::NoSuchBucket(id.to_string()))
}

pub async fn resolve_alias(cx: &Cx, name: &str) -> Result<BucketId, Error> {
    let alias: Option<AliasRow> = quorum::get_confirmed_row(cx, name.as_bytes()).await?;
    let id = alias.and_then(|alias| alias.bucket.value).filter(|_| !is_internal_alias(name));
    id.ok_or_else(|| Error::NoSuchBucket(name.to_owned()))
}

/// The bucket of this global alias on a side that [reads by its own rows](RowSource::for_reader).
/// `None` if a majority must be asked.
pub async fn resolve_own_alias(cx: &Cx, name: &str) -> Result<Option<BucketId>, PeerError> {
    if RowSource::for_reader(cx.view()) == RowSource::Quorum || is_internal_alias(name) {
        return Ok(None);
    }
    let alias: Option<AliasRow> = RowSource::Local.get_row(cx, name.as_bytes()).await?;
    Ok(alias.and_then(|alias| alias.bucket.value))
}

/// Finds a bucket by its global alias, or else by a unique local alias or ID prefix.
pub async fn find(cx: &Cx, text: &str) -> Result<BucketId, Error> {
    match resolve_alias(cx, text).await {
        Err(Error::NoSuchBucket(_)) => {}
        found => return found,
    }
    let mut named = BTreeSet::new();
    key::visit_all(cx, RowSource::Quorum, &mut |_, key| {
        named.extend(key.resolve_local_alias(text))
    })
    .await?;
    let mut found = Vec::new();
    visit_all(cx, RowSource::Quorum, &mut |id, _| {
        if named.contains(&id) || id.to_string().starts_with(text) {
            found.push(id);
        }
    })
    .await?;
    let mut found = found.into_iter();
    match (found.next(), found.next()) {
        (Some(a), Some(b)) => {
            Err(Error::Ambiguous(text.to_owned(), [a.to_string(), b.to_string()]))
        }
        (found, _) => found.ok_or_else(|| Error::NoSuchBucket(text.to_owned())),
    }
}

/// Changes the row of a bucket. On return, every reachable node has the change.
pub async fn edit<E: From<Error> + From<PeerError> + From<quorum::AccessChangeError>>(
    cx: &Cx,
    id: BucketId,
    change: impl Fn(&mut BucketRow) -> Result<(), E>,
) -> Result<BucketRow, E> {
    let live = |row| require_live(id, row).map_err(E::from);
    let edited = quorum::edit_access_row(cx, &id.0, live, change).await?;
    edited.ok_or_else(|| Error::Contended(id.to_string()).into())
}
