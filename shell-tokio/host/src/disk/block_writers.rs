//! The threads that store blocks. Each data directory has one, so that all disks write at the same
//! time, and a slow one delays only its own blocks.

use std::{
    io,
    sync::{Arc, Weak},
    thread,
    time::Instant,
};

use mews_core::{
    block::{Payload, files::BlockStore, write::StoreResult},
    effect::PeerError,
};
use tokio::sync::{mpsc, oneshot};

use crate::start::abort::AbortOnPanic;

/// Blocks that share their syncs. In larger groups the first block waits longer, for little gain.
const GROUP_BLOCKS_MAX: usize = 32;

/// Blocks in the queue of a thread. Each holds a permit of the upload buffers.
const QUEUE_LEN: usize = 64;

/// The waiter owns the block, so that the queue of a hung thread keeps no upload buffer.
type QueuedBlock = (Weak<Payload>, oneshot::Sender<StoreResult>);

#[derive(Clone, Copy)]
pub struct WriteLimits {
    /// Blocks of up to this size may be left to the journal.
    pub deferred_max: u32,
    /// Bytes in a group, before its last block. A hung thread keeps their memory.
    pub group_bytes: usize,
}

/// The queues of the threads, in the order of the data directories.
pub struct BlockWriters {
    files: Arc<BlockStore>,
    queues: Vec<mpsc::Sender<QueuedBlock>>,
}

impl BlockWriters {
    pub fn start(files: &Arc<BlockStore>, limits: WriteLimits) -> io::Result<Self> {
        let queues = (0..files.dir_count()).map(|dir| {
            let (blocks, mut queue) = mpsc::channel(QUEUE_LEN);
            let files = Arc::clone(files);
            thread::Builder::new().name(format!("blocks-{dir}")).spawn(move || {
                let _abort = AbortOnPanic::new("a block storing thread");
                run_block_writer(&files, limits, &mut queue);
            })?;
            Ok(blocks)
        });
        Ok(Self { files: Arc::clone(files), queues: queues.collect::<io::Result<_>>()? })
    }

    /// Stores a block durably, or returns it for the journal.
    pub async fn store(&self, block: Payload) -> StoreResult {
        let stopped = || PeerError::Disk("the storing thread has stopped".to_owned());
        let (done, stored) = oneshot::channel();
        let queue = &self.queues[self.files.preferred_dir(block.hash())];
        let block = Arc::new(block);
        queue.send((Arc::downgrade(&block), done)).await.map_err(|_| stopped())?;
        stored.await.map_err(|_| stopped())?
    }
}

/// Stores the blocks of the queue in groups, and then answers their waiters.
fn run_block_writer(
    files: &BlockStore,
    limits: WriteLimits,
    queue: &mut mpsc::Receiver<QueuedBlock>,
) {
    let mut blocks = Vec::new();
    let mut waiters = Vec::new();
    while let Some(first) = queue.blocking_recv() {
        let waiting = std::iter::from_fn(|| queue.try_recv().ok());
        let mut bytes = 0;
        for (block, waiter) in std::iter::once(first).chain(waiting).take(GROUP_BLOCKS_MAX) {
            let Some(block) = block.upgrade() else { continue };
            bytes += block.len() as usize;
            blocks.push(Payload::clone(&block));
            waiters.push(waiter);
            if bytes >= limits.group_bytes {
                break;
            }
        }
        let began = Instant::now();
        let results = files.store_or_defer(&blocks, limits.deferred_max);
        let metrics = &files.metrics().blocks;
        metrics.write_duration.record_duration(began.elapsed());
        metrics.group_size.record(blocks.len() as u64);
        blocks.clear();
        for (waiter, result) in waiters.drain(..).zip(results) {
            // The waiter may be cancelled. Then the file is an orphan until a row refers to it.
            drop(waiter.send(result));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{Condvar, Mutex},
        time::Duration,
    };

    use futures_util::{FutureExt, future::join_all};
    use mews_core::block::{
        disk::{DirEntry, Disk, DiskError, MemDisk, Space},
        encoding,
        files::{BlockStoreOptions, DataDir},
    };

    use super::*;

    /// A disk on which a sync of blocks ends only once all directories sync.
    struct BarrierDisk {
        disk: MemDisk,
        syncing: Mutex<usize>,
        all_syncing: Condvar,
    }

    const DIRS: usize = 3;

    /// The hash in the name of a block's file, in hexadecimal.
    const BLOCK_NAME_LEN: usize = 64;

    impl Disk for BarrierDisk {
        fn sync(&self, paths: &[String]) -> Result<(), DiskError> {
            if paths.iter().all(|path| path.len() > BLOCK_NAME_LEN) {
                let mut syncing = self.syncing.lock().unwrap();
                *syncing += 1;
                self.all_syncing.notify_all();
                let timeout = Duration::from_secs(20);
                let waited =
                    self.all_syncing.wait_timeout_while(syncing, timeout, |all| *all < DIRS);
                if waited.unwrap().1.timed_out() {
                    return Err(DiskError::Other("the others do not sync".to_owned()));
                }
            }
            self.disk.sync(paths)
        }
        fn create(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
            self.disk.create(path, bytes)
        }
        fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
            self.disk.rename(from, to)
        }
        fn sync_dirs(&self, paths: &[String]) -> Result<(), DiskError> {
            self.disk.sync_dirs(paths)
        }
        fn create_dir(&self, path: &str) -> Result<(), DiskError> {
            self.disk.create_dir(path)
        }
        fn read(&self, path: &str) -> Result<Vec<u8>, DiskError> {
            self.disk.read(path)
        }
        fn stat(&self, path: &str) -> Result<Option<DirEntry>, DiskError> {
            self.disk.stat(path)
        }
        fn touch(&self, path: &str) -> Result<(), DiskError> {
            self.disk.touch(path)
        }
        fn unlink(&self, path: &str) -> Result<(), DiskError> {
            self.disk.unlink(path)
        }
        fn list(&self, path: &str) -> Result<Vec<DirEntry>, DiskError> {
            self.disk.list(path)
        }
        fn space(&self, path: &str) -> Result<Space, DiskError> {
            self.disk.space(path)
        }
    }

    #[test]
    fn all_disks_write_at_the_same_time() {
        let disk = BarrierDisk {
            disk: MemDisk::new(),
            syncing: Mutex::new(0),
            all_syncing: Condvar::new(),
        };
        let dir = |name: usize| DataDir { path: format!("{name}"), capacity: 1, read_only: false };
        let dirs = (0..DIRS).map(dir).collect();
        let files = BlockStore::open(Arc::new(disk), dirs, BlockStoreOptions::default()).unwrap();
        let storing =
            BlockWriters::start(&Arc::new(files), WriteLimits { deferred_max: 0, group_bytes: 1 })
                .unwrap();
        let block = |number: u8| encoding::encode_block(vec![number; 9].into(), None);
        // The first block of each directory.
        let mut blocks: Vec<Payload> = (0..100).map(block).collect();
        blocks.sort_by_key(|block| storing.files.preferred_dir(block.hash()));
        blocks.dedup_by_key(|block| storing.files.preferred_dir(block.hash()));
        let mut stored = join_all(blocks.into_iter().map(|block| storing.store(block)));
        let results = loop {
            match (&mut stored).now_or_never() {
                Some(results) => break results,
                None => thread::sleep(Duration::from_millis(1)),
            }
        };
        assert_eq!(results, vec![Ok(None); DIRS]);
    }
}
