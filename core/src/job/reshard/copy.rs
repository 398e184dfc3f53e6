//! Copies the uploads, versions and objects of an old shard to the new ones.
//!
//! Rows keep their IDs, places and locks. Only their block lists get new IDs, with references of their own. Each upload
//! and each object is one batch, because jobs drop parts and manifests that they find alone.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{
    Keys, Move, STALLED, each, is_complete, s3_key,
    source::{KeyedRow, Source},
};
use crate::{
    domain::{
        bucket::seal::{self, LiftError},
        data::{Target, intent_row},
        index::{self, Listed},
        upload::Upload,
        version::merges,
    },
    effect::PeerError,
    id::{Position, VersionId},
    job::{PAGE, commit, damaged, proof::ask, scan},
    quorum,
    s3::block_writer,
    store::{Answer, Batch, Guard, Op, Outcome, Read, Rows, StoreError, Table, is_damaged},
    table::{
        self,
        block::{BlockListRow, BlockRefRow},
        key,
        object::{Content, Parts},
        queue::QueueItem,
        upload::{IntentRow, ManifestRow, PartRow, RowRef, UploadRow},
    },
    time::Stamp,
};

/// Rows of a shard that are copied at a time. One with 10,000 parts needs 3 MiB.
const ROWS: usize = 8;

/// Parts of an object, and references of a block list, that are written at a time.
const WINDOW: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pass {
    /// Copies the block lists, and checks that everything else can be read.
    Prepare,
    /// Writes the rows, once the keys are frozen.
    Write,
}

/// A block list in a new shard.
#[derive(Clone, Copy)]
struct List {
    position: Position,
    data: VersionId,
    /// Whether a batch that names it may have been sent.
    is_named: bool,
}

/// The copies of block lists, by the IDs of their originals.
type Lists = BTreeMap<VersionId, List>;

/// The copy of one old shard, during one slice.
pub(super) struct Copier {
    shard: u16,
    lists: Lists,
}

/// The batch that writes the copy of a row.
struct Copy {
    target: Target,
    /// The ID of the version or the upload, for messages.
    id: VersionId,
    ops: Vec<Op>,
    /// The IDs of its data and its upload.
    names: Vec<VersionId>,
    lists: Lists,
}

impl Copier {
    pub fn new(shard: u16) -> Self {
        Self { shard, lists: Lists::new() }
    }

    pub async fn copy(
        &mut self,
        mover: &Move<'_>,
        keys: Keys<'_>,
        pass: Pass,
    ) -> Result<(), PeerError> {
        // Uploads first: an upload that is complete by then has its object.
        self.uploads(mover, keys, pass).await?;
        self.objects(mover, keys, pass).await
    }

    pub async fn discard(self, mover: &Move<'_>) {
        for List { position, data, is_named } in self.lists.into_values() {
            if !is_named {
                let dropped = vec![intent_row(position, data, IntentRow::Dropped)];
                if let Err(error) = commit(mover.cx, mover.view, position, dropped).await {
                    return log::info!("unused copies are left to the intents job: {error}");
                }
            }
        }
    }

    async fn uploads(
        &mut self,
        mover: &Move<'_>,
        keys: Keys<'_>,
        pass: Pass,
    ) -> Result<(), PeerError> {
        let position = Position::of_shard(mover.id, self.shard);
        let (from, until) = mover.rows(self.shard, Listed::Uploads, keys);
        let mut from = Some(from);
        while let Some(first) = from {
            let range = (first, Some(until.clone()));
            let page = scan(mover.cx, mover.view, position, Table::Upload, range, ROWS).await?;
            from = page.next;
            let copies = page.rows.iter().map(|(row_key, _)| self.upload(mover, row_key)).collect();
            let copies = each(ROWS, copies).await?.into_iter().flatten().collect();
            self.write(mover, copies, pass).await?;
        }
        Ok(())
    }

    /// `None` if the upload is closed.
    async fn upload(&self, mover: &Move<'_>, row_key: &[u8]) -> Result<Option<Copy>, PeerError> {
        let Move { cx, view, .. } = *mover;
        let malformed = || damaged(Table::Upload, row_key);
        let (object, id) = key::object_beside(row_key).ok_or_else(malformed)?;
        let old = Upload { target: Target::of_row(object).ok_or_else(malformed)?, id };
        // Unlike the scan, this read brings a completion to a write quorum, with its object.
        let row = old.row(cx, view).await?;
        if !row.is_open() {
            return Ok(None);
        }
        let mut copy = Copy::new(mover, old.target.key(), id);
        let new = Upload { target: copy.target.clone(), id };
        let mut parts = Vec::new();
        old.each_part(cx, view, |number, part| parts.push((number, part.clone()))).await?;
        let named = parts.iter_mut().map(|(number, part)| (new.part(*number), part)).collect();
        self.parts(mover, &mut copy, named).await?;
        copy.ops.push(new.merge(&row));
        copy.ops.extend(parts.iter().map(|(number, part)| Op::merge(new.part(*number).key, part)));
        copy.names.push(id);
        Ok(Some(copy))
    }

    /// Versions come before the object rows, whose hooks and jobs rely on them.
    async fn objects(
        &mut self,
        mover: &Move<'_>,
        keys: Keys<'_>,
        pass: Pass,
    ) -> Result<(), PeerError> {
        let position = Position::of_shard(mover.id, self.shard);
        let replicas = mover.view.ring.replicas(position);
        let need = if is_stuck(mover) { replicas.nodes.len() } else { replicas.read_quorum() };
        let range = mover.rows(self.shard, Listed::Objects, keys);
        let source = Source::open(mover, position, range, need.max(1), pass == Pass::Write).await?;
        let (mut from, until) = mover.rows(self.shard, Listed::Versions, keys);
        // The keys with a deleted version, which their object row may still have.
        let mut unsettled = BTreeSet::new();
        while from < until {
            let page = source.versions((from, until.clone()), mover.config.page).await?;
            from = page.range.1.clone();
            let [versions, mut objects] = source.merged(&page).map_err(PeerError::Store)?;
            objects.retain(|_| from == until);
            let deleted = versions.iter().filter(|(_, row)| row.content == Content::Deleted);
            unsettled.extend(deleted.filter_map(|(row_key, _)| key::current(row_key)));
            let inline = versions.iter().chain(&objects).map(|(_, row)| row);
            let inline = inline.filter(|row| matches!(row.content, Content::Inline(_)));
            let payloads = source.payloads(&page, &inline.map(|row| row.version).collect()).await?;
            for rows in versions.chunks(ROWS).chain(objects.chunks(ROWS)) {
                let copy = |row| self.object(mover, &source, row, &payloads, &unsettled);
                let copies = each(ROWS, rows.iter().map(copy).collect()).await?;
                self.write(mover, copies, pass).await?;
            }
        }
        Ok(())
    }

    async fn object(
        &self,
        mover: &Move<'_>,
        source: &Source<'_>,
        (row_key, row): &KeyedRow,
        payloads: &BTreeMap<VersionId, Bytes>,
        unsettled: &BTreeSet<Vec<u8>>,
    ) -> Result<Copy, PeerError> {
        let mut copy = Copy::new(mover, &s3_key(Table::Object, row_key)?, row.version);
        let (mut row, mut inline) = (row.clone(), None);
        match &mut row.content {
            Content::Deleted | Content::Marker => {}
            Content::Inline(_) => {
                if !payloads.contains_key(&row.version) {
                    copy.incomplete(mover, Table::Inline)?;
                }
                inline = Some(payloads.get(&row.version).cloned().unwrap_or_default());
            }
            Content::Blocks(meta, data) => {
                let named_by = copy.target.row_ref();
                let list = self.list(mover, &copy, (data.data, meta.size), named_by).await?;
                data.data = copy.name(data.data, list);
            }
            Content::Parts(meta, parts) => {
                self.manifest(mover, source, &mut copy, parts, &meta.etag).await?;
            }
        }
        let new_key = copy.target.row_key.clone();
        if key::is_version(row_key) {
            let id = &row_key[row_key.len() - size_of::<VersionId>()..];
            let key = [&key::versions(&new_key), id].concat();
            let value = table::encode(&row);
            copy.ops.push(Op::Merge { table: Table::Object, key, value, inline });
            return Ok(copy);
        }
        copy.ops.extend(merges(&new_key, &row, inline));
        if unsettled.contains(row_key) {
            let job = QueueItem::Promote { key: new_key };
            copy.ops.push(Op::Enqueue { due: mover.cx.now().wall, job });
        }
        Ok(copy)
    }

    /// Adds the manifest of an object. If its upload still has a row, clients may repeat the completion, so the copy has
    /// one too.
    async fn manifest(
        &self,
        mover: &Move<'_>,
        source: &Source<'_>,
        copy: &mut Copy,
        parts: &Parts,
        etag: &str,
    ) -> Result<(), PeerError> {
        let old = Target::at(mover.id, self.shard, copy.target.key());
        let new = Upload { target: copy.target.clone(), id: parts.upload };
        let numbers = || (0..).take(parts.pages.len());
        let page = |page| (Table::Manifest, parts.page_key(old.position, page));
        let upload = (Table::Upload, key::upload_beside(&old.row_key, parts.upload));
        let mut values = source.get(numbers().map(page).chain([upload]).collect()).await?;
        if values.pop().flatten().is_some() {
            copy.ops.push(new.merge(&UploadRow::Closed { etag: Some(etag.to_owned()) }));
        }
        let mut pages: Vec<(u16, ManifestRow)> = Vec::new();
        for (number, value) in numbers().zip(values) {
            match value.map(|value| table::decode(Table::Manifest, &value)) {
                Some(page) => pages.push((number, page.map_err(PeerError::Store)?)),
                None => copy.incomplete(mover, Table::Manifest)?,
            }
        }
        let all = pages.iter_mut().flat_map(|(_, page)| &mut page.parts);
        let named = all.map(|part| (new.part(part.number), &mut part.part)).collect();
        self.parts(mover, copy, named).await?;
        let position = new.target.position;
        for (number, page) in &pages {
            copy.ops.push(Op::merge(parts.page_key(position, *number), page));
        }
        copy.ops.push(intent_row(position, parts.upload, IntentRow::Done));
        copy.names.push(parts.upload);
        Ok(())
    }

    /// Gives parts the copies of their block lists.
    async fn parts(
        &self,
        mover: &Move<'_>,
        copy: &mut Copy,
        parts: Vec<(RowRef, &mut PartRow)>,
    ) -> Result<(), PeerError> {
        let mut lists = Vec::new();
        for (named_by, part) in &parts {
            lists.push(self.list(mover, copy, (part.data, part.size), named_by.clone()));
        }
        let lists = each(WINDOW, lists).await?;
        for ((_, part), list) in parts.into_iter().zip(lists) {
            // Otherwise, the time of the new ID would count.
            part.finished = Some(part.finished());
            part.data = copy.name(part.data, list);
        }
        Ok(())
    }

    /// Copies the block list with this ID and size, unless that is done. The files need no check: as long as the old row
    /// is current, its references keep them.
    async fn list(
        &self,
        mover: &Move<'_>,
        copy: &Copy,
        (old, size): (VersionId, u64),
        named_by: RowRef,
    ) -> Result<List, PeerError> {
        if let Some(list) = self.lists.get(&old) {
            return Ok(*list);
        }
        let Move { cx, view, .. } = *mover;
        let position = copy.target.position;
        let (at, data) = (Position::of_shard(mover.id, self.shard), cx.version_past(Stamp(0)));
        let intent = intent_row(position, data, block_writer::writing(view, named_by));
        let until = key::after_prefix(&key::intent(at, old));
        let mut offset = 0;
        while offset < size {
            let range = (key::block_list(at, old, offset), until.clone());
            let page = list_page(mover, at, range).await?;
            let (mut lines, mut references) = (vec![intent.clone()], Vec::new());
            for (row_key, value) in page {
                if key::block_list_offset(&row_key) != Some(offset) {
                    break;
                }
                let line: BlockListRow =
                    table::decode(Table::BlockList, &value).map_err(PeerError::Store)?;
                lines.push(Op::merge(key::block_list(position, data, offset), &line));
                offset += u64::from(line.len);
                let live = BlockRefRow::Live { owner: Some(position) };
                let reference = vec![Op::merge(key::block_ref(line.block, data), &live)];
                references.push(commit(cx, view, Position::of_block(line.block), reference));
            }
            if references.is_empty() {
                copy.incomplete(mover, Table::BlockList)?;
                break;
            }
            // The list comes first, because the collection of intents finds references through it.
            commit(cx, view, position, lines).await?;
            each(WINDOW, references).await?;
        }
        Ok(List { position, data, is_named: false })
    }

    /// Remembers the block lists of these copies, and writes them if their keys are frozen.
    async fn write(
        &mut self,
        mover: &Move<'_>,
        mut copies: Vec<Copy>,
        pass: Pass,
    ) -> Result<(), PeerError> {
        let is_named = pass == Pass::Write;
        for (old, list) in copies.iter().flat_map(|copy| &copy.lists) {
            self.lists.insert(*old, List { is_named, ..*list });
        }
        if pass == Pass::Prepare || copies.is_empty() {
            return Ok(());
        }
        let Move { cx, view, id, .. } = *mover;
        // A batch must not arrive after a client has deleted its key, and that tombstone is collected.
        let deadline = cx.now().wall.after(view.config.tombstone_delay / 2);
        // If another node has finished the slice, this one may have read the tombstones of its cleanup.
        let row = index::known_at(cx, view, (id, &mover.current()), self.shard).await?;
        let copied = row.reshard.map(|reshard| reshard.copied).unwrap_or_default();
        copies.retain(|copy| !copied.covers(copy.target.key()));
        let before = Guard::Before { deadline };
        let writes = copies.into_iter().map(|copy| copy.write(mover, before.clone())).collect();
        each(ROWS, writes).await.map(drop)
    }
}

/// A page of a block list from a read quorum, or from all replicas before a copy may be incomplete.
async fn list_page(
    mover: &Move<'_>,
    position: Position,
    (from, until): (Vec<u8>, Option<Vec<u8>>),
) -> Result<Rows, PeerError> {
    let (cx, view, table) = (mover.cx, mover.view, Table::BlockList);
    if !is_stuck(mover) {
        return Ok(scan(cx, view, position, table, (from, until), PAGE).await?.rows);
    }
    let (read, mut all) = (Read::Scan { table, from, until, limit: PAGE }, BTreeMap::new());
    for node in view.ring.replicas(position).nodes {
        let Answer::Rows(rows) = ask(cx, view, *node, read.clone()).await? else {
            return Err(PeerError::Malformed);
        };
        all.extend(rows.into_iter().filter(|(_, value)| !is_damaged(table, value)));
    }
    Ok(all.into_iter().take(PAGE).collect())
}

/// Whether a slice has been frozen for long, and all its replicas can be asked.
fn is_stuck(Move { cx, view, reshard, .. }: &Move<'_>) -> bool {
    let is_old = reshard.frozen_at.after(STALLED) < cx.now().wall;
    reshard.frozen > reshard.moved && is_old && is_complete(view)
}

impl Copy {
    fn new(mover: &Move<'_>, key: &[u8], id: VersionId) -> Self {
        let target = Target::at(mover.id, mover.reshard.shard_of(key), key);
        Self { target, id, ops: Vec::new(), names: Vec::new(), lists: Lists::new() }
    }

    /// Makes the batch refer to the copy of a block list. Returns the copy's data ID.
    fn name(&mut self, old: VersionId, list: List) -> VersionId {
        self.ops.push(intent_row(list.position, list.data, IntentRow::Done));
        self.names.push(list.data);
        self.lists.insert(old, list);
        list.data
    }

    /// Fails because a row of this table is missing, unless that has kept a slice frozen for long. Then the copy is as
    /// unreadable as the original, and clients can delete it.
    fn incomplete(&self, mover: &Move<'_>, table: Table) -> Result<(), PeerError> {
        let (bucket, key) = (self.target.bucket, String::from_utf8_lossy(self.target.key()));
        let what =
            format!("{key:?} (version or upload {}) in bucket {bucket} is incomplete", self.id);
        if is_stuck(mover) {
            log::error!("{what}, and moves as it is; delete it or upload it again");
            return Ok(());
        }
        let reason = if mover.reshard.frozen > mover.reshard.moved {
            format!("{what}; unless a replica has the rest, it moves as it is within an hour")
        } else {
            format!("{what}; if this repeats, delete it so that resharding can continue")
        };
        Err(PeerError::Store(StoreError::Damaged { table, reason }))
    }

    async fn write(self, mover: &Move<'_>, before: Guard) -> Result<(), PeerError> {
        let Move { cx, view, id: bucket, .. } = *mover;
        let position = self.target.position;
        let mut guards = vec![
            Guard::Unsealed { bucket },
            Guard::Uncopied { bucket, key: self.target.key().to_vec() },
            Guard::NotDeleted { table: Table::Bucket, key: bucket.0.to_vec() },
            before,
        ];
        guards.extend(self.names.iter().map(|data| Guard::Wanted { position, data: *data }));
        if let Some(oldest) = self.lists.values().map(|list| list.data).min() {
            guards.extend(block_writer::in_time(view, position, oldest));
        }
        let batch = Batch { guards, ..Batch::new(cx.now().wall, self.ops) };
        match quorum::write(cx, view, position, batch).await? {
            Outcome::Applied(_) => Ok(()),
            Outcome::Refused { guard: 0 } => {
                match seal::lift(cx, view, bucket, &[position]).await {
                    Ok(()) | Err(LiftError::Deleted { .. }) => Err(PeerError::Busy),
                    Err(LiftError::Peer(error)) => Err(error),
                }
            }
            // The next run reads the bucket's row again.
            Outcome::Refused { .. } => Err(PeerError::Busy),
        }
    }
}
