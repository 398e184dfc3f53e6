//! The documents of bucket settings without a cluster: `mews import` previews a refusal, and
//! backups store them.

use std::collections::BTreeMap;

use bytes::Bytes;
use mews_domain::{
    bucket::{public::effective_acl, setting::BucketSetting},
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
    request::acl::{canned_name, parse_canned},
};

/// The maximum size of a bucket policy.
pub const POLICY_SIZE_MAX: usize = SIZE_MAX;

/// The XML document that a GET returns after a PUT of this one. `parameter` selects the setting, as
/// in a query.
///
/// # Errors
/// The reason for which the PUT is refused.
pub fn normalize_setting(parameter: &str, document: &str) -> Result<String, String> {
    let setting = BucketSetting::list_documents().find(|setting| setting.name() == parameter);
    let normalize = match setting.ok_or_else(|| format!("the setting {parameter} is unknown"))? {
        BucketSetting::Cors => reprint_setting::<BucketCors>,
        BucketSetting::Lifecycle => reprint_setting::<BucketLifecycle>,
        BucketSetting::ObjectLock => reprint_setting::<BucketLock>,
        BucketSetting::Ownership => reprint_setting::<BucketOwnership>,
        BucketSetting::PublicAccessBlock => reprint_setting::<BucketPublicAccess>,
        BucketSetting::Tags => reprint_setting::<BucketTagging>,
        BucketSetting::Versioning => reprint_setting::<BucketVersioning>,
        BucketSetting::Website => reprint_setting::<BucketWebsite>,
        BucketSetting::Creator
        | BucketSetting::Location
        | BucketSetting::Quotas
        | BucketSetting::PublicRead
        | BucketSetting::Encryption
        | BucketSetting::Policy
        | BucketSetting::Acl
        | BucketSetting::Notifications => {
            return Err(format!("the setting {parameter} cannot be checked without its bucket"));
        }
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

/// Checks a policy for a bucket with these names. Returns whether it needs the option
/// `trusted_proxies`.
///
/// # Errors
/// The reason for which every cluster refuses it, except for its size.
pub fn check_policy(document: &str, names: &[String]) -> Result<bool, PolicyError> {
    let policy = BucketPolicy::parse(document, |name| names.iter().any(|each| each == name))?;
    Ok(policy.needs_trusted_proxies())
}

/// The settings that a bucket has, by their query parameters, each as its GET returns it. `acl` is
/// the name of a canned ACL. `setting_rows` has the bucket's rows by their names.
///
/// # Errors
/// If a document cannot be printed.
pub fn print_settings(
    row: &BucketRow,
    setting_rows: &BTreeMap<String, SettingRow>,
) -> Result<BTreeMap<String, String>, S3Error> {
    let mut documents = BTreeMap::new();
    for setting in BucketSetting::ALL {
        if let Some(document) = print_document(setting, row, setting_rows.get(setting.name()))? {
            let text = String::from_utf8_lossy(&document).into_owned();
            documents.insert(setting.name().to_owned(), text);
        }
    }
    Ok(documents)
}

/// The inverse of [`print_settings`] for the documents that decide who has access. The row gets no
/// other setting.
///
/// # Errors
/// The first of these documents that a PUT would refuse. A policy is not checked.
pub fn parse_settings<'a>(
    documents: impl IntoIterator<Item = (BucketSetting, &'a str)>,
) -> Result<BucketRow, &'a str> {
    let mut row = BucketRow::default();
    for (setting, document) in documents {
        parse_document(setting, document, &mut row).map_err(|_| document)?;
    }
    Ok(row)
}

fn parse_document(
    setting: BucketSetting,
    document: &str,
    row: &mut BucketRow,
) -> Result<(), S3Error> {
    let bytes = document.as_bytes();
    match setting {
        BucketSetting::Ownership => row.ownership.value = BucketOwnership::parse(bytes)?,
        BucketSetting::Policy => row.policy.value = Some(document.to_owned()),
        BucketSetting::Acl => row.acl.value = parse_canned(document)?,
        BucketSetting::PublicAccessBlock => {
            row.public_access_block.value = BucketPublicAccess::parse(bytes)?;
        }
        BucketSetting::Website => row.website.value = BucketWebsite::parse(bytes)?,
        BucketSetting::Creator
        | BucketSetting::Location
        | BucketSetting::Quotas
        | BucketSetting::PublicRead
        | BucketSetting::Versioning
        | BucketSetting::ObjectLock
        | BucketSetting::Cors
        | BucketSetting::Lifecycle
        | BucketSetting::Tags
        | BucketSetting::Encryption
        | BucketSetting::Notifications => {}
    }
    Ok(())
}

/// `None` if the bucket lacks the setting, or if the setting is no document.
fn print_document(
    setting: BucketSetting,
    row: &BucketRow,
    own_row: Option<&SettingRow>,
) -> Result<Option<Bytes>, S3Error> {
    match setting {
        // The record of a bucket has a field for each of these.
        BucketSetting::Creator | BucketSetting::Quotas | BucketSetting::PublicRead => Ok(None),
        // A restored bucket is in the region of its new cluster.
        BucketSetting::Location => Ok(None),
        BucketSetting::Versioning => print_if_set::<BucketVersioning>(&row.versioning.value),
        BucketSetting::ObjectLock => print_if_set::<BucketLock>(&row.lock.value),
        BucketSetting::Cors => print_if_set::<BucketCors>(&row.cors.value),
        BucketSetting::Lifecycle => print_if_set::<BucketLifecycle>(&row.lifecycle.value),
        BucketSetting::Tags => {
            print_if_set::<BucketTagging>(&own_row.and_then(|row| row.document.value.clone()))
        }
        BucketSetting::Encryption => print_encryption(row),
        BucketSetting::Ownership => print_if_set::<BucketOwnership>(&row.ownership.value),
        BucketSetting::Policy => Ok(row.policy.value.clone().map(Bytes::from)),
        BucketSetting::Acl => {
            let acl = effective_acl(row, row.acl.value);
            Ok(if acl == Acl::Private { None } else { Some(canned_name(acl).into()) })
        }
        BucketSetting::PublicAccessBlock => {
            print_if_set::<BucketPublicAccess>(&row.public_access_block.value)
        }
        BucketSetting::Website => print_if_set::<BucketWebsite>(&row.website.value),
        BucketSetting::Notifications => print_if_set::<Notifications>(&row.notifications.value),
    }
}

fn print_if_set<S: Setting>(value: &S::Value) -> Result<Option<Bytes>, S3Error> {
    (*value != S::Value::default()).then(|| S::to_xml(value)).transpose()
}
