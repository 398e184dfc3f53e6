//! The sentences about a refusal. A reason states what the node has seen. A guess is marked as one.

use mews_base::{date::to_iso8601, shell::quote, span::format_seconds};
use mews_domain::bucket::public::Override;

use super::{
    Refusal,
    redact::{is_plain, quote_value, show_host},
};
use crate::{
    access::grant::{GrantScope, MissingGrant},
    auth::SKEW_MAX,
};

const PASS_HOST: &str = "Let the proxy pass the Host header on unchanged; in nginx: \
    `proxy_set_header Host $http_host;`";

const SIGNED_PARTS: &str = "If other requests with this secret work, the request has changed \
    since it was signed. The signature of a request or link also covers the method, the path and \
    the signed headers: a link for GET does not work for HEAD, and a proxy must not merge slashes.";

const USE_PATH_STYLE: &str = "Switch the client to path style (often called force_path_style)";

/// Bounds an entry of the trace. A cut prefix would grant more, so a longer command is left out.
const COMMAND_BYTES_MAX: usize = 700;

/// `message` is the one that the client gets.
pub(super) fn state_reason(refusal: &Refusal, message: &str) -> String {
    match refusal {
        Refusal::UnknownKey { id } => format!("No access key has the ID {id}"),
        Refusal::DeletedKey => "The access key was deleted.".to_owned(),
        Refusal::ConsoleSignature { .. } => {
            "The signature of a request from the console does not match.".to_owned()
        }
        Refusal::WebsiteOff { bucket } => {
            format!("The bucket {bucket} exists, but its website is off.")
        }
        Refusal::WebsiteOverridden { bucket, cause } => {
            format!("The website of {bucket} is on, but {}.", cause.describe())
        }
        Refusal::NotPublished { bucket } => format!(
            "The object exists, but the website of {bucket} serves only the objects that its \
             policy, a public prefix or an ACL publishes."
        ),
        // The message repeats parts of the credential, which may be a secret in the wrong place.
        Refusal::MalformedCredential => {
            "The credential does not have the form KEY/DATE/REGION/s3/aws4_request.".to_owned()
        }
        Refusal::UnsignedHeaders { names } => {
            format!("The signature does not cover these headers: {names}.")
        }
        Refusal::SignatureMismatch { host, proxy_sign, hint, .. } => {
            let route = match (host.as_deref().map(show_host), proxy_sign) {
                (Some(host), Some(sign)) => format!(
                    " The request seems to come through a proxy ({sign}), and arrived with the \
                     Host {host}."
                ),
                (Some(host), None) => {
                    format!(" The request arrived with the Host {host}, and no sign of a proxy.")
                }
                (None, _) => String::new(),
            };
            format!("The signature does not match.{route}{}", hint.as_deref().unwrap_or_default())
        }
        Refusal::HostChanged { signed, received } => format!(
            "The secret is right, but the request is signed for the Host {}, and arrived with {}.",
            show_host(signed),
            show_host(received)
        ),
        Refusal::HeadAsGet => {
            "The secret is right, but the request is signed as HEAD, and arrived as GET.".to_owned()
        }
        Refusal::WrongRegion { signed, expected } => format!(
            "The request is signed for the region {signed}, but s3_region_strict allows only \
             {expected}."
        ),
        Refusal::WrongClock { dated, now } => format!(
            "The request is dated {}, {} {} this node's clock. The limit is {}.",
            to_iso8601(*dated),
            format_seconds(dated.seconds().abs_diff(now.seconds())),
            if dated < now { "behind" } else { "ahead of" },
            format_seconds(SKEW_MAX.as_secs())
        ),
        Refusal::SignatureExpired { at, now } => format!(
            "The presigned URL or form expired on {}, {} before this request.",
            to_iso8601(*at),
            format_seconds(now.seconds().saturating_sub(at.seconds()))
        ),
        Refusal::KeyExpired { at } => format!("The access key expired on {}.", to_iso8601(*at)),
        Refusal::BucketInHost => "The request lists objects, but its path names no bucket. The \
             client seems to use virtual-hosted style."
            .to_owned(),
        Refusal::HostBeginsWithBucket { host, bucket } => format!(
            "The client seems to use virtual-hosted style: the Host {} begins with the bucket \
             {bucket}, but is not below root_domain. The client was told: {message}",
            show_host(host)
        ),
        Refusal::HostTakenAsBucket { host, bucket } => format!(
            "The Host {} is below root_domain, so it names the bucket {bucket}, which does not \
             exist.",
            show_host(host)
        ),
        Refusal::MayNotCreateBuckets { .. } => {
            "The bucket does not exist, and the key lacks the permission create-bucket.".to_owned()
        }
        Refusal::MissingPermission(grant) => describe_missing_grant(grant),
        Refusal::LeadingSlash => {
            "The object does not exist, and its key begins with a slash.".to_owned()
        }
        Refusal::ObjectAbsent { .. } => {
            "The object does not exist. The answer is 403, not 404, because \
             the sender may not list the bucket."
                .to_owned()
        }
        Refusal::PolicyDeny { bucket, statement: Some((number, action)) } => {
            format!("Statement {number} of the policy of bucket {bucket} denies s3:{action}.")
        }
        Refusal::PolicyDeny { bucket, statement: None } => {
            format!("This node cannot read the policy of bucket {bucket}, so it denies everything.")
        }
        Refusal::Cors { mismatch, .. } => mismatch.clone(),
        Refusal::CorsWithoutBucket { origin } => format!(
            "This CORS preflight from the origin {} names no known bucket or website.",
            quote_value(origin)
        ),
        Refusal::Unsigned
        | Refusal::MalformedSignature
        | Refusal::PolicyTooCostly
        | Refusal::FormPolicy
        | Refusal::ObjectLock
        | Refusal::BlockedByBucket
        | Refusal::WrongOwner => message.to_owned(),
    }
}

/// Somebody has set a Deny, a lock or an expiry on purpose, so these get no command that lifts
/// them.
pub(super) fn give_advice(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Unsigned => "If the client is yours, give it an access key.".to_owned(),
        Refusal::UnknownKey { .. } => "The client needs an ID from `mews key list`, not the key's \
             name. Check that ID and secret are not swapped."
            .to_owned(),
        Refusal::DeletedKey => "A deleted key cannot be restored. If the client should have \
             access, give it another key."
            .to_owned(),
        Refusal::ConsoleSignature { key_id } => format!(
            "The secret that was entered at the sign-in is probably wrong, or was rotated. Compare \
             it with `mews key info {} --show-secret`.",
            quote(key_id)
        ),
        Refusal::NotPublished { .. } => {
            "If everybody should read the object, widen the policy, or add a public prefix."
                .to_owned()
        }
        Refusal::WebsiteOverridden { cause: Override::PublicAccessBlock, .. } => {
            "If everybody should read its objects, remove that block in the bucket's settings in the \
             console, or with an S3 client."
                .to_owned()
        }
        Refusal::WebsiteOverridden { cause: Override::Configuration, .. } => {
            "If this node should serve websites, change that option.".to_owned()
        }
        Refusal::WebsiteOff { bucket } => format!(
            "If everybody should read its objects, run `mews bucket website {} --allow`.",
            quote(bucket)
        ),
        Refusal::MalformedCredential => {
            "Check that the client has a key ID and a region.".to_owned()
        }
        Refusal::UnsignedHeaders { .. } => {
            "Let the client sign these headers, or stop the proxy that adds them.".to_owned()
        }
        Refusal::SignatureMismatch { key_id, host, proxy_sign, .. } => {
            let compare = format!(
                "Compare the client's secret with `mews key info {} --show-secret`.",
                quote(key_id)
            );
            let advice = match (host.as_deref().map(show_host), proxy_sign) {
                (Some(host), Some(_)) => format!(
                    "If the client connects to another host or port than {host}, the proxy changes \
                     Host. {PASS_HOST}. Otherwise, the secret is probably wrong. {compare}"
                ),
                (Some(host), None) => format!(
                    "If the client connects to {host}, the secret is probably wrong. {compare} \
                     Otherwise, a proxy changes Host. {PASS_HOST}."
                ),
                (None, _) => compare,
            };
            format!("{advice} {SIGNED_PARTS}")
        }
        Refusal::HostChanged { .. } => format!("{PASS_HOST}."),
        Refusal::HeadAsGet => {
            "Switch off the proxy's cache, or in nginx: `proxy_cache_convert_head off;`.".to_owned()
        }
        Refusal::WrongRegion { expected, .. } => {
            format!("Set the client's region to `{expected}`.")
        }
        Refusal::WrongClock { .. } => {
            "Synchronise the clocks of the client and of this node, for example with NTP."
                .to_owned()
        }
        Refusal::SignatureExpired { .. } => {
            "If the signature is new, check the clock of the machine that has made it.".to_owned()
        }
        Refusal::KeyExpired { .. } => {
            "The client needs another key, or a later expiry: see mews key set --help.".to_owned()
        }
        Refusal::BucketInHost => format!("{USE_PATH_STYLE}, or set root_domain in [s3_api]."),
        Refusal::HostBeginsWithBucket { host, bucket } => format!(
            "{USE_PATH_STYLE}, or set `root_domain = \"{}\"` in [s3_api] on each node. If the \
             client uses path style already, check the name of its bucket.",
            show_host(&host[bucket.len() + 1..])
        ),
        Refusal::HostTakenAsBucket { .. } => {
            "The client's endpoint must not be below root_domain. If the endpoint is right, see \
             `mews bucket list`."
                .to_owned()
        }
        Refusal::MayNotCreateBuckets { key_id } => format!(
            "If the key should create buckets, run `mews key allow {} --create-bucket`.",
            quote(key_id)
        ),
        Refusal::MissingPermission(grant) => suggest_grant(grant),
        Refusal::PolicyDeny { .. } => {
            "No permission overrides a Deny. Edit the policy in the console, or with an owner's \
             key and the S3 calls GetBucketPolicy, PutBucketPolicy and DeleteBucketPolicy."
                .to_owned()
        }
        Refusal::Cors { bucket, origin, .. } => suggest_cors_rule(bucket, origin),
        Refusal::CorsWithoutBucket { .. } => {
            "Compare the URL with `mews bucket list`. A preflight has no access key, so it cannot \
             use a local alias."
                .to_owned()
        }
        Refusal::LeadingSlash | Refusal::ObjectAbsent { has_leading_slash: true } => {
            "MinIO and Garage drop a slash at the beginning of a key, but Mews keeps it, as AWS \
             does. If the object was imported from one of them, let the client drop the slash."
                .to_owned()
        }
        Refusal::MalformedSignature
        | Refusal::ObjectAbsent { has_leading_slash: false }
        | Refusal::PolicyTooCostly
        | Refusal::FormPolicy
        | Refusal::ObjectLock
        | Refusal::BlockedByBucket
        | Refusal::WrongOwner => String::new(),
    }
}

/// Anybody can send an origin, so the command never repeats it.
pub(super) fn suggest_cors_rule(bucket: &str, origin: &str) -> String {
    if origin == "null" {
        return format!(
            "A browser sends the origin null after a redirect from another host, and for local \
             files and sandboxed frames. If the page is yours, let it request this URL directly, \
             or allow all sites with `mews bucket cors {} --allow '*'`.",
            quote(bucket)
        );
    }
    format!(
        "If the page is yours, run `mews bucket cors {} --allow ORIGIN`, with the page's address \
         as ORIGIN.",
        quote(bucket)
    )
}

fn describe_missing_grant(grant: &MissingGrant) -> String {
    let MissingGrant { operation, bucket, .. } = grant;
    let limit = match &grant.scope {
        GrantScope::Bucket => String::new(),
        GrantScope::Prefix(prefix) => format!(" Its prefix {prefix} covers the request."),
        GrantScope::OutsidePrefixes { first } => {
            format!(" The request reaches outside the key's prefixes, such as {first}")
        }
        GrantScope::Policy => " The bucket's policy does not allow this request either.".to_owned(),
    };
    format!(
        "The key lacks the permission {} on bucket {bucket}, which {}this {operation} \
         needs.{limit}",
        grant.list_names().join(" and "),
        if grant.is_for_source { "the source of " } else { "" }
    )
}

fn suggest_grant(grant: &MissingGrant) -> String {
    let key = quote(&grant.key_id);
    let show_key = format!("`mews key info {key}` shows the key's prefixes.");
    let prefix = match &grant.scope {
        GrantScope::Bucket => String::new(),
        GrantScope::Prefix(prefix) => format!(" --prefix {}", quote(prefix)),
        GrantScope::OutsidePrefixes { .. } => {
            return format!("Keep the client within a prefix, also for listings. {show_key}");
        }
        GrantScope::Policy => {
            return "The policy gives this key its access, so check its Allow statements."
                .to_owned();
        }
    };
    if grant.permissions.owner {
        return "Many clients only probe a bucket's settings, and work without them. Change \
             settings yourself, in the console or with mews bucket. An owner can grant itself \
             everything, and so publish or delete all objects."
            .to_owned();
    }
    let command = format!(
        "mews bucket allow {} --key {key} --{}{prefix}",
        quote(&grant.bucket),
        grant.list_names().join(" --")
    );
    if command.len() > COMMAND_BYTES_MAX || !command.chars().all(is_plain) {
        return show_key;
    }
    format!("If the key should have this access, run `{command}`.")
}
