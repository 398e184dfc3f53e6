//! Block files: the threads that store and read them, and the memory for blocks.

use std::{
    io,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::maybe_done;
use mews_core::{
    block::{
        LoadForm, Payload,
        chore::{BlockChore, ChoreReport},
        deferred::DEFERRED_BLOCK_MAX,
        encoding,
        files::BlockStore,
        pieces::{LoadedRange, PieceRange},
    },
    daemon::{bounds::ResourceLimits, buffers::Urgency},
    effect::PeerError,
    id::{Hash, Tenant},
    lease::{Lease, LeasePurpose, LeaseRequest},
    store::{Batch, Outcome, read, redb::Db},
    view::Config,
};
use tokio::sync::Semaphore;

use crate::{
    buffers::{self, BlockMemory, Claim, ConnectionMemory, MemoryPermit, PoolClient},
    clock::Clock,
    db::writer::{StoredBlock, Writer},
    disk::{
        block_writers::WriteLimits,
        workers::{Workers, run_with_permit},
    },
    runtime::{Runtime, race},
};

/// Blocks up to this size are hashed on the calling thread: that is cheaper than passing them to
/// another one.
const HASH_INLINE_MAX: usize = 16 << 10;

/// A heal needs many such blocks under way, so none keeps the memory of a full one. Their streams
/// bound them.
const UNCOUNTED_BLOCK_MAX: u32 = 32 << 10;

const PIN_POLL_INTERVAL: Duration = Duration::from_millis(2);

const ABANDON_INTERVAL: Duration = Duration::from_millis(250);

/// The block files, with their threads and memory.
pub struct Blocks<R> {
    runtime: R,
    pub files: Arc<BlockStore>,
    pub workers: Workers,
    /// Separate from the threads for files, so that uploads go on while a disk hangs.
    pub hash_permits: Arc<Semaphore>,
    memory: BlockMemory,
    /// Half of the memory for loads. Background blocks may wait long for a slow link, and must not
    /// delay others.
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
        let limits =
            WriteLimits { deferred_max, group_bytes: bounds.upload_bytes / 2 / files.dir_count() };
        let workers = Workers::start(&files, limits, bounds.blocking_threads)?;
        let capacity = bounds.direction_bytes as u64;
        let measured = Arc::downgrade(&files);
        // Alerts expect no free buffer while uploads wait, even if the part for slow clients is
        // unused.
        let report_exhaustion = move |is_exhausted| {
            if let Some(files) = measured.upgrade() {
                files.metrics().blocks.buffer_capacity.set(if is_exhausted { 0 } else { capacity });
            }
        };
        report_exhaustion(false);
        Ok(Self {
            runtime,
            files,
            workers,
            hash_permits: Arc::new(Semaphore::new(bounds.blocking_threads / 2)),
            memory: BlockMemory::new(bounds, clock, report_exhaustion)?,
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
    pub async fn reserve_upload_buffer(
        &self,
        client: &PoolClient,
        bytes: usize,
        claim: Claim,
    ) -> UploadBuffer {
        UploadBuffer::new(client.reserve(bytes, claim).await, &self.files, bytes)
    }

    pub fn are_uploads_waiting(&self) -> bool {
        self.memory.are_uploads_waiting()
    }

    /// Performs [`Effect::Lease`](mews_core::effect::Effect::Lease).
    pub async fn lease_memory(
        &self,
        memory: &ConnectionMemory,
        tenant: Tenant,
        request: LeaseRequest,
    ) -> Option<Lease> {
        let bytes = request.bytes as usize;
        let (client, urgency) = match request.purpose {
            // The memory returns without a wait for any client.
            LeasePurpose::Read => (&memory.download, Urgency::Urgent),
            LeasePurpose::Store => (&memory.upload, Urgency::Normal),
            LeasePurpose::StoreFirst => (&memory.upload, Urgency::Urgent),
        };
        let claim = Claim { tenant, urgency };
        let permit = if request.is_spare {
            client.reserve_spare(bytes, claim)?
        } else {
            client.reserve(bytes, claim).await
        };
        Some(match request.purpose {
            LeasePurpose::Read => Lease::new(permit),
            LeasePurpose::Store | LeasePurpose::StoreFirst => {
                Lease::new(UploadBuffer::new(permit, &self.files, bytes))
            }
        })
    }

    /// Hashes a block and compresses it where that helps. Its memory is released once the block is
    /// dropped everywhere. Fails if the hashing thread has panicked.
    pub async fn encode_block(
        &self,
        plain: Bytes,
        permit: Option<UploadBuffer>,
    ) -> Result<Payload, PeerError> {
        let level = self.compression;
        let payload = if plain.len() <= HASH_INLINE_MAX {
            encoding::encode_block(plain, level)
        } else {
            run_with_permit(&self.runtime, &self.hash_permits, move || {
                encoding::encode_block(plain, level)
            })
            .await?
        };
        Ok(match permit {
            Some(permit) => attach_permit(payload, permit),
            None => payload,
        })
    }

    /// Stores a block and then commits the rows that refer to it. The block is pinned throughout.
    /// Once `abandoned`, it does not wait for a slow disk: such blocks would fill the memory for
    /// uploads.
    pub async fn store(
        &self,
        block: Payload,
        then: Batch,
        writer: &Writer,
        is_background: bool,
        abandoned: impl Future<Output = ()>,
    ) -> Result<Outcome, PeerError> {
        let hash = block.hash();
        let payload = &block;
        let stored = self.workers.run::<R, _, _>(|set| async move {
            let pin = loop {
                match self.files.try_pin(hash)? {
                    Some(pin) => break pin,
                    None => R::sleep_until(Instant::now() + PIN_POLL_INTERVAL).await,
                }
            };
            Ok(StoredBlock { deferred: set.writers.store(payload.clone()).await?, _pin: pin })
        });
        let mut abandoned = pin!(maybe_done(abandoned));
        let given_up = async {
            abandoned.as_mut().await;
            loop {
                R::sleep_until(Instant::now() + ABANDON_INTERVAL).await;
                if self.files.has_slow_dir() {
                    return Err(PeerError::Disk("a data disk is slow".to_owned()));
                }
            }
        };
        let stored = Box::new(race(stored, given_up).await?);
        drop(block);
        writer.commit(then.with_stored_block(hash), Some(stored), is_background, abandoned).await
    }

    /// Boxed, because the future of each effect would have its size.
    fn run_on_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&BlockStore) -> Result<T, PeerError> + Clone + Send + Sync + 'static,
    ) -> impl Future<Output = Result<T, PeerError>> {
        Box::pin(self.workers.run::<R, _, _>(move |set| {
            let files = Arc::clone(&self.files);
            let work = work.clone();
            async move { run_with_permit(&self.runtime, &set.permits, move || work(&files)).await? }
        }))
    }

    /// Reads a block and verifies it.
    pub async fn load(
        &self,
        hash: Hash,
        form: LoadForm,
        is_background: bool,
    ) -> Result<Payload, PeerError> {
        let share = if is_background {
            Arc::clone(&self.background_loads).acquire_owned().await.ok()
        } else {
            None
        };
        let permit = self.memory.reserve_for_load(self.block_max).await;
        let block = self.load_reserved(hash, form, is_background).await?;
        let is_counted = !is_background || block.stored_len() > UNCOUNTED_BLOCK_MAX;
        Ok(if is_counted { attach_permit(block, (share, permit)) } else { block })
    }

    /// Like [`Blocks::load`], but into memory that the task has reserved or leased.
    pub async fn load_reserved(
        &self,
        hash: Hash,
        form: LoadForm,
        is_background: bool,
    ) -> Result<Payload, PeerError> {
        let load = if is_background { BlockStore::load_as } else { BlockStore::load_for_client };
        self.run_timed_load(move |files| load(files, hash, form)).await
    }

    /// Reads pieces of a block and verifies them.
    pub async fn load_pieces(
        &self,
        range: PieceRange,
        form: LoadForm,
    ) -> Result<LoadedRange, PeerError> {
        let mut permit = self.memory.reserve_for_load(self.block_max).await;
        let loaded = self.load_reserved_pieces(range, form).await?;
        Ok(loaded.wrap_bytes(|bytes| {
            permit.reduce_size(bytes.len());
            buffers::attach_permit(bytes, permit)
        }))
    }

    /// Like [`Blocks::load_pieces`], but the task has reserved or leased the memory of the block.
    pub async fn load_reserved_pieces(
        &self,
        range: PieceRange,
        form: LoadForm,
    ) -> Result<LoadedRange, PeerError> {
        self.run_timed_load(move |files| files.load_pieces(range, form)).await
    }

    async fn run_timed_load<T: Send + 'static>(
        &self,
        read: impl FnOnce(&BlockStore) -> Result<T, PeerError> + Clone + Send + Sync + 'static,
    ) -> Result<T, PeerError> {
        let load = move |files: &BlockStore| {
            let began = Instant::now();
            let loaded = read(files);
            files.metrics().blocks.read_duration.record_duration(began.elapsed());
            loaded
        };
        self.run_on_files(load).await
    }

    /// Which of these blocks have a file that other nodes may rely on.
    pub async fn has_blocks(&self, blocks: Vec<Hash>, db: Arc<Db>) -> Result<Vec<bool>, PeerError> {
        let is_accepted = move |block| read::has_accepted_block(&*db.shared_snapshot()?, block);
        self.run_on_files(move |files| files.holds_blocks(&blocks, &is_accepted)).await
    }

    pub async fn run_chore(
        &self,
        chore: BlockChore,
        db: Arc<Db>,
    ) -> Result<ChoreReport, PeerError> {
        let work =
            move |files: &BlockStore| files.run_chore(&chore, &|block| db.has_block_count(block));
        self.run_on_files(work).await
    }
}

/// A part of the memory for uploads. Metrics count it as used until it is dropped.
pub struct UploadBuffer {
    pub permit: MemoryPermit,
    files: Arc<BlockStore>,
    bytes: u64,
}

impl UploadBuffer {
    fn new(permit: MemoryPermit, files: &Arc<BlockStore>, bytes: usize) -> Self {
        let bytes = bytes as u64;
        files.metrics().blocks.buffer_used.add(bytes);
        Self { permit, files: Arc::clone(files), bytes }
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
