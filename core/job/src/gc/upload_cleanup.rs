//! Cleans up after multipart uploads: everything of aborted ones and of deleted objects, and the
//! unused parts of completed ones.

use std::collections::BTreeSet;

use mews_base::id::{NodeId, VersionId};
use mews_cluster::{effect::PeerError, node::pace::WorkKind, quorum};
use mews_domain::{
    data::intent_op,
    pager::{Pager, Paging, ScanSource, page_limit},
};
use mews_store::{
    Batch, Op, Read, Table,
    filter::list_named_ids,
    table::{
        self, key,
        queue::QueueItem,
        upload::{IntentRow, PartRow},
    },
};

use super::{
    drop_replicated::{DataKind, DataRef},
    reference_check::remove_referenced,
    veto::{CleanupError, Deletion, Permit},
};
use crate::{
    pacing::rest_after_page,
    rows::{commit_local, commit_quorum, remove_op},
};

impl DataRef<'_> {
    /// Drops an upload that one replica holds, unless its object exists: queues the data of every
    /// part to be dropped, and removes the parts and the manifest. One transaction removes a row
    /// and queues the data that it refers to.
    ///
    /// The job may date from a time when several nodes held the upload, and this one knew of an
    /// abort and another of a completion.
    pub(crate) async fn drop_sole_upload(self, permit: Permit) -> Result<(), PeerError> {
        let Self { cx, position, id } = self;
        let manifest = key::data_range(position, id);
        let completed = Pager::quorum(cx, position, Table::Manifest, manifest).has_rows().await?;
        let mut left = BTreeSet::from([id]);
        if completed {
            let rows = (Table::Object, key::position_range(position));
            remove_referenced(cx, cx.view().node, rows, &mut left).await?;
        }
        if left.is_empty() {
            return Ok(());
        }
        self.drop_all_rows(permit, false).await
    }

    /// Removes the parts and the manifest of an upload, and queues all their data to be dropped.
    pub(crate) async fn drop_all_rows(
        self,
        permit: Permit,
        is_local: bool,
    ) -> Result<(), PeerError> {
        self.drop_rows(permit, Table::Part, is_local, &BTreeSet::new()).await?;
        self.drop_rows(permit, Table::Manifest, is_local, &BTreeSet::new()).await
    }

    /// Queues the data of parts that the completed object does not contain to be dropped, and
    /// removes all part rows. If the object has been deleted since, its manifest is removed too,
    /// now or soon, and all remaining parts are dropped. Returns false if this has to be retried
    /// later.
    pub(crate) async fn drop_unused_parts(self) -> Result<bool, CleanupError> {
        let Self { cx, position, id } = self;
        if !cx.view().ring.holds(cx.view().node, position) {
            // Other nodes hold the position now. They know of the completion themselves, and rows
            // that are left here are offloaded. Until then, another layout may return the position
            // to this node, with these rows.
            let left = Pager::local(cx, Table::Part, key::data_range(position, id));
            return Ok(!left.has_rows().await?);
        }

        let mut used = self.read_used_parts(ScanSource::Quorum(position)).await?;
        let is_local = !quorum::has_single_source(cx.view(), position);
        if is_local {
            let intent_state = self.read_local_intent().await?;
            if intent_state == Some(IntentRow::Dropped) {
                // The object is already deleted, and so is the upload.
                return Ok(true);
            }
            let has_unused_parts = !used.is_empty() && self.has_unused_part(&used).await?;
            if has_unused_parts {
                // From now on, no holder accepts another completion, which might name these parts.
                for holder in cx.view().ring.holders(position) {
                    let done = intent_op(position, id, IntentRow::Done);
                    cx.commit(holder, Batch::new(cx.now().wall, vec![done])).await?;
                }
            }
            if used.is_empty() || has_unused_parts {
                // The completion may have been applied on replicas that were not asked.
                used = self.read_used_parts_everywhere().await?;
            }
            if used.is_empty() {
                return self.drop_orphaned_upload().await.map(|()| true);
            }
            if intent_state.is_none() && !self.has_unused_part(&BTreeSet::new()).await? {
                // The intent's tombstone is collected, and no part is left here, so nothing remains
                // to do. Writing a new intent would queue this job again on each holder, and a
                // queue that lags by a day would never empty.
                return Ok(true);
            }
            if intent_state != Some(IntentRow::Done) {
                // From now on, rows of parts are void, whichever replica sends them. Others may
                // have got some from this one.
                let job = QueueItem::TidyUpload { position, upload: id };
                let tidy = Op::Enqueue { due: cx.own_time().date(), job };
                let done = intent_op(position, id, IntentRow::Done);
                commit_quorum(cx, position, vec![done, tidy]).await?;
            }
        }
        // Only a manifest shows that the client has left parts out.
        let deletion = if used.is_empty() { Deletion::OrphanedData } else { Deletion::GivenUpData };
        let permit = self.request_permit(deletion).await?;
        self.drop_rows(permit, Table::Part, is_local, &used).await?;
        Ok(true)
    }

    /// Cleans up an upload that is complete according to this node, but whose object no node knows.
    /// Either the object was deleted and its tombstone collected, or its only copy is lost. The
    /// upload is treated like an aborted one: if an object exists after all, it is kept.
    async fn drop_orphaned_upload(self) -> Result<(), CleanupError> {
        let has_parts = self.has_unused_part(&BTreeSet::new()).await?;
        match self.drop_unless_in_doubt(Deletion::OrphanedData, DataKind::Upload(None)).await {
            Ok(true) => {
                log::debug!("upload {:?}: its object was deleted", self.id);
                Ok(())
            }
            // Nothing is left to wait for. Each holder that has parts has this job, too.
            Ok(false) | Err(CleanupError::Vetoed(_)) if !has_parts => Ok(()),
            Ok(false) => Err(PeerError::Syncing.into()),
            Err(error) => Err(error),
        }
    }

    /// Whether this node has a part that the completed object does not use.
    async fn has_unused_part(self, used: &BTreeSet<VersionId>) -> Result<bool, PeerError> {
        let Self { cx, position, id } = self;
        let mut pager = Pager::local(cx, Table::Part, key::data_range(position, id));
        while let Some((_, value)) = pager.next_row().await? {
            let row = table::decode::<PartRow>(Table::Part, &value)?;
            if !used.contains(&row.data) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Like [`Self::read_used_parts`], but according to any holder. All have to answer, because the
    /// missing one may be the only one that knows.
    async fn read_used_parts_everywhere(self) -> Result<BTreeSet<VersionId>, PeerError> {
        let mut used = BTreeSet::new();
        for node in self.cx.view().ring.possible_holders(self.position) {
            used.extend(self.read_used_parts(ScanSource::Node(node)).await?);
        }
        Ok(used)
    }

    /// The data of the completed object; empty if there is no such object. At most 10,000 ids of 16
    /// bytes.
    async fn read_used_parts(self, source: ScanSource) -> Result<BTreeSet<VersionId>, PeerError> {
        let Self { cx, position, id } = self;
        let table = Table::Manifest;
        let range = key::data_range(position, id);
        let mut pager = Pager::new(cx, source, table, range).limit(page_limit(table));
        let mut used = BTreeSet::new();
        while let Some((row_key, value)) = pager.next_row().await? {
            used.extend(list_named_ids(table, &row_key, &value)?);
        }
        Ok(used)
    }

    /// Drops the data of a part that was uploaded again, where several nodes hold it. Returns false
    /// while the upload is open: until it is closed, a completion that has read the earlier part
    /// may still use it.
    pub(crate) async fn drop_part(
        self,
        permit: Permit,
        data: VersionId,
    ) -> Result<bool, PeerError> {
        let Self { cx, position, id } = self;
        let intent = Read::Get(vec![(Table::Intent, key::intent(position, id))]);
        let value = quorum::read(cx, position, intent).await?.into_values().pop().flatten();
        match table::decode_optional(Table::Intent, value)? {
            Some(IntentRow::Dropped) => {}
            Some(IntentRow::Done) => {
                if self.is_part_used(data).await? {
                    return Ok(true);
                }
            }
            None | Some(IntentRow::Writing { .. } | IntentRow::Abandoned) => {
                // An open upload has at least the part that replaced this one. Without it, the
                // upload has ended, and its intent has been collected.
                let parts = key::data_range(position, id);
                let open = Pager::quorum(cx, position, Table::Part, parts).has_rows().await?;
                // In this order: the last part is removed only after the manifest was read, so a
                // manifest is visible by then.
                if open {
                    return Ok(false);
                }
                if self.is_part_used(data).await? {
                    return Ok(true);
                }
            }
        }
        Self { id: data, ..self }.mark_dropped(permit).await?;
        Ok(true)
    }

    /// Drops the data of a part that was uploaded again, where one node holds it. The upload may
    /// have been completed with that part while several nodes held it.
    pub(crate) async fn drop_sole_part(
        self,
        permit: Permit,
        data: VersionId,
    ) -> Result<(), PeerError> {
        if self.read_used_parts(ScanSource::Quorum(self.position)).await?.contains(&data) {
            return Ok(());
        }
        Self { id: data, ..self }.drop_data(permit).await
    }

    /// Whether the completed object contains this data, according to any holder.
    ///
    /// A read quorum is asked first, because its "yes" ends the job even while another holder is
    /// down. A "no" permits a deletion, so it needs the answer of every possible holder.
    async fn is_part_used(self, data: VersionId) -> Result<bool, PeerError> {
        let Self { cx, position, .. } = self;
        let ask = |holder| self.is_part_used_at(holder, data);
        if quorum::ask_read_quorum(cx, position, ask).await?.iter().any(|(_, is_used)| *is_used) {
            return Ok(true);
        }
        for holder in cx.view().ring.possible_holders(position) {
            if ask(holder).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn is_part_used_at(self, holder: NodeId, data: VersionId) -> Result<bool, PeerError> {
        let manifest = (Table::Manifest, key::data_range(self.position, self.id));
        let mut unused = BTreeSet::from([data]);
        remove_referenced(self.cx, holder, manifest, &mut unused).await?;
        Ok(unused.is_empty())
    }

    /// Removes the rows of an upload from a table, on a write quorum or only on this node. Queues
    /// their data to be dropped, unless it is in `spared`.
    async fn drop_rows(
        self,
        permit: Permit,
        table: Table,
        is_local: bool,
        spared: &BTreeSet<VersionId>,
    ) -> Result<(), PeerError> {
        let Self { cx, position, id } = self;
        debug_assert!(permit.covers(position));
        let source =
            if is_local { ScanSource::Node(cx.view().node) } else { ScanSource::Quorum(position) };
        let pager = Pager::new(cx, source, table, key::data_range(position, id));
        let mut pager = pager.limit_at_most(page_limit(table)).paging(Paging::Draining);
        while let Some(rows) = pager.next_page().await? {
            let mut ops = Vec::new();
            for (row_key, value) in rows {
                let named = list_named_ids(table, &row_key, &value)?;
                for data in named.into_iter().filter(|data| !spared.contains(data)) {
                    let job = QueueItem::DropData { position, data, unless: None };
                    ops.push(Op::Enqueue { due: cx.own_time().date(), job });
                }
                ops.push(remove_op(table, row_key));
            }
            if is_local {
                commit_local(cx, ops).await?;
            } else {
                commit_quorum(cx, position, ops).await?;
            }
            rest_after_page(&pager, WorkKind::Backlog).await;
        }
        Ok(())
    }
}
