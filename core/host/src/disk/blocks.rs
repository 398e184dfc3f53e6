//! Block files: the threads that store and read them, and the memory for blocks.

use std::{io, sync::Arc, time::Instant};

use bytes::Bytes;
use mews_core::{
    block::{
        Payload,
        chore::{BlockChore, ChoreReport},
        deferred::DEFERRED_BLOCK_MAX,
        encoding,
        files::BlockStore,
    },
    daemon::bounds::ResourceLimits,
    effect::PeerError,
    id::Hash,
    store::{Batch, Outcome, read, redb::Db},
    view::Config,
};
use tokio::sync::Semaphore;

use crate::{
    buffers::{self, BlockMemory, ConnectionMemory, MemoryPermit, PoolClient},
    clock::Clock,
    db::writer::{StoredBlock, Writer},
    disk::block_writers::BlockWriters,
    runtime::Runtime,
};

/// Blocks up to this size are hashed on the calling thread: that is cheaper than passing them to another one.
const HASH_INLINE_MAX: usize = 16 << 10;

/// The block files, with their threads and memory.
pub struct Blocks<R> {
    runtime: R,
    files: Arc<BlockStore>,
    block_writers: BlockWriters,
    memory: BlockMemory,
    /// Half of the memory for loads. Background blocks may wait long for a slow link, and must not delay others.
    background_loads: Arc<Semaphore>,
    compression: Option<i32>,
    /// The size of the largest block, uncompressed.
    block_max: usize,
    /// See [`ResourceLimits::upload_bytes`].
    pub upload_bytes: usize,
}

impl<R: Runtime> Blocks<R> {
    pub fn start(
        runtime: R,
        files: Arc<BlockStore>,
        clock: Clock,
        bounds: &ResourceLimits,
        config: &Config,
    ) -> io::Result<Self> {
        // An unsynced journal cannot stand in for the sync of a file.
        let deferred_max = if config.metadata_fsync { DEFERRED_BLOCK_MAX } else { 0 };
        let block_writers = BlockWriters::start(&files, deferred_max)?;
        files.metrics().blocks.buffer_capacity.set(bounds.upload_bytes as u64);
        Ok(Self {
            runtime,
            files,
            block_writers,
            memory: BlockMemory::new(bounds, clock)?,
            background_loads: Arc::new(Semaphore::new(
                (bounds.load_bytes / 2 / config.block_size as usize).max(1),
            )),
            compression: config.compression,
            block_max: config.block_size as usize,
            upload_bytes: bounds.upload_bytes,
        })
    }

    pub fn new_connection_memory(&self) -> ConnectionMemory {
        self.memory.new_connection_memory()
    }

    /// Waits for a buffer for a client's upload.
    pub async fn reserve_upload_buffer(&self, client: &PoolClient, bytes: usize) -> UploadBuffer {
        UploadBuffer::reserve(client, &self.files, bytes).await
    }

    /// Hashes a block and compresses it where that helps. Its memory is released once the block is dropped everywhere.
    /// Fails if the hashing thread has panicked.
    pub async fn encode_block(
        &self,
        plain: Bytes,
        permit: Option<UploadBuffer>,
    ) -> Result<Payload, PeerError> {
        let level = self.compression;
        let payload = if plain.len() <= HASH_INLINE_MAX {
            encoding::encode_block(plain, level)
        } else {
            self.runtime.run_blocking(move || encoding::encode_block(plain, level)).await?
        };
        Ok(match permit {
            Some(permit) => attach_permit(payload, permit),
            None => payload,
        })
    }

    /// Stores a block and then commits the rows that refer to it. The block is pinned throughout.
    pub async fn store(
        &self,
        block: Payload,
        then: Batch,
        writer: &Writer,
    ) -> Result<Outcome, PeerError> {
        let (hash, pin) = (block.hash(), self.files.pin(block.hash()));
        let deferred = self.block_writers.store(block).await?;
        let stored = Box::new(StoredBlock { _pin: pin, deferred });
        writer.commit(then.with_stored_block(hash), Some(stored)).await
    }

    /// Reads a block and verifies it.
    pub async fn load(&self, hash: Hash, is_background: bool) -> Result<Payload, PeerError> {
        let share = if is_background {
            Arc::clone(&self.background_loads).acquire_owned().await.ok()
        } else {
            None
        };
        let permit = self.memory.reserve_for_load(self.block_max).await;
        Ok(attach_permit(self.load_reserved(hash).await?, (share, permit)))
    }

    /// Like [`Blocks::load`], but into memory that the response to a client has reserved.
    pub async fn load_reserved(&self, hash: Hash) -> Result<Payload, PeerError> {
        let files = Arc::clone(&self.files);
        let load = move || {
            let began = Instant::now();
            let loaded = files.load(hash);
            files.metrics().blocks.read_duration.record_duration(began.elapsed());
            loaded
        };
        self.runtime.run_blocking(load).await?
    }

    /// Which of these blocks have a file that other nodes may rely on.
    pub async fn has_blocks(&self, blocks: Vec<Hash>, db: Arc<Db>) -> Result<Vec<bool>, PeerError> {
        let files = Arc::clone(&self.files);
        let is_accepted = move |block| read::has_accepted_block(&*db.shared_snapshot()?, block);
        self.runtime.run_blocking(move || files.holds_blocks(&blocks, &is_accepted)).await?
    }

    pub async fn run_chore(
        &self,
        chore: BlockChore,
        db: Arc<Db>,
    ) -> Result<ChoreReport, PeerError> {
        let files = Arc::clone(&self.files);
        let work = move || files.run_chore(&chore, &|block| db.has_block_count(block));
        self.runtime.run_blocking(work).await?
    }
}

/// A part of the memory for uploads. Metrics count it as used until it is dropped.
pub struct UploadBuffer {
    _permit: MemoryPermit,
    files: Arc<BlockStore>,
    bytes: u64,
}

impl UploadBuffer {
    /// Waits for memory for this many bytes from a client.
    async fn reserve(client: &PoolClient, files: &Arc<BlockStore>, bytes: usize) -> Self {
        let permit = client.reserve(bytes, false).await;
        let bytes = bytes as u64;
        files.metrics().blocks.buffer_used.add(bytes);
        Self { _permit: permit, files: Arc::clone(files), bytes }
    }
}

impl Drop for UploadBuffer {
    fn drop(&mut self) {
        self.files.metrics().blocks.buffer_used.subtract(self.bytes);
    }
}

/// The same block, which holds `permit` until its last copy is dropped.
fn attach_permit(payload: Payload, permit: impl Send + 'static) -> Payload {
    payload.wrap_bytes(|bytes| buffers::attach_permit(bytes, permit))
}
