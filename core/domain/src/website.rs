//! Website configurations: the routing rule format and the limits that the S3 API and the Admin API
//! share.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketWebsite.html>
//!
//! Impossible settings are refused when they are set, not ignored at each visit. A rule for a
//! status that never occurs here, such as AWS's 403 for missing objects, is accepted and has no
//! effect. So configurations from AWS carry over.

use mews_store::table::access::{KeyRewrite, Protocol, RedirectAll, RoutingRule, Website};
use serde::{Deserialize, Serialize};

use crate::limits::{KEY_MAX, is_xml_text};

/// The maximum number of routing rules. Every website request scans them.
pub const RULES_MAX: usize = 1000;

/// The most bytes of all the texts of a website: every request for the bucket, also over S3, reads
/// its row.
pub const TOTAL_TEXT_MAX: usize = 64 << 10;

/// The most bytes of a host: a name of 253, and a port.
const HOST_MAX: usize = 253 + ":65535".len();

/// The characters of a host, for the OpenAPI document.
#[cfg(feature = "schemas")]
const HOST_PATTERN: &str = r"^[A-Za-z0-9._:\[\]-]+$";

/// AWS also accepts 304 and 305, which do not redirect.
const REDIRECT_CODES: &[u16] = &[301, 302, 303, 307, 308];

/// The codes that show another object instead. AWS has none of these.
const REWRITE_CODES: &[u16] = &[200, 404];

/// Whether a response with this status serves an object instead of redirecting.
pub fn is_rewrite(status: u16) -> bool {
    !(300..400).contains(&status)
}

/// The index document is appended to a folder's key, so it has no slash.
pub fn is_valid_index(text: &str) -> bool {
    !text.is_empty() && !text.contains('/')
}

/// A routing rule in its JSON and XML format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
#[cfg_attr(feature = "schemas", schemars(rename = "website.RoutingRule"))]
pub struct WebsiteRule {
    /// By default, the rule applies to all requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<Condition>,
    pub redirect: Redirect,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
#[cfg_attr(feature = "schemas", schemars(rename = "website.Condition"))]
pub struct Condition {
    /// By default, the rule applies whether or not the object exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schemars(range(min = 400, max = 499)))]
    pub http_error_code_returned_equals: Option<i64>,
    /// By default, the rule applies to all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schemars(length(max = KEY_MAX)))]
    pub key_prefix_equals: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
#[cfg_attr(feature = "schemas", schemars(rename = "website.Redirect"))]
pub struct Redirect {
    /// By default, the host of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schemars(length(min = 1, max = HOST_MAX), pattern(HOST_PATTERN)))]
    pub host_name: Option<String>,
    /// 302 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schemars(with = "Option<i32>", extend("enum" = [200, 301, 302, 303, 307, 308, 404, null])))]
    pub http_redirect_code: Option<i64>,
    /// By default, the protocol of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schemars(extend("enum" = ["http", "https", null])))]
    pub protocol: Option<String>,
    /// By default, the prefix stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schemars(length(max = KEY_MAX)))]
    pub replace_key_prefix_with: Option<String>,
    /// By default, the key stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schemars(length(max = KEY_MAX)))]
    pub replace_key_with: Option<String>,
}

/// `RedirectAllRequestsTo` in its JSON and XML format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
#[cfg_attr(feature = "schemas", schemars(rename = "website.Target"))]
pub struct RedirectTarget {
    #[cfg_attr(feature = "schemas", schemars(length(min = 1, max = HOST_MAX), pattern(HOST_PATTERN)))]
    pub host_name: String,
    /// By default, the protocol of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schemars(extend("enum" = ["http", "https", null])))]
    pub protocol: Option<String>,
}

impl WebsiteRule {
    /// Sets the redirect code if the rule has none.
    #[must_use]
    pub fn with_default_code(mut self, code: u16) -> Self {
        self.redirect.http_redirect_code.get_or_insert(code.into());
        self
    }

    /// Validates the rule, and converts it to its stored form.
    pub fn parse(self) -> Result<RoutingRule, WebsiteError> {
        let Self { condition, redirect } = self;
        let (prefix, error) = match condition {
            None => (None, None),
            Some(Condition { key_prefix_equals: None, http_error_code_returned_equals: None }) => {
                return Err(WebsiteError::EmptyCondition);
            }
            Some(condition) => {
                let error = condition.http_error_code_returned_equals.map(parse_error_code);
                (condition.key_prefix_equals, error.transpose()?)
            }
        };
        let replace = match (redirect.replace_key_prefix_with, redirect.replace_key_with) {
            (None, None) => None,
            (Some(text), None) => Some(KeyRewrite::Prefix(text)),
            (None, Some(text)) => Some(KeyRewrite::Key(text)),
            (Some(_), Some(_)) => return Err(WebsiteError::TwoReplacements),
        };
        let status = redirect.http_redirect_code.map(parse_redirect_code).transpose()?;
        let host = redirect.host_name;
        let protocol = redirect.protocol;
        host.as_deref().map_or(Ok(()), check_host)?;
        let protocol = protocol.as_deref().map(parse_protocol).transpose()?;
        let is_same_origin = host.is_none() && protocol.is_none();
        match status.filter(|status| is_rewrite(*status)) {
            Some(status) if !is_same_origin => {
                return Err(WebsiteError::RewriteToOtherHost(status));
            }
            None if is_same_origin && replace.is_none() && status.is_none() => {
                return Err(WebsiteError::EmptyRedirect);
            }
            Some(_) | None => {}
        }
        Ok(RoutingRule { prefix, error, host, protocol, status, replace })
    }
}

impl From<&RoutingRule> for WebsiteRule {
    fn from(rule: &RoutingRule) -> Self {
        let condition = Condition {
            http_error_code_returned_equals: rule.error.map(Into::into),
            key_prefix_equals: rule.prefix.clone(),
        };
        let (replace_key_prefix_with, replace_key_with) = match rule.replace.clone() {
            None => (None, None),
            Some(KeyRewrite::Prefix(text)) => (Some(text), None),
            Some(KeyRewrite::Key(text)) => (None, Some(text)),
        };
        let is_conditional = rule.error.is_some() || rule.prefix.is_some();
        Self {
            condition: is_conditional.then_some(condition),
            redirect: Redirect {
                host_name: rule.host.clone(),
                http_redirect_code: rule.status.map(Into::into),
                protocol: rule.protocol.map(|protocol| protocol_name(protocol).to_owned()),
                replace_key_prefix_with,
                replace_key_with,
            },
        }
    }
}

impl RedirectTarget {
    /// Validates the target, and converts it to its stored form.
    pub fn parse(self) -> Result<RedirectAll, WebsiteError> {
        check_host(&self.host_name)?;
        let protocol = self.protocol.as_deref().map(parse_protocol).transpose()?;
        Ok(RedirectAll { host: self.host_name, protocol })
    }
}

impl From<&RedirectAll> for RedirectTarget {
    fn from(all: &RedirectAll) -> Self {
        let protocol = all.protocol.map(|protocol| protocol_name(protocol).to_owned());
        Self { host_name: all.host.clone(), protocol }
    }
}

/// Checks the constraints between the settings of a website, and their total size.
pub fn check_config(site: &Website) -> Result<(), WebsiteError> {
    let Website { index, error, redirect_all, rules } = site;
    if redirect_all.is_some() {
        if !index.is_empty() || error.is_some() || !rules.is_empty() {
            return Err(WebsiteError::RedirectAllNotAlone);
        }
    } else if !is_valid_index(index) {
        return Err(WebsiteError::Index(index.clone()));
    }
    if error.as_ref().is_some_and(String::is_empty) {
        return Err(WebsiteError::EmptyErrorDocument);
    }
    if rules.len() > RULES_MAX {
        return Err(WebsiteError::TooManyRules(rules.len()));
    }
    let hosts = redirect_all.iter().map(|all| &all.host);
    let texts: Vec<_> = std::iter::once(index)
        .chain(error)
        .chain(hosts)
        .chain(rules.iter().flat_map(rule_texts))
        .collect();
    if let Some(text) = texts.iter().find(|text| text.len() > KEY_MAX) {
        return Err(WebsiteError::TextTooLong(text.chars().take(32).collect()));
    }
    if let Some(text) = texts.iter().find(|text| !is_xml_text(text)) {
        return Err(WebsiteError::IllegalXmlCharacter(text.to_string()));
    }
    let size: usize = texts.iter().map(|text| text.len()).sum();
    if size > TOTAL_TEXT_MAX { Err(WebsiteError::ConfigTooLarge(size)) } else { Ok(()) }
}

fn rule_texts(rule: &RoutingRule) -> impl Iterator<Item = &String> {
    let replacement = rule.replace.as_ref().map(|replace| match replace {
        KeyRewrite::Prefix(text) | KeyRewrite::Key(text) => text,
    });
    rule.prefix.iter().chain(&rule.host).chain(replacement)
}

fn parse_error_code(code: i64) -> Result<u16, WebsiteError> {
    let known = u16::try_from(code).ok().filter(|code| (400..500).contains(code));
    known.ok_or(WebsiteError::ErrorCode(code))
}

fn parse_redirect_code(code: i64) -> Result<u16, WebsiteError> {
    let known = |code: &u16| REDIRECT_CODES.contains(code) || REWRITE_CODES.contains(code);
    u16::try_from(code).ok().filter(known).ok_or(WebsiteError::RedirectCode(code))
}

fn parse_protocol(name: &str) -> Result<Protocol, WebsiteError> {
    let known = [Protocol::Http, Protocol::Https].into_iter();
    let mut named = known.filter(|protocol| protocol_name(*protocol) == name);
    named.next().ok_or_else(|| WebsiteError::Protocol(name.to_owned()))
}

pub fn protocol_name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Http => "http",
        Protocol::Https => "https",
    }
}

/// A host is a name or an address, with an optional port. It goes into a header unescaped.
fn check_host(host: &str) -> Result<(), WebsiteError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    if (1..=HOST_MAX).contains(&host.len()) && host.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(WebsiteError::Host(host.chars().take(HOST_MAX).collect()))
}

/// Why a website configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WebsiteError {
    /// `RedirectAllRequestsTo` is combined with documents or rules.
    #[error("RedirectAllRequestsTo excludes IndexDocument, ErrorDocument and RoutingRules")]
    RedirectAllNotAlone,
    #[error(
        "a Condition needs KeyPrefixEquals, HttpErrorCodeReturnedEquals or both; for all requests, \
         omit the Condition"
    )]
    EmptyCondition,
    /// An error document without a key.
    #[error("the key of the error document is empty")]
    EmptyErrorDocument,
    /// A redirect to the requested URL itself.
    #[error(
        "a Redirect needs at least one of HostName, HttpRedirectCode, Protocol, \
         ReplaceKeyPrefixWith and ReplaceKeyWith"
    )]
    EmptyRedirect,
    /// A condition on a status outside 400 to 499.
    #[error("HttpErrorCodeReturnedEquals is {0}; only client errors, 400 to 499, are supported")]
    ErrorCode(i64),
    #[error(
        "the HostName `{0}` must be HOST or HOST:PORT; write non-ASCII names as xn--..., and paths \
         in ReplaceKeyPrefixWith"
    )]
    Host(String),
    /// An index document that is empty or has a slash.
    #[error("invalid index document `{0}`; use a name without a slash, such as index.html")]
    Index(String),
    /// The beginning of a text that is longer than any key.
    #[error("the text that begins with `{0}` exceeds the maximum key length of {KEY_MAX} bytes")]
    TextTooLong(String),
    /// All texts together have this many bytes.
    #[error("the website configuration has {0} bytes of text, but the maximum is {TOTAL_TEXT_MAX}")]
    ConfigTooLarge(usize),
    #[error("the Protocol must be http or https, not `{0}`")]
    Protocol(String),
    /// A status that is neither a redirect nor a rewrite.
    #[error(
        "HttpRedirectCode is {0}; use one of {codes} for a redirect, or 200 or 404 to serve \
         another object",
        codes = REDIRECT_CODES.iter().map(u16::to_string).collect::<Vec<_>>().join(", ")
    )]
    RedirectCode(i64),
    /// A rewrite with this status also names a host or protocol.
    #[error(
        "HttpRedirectCode {0} serves another object of the same bucket, so HostName and Protocol \
         are not allowed"
    )]
    RewriteToOtherHost(u16),
    #[error("{0} routing rules exceed the maximum of {RULES_MAX}")]
    TooManyRules(usize),
    /// Both `ReplaceKeyWith` and `ReplaceKeyPrefixWith`.
    #[error("ReplaceKeyPrefixWith and ReplaceKeyWith are mutually exclusive")]
    TwoReplacements,
    #[error(
        "{0:?} has a character that XML does not allow, so S3 clients could not read these settings"
    )]
    IllegalXmlCharacter(String),
}

#[cfg(test)]
mod tests;
