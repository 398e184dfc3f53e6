//! Works through the objects of a bucket, several at a time.

use std::cell::{Cell, RefCell};

use smol::{LocalExecutor, channel, future::FutureExt};

use super::{
    args::CommonArgs,
    listing::{Comparison, KeyPair},
    object::{Copier, CopyError},
    progress::Progress,
    s3::is_store_down,
    sync::{BucketPair, KeySyncer, SyncMode},
    tally::Tally,
};
use crate::client::{S3Connection, S3Request};

/// How many versions all previews remember: at most 120 MB with the longest keys, usually a tenth. A bucket with more
/// differences is compared again.
pub const CACHED_VERSIONS_MAX: usize = 100_000;

/// The result of a walk through a bucket.
#[derive(Default)]
pub struct BucketDiff {
    pub tally: Tally,
    /// The keys that need work or a note; `None` if that is not known for all.
    pub pending: Option<Vec<KeyPair>>,
    /// Whether a store has stopped answering.
    pub is_store_down: bool,
    /// Whether a repeated command must continue the walk.
    pub is_aborted: bool,
}

/// A walk through the keys of one bucket.
pub struct BucketWalk<'a> {
    pub pair: &'a BucketPair,
    pub options: &'a CommonArgs,
    pub mode: SyncMode,
    pub progress: &'a Progress,
    /// The number of versions that can still be remembered.
    pub cache_space: &'a Cell<usize>,
}

/// What the tasks of a walk share.
struct WalkState {
    tally: RefCell<Tally>,
    pending: RefCell<Option<Vec<KeyPair>>>,
    is_aborted: Cell<bool>,
    is_store_down: Cell<bool>,
}

impl BucketWalk<'_> {
    /// Handles these keys, or else all of both buckets.
    pub fn walk_keys(&self, keys: Option<Vec<KeyPair>>) -> BucketDiff {
        let state = WalkState {
            tally: RefCell::default(),
            pending: RefCell::new((self.mode == SyncMode::Preview).then(Vec::new)),
            is_aborted: Cell::new(false),
            is_store_down: Cell::new(false),
        };
        let mut is_listing_cut = false;
        {
            // One ahead for each connection, so that none waits for a listing.
            let (sender, receiver) = channel::bounded(self.options.connections);
            let executor = LocalExecutor::new();
            let workers: Vec<_> = (0..self.options.connections)
                .map(|_| executor.spawn(self.run_worker(receiver.clone(), &state)))
                .collect();
            drop(receiver);
            let work = async {
                if let Err(reason) = self.queue_keys(keys, sender, &state).await {
                    let name = &self.pair.name;
                    state.tally.borrow_mut().record_failure(format!("bucket {name}: {reason}"));
                    state.pending.take();
                    // A damaged folder stays damaged, so its restore must be able to finish.
                    is_listing_cut = self.pair.source.as_store().is_some();
                }
                for worker in workers {
                    worker.await;
                }
            };
            smol::block_on(executor.run(work.or(self.progress.show())));
        }
        crate::terminal::clear_status_line();
        let WalkState { tally, pending, is_aborted, is_store_down } = state;
        BucketDiff {
            tally: tally.into_inner(),
            pending: pending.into_inner().filter(|_| !is_aborted.get()),
            is_aborted: is_aborted.get() || is_listing_cut,
            is_store_down: is_store_down.get(),
        }
    }

    async fn queue_keys(
        &self,
        keys: Option<Vec<KeyPair>>,
        sender: channel::Sender<KeyPair>,
        state: &WalkState,
    ) -> Result<(), String> {
        let BucketPair { name, source, target, lists_versions, .. } = self.pair;
        let mut keys = keys.map(Vec::into_iter);
        let mut comparison = Comparison::new(source, target.as_ref(), *lists_versions)?;
        loop {
            let next = match &mut keys {
                Some(keys) => keys.next(),
                None => comparison.next_pair().await?,
            };
            let Some(listed) = next else { return Ok(()) };
            if self.options.excludes(&format!("{name}/{}", listed.key)) {
                state.tally.borrow_mut().excluded += listed.source.len() as u64;
            } else if sender.send(listed).await.is_err() {
                return Ok(());
            }
        }
    }

    async fn run_worker(&self, keys: channel::Receiver<KeyPair>, state: &WalkState) {
        let Self { pair, options, mode, progress, .. } = *self;
        let copier = Copier::new(pair, progress, options.ignore_etags);
        let mut syncer =
            KeySyncer { pair, options, mode, tally: &state.tally, copier, has_finding: false };
        while let Ok(listed) = keys.recv().await {
            syncer.has_finding = false;
            let result = syncer.sync_key(&listed).await;
            if mode != SyncMode::Copy || result.is_err() {
                progress.count_object(result.is_err());
            }
            if let Err(error) = &result {
                let mut tally = state.tally.borrow_mut();
                tally.written_meanwhile += u64::from(matches!(error, CopyError::TargetChanged));
                tally.record_failure(format!("{}/{}: {error}", pair.name, listed.key));
            }
            if syncer.has_finding || result.is_err() {
                self.remember_key(listed, state);
            }
            // However many objects fail, only a bucket that cannot be listed ends the walk.
            if matches!(result, Err(CopyError::Transient(_)))
                && let Err(reason) = self.probe_buckets(state).await
            {
                if !state.is_aborted.replace(true) {
                    state
                        .tally
                        .borrow_mut()
                        .record_failure(format!("bucket {}: gave up: {reason}", pair.name));
                }
                keys.close();
            }
            if state.is_aborted.get() {
                return;
            }
        }
    }

    fn remember_key(&self, listed: KeyPair, state: &WalkState) {
        let mut pending = state.pending.borrow_mut();
        // A version from a folder comes with all its metadata.
        let weight = if self.pair.source.as_store().is_some() { 1 } else { 10 };
        let size = weight * listed.source.len() + listed.target.len();
        let left = self.cache_space.get().checked_sub(size);
        match (&mut *pending, left) {
            (Some(pending), Some(left)) => {
                self.cache_space.set(left);
                pending.push(listed);
            }
            (None, _) | (_, None) => *pending = None,
        }
    }

    async fn probe_buckets(&self, state: &WalkState) -> Result<(), String> {
        let source = self.pair.source.as_store().map(|bucket| (bucket, false));
        for (bucket, is_target) in source.into_iter().chain(self.pair.target.iter().zip([true])) {
            let request = S3Request::bucket("GET").query("list-type=2&max-keys=1");
            let response = S3Connection::new(&bucket.store).send(bucket, &request).await;
            let name_store = |reason| format!("{}: {reason}", bucket.store.url);
            if let Err(reason) = response.and_then(|it| it.require_success().map_err(name_store)) {
                // The buckets of the cluster fail together.
                state.is_store_down.set(is_target || is_store_down(&bucket.store).await);
                return Err(reason);
            }
        }
        Ok(())
    }
}
