//! Finds out whether some nodes have all of a version, from their live rows and from those that
//! they keep.

use std::collections::BTreeMap;

use mews_base::id::{Hash, NodeId, Position, VersionId};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::{
    data::Target,
    digest::combine_etags,
    pager::{PAGE_ROWS, Pager},
};
use mews_store::{
    Read, Stored, Table,
    kept::{self, KeptRow},
    table::{
        self,
        block::{BlockListRow, BlockRefRow},
        key,
        merge::Row,
        object::{Content, ManifestRef, Meta, ObjectRow, VersionSlot},
        upload::{IntentRow, ManifestRow},
    },
};

use crate::rows::{malformed_key, parse_position};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Completeness {
    /// A block, or a part of a list, is on none of the nodes.
    Incomplete,
    /// Everything is there, but only because it is kept: the data is dropped.
    Dropped,
    Complete,
}

/// A block list that a version names, and the progress of reading it.
pub(super) struct ListCursor {
    pub data: VersionId,
    size: u64,
    offset: u64,
}

impl ListCursor {
    pub(super) fn new(data: VersionId, size: u64) -> Self {
        Self { data, size, offset: 0 }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.offset >= self.size
    }
}

/// Reads from these nodes, and needs the answer of each one that it asks.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub cx: &'a Cx,
    pub nodes: &'a [NodeId],
}

impl Reader<'_> {
    fn list_holders(self, position: Position) -> Vec<NodeId> {
        let mut holders = self.cx.view().ring.holders(position);
        holders.retain(|node| self.nodes.contains(node));
        holders
    }

    /// Kept rows stay on this node when their position moves.
    fn list_sources(self, position: Position) -> Vec<NodeId> {
        let mut sources = self.list_holders(position);
        sources.retain(|node| *node != self.cx.view().node);
        sources.insert(0, self.cx.view().node);
        sources
    }

    async fn get_at(
        self,
        node: NodeId,
        keys: Vec<(Table, Vec<u8>)>,
    ) -> Result<Vec<Option<Stored>>, PeerError> {
        let count = keys.len();
        let answer = quorum::read_holder(self.cx, node, Read::Get(keys)).await?;
        Some(answer.into_values())
            .filter(|values| values.len() == count)
            .ok_or(PeerError::Malformed)
    }

    /// The rows at these keys, each merged from its holders.
    async fn get_merged<R: Row>(self, keys: Vec<Vec<u8>>) -> Result<Vec<Option<R>>, PeerError> {
        let mut by_holder: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (at, row_key) in keys.iter().enumerate() {
            for holder in self.list_holders(parse_position(R::TABLE, row_key)?) {
                by_holder.entry(holder).or_default().push(at);
            }
        }
        let mut rows: Vec<Option<R>> = vec![None; keys.len()];
        for (holder, indices) in by_holder {
            let wanted = indices.iter().map(|at| (R::TABLE, keys[*at].clone())).collect();
            for (at, value) in indices.into_iter().zip(self.get_at(holder, wanted).await?) {
                let found: Option<R> = table::decode_optional(R::TABLE, value)?;
                rows[at] = rows[at].take().into_iter().chain(found).reduce(R::merge);
            }
        }
        Ok(rows)
    }

    pub(super) async fn read_object(self, row_key: &[u8]) -> Result<Option<ObjectRow>, PeerError> {
        Ok(self.get_merged(vec![row_key.to_vec()]).await?.pop().flatten())
    }

    /// Whether this version of the object was deleted by its ID. A missing version row counts as a
    /// deletion, because its tombstone may have been collected. The exception is a null version
    /// while the current version is null too: it gets a version row only once a version with an ID
    /// is current.
    pub(super) async fn is_purged(
        self,
        target: &Target,
        row: &ObjectRow,
        is_current_null: bool,
    ) -> Result<bool, PeerError> {
        let Some((key, own)) = row.to_version_row(&target.row_key, true) else { return Ok(true) };
        let has_id = row.slot == Some(VersionSlot::Id);
        let Some(stored) = self.read_object(&key).await? else {
            return Ok(has_id || !is_current_null);
        };
        // All null versions share one row, so its tombstone may be that of an earlier one.
        Ok(stored.content == Content::Deleted
            && (has_id || stored.write_order() > own.write_order()))
    }

    /// Whether the object has a delete marker that is newer than this version.
    pub(super) async fn has_marker_after(
        self,
        target: &Target,
        row: &ObjectRow,
    ) -> Result<bool, PeerError> {
        let rank = row.version_rank();
        let hides_row = |it: ObjectRow| it.content == Content::Marker && it.version_rank() > rank;
        // This range has the null version, and then the versions that are newer than `row`, because
        // version rows sort newest first.
        let until = key::version(&target.row_key, Some(rank));
        let newer = (key::versions_prefix(&target.row_key), Some(until));
        for holder in self.list_holders(target.position) {
            let mut pager = Pager::holder(self.cx, holder, Table::Object, newer.clone());
            while let Some((key, value)) = pager.next_row().await? {
                // Merge the marker's row from the holders, because another one may have its
                // tombstone.
                if hides_row(table::decode(Table::Object, &value)?)
                    && self.read_object(&key).await?.is_some_and(hides_row)
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// The pages of a manifest. `None` if one is missing.
    pub(super) async fn read_manifest(
        self,
        position: Position,
        (meta, parts): (&Meta, &ManifestRef),
    ) -> Result<Option<Vec<ManifestRow>>, PeerError> {
        let is_ours =
            |page: &ManifestRow| parts.completion.is_none() || page.completion == parts.completion;
        let mut pages = Vec::new();
        for page_key in parts.page_keys(position) {
            let mut found = Vec::new();
            for node in self.list_sources(position) {
                let kept_key = [kept::MANIFEST_PREFIX, &page_key].concat();
                let keys = vec![(Table::Manifest, page_key.clone()), (Table::Meta, kept_key)];
                let mut values = self.get_at(node, keys).await?;
                let kept = table::decode_optional::<KeptRow>(Table::Meta, values.pop().flatten())?;
                for value in
                    values.into_iter().flatten().chain(kept.map(|kept| Stored::Sound(kept.value)))
                {
                    found.push(table::decode::<ManifestRow>(Table::Manifest, &value)?);
                }
            }
            let Some(page) = found.into_iter().max_by_key(is_ours) else { return Ok(None) };
            pages.push(page);
        }
        // As for a GET, the shared pages of another completion will do if they yield the object's
        // entity tag.
        let etags = pages.iter().flat_map(|page| &page.parts).map(|part| &part.part.etag[..]);
        let is_right =
            pages.iter().all(is_ours) || combine_etags(etags).as_ref() == Some(&meta.etag);
        Ok(is_right.then_some(pages))
    }

    /// The block lists of a version: 10,000 at most. `None` if its manifest is missing.
    pub(super) async fn list_data(
        self,
        position: Position,
        content: &Content,
    ) -> Result<Option<Vec<ListCursor>>, PeerError> {
        Ok(match content {
            Content::Deleted | Content::Marker | Content::Inline(_) => Some(Vec::new()),
            Content::Blocks(meta, list) => Some(vec![ListCursor::new(list.data, meta.size)]),
            Content::Parts(meta, parts) => {
                self.read_manifest(position, (meta, parts)).await?.map(|pages| {
                    let parts = pages.into_iter().flat_map(|page| page.parts);
                    parts.map(|it| ListCursor::new(it.part.data, it.part.size)).collect()
                })
            }
        })
    }

    /// The next blocks of a list, by offset. `None` at its end, and at a gap.
    pub(super) async fn read_blocks(
        self,
        position: Position,
        list: &mut ListCursor,
    ) -> Result<Option<Vec<(u64, BlockListRow)>>, PeerError> {
        let mut page = Vec::new();
        for node in self.list_sources(position) {
            // The live rows first: a row that is removed meanwhile is then found among the kept
            // ones.
            for (table, prefix) in [(Table::BlockList, &[][..]), (Table::Meta, kept::LIST_PREFIX)] {
                if list.is_at_end() || page.len() >= PAGE_ROWS {
                    continue;
                }
                let from = [prefix, &key::block_list(position, list.data, list.offset)].concat();
                let until =
                    key::after_prefix(&[prefix, &key::intent(position, list.data)].concat());
                let pager = Pager::holder(self.cx, node, table, (from, until));
                for (row_key, mut value) in
                    pager.limit(PAGE_ROWS - page.len()).first_page().await?.rows
                {
                    let offset = row_key.get(prefix.len()..).and_then(key::parse_block_list_offset);
                    if offset.ok_or_else(|| malformed_key(table, &row_key))? != list.offset {
                        break;
                    }
                    if table == Table::Meta {
                        value = Stored::Sound(table::decode::<KeptRow>(table, &value)?.value);
                    }
                    let row: BlockListRow = table::decode(Table::BlockList, &value)?;
                    page.push((list.offset, row));
                    list.offset += u64::from(row.len);
                }
            }
        }
        Ok(Some(page).filter(|page| !page.is_empty()))
    }

    pub(super) async fn check_version(
        self,
        position: Position,
        content: &Content,
    ) -> Result<Completeness, PeerError> {
        let Some(lists) = self.list_data(position, content).await? else {
            return Ok(Completeness::Incomplete);
        };
        let mut is_dropped = match content {
            Content::Parts(_, parts) => self.is_dropped(position, parts.upload).await?,
            Content::Deleted | Content::Marker | Content::Inline(_) | Content::Blocks(..) => false,
        };
        for mut list in lists {
            is_dropped = is_dropped || self.is_dropped(position, list.data).await?;
            while let Some(page) = self.read_blocks(position, &mut list).await? {
                let blocks: Vec<Hash> = page.iter().map(|(_, row)| row.block).collect();
                is_dropped = is_dropped || !self.has_references(list.data, &blocks).await?;
                if !self.has_files(blocks).await? {
                    return Ok(Completeness::Incomplete);
                }
            }
            if !list.is_at_end() {
                return Ok(Completeness::Incomplete);
            }
        }
        Ok(if is_dropped { Completeness::Dropped } else { Completeness::Complete })
    }

    async fn is_dropped(self, position: Position, id: VersionId) -> Result<bool, PeerError> {
        let intents = self.get_merged::<IntentRow>(vec![key::intent(position, id)]).await?;
        Ok(intents.contains(&Some(IntentRow::Dropped)))
    }

    async fn has_references(self, data: VersionId, blocks: &[Hash]) -> Result<bool, PeerError> {
        let keys = blocks.iter().map(|block| key::block_ref(*block, data)).collect();
        let references = self.get_merged::<BlockRefRow>(keys).await?;
        Ok(references.into_iter().all(|row| row.is_some_and(BlockRefRow::is_live)))
    }

    /// Whether each block is on some node. One that is kept may be on a former holder.
    async fn has_files(self, mut blocks: Vec<Hash>) -> Result<bool, PeerError> {
        for node in self.nodes {
            if blocks.is_empty() {
                break;
            }
            let has_files = self.cx.has_blocks(*node, blocks.clone()).await?;
            if has_files.len() != blocks.len() {
                return Err(PeerError::Malformed);
            }
            blocks = blocks.into_iter().zip(has_files).filter(|it| !it.1).map(|it| it.0).collect();
        }
        Ok(blocks.is_empty())
    }
}
