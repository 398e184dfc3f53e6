//! Plants faults to test the checks. Each makes a command act as a faulty product would, behind the
//! back of the model.

use std::{fs, path::Path};

use mews_core::{checksum::Algorithm, domain::digest};
use serde_json::Value;

use super::{
    chapters::{self, Chapter},
    checks::Property,
    owner::RENAMED_PREFIX,
    story::Story,
    survey::Survey,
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
    /// A backup takes the objects that a rolled-back store lacks for deleted.
    FollowsRollback,
    /// A run prints a command for the run after the right one.
    NamesLaterRun,
    /// A restore as of a time takes a run that had only begun by then.
    GoesByStartOfRun,
}

fn hide_lifecycle_rules(content: &str) -> String {
    content.replace("\"lifecycle\":", "\"hidden\":")
}

fn end_run_at_its_start(content: &str) -> String {
    let run: Value = serde_json::from_str(&format!("{content}}}")).expect("JSON");
    content.replace(&run["finished"].to_string(), &run["started"].to_string())
}

/// Edits the file of a run, and gives the file its new checksum.
fn edit_run_file(path: &Path, edit: fn(&str) -> String) {
    let line = fs::read_to_string(path).expect("a run");
    let (content, _) = line.rsplit_once(",\"crc32\"").expect("a checksum");
    let content = edit(content);
    let checksum =
        hex::encode(digest::compute_checksum(Algorithm::Crc32, content.as_bytes()).value);
    fs::write(path, format!("{content},\"crc32\":\"{checksum}\"}}\n")).expect("a file");
}

impl Story {
    /// Called right before a command with these arguments.
    pub fn plant_fault(&self, args: &mut Vec<String>, before: &Survey) {
        let Some(fault) = self.fault else { return };
        let is_backup = args[0] == "backup";
        let edit_runs = |edit| {
            for (_, file) in before.files.list_run_files(".json") {
                edit_run_file(&self.disk.locate_backup().join(file), edit);
            }
        };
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
            (Fault::RevertsSettings, false) => {
                add("--overwrite", None);
                add("--allow-access", None);
            }
            (Fault::RevivesSecrets, false) => {
                let files = before.files.list_run_files(".keys.json");
                let backup = self.disk.locate_backup();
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
            (Fault::IgnoresLifecycleRules, true) => edit_runs(hide_lifecycle_rules),
            (Fault::FollowsRollback, true) if self.may_be_rolled_back => add("--adopt", None),
            (Fault::NamesLaterRun, false) => {
                let run = args.iter_mut().skip_while(|it| *it != "--at").nth(1).expect("a run");
                *run = (run.parse::<u64>().expect("a number") + 1).to_string();
            }
            (Fault::GoesByStartOfRun, false) => edit_runs(end_run_at_its_start),
            _ => {}
        }
    }
}

/// The first violation in the chapter must be of this property. Without a fault, it has none.
fn assert_found(fault: Fault, chapter: &Chapter, property: Property) {
    let mut story = Story::begin(1, Some(fault));
    let played = chapter.list_steps().into_iter().try_for_each(|step| story.play_step(step));
    let found = played.expect_err("the fault is found");
    assert_eq!(found.property, property, "{fault:?}: {}", found.text);
}

#[test]
#[ignore = "slow"]
fn planted_expiry_of_last_copies_is_found() {
    assert_found(Fault::ExpiresUnasked, &chapters::EMPTIED_BUCKET, Property::KeepsLastCopies);
    assert_found(Fault::TrustsClock, &chapters::WRONG_CLOCK, Property::KeepsLastCopies);
    assert_found(Fault::FollowsRollback, &chapters::ROLLED_BACK_STORE, Property::KeepsLastCopies);
    for chapter in
        [chapters::ROLLED_BACK_BEFORE_FIRST_RUN, chapters::ROTATING_DISKS, chapters::SEEDED_DISK]
    {
        assert_found(Fault::FollowsRollback, &chapter, Property::KeepsLastCopies);
    }
}

#[test]
#[ignore = "slow"]
fn planted_gain_of_access_is_found() {
    assert_found(Fault::RevertsSettings, &chapters::UNPUBLISHED_BUCKET, Property::GivesNoAccess);
    assert_found(Fault::RevertsSettings, &chapters::WITHDRAWN_KEY, Property::GivesNoAccess);
    assert_found(Fault::RevertsSettings, &chapters::STOLEN_KEY, Property::GivesNoAccess);
    assert_found(Fault::RevivesSecrets, &chapters::ROTATED_SECRET, Property::GivesNoAccess);
}

#[test]
#[ignore = "slow"]
fn planted_success_without_proof_is_found() {
    assert_found(Fault::ListsOnce, &chapters::RENAMED_OBJECT, Property::SuccessIsProof);
    assert_found(Fault::SkipsLostObjects, &chapters::LOST_AFTER_BACKUP, Property::SuccessIsProof);
}

#[test]
#[ignore = "slow"]
fn planted_stop_at_a_bad_item_is_found() {
    assert_found(
        Fault::StopsAtLostObject,
        &chapters::LOST_BEFORE_BACKUP,
        Property::BadItemCostsItself,
    );
    assert_found(Fault::StopsAtDamage, &chapters::ROTTEN_FILE, Property::BadItemCostsItself);
}

#[test]
#[ignore = "slow"]
fn planted_question_about_a_lifecycle_rule_is_found() {
    let mut story = Story::begin(1, Some(Fault::IgnoresLifecycleRules));
    let found = story.play_ordinary_days().expect_err("the fault is found");
    assert_eq!(found.property, Property::AsksOnlyAboutAccidents, "{}", found.text);
    assert!(found.text.contains("cache"), "{}", found.text);
}

#[test]
#[ignore = "slow"]
fn planted_command_for_the_wrong_run_is_found() {
    assert_found(Fault::NamesLaterRun, &chapters::STRANDED_BUCKET, Property::PrintedCommandWorks);
    assert_found(Fault::NamesLaterRun, &chapters::PURGED_HISTORY, Property::PrintedCommandWorks);
}

#[test]
#[ignore = "slow"]
fn planted_return_of_later_contents_is_found() {
    let chapter = &chapters::ATTACK_DURING_RUN;
    assert_found(Fault::GoesByStartOfRun, chapter, Property::ReturnsNothingLater);
}
