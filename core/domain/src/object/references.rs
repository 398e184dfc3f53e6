//! Adds references to blocks that are already stored, with one write for each replica set.
//!
//! A reference keeps its block only if the block still exists when the reference is committed, so a
//! guard checks that. If a block was dropped in between (its object was overwritten, and the delay
//! expired), it is read and stored again, provided its file still exists. The same applies to a
//! block with files on fewer than a write quorum: an acknowledged copy is on as many disks as an
//! upload.

use std::collections::BTreeMap;

use mews_base::id::{Hash, Position, VersionId};
use mews_cluster::{effect::PeerError, flow::Window, lease::LeasePurpose, quorum, task::Cx};
use mews_store::{
    Batch, Guard, Outcome, block::encoding::encode_block, table::block::BlockListRow,
};

use crate::object::block_writer::block_ref_op;

/// Replica sets that are written at once. So many sets have at least ten nodes, each of which then
/// gets under 80 calls.
const SETS_IN_FLIGHT: usize = 128;

/// The pieces into which a failed group is split, and how many are written at once. They may all
/// have the same replicas.
const PIECES: usize = 16;

/// The files that a disk checks well within the timeout of a call. If more seem to be missing, the
/// check may have been too long.
const QUICK_CHECK_MAX: usize = 256;

/// Data that refers to blocks.
#[derive(Clone, Copy)]
pub struct Referrer<'a> {
    pub cx: &'a Cx,
    /// The position of its block list.
    pub position: Position,
    pub data: VersionId,
}

impl Referrer<'_> {
    /// Adds references to `blocks`, which must be in the block list already, because a drop finds
    /// the references through it. Returns the blocks that need [`Self::store_again`] before the
    /// data may be acknowledged.
    pub async fn add_references(
        self,
        blocks: Vec<BlockListRow>,
    ) -> Result<Vec<BlockListRow>, PeerError> {
        let mut groups = self.group_by_replicas(blocks);
        let mut incomplete = Vec::new();
        let mut window = Window::new(SETS_IN_FLIGHT);
        while !groups.is_empty() {
            let mut unsent = std::mem::take(&mut groups).into_iter();
            loop {
                let room = window.max() - window.len();
                unsent.by_ref().take(room).for_each(|group| window.push(self.write_group(group)));
                let Some(outcome) = window.next_ready().await else { break };
                match outcome? {
                    GroupOutcome::Incomplete(blocks) => incomplete.extend(blocks),
                    GroupOutcome::Undecided(blocks) => {
                        let pieces = blocks.chunks(blocks.len().div_ceil(PIECES));
                        groups.extend(pieces.map(<[BlockListRow]>::to_vec));
                    }
                }
            }
            window.resize(PIECES);
        }
        Ok(incomplete)
    }

    /// Reads a block, and stores it on a write quorum together with its reference.
    pub async fn store_again(self, row: BlockListRow) -> Result<(), PeerError> {
        let Self { cx, position, data } = self;
        let lease = cx.lease_memory(row.len, LeasePurpose::Store).await;
        let block = quorum::load_block(cx, row.block, row.len).await?;
        // A load decompresses the block.
        let encode = |plain| encode_block(plain, cx.view().config.compression);
        let block = block.plain_bytes().map_or(block, encode);
        let refreshed = quorum::refresh_line_rates(cx).await;
        let batch = Batch::new(cx.now().wall, vec![block_ref_op(position, data, row.block)]);
        // The batch has no guards, so it cannot be refused.
        quorum::store_block(refreshed.as_ref().unwrap_or(cx), lease.attach_to(block), batch)
            .await?;
        Ok(())
    }

    /// Each block is in one group, once.
    fn group_by_replicas(self, blocks: Vec<BlockListRow>) -> Vec<Vec<BlockListRow>> {
        let distinct: BTreeMap<Hash, BlockListRow> =
            blocks.into_iter().map(|row| (row.block, row)).collect();
        let mut groups: Vec<Vec<BlockListRow>> = Vec::new();
        for row in distinct.into_values() {
            let at = Position::of_block(row.block);
            let fits = |group: &&mut Vec<BlockListRow>| {
                quorum::have_same_replicas(self.cx.view(), Position::of_block(group[0].block), at)
            };
            match groups.iter_mut().find(fits) {
                Some(group) => group.push(row),
                None => groups.push(vec![row]),
            }
        }
        groups
    }

    async fn write_group(self, mut group: Vec<BlockListRow>) -> Result<GroupOutcome, PeerError> {
        let Self { cx, position, data } = self;
        let blocks: Vec<Hash> = group.iter().map(|row| row.block).collect();
        let guards = blocks.iter().map(|block| Guard::Held { block: *block }).collect();
        let ops = blocks.iter().map(|block| block_ref_op(position, data, *block)).collect();
        let batch = Batch { guards, ..Batch::new(cx.now().wall, ops) };
        let at = Position::of_block(blocks[0]);
        let decided_max = match quorum::write_references(cx, at, batch, &blocks).await? {
            (Outcome::Applied(_), short) => {
                group.retain(|row| short.contains(&row.block));
                QUICK_CHECK_MAX
            }
            // A single block may have caused that.
            (Outcome::Refused { .. }, _) => 1,
        };
        if group.len() > decided_max {
            return Ok(GroupOutcome::Undecided(group));
        }
        Ok(GroupOutcome::Incomplete(group))
    }
}

enum GroupOutcome {
    /// The blocks that must be stored again: usually none.
    Incomplete(Vec<BlockListRow>),
    /// The blocks to try again in smaller groups.
    Undecided(Vec<BlockListRow>),
}
