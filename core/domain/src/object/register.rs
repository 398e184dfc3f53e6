//! An object row as a register on which several replicas agree, for conditional writes, promotions
//! and jobs that delete data.
//!
//! A writer claims the key, proposes a row, and writes it once a majority has accepted it
//! (CASPaxos).

use std::time::Duration;

use mews_base::{
    id::VersionId,
    time::{Stamp, Timestamp},
};
use mews_cluster::{
    effect::PeerError,
    quorum::{self, ClaimOutcome, ClaimQuorum, Proposal, ProposalOutcome},
    task::{Cx, Reason},
};
use mews_store::{
    Batch, Guard, Op, Read, Table,
    claim::WRITE_DURATION_MAX,
    table::{
        key,
        object::{Content, ObjectRow},
        upload::{IntentRow, UploadRow},
    },
};

use crate::{
    data::{Target, intent_op},
    object::{ObjectError, promotion, row},
    version::{self, object_row_ops},
};

/// Limits the retries. Each means that another writer has claimed the key meanwhile.
pub const ROUNDS_MAX: u32 = 24;

/// A write claims nothing later than this. Its client has probably given up, and must not take a
/// lock afterwards. Replicas that have lost their promises rely on it, too
/// ([`WRITE_DURATION_MAX`]).
pub const CLAIM_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy)]
pub struct RowRegister<'a> {
    /// The quorums of its view overlap ([`Cx::for_deletion`]).
    pub cx: &'a Cx,
    pub target: &'a Target,
    /// The bucket's name, for errors.
    pub bucket: &'a str,
}

pub struct ClaimResult {
    /// The current row, which stands.
    pub current: Option<ObjectRow>,
    /// A later row that some replicas have accepted.
    pub proposal: Option<Proposal>,
    /// Whether a writer other than its own may complete the proposal now.
    pub is_completable: bool,
}

impl RowRegister<'_> {
    /// Lets another writer finish before the next round.
    pub async fn back_off(&self, round: u32) {
        if round > 0 {
            let pause = quorum::ROUND_BACKOFF.random_delay(round, self.cx.random());
            self.cx.sleep(pause, Reason("letting another conditional write finish")).await;
        }
    }

    /// See [`ObjectRow::conditional`].
    pub fn oldest_place_time(&self, ballot: VersionId) -> Timestamp {
        version::oldest_place_time(self.cx.view(), ballot)
    }

    /// `None` if the claim has to be repeated with a ballot past `seen`.
    pub async fn claim(
        &self,
        ballot: VersionId,
        grant: ClaimQuorum,
        seen: &mut Stamp,
    ) -> Result<Option<ClaimResult>, ObjectError> {
        let guards = self.target.rules_guard().into_iter().collect();
        self.claim_guarded(ballot, grant, seen, guards).await
    }

    /// Claims the key if these guards hold.
    pub(crate) async fn claim_guarded(
        &self,
        ballot: VersionId,
        grant: ClaimQuorum,
        seen: &mut Stamp,
        guards: Vec<Guard>,
    ) -> Result<Option<ClaimResult>, ObjectError> {
        let Self { cx, target, .. } = *self;
        let position = target.position;
        let key = &target.row_key;
        // Reads on a crowded line may take longer than a promise is relied on. Then the writer
        // claims again.
        let deadline = cx.now().mono.after(WRITE_DURATION_MAX / 2);
        let claim = quorum::claim_key(cx, position, key, ballot, grant, guards.clone());
        let granted = match claim.await? {
            ClaimOutcome::Granted(granted) => *granted,
            ClaimOutcome::Refused(promised) => {
                *seen = promised.stamp().max(*seen);
                return Ok(None);
            }
            ClaimOutcome::GuardFailed { guard } => {
                return Err(row::guard_error(cx, target, Guard::at(&guards, guard)?).await);
            }
        };
        let quorum::GrantedClaim { row, row_stands, rows, proposal, is_completable } = granted;
        let known = [row.as_ref(), proposal.as_ref().map(|proposal| &proposal.row)];
        let latest = known.into_iter().flatten().filter_map(ObjectRow::latest_ballot).max();
        if latest >= Some(ballot) {
            // A row under this ballot would come before the one that it follows.
            *seen = latest.map_or(*seen, VersionId::stamp);
            return Ok(None);
        }
        let guards = row::write_back_guards(target.bucket);
        if proposal.is_some()
            || row_stands
            || Box::pin(quorum::write_back_latest(cx, position, key, rows, &guards)).await?
        {
            return Ok((cx.now().mono <= deadline).then_some(ClaimResult {
                current: row,
                proposal,
                is_completable,
            }));
        }
        // The row is replaced, the bucket is sealed, or the row is so old that a tombstone may have
        // replaced it.
        let current = Box::pin(row::read(cx, target, false)).await?.map(|stored| stored.row);
        let place = |row: &Option<ObjectRow>| row.as_ref().map(|it| (it.write_order(), it.rank()));
        let is_same = place(&current) == place(&row);
        Ok((is_same && cx.now().mono <= deadline).then_some(ClaimResult {
            current,
            proposal: None,
            is_completable: false,
        }))
    }

    pub async fn propose(
        &self,
        ballot: VersionId,
        proposal: &Proposal,
        guards: Vec<Guard>,
    ) -> ProposalOutcome {
        let Self { cx, target, .. } = *self;
        quorum::propose_row(cx, target.position, &target.row_key, ballot, proposal, guards).await
    }

    /// Writes a proposal that some replicas have accepted. Returns whether a majority has accepted
    /// it by now.
    pub async fn complete_proposal(
        &self,
        ballot: VersionId,
        proposal: Proposal,
    ) -> Result<bool, ObjectError> {
        let Some(proposal) = self.repeat_proposal(ballot, proposal).await else { return Ok(false) };
        if proposal.row.promoted.is_some() {
            Box::pin(promotion::finish_promotion(self.cx, self.target, proposal)).await?;
        } else {
            self.write_proposal(proposal).await?;
        }
        Ok(true)
    }

    /// Repeats a proposal under a later ballot. `None` unless a majority accepts it.
    pub(super) async fn repeat_proposal(
        &self,
        ballot: VersionId,
        mut proposal: Proposal,
    ) -> Option<Proposal> {
        proposal.row = proposal.row.with_ballot(ballot, self.oldest_place_time(ballot));
        // Its data needs no guard: jobs drop it only if no replica has the proposal
        // (`complete_proposals`). The data of a promotion is dropped only after the deletion of its
        // version, and such a promotion is not written.
        let outcome = self.propose(ballot, &proposal, Vec::new()).await;
        (outcome == ProposalOutcome::Accepted).then_some(proposal)
    }

    /// Writes an accepted proposal. Whether a later row has replaced it by then does not matter.
    pub async fn write_proposal(&self, proposal: Proposal) -> Result<(), ObjectError> {
        let target = self.target;
        let Proposal { row, payload, manifest } = proposal;
        let mut ops: Vec<Op> = manifest.into_iter().map(row::manifest_page_op).collect();
        match &row.content {
            Content::Deleted | Content::Marker | Content::Inline(_) => {}
            Content::Blocks(_, data) => {
                ops.push(intent_op(target.position, data.data, IntentRow::Done));
            }
            Content::Parts(meta, parts) => {
                let closed = UploadRow::Closed { etag: Some(meta.etag.clone()) };
                ops.push(Op::merge(key::upload_of_object(&target.row_key, parts.upload), &closed));
                ops.push(intent_op(target.position, parts.upload, IntentRow::Done));
            }
        }
        ops.extend(object_row_ops(&target.row_key, &row, payload));
        self.write_accepted(&row.content, ops).await
    }

    /// Writes an accepted row with this content.
    pub(crate) async fn write_accepted(
        &self,
        content: &Content,
        ops: Vec<Op>,
    ) -> Result<(), ObjectError> {
        let Self { cx, target, .. } = *self;
        let alive = Guard::NotDeleted { table: Table::Bucket, key: target.bucket.0.to_vec() };
        // The bucket's rules were checked when the replicas accepted the row.
        let target = &Target { rules_stamp: None, ..target.clone() };
        // An accepted row takes effect even if this write fails. So it is a plain write, and not
        // one for a client, which would keep a failing write away from some replicas.
        let send = |guards| {
            let batch = Batch { guards, ..Batch::new(cx.now().wall, ops.clone()) };
            quorum::write(cx, target.position, batch)
        };
        let written = row::send_lifting_seal(cx, target, content, vec![alive], send).await?;
        written.map(drop).map_err(|_| ObjectError::BucketDeleted(self.bucket.to_owned()))
    }
}

/// Whether several replicas have to agree on conditional writes of this object, or had to until a
/// moment ago.
pub async fn needs_consensus(cx: &Cx, target: &Target) -> Result<bool, PeerError> {
    if !quorum::has_single_replica(cx.view(), target.position) {
        return Ok(true);
    }
    let read = Read::Get(vec![(Table::Claim, target.row_key.clone())]);
    let claims = quorum::read(cx, target.position, read).await?.into_values();
    Ok(claims.into_iter().any(|claim| claim.is_some()))
}

/// Completes the proposals for an object row. If all replicas must grant that, no earlier proposal
/// can take effect afterwards, except those that their writer repeats from memory.
///
/// # Errors
/// A necessary replica does not answer, a proposal must wait for its own writer, or the bucket is
/// deleted.
pub async fn complete_proposals(
    cx: &Cx,
    target: &Target,
    grant: ClaimQuorum,
) -> Result<(), ObjectError> {
    let cx = &cx.for_deletion();
    if !needs_consensus(cx, target).await? {
        return Ok(());
    }
    let bucket = target.bucket.to_string();
    let register = RowRegister { cx, target, bucket: &bucket };
    let mut seen = Stamp(0);
    for round in 0..ROUNDS_MAX {
        register.back_off(round).await;
        let ballot = cx.new_version_after(seen);
        let Some(claimed) = register.claim(ballot, grant, &mut seen).await? else { continue };
        match claimed.proposal {
            None => return Ok(()),
            Some(_) if !claimed.is_completable => break,
            Some(proposal) => drop(register.complete_proposal(ballot, proposal).await?),
        }
    }
    Err(ObjectError::Contended)
}
