//! Disk faults of a host: loss, bit rot, restored backups, and operator mistakes.

use std::{collections::BTreeMap, sync::Arc};

use mews_core::{daemon::owner::DataDirOwner, effect::SnapshotId, id::NodeId, node::SavedState};

use super::{Host, create_database_disk};
use crate::{database::DatabaseDisk, disk::SimDisk, fault::PlantedFault, rng::Rng, world::World};

/// The state of all disks of a host at one moment, as in a virtual machine snapshot.
pub struct HostSnapshot {
    database_disk: DatabaseDisk,
    disk: SimDisk,
    snapshots: BTreeMap<SnapshotId, DatabaseDisk>,
    saved: SavedState,
    meta_owner: Option<DataDirOwner>,
    node: NodeId,
    has_key: bool,
}

/// A database that `mewsd restore` accepts: a snapshot of the metadata, or the database that a
/// restore has replaced. It is independent of its host, and can be restored on any host, any number
/// of times.
#[derive(Clone)]
pub struct DatabaseSnapshot(DatabaseDisk);

impl Host {
    /// Replaces all disks by empty ones.
    pub fn wipe(&mut self, world: &mut World) {
        assert!(self.process.is_none(), "it is running");
        world.stats.wipes += 1;
        world.trace.record(world.now, format_args!("host {} loses all it had", self.number));
        self.database_disk = create_database_disk(&self.options);
        if self.options.fault != Some(PlantedFault::HiddenRecovery) {
            self.state_files = SavedState::default();
        }
        self.meta_owner = None;
        self.backup = None;
        self.snapshots.clear();
        self.offers.clear();
        self.salvage = Default::default();
        self.disk = Arc::new(SimDisk::new(self.options.fault));
    }

    /// Copies the database with all its commits, as `mews meta snapshot` does; also while the host
    /// is off. No blocks are held for the copy.
    ///
    /// # Errors
    /// There is no database, or it does not open.
    pub fn take_snapshot(&self) -> Result<DatabaseSnapshot, String> {
        if !self.database_disk.exists() {
            return Err("there is no database".to_owned());
        }
        self.database_disk.copy_without_journal(self.deletion_delays()).map(DatabaseSnapshot)
    }

    /// `mewsd restore`: replaces the database of a host that is off; the other data on the disks
    /// stays. Returns the database that it sets aside, if there was one. The next start is refused
    /// without [`Host::adopt_data_once`] if the data disk belongs to another node or database by
    /// now.
    ///
    /// # Errors
    /// The snapshot is not a sound database. Nothing is replaced then.
    pub fn restore_snapshot(
        &mut self,
        world: &mut World,
        snapshot: &DatabaseSnapshot,
    ) -> Result<Option<DatabaseSnapshot>, String> {
        assert!(self.process.is_none(), "it is running");
        world.stats.restores += 1;
        let number = self.number;
        world.trace.record(world.now, format_args!("host {number}: an older database is put back"));
        if let Err(error) = self.recover_before_restore(world) {
            world.trace.record(world.now, format_args!("host {number} keeps its journal: {error}"));
        }
        let copy = snapshot.0.copy();
        if self.options.fault == Some(PlantedFault::UnnoticedRestore) {
            self.meta_owner = None;
            if let Some(owner) = self.disk.owner() {
                self.disk.set_owner(DataDirOwner { start_count: 0, ..owner });
            }
        } else {
            copy.mark_as_copy(None)?;
        }
        let replaced = std::mem::replace(&mut self.database_disk, copy);
        Ok(replaced.exists().then_some(DatabaseSnapshot(replaced)))
    }

    /// Takes a snapshot for [`Host::restore_backup`], if the host has a database.
    pub fn back_up_database(&mut self) {
        self.backup = self.take_snapshot().ok();
    }

    pub fn has_backup(&self) -> bool {
        self.backup.is_some()
    }

    /// Restores the backup, if there is one.
    pub fn restore_backup(&mut self, world: &mut World) {
        if let Some(backup) = self.backup.take()
            && let Err(error) = self.restore_snapshot(world, &backup)
        {
            world.errors.push(format!("host {} cannot restore its backup: {error}", self.number));
        }
    }

    /// Deletes the metadata directory: database, journal, layout and peers. The block files stay,
    /// so the next start is refused unless a snapshot is restored or the data is adopted. Unless it
    /// `keeps_key`, the host is a new node, with another [`Host::node`].
    pub fn lose_metadata(&mut self, world: &mut World, keeps_key: bool) {
        assert!(self.process.is_none(), "it is running");
        world.stats.losses += 1;
        world.trace.record(world.now, format_args!("host {} loses its metadata", self.number));
        self.database_disk = create_database_disk(&self.options);
        self.state_files = SavedState::default();
        self.meta_owner = None;
        self.backup = None;
        if !keeps_key {
            self.node = NodeId(self.derive_unique_bytes());
            self.has_key = false;
        }
    }

    /// Deletes the journal, or overwrites it with these bytes. The database then lacks the commits
    /// since its last checkpoint.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn lose_journal(&mut self, world: &mut World, remains: &[u8]) -> Result<(), String> {
        assert!(self.process.is_none(), "it is running");
        world.stats.losses += 1;
        world.trace.record(world.now, format_args!("host {} loses its journal", self.number));
        self.database_disk.has_lost_journal = true;
        self.offers.clear();
        let replaced = self.disk_image().replace_journal(remains.to_vec());
        replaced.map(drop).map_err(|error| error.to_string())
    }

    /// Deletes the database, but neither the small files beside it nor the block files. The
    /// operator knows that, and confirms it.
    pub fn lose_database(&mut self, world: &mut World) {
        assert!(self.process.is_none(), "it is running");
        world.stats.losses += 1;
        world.trace.record(world.now, format_args!("host {} loses its database", self.number));
        self.adopts_data = true;
        self.database_disk = create_database_disk(&self.options);
    }

    /// Replaces the database by an empty one. Returns the right one.
    pub fn move_database_away(&mut self, world: &mut World) -> DatabaseDisk {
        let right = self.database_disk.clone();
        self.lose_database(world);
        self.adopts_data = false;
        right
    }

    /// Restores the right database.
    pub fn move_database_back(&mut self, right: DatabaseDisk) {
        assert!(self.process.is_none(), "it is running");
        self.database_disk = right;
    }

    pub fn swap_data_disks(&mut self, other: &mut Self) {
        assert!(self.process.is_none() && other.process.is_none(), "they are running");
        std::mem::swap(&mut self.disk, &mut other.disk);
    }

    /// Flips a bit in every fourth small object.
    pub fn corrupt_rows(&mut self, world: &mut World, seed: u64) {
        world.stats.corruptions += 1;
        world.trace.record(world.now, format_args!("rows of host {} rot", self.number));
        let unnoticed = self.options.fault == Some(PlantedFault::IgnoredChecksums);
        self.database_disk.corrupt_payloads(&mut Rng::new(seed), unnoticed);
    }

    /// Replaces the disk with the block files by an empty one.
    pub fn lose_data_disk(&mut self, world: &mut World) {
        assert!(self.process.is_none(), "it is running");
        world.stats.losses += 1;
        world.trace.record(world.now, format_args!("host {} loses its data disk", self.number));
        self.snapshots.retain(|id, _| !id.is_daily);
        self.offers.clear();
        self.disk = Arc::new(SimDisk::new(self.options.fault));
    }

    /// The operator has moved the blocks to a new disk, and has left the daily snapshots on the old
    /// one.
    pub(crate) fn lose_daily_snapshots(&mut self, world: &mut World) {
        assert!(self.process.is_none(), "it is running");
        world.trace.record(world.now, format_args!("host {} loses its snapshots", self.number));
        self.snapshots.retain(|id, _| !id.is_daily);
        self.offers.clear();
    }

    pub fn snapshot_disks(&self) -> HostSnapshot {
        HostSnapshot {
            database_disk: self.database_disk.copy(),
            disk: self.disk.copy(),
            snapshots: self.snapshots.clone(),
            saved: self.state_files.clone(),
            meta_owner: self.meta_owner,
            node: self.node,
            has_key: self.has_key,
        }
    }

    /// Restores all disks from a snapshot, and with them the key of the node.
    pub fn roll_back(&mut self, world: &mut World, image: HostSnapshot) {
        assert!(self.process.is_none(), "it is running");
        world.stats.losses += 1;
        world.trace.record(world.now, format_args!("host {} is rolled back", self.number));
        let HostSnapshot { database_disk, disk, snapshots, saved, meta_owner, node, has_key } =
            image;
        self.snapshots = snapshots;
        self.offers.clear();
        self.database_disk = database_disk;
        self.state_files = saved;
        self.meta_owner = meta_owner;
        self.node = node;
        self.has_key = has_key;
        self.disk = Arc::new(disk);
    }
}
