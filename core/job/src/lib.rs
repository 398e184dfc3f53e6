//! Background jobs: the queue that hooks fill, and periodic maintenance.
//!
//! Each job is a flow of its own, driven like a request. A crash or a stop may interrupt it at any
//! moment, and the next run continues: every step is idempotent, and leaves rows that lead to the
//! remaining work. A job holds at most a page of rows and a list of files in memory, however large
//! the store is. After each page it rests for as long as [`mews_cluster::node::pace`] says, which
//! depends on whether clients use the node.
//!
//! [`mews_cluster::node`] schedules the jobs. The crate has five layers, and a test checks that
//! none imports a higher one:
//!
//! | layer | modules |
//! |---|---|
//! | helpers | `rows`, `pacing`, `pass`, `outcome`, `report`, `row_origin`, [`version_name`], `file_presence` |
//! | the facts that a node records about itself | [`facts`] |
//! | the rules for deleting | [`gc`]; those for block files are in [`gc::blocks`] |
//! | the rules for the rows of a returning node | [`returning`] |
//! | the jobs | all others. A job may use another job's code, but never in a cycle |

#![forbid(unsafe_code)]
// Tests that match one variant mean all others, including future ones.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

pub mod block;
pub mod certificates;
pub mod events;
pub mod facts;
mod file_presence;
pub mod gc;
mod intents;
pub mod keep;
mod lifecycle;
mod orphans;
mod outcome;
mod pacing;
pub mod pass;
mod queue;
mod quotas;
pub mod rebalance;
pub mod repair;
mod report;
mod reshard;
pub mod returning;
mod row_origin;
mod rows;
pub mod snapshot;
pub mod sync;
#[cfg(test)]
mod tests;
mod trash;

pub mod usage;
pub mod variables;
pub mod version_name;
pub mod watch;

use std::sync::Arc;

use mews_base::seed::Seed;
use mews_cluster::{
    job::SavedPosition,
    task::{Cx, JobFailures, Task},
    view::View,
};
use mews_domain::pager::PAGE_ROWS;
use mews_store::Stored;

use crate::{
    outcome::judge_error,
    pass::RowPass,
    report::{NEXT_RUN, fail},
    rows::scan_meta,
};

pub use mews_cluster::job::{
    FetchProgress, Job, JobOutcome, JobResult, OffloadProgress, ResultSlot,
};

/// The job as a task, and the slot for its result. If the slot is empty after the end of the task,
/// the task has panicked.
pub fn create_task(job: Job, view: Arc<View>, seed: Seed) -> (Task, ResultSlot) {
    let slot = ResultSlot::default();
    let result = Arc::clone(&slot);
    let view = Arc::new(view.for_deletion());
    let task = Task::new(job.name(), seed, view, |cx| async move {
        let cx = &cx;
        let before = read_position(cx, job).await;
        let outcome = match job {
            Job::Queue => queue::run(cx).await,
            Job::Intents => intents::run(cx).await,
            Job::Uploads => lifecycle::abort_uploads::run(cx).await,
            Job::Lifecycle => lifecycle::run(cx).await,
            Job::Orphans => orphans::run(cx).await,
            Job::Scrub => block::scrub::run(cx).await,
            Job::Fetch => block::fetch::run(cx).await,
            Job::Sync => sync::run(cx).await,
            Job::Access => sync::compare_access_rows(cx).await,
            Job::Offload => rebalance::offload::run(cx).await,
            Job::Repair => repair::run(cx).await,
            Job::Snapshot => snapshot::run(cx).await,
            Job::Certificates => certificates::run(cx).await,
            Job::Events => events::run(cx).await,
            Job::Reshard => reshard::run(cx).await,
            Job::Watch => watch::run(cx).await,
            Job::Keep => Box::pin(keep::run(cx)).await,
            Job::Quotas => Box::pin(quotas::run(cx)).await,
            Job::Trash => Box::pin(trash::run(cx)).await,
            Job::Alerts => unreachable!("`mews-admin` creates its task"),
        };
        let is_stalled = outcome == Ok(JobOutcome::Paused)
            && before.is_some()
            && before == read_position(cx, job).await;
        let outcome = if is_stalled { Ok(JobOutcome::Stalled(NO_PROGRESS)) } else { outcome };
        let missing = if job.traits().counts_missing_blocks {
            let missing = block::inspect::read_resync_progress(cx).await;
            missing
                .inspect_err(|error| fail!(cx, NEXT_RUN, "cannot count missing blocks: {error}"))
                .ok()
        } else {
            None
        };
        let offloaded = if job == Job::Offload {
            let state = rebalance::offload::read_state(cx).await;
            state
                .inspect_err(|error| {
                    fail!(cx, NEXT_RUN, "cannot read the state of offload: {error}")
                })
                .ok()
        } else {
            None
        };
        let (outcome, error) = match outcome {
            Ok(outcome) => (outcome, None),
            Err(error) => {
                log::debug!("{}: {error}", job.name());
                (judge_error(cx, &error).await, Some(error.to_string()))
            }
        };
        let JobFailures { reason, left } = cx.take_job_failures();
        let ended = JobResult { outcome, error: error.or(reason), left, missing, offloaded };
        slot.set(ended).expect("a job ends once");
    });
    (task, result)
}

/// Why a job makes no progress.
const NO_PROGRESS: &str = "each run begins with the same step again";

/// The encoded position at which the job's next time slice continues. `None` if the job's position
/// is not checked, and if the database fails: the job then reports that itself.
async fn read_position(cx: &Cx, job: Job) -> Option<Vec<Stored>> {
    let position = match job.traits().position {
        SavedPosition::Unchecked => return None,
        SavedPosition::Rows(prefix) => {
            let page = scan_meta(cx, prefix, PAGE_ROWS).await;
            page.map(|page| {
                page.rows.into_iter().flat_map(|(key, value)| [Stored::Sound(key), value]).collect()
            })
        }
        SavedPosition::RowPass => RowPass::read_position(cx, job.name()).await.map(Vec::from_iter),
        SavedPosition::OrphanSearch => orphans::read_position(cx).await,
    };
    position.ok()
}
