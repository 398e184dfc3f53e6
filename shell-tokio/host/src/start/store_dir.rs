//! The daemon's directories and their contents.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use mews_core::{
    admin::auth::Tokens,
    block::{dirs::MARKER_FILE, files::BlockStore},
    daemon::{
        bounds::ResourceLimits,
        identity::{self, KeyPair, NodeKey},
        messages::{self, BoundAddresses},
        plan,
        setup::Setup,
        start::{Purpose, check_lost_ban},
        startup::StartupError,
    },
    id::NodeId,
    job::variables,
    level::Level,
    node::{self, Api, Node, StateFile},
    seed::Seed,
    service::Service,
    store::{
        StoreError,
        key_use::{self, KeyId},
        redb::Db,
        reserve::SpaceReserve,
    },
    time::Timestamp,
    trust::Secret,
    view::EncryptionKey,
};

use crate::{
    clock::Clock,
    db::{file::PageCacheMisses, journal, restore, snapshots::Snapshots},
    disk::{self, StdDisk, ballast::Ballast, if_found, state_files::StateFiles, warn_of_fuse},
    mutex::Mutex,
    start::{
        config::read_text,
        data_dirs::{ClaimError, DataDirs},
        folder, logger,
        machine::{self, random_bytes},
        probe::diagnose,
        restore::check_restore,
        steps::{Started, Starter},
    },
};

/// redb's page cache during a restore, which only replays a small journal.
const RESTORE_CACHE_BYTES: usize = 16 << 20;

/// The daemon's directories, locked for this process.
#[derive(Debug)]
pub struct StoreDir {
    home: Option<PathBuf>,
    pub(crate) meta: PathBuf,
    pub(crate) ballast: Arc<Ballast>,
    /// Page cache misses of the database file.
    pub(crate) misses: Arc<PageCacheMisses>,
    pub(super) data: Mutex<DataDirs>,
    /// Why the start could not salvage the database.
    pub(super) salvage_failure: OnceLock<String>,
    _lock: DirLock,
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

/// Whether a path exists. Any other error than its absence refuses the start.
pub(crate) fn is_present(path: &Path) -> Result<bool, StartupError> {
    Ok(mews_local::examine(path).map_err(startup_error(path))?.is_some())
}

pub(super) fn write_if_changed(path: &Path, text: &str) -> Result<(), StartupError> {
    if fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    disk::replace_file(path, text.as_bytes()).map_err(startup_error(path))
}

impl StoreDir {
    /// Checks the directories, creates missing ones and locks all. Fails if they have foreign
    /// contents, or if another daemon uses them.
    pub fn open(setup: &Setup) -> Result<Self, StartupError> {
        let home = setup.quickstart_dir.as_ref().map(PathBuf::from);
        if let Some(home) = &home {
            check_home_dir(home)?;
        }
        let meta = PathBuf::from(&setup.metadata_dir);
        let name = setup.quickstart_dir.as_ref().unwrap_or(&setup.metadata_dir);
        disk::create_dirs(&meta).map_err(|error| {
            StartupError::explained(diagnose(&setup.metadata_dir, &error).explain(name))
        })?;
        let ballast = Arc::new(Ballast::new(&meta));
        // Creating the lock file needs room. If that file does not exist, no daemon is running
        // here, so the ballast may be freed before the lock is taken.
        if !mews_local::may_exist(meta.join(plan::LOCK_FILE)) {
            ballast.make_room_for_start();
        }
        let lock = try_lock_file(&setup.metadata_dir, plan::LOCK_FILE)
            .map_err(|error| error.into_refusal(name))?;
        ballast.make_room_for_start();
        let data = Mutex::new(DataDirs::open(setup)?);
        Ok(Self {
            home,
            meta,
            ballast,
            misses: Arc::default(),
            data,
            salvage_failure: OnceLock::new(),
            _lock: lock,
        })
    }

    /// The setup without the data directories that the start has left out.
    pub(super) fn restrict_setup(&self, setup: &Setup) -> Setup {
        self.data.lock().restrict_setup(setup)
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
        let clock = Clock::start();
        let Started { key, mut db, files, mut saved } =
            Starter::new(self, setup, bounds.cache_bytes)?.start_node(clock.now().wall)?;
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
        let id = key.id();
        let state = StateFiles { meta: self.meta.clone() };
        let database = |error| self.explain_store_error(error);
        let rows = db.snapshot().map_err(database)?;
        let mut config = setup.config.clone();
        config.s3_ports = bound.ports(Api::S3);
        config.web_ports = bound.ports(Api::Web);
        let file = state.load_keyring()?;
        saved.keyring = Some(file.encode());
        check_lost_ban(id, &saved, Secret(secret))?;
        let mut used = key_use::list_used_keys(&rows).map_err(database)?;
        used.retain(|id| file.keyring.keys.keys().all(|key| EncryptionKey::new(key.0).id() != *id));
        self.add_encryption_keys(&mut config.encryption_keys, &used, file.inviter.is_some())?;
        variables::restore_saved(&rows, &mut config.tuning).map_err(database)?;
        drop(rows);
        let replication = config.replication_factor;
        let usable = self.restrict_setup(setup);
        let data_dirs = usable.data_dirs.iter().map(|dir| dir.path.clone());
        let mut fuse_dirs = Vec::from_iter(data_dirs.chain([setup.metadata_dir.clone()]));
        fuse_dirs.retain(|dir| warn_of_fuse(Path::new(dir)));
        let reserve = SpaceReserve::new(Arc::new(working_dir_disk()), &setup.metadata_dir, None);
        let reserve = Arc::new(reserve.with_refusals(Arc::clone(&self.ballast.refusals)));
        let node = node::Setup {
            id,
            boot: db.boot_count(),
            level: Level::CURRENT,
            config,
            rpc_secret: Secret(secret),
            seed: Seed::new(random_bytes()?),
            hostname: machine::hostname(),
            listen_port: Some(bound.rpc.port()),
            public_address: setup.rpc_public.clone(),
            disk: None,
            bootstrap: setup.bootstrap.clone(),
            saved,
        };
        let tokens = Tokens::new(token.as_deref(), setup.metrics_token.as_deref());
        let service = Service::new(tokens.metrics_need_token(setup.metrics_require_token));
        let path = state.path(StateFile::Layout).display().to_string();
        let mut node = Node::new(node, Arc::new(service), clock.now())
            .map_err(|reason| StartupError::InvalidLayout { path, reason })?;
        node.record_fuse_dirs(clock.now(), &fuse_dirs);
        node.set_listen_address(messages::to_connectable(bound.rpc).to_string());
        if bound.rpc.ip().is_loopback() && !setup.opens_rpc_on_invitation {
            node.record_loopback_option(setup.rpc.option);
        }
        if setup.quickstart.as_ref().is_some_and(|it| it.creates_store_unasked) {
            node.record_store_creation();
        }
        if let Some(copies) = node.find_replication_mismatch().filter(|_| {
            setup.quickstart_dir.is_none()
                && file.inviter.is_none()
                && file.public_address.is_none()
        }) {
            log::warn!(
                "ignoring replication_factor = {}: the current layout has {copies}. To change it, \
                 run `mews layout config --replication-factor N`",
                replication
            );
        }
        let metrics = &node.view().metrics;
        logger::count_panics(Arc::clone(metrics));
        let files = files.with_hash_cache(bounds.hash_cache_bytes);
        let files = Arc::new(files.with_metrics(Arc::clone(metrics)));
        db.set_block_store(Arc::clone(&files));
        db.set_sync_runner(journal::run_data_sync);
        let db = Arc::new(db.with_metrics(Arc::clone(metrics)));
        journal::spawn_syncer(&db, &self.meta)?;
        let snapshots = Arc::new(Snapshots::on_usable_disks(setup, &usable));
        Ok(OpenedNode { clock, id, key, secret, node, db, files, state, reserve, snapshots })
    }

    pub(super) fn database_error(&self, reason: impl ToString) -> StartupError {
        let path = self.meta.join(plan::DATABASE).display().to_string();
        StartupError::Database { path, reason: reason.to_string() }
    }

    pub(super) fn explain_store_error(&self, error: StoreError) -> StartupError {
        StartupError::from_store_error(error, |error| self.database_error(error))
    }

    /// Replaces a damaged database by its readable rows, and returns a report. Keeps the damaged
    /// file beside it.
    pub fn salvage(setup: &Setup, now: Timestamp) -> Result<String, StartupError> {
        let database = Path::new(&setup.metadata_dir).join(plan::DATABASE);
        // Before anything is created at a mistyped path.
        fs::metadata(&database).map_err(startup_error(&database))?;
        let store_dir = Self::open(setup)?;
        Starter::new(&store_dir, setup, RESTORE_CACHE_BYTES)?.salvage_by_command(now)
    }

    /// Replaces the database by a snapshot, or by a database that an earlier restore has kept.
    /// Keeps the current one beside it. The next start knows that an older database was restored.
    /// Creates missing directories, and returns a report. If there is no sound database of that
    /// name, nothing changes. The same holds if the restore could lose the writes of a new cluster,
    /// unless it `is_forced`.
    pub fn restore(
        setup: &Setup,
        from: &str,
        is_forced: bool,
        now: Timestamp,
    ) -> Result<String, StartupError> {
        let database = Path::new(&setup.metadata_dir).join(plan::DATABASE);
        let file = Snapshots::new(setup).find_database_file(from)?;
        let store_dir = Self::open(setup)?;
        let (restored, kind) = check_restore(setup, &file, is_forced)?;
        let recovered = Starter::new(&store_dir, setup, RESTORE_CACHE_BYTES)
            .and_then(|mut starter| starter.run(Purpose::Restore, now));
        if let Err(error) = recovered {
            log::warn!(
                "the replaced database lacks its latest changes, which stay in its journal: {error}"
            );
        }
        let copy = restore::prepare_restore(&file, &database, restored.as_ref())?;
        let aside = store_dir.meta.join(plan::database_backup_name(now));
        let kept = restore::replace_database(&copy, &database, &aside)?;
        let kept = kept.then(|| aside.display().to_string());
        Ok(messages::restored_message(&file.display().to_string(), kept.as_deref(), kind))
    }

    fn load_or_create_rpc_secret(&self) -> Result<[u8; 32], StartupError> {
        let path = self.meta.join(plan::RPC_SECRET);
        let text = read_or_create_random(&path)?;
        let secret = identity::parse_secret(&text);
        secret.ok_or_else(|| StartupError::RpcSecret { path: path.display().to_string() })
    }

    /// Adds the keys in the metadata directory: beside the option `encryption_key`, they still
    /// decrypt what they have encrypted. Quickstart creates one if it has none, but not in place of
    /// a lost one that objects need.
    fn add_encryption_keys(
        &self,
        keys: &mut Vec<EncryptionKey>,
        used: &[KeyId],
        has_joined: bool,
    ) -> Result<(), StartupError> {
        let list_missing = |keys: &[EncryptionKey]| {
            let missing = used.iter().filter(|id| keys.iter().all(|key| key.id() != **id));
            missing
                .map(|id| format!("{:016x}", u64::from_be_bytes(*id)))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let path = self.meta.join(plan::ENCRYPTION_KEY);
        let may_create =
            self.home.is_some() && !has_joined && keys.is_empty() && list_missing(keys).is_empty();
        if may_create || is_present(&path)? {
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
}

/// Makes these the first encryption keys in a metadata directory. Its other keys stay, because
/// objects may need them.
pub(super) fn add_key_lines(meta: &Path, keys: &str) -> Result<(), StartupError> {
    let path = meta.join(plan::ENCRYPTION_KEY);
    let present = if_found(read_text(&path)).map_err(startup_error(&path))?.unwrap_or_default();
    let others = present.split_whitespace().filter(|own| !keys.contains(own));
    let text: String =
        keys.split_whitespace().chain(others).map(|key| format!("{key}\n")).collect();
    if text.is_empty() { Ok(()) } else { write_if_changed(&path, &text) }
}

/// Refuses a home directory with foreign contents.
fn check_home_dir(home: &Path) -> Result<(), StartupError> {
    // A later step reports an unreadable data directory, or starts without it.
    if mews_local::may_exist(home.join(plan::DATA_DIR).join(plan::OWNER_FILE))
        || folder::is_partial_config(&home.join(plan::CONFIG_FILE))
    {
        // A Mews directory, even if its metadata is missing.
        return Ok(());
    }
    let mut names = list_names(home)?;
    // The mount point of a new disk, which `init-disk` may have marked.
    let data = home.join(plan::DATA_DIR);
    let is_blank = |name: &String| name == MARKER_FILE || plan::is_system_entry(name);
    let found = mews_local::examine(&data).map_err(startup_error(&data))?;
    if found.is_some_and(|found| found.is_dir()) && list_names(&data)?.iter().all(is_blank) {
        names.retain(|name| name != plan::DATA_DIR);
    }
    plan::inspect_dir(&home.display().to_string(), &names).map(drop)
}

/// A missing directory has none.
fn list_names(dir: &Path) -> Result<Vec<String>, StartupError> {
    let entries = if_found(fs::read_dir(dir)).map_err(startup_error(dir))?.into_iter().flatten();
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    names.collect::<std::io::Result<_>>().map_err(startup_error(dir))
}

/// The file system, with paths as in the setup.
pub(super) fn working_dir_disk() -> StdDisk {
    StdDisk::new(Path::new("."))
}

/// The contents of a file with a secret. Creates it from random bytes if it is missing.
pub(super) fn read_or_create_random(path: &Path) -> Result<String, StartupError> {
    if let Some(text) = if_found(read_text(path)).map_err(startup_error(path))? {
        return Ok(text);
    }
    let fresh = identity::format_secret(random_bytes()?);
    disk::replace_file(path, fresh.as_bytes()).map_err(startup_error(path))?;
    Ok(fresh)
}

/// Opens or creates a file for reading and writing, with access for the owner only.
pub(crate) fn open_private_file(path: &Path) -> std::io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(plan::SECRET_MODE).open(path)
}

/// Ends on drop. Closing the file is not enough while a child process, such as `alert_command`, is
/// being started.
#[derive(Debug)]
pub(super) struct DirLock(pub(super) File);

impl Drop for DirLock {
    fn drop(&mut self) {
        if let Err(error) = self.0.unlock() {
            log::warn!("cannot unlock a directory: {error}");
        }
    }
}

/// Takes the lock that keeps other daemons out.
pub(super) fn try_lock_file(dir: &str, name: &str) -> Result<DirLock, ClaimError> {
    let failed = |error| ClaimError::Unusable(diagnose(dir, &error));
    let mut file = open_private_file(&Path::new(dir).join(name)).map_err(failed)?;
    if let Err(error) = file.try_lock() {
        if let TryLockError::Error(error) = error {
            return Err(failed(error));
        }
        let mut pid = String::new();
        // Only for the message: the other daemon may not have written its PID yet.
        let by = file.read_to_string(&mut pid).ok().and_then(|_| pid.trim().parse().ok());
        return Err(ClaimError::Locked(by));
    }
    match file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id())) {
        // The number is only for messages, and a node with a full disk must start. Under a btrfs
        // quota, even the truncation can be refused.
        Err(error) if !disk::is_full(&error) => Err(failed(error)),
        Ok(()) | Err(_) => Ok(DirLock(file)),
    }
}
