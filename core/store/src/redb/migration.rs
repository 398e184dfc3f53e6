//! Converts a database of an earlier format. The counters of buckets get the weight of their
//! metadata. In formats 1 and 2, every sound value also gets its checksum.
//!
//! The first transaction changes the marker, so that earlier releases refuse the database from then
//! on. Each further one converts a chunk of rows, and records where the next one begins. So a start
//! continues an interrupted migration.
//!
//! A *legacy* value has no checksum. A value whose checksum is damaged can look like one. So a
//! value gets a checksum only if it decodes exactly as a row of its table. All others stay, and
//! read as damaged.

use std::ops::Bound;

use ::redb::{ReadableTable, WriteTransaction};
use mews_base::time::Timestamp;
use serde::{Deserialize, Serialize, de::IgnoredAny};

use super::{Db, Format, OpenError, WriteTables, checksum, table_definition};
use crate::{
    BOOT_COUNT_KEY, CLAIM_SUSPENSION_KEY, COLLECTED_COUNT_KEY, COPY_MARKER_KEY, DAMAGED_COUNT_KEY,
    DATABASE_ID_KEY, FORMAT_KEY, JOURNAL_KEY, ReplacedVersions, SYNCED_LAYOUT_KEY, Snapshot,
    StoreError, Table, Writer,
    claim::ClaimRow,
    digest::Fingerprint,
    read::parse_position,
    recount,
    snapshots::{self, HoldRow},
    table::{
        self, CounterRow,
        access::{AccessKeyRow, AliasRow, BucketRow, SettingRow},
        ballot::BallotRow,
        block::{BlockCountRow, BlockErrorRow, BlockListRow, BlockRefRow, FetchRow},
        event::{DeliveredRow, EventRow},
        key,
        names::MetaKey,
        object::ObjectRow,
        origin::{ORIGIN_KEY, OriginRow},
        queue::QueueItem,
        reshard::UNFINISHED_PREFIX,
        summary::ObjectSummary,
        token::AdminTokenRow,
        upload::{IntentRow, ManifestRow, OpenUploadRow, PartRow, UploadRow},
    },
};

/// Key in [`Table::Meta`] of the [`MigrationRow`], while a migration is unfinished.
pub(super) const PROGRESS_KEY: &[u8] = MetaKey::Migration.bytes();

/// Key in [`Table::Meta`] with which format 2 records that its counters include the parts of open
/// uploads.
const UPLOADS_COUNTED_KEY: &[u8] = MetaKey::UploadsCounted.bytes();

/// Key in [`Table::Meta`] with which formats 1 and 2 record that they have fingerprints. Both
/// always have them.
const FINGERPRINTED_KEY: &[u8] = MetaKey::Fingerprinted.bytes();

/// Bytes that one transaction converts. Bounds its dirty pages, and the disk space that it needs.
const CHUNK_BYTES: usize = 4 << 20;

/// Rows that one transaction reads. Bounds the work that an interruption repeats.
const CHUNK_ROWS: usize = if cfg!(test) { 8 } else { 100_000 };

const CHUNKS_PER_LOG_LINE: u64 = 50;

/// Where a migration continues.
#[derive(Debug, Serialize, Deserialize)]
struct MigrationRow {
    #[serde(rename = "t")]
    table: Table,
    /// The first key that is not converted.
    #[serde(rename = "k", with = "serde_bytes")]
    from: Vec<u8>,
}

crate::impl_decode!(MigrationRow);

impl MigrationRow {
    /// The beginning of the table that follows this one. Payloads are converted with their objects.
    fn next_table(done: Table) -> Option<Self> {
        let mut later = Table::ALL.into_iter().skip_while(|table| *table != done).skip(1);
        later.find(|table| *table != Table::Inline).map(|table| Self { table, from: Vec::new() })
    }
}

/// The rows of one transaction.
#[derive(Default)]
struct MigrationChunk {
    /// The intact legacy values, with their tables and keys.
    without_checksum: Vec<(Table, Vec<u8>, Vec<u8>)>,
    bytes: usize,
    has_damage: bool,
    /// The first key of the next chunk; `None` at the end of the table.
    next: Option<Vec<u8>>,
}

impl MigrationChunk {
    /// Reads rows from `from` on. `with_payloads` also looks up the payloads of objects.
    fn read(
        transaction: &WriteTransaction,
        MigrationRow { table, from }: &MigrationRow,
        with_payloads: bool,
    ) -> Result<Self, OpenError> {
        let rows = transaction.open_table(table_definition(*table))?;
        let payloads = transaction.open_table(table_definition(Table::Inline))?;
        let mut chunk = Self::default();
        let range = rows.range((Bound::Included(&from[..]), Bound::Unbounded))?;
        for (count, row) in range.enumerate() {
            let (row_key, stored) = row?;
            let row_key = row_key.value();
            let stored = stored.value();
            // The rows of `Meta` are few, and a start reads them before it continues a migration.
            if *table != Table::Meta && (count >= CHUNK_ROWS || chunk.bytes >= CHUNK_BYTES) {
                chunk.next = Some(row_key.to_vec());
                break;
            }
            if (*table, row_key) == (Table::Meta, FORMAT_KEY) {
                continue;
            }
            let value = chunk
                .verify_value(*table, row_key, stored, || is_legacy_value(*table, row_key, stored));
            let object = value.filter(|_| with_payloads && *table == Table::Object);
            if let Some((payload_key, size)) = object.and_then(|row| locate_payload(row_key, row))
                && let Some(payload) = payloads.get(&payload_key[..])?
            {
                let payload = payload.value();
                chunk.verify_value(Table::Inline, &payload_key, payload, || {
                    payload.len() as u64 == size
                });
            }
        }
        Ok(chunk)
    }

    /// Returns the value unless it is damaged, and records it if it needs a checksum.
    fn verify_value<'v>(
        &mut self,
        table: Table,
        row_key: &[u8],
        stored: &'v [u8],
        is_legacy: impl FnOnce() -> bool,
    ) -> Option<&'v [u8]> {
        if let Some(value) = checksum::verify_checksum(row_key, stored) {
            return Some(value);
        }
        if !is_legacy() {
            log::error!("damaged row {} in table {}", hex::encode(row_key), table.name());
            self.has_damage = true;
            return None;
        }
        self.bytes += row_key.len() + stored.len();
        self.without_checksum.push((table, row_key.to_vec(), stored.to_vec()));
        Some(stored)
    }
}

/// The key and the size of the payload of an inline object.
fn locate_payload(row_key: &[u8], row: &[u8]) -> Option<(Vec<u8>, u64)> {
    let summary = ObjectSummary::decode(row).ok()?.filter(|summary| summary.is_inline)?;
    let position = parse_position(Table::Object, row_key).ok()?;
    Some((key::inline(position, summary.version), summary.size))
}

/// Whether these stored bytes are exactly a value of the table, without a checksum. Any bytes can
/// be a payload: only its object's row knows its size.
pub(super) fn is_legacy_value(table: Table, row_key: &[u8], stored: &[u8]) -> bool {
    // A damaged length inside a row can make the checksum a part of its last field.
    if stored.ends_with(&checksum::CHECKSUM_TRAILER) {
        return false;
    }
    if table != Table::Meta {
        return decodes_as_row(table, stored);
    }
    match row_key {
        BOOT_COUNT_KEY | SYNCED_LAYOUT_KEY | COLLECTED_COUNT_KEY | CLAIM_SUSPENSION_KEY => {
            stored.len() == 8
        }
        DATABASE_ID_KEY => stored.len() == 16,
        JOURNAL_KEY => matches!(stored.len(), 8 | 24),
        COPY_MARKER_KEY | UPLOADS_COUNTED_KEY | FINGERPRINTED_KEY => stored == b"1",
        _ if row_key.starts_with(UNFINISHED_PREFIX) => stored == b"1",
        // The jobs know the types of their rows.
        _ => decodes_as::<IgnoredAny>(table, stored),
    }
}

fn decodes_as<R: table::Decode>(table: Table, stored: &[u8]) -> bool {
    table::decode::<R>(table, stored).is_ok()
}

/// Whether these bytes are a value of the table. Payloads and the rows of [`Table::Meta`] have no
/// common type.
pub(super) fn decodes_as_row(table: Table, stored: &[u8]) -> bool {
    match table {
        Table::Meta | Table::Inline => true,
        Table::Alias => decodes_as::<AliasRow>(table, stored),
        Table::Bucket => decodes_as::<BucketRow>(table, stored),
        Table::AccessKey => decodes_as::<AccessKeyRow>(table, stored),
        Table::AdminToken => decodes_as::<AdminTokenRow>(table, stored),
        Table::Object => decodes_as::<ObjectRow>(table, stored),
        Table::Upload => decodes_as::<UploadRow>(table, stored),
        Table::Part => decodes_as::<PartRow>(table, stored),
        Table::Manifest => decodes_as::<ManifestRow>(table, stored),
        Table::Intent => decodes_as::<IntentRow>(table, stored),
        Table::BlockList => decodes_as::<BlockListRow>(table, stored),
        Table::BlockRef => decodes_as::<BlockRefRow>(table, stored),
        Table::BlockCount => decodes_as::<BlockCountRow>(table, stored),
        Table::Counter => decodes_as::<CounterRow>(table, stored),
        Table::Queue => decodes_as::<QueueItem>(table, stored),
        Table::Ballot => decodes_as::<BallotRow>(table, stored),
        Table::Fetch => decodes_as::<FetchRow>(table, stored),
        Table::BlockError => decodes_as::<BlockErrorRow>(table, stored),
        Table::Fingerprint => decodes_as::<Fingerprint>(table, stored),
        Table::OpenUpload => decodes_as::<OpenUploadRow>(table, stored),
        Table::Setting => decodes_as::<SettingRow>(table, stored),
        Table::Claim => decodes_as::<ClaimRow>(table, stored),
        Table::Event => decodes_as::<EventRow>(table, stored),
        Table::Delivered => decodes_as::<DeliveredRow>(table, stored),
    }
}

/// Damage does not fail the migration: the node can repair it only once it runs.
fn weigh_buckets(tables: &mut dyn Writer) -> Result<(), StoreError> {
    match recount::weigh_buckets(tables) {
        Err(error)
            if matches!(error, StoreError::Damaged { .. }) || super::is_page_damage(&error) =>
        {
            log::warn!(
                "cannot count the metadata of buckets: {error}; run `mews repair counters` later"
            );
            Ok(())
        }
        result => result,
    }
}

impl Db {
    /// Converts a database of an earlier format, whose journal has ended. `snapshot` is the time of
    /// its snapshot, for which blocks are held.
    ///
    /// After an error, the database cannot be used. Opening it again continues the migration, if
    /// that has begun.
    pub fn migrate(&mut self, snapshot: Timestamp) -> Result<(), OpenError> {
        let epoch = snapshots::read_epoch(&self.snapshot()?)?.unwrap_or(0);
        let transaction = self.begin_durable()?;
        let earlier = std::mem::replace(&mut self.format, Format::CURRENT);
        self.format.write_marker(&transaction)?;
        // Its rows may be of any cluster: the file may be a restored snapshot.
        self.format.put_meta(&transaction, ORIGIN_KEY, &table::encode(&OriginRow::default()))?;
        let row_key = key::upgrade_snapshot(snapshot);
        let hold = HoldRow::new(epoch, snapshot);
        self.format.put_meta(&transaction, &row_key, &table::encode(&hold))?;
        self.format.put_meta(&transaction, snapshots::EPOCH_KEY, &table::encode(&(epoch + 1)))?;
        if earlier >= Format::WITH_CHECKSUMS {
            weigh_buckets(&mut WriteTables::new(
                &transaction,
                self,
                &mut ReplacedVersions::default(),
            ))?;
            transaction.commit()?;
            self.drop_shared_snapshot();
        } else {
            let first = MigrationRow { table: Table::Meta, from: Vec::new() };
            self.convert_chunk(transaction, &first, false)?;
        }
        self.finish_migration()
    }

    /// Continues a migration to its end, if one has begun.
    pub(super) fn finish_migration(&self) -> Result<(), OpenError> {
        let Some(progress) = self.snapshot()?.get(Table::Meta, PROGRESS_KEY)? else {
            return Ok(());
        };
        // Converted rows stay as they are, so a damaged row of progress only costs time.
        let progress = table::decode(Table::Meta, &progress).ok();
        let mut next = progress.or_else(|| MigrationRow::next_table(Table::Meta));
        let with_payloads = self.has_legacy_payloads()?;
        let mut chunks = 0;
        while let Some(at) = next {
            next = self.convert_chunk(self.begin_durable()?, &at, with_payloads)?;
            chunks += 1;
            if chunks % CHUNKS_PER_LOG_LINE == 0 {
                let number = u8::from(at.table) + 1;
                let tables = Table::ALL.len();
                log::info!("converting the metadata database: table {number} of {tables}");
            }
        }
        log::info!("converted the metadata database to format {}", self.format);
        Ok(())
    }

    /// Whether any payload lacks a sound checksum. One scan in order saves a lookup for each
    /// object.
    fn has_legacy_payloads(&self) -> Result<bool, OpenError> {
        let snapshot = self.snapshot()?;
        for row in snapshot.raw_rows(Table::Inline)? {
            let (row_key, stored) = row?;
            if checksum::verify_checksum(row_key.value(), stored.value()).is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Converts one chunk, and commits. Returns where the next one begins; `None` if the migration
    /// has ended.
    fn convert_chunk(
        &self,
        transaction: WriteTransaction,
        at: &MigrationRow,
        with_payloads: bool,
    ) -> Result<Option<MigrationRow>, OpenError> {
        let chunk = MigrationChunk::read(&transaction, at, with_payloads)?;
        let next = chunk.next.map(|from| MigrationRow { table: at.table, from });
        let next = next.or_else(|| MigrationRow::next_table(at.table));
        {
            let replaced = &mut ReplacedVersions::default();
            let mut tables = WriteTables::new(&transaction, self, replaced);
            for (table, row_key, value) in &chunk.without_checksum {
                tables.put(*table, row_key, value)?;
            }
            if chunk.has_damage {
                // The repair of tables then replaces damaged rows from other nodes, or reports
                // them.
                tables.put(Table::Meta, DAMAGED_COUNT_KEY, &table::encode(&0_u64))?;
            }
            if let Some(next) = &next {
                tables.put(Table::Meta, PROGRESS_KEY, &table::encode(next))?;
            } else {
                if tables.get(Table::Meta, UPLOADS_COUNTED_KEY)?.is_none() {
                    recount::count_open_uploads(&mut tables, &self.delays)?;
                }
                weigh_buckets(&mut tables)?;
                for row_key in [UPLOADS_COUNTED_KEY, FINGERPRINTED_KEY, PROGRESS_KEY] {
                    tables.delete(Table::Meta, row_key)?;
                }
            }
        }
        transaction.commit()?;
        self.drop_shared_snapshot();
        Ok(next)
    }
}
