//! Quarantines orphaned blocks: files that no row counts. A crash leaves them behind, between writing a file and its row.
//! So do writes that are refused at the last moment.
//!
//! With a wrong database, such as an older copy, every file looks orphaned. So the job waits until this node's rows are
//! complete, and sets nothing aside if most blocks are orphans. Files that are set aside come back when their block is
//! needed (`block::orphans`). No quarantine ends by itself: only the operator's repair calls [`delete_expired`].

use std::time::Duration;

use mews_base::id::Hash;
use mews_cluster::{
    effect::PeerError,
    node::pace::WorkKind,
    quorum,
    task::Cx,
    view::{CLOCK_JUMP_MAX, View},
};
use mews_domain::meta::MetaRow;
use mews_store::{
    Table,
    block::chore::{BlockChore, ChoreReport, OrphanState},
    table::{key, names::MetaKey},
};

use super::{
    unlink,
    veto::{self, CleanupError, Deletion, Permit, Scope},
};
use crate::{JobOutcome, PAGE_ROWS, yield_to_requests};

/// How long orphans are set aside at least: time to notice a wrong database, and to restore the right one.
const QUARANTINE_MIN: Duration = Duration::from_secs(7 * 24 * 3600);

/// Up to this many orphans may be most of the blocks: a small store was emptied, and crashed after the removal of some
/// pages of rows and before that of their files.
const SUSPECT_ORPHANS_MAX: u64 = 1000;

/// Orphans per run: 2 MiB of hashes. The next run takes the others.
const ORPHANS_PER_RUN: usize = 1 << 16;

/// The size of the quarantined files, as of the last search or deletion.
const QUARANTINED_BYTES: MetaRow<u64> = MetaRow::new(MetaKey::QuarantinedBytes);

/// The orphans among some block files.
#[derive(Default)]
pub(crate) struct OrphanPage {
    /// The last of these files. `None` after the end of all files.
    pub(crate) last: Option<Hash>,
    pub(crate) blocks: u64,
    /// Not set aside yet.
    found: Vec<Hash>,
    /// In quarantine for less than its minimum.
    kept: Vec<Hash>,
    pub(crate) expired: Vec<Hash>,
}

impl OrphanPage {
    pub(crate) fn count_orphans(&self) -> u64 {
        (self.found.len() + self.kept.len() + self.expired.len()) as u64
    }
}

#[derive(Default)]
struct OrphanScan {
    blocks: u64,
    orphans: u64,
    /// The orphans that are not set aside yet.
    new_orphans: u64,
    /// The first of the new orphans.
    found: Vec<Hash>,
    quarantined_bytes: u64,
}

/// Checks all block files in order of hash. Then sets orphans aside.
pub async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let view = cx.view();
    unlink::retry_pending(cx).await?;
    if !view.vouches_for(view.ring.version()) {
        log::info!("orphans: skipped, because this node may still lack rows");
        return Ok(JobOutcome::Done);
    }
    let quarantine = match veto::request_permit(cx, Deletion::Quarantine, Scope::Node).await {
        Ok(permit) => permit,
        Err(CleanupError::Vetoed(doubt)) => {
            log::warn!("orphans: skipped, because {}", doubt.describe_wait());
            return Ok(JobOutcome::Done);
        }
        Err(CleanupError::Failed(error)) => return Err(error),
    };
    if view.corrected_time(cx.now()) > cx.now().wall.after(CLOCK_JUMP_MAX) {
        // The date of a file begins its quarantine, which would end with the correction of the clock.
        log::warn!("orphans: skipped, because the clock of this node is behind");
        return Ok(JobOutcome::Done);
    }
    let OrphanScan { blocks, orphans, new_orphans, found, mut quarantined_bytes } =
        scan_files(cx).await?;
    view.metrics.blocks.orphans.set(orphans);
    // Quarantined files stay for any time, and are no problem.
    if new_orphans > SUSPECT_ORPHANS_MAX && exceeds_limit(view, new_orphans, blocks) {
        return Err(PeerError::Disk(describe_too_many(view, blocks, new_orphans)));
    }
    let mut outcome =
        if found.len() == ORPHANS_PER_RUN { JobOutcome::Paused } else { JobOutcome::Done };
    for chunk in found.chunks(PAGE_ROWS) {
        let began = cx.now().mono;
        for block in chunk {
            if let Err(error) = run_orphan_chore(cx, *block, Some(quarantine)).await {
                log::warn!("cannot set aside orphaned block {block}: {error}");
                outcome = JobOutcome::Failed;
            }
        }
        quarantined_bytes += measure_quarantined(cx, chunk.to_vec()).await?;
        yield_to_requests(cx, WorkKind::Maintenance, began, 2).await;
    }
    if new_orphans > 0 {
        log::info!("orphans: found {new_orphans} new ones among {blocks} blocks");
    }
    if quarantined_bytes != read_quarantined_bytes(cx).await? {
        QUARANTINED_BYTES.save(cx, &quarantined_bytes).await?;
    }
    Ok(outcome)
}

/// A damaged number reads as 0 until the next search.
pub async fn read_quarantined_bytes(cx: &Cx) -> Result<u64, PeerError> {
    Ok(QUARANTINED_BYTES.read_sound(cx).await?.unwrap_or(0))
}

/// Whether the share of orphans is above `orphans-max-percent`.
pub(crate) fn exceeds_limit(view: &View, orphans: u64, blocks: u64) -> bool {
    orphans.saturating_mul(100) / blocks.max(1) > u64::from(view.config.tuning.orphans_max)
}

fn describe_too_many(view: &View, blocks: u64, orphans: u64) -> String {
    format!(
        "{orphans} of {blocks} blocks are orphans, so the metadata database is probably outdated \
         or wrong. No block was deleted. Stop the daemon and restore the right database, for \
         example from a snapshot with `mewsd restore`. If the database is right, allow more than \
         {} % orphans: mews worker set --node {} orphans-max-percent 100",
        view.config.tuning.orphans_max, view.node
    )
}

async fn scan_files(cx: &Cx) -> Result<OrphanScan, PeerError> {
    let mut after = None;
    let mut scan = OrphanScan::default();
    loop {
        let began = cx.now().mono;
        let page = scan_page(cx, after).await?;
        after = page.last;
        if after.is_none() {
            return Ok(scan);
        }
        scan.blocks += page.blocks;
        scan.orphans += page.count_orphans();
        scan.new_orphans += page.found.len() as u64;
        scan.found.extend(page.found);
        scan.found.truncate(ORPHANS_PER_RUN);
        scan.quarantined_bytes +=
            measure_quarantined(cx, [page.kept, page.expired].concat()).await?;
        yield_to_requests(cx, WorkKind::Maintenance, began, 2).await;
    }
}

/// Looks at the next files, and changes nothing.
pub(crate) async fn scan_page(cx: &Cx, after: Option<Hash>) -> Result<OrphanPage, PeerError> {
    let files = cx.run_chore(BlockChore::List { after, limit: PAGE_ROWS }).await?.into_files();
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

/// Deletes those of the files that are still expired orphans. Returns their number.
pub(crate) async fn delete_expired(
    cx: &Cx,
    permit: Permit,
    blocks: Vec<Hash>,
) -> Result<u64, PeerError> {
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

async fn measure_quarantined(cx: &Cx, blocks: Vec<Hash>) -> Result<u64, PeerError> {
    if blocks.is_empty() {
        return Ok(0);
    }
    let report = cx.run_chore(BlockChore::MeasureOrphans(blocks)).await?;
    let ChoreReport::Bytes(bytes) = report else {
        panic!("the block store answered MeasureOrphans with {report:?}")
    };
    Ok(bytes)
}

/// The blocks of the page that no row counts, and that wait for no unlink. The chore checks again at a moment when nobody
/// can be storing the block.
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
async fn run_orphan_chore(
    cx: &Cx,
    block: Hash,
    permit: Option<Permit>,
) -> Result<OrphanState, PeerError> {
    let act = permit.is_some();
    let keep = if permit.is_some_and(|permit| permit.is_for(Deletion::Quarantine)) {
        // This permit deletes nothing, even if the clock jumps.
        Duration::MAX
    } else {
        // A snapshot that is newer than the database in use may refer to the block, and may be restored until its hold
        // ends.
        QUARANTINE_MIN.max(cx.view().config.tuning.snapshot_hold)
    };
    let report = cx.run_chore(BlockChore::Orphan { block, now: cx.now().wall, keep, act }).await?;
    let ChoreReport::Orphan(orphan) = report else {
        panic!("the block store answered Orphan with {report:?}")
    };
    Ok(orphan)
}
