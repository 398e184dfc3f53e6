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
    s3::sign::{Payload, Signer},
    time::Timestamp,
};
use smol::future;

use super::Failure;
use crate::bench::{
    client::{Client, Response},
    load::wall,
    target::Target,
};

const PATIENCE: Duration = Duration::from_secs(30);

/// How long to retry after a 503.
const BUSY: Duration = Duration::from_secs(30);

/// The reason for which a probe cannot continue.
#[derive(Debug)]
pub enum RequestError {
    /// The store has returned this error.
    Refused(Answer),
    /// There is no answer.
    Broken(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub status: u16,
    /// The header fields, with names in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Answer {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(each, _)| each == name).map(|(_, value)| value.as_str())
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The code in an error document.
    pub fn code(&self) -> String {
        element(&self.text(), "Code").unwrap_or_default().to_owned()
    }

    /// The status and the code.
    pub fn short(&self) -> String {
        format!("{} {}", self.status, self.code()).trim_end().to_owned()
    }

    /// Whether the status is 2xx.
    pub fn ok(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Whether the answer says that the store does not support the feature.
    pub fn not_offered(&self) -> bool {
        self.status == 501 || self.status == 405 || self.code() == "NotImplemented"
    }

    /// The answer if it is a success.
    pub fn done(self) -> Result<Self, RequestError> {
        if self.ok() { Ok(self) } else { Err(RequestError::Refused(self)) }
    }
}

/// The text of the first element with this name.
pub fn element<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    rest.split_once(&format!("</{name}>")).map(|(value, _)| value)
}

/// A request to build.
#[derive(Clone, Debug)]
pub struct Ask<'a> {
    method: &'static str,
    key: Option<String>,
    query: String,
    headers: Vec<(String, Bytes)>,
    body: &'a [u8],
    form: Form<'a>,
}

#[derive(Clone, Copy, Debug)]
enum Form<'a> {
    Plain,
    Signed(&'a [u8]),
    Chunked(Payload<'static>, fn(&mut Vec<u8>)),
}

impl<'a> Ask<'a> {
    /// A request for an object.
    pub fn object(method: &'static str, key: &str) -> Self {
        Self { key: Some(key.to_owned()), ..Self::bucket(method) }
    }

    /// A request for the bucket.
    pub fn bucket(method: &'static str) -> Self {
        let (key, query, headers) = (None, String::new(), Vec::new());
        Self { method, key, query, headers, body: b"", form: Form::Plain }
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
        self.form = Form::Signed(other);
        self
    }

    /// Sends the body in `aws-chunked` encoding. `change` modifies it after signing.
    pub fn chunked(mut self, payload: Payload<'static>, change: fn(&mut Vec<u8>)) -> Self {
        let len = self.body.len().to_string();
        self = self.header("content-encoding", "aws-chunked");
        self = self.header("x-amz-decoded-content-length", len);
        self.form = Form::Chunked(payload, change);
        self
    }
}

/// The bucket of the probes.
pub struct Session {
    target: Target,
    prefix: String,
    own_bucket: bool,
    client: Client,
    /// All keys that may exist.
    keys: BTreeSet<String>,
}

impl Session {
    /// Opens the bucket. Creates it if `own_bucket` is set.
    pub fn open(target: Target, prefix: String, own_bucket: bool) -> Result<Self, Failure> {
        let client = Client::new(target.addr.clone());
        let mut session = Self { target, prefix, own_bucket, client, keys: BTreeSet::new() };
        let method = if own_bucket { "PUT" } else { "HEAD" };
        match session.ask(Ask::bucket(method)) {
            Ok(answer) if answer.ok() => Ok(session),
            Ok(answer) if own_bucket => Err(Failure::Failed(format!(
                "{}: cannot create the bucket {}: {}. To use an existing bucket, add --bucket",
                session.target.endpoint,
                session.target.bucket,
                answer.short()
            ))),
            Ok(answer) => Err(Failure::Failed(format!(
                "{}: cannot use the bucket {}: {}",
                session.target.endpoint,
                session.target.bucket,
                answer.short()
            ))),
            Err(RequestError::Refused(answer)) => Err(Failure::Failed(answer.short())),
            Err(RequestError::Broken(reason)) => Err(Failure::Failed(format!(
                "{}: {reason}. Check that the server runs",
                session.target.endpoint
            ))),
        }
    }

    pub fn bucket(&self) -> &str {
        &self.target.bucket
    }

    /// A key of this session. Its object is deleted at the end.
    pub fn key(&mut self, name: &str) -> String {
        let key = format!("{}{name}", self.prefix);
        self.keys.insert(key.clone());
        key
    }

    /// Sends a request. Retries while the store is busy.
    pub fn ask(&mut self, ask: Ask<'_>) -> Result<Answer, RequestError> {
        let until = Instant::now() + BUSY;
        loop {
            let mut signer = self.target.signer.clone();
            let answer = exchange(&mut self.client, &self.target, &mut signer, &ask)?;
            if answer.status != 503 || Instant::now() > until {
                return Ok(answer);
            }
            std::thread::sleep(Duration::from_millis(500));
        }
    }

    /// Sends a request that is signed with another secret.
    pub fn ask_with(&mut self, mut signer: Signer, ask: &Ask<'_>) -> Result<Answer, RequestError> {
        exchange(&mut self.client, &self.target, &mut signer, ask)
    }

    pub fn forger(&self) -> Signer {
        self.target.signer.clone().with_secret("another secret than the right one")
    }

    /// The encoded target of an object.
    pub fn target(&self, key: &str) -> String {
        path(&self.target.bucket, Some(key))
    }

    /// Sends the same request concurrently on several connections, each with its own body.
    pub fn race(&self, ask: &Ask<'_>, bodies: &[String]) -> Vec<Result<Answer, RequestError>> {
        let ready = Barrier::new(bodies.len());
        std::thread::scope(|scope| {
            let threads: Vec<_> = bodies
                .iter()
                .map(|body| {
                    let (ask, ready) = (ask.clone().body(body.as_bytes()), &ready);
                    scope.spawn(move || {
                        let mut client = Client::new(self.target.addr.clone());
                        let mut signer = self.target.signer.clone();
                        // A first request, so that the connections are established.
                        let warm =
                            exchange(&mut client, &self.target, &mut signer, &Ask::bucket("HEAD"));
                        ready.wait();
                        warm?;
                        exchange(&mut client, &self.target, &mut signer, &ask)
                    })
                })
                .collect();
            let panicked = |_| Err(RequestError::Broken("a thread panicked".to_owned()));
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)).collect()
        })
    }

    /// Sends a request to this target without a signature in the header.
    pub fn unsigned(
        &mut self,
        method: &str,
        target: &str,
        body: &[u8],
    ) -> Result<Answer, RequestError> {
        let host = Bytes::copy_from_slice(self.target.host.as_bytes());
        let head = wire(method, target.as_bytes(), &[("host".to_owned(), host)], body.len() as u64);
        send(&mut self.client, &head, body, method == "HEAD")
    }

    /// The target of a presigned URL for an object, created some time ago.
    pub fn presigned(
        &self,
        method: &str,
        key: &str,
        lives: Duration,
        ago: Duration,
    ) -> Result<String, RequestError> {
        let ago = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
        let at = Timestamp(wall().0.saturating_sub(ago));
        let (target, host) = (self.target(key), &self.target.host);
        let signed = self.target.signer.clone().presign(method, host, &target, lives, at);
        signed.map_err(|error| RequestError::Broken(error.to_string()))
    }

    /// Deletes all objects, and the bucket if the session has created it.
    pub fn clean(&mut self) -> Result<(), Failure> {
        let mut left = Vec::new();
        for key in std::mem::take(&mut self.keys) {
            // With versioning, a plain DELETE would only add a delete marker. Without, a server may refuse the parameter.
            let removed = self.ask(Ask::object("DELETE", &key).query("versionId=null"));
            let answer = match removed {
                Ok(answer) if answer.ok() => Ok(answer),
                Ok(_) | Err(_) => self.ask(Ask::object("DELETE", &key)),
            };
            match answer {
                Ok(answer) if answer.ok() || answer.status == 404 => {}
                Ok(answer) => left.push(format!("{key}: {}", answer.short())),
                Err(trouble) => left.push(format!("{key}: {trouble:?}")),
            }
        }
        if self.own_bucket {
            match self.ask(Ask::bucket("DELETE")) {
                Ok(answer) if answer.ok() => {}
                Ok(answer) => left.push(format!("the bucket: {}", answer.short())),
                Err(trouble) => left.push(format!("the bucket: {trouble:?}")),
            }
        }
        if left.is_empty() {
            return Ok(());
        }
        let bucket = &self.target.bucket;
        Err(Failure::Failed(format!("cannot delete from {bucket}: {}", left.join(", "))))
    }
}

fn exchange(
    client: &mut Client,
    target: &Target,
    signer: &mut Signer,
    ask: &Ask<'_>,
) -> Result<Answer, RequestError> {
    let mut to = path(&target.bucket, ask.key.as_deref());
    if !ask.query.is_empty() {
        to = format!("{to}?{}", ask.query);
    }
    let mut head = RequestHead {
        method: ask.method.to_owned(),
        target: to.into_bytes(),
        headers: vec![("host".to_owned(), Bytes::copy_from_slice(target.host.as_bytes()))],
        body_len: Some(ask.body.len() as u64),
        peer: String::new(),
        is_secure: false,
    };
    head.headers.extend(ask.headers.iter().cloned());
    let refused = |error: mews_core::s3::error::S3Error| RequestError::Broken(error.to_string());
    let framed;
    let body = match ask.form {
        Form::Plain => {
            signer.sign(&mut head, Payload::Signed(ask.body), wall()).map_err(refused)?;
            ask.body
        }
        Form::Signed(other) => {
            signer.sign(&mut head, Payload::Signed(other), wall()).map_err(refused)?;
            ask.body
        }
        Form::Chunked(payload, change) => {
            let framer = signer.sign(&mut head, payload, wall()).map_err(refused)?;
            let mut bytes = framer.frame(ask.body, 64 << 10);
            change(&mut bytes);
            framed = bytes;
            &framed
        }
    };
    let bytes = wire(&head.method, &head.target, &head.headers, body.len() as u64);
    send(client, &bytes, body, ask.method == "HEAD")
}

/// The encoded head of a request.
pub fn wire(method: &str, target: &[u8], headers: &[(String, Bytes)], len: u64) -> Vec<u8> {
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

fn send(
    client: &mut Client,
    head: &[u8],
    body: &[u8],
    is_head: bool,
) -> Result<Answer, RequestError> {
    let broken = |error: io::Error| RequestError::Broken(error.to_string());
    let answer = smol::block_on(future::or(client.request(head, body, is_head, true), async {
        smol::Timer::after(PATIENCE).await;
        Err(io::Error::new(io::ErrorKind::TimedOut, "no response for 30 seconds"))
    }));
    let Response { status, headers, body, .. } = answer.map_err(broken)?;
    Ok(Answer { status, headers, body })
}

/// The path of an object or of the bucket.
fn path(bucket: &str, key: Option<&str>) -> String {
    match key {
        Some(key) => format!("/{bucket}/{}", encoded(key, true)),
        None => format!("/{bucket}"),
    }
}

/// Percent-encodes a text by S3's rules.
pub fn encoded(text: &str, keep_slash: bool) -> String {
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
