//! Counts what one run of a backup has done and left out, and puts that into words.
//!
//! An *omission* is something that the backup should have but lacks, such as an unreadable object.
//! Any omission makes the run incomplete, and the exit code 1. So does a store that reports lost
//! data or was rolled back, because its listings then prove nothing.

use std::{collections::BTreeMap, time::Duration};

use mews_admin_api::api::BackupDeletion;
use mews_base::{plural::format_count, size::BinarySize, span::spell_duration};

use crate::{
    error::BackupError,
    format::{Entry, FOUND_DIR, MissingReason, format_version},
    rollback::Recovery,
    source::Coverage,
};

/// Further findings are only counted, so that memory stays bounded.
const LISTED_FINDINGS_MAX: usize = 1000;

/// A list of things that are missing or damaged. The texts contain object keys, so they must be
/// escaped before they are printed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    pub count: u64,
    /// The descriptions of the first findings.
    pub texts: Vec<String>,
}

impl Findings {
    pub fn add(&mut self, text: String) {
        self.count += 1;
        if self.texts.len() < LISTED_FINDINGS_MAX {
            self.texts.push(text);
        }
    }

    /// Forgets all findings after the first `count`.
    pub(crate) fn truncate(&mut self, count: u64) {
        self.count = count;
        self.texts.truncate(usize::try_from(count).unwrap_or(usize::MAX));
    }

    /// A line for each described finding, and a last line that counts the others.
    pub fn to_lines(&self) -> Vec<String> {
        let mut lines = self.texts.clone();
        let more = self.count - self.texts.len() as u64;
        if more > 0 {
            lines.push(format!("and {more} more"));
        }
        lines
    }
}

/// How far a run is. Each version and each delete marker counts as one object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunProgress {
    /// The number of objects that were compared with the backup.
    pub objects: u64,
    /// The size of the compared objects.
    pub bytes: u64,
    pub copied: u64,
    pub copied_bytes: u64,
}

impl RunProgress {
    pub fn format_line(&self, elapsed: Duration) -> String {
        let rate = (self.copied_bytes as f64 / elapsed.as_secs_f64().max(0.001)) as u64;
        let Self { objects, copied, copied_bytes, .. } = *self;
        let bytes = BinarySize(copied_bytes);
        let rate = BinarySize(rate);
        format!("compared {}, copied {copied}, {bytes}, {rate}/s", format_objects(objects))
    }
}

/// What a run has deleted for good.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expired {
    pub runs: u64,
    /// The number of deleted or replaced contents whose files were removed.
    pub objects: u64,
    pub bytes: u64,
}

/// The counters of a report at one moment. A run may list a bucket several times, and returns to a
/// checkpoint before each listing, so that no object counts twice.
#[derive(Clone, Copy)]
pub(crate) struct Checkpoint {
    pub objects: u64,
    pub bytes: u64,
    pub newly_gone: u64,
    pub left_in_place: u64,
    pub omissions: u64,
    pub lasting_omissions: u64,
}

#[derive(Clone, Debug, Default)]
pub struct RunReport {
    /// The number of the run.
    pub run: u64,
    pub progress: RunProgress,
    /// The number of versions that were deleted or changed in the store since the last run.
    pub newly_gone: u64,
    /// The number of files that were missing or damaged in the backup, and were copied again.
    pub repaired: u64,
    /// The number of unknown files that were moved away, because an object needed their path.
    pub set_aside: u64,
    /// Whether the run was for some buckets only (`--bucket`).
    pub is_selective: bool,
    /// Whether the backup is made without `--keys`. That is a choice, and so no omission.
    pub lacks_keys: bool,
    /// Whether the source was the whole store or only a part, and whether the store has reported
    /// lost data.
    pub coverage: Coverage,
    /// Whether the store was rolled back. `coverage` is then `AfterLoss`.
    pub is_rolled_back: bool,
    /// What the owner can do, if `coverage` is `AfterLoss`.
    pub recovery: Option<Recovery>,
    /// How long deleted objects stay in the backup.
    pub keep: Duration,
    pub expired: Expired,
    /// Why no old run and no deleted object was allowed to expire, such as a wrong clock.
    pub doubt: Option<String>,
    /// The IO error on the file of an earlier run.
    pub unreadable_run: Option<BackupError>,
    /// Large deletions. Their objects stay in the backup until the owner agrees.
    pub deletions: Vec<BackupDeletion>,
    /// A few of the vanished keys for the bucket of each deletion. The store does not get them,
    /// because its alerts would then have the names of objects.
    pub vanished_keys: BTreeMap<String, Vec<String>>,
    /// The buckets that clients still changed while the run listed them for the last time.
    pub changing: Vec<String>,
    /// The number of objects that the source no longer lists, but that the backup does not take for
    /// deleted. That happens after a reported loss, during a restore, or in a partial export.
    pub left_in_place: u64,
    /// Remarks that do not make the run fail.
    pub notes: Vec<String>,
    pub omissions: Findings,
    /// The number of omissions that each further run will have, too, such as objects with SSE-C.
    pub lasting_omissions: u64,
    /// Why the run has ended early.
    pub abort: Option<BackupError>,
}

impl RunReport {
    /// Remembers the counters, for [`Self::return_to`].
    pub(crate) fn take_checkpoint(&self) -> Checkpoint {
        Checkpoint {
            objects: self.progress.objects,
            bytes: self.progress.bytes,
            newly_gone: self.newly_gone,
            left_in_place: self.left_in_place,
            omissions: self.omissions.count,
            lasting_omissions: self.lasting_omissions,
        }
    }

    /// Forgets what was compared since the checkpoint. What was copied since stays counted.
    pub(crate) fn return_to(&mut self, checkpoint: Checkpoint) {
        self.progress.objects = checkpoint.objects;
        self.progress.bytes = checkpoint.bytes;
        self.newly_gone = checkpoint.newly_gone;
        self.left_in_place = checkpoint.left_in_place;
        self.omissions.truncate(checkpoint.omissions);
        self.lasting_omissions = checkpoint.lasting_omissions;
    }

    /// Counts the entries that one key has in the catalog after this run, and adds an omission for
    /// each version whose content the backup lacks.
    pub(crate) fn count_entries(&mut self, bucket: &str, entries: &[Entry]) {
        for entry in entries {
            let is_newly_gone = entry.gone_in_run == Some(self.run) && entry.first_run < self.run;
            if entry.is_present() {
                self.progress.objects += 1;
                self.progress.bytes += entry.object.size;
            } else if is_newly_gone {
                self.newly_gone += 1;
            }
            let Some(reason) = &entry.missing else { continue };
            // A version that the store has deleted is an omission only if the backup has lost its
            // file, and only in the run that notices the deletion.
            if entry.is_present() || (is_newly_gone && *reason == MissingReason::LostFile) {
                self.omissions.add(format!("{}: {reason}", format_version(bucket, &entry.object)));
                if reason.is_lasting() {
                    self.lasting_omissions += 1;
                }
            }
        }
    }

    /// Turns an error that concerns only this bucket into an omission, so that the run can go on.
    /// Returns any other error.
    pub(crate) fn contain_error(
        &mut self,
        bucket: &str,
        result: Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        match result {
            Err(error) if error.is_local() => {
                self.omissions.add(format!("bucket {bucket}: {error}"));
                Ok(())
            }
            result => result,
        }
    }

    /// Whether the run is incomplete only for reasons that a repetition cannot cure: objects that
    /// no run can copy, or a loss that the store reports until its owner has dealt with it.
    pub fn is_retry_useless(&self) -> bool {
        self.abort.is_none()
            && self.describe_failure().is_some()
            && self.omissions.count == self.lasting_omissions
    }

    fn advise_after_rollback(&self) -> Option<String> {
        self.recovery.as_ref().filter(|_| self.is_rolled_back).map(Recovery::advise_after_rollback)
    }

    /// Why the backup is not complete, in one line. `None` after a successful run.
    pub fn describe_failure(&self) -> Option<String> {
        if let Some(error) = &self.abort {
            return Some(error.to_string());
        }
        match (self.omissions.texts.first(), self.omissions.count) {
            (Some(first), 1) => Some(format!("incomplete: {first}")),
            (Some(first), count) => Some(format!("incomplete in {count} places, such as {first}")),
            (None, _) if let Some(advice) = self.advise_after_rollback() => {
                Some(format!("the store was rolled back to an earlier state. {advice}"))
            }
            (None, _) if self.coverage == Coverage::AfterLoss => Some(
                "the store reports lost data, so the backup may be incomplete; see `mews fix`"
                    .to_owned(),
            ),
            (None, _) => self.unreadable_run.as_ref().map(|error| {
                format!("{error}. Check its disk. If the file stays unreadable, delete it")
            }),
        }
    }

    /// The last lines that a run prints. The caller prints the omissions before them.
    pub fn summarize(&self) -> Vec<String> {
        let mut lines = self.notes.clone();
        lines.extend(self.changing.iter().map(|bucket| {
            format!(
                "The bucket {bucket} kept changing during the run. An object that was renamed \
                 meanwhile may be missing until the next run."
            )
        }));
        if self.left_in_place > 0 {
            let left_in_place = format_objects(self.left_in_place);
            lines.push(if self.is_rolled_back {
                format!("Missing or older in the store, and left in place: {left_in_place}.")
            } else if let Some(Recovery { command, .. }) = &self.recovery {
                format!(
                    "Gone from the store, which reports lost data, and left in place: \
                     {left_in_place}. `{command}` brings them back."
                )
            } else if self.coverage == Coverage::Whole {
                format!("Missing during an unfinished restore, and left in place: {left_in_place}.")
            } else {
                format!("Missing or older in these sources, and left as before: {left_in_place}.")
            });
        }
        // The advice is a line of its own only if the run has failed for another reason, too.
        // Otherwise, `describe_failure` includes it.
        if let Some(advice) = self.advise_after_rollback()
            && (self.abort.is_some() || self.omissions.count > 0)
        {
            lines.push(format!("The store was rolled back to an earlier state. {advice}."));
        }
        lines.extend(self.doubt.iter().map(|reason| format!("Nothing has expired: {reason}.")));
        if self.expired != Expired::default() {
            let Expired { runs, objects, bytes } = self.expired;
            lines.push(format!(
                "Expired, and deleted for good: {}, with {}, {}.",
                format_count(runs, "earlier run", "earlier runs"),
                format_objects(objects),
                BinarySize(bytes)
            ));
        }
        if self.repaired > 0 {
            let repaired = format_objects(self.repaired);
            lines.push(format!("Missing or damaged in the backup, and copied again: {repaired}."));
        }
        if self.set_aside > 0 {
            let Self { run, set_aside, .. } = self;
            lines.push(format!(
                "Unknown files in the place of objects, moved to {FOUND_DIR}/{run}: {set_aside}."
            ));
        }
        if self.newly_gone > 0 {
            let newly_gone = format_objects(self.newly_gone);
            let keep = spell_duration(self.keep);
            let keep = if self.deletions.is_empty() { keep } else { format!("at least {keep}") };
            lines.push(format!(
                "Deleted or changed in the store, and kept for {keep}: {newly_gone}."
            ));
        }
        lines.push(self.format_result());
        lines
    }

    /// The very last line: how much was copied, and whether the backup is complete.
    fn format_result(&self) -> String {
        let RunProgress { objects, bytes, copied, copied_bytes } = self.progress;
        let copied = format!("{}, {}", format_objects(copied), BinarySize(copied_bytes));
        let all = format!("{}, {}", format_objects(objects), BinarySize(bytes));
        let state = if self.abort.is_some() || self.omissions.count > 0 {
            "The backup is incomplete".to_owned()
        } else if self.coverage == Coverage::AfterLoss {
            format!(
                "The store may have lost objects; the backup has all that it still lists: {all}"
            )
        } else if self.is_selective {
            format!("The selected buckets are complete: {all}")
        } else {
            format!("The backup is complete: {all}")
        };
        let mut line = format!("Run {} copied {copied}. {state}.", self.run);
        if self.lacks_keys {
            line += " The access keys are left out; add --keys to include them.";
        }
        line
    }
}

pub fn format_objects(count: u64) -> String {
    format_count(count, "object", "objects")
}

/// Formats the time between two runs: in hours below three days, and otherwise in days.
pub fn format_pause(pause: Duration) -> String {
    match pause.as_secs() / 3600 {
        hours @ ..72 => format!("{hours} hours"),
        hours => format!("{} days", hours / 24),
    }
}
