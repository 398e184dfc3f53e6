//! Background jobs, and other tasks without a client.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::{
    BodyReader, Host, Running,
    cluster::{Cluster, Session},
};
use crate::{
    job::{self, Ended, Job, Slot, Verdict},
    rpc::Origin,
    seed::Seed,
    task::{Cx, Task},
    view::View,
};

/// Wraps a future in a task. Also returns the slot for its result.
fn task<F>(
    view: &Arc<View>,
    seed: Seed,
    flow: impl FnOnce(Cx, Arc<View>) -> F,
) -> (Task, Arc<OnceLock<F::Output>>)
where
    F: Future + Send + 'static,
    F::Output: Send + Sync + 'static,
{
    let slot = Arc::new(OnceLock::new());
    let result = Arc::clone(&slot);
    let task = Task::new("flow", seed, |cx| {
        let flow = flow(cx, Arc::clone(view));
        async move { drop(result.set(flow.await)) }
    });
    (task, slot)
}

impl Host {
    /// Starts a task that has no client.
    pub fn start(&self, task: Task) -> Running {
        Running::start(self, task, BodyReader::new(Bytes::new(), None))
    }

    /// Runs a task without a client to its end.
    pub fn complete(&mut self, task: Task) {
        let mut running = self.start(task);
        while !running.is_done() {
            running.advance(self, 0);
        }
    }

    /// Runs any flow to its end.
    pub fn flow<F>(&mut self, flow: impl FnOnce(Cx, Arc<View>) -> F) -> F::Output
    where
        F: Future + Send + 'static,
        F::Output: Send + Sync + 'static,
    {
        let (task, slot) = task(&self.view, self.seed.child(), flow);
        self.complete(task);
        Arc::into_inner(slot).and_then(OnceLock::into_inner).expect("the flow has ended")
    }

    /// Runs a job to its end.
    pub fn run(&mut self, job: Job) -> Verdict {
        let (task, slot) = job::task(job, self.view.clone(), self.seed.child());
        self.complete(task);
        slot.get().expect("a job leaves a verdict").verdict
    }

    /// Aborts a job after this many steps of its effects. False if it has ended before.
    pub fn break_off(&mut self, job: Job, after: usize) -> bool {
        let (task, _) = job::task(job, self.view.clone(), self.seed.child());
        let mut running = self.start(task);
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
    pub fn flow<F>(&mut self, at: usize, flow: impl FnOnce(Cx, Arc<View>) -> F) -> F::Output
    where
        F: Future + Send + 'static,
        F::Output: Send + Sync + 'static,
    {
        let view = &self.hosts[at].view;
        let origin = Origin::of(&view.ring);
        let (task, slot) = task(view, self.seed.child(), flow);
        self.start(at, task, BodyReader::new(Bytes::new(), None), origin).run(self);
        Arc::into_inner(slot).and_then(OnceLock::into_inner).expect("the flow has ended")
    }

    /// Runs a job of a node to its end.
    pub fn run(&mut self, at: usize, job: Job) -> Verdict {
        self.end(at, job).verdict
    }

    /// Runs a job of a node to its end, and returns its whole result.
    pub fn end(&mut self, at: usize, job: Job) -> Ended {
        let (mut session, slot) = self.job(at, job);
        session.run(self);
        let ended = slot.get().expect("a job leaves a verdict").clone();
        if let Verdict::Synced { version } = ended.verdict {
            self.hosts[at].view_mut().complete = version;
        }
        ended
    }

    /// Starts a job at a node.
    pub fn begin_job(&mut self, at: usize, job: Job) -> Session {
        self.job(at, job).0
    }

    fn job(&mut self, at: usize, job: Job) -> (Session, Slot) {
        let view = self.hosts[at].view.clone();
        let origin = Origin { background: true, ..Origin::of(&view.ring) };
        let (task, slot) = job::task(job, view, self.seed.child());
        (self.start(at, task, BodyReader::new(Bytes::new(), None), origin), slot)
    }
}
