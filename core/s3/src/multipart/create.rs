//! CreateMultipartUpload:
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CreateMultipartUpload.html>

use mews_base::{
    checksum::{Algorithm, ChecksumKind, Scope},
    time::Stamp,
};
use mews_cluster::{quorum, task::Cx};
use mews_domain::upload::Upload;
use mews_http::RequestHead;
use mews_store::{
    Batch, Outcome,
    table::{
        object::AttrValues,
        upload::{UploadOptions, UploadRow},
    },
};
use serde::Serialize;

use super::key_element;
use crate::{
    call::{OwnerXml, Response, S3Call},
    error::{S3Error, no_such_bucket},
    object::{expiration, lock, meta::ObjectOptions},
    quota,
    request::lock::parse_lock_headers,
    sse, xml,
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct CreatedXml<'a> {
    bucket: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    upload_id: String,
}

/// Creates an upload, which is one row.
pub(crate) async fn create_multipart_upload(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let target = call.target();
    let checksum = parse_checksum_algorithm_and_type(&call.request.head)?;
    let ObjectOptions { headers, attrs: AttrValues { tags, acl } } =
        ObjectOptions::from_request(call)?;
    let sse = sse::new_encryptor(cx, call)?.map(|encryptor| encryptor.stored);
    let lock = parse_lock_headers(cx, &call.request)?;
    lock::target_with_lock(cx, call, target.clone(), lock).await?;
    let initiator = OwnerXml::of(call).id;
    let options = UploadOptions { headers, tags, acl, lock, checksum, initiator, sse };
    let row = UploadRow::Open(options);
    quota::admit(cx, call, &target, quota::Addition::Object(0)).await?;
    let upload = Upload { target, id: cx.new_version_after(Stamp(0)) };
    let bucket = &call.bucket().name;
    let upload_id = upload.id.to_string();
    let created = CreatedXml { bucket, key: key_element(call), upload_id };
    let document = xml::to_xml("InitiateMultipartUploadResult", &created)?;
    let alive = call.bucket().exists_guard(cx.view(), upload.target.position);
    let batch = Batch::new(cx.now().wall, vec![upload.merge_op(&row)]).with_guard(alive);
    match quorum::write_for_client(cx, upload.target.position, batch).await? {
        Outcome::Applied(_) => {}
        Outcome::Refused { .. } => return Err(no_such_bucket(&call.bucket().name)),
    }
    let response = sse::add_headers(Response::xml(200, document), call, sse.as_ref());
    let mut response = expiration::add_abort_headers(response, call, &upload);
    if let Some(kind) = checksum {
        response = response
            .header("x-amz-checksum-algorithm", kind.algorithm.name())
            .header("x-amz-checksum-type", kind.scope.name());
    }
    Ok(response)
}

/// Parses the value of `x-amz-checksum-algorithm`.
pub(crate) fn parse_algorithm(name: &[u8]) -> Result<Algorithm, S3Error> {
    Algorithm::from_name(name).ok_or_else(|| {
        let name = String::from_utf8_lossy(name);
        S3Error::invalid_request(format!("Checksum algorithm provided is unsupported: {name}"))
    })
}

/// Parses `x-amz-checksum-algorithm` and `x-amz-checksum-type`.
fn parse_checksum_algorithm_and_type(head: &RequestHead) -> Result<Option<ChecksumKind>, S3Error> {
    let get = |name| head.get(name).filter(|value| !value.is_empty());
    let scope = get("x-amz-checksum-type").map(|value| {
        Scope::from_name(value).ok_or_else(|| {
            let value = String::from_utf8_lossy(value);
            let message = format!("Value for x-amz-checksum-type header is invalid: {value}");
            S3Error::invalid_request(message)
        })
    });
    let scope = scope.transpose()?;
    let Some(value) = get("x-amz-checksum-algorithm") else {
        return match scope {
            None => Ok(None),
            Some(_) => Err(S3Error::invalid_request(
                "The x-amz-checksum-type header can only be used with the x-amz-checksum-algorithm \
                 header.",
            )),
        };
    };
    let algorithm = parse_algorithm(value)?;
    let scope = scope.unwrap_or_else(|| algorithm.default_scope());
    if !algorithm.allows_scope(scope) {
        return Err(S3Error::invalid_request(format!(
            "The {} checksum type cannot be used with the {} checksum algorithm.",
            scope.name(),
            algorithm.name().to_ascii_lowercase()
        )));
    }
    Ok(Some(ChecksumKind { algorithm, scope }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{error::Code, tests::build_head};

    fn parse_headers(headers: &[(&str, &str)]) -> Result<Option<ChecksumKind>, Code> {
        let mut head = build_head("POST", b"/b/k?uploads", headers);
        head.headers.iter_mut().for_each(|(name, _)| name.insert_str(0, "x-amz-checksum-"));
        parse_checksum_algorithm_and_type(&head).map_err(|error| error.code)
    }

    #[test]
    fn checksum_type_defaults_by_algorithm() {
        assert_eq!(parse_headers(&[]), Ok(None));
        for algorithm in Algorithm::ALL {
            let scope = match algorithm {
                Algorithm::Crc64Nvme => Scope::FullObject,
                _ => Scope::Composite,
            };
            let kind = Ok(Some(ChecksumKind { algorithm, scope }));
            assert_eq!(parse_headers(&[("algorithm", algorithm.name())]), kind);
        }
    }

    #[test]
    fn checksum_type_must_be_supported_by_algorithm() {
        for (algorithm, scope, fits) in [
            ("CRC32", "FULL_OBJECT", true),
            ("CRC32C", "COMPOSITE", true),
            ("CRC64NVME", "FULL_OBJECT", true),
            ("CRC64NVME", "COMPOSITE", false),
            ("SHA1", "FULL_OBJECT", false),
            ("SHA256", "COMPOSITE", true),
            ("SHA256", "FULL_OBJECT", false),
            ("XXHASH3", "COMPOSITE", true),
            ("MD5", "FULL_OBJECT", false),
            ("SHA3", "COMPOSITE", false),
            ("CRC32", "HALF", false),
        ] {
            let asked = parse_headers(&[("algorithm", algorithm), ("type", scope)]);
            assert_eq!(asked.is_ok(), fits, "{algorithm} {scope}");
        }
        assert_eq!(parse_headers(&[("type", "COMPOSITE")]), Err(Code::InvalidRequest));
    }
}
