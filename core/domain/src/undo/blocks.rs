//! Lists the blocks of deleted data again, under a new data ID. No block is sent while a write
//! quorum has it.
//!
//! The intent precedes the list, and the list precedes its references. So the intents job finds all
//! that a crash leaves.

use mews_base::{
    id::{Position, VersionId},
    time::Stamp,
};
use mews_cluster::quorum;
use mews_store::{
    Batch, Op,
    table::{
        block::BlockListRow,
        key,
        upload::{IntentRow, RowRef},
    },
};

use super::{Omission, OmissionKind, source::SourceReader};
use crate::{
    data::intent_op,
    object::{block_writer, references::Referrer},
};

/// The bytes that get their references at once. A holder reads and hashes each block that has none,
/// and must answer well within the timeout of a call.
pub const CHUNK_BYTES: u64 = 16 << 20;

/// Data that no row names yet. Its intent is open.
#[derive(Debug)]
pub struct RelistedData {
    pub data: VersionId,
    pub intent: IntentRow,
}

/// Copies the block list of `old_data`, with `size` bytes, to `position`. The row `named_by` will
/// name the new data. After a failure, the new data is dropped.
pub async fn relist(
    reader: &SourceReader<'_>,
    (old_data, size): (VersionId, u64),
    (position, named_by): (Position, RowRef),
) -> Result<RelistedData, Omission> {
    let cx = reader.cx;
    // Before the intent, so that an object without a list leaves nothing to drop.
    let first_rows = if size == 0 { Vec::new() } else { reader.read_blocks(old_data, 0).await? };
    let data = cx.new_version_after(Stamp(0));
    let intent = block_writer::new_intent(cx.view(), named_by);
    let mut list = NewList {
        referrer: Referrer { cx, position, data },
        unsent: vec![intent_op(position, data, intent.clone())],
        len: 0,
    };
    match list.copy_rows(reader, (old_data, size), first_rows).await {
        Ok(()) => Ok(RelistedData { data, intent }),
        Err(omission) => {
            block_writer::drop_data(cx, position, data, &intent).await;
            Err(omission)
        }
    }
}

struct NewList<'a> {
    referrer: Referrer<'a>,
    /// Goes with the next chunk.
    unsent: Vec<Op>,
    /// The bytes that are listed.
    len: u64,
}

impl NewList<'_> {
    async fn copy_rows(
        &mut self,
        reader: &SourceReader<'_>,
        (old_data, size): (VersionId, u64),
        mut rows: Vec<BlockListRow>,
    ) -> Result<(), Omission> {
        loop {
            let rest = rows.split_off(count_chunk_rows(&rows));
            self.append_chunk(rows).await?;
            if self.len >= size {
                break;
            }
            rows =
                if rest.is_empty() { reader.read_blocks(old_data, self.len).await? } else { rest };
        }
        if self.len != size {
            return Err(Omission::new(OmissionKind::Damaged, "its blocks do not match its size"));
        }
        Ok(())
    }

    async fn append_chunk(&mut self, rows: Vec<BlockListRow>) -> Result<(), Omission> {
        let Referrer { cx, position, data } = self.referrer;
        let mut ops = std::mem::take(&mut self.unsent);
        for row in &rows {
            ops.push(Op::merge(key::block_list(position, data, self.len), row));
            self.len += u64::from(row.len);
        }
        // The batch has no guards, so it cannot be refused.
        quorum::write(cx, position, Batch::new(cx.now().wall, ops)).await?;
        for row in self.referrer.add_references(rows).await? {
            Box::pin(self.referrer.store_again(row)).await?;
        }
        Ok(())
    }
}

/// The number of rows up to and including the one that reaches [`CHUNK_BYTES`].
fn count_chunk_rows(rows: &[BlockListRow]) -> usize {
    let mut bytes = 0;
    for (index, row) in rows.iter().enumerate() {
        bytes += u64::from(row.len);
        if bytes >= CHUNK_BYTES {
            return index + 1;
        }
    }
    rows.len()
}
