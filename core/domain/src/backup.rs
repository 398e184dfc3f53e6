//! The reports of backups. Each is a setting of the cluster with a row of its own, so every node
//! has all of them.

use std::time::Duration;

use mews_base::time::Timestamp;
use mews_cluster::{effect::PeerError, task::Cx};
use mews_store::table::names::SettingPrefix;
use serde::{Deserialize, Serialize};

use crate::{bucket::find::RowSource, setting::ClusterSetting};

pub const REPORTS: ClusterSetting<BackupReport> =
    ClusterSetting::new(SettingPrefix::Backup, "the report of a backup");

/// Rows per read. It is small, because the last page may have other settings.
const PAGE_ROWS: usize = 32;

/// The [`BackupReport::overdue_after_secs`] of a backup whose owner wants no warning. It is not 0,
/// which would mean "at once".
pub const NEVER_OVERDUE: u64 = u64::MAX;

/// The allowed time without a success, if the last run has failed and the owner has set none. A
/// nightly run may fail once.
const FAILING_TIME_MAX: Duration = Duration::from_hours(2 * 24);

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
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deletions: Vec<KeptDeletion>,
    /// The newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub answers: Vec<DeletionAnswer>,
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

    /// The time since which the backup is overdue, if it is.
    pub fn overdue_since(&self, now: Timestamp) -> Option<Timestamp> {
        let allowed = match self.overdue_after_secs {
            Some(seconds) => Duration::from_secs(seconds),
            None if self.failure.is_some() => FAILING_TIME_MAX,
            // A backup that is made by hand has no schedule.
            None => return None,
        };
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
