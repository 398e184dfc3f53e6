//! Reads and writes the lifecycle configuration of a bucket.

use mews_base::{date, time::Timestamp};
use mews_domain::bucket::revision::{IF_REVISION_HEADER, REVISION_HEADER};
use mews_s3::bucket::lifecycle::{RULES_MAX, format_rules, parse_document};
use mews_store::table::lifecycle::LifecycleRule;

use crate::{
    admin::{
        Client, Failure,
        bucket::{edit::repeat_on_conflict, requests::check_response},
    },
    client::wall_clock,
};

const QUERY: &str = "lifecycle=";

pub struct StoredRules {
    pub rules: Vec<LifecycleRule>,
    /// The node's time, because the clock of this machine does not decide what is due.
    pub now: Timestamp,
    revision: String,
}

pub fn fetch_rules(client: &Client, id: &str) -> Result<StoredRules, Failure> {
    let response = client.send_to_bucket("GET", id, QUERY, "")?;
    let now = response.header("date").and_then(|text| date::parse_http(text.as_bytes()));
    let now = now.unwrap_or_else(wall_clock);
    let revision = response.header(REVISION_HEADER).map(str::to_owned);
    let rules = if response.code() == "NoSuchLifecycleConfiguration" {
        Vec::new()
    } else {
        parse_rules(&check_response(response)?.body)?
    };
    let revision = revision.ok_or_else(|| {
        Failure::Failed(format!(
            "the response lacks the header {REVISION_HEADER}; check that no proxy removes it"
        ))
    })?;
    Ok(StoredRules { rules, now, revision })
}

fn parse_rules(document: &[u8]) -> Result<Vec<LifecycleRule>, Failure> {
    // The parser refuses unknown elements, so no condition of a later release gets lost.
    parse_document(document).map_err(|error| {
        Failure::Failed(format!(
            "cannot read the lifecycle rules; use the `mews` of the node's release: {error}"
        ))
    })
}

/// Applies an idempotent change to the present rules, and returns the new ones.
pub fn update_rules(
    client: &Client,
    id: &str,
    change: impl Fn(&[LifecycleRule]) -> Vec<LifecycleRule>,
) -> Result<Vec<LifecycleRule>, Failure> {
    repeat_on_conflict(|| {
        let stored = fetch_rules(client, id)?;
        let rules = change(&stored.rules);
        let (method, body) = if rules.is_empty() {
            ("DELETE", String::new())
        } else {
            ("PUT", build_document(&rules)?)
        };
        let condition = [(IF_REVISION_HEADER, stored.revision.as_str())];
        let response = client.send_to_bucket_with_headers(method, id, QUERY, &body, &condition)?;
        if response.status == 412 {
            return Ok(None);
        }
        check_response(response)?;
        Ok(Some(rules))
    })
}

/// Fails if a node would refuse the rules.
pub fn build_document(rules: &[LifecycleRule]) -> Result<String, Failure> {
    if rules.len() > RULES_MAX {
        return Err(Failure::Failed(format!(
            "the bucket has too many lifecycle rules for another one: the maximum is {RULES_MAX}. \
             Remove one first, with --remove"
        )));
    }
    let document = format_rules(rules).map_err(Failure::failed)?;
    parse_document(&document).map_err(|error| {
        Failure::Failed(format!("the bucket cannot have these rules: {}", error.message))
    })?;
    Ok(String::from_utf8_lossy(&document).into_owned())
}
