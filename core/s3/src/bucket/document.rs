//! The documents of bucket settings without a cluster: `mews import` previews a refusal, and backups store them.

use std::collections::BTreeMap;

use bytes::Bytes;
use mews_domain::{
    bucket::public::effective_acl,
    policy::{BucketPolicy, PolicyError, SIZE_MAX},
};
use mews_store::table::{
    access::{BucketRow, SettingRow},
    lifecycle::LifecycleRule,
    public::Acl,
};

use crate::{
    bucket::{
        cors::BucketCors, encryption::print_encryption, lifecycle::BucketLifecycle,
        lock::BucketLock, notification::Notifications, ownership::BucketOwnership,
        public_access_block::BucketPublicAccess, setting::Setting, tagging::BucketTagging,
        versioning::BucketVersioning, website::BucketWebsite,
    },
    error::S3Error,
    request::acl::canned_name,
};

/// The names of the settings that have a [`SettingRow`] of their own.
pub const SETTING_ROW_NAMES: [&str; 1] = [BucketTagging::NAME];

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

/// The rules of a lifecycle configuration. `None` if a PUT would refuse the document.
pub fn parse_lifecycle_rules(document: &str) -> Option<Vec<LifecycleRule>> {
    BucketLifecycle::parse(document.as_bytes()).ok()
}

fn reprint_setting<S: Setting>(document: &str) -> Result<String, String> {
    let printed = S::parse(document.as_bytes()).and_then(|value| S::to_xml(&value));
    printed.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).map_err(|error| error.message)
}

/// Checks a policy for a bucket with these names. Returns whether it needs the option `trusted_proxies`.
///
/// # Errors
/// The reason for which every cluster refuses it, except for its size.
pub fn check_policy(document: &str, names: &[String]) -> Result<bool, PolicyError> {
    let policy = BucketPolicy::parse(document, |name| names.iter().any(|each| each == name))?;
    Ok(policy.needs_trusted_proxies())
}

/// The settings that a bucket has, by their query parameters, each as its GET returns it. `acl` is the name of a canned
/// ACL. `setting_rows` has the bucket's rows by their names.
///
/// # Errors
/// If a document cannot be printed.
pub fn print_settings(
    row: &BucketRow,
    setting_rows: &BTreeMap<String, SettingRow>,
) -> Result<BTreeMap<String, String>, S3Error> {
    let tags = setting_rows.get(BucketTagging::NAME).and_then(|row| row.document.value.clone());
    let acl = Some(effective_acl(row, row.acl.value)).filter(|acl| *acl != Acl::Private);
    let documents = [
        ("acl", acl.map(|acl| canned_name(acl).into())),
        ("cors", print_if_set::<BucketCors>(&row.cors.value)?),
        ("encryption", print_encryption(row)?),
        ("lifecycle", print_if_set::<BucketLifecycle>(&row.lifecycle.value)?),
        ("notification", print_if_set::<Notifications>(&row.notifications.value)?),
        ("object-lock", print_if_set::<BucketLock>(&row.lock.value)?),
        ("ownershipControls", print_if_set::<BucketOwnership>(&row.ownership.value)?),
        ("policy", row.policy.value.clone().map(Bytes::from)),
        ("publicAccessBlock", print_if_set::<BucketPublicAccess>(&row.public_access_block.value)?),
        ("tagging", print_if_set::<BucketTagging>(&tags)?),
        ("versioning", print_if_set::<BucketVersioning>(&row.versioning.value)?),
        ("website", print_if_set::<BucketWebsite>(&row.website.value)?),
    ];
    let to_text = |(name, document): (&str, Option<Bytes>)| {
        Some((name.to_owned(), String::from_utf8_lossy(&document?).into_owned()))
    };
    Ok(documents.into_iter().filter_map(to_text).collect())
}

fn print_if_set<S: Setting>(value: &S::Value) -> Result<Option<Bytes>, S3Error> {
    (*value != S::Value::default()).then(|| S::to_xml(value)).transpose()
}
