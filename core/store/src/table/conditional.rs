//! The object rows of conditional writes.
//!
//! Two orders apply to these rows. The *place* ([`ObjectRow::write_order`]) decides which row a
//! replica keeps. The *rank* ([`ObjectRow::rank`]) decides which proposal the next writer must
//! complete. A completion raises only the rank, with a [`Vote`]. A later place would undo each
//! change of the row since its first write, such as new tags.

use mews_base::{
    id::{Hash, VersionId},
    time::{Stamp, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::{
    lock::Lock,
    object::{Content, ObjectRow, VersionSlot, WriteOrder},
};

/// How many earlier conditional writes a row remembers. Each takes up to 70 bytes.
pub const PREDECESSORS_MAX: usize = 7;

/// The *place* (position in the write order) of a conditional write: directly after the version on
/// which its condition held. So every concurrent write replaces it.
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
    /// Identifies the row on which the condition held. See [`ObjectRow::with_base`].
    #[serde(rename = "d", default, skip_serializing_if = "Option::is_none")]
    base_digest: Option<u64>,
}

impl CasOrder {
    fn new(base: Option<&ObjectRow>, ballot: VersionId, oldest: Timestamp) -> Self {
        let oldest = VersionId::new(Stamp::from_wall(oldest), [0; 8]);
        let after = base.map_or(oldest, |base| base.rank().at.max(oldest));
        Self {
            after,
            ballot,
            base_version: base.map(|base| base.version),
            request_id: None,
            deletes_last_version: false,
            base_digest: None,
        }
    }
}

/// The place that a proposal would have if it had been made under the ballot of its completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Vote {
    #[serde(rename = "a")]
    after: VersionId,
    #[serde(rename = "b")]
    ballot: VersionId,
}

impl Vote {
    pub(super) fn rank(self) -> WriteOrder {
        WriteOrder::conditional(self.after, self.ballot)
    }
}

/// The fields that determine the place of a version's row in the write order. A promoted null
/// version gets them back when it is replaced. If it kept the later place of its promotion, it
/// would win against its own tombstone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionPlace {
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    pub(super) copy_source: Option<VersionId>,
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub(super) cas_order: Option<CasOrder>,
}

impl VersionPlace {
    pub(super) fn of(row: &ObjectRow) -> Self {
        Self { copy_source: row.copy_source, cas_order: row.cas_order }
    }
}

/// A conditional write that has taken effect. It tells its retry that it has succeeded, and its
/// rivals that they have lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastWrite {
    #[serde(rename = "v")]
    pub version: VersionId,
    #[serde(rename = "t")]
    pub last_modified: Timestamp,
    /// Identifies the client's request, retries included.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<u64>,
    #[serde(rename = "e")]
    etag_digest: u64,
    #[serde(rename = "d", default, skip_serializing_if = "Option::is_none")]
    base_digest: Option<u64>,
}

impl PastWrite {
    /// Whether the write has stored the same bytes, or was a deletion too.
    pub fn has_content(&self, content: &Content) -> bool {
        self.etag_digest == digest_etag(content)
    }
}

/// What a row that stands proves about an earlier proposal for its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalFate {
    /// The base of the proposal is still current.
    Pending,
    Written,
    /// Another write has followed the base, so the proposal can never take effect.
    Lost,
    Unknown,
}

/// Eight bytes of a hash. Rows store such digests, so this must never change.
pub fn digest_bytes(bytes: &[u8]) -> u64 {
    let Hash(hash) = Hash::of(bytes);
    hash.iter().take(8).fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

fn digest_etag(content: &Content) -> u64 {
    digest_bytes(content.meta().map_or(&[], |meta| meta.etag.as_bytes()))
}

/// Includes the place, because a version becomes current a second time if the next one is deleted
/// by its ID.
fn digest_base(base: Option<&ObjectRow>) -> u64 {
    let identify = |row: &ObjectRow| [&row.version.0[..], &row.write_order().to_bytes()].concat();
    digest_bytes(&base.map_or_default(identify))
}

impl ObjectRow {
    /// The row of a conditional write whose condition holds on `base`.
    ///
    /// Its place is no older than `oldest`, which must be half of a tombstone's life ago: later
    /// than a tombstone that some replica has not collected yet, and earlier than every plain write
    /// in flight.
    pub fn conditional(
        version: VersionId,
        content: Content,
        base: Option<&Self>,
        ballot: VersionId,
        oldest: Timestamp,
    ) -> Self {
        Self { cas_order: Some(CasOrder::new(base, ballot, oldest)), ..Self::new(version, content) }
    }

    /// Gives a conditional write in a bucket with versioning an id directly after that of `base`.
    /// So the ids of versions have the order of their places: a plain write that replaces this one
    /// has a later id, too.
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

    /// Lets a conditional write among several replicas remember `base` and its predecessors. This
    /// also marks its proposal as one that any writer may complete at once.
    #[must_use]
    pub fn with_base(self, base: Option<&Self>) -> Self {
        let base_digest = Some(digest_base(base));
        let cas_order = self.cas_order.map(|order| CasOrder { base_digest, ..order });
        Self { cas_order, predecessors: Self::list_predecessors(base), ..self }
    }

    /// The [`ObjectRow::predecessors`] of a conditional write whose condition holds on `base`.
    pub fn list_predecessors(base: Option<&Self>) -> Vec<PastWrite> {
        base.into_iter().flat_map(Self::list_past_writes).take(PREDECESSORS_MAX).collect()
    }

    /// This write, if it is a conditional one that can be recognised, and its predecessors.
    pub fn list_past_writes(&self) -> impl Iterator<Item = PastWrite> {
        let own = self.cas_order.and_then(|order| {
            // A copy onto itself keeps the order of its source, but is no answer to the base of
            // that source.
            let base_digest = order.base_digest.filter(|_| self.is_conditional());
            order.request_id.or(base_digest)?;
            Some(PastWrite {
                version: self.version,
                last_modified: self.last_modified(),
                request_id: order.request_id,
                etag_digest: digest_etag(&self.content),
                base_digest,
            })
        });
        own.into_iter().chain(self.predecessors.iter().copied())
    }

    /// The fate of this proposal, given the current row of its key.
    pub fn find_fate(&self, current: Option<&Self>) -> ProposalFate {
        let past_writes = || current.into_iter().flat_map(Self::list_past_writes);
        let version = current.map(|row| row.version);
        if version == Some(self.version) || past_writes().any(|it| it.version == self.version) {
            return ProposalFate::Written;
        }
        let (is_pending, has_rival) = match self.cas_order.and_then(|order| order.base_digest) {
            Some(base) => {
                let has_rival = past_writes().any(|write| write.base_digest == Some(base));
                // After a replica has lost its promises, a proposal that outranks its rival may
                // still be completed.
                let is_outranked = current.is_some_and(|row| row.rank() > self.rank());
                (digest_base(current) == base, has_rival && is_outranked)
            }
            None => {
                let is_rival =
                    |row: &Self| row.is_conditional() && row.base_version() == self.base_version();
                (version == self.base_version(), current.is_some_and(is_rival))
            }
        };
        match (is_pending, has_rival) {
            (true, _) => ProposalFate::Pending,
            (false, true) => ProposalFate::Lost,
            (false, false) => ProposalFate::Unknown,
        }
    }

    /// Whether a completion of this proposal keeps its place. Otherwise, only its writer may
    /// complete it until that has ended.
    pub fn is_completed_by_vote(&self) -> bool {
        let changes_lock = self.lock.is_some_and(|lock| lock.ballot.is_some());
        !changes_lock && self.cas_order.is_some_and(|order| order.base_digest.is_some())
    }

    /// The position of the row among the proposals for its key: its place, unless it has a later
    /// vote.
    pub fn rank(&self) -> WriteOrder {
        let place = self.write_order();
        self.vote.map_or(place, |vote| place.max(vote.rank()))
    }

    /// The ballot that the next proposal for the key must exceed.
    pub fn latest_ballot(&self) -> Option<VersionId> {
        self.ballot().max(self.vote.map(|vote| vote.ballot))
    }

    /// The object row that makes the version in the row `kept` current, directly after `base`.
    pub fn promotion(
        kept: Self,
        base: Option<&Self>,
        ballot: VersionId,
        oldest: Timestamp,
    ) -> Self {
        let promoted = Some(Box::new(VersionPlace::of(&kept)));
        let Self { version, content, attrs, slot, lock, written_at, date, .. } = kept;
        let content = if content == Content::Marker { Content::Deleted } else { content };
        // The null version has another place than its own row, and must not replace that one.
        let lock = lock.filter(|_| slot == Some(VersionSlot::Id));
        let lock = lock.map(|lock| Lock { ballot: None, ..lock });
        let row = Self::conditional(version, content, base, ballot, oldest);
        Self { attrs, slot, lock, written_at, date, promoted, ..row }
    }

    /// The tombstone that replaces `base`, the last version of an object in a bucket with
    /// versioning, after its deletion by id.
    pub fn final_tombstone(base: Option<&Self>, ballot: VersionId, oldest: Timestamp) -> Self {
        let row = Self::conditional(ballot, Content::Deleted, base, ballot, oldest);
        Self {
            cas_order: row.cas_order.map(|order| CasOrder { deletes_last_version: true, ..order }),
            ..row
        }
    }

    /// Whether this tombstone replaces an object's last version. It is no version itself, and
    /// deletes only that one.
    pub fn is_final_tombstone(&self) -> bool {
        self.cas_order.is_some_and(|order| order.deletes_last_version)
    }

    /// Whether this is an older version that is current again, because the one after it was
    /// deleted.
    pub fn is_restored(&self) -> bool {
        self.cas_order.is_some_and(|order| self.version < order.after)
    }

    /// Whether a promotion is known to have written this row. [`Self::is_restored`] misses one
    /// whose version began a chain of conditional writes.
    pub fn is_promoted(&self) -> bool {
        self.promoted.is_some() || self.is_restored()
    }

    /// Records the request of a conditional write that a single replica has checked. No other write
    /// comes in between.
    #[must_use]
    pub fn with_local_request_id(self, request: Option<u64>) -> Self {
        let after = self.write_order().at;
        let build_order = |request| CasOrder {
            after,
            ballot: after,
            base_version: None,
            request_id: Some(request),
            deletes_last_version: false,
            base_digest: None,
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

    /// The same conditional write, or change of a lock, under a later ballot.
    #[must_use]
    pub fn with_ballot(self, ballot: VersionId, oldest: Timestamp) -> Self {
        if let Some(lock @ Lock { ballot: Some(_), .. }) = self.lock {
            return Self { lock: Some(Lock { ballot: Some(ballot), ..lock }), ..self };
        }
        let cas_order = self.cas_order.map(|cas_order| CasOrder {
            after: CasOrder::new(Some(&self), ballot, oldest).after,
            ballot,
            ..cas_order
        });
        if self.is_completed_by_vote() {
            let vote = cas_order.map(|CasOrder { after, ballot, .. }| Vote { after, ballot });
            return Self { vote, ..self };
        }
        Self { cas_order, ..self }
    }
}
