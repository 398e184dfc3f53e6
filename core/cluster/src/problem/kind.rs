//! The columns of the table in [`code`](super::code): all that Mews knows about a kind of problem.

use serde::{Deserialize, Serialize};

/// A kind of problem: a row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code {
    /// Stable, because alerts and scripts match it.
    pub name: &'static str,
    pub severity: Severity,
    pub alert_delay: AlertDelay,
    pub cause: Cause,
    pub data: DataState,
    /// A sentence for the manual.
    pub meaning: &'static str,
    /// Replaces a finding that has terms of the architecture, in the short status.
    pub summary: Option<&'static str>,
    pub way: Way,
}

mews_base::named_enum! {
    /// The effect of a problem on the health of the cluster.
    /// The names appear in the Admin API and in metrics.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub enum Severity {
        /// The cluster stays healthy.
        #[serde(rename = "w")]
        Warning = "warning",
        /// The cluster is degraded.
        #[serde(rename = "e")]
        Error = "error",
        /// Data is lost, or cannot be read or written. The cluster is degraded or unavailable.
        #[serde(rename = "c")]
        Critical = "critical",
    }
}

/// How long a problem must last before it causes an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlertDelay {
    /// Three minutes, which is longer than a reboot.
    Soon,
    /// A quarter of an hour, because the problem often ends by itself.
    Later,
    /// Six hours, for work that takes its time.
    Hours,
    /// Six hours, and only while much data lacks a copy.
    LargeLag,
    /// The operator has chosen this setting. It does not fail `mews health --strict` either.
    Never,
}

/// The other problems that may explain a problem. The status then shows only their remedies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// None, apart from the absence of its own node.
    Own,
    /// None. Somebody else's service fails, and the stored objects are as safe as ever. Such a
    /// problem belongs to no node, however many report it.
    External,
    /// None. Running nodes exchange no data, which explains why they seem to be absent.
    Separation,
    /// The absence of any node, because its remedy needs all nodes. It still causes an alert of its
    /// own.
    Absence,
    /// The outage of any node or disk. Then it causes no alert of its own.
    Outage,
    /// The outage of a disk of the same node. Then it causes no alert of its own.
    OwnDisk,
    /// As `OwnDisk`, and as `Absence`.
    OwnDiskOrAbsence,
}

/// What a problem says about the stored objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataState {
    Sound,
    /// The store may have lost objects, or have a wrong clock. Backups expire nothing meanwhile.
    InDoubt,
    /// The node cannot read some objects. Backups expire nothing either.
    Unreadable,
}

/// The remedy of a problem, with its next step in whole sentences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// The problem ends by itself. The step says what the operator should do meanwhile.
    Wait(&'static str),
    /// The operator acts outside Mews.
    Outside(&'static str),
    /// The same, by a step that stops the node. The status offers it only if no other node is
    /// needed first.
    Restart(&'static str),
    /// Only the node itself knows the step, and gives it with
    /// [`Problem::with_step`](super::Problem::with_step). This text describes all its steps for the
    /// manual.
    ByFinder(&'static str),
    /// `mews fix` asks a question. The state of the cluster may call for another step.
    Ask(Question, &'static str),
}

impl Way {
    pub fn step(self) -> &'static str {
        match self {
            Self::Wait(step)
            | Self::Outside(step)
            | Self::Restart(step)
            | Self::ByFinder(step)
            | Self::Ask(_, step) => step,
        }
    }
}

/// The questions of `mews fix`. `remedy::question` of `mews-admin` has their texts and answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// About a node that the problem waits for, if one is down.
    MachineOrWait,
    Copies,
    Zones,
    /// Whether the operator accepts the problem. Its finder must call
    /// [`Problem::acceptable`](super::Problem::acceptable).
    Weakness,
    Returned,
    FirstNodes,
    Staged,
    /// In place of `Staged`, if the change would spread the only copy over more disks.
    Spread,
    Conflict,
    Fork,
    RivalBan,
    Held,
    Kept,
    Remains,
    Loss,
    LostObjects,
    Disk,
    DiskErrors,
    Clock,
    Options,
    Backup,
    Deletion,
    Restore,
}
