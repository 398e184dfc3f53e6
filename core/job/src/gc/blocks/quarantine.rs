//! Decides which files are orphans, sets them aside, and deletes them for the operator.
//!
//! Files that are set aside come back when their block is needed (`block::orphans` in the store).
//! No quarantine ends by itself: only the operator's repair deletes these files.
use std::time::Duration;

use mews_base::id::Hash;
use mews_cluster::{effect::PeerError, quorum, task::Cx, view::View};
use mews_domain::{meta::MetaRow, pager::PAGE_ROWS};
use mews_store::{
    Table,
    block::chore::{BlockChore, ChoreReport, OrphanState},
    table::{key, names::MetaKey},
};

use super::holders::select_unneeded_blocks;
use crate::{
    facts::references::is_restoring_anywhere,
    gc::veto::{Deletion, Permit},
    pass::FilePass,
};

/// How long orphans are set aside at least: time to notice a wrong database, and to restore the
/// right one.
const QUARANTINE_MIN: Duration = Duration::from_hours(7 * 24);

/// The size of the quarantined files, as of the last search or deletion.
pub(crate) const QUARANTINED_BYTES: MetaRow<u64> = MetaRow::new(MetaKey::QuarantinedBytes);

/// The orphans among some block files.
#[derive(Default)]
pub(crate) struct OrphanPage {
    /// The last of these files. `None` after the end of all files.
    pub(crate) last: Option<Hash>,
    pub(crate) blocks: u64,
    /// Not set aside yet.
    pub(crate) found: Vec<Hash>,
    /// In quarantine for less than its minimum.
    pub(crate) kept: Vec<Hash>,
    pub(crate) expired: Vec<Hash>,
}

impl OrphanPage {
    pub(crate) fn count_orphans(&self) -> u64 {
        (self.found.len() + self.kept.len() + self.expired.len()) as u64
    }
}

/// A damaged number reads as 0 until the next search.
pub async fn read_quarantined_bytes(cx: &Cx) -> Result<u64, PeerError> {
    Ok(QUARANTINED_BYTES.read_sound(cx).await?.unwrap_or(0))
}

/// Whether the share of orphans is above `orphans-max-percent`.
pub(crate) fn exceeds_limit(view: &View, orphans: u64, blocks: u64) -> bool {
    orphans.saturating_mul(100) / blocks.max(1) > u64::from(view.config.tuning.orphans_max)
}

/// Looks at the next files, and changes nothing.
pub(crate) async fn scan_page(
    cx: &Cx,
    pass: FilePass,
    after: Option<Hash>,
) -> Result<OrphanPage, PeerError> {
    let files = pass.read_page(cx, after, PAGE_ROWS).await?;
    let files: Vec<Hash> = files.iter().map(|file| file.block).collect();
    let last = files.last().copied();
    let mut page = OrphanPage { last, blocks: files.len() as u64, ..OrphanPage::default() };
    for block in find_unreferenced(cx, &files).await? {
        match run_orphan_chore(cx, block, None).await? {
            OrphanState::No => {}
            OrphanState::Found => page.found.push(block),
            OrphanState::Kept => page.kept.push(block),
            OrphanState::Expired => page.expired.push(block),
        }
    }
    Ok(page)
}

/// Deletes those of the expired orphans that no holder needs, and returns their number. Returns
/// `None` while a node is still restoring references, because a list on that node may name one of
/// the blocks.
///
/// Get the permit first: the publication or hand-over that ends a doubt requests another
/// restoration.
pub(crate) async fn delete_unneeded(
    cx: &Cx,
    permit: Permit,
    expired: Vec<Hash>,
) -> Result<Option<u64>, PeerError> {
    if is_restoring_anywhere(cx).await? {
        return Ok(None);
    }
    let unneeded = select_unneeded_blocks(cx, expired).await;
    delete_expired(cx, permit, unneeded).await.map(Some)
}

/// Deletes those of the files that are still expired orphans. Returns their number.
async fn delete_expired(cx: &Cx, permit: Permit, blocks: Vec<Hash>) -> Result<u64, PeerError> {
    debug_assert!(permit.is_for(Deletion::OrphanedFile));
    let bytes = measure_quarantined(cx, blocks.clone()).await?;
    let mut deleted = 0;
    for block in blocks {
        if run_orphan_chore(cx, block, Some(permit)).await? == OrphanState::Expired {
            deleted += 1;
        }
    }
    let left = read_quarantined_bytes(cx).await?.saturating_sub(bytes);
    QUARANTINED_BYTES.save(cx, &left).await?;
    Ok(deleted)
}

pub(crate) async fn measure_quarantined(cx: &Cx, blocks: Vec<Hash>) -> Result<u64, PeerError> {
    sum_file_sizes(cx, blocks, BlockChore::MeasureOrphans).await
}

/// The size of files that are not in quarantine.
pub(crate) async fn measure_files(cx: &Cx, blocks: Vec<Hash>) -> Result<u64, PeerError> {
    sum_file_sizes(cx, blocks, BlockChore::Measure).await
}

async fn sum_file_sizes(
    cx: &Cx,
    blocks: Vec<Hash>,
    build_chore: fn(Vec<Hash>) -> BlockChore,
) -> Result<u64, PeerError> {
    if blocks.is_empty() {
        return Ok(0);
    }
    let report = cx.run_chore(build_chore(blocks)).await?;
    let ChoreReport::Bytes(bytes) = report else {
        panic!("the block store answered a measurement with {report:?}")
    };
    Ok(bytes)
}

/// The blocks of the page that no row counts, and that wait for no unlink. The chore checks again
/// at a moment when nobody can be storing the block.
async fn find_unreferenced(cx: &Cx, page: &[Hash]) -> Result<Vec<Hash>, PeerError> {
    let keys = page.iter().flat_map(|block| {
        [(Table::BlockCount, key::block_count(*block)), (Table::Meta, key::pending_unlink(*block))]
    });
    let rows = quorum::get_local(cx, keys.collect()).await?;
    let pairs = page.iter().zip(rows.chunks(2));
    Ok(pairs
        .filter(|(_, rows)| rows.iter().all(Option::is_none))
        .map(|(block, _)| *block)
        .collect())
}

/// Without a permit, the chore only looks at the file.
pub(crate) async fn run_orphan_chore(
    cx: &Cx,
    block: Hash,
    permit: Option<Permit>,
) -> Result<OrphanState, PeerError> {
    let act = permit.is_some();
    let keep = if permit.is_some_and(|permit| permit.is_for(Deletion::Quarantine)) {
        // This permit only sets files aside, so no jump of the clock may make one count as expired.
        Duration::MAX
    } else {
        // A snapshot that is newer than the database in use may refer to the block, and may be
        // restored until its hold ends.
        QUARANTINE_MIN.max(cx.view().config.tuning.snapshot_hold)
    };
    let report =
        cx.run_chore(BlockChore::Orphan { block, now: cx.own_time().date(), keep, act }).await?;
    let ChoreReport::Orphan(orphan) = report else {
        panic!("the block store answered Orphan with {report:?}")
    };
    Ok(orphan)
}
