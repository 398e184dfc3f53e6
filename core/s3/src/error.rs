//! S3 error codes with their HTTP statuses, and the XML error document.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/ErrorResponses.html>

use bytes::Bytes;
use mews_base::{date, span::format_seconds, text};
use mews_cluster::{
    effect::{ClientGone, PeerError},
    problem::{format_id, format_ids},
    quorum::AccessChangeError,
    view::ClockMismatch,
};
use mews_domain::{bucket::name::InvalidName, object::ObjectError};
use mews_http::decode::BodyError;
use mews_store::StoreError;

use crate::{refusal::Refusal, xml};

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $status:literal,)*) => {
        /// An S3 error code. Clients match on its name.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Code {
            $($(#[$doc])* $name,)*
        }

        impl Code {
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            pub fn status(self) -> u16 {
                match self {
                    $(Self::$name => $status,)*
                }
            }
        }
    };
}

codes! {
    /// The object ownership of the bucket disables ACLs.
    AccessControlListNotSupported = 400,
    /// The key lacks the permission, or the request is unsigned.
    AccessDenied = 403,
    /// No CORS rule of the bucket allows this request.
    AccessForbidden = 403,
    /// The `Authorization` header is malformed, or for another region, service or day.
    AuthorizationHeaderMalformed = 400,
    /// Like `AuthorizationHeaderMalformed`, but for the parameters of a presigned URL.
    AuthorizationQueryParametersError = 400,
    /// A digest or checksum from the client does not match the body.
    BadDigest = 400,
    /// A CORS preflight is incomplete.
    BadRequest = 400,
    /// Another key owns the bucket.
    BucketAlreadyExists = 409,
    BucketAlreadyOwnedByYou = 409,
    BucketNotEmpty = 409,
    ConditionalRequestConflict = 409,
    /// A part other than the last is smaller than 5 MiB.
    EntityTooSmall = 400,
    EntityTooLarge = 400,
    /// The configured region does not allow this location constraint.
    IllegalLocationConstraintException = 400,
    /// The status of versioning is missing or unknown.
    IllegalVersioningConfigurationException = 400,
    IncompleteBody = 400,
    /// A form has no file.
    IncorrectNumberOfFilesInPostRequest = 400,
    InternalError = 500,
    /// The access key does not exist.
    InvalidAccessKeyId = 403,
    /// A header, parameter or element has an invalid value.
    InvalidArgument = 400,
    /// A bucket with a public ACL cannot disable ACLs.
    InvalidBucketAclWithObjectOwnership = 400,
    InvalidBucketName = 400,
    /// The expected owner of a bucket is neither an access key nor an account.
    InvalidBucketOwnerAWSAccountID = 400,
    /// Object lock needs versioning, or a website needs the policy that limits it.
    InvalidBucketState = 409,
    /// A Content-MD5 is malformed.
    InvalidDigest = 400,
    InvalidEncryptionAlgorithmError = 400,
    InvalidLocationConstraint = 400,
    /// A part named in a completion does not exist, or has another ETag.
    InvalidPart = 400,
    /// A read names a part beyond the object's last one.
    InvalidPartNumber = 416,
    InvalidPartOrder = 400,
    /// The range does not overlap the object.
    InvalidRange = 416,
    /// The website redirect of an object is invalid.
    InvalidRedirectLocation = 400,
    /// The policy of a form is not well-formed.
    InvalidPolicyDocument = 400,
    /// The request is contradictory or incomplete.
    InvalidRequest = 400,
    /// The default retention of a bucket is shorter than a day or longer than 100 years.
    InvalidRetentionPeriod = 400,
    InvalidStorageClass = 400,
    /// A tag is invalid by AWS's rules, or there are too many.
    InvalidTag = 400,
    /// The request has a session token. This store issues none.
    InvalidToken = 400,
    InvalidURI = 400,
    /// The key is longer than 1024 bytes.
    KeyTooLongError = 400,
    /// The XML is malformed, or does not fit the operation.
    MalformedACLError = 400,
    /// The body of a form is not well-formed.
    MalformedPOSTRequest = 400,
    MalformedPolicy = 400,
    MalformedTrailerError = 400,
    MalformedXML = 400,
    /// The fields of a form are too long.
    MaxPostPreDataLengthExceededError = 400,
    /// The document in the body is too large.
    MaxMessageLengthExceeded = 400,
    /// User metadata exceeds 2 KiB, or all stored metadata 8 KiB.
    MetadataTooLarge = 400,
    MethodNotAllowed = 405,
    MissingContentLength = 411,
    MissingRequestBodyError = 400,
    /// A required header is missing.
    MissingSecurityHeader = 400,
    NoSuchBucket = 404,
    NoSuchBucketPolicy = 404,
    NoSuchCORSConfiguration = 404,
    /// The bucket has no configuration of this kind and ID.
    NoSuchConfiguration = 404,
    NoSuchKey = 404,
    NoSuchLifecycleConfiguration = 404,
    /// The version has neither retention nor a legal hold.
    NoSuchObjectLockConfiguration = 404,
    NoSuchPublicAccessBlockConfiguration = 404,
    NoSuchTagSet = 404,
    /// The upload does not exist, or is completed or aborted.
    NoSuchUpload = 404,
    NoSuchVersion = 404,
    NoSuchWebsiteConfiguration = 404,
    NotImplemented = 501,
    /// The client's copy is current. Sent without a body.
    NotModified = 304,
    ObjectLockConfigurationNotFoundError = 404,
    /// A conflicting request succeeded first.
    OperationAborted = 409,
    OwnershipControlsNotFoundError = 404,
    PreconditionFailed = 412,
    /// The bucket's quota is exceeded. AWS has no quotas: the code is Ceph's, and Garage uses the
    /// same status.
    QuotaExceeded = 403,
    ReplicationConfigurationNotFoundError = 404,
    /// The presigned request or its date is outside the allowed window.
    RequestTimeTooSkewed = 403,
    /// The client sent nothing for too long.
    RequestTimeout = 400,
    ServerSideEncryptionConfigurationNotFoundError = 404,
    /// The store cannot guarantee the result right now. No acknowledged data has changed.
    ServiceUnavailable = 503,
    SignatureDoesNotMatch = 403,
    SlowDown = 503,
    TooManyBuckets = 400,
    /// The body does not match the signed SHA-256.
    XAmzContentSHA256Mismatch = 400,
}

/// The `Retry-After` of a 503, in seconds.
const RETRY_AFTER_SECS: &str = "1";

/// The pause before a retry while nodes reconnect. AWS's SDKs accept no longer one, and their three
/// attempts then span ten seconds.
const RECONNECT_PAUSE_SECS: u32 = 5;

const TOO_FEW_NODES: &str = "Too few nodes with this data are available. Please try again.";

/// The limit of each text of an error. The store's own messages are shorter.
const TEXT_BYTES_MAX: usize = 600;

/// Bounds a text that may quote a client's input. No memory limit counts error responses, which a
/// node keeps until their clients read them. Only the beginning stays, because the end could show a
/// signature without the parameter name by which the trace recognises and hides it.
pub(crate) fn limit_text(text: impl Into<String>) -> String {
    text::shorten(text.into(), TEXT_BYTES_MAX)
}

/// Its constructors bound each text, so callers may quote any input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Error {
    pub code: Code,
    /// For people: the problem, and what to do.
    pub message: String,
    /// Additional response headers, with names in lower case.
    pub headers: Vec<(String, String)>,
    /// Additional elements of the XML document, in order, such as `BucketName`. Never a secret.
    pub details: Vec<(&'static str, String)>,
    /// The internal cause, only for the operator.
    pub cause: Option<Box<str>>,
    /// Set if the node knows more than the code says. Only for the operator.
    pub(crate) refusal: Option<Box<Refusal>>,
}

impl S3Error {
    /// Adds a `Retry-After` of one second to a 503.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        let mut headers = Vec::new();
        if code.status() == 503 {
            headers.push(("retry-after".to_owned(), RETRY_AFTER_SECS.to_owned()));
        }
        Self {
            code,
            message: limit_text(message),
            headers,
            details: Vec::new(),
            cause: None,
            refusal: None,
        }
    }

    /// The 503 for a failure that a reconnect or a restart ends. Both headers must name the same
    /// pause: boto3 reads only `x-amz-retry-after`, in milliseconds, and the SDK for JavaScript
    /// reads whichever comes first. Older SDKs for Swift would take the milliseconds for seconds if
    /// `Retry-After` were missing.
    fn disconnected(message: &str) -> Self {
        Self { headers: Vec::new(), ..Self::new(Code::ServiceUnavailable, message) }
            .header("retry-after", RECONNECT_PAUSE_SECS.to_string())
            .header("x-amz-retry-after", (RECONNECT_PAUSE_SECS * 1000).to_string())
    }

    /// The 501 for an unsupported operation, header or value, which `what` names.
    pub fn not_implemented(what: &str) -> Self {
        Self::new(Code::NotImplemented, format!("{what} is not implemented by this store."))
    }

    /// The 400 for a contradictory or incomplete request.
    pub fn invalid_request(message: impl Into<String>) -> Self {
        Self::new(Code::InvalidRequest, message)
    }

    /// The 409 for a request that lost to concurrent ones too often.
    pub fn aborted() -> Self {
        let message = "A conflicting conditional operation is currently in progress against this \
             resource. Please try again.";
        Self::new(Code::OperationAborted, message)
    }

    /// The 400 for an invalid parameter, header or element. AWS names it in `ArgumentName` and
    /// `ArgumentValue`.
    pub fn invalid_argument(
        name: &str,
        value: impl Into<String>,
        message: impl Into<String>,
    ) -> Self {
        Self::new(Code::InvalidArgument, message)
            .detail("ArgumentName", name)
            .detail("ArgumentValue", value)
    }

    #[must_use]
    pub fn detail(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.details.push((name, limit_text(value)));
        self
    }

    /// `name` is in lower case.
    #[must_use]
    pub fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), limit_text(value)));
        self
    }

    /// Adds the internal cause, for the log.
    #[must_use]
    pub fn with_cause(mut self, cause: impl std::fmt::Display) -> Self {
        self.cause = Some(cause.to_string().into());
        self
    }

    /// Sets the cause of a refusal, for the trace and the log.
    #[must_use]
    pub(crate) fn because(mut self, refusal: Refusal) -> Self {
        self.refusal = Some(Box::new(refusal));
        self
    }

    /// Like [`S3Error::because`], but keeps a cause that is known already.
    #[must_use]
    pub(crate) fn or_because(self, find: impl FnOnce() -> Refusal) -> Self {
        if self.refusal.is_some() { self } else { self.because(find()) }
    }

    /// Returns the XML document. `resource` is the requested path, and the IDs are those of the
    /// response's headers. A 304 and responses to HEAD have no body.
    pub fn to_xml(&self, resource: &str, request_id: &str, host_id: &str) -> Bytes {
        let mut text = String::with_capacity(512);
        text.push_str(xml::DECLARATION);
        text.push_str("<Error>");
        let details = self.details.iter().map(|(name, value)| (*name, value.as_str()));
        let fixed = [("Code", self.code.name()), ("Message", &self.message)];
        let resource = limit_text(resource);
        let ends =
            [("Resource", resource.as_str()), ("RequestId", request_id), ("HostId", host_id)];
        for (name, value) in fixed.into_iter().chain(details).chain(ends) {
            xml::push_element_lossy(&mut text, name, value);
        }
        text.push_str("</Error>");
        Bytes::from(text)
    }
}

impl std::fmt::Display for S3Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.code.name(), self.message)
    }
}

impl std::error::Error for S3Error {}

impl Code {
    /// Whether the store is at fault. It is not if it refuses an unsupported request or asks for
    /// fewer requests, because any client can send too many.
    pub fn is_server_fault(self) -> bool {
        self.status() >= 500 && !matches!(self, Self::NotImplemented | Self::SlowDown)
    }
}

impl From<InvalidName> for S3Error {
    fn from(error: InvalidName) -> Self {
        Self::new(Code::InvalidBucketName, error.to_string()).detail("BucketName", error.name)
    }
}

impl From<ObjectError> for S3Error {
    fn from(error: ObjectError) -> Self {
        let (code, message) = match error {
            ObjectError::Peer(error) => return error.into(),
            ObjectError::Body(error) => return error.into(),
            ObjectError::BucketDeleted(name) => return no_such_bucket(&name),
            ObjectError::Sealed => return Self::aborted(),
            ObjectError::RulesChanged => (
                Code::ServiceUnavailable,
                "The configuration of this bucket has just been changed. Please try again.",
            ),
            ObjectError::Contended => {
                (Code::SlowDown, "Too many concurrent writes to this key. Please try again.")
            }
            ObjectError::DataDropped => (
                Code::ServiceUnavailable,
                "This upload took too long, and its data was dropped. Please upload it again.",
            ),
            ObjectError::Locked => {
                let message = "Access Denied because object protected by object lock.";
                return Self::new(Code::AccessDenied, message).because(Refusal::ObjectLock);
            }
            ObjectError::LockedUntilClockIsConfirmed => {
                let message = "Access Denied because object protected by object lock. Its retention \
                    has ended by the clock of this node, but that clock has jumped ahead, or the \
                    node was off for over a day. If the clock is right, the operator can confirm \
                    it with `mews node confirm clock`.";
                return Self::new(Code::AccessDenied, message).because(Refusal::ObjectLock);
            }
            ObjectError::HoldNeedsOwner => {
                return access_denied("only a key that owns the bucket may end a legal hold.")
                    .because(Refusal::ObjectLock);
            }
            ObjectError::UplinkFull => (
                Code::SlowDown,
                "The uplink of this node is too slow for so many uploads at once. Send fewer at a \
                 time.",
            ),
        };
        Self::new(code, message)
    }
}

/// Not a 503: a retry does not help before the operator has acted.
impl From<mews_base::level::LevelTooLow> for S3Error {
    fn from(refusal: mews_base::level::LevelTooLow) -> Self {
        Self::new(Code::NotImplemented, refusal.to_string())
    }
}

impl From<ClockMismatch> for S3Error {
    fn from(mismatch: ClockMismatch) -> Self {
        let ClockMismatch::Differs { node, time, peer, peer_time } = mismatch else {
            let message = "This node has not yet compared its clock with those of the other nodes. \
                 Please try again.";
            return Self::new(Code::ServiceUnavailable, message);
        };
        let message = format!(
            "The clock of node {} shows {}, which is {} {} that of node {}. A default retention \
             and a conditional write need two clocks that agree within 15 minutes. Ask the \
             operator to run NTP on all nodes.",
            format_id(node),
            date::to_iso8601(time),
            format_seconds(time.0.abs_diff(peer_time.0) / 1000),
            if time < peer_time { "behind" } else { "ahead of" },
            format_id(peer),
        );
        Self::new(Code::ServiceUnavailable, message)
    }
}

impl From<AccessChangeError> for S3Error {
    fn from(error: AccessChangeError) -> Self {
        match error {
            AccessChangeError::Peer(error) => error.into(),
            AccessChangeError::NotInForce { nodes, cause } => {
                let message = format!(
                    "The change is stored, but not yet in force at these nodes: {}. It takes \
                     effect there once they are available again. Repeat the request to confirm it.",
                    format_ids(&nodes)
                );
                Self::disconnected(&message).with_cause(cause)
            }
        }
    }
}

impl From<PeerError> for S3Error {
    fn from(error: PeerError) -> Self {
        let cause = error.to_string();
        let error = match error {
            PeerError::Unreachable | PeerError::TimedOut => Self::disconnected(TOO_FEW_NODES),
            PeerError::Busy | PeerError::Outdated | PeerError::Syncing | PeerError::Malformed => {
                Self::new(Code::ServiceUnavailable, TOO_FEW_NODES)
            }
            PeerError::Full => Self::new(
                Code::ServiceUnavailable,
                "The data directories are full, except for a reserve for deletions. Delete \
                 objects, or ask the operator to add capacity.",
            ),
            PeerError::MetadataFull => Self::new(
                Code::ServiceUnavailable,
                "The metadata disk is full, except for a reserve for deletions. Delete objects, or \
                 ask the operator to add capacity.",
            ),
            PeerError::Store(error) => return error.into(),
            PeerError::Missing => Self::new(
                Code::InternalError,
                "A block of this object is missing on all its nodes. See the server log for the \
                 block.",
            ),
            PeerError::Corrupt => Self::new(
                Code::InternalError,
                "A block of this object is damaged, and no intact replica was found. See the \
                 server log for the block.",
            ),
            // A disk error that other replicas made up for never gets here. So a retry, or another
            // node, may succeed.
            PeerError::Disk(_) => Self::new(
                Code::ServiceUnavailable,
                "A disk error occurred. Please try again. See the server log for the reason.",
            ),
        };
        error.with_cause(cause)
    }
}

impl From<StoreError> for S3Error {
    fn from(error: StoreError) -> Self {
        let cause = error.to_string();
        let error = match error {
            StoreError::Closed => {
                Self::disconnected("The server is shutting down. Please try again.")
            }
            StoreError::Engine(_) => Self::new(
                Code::ServiceUnavailable,
                "The metadata database failed. Please try again. See the server log for the \
                 reason.",
            ),
            StoreError::Damaged { .. } => Self::new(
                Code::InternalError,
                "The metadata of this request is damaged. See the server log for details.",
            ),
        };
        error.with_cause(cause)
    }
}

impl From<BodyError> for S3Error {
    fn from(error: BodyError) -> Self {
        let (code, message) = match error {
            BodyError::Incomplete => (
                Code::IncompleteBody,
                "The body ended before its declared length. Please send it again.",
            ),
            BodyError::TimedOut => (
                Code::RequestTimeout,
                "The connection was idle for too long. Please send the request again.",
            ),
            BodyError::TooLarge => (
                Code::MaxMessageLengthExceeded,
                "The body of the request is larger than this operation allows.",
            ),
            BodyError::OverQuota => (
                Code::QuotaExceeded,
                "The body exceeds the quota of this bucket or of its owner. Delete objects, or ask \
                 the operator for a higher quota.",
            ),
            BodyError::OverLimit => {
                (Code::EntityTooLarge, "Your proposed upload exceeds the maximum allowed size")
            }
            BodyError::Malformed(how) => {
                return Self::invalid_request(format!(
                    "The body of the request is not framed as declared: {how}."
                ));
            }
            BodyError::Trailer(how) => {
                return Self::new(
                    Code::MalformedTrailerError,
                    format!("The request contained trailing data that was not well-formed: {how}."),
                );
            }
            BodyError::BadSignature => (
                Code::SignatureDoesNotMatch,
                "The signature of a chunk or trailer of the body is not the one we calculated. \
                 Check the secret key and that nothing between client and server changes the \
                 body.",
            ),
            BodyError::Sha256Mismatch => (
                Code::XAmzContentSHA256Mismatch,
                "The provided 'x-amz-content-sha256' header does not match what was computed.",
            ),
            BodyError::BadDigest => (
                Code::BadDigest,
                "The Content-MD5 you specified did not match what we received. Please send it \
                 again.",
            ),
            BodyError::BadChecksum => (
                Code::BadDigest,
                "The checksum you specified did not match the one calculated from what we \
                 received. Please send it again.",
            ),
            BodyError::LengthMismatch => (
                Code::IncompleteBody,
                "The body does not have the number of bytes given in x-amz-decoded-content-length.",
            ),
        };
        Self::new(code, message)
    }
}

impl From<ClientGone> for S3Error {
    /// No client reads this error, but the log must count it as the client's fault.
    fn from(_: ClientGone) -> Self {
        Self::new(Code::RequestTimeout, "The client closed the connection.")
    }
}

pub(crate) fn too_many_downloads() -> S3Error {
    S3Error::new(Code::SlowDown, "This node has reached its limit of downloads. Please try again.")
}

pub fn access_denied(reason: &str) -> S3Error {
    S3Error::new(Code::AccessDenied, format!("Access Denied: {reason}"))
}

pub fn no_such_bucket(name: &str) -> S3Error {
    S3Error::new(Code::NoSuchBucket, "The specified bucket does not exist")
        .detail("BucketName", name)
}

#[cfg(test)]
mod tests;
