//! The daily search first counts the orphans among all files. Unless they are too many, it then
//! returns to the folders with new orphans, and quarantines these. A search that needs several time
//! slices keeps its progress in a row.

use std::{collections::BTreeSet, time::Duration};

use mews_base::{id::Hash, time::Timestamp};
use mews_cluster::{effect::PeerError, node::pace::WorkKind, task::Cx, view::View};
use mews_domain::meta::MetaRow;
use mews_store::{
    Stored,
    table::{self, names::MetaKey},
};
use serde::{Deserialize, Serialize};

use crate::{
    JobOutcome,
    gc::{
        blocks::quarantine::{
            QUARANTINED_BYTES, exceeds_limit, measure_files, measure_quarantined,
            read_quarantined_bytes, run_orphan_chore, scan_page,
        },
        veto::Permit,
    },
    pacing::{TimeSlice, yield_to_requests},
    pass::FilePass,
    report::{NEXT_RUN, fail},
    rows::{commit_local, load_progress_row},
};

/// Up to this many orphans may be most of the blocks: a small store was emptied, and crashed after
/// the removal of some pages of rows and before that of their files.
const SUSPECT_ORPHANS_MAX: u64 = 1000;

/// After a longer interruption, another search follows at once, because the files that a crash has
/// left in the earlier folders are old enough to be orphans by then.
const INTERRUPTION_MAX: Duration = Duration::from_hours(1);

const PROGRESS_ROW: MetaRow<OrphanSearch> = MetaRow::new(MetaKey::OrphanSearch);

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct OrphanShare {
    #[serde(rename = "b")]
    blocks: u64,
    /// Without the quarantined files. These stay for any time, and say nothing about the present
    /// database.
    #[serde(rename = "n")]
    new_orphans: u64,
}

impl OrphanShare {
    fn is_suspect(self, view: &View) -> bool {
        self.new_orphans > SUSPECT_ORPHANS_MAX && exceeds_limit(view, self.new_orphans, self.blocks)
    }
}

#[derive(Default, Serialize, Deserialize)]
struct OrphanSearch {
    #[serde(rename = "a")]
    after: Option<Hash>,
    #[serde(rename = "t")]
    total: OrphanShare,
    /// The part that the process `boot` has counted. If the database is from a snapshot, the rest
    /// proves nothing.
    #[serde(rename = "r")]
    recent: OrphanShare,
    #[serde(rename = "b")]
    boot: u64,
    #[serde(rename = "o")]
    orphans: u64,
    #[serde(rename = "q")]
    quarantined_bytes: u64,
    /// The size of the new orphans during the count.
    #[serde(rename = "n", default)]
    found_bytes: u64,
    /// The first bytes of the new orphans' hashes.
    #[serde(rename = "f")]
    folders: BTreeSet<u8>,
    /// How many more files may be quarantined; `None` during the count.
    #[serde(rename = "l")]
    allowance: Option<u64>,
    #[serde(rename = "e")]
    has_failed: bool,
    #[serde(rename = "p")]
    paused_at: Option<Timestamp>,
    /// The search may have missed orphans, so another one follows at once.
    #[serde(rename = "i")]
    is_incomplete: bool,
}

mews_store::impl_decode!(OrphanSearch);

pub(super) async fn run_slice(cx: &Cx, quarantine: Permit) -> Result<JobOutcome, PeerError> {
    let slice = TimeSlice::begin(cx);
    let mut search = OrphanSearch::load(cx).await?;
    loop {
        let began = cx.now().mono;
        match (search.allowance, search.folders.first().copied()) {
            (None, _) => search.count_page(cx).await?,
            (Some(left), Some(folder)) => {
                search.quarantine_page(cx, quarantine, folder, left).await?
            }
            (Some(_), None) => return search.finish(cx).await,
        }
        yield_to_requests(cx, WorkKind::Maintenance, began, 2).await;
        if slice.is_over(cx) {
            search.paused_at = Some(cx.own_time().date());
            PROGRESS_ROW.save(cx, &search).await?;
            return Ok(JobOutcome::Paused);
        }
    }
}

/// The encoded progress of a paused search, without the time of the pause, which changes even if
/// the search does not advance.
pub(super) async fn read_position(cx: &Cx) -> Result<Option<Stored>, PeerError> {
    let row = PROGRESS_ROW.read_encoded(cx).await?;
    Ok(row.map(|row| match PROGRESS_ROW.decode(&row) {
        Ok(search) => Stored::Sound(table::encode(&OrphanSearch { paused_at: None, ..search })),
        Err(_) => row,
    }))
}

impl OrphanSearch {
    async fn load(cx: &Cx) -> Result<Self, PeerError> {
        let warning = "orphans: cannot read the saved progress, starting over";
        let mut search = load_progress_row(cx, &PROGRESS_ROW, warning).await?.unwrap_or_default();
        let now = cx.own_time().date();
        let lately = now.before(INTERRUPTION_MAX)..now.after(INTERRUPTION_MAX);
        search.is_incomplete |= search.paused_at.is_some_and(|at| !lately.contains(&at));
        if search.boot != cx.view().boot {
            search.boot = cx.view().boot;
            if !search.recent.is_suspect(cx.view()) {
                search.recent = OrphanShare::default();
            }
        }
        Ok(search)
    }

    async fn count_page(&mut self, cx: &Cx) -> Result<(), PeerError> {
        let page = scan_page(cx, FilePass::Orphans, self.after).await?;
        self.after = page.last;
        if page.last.is_none() {
            return self.judge_count(cx).await;
        }
        for share in [&mut self.total, &mut self.recent] {
            share.blocks += page.blocks;
            share.new_orphans += page.found.len() as u64;
        }
        self.orphans += page.count_orphans();
        self.folders.extend(page.found.iter().map(|block| block.0[0]));
        self.quarantined_bytes +=
            measure_quarantined(cx, [page.kept, page.expired].concat()).await?;
        self.found_bytes += measure_files(cx, page.found).await?;
        Ok(())
    }

    async fn judge_count(&mut self, cx: &Cx) -> Result<(), PeerError> {
        let view = cx.view();
        view.metrics.blocks.orphans.set(self.orphans);
        if let Some(share) = [self.total, self.recent].iter().find(|it| it.is_suspect(view)) {
            // The files stay where they are, and the statistics must still explain their space.
            QUARANTINED_BYTES.save(cx, &(self.quarantined_bytes + self.found_bytes)).await?;
            remove_progress(cx).await?;
            return Err(PeerError::Disk(describe_too_many(view, share.blocks, share.new_orphans)));
        }
        // A small count allows some more, because further files may become old enough meanwhile.
        self.allowance = Some(self.total.new_orphans.max(SUSPECT_ORPHANS_MAX));
        Ok(())
    }

    async fn quarantine_page(
        &mut self,
        cx: &Cx,
        permit: Permit,
        folder: u8,
        allowance: u64,
    ) -> Result<(), PeerError> {
        let after = self.after.max(find_hash_before(folder));
        let page = scan_page(cx, FilePass::Orphans, after).await?;
        let Some(left) = allowance.checked_sub(page.found.len() as u64) else {
            // The count is outdated, so only a new one can tell whether these orphans are too many.
            self.is_incomplete = true;
            self.folders.clear();
            return Ok(());
        };
        self.allowance = Some(left);
        for block in &page.found {
            if let Err(error) = run_orphan_chore(cx, *block, Some(permit)).await {
                fail!(cx, NEXT_RUN, "cannot set aside orphaned block {block}: {error}");
                self.has_failed = true;
            }
        }
        self.after = page.last;
        self.folders.retain(|folder| page.last.is_some_and(|last| last.0[0] <= *folder));
        self.quarantined_bytes += measure_quarantined(cx, page.found).await?;
        Ok(())
    }

    async fn finish(self, cx: &Cx) -> Result<JobOutcome, PeerError> {
        let OrphanShare { blocks, new_orphans } = self.total;
        if new_orphans > 0 {
            log::info!("orphans: found {new_orphans} new ones among {blocks} blocks");
        }
        if self.quarantined_bytes != read_quarantined_bytes(cx).await? {
            QUARANTINED_BYTES.save(cx, &self.quarantined_bytes).await?;
        }
        remove_progress(cx).await?;
        Ok(match (self.has_failed, self.is_incomplete) {
            (true, _) => JobOutcome::Failed,
            (false, true) => JobOutcome::Paused,
            (false, false) => JobOutcome::Done,
        })
    }
}

async fn remove_progress(cx: &Cx) -> Result<(), PeerError> {
    if PROGRESS_ROW.exists(cx).await? {
        commit_local(cx, vec![PROGRESS_ROW.remove_op()]).await?;
    }
    Ok(())
}

/// The last possible hash of the previous folder.
fn find_hash_before(folder: u8) -> Option<Hash> {
    let mut hash = [u8::MAX; 32];
    hash[0] = folder.checked_sub(1)?;
    Some(Hash(hash))
}

fn describe_too_many(view: &View, blocks: u64, orphans: u64) -> String {
    format!(
        "{orphans} of {blocks} blocks are orphans. No block was deleted. Either failed or refused \
         writes have left these files, or the metadata database is outdated or wrong. If no object \
         is missing, allow more than {} % orphans: mews worker set --node {} orphans-max-percent \
         100. Otherwise, stop the daemon and bring back the right database. `mewsd restore` takes \
         it from a snapshot, but loses all writes since that snapshot",
        view.config.tuning.orphans_max, view.node
    )
}
