//! Deletion of buckets.

use std::ops::Range;

use mews_base::{
    id::{BucketId, NodeId},
    time::{Stamp, Timestamp},
};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_store::{
    Batch, Guard, ListQuery, ListStart, Op, Refusable, Table,
    table::{
        self,
        access::{AliasRow, BucketRow, Lww, internal_alias},
        ballot::FullCopyRow,
        key,
        reshard::KeyBound,
    },
};

use super::{alias::build_change, seal, setting::BucketSetting};
use crate::{
    index::{self, ListKind},
    pager::{Pager, ScanSource},
};

/// Limits how often a deletion restarts after a concurrent write.
const ATTEMPTS_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteOutcome {
    Done,
    NotFound,
    NotEmpty,
    /// A node holds back objects or uploads of the bucket, which no listing shows.
    HasHeldObjects,
    /// Concurrent changes prevented the deletion.
    Contended,
}

/// Deletes a bucket, if it has no objects.
pub async fn delete_bucket(cx: &Cx, id: BucketId) -> Result<DeleteOutcome, PeerError> {
    let cx = &cx.for_deletion();
    if Box::pin(has_held_objects(cx, id)).await? {
        return Ok(DeleteOutcome::HasHeldObjects);
    }
    if !quorum::has_single_full_copy(cx.view()) {
        return Box::pin(delete_replicated(cx, id)).await;
    }
    for _ in 0..ATTEMPTS_MAX {
        let now = cx.now().wall;
        let table = Table::Bucket;
        let key = id.0.to_vec();
        let Some(value) = quorum::get_local(cx, vec![(table, key.clone())]).await?.remove(0) else {
            return Ok(DeleteOutcome::NotFound);
        };
        let row: BucketRow = table::decode(table, &value).map_err(PeerError::Store)?;
        if row.deleted {
            return Ok(DeleteOutcome::NotFound);
        }
        let guards = [Guard::Unchanged { table, key, value }, Guard::Empty { bucket: id }];
        let batch =
            Batch { guards: guards.to_vec(), ..Batch::new(now, deletion_ops(id, &row, now)) };
        match quorum::write_full_copy_to_majority(cx, batch).await?.find_refusal(&guards)? {
            None => return Ok(DeleteOutcome::Done),
            Some(Guard::Empty { .. }) => return Ok(DeleteOutcome::NotEmpty),
            Some(_changed) => {}
        }
    }
    Ok(DeleteOutcome::Contended)
}

async fn has_held_objects(cx: &Cx, id: BucketId) -> Result<bool, PeerError> {
    let has_rows = |node, prefix: &[u8]| {
        Pager::new(cx, ScanSource::Node(node), Table::Meta, key::held_range(prefix)).has_rows()
    };
    for node in cx.view().list_keepers() {
        if !has_rows(node, &[]).await? {
            continue;
        }
        let row: Option<BucketRow> = quorum::get_confirmed_row(cx, &id.0).await?;
        for shard in row.iter().flat_map(BucketRow::all_shards) {
            if has_rows(node, &key::shard_prefix(id, shard)).await? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// No node counts all objects and versions of a bucket, so listings check that it is empty: one
/// before sealing, so that a bucket with objects is never sealed, and one after. Consensus on one
/// alias then deletes the bucket. Its other aliases are released last, so it keeps them all if a
/// writer cancels the deletion.
async fn delete_replicated(cx: &Cx, id: BucketId) -> Result<DeleteOutcome, PeerError> {
    for _ in 0..ATTEMPTS_MAX {
        let read_at = cx.now().mono;
        let row: Option<BucketRow> = quorum::get_confirmed_row(cx, &id.0).await?;
        let Some(row) = row.filter(|row| !row.deleted) else { return Ok(DeleteOutcome::NotFound) };
        if has_objects(cx, id, &row, None).await? {
            return Ok(DeleteOutcome::NotEmpty);
        }
        let Some((name, alias_stamp)) = choose_ballot_alias(cx, id, &row).await? else {
            continue;
        };
        let nodes = seal::seal_bucket(cx, id, &row, &name, alias_stamp).await?;
        if has_objects(cx, id, &row, Some(&nodes)).await? {
            // If this fails, the next writer lifts the seal.
            drop(seal::lift_seal(cx, id, &[]).await);
            return Ok(DeleteOutcome::NotEmpty);
        }
        if row.reshard.is_none() && index::may_reshard_have_begun(cx.view(), read_at, cx.now().mono)
        {
            // Objects may be in shards that have no seal.
            let now: Option<BucketRow> = quorum::get_confirmed_row(cx, &id.0).await?;
            if now.is_some_and(|row| row.reshard.is_some()) {
                continue;
            }
        }
        if delete_by_consensus(cx, id, &name, &row, alias_stamp).await? {
            let others = row.aliases.iter().filter(|(other, used)| **other != name && used.value);
            for (other, _) in others {
                if let Err(error) = quorum::release_alias(cx, other, id).await {
                    // The next user of the alias finds the bucket deleted, and releases it.
                    log::info!("cannot remove the alias {other} of a deleted bucket: {error}");
                }
            }
            return Ok(DeleteOutcome::Done);
        }
        // A writer has lifted the seal, and has probably created an object by now.
    }
    Ok(DeleteOutcome::Contended)
}

/// The alias whose ballot decides the deletion, with its stamp. A bucket without a global alias
/// gets a hidden one. `None` if another request is changing that alias.
async fn choose_ballot_alias(
    cx: &Cx,
    id: BucketId,
    row: &BucketRow,
) -> Result<Option<(String, Stamp)>, PeerError> {
    let used = row.aliases.iter().filter(|(_, used)| used.value);
    let names: Vec<String> = used.map(|(name, _)| name.clone()).collect();
    let keys = names.iter().map(|name| (Table::Alias, name.as_bytes().to_vec())).collect();
    for (name, value) in names.into_iter().zip(quorum::get_confirmed(cx, keys).await?) {
        let Some(value) = value else { continue };
        let alias: AliasRow = table::decode(Table::Alias, &value).map_err(PeerError::Store)?;
        if alias.bucket.value == Some(id) {
            return Ok(Some((name, alias.bucket.at)));
        }
    }
    let name = internal_alias(id);
    let now = cx.now().wall;
    let decided = quorum::change_alias(cx, &name, |current| {
        let at = Stamp::later_than(now, current.bucket.at);
        (current.bucket.value != Some(id)).then(|| build_change(id, row, &name, at, true))
    })
    .await?;
    Ok((decided.bucket.value == Some(id)).then_some((name, decided.bucket.at)))
}

/// Whether the bucket has objects or versions, according to read quorums or to the nodes `among`.
/// Rows that moved keys have left in their old shards do not count.
async fn has_objects(
    cx: &Cx,
    id: BucketId,
    row: &BucketRow,
    among: Option<&[NodeId]>,
) -> Result<bool, PeerError> {
    let list = |shards: Range<u16>, kinds: &[ListKind], from| {
        let shards = shards.flat_map(|shard| kinds.iter().map(move |kind| kind.shard(shard)));
        ListQuery { shards: shards.collect(), from, ..ListKind::Objects.first_page(id, 1) }
    };
    let both = [ListKind::Objects, ListKind::Versions];
    let old = 0..row.shards;
    let mut lists = match row.reshard.as_ref().map(|reshard| &reshard.copied) {
        None | Some(KeyBound::Nothing) => vec![list(old, &both, ListStart::Start)],
        Some(KeyBound::Through(last)) => {
            both.map(|kind| list(old.clone(), &[kind], ListStart::After(last.clone()))).to_vec()
        }
        Some(KeyBound::All) => Vec::new(),
    };
    lists.extend(row.reshard.as_ref().map(|new| list(new.new_shards(), &both, ListStart::Start)));
    for list in lists {
        let listing = match among {
            Some(nodes) => quorum::list_among(cx, list, nodes).await?,
            None => quorum::list_bucket(cx, list).await?,
        };
        if !listing.entries.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Deletes the bucket with its alias, unless the alias has a newer stamp. Returns whether the
/// bucket is deleted.
async fn delete_by_consensus(
    cx: &Cx,
    id: BucketId,
    name: &str,
    row: &BucketRow,
    alias_stamp: Stamp,
) -> Result<bool, PeerError> {
    let now = cx.now().wall;
    let decided = quorum::change_alias(cx, name, |current| {
        if current.bucket != (Lww { at: alias_stamp, value: Some(id) }) {
            return None;
        }
        let rows = vec![FullCopyRow::new(id.0, &to_tombstone(row, now))];
        let alias =
            AliasRow { bucket: Lww { at: Stamp::later_than(now, alias_stamp), value: None } };
        Some(quorum::NameChange { alias, rows })
    })
    .await?;
    Ok(decided.bucket.value != Some(id))
}

/// The row of the deleted bucket, which supersedes `row`.
fn to_tombstone(row: &BucketRow, now: Timestamp) -> BucketRow {
    let mut row = BucketRow { deleted: true, ..row.clone() };
    row.aliases.values_mut().for_each(|used| used.set(false, now));
    for setting in BucketSetting::ALL {
        setting.clear_for_deletion(&mut row, now);
    }
    row
}

fn deletion_ops(id: BucketId, row: &BucketRow, now: Timestamp) -> Vec<Op> {
    let names = row.aliases.iter().filter(|(_, used)| used.value).map(|(name, used)| {
        let at = Stamp::later_than(now, used.at);
        let alias = AliasRow { bucket: Lww { at, value: None } };
        Op::merge(name.as_str(), &alias)
    });
    names.chain([Op::merge(id.0, &to_tombstone(row, now))]).collect()
}
