//! The order in which one run of `mews fix` takes up the problems.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use mews_admin_api::api::{GetClusterStatusResponse, RemedyKind, RemedyResp};

use super::{is_change_under_way, list_open_causes};
use crate::admin::status::Cause;

/// The time for which an answered question may stay in the status. Then the run ends, and names it
/// as left.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_mins(5);

/// The time in which nodes notice the consequences of a step, and report them: some rounds of
/// gossip.
pub(super) const REPORT_TIME: Duration = Duration::from_secs(3);

/// The time after a step for which a daemon that does not answer may be restarting itself.
const RESTART_TIME: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(super) enum Turn<'a> {
    /// Explain it, and ask its question if it has one.
    Present(Cause<'a>),
    Wait(Cause<'a>),
    /// No problem is known, but a step of this run may yet lead to one.
    Settle,
    End,
}

/// The remedies that this run has presented, by their problems.
#[derive(Default)]
pub(super) struct Agenda(BTreeMap<String, Presented>);

struct Presented {
    remedy: RemedyResp,
    applied_at: Option<Instant>,
}

impl Agenda {
    /// All questions come before any waiting.
    pub fn choose_turn<'a>(&self, status: &'a GetClusterStatusResponse, now: Instant) -> Turn<'a> {
        if let Some(cause) = list_open_causes(status).find(|it| self.find(it.remedy).is_none()) {
            return Turn::Present(cause);
        }
        let is_ending = |cause: &Cause<'_>| {
            let applied_at = self.find(cause.remedy).and_then(|it| it.applied_at);
            cause.remedy.kind == RemedyKind::Wait
                || applied_at.is_some_and(|at| now < at + SETTLE_TIMEOUT)
        };
        if let Some(cause) = list_open_causes(status).find(is_ending) {
            return Turn::Wait(cause);
        }
        let last_step = self.0.values().filter_map(|it| it.applied_at).max();
        let is_settling =
            last_step.is_some_and(|at| now < at + REPORT_TIME || is_change_under_way(status));
        if is_settling && list_open_causes(status).next().is_none() {
            Turn::Settle
        } else {
            Turn::End
        }
    }

    pub fn may_cause_restart(&self, now: Instant) -> bool {
        self.0.values().filter_map(|it| it.applied_at).any(|at| now < at + RESTART_TIME)
    }

    /// `applied_at` is set if the daemon has acted on an answer.
    pub fn record(&mut self, remedy: &RemedyResp, applied_at: Option<Instant>) {
        self.0.insert(remedy.problem.clone(), Presented { remedy: remedy.clone(), applied_at });
    }

    /// Texts contain times and counts, so only another kind or other choices make a remedy new.
    fn find(&self, remedy: &RemedyResp) -> Option<&Presented> {
        self.0.get(&remedy.problem).filter(|Presented { remedy: earlier, .. }| {
            let ids = remedy.choices.iter().map(|it| &it.id);
            earlier.kind == remedy.kind && earlier.choices.iter().map(|it| &it.id).eq(ids)
        })
    }
}
