//! Offloads rows and blocks of partitions that other nodes hold after a change of the layout.
//!
//! First, `job::rebalance::hand_over` sends rows to the present holders that lack them. Only after all are handed over, this node
//! removes its own. It removes a reference only when every present holder of the block has answered, and each of them
//! that needs the block has its file. The hook then queues the block to be deleted. Until then, this node is a source
//! for holders that still have to fetch it.
//!
//! Usually, a new holder has just verified the copy that replaces this one. If the number of copies falls, there is no such
//! holder. So the remaining ones verify their files first, and replace a damaged one.
//!
//! A node that a recovery has called lost removes nothing: its disks may have data whose rows are lost. Neither does
//! a node that [withholds](withheld) damaged rows: a salvage restores a reference from the list of its data.

use std::collections::BTreeMap;

use mews_base::id::{Hash, NodeId, Position};
use mews_cluster::{
    effect::PeerError,
    node::{control, gossip::DoubtState, pace::WorkKind},
    task::Cx,
    view::View,
};
use mews_domain::{meta::MetaRow, pager::Pager};
use mews_store::{
    Batch, Op, Outcome, Read, Rows, Stored, Table,
    digest::{CompareQuery, Fingerprint, SHARDED_TABLES},
    table::{
        self,
        block::BlockCountRow,
        key::{self, RowRange},
        names::MetaKey,
        queue::QueueItem,
    },
};

use super::{
    hand_over::HandOver,
    progress::{HandOverProgress, OffloadRow, Phase, ResumePoint},
};
use crate::{
    JobOutcome, OffloadProgress, TimeSlice,
    block::inspect,
    commit_local, load_progress_row, malformed_key,
    repair::{restoration::is_restoring_anywhere, withheld},
    rest_after_page,
    sync::{doubtful_rows, judge::Judge},
};

/// Tables whose rows are removed once they are handed over. Inline payloads go with their objects.
const OFFLOADED_TABLES: [Table; 6] =
    [Table::Object, Table::Upload, Table::Part, Table::Manifest, Table::Intent, Table::BlockList];

/// Ranges of positions per question: with seven tables, fingerprints of 12 KiB.
const RANGES_PER_READ: usize = 64;

/// Blocks that a holder reads for one question. A slow disk must answer before the timeout.
const VERIFIED_PER_QUESTION: usize = 8;

const PROGRESS_ROW: MetaRow<OffloadRow> = MetaRow::new(MetaKey::Offload);

/// Hands over and removes rows for one time slice.
pub async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let view = cx.view();
    let version = view.ring.version();
    // Without a layout, no other node holds anything.
    if version == 0 || view.recovering {
        return Ok(JobOutcome::Done);
    }
    let slice = TimeSlice::begin(cx);
    if publish_held_rows(cx, slice).await? == JobOutcome::Paused {
        return Ok(JobOutcome::Paused);
    }
    let stored = load_progress(cx).await?;
    let mut row = stored.clone();
    row.follow_layouts(view);
    // Rows also arrive after the end: from requests that began under an older layout, and from detached calls.
    let is_clean = !has_released_rows(cx, view.node, &SHARDED_TABLES).await?;
    if row.stays_ended(view, is_clean) {
        return Ok(JobOutcome::Done);
    }
    if row.phase() == Phase::AwaitingHolders {
        row.hand_over = rewind_pass(cx, &row.hand_over).await;
    }
    let held = doubtful_rows::count_rows(cx).await?;
    row.begin_run(held, withheld::is_withholding(cx).await?, is_clean);
    let outcome = run_phases(cx, slice, &mut row, is_clean).await;
    if row != stored {
        PROGRESS_ROW.save(cx, &row).await?;
    }
    outcome
}

/// The progress from which the attempt after `ended` begins.
async fn rewind_pass(cx: &Cx, ended: &HandOverProgress) -> HandOverProgress {
    let point = cx.ask(control::Recall::<ResumePoint>::default()).await;
    if let Some(before) = point.resume(cx.view(), cx.now().mono) {
        return HandOverProgress { held: ended.held, damaged: ended.damaged, ..before };
    }
    cx.ask(control::Remember(ResumePoint::default())).await;
    HandOverProgress::default()
}

/// Goes from phase to phase, until one has to wait. `is_clean` says that the run has begun without rows to offload.
async fn run_phases(
    cx: &Cx,
    slice: TimeSlice,
    row: &mut OffloadRow,
    is_clean: bool,
) -> Result<JobOutcome, PeerError> {
    loop {
        match row.phase() {
            Phase::Comparing => {
                if !compare_rows(cx, slice, row).await? {
                    return Ok(JobOutcome::Paused);
                }
                debug_assert_ne!(row.phase(), Phase::Comparing);
            }
            Phase::AwaitingHolders => {
                let waiting = row.hand_over.waiting;
                let mut point = cx.ask(control::Recall::<ResumePoint>::default()).await;
                point.record_end_of_attempt(cx.now().mono);
                cx.ask(control::Remember(point)).await;
                log::info!(
                    "offload: keeping {waiting} rows until enough of their new nodes have them"
                );
                return Ok(crate::wait_or_fail(cx).await);
            }
            Phase::AwaitingOperator => {
                if row.restore {
                    row.unrestorable = doubtful_rows::count_rows(cx).await?;
                    row.restore = false;
                }
                return Ok(JobOutcome::Done);
            }
            Phase::Removing => {
                if !is_clean
                    && row.awaits_references(cx.view())
                    && is_restoring_anywhere(cx).await?
                {
                    return Ok(JobOutcome::Waiting);
                }
                if !is_clean && !cx.view().is_left_out {
                    let outcome = remove_released_rows(cx, slice, row).await?;
                    if outcome != JobOutcome::Done {
                        return Ok(outcome);
                    }
                }
                row.record_end(cx.view(), cx.now().wall, is_clean);
            }
            Phase::Ended => return Ok(JobOutcome::Done),
        }
    }
}

/// Puts held rows back into their tables, if the operator has asked for it. The hand-over then begins again.
async fn publish_held_rows(cx: &Cx, slice: TimeSlice) -> Result<JobOutcome, PeerError> {
    let version = cx.view().ring.version();
    let oldest = cx.view().ring.oldest();
    let clean_version = read_clean_version(cx).await?;
    let row = OffloadRow { version, oldest, restore: true, clean_version, ..OffloadRow::default() };
    while doubtful_rows::publish_page(cx, PROGRESS_ROW.set_op(&row)).await? {
        if slice.is_over(cx) {
            return Ok(JobOutcome::Paused);
        }
    }
    Ok(JobOutcome::Done)
}

/// Continues the pass of the hand-over. Returns false if the time slice ends first.
async fn compare_rows(cx: &Cx, slice: TimeSlice, row: &mut OffloadRow) -> Result<bool, PeerError> {
    let judge = Judge::load(cx).await?;
    let hand_over =
        HandOver { cx, slice, judge, restore: row.restore, judged_since: row.judged_since };
    hand_over.run(&mut row.hand_over).await
}

/// Removes all rows at positions that this node does not hold, references last.
async fn remove_released_rows(
    cx: &Cx,
    slice: TimeSlice,
    row: &mut OffloadRow,
) -> Result<JobOutcome, PeerError> {
    debug_assert_eq!(row.phase(), Phase::Removing);
    debug_assert!(row.is_current(cx.view()), "a hand-over proves nothing for other layouts");
    debug_assert!(!cx.view().recovering, "rows may still arrive");
    let released = list_released_ranges(cx.view()).into_iter();
    let released: Vec<RowRange> = released.map(key::partition_range).collect();
    for table in OFFLOADED_TABLES {
        for range in &released {
            let mut pager = Pager::local(cx, table, range.clone());
            while let Some(rows) = pager.next_page().await? {
                let ops = rows.into_iter().map(|(key, _)| Op::Forget { table, key });
                commit_local(cx, ops.collect()).await?;
                if pager.has_more() && slice.is_over(cx) {
                    return Ok(JobOutcome::Paused);
                }
                rest_after_page(&pager, WorkKind::Maintenance).await;
            }
        }
    }
    release_references(cx, slice, &released, row).await
}

pub async fn read_state(cx: &Cx) -> Result<OffloadProgress, PeerError> {
    let row = load_progress(cx).await?;
    // A holder that has not verified its files does not know yet that it needs those of this node.
    let has_handed_over = match row.phase() {
        Phase::Comparing | Phase::AwaitingHolders | Phase::AwaitingOperator => false,
        Phase::Removing => !row.needs_verification(cx.view()) && !row.awaits_references(cx.view()),
        Phase::Ended => true,
    };
    // Only a node that holds nothing has passed all its rows on. The version of a holder would count as a proof if the
    // other side of a fork has lost this node in a version with the same number.
    let view = cx.view();
    let has_left = row.is_current(view) && !view.ring.list_storage_nodes().contains(&view.node);
    let handed_over = if has_handed_over && has_left { row.oldest } else { 0 };
    Ok(OffloadProgress { handed_over, completed: row.clean_version })
}

/// The newest layout version for which this node had nothing to offload while no other version was in force.
pub(crate) async fn read_clean_version(cx: &Cx) -> Result<u64, PeerError> {
    Ok(load_progress(cx).await?.clean_version)
}

/// Whether a hand-over has yet to judge some rows, and so may hold back more.
pub async fn has_unjudged_rows(cx: &Cx) -> Result<bool, PeerError> {
    let view = cx.view();
    let row = load_progress(cx).await?;
    let has_ended = row.is_current(view) && row.phase().has_judged_all();
    Ok(!has_ended && has_released_rows(cx, view.node, &SHARDED_TABLES).await?)
}

/// Whether a salvage may have restored withheld references that their holders still lack.
pub(crate) async fn owes_references(cx: &Cx) -> Result<bool, PeerError> {
    let row = PROGRESS_ROW.read(cx).await?.map(Stored::sound_or_default).unwrap_or_default();
    if row.hand_over.damaged > 0 {
        return Ok(!withheld::is_withholding(cx).await?);
    }
    Ok(row.follows_withholding && !row.phase().has_judged_all())
}

/// What the operator can decide about the `held` rows of this node.
pub(crate) async fn assess_doubt(cx: &Cx, held: u64) -> Result<DoubtState, PeerError> {
    // After an ordinary change of the layout, the holders have each acknowledged row, and no search is worth a report.
    let forced = cx.view().ring.forced_version();
    let expects_held_rows = held > 0 || (forced > 0 && forced > read_clean_version(cx).await?);
    if expects_held_rows && has_unjudged_rows(cx).await? {
        Ok(DoubtState::Growing)
    } else if held > 0 && load_progress(cx).await?.unrestorable == held {
        Ok(DoubtState::Unrestorable)
    } else {
        Ok(DoubtState::Open)
    }
}

pub(crate) fn forget_progress_op() -> Op {
    PROGRESS_ROW.remove_op()
}

/// The ranges of positions that this node does not hold, both ends inclusive.
pub(crate) fn list_released_ranges(view: &View) -> Vec<(Position, Position)> {
    list_ranges_without(view, view.node)
}

fn list_ranges_without(view: &View, node: NodeId) -> Vec<(Position, Position)> {
    let mut ranges: Vec<(Position, Position)> = Vec::new();
    for (first, last) in view.ring.partitions() {
        if view.ring.holds(node, first) {
            continue;
        }
        match ranges.last_mut() {
            Some((_, end)) if end.0.checked_add(1) == Some(first.0) => *end = last,
            Some(_) | None => ranges.push((first, last)),
        }
    }
    ranges
}

/// Whether a node has rows of these tables at positions that it does not hold. Reads only a few fingerprints.
pub(crate) async fn has_released_rows(
    cx: &Cx,
    node: NodeId,
    tables: &[Table],
) -> Result<bool, PeerError> {
    for chunk in list_ranges_without(cx.view(), node).chunks(RANGES_PER_READ) {
        let of = |table: Table| chunk.iter().map(move |(first, last)| (table, *first, *last));
        let question = CompareQuery::Positions(tables.iter().copied().flat_map(of).collect());
        let answer = cx.read(node, Read::Compare(question)).await?;
        let fingerprints =
            answer.into_compared().into_fingerprints().ok_or(PeerError::Malformed)?;
        if fingerprints.iter().any(|each| *each != Fingerprint::default()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Continues the pass over references.
async fn release_references(
    cx: &Cx,
    slice: TimeSlice,
    released: &[RowRange],
    row: &mut OffloadRow,
) -> Result<JobOutcome, PeerError> {
    for (first, until) in released {
        if until.as_ref().is_some_and(|until| *until <= row.after) {
            continue;
        }
        let range = (first.clone().max(row.after.clone()), until.clone());
        let mut pager = Pager::local(cx, Table::BlockRef, range);
        while let Some(rows) = pager.next_page().await? {
            row.kept += release_page(cx, rows, row.needs_verification(cx.view())).await?;
            let Some(next) = &pager.next else { break };
            row.after.clone_from(next);
            if slice.is_over(cx) {
                return Ok(JobOutcome::Paused);
            }
            rest_after_page(&pager, WorkKind::Maintenance).await;
        }
    }
    let kept = std::mem::take(&mut row.kept);
    row.after.clear();
    if kept > 0 {
        log::info!("offload: keeping {kept} references until the new nodes have their blocks");
        return Ok(crate::wait_or_fail(cx).await);
    }
    Ok(JobOutcome::Done)
}

/// A block of a page, with the answers of its holders.
#[derive(Default)]
struct ReleasedBlock {
    /// The keys of its references.
    reference_keys: Vec<Vec<u8>>,
    /// Holders that need the block.
    needed_by: Vec<NodeId>,
    /// Whether a holder has not answered, or needs the block and lacks a sound file.
    must_stay: bool,
}

/// Removes the references of a page whose blocks are on all holders that need them. Returns how many references had to
/// stay. By now, the holders have the references: if none needs a block, its references have been dropped.
async fn release_page(cx: &Cx, rows: Rows, verifies: bool) -> Result<u64, PeerError> {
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

/// Lets the references go whose blocks this node lacks, too. If such a block is lost everywhere, its holders never get it.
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
    let has_files = inspect::ask_for_files(cx, me, &staying).await?;
    for (hash, has_file) in staying.into_iter().zip(has_files) {
        // The file of a queued block is reported only after its verification, so a read has the last word.
        if has_file == Some(false)
            && matches!(cx.load_block(me, hash).await, Err(PeerError::Missing))
        {
            blocks.get_mut(&hash).expect("made from the same blocks").must_stay = false;
        }
    }
    Ok(())
}

/// The blocks of which no holder needs this node's file: each has answered, and has no reference or a verified file.
pub(crate) async fn select_unneeded_blocks(cx: &Cx, hashes: Vec<Hash>) -> Vec<Hash> {
    let mut blocks = hashes.into_iter().map(|hash| (hash, ReleasedBlock::default())).collect();
    ask_holders(cx, &mut blocks).await;
    verify_at_holders(cx, &mut blocks).await;
    blocks.retain(|_, block| !block.must_stay);
    blocks.into_keys().collect()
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
                blocks.get_mut(hash).expect("made from the same blocks").must_stay = true;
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
    // The holder would read its files of the others, and a bad sector in such garbage would fail the whole question.
    let mut needed = Vec::new();
    for (hash, count) in hashes.iter().zip(rows) {
        let count: Option<BlockCountRow> = table::decode_optional(Table::BlockCount, count)?;
        needed.extend(count.is_some_and(|row| row.refs > 0).then_some(*hash));
    }
    if needed.is_empty() {
        return Ok(());
    }
    let held = cx.has_blocks(node, needed.clone()).await?;
    if held.len() != needed.len() {
        return Err(PeerError::Malformed);
    }
    for (hash, held) in needed.iter().zip(held) {
        let block = blocks.get_mut(hash).expect("made from the same blocks");
        block.needed_by.push(node);
        block.must_stay |= !held;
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

/// The blocks of which a holder has no sound file. It fetches them.
///
/// A node of any release reports the file of a queued block only after it has verified it.
async fn list_unsound(cx: &Cx, node: NodeId, hashes: &[Hash]) -> Result<Vec<Hash>, PeerError> {
    let due = cx.now().wall;
    let ops =
        hashes.iter().map(|block| Op::Enqueue { due, job: QueueItem::Fetch { block: *block } });
    if let Outcome::Refused { .. } = cx.commit(node, Batch::new(due, ops.collect())).await? {
        return Err(PeerError::Malformed);
    }
    let mut unsound = Vec::new();
    for asked in hashes.chunks(VERIFIED_PER_QUESTION) {
        let held = cx.has_blocks(node, asked.to_vec()).await?;
        if held.len() != asked.len() {
            return Err(PeerError::Malformed);
        }
        unsound.extend(asked.iter().zip(held).filter(|(_, held)| !held).map(|(hash, _)| *hash));
    }
    Ok(unsound)
}

async fn load_progress(cx: &Cx) -> Result<OffloadRow, PeerError> {
    let warning = "offload: cannot read the saved progress, starting over";
    Ok(load_progress_row(cx, &PROGRESS_ROW, warning).await?.unwrap_or_default())
}
