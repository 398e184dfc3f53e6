//! Protects paths that need no token from pages of other websites.
//!
//! A page can make a browser send requests to any host that its user reaches. It can read the
//! response if CORS headers permit that, or if its own host name now resolves to this node (DNS
//! rebinding).
//!
//! Programs such as Prometheus, `curl` and proxies send none of the header fields that identify a
//! browser, so they may use any host name. A browser may use an IP address, `localhost`, or a name
//! together with a token, which no such page has.

use core::net::IpAddr;

use mews_http::{RequestHead, host};

use crate::error::AdminError;

/// Header fields that browsers send and pages cannot suppress. Every request of a browser has one
/// of them.
const BROWSER_HEADERS: [&str; 3] = ["accept-language", "origin", "sec-fetch-site"];

/// Refuses requests that the page of another website may have caused.
pub(super) fn check_origin(head: &RequestHead) -> Result<(), AdminError> {
    if BROWSER_HEADERS.iter().all(|name| head.get(name).is_none()) {
        return Ok(());
    }
    let text = |name| head.get(name).and_then(|value| std::str::from_utf8(value).ok());
    let authority = text("host").unwrap_or_default();
    let foreign = head.get("origin").is_some()
        && text("origin").and_then(|origin| origin.split_once("://")).map(|(_, host)| host)
            != Some(authority);
    let foreign = foreign || matches!(text("sec-fetch-site"), Some("cross-site" | "same-site"));
    if foreign {
        return Err(AdminError::denied("cross-origin requests are not allowed here"));
    }
    if !is_ip_or_localhost(authority) && head.get("authorization").is_none() {
        return Err(AdminError::denied(
            "browsers need a token or the IP address of the node here, as protection against DNS \
             rebinding",
        ));
    }
    Ok(())
}

/// Whether a host identifies this machine by its address, and not only by a name.
fn is_ip_or_localhost(authority: &str) -> bool {
    let name = host::normalize_name(authority);
    let address = name.trim_start_matches('[').trim_end_matches(']');
    name == "localhost" || name.ends_with(".localhost") || address.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn is_allowed(headers: &[(&str, &'static str)]) -> bool {
        let owned = |(name, value): &(&str, &'static str)| {
            ((*name).to_owned(), Bytes::from_static(value.as_bytes()))
        };
        let head = RequestHead {
            method: "GET".to_owned(),
            target: b"/metrics".to_vec(),
            headers: headers.iter().map(owned).collect(),
            body_len: Some(0),
            peer: String::new(),
            is_secure: false,
            is_http_1_0: false,
        };
        check_origin(&head).is_ok()
    }

    #[test]
    fn non_browser_clients_may_use_any_host_name() {
        for host in ["node-1:3903", "mews.example.org", "192.0.2.1:3903"] {
            assert!(is_allowed(&[("host", host)]));
            assert!(is_allowed(&[
                ("host", host),
                ("user-agent", "Prometheus/3.0"),
                ("accept", "*/*")
            ]));
            assert!(is_allowed(&[("host", host), ("x-forwarded-for", "192.0.2.7")]));
        }
        assert!(is_allowed(&[]));
    }

    #[test]
    fn browsers_need_an_ip_address_or_a_token() {
        let browser = ("accept-language", "en");
        for host in ["127.0.0.1:3903", "[::1]:3903", "localhost:3903", "a.localhost"] {
            assert!(is_allowed(&[("host", host), browser]), "{host}");
        }
        // DNS rebinding: the name resolved to another machine a moment ago.
        assert!(!is_allowed(&[("host", "evil.example:3903"), browser]));
        assert!(!is_allowed(&[("host", "127.0.0.1.evil.example"), browser]));
        assert!(is_allowed(&[("host", "mews.example"), browser, ("authorization", "Bearer x")]));
    }

    #[test]
    fn cross_origin_requests_are_refused() {
        let host = ("host", "127.0.0.1:3903");
        assert!(is_allowed(&[host, ("origin", "http://127.0.0.1:3903")]));
        for origin in ["http://evil.example", "http://127.0.0.1:8080", "null", ""] {
            assert!(!is_allowed(&[host, ("origin", origin)]), "{origin}");
            let token = ("authorization", "Bearer x");
            assert!(!is_allowed(&[host, ("origin", origin), token]), "{origin}");
        }
        assert!(!is_allowed(&[host, ("sec-fetch-site", "cross-site")]));
        assert!(is_allowed(&[host, ("sec-fetch-site", "none")]), "typed by its user");
    }
}
