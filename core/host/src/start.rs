//! The start: opens a node's directories and starts its host.

use std::sync::{Arc, Mutex, OnceLock, atomic::AtomicBool};

use mews_core::{
    daemon::{
        bounds::Bounds,
        identity::KeyPair,
        quickstart::{self, Prepared, QuickstartOptions},
        setup::{Promise, Setup},
        startup::StartupError,
        texts::Bound,
    },
    node::{NodeEvent, gossip::Disks},
    seed::Seed,
    store::StoreError,
    wire::Identity,
};
use tokio::sync::{Notify, Semaphore, oneshot};

use crate::{
    block_cache::BlockCache,
    blocks::Blocks,
    drive::drive,
    host::Host,
    http::webhook::Webhooks,
    links::Links,
    machine::{has_aes, random, system},
    peers::DETACHED,
    relay::Relay,
    runtime::Runtime,
    saver::Saver,
    space::Watch,
    store_dir::{Opened, StoreDir},
    writer::Writer,
};

/// The host, and a receiver for the failure of its database.
pub type Started<R> = (Arc<Host<R>>, oneshot::Receiver<Option<StoreError>>);

/// Opens the directories and starts the threads.
pub fn host<R: Runtime>(
    runtime: R,
    place: &StoreDir,
    setup: &Setup,
    bounds: &Bounds,
    bound: &Bound,
) -> Result<Started<R>, StartupError> {
    let webhooks = Webhooks::open(&setup.webhooks)?;
    let Opened { clock, id, key, secret, node, db, files, state, reserve, snapshots } =
        place.open_node(setup, bounds, bound)?;
    let commits = Arc::default();
    let watch = Watch::new(setup, &db, &files, &reserve, &commits);
    let (writer, ended) =
        Writer::start(Arc::clone(&db), Arc::clone(&files), reserve, commits).map_err(system)?;
    let config = &node.view().config;
    let blocks = Blocks::start(runtime.clone(), files, clock, bounds, config).map_err(system)?;
    let writable = setup.data.iter().find(|dir| !dir.read_only);
    let cache =
        BlockCache::new(writable.map(|dir| dir.path.as_str().into()), config.block_cache_size);
    let host = Host {
        clock,
        id,
        db,
        misses: Arc::clone(&place.misses),
        writer,
        blocks,
        runtime,
        jobs: Mutex::default(),
        links: Links::default(),
        rpc_address: std::net::SocketAddr::new(setup.rpc.address.ip(), bound.rpc.port()),
        relay: Relay::default(),
        cache,
        webhooks,
        identity: Identity::new(key.to_bytes(), secret, has_aes()),
        saver: OnceLock::new(),
        detached: Arc::new(Semaphore::new(DETACHED)),
        scans: Arc::new(Semaphore::new(bounds.scans)),
        lookups: Arc::new(Semaphore::new(bounds.scans)),
        snapshots,
        node: Mutex::new(node),
        nudge: Notify::new(),
        stopping: AtomicBool::new(false),
    };
    let host = Arc::new(host);
    let saved = Arc::clone(&host);
    let saver = Saver::start(state, move |id, done| {
        saved.tell_node(id, NodeEvent::Saved(done));
    });
    let saver = saver.map_err(system)?;
    host.saver.get_or_init(|| saver);
    let measured = Arc::clone(&host);
    let measured = move |disks: Disks| {
        let now = measured.clock.now();
        measured.with_node(|node| node.measured(now, disks));
    };
    watch.start(measured).map_err(system)?;
    Ok((host, ended))
}

/// Ensures that the bucket and the key of quickstart exist.
pub async fn quickstart<R: Runtime>(
    host: &Arc<Host<R>>,
    promise: &Promise,
) -> Result<Option<Prepared>, StartupError> {
    let Promise { buckets, key } = promise.clone();
    let wanted = QuickstartOptions { buckets, key, fresh: KeyPair::from_random(random()?) };
    let view = host.with_node(|node| Arc::clone(node.view()));
    let (task, result) = quickstart::task(Arc::clone(&view), Seed::new(random()?), wanted);
    drive(host, task, None).await;
    let result = result.get().expect("the task is done").clone();
    quickstart::settle(&view, result)
}
