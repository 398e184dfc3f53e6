//! The bytes of metadata with which rows count towards a quota. They depend on a row's contents,
//! not on its encoding, so a row leaves its bucket's counter with the weight that it has added.

use crate::table::{
    object::{Content, Meta, MutableAttrs, ObjectRow, Tags},
    upload::UploadRow,
};

/// The fields of a row whose size no client chooses. Also the weight of a part.
pub const ROW: u32 = 128;

/// Tombstones weigh nothing, so that a deletion frees its quota at once.
pub fn weigh_object(row_key: &[u8], row: &ObjectRow) -> i64 {
    let parts = match &row.content {
        Content::Deleted => return 0,
        Content::Parts(_, manifest) => manifest.count,
        Content::Marker | Content::Inline(_) | Content::Blocks(..) => 0,
    };
    // The ignored fields have a fixed size, which `ROW` covers.
    let headers = match row.content.meta() {
        Some(Meta { headers, size: _, etag: _, checksum: _, sse: _ }) => &headers[..],
        None => &[],
    };
    let MutableAttrs { tags, acl: _ } = &row.attrs;
    weigh_row(row_key, headers, &tags.value) + i64::from(ROW) * i64::from(parts)
}

/// Without its parts.
pub fn weigh_upload(row_key: &[u8], row: &UploadRow) -> i64 {
    match row {
        UploadRow::Open(options) => weigh_row(row_key, &options.headers, &options.tags),
        UploadRow::Closed { .. } => 0,
    }
}

fn weigh_row(row_key: &[u8], headers: &[(String, serde_bytes::ByteBuf)], tags: &Tags) -> i64 {
    let headers = headers.iter().map(|(name, value)| name.len() + value.len());
    let tags = tags.iter().map(|(name, value)| name.len() + value.len());
    let texts = row_key.len() + headers.chain(tags).sum::<usize>();
    i64::from(ROW) + i64::from(u32::try_from(texts).unwrap_or(u32::MAX))
}
