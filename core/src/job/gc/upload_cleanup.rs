//! Cleans up after multipart uploads: everything of aborted ones and of deleted objects, and the unused parts of
//! completed ones.

use std::collections::BTreeSet;

use super::{
    drop_replicated::{self, DataKind, DataRef},
    drop_single,
    reference_check::{self, IdKind},
};
use crate::{
    domain::data::intent_op,
    effect::PeerError,
    id::{Position, VersionId},
    job::{
        PAGE_ROWS, RowPage, commit_local, commit_quorum, remove_op, scan_local, scan_quorum,
        yield_to_requests,
    },
    node::pace::WorkKind,
    quorum,
    store::{Batch, Op, Read, Table},
    table::{
        self, key,
        queue::QueueItem,
        upload::{IntentRow, ManifestRow, PartRow},
    },
    task::Cx,
    view::View,
};

/// Manifest pages per read, of 500 parts and about 40 KiB each.
const MANIFESTS_PER_READ: usize = 2;

/// Drops an upload that one replica holds, unless its object exists: queues the data of every part to be dropped, and
/// removes the parts and the manifest. One transaction removes a row and queues the data that it refers to.
///
/// The job may date from a time when several nodes held the upload, and this one knew of an abort and another of a
/// completion.
pub(crate) async fn drop_sole_upload(
    cx: Cx,
    view: &View,
    position: Position,
    upload: VersionId,
) -> Result<(), PeerError> {
    let manifest = upload_range(key::manifest(position, upload, 0));
    let completed =
        !scan_quorum(cx, view, position, Table::Manifest, manifest, 1).await?.rows.is_empty();
    let mut left = BTreeSet::from([upload]);
    if completed {
        let rows = (Table::Object, reference_check::position_range(position));
        reference_check::remove_referenced(cx, view, view.node, rows, IdKind::Uploads, &mut left)
            .await?;
    }
    if left.is_empty() {
        return Ok(());
    }
    let cleaner = UploadCleaner { cx, view, position, is_local: false };
    cleaner.drop_parts(upload, &BTreeSet::new()).await?;
    cleaner.drop_manifest(upload).await
}

/// Removes this node's rows of a dropped upload.
pub(crate) async fn remove_local_rows(
    cx: Cx,
    view: &View,
    listed: DataRef,
) -> Result<(), PeerError> {
    let DataRef { position, id } = listed;
    let cleaner = UploadCleaner { cx, view, position, is_local: true };
    cleaner.drop_parts(id, &BTreeSet::new()).await?;
    cleaner.drop_manifest(id).await
}

/// Queues the data of parts that the completed object does not contain to be dropped, and removes all part rows. If the
/// object has been deleted since, its manifest is removed too, now or soon, and all remaining parts are dropped.
/// Returns false if this has to be retried later.
pub(crate) async fn drop_unused_parts(
    cx: Cx,
    view: &View,
    position: Position,
    upload: VersionId,
) -> Result<bool, PeerError> {
    if !view.ring.holds(view.node, position) {
        // Other nodes hold the position now. They know of the completion themselves, and rows that are left here are
        // offloaded. Until then, another layout may return the position to this node, with these rows.
        let (from, until) = upload_range(key::part(position, upload, 0));
        let left = scan_local(cx, view, Table::Part, from, until, 1).await?;
        return Ok(left.rows.is_empty());
    }
    let mut used = read_used_parts(cx, view, position, upload).await?;
    let listed = DataRef { position, id: upload };
    let is_local = !quorum::has_single_source(view, position);
    if is_local {
        let intent_state = drop_replicated::read_local_intent(cx, view, listed).await?;
        if intent_state == Some(IntentRow::Dropped) {
            // The object is already deleted, and so is the upload.
            return Ok(true);
        }
        let has_unused_parts = !used.is_empty() && has_unused_part(cx, view, listed, &used).await?;
        if has_unused_parts {
            // From now on, no holder accepts another completion, which might name these parts.
            for holder in view.ring.holders(position) {
                let done = intent_op(position, upload, IntentRow::Done);
                cx.commit(holder, Batch::new(cx.now().wall, vec![done])).await?;
            }
        }
        if used.is_empty() || has_unused_parts {
            // The completion may have been applied on replicas that were not asked.
            used = read_used_parts_everywhere(cx, view, listed).await?;
        }
        if used.is_empty() {
            return drop_orphaned_upload(cx, view, listed).await.map(|()| true);
        }
        if intent_state != Some(IntentRow::Done) {
            // From now on, rows of parts are void, whichever replica sends them. Others may have got some from this one.
            let tidy =
                Op::Enqueue { due: cx.now().wall, job: QueueItem::TidyUpload { position, upload } };
            commit_quorum(
                cx,
                view,
                position,
                vec![intent_op(position, upload, IntentRow::Done), tidy],
            )
            .await?;
        }
    }
    UploadCleaner { cx, view, position, is_local }.drop_parts(upload, &used).await.map(|()| true)
}

/// Cleans up an upload that is complete according to this node, but whose object no node knows. Either the object was
/// deleted and its tombstone collected, or its only copy is lost. The upload is treated like an aborted one: if an
/// object exists after all, it is kept.
async fn drop_orphaned_upload(cx: Cx, view: &View, listed: DataRef) -> Result<(), PeerError> {
    if drop_replicated::drop_if_unused(cx, view, listed, DataKind::Upload(None)).await? {
        log::debug!("upload {:?}: its object was deleted", listed.id);
        Ok(())
    } else {
        Err(PeerError::Syncing)
    }
}

/// Whether this node has a part that the completed object does not use.
async fn has_unused_part(
    cx: Cx,
    view: &View,
    DataRef { position, id }: DataRef,
    used: &BTreeSet<VersionId>,
) -> Result<bool, PeerError> {
    let (mut from, until) = upload_range(key::part(position, id, 0));
    loop {
        let page = scan_local(cx, view, Table::Part, from, until.clone(), PAGE_ROWS).await?;
        for (_, value) in &page.rows {
            let row = table::decode::<PartRow>(Table::Part, value).map_err(PeerError::Store)?;
            if !used.contains(&row.data) {
                return Ok(true);
            }
        }
        match page.next {
            Some(next) => from = next,
            None => return Ok(false),
        }
    }
}

/// The data of the completed object; empty if there is no such object.
async fn read_used_parts(
    cx: Cx,
    view: &View,
    position: Position,
    upload: VersionId,
) -> Result<BTreeSet<VersionId>, PeerError> {
    // At most 10,000 ids of 16 bytes.
    let mut used = BTreeSet::new();
    let (mut from, until) = upload_range(key::manifest(position, upload, 0));
    loop {
        let range = (from, until.clone());
        let page =
            scan_quorum(cx, view, position, Table::Manifest, range, MANIFESTS_PER_READ).await?;
        add_used_parts(&mut used, &page)?;
        match page.next {
            Some(next) => from = next,
            None => return Ok(used),
        }
    }
}

/// Like [`read_used_parts`], but according to any holder. All have to answer, because the missing one may be the only one that
/// knows.
async fn read_used_parts_everywhere(
    cx: Cx,
    view: &View,
    DataRef { position, id }: DataRef,
) -> Result<BTreeSet<VersionId>, PeerError> {
    let mut used = BTreeSet::new();
    for node in view.ring.possible_holders(position) {
        let (mut from, until) = upload_range(key::manifest(position, id, 0));
        loop {
            let (table, limit) = (Table::Manifest, MANIFESTS_PER_READ);
            let read = Read::Scan { table, from, until: until.clone(), limit };
            let page = RowPage::new(cx.read(node, read).await?.into_rows(), limit);
            add_used_parts(&mut used, &page)?;
            match page.next {
                Some(next) => from = next,
                None => break,
            }
        }
    }
    Ok(used)
}

fn add_used_parts(used: &mut BTreeSet<VersionId>, page: &RowPage) -> Result<(), PeerError> {
    for (_, value) in &page.rows {
        let row = table::decode::<ManifestRow>(Table::Manifest, value);
        used.extend(row.map_err(PeerError::Store)?.parts.iter().map(|part| part.part.data));
    }
    Ok(())
}

/// Drops the data of a part that was uploaded again, where several nodes hold it. Returns false while the upload is
/// open: until it is closed, a completion that has read the earlier part may still use it.
pub(crate) async fn drop_part(
    cx: Cx,
    view: &View,
    position: Position,
    upload: VersionId,
    data: VersionId,
) -> Result<bool, PeerError> {
    let intent = Read::Get(vec![(Table::Intent, key::intent(position, upload))]);
    let value = quorum::read(cx, view, position, intent).await?.into_values().into_iter().flatten();
    let intent_state = value.map(|value| table::decode(Table::Intent, &value)).next().transpose();
    let intent_state: Option<IntentRow> = intent_state.map_err(PeerError::Store)?;
    match intent_state {
        Some(IntentRow::Dropped) => {}
        Some(IntentRow::Done) => {
            if is_part_used(cx, view, DataRef { position, id: upload }, data).await? {
                return Ok(true);
            }
        }
        None | Some(IntentRow::Writing { .. } | IntentRow::Abandoned) => {
            // An open upload has at least the part that replaced this one. Without it, the upload has ended, and its
            // intent has been collected.
            let parts = upload_range(key::part(position, upload, 0));
            let open =
                !scan_quorum(cx, view, position, Table::Part, parts, 1).await?.rows.is_empty();
            // In this order: the last part is removed only after the manifest was read, so a manifest is visible by
            // then.
            if open {
                return Ok(false);
            }
            if is_part_used(cx, view, DataRef { position, id: upload }, data).await? {
                return Ok(true);
            }
        }
    }
    drop_replicated::mark_dropped(cx, view, DataRef { position, id: data }).await?;
    Ok(true)
}

/// Drops the data of a part that was uploaded again, where one node holds it. The upload may have been completed with
/// that part while several nodes held it.
pub(crate) async fn drop_sole_part(
    cx: Cx,
    view: &View,
    position: Position,
    upload: VersionId,
    data: VersionId,
) -> Result<(), PeerError> {
    if read_used_parts(cx, view, position, upload).await?.contains(&data) {
        return Ok(());
    }
    drop_single::drop_data(cx, view, position, data).await
}

/// Whether the completed object contains this data, according to any holder.
async fn is_part_used(
    cx: Cx,
    view: &View,
    upload: DataRef,
    data: VersionId,
) -> Result<bool, PeerError> {
    Ok(read_used_parts(cx, view, upload.position, upload.id).await?.contains(&data)
        || read_used_parts_everywhere(cx, view, upload).await?.contains(&data))
}

/// Removes the rows of an upload, on a write quorum or only on this node.
struct UploadCleaner<'a> {
    cx: Cx,
    view: &'a View,
    position: Position,
    is_local: bool,
}

impl UploadCleaner<'_> {
    async fn scan(
        &self,
        table: Table,
        range: UploadRange,
        limit: usize,
    ) -> Result<RowPage, PeerError> {
        if self.is_local {
            scan_local(self.cx, self.view, table, range.0, range.1, limit).await
        } else {
            scan_quorum(self.cx, self.view, self.position, table, range, limit).await
        }
    }

    async fn commit(&self, ops: Vec<Op>) -> Result<(), PeerError> {
        if ops.is_empty() {
            Ok(())
        } else if self.is_local {
            commit_local(self.cx, self.view, ops).await
        } else {
            commit_quorum(self.cx, self.view, self.position, ops).await
        }
    }

    /// Removes the part rows of an upload, and queues the data of those not in `spared` to be dropped.
    async fn drop_parts(
        &self,
        upload: VersionId,
        spared: &BTreeSet<VersionId>,
    ) -> Result<(), PeerError> {
        loop {
            let began = self.cx.now().mono;
            let range = upload_range(key::part(self.position, upload, 0));
            let page = self.scan(Table::Part, range, PAGE_ROWS).await?;
            let mut ops = Vec::with_capacity(2 * page.rows.len());
            for (row_key, value) in page.rows {
                let row = table::decode::<PartRow>(Table::Part, &value);
                let data = row.map_err(PeerError::Store)?.data;
                if !spared.contains(&data) {
                    ops.push(drop_data_op(self.cx, self.position, data));
                }
                ops.push(remove_op(Table::Part, row_key));
            }
            self.commit(ops).await?;
            if page.next.is_none() {
                return Ok(());
            }
            yield_to_requests(self.cx, WorkKind::Backlog, began, 1).await;
        }
    }

    /// Removes the manifest of an upload, and queues the data of all its parts to be dropped.
    async fn drop_manifest(&self, upload: VersionId) -> Result<(), PeerError> {
        loop {
            let began = self.cx.now().mono;
            let range = upload_range(key::manifest(self.position, upload, 0));
            let page = self.scan(Table::Manifest, range, MANIFESTS_PER_READ).await?;
            let mut ops = Vec::new();
            for (row_key, value) in page.rows {
                let row = table::decode::<ManifestRow>(Table::Manifest, &value);
                let parts = row.map_err(PeerError::Store)?.parts.into_iter();
                ops.extend(parts.map(|part| drop_data_op(self.cx, self.position, part.part.data)));
                ops.push(remove_op(Table::Manifest, row_key));
            }
            self.commit(ops).await?;
            if page.next.is_none() {
                return Ok(());
            }
            yield_to_requests(self.cx, WorkKind::Backlog, began, 1).await;
        }
    }
}

/// The first key, and the first key after the range.
type UploadRange = (Vec<u8>, Option<Vec<u8>>);

/// All rows of an upload, from the key of its first: position, upload, and a number of two bytes.
fn upload_range(mut first: Vec<u8>) -> (Vec<u8>, Option<Vec<u8>>) {
    first.truncate(first.len() - size_of::<u16>());
    let until = key::after_prefix(&first);
    (first, until)
}

fn drop_data_op(cx: Cx, position: Position, data: VersionId) -> Op {
    Op::Enqueue { due: cx.now().wall, job: QueueItem::DropData { position, data, unless: None } }
}
