//! Tells the outcome of a run to the user, and to the cluster.
//!
//! The cluster stores the last report of each backup. `mews status` then warns about a failed or
//! overdue backup, and `mews fix` asks the backup's questions about large deletions.

use std::path::Path;

use mews_admin_api::{
    api::{self, ReportBackupRequest},
    call,
};
use mews_backup::{Findings, RunProgress, RunReport};
use mews_base::span;
use serde_json::json;

use super::{args::BackupArgs, deletions};
use crate::{
    admin::{Client, Output},
    failure::Failure,
    page::Page,
    terminal,
};

/// Adds a line that begins with `!` for each missing or damaged item.
pub fn append_findings(page: Page, findings: &Findings) -> Page {
    findings.to_lines().iter().fold(page, |page, line| page.warning(format!("! {line}")))
}

/// The output of a run into the folder `dir`, as text and as JSON. `name` is the backup's name in
/// the cluster. The output is a failure if the run has ended early or has left something out, or if
/// the store reports lost data or was rolled back.
pub fn show_report(report: &RunReport, name: &str, dir: &Path) -> Output {
    let RunProgress { objects, bytes, copied, copied_bytes } = report.progress;
    let json = json!({
        "name": name,
        "run": report.run,
        "complete": report.describe_failure().is_none(),
        "lacksKeys": report.lacks_keys,
        "objects": objects,
        "bytes": bytes,
        "copied": copied,
        "copiedBytes": copied_bytes,
        "retired": report.newly_gone,
        "retained": report.left_in_place,
        "repaired": report.repaired,
        "keep": span::format_duration(report.keep),
        "expired": {
            "runs": report.expired.runs,
            "objects": report.expired.objects,
            "bytes": report.expired.bytes,
        },
        "doubt": report.doubt,
        "deletions": report.deletions,
        "vanishedKeys": report.vanished_keys,
        "changing": report.changing,
        "notes": report.notes,
        "omitted": report.omissions.count,
        "omissions": report.omissions.texts,
    });
    let page = deletions::show_deletions(report, dir);
    let page = append_findings(page, &report.omissions).lines(report.summarize());
    let failure = match (&report.abort, report.omissions.count) {
        (Some(error), _) => Some(error.to_string()),
        (None, 1..) => Some("see the lines with an exclamation mark".to_owned()),
        (None, 0) => report.describe_failure(),
    };
    Output::with_page(json, page).with_failure(failure)
}

/// Builds the report for the cluster. `result` is an error if the run could not begin.
pub fn build_request(
    args: &BackupArgs,
    dir: &Path,
    name: String,
    result: &Result<RunReport, Failure>,
) -> ReportBackupRequest {
    let (failure, progress) = match result {
        Ok(report) => (report.describe_failure(), report.progress),
        Err(failure) => (Some(failure.to_string()), RunProgress::default()),
    };
    // `None` leaves the cluster's list of deletions as it is.
    let deletions = match result {
        Ok(report) if report.abort.is_none() || !report.deletions.is_empty() => {
            Some(list_reported_deletions(report, dir))
        }
        // A run that has ended early may not have looked for deletions.
        Ok(_) | Err(_) => None,
    };
    let two_intervals = args.every.map(|interval| interval.saturating_mul(2));
    ReportBackupRequest {
        name,
        deletions,
        failure: failure.as_deref().map(shorten_failure),
        objects: progress.objects,
        bytes: progress.bytes,
        overdue_after_secs: args.overdue_after.or(two_intervals).map(|after| after.as_secs()),
    }
}

/// Escapes control characters, and cuts the text to the length that the cluster accepts.
fn shorten_failure(text: &str) -> String {
    let text = terminal::escape(text);
    text[..text.floor_char_boundary(ReportBackupRequest::FAILURE_MAX)].to_owned()
}

/// The large deletions that await the owner's answer, as many as the cluster accepts in one report.
/// Once the owner has answered those, later reports bring the rest. Each deletion includes the path
/// of the backup, if `mews status` can safely print that path in a command.
fn list_reported_deletions(report: &RunReport, dir: &Path) -> Vec<api::BackupDeletion> {
    let is_printable = |dir: &String| {
        dir.len() <= ReportBackupRequest::NAME_MAX
            && !dir.contains(|letter: char| letter.is_control() || letter == '`')
    };
    let dir = std::path::absolute(dir).ok().map(|dir| dir.display().to_string());
    let dir = dir.filter(is_printable);
    let first = report.deletions.iter().take(ReportBackupRequest::DELETIONS_MAX);
    first.map(|deletion| api::BackupDeletion { dir: dir.clone(), ..deletion.clone() }).collect()
}

/// Sends a report to the cluster, and returns the report as the cluster has stored it. A failure is
/// only a warning, because the backup itself is done.
pub fn send_report(client: &Client, request: &ReportBackupRequest) -> Option<api::BackupResp> {
    let stored = client.post(call::ReportBackup, request).and_then(|answer| answer.parse());
    if let Err(failure) = &stored {
        terminal::print_warning(&format!("`mews status` will not show this run: {failure}"));
    }
    stored.ok()
}

#[cfg(test)]
mod tests {
    use mews_backup::Coverage;

    use super::*;
    use crate::page::Screen;

    #[test]
    fn run_after_a_loss_is_no_success_for_scripts_or_for_the_cluster() {
        let dir = Path::new("usb");
        for (coverage, is_complete) in [(Coverage::Whole, true), (Coverage::AfterLoss, false)] {
            let report = RunReport { coverage, ..RunReport::default() };
            let (json, failure) =
                show_report(&report, "usb", dir).render(true, Screen::of_stdout());
            let json: serde_json::Value = serde_json::from_str(&json).unwrap();
            assert_eq!(json["complete"], is_complete);
            assert_eq!(failure.is_none(), is_complete);
            let request = build_request(&BackupArgs::default(), dir, "usb".into(), &Ok(report));
            assert_eq!(request.failure.is_none(), is_complete);
        }
    }
}
