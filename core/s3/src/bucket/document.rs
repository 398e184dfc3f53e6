//! Checks the document of a bucket setting without a cluster, so that `mews import` can preview a refusal.

use mews_domain::policy::{BucketPolicy, SIZE_MAX};

use crate::bucket::{
    cors::BucketCors, lifecycle::BucketLifecycle, lock::BucketLock, ownership::BucketOwnership,
    public_access_block::BucketPublicAccess, setting::Setting, tagging::BucketTagging,
    versioning::BucketVersioning, website::BucketWebsite,
};

/// The maximum size of a bucket policy.
pub const POLICY_SIZE_MAX: usize = SIZE_MAX;

/// The XML document that a GET returns after a PUT of this one. `parameter` selects the setting, as in a query.
///
/// # Errors
/// The reason for which the PUT is refused.
pub fn normalize_setting(parameter: &str, document: &str) -> Result<String, String> {
    let normalize = match parameter {
        "cors" => reprint_setting::<BucketCors>,
        "lifecycle" => reprint_setting::<BucketLifecycle>,
        "object-lock" => reprint_setting::<BucketLock>,
        "ownershipControls" => reprint_setting::<BucketOwnership>,
        "publicAccessBlock" => reprint_setting::<BucketPublicAccess>,
        "tagging" => reprint_setting::<BucketTagging>,
        "versioning" => reprint_setting::<BucketVersioning>,
        "website" => reprint_setting::<BucketWebsite>,
        _ => return Err(format!("the setting {parameter} cannot be checked without its bucket")),
    };
    normalize(document)
}

fn reprint_setting<S: Setting>(document: &str) -> Result<String, String> {
    let printed = S::parse(document.as_bytes()).and_then(|value| S::to_xml(&value));
    printed.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).map_err(|error| error.message)
}

/// Checks a policy for a bucket with these names. Returns whether it needs the option `trusted_proxies`.
///
/// # Errors
/// The reason for which every cluster refuses it, except for its size.
pub fn check_policy(document: &str, names: &[String]) -> Result<bool, String> {
    let policy = BucketPolicy::parse(document, |name| names.iter().any(|each| each == name))?;
    Ok(policy.needs_trusted_proxies())
}
