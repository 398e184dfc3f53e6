//! Blocks that clients read from other nodes: concurrent loads are merged, and blocks from slow links are cached.
//!
//! The cache is one unlinked file in a data directory, so it ends with the process. It is no replica: jobs and
//! other nodes do not read it. Each block is verified, so neither a race nor a bad disk gives wrong bytes.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use mews_core::{
    block::{BlockEncoding, Payload, encoding, files::BlockStore, watch::Access},
    daemon::cache_index::CacheIndex,
    effect::PeerError,
    id::{Hash, NodeId},
};
use tokio::sync::{OnceCell, Semaphore};

use crate::{
    disk::{monitor, workers::run_with_permit},
    mutex::Mutex,
    runtime::{Runtime, timeout},
};

/// A reader waits no longer for the cache, whose disk may sleep or hang.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

const THREADS: usize = 2;

type LoadResult = Result<Payload, PeerError>;
type PendingLoads = Mutex<BTreeMap<(Hash, NodeId), Arc<OnceCell<LoadResult>>>>;

pub struct BlockCache {
    loads: PendingLoads,
    ring: Arc<RingFile>,
    permits: Arc<Semaphore>,
}

struct RingFile {
    /// `None` if the cache is off.
    directory: Option<PathBuf>,
    size: u64,
    /// Created on first use. `None` if that has failed.
    file: OnceLock<Option<File>>,
    index: Mutex<CacheIndex>,
}

/// One reader's part in a load. The last one removes the load, also if it is cancelled.
struct LoadGuard<'a> {
    loads: &'a PendingLoads,
    key: (Hash, NodeId),
    load: Option<Arc<OnceCell<LoadResult>>>,
}

impl Drop for LoadGuard<'_> {
    fn drop(&mut self) {
        let mut loads = self.loads.lock();
        if self.load.take().is_some_and(|load| Arc::strong_count(&load) == 2) {
            loads.remove(&self.key);
        }
    }
}

impl BlockCache {
    pub fn new(directory: Option<PathBuf>, size: u64) -> Self {
        let directory = directory.filter(|_| size > 0);
        let ring = RingFile { directory, size, file: OnceLock::new(), index: Mutex::default() };
        Self {
            loads: Mutex::default(),
            ring: Arc::new(ring),
            permits: Arc::new(Semaphore::new(THREADS)),
        }
    }

    /// Takes a block from the cache, from a load from the same node that is under way, or by `fetch`. That also tells
    /// whether the link is slow.
    pub async fn load(
        &self,
        runtime: &impl Runtime,
        files: &Arc<BlockStore>,
        (hash, from): (Hash, NodeId),
        fetch: impl Future<Output = (LoadResult, bool)>,
    ) -> LoadResult {
        let load = Arc::clone(self.loads.lock().entry((hash, from)).or_default());
        let share = LoadGuard { loads: &self.loads, key: (hash, from), load: Some(load) };
        let load = share.load.as_ref().expect("set above").get_or_init(|| async {
            let is_cached = self.ring.index.lock().find_slot(hash).is_some();
            if is_cached
                && let Some(Some(block)) =
                    self.use_disk(runtime, files, move |ring| ring.read_block(hash)).await
            {
                return Ok(block);
            }
            let (loaded, is_slow) = fetch.await;
            let block = loaded?;
            if is_slow {
                let block = block.clone();
                self.use_disk(runtime, files, move |ring| ring.write_block(&block)).await;
            }
            Ok(block)
        });
        load.await.clone()
    }

    /// `None` if the cache is off, or its disk is slow or gone.
    async fn use_disk<R: Runtime, T: Send + 'static>(
        &self,
        runtime: &R,
        files: &Arc<BlockStore>,
        work: impl FnOnce(&RingFile) -> T + Send + 'static,
    ) -> Option<T> {
        if files.has_slow_dir() || files.has_stalled_dir() {
            return None;
        }
        let ring = Arc::clone(&self.ring);
        let files = Arc::clone(files);
        let work = move || {
            let _call = files.begin_call(ring.directory.as_ref()?.to_str()?, Access::Write).ok()?;
            Some(work(&ring))
        };
        timeout::<R, _>(DISK_TIMEOUT, run_with_permit(runtime, &self.permits, work)).await?.ok()?
    }
}

impl RingFile {
    /// `None` if the block is not cached, or was overwritten.
    fn read_block(&self, hash: Hash) -> Option<Payload> {
        let place = self.index.lock().find_slot(hash)?;
        let mut bytes = vec![0; place.len as usize];
        if let Err(error) = self.file.get()?.as_ref()?.read_exact_at(&mut bytes, place.offset) {
            log::debug!("cannot read block {hash} from the cache: {error}");
            return None;
        }
        encoding::decode_block(hash, BlockEncoding::Plain, bytes.into(), encoding::BLOCK_MAX).ok()
    }

    /// A failure only costs a later load.
    fn write_block(&self, block: &Payload) {
        let (Some(directory), Some(bytes)) = (&self.directory, block.plain_bytes()) else { return };
        let file = self.file.get_or_init(|| {
            let warn = |error: &io::Error| {
                log::warn!("no block cache in {}: {error}", directory.display())
            };
            create_unnamed_file(directory).inspect_err(warn).ok()
        });
        let Some(file) = file else { return };
        let written = monitor::measure_spare(directory).and_then(|room| {
            let place = self.index.lock().allocate_slot(block.hash(), block.len(), self.size, room);
            place.map_or(Ok(()), |place| file.write_all_at(&bytes, place.offset))
        });
        if let Err(error) = written {
            log::debug!("cannot write block {} to the cache: {error}", block.hash());
        }
    }
}

fn create_unnamed_file(directory: &Path) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;
    let path = directory.join("mews-block-cache");
    let mut options = File::options();
    let file =
        options.read(true).write(true).create(true).truncate(true).mode(0o600).open(&path)?;
    std::fs::remove_file(path)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_never_returns_corrupt_blocks_and_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let ring = BlockCache::new(Some(directory.path().to_owned()), 2 << 20).ring;
        let blocks = [1, 2, 3].map(|byte| encoding::encode_block(vec![byte; 1 << 20].into(), None));
        blocks.iter().for_each(|block| ring.write_block(block));
        let read_all = || {
            blocks
                .each_ref()
                .map(|block| ring.read_block(block.hash()).is_some_and(|read| read == *block))
        };
        assert_eq!(read_all(), [false, true, true]);
        let file = ring.file.get().unwrap().as_ref().unwrap();
        file.write_all_at(b"rot", 0).unwrap();
        assert_eq!(ring.read_block(blocks[2].hash()), None);
        assert_eq!(file.metadata().unwrap().len(), 2 << 20);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
