//! Encrypts an object with the current key of the cluster, by a copy onto itself.

use std::time::Duration;

use super::blocks::{self, DigestOptions, Recode};
use crate::{
    checksum::Scope,
    domain::data::{Target, Version},
    effect::PeerError,
    id::VersionId,
    quorum,
    s3::{
        egress::{Pieces, Source},
        error::S3Error,
        manifest::Manifest,
        object::row::{self, Stored, Write, Written},
        sse,
    },
    store::{Found, Guard, Read, Table, key_use},
    table::{
        self,
        lock::Lock,
        object::{Content, Data, MarkValues, Meta, ObjectRow, Slot},
    },
    task::Cx,
    time::Stamp,
    view::View,
};

/// Longer than a write takes, and than clocks differ. The copy is dated back by this time, so that every write of a client
/// that is in flight replaces it, also another copy onto itself.
const IN_FLIGHT: Duration = Duration::from_secs(600);

/// Rewrites the current version if it has an old key. Returns whether it did.
///
/// The copy keeps entity tag, metadata, tags, ACL and lock. It has no parts. It replaces the original and keeps its time, or is
/// a new version: lifecycle rules count the days of the original from then on.
pub(crate) async fn reencrypt_object(
    cx: Cx,
    view: &View,
    target: &Target,
) -> Result<bool, S3Error> {
    let read = cx.now().wall;
    let Some(stored) = row::read(cx, view, target, true).await? else { return Ok(false) };
    let source = &stored.row;
    let Some(meta) = source.content.meta() else { return Ok(false) };
    let seal = sse::of_cluster(cx, &view.config)?;
    let needed = key_use::find_needed(meta.sse);
    let Some(old) = needed.filter(|_| needed != key_use::find_needed(Some(seal.stored))) else {
        return Ok(false);
    };
    let checksum = meta.checksum.clone().filter(|checksum| checksum.scope == Scope::FullObject);
    let new = Meta { sse: Some(seal.stored), checksum, ..meta.clone() };
    let recode = Recode { opener: Some(sse::find_opener(&view.config, old)?), seal: Some(seal) };
    let write = copy_content(cx, view, target, &stored, new, &recode).await?;
    let seen = source.version.stamp().max(source.place().stamp());
    let version = VersionId::new(Stamp::past(read.before(IN_FLIGHT), seen), cx.random());
    // While versioning is suspended, the copy of a version with an ID must not replace the null version.
    let slot = source.slot.filter(|slot| *slot == Slot::Id).or(target.slot);
    let is_new_version = slot == Some(Slot::Id);
    let kept =
        if is_new_version { read_version_row(cx, view, target, source).await? } else { None };
    if kept.as_ref().is_some_and(|kept| kept.content == Content::Deleted) {
        // A client has deleted it meanwhile.
        return Ok(false);
    }
    let copy = ObjectRow {
        slot,
        lock: kept.and_then(|kept| kept.lock).map(|lock| Lock { ballot: None, ..lock }),
        late: (!is_new_version).then(|| Stamp::from_wall(source.written())),
        ..ObjectRow::copy_of(source, version, write.content.clone())
    };
    let written = row::commit_copy(cx, view, target, &copy, write, read).await?;
    Ok(matches!(written, Written::Done(..)))
}

/// Stores the bytes with their new encryption. The collection of intents drops them if no row names them in the end.
async fn copy_content(
    cx: Cx,
    view: &View,
    target: &Target,
    stored: &Stored,
    new: Meta,
    recode: &Recode,
) -> Result<Write, S3Error> {
    let salt = stored.row.content.meta().and_then(|meta| meta.sse).map(|sse| sse.salt);
    let source = match &stored.row.content {
        Content::Blocks(_, data) => Some(Source::Blocks(*data, salt)),
        Content::Parts(meta, parts) if meta.size > 0 => {
            Some(Source::Parts(Manifest::new(meta, parts)))
        }
        Content::Parts(..) | Content::Inline(_) | Content::Deleted | Content::Marker => None,
    };
    let (content, inline, ops) = match source {
        Some(source) => {
            let pieces =
                Pieces::new(target.position, &source, new.size, 0..new.size, &stored.blocks);
            let (into, wanted) = ((target.position, target.row_ref()), DigestOptions::default());
            let copied =
                blocks::copy(cx, view, into, pieces, wanted, Stamp(0), Some(recode)).await?;
            let data = Data { data: copied.data, block_max: copied.block_max };
            (Content::Blocks(new, data), None, vec![blocks::close(target.position, copied.data)])
        }
        None => (
            Content::Inline(new),
            Some(recode.convert_payload(stored.payload()?, salt)),
            Vec::new(),
        ),
    };
    let guards = vec![Guard::NotDeleted { table: Table::Bucket, key: target.bucket.0.to_vec() }];
    let (marks, manifest) = (MarkValues::default(), Vec::new());
    Ok(Write { content, marks, inline, guards, ops, manifest, request: None })
}

/// The row that keeps a version. Only this has its present lock, or its tombstone.
async fn read_version_row(
    cx: Cx,
    view: &View,
    target: &Target,
    row: &ObjectRow,
) -> Result<Option<ObjectRow>, S3Error> {
    let read = Read::Object { key: target.version_key(Version::of(row)), payload: false };
    let found = quorum::read(cx, view, target.position, read).await?.into_object();
    let decode = |found: Found| table::decode(Table::Object, &found.row).map_err(PeerError::Store);
    Ok(found.map(decode).transpose()?)
}
