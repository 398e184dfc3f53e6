//! Copies the uploads, versions and objects of an old shard to the new ones.
//!
//! Rows keep their IDs, places and locks. Only their block lists get new IDs, with references of
//! their own. Each upload and each object is one batch, because jobs drop parts and manifests that
//! they find alone.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mews_base::{
    id::{Position, VersionId},
    time::Stamp,
};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::{
    data::{Target, intent_op},
    index::{self, ListKind},
    object::block_writer,
    pager::{PAGE_ROWS, Pager},
    upload::Upload,
    version::object_row_ops,
};
use mews_store::{
    Answer, Batch, Guard, Op, Read, Refusable, Rows, StoreError, Table,
    table::{
        self,
        block::{BlockListRow, BlockRefRow},
        key,
        object::{Content, ManifestRef},
        queue::QueueItem,
        upload::{IntentRow, ManifestRow, PartRow, RowRef, UploadRow},
    },
};

use super::{
    BucketMove, KeySlice, STALL_TIMEOUT, is_cluster_stable, run_concurrently, s3_key,
    source::{KeyedRow, ShardReader},
};
use crate::{
    report::note,
    rows::{commit_quorum, malformed_key},
};

/// Rows of a shard that are copied at a time. One with 10,000 parts needs 3 MiB.
const CONCURRENT_ROWS: usize = 8;

/// Parts of an object, and references of a block list, that are written at a time.
const CONCURRENT_WRITES: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyPhase {
    /// Copies the block lists, and checks that everything else can be read.
    Prepare,
    /// Writes the rows, once the keys are frozen.
    Write,
}

/// A block list in a new shard.
#[derive(Clone, Copy)]
struct CopiedList {
    position: Position,
    data: VersionId,
    /// Whether a batch that names it may have been sent.
    is_referenced: bool,
}

/// The copies of block lists, by the IDs of their originals.
type CopiedLists = BTreeMap<VersionId, CopiedList>;

/// The copy of one old shard, during one slice.
pub(super) struct ShardCopier {
    shard: u16,
    lists: CopiedLists,
}

/// The batch that writes the copy of a row.
struct RowCopy {
    target: Target,
    /// The ID of the version or the upload, for messages.
    id: VersionId,
    ops: Vec<Op>,
    /// The IDs of its data and its upload.
    data_ids: Vec<VersionId>,
    lists: CopiedLists,
}

impl ShardCopier {
    pub fn new(shard: u16) -> Self {
        Self { shard, lists: CopiedLists::new() }
    }

    pub async fn copy_slice(
        &mut self,
        mover: &BucketMove<'_>,
        keys: KeySlice<'_>,
        phase: CopyPhase,
    ) -> Result<(), PeerError> {
        // Uploads first: an upload that is complete by then has its object.
        self.copy_uploads(mover, keys, phase).await?;
        self.copy_objects(mover, keys, phase).await
    }

    pub async fn drop_unused_lists(self, mover: &BucketMove<'_>) {
        for CopiedList { position, data, is_referenced } in self.lists.into_values() {
            if !is_referenced {
                let dropped = vec![intent_op(position, data, IntentRow::Dropped)];
                if let Err(error) = commit_quorum(mover.cx, position, dropped).await {
                    return log::info!("unused copies are left to the intents job: {error}");
                }
            }
        }
    }

    async fn copy_uploads(
        &mut self,
        mover: &BucketMove<'_>,
        keys: KeySlice<'_>,
        phase: CopyPhase,
    ) -> Result<(), PeerError> {
        let mut pager =
            mover.scan_shard(self.shard, ListKind::Uploads, keys).limit(CONCURRENT_ROWS);
        while let Some(rows) = pager.next_page().await? {
            let copies =
                rows.iter().map(|(row_key, _)| self.prepare_upload(mover, row_key)).collect();
            let copies =
                run_concurrently(CONCURRENT_ROWS, copies).await?.into_iter().flatten().collect();
            self.write_copies(mover, copies, phase).await?;
        }
        Ok(())
    }

    /// `None` if the upload is closed.
    async fn prepare_upload(
        &self,
        mover: &BucketMove<'_>,
        row_key: &[u8],
    ) -> Result<Option<RowCopy>, PeerError> {
        let BucketMove { cx, .. } = *mover;
        let malformed = || malformed_key(Table::Upload, row_key);
        let (object, id) = key::object_of_upload(row_key).ok_or_else(malformed)?;
        let old = Upload { target: Target::from_row_key(object).ok_or_else(malformed)?, id };
        // Unlike the scan, this read brings a completion to a write quorum, with its object.
        let row = old.read_row(cx).await?;
        if !row.is_open() {
            return Ok(None);
        }
        let mut copy = RowCopy::new(mover, old.target.key(), id);
        let new = Upload { target: copy.target.clone(), id };
        let mut parts = Vec::new();
        old.for_each_part(cx, |number, part| parts.push((number, part.clone()))).await?;
        let named = parts.iter_mut().map(|(number, part)| (new.part_ref(*number), part)).collect();
        self.copy_part_lists(mover, &mut copy, named).await?;
        copy.ops.push(new.merge_op(&row));
        copy.ops
            .extend(parts.iter().map(|(number, part)| Op::merge(new.part_ref(*number).key, part)));
        copy.data_ids.push(id);
        Ok(Some(copy))
    }

    /// Versions come before the object rows, whose hooks and jobs rely on them.
    ///
    /// But an object row with the newest version comes first. If that is unacknowledged, a
    /// concurrent run with another quorum may finish the slice, and the version must not stay
    /// beside that run's older object row.
    async fn copy_objects(
        &mut self,
        mover: &BucketMove<'_>,
        keys: KeySlice<'_>,
        phase: CopyPhase,
    ) -> Result<(), PeerError> {
        let position = Position::of_shard(mover.id, self.shard);
        let replicas = mover.cx.view().ring.replicas(position);
        let need = if is_stuck(mover) { replicas.nodes.len() } else { replicas.read_quorum() };
        let range = mover.row_range(self.shard, ListKind::Objects, keys);
        let source =
            ShardReader::open(mover, position, range, need.max(1), phase == CopyPhase::Write)
                .await?;
        let (mut from, until) = mover.row_range(self.shard, ListKind::Versions, keys);
        // The keys with a deleted version, which their object row may still have.
        let mut unsettled = BTreeSet::new();
        let mut copied_first = BTreeSet::new();
        while from < until {
            let page = source.read_versions((from, until.clone()), mover.config.page_rows).await?;
            from = page.range.1.clone();
            let [versions, objects] = source.merge_rows(&page)?;
            let (newest, mut objects) = split_off_newest(objects, &versions);
            copied_first.extend(newest.iter().map(|(row_key, _)| row_key.clone()));
            objects.retain(|(row_key, _)| from == until && !copied_first.contains(row_key));
            let deleted = versions.iter().filter(|(_, row)| row.content == Content::Deleted);
            unsettled.extend(deleted.filter_map(|(row_key, _)| key::current_of_version(row_key)));
            let inline = versions.iter().chain(&objects).map(|(_, row)| row);
            let inline = inline.filter(|row| matches!(row.content, Content::Inline(_)));
            let payloads =
                source.read_payloads(&page, &inline.map(|row| row.version).collect()).await?;
            let stages = [&newest[..], &versions, &objects];
            for rows in stages.into_iter().flat_map(|rows| rows.chunks(CONCURRENT_ROWS)) {
                let copy = |row| self.prepare_object(mover, &source, row, &payloads, &unsettled);
                let copies =
                    run_concurrently(CONCURRENT_ROWS, rows.iter().map(copy).collect()).await?;
                self.write_copies(mover, copies, phase).await?;
            }
        }
        Ok(())
    }

    async fn prepare_object(
        &self,
        mover: &BucketMove<'_>,
        source: &ShardReader<'_>,
        (row_key, row): &KeyedRow,
        payloads: &BTreeMap<VersionId, Bytes>,
        unsettled: &BTreeSet<Vec<u8>>,
    ) -> Result<RowCopy, PeerError> {
        let mut copy = RowCopy::new(mover, &s3_key(Table::Object, row_key)?, row.version);
        let mut row = row.clone();
        let mut inline = None;
        match &mut row.content {
            Content::Deleted | Content::Marker => {}
            Content::Inline(_) => {
                if !payloads.contains_key(&row.version) {
                    copy.report_incomplete(mover, Table::Inline)?;
                }
                inline = Some(payloads.get(&row.version).cloned().unwrap_or_default());
            }
            Content::Blocks(meta, data) => {
                let referrer = copy.target.row_ref();
                let list =
                    self.copy_block_list(mover, &copy, (data.data, meta.size), referrer).await?;
                data.data = copy.add_list(data.data, list);
            }
            Content::Parts(meta, parts) => {
                self.add_manifest(mover, source, &mut copy, parts, &meta.etag).await?;
            }
        }
        let new_key = copy.target.row_key.clone();
        if key::is_version(row_key)
            && let Some((_, id)) = key::split_version(row_key)
        {
            let key = key::version(&new_key, id);
            let value = table::encode(&row);
            copy.ops.push(Op::Merge { table: Table::Object, key, value, inline });
            return Ok(copy);
        }
        copy.ops.extend(object_row_ops(&new_key, &row, inline));
        if unsettled.contains(row_key) {
            let job = QueueItem::Promote { key: new_key };
            copy.ops.push(Op::Enqueue { due: mover.cx.own_time().date(), job });
        }
        Ok(copy)
    }

    /// Adds the manifest of an object. If its upload still has a row, clients may repeat the
    /// completion, so the copy has one too.
    async fn add_manifest(
        &self,
        mover: &BucketMove<'_>,
        source: &ShardReader<'_>,
        copy: &mut RowCopy,
        parts: &ManifestRef,
        etag: &str,
    ) -> Result<(), PeerError> {
        let old = Target::in_shard(mover.id, self.shard, copy.target.key());
        let new = Upload { target: copy.target.clone(), id: parts.upload };
        let numbers = || (0..).take(parts.pages.len());
        let page = |page| (Table::Manifest, parts.page_key(old.position, page));
        let upload = (Table::Upload, key::upload_of_object(&old.row_key, parts.upload));
        let mut values = source.read_merged(numbers().map(page).chain([upload]).collect()).await?;
        if values.pop().flatten().is_some() {
            copy.ops.push(new.merge_op(&UploadRow::Closed { etag: Some(etag.to_owned()) }));
        }
        let mut pages: Vec<(u16, ManifestRow)> = Vec::new();
        for (number, value) in numbers().zip(values) {
            match value.map(|value| table::decode(Table::Manifest, &value)) {
                Some(page) => pages.push((number, page?)),
                None => copy.report_incomplete(mover, Table::Manifest)?,
            }
        }
        let all = pages.iter_mut().flat_map(|(_, page)| &mut page.parts);
        let named = all.map(|part| (new.part_ref(part.number), &mut part.part)).collect();
        self.copy_part_lists(mover, copy, named).await?;
        let position = new.target.position;
        for (number, page) in &pages {
            copy.ops.push(Op::merge(parts.page_key(position, *number), page));
        }
        copy.ops.push(intent_op(position, parts.upload, IntentRow::Done));
        copy.data_ids.push(parts.upload);
        Ok(())
    }

    /// Gives parts the copies of their block lists.
    async fn copy_part_lists(
        &self,
        mover: &BucketMove<'_>,
        copy: &mut RowCopy,
        parts: Vec<(RowRef, &mut PartRow)>,
    ) -> Result<(), PeerError> {
        let mut lists = Vec::new();
        for (referrer, part) in &parts {
            lists.push(self.copy_block_list(mover, copy, (part.data, part.size), referrer.clone()));
        }
        let lists = run_concurrently(CONCURRENT_WRITES, lists).await?;
        for ((_, part), list) in parts.into_iter().zip(lists) {
            // Otherwise, the time of the new ID would count.
            part.finished = Some(part.finished_at());
            part.data = copy.add_list(part.data, list);
        }
        Ok(())
    }

    /// Copies the block list with this ID and size, unless that is done. The files need no check:
    /// as long as the old row is current, its references keep them.
    async fn copy_block_list(
        &self,
        mover: &BucketMove<'_>,
        copy: &RowCopy,
        (old, size): (VersionId, u64),
        referrer: RowRef,
    ) -> Result<CopiedList, PeerError> {
        if let Some(list) = self.lists.get(&old) {
            return Ok(*list);
        }
        let BucketMove { cx, .. } = *mover;
        let position = copy.target.position;
        let at = Position::of_shard(mover.id, self.shard);
        let data = cx.new_version_after(Stamp(0));
        let intent = intent_op(position, data, block_writer::new_intent(cx.view(), referrer));
        let (_, until) = key::data_range(at, old);
        let mut offset = 0;
        while offset < size {
            let range = (key::block_list(at, old, offset), until.clone());
            let page = read_list_page(mover, at, range).await?;
            let mut lines = vec![intent.clone()];
            let mut references = Vec::new();
            for (row_key, value) in page {
                if key::parse_block_list_offset(&row_key) != Some(offset) {
                    break;
                }
                let line: BlockListRow = table::decode(Table::BlockList, &value)?;
                lines.push(Op::merge(key::block_list(position, data, offset), &line));
                offset += u64::from(line.len);
                let live = BlockRefRow::Live { owner: Some(position) };
                let reference = vec![Op::merge(key::block_ref(line.block, data), &live)];
                references.push(mover.commit_copy(Position::of_block(line.block), reference));
            }
            if references.is_empty() {
                copy.report_incomplete(mover, Table::BlockList)?;
                break;
            }
            // The list comes first, because the collection of intents finds references through it.
            mover.commit_copy(position, lines).await?;
            run_concurrently(CONCURRENT_WRITES, references).await?;
        }
        Ok(CopiedList { position, data, is_referenced: false })
    }

    /// Remembers the block lists of these copies, and writes them if their keys are frozen.
    async fn write_copies(
        &mut self,
        mover: &BucketMove<'_>,
        mut copies: Vec<RowCopy>,
        phase: CopyPhase,
    ) -> Result<(), PeerError> {
        let is_referenced = phase == CopyPhase::Write;
        for (old, list) in copies.iter().flat_map(|copy| &copy.lists) {
            self.lists.insert(*old, CopiedList { is_referenced, ..*list });
        }
        if phase == CopyPhase::Prepare || copies.is_empty() {
            return Ok(());
        }
        let BucketMove { cx, id, .. } = *mover;
        let before = deadline_guard(cx);
        // If another node has finished the slice, this one may have read the tombstones of its
        // cleanup.
        let row = index::read_row_at_shard(cx, (id, &mover.current_row()), self.shard).await?;
        let copied = row.reshard.map_or_default(|reshard| reshard.copied);
        copies.retain(|copy| !copied.covers(copy.target.key()));
        let writes = copies.into_iter().map(|copy| copy.write(mover, before.clone())).collect();
        run_concurrently(CONCURRENT_ROWS, writes).await.map(drop)
    }
}

/// A copy must not arrive after a client has deleted its key, and that tombstone is collected.
pub(super) fn deadline_guard(cx: &Cx) -> Guard {
    Guard::Before { deadline: cx.own_time().after(cx.view().config.tombstone_delay / 2) }
}

/// Separates the object rows that are ordinary writes of one of these versions from the others.
fn split_off_newest(
    objects: Vec<KeyedRow>,
    versions: &[KeyedRow],
) -> (Vec<KeyedRow>, Vec<KeyedRow>) {
    let kept = versions.iter().filter(|(_, row)| row.content != Content::Deleted);
    let kept: BTreeMap<_, _> = kept.map(|(row_key, row)| (row_key, row.version)).collect();
    objects.into_iter().partition(|(row_key, row)| {
        let is_kept = |(key, _)| kept.get(&key) == Some(&row.version);
        !row.is_restored() && row.to_version_row(row_key, false).is_some_and(is_kept)
    })
}

/// A page of a block list from a read quorum, or from all replicas before a copy may be incomplete.
async fn read_list_page(
    mover: &BucketMove<'_>,
    position: Position,
    (from, until): key::RowRange,
) -> Result<Rows, PeerError> {
    let cx = mover.cx;
    let view = mover.cx.view();
    let table = Table::BlockList;
    if !is_stuck(mover) {
        let pager = Pager::quorum(cx, position, table, (from, until));
        return Ok(pager.first_page().await?.rows);
    }
    let read = Read::Scan { table, from, until, limit: PAGE_ROWS };
    let mut all = BTreeMap::new();
    for node in view.ring.replicas(position).nodes {
        let Answer::Rows(rows) = quorum::read_holder(cx, *node, read.clone()).await? else {
            return Err(PeerError::Malformed);
        };
        all.extend(rows.into_iter().filter(|(_, value)| !value.is_damaged()));
    }
    Ok(all.into_iter().take(PAGE_ROWS).collect())
}

/// Whether a slice has been frozen for long, and all its replicas can be asked.
fn is_stuck(mover @ BucketMove { cx, reshard, .. }: &BucketMove<'_>) -> bool {
    let is_old = mover.has_passed(STALL_TIMEOUT, reshard.frozen_at);
    reshard.frozen > reshard.moved && is_old && is_cluster_stable(cx.view())
}

impl RowCopy {
    fn new(mover: &BucketMove<'_>, key: &[u8], id: VersionId) -> Self {
        let target = Target::in_shard(mover.id, mover.reshard.shard_of(key), key);
        Self { target, id, ops: Vec::new(), data_ids: Vec::new(), lists: CopiedLists::new() }
    }

    /// Makes the batch refer to the copy of a block list. Returns the copy's data ID.
    fn add_list(&mut self, old: VersionId, list: CopiedList) -> VersionId {
        self.ops.push(intent_op(list.position, list.data, IntentRow::Done));
        self.data_ids.push(list.data);
        self.lists.insert(old, list);
        list.data
    }

    /// Fails because a row of this table is missing, unless that has kept a slice frozen for long.
    /// Then the copy is as unreadable as the original, and clients can delete it.
    fn report_incomplete(&self, mover: &BucketMove<'_>, table: Table) -> Result<(), PeerError> {
        let bucket = self.target.bucket;
        let key = String::from_utf8_lossy(self.target.key());
        let what =
            format!("{key:?} (version or upload {}) in bucket {bucket} is incomplete", self.id);
        if is_stuck(mover) {
            note!("{what}, and moves as it is; delete it or upload it again");
            return Ok(());
        }
        let reason = if mover.reshard.frozen > mover.reshard.moved {
            format!("{what}; unless a replica has the rest, it moves as it is within an hour")
        } else {
            format!("{what}; if this repeats, delete it so that resharding can continue")
        };
        Err(PeerError::Store(StoreError::Damaged { table, reason }))
    }

    async fn write(self, mover: &BucketMove<'_>, before: Guard) -> Result<(), PeerError> {
        let BucketMove { cx, id: bucket, .. } = *mover;
        let position = self.target.position;
        let mut guards = vec![
            Guard::Unsealed { bucket },
            Guard::Uncopied { bucket, key: self.target.key().to_vec() },
            Guard::NotDeleted { table: Table::Bucket, key: bucket.0.to_vec() },
            before,
        ];
        guards.extend(self.data_ids.iter().map(|data| Guard::Wanted { position, data: *data }));
        if let Some(oldest) = self.lists.values().map(|list| list.data).min() {
            guards.extend(block_writer::not_dropped_guards(cx.view(), position, oldest));
        }
        let batch = Batch { guards: guards.clone(), ..Batch::new(cx.now().wall, self.ops) };
        match mover.write_copy(position, batch).await?.find_refusal(&guards)? {
            None => Ok(()),
            Some(Guard::Unsealed { .. }) => Err(super::lift_seal(mover, position).await),
            // The next run reads the bucket's row again.
            Some(_) => Err(PeerError::Busy),
        }
    }
}
