//! How jobs turn errors and absent nodes into the outcome of a run.
use mews_cluster::{effect::PeerError, node::control, task::Cx};

use crate::{
    JobOutcome,
    report::{NEXT_RUN, fail},
};

/// The outcome of a run that needs answers of more nodes. While a node is down, that is no failure.
pub(crate) async fn wait_or_fail(cx: &Cx) -> JobOutcome {
    // The node may have gone down during the run.
    let view = cx.ask(control::ReadView).await;
    let are_all_up = view.ring.members().iter().all(|node| view.is_up(*node));
    if !are_all_up {
        return JobOutcome::Waiting;
    }
    cx.explain_failure("too few nodes answer".to_owned());
    JobOutcome::Failed
}

/// The outcome of a run that an error has left incomplete.
pub(crate) async fn judge_error(cx: &Cx, error: &PeerError) -> JobOutcome {
    if *error == PeerError::Unreachable { wait_or_fail(cx).await } else { JobOutcome::Failed }
}

/// Reports the error of one item, after which the job goes on with the others. Returns the outcome
/// of the run.
pub(crate) async fn report_error(cx: &Cx, item: &str, error: &PeerError) -> JobOutcome {
    let text = format!("{item}: {error}");
    let outcome = judge_error(cx, error).await;
    if outcome == JobOutcome::Waiting {
        // A job may wait for weeks, and must not fill the log meanwhile.
        log::debug!("{text}");
    } else if error.is_temporary() {
        log::info!("{text}");
        cx.explain_failure(text);
    } else {
        fail!(cx, NEXT_RUN, "{text}");
    }
    outcome
}

pub(crate) const NO_AGREED_TIME: &str = "it deletes nothing by age until a majority of the storage nodes is \
     up and its clock is confirmed";
