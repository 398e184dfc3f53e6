//! The snapshots of a host's metadata, and the check that it keeps the last sound one.

use std::time::Duration;

use mews_core::{
    block::disk::Disk,
    effect::{PeerError, SnapshotCommand, SnapshotId, SnapshotListing},
    job::{Job, snapshot},
    store::{
        Answer, Batch, COUNTER_REPAIR_KEY, DAMAGED_COUNT_KEY, Op, RECOUNT_DUE_KEY, Read, Snapshot,
        StoreError, Table, copy, read::answer_read,
    },
    task::Task,
    time::Timestamp,
};

use super::{Host, HostOptions};
use crate::{
    database::{Database, DatabaseDisk, Engine},
    disk::METADATA_DIR,
    fault::PlantedFault,
    planted::KEEPS_READABLE,
    rng::Rng,
    world::World,
};

impl HostOptions {
    pub(crate) fn enable_snapshots(&mut self) {
        self.engine = Engine::Redb;
        self.config.tuning.daily_snapshot = true;
        // Short, so that holds end during a run. That of the newest daily snapshot ends only with
        // the setting.
        self.config.tuning.snapshot_hold = Duration::from_mins(2);
    }
}

/// As in the daemons, the daily snapshot is in a data directory, and the others are beside the
/// database.
fn choose_dir(is_daily: bool) -> &'static str {
    if is_daily { "data" } else { METADATA_DIR }
}

impl Host {
    /// A task that takes a snapshot now, as the operator or the next day would. `None` while the
    /// host is off.
    pub(crate) fn create_snapshot_task(&self, is_daily: bool, rng: &mut Rng) -> Option<Task> {
        let view = self.view()?;
        // A failing disk may refuse it.
        let take = move |cx| async move { drop(snapshot::take(&cx, is_daily).await) };
        Some(Task::new(Job::Snapshot.name(), rng.seed(), view, take))
    }

    /// Whether the job `snapshot` is running, or a task from [`Host::create_snapshot_task`].
    pub(crate) fn has_snapshot_task(&self) -> bool {
        let mut tasks = self.process.iter().flat_map(|process| process.tasks.values());
        tasks.any(|running| running.task.name() == Job::Snapshot.name())
    }

    pub(crate) fn list_snapshots(&self) -> Vec<SnapshotId> {
        self.snapshots.keys().copied().collect()
    }

    fn is_dir_faulty(&mut self, dir: &str) -> bool {
        self.process().left_out.contains_key(dir) || self.disk.find_dir_fault(dir).is_some()
    }

    pub(super) fn read_snapshot(
        &mut self,
        id: SnapshotId,
        read: &Read,
    ) -> Result<Answer, PeerError> {
        let dir = choose_dir(id.is_daily);
        if self.is_dir_faulty(dir) {
            return Err(PeerError::Disk(format!("{dir} does not work")));
        }
        let snapshot = self.snapshots.get(&id).ok_or(PeerError::Missing)?;
        match snapshot.peek(|rows| answer_read(read, rows)) {
            Some(answer) => answer.map_err(PeerError::Store),
            None => snapshot
                .read_copy(self.deletion_delays(), |rows| answer_read(read, rows))
                .map_err(PeerError::Disk),
        }
    }

    pub(super) fn perform_snapshot(
        &mut self,
        world: &mut World,
        command: SnapshotCommand,
    ) -> Result<SnapshotListing, PeerError> {
        let is_daily = command.is_daily();
        let dir = choose_dir(is_daily);
        if self.is_dir_faulty(dir) {
            return match command {
                SnapshotCommand::List { .. } => {
                    Ok(SnapshotListing { ids: Vec::new(), is_complete: false })
                }
                SnapshotCommand::Take { .. }
                | SnapshotCommand::Verify { .. }
                | SnapshotCommand::Remove { .. } => {
                    Err(PeerError::Disk(format!("{dir} does not work")))
                }
            };
        }
        match command {
            SnapshotCommand::List { .. } => {}
            SnapshotCommand::Take { id, .. } => {
                if is_daily && self.disk.space(dir).is_ok_and(|space| space.available == 0) {
                    return Err(PeerError::Full);
                }
                let copy = self.copy_database()?;
                self.record_offer(world, id, &copy);
                self.snapshots.insert(id, copy);
                world.stats.snapshots += 1;
            }
            SnapshotCommand::Verify { id, .. } => {
                let is_sound = match &self.process().db {
                    Database::Redb(db) => copy::verify_rows(db, &mut || ())?,
                    Database::Map { .. } => true,
                };
                if !is_sound || !self.snapshots.contains_key(&id) {
                    return Err(PeerError::Disk("damaged or gone".to_owned()));
                }
                self.record_renewal(world, id);
            }
            SnapshotCommand::Remove { id } => {
                self.forget_offer(world, id);
                if let Some(removed) = self.snapshots.remove(&id)
                    && !self.has_spared_enough_before(id)
                {
                    world.errors.extend(self.check_removal(&removed).err());
                }
            }
        }
        let ids = self.snapshots.keys().copied().filter(|id| id.is_daily == is_daily).collect();
        Ok(SnapshotListing { ids, is_complete: true })
    }

    fn copy_database(&mut self) -> Result<DatabaseDisk, PeerError> {
        let hides_damage = self.options.fault == Some(PlantedFault::UnverifiedSnapshot);
        let Database::Redb(db) = &self.process().db else {
            let copy = self.database_disk.copy();
            return copy.mark_as_copy(None).map(|()| copy).map_err(PeerError::Disk);
        };
        let copy = DatabaseDisk::new(Engine::Redb);
        copy::copy_database(db, copy.disk_image.open(), &mut || ())?;
        if hides_damage {
            let remove = Op::Remove { table: Table::Meta, key: DAMAGED_COUNT_KEY.to_vec() };
            db.commit(&[Batch::new(Timestamp(0), vec![remove])])?;
        }
        Ok(copy)
    }

    /// Lasting damage must not fill the metadata disk. So it spares only as many of the operator's
    /// oldest snapshots as the settings keep of the newest.
    fn has_spared_enough_before(&self, removed: SnapshotId) -> bool {
        let older = self.snapshots.keys().filter(|id| !id.is_daily && id.at < removed.at);
        let kept = self.options.config.tuning.snapshots_kept;
        !removed.is_daily && older.count() as u64 >= u64::from(kept)
    }

    /// Fails if only this snapshot had the sound value of a row that is still damaged.
    fn check_removal(&self, removed: &DatabaseDisk) -> Result<(), String> {
        for (table, key) in self.damage.flipped_rows.keys() {
            let read = |disk: &DatabaseDisk| {
                disk.read_copy(self.deletion_delays(), |rows| rows.get(*table, key)).ok()?
            };
            let is_sound = |disk| read(disk).is_some_and(|value| !value.is_damaged());
            let is_damaged = |disk| read(disk).is_some_and(|value| value.is_damaged());
            // A process may still have the sound page in its cache, and then its snapshots are
            // sound.
            if is_damaged(&self.database_disk)
                && is_sound(removed)
                && !self.snapshots.values().any(is_sound)
                && !self.inspect(|rows| is_being_recounted(rows, *table))?
            {
                return Err(format!(
                    "{KEEPS_READABLE}: host {} removes the last snapshot in which row {} of {} is \
                     sound",
                    self.number,
                    key.escape_ascii(),
                    table.name()
                ));
            }
        }
        Ok(())
    }
}

/// Whether the rows of a table follow from other rows, and the node is about to compute them anew.
/// Their old values are of no use.
fn is_being_recounted(rows: &dyn Snapshot, table: Table) -> Result<bool, StoreError> {
    if ![Table::BlockCount, Table::Counter, Table::OpenUpload].contains(&table) {
        return Ok(false);
    }
    Ok(rows.get(Table::Meta, RECOUNT_DUE_KEY)?.is_some()
        || rows.get(Table::Meta, COUNTER_REPAIR_KEY)?.is_some())
}

#[cfg(test)]
mod tests {
    use mews_core::store::{Writer, map::MapStore};

    use super::*;

    #[test]
    fn only_a_count_with_a_pending_recount_needs_no_snapshot() {
        for record in [RECOUNT_DUE_KEY, COUNTER_REPAIR_KEY] {
            let mut rows = MapStore::default();
            assert_eq!(is_being_recounted(&rows, Table::OpenUpload), Ok(false));
            rows.put(Table::Meta, record, b"due").unwrap();
            assert_eq!(is_being_recounted(&rows, Table::OpenUpload), Ok(true));
            assert_eq!(is_being_recounted(&rows, Table::Upload), Ok(false));
        }
    }
}
