//! Holds back rows that are in doubt (`judge`): they were deleted elsewhere, or are the last copies.
//!
//! Such a row moves to [`Table::Meta`], where no client and no other node finds it. A reference to a block also stays in
//! its table, where it keeps the file. All their data stays: the node erases nothing that it has handed over, and no node
//! drops data at their position for lack of a row. The operator decides whether to publish or discard them.

use mews_cluster::{effect::PeerError, node::control, quorum, task::Cx};
use mews_domain::{
    bucket::name::build_export_name,
    meta::{self, MetaRow},
    pager::Pager,
};
use mews_store::{
    Batch, Guard, Op, Outcome, Read, Stored, Table,
    digest::{self, CompareQuery, RowKey},
    table::{access::BucketRow, key, names::MetaKey},
};
use serde_bytes::ByteBuf;

use super::{origin, visibility::Obstacle};
use crate::{
    facts::references::request_restoration_op,
    gc::remains::is_listed,
    rows::{commit_local, get_row, malformed_key, parse_position, remove_op},
    version_name::{VersionName, build_version_name},
};

/// Exists from the operator's request to publish the rows until the last one is back in its table.
const PUBLISH_ROW: MetaRow<()> = MetaRow::new(MetaKey::Publish);

/// Rows per batch: at most some 1 MiB with their payloads.
const ROWS_PER_BATCH: usize = 64;

/// The stored number of held rows. Each change of these rows checks that no other one has come between.
struct DoubtfulCount(Option<Stored>);

impl DoubtfulCount {
    async fn read(cx: &Cx) -> Result<Self, PeerError> {
        meta::HELD_COUNT.read_encoded(cx).await.map(Self)
    }

    /// A damaged number counts as one, so that the data stays.
    fn rows(&self) -> u64 {
        self.0.as_ref().map_or(0, |value| meta::HELD_COUNT.decode(value).unwrap_or(1))
    }

    /// Commits a batch after which so many rows are held.
    async fn commit(self, cx: &Cx, mut batch: Batch, rows: u64) -> Result<(), PeerError> {
        batch.ops.push(match rows {
            0 => meta::HELD_COUNT.remove_op(),
            rows => meta::HELD_COUNT.set_op(&rows),
        });
        batch.guards.push(meta::HELD_COUNT.guard_encoded(self.0));
        match cx.commit(cx.view().node, batch).await? {
            Outcome::Applied(_) => Ok(()),
            // A client or the operator has changed one of them just now.
            Outcome::Refused { .. } => Err(PeerError::Busy),
        }
    }
}

/// Holds back the rows of a table at these keys, unless they have other values by now.
pub(crate) async fn hold_back(
    cx: &Cx,
    table: Table,
    rows: &[(&[u8], &[u8])],
) -> Result<(), PeerError> {
    debug_assert!(
        rows.is_empty() || digest::SHARDED_TABLES.contains(&table),
        "held rows are found by their position"
    );
    for rows in rows.chunks(ROWS_PER_BATCH) {
        let count = DoubtfulCount::read(cx).await?;
        let keys = rows.iter().map(|(row_key, _)| RowKey::from(row_key.to_vec())).collect();
        let question = CompareQuery::Rows { table, keys, bytes: usize::MAX };
        let found = quorum::read_local(cx, Read::Compare(question)).await?;
        let found = found.into_compared().into_rows().unwrap_or_default();
        let keys = rows.iter().map(|(row_key, _)| (Table::Meta, key::held_row(table, row_key)));
        let held = quorum::get_local(cx, keys.collect()).await?;
        let mut batch = Batch::new(cx.now().wall, Vec::new());
        let mut total = count.rows();
        for (((row_key, value), row), held) in rows.iter().zip(found).zip(held) {
            let Some(row) = row.filter(|(stored, _)| stored[..] == **value) else { continue };
            total += u64::from(held.is_none());
            batch.ops.push(meta::HELD_ROWS.at(key::held_row(table, row_key)).set_op(&row));
            if table != Table::BlockRef {
                batch.ops.push(Op::Forget { table, key: row_key.to_vec() });
            }
            let key = row_key.to_vec();
            let value = Stored::Sound(value.to_vec());
            batch.guards.push(Guard::Unchanged { table, key, value });
        }
        if total > count.rows() {
            // A request to publish was about the rows that were held then.
            batch.ops.push(PUBLISH_ROW.remove_op());
        }
        count.commit(cx, batch, total).await?;
    }
    Ok(())
}

pub async fn count_rows(cx: &Cx) -> Result<u64, PeerError> {
    Ok(DoubtfulCount::read(cx).await?.rows())
}

/// A held object, version or upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldObject {
    pub name: VersionName,
    /// The bucket in which an export of this node has the object.
    pub export_name: String,
    pub obstacle: Option<Obstacle>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeldPage {
    pub objects: Vec<HeldObject>,
    /// The number of objects that are left out, because the store has the same contents.
    pub present: u64,
    /// The key at which the next page begins.
    pub next: Option<Vec<u8>>,
}

/// The objects and uploads on a page of held rows, also those of deleted buckets.
pub async fn list_held(cx: &Cx, from: &[u8]) -> Result<HeldPage, PeerError> {
    let (first, until) = key::held_range(&[]);
    let range = (first.max(from.to_vec()), until);
    let page = Pager::local(cx, Table::Meta, range).first_page().await?;
    let mut objects = Vec::new();
    for (held_key, _) in &page.rows {
        if let (table @ (Table::Object | Table::Upload), row_key) = parse_key(held_key)? {
            objects.extend(describe_held(cx, table, row_key, None).await?);
        }
    }
    Ok(HeldPage { objects, present: 0, next: page.next })
}

/// `None` if this node has no row of the bucket.
async fn describe_held(
    cx: &Cx,
    table: Table,
    row_key: &[u8],
    obstacle: Option<Obstacle>,
) -> Result<Option<HeldObject>, PeerError> {
    let place = key::bucket_of(row_key).zip(key::parse_shard_and_key(table, row_key));
    let (id, (_, key)) = place.ok_or_else(|| malformed_key(table, row_key))?;
    let Some(bucket) = get_row::<BucketRow>(cx, Table::Bucket, &id.0).await? else {
        return Ok(None);
    };
    let bucket_name = bucket.find_last_name().map_or_else(|| id.to_string(), str::to_owned);
    let name = build_version_name(bucket_name, table, row_key, &key);
    Ok(Some(HeldObject { name, export_name: build_export_name(id, &bucket), obstacle }))
}

/// Lets [`Job::Offload`](crate::Job::Offload) publish the rows. Returns false if there are none.
pub async fn request_publication(cx: &Cx) -> Result<bool, PeerError> {
    let has_rows = count_rows(cx).await? > 0;
    if has_rows {
        PUBLISH_ROW.save(cx, &()).await?;
    }
    Ok(has_rows)
}

/// If the operator has asked for it, puts a page of rows back into their tables, in one batch with `progress`. Other
/// nodes fetch them from there, or get them in the next hand-over. Returns false if there was nothing to do.
pub(crate) async fn publish_page(cx: &Cx, progress: Op) -> Result<bool, PeerError> {
    if !PUBLISH_ROW.exists(cx).await? {
        return Ok(false);
    }
    let ops = vec![progress, origin::mark_foreign_op(cx), request_restoration_op()];
    let (_, is_last) = release_page(cx, ops, Decision::Publish).await?;
    if is_last {
        cx.ask(control::AskPeersToSync).await;
    }
    Ok(true)
}

/// Deletes the rows. The offload or the operator's repairs then drop their data. Returns their number.
pub async fn discard_rows(cx: &Cx) -> Result<u64, PeerError> {
    commit_local(cx, vec![PUBLISH_ROW.remove_op()]).await?;
    let mut discarded = 0;
    loop {
        let (rows, is_last) = release_page(cx, Vec::new(), Decision::Discard).await?;
        discarded += rows;
        if is_last {
            return Ok(discarded);
        }
    }
}

/// What the operator has decided about the held rows.
#[derive(Clone, Copy)]
enum Decision {
    Publish,
    Discard,
}

/// What the decision changes in the table that a held row came from.
async fn plan_release(
    cx: &Cx,
    decision: Decision,
    held_key: &[u8],
    held_value: &Stored,
) -> Result<Option<Op>, PeerError> {
    let (table, row_key) = parse_key(held_key)?;
    let key = row_key.to_vec();
    if let Decision::Publish = decision {
        let (value, inline) = meta::HELD_ROWS.decode(held_value)?;
        let value = ByteBuf::into_vec(value);
        let inline = digest::to_inline_bytes(inline);
        return Ok(Some(Op::Merge { table, key, value, inline }));
    }
    // A holder's reference has spread, and is the repairs' business.
    if table != Table::BlockRef
        || cx.view().ring.holds(cx.view().node, parse_position(table, row_key)?)
    {
        return Ok(None);
    }
    // If another node has published its object meanwhile, the next hand-over sends it.
    let (reference, _) = meta::HELD_ROWS.decode(held_value)?;
    let is_needed = is_listed(cx, row_key, &reference).await?;
    Ok((!is_needed).then_some(Op::Forget { table, key }))
}

/// Carries out the decision for the first page of held rows, in one batch with `ops`. Returns their number, and whether
/// they were the last.
async fn release_page(
    cx: &Cx,
    mut ops: Vec<Op>,
    decision: Decision,
) -> Result<(u64, bool), PeerError> {
    let count = DoubtfulCount::read(cx).await?;
    let pager = Pager::local(cx, Table::Meta, key::held_range(&[]));
    let page = pager.limit_at_most(ROWS_PER_BATCH).first_page().await?;
    let released = page.rows.len() as u64;
    let is_last = page.next.is_none();
    for (held_key, value) in page.rows {
        ops.extend(plan_release(cx, decision, &held_key, &value).await?);
        ops.push(remove_op(Table::Meta, held_key));
    }
    ops.extend(is_last.then(|| PUBLISH_ROW.remove_op()));
    let left = if is_last { 0 } else { count.rows().saturating_sub(released).max(1) };
    count.commit(cx, Batch::new(cx.now().wall, ops), left).await?;
    Ok((released, is_last))
}

fn parse_key(held_key: &[u8]) -> Result<(Table, &[u8]), PeerError> {
    key::parse_held_row(held_key).ok_or_else(|| malformed_key(Table::Meta, held_key))
}
