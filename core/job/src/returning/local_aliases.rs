//! Settles the local aliases that a returning node and the present holders have both changed.
//!
//! The later of two changes wins a merge, which would leave a bucket without its name. As with a
//! global name, the holders' choice stays, and this side's bucket gets a new name. Only the row of
//! the access key records a local alias, so a merge also erases each trace of the conflict. This
//! step therefore precedes both the sync, which fetches the holders' rows, and the hand-over.
//!
//! It changes only local rows and can be repeated. Its stamps derive from the rows, so that several
//! returning nodes agree.

use mews_base::{id::BucketId, time::Stamp};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::bucket::name::build_new_name;
use mews_store::{
    Op, StoreError, Table,
    table::{
        access::{AccessKeyRow, BucketRow, Lww},
        merge::Row,
    },
};

use super::{
    copies::{Copies, compare_page, page_through},
    history::record_bucket_change,
    visibility::read_one,
};
use crate::{
    facts::received::Received,
    rows::{commit_local, get_row},
};

type LocalAlias = Lww<Option<BucketId>>;

/// Needs a read quorum of the holders only if this node has local aliases.
pub(crate) async fn settle_local_aliases(cx: &Cx, received: Received) -> Result<(), PeerError> {
    let mut keys = page_through(cx, Table::AccessKey);
    while let Some(page) = compare_page(&mut keys, has_aliases).await? {
        for Copies { row_key, ours, theirs } in page {
            let Some(theirs) = theirs.filter(has_aliases) else { continue };
            let merged = ours.clone().merge(theirs.clone());
            let mut key = merged.clone();
            for (name, our_alias) in &ours.aliases {
                if let Some(their_alias) = theirs.aliases.get(name)
                    && is_conflict(our_alias, their_alias, received)
                {
                    yield_alias(cx, &mut key, name, our_alias, their_alias).await?;
                }
            }
            if key != merged {
                commit_local(cx, vec![Op::merge(row_key, &key)]).await?;
            }
        }
    }
    Ok(())
}

/// The changes that give an emptied bucket of the holders a new name for each local alias that this
/// side has since given to another bucket. That other bucket then keeps the alias.
pub(crate) async fn plan_new_local_names(cx: &Cx, id: BucketId) -> Result<Vec<Op>, PeerError> {
    let mut ops = Vec::new();
    let mut keys = page_through(cx, Table::AccessKey);
    while let Some(page) = compare_page(&mut keys, has_aliases).await? {
        for Copies { row_key, ours, theirs } in page {
            let Some(theirs) = theirs.filter(has_aliases) else { continue };
            let mut key = ours.clone();
            for (name, their_alias) in &theirs.aliases {
                if let Some(our_alias) = ours.aliases.get(name)
                    && their_alias.value == Some(id)
                    && their_alias.at < our_alias.at
                    && our_alias.value.is_some_and(|other| other != id)
                {
                    add_new_name(cx, &mut key, name, id, our_alias.at);
                }
            }
            if key != ours {
                ops.push(Op::merge(row_key, &key));
            }
        }
    }
    Ok(ops)
}

fn has_aliases(key: &AccessKeyRow) -> bool {
    !key.deleted && !key.aliases.is_empty()
}

fn is_conflict(ours: &LocalAlias, theirs: &LocalAlias, received: Received) -> bool {
    // If both sides knew the older change, one of them has replaced it on purpose.
    ours.value != theirs.value && !received.includes_stamp(ours.at.min(theirs.at))
}

async fn yield_alias(
    cx: &Cx,
    key: &mut AccessKeyRow,
    name: &str,
    ours: &LocalAlias,
    theirs: &LocalAlias,
) -> Result<(), PeerError> {
    let has_new_name = |id| key.resolve_local_alias(&build_new_name(name, id)) == Some(id);
    if theirs.at < ours.at && find_named_bucket(cx, theirs).await?.is_none_or(has_new_name) {
        // This side wins the merge, and no bucket of the holders is left without a name.
        return Ok(());
    }
    let at = Stamp(ours.at.max(theirs.at).0.saturating_add(1));
    key.aliases.insert(name.to_owned(), Lww { at, value: theirs.value });
    if let Some(id) = find_named_bucket(cx, ours).await? {
        add_new_name(cx, key, name, id, at);
    }
    Ok(())
}

/// The bucket of an alias, unless either side has deleted it. A damaged row proves no deletion. It
/// is no error either, because its repair waits for the sync that this step precedes.
async fn find_named_bucket(cx: &Cx, alias: &LocalAlias) -> Result<Option<BucketId>, PeerError> {
    let Some(id) = alias.value else { return Ok(None) };
    let ours = match get_row::<BucketRow>(cx, Table::Bucket, &id.0).await {
        Err(PeerError::Store(StoreError::Damaged { .. })) => None,
        row => row?,
    };
    let theirs = read_one::<BucketRow>(cx, &id.0).await?;
    let is_deleted = ours.iter().chain(&theirs).any(|row| row.deleted);
    Ok((!is_deleted).then_some(id))
}

fn add_new_name(cx: &Cx, key: &mut AccessKeyRow, name: &str, id: BucketId, at: Stamp) {
    let new_name = build_new_name(name, id);
    let key_name = &key.name.value;
    match key.aliases.get(&new_name).map(|alias| alias.value) {
        None => {
            let change = format!(
                "the access key {key_name} has given this local alias to another bucket, so this \
                 one is now called {new_name}"
            );
            record_bucket_change(cx, (id, name), &change);
            key.aliases.insert(new_name, Lww { at, value: Some(id) });
        }
        Some(Some(other)) if other != id => {
            let change = format!(
                "the access key {key_name} has other buckets with this local alias and {new_name}; \
                 name the bucket {id} with mews bucket alias"
            );
            record_bucket_change(cx, (id, name), &change);
        }
        // Another returning node has added the new name, and the operator may have removed it.
        Some(_) => {}
    }
}
