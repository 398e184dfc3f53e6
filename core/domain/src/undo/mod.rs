//! Brings deleted and overwritten objects back from the trash and the snapshots of all nodes. See
//! `architecture/undo.md`.
//!
//! * [`rule`] decides for each key which version should come back, and [`choice`] finds the
//!   alternatives.
//! * `removal` finds the version that the last deletion of the accident removed.
//! * `overwrite` finds the time at which the contents of a key replaced other contents.
//! * [`until`] leaves out the versions that have outlived the accident.
//! * [`judge`] decides whether the target may get that version, and whether it would have new
//!   readers. [`access`] dates the settings on which that depends.
//! * [`source`] reads its rows from all sources, and [`blocks`] gives its blocks references again.

pub mod access;
pub mod blocks;
pub mod choice;
pub mod judge;
mod overwrite;
mod removal;
pub mod rule;
pub mod source;
#[cfg(test)]
mod tests;
pub mod trash;
pub mod until;
pub mod versions;

use mews_cluster::effect::PeerError;
use mews_store::StoreError;

/// Why an object does not come back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OmissionKind {
    TooNew,
    Exposed,
    Lost,
    Damaged,
    MissingKey,
    Changed,
    Occupied,
    Refused,
    Unavailable,
}

/// An object that does not come back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Omission {
    pub kind: OmissionKind,
    /// For the operator. It follows the key.
    pub message: String,
}

impl Omission {
    pub fn new(kind: OmissionKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    pub fn not_kept() -> Self {
        Self::new(OmissionKind::TooNew, "its contents are neither in the trash nor in a snapshot")
    }

    /// Whether the version itself lacks something, so that another one may do. A timeout must not
    /// choose an older version.
    pub fn is_incomplete(&self) -> bool {
        matches!(self.kind, OmissionKind::Lost | OmissionKind::Damaged | OmissionKind::MissingKey)
    }

    pub fn changed() -> Self {
        Self::new(OmissionKind::Changed, "it was written during the undo and was left unchanged")
    }
}

impl From<PeerError> for Omission {
    fn from(error: PeerError) -> Self {
        if matches!(error, PeerError::Missing | PeerError::Corrupt) {
            Self::new(OmissionKind::Lost, "its data is no longer complete on any node")
        } else if matches!(error, PeerError::Store(StoreError::Damaged { .. })) {
            Self::new(OmissionKind::Damaged, error.to_string())
        } else {
            Self::new(OmissionKind::Unavailable, format!("{error}; repeat the undo"))
        }
    }
}
