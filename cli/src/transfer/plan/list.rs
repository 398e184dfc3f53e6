//! The plan of a transfer: the changes to access keys and buckets, and the differences that will
//! remain.
//!
//! The cluster may have been changed on purpose since the last import or the backup. So a change
//! that could undo such a decision is only planned with `--overwrite`. Without that flag, the plan
//! only reports the difference.

use crate::{
    admin::change::{Change, Dialect},
    transfer::model::{
        inventory::{Inventory, InventoryBucket},
        notes::Notes,
        options::AccessConsent,
    },
};

/// Where a bucket of the source goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// Into a bucket that the plan creates.
    New,
    /// Into the bucket with this position in the cluster's inventory.
    Existing(usize),
    /// The bucket cannot be transferred, for a reason that the notes give.
    Nowhere,
}

impl Destination {
    /// The existing bucket in `cluster` that this destination means.
    pub fn find_bucket(self, cluster: &Inventory) -> Option<&InventoryBucket> {
        match self {
            Self::Existing(position) => cluster.buckets.get(position),
            Self::New | Self::Nowhere => None,
        }
    }
}

#[derive(Default)]
pub struct TransferPlan {
    /// The changes refer to each bucket by its name at the source, and to each access key by its
    /// ID.
    pub changes: Vec<Change>,
    pub notes: Notes,
    /// The destination of each bucket of the source, in the order of the source's inventory.
    pub destinations: Vec<Destination>,
    /// Whether `--overwrite` applies to access keys, settings and permissions. With
    /// `--objects-only`, it applies only to objects.
    pub overwrites: bool,
    pub consent: AccessConsent,
}

impl TransferPlan {
    /// Plans a change that could undo a decision in the cluster, if `--overwrite` allows that.
    /// Otherwise, notes the change as a remaining difference.
    pub fn plan_overwrite(&mut self, change: Change) {
        if self.overwrites {
            self.changes.push(change);
        } else {
            let text = change.describe_unsigned(Dialect::Import);
            self.notes.report_omission(format!("{text}: only with --overwrite"));
        }
    }
}
