//! Works through all object keys of one bucket, several at a time.
//!
//! One task reads the listings, and feeds the keys to the *workers*, which are tasks on the same
//! thread. If one key fails, the walk reports it and goes on. The walk gives up only if a bucket no
//! longer answers.
//!
//! A transfer walks each bucket for the preview, and then to delete and to copy. The preview
//! remembers the keys that differ, so that the later walks need not compare everything again.

use std::cell::{Cell, RefCell};

use smol::{LocalExecutor, channel, future::FutureExt};

use super::{
    copier::Copier,
    pair::{BucketPair, SyncMode},
    progress::Progress,
    refill::heal_key,
    sync::sync_key,
    tally::Tally,
    unlisted::delete_unlisted_key,
    worker::KeyWorker,
};
use crate::{
    client::{S3Bucket, S3Connection, S3Request},
    transfer::{
        model::{options::TransferOptions, version::KeyVersions},
        read::{
            comparison::{Comparison, ListingError},
            error::CopyError,
            listing::is_store_down,
        },
    },
};

/// How many differing versions the previews of all buckets may remember together. So many versions
/// take 120 MB of memory with the longest keys, and usually a tenth of that. A bucket whose
/// differences do not fit is compared again.
pub const CACHED_VERSIONS_MAX: usize = 100_000;

/// A version that carries all its metadata takes more memory, so it counts this many times towards
/// [`CACHED_VERSIONS_MAX`]. A version from an ordinary listing of S3 counts once.
const RECORD_WEIGHT: usize = 10;

/// How a walk has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum WalkEnd {
    /// All keys were tried, though some may have failed.
    #[default]
    Complete,
    /// Some keys were not tried. Repeating the command continues with them.
    Aborted,
    /// Like `Aborted`, and a whole store has stopped answering. So the other buckets would fail,
    /// too.
    StoreDown,
}

/// The result of a walk through a bucket.
#[derive(Default)]
pub struct BucketDiff {
    pub tally: Tally,
    /// After a preview: all keys that need work or a note. `None` if that list would be incomplete.
    pub pending: Option<Vec<KeyVersions>>,
    /// The number of keys in the source's listing, also of excluded ones and of those that have
    /// only delete markers. `None` unless the walk has listed both sides to their ends.
    pub source_keys: Option<u64>,
    pub end: WalkEnd,
}

pub struct BucketWalk<'a> {
    pub pair: &'a BucketPair,
    pub options: &'a TransferOptions,
    pub mode: SyncMode,
    pub progress: &'a Progress,
    /// What is left of [`CACHED_VERSIONS_MAX`].
    pub cache_space: &'a Cell<usize>,
}

/// What the tasks of a walk share. The fields become those of the [`BucketDiff`].
#[derive(Default)]
struct WalkState {
    tally: RefCell<Tally>,
    pending: RefCell<Option<Vec<KeyVersions>>>,
    source_keys: Cell<Option<u64>>,
    /// Anything but `Complete` stops all workers.
    end: Cell<WalkEnd>,
}

impl BucketWalk<'_> {
    /// Handles the given keys, or without them all keys of both sides. It shows its progress
    /// meanwhile.
    pub fn walk_keys(&self, keys: Option<Vec<KeyVersions>>) -> BucketDiff {
        let state = WalkState::default();
        if self.mode == SyncMode::Preview {
            state.pending.replace(Some(Vec::new()));
        }
        let listed = self.run_tasks(keys, &state);
        crate::terminal::clear_status_line();
        let mut diff = BucketDiff {
            tally: state.tally.into_inner(),
            pending: state.pending.into_inner(),
            source_keys: state.source_keys.get(),
            end: state.end.get(),
        };
        if listed.is_err() || diff.end != WalkEnd::Complete {
            diff.pending = None;
        }
        if let Err(error) = listed {
            // A store or the cluster may list the remaining keys when the command is repeated, so
            // the walk counts as aborted. A damaged backup never will, so its walk counts as
            // complete. Otherwise, the restore would never give the bucket its last settings.
            let (reason, may_succeed_later) = match error {
                ListingError::Source(reason) => (reason, self.pair.source.as_store().is_some()),
                ListingError::Cluster(reason) => (reason, true),
            };
            diff.tally.record_failure(format!("bucket {}: {reason}", self.pair.name));
            if may_succeed_later {
                diff.end = diff.end.max(WalkEnd::Aborted);
            }
        }
        diff
    }

    /// Runs the listing and the workers until all have ended. Returns the error of the listing.
    fn run_tasks(
        &self,
        keys: Option<Vec<KeyVersions>>,
        state: &WalkState,
    ) -> Result<(), ListingError> {
        // The queue holds one key for each worker, so that the workers have work while a page is
        // listed.
        let (sender, receiver) = channel::bounded(self.options.connections);
        let executor = LocalExecutor::new();
        let workers: Vec<_> = (0..self.options.connections)
            .map(|_| executor.spawn(self.run_worker(receiver.clone(), state)))
            .collect();
        drop(receiver);
        let mut listed = Ok(());
        let work = async {
            listed = self.queue_keys(keys, sender, state).await;
            for worker in workers {
                worker.await;
            }
        };
        smol::block_on(executor.run(work.or(self.progress.show())));
        listed
    }

    /// Sends the given keys, or else those of the listings, to the workers. Excluded keys are only
    /// counted.
    async fn queue_keys(
        &self,
        keys: Option<Vec<KeyVersions>>,
        sender: channel::Sender<KeyVersions>,
        state: &WalkState,
    ) -> Result<(), ListingError> {
        let BucketPair { pattern_names, source, records, lists_versions, .. } = self.pair;
        let mut keys = keys.map(Vec::into_iter);
        // `--verify` must not depend on the listings with which the import has compared.
        let lists_metadata = self.pair.source_features.lists_metadata
            && matches!(self.mode, SyncMode::Preview | SyncMode::Copy);
        let mut comparison =
            Comparison::new(source, records.as_ref(), *lists_versions, lists_metadata)
                .map_err(ListingError::Source)?;
        let mut source_keys = 0;
        loop {
            let next = match &mut keys {
                Some(keys) => keys.next(),
                None => comparison.next_key_versions().await?,
            };
            let Some(listed) = next else {
                state.source_keys.set(keys.is_none().then_some(source_keys));
                return Ok(());
            };
            source_keys += u64::from(!listed.source.is_empty());
            if self.options.exclude.excludes_key(pattern_names, &listed.key) {
                state.tally.borrow_mut().excluded += listed.source.len() as u64;
            } else if sender.send(listed).await.is_err() {
                // The workers have given up.
                return Ok(());
            }
        }
    }

    /// Handles keys from the queue, until the queue ends or the walk gives up.
    async fn run_worker(&self, keys: channel::Receiver<KeyVersions>, state: &WalkState) {
        let Self { pair, options, mode, progress, .. } = *self;
        let copier = Copier::new(pair, progress, options.ignore_etags);
        let mut worker =
            KeyWorker { pair, options, mode, tally: &state.tally, copier, has_finding: false };
        while let Ok(listed) = keys.recv().await {
            worker.has_finding = false;
            let result = match mode {
                SyncMode::Heal(step) => heal_key(&mut worker, &listed, step).await,
                SyncMode::Delete => delete_unlisted_key(&mut worker, &listed).await,
                SyncMode::Preview | SyncMode::Verify | SyncMode::Copy => {
                    sync_key(&mut worker, &listed).await
                }
            };
            self.count_result(&listed.key, &result, state);
            if worker.has_finding || result.is_err() {
                self.remember_key(listed, state);
            }
            // All retries for this key have failed. That may be due to the object, or to an outage.
            if matches!(result, Err(CopyError::Transient(_)))
                && let Err((end, reason)) = self.probe_buckets().await
            {
                if state.end.get() == WalkEnd::Complete {
                    let failure = format!("bucket {}: gave up: {reason}", pair.name);
                    state.tally.borrow_mut().record_failure(failure);
                }
                state.end.set(end);
                keys.close();
            }
            if state.end.get() != WalkEnd::Complete {
                return;
            }
        }
    }

    /// Adds a finished key to the progress, and a failed one also to the tally.
    fn count_result(&self, key: &str, result: &Result<(), CopyError>, state: &WalkState) {
        match result {
            // While copying, the progress counts versions, each as soon as it is stored.
            Ok(()) if self.mode == SyncMode::Copy => {}
            Ok(()) => self.progress.count_object(),
            Err(error) => {
                self.progress.count_failure();
                let mut tally = state.tally.borrow_mut();
                if matches!(error, CopyError::TargetChanged) {
                    tally.written_meanwhile += 1;
                }
                tally.record_failure(format!("{}/{key}: {error}", self.pair.name));
            }
        }
    }

    /// Remembers a differing key for the second walk. If memory runs out, the whole list is
    /// dropped.
    fn remember_key(&self, listed: KeyVersions, state: &WalkState) {
        let is_bare =
            self.pair.source.as_store().is_some() && !self.pair.source_features.lists_metadata;
        let weight = if is_bare { 1 } else { RECORD_WEIGHT };
        let size = weight * listed.source.len() + RECORD_WEIGHT * listed.target.len();
        let mut pending = state.pending.borrow_mut();
        match (&mut *pending, self.cache_space.get().checked_sub(size)) {
            (Some(keys), Some(space_left)) => {
                self.cache_space.set(space_left);
                keys.push(listed);
            }
            (None, _) | (_, None) => *pending = None,
        }
    }

    /// Checks that both buckets can still be listed. If one cannot, returns how the walk ends, and
    /// why.
    async fn probe_buckets(&self) -> Result<(), (WalkEnd, String)> {
        if let Some(source) = self.pair.source.as_store()
            && let Err(reason) = probe_bucket(source).await
        {
            let is_down = is_store_down(&source.store).await;
            return Err((if is_down { WalkEnd::StoreDown } else { WalkEnd::Aborted }, reason));
        }
        match &self.pair.target {
            // All buckets of the cluster are on the same nodes, so they fail together.
            Some(target) => {
                probe_bucket(target).await.map_err(|reason| (WalkEnd::StoreDown, reason))
            }
            None => Ok(()),
        }
    }
}

/// Lists one key of a bucket, to see whether the bucket answers.
async fn probe_bucket(bucket: &S3Bucket) -> Result<(), String> {
    let request = S3Request::bucket("GET").query("list-type=2&max-keys=1");
    let response = S3Connection::new(&bucket.store).send(bucket, &request).await?;
    response.require_success().map(drop).map_err(|reason| format!("{}: {reason}", bucket.store.url))
}
