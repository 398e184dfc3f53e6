//! The strings that Signature V4 signs, used for verifying and for signing.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/sig-v4-header-based-auth.html>

use std::{borrow::Cow, cell::RefCell};

use bytes::Bytes;
use mews_domain::{digest::sha256_hex, recent_cache::RecentCache};
use percent_encoding::percent_decode;
use ring::hmac;

use crate::request::QueryParams;

/// The only supported algorithm of Signature V4.
pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// The last part of a credential scope.
pub(crate) const TERMINATOR: &str = "aws4_request";

/// SHA-256 of an empty string, in hexadecimal.
pub(crate) const EMPTY_SHA256: &str =
    "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// The validity of a signature: a day, a region and a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CredentialScope {
    /// `YYYYMMDD`.
    pub day: String,
    pub region: String,
    pub service: String,
}

impl CredentialScope {
    /// The pieces of the scope in the string to sign.
    pub(crate) fn parts(&self) -> [&str; 7] {
        [&self.day, "/", &self.region, "/", &self.service, "/", TERMINATOR]
    }
}

impl std::fmt::Display for CredentialScope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.parts().iter().try_for_each(|part| f.write_str(part))
    }
}

pub(crate) struct CanonicalRequest<'a> {
    pub method: &'a str,
    /// Raw, as in the request line.
    pub path: &'a [u8],
    /// Decoded, in any order.
    pub query: &'a QueryParams,
    /// Whether the parameters contain the signature, which does not cover itself.
    pub is_presigned: bool,
    pub headers: &'a [(String, Bytes)],
    /// Names in lower case, in signing order.
    pub signed_headers: &'a [&'a str],
    /// The value of `x-amz-content-sha256`, or its substitute.
    pub payload_hash: &'a str,
}

impl CanonicalRequest<'_> {
    pub(crate) fn format(self) -> String {
        let mut text = String::with_capacity(512);
        text.push_str(self.method);
        text.push('\n');
        let is_encoded = self.path.contains(&b'%');
        let path = if is_encoded { percent_decode(self.path).into() } else { Cow::from(self.path) };
        uri_encode(&mut text, &path, true);
        text.push('\n');
        let pairs = self.query.iter();
        push_query(
            &mut text,
            pairs.filter(|(name, _)| {
                !(self.is_presigned && name.eq_ignore_ascii_case("x-amz-signature"))
            }),
        );
        text.push('\n');
        for name in self.signed_headers {
            text.push_str(name);
            text.push(':');
            let mut values = self.headers.iter().filter(|(each, _)| each == name);
            if let Some((_, first)) = values.next() {
                push_header_value(&mut text, first);
            }
            for (_, next) in values {
                text.push(',');
                push_header_value(&mut text, next);
            }
            text.push('\n');
        }
        text.push('\n');
        text.extend(self.signed_headers.iter().flat_map(|name| [";", name]).skip(1));
        text.push('\n');
        text.push_str(self.payload_hash);
        text
    }
}

pub(crate) fn string_to_sign(date: &str, scope: &CredentialScope, canonical: &str) -> String {
    let mut text = String::with_capacity(192);
    text.extend([ALGORITHM, "\n", date, "\n"]);
    text.extend(scope.parts());
    text.extend(["\n", &sha256_hex(canonical.as_bytes())]);
    text
}

/// Each thread caches recent keys, because deriving one takes longer than everything else about a
/// signature.
pub(crate) fn signing_key(secret: &str, scope: &CredentialScope) -> hmac::Key {
    type KeyCache = RecentCache<(String, CredentialScope), hmac::Key>;
    thread_local! {
        static KEYS: RefCell<KeyCache> = const { RefCell::new(RecentCache::new()) };
    }
    KEYS.with_borrow_mut(|keys| {
        if let Some(key) = keys.get(|known| known.0 == secret && known.1 == *scope) {
            return key;
        }
        let key = derive_signing_key(secret, scope);
        keys.add((secret.to_owned(), scope.clone()), key.clone());
        key
    })
}

fn derive_signing_key(secret: &str, scope: &CredentialScope) -> hmac::Key {
    let steps = [scope.day.as_str(), &scope.region, &scope.service, TERMINATOR];
    let first = hmac::Key::new(hmac::HMAC_SHA256, format!("AWS4{secret}").as_bytes());
    steps.into_iter().fold(first, |key, step| {
        hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, step.as_bytes()).as_ref())
    })
}

/// Percent-encodes all but the unreserved characters of RFC 3986 and, if `keep_slash`, slashes.
pub fn uri_encode(out: &mut String, bytes: &[u8], keep_slash: bool) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    for byte in bytes {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
                out.push(char::from(*byte));
            }
            b'/' if keep_slash => out.push('/'),
            _ => {
                out.push('%');
                out.push(char::from(DIGITS[usize::from(byte >> 4)]));
                out.push(char::from(DIGITS[usize::from(byte & 15)]));
            }
        }
    }
}

/// Appends the parameters, sorted by encoded name and value.
fn push_query<'a>(out: &mut String, pairs: impl Iterator<Item = (&'a str, &'a str)>) {
    let mut pairs: Vec<_> = pairs
        .map(|(name, value)| {
            let mut encoded = String::new();
            let mut encoded_value = String::new();
            uri_encode(&mut encoded, name.as_bytes(), false);
            uri_encode(&mut encoded_value, value.as_bytes(), false);
            (encoded, encoded_value)
        })
        .collect();
    pairs.sort();
    for (index, (name, value)) in pairs.iter().enumerate() {
        if index > 0 {
            out.push('&');
        }
        out.push_str(name);
        out.push('=');
        out.push_str(value);
    }
}

/// Appends a header value without surrounding blanks and with inner blanks collapsed. Bytes that
/// are not UTF-8 cannot have been signed as text: they become U+FFFD, and the signature does not
/// match.
fn push_header_value(out: &mut String, raw: &[u8]) {
    // Without branches, many bytes are compared at a time.
    let has_blank = raw.iter().fold(false, |found, byte| found | (*byte <= b' '));
    if let (false, Ok(word)) = (has_blank, str::from_utf8(raw)) {
        return out.push_str(word);
    }
    let text = String::from_utf8_lossy(raw);
    let mut words = text.split([' ', '\t']).filter(|word| !word.is_empty());
    out.push_str(words.next().unwrap_or_default());
    for word in words {
        out.push(' ');
        out.push_str(word);
    }
}
