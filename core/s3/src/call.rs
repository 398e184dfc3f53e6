//! The input and output of handlers.

use std::sync::Arc;

use bytes::Bytes;
use mews_base::{checksum::Algorithm, id::Position, time::Timestamp};
use mews_cluster::{quorum, task::Cx};
use mews_domain::{
    bucket::find::ResolvedBucket, data::Target, encryption::Encryptor, object::row::StoredObject,
    policy::STEPS_MAX,
};
use mews_http::{HeaderName, ResponseHead, patience::is_patient};
use mews_store::table::access::AccessKeyRow;
use serde::{Deserialize, Serialize};

use crate::{
    access::{AccessCheck, AccessGrant},
    auth::VerifiedRequest,
    body::{S3BodyDecoder, open_unsigned_decoder},
    body_stream::BodyStream,
    error::{Code, S3Error},
    request::Request,
};

/// A request with its access key and its bucket. Handlers get it once it is authorised.
#[derive(Clone, Debug)]
pub struct S3Call {
    pub request: Request,
    /// `None` for unsigned requests.
    pub signer: Option<Signer>,
    /// `None` if the request names no bucket, or one that does not exist.
    pub bucket: Option<ResolvedBucket>,
    pub allowed: AccessGrant,
    pub(crate) object: Option<Box<CheckedObject>>,
}

/// The object of a request that was authorised by its ACL or its tags.
#[derive(Clone, Debug)]
pub(crate) struct CheckedObject {
    pub(crate) stored: StoredObject,
    /// A time before it was read.
    pub(crate) read_at: Timestamp,
}

/// The access key that signed a request.
#[derive(Clone, Debug)]
pub struct Signer {
    /// Also decodes and checks the body.
    pub verified: VerifiedRequest,
    pub id: String,
    pub key: Arc<AccessKeyRow>,
}

impl S3Call {
    pub(crate) fn new(request: Request) -> Self {
        let allowed = AccessGrant::Nothing;
        Self { request, signer: None, bucket: None, allowed, object: None }
    }

    /// Whether the operation completes the authorisation, once it has read the document in the
    /// body.
    pub(crate) fn awaits_document(&self) -> bool {
        self.allowed == AccessGrant::ByObject && self.request.op.document_is_read()
    }

    /// Only for operations on an existing bucket: `serve` checks that it exists.
    pub fn bucket(&self) -> &ResolvedBucket {
        self.bucket.as_ref().expect("serve answers NoSuchBucket before it calls such a handler")
    }

    /// Only for operations that need a signature; see
    /// [`may_be_anonymous`](crate::access::may_be_anonymous).
    pub fn signer(&self) -> &Signer {
        self.signer.as_ref().expect("serve refuses the operation without a signature")
    }

    /// The request's access to its bucket and object.
    pub(super) fn access<'a>(&'a self, cx: &'a Cx) -> AccessCheck<'a> {
        AccessCheck {
            view: cx.view(),
            now: cx.now().wall,
            request: &self.request,
            sender: self.signer.as_ref().map(|signer| &*signer.id),
            bucket: self.bucket(),
            key: self.request.key.as_deref(),
            op: self.request.op,
            version: self.request.version(),
            max_steps: STEPS_MAX,
        }
    }

    /// Authorises the request again with the values of its document as `headers`, which policy
    /// conditions test.
    pub(super) fn authorize_as_headers(
        &self,
        cx: &Cx,
        headers: &[(&str, &str)],
    ) -> Result<Self, S3Error> {
        let mut call = self.clone();
        for (name, value) in headers {
            call.request.replace_header(name, value);
        }
        call.allowed = call.access(cx).authorize_document()?;
        Ok(call)
    }

    /// Only for operations on objects.
    pub fn target(&self) -> Target {
        let key = self.request.key.as_deref().expect("an operation on an object has a key");
        Target { version: self.request.version(), ..self.bucket().target(key) }
    }

    /// Whether the request has an additional checksum, in a header or a trailer.
    pub(super) fn has_checksum(&self) -> bool {
        let head = &self.request.head;
        let checksum = head.headers.iter().any(|(name, _)| Algorithm::from_header(name).is_some());
        let trailer = head.get_all("x-amz-trailer").any(|names| {
            names.split(|byte| *byte == b',').any(|name| {
                let name = String::from_utf8_lossy(name.trim_ascii()).to_ascii_lowercase();
                Algorithm::from_header(&name).is_some()
            })
        });
        checksum || trailer
    }

    /// Requires a checksum of the request's body, as AWS does for an upload with a lock.
    pub fn require_digest(&self) -> Result<(), S3Error> {
        let head = &self.request.head;
        if self.has_checksum() || head.get("content-md5").is_some() {
            return Ok(());
        }
        if head.body_len == Some(0) {
            return Err(empty_body_error());
        }
        Err(S3Error::invalid_request(
            "Missing required header for this request: Content-MD5 OR x-amz-checksum-*",
        ))
    }

    /// Tells the shell how to decode and check the request's body. Call it once, before the first
    /// pull.
    pub fn open_body(&self, cx: &Cx) -> Result<(), S3Error> {
        cx.open_body(self.body_decoder()?);
        Ok(())
    }

    /// Like [`S3Call::open_body`], for the data of an object. Encrypts it with `encryptor`, and
    /// computes a checksum: of this algorithm, or else of the request's, or else of the default
    /// one.
    pub(super) fn open_object_body(
        &self,
        cx: &Cx,
        encryptor: Option<&Encryptor>,
        checksum: Option<Algorithm>,
        room: u64,
    ) -> Result<(), S3Error> {
        let mut decoder = self.body_decoder()?;
        // A body that only just exceeds its quota is received whole, so that the refusal has the
        // figures.
        decoder.limit_to_quota(room.saturating_add(cx.view().config.block_size.into()));
        let algorithm = checksum.or_else(|| decoder.algorithm()).unwrap_or(Algorithm::DEFAULT);
        decoder.require_checksum(algorithm)?;
        if let Some(encryptor) = encryptor {
            decoder.encrypt(encryptor);
        }
        cx.open_body(decoder);
        Ok(())
    }

    /// Delays the `100 Continue` of a patient client while earlier uploads fill a slow uplink.
    pub(super) async fn wait_for_uplink(&self, cx: &Cx, position: Position) {
        if is_patient(&self.request.head) {
            Box::pin(quorum::wait_for_uplink(cx, position)).await;
        }
    }

    /// Reads the XML document in the request's body.
    pub async fn read_document(&self, cx: &Cx) -> Result<Bytes, S3Error> {
        let document = self.read_optional_document(cx).await?;
        if document.is_empty() {
            return Err(empty_body_error());
        }
        Ok(document)
    }

    /// Like [`S3Call::read_document`], but accepts an empty body.
    pub async fn read_optional_document(&self, cx: &Cx) -> Result<Bytes, S3Error> {
        self.open_body(cx)?;
        Ok(cx.collect_body(self.request.op.document_max()).await?)
    }

    fn body_decoder(&self) -> Result<S3BodyDecoder, S3Error> {
        match &self.signer {
            Some(signer) => signer.verified.open_decoder(&self.request),
            None => open_unsigned_decoder(&self.request),
        }
    }
}

fn empty_body_error() -> S3Error {
    S3Error::new(Code::MissingRequestBodyError, "Request Body is empty")
}

/// A handler's response. [`serve_request`](crate::serve::serve_request) adds the common headers
/// (request ID, server).
#[derive(Debug)]
pub struct Response {
    pub head: ResponseHead,
    pub body: Body,
}

#[derive(Debug)]
pub enum Body {
    /// No body, whatever length the head declares (HEAD).
    Empty,
    Full(Bytes),
    /// Part of an object, streamed block by block. Its length is the declared one.
    Stream(Box<BodyStream>),
}

impl Response {
    pub fn empty(status: u16) -> Self {
        Self { head: ResponseHead::new(status, 0), body: Body::Empty }
    }

    pub fn full(status: u16, body: impl Into<Bytes>) -> Self {
        let body = body.into();
        Self { head: ResponseHead::new(status, body.len() as u64), body: Body::Full(body) }
    }

    pub fn xml(status: u16, document: impl Into<Bytes>) -> Self {
        Self::full(status, document).header("content-type", "application/xml")
    }

    #[must_use]
    pub(crate) fn headers(self, fields: &[(impl AsRef<str>, String)]) -> Self {
        fields
            .iter()
            .fold(self, |response, (name, value)| response.header(name.as_ref().to_owned(), value))
    }

    /// See [`ResponseHead::header`].
    #[must_use]
    pub fn header(mut self, name: impl Into<HeaderName>, value: impl AsRef<[u8]>) -> Self {
        self.head = self.head.header(name, value);
        self
    }
}

/// The owner in listings: the access key that has created the bucket, because there are no
/// accounts.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct OwnerXml {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    #[serde(default)]
    pub(crate) display_name: String,
}

impl OwnerXml {
    /// The owner of listed objects. Unsigned listings have none.
    pub(crate) fn of_listing(call: &S3Call) -> Option<Self> {
        call.signer.is_some().then(|| Self::of(call))
    }

    /// An owner that is no access key.
    pub(crate) fn of_bucket(call: &S3Call) -> Self {
        Self { id: call.bucket().id.to_string(), display_name: String::new() }
    }

    pub(crate) fn of(call: &S3Call) -> Self {
        let Some(signer) = &call.signer else {
            // Anonymous listings of a public bucket must not reveal access key IDs.
            return Self::of_bucket(call);
        };
        let owner = call.bucket.as_ref().and_then(|bucket| bucket.row.owner.clone());
        match owner.filter(|(id, _)| *id != signer.id) {
            Some((id, display_name)) => Self { id, display_name },
            None => Self { id: signer.id.clone(), display_name: signer.key.name.value.clone() },
        }
    }
}
