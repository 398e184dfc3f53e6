//! If most of a bucket has vanished, the backup keeps those objects until the owner agrees. This
//! module prints that question, and collects the owner's answers for the next run.

use std::path::Path;

use mews_admin_api::api::{BackupDeletion, BackupResp};
use mews_backup::{Answer, RunReport};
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

/// `keys` are a few of those that have vanished.
fn describe_deletion(deletion: &BackupDeletion, keys: &[String]) -> String {
    let examples = Vec::from_iter(keys.iter().map(|key| quote(key))).join(", ");
    if deletion.is_purge() {
        return format!(
            "Most versions in the bucket {} were permanently deleted, such as those of \
             {examples}. They stay in the backup until you agree, even after a restore into a new \
             bucket.",
            deletion.bucket
        );
    }
    format!(
        "Most of the bucket {} was deleted or overwritten: {}, such as {examples}. They stay in \
         the backup until you agree.",
        deletion.bucket,
        format_count(deletion.objects, "object", "objects")
    )
}

/// A warning for each deletion in the backup at `dir`, with each possible answer, the safest first.
///
/// An answer is a flag, and no whole `mews backup` command. Such a command would lack the owner's
/// `--bucket` and `--exclude`, and so would copy what must stay off this disk.
pub fn show_deletions(report: &RunReport, dir: &Path) -> Page {
    report.deletions.iter().fold(Page::new(), |page, deletion| {
        let bucket = quote(&deletion.bucket);
        let keys = report.vanished_keys.get(&deletion.bucket).map_or_default(Vec::as_slice);
        let here = BackupDeletion { dir: Some(dir.display().to_string()), ..deletion.clone() };
        page.warning(describe_deletion(deletion, keys)).lines([
            format!("  A mistake:        {}", here.format_recovery()),
            format!(
                "  It was meant:     add --confirm-deletion {bucket} to your backup command once, \
                 or answer in `mews fix`"
            ),
            format!(
                "  It is by design:  add --turns-over {bucket} if you expect this every time; it \
                 ends the protection of this bucket, also for these objects"
            ),
        ])
    })
}
