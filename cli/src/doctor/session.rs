//! Signed requests of various forms to a bucket, and their answers.

use std::{
    collections::BTreeSet,
    io,
    sync::Barrier,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mews_core::{
    http::RequestHead,
    s3::sign::{PayloadSigning, RequestSigner},
    time::Timestamp,
};
use smol::future;

use super::ToolError;
use crate::bench::{
    client::{HttpClient, HttpResponse},
    load::wall_clock,
    target::S3Target,
};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to retry after a 503.
const BUSY_RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The reason for which a probe cannot continue.
#[derive(Debug)]
pub enum RequestError {
    /// The store has returned this error.
    Refused(ProbeResponse),
    /// There is no answer.
    Broken(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeResponse {
    pub status: u16,
    /// The header fields, with names in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl ProbeResponse {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(each, _)| each == name).map(|(_, value)| value.as_str())
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The code in an error document.
    pub fn code(&self) -> String {
        find_element(&self.text(), "Code").unwrap_or_default().to_owned()
    }

    /// The status and the code.
    pub fn summary(&self) -> String {
        format!("{} {}", self.status, self.code()).trim_end().to_owned()
    }

    /// Whether the status is 2xx.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Whether the answer says that the store does not support the feature.
    pub fn is_unsupported(&self) -> bool {
        self.status == 501 || self.status == 405 || self.code() == "NotImplemented"
    }

    /// The answer if it is a success.
    pub fn require_success(self) -> Result<Self, RequestError> {
        if self.is_success() { Ok(self) } else { Err(RequestError::Refused(self)) }
    }
}

/// The text of the first element with this name.
pub fn find_element<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    rest.split_once(&format!("</{name}>")).map(|(value, _)| value)
}

/// A request to build.
#[derive(Clone, Debug)]
pub struct ProbeRequest<'a> {
    method: &'static str,
    key: Option<String>,
    query: String,
    headers: Vec<(String, Bytes)>,
    body: &'a [u8],
    encoding: BodyEncoding<'a>,
}

#[derive(Clone, Copy, Debug)]
enum BodyEncoding<'a> {
    Plain,
    Signed(&'a [u8]),
    Chunked(PayloadSigning<'static>, fn(&mut Vec<u8>)),
}

impl<'a> ProbeRequest<'a> {
    /// A request for an object.
    pub fn object(method: &'static str, key: &str) -> Self {
        Self { key: Some(key.to_owned()), ..Self::bucket(method) }
    }

    /// A request for the bucket.
    pub fn bucket(method: &'static str) -> Self {
        let (key, query, headers) = (None, String::new(), Vec::new());
        Self { method, key, query, headers, body: b"", encoding: BodyEncoding::Plain }
    }

    /// Adds a query, which must be encoded.
    pub fn query(mut self, query: impl Into<String>) -> Self {
        self.query = query.into();
        self
    }

    /// Adds a header field.
    pub fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), Bytes::from(value.into())));
        self
    }

    pub fn body(mut self, body: &'a [u8]) -> Self {
        self.body = body;
        self
    }

    /// Signs the request as if this were the body.
    pub fn signed_for(mut self, other: &'a [u8]) -> Self {
        self.encoding = BodyEncoding::Signed(other);
        self
    }

    /// Sends the body in `aws-chunked` encoding. `change` modifies it after signing.
    pub fn chunked(mut self, payload: PayloadSigning<'static>, change: fn(&mut Vec<u8>)) -> Self {
        let len = self.body.len().to_string();
        self = self.header("content-encoding", "aws-chunked");
        self = self.header("x-amz-decoded-content-length", len);
        self.encoding = BodyEncoding::Chunked(payload, change);
        self
    }
}

/// The bucket of the probes.
pub struct Session {
    target: S3Target,
    prefix: String,
    own_bucket: bool,
    client: HttpClient,
    /// All keys that may exist.
    keys: BTreeSet<String>,
}

impl Session {
    /// Opens the bucket. Creates it if `own_bucket` is set.
    pub fn open(target: S3Target, prefix: String, own_bucket: bool) -> Result<Self, ToolError> {
        let client = HttpClient::new(target.addr.clone());
        let mut session = Self { target, prefix, own_bucket, client, keys: BTreeSet::new() };
        let method = if own_bucket { "PUT" } else { "HEAD" };
        match session.send(ProbeRequest::bucket(method)) {
            Ok(response) if response.is_success() => Ok(session),
            Ok(response) if own_bucket => Err(ToolError::Failed(format!(
                "{}: cannot create the bucket {}: {}. To use an existing bucket, add --bucket",
                session.target.endpoint,
                session.target.bucket,
                response.summary()
            ))),
            Ok(response) => Err(ToolError::Failed(format!(
                "{}: cannot use the bucket {}: {}",
                session.target.endpoint,
                session.target.bucket,
                response.summary()
            ))),
            Err(RequestError::Refused(response)) => Err(ToolError::Failed(response.summary())),
            Err(RequestError::Broken(reason)) => Err(ToolError::Failed(format!(
                "{}: {reason}. Check that the server runs",
                session.target.endpoint
            ))),
        }
    }

    pub fn bucket(&self) -> &str {
        &self.target.bucket
    }

    /// A key of this session. Its object is deleted at the end.
    pub fn register_key(&mut self, name: &str) -> String {
        let key = format!("{}{name}", self.prefix);
        self.keys.insert(key.clone());
        key
    }

    /// Sends a request. Retries while the store is busy.
    pub fn send(&mut self, request: ProbeRequest<'_>) -> Result<ProbeResponse, RequestError> {
        let until = Instant::now() + BUSY_RETRY_TIMEOUT;
        loop {
            let mut signer = self.target.signer.clone();
            let response = sign_and_send(&mut self.client, &self.target, &mut signer, &request)?;
            if response.status != 503 || Instant::now() > until {
                return Ok(response);
            }
            std::thread::sleep(Duration::from_millis(500));
        }
    }

    /// Sends a request that is signed with another secret.
    pub fn send_with_signer(
        &mut self,
        mut signer: RequestSigner,
        request: &ProbeRequest<'_>,
    ) -> Result<ProbeResponse, RequestError> {
        sign_and_send(&mut self.client, &self.target, &mut signer, request)
    }

    pub fn wrong_secret_signer(&self) -> RequestSigner {
        self.target.signer.clone().with_secret("another secret than the right one")
    }

    /// The encoded target of an object.
    pub fn object_path(&self, key: &str) -> String {
        build_path(&self.target.bucket, Some(key))
    }

    /// Sends the same request concurrently on several connections, each with its own body.
    pub fn send_concurrently(
        &self,
        request: &ProbeRequest<'_>,
        bodies: &[String],
    ) -> Vec<Result<ProbeResponse, RequestError>> {
        let ready = Barrier::new(bodies.len());
        std::thread::scope(|scope| {
            let threads: Vec<_> = bodies
                .iter()
                .map(|body| {
                    let (request, ready) = (request.clone().body(body.as_bytes()), &ready);
                    scope.spawn(move || {
                        let mut client = HttpClient::new(self.target.addr.clone());
                        let mut signer = self.target.signer.clone();
                        // A first request, so that the connections are established.
                        let warm = sign_and_send(
                            &mut client,
                            &self.target,
                            &mut signer,
                            &ProbeRequest::bucket("HEAD"),
                        );
                        ready.wait();
                        warm?;
                        sign_and_send(&mut client, &self.target, &mut signer, &request)
                    })
                })
                .collect();
            let panicked = |_| Err(RequestError::Broken("a thread panicked".to_owned()));
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)).collect()
        })
    }

    /// Sends a request to this target without a signature in the header.
    pub fn send_unsigned(
        &mut self,
        method: &str,
        target: &str,
        body: &[u8],
    ) -> Result<ProbeResponse, RequestError> {
        let host = Bytes::copy_from_slice(self.target.host.as_bytes());
        let head =
            encode_head(method, target.as_bytes(), &[("host".to_owned(), host)], body.len() as u64);
        send_raw(&mut self.client, &head, body, method == "HEAD")
    }

    /// The target of a presigned URL for an object, created some time ago.
    pub fn presign(
        &self,
        method: &str,
        key: &str,
        lifetime: Duration,
        ago: Duration,
    ) -> Result<String, RequestError> {
        let ago = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
        let at = Timestamp(wall_clock().0.saturating_sub(ago));
        let (target, host) = (self.object_path(key), &self.target.host);
        let signed = self.target.signer.clone().presign(method, host, &target, lifetime, at);
        signed.map_err(|error| RequestError::Broken(error.to_string()))
    }

    /// Deletes all objects, and the bucket if the session has created it.
    pub fn clean_up(&mut self) -> Result<(), ToolError> {
        let mut failures = Vec::new();
        for key in std::mem::take(&mut self.keys) {
            // With versioning, a plain DELETE would only add a delete marker. Without, a server may refuse the parameter.
            let removed = self.send(ProbeRequest::object("DELETE", &key).query("versionId=null"));
            let response = match removed {
                Ok(response) if response.is_success() => Ok(response),
                Ok(_) | Err(_) => self.send(ProbeRequest::object("DELETE", &key)),
            };
            match response {
                Ok(response) if response.is_success() || response.status == 404 => {}
                Ok(response) => failures.push(format!("{key}: {}", response.summary())),
                Err(error) => failures.push(format!("{key}: {error:?}")),
            }
        }
        if self.own_bucket {
            match self.send(ProbeRequest::bucket("DELETE")) {
                Ok(response) if response.is_success() => {}
                Ok(response) => failures.push(format!("the bucket: {}", response.summary())),
                Err(error) => failures.push(format!("the bucket: {error:?}")),
            }
        }
        if failures.is_empty() {
            return Ok(());
        }
        let bucket = &self.target.bucket;
        Err(ToolError::Failed(format!("cannot delete from {bucket}: {}", failures.join(", "))))
    }
}

fn sign_and_send(
    client: &mut HttpClient,
    target: &S3Target,
    signer: &mut RequestSigner,
    request: &ProbeRequest<'_>,
) -> Result<ProbeResponse, RequestError> {
    let mut to = build_path(&target.bucket, request.key.as_deref());
    if !request.query.is_empty() {
        to = format!("{to}?{}", request.query);
    }
    let mut head = RequestHead {
        method: request.method.to_owned(),
        target: to.into_bytes(),
        headers: vec![("host".to_owned(), Bytes::copy_from_slice(target.host.as_bytes()))],
        body_len: Some(request.body.len() as u64),
        peer: String::new(),
        is_secure: false,
    };
    head.headers.extend(request.headers.iter().cloned());
    let refused = |error: mews_core::s3::error::S3Error| RequestError::Broken(error.to_string());
    let framed;
    let body = match request.encoding {
        BodyEncoding::Plain => {
            signer
                .sign(&mut head, PayloadSigning::Signed(request.body), wall_clock())
                .map_err(refused)?;
            request.body
        }
        BodyEncoding::Signed(other) => {
            signer.sign(&mut head, PayloadSigning::Signed(other), wall_clock()).map_err(refused)?;
            request.body
        }
        BodyEncoding::Chunked(payload, change) => {
            let framer = signer.sign(&mut head, payload, wall_clock()).map_err(refused)?;
            let mut bytes = framer.encode(request.body, 64 << 10);
            change(&mut bytes);
            framed = bytes;
            &framed
        }
    };
    let bytes = encode_head(&head.method, &head.target, &head.headers, body.len() as u64);
    send_raw(client, &bytes, body, request.method == "HEAD")
}

/// The encoded head of a request.
pub fn encode_head(method: &str, target: &[u8], headers: &[(String, Bytes)], len: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(1024);
    for part in [method.as_bytes(), b" ", target, b" HTTP/1.1\r\n"] {
        out.extend_from_slice(part);
    }
    for (name, value) in headers {
        for part in [name.as_bytes(), b": ", value, b"\r\n"] {
            out.extend_from_slice(part);
        }
    }
    out.extend_from_slice(format!("content-length: {len}\r\n\r\n").as_bytes());
    out
}

fn send_raw(
    client: &mut HttpClient,
    head: &[u8],
    body: &[u8],
    is_head: bool,
) -> Result<ProbeResponse, RequestError> {
    let broken = |error: io::Error| RequestError::Broken(error.to_string());
    let response = smol::block_on(future::or(client.request(head, body, is_head, true), async {
        smol::Timer::after(RESPONSE_TIMEOUT).await;
        Err(io::Error::new(io::ErrorKind::TimedOut, "no response for 30 seconds"))
    }));
    let HttpResponse { status, headers, body, .. } = response.map_err(broken)?;
    Ok(ProbeResponse { status, headers, body })
}

/// The path of an object or of the bucket.
fn build_path(bucket: &str, key: Option<&str>) -> String {
    match key {
        Some(key) => format!("/{bucket}/{}", uri_encode(key, true)),
        None => format!("/{bucket}"),
    }
}

/// Percent-encodes a text by S3's rules.
pub fn uri_encode(text: &str, keep_slash: bool) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        let plain =
            byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) || (byte == b'/' && keep_slash);
        match plain {
            true => out.push(char::from(byte)),
            false => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}
