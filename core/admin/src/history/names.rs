//! Finds the names of the buckets, access keys and admin tokens that entries identify only by ID.
//!
//! All reads are local, because the history needs no quorum. Tombstones keep their names, so
//! deleted items are found too.

use std::{cmp::Reverse, collections::BTreeMap};

use mews_admin_api::{api::HistoryEntry, call::Call};
use mews_base::{id::BucketId, secret::hide_secrets};
use mews_cluster::{effect::PeerError, history::EntryKind, quorum, task::Cx};
use mews_domain::pager::Pager;
use mews_store::{
    Read, Table,
    table::{
        self, Decode,
        access::{AccessKeyRow, BucketRow, is_internal_alias},
        key,
        token::AdminTokenRow,
    },
};
use serde_json::json;

/// An access key or an admin token, with its ID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Credential {
    Key(String),
    Token(String),
}

/// Fills in missing bucket names, and starts the `detail` of a call about a key or a token with
/// `keyName` or `tokenName`.
pub(super) async fn add_names(cx: &Cx, entries: &mut [HistoryEntry]) -> Result<(), PeerError> {
    add_credential_names(cx, entries).await?;
    add_bucket_names(cx, entries).await
}

async fn add_credential_names(cx: &Cx, entries: &mut [HistoryEntry]) -> Result<(), PeerError> {
    let mut fields: BTreeMap<Credential, Option<String>> =
        entries.iter().filter_map(find_credential).map(|credential| (credential, None)).collect();
    for (credential, field) in &mut fields {
        *field = read_name_field(cx, credential).await?;
    }
    for entry in entries {
        let field = find_credential(entry).and_then(|credential| fields.get(&credential)?.clone());
        if let (Some(field), Some(detail)) = (field, &mut entry.detail) {
            // A truncated detail may end inside a quoted value, so the name must come first.
            detail.insert_str(0, &format!("{field} "));
        }
    }
    Ok(())
}

/// The key or token that a call refers to. The entry of a creation already contains the name.
fn find_credential(entry: &HistoryEntry) -> Option<Credential> {
    let call = Call::from_name(&entry.operation)?;
    let is_creation = matches!(call, Call::CreateKey | Call::ImportKey | Call::CreateAdminToken);
    if is_creation || entry.kind != EntryKind::Change.name() {
        return None;
    }
    let detail = entry.detail.as_deref()?;
    if matches!(call, Call::UpdateAdminToken | Call::DeleteAdminToken) {
        return find_id(detail, "id").map(Credential::Token);
    }
    if matches!(call, Call::UpdateKey | Call::RotateKey | Call::DeleteKey) {
        return find_id(detail, "id").map(Credential::Key);
    }
    let id = find_id(detail, "accessKeyId").or_else(|| find_id(detail, "localAlias.accessKeyId"));
    id.map(Credential::Key)
}

/// The ID in `field="ID"`. No part of another value can match, because quotes inside values are
/// escaped.
fn find_id(detail: &str, field: &str) -> Option<String> {
    let start = format!("{field}=\"");
    let id = detail.split(' ').find_map(|word| word.strip_circumfix(&start, '"'));
    id.map(str::to_owned)
}

/// `keyName="NAME"` or `tokenName="NAME"`.
async fn read_name_field(cx: &Cx, credential: &Credential) -> Result<Option<String>, PeerError> {
    let (field, name) = match credential {
        Credential::Key(id) => {
            let row: Option<AccessKeyRow> = read_row(cx, Table::AccessKey, id.as_bytes()).await?;
            ("keyName", row.map(|row| row.name.value))
        }
        Credential::Token(id) => {
            let row: Option<AdminTokenRow> = read_row(cx, Table::AdminToken, id.as_bytes()).await?;
            ("tokenName", row.map(|row| row.name.value))
        }
    };
    let name = name.filter(|name| !name.is_empty()).map(|name| hide_secrets(&name, |_| false));
    Ok(name.map(|name| format!("{field}={}", json!(name))))
}

async fn add_bucket_names(cx: &Cx, entries: &mut [HistoryEntry]) -> Result<(), PeerError> {
    let mut names: BTreeMap<BucketId, Option<String>> =
        entries.iter().filter_map(find_unnamed_bucket).map(|id| (id, None)).collect();
    for (id, name) in &mut names {
        *name = read_bucket_name(cx, *id).await?;
    }
    if names.values().any(Option::is_none) {
        add_local_aliases(cx, &mut names).await?;
    }
    for entry in entries {
        if let Some(name) = find_unnamed_bucket(entry).and_then(|id| names.get(&id)?.clone()) {
            entry.bucket = Some(name);
        }
    }
    Ok(())
}

/// The console's requests to a bucket without a global alias are recorded with its ID as the name.
fn find_unnamed_bucket(entry: &HistoryEntry) -> Option<BucketId> {
    if entry.bucket.is_some() && entry.bucket != entry.bucket_id {
        return None;
    }
    BucketId::from_hex(entry.bucket_id.as_deref()?)
}

/// The first global alias of a bucket, or the last one that a deleted bucket had.
pub(super) async fn read_bucket_name(cx: &Cx, id: BucketId) -> Result<Option<String>, PeerError> {
    let row: Option<BucketRow> = read_row(cx, Table::Bucket, &id.0).await?;
    let Some(row) = row else { return Ok(None) };
    if !row.deleted {
        let name = row.global_aliases().next().map(str::to_owned);
        return Ok(name);
    }
    let aliases = row.aliases.iter().filter(|(name, _)| !is_internal_alias(name));
    let last = aliases.max_by_key(|(name, alias)| (alias.at, Reverse(*name)));
    Ok(last.map(|(name, _)| name.clone()))
}

/// Local aliases are stored only with their keys, so this scans all keys.
async fn add_local_aliases(
    cx: &Cx,
    names: &mut BTreeMap<BucketId, Option<String>>,
) -> Result<(), PeerError> {
    let mut pager = Pager::local(cx, Table::AccessKey, key::ALL);
    while let Some((_, value)) = pager.next_row().await? {
        let row: AccessKeyRow = table::decode(Table::AccessKey, &value)?;
        for (alias, target) in row.aliases {
            let Some(id) = target.value else { continue };
            if let Some(name) = names.get_mut(&id) {
                name.get_or_insert(alias);
            }
        }
    }
    Ok(())
}

async fn read_row<T: Decode>(cx: &Cx, source: Table, id: &[u8]) -> Result<Option<T>, PeerError> {
    let read = Read::Get(vec![(source, id.to_vec())]);
    let mut values = quorum::read_local(cx, read).await?.into_values();
    Ok(table::decode_optional(source, values.pop().flatten())?)
}
