//! Creation of buckets.

use std::collections::BTreeMap;

use mews_base::{
    id::BucketId,
    time::{Stamp, Timestamp},
};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_store::{
    Batch, Guard, Op, Outcome, Table,
    table::{
        self,
        access::{
            AccessKeyRow, AliasRow, BucketRow, Lww, Permissions, PublicRead, SettingRow, Versioning,
        },
        ballot::FullCopyRow,
        lock::ObjectLock,
        public::{Acl, Ownership},
    },
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateOutcome {
    New(BucketId),
    /// The name is in use, by this bucket. `None` if it was released meanwhile.
    NameTaken(Option<BucketId>),
}

/// The specification of a new bucket. The caller has validated its names.
#[derive(Clone, Copy, Debug)]
pub struct NewBucket<'a> {
    /// The global alias.
    pub name: Option<&'a str>,
    pub owner: Option<NewOwner<'a>>,
    pub settings: NewSettings<'a>,
}

/// The settings that a request can make when it creates a bucket.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewSettings<'a> {
    /// Whether versions can be locked. Then the bucket has versioning, too.
    pub lock: bool,
    pub acl: Acl,
    pub ownership: Option<Ownership>,
    pub location: Option<&'a str>,
    /// Whether everybody may read its objects.
    pub public: bool,
    /// The name and the document of a [`SettingRow`].
    pub document: Option<(&'a str, &'a str)>,
}

/// The access key that gets permissions for a new bucket.
#[derive(Clone, Copy, Debug)]
pub struct NewOwner<'a> {
    pub id: &'a str,
    pub key: &'a AccessKeyRow,
    pub permissions: Permissions,
    /// The key's local alias for the bucket.
    pub alias: Option<&'a str>,
}

/// Creates a bucket: in one commit on a single node, otherwise by a majority's consensus on its
/// name.
pub async fn create_bucket(cx: &Cx, spec: NewBucket<'_>) -> Result<CreateOutcome, PeerError> {
    match (try_create(cx, spec).await?, spec.name) {
        (CreateOutcome::NameTaken(Some(other)), Some(name))
            if is_deleted(cx, other).await? || is_lost(cx, other).await? =>
        {
            // The other bucket got this alias during its deletion, or a salvage has kept only the
            // alias.
            quorum::release_alias(cx, name, other).await?;
            try_create(cx, spec).await
        }
        (created, _) => Ok(created),
    }
}

/// False for a bucket without a row.
pub(super) async fn is_deleted(cx: &Cx, id: BucketId) -> Result<bool, PeerError> {
    let row: Option<BucketRow> = quorum::get_confirmed_row(cx, &id.0).await?;
    Ok(row.is_some_and(|row| row.deleted))
}

/// A single node writes a bucket together with its alias, so only damage leaves the alias alone.
async fn is_lost(cx: &Cx, id: BucketId) -> Result<bool, PeerError> {
    if !quorum::has_single_full_copy(cx.view()) {
        return Ok(false);
    }
    let row: Option<BucketRow> = quorum::get_confirmed_row(cx, &id.0).await?;
    Ok(row.is_none())
}

async fn try_create(cx: &Cx, spec: NewBucket<'_>) -> Result<CreateOutcome, PeerError> {
    let view = cx.view();
    let alias = match spec.name {
        Some(name) if quorum::has_single_full_copy(view) => read_alias(cx, name).await?,
        Some(_) | None => None,
    };
    if let Some(Lww { value: Some(bucket), .. }) = alias {
        return Ok(CreateOutcome::NameTaken(Some(bucket)));
    }
    let creation = BucketCreation {
        id: BucketId(cx.random()),
        created: cx.now().wall,
        shards: initial_shard_count(view.config.index_shards, view.ring.storage_nodes()),
        spec,
    };
    let merges = |rows: Vec<(Table, Vec<u8>, Vec<u8>)>| {
        let merge = |(table, key, value)| Op::Merge { table, key, value, inline: None };
        rows.into_iter().map(merge)
    };
    let Some(name) = spec.name else {
        // Without a global alias, no creation can conflict, so no consensus is needed.
        let ops = merges(creation.bucket_and_key_rows(Stamp(0))).collect();
        quorum::write_full_copy_to_majority(cx, Batch::new(creation.created, ops)).await?;
        return Ok(CreateOutcome::New(creation.id));
    };
    if !quorum::has_single_full_copy(view) {
        // Even if the name is taken: this finishes an interrupted creation of its bucket.
        return creation.create_by_consensus(cx, name).await;
    }
    // Must be later than an earlier removal of the alias.
    let at = Stamp::later_than(creation.created, alias.map_or(Stamp(0), |alias| alias.at));
    let alias = Op::merge(name, &creation.alias_row(at));
    let ops = [alias].into_iter().chain(merges(creation.bucket_and_key_rows(at))).collect();
    let absent = Guard::Absent { table: Table::Alias, key: name.as_bytes().to_vec() };
    match quorum::write_full_copy_to_majority(
        cx,
        Batch::new(creation.created, ops).with_guard(absent),
    )
    .await?
    {
        Outcome::Applied(_) => Ok(CreateOutcome::New(creation.id)),
        Outcome::Refused { .. } => {
            let alias = read_alias(cx, name).await?;
            Ok(CreateOutcome::NameTaken(alias.and_then(|alias| alias.value)))
        }
    }
}

/// The number of index shards of a new bucket: by default, two to four for each node, from 16
/// to 256. Each shard costs every listing a seek, and a layout has only 256 partitions to spread
/// them over.
fn initial_shard_count(min_shards: u16, nodes: usize) -> u16 {
    let times = nodes.div_ceil(8).next_power_of_two().min(16);
    min_shards.saturating_mul(times as u16)
}

struct BucketCreation<'a> {
    id: BucketId,
    created: Timestamp,
    shards: u16,
    spec: NewBucket<'a>,
}

impl BucketCreation<'_> {
    fn alias_row(&self, at: Stamp) -> AliasRow {
        AliasRow { bucket: Lww { at, value: Some(self.id) } }
    }

    /// The rows of the bucket, of its setting and of its owner's access key. `at` is the stamp of
    /// the alias.
    fn bucket_and_key_rows(&self, at: Stamp) -> Vec<(Table, Vec<u8>, Vec<u8>)> {
        let names = self.spec.name.map(|name| (name.to_owned(), Lww { at, value: true }));
        let at = Stamp::later_than(self.created, Stamp(0));
        let NewSettings { lock, acl, ownership, location, public, document } = self.spec.settings;
        let (versioning, lock) = if lock {
            (Lww { at, value: Versioning::Enabled }, Lww { at, value: Some(ObjectLock::default()) })
        } else {
            Default::default()
        };
        let bucket = BucketRow {
            versioning,
            lock,
            acl: Lww::initial(at, acl),
            ownership: Lww::initial(at, ownership),
            created: self.created,
            shards: self.shards,
            aliases: names.into_iter().collect(),
            owner: self
                .spec
                .owner
                .map(|NewOwner { id, key, .. }| (id.to_owned(), key.name.value.clone())),
            location: location.map(str::to_owned),
            public_read: Lww::initial(at, public.then(PublicRead::default)),
            ..BucketRow::default()
        };
        let mut rows = vec![(Table::Bucket, self.id.0.to_vec(), table::encode(&bucket))];
        if let Some((name, document)) = document {
            let row = SettingRow { document: Lww { at, value: Some(document.to_owned()) } };
            rows.push((Table::Setting, table::key::setting(self.id, name), table::encode(&row)));
        }
        if let Some(owner) = &self.spec.owner {
            let mut key = owner.key.clone();
            let granted = Lww { at: Stamp::later_than(self.created, at), value: owner.permissions };
            key.buckets = BTreeMap::from([(self.id, granted)]);
            key.aliases = BTreeMap::new();
            if let Some(name) = owner.alias {
                let before = owner.key.aliases.get(name).map_or(Stamp(0), |alias| alias.at);
                let at = Stamp::later_than(self.created, before);
                key.aliases.insert(name.to_owned(), Lww { at, value: Some(self.id) });
            }
            rows.push((Table::AccessKey, owner.id.as_bytes().to_vec(), table::encode(&key)));
        }
        rows
    }

    /// Creates the bucket if a majority of the nodes agrees that the name is free.
    async fn create_by_consensus(&self, cx: &Cx, name: &str) -> Result<CreateOutcome, PeerError> {
        let decided = quorum::change_alias(cx, name, |current| {
            if current.bucket.value.is_some() {
                return None;
            }
            let at = Stamp::later_than(self.created, current.bucket.at);
            let row = |(table, key, value)| FullCopyRow { table: Table::into(table), key, value };
            let rows = self.bucket_and_key_rows(at).into_iter().map(row).collect();
            Some(quorum::NameChange { alias: self.alias_row(at), rows })
        })
        .await?;
        Ok(match decided.bucket.value {
            Some(id) if id == self.id => CreateOutcome::New(id),
            other => CreateOutcome::NameTaken(other),
        })
    }
}

/// Reads a global alias from this node's copy.
pub async fn read_alias(cx: &Cx, name: &str) -> Result<Option<Lww<Option<BucketId>>>, PeerError> {
    let keys = vec![(Table::Alias, name.as_bytes().to_vec())];
    let Some(value) = quorum::get_local(cx, keys).await?.pop().flatten() else {
        return Ok(None);
    };
    let row: AliasRow = table::decode(Table::Alias, &value).map_err(PeerError::Store)?;
    Ok(Some(row.bucket))
}

#[cfg(test)]
mod tests {
    #[test]
    fn larger_clusters_give_buckets_more_shards() {
        let shards = [0, 1, 8, 9, 30, 100, 500].map(|nodes| super::initial_shard_count(16, nodes));
        assert_eq!(shards, [16, 16, 16, 32, 64, 256, 256]);
    }
}
