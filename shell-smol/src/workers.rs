//! The worker threads, each with an executor of its own.
//!
//! A task stays on its worker. A shared executor would often wake a second thread for a request
//! that the first one can serve, which takes 50 % more CPU time for a single client.

use std::{
    cell::Cell,
    future::Future,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
};

use smol::{
    Executor, Task,
    future::{self, FutureExt},
};

thread_local! {
    /// The index of this thread's executor. Threads that are not workers use the first one.
    static WORKER: Cell<usize> = const { Cell::new(0) };
}

pub struct Workers {
    executors: Vec<Executor<'static>>,
    /// Counts the calls of [`Workers::spawn_on_next`].
    next_worker: AtomicUsize,
}

impl Workers {
    /// Starts all workers but the first, which is the caller of [`Workers::block_on`]. They last as
    /// long as the process.
    pub fn start(count: usize) -> io::Result<&'static Self> {
        let executors = (0..count).map(|_| Executor::new()).collect();
        let workers: &Self =
            Box::leak(Box::new(Self { executors, next_worker: AtomicUsize::new(0) }));
        for worker in 1..count {
            thread::Builder::new().name("worker".to_owned()).spawn(move || workers.run(worker))?;
        }
        Ok(workers)
    }

    /// Runs the first worker on this thread, until `future` is ready.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        smol::block_on(self.executors[0].run(future))
    }

    /// Starts a task on the caller's worker.
    pub fn spawn_here(&self, task: impl Future<Output = ()> + Send + 'static) -> Task<()> {
        self.spawn(WORKER.get(), task)
    }

    /// Starts a task on the next worker, round-robin.
    pub fn spawn_on_next(&self, task: impl Future<Output = ()> + Send + 'static) -> Task<()> {
        self.spawn(self.next_worker.fetch_add(1, Relaxed) % self.executors.len(), task)
    }

    fn spawn(&self, worker: usize, task: impl Future<Output = ()> + Send + 'static) -> Task<()> {
        // The panic has been logged already.
        self.executors[worker].spawn(async { drop(AssertUnwindSafe(task).catch_unwind().await) })
    }

    /// Runs a worker on this thread for ever, through panics.
    fn run(&self, worker: usize) {
        WORKER.set(worker);
        loop {
            // The task that has panicked is gone, and the panic is logged. All others continue.
            let run = || smol::block_on(self.executors[worker].run(future::pending::<()>()));
            drop(catch_unwind(AssertUnwindSafe(run)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn tasks_spread_round_robin_and_children_stay_on_their_worker() {
        let workers = Workers::start(3).unwrap();
        let (report, reports) = mpsc::channel();
        for _ in 0..3 {
            workers.block_on(workers.spawn_on_next(async { panic!("planted") }));
        }
        for _ in 0..6 {
            let report = report.clone();
            workers.block_on(workers.spawn_on_next(async move {
                let parent = thread::current().id();
                let child = async move { report.send((parent, thread::current().id())).unwrap() };
                workers.spawn_here(child).await;
            }));
        }
        let (parents, children): (Vec<_>, Vec<_>) = reports.try_iter().unzip();
        assert_eq!(parents, children);
        let [a, b, c, ..] = parents[..] else { panic!("{parents:?}") };
        assert_eq!(parents, [a, b, c, a, b, c]);
        assert!(a != b && b != c && c != a, "{parents:?}");
    }
}
