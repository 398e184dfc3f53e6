//! Bounds the threads that work on block files, and replaces them when a data directory stalls.
//!
//! The block store keeps later calls away from that directory. So it takes one set of threads for
//! its reads and one for its writes at most, however long it hangs.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use mews_core::{block::files::BlockStore, effect::PeerError};
use tokio::sync::{Semaphore, watch};

use super::block_writers::{BlockWriters, WriteLimits};
use crate::runtime::{Runtime, race};

/// How often work that waits for a slow directory looks at it.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One set of threads. They end once their work is done and the set is replaced.
pub struct WorkerSet {
    pub writers: BlockWriters,
    /// For the runtime's blocking threads.
    pub permits: Arc<Semaphore>,
}

pub struct Workers {
    files: Arc<BlockStore>,
    limits: WriteLimits,
    threads: usize,
    current: watch::Sender<Arc<WorkerSet>>,
}

impl Workers {
    pub fn start(files: &Arc<BlockStore>, limits: WriteLimits, threads: usize) -> io::Result<Self> {
        let current = watch::Sender::new(start_set(files, limits, threads)?);
        Ok(Self { files: Arc::clone(files), limits, threads, current })
    }

    /// Call when [`BlockStore::tick`] asks for it.
    pub fn replace(&self) {
        match start_set(&self.files, self.limits, self.threads) {
            Ok(set) => drop(self.current.send_replace(set)),
            Err(error) => {
                log::error!("cannot start threads for the disks that still work: {error}")
            }
        }
    }

    /// Runs idempotent work. If a directory stalls meanwhile, new threads try without it. Work that
    /// needs that directory fails only once it hangs.
    pub async fn run<R: Runtime, T, F>(
        &self,
        attempt: impl Fn(Arc<WorkerSet>) -> F,
    ) -> Result<T, PeerError>
    where
        F: Future<Output = Result<T, PeerError>>,
    {
        let mut sets = self.current.subscribe();
        let first = Arc::clone(&sets.borrow_and_update());
        // The first attempt goes on, because on a disk that is only slow, each further one would be
        // slow too.
        let detour = async {
            wait_for_replacement(&mut sets).await;
            loop {
                let set = Arc::clone(&sets.borrow_and_update());
                let again =
                    async { Some(Box::pin(self.retry_while_slow::<R, _, _>(set, &attempt)).await) };
                let replaced = async {
                    wait_for_replacement(&mut sets).await;
                    None
                };
                if let Some(result) = race(again, replaced).await {
                    return result;
                }
            }
        };
        race(self.retry_while_slow::<R, _, _>(first, &attempt), detour).await
    }

    async fn retry_while_slow<R: Runtime, T, F>(
        &self,
        set: Arc<WorkerSet>,
        attempt: &impl Fn(Arc<WorkerSet>) -> F,
    ) -> Result<T, PeerError>
    where
        F: Future<Output = Result<T, PeerError>>,
    {
        loop {
            let was_slow = self.files.has_slow_dir();
            match attempt(Arc::clone(&set)).await {
                Err(PeerError::Disk(_)) if was_slow || self.files.has_slow_dir() => {}
                result => return result,
            }
            while self.files.has_slow_dir() {
                R::sleep_until(Instant::now() + SLOW_POLL_INTERVAL).await;
            }
        }
    }
}

fn start_set(
    files: &Arc<BlockStore>,
    limits: WriteLimits,
    threads: usize,
) -> io::Result<Arc<WorkerSet>> {
    let writers = BlockWriters::start(files, limits)?;
    Ok(Arc::new(WorkerSet { writers, permits: Arc::new(Semaphore::new(threads)) }))
}

async fn wait_for_replacement(sets: &mut watch::Receiver<Arc<WorkerSet>>) {
    sets.changed().await.expect("the sender outlives its work");
}

/// Runs blocking work once it has a permit. The work keeps that, because a cancelled wait does not
/// stop its thread.
pub async fn run_with_permit<T: Send + 'static>(
    runtime: &impl Runtime,
    permits: &Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, PeerError> {
    let permit = Arc::clone(permits).acquire_owned().await;
    let work = move || {
        let _permit = permit;
        work()
    };
    runtime.run_blocking(work).await
}
