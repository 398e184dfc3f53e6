//! Decisions about many objects in one request.

use std::time::Duration;

use mews_cluster::task::{Cx, Reason};
use mews_domain::policy::STEPS_MAX;

use super::AccessCheck;
use crate::call::S3Call;

/// All objects together may take as many steps of policy evaluation as this many single requests.
const POLICY_BUDGET_FACTOR: usize = 32;

/// The task yields its thread after this many steps of policy evaluation.
const STEPS_PER_YIELD: usize = 2 * STEPS_MAX;

/// Calls `check` for each object, with an equal share of the request's steps.
pub(crate) async fn check_each<T, R>(
    cx: &Cx,
    call: &S3Call,
    objects: &[T],
    check: impl Fn(&AccessCheck<'_>, &T) -> R,
) -> Vec<R> {
    let max_steps = STEPS_MAX.min(STEPS_MAX * POLICY_BUDGET_FACTOR / objects.len().max(1));
    let access = AccessCheck { max_steps, ..call.access(cx) };
    let has_policy = call.bucket().row.policy.value.is_some();
    let mut results = Vec::with_capacity(objects.len());
    for chunk in objects.chunks(STEPS_PER_YIELD / max_steps) {
        if has_policy && !results.is_empty() {
            // A task can only yield its thread by sleeping.
            cx.sleep(Duration::from_nanos(1), Reason("checking many keys")).await;
        }
        results.extend(chunk.iter().map(|object| check(&access, object)));
    }
    results
}
