//! If most of a bucket has vanished, the backup keeps those objects until the owner agrees. This
//! module prints that question, and collects the owner's answers for the next run.

use std::path::Path;

use mews_admin_api::api::{BackupDeletion, BackupResp};
use mews_backup::Answer;
use mews_base::{plural::format_count, shell::quote};

use super::args::BackupArgs;
use crate::page::Page;

/// The owner's answers about large deletions. First come the answers from `mews fix`, which the
/// cluster has stored in its `reports` about this backup. Then come the answers on the command
/// line. With `--every`, only the first run obeys `--confirm-deletion`: later runs would confirm
/// deletions that the owner has never seen.
pub fn list_answers(args: &BackupArgs, reports: &[BackupResp], is_first_run: bool) -> Vec<Answer> {
    let reported = reports.iter().flat_map(|report| &report.answers);
    let mut answers: Vec<_> = reported.cloned().map(Answer::Reported).collect();
    if is_first_run {
        answers.extend(args.confirm_deletion.iter().cloned().map(Answer::ConfirmDeletion));
    }
    answers.extend(args.turns_over.iter().cloned().map(Answer::TurnsOver));
    answers.extend(args.protect.iter().cloned().map(Answer::Protect));
    answers
}

fn describe_deletion(deletion: &BackupDeletion) -> String {
    if deletion.is_purge() {
        return format!(
            "Most versions in the bucket {} were permanently deleted. They stay in the backup \
             until you agree, even after a restore into a new bucket.",
            deletion.bucket
        );
    }
    format!(
        "Most of the bucket {} was deleted or overwritten: {}. They stay in the backup until you \
         agree.",
        deletion.bucket,
        format_count(deletion.objects, "object", "objects")
    )
}

/// A warning for each deletion in the backup at `dir`, with the command for each possible answer.
pub fn show_deletions(deletions: &[BackupDeletion], dir: &Path) -> Page {
    let path = dir.display().to_string();
    let dir = quote(&path);
    deletions.iter().fold(Page::new(), |page, deletion| {
        let bucket = quote(&deletion.bucket);
        let here = BackupDeletion { dir: Some(path.clone()), ..deletion.clone() };
        page.warning(describe_deletion(deletion)).lines([
            format!("  A mistake:        {}", here.format_recovery()),
            format!("  It was meant:     mews backup {dir} --confirm-deletion {bucket}"),
            format!("  It is by design:  mews backup {dir} --turns-over {bucket}"),
        ])
    })
}
