//! Promotions: once the current version is deleted by its ID, the newest remaining one replaces it
//! in the object row.
//!
//! The new row is placed directly after the old one, like a conditional write. So where several
//! replicas decide, it goes through the [register](super::register). Otherwise it could replace a
//! conditional write on the same base.
//!
//! A promotion whose version is deleted after its proposal is *void*. The next promotion follows a
//! void one in the register.
//!
//! **Invariant:** nobody writes a void promotion once that deletion is acknowledged. The deleter
//! writes its tombstone, and then looks for proposals. The writer of a promotion has it accepted,
//! and then looks for the version.

use mews_base::{
    id::{Position, VersionId},
    time::Stamp,
};
use mews_cluster::{
    effect::PeerError,
    flow,
    quorum::{self, ClaimQuorum, Proposal, ProposalOutcome},
    task::Cx,
};
use mews_store::{
    Answer, Batch, Guard, ObjectReply, Read, Table,
    claim::ClaimRow,
    table::{
        self, key,
        object::{Content, ObjectRow},
    },
};

use super::{
    ObjectError,
    register::{ClaimResult, ROUNDS_MAX, RowRegister, needs_consensus},
    row::damaged_error,
};
use crate::{
    data::{Target, Version},
    version::{RowWithPayload, find_newest, oldest_place_time, read_row},
};

/// Limits the rounds of a promotion. Each means that another version was deleted or written at the
/// same time.
const RETRIES_MAX: usize = 64;

/// Makes the newest version current if the object row has a deleted one, or an older one that a
/// concurrent call has put there.
///
/// Of two concurrent deletions, at least one finds what the other has written, because each writes
/// its tombstone before it reads. If the node fails in between, a queued job does the same: see
/// [`promote_with_full_scan`].
///
/// Tombstones of versions stay for a day. The search reads the newest rows and then skips to the
/// current version. Otherwise, deleting all versions newest first would take quadratic time.
///
/// # Errors
/// [`PeerError`] if too few replicas answer; [`PeerError::Busy`] if others write too fast.
pub async fn promote_newest_version(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
) -> Result<(), PeerError> {
    promote_newest(cx, position, row_key, SearchScope::FromCurrent).await
}

/// Like [`promote_newest_version`], but also finds a version among many deleted ones that are newer
/// than the current one. Only a write that has failed or lost a race leaves it there.
///
/// # Errors
/// As [`promote_newest_version`]'s.
pub async fn promote_with_full_scan(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
) -> Result<(), PeerError> {
    promote_newest(cx, position, row_key, SearchScope::AllRows).await
}

/// Makes a writer's version current if it has lost against a concurrent version that was deleted
/// since. An older version may then have replaced that one in the object row. If the object row is
/// an ordinary write, this needs only the quorums of the consistency mode.
///
/// # Errors
/// As [`promote_newest_version`]'s.
pub async fn promote_late_version(cx: &Cx, target: &Target) -> Result<(), PeerError> {
    if Box::pin(CurrentRow::read(cx, target)).await?.is_ordinary_write() {
        return Ok(());
    }
    promote_with_full_scan(cx, target.position, &target.row_key).await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SearchScope {
    FromCurrent,
    AllRows,
    /// Searches all rows even if the object row is an ordinary write. If that write copied the
    /// object onto itself, it ranks below the void proposal on the same base, which must still be
    /// replaced.
    AfterVoidProposal,
}

fn promote_newest<'a>(
    cx: &'a Cx,
    position: Position,
    row_key: &'a [u8],
    scope: SearchScope,
) -> flow::BoxFuture<'a, Result<(), PeerError>> {
    Box::pin(async move {
        let cx = &cx.for_deletion();
        let target = Target::from_row_key(row_key.to_vec());
        let target = target.ok_or_else(|| damaged_error(Table::Object, "the key is too short"))?;
        let target = &Target { position, ..target };
        let bucket = &target.bucket.to_string();
        let register = RowRegister { cx, target, bucket };
        Promoter { register, scope, seen: Stamp(0) }.run().await
    })
}

/// The object row, as a promotion judges it.
struct CurrentRow {
    row: Option<ObjectRow>,
    /// Whether its version was deleted by its ID.
    is_gone: bool,
}

impl CurrentRow {
    async fn read(cx: &Cx, target: &Target) -> Result<Self, PeerError> {
        let found = read_row(cx, target.position, target.row_key.clone(), false).await?;
        let row = found.map(|(row, _)| row);
        let is_gone = match &row {
            Some(row) => is_deleted(cx, target, row).await?,
            None => false,
        };
        Ok(Self { row, is_gone })
    }

    /// Whether the row stands for no version, not even for a delete marker.
    fn is_absent(&self) -> bool {
        self.row.as_ref().is_none_or(|row| row.content == Content::Deleted && row.slot.is_none())
    }

    /// Whether the row is from a client's write, and its version still exists. Such a row is newer
    /// than all versions, so the caller can skip the search, which is slow if many were deleted.
    fn is_ordinary_write(&self) -> bool {
        !self.is_gone && !self.is_absent() && !self.row.as_ref().is_some_and(ObjectRow::is_promoted)
    }

    /// Whether the row must change, given the newest version.
    fn is_outdated(&self, newest: Option<&ObjectRow>) -> bool {
        if self.is_absent() {
            return self.is_gone || newest.is_some_and(|row| row.content.meta().is_some());
        }
        // A version can be newer than the current row if a long copy or a slow write has arrived
        // late, or if a promotion without a claim has hidden a conditional write.
        let rank = |row: Option<&ObjectRow>| row.map(ObjectRow::version_rank);
        self.is_gone || rank(newest) > rank(self.row.as_ref())
    }
}

/// The findings of the reads with which a round begins.
struct Plan {
    current: CurrentRow,
    /// See [`CurrentRow::is_outdated`].
    is_outdated: bool,
    /// The void promotions that come after the current row.
    void: Vec<ObjectRow>,
    /// The row of the newest version. `None` if no version remains.
    successor: Option<RowWithPayload>,
}

/// How a round has ended.
enum RoundEnd {
    /// The row needs no change.
    Done,
    /// The object has changed, by this round or beside it.
    Changed,
    /// Another writer is in the way.
    Blocked,
}

struct Promoter<'a> {
    register: RowRegister<'a>,
    scope: SearchScope,
    /// The latest ballot that another writer has used.
    seen: Stamp,
}

impl Promoter<'_> {
    async fn run(&mut self) -> Result<(), PeerError> {
        let RowRegister { cx, target, .. } = self.register;
        let mut last_place = None;
        let mut blocked_rounds = 0;
        for _ in 0..RETRIES_MAX {
            // Each round begins with reads, so a caller whose work a rival has done disturbs nobody
            // with a claim.
            let current = CurrentRow::read(cx, target).await?;
            if current.is_ordinary_write() && self.scope != SearchScope::AfterVoidProposal {
                return Ok(());
            }
            let place = current.row.as_ref().map(ObjectRow::write_order);
            if std::mem::replace(&mut last_place, place) != place {
                blocked_rounds = 0;
            }
            match self.run_round(current).await? {
                RoundEnd::Done => return Ok(()),
                RoundEnd::Changed => {}
                RoundEnd::Blocked if blocked_rounds == ROUNDS_MAX => break,
                RoundEnd::Blocked => {
                    blocked_rounds += 1;
                    self.register.back_off(blocked_rounds).await;
                }
            }
        }
        Err(PeerError::Busy)
    }

    async fn run_round(&mut self, current: CurrentRow) -> Result<RoundEnd, PeerError> {
        let RowRegister { cx, target, .. } = self.register;
        let uses_register = needs_consensus(cx, target).await?;
        let skips_newer = self.scope == SearchScope::FromCurrent && !current.is_absent();
        let resume = current.row.as_ref().filter(|_| skips_newer).map(|row| row.version);
        let search = find_newest(cx, target.position, &target.row_key, resume);
        let (newest, void) = if uses_register {
            let void = list_void_promotions(cx, target, current.row.as_ref());
            flow::join(Box::pin(search), Box::pin(void)).await
        } else {
            (search.await, Ok(Vec::new()))
        };
        let newest = newest?;
        let void = void?;
        let is_outdated = current.is_outdated(newest.as_ref());
        if !is_outdated && void.is_empty() {
            return Ok(RoundEnd::Done);
        }
        let successor = match newest {
            Some(newest) => match read_successor(cx, target, newest).await? {
                Some(found) => Some(found),
                None => return Ok(RoundEnd::Changed),
            },
            None => None,
        };
        self.seen = self.seen.max(current.row.as_ref().map_or(Stamp(0), ObjectRow::stamp));
        let ballot = cx.new_version_after(self.seen);
        let plan = Plan { current, is_outdated, void, successor };
        if !uses_register {
            write_unclaimed(cx, target, ballot, plan).await?;
            return Ok(RoundEnd::Changed);
        }
        match Box::pin(self.write_by_consensus(ballot, plan)).await {
            Ok(end) => Ok(end),
            Err(ObjectError::Peer(error)) => Err(error),
            Err(error) => {
                // The bucket is sealed or deleted. The reads of the next round do not depend on the
                // bucket.
                log::debug!("a promotion is repeated: {error}");
                Ok(RoundEnd::Blocked)
            }
        }
    }

    /// The plan is made before the claim, so that rivals have only one round trip to take the key
    /// away. The plan holds for as long as the row is unchanged: the deleter of the successor finds
    /// that row, or else the proposal.
    async fn write_by_consensus(
        &mut self,
        ballot: VersionId,
        plan: Plan,
    ) -> Result<RoundEnd, ObjectError> {
        let register = self.register;
        let RowRegister { cx, target, .. } = register;
        let claimed = register.claim(ballot, ClaimQuorum::Majority, &mut self.seen).await?;
        let Some(ClaimResult { current, proposal, is_completable }) = claimed else {
            return Ok(RoundEnd::Blocked);
        };
        let place = |row: &Option<ObjectRow>| row.as_ref().map(ObjectRow::write_order);
        if place(&current) != place(&plan.current.row) {
            return Ok(RoundEnd::Changed);
        }
        let is_void = |row: &ObjectRow| plan.void.iter().any(|void| void.is_same_version(row));
        let base = match proposal {
            // The claim has found no proposal, so too few replicas have accepted the void promotion
            // for its writer to write it. It needs no replacement.
            None if !plan.is_outdated => return Ok(RoundEnd::Done),
            None => current,
            Some(_) if !is_completable => return Ok(RoundEnd::Blocked),
            Some(proposal) if is_void(&proposal.row) => Some(proposal.row),
            Some(proposal) => return complete_rival(register, ballot, proposal).await,
        };
        let (row, payload) = build_row(cx, base.as_ref(), ballot, plan.successor);
        let proposal =
            Proposal { row: row.with_base(base.as_ref()), payload, manifest: Vec::new() };
        match register.propose(ballot, &proposal, Vec::new()).await {
            ProposalOutcome::Accepted if plan.current.is_gone => {
                // No need to check that the successor still exists. If it is deleted meanwhile, its
                // deleter finds the deleted base too, and places a row after this one.
                write_row(cx, target, &proposal.row, proposal.payload, Vec::new()).await?;
            }
            ProposalOutcome::Accepted => drop(write_unless_void(cx, target, proposal).await?),
            ProposalOutcome::Refused(promised) => {
                self.seen = self.seen.max(promised.stamp());
                return Ok(RoundEnd::Blocked);
            }
            ProposalOutcome::NoSpace => return Err(PeerError::MetadataFull.into()),
            ProposalOutcome::GuardFailed { .. } | ProposalOutcome::Uncertain => {
                return Ok(RoundEnd::Blocked);
            }
        }
        Ok(RoundEnd::Changed)
    }
}

/// Completes the proposal of another writer. If it is void, the next round replaces it.
async fn complete_rival(
    register: RowRegister<'_>,
    ballot: VersionId,
    proposal: Proposal,
) -> Result<RoundEnd, ObjectError> {
    let Some(proposal) = register.repeat_proposal(ballot, proposal).await else {
        return Ok(RoundEnd::Blocked);
    };
    if proposal.row.promoted.is_some() {
        write_unless_void(register.cx, register.target, proposal).await?;
    } else {
        register.write_proposal(proposal).await?;
    }
    Ok(RoundEnd::Changed)
}

/// Writes an accepted promotion, or the next one if it is void. Its version may have been deleted
/// hours ago.
pub(super) async fn finish_promotion(
    cx: &Cx,
    target: &Target,
    proposal: Proposal,
) -> Result<(), PeerError> {
    if write_unless_void(cx, target, proposal).await? {
        return Ok(());
    }
    promote_newest(cx, target.position, &target.row_key, SearchScope::AfterVoidProposal).await
}

/// Returns whether it has written the accepted promotion.
async fn write_unless_void(
    cx: &Cx,
    target: &Target,
    Proposal { row, payload, .. }: Proposal,
) -> Result<bool, PeerError> {
    let Some(kept) = read_promoted_version(cx, target, &row).await? else { return Ok(false) };
    // The tags or the ACL may have changed since the proposal.
    let row = ObjectRow { attrs: kept.attrs.merge(row.attrs), ..row };
    write_row(cx, target, &row, payload, Vec::new()).await?;
    Ok(true)
}

/// Writes the row where one replica decides.
async fn write_unclaimed(
    cx: &Cx,
    target: &Target,
    ballot: VersionId,
    plan: Plan,
) -> Result<(), PeerError> {
    let (row, payload) = build_row(cx, plan.current.row.as_ref(), ballot, plan.successor);
    // Clear `promoted`, because it marks proposals and the rows that complete them, and this row
    // has no proposal.
    let row = ObjectRow { promoted: None, ..row };
    let mut guards = Vec::new();
    if quorum::has_single_replica(cx.view(), target.position) && !row.is_final_tombstone() {
        guards
            .push(Guard::Live { table: Table::Object, key: target.version_key(Version::of(&row)) });
    }
    write_row(cx, target, &row, payload, guards).await
}

/// The row that follows `base`.
fn build_row(
    cx: &Cx,
    base: Option<&ObjectRow>,
    ballot: VersionId,
    successor: Option<RowWithPayload>,
) -> RowWithPayload {
    let oldest = oldest_place_time(cx.view(), ballot);
    let Some((kept, payload)) = successor else {
        return (ObjectRow::final_tombstone(base, ballot, oldest), None);
    };
    (ObjectRow::promotion(kept, base, ballot, oldest), payload)
}

/// A promotion creates no version, so it ignores the bucket's seal. If a guard refuses the row, the
/// next round finds out why.
async fn write_row(
    cx: &Cx,
    target: &Target,
    row: &ObjectRow,
    inline: Option<bytes::Bytes>,
    guards: Vec<Guard>,
) -> Result<(), PeerError> {
    let found = ObjectReply { row: table::encode(row), inline, blocks: Vec::new() };
    let ops = quorum::build_object_ops(cx, target.position, &target.row_key, &found).await?;
    let batch = Batch { guards, ..Batch::new(cx.now().wall, ops) };
    quorum::write(cx, target.position, batch).await.map(drop)
}

/// The void promotions after `current`. Includes each that a majority has accepted, unless a later
/// row has replaced it.
async fn list_void_promotions(
    cx: &Cx,
    target: &Target,
    current: Option<&ObjectRow>,
) -> Result<Vec<ObjectRow>, PeerError> {
    // A replica forgets a proposal once it has the row, so both come from one snapshot.
    let keys = [Table::Claim, Table::Object].map(|table| (table, target.row_key.clone()));
    let read = |node| {
        let answer = cx.read(node, Read::Get(keys.to_vec()));
        async move { decode_latest_rows(answer.await?) }
    };
    let answers = quorum::ask_read_quorum(cx, target.position, read).await?;
    let mut rows: Vec<ObjectRow> = answers.into_iter().flat_map(|(_, rows)| rows).collect();
    rows.retain(|row| row.promoted.is_some() && Some(row.rank()) > current.map(ObjectRow::rank));
    rows.dedup_by(|a, b| a.is_same_version(b));
    let mut void = Vec::new();
    for row in rows {
        if read_promoted_version(cx, target, &row).await?.is_none() {
            void.push(row);
        }
    }
    Ok(void)
}

/// The accepted proposal and the object row of a replica.
fn decode_latest_rows(answer: Answer) -> Result<Vec<ObjectRow>, PeerError> {
    let Answer::Values(values) = answer else { return Err(PeerError::Malformed) };
    let [claim, row] = <[_; 2]>::try_from(values).map_err(|_| PeerError::Malformed)?;
    let mut rows = Vec::from_iter(table::decode_optional(Table::Object, row)?);
    let claim: Option<ClaimRow> = table::decode_optional(Table::Claim, claim)?;
    if let Some((_, proposal)) = claim.and_then(|claim| claim.accepted) {
        rows.push(table::decode(Table::Object, &proposal.row)?);
    }
    Ok(rows)
}

/// The row that keeps the version of a promotion. `None` if that version is deleted, or replaced by
/// another null version.
async fn read_promoted_version(
    cx: &Cx,
    target: &Target,
    promotion: &ObjectRow,
) -> Result<Option<ObjectRow>, PeerError> {
    let key = target.version_key(Version::of(promotion));
    let found = read_row(cx, target.position, key, false).await?;
    Ok(found.map(|(row, _)| row).filter(|row| row.version == promotion.version))
}

/// The row that keeps the version `newest`, with its payload. `None` if that has been deleted
/// meanwhile.
async fn read_successor(
    cx: &Cx,
    target: &Target,
    newest: ObjectRow,
) -> Result<Option<RowWithPayload>, PeerError> {
    if newest.content == Content::Marker {
        return Ok(Some((newest, None)));
    }
    let key = key::version(&target.row_key, Version::of(&newest).id());
    // Its writer may have reached too few replicas. This read repairs the row and its dependent
    // rows on the others.
    let found = read_row(cx, target.position, key, true).await?;
    Ok(found.filter(|(row, _)| row.version == newest.version))
}

/// Whether the version of an object row was deleted by its ID.
async fn is_deleted(cx: &Cx, target: &Target, row: &ObjectRow) -> Result<bool, PeerError> {
    let Some((key, row)) = row.to_version_row(&target.row_key, true) else { return Ok(false) };
    let version_row = read_row(cx, target.position, key, false).await?;
    Ok(version_row.is_some_and(|(version_row, _)| {
        version_row.content == Content::Deleted && version_row.write_order() > row.write_order()
    }))
}
