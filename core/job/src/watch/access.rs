//! Reports access keys and admin tokens that expire soon, and bucket policies that do not work.

use std::time::Duration;

use mews_base::time::Instant;
use mews_cluster::{node::control, task::Cx};
use mews_domain::{expiry, policy::denials};

/// A check reads all buckets, keys and tokens, which is too costly for each run of the job.
const CHECK_INTERVAL: Duration = Duration::from_mins(55);

#[derive(Clone, Debug, Default)]
struct NextCheck(Instant);

/// The first check waits for the first sync, because an outdated row would cause a false warning
/// until the next check.
pub(super) async fn check_if_due(cx: &Cx) {
    let NextCheck(due) = cx.ask(control::Recall::<NextCheck>::default()).await;
    if cx.now().mono < due || !cx.ask(control::HasCurrentRows).await {
        return;
    }
    denials::report_policy_problems(cx).await;
    expiry::report_expiries(cx).await;
    cx.ask(control::Remember(NextCheck(cx.now().mono.after(CHECK_INTERVAL)))).await;
}
