//! The reports of backups, and the last run of each backup's folder. Each is a setting of the
//! cluster with a row of its own, so every node has all of them.

use std::time::Duration;

use mews_base::time::Timestamp;
use mews_cluster::{effect::PeerError, task::Cx};
use mews_store::table::names::SettingPrefix;
use serde::{Deserialize, Serialize};

use crate::{bucket::find::RowSource, setting::ClusterSetting};

pub const REPORTS: ClusterSetting<BackupReport> =
    ClusterSetting::new(SettingPrefix::Backup, "the report of a backup");

/// The number of the last run that has reached its end, by the random ID of its folder. The folder
/// remembers that number too, and takes a lower or absent one for a rollback of the store. So no
/// row is ever deleted.
pub const LAST_RUNS: ClusterSetting<u64> =
    ClusterSetting::new(SettingPrefix::BackupFolder, "the last run of a backup");

/// Rows per read. It is small, because the last page may have other settings.
const PAGE_ROWS: usize = 32;

/// The [`BackupReport::overdue_after_secs`] of a backup whose owner wants no warning. It is not 0,
/// which would mean "at once".
pub const NEVER_OVERDUE: u64 = u64::MAX;

/// The shortest time without a success after which a backup is overdue, unless its owner has set
/// one. A nightly run may fail once.
const ALLOWED_TIME_MIN: Duration = Duration::from_hours(2 * 24);

/// A success counts for the schedule only this long after the last one that has counted. Trial runs
/// in one afternoon then make no schedule, whereas runs every few minutes make one within a day.
const COUNTED_PAUSE_MIN: Duration = Duration::from_hours(5);

/// The state of a backup after its last reported run. The times are from the clocks of the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupReport {
    /// The ID of the admin token to which the name belongs. `None` for the token of the
    /// configuration.
    pub token: Option<String>,
    pub first_run: Timestamp,
    pub last_run: Timestamp,
    /// Why the last run has not copied everything.
    pub failure: Option<String>,
    pub last_success: Option<Timestamp>,
    /// The versions in the backup at its last success.
    pub objects: u64,
    pub bytes: u64,
    pub overdue_after_secs: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<BackupSchedule>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deletions: Vec<KeptDeletion>,
    /// The newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub answers: Vec<DeletionAnswer>,
}

/// How often a backup runs, as inferred from the times of its successes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupSchedule {
    /// The last success that has counted.
    pub counted: Option<Timestamp>,
    /// The time between that success and the one that had counted before.
    pub last_pause_secs: u64,
    /// The longest of the recent pauses. `None` before the third success.
    pub regular_pause_secs: Option<u64>,
}

/// The time without a success that a backup with this regular pause may have.
fn allow_for_pause(pause_secs: u64) -> Duration {
    ALLOWED_TIME_MIN.max(Duration::from_secs(pause_secs.saturating_mul(2)))
}

impl BackupSchedule {
    /// A long pause, such as a weekend, raises the regular pause at once. Shorter ones lower it by
    /// a quarter of their length, so it is still there when the long pause recurs. One pause counts
    /// for at most four allowed times, because a wrong clock must not silence the warning for a
    /// year.
    pub fn add_success(&mut self, now: Timestamp) {
        // A later time comes from a wrong clock. Waiting for it could take years.
        let Some(counted) = self.counted.filter(|counted| *counted <= now) else {
            self.counted = Some(now);
            return;
        };
        let pause = now.seconds() - counted.seconds();
        if pause < COUNTED_PAUSE_MIN.as_secs() {
            return;
        }
        if self.last_pause_secs > 0 {
            let regular = self.regular_pause_secs.unwrap_or(pause.min(self.last_pause_secs));
            let credible = pause.min(allow_for_pause(regular).as_secs().saturating_mul(4));
            self.regular_pause_secs = Some(credible.max(regular.saturating_sub(pause / 4)));
        }
        self.counted = Some(now);
        self.last_pause_secs = pause;
    }
}

/// The `BackupDeletion` of the Admin API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeptDeletion {
    pub bucket: String,
    pub objects: u64,
    pub run: u64,
    pub noticed: String,
    pub restore_run: u64,
    pub dir: Option<String>,
}

/// The `BackupAnswer` of the Admin API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeletionAnswer {
    pub bucket: String,
    pub run: u64,
    pub noticed: String,
    pub turns_over: bool,
}

/// Reports with the names of their backups, in the order of the names.
pub type BackupReports = Vec<(String, BackupReport)>;

impl BackupReport {
    /// The deletions without an answer.
    pub fn list_open_deletions(&self) -> impl Iterator<Item = &KeptDeletion> {
        self.deletions.iter().filter(|deletion| {
            !self.answers.iter().any(|it| {
                it.bucket == deletion.bucket
                    && it.run == deletion.run
                    && it.noticed == deletion.noticed
            })
        })
    }

    /// The time without a success after which the backup is overdue. `None` for never, as for a
    /// backup that has run only once or twice.
    pub fn find_allowed_time(&self) -> Option<Duration> {
        match self.overdue_after_secs {
            Some(NEVER_OVERDUE) => None,
            Some(seconds) => Some(Duration::from_secs(seconds)),
            None if self.failure.is_some() => Some(ALLOWED_TIME_MIN),
            None => Some(allow_for_pause(self.schedule?.regular_pause_secs?)),
        }
    }

    /// The time since which the backup is overdue, if it is.
    pub fn overdue_since(&self, now: Timestamp) -> Option<Timestamp> {
        let allowed = self.find_allowed_time()?;
        Some(self.last_success.unwrap_or(self.first_run).after(allowed)).filter(|due| *due < now)
    }
}

pub async fn list_reports(cx: &Cx, source: RowSource) -> Result<BackupReports, PeerError> {
    let mut rows = REPORTS.list(cx, source).limit(PAGE_ROWS);
    let mut reports = Vec::new();
    while let Some((name, row)) = rows.next_row().await? {
        reports.extend(REPORTS.parse(&row)?.map(|report| (name, report)));
    }
    Ok(reports)
}
