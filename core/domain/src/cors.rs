//! Parses and validates CORS rules for the S3 API and the Admin API.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CORSRule.html>

use std::fmt;

use mews_http::is_token_byte;
use mews_store::table::access::{CorsMethod, CorsRule};
use serde::{Deserialize, Serialize};

use crate::limits::is_xml_text;

pub const RULES_MAX: usize = 100;

/// The response headers that libraries in browsers read. `mews`, its import and the console expose
/// them in their rules.
pub const EXPOSED_HEADERS: &str = "ETag,Date,Accept-Ranges,Content-Range,Content-Encoding,\
     Content-Disposition,Location,Retry-After,x-amz-retry-after,x-amz-request-id,\
     x-amz-version-id,x-amz-delete-marker,x-amz-server-side-encryption,x-amz-checksum-crc32";

/// The maximum size of all texts of a bucket's rules, each with `TEXT_OVERHEAD` extra bytes. Every
/// request for the bucket reads its row. An S3 document may have as many bytes, so it always stays
/// below this limit.
pub const TEXT_MAX: usize = 64 << 10;

/// The size that each text counts in addition to its bytes. In an XML document, the tags around it
/// are longer.
const TEXT_OVERHEAD: usize = 8;

/// In characters.
const ID_MAX: usize = 255;

/// A rule in JSON and XML.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schemas", schemars(rename = "cors.Rule", extend("required" = ["AllowedOrigin", "AllowedMethod"])))]
pub struct CorsRuleSpec {
    /// By default, the rule has no ID.
    #[serde(rename = "ID", default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schemars(length(max = ID_MAX), pattern("^[ -~]*$")))]
    pub id: Option<String>,
    #[serde(rename = "AllowedOrigin", default)]
    #[cfg_attr(feature = "schemas", schemars(length(min = 1, max = 100)))]
    #[cfg_attr(
        feature = "schemas",
        schemars(inner(length(max = 256), pattern("^[!-)+-~]*[!-~][!-)+-~]*$")))
    )]
    pub origins: Vec<String>,
    #[serde(rename = "AllowedMethod", default)]
    #[cfg_attr(feature = "schemas", schemars(length(min = 1, max = 100)))]
    #[cfg_attr(feature = "schemas", schemars(extend("items" = { "type": "string", "enum": ["GET", "PUT", "POST", "DELETE", "HEAD"] })))]
    pub methods: Vec<String>,
    /// By default, no request header is allowed.
    #[serde(rename = "AllowedHeader", default)]
    #[cfg_attr(feature = "schemas", schemars(length(max = 100)))]
    #[cfg_attr(
        feature = "schemas",
        schemars(inner(length(max = 128), pattern("^[a-zA-Z0-9-]*[a-zA-Z0-9*-][a-zA-Z0-9-]*$")))
    )]
    pub headers: Vec<String>,
    /// By default, no response header is exposed.
    #[serde(rename = "ExposeHeader", default)]
    #[cfg_attr(
        feature = "schemas",
        schemars(length(max = 100), inner(length(max = 128), pattern("^[a-zA-Z0-9-]+$")))
    )]
    pub expose: Vec<String>,
    /// By default, the browser decides how long it caches a preflight response.
    #[serde(rename = "MaxAgeSeconds", default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schemars(range(min = 0, max = i32::MAX)))]
    pub max_age: Option<i64>,
}

impl From<&CorsRule> for CorsRuleSpec {
    fn from(rule: &CorsRule) -> Self {
        let methods = rule.methods.iter().map(|method| method_name(*method).to_owned());
        Self {
            id: rule.id.clone(),
            origins: rule.origins.clone(),
            methods: methods.collect(),
            headers: rule.headers.clone(),
            expose: rule.expose_headers.clone(),
            max_age: rule.max_age.map(Into::into),
        }
    }
}

/// Validates the rules. An empty list removes them.
pub fn parse_rules(rules: Vec<CorsRuleSpec>) -> Result<Vec<CorsRule>, CorsRuleError> {
    if rules.len() > RULES_MAX {
        return Err(CorsRuleError::TooManyRules(rules.len()));
    }
    let rules = rules.into_iter().map(CorsRuleSpec::parse).collect::<Result<Vec<_>, _>>()?;
    let texts = rules.iter().flat_map(rule_texts);
    let size = texts.map(|text| text.len() + TEXT_OVERHEAD).sum();
    if size > TEXT_MAX { Err(CorsRuleError::TooMuchText(size)) } else { Ok(rules) }
}

fn rule_texts(rule: &CorsRule) -> impl Iterator<Item = &String> {
    let CorsRule { id, origins, headers, expose_headers, .. } = rule;
    id.iter().chain(origins).chain(headers).chain(expose_headers)
}

impl CorsRuleSpec {
    fn parse(self) -> Result<CorsRule, CorsRuleError> {
        let Self { id, origins, methods, headers, expose: expose_headers, max_age } = self;
        if let Some(id) = &id {
            check_id(id)?;
        }
        if origins.is_empty() {
            return Err(CorsRuleError::NoOrigin);
        }
        if methods.is_empty() {
            return Err(CorsRuleError::NoMethod);
        }
        origins.iter().try_for_each(|origin| check_origin(origin))?;
        headers.iter().try_for_each(|name| check_header(name))?;
        expose_headers.iter().try_for_each(|name| check_exposed(name))?;
        let method = |name: String| parse_method(&name).ok_or(CorsRuleError::Method(name));
        let mut methods = methods.into_iter().map(method).collect::<Result<Vec<_>, _>>()?;
        let mut seen = Vec::new();
        methods.retain(|method| {
            let is_new = !seen.contains(method);
            seen.push(*method);
            is_new
        });
        let seconds = |age: i64| i32::try_from(age).ok().and_then(|age| u32::try_from(age).ok());
        let max_age =
            max_age.map(|age| seconds(age).ok_or(CorsRuleError::MaxAge(age))).transpose()?;
        Ok(CorsRule { id, origins, methods, headers, expose_headers, max_age })
    }
}

fn check_id(id: &str) -> Result<(), CorsRuleError> {
    let len = id.chars().count();
    if len > ID_MAX {
        return Err(CorsRuleError::IdTooLong(len));
    }
    if is_xml_text(id) { Ok(()) } else { Err(CorsRuleError::NotXmlText(id.to_owned())) }
}

/// As on AWS, an origin may be empty. It matches no request.
fn check_origin(origin: &str) -> Result<(), CorsRuleError> {
    if !origin.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(CorsRuleError::Origin(origin.to_owned()));
    }
    check_wildcards("AllowedOrigin", origin)
}

fn check_header(name: &str) -> Result<(), CorsRuleError> {
    if !is_token(name) {
        return Err(CorsRuleError::Header("AllowedHeader", name.to_owned()));
    }
    check_wildcards("AllowedHeader", name)
}

/// AWS refuses a wildcard too. Browsers honour `*` only for requests without credentials.
fn check_exposed(name: &str) -> Result<(), CorsRuleError> {
    if name.contains('*') {
        return Err(CorsRuleError::ExposedWildcard(name.to_owned()));
    }
    if is_token(name) {
        Ok(())
    } else {
        Err(CorsRuleError::Header("ExposeHeader", name.to_owned()))
    }
}

fn check_wildcards(element: &'static str, text: &str) -> Result<(), CorsRuleError> {
    if text.matches('*').count() > 1 {
        return Err(CorsRuleError::TooManyWildcards(element, text.to_owned()));
    }
    Ok(())
}

/// Whether a text is a valid header field name (RFC 9110, section 5.6.2).
fn is_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(is_token_byte)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CorsRuleError {
    /// An exposed header field whose name contains a wildcard.
    ExposedWildcard(String),
    /// An invalid header field name in this element.
    Header(&'static str, String),
    /// An ID with this many characters.
    IdTooLong(usize),
    MaxAge(i64),
    Method(String),
    /// Texts with this total size.
    TooMuchText(usize),
    NoMethod,
    NoOrigin,
    Origin(String),
    /// This many rules.
    TooManyRules(usize),
    /// A text with a character that XML cannot represent.
    NotXmlText(String),
    /// More than one wildcard in this element.
    TooManyWildcards(&'static str, String),
}

impl std::error::Error for CorsRuleError {}

impl fmt::Display for CorsRuleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ExposedWildcard(name) => write!(
                f,
                "ExposeHeader {name:?} has a wildcard, which S3 does not allow; list each \
                 header field"
            ),
            Self::Header(element, name) => {
                write!(f, "{element} {name:?} is not a valid header name")
            }
            Self::IdTooLong(len) => {
                write!(f, "the ID of a rule has {len} characters; at most {ID_MAX}")
            }
            Self::MaxAge(age) => write!(f, "MaxAgeSeconds {age} is not 0 to {}", i32::MAX),
            Self::Method(name) => write!(
                f,
                "AllowedMethod {name:?} is not supported; use GET, PUT, POST, DELETE or HEAD"
            ),
            Self::TooMuchText(size) => write!(
                f,
                "the rules have {size} bytes of text, but the maximum is {TEXT_MAX}; use wildcards \
                 instead of long lists"
            ),
            Self::NoMethod => f.write_str("a rule needs at least one AllowedMethod"),
            Self::NoOrigin => f.write_str("a rule needs at least one AllowedOrigin"),
            Self::Origin(origin) => write!(
                f,
                "AllowedOrigin {origin:?} is not a valid origin; use an origin such as \
                 https://www.example.org, or *"
            ),
            Self::TooManyRules(count) => {
                write!(f, "{count} rules exceed the maximum of {RULES_MAX}")
            }
            Self::NotXmlText(text) => {
                write!(f, "{text:?} has a character that XML does not allow")
            }
            Self::TooManyWildcards(element, text) => {
                write!(
                    f,
                    "{element} {text:?} has more than one *; use one rule, or entry, for each"
                )
            }
        }
    }
}

pub fn method_name(method: CorsMethod) -> &'static str {
    match method {
        CorsMethod::Get => "GET",
        CorsMethod::Put => "PUT",
        CorsMethod::Post => "POST",
        CorsMethod::Delete => "DELETE",
        CorsMethod::Head => "HEAD",
    }
}

/// `None` if rules cannot allow this method.
pub fn parse_method(name: &str) -> Option<CorsMethod> {
    use CorsMethod::{Delete, Get, Head, Post, Put};
    [Get, Put, Post, Delete, Head].into_iter().find(|method| method_name(*method) == name)
}
