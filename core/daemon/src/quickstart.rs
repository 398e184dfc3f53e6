//! Prepares a store for `quickstart`: a bucket, an access key and its permissions.
//!
//! Every start ensures the bucket and the key given by name. Defaults are only created at the first
//! start, so that a start never restores what a user has deleted.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use mews_base::{seed::Seed, sort};
use mews_cluster::{
    effect::PeerError,
    job::Job,
    node::control,
    quorum,
    rpc::Origin,
    task::{Cx, Reason, Task},
    view::{Config, View, WebConfig},
};
use mews_domain::{
    bucket::{
        create::{self, CreateOutcome, NewOwner, NewSettings},
        find::RowSource,
    },
    key::{self, KeySettings},
    pager::{Pager, ScanSource},
};
use mews_store::{
    StoreError, Table,
    table::{
        self,
        access::{AccessKeyRow, BucketRow, Permissions},
    },
    trash::{self, TrashState},
};

use crate::{identity::KeyPair, startup::StartupError};

const TRASH_WAIT_MAX: Duration = Duration::from_secs(30);
const TRASH_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The name of quickstart's access key, by which later starts find it.
pub const KEY_NAME: &str = "quickstart";
/// The default bucket of a first start.
pub const DEFAULT_BUCKET: &str = "default";

/// Makes a bucket available at `BUCKET.localhost`. Browsers and resolvers map all names below it to
/// this machine (RFC 6761, section 6.3).
pub const ROOT_DOMAIN: &str = "localhost";

/// Makes a bucket's website available at `BUCKET.web.localhost`.
pub const WEB_ROOT_DOMAIN: &str = "web.localhost";

/// The default configuration of quickstart.
pub fn default_config() -> Config {
    let web = WebConfig { root_domain: Some(WEB_ROOT_DOMAIN.to_owned()), ..WebConfig::default() };
    Config { root_domain: Some(ROOT_DOMAIN.to_owned()), web, ..Config::default() }
}

/// A bucket that is created if it is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedBucket {
    pub name: String,
    /// Whether everybody may read its objects. An existing bucket keeps its setting.
    pub public: bool,
}

impl From<&str> for WantedBucket {
    fn from(name: &str) -> Self {
        Self { name: name.to_owned(), public: false }
    }
}

#[derive(Clone, Debug)]
pub struct QuickstartOptions {
    /// `--bucket`.
    pub buckets: Vec<WantedBucket>,
    /// `--access-key` and `--secret-key`.
    pub key: Option<KeyPair>,
    /// `MINIO_ROOT_USER` and `MINIO_ROOT_PASSWORD`, or why they are invalid. Only a store that has
    /// never had a key uses them: an existing one may share its environment with a MinIO.
    pub minio_key: Option<Result<KeyPair, String>>,
    /// A random key, for a first start without `--access-key`.
    pub random_key: KeyPair,
    /// The operator has asked for nothing, so a store that has ever had a key gets no new one.
    pub is_restart: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuickstartOutcome {
    /// `None` if a user has deleted it.
    pub key: Option<KeyPair>,
    /// A bucket that the key may use.
    pub bucket: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuickstartError {
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// `--access-key` names a key with another secret.
    #[error(
        "the access key {0} exists with another secret. Use that secret, another --access-key, or \
         omit both options. To change its secret, run `mews key rotate {0}`"
    )]
    OtherSecret(String),
    #[error("{0}")]
    InvalidMinioKey(String),
    /// Another client changed the same rows meanwhile.
    #[error("buckets or keys changed during the start; start again")]
    Raced,
}

impl From<StoreError> for QuickstartError {
    fn from(error: StoreError) -> Self {
        Self::Peer(PeerError::Store(error))
    }
}

/// Decides whether the start fails. A node of a larger cluster starts anyway if other nodes do not
/// answer, because they may start later.
pub fn check_result(
    view: &View,
    result: Result<QuickstartOutcome, QuickstartError>,
) -> Result<Option<QuickstartOutcome>, StartupError> {
    match result {
        Ok(prepared) => Ok(Some(prepared)),
        Err(QuickstartError::Peer(error)) if view.ring.members() != [view.node] => {
            log::warn!("cannot check the key and bucket of quickstart: {error}");
            Ok(None)
        }
        Err(error) => Err(StartupError::explained(error)),
    }
}

/// Contains the result once the task is done.
pub type QuickstartSlot = Arc<OnceLock<Result<QuickstartOutcome, QuickstartError>>>;

/// Runs [`prepare_store`] as a task.
pub fn create_task(
    view: Arc<View>,
    seed: Seed,
    options: QuickstartOptions,
) -> (Task, QuickstartSlot) {
    let slot = QuickstartSlot::default();
    let result = Arc::clone(&slot);
    let origin = Origin::from_ring(&view.ring);
    let task = Task::new("quickstart", seed, view, |cx| async move {
        let prepared = prepare_store(&cx, options).await;
        slot.set(prepared).expect("the flow ends once");
    });
    (task.with_origin(origin), result)
}

/// Ensures that the key and the bucket exist. A new bucket and its key are created in one commit,
/// so a crash leaves both or neither.
pub async fn prepare_store(
    cx: &Cx,
    options: QuickstartOptions,
) -> Result<QuickstartOutcome, QuickstartError> {
    let found = find_key(cx, &options).await?;
    if options.is_restart && matches!(found, FoundKey::None) && has_any_key(cx).await? {
        return Ok(QuickstartOutcome { key: None, bucket: None });
    }
    let mut new_key = options.key.unwrap_or(options.random_key);
    match (options.minio_key, &found) {
        (Some(minio), FoundKey::None) if !has_any_key(cx).await? => {
            new_key = minio.map_err(QuickstartError::InvalidMinioKey)?;
        }
        (Some(Ok(minio)), FoundKey::Live(key, _)) if minio == *key => {}
        (Some(_), _) => log::warn!(
            "MINIO_ROOT_USER and MINIO_ROOT_PASSWORD have no effect, because they only set the \
             first key of a new store; to change its keys, see `mews key --help`"
        ),
        (None, _) => {}
    }
    let (key, found) = match found {
        FoundKey::Deleted => {
            let bucket = options.buckets.into_iter().next().map(|bucket| bucket.name);
            return Ok(QuickstartOutcome { key: None, bucket });
        }
        FoundKey::Live(key, row) => (key, Some(*row)),
        FoundKey::None => (new_key, None),
    };
    let first = found.is_none();
    let mut row = found.unwrap_or_else(|| {
        let name = Some(KEY_NAME.to_owned());
        let settings = KeySettings { name, create_bucket: Some(true), ..KeySettings::default() };
        settings.to_row(key.secret.clone(), cx.now().wall)
    });
    let mut buckets = options.buckets;
    if buckets.is_empty() && first {
        buckets.push(DEFAULT_BUCKET.into());
    }
    if first {
        wait_for_trash(cx).await?;
    }
    for bucket in &buckets {
        ensure_bucket(cx, &key, &mut row, bucket).await?;
    }
    let bucket = match buckets.into_iter().next() {
        Some(bucket) => Some(bucket.name),
        None => find_bucket_to_show(cx, &row).await?,
    };
    Ok(QuickstartOutcome { key: Some(key), bucket })
}

/// Waits until the trash of a new store has begun. An undo reports a gap for a bucket that is older
/// than the trash. That is harmless enough for the start to go on after [`TRASH_WAIT_MAX`].
async fn wait_for_trash(cx: &Cx) -> Result<(), PeerError> {
    let view = cx.view();
    if view.config.tuning.trash_lifetime().is_none() || !quorum::has_single_full_copy(view) {
        return Ok(());
    }
    let deadline = cx.now().mono.after(TRASH_WAIT_MAX);
    cx.ask(control::StartJob(Job::Trash)).await;
    while cx.now().mono < deadline {
        let value = RowSource::Local.get(cx, Table::Meta, trash::STATE_KEY.to_vec()).await?;
        let state: Option<TrashState> = table::decode_optional(Table::Meta, value)?;
        if state.is_some_and(|state| state.complete_since.is_some()) {
            break;
        }
        cx.sleep(TRASH_POLL_INTERVAL, Reason("the trash of the new store")).await;
    }
    Ok(())
}

/// Creates a bucket, or gives the key access to an existing one.
async fn ensure_bucket(
    cx: &Cx,
    key: &KeyPair,
    row: &mut AccessKeyRow,
    WantedBucket { name, public }: &WantedBucket,
) -> Result<(), QuickstartError> {
    let existing = create::read_alias(cx, name).await?.and_then(|alias| alias.value);
    let created = match existing {
        Some(bucket) => CreateOutcome::NameTaken(Some(bucket)),
        None => {
            let id = key.id.as_str();
            let permissions = Permissions::ALL;
            let owner = NewOwner { id, key: row, permissions, alias: None };
            let settings = NewSettings { public: *public, ..NewSettings::default() };
            let bucket = create::NewBucket { name: Some(name), owner: Some(owner), settings };
            create::create_bucket(cx, bucket).await?
        }
    };
    match created {
        CreateOutcome::New(_) => {}
        CreateOutcome::NameTaken(None) => return Err(QuickstartError::Raced),
        CreateOutcome::NameTaken(Some(bucket)) => {
            // Keep an existing entry, even a revoked one: an operator has set it.
            if !row.buckets.contains_key(&bucket) {
                row.buckets.entry(bucket).or_default().set(Permissions::ALL, cx.now().wall);
                key::write_row(cx, &key.id, row, Vec::new()).await?;
            }
        }
    }
    Ok(())
}

enum FoundKey {
    None,
    Deleted,
    Live(KeyPair, Box<AccessKeyRow>),
}

/// Finds the requested key, or the one of an earlier quickstart. A node that has lost its database
/// asks the others before it treats a key as missing.
async fn find_key(cx: &Cx, options: &QuickstartOptions) -> Result<FoundKey, QuickstartError> {
    let Some(key) = &options.key else {
        return find_quickstart_key(cx).await;
    };
    let keys = vec![(Table::AccessKey, key.id.clone().into_bytes())];
    let mut stored = quorum::get_local(cx, keys.clone()).await?.pop().flatten();
    if stored.is_none() {
        stored = quorum::get_confirmed(cx, keys).await?.pop().flatten();
    }
    let Some(bytes) = stored else { return Ok(FoundKey::None) };
    let row: AccessKeyRow = table::decode(Table::AccessKey, &bytes)?;
    if row.deleted {
        // A container restarts with the key of its first start, also after that has leaked.
        log::warn!(
            "the access key {} was deleted, and its ID cannot be reused; for a new key, use \
             another --access-key",
            key.id
        );
        Ok(FoundKey::Deleted)
    } else if row.rotation.value.is_some() {
        // A container restarts with the secret of its first start.
        let current = KeyPair { id: key.id.clone(), secret: row.current_secret().to_owned() };
        if current.secret != key.secret {
            log::warn!(
                "the access key {0} was rotated, so the given secret is outdated; see `mews key \
                 info {0} --show-secret`",
                key.id
            );
        }
        Ok(FoundKey::Live(current, Box::new(row)))
    } else if row.secret != key.secret {
        Err(QuickstartError::OtherSecret(key.id.clone()))
    } else {
        Ok(FoundKey::Live(key.clone(), Box::new(row)))
    }
}

/// Deleted and renamed keys count, too.
async fn has_any_key(cx: &Cx) -> Result<bool, QuickstartError> {
    let is_alone = quorum::has_single_full_copy(cx.view());
    let source = if is_alone { ScanSource::Node(cx.view().node) } else { ScanSource::Majority };
    let mut pager = Pager::new(cx, source, Table::AccessKey, table::key::ALL).limit(1);
    Ok(pager.next_row().await?.is_some())
}

/// Rows per read.
const PAGE_ROWS: usize = 256;

async fn find_quickstart_key(cx: &Cx) -> Result<FoundKey, QuickstartError> {
    let found = scan_for_key(cx, false).await?;
    if matches!(found, FoundKey::None) && !quorum::has_single_full_copy(cx.view()) {
        return scan_for_key(cx, true).await;
    }
    Ok(found)
}

/// Searches the keys in this node's copy or, if `confirmed`, those of a majority.
async fn scan_for_key(cx: &Cx, confirmed: bool) -> Result<FoundKey, QuickstartError> {
    let mut found = FoundKey::None;
    let source = if confirmed { ScanSource::Majority } else { ScanSource::Node(cx.view().node) };
    let mut pager = Pager::new(cx, source, Table::AccessKey, table::key::ALL).limit(PAGE_ROWS);
    while let Some((id, bytes)) = pager.next_row().await? {
        let row: AccessKeyRow = table::decode(Table::AccessKey, &bytes)?;
        if row.name.value != KEY_NAME {
            continue;
        }
        if !row.deleted {
            let id = String::from_utf8_lossy(&id).into_owned();
            let key = KeyPair { id, secret: row.current_secret().to_owned() };
            return Ok(FoundKey::Live(key, Box::new(row)));
        }
        found = FoundKey::Deleted;
    }
    Ok(found)
}

/// The bucket to print with the key: [`DEFAULT_BUCKET`] if the key may use it, otherwise the first
/// by name.
async fn find_bucket_to_show(
    cx: &Cx,
    row: &AccessKeyRow,
) -> Result<Option<String>, QuickstartError> {
    let usable = row.buckets.iter().filter(|(_, granted)| granted.value != Permissions::default());
    let keys = usable.take(PAGE_ROWS).map(|(id, _)| (Table::Bucket, id.0.to_vec())).collect();
    let mut names = Vec::new();
    for bytes in quorum::get_local(cx, keys).await?.into_iter().flatten() {
        let bucket: BucketRow = table::decode(Table::Bucket, &bytes)?;
        if !bucket.deleted {
            names.extend(bucket.global_aliases().map(str::to_owned));
        }
    }
    sort::by_key(&mut names, |name| (name != DEFAULT_BUCKET, name.clone()));
    Ok(names.into_iter().next())
}

#[cfg(test)]
mod tests;
