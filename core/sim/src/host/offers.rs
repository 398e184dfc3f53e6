//! The daily snapshots that the status of a host offers for an export, and the check of
//! [`EXPORTS_WHOLE`].
//!
//! The check reads no row of a hold. It compares the files on the disk with those that were there
//! for the snapshot.
//!
//! Only a tight disk excuses the loss of a block or of the file of an offered snapshot, and the
//! status must then admit the yield. Whether a disk is tight is read from the simulated disk, not
//! from the node.

use std::{cell::RefCell, collections::BTreeSet, ops::Range, time::Duration};

use mews_core::{
    block::{
        chore::BlockChore,
        disk::{Disk, Space, is_nearly_full},
    },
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

/// A disk excuses losses while its host runs for this long after the disk was tight. A node acts on
/// the last measurement of its monitor, which stands still while the host is suspended.
const EXCUSE_TIME: Duration = Duration::from_mins(1);

/// A running host must admit a yield within this time. The job `watch` reports every five seconds.
const REPORT_TIME_MAX: Duration = Duration::from_secs(10);

/// A longer gap between two checks means that the host was suspended.
const CHECK_GAP_MAX: Duration = Duration::from_secs(1);

/// A daily snapshot on the disk. The status offers it a moment after it was made, and withdraws it
/// before its removal.
pub(super) struct Offer {
    /// The true times at which the database had its rows: when it was made, and at each renewal.
    current_at: Vec<Instant>,
    rows: MapStore,
    /// The blocks that it refers to, and that the host had. Those that a fault has destroyed since
    /// are not among them.
    blocks: BTreeSet<Hash>,
    /// The first of them that the node has deleted.
    deleted: Option<Hash>,
    /// The time since a data disk of the host was last seen tight.
    since_tight: Option<RunningTime>,
    /// How long the status has offered the snapshot since an excused loss, without admitting the
    /// yield.
    unreported_yield: Option<RunningTime>,
}

/// Measures the time in which a host runs. Idle hosts are suspended for most of the simulated time.
#[derive(Clone, Copy)]
struct RunningTime {
    checked_at: Instant,
    elapsed: Duration,
}

impl RunningTime {
    fn begin(now: Instant) -> Self {
        Self { checked_at: now, elapsed: Duration::ZERO }
    }

    /// Returns the whole time. Call at least once in each second that counts.
    fn advance(&mut self, now: Instant) -> Duration {
        self.elapsed += now.since(self.checked_at).min(CHECK_GAP_MAX);
        self.checked_at = now;
        self.elapsed
    }
}

/// Whether a disk is over 85 % full. A disaster fills a disk by giving it the size 0, of which no
/// share is in use.
fn is_tight(Space { total, available }: Space) -> bool {
    available == 0 || is_nearly_full(total.saturating_sub(available), available)
}

impl Offer {
    /// Whether a tight disk excuses a loss now. If so, the status must admit the yield from now on.
    fn excuse_loss(&mut self, now: Instant) -> bool {
        let since_tight = self.since_tight.as_mut().map(|time| time.advance(now));
        let is_excused = since_tight.is_some_and(|time| time <= EXCUSE_TIME);
        if is_excused && self.unreported_yield.is_none() {
            self.unreported_yield = Some(RunningTime::begin(now));
        }
        is_excused
    }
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
                let times = self.offers.values().filter_map(|other| other.since_tight);
                let since_tight = times.min_by_key(|time| time.elapsed);
                let offer = Offer {
                    current_at: vec![world.now],
                    rows,
                    blocks,
                    deleted: None,
                    since_tight,
                    unreported_yield: None,
                };
                self.offers.insert(id, offer);
            }
            Err(error) => world.errors.push(self.describe_breach(id, &error)),
        }
    }

    /// Call when a snapshot is verified. It stands for the present only if the database has exactly
    /// its rows.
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
        self.note_tight_disk(world);
        let Some(mut offer) = self.offers.remove(&id) else { return };
        if !self.list_offered(world).contains(&id) {
            return;
        }
        if offer.excuse_loss(world.now) {
            // The empty offer stays, for the check that the status admits the yield.
            offer.current_at.clear();
            offer.rows = MapStore::default();
            offer.blocks.clear();
            self.offers.insert(id, offer);
        } else {
            world.errors.push(self.describe_breach(id, "it removes the snapshot"));
        }
    }

    /// Measures the time since a data disk was tight. Call at least each second.
    pub(super) fn note_tight_disk(&mut self, world: &World) {
        if self.offers.is_empty() {
            return;
        }
        let dirs = self.list_data_dirs();
        // A tiny disk can lack the room for a block although most of it is free, so that counts as
        // tight too.
        let block = u64::from(self.options.config.block_size);
        let lacks_room = |space: Space| is_tight(space) || space.available < block;
        // The second measurement shows a hidden quota.
        let measure = |path| [self.disk.space(path), self.disk.mem.space(path)];
        let has_tight_disk =
            dirs.iter().flat_map(|dir| measure(&dir.path)).flatten().any(lacks_room);
        for offer in self.offers.values_mut() {
            if has_tight_disk {
                offer.since_tight = Some(RunningTime::begin(world.now));
            } else if let Some(time) = &mut offer.since_tight {
                time.advance(world.now);
            }
        }
    }

    /// Whether the status says that the holds of this host yield to a tight disk.
    pub(crate) fn reports_yield(&self, world: &World) -> bool {
        let Some(status) = self.status(world) else { return false };
        status.find_node(self.node).is_some_and(|node| node.notices.holds.is_yielding)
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

    /// Call when the operator has switched the holds off. The status must still withdraw the
    /// snapshots first.
    pub(crate) fn stop_checking_holds(&mut self) {
        self.options.checks_holds = false;
        // A daemon reads the saved setting at its start. A simulated host has only its options.
        self.options.config.tuning.snapshot_hold = Duration::ZERO;
    }

    /// Call when a fault destroys this file. No node fetches a block again that only a snapshot
    /// refers to.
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
            for block in unlinked {
                if !offer.blocks.contains(block) || self.has_sound_file(*block) {
                    continue;
                }
                if offer.excuse_loss(world.now) {
                    offer.blocks.remove(block);
                } else {
                    offer.deleted = Some(*block);
                    break;
                }
            }
        }
        self.offers = offers;
        self.check_withdrawal(world);
    }

    /// The status must not go on offering a snapshot that has lost data to a tight disk, unless it
    /// admits the yield.
    fn check_yield_report(&mut self, world: &mut World) {
        if self.offers.values().all(|offer| offer.unreported_yield.is_none()) {
            return;
        }
        if self.reports_yield(world) {
            self.offers.values_mut().for_each(|offer| offer.unreported_yield = None);
            return;
        }
        for id in self.list_offered(world) {
            let Some(offer) = self.offers.get_mut(&id) else { continue };
            let Some(unreported) = &mut offer.unreported_yield else { continue };
            if unreported.advance(world.now) > REPORT_TIME_MAX {
                world.errors.push(self.describe_breach(id, "it does not report its yield"));
                self.offers.remove(&id);
            }
        }
    }

    /// Without a tight disk, a snapshot must be withdrawn before its first block goes, and stay so.
    /// Call whenever the status may have changed.
    pub(super) fn check_withdrawal(&mut self, world: &mut World) {
        self.note_tight_disk(world);
        self.check_yield_report(world);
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

    /// An object may need rows or blocks of other nodes. So an export may fail, but not for a block
    /// that the host had.
    fn check_export(&self, world: &mut World, id: SnapshotId, offer: &Offer) {
        let unread = RefCell::new(offer.blocks.clone());
        let load_block = |block| {
            let bytes = self.read_sound_file(block).ok_or("a block is missing")?;
            unread.borrow_mut().remove(&block);
            Ok(bytes)
        };
        let keys = &self.options.config.encryption_keys;
        let objects =
            export::export_objects(&[Replica::new(offer.rows.clone())], keys, &load_block);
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
            rows.put(table, cursor.key(), cursor.value().as_wire())?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_tight_above_85_percent_and_without_a_size() {
        let spaces = [(100, 15), (100, 14), (0, 0)];
        let tight = spaces.map(|(total, available)| is_tight(Space { total, available }));
        assert_eq!(tight, [false, true, true]);
    }

    #[test]
    fn tight_disk_excuses_losses_for_a_minute_in_which_the_host_runs() {
        let mut offer = Offer {
            current_at: Vec::new(),
            rows: MapStore::default(),
            blocks: BTreeSet::new(),
            deleted: None,
            since_tight: Some(RunningTime::begin(Instant(0))),
            unreported_yield: None,
        };
        let woken_at = Instant(0).after(Duration::from_hours(1));
        for second in 0..120 {
            let now = woken_at.after(Duration::from_secs(second));
            assert_eq!(offer.excuse_loss(now), second < 60, "after {second} s");
        }
    }
}
