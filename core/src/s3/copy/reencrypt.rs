//! Encrypts an object with the current key of the cluster, by a copy onto itself.

use std::time::Duration;

use super::blocks::{self, DigestOptions, Reencryption};
use crate::{
    checksum::Scope,
    domain::{
        data::{Target, Version},
        object::{
            ObjectError,
            row::{self, ObjectWrite, StoredObject, WriteOutcome},
        },
    },
    effect::PeerError,
    id::VersionId,
    quorum,
    s3::{
        body_stream::{BlockSlices, DataSource},
        error::S3Error,
        manifest::Manifest,
        sse,
    },
    store::{Guard, ObjectReply, Read, Table, key_use},
    table::{
        self,
        lock::Lock,
        object::{BlockListRef, Content, MarkValues, Meta, ObjectRow, VersionSlot},
    },
    task::Cx,
    time::Stamp,
    view::View,
};

/// Longer than a write takes, and than clocks differ. The copy is dated back by this time, so that every write of a client
/// that is in flight replaces it, also another copy onto itself.
const BACKDATE_BY: Duration = Duration::from_secs(600);

/// Why an object keeps its old key.
pub(crate) enum ReencryptError {
    /// A later retry may succeed.
    Temporary(S3Error),
    /// For example, a key is missing, or the object is damaged.
    Permanent(S3Error),
}

impl From<ObjectError> for ReencryptError {
    fn from(error: ObjectError) -> Self {
        if error.is_temporary() {
            Self::Temporary(error.into())
        } else {
            Self::Permanent(error.into())
        }
    }
}

/// Rewrites the current version if it has an old key. Returns whether it did.
///
/// The copy keeps entity tag, metadata, tags, ACL and lock. It has no parts. It replaces the original and keeps its time, or is
/// a new version: lifecycle rules count the days of the original from then on.
pub(crate) async fn reencrypt_object(
    cx: Cx,
    view: &View,
    target: &Target,
) -> Result<bool, ReencryptError> {
    let read_at = cx.now().wall;
    let Some(stored) = row::read(cx, view, target, true).await? else { return Ok(false) };
    let source = &stored.row;
    let Some(meta) = source.content.meta() else { return Ok(false) };
    let encryptor = sse::cluster_encryptor(cx, &view.config).map_err(ReencryptError::Permanent)?;
    let needed = key_use::find_cluster_key(meta.sse);
    let Some(old_key_id) =
        needed.filter(|_| needed != key_use::find_cluster_key(Some(encryptor.stored)))
    else {
        return Ok(false);
    };
    let checksum = meta.checksum.clone().filter(|checksum| checksum.scope == Scope::FullObject);
    let new = Meta { sse: Some(encryptor.stored), checksum, ..meta.clone() };
    let decryptor =
        sse::cluster_decryptor(&view.config, old_key_id).map_err(ReencryptError::Permanent)?;
    let recode = Reencryption { decryptor: Some(decryptor), encryptor: Some(encryptor) };
    let write = copy_content(cx, view, target, &stored, new, &recode).await?;
    let seen = source.version.stamp().max(source.write_order().stamp());
    let version = VersionId::new(Stamp::later_than(read_at.before(BACKDATE_BY), seen), cx.random());
    // While versioning is suspended, the copy of a version with an ID must not replace the null version.
    let slot = source.slot.filter(|slot| *slot == VersionSlot::Id).or(target.slot);
    let is_new_version = slot == Some(VersionSlot::Id);
    let version_row =
        if is_new_version { read_version_row(cx, view, target, source).await? } else { None };
    if version_row.as_ref().is_some_and(|version_row| version_row.content == Content::Deleted) {
        // A client has deleted it meanwhile.
        return Ok(false);
    }
    let copy = ObjectRow {
        slot,
        lock: version_row
            .and_then(|version_row| version_row.lock)
            .map(|lock| Lock { ballot: None, ..lock }),
        written_at: (!is_new_version).then(|| Stamp::from_wall(source.last_modified())),
        ..ObjectRow::self_copy(source, version, write.content.clone())
    };
    let written = row::commit_self_copy(cx, view, target, &copy, write, read_at).await?;
    Ok(matches!(written, WriteOutcome::Done(..)))
}

/// Stores the bytes with their new encryption. The collection of intents drops them if no row names them in the end.
async fn copy_content(
    cx: Cx,
    view: &View,
    target: &Target,
    stored: &StoredObject,
    new: Meta,
    recode: &Reencryption,
) -> Result<ObjectWrite, ObjectError> {
    let salt = stored.row.content.meta().and_then(|meta| meta.sse).map(|sse| sse.salt);
    let source = match &stored.row.content {
        Content::Blocks(_, data) => Some(DataSource::Blocks(*data, salt)),
        Content::Parts(meta, parts) if meta.size > 0 => {
            Some(DataSource::Parts(Manifest::new(meta, parts)))
        }
        Content::Parts(..) | Content::Inline(_) | Content::Deleted | Content::Marker => None,
    };
    let (content, inline, ops) = match source {
        Some(source) => {
            let slices =
                BlockSlices::new(target.position, &source, new.size, 0..new.size, &stored.blocks);
            let (dest, options) = ((target.position, target.row_ref()), DigestOptions::default());
            let copied =
                blocks::copy_data(cx, view, dest, slices, options, Stamp(0), Some(recode)).await?;
            let data = BlockListRef { data: copied.data, block_max: copied.block_max };
            (
                Content::Blocks(new, data),
                None,
                vec![blocks::close_intent_op(target.position, copied.data)],
            )
        }
        None => (
            Content::Inline(new),
            Some(recode.convert_payload(stored.payload()?, salt)),
            Vec::new(),
        ),
    };
    let guards = vec![Guard::NotDeleted { table: Table::Bucket, key: target.bucket.0.to_vec() }];
    let (marks, manifest) = (MarkValues::default(), Vec::new());
    Ok(ObjectWrite { content, marks, inline, guards, ops, manifest, invocation_id: None })
}

/// The row that keeps a version. Only this has its present lock, or its tombstone.
async fn read_version_row(
    cx: Cx,
    view: &View,
    target: &Target,
    row: &ObjectRow,
) -> Result<Option<ObjectRow>, ObjectError> {
    let read = Read::Object { key: target.version_key(Version::of(row)), payload: false };
    let found = quorum::read(cx, view, target.position, read).await?.into_object();
    let decode =
        |found: ObjectReply| table::decode(Table::Object, &found.row).map_err(PeerError::Store);
    Ok(found.map(decode).transpose()?)
}
