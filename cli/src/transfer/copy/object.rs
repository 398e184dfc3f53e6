//! Copies one version of an object into the cluster, with its metadata, tags, lock and ACL.
//!
//! Each write is conditional, so it never replaces what a client has written since the comparison.
//! Wherever the source has a checksum, the cluster verifies the content before it stores it.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use mews_base::{checksum::Algorithm, time::Timestamp};
use mews_s3::object::meta::{IMPORT_HEADER, RESTORED_ETAG_HEADER};

use super::{
    content::hash_content,
    copier::{Copier, CopyTask, PUT_MAX, StoredCopy, check_read, retry_transient},
    parts,
};
use crate::{
    client::{HttpResponse, S3Request, wall_clock},
    transfer::{
        model::{
            attributes::{Attributes, Retention},
            version::{ENCRYPTION_HEADER, VersionInfo},
        },
        plan::attributes::AttributeUpdate,
        read::{
            error::CopyError,
            file::{Piece, list_stored_headers},
            inspect::format_origin,
        },
    },
};

/// The length of the *placeholder retention*: a short lock that keeps a copy from getting the
/// bucket's default retention, and that [`copy_version`] removes right after the upload. The
/// cluster refuses a retention that has ended already, so an hour leaves room for a difference
/// between the clocks.
const PLACEHOLDER_RETENTION_MS: u64 = 3_600_000;

/// Makes a version the current one of its key in the cluster. `replaces` is the ETag of the object
/// that the cluster has there now. `opened` is the head of a GET of the whole version, if the
/// source has begun to send it. Returns the ETag of the copy, or `None` for a delete marker.
pub async fn copy_version(
    copier: &mut Copier<'_>,
    key: &str,
    version: &VersionInfo,
    replaces: Option<&str>,
    opened: Option<HttpResponse>,
) -> Result<Option<String>, CopyError> {
    // The bucket's default retention would lock the copy of an unlocked version, perhaps
    // irrevocably. So that copy gets a short retention of its own, which is removed right after the
    // upload. The file of an ordinary folder is a new object, and does get the default.
    let needs_placeholder = copier.pair.target_features.has_default_retention
        && version.attributes.retention.is_none()
        && !version.is_plain_file();
    let mut attributes = version.attributes.clone();
    if needs_placeholder {
        let until = Timestamp(wall_clock().0.saturating_add(PLACEHOLDER_RETENTION_MS));
        attributes.retention = Some(Retention { is_compliance: false, until });
    }
    let headers = &build_headers(key, version, &attributes);
    let task = CopyTask { key, version, target: copier.require_target()?, headers, replaces };
    let etag = if version.listed.is_marker {
        copy_marker(copier, task).await?;
        None
    } else {
        let copy = copy_content(copier, task, opened).await?;
        if needs_placeholder {
            let removal = AttributeUpdate::set_retention(None);
            copier.update_attribute(key, copy.id.as_deref(), &removal).await?;
        }
        Some(copy.etag)
    };
    copier.progress.count_object();
    Ok(etag)
}

/// The header fields that give the copy of a version its metadata, its encryption and these
/// attributes.
fn build_headers(
    key: &str,
    version: &VersionInfo,
    attributes: &Attributes,
) -> Vec<(String, Bytes)> {
    let mut texts = attributes.to_headers();
    if version.encryption.is_some() {
        texts.push((ENCRYPTION_HEADER.to_owned(), "AES256".to_owned()));
    }
    let mut stored = Vec::new();
    match &version.listed.file {
        // A restored object gets exactly the fields that it had, so it does not get the header that
        // marks the copies of an import.
        Some(file) if file.is_from_backup => stored = list_stored_headers(&file.entry.object),
        Some(_) | None => {
            texts.extend(version.headers.clone());
            texts.push((IMPORT_HEADER.to_owned(), format_origin(key, &version.listed.etag)));
        }
    }
    texts.into_iter().map(|(name, value)| (name, value.into())).chain(stored).collect()
}

/// Creates a delete marker, by deleting the key in the versioned bucket.
async fn copy_marker(copier: &mut Copier<'_>, task: CopyTask<'_>) -> Result<(), CopyError> {
    let mut request = S3Request::object("DELETE", task.key);
    if task.replaces.is_some() {
        request = request.headers([task.write_condition()]);
    }
    let response = copier.target.send(task.target, &request).await?;
    match response.status {
        // 404 answers a repeated request whose first attempt has succeeded.
        200 | 204 | 404 => Ok(()),
        409 | 412 => Err(CopyError::TargetChanged),
        _ => Err(CopyError::from_response("cannot store its delete marker", &response)),
    }
}

/// Copies a content, with retries. A version that was uploaded in parts is copied in parts, because
/// only then the copy gets the same ETag.
async fn copy_content(
    copier: &mut Copier<'_>,
    task: CopyTask<'_>,
    mut opened: Option<HttpResponse>,
) -> Result<StoredCopy, CopyError> {
    let listed = &task.version.listed;
    copier.counted_bytes = 0;
    let has_parts = match &listed.file {
        Some(file) => !file.entry.parts.is_empty(),
        None => listed.size > 0 && listed.etag.contains('-'),
    };
    if listed.size > PUT_MAX || has_parts {
        // No retry is needed here, because each part is retried by itself.
        return parts::copy_in_parts(copier, task).await.inspect_err(|_| copier.rewind_progress(0));
    }
    let attempt = async || {
        copy_whole(copier, task, opened.take()).await.inspect_err(|_| copier.rewind_progress(0))
    };
    retry_transient(attempt).await
}

/// One attempt to copy a version with a single PUT.
async fn copy_whole(
    copier: &mut Copier<'_>,
    task: CopyTask<'_>,
    opened: Option<HttpResponse>,
) -> Result<StoredCopy, CopyError> {
    let CopyTask { key, version, .. } = task;
    let listed = &version.listed;
    let mut put = S3Request::object("PUT", key).raw_headers(task.headers);
    // S3 demands a checksum for an upload that gets a lock, and an ordinary file has none yet.
    if version.is_plain_file() && copier.pair.target_features.has_default_retention {
        let sha256 = hash_content(&mut copier.source, key, version).await?;
        put = put.header(Algorithm::Sha256.header_name(), STANDARD.encode(sha256));
    }
    let source_head = match opened {
        Some(head) => head,
        None => copier.source.open_piece(key, version, Piece::Whole).await?,
    };
    let len = check_read(&source_head)?;
    if len != listed.size || source_head.etag() != listed.etag {
        return Err(CopyError::SourceChanged);
    }
    put = put.headers(find_whole_checksum(&source_head)).headers([task.write_condition()]);

    let md5 = if copier.ignores_etags { None } else { find_md5(version) };
    // `CopyObject` gives an object the multipart ETag of its original, but no parts. No upload
    // could reproduce that ETag, so a restore sends it to the cluster in a header.
    let restores_etag = version.is_from_backup() && md5.is_none();
    if let Some(md5) = &md5 {
        put = put.header("content-md5", STANDARD.encode(md5));
    } else if restores_etag {
        put = put.header(RESTORED_ETAG_HEADER, listed.etag.as_str());
    }
    // Without an MD5 sum from the source, the bytes are hashed on their way, and compared
    // afterwards.
    let (response, sent_md5) = copier.stream_body(task.target, put, len, md5.is_none()).await?;
    match (response.status, response.code().as_str()) {
        (200, _) => {}
        (404 | 409 | 412, _) => return copier.resolve_conflict(task).await,
        (400, "BadDigest" | "InvalidDigest") => return Err(CopyError::etag_mismatch(version)),
        _ => return Err(CopyError::from_response("cannot store it", &response)),
    }
    if sent_md5.is_some_and(|sent| sent != response.etag()) {
        let reason = "it was damaged on its way. Delete the copy, and repeat the command";
        return Err(CopyError::Permanent(reason.to_owned()));
    }
    let etag = if restores_etag { listed.etag.clone() } else { response.etag() };
    Ok(StoredCopy::new(etag, &response))
}

/// The MD5 sum of a version's content, if its ETag is that sum.
fn find_md5(version: &VersionInfo) -> Option<Vec<u8>> {
    if version.has_opaque_etag() {
        return None;
    }
    hex::decode(&version.listed.etag).ok().filter(|sum| sum.len() == 16)
}

/// The header field of the source's response that has a checksum of the whole object, if there is
/// one. With that field, the cluster verifies the upload, and keeps the checksum.
fn find_whole_checksum(source_head: &HttpResponse) -> Option<(String, String)> {
    if source_head.header("x-amz-checksum-type").is_some_and(|kind| kind != "FULL_OBJECT") {
        return None;
    }
    // A checksum that is made of the checksums of parts ends with their number, as in `AAAAAA==-2`.
    let is_whole_checksum = |(name, value): &&(String, String)| {
        Algorithm::from_header(name).is_some() && !value.contains('-')
    };
    source_head.headers.iter().find(is_whole_checksum).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_checksums_of_the_whole_object_are_kept() {
        let count = |headers: &[(&str, &str)]| {
            let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
            let headers = headers.iter().map(pair).collect();
            find_whole_checksum(&HttpResponse { headers, ..HttpResponse::default() }).iter().count()
        };
        assert_eq!(count(&[("x-amz-checksum-crc32", "AAAAAA==")]), 1);
        assert_eq!(count(&[("x-amz-checksum-crc32", "AAAAAA==-2")]), 0);
        let composite = ("x-amz-checksum-type", "COMPOSITE");
        assert_eq!(count(&[("x-amz-checksum-crc32", "AAAAAA=="), composite]), 0);
    }
}
