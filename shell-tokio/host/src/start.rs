//! The start: opens a node's directories and starts its host.

pub(crate) mod abort;
pub mod allocator;
#[cfg(test)]
mod ban_tests;
pub(crate) mod config;
mod copied_folder;
#[cfg(test)]
mod copied_folder_tests;
pub mod daemon;
mod data_dirs;
#[cfg(test)]
mod data_dirs_tests;
mod folder;
#[cfg(test)]
mod folder_tests;
mod identity;
mod join;
mod join_options;
mod late_disks;
mod listen;
pub(crate) mod logger;
pub mod machine;
pub(crate) mod new_disk;
mod new_folder;
mod probe;
pub mod process;
mod reload;
mod restore;
#[cfg(test)]
mod salvage_tests;
mod steps;
pub(crate) mod store_dir;
#[cfg(test)]
pub(crate) mod store_dir_tests;

use std::sync::{Arc, OnceLock, atomic::AtomicBool};

use mews_core::{
    daemon::{
        bounds::ResourceLimits,
        identity::KeyPair,
        messages::BoundAddresses,
        quickstart::{self, QuickstartOptions, QuickstartOutcome},
        setup::{QuickstartResources, Setup},
        startup::StartupError,
    },
    node::NodeEvent,
    seed::Seed,
    store::StoreError,
    wire::Identity,
};
use tokio::sync::{Notify, Semaphore, oneshot};

use crate::{
    db::writer::Writer,
    disk::{
        ban_marks::BanMarkDirs, block_cache::BlockCache, blocks::Blocks, history::HistoryFiles,
        monitor::DiskMonitor, state_saver::StateSaver,
    },
    drive::drive_task,
    host::Host,
    http::webhook::Webhooks,
    mutex::Mutex,
    peer::{DETACHED_EFFECTS_MAX, links::Links, relay::Relay},
    runtime::Runtime,
    start::{
        machine::{has_aes, random_bytes, system_error},
        store_dir::{OpenedNode, StoreDir},
    },
};

/// The host, and a receiver for the failure of its database.
pub type StartedHost<R> = (Arc<Host<R>>, oneshot::Receiver<Option<StoreError>>);

/// Opens the directories and starts the threads.
pub fn start_host<R: Runtime>(
    runtime: R,
    store_dir: &StoreDir,
    setup: &Setup,
    bounds: &ResourceLimits,
    bound: &BoundAddresses,
) -> Result<StartedHost<R>, StartupError> {
    let webhooks = Webhooks::open(&setup.webhooks)?;
    let OpenedNode { clock, id, key, secret, node, db, files, state, reserve, snapshots } =
        store_dir.open_node(setup, bounds, bound)?;
    let commits = Arc::default();
    let ballast = Arc::clone(&store_dir.ballast);
    let monitor = DiskMonitor::new(setup, &db, &files, &reserve, &commits, &ballast)?;
    let history = HistoryFiles::start(&state.meta, Arc::clone(&reserve)).map_err(system_error)?;
    let database_path = store_dir.meta.join(mews_core::daemon::plan::DATABASE);
    let (writer, ended) = Writer::start(Arc::clone(&db), database_path, reserve, ballast, commits)
        .map_err(system_error)?;
    let config = &node.view().config;
    let blocks =
        Blocks::start(runtime.clone(), files, clock, bounds, config).map_err(system_error)?;
    let usable = store_dir.restrict_setup(setup);
    let writable = usable.data_dirs.iter().find(|dir| !dir.read_only);
    let cache =
        BlockCache::new(writable.map(|dir| dir.path.as_str().into()), config.block_cache_size);
    let host = Host {
        clock,
        id,
        db,
        page_cache_misses: Arc::clone(&store_dir.misses),
        writer,
        blocks,
        runtime,
        jobs: Mutex::default(),
        links: Links::default(),
        rpc_address: Mutex::new(bound.rpc),
        relay: Relay::default(),
        traffic: Arc::default(),
        cache,
        webhooks,
        visitors: crate::http::places::VisitorLimiter::new(bounds.visitors),
        downloads: crate::http::places::DownloadLimiter::new(bounds.downloads),
        identity: Identity::new(key.to_bytes(), secret, has_aes()),
        saver: OnceLock::new(),
        detached_permits: Arc::new(Semaphore::new(DETACHED_EFFECTS_MAX)),
        scan_permits: Arc::new(Semaphore::new(bounds.scans)),
        lookup_permits: Arc::new(Semaphore::new(bounds.scans)),
        snapshot_permits: Arc::new(Semaphore::new(crate::db::snapshot_reader::READS_MAX)),
        snapshots,
        disk_initializer: Arc::new(new_disk::DiskInitializer::new(store_dir, setup)),
        history,
        node: Mutex::new(node),
        wake_node: Notify::new(),
        ban_mark_dirs: BanMarkDirs::new(&store_dir.restrict_setup(setup)),
        state_saved: Notify::new(),
        stopping: AtomicBool::new(false),
    };
    let host = Arc::new(host);
    let saved = Arc::clone(&host);
    let saver = StateSaver::start(state, move |id, done| {
        saved.notify_node(id, NodeEvent::Saved(done));
        saved.state_saved.notify_one();
    });
    let saver = saver.map_err(system_error)?;
    host.saver.get_or_init(|| saver);
    monitor.start(Arc::clone(&host)).map_err(system_error)?;
    Ok((host, ended))
}

/// Ensures that the bucket and the key of quickstart exist.
pub async fn run_quickstart<R: Runtime>(
    host: &Arc<Host<R>>,
    promise: &QuickstartResources,
) -> Result<Option<QuickstartOutcome>, StartupError> {
    let QuickstartResources { buckets, key, minio_key, is_restart, .. } = promise.clone();
    let wanted = QuickstartOptions {
        buckets,
        key,
        minio_key,
        is_restart,
        random_key: KeyPair::from_random(random_bytes()?),
    };
    let view = host.with_node(|node| Arc::clone(node.view()));
    let (task, result) =
        quickstart::create_task(Arc::clone(&view), Seed::new(random_bytes()?), wanted);
    drive_task(host, task, None).await;
    let result = result.get().expect("the task is done").clone();
    quickstart::check_result(&view, result)
}
