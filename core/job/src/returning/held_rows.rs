//! Holds back rows that are in doubt (`judge`): they were deleted elsewhere, or are the last
//! copies.
//!
//! Such a row moves to [`Table::Meta`], where no client and no other node finds it. A reference to
//! a block also stays in its table, where it keeps the file. All their data stays: the node erases
//! nothing that it has handed over, and no node drops data at their position for lack of a row. The
//! operator decides whether to publish or discard them.

use std::collections::BTreeMap;

use mews_cluster::{effect::PeerError, node::control, quorum, task::Cx, view::AgreedTime};
use mews_domain::{
    bucket::name::build_export_name,
    meta::{self, MetaRow, MetaRows},
    pager::{Pager, RowPage},
};
use mews_store::{
    Batch, Guard, Op, Outcome, Read, Rows, StoreError, Stored, Table,
    digest::{self, CompareQuery, RowKey},
    table::{
        self,
        access::BucketRow,
        key, merge,
        names::{MetaKey, MetaPrefix},
        object::ObjectRow,
    },
};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::{
    origin,
    visibility::{Fate, Obstacle, examine_rows},
};
use crate::{
    facts::references::request_restoration_op,
    gc::remains::is_listed,
    report::note,
    rows::{commit_local, get_row, malformed_key, parse_position, remove_op},
    version_name::{VersionName, build_version_name},
};

/// Exists from the operator's request to publish the rows until the last one is back in its table.
const PUBLISH_ROW: MetaRow<Publication> = MetaRow::new(MetaKey::Publish);

/// The objects and uploads that the operator has asked to publish. The marks tell them from the
/// node's other old rows, which clients may have deleted, until the next hand-over has ended.
const PUBLISHED_MARKS: MetaRows<()> = MetaRows::new(MetaPrefix::Published);

/// The progress of a publication. The stored row may have an empty value.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Publication {
    /// The held key at which the next page begins.
    #[serde(rename = "f", with = "serde_bytes")]
    from: Vec<u8>,
    /// The rows before that key, which stay held.
    #[serde(rename = "k")]
    kept: u64,
}

mews_store::impl_decode!(Publication);

/// Rows per batch: at most some 1 MiB with their payloads.
const ROWS_PER_BATCH: usize = 64;

/// The stored number of held rows. Each change of these rows checks that no other one has come
/// between.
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
            if !held.is_some_and(|held| is_later_version(table, &held, value)) {
                batch.ops.push(meta::HELD_ROWS.at(key::held_row(table, row_key)).set_op(&row));
            }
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

/// Whether a held object is another version than this row, and would win a merge. A repeated
/// recovery may fetch an earlier version from another restored node, because the table has none.
fn is_later_version(table: Table, held: &Stored, value: &[u8]) -> bool {
    let decode = |value: &[u8]| table::decode::<ObjectRow>(table, value).map(|row| row.version);
    let compare = || -> Result<bool, StoreError> {
        let (held, _) = meta::HELD_ROWS.decode(held)?;
        let winner = decode(&merge::merge_encoded(table, held.into_vec(), value.to_vec())?)?;
        Ok(winner != decode(value)?)
    };
    // A sound row replaces a damaged one.
    table == Table::Object && compare().unwrap_or(false)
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
    let RowPage { rows, next } = scan_held(cx, from).first_page().await?;
    let fates = find_fates(cx, &rows).await.unwrap_or_else(|error| {
        // The operator needs the names most while the other nodes are down.
        log::debug!("cannot compare the held objects with the store: {error}");
        BTreeMap::new()
    });
    let mut page = HeldPage { next, ..HeldPage::default() };
    for (held_key, _) in &rows {
        let (table @ (Table::Object | Table::Upload), row_key) = parse_key(held_key)? else {
            continue;
        };
        let obstacle = match fates.get(&held_key[..]) {
            Some(Fate::Present) => {
                page.present += 1;
                continue;
            }
            Some(Fate::Blocked(obstacle)) => Some(*obstacle),
            Some(Fate::Returns | Fate::ReturnsRenamed) | None => None,
        };
        page.objects.extend(describe_held(cx, table, row_key, obstacle).await?);
    }
    Ok(page)
}

fn scan_held<'a>(cx: &'a Cx, from: &[u8]) -> Pager<'a> {
    let (first, until) = key::held_range(&[]);
    Pager::local(cx, Table::Meta, (first.max(from.to_vec()), until))
}

/// The fates of the objects among these held rows, by their held keys.
async fn find_fates<'a>(cx: &Cx, rows: &'a Rows) -> Result<BTreeMap<&'a [u8], Fate>, PeerError> {
    let objects = rows.iter().filter_map(|(held_key, value)| {
        let (Table::Object, row_key) = key::parse_held_row(held_key)? else { return None };
        let (value, _) = meta::HELD_ROWS.decode(value).ok()?;
        let row = table::decode(Table::Object, &value[..]).ok()?;
        Some((&held_key[..], (row_key, row)))
    });
    let (held_keys, objects): (Vec<_>, Vec<_>) = objects.unzip();
    let findings = Box::pin(examine_rows(cx, &objects)).await?;
    Ok(held_keys.into_iter().zip(findings.into_iter().map(|finding| finding.fate)).collect())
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
        PUBLISH_ROW.save(cx, &Publication::default()).await?;
    }
    Ok(has_rows)
}

/// If the operator has asked for it, puts a page of rows back into their tables, in one batch with
/// `progress`. Other nodes fetch them from there, or get them in the next hand-over. Returns false
/// if there was nothing to do.
///
/// An object that would not become readable stays held, because a merge would drop its data.
pub(crate) async fn publish_page(cx: &Cx, progress: Op) -> Result<bool, PeerError> {
    let Some(request) = PUBLISH_ROW.read_encoded(cx).await? else { return Ok(false) };
    let Publication { from, mut kept } = PUBLISH_ROW.decode(&request).unwrap_or_default();
    let count = DoubtfulCount::read(cx).await?;
    let page = scan_held(cx, &from).limit_at_most(ROWS_PER_BATCH).first_page().await?;
    let fates = find_fates(cx, &page.rows).await?;
    let mut ops = vec![progress, origin::mark_foreign_op(cx), request_restoration_op()];
    let mut released = 0;
    for (held_key, value) in &page.rows {
        ops.extend(build_mark_key(held_key).map(|mark| PUBLISHED_MARKS.at(mark).set_op(&())));
        match fates.get(&held_key[..]) {
            Some(Fate::Blocked(_)) => {
                kept += 1;
                continue;
            }
            Some(Fate::Present) => {}
            Some(Fate::Returns | Fate::ReturnsRenamed) | None => {
                match plan_publication(cx, held_key, value) {
                    Ok(op) => ops.push(op),
                    Err(error) => {
                        note!("cannot restore a held row, so it stays held: {error}");
                        kept += 1;
                        continue;
                    }
                }
            }
        }
        ops.push(remove_op(Table::Meta, held_key.clone()));
        released += 1;
    }
    let is_last = page.next.is_none();
    ops.push(match page.next {
        Some(from) => PUBLISH_ROW.set_op(&Publication { from, kept }),
        None => PUBLISH_ROW.remove_op(),
    });
    let left = if is_last { kept } else { count.rows().saturating_sub(released).max(1) };
    let batch = Batch::new(cx.now().wall, ops).with_guard(PUBLISH_ROW.guard_encoded(Some(request)));
    count.commit(cx, batch, left).await?;
    if is_last {
        cx.ask(control::AskPeersToSync).await;
    }
    Ok(true)
}

/// `None` unless the held row is an object or an upload.
fn build_mark_key(held_key: &[u8]) -> Option<Vec<u8>> {
    let (table, row_key) = key::parse_held_row(held_key)?;
    matches!(table, Table::Object | Table::Upload).then(|| key::published_mark(table, row_key))
}

/// The number of held rows, without the objects and uploads that no publication has covered.
pub(crate) async fn count_unrestorable(cx: &Cx) -> Result<u64, PeerError> {
    let mut count = count_rows(cx).await?;
    let mut pager = scan_held(cx, &[]);
    while let Some(rows) = pager.next_page().await? {
        let keys = rows.iter().filter_map(|(held_key, _)| build_mark_key(held_key));
        let keys: Vec<_> = keys.map(|mark| (Table::Meta, mark)).collect();
        let marks = quorum::get_local(cx, keys).await?;
        count = count.saturating_sub(marks.iter().filter(|mark| mark.is_none()).count() as u64);
    }
    Ok(count)
}

/// Call when the hand-over that follows a publication has ended.
pub(crate) async fn remove_marks(cx: &Cx) -> Result<(), PeerError> {
    let mut pager = Pager::local(cx, Table::Meta, key::published_range());
    while let Some(rows) = pager.next_page().await? {
        let ops = rows.into_iter().map(|(mark, _)| remove_op(Table::Meta, mark));
        commit_local(cx, ops.collect()).await?;
    }
    Ok(())
}

fn plan_publication(cx: &Cx, held_key: &[u8], held_value: &Stored) -> Result<Op, PeerError> {
    let (table, row_key) = parse_key(held_key)?;
    let (value, inline) = meta::HELD_ROWS.decode(held_value)?;
    let mut value = ByteBuf::into_vec(value);
    if table == Table::Object {
        // A time in the future would also overrule later deletions.
        let published_at = cx.view().agreed_time(cx.now()).map(AgreedTime::date);
        value = table::encode(&ObjectRow { published_at, ..table::decode(table, &value)? });
    }
    let inline = digest::to_inline_bytes(inline);
    Ok(Op::Merge { table, key: row_key.to_vec(), value, inline })
}

/// Deletes the rows. The offload or the operator's repairs then drop their data. Returns their
/// number.
pub async fn discard_rows(cx: &Cx) -> Result<u64, PeerError> {
    commit_local(cx, vec![PUBLISH_ROW.remove_op()]).await?;
    let mut discarded = 0;
    loop {
        let (rows, is_last) = discard_page(cx).await?;
        discarded += rows;
        if is_last {
            return Ok(discarded);
        }
    }
}

/// What a discard changes in the table that a held row came from.
async fn plan_discard(
    cx: &Cx,
    held_key: &[u8],
    held_value: &Stored,
) -> Result<Option<Op>, PeerError> {
    let (table, row_key) = parse_key(held_key)?;
    // A holder's reference has spread, and is the repairs' business.
    if table != Table::BlockRef
        || cx.view().ring.holds(cx.view().node, parse_position(table, row_key)?)
    {
        return Ok(None);
    }
    // If another node has published its object meanwhile, the next hand-over sends it.
    // A damaged row names no list, so its reference is left to that hand-over.
    let Ok((reference, _)) = meta::HELD_ROWS.decode(held_value) else { return Ok(None) };
    let is_needed = is_listed(cx, row_key, &reference).await?;
    Ok((!is_needed).then_some(Op::Forget { table, key: row_key.to_vec() }))
}

/// Deletes the first page of held rows. Returns their number, and whether they were the last.
async fn discard_page(cx: &Cx) -> Result<(u64, bool), PeerError> {
    let count = DoubtfulCount::read(cx).await?;
    let page = scan_held(cx, &[]).limit_at_most(ROWS_PER_BATCH).first_page().await?;
    let released = page.rows.len() as u64;
    let is_last = page.next.is_none();
    let mut ops = Vec::new();
    for (held_key, value) in page.rows {
        ops.extend(plan_discard(cx, &held_key, &value).await?);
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
