//! Notices that the store was rolled back, as to an old folder or the image of a virtual machine.
//!
//! A single node cannot notice that by itself, and its missing objects look deleted. But the store
//! keeps a report of each backup, with the time of the last successful run, and the backup
//! remembers that time, too. If the store's time is the older one, the store has forgotten a run.
//!
//! Runs then go on as after a reported loss, until the owner gives up the missing objects with
//! `--adopt`, or a run finds none missing.

use mews_admin_api::api::BackupResp;
use mews_base::shell::quote;

use crate::{
    error::BackupError,
    folder::Folder,
    format::{Identity, ReportedSuccess, RunRecord, parse_time},
    report::RunReport,
    source::Coverage,
};

impl Folder {
    /// Whether the store's `reports` lack a success that the store has acknowledged.
    ///
    /// A missing report proves nothing, because `mews backup forget` removes it. Neither does a
    /// report without a success, which a failed run creates after that.
    pub fn is_ahead_of(&self, reports: &[BackupResp]) -> bool {
        let known = self.identity.as_ref().and_then(|identity| identity.last_success.as_ref());
        let Some(known) = known else { return false };
        let report = reports.iter().find(|report| report.name == known.name);
        let reported = report.and_then(|report| report.last_success.as_deref());
        reported.is_some_and(|time| parse_time(time) < parse_time(&known.time))
    }

    /// Remembers that [`Self::is_ahead_of`] was true. The report cannot serve as the only evidence:
    /// the owner may forget it, and a run to a second disk may replace it.
    pub fn record_rollback(&mut self) -> Result<(), BackupError> {
        let mut identity = self.identity.clone().ok_or(BackupError::ReadOnly)?;
        if let Some(success) = &mut identity.last_success {
            success.rolled_back = true;
        }
        self.update_identity(identity)
    }

    /// Remembers the store's answer to the report of a run, if that run has succeeded.
    pub fn record_report(&mut self, report: &BackupResp) -> Result<(), BackupError> {
        let (None, Some(time)) = (&report.failure, &report.last_success) else { return Ok(()) };
        let identity = self.identity.clone().ok_or(BackupError::ReadOnly)?;
        let success =
            ReportedSuccess { name: report.name.clone(), time: time.clone(), rolled_back: false };
        self.update_identity(Identity { last_success: Some(success), ..identity })
    }
}

fn is_rolled_back(identity: &Identity) -> bool {
    identity.last_success.as_ref().is_some_and(|success| success.rolled_back)
}

/// The coverage of a run. `reported` is the coverage according to the store.
pub fn choose_coverage(identity: &mut Identity, reported: Coverage) -> Coverage {
    match reported {
        Coverage::Whole if is_rolled_back(identity) => Coverage::AfterLoss,
        Coverage::Whole | Coverage::Partial => reported,
        Coverage::AfterLoss => {
            // The store knows of this loss, and asks the owner about it. Forget the last success,
            // so that the backup does not also report a rollback, which would need a second answer.
            identity.last_success = None;
            reported
        }
    }
}

/// What the owner of a rolled-back store can do. `None` if the run is not affected by a rollback.
pub fn format_advice(folder: &Folder, identity: &Identity, coverage: Coverage) -> Option<String> {
    let dir = quote(&folder.path().to_string_lossy());
    (coverage == Coverage::AfterLoss && is_rolled_back(identity)).then(|| {
        format!(
            "Get its missing objects back with `mews restore {dir}`, or give them up with `mews \
             backup {dir} --adopt`"
        )
    })
}

/// Turns a finished run after a rollback into an ordinary one, if it has compared all buckets to
/// their ends, and the store lacks none of their objects.
pub fn end_if_nothing_is_missing(
    identity: &mut Identity,
    record: &mut RunRecord,
    report: &mut RunReport,
) {
    let has_seen_all =
        !report.is_selective && record.buckets.iter().all(|state| state.objects.is_some());
    if report.rollback_advice.is_some() && has_seen_all && report.left_in_place == 0 {
        identity.last_success = None;
        record.after_loss = false;
        report.coverage = Coverage::Whole;
        report.rollback_advice = None;
    }
}
