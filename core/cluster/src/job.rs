//! Background jobs as the node sees them: their kinds, and the results of their runs.

mod traits;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

pub(crate) use traits::{JobTiming, Slot};
pub use traits::{JobTraits, SavedPosition};

mews_base::named_enum! {
    /// In order of precedence among jobs that are due at the same time.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Job {
        /// Due items of `Table::Queue`.
        Queue = "queue",
        /// Anti-entropy: fetches the rows that other replicas have and this one lacks.
        Sync = "sync",
        /// Collects the data of interrupted writes.
        Intents = "intents",
        /// Open uploads of deleted buckets, and abandoned ones.
        Uploads = "uploads",
        /// Objects and versions that lifecycle rules remove.
        Lifecycle = "lifecycle",
        /// Orphaned block files: no row counts them.
        Orphans = "orphans",
        /// Reads all blocks back regularly, to find damaged ones in time.
        Scrub = "scrub",
        /// Missing and damaged blocks: the rows of `Table::Fetch`.
        Fetch = "fetch",
        /// Hands over rows and blocks of partitions that other nodes hold now.
        Offload = "offload",
        /// Repairs, started by an operator or automatically.
        Repair = "repair",
        /// Automatic snapshots of the metadata.
        Snapshot = "snapshot",
        /// TLS certificates by ACME.
        Certificates = "certificates",
        /// Delivers events to webhooks.
        Events = "events",
        /// Moves large buckets to more index shards.
        Reshard = "reshard",
        /// Reports known loss, a jump of the clock, unreadable snapshots, expiring keys, and the
        /// encryption keys in use.
        Watch = "watch",
        /// Keeps old data while the site lags behind another zone, and restores it after the loss
        /// of that zone.
        Keep = "keep",
        /// Sends alerts and heartbeats.
        Alerts = "alerts",
        /// Compares keys, tokens and buckets with a quorum, after this node may have missed a
        /// revocation. Only [`JobOutcome::Done`] means that it has.
        Access = "access",
        /// Measures the quotas that are in use, and records those that are nearly or wholly used
        /// up.
        Quotas = "quotas",
        /// Switches the trash on and off, and removes its expired and surplus rows.
        Trash = "trash",
    }
}

/// The result of a job's run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobOutcome {
    Done,
    /// Work remains after an error. Retry later.
    Failed,
    /// Work remains that needs a node that is down. Retry later. It is no failure: the status names
    /// that node.
    Waiting,
    /// Work remains. Continue at once, with the newest view.
    Paused,
    /// The job is blocked for this reason, which the status shows. Retry soon.
    Stalled(&'static str),
    /// [`Job::Sync`] only: this node's database has all rows that the node is to have under this
    /// layout version. Its [`SYNCED_LAYOUT_KEY`](mews_store::SYNCED_LAYOUT_KEY) row records that.
    /// The layout's tracker counts this only if every node had acknowledged the version before the
    /// run began. Otherwise, a writer that did not know the version may have bypassed this node.
    Synced {
        version: u64,
    },
    /// [`Job::Sync`] only: like [`JobOutcome::Synced`], confirmed by enough other nodes. But the
    /// comparison with a reachable node did not finish, and that node may have rows that this one
    /// lacks. Retry later.
    SyncedByQuorum {
        version: u64,
    },
}

impl JobOutcome {
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::SyncedByQuorum { .. })
    }

    /// Done if both are.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match self {
            Self::Done | Self::Synced { .. } => other,
            Self::Waiting | Self::Stalled(_) if other == Self::Failed => other,
            Self::Failed
            | Self::Waiting
            | Self::Paused
            | Self::Stalled(_)
            | Self::SyncedByQuorum { .. } => self,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobResult {
    pub outcome: JobOutcome,
    /// Why the run has failed, if it has.
    pub error: Option<String>,
    /// The first failure that the run has left behind, whatever its outcome is.
    pub left: Option<LeftFailure>,
    /// [`Job::Fetch`], and [`Job::Repair`], which queues blocks for it: the blocks that this node
    /// lacks after the run, also after a failed one.
    pub missing: Option<FetchProgress>,
    /// [`Job::Offload`] only.
    pub offloaded: Option<OffloadProgress>,
}

impl JobResult {
    /// The result of a job that reports no progress, and leaves no failure behind.
    pub fn new(outcome: JobOutcome, error: Option<String>) -> Self {
        Self { outcome, error, left: None, missing: None, offloaded: None }
    }
}

/// A failure of one item, which a job has postponed in order to go on with the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftFailure {
    pub text: String,
    /// The time until the job tries again. Zero stands for its next run.
    pub retry_in: Duration,
}

/// The layout versions up to which a node has offloaded the partitions that it no longer holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OffloadProgress {
    /// It holds no partition, and the present holders have all its rows.
    pub handed_over: u64,
    /// It has removed all rows, and no other version was in force.
    pub completed: u64,
}

/// Progress in fetching the blocks that this node lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FetchProgress {
    /// Blocks in the queue. A block whose fetch has failed before also counts as an error during
    /// its retry.
    pub queued: u64,
    /// Blocks that could not be fetched and are retried later.
    pub errors: u64,
    /// Blocks checked since the queue was last empty.
    pub checked: u64,
    /// Checked blocks that were fetched.
    pub fetched: u64,
    /// Plain bytes of the fetched blocks.
    pub bytes: u64,
    /// Estimate of the bytes still to fetch, from the blocks checked so far. Without any, it
    /// assumes blocks of full size.
    pub bytes_left: u64,
    /// Estimate of the time left at the current rate; `None` while there is none.
    pub time_left: Option<Duration>,
    /// Damaged rows on this node that no other node could replace.
    pub damaged_rows: u64,
    /// Whether this node has yet to hand over references that it has withheld. Their holders cannot
    /// count those blocks as missing.
    pub owes_references: bool,
    /// Until it has passed, more blocks may be missing.
    pub check: BlockCheck,
}

/// The state of the check that the referenced blocks have files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BlockCheck {
    #[default]
    Passed,
    /// It has not begun.
    Due,
    /// All blocks are being checked.
    Full { percent: u16 },
}

/// Receives the result of a job's run when its task is done.
pub type ResultSlot = Arc<OnceLock<JobResult>>;
