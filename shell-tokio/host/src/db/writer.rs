//! The writer thread: the only one that commits to the database.

use std::{
    fs, io,
    path::PathBuf,
    pin::pin,
    sync::{Arc, Weak},
    thread,
    time::{Duration, Instant},
};

use futures_util::future::maybe_done;
use mews_core::{
    block::{deferred::DeferredBlock, files::BlockPin},
    daemon::messages,
    effect::PeerError,
    store::{
        self, Batch, Outcome, StoreError,
        group::{CommitQueue, QueuedBatch},
        redb::{Db, is_page_damage},
        reserve::SpaceReserve,
    },
    time::{self, Timestamp},
};
use tokio::sync::{mpsc, oneshot};

use crate::{
    db::commit_timer::CommitTimer, disk::ballast::Ballast, peer::DETACHED_EFFECTS_MAX,
    runtime::race, start::abort::AbortOnPanic,
};

/// Batches in the writer's queue. Each further one waits only as long as its task does.
/// A queue as long as a group keeps the writer busy.
const QUEUE_LEN: usize = store::group::GROUP_BATCHES_MAX;

// A hung disk keeps a group and the queue. If these took all permits, no task with a detached
// effect could end.
const _: () = assert!(store::group::GROUP_BATCHES_MAX + QUEUE_LEN < DETACHED_EFFECTS_MAX);

/// The block that a batch refers to.
pub struct StoredBlock {
    /// Kept until the commit is over, even if its waiter is cancelled: until the batch has made its
    /// reference, only the pin protects the block.
    pub _pin: BlockPin,
    /// Set if its file is not durable.
    pub deferred: Option<DeferredBlock>,
}

/// The queue of the writer thread.
#[derive(Clone)]
pub struct Writer {
    queue: mpsc::Sender<QueuedBatch<CommitWaiter>>,
    reserve: Arc<SpaceReserve>,
    ballast: Arc<Ballast>,
}

struct CommitWaiter {
    done: oneshot::Sender<Result<Outcome, PeerError>>,
    block: Option<Box<StoredBlock>>,
    /// For a background batch: alive until its caller abandons or cancels the commit. The writer
    /// may then remove the batch from its queue.
    interest: Weak<()>,
}

impl CommitWaiter {
    fn is_abandoned(&self) -> bool {
        self.interest.strong_count() == 0
    }

    fn complete(self, outcome: Result<Outcome, PeerError>) {
        // The waiter may be cancelled; the commit remains.
        drop(self.done.send(outcome));
    }
}

impl Writer {
    /// Starts the thread. The receiver learns of its end: with an error if the database has failed,
    /// with `None` after the last `Writer` was dropped.
    pub fn start(
        db: Arc<Db>,
        database_path: PathBuf,
        reserve: Arc<SpaceReserve>,
        ballast: Arc<Ballast>,
        commits: Arc<CommitTimer>,
    ) -> io::Result<(Self, oneshot::Receiver<Option<StoreError>>)> {
        let (queue, mut batches) = mpsc::channel(QUEUE_LEN);
        let (ended, end) = oneshot::channel();
        let space = Arc::clone(&reserve);
        thread::Builder::new().name("writer".to_owned()).spawn(move || {
            // After a panic within a transaction, the process cannot continue.
            let _abort = AbortOnPanic::new("the writer").with_advice(messages::DAMAGED_DATABASE);
            let result = run_writer(&db, database_path, (&space, &commits), &mut batches);
            // From now on, batches are refused immediately.
            drop(batches);
            // Without a receiver, the process is ending anyway.
            drop(ended.send(result.err()));
        })?;
        Ok((Self { queue, reserve, ballast }, end))
    }

    /// Causes a commit, which records the damaged rows that were met. Does not wait: the caller
    /// repeats the call until the damage is on record.
    pub fn record_damage(&self) {
        if !self.ballast.is_waiting()
            && let Ok(place) = self.queue.try_reserve()
        {
            let (done, _) = oneshot::channel();
            let batch = Batch::new(Timestamp(0), Vec::new());
            let waiter = CommitWaiter { done, block: None, interest: Weak::new() };
            place.send(QueuedBatch { batch, waiter, is_background: false, block_bytes: 0 });
        }
    }

    /// Commits a batch, and waits until it is durable. Fails if the database has failed, or if its
    /// disk is full. Once `abandoned`, it does not wait for room in the queue, and a background
    /// batch waits only briefly for its admission.
    pub async fn commit(
        &self,
        mut batch: Batch,
        block: Option<Box<StoredBlock>>,
        is_background: bool,
        abandoned: impl Future<Output = ()>,
    ) -> Result<Outcome, PeerError> {
        if self.ballast.is_waiting() {
            return Err(PeerError::MetadataFull);
        }
        self.ballast.retry_if_refused(|| self.reserve.admit(&batch))?;
        let (done, outcome) = oneshot::channel();
        let mut abandoned = pin!(maybe_done(abandoned));
        let place = reserve_place(&self.queue, abandoned.as_mut()).await?;
        self.reserve.bypass_trash_if_refusing(&mut batch);
        let deferred = block.as_ref().and_then(|block| block.deferred.as_ref());
        let block_bytes = deferred.map_or(0, DeferredBlock::stored_len);
        let interest = is_background.then(|| Arc::new(()));
        let weak = interest.as_ref().map_or_default(Arc::downgrade);
        let waiter = CommitWaiter { done, block, interest: weak };
        place.send(QueuedBatch { batch, waiter, is_background, block_bytes });
        let lose_interest = async {
            if let Some(interest) = interest {
                abandoned.await;
                drop(interest);
            }
            std::future::pending().await
        };
        race(outcome, lose_interest).await.unwrap_or(Err(PeerError::Store(StoreError::Closed)))
    }
}

/// Waits for room in the queue, but only until `abandoned`. Otherwise, detached commits would pile
/// up behind a hung disk.
async fn reserve_place<T>(
    queue: &mpsc::Sender<T>,
    abandoned: impl Future<Output = ()>,
) -> Result<mpsc::Permit<'_, T>, PeerError> {
    // On tokio, `reserve` may yield although the queue has room.
    if let Ok(place) = queue.try_reserve() {
        return Ok(place);
    }
    let reserved =
        async { queue.reserve().await.map_err(|_| PeerError::Store(StoreError::Closed)) };
    let given_up = async {
        abandoned.await;
        Err(PeerError::Busy)
    };
    // Boxed, because the future of each effect would have its size.
    Box::pin(race(reserved, given_up)).await
}

fn run_writer(
    db: &Db,
    database_path: PathBuf,
    (space, commits): (&SpaceReserve, &CommitTimer),
    arrivals: &mut mpsc::Receiver<QueuedBatch<CommitWaiter>>,
) -> Result<(), StoreError> {
    let started = Instant::now();
    let now = || time::Instant(0).after(started.elapsed());
    let mut queue = CommitQueue::default();
    let mut checkpoints = CheckpointSchedule { interval: CHECKPOINT_CHANGES_MAX, database_path };
    loop {
        for waiter in queue.remove_abandoned(now(), CommitWaiter::is_abandoned) {
            waiter.complete(Err(PeerError::Busy));
        }
        if queue.is_empty() {
            let Some(first) = arrivals.blocking_recv() else { return Ok(()) };
            queue.push(now(), first);
        }
        // A disk that does not report its space may be full.
        let full_disk = space.is_disk_full().unwrap_or(true);
        let arrived_at = now();
        while queue.has_room()
            && let Ok(batch) = arrivals.try_recv()
        {
            queue.push(arrived_at, batch);
        }
        let mut group = queue.take_group(arrived_at, full_disk);
        let stored = group.waiters.iter().filter_map(|waiter| waiter.block.as_ref());
        // Cloned, because a batch that returns to the queue needs its block again.
        let blocks: Vec<_> = stored.filter_map(|block| block.deferred.clone()).collect();
        let began = Instant::now();
        commits.begin(began);
        let mut is_last = |index| group.timer.end_batch(now(), index);
        let committed = db.commit_until(&group.batches, &blocks, &mut is_last);
        drop(blocks);
        commits.end(Instant::now());
        let took = began.elapsed();
        queue.end_group(&mut group);
        store::count_commit(db.metrics(), &group.batches, took);
        drop(group.batches);
        let waiters = group.waiters;
        match committed {
            Ok(outcomes) => {
                if outcomes.iter().any(|outcome| matches!(outcome, Ok(Outcome::Applied(_)))) {
                    commits.count_sync(took);
                }
                for (waiter, outcome) in waiters.into_iter().zip(outcomes) {
                    waiter.complete(outcome.map_err(PeerError::Store));
                }
                commits.begin(Instant::now());
                checkpoints.checkpoint_if_due(db, space).or_else(survive_damage)?;
                commits.end(Instant::now());
            }
            Err(error) => {
                for waiter in waiters {
                    waiter.complete(Err(PeerError::Store(error.clone())));
                }
                survive_damage(error)?;
            }
        }
    }
}

/// A damaged database refuses unsafe commits itself. The node must keep running, to report the
/// damage and to salvage it.
fn survive_damage(error: StoreError) -> Result<(), StoreError> {
    if is_page_damage(&error) { Ok(()) } else { Err(error) }
}

/// Changes between two checkpoints at most. With fewer, more than one commit in a hundred of 64
/// clients would wait for one.
const CHECKPOINT_CHANGES_MAX: usize = 4096;

/// Changes between two checkpoints at least: those of a large group, which takes as long.
const CHECKPOINT_CHANGES_MIN: usize = 64;

/// Each checkpoint stores redb's allocator state: one page for about this many bytes of the
/// database. Smaller checkpoints do not shorten that part, so each has at least as many changes as
/// those pages.
const DATABASE_BYTES_PER_ALLOCATOR_PAGE: u64 = 32 << 20;

/// A checkpoint should take no longer. Meanwhile, commits wait.
const CHECKPOINT_TARGET_TIME: Duration = Duration::from_millis(250);

/// Decides when to make checkpoints. They write random pages, of which an SD card writes some
/// hundred a second, and an SSD a hundred times as many.
struct CheckpointSchedule {
    /// Changes between two checkpoints.
    interval: usize,
    database_path: PathBuf,
}

impl CheckpointSchedule {
    /// Makes a checkpoint after a commit, if it is time. On a nearly full disk it always is: only a
    /// checkpoint frees the pages that the commit has replaced.
    fn checkpoint_if_due(&mut self, db: &Db, space: &SpaceReserve) -> Result<(), StoreError> {
        if space.is_disk_nearly_full().unwrap_or(true) {
            return db.checkpoint();
        }
        let began = Instant::now();
        if db.checkpoint_after(self.interval)? {
            let took = began.elapsed();
            // The length only tunes the interval. A disk that fails shows in the next commit.
            let len = fs::metadata(&self.database_path).map_or(0, |file| file.len());
            self.interval = next_checkpoint_interval(self.interval, took, len);
        }
        Ok(())
    }
}

/// The number of changes before the next checkpoint, if one after `interval` changes took this
/// long.
fn next_checkpoint_interval(interval: usize, took: Duration, database_len: u64) -> usize {
    let next = if took > CHECKPOINT_TARGET_TIME {
        interval / 2
    } else if took < CHECKPOINT_TARGET_TIME / 4 {
        interval * 2
    } else {
        interval
    };
    let fixed_pages = usize::try_from(database_len / DATABASE_BYTES_PER_ALLOCATOR_PAGE);
    next.max(fixed_pages.unwrap_or(usize::MAX))
        .clamp(CHECKPOINT_CHANGES_MIN, CHECKPOINT_CHANGES_MAX)
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn abandoned_commit_takes_a_free_place_but_waits_for_none() {
        let (queue, mut batches) = mpsc::channel(1);
        let reserve_abandoned = || reserve_place(&queue, ready(())).now_or_never().unwrap();
        reserve_abandoned().unwrap().send(());
        assert_eq!(reserve_abandoned().err(), Some(PeerError::Busy));

        let mut awaited = Box::pin(reserve_place(&queue, pending()));
        assert!(awaited.as_mut().now_or_never().is_none());
        batches.try_recv().unwrap();
        assert!(awaited.now_or_never().unwrap().is_ok());
    }

    #[test]
    fn slow_checkpoints_become_smaller_and_fast_ones_larger() {
        let after =
            |every, millis| next_checkpoint_interval(every, Duration::from_millis(millis), 0);
        assert_eq!([after(1000, 300), after(1000, 200), after(1000, 10)], [500, 1000, 2000]);
        assert_eq!([after(64, 9000), after(4096, 1)], [64, 4096]);
    }

    #[test]
    fn slow_checkpoints_of_a_large_database_do_not_multiply_its_allocator_state() {
        let settle = |gibibytes: u64| {
            let slow = Duration::from_secs(9);
            (0..20).fold(4096, |every, _| next_checkpoint_interval(every, slow, gibibytes << 30))
        };
        assert_eq!([1, 4, 50, 500].map(settle), [64, 128, 1600, 4096]);
    }
}
