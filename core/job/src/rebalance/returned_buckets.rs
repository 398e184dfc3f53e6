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
use mews_cluster::{
    effect::PeerError,
    node::pace::WorkKind,
    quorum::{self, FULL_COPY_PAGE},
    task::Cx,
};
use mews_domain::{bucket::name::build_new_name, pager::Pager};
use mews_store::{
    Op, Rows, Table,
    table::{
        self,
        access::{AccessKeyRow, AliasRow, BucketRow, Lww, is_internal_alias},
        key,
        merge::Row,
        object::{Content, ObjectRow},
    },
};

use crate::{
    pacing::rest_after_page,
    returning::visibility::{read_at_holders, read_one},
    rows::{commit_local, get_row, remove_op},
};

/// Objects from before `received` were known to both sides.
pub(super) async fn settle_buckets(cx: &Cx, received: Timestamp) -> Result<(), PeerError> {
    // The buckets of a node with a role spread by anti-entropy.
    if cx.view().has_role() {
        return Ok(());
    }
    let mut buckets = page_through(cx, Table::Bucket);
    while let Some(page) = compare_page::<BucketRow>(&mut buckets).await? {
        for Copies { row_key, ours, theirs } in page {
            if let (Some(id), Some(theirs)) = (BucketId::from_slice(&row_key), theirs)
                && ours.deleted
                && !theirs.deleted
            {
                limit_deletion(cx, id, &theirs, received).await?;
            }
        }
    }
    let mut aliases = page_through(cx, Table::Alias);
    while let Some(page) = compare_page::<AliasRow>(&mut aliases).await? {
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
    while let Some(page) = compare_page::<BucketRow>(&mut buckets).await? {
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
    let mut keys = page_through(cx, Table::AccessKey);
    while let Some(page) = compare_page::<AccessKeyRow>(&mut keys).await? {
        for copies in page {
            yield_local_names(cx, copies, received).await?;
        }
    }
    Ok(())
}

/// A row of this node, and that of the holders.
struct Copies<R> {
    row_key: Vec<u8>,
    ours: R,
    theirs: Option<R>,
}

fn page_through(cx: &Cx, table: Table) -> Pager<'_> {
    Pager::local(cx, table, key::ALL).limit_at_most(FULL_COPY_PAGE)
}

/// Leaves out rows that do not decode, because the hand-over reports them.
async fn compare_page<R: Row>(pager: &mut Pager<'_>) -> Result<Option<Vec<Copies<R>>>, PeerError> {
    let Some(rows) = pager.next_page().await? else { return Ok(None) };
    let keys = rows.iter().map(|(row_key, _)| row_key.clone()).collect();
    let mut theirs = read_at_holders::<R>(pager.cx, keys).await?;
    rest_after_page(pager, WorkKind::Maintenance).await;
    let page = rows.into_iter().filter_map(|(row_key, value)| {
        let ours = table::decode(R::TABLE, &value).ok()?;
        Some(Copies { theirs: theirs.remove(&row_key), row_key, ours })
    });
    Ok(Some(page.collect()))
}

/// If the holders have new objects in a bucket that only this node has deleted, replaces that
/// deletion by one of the objects that both sides knew.
async fn limit_deletion(
    cx: &Cx,
    id: BucketId,
    bucket: &BucketRow,
    received: Timestamp,
) -> Result<(), PeerError> {
    if !has_new_objects(cx, id, bucket, received).await? {
        return Ok(());
    }
    for mut pager in scan_shards(cx, id, bucket) {
        while let Some(page) = pager.next_page().await? {
            let mut rows = list_undeleted(cx, page).await?;
            // The holders replace a current version themselves once its version row is deleted.
            rows.retain(|(row_key, row)| key::is_version(row_key) || row.slot.is_none());
            rows.retain(|(_, row)| row.stamp().wall() < received);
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
    commit_local(cx, vec![remove_op(Table::Bucket, id.0.to_vec()), Op::merge(id.0, bucket)])
        .await?;
    let name = bucket.find_last_name().map_or_else(|| id.to_string(), str::to_owned);
    log::warn!(
        "the bucket {name} was deleted on this node, but the other nodes have stored new objects \
         in it; it stays with these objects"
    );
    Ok(())
}

async fn has_new_objects(
    cx: &Cx,
    id: BucketId,
    bucket: &BucketRow,
    received: Timestamp,
) -> Result<bool, PeerError> {
    let is_new = |row: &ObjectRow| row.content.meta().is_some() && row.stamp().wall() >= received;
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
        let bucket = read_live_bucket(cx, id).await?;
        if bucket.is_some_and(|it| it.global_aliases().any(|used| used == name)) {
            alias.bucket = Lww { at: Stamp(alias.bucket.at.0.saturating_add(1)), value: owner };
        }
    }
    commit_local(cx, vec![Op::merge(name, &alias)]).await
}

/// The bucket as it will be after the hand-over, unless either side has deleted it.
async fn read_live_bucket(cx: &Cx, id: BucketId) -> Result<Option<BucketRow>, PeerError> {
    let ours = get_row::<BucketRow>(cx, Table::Bucket, &id.0).await?;
    let theirs = read_one::<BucketRow>(cx, &id.0).await?;
    Ok(ours.into_iter().chain(theirs).reduce(Row::merge).filter(|it| !it.deleted))
}

/// Settles each local alias of an access key that the two sides have given to different buckets.
/// As with a global name, the holders' bucket keeps it, and this side's bucket gets a new one.
async fn yield_local_names(
    cx: &Cx,
    Copies { row_key, ours, theirs }: Copies<AccessKeyRow>,
    received: Timestamp,
) -> Result<(), PeerError> {
    let Some(theirs) = theirs else { return Ok(()) };
    let mut key = ours.clone().merge(theirs.clone());
    let mut has_changed = false;
    for (name, our_alias) in &ours.aliases {
        let Some(their_alias) = theirs.aliases.get(name) else { continue };
        let (Some(our_id), Some(their_id)) = (our_alias.value, their_alias.value) else { continue };
        // Both sides knew an older alias, so one of them has replaced it on purpose.
        let was_known = our_alias.at.min(their_alias.at).wall() < received;
        if our_id == their_id || was_known || key.deleted {
            continue;
        }
        let at = Stamp(our_alias.at.max(their_alias.at).0.saturating_add(1));
        let owner = read_live_bucket(cx, their_id).await?.map_or(our_id, |_| their_id);
        key.aliases.insert(name.clone(), Lww { at, value: Some(owner) });
        has_changed = true;
        let new_name = build_new_name(name, our_id);
        // Another returning node may have added the new name, and the operator may have removed it.
        if owner != our_id
            && !key.aliases.contains_key(&new_name)
            && read_live_bucket(cx, our_id).await?.is_some()
        {
            log::warn!(
                "another bucket has taken the local alias {name} of the access key {} while this \
                 node was away; its own bucket is now called {new_name}",
                String::from_utf8_lossy(&row_key)
            );
            key.aliases.insert(new_name, Lww { at, value: Some(our_id) });
        }
    }
    if has_changed {
        commit_local(cx, vec![Op::merge(row_key, &key)]).await?;
    }
    Ok(())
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
        let new_name = build_new_name(&name, id);
        let ours = get_row::<AliasRow>(cx, Table::Alias, new_name.as_bytes()).await?;
        let theirs = read_one::<AliasRow>(cx, new_name.as_bytes()).await?;
        let former = ours.into_iter().chain(theirs).reduce(Row::merge).map(|it| it.bucket);
        let former = former.unwrap_or_default();
        if former.value.is_some_and(|other| other != id) {
            log::error!(
                "other buckets have the names {name} and {new_name}; give the bucket {id} a name \
                 with `mews bucket alias`"
            );
            continue;
        }
        let at = Stamp(alias.at.max(former.at).0.saturating_add(1));
        row.aliases.insert(name.clone(), Lww { at, value: false });
        row.aliases.insert(new_name.clone(), Lww { at, value: true });
        let alias = AliasRow { bucket: Lww { at, value: Some(id) } };
        commit_local(cx, vec![Op::merge(id.0, &row), Op::merge(new_name.as_str(), &alias)]).await?;
        log::warn!(
            "another bucket has taken the name {name} while this node was away; its own bucket is \
             now called {new_name}"
        );
    }
    Ok(())
}
