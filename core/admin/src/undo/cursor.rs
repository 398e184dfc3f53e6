//! The only state of an undo. The client sends it back, so a forged one may do less than a true
//! one, but never more.

use std::collections::BTreeMap;

use mews_base::{id::VersionId, time::Timestamp};
use serde::{Deserialize, Serialize};

use crate::error::AdminError;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Cursor {
    /// The last key that is done.
    pub after: Option<Vec<u8>>,
    /// For `overwrite`, by the ID of each node: its snapshots with greater numbers began after the
    /// request.
    pub baselines: Option<BTreeMap<String, u64>>,
    /// For `overwrite`: a time after these snapshots, and before the first write.
    pub overwrites_before: Option<Timestamp>,
    pub upload: Option<UnfinishedUpload>,
    /// For `until`: an earlier page has found that the trash has no gap. Later pages keep that
    /// finding, because the undo's own writes may overflow the trash, and that gap must not bring
    /// back objects that were deleted after `until`.
    pub had_all_writes: bool,
}

/// A very large object that has got only some of its parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UnfinishedUpload {
    pub key: Vec<u8>,
    /// In hexadecimal.
    id: String,
    /// The upload is for the older version, because the chosen one is incomplete.
    #[serde(default)]
    pub is_fallback: bool,
}

impl UnfinishedUpload {
    pub(super) fn new(key: &[u8], id: VersionId, is_fallback: bool) -> Self {
        Self { key: key.to_vec(), id: id.to_string(), is_fallback }
    }

    pub(super) fn id(&self) -> Option<VersionId> {
        VersionId::from_hex(&self.id)
    }
}

pub(super) fn invalid_cursor() -> AdminError {
    AdminError::invalid("cursor: expected the value of `next` from the previous response")
}

impl Cursor {
    pub(super) fn decode(text: Option<&str>) -> Result<Self, AdminError> {
        let Some(text) = text else { return Ok(Self::default()) };
        let cursor = hex::decode(text).ok().and_then(|json| serde_json::from_slice(&json).ok());
        cursor.ok_or_else(invalid_cursor)
    }

    pub(super) fn encode(&self) -> String {
        hex::encode(serde_json::json!(self).to_string())
    }
}
