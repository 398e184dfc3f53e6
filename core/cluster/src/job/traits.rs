//! The one description of each job. Code that treats jobs differently reads a field here, instead
//! of keeping a list of its own.

use std::{ops::Range, time::Duration};

use log::Level;
use mews_store::table::names::{MetaKey, MetaPrefix};

use super::Job;
use crate::view::Config;

#[derive(Clone, Copy, Debug)]
pub struct JobTraits {
    pub(crate) timing: JobTiming,
    /// Adapts the delay and the interval to the configuration. Returns `None` if the configuration
    /// does not need the job.
    pub(crate) adapt_wait: fn(Duration, &Config) -> Option<Duration>,
    pub(crate) slot: Slot,
    /// The job waits for the first sync after a start, and stops while the node recovers lost rows.
    /// Such a job deletes by this node's copy of replicated rows, which may be outdated at these
    /// times.
    pub awaits_first_sync: bool,
    /// The job stalls during a doubt, such as held or damaged rows. The status then shows the doubt
    /// as the cause.
    pub waits_for_doubts: bool,
    pub position: SavedPosition,
    /// The rests of the job depend on the latency of requests.
    pub is_paced: bool,
    /// The job fetches or queues blocks, so each run ends with a count of the missing ones.
    pub counts_missing_blocks: bool,
    /// `Trace` for a job that would otherwise log a line every few seconds.
    pub(crate) start_log_level: Level,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct JobTiming {
    /// From the process's start to the first run.
    pub delay: Duration,
    /// From the end of a run to the next.
    pub interval: Duration,
    /// The first wait after a failed run. It doubles with each further failure.
    pub retry: Duration,
    /// The longest wait after a failed run.
    pub retry_max: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slot {
    /// The job runs beside all others.
    Own,
    /// The job reads the whole disk, so two such jobs would only slow each other down. They take
    /// turns, one time slice each.
    Shared,
}

/// Where a job saves the position at which its next time slice continues. A run that pauses at the
/// position at which it began has stalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SavedPosition {
    /// The job saves no position, or it may pause at the same one for a good reason, such as a long
    /// queue or a command.
    Unchecked,
    /// In the local rows with this prefix.
    Rows(&'static [u8]),
    /// In the row of a pass over rows, which has the name of the job.
    RowPass,
    /// In two rows: that of the pending unlinks, and that of the search for orphans.
    OrphanSearch,
}

impl SavedPosition {
    /// Whether only the last slice of a pass has its outcome. The other slices end no problem, and
    /// reset no backoff.
    pub(crate) fn is_judged_by_pass(self) -> bool {
        match self {
            Self::RowPass | Self::OrphanSearch => true,
            Self::Unchecked | Self::Rows(_) => false,
        }
    }
}

impl Job {
    pub fn traits(self) -> JobTraits {
        match self {
            Self::Queue => JobTraits {
                // Deleted data should be gone soon. An empty run costs microseconds.
                timing: build_timing(Duration::ZERO, SECOND, SECOND..MINUTE),
                adapt_wait: keep_wait,
                // Deletes wait for it.
                slot: Slot::Own,
                awaits_first_sync: true,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: true,
                counts_missing_blocks: false,
                start_log_level: Level::Trace,
            },
            Self::Sync => JobTraits {
                // Equal replicas cost a fingerprint for each partition. The first run is soon after
                // the start, because the node has missed writes since its stop.
                timing: build_timing(seconds(5), seconds(600), seconds(10)..seconds(300)),
                adapt_wait: keep_wait,
                // Layouts wait for it.
                slot: Slot::Own,
                awaits_first_sync: false,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: true,
                counts_missing_blocks: false,
                start_log_level: Level::Debug,
            },
            Self::Intents => JobTraits {
                // Cleans up after the previous process. Later on, this process leaves nothing.
                timing: build_timing(Duration::ZERO, DAY, MINUTE..HOUR),
                adapt_wait: keep_wait,
                slot: Slot::Shared,
                awaits_first_sync: true,
                waits_for_doubts: true,
                position: SavedPosition::RowPass,
                is_paced: true,
                counts_missing_blocks: false,
                start_log_level: Level::Debug,
            },
            Self::Uploads => JobTraits {
                timing: build_timing(MINUTE, HOUR, MINUTE..HOUR),
                adapt_wait: keep_wait,
                slot: Slot::Shared,
                awaits_first_sync: true,
                waits_for_doubts: true,
                position: SavedPosition::RowPass,
                is_paced: true,
                counts_missing_blocks: false,
                start_log_level: Level::Debug,
            },
            Self::Lifecycle => JobTraits {
                // One run a day has work. The others cost a read.
                timing: build_timing(seconds(600), HOUR, MINUTE..HOUR),
                adapt_wait: keep_wait,
                slot: Slot::Shared,
                awaits_first_sync: true,
                waits_for_doubts: false,
                position: SavedPosition::Rows(MetaKey::Lifecycle.bytes()),
                is_paced: true,
                counts_missing_blocks: false,
                start_log_level: Level::Debug,
            },
            Self::Orphans => JobTraits {
                // Not in the first minutes, because the disk is busy after a crash.
                timing: build_timing(seconds(300), DAY, MINUTE..HOUR),
                adapt_wait: keep_wait,
                slot: Slot::Shared,
                awaits_first_sync: true,
                waits_for_doubts: false,
                position: SavedPosition::OrphanSearch,
                is_paced: true,
                counts_missing_blocks: false,
                start_log_level: Level::Debug,
            },
            Self::Scrub => JobTraits {
                // One run a day has a batch. The others cost some reads.
                timing: build_timing(seconds(3), MINUTE, MINUTE..HOUR),
                adapt_wait: keep_wait,
                slot: Slot::Shared,
                awaits_first_sync: false,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: true,
                counts_missing_blocks: false,
                start_log_level: Level::Debug,
            },
            Self::Fetch => JobTraits {
                // Each run handles the present queue, for some seconds at most. An empty run costs
                // microseconds.
                timing: build_timing(SECOND, SECOND, SECOND..MINUTE),
                adapt_wait: keep_wait,
                // Layouts wait for it, and it waits for other nodes' disks more than for its own.
                slot: Slot::Own,
                awaits_first_sync: false,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: true,
                counts_missing_blocks: true,
                start_log_level: Level::Debug,
            },
            Self::Offload => JobTraits {
                // An empty run costs two reads. While the new holders still fetch, each run asks
                // them again, which costs them little.
                timing: build_timing(MINUTE, MINUTE, MINUTE..seconds(300)),
                adapt_wait: keep_wait,
                slot: Slot::Shared,
                awaits_first_sync: true,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: true,
                counts_missing_blocks: false,
                start_log_level: Level::Debug,
            },
            Self::Repair => JobTraits {
                // An operator may be waiting for it. An empty run costs two reads.
                timing: build_timing(seconds(5), seconds(5), MINUTE..HOUR),
                adapt_wait: keep_wait,
                slot: Slot::Shared,
                awaits_first_sync: true,
                waits_for_doubts: true,
                position: SavedPosition::Rows(MetaPrefix::Repair.bytes()),
                is_paced: true,
                counts_missing_blocks: true,
                start_log_level: Level::Debug,
            },
            Self::Snapshot => JobTraits {
                // An empty run costs a read. The cluster is degraded until a retry succeeds.
                timing: build_timing(MINUTE, MINUTE, MINUTE..seconds(600)),
                adapt_wait: adapt_to_snapshots,
                // It rests longer than it works.
                slot: Slot::Own,
                awaits_first_sync: false,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: false,
                counts_missing_blocks: false,
                start_log_level: Level::Debug,
            },
            Self::Certificates => JobTraits {
                // An empty run reads the certificates. The job has its own delays for the
                // authority. The first run is when a node that has just started is connected to the
                // others.
                timing: build_timing(seconds(5), seconds(10), seconds(5)..MINUTE),
                adapt_wait: require_acme,
                // It waits for its authority.
                slot: Slot::Own,
                awaits_first_sync: false,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: false,
                counts_missing_blocks: false,
                start_log_level: Level::Debug,
            },
            Self::Events => JobTraits {
                // Somebody waits for the events. An empty run costs a read.
                timing: build_timing(SECOND, SECOND, SECOND..MINUTE),
                adapt_wait: adapt_to_webhooks,
                // Webhooks may be slow.
                slot: Slot::Own,
                awaits_first_sync: false,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: true,
                counts_missing_blocks: false,
                start_log_level: Level::Trace,
            },
            Self::Reshard => JobTraits {
                // Requests wait for a slice that a failed run has left frozen. The configuration
                // shortens the interval.
                timing: build_timing(MINUTE, MINUTE, SECOND..MINUTE),
                adapt_wait: adapt_to_resharding,
                // Requests wait for it.
                slot: Slot::Own,
                awaits_first_sync: true,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: true,
                counts_missing_blocks: false,
                start_log_level: Level::Trace,
            },
            Self::Watch => JobTraits {
                // A run costs some reads of single rows.
                timing: build_timing(Duration::ZERO, seconds(5), SECOND..MINUTE),
                adapt_wait: keep_wait,
                // The status waits for it.
                slot: Slot::Own,
                awaits_first_sync: false,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: false,
                counts_missing_blocks: false,
                start_log_level: Level::Trace,
            },
            Self::Keep => JobTraits {
                // An empty run costs a read. While data is kept, every other run starts a sync. A
                // new layout starts it at once, and so does the end of a recovery.
                timing: build_timing(SECOND, seconds(30), seconds(2)..MINUTE),
                adapt_wait: keep_wait,
                // A recovery waits for it.
                slot: Slot::Own,
                awaits_first_sync: false,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: true,
                counts_missing_blocks: false,
                start_log_level: Level::Debug,
            },
            Self::Alerts => JobTraits {
                // Without a target, a run costs a read. A longer pause would miss the node's turn
                // to send.
                timing: build_timing(seconds(10), seconds(10), seconds(5)..seconds(10)),
                adapt_wait: keep_wait,
                // Webhooks may be slow.
                slot: Slot::Own,
                awaits_first_sync: false,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: false,
                counts_missing_blocks: false,
                start_log_level: Level::Trace,
            },
            Self::Access => JobTraits {
                // It runs only on demand (`revocations`). Until it succeeds, each request asks
                // other nodes for its key and bucket.
                timing: build_timing(DAY, DAY, SECOND..seconds(30)),
                adapt_wait: keep_wait,
                // Requests wait for it.
                slot: Slot::Own,
                awaits_first_sync: false,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: true,
                counts_missing_blocks: false,
                start_log_level: Level::Debug,
            },
            Self::Quotas => JobTraits {
                // When a quota refuses a write, the status must report that within a minute. An
                // empty run costs a read.
                timing: build_timing(seconds(10), seconds(10), seconds(10)..MINUTE),
                adapt_wait: keep_wait,
                // It waits for other nodes, which the watch must not.
                slot: Slot::Own,
                awaits_first_sync: false,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: false,
                counts_missing_blocks: false,
                start_log_level: Level::Trace,
            },
            Self::Trash => JobTraits {
                // It follows the free space, which is measured as often. An empty run costs some
                // reads. A new layout, level or lifetime starts it at once.
                timing: build_timing(Duration::ZERO, seconds(10), seconds(10)..MINUTE),
                adapt_wait: keep_wait,
                // A full trash loses entries while it waits.
                slot: Slot::Own,
                awaits_first_sync: false,
                waits_for_doubts: false,
                position: SavedPosition::Unchecked,
                is_paced: true,
                counts_missing_blocks: false,
                start_log_level: Level::Trace,
            },
        }
    }
}

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// A job's first run, its interval, and the range of its waits after a failure.
const fn build_timing(delay: Duration, interval: Duration, retry: Range<Duration>) -> JobTiming {
    JobTiming { delay, interval, retry: retry.start, retry_max: retry.end }
}

fn keep_wait(wait: Duration, _: &Config) -> Option<Duration> {
    Some(wait)
}

fn adapt_to_snapshots(wait: Duration, config: &Config) -> Option<Duration> {
    Some(config.snapshot_interval.map_or(wait, |interval| wait.min(interval)))
}

fn adapt_to_resharding(wait: Duration, config: &Config) -> Option<Duration> {
    config.resharding.map(|resharding| wait.min(resharding.interval))
}

/// Without webhooks, there are only old events to remove, so one run an hour is enough.
fn adapt_to_webhooks(wait: Duration, config: &Config) -> Option<Duration> {
    Some(if config.webhooks.is_empty() { wait.max(HOUR) } else { wait })
}

fn require_acme(wait: Duration, config: &Config) -> Option<Duration> {
    config.acme.is_some().then_some(wait)
}
