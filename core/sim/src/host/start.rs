//! Gathers the facts for the [start] from the simulated disks, and performs its steps.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use mews_core::{
    block::{
        Payload, dirs,
        disk::Disk,
        files::{BlockStore, BlockStoreError, BlockStoreOptions, DataFsync},
    },
    daemon::{
        messages,
        start::{
            self, DataDirFacts, DatabaseFacts, Facts, Findings, Purpose, RowFacts, Step,
            dirs::{DirPolicy, DirProblem, DirUse},
        },
        startup::StartupError,
    },
    id::{ClusterId, DatabaseId},
    node::{SavedState, layouts},
    store::{
        apply::DeletionDelays,
        redb::{Db, Overwrite},
    },
};

use super::{Host, Installation};
use crate::{
    database::{Database, JOURNAL_SIZE},
    disk::METADATA_DIR,
    fault::PlantedFault,
    world::World,
};

const DATA_DIR: &str = "data";

/// The length that a host reports for its database in order to get it compacted. The real files
/// are too small for that.
const SPARSE_FILE_LEN: u64 = 1 << 30;

/// A start that was refused, or has failed.
#[derive(Debug)]
pub struct FailedStart {
    /// The error that the operator gets.
    pub error: StartupError,
    /// The step that has failed, if any.
    pub step: Option<Box<Step>>,
}

impl FailedStart {
    /// Whether a start with `--adopt-data` overrides this refusal.
    pub(crate) fn asks_for_adoption(&self) -> bool {
        matches!(
            self.error,
            StartupError::NoDatabase { .. }
                | StartupError::OtherKey { .. }
                | StartupError::ForeignDataDir { .. }
                | StartupError::RestoredWithoutLayout { .. }
        )
    }
}

impl fmt::Display for FailedStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)
    }
}

impl From<StartupError> for FailedStart {
    fn from(error: StartupError) -> Self {
        Self { error, step: None }
    }
}

impl From<FailedStart> for String {
    fn from(failed: FailedStart) -> Self {
        failed.to_string()
    }
}

/// All that the steps of a start have opened.
#[derive(Default)]
struct Opened {
    db: Option<Database>,
    journaled_blocks: Vec<Payload>,
    files: Option<BlockStore>,
    left_out: BTreeMap<String, DirProblem>,
}

/// The result of a start.
pub(super) struct Started {
    pub db: Database,
    pub files: Arc<BlockStore>,
    pub saved: SavedState,
    pub left_out: BTreeMap<String, DirProblem>,
}

impl Opened {
    fn db(&mut self) -> &mut Database {
        self.db.as_mut().expect("an earlier step has opened the database")
    }

    /// `None` for the in-memory tables, which have no journal and only one format.
    fn redb(&mut self) -> Option<&mut Db> {
        match self.db() {
            Database::Redb(db) => Some(db),
            Database::Map { .. } => None,
        }
    }

    fn close_database(&mut self) {
        if let Some(db) = self.db.take() {
            db.close();
        }
    }

    /// Any step that uses the database may fail because of a damaged page.
    fn explain(&self, error: Box<dyn std::error::Error>) -> StartupError {
        match error.downcast::<StartupError>() {
            Ok(error) if matches!(*error, StartupError::DamagedDatabase { .. }) => *error,
            _ if self.db.as_ref().is_some_and(Database::is_damaged) => {
                StartupError::DamagedDatabase { reason: "a page is unreadable".to_owned() }
            }
            Ok(error) => *error,
            Err(error) => StartupError::explained(error),
        }
    }

    fn files(&self) -> &BlockStore {
        self.files.as_ref().expect("an earlier step has opened the block store")
    }
}

impl Host {
    /// Opens the database and the block store, and returns them with the state of the node.
    pub(super) fn start_node(
        &mut self,
        world: &mut World,
        adopt_data: bool,
    ) -> Result<Started, FailedStart> {
        let purpose = match self.installation {
            _ if self.options.is_single_node => Purpose::Quickstart { capacity: 1 },
            Installation::Quickstart(capacity) => Purpose::Quickstart { capacity },
            Installation::Configured | Installation::Join(_) => Purpose::Serve,
        };
        let (opened, saved) = self.run_start(world, purpose, adopt_data)?;
        let (db, files) = opened.db.zip(opened.files).expect("a start opens both");
        Ok(Started { db, files: Arc::new(files), saved, left_out: opened.left_out })
    }

    /// Adds the changes in the journal to the database, as `mewsd restore` does first.
    pub(super) fn recover_before_restore(&mut self, world: &mut World) -> Result<(), String> {
        self.run_start(world, Purpose::Restore, false)?;
        Ok(())
    }

    /// `mewsd salvage`, on a host that is off.
    pub(crate) fn salvage_by_command(&mut self, world: &mut World) -> Result<(), String> {
        assert!(self.process.is_none(), "it is running");
        self.run_start(world, Purpose::Salvage, false)?;
        Ok(())
    }

    fn run_start(
        &mut self,
        world: &mut World,
        purpose: Purpose,
        adopt_data: bool,
    ) -> Result<(Opened, SavedState), FailedStart> {
        self.disk.mem.set_clock(self.now(world).wall.0);
        if self.find_outage() == Some(METADATA_DIR) && !self.disk_image().is_failing() {
            return Err(StartupError::explained("the start waits for the metadata disk").into());
        }
        let mut opened = Opened::default();
        let data_dirs =
            self.choose_data_dirs(&mut opened.left_out).map_err(StartupError::explained)?;
        let facts = self.gather_facts(world, purpose, adopt_data, data_dirs);
        self.salvage.failure = None;
        let mut failed_step = None;
        let saved = start::run_start(&facts, |step, found| {
            let performed = self.perform_step(world, step.clone(), found, &mut opened);
            failed_step = if performed.is_err() { Some(Box::new(step)) } else { None };
            performed.map_err(|error| opened.explain(error))
        });
        match saved {
            Ok(saved) => Ok((opened, saved)),
            Err(error) => {
                opened.close_database();
                Err(FailedStart { error, step: failed_step })
            }
        }
    }

    /// Bytes that no other call returns, on any host. The host's generator stays untouched, and so
    /// do recorded seeds.
    pub(super) fn derive_unique_bytes(&mut self) -> [u8; 32] {
        self.start_attempts += 1;
        *blake3::hash(format!("{} {}", self.number, self.start_attempts).as_bytes()).as_bytes()
    }

    fn gather_facts(
        &mut self,
        world: &World,
        purpose: Purpose,
        adopt_data: bool,
        data_dirs: Vec<DataDirFacts>,
    ) -> Facts {
        let unique = self.derive_unique_bytes();
        let fresh = *unique.first_chunk().expect("an ID is shorter than a hash");
        Facts {
            purpose,
            adopt_data,
            predecessor: match self.installation {
                Installation::Join(predecessor) => predecessor,
                Installation::Configured | Installation::Quickstart(_) => None,
            },
            now: self.now(world).wall,
            node: self.node,
            has_key: self.has_key,
            fresh_database: DatabaseId(fresh),
            fresh_cluster: ClusterId(fresh),
            meta_dir: "meta".to_owned(),
            meta_owner: self.meta_owner,
            has_database: self.database_disk.exists(),
            has_journal: self.database_disk.disk_image.has_journal(),
            is_salvage_due: self.salvage.has_salvage_marker,
            layout: self.state_files.layout.clone(),
            peers: self.state_files.peers.clone(),
            data_dirs,
            snapshots: Vec::new(),
        }
    }

    fn read_dir_policy(&self) -> DirPolicy {
        let copies = layouts::count_copies_of(self.node, self.state_files.layout.as_deref());
        DirPolicy {
            has_database: self.database_disk.exists(),
            has_other_copies: copies > 1 && self.options.has_failing_disks,
        }
    }

    /// Decides which data directories the start uses, and adds the others to `left_out`.
    fn choose_data_dirs(
        &self,
        left_out: &mut BTreeMap<String, DirProblem>,
    ) -> Result<Vec<DataDirFacts>, String> {
        let policy = self.read_dir_policy();
        let mut all = Vec::new();
        for dir in self.list_data_dirs() {
            let mut facts = DataDirFacts::unknown(&dir.path);
            let chosen = match self.read_contents(&dir.path).map(|it| policy.choose_use(&dir, it)) {
                Ok(DirUse::LeaveOut) => Err(DirProblem::NoMarker),
                // The operator initializes a new disk: see `open_files`.
                Ok(DirUse::Postpone) if self.disk.find_dir_fault(&dir.path).is_none() => {
                    Ok(DirUse::Claim)
                }
                chosen => chosen,
            };
            match chosen {
                Ok(DirUse::Postpone) => facts.lacks_marker = true,
                Ok(DirUse::Claim | DirUse::Initialize | DirUse::LeaveOut) => {
                    facts.owner = self.disk.owner();
                    facts.ban_mark = self.disk.read_ban_mark();
                    facts.has_blocks = !policy.has_database
                        && dirs::has_block_files(&*self.disk, &dir.path)
                            .map_err(|error| error.to_string())?;
                }
                Err(problem) if policy.has_other_copies => drop(left_out.insert(dir.path, problem)),
                Err(problem) => return Err(problem.explain(&dir.path)),
            }
            all.push(facts);
        }
        Ok(all)
    }

    pub(super) fn deletion_delays(&self) -> DeletionDelays {
        let config = &self.options.config;
        let fault = self.options.fault;
        let unless = |planted, delay| if fault == Some(planted) { Duration::ZERO } else { delay };
        DeletionDelays {
            block: unless(PlantedFault::NoBlockDelay, config.block_delay),
            tombstone: unless(PlantedFault::EarlyTombstoneGc, config.tombstone_delay),
        }
    }

    fn perform_step(
        &mut self,
        world: &mut World,
        step: Step,
        found: &mut Findings,
        opened: &mut Opened,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let image = self.disk_image();
        match step {
            Step::Log(_, text) => {
                world.trace.record(world.now, format_args!("host {}: {text}", self.number));
            }
            Step::SaveKey => self.has_key = true,
            Step::Salvage { has_other_copies } => {
                opened.close_database();
                let result = self
                    .salvage_database(world, has_other_copies)
                    .map_err(|error| error.to_string());
                self.salvage.has_salvage_marker = false;
                self.salvage.failure = result.clone().err();
                found.salvage = Some(result);
            }
            Step::RemoveRow { key } => opened.db().remove_meta(key)?,
            Step::OpenDatabase => {
                // A batch that needs a damaged row does not replay.
                self.database_disk.has_lost_journal |= self.damage.is_database_damaged;
                let db = opened
                    .db
                    .insert(self.database_disk.open_without_journal(self.deletion_delays())?);
                let (journal, blocks) = self.database_disk.replay_journal(db)?;
                let explain =
                    |error| StartupError::from_store_error(error, StartupError::explained);
                found.database = Some(DatabaseFacts {
                    boot: db.boot(),
                    format: db.format(),
                    journal,
                    has_journaled_blocks: !blocks.is_empty(),
                    rows: db.read(RowFacts::read).map_err(explain)?,
                });
                opened.journaled_blocks = blocks;
            }
            Step::WriteRow { key, value } => opened.db().set_meta(key, &value)?,
            Step::AdvanceBoot { past, has_lost_rows } => {
                opened.db().advance_boot_past(past, has_lost_rows)?;
            }
            Step::OpenBlocks { used_before } => {
                opened.files = Some(self.open_files(used_before, &mut opened.left_out)?)
            }
            Step::RewriteBlocks { .. }
                if self.options.fault == Some(PlantedFault::NoBlockReplay) => {}
            Step::RewriteBlocks { may_stash } => {
                let blocks = std::mem::take(&mut opened.journaled_blocks);
                let kept = match (opened.files().rewrite_blocks(&blocks), opened.redb()) {
                    (Err(_), Some(db)) if may_stash => db.stash_blocks(&blocks).map_err(Into::into),
                    (written, _) => written,
                };
                kept.map_err(|e| messages::unwritable_journaled_blocks(&e.to_string()))?;
            }
            Step::SearchBlocks => {
                let rows = opened.db().snapshot()?;
                found.has_missing_blocks = Some(start::has_missing_blocks(&*rows, opened.files())?);
            }
            Step::EndJournal => {
                opened.redb().map_or(Ok(()), |db| db.end_journal())?;
                self.database_disk.has_lost_journal = false;
            }
            // Nothing reads a journal that was set aside.
            Step::SetJournalAside | Step::RemoveJournal => drop(image.replace_journal(Vec::new())?),
            Step::Compact if self.options.compacts_at_start => {
                let available = if image.is_full() { 0 } else { u64::MAX };
                if let Some(db) = opened.redb() {
                    db.compact(SPARSE_FILE_LEN, available, Overwrite::InPlace, |_| true)?;
                }
            }
            Step::Compact => {}
            Step::TakeSnapshot(_) if image.is_full() => {
                return Err(messages::no_upgrade_snapshot("the disk is full").into());
            }
            Step::TakeSnapshot(_) => self.backup = Some(self.take_snapshot()?),
            Step::Migrate(snapshot) => opened.redb().map_or(Ok(()), |db| db.migrate(snapshot))?,
            Step::SaveOwner(owner) => {
                self.meta_owner = Some(owner);
                // The data directories share one owner file here.
                if opened.left_out.is_empty() {
                    self.disk.set_owner(owner);
                }
            }
            Step::SaveLayout(bytes) => self.state_files.layout = Some(bytes),
            Step::BeginJournal => {
                if let Some(db) = opened.redb().filter(|_| !image.is_full()) {
                    self.database_disk.begin_journal(db, JOURNAL_SIZE)?;
                }
                found.has_begun_journal = Some(!image.is_full());
            }
            Step::BeginEmptyJournal => {
                opened.redb().map_or(Ok(()), |db| self.database_disk.begin_journal(db, 0))?;
            }
        }
        Ok(())
    }

    /// The data directories. A new disk gets its marker file from the operator, as the error of the
    /// refused start demands.
    fn open_files(
        &self,
        used_before: bool,
        left_out: &mut BTreeMap<String, DirProblem>,
    ) -> Result<BlockStore, BlockStoreError> {
        let dirs = self.list_data_dirs();
        let block_size = self.options.config.block_size;
        let options = BlockStoreOptions {
            fsync: DataFsync::Batch,
            reserve: Some(0),
            used_before,
            block_size,
        };
        let disk: Arc<dyn Disk> = self.disk.clone();
        match self.read_dir_policy().open_blocks(&disk, &dirs, &options, left_out) {
            Err(BlockStoreError::NoMarker { marker, .. })
                if self.disk.mem.list_files().is_empty() =>
            {
                let marked =
                    self.disk.create_dir(DATA_DIR).and_then(|()| self.disk.create(&marker, b""));
                marked.map_err(|error| BlockStoreError::Disk { path: marker, error })?;
                BlockStore::open(self.disk.clone(), dirs, options)
            }
            opened => opened,
        }
    }
}
