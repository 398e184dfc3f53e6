//! Drives one task: performs its effects and returns their completions, until the task is done.

use std::{
    convert::Infallible,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_util::stream::{FuturesUnordered, StreamExt};
use mews_core::{
    effect::{ClientGone, Completion, Effect, EffectId},
    http::decode::BodyError,
    rpc::Origin,
    task::Task,
    time::Instant,
};
use tokio::sync::oneshot;

use crate::{
    body_reader::BodyReader,
    client::Client,
    host::Host,
    runtime::{Runtime, either, sleep},
};

/// The result of an effect, and the body reader if the effect has borrowed it.
type Performed<R> = (Completion, Option<Box<BodyReader<R>>>);

struct Flight<R: Runtime> {
    id: EffectId,
    /// `None` once it is cancelled.
    performing: Option<Pin<Box<dyn Future<Output = Performed<R>> + Send>>>,
    /// Dropped once the task no longer waits for an effect at another node.
    wanted: Option<oneshot::Sender<Infallible>>,
}

impl<R: Runtime> Future for Flight<R> {
    type Output = (EffectId, Option<Performed<R>>);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let id = self.id;
        match &mut self.performing {
            Some(performing) => Poll::Ready((id, Some(ready!(performing.as_mut().poll(cx))))),
            None => Poll::Ready((id, None)),
        }
    }
}

/// The effects of one task, and its client.
struct Driver<'a, R: Runtime> {
    host: &'a Arc<Host<R>>,
    origin: Origin,
    client: Option<Client<R>>,
    flights: FuturesUnordered<Flight<R>>,
    /// Completed immediately, while the task's effects were polled.
    done: Vec<(EffectId, Completion)>,
}

/// Drives `task` to its end, and returns its client. The node's own jobs have none.
pub(crate) async fn drive<R: Runtime>(
    host: &Arc<Host<R>>,
    mut task: Task,
    client: Option<Client<R>>,
) -> Option<Client<R>> {
    let (flights, origin) = (FuturesUnordered::new(), task.origin());
    let mut driver = Driver { host, origin, client, flights, done: Vec::new() };
    let mut gone = driver.client.is_none();
    task.start(host.clock.now());
    loop {
        // A long response renews its origin.
        driver.origin = task.origin();
        while let Some((id, effect)) = task.poll_effect() {
            driver.perform(id, effect);
        }
        driver.release(&task);
        if task.is_done() {
            break;
        }
        if let Some((id, completion)) = driver.done.pop() {
            task.handle_event(host.clock.now(), id, completion);
            continue;
        }
        let timer = task.poll_timeout().map(|(at, _reason)| at);
        match driver.next(timer, gone).await {
            Happened::Done(id, completion) => task.handle_event(host.clock.now(), id, completion),
            Happened::Nothing => {}
            Happened::Gone => {
                gone = true;
                task.handle_disconnect(host.clock.now());
            }
            Happened::Timeout => task.handle_timeout(host.clock.now()),
        }
    }
    driver.detach().await;
    driver.client
}

enum Happened {
    Done(EffectId, Completion),
    /// A cancelled effect has ended.
    Nothing,
    Gone,
    Timeout,
}

impl<R: Runtime> Driver<'_, R> {
    fn perform(&mut self, id: EffectId, effect: Effect) {
        match effect {
            Effect::Cancel(cancelled) => {
                let cancelled = self.flights.iter_mut().find(|flight| flight.id == cancelled);
                if let Some(flight) = cancelled {
                    flight.performing = None;
                }
            }
            Effect::Read { at, read } => match self.host.read_now(at, &read) {
                Some(answer) => self.done.push((id, Completion::Read(answer))),
                None => self.perform_by_host(id, Effect::Read { at, read }),
            },
            Effect::LoadBlock { at, hash, .. } if at == self.host.id && self.has_reserved() => {
                let host = Arc::clone(self.host);
                self.start(id, async move {
                    (Completion::Loaded(host.blocks.load_reserved(hash).await), None)
                });
            }
            effect @ (Effect::Commit { .. }
            | Effect::StoreBlock { .. }
            | Effect::LoadBlock { .. }
            | Effect::Holds { .. }
            | Effect::Chore(_)
            | Effect::Snapshot(_)
            | Effect::Acme(_)
            | Effect::Control(_)
            | Effect::Ask { .. }
            | Effect::Notify { .. }) => self.perform_by_host(id, effect),
            Effect::Open(intake) => self.client().open(intake),
            Effect::Respond { head, body } => self.client().respond(head, body),
            Effect::Waited(waits) => {
                let now = self.host.clock.now();
                self.host.with_node(|node| node.waited(now, &waits));
            }
            Effect::Pull { block, inline } => match self.client().pump.take() {
                None => self.done.push((id, Completion::Pulled(Err(BodyError::Incomplete)))),
                Some(mut pump) => self.start(id, async move {
                    let pulled = pump.pull(block, inline).await;
                    (Completion::Pulled(pulled), Some(pump))
                }),
            },
            Effect::Collect { max } => match self.client().pump.take() {
                None => self.done.push((id, Completion::Collected(Err(BodyError::Incomplete)))),
                Some(mut pump) => self.start(id, async move {
                    let collected = pump.collect(max).await;
                    (Completion::Collected(collected), Some(pump))
                }),
            },
            Effect::Reserve { bytes, spare: true, public } => {
                let reserved = self.client().memory.reserve_spare(bytes, public);
                self.done.push((id, Completion::Reserved(reserved)));
            }
            Effect::Reserve { bytes, spare: false, public } => {
                let memory = self.client().memory.clone();
                self.start(id, async move {
                    memory.reserve(bytes, public).await;
                    (Completion::Reserved(true), None)
                });
            }
            Effect::Send(bytes) => {
                let bytes = self.client().memory.send(bytes);
                let stream = self.client().stream.clone().expect("the response is a stream");
                self.start(id, async move {
                    let sent = stream.send(bytes).await.map_err(|_| ClientGone);
                    (Completion::Sent(sent), None)
                });
            }
        }
    }

    fn client(&mut self) -> &mut Client<R> {
        self.client.as_mut().expect("the node's jobs ask for nothing of a client")
    }

    /// Whether the blocks that the task loads have memory already.
    fn has_reserved(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.memory.has_reserved())
    }

    fn perform_by_host(&mut self, id: EffectId, effect: Effect) {
        let (host, origin) = (Arc::clone(self.host), self.origin);
        let (wanted, unwanted) = oneshot::channel();
        let wanted = effect.at().filter(|at| *at != host.id).map(|_| wanted);
        let unwanted = async { drop(unwanted.await) };
        let performing = async move { (host.perform(effect, origin, unwanted).await, None) };
        self.flights.push(Flight { id, performing: Some(Box::pin(performing)), wanted });
    }

    /// Abandons the effects that the task no longer waits for. A write that has its quorum does not wait until a busy
    /// replica has room, because its blocks would fill the memory meanwhile. That replica gets the data later.
    fn release(&mut self, task: &Task) {
        for flight in self.flights.iter_mut() {
            flight.wanted.take_if(|_| !task.awaits(flight.id));
        }
    }

    /// Lets the task's remaining effects continue in the background. Each ends after a peer's timeout, or as soon as
    /// the own disk allows.
    async fn detach(&mut self) {
        if self.flights.is_empty() {
            return;
        }
        // Nothing wakes cancelled ones.
        let flights = std::mem::take(&mut self.flights).into_iter();
        let mut flights: FuturesUnordered<_> =
            flights.filter(|flight| flight.performing.is_some()).collect();
        if flights.is_empty() {
            return;
        }
        let going_on = async move { while flights.next().await.is_some() {} };
        match Arc::clone(&self.host.detached).try_acquire_owned() {
            Ok(permit) => self.host.runtime.spawn(async move {
                going_on.await;
                drop(permit);
            }),
            Err(_) => going_on.await,
        }
    }

    fn start(
        &mut self,
        id: EffectId,
        performing: impl Future<Output = Performed<R>> + Send + 'static,
    ) {
        let performing = Some(Box::pin(performing) as _);
        self.flights.push(Flight { id, performing, wanted: None });
    }

    async fn next(&mut self, timer: Option<Instant>, gone: bool) -> Happened {
        let Self { host, client, flights, .. } = self;
        let landed = async {
            match flights.next().await {
                Some(flight) => Ok(flight),
                None => std::future::pending().await,
            }
        };
        let gone = async {
            match client {
                Some(client) if !gone => client.gone().await,
                _ => std::future::pending().await,
            }
            Err(Happened::Gone)
        };
        let timeout = async {
            sleep::<R>(host.clock, timer).await;
            Err(Happened::Timeout)
        };
        match either(landed, either(gone, timeout)).await {
            Err(happened) => happened,
            Ok((_, None)) => Happened::Nothing,
            Ok((id, Some((completion, pump)))) => {
                if let (Some(client), Some(pump)) = (&mut self.client, pump) {
                    client.pump = Some(pump);
                }
                Happened::Done(id, completion)
            }
        }
    }
}
