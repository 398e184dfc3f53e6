//! Counts what an import or a restore finds and does in one bucket, in bounded memory.
//!
//! A preview fills the same counts as the copy that follows it. So in a preview, "copied" means
//! "would be copied". Each version counts as one object.

use std::{collections::BTreeMap, fmt};

use mews_base::plural::format_count;

use crate::transfer::{model::notes::Notes, plan::decision::Reason};

const SAMPLE_KEYS_MAX: usize = 10;
const LISTED_FAILURES_MAX: usize = 1000;

/// A number of objects, with the keys of the first few as examples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySample {
    pub count: u64,
    keys: Vec<String>,
}

impl KeySample {
    /// Counts one object. Several versions of a key count separately, but the key is listed once.
    pub fn add(&mut self, key: &str) {
        self.count += 1;
        if self.keys.len() < SAMPLE_KEYS_MAX && !self.keys.iter().any(|each| each == key) {
            self.keys.push(key.to_owned());
            self.keys.sort();
        }
    }

    /// The example keys, followed by `...` if there are more.
    pub fn format_keys(&self) -> String {
        let is_cut = self.keys.len() == SAMPLE_KEYS_MAX && self.count > SAMPLE_KEYS_MAX as u64;
        format!("{}{}", self.keys.join(", "), if is_cut { ", ..." } else { "" })
    }
}

impl fmt::Display for KeySample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", format_count(self.count, "object", "objects"), self.format_keys())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The number of objects that are equal on both sides.
    pub same: u64,
    /// The number of objects that `--exclude` has skipped.
    pub excluded: u64,
    /// The objects that are copied.
    pub copied: KeySample,
    /// The size of the copied objects.
    pub bytes: u64,
    /// The objects that the cluster has already, and that only get other tags, locks or ACLs.
    pub updated: KeySample,
    /// The copied and updated objects to which the public has access afterwards.
    pub public_afterwards: KeySample,
    /// The objects that a restore leaves out for lack of consent, because they would become more
    /// public than they were in the backup.
    pub withheld_objects: KeySample,
    /// The objects that do not get their public ACL, for lack of consent.
    pub withheld_acls: KeySample,
    /// The objects that do not get the tags by which the policy gives access, for lack of consent.
    pub withheld_tags: KeySample,
    /// The objects whose data the cluster had lost, and gets back.
    pub healed: KeySample,
    /// Whether the cluster already has any version of the source. Only then does a restore ask the
    /// cluster for lost data, because an object with lost data looks equal in a comparison.
    pub has_found_copies: bool,
    /// The objects that stay, because a client has written them in the cluster later than the
    /// source has.
    pub newer: KeySample,
    /// The objects that are newer in the cluster, but are replaced because of `--overwrite`.
    pub overwritten: KeySample,
    /// Objects that a client has written in the cluster during their copy.
    pub written_meanwhile: u64,
    /// Objects that only the cluster has, because a client has written them.
    pub added: KeySample,
    /// The objects that an earlier import has copied, and that the source has deleted since.
    pub orphaned: KeySample,
    /// Why not even `--delete` removes these.
    pub deletion_bar: Option<Reason>,
    /// The objects that an import does not copy, because clients write to the cluster.
    pub withheld_copies: KeySample,
    /// The objects that `mews import --delete` removes.
    pub deleted: KeySample,
    /// Copies whose ETag differs from that of the source.
    pub new_etags: KeySample,
    /// The objects that stay different from the source, by the reason. No reason contains an object
    /// key, so the map stays small.
    pub omitted: BTreeMap<String, KeySample>,
    /// Whether an encrypted object was left out, because the cluster has no encryption key yet.
    pub lacks_encryption_key: bool,
    pub failed: u64,
    /// The descriptions of the first failures. `failed` counts all.
    pub failures: Vec<String>,
}

impl Tally {
    /// Counts an object that stays different from the source, for this reason.
    pub fn report_omission(&mut self, reason: impl Into<String>, key: &str) {
        self.omitted.entry(reason.into()).or_default().add(key);
    }

    pub fn record_failure(&mut self, text: String) {
        self.failed += 1;
        if self.failures.len() < LISTED_FAILURES_MAX {
            self.failures.push(text);
        }
    }

    /// Whether objects were left out that the same command can copy once the cause is removed.
    pub fn needs_repeat(&self) -> bool {
        self.failed > 0 || self.lacks_encryption_key
    }

    /// Puts the remaining differences into words. Failures are not included.
    pub fn to_notes(&self) -> Notes {
        let mut notes = Notes::default();
        for (reason, objects) in &self.omitted {
            notes.report_omission(format!("{reason}: {objects}"));
        }
        if self.withheld_objects.count > 0 {
            let objects = &self.withheld_objects;
            notes.withhold_access(format!(
                "copy {objects}, which would become public or get further readers"
            ));
        }
        if self.withheld_acls.count > 0 {
            notes.withhold_access(format!("the public ACL of {}", self.withheld_acls));
        }
        if self.withheld_tags.count > 0 {
            notes.withhold_access(format!("the tags that give access to {}", self.withheld_tags));
        }
        if self.newer.count > 0 {
            notes.report_omission(format!("newer in the cluster, not replaced: {}", self.newer));
            notes.hint("if you no longer need the newer objects, --overwrite replaces them");
        }
        if self.orphaned.count > 0 {
            let objects = &self.orphaned;
            notes.report_omission(format!(
                "deleted at the source, only in the cluster, not deleted: {objects}"
            ));
            notes.hint(match self.deletion_bar {
                Some(reason) => {
                    format!("the import deletes nothing, because {}", reason.describe())
                }
                None => "--delete removes the keys of which the source has no version left".into(),
            });
        }
        if self.withheld_copies.count > 0 {
            let objects = &self.withheld_copies;
            notes.report_omission(format!(
                "missing in the cluster, and copied only with --after-cutover: {objects}"
            ));
        }
        if self.added.count > 0 {
            notes.hint(format!("only in the cluster, not deleted: {}", self.added));
        }
        if self.new_etags.count > 0 {
            notes.hint(format!("same content with another ETag: {}", self.new_etags));
        }
        if self.excluded > 0 {
            notes.hint(format!("excluded: {}", format_count(self.excluded, "object", "objects")));
        }
        notes
    }
}
