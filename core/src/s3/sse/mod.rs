//! Server-side encryption, with the key of a client (SSE-C) or a key of the cluster (SSE-S3). Both encrypt the data of an
//! object before it is cut into blocks, so that disks and other nodes have only encrypted bytes.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/serv-side-encryption.html>

mod checksum;
mod cipher;

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::{Bytes, BytesMut};

pub(super) use checksum::{open_checksum, open_part_checksum, seal_checksum};
pub(super) use cipher::{Cipher, Salt, Secret};

use super::{
    access::policy::{self, Policy},
    call::{Bucket, Call, Response},
    digest,
    egress::Piece,
    error::{Code, S3Error},
    request::{Operation, Request},
};
use crate::{
    domain::upload::Upload,
    id::VersionId,
    table::{
        object::{Meta, Sse, SseKey},
        upload::UploadRow,
    },
    task::Cx,
    view::{Config, EncryptionKey, View},
};

const HEADER: &str = "x-amz-server-side-encryption";

const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";

/// The prefix of the fields with the client's key.
const CUSTOMER: &str = "x-amz-server-side-encryption-customer-";

/// The prefix of the fields with the client's key for the source of a copy.
const OF_SOURCE: &str = "x-amz-copy-source-server-side-encryption-customer-";

const AES256: &str = "AES256";

/// Encrypts new data.
#[derive(Clone, Debug)]
pub(crate) struct Seal {
    /// The salt and key reference that are stored with the data.
    pub(super) stored: Sse,
    secret: Secret,
}

impl Seal {
    fn new(cx: Cx, secret: Secret, key: impl Fn(&Salt) -> SseKey) -> Self {
        let salt: Salt = cx.random();
        Self { stored: Sse { key: key(&salt), salt }, secret }
    }

    /// Each part of an upload has its own salt.
    pub(super) fn again(&self, cx: Cx) -> Self {
        Self { stored: Sse { salt: cx.random(), ..self.stored }, secret: self.secret.clone() }
    }

    pub(super) fn cipher(&self) -> Cipher {
        self.secret.cipher(&self.stored.salt)
    }

    pub(super) fn seal(&self, bytes: &Bytes) -> Bytes {
        let mut bytes = BytesMut::from(&bytes[..]);
        self.cipher().apply(&mut bytes);
        bytes.freeze()
    }

    /// The entity tag of the data. Objects with a key of the cluster have the usual one.
    pub(super) fn entity_tag(&self, md5: [u8; 16]) -> [u8; 16] {
        match self.stored.key {
            SseKey::Customer(_) => self.secret.entity_tag(&md5),
            SseKey::Cluster(_) => md5,
        }
    }
}

/// Decrypts the data of an object.
#[derive(Clone, Debug)]
pub(crate) struct Opener(Secret);

impl Opener {
    /// The encryption of the object that an upload with this key becomes.
    pub(super) fn to_seal(&self, upload: Sse) -> Seal {
        Seal { stored: upload, secret: self.0.clone() }
    }

    /// Decrypts bytes that begin at this offset in their data.
    pub(super) fn open(&self, salt: &Salt, offset: u64, bytes: &Bytes) -> Bytes {
        let mut bytes = BytesMut::from(&bytes[..]);
        let mut cipher = self.0.cipher(salt);
        cipher.seek(offset);
        cipher.apply(&mut bytes);
        bytes.freeze()
    }

    /// Decrypts a piece of a block. `None` stands for data that is not encrypted.
    pub(super) fn piece(opener: Option<&Self>, piece: &Piece, bytes: Bytes) -> Bytes {
        match (opener, piece.salt) {
            (Some(opener), Some((salt, offset))) => opener.open(&salt, offset, &bytes),
            _ => bytes,
        }
    }
}

/// Whether the upload of a part is encrypted with a key of the cluster. A policy that requires encryption also applies to
/// the parts, which do not have the header. Without such a policy, nothing is read.
pub(super) async fn has_sealed_upload(
    cx: Cx,
    view: &View,
    request: &Request,
    bucket: Option<&Bucket>,
) -> Result<bool, S3Error> {
    let is_step = matches!(
        request.op,
        Operation::UploadPart | Operation::UploadPartCopy | Operation::CompleteMultipartUpload
    );
    let bucket = bucket.filter(|bucket| {
        let policy =
            bucket.row.policy.value.as_deref().filter(|_| is_step).map(policy::read_stored);
        policy
            .is_some_and(|policy| policy.as_ref().as_ref().is_ok_and(Policy::depends_on_encryption))
    });
    let id = request.query.get("uploadId").and_then(VersionId::from_hex);
    let (Some(bucket), Some(key), Some(id)) = (bucket, &request.key, id) else { return Ok(false) };
    let upload = Upload { target: bucket.target(key), id };
    let row = upload.row(cx, view).await?;
    let sse = if let UploadRow::Open(options) = row { options.sse } else { None };
    Ok(sse.is_some_and(|sse| matches!(sse.key, SseKey::Cluster(_))))
}

/// Checks the fields about encryption, before anything is read.
pub(super) fn check_fields(request: &Request) -> Result<(), S3Error> {
    let has = |prefix: &str| request.head.headers.iter().any(|(name, _)| name.starts_with(prefix));
    if has(OF_SOURCE) {
        customer_key(request, OF_SOURCE)?;
    }
    if has(HEADER) { asked(request).map(drop) } else { Ok(()) }
}

/// The encryption that the headers of a request ask for.
enum Asked {
    Customer(Secret),
    Cluster,
}

fn asked(request: &Request) -> Result<Option<Asked>, S3Error> {
    let customer = customer_key(request, CUSTOMER)?;
    let asked = request.header_text(HEADER)?;
    let invalid =
        |message: &str| S3Error::invalid_argument(HEADER, asked.unwrap_or_default(), message);
    let has_kms_key = request.header(KMS_KEY).is_some();
    if has_kms_key && !asked.is_some_and(|asked| asked.starts_with("aws:kms")) {
        return Err(invalid(
            "Server Side Encryption with AWS KMS managed key requires HTTP header x-amz-server-side-encryption : aws:kms",
        ));
    }
    match (asked, customer) {
        (Some(_), Some(_)) => Err(invalid(
            "Server Side Encryption with Customer provided key is incompatible with the encryption method specified",
        )),
        (None, Some(secret)) => Ok(Some(Asked::Customer(secret))),
        (Some(AES256), None) => Ok(Some(Asked::Cluster)),
        (Some(kms), None) if kms.starts_with("aws:kms") => {
            Err(S3Error::not_implemented(&format!("Encryption with {kms}")))
        }
        (Some(_), None) => Err(invalid("The encryption method specified is not supported")),
        (None, None) => Ok(None),
    }
}

/// The encryption of the object or the upload that a request creates.
pub(super) fn of_new(cx: Cx, call: &Call) -> Result<Option<Seal>, S3Error> {
    match asked(&call.request)? {
        Some(Asked::Customer(secret)) => {
            let key = secret.clone();
            Ok(Some(Seal::new(cx, secret, |salt| SseKey::Customer(key.check(salt)))))
        }
        Some(Asked::Cluster) => of_cluster(cx, &call.view.config).map(Some),
        None if call.bucket().row.encryption.value => of_cluster(cx, &call.view.config).map(Some),
        None => Ok(None),
    }
}

pub(super) fn of_cluster(cx: Cx, config: &Config) -> Result<Seal, S3Error> {
    let key = config.encryption_keys.first().ok_or_else(no_key)?;
    Ok(Seal::new(cx, secret_of(key), |_| SseKey::Cluster(key.id())))
}

/// The error for SSE-S3 without a cluster key, also when a bucket's default encryption is set.
pub(super) fn no_key() -> S3Error {
    S3Error::not_implemented(
        "Encryption without the option encryption_key in the configuration of this node",
    )
}

fn secret_of(key: &EncryptionKey) -> Secret {
    Secret::new(key.bytes())
}

/// The encryption of a part. The request must have the key with which the upload was created.
pub(super) fn of_part(cx: Cx, call: &Call, upload: Option<&Sse>) -> Result<Option<Seal>, S3Error> {
    let Some(upload) = upload else {
        return match customer_key(&call.request, CUSTOMER)? {
            None => Ok(None),
            Some(_) => {
                Err(invalid_request("The multipart upload was created without this encryption."))
            }
        };
    };
    Ok(Some(opener(call, upload, CUSTOMER)?.to_seal(*upload).again(cx)))
}

/// `None` if the object is not encrypted. Fails if the request lacks the key, or has a wrong one.
pub(super) fn to_read(call: &Call, meta: &Meta) -> Result<Option<Opener>, S3Error> {
    to_open(call, meta.sse.as_ref(), CUSTOMER)
}

/// The client's key in a request that completes or lists an upload, if any. Only the checksums need it.
pub(super) fn find_sent_key(call: &Call, upload: Option<&Sse>) -> Result<Option<Opener>, S3Error> {
    match customer_key(&call.request, CUSTOMER)? {
        Some(_) => to_open(call, upload, CUSTOMER),
        None => Ok(None),
    }
}

/// Like [`to_read`], for the source of a copy.
pub(super) fn to_copy(call: &Call, meta: &Meta) -> Result<Option<Opener>, S3Error> {
    to_open(call, meta.sse.as_ref(), OF_SOURCE)
}

fn to_open(call: &Call, sse: Option<&Sse>, prefix: &str) -> Result<Option<Opener>, S3Error> {
    match sse {
        Some(sse) => opener(call, sse, prefix).map(Some),
        None if customer_key(&call.request, prefix)?.is_some() => {
            Err(invalid_request("The encryption parameters are not applicable to this object."))
        }
        None => Ok(None),
    }
}

fn opener(call: &Call, sse: &Sse, prefix: &str) -> Result<Opener, S3Error> {
    let sent = customer_key(&call.request, prefix)?;
    match (sse.key, sent) {
        (SseKey::Customer(check), Some(secret)) if secret.check(&sse.salt) == check => {
            Ok(Opener(secret))
        }
        (SseKey::Customer(_), Some(_)) => {
            Err(invalid_request("The provided encryption key is not the one of this object."))
        }
        (SseKey::Customer(_), None) => Err(invalid_request(
            "The object was stored using a form of Server Side Encryption. The correct parameters must be provided to retrieve \
             the object.",
        )),
        (SseKey::Cluster(_), Some(_)) => {
            Err(invalid_request("The encryption parameters are not applicable to this object."))
        }
        (SseKey::Cluster(id), None) => find_opener(&call.view.config, id),
    }
}

/// Fails if this node's configuration lacks the key with this ID.
pub(super) fn find_opener(config: &Config, id: [u8; 8]) -> Result<Opener, S3Error> {
    let key = config.encryption_keys.iter().find(|key| key.id() == id).ok_or_else(|| {
        S3Error::new(
            Code::InternalError,
            format!(
                "This object is encrypted with the key {}, which is missing in the option encryption_key of this node.",
                hex::encode(id)
            ),
        )
    })?;
    Ok(Opener(secret_of(key)))
}

fn invalid_request(message: &str) -> S3Error {
    S3Error::new(Code::InvalidRequest, message)
}

/// The client's key in the fields with this prefix, if any. No error shows it.
fn customer_key(request: &Request, prefix: &str) -> Result<Option<Secret>, S3Error> {
    if !request.head.headers.iter().any(|(name, _)| name.starts_with(prefix)) {
        return Ok(None);
    }
    let field =
        |name: &str| request.header(&format!("{prefix}{name}")).filter(|text| !text.is_empty());
    let (algorithm, key, md5) = (field("algorithm"), field("key"), field("key-md5"));
    if algorithm.or(key).or(md5).is_none() {
        return Ok(None);
    }
    let invalid = |name: &str, message: &str| {
        let error = S3Error::invalid_argument(&format!("{prefix}{name}"), "", message);
        let code = if prefix == OF_SOURCE { Code::InvalidRequest } else { error.code };
        S3Error { code, ..error }
    };
    let algorithm = algorithm.ok_or_else(|| {
        invalid("algorithm", "Requests specifying Server Side Encryption with Customer provided keys must provide a valid encryption algorithm.")
    })?;
    if algorithm != AES256.as_bytes() {
        return Err(S3Error::new(
            Code::InvalidEncryptionAlgorithmError,
            "The encryption request you specified is not valid. Supported value: AES256.",
        ));
    }
    let secret = key.and_then(|key| STANDARD.decode(key).ok()).and_then(|key| key.try_into().ok());
    let secret: [u8; 32] = secret.ok_or_else(|| {
        invalid("key", "The secret key was invalid for the specified algorithm: it must be the Base64 form of 32 bytes.")
    })?;
    if md5.is_none_or(|md5| STANDARD.decode(md5).ok().as_deref() != Some(&digest::md5(&secret)[..]))
    {
        return Err(invalid(
            "key-md5",
            "The calculated MD5 hash of the key did not match the hash that was provided.",
        ));
    }
    Ok(Some(Secret::new(secret)))
}

/// Describes the encryption of an object or a part in the response.
pub(super) fn tell(response: Response, call: &Call, sse: Option<&Sse>) -> Response {
    match sse.map(|sse| sse.key) {
        None => response,
        Some(SseKey::Cluster(_)) => response.header(HEADER, AES256),
        Some(SseKey::Customer(_)) => {
            let response = response.header(&format!("{CUSTOMER}algorithm"), AES256);
            let field = format!("{CUSTOMER}key-md5");
            match call.request.header(&field) {
                Some(md5) => response.header(&field, md5),
                None => response,
            }
        }
    }
}

/// Whether a field about encryption has a meaning for the operation. The others are refused by name.
pub(super) fn accepts(op: Operation, name: &str) -> bool {
    let is_of_source = name.starts_with(OF_SOURCE);
    let is_copy = matches!(op, Operation::CopyObject | Operation::UploadPartCopy);
    let is_upload = matches!(
        op,
        Operation::PutObject
            | Operation::PostObject
            | Operation::CopyObject
            | Operation::CreateMultipartUpload
    );
    let has_key = is_upload
        || is_copy
        || matches!(
            op,
            Operation::GetObject
                | Operation::HeadObject
                | Operation::GetObjectAttributes
                | Operation::UploadPart
                | Operation::CompleteMultipartUpload
                | Operation::ListParts
        );
    let is_key = |prefix| {
        name.strip_prefix(prefix).is_some_and(|end| ["algorithm", "key", "key-md5"].contains(&end))
    };
    (is_of_source && is_copy && is_key(OF_SOURCE))
        || (has_key && is_key(CUSTOMER))
        || (is_upload && (name == HEADER || name == KMS_KEY))
}
