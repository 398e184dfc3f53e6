//! The reports of backups. Each is a setting of the cluster with a row of its own, so every node has all of them.

use std::time::Duration;

use mews_base::time::Timestamp;
use mews_cluster::{effect::PeerError, task::Cx};
use mews_store::{
    StoreError, Table,
    table::{self, access::SettingRow, key},
};
use serde::{Deserialize, Serialize};

use crate::{
    bucket::find::RowSource,
    certificate::CLUSTER_SETTINGS_ID,
    pager::{Pager, ScanSource},
};

/// The prefix of the keys of all reports. The name of the backup follows.
const PREFIX: &str = "backup/";

/// Rows per read. A scan of a majority has no end, so its last page also transfers settings that follow the reports.
const PAGE_ROWS: usize = 32;

/// The state of a backup after its last reported run. The times are from the clocks of the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupReport {
    /// The ID of the admin token to which the name belongs. `None` for the token of the configuration.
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
}

/// Reports with the names of their backups, in the order of the names.
pub type BackupReports = Vec<(String, BackupReport)>;

impl BackupReport {
    /// The time since which the backup is overdue, if it is.
    pub fn overdue_since(&self, now: Timestamp) -> Option<Timestamp> {
        let allowed = Duration::from_secs(self.overdue_after_secs?);
        Some(self.last_success.unwrap_or(self.first_run).after(allowed)).filter(|due| *due < now)
    }
}

/// The key of a report in [`Table::Setting`].
pub fn row_key(name: &str) -> Vec<u8> {
    key::setting(CLUSTER_SETTINGS_ID, &format!("{PREFIX}{name}"))
}

/// The report in a row; `None` if its backup was forgotten.
pub fn parse_row(row: &SettingRow) -> Result<Option<BackupReport>, PeerError> {
    let report = row.document.value.as_deref().map(serde_json::from_str).transpose();
    report.map_err(|error| {
        let reason = format!("the report of a backup: {error}");
        PeerError::Store(StoreError::Damaged { table: Table::Setting, reason })
    })
}

pub async fn list_reports(cx: &Cx, source: RowSource) -> Result<BackupReports, PeerError> {
    let prefix = row_key("");
    let (source, range) = match source {
        RowSource::Local => (ScanSource::Node(cx.view().node), key::prefix_range(&prefix[..])),
        RowSource::Quorum => (ScanSource::Majority, (prefix.clone(), None)),
    };
    let mut pager = Pager::new(cx, source, Table::Setting, range).limit(PAGE_ROWS);
    let mut reports = Vec::new();
    while let Some((row_key, value)) = pager.next_row().await? {
        let Some(name) = row_key.strip_prefix(&prefix[..]) else { break };
        let row = table::decode(Table::Setting, &value).map_err(PeerError::Store)?;
        let name = String::from_utf8_lossy(name).into_owned();
        reports.extend(parse_row(&row)?.map(|report| (name, report)));
    }
    Ok(reports)
}
