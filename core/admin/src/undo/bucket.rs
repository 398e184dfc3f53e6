//! Finds the source of an undo, which may be deleted, and finds or creates its target.
//!
//! A deleted bucket comes back as a new one: private, and without permissions. The undo never
//! changes the settings of any other bucket.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    slice,
};

use mews_admin_api::{
    api::{self, ErrorCode, Refusal, UndoRequest, UndoTargetState},
    lookup::{IdFormat, LookupError, NamedItem, find_item},
};
use mews_base::{
    id::{BucketId, Position},
    time::{Instant, Timestamp},
};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::bucket::find::RowSource;
use mews_domain::{
    Error,
    bucket::{
        self,
        create::{CreateOutcome, NewBucket, NewSettings, create_bucket},
        name,
        setting::{BucketSetting, merge_returning_settings},
    },
    index::{self, ListKind},
};
use mews_s3::undo::UndoWriter;
use mews_store::{
    Batch, ListQuery, ListStart, Op,
    table::{
        access::{BucketRow, Quotas, SettingRow, is_internal_alias},
        key,
    },
};

use super::former::FormerBucket;
use crate::{error::AdminError, row::parse_bucket_id};

/// The setting of a bucket that an undo has created. It has the ID of the source, so that a
/// repeated undo continues.
const SOURCE_SETTING: &str = "undo-of";

/// The bucket whose deletions are undone.
pub(super) struct UndoSource {
    pub id: BucketId,
    /// As a quorum has it, so no snapshot knows of further shards.
    pub row: BucketRow,
}

impl UndoSource {
    pub(super) fn find_name(&self) -> Option<&str> {
        if self.row.deleted {
            find_former_name(&self.row)
        } else {
            self.row.global_aliases().next()
        }
    }

    /// The original shards, and those of a move. A key may have rows in both.
    pub(super) fn list_shard_groups(&self) -> Vec<Range<u16>> {
        let moved = self.row.reshard.as_ref().map(|reshard| reshard.new_shards());
        std::iter::once(0..self.row.shards).chain(moved).collect()
    }

    /// The positions of all these shards.
    pub(super) fn list_positions(&self) -> Vec<Position> {
        let shards = self.list_shard_groups().into_iter().flatten();
        shards.map(|shard| Position::of_shard(self.id, shard)).collect()
    }
}

/// The bucket that gets the objects.
pub(super) struct UndoTarget {
    name: String,
    /// `None` until a new one is created.
    pub id: Option<BucketId>,
    state: UndoTargetState,
    pub row: BucketRow,
    /// A time before the row was read.
    read_at: Instant,
}

pub(super) async fn find_source_and_target(
    cx: &Cx,
    request: &UndoRequest,
    since: Timestamp,
) -> Result<(UndoSource, UndoTarget), AdminError> {
    let read_at = cx.now().mono;
    let id = match (&request.bucket_id, &request.bucket) {
        (Some(id), None) => parse_bucket_id(id)?,
        (None, Some(text)) if request.dry_run => {
            let replaces_objects = request.overwrite && request.to.is_none();
            find_by_name(cx, text, since, replaces_objects).await?
        }
        (None, Some(_)) => {
            return Err(AdminError::invalid(
                "`bucketId` is required except in a dry run; use the ID that the dry run returned",
            ));
        }
        (Some(_), Some(_)) | (None, None) => {
            return Err(AdminError::invalid("specify either `bucket` or `bucketId`"));
        }
    };
    let row = read_row(cx, id).await?.ok_or_else(|| Error::NoSuchBucket(id.to_string()))?;
    let source = UndoSource { id, row };
    let target = find_target(cx, &source, request.to.as_deref(), read_at).await?;
    Ok((source, target))
}

pub(super) async fn read_row(cx: &Cx, id: BucketId) -> Result<Option<BucketRow>, PeerError> {
    quorum::get_confirmed_row(cx, &id.0).await
}

/// The bucket that had this name at the time, or else the one that has it now.
pub(super) async fn find_by_name(
    cx: &Cx,
    text: &str,
    since: Timestamp,
    replaces_objects: bool,
) -> Result<BucketId, AdminError> {
    if let Some(id) = BucketId::from_hex(text)
        && read_row(cx, id).await?.is_some()
    {
        return Ok(id);
    }
    let live = find_live(cx, text).await?;
    if let Some((id, row)) = &live
        && row.created < since
    {
        return Ok(*id);
    }
    let has_lost_name = |row: &BucketRow| {
        row.deleted && row.aliases.get(text).is_some_and(|alias| alias.at.wall() >= since)
    };
    let deleted = quorum::list_confirmed_rows(cx, has_lost_name).await?;
    let oldest = deleted.into_iter().min_by_key(|(_, row)| row.created);
    if let Some(id) = oldest.and_then(|(id, _)| BucketId::from_slice(&id)) {
        return Ok(id);
    }
    if let Some((id, _)) = live {
        return Ok(id);
    }
    let candidates = list_candidates(cx, text).await?;
    match find_item(IdFormat::BUCKET, &candidates, text) {
        Ok(found) if replaces_objects && found.has_local_name(text) => {
            Err(AdminError::invalid(format!(
                "no bucket has the global name `{text}`. It is a local alias of the bucket {}; to \
                 overwrite objects there, use that ID",
                found.id
            )))
        }
        Ok(found) => parse_bucket_id(&found.id),
        Err(LookupError::Ambiguous(all)) => {
            Err(Error::Ambiguous(text.to_owned(), [0, 1].map(|at| all[at].id.clone())).into())
        }
        Err(LookupError::Unknown(meant)) => {
            let meant = meant.map_or_default(|name| format!("; did you mean `{name}`?"));
            let message = format!(
                "bucket `{text}` does not exist, and no bucket with that name has been deleted \
                 since the given time{meant}"
            );
            Err(AdminError::not_found(ErrorCode::NoSuchBucket, message))
        }
    }
}

/// The live buckets that `text` selects or resembles. The others are left out to bound the memory.
async fn list_candidates(cx: &Cx, text: &str) -> Result<Vec<NamedItem>, PeerError> {
    let mut aliased = BTreeSet::new();
    mews_domain::key::visit_all(cx, RowSource::Quorum, &mut |_, key| {
        aliased.extend(key.resolve_local_alias(text))
    })
    .await?;
    let mut candidates = Vec::new();
    bucket::visit_all(cx, RowSource::Quorum, &mut |id, row| {
        let global = row.global_aliases().map(str::to_owned).collect();
        let local = Vec::from_iter(aliased.contains(&id).then(|| text.to_owned()));
        let item = NamedItem::from_bucket(id.to_string(), global, local);
        let found = find_item(IdFormat::BUCKET, slice::from_ref(&item), text);
        if found != Err(LookupError::Unknown(None)) {
            candidates.push(item);
        }
    })
    .await?;
    Ok(candidates)
}

async fn find_live(cx: &Cx, name: &str) -> Result<Option<(BucketId, BucketRow)>, AdminError> {
    let id = match bucket::resolve_alias(cx, name).await {
        Err(Error::NoSuchBucket(_)) => return Ok(None),
        found => found?,
    };
    Ok(read_row(cx, id).await?.filter(|row| !row.deleted).map(|row| (id, row)))
}

/// The name that a deleted bucket has lost last. The mark of a restore is the last resort.
fn find_former_name(row: &BucketRow) -> Option<&str> {
    let names = row.aliases.iter().filter(|(name, _)| !is_internal_alias(name));
    let is_mark = |name: &str| name.starts_with(mews_store::table::access::RESTORE_MARK_PREFIX);
    let last = names.max_by_key(|(name, alias)| (!is_mark(name), alias.at, Reverse(*name)));
    last.map(|(name, _)| name.as_str())
}

async fn find_target(
    cx: &Cx,
    source: &UndoSource,
    to: Option<&str>,
    read_at: Instant,
) -> Result<UndoTarget, AdminError> {
    let build =
        |name: &str, id, state, row| UndoTarget { name: name.to_owned(), id, state, row, read_at };
    let name = match to {
        Some(name) => name,
        None if source.row.deleted => find_former_name(&source.row).ok_or_else(|| {
            describe_need_of_name("the deleted bucket had no global alias".to_owned())
        })?,
        None => {
            let id = source.id.to_string();
            let name = source.row.global_aliases().next().unwrap_or(&id);
            return Ok(build(name, Some(source.id), UndoTargetState::Same, source.row.clone()));
        }
    };
    let Some((id, row)) = find_live(cx, name).await? else {
        name::check(name)?;
        return Ok(build(name, None, UndoTargetState::New, BucketRow::default()));
    };
    let state = if id == source.id {
        UndoTargetState::Same
    } else if is_made_from(cx, id, source.id).await? {
        UndoTargetState::New
    } else if to.is_some() {
        UndoTargetState::Existing
    } else {
        return Err(describe_taken_name(name));
    };
    Ok(build(name, Some(id), state, row))
}

async fn is_made_from(cx: &Cx, id: BucketId, source: BucketId) -> Result<bool, PeerError> {
    let row_key = key::setting(id, SOURCE_SETTING);
    let row: Option<SettingRow> = quorum::get_confirmed_row(cx, &row_key).await?;
    Ok(row.and_then(|row| row.document.value) == Some(source.to_string()))
}

fn describe_taken_name(name: &str) -> AdminError {
    describe_need_of_name(format!("the name `{name}` now belongs to another bucket"))
}

fn describe_need_of_name(cause: String) -> AdminError {
    let message = format!("{cause}; choose a destination bucket with --to");
    AdminError::conflict(ErrorCode::BucketAlreadyExists, message).with_refusal(Refusal::NameTaken)
}

/// Gives the new bucket the returning settings that have rows of their own. Like the others, they
/// keep their stamps.
async fn copy_setting_rows(
    cx: &Cx,
    id: BucketId,
    former_rows: &BTreeMap<String, SettingRow>,
) -> Result<(), PeerError> {
    for setting in BucketSetting::ALL {
        if setting.returns_in_undo()
            && let Some(row) = former_rows.get(setting.name())
        {
            let ops = vec![Op::merge(key::setting(id, setting.name()), row)];
            quorum::write_full_copy_to_majority(cx, Batch::new(cx.now().wall, ops)).await?;
        }
    }
    Ok(())
}

impl UndoTarget {
    pub(super) fn is_source(&self) -> bool {
        self.state == UndoTargetState::Same
    }

    pub(super) fn is_new(&self) -> bool {
        self.state == UndoTargetState::New
    }

    pub(super) fn describe(&self) -> api::UndoTarget {
        let id = self.id.map(|id| id.to_string());
        api::UndoTarget { name: self.name.clone(), id, state: self.state.clone() }
    }

    /// `None` in the dry run for a bucket that does not exist yet.
    pub(super) fn create_writer(&self, cx: &Cx) -> Option<UndoWriter> {
        Some(UndoWriter::new(cx, self.id?, &self.name, self.row.clone(), self.read_at))
    }

    /// The first key after `after` that another bucket than the source has. Earlier keys need no
    /// read of their own.
    pub(super) async fn find_first_key(
        &self,
        cx: &Cx,
        prefix: &[u8],
        after: Option<&[u8]>,
    ) -> Result<Option<Vec<u8>>, PeerError> {
        let Some(id) = self.id else { return Ok(None) };
        if self.is_source() {
            return Ok(None);
        }
        let query = ListQuery {
            prefix: prefix.to_vec(),
            from: after.map_or(ListStart::Start, |key| ListStart::After(key.to_vec())),
            ..ListKind::Objects.first_page(id, 1)
        };
        let listing = index::list_page(cx, &self.row, ListKind::Objects, query).await?;
        Ok(listing.entries.first().map(|entry| entry.key().to_vec()))
    }

    /// Lets a dry run judge by the settings that the new bucket will have.
    pub(super) fn plan_settings(&mut self, former: &BucketRow) {
        self.row = merge_returning_settings(&self.row, former);
    }

    /// `None` without a quota.
    pub(super) async fn measure_room(&self, cx: &Cx) -> Result<Option<api::QuotaRoom>, AdminError> {
        let room = match self.create_writer(cx) {
            Some(writer) => writer.measure_room(cx).await?,
            None => self.row.quotas.value,
        };
        if room == Quotas::default() {
            return Ok(None);
        }
        Ok(Some(api::QuotaRoom { objects: room.max_objects, bytes: room.max_size }))
    }

    /// Creates the new bucket, or completes one that an interrupted undo has created.
    pub(super) async fn create(
        &mut self,
        cx: &Cx,
        source: BucketId,
        former: &FormerBucket<'_>,
    ) -> Result<(), AdminError> {
        let id = match self.id {
            Some(id) => id,
            None => self.create_empty(cx, source).await?,
        };
        self.id = Some(id);
        let setting_rows = former.read_setting_rows(cx, source).await?;
        copy_setting_rows(cx, id, &setting_rows).await?;
        let change = |row: &mut BucketRow| {
            *row = merge_returning_settings(row, former.row);
            Ok::<_, AdminError>(())
        };
        self.read_at = cx.now().mono;
        self.row = bucket::edit(cx, id, change).await?;
        Ok(bucket::enforce_rules(cx, (id, &self.row), id.0.to_vec(), &self.row).await?)
    }

    async fn create_empty(&self, cx: &Cx, source: BucketId) -> Result<BucketId, AdminError> {
        let source_id = source.to_string();
        let document = Some((SOURCE_SETTING, source_id.as_str()));
        let settings = NewSettings { document, ..NewSettings::default() };
        match create_bucket(cx, NewBucket { name: Some(&self.name), owner: None, settings }).await?
        {
            CreateOutcome::New(id) => Ok(id),
            // A concurrent undo has created it, or one that has failed after its proposal.
            CreateOutcome::NameTaken(Some(id)) if is_made_from(cx, id, source).await? => Ok(id),
            CreateOutcome::NameTaken(_) => Err(describe_taken_name(&self.name)),
        }
    }
}
