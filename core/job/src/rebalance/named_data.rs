//! Completes objects, parts and uploads that the present holders have without their manifests,
//! parts or lists of blocks.
//!
//! A sync may fetch an object before these rows. If its source is lost at that moment and returns
//! later, that source has their only copies. They are old and in doubt, so the
//! [hand-over](super::hand_over) does not send them in their own tables. But a row of a holder that
//! names them proves that they were not deleted.

use std::collections::BTreeSet;

use mews_base::id::{Position, VersionId};
use mews_cluster::{effect::PeerError, node::pace::WorkKind, quorum, view::Replicas};
use mews_domain::pager::{PAGE_ROWS, Pager};
use mews_store::{
    Read, Rows, Stored, Table,
    table::{
        self,
        key::{self, RowRange},
        object::{Content, ObjectRow},
        upload::{ManifestRow, PartRow},
    },
};

use super::hand_over::{HandOver, ROWS_PER_BATCH};
use crate::{
    facts::offload_progress::HandOverProgress, pacing::rest_after_page,
    returning::evidence::Purpose, rows::parse_position,
};

/// The key of a page of a manifest, and the completion that an object expects there.
type NamedPage = (Vec<u8>, Option<VersionId>);

/// The tables whose rows belong to a row of this one.
pub(super) fn list_named_tables(owner: Table) -> &'static [Table] {
    if matches!(owner, Table::Part | Table::Object) {
        &[Table::BlockList, Table::Manifest]
    } else if owner == Table::Upload {
        &[Table::Part]
    } else {
        &[]
    }
}

/// The data that some objects or parts name.
#[derive(Default)]
struct NamedData {
    lists: BTreeSet<(Position, VersionId)>,
    pages: BTreeSet<NamedPage>,
}

impl NamedData {
    /// A row that is damaged on a whole quorum names nothing.
    fn add_owner(&mut self, table: Table, position: Position, value: &Stored) {
        if table == Table::Part {
            let part = table::decode::<PartRow>(table, value).ok();
            self.lists.extend(part.map(|part| (position, part.data)));
            return;
        }
        let Ok(object) = table::decode::<ObjectRow>(table, value) else { return };
        match object.content {
            Content::Blocks(_, list) => {
                self.lists.insert((position, list.data));
            }
            Content::Parts(_, parts) => {
                self.pages.extend(parts.page_keys(position).map(|key| (key, parts.completion)));
            }
            Content::Inline(_) | Content::Deleted | Content::Marker => {}
        }
    }
}

impl HandOver<'_> {
    /// Looks at the holders' objects, parts or uploads in a range of one partition, and sends the
    /// block lists, manifests and parts that these refer to.
    ///
    /// The holders' rows count, not this node's: an overwrite may have moved an object to the key
    /// of a version.
    pub(super) async fn complete_owners(
        &self,
        table: Table,
        position: Position,
        range: RowRange,
        progress: &mut HandOverProgress,
    ) -> Result<(), PeerError> {
        let sets = self.cx.view().ring.write_sets(position);
        let mut pager = Pager::quorum(self.cx, position, table, range);
        loop {
            match pager.next_page().await {
                Ok(Some(uploads)) if table == Table::Upload => {
                    self.complete_uploads(&sets, &uploads, progress).await?;
                }
                Ok(Some(owners)) => self.send_named_data(table, &sets, &owners, progress).await?,
                Ok(None) => return Ok(()),
                Err(error) => {
                    // The pass goes on, because the holders of other partitions may answer.
                    log::debug!("cannot read which data the holders name: {error}");
                    if progress.waiting == 0 {
                        self.mark_resume_point(progress.clone()).await;
                    }
                    progress.waiting += 1;
                    return Ok(());
                }
            }
            rest_after_page(&pager, WorkKind::Maintenance).await;
        }
    }

    async fn send_named_data(
        &self,
        table: Table,
        sets: &[Replicas<'_>],
        owners: &Rows,
        progress: &mut HandOverProgress,
    ) -> Result<(), PeerError> {
        let mut named = NamedData::default();
        for (row_key, value) in owners {
            named.add_owner(table, parse_position(table, row_key)?, value);
        }
        let sender = HandOver { purpose: Purpose::NamedData, ..*self };
        sender.send_lists(sets, named.lists, progress).await?;
        for pages in Vec::from_iter(named.pages).chunks(ROWS_PER_BATCH) {
            sender.send_manifest_pages(sets, pages, progress).await?;
        }
        Ok(())
    }

    /// Sends those of the pages that this node has, after the lists of their parts.
    async fn send_manifest_pages(
        &self,
        sets: &[Replicas<'_>],
        pages: &[NamedPage],
        progress: &mut HandOverProgress,
    ) -> Result<(), PeerError> {
        let table = Table::Manifest;
        let keys = pages.iter().map(|(page_key, _)| (table, page_key.clone())).collect();
        let values = quorum::get_local(self.cx, keys).await?;
        let mut lists = self.read_holders_lists(pages).await?;
        let mut rows = Rows::new();
        for ((page_key, completion), value) in pages.iter().zip(values) {
            let Some(value) = value else { continue };
            // The pass over the manifests has already judged a damaged page.
            let Ok(page) = table::decode::<ManifestRow>(table, &value) else { continue };
            let position = parse_position(table, page_key)?;
            lists.extend(page.parts.iter().map(|part| (position, part.part.data)));
            // Completions without their own pages share their keys. The page of another completion
            // must not replace the holders' page.
            if page.completion == *completion {
                rows.push((page_key.clone(), value));
            }
        }
        self.send_lists(sets, lists, progress).await?;
        self.hand_over_page(table, sets, rows, progress).await
    }

    /// The lists that the holders' copies of these pages name. A client may have completed the
    /// upload without this node.
    async fn read_holders_lists(
        &self,
        pages: &[NamedPage],
    ) -> Result<BTreeSet<(Position, VersionId)>, PeerError> {
        let table = Table::Manifest;
        let mut lists = BTreeSet::new();
        for pages in pages.chunk_by(|a, b| key::position_of(&a.0) == key::position_of(&b.0)) {
            let position = parse_position(table, &pages[0].0)?;
            let keys = pages.iter().map(|(page_key, _)| (table, page_key.clone())).collect();
            let values = quorum::read(self.cx, position, Read::Get(keys)).await?.into_values();
            for value in values.iter().flatten() {
                // A page that is damaged on a whole quorum names nothing.
                let Ok(page) = table::decode::<ManifestRow>(table, value) else { continue };
                lists.extend(page.parts.iter().map(|part| (position, part.part.data)));
            }
        }
        Ok(lists)
    }

    /// Short lists share a page, which saves round trips.
    pub(super) async fn send_lists(
        &self,
        sets: &[Replicas<'_>],
        lists: BTreeSet<(Position, VersionId)>,
        progress: &mut HandOverProgress,
    ) -> Result<(), PeerError> {
        let table = Table::BlockList;
        let mut page = Rows::new();
        for (position, data) in lists {
            let mut pager = Pager::local(self.cx, table, key::data_range(position, data));
            while let Some(row) = pager.next_row().await? {
                page.push(row);
                if page.len() == PAGE_ROWS {
                    self.hand_over_page(table, sets, std::mem::take(&mut page), progress).await?;
                }
            }
        }
        self.hand_over_page(table, sets, page, progress).await
    }
}
