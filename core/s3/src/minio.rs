//! Refuses the extensions of MinIO that would otherwise succeed without their effect. Programs also
//! send them where they have none, and these requests pass.

use mews_domain::bucket::find::ResolvedBucket;

use crate::{
    error::S3Error,
    object::meta::IMPORT_HEADER,
    request::{Operation, Request},
};

/// Makes MinIO store the files of an uploaded TAR archive. To other stores, it is user metadata.
const UNPACK_HEADER: &str = "x-amz-meta-snowball-auto-extract";

/// Makes MinIO treat a stored ZIP archive as a folder.
const EXTRACT_HEADER: &str = "x-minio-extract";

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
        // A restore or an import repeats the stored metadata of an object that stayed an archive.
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
