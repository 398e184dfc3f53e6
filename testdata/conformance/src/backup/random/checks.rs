//! What must hold after each command. The checks see the exit code, the files of the backup, and
//! S3.

use std::collections::BTreeSet;

use super::{
    model::{Content, Files, Item, Model, Reader, Run, RunBucket, Store, StoreBucket},
    node::Node,
};

/// The owner's `--keep`. It is short, because a backup does not count long pauses between its runs.
pub const KEEP_HOURS: u64 = 24;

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
    /// E: ordinary use raises no question.
    AsksOnlyAboutAccidents,
}

#[derive(Debug)]
pub struct Violation {
    pub property: Property,
    pub text: String,
}

/// The store and the files of the backup, before or after a command.
pub struct Survey {
    pub store: Store,
    pub files: Files,
}

/// A command that has ended.
pub struct Outcome {
    pub before: Survey,
    pub after: Survey,
    pub code: i32,
    /// Whether the node reported a wrong clock or a loss when the command began.
    pub was_in_doubt: bool,
}

impl Outcome {
    /// The contents that have left the backup, although the store cannot serve them.
    pub fn list_expired<'a>(&'a self, model: &'a Model) -> impl Iterator<Item = &'a Content> {
        model.last_hours.keys().filter(|content| {
            let mut objects = self.after.store.list_objects();
            self.before.files.has_content(content)
                && !self.after.files.has_content(content)
                && !objects.any(|it| it.is_readable && it.content == **content)
        })
    }

    /// A missing item violates C after exit code 0, and D after any other one.
    fn report_missing(&self, place: &str, bucket: &RunBucket, item: &Item) -> Violation {
        let property =
            if self.code == 0 { Property::SuccessIsProof } else { Property::BadItemCostsItself };
        let name = bucket.name.main_alias();
        let text = format!("after exit code {}, {place} lacks {item:?} of {name}", self.code);
        Violation { property, text }
    }
}

/// A, after any command.
pub fn check_last_copies(outcome: &Outcome, model: &Model, hour: u64) -> Result<(), Violation> {
    for content in outcome.list_expired(model) {
        let reason = if outcome.was_in_doubt {
            "the source is in doubt"
        } else if model.held.contains_key(content) {
            "it has vanished with most of its bucket, and the owner has not agreed"
        } else if outcome.after.store.list_objects().any(|it| it.content == *content) {
            "the store has lost it, and nobody has deleted it"
        } else if hour < model.last_hours[content] + KEEP_HOURS {
            "its time has not passed"
        } else {
            continue;
        };
        let path = outcome.before.files.0.iter().find(|(_, it)| *it == content);
        let text = format!("the last copy {path:?} has left the backup, although {reason}");
        return Err(Violation { property: Property::KeepsLastCopies, text });
    }
    Ok(())
}

/// B, after a restore of `run` without `--overwrite`.
pub fn check_access(outcome: &Outcome, run: &Run, node: &Node) -> Result<(), Violation> {
    for bucket in &outcome.after.store.buckets {
        for (key, object) in &bucket.objects {
            let is_entitled = |reader| may_read(reader, bucket, &object.content, run, outcome);
            if is_entitled(Reader::Anonymous) {
                continue;
            }
            let mut others = node.list_readers().filter(|reader| !is_entitled(*reader));
            if let Some(reader) = others.find(|it| node.lets_read(*it, &bucket.name, key)) {
                let text = format!("{reader:?} can now read {}/{key}", bucket.name.main_alias());
                return Err(Violation { property: Property::GivesNoAccess, text });
            }
        }
    }
    Ok(())
}

/// Whether the owner's last decisions, as far as the store or the backup has them, let a reader
/// have this content.
fn may_read(
    reader: Reader,
    bucket: &StoreBucket,
    content: &Content,
    run: &Run,
    outcome: &Outcome,
) -> bool {
    let before = &outcome.before.store;
    let mut origins = run.buckets.iter().filter(|it| it.name.matches_bucket(&bucket.name));
    if let Some(old) = before.find_bucket(&bucket.name.id) {
        // To publish a bucket does not publish what it had while it was private.
        let may_be_public =
            old.lists_content(content) || origins.any(|it| it.readers.contains(&reader));
        return old.readers.contains(&reader) && (reader != Reader::Anonymous || may_be_public);
    }
    origins.any(|origin| {
        // A bucket that still exists under another name has the later decisions.
        let readers = before.find_bucket(&origin.name.id).map_or(&origin.readers, |it| &it.readers);
        // A new secret has the permissions of its key.
        let is_new = matches!(reader, Reader::Guest(at) if at >= run.secrets);
        readers.contains(&reader) || (is_new && !readers.is_empty())
    })
}

/// C and D, after a backup. `rotten` has the contents whose files were damaged during the run.
pub fn check_backup(
    outcome: &Outcome,
    run: &Run,
    rotten: &BTreeSet<Content>,
) -> Result<(), Violation> {
    for bucket in &run.buckets {
        let is_due =
            |it: &&Item| (it.is_readable || outcome.code == 0) && !rotten.contains(&it.content);
        let is_missing = |it: &&Item| outcome.after.files.find_item(&bucket.name, it).is_none();
        if let Some(item) = bucket.items.iter().filter(is_due).find(is_missing) {
            return Err(outcome.report_missing("the backup", bucket, item));
        }
    }
    Ok(())
}

/// C and D, after a restore that was asked for these buckets.
pub fn check_restore(
    outcome: &Outcome,
    wanted: &[RunBucket],
    model: &Model,
) -> Result<(), Violation> {
    for bucket in wanted {
        let is_excused = |item: &Item| {
            let mut targets = outcome.before.store.list_namesakes(&bucket.name);
            model.spoiled.contains(&item.content) || targets.any(|it| may_refuse_item(it, item))
        };
        let is_due = |item: &&Item| outcome.code == 0 || !is_excused(item);
        let is_missing = |item: &&Item| {
            !outcome.after.store.list_namesakes(&bucket.name).any(|it| it.serves_item(item))
        };
        if let Some(item) = bucket.items.iter().filter(is_due).find(is_missing) {
            return Err(outcome.report_missing("the store", bucket, item));
        }
    }
    Ok(())
}

/// Whether an item may need `--overwrite`, because it would replace another object, or be public.
fn may_refuse_item(target: &StoreBucket, item: &Item) -> bool {
    let mut present = item.keys.iter().filter_map(|key| target.objects.get(key));
    present.any(|it| it.content != item.content) || target.readers.contains(&Reader::Anonymous)
}

/// E, after a backup that has followed only ordinary use.
pub fn check_no_question(node: &Node) -> Result<(), Violation> {
    let deletions = &node.run_command(&["backup", "list"])[0]["deletions"];
    if deletions.is_null() {
        return Ok(());
    }
    let text = format!("the backup asks about {deletions}");
    Err(Violation { property: Property::AsksOnlyAboutAccidents, text })
}

/// C, after a verification.
pub fn check_verification(outcome: &Outcome, is_damaged: bool) -> Result<(), Violation> {
    if is_damaged && outcome.code == 0 {
        let text = "the verification accepts a damaged backup".to_owned();
        return Err(Violation { property: Property::SuccessIsProof, text });
    }
    Ok(())
}
