//! Which of the operator's limits on traffic apply to a connection. The connections keep to them:
//! see `wire::traffic`.

use mews_base::{
    id::NodeId,
    time::{Now, Timestamp},
};
use mews_wire::RateLimits;

use crate::{
    node::state::ClusterState,
    view::{DailyHours, Tuning},
};

/// The limits for what is sent to `peer`, or relayed if there is none.
pub(in crate::node) fn find_rate_limits(
    now: Now,
    peer: Option<NodeId>,
    cluster: &ClusterState,
) -> RateLimits {
    let find_zone = |node| cluster.layouts.saved().role(node).map(|role| role.zone.as_str());
    let zones = [find_zone(cluster.view.node), peer.and_then(find_zone)];
    choose_limits(&cluster.view.config.tuning, now.wall, zones)
}

fn choose_limits(tuning: &Tuning, now: Timestamp, [own, other]: [Option<&str>; 2]) -> RateLimits {
    let is_lifted = |hours: Option<DailyHours>| hours.is_some_and(|hours| hours.contains(now));
    // A node without a role may be anywhere.
    let is_same_zone = own.is_some() && own == other;
    RateLimits {
        total: tuning.traffic_rate.filter(|_| !is_same_zone && !is_lifted(tuning.traffic_hours)),
        background: tuning.background_rate.filter(|_| !is_lifted(tuning.background_hours)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_depend_on_their_hours_and_the_zone() {
        let tuning = Tuning {
            traffic_rate: Some(9),
            traffic_hours: DailyHours::parse("1-3"),
            background_rate: Some(5),
            background_hours: DailyHours::parse("4-7"),
            ..Tuning::default()
        };
        for (hour, zones, total, background) in [
            (0, [Some("a"), Some("b")], Some(9), Some(5)),
            (0, [Some("a"), Some("a")], None, Some(5)),
            (2, [Some("a"), Some("b")], None, Some(5)),
            (5, [None, None], Some(9), None),
        ] {
            let limits = choose_limits(&tuning, Timestamp(hour * 3_600_000), zones);
            assert_eq!(limits, RateLimits { total, background }, "{hour}, {zones:?}");
        }
    }
}
