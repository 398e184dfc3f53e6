//! Quarantines orphaned blocks: files that no row counts. A crash leaves them behind, between
//! writing a file and its row. So do writes that are refused at the last moment.
//!
//! With a wrong database, such as an older copy, every file looks orphaned. So the job waits until
//! this node's rows are complete, and sets nothing aside if most blocks are orphans.
//! [`crate::gc::blocks::quarantine`] judges each file.

mod search;

use mews_cluster::{effect::PeerError, task::Cx, view::CLOCK_JUMP_MAX};
use mews_store::Stored;

use crate::{
    JobOutcome,
    gc::{
        blocks::{quarantine::QUARANTINED_BYTES, unlink},
        veto::{self, CleanupError, Deletion, Scope},
    },
    pass::{FilePass, PassMemory, RowPass},
    report::note,
};

/// Retries the pending unlinks, and then searches for orphans, each for one time slice.
pub async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let dir_changes = Some(cx.view().dir_changes);
    let unlinked_at = PassMemory::edit(cx, |memory| memory.unlinked_at.take()).await;
    if unlinked_at != dir_changes && unlink::retry_pending(cx).await? == JobOutcome::Paused {
        return Ok(JobOutcome::Paused);
    }
    let outcome = search_if_allowed(cx).await;
    if outcome == Ok(JobOutcome::Paused) {
        PassMemory::edit(cx, |memory| memory.unlinked_at = dir_changes).await;
    } else {
        FilePass::Orphans.forget_list(cx).await;
    }
    outcome
}

async fn search_if_allowed(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let view = cx.view();
    if !view.vouches_for(view.ring.version()) {
        log::info!("orphans: skipped, because this node may still lack rows");
        return Ok(JobOutcome::Done);
    }
    let quarantine = match veto::request_permit(cx, Deletion::Quarantine, Scope::Node).await {
        Ok(permit) => permit,
        Err(CleanupError::Vetoed(doubt)) => {
            note!("orphans: skipped, because {}", doubt.describe_wait());
            return Ok(JobOutcome::Done);
        }
        Err(CleanupError::Failed(error)) => return Err(error),
    };
    if view.corrected_time(cx.now()).date() > cx.own_time().after(CLOCK_JUMP_MAX) {
        // Set nothing aside: the date of a file begins its quarantine, which would end with the
        // correction of the clock.
        note!("orphans: skipped, because the clock of this node is behind");
        return Ok(JobOutcome::Done);
    }
    search::run_slice(cx, quarantine).await
}

/// The encoded state that each slice changes: one of the two passes advances, or a whole search
/// sets files aside.
pub(crate) async fn read_position(cx: &Cx) -> Result<Vec<Stored>, PeerError> {
    let unlinks = RowPass::read_position(cx, unlink::RETRY_PASS).await?;
    let search = search::read_position(cx).await?;
    let quarantined = QUARANTINED_BYTES.read_encoded(cx).await?;
    Ok([unlinks, search, quarantined].into_iter().flatten().collect())
}
