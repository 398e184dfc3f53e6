//! The daemon's directories and their contents.

use std::{
    fs::{self, File, OpenOptions},
    io::{Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use mews_core::{
    admin::auth::Tokens,
    block::{
        disk::Disk,
        files::{BlockStore, BlockStoreOptions},
    },
    daemon::{
        bounds::ResourceLimits,
        identity::{self, KeyPair, NodeKey},
        messages::{self, BoundAddresses},
        plan,
        setup::Setup,
        startup::StartupError,
    },
    id::{ClusterId, DatabaseId, NodeId},
    job::{founding_rows, variables},
    level::Level,
    node::{self, Api, Node, SavedState, StateFile, layouts},
    seed::Seed,
    service::Service,
    store::{
        StoreError,
        apply::DeletionDelays,
        key_use::{self, KeyId},
        read,
        redb::{Db, Format, OpenError},
        reserve::SpaceReserve,
    },
    time::Timestamp,
    view::EncryptionKey,
};
use rustix::fs::FlockOperation;

use crate::{
    clock::Clock,
    db::{
        file::{DatabaseFile, PageCacheMisses},
        journal::{self, ReplayOutcome},
        snapshots::{self, Snapshots},
    },
    disk::{
        self, StdDisk, ballast::adjust_ballast, if_found, state_files::StateFiles, warn_of_fuse,
    },
    start::{
        logger,
        loss::{check_data_dirs, record_loss},
        machine::{self, random_bytes},
        owner_files::{self, OwnerFiles},
    },
};

/// The daemon's directories, locked for this process.
#[derive(Debug)]
pub struct StoreDir {
    home: Option<PathBuf>,
    meta: PathBuf,
    /// Page cache misses of the database file.
    pub(crate) misses: Arc<PageCacheMisses>,
    /// The locks last as long as the files are open.
    _locks: Vec<File>,
}

/// The state and storage of a node after its directories were opened.
pub struct OpenedNode {
    pub clock: Clock,
    pub id: NodeId,
    /// The node's private key.
    pub key: NodeKey,
    /// The secret of the cluster.
    pub secret: [u8; 32],
    /// The node's state machine.
    pub node: Node,
    pub db: Arc<Db>,
    pub files: Arc<BlockStore>,
    /// The node's small files.
    pub state: StateFiles,
    /// The space that the database's file system reserves for deletes.
    pub reserve: Arc<SpaceReserve>,
    pub snapshots: Arc<Snapshots>,
}

pub(crate) fn startup_error(path: &Path) -> impl Fn(std::io::Error) -> StartupError {
    let path = path.display().to_string();
    move |error| StartupError::from_file_error(&path, &error)
}

fn write_if_changed(path: &Path, text: &str) -> Result<(), StartupError> {
    if fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    disk::replace_file(path, text.as_bytes()).map_err(startup_error(path))
}

impl StoreDir {
    /// Checks the directories, creates missing ones and locks all. Fails if they have foreign contents, or if another
    /// daemon uses them.
    pub fn open(setup: &Setup) -> Result<Self, StartupError> {
        let home = setup.quickstart_dir.as_ref().map(PathBuf::from);
        if let Some(home) = &home {
            check_home_dir(home)?;
        }
        let meta = PathBuf::from(&setup.metadata_dir);
        disk::create_dirs(&meta).map_err(startup_error(&meta))?;
        let name = setup.quickstart_dir.as_ref().unwrap_or(&setup.metadata_dir);
        if meta.join(plan::BALLAST_DIR).exists() {
            adjust_ballast(&meta);
        }
        let mut locks = vec![lock_dir(name, &meta.join(plan::LOCK_FILE))?];
        locks.extend(owner_files::lock_data_dirs(setup)?);
        Ok(Self { home, meta, misses: Arc::default(), _locks: locks })
    }

    /// Writes the credentials of a quickstart for its user, unless they exist.
    pub fn write_credentials(&self, key: &KeyPair) -> Result<(), StartupError> {
        let Some(home) = &self.home else { return Ok(()) };
        write_if_changed(&home.join(plan::CREDENTIALS), &messages::format_credentials(key))
    }

    /// Writes the address of the Admin API, or removes that of an earlier start.
    pub fn write_address(&self, bound: &BoundAddresses) -> Result<(), StartupError> {
        let path = self.meta.join(plan::ADMIN_URL);
        match bound.find_address(Api::Admin) {
            Some(admin) => write_if_changed(&path, &messages::admin_url(admin)),
            None => if_found(fs::remove_file(&path)).map(drop).map_err(startup_error(&path)),
        }
    }

    /// Opens the contents of the directories, and creates what is missing.
    pub fn open_node(
        &self,
        setup: &Setup,
        bounds: &ResourceLimits,
        bound: &BoundAddresses,
    ) -> Result<OpenedNode, StartupError> {
        // Before any write, which could end up in the mount point of an unmounted disk.
        owner_files::check_database(setup)?;
        let key = self.load_or_create_node_key()?;
        let secret = match setup.rpc_secret {
            Some(secret) => secret,
            None => self.load_or_create_rpc_secret()?,
        };
        let token_dir = self.home.as_ref().or(setup.has_api(Api::Admin).then_some(&self.meta));
        let token = match (&setup.admin_token, token_dir) {
            (None, Some(dir)) => Some(read_or_create_random(&dir.join(plan::ADMIN_TOKEN))?),
            (token, _) => token.clone(),
        };
        // `mews --dir` and the health check of a container read the token from this file.
        if let (Some(token), Some(home)) = (&setup.admin_token, &self.home) {
            write_if_changed(&home.join(plan::ADMIN_TOKEN), &format!("{token}\n"))?;
        }
        let mut db = self.open_database(bounds.cache_bytes, setup)?;
        let (id, state) = (key.id(), StateFiles { meta: self.meta.clone() });
        let (owners, is_new) = (OwnerFiles::new(id, setup), db.boot_count() == 1);
        // Before anything else can end this start: the next one would not notice that changes are missing.
        self.recover_database(&mut db, &owners, setup)?;
        self.compact(&mut db)?;
        let database = |error: StoreError| self.database_error(error);
        let known = owners.last_database().filter(|_| !is_new);
        let identity = check_ownership(&db, &owners, known, setup.adopt_data, database)?;
        let (clock, snapshots) = (Clock::start(), self.snapshots(setup));
        migrate_database(&mut db, &snapshots, clock.now().wall)?;
        let rows = db.snapshot().map_err(database)?;
        let used_before = read::has_block_counts(&rows).map_err(database)?;
        let synced = read::read_synced_layout(&rows).map_err(database)?;
        let synced = (synced, read::has_lost_rows(&rows).map_err(database)?);
        let mut config = setup.config.clone();
        config.s3_ports = bound.ports(Api::S3);
        config.web_ports = bound.ports(Api::Web);
        let used = key_use::list_used_keys(&rows).map_err(database)?;
        self.add_encryption_keys(&mut config.encryption_keys, &used)?;
        variables::restore_saved(&rows, &mut config.tuning).map_err(database)?;
        drop(rows);
        let replication = config.replication_factor;
        let files = open_files(setup, used_before)?;
        let has_single_copy = layouts::has_one_copy(state.load()?.layout.as_deref());
        check_data_dirs(&db, &files, setup, has_single_copy)?;
        warn_of_fuse(&self.meta);
        setup.data_dirs.iter().for_each(|dir| warn_of_fuse(Path::new(&dir.path)));
        owners.save(db.boot_count(), Some(identity))?;
        let reserve =
            Arc::new(SpaceReserve::new(Arc::new(working_dir_disk()), &setup.metadata_dir, None));
        let node = node::Setup {
            id,
            boot: db.boot_count(),
            level: Level::CURRENT,
            config,
            seed: Seed::new(random_bytes()?),
            hostname: machine::hostname(),
            listen_port: Some(bound.rpc.port()),
            public_address: setup.rpc_public.clone(),
            disk: None,
            bootstrap: setup.bootstrap.clone(),
            saved: load_saved_state(id, setup, &state, &db, synced)?,
        };
        let tokens = Tokens::new(token.as_deref(), setup.metrics_token.as_deref());
        let service = Service::new(tokens.metrics_need_token(setup.metrics_require_token));
        let path = state.path(StateFile::Layout).display().to_string();
        let mut node = Node::new(node, Arc::new(service), clock.now())
            .map_err(|reason| StartupError::InvalidLayout { path, reason })?;
        node.set_listen_address(messages::to_connectable(bound.rpc).to_string());
        if let Some(copies) =
            node.find_replication_mismatch().filter(|_| setup.quickstart.is_none())
        {
            log::warn!(
                "ignoring replication_factor = {}: the current layout has {copies}. To change it, run `mews layout config --replication-factor N`",
                replication
            );
        }
        let metrics = &node.view().metrics;
        logger::count_panics(Arc::clone(metrics));
        let files = Arc::new(files.with_metrics(Arc::clone(metrics)));
        db.set_block_store(Arc::clone(&files));
        let db = Arc::new(db.with_metrics(Arc::clone(metrics)));
        journal::begin(&db, &self.meta, setup.config.metadata_fsync)?;
        let snapshots = Arc::new(snapshots);
        Ok(OpenedNode { clock, id, key, secret, node, db, files, state, reserve, snapshots })
    }

    fn database_error(&self, reason: impl ToString) -> StartupError {
        let path = self.meta.join(plan::DATABASE).display().to_string();
        StartupError::Database { path, reason: reason.to_string() }
    }

    fn snapshots(&self, setup: &Setup) -> Snapshots {
        Snapshots::new(snapshots_dir(setup), self.meta.join(plan::DATABASE))
    }

    /// Replaces the database by a snapshot, or by a database that an earlier restore has kept. Keeps the current one
    /// beside it. The next start knows that an older database was restored. Creates missing directories, and returns a
    /// report. If there is no sound database of that name, nothing changes.
    pub fn restore(setup: &Setup, from: &str, now: Timestamp) -> Result<String, StartupError> {
        let (dir, database) =
            (snapshots_dir(setup), Path::new(&setup.metadata_dir).join(plan::DATABASE));
        let Some(file) = snapshots::find_database_file(from, &dir, &database) else {
            let names = snapshots::list_restorable(&dir, &database).map_err(startup_error(&dir))?;
            let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            let reason = format!(
                "unknown snapshot; available in {} and {}: {known}",
                dir.display(),
                setup.metadata_dir
            );
            return Err(StartupError::Snapshot { from: from.to_owned(), reason });
        };
        let store_dir = Self::open(setup)?;
        store_dir.recover_before_restore(setup);
        let copy = snapshots::prepare_restore(&file, &database)?;
        let aside = store_dir.meta.join(plan::database_backup_name(now));
        let kept = snapshots::replace_database(&copy, &database, &aside)?;
        let kept = kept.then(|| aside.display().to_string());
        Ok(messages::restored_message(&file.display().to_string(), kept.as_deref()))
    }

    /// Adds the changes in the journal to a database that was not closed cleanly, before it is set aside. A damaged
    /// database stays as it is.
    fn recover_before_restore(&self, setup: &Setup) {
        /// redb's page cache. A journal is small.
        const CACHE: usize = 16 << 20;
        if !self.meta.join(plan::JOURNAL).exists() || !self.meta.join(plan::DATABASE).exists() {
            return;
        }
        let replayed = || {
            let mut db = self.open_database(CACHE, setup)?;
            let owners = OwnerFiles::new(self.load_or_create_node_key()?.id(), setup);
            self.recover_database(&mut db, &owners, setup)?;
            journal::remove(&self.meta)
        };
        if let Err(error) = replayed() {
            log::warn!(
                "the replaced database lacks its latest changes, which stay in its journal: {error}"
            );
        }
    }

    fn load_or_create_node_key(&self) -> Result<NodeKey, StartupError> {
        let path = self.meta.join(plan::NODE_KEY);
        let fresh = NodeKey::from_random(random_bytes()?).to_text();
        let key = NodeKey::from_text(&read_or_create_secret(&path, &fresh)?);
        key.ok_or_else(|| StartupError::NodeKey { path: path.display().to_string() })
    }

    fn load_or_create_rpc_secret(&self) -> Result<[u8; 32], StartupError> {
        let path = self.meta.join(plan::RPC_SECRET);
        let text = read_or_create_random(&path)?;
        let secret = identity::parse_secret(&text);
        secret.ok_or_else(|| StartupError::RpcSecret { path: path.display().to_string() })
    }

    /// Adds the keys in the metadata directory: beside the option `encryption_key`, they still decrypt what they have
    /// encrypted. Quickstart creates one if it has none, but not in place of a lost one that objects need.
    fn add_encryption_keys(
        &self,
        keys: &mut Vec<EncryptionKey>,
        used: &[KeyId],
    ) -> Result<(), StartupError> {
        let list_missing = |keys: &[EncryptionKey]| {
            let missing = used.iter().filter(|id| keys.iter().all(|key| key.id() != **id));
            missing
                .map(|id| format!("{:016x}", u64::from_be_bytes(*id)))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let path = self.meta.join(plan::ENCRYPTION_KEY);
        let may_create = self.home.is_some() && keys.is_empty() && list_missing(keys).is_empty();
        if may_create || path.try_exists().map_err(startup_error(&path))? {
            let text = read_or_create_random(&path)?;
            let mut found = identity::parse_encryption_keys(&text).ok_or_else(|| {
                let reason =
                    format!("{} does not contain a key of 64 hexadecimal digits", path.display());
                StartupError::System { reason }
            })?;
            found.retain(|key| !keys.contains(key));
            keys.extend(found);
        }
        let missing = list_missing(keys);
        if !missing.is_empty() {
            log::error!("{}", messages::encryption_keys_missing(&missing));
        }
        Ok(())
    }

    /// Adds the changes that only the journal has. If others are missing, the database remembers that until this node has
    /// fetched them.
    fn recover_database(
        &self,
        db: &mut Db,
        owners: &OwnerFiles,
        setup: &Setup,
    ) -> Result<(), StartupError> {
        let failed = |error: StoreError| self.database_error(error);
        let state = StateFiles { meta: self.meta.clone() };
        let alone = layouts::is_only_member(owners.node, state.load()?.layout.as_deref());
        let last = owners.last_start();
        let is_restored = db.boot_count() <= last || db.is_restored_copy().map_err(failed)?;
        let (outcome, blocks) = journal::replay(db, &self.meta, is_restored)?;
        let missing = match (is_restored, outcome) {
            (true, _) if db.boot_count() == 1 => Some(messages::new_database(alone)),
            (true, _) => Some(messages::older_database(alone)),
            (false, ReplayOutcome::Unsynced) => Some(messages::unsynced_lost(alone)),
            (false, ReplayOutcome::Incomplete) => Some(messages::journal_lost(alone)),
            (false, ReplayOutcome::Complete) => None,
        };
        if let Some(text) = missing {
            log::warn!("{text}");
            // With other members, the recovery finds out whether something is lost.
            if alone {
                record_loss(db, text).map_err(failed)?;
            }
            db.advance_boot_past(last, !alone).map_err(failed)?;
        }
        if !blocks.is_empty() {
            // The journal must not end if its blocks went to a wrong disk, or to a mount point.
            if !setup.adopt_data {
                owners.check(db.get_or_init_id(DatabaseId(random_bytes()?)).map_err(failed)?)?;
            }
            let files = open_files(setup, true)?;
            files.rewrite_blocks(&blocks).map_err(|error| {
                StartupError::explained(messages::unwritable_journaled_blocks(&error.to_string()))
            })?;
            // After a refusal, the operator may bring back the old directory, which needs these blocks, too.
            let has_single_copy = layouts::has_one_copy(state.load()?.layout.as_deref());
            check_data_dirs(db, &files, setup, has_single_copy)?;
            log::info!("recovered {} blocks from the journal", blocks.len());
        }
        journal::finish_replay(db, &self.meta, outcome)
    }

    /// Returns the space of deleted rows to the disk, if that is quick.
    fn compact(&self, db: &mut Db) -> Result<(), StartupError> {
        let path = self.meta.join(plan::DATABASE);
        let len = fs::metadata(&path).map_err(startup_error(&path))?.len();
        let (space, _) = disk::read_space(&self.meta).map_err(startup_error(&path))?;
        db.compact(len, space.available).map_err(StartupError::explained)
    }

    fn open_database(&self, cache: usize, setup: &Setup) -> Result<Db, StartupError> {
        let path = self.meta.join(plan::DATABASE);
        let file = open_private_file(&path).map_err(startup_error(&path))?;
        let backend = DatabaseFile::new(file, Arc::clone(&self.misses));
        let backend = backend.map_err(|error| self.database_error(error))?;
        let config = &setup.config;
        let delays =
            DeletionDelays { block: config.block_delay, tombstone: config.tombstone_delay };
        Db::open(backend, cache, delays).map_err(|error| match &error {
            OpenError::Damaged(reason) => self.database_error(format!("it is damaged ({reason})")),
            // The texts of these errors say what to do. A restore would not help.
            OpenError::Foreign(_)
            | OpenError::Newer { .. }
            | OpenError::Busy
            | OpenError::Disk(_) => StartupError::explained(error),
        })
    }
}

/// Converts a database of an earlier format, after a snapshot that its release can restore. The journal must be replayed,
/// so that the snapshot has every acknowledged write.
fn migrate_database(
    db: &mut Db,
    snapshots: &Snapshots,
    now: Timestamp,
) -> Result<(), StartupError> {
    if db.format() == Format::CURRENT {
        return Ok(());
    }
    let name = plan::upgrade_snapshot_name(now);
    log::info!("upgrading: taking a snapshot of the metadata database");
    snapshots.take_snapshot(db, &name, 0).map_err(|error| {
        StartupError::explained(messages::no_upgrade_snapshot(&error.to_string()))
    })?;
    log::info!("{}", messages::migration_begins(db.format(), &name));
    db.migrate(now).map_err(|error| {
        StartupError::explained(format!("{error}. The next start continues the upgrade"))
    })
}

fn snapshots_dir(setup: &Setup) -> PathBuf {
    let default = || Path::new(&setup.metadata_dir).join(plan::SNAPSHOTS_DIR);
    setup.snapshots_dir.as_ref().map_or_else(default, PathBuf::from)
}

/// Refuses a home directory with foreign contents.
fn check_home_dir(home: &Path) -> Result<(), StartupError> {
    if home.join(plan::DATA_DIR).join(plan::OWNER_FILE).exists() {
        // A Mews directory, even if its metadata is missing.
        return Ok(());
    }
    let Some(entries) = if_found(fs::read_dir(home)).map_err(startup_error(home))? else {
        return Ok(());
    };
    let names = entries
        .map(|entry| entry.map(|e| e.file_name().to_string_lossy().into_owned()))
        .collect::<Result<Vec<String>, _>>()
        .map_err(startup_error(home))?;
    plan::inspect_dir(&home.display().to_string(), &names).map(drop)
}

/// The database's id, after a check that all data directories belong to the database. With `adopt`, they do from now
/// on. A database of format 1 has no id, and takes the one in the directories, which were written later.
fn check_ownership(
    db: &Db,
    owners: &OwnerFiles,
    known: Option<DatabaseId>,
    adopt: bool,
    failed: impl Fn(StoreError) -> StartupError,
) -> Result<DatabaseId, StartupError> {
    let fresh = known.map_or_else(|| random_bytes().map(DatabaseId), Ok)?;
    let identity = db.get_or_init_id(fresh).map_err(failed)?;
    if adopt {
        log::warn!("--adopt-data is needed for one start only; remove it from the command line");
    } else {
        owners.check(identity)?;
    }
    Ok(identity)
}

/// The file system, with paths as in the setup.
fn working_dir_disk() -> StdDisk {
    StdDisk::new(Path::new("."))
}

/// The contents of a file with a secret. Creates it from `fresh` if it is missing.
fn read_or_create_secret(path: &Path, fresh: &str) -> Result<String, StartupError> {
    if let Some(text) = if_found(fs::read_to_string(path)).map_err(startup_error(path))? {
        return Ok(text);
    }
    disk::replace_file(path, fresh.as_bytes()).map_err(startup_error(path))?;
    Ok(fresh.to_owned())
}

/// The same for a secret of random bytes.
fn read_or_create_random(path: &Path) -> Result<String, StartupError> {
    read_or_create_secret(path, &identity::format_secret(random_bytes()?))
}

/// The state saved by an earlier run. A quickstart creates a cluster of this node alone, if the node has never been in
/// another one.
fn load_saved_state(
    id: NodeId,
    setup: &Setup,
    state: &StateFiles,
    db: &Db,
    (synced, lost): (u64, bool),
) -> Result<SavedState, StartupError> {
    let mut saved = state.load()?;
    (saved.synced_version, saved.has_lost_rows) = (synced, lost);
    if setup.quickstart.is_some() && saved.layout.is_none() {
        let path = state.path(StateFile::Layout);
        if !layouts::may_create_cluster(&saved) {
            return Err(StartupError::NoLayout { path: path.display().to_string() });
        }
        let space =
            setup.data_dirs.first().map(|data| working_dir_disk().space(&data.path)).transpose();
        let space = space.map_err(StartupError::explained)?;
        let role = layouts::default_role(space.map_or(0, |space| space.total));
        let bytes = layouts::encode_first_layout(id, role, ClusterId(random_bytes()?));
        if db.boot_count() == 1 {
            for (key, value) in &founding_rows() {
                db.set_meta(key, value).map_err(StartupError::explained)?;
            }
        }
        state.save(StateFile::Layout, &bytes).map_err(startup_error(&path))?;
        // A new cluster has no rows that could be missing.
        (saved.layout, saved.synced_version, saved.has_lost_rows) =
            (Some(bytes), synced.max(1), false);
    }
    Ok(saved)
}

fn open_files(setup: &Setup, used_before: bool) -> Result<BlockStore, StartupError> {
    let options = BlockStoreOptions { fsync: setup.data_fsync, reserve: None, used_before };
    BlockStore::open(Arc::new(working_dir_disk()), setup.data_dirs.clone(), options)
        .map_err(StartupError::explained)
}

/// Opens or creates a file for reading and writing, with access for the owner only.
fn open_private_file(path: &Path) -> std::io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(plan::SECRET_MODE).open(path)
}

/// Takes the lock that keeps other daemons out.
pub(crate) fn lock_dir(dir: &str, path: &Path) -> Result<File, StartupError> {
    let startup_error = startup_error(path);
    let mut file = open_private_file(path).map_err(&startup_error)?;
    if let Err(error) = rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        if error != rustix::io::Errno::WOULDBLOCK {
            return Err(startup_error(error.into()));
        }
        let mut pid = String::new();
        // Only for the message: the other daemon may not have written its PID yet.
        let by = file.read_to_string(&mut pid).ok().and_then(|_| pid.trim().parse().ok());
        return Err(StartupError::Locked { dir: dir.to_owned(), pid: by });
    }
    file.set_len(0).map_err(&startup_error)?;
    match writeln!(file, "{}", std::process::id()) {
        // The number is only for messages, and a node with a full disk must start.
        Err(error) if !disk::is_full(&error) => Err(startup_error(error)),
        Ok(()) | Err(_) => Ok(file),
    }
}
