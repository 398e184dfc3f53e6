//! Collects orphaned blocks: files that no row counts. A crash leaves them behind, between writing a file and its row,
//! or between removing a row and its file. So do writes that are refused at the last moment.
//!
//! With a wrong database, such as an older copy, every file looks orphaned. So the job waits until this node's rows are
//! complete, and deletes nothing if most blocks are orphans. Files that are set aside come back when their block is
//! needed (`block::orphans`).

use std::time::Duration;

use super::{PAGE, Verdict, repair, rest};
use crate::{
    block::chore::{Chore, ChoreReport, Orphan},
    effect::PeerError,
    id::Hash,
    node::pace::Work,
    quorum,
    store::Table,
    table::key,
    task::Cx,
    view::View,
};

/// How long orphans are set aside at least: time to notice a wrong database, and to restore the right one.
const KEEP: Duration = Duration::from_secs(7 * 24 * 3600);

/// Up to this many orphans may be most of the blocks: a small store was emptied, and crashed after the removal of some
/// pages of rows and before that of their files. They are set aside, but not unlinked.
const FEW: u64 = 1000;

/// Orphans per run: 2 MiB of hashes. The next run takes the others.
const DUE_MAX: usize = 1 << 16;

#[derive(Default)]
struct Survey {
    blocks: u64,
    orphans: u64,
    /// To be set aside.
    found: Vec<Hash>,
    /// To be unlinked.
    expired: Vec<Hash>,
}

/// Checks all block files in order of hash. Then sets orphans aside, or unlinks them.
pub(super) async fn run(cx: Cx, view: &View) -> Result<Verdict, PeerError> {
    if !view.vouches_for(view.ring.version()) {
        log::info!("orphans: skipped, because this node may still lack rows");
        return Ok(Verdict::Done);
    }
    if repair::known_damage(cx, view).await?.is_some() {
        log::warn!("orphans: skipped, because damaged rows may refer to them");
        return Ok(Verdict::Done);
    }
    let Survey { blocks, orphans, found, expired } = survey(cx, view).await?;
    view.metrics.blocks.orphans.set(orphans);
    let share = orphans.saturating_mul(100) / blocks.max(1);
    let too_many = share > u64::from(view.config.tuning.orphans_max);
    if too_many && orphans > FEW {
        return Err(PeerError::Disk(suspicious(view, blocks, orphans)));
    }
    let kept = if too_many || view.agreed_time(cx.now()).is_none() { 0 } else { expired.len() };
    let all = found.len() == DUE_MAX || kept == DUE_MAX;
    let failed = deal_with(cx, view, found).await
        + deal_with(cx, view, expired.into_iter().take(kept).collect()).await;
    if orphans > 0 {
        log::info!("orphans: found {orphans} among {blocks} blocks; deleted {kept}");
    }
    match failed {
        0 if all => Ok(Verdict::Paused),
        0 => Ok(Verdict::Done),
        _ => Ok(Verdict::Failed),
    }
}

fn suspicious(view: &View, blocks: u64, orphans: u64) -> String {
    format!(
        "{orphans} of {blocks} blocks are orphans, so the metadata database is probably outdated or wrong. No block was deleted. Stop the daemon and restore the right database, for example from a snapshot with `mewsd restore`. If the database is right, allow more than {} % orphans: mews worker set --node {} orphans-max-percent 100",
        view.config.tuning.orphans_max, view.node
    )
}

async fn survey(cx: Cx, view: &View) -> Result<Survey, PeerError> {
    let (mut after, mut survey) = (None, Survey::default());
    loop {
        let began = cx.now().mono;
        let page = list(cx, after).await?;
        let Some(last) = page.last() else { return Ok(survey) };
        after = Some(*last);
        survey.blocks += page.len() as u64;
        for block in uncounted(cx, view, &page).await? {
            let orphan = look(cx, view, block, false).await?;
            survey.orphans += u64::from(orphan != Orphan::No);
            let due = match orphan {
                Orphan::No | Orphan::Kept => continue,
                Orphan::Found => &mut survey.found,
                Orphan::Expired => &mut survey.expired,
            };
            if due.len() < DUE_MAX {
                due.push(block);
            }
        }
        rest(cx, Work::Upkeep, began, 2).await;
    }
}

/// Sets orphans aside, or unlinks them. Returns the number of failures.
async fn deal_with(cx: Cx, view: &View, orphans: Vec<Hash>) -> usize {
    let mut failed = 0;
    for some in orphans.chunks(PAGE) {
        let began = cx.now().mono;
        for block in some {
            if let Err(error) = look(cx, view, *block, true).await {
                failed += 1;
                log::warn!("cannot set aside orphaned block {block}: {error}");
            }
        }
        rest(cx, Work::Upkeep, began, 2).await;
    }
    failed
}

async fn list(cx: Cx, after: Option<Hash>) -> Result<Vec<Hash>, PeerError> {
    match cx.chore(Chore::List { after, limit: PAGE }).await? {
        ChoreReport::Files(files) => Ok(files),
        other @ (ChoreReport::Checked(_) | ChoreReport::Orphan(_) | ChoreReport::Moved(_)) => {
            panic!("the block store answered List with {other:?}")
        }
    }
}

/// The blocks of the page that no row counts. The chore checks again at a moment when nobody can be storing the block.
async fn uncounted(cx: Cx, view: &View, page: &[Hash]) -> Result<Vec<Hash>, PeerError> {
    let keys = page.iter().map(|block| (Table::BlockCount, key::block_count(*block))).collect();
    let counts = quorum::get_local(cx, view, keys).await?;
    let pairs = page.iter().zip(counts);
    Ok(pairs.filter(|(_, count)| count.is_none()).map(|(block, _)| *block).collect())
}

async fn look(cx: Cx, view: &View, block: Hash, act: bool) -> Result<Orphan, PeerError> {
    // A snapshot that is newer than the database in use may refer to the block, and may be restored until its hold
    // ends.
    let keep = KEEP.max(view.config.tuning.snapshot_hold);
    match cx.chore(Chore::Orphan { block, now: cx.now().wall, keep, act }).await? {
        ChoreReport::Orphan(orphan) => Ok(orphan),
        other @ (ChoreReport::Files(_) | ChoreReport::Checked(_) | ChoreReport::Moved(_)) => {
            panic!("the block store answered Orphan with {other:?}")
        }
    }
}
