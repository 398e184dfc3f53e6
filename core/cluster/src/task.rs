//! A request of a client or of a peer as a state machine: an `async fn` inside, plain data in and
//! out.
//!
//! A handler is written as a sequence (`read`, then `pull`, then `commit`), but it can await
//! nothing but core effects. `Task::step` polls it once with a no-op waker. During that poll, the
//! task's *context* (outgoing effects, incoming completions, timers) is in a thread-local variable.
//! So [`Cx`] holds only the task's view: no lock, no `unsafe`. The pending effects in the context
//! are the task's visible state; [`Task::waiting_for`] shows them.

mod cx;
mod failures;
mod meter;
mod pages;
mod record;
mod wait;

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use mews_base::{
    id::{NodeId, RequestId, Tenant},
    metrics::Metrics,
    seed::Seed,
    time::{Instant, Now},
};
use mews_http::ResponseHead;
use mews_store::row_limit::RowLimit;

use crate::{
    effect::{Completion, Effect, EffectId},
    history::{RequestFacts, WaitCause, WaitTimes},
    node::pace::Operation,
    rpc::Origin,
    trace::RequestOutcome,
    view::View,
};
use meter::{TaskMeter, count_received_bytes};

pub use cx::Cx;
pub use failures::JobFailures;
pub use meter::TransferredBytes;
pub use pages::PageKind;
pub use record::{ChangeProgress, list_log_fields};
pub use wait::{CommandWait, Wait};

pub use mews_base::time::Reason;

struct TaskContext {
    now: Now,
    started_at: Instant,
    seed: Seed,
    next_id: u64,
    outbox: VecDeque<(EffectId, Effect)>,
    pending: BTreeMap<EffectId, PendingEffect>,
    timers: BTreeMap<(Instant, EffectId), Reason>,
    is_client_gone: bool,
    has_body_begun: bool,
    /// Offered by a handler, until the server of its port takes it.
    early_head: Option<Box<ResponseHead>>,
    /// When long work last finished a block or a page.
    advanced_at: Option<Instant>,
    tenant: Option<Tenant>,
    request: Option<RequestId>,
    /// Goes with the task's calls to other nodes.
    origin: Origin,
    transferred: TransferredBytes,
    /// At most one entry for each kind of work and node.
    page_limits: BTreeMap<PageKind, RowLimit>,
    /// The declared length of the request's body.
    body_len: Option<u64>,
    failed: bool,
    /// Boxed, because only jobs have any.
    job_failures: Option<Box<JobFailures>>,
    progress: ChangeProgress,
    facts: RequestFacts,
    /// Set at the end of a request that belongs in the trace.
    outcome: Option<RequestOutcome>,
    wait_times: WaitTimes,
    /// Set for a slow request, until it is reported.
    held_up_by: Option<WaitCause>,
}

impl TaskContext {
    fn new_id(&mut self) -> EffectId {
        self.next_id += 1;
        EffectId(self.next_id - 1)
    }
}

struct PendingEffect {
    name: &'static str,
    operation: Option<Operation>,
    /// The node that performs the effect, for effects that any node can perform.
    at: Option<NodeId>,
    since: Instant,
    /// Boxed, so that the map of slots stays small.
    completion: Option<Box<Completion>>,
}

thread_local! {
    static CONTEXT: RefCell<Option<Box<TaskContext>>> = const { RefCell::new(None) };
}

fn try_with_context<R>(f: impl FnOnce(&mut TaskContext) -> R) -> Option<R> {
    CONTEXT.with(|context| context.borrow_mut().as_deref_mut().map(f))
}

fn with_context<R>(f: impl FnOnce(&mut TaskContext) -> R) -> R {
    try_with_context(f).expect("core futures are polled by Task alone")
}

struct Timer {
    at: Instant,
    id: EffectId,
}

impl Timer {
    fn start(wait: Duration, reason: Reason) -> Self {
        with_context(|a| {
            let id = a.new_id();
            let at = a.now.mono.after(wait);
            a.timers.insert((at, id), reason);
            Self { at, id }
        })
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        if with_context(|a| a.now.mono >= self.at) { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        try_with_context(|a| a.timers.remove(&(self.at, self.id)));
    }
}

/// One sequential flow as a sans-IO machine. The page of `mews-core` shows its run loop.
pub struct Task {
    name: &'static str,
    meter: Option<TaskMeter>,
    future: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    context: Option<Box<TaskContext>>,
}

impl Task {
    /// A task that runs `flow`. Nothing runs before [`Task::start`].
    pub fn new<F>(
        name: &'static str,
        seed: Seed,
        view: Arc<View>,
        flow: impl FnOnce(Cx) -> F,
    ) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Self {
            name,
            meter: None,
            future: Some(Box::pin(flow(Cx { view }))),
            context: Some(Box::new(TaskContext {
                now: Now::default(),
                started_at: Instant::default(),
                seed,
                next_id: 0,
                outbox: VecDeque::new(),
                pending: BTreeMap::new(),
                timers: BTreeMap::new(),
                is_client_gone: false,
                has_body_begun: false,
                early_head: None,
                advanced_at: None,
                tenant: None,
                request: None,
                origin: Origin::default(),
                transferred: TransferredBytes::default(),
                page_limits: BTreeMap::new(),
                body_len: None,
                failed: false,
                job_failures: None,
                progress: ChangeProgress::None,
                facts: RequestFacts::default(),
                outcome: None,
                wait_times: WaitTimes::default(),
                held_up_by: None,
            })),
        }
    }

    /// The same task, for a client's request. It gets an id, which its calls to other nodes carry.
    #[must_use]
    pub fn with_request_id(mut self, is_administrative: bool) -> Self {
        let context = self.context_mut();
        let request = Some(RequestId::new(context.seed.bytes(), is_administrative));
        context.request = request;
        context.origin.request = request;
        self
    }

    /// The same task, whose calls to other nodes carry `origin`.
    #[must_use]
    pub fn with_origin(mut self, origin: Origin) -> Self {
        let context = self.context_mut();
        context.origin = Origin { request: context.origin.request, ..origin };
        self
    }

    /// The same task of the node `me`, which records its waiting times in these metrics.
    #[must_use]
    pub fn with_metrics(self, me: NodeId, metrics: Arc<Metrics>) -> Self {
        Self { meter: Some(TaskMeter::new(me, metrics)), ..self }
    }

    /// The origin of the task's calls to other nodes. Changes when the task
    /// [renews](Cx::renew_view) its view.
    pub fn origin(&self) -> Origin {
        self.context().origin
    }

    /// The request that the task serves, once known.
    pub fn request_id(&self) -> Option<RequestId> {
        self.context().request
    }

    /// The client's credential, once it is proven.
    pub fn tenant(&self) -> Option<Tenant> {
        self.context().tenant
    }

    /// The task's kind, for logs.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Runs the flow to its first wait. Call once, then drain [`Task::poll_effect`].
    pub fn start(&mut self, now: Now) {
        self.context_mut().started_at = now.mono;
        self.step(now);
    }

    /// Delivers the answer to an effect. Ignores answers to cancelled effects. Then drain
    /// [`Task::poll_effect`].
    pub fn handle_event(&mut self, now: Now, id: EffectId, completion: Completion) {
        self.count_wait(now, id, &completion);
        if self.store_completion(now, id, completion) {
            self.step(now);
        }
    }

    /// Delivers answers that have arrived together. Each step polls all open futures of the flow,
    /// so a flow with hundreds of them needs far less time for one step than for a step after each
    /// answer.
    pub fn handle_events(&mut self, now: Now, answers: Vec<(EffectId, Completion)>) {
        let mut is_awaited = false;
        for (id, completion) in answers {
            // The task has waited only once for all answers.
            if !is_awaited {
                self.count_wait(now, id, &completion);
            }
            is_awaited |= self.store_completion(now, id, completion);
        }
        if is_awaited {
            self.step(now);
        }
    }

    fn count_wait(&mut self, now: Now, id: EffectId, completion: &Completion) {
        if let Some(me) = self.meter.as_ref().map(|meter| meter.me) {
            self.context_mut().count_wait(me, now.mono, id, completion);
        }
    }

    /// Returns whether the flow waits for this answer.
    fn store_completion(&mut self, now: Now, id: EffectId, completion: Completion) -> bool {
        let context = self.context.as_deref_mut().expect("not inside a step");
        let Some(slot) = context.pending.get_mut(&id) else { return false };
        if let Some(meter) = &mut self.meter {
            meter.record_completion(
                (slot.name, slot.operation),
                slot.at,
                (slot.since, now.mono),
                &completion,
            );
        }
        context.transferred.received += count_received_bytes(&completion);
        slot.completion = Some(Box::new(completion));
        true
    }

    /// Notifies the task that time has passed. Spurious calls are harmless. Then drain
    /// [`Task::poll_effect`].
    pub fn handle_timeout(&mut self, now: Now) {
        if self.poll_timeout().is_some_and(|(at, _)| at <= now.mono) {
            self.count_unanswered_wait(now);
            self.step(now);
            // The host would call this again at once, in an endless loop.
            debug_assert!(
                self.is_done() || self.poll_timeout().is_none_or(|(at, _)| at > now.mono),
                "task `{}` has a timer that it does not look at: {:?}",
                self.name,
                self.poll_timeout()
            );
        }
    }

    /// Records that a [patient](mews_http::patience) client sends its body. The task sees that in
    /// its next step.
    pub fn mark_body_begun(&mut self) {
        self.context_mut().has_body_begun = true;
    }

    /// Notifies the task that its client has disconnected. Then drain [`Task::poll_effect`].
    pub fn handle_disconnect(&mut self, now: Now) {
        self.context_mut().is_client_gone = true;
        self.count_unanswered_wait(now);
        self.step(now);
    }

    fn count_unanswered_wait(&mut self, now: Now) {
        if let (Some(meter), Some(context)) = (&self.meter, &mut self.context) {
            context.count_unanswered_wait(meter.me, now.mono);
        }
    }

    /// The next effect to perform. Poll until `None` after `start` and after every `handle_*`.
    #[must_use]
    pub fn poll_effect(&mut self) -> Option<(EffectId, Effect)> {
        let Some((id, effect)) = self.context_mut().outbox.pop_front() else {
            return self.report_waits();
        };
        if let Some(meter) = &self.meter {
            meter.record_start(&effect);
        }
        Some((id, effect))
    }

    /// Reports to the node how long a foreground task has waited.
    fn report_waits(&mut self) -> Option<(EffectId, Effect)> {
        let ended = self.is_done();
        let context = self.context.as_deref_mut().expect("not inside a step");
        let request = context.request?;
        let meter = self.meter.as_mut()?;
        if std::mem::take(&mut context.failed) {
            meter.record_failure();
        }
        if let Some(cause) = context.held_up_by.take() {
            meter.record_slowness(cause);
        }
        let mut waits = meter.take_report(context.now.mono, ended)?;
        waits.is_administrative = request.is_administrative();
        Some((context.new_id(), Effect::Waited(waits)))
    }

    /// When the task needs [`Task::handle_timeout`], and why. May change after every `handle_*`.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<(Instant, Reason)> {
        self.context().timers.first_key_value().map(|((at, _), reason)| (*at, *reason))
    }

    /// Whether the flow has ended. Effects may still be left to drain.
    pub fn is_done(&self) -> bool {
        self.future.is_none()
    }

    /// The effects that the task waits for, each with its start time, oldest first.
    pub fn waiting_for(&self) -> Vec<(&'static str, Instant)> {
        self.context().pending.values().map(|slot| (slot.name, slot.since)).collect()
    }

    /// Whether the task waits for this effect, neither cancelled nor detached.
    pub fn is_waiting_for(&self, id: EffectId) -> bool {
        self.context().pending.contains_key(&id)
    }

    fn context(&self) -> &TaskContext {
        self.context.as_deref().expect("not inside a step")
    }

    fn context_mut(&mut self) -> &mut TaskContext {
        self.context.as_deref_mut().expect("not inside a step")
    }

    fn step(&mut self, now: Now) {
        let Some(flow) = self.future.as_mut() else { return };
        let mut context = self.context.take().expect("a step is not re-entrant");
        context.now = now;
        // After a panic, the thread must not keep this task's context for its next task.
        let guard = ContextGuard::new(context, &mut self.context);
        let done = flow.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
        if done {
            // Drop it while the context is set, so that open waits turn into cancellations.
            self.future = None;
        }
        drop(guard);
        let context = self.context.as_deref().expect("the step has ended");
        assert!(
            done || !context.pending.is_empty() || !context.timers.is_empty(),
            "task `{}` waits for something that is not an effect",
            self.name
        );
    }
}

struct ContextGuard<'a> {
    owner: &'a mut Option<Box<TaskContext>>,
}

impl<'a> ContextGuard<'a> {
    fn new(context: Box<TaskContext>, owner: &'a mut Option<Box<TaskContext>>) -> Self {
        CONTEXT.with(|slot| {
            let before = slot.borrow_mut().replace(context);
            assert!(before.is_none(), "a task was stepped inside a task");
        });
        Self { owner }
    }
}

impl Drop for ContextGuard<'_> {
    fn drop(&mut self) {
        *self.owner = CONTEXT.with(|slot| slot.borrow_mut().take());
    }
}

#[cfg(test)]
mod tests;
