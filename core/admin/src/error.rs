//! Errors of the Admin API.

use mews_admin_api::{
    api::{self, ErrorCode},
    call::Call,
    outcome::Outcome,
};
use mews_cluster::{
    effect::PeerError,
    node::control::CommandError,
    problem::format_ids,
    quorum::AccessChangeError,
    task::{ChangeProgress, Cx},
};
use mews_domain as domain;
use mews_domain::{bucket::name::InvalidName, object::ObjectError};
use mews_http::decode::BodyError;
use mews_s3::error::S3Error;
use mews_store::StoreError;

/// Bounds the client's input in a message, and leaves room for the explanations of a layout.
const MESSAGE_BYTES_MAX: usize = 4096;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct AdminError {
    pub status: u16,
    pub code: ErrorCode,
    pub message: String,
    pub refusal: Option<api::Refusal>,
    pub outcome: Outcome,
}

impl AdminError {
    pub fn new(status: u16, code: ErrorCode, message: impl Into<String>) -> Self {
        let message = mews_base::text::shorten(message.into(), MESSAGE_BYTES_MAX);
        Self { status, code, message, refusal: None, outcome: Outcome::Unchanged }
    }

    /// Decides whether `call`, which has just failed with this error, may have changed something.
    pub(crate) fn judge_outcome(self, cx: &Cx, call: Call) -> Self {
        let is_unknown = match cx.take_progress() {
            ChangeProgress::None => false,
            // After any other error, a guard has refused the commit, or the call has undone it.
            ChangeProgress::Sent => {
                matches!(self.status, 500 | 503) || self.code == ErrorCode::OperationAborted
            }
            ChangeProgress::Applied => true,
        };
        let is_stored = self.status == 503 && self.outcome == Outcome::Changed;
        if is_unknown && !is_stored && call.check_command().is_some() {
            return Self { outcome: Outcome::Unknown(call), ..self };
        }
        self
    }

    /// The message for the operator, with the outcome.
    pub(crate) fn describe_failure(&self) -> String {
        self.outcome.explain_failure(&self.message)
    }

    pub fn with_refusal(self, refusal: api::Refusal) -> Self {
        Self { refusal: Some(refusal), ..self }
    }

    pub fn out_of_scope(message: impl Into<String>) -> Self {
        Self::denied(message).with_refusal(api::Refusal::OutOfScope)
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(400, ErrorCode::InvalidRequest, message)
    }

    pub fn denied(message: impl Into<String>) -> Self {
        Self::new(403, ErrorCode::AccessDenied, message)
    }

    pub fn not_found(code: ErrorCode, message: impl Into<String>) -> Self {
        Self::new(404, code, message)
    }

    pub fn conflict(code: ErrorCode, message: impl Into<String>) -> Self {
        Self::new(409, code, message)
    }

    pub fn not_implemented(what: &str) -> Self {
        let message = format!("{what} is not implemented yet");
        Self::new(501, ErrorCode::NotImplemented, message)
    }

    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(503, ErrorCode::ServiceUnavailable, message)
    }

    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(500, ErrorCode::InternalError, message)
    }

    pub fn to_response(&self, region: &str, path: &str) -> api::ErrorResponse {
        api::ErrorResponse {
            code: self.code.to_string(),
            message: self.describe_failure(),
            region: region.to_owned(),
            path: path.to_owned(),
        }
    }
}

impl From<CommandError> for AdminError {
    fn from(refusal: CommandError) -> Self {
        Self::invalid(refusal.to_string())
    }
}

impl From<domain::Error> for AdminError {
    fn from(error: domain::Error) -> Self {
        use domain::Error as E;
        let (status, code, message) = match error {
            E::Peer(error) => return error.into(),
            E::Unconfirmed(error) => return error.into(),
            E::NoSuchBucket(id) => (
                404,
                ErrorCode::NoSuchBucket,
                format!("no bucket has the name or ID prefix `{id}`"),
            ),
            E::NoSuchKey(id) => (
                404,
                ErrorCode::NoSuchAccessKey,
                format!("no access key has the name or ID prefix `{id}`"),
            ),
            E::Ambiguous(text, [a, b]) => (
                400,
                ErrorCode::InvalidRequest,
                format!("`{text}` is ambiguous: {a} and {b} match; use the full ID"),
            ),
            E::KeyExists(id) => {
                (409, ErrorCode::KeyAlreadyExists, format!("the access key ID `{id}` is in use"))
            }
            E::KeyDeleted(id) => {
                (409, ErrorCode::KeyAlreadyExists, domain::key::describe_deleted(&id))
            }
            E::NoLongerKey(id) => {
                let message = domain::key::describe_deleted(&id);
                let error = Self::not_found(ErrorCode::NoSuchAccessKey, message);
                return error.with_refusal(api::Refusal::DeletedKey);
            }
            E::NameTaken(name) => (
                409,
                ErrorCode::BucketAlreadyExists,
                format!("another bucket already has the alias `{name}`"),
            ),
            E::NoSuchAlias(name) => {
                (400, ErrorCode::InvalidRequest, format!("this bucket has no alias `{name}`"))
            }
            E::LastAlias => (
                400,
                ErrorCode::InvalidRequest,
                "cannot remove the last alias of a bucket; add another alias first, or delete the \
                 bucket"
                    .to_owned(),
            ),
            E::BroaderGrant(prefix, kept) => {
                let names = [(kept.read, "read"), (kept.write, "write"), (kept.owner, "owner")];
                let kept: Vec<_> =
                    names.into_iter().filter_map(|(has, name)| has.then_some(name)).collect();
                let kept = kept.join(" and ");
                let scope = prefix.map_or("the whole bucket".to_owned(), |prefix| {
                    format!("the prefix `{prefix}`")
                });
                let remedy = "deny it there and allow single prefixes, or add a Deny to the \
                     bucket's policy";
                let message = format!(
                    "removed for this prefix, but the key still has {kept} permission for {scope}; \
                     {remedy}"
                );
                let error = Self::invalid(message).with_refusal(api::Refusal::BroaderGrant);
                return Self { outcome: Outcome::Changed, ..error };
            }
            E::Limit(message) => (400, ErrorCode::InvalidRequest, message),
            E::Contended(id) => (
                409,
                ErrorCode::OperationAborted,
                format!("concurrent changes to `{id}`; check it, then retry"),
            ),
        };
        Self::new(status, code, message)
    }
}

impl From<PeerError> for AdminError {
    fn from(error: PeerError) -> Self {
        if !error.is_temporary() {
            return Self::internal(error.to_string());
        }
        Self::unavailable(format!("too few nodes are available ({error}); see `mews status`"))
    }
}

impl From<AccessChangeError> for AdminError {
    fn from(error: AccessChangeError) -> Self {
        match error {
            AccessChangeError::Peer(error) => error.into(),
            AccessChangeError::NotInForce { nodes, cause } => {
                let message = format!(
                    "the change is stored, but not yet in force at {} ({cause}). It takes effect \
                     there once they are available again; see `mews status`",
                    format_ids(&nodes)
                );
                Self { outcome: Outcome::Changed, ..Self::unavailable(message) }
            }
        }
    }
}

impl From<StoreError> for AdminError {
    fn from(error: StoreError) -> Self {
        Self::from(PeerError::Store(error))
    }
}

impl From<InvalidName> for AdminError {
    fn from(error: InvalidName) -> Self {
        S3Error::from(error).into()
    }
}

impl From<ObjectError> for AdminError {
    fn from(error: ObjectError) -> Self {
        S3Error::from(error).into()
    }
}

impl From<S3Error> for AdminError {
    fn from(error: S3Error) -> Self {
        let message = match error.cause {
            Some(cause) => format!("{} ({cause})", error.message),
            None => error.message,
        };
        Self::new(error.code.status(), error.code.name().into(), message)
    }
}

impl From<BodyError> for AdminError {
    #[expect(clippy::wildcard_enum_match_arm, reason = "any other error is the client's mistake")]
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::TooLarge => Self { status: 413, ..Self::invalid("the body is too large") },
            BodyError::TimedOut => Self { status: 408, ..Self::invalid("the body stalled") },
            _ => Self::invalid(format!("invalid body: {error:?}")),
        }
    }
}
