//! Brings deleted and overwritten objects back from the snapshots of all nodes. See `architecture/undo.md`.
//!
//! * [`rule`] decides for each key which version should come back.
//! * [`judge`] decides whether the target may get that version, and [`access`] whether it would have new readers.
//! * [`source`] reads its rows from the snapshots, and [`blocks`] gives its blocks references again.

pub mod access;
pub mod blocks;
pub mod judge;
pub mod rule;
pub mod source;
#[cfg(test)]
mod tests;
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

    pub fn changed() -> Self {
        Self::new(OmissionKind::Changed, "it was written during the undo, and stays as it is")
    }
}

impl From<PeerError> for Omission {
    fn from(error: PeerError) -> Self {
        if matches!(error, PeerError::Missing | PeerError::Corrupt) {
            Self::new(OmissionKind::Lost, "no node has all of its data any more")
        } else if matches!(error, PeerError::Store(StoreError::Damaged { .. })) {
            Self::new(OmissionKind::Damaged, error.to_string())
        } else {
            Self::new(OmissionKind::Unavailable, format!("{error}; repeat the undo"))
        }
    }
}
