//! Server-side encryption, with the key of a client (SSE-C) or a key of the cluster (SSE-S3). Both
//! encrypt the data of an object before it is cut into blocks, so that disks and other nodes have
//! only encrypted bytes.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/serv-side-encryption.html>

use mews_base::id::VersionId;
use mews_cluster::task::Cx;
use mews_domain::{
    bucket::find::ResolvedBucket,
    encryption::{Decryptor, Encryptor, cluster_decryptor, cluster_encryptor},
    policy::{self, BucketPolicy},
    upload::Upload,
};
use mews_store::table::{
    object::{Meta, Sse, SseKey},
    upload::UploadRow,
};

use crate::{
    call::{Response, S3Call},
    error::{Code, S3Error, access_denied},
    refusal::Refusal,
    request::{
        Operation, Request,
        sse::{
            AES256, COPY_SOURCE_PREFIX, CUSTOMER_PREFIX, RequestedSse, SSE_HEADER,
            parse_customer_key, parse_headers,
        },
    },
};

/// Whether the upload of a part is encrypted with a key of the cluster. A policy that requires
/// encryption also applies to the parts, which do not have the header. Without such a policy,
/// nothing is read.
pub(super) async fn has_encrypted_upload(
    cx: &Cx,
    request: &Request,
    bucket: Option<&ResolvedBucket>,
) -> Result<bool, S3Error> {
    let is_upload_step = matches!(
        request.op,
        Operation::UploadPart | Operation::UploadPartCopy | Operation::CompleteMultipartUpload
    );
    let bucket = bucket.filter(|bucket| {
        is_upload_step && policy::has_property(&bucket.row, BucketPolicy::depends_on_encryption)
    });
    let id = request.query.get("uploadId").and_then(VersionId::from_hex);
    let (Some(bucket), Some(key), Some(id)) = (bucket, &request.key, id) else { return Ok(false) };
    let upload = Upload { target: bucket.target(key), id };
    let row = upload.read_row(cx).await?;
    let sse = if let UploadRow::Open(options) = row { options.sse } else { None };
    Ok(sse.is_some_and(|sse| matches!(sse.key, SseKey::Cluster(_))))
}

/// The encryption of the object or the upload that a request creates.
pub(super) fn new_encryptor(cx: &Cx, call: &S3Call) -> Result<Option<Encryptor>, S3Error> {
    match parse_headers(&call.request)? {
        Some(RequestedSse::Customer(_))
            if call.bucket().row.encryption_options.value.blocks_customer_keys == Some(true) =>
        {
            Err(access_denied(
                "the bucket blocks SSE-C. Upload without a key of your own, or set \
                 BlockedEncryptionTypes to NONE.",
            )
            .because(Refusal::BlockedByBucket))
        }
        Some(RequestedSse::Customer(secret)) => Ok(Some(Encryptor::for_customer(cx, secret))),
        None if !call.bucket().row.encryption.value => Ok(None),
        Some(RequestedSse::Cluster) | None => {
            cluster_encryptor(cx, &cx.view().config).map(Some).ok_or_else(no_key_error)
        }
    }
}

/// The error for SSE-S3 without a cluster key, also when a bucket's default encryption is set.
pub(super) fn no_key_error() -> S3Error {
    S3Error::not_implemented(
        "Encryption without the option encryption_key in the configuration of this node",
    )
}

/// The encryption of a part. The request must have the key with which the upload was created.
pub(super) fn part_encryptor(
    cx: &Cx,
    call: &S3Call,
    upload: Option<&Sse>,
) -> Result<Option<Encryptor>, S3Error> {
    let Some(upload) = upload else {
        return match parse_customer_key(&call.request, CUSTOMER_PREFIX)? {
            None => Ok(None),
            Some(_) => Err(S3Error::invalid_request(
                "The multipart upload was created without this encryption.",
            )),
        };
    };
    let decryptor = decryptor_if_encrypted(cx, call, Some(upload), CUSTOMER_PREFIX)?;
    Ok(decryptor.map(|decryptor| decryptor.to_encryptor(*upload).with_new_salt(cx)))
}

/// minio-go repeats the request for SSE-S3 in a completion. The parts must be encrypted that way
/// already.
pub(super) fn check_repeated_method(
    request: &Request,
    upload: Option<&Sse>,
) -> Result<(), S3Error> {
    let has_cluster_key = upload.is_some_and(|sse| matches!(sse.key, SseKey::Cluster(_)));
    if request.header(SSE_HEADER).is_none() || has_cluster_key {
        return Ok(());
    }
    Err(S3Error::invalid_request(format!(
        "The multipart upload was created without this encryption. Send {SSE_HEADER} with \
         CreateMultipartUpload."
    )))
}

/// `None` if the object is not encrypted. Fails if the request lacks the key, or has a wrong one.
pub(super) fn object_decryptor(
    cx: &Cx,
    call: &S3Call,
    meta: &Meta,
) -> Result<Option<Decryptor>, S3Error> {
    decryptor_if_encrypted(cx, call, meta.sse.as_ref(), CUSTOMER_PREFIX)
}

/// The client's key in a request that completes or lists an upload, if any. Only the checksums need
/// it.
pub(super) fn find_sent_key(
    cx: &Cx,
    call: &S3Call,
    upload: Option<&Sse>,
) -> Result<Option<Decryptor>, S3Error> {
    match parse_customer_key(&call.request, CUSTOMER_PREFIX)? {
        Some(_) => decryptor_if_encrypted(cx, call, upload, CUSTOMER_PREFIX),
        None => Ok(None),
    }
}

/// Like [`object_decryptor`], for the source of a copy.
pub(super) fn source_decryptor(
    cx: &Cx,
    call: &S3Call,
    meta: &Meta,
) -> Result<Option<Decryptor>, S3Error> {
    decryptor_if_encrypted(cx, call, meta.sse.as_ref(), COPY_SOURCE_PREFIX)
}

pub(super) fn decryptor_if_encrypted(
    cx: &Cx,
    call: &S3Call,
    sse: Option<&Sse>,
    prefix: &str,
) -> Result<Option<Decryptor>, S3Error> {
    match (sse.map(|sse| (sse.key, sse.salt)), parse_customer_key(&call.request, prefix)?) {
        (None, None) => Ok(None),
        (Some((SseKey::Customer(check), salt)), Some(secret))
            if secret.key_fingerprint(&salt) == check =>
        {
            Ok(Some(Decryptor(secret)))
        }
        (Some((SseKey::Customer(_), _)), Some(_)) => Err(S3Error::invalid_request(
            "The provided encryption key is not the one of this object.",
        )),
        (Some((SseKey::Customer(_), _)), None) => Err(S3Error::invalid_request(
            "The object was stored using a form of Server Side Encryption. The correct parameters \
             must be provided to retrieve the object.",
        )),
        (Some((SseKey::Cluster(_), _)) | None, Some(_)) => Err(S3Error::invalid_request(
            "The encryption parameters are not applicable to this object.",
        )),
        (Some((SseKey::Cluster(id), _)), None) => cluster_decryptor(&cx.view().config, id)
            .map(Some)
            .map_err(|message| S3Error::new(Code::InternalError, message)),
    }
}

/// Describes the encryption of an object or a part in the response.
pub(super) fn add_headers(response: Response, call: &S3Call, sse: Option<&Sse>) -> Response {
    match sse.map(|sse| sse.key) {
        None => response,
        Some(SseKey::Cluster(_)) => response.header(SSE_HEADER, AES256),
        Some(SseKey::Customer(_)) => {
            let response = response.header(format!("{CUSTOMER_PREFIX}algorithm"), AES256);
            let field = format!("{CUSTOMER_PREFIX}key-md5");
            match call.request.header(&field) {
                Some(md5) => response.header(field, md5),
                None => response,
            }
        }
    }
}
