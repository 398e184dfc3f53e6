//! Plants faults to test the checks. Each makes a command act as a faulty product would, behind the
//! back of the model.

use std::{fs, path::Path};

use mews_core::{checksum::Algorithm, domain::digest};

use super::{
    checks::{Property, Survey},
    owner::RENAMED_PREFIX,
    seeds::{self, Chapter},
    story::Story,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A backup expires what has vanished with a bucket, without asking.
    ExpiresUnasked,
    /// A backup believes a clock that has jumped.
    TrustsClock,
    /// A restore undoes later decisions.
    RevertsSettings,
    /// A restore installs the secrets of the first run.
    RevivesSecrets,
    /// A backup misses the keys that appear after its listing.
    ListsOnce,
    /// A restore takes a listed object for a readable one.
    SkipsLostObjects,
    /// A backup ends with the bucket of a lost object.
    StopsAtLostObject,
    /// A restore copies nothing from a damaged backup.
    StopsAtDamage,
    /// A backup takes the work of a lifecycle rule for an accident.
    IgnoresLifecycleRules,
}

/// Hides the lifecycle rules in the file of a run, and gives the file its new checksum.
fn hide_lifecycle_rules(path: &Path) {
    let line = fs::read_to_string(path).expect("a run");
    let (content, _) = line.rsplit_once(",\"crc32\"").expect("a checksum");
    let content = content.replace("\"lifecycle\":", "\"hidden\":");
    let checksum =
        hex::encode(digest::compute_checksum(Algorithm::Crc32, content.as_bytes()).value);
    fs::write(path, format!("{content},\"crc32\":\"{checksum}\"}}\n")).expect("a file");
}

impl Story {
    /// Called right before a command with these arguments.
    pub fn plant_fault(&self, args: &mut Vec<String>, before: &Survey) {
        let Some(fault) = self.fault else { return };
        let is_backup = args[0] == "backup";
        let mut add = |option: &str, value: Option<String>| {
            args.push(option.to_owned());
            args.extend(value);
        };
        let mut lost = before.store.buckets.iter().flat_map(|bucket| {
            let objects = bucket.objects.iter().filter(|(_, object)| !object.is_readable);
            objects.map(|(key, _)| (bucket.name.main_alias(), key))
        });
        match (fault, is_backup) {
            (Fault::ExpiresUnasked, true) => {
                if let Some(bucket) = self.model.held.values().next() {
                    add("--confirm-deletion", Some(bucket.main_alias().to_owned()));
                }
            }
            (Fault::TrustsClock, true) => self.node.confirm_clock(),
            (Fault::RevertsSettings, false) => add("--overwrite", None),
            (Fault::RevivesSecrets, false) => {
                let files = before.files.list_run_files(".keys.json");
                let backup = self.locate_backup();
                for (_, later) in &files[1..] {
                    fs::copy(backup.join(files[0].1), backup.join(later)).expect("a copy");
                }
            }
            (Fault::ListsOnce, true) => add("--exclude", Some(format!("*/{RENAMED_PREFIX}*"))),
            (Fault::SkipsLostObjects, false) => {
                lost.for_each(|(bucket, key)| add("--exclude", Some(format!("{bucket}/{key}"))));
            }
            (Fault::StopsAtLostObject, true) => {
                if let Some((bucket, _)) = lost.next() {
                    add("--bucket", Some(bucket.to_owned()));
                }
            }
            (Fault::StopsAtDamage, false) if !self.damages.is_empty() => add("--diff", None),
            (Fault::IgnoresLifecycleRules, true) => {
                for (_, file) in before.files.list_run_files(".json") {
                    hide_lifecycle_rules(&self.locate_backup().join(file));
                }
            }
            _ => {}
        }
    }
}

/// The last step of the chapter must violate the property, and no earlier one any.
fn assert_found(fault: Fault, chapter: Chapter, property: Property) {
    let mut story = Story::begin(1, Some(fault));
    let (last, earlier) = chapter.split_last().expect("a step");
    for step in earlier {
        story.play_step(*step).expect("no violation before the last step");
    }
    let found = story.play_step(*last).expect_err("the fault is found");
    assert_eq!(found.property, property, "{fault:?}: {}", found.text);
}

#[test]
#[ignore = "slow"]
fn planted_expiry_of_last_copies_is_found() {
    assert_found(Fault::ExpiresUnasked, seeds::EMPTIED_BUCKET, Property::KeepsLastCopies);
    assert_found(Fault::TrustsClock, seeds::WRONG_CLOCK, Property::KeepsLastCopies);
}

#[test]
#[ignore = "slow"]
fn planted_gain_of_access_is_found() {
    assert_found(Fault::RevertsSettings, seeds::UNPUBLISHED_BUCKET, Property::GivesNoAccess);
    assert_found(Fault::RevertsSettings, seeds::WITHDRAWN_KEY, Property::GivesNoAccess);
    assert_found(Fault::RevivesSecrets, seeds::ROTATED_SECRET, Property::GivesNoAccess);
}

#[test]
#[ignore = "slow"]
fn planted_success_without_proof_is_found() {
    assert_found(Fault::ListsOnce, seeds::RENAMED_OBJECT, Property::SuccessIsProof);
    assert_found(Fault::SkipsLostObjects, seeds::LOST_AFTER_BACKUP, Property::SuccessIsProof);
}

#[test]
#[ignore = "slow"]
fn planted_stop_at_a_bad_item_is_found() {
    assert_found(Fault::StopsAtLostObject, seeds::LOST_BEFORE_BACKUP, Property::BadItemCostsItself);
    assert_found(Fault::StopsAtDamage, seeds::ROTTEN_FILE, Property::BadItemCostsItself);
}

#[test]
#[ignore = "slow"]
fn planted_question_about_a_lifecycle_rule_is_found() {
    let mut story = Story::begin(1, Some(Fault::IgnoresLifecycleRules));
    let found = story.play_ordinary_days().expect_err("the fault is found");
    assert_eq!(found.property, Property::AsksOnlyAboutAccidents, "{}", found.text);
    assert!(found.text.contains("cache"), "{}", found.text);
}
