//! Conditional writes where several replicas decide.
//!
//! Plain writes need no agreement: the row with the greatest place wins. A conditional write reads and writes in one
//! step, so a majority of the replicas has to agree on the order of such writes (CASPaxos, with the object row as
//! register). A writer
//!
//! 1. *claims* the key under a ballot, and learns the current row and any proposal whose writer may be about to write it,
//! 2. waits for such a writer, or completes its proposal if it is gone, and claims again,
//! 3. checks the condition on the current row,
//! 4. *proposes* its own row, placed directly after the current one, and
//! 5. writes it like any other row.
//!
//! That takes three round trips, or one if the condition fails.

use crate::{
    flow,
    id::{Hash, VersionId},
    quorum::{self, Grant, Proposal, Proposed},
    rpc::PATIENCE,
    s3::{
        block_writer::{self, Blocks, Ingested},
        call::{Call, Target},
        date,
        error::{Code, S3Error},
        event,
        object::{
            conditions, get,
            register::{CLAIM_MAX, Claimed, ROUNDS, Register},
            row::{self, Write, Written},
        },
    },
    store::{Guard, Read, Table},
    table::object::{Content, Marks, ObjectRow},
    task::Cx,
    time::{Stamp, Timestamp},
    view::View,
};

/// The conditions of a write or a deletion.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    if_match: Option<Vec<u8>>,
    if_none_match: Option<Vec<u8>>,
    size: Option<u64>,
    modified: Option<Timestamp>,
    /// Identifies the client's request, retries included.
    request: Option<u64>,
}

impl Condition {
    /// `None` if the write has no condition.
    pub(crate) fn of(call: &Call) -> Option<Self> {
        let tags = |name| {
            let values: Vec<_> = call.request.head.all(name).collect();
            (!values.is_empty()).then(|| values.join(&b','))
        };
        let (if_match, if_none_match) = (tags("if-match"), tags("if-none-match"));
        if_match.as_ref().or(if_none_match.as_ref())?;
        Some(Self { if_match, if_none_match, request: request(call), ..Self::default() })
    }

    /// The condition of a deletion, from the headers of DELETE or an entry of DeleteObjects.
    pub(crate) fn of_deletion(
        call: &Call,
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
            request: request(call),
        }))
    }

    pub(super) fn check(
        &self,
        target: &Target,
        current: Option<&ObjectRow>,
    ) -> Result<(), S3Error> {
        let Some((row, meta)) = current.and_then(|row| Some((row, row.content.meta()?))) else {
            return match self.if_match {
                Some(_) => Err(get::no_such_key(target)),
                None => Ok(()),
            };
        };
        let (etag, written) = (&meta.etag, row.written());
        let (if_match, if_none) = (self.if_match.as_deref(), self.if_none_match.as_deref());
        let failed = [
            ("if-none-match", if_none.is_some_and(|tags| conditions::if_none_match(tags, etag))),
            ("if-match", if_match.is_some_and(|tags| !conditions::if_match(tags, etag))),
            ("x-amz-if-match-size", self.size.is_some_and(|size| size != meta.size)),
            (
                "x-amz-if-match-last-modified-time",
                self.modified.is_some_and(|time| time.seconds() != written.seconds()),
            ),
        ];
        match failed.into_iter().find(|(_, failed)| *failed) {
            Some((name, _)) => Err(conditions::failed(name)),
            None => Ok(()),
        }
    }

    /// Fails early if the condition does not hold now, before the client sends a long body.
    pub(crate) async fn foresee(
        &self,
        cx: Cx,
        view: &View,
        target: &Target,
    ) -> Result<(), S3Error> {
        let current = row::read(cx, view, target, false).await?.map(|stored| stored.row);
        // The row may be from an earlier try of this request.
        let is_ours = |row: &ObjectRow| self.request.is_some() && row.request() == self.request;
        if current.as_ref().is_some_and(is_ours) {
            return Ok(());
        }
        self.check(target, current.as_ref())
    }

    /// Whether an earlier try of the same request has written this row.
    fn has_written(&self, row: &ObjectRow, content: &Content) -> bool {
        let etag = |content: &Content| content.meta().map(|meta| meta.etag.clone());
        self.request.is_some()
            && row.request() == self.request
            && etag(&row.content) == etag(content)
    }
}

/// SDKs send the same ID with each retry.
fn request(call: &Call) -> Option<u64> {
    let id = call.request.head.get("amz-sdk-invocation-id")?;
    let sender = call.signer.as_ref().map_or("", |signer| &signer.id);
    let Hash(hash) = Hash::of(&[sender.as_bytes(), b"\0", id].concat());
    Some(hash.iter().take(8).fold(0, |number, byte| (number << 8) | u64::from(*byte)))
}

/// Whether several replicas have to agree on conditional writes of this object, or had to until a moment ago.
pub(crate) async fn is_agreed(cx: Cx, view: &View, target: &Target) -> Result<bool, S3Error> {
    if !quorum::is_sole(view, target.position) {
        return Ok(true);
    }
    let read = Read::Get(vec![(Table::Claim, target.row_key.clone())]);
    let claims = quorum::read(cx, view, target.position, read).await?.into_values();
    Ok(claims.into_iter().any(|claim| claim.is_some()))
}

/// The result of a write, and whether its data needs cleanup.
pub(crate) struct Ended {
    pub result: Result<Written, S3Error>,
    /// Whether no row names the data of the write, and none will. Then the caller drops it.
    pub unused: bool,
}

/// Writes or deletes an object if the condition holds.
pub(crate) async fn write(
    cx: Cx,
    call: &Call,
    target: &Target,
    condition: &Condition,
    write: Write,
) -> Ended {
    match is_agreed(cx, &call.view, target).await {
        Ok(true) => agree(cx, call, target, condition, write, None).await,
        Ok(false) => decide(cx, call, target, condition, write, None).await,
        Err(error) => Ended { result: Err(error), unused: true },
    }
}

/// Writes where several replicas have to agree. The write's guards apply until it is proposed. `blocks` of the new object
/// may still be on their way to the disks.
pub(crate) async fn agree(
    cx: Cx,
    call: &Call,
    target: &Target,
    condition: &Condition,
    write: Write,
    blocks: Option<&mut Blocks<'_>>,
) -> Ended {
    let view = call.view.for_deletion();
    let register = Register { cx, view: &view, target, bucket: &call.bucket().name };
    let id = cx.version_past(Stamp(0));
    let (seen, tried, waits) = (Stamp(0), None, false);
    let mut attempt = Attempt { register, condition, write, seen, tried, waits, id };
    let mut result = attempt.run(blocks).await;
    // Another writer may have completed the proposal, and it cannot queue this request's event.
    if let (Ok(Written::Done(version, at)), Some(_)) = (&result, &target.occasion) {
        let event = target.event(&ObjectRow::new(*version, attempt.write.content.clone()));
        if let Err(error) = Box::pin(event::queue(cx, &view, target, *at, event)).await {
            result = Err(error);
        }
    }
    Ended { result, unused: attempt.tried.is_none() }
}

/// Writes where one replica decides. Its transaction checks that the row on which the condition held is still current.
pub(crate) async fn decide(
    cx: Cx,
    call: &Call,
    target: &Target,
    condition: &Condition,
    mut write: Write,
    ingested: Option<&Ingested>,
) -> Ended {
    let own = write.guards.len();
    write.request = condition.request;
    for _ in 0..ROUNDS {
        let stored = match row::read(cx, &call.view, target, false).await {
            Ok(stored) => stored,
            Err(error) => return Ended { result: Err(error), unused: true },
        };
        let current = stored.as_ref().map(|stored| &stored.row);
        if let Err(failed) = condition.check(target, current) {
            let before = current.filter(|row| condition.has_written(row, &write.content));
            let result = before.map(Written::of).ok_or(failed);
            return Ended { result, unused: true };
        }
        let (table, key) = (Table::Object, target.row_key.clone());
        write.guards.truncate(own);
        write.guards.push(match stored {
            Some(stored) => Guard::Unchanged { table, key, value: stored.value },
            None => Guard::Absent { table, key },
        });
        // After a change of the layout, other nodes may still agree on a write among more replicas.
        write.guards.push(Guard::Absent { table: Table::Claim, key: target.row_key.clone() });
        let result = row::write(cx, &call.view, target, write.clone(), ingested).await;
        if !matches!(result, Ok(Written::Refused(guard)) if guard == own) {
            let unused = !matches!(result, Ok(Written::Done(..)));
            return Ended { result, unused };
        }
    }
    Ended { result: Err(row::too_fast()), unused: true }
}

struct Attempt<'a> {
    register: Register<'a>,
    condition: &'a Condition,
    write: Write,
    /// The latest ballot that another writer has used.
    seen: Stamp,
    /// `None` also if the last proposal can never take effect.
    tried: Option<ObjectRow>,
    /// Whether another writer's proposal was in the way.
    waits: bool,
    /// The id of our next proposal, which it keeps when it is repeated.
    id: VersionId,
}

impl Attempt<'_> {
    async fn run(&mut self, mut blocks: Option<&mut Blocks<'_>>) -> Result<Written, S3Error> {
        let cx = self.register.cx;
        let mut began = cx.now().mono;
        for round in 0..ROUNDS {
            self.register.pause(round).await;
            if cx.now().mono.since(began) > CLAIM_MAX {
                break;
            }
            let ballot = cx.version_past(self.seen);
            let claim = self.register.claim(ballot, Grant::Majority, &mut self.seen);
            let claimed = if let Some(blocks) = blocks.take() {
                let claiming = cx.now().mono;
                let (stored, claimed) = flow::join(blocks.settle(), claim).await;
                stored?;
                began = cx.now().mono;
                // After a slow disk, the promises may be forgotten.
                claimed?.filter(|_| began.since(claiming) < PATIENCE)
            } else {
                claim.await?
            };
            if let Some(claimed) = claimed
                && let Some(written) = self.round(ballot, claimed).await?
            {
                return Ok(written);
            }
        }
        Err(match self.tried {
            Some(_) => unknown(),
            None if self.waits => unfinished(),
            None => row::too_fast(),
        })
    }

    /// Proposes the row under a ballot that was granted. `None` if it takes another round.
    async fn round(
        &mut self,
        ballot: VersionId,
        claimed: Claimed,
    ) -> Result<Option<Written>, S3Error> {
        let Register { cx, target, .. } = self.register;
        let Claimed { current, proposal, abandoned } = claimed;
        if let Some(proposal) = proposal {
            // While its writer may be at work, only that one may propose the row again: once the row is written, a change
            // of its tags would be lost.
            let written = Written::of(&proposal.row);
            let ours = self.tried.as_ref().is_some_and(|row| row.version == proposal.row.version);
            self.waits = !(ours || abandoned);
            let completed = !self.waits && self.register.complete(ballot, proposal).await?;
            return Ok((ours && completed).then_some(written));
        }
        if let Some(before) = &self.tried {
            match fate(before, current.as_ref()) {
                Fate::Open => {}
                Fate::Written => return Ok(Some(Written::of(before))),
                Fate::Lost => self.tried = None,
                Fate::Unknown => return Err(unknown()),
            }
        }
        if let Err(failed) = self.condition.check(target, current.as_ref()) {
            let content = &self.write.content;
            let before = current.filter(|row| self.condition.has_written(row, content));
            return before.map(|row| Some(Written::of(&row))).ok_or(failed);
        }
        if self.tried.is_none() {
            self.id = cx.version_past(current.as_ref().map_or(Stamp(0), ObjectRow::stamp));
        }
        let proposal = self.proposal(current.as_ref(), ballot);
        let written = Written::of(&proposal.row);
        let guards = self.guards();
        let proposed = self.register.propose(ballot, &proposal, guards.clone()).await;
        let is_first = self.tried.is_none();
        match proposed {
            Proposed::Refused(promised) if is_first => {
                self.seen = self.seen.max(promised.stamp());
                return Ok(None);
            }
            Proposed::Unwanted { guard } if is_first => {
                let is_own = guard < self.write.guards.len();
                return if is_own {
                    Ok(Some(Written::Refused(guard)))
                } else {
                    Err(row::refused(cx, self.register.view, target, &guards[guard]).await)
                };
            }
            Proposed::Accepted
            | Proposed::Refused(_)
            | Proposed::Unwanted { .. }
            | Proposed::Uncertain => self.tried = Some(proposal.row.clone()),
        }
        if proposed != Proposed::Accepted {
            return Ok(None);
        }
        self.register.publish(proposal).await?;
        Ok(Some(written))
    }

    fn proposal(&self, base: Option<&ObjectRow>, ballot: VersionId) -> Proposal {
        let Write { mut content, marks, inline: payload, manifest: pages, .. } = self.write.clone();
        let mut manifest = Vec::new();
        if let Content::Parts(_, parts) = &mut content {
            manifest = parts.mark_completion(self.register.target.position, self.id, &pages);
        }
        let oldest = self.register.oldest(ballot);
        let row = ObjectRow::conditional(self.id, content, base, ballot, oldest);
        let mut row = row.by_request(self.condition.request);
        row.marks = Marks::new(self.id.stamp(), marks);
        (row.slot, row.lock) = (self.register.target.slot, self.register.target.lock);
        let row = match &self.tried {
            Some(before) => ObjectRow { version: before.version, late: before.late, ..row },
            None if row.slot.is_some() => row.ordered(base),
            None => row,
        };
        Proposal { row, payload, manifest }
    }

    /// The write's own guards, then those of its data: it was not dropped, and no record of a drop is forgotten yet.
    fn guards(&self) -> Vec<Guard> {
        let Register { cx, view, target, .. } = self.register;
        let mut guards = self.write.guards.clone();
        guards.extend(target.same_rules());
        match &self.write.content {
            Content::Deleted | Content::Marker | Content::Inline(_) => {}
            Content::Blocks(_, data) => {
                guards.extend(block_writer::in_time(view, target.position, data.data));
            }
            Content::Parts(..) => {
                let deadline = cx.now().wall.after(view.config.tombstone_delay / 2);
                guards.push(Guard::Before { deadline });
            }
        }
        guards
    }
}

enum Fate {
    /// Its base is still current.
    Open,
    Written,
    /// Another row has followed its base, so it can never take effect.
    Lost,
    Unknown,
}

fn fate(tried: &ObjectRow, current: Option<&ObjectRow>) -> Fate {
    let version = current.map(|row| row.version);
    if version == Some(tried.version) {
        Fate::Written
    } else if version == tried.onto() {
        Fate::Open
    } else if current.is_some_and(|row| row.is_conditional() && row.onto() == tried.onto()) {
        Fate::Lost
    } else {
        Fate::Unknown
    }
}

fn unfinished() -> S3Error {
    S3Error::new(
        Code::SlowDown,
        "An earlier conditional write to this key has not ended. If its node has failed, it is completed when that is back, or after a minute. Please try again.",
    )
}

fn unknown() -> S3Error {
    S3Error::new(
        Code::ServiceUnavailable,
        "It is not known whether this conditional write has succeeded. Please read the object, or try again.",
    )
}
