//! Counts what a comparison or an import finds in a bucket.

use std::{collections::BTreeMap, fmt};

use super::inventory::Notes;
use crate::admin::value::format_count;

const SAMPLE_KEYS_MAX: usize = 10;
const LISTED_FAILURES_MAX: usize = 1000;

/// The number of some objects, and the first of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySample {
    pub count: u64,
    keys: Vec<String>,
}

impl KeySample {
    pub fn add(&mut self, key: &str) {
        self.count += 1;
        if self.keys.len() < SAMPLE_KEYS_MAX && !self.keys.iter().any(|each| each == key) {
            self.keys.push(key.to_owned());
            self.keys.sort();
        }
    }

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

/// Each version counts as an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub same: u64,
    pub excluded: u64,
    /// The objects that are copied, or would be.
    pub copied: KeySample,
    pub bytes: u64,
    /// The same for copies that only get other tags, locks or ACLs.
    pub updated: KeySample,
    /// The copied and updated objects that need no permission then.
    pub published: KeySample,
    /// Lost objects that get their data back, or would.
    pub healed: KeySample,
    /// Whether the cluster has any version of the source. It may have lost its data.
    pub has_met_copies: bool,
    /// Objects that a client has written in the cluster, later than those of the source.
    pub newer: KeySample,
    /// Those that `--overwrite` replaces, or would replace.
    pub overwritten: KeySample,
    /// Objects that a client has written in the cluster during their copy.
    pub written_meanwhile: u64,
    /// Objects that only the cluster has, because a client has written them.
    pub added: KeySample,
    /// Copies whose source is deleted.
    pub orphaned: KeySample,
    /// Copies whose ETag differs from that of the source.
    pub new_etags: KeySample,
    /// Objects that stay different from the source, by the reason. The program has a fixed number of reasons.
    pub omitted: BTreeMap<String, KeySample>,
    pub failed: u64,
    /// The first failures.
    pub failures: Vec<String>,
}

impl Tally {
    pub fn omit(&mut self, reason: impl Into<String>, key: &str) {
        self.omitted.entry(reason.into()).or_default().add(key);
    }

    pub fn record_failure(&mut self, text: String) {
        self.failed += 1;
        if self.failures.len() < LISTED_FAILURES_MAX {
            self.failures.push(text);
        }
    }

    pub fn to_notes(&self) -> Notes {
        let mut notes = Notes::default();
        let format =
            |what: &str, keys: &KeySample| (keys.count > 0).then(|| format!("{what}: {keys}"));
        notes.omissions.extend(self.omitted.iter().filter_map(|(what, keys)| format(what, keys)));
        notes.omissions.extend(format("newer in the cluster, not replaced", &self.newer));
        if self.newer.count > 0 {
            notes.hint("if you no longer need the newer objects, --overwrite replaces them");
        }
        let orphaned = "deleted at the source, only in the cluster, not deleted";
        notes.omissions.extend(format(orphaned, &self.orphaned));
        notes.hints.extend(format("only in the cluster, not deleted", &self.added));
        notes.hints.extend(format("same content with another ETag", &self.new_etags));
        if self.excluded > 0 {
            notes.hint(format!("excluded: {}", format_count(self.excluded, "object", "objects")));
        }
        notes
    }
}
