//! How jobs turn errors and absent nodes into the outcome of a run.
use mews_cluster::{
    effect::{PeerError, choose_log_level},
    node::control,
    task::Cx,
};

use crate::JobOutcome;

/// The outcome of a run that needs answers of more nodes. While a node is down, that is no failure.
pub(crate) async fn wait_or_fail(cx: &Cx) -> JobOutcome {
    // The node may have gone down during the run.
    let view = cx.ask(control::ReadView).await;
    let are_all_up = view.ring.members().iter().all(|node| view.is_up(*node));
    if are_all_up { JobOutcome::Failed } else { JobOutcome::Waiting }
}

/// The outcome of a run that an error has left incomplete.
pub(crate) async fn judge_error(cx: &Cx, error: &PeerError) -> JobOutcome {
    if *error == PeerError::Unreachable { wait_or_fail(cx).await } else { JobOutcome::Failed }
}

/// A job may wait for weeks, and must not fill the log meanwhile.
pub(crate) fn choose_level(outcome: JobOutcome, error: &PeerError) -> log::Level {
    if outcome == JobOutcome::Waiting { log::Level::Debug } else { choose_log_level(error) }
}

pub(crate) const NO_AGREED_TIME: &str = "it deletes nothing by age until a majority of the storage nodes is \
     up and its clock is confirmed";
