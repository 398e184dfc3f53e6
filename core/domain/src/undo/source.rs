//! Reads the payload, the block list and the parts of a version that only the trash or snapshots
//! may still have.
//!
//! An object row and its dependent rows are written to different quorums, and the nodes take their
//! snapshots at different times. So the likeliest source is asked first, and then all sources
//! together.

use std::collections::BTreeMap;

use bytes::Bytes;
use mews_base::{
    id::{BucketId, NodeId, Position, VersionId},
    time::Timestamp,
};
use mews_cluster::{
    effect::{PeerError, SnapshotId},
    flow::{Either, Window, either},
    quorum,
    rpc::RPC_TIMEOUT,
    task::{Cx, Reason},
};
use mews_store::{
    Answer, Read, Table,
    table::{
        self,
        access::BucketRow,
        block::BlockListRow,
        key,
        object::{ManifestRef, Meta},
        upload::{ManifestPart, ManifestRow},
    },
    trash::TrashQuery,
};

use super::{Omission, OmissionKind, rule::Origin};
use crate::object::manifest::assemble_parts;

/// Rows of a block list in one read.
const LIST_ROWS_MAX: usize = 256;

/// The sources that one object asks at once. Many objects are in flight.
const SOURCES_IN_FLIGHT: usize = 4;

/// A snapshot whose hold lasts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSource {
    pub node: NodeId,
    pub id: SnapshotId,
    /// Orders the snapshots of one node, whatever its clock says.
    pub number: u64,
    /// When the database was last in this state.
    pub dated: Timestamp,
    /// 0 if it is unknown.
    pub layout_version: u64,
    pub has_all_partitions: bool,
    /// Its row of the bucket, unless that is missing or deleted.
    pub bucket: Option<BucketRow>,
}

impl SnapshotSource {
    pub async fn read(&self, cx: &Cx, read: Read) -> Result<Answer, PeerError> {
        let answer = cx.read_snapshot(self.node, self.id, read);
        if self.node != cx.view().node {
            return answer.await;
        }
        // Only calls to other nodes time out by themselves.
        match either(answer, cx.sleep(RPC_TIMEOUT, Reason("the disk of a snapshot"))).await {
            Either::Left(answer) => answer,
            Either::Right(()) => Err(PeerError::TimedOut),
        }
    }
}

/// Answers a [`Read::Get`] or a [`Read::Scan`] from the trash of a node.
pub async fn read_trash(cx: &Cx, node: NodeId, read: Read) -> Result<Answer, PeerError> {
    let query = TrashQuery::from_read(read).ok_or(PeerError::Malformed)?;
    cx.read(node, Read::Trash(query)).await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Snapshot(usize),
    Present,
    Trash(NodeId),
}

/// Reads the dependent rows of one version.
#[derive(Clone, Copy)]
pub struct SourceReader<'a> {
    pub cx: &'a Cx,
    pub snapshots: &'a [SnapshotSource],
    /// The nodes whose trash has answered.
    pub trashes: &'a [NodeId],
    pub bucket: BucketId,
    pub key: &'a [u8],
    /// Where its object row was seen.
    pub origin: Origin,
    /// The position of that row.
    pub position: Position,
}

impl SourceReader<'_> {
    pub async fn read_payload(&self, version: VersionId, size: u64) -> Result<Bytes, Omission> {
        if size == 0 {
            return Ok(Bytes::new());
        }
        let read = Read::Get(vec![(Table::Inline, key::inline(self.position, version))]);
        let pick = |answers: &[Answer]| {
            let payload = list_values(answers, 0).find(|payload| payload.len() as u64 == size)?;
            Some(Bytes::copy_from_slice(payload))
        };
        self.find(read, Some(version), pick).await
    }

    /// At least one row of a block list. The rows begin at `offset`, and have no gap.
    pub async fn read_blocks(
        &self,
        data: VersionId,
        offset: u64,
    ) -> Result<Vec<BlockListRow>, Omission> {
        let from = key::block_list(self.position, data, offset);
        let (_, until) = key::data_range(self.position, data);
        let read = Read::Scan { table: Table::BlockList, from, until, limit: LIST_ROWS_MAX };
        self.find(read, None, |answers| pick_contiguous(answers, offset)).await
    }

    pub async fn read_parts(
        &self,
        meta: &Meta,
        manifest: &ManifestRef,
    ) -> Result<Vec<ManifestPart>, Omission> {
        let keys = manifest.page_keys(self.position).map(|key| (Table::Manifest, key));
        let pick = |answers: &[Answer]| {
            let decode = |value: &[u8]| table::decode::<ManifestRow>(Table::Manifest, value).ok();
            let list_copies = |page| list_values(answers, page).filter_map(decode).collect();
            assemble_parts(meta, manifest, (0..manifest.pages.len()).map(list_copies)).ok()
        };
        self.find(Read::Get(keys.collect()), None, pick).await
    }

    /// All sources, the likeliest first.
    fn list_sources(&self, is_payload: bool) -> Vec<Source> {
        let mut sources = match self.origin {
            Origin::Snapshot(index) => vec![Source::Snapshot(index)],
            Origin::Trash(entry) if is_payload => vec![Source::Trash(entry.node)],
            // A list moves to the trash later than its object row. In the other order, both reads
            // could miss it.
            Origin::Trash(entry) => vec![Source::Present, Source::Trash(entry.node)],
            Origin::Replica | Origin::VersionRow => vec![Source::Present],
        };
        let snapshots = (0..self.snapshots.len()).map(Source::Snapshot);
        let trashes = self.trashes.iter().copied().map(Source::Trash);
        for source in snapshots.chain([Source::Present]).chain(trashes) {
            if !sources.contains(&source) {
                sources.push(source);
            }
        }
        sources
    }

    /// Asks the sources until `pick` finds the rows in their answers. `payload_of` is the version
    /// whose payload `read` gets.
    async fn find<T>(
        &self,
        read: Read,
        payload_of: Option<VersionId>,
        pick: impl Fn(&[Answer]) -> Option<T>,
    ) -> Result<T, Omission> {
        let mut sources = self.list_sources(payload_of.is_some()).into_iter();
        let mut answers = Vec::new();
        let mut failure = None;
        let mut window = Window::new(SOURCES_IN_FLIGHT);
        if let Some(first) = sources.next() {
            window.push(self.read_source(first, read.clone(), payload_of));
        }
        while let Some(answer) = window.next_ready().await {
            match answer {
                Ok(answer) => answers.push(answer),
                Err(error) if error.is_temporary() => failure = Some(error),
                Err(error) => log::debug!("a source of an undo has failed: {error}"),
            }
            if let Some(found) = pick(&answers) {
                return Ok(found);
            }
            // The second source usually has the rows that the first lacks.
            while !window.is_full()
                && (window.is_empty() || answers.len() > 1 || failure.is_some())
                && let Some(source) = sources.next()
            {
                window.push(self.read_source(source, read.clone(), payload_of));
            }
        }
        Err(match failure {
            Some(error) => error.into(),
            None => {
                Omission::new(OmissionKind::Lost, "its metadata is no longer complete on any node")
            }
        })
    }

    async fn read_source(
        &self,
        source: Source,
        read: Read,
        payload_of: Option<VersionId>,
    ) -> Result<Answer, PeerError> {
        let cx = self.cx;
        match (source, payload_of) {
            (Source::Snapshot(index), _) => self.snapshots[index].read(cx, read).await,
            (Source::Present, _) => Box::pin(quorum::read(cx, self.position, read)).await,
            (Source::Trash(node), None) => read_trash(cx, node, read).await,
            (Source::Trash(node), Some(version)) => {
                let query =
                    TrashQuery::Payload { bucket: self.bucket, key: self.key.to_vec(), version };
                cx.read(node, Read::Trash(query)).await
            }
        }
    }
}

/// The values that the answers to a [`Read::Get`] have for its key at this index.
fn list_values(answers: &[Answer], index: usize) -> impl Iterator<Item = &[u8]> {
    answers.iter().filter_map(move |answer| {
        let Answer::Values(values) = answer else { return None };
        values.get(index)?.as_ref()?.as_slice().sound()
    })
}

fn pick_contiguous(answers: &[Answer], mut offset: u64) -> Option<Vec<BlockListRow>> {
    let mut rows = BTreeMap::new();
    for answer in answers {
        let Answer::Rows(found) = answer else { continue };
        for (row_key, value) in found {
            let at = key::parse_block_list_offset(row_key);
            // Another source may have a sound copy of a damaged row.
            let row = table::decode::<BlockListRow>(Table::BlockList, value).ok();
            rows.extend(at.zip(row));
        }
    }
    let mut contiguous = Vec::new();
    while let Some(row) = rows.remove(&offset) {
        offset += u64::from(row.len);
        contiguous.push(row);
    }
    if contiguous.is_empty() { None } else { Some(contiguous) }
}
