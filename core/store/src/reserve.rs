//! Reserves space on the database's disk. Deletes write rows too, so without a reserve a full disk
//! could not be emptied.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use bytes::Bytes;
use mews_base::error::PeerError;

use super::{Batch, Op, Snapshot, StoreError, Table};
use crate::{
    block::{
        disk::{Disk, DiskError, Space},
        refusal::RefusalWatch,
    },
    table::{
        self, key, object,
        queue::QueueItem,
        upload::{IntentRow, UploadRow},
    },
};

/// The most that a [checkpoint](crate::redb::Db::checkpoint) has to write: 4096 changes with 20 KiB
/// of pages each.
const CHECKPOINT_BYTES: u64 = 80 << 20;

/// The space that stays free for deletes. Checked once for each batch that stores data.
pub struct SpaceReserve {
    disk: Arc<dyn Disk>,
    dir: String,
    reserved_bytes: Option<u64>,
    /// Free bytes inside the database's file, as last measured, less what was written since.
    free_page_bytes: AtomicU64,
    /// Bytes of the database's file on the disk, as last measured.
    file_bytes: AtomicU64,
    refusals: Arc<RefusalWatch>,
    /// Whether the last [check](Self::check_cleanup) has found that no cleanup needs the room below
    /// a hidden floor.
    is_cleanup_done: AtomicBool,
}

impl SpaceReserve {
    /// Reserves `reserved_bytes` on the file system of `dir`; by default as much as
    /// [`Space::reserved_bytes`] says.
    pub fn new(disk: Arc<dyn Disk>, dir: &str, reserved_bytes: Option<u64>) -> Self {
        Self {
            disk,
            dir: dir.to_owned(),
            reserved_bytes,
            free_page_bytes: AtomicU64::default(),
            file_bytes: AtomicU64::default(),
            refusals: Arc::new(RefusalWatch::new(dir)),
            is_cleanup_done: false.into(),
        }
    }

    /// While the directory refuses writes, only the reserve counts as free, whatever is measured.
    #[must_use]
    pub fn with_refusals(self, refusals: Arc<RefusalWatch>) -> Self {
        Self { refusals, ..self }
    }

    fn measure_usable_bytes(&self) -> Result<u64, DiskError> {
        let space = self.disk.space(&self.dir)?;
        Ok(if self.refusals.is_refusing() { 0 } else { space.usable_bytes(self.reserved_bytes) })
    }

    /// Sets the bytes that the database's file has on the disk, and how many of them are `used`. To
    /// be measured regularly while the file system is [full](Self::is_disk_full), because deletions
    /// free more.
    pub fn set_file_usage(&self, file: u64, used: u64) {
        self.file_bytes.store(file, Relaxed);
        self.free_page_bytes.store(file.saturating_sub(used), Relaxed);
    }

    /// Whether the file system has nothing free but the reserve. Ignores free pages inside the
    /// database.
    pub fn is_disk_full(&self) -> Result<bool, DiskError> {
        Ok(self.measure_usable_bytes()? == 0)
    }

    /// Whether the next checkpoint may need the reserve, because the file system does not count its
    /// pages yet.
    pub fn is_disk_nearly_full(&self) -> Result<bool, DiskError> {
        Ok(self.measure_usable_bytes()? < CHECKPOINT_BYTES)
    }

    /// The space for metadata: on the file system and inside the database.
    pub fn metadata_space(&self) -> Result<Space, DiskError> {
        let space = self.disk.space(&self.dir)?;
        let free = self.free_page_bytes.load(Relaxed);
        let reusable = if space.available < space.reserve_floor(self.reserved_bytes) {
            // The file cannot grow. So only stretches of four free pages count, which the largest
            // row needs: as many as there are if free pages are anywhere.
            let file = self.file_bytes.load(Relaxed).max(1);
            (0..3).fold(free, |bytes, _| mul_div(bytes, free, file))
        } else {
            // Scattered pages are too small for a large row.
            free / 2
        };
        let available = space.available.saturating_add(reusable);
        Ok(Space { available: available.min(space.total), ..space })
    }

    /// Call regularly. Below a [hidden floor](RefusalWatch::set_below_floor), tombstones are
    /// refused so that a queued cleanup has the remaining room. Once no cleanup is queued, they are
    /// admitted again, because nothing else would ever make room. `has_blocks` says whether a data
    /// directory shares the disk.
    pub fn check_cleanup(&self, rows: &dyn Snapshot, has_blocks: bool) -> Result<(), StoreError> {
        let is_done = self.refusals.is_below_floor() && !has_queued_cleanup(rows, has_blocks)?;
        self.is_cleanup_done.store(is_done, Relaxed);
        Ok(())
    }

    /// While the directory refuses writes, keeps the batch from copying rows into the trash. The
    /// trash's budget follows the reported space, so it would take the room of the deletions.
    pub fn bypass_trash_if_refusing(&self, batch: &mut Batch) {
        batch.bypasses_trash = self.refusals.is_refusing();
    }

    /// Checks that the batch may be committed, and subtracts its estimated size from the free
    /// pages.
    ///
    /// # Errors
    /// [`PeerError::MetadataFull`] if only the reserve is left and the batch would store data, or
    /// if only its last part is left and the batch would add tombstones. [`PeerError::Disk`] if the
    /// file system does not report its space.
    pub fn admit(&self, batch: &Batch) -> Result<(), PeerError> {
        let stores = batch.ops.iter().any(stores_data);
        if stores || batch.ops.iter().any(may_add_tombstone) {
            let space = self.metadata_space();
            let space = space.map_err(|error| PeerError::Disk(format!("{}: {error}", self.dir)))?;
            let is_full =
                space.usable_bytes(self.reserved_bytes) == 0 || self.refusals.is_refusing();
            let is_below_floor = space.available < space.reserve_floor(self.reserved_bytes)
                || (self.refusals.is_below_floor() && !self.is_cleanup_done.load(Relaxed));
            if is_below_floor || (stores && is_full) {
                return Err(PeerError::MetadataFull);
            }
        }
        let taken = batch.ops.iter().map(estimate_op_bytes).sum();
        self.free_page_bytes.update(Relaxed, Relaxed, |free| free.saturating_sub(taken));
        Ok(())
    }
}

/// Whether the queue has work that ends with the deletion of blocks. Trashed and parked blocks
/// count only if they are on the database's disk, because they are not purged for another one.
fn has_queued_cleanup(rows: &dyn Snapshot, has_blocks: bool) -> Result<bool, StoreError> {
    let until = (!has_blocks).then(|| key::queue_from(key::TRASHED_FROM));
    let mut entries = rows.cursor(Table::Queue, &[], until.as_deref())?;
    while entries.advance()? {
        // An entry that does not decode never runs.
        if table::decode(Table::Queue, entries.value()).is_ok_and(|job| frees_blocks(&job)) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn frees_blocks(job: &QueueItem) -> bool {
    match job {
        QueueItem::DropData { .. }
        | QueueItem::DropUpload { .. }
        | QueueItem::TidyUpload { .. }
        | QueueItem::Reap { .. } => true,
        // A `DropPart` does not count, because it waits for the end of its upload. That end is a
        // tombstone, which would be refused for as long as the entry counted.
        QueueItem::DropPart { .. }
        | QueueItem::Collect { .. }
        | QueueItem::Promote { .. }
        | QueueItem::Fetch { .. }
        | QueueItem::Follow { .. } => false,
    }
}

/// Bytes that a change uses in the database at most, with few exceptions: pages are at least half
/// full, and hooks write small rows.
fn estimate_op_bytes(op: &Op) -> u64 {
    const HOOK_ROW_BYTES: u64 = 1 << 10;
    let Op::Merge { value, inline, .. } = op else { return HOOK_ROW_BYTES };
    HOOK_ROW_BYTES + 2 * (value.len() + inline.as_ref().map_or(0, Bytes::len)) as u64
}

/// `bytes * part / whole`.
fn mul_div(bytes: u64, part: u64, whole: u64) -> u64 {
    let scaled = u128::from(bytes) * u128::from(part) / u128::from(whole);
    u64::try_from(scaled).unwrap_or(bytes)
}

/// Whether a change may leave the tombstone of an object or upload, which frees space only once it
/// is collected, or an event, which waits for its delivery.
fn may_add_tombstone(op: &Op) -> bool {
    matches!(
        op,
        Op::Merge { table: Table::Object | Table::Upload | Table::Event, .. }
            | Op::Claim { proposal: Some(_), .. }
    )
}

/// Whether a change stores data, and is no step of a deletion. The transaction refuses rows that do
/// not decode.
fn stores_data(op: &Op) -> bool {
    if let Op::Claim { proposal: Some(found), .. } = op {
        return object::is_live(&found.row).unwrap_or(false);
    }
    let Op::Merge { table, value, .. } = op else { return false };
    #[allow(clippy::wildcard_enum_match_arm, reason = "few tables take much")]
    match table {
        Table::Object => object::is_live(value).unwrap_or(false),
        Table::Upload => table::decode::<UploadRow>(*table, value).is_ok_and(|row| row.is_open()),
        Table::Intent => table::decode::<IntentRow>(*table, value)
            .is_ok_and(|row| matches!(row, IntentRow::Writing { .. })),
        Table::Part | Table::Manifest | Table::BlockList => true,
        // Other rows are small, and some are needed to free space: a deleted bucket, a revoked
        // access key.
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Writer,
        block::disk::MemDisk,
        map::MapStore,
        table::object::{Content, Meta, ObjectRow},
    };
    use mews_base::{id::VersionId, time::Timestamp};

    fn merge_op<T: serde::Serialize>(table: Table, row: &T) -> Op {
        Op::Merge { table, key: vec![0; 20], value: table::encode(row), inline: None }
    }

    #[test]
    fn full_disk_admits_only_batches_that_free_space() {
        let object =
            |content| merge_op(Table::Object, &ObjectRow::new(VersionId::default(), content));
        let open = UploadRow::Open(Default::default());
        let storing = [
            object(Content::Inline(Meta::default())),
            merge_op(Table::Upload, &open),
            merge_op(Table::Intent, &IntentRow::writing(1, mews_base::id::NodeId([1; 32]), None)),
            merge_op(Table::BlockList, &0),
        ];
        let reap = QueueItem::Reap { block: mews_base::id::Hash::default() };
        let freeing = [
            object(Content::Deleted),
            merge_op(Table::Upload, &UploadRow::Closed { etag: None }),
            merge_op(Table::Intent, &IntentRow::Done),
            Op::Remove { table: Table::BlockList, key: vec![] },
            Op::Enqueue { due: Timestamp(0), job: reap },
            Op::Reap { block: mews_base::id::Hash::default() },
        ];
        let disk = Arc::new(MemDisk::new());
        disk.set_capacity(1000);
        let reserve = SpaceReserve::new(disk.clone(), "meta", None);
        let admit = |ops: &[Op]| reserve.admit(&Batch::new(Timestamp(0), ops.to_vec()));
        assert!(storing.iter().all(|op| admit(std::slice::from_ref(op)).is_ok()));
        disk.create("rest", &[0; 749]).expect("room");
        assert_eq!(admit(&storing), Ok(()), "one byte more than the reserve");
        disk.create("last", &[0; 1]).expect("room");
        for op in storing {
            let batch = [freeing[0].clone(), op];
            assert_eq!(admit(&batch), Err(PeerError::MetadataFull), "{batch:?}");
        }
        assert_eq!(admit(&freeing), Ok(()));
        disk.create("tombstones", &[0; 187]).expect("room");
        assert_eq!(admit(&freeing), Ok(()));
        disk.create("more", &[0; 2]).expect("room");
        assert_eq!(admit(&freeing[..2]), Err(PeerError::MetadataFull), "tombstones take space");
        assert_eq!(admit(&freeing[2..]), Ok(()), "their removal needs the rest");
    }

    #[test]
    fn refused_write_stops_new_data_but_no_deletion() {
        let refusals = Arc::new(RefusalWatch::new("meta"));
        let reserve = SpaceReserve::new(Arc::new(MemDisk::new()), "meta", None);
        let reserve = reserve.with_refusals(Arc::clone(&refusals));
        let admit = |content| {
            let row = ObjectRow::new(VersionId::default(), content);
            reserve.admit(&Batch::new(Timestamp(0), vec![merge_op(Table::Object, &row)]))
        };
        let space = reserve.metadata_space();
        refusals.record_refusal();
        assert_eq!(admit(Content::Inline(Meta::default())), Err(PeerError::MetadataFull));
        assert_eq!(admit(Content::Deleted), Ok(()));
        assert_eq!(reserve.metadata_space(), space);
        assert_eq!(reserve.is_disk_nearly_full(), Ok(true), "so each commit has a checkpoint");
    }

    #[test]
    fn batches_bypass_the_trash_only_during_a_refusal() {
        let reserve = SpaceReserve::new(Arc::new(MemDisk::new()), "meta", None);
        let mut batch = Batch { bypasses_trash: true, ..Batch::new(Timestamp(0), Vec::new()) };
        reserve.bypass_trash_if_refusing(&mut batch);
        assert!(!batch.bypasses_trash, "a peer has no say");
        reserve.refusals.record_refusal();
        reserve.bypass_trash_if_refusing(&mut batch);
        assert!(batch.bypasses_trash);
    }

    #[test]
    fn hidden_floor_stops_tombstones_but_not_the_cleanup() {
        let refusals = Arc::new(RefusalWatch::new("meta"));
        let reserve = SpaceReserve::new(Arc::new(MemDisk::new()), "meta", None);
        let reserve = reserve.with_refusals(Arc::clone(&refusals));
        let admit = |op| reserve.admit(&Batch::new(Timestamp(0), vec![op]));
        let row = ObjectRow::new(VersionId::default(), Content::Deleted);
        refusals.record_refusal();
        refusals.set_below_floor(true);
        assert_eq!(admit(merge_op(Table::Object, &row)), Err(PeerError::MetadataFull));
        assert_eq!(admit(Op::Reap { block: mews_base::id::Hash::default() }), Ok(()));
        refusals.set_below_floor(false);
        assert_eq!(admit(merge_op(Table::Object, &row)), Ok(()));
    }

    #[test]
    fn hidden_floor_stops_tombstones_only_while_a_cleanup_is_queued() {
        let reserve = SpaceReserve::new(Arc::new(MemDisk::new()), "meta", None);
        let tombstone = ObjectRow::new(VersionId::default(), Content::Deleted);
        let deletion = Batch::new(Timestamp(0), vec![merge_op(Table::Object, &tombstone)]);
        reserve.check_cleanup(&MapStore::default(), true).unwrap();
        reserve.refusals.record_refusal();
        reserve.refusals.set_below_floor(true);
        assert!(reserve.admit(&deletion).is_err(), "the check was before these deletions");
        let collect = QueueItem::Collect { table: 0, key: vec![], value: vec![], since: None };
        let reap = QueueItem::Reap { block: mews_base::id::Hash::default() };
        for (due, job, has_blocks, is_admitted) in [
            (Timestamp(1), &collect, true, true),
            (Timestamp(1), &reap, true, false),
            (key::PARKED_FROM, &reap, false, true),
            (key::PARKED_FROM, &reap, true, false),
        ] {
            let mut rows = MapStore::default();
            rows.put(Table::Queue, &key::queue_from(due), &table::encode(job)).unwrap();
            reserve.check_cleanup(&rows, has_blocks).unwrap();
            assert_eq!(reserve.admit(&deletion).is_ok(), is_admitted, "{job:?} at {due:?}");
        }
    }

    #[test]
    fn free_database_pages_count_as_space_until_used() {
        let disk = Arc::new(MemDisk::new());
        disk.set_capacity(1000);
        disk.create("database", &[0; 900]).expect("room");
        let reserve = SpaceReserve::new(disk.clone(), "meta", None);
        let put = Batch::new(Timestamp(0), vec![merge_op(Table::BlockList, &0)]);
        assert_eq!(reserve.admit(&put), Err(PeerError::MetadataFull));
        reserve.set_file_usage(100 << 10, 90 << 10);
        assert_eq!(reserve.is_disk_full(), Ok(true), "so they are measured again");
        let admitted = (0..100).take_while(|_| reserve.admit(&put).is_ok()).count();
        assert!((5..=10).contains(&admitted), "{admitted} rows that take up to 1 KiB");
    }

    #[test]
    fn mostly_free_database_admits_writes_even_if_the_reserve_is_used() {
        let disk = Arc::new(MemDisk::new());
        disk.set_capacity(1000);
        disk.create("database", &[0; 990]).expect("room");
        let reserve = SpaceReserve::new(disk, "meta", None);
        let put = Batch::new(Timestamp(0), vec![merge_op(Table::BlockList, &0)]);
        reserve.set_file_usage(100 << 10, 90 << 10);
        assert_eq!(reserve.admit(&put), Err(PeerError::MetadataFull), "the file may have to grow");
        reserve.set_file_usage(100 << 10, 10 << 10);
        assert_eq!(reserve.admit(&put), Ok(()));
    }
}
