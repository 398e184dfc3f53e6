//! Blocks that a block list names, but whose reference may be lost.
//!
//! A reference is placed by the hash of its block, and the list by the key of its object. So a loss
//! can take one and leave the other. Without the reference, no holder fetches the block or reports
//! it as missing, and a surviving file is an orphan.

use mews_base::id::{Hash, Position, VersionId};
use mews_cluster::{effect::PeerError, node::loads::Lane, quorum, task::Cx};
use mews_store::{
    Batch, Outcome, Read, Table,
    block::Payload,
    table::{self, block::BlockRefRow, key, upload::IntentRow},
};

use crate::object::block_writer::block_ref_op;

/// A row of a block list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedBlock {
    /// The position of the list.
    pub position: Position,
    pub data: VersionId,
    /// The offset of the block in the data.
    pub offset: u64,
    pub block: Hash,
}

/// The result of an attempt to restore a reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReferenceOutcome {
    /// The reference exists, or its data needs none.
    Skipped,
    Done,
    /// The reference is dropped. Its tombstone wins each merge until it is collected.
    Blocked,
}

impl ListedBlock {
    /// With `may_be_written`, data with an open intent is left to its writer, who lists a block
    /// before it is stored.
    pub async fn restore_reference(
        self,
        cx: &Cx,
        may_be_written: bool,
    ) -> Result<ReferenceOutcome, PeerError> {
        let Self { position, data, offset, block } = self;
        let at = Position::of_block(block);
        let read = Read::Get(vec![(Table::BlockRef, key::block_ref(block, data))]);
        let value = quorum::read(cx, at, read).await?.into_values().pop().flatten();
        let reference: Option<BlockRefRow> = table::decode_optional(Table::BlockRef, value)?;
        if reference.is_some_and(BlockRefRow::is_live) {
            return Ok(ReferenceOutcome::Skipped);
        }
        // References are dropped before the list. If the list still exists, the data is not being
        // dropped.
        let keys = vec![
            (Table::BlockList, key::block_list(position, data, offset)),
            (Table::Intent, key::intent(position, data)),
        ];
        let rows = quorum::read(cx, position, Read::Get(keys)).await?.into_values();
        let [Some(_), intent] = &rows[..] else { return Ok(ReferenceOutcome::Skipped) };
        let intent: Option<IntentRow> = table::decode_optional(Table::Intent, intent.as_ref())?;
        let has_writer = may_be_written && matches!(intent, Some(IntentRow::Writing { .. }));
        if has_writer || intent.is_some_and(|intent| intent.is_abandoned_or_dropped()) {
            return Ok(ReferenceOutcome::Skipped);
        }
        if reference.is_some() {
            return Ok(ReferenceOutcome::Blocked);
        }
        let batch = Batch::new(cx.now().wall, vec![block_ref_op(position, data, block)]);
        quorum::write(cx, at, batch).await.map(Outcome::assert_applied)?;
        log::warn!("restored the missing reference of data {data} to block {block}");
        Ok(ReferenceOutcome::Done)
    }

    /// For a block of `len` bytes that no holder has provided. Makes the holders fetch or report
    /// the block, and meanwhile loads it from any other node.
    pub(super) async fn rescue(self, cx: &Cx, len: u32) -> Option<Payload> {
        let block = self.block;
        match self.restore_reference(&cx.for_deletion(), false).await {
            Ok(_) => {}
            // The holders are out of reach, which explains the failure.
            Err(PeerError::Unreachable) => return None,
            Err(error) => log::debug!("cannot check the reference to block {block}: {error}"),
        }
        let others = cx.view().list_unexpected_sources(Position::of_block(block));
        let on_failure = |node, error| log::debug!("block {block} at node {node}: {error}");
        quorum::load_from_sources(cx, (block, len, Lane::Long), others, on_failure).await
    }
}
