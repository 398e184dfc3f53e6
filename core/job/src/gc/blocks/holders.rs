//! Asks the holders of a block whether they still need this node's file of it.
//!
//! The file may be the last sound copy. It therefore stays unless each holder has answered, and has
//! either no reference or a file.
use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::{Hash, NodeId, Position};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_store::{
    Batch, Op, Outcome, Read, Rows, Table,
    table::{self, block::BlockCountRow, key, queue::QueueItem},
};

use crate::{
    facts::{offload_progress::has_unjudged_rows, references::is_restoring_anywhere},
    file_presence::ask_for_files,
    gc::veto::{Doubt, Scope, has_doubt},
    rows::{commit_local, malformed_key},
};

/// Blocks that a holder reads for one question: so few that a slow disk answers before the timeout.
const VERIFIED_PER_QUESTION: usize = 8;

/// A block of a page, with the answers of its holders.
#[derive(Default)]
struct ReleasedBlock {
    /// The keys of its references.
    reference_keys: Vec<Vec<u8>>,
    /// Holders that need the block.
    needed_by: Vec<NodeId>,
    /// Whether a holder has not answered, or may need the block and lacks a sound file.
    must_stay: bool,
    /// Whether a holder has not answered.
    has_silent_holder: bool,
    /// Holders that need the block and have a file.
    stored_by: Vec<NodeId>,
}

/// Removes the references of a page whose blocks are on all holders that need them. Returns how
/// many references had to stay. By now, the holders have the references: if none needs a block, its
/// references have been dropped.
pub(crate) async fn release_page(cx: &Cx, rows: Rows, verifies: bool) -> Result<u64, PeerError> {
    let mut blocks: BTreeMap<Hash, ReleasedBlock> = BTreeMap::new();
    for (row_key, _) in rows {
        let hash =
            key::block_of(&row_key).ok_or_else(|| malformed_key(Table::BlockRef, &row_key))?;
        blocks.entry(hash).or_default().reference_keys.push(row_key);
    }
    ask_holders(cx, &mut blocks).await;
    if verifies {
        verify_at_holders(cx, &mut blocks).await;
    }
    release_absent_blocks(cx, &mut blocks).await?;
    let (kept, gone): (Vec<_>, Vec<_>) = blocks.into_values().partition(|block| block.must_stay);
    let keys = gone.into_iter().flat_map(|block| block.reference_keys);
    let ops: Vec<Op> = keys.map(|key| Op::Forget { table: Table::BlockRef, key }).collect();
    commit_local(cx, ops).await?;
    Ok(kept.into_iter().map(|block| block.reference_keys.len() as u64).sum())
}

/// Lets the references go whose blocks this node lacks, too. Otherwise, the offload would wait for
/// ever for a block that is lost everywhere.
async fn release_absent_blocks(
    cx: &Cx,
    blocks: &mut BTreeMap<Hash, ReleasedBlock>,
) -> Result<(), PeerError> {
    let me = cx.view().node;
    let staying: Vec<Hash> =
        blocks.iter().filter(|(_, block)| block.must_stay).map(|(hash, _)| *hash).collect();
    if staying.is_empty() {
        return Ok(());
    }
    let has_files = ask_for_files(cx, me, &staying).await?;
    for (hash, has_file) in staying.into_iter().zip(has_files) {
        // The file of a queued block is reported only after its verification, so a read has the
        // last word.
        if has_file == Some(false)
            && matches!(cx.load_block(me, hash).await, Err(PeerError::Missing))
        {
            blocks.get_mut(&hash).expect("made from the same blocks").must_stay = false;
        }
    }
    Ok(())
}

/// The blocks of which no holder needs this node's file: each has answered, and has no reference or
/// a verified file.
pub(super) async fn select_unneeded_blocks(cx: &Cx, hashes: Vec<Hash>) -> Vec<Hash> {
    let mut blocks = hashes.into_iter().map(|hash| (hash, ReleasedBlock::default())).collect();
    ask_holders(cx, &mut blocks).await;
    verify_at_holders(cx, &mut blocks).await;
    blocks.retain(|_, block| !block.must_stay);
    blocks.into_keys().collect()
}

/// The blocks for which reads rely on other nodes, and of which this node may have the only file.
/// The holders had theirs when this node gave up its references, but may have lost them since.
pub(super) async fn select_last_copies(
    cx: &Cx,
    hashes: impl Iterator<Item = Hash>,
    is_short_of_space: bool,
) -> Result<BTreeSet<Hash>, PeerError> {
    let view = cx.view();
    // A node that gets a partition back may lack its references until reads rely on that node.
    let is_read = |at: Position| view.ring.replicas(at).nodes.contains(&view.node);
    let released = Vec::from_iter(hashes.filter(|hash| !is_read(Position::of_block(*hash))));
    // Check this before asking the holders. In the other order, a holder could restore a reference
    // between the two steps, and neither step would show that it needs the block.
    let must_stay = !released.is_empty()
        && may_regain_references(cx).await.unwrap_or_else(|error| {
            log::debug!("cannot tell whether references are being restored: {error}");
            true
        });
    let unasked = || ReleasedBlock { must_stay, ..ReleasedBlock::default() };
    let mut blocks = released.into_iter().map(|hash| (hash, unasked())).collect();
    ask_holders(cx, &mut blocks).await;
    // One file is too few while another holder is silent or lacks its own. Nodes may be failing
    // then, and that answer can be outdated by the time that the silent ones have timed out.
    blocks.retain(|_, block| block.stored_by.len() < 2);
    if is_short_of_space {
        accept_one_verified_file(cx, &mut blocks).await;
    }
    release_absent_blocks(cx, &mut blocks).await?;
    blocks.retain(|_, block| block.must_stay);
    Ok(blocks.into_keys().collect())
}

/// Lets a block go if all holders have answered, and the one with a file has verified it. Two full
/// nodes could otherwise each keep spare files for the other, so that neither has room to fetch.
async fn accept_one_verified_file(cx: &Cx, blocks: &mut BTreeMap<Hash, ReleasedBlock>) {
    let has_one_file = |_: &Hash, block: &mut ReleasedBlock| {
        block.must_stay && !block.has_silent_holder && block.stored_by.len() == 1
    };
    let mut candidates = BTreeMap::new();
    for (hash, block) in blocks.extract_if(.., has_one_file) {
        let needed_by = block.stored_by;
        candidates.insert(hash, ReleasedBlock { needed_by, ..ReleasedBlock::default() });
    }
    verify_at_holders(cx, &mut candidates).await;
    blocks.append(&mut candidates);
}

/// Whether the holders may yet restore references that were lost with destroyed nodes. They do so
/// from block lists, some of which arrive only with a hand-over, or when held rows are restored.
async fn may_regain_references(cx: &Cx) -> Result<bool, PeerError> {
    if cx.view().ring.forced_version() == 0 {
        return Ok(false);
    }
    Ok(has_unjudged_rows(cx).await?
        || has_doubt(cx, Scope::Node, Doubt::HandOver).await?
        || has_doubt(cx, Scope::Node, Doubt::HeldRows).await?
        || cx.view().peers.values().any(|peer| peer.holds_rows_back)
        || is_restoring_anywhere(cx).await?)
}

/// Asks each holder once about all its blocks.
async fn ask_holders(cx: &Cx, blocks: &mut BTreeMap<Hash, ReleasedBlock>) {
    let mut by_holder: BTreeMap<NodeId, Vec<Hash>> = BTreeMap::new();
    for hash in blocks.keys() {
        for holder in cx.view().ring.holders(Position::of_block(*hash)) {
            by_holder.entry(holder).or_default().push(*hash);
        }
    }
    for (holder, hashes) in by_holder {
        if let Err(error) = ask_holder(cx, holder, &hashes, blocks).await {
            log::debug!("offload: cannot compare blocks with {holder:?}: {error}");
            for hash in &hashes {
                let block = blocks.get_mut(hash).expect("made from the same blocks");
                block.must_stay = true;
                block.has_silent_holder = true;
            }
        }
    }
}

/// Asks a holder which of the blocks it needs, and which of these it stores.
async fn ask_holder(
    cx: &Cx,
    node: NodeId,
    hashes: &[Hash],
    blocks: &mut BTreeMap<Hash, ReleasedBlock>,
) -> Result<(), PeerError> {
    let counts = hashes.iter().map(|hash| (Table::BlockCount, key::block_count(*hash)));
    let rows = cx.read(node, Read::Get(counts.collect())).await?.into_values();
    if rows.len() != hashes.len() {
        return Err(PeerError::Malformed);
    }
    // Ask only about the blocks that the holder needs. A bad sector in one of its unneeded files
    // would fail the whole question.
    let mut needed = Vec::new();
    for (hash, count) in hashes.iter().zip(rows) {
        let count: Option<BlockCountRow> = table::decode_optional(Table::BlockCount, count)?;
        needed.extend(count.is_some_and(|row| row.refs > 0).then_some(*hash));
    }
    if needed.is_empty() {
        return Ok(());
    }
    let has_files = cx.has_blocks(node, needed.clone()).await?;
    if has_files.len() != needed.len() {
        return Err(PeerError::Malformed);
    }
    for (hash, has_file) in needed.iter().zip(has_files) {
        let block = blocks.get_mut(hash).expect("made from the same blocks");
        block.needed_by.push(node);
        block.must_stay |= !has_file;
        block.stored_by.extend(has_file.then_some(node));
    }
    Ok(())
}

/// Keeps each block unless all holders that need it have verified their files.
async fn verify_at_holders(cx: &Cx, blocks: &mut BTreeMap<Hash, ReleasedBlock>) {
    let mut by_holder: BTreeMap<NodeId, Vec<Hash>> = BTreeMap::new();
    for (hash, block) in blocks.iter().filter(|(_, block)| !block.must_stay) {
        for holder in &block.needed_by {
            by_holder.entry(*holder).or_default().push(*hash);
        }
    }
    for (holder, hashes) in by_holder {
        let unproven = list_unsound(cx, holder, &hashes).await.unwrap_or_else(|error| {
            log::debug!("offload: {holder:?} cannot verify its blocks: {error}");
            hashes
        });
        for hash in unproven {
            blocks.get_mut(&hash).expect("made from the same blocks").must_stay = true;
        }
    }
}

/// The blocks of which a holder has no sound file. The holder then fetches them.
///
/// The blocks are first queued for a fetch there, because a node of any release verifies a queued
/// block before it reports its file.
async fn list_unsound(cx: &Cx, node: NodeId, hashes: &[Hash]) -> Result<Vec<Hash>, PeerError> {
    let due = cx.own_time().date();
    let ops =
        hashes.iter().map(|block| Op::Enqueue { due, job: QueueItem::Fetch { block: *block } });
    if let Outcome::Refused { .. } = cx.commit(node, Batch::new(due, ops.collect())).await? {
        return Err(PeerError::Malformed);
    }
    let mut unsound = Vec::new();
    for asked in hashes.chunks(VERIFIED_PER_QUESTION) {
        let has_files = cx.has_blocks(node, asked.to_vec()).await?;
        if has_files.len() != asked.len() {
            return Err(PeerError::Malformed);
        }
        unsound.extend(
            asked.iter().zip(has_files).filter(|(_, has_file)| !has_file).map(|(hash, _)| *hash),
        );
    }
    Ok(unsound)
}
