//! The host of a node: performs effects with clocks, the database, block files and connections.

use std::{
    collections::BTreeMap,
    mem::DropGuard,
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use mews_core::{
    block::{
        LoadForm, Payload,
        pieces::{LoadedRange, PieceRange},
    },
    effect::{Completion, EffectId, LocalEffect, PeerEffect, PeerError},
    http::RequestHead,
    id::{Hash, NodeId},
    node::{Api, Node, NodeEffect, NodeEvent},
    rpc::{self, Origin},
    store::{Answer, Outcome, Read, digest::FULL_COPY_TABLES, redb::Db},
    task::Task,
    time::Now,
    wire::Identity,
};
use tokio::sync::{Notify, Semaphore};

use crate::{
    clock::Clock,
    db::{file::PageCacheMisses, rows, snapshots::Snapshots, writer::Writer},
    disk::{
        ban_marks::BanMarkDirs, block_cache::BlockCache, blocks::Blocks, history::HistoryFiles,
        state_saver::StateSaver, workers::run_with_permit,
    },
    drive::drive_task,
    http::{
        places::{DownloadLimiter, VisitorLimiter},
        request_client::RequestClient,
        webhook::Webhooks,
    },
    mutex::Mutex,
    peer::{
        links::{self, Links},
        relay::Relay,
    },
    runtime::{Runtime, race, sleep},
    start::{abort::AbortOnPanic, new_disk::DiskInitializer},
    tls::acme,
};

/// The resources for effects, shared by all requests.
pub struct Host<R: Runtime> {
    pub clock: Clock,
    pub id: NodeId,
    pub db: Arc<Db>,
    pub page_cache_misses: Arc<PageCacheMisses>,
    pub writer: Writer,
    pub blocks: Blocks<R>,
    pub runtime: R,
    /// Bounds concurrent scans and listings: each occupies a thread while it runs.
    pub scan_permits: Arc<Semaphore>,
    /// The same for objects that are read from the disk. Separate, so that they do not wait for
    /// scans.
    pub lookup_permits: Arc<Semaphore>,
    pub snapshots: Arc<Snapshots>,
    /// Bounds the reads of snapshots, so that a hung disk takes no more threads.
    pub snapshot_permits: Arc<Semaphore>,
    pub(crate) disk_initializer: Arc<DiskInitializer>,
    pub history: Arc<HistoryFiles>,
    /// The node's state machine. Locked for one step at a time, never across a wait.
    pub node: Mutex<Node>,
    /// Running jobs of the node.
    pub jobs: Mutex<BTreeMap<EffectId, R::Task>>,
    /// Connections to other nodes.
    pub links: Links<R>,
    /// The listening address for connections of other nodes.
    pub rpc_address: Mutex<std::net::SocketAddr>,
    pub relay: Relay<R>,
    pub traffic: Arc<Mutex<mews_core::wire::TrafficSchedule>>,
    pub cache: BlockCache,
    pub webhooks: Webhooks,
    pub(crate) visitors: VisitorLimiter,
    pub(crate) downloads: DownloadLimiter,
    /// The node's keys, for connections to other nodes.
    pub identity: Identity,
    /// Writes the node's small files. Set once, before the node runs.
    pub saver: OnceLock<StateSaver>,
    pub(crate) ban_mark_dirs: BanMarkDirs,
    /// Bounds the effects that continue after the end of their task.
    pub detached_permits: Arc<Semaphore>,
    /// Wakes the node's loop after a change.
    pub wake_node: Notify,
    /// Notified after each save of a state file.
    pub state_saved: Notify,
    /// Set when the process is about to end: jobs that are cut off then have not failed.
    pub stopping: AtomicBool,
}

impl<R: Runtime> Host<R> {
    fn finish_write(
        self: &Arc<Self>,
        outcome: Result<Outcome, PeerError>,
        is_replicated: bool,
    ) -> Completion {
        if is_replicated && !matches!(outcome, Ok(Outcome::Applied(_))) {
            self.with_node(Node::record_failed_store);
        }
        Completion::Committed(outcome)
    }

    /// Whether an upload may wait long, for the uplink or for memory.
    pub(crate) fn needs_heartbeats(self: &Arc<Self>) -> bool {
        self.is_uplink_slow() || self.blocks.are_uploads_waiting()
    }

    pub(crate) fn is_uplink_slow(self: &Arc<Self>) -> bool {
        self.with_node(|node| {
            node.view().peers.values().any(|peer| peer.slow_rates.outgoing.is_some())
        })
    }

    /// Performs an effect on this node or on another one. At a busy node, it is given up when
    /// `abandoned` is ready.
    pub async fn perform_at(
        self: &Arc<Self>,
        at: NodeId,
        effect: PeerEffect,
        origin: Origin,
        abandoned: impl Future<Output = ()>,
    ) -> Completion {
        let is_watched = matches!(effect, PeerEffect::Commit(_)) && !origin.background;
        if is_watched {
            self.with_node_now(|node, now| node.record_commit_start(now, at));
        }
        let completion = self.route_effect(at, effect, origin, abandoned).await;
        if is_watched {
            let has_failed = completion.failure().is_some();
            self.with_node_now(|node, now| node.record_commit_end(now, at, has_failed));
        }
        completion
    }

    async fn route_effect(
        self: &Arc<Self>,
        at: NodeId,
        effect: PeerEffect,
        origin: Origin,
        abandoned: impl Future<Output = ()>,
    ) -> Completion {
        if at != self.id {
            // Jobs bypass the cache: they must learn whether the other node has the block.
            if !origin.background {
                if let PeerEffect::LoadBlock { hash, form: LoadForm::Plain } = effect {
                    let load = Box::pin(self.load_remote_block(at, hash, origin));
                    return Completion::Loaded(load.await);
                }
                if let PeerEffect::LoadPieces { range, fills_cache, .. } = effect {
                    let load = Box::pin(self.load_remote_pieces(at, range, fills_cache, origin));
                    return Completion::LoadedRange(load.await);
                }
            }
            return links::call_peer(self, rpc::build_call(at, effect, origin), abandoned).await;
        }
        match effect {
            PeerEffect::Read(read) => Completion::Read(self.read(read).await),
            PeerEffect::ReadSnapshot { id, read } => {
                let snapshots = Arc::clone(&self.snapshots);
                let work = move || snapshots.read(id, &read);
                let done = run_with_permit(&self.runtime, &self.snapshot_permits, work).await;
                Completion::Read(done.and_then(|answer| answer))
            }
            PeerEffect::Commit(batch) => {
                let is_replicated = batch.is_replicated();
                let outcome = self.writer.commit(batch, None, origin.background, abandoned).await;
                self.finish_write(outcome, is_replicated)
            }
            PeerEffect::StoreBlock { block, then } => {
                let store =
                    self.blocks.store(block, then, &self.writer, origin.background, abandoned);
                self.finish_write(Box::pin(store).await, true)
            }
            PeerEffect::LoadBlock { hash, form } => {
                Completion::Loaded(self.blocks.load(hash, form, origin.background).await)
            }
            PeerEffect::LoadPieces { range, form, .. } => {
                Completion::LoadedRange(self.blocks.load_pieces(range, form).await)
            }
            PeerEffect::Holds(blocks) => {
                Completion::Held(self.blocks.has_blocks(blocks, Arc::clone(&self.db)).await)
            }
            // Tasks answer these themselves for the local node.
            PeerEffect::Ask(_) => Completion::Asked(Err(PeerError::Unreachable)),
        }
    }

    pub async fn perform_local(self: &Arc<Self>, effect: LocalEffect) -> Completion {
        match effect {
            LocalEffect::Chore(chore) => {
                Completion::Chore(self.blocks.run_chore(chore, Arc::clone(&self.db)).await)
            }
            LocalEffect::Snapshot(command) => {
                let snapshots = Arc::clone(&self.snapshots);
                let db = Arc::clone(&self.db);
                let done = self.runtime.run_blocking(move || snapshots.perform(&db, command));
                Completion::Snapshots(done.await.and_then(|done| done))
            }
            LocalEffect::SearchHistory(filter) => {
                let history = Arc::clone(&self.history);
                let search = move || history.search_entries(*filter);
                let found =
                    run_with_permit(&self.runtime, &self.history.search_permit, search).await;
                Completion::Searched(found.unwrap_or_else(|error| Err(error.to_string())))
            }
            LocalEffect::Acme(command) => {
                Completion::Acme(acme::perform_command(&self.runtime, *command).await)
            }
            LocalEffect::Control(command) => {
                let answer = self.with_node_now(|node, now| node.control(now, command));
                self.wake_node.notify_one();
                Completion::Control(answer)
            }
            LocalEffect::InitializeDisk(path) => {
                let initializer = Arc::clone(&self.disk_initializer);
                let done = self.runtime.run_blocking(move || initializer.initialize(&path)).await;
                Completion::Initialized(done.unwrap_or_else(|error| Err(error.to_string())))
            }
            LocalEffect::Alert(delivery) => {
                let sent = Box::pin(crate::alert::deliver_alert(&self.runtime, *delivery));
                Completion::Alerted(sent.await)
            }
            LocalEffect::Notify { webhook, document } => {
                Completion::Notified(self.webhooks.post(&self.runtime, &webhook, document).await)
            }
        }
    }

    async fn load_remote_block(
        self: &Arc<Self>,
        from: NodeId,
        hash: Hash,
        origin: Origin,
    ) -> Result<Payload, PeerError> {
        let fetch = pin!(async {
            let effect = PeerEffect::LoadBlock { hash, form: LoadForm::Plain };
            let call = rpc::build_call(from, effect, origin);
            let Completion::Loaded(loaded) =
                links::call_peer(self, call, std::future::pending()).await
            else {
                unreachable!("the call expects a block")
            };
            (loaded, self.with_node(|node| node.view().slow_rates(from).incoming.is_some()))
        });
        self.cache.load(&self.runtime, &self.blocks.files, (hash, from), fetch).await
    }

    async fn load_remote_pieces(
        self: &Arc<Self>,
        from: NodeId,
        range: PieceRange,
        fills_cache: bool,
        origin: Origin,
    ) -> Result<LoadedRange, PeerError> {
        let fetch = pin!(async {
            if fills_cache {
                let block = Box::pin(self.load_remote_block(from, range.block(), origin)).await;
                return block.map(LoadedRange::Block);
            }
            let effect = PeerEffect::LoadPieces { range, form: LoadForm::Plain, fills_cache };
            let call = rpc::build_call(from, effect, origin);
            let Completion::LoadedRange(loaded) =
                links::call_peer(self, call, std::future::pending()).await
            else {
                unreachable!("the call expects pieces")
            };
            loaded
        });
        self.cache.load_pieces(&self.runtime, &self.blocks.files, (range, from), fetch).await
    }

    /// Answers reads that take microseconds immediately; `None` for others.
    pub fn try_read_inline(&self, at: NodeId, read: &Read) -> Option<Result<Answer, PeerError>> {
        // Keys and buckets are few, and stay in memory.
        let is_cached = matches!(read, Read::Get(keys)
            if keys.iter().all(|(table, _)| FULL_COPY_TABLES.contains(table)));
        let is_slow = || !is_cached && self.page_cache_misses.are_costly();
        (at == self.id && read.is_point_read() && !is_slow()).then(|| rows::read(&self.db, read))
    }

    async fn read(&self, read: Read) -> Result<Answer, PeerError> {
        let threads = if read.is_point_read() { &self.lookup_permits } else { &self.scan_permits };
        let db = Arc::clone(&self.db);
        run_with_permit(&self.runtime, threads, move || rows::read(&db, &read)).await?
    }

    /// Serves a request to its end.
    pub async fn serve_request(
        self: &Arc<Self>,
        api: Api,
        head: RequestHead,
        client: RequestClient<R>,
    ) {
        let downloads = self.downloads.count_taken_places();
        let task = self.with_node_now(|node, now| {
            node.record_downloads(downloads);
            node.admit(api, now, head)
        });
        // Released even if the task panics.
        let released = DropGuard::new(task.origin(), |origin| {
            self.with_node_now(|node, now| node.end_request(now, origin));
        });
        let client = drive_task(self, task, Some(client)).await;
        // A client that sends the rest of its body slowly does not count as a request.
        drop(released);
        if let Some(client) = client {
            client.drain().await;
        }
    }

    /// Changes the node's state, and performs the effects that follow.
    pub fn with_node<T>(self: &Arc<Self>, change: impl FnOnce(&mut Node) -> T) -> T {
        let mut effects = Vec::new();
        let result = {
            let _abort = AbortOnPanic::new("the node");
            let mut node = self.node.lock();
            let result = change(&mut node);
            effects.extend(std::iter::from_fn(|| node.poll_effect()));
            result
        };
        for (id, effect) in effects {
            self.perform_for_node(id, effect);
        }
        result
    }

    /// [`Host::with_node`] for a change that needs the time.
    pub fn with_node_now<T>(self: &Arc<Self>, change: impl FnOnce(&mut Node, Now) -> T) -> T {
        let now = self.clock.now();
        self.with_node(|node| change(node, now))
    }

    fn perform_for_node(self: &Arc<Self>, id: EffectId, effect: NodeEffect) {
        let host = Arc::clone(self);
        match effect {
            NodeEffect::Run(task) => {
                // Locked until the job is inserted, so that its end finds it.
                let mut jobs = self.jobs.lock();
                jobs.insert(id, self.runtime.spawn_cancellable(run_job(host, id, task)));
            }
            NodeEffect::Stop(job) => {
                let job = self.jobs.lock().remove(&job);
                // Dropped without the lock, because the end of the job takes it.
                drop(job);
            }
            NodeEffect::Save { file, bytes } => {
                let saver = self.saver.get().expect("the host is started");
                saver.save(id, file, bytes);
            }
            NodeEffect::SaveBanMark { bytes } => {
                let report = move |result| host.notify_node(id, NodeEvent::Saved(result));
                if let Err(error) = self.ban_mark_dirs.save_mark(bytes, report) {
                    let host = Arc::clone(self);
                    let failed = NodeEvent::Saved(Err(error.to_string()));
                    self.runtime.spawn(async move { host.notify_node(id, failed) });
                }
            }
            NodeEffect::Dial { link, address, expected, leg, segment_size } => {
                links::dial_peer(&host, link, address, expected, leg, segment_size);
            }
            NodeEffect::Close { link } => self.links.close(link),
            NodeEffect::Call { link, priority, message, timeout } => {
                self.runtime.spawn(async move {
                    let links = &host.links;
                    let abandoned = std::future::pending();
                    let memory = message.len();
                    let answer = links.send_request(
                        host.clock,
                        link,
                        priority,
                        (message, memory),
                        timeout.into(),
                        abandoned,
                    );
                    let answer = answer.await;
                    host.notify_node(id, NodeEvent::Answered(answer));
                });
            }
        }
    }

    /// Reports the result of an effect to the node.
    pub fn notify_node(self: &Arc<Self>, id: EffectId, event: NodeEvent) {
        self.with_node_now(|node, now| node.handle_event(now, id, event));
        self.wake_node.notify_one();
    }

    /// Runs the node's timeouts, until it is dropped.
    pub async fn run_node(self: Arc<Self>) {
        let mut named_in = None;
        loop {
            // Requests may wake this loop thousands of times in a second.
            let second = self.clock.now().wall.seconds();
            if named_in.replace(second) != Some(second) {
                crate::start::logger::set_node_names(self.with_node(|node| node.list_peer_names()));
            }
            let next = self.with_node(|node| {
                node.handle_timeout(self.clock.now());
                node.poll_timeout()
            });
            let timeout = sleep::<R>(self.clock, next.map(|(at, _reason)| at));
            race(timeout, self.wake_node.notified()).await;
        }
    }
}

/// Drives a job of the node. It counts as done even if it panics, and the node starts it again when
/// it is due.
async fn run_job<R: Runtime>(host: Arc<Host<R>>, id: EffectId, task: Task) {
    let host = DropGuard::new(host, |host| {
        if host.stopping.load(Ordering::Relaxed) {
            return;
        }
        let job = host.jobs.lock().remove(&id);
        drop(job);
        host.notify_node(id, NodeEvent::Done);
    });
    drive_task(&host, task, None).await;
}
