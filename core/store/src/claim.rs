//! One replica's part in the consensus on a conditional write.
//!
//! A writer first claims the key under a ballot: the replica promises to refuse smaller ballots,
//! and reports its object row and the last proposal that may still take effect. Then the writer
//! proposes a row under the same ballot. Once a majority has accepted it, the row is written like
//! any other. `quorum::claim` counts the answers, and `s3::object::conditional_write` is the
//! writer.

use std::time::Duration;

use mews_base::{
    id::{NodeId, VersionId},
    time::Timestamp,
};
use serde::{Deserialize, Serialize};

use super::{CLAIM_SUSPENSION_KEY, ObjectReply, Op, StoreError, Stored, Table, Writer, read};
use crate::table::{
    self,
    names::MetaKey,
    object::{Content, ObjectRow, WriteOrder},
};

/// Longer than any conditional write takes: 20 s until its last claim, 30 s for that and its reads,
/// and 10 s for its proposal. After this time, a lost promise does no harm, and another writer may
/// complete any proposal.
pub const WRITE_DURATION_MAX: Duration = Duration::from_mins(1);

/// The key in [`Table::Meta`] of the greatest ballot among the promises that this replica has
/// deleted. A proposal under such a ballot may wait at an absent replica. It would replace the
/// write of a node whose clock is behind.
pub const FORGOTTEN_BALLOT_KEY: &[u8] = MetaKey::ForgottenBallot.bytes();

/// The greatest difference between clocks for which that ballot counts. Beyond it, a node refuses
/// its clients as well. Otherwise, one fast clock would push the ballots of all conditional writes
/// into the future.
const CLOCK_SKEW_MAX: Duration = Duration::from_mins(15);

/// One run of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessId {
    #[serde(rename = "n")]
    pub node: NodeId,
    /// The number of its start.
    #[serde(rename = "b")]
    pub boot: u64,
}

/// A replica's answer to [`Op::Claim`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "its holder has it in a box")]
pub enum ClaimReply {
    Granted {
        /// The current object row, without its payload.
        row: Option<ObjectReply>,
        /// The accepted proposal that comes after the row, with its payload. Not reported to a
        /// proposer.
        proposal: Option<ObjectReply>,
        /// Whether the writer of the proposal has ended, without writing the row to a quorum.
        abandoned: bool,
        /// The writer of the proposal. If its node has started again, it has ended, too.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        writer: Option<ProcessId>,
        /// The end of this replica's last suspension. It may have forgotten proposals from before
        /// that time. Reported only to a claim that names its writer.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        suspended_until: Option<Timestamp>,
    },
    /// This replica has promised to refuse ballots smaller than this one.
    Refused { promised: VersionId },
    /// This replica has lost its promises.
    Unable,
}

/// The value of a row in [`Table::Claim`], keyed like the object row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimRow {
    /// When it was written, by this node's clock.
    #[serde(rename = "t")]
    pub at: Timestamp,
    #[serde(rename = "p")]
    pub promised: VersionId,
    /// The last accepted proposal, and when it was accepted.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    pub accepted: Option<(Timestamp, ObjectReply)>,
    /// The writer of that proposal.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub writer: Option<ProcessId>,
}

crate::impl_decode!(ClaimRow);

pub(super) fn apply_claim(
    writer: &mut dyn Writer,
    at: Timestamp,
    key: &[u8],
    ballot: VersionId,
    proposal: Option<&ObjectReply>,
    sender: Option<ProcessId>,
    tombstone_ttl: Duration,
) -> Result<ClaimReply, StoreError> {
    let suspended_until = decode_suspension(writer.get(Table::Meta, CLAIM_SUSPENSION_KEY)?);
    if suspended_until.is_some_and(|end| at < end) {
        return Ok(ClaimReply::Unable);
    }
    let stored = writer.get(Table::Claim, key)?;
    if stored == Some(Stored::Damaged) {
        // The job that deletes old promises suspends this replica.
        return Ok(ClaimReply::Unable);
    }
    let stored: Option<ClaimRow> = table::decode_optional(Table::Claim, stored)?;
    let promised = match &stored {
        Some(stored) => Some(stored.promised),
        None => decode_forgotten_ballot(
            writer.get(Table::Meta, FORGOTTEN_BALLOT_KEY)?,
            ballot.stamp().wall(),
        ),
    };
    if let Some(promised) = promised
        && (ballot < promised || (ballot == promised && proposal.is_none()))
    {
        return Ok(ClaimReply::Refused { promised });
    }
    let row = read::read_object(key, false, &*writer)?;
    let current = row.as_ref().map(decode_rank).transpose()?;
    let known = match stored.and_then(|stored| Some((stored.accepted?, stored.writer))) {
        Some(((_, found), _))
            if is_proposal_expired(&found, ballot.stamp().wall(), tombstone_ttl)? =>
        {
            None
        }
        known => known,
    };
    let proposed = proposal.map(|found| ((at, found.clone()), sender));
    let mut claim = ClaimRow { at, promised: ballot, accepted: None, writer: None };
    let mut latest = current;
    for ((accepted, found), proposer) in known.into_iter().chain(proposed) {
        let rank = Some(decode_rank(&found)?);
        if rank > latest {
            // A date in the future is from a clock that has been corrected since.
            claim.accepted = Some((accepted.min(at), found));
            claim.writer = proposer;
            latest = rank;
        }
    }
    debug_assert!(promised <= Some(claim.promised), "a promise is never taken back");
    debug_assert_eq!(
        claim.accepted.is_some(),
        latest > current,
        "a claim keeps only a proposal that is later than the row"
    );
    writer.put(Table::Claim, key, &table::encode(&claim))?;
    let reported = claim.accepted.filter(|_| proposal.is_none());
    let abandoned =
        reported.as_ref().is_some_and(|(accepted, _)| accepted.after(WRITE_DURATION_MAX) <= at);
    let writer = claim.writer.filter(|_| reported.is_some());
    let suspended_until = suspended_until.filter(|_| proposal.is_none() && sender.is_some());
    let proposal = reported.map(|(_, found)| found);
    Ok(ClaimReply::Granted { row, proposal, abandoned, writer, suspended_until })
}

/// Whether a proposal is so old that nobody may complete it: its row may have been written and
/// deleted again, and the tombstone may be collected. `tombstone_ttl` is how long one is kept. Like
/// the age of tombstones, that of proposals follows from their stamps, because the clocks of their
/// writers may have been wrong. A new lock of an old version is a new proposal.
fn is_proposal_expired(
    proposal: &ObjectReply,
    now: Timestamp,
    tombstone_ttl: Duration,
) -> Result<bool, StoreError> {
    let row: ObjectRow = table::decode(Table::Object, &proposal.row)?;
    let proposed_at = row.changed_at().max(row.rank().stamp());
    Ok(proposed_at.wall().after((tombstone_ttl / 2).max(WRITE_DURATION_MAX)) <= now)
}

/// The state of a conditional write at one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimState {
    /// Its writer may still be running.
    InProgress,
    /// Its writer has ended, and this replica has its proposal but not its row.
    Unfinished,
    /// The row of the claim may be deleted.
    Finished,
}

impl ClaimRow {
    /// The state of the write, given the encoded object row `row`. `tombstone_ttl` is how long a
    /// tombstone is kept.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if a row does not decode.
    pub fn state_at(
        &self,
        at: Timestamp,
        row: Option<&[u8]>,
        tombstone_ttl: Duration,
    ) -> Result<ClaimState, StoreError> {
        if self.at.after(WRITE_DURATION_MAX) > at {
            return Ok(ClaimState::InProgress);
        }
        let decode = |row: &[u8]| table::decode::<ObjectRow>(Table::Object, row);
        let current = row.map(decode).transpose()?;
        let accepted = match &self.accepted {
            Some((_, found)) if is_proposal_expired(found, at, tombstone_ttl)? => None,
            accepted => accepted.as_ref(),
        };
        let accepted = accepted.map(|(_, found)| decode(&found.row)).transpose()?;
        // Its tombstone may be collected already.
        let deletes_nothing = current.is_none()
            && accepted.as_ref().is_some_and(|row| row.content == Content::Deleted);
        let rank = |row: Option<ObjectRow>| row.map(|row| row.rank());
        let is_stored = rank(accepted) <= rank(current);
        Ok(if is_stored || deletes_nothing { ClaimState::Finished } else { ClaimState::Unfinished })
    }
}

/// The change that suspends a replica that has lost promises, until all conditional writes in
/// flight have ended.
pub fn suspend_claims(at: Timestamp) -> Op {
    let key = CLAIM_SUSPENSION_KEY.to_vec();
    let value = at.after(WRITE_DURATION_MAX).0.to_be_bytes().to_vec();
    Op::Merge { table: Table::Meta, key, value, inline: None }
}

/// The ballot that is stored under [`FORGOTTEN_BALLOT_KEY`], unless it is far ahead of this time.
pub fn decode_forgotten_ballot(value: Option<Stored>, at: Timestamp) -> Option<VersionId> {
    VersionId::from_slice(&value?.sound()?).filter(|ballot| is_within_skew(*ballot, at))
}

/// Raises `forgotten` to the ballot of a deleted promise. Returns the change that stores it, if
/// any.
pub fn forget_promise(
    forgotten: &mut Option<VersionId>,
    promised: VersionId,
    at: Timestamp,
) -> Option<Op> {
    *forgotten = (*forgotten).max(Some(promised).filter(|ballot| is_within_skew(*ballot, at)));
    let key = FORGOTTEN_BALLOT_KEY.to_vec();
    let value = forgotten.as_ref()?.0.to_vec();
    Some(Op::Merge { table: Table::Meta, key, value, inline: None })
}

fn is_within_skew(ballot: VersionId, at: Timestamp) -> bool {
    ballot.stamp().wall() <= at.after(CLOCK_SKEW_MAX)
}

/// The end of the suspension that is stored under [`CLAIM_SUSPENSION_KEY`].
fn decode_suspension(value: Option<Stored>) -> Option<Timestamp> {
    value?.sound()?.try_into().ok().map(u64::from_be_bytes).map(Timestamp)
}

/// The change that begins a suspension anew if the clock has gone back since. It would otherwise
/// last for as long as the clock was ahead. `value` is that of [`CLAIM_SUSPENSION_KEY`].
pub fn shorten_suspension(value: Option<Stored>, at: Timestamp) -> Option<Op> {
    (decode_suspension(value)? > at.after(WRITE_DURATION_MAX * 2)).then(|| suspend_claims(at))
}

fn decode_rank(found: &ObjectReply) -> Result<WriteOrder, StoreError> {
    table::decode::<ObjectRow>(Table::Object, &found.row).map(|row| row.rank())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::{
        Applied, Batch, Outcome, Snapshot,
        apply::{DeletionDelays, apply_batch},
        map::MapStore,
        table::object::Meta,
    };
    use mews_base::time::Stamp;

    const NOW: Timestamp = Timestamp(1 << 40);
    const KEY: &[u8] = b"\0\0the key of an object row";
    const DAY: Duration = Duration::from_hours(24);

    fn ballot_no(n: u64) -> VersionId {
        VersionId::new(Stamp(Stamp::from_wall(NOW).0 + n), [0; 8])
    }

    fn apply_op(store: &mut MapStore, at: Timestamp, op: Op) -> Applied {
        let delays = DeletionDelays { block: Duration::ZERO, tombstone: DAY };
        match apply_batch(&Batch::new(at, vec![op]), store, &delays) {
            Ok(Outcome::Applied(applied)) => applied,
            other => panic!("{other:?}"),
        }
    }

    fn send_claim(store: &mut MapStore, by: u64, proposal: Option<&ObjectReply>) -> ClaimReply {
        let op = Op::Claim {
            key: KEY.to_vec(),
            ballot: ballot_no(by),
            proposal: proposal.cloned(),
            writer: None,
        };
        *apply_op(store, NOW, op).claimed.expect("an answer to the claim")
    }

    fn to_found(row: &ObjectRow) -> ObjectReply {
        ObjectReply { row: table::encode(row), inline: Some("x".into()), blocks: Vec::new() }
    }

    fn write_row(base: Option<&ObjectRow>, by: u64) -> ObjectRow {
        let content = Content::Inline(Meta { size: 1, ..Meta::default() });
        ObjectRow::conditional(ballot_no(by), content, base, ballot_no(by), Timestamp(0))
    }

    #[test]
    fn smaller_ballots_are_refused_and_proposals_reported() {
        let mut store = MapStore::default();
        assert_eq!(
            send_claim(&mut store, 5, None),
            ClaimReply::Granted {
                row: None,
                proposal: None,
                abandoned: false,
                writer: None,
                suspended_until: None
            }
        );
        let refused = ClaimReply::Refused { promised: ballot_no(5) };
        assert_eq!(send_claim(&mut store, 5, None), refused, "two writers never share a ballot");
        let early = to_found(&write_row(None, 4));
        let row = to_found(&write_row(None, 5));
        assert_eq!(send_claim(&mut store, 4, Some(&early)), refused);
        let granted = ClaimReply::Granted {
            row: None,
            proposal: None,
            abandoned: false,
            writer: None,
            suspended_until: None,
        };
        assert_eq!(send_claim(&mut store, 5, Some(&row)), granted);
        let granted = ClaimReply::Granted {
            row: None,
            proposal: Some(row),
            abandoned: false,
            writer: None,
            suspended_until: None,
        };
        assert_eq!(send_claim(&mut store, 6, None), granted);
    }

    #[test]
    fn deleted_promise_still_refuses_smaller_ballots() {
        let mut store = MapStore::default();
        apply_op(&mut store, NOW, forget_promise(&mut None, ballot_no(5), NOW).expect("a change"));
        assert_eq!(send_claim(&mut store, 4, None), ClaimReply::Refused { promised: ballot_no(5) });
        assert_matches!(send_claim(&mut store, 6, None), ClaimReply::Granted { .. });
    }

    #[test]
    fn deleted_promise_dated_far_in_the_future_is_ignored() {
        let ahead = VersionId::new(Stamp::from_wall(NOW.after(DAY)), [0; 8]);
        assert!(forget_promise(&mut None, ahead, NOW).is_none());
        let mut store = MapStore::default();
        apply_op(
            &mut store,
            NOW,
            forget_promise(&mut None, ahead, NOW.after(DAY)).expect("a change"),
        );
        assert_matches!(send_claim(&mut store, 1, None), ClaimReply::Granted { .. });
    }

    #[test]
    fn a_proposal_is_dropped_once_a_later_row_is_stored() {
        let mut store = MapStore::default();
        let row = write_row(None, 1);
        send_claim(&mut store, 1, Some(&to_found(&row)));
        let plain = ObjectRow::new(ballot_no(2), Content::Deleted);
        apply_op(&mut store, NOW, Op::merge(KEY, &plain));
        let stored = ObjectReply { row: table::encode(&plain), inline: None, blocks: Vec::new() };
        let granted = ClaimReply::Granted {
            row: Some(stored),
            proposal: None,
            abandoned: false,
            writer: None,
            suspended_until: None,
        };
        assert_eq!(send_claim(&mut store, 3, None), granted);
    }

    #[test]
    fn an_abandoned_proposal_is_kept_for_the_next_writer() {
        let mut store = MapStore::default();
        let row = to_found(&write_row(None, 1));
        send_claim(&mut store, 1, Some(&row));
        let later = NOW.after(WRITE_DURATION_MAX);
        let claim: ClaimRow = table::decode(
            Table::Claim,
            store.get(Table::Claim, KEY).expect("sound").expect("a promise"),
        )
        .expect("sound");
        assert_eq!(claim.state_at(later, None, DAY), Ok(ClaimState::Unfinished));
        assert_eq!(claim.state_at(later, Some(&row.row), DAY), Ok(ClaimState::Finished));
        assert_eq!(claim.state_at(NOW, Some(&row.row), DAY), Ok(ClaimState::InProgress));
        let op =
            Op::Claim { key: KEY.to_vec(), ballot: ballot_no(3), proposal: None, writer: None };
        let granted = ClaimReply::Granted {
            row: None,
            proposal: Some(row),
            abandoned: true,
            writer: None,
            suspended_until: None,
        };
        assert_eq!(apply_op(&mut store, later, op).claimed, Some(Box::new(granted)));
    }

    /// The row was written, deleted, and its tombstone collected. Another writer must not bring the
    /// object back.
    #[test]
    fn proposal_expires_before_the_tombstone_of_its_row() {
        let mut store = MapStore::default();
        send_claim(&mut store, 1, Some(&to_found(&write_row(None, 1))));
        let later = NOW.after(DAY);
        let ballot_then = VersionId::new(Stamp::from_wall(later), [0; 8]);
        let op = Op::Claim { key: KEY.to_vec(), ballot: ballot_then, proposal: None, writer: None };
        let granted = ClaimReply::Granted {
            row: None,
            proposal: None,
            abandoned: false,
            writer: None,
            suspended_until: None,
        };
        assert_eq!(apply_op(&mut store, later, op).claimed, Some(Box::new(granted)));
        let claim = ClaimRow {
            at: NOW,
            promised: ballot_no(1),
            accepted: Some((NOW, to_found(&write_row(None, 1)))),
            writer: None,
        };
        assert_eq!(claim.state_at(later, None, DAY), Ok(ClaimState::Finished));
    }

    #[test]
    fn claim_of_a_delete_is_finished_once_its_tombstone_is_collected() {
        let row = ObjectRow::conditional(ballot_no(1), Content::Deleted, None, ballot_no(1), NOW);
        let claim = ClaimRow {
            at: NOW,
            promised: ballot_no(1),
            accepted: Some((NOW, to_found(&row))),
            writer: None,
        };
        assert_eq!(
            claim.state_at(NOW.after(WRITE_DURATION_MAX), None, DAY),
            Ok(ClaimState::Finished)
        );
    }

    #[test]
    fn conditional_write_keeps_its_payload_if_an_older_ballot_arrives_late() {
        let mut store = MapStore::default();
        let row = write_row(None, 1);
        let merge = |row: &ObjectRow| Op::Merge {
            table: Table::Object,
            key: KEY.to_vec(),
            value: table::encode(row),
            inline: Some("x".into()),
        };
        apply_op(&mut store, NOW, merge(&row.clone().with_ballot(ballot_no(2), Timestamp(0))));
        apply_op(&mut store, NOW, merge(&row));
        let stored = read::read_object(KEY, true, &store).expect("sound").expect("an object");
        assert_eq!(stored.inline.as_deref(), Some(&b"x"[..]));
    }

    #[test]
    fn replica_that_lost_promises_refuses_claims_for_a_minute() {
        let mut store = MapStore::default();
        apply_op(&mut store, NOW, suspend_claims(NOW));
        assert_eq!(send_claim(&mut store, 1, None), ClaimReply::Unable);
        let claim =
            Op::Claim { key: KEY.to_vec(), ballot: ballot_no(1), proposal: None, writer: None };
        let later = apply_op(&mut store, NOW.after(WRITE_DURATION_MAX), claim);
        let granted = ClaimReply::Granted {
            row: None,
            proposal: None,
            abandoned: false,
            writer: None,
            suspended_until: None,
        };
        assert_eq!(later.claimed, Some(Box::new(granted)));
    }

    #[test]
    fn claim_suspension_ends_a_minute_after_a_fast_clock_is_corrected() {
        let mut store = MapStore::default();
        apply_op(&mut store, NOW.after(DAY), suspend_claims(NOW.after(DAY)));
        let stored = store.get(Table::Meta, CLAIM_SUSPENSION_KEY).unwrap();
        assert_eq!(shorten_suspension(stored.clone(), NOW.after(DAY)), None);
        apply_op(&mut store, NOW, shorten_suspension(stored, NOW).expect("it is a day too long"));
        assert_eq!(send_claim(&mut store, 1, None), ClaimReply::Unable);
        let claim =
            Op::Claim { key: KEY.to_vec(), ballot: ballot_no(1), proposal: None, writer: None };
        let later = apply_op(&mut store, NOW.after(WRITE_DURATION_MAX), claim);
        let granted = ClaimReply::Granted {
            row: None,
            proposal: None,
            abandoned: false,
            writer: None,
            suspended_until: None,
        };
        assert_eq!(later.claimed, Some(Box::new(granted)));
    }

    #[test]
    fn proposal_is_abandoned_a_minute_after_a_fast_clock_is_corrected() {
        let mut store = MapStore::default();
        let row = to_found(&write_row(None, 1));
        let claim = |by, proposal| Op::Claim {
            key: KEY.to_vec(),
            ballot: ballot_no(by),
            proposal,
            writer: None,
        };
        apply_op(&mut store, NOW.after(DAY), claim(1, Some(row.clone())));
        for (by, at, abandoned) in [(2, NOW, false), (3, NOW.after(WRITE_DURATION_MAX), true)] {
            let granted = ClaimReply::Granted {
                row: None,
                proposal: Some(row.clone()),
                abandoned,
                writer: None,
                suspended_until: None,
            };
            assert_eq!(apply_op(&mut store, at, claim(by, None)).claimed, Some(Box::new(granted)));
        }
    }
}
