//! The daily snapshots that the status of a host offers for an export, and the check of [`EXPORTS_WHOLE`].
//!
//! The check reads no row of a hold. It compares the files on the disk with those that were there for the snapshot.

use std::{cell::RefCell, collections::BTreeSet, ops::Range, time::Duration};

use mews_core::{
    block::chore::BlockChore,
    daemon::export::rows::Replica,
    effect::SnapshotId,
    id::Hash,
    store::{Snapshot, StoreError, Table, Writer, map::MapStore, read::has_accepted_block},
    time::Instant,
};

use super::Host;
use crate::{database::DatabaseDisk, export, planted::EXPORTS_WHOLE, world::World};

/// The tables that an export of objects reads.
const EXPORTED_TABLES: [Table; 5] =
    [Table::Bucket, Table::Object, Table::Inline, Table::Manifest, Table::BlockList];

/// A daily snapshot on the disk. The status offers it a moment after it was made, and withdraws it before its removal.
pub(super) struct Offer {
    /// The true times at which the database had its rows: when it was made, and at each renewal.
    current_at: Vec<Instant>,
    rows: MapStore,
    /// The blocks that it refers to, and that the host had. Those that a fault has destroyed since are not among them.
    blocks: BTreeSet<Hash>,
    /// The first of them that the node has deleted.
    deleted: Option<Hash>,
}

impl Host {
    /// Records what a new snapshot must be good for.
    pub(super) fn record_offer(&mut self, world: &mut World, id: SnapshotId, copy: &DatabaseDisk) {
        if !id.is_daily || !self.options.checks_holds {
            return;
        }
        match copy.read_copy(self.deletion_delays(), read_snapshot) {
            Ok((rows, mut blocks)) => {
                blocks.retain(|block| self.has_sound_file(*block));
                self.offers
                    .insert(id, Offer { current_at: vec![world.now], rows, blocks, deleted: None });
            }
            Err(error) => world.errors.push(self.describe_breach(id, &error)),
        }
    }

    /// Call when a snapshot is verified. It stands for the present only if the database has exactly its rows.
    pub(super) fn record_renewal(&mut self, world: &World, id: SnapshotId) {
        let Some(offer) = self.offers.get(&id) else { return };
        let is_same = |(rows, _): (MapStore, BTreeSet<Hash>)| {
            EXPORTED_TABLES.into_iter().all(|table| rows.rows(table).eq(offer.rows.rows(table)))
        };
        if self.inspect(read_snapshot).is_ok_and(is_same) {
            self.offers.entry(id).and_modify(|offer| offer.current_at.push(world.now));
        }
    }

    /// Call when a snapshot is removed.
    pub(super) fn forget_offer(&mut self, world: &mut World, id: SnapshotId) {
        if self.offers.contains_key(&id) && self.list_offered(world).contains(&id) {
            world.errors.push(self.describe_breach(id, "it removes the snapshot"));
        }
        self.offers.remove(&id);
    }

    /// The snapshots that the status offers now.
    fn list_offered(&self, world: &World) -> Vec<SnapshotId> {
        let Some(status) = self.status(world) else { return Vec::new() };
        let times =
            status.find_node(self.node).into_iter().flat_map(|it| &it.notices.holds.offered);
        times.map(|at| SnapshotId { at: *at, is_daily: true }).collect()
    }

    /// Exports each offered snapshot.
    pub(crate) fn check_offers(&self, world: &mut World) {
        for id in self.list_offered(world) {
            if let Some(offer) = self.offers.get(&id) {
                self.check_export(world, id, offer);
            }
        }
    }

    pub(crate) fn checks_holds(&self) -> bool {
        self.options.checks_holds
    }

    /// Call when the operator has switched the holds off. The status must still withdraw the snapshots first.
    pub(crate) fn stop_checking_holds(&mut self) {
        self.options.checks_holds = false;
        // A daemon reads the saved setting at its start. A simulated host has only its options.
        self.options.config.tuning.snapshot_hold = Duration::ZERO;
    }

    /// Call when a fault destroys this file. No node fetches a block again that only a snapshot refers to.
    pub(crate) fn excuse_lost_file(&mut self, path: &str) {
        for offer in self.offers.values_mut() {
            offer.blocks.retain(|block| !path.contains(&block.to_string()));
        }
    }

    /// Call after each chore.
    pub(super) fn record_deletion(&mut self, world: &mut World, chore: &BlockChore) {
        let BlockChore::Unlink(unlinked) = chore else { return };
        let mut offers = std::mem::take(&mut self.offers);
        for offer in offers.values_mut().filter(|offer| offer.deleted.is_none()) {
            let is_lost =
                |block: &Hash| offer.blocks.contains(block) && !self.has_sound_file(*block);
            offer.deleted = unlinked.iter().copied().find(is_lost);
        }
        self.offers = offers;
        self.check_withdrawal(world);
    }

    /// A snapshot must be withdrawn before its first block goes, and stay so. Call whenever the status may have changed.
    pub(super) fn check_withdrawal(&mut self, world: &mut World) {
        if self.offers.values().all(|offer| offer.deleted.is_none()) {
            return;
        }
        for id in self.list_offered(world) {
            if let Some(block) = self.offers.get(&id).and_then(|offer| offer.deleted) {
                world.errors.push(self.describe_breach(id, &format!("it has deleted {block:?}")));
                self.offers.remove(&id);
            }
        }
    }

    /// The rows of the last offered snapshot that was made or renewed in this span of true time.
    pub(crate) fn find_offer(&self, world: &World, span: &Range<Instant>) -> Option<Replica> {
        let offered = self.list_offered(world).into_iter().filter_map(|id| self.offers.get(&id));
        let dated = offered.flat_map(|it| it.current_at.iter().map(move |at| (*at, it)));
        let (_, last) = dated.filter(|(at, _)| span.contains(at)).max_by_key(|(at, _)| *at)?;
        Some(Replica::new(last.rows.clone()))
    }

    /// An object may need rows or blocks of other nodes. So an export may fail, but not for a block that the host had.
    fn check_export(&self, world: &mut World, id: SnapshotId, offer: &Offer) {
        let unread = RefCell::new(offer.blocks.clone());
        let load_block = |block| {
            let bytes = self.read_sound_file(block).ok_or("a block is missing")?;
            unread.borrow_mut().remove(&block);
            Ok(bytes)
        };
        let objects = export::export_objects(&[Replica::new(offer.rows.clone())], &load_block);
        world.stats.exports += objects.iter().filter(|it| it.content.is_ok()).count() as u64;
        if let Some(object) = objects.iter().find(|object| object.has_wrong_bytes()) {
            let reason = format!("{:?} exports with wrong bytes", object.key);
            world.errors.push(self.describe_breach(id, &reason));
        }
        // This includes the blocks of objects whose rows are on other nodes.
        if let Some(block) = unread.take().into_iter().find(|it| !self.has_sound_file(*it)) {
            world.errors.push(self.describe_breach(id, &format!("{block:?} is gone")));
        }
    }

    fn describe_breach(&self, id: SnapshotId, reason: &str) -> String {
        format!("{EXPORTS_WHOLE}: host {} offers that of {}, but {reason}", self.number, id.at.0)
    }
}

/// The rows for an export, and the blocks that the node has acknowledged.
fn read_snapshot(snapshot: &dyn Snapshot) -> Result<(MapStore, BTreeSet<Hash>), StoreError> {
    let mut rows = MapStore::default();
    for table in EXPORTED_TABLES {
        let mut cursor = snapshot.cursor(table, &[], None)?;
        while cursor.advance()? {
            rows.put(table, cursor.key(), cursor.value())?;
        }
    }
    let mut blocks = BTreeSet::new();
    let mut cursor = snapshot.cursor(Table::BlockCount, &[], None)?;
    while cursor.advance()? {
        if let Some(block) = Hash::from_slice(cursor.key())
            && has_accepted_block(snapshot, block)?
        {
            blocks.insert(block);
        }
    }
    Ok((rows, blocks))
}
