//! Drops data and uploads that several nodes hold.
//!
//! First, the intent of the id becomes *dropped* on a write quorum. From there, it spreads like any
//! row. Each replica that learns of it queues its own cleanup. Rows under the id are void, and are
//! removed. References to the blocks become tombstones, because a replica that has not learned of
//! it yet would revive them otherwise.

use std::time::Duration;

use mews_base::id::{Hash, NodeId, Position, VersionId};
use mews_cluster::{
    effect::PeerError,
    node::pace::WorkKind,
    quorum::{self, ClaimQuorum},
    task::{Cx, PageKind},
    view::View,
};
use mews_domain::{
    data::{Target, drop_reference_op, intent_op},
    object::{ObjectError, register},
    pager::{Pager, Paging},
    pages::split_into_pages,
};
use mews_store::{
    Batch, Op, Read, Table,
    table::{
        self,
        block::{BlockListRow, BlockRefRow},
        key,
        upload::{IntentRow, RowRef},
    },
};

use super::{
    drop_single::is_sole_holder,
    veto::{self, CleanupError, Deletion, Doubt, Permit, Scope},
};
use crate::{
    pacing::{rest_after_page, run_concurrently},
    rows::{commit_local, commit_quorum, get_row, remove_op},
};

/// The references in one batch at most. A quorum does not wait for its slowest replica, so the
/// pages may be too large for that disk. Its writer can admit small batches one by one, while those
/// of a page share a sync on the other replicas.
const REFERENCES_PER_BATCH: usize = 64;

/// Data or an upload: both have rows under an id at a position, and an intent there.
#[derive(Clone, Copy)]
pub(crate) struct DataRef<'a> {
    pub(crate) cx: &'a Cx,
    pub(crate) position: Position,
    pub(crate) id: VersionId,
}

impl DataRef<'_> {
    pub(crate) async fn request_permit(self, deletion: Deletion) -> Result<Permit, CleanupError> {
        veto::request_permit(self.cx, deletion, Scope::Position(self.position)).await
    }

    /// Drops data that nothing refers to, however many nodes hold it.
    pub(crate) async fn drop_unreferenced(self, permit: Permit) -> Result<(), PeerError> {
        if is_sole_holder(self.cx.view(), self.position) {
            self.drop_data(permit).await
        } else {
            self.mark_dropped(permit).await
        }
    }

    /// Whether the data or upload is still to be dropped. If it has been, clears what is left under
    /// its id: the intent can be collected only after these rows, parts and manifests included.
    pub(crate) async fn needs_drop(self, permit: Permit) -> Result<bool, PeerError> {
        if self.read_local_intent().await? == Some(IntentRow::Dropped) {
            self.remove_local_rows(permit).await?;
            return Ok(false);
        }
        Ok(true)
    }

    /// Marks an id as *dropped* on a write quorum. Each replica that merges this, including this
    /// node, queues its cleanup. If nothing is left under the id, it was dropped and collected long
    /// ago, and another mark would only have to be collected again.
    pub(crate) async fn mark_dropped(self, permit: Permit) -> Result<(), PeerError> {
        let Self { cx, position, id } = self;
        debug_assert!(permit.covers(position));
        if !self.has_rows().await? {
            return Ok(());
        }
        commit_quorum(cx, position, vec![intent_op(position, id, IntentRow::Dropped)]).await
    }

    /// Whether this node or a read quorum has rows under an id.
    async fn has_rows(self) -> Result<bool, PeerError> {
        let Self { cx, position, id } = self;
        for table in [Table::Intent, Table::BlockList, Table::Part, Table::Manifest] {
            let range = key::data_range(position, id);
            if Pager::local(cx, table, range.clone()).has_rows().await?
                || Pager::quorum(cx, position, table, range).has_rows().await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Drops an upload that was aborted here, unless it was completed elsewhere. If both happen
    /// concurrently on different replicas, completion wins, as it does in the upload's row.
    pub(crate) async fn drop_aborted(
        self,
        permit: Permit,
        object: Option<&[u8]>,
    ) -> Result<(), CleanupError> {
        match self.read_local_intent().await? {
            Some(IntentRow::Dropped) => Ok(self.remove_local_rows(permit).await?),
            // The hook of that row queues the remaining cleanup.
            Some(IntentRow::Done) => Ok(()),
            None | Some(IntentRow::Writing { .. } | IntentRow::Abandoned) => {
                if !self.drop_if_unused(permit, DataKind::Upload(object)).await? {
                    log::info!(
                        "upload {:?} was aborted and completed concurrently; keeping it as \
                         complete",
                        self.id
                    );
                }
                Ok(())
            }
        }
    }

    /// The intent of an id on this node.
    pub(crate) async fn read_local_intent(self) -> Result<Option<IntentRow>, PeerError> {
        let Self { cx, position, id } = self;
        get_row(cx, Table::Intent, &key::intent(position, id)).await
    }

    /// Removes this node's rows under an id that is dropped.
    async fn remove_local_rows(self, permit: Permit) -> Result<(), PeerError> {
        let Self { cx, position, id } = self;
        self.drop_all_rows(permit, true).await?;
        let list = key::data_range(position, id);
        let mut pager = Pager::local(cx, Table::BlockList, list).paging(Paging::Draining);
        while let Some(rows) = pager.next_page().await? {
            let mut blocks = Vec::with_capacity(rows.len());
            let mut ops = Vec::with_capacity(rows.len());
            for (row_key, value) in rows {
                blocks.push(table::decode::<BlockListRow>(Table::BlockList, &value)?.block);
                ops.push(remove_op(Table::BlockList, row_key));
            }
            self.drop_references(blocks).await?;
            commit_local(cx, ops).await?;
            rest_after_page(&pager, WorkKind::Backlog).await;
        }
        Ok(())
    }

    /// Drops the references of the data to these blocks, for one replica set after the other. The
    /// other replicas of the list do the same, and the later ones find it done.
    async fn drop_references(self, blocks: Vec<Hash>) -> Result<(), PeerError> {
        let Self { cx, .. } = self;
        if cx.view().is_left_out {
            // A left-out node drops no references. Its drop may come from one side of a fork, while
            // the present holders still need the data.
            return Ok(());
        }
        // At most as many groups as a page has rows.
        let mut groups: Vec<(Position, Vec<Hash>)> = Vec::new();
        for block in blocks {
            let at = Position::of_block(block);
            match groups
                .iter_mut()
                .find(|(first, _)| quorum::have_same_replicas(cx.view(), *first, at))
            {
                Some((_, blocks)) => blocks.push(block),
                None => groups.push((at, vec![block])),
            }
        }
        for (at, blocks) in groups {
            let ops = self.list_missing_drops(at, &blocks).await?;
            for page in split_into_pages(cx, PageKind::at_quorum("drop references"), &ops) {
                let batches = page.chunks(REFERENCES_PER_BATCH);
                let commits: Vec<_> =
                    batches.map(|ops| commit_quorum(cx, at, ops.to_vec())).collect();
                run_concurrently(commits.len(), commits).await?;
            }
        }
        Ok(())
    }

    /// The changes that drop the references to these blocks, except those that are dropped already.
    async fn list_missing_drops(self, at: Position, blocks: &[Hash]) -> Result<Vec<Op>, PeerError> {
        let Self { cx, id, .. } = self;
        let mut ops = Vec::new();
        for page in split_into_pages(cx, PageKind::at_quorum("read references"), blocks) {
            let keys = page.iter().map(|block| (Table::BlockRef, key::block_ref(*block, id)));
            let rows = quorum::read(cx, at, Read::Get(keys.collect())).await?.into_values();
            for (block, value) in page.iter().zip(rows) {
                if table::decode_optional(Table::BlockRef, value)? != Some(BlockRefRow::Dropped) {
                    ops.push(drop_reference_op(cx.view(), *block, id));
                }
            }
        }
        Ok(ops)
    }

    /// [`Self::drop_if_unused`] for data that nobody has given up. During a doubt, the data is not
    /// marked as abandoned, so that the holders accept the rows that may still come.
    pub(crate) async fn drop_unless_in_doubt(
        self,
        deletion: Deletion,
        kind: DataKind<'_>,
    ) -> Result<bool, CleanupError> {
        let Self { cx, position, id } = self;
        let doubt = match self.request_permit(deletion).await {
            Ok(permit) => return self.drop_if_unused(permit, kind).await,
            Err(CleanupError::Vetoed(doubt)) => doubt,
            Err(failed @ CleanupError::Failed(_)) => return Err(failed),
        };
        // An earlier attempt may have left the data abandoned. The holders then refuse a held or
        // handed-over row that names the data, and the doubt would never end. A done intent lifts
        // that refusal, and leaves the data to the repairs.
        let mut nodes = cx.view().ring.possible_holders(position);
        nodes.extend(veto::list_handing_nodes(cx, position).await?);
        let blocks_held_rows = doubt == Doubt::HeldRows && self.is_abandoned_anywhere().await?;
        if !blocks_held_rows && !self.is_used_by_any(&nodes, kind).await? {
            return Err(CleanupError::Vetoed(doubt));
        }
        commit_quorum(cx, position, vec![intent_op(position, id, IntentRow::Done)]).await?;
        Ok(false)
    }

    async fn is_abandoned_anywhere(self) -> Result<bool, PeerError> {
        for holder in self.cx.view().ring.holders(self.position) {
            if self.read_intent_at(holder).await?.is_some_and(|it| it.is_abandoned_or_dropped()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Drops the data of an intent whose writer is gone, or an aborted upload, unless it is in use.
    /// Returns false if it is.
    ///
    /// First, every holder marks the id as abandoned. From then on, it refuses batches that refer
    /// to the id and are still in flight. Then every holder is asked whether the id is in use. All
    /// have to answer, because the missing one may be the only one that knows.
    ///
    /// In between, the proposals of conditional writes are completed. Some replicas may have
    /// accepted one that refers to the data, and any later writer would complete it.
    ///
    /// Both signs of use are needed. A done intent shows a batch that was applied a moment ago. It
    /// does so even if its row has been replaced since, and the replacement has not reached all
    /// holders. The intent is collected after a day. From then on, the row itself is the sign, and
    /// every replica that holds the current version has it.
    async fn drop_if_unused(
        self,
        permit: Permit,
        kind: DataKind<'_>,
    ) -> Result<bool, CleanupError> {
        let Self { cx, position, id } = self;
        debug_assert!(permit.covers(position));
        let holders = cx.view().ring.holders(position);
        // If an old intent has come back, the first holder usually shows that its data is in use.
        // Then no holder has to refuse batches.
        let mut in_use = self.is_used_by_any(&holders[..holders.len().min(1)], kind).await?;
        if !in_use {
            for node in &holders {
                let ops = vec![intent_op(position, id, IntentRow::Abandoned)];
                cx.commit(*node, Batch::new(cx.now().wall, ops)).await?;
            }
            self.complete_proposals(&holders, kind).await?;
            in_use = self.is_used_by_any(&cx.view().ring.possible_holders(position), kind).await?;
        }
        if !in_use {
            permit.renew(cx).await?;
        }
        let verdict = if in_use { IntentRow::Done } else { IntentRow::Dropped };
        commit_quorum(cx, position, vec![intent_op(position, id, verdict)]).await?;
        Ok(!in_use)
    }

    /// Completes the proposals of conditional writes that may refer to the id.
    async fn complete_proposals(
        self,
        holders: &[NodeId],
        kind: DataKind<'_>,
    ) -> Result<(), PeerError> {
        let Self { cx, id, .. } = self;
        let mut referrer = match kind {
            DataKind::Data(referrer) => referrer.cloned(),
            DataKind::Upload(None) => return Ok(()),
            DataKind::Upload(Some(key)) => Some(RowRef { table: Table::Object, key: key.to_vec() }),
        };
        for holder in holders {
            if referrer.is_some() {
                break;
            }
            // A holder that has missed the writer's intent knows only that it is abandoned.
            if let Some(IntentRow::Writing { referrer: known, .. }) =
                self.read_intent_at(*holder).await?
            {
                referrer = known;
            }
        }
        let target = referrer.filter(|row| row.table == Table::Object);
        let Some(target) = target.and_then(|row| Target::from_row_key(row.key)) else {
            return Ok(());
        };
        match register::complete_proposals(cx, &target, ClaimQuorum::All).await {
            Ok(()) => Ok(()),
            // No object appears in a deleted bucket.
            Err(ObjectError::BucketDeleted(_)) => Ok(()),
            Err(error) => {
                log::info!("{id} may belong to a conditional write that has not ended: {error}");
                Err(PeerError::Busy)
            }
        }
    }

    async fn is_used_by_any(
        self,
        holders: &[NodeId],
        kind: DataKind<'_>,
    ) -> Result<bool, PeerError> {
        let Self { cx, position, id } = self;
        for holder in holders {
            let uses = match kind {
                DataKind::Data(referrer) => {
                    // In this order: a row that is written and replaced in between leaves the
                    // intent.
                    self.is_referenced_at(*holder, referrer).await?
                        || self.read_intent_at(*holder).await? == Some(IntentRow::Done)
                }
                DataKind::Upload(_) => {
                    let page = |number| key::manifest(position, id, number);
                    let range = (page(0), Some(page(u16::MAX)));
                    Pager::holder(cx, *holder, Table::Manifest, range).has_rows().await?
                }
            };
            if uses {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The minimum age of data before this node examines another node's intent. By then, its writer can
/// no longer refer to the data, and cannot be disturbed. See
/// [`Guard::Before`](mews_store::Guard::Before). An hour is for clocks that differ.
pub(crate) fn peer_intent_min_age(view: &View) -> Duration {
    view.config.tombstone_delay + Duration::from_hours(1)
}

/// The kind of an id, which determines what shows that it is in use.
#[derive(Clone, Copy)]
pub(crate) enum DataKind<'a> {
    /// Data is in use if its intent is done, or if a row refers to it. Contains the row that was to
    /// do so, if known.
    Data(Option<&'a RowRef>),
    /// An upload is in use if it was completed and has a manifest. Its intent becomes *done* in the
    /// same batch. But that intent may have reached this node alone, and be all that is left.
    /// Contains the key of the object row that was to refer to it, if known.
    Upload(Option<&'a [u8]>),
}
