//! Reads the current version of an object, and writes new ones. Shared by all operations that write objects.

use bytes::Bytes;

use crate::{
    domain::{bucket::seal, version::merges},
    effect::PeerError,
    id::{BucketId, VersionId},
    quorum::{self, Last},
    s3::{
        block_writer::{self, Ingested},
        call::{Target, Version},
        error::{Code, S3Error},
        object::lock::change::locked_error,
    },
    store::{Answer, Batch, Found, Guard, Op, Outcome, Read, StoreError, Table},
    table::{
        self,
        access::BucketRow,
        lock::Lock,
        object::{Content, MarkValues, Marks, ObjectRow, Slot},
        upload::ManifestRow,
    },
    task::Cx,
    time::{Stamp, Timestamp},
    view::View,
};

/// Limits the retries of a writer that finds later versions. Each retry means that a concurrent writer succeeded, so
/// this limit is reached only if a key is written faster than one node can commit.
const ROUNDS: usize = 64;

/// An object row as read from the store.
#[derive(Clone, Debug)]
pub struct Stored {
    pub row: ObjectRow,
    /// The encoded row, for [`Guard::Unchanged`].
    pub value: Vec<u8>,
    /// The inline payload, if requested.
    pub inline: Option<Bytes>,
    /// The beginning of the block list, if requested.
    pub blocks: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Stored {
    /// The whole inline payload; empty for objects of size 0.
    pub(crate) fn payload(&self) -> Result<Bytes, PeerError> {
        let bytes = self.inline.clone().unwrap_or_default();
        let size = self.row.content.meta().map_or(0, |meta| meta.size);
        if bytes.len() as u64 == size {
            Ok(bytes)
        } else {
            Err(torn(Table::Inline, "the payload is missing or cut"))
        }
    }
}

/// Reads the current version of an object, which may be a tombstone.
pub async fn read(
    cx: Cx,
    view: &View,
    target: &Target,
    payload: bool,
) -> Result<Option<Stored>, S3Error> {
    current(cx, view, target, payload, false).await
}

/// Like [`read`], but without the payload, and for callers that acknowledge the version: it is on a write quorum.
pub async fn read_from_write_quorum(
    cx: Cx,
    view: &View,
    target: &Target,
) -> Result<Option<Stored>, S3Error> {
    current(cx, view, target, false, true).await
}

/// Read repair may give replicas an object whose writer reached too few of them. While the bucket is being deleted,
/// these replicas may already have reported that it is empty. So a reader lifts the bucket's seal first, like a writer.
async fn current(
    cx: Cx,
    view: &View,
    target: &Target,
    payload: bool,
    is_settled: bool,
) -> Result<Option<Stored>, S3Error> {
    let (bucket, guards) = (target.bucket, writable(target.bucket));
    for _ in 0..ROUNDS {
        let read = Read::Object { key: target.row_key.clone(), payload };
        let answer =
            quorum::read_guarded(cx, view, target.position, read, is_settled, &guards).await?;
        if let Some(answer) = answer {
            return Ok(stored(answer)?);
        }
        Box::pin(seal::lift(cx, view, bucket, &[target.position])).await?;
    }
    Err(S3Error::aborted())
}

/// The guards of a read repair.
pub(super) fn writable(bucket: BucketId) -> [Guard; 2] {
    let (table, key) = (Table::Bucket, bucket.0.to_vec());
    [Guard::NotDeleted { table, key }, Guard::Unsealed { bucket }]
}

fn stored(answer: Answer) -> Result<Option<Stored>, StoreError> {
    let Some(Found { row: value, inline, blocks }) = answer.into_object() else { return Ok(None) };
    let row = table::decode(Table::Object, &value)?;
    Ok(Some(Stored { row, value, inline, blocks }))
}

/// A new version of an object.
#[derive(Clone, Debug)]
pub struct Write {
    pub content: Content,
    pub marks: MarkValues,
    /// For [`Content::Inline`].
    pub inline: Option<Bytes>,
    pub guards: Vec<Guard>,
    /// Changes committed in the same batch.
    pub ops: Vec<Op>,
    /// The manifest pages, for [`Content::Parts`] of an upload that is being completed.
    pub manifest: Vec<ManifestRow>,
    /// Identifies the client's request, if it has a condition.
    pub request: Option<u64>,
}

/// The outcome of a [`Write`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// The write is durable under this version, and was the latest one. Clients see this time.
    Done(VersionId, Timestamp),
    /// The guard at this index of [`Write::guards`] did not hold. Nothing changed.
    Refused(usize),
}

impl Written {
    pub(super) fn of(row: &ObjectRow) -> Self {
        Self::Done(row.version, row.written())
    }
}

impl From<VersionId> for Written {
    /// The version of an ordinary write.
    fn from(version: VersionId) -> Self {
        Self::Done(version, version.stamp().wall())
    }
}

/// The stamp of the current version, tombstones included; 0 if there is none.
pub async fn stamp(cx: Cx, view: &View, target: &Target) -> Result<Stamp, S3Error> {
    let current = read(cx, view, target, false).await?;
    Ok(current.map_or(Stamp(0), |stored| stored.row.stamp()))
}

/// For [`write_after`]: runs while the data arrives. `None` with a single replica, which needs no stamp.
pub async fn stamp_beside(cx: Cx, view: &View, target: &Target) -> Result<Option<Stamp>, S3Error> {
    if quorum::is_sole(view, target.position) {
        return Ok(None);
    }
    stamp(cx, view, target).await.map(Some)
}

/// Makes `write` the current version. It commits under a new version ID, and retries while it finds a later version. So
/// an acknowledged write comes after all writes that were acknowledged before it.
///
/// `ingested` is the data that the content names, if this request received it. After an error or refusal, the caller
/// discards it where one replica decides. Among several replicas, nobody does: a row may still name it, and the
/// collection of intents finds it.
pub async fn write(
    cx: Cx,
    view: &View,
    target: &Target,
    write: Write,
    ingested: Option<&Ingested>,
) -> Result<Written, S3Error> {
    write_after(cx, view, target, write, ingested, None).await
}

/// Like [`write()`], for callers that know the stamp of the current version. They must have read it during the request
/// ([`stamp_beside`]).
pub async fn write_after(
    cx: Cx,
    view: &View,
    target: &Target,
    write: Write,
    ingested: Option<&Ingested>,
    seen: Option<Stamp>,
) -> Result<Written, S3Error> {
    if quorum::is_sole(view, target.position) {
        return sole(cx, view, target, write, ingested).await;
    }
    if owns_data(&write.content) {
        Box::pin(once(cx, view, target, write, ingested, seen)).await
    } else {
        Box::pin(again(cx, view, target, write)).await
    }
}

/// The version that is copied onto itself.
#[derive(Clone, Debug)]
pub struct Base {
    pub row: ObjectRow,
    /// A time before the row was read.
    pub read: Timestamp,
}

/// Writes a copy of an object onto itself. Its place is directly after `base` ([`ObjectRow::copy_of`]): a concurrent
/// write of the object replaces the copy at once. That is a success too, so one commit is enough in every mode.
///
/// The batch has a deadline, because a tombstone that replaced the base may be collected a day later. The copy would
/// then restore the deleted object.
pub async fn write_copy(
    cx: Cx,
    view: &View,
    target: &Target,
    write: Write,
    base: &Base,
) -> Result<Written, S3Error> {
    let version = cx.version_past(base.row.version.stamp());
    let mut row = ObjectRow::copy_of(&base.row, version, write.content.clone());
    row.marks.set(write.marks.clone(), cx.now().wall);
    commit_copy(cx, view, target, &row, write, base.read).await
}

/// Commits the row of a copy onto itself, with the payload, guards and changes of `write`. Its source was read after `read`.
pub(in crate::s3) async fn commit_copy(
    cx: Cx,
    view: &View,
    target: &Target,
    row: &ObjectRow,
    write: Write,
    read: Timestamp,
) -> Result<Written, S3Error> {
    let mut guards = write.guards.clone();
    if let Content::Blocks(_, data) = &row.content {
        guards.push(Guard::Wanted { position: target.position, data: data.data });
    }
    guards.push(Guard::Before { deadline: read.after(view.config.tombstone_delay / 2) });
    let mut ops = write.ops;
    ops.extend(merges(&target.row_key, row, write.inline).chain(target.event(row)));
    let send = |guards| {
        let batch = Batch { guards, ..Batch::new(cx.now().wall, ops.clone()) };
        quorum::write(cx, view, target.position, batch)
    };
    let refused = |guard| Outcome::Refused { guard };
    match unsealed(cx, view, target, &row.content, guards, refused, send).await? {
        Outcome::Applied(_) => Ok(row.version.into()),
        Outcome::Refused { guard } if guard < write.guards.len() => refusal(&write.guards, guard),
        Outcome::Refused { .. } => Err(given_up()),
    }
}

/// The outcome of a write that one of its own guards has refused.
fn refusal(guards: &[Guard], guard: usize) -> Result<Written, S3Error> {
    if matches!(guards[guard], Guard::Absent { table: Table::Claim, .. }) {
        // More replicas are about to decide, and agree on a conditional write of this key.
        return Err(too_fast());
    }
    Ok(Written::Refused(guard))
}

/// Whether the content's bytes are in other rows (blocks, parts).
fn owns_data(content: &Content) -> bool {
    match content {
        Content::Deleted | Content::Marker | Content::Inline(_) => false,
        Content::Blocks(..) | Content::Parts(..) => true,
    }
}

/// Writes where one replica decides. A losing row would take its blocks or parts with it. So a guard refuses such a
/// row, and the next attempt names the same data.
async fn sole(
    cx: Cx,
    view: &View,
    target: &Target,
    write: Write,
    ingested: Option<&Ingested>,
) -> Result<Written, S3Error> {
    let (mut seen, mut tried) = (Stamp(0), None);
    for _ in 0..ROUNDS {
        let attempt = Attempt::next(cx, tried, seen);
        let mut guards = write.guards.clone();
        if owns_data(&write.content) {
            guards.push(Guard::Newest { key: target.row_key.clone(), version: attempt.version });
        }
        if let Some(data) = ingested.filter(|data| data.intent.is_some()) {
            guards.push(Guard::Wanted { position: target.position, data: data.data });
        }
        match commit(cx, view, target, attempt, guards, &write, ingested).await? {
            Outcome::Applied(applied) => match applied.superseded_by {
                None => return Ok(attempt.version.into()),
                Some(stamp) => (seen, tried) = (stamp, Some(attempt)),
            },
            Outcome::Refused { guard } if guard < write.guards.len() => {
                return refusal(&write.guards, guard);
            }
            Outcome::Refused { guard } if guard > write.guards.len() => return Err(given_up()),
            Outcome::Refused { .. } => seen = seen.max(stamp(cx, view, target).await?),
        }
    }
    Err(too_fast())
}

/// Among several replicas, a row that owns data is committed only once. One replica may apply it while another finds it
/// superseded, and data is garbage once any replica has superseded its row. The version is later than the latest one on
/// a quorum, so it comes after every version acknowledged before the request. A version that still supersedes it is
/// concurrent, and may count as the later one.
async fn once(
    cx: Cx,
    view: &View,
    target: &Target,
    write: Write,
    ingested: Option<&Ingested>,
    seen: Option<Stamp>,
) -> Result<Written, S3Error> {
    let seen = match seen {
        Some(seen) => seen,
        None => stamp(cx, view, target).await?,
    };
    let attempt = Attempt::next(cx, None, seen);
    let mut guards = write.guards.clone();
    match &write.content {
        Content::Blocks(_, data) => {
            guards.extend(block_writer::in_time(view, target.position, data.data));
        }
        // An upload has no maximum age: only an abort ends it, and it was open a moment ago. But the batch must not be
        // applied after the record of an abort is collected.
        Content::Parts(_, parts) => {
            let deadline = cx.now().wall.after(view.config.tombstone_delay / 2);
            let data = parts.upload;
            guards.push(Guard::Wanted { position: target.position, data });
            guards.push(Guard::Before { deadline });
        }
        Content::Deleted | Content::Marker | Content::Inline(_) => {}
    }
    match commit(cx, view, target, attempt, guards, &write, ingested).await? {
        Outcome::Applied(_) => Ok(attempt.version.into()),
        Outcome::Refused { guard } if guard < write.guards.len() => Ok(Written::Refused(guard)),
        Outcome::Refused { .. } => Err(given_up()),
    }
}

/// Among several replicas, writes a row without data in other rows until it is the latest, but stops once a reader may
/// have seen it. If too few replicas answer to decide that, the client has to retry, and finds the same row on a
/// quorum.
async fn again(cx: Cx, view: &View, target: &Target, write: Write) -> Result<Written, S3Error> {
    let (mut seen, mut tried) = (Stamp(0), None);
    for _ in 0..ROUNDS {
        let attempt = Attempt::next(cx, tried, seen);
        tried = Some(attempt);
        let send = |guards| {
            let batch = batch(cx, target, attempt, guards, &write);
            quorum::write_last(cx, view, target.position, batch)
        };
        let refused = |guard| Last::Refused { guard };
        let guards = write.guards.clone();
        match unsealed(cx, view, target, &write.content, guards, refused, send).await? {
            Last::Done => return Ok(attempt.version.into()),
            Last::Superseded(stamp) => seen = stamp,
            Last::Refused { guard } => return Ok(Written::Refused(guard)),
            Last::Doubtful => {
                read(cx, view, target, false).await?;
                break;
            }
        }
    }
    Err(too_fast())
}

/// One try to write a row.
#[derive(Clone, Copy)]
pub(super) struct Attempt {
    pub(super) version: VersionId,
    /// The last try, which was superseded.
    before: Option<VersionId>,
}

impl Attempt {
    /// Returns an attempt past the stamp of the version that superseded the last one.
    pub(super) fn next(cx: Cx, tried: Option<Self>, seen: Stamp) -> Self {
        Self { version: cx.version_past(seen), before: tried.map(|tried| tried.version) }
    }

    pub(super) fn row(self, target: &Target, content: Content) -> ObjectRow {
        let Target { slot, lock, .. } = *target;
        ObjectRow { slot, lock, ..ObjectRow::new(self.version, content) }
    }

    /// The changes that write the row. In a bucket with versioning, the last try has made a version. It is deleted, and
    /// not kept under its id, because versions sort by id, and this write comes after the one that superseded it.
    pub(super) fn ops(
        self,
        target: &Target,
        row: &ObjectRow,
        inline: Option<Bytes>,
    ) -> impl Iterator<Item = Op> + use<> {
        let before = self.before.filter(|_| target.slot == Some(Slot::Id));
        let before = before.map(|id| {
            let tombstone = ObjectRow::new(self.version, Content::Deleted);
            let locked = |_| Lock { ballot: Some(self.version), ..Lock::default() };
            let (base, lock) = (target.lock.map(|_| id), target.lock.map(locked));
            Op::merge(target.version_key(Version::Id(id)), &ObjectRow { base, lock, ..tombstone })
        });
        let no_event = self.before.and_then(|id| target.no_event(id, &row.content));
        merges(&target.row_key, row, inline).chain(before).chain(no_event).chain(target.event(row))
    }
}

fn batch(cx: Cx, target: &Target, attempt: Attempt, guards: Vec<Guard>, write: &Write) -> Batch {
    let row = attempt.row(target, write.content.clone());
    let (version, mut row) = (attempt.version, row.checked_for(write.request));
    row.marks = Marks::new(version.stamp(), write.marks.clone());
    let mut ops = Vec::new();
    if let (Content::Parts(_, parts), false) = (&mut row.content, write.manifest.is_empty()) {
        let pages = parts.mark_completion(target.position, version, &write.manifest);
        ops.extend(pages.into_iter().map(merge_page));
    }
    ops.extend(write.ops.iter().cloned());
    ops.extend(attempt.ops(target, &row, write.inline.clone()));
    Batch { guards, ..Batch::new(cx.now().wall, ops) }
}

pub(super) fn merge_page((key, value): (Vec<u8>, Vec<u8>)) -> Op {
    Op::Merge { table: Table::Manifest, key, value, inline: None }
}

async fn commit(
    cx: Cx,
    view: &View,
    target: &Target,
    attempt: Attempt,
    guards: Vec<Guard>,
    write: &Write,
    ingested: Option<&Ingested>,
) -> Result<Outcome, S3Error> {
    let send = |guards| {
        let batch = batch(cx, target, attempt, guards, write);
        async move {
            match ingested {
                Some(data) => {
                    let Batch { guards, ops, .. } = batch;
                    block_writer::finish(cx, view, target.position, data, guards, ops).await
                }
                None => Ok(quorum::write(cx, view, target.position, batch).await?),
            }
        }
    };
    let refused = |guard| Outcome::Refused { guard };
    unsealed(cx, view, target, &write.content, guards, refused, send).await
}

/// Sends a row with these guards, and one against outdated bucket rules. If the bucket's seal refuses it, lifts the
/// seal and retries.
pub(in crate::s3) async fn unsealed<T: PartialEq, E, F>(
    cx: Cx,
    view: &View,
    target: &Target,
    content: &Content,
    mut guards: Vec<Guard>,
    refused: impl Fn(usize) -> T,
    send: impl Fn(Vec<Guard>) -> F,
) -> Result<T, S3Error>
where
    F: Future<Output = Result<T, E>>,
    S3Error: From<E>,
{
    let unsealed = guards.len();
    // A delete marker is a version, too.
    if *content != Content::Deleted || target.slot.is_some() {
        guards.push(Guard::Unsealed { bucket: target.bucket });
    }
    let same_rules = guards.len();
    guards.extend(target.same_rules());
    for _ in 0..ROUNDS {
        let outcome = send(guards.clone()).await?;
        if outcome == refused(same_rules) {
            return Err(Box::pin(outdated(cx, view, target)).await);
        }
        if outcome != refused(unsealed) {
            return Ok(outcome);
        }
        // Sending the row again is idempotent.
        Box::pin(seal::lift(cx, view, target.bucket, &[target.position])).await?;
    }
    Err(S3Error::aborted())
}

/// The error for a write that this guard has refused.
pub(super) async fn refused(cx: Cx, view: &View, target: &Target, guard: &Guard) -> S3Error {
    if let Guard::Rules { .. } = guard {
        outdated(cx, view, target).await
    } else if let Guard::After { .. } = guard {
        locked_error()
    } else {
        given_up()
    }
}

/// Also fetches the bucket's new rules, so that a retry succeeds.
pub(super) async fn outdated(cx: Cx, view: &View, target: &Target) -> S3Error {
    match learn_rules(cx, view, target).await {
        Ok(()) => changed(),
        Err(error) => error.into(),
    }
}

async fn learn_rules(cx: Cx, view: &View, target: &Target) -> Result<(), PeerError> {
    let key = target.bucket.0.to_vec();
    let row: Option<BucketRow> = quorum::confirmed(cx, view, &key).await?;
    if row.is_some_and(|row| Some(row.rules_changed()) > target.rules) {
        return Ok(());
    }
    // The change of the rules has failed halfway, and only this shard's replicas have the new ones.
    let read = Read::Get(vec![(Table::Bucket, key.clone())]);
    let known = quorum::read_from_write_quorum(cx, view, target.position, read).await?;
    let merge = |value| Op::Merge { table: Table::Bucket, key, value, inline: None };
    let ops = known.into_values().into_iter().flatten().next().map(merge);
    let batch = Batch::new(cx.now().wall, ops.into_iter().collect());
    quorum::write_full_copy(cx, view, batch).await.map(drop)
}

pub(super) fn changed() -> S3Error {
    S3Error::new(
        Code::ServiceUnavailable,
        "The configuration of this bucket has just been changed. Please try again.",
    )
}

/// The error for a write that lost to concurrent writers too often.
pub(crate) fn too_fast() -> S3Error {
    S3Error::new(Code::SlowDown, "Too many concurrent writes to this key. Please try again.")
}

/// The error for data that was dropped before a row named it. Its writer took more than a day, or the cluster assumed
/// that the writer was gone.
pub(crate) fn given_up() -> S3Error {
    S3Error::new(
        Code::ServiceUnavailable,
        "This upload took too long, and its data was dropped. Please upload it again.",
    )
}

/// The error for a row whose data is missing.
pub(crate) fn torn(table: Table, reason: &str) -> PeerError {
    PeerError::Store(StoreError::Damaged { table, reason: reason.to_owned() })
}
