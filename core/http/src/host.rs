//! Host names in a Host header.

/// The host name: in lower case, without a port and without the final dot of a full name.
pub fn normalize_name(host: &str) -> String {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
        Some(_) | None => host,
    };
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// Whether a name without a port is neither an address nor a single label, such as `localhost`.
pub fn is_domain(name: &str) -> bool {
    name.contains('.') && name.trim_matches(['[', ']']).parse::<core::net::IpAddr>().is_err()
}

/// The host and the port of an HTTP URL that has no path.
pub fn parse_authority(url: &str) -> Option<&str> {
    let host = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"-.:[]".contains(&b);
    (!host.is_empty() && host.bytes().all(is_allowed)).then_some(host)
}

/// The labels of a [`normalize_name`] in front of a domain, at least one. `None` if the name is not
/// below that domain.
pub fn strip_domain<'a>(name: &'a str, domain: &str) -> Option<&'a str> {
    let front = name.strip_suffix(domain)?.strip_suffix('.')?;
    (!front.is_empty()).then_some(front)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_name_loses_port_and_trailing_dot() {
        for (host, expected) in [
            ("Example.ORG", "example.org"),
            ("example.org:3902", "example.org"),
            ("example.org.:3902", "example.org"),
            ("[::1]:3902", "[::1]"),
            ("[::1]", "[::1]"),
            ("", ""),
        ] {
            assert_eq!(normalize_name(host), expected, "{host}");
        }
    }

    #[test]
    fn authority_parses_only_from_http_urls_without_a_path() {
        assert_eq!(parse_authority("https://s3.example.org"), Some("s3.example.org"));
        assert_eq!(parse_authority("http://[::1]:3900"), Some("[::1]:3900"));
        for url in ["s3.example.org", "https://", "https://a/b", "https://a@b", "ftp://a", ""] {
            assert_eq!(parse_authority(url), None, "{url}");
        }
    }

    #[test]
    fn stripping_a_domain_leaves_the_subdomain_labels() {
        let front = |name| strip_domain(name, "example.org");
        assert_eq!(front("photos.example.org"), Some("photos"));
        assert_eq!(front("my.photos.example.org"), Some("my.photos"));
        for other in ["example.org", ".example.org", "myexample.org", "example.com", ""] {
            assert_eq!(front(other), None, "{other}");
        }
    }
}
