//! Reports access keys and admin tokens that expire soon, and bucket policies that do not work.

use std::time::Duration;

use mews_base::{id::Position, time::Instant};
use mews_cluster::{effect::PeerError, node::control, task::Cx};
use mews_domain::{expiry, policy::denials};
use mews_store::{Stored, Table, digest::fingerprint_key};

use crate::rows::get_value;

/// A check reads all buckets, keys and tokens, which is too costly for each run of the job.
const CHECK_INTERVAL: Duration = Duration::from_mins(55);

/// Policies are checked again sooner after a change, because only this node can report that it
/// lacks `trusted_proxies` for one of them. The pause bounds the work while a script edits buckets.
const RECHECK_PAUSE: Duration = Duration::from_secs(30);

/// The check of policies is outdated once these change.
#[derive(Clone, Debug, Default, PartialEq)]
struct PolicyInputs {
    buckets_fingerprint: Option<Stored>,
    has_trusted_proxies: bool,
}

#[derive(Clone, Debug, Default)]
struct CheckState {
    next_check: Instant,
    next_comparison: Instant,
    checked: PolicyInputs,
}

/// The first check waits for the first sync, because an outdated row would cause a false warning
/// until the next check.
pub(super) async fn check_if_due(cx: &Cx) -> Result<(), PeerError> {
    let mut state = cx.ask(control::Recall::<CheckState>::default()).await;
    let now = cx.now().mono;
    if now < state.next_comparison || !cx.ask(control::HasCurrentRows).await {
        return Ok(());
    }
    let inputs = PolicyInputs {
        buckets_fingerprint: read_buckets_fingerprint(cx).await?,
        has_trusted_proxies: cx.view().config.trusted_proxies.is_some(),
    };
    let is_due = now >= state.next_check;
    if is_due || inputs != state.checked {
        denials::report_policy_problems(cx).await;
    }
    if is_due {
        expiry::report_expiries(cx).await;
        state.next_check = now.after(CHECK_INTERVAL);
    }
    let state = CheckState { next_comparison: now.after(RECHECK_PAUSE), checked: inputs, ..state };
    cx.ask(control::Remember(state)).await;
    Ok(())
}

async fn read_buckets_fingerprint(cx: &Cx) -> Result<Option<Stored>, PeerError> {
    get_value(cx, Table::Fingerprint, &fingerprint_key(Table::Bucket, Position(0))).await
}
