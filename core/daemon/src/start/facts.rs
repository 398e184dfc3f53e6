//! What a start knows about the disks: before it changes anything, and from the steps that open the
//! database.

use std::collections::BTreeSet;

use mews_base::{
    id::{ClusterId, DatabaseId, Hash, NodeId},
    time::Timestamp,
};
use mews_cluster::effect::PeerError;
use mews_store::{
    COPY_MARKER_KEY, DAMAGED_COUNT_KEY, DATABASE_ID_KEY, Snapshot, StoreError, Stored, Table,
    block::{Payload, files::BlockStore},
    journal::{self, JournalError},
    read,
    redb::{
        Db, Format, JournalReplay,
        salvage::{SalvageLoss, SalvageReport},
    },
    snapshots::SalvageRow,
    table::{self, block::BlockCountRow, names::MetaKey},
};

use crate::{messages, owner::DataDirOwner, startup::StartupError};

/// The key in [`Table::Meta`] of the paths of the data directories at the last start.
pub(super) const DATA_DIRS_KEY: &[u8] = MetaKey::DataDirs.bytes();

/// The command that opens the directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Serve,
    /// Founds a cluster of this node alone if it has none. `capacity` is that of its role, in
    /// bytes.
    Quickstart {
        capacity: u64,
    },
    /// `mewsd restore` completes the database that it is about to set aside.
    Restore,
    /// `mewsd salvage`.
    Salvage,
}

/// The directories as a start finds them.
#[derive(Clone, Debug)]
pub struct Facts {
    pub purpose: Purpose,
    /// `--adopt-data`.
    pub adopt_data: bool,
    /// The node that this one replaces, while it joins. Its data directories need no
    /// `--adopt-data`.
    pub predecessor: Option<NodeId>,
    pub now: Timestamp,
    /// The ID of the node's key, or of a new key if it has none.
    pub node: NodeId,
    pub has_key: bool,
    /// A random ID, for a database that has none.
    pub fresh_database: DatabaseId,
    /// A random ID, for a new cluster.
    pub fresh_cluster: ClusterId,
    /// The path of the metadata directory.
    pub meta_dir: String,
    /// Its owner file; `None` if that is missing or damaged.
    pub meta_owner: Option<DataDirOwner>,
    /// Whether the database's file exists and is not empty.
    pub has_database: bool,
    pub has_journal: bool,
    /// Whether the last run has left [`SALVAGE_MARKER`](crate::plan::SALVAGE_MARKER).
    pub is_salvage_due: bool,
    /// The contents of the layout file.
    pub layout: Option<Vec<u8>>,
    /// The contents of the peers file.
    pub peers: Option<Vec<u8>>,
    pub data_dirs: Vec<DataDirFacts>,
    /// The names that `mewsd restore` accepts, oldest first. Only needed without a database.
    pub snapshots: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct DataDirFacts {
    /// As configured.
    pub path: String,
    /// Absolute, and without symbolic links.
    pub real_path: String,
    /// Its owner file; `None` if that is missing or damaged.
    pub owner: Option<DataDirOwner>,
    /// The contents of [`BAN_MARK_FILE`](crate::plan::BAN_MARK_FILE).
    pub ban_mark: Option<Vec<u8>>,
    /// Only needed without a database.
    pub has_blocks: bool,
    /// See [`DirUse::Postpone`](super::dirs::DirUse::Postpone).
    pub lacks_marker: bool,
    pub is_read_only: bool,
}

impl DataDirFacts {
    /// A directory that the start leaves out.
    pub fn unknown(path: &str) -> Self {
        let real_path = path.to_owned();
        let path = path.to_owned();
        Self {
            path,
            real_path,
            owner: None,
            ban_mark: None,
            has_blocks: false,
            lacks_marker: false,
            is_read_only: false,
        }
    }
}

/// Whether the option `adopt_data_of` applies to `node`: it has directories of `former`, and none
/// of a third node.
pub fn is_successor(node: NodeId, former: NodeId, dirs: &[DataDirFacts]) -> bool {
    let owners = dirs.iter().filter_map(|dir| Some(dir.owner?.node));
    owners.filter(|owner| *owner != node).collect::<BTreeSet<_>>() == BTreeSet::from([former])
}

/// Whether `node` has directories of `former`, and no blocks of a third or unknown node. The two
/// are the same node if it has lost its database, but not its key.
pub fn has_dirs_of(former: NodeId, node: NodeId, dirs: &[DataDirFacts]) -> bool {
    let is_known = |dir: &DataDirFacts| {
        dir.owner.map_or(!dir.has_blocks, |owner| [former, node].contains(&owner.node))
    };
    dirs.iter().all(is_known) && dirs.iter().filter_map(|dir| dir.owner).any(|it| it.node == former)
}

/// The facts that only a [`Step`](super::Step) can find out. Each is set once.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// From [`Step::Salvage`](super::Step::Salvage): its report, or why it has failed.
    pub salvage: Option<Result<SalvageReport, String>>,
    /// From [`Step::OpenDatabase`](super::Step::OpenDatabase).
    pub database: Option<DatabaseFacts>,
    /// From [`Step::SearchBlocks`](super::Step::SearchBlocks).
    pub has_missing_blocks: Option<bool>,
    /// From [`Step::BeginJournal`](super::Step::BeginJournal): false if the disk is too full for
    /// that size.
    pub has_begun_journal: Option<bool>,
}

/// An open database, with the changes in its journal.
#[derive(Clone, Debug)]
pub struct DatabaseFacts {
    /// The number of times that it was opened, including this one.
    pub boot: u64,
    pub format: Format,
    pub journal: JournalState,
    /// Whether the journal has blocks whose files may be missing.
    pub has_journaled_blocks: bool,
    pub rows: RowFacts,
}

/// What the journal has added to the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalState {
    /// The database needs no journal: it was closed cleanly, or is a snapshot.
    Ended,
    /// All changes of the last run.
    Complete,
    /// The machine went down before the last changes were synced.
    Unsynced,
    /// The journal is missing, damaged or of another database.
    Incomplete,
    /// A later release has written it.
    Newer,
}

/// The rows on which a start depends.
#[derive(Clone, Debug, Default)]
pub struct RowFacts {
    /// `None` in a new database, and in format 1.
    pub id: Option<DatabaseId>,
    /// Whether it is a snapshot that no start has noticed yet.
    pub is_copy: bool,
    /// Set if that copy is from a salvage: what it has lost, and the row that records it.
    pub salvage: Option<(SalvageLoss, SalvageRow)>,
    /// Whether damaged rows are on record.
    pub has_damage_count: bool,
    pub has_block_counts: bool,
    /// See [`SavedState`](mews_cluster::node::SavedState).
    pub synced_version: u64,
    pub has_lost_rows: bool,
    /// The real paths of the data directories at the last start.
    pub data_dirs: BTreeSet<String>,
    /// An encoded [`BanMark`](mews_cluster::trust::BanMark).
    pub ban_mark: Option<Vec<u8>>,
}

impl RowFacts {
    pub fn read(rows: &dyn Snapshot) -> Result<Self, StoreError> {
        let id = rows.get(Table::Meta, DATABASE_ID_KEY)?.map(|id| {
            let id = id.require(Table::Meta)?;
            DatabaseId::from_slice(&id).ok_or_else(|| StoreError::Damaged {
                table: Table::Meta,
                reason: format!("{} bytes instead of the database's id", id.len()),
            })
        });
        // The row is only a safeguard, so a damaged one must not prevent a start.
        let data_dirs = rows.get(Table::Meta, DATA_DIRS_KEY)?;
        let data_dirs = data_dirs.and_then(|value| table::decode(Table::Meta, &value).ok());
        let salvage = match SalvageLoss::read(rows)? {
            Some(loss) => Some((loss, SalvageRow::begin(rows)?)),
            None => None,
        };
        Ok(Self {
            id: id.transpose()?,
            is_copy: rows.get(Table::Meta, COPY_MARKER_KEY)?.is_some(),
            salvage,
            has_damage_count: rows.get(Table::Meta, DAMAGED_COUNT_KEY)?.is_some(),
            has_block_counts: read::has_block_counts(rows)?,
            synced_version: read::read_synced_layout(rows)?,
            has_lost_rows: read::has_lost_rows(rows)?,
            data_dirs: data_dirs.unwrap_or_default(),
            ban_mark: rows.get(Table::Meta, MetaKey::BanMark.bytes())?.and_then(Stored::sound),
        })
    }
}

/// Applies the journal of the last run, and returns its blocks. The journal is needed until
/// [`Step::EndJournal`](super::Step::EndJournal). `read` returns the file at `path`, if it exists.
/// `boot_id` identifies the present run of the operating system.
pub fn replay_journal(
    db: &Db,
    path: &str,
    read: impl FnOnce() -> Result<Option<Vec<u8>>, StartupError>,
    boot_id: &str,
) -> Result<(JournalState, Vec<Payload>), StartupError> {
    // Another database would not help: the changes are in the journal.
    let explain = |error: StoreError| {
        StartupError::explained(messages::unusable_journal(path, &error.to_string()))
    };
    let unusable = |error| StartupError::from_store_error(error, explain);
    if db.has_journal_ended().map_err(unusable)? {
        return Ok((JournalState::Ended, Vec::new()));
    }
    let bytes = read()?;
    let remains = bytes.as_ref().map(|bytes| journal::parse_journal(bytes, boot_id));
    let remains = match remains.transpose() {
        Ok(remains) => remains,
        Err(JournalError::Newer) => return Ok((JournalState::Newer, Vec::new())),
        Err(JournalError::Damaged) => {
            log::error!("{path} is not a readable journal");
            return Ok((JournalState::Incomplete, Vec::new()));
        }
    };
    let is_torn = remains.as_ref().is_some_and(|remains| remains.may_be_truncated);
    let replayed = db.replay(remains.clone()).map_err(unusable)?;
    let blocks = remains.map(|remains| db.list_journaled_blocks(&remains)).transpose();
    let blocks = blocks.map_err(unusable)?.unwrap_or_default();
    let reason = match replayed {
        JournalReplay::Records { count, is_complete } => {
            if count > 0 {
                log::info!("recovered {count} transactions from the journal");
            }
            let complete = if is_torn { JournalState::Unsynced } else { JournalState::Complete };
            return Ok((if is_complete { complete } else { JournalState::Incomplete }, blocks));
        }
        JournalReplay::Foreign => "belongs to another state of the database",
        JournalReplay::Missing => "is missing",
    };
    log::warn!("the journal {path} {reason}");
    Ok((JournalState::Incomplete, blocks))
}

/// Why a start cannot read the journal. A bad sector in it would prevent each later start, too.
pub fn explain_journal_error(path: &str, error: &std::io::Error) -> StartupError {
    let error = StartupError::from_file_error(path, error);
    let StartupError::File { reason, .. } = &error else { return error };
    StartupError::explained(format!(
        "cannot read {path}, which has the latest changes of the metadata database: {reason}. \
         Check the disk. If the file stays unreadable, move it away: these changes are then \
         fetched from other nodes, or lost"
    ))
}

/// Whether a block in use has no file, other than those that were known to be missing.
pub fn has_missing_blocks(rows: &dyn Snapshot, files: &BlockStore) -> Result<bool, StartupError> {
    let search = || -> Result<bool, PeerError> {
        let mut counts = rows.cursor(Table::BlockCount, &[], None)?;
        while counts.advance()? {
            let count = table::decode::<BlockCountRow>(Table::BlockCount, counts.value());
            let block =
                Hash::from_slice(counts.key()).filter(|_| count.map_or(true, |row| row.refs > 0));
            if let Some(block) = block
                && files.has_files(&[block])? == [false]
                && rows.get(Table::BlockError, counts.key())?.is_none()
            {
                return Ok(true);
            }
        }
        Ok(false)
    };
    search().map_err(|error| {
        StartupError::explained(format!("cannot check the data directories: {error}"))
    })
}
