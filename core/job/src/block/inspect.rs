//! Block operations for operators, as functions over effects: show the state of a block, list
//! blocks that could not be fetched, retry them.

use std::time::Duration;

use mews_base::id::{Hash, Position, VersionId};
use mews_cluster::{effect::PeerError, node::control, quorum, task::Cx, view::View};
use mews_domain::pager::{PAGE_ROWS, Pager};
use mews_store::{
    Op, Read, Table,
    table::{
        self,
        block::{BlockCountRow, BlockErrorRow, BlockRefRow},
        key,
        queue::QueueItem,
    },
};

use super::fetch::{self, FetchedRow};
use crate::{
    FetchProgress,
    facts::{damage, offload_progress::owes_references, released::list_released_ranges},
    file_presence::ask_for_files,
    rows::{commit_local, get_value, merge_op, parse_block, parse_block_ref, remove_op},
};

/// Referrers that [`read_info`] returns at most. A block of zeros may have millions.
pub const REFS_MAX: usize = 1000;

/// Blocks per page of [`list_errors`].
pub const ERRORS_PER_PAGE: usize = 1000;

/// During a fetch, the errors are counted each second. With more than these, some 2 MB, their
/// reasons are not read then.
const ERRORS_READ_OFTEN_MAX: u64 = 10_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockInfo {
    pub block: Hash,
    /// Live references on this node; `None` if the block is unknown.
    pub refs: Option<u64>,
    /// The first [`REFS_MAX`] references.
    pub referrers: Vec<Referrer>,
    pub has_file: bool,
    /// Whether it is queued to be checked and fetched.
    pub queued: bool,
    /// Failed attempts to fetch it.
    pub error: Option<BlockErrorRow>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Referrer {
    /// The data that contains the block.
    pub data: VersionId,
    pub row: BlockRefRow,
}

/// Whether a layout in force assigns the block to this node.
pub fn is_held(view: &View, block: Hash) -> bool {
    view.ring.holds(view.node, Position::of_block(block))
}

/// The state of a block on this node.
pub async fn read_info(cx: &Cx, block: Hash) -> Result<BlockInfo, PeerError> {
    let block_key = key::block_count(block);
    let tables = [Table::BlockCount, Table::Fetch, Table::BlockError];
    let keys = tables.map(|table| (table, block_key.clone())).to_vec();
    let mut rows = quorum::get_local(cx, keys).await?.into_iter();
    let mut next = || rows.next().expect("an answer for each key");
    let count = next();
    let queued = next();
    let error = next();
    let pager = Pager::local(cx, Table::BlockRef, key::prefix_range(block_key));
    let rows = pager.limit(REFS_MAX).first_page().await?.rows;
    let referrers = rows.into_iter().map(|(row_key, value)| {
        let (_, data) = parse_block_ref(&row_key)?;
        let row = table::decode(Table::BlockRef, &value)?;
        Ok(Referrer { data, row })
    });
    Ok(BlockInfo {
        block,
        refs: table::decode_optional::<BlockCountRow>(Table::BlockCount, count)?
            .map(|row| row.refs),
        referrers: referrers.collect::<Result<_, PeerError>>()?,
        has_file: ask_for_files(cx, cx.view().node, &[block]).await? == [Some(true)],
        queued: queued.is_some(),
        error: table::decode_optional(Table::BlockError, error)?,
    })
}

/// Those of the blocks whose references this node counts.
pub async fn select_known(cx: &Cx, blocks: Vec<Hash>) -> Result<Vec<Hash>, PeerError> {
    let keys = blocks.iter().map(|block| (Table::BlockCount, key::block_count(*block)));
    let counts = quorum::get_local(cx, keys.collect()).await?;
    Ok(blocks.into_iter().zip(counts).filter_map(|(block, count)| count.map(|_| block)).collect())
}

/// Blocks that could not be fetched, after `after` in order of hash: at most [`ERRORS_PER_PAGE`],
/// without those that were [given up](give_up).
pub async fn list_errors(
    cx: &Cx,
    after: Option<Hash>,
) -> Result<Vec<(Hash, BlockErrorRow)>, PeerError> {
    let from = after.map_or_else(Vec::new, |after| key::successor(&after.0));
    let mut pager = Pager::local(cx, Table::BlockError, (from, None)).limit(ERRORS_PER_PAGE);
    let mut errors = Vec::new();
    while errors.len() < ERRORS_PER_PAGE
        && let Some((row_key, value)) = pager.next_row().await?
    {
        let row = table::decode(Table::BlockError, &value)?;
        if !fetch::is_given_up(&row) {
            errors.push((parse_block(Table::BlockError, &row_key)?, row));
        }
    }
    Ok(errors)
}

/// Queues these blocks to be checked at once, and fetched if necessary.
pub async fn queue_retry(cx: &Cx, blocks: &[Hash]) -> Result<(), PeerError> {
    let due = cx.own_time().date();
    for page in blocks.chunks(PAGE_ROWS) {
        let ops =
            page.iter().map(|block| Op::Enqueue { due, job: QueueItem::Fetch { block: *block } });
        commit_local(cx, ops.collect()).await?;
    }
    Ok(())
}

/// Stops counting lost blocks that only locked versions contain, or no object. Their references may
/// outlive the objects by a month, and must stay: a node that was declared lost may return with
/// both an object and its blocks.
pub async fn give_up(cx: &Cx, blocks: &[Hash]) -> Result<(), PeerError> {
    let mut ops = Vec::new();
    for row_key in blocks.iter().map(|block| key::block_count(*block)) {
        let value = get_value(cx, Table::BlockError, &row_key).await?;
        if let Some(row) = table::decode_optional::<BlockErrorRow>(Table::BlockError, value)? {
            let row = fetch::mark_given_up(row);
            // A fetch in flight would replace the reason.
            ops.push(remove_op(Table::Fetch, row_key.clone()));
            ops.push(merge_op(Table::BlockError, row_key, table::encode(&row)));
        }
    }
    commit_local(cx, ops).await?;
    cx.ask(control::ReportMissing(read_resync_progress(cx).await?)).await;
    Ok(())
}

/// Queues every block that could not be fetched. Returns their number.
pub async fn retry_all(cx: &Cx) -> Result<u64, PeerError> {
    let mut after = None;
    let mut count = 0;
    loop {
        let page = list_errors(cx, after).await?;
        let blocks: Vec<Hash> = page.iter().map(|(block, _)| *block).collect();
        queue_retry(cx, &blocks).await?;
        count += blocks.len() as u64;
        match blocks.last() {
            Some(last) => after = Some(*last),
            None => return Ok(count),
        }
    }
}

/// The progress of fetching this node's missing blocks, with estimates of the bytes and the time
/// left.
pub async fn read_resync_progress(cx: &Cx) -> Result<FetchProgress, PeerError> {
    // First, so that the counts include all blocks that a passed check has queued.
    let check = super::presence::read_state(cx).await?;
    let counts = Read::Count(vec![Table::Fetch, Table::BlockError]);
    let counts = quorum::read_local(cx, counts).await?.into_counts();
    let [queued, errors] = counts[..] else { panic!("two counts were asked for: {counts:?}") };
    let moved = if errors > 0 { count_moved(cx).await? } else { 0 };
    // Only an estimate, because the offload may remove rows between the two counts.
    let held = errors.saturating_sub(moved);
    let is_countable = held > 0 && (queued == 0 || held <= ERRORS_READ_OFTEN_MAX);
    let errors = if is_countable { count_failed_blocks(cx).await? } else { held };
    let FetchedRow { since, checked, fetched, bytes } = fetch::load_progress(cx).await?;
    let extrapolate = |of: u64| (u128::from(of) * u128::from(queued)).checked_div(checked.into());
    let bytes_left =
        extrapolate(bytes).unwrap_or(u128::from(queued) * u128::from(cx.view().config.block_size));
    let elapsed = cx.own_time().date().0.saturating_sub(since.0);
    let saturated = |number: u128| u64::try_from(number).unwrap_or(u64::MAX);
    Ok(FetchProgress {
        queued,
        errors,
        checked,
        fetched,
        bytes,
        bytes_left: saturated(bytes_left),
        time_left: extrapolate(elapsed).map(|millis| Duration::from_millis(saturated(millis))),
        check,
        damaged_rows: damage::count_reported_rows(cx).await?,
        owes_references: owes_references(cx).await?,
    })
}

/// Whether this node has failed to fetch a block that it still needs.
pub(crate) async fn has_failed_blocks(cx: &Cx) -> Result<bool, PeerError> {
    Ok(count_failed_blocks(cx).await? > 0)
}

/// The failed blocks in this node's partitions, without those that were [given up](give_up).
async fn count_failed_blocks(cx: &Cx) -> Result<u64, PeerError> {
    let mut count = 0;
    let mut pager = Pager::local(cx, Table::BlockError, key::ALL);
    while let Some((row_key, value)) = pager.next_row().await? {
        // A damaged row counts as an error.
        let row = table::decode::<BlockErrorRow>(Table::BlockError, &value);
        if !row.is_ok_and(|row| fetch::is_given_up(&row)) {
            count += u64::from(is_held(cx.view(), parse_block(Table::BlockError, &row_key)?));
        }
    }
    Ok(count)
}

/// The rows of [`Table::BlockError`] in partitions that have moved to other nodes. This node does
/// not lack their blocks.
async fn count_moved(cx: &Cx) -> Result<u64, PeerError> {
    let mut count = 0;
    for range in list_released_ranges(cx.view()) {
        let mut pager = Pager::local(cx, Table::BlockError, key::partition_range(range));
        while let Some(rows) = pager.next_page().await? {
            count += rows.len() as u64;
        }
    }
    Ok(count)
}
