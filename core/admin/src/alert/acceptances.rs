//! Ends the acceptance of a problem that has been gone for a week, so that its return causes an
//! alert.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mews_base::time::Timestamp;
use mews_cluster::{
    effect::PeerError,
    problem::{code, format_id},
    task::Cx,
};
use mews_domain::{bucket::find::RowSource, setting::ClusterSetting};
use mews_store::table::{access::SettingRow, names::SettingPrefix};

use super::plan::Survey;
use crate::accepted::PROBLEMS;

/// By the names of the problems.
type Dates = BTreeMap<String, Timestamp>;

/// A row of its own, because the stored form of [`PROBLEMS`] has no place for dates.
const LAST_SEEN: ClusterSetting<Dates> =
    ClusterSetting::new(SettingPrefix::SeenProblems, "dates of accepted problems");

/// A lasting problem causes one write in this time.
const RENEWAL_INTERVAL: Duration = Duration::from_hours(24);

/// A week, and the day by which a date may lag. With less, a cache that fills each weekend would
/// warn each time.
const LIFETIME: Duration = RENEWAL_INTERVAL.saturating_mul(8);

/// The accepted problems that two successive looks have missed. One look is not enough: a node that
/// has just started may not have found its problems yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MissedProblems {
    once: BTreeSet<String>,
    twice: BTreeSet<String>,
}

impl MissedProblems {
    pub fn update(&mut self, survey: &Survey, accepted: &[(String, String)]) {
        let missed = accepted.iter().filter(|(name, extent)| {
            find_extent(survey, name) != Some(extent) && !is_out_of_sight(survey, name)
        });
        let missed: BTreeSet<String> = missed.map(|(name, _)| name.clone()).collect();
        self.twice = &missed & &self.once;
        self.once = missed;
    }
}

/// The present extent of an accepted problem, which may be less than the accepted one.
fn find_extent<'a>(survey: &'a Survey, name: &str) -> Option<&'a String> {
    survey.accepted.iter().find(|problem| problem.name() == name)?.extent.as_ref()
}

/// A node that is down reports no problems, and the relays are not judged without that node.
fn is_out_of_sight(survey: &Survey, name: &str) -> bool {
    let mut down = survey.status.list_down_members().into_iter();
    down.any(|node| name == code::ONLY_RELAY.name || name.contains(&format_id(node)))
}

/// The next dates. An acceptance without one has expired.
fn plan_dates(
    survey: &Survey,
    accepted: &[(String, String)],
    missed: &MissedProblems,
    before: &Dates,
) -> Dates {
    let mut dates = Dates::new();
    for (name, extent) in accepted {
        let seen = before.get(name).copied().unwrap_or(survey.time);
        // Either clock may have been wrong.
        let age = Duration::from_millis(survey.time.0.abs_diff(seen.0));
        if age >= RENEWAL_INTERVAL && find_extent(survey, name) == Some(extent) {
            dates.insert(name.clone(), survey.time);
        } else if age < LIFETIME || !missed.twice.contains(name) {
            dates.insert(name.clone(), seen);
        }
    }
    dates
}

/// Renews or ends each of the acceptances `accepted`. Asks no other node unless a change is due.
pub(crate) async fn review_acceptances(
    cx: &Cx,
    survey: &Survey,
    accepted: &[(String, String)],
    missed: &MissedProblems,
) -> Result<(), PeerError> {
    let local = LAST_SEEN.get(cx, RowSource::Local, "").await?.unwrap_or_default();
    if plan_dates(survey, accepted, missed, &local) == local {
        return Ok(());
    }
    // This node may have missed renewals.
    let before = LAST_SEEN.get(cx, RowSource::Quorum, "").await?.unwrap_or_default();
    let dates = plan_dates(survey, accepted, missed, &before);
    for expired in accepted.iter().filter(|(name, _)| !dates.contains_key(name)) {
        end_acceptance(cx, survey, expired).await?;
    }
    let change = |row: &mut SettingRow| -> Result<(), PeerError> {
        if LAST_SEEN.parse(row)?.as_ref() != Some(&dates) {
            LAST_SEEN.set(row, Some(&dates), survey.time);
        }
        Ok(())
    };
    LAST_SEEN.edit(cx, "", change).await?.map(drop).ok_or(PeerError::Busy)
}

/// A lesser extent that is still present stays accepted, such as 85 % of a disk that was at 95 %.
async fn end_acceptance(
    cx: &Cx,
    survey: &Survey,
    expired: &(String, String),
) -> Result<(), PeerError> {
    let (name, _) = expired;
    let change = |row: &mut SettingRow| -> Result<(), PeerError> {
        let mut accepted = PROBLEMS.parse(row)?.unwrap_or_default();
        if accepted.contains(expired) {
            accepted.retain(|entry| entry != expired);
            accepted.extend(find_extent(survey, name).map(|less| (name.clone(), less.clone())));
            PROBLEMS.set(row, Some(&accepted), survey.time);
        }
        Ok(())
    };
    PROBLEMS.edit(cx, "", change).await?.map(drop).ok_or(PeerError::Busy)
}
