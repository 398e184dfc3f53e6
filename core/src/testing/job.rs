//! Background jobs, and other tasks without a client.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::{
    BodyReader, Host, RunningTask,
    cluster::{Cluster, Session},
};
use crate::{
    job::{self, Job, JobOutcome, JobResult, ResultSlot},
    node::Service as _,
    rpc::Origin,
    seed::Seed,
    service::Service,
    task::{Cx, Task},
    view::View,
};

/// Wraps a future in a task. Also returns the slot for its result.
fn flow_task<F>(
    view: &Arc<View>,
    seed: Seed,
    flow: impl FnOnce(Cx) -> F,
) -> (Task, Arc<OnceLock<F::Output>>)
where
    F: Future + Send + 'static,
    F::Output: Send + Sync + 'static,
{
    let slot = Arc::new(OnceLock::new());
    let result = Arc::clone(&slot);
    let task = Task::new("flow", seed, Arc::clone(view), |cx| {
        let flow = flow(cx);
        async move { drop(result.set(flow.await)) }
    });
    (task, slot)
}

impl Host {
    /// Starts a task that has no client.
    pub fn start_task(&self, task: Task) -> RunningTask {
        RunningTask::start(self, task, BodyReader::new(Bytes::new(), None))
    }

    /// Runs a task without a client to its end.
    pub fn run_task(&mut self, task: Task) {
        let mut running = self.start_task(task);
        // Detached effects outlive their task.
        while !running.is_done() || !running.queue.is_empty() {
            running.advance(self, 0);
        }
    }

    /// Runs any flow to its end.
    pub fn run_flow<F>(&mut self, flow: impl FnOnce(Cx) -> F) -> F::Output
    where
        F: Future + Send + 'static,
        F::Output: Send + Sync + 'static,
    {
        let (task, slot) = flow_task(&self.view, self.seed.child(), flow);
        self.run_task(task);
        Arc::into_inner(slot).and_then(OnceLock::into_inner).expect("the flow has ended")
    }

    /// Runs a job to its end.
    pub fn run(&mut self, job: Job) -> JobOutcome {
        let (task, slot) = job::create_task(job, self.view.clone(), self.seed.child());
        self.run_task(task);
        slot.get().expect("a job leaves a verdict").outcome
    }

    /// Aborts a job after this many steps of its effects. False if it has ended before.
    pub fn interrupt_job(&mut self, job: Job, after: usize) -> bool {
        let (task, _) = job::create_task(job, self.view.clone(), self.seed.child());
        let mut running = self.start_task(task);
        for _ in 0..after {
            if running.is_done() {
                return false;
            }
            running.advance(self, 0);
        }
        !running.is_done()
    }
}

impl Cluster {
    /// Runs any flow on a node to its end.
    pub fn run_flow<F>(&mut self, at: usize, flow: impl FnOnce(Cx) -> F) -> F::Output
    where
        F: Future + Send + 'static,
        F::Output: Send + Sync + 'static,
    {
        let view = &self.hosts[at].view;
        let origin = Origin::from_ring(&view.ring);
        let (task, slot) = flow_task(view, self.seed.child(), flow);
        self.start_task(at, task, BodyReader::new(Bytes::new(), None), origin).run(self);
        Arc::into_inner(slot).and_then(OnceLock::into_inner).expect("the flow has ended")
    }

    /// Runs a job of a node to its end.
    pub fn run(&mut self, at: usize, job: Job) -> JobOutcome {
        self.run_to_end(at, job).outcome
    }

    /// Runs a job of a node to its end, and returns its whole result.
    pub fn run_to_end(&mut self, at: usize, job: Job) -> JobResult {
        let (mut session, slot) = self.start_job(at, job);
        session.run(self);
        let ended = slot.get().expect("a job leaves a verdict").clone();
        if let JobOutcome::Synced { version } = ended.outcome {
            self.hosts[at].view_mut().complete_version = version;
        }
        ended
    }

    /// Starts a job at a node.
    pub fn begin_job(&mut self, at: usize, job: Job) -> Session {
        self.start_job(at, job).0
    }

    fn start_job(&mut self, at: usize, job: Job) -> (Session, ResultSlot) {
        let view = self.hosts[at].view.clone();
        let origin = Origin { background: true, ..Origin::from_ring(&view.ring) };
        let (task, slot) = Service::default().create_job_task(job, view, self.seed.child());
        (self.start_task(at, task, BodyReader::new(Bytes::new(), None), origin), slot)
    }
}
