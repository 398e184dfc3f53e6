//! Object lock: GetObjectRetention, PutObjectRetention, GetObjectLegalHold, PutObjectLegalHold, and the locks of new
//! versions.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/object-lock.html>

use serde::{Deserialize, Serialize};

use crate::{
    quorum,
    s3::{
        access::Access,
        call::{Call, Response, Target, Version},
        date,
        error::{Code, S3Error},
        object::{get, row},
        request::Request,
        xml,
    },
    table::{
        access::BucketRow,
        lock::{DefaultRetention, Lock, Period, Retention, RetentionMode},
        object::ObjectRow,
    },
    task::Cx,
    time::Timestamp,
};

pub(crate) mod change;

use change::Change;

const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const HOLD: &str = "x-amz-object-lock-legal-hold";
const BYPASS: &str = "x-amz-bypass-governance-retention";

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

pub(crate) fn mode_name(mode: RetentionMode) -> &'static str {
    match mode {
        RetentionMode::Governance => "GOVERNANCE",
        RetentionMode::Compliance => "COMPLIANCE",
    }
}

fn mode_of(name: &str) -> Option<RetentionMode> {
    [RetentionMode::Governance, RetentionMode::Compliance]
        .into_iter()
        .find(|mode| mode_name(*mode) == name)
}

/// The mode in a document.
pub(crate) fn parse_mode(name: &str) -> Result<RetentionMode, S3Error> {
    mode_of(name).ok_or_else(|| xml::malformed("Mode must be GOVERNANCE or COMPLIANCE"))
}

pub(crate) async fn get_object_retention(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let retention = of_object(cx, call).await?.retention.ok_or_else(unset)?;
    let document = RetentionXml {
        mode: Some(mode_name(retention.mode).to_owned()),
        retain_until_date: Some(date::iso8601(retention.until)),
    };
    Ok(Response::xml(200, xml::to_xml("Retention", &document)?))
}

pub(crate) async fn put_object_retention(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    call.require_digest()?;
    let document: RetentionXml = xml::parse_known(&call.document(cx).await?, "Retention")?;
    let retention = match (document.mode, document.retain_until_date) {
        (None, None) => None,
        (Some(mode), Some(until)) => {
            let mode = parse_mode(&mode)?;
            let date = date::parse_iso8601(until.as_bytes());
            let date = date.ok_or_else(|| xml::malformed("RetainUntilDate must be a date"))?;
            Some(Retention { mode, until: in_future("RetainUntilDate", &until, date, cx)? })
        }
        (Some(_), None) | (None, Some(_)) => {
            return Err(xml::malformed("Retention must have both Mode and RetainUntilDate"));
        }
    };
    check_bucket(cx, call).await?;
    set(cx, call, Change::Retention(retention)).await
}

pub(crate) async fn get_object_legal_hold(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let hold = of_object(cx, call).await?.hold.ok_or_else(unset)?;
    let document = LegalHold { status: hold_name(hold).to_owned() };
    Ok(Response::xml(200, xml::to_xml("LegalHold", &document)?))
}

pub(crate) async fn put_object_legal_hold(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    call.require_digest()?;
    let LegalHold { status } = xml::parse_known(&call.document(cx).await?, "LegalHold")?;
    let on = parse_hold(&status).ok_or_else(|| xml::malformed("Status must be ON or OFF"))?;
    check_bucket(cx, call).await?;
    let by_owner = is_owner(call) || call.access(cx).grants("PutObjectLegalHold");
    set(cx, call, Change::Hold { on, by_owner }).await
}

fn hold_name(hold: bool) -> &'static str {
    if hold { "ON" } else { "OFF" }
}

fn parse_hold(name: &str) -> Option<bool> {
    [true, false].into_iter().find(|hold| hold_name(*hold) == name)
}

fn unset() -> S3Error {
    S3Error::new(
        Code::NoSuchObjectLockConfiguration,
        "The specified object does not have a ObjectLock configuration",
    )
}

async fn check_bucket(cx: Cx, call: &Call) -> Result<(), S3Error> {
    let bucket = call.bucket();
    if bucket.row.lock.value.is_some() {
        return Ok(());
    }
    // This node may have missed the configuration.
    let row: Option<BucketRow> = quorum::confirmed(cx, &call.view, &bucket.id.0).await?;
    if row.is_some_and(|row| row.lock.value.is_some()) {
        return Err(row::changed());
    }
    Err(S3Error::new(Code::InvalidRequest, "Bucket is missing Object Lock Configuration"))
}

fn in_future(name: &str, text: &str, date: Timestamp, cx: Cx) -> Result<Timestamp, S3Error> {
    if date > cx.now().wall {
        return Ok(date);
    }
    let message = "The retain until date must be in the future!";
    Err(S3Error::invalid_argument(name, text, message))
}

async fn of_object(cx: Cx, call: &Call) -> Result<Lock, S3Error> {
    check_bucket(cx, call).await?;
    let target = call.target();
    let stored = get::current(cx, call, &target, false).await?;
    of_version(cx, call, &target, &stored.row).await
}

/// Reads the version row, because the lock in the object row may be outdated.
async fn of_version(
    cx: Cx,
    call: &Call,
    target: &Target,
    row: &ObjectRow,
) -> Result<Lock, S3Error> {
    let row_key = target.version_key(Version::of(row));
    let kept = row::read(cx, &call.view, &Target { row_key, ..target.clone() }, false).await?;
    Ok(kept.and_then(|stored| stored.row.lock).unwrap_or_default())
}

async fn set(cx: Cx, call: &Call, change: Change) -> Result<Response, S3Error> {
    let target = call.target();
    let stored = get::current(cx, call, &target, true).await?;
    let (version, bypass) = (Version::of(&stored.row), bypass(cx, call, &target));
    let stored = Some(stored).filter(|_| matches!(target.version, Some(Version::Id(_))));
    if Box::pin(change::change(cx, &call.view, &target, version, stored, change, bypass)).await? {
        return Ok(Response::empty(200));
    }
    Err(get::no_such_key(&target))
}

/// Whether the request may ignore the governance mode of an object.
pub(crate) fn bypass(cx: Cx, call: &Call, target: &Target) -> bool {
    let asked = call.request.header(BYPASS).unwrap_or_default();
    let access = Access { key: Some(target.key()), ..call.access(cx) };
    asked.eq_ignore_ascii_case(b"true")
        && (is_owner(call) || access.grants("BypassGovernanceRetention"))
}

fn is_owner(call: &Call) -> bool {
    let signer = call.signer.as_ref();
    signer.is_some_and(|signer| signer.key.permissions(call.bucket().id).owner)
}

/// Adds the lock of a version to the response of GET or HEAD.
pub(crate) async fn tell(
    cx: Cx,
    call: &Call,
    target: &Target,
    row: &ObjectRow,
    mut response: Response,
) -> Result<Response, S3Error> {
    if call.bucket().row.lock.value.is_none() || call.signer.is_none() {
        return Ok(response);
    }
    let lock = of_version(cx, call, target, row).await?;
    let access = call.access(cx);
    if let Some(Retention { mode, until }) = lock.retention
        && access.may_see("GetObjectRetention")
    {
        response = response.header(MODE, mode_name(mode)).header(UNTIL, date::iso8601(until));
    }
    Ok(match lock.hold.filter(|_| access.may_see("GetObjectLegalHold")) {
        Some(hold) => response.header(HOLD, hold_name(hold)),
        None => response,
    })
}

/// Parses the `x-amz-object-lock-*` headers.
pub(crate) fn of_headers(cx: Cx, request: &Request) -> Result<Option<Lock>, S3Error> {
    let invalid = |name, text: &str, message: &str| S3Error::invalid_argument(name, text, message);
    let retention = match (request.header_text(MODE)?, request.header_text(UNTIL)?) {
        (None, None) => None,
        (Some(name), Some(until)) => {
            let mode = mode_of(name);
            let mode = mode.ok_or_else(|| invalid(MODE, name, "Unknown wormMode directive."))?;
            let date = date::parse_iso8601(until.as_bytes());
            let message = "The retain until date must be provided in ISO 8601 format";
            let date = date.ok_or_else(|| invalid(UNTIL, until, message))?;
            Some(Retention { mode, until: in_future(UNTIL, until, date, cx)? })
        }
        (mode, until) => {
            let message = "x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must both be supplied";
            let text = mode.or(until).unwrap_or_default();
            return Err(invalid(if mode.is_some() { UNTIL } else { MODE }, text, message));
        }
    };
    let hold = request.header_text(HOLD)?.map(|text| {
        parse_hold(text)
            .ok_or_else(|| invalid(HOLD, text, "Legal Hold must be either of 'ON' or 'OFF'"))
    });
    let lock = Lock { ballot: None, retention, hold: hold.transpose()? };
    Ok((lock != Lock::default()).then_some(lock))
}

/// The target of a request that writes a version with this lock, or with the bucket's default.
pub(crate) async fn locked(
    cx: Cx,
    call: &Call,
    target: Target,
    asked: Option<Lock>,
) -> Result<Target, S3Error> {
    if asked.is_some() {
        check_bucket(cx, call).await?;
    }
    let Some(rules) = call.bucket().row.lock.value else { return Ok(target) };
    let default = rules.default.map(|DefaultRetention { mode, period }| {
        let now = cx.now().wall;
        let until = match period {
            Period::Days(days) => date::days_after(now, days),
            Period::Years(years) => date::years_after(now, years),
        };
        Retention { mode, until }
    });
    let retention = asked.and_then(|lock| lock.retention).or(default);
    let lock = Lock { retention, ..asked.unwrap_or_default() };
    let lock = (asked.is_some() || retention.is_some()).then_some(lock);
    Ok(Target { lock, ..target })
}
