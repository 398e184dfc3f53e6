//! Blocks that clients read from other nodes: concurrent loads are merged, and blocks from slow
//! links are cached.
//!
//! The cache is one unlinked file in a data directory, so it ends with the process. It is no
//! replica: jobs and other nodes do not read it. Each read is verified, so neither a race nor a bad
//! disk gives wrong bytes.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    pin::{Pin, pin},
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use mews_core::{
    block::{
        BlockEncoding, Payload, encoding,
        files::BlockStore,
        hash_cache::HashCache,
        pieces::{LoadedRange, PieceRange},
        watch::Access,
    },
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
type RangeResult = Result<LoadedRange, PeerError>;
type PendingLoads<K, T> = Mutex<BTreeMap<K, Arc<OnceCell<T>>>>;

pub struct BlockCache {
    loads: PendingLoads<(Hash, NodeId), LoadResult>,
    piece_loads: PendingLoads<(PieceRange, NodeId), RangeResult>,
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
struct LoadGuard<'a, K: Ord, T> {
    loads: &'a PendingLoads<K, T>,
    key: K,
    load: Option<Arc<OnceCell<T>>>,
}

impl<K: Ord, T> Drop for LoadGuard<'_, K, T> {
    fn drop(&mut self) {
        let mut loads = self.loads.lock();
        if self.load.take().is_some_and(|load| Arc::strong_count(&load) == 2) {
            loads.remove(&self.key);
        }
    }
}

/// Runs `load`, unless another reader runs one with the same key. By value, the future would double
/// in size at each level.
async fn merge_load<K: Ord + Copy, T: Clone>(
    loads: &PendingLoads<K, T>,
    key: K,
    load: Pin<&mut impl Future<Output = T>>,
) -> T {
    let cell = Arc::clone(loads.lock().entry(key).or_default());
    let guard = LoadGuard { loads, key, load: Some(cell) };
    guard.load.as_ref().expect("set above").get_or_init(|| load).await.clone()
}

impl BlockCache {
    pub fn new(directory: Option<PathBuf>, size: u64) -> Self {
        let directory = directory.filter(|_| size > 0);
        let ring = RingFile { directory, size, file: OnceLock::new(), index: Mutex::default() };
        Self {
            loads: Mutex::default(),
            piece_loads: Mutex::default(),
            ring: Arc::new(ring),
            permits: Arc::new(Semaphore::new(THREADS)),
        }
    }

    /// Takes a block from the cache, from a load from the same node that is under way, or by
    /// `fetch`. That also tells whether the link is slow.
    pub async fn load(
        &self,
        runtime: &impl Runtime,
        files: &Arc<BlockStore>,
        (hash, from): (Hash, NodeId),
        fetch: impl Future<Output = (LoadResult, bool)>,
    ) -> LoadResult {
        let load = pin!(async {
            let is_cached = self.ring.index.lock().find_slot(hash).is_some();
            if is_cached
                && let Some(Some(block)) =
                    self.use_disk(runtime, files, move |ring| ring.read_block(hash)).await
            {
                return Ok(block);
            }
            let (loaded, is_slow) = fetch.await;
            let block = loaded?;
            let directory = self.ring.directory.as_deref().and_then(Path::to_str);
            if is_slow && !directory.is_some_and(|dir| files.is_refusing(dir)) {
                let block = block.clone();
                self.use_disk(runtime, files, move |ring| ring.write_block(&block)).await;
            }
            Ok(block)
        });
        merge_load(&self.loads, (hash, from), load).await
    }

    /// Takes pieces from the cache, from an equal load that is under way, or by `fetch`.
    pub async fn load_pieces(
        &self,
        runtime: &impl Runtime,
        files: &Arc<BlockStore>,
        (range, from): (PieceRange, NodeId),
        fetch: impl Future<Output = RangeResult>,
    ) -> RangeResult {
        let load = pin!(async {
            let is_cached = self.ring.index.lock().find_slot(range.block()).is_some();
            let store = Arc::clone(files);
            let read = move |ring: &RingFile| ring.read_pieces(range, store.hash_cache());
            if is_cached && let Some(Some(loaded)) = self.use_disk(runtime, files, read).await {
                return Ok(loaded);
            }
            fetch.await
        });
        merge_load(&self.piece_loads, (range, from), load).await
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
        let bytes = self.read_bytes(hash, 0, u32::MAX)?;
        encoding::decode_block(hash, BlockEncoding::Plain, bytes, encoding::BLOCK_MAX).ok()
    }

    /// Like [`Self::read_block`], but reads only these pieces once their hashes are known.
    fn read_pieces(&self, range: PieceRange, known: &HashCache) -> Option<LoadedRange> {
        let hash = range.block();
        if let Some(hashes) = known.find_hashes(hash) {
            let bytes = self.read_bytes(hash, range.offset(), range.count_bytes())?;
            return hashes.prove_pieces(range, bytes).map(LoadedRange::Pieces);
        }
        let bytes = self.read_bytes(hash, 0, u32::MAX)?;
        let (block, hashes) =
            encoding::decode_block_in_pieces(hash, BlockEncoding::Plain, bytes).ok()?;
        known.remember_hashes(hash, hashes?);
        Some(LoadedRange::Block(block))
    }

    /// Up to `len` unverified bytes of a block, from `offset` on.
    fn read_bytes(&self, hash: Hash, offset: u32, len: u32) -> Option<Bytes> {
        let slot = self.index.lock().find_slot(hash)?;
        let mut bytes = vec![0; len.min(slot.len.checked_sub(offset)?) as usize];
        let file = self.file.get()?.as_ref()?;
        if let Err(error) = file.read_exact_at(&mut bytes, slot.offset + u64::from(offset)) {
            log::debug!("cannot read block {hash} from the cache: {error}");
            return None;
        }
        Some(bytes.into())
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
    fn cache_serves_verified_pieces_of_its_blocks() {
        let directory = tempfile::tempdir().unwrap();
        let ring = BlockCache::new(Some(directory.path().to_owned()), 2 << 20).ring;
        let plain: Bytes = (0..=250).cycle().take(100_000).collect();
        let block = encoding::encode_block(plain.clone(), None);
        let range = PieceRange::cover_bytes(block.hash(), block.len(), 20_000..30_000).unwrap();
        let hashes = HashCache::new(1 << 20);
        let read = || ring.read_pieces(range, &hashes)?.locate_plain_bytes(block.len());
        assert!(read().is_none());
        ring.write_block(&block);
        assert!(read() == Some((0, plain.clone())));
        assert!(read() == Some((16 << 10, plain.slice(16 << 10..32 << 10))));
        ring.file.get().unwrap().as_ref().unwrap().write_all_at(b"rot", 25_000).unwrap();
        assert!(read().is_none());
    }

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
