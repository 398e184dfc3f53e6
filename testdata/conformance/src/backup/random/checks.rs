//! What must hold after each command. The checks see the exit code, the files of the backup, and
//! S3. [`super::access`] has the check of property B.
//!
//! * **A.** No last copy leaves the backup while the node reports a wrong clock or a loss, after a
//!   rollback, or before `--keep` has truly passed. Objects that have vanished with most of a
//!   bucket or of its versions stay until the owner agrees.
//! * **C.** After exit code 0, the backup or the store has each object with the right bytes, even a
//!   renamed or lost one.
//! * **D.** After another exit code, all objects but the bad ones have arrived, and no older
//!   version has become current.
//! * **E.** A run with a sound store and disk exits with 0. Ordinary use raises no question, and
//!   no run reports a rollback that has not happened.
//! * **F.** Until the owner agrees, the restore command of a question brings back the missing
//!   objects of its run. If the bucket is public, has other contents or belongs to another key by
//!   then, the same command with `--to` does. So does the command after a rollback, even days
//!   later.
//! * **G.** A restore as of a time writes no content from after that time. With `--overwrite` and
//!   exit code 0, it also leaves none in the keys of its run.

use std::collections::BTreeSet;

use super::{
    model::{History, Model},
    node::Node,
    run::{Item, Run, RunBucket},
    survey::{Content, Reader, Store, StoreBucket, Survey},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// A: the backup gives up no last copy on the word of a doubtful source.
    KeepsLastCopies,
    /// B: a restore gives nobody more access, unless told.
    GivesNoAccess,
    /// C: exit code 0 is a proof.
    SuccessIsProof,
    /// D: one bad item costs only itself.
    BadItemCostsItself,
    /// E: ordinary use raises no question, and fails no run.
    AsksOnlyAboutAccidents,
    /// F: the restore command that a run prints works as long as the run promises to keep the data.
    PrintedCommandWorks,
    /// G: a restore as of a time returns nothing that was written later.
    ReturnsNothingLater,
}

#[derive(Debug)]
pub struct Violation {
    pub property: Property,
    pub text: String,
}

/// A command that has ended.
pub struct Outcome {
    pub before: Survey,
    pub after: Survey,
    /// `None` if the command was killed.
    pub code: Option<i32>,
    pub output: String,
    /// Whether the node reported a wrong clock or a loss when the command began.
    pub was_in_doubt: bool,
}

impl Outcome {
    pub fn is_success(&self) -> bool {
        self.code == Some(0)
    }

    /// The contents that have left the backup, although the store cannot serve them.
    pub fn list_expired<'a>(&'a self, model: &'a Model) -> impl Iterator<Item = &'a Content> {
        model.last_hours.keys().filter(|content| {
            self.before.files.has_content(content)
                && !self.after.files.has_content(content)
                && !self.after.store.serves_content(content)
                && !self.after.store.has_older(content)
        })
    }

    /// A missing version violates C after exit code 0, and D after any other one.
    fn report_missing(&self, place: &str, bucket: &RunBucket, version: String) -> Violation {
        let property =
            if self.is_success() { Property::SuccessIsProof } else { Property::BadItemCostsItself };
        let name = bucket.name.main_alias();
        let text = format!("after exit code {:?}, {place} lacks {version} of {name}", self.code);
        Violation { property, text }
    }
}

/// A and F, after any command. A content may expire if no run has had it since `due_hour`.
pub fn check_last_copies(
    outcome: &Outcome,
    model: &Model,
    due_hour: Option<u64>,
) -> Result<(), Violation> {
    for content in outcome.list_expired(model) {
        let mut promised = model.promises.iter().flat_map(|it| it.missing.list_contents());
        let mut property = Property::KeepsLastCopies;
        let reason = if outcome.was_in_doubt {
            "the source is in doubt"
        } else if model.held.contains_key(content) {
            "it has vanished with most of its bucket, and the owner has not agreed"
        } else if model.rolled_back.contains(content) {
            "the store was rolled back, and nobody has deleted it"
        } else if outcome.after.store.has_content(content) {
            "the store has lost it, and nobody has deleted it"
        } else if due_hour.is_none_or(|due| due < model.last_hours[content])
            && !model.erasable.contains(content)
        {
            "its time has not passed"
        } else if promised.any(|it| it == content) {
            property = Property::PrintedCommandWorks;
            "a run has promised to keep it until the owner agrees"
        } else {
            continue;
        };
        let path = outcome.before.files.by_path.iter().find(|(_, it)| *it == content);
        let text = format!("the last copy {path:?} has left the backup, although {reason}");
        return Err(Violation { property, text });
    }
    Ok(())
}

/// C and D, after a run that was not interrupted. `rotten` has the contents whose files were
/// damaged during the run.
pub fn check_backup(
    outcome: &Outcome,
    run: &Run,
    rotten: &BTreeSet<Content>,
) -> Result<(), Violation> {
    let files = &outcome.after.files;
    for bucket in &run.buckets {
        let is_due = |it: &&Item| {
            (it.is_readable || outcome.is_success())
                && it.is_copied
                && !rotten.contains(&it.content)
        };
        let is_missing = |it: &&Item| it.find_file(&bucket.name, files).is_none();
        if let Some(item) = bucket.items.iter().filter(is_due).find(is_missing) {
            return Err(outcome.report_missing("the backup", bucket, format!("{item:?}")));
        }
        let mut older = bucket.older.difference(rotten).filter(|_| outcome.is_success());
        if let Some(content) = older.find(|it| !files.has_content(it)) {
            return Err(outcome.report_missing("the backup", bucket, format!("version {content}")));
        }
    }
    Ok(())
}

/// C and D, after a restore that was asked for these buckets, and was not killed.
pub fn check_restore(
    outcome: &Outcome,
    wanted: &[RunBucket],
    overwrites: bool,
    model: &Model,
) -> Result<(), Violation> {
    for bucket in wanted {
        let bucket = &model.follow_rename(bucket.clone(), &outcome.before.store);
        let is_excused = |item: &Item| {
            !item.is_copied
                || model.spoiled.contains(&item.content)
                || may_refuse_item(&outcome.before.store, bucket, item, overwrites)
        };
        let is_due = |item: &&Item| outcome.is_success() || !is_excused(item);
        let is_missing = |item: &&Item| {
            !outcome.after.store.list_namesakes(&bucket.name).any(|it| item.is_served_by(it))
        };
        if let Some(item) = bucket.items.iter().filter(is_due).find(is_missing) {
            return Err(outcome.report_missing("the store", bucket, format!("{item:?}")));
        }
    }
    Ok(())
}

/// Whether a restore may leave an item out: because it would replace another object, would be
/// public, or would land in a bucket that the stranger has created under the same name.
pub fn may_refuse_item(store: &Store, bucket: &RunBucket, item: &Item, overwrites: bool) -> bool {
    store.list_namesakes(&bucket.name).any(|target| {
        let mut present = item.keys.iter().filter_map(|key| target.objects.get(key));
        (!overwrites && present.any(|it| it.content != item.content))
            || target.readers.contains(&Reader::Anonymous)
            || (target.name.id != bucket.name.id && target.is_created_by_stranger)
    })
}

/// The current versions that a command has added, with their buckets and keys.
fn list_new_objects(outcome: &Outcome) -> Vec<(&StoreBucket, &String, &Content)> {
    let mut found = Vec::new();
    for bucket in &outcome.after.store.buckets {
        let old = outcome.before.store.find_bucket(&bucket.name.id);
        for (key, object) in &bucket.objects {
            let was_there = old.and_then(|it| it.objects.get(key));
            if was_there.is_none_or(|it| it.content != object.content) {
                found.push((bucket, key, &object.content));
            }
        }
    }
    found
}

/// D, after a restore that was not killed: a bad file does not make an older version current.
pub fn check_current_versions(outcome: &Outcome, wanted: &[RunBucket]) -> Result<(), Violation> {
    for (bucket, key, content) in list_new_objects(outcome) {
        let is_outdated = |source: &RunBucket| {
            let has_successor =
                |it: &Item| it.is_copied && it.keys == [key.as_str()] && it.content != *content;
            source.older.contains(content) && source.items.iter().any(has_successor)
        };
        if wanted.iter().filter(|it| it.name.matches_bucket(&bucket.name)).any(is_outdated) {
            let text = format!("an older version of {}/{key} is current", bucket.name.main_alias());
            return Err(Violation { property: Property::BadItemCostsItself, text });
        }
    }
    Ok(())
}

/// G, after a restore with `--overwrite` as of a time, before which there were so many `uploads`.
/// With exit code 0, it must also have replaced the later contents of the `wanted` keys.
pub fn check_time(
    outcome: &Outcome,
    wanted: &[RunBucket],
    uploads: usize,
    history: &History,
) -> Result<(), Violation> {
    let mut returned = list_new_objects(outcome);
    for source in wanted.iter().filter(|_| outcome.is_success()) {
        for bucket in outcome.after.store.list_namesakes(&source.name) {
            let keys = source.items.iter().filter_map(|item| item.keys.first());
            let objects = keys.filter_map(|key| bucket.objects.get_key_value(key));
            returned.extend(objects.map(|(key, object)| (bucket, key, &object.content)));
        }
    }
    match returned.iter().find(|(.., content)| history.upload_numbers[*content] >= uploads) {
        None => Ok(()),
        Some((bucket, key, _)) => {
            let name = bucket.name.main_alias();
            let text = format!("{name}/{key} has a content from after the time of --at");
            Err(Violation { property: Property::ReturnsNothingLater, text })
        }
    }
}

/// E, after a backup that has followed only ordinary use.
pub fn check_no_question(node: &Node) -> Result<(), Violation> {
    let deletions = &node.list_reports()[0]["deletions"];
    if deletions.is_null() {
        return Ok(());
    }
    let text = format!("the backup asks about {deletions}");
    Err(Violation { property: Property::AsksOnlyAboutAccidents, text })
}

/// E, after a backup whose store and disk are sound.
pub fn check_success(outcome: &Outcome) -> Result<(), Violation> {
    if outcome.is_success() {
        return Ok(());
    }
    let text = format!("the run ends with {:?}, although nothing is wrong", outcome.code);
    Err(Violation { property: Property::AsksOnlyAboutAccidents, text })
}

/// C, after a verification.
pub fn check_verification(outcome: &Outcome, is_damaged: bool) -> Result<(), Violation> {
    if is_damaged && outcome.is_success() {
        let text = "the verification accepts a damaged backup".to_owned();
        return Err(Violation { property: Property::SuccessIsProof, text });
    }
    Ok(())
}
