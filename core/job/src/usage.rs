//! Measures the used space that the counters of buckets do not explain.
//!
//! It reads rows, and only for new deletions a few files, so idle data disks stay asleep.

mod sample;

use std::{collections::BTreeSet, time::Duration};

use mews_base::{
    id::{BucketId, Hash, Position},
    time::Timestamp,
};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::pager::{Pager, page_limit};
use mews_store::{
    Stored, Table,
    table::{
        self, CounterRow,
        access::BucketRow,
        block::{BlockCountRow, BlockListRow},
        key::{self, RowRange},
        object::{Content, ObjectRow},
        queue::QueueItem,
        upload::{ManifestRow, PartRow},
    },
};

use self::sample::UnreferencedBlocks;
use crate::{
    gc::blocks::gate::BlockGate,
    rows::{get_row, malformed_key},
    trash,
};

/// The pages of versions, and those about deleted data, that a measurement reads. An operator waits
/// for it.
const PAGES_MAX: u32 = 1000;

/// The versions of a bucket from which the others are extrapolated.
const VERSIONS_SAMPLED: u64 = 10_000;

/// Bytes by the rows of this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub old_versions: u64,
    /// Deleted data that is kept for the undo. Blocks without references count with the estimated
    /// size of their files.
    pub held_by_snapshots: u64,
    pub free_soon: u64,
    /// Old versions are extrapolated.
    pub is_estimate: bool,
    /// Not all deleted data was counted.
    pub has_more_deleted: bool,
}

struct Measurement<'a> {
    cx: &'a Cx,
    pages: u32,
    usage: Usage,
}

pub async fn measure(cx: &Cx) -> Result<Usage, PeerError> {
    let mut run = Measurement { cx, pages: 0, usage: Usage::default() };
    let mut pager = Pager::local(cx, Table::Counter, key::ALL);
    while let Some((row_key, value)) = pager.next_row().await? {
        let counter: CounterRow = table::decode(Table::Counter, &value)?;
        if counter.versions > 0 {
            let id = BucketId::from_slice(&row_key);
            let id = id.ok_or_else(|| malformed_key(Table::Counter, &row_key))?;
            run.add_old_versions(id, counter).await?;
        }
    }
    run.pages = 0;
    run.add_deleted().await?;
    Ok(run.usage)
}

impl Measurement<'_> {
    async fn add_old_versions(
        &mut self,
        id: BucketId,
        counter: CounterRow,
    ) -> Result<(), PeerError> {
        let Self { cx, .. } = *self;
        let bucket: Option<BucketRow> = get_row(cx, Table::Bucket, &id.0).await?;
        let mut seen = 0;
        let mut bytes = 0;
        'sample: for shard in bucket.map_or_default(|bucket| bucket.all_shards()) {
            let range = key::prefix_range(key::shard_prefix(id, shard | Position::VERSIONS_FLAG));
            let mut pager = Pager::local(cx, Table::Object, range);
            while let Some(rows) = pager.next_page().await? {
                let mut versions = Vec::new();
                let mut keys = Vec::new();
                for (row_key, value) in rows {
                    let row: ObjectRow = table::decode(Table::Object, &value)?;
                    seen += u64::from(row.content != Content::Deleted);
                    if let Some((meta, current)) =
                        row.content.meta().zip(key::current_of_version(&row_key))
                    {
                        versions.push((row.version, meta.size));
                        keys.push((Table::Object, current));
                    }
                }
                let currents = quorum::get_local(cx, keys).await?;
                for ((version, size), current) in versions.into_iter().zip(currents) {
                    let current: Option<ObjectRow> =
                        table::decode_optional(Table::Object, current)?;
                    if current.is_none_or(|current| current.version != version) {
                        bytes += u128::from(size);
                    }
                }
                self.pages += 1;
                if seen >= VERSIONS_SAMPLED.min(counter.versions) || self.pages >= PAGES_MAX {
                    break 'sample;
                }
            }
        }
        let all = bytes * u128::from(counter.versions) / u128::from(seen.max(1));
        self.usage.old_versions += u64::try_from(all).unwrap_or(u64::MAX).min(counter.bytes);
        self.usage.is_estimate |= seen < counter.versions;
        Ok(())
    }

    /// Reads only the parts of the queue that have data. The tombstones of a whole day are in
    /// between.
    async fn add_deleted(&mut self) -> Result<(), PeerError> {
        let Self { cx, .. } = *self;
        let gate = BlockGate::load(cx).await?;
        self.usage.held_by_snapshots = gate.count_waiting_bytes(cx).await?;
        self.usage.held_by_snapshots += trash::read_summary(cx).await?.bytes;
        let through = |due: Timestamp| Some(key::queue_from(due.after(Duration::from_millis(1))));
        let hold_ends =
            gate.list_ends().into_iter().map(|end| (key::queue_from(end), through(end)));
        let soon = (Vec::new(), through(cx.own_time().after(cx.view().config.block_delay)));
        let ranges: Vec<RowRange> = hold_ends.chain([soon]).collect();
        // A block or a piece of data may be queued several times.
        let mut seen_blocks = BTreeSet::new();
        let mut seen_data = BTreeSet::new();
        let mut unreferenced = UnreferencedBlocks::default();
        for range in ranges {
            let mut pager = Pager::local(cx, Table::Queue, range);
            while self.take_page()
                && let Some(rows) = pager.next_page().await?
            {
                let mut blocks = Vec::new();
                for (_, value) in rows {
                    let (tables, position, id) = match table::decode(Table::Queue, &value)? {
                        QueueItem::Reap { block } => {
                            blocks.extend(seen_blocks.insert(block).then_some(block));
                            continue;
                        }
                        QueueItem::DropData { position, data, .. } => {
                            (&[Table::BlockList][..], position, data)
                        }
                        QueueItem::DropUpload { position, upload, .. } => {
                            (&[Table::Manifest, Table::Part][..], position, upload)
                        }
                        QueueItem::DropPart { .. }
                        | QueueItem::TidyUpload { .. }
                        | QueueItem::Collect { .. }
                        | QueueItem::Promote { .. }
                        | QueueItem::Fetch { .. }
                        | QueueItem::Follow { .. } => continue,
                    };
                    if !seen_data.insert(id) {
                        continue;
                    }
                    let bytes = self.measure_listed(tables, key::data_range(position, id)).await?;
                    if gate.may_keep(id.stamp().wall()) {
                        self.usage.held_by_snapshots += bytes;
                    } else {
                        self.usage.free_soon += bytes;
                    }
                }
                collect_unreferenced(cx, &gate, blocks, &mut unreferenced).await?;
            }
        }
        let bytes = unreferenced.estimate_bytes(cx).await;
        self.usage.held_by_snapshots += bytes.held;
        self.usage.free_soon += bytes.free;
        Ok(())
    }

    /// Whether another page about deleted data may be read.
    fn take_page(&mut self) -> bool {
        self.pages += 1;
        self.usage.has_more_deleted = self.pages > PAGES_MAX;
        !self.usage.has_more_deleted
    }

    /// The size of deleted data by the first of these tables that still lists it.
    async fn measure_listed(
        &mut self,
        tables: &[Table],
        range: RowRange,
    ) -> Result<u64, PeerError> {
        let mut bytes = 0;
        for &table in tables {
            let mut pager = Pager::local(self.cx, table, range.clone()).limit(page_limit(table));
            while pager.has_more() && self.take_page() {
                for (_, value) in pager.next_page().await?.unwrap_or_default() {
                    bytes += decode_size(table, &value)?;
                }
            }
            if bytes > 0 {
                break;
            }
        }
        Ok(bytes)
    }
}

async fn collect_unreferenced(
    cx: &Cx,
    gate: &BlockGate,
    blocks: Vec<Hash>,
    found: &mut UnreferencedBlocks,
) -> Result<(), PeerError> {
    let keys = blocks.iter().map(|it| (Table::BlockCount, key::block_count(*it))).collect();
    let values = quorum::get_local(cx, keys).await?;
    for (block, value) in blocks.into_iter().zip(values) {
        let Some(value) = value else { continue };
        let count: BlockCountRow = table::decode(Table::BlockCount, &value)?;
        if gate.is_holding(&count) {
            found.held.add(block);
        } else if count.refs == 0 {
            found.free.add(block);
        }
    }
    Ok(())
}

/// The bytes that a row of a block list, a part or a page of a manifest stands for.
fn decode_size(table: Table, value: &Stored) -> Result<u64, PeerError> {
    Ok(if table == Table::BlockList {
        table::decode::<BlockListRow>(table, value)?.len.into()
    } else if table == Table::Part {
        table::decode::<PartRow>(table, value)?.size
    } else {
        table::decode::<ManifestRow>(table, value)?.parts.iter().map(|it| it.part.size).sum()
    })
}
