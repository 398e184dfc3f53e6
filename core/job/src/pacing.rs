//! How jobs divide their work: pages, time slices, rests and turns.

use std::time::Duration;

use mews_base::{
    backoff::Backoff,
    id::NodeId,
    time::{Instant, Timestamp},
};
use mews_cluster::{
    flow::Window,
    node::{
        control,
        pace::{RestAdvice, RestQuery, WorkKind},
    },
    task::{Cx, Reason},
    view::{OwnTime, Pace},
};
use mews_domain::pager::Pager;

/// Rests after a page, unless it was the last.
pub(crate) async fn rest_after_page(pager: &Pager<'_>, work: WorkKind) {
    if pager.has_more() {
        yield_to_requests(pager.cx, work, pager.began, 1).await;
    }
}

/// The time for the reads that precede the first step of a run.
const PREPARATION_TIME: Duration = Duration::from_millis(500);

/// The time slice of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeSlice {
    pub end: Instant,
    pub pace: Pace,
}

impl TimeSlice {
    /// For a job that takes at least one step in each run.
    pub(crate) fn begin(cx: &Cx) -> Self {
        Self::with_length(cx, cx.view().config.slice_length)
    }

    /// For a job that checks the slice before its first step, and so would never advance in the
    /// simulator's shortest slices.
    pub(crate) fn begin_with_preparation(cx: &Cx) -> Self {
        Self::with_length(cx, cx.view().config.slice_length.max(PREPARATION_TIME))
    }

    fn with_length(cx: &Cx, length: Duration) -> Self {
        Self { end: cx.now().mono.after(length), pace: cx.view().config.tuning.pace }
    }

    pub(crate) fn is_over(self, cx: &Cx) -> bool {
        cx.now().mono >= self.end
    }

    /// The number of blocks in flight. Each is in memory as a whole: 16 MiB at most with blocks of
    /// 1 MiB.
    pub(crate) fn blocks_in_flight(self) -> usize {
        match self.pace {
            Pace::Idle => 1,
            Pace::Normal => 4,
            Pace::Fast => 16,
        }
    }
}

/// Rests after the step that began at `began`, for as long as [`mews_cluster::node::pace`] says. At
/// the normal pace, that is `times` the duration of the step beside clients, and otherwise nothing.
pub(crate) async fn yield_to_requests(cx: &Cx, work: WorkKind, began: Instant, times: u32) {
    let taken = cx.now().mono.since(began).saturating_mul(times);
    let mut rested = Duration::ZERO;
    loop {
        let ask = RestQuery { work, took: taken, rested };
        let RestAdvice { rest, ask_again } = cx.ask(control::Rest(ask)).await;
        if !rest.is_zero() {
            cx.sleep(rest, Reason("yielding to requests")).await;
        }
        rested += rest;
        if !ask_again {
            return;
        }
    }
}

/// The results of futures in their order, of which `max` run at a time. Ends with the first error.
pub(crate) async fn run_concurrently<T, E, F>(max: usize, futures: Vec<F>) -> Result<Vec<T>, E>
where
    F: Future<Output = Result<T, E>>,
{
    let mut window = Window::new(max);
    let mut results = Vec::new();
    for future in futures {
        if window.is_full() {
            results.extend(window.next().await.transpose()?);
        }
        window.push(future);
    }
    while let Some(result) = window.next().await {
        results.push(result?);
    }
    Ok(results)
}

/// The nodes in the order in which they take a task. Each `turn` begins with another node.
pub(crate) fn order_for_turn(mut nodes: Vec<NodeId>, turn: u128) -> Vec<NodeId> {
    nodes.sort_unstable();
    let first = turn % nodes.len().max(1) as u128;
    nodes.rotate_left(usize::try_from(first).expect("less than their number"));
    nodes
}

/// The next delay of something that has been waiting since `since`: half of the time until now. So
/// it continues soon after a short outage, and a long outage costs few retries.
pub(crate) fn backoff_since(now: OwnTime, since: Timestamp, backoff: Backoff) -> Duration {
    let now = now.date();
    if since.is_ahead_of(now) {
        return backoff.max;
    }
    backoff.delay_after_waiting(Duration::from_millis(now.0.saturating_sub(since.0)))
}
