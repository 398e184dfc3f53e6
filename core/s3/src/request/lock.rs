//! The headers about object lock, and their values, which documents share.

use mews_base::{date, time::Timestamp};
use mews_cluster::task::Cx;
use mews_store::table::lock::{Lock, Retention, RetentionMode};

use crate::{error::S3Error, request::Request, xml};

pub(crate) const MODE_HEADER: &str = "x-amz-object-lock-mode";

pub(crate) const UNTIL_HEADER: &str = "x-amz-object-lock-retain-until-date";

pub(crate) const HOLD_HEADER: &str = "x-amz-object-lock-legal-hold";

pub fn mode_name(mode: RetentionMode) -> &'static str {
    match mode {
        RetentionMode::Governance => "GOVERNANCE",
        RetentionMode::Compliance => "COMPLIANCE",
    }
}

fn find_mode(name: &str) -> Option<RetentionMode> {
    [RetentionMode::Governance, RetentionMode::Compliance]
        .into_iter()
        .find(|mode| mode_name(*mode) == name)
}

/// The mode in a document.
pub(crate) fn parse_mode(name: &str) -> Result<RetentionMode, S3Error> {
    find_mode(name).ok_or_else(|| xml::malformed_error("Mode must be GOVERNANCE or COMPLIANCE"))
}

pub(crate) fn hold_name(hold: bool) -> &'static str {
    if hold { "ON" } else { "OFF" }
}

pub(crate) fn parse_hold(name: &str) -> Option<bool> {
    [true, false].into_iter().find(|hold| hold_name(*hold) == name)
}

pub(crate) fn check_future_date(
    name: &str,
    text: &str,
    date: Timestamp,
    cx: &Cx,
) -> Result<Timestamp, S3Error> {
    if date > cx.now().wall {
        return Ok(date);
    }
    let message = "The retain until date must be in the future!";
    Err(S3Error::invalid_argument(name, text, message))
}

/// Parses the `x-amz-object-lock-*` headers.
pub(crate) fn parse_lock_headers(cx: &Cx, request: &Request) -> Result<Option<Lock>, S3Error> {
    let invalid = |name, text: &str, message: &str| S3Error::invalid_argument(name, text, message);
    let get = |name| request.header_text(name).map(|text| text.filter(|text| !text.is_empty()));
    let retention = match (get(MODE_HEADER)?, get(UNTIL_HEADER)?) {
        (None, None) => None,
        (Some(name), Some(until)) => {
            let mode = find_mode(name);
            let mode =
                mode.ok_or_else(|| invalid(MODE_HEADER, name, "Unknown wormMode directive."))?;
            let date = date::parse_iso8601(until.as_bytes());
            let message = "The retain until date must be provided in ISO 8601 format";
            let date = date.ok_or_else(|| invalid(UNTIL_HEADER, until, message))?;
            Some(Retention { mode, until: check_future_date(UNTIL_HEADER, until, date, cx)? })
        }
        (mode, until) => {
            let message = "x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must \
                 both be supplied";
            let text = mode.or(until).unwrap_or_default();
            let missing = if mode.is_some() { UNTIL_HEADER } else { MODE_HEADER };
            return Err(invalid(missing, text, message));
        }
    };
    let hold = get(HOLD_HEADER)?.map(|text| {
        parse_hold(text)
            .ok_or_else(|| invalid(HOLD_HEADER, text, "Legal Hold must be either of 'ON' or 'OFF'"))
    });
    let lock = Lock { ballot: None, retention, legal_hold: hold.transpose()? };
    Ok((lock != Lock::default()).then_some(lock))
}
