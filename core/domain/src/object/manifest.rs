//! Reads the manifest of an object: the list of its parts.

use mews_base::id::Position;
use mews_cluster::{effect::PeerError, flow, quorum, task::Cx};
use mews_store::{
    Answer, Read, Table,
    table::{
        self,
        object::{ManifestRef, Meta},
        upload::{ManifestPart, ManifestRow},
    },
};

use crate::{digest::combine_etags, object::row::damaged_error};

/// What an object's row says about its manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    pub parts: ManifestRef,
    etag: String,
}

impl Manifest {
    pub fn new(meta: &Meta, parts: &ManifestRef) -> Self {
        Self { parts: parts.clone(), etag: meta.etag.clone() }
    }

    /// The page with the part that contains this offset of the object.
    pub(super) fn find_page(&self, offset: u64) -> u16 {
        let following = self.parts.pages.partition_point(|begin| *begin <= offset);
        u16::try_from(following.saturating_sub(1)).unwrap_or(u16::MAX)
    }

    /// Like [`Self::read_page`], but one holder is enough if its page has the object's completion.
    pub async fn read_page_for_download(
        &self,
        cx: &Cx,
        position: Position,
        page: u16,
    ) -> Result<Vec<ManifestPart>, PeerError> {
        if self.parts.completion.is_some() {
            let read = Read::Get(vec![(Table::Manifest, self.parts.page_key(position, page))]);
            let answer = Box::pin(quorum::read_from_nearest(cx, position, &read)).await;
            // The quorum reports an error that lasts, and restores a damaged row.
            if let Ok(mut rows) = answer.and_then(decode_pages)
                && let Some(row) = rows.pop()
                && row.completion == self.parts.completion
            {
                return Ok(row.parts);
            }
        }
        self.read_page(cx, position, page).await
    }

    /// Reads the parts of one page.
    pub async fn read_page(
        &self,
        cx: &Cx,
        position: Position,
        page: u16,
    ) -> Result<Vec<ManifestPart>, PeerError> {
        let read = Read::Get(vec![(Table::Manifest, self.parts.page_key(position, page))]);
        let answer = quorum::read_referenced(cx, position, read, Answer::has_all_values).await?;
        let rows = decode_pages(answer)?;
        let is_ours = |row: &ManifestRow| {
            self.parts.completion.is_none() || row.completion == self.parts.completion
        };
        if let Some(row) = rows.into_iter().find(is_ours) {
            return Ok(row.parts);
        }
        // An unacknowledged completion may be known to only one of two replicas, and the other one
        // answered. Or the pages are shared, and another completion has replaced them.
        let keys = self.parts.page_keys(position).map(|key| (Table::Manifest, key));
        let read = quorum::read_from_write_quorum(cx, position, Read::Get(keys.collect()));
        let mut rows = decode_pages(Box::pin(read).await?)?;
        if rows.len() != self.parts.pages.len() || usize::from(page) >= rows.len() {
            return Err(damaged_error(Table::Manifest, "a page of the manifest is missing"));
        }
        // Whichever completion has listed them, parts with this entity tag have the object's bytes.
        let etags = rows.iter().flat_map(|row| &row.parts).map(|part| &part.part.etag[..]);
        if !rows.iter().all(is_ours) && combine_etags(etags).as_ref() != Some(&self.etag) {
            return Err(damaged_error(
                Table::Manifest,
                "the upload was completed again with other parts",
            ));
        }
        Ok(rows.swap_remove(usize::from(page)).parts)
    }

    /// Reads all parts: 10,000 at most.
    pub async fn read_all(
        &self,
        cx: &Cx,
        position: Position,
    ) -> Result<Vec<ManifestPart>, PeerError> {
        let pages = (0..).take(self.parts.pages.len());
        let reads = pages.map(|page| self.read_page(cx, position, page)).collect();
        Ok(flow::try_join_bounded(reads).await?.into_iter().flatten().collect())
    }
}

/// Why the copies of a manifest do not give the parts of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManifestFault {
    MissingPage,
    /// The upload was completed again with other parts.
    OtherParts,
}

/// The parts of an object, given the copies of each page of its manifest in snapshots or on stopped
/// nodes.
pub fn assemble_parts(
    meta: &Meta,
    manifest: &ManifestRef,
    pages: impl Iterator<Item = Vec<ManifestRow>>,
) -> Result<Vec<ManifestPart>, ManifestFault> {
    let is_ours = |page: &ManifestRow| {
        manifest.completion.is_none() || page.completion == manifest.completion
    };
    let mut parts = Vec::new();
    let mut are_all_ours = true;
    for copies in pages {
        let page = copies.into_iter().max_by_key(|page| (is_ours(page), page.completion));
        let page = page.ok_or(ManifestFault::MissingPage)?;
        are_all_ours &= is_ours(&page);
        parts.extend(page.parts);
    }
    // Whichever completion has listed them, parts with this entity tag have the object's bytes.
    let etags = parts.iter().map(|part| &part.part.etag[..]);
    if !are_all_ours && combine_etags(etags).as_ref() != Some(&meta.etag) {
        return Err(ManifestFault::OtherParts);
    }
    Ok(parts)
}

/// The pages that exist.
fn decode_pages(answer: Answer) -> Result<Vec<ManifestRow>, PeerError> {
    let values = answer.into_values().into_iter().flatten();
    values.map(|value| table::decode(Table::Manifest, &value).map_err(PeerError::Store)).collect()
}
