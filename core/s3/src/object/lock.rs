//! Object lock: GetObjectRetention, PutObjectRetention, GetObjectLegalHold, PutObjectLegalHold, and
//! the locks of new versions.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/object-lock.html>

use std::time::Duration;

use mews_base::date;
use mews_cluster::{quorum, task::Cx};
use mews_domain::{
    data::{Target, Version},
    lifecycle::DAY_MILLIS,
    object::{
        ObjectError,
        lock::{LockChange, apply_change},
        row,
    },
};
use mews_store::table::{
    access::BucketRow,
    lock::{DefaultRetention, Lock, Period, Retention},
    object::ObjectRow,
};
use serde::{Deserialize, Serialize};

use crate::{
    access::AccessCheck,
    call::{Response, S3Call},
    error::{Code, S3Error},
    object::get,
    request::lock::{
        HOLD_HEADER, MODE_HEADER, UNTIL_HEADER, check_future_date, hold_name, mode_name,
        parse_hold, parse_mode,
    },
    xml,
};

const BYPASS_HEADER: &str = "x-amz-bypass-governance-retention";

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct RetentionXml {
    #[serde(skip_serializing_if = "Option::is_none")]
    mode: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retain_until_date: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct LegalHold {
    status: String,
}

pub(crate) async fn get_object_retention(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let retention = read_requested_lock(cx, call).await?.retention.ok_or_else(no_lock_error)?;
    let document = RetentionXml {
        mode: Some(mode_name(retention.mode).to_owned()),
        retain_until_date: Some(date::to_iso8601(retention.until)),
    };
    Ok(Response::xml(200, xml::to_xml("Retention", &document)?))
}

pub(crate) async fn put_object_retention(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let document: RetentionXml = xml::parse_strict(&call.read_document(cx).await?, "Retention")?;
    let retention = match (document.mode, document.retain_until_date) {
        (None, None) => None,
        (Some(mode), Some(until)) => {
            let mode = parse_mode(&mode)?;
            let date = date::parse_iso8601(until.as_bytes());
            let date =
                date.ok_or_else(|| xml::malformed_error("RetainUntilDate must be a date"))?;
            Some(Retention { mode, until: check_future_date("RetainUntilDate", &until, date, cx)? })
        }
        (Some(_), None) | (None, Some(_)) => {
            return Err(xml::malformed_error("Retention must have both Mode and RetainUntilDate"));
        }
    };
    let mode = retention.map_or("", |retention| mode_name(retention.mode));
    let until = retention.map_or_default(|retention| date::to_iso8601(retention.until));
    let call = &call.authorize_as_headers(cx, &[(MODE_HEADER, mode), (UNTIL_HEADER, &until)])?;
    check_lock_enabled(cx, call).await?;
    retention.map_or(Ok(()), |retention| check_retention(cx, call, retention))?;
    change_lock(cx, call, LockChange::Retention(retention)).await
}

pub(crate) async fn get_object_legal_hold(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let hold = read_requested_lock(cx, call).await?.legal_hold.ok_or_else(no_lock_error)?;
    let document = LegalHold { status: hold_name(hold).to_owned() };
    Ok(Response::xml(200, xml::to_xml("LegalHold", &document)?))
}

pub(crate) async fn put_object_legal_hold(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let LegalHold { status } = xml::parse_strict(&call.read_document(cx).await?, "LegalHold")?;
    let on = parse_hold(&status).ok_or_else(|| xml::malformed_error("Status must be ON or OFF"))?;
    let call = &call.authorize_as_headers(cx, &[(HOLD_HEADER, &status)])?;
    check_lock_enabled(cx, call).await?;
    let by_owner = is_owner(call) || call.access(cx).policy_grants("PutObjectLegalHold");
    change_lock(cx, call, LockChange::Hold { on, by_owner }).await
}

fn check_retention(cx: &Cx, call: &S3Call, retention: Retention) -> Result<(), S3Error> {
    // The client has computed the date by its own clock, which a signature allows to be this far
    // ahead.
    let now = cx.now().wall.after(Duration::from_mins(15));
    check_days(
        cx,
        call,
        "The retention",
        retention.until.0.saturating_sub(now.0).div_ceil(DAY_MILLIS),
    )
}

/// The default retention from now on. If other storage nodes are connected, one of them must
/// confirm this node's clock. With a slow clock, the retention would end early. With a fast one, it
/// would last too long, and nobody can shorten it in compliance mode.
fn begin_default_retention(
    cx: &Cx,
    call: &S3Call,
    default: DefaultRetention,
) -> Result<Retention, S3Error> {
    check_default_retention(cx, call, default)?;
    cx.view().check_clock(cx.now())?;
    let now = cx.expiry_time().date();
    let until = match default.period {
        Period::Days(days) => date::days_after(now, days),
        Period::Years(years) => date::years_after(now, years),
    };
    Ok(Retention { mode: default.mode, until })
}

pub(crate) fn check_default_retention(
    cx: &Cx,
    call: &S3Call,
    default: DefaultRetention,
) -> Result<(), S3Error> {
    let days = match default.period {
        Period::Days(days) => u64::from(days),
        Period::Years(years) => u64::from(years) * 365,
    };
    check_days(cx, call, "The default retention of this bucket", days)
}

/// A retention is refused, never shortened: the client relies on it. A restore brings back any
/// retention.
fn check_days(cx: &Cx, call: &S3Call, subject: &str, days: u64) -> Result<(), S3Error> {
    match cx.view().config.retention_days_max {
        Some(max) if days > u64::from(max) && !call.bucket().ignores_policy => {
            let message = format!(
                "{subject} is {days} days, but this store allows at most {max}. Shorten it, or ask \
                 the operator to raise max_retention_days."
            );
            Err(S3Error::new(Code::InvalidRetentionPeriod, message))
        }
        Some(_) | None => Ok(()),
    }
}

fn no_lock_error() -> S3Error {
    S3Error::new(
        Code::NoSuchObjectLockConfiguration,
        "The specified object does not have a ObjectLock configuration",
    )
}

async fn check_lock_enabled(cx: &Cx, call: &S3Call) -> Result<(), S3Error> {
    let bucket = call.bucket();
    if bucket.row.lock.value.is_some() {
        return Ok(());
    }
    // This node may have missed the configuration.
    let row: Option<BucketRow> = quorum::get_confirmed_row(cx, &bucket.id.0).await?;
    if row.is_some_and(|row| row.lock.value.is_some()) {
        return Err(ObjectError::RulesChanged.into());
    }
    Err(S3Error::invalid_request("Bucket is missing Object Lock Configuration"))
}

async fn read_requested_lock(cx: &Cx, call: &S3Call) -> Result<Lock, S3Error> {
    check_lock_enabled(cx, call).await?;
    let target = call.target();
    let stored = get::read_authorized(cx, call, &target, false).await?;
    read_version_lock(cx, &target, &stored.row).await
}

/// Reads the version row, because the lock in the object row may be outdated.
async fn read_version_lock(cx: &Cx, target: &Target, row: &ObjectRow) -> Result<Lock, S3Error> {
    let version_row = row::read(cx, &target.version_row(Version::of(row)), false).await?;
    Ok(version_row.and_then(|stored| stored.row.lock).unwrap_or_default())
}

async fn change_lock(cx: &Cx, call: &S3Call, change: LockChange) -> Result<Response, S3Error> {
    let target = call.target();
    let stored = get::read_authorized(cx, call, &target, true).await?;
    let version = Version::of(&stored.row);
    let bypass = bypasses_governance(cx, call, &target);
    let stored = matches!(target.version, Some(Version::Id(_))).then_some(stored);
    if Box::pin(apply_change(cx, &target, version, stored, change, bypass)).await? {
        return Ok(Response::empty(200));
    }
    Err(get::no_such_key(&target))
}

/// Whether the request may ignore the governance mode of an object.
pub(crate) fn bypasses_governance(cx: &Cx, call: &S3Call, target: &Target) -> bool {
    let requested = call.request.header(BYPASS_HEADER).unwrap_or_default();
    let access = AccessCheck { key: Some(target.key()), ..call.access(cx) };
    requested.eq_ignore_ascii_case(b"true")
        && (is_owner(call) || access.policy_grants("BypassGovernanceRetention"))
}

fn is_owner(call: &S3Call) -> bool {
    let signer = call.signer.as_ref();
    signer.is_some_and(|signer| signer.key.permissions(call.bucket().id).owner)
}

/// Adds the lock of a version to the response of GET or HEAD.
pub(crate) async fn add_headers(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    row: &ObjectRow,
    mut response: Response,
) -> Result<Response, S3Error> {
    if call.bucket().row.lock.value.is_none() || call.signer.is_none() {
        return Ok(response);
    }
    let lock = read_version_lock(cx, target, row).await?;
    let access = call.access(cx);
    if let Some(Retention { mode, until }) = lock.retention
        && access.may_read_property("GetObjectRetention")
    {
        response = response
            .header(MODE_HEADER, mode_name(mode))
            .header(UNTIL_HEADER, date::to_iso8601(until));
    }
    Ok(match lock.legal_hold.filter(|_| access.may_read_property("GetObjectLegalHold")) {
        Some(hold) => response.header(HOLD_HEADER, hold_name(hold)),
        None => response,
    })
}

/// The target of a request that writes a version with this lock, or with the bucket's default.
pub(crate) async fn target_with_lock(
    cx: &Cx,
    call: &S3Call,
    target: Target,
    requested: Option<Lock>,
) -> Result<Target, S3Error> {
    if requested.is_some() {
        check_lock_enabled(cx, call).await?;
    }
    let Some(rules) = call.bucket().row.lock.value else { return Ok(target) };
    let retention = match (requested.and_then(|lock| lock.retention), rules.default) {
        (Some(retention), _) => check_retention(cx, call, retention).map(|()| Some(retention))?,
        (None, Some(default)) => Some(begin_default_retention(cx, call, default)?),
        (None, None) => None,
    };
    let lock = Lock { retention, ..requested.unwrap_or_default() };
    let lock = (requested.is_some() || retention.is_some()).then_some(lock);
    Ok(Target { lock, ..target })
}
