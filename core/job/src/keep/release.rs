//! Releases kept data at the end of a round.
//!
//! Lists and blocks go once they are [old](Keeper::is_old): the site then has all blocks that were
//! written before they were dropped, and that still exist. But a key can be overwritten faster than
//! its blocks arrive. So its last complete version is *pinned* until a later one is complete. The
//! pins are on the node with the object's row, and the nodes with the blocks read them.

use std::collections::BTreeSet;

use mews_base::id::{Hash, NodeId, Position};
use mews_cluster::{effect::PeerError, node::pace::WorkKind, quorum, task::PageKind};
use mews_domain::{
    meta::{self, MetaRows},
    pager::{PAGE_ROWS, Pager, ScanSource, page_limit},
    pages::split_into_pages,
};
use mews_store::{
    Op, Rows, StoreError, Stored, Table,
    kept::{self, KeptBlock, KeptObject, KeptRow},
    table::{
        self,
        key::{self, RowRange},
        names::MetaPrefix,
        queue::QueueItem,
    },
};
use serde_bytes::ByteBuf;

use super::{
    Keeper,
    contents::{Completeness, Reader},
    inventory::{KeptObjects, KeptSummary, KeptVersion, KeptVersions},
};
use crate::{
    pacing::rest_after_page,
    report::{NEXT_RUN, fail},
    rows::{commit_if_unchanged, commit_local, parse_position, remove_op},
};

/// The keys of pins continue with the ID of a block or of data, and a hash of their value: the key
/// of the kept version.
const PIN_PREFIX: &[u8] = MetaPrefix::Pin.bytes();
const BLOCK_PIN_PREFIX: &[u8] = MetaPrefix::BlockPin.bytes();
const DATA_PIN_PREFIX: &[u8] = MetaPrefix::DataPin.bytes();
const PINS: MetaRows<ByteBuf> = MetaRows::new(MetaPrefix::Pin);

/// A kind of kept rows that pins protect. Their keys continue with the ID that a pin has.
#[derive(Clone, Copy)]
struct Pinnable {
    prefix: &'static [u8],
    pin_prefix: &'static [u8],
    id_len: usize,
    /// The table of the original rows.
    table: Table,
}

const PINNABLE: [Pinnable; 3] = {
    let prefix = kept::LIST_PREFIX;
    let pin_prefix = DATA_PIN_PREFIX;
    let lists = Pinnable { prefix, pin_prefix, id_len: 2 + 16, table: Table::BlockList };
    let prefix = kept::BLOCK_PREFIX;
    let pin_prefix = BLOCK_PIN_PREFIX;
    let blocks = Pinnable { prefix, pin_prefix, id_len: 32, table: Table::BlockCount };
    [lists, Pinnable { prefix: kept::MANIFEST_PREFIX, table: Table::Manifest, ..lists }, blocks]
};

impl Pinnable {
    fn parse_id(self, kept_key: &[u8]) -> &[u8] {
        kept_key.get(self.prefix.len()..self.prefix.len() + self.id_len).unwrap_or_default()
    }

    /// `None` for a damaged row.
    fn parse_generation(self, value: &Stored) -> Option<u64> {
        if self.table == Table::BlockCount {
            table::decode::<KeptBlock>(Table::Meta, value).ok().map(|row| row.generation)
        } else {
            table::decode::<KeptRow>(Table::Meta, value).ok().map(|row| row.generation)
        }
    }
}

fn pin_op(prefix: &[u8], id: &[u8], owner: &[u8]) -> Op {
    PINS.at([prefix, id, &Hash::of(owner).0[..8]].concat()).set_op(&ByteBuf::from(owner))
}

impl Keeper<'_> {
    /// `peers` are the other nodes that may have pins.
    pub(super) async fn release_old(&self, peers: Vec<NodeId>) -> Result<(), PeerError> {
        let cx = self.cx;
        let view = self.cx.view();
        let mut objects = KeptObjects::new(cx, view.node, Vec::new());
        while let Some(object) = objects.next().await? {
            match self.release_versions(&object).await {
                // Without proof, its versions stay.
                Err(PeerError::Store(error @ StoreError::Damaged { .. })) => {
                    fail!(cx, NEXT_RUN, "keep: cannot check an object: {error}");
                }
                done => done?,
            }
        }
        self.release_range(key::prefix_range(kept::OBJECT_PREFIX), Stored::is_damaged).await?;
        self.remove_unused_pins().await?;
        let nodes = [&[view.node][..], &peers].concat();
        for kind in PINNABLE {
            let pager = Pager::local(cx, Table::Meta, key::prefix_range(kind.prefix));
            let mut pager = pager.limit(page_limit(kind.table));
            while let Some(mut rows) = pager.next_page().await? {
                rows.retain(|(_, value)| {
                    kind.parse_generation(value).is_none_or(|it| self.is_old(it))
                });
                let pinned = self.list_pinned(&nodes, kind, &rows).await?;
                rows.retain(|(kept_key, _)| !pinned.contains(kind.parse_id(kept_key)));
                self.release_rows(rows).await?;
                rest_after_page(&pager, WorkKind::Backlog).await;
            }
        }
        Ok(())
    }

    pub(super) async fn release_all(&self) -> Result<(), PeerError> {
        // The objects first, so that none is offered without its data.
        self.release_range(key::prefix_range(kept::OBJECT_PREFIX), |_| true).await?;
        self.release_range(key::prefix_range(kept::PREFIX), |_| true).await
    }

    /// Keeps the last complete version of an object, and later ones that may yet become complete.
    async fn release_versions(&self, summary: &KeptSummary) -> Result<(), PeerError> {
        let cx = self.cx;
        let view = self.cx.view();
        let newest = &summary.newest;
        let is_offered = newest.losses < self.switch.losses;
        // The blocks of an offered object are on the site as it was before the loss.
        let nodes = if is_offered { &view.ring.list_storage_nodes() } else { &self.site.nodes };
        let reader = Reader { cx, nodes };
        let position = parse_position(Table::Object, &newest.row_key)?;
        let current = reader.read_object(&newest.row_key).await?;
        let mut is_replaced = match current.filter(|row| row.content.meta().is_some()) {
            Some(row) => {
                reader.check_version(position, &row.content).await? == Completeness::Complete
            }
            None if is_offered => false,
            None if self.is_old(newest.generation) => true,
            // Its data was dropped after its deletion, so it is not old either, and needs no pin.
            None if summary.versions == 1 => return Ok(()),
            None => false,
        };
        let mut versions = KeptVersions::new(cx, view.node, summary.range.clone());
        let mut released = Vec::new();
        while let Some(version) = versions.next().await? {
            let KeptObject { row, generation, is_pinned, .. } = &version.object;
            if is_replaced {
                released.push(version.stored);
            } else if *is_pinned {
                is_replaced = true;
            } else if reader.check_version(position, &row.content).await? > Completeness::Incomplete
            {
                is_replaced = self.pin_version(reader, position, version).await?;
            } else if self.is_old(*generation) {
                released.push(version.stored);
            }
            if released.len() >= PAGE_ROWS / 4 {
                self.release_rows(std::mem::take(&mut released)).await?;
            }
        }
        self.release_rows(released).await
    }

    /// Returns false if a part of the version is gone by now.
    async fn pin_version(
        &self,
        reader: Reader<'_>,
        position: Position,
        KeptVersion { stored, object }: KeptVersion,
    ) -> Result<bool, PeerError> {
        let cx = self.cx;
        let content = &object.row.content;
        let pin_data = |id| pin_op(DATA_PIN_PREFIX, &key::intent(position, id), &stored.0);
        let Some(lists) = reader.list_data(position, content).await? else { return Ok(false) };
        let mut ops = Vec::from_iter(content.data_id().map(pin_data));
        let kind = PageKind::at(cx.view().node, "pin blocks");
        for mut list in lists {
            ops.push(pin_data(list.data));
            while let Some(page) = reader.read_blocks(position, &mut list).await? {
                ops.extend(
                    page.iter().map(|(_, it)| pin_op(BLOCK_PIN_PREFIX, &it.block.0, &stored.0)),
                );
                if ops.len() >= PAGE_ROWS {
                    for page in split_into_pages(cx, kind, &ops) {
                        commit_local(cx, page.to_vec()).await?;
                    }
                    ops.clear();
                }
            }
            if !list.is_at_end() {
                return Ok(false);
            }
        }
        let pinned = KeptObject { is_pinned: true, ..object };
        ops.push(meta::KEPT_OBJECTS.at(stored.0.clone()).set_op(&pinned));
        commit_if_unchanged(cx, vec![stored], ops).await
    }

    /// Removes the pins of versions that are no longer kept. A damaged pin stays, because its
    /// version is unknown.
    async fn remove_unused_pins(&self) -> Result<(), PeerError> {
        let cx = self.cx;
        let mut pager = Pager::local(cx, Table::Meta, key::prefix_range(PIN_PREFIX));
        while let Some(rows) = pager.next_page().await? {
            let parse = |(pin, value): (_, Stored)| {
                let owner = PINS.decode(&value).ok()?;
                Some((pin, (Table::Meta, owner.into_vec())))
            };
            let (pins, owners): (Vec<Vec<u8>>, _) = rows.into_iter().filter_map(parse).unzip();
            let pins = pins.into_iter().zip(quorum::get_local(cx, owners).await?);
            let unused = pins.filter(|(_, owner)| owner.is_none());
            commit_local(cx, unused.map(|(pin, _)| remove_op(Table::Meta, pin)).collect()).await?;
            rest_after_page(&pager, WorkKind::Backlog).await;
        }
        Ok(())
    }

    /// The IDs that any of `nodes` has pinned, among those of these rows.
    async fn list_pinned(
        &self,
        nodes: &[NodeId],
        kind: Pinnable,
        rows: &Rows,
    ) -> Result<BTreeSet<Vec<u8>>, PeerError> {
        let ids: BTreeSet<&[u8]> =
            rows.iter().map(|(kept_key, _)| kind.parse_id(kept_key)).collect();
        let mut pinned = BTreeSet::new();
        let Some((first, last)) = ids.first().zip(ids.last()) else { return Ok(pinned) };
        let until = key::after_prefix(&[kind.pin_prefix, last].concat());
        let range = ([kind.pin_prefix, first].concat(), until);
        let pins = Pinnable { prefix: kind.pin_prefix, ..kind };
        for node in nodes {
            let source = ScanSource::Node(*node);
            let mut pager = Pager::new(self.cx, source, Table::Meta, range.clone());
            while let Some(page) = pager.next_page().await? {
                let found = page.iter().map(|(pin, _)| pins.parse_id(pin));
                pinned.extend(found.filter(|id| ids.contains(id)).map(<[u8]>::to_vec));
            }
        }
        Ok(pinned)
    }

    /// Releases the rows in this range whose value is selected.
    pub(super) async fn release_range(
        &self,
        range: RowRange,
        select: fn(&Stored) -> bool,
    ) -> Result<(), PeerError> {
        let pager = Pager::local(self.cx, Table::Meta, range);
        // Some rows have payloads, or are pages of manifests.
        let mut pager = pager.limit(PAGE_ROWS / 4);
        while let Some(mut rows) = pager.next_page().await? {
            rows.retain(|(_, value)| select(value));
            self.release_rows(rows).await?;
            rest_after_page(&pager, WorkKind::Backlog).await;
        }
        Ok(())
    }

    /// Removes kept rows, and queues the blocks whose deletion they have stopped. Rows that a hook
    /// has changed stay.
    async fn release_rows(&self, rows: Rows) -> Result<(), PeerError> {
        let cx = self.cx;
        let list_ops = |(kept_key, value): &(Vec<u8>, Stored)| {
            let block = kept_key.strip_prefix(kept::BLOCK_PREFIX).and_then(Hash::from_slice);
            let is_due = |_: &Hash| {
                table::decode::<KeptBlock>(Table::Meta, value).ok().is_none_or(|it| it.is_due)
            };
            let reap =
                |block| Op::Enqueue { due: cx.own_time().date(), job: QueueItem::Reap { block } };
            [remove_op(Table::Meta, kept_key.clone())]
                .into_iter()
                .chain(block.filter(is_due).map(reap))
        };
        let ops = rows.iter().flat_map(list_ops).collect();
        if !commit_if_unchanged(cx, rows.clone(), ops).await? {
            for row in rows {
                let ops = list_ops(&row).collect();
                commit_if_unchanged(cx, vec![row], ops).await?;
            }
        }
        Ok(())
    }
}
