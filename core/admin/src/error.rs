//! Errors of the Admin API.

use mews_admin_api::api;
use mews_cluster::{effect::PeerError, node::control::CommandError};
use mews_domain as domain;
use mews_domain::{bucket::name::InvalidName, object::ObjectError};
use mews_http::decode::BodyError;
use mews_s3::error::S3Error;
use mews_store::StoreError;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct AdminError {
    pub status: u16,
    pub code: &'static str,
    pub message: String,
}

impl AdminError {
    pub fn invalid(message: impl Into<String>) -> Self {
        Self { status: 400, code: "InvalidRequest", message: message.into() }
    }

    pub fn denied(message: impl Into<String>) -> Self {
        Self { status: 403, code: "AccessDenied", message: message.into() }
    }

    pub fn not_found(code: &'static str, message: impl Into<String>) -> Self {
        Self { status: 404, code, message: message.into() }
    }

    pub fn conflict(code: &'static str, message: impl Into<String>) -> Self {
        Self { status: 409, code, message: message.into() }
    }

    pub fn not_implemented(what: &str) -> Self {
        let message = format!("{what} is not implemented yet");
        Self { status: 501, code: "NotImplemented", message }
    }

    pub fn unavailable(message: impl Into<String>) -> Self {
        Self { status: 503, code: "ServiceUnavailable", message: message.into() }
    }

    pub fn internal(message: impl Into<String>) -> Self {
        Self { status: 500, code: "InternalError", message: message.into() }
    }

    pub fn to_response(&self, region: &str, path: &str) -> api::ErrorResponse {
        api::ErrorResponse {
            code: self.code.to_owned(),
            message: self.message.clone(),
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
            E::NoSuchBucket(id) => {
                (404, "NoSuchBucket", format!("no bucket has the name or ID prefix `{id}`"))
            }
            E::NoSuchKey(id) => {
                (404, "NoSuchAccessKey", format!("no access key has the name or ID prefix `{id}`"))
            }
            E::Ambiguous(text, [a, b]) => (
                400,
                "InvalidRequest",
                format!("`{text}` is ambiguous: {a} and {b} match; use the full ID"),
            ),
            E::KeyExists(id) => {
                (409, "KeyAlreadyExists", format!("the access key ID `{id}` is in use"))
            }
            E::KeyDeleted(id) => (409, "KeyAlreadyExists", domain::key::describe_deleted(&id)),
            E::NoLongerKey(id) => (404, "NoSuchAccessKey", domain::key::describe_deleted(&id)),
            E::NameTaken(name) => (
                409,
                "BucketAlreadyExists",
                format!("another bucket already has the alias `{name}`"),
            ),
            E::NoSuchAlias(name) => {
                (400, "InvalidRequest", format!("this bucket has no alias `{name}`"))
            }
            E::LastAlias => (
                400,
                "InvalidRequest",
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
                (
                    400,
                    "InvalidRequest",
                    format!(
                        "removed for this prefix, but the key still has {kept} permission for \
                         {scope}; {remedy}"
                    ),
                )
            }
            E::Limit(message) => (400, "InvalidRequest", message),
            E::Contended(id) => (
                409,
                "OperationAborted",
                format!("concurrent changes to `{id}`; check it, then retry"),
            ),
        };
        Self { status, code, message }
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
        Self { status: error.code.status(), code: error.code.name(), message }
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
