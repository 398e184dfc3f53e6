//! Read repair: writes merged rows back to stale replicas.

use std::time::Duration;

use mews_base::{
    id::{NodeId, Position, VersionId},
    time::{Stamp, Timestamp},
};
use mews_store::{
    Answer, Batch, COLLECTED_COUNT_KEY, Guard, ObjectReply, Op, Outcome, Read, Stored, Table,
    table::{
        self, key,
        object::{Content, ObjectRow},
        upload::{IntentRow, UploadRow},
    },
};

use super::{
    full_copy,
    hedged::PendingCalls,
    latest_write::{LatestWrite, write_back_objects},
    read::check_answer,
    restore::is_damaged_row_error,
    timer::WriteTimer,
    write::write_to_sets,
};
use crate::{effect::PeerError, task::Cx, view::View};

/// The outcome of a read repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RepairOutcome {
    /// The result of the read may be returned.
    Done,
    /// A later version prevented the repair. The read starts again.
    Replaced,
    /// The row is so old that the tombstone which replaced it may already be collected. The read
    /// starts again, with [`CollectedCounts`].
    MaybeCollected,
    /// The replica that should supply the object has its row or payload damaged.
    SourceDamaged,
    Refused,
}

/// Conditions under which a replica accepts a row.
#[derive(Clone, Copy)]
pub(super) struct RepairConditions<'a> {
    /// For objects that are not deleted.
    pub(super) guards: &'a [Guard],
    pub(super) collected: Option<&'a CollectedCounts>,
}

/// The number of tombstones that each replica had collected before a read began. A replica merges
/// old rows of the read only if its number is unchanged, because a tombstone collected later may
/// have kept such a row away. Tombstones collected earlier were on every replica, so the read would
/// have found them instead of the row.
pub(super) struct CollectedCounts(Vec<(NodeId, Stored)>);

impl CollectedCounts {
    /// The condition for a node. A node that has not answered must never have collected anything.
    fn guard(&self, node: NodeId) -> Guard {
        let table = Table::Meta;
        let key = COLLECTED_COUNT_KEY.to_vec();
        match self.0.iter().find(|(each, _)| *each == node) {
            Some((_, value)) => Guard::Unchanged { table, key, value: value.clone() },
            None => Guard::Absent { table, key },
        }
    }
}

/// Reads from the replicas of `position` how many tombstones they have collected, until a write
/// quorum of each set has answered.
pub(super) async fn read_collected_counts(cx: &Cx, position: Position) -> CollectedCounts {
    let sets = cx.view().ring.write_sets(position);
    let read = Read::Get(vec![(Table::Meta, COLLECTED_COUNT_KEY.to_vec())]);
    let mut pending = PendingCalls::new();
    for node in cx.view().ring.holders(position) {
        pending.push(node, cx.read(node, read.clone()));
    }
    let mut responded = Vec::new();
    let mut counts = Vec::new();
    let is_enough = |responded: &[NodeId]| sets.iter().all(|set| set.has_write_quorum(responded));
    while !pending.is_empty() && !is_enough(&responded) {
        let (node, answer) = pending.next().await;
        if let Ok(Answer::Values(values)) = answer {
            responded.push(node);
            counts.extend(values.into_iter().flatten().map(|count| (node, count)));
        }
    }
    CollectedCounts(counts)
}

/// Writes the rows of `merged` in which `answers` differ back to a write quorum. All rows that were
/// committed together go along, because a replica must not have only some of them. Rows of scans
/// and listings are left to anti-entropy: their readers do not expect a page to be complete.
pub(super) async fn repair_sharded(
    cx: &Cx,
    position: Position,
    read: &Read,
    responses: (&[NodeId], &[Answer]),
    merged: &Answer,
    RepairConditions { guards, collected }: RepairConditions<'_>,
) -> Result<RepairOutcome, PeerError> {
    let is_object = matches!(read, Read::Object { .. });
    let ops = if is_object {
        plan_object_repair(cx, position, read, responses, merged, collected).await
    } else {
        plan_upload_repair(cx, position, read, responses, merged, collected).await
    };
    let ops = match ops {
        Ok(Ok(ops)) if ops.is_empty() => return Ok(RepairOutcome::Done),
        Ok(Ok(ops)) => ops,
        Ok(Err(repaired)) => return Ok(repaired),
        Err(error) if is_damaged_row_error(&error) => {
            log::debug!("a replica cannot supply a read repair: {error}");
            return Ok(RepairOutcome::SourceDamaged);
        }
        Err(error) => return Err(error),
    };
    let guards = if is_object && !is_deleted(merged)? { guards } else { &[] };
    let batch = Batch { guards: guards.to_vec(), ..Batch::new(cx.now().wall, ops) };
    let sets = cx.view().ring.write_sets(position);
    let guarded = |node| match collected {
        Some(collected) => batch.clone().with_guard(collected.guard(node)),
        None => batch.clone(),
    };
    let call = |node| cx.commit(node, guarded(node));
    let timer = &mut WriteTimer::for_commit(cx, &sets);
    let written = if is_object {
        write_back_objects(timer, cx.view(), position, &sets, &batch.ops, call).await
    } else {
        write_to_sets(timer, &sets, &[], call).await.map(|outcome| match outcome {
            Outcome::Applied(_) => LatestWrite::Done,
            Outcome::Refused { guard } => LatestWrite::Refused { guard },
        })
    };
    match written {
        Ok(LatestWrite::Done) => Ok(RepairOutcome::Done),
        // The guard against collected tombstones differs by node, and is not among the caller's.
        Ok(LatestWrite::Refused { guard }) if Guard::at(guards, guard).is_ok() => {
            Ok(RepairOutcome::Refused)
        }
        Ok(LatestWrite::Refused { .. } | LatestWrite::Superseded(_) | LatestWrite::Undecided) => {
            Ok(RepairOutcome::Replaced)
        }
        Err(error) => ignore_full_disk(error).map(|()| RepairOutcome::Done),
    }
}

fn is_deleted(answer: &Answer) -> Result<bool, PeerError> {
    let Answer::Object(Some(found)) = answer else { return Ok(true) };
    let row: ObjectRow = table::decode(Table::Object, &found.row).map_err(PeerError::Store)?;
    Ok(row.content == Content::Deleted)
}

/// The changes that repair an object row, or the outcome if there are none.
async fn plan_object_repair(
    cx: &Cx,
    position: Position,
    read: &Read,
    (nodes, answers): (&[NodeId], &[Answer]),
    merged: &Answer,
    collected: Option<&CollectedCounts>,
) -> Result<Result<Vec<Op>, RepairOutcome>, PeerError> {
    let view = cx.view();
    let (Read::Object { key, .. }, Answer::Object(Some(found))) = (read, merged) else {
        return Ok(Err(RepairOutcome::Done));
    };
    let has_it = |answer: &Answer| has_row(answer, &found.row);
    if has_read_quorums(view, position, nodes) && answers.iter().all(has_it) {
        return Ok(Err(RepairOutcome::Done));
    }
    let row: ObjectRow = table::decode(Table::Object, &found.row).map_err(PeerError::Store)?;
    let now = cx.now().wall;
    let readable = view.ring.replicas(position).nodes;
    let mut asked = nodes.iter().zip(answers);
    let agreed = is_fully_replicated(view, row.changed_at(), now)
        && asked.all(|(node, answer)| has_it(answer) || !readable.contains(node));
    // The merged row may have the version of one replica and the attributes of another.
    let has_version = |answer: &Answer| {
        matches!(answer, Answer::Object(Some(found))
            if is_same_version(found, &row))
    };
    let Some(at) = answers.iter().position(has_version).filter(|_| !agreed) else {
        return Ok(Err(RepairOutcome::Done));
    };
    if collected.is_none()
        && row.content != Content::Deleted
        && may_be_collected(view, row.stamped_at(), now)
    {
        return Ok(Err(RepairOutcome::MaybeCollected));
    }
    let source = RowSource { cx, position, node: nodes[at] };
    plan_full_repair(&source, key, (nodes, answers), found, row).await
}

/// The changes that repair rows of uploads, or the outcome if there are none.
async fn plan_upload_repair(
    cx: &Cx,
    position: Position,
    read: &Read,
    (nodes, answers): (&[NodeId], &[Answer]),
    merged: &Answer,
    collected: Option<&CollectedCounts>,
) -> Result<Result<Vec<Op>, RepairOutcome>, PeerError> {
    let has_quorums = has_read_quorums(cx.view(), position, nodes);
    let rows = collect_differing_rows(read, (answers, has_quorums), merged, is_repairable);
    let is_old = |op: &Op| {
        let Op::Merge { key, .. } = op else { return false };
        key::parse_key_and_id(key).is_some_and(|(_, upload)| {
            may_be_collected(cx.view(), upload.stamp().wall(), cx.now().wall)
        })
    };
    if collected.is_none() && rows.iter().any(is_old) {
        return Ok(Err(RepairOutcome::MaybeCollected));
    }
    let mut ops = Vec::new();
    for op in rows {
        ops.extend(plan_upload_completion(cx, position, (nodes, answers), &op).await?);
        ops.push(op);
    }
    Ok(Ok(ops))
}

/// Whether a read quorum of each set in force has answered.
pub(super) fn has_read_quorums(view: &View, position: Position, nodes: &[NodeId]) -> bool {
    view.ring.write_sets(position).iter().all(|set| set.count_among(nodes) >= set.read_quorum())
}

/// Writes rows of the full-copy tables in which `answers` differ back to a write quorum.
pub(super) async fn repair_full_copy(
    cx: &Cx,
    read: &Read,
    answers: &[Answer],
    merged: &Answer,
) -> Result<(), PeerError> {
    let ops = collect_differing_rows(read, (answers, true), merged, |table| {
        matches!(table, Table::Alias | Table::Bucket | Table::AccessKey | Table::Setting)
    });
    if ops.is_empty() {
        return Ok(());
    }
    let batch = Batch::new(cx.now().wall, ops);
    match full_copy::write_full_copy_to_majority(cx, batch).await {
        Ok(Outcome::Applied(_)) => Ok(()),
        Ok(Outcome::Refused { guard }) => panic!("guard {guard} of a batch without guards"),
        Err(error) => ignore_full_disk(error),
    }
}

/// A full disk must not prevent reads. Only in this case may a later read return older data.
fn ignore_full_disk(error: PeerError) -> Result<(), PeerError> {
    if !matches!(error, PeerError::Full | PeerError::MetadataFull) {
        return Err(error);
    }
    log::warn!("cannot repair a stale row: {error}");
    Ok(())
}

/// Whether a replica has this version of an object, regardless of its attributes.
fn is_same_version(found: &ObjectReply, row: &ObjectRow) -> bool {
    let theirs = table::decode::<ObjectRow>(Table::Object, &found.row);
    theirs.is_ok_and(|theirs| theirs.is_same_version(row))
}

fn has_row(answer: &Answer, row: &[u8]) -> bool {
    matches!(answer, Answer::Object(Some(found)) if found.row == row)
}

/// The rows in which the answers differ; all rows if too few replicas have answered.
fn collect_differing_rows(
    read: &Read,
    (answers, has_quorums): (&[Answer], bool),
    merged: &Answer,
    repaired: impl Fn(Table) -> bool,
) -> Vec<Op> {
    let (Read::Get(keys), Answer::Values(merged)) = (read, merged) else { return Vec::new() };
    let differs = |at: usize, value: &Stored| {
        answers.iter().any(
            |answer| matches!(answer, Answer::Values(values) if values[at].as_ref() != Some(value)),
        )
    };
    let rows = keys.iter().zip(merged).enumerate();
    rows.filter_map(|(at, ((table, key), value))| {
        let value = value
            .as_ref()
            .filter(|value| repaired(*table) && (!has_quorums || differs(at, value)))?;
        let key = key.clone();
        let value = value.clone().sound()?;
        Some(Op::Merge { table: *table, key, value, inline: None })
    })
    .collect()
}

/// Whether the rows of this read are written back to stale replicas.
pub(super) fn is_written_back(read: &Read) -> bool {
    matches!(read, Read::Object { .. })
        || matches!(read, Read::Get(keys) if keys.iter().any(|(table, _)| is_repairable(*table)))
}

/// Tables whose rows a `Get` writes back. Object rows are excluded because they would need their
/// payload, and rows of data because the replica that lacks them may have dropped them.
fn is_repairable(table: Table) -> bool {
    matches!(table, Table::Upload)
}

/// The time after which every replica has a row that it missed at first. Anti-entropy runs every
/// ten minutes, and some runs may fail.
const ANTI_ENTROPY_DELAY: Duration = Duration::from_hours(1);

/// Whether a row is so old that all replicas have it by now, including those of a layout that reads
/// do not use yet. Its writer is done, and anti-entropy has run since. Clocks differ by less than
/// the life of tombstones.
fn is_fully_replicated(view: &View, changed: Stamp, now: Timestamp) -> bool {
    let compared = ANTI_ENTROPY_DELAY.max(view.config.tombstone_delay / 2);
    changed.wall().after(compared) < now
}

/// Whether the tombstone that replaced a version may already be collected. That takes a day, and
/// clocks differ by less than half a day.
fn may_be_collected(view: &View, written: Timestamp, now: Timestamp) -> bool {
    written.after(view.config.tombstone_delay / 2) < now
}

/// The node from which to read a row.
struct RowSource<'a> {
    cx: &'a Cx,
    position: Position,
    node: NodeId,
}

impl RowSource<'_> {
    /// The present object row, with its payload. It may be later than the row found before.
    async fn read_object(&self, row_key: &[u8]) -> Result<Option<ObjectReply>, PeerError> {
        let read = Read::Object { key: row_key.to_vec(), payload: true };
        Ok(check_answer(&read, self.cx.read(self.node, read.clone()).await?)?.into_object())
    }

    /// An object row with everything that was committed together with it: the payload, the manifest
    /// of its parts, the closed upload, and the intent that marks its data as named. Without the
    /// intent, the data would seem to belong to a writer that is gone. Blocks are on a write quorum
    /// before the row that names them.
    async fn build_full_ops(
        &self,
        row_key: &[u8],
        found: &ObjectReply,
    ) -> Result<Vec<Op>, PeerError> {
        let row: ObjectRow = table::decode(Table::Object, &found.row).map_err(PeerError::Store)?;
        let mut ops = Vec::new();
        if let Some(read) = build_parts_read(self.position, row_key, &row) {
            let answer = check_answer(&read, self.cx.read(self.node, read.clone()).await?)?;
            ops = answer_to_ops(read, answer);
        }
        ops.extend(object_ops(self.position, row_key, found, &row));
        Ok(ops)
    }
}

/// The changes that write an object row with new attributes. Everything that was committed with the
/// row goes along, because some replicas may lack it.
///
/// # Errors
/// [`PeerError`] if too few replicas answer, or a row does not decode.
pub async fn build_object_ops(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
    found: &ObjectReply,
) -> Result<Vec<Op>, PeerError> {
    let row: ObjectRow = table::decode(Table::Object, &found.row).map_err(PeerError::Store)?;
    let mut ops = Vec::new();
    if let Some(read) = build_parts_read(position, row_key, &row) {
        let answer = super::read(&cx.for_fresh_reads(), position, read.clone()).await?;
        ops = answer_to_ops(read, answer);
    }
    ops.extend(object_ops(position, row_key, found, &row));
    Ok(ops)
}

/// The read of the manifest and the closed upload, if the object has parts.
fn build_parts_read(position: Position, row_key: &[u8], row: &ObjectRow) -> Option<Read> {
    let Content::Parts(_, parts) = &row.content else { return None };
    let pages = parts.page_keys(position).map(|key| (Table::Manifest, key));
    let current = key::current_of_version(row_key).filter(|_| key::is_version(row_key));
    let row_key = current.as_deref().unwrap_or(row_key);
    let upload = (Table::Upload, key::upload_of_object(row_key, parts.upload));
    Some(Read::Get(pages.chain([upload]).collect()))
}

/// The rows of an answer, as changes.
fn answer_to_ops(read: Read, answer: Answer) -> Vec<Op> {
    let Read::Get(keys) = read else { return Vec::new() };
    let rows = keys.into_iter().zip(answer.into_values());
    let change = |((table, key), value): ((Table, Vec<u8>), Option<Stored>)| {
        Some(Op::Merge { table, key, value: value?.sound()?, inline: None })
    };
    rows.filter_map(change).collect()
}

/// The changes that write the object row and mark its data as named.
fn object_ops(position: Position, row_key: &[u8], found: &ObjectReply, row: &ObjectRow) -> Vec<Op> {
    let (data, inline) = match &row.content {
        Content::Deleted | Content::Marker => (None, None),
        Content::Inline(_) => (None, found.inline.clone()),
        Content::Blocks(_, data) => (Some(data.data), None),
        Content::Parts(_, parts) => (Some(parts.upload), None),
    };
    let key = row_key.to_vec();
    let value = found.row.clone();
    let object = Op::Merge { table: Table::Object, key, value, inline };
    let kept = row.to_version_row(row_key, false).map(|(key, row)| Op::merge(key, &row));
    data.map(|data| mark_intent_done(position, data))
        .into_iter()
        .chain([object])
        .chain(kept)
        .collect()
}

/// Marks the intent of data, or of an upload, as done: a committed row refers to it.
fn mark_intent_done(position: Position, data: VersionId) -> Op {
    Op::merge(key::intent(position, data), &IntentRow::Done)
}

/// The changes for an object row on which replicas differ, with all rows that belong to it. None if
/// no reader can see the difference.
async fn plan_full_repair(
    source: &RowSource<'_>,
    row_key: &[u8],
    (nodes, answers): (&[NodeId], &[Answer]),
    found: &ObjectReply,
    row: ObjectRow,
) -> Result<Result<Vec<Op>, RepairOutcome>, PeerError> {
    match row.content {
        // The payload must go with the row.
        Content::Inline(_) if found.inline.is_none() => {
            let current =
                source.read_object(row_key).await?.filter(|current| is_same_version(current, &row));
            let Some(current) = current else { return Ok(Err(RepairOutcome::Replaced)) };
            let whole = ObjectReply { inline: current.inline, ..found.clone() };
            return source.build_full_ops(row_key, &whole).await.map(Ok);
        }
        Content::Deleted => {
            let gone = |answer: &Answer| {
                matches!(answer, Answer::Object(None)) || has_row(answer, &found.row)
            };
            if may_be_collected(source.cx.view(), row.stamped_at(), source.cx.now().wall)
                && answers.iter().all(gone)
                && read_other_replicas(source, row_key, nodes)
                    .await
                    .is_some_and(|all| all.iter().all(gone))
            {
                // Once all replicas have a tombstone, each of them collects it at its own time.
                return Ok(Err(RepairOutcome::Done));
            }
        }
        Content::Marker | Content::Inline(_) | Content::Blocks(..) | Content::Parts(..) => {}
    }
    source.build_full_ops(row_key, found).await.map(Ok)
}

/// The answers of the replicas that were not asked before; `None` unless all of them answer.
async fn read_other_replicas(
    source: &RowSource<'_>,
    row_key: &[u8],
    asked: &[NodeId],
) -> Option<Vec<Answer>> {
    let read = Read::Object { key: row_key.to_vec(), payload: false };
    let mut pending = PendingCalls::new();
    let view = source.cx.view();
    for node in view.ring.replicas(source.position).nodes {
        if *node == view.node && view.recovering {
            return None;
        }
        if !asked.contains(node) {
            pending.push((), source.cx.read(*node, read.clone()));
        }
    }
    let mut answers = Vec::with_capacity(pending.len());
    while !pending.is_empty() {
        let ((), answer) = pending.next().await;
        answers.push(answer.and_then(|answer| check_answer(&read, answer)).ok()?);
    }
    Some(answers)
}

/// If `op` completes an upload on other replicas: the changes for the resulting object, from a node
/// that knows it.
async fn plan_upload_completion(
    cx: &Cx,
    position: Position,
    (nodes, answers): (&[NodeId], &[Answer]),
    op: &Op,
) -> Result<Vec<Op>, PeerError> {
    let Op::Merge { table: Table::Upload, key, value, .. } = op else { return Ok(Vec::new()) };
    let row: UploadRow = table::decode(Table::Upload, value).map_err(PeerError::Store)?;
    let knows = |answer: &Answer| {
        matches!(answer, Answer::Values(values)
            if values.iter().flatten().any(|has| has.equals(value)))
    };
    let (Some((object, upload)), UploadRow::Closed { etag: Some(_) }, Some(at)) =
        (key::object_of_upload(key), row, answers.iter().position(knows))
    else {
        return Ok(Vec::new());
    };
    let source = RowSource { cx, position, node: nodes[at] };
    let mut ops = match source.read_object(&object).await? {
        Some(found) => source.build_full_ops(&object, &found).await?,
        None => Vec::new(),
    };
    ops.push(mark_intent_done(position, upload));
    Ok(ops)
}
