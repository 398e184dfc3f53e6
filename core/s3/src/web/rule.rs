//! Routing rules and redirects of websites.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/how-to-page-redirect.html>
//!
//! Rules without an error status apply before any object is read. Rules with one apply once a
//! request has resulted in that error. The first matching rule wins. The query of the request is
//! dropped.
//!
//! A redirect to the requested host is a path. It never begins with two slashes, whatever the key,
//! because browsers treat that as another host. A redirect to another host without a protocol keeps
//! that of the browser: a proxy in front of this server may speak TLS.

use mews_cluster::view::Ports;
use mews_domain::website;
use mews_http::host::normalize_name;
use mews_store::table::access::{KeyRewrite, Protocol, RedirectAll, RoutingRule, Website};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_encode};

use crate::list::page::URL_ENCODE_SET;

/// The default status of a redirect, as on AWS.
pub const DEFAULT_REDIRECT: u16 = 301;

/// Characters to escape in the text of a rule. It may have its own query or fragment, such as
/// `resize?key=` and `#!/`.
const RULE_TEXT_ESCAPES: &AsciiSet = &URL_ENCODE_SET
    .remove(b'!')
    .remove(b'#')
    .remove(b'$')
    .remove(b'&')
    .remove(b'(')
    .remove(b')')
    .remove(b'*')
    .remove(b'+')
    .remove(b',')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'?')
    .remove(b'@');

/// Characters to escape in the host of a request. Names, addresses and ports contain none.
const HOST_ESCAPES: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b':').remove(b'[').remove(b']');

/// The effect of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoutingAction {
    Redirect {
        /// 301, 302, 303, 307 or 308.
        status: u16,
        /// The value of the `location` header: a path, or a URL with or without a protocol.
        location: String,
    },
    /// Serve another object.
    Serve {
        /// 200 or 404.
        status: u16,
        /// May be the key of a folder.
        key: Vec<u8>,
    },
}

/// The parts of a request's URL.
#[derive(Clone, Copy)]
pub struct PageUrl<'a> {
    /// With its port.
    pub host: &'a str,
    /// The decoded path without its first slash.
    pub key: &'a [u8],
    pub query: Option<&'a [u8]>,
}

impl PageUrl<'_> {
    /// The query with its question mark, or nothing.
    fn format_query(self) -> String {
        self.query.map_or_default(|query| format!("?{}", percent_encode(query, CONTROLS)))
    }
}

/// The action for a request before any object is read.
pub fn route_request(site: &Website, url: PageUrl<'_>) -> Option<RoutingAction> {
    if let Some(RedirectAll { host, protocol }) = &site.redirect_all {
        let path = escape_key(url.key) + &url.format_query();
        let location = build_location(*protocol, Some(host), "", &path);
        return Some(RoutingAction::Redirect { status: DEFAULT_REDIRECT, location });
    }
    apply_first_match(site, url, None)
}

/// The action for a request that would result in this error.
pub fn route_error(site: &Website, url: PageUrl<'_>, status: u16) -> Option<RoutingAction> {
    apply_first_match(site, url, Some(status))
}

/// Whether a rule only redirects to HTTPS. For a request over HTTPS, it would be a loop.
pub fn is_https_upgrade(rule: &RoutingRule, host: &str) -> bool {
    rule.protocol == Some(Protocol::Https)
        && rule.replace.is_none()
        && rule.host.as_ref().is_none_or(|own| own.eq_ignore_ascii_case(host))
}

/// The origin for HTTPS. Unless the visitor has named this node's port, a router or a proxy
/// provides the usual ones.
pub fn build_https_origin(host: &str, ports: Ports) -> String {
    let is_direct = ports.http.is_some_and(|port| host.ends_with(&format!(":{port}")));
    let port = ports.tls.filter(|port| is_direct && *port != 443);
    let host = normalize_name(host) + &port.map_or_default(|port| format!(":{port}"));
    format!("https://{}", percent_encode(host.as_bytes(), HOST_ESCAPES))
}

fn apply_first_match(
    site: &Website,
    url: PageUrl<'_>,
    error: Option<u16>,
) -> Option<RoutingAction> {
    let fits = |rule: &&RoutingRule| rule.error == error && url.key.starts_with(rule_prefix(rule));
    site.rules.iter().find(fits).map(|rule| apply_rule(rule, url))
}

fn rule_prefix(rule: &RoutingRule) -> &[u8] {
    rule.prefix.as_deref().unwrap_or_default().as_bytes()
}

/// Applies a matching rule. A redirect keeps the query only where it keeps the path, because a
/// fixed target would get the tokens of mistyped links.
fn apply_rule(rule: &RoutingRule, url: PageUrl<'_>) -> RoutingAction {
    let PageUrl { host, key, .. } = url;
    let rest = &key[rule_prefix(rule).len()..];
    let status = rule.status.unwrap_or(DEFAULT_REDIRECT);
    if website::is_rewrite(status) {
        let key = match &rule.replace {
            None => key.to_vec(),
            Some(KeyRewrite::Prefix(text)) => [text.as_bytes(), rest].concat(),
            Some(KeyRewrite::Key(text)) => text.as_bytes().to_vec(),
        };
        return RoutingAction::Serve { status, key };
    }
    let path = match &rule.replace {
        None => escape_key(key) + &url.format_query(),
        Some(KeyRewrite::Prefix(text)) if text.contains(['?', '#']) => {
            escape_rule_text(text) + &escape_key(rest)
        }
        Some(KeyRewrite::Prefix(text)) => {
            escape_rule_text(text) + &escape_key(rest) + &url.format_query()
        }
        Some(KeyRewrite::Key(text)) => escape_rule_text(text),
    };
    let location = build_location(rule.protocol, rule.host.as_deref(), host, &path);
    RoutingAction::Redirect { status, location }
}

/// The URL of a path on the host of the rule, or else on that of the request. `path` has no leading
/// slash.
fn build_location(
    protocol: Option<Protocol>,
    host: Option<&str>,
    request_host: &str,
    path: &str,
) -> String {
    let protocol = protocol.map(|protocol| match protocol {
        Protocol::Http => "http:",
        Protocol::Https => "https:",
    });
    match (protocol, host) {
        (protocol, Some(host)) => format!("{}//{host}/{path}", protocol.unwrap_or_default()),
        (Some(protocol), None) if !request_host.is_empty() => {
            format!("{protocol}//{}/{path}", percent_encode(request_host.as_bytes(), HOST_ESCAPES))
        }
        // Browsers remove the dot and keep both slashes.
        (Some(_) | None, None) if path.starts_with('/') => format!("/./{path}"),
        (Some(_) | None, None) => format!("/{path}"),
    }
}

/// Escapes a key, or the end of one, for the path of a URL.
fn escape_key(key: &[u8]) -> String {
    percent_encode(key, URL_ENCODE_SET).to_string()
}

/// Escapes a text of a rule for a URL. Existing escapes stay as they are.
fn escape_rule_text(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut pieces = text.split('%');
    out.extend(percent_encode(pieces.next().unwrap_or_default().as_bytes(), RULE_TEXT_ESCAPES));
    for piece in pieces {
        let is_escape = matches!(piece.as_bytes(), [a, b, ..]
            if a.is_ascii_hexdigit() && b.is_ascii_hexdigit());
        out.push_str(if is_escape { "%" } else { "%25" });
        out.extend(percent_encode(piece.as_bytes(), RULE_TEXT_ESCAPES));
    }
    out
}

#[cfg(test)]
mod tests;
