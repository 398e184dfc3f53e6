//! The plan of a transfer: the changes to access keys and buckets, and the differences that will
//! remain.

use super::{
    decision::{Step, Verdicts},
    review::AccessReview,
};
use crate::{
    admin::change::{Change, Dialect},
    transfer::model::{notes::Notes, placement::Placement},
};

#[derive(Default)]
pub struct TransferPlan {
    /// The changes refer to each bucket by its name at the source, and to each access key by its
    /// ID.
    pub changes: Vec<Change>,
    pub notes: Notes,
    /// One for each bucket of the source, in the order of the source's inventory.
    pub buckets: Vec<BucketPlan>,
    /// Those about the access keys.
    pub verdicts: Verdicts,
}

#[derive(Clone, Default)]
pub struct BucketPlan {
    pub placement: Placement,
    pub verdicts: Verdicts,
    /// Whether the bucket is not created, only because clients write to the cluster.
    pub is_withheld: bool,
    pub review: AccessReview,
}

impl TransferPlan {
    /// Plans a change that could undo a decision in the cluster, if `--overwrite` allows that.
    /// Otherwise, notes the change as a remaining difference.
    pub fn plan_overwrite(&mut self, change: Change) {
        if self.verdicts.allows(Step::ReplaceSetting) {
            self.changes.push(change);
        } else {
            let text = change.describe_unsigned(Dialect::Import);
            self.notes.report_omission(format!("{text}: only with --overwrite"));
        }
    }
}
