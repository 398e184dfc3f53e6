//! The state of one of the tasks that work through the object keys of a bucket at the same time.

use std::cell::RefCell;

use super::{
    copier::Copier,
    pair::{BucketPair, SyncMode},
    tally::Tally,
};
use crate::transfer::{
    model::{options::TransferOptions, version::ListedVersion},
    plan::decision::{Step, Verdict},
};

pub struct KeyWorker<'a> {
    pub pair: &'a BucketPair,
    pub options: &'a TransferOptions,
    pub mode: SyncMode,
    /// The counts for the whole bucket, which all workers share.
    pub tally: &'a RefCell<Tally>,
    pub copier: Copier<'a>,
    /// Whether the present key differs in any way. A preview remembers such keys, so that the copy
    /// need not compare the whole bucket again.
    pub has_finding: bool,
}

impl KeyWorker<'_> {
    /// The versions that the source has for a key right now.
    pub async fn look_up_source(&mut self, key: &str) -> Result<Vec<ListedVersion>, String> {
        self.copier.source.look_up_key(key, self.pair.lists_versions).await
    }

    /// Counts something about the present key that needs work or a note.
    pub fn record_finding(&mut self, count: impl FnOnce(&mut Tally)) {
        self.has_finding = true;
        count(&mut self.tally.borrow_mut());
    }

    /// Records that an object stays different from the source, for this reason. The object may be
    /// left out, or be copied without some property. Either makes the exit code 1.
    pub fn record_difference(&mut self, reason: impl Into<String>, key: &str) {
        self.record_finding(|tally| tally.report_omission(reason, key));
    }

    /// Counts a copy that stays, although the source has deleted its original.
    pub fn count_orphan(&mut self, key: &str) {
        let verdict = self.pair.verdicts.decide(Step::Delete);
        self.record_finding(|tally| {
            tally.orphaned.add(key);
            if let Verdict::Never(reason) = verdict {
                tally.deletion_bar = Some(reason);
            }
        });
    }

    /// Counts a version that is equal on both sides.
    pub fn count_equal_version(&self) {
        self.tally.borrow_mut().same += 1;
    }
}
