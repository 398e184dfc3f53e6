//! Refuses the extensions of MinIO that would otherwise succeed without their effect. Programs also
//! send these headers where MinIO would ignore them, and such requests pass.

use mews_cluster::{quorum, task::Cx};
use mews_domain::{
    bucket::find::ResolvedBucket,
    data::Target,
    index::{self, ListKind},
    object::row,
};
use mews_store::{ListQuery, table::access::BucketRow};

use crate::{
    access::AccessCheck,
    call::S3Call,
    error::S3Error,
    object::meta::IMPORT_HEADER,
    request::{Operation, Request},
};

/// Makes MinIO store the files of an uploaded TAR archive. To other stores, it is user metadata.
const UNPACK_HEADER: &str = "x-amz-meta-snowball-auto-extract";

/// Makes MinIO treat a stored ZIP archive as a folder.
const EXTRACT_HEADER: &str = "x-minio-extract";

/// Makes MinIO delete all versions of an object, or a whole folder.
const FORCE_HEADER: &str = "x-minio-force-delete";

/// Whether a header has one of the values that MinIO takes for true.
fn is_set(request: &Request, name: &str) -> bool {
    let words: [&[u8]; 3] = [b"true", b"t", b"1"];
    request.header(name).is_some_and(|value| words.iter().any(|it| value.eq_ignore_ascii_case(it)))
}

fn unsupported_error(what: &str, header: &str) -> S3Error {
    S3Error::not_implemented(&format!("{what} with the header {header}")).detail("Header", header)
}

/// Refuses to unpack an archive, or to look into one.
pub(crate) fn check_archives(
    request: &Request,
    bucket: Option<&ResolvedBucket>,
) -> Result<(), S3Error> {
    if request.op == Operation::PutObject && is_set(request, UNPACK_HEADER) {
        // A restore or an import passes, because it only repeats the stored metadata of an object
        // that was never unpacked.
        let is_restore = bucket.is_some_and(|bucket| bucket.ignores_policy);
        if !is_restore && request.header(IMPORT_HEADER).is_none() {
            return Err(unsupported_error("Unpacking an archive", UNPACK_HEADER));
        }
    }
    // A download from an archive fails by itself, but its listing would be empty.
    if request.op.is_listing()
        && is_set(request, EXTRACT_HEADER)
        && request.query.get("prefix").is_some_and(|prefix| prefix.contains(".zip/"))
    {
        return Err(unsupported_error("Listing an archive", EXTRACT_HEADER));
    }
    Ok(())
}

/// Whether a DeleteObject asks for more than its current object.
pub(crate) fn is_forced_deletion(request: &Request) -> bool {
    is_set(request, FORCE_HEADER)
}

/// Refuses a forced deletion that would leave versions or a folder behind.
pub(crate) async fn check_forced_deletion(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
) -> Result<(), S3Error> {
    if target.slot.is_some() {
        return Err(unsupported_error("Deleting all versions of an object", FORCE_HEADER));
    }
    let mut folder = target.key().to_vec();
    if !folder.ends_with(b"/") {
        folder.push(b'/');
    }
    // A refusal would tell others that the folder exists.
    let access = AccessCheck { key: Some(&folder), ..call.access(cx) };
    if !access.may_list() {
        return Ok(());
    }
    let stored = row::read(cx, target, false).await?;
    let is_missing = stored.is_none_or(|stored| stored.row.content.meta().is_none());
    if is_missing && has_objects(cx, call.bucket(), folder).await? {
        return Err(unsupported_error("Deleting a folder", FORCE_HEADER));
    }
    Ok(())
}

async fn has_objects(cx: &Cx, bucket: &ResolvedBucket, prefix: Vec<u8>) -> Result<bool, S3Error> {
    // While the bucket moves, only a confirmed row says which shards have the keys.
    let confirmed: Option<BucketRow> =
        if bucket.may_move(cx) { quorum::get_confirmed_row(cx, &bucket.id.0).await? } else { None };
    let row = confirmed.as_ref().unwrap_or(&bucket.row);
    let query = ListQuery { prefix, ..ListKind::Objects.first_page(bucket.id, 1) };
    Ok(!index::list_page(cx, row, ListKind::Objects, query).await?.entries.is_empty())
}
