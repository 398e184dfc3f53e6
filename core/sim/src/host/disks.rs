//! Disk faults of a host: loss, bit rot, restored backups, and operator mistakes.

use std::sync::Arc;

use mews_core::node::SavedState;

use super::{Host, create_database_disk};
use crate::{database::DatabaseDisk, disk::SimDisk, fault::PlantedFault, rng::Rng, world::World};

/// The state of all disks of a host at one moment, as in a virtual machine snapshot.
pub struct HostSnapshot {
    database_disk: DatabaseDisk,
    disk: SimDisk,
    saved: SavedState,
    starts: u64,
}

impl Host {
    /// Replaces all disks by empty ones.
    pub fn wipe(&mut self, world: &mut World) {
        assert!(self.process.is_none(), "it is running");
        world.stats.wipes += 1;
        world.trace.record(world.now, format_args!("host {} loses all it had", self.number));
        self.database_disk = create_database_disk(&self.options, self.recorded_boots + 1);
        if self.options.fault != Some(PlantedFault::HiddenRecovery) {
            self.state_files = SavedState::default();
        }
        (self.recorded_boots, self.backup) = (0, None);
        self.disk = Arc::new(SimDisk::new(self.options.fault));
    }

    pub fn back_up_database(&mut self) {
        self.backup = Some(self.database_disk.copy());
    }

    pub fn has_backup(&self) -> bool {
        self.backup.is_some()
    }

    /// Restores the database from the backup, as `mewsd restore` does; the other data on the disks stays. The node can
    /// detect the restore only by the boot count, which is now ahead of the database's.
    pub fn restore_backup(&mut self, world: &mut World) {
        assert!(self.process.is_none(), "it is running");
        if let Some(copy) = self.backup.take() {
            world.stats.restores += 1;
            let number = self.number;
            world
                .trace
                .record(world.now, format_args!("host {number}: an older database is put back"));
            self.database_disk = copy;
            if self.options.fault == Some(PlantedFault::UnnoticedRestore) {
                self.recorded_boots = 0;
            } else {
                self.recorded_boots += 1;
            }
        }
    }

    /// Deletes the database, but neither the small files beside it nor the block files. The operator knows that, and
    /// confirms it.
    pub fn lose_database(&mut self, world: &mut World) {
        assert!(self.process.is_none(), "it is running");
        world.stats.losses += 1;
        world.trace.record(world.now, format_args!("host {} loses its database", self.number));
        self.adopts_database = true;
        self.database_disk = create_database_disk(&self.options, self.recorded_boots + 1);
    }

    /// Replaces the database by an empty one. Returns the right one.
    pub fn move_database_away(&mut self, world: &mut World) -> DatabaseDisk {
        let right = self.database_disk.clone();
        self.lose_database(world);
        self.adopts_database = false;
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
        self.disk = Arc::new(SimDisk::new(self.options.fault));
    }

    pub fn snapshot_disks(&self) -> HostSnapshot {
        HostSnapshot {
            database_disk: self.database_disk.copy(),
            disk: self.disk.copy(),
            saved: self.state_files.clone(),
            starts: self.recorded_boots,
        }
    }

    /// Restores all disks from a snapshot.
    pub fn roll_back(&mut self, world: &mut World, image: HostSnapshot) {
        assert!(self.process.is_none(), "it is running");
        world.stats.losses += 1;
        world.trace.record(world.now, format_args!("host {} is rolled back", self.number));
        let HostSnapshot { database_disk, disk, saved, starts } = image;
        (self.database_disk, self.state_files, self.recorded_boots) =
            (database_disk, saved, starts);
        self.disk = Arc::new(disk);
    }
}
