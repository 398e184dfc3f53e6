//! Signed parts of a request that a proxy has changed or removed on the way.

use crate::request::Request;

/// Headers that proxies rewrite, with the values that clients sign. The AWS SDK for Go signs
/// `Accept-Encoding`, which Cloudflare replaces, and nginx answers `Expect` itself. No operation
/// depends on them.
const REWRITTEN_HEADERS: [(&str, &[&str]); 2] =
    [("accept-encoding", &["identity", "gzip"]), ("expect", &["100-continue"])];

/// The canonical requests that a proxy may have turned into this one: at most five.
pub(super) fn restore_requests(canonical: &str) -> Vec<String> {
    let mut requests = vec![canonical.to_owned()];
    for (name, values) in REWRITTEN_HEADERS {
        let restored = requests.iter().flat_map(|request| {
            values.iter().filter_map(|value| restore_header(request, name, value))
        });
        let restored: Vec<String> = restored.collect();
        requests.extend(restored);
    }
    requests.split_off(1)
}

/// The canonical request with another value of a header. `None` if the header is not signed, or has
/// this value.
pub(super) fn restore_header(canonical: &str, name: &str, value: &str) -> Option<String> {
    let (before, rest) = canonical.split_once(&format!("\n{name}:"))?;
    let (received, after) = rest.split_once('\n')?;
    if received == value { None } else { Some(format!("{before}\n{name}:{value}\n{after}")) }
}

/// The whole message for a request that is signed as HEAD and has arrived as GET. Its key is right.
pub(super) const HEAD_AS_GET_MESSAGE: &str = "The request is signed as HEAD, but has arrived as \
    GET. The cache of a proxy does that: switch it off, or set `proxy_cache_convert_head off` in \
    nginx.";

/// The signed text of a GET, as it would be for a HEAD. `None` for other methods.
pub(super) fn restore_head_method(signed: &str) -> Option<String> {
    signed.strip_prefix("GET\n").map(|rest| format!("HEAD\n{rest}"))
}

/// A sentence about a proxy that has left a trace, if no header shows a change.
pub(super) fn describe_proxy(request: &Request) -> Option<String> {
    let host = String::from_utf8_lossy(request.header("host")?);
    request.head.is_proxied().then(|| {
        format!(
            " The request came through a proxy, and arrived for the host {host}. If the client has \
             used another host or port, configure the proxy to pass the Host header and the path \
             on unchanged."
        )
    })
}

/// A sentence about the header that is the likely cause of a wrong signature.
pub(super) fn describe_change(request: &Request, canonical: &str) -> Option<String> {
    let text = |name: &str| request.header(name).map(String::from_utf8_lossy);
    if let (Some(host), Some(before)) = (text("host"), text("x-forwarded-host"))
        && host != before
    {
        return Some(format!(
            " A proxy has changed the Host header, which is signed, from {before} to {host}. \
             Configure it to pass the header on unchanged."
        ));
    }
    describe_other_header(request, canonical)
}

/// Like [`describe_change`], for the signed headers beside `Host`.
pub(super) fn describe_other_header(request: &Request, canonical: &str) -> Option<String> {
    let text = |name: &str| request.header(name).map(String::from_utf8_lossy);
    // The names of the signed headers precede the last line.
    let signed = || canonical.rsplit('\n').nth(1).unwrap_or_default().split(';');
    let is_restored = |name: &str| REWRITTEN_HEADERS.iter().any(|(each, _)| *each == name);
    if let Some(name) = signed().find(|name| text(name).is_none() && !is_restored(name)) {
        return Some(format!(
            " The header {name} is signed, but missing. Send it, and let proxies pass it on."
        ));
    }
    let (name, usual) = REWRITTEN_HEADERS[0];
    let received = text(name).filter(|value| !usual.contains(&&**value))?;
    signed().any(|each| each == name).then(|| {
        format!(
            " The signed header {name} has arrived as \"{received}\"; a proxy may have changed it."
        )
    })
}
