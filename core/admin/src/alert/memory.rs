//! The state of the alert job, which the node keeps between its runs.

use std::{collections::BTreeMap, time::Duration};

use mews_base::time::Instant;
use mews_cluster::problem::ProblemKey;
use mews_store::table::access::SettingRow;

use super::acceptances::MissedProblems;

/// It is in memory, because alerts are needed most when disks fail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AlertMemory {
    /// The last copy of the row of targets that could be read.
    pub targets: SettingRow,
    pub sightings: Sightings,
    /// By the IDs of the targets.
    pub channels: BTreeMap<String, Channel>,
    pub missed: MissedProblems,
    /// The earliest time for the next review of the acceptances.
    pub review_at: Instant,
}

/// The problems that this node has seen lately.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sightings {
    pub checked_at: Option<Instant>,
    /// How long the node has looked for problems.
    pub watched: Duration,
    pub problems: BTreeMap<ProblemKey, Sighting>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sighting {
    /// The sum of the times in which the problem was present.
    pub present: Duration,
    /// The time since it was last present.
    pub absent: Duration,
}

/// The state of the deliveries to one target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Channel {
    /// The newest known row of the problems that the target has received.
    pub sent: SettingRow,
    pub quiet_until: Instant,
    /// The number of consecutive failures, and the last error.
    pub failure: Option<(u32, String)>,
}
