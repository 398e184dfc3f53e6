//! Disk faults of a host: loss, bit rot, restored backups, and operator mistakes.

use std::sync::Arc;

use mews_core::node::Saved;

use super::{Host, medium};
use crate::{database::Medium, disk::SimDisk, fault::Fault, rng::Rng, world::World};

/// The state of all disks of a host at one moment, as in a virtual machine snapshot.
pub struct Image {
    medium: Medium,
    disk: SimDisk,
    saved: Saved,
    starts: u64,
}

impl Host {
    /// Replaces all disks by empty ones.
    pub fn wipe(&mut self, world: &mut World) {
        assert!(self.process.is_none(), "it is running");
        world.met.wipes += 1;
        world.trace.note(world.now, format_args!("host {} loses all it had", self.number));
        self.medium = medium(&self.options, self.starts + 1);
        if self.options.fault != Some(Fault::Recovering) {
            self.saved = Saved::default();
        }
        (self.starts, self.copy) = (0, None);
        self.disk = Arc::new(SimDisk::new(self.options.fault));
    }

    pub fn copy_database(&mut self) {
        self.copy = Some(self.medium.copy());
    }

    pub fn has_copy(&self) -> bool {
        self.copy.is_some()
    }

    /// Restores the database from the backup, as `mewsd restore` does; the other data on the disks stays. The node can
    /// detect the restore only by the boot count, which is now ahead of the database's.
    pub fn put_back(&mut self, world: &mut World) {
        assert!(self.process.is_none(), "it is running");
        if let Some(copy) = self.copy.take() {
            world.met.put_back += 1;
            let number = self.number;
            world
                .trace
                .note(world.now, format_args!("host {number}: an older database is put back"));
            self.medium = copy;
            if self.options.fault == Some(Fault::Starts) {
                self.starts = 0;
            } else {
                self.starts += 1;
            }
        }
    }

    /// Deletes the database, but neither the small files beside it nor the block files. The operator knows that, and
    /// confirms it.
    pub fn lose_database(&mut self, world: &mut World) {
        assert!(self.process.is_none(), "it is running");
        world.met.losses += 1;
        world.trace.note(world.now, format_args!("host {} loses its database", self.number));
        self.adopts = true;
        self.medium = medium(&self.options, self.starts + 1);
    }

    /// Replaces the database by an empty one. Returns the right one.
    pub fn move_database_away(&mut self, world: &mut World) -> Medium {
        let right = self.medium.clone();
        self.lose_database(world);
        self.adopts = false;
        right
    }

    /// Restores the right database.
    pub fn move_database_back(&mut self, right: Medium) {
        assert!(self.process.is_none(), "it is running");
        self.medium = right;
    }

    pub fn swap_data(&mut self, other: &mut Self) {
        assert!(self.process.is_none() && other.process.is_none(), "they are running");
        std::mem::swap(&mut self.disk, &mut other.disk);
    }

    /// Flips a bit in every fourth small object.
    pub fn rot_rows(&mut self, world: &mut World, seed: u64) {
        world.met.rot += 1;
        world.trace.note(world.now, format_args!("rows of host {} rot", self.number));
        let unnoticed = self.options.fault == Some(Fault::Checksums);
        self.medium.rot(&mut Rng::new(seed), unnoticed);
    }

    /// Replaces the disk with the block files by an empty one.
    pub fn lose_data(&mut self, world: &mut World) {
        assert!(self.process.is_none(), "it is running");
        world.met.losses += 1;
        world.trace.note(world.now, format_args!("host {} loses its data disk", self.number));
        self.disk = Arc::new(SimDisk::new(self.options.fault));
    }

    pub fn image(&self) -> Image {
        Image {
            medium: self.medium.copy(),
            disk: self.disk.copy(),
            saved: self.saved.clone(),
            starts: self.starts,
        }
    }

    /// Restores all disks from a snapshot.
    pub fn roll_back(&mut self, world: &mut World, image: Image) {
        assert!(self.process.is_none(), "it is running");
        world.met.losses += 1;
        world.trace.note(world.now, format_args!("host {} is rolled back", self.number));
        let Image { medium, disk, saved, starts } = image;
        (self.medium, self.saved, self.starts) = (medium, saved, starts);
        self.disk = Arc::new(disk);
    }
}
