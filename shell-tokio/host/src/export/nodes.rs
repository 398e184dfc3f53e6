//! Opens the directories of stopped nodes, or the snapshots of running ones. Every file is opened
//! for reading only.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use bytes::Bytes;
use mews_core::{
    block::{
        Payload,
        dirs::list_possible_files,
        encoding::{BLOCK_MAX, decode_block},
    },
    daemon::{
        export::{
            args::ExportArgs,
            coverage::SourceFacts,
            moment::{choose_snapshot, find_deadline},
            rows::Replica,
        },
        identity::{self, NodeKey},
        owner::DataDirOwner,
        plan,
        setup::Setup,
        snapshots::DAILY_DIR,
        start::replay_journal,
    },
    id::Hash,
    placement::lineage::Lineage,
    store::redb::Db,
    text,
    time::Timestamp,
    trust::KeyringFile,
    view::EncryptionKey,
};

use crate::db::snapshot_reader::open_unchanged;
use crate::{
    clock::read_wall_clock,
    db::snapshots::Snapshots,
    disk::{if_found, open_read_only, parent_dir},
    start::store_dir::startup_error,
    system,
};

/// redb's page cache for each database. Scans read each page once.
const CACHE_BYTES: usize = 8 << 20;

/// The open sources of an export.
#[derive(Default)]
pub(super) struct StoppedNodes {
    /// One for each of `replicas`.
    facts: Vec<SourceFacts>,
    pub(super) replicas: Vec<Replica>,
    pub(super) keys: Vec<EncryptionKey>,
    /// Sources and parts of them that cannot be used. Others may make up for them.
    unusable: Vec<String>,
    pub(super) data_dirs: Vec<String>,
    /// Blocks from journals and databases, whose files may be missing. The size of a journal bounds
    /// them.
    unfiled_blocks: BTreeMap<Hash, Payload>,
    /// Keep daemons out until the export has ended.
    locks: Vec<File>,
}

fn read_if_found(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let Some(mut file) = if_found(open_read_only(path))? else { return Ok(None) };
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

/// `None` if the file does not exist.
fn parse_file<T>(path: &Path, parse: impl Fn(&[u8]) -> Option<T>) -> Result<Option<T>, String> {
    let bytes = read_if_found(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let invalid = || format!("{}: the file is damaged, or has another format", path.display());
    bytes.map(|bytes| parse(&bytes).ok_or_else(invalid)).transpose()
}

fn parse_keys(bytes: &[u8]) -> Option<Vec<EncryptionKey>> {
    identity::parse_encryption_keys(&text::decode(bytes).ok()?)
}

/// Refuses a target inside of `source`, also through symbolic links, and also if it does not exist
/// yet.
fn check_target_outside(target: &Path, source: &Path) -> Result<(), String> {
    let absolute =
        std::path::absolute(target).map_err(|error| format!("{}: {error}", target.display()))?;
    let existing = absolute.ancestors().find_map(|path| fs::canonicalize(path).ok());
    // A source that cannot be resolved is reported when it is opened.
    match existing.zip(fs::canonicalize(source).ok()) {
        Some((existing, real)) if existing.starts_with(&real) => Err(format!(
            "{} is inside the source {}; choose a folder elsewhere",
            target.display(),
            source.display()
        )),
        Some(_) | None => Ok(()),
    }
}

/// The files of one database.
struct DatabasePaths {
    file: PathBuf,
    /// The directory with the node's ID, layout and keys. For a snapshot, it is the one above the
    /// snapshots.
    home: PathBuf,
    /// Whether the name of its folder is that of a snapshot: the time in it.
    snapshot_time: Option<Timestamp>,
    is_chosen_by_time: bool,
}

impl DatabasePaths {
    /// `given` is a metadata directory, the folder of a snapshot, or a database file.
    fn find(given: &Path) -> Self {
        // An error shows when the database is opened.
        let given = fs::canonicalize(given).unwrap_or_else(|_| given.to_owned());
        let is_file = fs::metadata(&given).is_ok_and(|found| found.is_file());
        let file = if is_file { given } else { given.join(plan::DATABASE) };
        let dir = parent_dir(&file);
        let snapshot_time =
            dir.file_name().and_then(|name| plan::find_snapshot_time(name.to_str()?));
        let above = parent_dir(dir);
        let is_in_node = above.ends_with(plan::SNAPSHOTS_DIR) || above.ends_with(DAILY_DIR);
        let home = if is_in_node && snapshot_time.is_some() { parent_dir(above) } else { dir };
        Self { home: home.to_owned(), snapshot_time, file, is_chosen_by_time: false }
    }

    /// The last snapshot of a node from before `time`. Layout and keys are the present ones,
    /// wherever the snapshot is.
    fn find_by_time(setup: &Setup, time: Timestamp) -> Result<(String, Self), String> {
        let folder = choose_snapshot(Snapshots::new(setup).list_with_times(), time)?;
        let home = PathBuf::from(&setup.metadata_dir);
        let paths = Self { home, is_chosen_by_time: true, ..Self::find(&folder) };
        Ok((folder.display().to_string(), paths))
    }
}

impl StoppedNodes {
    /// `setups` are the configurations that `args` names. Fails if no database can be used, or if a
    /// daemon runs and not all of them are snapshots.
    pub(super) fn open(args: &ExportArgs, setups: &[Setup]) -> Result<Self, String> {
        let mut nodes = Self { data_dirs: args.data.clone(), ..Self::default() };
        let mut metadata = args.metadata.clone();
        for dir in &args.dir {
            metadata.push(format!("{dir}/{}", plan::META_DIR));
            nodes.data_dirs.push(format!("{dir}/{}", plan::DATA_DIR));
        }
        for setup in setups {
            metadata.push(setup.metadata_dir.clone());
            nodes.data_dirs.extend(setup.data_dirs.iter().map(|dir| dir.path.clone()));
            nodes.keys.extend_from_slice(&setup.config.encryption_keys);
        }
        for path in &args.encryption_key_file {
            let keys = parse_file(Path::new(path), parse_keys)?;
            nodes.keys.extend(keys.ok_or_else(|| format!("{path} does not exist"))?);
        }
        for source in args.dir.iter().chain(&metadata).chain(&nodes.data_dirs) {
            check_target_outside(Path::new(&args.target), Path::new(source))?;
        }
        let mut databases = Vec::new();
        if let Some(time) = args.at.map(|at| find_deadline(at, read_wall_clock())) {
            for setup in setups {
                match DatabasePaths::find_by_time(setup, time) {
                    Ok(found) => databases.push(found),
                    Err(reason) => nodes.unusable.push(format!("{}: {reason}", setup.metadata_dir)),
                }
            }
        } else {
            let find = |given: &String| (given.clone(), DatabasePaths::find(Path::new(given)));
            databases.extend(metadata.iter().map(find));
        }
        // No daemon changes a snapshot, or the contents of a block's file.
        let needs_locks = databases.iter().any(|(_, paths)| paths.snapshot_time.is_none());
        for dir in nodes.data_dirs.clone() {
            if needs_locks {
                nodes.lock_dir(Path::new(&dir), plan::DATA_LOCK)?;
            }
            if let Err(error) = fs::metadata(Path::new(&dir).join("blocks")) {
                nodes.unusable.push(format!("{dir}: cannot read its blocks: {error}"));
            }
        }
        for (given, paths) in databases {
            if mews_local::may_exist(paths.home.join(plan::OWNER_FILE)) {
                check_target_outside(Path::new(&args.target), &paths.home)?;
            }
            if needs_locks {
                nodes.lock_dir(parent_dir(&paths.file), plan::LOCK_FILE)?;
            }
            if let Err(reason) = nodes.add_database(&given, &paths) {
                nodes.unusable.push(format!("{given}: {reason}"));
            }
        }
        if nodes.replicas.is_empty() {
            let reasons = nodes.unusable.join("\n  ");
            if args.at.is_some() {
                return Err(format!("no snapshot can be read\n  {reasons}"));
            }
            return Err(format!(
                "no database can be read; name a snapshot with --metadata, or another node\n  \
                 {reasons}"
            ));
        }
        Ok(nodes)
    }

    /// Takes a shared lock, which needs no write access.
    fn lock_dir(&mut self, dir: &Path, name: &str) -> Result<(), String> {
        let locked = open_read_only(&dir.join(name)).and_then(|file| {
            file.try_lock_shared()?;
            Ok(file)
        });
        match if_found(locked) {
            Ok(file) => self.locks.extend(file),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Err(format!(
                    "a running daemon uses {}; read a snapshot with --at, stop it first, or copy \
                     its objects with `mews backup`",
                    dir.display()
                ));
            }
            Err(error) => self
                .unusable
                .push(format!("{}: cannot check whether a daemon uses it: {error}", dir.display())),
        }
        Ok(())
    }

    /// A small file of a node. The export goes on without one that is damaged.
    fn read_optional<T>(&mut self, path: &Path, parse: impl Fn(&[u8]) -> Option<T>) -> Option<T> {
        parse_file(path, parse).unwrap_or_else(|reason| {
            self.unusable.push(reason);
            None
        })
    }

    fn add_database(&mut self, given: &str, paths: &DatabasePaths) -> Result<(), String> {
        let DatabasePaths { file, home, snapshot_time, is_chosen_by_time } = paths;
        let keys = self.read_optional(&home.join(plan::ENCRYPTION_KEY), parse_keys);
        self.keys.extend(keys.into_iter().flatten());
        let keyring =
            self.read_optional(&home.join(plan::KEYRING_FILE), |it| KeyringFile::decode(it).ok());
        let rotated = keyring.into_iter().flat_map(|file| file.keyring.keys.into_keys());
        self.keys.extend(rotated.map(|key| EncryptionKey::new(key.0)));
        let (db, modified) = open_database(file)?;
        let key = self.read_optional(&home.join(plan::NODE_KEY), |bytes| {
            NodeKey::from_text(&text::decode(bytes).ok()?)
        });
        let owner = self.read_optional(&home.join(plan::OWNER_FILE), |bytes| {
            DataDirOwner::parse(str::from_utf8(bytes).ok()?)
        });
        let node = key.map(|key| key.id()).or(owner.map(|owner| owner.node));
        let lineage =
            self.read_optional(&home.join(plan::LAYOUT_FILE), |it| Lineage::decode(it).ok());
        // A database far from any node is a snapshot that was copied there.
        let snapshot_time = snapshot_time.or(node.is_none().then_some(modified));
        let path = given.to_owned();
        let mut facts =
            SourceFacts { path, node, lineage, snapshot_time, ..SourceFacts::default() };
        facts.is_chosen_by_time = *is_chosen_by_time;
        if let Err(reason) = self.recover_last_writes(db, parent_dir(file), &mut facts) {
            facts.defects.push(format!("the last writes may be missing: {reason}"));
        }
        let rows = db.snapshot().map_err(|error| error.to_string())?;
        let is_outdated = owner.is_some_and(|owner| db.boot_count() <= owner.start_count);
        if let Err(error) = facts.read_rows(&rows, is_outdated) {
            facts.defects.push(error.to_string());
        }
        self.facts.push(facts);
        self.replicas.push(Replica::new(rows));
        Ok(())
    }

    /// Replays the journal in memory, and keeps the blocks that a start would write again.
    fn recover_last_writes(
        &mut self,
        db: &Db,
        dir: &Path,
        facts: &mut SourceFacts,
    ) -> Result<(), String> {
        let path = dir.join(plan::JOURNAL);
        let read = || read_if_found(&path).map_err(startup_error(&path));
        let replayed =
            replay_journal(db, &path.display().to_string(), read, &system::read_boot_id());
        let (state, blocks) = replayed.map_err(|error| error.to_string())?;
        facts.add_journal_state(state);
        let mut keep = |blocks: Vec<Payload>| {
            self.unfiled_blocks.extend(blocks.into_iter().map(|block| (block.hash(), block)));
        };
        keep(blocks);
        db.list_stashed_blocks().map(keep).map_err(|error| error.to_string())
    }

    /// The facts about each database, with the damage that was met so far.
    pub(super) fn list_facts(&self) -> Vec<SourceFacts> {
        let mut all = self.facts.clone();
        for (facts, replica) in all.iter_mut().zip(&self.replicas) {
            facts.defects.extend(replica.list_damage());
        }
        all
    }

    /// The time of the oldest database, if all are snapshots.
    pub(super) fn find_snapshot_time(&self) -> Option<Timestamp> {
        self.facts.iter().map(|facts| facts.snapshot_time).min().flatten()
    }

    pub(super) fn list_warnings(&self) -> Vec<String> {
        let facts = self.list_facts();
        self.unusable
            .iter()
            .cloned()
            .chain(facts.iter().flat_map(SourceFacts::list_warnings))
            .collect()
    }

    /// The uncompressed bytes of the first sound copy.
    pub(super) fn load_block(&self, hash: Hash) -> Result<Bytes, String> {
        let decode = |form, stored| {
            let block = decode_block(hash, form, stored, BLOCK_MAX).map_err(|it| it.to_string())?;
            Ok::<_, String>(block.stored_bytes().1.clone())
        };
        if let Some((form, stored)) = self.unfiled_blocks.get(&hash).map(Payload::stored_bytes) {
            return decode(form, stored.clone());
        }
        let mut problem = format!("block {hash} is missing");
        // Twice, because a running daemon may move the file to a disk that was searched already.
        for (form, file) in (0..2).flat_map(|_| list_possible_files(&self.data_dirs, hash)) {
            let stored = read_if_found(Path::new(&file)).map_err(|error| error.to_string());
            match stored.and_then(|found| found.map(|it| decode(form, it.into())).transpose()) {
                Ok(Some(bytes)) => return Ok(bytes),
                Ok(None) => {}
                Err(reason) => {
                    log::warn!("cannot use {file}: {reason}");
                    problem = format!("block {hash} is damaged or unreadable");
                }
            }
        }
        Err(format!("{problem}; add a data directory with a copy of it, with --data"))
    }
}

/// Also returns the time of the file's last change.
pub(super) fn open_database(path: &Path) -> Result<(&'static Db, Timestamp), String> {
    let failed = |error: io::Error| format!("cannot read {}: {error}", path.display());
    let file = open_read_only(path).map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    let age = metadata.modified().map_err(failed)?.duration_since(UNIX_EPOCH).unwrap_or_default();
    let db = open_unchanged(file, path, CACHE_BYTES)?;
    // It is never closed, because that commits once more, which panics after damage.
    Ok((Box::leak(Box::new(db)), Timestamp(0).after(age)))
}
