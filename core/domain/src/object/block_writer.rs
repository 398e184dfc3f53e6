//! Stores request bodies in blocks, for PutObject and UploadPart, and the new blocks of copies.
//!
//! A durable row leads to every block on a disk:
//! * The reference of a single block is committed together with the row that makes it visible, in
//!   one effect.
//! * With several blocks, the first is committed together with an intent, before any other is
//!   stored. The batch that names the data closes the intent. If a process ends with open intents,
//!   their data is dropped.
//! * Among several nodes, no block waits for the first one, and any of them may be the only one
//!   stored. So the intent goes with every line of the block list. A block and its line are written
//!   concurrently. If a block is stored without its line, its reference still says where the list
//!   should be. The writer removes such a reference if it can, otherwise the monthly repair of
//!   references does.
//!
//! Among several replicas, data is on a write quorum before the batch that names it is sent.
//! Otherwise, a single replica might apply that batch, reads might spread its row, and the data
//! would be lost with that replica.
//!
//! Once the batch that names the data has been sent to several replicas, only the collection of
//! intents drops the data. A replica may have applied the batch, and its row may have spread.

use std::pin::Pin;

use mews_base::{
    id::{Hash, Position, VersionId},
    time::Stamp,
};
use mews_cluster::{
    effect::{Chunk, PeerError, PulledChunk, choose_log_level},
    flow::{self, Window},
    lease::{Lease, LeasePurpose},
    quorum,
    task::Cx,
    view::View,
};
use mews_http::decode::BodySummary;
use mews_store::{
    Batch, Guard, Op, Outcome, Stored, Table,
    block::{Payload, encoding},
    table::{
        self,
        block::{BlockListRow, BlockRefRow},
        key,
        object::BlockListRef,
        upload::{IntentRow, RowRef},
    },
};

use super::in_flight::BlockTiming;
use crate::{
    data::{drop_reference_op, intent_op},
    object::ObjectError,
};

/// Concurrently stored blocks of one request: one being written, one queued behind it, and one
/// arriving while these two wait for their sync. Only [distant](super::in_flight) nodes need more.
const BLOCKS_IN_FLIGHT: usize = 3;

/// Behind a slow uplink, [turns](quorum::take_uplink_turn) limit an upload. With a smaller window,
/// it would miss its turn.
const SLOW_LINE_BLOCKS_IN_FLIGHT: usize = 6;

/// A completely received and verified body. Not visible yet; see [`commit_body`].
#[derive(Clone, Debug)]
pub struct StoredBody {
    /// The data ID of its block list.
    pub data: VersionId,
    pub summary: BodySummary,
    /// The length in bytes of the longest block; 0 without blocks.
    pub block_max: u32,
    /// The open intent, if any. The batch that names the data closes it.
    pub intent: Option<IntentRow>,
    /// A single block that is not stored yet. It is stored with the batch that names the data. Only
    /// where one replica decides.
    pub pending_block: Option<(Payload, Vec<Op>)>,
}

/// The guards of a batch that names data among several replicas. They ensure that the data was not
/// dropped, and that the batch arrives before the record of a drop could be collected.
pub fn not_dropped_guards(view: &View, position: Position, data: VersionId) -> [Guard; 2] {
    let deadline = data.stamp().wall().after(view.config.tombstone_delay);
    [Guard::Wanted { position, data }, Guard::Before { deadline }]
}

/// Receives the rest of the body, and stores it in blocks listed at `position`. An inline `first`
/// becomes a block, too. On failure, queues the stored data to be dropped. The data ID is later
/// than `seen`. The row `named_by` will name the data.
pub async fn store_body(
    cx: &Cx,
    position: Position,
    named_by: RowRef,
    first: PulledChunk,
    seen: Stamp,
) -> Result<StoredBody, ObjectError> {
    let view = cx.view();
    let data = cx.new_version_after(seen);
    match (chunk_to_block(first.chunk, view), first.end) {
        (None, Some(summary)) => {
            Ok(StoredBody { data, summary, block_max: 0, intent: None, pending_block: None })
        }
        (Some(block), Some(summary))
            if quorum::has_single_replica(view, position)
                && quorum::have_same_replicas(view, position, Position::of_block(block.hash())) =>
        {
            let block_max = block.len();
            let hash = block.hash();
            let rows =
                vec![block_list_op(position, data, 0, &block), block_ref_op(position, data, hash)];
            let pending_block = Some((block, rows));
            Ok(StoredBody { data, summary, block_max, intent: None, pending_block })
        }
        (block, end) => {
            let writer = BlockWriter::new(cx, position, data, new_intent(view, named_by));
            Box::pin(store_with_intent(writer, block, end)).await
        }
    }
}

/// Commits `ops` as the batch that names the data. Also stores the pending block, or closes the
/// intent. After a refusal or a failure where one replica decides, the caller retries or calls
/// [`discard_body`]. A failed commit may have been applied, or arrive later. Among several
/// replicas, so may a refused one.
pub async fn commit_body(
    cx: &Cx,
    position: Position,
    body: &StoredBody,
    guards: Vec<Guard>,
    mut ops: Vec<Op>,
) -> Result<Outcome, PeerError> {
    if body.intent.is_some() {
        ops.push(intent_op(position, body.data, IntentRow::Done));
    }
    match &body.pending_block {
        Some((block, rows)) => {
            // Readers of the batch expect lists and references before the row that depends on them.
            let ops = rows.iter().cloned().chain(ops).collect();
            let batch = Batch { guards, ..Batch::new(cx.now().wall, ops) };
            quorum::store_block(cx, block.clone(), batch).await
        }
        None => {
            let batch = Batch { guards, ..Batch::new(cx.now().wall, ops) };
            quorum::write_for_client(cx, position, batch).await
        }
    }
}

/// Queues the data to be dropped, unless the batch that names it has closed the intent: a failed
/// commit may still have been applied. If queueing fails, the collection of intents finds the data
/// later.
pub async fn discard_body(cx: &Cx, position: Position, body: &StoredBody) {
    if let Some(intent) = &body.intent {
        drop_data(cx, position, body.data, intent).await;
    }
}

/// The intent of data that this process writes. The row `named_by` will name the data.
pub fn new_intent(view: &View, named_by: RowRef) -> IntentRow {
    IntentRow::writing(view.boot, view.node, Some(named_by))
}

/// Drops data, unless its intent is closed. Among several replicas, only for data whose final batch
/// was never sent: this proves that no row names it. A single replica may still get that batch, and
/// then refuses it ([`Guard::Wanted`]).
pub async fn drop_data(cx: &Cx, position: Position, data: VersionId, intent: &IntentRow) {
    let mut batch = Batch::new(cx.now().wall, vec![intent_op(position, data, IntentRow::Dropped)]);
    if quorum::has_single_replica(cx.view(), position) {
        batch = batch.with_guard(Guard::Unchanged {
            table: Table::Intent,
            key: key::intent(position, data),
            value: Stored::Sound(table::encode(intent)),
        });
    }
    if let Err(error) = quorum::write(cx, position, batch).await {
        let level = choose_log_level(&error);
        log::log!(level, "cannot drop data {data:?}, left to the intents job: {error}");
    }
}

fn chunk_to_block(chunk: Chunk, view: &View) -> Option<Payload> {
    match chunk {
        Chunk::None => None,
        Chunk::Inline(bytes) if bytes.is_empty() => None,
        Chunk::Inline(bytes) => Some(encoding::encode_block(bytes, view.config.compression)),
        Chunk::Block(block) => Some(block),
    }
}

/// Stores several blocks, or one whose rows are written separately.
async fn store_with_intent(
    writer: BlockWriter<'_>,
    first: Option<Payload>,
    end: Option<BodySummary>,
) -> Result<StoredBody, ObjectError> {
    let ReceivedBody { summary, mut writer } = receive_or_discard(writer, first, end).await?;
    if let Err(error) = writer.flush().await {
        writer.discard().await;
        return Err(error.into());
    }
    let BlockWriter { data, block_max, intent, .. } = writer;
    Ok(StoredBody { data, summary, block_max, intent: Some(intent), pending_block: None })
}

/// A completely received and verified body, whose last blocks are still being stored.
pub struct ReceivedBody<'a> {
    pub summary: BodySummary,
    pub writer: BlockWriter<'a>,
}

/// Like [`store_body`], but returns before the last blocks are stored. They always get an intent.
pub async fn receive_body<'a>(
    cx: &'a Cx,
    position: Position,
    named_by: RowRef,
    first: PulledChunk,
) -> Result<ReceivedBody<'a>, ObjectError> {
    let data = cx.new_version_after(Stamp(0));
    let writer = BlockWriter::new(cx, position, data, new_intent(cx.view(), named_by));
    receive_or_discard(writer, chunk_to_block(first.chunk, cx.view()), first.end).await
}

async fn receive_or_discard(
    mut writer: BlockWriter<'_>,
    first: Option<Payload>,
    end: Option<BodySummary>,
) -> Result<ReceivedBody<'_>, ObjectError> {
    match writer.receive_blocks(first, end).await {
        Ok(summary) => Ok(ReceivedBody { summary, writer }),
        Err(error) => {
            writer.discard().await;
            Err(error)
        }
    }
}

type StoreFuture<'a> =
    Pin<Box<dyn Future<Output = (BlockTiming, Result<(), PeerError>)> + Send + 'a>>;

/// Stores several blocks concurrently. While waiting for the next block, it holds only blocks that
/// are being stored. Otherwise, uploads could deadlock over the bounded memory pool.
pub struct BlockWriter<'a> {
    cx: &'a Cx,
    position: Position,
    data: VersionId,
    intent: IntentRow,
    offset: u64,
    block_max: u32,
    /// Whether the first block and the intent are stored. On a single node, no row leads to other
    /// blocks before that.
    is_intent_stored: bool,
    /// Whether the next block is the first of a copy, which does not wait for the uplink.
    is_urgent: bool,
    window: Window<StoreFuture<'a>>,
}

impl<'a> BlockWriter<'a> {
    fn new(cx: &'a Cx, position: Position, data: VersionId, intent: IntentRow) -> Self {
        let window = Window::new(BLOCKS_IN_FLIGHT);
        Self {
            cx,
            position,
            data,
            intent,
            offset: 0,
            block_max: 0,
            is_intent_stored: false,
            is_urgent: false,
            window,
        }
    }

    /// A writer for a copy, whose intent is stored already.
    pub(super) fn with_stored_intent(
        cx: &'a Cx,
        position: Position,
        data: VersionId,
        intent: IntentRow,
    ) -> Self {
        Self { is_intent_stored: true, is_urgent: true, ..Self::new(cx, position, data, intent) }
    }

    /// Receives a body, starting with its first block.
    async fn receive_blocks(
        &mut self,
        first: Option<Payload>,
        end: Option<BodySummary>,
    ) -> Result<BodySummary, ObjectError> {
        let mut block = first;
        let mut end = end;
        loop {
            if let Some(block) = block {
                self.push(block, self.cx.count_unread()).await?;
            }
            if let Some(summary) = end {
                return Ok(summary);
            }
            let pull = self.cx.pull_chunk(self.cx.view().config.block_size, 0);
            let pulled = self.window.run_during(pull).await.map_err(ObjectError::Body)?;
            block = chunk_to_block(pulled.chunk, self.cx.view());
            end = pulled.end;
        }
    }

    /// Leaves room in the block list for a block that the caller lists itself.
    pub(super) fn skip(&mut self, len: u32) {
        self.offset += u64::from(len);
    }

    /// See [`Window::run_during`].
    pub(super) async fn run_during<F: Future>(&mut self, other: F) -> F::Output {
        self.window.run_during(other).await
    }

    /// Memory for the next block of a copy. Without spare memory, it waits for the blocks in flight
    /// first.
    pub(super) async fn lease_memory(
        &mut self,
        bytes: u32,
        purpose: LeasePurpose,
    ) -> Result<Lease, PeerError> {
        while !self.window.is_empty() {
            let spare = self.cx.lease_spare_memory(bytes, purpose);
            if let Some(lease) = self.window.run_during(spare).await {
                return Ok(lease);
            }
            let (_, stored) = self.window.next().await.expect("the window is not empty");
            stored?;
        }
        Ok(self.cx.lease_memory(bytes, purpose).await)
    }

    /// Begins to store the next block, once the window has room. `unread` bytes follow the block,
    /// if that is known.
    pub(super) async fn push(
        &mut self,
        block: Payload,
        unread: Option<u64>,
    ) -> Result<(), ObjectError> {
        let is_single_node = quorum::has_single_full_copy(self.cx.view());
        let mut rows = vec![block_list_op(self.position, self.data, self.offset, &block)];
        if self.offset == 0 || !is_single_node {
            rows.insert(0, intent_op(self.position, self.data, self.intent.clone()));
        }
        let cx = self.cx;
        let refreshed = if self.offset > 0 {
            self.window.run_during(quorum::refresh_line_rates(cx)).await
        } else {
            None
        };
        let is_urgent = std::mem::take(&mut self.is_urgent);
        let turn =
            quorum::take_uplink_turn(refreshed.as_ref().unwrap_or(cx), &block, unread, is_urgent);
        let turn = self.window.run_during(turn).await;
        let turn = turn.map_err(|quorum::UplinkFull| ObjectError::UplinkFull)?;
        let min_window = if turn.is_some() { SLOW_LINE_BLOCKS_IN_FLIGHT } else { BLOCKS_IN_FLIGHT };
        self.window.resize(self.window.max().max(min_window));
        while self.offset > 0
            && ((!self.is_intent_stored && is_single_node) || self.window.is_full())
        {
            let (timing, stored) =
                self.window.next().await.expect("the first is under way, or all places are taken");
            stored?;
            timing.adapt_window(self.cx, &mut self.window, min_window);
            self.is_intent_stored = true;
        }
        let reference = block_ref_op(self.position, self.data, block.hash());
        self.offset += u64::from(block.len());
        self.block_max = self.block_max.max(block.len());
        let timing = BlockTiming::begin(self.cx, quorum::store_rtt(self.cx.view(), block.hash()));
        let list = (self.position, self.data);
        self.window.push(Box::pin(async move {
            let cx = refreshed.as_ref().unwrap_or(cx);
            let stored = store_listed_block(cx, list, block, rows, reference).await;
            if stored.is_ok() {
                cx.record_advance();
            }
            if let Some(turn) = turn {
                quorum::end_uplink_turn(cx, turn).await;
            }
            (timing, stored)
        }));
        Ok(())
    }

    /// The reference to the block list, for the object row.
    pub fn data_ref(&self) -> BlockListRef {
        BlockListRef { data: self.data, block_max: self.block_max }
    }

    /// Waits for all blocks being stored.
    pub async fn flush(&mut self) -> Result<(), PeerError> {
        let mut result = Ok(());
        while let Some((_, stored)) = self.window.next().await {
            result = result.and(stored);
        }
        result
    }

    /// Drops the data. Only valid if no proposal or batch that names it was sent.
    pub async fn discard(mut self) {
        // A block stored after its data was dropped would never be found again. Whether it was
        // stored does not matter.
        let _ = self.flush().await;
        drop_data(self.cx, self.position, self.data, &self.intent).await;
    }
}

/// `rows` belong to the replicas of `position`, `reference` to those of the block.
async fn store_listed_block(
    cx: &Cx,
    (position, data): (Position, VersionId),
    block: Payload,
    mut rows: Vec<Op>,
    reference: Op,
) -> Result<(), PeerError> {
    let now = cx.now().wall;
    let hash = block.hash();
    if quorum::have_same_replicas(cx.view(), position, Position::of_block(hash)) {
        rows.push(reference);
        quorum::store_block(cx, block, Batch::new(now, rows)).await?;
        return Ok(());
    }
    let listed = quorum::write(cx, position, Batch::new(now, rows));
    let stored = quorum::store_block(cx, block, Batch::new(now, vec![reference]));
    let (listed, stored) = flow::join(listed, stored).await;
    if listed.is_err() {
        // The data is dropped by its block list, which lacks this reference.
        let batch = Batch::new(now, vec![drop_reference_op(cx.view(), hash, data)]);
        if let Err(error) = quorum::write(cx, Position::of_block(hash), batch).await {
            log::warn!(
                "cannot drop a reference to block {hash}, left to the block-refs repair: {error}"
            );
        }
    }
    // The batches have no guards, so they cannot be refused.
    listed.and(stored).map(drop)
}

pub fn block_list_op(position: Position, data: VersionId, offset: u64, block: &Payload) -> Op {
    let row = BlockListRow { block: block.hash(), len: block.len() };
    Op::merge(key::block_list(position, data, offset), &row)
}

pub fn block_ref_op(position: Position, data: VersionId, block: Hash) -> Op {
    let row = BlockRefRow::Live { owner: Some(position) };
    Op::merge(key::block_ref(block, data), &row)
}
