//! The data directories of a host: their monitor, and the work that waits while one hangs.

use std::{sync::Arc, time::Duration};

use mews_core::{
    block::{
        checks::{CommitState, FileSystemInfo, describe_metadata_dir},
        dirs::{MARKER_FILE, MARKER_TEXT},
        disk::{Disk, Space},
        files::DataDir,
        refusal::Trial,
        status::DiskState,
        watch::{Access, DiskCall},
    },
    daemon::start::dirs::{self, DirContents, DirProblem},
    effect::{Effect, LocalEffect, PeerEffect, PeerError},
    node::gossip::DiskReport,
    seed::Seed,
    store::{Batch, reserve::SpaceReserve},
    time::Instant,
};

use super::{Host, HostEvent};
use crate::{
    database::Database,
    disk::{DirFault, METADATA_DIR},
    fault::PlantedFault,
    world::World,
};

/// The size of a trial write: 16 of the simulator's usual blocks, as on a real disk.
const TRIAL_BYTES: u64 = 64 << 10;

#[derive(Default)]
pub(super) struct DirMonitor {
    ticked_at: Option<Instant>,
    /// The call that hangs, and its directory.
    hung_call: Option<(String, DiskCall)>,
}

impl Host {
    pub fn list_data_dirs(&self) -> Vec<DataDir> {
        let name = |index| if index == 0 { "data".to_owned() } else { format!("data-{index}") };
        (0..self.options.data_dirs.unwrap_or(1))
            .map(|index| DataDir { path: name(index), capacity: 1, read_only: false })
            .collect()
    }

    /// The work of the daemons' monitor threads.
    pub(super) fn monitor_disks(&mut self, world: &mut World) {
        self.note_tight_disk(world);
        let now = self.now(world);
        let disk = self.disk();
        let is_reported = self.options.data_dirs.is_some();
        let hides_full_disk = self.options.fault == Some(PlantedFault::HiddenFullDisk);
        let bytes = TRIAL_BYTES.max(self.options.config.block_size.into());
        let trial = Trial { seed: Seed::new([0; 32]), bytes };
        let dirs = self.list_data_dirs();
        let process = self.process();
        let due = process.dirs.ticked_at.map_or(now.mono, |at| at.after(Duration::from_secs(1)));
        if now.mono < due {
            return;
        }
        process.dirs.ticked_at =
            Some(if now.mono.since(due).as_secs() > 1 { now.mono } else { due });
        process.dirs.hung_call.take_if(|(dir, _)| disk.find_dir_fault(dir).is_none());
        if let Database::Redb(db) = &process.db
            && let Err(error) = db.write_stashed_blocks()
        {
            world.trace.record(world.now, format_args!("blocks stay stashed: {error}"));
        }
        for (index, dir) in dirs.iter().enumerate() {
            // A hung disk gets no trial write, because a real one would hang with it.
            if disk.find_dir_fault(&dir.path) != Some(DirFault::Hung) {
                process.files.run_trial_if_due(index, now.mono, &trial);
            }
        }
        let mut report = DiskReport::default();
        if is_reported {
            process.files.tick(now.wall);
            for dir in 0..process.files.dir_count() {
                process.files.check_dir(dir, |path| {
                    let space = disk.space(path).map_err(|error| error.to_string())?;
                    let is_mounted = disk.find_dir_fault(path) != Some(DirFault::Vanished);
                    Ok(FileSystemInfo {
                        device: if is_mounted { dir as u64 } else { u64::MAX },
                        change_stamp: 0,
                        space,
                        used: space.total.saturating_sub(space.available),
                        writable: true,
                        lacks_inodes: false,
                        has_few_inodes: false,
                    })
                });
            }
            let mut disks = process.files.list_disks();
            if hides_full_disk && disks.iter().any(|(disk, _)| disk.state == DiskState::Full) {
                return;
            }
            let fault = disk.find_dir_fault(METADATA_DIR);
            let available = if fault == Some(DirFault::Full) { 0 } else { 1 << 40 };
            let space = Space { total: 1 << 40, available };
            let info = FileSystemInfo {
                device: 0,
                change_stamp: 0,
                space,
                used: space.total - available,
                writable: true,
                lacks_inodes: false,
                has_few_inodes: false,
            };
            let is_hung = fault == Some(DirFault::Hung);
            let commits = if is_hung { CommitState::Stalled } else { CommitState::Flowing };
            let mut status =
                describe_metadata_dir(METADATA_DIR, &Ok(info), now.wall, commits, None);
            if let Database::Redb(db) = &process.db {
                db.add_damage_to(&mut status);
            }
            disks.push((status, Some(info)));
            report = DiskReport::summarize(disks);
        }
        process.node.record_disks(now, report);
        if self.options.has_failing_disks {
            self.watch_database(world);
            self.watch_late_disks(world);
        }
    }

    /// Restarts once a disk is back that was not mounted at the start, or a new one is in place.
    fn watch_late_disks(&mut self, world: &mut World) {
        let Some(process) = &self.process else { return };
        let mut awaited = dirs::list_awaited(&process.left_out).into_iter();
        let is_back = awaited.any(|dir| self.read_contents(dir) == Ok(DirContents::Marked));
        let is_new = dirs::may_restart(&process.left_out)
            && (0..process.files.dir_count()).any(|dir| process.files.is_new_dir(dir));
        if (is_back || is_new) && !process.files.has_stalled_dir() {
            self.exit(world, "to use a data directory");
        }
    }

    /// Writes the marker of a new disk.
    pub(super) fn initialize_disk(&mut self, dir: &str) -> Result<(), String> {
        dirs::check_awaited(&self.process().left_out, dir)?;
        if self.disk.owner().is_some_and(|owner| owner.node != self.node) {
            return Err(format!("{dir} belongs to another node"));
        }
        if self.read_contents(dir).map_err(|it| it.explain(dir))? == DirContents::Marked {
            return Ok(());
        }
        let marker = format!("{dir}/{MARKER_FILE}");
        let write = || {
            self.disk.create_dir(dir)?;
            self.disk.create(&marker, MARKER_TEXT)?;
            self.disk.sync(std::slice::from_ref(&marker))?;
            self.disk.sync_dirs(&[dir.to_owned()])
        };
        write().map_err(|error| DirProblem::Failed(error.to_string()).explain(dir))
    }

    /// Whether the node has started without a directory, and will not restart by itself to use it.
    /// Its log says so.
    pub(crate) fn asks_for_restart(&self) -> bool {
        let mut left_out = self.process.iter().flat_map(|process| &process.left_out);
        left_out.any(|(_, problem)| problem.needs_restart())
    }

    /// Whether the node knows that a data directory is missing.
    pub(crate) fn misses_data_dir(&self) -> bool {
        let mut disks = self.process.iter().flat_map(|process| process.files.list_disks());
        disks.any(|(disk, _)| disk.state == DiskState::Missing)
    }

    pub(super) fn read_contents(&self, dir: &str) -> Result<DirContents, DirProblem> {
        if self.disk.find_dir_fault(dir) == Some(DirFault::Hung) {
            return Err(DirProblem::Hung);
        }
        match self.disk.stat(&format!("{dir}/{MARKER_FILE}")) {
            Ok(Some(_)) => Ok(DirContents::Marked),
            Ok(None) => Ok(DirContents::Unmarked),
            Err(error) => Err(DirProblem::Failed(error.to_string())),
        }
    }

    /// Refuses the batches that the daemons refuse on a full metadata disk.
    pub(super) fn admit_batch(&self, batch: &Batch) -> Result<(), PeerError> {
        if self.disk.find_dir_fault(METADATA_DIR) != Some(DirFault::Full) {
            return Ok(());
        }
        SpaceReserve::new(self.disk(), METADATA_DIR, None).admit(batch)
    }

    /// The worst case of a hung directory: it holds up all work on block files, until the block
    /// store skips it.
    pub(super) fn is_held_up_by_disk(&mut self, event: &HostEvent) -> bool {
        if self.options.data_dirs.is_none() {
            return false;
        }
        if matches!(event, HostEvent::CommitBatches) {
            return self.disk.find_dir_fault(METADATA_DIR) == Some(DirFault::Hung);
        }
        let mut dirs = self.list_data_dirs().into_iter().map(|dir| dir.path);
        let Some(dir) = dirs.find(|dir| self.disk.find_dir_fault(dir) == Some(DirFault::Hung))
        else {
            return false;
        };
        if !self.uses_block_files(event) {
            return false;
        }
        let disk = Arc::clone(&self.disk);
        let process = self.process();
        if process.dirs.hung_call.is_none() {
            disk.set_dir_fault(&dir, None);
            let call = process.files.begin_call(&dir, Access::Read);
            disk.set_dir_fault(&dir, Some(DirFault::Hung));
            // No call reaches a directory that the node does without.
            let Ok(call) = call else { return false };
            process.dirs.hung_call = Some((dir, call));
        }
        !process.files.has_stalled_dir()
    }

    fn uses_block_files(&mut self, event: &HostEvent) -> bool {
        let HostEvent::Perform(task, id) = event else {
            return matches!(event, HostEvent::StoreBlocks);
        };
        let node = self.node;
        match self.process().pending_effects.get(&(*task, *id)) {
            Some((
                Effect::At(
                    at,
                    PeerEffect::LoadBlock { .. }
                    | PeerEffect::LoadPieces { .. }
                    | PeerEffect::Holds(_),
                ),
                _,
            )) => *at == node,
            other => matches!(other, Some((Effect::Local(LocalEffect::Chore(_)), _))),
        }
    }
}
