//! Gathers the facts for the [start], and performs its steps. All decisions are in the core.

use std::{fs, path::PathBuf, sync::Arc};

use mews_core::{
    block::{Payload, disk::Disk, files::BlockStore},
    daemon::{
        identity::NodeKey,
        messages, plan,
        setup::Setup,
        start::{self, DatabaseFacts, Facts, Findings, Purpose, RowFacts, Step},
        startup::StartupError,
    },
    id::{ClusterId, DatabaseId},
    node::{SavedState, StateFile},
    store::{
        apply::DeletionDelays,
        journal::JOURNAL_BYTES,
        redb::{Db, OpenError, salvage::SalvageOptions},
    },
    time::Timestamp,
};

use crate::{
    db::{
        file::{DatabaseFile, measure_allocated},
        journal, salvage,
        snapshots::Snapshots,
    },
    disk::{self, if_found, state_files::StateFiles},
    start::{
        data_dirs, join,
        machine::random_bytes,
        probe,
        store_dir::{StoreDir, is_present, open_private_file, startup_error, working_dir_disk},
    },
    system,
};

/// A start in progress, with all that its steps have opened.
pub(super) struct Starter<'a> {
    dir: &'a StoreDir,
    setup: &'a Setup,
    /// The size of redb's page cache.
    cache_bytes: usize,
    key: NodeKey,
    has_key: bool,
    db: Option<Db>,
    journaled_blocks: Vec<Payload>,
    files: Option<BlockStore>,
    /// The report of a salvage, for the operator.
    salvaged: Option<String>,
}

/// The result of a start.
pub(super) struct Started {
    pub key: NodeKey,
    pub db: Db,
    pub files: BlockStore,
    pub saved: SavedState,
}

impl<'a> Starter<'a> {
    pub(super) fn new(
        dir: &'a StoreDir,
        setup: &'a Setup,
        cache_bytes: usize,
    ) -> Result<Self, StartupError> {
        let path = dir.meta.join(plan::NODE_KEY);
        let text = if_found(super::config::read_text(&path)).map_err(startup_error(&path))?;
        let key = match &text {
            Some(text) => NodeKey::from_text(text)
                .ok_or_else(|| StartupError::NodeKey { path: path.display().to_string() })?,
            None => NodeKey::from_random(random_bytes()?),
        };
        let has_key = text.is_some();
        let journaled_blocks = Vec::new();
        Ok(Self {
            dir,
            setup,
            cache_bytes,
            key,
            has_key,
            db: None,
            journaled_blocks,
            files: None,
            salvaged: None,
        })
    }

    /// The start of `serve` or `quickstart`.
    pub(super) fn start_node(mut self, now: Timestamp) -> Result<Started, StartupError> {
        let purpose = match self.setup.data_dirs.first() {
            Some(data) if self.setup.quickstart.is_some() => {
                // A directory that is missing or left out has no size.
                let is_usable = !self.dir.restrict_setup(self.setup).data_dirs.is_empty()
                    && mews_local::may_exist(&data.path);
                let path = if is_usable { &data.path } else { &self.setup.metadata_dir };
                let space = working_dir_disk().space(path);
                Purpose::Quickstart { capacity: space.map_err(StartupError::explained)?.total }
            }
            Some(_) | None => Purpose::Serve,
        };
        let saved = self.run(purpose, now)?;
        let (db, files) = self.db.zip(self.files).expect("a start opens both");
        Ok(Started { key: self.key, db, files, saved })
    }

    pub(super) fn run(
        &mut self,
        purpose: Purpose,
        now: Timestamp,
    ) -> Result<SavedState, StartupError> {
        let facts = self.gather_facts(purpose, now)?;
        start::run_start(&facts, |step, found| {
            self.perform(step, found, now).map_err(|error| self.blame_damage(error))
        })
    }

    /// `mewsd salvage`. Returns its output.
    pub(super) fn salvage_by_command(mut self, now: Timestamp) -> Result<String, StartupError> {
        self.run(Purpose::Salvage, now)?;
        Ok(self.salvaged.expect("the plan refuses if the salvage fails"))
    }

    /// Any step that uses the database may fail because of a damaged page.
    fn blame_damage(&self, error: StartupError) -> StartupError {
        let is_named = matches!(error, StartupError::DamagedDatabase { .. });
        if is_named || !self.db.as_ref().is_some_and(Db::is_damaged) {
            return error;
        }
        log::error!("{error}");
        StartupError::DamagedDatabase { reason: "a page is unreadable".to_owned() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.meta.join(name)
    }

    fn snapshots(&self) -> Snapshots {
        Snapshots::new(&self.dir.restrict_setup(self.setup))
    }

    fn state_files(&self) -> StateFiles {
        StateFiles { meta: self.dir.meta.clone() }
    }

    fn gather_facts(&self, purpose: Purpose, now: Timestamp) -> Result<Facts, StartupError> {
        let setup = self.setup;
        let has_database = probe::has_database(&self.dir.meta)?;
        let SavedState { layout, peers, .. } = self.state_files().load()?;
        let dirs = self.dir.data.lock().facts.clone();
        let is_successor = |former| start::is_successor(self.key.id(), former, &dirs);
        Ok(Facts {
            purpose,
            adopt_data: setup.adopt_data || setup.adopt_data_of.is_some_and(is_successor),
            predecessor: join::read_progress(&self.dir.meta)?.and_then(|it| it.predecessor),
            now,
            node: self.key.id(),
            has_key: self.has_key,
            fresh_database: DatabaseId(random_bytes()?),
            fresh_cluster: ClusterId(random_bytes()?),
            meta_dir: setup.metadata_dir.clone(),
            meta_owner: data_dirs::read_owner(&setup.metadata_dir)
                .map_err(startup_error(&self.dir.meta))?,
            has_database,
            has_journal: is_present(&self.path(plan::JOURNAL))?,
            is_salvage_due: is_present(&self.path(plan::SALVAGE_MARKER))?,
            layout,
            peers,
            data_dirs: dirs,
            snapshots: if has_database { Vec::new() } else { self.snapshots().list_names() },
        })
    }

    fn db(&mut self) -> &mut Db {
        self.db.as_mut().expect("an earlier step has opened the database")
    }

    fn files(&self) -> &BlockStore {
        self.files.as_ref().expect("an earlier step has opened the block store")
    }

    fn perform(
        &mut self,
        step: Step,
        found: &mut Findings,
        now: Timestamp,
    ) -> Result<(), StartupError> {
        let dir = self.dir;
        let setup = self.setup;
        let meta = &dir.meta;
        let fsync = setup.config.metadata_fsync;
        let failed = |error| dir.explain_store_error(error);
        match step {
            Step::Log(level, text) => log::log!(level, "{text}"),
            Step::SaveKey => {
                let path = self.path(plan::NODE_KEY);
                let saved = disk::replace_file(&path, self.key.to_text().as_bytes());
                saved.map_err(startup_error(&path))?;
            }
            Step::Salvage { has_other_copies } => {
                if let Some(db) = self.db.take() {
                    db.close_damaged();
                }
                let options =
                    SalvageOptions { now, delays: self.deletion_delays(), has_other_copies };
                let result = salvage::replace_database(dir, options)?;
                match &result {
                    Ok(report) => {
                        let kept = self.path(&salvage::name_kept_file(options));
                        self.salvaged =
                            Some(start::describe_salvage(report, &kept.display().to_string()));
                    }
                    Err(reason) => drop(dir.salvage_failure.set(reason.clone())),
                }
                found.salvage = Some(result);
            }
            Step::RemoveRow { key } => self.db().remove_meta(key).map_err(failed)?,
            Step::OpenDatabase => found.database = Some(self.open_and_replay()?),
            Step::WriteRow { key, value } => self.db().set_meta(key, &value).map_err(failed)?,
            Step::AdvanceBoot { past, has_lost_rows } => {
                self.db().advance_boot_past(past, has_lost_rows).map_err(failed)?;
            }
            Step::OpenBlocks { used_before } => {
                self.files = Some(dir.data.lock().open_blocks(setup, used_before)?);
            }
            Step::RewriteBlocks { may_stash } => {
                let blocks = std::mem::take(&mut self.journaled_blocks);
                let kept = match self.files().rewrite_blocks(&blocks) {
                    // The node tries again at once, and logs the cause.
                    Err(_) if may_stash => self.db().stash_blocks(&blocks).map_err(Into::into),
                    written => written,
                };
                kept.map_err(|error| {
                    StartupError::explained(messages::unwritable_journaled_blocks(
                        &error.to_string(),
                    ))
                })?;
                log::info!("recovered {} blocks from the journal", blocks.len());
            }
            Step::SearchBlocks => {
                let rows = self.db().snapshot().map_err(failed)?;
                found.has_missing_blocks = Some(start::has_missing_blocks(&rows, self.files())?);
            }
            Step::EndJournal => journal::finish_replay(self.db(), meta)?,
            Step::SetJournalAside => journal::set_aside(meta)?,
            Step::RemoveJournal => journal::remove(meta)?,
            Step::Compact => {
                let path = self.path(plan::DATABASE);
                let len = measure_allocated(&path).map_err(startup_error(&path))?;
                let (space, _) = disk::read_space(meta).map_err(startup_error(&path))?;
                let overwrite = system::find_overwrite(meta).map_err(startup_error(&path))?;
                self.db()
                    .compact(len, space.available, overwrite, |bytes| dir.ballast.probe_room(bytes))
                    .map_err(|error| explain_open_error(dir, error))?;
            }
            Step::TakeSnapshot(name) => {
                self.snapshots().take_snapshot(self.db(), &name, 0).map_err(|error| {
                    StartupError::explained(messages::no_upgrade_snapshot(&error.to_string()))
                })?;
            }
            Step::Migrate(snapshot) => self.db().migrate(snapshot).map_err(|error| {
                StartupError::explained(messages::migration_interrupted(&error.to_string()))
            })?,
            Step::SaveOwner(owner) => dir.data.lock().save_owner(setup, owner)?,
            Step::SaveLayout(bytes) => {
                let state = self.state_files();
                let file = StateFile::Layout;
                state.save(file, &bytes).map_err(startup_error(&state.path(file)))?;
            }
            Step::BeginJournal => {
                found.has_begun_journal = match journal::begin(self.db(), dir, JOURNAL_BYTES, fsync)
                {
                    Err(StartupError::NoSpace { .. }) => Some(false),
                    begun => begun.map(|()| Some(true))?,
                };
            }
            Step::BeginEmptyJournal => journal::begin(self.db(), dir, 0, fsync)?,
        }
        Ok(())
    }

    fn open_and_replay(&mut self) -> Result<DatabaseFacts, StartupError> {
        let opened = self.open_database()?;
        // Stored first, so that a salvage closes it with care.
        let db = &*self.db.insert(opened);
        let path = self.dir.meta.join(plan::JOURNAL);
        let name = path.display().to_string();
        let read = || {
            if_found(fs::read(&path)).map_err(|error| start::explain_journal_error(&name, &error))
        };
        let (journal, blocks) = start::replay_journal(db, &name, read, &system::read_boot_id())?;
        let rows = db.snapshot().and_then(|rows| RowFacts::read(&rows));
        let facts = DatabaseFacts {
            boot: db.boot_count(),
            format: db.format(),
            journal,
            has_journaled_blocks: !blocks.is_empty(),
            rows: rows.map_err(|error| self.dir.explain_store_error(error))?,
        };
        self.journaled_blocks = blocks;
        Ok(facts)
    }

    fn deletion_delays(&self) -> DeletionDelays {
        let config = &self.setup.config;
        DeletionDelays { block: config.block_delay, tombstone: config.tombstone_delay }
    }

    fn open_database(&self) -> Result<Db, StartupError> {
        let path = self.path(plan::DATABASE);
        let file = open_private_file(&path).map_err(startup_error(&path))?;
        let backend =
            DatabaseFile::new(file, Arc::clone(&self.dir.misses), Arc::clone(&self.dir.ballast));
        let backend = backend.map_err(|error| self.dir.database_error(error))?;
        Db::open(backend, self.cache_bytes, self.deletion_delays())
            .map_err(|error| explain_open_error(self.dir, error))
    }
}

fn explain_open_error(dir: &StoreDir, error: OpenError) -> StartupError {
    match error {
        OpenError::Damaged(reason) => StartupError::DamagedDatabase { reason },
        // A node has run in this directory, so the file is not that of another program.
        OpenError::Foreign(reason) if is_present(&dir.meta.join(plan::OWNER_FILE)) == Ok(true) => {
            StartupError::DamagedDatabase { reason }
        }
        // The texts of these errors say what to do. A restore would not help.
        OpenError::Foreign(_) | OpenError::Newer { .. } | OpenError::Busy | OpenError::Disk(_) => {
            StartupError::explained(error)
        }
    }
}
