//! Reads the current version of an object, and writes new ones. Shared by all operations that write
//! objects.

mod current;

use bytes::Bytes;
use mews_base::{
    id::VersionId,
    time::{Stamp, Timestamp},
};
use mews_cluster::{
    effect::PeerError,
    quorum::{self, LatestWrite},
    task::Cx,
};
use mews_store::{
    Applied, Batch, Guard, Op, Outcome, Read, Refusable, StoreError, Stored, Table,
    table::{
        access::BucketRow,
        lock::Lock,
        object::{AttrValues, Content, MutableAttrs, ObjectRow, PastWrite, VersionSlot},
        upload::ManifestRow,
    },
};

pub(super) use self::current::write_back_guards;
pub use self::current::{StoredObject, read, read_from_write_quorum};
use super::{
    ObjectError,
    block_writer::{self, StoredBody},
    promised::write_promised,
    promotion::promote_late_version,
};
use crate::{
    bucket::seal,
    data::{Target, Version},
    version::object_row_ops,
};

/// Limits the retries of a writer that finds later versions. Each retry means that a concurrent
/// writer succeeded, so this limit is reached only if a key is written faster than one node can
/// commit.
const RETRIES_MAX: usize = 64;

/// A new version of an object.
#[derive(Clone, Debug)]
pub struct ObjectWrite {
    pub content: Content,
    pub attrs: AttrValues,
    /// For [`Content::Inline`].
    pub inline: Option<Bytes>,
    pub guards: Vec<Guard>,
    /// Changes committed in the same batch.
    pub ops: Vec<Op>,
    /// The manifest pages, for [`Content::Parts`] of an upload that is being completed.
    pub manifest: Vec<ManifestRow>,
    /// Identifies the client's request, if it has a condition.
    pub invocation_id: Option<u64>,
    /// See [`ObjectRow::predecessors`].
    pub predecessors: Vec<PastWrite>,
    /// The ID that the client has got already. Only for a plain write of a version with an ID, and
    /// later than the version that was current at some time during the request.
    pub promised: Option<WriteAttempt>,
}

impl ObjectWrite {
    /// A write without a payload, other changes or a condition.
    pub fn new(content: Content, attrs: AttrValues, guards: Vec<Guard>) -> Self {
        let ops = Vec::new();
        let manifest = Vec::new();
        Self {
            content,
            attrs,
            inline: None,
            guards,
            ops,
            manifest,
            invocation_id: None,
            predecessors: Vec::new(),
            promised: None,
        }
    }
}

/// The outcome of an [`ObjectWrite`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write is durable under this version, and was the latest one. Clients see this time.
    Done(VersionId, Timestamp),
    /// This one of [`ObjectWrite::guards`] did not hold. Nothing changed.
    Refused(Guard),
}

impl WriteOutcome {
    pub fn of(row: &ObjectRow) -> Self {
        Self::Done(row.version, row.last_modified())
    }
}

/// The stamp of the current version, tombstones included; 0 if there is none.
pub async fn read_stamp(cx: &Cx, target: &Target) -> Result<Stamp, ObjectError> {
    let current = read(&cx.for_fresh_reads(), target, false).await?;
    let seen = current.map_or(Stamp(0), |stored| stored.row.stamp());
    Ok(seen.max(target.read_unsynced_stamp(cx).await?))
}

/// For [`write_after`]: runs while the data arrives. `None` with a single replica, which needs no
/// stamp.
pub async fn read_stamp_if_replicated(
    cx: &Cx,
    target: &Target,
) -> Result<Option<Stamp>, ObjectError> {
    if quorum::has_single_replica(cx.view(), target.position) {
        return Ok(None);
    }
    read_stamp(cx, target).await.map(Some)
}

/// Makes `write` the current version. It commits under a new version ID, and retries while it finds
/// a later version. So an acknowledged write comes after all writes that were acknowledged before
/// it.
///
/// `body` is the data that the content names, if this request received it. After an error or
/// refusal, the caller discards it where one replica decides. Among several replicas, nobody does:
/// a row may still name it, and the collection of intents finds it.
pub async fn write(
    cx: &Cx,
    target: &Target,
    write: ObjectWrite,
    body: Option<&StoredBody>,
) -> Result<WriteOutcome, ObjectError> {
    write_after(cx, target, write, body, None).await
}

/// Like [`write()`], for callers that know the stamp of the current version. They must have read it
/// during the request ([`read_stamp_if_replicated`]).
pub async fn write_after(
    cx: &Cx,
    target: &Target,
    write: ObjectWrite,
    body: Option<&StoredBody>,
    seen: Option<Stamp>,
) -> Result<WriteOutcome, ObjectError> {
    if let Some(attempt) = write.promised {
        return Box::pin(write_promised(cx, target, attempt, write, body)).await;
    }
    if quorum::has_single_replica(cx.view(), target.position) {
        return write_single_replica(cx, target, write, body).await;
    }
    if owns_data(&write.content) {
        Box::pin(write_replicated_once(cx, target, write, body, seen)).await
    } else if quorum::has_late_replica(cx.view(), target.position) {
        let stamps = quorum::read_stamps(cx, target.position, vec![target.row_key.clone()]);
        let seen = Box::pin(stamps).await?.pop();
        Box::pin(write_replicated_once(cx, target, write, None, seen)).await
    } else {
        Box::pin(write_replicated_until_latest(cx, target, write)).await
    }
}

/// The version that is copied onto itself.
#[derive(Clone, Debug)]
pub struct SelfCopyBase {
    pub row: ObjectRow,
    /// A time before the row was read.
    pub read_at: Timestamp,
}

/// Writes a copy of an object onto itself. Its place is directly after `base`
/// ([`ObjectRow::self_copy`]): a concurrent write of the object replaces the copy at once. That is
/// a success too, so one commit is enough in every mode.
///
/// The batch has a deadline, because a tombstone that replaced the base may be collected a day
/// later. The copy would then restore the deleted object.
pub async fn write_self_copy(
    cx: &Cx,
    target: &Target,
    write: ObjectWrite,
    base: &SelfCopyBase,
) -> Result<WriteOutcome, ObjectError> {
    // A concurrent expiration takes the next stamp if that is ahead of the clock, and must lose.
    let version = cx.new_version_after(Stamp(base.row.stamp().0.saturating_add(1)));
    let mut row = ObjectRow::self_copy(&base.row, version, write.content.clone());
    row.date = cx.view().choose_date(version.stamp(), cx.now());
    row.attrs.set(write.attrs.clone(), cx.now().wall);
    commit_self_copy(cx, target, &row, write, base.read_at).await
}

/// Commits the row of a copy onto itself, with the payload, guards and changes of `write`. Its
/// source was read after `read_at`.
pub async fn commit_self_copy(
    cx: &Cx,
    target: &Target,
    row: &ObjectRow,
    write: ObjectWrite,
    read_at: Timestamp,
) -> Result<WriteOutcome, ObjectError> {
    let mut guards = write.guards.clone();
    if let Content::Blocks(_, data) = &row.content {
        guards.push(Guard::Wanted { position: target.position, data: data.data });
    }
    guards.push(Guard::Before { deadline: read_at.after(cx.view().config.tombstone_delay / 2) });
    let mut ops = write.ops;
    ops.extend(object_row_ops(&target.row_key, row, write.inline).chain(target.event_op(row)));
    match write_lifting_seal(cx, target, &row.content, guards, &ops).await? {
        Ok(()) => Ok(WriteOutcome::of(row)),
        Err(guard) => refusal_outcome(&write.guards, guard),
    }
}

/// The outcome of a write that `guard` has refused: one of the caller's, or one that protects the
/// write's data.
fn refusal_outcome(callers_guards: &[Guard], guard: Guard) -> Result<WriteOutcome, ObjectError> {
    if guard.checks_row_in(Table::Claim) {
        // More replicas are about to decide, and agree on a conditional write of this key.
        Err(ObjectError::Contended)
    } else if callers_guards.contains(&guard) {
        Ok(WriteOutcome::Refused(guard))
    } else {
        Err(ObjectError::DataDropped)
    }
}

/// Whether the content's bytes are in other rows (blocks, parts).
fn owns_data(content: &Content) -> bool {
    matches!(content, Content::Blocks(..) | Content::Parts(..))
}

/// Writes where one replica decides. A losing row would take its blocks or parts with it. So a
/// guard refuses such a row, and the next attempt names the same data.
async fn write_single_replica(
    cx: &Cx,
    target: &Target,
    write: ObjectWrite,
    body: Option<&StoredBody>,
) -> Result<WriteOutcome, ObjectError> {
    let mut seen = Stamp(0);
    let mut tried = None;
    for _ in 0..RETRIES_MAX {
        let attempt = WriteAttempt::next(cx, tried, seen);
        let mut guards = write.guards.clone();
        if owns_data(&write.content) {
            guards.push(Guard::Newest { key: target.row_key.clone(), version: attempt.version });
        }
        // After a failure, the caller drops data with an intent. This batch may arrive later than
        // that.
        if let Content::Blocks(_, data) = &write.content
            && body.is_none_or(|body| body.intent.is_some())
        {
            guards.push(Guard::Wanted { position: target.position, data: data.data });
        }
        match commit_attempt(cx, target, attempt, guards, &write, body).await? {
            Ok(Outcome::Applied(Applied { superseded_by: Some(stamp), .. })) => {
                seen = stamp;
                tried = Some(attempt);
            }
            Ok(_) => return Ok(attempt.outcome()),
            Err(Guard::Newest { .. }) => seen = seen.max(read_stamp(cx, target).await?),
            Err(guard) => return refusal_outcome(&write.guards, guard),
        }
    }
    Err(ObjectError::Contended)
}

/// Among several replicas, a row that owns data is committed only once. One replica may apply it
/// while another finds it superseded, and data is garbage once any replica has superseded its row.
/// The version is later than the latest one on a quorum, so it comes after every version
/// acknowledged before the request. A version that still supersedes it is concurrent, and may count
/// as the later one. Other rows are written in this way while a replica is late.
async fn write_replicated_once(
    cx: &Cx,
    target: &Target,
    write: ObjectWrite,
    body: Option<&StoredBody>,
    seen: Option<Stamp>,
) -> Result<WriteOutcome, ObjectError> {
    let seen = match seen {
        Some(seen) => seen,
        None => read_stamp(cx, target).await?,
    };
    let attempt = WriteAttempt::next(cx, None, seen);
    commit_once(cx, target, attempt, write.guards.clone(), &write, body).await
}

/// Commits a row whether or not it is the latest, unless its data may be dropped.
pub(super) async fn commit_once(
    cx: &Cx,
    target: &Target,
    attempt: WriteAttempt,
    mut guards: Vec<Guard>,
    write: &ObjectWrite,
    body: Option<&StoredBody>,
) -> Result<WriteOutcome, ObjectError> {
    match &write.content {
        Content::Blocks(_, data) => {
            guards.extend(block_writer::not_dropped_guards(cx.view(), target.position, data.data));
        }
        // An upload has no maximum age: only an abort ends it, and it was open a moment ago. But
        // the batch must not be applied after the record of an abort is collected.
        Content::Parts(_, parts) => {
            let deadline = cx.now().wall.after(cx.view().config.tombstone_delay / 2);
            let data = parts.upload;
            guards.push(Guard::Wanted { position: target.position, data });
            guards.push(Guard::Before { deadline });
        }
        Content::Deleted | Content::Marker | Content::Inline(_) => {}
    }
    let outcome = match commit_attempt(cx, target, attempt, guards, write, body).await? {
        Ok(outcome) => outcome,
        Err(guard) => return refusal_outcome(&write.guards, guard),
    };
    if target.slot.is_some() && (write.promised.is_some() || is_superseded(&outcome)) {
        promote_late_version(cx, target).await?;
    }
    Ok(attempt.outcome())
}

/// Whether some replica had a later row than one of the batch.
pub fn is_superseded(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Applied(Applied { superseded_by: Some(_), .. }))
}

/// Among several replicas, writes a row without data in other rows until it is the latest, but
/// stops once a reader may have seen it. If too few replicas answer to decide that, the client has
/// to retry, and finds the same row on a quorum.
async fn write_replicated_until_latest(
    cx: &Cx,
    target: &Target,
    write: ObjectWrite,
) -> Result<WriteOutcome, ObjectError> {
    let mut seen = Stamp(0);
    let mut tried = None;
    for _ in 0..RETRIES_MAX {
        let attempt = WriteAttempt::next(cx, tried, seen);
        tried = Some(attempt);
        let send = |guards| {
            let batch = build_batch(cx, target, attempt, guards, &write);
            quorum::write_as_latest(cx, target.position, batch)
        };
        match send_lifting_seal(cx, target, &write.content, write.guards.clone(), send).await? {
            Err(guard) => return refusal_outcome(&write.guards, guard),
            Ok(LatestWrite::Done) => return Ok(attempt.outcome()),
            Ok(LatestWrite::Superseded(stamp)) => seen = stamp,
            Ok(_undecided) => {
                read(cx, target, false).await?;
                break;
            }
        }
    }
    Err(ObjectError::Contended)
}

/// One try to write a row.
#[derive(Clone, Copy, Debug)]
pub struct WriteAttempt {
    pub version: VersionId,
    /// See [`ObjectRow::date`].
    date: Option<Timestamp>,
    /// The last try, which was superseded.
    superseded: Option<VersionId>,
}

impl WriteAttempt {
    /// Returns an attempt past the stamp of the version that superseded the last one.
    pub fn next(cx: &Cx, tried: Option<Self>, seen: Stamp) -> Self {
        let version = cx.new_version_after(seen);
        let date = cx.view().choose_date(version.stamp(), cx.now());
        Self { version, date, superseded: tried.map(|tried| tried.version) }
    }

    /// The same attempt, for a row that is written long after its version was chosen.
    #[must_use]
    pub fn date_now(self, cx: &Cx) -> Self {
        Self { date: Some(cx.view().corrected_time(cx.now()).date()), ..self }
    }

    /// The outcome of its success.
    fn outcome(self) -> WriteOutcome {
        WriteOutcome::Done(self.version, self.date.unwrap_or(self.version.stamp().wall()))
    }

    pub fn row(self, target: &Target, content: Content) -> ObjectRow {
        let Target { slot, lock, .. } = *target;
        ObjectRow { slot, lock, date: self.date, ..ObjectRow::new(self.version, content) }
    }

    /// The changes that write the row. In a bucket with versioning, the last try has made a
    /// version. It is deleted, and not kept under its id, because versions sort by id, and this
    /// write comes after the one that superseded it.
    pub fn ops(
        self,
        target: &Target,
        row: &ObjectRow,
        inline: Option<Bytes>,
    ) -> impl Iterator<Item = Op> + use<> {
        let before = self.superseded.filter(|_| target.slot == Some(VersionSlot::Id));
        let before = before.map(|id| {
            let tombstone = ObjectRow::new(self.version, Content::Deleted);
            let locked = |_| Lock { ballot: Some(self.version), ..Lock::default() };
            let copy_source = target.lock.map(|_| id);
            let lock = target.lock.map(locked);
            Op::merge(
                target.version_key(Version::Id(id)),
                &ObjectRow { copy_source, lock, ..tombstone },
            )
        });
        let no_event = self.superseded.and_then(|id| target.cancel_event_op(id, &row.content));
        object_row_ops(&target.row_key, row, inline)
            .chain(before)
            .chain(no_event)
            .chain(target.event_op(row))
    }
}

fn build_batch(
    cx: &Cx,
    target: &Target,
    attempt: WriteAttempt,
    guards: Vec<Guard>,
    write: &ObjectWrite,
) -> Batch {
    let row = attempt.row(target, write.content.clone());
    let version = attempt.version;
    let mut row = row.with_local_request_id(write.invocation_id);
    row.attrs = MutableAttrs::new(version.stamp(), write.attrs.clone());
    row.predecessors.clone_from(&write.predecessors);
    let mut ops = Vec::new();
    if let (Content::Parts(_, parts), false) = (&mut row.content, write.manifest.is_empty()) {
        let pages = parts.mark_completion(target.position, version, &write.manifest);
        ops.extend(pages.into_iter().map(manifest_page_op));
    }
    ops.extend(write.ops.iter().cloned());
    ops.extend(attempt.ops(target, &row, write.inline.clone()));
    Batch { guards, ..Batch::new(cx.now().wall, ops) }
}

pub(super) fn manifest_page_op((key, value): (Vec<u8>, Vec<u8>)) -> Op {
    Op::Merge { table: Table::Manifest, key, value, inline: None }
}

async fn commit_attempt(
    cx: &Cx,
    target: &Target,
    attempt: WriteAttempt,
    guards: Vec<Guard>,
    write: &ObjectWrite,
    body: Option<&StoredBody>,
) -> Result<Result<Outcome, Guard>, ObjectError> {
    let send = |guards| {
        let batch = build_batch(cx, target, attempt, guards, write);
        async move {
            match body {
                Some(data) => {
                    let Batch { guards, ops, .. } = batch;
                    block_writer::commit_body(cx, target.position, data, guards, ops).await
                }
                None => quorum::write_for_client(cx, target.position, batch).await,
            }
        }
    };
    send_lifting_seal(cx, target, &write.content, guards, send).await
}

/// Writes `ops`, which hold a client's row with this content, like `send_lifting_seal`.
pub async fn write_lifting_seal(
    cx: &Cx,
    target: &Target,
    content: &Content,
    guards: Vec<Guard>,
    ops: &[Op],
) -> Result<Result<(), Guard>, ObjectError> {
    let send = |guards| {
        let batch = Batch { guards, ..Batch::new(cx.now().wall, ops.to_vec()) };
        quorum::write_for_client(cx, target.position, batch)
    };
    Ok(send_lifting_seal(cx, target, content, guards, send).await?.map(drop))
}

/// Sends a row with these guards, and one against outdated bucket rules. If the bucket's seal
/// refuses it, lifts the seal and retries. The inner error is the one of `guards` that has refused
/// it.
pub(super) async fn send_lifting_seal<T: Refusable, F: Future<Output = Result<T, PeerError>>>(
    cx: &Cx,
    target: &Target,
    content: &Content,
    mut guards: Vec<Guard>,
    send: impl Fn(Vec<Guard>) -> F,
) -> Result<Result<T, Guard>, ObjectError> {
    // A delete marker is a version, too.
    if *content != Content::Deleted || target.slot.is_some() {
        guards.push(Guard::Unsealed { bucket: target.bucket });
    }
    guards.extend(target.rules_guard());
    for _ in 0..RETRIES_MAX {
        let outcome = send(guards.clone()).await?;
        match outcome.find_refusal(&guards)? {
            None => return Ok(Ok(outcome)),
            Some(Guard::Unsealed { .. }) => {}
            Some(Guard::Rules { .. }) => {
                return Err(Box::pin(outdated_rules_error(cx, target)).await);
            }
            Some(guard) => return Ok(Err(guard.clone())),
        }
        // Sending the row again is idempotent.
        Box::pin(seal::lift_seal(cx, target.bucket, &[target.position])).await?;
    }
    Err(ObjectError::Sealed)
}

/// The error for a write that this guard has refused.
pub async fn guard_error(cx: &Cx, target: &Target, guard: &Guard) -> ObjectError {
    if let Guard::Rules { .. } = guard {
        outdated_rules_error(cx, target).await
    } else if let Guard::After { .. } = guard {
        ObjectError::Locked
    } else {
        ObjectError::DataDropped
    }
}

/// Also fetches the bucket's new rules, so that a retry succeeds.
pub async fn outdated_rules_error(cx: &Cx, target: &Target) -> ObjectError {
    match refresh_rules(cx, target).await {
        Ok(()) => ObjectError::RulesChanged,
        Err(error) => error.into(),
    }
}

async fn refresh_rules(cx: &Cx, target: &Target) -> Result<(), PeerError> {
    let key = target.bucket.0.to_vec();
    let row: Option<BucketRow> = quorum::get_confirmed_row(cx, &key).await?;
    if row.is_some_and(|row| Some(row.rules_changed_at()) > target.rules_stamp) {
        return Ok(());
    }
    // The change of the rules has failed halfway, and only this shard's replicas have the new ones.
    let read = Read::Get(vec![(Table::Bucket, key.clone())]);
    let known = quorum::read_from_write_quorum(cx, target.position, read).await?;
    let merge = |value| Op::Merge { table: Table::Bucket, key, value, inline: None };
    let ops = known.into_values().into_iter().flatten().find_map(Stored::sound).map(merge);
    let batch = Batch::new(cx.now().wall, ops.into_iter().collect());
    quorum::write_full_copy_to_majority(cx, batch).await.map(drop)
}

/// The error for a row whose data is missing.
pub fn damaged_error(table: Table, reason: &str) -> PeerError {
    PeerError::Store(StoreError::Damaged { table, reason: reason.to_owned() })
}
