//! HTTP/1.1 as the core sees it. Heads are plain structs with nothing decoded, normalised,
//! reordered or merged, because signatures and keys need the bytes as they were sent.

#![forbid(unsafe_code)]
// Tests may match one variant and ignore all others, including future ones.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

pub mod body;
pub mod check;
pub mod decode;
pub mod host;
pub mod limits;
pub mod patience;
pub mod reject;

use std::borrow::Cow;

use bytes::Bytes;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestHead {
    /// As sent.
    pub method: String,
    /// The target in origin form, raw: path, and query if there is a `?`.
    pub target: Vec<u8>,
    /// The header fields in the order sent: names in lower case, values raw, surrounding blanks
    /// trimmed.
    pub headers: Vec<(String, Bytes)>,
    /// The length of the body as framed: `Some(0)` without one, `None` if chunked.
    pub body_len: Option<u64>,
    /// The peer's address, for logs.
    pub peer: String,
    /// Whether the peer uses TLS.
    pub is_secure: bool,
    /// Whether the peer speaks HTTP/1.0, which has no chunked responses.
    pub is_http_1_0: bool,
}

impl RequestHead {
    /// Every value of a header field, in order. `name` in lower case.
    pub fn get_all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]> + 'a {
        self.headers.iter().filter(move |(n, _)| n == name).map(|(_, value)| &value[..])
    }

    /// The first value of a header field. `name` in lower case.
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().find(|(n, _)| n == name).map(|(_, value)| &value[..])
    }

    /// Whether a proxy has left a trace. A client can forge that.
    pub fn is_proxied(&self) -> bool {
        let traces = ["via", "forwarded", "x-forwarded-for", "x-forwarded-proto", "x-real-ip"];
        self.headers.iter().any(|(name, _)| traces.contains(&name.as_str()))
    }

    /// Whether the request has come over HTTP/1.0, from the peer or from a hop that `Via` names.
    /// There, a response without a declared length ends with its connection, so a break looks like
    /// the end.
    pub fn has_http_1_0_hop(&self) -> bool {
        let is_old = |hop: &[u8]| {
            let hop = hop.trim_ascii();
            hop.trim_prefix(b"HTTP/").starts_with(b"1.0 ")
        };
        let mut hops = self.get_all("via").flat_map(|value| value.split(|byte| *byte == b','));
        self.is_http_1_0 || hops.any(is_old)
    }

    /// The scheme of the client's URL, also behind a proxy. A client can forge it, so it is only
    /// for links in the response, never for access control.
    pub fn client_scheme(&self) -> &'static str {
        let hops = self.get("x-forwarded-proto").unwrap_or_default();
        let first = hops.split(|byte| *byte == b',').next().unwrap_or_default().trim_ascii();
        if self.is_secure || first.eq_ignore_ascii_case(b"https") { "https" } else { "http" }
    }

    /// The raw path, and the raw query (after the first `?`).
    pub fn path_and_query(&self) -> (&[u8], Option<&[u8]>) {
        match self.target.iter().position(|byte| *byte == b'?') {
            Some(at) => (&self.target[..at], Some(&self.target[at + 1..])),
            None => (&self.target, None),
        }
    }
}

/// The name of a response's field. Most are constants, which must be in lower case.
pub type HeaderName = Cow<'static, str>;

/// A response's head. The shell adds `date`, `connection` and framing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResponseHead {
    pub status: u16,
    /// Names in lower case, values free of control characters, which [`ResponseHead::header`]
    /// ensures.
    pub headers: Vec<(HeaderName, Vec<u8>)>,
    /// The length of the body; for a HEAD, of the body that a GET would have.
    pub len: u64,
}

impl ResponseHead {
    /// A head without headers, for a body of `len` bytes.
    pub fn new(status: u16, len: u64) -> Self {
        Self { status, headers: Vec::with_capacity(12), len }
    }

    /// Adds a header field. Control characters in the value become blanks, so that stored or echoed
    /// data cannot inject a line.
    #[must_use]
    pub fn header(mut self, name: impl Into<HeaderName>, value: impl AsRef<[u8]>) -> Self {
        let mut value = value.as_ref().to_vec();
        for byte in &mut value {
            // Without branches, many bytes are changed at a time.
            let is_control = ((*byte < 32) & (*byte != b'\t')) | (*byte == 127);
            *byte = if is_control { b' ' } else { *byte };
        }
        let mut name = name.into();
        match &mut name {
            Cow::Owned(name) => name.make_ascii_lowercase(),
            Cow::Borrowed(name) => debug_assert_eq!(*name, name.to_ascii_lowercase()),
        }
        self.headers.push((name, value));
        self
    }
}

/// Whether a header name may have this byte (RFC 9110, 5.6.2).
pub fn is_token_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}
