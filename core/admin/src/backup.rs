//! The calls about reports of backups, and the problem of an overdue one.

use std::time::Duration;

use mews_admin_api::api::{self, ErrorCode, ReportBackupRequest};
use mews_base::{
    date,
    span::format_seconds,
    time::{Stamp, Timestamp},
};
use mews_cluster::{
    flow::{Either, either},
    node::status::Status,
    problem::{Problem, Subject, code},
    quorum,
    task::{Cx, Reason},
};
use mews_domain::{
    self as domain,
    backup::{self, BackupReport, BackupReports},
    bucket::find::RowSource,
};
use mews_store::table::{access::SettingRow, token::AdminTokenRow};

use crate::{authorize::AdminPrincipal, backup_deletion, cluster, error::AdminError};

/// Each status and each page of metrics reads all reports.
pub(super) const BACKUPS_MAX: usize = 100;

/// The characters of a failure that a problem quotes.
const QUOTED_MAX: usize = 200;

/// The health must not wait for a disk that hangs.
pub(super) const LOCAL_READ_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn describe_backups(reports: &BackupReports, now: Timestamp) -> Vec<api::BackupResp> {
    reports.iter().map(|(name, report)| describe_backup(name, report, now)).collect()
}

fn describe_backup(name: &str, report: &BackupReport, now: Timestamp) -> api::BackupResp {
    api::BackupResp {
        name: name.to_owned(),
        last_run: date::to_iso8601(report.last_run),
        failure: report.failure.clone(),
        last_success: report.last_success.map(date::to_iso8601),
        objects: report.objects,
        bytes: report.bytes,
        overdue_after_secs: report.find_allowed_time().map(|allowed| allowed.as_secs()),
        overdue: report.overdue_since(now).is_some(),
        deletions: report.deletions.iter().map(backup_deletion::describe_deletion).collect(),
        answers: report.answers.iter().map(backup_deletion::describe_answer).collect(),
    }
}

pub(super) async fn list(cx: &Cx) -> Result<Vec<api::BackupResp>, AdminError> {
    let reports = backup::list_reports(cx, RowSource::Quorum).await?;
    Ok(describe_backups(&reports, cx.now().wall))
}

/// Whether a text may be part of a command that a problem suggests. A backtick would end that, and
/// begin another one.
pub(super) fn is_quotable(text: &str) -> bool {
    (1..=ReportBackupRequest::NAME_MAX).contains(&text.len())
        && !text.contains(|c: char| c.is_control() || c == '`')
}

fn check_request(request: &ReportBackupRequest) -> Result<(), AdminError> {
    let name_max = ReportBackupRequest::NAME_MAX;
    let failure_max = ReportBackupRequest::FAILURE_MAX;
    if !is_quotable(&request.name) {
        return Err(AdminError::invalid(format!(
            "the name of a backup must have 1 to {name_max} bytes, and neither control characters \
             nor backticks"
        )));
    }
    if request.failure.as_ref().is_some_and(|failure| failure.len() > failure_max) {
        return Err(AdminError::invalid(format!("`failure` is longer than {failure_max} bytes")));
    }
    Ok(())
}

pub(super) async fn report(
    cx: &Cx,
    principal: &AdminPrincipal,
    request: ReportBackupRequest,
) -> Result<api::BackupResp, AdminError> {
    check_request(&request)?;
    if let Some(deletions) = &request.deletions {
        backup_deletion::check_deletions(deletions)?;
    }
    let reports = backup::list_reports(cx, RowSource::Quorum).await?;
    let known = reports.iter().find(|(name, _)| *name == request.name).map(|(_, report)| report);
    if known.is_none() && reports.len() >= BACKUPS_MAX {
        return Err(AdminError::invalid(format!(
            "the cluster has reports of {BACKUPS_MAX} backups, the maximum; remove one with `mews \
             backup forget NAME`"
        )));
    }
    let token = choose_token(cx, principal, &request.name, known).await?;
    let now = cx.now().wall;
    let mut written = None::<(Stamp, BackupReport)>;
    let change = |row: &mut SettingRow| {
        let before = backup::REPORTS.parse(row)?;
        let is_expected = |holder: &Option<String>| {
            *holder == token || known.is_some_and(|known| known.token == *holder)
        };
        if before.as_ref().is_some_and(|before| !is_expected(&before.token)) {
            return Err(name_taken(&request.name));
        }
        // A concurrent report that has replaced this one counts as the later one. Otherwise, they
        // would undo each other.
        if written.as_ref().is_none_or(|(at, _)| row.document.at <= *at) {
            let mut report =
                BackupReport { token: token.clone(), ..add_run(before, &request, now) };
            if request.failure.is_none() {
                report.schedule.get_or_insert_default().add_success(now);
            }
            backup::REPORTS.set(row, Some(&report), now);
            written = Some((row.document.at, report));
        }
        Ok(())
    };
    edit_report(cx, &request.name, change).await?;
    let (_, report) = written.expect("a row is changed before it is written");
    Ok(describe_backup(&request.name, &report, now))
}

/// The token to which a name belongs after a report. An administrator's run by hand does not take
/// it from a timer.
async fn choose_token(
    cx: &Cx,
    principal: &AdminPrincipal,
    name: &str,
    known: Option<&BackupReport>,
) -> Result<Option<String>, AdminError> {
    let own = principal.token_id().map(str::to_owned);
    let Some(holder) = known.map(|known| &known.token).filter(|holder| **holder != own) else {
        return Ok(own);
    };
    if let Some(id) = holder {
        let row: Option<AdminTokenRow> = quorum::get_confirmed_row(cx, id.as_bytes()).await?;
        if row.is_none_or(|row| row.deleted || row.is_expired(cx.now().wall)) {
            return Ok(own);
        }
    }
    if principal.has_full_access() { Ok(holder.clone()) } else { Err(name_taken(name)) }
}

fn name_taken(name: &str) -> AdminError {
    AdminError::denied(format!(
        "another token reports the backup {0}; choose another --name, or let an administrator run \
         `mews backup forget {0}`",
        quote_argument(name)
    ))
}

fn add_run(
    before: Option<BackupReport>,
    run: &ReportBackupRequest,
    now: Timestamp,
) -> BackupReport {
    let mut report = before.unwrap_or(BackupReport { first_run: now, ..BackupReport::default() });
    report.last_run = now;
    report.failure = run.failure.clone();
    if run.failure.is_none() {
        report.last_success = Some(now);
        report.objects = run.objects;
        report.bytes = run.bytes;
    }
    if let Some(deletions) = &run.deletions {
        report.deletions = deletions.iter().map(backup_deletion::store_deletion).collect();
    }
    if let Some(seconds) = run.overdue_after_secs {
        report.overdue_after_secs =
            Some(if seconds == 0 { backup::NEVER_OVERDUE } else { seconds });
    }
    report
}

pub(super) async fn forget(cx: &Cx, name: &str) -> Result<api::Nothing, AdminError> {
    let now = cx.now().wall;
    let mut is_known = false;
    let change = |row: &mut SettingRow| {
        is_known |= row.document.value.is_some();
        row.document.set(None, now);
        Ok(())
    };
    edit_report(cx, name, change).await?;
    let message = format!("no backup has the name `{name}`; see `mews backup list`");
    is_known
        .then_some(api::Nothing)
        .ok_or_else(|| AdminError::not_found(ErrorCode::NoSuchBackup, message))
}

pub(super) async fn edit_report(
    cx: &Cx,
    name: &str,
    change: impl FnMut(&mut SettingRow) -> Result<(), AdminError>,
) -> Result<(), AdminError> {
    let edited = backup::REPORTS.edit(cx, name, change).await?;
    edited.map(drop).ok_or_else(|| domain::Error::Contended(name.to_owned()).into())
}

/// The status with the problems of overdue backups, and the reports. Reads this node's copy, so it
/// needs no quorum.
pub(super) async fn read_status_with_backups(
    cx: &Cx,
) -> Result<(Status, BackupReports), AdminError> {
    let read = Box::pin(backup::list_reports(cx, RowSource::Local));
    let timeout = cx.sleep(LOCAL_READ_TIMEOUT, Reason("the reports of backups are being read"));
    let reports = match either(read, timeout).await {
        Either::Left(reports) => reports.map_err(|error| error.to_string()),
        Either::Right(()) => Err("the database does not answer".to_owned()),
    };
    let is_readable = reports.is_ok();
    // The status is needed most when the database fails, which is a problem of its own.
    let reports = reports.unwrap_or_else(|error| {
        log::warn!("cannot read the reports of backups: {error}");
        Vec::new()
    });
    let mut status = cluster::read_status(cx).await;
    add_problems(&mut status, &reports);
    // Each further read of a database that hangs would take its own timeout.
    if is_readable {
        Box::pin(crate::quota::add_problems(cx, &mut status)).await;
        Box::pin(crate::unfinished_restore::add_problems(cx, &mut status)).await;
        Box::pin(crate::absence::add_away_times(cx, &mut status)).await;
    }
    Box::pin(crate::accepted::add_accepted(cx, &mut status)).await;
    Ok((status, reports))
}

/// Adds a problem for each overdue backup and each open deletion. Every node finds them by itself.
pub(super) fn add_problems(status: &mut Status, reports: &BackupReports) {
    let own = status.node;
    let now = status.now.wall;
    let problems = reports.iter().flat_map(|(name, report)| {
        let deletions = report.list_open_deletions();
        let deletions = deletions.map(move |it| backup_deletion::report_deletion(name, it));
        find_overdue(name, report, now).into_iter().chain(deletions)
    });
    if let Some(node) = status.nodes.iter_mut().find(|node| node.id == own) {
        node.problems.extend(problems.map(|problem| Problem { is_local: true, ..problem }));
    }
}

fn find_overdue(name: &str, report: &BackupReport, now: Timestamp) -> Option<Problem> {
    let since = report.overdue_since(now)?;
    let age = |at: Timestamp| format_seconds(now.seconds().saturating_sub(at.seconds()));
    let success = match report.last_success {
        Some(at) => format!("its last success was {} ago", age(at)),
        None => format!("it has not succeeded since its first run {} ago", age(report.first_run)),
    };
    let failure = report.failure.as_deref().map(|failure| {
        format!(" Its last run failed {} ago: {}.", age(report.last_run), shorten_failure(failure))
    });
    let seen = format!("The backup {name} is overdue: {success}.{}", failure.unwrap_or_default());
    Some(code::BACKUP_OVERDUE.report(Subject::Backup(name.to_owned()), seen).since(since))
}

/// The beginning of a failure, on one line and without its period.
fn shorten_failure(failure: &str) -> String {
    let mut letters = failure.trim_end().trim_end_matches('.').chars();
    let kept: String = letters.by_ref().take(QUOTED_MAX).collect();
    // The console offers text in backticks as a command to copy.
    let kept = kept.replace(char::is_control, " ").replace('`', "'");
    if letters.next().is_some() { kept + " […]" } else { kept }
}

/// A name as one word of a shell. A backup chooses its name, and an administrator may paste the
/// command.
fn quote_argument(name: &str) -> String {
    let end_of_options = if name.starts_with('-') { "-- " } else { "" };
    if name.chars().all(|c| c.is_alphanumeric() || "-_.,:/@+".contains(c)) {
        return format!("{end_of_options}{name}");
    }
    format!("{end_of_options}'{}'", name.replace('\'', "'\\''"))
}
