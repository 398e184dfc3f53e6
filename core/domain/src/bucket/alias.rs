//! Adds and removes bucket aliases. Global aliases are shared; a local alias belongs to one access
//! key. As for a new bucket, a majority of the nodes decides which bucket gets a global alias.

use mews_base::{id::BucketId, time::Stamp};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_store::{
    Batch, Guard, Op, Outcome, Refusable, Table,
    table::{
        self,
        access::{AccessKeyRow, AliasRow, BucketRow, Lww},
        ballot::FullCopyRow,
    },
};

use super::{
    create::{is_deleted, read_alias},
    get, get_existing,
};
use crate::bucket::find::RowSource;
use crate::{Error, key, limits::ALIASES_MAX};

/// The alias row and the bucket row that set or remove an alias at this stamp.
fn build_rows(
    id: BucketId,
    row: &BucketRow,
    name: &str,
    at: Stamp,
    is_set: bool,
) -> (AliasRow, BucketRow) {
    let alias = AliasRow { bucket: Lww { at, value: is_set.then_some(id) } };
    let mut row = row.clone();
    row.aliases.insert(name.to_owned(), Lww { at, value: is_set });
    (alias, row)
}

fn build_alias_ops(id: BucketId, name: &str, (alias, row): &(AliasRow, BucketRow)) -> Vec<Op> {
    vec![Op::merge(name, alias), Op::merge(id.0, row)]
}

/// The change by consensus that sets or removes an alias at this stamp.
pub(super) fn build_change(
    id: BucketId,
    row: &BucketRow,
    name: &str,
    at: Stamp,
    is_set: bool,
) -> quorum::NameChange {
    let (alias, row) = build_rows(id, row, name, at, is_set);
    quorum::NameChange { alias, rows: vec![FullCopyRow::new(id.0, &row)] }
}

/// The later of an alias's stamps in its own row and in the bucket's row. A change must come after
/// both.
fn latest_stamp(row: &BucketRow, name: &str, current: Stamp) -> Stamp {
    row.aliases.get(name).map_or(current, |used| used.at.max(current))
}

fn check_alias_limit<'a>(names: impl Iterator<Item = &'a str>, new: &str) -> Result<(), Error> {
    let names: Vec<&str> = names.collect();
    if names.len() < ALIASES_MAX || names.contains(&new) {
        return Ok(());
    }
    Err(Error::Limit(format!(
        "a bucket can have at most {ALIASES_MAX} such aliases; remove one first"
    )))
}

/// The caller has validated the name.
pub async fn add_global(cx: &Cx, id: BucketId, name: &str) -> Result<(), Error> {
    let row = &get(cx, id).await?;
    let now = cx.now().wall;
    let taken = || Err(Error::NameTaken(name.to_owned()));
    check_alias_limit(row.global_aliases(), name)?;
    let gone = || Err(Error::NoSuchBucket(id.to_string()));
    if quorum::has_single_full_copy(cx.view()) {
        let alias = read_alias(cx, name).await?.unwrap_or_default();
        match alias.value {
            Some(other) if other == id => return Ok(()),
            Some(_) => return taken(),
            None => {}
        }
        let at = Stamp::later_than(now, latest_stamp(row, name, alias.at));
        let rows = build_rows(id, row, name, at, true);
        let guards = [
            Guard::Live { table: Table::Bucket, key: id.0.to_vec() },
            Guard::Absent { table: Table::Alias, key: name.as_bytes().to_vec() },
        ];
        let batch =
            Batch { guards: guards.to_vec(), ..Batch::new(now, build_alias_ops(id, name, &rows)) };
        return match quorum::write_full_copy_to_majority(cx, batch).await?.find_refusal(&guards)? {
            None => Ok(()),
            Some(Guard::Live { .. }) => gone(),
            Some(_) => taken(),
        };
    }
    let propose = || {
        quorum::change_alias(cx, name, |current| {
            let at = Stamp::later_than(now, latest_stamp(row, name, current.bucket.at));
            let free = current.bucket.value.is_none();
            free.then(|| build_change(id, row, name, at, true))
        })
    };
    let mut decided = propose().await?;
    if let Some(other) = decided.bucket.value.filter(|other| *other != id)
        && is_deleted(cx, other).await?
    {
        // The other bucket got this alias during its deletion.
        quorum::release_alias(cx, name, other).await?;
        decided = propose().await?;
    }
    if decided.bucket.value != Some(id) {
        return taken();
    }
    // A concurrent deletion does not know the new alias, and would not release it.
    if is_deleted(cx, id).await? {
        quorum::release_alias(cx, name, id).await?;
        return gone();
    }
    Ok(())
}

/// The bucket with this local alias, unless it is deleted.
pub async fn resolve_local(
    cx: &Cx,
    key: &AccessKeyRow,
    name: &str,
) -> Result<Option<BucketId>, PeerError> {
    let buckets =
        get_existing(cx, RowSource::Quorum, key.resolve_local_alias(name).into_iter().collect())
            .await?;
    Ok(buckets.into_keys().next())
}

/// The caller has validated the name.
pub async fn add_local(cx: &Cx, id: BucketId, key_id: &str, name: &str) -> Result<(), Error> {
    get(cx, id).await?;
    let key = key::get(cx, key_id).await?;
    let now = cx.now().wall;
    let taken = || Err(Error::NameTaken(name.to_owned()));
    if resolve_local(cx, &key, name).await?.is_some_and(|other| other != id) {
        return taken();
    }
    check_alias_limit(key.local_aliases(id), name)?;
    key::check_bucket_limit(cx, &key, Some(id)).await?;
    let before = key.resolve_local_alias(name);
    let change = |key: &mut AccessKeyRow| match key.resolve_local_alias(name) {
        Some(other) if other != id && Some(other) != before => taken(),
        Some(_) | None => {
            key.aliases.entry(name.to_owned()).or_default().set(Some(id), now);
            Ok(())
        }
    };
    key::edit_row(cx, key_id, change).await.map(drop)
}

pub async fn remove_local(cx: &Cx, id: BucketId, key_id: &str, name: &str) -> Result<(), Error> {
    get(cx, id).await?;
    let key = key::get(cx, key_id).await?;
    if key.resolve_local_alias(name) != Some(id) {
        if key.aliases.contains_key(name) {
            // An earlier removal may have reached too few nodes.
            key::edit_row(cx, key_id, |_| Ok(())).await?;
        }
        return Err(Error::NoSuchAlias(name.to_owned()));
    }
    check_not_last_alias(cx, id).await?;
    let now = cx.now().wall;
    let change = |key: &mut AccessKeyRow| {
        let alias = key.aliases.get_mut(name).filter(|alias| alias.value == Some(id));
        alias.into_iter().for_each(|alias| alias.set(None, now));
        Ok(())
    };
    key::edit_row(cx, key_id, change).await.map(drop)
}

/// Returns the bucket's row. Fails unless the bucket has several aliases, global or local.
async fn check_not_last_alias(cx: &Cx, id: BucketId) -> Result<BucketRow, Error> {
    let row = get(cx, id).await?;
    let mut local = 0;
    key::visit_all(cx, RowSource::Quorum, &mut |_, key| local += key.local_aliases(id).count())
        .await?;
    if row.global_aliases().count() + local > 1 { Ok(row) } else { Err(Error::LastAlias) }
}

/// On return, no reachable node resolves the alias any more.
pub async fn remove_global(cx: &Cx, id: BucketId, name: &str) -> Result<(), Error> {
    let row = get(cx, id).await?;
    let other = || Err(Error::NoSuchAlias(name.to_owned()));
    let now = cx.now().wall;
    let key = name.as_bytes().to_vec();
    let value = quorum::get_confirmed(cx, vec![(Table::Alias, key.clone())]).await?.pop().flatten();
    let Some(value) = value else { return other() };
    let alias: AliasRow = table::decode(Table::Alias, &value)?;
    if alias.bucket.value != Some(id) {
        if row.aliases.contains_key(name) {
            // An earlier removal may have reached too few nodes.
            let batch = Batch::new(now, build_alias_ops(id, name, &(alias, row)));
            quorum::write_access_change(cx, batch).await?;
        }
        return other();
    }
    let row = &check_not_last_alias(cx, id).await?;
    if quorum::has_single_full_copy(cx.view()) {
        let at = Stamp::later_than(now, latest_stamp(row, name, alias.bucket.at));
        let rows = build_rows(id, row, name, at, false);
        let batch = Batch::new(now, build_alias_ops(id, name, &rows));
        let unchanged = Guard::Unchanged { table: Table::Alias, key, value };
        return match quorum::write_full_copy_to_majority(cx, batch.with_guard(unchanged)).await? {
            Outcome::Applied(_) => Ok(()),
            Outcome::Refused { .. } => other(),
        };
    }
    let decided = quorum::change_alias(cx, name, |current| {
        let at = Stamp::later_than(now, latest_stamp(row, name, current.bucket.at));
        let is_ours = current.bucket.value == Some(id);
        is_ours.then(|| build_change(id, row, name, at, false))
    })
    .await?;
    if decided.bucket.value.is_none() {
        let row = build_rows(id, row, name, decided.bucket.at, false).1;
        let batch = Batch::new(now, build_alias_ops(id, name, &(decided, row)));
        quorum::write_access_change(cx, batch).await?;
    }
    Ok(())
}
