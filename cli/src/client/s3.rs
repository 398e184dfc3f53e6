//! Builds and signs S3 requests.

use std::{
    cell::RefCell,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use mews_base::time::Timestamp;
use mews_domain::digest;
use mews_http::RequestHead;
use mews_s3::sign::{ChunkEncoder, PayloadSigning, RequestSigner};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{Endpoint, ServerUrl, complete_address};
use crate::failure::Failure;

/// The bytes that S3 percent-encodes in a query.
const QUERY_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const PATH_SET: &AsciiSet = &QUERY_SET.remove(b'/');

/// An S3 endpoint and an access key.
#[derive(Clone, Debug)]
pub struct S3Store {
    /// As given by the user.
    pub url: String,
    pub endpoint: Endpoint,
    pub server: ServerUrl,
    /// Signing updates its cached key.
    signer: RefCell<RequestSigner>,
    region: String,
    /// Belongs to a temporary key.
    session_token: Option<Bytes>,
    /// Authorizes requests to the Admin API in place of a signature. Buckets are then named by
    /// their IDs.
    admin_token: Option<String>,
}

impl S3Store {
    /// The store at this URL, with an empty key.
    pub fn resolve(url: &str, region: &str) -> Result<Self, Failure> {
        let url = complete_address(url);
        let invalid = || format!("invalid endpoint {url}; example: http://127.0.0.1:3900");
        let server = ServerUrl::parse(&url).ok_or_else(|| Failure::Usage(invalid()))?;
        let endpoint = server.resolve().map_err(|e| Failure::Failed(format!("{url}: {e}")))?;
        let signer = RequestSigner::new("", "", region).into();
        Ok(Self {
            url,
            endpoint,
            server,
            signer,
            region: region.to_owned(),
            session_token: None,
            admin_token: None,
        })
    }

    /// The same store with another key.
    pub fn with_key(&self, id: &str, secret: &str) -> Self {
        Self { signer: RequestSigner::new(id, secret, &*self.region).into(), ..self.clone() }
    }

    /// The same store and key ID with another secret.
    pub fn with_secret(&self, secret: &str) -> Self {
        Self { signer: self.signer.borrow().clone().with_secret(secret).into(), ..self.clone() }
    }

    pub fn with_session_token(self, token: Option<String>) -> Self {
        Self { session_token: token.map(Bytes::from), ..self }
    }

    /// The same address as an Admin API, whose path for backups serves the requests.
    pub fn with_admin_token(self, token: &str) -> Self {
        Self { admin_token: Some(token.to_owned()), ..self }
    }

    /// The head of a GET with the admin token. `target` is an encoded path and query.
    pub(super) fn build_admin_head(&self, target: &str) -> Result<RequestHead, String> {
        let token = self.admin_token.as_deref().ok_or("the request needs an admin token")?;
        let mut head = self.server.build_head("GET", target.to_owned(), Some(0));
        head.headers.push(build_bearer_header(token));
        Ok(head)
    }

    /// A bucket of the store. With an empty name, requests go to the store itself.
    pub fn bucket(&self, name: &str) -> S3Bucket {
        S3Bucket { store: self.clone(), name: name.to_owned() }
    }
}

fn build_bearer_header(token: &str) -> (String, Bytes) {
    ("authorization".to_owned(), format!("Bearer {token}").into())
}

/// A bucket, by the name that it has for the store's key.
#[derive(Clone, Debug)]
pub struct S3Bucket {
    pub store: S3Store,
    pub name: String,
}

impl S3Bucket {
    /// The encoded path and query of a request.
    pub fn build_target(&self, request: &S3Request<'_>) -> String {
        if self.store.admin_token.is_some() {
            let key = request.key.map(|key| format!("key={}&", uri_encode(key, false)));
            return format!("/backup/{}?{}{}", self.name, key.unwrap_or_default(), request.query);
        }
        let key_len = request.key.map_or(0, str::len);
        let mut target = String::with_capacity(self.name.len() + key_len + request.query.len() + 3);
        for segment in [self.name.as_str()].into_iter().chain(request.key) {
            target.push('/');
            target.extend(utf8_percent_encode(segment, PATH_SET));
        }
        if !request.query.is_empty() {
            target.extend(["?", request.query.as_str()]);
        }
        target
    }

    /// The authorized head of a request whose body is sent as it is.
    pub fn build_head(&self, request: &S3Request<'_>) -> Result<RequestHead, String> {
        let mut head = match &self.store.admin_token {
            None => self.sign(request)?.0,
            Some(token) => {
                let mut head = self.build_bare_head(request);
                head.headers.push(build_bearer_header(token));
                head
            }
        };
        // Without it, a proxy may unpack an object with `Content-Encoding: gzip`. It is not signed,
        // because others rewrite it.
        if matches!(request.method, "GET" | "HEAD") {
            head.headers.push(("accept-encoding".to_owned(), Bytes::from_static(b"identity")));
        }
        Ok(head)
    }

    fn build_bare_head(&self, request: &S3Request<'_>) -> RequestHead {
        let target = self.build_target(request);
        let mut head = self.store.server.build_head(request.method, target, request.content_length);
        head.headers.extend(request.headers.iter().cloned());
        head
    }

    /// The signed head of a request, and the encoder for a body in `aws-chunked` encoding.
    pub fn sign(&self, request: &S3Request<'_>) -> Result<(RequestHead, ChunkEncoder), String> {
        let mut head = self.build_bare_head(request);
        let token = self.store.session_token.clone();
        head.headers.extend(token.map(|token| ("x-amz-security-token".to_owned(), token)));
        let signed = self.store.signer.borrow_mut().sign(&mut head, request.signing, wall_clock());
        Ok((head, signed.map_err(|error| error.to_string())?))
    }

    /// The target of a presigned URL that is valid for `lifetime` from `start` on.
    pub fn presign(
        &self,
        request: &S3Request<'_>,
        start: Timestamp,
        lifetime: Duration,
    ) -> Result<String, String> {
        let host = String::from_utf8_lossy(&self.store.server.authority);
        let target = self.build_target(request);
        let mut signer = self.store.signer.borrow_mut();
        signer.presign(request.method, &host, &target, lifetime, start).map_err(|e| e.to_string())
    }
}

/// A request to a bucket or to one of its objects.
#[derive(Clone, Debug)]
pub struct S3Request<'a> {
    pub method: &'static str,
    key: Option<&'a str>,
    query: String,
    headers: Vec<(String, Bytes)>,
    pub body: &'a [u8],
    /// `None` omits the header field.
    pub content_length: Option<u64>,
    pub signing: PayloadSigning<'a>,
}

impl<'a> S3Request<'a> {
    pub fn bucket(method: &'static str) -> Self {
        let query = String::new();
        let headers = Vec::new();
        let signing = PayloadSigning::Signed(b"");
        Self { method, key: None, query, headers, body: b"", content_length: Some(0), signing }
    }

    pub fn object(method: &'static str, key: &'a str) -> Self {
        Self { key: Some(key), ..Self::bucket(method) }
    }

    /// A PUT of an object.
    pub fn put(key: &'a str, body: &'a [u8]) -> Self {
        Self::object("PUT", key).body(body)
    }

    /// Sets the query, which must be encoded.
    pub fn query(self, query: impl Into<String>) -> Self {
        Self { query: query.into(), ..self }
    }

    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into().into()));
        self
    }

    pub fn headers<T: Into<String>>(self, headers: impl IntoIterator<Item = (T, T)>) -> Self {
        headers.into_iter().fold(self, |request, (name, value)| request.header(name, value))
    }

    /// Adds fields whose values need not be UTF-8.
    pub fn raw_headers(mut self, headers: &[(String, Bytes)]) -> Self {
        self.headers.extend_from_slice(headers);
        self
    }

    /// Sets the body, which the signature covers.
    pub fn body(self, body: &'a [u8]) -> Self {
        let content_length = Some(body.len() as u64);
        let signing = PayloadSigning::Signed(body);
        Self { body, content_length, signing, ..self }
    }

    /// Sets the body and its `content-md5`.
    pub fn body_with_md5(self, body: &'a [u8]) -> Self {
        self.header("content-md5", md5_base64(body)).body(body)
    }

    /// Announces a body of `len` bytes that is sent in pieces, so the signature cannot cover it.
    pub fn streamed_body(self, len: u64) -> Self {
        let signing = if len == 0 { self.signing } else { PayloadSigning::Unsigned };
        Self { content_length: Some(len), signing, ..self }
    }

    /// Sets how the signature covers the body.
    pub fn signing(self, signing: PayloadSigning<'a>) -> Self {
        Self { signing, ..self }
    }
}

/// Percent-encodes a value in a query, or with `keep_slash` a path.
pub fn uri_encode(text: &str, keep_slash: bool) -> String {
    utf8_percent_encode(text, if keep_slash { PATH_SET } else { QUERY_SET }).collect()
}

pub fn md5_base64(bytes: &[u8]) -> String {
    STANDARD.encode(digest::md5(bytes))
}

/// The wall-clock time, for signatures.
pub fn wall_clock() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn endpoint_parsing_rejects_paths_and_other_schemes() {
        let parse = |url| ServerUrl::parse(url).unwrap().to_string();
        assert_eq!(parse("http://127.0.0.1:3900/"), "http://127.0.0.1:3900");
        assert_eq!(parse("[::1]:3900"), "http://[::1]:3900");
        assert_eq!(parse("https://s3.example"), "https://s3.example");
        for wrong in ["http://", "http://h/path", "ftp://h"] {
            assert_matches!(S3Store::resolve(wrong, ""), Err(Failure::Usage(_)), "{wrong}");
        }
        assert_eq!(S3Store::resolve(":9000", "").unwrap().server.authority, "127.0.0.1:9000");
        let endpoint = S3Store::resolve("https://[::1]", "").unwrap().endpoint;
        assert_eq!((endpoint.addrs[0].port(), endpoint.tls_name.as_deref()), (443, Some("::1")));
    }

    #[test]
    fn targets_are_percent_encoded_by_the_rules_of_s3() {
        let store = S3Store::resolve("[::1]", "").unwrap();
        let request = S3Request::object("GET", "/a b+é/-._~*").query("tagging=");
        assert_eq!(store.bucket("b").build_target(&request), "/b//a%20b%2B%C3%A9/-._~%2A?tagging=");
        assert_eq!(store.bucket("").build_target(&S3Request::bucket("GET")), "/");
        assert_eq!(uri_encode("a/b", false), "a%2Fb");
    }
}
