//! Protects the last copies after an accident: if most of a bucket has vanished, the backup asks
//! the owner, and the vanished objects do not expire until the owner agrees.
//!
//! Each run derives its questions anew from the catalog, the backup's index of versions. So neither
//! an interrupted run nor a lost file can make the backup forget a deletion. Only the owner's
//! answers are stored.

mod answer;
mod lifecycle;
mod purges;
mod spans;
mod survey;

pub use answer::{
    Answer, apply_answers, bind_turnover_to_buckets, end_turnover_of_vanished_buckets,
};
use lifecycle::StoredRules;
use mews_admin_api::api::BackupDeletion;
use mews_base::time::Timestamp;
use survey::{Loss, Survey};

use crate::{
    catalog::{self, Catalog},
    error::BackupError,
    folder::Folder,
    format::{Consent, Identity},
    kept::KeptRuns,
};

/// A deletion that awaits the owner's answer.
pub struct OpenDeletion {
    /// The question, as the owner sees it.
    pub shown: BackupDeletion,
    /// The oldest run whose objects have mostly vanished since. That run must not expire.
    pub first_run: u64,
    /// A few of the keys. Only their names tell the owner a rotation from an attack.
    pub vanished_keys: Vec<String>,
}

/// The result of a search through all buckets.
#[derive(Default)]
pub struct OpenDeletions {
    pub found: Vec<OpenDeletion>,
    /// Why the catalog of some bucket could not be read. That bucket may have a deletion, too.
    pub unreadable: Option<BackupError>,
}

/// Searches all buckets for deletions that the owner has not agreed to.
pub fn list_open_deletions(
    folder: &Folder,
    identity: &Identity,
    kept: &KeptRuns,
) -> Result<OpenDeletions, BackupError> {
    let mut deletions = OpenDeletions::default();
    for bucket in catalog::list_buckets(folder)? {
        match survey_bucket(folder, &bucket, identity, kept) {
            Ok(found) => deletions.found.extend(found),
            Err(error) => deletions.unreadable = Some(error),
        }
    }
    Ok(deletions)
}

/// Returns the questions for the report of a run.
///
/// `identity` is the state that the backup keeps between runs. The function records there that the
/// questions were shown. A later `--confirm-deletion` then covers these deletions, but none that
/// the owner has not seen.
///
/// `now` is the end of the present run. Of the clocks of this machine and of the store, the one
/// that is furthest behind counts: a clock that runs ahead must not make objects look expired.
pub fn ask_about_deletions(
    folder: &Folder,
    identity: &mut Identity,
    now: Timestamp,
) -> Result<Vec<OpenDeletion>, BackupError> {
    let mut kept = KeptRuns::read(folder)?;
    // The file of the present run does not have its end yet.
    kept.end_times.insert(identity.last_run, now);
    // An unreadable catalog needs no report here: the same run has met and reported it before.
    let questions = list_open_deletions(folder, identity, &kept)?.found;
    for OpenDeletion { shown, .. } in &questions {
        identity.consents.entry(shown.bucket.clone()).or_default().shown_run = shown.run;
    }
    Ok(questions)
}

/// Reads the catalog of one bucket, and returns the large deletion in it that awaits the owner's
/// answer, if there is one.
fn survey_bucket(
    folder: &Folder,
    bucket: &str,
    identity: &Identity,
    kept: &KeptRuns,
) -> Result<Option<OpenDeletion>, BackupError> {
    let consent = identity.consents.get(bucket).cloned().unwrap_or_default();
    if consent.turns_over {
        return Ok(None);
    }
    let catalog = Catalog::open(folder, bucket)?;
    if !catalog.may_have_old_versions()? {
        return Ok(None);
    }
    let rules = StoredRules::parse(kept.list_lifecycles(bucket), kept.end_times.clone());
    // A purge that an earlier release has noticed counts as agreed.
    let before_purges = identity.purges_from_run.map_or(u64::MAX, |run| run.saturating_sub(1));
    let agreed_run = consent.agreed_run.max(before_purges);
    let mut all_versions = Survey::new(Consent { agreed_run, ..consent.clone() }, rules.clone());
    let mut current_versions = Survey::new(consent, rules);
    let mut reader = catalog.read_keys("");
    while let Some(entries) = reader.next_key()? {
        current_versions.add_key(&entries, &spans::list_spans(&entries));
        all_versions.add_key(&entries, &purges::list_content_spans(&entries));
    }
    let full_listings = kept.list_full_listings(bucket);
    let find_loss = |survey: Survey| survey.find_loss(kept.find_oldest(bucket), &full_listings);
    let Some(loss) = choose_loss(find_loss(current_versions), find_loss(all_versions)) else {
        return Ok(None);
    };
    let shown = BackupDeletion {
        bucket: bucket.to_owned(),
        objects: loss.keys,
        run: loss.noticed_in_run,
        noticed: answer::read_run_start(folder, loss.noticed_in_run),
        restore_run: loss.restore_run,
        dir: None,
    };
    Ok(Some(OpenDeletion { shown, first_run: loss.first_run, vanished_keys: loss.examples }))
}

/// Chooses the loss to ask about, because a bucket has one question at a time. The loss of
/// `current` objects takes precedence, but it also keeps the runs that have the `purged` versions.
fn choose_loss(current: Option<Loss>, purged: Option<Loss>) -> Option<Loss> {
    match (current, purged) {
        (Some(current), Some(purged)) => {
            Some(Loss { first_run: current.first_run.min(purged.first_run), ..current })
        }
        (current, None) => current,
        // A question without objects is about purged versions: see `BackupDeletion::is_purge`.
        (None, Some(purged)) => Some(Loss { keys: 0, ..purged }),
    }
}
