//! Pulls a range of which this node lacks most objects, in the order in which the peer has stored
//! them.
//!
//! Rows are stored by key, and inline payloads by version. Fetched with its row, each payload would
//! cost the peer a random page. So the rows come first and wait in memory, and the payloads follow
//! by version. Each row is still committed together with its payload.

use std::collections::BTreeSet;

use mews_base::{
    id::{NodeId, Position, VersionId},
    sort,
};
use mews_store::{
    Encoded, Guard, Stored, Table,
    digest::{CompareQuery, KeyRange, RowHash, RowKey},
    table::{
        self, key,
        object::{Content, ObjectRow},
    },
};
use serde_bytes::ByteBuf;

use super::{
    SyncError, SyncRun,
    compare::{PAGE_BYTES, merge_op, unexpected_response},
};

/// Waiting rows are lost if the connection breaks. So they are at most what the line carries in
/// this many seconds.
const WAITING_SECONDS_MAX: usize = 16;

/// The key and the value of a peer's row.
type PeerRow = (RowKey, ByteBuf);

/// The row of an inline object, without its payload.
struct WaitingRow {
    position: Position,
    version: VersionId,
    size: u64,
    row: PeerRow,
}

fn hash_row((row_key, value): &(RowKey, impl Encoded)) -> (RowKey, RowHash) {
    (row_key.clone(), RowHash::of(row_key, value.as_stored()))
}

/// The first rows: those whose payloads make one answer, and at least one.
fn take_page(rows: &[WaitingRow], rows_max: usize, bytes_max: usize) -> &[WaitingRow] {
    let mut bytes = 0_u64;
    let fitting = rows.iter().take(rows_max).take_while(|row| {
        let has_room = bytes < bytes_max as u64;
        bytes = bytes.saturating_add(row.size);
        has_room && row.position == rows[0].position
    });
    &rows[..fitting.count()]
}

impl SyncRun<'_> {
    /// Fetches the objects of a range that this node lacks or has differently.
    pub(super) async fn pull_objects(
        &mut self,
        peer: NodeId,
        (from, until): KeyRange,
    ) -> Result<(), SyncError> {
        let mut next = Some(from);
        while next.is_some() {
            let guard = self.collection_guard().await?;
            let room = self.limit_bytes(peer) * WAITING_SECONDS_MAX;
            let room = room.min(self.limits().waiting_bytes.div_ceil(self.concurrent_searches));
            let mut waiting = Vec::new();
            let mut bytes = 0;
            while bytes < room
                && let Some(from) = next.take()
            {
                let began = self.cx.now().mono;
                let rows = self.read_objects(peer, (from, until.clone())).await?;
                next = rows.last().map(|(last, _)| key::successor(last).into());
                for inline in self.merge_unless_inline(peer, rows, &guard).await? {
                    bytes += size_of::<WaitingRow>() + inline.row.0.len() + inline.row.1.len();
                    waiting.push(inline);
                }
                self.rest_after_page(peer, began).await;
            }
            sort::by_key(&mut waiting, |row| (row.position, row.version));
            let mut rest = &waiting[..];
            while !rest.is_empty() {
                let began = self.cx.now().mono;
                let bytes = self.limit_bytes(peer).min(PAGE_BYTES);
                let page = take_page(rest, self.limits().page_rows, bytes);
                self.pull_payloads(peer, page, &guard).await?;
                rest = &rest[page.len()..];
                self.rest_after_page(peer, began).await;
            }
        }
        Ok(())
    }

    async fn read_objects(
        &self,
        peer: NodeId,
        range: KeyRange,
    ) -> Result<Vec<(RowKey, Stored)>, SyncError> {
        // Adjacent rows share their pages, so more of them fit into the time of a question.
        let limit = 4 * self.limits().page_rows;
        let bytes = self.limit_bytes(peer).min(PAGE_BYTES);
        let answer =
            self.send_question(peer, CompareQuery::Objects { range, limit, bytes }).await?;
        answer.into_objects().ok_or_else(|| SyncError::Peer(unexpected_response()))
    }

    /// Merges the missing rows that need no payload, and returns the other missing ones.
    async fn merge_unless_inline(
        &mut self,
        peer: NodeId,
        rows: Vec<(RowKey, Stored)>,
        guard: &Guard,
    ) -> Result<Vec<WaitingRow>, SyncError> {
        let missing = self.find_missing(Table::Object, rows.iter().map(hash_row).collect()).await?;
        let missing = BTreeSet::from_iter(missing);
        let mut waiting = Vec::new();
        let mut complete = Vec::new();
        let mut damaged = Vec::new();
        for row in rows.into_iter().filter(|(row_key, _)| missing.contains(row_key)) {
            let (row_key, Stored::Sound(value)) = row else {
                damaged.push(hash_row(&row));
                continue;
            };
            let row = (row_key, RowKey::from(value));
            match (key::position_of(&row.0), table::decode::<ObjectRow>(Table::Object, &row.1)) {
                (Some(position), Ok(ObjectRow { version, content: Content::Inline(meta), .. })) => {
                    waiting.push(WaitingRow { position, version, size: meta.size, row });
                }
                (Some(_), Ok(_)) => complete.push((row, None)),
                (None, _) | (_, Err(_)) => damaged.push(hash_row(&row)),
            }
        }
        self.merge_objects(peer, complete, guard).await?;
        self.pull_listed(peer, Table::Object, &damaged).await?;
        Ok(waiting)
    }

    /// Fetches the payloads of rows of one position, and merges both.
    async fn pull_payloads(
        &mut self,
        peer: NodeId,
        rows: &[WaitingRow],
        guard: &Guard,
    ) -> Result<(), SyncError> {
        let payloads = if self.collection_guard().await? == *guard {
            let versions = rows.iter().map(|row| (row.version, row.size)).collect();
            let question = CompareQuery::Payloads { position: rows[0].position, versions };
            let payloads = self.send_question(peer, question).await?.into_payloads();
            let payloads = payloads.filter(|payloads| payloads.len() == rows.len());
            payloads.ok_or_else(|| SyncError::Peer(unexpected_response()))?
        } else {
            // The merge would be refused.
            vec![None; rows.len()]
        };
        let mut complete = Vec::new();
        let mut outdated = Vec::new();
        for (WaitingRow { row, .. }, payload) in rows.iter().zip(payloads) {
            match payload {
                Some(payload) => complete.push((row.clone(), Some(payload))),
                None => outdated.push(hash_row(row)),
            }
        }
        self.merge_objects(peer, complete, guard).await?;
        self.pull_listed(peer, Table::Object, &outdated).await.map(drop)
    }

    /// Merges rows with their payloads. If the guard fails, fetches the remaining ones again.
    async fn merge_objects(
        &mut self,
        peer: NodeId,
        rows: Vec<(PeerRow, Option<ByteBuf>)>,
        guard: &Guard,
    ) -> Result<(), SyncError> {
        let hashes: Vec<_> = rows.iter().map(|(row, _)| hash_row(row)).collect();
        let ops: Vec<_> = rows
            .into_iter()
            .map(|((row_key, value), payload)| merge_op(Table::Object, row_key, (value, payload)))
            .collect();
        self.fetch_manifests(peer, &ops).await?;
        let merged = self.merge_rows(peer, ops, guard.clone()).await?;
        self.pulled += merged as u64;
        self.cx.view().metrics.table(Table::Object).received.add(merged as u64);
        self.pull_listed(peer, Table::Object, &hashes[merged..]).await.map(drop)
    }
}
