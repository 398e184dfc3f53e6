//! Keeps the buckets and names of a returning node from hiding objects, before it hands them over.
//!
//! A deleted bucket wins each merge, and so does the later of two aliases. Either would hide
//! objects that the deleting or naming side has never seen. The steps here change only local rows,
//! which the [hand-over](super::hand_over) then sends. Each step can be repeated, and the stamps of
//! names derive from the rows, so that several returning nodes agree.

use mews_base::{
    id::{BucketId, Position},
    time::{Stamp, Timestamp},
};
use mews_cluster::{effect::PeerError, node::pace::WorkKind, quorum, task::Cx};
use mews_domain::{bucket::name::build_new_name, pager::Pager};
use mews_store::{
    Op, Rows, Table,
    table::{
        self,
        access::{AliasRow, BucketRow, Lww, is_internal_alias},
        key,
        merge::Row,
        object::{Content, ObjectRow},
    },
};

use crate::{
    facts::received::Received,
    pacing::rest_after_page,
    returning::history::record_bucket_change,
    returning::{
        copies::{Copies, compare_page, page_through},
        local_aliases::{plan_new_local_names, settle_local_aliases},
        visibility::read_one,
    },
    rows::{commit_local, get_row, remove_op},
};

pub(super) async fn settle_buckets(cx: &Cx, received: Received) -> Result<(), PeerError> {
    // The buckets of a node with a role spread by anti-entropy.
    if cx.view().has_role() {
        return Ok(());
    }
    let mut buckets = page_through(cx, Table::Bucket);
    while let Some(page) = compare_page::<BucketRow>(&mut buckets, |_| true).await? {
        for Copies { row_key, ours, theirs } in page {
            if let (Some(id), Some(theirs)) = (BucketId::from_slice(&row_key), theirs)
                && ours.deleted
                && !theirs.deleted
            {
                // No lag of clocks applies, because an earlier time would revive deleted objects.
                limit_deletion(cx, id, &theirs, received.until).await?;
            }
        }
    }
    let mut aliases = page_through(cx, Table::Alias);
    while let Some(page) = compare_page::<AliasRow>(&mut aliases, |_| true).await? {
        for Copies { row_key, ours, theirs } in page {
            if let (Ok(name), Some(theirs)) = (str::from_utf8(&row_key), theirs)
                && ours != theirs
                && !is_internal_alias(name)
            {
                yield_name(cx, name, ours, theirs).await?;
            }
        }
    }
    let mut buckets = page_through(cx, Table::Bucket);
    while let Some(page) = compare_page::<BucketRow>(&mut buckets, |_| true).await? {
        for Copies { row_key, ours, theirs } in page {
            let row = theirs.into_iter().fold(ours.clone(), Row::merge);
            let Some(id) = BucketId::from_slice(&row_key) else { continue };
            if row.deleted {
                continue;
            }
            if row.aliases != ours.aliases {
                // Another returning node may have renamed it. Held objects go by the local name.
                commit_local(cx, vec![Op::merge(id.0, &row)]).await?;
            }
            replace_lost_names(cx, id, row).await?;
        }
    }
    settle_local_aliases(cx, received).await
}

/// Replaces the deletion of a bucket that only this node has deleted by one of the objects that
/// both sides knew. That is done even if the holders have no new object in it, because a client may
/// write one at any moment.
async fn limit_deletion(
    cx: &Cx,
    id: BucketId,
    bucket: &BucketRow,
    received: Timestamp,
) -> Result<(), PeerError> {
    for mut pager in scan_shards(cx, id, bucket) {
        while let Some(page) = pager.next_page().await? {
            let mut rows = list_undeleted(cx, page).await?;
            // The holders replace a current version themselves once its version row is deleted.
            rows.retain(|(row_key, row)| key::is_version(row_key) || row.slot.is_none());
            rows.retain(|(_, row)| is_written_before(row, received));
            let ops = rows.into_iter().map(|(row_key, row)| {
                // The tombstone directly follows the row, so it deletes no later write.
                let version = cx.new_version_after(row.stamp());
                let tombstone = ObjectRow::self_copy(&row, version, Content::Deleted);
                Op::merge(row_key, &ObjectRow { slot: None, ..tombstone })
            });
            commit_local(cx, ops.collect()).await?;
            rest_after_page(&pager, WorkKind::Maintenance).await;
        }
    }
    let name = bucket.find_last_name().map_or_else(|| id.to_string(), str::to_owned);
    let mut row = bucket.clone();
    let mut ops = vec![remove_op(Table::Bucket, id.0.to_vec())];
    // If this side has created another bucket of the same name, an emptied one must not take that
    // name back. The commit below has both changes, because a repetition would not get here again.
    if !has_new_objects(cx, id, bucket, received).await? {
        for (name, Lww { at, value }) in list_reused_names(cx, id, bucket).await? {
            if let Some(op) = plan_new_name(cx, (id, &mut row), &name, at).await? {
                // The holders may have renewed their alias after this side has reused the name.
                let kept = AliasRow { bucket: Lww { at: Stamp(at.0.saturating_add(1)), value } };
                ops.extend([op, Op::merge(name.as_str(), &kept)]);
            }
        }
        ops.extend(plan_new_local_names(cx, id).await?);
    }
    ops.push(Op::merge(id.0, &row));
    commit_local(cx, ops).await?;
    let change = "it was deleted on this node, but stays with any new objects of the other nodes";
    record_bucket_change(cx, (id, &name), change);
    Ok(())
}

/// A long copy has its stamp from its start, and its date from its commit.
fn is_written_before(row: &ObjectRow, time: Timestamp) -> bool {
    row.stamp().wall().max(row.date.unwrap_or_default()) < time
}

/// The names of a bucket that this node has given to another one. Each has that other bucket, and
/// the latest stamp of either side.
async fn list_reused_names(
    cx: &Cx,
    id: BucketId,
    bucket: &BucketRow,
) -> Result<Vec<(String, Lww<Option<BucketId>>)>, PeerError> {
    let mut reused = Vec::new();
    for name in bucket.global_aliases() {
        let Some(ours) = get_row::<AliasRow>(cx, Table::Alias, name.as_bytes()).await? else {
            continue;
        };
        if ours.bucket.value.is_some_and(|other| other != id) {
            let theirs = read_one::<AliasRow>(cx, name.as_bytes()).await?;
            let renewed_at = theirs.map_or_default(|it| it.bucket.at);
            let at = ours.bucket.at.max(renewed_at).max(bucket.aliases[name].at);
            reused.push((name.to_owned(), Lww { at, value: ours.bucket.value }));
        }
    }
    Ok(reused)
}

async fn has_new_objects(
    cx: &Cx,
    id: BucketId,
    bucket: &BucketRow,
    received: Timestamp,
) -> Result<bool, PeerError> {
    let is_new =
        |row: &ObjectRow| row.content.meta().is_some() && !is_written_before(row, received);
    for mut pager in scan_shards(cx, id, bucket) {
        while let Some(page) = pager.next_page().await? {
            if list_undeleted(cx, page).await?.iter().any(|(_, row)| is_new(row)) {
                return Ok(true);
            }
            rest_after_page(&pager, WorkKind::Maintenance).await;
        }
    }
    Ok(false)
}

/// Scans of the holders' objects and versions.
fn scan_shards<'a>(cx: &'a Cx, id: BucketId, bucket: &BucketRow) -> Vec<Pager<'a>> {
    let shards = bucket.all_shards().into_iter();
    let shards = shards.flat_map(|shard| [shard, shard | Position::VERSIONS_FLAG]);
    let scan = |shard| {
        let range = key::prefix_range(key::shard_prefix(id, shard));
        Pager::quorum(cx, Position::of_shard(id, shard), Table::Object, range)
    };
    shards.map(scan).collect()
}

/// The objects and delete markers among these rows of the holders that no local row replaces.
async fn list_undeleted(cx: &Cx, theirs: Rows) -> Result<Vec<(Vec<u8>, ObjectRow)>, PeerError> {
    let table = Table::Object;
    let keys = theirs.iter().map(|(row_key, _)| (table, row_key.clone())).collect();
    let ours = quorum::get_local(cx, keys).await?;
    let mut rows = Vec::new();
    for ((row_key, theirs), ours) in theirs.into_iter().zip(ours) {
        // No client gets a row that is damaged on a whole quorum.
        let Ok(theirs) = table::decode::<ObjectRow>(table, &theirs) else { continue };
        let ours = ours.and_then(|ours| table::decode::<ObjectRow>(table, &ours).ok());
        let is_replaced = ours.is_some_and(|ours| ours.write_order() > theirs.write_order());
        if theirs.content != Content::Deleted && !is_replaced {
            rows.push((row_key, theirs));
        }
    }
    Ok(rows)
}

/// Merges the holders' alias. Their bucket keeps the name, unless this side has removed the name
/// from that very bucket.
async fn yield_name(
    cx: &Cx,
    name: &str,
    ours: AliasRow,
    theirs: AliasRow,
) -> Result<(), PeerError> {
    let owner = theirs.bucket.value;
    let mut alias = ours.merge(theirs);
    if let Some(id) = owner
        && alias.bucket.value != owner
    {
        let ours = get_row::<BucketRow>(cx, Table::Bucket, &id.0).await?;
        let theirs = read_one::<BucketRow>(cx, &id.0).await?;
        let bucket = ours.into_iter().chain(theirs).reduce(Row::merge);
        if bucket.is_some_and(|it| !it.deleted && it.global_aliases().any(|used| used == name)) {
            alias.bucket = Lww { at: Stamp(alias.bucket.at.0.saturating_add(1)), value: owner };
        }
    }
    commit_local(cx, vec![Op::merge(name, &alias)]).await
}

/// Gives a bucket a new name for each one that no longer leads to it.
async fn replace_lost_names(cx: &Cx, id: BucketId, mut row: BucketRow) -> Result<(), PeerError> {
    let names: Vec<String> = row.global_aliases().map(str::to_owned).collect();
    for name in names {
        let alias = get_row::<AliasRow>(cx, Table::Alias, name.as_bytes()).await?;
        let Some(AliasRow { bucket: alias }) = alias else { continue };
        // An earlier alias only lags behind the bucket's row.
        if alias.value == Some(id) || alias.at < row.aliases[&name].at {
            continue;
        }
        if let Some(op) = plan_new_name(cx, (id, &mut row), &name, alias.at).await? {
            commit_local(cx, vec![Op::merge(id.0, &row), op]).await?;
        }
    }
    Ok(())
}

/// Replaces `name` in the bucket's row, and returns the change for the alias of its new name.
/// `None` if that name is taken too. The bucket has lost its name at the stamp `lost_at`.
async fn plan_new_name(
    cx: &Cx,
    (id, row): (BucketId, &mut BucketRow),
    name: &str,
    lost_at: Stamp,
) -> Result<Option<Op>, PeerError> {
    let new_name = build_new_name(name, id);
    let ours = get_row::<AliasRow>(cx, Table::Alias, new_name.as_bytes()).await?;
    let theirs = read_one::<AliasRow>(cx, new_name.as_bytes()).await?;
    let former = ours.into_iter().chain(theirs).reduce(Row::merge).map_or_default(|it| it.bucket);
    if former.value.is_some_and(|other| other != id) {
        let change = format!(
            "other buckets have its name and {new_name}; name the bucket {id} with mews bucket \
             alias"
        );
        record_bucket_change(cx, (id, name), &change);
        return Ok(None);
    }
    let at = Stamp(lost_at.max(former.at).0.saturating_add(1));
    row.aliases.insert(name.to_owned(), Lww { at, value: false });
    row.aliases.insert(new_name.clone(), Lww { at, value: true });
    let change = format!("another bucket has taken its name, so it is now called {new_name}");
    record_bucket_change(cx, (id, name), &change);
    Ok(Some(Op::merge(new_name.as_str(), &AliasRow { bucket: Lww { at, value: Some(id) } })))
}
