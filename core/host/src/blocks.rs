//! Block files: the threads that store and read them, and the memory for blocks.

use std::{io, sync::Arc, time::Instant};

use bytes::Bytes;
use mews_core::{
    block::{
        Payload,
        chore::{Chore, ChoreReport},
        encoding,
        files::Files,
    },
    daemon::bounds::Bounds,
    effect::PeerError,
    id::Hash,
    store::{Batch, Outcome, redb::Db},
    view::Config,
};
use tokio::sync::Semaphore;

use crate::{
    buffers::{self, Client, Duplex, Memory, Permit},
    clock::Clock,
    rows::counted,
    runtime::Runtime,
    storing::Storing,
    writer::Writer,
};

/// Blocks up to this size are hashed on the calling thread: that is cheaper than passing them to another one.
const SEAL_HERE: usize = 16 << 10;

/// The block files, with their threads and memory.
pub struct Blocks<R> {
    runtime: R,
    files: Arc<Files>,
    storing: Storing,
    memory: Memory,
    /// Half of the memory for loads. Background blocks may wait long for a slow link, and must not delay others.
    background_loads: Arc<Semaphore>,
    compression: Option<i32>,
    /// The size of the largest block, uncompressed.
    block_max: usize,
    /// See [`Bounds::upload_bytes`].
    pub upload_bytes: usize,
}

impl<R: Runtime> Blocks<R> {
    pub fn start(
        runtime: R,
        files: Arc<Files>,
        clock: Clock,
        bounds: &Bounds,
        config: &Config,
    ) -> io::Result<Self> {
        let storing = Storing::start(&files)?;
        files.metrics().blocks.buffers.set(bounds.upload_bytes as u64);
        Ok(Self {
            runtime,
            files,
            storing,
            memory: Memory::new(bounds, clock)?,
            background_loads: Arc::new(Semaphore::new(
                (bounds.load_bytes / 2 / config.block_size as usize).max(1),
            )),
            compression: config.compression,
            block_max: config.block_size as usize,
            upload_bytes: bounds.upload_bytes,
        })
    }

    pub fn client(&self) -> Duplex {
        self.memory.client()
    }

    /// Waits for a buffer for a client's upload.
    pub async fn buffer(&self, client: &Client, bytes: usize) -> Buffer {
        Buffer::reserve(client, &self.files, bytes).await
    }

    /// Hashes a block and compresses it where that helps. Its memory is released once the block is dropped everywhere.
    /// Fails if the hashing thread has panicked.
    pub async fn seal(&self, plain: Bytes, permit: Option<Buffer>) -> Result<Payload, PeerError> {
        let level = self.compression;
        let payload = if plain.len() <= SEAL_HERE {
            encoding::encode_block(plain, level)
        } else {
            self.runtime.blocking(move || encoding::encode_block(plain, level)).await?
        };
        Ok(match permit {
            Some(permit) => hold(payload, permit),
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
        self.storing.store(block).await?;
        writer.commit(then.with_stored(hash), Some(pin)).await
    }

    /// Reads a block and verifies it.
    pub async fn load(&self, hash: Hash, is_background: bool) -> Result<Payload, PeerError> {
        let share = if is_background {
            Arc::clone(&self.background_loads).acquire_owned().await.ok()
        } else {
            None
        };
        let permit = self.memory.load(self.block_max).await;
        Ok(hold(self.load_reserved(hash).await?, (share, permit)))
    }

    /// Like [`Blocks::load`], but into memory that the response to a client has reserved.
    pub async fn load_reserved(&self, hash: Hash) -> Result<Payload, PeerError> {
        let files = Arc::clone(&self.files);
        let load = move || {
            let began = Instant::now();
            let loaded = files.load(hash);
            files.metrics().blocks.reading.took(began.elapsed());
            loaded
        };
        self.runtime.blocking(load).await?
    }

    /// Which of these blocks have a file.
    pub async fn holds(&self, blocks: Vec<Hash>) -> Result<Vec<bool>, PeerError> {
        let files = Arc::clone(&self.files);
        self.runtime.blocking(move || files.holds(&blocks)).await?
    }

    pub async fn chore(&self, chore: Chore, db: Arc<Db>) -> Result<ChoreReport, PeerError> {
        let files = Arc::clone(&self.files);
        let work = move || files.chore(&chore, &|block| counted(&db, block));
        self.runtime.blocking(work).await?
    }
}

/// A part of the memory for uploads. Metrics count it as used until it is dropped.
pub struct Buffer {
    _permit: Permit,
    files: Arc<Files>,
    bytes: u64,
}

impl Buffer {
    /// Waits for memory for this many bytes from a client.
    async fn reserve(client: &Client, files: &Arc<Files>, bytes: usize) -> Self {
        let permit = client.reserve(bytes, false).await;
        let bytes = bytes as u64;
        files.metrics().blocks.buffered.add(bytes);
        Self { _permit: permit, files: Arc::clone(files), bytes }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.files.metrics().blocks.buffered.subtract(self.bytes);
    }
}

/// The same block, which holds `permit` until its last copy is dropped.
fn hold(payload: Payload, permit: impl Send + 'static) -> Payload {
    payload.held_by(|bytes| buffers::hold(bytes, permit))
}
