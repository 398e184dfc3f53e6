//! InspectObject: how an object is stored.

use mews_admin_api::api::{self, ErrorCode};
use mews_base::date;
use mews_cluster::{quorum, task::Cx};
use mews_domain as domain;
use mews_domain::{
    data::Target,
    object::{
        manifest::Manifest,
        row as object,
        slices::{BlockSlices, DataSource},
    },
};
use mews_store::{
    ListEntry, ListFilter, ListQuery, ListStart, Table,
    table::{
        object::{Content, Meta, ObjectRow},
        upload::ManifestPart,
    },
};

use crate::{error::AdminError, history::change::set_target, row};

/// Maximum blocks in an answer, at a hundred bytes each.
const BLOCKS_MAX: usize = 100_000;

/// Maximum uploads in an answer.
const UPLOADS_MAX: usize = 1000;

/// The current version of the object, even if it is a tombstone, and the open uploads of its key.
pub(super) async fn inspect_object(
    cx: &Cx,
    id: &str,
    key: &str,
) -> Result<api::InspectObjectResponse, AdminError> {
    let id = row::parse_bucket_id(id)?;
    let bucket = domain::bucket::get(cx, id).await?;
    set_target(cx, id, &bucket, key);
    let target = Target::of(id, &bucket, key.as_bytes());
    let mut versions = Vec::new();
    if let Some(stored) = object::read(cx, &target, false).await? {
        versions.push(describe_version(cx, &target, &stored.row).await?);
    }
    versions.extend(list_uploads(cx, &target).await?);
    if versions.is_empty() {
        let message = format!("this bucket has no object `{key}`");
        return Err(AdminError::not_found(ErrorCode::NoSuchKey, message));
    }
    Ok(api::InspectObjectResponse { bucket_id: id.to_string(), key: key.to_owned(), versions })
}

async fn describe_version(
    cx: &Cx,
    target: &Target,
    row: &ObjectRow,
) -> Result<api::InspectObjectVersion, AdminError> {
    let blocks = match &row.content {
        Content::Deleted | Content::Marker | Content::Inline(_) => Vec::new(),
        Content::Blocks(meta, data) => {
            list_blocks(cx, target, meta, &DataSource::Blocks(*data, None), &[]).await?
        }
        Content::Parts(meta, parts) => {
            let manifest = Manifest::new(meta, parts);
            let all = manifest.read_all(cx, target.position).await?;
            let source = DataSource::Parts(manifest);
            list_blocks(cx, target, meta, &source, &all).await?
        }
    };
    let meta = row.content.meta();
    let header = |(name, value): &(String, serde_bytes::ByteBuf)| {
        [name.clone(), String::from_utf8_lossy(value).into_owned()]
    };
    Ok(api::InspectObjectVersion {
        uuid: row.version.to_string(),
        timestamp: date::to_iso8601(row.last_modified()),
        encrypted: meta.is_some_and(|meta| meta.sse.is_some()),
        uploading: false,
        aborted: false,
        delete_marker: meta.is_none(),
        inline: matches!(row.content, Content::Inline(_)),
        size: meta.map(|meta| meta.size),
        etag: meta.map(|meta| meta.etag.clone()),
        headers: meta.map_or_default(|meta| meta.headers.iter().map(header).collect()),
        blocks,
    })
}

async fn list_blocks(
    cx: &Cx,
    target: &Target,
    meta: &Meta,
    source: &DataSource,
    parts: &[ManifestPart],
) -> Result<Vec<api::InspectObjectBlock>, AdminError> {
    let mut pieces = BlockSlices::new(target.position, source, meta.size, 0..meta.size, &[]);
    let mut blocks = Vec::new();
    let mut at = 0_u64;
    while let Some(piece) = pieces.next(cx).await? {
        if blocks.len() == BLOCKS_MAX {
            return Err(AdminError::invalid(format!(
                "the object has more than {BLOCKS_MAX} blocks, the maximum of one response"
            )));
        }
        // The part in which the block begins. Empty parts have no block.
        let part = parts.partition_point(|part| part.offset <= at).checked_sub(1);
        let (number, begin) = part.map_or((0, 0), |at| (parts[at].number, parts[at].offset));
        blocks.push(api::InspectObjectBlock {
            part_number: number.into(),
            offset: at - begin,
            hash: piece.block.to_string(),
            size: piece.take.into(),
        });
        at += u64::from(piece.take);
    }
    Ok(blocks)
}

async fn list_uploads(
    cx: &Cx,
    target: &Target,
) -> Result<Vec<api::InspectObjectVersion>, AdminError> {
    let list = ListQuery {
        table: Table::Upload,
        bucket: target.bucket,
        shards: vec![target.shard],
        prefix: target.key().to_vec(),
        delimiter: Vec::new(),
        from: ListStart::Start,
        limit: UPLOADS_MAX,
        merged: false,
        filter: ListFilter::All,
    };
    let listing = quorum::list_bucket(cx, list).await?;
    // Keys that begin with this one sort after it.
    let open = listing.entries.into_iter().filter_map(|entry| match entry {
        ListEntry::Row { key, upload: Some(upload), .. } if key == target.key() => Some(upload),
        ListEntry::Row { .. } | ListEntry::CommonPrefix { .. } => None,
    });
    let version = |upload: mews_base::id::VersionId| api::InspectObjectVersion {
        uuid: upload.to_string(),
        timestamp: date::to_iso8601(upload.stamp().wall()),
        uploading: true,
        ..Default::default()
    };
    Ok(open.map(version).collect())
}
