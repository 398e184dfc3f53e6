//! Failing disks of a host: outages and lasting damage. The checkers look at the disks without the
//! node's noticing.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use mews_core::{
    block::{
        BlockEncoding,
        dirs::list_possible_files,
        disk::Disk,
        encoding::{BLOCK_MAX, decode_block},
    },
    effect::{Effect, PeerEffect},
    id::Hash,
    store::{Batch, Op, Read, Snapshot, StoreError, Table, read::has_accepted_block},
};

use super::{ClientEvent, Host, create_database_disk, salvage::find_payload_key};
use crate::{
    database::Database,
    disk::{DirFault, METADATA_DIR},
    disk_faults::DiskFault,
    disk_image::PageDamage,
    pages::{self, LocatedRow},
    rng::Rng,
    world::World,
};

/// Shorter than the usual month, whose repairs would cost more than the rest of a run.
pub(crate) const SCRUB_INTERVAL: Duration = Duration::from_hours(24);

/// The faults that a host's disks have had.
#[derive(Default)]
pub(super) struct DamageRecord {
    /// The directory that does not work now.
    outage: Option<String>,
    /// Whether the database has had lasting damage since its last salvage.
    pub(super) is_database_damaged: bool,
    /// The rows with a flipped bit, and their sound values.
    pub(super) flipped_rows: BTreeMap<(Table, Vec<u8>), Vec<u8>>,
    /// The payloads of small objects whose rows have had a flipped bit. A write that replaces such
    /// a row cannot know its payload, which therefore stays.
    stranded_payloads: BTreeSet<Vec<u8>>,
    /// A copy of the database without its bad pages, and the disk's step at which it was made.
    sound_copy: RefCell<Option<(u64, Database)>>,
}

/// Damage to the database that is chosen, but not done yet.
pub(crate) struct PlannedDamage {
    page: usize,
    damage: PageDamage,
    /// Exactly the rows that it makes unreadable.
    pub rows: Vec<LocatedRow>,
}

pub(crate) enum RowState {
    Sound,
    Damaged,
    Absent,
}

impl Host {
    /// Gives a new host redb, snapshots and a daily scrub.
    pub(crate) fn use_real_database(&mut self) {
        assert_eq!(self.boots, 0, "it has a database");
        self.options.enable_snapshots();
        self.options.config.tuning.scrub_interval = SCRUB_INTERVAL;
        self.database_disk = create_database_disk(&self.options);
    }

    /// Ends the process after the present event. Its supervisor starts it again.
    pub(super) fn exit(&mut self, world: &mut World, reason: &str) {
        world.trace.record(world.now, format_args!("host {} exits: {reason}", self.number));
        world.client_events.push_back(ClientEvent::Exit(self.number));
    }

    pub(crate) fn find_outage(&self) -> Option<&str> {
        self.damage.outage.as_deref()
    }

    /// Lets a disk fail as a whole, until [`Host::end_outage`].
    pub(crate) fn begin_outage(&mut self, world: &mut World, fault: DiskFault, rng: &mut Rng) {
        assert!(self.damage.outage.is_none(), "one disk fails at a time");
        let dirs = self.list_data_dirs();
        let data = dirs[rng.index(dirs.len())].path.as_str();
        let (dir, dir_fault) = match fault {
            DiskFault::DataHangs => (data, DirFault::Hung),
            DiskFault::DataFails => (data, DirFault::Dead),
            DiskFault::DataRefuses => (data, DirFault::Refusing),
            DiskFault::DataVanishes | DiskFault::PartialReturn => (data, DirFault::Vanished),
            DiskFault::MetadataHangs => (METADATA_DIR, DirFault::Hung),
            DiskFault::MetadataFails => (METADATA_DIR, DirFault::Dead),
            DiskFault::BlockRot
            | DiskFault::BlockSector
            | DiskFault::RowRot
            | DiskFault::ZeroedPage
            | DiskFault::PageSector
            | DiskFault::FewerCopies => unreachable!("{fault:?} is no outage"),
        };
        self.disk.set_dir_fault(dir, Some(dir_fault));
        self.disk_image().set_failing(fault == DiskFault::MetadataFails);
        self.damage.outage = Some(dir.to_owned());
        world.stats.outages += 1;
        world.trace.record(world.now, format_args!("host {}: {dir} is {dir_fault:?}", self.number));
    }

    pub(crate) fn end_outage(&mut self, world: &mut World) {
        let Some(dir) = self.damage.outage.take() else { return };
        self.disk.set_dir_fault(&dir, None);
        self.disk_image().set_failing(false);
        world.trace.record(world.now, format_args!("host {}: {dir} works again", self.number));
    }

    /// Chooses a row of one of these tables, and the damage to it. `None` if they are empty, or the
    /// database takes no checkpoint.
    pub(crate) fn plan_damage(
        &self,
        fault: DiskFault,
        tables: &[Table],
        rng: &mut Rng,
    ) -> Result<Option<PlannedDamage>, String> {
        let Some((Database::Redb(db), _)) = self.stores() else { return Ok(None) };
        // Only the pages of a checkpoint are certain to be in the file.
        if self.damage.outage.is_some() || db.checkpoint().is_err() {
            return Ok(None);
        }
        let mut rows = pages::locate_rows(&self.disk_image(), tables)?;
        let mut filled: Vec<Table> = rows.iter().map(|row| row.table).collect();
        filled.dedup();
        if filled.is_empty() {
            return Ok(None);
        }
        let table = rng.pick(&filled);
        rows.retain(|row| row.table == table);
        let chosen = rng.index(rows.len());
        let LocatedRow { path, stored, key, .. } = &rows[chosen];
        let leaf = path[path.len() - 1];
        if fault != DiskFault::RowRot {
            let page = if rng.one_in(5) { rng.pick(path) } else { leaf };
            let is_zeroed = fault == DiskFault::ZeroedPage;
            let damage = if is_zeroed { PageDamage::Zeroed } else { PageDamage::Unreadable };
            rows.retain(|row| row.path.contains(&page));
            return Ok(Some(PlannedDamage { page, damage, rows }));
        }
        if rows[chosen].value().is_empty() || self.has_flipped(table, key) {
            return Ok(None);
        }
        let value_at =
            self.disk_image().find_bytes(leaf, stored).ok_or("a row is not in its page")?;
        let damage = PageDamage::Flipped { offset: value_at + rng.index(stored.len()) };
        Ok(Some(PlannedDamage { page: leaf, damage, rows: vec![rows.swap_remove(chosen)] }))
    }

    /// A flipped bit in the first row of a table whose key is wanted.
    pub(crate) fn plan_row_rot(
        &self,
        table: Table,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<PlannedDamage, String> {
        let Some((Database::Redb(db), _)) = self.stores() else {
            return Err(format!("host {} runs no redb", self.number));
        };
        db.checkpoint().map_err(|error| error.to_string())?;
        let rows = pages::locate_rows(&self.disk_image(), &[table])?;
        let row = rows.into_iter().find(|row| is_wanted(&row.key)).ok_or("no row is wanted")?;
        let page = row.path[row.path.len() - 1];
        let offset =
            self.disk_image().find_bytes(page, &row.stored).ok_or("a row is not in its page")?;
        Ok(PlannedDamage { page, damage: PageDamage::Flipped { offset }, rows: vec![row] })
    }

    /// The keys of the object rows that have had a flipped bit.
    pub(crate) fn list_flipped_objects(&self) -> impl Iterator<Item = &[u8]> {
        let objects = self.damage.flipped_rows.keys().filter(|(table, _)| *table == Table::Object);
        objects.map(|(_, key)| key.as_slice())
    }

    /// The state of a row on the disk, whatever the node's cache has.
    pub(crate) fn inspect_object_row(&self, key: &[u8]) -> Result<RowState, String> {
        let read = |rows: &dyn Snapshot| {
            Ok(match rows.get(Table::Object, key)? {
                Some(value) if value.is_damaged() => RowState::Damaged,
                Some(_) => RowState::Sound,
                None => RowState::Absent,
            })
        };
        if !self.has_flipped(Table::Object, key) {
            return self.inspect(read);
        }
        // The copy fails if a page on the way to the row is damaged, too.
        Ok(self.database_disk.read_copy(self.deletion_delays(), read).unwrap_or(RowState::Damaged))
    }

    pub(super) fn has_flipped(&self, table: Table, key: &[u8]) -> bool {
        self.damage.flipped_rows.contains_key(&(table, key.to_vec()))
    }

    pub(crate) fn damage_database(&mut self, world: &mut World, planned: PlannedDamage) {
        let PlannedDamage { page, damage, rows } = planned;
        let line = format!(
            "{} rows of {}, first {}",
            rows.len(),
            rows[0].table.name(),
            rows[0].key.escape_ascii()
        );
        world.trace.record(
            world.now,
            format_args!("host {}: page {page} is {damage:?}: {line}", self.number),
        );
        world.stats.bad_pages += 1;
        self.disk_image().damage_page(page, damage);
        self.damage.is_database_damaged = true;
        if let PageDamage::Flipped { .. } = damage {
            let row = &rows[0];
            self.damage.flipped_rows.insert((row.table, row.key.clone()), row.value().to_vec());
            if row.table == Table::Object {
                self.damage.stranded_payloads.extend(find_payload_key(&row.key, row.value()));
            }
        }
    }

    /// [`PlantedFault::RemovedRottenRow`](crate::fault::PlantedFault::RemovedRottenRow): removes
    /// the rows with a flipped bit that this scan would meet, once the store has grown.
    pub(super) fn remove_rotten_rows(&self, world: &World, effect: &Effect) {
        let Effect::At(_, PeerEffect::Read(Read::Scan { table, .. })) = effect else { return };
        let (Some(view), Some((db, _))) = (self.view(), self.stores()) else { return };
        if view.ring.oldest() < 2 {
            return;
        }
        let rotten = self.damage.flipped_rows.keys().filter(|(of, _)| of == table);
        let ops = rotten.map(|(table, key)| Op::Forget { table: *table, key: key.clone() });
        db.commit(&[Batch::new(world.true_time(), ops.collect())]).expect("only a row is damaged");
    }

    /// Reads the rows of the running node as if its metadata disk were sound. A read of its own
    /// database would find the damage for it.
    pub(crate) fn inspect<R>(
        &self,
        read: impl FnOnce(&dyn Snapshot) -> Result<R, StoreError>,
    ) -> Result<R, String> {
        let failed = |error: String| format!("host {}: {error}", self.number);
        let (db, _) = self.stores().ok_or_else(|| format!("host {} is down", self.number))?;
        if !matches!(db, Database::Redb(_)) || !self.disk_image().has_failed() {
            return db.read(read).map_err(|error| failed(error.to_string()));
        }
        let step = self.disk_image().steps();
        let mut cached = self.damage.sound_copy.borrow_mut();
        let copy = match cached.take() {
            Some((made_at, copy)) if made_at == step => copy,
            Some(_) | None => {
                let disk = self.database_disk.copy_without_damage();
                disk.open(self.deletion_delays()).map_err(failed)?
            }
        };
        cached.insert((step, copy)).1.read(read).map_err(|error| failed(error.to_string()))
    }

    /// The rows of a table, by [`Host::inspect`]. A row with a flipped bit has its sound value. The
    /// payload that the replacement of such a row has left is not among them.
    pub(crate) fn read_rows(&self, table: Table) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, String> {
        let mut rows = self.read_all_rows(table)?;
        let stranded = &self.damage.stranded_payloads;
        if table == Table::Inline && !stranded.is_empty() {
            let objects = self.read_all_rows(Table::Object)?;
            let used: BTreeSet<Vec<u8>> =
                objects.iter().filter_map(|(key, value)| find_payload_key(key, value)).collect();
            rows.retain(|key, _| used.contains(key) || !stranded.contains(key));
        }
        Ok(rows)
    }

    fn read_all_rows(&self, table: Table) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, String> {
        self.inspect(|snapshot| {
            let mut rows = BTreeMap::new();
            let mut cursor = snapshot.cursor(table, &[], None)?;
            while cursor.advance()? {
                let key = cursor.key().to_vec();
                let flipped = || self.damage.flipped_rows.get(&(table, key.clone()));
                let value = cursor.value().cloned().sound().or_else(|| flipped().cloned());
                rows.insert(key, value.unwrap_or_default());
            }
            Ok(rows)
        })
    }

    /// The damage that a read of all rows from the disk would meet, if any.
    pub(crate) fn find_database_damage(&self) -> Option<String> {
        if !self.damage.is_database_damaged {
            return None;
        }
        let search = |rows: &dyn Snapshot| {
            for table in Table::ALL {
                let mut cursor = rows.cursor(table, &[], None)?;
                while cursor.advance()? {
                    let key = cursor.key();
                    if cursor.value().is_damaged() {
                        return Ok(Some(format!("row {} of {}", key.escape_ascii(), table.name())));
                    }
                }
            }
            Ok(None)
        };
        self.database_disk.read_copy(self.deletion_delays(), search).unwrap_or_else(Some)
    }

    /// Call once no row depends on a bad page any more.
    pub(crate) fn forget_damage(&mut self) {
        self.disk_image().forget_damage();
        let stranded_payloads = std::mem::take(&mut self.damage.stranded_payloads);
        self.damage = DamageRecord { stranded_payloads, ..DamageRecord::default() };
    }

    /// The block files in a data directory, or in all of them.
    pub(crate) fn list_block_files(&self, dir: Option<&str>) -> Vec<(Hash, String)> {
        let parse = |path: String| {
            let (top, rest) = path.split_once("/blocks/")?;
            let block = Hash::from_hex(rest.rsplit('/').next()?.trim_end_matches(".zst"))?;
            dir.is_none_or(|dir| dir == top).then_some((block, path))
        };
        self.disk.mem.list_files().into_iter().filter_map(parse).collect()
    }

    /// The blocks whose files are set aside as orphans.
    pub(crate) fn list_quarantined_blocks(&self) -> Vec<Hash> {
        let parse = |path: String| {
            let name = path.strip_suffix(".orphan")?.rsplit('/').next()?;
            Hash::from_hex(name.split('.').next()?)
        };
        self.disk.mem.list_files().into_iter().filter_map(parse).collect()
    }

    /// Whether a disk has the bytes of this block, also during an outage.
    pub(crate) fn has_sound_file(&self, block: Hash) -> bool {
        self.read_sound_file(block).is_some()
    }

    /// Whether the host has a sound file of this block, or will write one from its journal at its
    /// next start.
    pub(crate) fn keeps_block(&self, block: Hash) -> bool {
        let is_in_journal = || {
            let journaled = self.database_disk.list_journal_blocks(self.deletion_delays());
            journaled.contains(&block)
        };
        self.has_sound_file(block) || (!self.is_up() && is_in_journal())
    }

    /// The blocks that have a file, also in quarantine, or will get one from the journal at the
    /// next start.
    pub(crate) fn list_kept_blocks(&self) -> BTreeSet<Hash> {
        let mut blocks = BTreeSet::from_iter(self.list_quarantined_blocks());
        blocks.extend(self.list_block_files(None).into_iter().map(|(block, _)| block));
        if !self.is_up() {
            blocks.extend(self.database_disk.list_journal_blocks(self.deletion_delays()));
        }
        blocks
    }

    /// The verified, uncompressed bytes of a block.
    pub(crate) fn read_sound_file(&self, block: Hash) -> Option<Bytes> {
        let dirs: Vec<String> = self.list_data_dirs().into_iter().map(|dir| dir.path).collect();
        let read = |(form, path): (BlockEncoding, String)| {
            let bytes =
                self.disk.mem.read(&path).ok().filter(|_| !self.disk.is_unreadable(&path))?;
            decode_block(block, form, bytes.into(), BLOCK_MAX).ok()?.plain_bytes()
        };
        list_possible_files(&dirs, block).find_map(read)
    }

    /// Those of these blocks that the node has acknowledged, and believes to have.
    pub(crate) fn select_accepted(&self, blocks: &[Hash]) -> Result<BTreeSet<Hash>, String> {
        self.inspect(|rows| {
            let mut accepted = BTreeSet::new();
            for &block in blocks {
                accepted.extend(has_accepted_block(rows, block)?.then_some(block));
            }
            Ok(accepted)
        })
    }

    pub(crate) fn damage_block_file(&self, world: &mut World, path: &str, fault: DiskFault) {
        if fault == DiskFault::BlockSector {
            self.disk.set_unreadable(path);
        } else {
            // A second flip of the same bit would repair the file.
            self.disk.mem.damage_file(path, |bytes| {
                let middle = bytes.len() / 2;
                bytes.iter_mut().skip(middle).take(1).for_each(|byte| *byte = byte.wrapping_add(1));
            });
        }
        world.stats.corruptions += 1;
        world.trace.record(world.now, format_args!("host {}: {path}: {fault:?}", self.number));
    }

    /// Replaces a data directory by a copy that lacks these files.
    pub(crate) fn copy_partly(&self, world: &mut World, dir: &str, lacking: &BTreeSet<String>) {
        self.disk.mem.replace_with_copy(dir, |path| !lacking.contains(path));
        world.stats.partial_copies += 1;
        let line = format!("{dir} is a copy that lacks {} files", lacking.len());
        world.trace.record(world.now, format_args!("host {}: {line}", self.number));
    }
}
