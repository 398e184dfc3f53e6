//! Planned absences: the time that each node may be away, and the problems that cause no alert
//! meanwhile.

use std::{collections::BTreeMap, time::Duration};

use mews_admin_api::api;
use mews_base::{id::NodeId, span};
use mews_cluster::{
    node::status::Status,
    problem::{AlertDelay, Problem, Severity, code, format_id},
    task::Cx,
};
use mews_domain::{self as domain, setting::ClusterSetting};
use mews_store::table::{access::SettingRow, names::SettingPrefix};

use crate::{accepted::read_for_status, cluster, error::AdminError};

/// Seconds, by the IDs of nodes.
const AWAY_TIMES: ClusterSetting<BTreeMap<String, u64>> =
    ClusterSetting::new(SettingPrefix::Absences, "times that nodes may be away");

const DAY_SECONDS: u64 = 24 * 3600;

/// A node that has died must not stay unreported for ever.
const AWAY_SECONDS_MAX: u64 = 366 * DAY_SECONDS;

pub(super) async fn add_away_times(cx: &Cx, status: &mut Status) {
    for (node, seconds) in read_for_status(cx, &AWAY_TIMES).await {
        let time = Duration::from_secs(seconds);
        status.away_times.extend(NodeId::from_hex(&node).map(|node| (node, time)));
    }
}

/// How long a node has been down. If the queried node has missed the beginning, it counts from its
/// first sight of the absence.
fn measure_absence(status: &Status, node: NodeId) -> Duration {
    let first_seen = || {
        let keys = status.first_seen.iter().filter(|((_, on, _), _)| *on == Some(node));
        keys.map(|(_, at)| *at).min()
    };
    let known = status.find_node(node).and_then(|it| it.last_seen.or(it.absent_since));
    let since = known.or_else(first_seen);
    Duration::from_millis(since.map_or(0, |at| status.now.wall.0.saturating_sub(at.0)))
}

/// The time that a node may still stay away; `None` unless it is away on purpose.
pub(super) fn find_time_left(status: &Status, node: NodeId) -> Option<Duration> {
    let allowed = *status.away_times.get(&node)?;
    let has_fault = status
        .find_node(node)
        .is_some_and(|it| status.is_kept_apart(it) || it.find_faulty_metadata_disk().is_some());
    let is_member = status.lineage.members().contains(&node);
    if status.is_up(node) || status.is_locked_out(node) || has_fault || !is_member {
        return None;
    }
    allowed.checked_sub(measure_absence(status, node))
}

/// The nodes that are away on purpose.
pub(super) fn list_away_nodes(status: &Status) -> Vec<NodeId> {
    let nodes = status.away_times.keys().copied();
    nodes.filter(|node| find_time_left(status, *node).is_some()).collect()
}

/// Whether a problem is the absence of one of the nodes `away`, or only waits for its end.
pub(super) fn is_excused(problem: &Problem, away: &[NodeId]) -> bool {
    if away.is_empty() {
        return false;
    }
    let is_lag = problem.kind().is_some_and(|code| code.alert_delay == AlertDelay::LargeLag);
    let waiting = [
        code::JOB_STALLED,
        code::KEPT_DATA,
        code::BLOCKED_LAYOUT,
        code::NODE_DRAINING,
        code::PENDING_SEARCH,
    ];
    // The last report of an absent node grows stale: its certificate, for example, seems to expire.
    let is_of_absent_node = problem.node.is_some_and(|node| away.contains(&node))
        && (problem.is(code::NODE_DOWN) || problem.severity == Severity::Warning);
    is_of_absent_node || is_lag || problem.is_any(&waiting)
}

/// The time for an operator who names none: whole days, of which at least half a day is left.
pub(super) fn propose_time(status: &Status, node: NodeId) -> Duration {
    let seconds = measure_absence(status, node).as_secs().saturating_add(DAY_SECONDS / 2);
    let proposed = Duration::from_secs(seconds.next_multiple_of(DAY_SECONDS).min(AWAY_SECONDS_MAX));
    status.away_times.get(&node).map_or(proposed, |present| proposed.max(*present))
}

/// The effects of a setting, with the IDs of nodes.
pub(super) fn describe_setting(status: &Status, node: NodeId, time: Duration) -> Vec<String> {
    let name = format_id(node);
    if time.is_zero() {
        return vec![format!("From now on, every absence of {name} triggers an alert.")];
    }
    let mut lines = vec![format!(
        "{name} may be away for {} at a time without an alert. The status still shows its absence. \
         Change this with `mews node set {name} --away TIME`, or turn it off with a time of 0.",
        span::format_duration(time)
    )];
    if !status.is_up(node) && measure_absence(status, node) > time {
        lines.push(
            "It has already been away for longer than that, so the alerts continue.".to_owned(),
        );
    }
    if let Some(outage) = status.assess_without(&[node]).find_outage() {
        lines.push(format!(
            "While it is off, {outage}. Losing access to objects still triggers an alert."
        ));
    }
    lines
}

pub(super) async fn store_time(cx: &Cx, node: NodeId, time: Duration) -> Result<(), AdminError> {
    let members = cx.view().ring.members();
    let is_member = |id: &str| NodeId::from_hex(id).is_some_and(|id| members.contains(&id));
    let now = cx.now().wall;
    let change = |row: &mut SettingRow| -> Result<(), AdminError> {
        let mut times = AWAY_TIMES.parse(row)?.unwrap_or_default();
        times.insert(node.to_string(), time.as_secs());
        times.retain(|id, seconds| *seconds > 0 && is_member(id));
        AWAY_TIMES.set(row, Some(&times), now);
        Ok(())
    };
    let edited = AWAY_TIMES.edit(cx, "", change).await?;
    let contended = || domain::Error::Contended("times that nodes may be away".to_owned()).into();
    edited.map(drop).ok_or_else(contended)
}

/// `SetNodeAbsence`.
pub(super) async fn set_node_absence(
    cx: &Cx,
    request: api::SetNodeAbsenceRequest,
) -> Result<api::SetNodeAbsenceResponse, AdminError> {
    let node = cluster::parse_node_id(&request.node)?;
    if request.may_be_away_secs > AWAY_SECONDS_MAX {
        return Err(AdminError::invalid("a node may be away for at most 366 days"));
    }
    if !cx.view().ring.members().contains(&node) {
        return Err(AdminError::invalid("this node is not in use; see `mews node list`"));
    }
    let time = Duration::from_secs(request.may_be_away_secs);
    store_time(cx, node, time).await?;
    let status = cluster::read_status(cx).await;
    let names = mews_admin_api::node_names::NodeNames::from_status(&status);
    let lines = describe_setting(&status, node, time);
    let message = lines.iter().map(|line| names.replace_ids(line)).collect();
    Ok(api::SetNodeAbsenceResponse { message })
}
