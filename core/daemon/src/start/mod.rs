//! The start of a node: [`plan_start`] turns facts about its disks into steps, or into a refusal.
//!
//! The daemons and the simulator only gather the facts and perform the steps. A crash may come
//! between any two steps, so their order matters: a loss is in the database before its evidence,
//! the journal or a marker, goes away.

mod ban;
pub mod dirs;
mod facts;
pub mod mounts;
mod salvage;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub use ban::check_lost_ban;
pub use facts::{
    DataDirFacts, DatabaseFacts, Facts, Findings, JournalState, Purpose, RowFacts,
    explain_journal_error, has_dirs_of, has_missing_blocks, is_successor, replay_journal,
};
use log::Level;
use mews_base::{id::DatabaseId, time::Timestamp};
use mews_cluster::node::{SavedState, layouts};
use mews_domain::loss::{self, founding_rows};
use mews_store::{
    DATABASE_ID_KEY, ROWS_LOST, SYNCED_LAYOUT_KEY,
    block::presence::{CHECK_KEY, CheckRow},
    redb::Format,
    table,
};
pub use salvage::describe_salvage;

use crate::{messages, owner::DataDirOwner, plan, startup::StartupError};

/// One action of a start. Each change is durable before the next step. A step that fails ends the
/// start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Log(Level, String),
    /// Writes the key of [`Facts::node`].
    SaveKey,
    /// Closes the database if it is open, and replaces it by its
    /// [salvage](mews_store::redb::salvage). Keeps the damaged file and the journal. Removes
    /// [`plan::SALVAGE_MARKER`], and sets [`Findings::salvage`], also if it fails.
    Salvage {
        has_other_copies: bool,
    },
    /// Opens or creates the database, and [replays](replay_journal) its journal. Sets
    /// [`Findings::database`].
    OpenDatabase,
    /// Writes a row of [`Table::Meta`](mews_store::Table::Meta).
    WriteRow {
        key: &'static [u8],
        value: Vec<u8>,
    },
    /// Removes such a row.
    RemoveRow {
        key: &'static [u8],
    },
    /// [`Db::advance_boot_past`](mews_store::redb::Db::advance_boot_past).
    AdvanceBoot {
        past: u64,
        has_lost_rows: bool,
    },
    /// Opens the block store. See
    /// [`BlockStoreOptions`](mews_store::block::files::BlockStoreOptions).
    OpenBlocks {
        used_before: bool,
    },
    /// Writes the blocks of the journal to their files. If no directory takes them, it `may_stash`
    /// them in the database.
    RewriteBlocks {
        may_stash: bool,
    },
    /// Sets [`Findings::has_missing_blocks`], by [`has_missing_blocks`].
    SearchBlocks,
    /// Makes the replay durable. From then on, the database needs no journal.
    EndJournal,
    /// Renames the journal to [`plan::FOREIGN_JOURNAL`].
    SetJournalAside,
    RemoveJournal,
    /// Returns the space of deleted rows to the disk, if that is quick.
    Compact,
    /// Takes the snapshot with this name, which the earlier release can restore.
    TakeSnapshot(String),
    /// Converts the database. Its snapshot is of this time.
    Migrate(Timestamp),
    /// Writes the owner file of each directory.
    SaveOwner(DataDirOwner),
    /// Writes the layout file.
    SaveLayout(Vec<u8>),
    /// Creates a journal, and commits through it from now on. Sets [`Findings::has_begun_journal`].
    BeginJournal,
    /// The same with a journal that has no room for records. Each commit is a checkpoint then.
    BeginEmptyJournal,
}

/// The steps of a start, as far as the facts determine them.
#[derive(Clone, Debug)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// What follows the steps: the state with which the node begins, unless the plan stops before.
    pub end: Result<SavedState, Stop>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The rest depends on what the last step finds.
    NeedsFinding,
    Refusal(StartupError),
}

impl From<StartupError> for Stop {
    fn from(error: StartupError) -> Self {
        Self::Refusal(error)
    }
}

/// Decides whether and how a node starts. With a further finding, the plan begins with the same
/// steps, and continues.
pub fn plan_start(facts: &Facts, found: &Findings) -> Plan {
    let mut planner = Planner { facts, found, steps: Vec::new() };
    let end = match facts.purpose {
        Purpose::Serve | Purpose::Quickstart { .. } => planner.plan_serving(),
        Purpose::Restore => planner.plan_restore(),
        Purpose::Salvage => planner.plan_salvage_command().map(|()| SavedState::default()),
    };
    Plan { steps: planner.steps, end }
}

/// Lets `perform` take each step of [`plan_start`] once. Returns the state with which the node
/// begins.
///
/// If a step fails with [`StartupError::DamagedDatabase`] and other nodes have copies, the start
/// begins again with a salvage.
pub fn run_start(
    facts: &Facts,
    mut perform: impl FnMut(Step, &mut Findings) -> Result<(), StartupError>,
) -> Result<SavedState, StartupError> {
    match run_plan(facts, &mut perform) {
        Err(StartupError::DamagedDatabase { reason }) if facts.may_salvage() => {
            let text =
                format!("a part of the metadata database is unreadable. Check the disk: {reason}");
            perform(Step::Log(Level::Error, text), &mut Findings::default())?;
            run_plan(&Facts { is_salvage_due: true, ..facts.clone() }, &mut perform)
        }
        result => result,
    }
}

fn run_plan(
    facts: &Facts,
    perform: &mut dyn FnMut(Step, &mut Findings) -> Result<(), StartupError>,
) -> Result<SavedState, StartupError> {
    let mut found = Findings::default();
    let mut done = 0;
    loop {
        let Plan { steps, end } = plan_start(facts, &found);
        let count = steps.len();
        steps.into_iter().skip(done).try_for_each(|step| perform(step, &mut found))?;
        match end {
            Ok(saved) => return Ok(saved),
            Err(Stop::Refusal(error)) => return Err(error),
            Err(Stop::NeedsFinding) => assert!(count > done, "a step has not set its finding"),
        }
        done = count;
    }
}

struct Planner<'a> {
    facts: &'a Facts,
    found: &'a Findings,
    steps: Vec<Step>,
}

impl Planner<'_> {
    fn plan_serving(&mut self) -> Result<SavedState, Stop> {
        let facts = self.facts;
        // Before any write, which could end up in the mount point of an unmounted disk.
        self.check_database_exists()?;
        if !facts.has_key {
            self.steps.push(Step::SaveKey);
        }
        self.salvage_if_due()?;
        let (db, id) = self.recover_database()?;
        self.steps.push(Step::Compact);
        self.check_owners(id)?;
        if facts.adopt_data {
            self.log(Level::Warn, messages::ADOPT_ONCE);
        }
        let founding = self.check_founding(&db.rows)?;
        if db.format < Format::CURRENT {
            // After the replay, so that the snapshot has every acknowledged write.
            let name = plan::upgrade_snapshot_name(facts.now);
            self.log(Level::Info, "upgrading: taking a snapshot of the metadata database");
            self.steps.push(Step::TakeSnapshot(name.clone()));
            self.log(Level::Info, messages::migration_begins(db.format, &name));
            self.steps.push(Step::Migrate(facts.now));
        }
        if !db.has_journaled_blocks {
            self.steps.push(Step::OpenBlocks { used_before: self.needs_markers(&db.rows) });
            self.check_data_dirs(&db.rows)?;
        }
        let owner = DataDirOwner { node: facts.node, start_count: db.boot, database: Some(id) };
        self.steps.push(Step::SaveOwner(owner));
        let saved = match founding {
            Some(capacity) => self.found_cluster(&db, capacity),
            None => self.describe_saved(&db.rows),
        };
        // Delete the old journal first: a full disk may not hold two.
        self.steps.extend([Step::RemoveJournal, Step::BeginJournal]);
        if !self.found.has_begun_journal.ok_or(Stop::NeedsFinding)? {
            // That is slow, but deletions work.
            self.steps.push(Step::BeginEmptyJournal);
        }
        Ok(saved)
    }

    /// Adds the changes in the journal to a database that was not closed cleanly, before it is set
    /// aside.
    fn plan_restore(&mut self) -> Result<SavedState, Stop> {
        if self.facts.has_database && self.facts.has_journal {
            self.recover_database()?;
            self.steps.push(Step::RemoveJournal);
        }
        Ok(SavedState::default())
    }

    fn log(&mut self, level: Level, text: impl Into<String>) {
        self.steps.push(Step::Log(level, text.into()));
    }

    /// Records a loss, which the status shows until the operator confirms it.
    fn record_loss(&mut self, cause: &str) {
        let value = table::encode(&loss::Loss::new(self.facts.now, cause));
        self.steps.push(Step::WriteRow { key: loss::LOSS_KEY, value });
    }

    fn count_copies(&self) -> u16 {
        layouts::count_copies_of(self.facts.node, self.facts.layout.as_deref())
    }

    /// Whether a directory without its marker may be an unmounted disk. A storage node without
    /// blocks would soon fill the mount point.
    fn needs_markers(&self, rows: &RowFacts) -> bool {
        let has_lost_marker = |dir: &DataDirFacts| {
            dir.lacks_marker && !dir.is_read_only && rows.data_dirs.contains(&dir.real_path)
        };
        rows.has_block_counts
            || (self.facts.data_dirs.iter().any(has_lost_marker) && self.count_copies() > 0)
    }

    /// The owner files that name this node.
    fn list_own_owners(&self) -> impl Iterator<Item = DataDirOwner> {
        let data = self.facts.data_dirs.iter().filter_map(|dir| dir.owner);
        self.facts.meta_owner.into_iter().chain(data).filter(|owner| owner.node == self.facts.node)
    }

    /// Whether a data directory has missed a start: it was away, or an older copy was put back.
    fn has_older_data_dir(&self, last_start: u64) -> bool {
        let writable = self.facts.data_dirs.iter().filter(|dir| !dir.is_read_only);
        writable.filter_map(|dir| dir.owner).any(|owner| owner.start_count < last_start)
    }

    /// A data directory with blocks, if the database is missing. An empty database would count none
    /// of them.
    fn find_dir_without_database(&self) -> Option<&DataDirFacts> {
        self.facts.data_dirs.iter().find(|dir| dir.has_blocks && !self.facts.has_database)
    }

    fn has_dirs_of_predecessor(&self) -> bool {
        let Facts { predecessor, node, data_dirs, .. } = self.facts;
        predecessor.is_some_and(|former| has_dirs_of(former, *node, data_dirs))
    }

    fn check_database_exists(&mut self) -> Result<(), StartupError> {
        let facts = self.facts;
        let Some(dir) = self.find_dir_without_database() else { return Ok(()) };
        if facts.adopt_data {
            self.log(Level::Warn, messages::blocks_adopted(&facts.snapshots));
            return Ok(());
        }
        if self.has_dirs_of_predecessor() {
            self.log(Level::Info, messages::BLOCKS_INHERITED);
            return Ok(());
        }
        // A join has already created the key of the new node.
        let owner = dir.owner.map(|owner| owner.node);
        Err(StartupError::NoDatabase {
            meta: facts.meta_dir.clone(),
            data: dir.path.clone(),
            former: owner.filter(|owner| !facts.has_key || *owner != facts.node),
        })
    }

    /// Opens the database, and adds the changes that only the journal has. Returns the database as
    /// it is then.
    fn recover_database(&mut self) -> Result<(DatabaseFacts, DatabaseId), Stop> {
        let facts = self.facts;
        self.steps.push(Step::OpenDatabase);
        let mut db = self.found.database.clone().ok_or(Stop::NeedsFinding)?;
        let last = self.list_own_owners().max_by_key(|owner| owner.start_count);
        // A database of format 1 has no ID, and takes the one in the directories, which were
        // written later.
        let known = last.and_then(|owner| owner.database).filter(|_| db.boot > 1);
        let id = db.rows.id.or(known).unwrap_or(facts.fresh_database);
        // Before anything else can end this start: the next one would not notice that changes are
        // missing.
        self.mark_missing_changes(&mut db, last.map_or(0, |owner| owner.start_count))?;
        if db.rows.id.is_none() {
            self.steps.push(Step::WriteRow { key: DATABASE_ID_KEY, value: id.0.to_vec() });
        }
        if db.has_journaled_blocks {
            // The journal must not end if its blocks went to a wrong disk, or to a mount point.
            self.check_owners(id)?;
            // A restore sets this database aside, so the blocks must stay in the journal instead.
            let may_stash = self.count_copies() > 1 && facts.purpose != Purpose::Restore;
            self.steps.extend([
                Step::OpenBlocks { used_before: true },
                Step::RewriteBlocks { may_stash },
            ]);
            // After a refusal, the operator may bring back the old directory, which needs these
            // blocks, too.
            self.check_data_dirs(&db.rows)?;
        }
        self.steps.push(Step::EndJournal);
        if facts.has_journal && matches!(db.journal, JournalState::Incomplete | JournalState::Newer)
        {
            self.steps.push(Step::SetJournalAside);
        }
        Ok((db, id))
    }

    /// If the database lacks changes, it remembers that until this node has fetched them.
    fn mark_missing_changes(
        &mut self,
        db: &mut DatabaseFacts,
        last_start: u64,
    ) -> Result<(), StartupError> {
        let facts = self.facts;
        let is_alone = layouts::is_only_member(facts.node, facts.layout.as_deref());
        let is_restored = db.boot <= last_start || db.rows.is_copy;
        if db.rows.has_block_counts && (is_restored || self.has_older_data_dir(last_start)) {
            let value = table::encode(&CheckRow::unchecked());
            self.steps.push(Step::WriteRow { key: CHECK_KEY, value });
        }
        let cause = match db.journal {
            _ if db.rows.salvage.is_some() => salvage::describe_lost_rows(is_alone),
            _ if is_restored && db.boot == 1 => messages::new_database(is_alone),
            _ if is_restored => messages::older_database(is_alone),
            JournalState::Unsynced => messages::unsynced_lost(is_alone),
            JournalState::Incomplete => messages::journal_lost(is_alone),
            JournalState::Newer => {
                let path = format!("{}/{}", facts.meta_dir, plan::JOURNAL);
                let reason = "a later version of Mews has written it";
                return Err(StartupError::explained(messages::unusable_journal(&path, reason)));
            }
            JournalState::Ended | JournalState::Complete => return Ok(()),
        };
        if db.rows.is_copy && db.journal == JournalState::Ended && facts.has_journal {
            // It has the only copy of the latest changes of the database that was replaced.
            self.steps.push(Step::SetJournalAside);
        }
        // Without a layout, quickstart explains what follows.
        if facts.layout.is_some() || facts.purpose == Purpose::Serve {
            self.log(Level::Warn, cause);
        }
        if let Some((loss, row)) = &db.rows.salvage {
            self.record_salvage(*loss, row, &db.rows);
        }
        // With other members, the recovery finds out whether something is lost.
        if is_alone && db.rows.salvage.is_some() {
            self.record_loss(cause);
        } else if is_alone {
            self.record_loss(&messages::loss_with_orphans(cause));
        } else {
            db.rows.synced_version = ROWS_LOST;
            db.rows.has_lost_rows = true;
        }
        self.steps.push(Step::AdvanceBoot { past: last_start, has_lost_rows: !is_alone });
        db.boot = db.boot.max(last_start.saturating_add(1));
        Ok(())
    }

    /// Refuses a data directory of another node or database.
    fn check_owners(&self, database: DatabaseId) -> Result<(), StartupError> {
        let Facts { node, adopt_data, data_dirs, .. } = self.facts;
        if *adopt_data || self.has_dirs_of_predecessor() {
            return Ok(());
        }
        let owners = data_dirs.iter().filter_map(|dir| Some((dir, dir.owner?)));
        let (own, others): (Vec<_>, Vec<_>) =
            owners.partition(|(_, owner)| owner.database == Some(database));
        // `--adopt-data` overrides all refusals, so the one that can cost blocks comes first.
        others.iter().try_for_each(|(dir, owner)| owner.check(&dir.path, *node, database))?;
        match own.iter().find(|(_, owner)| owner.node != *node) {
            Some((dir, owner)) => {
                Err(StartupError::OtherKey { dir: dir.path.clone(), former_owner: owner.node })
            }
            None => Ok(()),
        }
    }

    /// Refuses a start without a data directory of the last one, if blocks are missing that no
    /// other node has. A directory that was emptied or has moved passes.
    fn check_data_dirs(&mut self, rows: &RowFacts) -> Result<(), Stop> {
        let facts = self.facts;
        let paths: BTreeSet<String> =
            facts.data_dirs.iter().map(|dir| dir.real_path.clone()).collect();
        if rows.data_dirs == paths {
            return Ok(());
        }
        let removed = rows.data_dirs.difference(&paths).cloned().collect::<Vec<_>>().join(", ");
        if !removed.is_empty() && layouts::has_one_copy(facts.layout.as_deref()) {
            self.log(Level::Info, messages::searching_blocks(&removed));
            self.steps.push(Step::SearchBlocks);
            if self.found.has_missing_blocks.ok_or(Stop::NeedsFinding)? {
                if !facts.adopt_data {
                    return Err(
                        StartupError::explained(messages::data_dir_missing(&removed)).into()
                    );
                }
                self.record_loss(&messages::data_dir_given_up(&removed));
            }
        }
        self.steps.push(Step::WriteRow { key: facts::DATA_DIRS_KEY, value: table::encode(&paths) });
        Ok(())
    }

    fn list_ban_marks(&self, rows: &RowFacts) -> Vec<Vec<u8>> {
        let in_dirs = self.facts.data_dirs.iter().filter_map(|dir| dir.ban_mark.clone());
        in_dirs.chain(rows.ban_mark.clone()).collect()
    }

    fn describe_saved(&self, rows: &RowFacts) -> SavedState {
        SavedState {
            layout: self.facts.layout.clone(),
            peers: self.facts.peers.clone(),
            keyring: None,
            ban_marks: self.list_ban_marks(rows),
            synced_version: rows.synced_version,
            has_lost_rows: rows.has_lost_rows,
            has_blocks: rows.has_block_counts,
        }
    }

    /// The capacity of this node if it is to found a cluster. That would separate it for good from
    /// a cluster that it has been in. A restored database does not tell whether it has, so the
    /// operator decides.
    fn check_founding(&self, rows: &RowFacts) -> Result<Option<u64>, StartupError> {
        let facts = self.facts;
        let (Purpose::Quickstart { capacity }, None) = (facts.purpose, &facts.layout) else {
            return Ok(None);
        };
        let path = format!("{}/{}", facts.meta_dir, plan::LAYOUT_FILE);
        if !layouts::may_create_cluster(&self.describe_saved(rows)) {
            return Err(StartupError::NoLayout { path });
        }
        if rows.has_lost_rows && !facts.adopt_data {
            return Err(StartupError::RestoredWithoutLayout { path });
        }
        Ok(Some(capacity))
    }

    /// Founds a cluster of this node alone. The rows of the database become those of the cluster.
    fn found_cluster(&mut self, db: &DatabaseFacts, capacity: u64) -> SavedState {
        let facts = self.facts;
        let cause = if self.find_dir_without_database().is_some() {
            Some(messages::new_database(true))
        } else {
            db.rows.has_lost_rows.then_some(messages::CLUSTER_FROM_RESTORED_DATABASE)
        };
        if let Some(cause) = cause {
            self.log(Level::Warn, cause);
            self.record_loss(&messages::loss_with_orphans(cause));
        }
        if db.boot == 1 {
            self.steps.extend(founding_rows().map(|(key, value)| Step::WriteRow { key, value }));
        } else if db.rows.has_lost_rows {
            // No other node has the missing rows.
            let value = 1_u64.to_be_bytes().to_vec();
            self.steps.push(Step::WriteRow { key: SYNCED_LAYOUT_KEY, value });
        }
        let role = layouts::default_role(capacity);
        let layout = layouts::encode_first_layout(facts.node, role, facts.fresh_cluster);
        self.steps.push(Step::SaveLayout(layout.clone()));
        let has_blocks = db.rows.has_block_counts;
        let ban_marks = self.list_ban_marks(&db.rows);
        SavedState {
            layout: Some(layout),
            ban_marks,
            synced_version: 1,
            has_blocks,
            ..SavedState::default()
        }
    }
}
