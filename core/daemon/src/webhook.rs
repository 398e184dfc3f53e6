//! Webhooks of the configuration: the only addresses to which events are sent.

use std::{fmt, str::FromStr};

/// A webhook, by the name that buckets use for it.
#[derive(Clone, PartialEq, Eq)]
pub struct Webhook {
    pub name: String,
    pub url: Url,
    /// The value of the `Authorization` header. A secret.
    pub authorization: Option<String>,
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, url, authorization } = self;
        let authorization = authorization.as_ref().map(|_| "secret");
        f.debug_struct("Webhook")
            .field("name", name)
            .field("url", url)
            .field("authorization", &authorization)
            .finish()
    }
}

/// The value of the `Authorization` header for a token. Like MinIO, a text of two words is a value
/// with its own scheme.
pub fn format_authorization(token: &str) -> String {
    if token.contains(' ') { token.to_owned() } else { format!("Bearer {token}") }
}

/// An address with `http://` or `https://`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    pub is_secure: bool,
    /// A name or an IP address, without brackets.
    pub host: String,
    pub port: u16,
    /// For the `Host` header.
    pub authority: String,
    /// Path and query.
    pub target: String,
}

impl FromStr for Url {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (is_secure, rest) = match text.split_once("://") {
            Some(("https", rest)) => (true, rest),
            Some(("http", rest)) => (false, rest),
            Some(_) | None => return Err(()),
        };
        if !text.bytes().all(|byte| byte.is_ascii_graphic()) || text.contains(['#', '"', '<', '>'])
        {
            return Err(());
        }
        let end = rest.find(['/', '?']).unwrap_or(rest.len());
        let (authority, target) = rest.split_at(end);
        let (host, port) = match authority.strip_prefix('[') {
            Some(rest) => {
                let (host, port) = rest.split_once(']').ok_or(())?;
                host.parse::<core::net::Ipv6Addr>().map_err(|_| ())?;
                let port =
                    if port.is_empty() { None } else { Some(port.strip_prefix(':').ok_or(())?) };
                (host, port)
            }
            None => match authority.split_once(':') {
                Some((host, port)) => (host, Some(port)),
                None => (authority, None),
            },
        };
        let letter =
            |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b':');
        if host.is_empty() || !host.bytes().all(letter) {
            return Err(());
        }
        let port = match port {
            Some(port) => port.parse().ok().filter(|port| *port > 0).ok_or(())?,
            None if is_secure => 443,
            None => 80,
        };
        let slash = if target.starts_with('/') { "" } else { "/" };
        let host = host.to_owned();
        let authority = authority.to_owned();
        Ok(Self { is_secure, host, port, authority, target: format!("{slash}{target}") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn webhook_url_needs_a_scheme_and_a_host() {
        let read = |text: &str| {
            let Url { is_secure, host, port, authority, target } = text.parse().ok()?;
            Some(format!("{is_secure} {host} {port} {authority} {target}"))
        };
        for (text, expected) in [
            ("https://hooks.example.org", Some("true hooks.example.org 443 hooks.example.org /")),
            ("http://h:8080/a/b?c=d", Some("false h 8080 h:8080 /a/b?c=d")),
            ("http://h?c", Some("false h 80 h /?c")),
            ("https://[::1]:444/", Some("true ::1 444 [::1]:444 /")),
            ("http://[::1]", Some("false ::1 80 [::1] /")),
            ("hooks.example.org", None),
            ("ftp://h/", None),
            ("http:///path", None),
            ("http://user:password@h/", None),
            ("http://h:0/", None),
            ("http://h:x/", None),
            ("http://[::1]x/", None),
            ("http://h/a b", None),
            ("http://h/#part", None),
        ] {
            assert_eq!(read(text).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn a_token_is_a_bearer_token_unless_it_has_a_scheme() {
        assert_eq!(format_authorization("abc"), "Bearer abc");
        assert_eq!(format_authorization("Basic YTpi"), "Basic YTpi");
    }
}
