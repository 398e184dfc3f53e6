//! Encrypts an object with the current key of the cluster, by a copy onto itself.

use std::time::Duration;

use mews_base::{checksum::Scope, id::VersionId, time::Stamp};
use mews_cluster::task::Cx;
use mews_store::{
    Guard, Table, key_use,
    table::{
        lock::Lock,
        object::{AttrValues, Content, Meta, ObjectRow, VersionSlot},
    },
};

use crate::{
    data::{Target, Version},
    encryption::{cluster_decryptor, cluster_encryptor},
    object::{
        ObjectError,
        copy::{self, DigestOptions, Reencryption},
        row::{self, ObjectWrite, StoredObject, WriteOutcome},
        slices::BlockSlices,
    },
    version::read_row,
};

/// Longer than a write takes, and than clocks differ. The copy is dated back by this time, so that
/// every write of a client that is in flight replaces it, also another copy onto itself.
const BACKDATE_BY: Duration = Duration::from_mins(10);

/// Why an object keeps its old key.
pub enum ReencryptError {
    /// A later retry may succeed.
    Temporary(ObjectError),
    /// For example, a key is missing, or the object is damaged.
    Permanent(String),
}

impl From<ObjectError> for ReencryptError {
    fn from(error: ObjectError) -> Self {
        if error.is_temporary() {
            Self::Temporary(error)
        } else {
            Self::Permanent(error.to_string())
        }
    }
}

/// Rewrites the current version if it has an old key. Returns whether it did.
///
/// The copy keeps entity tag, metadata, tags, ACL and lock. It has no parts. It replaces the
/// original and keeps its time, or is a new version: lifecycle rules count the days of the original
/// from then on.
pub async fn reencrypt_object(cx: &Cx, target: &Target) -> Result<bool, ReencryptError> {
    let view = cx.view();
    let read_at = cx.now().wall;
    let Some(stored) = row::read(cx, target, true).await? else { return Ok(false) };
    let source = &stored.row;
    let Some(meta) = source.content.meta() else { return Ok(false) };
    let encryptor = cluster_encryptor(cx, &view.config)
        .ok_or_else(|| ReencryptError::Permanent("this node has no encryption_key".to_owned()))?;
    let needed = key_use::find_cluster_key(meta.sse);
    let Some(old_key_id) =
        needed.filter(|_| needed != key_use::find_cluster_key(Some(encryptor.stored)))
    else {
        return Ok(false);
    };
    let checksum = meta.checksum.clone().filter(|checksum| checksum.scope == Scope::FullObject);
    let new = Meta { sse: Some(encryptor.stored), checksum, ..meta.clone() };
    let decryptor =
        cluster_decryptor(&view.config, old_key_id).map_err(ReencryptError::Permanent)?;
    let recode = Reencryption { decryptor: Some(decryptor), encryptor: Some(encryptor) };
    let write = copy_content(cx, target, &stored, new, &recode).await?;
    let seen = source.version.stamp().max(source.write_order().stamp());
    let version = VersionId::new(Stamp::later_than(read_at.before(BACKDATE_BY), seen), cx.random());
    // While versioning is suspended, the copy of a version with an ID must not replace the null
    // version.
    let slot = source.slot.filter(|slot| *slot == VersionSlot::Id).or(target.slot);
    let is_new_version = slot == Some(VersionSlot::Id);
    let version_row = if is_new_version {
        // Only the row that keeps the version has its present lock, or its tombstone.
        let key = target.version_key(Version::of(source));
        let found = read_row(cx, target.position, key, false).await;
        found.map_err(ObjectError::Peer)?.map(|(row, _)| row)
    } else {
        None
    };
    if version_row.as_ref().is_some_and(|version_row| version_row.content == Content::Deleted) {
        // A client has deleted it meanwhile.
        return Ok(false);
    }
    let copy = ObjectRow {
        slot,
        lock: version_row
            .and_then(|version_row| version_row.lock)
            .map(|lock| Lock { ballot: None, ..lock }),
        written_at: (!is_new_version).then(|| Stamp::from_wall(source.stamped_at())),
        date: if is_new_version {
            view.choose_date(version.stamp(), cx.now())
        } else {
            source.date
        },
        ..ObjectRow::self_copy(source, version, write.content.clone())
    };
    let written = row::commit_self_copy(cx, target, &copy, write, read_at).await?;
    Ok(matches!(written, WriteOutcome::Done(..)))
}

/// Stores the bytes with their new encryption. The collection of intents drops them if no row names
/// them in the end.
async fn copy_content(
    cx: &Cx,
    target: &Target,
    stored: &StoredObject,
    new: Meta,
    recode: &Reencryption,
) -> Result<ObjectWrite, ObjectError> {
    let position = target.position;
    let whole = 0..new.size;
    let options = DigestOptions::default();
    let guards = vec![Guard::NotDeleted { table: Table::Bucket, key: target.bucket.0.to_vec() }];
    let write = |content| ObjectWrite::new(content, AttrValues::default(), guards);
    let Some(slices) = BlockSlices::of_object(position, stored, whole.clone()) else {
        let (bytes, _) = recode.convert_inline(stored, &whole, options)?;
        return Ok(ObjectWrite { inline: Some(bytes), ..write(Content::Inline(new)) });
    };
    let dest = (position, target.row_ref());
    let copied = copy::copy_data(cx, dest, slices, options, Stamp(0), recode).await?;
    let ops = vec![copy::close_intent_op(position, copied.list.data)];
    Ok(ObjectWrite { ops, ..write(Content::Blocks(new, copied.list)) })
}
