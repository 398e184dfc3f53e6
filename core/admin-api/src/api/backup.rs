//! The reports of backups.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReportBackupRequest {
    /// Such as `HOST:DIR`.
    pub name: String,
    /// Why the run has not copied everything. Null after a success.
    pub failure: Option<String>,
    /// The versions in the backup.
    pub objects: u64,
    pub bytes: u64,
    /// The time without a success after which the status warns. 0 for never. Null keeps the present value.
    pub overdue_after_secs: Option<u64>,
}

impl ReportBackupRequest {
    /// The most bytes in `name`.
    pub const NAME_MAX: usize = 1024;
    /// The most bytes in `failure`. Every node stores it, and each status contains it.
    pub const FAILURE_MAX: usize = 4096;
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct BackupResp {
    pub name: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub last_run: String,
    /// Why the last run has not copied everything.
    pub failure: Option<String>,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub last_success: Option<String>,
    /// The versions in the backup at its last success.
    pub objects: u64,
    pub bytes: u64,
    pub overdue_after_secs: Option<u64>,
    pub overdue: bool,
}
