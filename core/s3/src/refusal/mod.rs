//! The causes of refusals, for the trace and the log.
//!
//! **Invariant:** no part of a [`Refusal`] reaches the client.

pub(crate) mod cors;
pub(crate) mod diagnose;
mod explain;
mod redact;

use mews_base::time::Timestamp;
use mews_cluster::{history::RequestFailure, task::Cx};
use mews_domain::bucket::public::Override;
use mews_domain::request_log::REFUSED_LOG;
pub(crate) use redact::shorten_key_id;

use crate::{
    access::grant::MissingGrant,
    error::{Code, S3Error},
};

/// The cause of a refusal, with its evidence. Texts are as the client has sent them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Unsigned,
    /// The ID is shortened.
    UnknownKey {
        id: String,
    },
    DeletedKey,
    /// Another part than the credential is missing or invalid.
    MalformedSignature,
    MalformedCredential,
    UnsignedHeaders {
        names: String,
    },
    /// The node cannot tell a wrong secret from a changed request. `host` is `None` if the
    /// signature does not cover it.
    SignatureMismatch {
        key_id: String,
        host: Option<String>,
        proxy_sign: Option<&'static str>,
        hint: Option<String>,
    },
    /// The console has signed the request, and the signature does not match.
    ConsoleSignature {
        key_id: String,
    },
    /// The signature is valid for the host `signed`.
    HostChanged {
        signed: String,
        received: String,
    },
    /// The signature is valid for the method HEAD.
    HeadAsGet,
    WrongRegion {
        signed: String,
        expected: String,
    },
    WrongClock {
        dated: Timestamp,
        now: Timestamp,
    },
    /// Of a presigned URL or a form.
    SignatureExpired {
        at: Timestamp,
        now: Timestamp,
    },
    KeyExpired {
        at: Timestamp,
    },
    /// A listing of objects has no bucket in its path.
    BucketInHost,
    /// The path names no bucket, but the host begins with the name of one.
    HostBeginsWithBucket {
        host: String,
        bucket: String,
    },
    /// The host is below `root_domain`, and names a bucket that does not exist.
    HostTakenAsBucket {
        host: String,
        bucket: String,
    },
    /// The host names a bucket that has no website.
    WebsiteOff {
        bucket: String,
    },
    /// The host names a bucket whose website is on, but not in force.
    WebsiteOverridden {
        bucket: String,
        cause: Override,
    },
    /// A website answers an object as missing, because the bucket's policy publishes only others.
    NotPublished {
        bucket: String,
    },
    MayNotCreateBuckets {
        key_id: String,
    },
    MissingPermission(MissingGrant),
    /// The sender could read the object, but may not learn that it is absent.
    ObjectAbsent {
        has_leading_slash: bool,
    },
    /// The key of a missing object begins with a slash, which MinIO and Garage drop.
    LeadingSlash,
    /// `statement` has the number and the action. It is `None` if this release cannot read the
    /// policy.
    PolicyDeny {
        bucket: String,
        statement: Option<(usize, &'static str)>,
    },
    PolicyTooCostly,
    FormPolicy,
    ObjectLock,
    /// The public access block, or the block of SSE-C.
    BlockedByBucket,
    WrongOwner,
    /// No CORS rule allows a preflight. `mismatch` is the reason, in which the client's texts are
    /// escaped.
    Cors {
        bucket: String,
        origin: String,
        mismatch: String,
    },
    /// A preflight names no known bucket or website.
    CorsWithoutBucket {
        origin: String,
    },
}

impl Refusal {
    /// Scripts decide on these names, so they must stay.
    fn name(&self) -> &'static str {
        match self {
            Self::Unsigned => "Unsigned",
            Self::UnknownKey { .. } | Self::DeletedKey => "UnknownKey",
            Self::MalformedSignature | Self::MalformedCredential => "MalformedSignature",
            Self::UnsignedHeaders { .. } => "UnsignedHeaders",
            Self::SignatureMismatch { proxy_sign: None, .. } | Self::ConsoleSignature { .. } => {
                "SignatureMismatch"
            }
            Self::SignatureMismatch { proxy_sign: Some(_), .. } => "SignatureMismatchViaProxy",
            Self::HostChanged { .. } => "HostChanged",
            Self::HeadAsGet => "HeadAsGet",
            Self::WrongRegion { .. } => "WrongRegion",
            Self::WrongClock { .. } => "WrongClock",
            Self::SignatureExpired { .. } => "SignatureExpired",
            Self::KeyExpired { .. } => "KeyExpired",
            Self::BucketInHost | Self::HostBeginsWithBucket { .. } => "AddressingStyle",
            Self::HostTakenAsBucket { .. }
            | Self::WebsiteOff { .. }
            | Self::WebsiteOverridden { .. } => Code::NoSuchBucket.name(),
            Self::MayNotCreateBuckets { .. } | Self::MissingPermission(_) => "MissingPermission",
            Self::ObjectAbsent { .. } => "ObjectAbsent",
            Self::LeadingSlash => Code::NoSuchKey.name(),
            Self::NotPublished { .. } => "NotPublished",
            Self::PolicyDeny { .. } => "PolicyDeny",
            Self::PolicyTooCostly => "PolicyTooCostly",
            Self::FormPolicy => "FormPolicy",
            Self::ObjectLock => "ObjectLock",
            Self::BlockedByBucket => "BlockedByBucket",
            Self::WrongOwner => "WrongOwner",
            Self::Cors { .. } | Self::CorsWithoutBucket { .. } => Code::AccessForbidden.name(),
        }
    }
}

pub(crate) fn describe_failure(error: &S3Error) -> RequestFailure {
    let code = error.code.name();
    let refusal = error.refusal.as_deref();
    let reason = match (refusal, &error.cause) {
        (Some(refusal), _) => explain::state_reason(refusal, &error.message),
        (None, Some(cause)) => format!("{} ({cause})", error.message),
        (None, None) => error.message.clone(),
    };
    let unknown_key = match refusal {
        Some(Refusal::UnknownKey { id }) => id.clone(),
        Some(_) | None => String::new(),
    };
    RequestFailure {
        code,
        cause: refusal.map_or(code, Refusal::name),
        reason: redact::clean_reason(&reason),
        advice: refusal.map_or_default(explain::give_advice),
        unknown_key,
    }
}

/// Keeps the first failure of the request for the trace. Later ones follow from the first.
pub(crate) fn record_failure(cx: &Cx, failure: RequestFailure) {
    cx.with_facts(|facts| {
        facts.failure.get_or_insert_with(|| Box::new(failure));
    });
}

/// Logs an error that is not the store's fault. `request` names the method and the target.
pub(crate) fn log_refusal(cx: &Cx, request: &str, error: &S3Error, failure: &RequestFailure) {
    let RequestFailure { code, cause, reason, advice, .. } = failure;
    if error.refusal.is_none() && error.code.status() != 403 && error.code != Code::NotImplemented {
        log::debug!("{request}: {code}: {reason}");
        return;
    }
    let kind = cx.with_facts(|facts| format_log_kind(error, cause, &facts.actor_id));
    log::info!(
        target: REFUSED_LOG, kind = kind.as_str();
        "{request}: {code}: {reason} {advice}"
    );
}

/// The log has one line per kind and minute. Each known key has its own kinds, so that no client
/// hides another.
fn format_log_kind(error: &S3Error, cause: &str, known_key: &str) -> String {
    let operation = match error.refusal.as_deref() {
        Some(Refusal::MissingPermission(grant)) => grant.operation,
        Some(_) | None => "",
    };
    format!("{cause} {operation} {known_key}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::access_denied;

    #[test]
    fn log_throttles_each_cause_and_known_key_on_its_own() {
        let kind = |refusal, key| {
            let error = access_denied("").because(refusal);
            format_log_kind(&error, describe_failure(&error).cause, key)
        };
        assert_ne!(kind(Refusal::ObjectLock, "a"), kind(Refusal::ObjectLock, "b"));
        assert_ne!(kind(Refusal::ObjectLock, "a"), kind(Refusal::FormPolicy, "a"));
        let unknown = |id: &str| kind(Refusal::UnknownKey { id: id.to_owned() }, "");
        assert_eq!(unknown("a"), unknown("b"));
    }
}
