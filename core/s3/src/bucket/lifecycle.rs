//! GetBucketLifecycleConfiguration, PutBucketLifecycleConfiguration, DeleteBucketLifecycle.
//!
//! Beyond the documents of AWS, this accepts those that MinIO and Garage accept or return, where
//! their meaning is clear.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketLifecycleConfiguration.html>

use std::collections::BTreeSet;

use bytes::Bytes;
use mews_base::date;
use mews_domain::lifecycle::DAY_MILLIS;
use mews_store::table::{
    access::{BucketRow, Lww},
    lifecycle::{Expiration, LifecycleRule, Noncurrent, RuleFilter},
};
use serde::{Deserialize, Serialize, de::IgnoredAny};

use super::setting::{Setting, rule_id};
use crate::{
    error::{Code, S3Error},
    xml,
};

const ROOT: &str = "LifecycleConfiguration";

pub const RULES_MAX: usize = 1000;

/// The elements of one filter. An object has at most ten tags, so a filter with more matches
/// nothing.
const FILTER_MAX: usize = 16;

/// The elements of all filters. Each upload evaluates them.
const ALL_FILTERS_MAX: usize = 5 * RULES_MAX;

/// In characters.
const ID_MAX: usize = 255;

/// The maximum size of all texts of a bucket's rules: every request for the bucket reads its row.
const TEXT_MAX: usize = 128 << 10;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct LifecycleXml {
    #[serde(default)]
    rule: Vec<LifecycleRuleXml>,
    /// MinIO returns the time of the last change.
    #[serde(rename = "ExpiryUpdatedAt", default, skip_serializing)]
    _updated_at: Option<IgnoredAny>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct LifecycleRuleXml {
    #[serde(rename = "ID", skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    filter: Option<RuleFilterXml>,
    status: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration: Option<ExpirationXml>,
    #[serde(skip_serializing_if = "Option::is_none")]
    noncurrent_version_expiration: Option<NoncurrentXml>,
    #[serde(skip_serializing_if = "Option::is_none")]
    abort_incomplete_multipart_upload: Option<AbortXml>,
    #[serde(default, skip_serializing)]
    transition: Vec<IgnoredAny>,
    #[serde(default, skip_serializing)]
    noncurrent_version_transition: Vec<IgnoredAny>,
}

#[derive(Serialize, Deserialize)]
struct RuleFilterXml {
    #[serde(rename = "$value", default)]
    predicates: Vec<PredicateXml>,
}

#[derive(Serialize, Deserialize)]
enum PredicateXml {
    Prefix(String),
    Tag(TagXml),
    ObjectSizeGreaterThan(u64),
    ObjectSizeLessThan(u64),
    And(RuleFilterXml),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct TagXml {
    key: String,
    #[serde(default)]
    value: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct ExpirationXml {
    #[serde(skip_serializing_if = "Option::is_none")]
    days: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    date: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expired_object_delete_marker: Option<bool>,
    /// An extension of MinIO.
    #[serde(default, skip_serializing)]
    expired_object_all_versions: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct NoncurrentXml {
    #[serde(skip_serializing_if = "Option::is_none")]
    noncurrent_days: Option<i64>,
    #[serde(alias = "MaxNoncurrentVersions", skip_serializing_if = "Option::is_none")]
    newer_noncurrent_versions: Option<i64>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct AbortXml {
    days_after_initiation: i64,
}

/// The lifecycle rules of a bucket.
pub(crate) struct BucketLifecycle;

impl Setting for BucketLifecycle {
    type Value = Vec<LifecycleRule>;
    type Row = BucketRow;
    const RENEWS_DELETION: bool = true;
    const UNSET_ERROR: Option<(Code, &str)> =
        Some((Code::NoSuchLifecycleConfiguration, "The lifecycle configuration does not exist"));
    // Terraform waits until the configuration has this default. Without transitions, it has no
    // effect.
    const RESPONSE_HEADER: Option<(&str, &str)> =
        Some(("x-amz-transition-default-minimum-object-size", "all_storage_classes_128K"));

    fn field_mut(row: &mut BucketRow) -> &mut Lww<Vec<LifecycleRule>> {
        &mut row.lifecycle
    }

    fn parse(document: &[u8]) -> Result<Vec<LifecycleRule>, S3Error> {
        let LifecycleXml { rule, .. } = xml::parse_strict(document, ROOT)?;
        if rule.is_empty() || rule.len() > RULES_MAX {
            return Err(xml::malformed_error(&format!("it needs 1 to {RULES_MAX} rules")));
        }
        let mut rules: Vec<LifecycleRule> = Vec::with_capacity(rule.len());
        for (rule, number) in rule.into_iter().zip(0_u64..) {
            let id = rule_id(rule.id.as_deref(), document, number);
            if rules.iter().any(|before| before.id == id) {
                let message = "Rule ID must be unique. Found same ID for more than one rule";
                return Err(S3Error::invalid_argument("ID", id, message));
            }
            rules.push(rule.parse(id)?);
        }
        let mut counts = rules.iter().map(|rule| count_elements(&rule.filter));
        if counts.clone().sum::<usize>() > ALL_FILTERS_MAX || counts.any(|it| it > FILTER_MAX) {
            return Err(S3Error::invalid_request(format!(
                "A filter can have at most {FILTER_MAX} elements, and all filters together \
                 {ALL_FILTERS_MAX}."
            )));
        }
        let size: usize = rules.iter().flat_map(rule_texts).map(str::len).sum();
        if size > TEXT_MAX {
            return Err(S3Error::invalid_request(format!(
                "The rules have {size} bytes of text, but the maximum is {TEXT_MAX}."
            )));
        }
        if !rules.iter().flat_map(rule_texts).all(xml::is_xml_text) {
            return Err(xml::malformed_error("a text has a character that XML does not allow"));
        }
        Ok(rules)
    }

    fn to_xml(rules: &Vec<LifecycleRule>) -> Result<Bytes, S3Error> {
        format_rules(rules)
    }
}

/// Reads a document as a node does. `mews` edits the rules with this and [`format_rules`].
pub fn parse_document(document: &[u8]) -> Result<Vec<LifecycleRule>, S3Error> {
    BucketLifecycle::parse(document)
}

pub fn format_rules(rules: &[LifecycleRule]) -> Result<Bytes, S3Error> {
    let rule = rules.iter().map(LifecycleRuleXml::from).collect();
    xml::to_xml(ROOT, &LifecycleXml { rule, _updated_at: None })
}

fn count_elements(filter: &[RuleFilter]) -> usize {
    let nested = |it: &RuleFilter| if let RuleFilter::And(all) = it { all.len() } else { 0 };
    filter.len() + filter.iter().map(nested).sum::<usize>()
}

fn rule_texts(rule: &LifecycleRule) -> impl Iterator<Item = &str> {
    let of_filter = rule.predicates().flat_map(|predicate| match predicate {
        RuleFilter::Prefix(prefix) => [&prefix[..], ""],
        RuleFilter::Tag(key, value) => [&key[..], &value[..]],
        RuleFilter::Larger(_) | RuleFilter::Smaller(_) | RuleFilter::And(_) => ["", ""],
    });
    [&rule.id].into_iter().chain(&rule.prefix).map(String::as_str).chain(of_filter)
}

/// A positive number of days or versions.
fn parse_count(name: &str, value: i64) -> Result<u32, S3Error> {
    let count = i32::try_from(value).ok().filter(|count| *count > 0);
    count.map(i32::unsigned_abs).ok_or_else(|| {
        let message = format!("'{name}' must be a positive integer of at most {}", i32::MAX);
        S3Error::invalid_argument(name, value.to_string(), message)
    })
}

impl LifecycleRuleXml {
    fn parse(self, id: String) -> Result<LifecycleRule, S3Error> {
        if !self.transition.is_empty() {
            return Err(S3Error::not_implemented("Transition of a lifecycle rule"));
        }
        if !self.noncurrent_version_transition.is_empty() {
            let name = "NoncurrentVersionTransition of a lifecycle rule";
            return Err(S3Error::not_implemented(name));
        }
        if id.chars().count() > ID_MAX {
            let message = format!("ID length should not exceed allowed limit of {ID_MAX}");
            return Err(S3Error::invalid_argument("ID", id, message));
        }
        let enabled = match &self.status[..] {
            "Enabled" => true,
            "Disabled" => false,
            _ => return Err(xml::malformed_error("Status must be Enabled or Disabled")),
        };
        let has_filter = self.filter.is_some();
        let filter = self.filter.map(|filter| filter.parse(false)).transpose()?.unwrap_or_default();
        // Without both, the rule covers the whole bucket. Beside the other one, an empty one says
        // nothing.
        let prefix = self.prefix.filter(|prefix| !(has_filter && prefix.is_empty()));
        if prefix.is_some() && !filter.is_empty() {
            return Err(xml::malformed_error("a rule cannot have both Filter and Prefix"));
        }
        let expiration = self.expiration.map(ExpirationXml::parse).transpose()?;
        let noncurrent =
            self.noncurrent_version_expiration.map(NoncurrentXml::parse).transpose()?;
        let abort = self.abort_incomplete_multipart_upload;
        let abort_days = abort
            .map(|abort| parse_count("DaysAfterInitiation", abort.days_after_initiation))
            .transpose()?;
        let rule =
            LifecycleRule { id, enabled, prefix, filter, expiration, noncurrent, abort_days };
        validate_rule(rule)
    }
}

fn validate_rule(rule: LifecycleRule) -> Result<LifecycleRule, S3Error> {
    let LifecycleRule { expiration, noncurrent, abort_days, .. } = &rule;
    if expiration.is_none() && noncurrent.is_none() && abort_days.is_none() {
        return Err(S3Error::invalid_request(
            "At least one action needs to be specified in a rule.",
        ));
    }
    let is_size = |one: &RuleFilter| matches!(one, RuleFilter::Larger(_) | RuleFilter::Smaller(_));
    if abort_days.is_some() && rule.predicates().any(is_size) {
        let message = "AbortIncompleteMultipartUpload cannot be specified with an object size.";
        return Err(S3Error::invalid_request(message));
    }
    let mut tags = BTreeSet::new();
    for predicate in rule.predicates() {
        if let RuleFilter::Tag(key, _) = predicate
            && !tags.insert(key)
        {
            return Err(S3Error::invalid_request("Duplicate Tag Keys are not allowed."));
        }
    }
    if rule.predicates().any(|predicate| matches!(predicate, RuleFilter::Tag(..))) {
        if abort_days.is_some() {
            return Err(S3Error::invalid_request(
                "AbortIncompleteMultipartUpload cannot be specified with Tags.",
            ));
        }
        if matches!(expiration, Some(Expiration::Marker(_))) {
            return Err(S3Error::invalid_request(
                "ExpiredObjectDeleteMarker cannot be specified with Tags.",
            ));
        }
    }
    Ok(rule)
}

impl From<&LifecycleRule> for LifecycleRuleXml {
    fn from(rule: &LifecycleRule) -> Self {
        let LifecycleRule { id, enabled, prefix, filter, expiration, noncurrent, abort_days } =
            rule;
        Self {
            id: Some(id.clone()),
            prefix: prefix.clone(),
            filter: prefix.is_none().then(|| RuleFilterXml::from(&filter[..])),
            status: if *enabled { "Enabled" } else { "Disabled" }.to_owned(),
            expiration: expiration.map(ExpirationXml::from),
            noncurrent_version_expiration: noncurrent.map(|noncurrent| NoncurrentXml {
                noncurrent_days: (noncurrent.days > 0).then_some(noncurrent.days.into()),
                newer_noncurrent_versions: noncurrent.versions_kept.map(Into::into),
            }),
            abort_incomplete_multipart_upload: abort_days
                .map(|days| AbortXml { days_after_initiation: days.into() }),
            transition: Vec::new(),
            noncurrent_version_transition: Vec::new(),
        }
    }
}

impl RuleFilterXml {
    fn parse(self, is_nested: bool) -> Result<Vec<RuleFilter>, S3Error> {
        let parse = |predicate| {
            Ok(match predicate {
                PredicateXml::Prefix(prefix) => RuleFilter::Prefix(prefix),
                PredicateXml::Tag(TagXml { key, value }) => RuleFilter::Tag(key, value),
                PredicateXml::ObjectSizeGreaterThan(size) => RuleFilter::Larger(size),
                PredicateXml::ObjectSizeLessThan(size) => RuleFilter::Smaller(size),
                PredicateXml::And(_) if is_nested => {
                    return Err(xml::malformed_error("And must not contain another And"));
                }
                PredicateXml::And(all) => RuleFilter::And(all.parse(true)?),
            })
        };
        self.predicates.into_iter().map(parse).collect()
    }
}

impl From<&[RuleFilter]> for RuleFilterXml {
    fn from(predicates: &[RuleFilter]) -> Self {
        let predicates = predicates.iter().map(|predicate| match predicate {
            RuleFilter::Prefix(prefix) => PredicateXml::Prefix(prefix.clone()),
            RuleFilter::Tag(key, value) => {
                PredicateXml::Tag(TagXml { key: key.clone(), value: value.clone() })
            }
            RuleFilter::Larger(size) => PredicateXml::ObjectSizeGreaterThan(*size),
            RuleFilter::Smaller(size) => PredicateXml::ObjectSizeLessThan(*size),
            RuleFilter::And(all) => PredicateXml::And(Self::from(&all[..])),
        });
        Self { predicates: predicates.collect() }
    }
}

impl ExpirationXml {
    fn parse(self) -> Result<Expiration, S3Error> {
        if self.expired_object_all_versions {
            return Err(S3Error::not_implemented("ExpiredObjectAllVersions of a lifecycle rule"));
        }
        match (self.days, self.date, self.expired_object_delete_marker) {
            (Some(value), None, None | Some(false)) => {
                parse_count("Days", value).map(Expiration::Days)
            }
            (None, Some(text), None | Some(false)) => {
                let date = date::parse_iso8601(text.as_bytes())
                    .or_else(|| date::parse_iso8601(format!("{text}T00:00:00Z").as_bytes()));
                let date =
                    date.ok_or_else(|| xml::malformed_error("Date is not an ISO 8601 date"))?;
                if date.0 % DAY_MILLIS != 0 {
                    let message = "'Date' must be at midnight GMT";
                    return Err(S3Error::invalid_argument("Date", text, message));
                }
                Ok(Expiration::Date(date))
            }
            (None, None, Some(marker)) => Ok(Expiration::Marker(marker)),
            _ => Err(xml::malformed_error(
                "Expiration needs one of Days, Date and ExpiredObjectDeleteMarker",
            )),
        }
    }
}

impl From<Expiration> for ExpirationXml {
    fn from(expiration: Expiration) -> Self {
        let none = Self::default();
        match expiration {
            Expiration::Days(days) => Self { days: Some(days.into()), ..none },
            Expiration::Date(at) => Self { date: Some(date::to_iso8601(at)), ..none },
            Expiration::Marker(marker) => {
                Self { expired_object_delete_marker: Some(marker), ..none }
            }
        }
    }
}

impl NoncurrentXml {
    fn parse(self) -> Result<Noncurrent, S3Error> {
        let days = self.noncurrent_days.map(|days| parse_count("NoncurrentDays", days));
        let kept = self.newer_noncurrent_versions;
        let kept = kept.map(|kept| parse_count("NewerNoncurrentVersions", kept));
        match (days.transpose()?, kept.transpose()?) {
            (None, None) => Err(xml::malformed_error(
                "NoncurrentVersionExpiration needs NoncurrentDays or NewerNoncurrentVersions",
            )),
            (days, versions_kept) => Ok(Noncurrent { days: days.unwrap_or(0), versions_kept }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lifecycle_xml(rules: &str) -> String {
        format!("<{ROOT} xmlns=\"{}\">{rules}</{ROOT}>", xml::NAMESPACE)
    }

    /// A rule that is valid with an action.
    fn rule_xml(inside: &str) -> String {
        format!("<Rule><ID>a</ID><Filter/><Status>Enabled</Status>{inside}</Rule>")
    }

    const EXPIRATION_XML: &str = "<Expiration><Days>1</Days></Expiration>";

    fn parse_rules(rules: &str) -> Result<Vec<LifecycleRule>, Code> {
        BucketLifecycle::parse(lifecycle_xml(rules).as_bytes()).map_err(|error| error.code)
    }

    /// Terraform compares the rules with those that it has sent.
    #[test]
    fn lifecycle_xml_round_trips() {
        for rules in [
            "<Rule><ID>a</ID><Prefix>a</Prefix><Status>Enabled</Status>\
             <NoncurrentVersionExpiration><NewerNoncurrentVersions>500</NewerNoncurrentVersions></\
             NoncurrentVersionExpiration></Rule>",
            "<Rule><ID>old</ID><Prefix>logs/</Prefix><Status>Enabled</Status><Expiration>\
             <Date>2030-01-01T00:00:00.000Z</Date></Expiration></Rule>",
            "<Rule><ID>a</ID><Prefix/><Status>Disabled</Status><Expiration>\
             <ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration></Rule><Rule>\
             <ID>b</ID><Filter><Prefix/></Filter><Status>Enabled</Status>\
             <AbortIncompleteMultipartUpload><DaysAfterInitiation>7</DaysAfterInitiation></\
             AbortIncompleteMultipartUpload></Rule>",
            "<Rule><ID>a</ID><Filter><And><Prefix>a &amp; b</Prefix><Tag><Key>k</Key><Value/></Tag>\
             <Tag><Key>l</Key><Value>v</Value></Tag><ObjectSizeGreaterThan>0</\
             ObjectSizeGreaterThan></And></Filter><Status>Enabled</Status><Expiration><Days>365</\
             Days></Expiration><NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays>\
             <NewerNoncurrentVersions>5</NewerNoncurrentVersions></NoncurrentVersionExpiration></\
             Rule>",
            "<Rule><ID>a</ID><Filter><ObjectSizeLessThan>500</ObjectSizeLessThan><Prefix>x</Prefix>\
             </Filter><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>",
        ] {
            let sent = lifecycle_xml(rules);
            let parsed = BucketLifecycle::parse(sent.as_bytes()).expect("a valid document");
            let printed = BucketLifecycle::to_xml(&parsed).expect("plain text");
            assert_eq!(String::from_utf8_lossy(&printed), format!("{}{sent}", xml::DECLARATION));
            let spaced = sent.replace("><", ">\n  <").replace(">\n  </Prefix>", "></Prefix>");
            assert_eq!(BucketLifecycle::parse(spaced.as_bytes()), Ok(parsed), "{spaced}");
        }
    }

    #[test]
    fn rules_of_minio_and_garage_mean_the_same_as_those_of_aws() {
        let filtered = |filter: &str| rule_xml(EXPIRATION_XML).replace("<Filter/>", filter);
        let expires = |inside: &str| rule_xml(&format!("<Expiration>{inside}</Expiration>"));
        let keeps = |name: &str| {
            rule_xml(&format!(
                "<NoncurrentVersionExpiration><{name}>3</{name}></NoncurrentVersionExpiration>"
            ))
        };
        let all = filtered("<Filter/>");
        let prefix = "<Filter><Prefix>a</Prefix></Filter>";
        for (theirs, of_aws) in [
            (filtered(""), all.clone()),
            (format!("{all}<ExpiryUpdatedAt>2025-01-01T10:00:00Z</ExpiryUpdatedAt>"), all.clone()),
            (filtered(&format!("<Prefix/>{prefix}")), filtered(prefix)),
            (filtered("<Prefix>a</Prefix><Filter/>"), filtered("<Prefix>a</Prefix>")),
            (
                filtered("<Filter><Tag><Key>k</Key></Tag></Filter>"),
                filtered("<Filter><Tag><Key>k</Key><Value/></Tag></Filter>"),
            ),
            (expires("<Date>2030-01-01</Date>"), expires("<Date>2030-01-01T00:00:00Z</Date>")),
            (
                expires(
                    "<Days>1</Days><ExpiredObjectDeleteMarker>false</ExpiredObjectDeleteMarker>",
                ),
                all.clone(),
            ),
            (
                expires("<Days>1</Days><ExpiredObjectAllVersions>false</ExpiredObjectAllVersions>"),
                all.clone(),
            ),
            (keeps("MaxNoncurrentVersions"), keeps("NewerNoncurrentVersions")),
        ] {
            assert_eq!(parse_rules(&theirs), Ok(parse_rules(&of_aws).expect("valid")), "{theirs}");
        }
        let rules = parse_rules(&keeps("NewerNoncurrentVersions")).expect("valid");
        assert_eq!(rules[0].noncurrent, Some(Noncurrent { days: 0, versions_kept: Some(3) }));
    }

    #[test]
    fn rules_without_an_id_get_one() {
        let bare = rule_xml(EXPIRATION_XML).replace("<ID>a</ID>", "");
        let rules = parse_rules(&format!("{bare}{bare}")).expect("valid");
        assert!(!rules[0].id.is_empty() && rules[0].id != rules[1].id);
    }

    #[test]
    fn invalid_rules_have_the_errors_of_aws() {
        let expires = |inside: &str| rule_xml(&format!("<Expiration>{inside}</Expiration>"));
        let valid = rule_xml(EXPIRATION_XML);
        assert!(parse_rules(&valid).is_ok());
        let tag = "<Filter><Tag><Key>k</Key><Value>v</Value></Tag></Filter>";
        let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></\
                     AbortIncompleteMultipartUpload>";
        let marker = "<ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>";
        let newest = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>\
             <NewerNoncurrentVersions>1</NewerNoncurrentVersions></NoncurrentVersionExpiration>";
        for (rules, code) in [
            (String::new(), Code::MalformedXML),
            (valid.replace("Enabled", "enabled"), Code::MalformedXML),
            (valid.replace("<Filter/>", &format!("{tag}<Prefix>a</Prefix>")), Code::MalformedXML),
            (valid.replace("<Filter/>", "<Filter>a</Filter>"), Code::MalformedXML),
            (valid.replace("<Filter/>", "<Filter><Size>1</Size></Filter>"), Code::NotImplemented),
            (
                rule_xml("<DelMarkerExpiration><Days>1</Days></DelMarkerExpiration>"),
                Code::NotImplemented,
            ),
            (
                expires("<Days>1</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions>"),
                Code::NotImplemented,
            ),
            (rule_xml("<NoncurrentVersionExpiration/>"), Code::MalformedXML),
            (format!("{valid}{valid}"), Code::InvalidArgument),
            (valid.replace("<ID>a", &format!("<ID>{}", "a".repeat(256))), Code::InvalidArgument),
            (rule_xml(""), Code::InvalidRequest),
            (expires("<Days>0</Days>"), Code::InvalidArgument),
            (expires("<Days>-1</Days>"), Code::InvalidArgument),
            (expires("<Date>2030-01-01T10:00:00Z</Date>"), Code::InvalidArgument),
            (expires("<Date>soon</Date>"), Code::MalformedXML),
            (expires(&format!("<Days>1</Days>{marker}")), Code::MalformedXML),
            (expires("<Days>1</Days><Date>2030-01-01T00:00:00Z</Date>"), Code::MalformedXML),
            (expires(""), Code::MalformedXML),
            (rule_xml(abort).replace("<Filter/>", tag), Code::InvalidRequest),
            (expires(marker).replace("<Filter/>", tag), Code::InvalidRequest),
            (rule_xml(&newest.replace("Days>1", "Days>0")), Code::InvalidArgument),
            (rule_xml(&newest.replace("Versions>1", "Versions>0")), Code::InvalidArgument),
            (
                rule_xml(
                    "<Transition><Days>1</Days><StorageClass>GLACIER</StorageClass></Transition>",
                ),
                Code::NotImplemented,
            ),
        ] {
            assert_eq!(parse_rules(&rules), Err(code), "{rules}");
        }
    }
}
