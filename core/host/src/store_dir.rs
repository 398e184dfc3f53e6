//! The daemon's directories and their contents.

use std::{
    fs::{self, File, OpenOptions},
    io::{ErrorKind, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use mews_core::{
    admin::auth::Tokens,
    block::{
        disk::Disk,
        files::{Files, FilesOptions},
    },
    daemon::{
        bounds::Bounds,
        identity::{self, KeyPair, NodeKey},
        plan,
        setup::Setup,
        startup::StartupError,
        texts::{self, Bound},
    },
    id::{ClusterId, DatabaseId, NodeId},
    job::{founding_rows, variables},
    level::Level,
    node::{self, Api, Node, Saved, SetupError, StateFile, layouts},
    seed::Seed,
    service::Service,
    store::{
        StoreError,
        apply::Delays,
        key_use::{self, KeyId},
        read,
        redb::{Db, Format, OpenError},
        reserve::Reserve,
    },
    time::Timestamp,
    view::EncryptionKey,
};
use rustix::fs::FlockOperation;

use crate::{
    ballast::adjust_ballast,
    clock::Clock,
    database_file::{DatabaseFile, Misses},
    disk::{self, StdDisk},
    file_system::warn_of_fuse,
    journal::{self, Left},
    logger,
    loss::{check_data_dirs, record_loss},
    machine::{self, random},
    owner::{self, Owners},
    snapshots::{self, Snapshots},
    state_files::State,
};

/// The daemon's directories, locked for this process.
#[derive(Debug)]
pub struct StoreDir {
    home: Option<PathBuf>,
    meta: PathBuf,
    /// Page cache misses of the database file.
    pub(crate) misses: Arc<Misses>,
    /// The locks last as long as the files are open.
    _locks: Vec<File>,
}

/// The state and storage of a node after its directories were opened.
pub struct Opened {
    pub clock: Clock,
    pub id: NodeId,
    /// The node's private key.
    pub key: NodeKey,
    /// The secret of the cluster.
    pub secret: [u8; 32],
    /// The node's state machine.
    pub node: Node,
    pub db: Arc<Db>,
    pub files: Arc<Files>,
    /// The node's small files.
    pub state: State,
    /// The space that the database's file system reserves for deletes.
    pub reserve: Arc<Reserve>,
    pub snapshots: Arc<Snapshots>,
}

pub(crate) fn startup_error(path: &Path) -> impl Fn(std::io::Error) -> StartupError {
    let path = path.display().to_string();
    move |error| StartupError::file(&path, &error)
}

fn leave(path: &Path, text: &str) -> Result<(), StartupError> {
    if fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    disk::replace(path, text.as_bytes()).map_err(startup_error(path))
}

impl StoreDir {
    /// Checks the directories, creates missing ones and locks all. Fails if they have foreign contents, or if another
    /// daemon uses them.
    pub fn open(setup: &Setup) -> Result<Self, StartupError> {
        let home = setup.home.as_ref().map(PathBuf::from);
        if let Some(home) = &home {
            inspect(home)?;
        }
        let meta = PathBuf::from(&setup.meta);
        disk::create_dirs(&meta).map_err(startup_error(&meta))?;
        let name = setup.home.as_ref().unwrap_or(&setup.meta);
        if meta.join(plan::BALLAST).exists() {
            adjust_ballast(&meta);
        }
        let mut locks = vec![lock(name, &meta.join(plan::LOCK))?];
        locks.extend(owner::lock_data(setup)?);
        Ok(Self { home, meta, misses: Arc::default(), _locks: locks })
    }

    /// Writes the credentials of a quickstart for its user, unless they exist.
    pub fn write_credentials(&self, key: &KeyPair) -> Result<(), StartupError> {
        let Some(home) = &self.home else { return Ok(()) };
        leave(&home.join(plan::CREDENTIALS), &texts::credentials(key))
    }

    /// Writes the address of the Admin API, or removes that of an earlier start.
    pub fn write_address(&self, bound: &Bound) -> Result<(), StartupError> {
        let path = self.meta.join(plan::ADMIN_URL);
        match bound.of(Api::Admin) {
            Some(admin) => leave(&path, &texts::admin_url(admin)),
            None => match fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    Err(startup_error(&path)(error))
                }
                Ok(()) | Err(_) => Ok(()),
            },
        }
    }

    /// Opens the contents of the directories, and creates what is missing.
    pub fn open_node(
        &self,
        setup: &Setup,
        bounds: &Bounds,
        bound: &Bound,
    ) -> Result<Opened, StartupError> {
        // Before any write, which could end up in the mount point of an unmounted disk.
        owner::check_database(setup)?;
        let key = self.node_key()?;
        let secret = match setup.rpc_secret {
            Some(secret) => secret,
            None => self.rpc_secret()?,
        };
        let token = match (&setup.admin_token, &self.home) {
            (Some(token), _) => Some(token.clone()),
            (None, Some(home)) => {
                let fresh = identity::secret_text(random()?);
                Some(secret_file(&home.join(plan::ADMIN_TOKEN), &fresh)?)
            }
            (None, None) if setup.has(Api::Admin) => {
                let fresh = identity::secret_text(random()?);
                Some(secret_file(&self.meta.join(plan::ADMIN_TOKEN), &fresh)?)
            }
            (None, None) => None,
        };
        let config = &setup.config;
        let delays = Delays { block: config.block_delay, tombstone: config.tombstone_delay };
        let mut db = self.open_database(bounds.cache_bytes, delays)?;
        let (id, state) = (key.id(), State { meta: self.meta.clone() });
        let (owners, is_new) = (Owners::new(id, setup), db.boot() == 1);
        // Before anything else can end this start: the next one would not notice that changes are missing.
        self.complete(&mut db, &owners)?;
        self.compact(&mut db)?;
        let database = |error: StoreError| StartupError::Database {
            path: self.meta.join(plan::DATABASE).display().to_string(),
            reason: error.to_string(),
        };
        let known = owners.database().filter(|_| !is_new);
        let identity = owned(&db, &owners, known, setup.adopt_data, database)?;
        let (clock, snapshots) = (Clock::start(), self.snapshots(setup));
        migrate_database(&mut db, &snapshots, clock.now().wall)?;
        let look = db.snapshot().and_then(|rows| {
            Ok((read::holds_blocks(&rows)?, (read::synced(&rows)?, read::lost(&rows)?)))
        });
        let (used_before, synced) = look.map_err(database)?;
        let mut config = config.clone();
        config.s3_ports = bound.ports(Api::S3);
        config.web_ports = bound.ports(Api::Web);
        let used = db.snapshot().and_then(|rows| key_use::list_used(&rows)).map_err(database)?;
        self.add_encryption_keys(&mut config.encryption_keys, &used)?;
        let tuned = db.snapshot().and_then(|rows| variables::restore(&rows, &mut config.tuning));
        tuned.map_err(database)?;
        let replication = config.replication_factor;
        let files = open_files(setup, used_before)?;
        let has_only_copies = layouts::has_one_copy(state.load()?.layout.as_deref());
        check_data_dirs(&db, &files, setup, has_only_copies)?;
        warn_of_fuse(&self.meta);
        setup.data.iter().for_each(|dir| warn_of_fuse(Path::new(&dir.path)));
        owners.save(db.boot(), Some(identity))?;
        let reserve = Arc::new(Reserve::new(Arc::new(here()), &setup.meta, None));
        let node = node::Setup {
            id,
            boot: db.boot(),
            level: Level::CURRENT,
            config,
            seed: Seed::new(random()?),
            hostname: machine::hostname(),
            listen: Some(bound.rpc.port()),
            public: setup.rpc_public.clone(),
            disk: None,
            bootstrap: setup.bootstrap.clone(),
            saved: saved(id, setup, &state, &db, synced)?,
        };
        let tokens = Tokens::new(token.as_deref(), setup.metrics_token.as_deref());
        let service = Service::new(tokens.metrics_need_token(setup.metrics_require_token));
        let mut node = Node::new(node, Arc::new(service), clock.now()).map_err(
            |SetupError::Damaged(file, reason)| StartupError::State {
                file,
                path: state.path(file).display().to_string(),
                reason,
            },
        )?;
        let listens = std::net::SocketAddr::new(setup.rpc.address.ip(), bound.rpc.port());
        node.listens_at(texts::connectable(listens).to_string());
        if let Some(copies) = node.other_replication().filter(|_| setup.quickstart.is_none()) {
            log::warn!(
                "ignoring replication_factor = {}: the current layout has {copies}. To change it, run `mews layout config --replication-factor N`",
                replication
            );
        }
        let metrics = &node.view().metrics;
        logger::count_panics(Arc::clone(metrics));
        let db = Arc::new(db.metered(Arc::clone(metrics)));
        let files = Arc::new(files.metered(Arc::clone(metrics)));
        journal::begin(&db, &self.meta, setup.config.metadata_fsync)?;
        let snapshots = Arc::new(snapshots);
        Ok(Opened { clock, id, key, secret, node, db, files, state, reserve, snapshots })
    }

    fn snapshots(&self, setup: &Setup) -> Snapshots {
        Snapshots::new(snapshots_dir(setup), self.meta.join(plan::DATABASE))
    }

    /// Replaces the database by a snapshot, or by a database that an earlier restore has kept. Keeps the current one
    /// beside it. The next start knows that an older database was restored. Creates missing directories, and returns a
    /// report. If there is no sound database of that name, nothing changes.
    pub fn restore(setup: &Setup, from: &str, now: Timestamp) -> Result<String, StartupError> {
        let (dir, database) = (snapshots_dir(setup), Path::new(&setup.meta).join(plan::DATABASE));
        let Some(file) = snapshots::find(from, &dir, &database) else {
            let names = snapshots::names(&dir, &database).map_err(startup_error(&dir))?;
            let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            let reason = format!(
                "unknown snapshot; available in {} and {}: {known}",
                dir.display(),
                setup.meta
            );
            return Err(StartupError::Snapshot { from: from.to_owned(), reason });
        };
        let place = Self::open(setup)?;
        place.complete_replaced(setup);
        let copy = snapshots::prepare(&file, &database)?;
        let aside = place.meta.join(plan::set_aside(now));
        let kept = snapshots::put_back(&copy, &database, &aside)?;
        let kept = kept.then(|| aside.display().to_string());
        Ok(texts::restored(&file.display().to_string(), kept.as_deref()))
    }

    /// Adds the changes in the journal to a database that was not closed cleanly, before it is set aside. A damaged
    /// database stays as it is.
    fn complete_replaced(&self, setup: &Setup) {
        /// redb's page cache. A journal is small.
        const CACHE: usize = 16 << 20;
        if !self.meta.join(plan::JOURNAL).exists() || !self.meta.join(plan::DATABASE).exists() {
            return;
        }
        let delays =
            Delays { block: setup.config.block_delay, tombstone: setup.config.tombstone_delay };
        let replayed = || {
            let mut db = self.open_database(CACHE, delays)?;
            self.complete(&mut db, &Owners::new(self.node_key()?.id(), setup))?;
            journal::remove(&self.meta)
        };
        if let Err(error) = replayed() {
            log::warn!(
                "the replaced database lacks its latest changes, which stay in its journal: {error}"
            );
        }
    }

    fn node_key(&self) -> Result<NodeKey, StartupError> {
        let path = self.meta.join(plan::NODE_KEY);
        let fresh = NodeKey::from_random(random()?).to_text();
        let key = NodeKey::from_text(&secret_file(&path, &fresh)?);
        key.ok_or_else(|| StartupError::NodeKey { path: path.display().to_string() })
    }

    fn rpc_secret(&self) -> Result<[u8; 32], StartupError> {
        let path = self.meta.join(plan::RPC_SECRET);
        let text = secret_file(&path, &identity::secret_text(random()?))?;
        let secret = identity::secret_from_text(&text);
        secret.ok_or_else(|| StartupError::RpcSecret { path: path.display().to_string() })
    }

    /// Adds the keys in the metadata directory: beside the option `encryption_key`, they still decrypt what they have
    /// encrypted. Quickstart creates one, but not in place of a lost one that objects need.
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
        let may_create = self.home.is_some() && list_missing(keys).is_empty();
        if may_create || path.try_exists().map_err(startup_error(&path))? {
            let text = secret_file(&path, &identity::secret_text(random()?))?;
            let mut found = identity::encryption_keys(&text).ok_or_else(|| {
                let reason =
                    format!("{} does not contain a key of 64 hexadecimal digits", path.display());
                StartupError::System { reason }
            })?;
            found.retain(|key| !keys.contains(key));
            keys.extend(found);
        }
        let missing = list_missing(keys);
        if !missing.is_empty() {
            log::error!("{}", texts::encryption_keys_missing(&missing));
        }
        Ok(())
    }

    /// Adds the changes that only the journal has. If others are missing, the database remembers that until this node has
    /// fetched them.
    fn complete(&self, db: &mut Db, owners: &Owners) -> Result<(), StartupError> {
        let failed = |error: StoreError| StartupError::Database {
            path: self.meta.join(plan::DATABASE).display().to_string(),
            reason: error.to_string(),
        };
        let state = State { meta: self.meta.clone() };
        let alone = layouts::is_alone(owners.node, state.load()?.layout.as_deref());
        let last = owners.last();
        let older = db.boot() <= last || db.is_copy().map_err(failed)?;
        let left = journal::replay(db, &self.meta, older)?;
        let missing = match (older, left) {
            (true, _) if db.boot() == 1 => Some(texts::new_database(alone)),
            (true, _) => Some(texts::older_database(alone)),
            (false, Left::Unsynced) => Some(texts::unsynced_lost(alone)),
            (false, Left::Incomplete) => Some(texts::journal_lost(alone)),
            (false, Left::Complete) => None,
        };
        if let Some(text) = missing {
            log::warn!("{text}");
            // With other members, the recovery finds out whether something is lost.
            if alone {
                record_loss(db, text).map_err(failed)?;
            }
            db.count_on(last, !alone).map_err(failed)?;
        }
        journal::settle(db, &self.meta, left)
    }

    /// Returns the space of deleted rows to the disk, if that is quick.
    fn compact(&self, db: &mut Db) -> Result<(), StartupError> {
        let path = self.meta.join(plan::DATABASE);
        let failed =
            |error: std::io::Error| StartupError::file(&path.display().to_string(), &error);
        let len = fs::metadata(&path).map_err(failed)?.len();
        let disk = rustix::fs::statvfs(&self.meta).map_err(|error| failed(error.into()))?;
        db.compact(len, disk.f_bavail.saturating_mul(disk.f_frsize))
            .map_err(|error| StartupError::Data { reason: error.to_string() })
    }

    fn open_database(&self, cache: usize, delays: Delays) -> Result<Db, StartupError> {
        let path = self.meta.join(plan::DATABASE);
        let name = path.display().to_string();
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(plan::SECRET_MODE);
        let file = options.open(&path).map_err(|error| StartupError::file(&name, &error))?;
        let database = |reason: String| StartupError::Database { path: name.clone(), reason };
        let backend = DatabaseFile::new(file, Arc::clone(&self.misses));
        let backend = backend.map_err(|error| database(error.to_string()))?;
        Db::open(backend, cache, delays).map_err(|error| match &error {
            OpenError::Damaged(reason) => database(format!("it is damaged ({reason})")),
            // The texts of these errors say what to do. A restore would not help.
            OpenError::Foreign(_)
            | OpenError::Newer { .. }
            | OpenError::Busy
            | OpenError::Disk(_) => StartupError::Data { reason: error.to_string() },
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
    snapshots.take(db, &name, 0).map_err(|error| StartupError::Data {
        reason: texts::no_upgrade_snapshot(&error.to_string()),
    })?;
    log::info!("{}", texts::migration_begins(db.format(), &name));
    db.migrate(now).map_err(|error| StartupError::Data {
        reason: format!("{error}. The next start continues the upgrade"),
    })
}

fn snapshots_dir(setup: &Setup) -> PathBuf {
    let default = || Path::new(&setup.meta).join(plan::SNAPSHOTS);
    setup.snapshots.as_ref().map_or_else(default, PathBuf::from)
}

/// Refuses a home directory with foreign contents.
fn inspect(home: &Path) -> Result<(), StartupError> {
    if home.join(plan::DATA).join(plan::OWNER).exists() {
        // A Mews directory, even if its metadata is missing.
        return Ok(());
    }
    let name = home.display().to_string();
    let entries = match fs::read_dir(home) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(StartupError::file(&name, &error)),
    };
    let names = entries
        .map(|entry| entry.map(|e| e.file_name().to_string_lossy().into_owned()))
        .collect::<Result<Vec<String>, _>>()
        .map_err(startup_error(home))?;
    plan::inspect(&name, &names).map(drop)
}

/// The database's id, after a check that all data directories belong to the database. With `adopt`, they do from now
/// on. A database of format 1 has no id, and takes the one in the directories, which were written later.
fn owned(
    db: &Db,
    owners: &Owners,
    known: Option<DatabaseId>,
    adopt: bool,
    failed: impl Fn(StoreError) -> StartupError,
) -> Result<DatabaseId, StartupError> {
    let fresh = known.map_or_else(|| random().map(DatabaseId), Ok)?;
    let identity = db.identify(fresh).map_err(failed)?;
    if adopt {
        log::warn!("--adopt-data is needed for one start only; remove it from the command line");
    } else {
        owners.check(identity)?;
    }
    Ok(identity)
}

/// The file system, with paths as in the setup.
fn here() -> StdDisk {
    StdDisk::new(Path::new("."))
}

/// The contents of a file with a secret. Creates it from `fresh` if it is missing.
fn secret_file(path: &Path, fresh: &str) -> Result<String, StartupError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(text),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            disk::replace(path, fresh.as_bytes()).map_err(startup_error(path))?;
            Ok(fresh.to_owned())
        }
        Err(error) => Err(startup_error(path)(error)),
    }
}

/// The state saved by an earlier run. A quickstart creates a cluster of this node alone, if the node has never been in
/// another one.
fn saved(
    id: NodeId,
    setup: &Setup,
    state: &State,
    db: &Db,
    (synced, lost): (u64, bool),
) -> Result<Saved, StartupError> {
    let mut saved = state.load()?;
    (saved.synced, saved.lost) = (synced, lost);
    if setup.quickstart.is_some() && saved.layout.is_none() {
        let path = state.path(StateFile::Layout);
        if !layouts::may_found(&saved) {
            return Err(StartupError::NoLayout { path: path.display().to_string() });
        }
        let space = setup.data.first().map(|data| here().space(&data.path)).transpose();
        let space = space.map_err(|error| StartupError::Data { reason: error.to_string() })?;
        let role = layouts::default_role(space.map_or(0, |space| space.total));
        let bytes = layouts::found(id, role, ClusterId(random()?));
        if db.boot() == 1 {
            let written =
                founding_rows().iter().try_for_each(|(key, value)| db.set_meta(key, value));
            written.map_err(|error| StartupError::Data { reason: error.to_string() })?;
        }
        state.save(StateFile::Layout, &bytes).map_err(startup_error(&path))?;
        // A new cluster has no rows that could be missing.
        (saved.layout, saved.synced, saved.lost) = (Some(bytes), synced.max(1), false);
    }
    Ok(saved)
}

fn open_files(setup: &Setup, used_before: bool) -> Result<Files, StartupError> {
    let options = FilesOptions { fsync: setup.data_fsync, reserve: None, used_before };
    Files::open(Arc::new(here()), setup.data.clone(), options)
        .map_err(|error| StartupError::Data { reason: error.to_string() })
}

/// Takes the lock that keeps other daemons out.
pub(crate) fn lock(dir: &str, path: &Path) -> Result<File, StartupError> {
    let startup_error = startup_error(path);
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(plan::SECRET_MODE);
    let mut file = options.open(path).map_err(&startup_error)?;
    if let Err(error) = rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        if error != rustix::io::Errno::WOULDBLOCK {
            return Err(startup_error(error.into()));
        }
        let mut pid = String::new();
        // Only for the message: the other daemon may not have written its PID yet.
        let by = file.read_to_string(&mut pid).ok().and_then(|_| pid.trim().parse().ok());
        return Err(StartupError::Locked { dir: dir.to_owned(), by });
    }
    file.set_len(0).map_err(&startup_error)?;
    match writeln!(file, "{}", std::process::id()) {
        // The number is only for messages, and a node with a full disk must start.
        Err(error) if !disk::is_full(&error) => Err(startup_error(error)),
        Ok(()) | Err(_) => Ok(file),
    }
}
