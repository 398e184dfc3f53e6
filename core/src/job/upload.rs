//! Cleans up after multipart uploads: everything of aborted ones and of deleted objects, and the unused parts of
//! completed ones.

use std::collections::BTreeSet;

use super::{
    PAGE, Page, commit, commit_local, data, proof,
    proof::Names,
    remove, rest, scan, scan_local,
    void::{self, Kind, Listed},
};
use crate::{
    domain::data::intent_row,
    effect::PeerError,
    id::{Position, VersionId},
    node::pace::Work,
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
const MANIFEST_PAGE: usize = 2;

/// Drops an upload that one replica holds, unless its object exists: queues the data of every part to be dropped, and
/// removes the parts and the manifest. One transaction removes a row and queues the data that it refers to.
///
/// The job may date from a time when several nodes held the upload, and this one knew of an abort and another of a
/// completion.
pub(super) async fn drop_sole_upload(
    cx: Cx,
    view: &View,
    position: Position,
    upload: VersionId,
) -> Result<(), PeerError> {
    let manifest = range(key::manifest(position, upload, 0));
    let completed = !scan(cx, view, position, Table::Manifest, manifest, 1).await?.rows.is_empty();
    let mut left = BTreeSet::from([upload]);
    if completed {
        let rows = (Table::Object, proof::all_of(position));
        proof::take_named(cx, view, view.node, rows, Names::Uploads, &mut left).await?;
    }
    if left.is_empty() {
        return Ok(());
    }
    let whose = Whose { cx, view, position, own: false };
    whose.drop_parts(upload, &BTreeSet::new()).await?;
    whose.drop_manifest(upload).await
}

/// Removes this node's rows of a dropped upload.
pub(super) async fn clear(cx: Cx, view: &View, listed: Listed) -> Result<(), PeerError> {
    let Listed { position, id } = listed;
    let whose = Whose { cx, view, position, own: true };
    whose.drop_parts(id, &BTreeSet::new()).await?;
    whose.drop_manifest(id).await
}

/// Queues the data of parts that the completed object does not contain to be dropped, and removes all part rows. If the
/// object has been deleted since, its manifest is removed too, now or soon, and all remaining parts are dropped.
/// Returns false if this has to be retried later.
pub(super) async fn tidy_upload(
    cx: Cx,
    view: &View,
    position: Position,
    upload: VersionId,
) -> Result<bool, PeerError> {
    if !view.ring.holds(view.node, position) {
        // Other nodes hold the position now. They know of the completion themselves, and rows that are left here are
        // offloaded. Until then, another layout may return the position to this node, with these rows.
        let (from, until) = range(key::part(position, upload, 0));
        let left = scan_local(cx, view, Table::Part, from, until, 1).await?;
        return Ok(left.rows.is_empty());
    }
    let mut named = named(cx, view, position, upload).await?;
    let listed = Listed { position, id: upload };
    let own = !quorum::is_sole_ever(view, position);
    if own {
        let fate = void::fate(cx, view, listed).await?;
        if fate == Some(IntentRow::Dropped) {
            // The object is already deleted, and so is the upload.
            return Ok(true);
        }
        let has_unused_parts = !named.is_empty() && has_others(cx, view, listed, &named).await?;
        if has_unused_parts {
            // From now on, no holder accepts another completion, which might name these parts.
            for holder in view.ring.holders(position) {
                let done = intent_row(position, upload, IntentRow::Done);
                cx.commit(holder, Batch::new(cx.now().wall, vec![done])).await?;
            }
        }
        if named.is_empty() || has_unused_parts {
            // The completion may have been applied on replicas that were not asked.
            named = named_anywhere(cx, view, listed).await?;
        }
        if named.is_empty() {
            return drop_unnamed(cx, view, listed).await.map(|()| true);
        }
        if fate != Some(IntentRow::Done) {
            // From now on, rows of parts are void, whichever replica sends them. Others may have got some from this one.
            let tidy =
                Op::Enqueue { due: cx.now().wall, job: QueueItem::TidyUpload { position, upload } };
            commit(cx, view, position, vec![intent_row(position, upload, IntentRow::Done), tidy])
                .await?;
        }
    }
    Whose { cx, view, position, own }.drop_parts(upload, &named).await.map(|()| true)
}

/// Cleans up an upload that is complete according to this node, but whose object no node knows. Either the object was
/// deleted and its tombstone collected, or its only copy is lost. The upload is treated like an aborted one: if an
/// object exists after all, it is kept.
async fn drop_unnamed(cx: Cx, view: &View, listed: Listed) -> Result<(), PeerError> {
    if void::abandon(cx, view, listed, Kind::Upload(None)).await? {
        log::debug!("upload {:?}: its object was deleted", listed.id);
        Ok(())
    } else {
        Err(PeerError::Syncing)
    }
}

/// Whether this node has a part that the completed object does not use.
async fn has_others(
    cx: Cx,
    view: &View,
    Listed { position, id }: Listed,
    named: &BTreeSet<VersionId>,
) -> Result<bool, PeerError> {
    let (mut from, until) = range(key::part(position, id, 0));
    loop {
        let page = scan_local(cx, view, Table::Part, from, until.clone(), PAGE).await?;
        for (_, value) in &page.rows {
            let row = table::decode::<PartRow>(Table::Part, value).map_err(PeerError::Store)?;
            if !named.contains(&row.data) {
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
async fn named(
    cx: Cx,
    view: &View,
    position: Position,
    upload: VersionId,
) -> Result<BTreeSet<VersionId>, PeerError> {
    // At most 10,000 ids of 16 bytes.
    let mut named = BTreeSet::new();
    let (mut from, until) = range(key::manifest(position, upload, 0));
    loop {
        let range = (from, until.clone());
        let page = scan(cx, view, position, Table::Manifest, range, MANIFEST_PAGE).await?;
        add_named(&mut named, &page)?;
        match page.next {
            Some(next) => from = next,
            None => return Ok(named),
        }
    }
}

/// Like [`named`], but according to any holder. All have to answer, because the missing one may be the only one that
/// knows.
async fn named_anywhere(
    cx: Cx,
    view: &View,
    Listed { position, id }: Listed,
) -> Result<BTreeSet<VersionId>, PeerError> {
    let mut named = BTreeSet::new();
    for node in view.ring.keepers(position) {
        let (mut from, until) = range(key::manifest(position, id, 0));
        loop {
            let (table, limit) = (Table::Manifest, MANIFEST_PAGE);
            let read = Read::Scan { table, from, until: until.clone(), limit };
            let page = Page::new(cx.read(node, read).await?.into_rows(), limit);
            add_named(&mut named, &page)?;
            match page.next {
                Some(next) => from = next,
                None => break,
            }
        }
    }
    Ok(named)
}

fn add_named(named: &mut BTreeSet<VersionId>, page: &Page) -> Result<(), PeerError> {
    for (_, value) in &page.rows {
        let row = table::decode::<ManifestRow>(Table::Manifest, value);
        named.extend(row.map_err(PeerError::Store)?.parts.iter().map(|part| part.part.data));
    }
    Ok(())
}

/// Drops the data of a part that was uploaded again, where several nodes hold it. Returns false while the upload is
/// open: until it is closed, a completion that has read the earlier part may still use it.
pub(super) async fn drop_part(
    cx: Cx,
    view: &View,
    position: Position,
    upload: VersionId,
    data: VersionId,
) -> Result<bool, PeerError> {
    let intent = Read::Get(vec![(Table::Intent, key::intent(position, upload))]);
    let value = quorum::read(cx, view, position, intent).await?.into_values().into_iter().flatten();
    let fate = value.map(|value| table::decode(Table::Intent, &value)).next().transpose();
    let fate: Option<IntentRow> = fate.map_err(PeerError::Store)?;
    match fate {
        Some(IntentRow::Dropped) => {}
        Some(IntentRow::Done) => {
            if is_named(cx, view, Listed { position, id: upload }, data).await? {
                return Ok(true);
            }
        }
        None | Some(IntentRow::Writing { .. } | IntentRow::Abandoned) => {
            // An open upload has at least the part that replaced this one. Without it, the upload has ended, and its
            // intent has been collected.
            let parts = range(key::part(position, upload, 0));
            let open = !scan(cx, view, position, Table::Part, parts, 1).await?.rows.is_empty();
            // In this order: the last part is removed only after the manifest was read, so a manifest is visible by
            // then.
            if open {
                return Ok(false);
            }
            if is_named(cx, view, Listed { position, id: upload }, data).await? {
                return Ok(true);
            }
        }
    }
    void::give_up(cx, view, Listed { position, id: data }).await?;
    Ok(true)
}

/// Drops the data of a part that was uploaded again, where one node holds it. The upload may have been completed with
/// that part while several nodes held it.
pub(super) async fn drop_sole_part(
    cx: Cx,
    view: &View,
    position: Position,
    upload: VersionId,
    data: VersionId,
) -> Result<(), PeerError> {
    if named(cx, view, position, upload).await?.contains(&data) {
        return Ok(());
    }
    data::drop_data(cx, view, position, data).await
}

/// Whether the completed object contains this data, according to any holder.
async fn is_named(cx: Cx, view: &View, upload: Listed, data: VersionId) -> Result<bool, PeerError> {
    Ok(named(cx, view, upload.position, upload.id).await?.contains(&data)
        || named_anywhere(cx, view, upload).await?.contains(&data))
}

/// Removes the rows of an upload, on a write quorum or only on this node.
struct Whose<'a> {
    cx: Cx,
    view: &'a View,
    position: Position,
    own: bool,
}

impl Whose<'_> {
    async fn scan(&self, table: Table, range: KeyRange, limit: usize) -> Result<Page, PeerError> {
        if self.own {
            scan_local(self.cx, self.view, table, range.0, range.1, limit).await
        } else {
            scan(self.cx, self.view, self.position, table, range, limit).await
        }
    }

    async fn commit(&self, ops: Vec<Op>) -> Result<(), PeerError> {
        if ops.is_empty() {
            Ok(())
        } else if self.own {
            commit_local(self.cx, self.view, ops).await
        } else {
            commit(self.cx, self.view, self.position, ops).await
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
            let range = range(key::part(self.position, upload, 0));
            let page = self.scan(Table::Part, range, PAGE).await?;
            let mut ops = Vec::with_capacity(2 * page.rows.len());
            for (row_key, value) in page.rows {
                let row = table::decode::<PartRow>(Table::Part, &value);
                let data = row.map_err(PeerError::Store)?.data;
                if !spared.contains(&data) {
                    ops.push(drop_data(self.cx, self.position, data));
                }
                ops.push(remove(Table::Part, row_key));
            }
            self.commit(ops).await?;
            if page.next.is_none() {
                return Ok(());
            }
            rest(self.cx, Work::Owed, began, 1).await;
        }
    }

    /// Removes the manifest of an upload, and queues the data of all its parts to be dropped.
    async fn drop_manifest(&self, upload: VersionId) -> Result<(), PeerError> {
        loop {
            let began = self.cx.now().mono;
            let range = range(key::manifest(self.position, upload, 0));
            let page = self.scan(Table::Manifest, range, MANIFEST_PAGE).await?;
            let mut ops = Vec::new();
            for (row_key, value) in page.rows {
                let row = table::decode::<ManifestRow>(Table::Manifest, &value);
                let parts = row.map_err(PeerError::Store)?.parts.into_iter();
                ops.extend(parts.map(|part| drop_data(self.cx, self.position, part.part.data)));
                ops.push(remove(Table::Manifest, row_key));
            }
            self.commit(ops).await?;
            if page.next.is_none() {
                return Ok(());
            }
            rest(self.cx, Work::Owed, began, 1).await;
        }
    }
}

/// The first key, and the first key after the range.
type KeyRange = (Vec<u8>, Option<Vec<u8>>);

/// All rows of an upload, from the key of its first: position, upload, and a number of two bytes.
fn range(mut first: Vec<u8>) -> (Vec<u8>, Option<Vec<u8>>) {
    first.truncate(first.len() - size_of::<u16>());
    let until = key::after_prefix(&first);
    (first, until)
}

fn drop_data(cx: Cx, position: Position, data: VersionId) -> Op {
    Op::Enqueue { due: cx.now().wall, job: QueueItem::DropData { position, data, unless: None } }
}
