//! The salvage of a damaged database, and the check that it keeps every readable row.

use std::collections::{BTreeMap, BTreeSet};

use mews_core::{
    node::salvage::DatabaseReport,
    store::{
        Table,
        kept::{self, KeptObject},
        redb::{
            OpenError,
            salvage::{SalvageOptions, SalvageReport, salvage_database},
        },
    },
    table::{
        decode, key,
        object::{Content, ObjectRow},
    },
};

use super::Host;
use crate::{
    database::Database,
    disk::METADATA_DIR,
    disk_image::{DiskImage, PageDamage},
    fault::PlantedFault,
    pages::{self, LocatedRow},
    planted::KEEPS_READABLE,
    world::World,
};

/// The tables that follow from the others.
const DERIVED_TABLES: [Table; 5] =
    [Table::Fingerprint, Table::Counter, Table::OpenUpload, Table::BlockCount, Table::BlockError];

/// The rows of [`Table::Meta`] that are data or protect it, and are not mere state of the node.
const DATA_PREFIXES: [&[u8]; 4] = [b"held/", kept::PREFIX, key::SNAPSHOT_PREFIX, b"parked-block/"];

/// The files beside the database that damage and its salvage leave, and the outcome of the last
/// attempt.
#[derive(Default)]
pub(super) struct SalvageState {
    has_damage_marker: bool,
    pub(super) has_salvage_marker: bool,
    has_kept_file: bool,
    pub(super) failure: Option<String>,
}

impl Host {
    /// The work of the daemons' thread that watches the database.
    pub(super) fn watch_database(&mut self, world: &mut World) {
        let now = self.now(world);
        let Some(process) = &mut self.process else { return };
        let Database::Redb(db) = &process.db else { return };
        let is_suspect = self.salvage.has_damage_marker && !db.is_damaged();
        self.salvage.has_damage_marker =
            (is_suspect && db.verify_pages().is_err()) || db.is_damaged();
        let report = DatabaseReport {
            dir: METADATA_DIR.to_owned(),
            is_damaged: db.is_damaged(),
            has_room: true,
            salvage_failure: self.salvage.failure.clone(),
            kept_file: self.salvage.has_kept_file.then(|| "db.redb.damaged".to_owned()),
            ..DatabaseReport::default()
        };
        let is_due = process.node.record_database(now, &report);
        if db.has_unrecorded_damage() && !process.is_committing {
            process.is_committing = true;
            self.schedule_soon(world, super::HostEvent::CommitBatches);
        }
        if is_due && self.options.fault != Some(PlantedFault::EndlessWait) {
            self.salvage.has_salvage_marker = !self.disk_image().is_failing();
            self.exit(world, "to salvage its database");
        }
    }

    /// Replaces the database, which must be closed, by its readable rows.
    pub(super) fn salvage_database(
        &mut self,
        world: &mut World,
        has_other_copies: bool,
    ) -> Result<SalvageReport, OpenError> {
        let damaged = self.disk_image();
        let fresh = DiskImage::default();
        let options = SalvageOptions {
            now: self.now(world).wall,
            delays: self.deletion_delays(),
            has_other_copies,
        };
        let report = salvage_database(&damaged.open(), fresh.open(), options)?;
        if self.options.fault == Some(PlantedFault::EmptySalvage) {
            pages::clear_table(&fresh, Table::Object).map_err(OpenError::Disk)?;
        }
        if let Err(error) = self.check_salvage(&fresh, has_other_copies) {
            world
                .errors
                .push(format!("{KEEPS_READABLE}: the salvage of host {} {error}", self.number));
        }
        damaged.replace_database(&fresh).map_err(|error| OpenError::Disk(error.to_string()))?;
        self.salvage = SalvageState { has_kept_file: true, ..SalvageState::default() };
        self.damage.is_database_damaged = false;
        // The guards of its batches may depend on lost rows. The node then recovers.
        self.database_disk.has_lost_journal = true;
        self.damage.flipped_rows.clear();
        world.stats.salvages += 1;
        world.trace.record(world.now, format_args!("host {} is salvaged: {report:?}", self.number));
        Ok(report)
    }

    fn check_salvage(&self, fresh: &DiskImage, has_other_copies: bool) -> Result<(), String> {
        if !self.damage.is_database_damaged {
            return Err("replaces a sound database".to_owned());
        }
        let mut tables = Table::ALL.to_vec();
        tables.retain(|table| !DERIVED_TABLES.contains(table));
        let bad_pages = self.disk_image().list_bad_pages();
        let is_unreadable = |row: &LocatedRow| {
            let is_fatal = |damage: &PageDamage| !matches!(damage, PageDamage::Flipped { .. });
            self.has_flipped(row.table, &row.key)
                || bad_pages
                    .iter()
                    .any(|(page, damage)| is_fatal(damage) && row.path.contains(page))
        };
        let index = |rows: Vec<LocatedRow>| -> BTreeMap<(Table, Vec<u8>), LocatedRow> {
            rows.into_iter().map(|row| ((row.table, row.key.clone()), row)).collect()
        };
        let mut readable = index(pages::locate_rows(&self.disk_image(), &tables)?);
        readable.retain(|_, row| !is_unreadable(row));
        let salvaged = index(pages::locate_rows(fresh, &tables)?);
        // A small object and its payload are of no use without each other. A replica fetches both
        // again.
        let payload_of = |row: &LocatedRow| {
            find_payload_key(&row.key, row.value()).filter(|_| row.table == Table::Object)
        };
        let payloads: BTreeSet<Vec<u8>> = readable.values().filter_map(payload_of).collect();
        let is_half = |row: &LocatedRow| match payload_of(row) {
            Some(payload) => !readable.contains_key(&(Table::Inline, payload)),
            None => row.table == Table::Inline && !payloads.contains(&row.key),
        };
        for (name, row) in &readable {
            let is_data =
                row.table != Table::Meta || DATA_PREFIXES.iter().any(|it| row.key.starts_with(it));
            // The new count of a block may queue it, or keep it, once more.
            let may_be_renewed = row.table == Table::Fetch
                || (row.table == Table::Meta && row.key.starts_with(kept::BLOCK_PREFIX));
            let is_kept =
                salvaged.get(name).is_some_and(|it| may_be_renewed || has_same_contents(it, row));
            if is_data && !is_kept && !(has_other_copies && is_half(row)) {
                return Err(format!(
                    "drops row {} of {}",
                    row.key.escape_ascii(),
                    row.table.name()
                ));
            }
        }
        Ok(())
    }
}

/// A salvage marks each kept object as not pinned, so that the job writes the pins again.
fn has_same_contents(salvaged: &LocatedRow, original: &LocatedRow) -> bool {
    if salvaged.stored == original.stored {
        return true;
    }
    if original.table != Table::Meta || !original.key.starts_with(kept::OBJECT_PREFIX) {
        return false;
    }
    let decode_object = |row: &LocatedRow| decode::<KeptObject>(Table::Meta, row.value()).ok();
    let unpinned = decode_object(original).map(|object| KeptObject { is_pinned: false, ..object });
    unpinned.is_some() && unpinned == decode_object(salvaged)
}

/// The key of the payload for a row of [`Table::Object`]. `None` unless the object is small.
pub(super) fn find_payload_key(row_key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
    let object = decode::<ObjectRow>(Table::Object, value).ok()?;
    let position = key::position_of(row_key)?;
    matches!(object.content, Content::Inline(_)).then(|| key::inline(position, object.version))
}
