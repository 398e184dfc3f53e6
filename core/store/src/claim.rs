//! One replica's part in the consensus on a conditional write.
//!
//! A writer first claims the key under a ballot: the replica promises to refuse smaller ballots, and reports its object
//! row and the last proposal that may still take effect. Then the writer proposes a row under the same ballot. Once a
//! majority has accepted it, the row is written like any other. `quorum::claim` counts the answers, and
//! `s3::object::conditional` is the writer.

use std::time::Duration;

use mews_base::{
    id::{NodeId, VersionId},
    time::Timestamp,
};
use serde::{Deserialize, Serialize};

use super::{CLAIMS_KEY, Found, Op, StoreError, Table, Writer, is_damaged, read};
use crate::table::{
    self,
    object::{Content, ObjectRow, Place},
};

/// Longer than any conditional write takes: 20 s until its last claim, and 10 s for each of its last four answers. After
/// this time, a lost promise does no harm, and another writer may complete a proposal.
pub const LONGEST_WRITE: Duration = Duration::from_secs(60);

/// The key in [`Table::Meta`] of the greatest ballot among the promises that this replica has deleted. A proposal under
/// such a ballot may wait at an absent replica. It would replace the write of a node whose clock is behind.
pub const FORGOTTEN_KEY: &[u8] = b"forgotten-ballot";

/// The greatest difference between clocks for which that ballot counts. Beyond it, a node refuses its clients as well.
/// Otherwise, one fast clock would push the ballots of all conditional writes into the future.
const SKEW_MAX: Duration = Duration::from_secs(15 * 60);

/// One run of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    #[serde(rename = "n")]
    pub node: NodeId,
    /// The number of its start.
    #[serde(rename = "b")]
    pub boot: u64,
}

/// A replica's answer to [`Op::Claim`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Claimed {
    Granted {
        /// The current object row, without its payload.
        row: Option<Found>,
        /// The accepted proposal that comes after the row, with its payload. Not reported to a proposer.
        proposal: Option<Found>,
        /// Whether the writer of the proposal has ended, without writing the row to a quorum.
        abandoned: bool,
        /// The writer of the proposal. If its node has started again, it has ended, too.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        writer: Option<Process>,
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
    pub accepted: Option<(Timestamp, Found)>,
    /// The writer of that proposal.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub writer: Option<Process>,
}

pub(super) fn claim(
    writer: &mut dyn Writer,
    at: Timestamp,
    key: &[u8],
    ballot: VersionId,
    proposal: Option<(&Found, Option<Process>)>,
    tombstone: Duration,
) -> Result<Claimed, StoreError> {
    if decode_suspension(writer.get(Table::Meta, CLAIMS_KEY)?).is_some_and(|end| at < end) {
        return Ok(Claimed::Unable);
    }
    let stored = writer.get(Table::Claim, key)?;
    if stored.as_ref().is_some_and(|stored| is_damaged(Table::Claim, stored)) {
        // The job that deletes old promises suspends this replica.
        return Ok(Claimed::Unable);
    }
    let stored: Option<ClaimRow> =
        stored.map(|stored| table::decode(Table::Claim, &stored)).transpose()?;
    let promised = match &stored {
        Some(stored) => Some(stored.promised),
        None => decode_forgotten(writer.get(Table::Meta, FORGOTTEN_KEY)?, ballot.stamp().wall()),
    };
    if let Some(promised) = promised
        && (ballot < promised || (ballot == promised && proposal.is_none()))
    {
        return Ok(Claimed::Refused { promised });
    }
    let row = read::object(key, false, &*writer)?;
    let current = row.as_ref().map(place).transpose()?;
    let known = match stored.and_then(|stored| Some((stored.accepted?, stored.writer))) {
        Some(((_, found), _)) if is_void(&found, ballot.stamp().wall(), tombstone)? => None,
        known => known,
    };
    let proposed = proposal.map(|(found, proposer)| ((at, found.clone()), proposer));
    let (mut claim, mut latest) =
        (ClaimRow { at, promised: ballot, accepted: None, writer: None }, current);
    for ((accepted, found), proposer) in known.into_iter().chain(proposed) {
        let place = Some(place(&found)?);
        if place > latest {
            // A date in the future is from a clock that has been corrected since.
            (claim.accepted, claim.writer) = (Some((accepted.min(at), found)), proposer);
            latest = place;
        }
    }
    writer.put(Table::Claim, key, &table::encode(&claim))?;
    let reported = claim.accepted.filter(|_| proposal.is_none());
    let abandoned =
        reported.as_ref().is_some_and(|(accepted, _)| accepted.after(LONGEST_WRITE) <= at);
    let writer = claim.writer.filter(|_| reported.is_some());
    Ok(Claimed::Granted { row, proposal: reported.map(|(_, found)| found), abandoned, writer })
}

/// Whether a proposal is so old that nobody may complete it: its row may have been written and deleted again, and the
/// tombstone may be collected. `tombstone` is how long one is kept. Like the age of tombstones, that of proposals follows
/// from their stamps, because the clocks of their writers may have been wrong. A new lock of an old version is a new
/// proposal.
fn is_void(proposal: &Found, now: Timestamp, tombstone: Duration) -> Result<bool, StoreError> {
    let row: ObjectRow = table::decode(Table::Object, &proposal.row)?;
    Ok(row.changed().wall().after((tombstone / 2).max(LONGEST_WRITE)) <= now)
}

/// The state of a conditional write at one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Its writer may still be running.
    Open,
    /// Its writer has ended, and this replica has its proposal but not its row.
    Unfinished,
    /// The row of the claim may be deleted.
    Over,
}

impl ClaimRow {
    /// The state of the write, given the encoded object row `row`. `tombstone` is how long a tombstone is kept.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if a row does not decode.
    pub fn fate(
        &self,
        at: Timestamp,
        row: Option<&[u8]>,
        tombstone: Duration,
    ) -> Result<Fate, StoreError> {
        if self.at.after(LONGEST_WRITE) > at {
            return Ok(Fate::Open);
        }
        let decode = |row: &[u8]| table::decode::<ObjectRow>(Table::Object, row);
        let current = row.map(decode).transpose()?;
        let accepted = match &self.accepted {
            Some((_, found)) if is_void(found, at, tombstone)? => None,
            accepted => accepted.as_ref(),
        };
        let accepted = accepted.map(|(_, found)| decode(&found.row)).transpose()?;
        // Its tombstone may be collected already.
        let deletes_nothing = current.is_none()
            && accepted.as_ref().is_some_and(|row| row.content == Content::Deleted);
        let place = |row: Option<ObjectRow>| row.map(|row| row.place());
        let is_stored = place(accepted) <= place(current);
        Ok(if is_stored || deletes_nothing { Fate::Over } else { Fate::Unfinished })
    }
}

/// The change that suspends a replica that has lost promises, until all conditional writes in flight have ended.
pub fn suspension(at: Timestamp) -> Op {
    let (key, value) = (CLAIMS_KEY.to_vec(), at.after(LONGEST_WRITE).0.to_be_bytes().to_vec());
    Op::Merge { table: Table::Meta, key, value, inline: None }
}

/// The ballot that is stored under [`FORGOTTEN_KEY`], unless it is far ahead of this time.
pub fn decode_forgotten(value: Option<Vec<u8>>, at: Timestamp) -> Option<VersionId> {
    VersionId::from_slice(&value?).filter(|ballot| is_plausible(*ballot, at))
}

/// Raises `forgotten` to the ballot of a deleted promise. Returns the change that stores it, if any.
pub fn forget_promise(
    forgotten: &mut Option<VersionId>,
    promised: VersionId,
    at: Timestamp,
) -> Option<Op> {
    *forgotten = (*forgotten).max(Some(promised).filter(|ballot| is_plausible(*ballot, at)));
    let (key, value) = (FORGOTTEN_KEY.to_vec(), forgotten.as_ref()?.0.to_vec());
    Some(Op::Merge { table: Table::Meta, key, value, inline: None })
}

fn is_plausible(ballot: VersionId, at: Timestamp) -> bool {
    ballot.stamp().wall() <= at.after(SKEW_MAX)
}

/// The end of the suspension that is stored under [`CLAIMS_KEY`].
fn decode_suspension(value: Option<Vec<u8>>) -> Option<Timestamp> {
    value?.try_into().ok().map(u64::from_be_bytes).map(Timestamp)
}

/// The change that begins a suspension anew if the clock has gone back since. It would otherwise last for as long as the
/// clock was ahead. `value` is that of [`CLAIMS_KEY`].
pub fn shorten_suspension(value: Option<Vec<u8>>, at: Timestamp) -> Option<Op> {
    (decode_suspension(value)? > at.after(LONGEST_WRITE * 2)).then(|| suspension(at))
}

fn place(found: &Found) -> Result<Place, StoreError> {
    table::decode::<ObjectRow>(Table::Object, &found.row).map(|row| row.place())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Applied, Batch, Outcome, Snapshot,
        apply::{Delays, apply},
        map::MapStore,
        table::object::Meta,
    };
    use mews_base::time::Stamp;

    const AT: Timestamp = Timestamp(1 << 40);
    const KEY: &[u8] = b"\0\0the key of an object row";
    const DAY: Duration = Duration::from_secs(86_400);

    fn ballot(n: u64) -> VersionId {
        VersionId::new(Stamp(Stamp::from_wall(AT).0 + n), [0; 8])
    }

    fn run(store: &mut MapStore, at: Timestamp, op: Op) -> Applied {
        let delays = Delays { block: Duration::ZERO, tombstone: DAY };
        match apply(&Batch::new(at, vec![op]), store, &delays) {
            Ok(Outcome::Applied(applied)) => applied,
            other => panic!("{other:?}"),
        }
    }

    fn claimed(store: &mut MapStore, by: u64, proposal: Option<&Found>) -> Claimed {
        let op = Op::Claim {
            key: KEY.to_vec(),
            ballot: ballot(by),
            proposal: proposal.cloned(),
            writer: None,
        };
        *run(store, AT, op).claimed.expect("an answer to the claim")
    }

    fn found(row: &ObjectRow) -> Found {
        Found { row: table::encode(row), inline: Some("x".into()), blocks: Vec::new() }
    }

    fn write(base: Option<&ObjectRow>, by: u64) -> ObjectRow {
        let content = Content::Inline(Meta { size: 1, ..Meta::default() });
        ObjectRow::conditional(ballot(by), content, base, ballot(by), Timestamp(0))
    }

    #[test]
    fn smaller_ballots_are_refused_and_proposals_reported() {
        let mut store = MapStore::default();
        assert_eq!(
            claimed(&mut store, 5, None),
            Claimed::Granted { row: None, proposal: None, abandoned: false, writer: None }
        );
        let refused = Claimed::Refused { promised: ballot(5) };
        assert_eq!(claimed(&mut store, 5, None), refused, "two writers never share a ballot");
        let (early, row) = (found(&write(None, 4)), found(&write(None, 5)));
        assert_eq!(claimed(&mut store, 4, Some(&early)), refused);
        let granted =
            Claimed::Granted { row: None, proposal: None, abandoned: false, writer: None };
        assert_eq!(claimed(&mut store, 5, Some(&row)), granted);
        let granted =
            Claimed::Granted { row: None, proposal: Some(row), abandoned: false, writer: None };
        assert_eq!(claimed(&mut store, 6, None), granted);
    }

    #[test]
    fn a_deleted_promise_still_refuses_the_ballot_of_a_slow_clock() {
        let mut store = MapStore::default();
        run(&mut store, AT, forget_promise(&mut None, ballot(5), AT).expect("a change"));
        assert_eq!(claimed(&mut store, 4, None), Claimed::Refused { promised: ballot(5) });
        assert!(matches!(claimed(&mut store, 6, None), Claimed::Granted { .. }));
    }

    #[test]
    fn a_deleted_promise_of_a_very_fast_clock_refuses_nothing() {
        let ahead = VersionId::new(Stamp::from_wall(AT.after(DAY)), [0; 8]);
        assert!(forget_promise(&mut None, ahead, AT).is_none());
        let mut store = MapStore::default();
        run(&mut store, AT, forget_promise(&mut None, ahead, AT.after(DAY)).expect("a change"));
        assert!(matches!(claimed(&mut store, 1, None), Claimed::Granted { .. }));
    }

    #[test]
    fn a_proposal_is_dropped_once_a_later_row_is_stored() {
        let mut store = MapStore::default();
        let row = write(None, 1);
        claimed(&mut store, 1, Some(&found(&row)));
        let plain = ObjectRow::new(ballot(2), Content::Deleted);
        run(&mut store, AT, Op::merge(KEY, &plain));
        let stored = Found { row: table::encode(&plain), inline: None, blocks: Vec::new() };
        let granted =
            Claimed::Granted { row: Some(stored), proposal: None, abandoned: false, writer: None };
        assert_eq!(claimed(&mut store, 3, None), granted);
    }

    #[test]
    fn an_abandoned_proposal_is_kept_for_the_next_writer() {
        let mut store = MapStore::default();
        let row = found(&write(None, 1));
        claimed(&mut store, 1, Some(&row));
        let later = AT.after(LONGEST_WRITE);
        let claim: ClaimRow = table::decode(
            Table::Claim,
            &store.get(Table::Claim, KEY).expect("sound").expect("a promise"),
        )
        .expect("sound");
        assert_eq!(claim.fate(later, None, DAY), Ok(Fate::Unfinished));
        assert_eq!(claim.fate(later, Some(&row.row), DAY), Ok(Fate::Over));
        assert_eq!(claim.fate(AT, Some(&row.row), DAY), Ok(Fate::Open));
        let op = Op::Claim { key: KEY.to_vec(), ballot: ballot(3), proposal: None, writer: None };
        let granted =
            Claimed::Granted { row: None, proposal: Some(row), abandoned: true, writer: None };
        assert_eq!(run(&mut store, later, op).claimed, Some(Box::new(granted)));
    }

    /// The row was written, deleted, and its tombstone collected. Another writer must not bring the object back.
    #[test]
    fn a_proposal_does_not_outlive_the_tombstone_of_its_row() {
        let mut store = MapStore::default();
        claimed(&mut store, 1, Some(&found(&write(None, 1))));
        let later = AT.after(DAY);
        let ballot_then = VersionId::new(Stamp::from_wall(later), [0; 8]);
        let op = Op::Claim { key: KEY.to_vec(), ballot: ballot_then, proposal: None, writer: None };
        let granted =
            Claimed::Granted { row: None, proposal: None, abandoned: false, writer: None };
        assert_eq!(run(&mut store, later, op).claimed, Some(Box::new(granted)));
        let claim = ClaimRow {
            at: AT,
            promised: ballot(1),
            accepted: Some((AT, found(&write(None, 1)))),
            writer: None,
        };
        assert_eq!(claim.fate(later, None, DAY), Ok(Fate::Over));
    }

    #[test]
    fn the_promise_for_a_deletion_ends_after_its_tombstone() {
        let row = ObjectRow::conditional(ballot(1), Content::Deleted, None, ballot(1), AT);
        let claim = ClaimRow {
            at: AT,
            promised: ballot(1),
            accepted: Some((AT, found(&row))),
            writer: None,
        };
        assert_eq!(claim.fate(AT.after(LONGEST_WRITE), None, DAY), Ok(Fate::Over));
    }

    #[test]
    fn a_completed_write_keeps_its_payload_when_its_first_message_arrives_late() {
        let mut store = MapStore::default();
        let row = write(None, 1);
        let merge = |row: &ObjectRow| Op::Merge {
            table: Table::Object,
            key: KEY.to_vec(),
            value: table::encode(row),
            inline: Some("x".into()),
        };
        run(&mut store, AT, merge(&row.clone().with_ballot(ballot(2), Timestamp(0))));
        run(&mut store, AT, merge(&row));
        let stored = read::object(KEY, true, &store).expect("sound").expect("an object");
        assert_eq!(stored.inline.as_deref(), Some(&b"x"[..]));
    }

    #[test]
    fn a_replica_that_has_lost_promises_takes_no_part_for_a_while() {
        let mut store = MapStore::default();
        run(&mut store, AT, suspension(AT));
        assert_eq!(claimed(&mut store, 1, None), Claimed::Unable);
        let claim =
            Op::Claim { key: KEY.to_vec(), ballot: ballot(1), proposal: None, writer: None };
        let later = run(&mut store, AT.after(LONGEST_WRITE), claim);
        let granted =
            Claimed::Granted { row: None, proposal: None, abandoned: false, writer: None };
        assert_eq!(later.claimed, Some(Box::new(granted)));
    }

    #[test]
    fn a_suspension_by_a_fast_clock_ends_a_minute_after_the_correction() {
        let mut store = MapStore::default();
        run(&mut store, AT.after(DAY), suspension(AT.after(DAY)));
        let stored = store.get(Table::Meta, CLAIMS_KEY).unwrap();
        assert_eq!(shorten_suspension(stored.clone(), AT.after(DAY)), None);
        run(&mut store, AT, shorten_suspension(stored, AT).expect("it is a day too long"));
        assert_eq!(claimed(&mut store, 1, None), Claimed::Unable);
        let claim =
            Op::Claim { key: KEY.to_vec(), ballot: ballot(1), proposal: None, writer: None };
        let later = run(&mut store, AT.after(LONGEST_WRITE), claim);
        let granted =
            Claimed::Granted { row: None, proposal: None, abandoned: false, writer: None };
        assert_eq!(later.claimed, Some(Box::new(granted)));
    }

    #[test]
    fn a_proposal_accepted_by_a_fast_clock_is_abandoned_a_minute_after_the_correction() {
        let mut store = MapStore::default();
        let row = found(&write(None, 1));
        let claim = |by, proposal| Op::Claim {
            key: KEY.to_vec(),
            ballot: ballot(by),
            proposal,
            writer: None,
        };
        run(&mut store, AT.after(DAY), claim(1, Some(row.clone())));
        for (by, at, abandoned) in [(2, AT, false), (3, AT.after(LONGEST_WRITE), true)] {
            let granted = Claimed::Granted {
                row: None,
                proposal: Some(row.clone()),
                abandoned,
                writer: None,
            };
            assert_eq!(run(&mut store, at, claim(by, None)).claimed, Some(Box::new(granted)));
        }
    }
}
