//! Stopped nodes as the source of a backup.

use std::{
    collections::BTreeMap,
    io::Write,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use mews_backup::{KeyListing, KeyRecord, ListError, ObjectReader, ReadError, Source};
use mews_core::{
    admin::record::{describe_bucket, describe_object, order_versions},
    admin_api::api::{BucketRecord, ObjectRecord},
    daemon::export::{
        args::ExportArgs,
        content::{self, ContentReader, StoredVersion},
        coverage::prove_complete,
        held::{HeldBucket, list_held_buckets},
        rows::{self, KeyRows, scan_rows},
    },
    date,
    domain::data::Version,
    id::BucketId,
    table::{
        access::{AccessKeyRow, BucketRow},
        key,
    },
    view::Consistency,
};

use super::nodes::StoppedNodes;

pub(super) struct ExportSource<'a> {
    nodes: &'a StoppedNodes,
    consistency: Consistency,
    /// Only keys that begin with it are exported.
    prefix: &'a [u8],
    buckets: BTreeMap<BucketId, BucketRow>,
    /// The held objects. The export gives them separate buckets, by whose IDs they are found here
    /// and in `buckets`.
    held: BTreeMap<BucketId, HeldBucket>,
    /// Whether only held objects are selected. No other node has them, so the export is then
    /// complete without a quorum of nodes.
    pub(super) has_only_held: bool,
    keys: BTreeMap<String, AccessKeyRow>,
    has_reported_gap: AtomicBool,
    has_listed_object: AtomicBool,
}

impl<'a> ExportSource<'a> {
    pub(super) fn new(
        nodes: &'a StoppedNodes,
        consistency: Consistency,
        args: &'a ExportArgs,
    ) -> Self {
        let buckets = scan_rows::<BucketRow>(&nodes.replicas, key::ALL)
            .filter(|(_, row)| !row.deleted)
            .filter_map(|(id, row)| Some((BucketId::from_slice(&id)?, row)));
        let keys = scan_rows::<AccessKeyRow>(&nodes.replicas, key::ALL)
            .filter(|(_, row)| !row.deleted)
            .map(|(id, row)| (String::from_utf8_lossy(&id).into_owned(), row));
        let held = list_held_buckets(&nodes.replicas);
        let is_held = |name: &String| {
            held.values().any(|bucket| bucket.row.global_aliases().any(|alias| alias == name))
        };
        Self {
            nodes,
            consistency,
            prefix: args.prefix.as_deref().unwrap_or_default().as_bytes(),
            buckets: buckets.chain(held.iter().map(|(id, it)| (*id, it.row.clone()))).collect(),
            has_only_held: !args.bucket.is_empty() && args.bucket.iter().all(is_held),
            held,
            keys: keys.collect(),
            has_reported_gap: AtomicBool::new(false),
            has_listed_object: AtomicBool::new(false),
        }
    }

    pub(super) fn describe_buckets(&self) -> Result<Vec<BucketRecord>, String> {
        let describe = |(id, row): (&BucketId, &BucketRow)| {
            let prefix = key::setting(*id, "");
            let settings = scan_rows(&self.nodes.replicas, key::prefix_range(&prefix[..]))
                .map(|(it, row)| (String::from_utf8_lossy(&it[prefix.len()..]).into_owned(), row));
            describe_bucket(*id, row, &settings.collect(), &self.keys)
                .map_err(|error| format!("cannot describe the settings of bucket {id}: {error}"))
        };
        self.buckets.iter().map(describe).collect()
    }

    pub(super) fn describe_keys(&self) -> Vec<KeyRecord> {
        let describe = |(id, row): (&String, &AccessKeyRow)| KeyRecord {
            access_key_id: id.clone(),
            secret_access_key: row.current_secret().to_owned(),
            name: row.name.value.clone(),
            create_bucket: row.create_bucket.value,
            max_size: row.quotas.value.max_size,
            max_objects: row.quotas.value.max_objects,
            expiration: row.expiration.value.map(date::to_iso8601),
        };
        self.keys.iter().map(describe).collect()
    }

    /// Why the nodes may lack acknowledged writes. Returns that only once.
    pub(super) fn take_gap(&self) -> Option<String> {
        if self.has_reported_gap.load(Relaxed) {
            return None;
        }
        let gap = if self.has_only_held {
            let is_damaged = self.nodes.replicas.iter().any(|it| !it.list_damage().is_empty());
            is_damaged.then(|| "held objects may be missing; see the warnings".to_owned())
        } else {
            prove_complete(&self.nodes.list_facts(), self.consistency).err()
        };
        self.has_reported_gap.store(gap.is_some(), Relaxed);
        gap
    }

    /// Whether the run has found any object. Its report also counts those of earlier exports.
    pub(super) fn has_listed_object(&self) -> bool {
        self.has_listed_object.load(Relaxed)
    }

    /// The bytes of all versions that an export of this bucket copies.
    pub(super) fn count_bytes(&self, record: &BucketRecord) -> u64 {
        let keys = self.list_rows(self.find_bucket(record));
        let versions = keys.flat_map(|it| order_versions(it.current.as_ref(), it.versions));
        versions.filter_map(|row| row.content.meta().map(|meta| meta.size)).sum()
    }

    fn list_rows<'b>(
        &'b self,
        bucket: (BucketId, &'b BucketRow),
    ) -> impl Iterator<Item = KeyRows> + 'b {
        let prefix: &'b [u8] = self.prefix;
        let keys: Box<dyn Iterator<Item = KeyRows>> = match self.held.get(&bucket.0) {
            Some(held) => Box::new(held.list_keys(&self.nodes.replicas)),
            None => Box::new(rows::list_keys(&self.nodes.replicas, bucket)),
        };
        keys.skip_while(move |it| it.key.as_slice() < prefix)
            .take_while(move |it| it.key.starts_with(prefix))
    }

    fn find_bucket(&self, record: &BucketRecord) -> (BucketId, &BucketRow) {
        let found =
            BucketId::from_hex(&record.id).and_then(|id| Some((id, self.buckets.get(&id)?)));
        found.expect("a run only asks for the buckets that it was given")
    }

    fn find_version(
        &self,
        bucket: &BucketRecord,
        record: &ObjectRecord,
    ) -> Result<StoredVersion, ReadError> {
        let bucket = self.find_bucket(bucket);
        let key = record.key.as_bytes();
        let version = record.version_id.as_deref().map_or(Some(Version::Null), Version::parse);
        let replicas = &self.nodes.replicas;
        let found = version.and_then(|version| match self.held.get(&bucket.0) {
            Some(held) => held.find_version(replicas, key, version),
            None => rows::find_version(replicas, bucket, key, version),
        });
        found.ok_or_else(|| ReadError::Failed("its metadata is unreadable".to_owned()))
    }
}

impl Source for ExportSource<'_> {
    fn list_keys<'a>(&'a self, record: &'a BucketRecord) -> KeyListing<'a> {
        let (id, bucket) = self.find_bucket(record);
        let describe = move |KeyRows { key, current, versions }| {
            let newest_first = order_versions(current.as_ref(), versions);
            Vec::from_iter(newest_first.iter().rev().map(|row| describe_object(&key, row, bucket)))
        };
        let keys = self.list_rows((id, bucket)).map(describe).inspect(|versions| {
            let has_content = versions.iter().any(|version| !version.delete_marker);
            self.has_listed_object.fetch_or(has_content, Relaxed);
        });
        // Damage that this listing meets may void the proof of completeness.
        let gap = std::iter::once_with(|| self.take_gap()).flatten().map(ListError::Failed);
        Box::new(keys.filter(|versions| !versions.is_empty()).map(Ok).chain(gap.map(Err)))
    }

    fn open_reader(&self) -> Box<dyn ObjectReader + '_> {
        Box::new(self)
    }
}

impl ObjectReader for &ExportSource<'_> {
    fn look_up_key(&mut self, _: &BucketRecord, key: &str) -> Result<Vec<ObjectRecord>, String> {
        Err(format!("{key} has changed, although its nodes are stopped"))
    }

    fn list_parts(
        &mut self,
        bucket: &BucketRecord,
        version: &ObjectRecord,
    ) -> Result<Vec<u64>, ReadError> {
        let StoredVersion { position, row, .. } = self.find_version(bucket, version)?;
        let parts = content::list_parts(&self.nodes.replicas, position, &row);
        Ok(parts.map_err(ReadError::Failed)?.iter().map(|part| part.size).collect())
    }

    fn read_content(
        &mut self,
        bucket: &BucketRecord,
        version: &ObjectRecord,
        into: &mut dyn Write,
    ) -> Result<(), ReadError> {
        let stored = self.find_version(bucket, version)?;
        let replicas = &self.nodes.replicas;
        let keys = &self.nodes.keys;
        let reader =
            ContentReader { replicas, keys, load_block: &|hash| self.nodes.load_block(hash) };
        let mut write = |bytes: &[u8]| into.write_all(bytes).map_err(|error| error.to_string());
        reader.read(&stored, &mut write).map_err(ReadError::Failed)
    }
}
