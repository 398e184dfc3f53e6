//! Records the owner's answers to the question "Most of this bucket was deleted. Was that meant?"
//!
//! An answer lets the last copies of objects expire, so it covers only what the owner has seen.
//! Each bucket has a [`Consent`] with two run numbers for that. If run 7 has asked, `shown_run` is
//! 7, and a confirmation raises `agreed_run` to 7. A deletion that run 8 notices needs a new
//! answer.
//!
//! `--turns-over` covers future deletions, too, but only in one bucket. It ends when that bucket
//! vanishes, so that another bucket does not inherit it with the name.

use std::collections::{BTreeMap, BTreeSet};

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
    let consents = &mut identity.consents;
    let mut notes = Vec::new();
    for answer in answers {
        match answer {
            Answer::ConfirmDeletion(name) => {
                let consent = find_consent(consents, name, &folders, buckets)?;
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
                find_consent(consents, name, &folders, buckets)?.turns_over = true;
            }
            Answer::Protect(name) => {
                end_turnover(find_consent(consents, name, &folders, buckets)?, identity.last_run);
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

/// Ends `--turns-over`, which has covered the deletions that runs up to `last_run` notice.
fn end_turnover(consent: &mut Consent, last_run: u64) {
    if consent.turns_over {
        consent.turns_over = false;
        consent.bucket_id = None;
        consent.agreed_run = last_run;
    }
}

/// Acts like `--protect` for each folder whose bucket has vanished, or was replaced by another one.
/// `buckets` are those of this run. Call it before [`apply_answers`], which may renew the consent.
pub fn end_turnover_of_vanished_buckets(identity: &mut Identity, buckets: &[BucketState]) {
    for (folder, consent) in &mut identity.consents {
        let Some(id) = &consent.bucket_id else { continue };
        if !buckets.iter().any(|state| state.folder == *folder && state.bucket.id == *id) {
            end_turnover(consent, identity.last_run);
        }
    }
}

/// Records for which bucket each `--turns-over` holds. For a bucket that has vanished, it covers
/// the deletions up to this `run`, and ends.
///
/// `selected` has the folders that the run copies. The other `buckets` are from earlier runs, and
/// after `--adopt` still have the IDs of the former store.
pub fn bind_turnover_to_buckets(
    identity: &mut Identity,
    buckets: &[BucketState],
    selected: &BTreeSet<String>,
    run: u64,
) {
    for (folder, consent) in identity.consents.iter_mut().filter(|(_, it)| it.turns_over) {
        match buckets.iter().find(|state| state.folder == *folder) {
            Some(state) if selected.contains(folder) => {
                consent.bucket_id = Some(state.bucket.id.clone());
            }
            Some(_) => {}
            None => end_turnover(consent, run),
        }
    }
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

/// The consent for the bucket that the owner calls `name`. Questions name a bucket by its folder,
/// so `folders` come first, then the aliases and IDs of the existing `buckets`, and last the names
/// that earlier answers have used for a deleted one.
fn find_consent<'a>(
    consents: &'a mut BTreeMap<String, Consent>,
    name: &String,
    folders: &BTreeSet<String>,
    buckets: &[BucketState],
) -> Result<&'a mut Consent, BackupError> {
    let existing = buckets.iter().find(|state| state.is_named(name)).map(|state| &state.folder);
    let former = consents.iter().find(|(_, it)| it.other_names.contains(name)).map(|it| it.0);
    let folder = folders.get(name).or(existing).or(former).cloned();
    let folder = folder.ok_or_else(|| BackupError::UnknownBucket(name.clone()))?;
    let other_name = (folder != *name).then(|| name.clone());
    let consent = consents.entry(folder).or_default();
    consent.other_names.extend(other_name);
    Ok(consent)
}

/// The start time of a run; empty if the run's file is damaged. Two disks both have a run 7, but
/// not with the same start. So questions and answers identify a run by its number and its start.
pub fn read_run_start(folder: &Folder, run: u64) -> String {
    folder.read_run(run).map_or_default(|run| run.started)
}
