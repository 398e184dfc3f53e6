//! GetObjectLockConfiguration and PutObjectLockConfiguration.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/object-lock.html>

use bytes::Bytes;
use mews_cluster::task::Cx;
use mews_store::table::{
    access::{BucketRow, Lww, Versioning},
    lock::{DefaultRetention, ObjectLock, Period},
};
use serde::{Deserialize, Serialize};

use super::setting::Setting;
use crate::{
    call::S3Call,
    error::{Code, S3Error},
    object::lock::check_default_retention,
    request::lock::{mode_name, parse_mode},
    xml,
};

const ROOT: &str = "ObjectLockConfiguration";

/// In years, as on AWS.
const RETENTION_YEARS_MAX: u32 = 100;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct ObjectLockXml {
    object_lock_enabled: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<LockRuleXml>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct LockRuleXml {
    default_retention: DefaultRetentionXml,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct DefaultRetentionXml {
    mode: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    days: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    years: Option<i64>,
}

/// Whether the versions in a bucket can be locked, and the retention of new ones.
pub(crate) struct BucketLock;

impl Setting for BucketLock {
    type Value = Option<ObjectLock>;
    type Row = BucketRow;
    const GUARDS_WRITES: bool = true;
    const UNSET_ERROR: Option<(Code, &str)> = Some((
        Code::ObjectLockConfigurationNotFoundError,
        "Object Lock configuration does not exist for this bucket",
    ));

    fn field_mut(row: &mut BucketRow) -> &mut Lww<Option<ObjectLock>> {
        &mut row.lock
    }

    fn check(row: &BucketRow, _: &Option<ObjectLock>) -> Result<(), S3Error> {
        if row.versioning.value == Versioning::Enabled {
            return Ok(());
        }
        let message =
            "Versioning must be 'Enabled' on the bucket to apply a Object Lock configuration";
        Err(S3Error::new(Code::InvalidBucketState, message))
    }

    fn check_config(cx: &Cx, call: &S3Call, lock: &Option<ObjectLock>) -> Result<(), S3Error> {
        lock.and_then(|lock| lock.default)
            .map_or(Ok(()), |it| check_default_retention(cx, call, it))
    }

    fn parse(document: &[u8]) -> Result<Option<ObjectLock>, S3Error> {
        let ObjectLockXml { object_lock_enabled, rule } = xml::parse_strict(document, ROOT)?;
        if object_lock_enabled != "Enabled" {
            return Err(xml::malformed_error("ObjectLockEnabled must be Enabled"));
        }
        let Some(LockRuleXml { default_retention: DefaultRetentionXml { mode, days, years } }) =
            rule
        else {
            return Ok(Some(ObjectLock::default()));
        };
        let period = match (days, years) {
            (Some(days), None) => Period::Days(parse_period(days, RETENTION_YEARS_MAX * 365)?),
            (None, Some(years)) => Period::Years(parse_period(years, RETENTION_YEARS_MAX)?),
            (Some(_), Some(_)) | (None, None) => {
                return Err(xml::malformed_error(
                    "DefaultRetention must have either Days or Years",
                ));
            }
        };
        let default = Some(DefaultRetention { mode: parse_mode(&mode)?, period });
        Ok(Some(ObjectLock { default }))
    }

    fn to_xml(value: &Option<ObjectLock>) -> Result<Bytes, S3Error> {
        let default = value.and_then(|lock| lock.default);
        let rule = default.map(|DefaultRetention { mode, period }| {
            let (days, years) = match period {
                Period::Days(days) => (Some(i64::from(days)), None),
                Period::Years(years) => (None, Some(i64::from(years))),
            };
            let mode = mode_name(mode).to_owned();
            LockRuleXml { default_retention: DefaultRetentionXml { mode, days, years } }
        });
        xml::to_xml(ROOT, &ObjectLockXml { object_lock_enabled: "Enabled".to_owned(), rule })
    }
}

fn parse_period(count: i64, max: u32) -> Result<u32, S3Error> {
    match u32::try_from(count) {
        Ok(count) if (1..=max).contains(&count) => Ok(count),
        Ok(_) | Err(_) => {
            let message = format!("The default retention period must be between 1 and {max}.");
            Err(S3Error::new(Code::InvalidRetentionPeriod, message))
        }
    }
}
