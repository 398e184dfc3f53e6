//! Gathers the facts for the [start] from the simulated disks, and performs its steps.

use std::{sync::Arc, time::Duration};

use mews_core::{
    block::{
        Payload, dirs,
        disk::Disk,
        files::{BlockStore, BlockStoreError, BlockStoreOptions, DataFsync},
    },
    daemon::{
        messages,
        start::{self, DataDirFacts, DatabaseFacts, Facts, Findings, Purpose, RowFacts, Step},
        startup::StartupError,
    },
    id::{ClusterId, DatabaseId},
    node::SavedState,
    store::{apply::DeletionDelays, redb::Db},
};

use super::Host;
use crate::{
    database::{Database, JOURNAL_SIZE},
    fault::PlantedFault,
    world::World,
};

const DATA_DIR: &str = "data";

/// All that the steps of a start have opened.
#[derive(Default)]
struct Opened {
    db: Option<Database>,
    journaled_blocks: Vec<Payload>,
    files: Option<BlockStore>,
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
    ) -> Result<(Database, Arc<BlockStore>, SavedState), String> {
        let is_alone = self.options.is_single_node;
        let purpose = if is_alone { Purpose::Quickstart { capacity: 1 } } else { Purpose::Serve };
        let (opened, saved) = self.run_start(world, purpose, adopt_data)?;
        let (db, files) = opened.db.zip(opened.files).expect("a start opens both");
        Ok((db, Arc::new(files), saved))
    }

    /// Adds the changes in the journal to the database, as `mewsd restore` does first.
    pub(super) fn recover_before_restore(&mut self, world: &mut World) -> Result<(), String> {
        self.run_start(world, Purpose::Restore, false).map(drop)
    }

    fn run_start(
        &mut self,
        world: &mut World,
        purpose: Purpose,
        adopt_data: bool,
    ) -> Result<(Opened, SavedState), String> {
        self.disk.mem.set_clock(self.now(world).wall.0);
        let facts = self.gather_facts(world, purpose, adopt_data)?;
        let mut opened = Opened::default();
        let saved = start::run_start(&facts, |step, found| {
            self.perform_step(world, step, found, &mut opened).map_err(StartupError::explained)
        });
        Ok((opened, saved.map_err(|error| error.to_string())?))
    }

    /// Bytes that no other call returns, on any host. The host's generator stays untouched, and so do recorded seeds.
    pub(super) fn derive_unique_bytes(&mut self) -> [u8; 32] {
        self.start_attempts += 1;
        *blake3::hash(format!("{} {}", self.number, self.start_attempts).as_bytes()).as_bytes()
    }

    fn gather_facts(
        &mut self,
        world: &World,
        purpose: Purpose,
        adopt_data: bool,
    ) -> Result<Facts, String> {
        let has_database = self.database_disk.exists();
        let has_blocks = !has_database
            && dirs::has_block_files(&*self.disk, DATA_DIR).map_err(|error| error.to_string())?;
        let unique = self.derive_unique_bytes();
        let fresh = *unique.first_chunk().expect("an ID is shorter than a hash");
        Ok(Facts {
            purpose,
            adopt_data,
            now: self.now(world).wall,
            node: self.node,
            has_key: self.has_key,
            fresh_database: DatabaseId(fresh),
            fresh_cluster: ClusterId(fresh),
            meta_dir: "meta".to_owned(),
            meta_owner: self.meta_owner,
            has_database,
            has_journal: self.database_disk.disk_image.has_journal(),
            is_salvage_due: false,
            layout: self.state_files.layout.clone(),
            peers: self.state_files.peers.clone(),
            data_dirs: vec![DataDirFacts {
                owner: self.disk.owner(),
                has_blocks,
                ..DataDirFacts::unknown(DATA_DIR)
            }],
            snapshots: Vec::new(),
        })
    }

    pub(super) fn deletion_delays(&self) -> DeletionDelays {
        let (config, fault) = (&self.options.config, self.options.fault);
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
            Step::Salvage { .. } | Step::RemoveRow { .. } => {
                return Err("no simulated disk has damaged pages".into());
            }
            Step::OpenDatabase => {
                let (db, journal, blocks) = self.database_disk.open(self.deletion_delays())?;
                found.database = Some(DatabaseFacts {
                    boot: db.boot(),
                    format: db.format(),
                    journal,
                    has_journaled_blocks: !blocks.is_empty(),
                    rows: db.read(RowFacts::read)?,
                });
                (opened.db, opened.journaled_blocks) = (Some(db), blocks);
            }
            Step::WriteRow { key, value } => opened.db().set_meta(key, &value)?,
            Step::AdvanceBoot { past, has_lost_rows } => {
                opened.db().advance_boot_past(past, has_lost_rows)?;
            }
            Step::OpenBlocks { used_before } => opened.files = Some(self.open_files(used_before)?),
            Step::RewriteBlocks { .. }
                if self.options.fault == Some(PlantedFault::NoBlockReplay) => {}
            Step::RewriteBlocks { may_park } => {
                let blocks = std::mem::take(&mut opened.journaled_blocks);
                let kept = match (opened.files().rewrite_blocks(&blocks), opened.redb()) {
                    (Err(_), Some(db)) if may_park => db.park_blocks(&blocks).map_err(Into::into),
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
            // Simulated databases are too small for it.
            Step::Compact => {}
            Step::TakeSnapshot(_) if image.is_full() => {
                return Err(messages::no_upgrade_snapshot("the disk is full").into());
            }
            Step::TakeSnapshot(_) => self.backup = Some(self.take_snapshot()?),
            Step::Migrate(snapshot) => opened.redb().map_or(Ok(()), |db| db.migrate(snapshot))?,
            Step::SaveOwner(owner) => {
                self.meta_owner = Some(owner);
                self.disk.set_owner(owner);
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

    /// The data directories. A new disk gets its marker file from the operator, as the error of the refused start
    /// demands.
    fn open_files(&self, used_before: bool) -> Result<BlockStore, BlockStoreError> {
        let dirs = self.list_data_dirs();
        let options = BlockStoreOptions { fsync: DataFsync::Batch, reserve: Some(0), used_before };
        match BlockStore::open(self.disk.clone(), dirs.clone(), options.clone()) {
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
