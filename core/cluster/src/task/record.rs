//! A task's part in the [history](crate::history), in the [trace](crate::trace) and in the log.

use std::time::Duration;

use mews_base::{id::NodeId, time::Instant};

use super::{CONTEXT, Cx, PendingEffect, Task, TaskContext, Wait, with_context};
use crate::{
    effect::{Completion, Effect, EffectId, LocalEffect},
    history::{
        Action, ActorKind, Record, RequestFacts, WaitCause, WaitTimes,
        search::{Filter, SearchResult},
    },
    node::pace::Operation,
    trace::{RequestOutcome, TraceEntry},
};

/// The log fields of the request that this thread is serving now.
pub fn list_log_fields() -> Vec<(&'static str, String)> {
    // Code that logs while the context is borrowed, or while the thread ends, gets none.
    let fields = CONTEXT.try_with(|context| {
        let context = context.try_borrow().ok()?;
        let TaskContext { request, facts, .. } = context.as_deref()?;
        let actor = if facts.actor == ActorKind::Client { "access_key" } else { "token_id" };
        Some([
            ("request", (*request)?.to_text()),
            (actor, facts.actor_id.clone()),
            ("client", facts.client.clone()),
        ])
    });
    fields.ok().flatten().into_iter().flatten().filter(|(_, value)| !value.is_empty()).collect()
}

/// How far a task has come with its changes. It tells a refusal from an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeProgress {
    None,
    /// A commit was sent. Some nodes may have it, even if it has failed.
    Sent,
    /// The node has executed a command of the operator.
    Applied,
}

impl Cx {
    pub fn note_progress(&self, progress: ChangeProgress) {
        with_context(|a| a.progress = a.progress.max(progress));
    }

    /// The progress since the last call.
    pub fn take_progress(&self) -> ChangeProgress {
        with_context(|a| std::mem::replace(&mut a.progress, ChangeProgress::None))
    }

    /// Reads or changes the facts of the task's request. `access` must not use the `Cx`.
    pub fn with_facts<T>(&self, access: impl FnOnce(&mut RequestFacts) -> T) -> T {
        with_context(|a| access(&mut a.facts))
    }

    /// Names the sender in the history and in all further log lines.
    pub fn set_actor(&self, kind: ActorKind, id: &str, name: &str) {
        self.with_facts(|facts| {
            facts.actor = kind;
            facts.actor_id = id.to_owned();
            facts.actor_name = name.to_owned();
        });
    }

    /// See [`Effect::Record`].
    pub fn record_action(&self, action: Action<'_>) {
        let record = with_context(|a| Record::encode(a.now.wall, a.request, &a.facts, action));
        self.emit(Effect::Record(record));
    }

    /// See [`Task::take_trace_entry`].
    pub fn trace_request(&self, outcome: RequestOutcome) {
        with_context(|a| a.outcome = Some(outcome));
    }

    /// Reports to the node that the request was slow. Returns where it has spent this time.
    pub fn report_slowness(&self, elapsed: Duration) -> String {
        with_context(|a| {
            a.held_up_by = a.wait_times.find_main_cause(elapsed);
            a.wait_times.describe(elapsed)
        })
    }

    /// See [`LocalEffect::SearchHistory`].
    pub fn search_history(&self, filter: Filter) -> Wait<Result<SearchResult, String>> {
        self.issue(Effect::Local(LocalEffect::SearchHistory(Box::new(filter))))
    }
}

impl Task {
    /// After the end of a client's request: its entry for
    /// [`Node::record_request`](crate::node::Node::record_request).
    pub fn take_trace_entry(&mut self) -> Option<TraceEntry> {
        let context = self.context_mut();
        Some(TraceEntry {
            outcome: context.outcome.take()?,
            ended: context.now,
            duration: context.now.mono.since(context.started_at),
            request: context.request,
            transferred: context.transferred,
            facts: std::mem::take(&mut context.facts),
        })
    }
}

impl PendingEffect {
    fn find_cause(&self, me: NodeId) -> WaitCause {
        match (self.at, self.operation) {
            (None, _) if matches!(self.name, "Pull" | "Collect" | "Send") => WaitCause::Client,
            (None, _) => WaitCause::Queue,
            (Some(at), _) if at != me => WaitCause::Peer(at),
            (Some(_), Some(Operation::Read | Operation::Commit)) => WaitCause::MetadataDisk,
            (Some(_), _) => WaitCause::DataDisk,
        }
    }
}

impl TaskContext {
    /// Counts the time since the last step for the effect that has completed.
    pub(super) fn count_wait(
        &mut self,
        me: NodeId,
        now: Instant,
        id: EffectId,
        completion: &Completion,
    ) {
        let mut time = now.since(self.now.mono);
        if time < WaitTimes::WAIT_MIN {
            return;
        }
        let Some(effect) = self.pending.get(&id) else { return };
        if let Completion::Pulled(Ok(pulled)) = completion {
            self.wait_times.add(WaitCause::Queue, pulled.queued.min(time));
            time = time.saturating_sub(pulled.queued);
        }
        self.wait_times.add(effect.find_cause(me), time);
    }

    /// Counts the time until a timeout or a disconnection for the oldest effect without an answer.
    pub(super) fn count_unanswered_wait(&mut self, me: NodeId, now: Instant) {
        let open = self.pending.values().find(|effect| effect.completion.is_none());
        let cause = open.map_or(WaitCause::Queue, |effect| effect.find_cause(me));
        self.wait_times.add(cause, now.since(self.now.mono));
    }
}
