//! Blocks that a block list names, but whose reference may be lost.
//!
//! A reference is placed by the hash of its block, and the list by the key of its object. So a loss can take one and leave the
//! other. Without the reference, no holder fetches the block or reports it as missing, and a surviving file is an orphan.

use mews_base::id::{Hash, Position, VersionId};
use mews_cluster::{effect::PeerError, node::loads::Lane, quorum, task::Cx};
use mews_store::{
    Batch, Outcome, Read, Table,
    block::Payload,
    table::{self, key, upload::IntentRow},
};

use crate::object::block_writer::block_ref_op;

/// A row of a block list whose writer has finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedBlock {
    /// The position of the list.
    pub position: Position,
    pub data: VersionId,
    /// The offset of the block in the data.
    pub offset: u64,
    pub block: Hash,
}

impl ListedBlock {
    /// Returns false if the reference was not missing, or is no longer needed.
    pub async fn restore_reference(self, cx: &Cx) -> Result<bool, PeerError> {
        let Self { position, data, offset, block } = self;
        let at = Position::of_block(block);
        let reference = Read::Get(vec![(Table::BlockRef, key::block_ref(block, data))]);
        if quorum::read(cx, at, reference).await?.into_values() != [None] {
            return Ok(false);
        }
        // References are dropped before the list. If the list still exists, the data is not being dropped.
        let keys = vec![
            (Table::BlockList, key::block_list(position, data, offset)),
            (Table::Intent, key::intent(position, data)),
        ];
        let rows = quorum::read(cx, position, Read::Get(keys)).await?.into_values();
        let [Some(_), intent] = &rows[..] else { return Ok(false) };
        let intent: Option<IntentRow> = table::decode_optional(Table::Intent, intent.as_ref())?;
        if intent.is_some_and(|intent| intent.is_abandoned_or_dropped()) {
            return Ok(false);
        }
        let batch = Batch::new(cx.now().wall, vec![block_ref_op(position, data, block)]);
        quorum::write(cx, at, batch).await.map(Outcome::assert_applied)?;
        log::warn!("restored the missing reference of data {data} to block {block}");
        Ok(true)
    }

    /// For a block of `len` bytes that no holder has provided. Makes the holders fetch or report the block, and meanwhile
    /// loads it from any other node.
    pub(super) async fn rescue(self, cx: &Cx, len: u32) -> Option<Payload> {
        let block = self.block;
        match self.restore_reference(&cx.for_deletion()).await {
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
