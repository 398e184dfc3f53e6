//! The *attributes* of a version: its tags, its object lock and its ACL.
//!
//! Clients can change them without a new ETag or `Last-Modified`. A listing of S3 does not show
//! such a change, so an import must ask for the attributes of each version, except from MinIO.

use std::collections::BTreeMap;

use mews_base::{date, time::Timestamp};
use mews_s3::request::acl::canned_name;
use mews_store::table::public::Acl;

use super::xml::Element;
use crate::client::uri_encode;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    pub tags: BTreeMap<String, String>,
    /// `None` if the version has no retention, or if the retention has ended.
    pub retention: Option<Retention>,
    pub has_legal_hold: bool,
    /// A canned ACL such as `public-read`. `None` stands for `private`.
    pub acl: Option<Acl>,
}

/// An object lock that protects a version until a certain time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Whether the mode is `COMPLIANCE`, which nobody can lift. The other mode is `GOVERNANCE`.
    pub is_compliance: bool,
    pub until: Timestamp,
}

impl Retention {
    /// Parses the mode and the date of a retention. Returns `None` if it has ended by `now`.
    pub fn parse(mode: &str, until: &str, now: Timestamp) -> Result<Option<Self>, String> {
        let until = date::parse_iso8601(until.as_bytes()).ok_or("its date is invalid")?;
        let is_compliance = !mode.eq_ignore_ascii_case("GOVERNANCE");
        Ok(if until > now { Some(Self { is_compliance, until }) } else { None })
    }

    pub fn mode(self) -> &'static str {
        if self.is_compliance { "COMPLIANCE" } else { "GOVERNANCE" }
    }

    /// Whether this retention is at least as strict and as long as `other`. Times are compared in
    /// seconds, because some stores drop the milliseconds.
    pub fn is_at_least(self, other: Self) -> bool {
        self.is_compliance >= other.is_compliance && self.until.0 / 1000 >= other.until.0 / 1000
    }
}

impl Attributes {
    /// The header fields that give these attributes to a new object.
    pub fn to_headers(&self) -> Vec<(String, String)> {
        let Self { tags, retention, has_legal_hold, acl } = self;
        let mut headers = Vec::new();
        let mut add = |name: &str, value: &str| headers.push((name.to_owned(), value.to_owned()));
        if !tags.is_empty() {
            let encode_tag = |(key, value): (&String, &String)| {
                format!("{}={}", uri_encode(key, false), uri_encode(value, false))
            };
            add("x-amz-tagging", &tags.iter().map(encode_tag).collect::<Vec<_>>().join("&"));
        }
        if let Some(retention) = retention {
            add("x-amz-object-lock-mode", retention.mode());
            add("x-amz-object-lock-retain-until-date", &date::to_iso8601(retention.until));
        }
        if *has_legal_hold {
            add("x-amz-object-lock-legal-hold", "ON");
        }
        if let Some(acl) = *acl {
            add("x-amz-acl", canned_name(acl));
        }
        headers
    }
}

/// Parses the answer to `GetObjectTagging`.
pub fn parse_tags(document: &str) -> Result<BTreeMap<String, String>, String> {
    let root = Element::parse(document, "Tagging")?;
    let tags = root.find_all("TagSet").flat_map(|set| set.find_all("Tag"));
    let read = |tag: &Element, name| tag.find_text(name).unwrap_or_default().to_owned();
    Ok(tags.map(|tag| (read(tag, "Key"), read(tag, "Value"))).collect())
}

/// Converts the grants of an ACL document into a canned ACL, the only kind that Mews has. Returns
/// the widest canned ACL that allows no more than the document, and whether it allows exactly the
/// same.
pub fn parse_acl(document: &str) -> Result<(Option<Acl>, bool), String> {
    let root = Element::parse(document, "AccessControlPolicy")?;
    let owner = root.find("Owner").and_then(|owner| owner.find_text("ID"));
    let mut all_may_read = false;
    let mut all_may_write = false;
    let mut all_keys_may_read = false;
    let mut is_exact = true;
    for grant in root.find_all("AccessControlList").flat_map(|list| list.find_all("Grant")) {
        let grantee = |name| grant.find("Grantee").and_then(|it| it.find_text(name));
        let permission = grant.find_text("Permission").unwrap_or_default();
        match grantee("URI") {
            // A grant to a single account is harmless if that is the owner. A document without an
            // owner comes from a store without ACLs, which invents a grant for the caller.
            None => is_exact &= owner.is_none() || grantee("ID") == owner,
            Some(uri) if uri.ends_with("/AllUsers") => {
                all_may_read |= matches!(permission, "READ" | "FULL_CONTROL");
                all_may_write |= matches!(permission, "WRITE" | "FULL_CONTROL");
                is_exact &= matches!(permission, "READ" | "WRITE");
            }
            Some(uri) if uri.ends_with("/AuthenticatedUsers") && permission == "READ" => {
                all_keys_may_read = true;
            }
            Some(_) => is_exact = false,
        }
    }
    let canned = match (all_may_read, all_may_write) {
        (true, true) => Some(Acl::PublicReadWrite),
        (true, false) => Some(Acl::PublicRead),
        (false, _) if all_keys_may_read => Some(Acl::AuthenticatedRead),
        (false, _) => None,
    };
    // No canned ACL lets everybody write without letting everybody read.
    Ok((canned, is_exact && (all_may_read || !all_may_write)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_become_a_canned_acl_that_allows_no_more() {
        let parse_grants = |grants: &[(&str, &str)]| {
            let format = |(grantee, permission): &(&str, &str)| {
                format!(
                    "<Grant><Grantee>{grantee}</Grantee><Permission>{permission}</Permission></\
                     Grant>"
                )
            };
            let list: String = grants.iter().map(format).collect();
            let content =
                format!("<Owner><ID>me</ID></Owner><AccessControlList>{list}</AccessControlList>");
            parse_acl(&format!("<AccessControlPolicy>{content}</AccessControlPolicy>")).unwrap()
        };
        let own = ("<ID>me</ID>", "FULL_CONTROL");
        let all = "<URI>http://x/global/AllUsers</URI>";
        assert_eq!(parse_grants(&[own]), (None, true));
        assert_eq!(parse_grants(&[own, (all, "READ")]), (Some(Acl::PublicRead), true));
        assert_eq!(parse_grants(&[own, (all, "WRITE")]), (None, false));
        assert_eq!(parse_grants(&[own, ("<ID>you</ID>", "READ")]), (None, false));
    }
}
