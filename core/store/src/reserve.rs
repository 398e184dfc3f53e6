//! Reserves space on the database's disk. Deletes write rows too, so without a reserve a full disk could not be
//! emptied.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use bytes::Bytes;
use mews_base::error::PeerError;

use super::{Batch, Op, Table};
use crate::{
    block::disk::{Disk, DiskError, Space},
    table::{
        self, object,
        upload::{IntentRow, UploadRow},
    },
};

/// The most that a [checkpoint](crate::redb::Db::checkpoint) has to write: 4096 changes with 20 KiB of pages each.
const CHECKPOINT_BYTES: u64 = 80 << 20;

/// The space that stays free for deletes. Checked once for each batch that stores data.
pub struct Reserve {
    disk: Arc<dyn Disk>,
    dir: String,
    bytes: Option<u64>,
    /// Free bytes inside the database's file, as last measured, less what was written since.
    free_pages: AtomicU64,
    /// Bytes of the database's file on the disk, as last measured.
    file: AtomicU64,
}

impl Reserve {
    /// Reserves `bytes` on the file system of `dir`; by default as much as [`Space::reserve`] says.
    pub fn new(disk: Arc<dyn Disk>, dir: &str, bytes: Option<u64>) -> Self {
        let (free_pages, file) = Default::default();
        Self { disk, dir: dir.to_owned(), bytes, free_pages, file }
    }

    /// Sets the bytes that the database's file has on the disk, and how many of them are `used`. To be measured
    /// regularly while the file system is [full](Self::is_short), because deletions free more.
    pub fn measured(&self, file: u64, used: u64) {
        self.file.store(file, Relaxed);
        self.free_pages.store(file.saturating_sub(used), Relaxed);
    }

    /// Whether the file system has nothing free but the reserve. Ignores free pages inside the database.
    pub fn is_short(&self) -> Result<bool, DiskError> {
        Ok(self.disk.space(&self.dir)?.spare(self.bytes) == 0)
    }

    /// Whether the next checkpoint may need the reserve, because the file system does not count its pages yet.
    pub fn is_nearly_short(&self) -> Result<bool, DiskError> {
        Ok(self.disk.space(&self.dir)?.spare(self.bytes) < CHECKPOINT_BYTES)
    }

    /// The space for metadata: on the file system and inside the database.
    pub fn room(&self) -> Result<Space, DiskError> {
        let space = self.disk.space(&self.dir)?;
        let free = self.free_pages.load(Relaxed);
        let inside = if space.available < space.floor(self.bytes) {
            // The file cannot grow. So only stretches of four free pages count, which the largest row needs: as many as
            // there are if free pages are anywhere.
            let file = self.file.load(Relaxed).max(1);
            (0..3).fold(free, |bytes, _| scale(bytes, free, file))
        } else {
            // Scattered pages are too small for a large row.
            free / 2
        };
        let available = space.available.saturating_add(inside);
        Ok(Space { available: available.min(space.total), ..space })
    }

    /// Checks that the batch may be committed, and subtracts its estimated size from the free pages.
    ///
    /// # Errors
    /// [`PeerError::MetadataFull`] if only the reserve is left and the batch would store data, or if only its last part
    /// is left and the batch would add tombstones. [`PeerError::Disk`] if the file system does not report its space.
    pub fn admit(&self, batch: &Batch) -> Result<(), PeerError> {
        let stores = batch.ops.iter().any(stores);
        if stores || batch.ops.iter().any(deletes) {
            let room = self.room();
            let room = room.map_err(|error| PeerError::Disk(format!("{}: {error}", self.dir)))?;
            if room.available < room.floor(self.bytes) || (stores && room.spare(self.bytes) == 0) {
                return Err(PeerError::MetadataFull);
            }
        }
        let taken = batch.ops.iter().map(takes).sum();
        self.free_pages.update(Relaxed, Relaxed, |free| free.saturating_sub(taken));
        Ok(())
    }
}

/// Bytes that a change uses in the database at most, with few exceptions: pages are at least half full, and hooks write
/// small rows.
fn takes(op: &Op) -> u64 {
    const FOLLOWING: u64 = 1 << 10;
    let Op::Merge { value, inline, .. } = op else { return FOLLOWING };
    FOLLOWING + 2 * (value.len() + inline.as_ref().map_or(0, Bytes::len)) as u64
}

/// `bytes * part / whole`.
fn scale(bytes: u64, part: u64, whole: u64) -> u64 {
    let scaled = u128::from(bytes) * u128::from(part) / u128::from(whole);
    u64::try_from(scaled).unwrap_or(bytes)
}

/// Whether a change may leave the tombstone of an object or upload, which frees space only once it is collected, or an
/// event, which waits for its delivery.
fn deletes(op: &Op) -> bool {
    matches!(
        op,
        Op::Merge { table: Table::Object | Table::Upload | Table::Event, .. }
            | Op::Claim { proposal: Some(_), .. }
    )
}

/// Whether a change stores data, and is no step of a deletion. The transaction refuses rows that do not decode.
fn stores(op: &Op) -> bool {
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
        // Other rows are small, and some are needed to free space: a deleted bucket, a revoked access key.
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        block::disk::MemDisk,
        table::{
            object::{Content, Meta, ObjectRow},
            queue::QueueItem,
        },
    };
    use mews_base::{id::VersionId, time::Timestamp};

    fn merge<T: serde::Serialize>(table: Table, row: &T) -> Op {
        Op::Merge { table, key: vec![0; 20], value: table::encode(row), inline: None }
    }

    #[test]
    fn on_a_full_disk_only_what_frees_is_admitted() {
        let object = |content| merge(Table::Object, &ObjectRow::new(VersionId::default(), content));
        let open = UploadRow::Open(Default::default());
        let storing = [
            object(Content::Inline(Meta::default())),
            merge(Table::Upload, &open),
            merge(Table::Intent, &IntentRow::writing(1, mews_base::id::NodeId([1; 32]), None)),
            merge(Table::BlockList, &0),
        ];
        let reap = QueueItem::Reap { block: mews_base::id::Hash::default() };
        let freeing = [
            object(Content::Deleted),
            merge(Table::Upload, &UploadRow::Closed { etag: None }),
            merge(Table::Intent, &IntentRow::Done),
            Op::Remove { table: Table::BlockList, key: vec![] },
            Op::Enqueue { due: Timestamp(0), job: reap },
            Op::Reap { block: mews_base::id::Hash::default() },
        ];
        let disk = Arc::new(MemDisk::new());
        disk.set_total(1000);
        let reserve = Reserve::new(disk.clone(), "meta", None);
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
    fn free_pages_of_the_database_count_as_room_until_they_are_used() {
        let disk = Arc::new(MemDisk::new());
        disk.set_total(1000);
        disk.create("database", &[0; 900]).expect("room");
        let reserve = Reserve::new(disk.clone(), "meta", None);
        let put = Batch::new(Timestamp(0), vec![merge(Table::BlockList, &0)]);
        assert_eq!(reserve.admit(&put), Err(PeerError::MetadataFull));
        reserve.measured(100 << 10, 90 << 10);
        assert_eq!(reserve.is_short(), Ok(true), "so they are measured again");
        let admitted = (0..100).take_while(|_| reserve.admit(&put).is_ok()).count();
        assert!((5..=10).contains(&admitted), "{admitted} rows that take up to 1 KiB");
    }

    #[test]
    fn a_mostly_free_database_has_room_even_if_deletions_have_used_the_reserve() {
        let disk = Arc::new(MemDisk::new());
        disk.set_total(1000);
        disk.create("database", &[0; 990]).expect("room");
        let reserve = Reserve::new(disk, "meta", None);
        let put = Batch::new(Timestamp(0), vec![merge(Table::BlockList, &0)]);
        reserve.measured(100 << 10, 90 << 10);
        assert_eq!(reserve.admit(&put), Err(PeerError::MetadataFull), "the file may have to grow");
        reserve.measured(100 << 10, 10 << 10);
        assert_eq!(reserve.admit(&put), Ok(()));
    }
}
