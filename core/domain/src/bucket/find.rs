//! Finds the access key and the bucket of a request.

use std::{cell::RefCell, sync::Arc, thread::LocalKey};

use mews_base::{
    id::{BucketId, Position},
    time::Instant,
};
use mews_cluster::{
    effect::PeerError,
    quorum::{self, ConfirmedRows},
    task::Cx,
    view::{AccessRows, View},
};
use mews_store::{
    Guard, Stored, Table,
    table::{
        self,
        access::{
            AccessKeyRow, AliasRow, BucketRow, Permissions, PrefixPermissions, is_internal_alias,
        },
        merge::Row,
    },
};

use crate::{
    bucket::{public::PublicAccess, readers::serves_website},
    data::Target,
    index,
    notification::EventContext,
    pager::ScanSource,
    recent_cache::RecentCache,
};

/// A bucket that is not deleted, as a request sees it.
#[derive(Clone, Debug)]
pub struct ResolvedBucket {
    /// The name in the request, which may be a local alias.
    pub name: String,
    pub id: BucketId,
    pub row: Arc<BucketRow>,
    /// A time before the row was read.
    pub read_at: Instant,
    /// The permissions of the request's key.
    pub permissions: Permissions,
    /// The key's permissions for single prefixes.
    pub prefixes: PrefixPermissions,
    /// Whether the bucket's policy neither allows nor denies anything to the request: it belongs to
    /// a backup or a restore.
    pub ignores_policy: bool,
    /// Set if the request writes to a bucket with event notifications.
    pub event_context: Option<Arc<EventContext>>,
}

impl ResolvedBucket {
    /// A guard that the bucket is not deleted when a batch is applied at `position`. Among several
    /// nodes, some may not have the bucket's row yet.
    pub fn exists_guard(&self, view: &View, position: Position) -> Guard {
        let table = Table::Bucket;
        let key = self.id.0.to_vec();
        if quorum::has_single_replica(view, position) && quorum::has_single_full_copy(view) {
            Guard::Live { table, key }
        } else {
            Guard::NotDeleted { table, key }
        }
    }

    /// The location of a key's rows.
    pub fn target(&self, key: &[u8]) -> Target {
        Target::with_bucket_rules(self.id, &self.row, key).with_events(self.event_context.as_ref())
    }

    /// Whether keys may leave the shards in which this request finds them.
    pub fn may_move(&self, cx: &Cx) -> bool {
        match &self.row.reshard {
            Some(_) => self.row.active_reshard().is_some(),
            None => index::may_reshard_have_begun(cx.view(), self.read_at, cx.now().mono),
        }
    }

    pub fn is_in_transit(&self, key: &[u8]) -> bool {
        self.row.active_reshard().is_some_and(|reshard| reshard.is_in_transit(key))
    }
}

/// Decoded rows by their encoding. Most requests use the same few keys and buckets.
type RowCache<R> = RefCell<RecentCache<Vec<u8>, Arc<R>>>;

/// For each table and thread. A longer row is decoded for each request.
const CACHE_BYTES_MAX: usize = 512 << 10;

fn decode_cached<R: table::Decode>(
    recent: &'static LocalKey<RowCache<R>>,
    table: Table,
    value: &Stored,
) -> Result<Arc<R>, PeerError> {
    let value = value.as_slice().require(table)?;
    if let Some(row) = recent.with_borrow(|rows| rows.get(|known| known == value)) {
        return Ok(row);
    }
    let row = Arc::new(table::decode(table, value).map_err(PeerError::Store)?);
    if value.len() <= CACHE_BYTES_MAX {
        recent.with_borrow_mut(|rows| {
            rows.add(value.to_vec(), Arc::clone(&row));
            rows.limit_bytes(CACHE_BYTES_MAX);
        });
    }
    Ok(row)
}

/// Decodes the row of an access key; `None` if the key is deleted.
pub fn decode_live_key(value: Option<&Stored>) -> Result<Option<Arc<AccessKeyRow>>, PeerError> {
    thread_local! {
        static KEYS: RowCache<AccessKeyRow> = const { RefCell::new(RecentCache::new()) };
    }
    let row = value.map(|value| decode_cached(&KEYS, Table::AccessKey, value));
    Ok(row.transpose()?.filter(|row| !row.deleted))
}

/// Decodes the row of an alias, and returns its bucket.
fn decode_alias(value: Option<&Stored>) -> Result<Option<BucketId>, PeerError> {
    thread_local! {
        static ALIASES: RowCache<AliasRow> = const { RefCell::new(RecentCache::new()) };
    }
    let row = value.map(|value| decode_cached(&ALIASES, Table::Alias, value));
    Ok(row.transpose()?.and_then(|row| row.bucket.value))
}

/// The source of a request's rows in the full-copy tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowSource {
    /// This node's copy, which may lag behind.
    Local,
    Quorum,
}

impl RowSource {
    /// The source for a request that only reads buckets, their settings or keys. A side without a
    /// majority that may serve uploads by its own rows answers such a request by them too. No edit
    /// or job may use this: an edit would be stored on a minority, and a job would take an absent
    /// row for proof.
    pub fn for_reader(view: &View) -> Self {
        if view.access_rows == AccessRows::CutOff { Self::Local } else { Self::Quorum }
    }

    /// A row, also a deleted one.
    pub async fn get_row<R: Row>(self, cx: &Cx, key: &[u8]) -> Result<Option<R>, PeerError> {
        Ok(table::decode_optional(R::TABLE, self.get(cx, R::TABLE, key.to_vec()).await?)?)
    }

    pub fn to_scan(self, view: &View) -> ScanSource {
        match self {
            Self::Local => ScanSource::Node(view.node),
            Self::Quorum => ScanSource::Majority,
        }
    }

    /// Reads a whole table.
    pub(crate) async fn open_rows<R: Row>(
        self,
        cx: &Cx,
    ) -> Result<ConfirmedRows<'_, R>, PeerError> {
        match self {
            Self::Local => Ok(ConfirmedRows::open_own_copy(cx)),
            Self::Quorum => ConfirmedRows::open(cx).await,
        }
    }

    pub async fn get(
        self,
        cx: &Cx,
        table: Table,
        key: Vec<u8>,
    ) -> Result<Option<Stored>, PeerError> {
        Ok(self.get_all(cx, vec![(table, key)]).await?.into_iter().next().flatten())
    }

    pub async fn get_all(
        self,
        cx: &Cx,
        keys: Vec<(Table, Vec<u8>)>,
    ) -> Result<Vec<Option<Stored>>, PeerError> {
        match self {
            Self::Local => quorum::get_local(cx, keys).await,
            Self::Quorum => quorum::get_confirmed(cx, keys).await,
        }
    }
}

/// Reads a bucket, with the permissions of `key`; `None` if it is deleted.
async fn read_bucket(
    cx: &Cx,
    key: Option<&AccessKeyRow>,
    name: &str,
    id: BucketId,
    source: RowSource,
) -> Result<Option<ResolvedBucket>, PeerError> {
    thread_local! {
        static BUCKETS: RowCache<BucketRow> = const { RefCell::new(RecentCache::new()) };
    }
    let read_at = cx.now().mono;
    let Some(value) = source.get(cx, Table::Bucket, id.0.to_vec()).await? else {
        return Ok(None);
    };
    let row = decode_cached(&BUCKETS, Table::Bucket, &value)?;
    if row.deleted {
        return Ok(None);
    }
    let permissions = key.map_or_default(|key| key.permissions(id));
    let prefixes = key.map_or_default(|key| key.prefix_permissions(id));
    Ok(Some(ResolvedBucket {
        name: name.to_owned(),
        id,
        row,
        read_at,
        permissions,
        prefixes,
        ignores_policy: false,
        event_context: None,
    }))
}

/// Resolves a bucket name for a key: first its local alias, then the global alias. `alias` is the
/// row of the latter.
pub async fn resolve_alias(
    cx: &Cx,
    key: Option<&AccessKeyRow>,
    name: &str,
    alias: Option<&Stored>,
    source: RowSource,
) -> Result<Option<ResolvedBucket>, PeerError> {
    if let Some(id) = key.and_then(|key| key.resolve_local_alias(name)) {
        let found = read_bucket(cx, key, name, id, source).await?;
        if found.is_some() {
            return Ok(found);
        }
    }
    match decode_alias(alias)? {
        Some(id) if !is_internal_alias(name) => read_bucket(cx, key, name, id, source).await,
        Some(_) | None => Ok(None),
    }
}

/// Finds a website by the global alias of its bucket. Asks other nodes unless this node's copy
/// passes `is_usable`.
pub(crate) async fn find_website(
    cx: &Cx,
    name: &str,
    is_usable: impl Fn(&ResolvedBucket) -> bool,
) -> Result<Option<ResolvedBucket>, PeerError> {
    let allows_unsigned = cx.view().config.allow_public_access;
    let is_website = |bucket: &ResolvedBucket| serves_website(&bucket.row, allows_unsigned);
    let is_usable = |bucket: &ResolvedBucket| is_website(bucket) && is_usable(bucket);
    let found = find_or_confirm(cx, None, name, is_usable).await?;
    Ok(found.filter(is_website))
}

/// Finds a bucket with public objects or a website by its global alias.
pub(crate) async fn find_public_bucket(
    cx: &Cx,
    name: &str,
) -> Result<Option<ResolvedBucket>, PeerError> {
    let allows_unsigned = cx.view().config.allow_public_access;
    let is_public = |bucket: &ResolvedBucket| {
        serves_website(&bucket.row, allows_unsigned)
            || PublicAccess::of(&bucket.row, allows_unsigned).is_public()
    };
    Ok(find_or_confirm(cx, None, name, is_public).await?.filter(is_public))
}

/// Finds a bucket by its global alias in this node's copy.
pub async fn find_bucket_locally(cx: &Cx, name: &str) -> Result<Option<ResolvedBucket>, PeerError> {
    find_by_name(cx, None, name, RowSource::Local).await
}

/// Resolves a name with this node's copy, which may lag behind. Asks other nodes unless the result
/// passes `is_usable`.
pub async fn find_or_confirm(
    cx: &Cx,
    key: Option<&AccessKeyRow>,
    name: &str,
    is_usable: impl Fn(&ResolvedBucket) -> bool,
) -> Result<Option<ResolvedBucket>, PeerError> {
    let found = find_by_name(cx, key, name, RowSource::Local).await?;
    let is_trusted = found.as_ref().is_some_and(is_usable) && !cx.view().may_lack_revocations();
    if is_trusted || quorum::has_single_full_copy(cx.view()) {
        return Ok(found);
    }
    find_by_name(cx, key, name, RowSource::Quorum).await
}

async fn find_by_name(
    cx: &Cx,
    key: Option<&AccessKeyRow>,
    name: &str,
    source: RowSource,
) -> Result<Option<ResolvedBucket>, PeerError> {
    let value = source.get(cx, Table::Alias, name.as_bytes().to_vec()).await?;
    resolve_alias(cx, key, name, value.as_ref(), source).await
}
