//! Records the owner's answers to the question "Most of this bucket was deleted. Was that meant?"
//!
//! An answer lets the last copies of objects expire, so it covers only what the owner has seen.
//! Each bucket has a [`Consent`] with two run numbers for that. If run 7 has asked, `shown_run` is
//! 7, and a confirmation raises `agreed_run` to 7. A deletion that run 8 notices needs a new
//! answer.

use std::collections::BTreeSet;

use mews_admin_api::api::BackupAnswer;

use crate::{
    catalog,
    error::BackupError,
    folder::Folder,
    format::{BucketState, Consent, Identity},
};

/// What the owner says about a bucket. The `String` of a variant is the name by which the owner
/// calls the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// `--confirm-deletion`: the deletion that an earlier run has shown may expire.
    ConfirmDeletion(String),
    /// `--turns-over`: all deletions in the bucket may expire, also future ones.
    TurnsOver(String),
    /// `--protect`: ends `--turns-over`, so that future deletions need an answer again.
    Protect(String),
    /// An answer from `mews fix`, which the cluster passes on. The cluster may pass on the same
    /// answer to several runs. The answer may also concern another backup disk, if the owner swaps
    /// several disks at one path.
    Reported(BackupAnswer),
}

/// Enters the answers into `identity`, the state that the backup remembers. `buckets` are those of
/// this run. Returns a note for each confirmation that had nothing to confirm.
pub fn apply_answers(
    folder: &Folder,
    identity: &mut Identity,
    answers: &[Answer],
    buckets: &[BucketState],
) -> Result<Vec<String>, BackupError> {
    let mut folders = BTreeSet::from_iter(catalog::list_buckets(folder)?);
    folders.extend(identity.consents.keys().cloned());
    let find_folder = |name| find_bucket_folder(name, &folders, buckets);
    let consents = &mut identity.consents;
    let mut notes = Vec::new();
    for answer in answers {
        match answer {
            Answer::ConfirmDeletion(name) => {
                let consent = consents.entry(find_folder(name)?).or_default();
                if consent.shown_run > consent.agreed_run {
                    consent.agreed_run = consent.shown_run;
                } else {
                    notes.push(format!(
                        "--confirm-deletion {name} has no effect: it covers only a deletion that \
                         an earlier run has shown."
                    ));
                }
            }
            Answer::TurnsOver(name) => {
                consents.entry(find_folder(name)?).or_default().turns_over = true;
            }
            Answer::Protect(name) => {
                let consent = consents.entry(find_folder(name)?).or_default();
                if consent.turns_over {
                    consent.turns_over = false;
                    // The deletions up to now were covered by `--turns-over`.
                    consent.agreed_run = identity.last_run;
                }
            }
            Answer::Reported(reported) => {
                if let Some(consent) = consents.get_mut(&reported.bucket) {
                    apply_reported_answer(folder, consent, reported);
                }
            }
        }
    }
    Ok(notes)
}

/// Applies an answer from `mews fix`, if this very backup disk has asked the question, and has had
/// no answer to it yet.
fn apply_reported_answer(folder: &Folder, consent: &mut Consent, answer: &BackupAnswer) {
    let is_open = consent.agreed_run < answer.run && answer.run <= consent.shown_run;
    if is_open && read_run_start(folder, answer.run) == answer.noticed {
        consent.agreed_run = answer.run;
        consent.turns_over |= answer.turns_over;
    }
}

/// The folder of the bucket that the owner calls `name`. A deleted bucket is known only by its
/// folder, so `folders` come before the aliases and IDs of the existing `buckets`.
fn find_bucket_folder(
    name: &String,
    folders: &BTreeSet<String>,
    buckets: &[BucketState],
) -> Result<String, BackupError> {
    if folders.contains(name) {
        return Ok(name.clone());
    }
    match buckets.iter().find(|state| state.is_named(name)) {
        Some(state) => Ok(state.folder.clone()),
        None => Err(BackupError::UnknownBucket(name.clone())),
    }
}

/// The start time of a run; empty if the run's file is damaged. Two disks both have a run 7, but
/// not with the same start. So questions and answers identify a run by its number and its start.
pub fn read_run_start(folder: &Folder, run: u64) -> String {
    folder.read_run(run).map_or_default(|run| run.started)
}
