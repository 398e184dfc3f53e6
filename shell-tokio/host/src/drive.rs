//! Drives one task: performs its effects and returns their completions, until the task is done.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_util::{
    FutureExt,
    stream::{FuturesUnordered, StreamExt},
};
use mews_core::{
    effect::{ClientEffect, Completion, Effect, EffectId, PeerEffect},
    http::decode::BodyError,
    id::{NodeId, Tenant},
    lease::LeaseRequest,
    rpc::Origin,
    task::Task,
    time::Instant,
};
use tokio::sync::oneshot;

use crate::{
    buffers::ConnectionMemory,
    host::Host,
    http::{body_reader::BodyReader, request_client::RequestClient},
    runtime::{Runtime, race, sleep},
};

/// From this many effects under way, a task gets all answers that are ready at once. Below it, a
/// step costs little.
const BATCH_FROM: usize = 64;

/// The result of an effect, and the body reader if the effect has borrowed it.
type EffectResult<R> = (Completion, Option<Box<BodyReader<R>>>);

struct PendingEffect<R: Runtime> {
    id: EffectId,
    /// `None` once it is cancelled.
    future: Option<Pin<Box<dyn Future<Output = EffectResult<R>> + Send>>>,
    /// Dropped once the task no longer waits for a write, or for an effect at another node.
    abandon_on_drop: Option<oneshot::Sender<!>>,
}

impl<R: Runtime> Future for PendingEffect<R> {
    type Output = (EffectId, Option<EffectResult<R>>);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let id = self.id;
        match &mut self.future {
            Some(future) => Poll::Ready((id, Some(ready!(future.as_mut().poll(cx))))),
            None => Poll::Ready((id, None)),
        }
    }
}

/// The effects of one task, and its client.
struct Driver<'a, R: Runtime> {
    host: &'a Arc<Host<R>>,
    origin: Origin,
    tenant: Tenant,
    /// The holder of the task's leases, from the first one on.
    leases: Option<ConnectionMemory>,
    client: Option<RequestClient<R>>,
    pending: FuturesUnordered<PendingEffect<R>>,
    /// Completed immediately, while the task's effects were polled.
    completed: Vec<(EffectId, Completion)>,
}

/// Drives `task` to its end, and returns its client. The node's own jobs have none.
pub(crate) async fn drive_task<R: Runtime>(
    host: &Arc<Host<R>>,
    mut task: Task,
    client: Option<RequestClient<R>>,
) -> Option<RequestClient<R>> {
    let pending = FuturesUnordered::new();
    let origin = task.origin();
    let mut driver = Driver {
        host,
        origin,
        tenant: Tenant::default(),
        leases: None,
        client,
        pending,
        completed: Vec::new(),
    };
    let mut is_disconnected = driver.client.is_none();
    task.start(host.clock.now());
    loop {
        // A long response renews its origin.
        driver.origin = task.origin();
        if let (Some(client), Some(tenant)) = (&mut driver.client, task.tenant()) {
            client.mark_proven(tenant);
            driver.tenant = tenant;
        }
        if driver.client.as_ref().is_some_and(RequestClient::has_body_begun) {
            task.mark_body_begun();
        }
        while let Some((id, effect)) = task.poll_effect() {
            driver.perform(id, effect);
        }
        driver.abandon_unneeded(&task);
        if task.is_done() {
            break;
        }
        if driver.pending.len() >= BATCH_FROM {
            driver.collect_completed();
            if !driver.completed.is_empty() {
                task.handle_events(host.clock.now(), std::mem::take(&mut driver.completed));
                continue;
            }
        }
        if let Some((id, completion)) = driver.completed.pop() {
            task.handle_event(host.clock.now(), id, completion);
            continue;
        }
        let timer = task.poll_timeout().map(|(at, _reason)| at);
        match driver.wait_for_event(timer, is_disconnected).await {
            DriverEvent::Completed(id, completion) => {
                task.handle_event(host.clock.now(), id, completion)
            }
            DriverEvent::Cancelled => {}
            DriverEvent::Disconnected => {
                is_disconnected = true;
                task.handle_disconnect(host.clock.now());
            }
            DriverEvent::Timeout => task.handle_timeout(host.clock.now()),
        }
    }
    let cut = driver.client.as_mut().and_then(RequestClient::end_request);
    if let Some(mut entry) = task.take_trace_entry() {
        if let Some(reason) = cut {
            entry.record_cut(reason);
        }
        host.with_node(|node| node.record_request(entry));
    }
    driver.detach_pending().await;
    driver.client
}

enum DriverEvent {
    Completed(EffectId, Completion),
    /// A cancelled effect has ended.
    Cancelled,
    Disconnected,
    Timeout,
}

impl<R: Runtime> Driver<'_, R> {
    fn perform(&mut self, id: EffectId, effect: Effect) {
        match effect {
            Effect::Cancel(cancelled) => {
                let cancelled = self.pending.iter_mut().find(|flight| flight.id == cancelled);
                if let Some(flight) = cancelled {
                    flight.future = None;
                }
            }
            Effect::At(at, effect) => self.perform_at(id, at, effect),
            Effect::Local(effect) => {
                let host = Arc::clone(self.host);
                self.start_effect(id, async move { (host.perform_local(effect).await, None) });
            }
            Effect::Client(effect) => self.perform_for_client(id, effect),
            Effect::Lease(request) => self.lease_memory(id, request),
            Effect::Record(record) => self.host.history.append_record(&record),
            Effect::Waited(waits) => {
                self.host.with_node_now(|node, now| node.record_waits(now, &waits));
            }
        }
    }

    fn perform_at(&mut self, id: EffectId, at: NodeId, effect: PeerEffect) {
        if let PeerEffect::Read(read) = &effect
            && let Some(answer) = self.host.try_read_inline(at, read)
        {
            return self.completed.push((id, Completion::Read(answer)));
        }
        let host = Arc::clone(self.host);
        let origin = self.origin;
        if let PeerEffect::LoadBlock { hash, form } = effect
            && at == host.id
            && self.has_reserved()
        {
            return self.start_effect(id, async move {
                let loaded = host.blocks.load_reserved(hash, form, origin.background).await;
                (Completion::Loaded(loaded), None)
            });
        }
        if let PeerEffect::LoadPieces { range, form, .. } = effect
            && at == host.id
            && self.has_reserved()
        {
            return self.start_effect(id, async move {
                (Completion::LoadedRange(host.blocks.load_reserved_pieces(range, form).await), None)
            });
        }
        let (abandon_on_drop, abandoned) = oneshot::channel();
        let may_abandon = at != host.id
            || matches!(effect, PeerEffect::Commit(_) | PeerEffect::StoreBlock { .. });
        let abandon_on_drop = may_abandon.then_some(abandon_on_drop);
        let abandoned = async { drop(abandoned.await) };
        let future = async move { (host.perform_at(at, effect, origin, abandoned).await, None) };
        self.pending.push(PendingEffect { id, future: Some(Box::pin(future)), abandon_on_drop });
    }

    fn lease_memory(&mut self, id: EffectId, request: LeaseRequest) {
        let host = Arc::clone(self.host);
        let tenant = self.tenant;
        let memory = self.leases.get_or_insert_with(|| host.blocks.new_connection_memory()).clone();
        self.start_effect(id, async move {
            (Completion::Leased(host.blocks.lease_memory(&memory, tenant, request).await), None)
        });
    }

    fn perform_for_client(&mut self, id: EffectId, effect: ClientEffect) {
        let tenant = self.tenant;
        match effect {
            ClientEffect::Open(decoder) => self.client().open_body(decoder),
            ClientEffect::Respond { head, body } => self.client().respond(head, body),
            ClientEffect::Pull { block, inline } => match self.client().body_reader.take() {
                None => self.completed.push((id, Completion::Pulled(Err(BodyError::Incomplete)))),
                Some(mut body_reader) => self.start_effect(id, async move {
                    let pulled = body_reader.pull(tenant, block, inline).await;
                    (Completion::Pulled(pulled), Some(body_reader))
                }),
            },
            ClientEffect::Collect { max } => match self.client().body_reader.take() {
                None => {
                    self.completed.push((id, Completion::Collected(Err(BodyError::Incomplete))))
                }
                Some(mut body_reader) => self.start_effect(id, async move {
                    let collected = body_reader.collect(tenant, max).await;
                    (Completion::Collected(collected), Some(body_reader))
                }),
            },
            ClientEffect::Reserve { bytes, spare: true, .. } => {
                let claim = self.client().build_claim(tenant);
                let reserved = self.client().memory.reserve_spare(bytes, claim);
                self.completed.push((id, Completion::Reserved(reserved)));
            }
            ClientEffect::Reserve { bytes, spare: false, public } => {
                let host = self.host;
                let owner = if public { Tenant::default() } else { tenant };
                if !self.client().admit_download(host, owner) {
                    return self.completed.push((id, Completion::Reserved(false)));
                }
                let claim = self.client().build_claim(tenant);
                let memory = self.client().memory.clone();
                self.start_effect(id, async move {
                    memory.reserve(bytes, claim).await;
                    (Completion::Reserved(true), None)
                });
            }
            ClientEffect::AskShare => {
                let share = self.client().memory.find_share();
                self.completed.push((id, Completion::Share(share)));
            }
            ClientEffect::Send(bytes) => {
                let sent = self.client().send_piece(bytes);
                self.start_effect(id, async move { (Completion::Sent(sent.await), None) });
            }
        }
    }

    fn client(&mut self) -> &mut RequestClient<R> {
        self.client.as_mut().expect("the node's jobs ask for nothing of a client")
    }

    /// Whether the blocks that the task loads have memory already.
    fn has_reserved(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.memory.has_reserved())
            || self
                .leases
                .as_ref()
                .is_some_and(|it| it.upload.holds_memory() || it.download.holds_memory())
    }

    /// Abandons the effects that the task no longer waits for. A write that has its quorum does not
    /// wait until a busy replica has room, because its blocks would fill the memory meanwhile. That
    /// replica gets the data later.
    fn abandon_unneeded(&mut self, task: &Task) {
        for flight in self.pending.iter_mut() {
            flight.abandon_on_drop.take_if(|_| !task.is_waiting_for(flight.id));
        }
    }

    /// Lets the task's remaining effects continue in the background. Each ends after a peer's
    /// timeout, or as soon as the own disk allows.
    async fn detach_pending(&mut self) {
        if self.pending.is_empty() {
            return;
        }
        // Nothing wakes cancelled ones.
        let pending = std::mem::take(&mut self.pending).into_iter();
        let mut pending: FuturesUnordered<_> =
            pending.filter(|flight| flight.future.is_some()).collect();
        if pending.is_empty() {
            return;
        }
        let finish_all = async move { while pending.next().await.is_some() {} };
        match Arc::clone(&self.host.detached_permits).try_acquire_owned() {
            Ok(permit) => self.host.runtime.spawn(async move {
                finish_all.await;
                drop(permit);
            }),
            Err(_) => finish_all.await,
        }
    }

    fn start_effect(
        &mut self,
        id: EffectId,
        future: impl Future<Output = EffectResult<R>> + Send + 'static,
    ) {
        let future = Some(Box::pin(future) as _);
        self.pending.push(PendingEffect { id, future, abandon_on_drop: None });
    }

    async fn wait_for_event(&mut self, timer: Option<Instant>, gone: bool) -> DriverEvent {
        let Self { host, client, pending, .. } = self;
        let completed = async {
            match pending.next().await {
                Some(flight) => Ok(flight),
                None => std::future::pending().await,
            }
        };
        let gone = async {
            match client {
                Some(client) if !gone => client.wait_for_disconnect().await,
                _ => std::future::pending().await,
            }
            Err(DriverEvent::Disconnected)
        };
        let timeout = async {
            sleep::<R>(host.clock, timer).await;
            Err(DriverEvent::Timeout)
        };
        match race(completed, race(gone, timeout)).await {
            Err(event) => event,
            Ok((_, None)) => DriverEvent::Cancelled,
            Ok((id, Some(result))) => DriverEvent::Completed(id, self.return_reader(result)),
        }
    }

    /// Moves the effects that have ended to `completed`, without waiting for any.
    fn collect_completed(&mut self) {
        while let Some(Some((id, result))) = self.pending.next().now_or_never() {
            if let Some(result) = result {
                let completion = self.return_reader(result);
                self.completed.push((id, completion));
            }
        }
    }

    /// Gives a borrowed body reader back to the client.
    fn return_reader(&mut self, (completion, body_reader): EffectResult<R>) -> Completion {
        if let (Some(client), Some(body_reader)) = (&mut self.client, body_reader) {
            client.body_reader = Some(body_reader);
        }
        completion
    }
}
