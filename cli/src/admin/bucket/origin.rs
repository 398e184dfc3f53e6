//! Converts the text of a browser's address bar to the `Origin` that the browser sends. CORS
//! compares that byte by byte.

use std::net::{Ipv4Addr, Ipv6Addr};

/// As [`parse_origin`], with advice for the user.
pub fn require_origin(address: &str) -> Result<String, String> {
    if address == "null" {
        return Err("any site can send the origin null, so allow '*' instead".to_owned());
    }
    parse_origin(address).ok_or_else(|| {
        format!(
            "{address:?} is no origin; give the address of one site, such as \
             https://app.example.org, or '*' for all"
        )
    })
}

/// `None` if the text is no address of a site. A `*` stays.
pub fn parse_origin(address: &str) -> Option<String> {
    let address = address.trim().to_lowercase();
    if address == "*" {
        return Some(address);
    }
    // In a list, the later addresses would pass for the path of the first.
    if address.contains(char::is_whitespace) || address.contains("/,") {
        return None;
    }
    let (scheme, rest) = match address.split_once("://") {
        Some((scheme, rest)) if is_scheme(scheme) => (Some(scheme), rest),
        Some(_) | None => (None, address.as_str()),
    };
    let authority = rest.split(['/', '?', '#']).next()?;
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, Some(port)),
        Some(_) | None => (authority, None),
    };
    let host = encode_host(host)?;
    let scheme = scheme.or_else(|| guess_scheme(&host, port.is_some()))?;
    let port = match (scheme, port) {
        (_, None) | ("http", Some("80")) | ("https", Some("443")) => String::new(),
        (_, Some("*")) => ":*".to_owned(),
        (_, Some(port)) => format!(":{}", port.parse::<u16>().ok()?),
    };
    Some(format!("{scheme}://{host}{port}"))
}

fn is_scheme(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
}

/// Address bars hide the scheme. Local hosts rarely have a certificate. A single word is probably a
/// placeholder.
fn guess_scheme(host: &str, has_port: bool) -> Option<&'static str> {
    let is_address = host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok();
    let is_local = matches!(host.rsplit('.').next(), Some("localhost" | "local"));
    if is_address || is_local {
        Some("http")
    } else if host.contains('.') {
        Some("https")
    } else if has_port {
        Some("http")
    } else {
        None
    }
}

fn encode_host(host: &str) -> Option<String> {
    if let Some(rest) = host.strip_prefix('[') {
        let address: Ipv6Addr = rest.strip_suffix(']')?.parse().ok()?;
        return Some(format!("[{address}]"));
    }
    let labels: Vec<String> = host.split('.').map(encode_label).collect::<Option<_>>()?;
    Some(labels.join("."))
}

fn encode_label(label: &str) -> Option<String> {
    if label.is_empty() || !label.chars().all(|c| c.is_alphanumeric() || "-_*".contains(c)) {
        return None;
    }
    if label.is_ascii() {
        return Some(label.to_owned());
    }
    Some(format!("xn--{}", idna::punycode::encode_str(label)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_becomes_the_origin_that_a_browser_sends() {
        for (address, origin) in [
            ("https://app.example.org/", "https://app.example.org"),
            (" HTTPS://App.Example.org:443/a?b#c ", "https://app.example.org"),
            ("http://example.org:443", "http://example.org:443"),
            ("example.org/login?next=http://other.example", "https://example.org"),
            ("localhost:5173/", "http://localhost:5173"),
            ("192.168.1.2", "http://192.168.1.2"),
            ("nas:8080", "http://nas:8080"),
            ("[0::1]:80", "http://[::1]"),
            ("https://[::1]", "https://[::1]"),
            ("Bücher.example", "https://xn--bcher-kva.example"),
            ("capacitor://localhost", "capacitor://localhost"),
            ("https://*.example.org", "https://*.example.org"),
            ("localhost:*", "http://localhost:*"),
            ("*", "*"),
        ] {
            assert_eq!(parse_origin(address).as_deref(), Some(origin), "{address}");
        }
    }

    #[test]
    fn placeholders_files_lists_and_credentials_are_no_origins() {
        let words = ["", "ORIGIN", "null", "https://", "https:/a.org", "file:///index.html"];
        let others = ["a.org,b.org", "a.org b.org", "https://me:pw@a.org", "a.org:65536"];
        for text in words.into_iter().chain(others).chain(["a.org/ b.org/", "a.org/,b.org/"]) {
            assert_eq!(parse_origin(text), None, "{text}");
        }
    }
}
