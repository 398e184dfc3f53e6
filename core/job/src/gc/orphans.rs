//! Collects orphaned blocks: files that no row counts. A crash leaves them behind, between writing a file and its row.
//! So do writes that are refused at the last moment.
//!
//! With a wrong database, such as an older copy, every file looks orphaned. So the job waits until this node's rows are
//! complete, and deletes nothing if most blocks are orphans or a [doubt](veto) forbids it. Files that are set aside come back when their block is
//! needed (`block::orphans`).

use std::time::Duration;

use mews_base::id::Hash;
use mews_cluster::{
    effect::PeerError,
    node::pace::WorkKind,
    quorum,
    task::Cx,
    view::{CLOCK_JUMP_MAX, View},
};
use mews_store::{
    Table,
    block::chore::{BlockChore, ChoreReport, OrphanState},
    table::key,
};

use super::{
    unlink,
    veto::{self, CleanupError, Deletion, Permit, Scope},
};
use crate::{JobOutcome, PAGE_ROWS, yield_to_requests};

/// How long orphans are set aside at least: time to notice a wrong database, and to restore the right one.
const QUARANTINE_MIN: Duration = Duration::from_secs(7 * 24 * 3600);

/// Up to this many orphans may be most of the blocks: a small store was emptied, and crashed after the removal of some
/// pages of rows and before that of their files. They are set aside, but not unlinked.
const SUSPECT_ORPHANS_MAX: u64 = 1000;

/// Orphans per run: 2 MiB of hashes. The next run takes the others.
const ORPHANS_PER_RUN: usize = 1 << 16;

#[derive(Default)]
struct OrphanScan {
    blocks: u64,
    orphans: u64,
    /// To be set aside.
    found: Vec<Hash>,
    /// To be unlinked.
    expired: Vec<Hash>,
}

/// Checks all block files in order of hash. Then sets orphans aside, or unlinks them.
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
    let OrphanScan { blocks, orphans, found, expired } = scan_files(cx).await?;
    view.metrics.blocks.orphans.set(orphans);
    let share = orphans.saturating_mul(100) / blocks.max(1);
    let too_many = share > u64::from(view.config.tuning.orphans_max);
    if too_many && orphans > SUSPECT_ORPHANS_MAX {
        return Err(PeerError::Disk(describe_too_many(view, blocks, orphans)));
    }
    let mut has_more = found.len() == ORPHANS_PER_RUN;
    let mut failed = quarantine_or_unlink(cx, quarantine, found).await;
    let mut to_unlink = 0;
    // The scan may have met damage, so this permit follows it. Each unlink looks for the block's count again.
    if !too_many
        && view.agreed_time(cx.now()).is_some()
        && let Some(permit) = veto::find_permit(cx, Deletion::OrphanedFile, Scope::Node).await?
    {
        to_unlink = expired.len();
        has_more |= to_unlink == ORPHANS_PER_RUN;
        failed += quarantine_or_unlink(cx, permit, expired).await;
    }
    if orphans > 0 {
        log::info!("orphans: found {orphans} among {blocks} blocks; deleted {to_unlink}");
    }
    match failed {
        0 if has_more => Ok(JobOutcome::Paused),
        0 => Ok(JobOutcome::Done),
        _ => Ok(JobOutcome::Failed),
    }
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
        let page = cx.run_chore(BlockChore::List { after, limit: PAGE_ROWS }).await?.into_files();
        let Some(last) = page.last() else { return Ok(scan) };
        after = Some(*last);
        scan.blocks += page.len() as u64;
        for block in find_unreferenced(cx, &page).await? {
            let orphan = run_orphan_chore(cx, block, None).await?;
            scan.orphans += u64::from(orphan != OrphanState::No);
            let due = match orphan {
                OrphanState::No | OrphanState::Kept => continue,
                OrphanState::Found => &mut scan.found,
                OrphanState::Expired => &mut scan.expired,
            };
            if due.len() < ORPHANS_PER_RUN {
                due.push(block);
            }
        }
        yield_to_requests(cx, WorkKind::Maintenance, began, 2).await;
    }
}

/// Sets orphans aside, or unlinks them. Returns the number of failures.
async fn quarantine_or_unlink(cx: &Cx, permit: Permit, orphans: Vec<Hash>) -> usize {
    debug_assert!(permit.is_for(Deletion::Quarantine) || permit.is_for(Deletion::OrphanedFile));
    let mut failed = 0;
    for chunk in orphans.chunks(PAGE_ROWS) {
        let began = cx.now().mono;
        for block in chunk {
            if let Err(error) = run_orphan_chore(cx, *block, Some(permit)).await {
                failed += 1;
                log::warn!("cannot set aside orphaned block {block}: {error}");
            }
        }
        yield_to_requests(cx, WorkKind::Maintenance, began, 2).await;
    }
    failed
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
    // A snapshot that is newer than the database in use may refer to the block, and may be restored until its hold
    // ends.
    let keep = QUARANTINE_MIN.max(cx.view().config.tuning.snapshot_hold);
    let report = cx.run_chore(BlockChore::Orphan { block, now: cx.now().wall, keep, act }).await?;
    let ChoreReport::Orphan(orphan) = report else {
        panic!("the block store answered Orphan with {report:?}")
    };
    Ok(orphan)
}
