//! The object rows of conditional writes.

use mews_base::{
    id::VersionId,
    time::{Stamp, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::{
    lock::Lock,
    object::{Content, ObjectRow},
};

/// The *place* (position in the write order) of a conditional write: directly after the version on which its condition
/// held. So every concurrent write replaces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CasOrder {
    /// The place of that version, or later.
    #[serde(rename = "a")]
    pub(super) after: VersionId,
    #[serde(rename = "b")]
    pub(super) ballot: VersionId,
    /// That version; `None` if there was none.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    base_version: Option<VersionId>,
    /// Identifies the client's request, retries included.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    request_id: Option<u64>,
    /// See [`ObjectRow::is_final_tombstone`].
    #[serde(rename = "l", default, skip_serializing_if = "std::ops::Not::not")]
    deletes_last_version: bool,
}

impl CasOrder {
    fn new(base: Option<&ObjectRow>, ballot: VersionId, oldest: Timestamp) -> Self {
        let oldest = VersionId::new(Stamp::from_wall(oldest), [0; 8]);
        let after = base.map_or(oldest, |base| base.write_order().at.max(oldest));
        Self {
            after,
            ballot,
            base_version: base.map(|base| base.version),
            request_id: None,
            deletes_last_version: false,
        }
    }
}

impl ObjectRow {
    /// The row of a conditional write whose condition holds on `base`.
    ///
    /// Its place is no older than `oldest`, which must be half of a tombstone's life ago: later than a tombstone that some
    /// replica has not collected yet, and earlier than every plain write in flight.
    pub fn conditional(
        version: VersionId,
        content: Content,
        base: Option<&Self>,
        ballot: VersionId,
        oldest: Timestamp,
    ) -> Self {
        Self { cas_order: Some(CasOrder::new(base, ballot, oldest)), ..Self::new(version, content) }
    }

    /// Gives a conditional write in a bucket with versioning an id directly after that of `base`. So the ids of versions
    /// have the order of their places: a plain write that replaces this one has a later id, too.
    #[must_use]
    pub fn with_id_after(self, base: Option<&Self>) -> Self {
        let Some(CasOrder { after, .. }) = self.cas_order else { return self };
        let version = base.map_or(after, |base| base.version.max(after)).next(self.version);
        Self { version, written_at: Some(self.version.stamp()), ..self }
    }

    /// Has no effect on a plain write.
    #[must_use]
    pub fn with_request_id(self, request_id: Option<u64>) -> Self {
        Self { cas_order: self.cas_order.map(|order| CasOrder { request_id, ..order }), ..self }
    }

    /// The tombstone that replaces `base`, the last version of an object in a bucket with versioning, after its deletion
    /// by id.
    pub fn final_tombstone(base: Option<&Self>, ballot: VersionId, oldest: Timestamp) -> Self {
        let row = Self::conditional(ballot, Content::Deleted, base, ballot, oldest);
        Self {
            cas_order: row.cas_order.map(|order| CasOrder { deletes_last_version: true, ..order }),
            ..row
        }
    }

    /// Whether this tombstone replaces an object's last version. It is no version itself, and deletes only that one.
    pub fn is_final_tombstone(&self) -> bool {
        self.cas_order.is_some_and(|order| order.deletes_last_version)
    }

    /// Whether this is an older version that is current again, because the one after it was deleted.
    pub fn is_restored(&self) -> bool {
        self.cas_order.is_some_and(|order| self.version < order.after)
    }

    /// Records the request of a conditional write that a single replica has checked. No other write comes in between.
    #[must_use]
    pub fn with_local_request_id(self, request: Option<u64>) -> Self {
        let after = self.write_order().at;
        let build_order = |request| CasOrder {
            after,
            ballot: after,
            base_version: None,
            request_id: Some(request),
            deletes_last_version: false,
        };
        Self { cas_order: request.map(build_order).or(self.cas_order), ..self }
    }

    /// Whether this is a conditional write, and no copy of one.
    pub fn is_conditional(&self) -> bool {
        self.cas_order.is_some() && self.copy_source.is_none()
    }

    pub fn ballot(&self) -> Option<VersionId> {
        self.cas_order.map(|order| order.ballot).max(self.lock.and_then(|lock| lock.ballot))
    }

    /// The version on which the condition of a conditional write held.
    pub fn base_version(&self) -> Option<VersionId> {
        self.cas_order.and_then(|order| order.base_version)
    }

    /// The request of a conditional write.
    pub fn request_id(&self) -> Option<u64> {
        self.cas_order.and_then(|order| order.request_id)
    }

    /// The same conditional write, or change of a lock, under a later ballot.
    #[must_use]
    pub fn with_ballot(self, ballot: VersionId, oldest: Timestamp) -> Self {
        if let Some(lock @ Lock { ballot: Some(_), .. }) = self.lock {
            return Self { lock: Some(Lock { ballot: Some(ballot), ..lock }), ..self };
        }
        let cas_order = self.cas_order.map(|cas_order| CasOrder {
            after: cas_order.after.max(CasOrder::new(None, ballot, oldest).after),
            ballot,
            ..cas_order
        });
        Self { cas_order, ..self }
    }
}
