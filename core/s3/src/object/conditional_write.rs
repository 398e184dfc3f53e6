//! Conditional writes where several replicas decide.
//!
//! Plain writes need no agreement: the row with the greatest place wins. A conditional write reads
//! and writes in one step, so a majority of the replicas has to agree on the order of such writes
//! (CASPaxos, with the object row as register). A writer
//!
//! 1. *claims* the key under a ballot, and learns the current row and any proposal that may still
//!    take effect,
//! 2. completes such a proposal, and claims again,
//! 3. checks the condition on the current row,
//! 4. *proposes* its own row, placed directly after the current one, and
//! 5. writes it like any other row.
//!
//! That takes three round trips, or one if the condition fails.

use mews_base::{
    date,
    id::VersionId,
    time::{Stamp, Timestamp},
};
use mews_cluster::{
    flow,
    quorum::{self, ClaimQuorum, Proposal, ProposalOutcome},
    rpc::RPC_TIMEOUT,
    task::Cx,
    view::View,
};
use mews_domain::{
    data::Target,
    object::{
        ObjectError,
        block_writer::{self, BlockWriter, StoredBody},
        register::{CLAIM_TIMEOUT, ClaimResult, ROUNDS_MAX, RowRegister, needs_consensus},
        row::{self, ObjectWrite, WriteOutcome},
    },
};
use mews_store::{
    Guard, Stored, Table,
    table::{
        conditional::{self, ProposalFate},
        object::{Content, MutableAttrs, ObjectRow, PastWrite},
    },
};

use super::{get, preconditions};
use crate::{
    call::S3Call,
    error::{Code, S3Error},
    event,
};

/// The conditions of a write or a deletion.
#[derive(Debug, Default)]
pub struct WriteCondition {
    if_match: Option<Vec<u8>>,
    if_none_match: Option<Vec<u8>>,
    size: Option<u64>,
    modified: Option<Timestamp>,
    /// Identifies the client's request, retries included.
    invocation_id: Option<u64>,
    seen: Option<SeenRow>,
}

/// The state in which an undo has found a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeenRow {
    Live(VersionId),
    /// There was no row, or a tombstone.
    Missing,
}

impl SeenRow {
    fn of(current: Option<&ObjectRow>) -> Self {
        match current {
            Some(row) if row.content.meta().is_some() => Self::Live(row.version),
            Some(_) | None => Self::Missing,
        }
    }
}

impl WriteCondition {
    /// Holds while the key is in this state.
    pub(crate) fn unchanged(seen: SeenRow) -> Self {
        Self { seen: Some(seen), ..Self::default() }
    }

    /// `None` if the write has no condition.
    pub(crate) fn from_headers(call: &S3Call) -> Option<Self> {
        let tags = |name| {
            let values: Vec<_> = call.request.head.get_all(name).collect();
            (!values.is_empty()).then(|| values.join(&b','))
        };
        let if_match = tags("if-match");
        let if_none_match = tags("if-none-match");
        if_match.as_ref().or(if_none_match.as_ref())?;
        let invocation_id = hash_invocation_id(call);
        Some(Self { if_match, if_none_match, invocation_id, ..Self::default() })
    }

    /// The condition of a deletion, from the headers of DELETE or an entry of DeleteObjects.
    pub(crate) fn for_deletion(
        call: &S3Call,
        etag: Option<&str>,
        size: Option<&str>,
        modified: Option<&str>,
    ) -> Result<Option<Self>, S3Error> {
        if etag.or(size).or(modified).is_none() {
            return Ok(None);
        }
        let size = size.map(|text| {
            let message = "The size of a condition must be a number of bytes.";
            text.parse().map_err(|_| S3Error::invalid_argument("Size", text, message))
        });
        let modified = modified.map(|text| {
            let time = date::parse_http(text.as_bytes());
            time.or_else(|| date::parse_iso8601(text.as_bytes())).ok_or_else(|| {
                let message =
                    "The time of a condition must look like this: Tue, 14 Nov 2023 22:13:20 GMT";
                S3Error::invalid_argument("LastModifiedTime", text, message)
            })
        });
        Ok(Some(Self {
            if_match: etag.map(|etag| etag.as_bytes().to_vec()),
            if_none_match: None,
            size: size.transpose()?,
            modified: modified.transpose()?,
            invocation_id: hash_invocation_id(call),
            seen: None,
        }))
    }

    pub(super) fn check(
        &self,
        target: &Target,
        current: Option<&ObjectRow>,
    ) -> Result<(), S3Error> {
        if self.seen.is_some_and(|seen| seen != SeenRow::of(current)) {
            return Err(preconditions::failed_error("if-match"));
        }
        let Some((row, meta)) = current.and_then(|row| Some((row, row.content.meta()?))) else {
            return match self.if_match {
                Some(_) => Err(get::no_such_key(target)),
                None => Ok(()),
            };
        };
        let etag = &meta.etag;
        let written = row.last_modified();
        let if_match = self.if_match.as_deref();
        let if_none = self.if_none_match.as_deref();
        let failed = [
            (
                "if-none-match",
                if_none.is_some_and(|tags| preconditions::matches_weakly(tags, etag)),
            ),
            ("if-match", if_match.is_some_and(|tags| !preconditions::matches_strongly(tags, etag))),
            ("x-amz-if-match-size", self.size.is_some_and(|size| size != meta.size)),
            (
                "x-amz-if-match-last-modified-time",
                self.modified.is_some_and(|time| time.seconds() != written.seconds()),
            ),
        ];
        match failed.into_iter().find(|(_, failed)| *failed) {
            Some((name, _)) => Err(preconditions::failed_error(name)),
            None => Ok(()),
        }
    }

    /// Returns whether several replicas decide about a PUT of `len` bytes. Unless they do and the
    /// body is short, checks the condition first.
    pub(super) async fn prepare_put(
        &self,
        cx: &Cx,
        target: &Target,
        len: u64,
    ) -> Result<bool, S3Error> {
        let is_replicated = prepare_consensus(cx, target).await?;
        if !is_replicated || len > u64::from(cx.view().config.block_size) {
            self.precheck(cx, target).await?;
        }
        Ok(is_replicated)
    }

    /// Fails early if the condition does not hold now, before the client sends a long body.
    pub(crate) async fn precheck(&self, cx: &Cx, target: &Target) -> Result<(), S3Error> {
        let cx = &cx.for_fresh_reads();
        let current = row::read(cx, target, false).await?.map(|stored| stored.row);
        // An earlier try of this request may have succeeded. Only the body tells.
        if self.list_earlier_tries(current.as_ref()).next().is_some() {
            return Ok(());
        }
        self.check(target, current.as_ref())
    }

    /// The outcome of an earlier try of the same request, if the current row remembers its success.
    fn find_earlier_success(
        &self,
        current: Option<&ObjectRow>,
        content: &Content,
    ) -> Option<WriteOutcome> {
        let write = self.list_earlier_tries(current).find(|write| write.has_content(content))?;
        Some(WriteOutcome::Done(write.version, write.last_modified))
    }

    fn list_earlier_tries(&self, current: Option<&ObjectRow>) -> impl Iterator<Item = PastWrite> {
        let writes = current.into_iter().flat_map(ObjectRow::list_past_writes);
        writes.filter(|write| write.request_id.is_some() && write.request_id == self.invocation_id)
    }
}

/// SDKs send the same ID with each retry.
fn hash_invocation_id(call: &S3Call) -> Option<u64> {
    let id = call.request.head.get("amz-sdk-invocation-id")?;
    let sender = call.signer.as_ref().map_or("", |signer| &signer.id);
    Some(conditional::digest_bytes(&[sender.as_bytes(), b"\0", id].concat()))
}

/// The result of a write, and whether its data needs cleanup.
pub struct WriteReport {
    pub result: Result<WriteOutcome, S3Error>,
    /// Whether no row names the data of the write, and none will. Then the caller drops it.
    pub is_data_unused: bool,
}

impl WriteReport {
    /// The report of a write without a condition. Among several replicas, a row may name the data
    /// even after a failure.
    pub(crate) fn unconditional(
        view: &View,
        target: &Target,
        result: Result<WriteOutcome, ObjectError>,
    ) -> Self {
        let is_data_unused = !matches!(result, Ok(WriteOutcome::Done(..)))
            && quorum::has_single_replica(view, target.position);
        Self { result: result.map_err(S3Error::from), is_data_unused }
    }
}

/// Writes or deletes an object if the condition holds.
pub async fn write(
    cx: &Cx,
    bucket: &str,
    target: &Target,
    condition: &WriteCondition,
    write: ObjectWrite,
) -> WriteReport {
    match prepare_consensus(cx, target).await {
        Ok(true) => write_by_consensus(cx, bucket, target, condition, write, None).await,
        Ok(false) => write_locally(cx, target, condition, write, None).await,
        Err(error) => WriteReport { result: Err(error), is_data_unused: true },
    }
}

/// Returns whether several replicas decide. If they do, this node's clock must agree with a second
/// one, because an old proposal can outrank the ballot of a slow clock.
async fn prepare_consensus(cx: &Cx, target: &Target) -> Result<bool, S3Error> {
    let is_replicated = needs_consensus(cx, target).await?;
    if is_replicated {
        cx.view().check_clock(cx.now())?;
    }
    Ok(is_replicated)
}

/// Writes where several replicas have to agree. The write's guards apply until it is proposed.
/// `writer` of the new object may still be on their way to the disks.
pub(crate) async fn write_by_consensus(
    cx: &Cx,
    bucket: &str,
    target: &Target,
    condition: &WriteCondition,
    write: ObjectWrite,
    writer: Option<&mut BlockWriter<'_>>,
) -> WriteReport {
    let cx = &cx.for_deletion();
    let mut attempt = ConsensusWrite {
        register: RowRegister { cx, target, bucket },
        condition,
        write,
        latest_ballot: Stamp(0),
        last_proposal: None,
        may_be_accepted: false,
        is_blocked: false,
        id: cx.new_version_after(Stamp(0)),
    };
    let mut result = attempt.run(writer).await;
    // Another writer may have completed the proposal, and it cannot queue this request's event.
    if let (Ok(WriteOutcome::Done(version, at)), Some(_)) = (&result, &target.event_context) {
        let event = target.event_op(&ObjectRow::new(*version, attempt.write.content.clone()));
        if let Err(error) = Box::pin(event::enqueue_event(cx, target, *at, event)).await {
            result = Err(error);
        }
    }
    WriteReport { result, is_data_unused: !attempt.may_be_accepted }
}

/// Writes where one replica decides. Its transaction checks that the row on which the condition
/// held is still current.
pub(crate) async fn write_locally(
    cx: &Cx,
    target: &Target,
    condition: &WriteCondition,
    mut write: ObjectWrite,
    body: Option<&StoredBody>,
) -> WriteReport {
    let own_guards = write.guards.len();
    write.invocation_id = condition.invocation_id;
    for _ in 0..ROUNDS_MAX {
        let stored = match row::read(cx, target, false).await {
            Ok(stored) => stored,
            Err(error) => return WriteReport { result: Err(error.into()), is_data_unused: true },
        };
        let current = stored.as_ref().map(|stored| &stored.row);
        if let Some(outcome) = condition.find_earlier_success(current, &write.content) {
            return WriteReport { result: Ok(outcome), is_data_unused: true };
        }
        if let Err(failed) = condition.check(target, current) {
            return WriteReport { result: Err(failed), is_data_unused: true };
        }
        write.predecessors = ObjectRow::list_predecessors(current);
        let table = Table::Object;
        let key = target.row_key.clone();
        write.guards.truncate(own_guards);
        write.guards.push(match stored {
            Some(stored) => Guard::Unchanged { table, key, value: Stored::Sound(stored.encoded) },
            None => Guard::Absent { table, key },
        });
        // After a change of the layout, other nodes may still agree on a write among more replicas.
        write.guards.push(Guard::Absent { table: Table::Claim, key: target.row_key.clone() });
        let result = row::write(cx, target, write.clone(), body).await.map_err(S3Error::from);
        if !matches!(&result, Ok(WriteOutcome::Refused(guard))
            if guard.checks_row_in(Table::Object))
        {
            let is_data_unused = !matches!(result, Ok(WriteOutcome::Done(..)));
            return WriteReport { result, is_data_unused };
        }
    }
    WriteReport { result: Err(ObjectError::Contended.into()), is_data_unused: true }
}

struct ConsensusWrite<'a> {
    register: RowRegister<'a>,
    condition: &'a WriteCondition,
    write: ObjectWrite,
    /// The latest ballot that another writer has used.
    latest_ballot: Stamp,
    /// `None` also if the last proposal can never take effect.
    last_proposal: Option<ObjectRow>,
    /// Whether some replica may have accepted any of the proposals. Then only the job `intents` may
    /// drop the data.
    may_be_accepted: bool,
    /// Whether another writer's proposal was in the way.
    is_blocked: bool,
    /// The id of our next proposal, which it keeps when it is repeated.
    id: VersionId,
}

impl ConsensusWrite<'_> {
    async fn run(
        &mut self,
        mut writer: Option<&mut BlockWriter<'_>>,
    ) -> Result<WriteOutcome, S3Error> {
        let cx = self.register.cx;
        let mut began = cx.now().mono;
        for round in 0..ROUNDS_MAX {
            self.register.back_off(round).await;
            if cx.now().mono.since(began) > CLAIM_TIMEOUT {
                break;
            }
            if round > 0
                && let Some(written) = self.read_outcome().await?
            {
                return Ok(written);
            }
            let ballot = cx.new_version_after(self.latest_ballot);
            let claim = self.register.claim(ballot, ClaimQuorum::Majority, &mut self.latest_ballot);
            let claimed = if let Some(writer) = writer.take() {
                let claiming = cx.now().mono;
                let (stored, claimed) = flow::join(writer.flush(), claim).await;
                stored?;
                began = cx.now().mono;
                // After a slow disk, the promises may be forgotten.
                claimed?.filter(|_| began.since(claiming) < RPC_TIMEOUT)
            } else {
                claim.await?
            };
            if let Some(claimed) = claimed
                && let Some(written) = self.run_round(ballot, claimed).await?
            {
                return Ok(written);
            }
        }
        Err(match self.last_proposal {
            Some(_) => unknown_outcome_error(),
            None if self.is_blocked => unfinished_write_error(),
            None => ObjectError::Contended.into(),
        })
    }

    /// Looks for the outcome with a plain read. Unlike a claim, a read is never refused and
    /// disturbs no rival. So the writer learns of a lost race while the row still remembers the
    /// winner.
    async fn read_outcome(&mut self) -> Result<Option<WriteOutcome>, S3Error> {
        let RowRegister { cx, target, .. } = self.register;
        let stored = Box::pin(row::read_from_write_quorum(cx, target)).await?;
        self.find_outcome(stored.as_ref().map(|stored| &stored.row))
    }

    /// The outcome that a row which stands decides. `None` if the write can follow this row.
    fn find_outcome(
        &mut self,
        current: Option<&ObjectRow>,
    ) -> Result<Option<WriteOutcome>, S3Error> {
        if let Some(outcome) = self.condition.find_earlier_success(current, &self.write.content) {
            return Ok(Some(outcome));
        }
        if let Some(before) = &self.last_proposal {
            match before.find_fate(current) {
                ProposalFate::Pending => {}
                ProposalFate::Written => return Ok(Some(WriteOutcome::of(before))),
                ProposalFate::Lost => self.last_proposal = None,
                ProposalFate::Unknown => return Err(unknown_outcome_error()),
            }
        }
        self.condition.check(self.register.target, current)?;
        Ok(None)
    }

    /// Proposes the row under a ballot that was granted. `None` if it takes another round.
    async fn run_round(
        &mut self,
        ballot: VersionId,
        claimed: ClaimResult,
    ) -> Result<Option<WriteOutcome>, S3Error> {
        let RowRegister { cx, target, .. } = self.register;
        let ClaimResult { current, proposal, is_completable } = claimed;
        if let Some(proposal) = proposal {
            let written = WriteOutcome::of(&proposal.row);
            let ours =
                self.last_proposal.as_ref().is_some_and(|row| row.version == proposal.row.version);
            // A completion without a vote moves the place, which only the writer of the proposal
            // may risk.
            let may_move = ours && !proposal.row.is_completed_by_vote();
            self.is_blocked = !(is_completable || may_move);
            let completed =
                !self.is_blocked && self.register.complete_proposal(ballot, proposal).await?;
            return Ok((ours && completed).then_some(written));
        }
        if let Some(outcome) = self.find_outcome(current.as_ref())? {
            return Ok(Some(outcome));
        }
        if self.last_proposal.is_none() {
            let seen = current.as_ref().map(|row| row.stamp().max(row.rank().stamp()));
            self.id = cx.new_version_after(seen.unwrap_or_default());
        }
        let proposal = self.build_proposal(current.as_ref(), ballot);
        let written = WriteOutcome::of(&proposal.row);
        let guards = self.guards();
        let proposed = self.register.propose(ballot, &proposal, guards.clone()).await;
        let is_first = self.last_proposal.is_none();
        match proposed {
            ProposalOutcome::Refused(promised) if is_first => {
                self.latest_ballot = self.latest_ballot.max(promised.stamp());
                return Ok(None);
            }
            ProposalOutcome::GuardFailed { guard } if is_first => {
                let guard = Guard::at(&guards, guard)?;
                return if self.write.guards.contains(guard) {
                    Ok(Some(WriteOutcome::Refused(guard.clone())))
                } else {
                    Err(row::guard_error(cx, target, guard).await.into())
                };
            }
            ProposalOutcome::Accepted
            | ProposalOutcome::Refused(_)
            | ProposalOutcome::GuardFailed { .. }
            | ProposalOutcome::NoSpace
            | ProposalOutcome::Uncertain => {
                self.last_proposal = Some(proposal.row.clone());
                self.may_be_accepted = true;
            }
        }
        if proposed != ProposalOutcome::Accepted {
            return Ok(None);
        }
        self.register.write_proposal(proposal).await?;
        Ok(Some(written))
    }

    fn build_proposal(&self, base: Option<&ObjectRow>, ballot: VersionId) -> Proposal {
        let ObjectWrite { mut content, attrs, inline: payload, manifest: pages, .. } =
            self.write.clone();
        let mut manifest = Vec::new();
        if let Content::Parts(_, parts) = &mut content {
            manifest = parts.mark_completion(self.register.target.position, self.id, &pages);
        }
        let oldest = self.register.oldest_place_time(ballot);
        let row = ObjectRow::conditional(self.id, content, base, ballot, oldest);
        let mut row = row.with_request_id(self.condition.invocation_id).with_base(base);
        row.attrs = MutableAttrs::new(self.id.stamp(), attrs);
        row.slot = self.register.target.slot;
        row.lock = self.register.target.lock;
        row.date = self.register.cx.view().choose_date(self.id.stamp(), self.register.cx.now());
        let row = match self.last_proposal.as_ref() {
            Some(&ObjectRow { version, written_at, date, .. }) => {
                ObjectRow { version, written_at, date, ..row }
            }
            None if row.slot.is_some() => row.with_id_after(base),
            None => row,
        };
        Proposal { row, payload, manifest }
    }

    /// The write's own guards, then those of its data: it was not dropped, and no record of a drop
    /// is forgotten yet.
    fn guards(&self) -> Vec<Guard> {
        let RowRegister { cx, target, .. } = self.register;
        let mut guards = self.write.guards.clone();
        guards.extend(target.rules_guard());
        match &self.write.content {
            Content::Deleted | Content::Marker | Content::Inline(_) => {}
            Content::Blocks(_, data) => {
                guards.extend(block_writer::not_dropped_guards(
                    cx.view(),
                    target.position,
                    data.data,
                ));
            }
            Content::Parts(..) => {
                let deadline = cx.now().wall.after(cx.view().config.tombstone_delay / 2);
                guards.push(Guard::Before { deadline });
            }
        }
        guards
    }
}

fn unfinished_write_error() -> S3Error {
    S3Error::new(
        Code::SlowDown,
        "An earlier conditional write to this key has not ended. If a node has failed, the write \
         is completed at the latest when that node is back. Please try again.",
    )
}

fn unknown_outcome_error() -> S3Error {
    S3Error::new(
        Code::ServiceUnavailable,
        "It is not known whether this conditional write has succeeded. Please read the object, or \
         try again.",
    )
}
