//! Measures a task: its waiting times, and the bytes that it transfers.

use std::sync::Arc;

use mews_base::{id::NodeId, metrics::Metrics, time::Instant};

use crate::{
    effect::{Chunk, Completion, Effect},
    history::WaitCause,
    node::pace::{LOAD_WINDOW, Operation, Waits},
};

/// Bytes of bodies that a task has transferred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransferredBytes {
    /// From its client.
    pub received: u64,
    /// To its client.
    pub sent: u64,
}

/// Records a task's waiting times.
pub(super) struct TaskMeter {
    pub me: NodeId,
    metrics: Arc<Metrics>,
    waits: Waits,
    /// When the waits were last reported.
    reported_at: Instant,
}

impl TaskMeter {
    pub fn new(me: NodeId, metrics: Arc<Metrics>) -> Self {
        Self { me, metrics, waits: Waits::default(), reported_at: Instant::default() }
    }

    pub fn record_failure(&mut self) {
        self.waits.failed = true;
    }

    pub fn record_slowness(&mut self, cause: WaitCause) {
        self.waits.held_up_by = Some(cause);
    }

    pub fn record_start(&self, effect: &Effect) {
        if effect.at().is_some_and(|at| at != self.me) {
            self.metrics.rpc.with_label(effect.name()).count.increment();
        }
    }

    /// Records an effect `at` a node, awaited from `since` until now.
    pub fn record_completion(
        &mut self,
        (name, operation): (&'static str, Option<Operation>),
        at: Option<NodeId>,
        (since, now): (Instant, Instant),
        completion: &Completion,
    ) {
        let took = now.since(since);
        match at {
            Some(at) if at == self.me => {
                self.metrics.storage.with_label(name).record_duration(took)
            }
            Some(_) => self.metrics.rpc.with_label(name).record_reply(took, completion.failure()),
            None => {}
        }
        let operation = if at == Some(self.me) { operation } else { at.map(|_| Operation::Remote) };
        // A failure does not show how long the operation takes.
        if let Some(operation) = operation.filter(|_| completion.failure().is_none()) {
            self.waits.add(operation, took);
        }
    }

    /// The waits to report: every second those so far, and the rest at the task's end.
    pub fn take_report(&mut self, now: Instant, ended: bool) -> Option<Waits> {
        if self.waits.is_empty() || !(ended || now >= self.reported_at.after(LOAD_WINDOW)) {
            return None;
        }
        self.reported_at = now;
        Some(std::mem::take(&mut self.waits))
    }
}

/// Bytes of the client's body in a completion.
#[allow(clippy::wildcard_enum_match_arm, reason = "whatever else it is, it brings none")]
pub(super) fn count_received_bytes(completion: &Completion) -> u64 {
    match completion {
        Completion::Collected(Ok(bytes)) => bytes.len() as u64,
        Completion::Pulled(Ok(pulled)) => match &pulled.chunk {
            Chunk::None => 0,
            Chunk::Inline(bytes) => bytes.len() as u64,
            Chunk::Block(block) => u64::from(block.len()),
        },
        _ => 0,
    }
}
