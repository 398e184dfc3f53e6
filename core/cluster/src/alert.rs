//! Alerts as the node and the host see them. The module `alert` of `mews-admin` decides what is sent.

use std::{collections::BTreeMap, fmt, time::Duration};

use mews_base::time::Instant;
use mews_store::table::access::SettingRow;

use crate::problem::ProblemKey;

/// A message, ready for the host.
#[derive(Clone, PartialEq, Eq)]
pub enum Delivery {
    /// A POST, or without a body a GET. The host follows no redirect.
    Http { url: String, headers: Vec<(&'static str, String)>, body: Option<String> },
    /// A program and its arguments, only ever from the node's configuration. Its success counts as the status 200.
    Command { words: Vec<String>, title: String, text: String },
}

/// Addresses and arguments contain secrets.
impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Delivery")
    }
}

/// The state of the job between its runs. It is in memory, because alerts are needed most when disks fail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlertMemory {
    /// The last copy of the row of targets that could be read.
    pub targets: SettingRow,
    pub sightings: Sightings,
    /// By the IDs of the targets.
    pub channels: BTreeMap<String, Channel>,
}

/// The problems that this node has seen lately.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sightings {
    pub checked_at: Option<Instant>,
    /// How long the node has looked for problems.
    pub watched: Duration,
    pub problems: BTreeMap<ProblemKey, Sighting>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sighting {
    /// The sum of the times in which the problem was present.
    pub present: Duration,
    /// The time since it was last present.
    pub absent: Duration,
}

/// The state of the deliveries to one target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Channel {
    /// The newest known row of the problems that the target has received.
    pub sent: SettingRow,
    pub quiet_until: Instant,
    /// The number of consecutive failures, and the last error.
    pub failure: Option<(u32, String)>,
}
