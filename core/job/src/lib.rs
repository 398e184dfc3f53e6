//! Background jobs: the queue that hooks fill, and periodic maintenance.
//!
//! Each job is a flow of its own, driven like a request. A crash or a stop may interrupt it at any moment, and the next
//! run continues: every step is idempotent, and leaves rows that lead to the remaining work. A job holds at most a page
//! of rows and a list of files in memory, however large the store is. After each page it rests for as long as [`mews_cluster::node::pace`] says,
//! which measures how long requests wait.
//!
//! [`mews_cluster::node`] schedules the jobs.

#![forbid(unsafe_code)]
// Tests that match one variant mean all others, including future ones.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

pub mod block;
pub mod certificates;
pub mod events;
pub mod gc;
pub mod keep;
mod lifecycle;
mod pacing;
pub mod pass;
mod quotas;
pub mod rebalance;
pub mod repair;
mod reshard;
mod rows;
pub mod snapshot;
pub mod sync;
#[cfg(test)]
mod tests;
mod trash;

pub mod usage;
pub mod variables;
pub mod watch;

use std::sync::Arc;

use mews_base::seed::Seed;
pub use mews_cluster::job::{
    FetchProgress, Job, JobOutcome, JobResult, OffloadProgress, ResultSlot,
};
use mews_cluster::{
    effect::{PeerError, choose_log_level},
    node::control,
    task::{Cx, Task},
    view::View,
};
use mews_domain::pager::{PAGE_ROWS, page_limit};
use mews_store::{
    Stored,
    table::names::{MetaKey, MetaPrefix},
};
use pacing::{TimeSlice, order_for_turn, rest_after_page, run_concurrently, yield_to_requests};
use rows::{
    commit_if, commit_local, commit_quorum, full_row_read, get_row, get_value, is_database_failure,
    is_referenced, load_progress_row, malformed_key, merge_op, parse_block, parse_block_ref,
    parse_position, remove_op, scan_from, scan_meta,
};

/// The job as a task, and the slot for its result. If the slot is empty after the end of the task, the task has
/// panicked.
pub fn create_task(job: Job, view: Arc<View>, seed: Seed) -> (Task, ResultSlot) {
    let slot = ResultSlot::default();
    let result = Arc::clone(&slot);
    let view = Arc::new(view.for_deletion());
    let task = Task::new(job.name(), seed, view, |cx| async move {
        let cx = &cx;
        let before = read_progress(cx, job).await;
        let outcome = match job {
            Job::Queue => gc::queue::run(cx).await,
            Job::Intents => gc::intents::run(cx).await,
            Job::Uploads => lifecycle::abort_uploads::run(cx).await,
            Job::Lifecycle => lifecycle::run(cx).await,
            Job::Orphans => gc::orphans::run(cx).await,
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
            && before == read_progress(cx, job).await;
        let outcome = if is_stalled { Ok(JobOutcome::Stalled(NO_PROGRESS)) } else { outcome };
        let missing = if matches!(job, Job::Fetch | Job::Repair) {
            let missing = block::inspect::read_resync_progress(cx).await;
            missing.inspect_err(|error| log::error!("cannot count missing blocks: {error}")).ok()
        } else {
            None
        };
        let offloaded = if job == Job::Offload {
            let state = rebalance::offload::read_state(cx).await;
            state.inspect_err(|error| log::error!("cannot read the state of offload: {error}")).ok()
        } else {
            None
        };
        let ended = match outcome {
            Ok(outcome) => JobResult { outcome, error: None, missing, offloaded },
            Err(error) => {
                let outcome = judge_error(cx, &error).await;
                log::log!(choose_level(outcome, &error), "{}: {error}", job.name());
                JobResult { outcome, error: Some(error.to_string()), missing, offloaded }
            }
        };
        slot.set(ended).expect("a job ends once");
    });
    (task, result)
}

/// The outcome of a run that needs answers of more nodes. While a node is down, that is no failure.
async fn wait_or_fail(cx: &Cx) -> JobOutcome {
    // The node may have gone down during the run.
    let view = cx.ask(control::ReadView).await;
    let are_all_up = view.ring.members().iter().all(|node| view.is_up(*node));
    if are_all_up { JobOutcome::Failed } else { JobOutcome::Waiting }
}

/// The outcome of a run that an error has left incomplete.
async fn judge_error(cx: &Cx, error: &PeerError) -> JobOutcome {
    if *error == PeerError::Unreachable { wait_or_fail(cx).await } else { JobOutcome::Failed }
}

/// A job may wait for weeks, and must not fill the log meanwhile.
fn choose_level(outcome: JobOutcome, error: &PeerError) -> log::Level {
    if outcome == JobOutcome::Waiting { log::Level::Debug } else { choose_log_level(error) }
}

/// Why a job makes no progress.
const NO_PROGRESS: &str = "each run begins with the same step again; see the log";
const NO_AGREED_TIME: &str = "it deletes nothing by age until a majority of the storage nodes is \
     up and its clock is confirmed";

/// The rows in which a job that works in slices records where it continues. `None` for other jobs, and if the database
/// fails: the job then reports that itself.
async fn read_progress(cx: &Cx, job: Job) -> Option<Vec<(Vec<u8>, Stored)>> {
    let prefixes =
        [(Job::Lifecycle, MetaKey::Lifecycle.bytes()), (Job::Repair, MetaPrefix::Repair.bytes())];
    let (_, prefix) = prefixes.into_iter().find(|(each, _)| *each == job)?;
    scan_meta(cx, prefix, PAGE_ROWS).await.ok().map(|page| page.rows)
}
