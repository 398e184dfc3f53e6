//! Cross-origin resource sharing (CORS).
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/cors.html>
//!
//! CORS rules protect users of browsers, not the bucket. Other clients need no rule, and an allowed
//! request still needs a signature or a public object.

pub mod request;
#[cfg(test)]
mod tests;

use mews_domain::cors::method_name;
use mews_store::table::access::CorsRule;
pub use request::CorsRequest;

pub type CorsHeaders = Vec<(&'static str, String)>;

/// A match between a request and a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuleMatch<'a> {
    /// The first matching rule.
    pub rule: &'a CorsRule,
    /// Whether the rule allows every origin.
    pub any_origin: bool,
}

/// Returns the first rule that allows the origin, the method and all header fields.
pub fn find_rule<'a>(rules: &'a [CorsRule], request: &CorsRequest) -> Option<RuleMatch<'a>> {
    if !request.is_within_limits() {
        return None;
    }
    rules.iter().find_map(|rule| {
        let origin = find_origin(rule, &request.origin)?;
        let fits = allows_method(rule, &request.method)
            && request.headers.iter().all(|name| allows_header(rule, name));
        fits.then_some(RuleMatch { rule, any_origin: origin == "*" })
    })
}

/// The first of the rule's patterns that matches the origin.
pub(crate) fn find_origin<'a>(rule: &'a CorsRule, origin: &str) -> Option<&'a String> {
    rule.origins.iter().find(|pattern| matches_pattern(pattern, origin))
}

pub(crate) fn allows_method(rule: &CorsRule, name: &str) -> bool {
    rule.methods.iter().any(|method| method_name(*method) == name)
}

pub(crate) fn allows_header(rule: &CorsRule, name: &str) -> bool {
    rule.headers.iter().any(|pattern| matches_header_name(pattern, name))
}

/// The response fields for a request that a rule allows.
pub fn allow_headers(rules: &[CorsRule], request: &CorsRequest) -> Option<CorsHeaders> {
    let RuleMatch { rule, any_origin } = find_rule(rules, request)?;
    let methods: Vec<_> = rule.methods.iter().map(|method| method_name(*method)).collect();
    let mut headers = vec![("access-control-allow-methods", methods.join(", "))];
    if any_origin {
        headers.push(("access-control-allow-origin", "*".to_owned()));
    } else {
        headers.push(("access-control-allow-origin", request.origin.clone()));
        headers.push(("access-control-allow-credentials", "true".to_owned()));
    }
    if !rule.expose_headers.is_empty() {
        headers.push(("access-control-expose-headers", rule.expose_headers.join(", ")));
    }
    if request.is_preflight && !request.headers.is_empty() {
        headers.push(("access-control-allow-headers", request.headers.join(", ")));
    }
    if let Some(seconds) = rule.max_age {
        headers.push(("access-control-max-age", seconds.to_string()));
    }
    headers.push(vary_header());
    Some(headers)
}

/// The response fields for any request. If the bucket has rules, even a request without an origin
/// gets `Vary`, unlike on AWS. Otherwise, a browser reuses the response to an `<img>` for a script,
/// and blocks it for its lack of CORS fields.
pub fn response_headers(rules: &[CorsRule], request: Option<&CorsRequest>) -> CorsHeaders {
    if rules.is_empty() {
        return CorsHeaders::new();
    }
    request.and_then(|request| allow_headers(rules, request)).unwrap_or_else(|| vec![vary_header()])
}

/// Responses of buckets with rules depend on these request fields. Caches must not reuse them for
/// other values.
fn vary_header() -> (&'static str, String) {
    ("vary", "Origin, Access-Control-Request-Headers, Access-Control-Request-Method".to_owned())
}

/// Matches a text against a pattern with at most one `*`.
fn matches_pattern(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((start, end)) => {
            let rest = text.strip_prefix(start);
            rest.is_some_and(|rest| rest.ends_with(end))
        }
    }
}

/// Like [`matches_pattern`], but ignores case, for header field names. Does not copy, because a
/// request may compare many names with many patterns.
fn matches_header_name(pattern: &str, name: &str) -> bool {
    let pattern = pattern.as_bytes();
    let name = name.as_bytes();
    match pattern.iter().position(|byte| *byte == b'*') {
        None => pattern.eq_ignore_ascii_case(name),
        Some(at) => {
            let start = &pattern[..at];
            let end = &pattern[at + 1..];
            name.len() >= start.len() + end.len()
                && name[..start.len()].eq_ignore_ascii_case(start)
                && name[name.len() - end.len()..].eq_ignore_ascii_case(end)
        }
    }
}
