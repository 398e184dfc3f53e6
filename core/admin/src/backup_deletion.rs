//! The problem of a backup that keeps most of a bucket after its deletion, and the owner's answers.
//!
//! The cluster only carries the answers. The backup applies them in its next run.

use mews_admin_api::api::{self, ErrorCode, ReportBackupRequest};
use mews_base::date;
use mews_cluster::{
    problem::{Problem, Subject, code},
    task::Cx,
};
use mews_domain::{
    backup::{self, BackupReport, DeletionAnswer, KeptDeletion},
    bucket::find::RowSource,
};
use mews_store::table::access::SettingRow;

use crate::{
    backup::{edit_report, is_quotable},
    error::AdminError,
};

/// Joins a bucket and a backup to the subject of a problem. The name of a bucket has no space.
const SUBJECT_SEPARATOR: &str = " in ";

/// Answers stay, because disks may take turns under one name.
const ANSWERS_MAX: usize = 2 * ReportBackupRequest::DELETIONS_MAX;

/// The most bytes in the name of a bucket's folder, and in a time.
const WORD_MAX: usize = 128;

pub(crate) fn check_deletions(deletions: &[api::BackupDeletion]) -> Result<(), AdminError> {
    let is_word = |text: &str| {
        text.len() <= WORD_MAX
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.~:".contains(c))
    };
    let is_valid = |it: &api::BackupDeletion| {
        !it.bucket.is_empty()
            && is_word(&it.bucket)
            && is_word(&it.noticed)
            && it.dir.as_deref().is_none_or(is_quotable)
    };
    let max = ReportBackupRequest::DELETIONS_MAX;
    if deletions.len() > max || !deletions.iter().all(is_valid) {
        return Err(AdminError::invalid(format!(
            "`deletions` may have {max} items, each with the name of a bucket, a time, and a \
             folder without control characters and backticks"
        )));
    }
    Ok(())
}

pub(crate) fn store_deletion(deletion: &api::BackupDeletion) -> KeptDeletion {
    let api::BackupDeletion { bucket, objects, run, noticed, restore_run, dir } = deletion.clone();
    KeptDeletion { bucket, objects, run, noticed, restore_run, dir }
}

pub(crate) fn describe_deletion(deletion: &KeptDeletion) -> api::BackupDeletion {
    let KeptDeletion { bucket, objects, run, noticed, restore_run, dir } = deletion.clone();
    api::BackupDeletion { bucket, objects, run, noticed, restore_run, dir }
}

pub(crate) fn describe_answer(answer: &DeletionAnswer) -> api::BackupAnswer {
    let DeletionAnswer { bucket, run, noticed, turns_over } = answer.clone();
    api::BackupAnswer { bucket, run, noticed, turns_over }
}

pub(crate) fn report_deletion(name: &str, deletion: &KeptDeletion) -> Problem {
    let KeptDeletion { bucket, objects, .. } = deletion;
    let described = describe_deletion(deletion);
    let command = described.format_recovery();
    let seen = if described.is_purge() {
        format!(
            "Most versions in the bucket {bucket} were permanently deleted. The backup {name} \
             keeps them until you confirm the deletion. To get them back in a new bucket, run \
             `{command}` before you confirm."
        )
    } else {
        format!(
            "Most of the bucket {bucket} was deleted or overwritten. The backup {name} keeps those \
             objects ({objects}) until you confirm the deletion. To get them back, run \
             `{command}`, then run the backup again."
        )
    };
    let subject = Subject::Backup(format!("{bucket}{SUBJECT_SEPARATOR}{name}"));
    code::BACKUP_DELETION
        .report(subject, seen)
        .since(date::parse_iso8601(deletion.noticed.as_bytes()))
}

/// The name of the backup, and the open deletion that the subject of a problem names.
pub(crate) async fn find_deletion(
    cx: &Cx,
    subject: &str,
) -> Result<Option<(String, KeptDeletion)>, AdminError> {
    let Some((bucket, name)) = subject.split_once(SUBJECT_SEPARATOR) else { return Ok(None) };
    let report = backup::REPORTS.get(cx, RowSource::Quorum, name).await?.unwrap_or_default();
    let deletion = report.list_open_deletions().find(|it| it.bucket == bucket);
    Ok(deletion.map(|it| (name.to_owned(), it.clone())))
}

pub(crate) async fn record_answer(
    cx: &Cx,
    name: &str,
    answer: DeletionAnswer,
) -> Result<(), AdminError> {
    let now = cx.now().wall;
    let change = |row: &mut SettingRow| {
        let forgotten =
            || AdminError::not_found(ErrorCode::NoSuchBackup, "the backup was forgotten meanwhile");
        let mut report: BackupReport = backup::REPORTS.parse(row)?.ok_or_else(forgotten)?;
        if !report.answers.contains(&answer) {
            report.answers.insert(0, answer.clone());
            report.answers.truncate(ANSWERS_MAX);
            backup::REPORTS.set(row, Some(&report), now);
        }
        Ok(())
    };
    edit_report(cx, name, change).await
}
