//! A builder of S3 requests, and their recorded responses.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;

use super::{HOST, KEY_ID, SECRET};
use crate::{
    domain::digest,
    http::RequestHead,
    s3::sign::{self, RequestSigner},
    time::Timestamp,
};

/// Builds an S3 request. It is signed with the test key by default.
#[derive(Clone, Debug)]
pub struct Req {
    method: String,
    target: String,
    headers: Vec<(String, Bytes)>,
    body: Bytes,
    disconnect_at: Option<usize>,
    is_signed: bool,
    payload: PayloadKind,
    credentials: (String, String),
    framing: LengthFraming,
    peer: &'static str,
    is_http_1_0: bool,
}

/// How a request marks the end of its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LengthFraming {
    Length,
    Chunked,
    None,
}

#[derive(Clone, Copy, Debug)]
enum PayloadKind {
    Unsigned,
    Chunked,
}

/// A recorded HTTP response.
#[derive(Clone, Debug, Default)]
pub struct Reply {
    /// The status; 0 without a response. The failure of an early answer replaces it.
    pub status: u16,
    pub headers: Vec<(String, Vec<u8>)>,
    /// The body's length as declared.
    pub len: u64,
    pub body: Vec<u8>,
    /// Whether an early answer lacks its end. Once the task has ended, the connection is broken.
    pub is_unfinished: bool,
    /// Exactly one is correct.
    pub response_count: usize,
}

impl Req {
    /// A request without a body.
    pub fn new(method: &str, target: &str) -> Self {
        Self {
            method: method.to_owned(),
            target: target.to_owned(),
            headers: vec![("host".to_owned(), Bytes::from_static(HOST.as_bytes()))],
            body: Bytes::new(),
            disconnect_at: None,
            is_signed: true,
            payload: PayloadKind::Unsigned,
            credentials: (KEY_ID.to_owned(), SECRET.to_owned()),
            framing: LengthFraming::Length,
            peer: "192.0.2.1:4242",
            is_http_1_0: false,
        }
    }

    pub fn get(target: &str) -> Self {
        Self::new("GET", target)
    }

    pub fn put(target: &str, body: impl Into<Bytes>) -> Self {
        Self::new("PUT", target).body(body)
    }

    /// Sets the lifecycle rules of the bucket called `bucket`.
    pub fn put_lifecycle(rules: &str) -> Self {
        let document = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
        Self::put("/bucket?lifecycle", document).with_md5()
    }

    /// Adds a header field.
    #[must_use]
    pub fn header(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.headers.push((name.to_owned(), Bytes::copy_from_slice(value.as_ref())));
        self
    }

    /// Adds the MD5 of the body, which some operations require.
    #[must_use]
    pub fn with_md5(self) -> Self {
        let digest = STANDARD.encode(digest::md5(&self.body));
        self.header("content-md5", digest)
    }

    /// Replaces the Host header.
    #[must_use]
    pub fn host(mut self, host: &str) -> Self {
        self.headers.retain(|(name, _)| name != "host");
        self.header("host", host)
    }

    /// Sets the client's address and port.
    #[must_use]
    pub fn peer(self, peer: &'static str) -> Self {
        Self { peer, ..self }
    }

    #[must_use]
    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    pub fn into_body(self) -> Bytes {
        self.body
    }

    /// The client disconnects after this many bytes of the body, or at the end of a shorter one.
    #[must_use]
    pub fn disconnect_at(mut self, after: usize) -> Self {
        self.disconnect_at = Some(after);
        self
    }

    /// Without a signature.
    #[must_use]
    pub fn anonymous(mut self) -> Self {
        self.is_signed = false;
        self
    }

    /// With the body in signed chunks.
    #[must_use]
    pub fn chunked(mut self) -> Self {
        self.payload = PayloadKind::Chunked;
        self
    }

    /// With a body in chunks, whose length is not declared.
    #[must_use]
    pub fn without_length(mut self) -> Self {
        self.framing = LengthFraming::Chunked;
        self
    }

    /// With neither `Content-Length` nor `Transfer-Encoding`.
    #[must_use]
    pub fn unframed(mut self) -> Self {
        self.framing = LengthFraming::None;
        self
    }

    /// Sent over HTTP/1.0.
    #[must_use]
    pub fn http_1_0(self) -> Self {
        Self { is_http_1_0: true, ..self }
    }

    /// Signed with another key.
    #[must_use]
    pub fn key(mut self, id: &str, secret: &str) -> Self {
        self.credentials = (id.to_owned(), secret.to_owned());
        self
    }

    pub fn into_head(self, now: Timestamp) -> (RequestHead, Bytes, Option<usize>) {
        let mut head = RequestHead {
            method: self.method,
            target: self.target.into_bytes(),
            headers: self.headers,
            body_len: (self.framing != LengthFraming::Chunked).then_some(self.body.len() as u64),
            peer: self.peer.to_owned(),
            is_secure: false,
            is_http_1_0: self.is_http_1_0,
        };
        let mut body = self.body;
        if self.is_signed {
            let (id, secret) = self.credentials;
            let mut signer = RequestSigner::new(id, secret, "mews");
            let payload = match self.payload {
                PayloadKind::Unsigned => sign::PayloadSigning::Unsigned,
                PayloadKind::Chunked => {
                    let len = body.len().to_string();
                    head.headers.push(("x-amz-decoded-content-length".to_owned(), len.into()));
                    sign::PayloadSigning::Chunked(None)
                }
            };
            let framer = signer.sign(&mut head, payload, now).expect("a target that can be read");
            if matches!(self.payload, PayloadKind::Chunked) {
                body = framer.encode(&body, 64).into();
                head.body_len = Some(body.len() as u64);
            }
        }
        if let Some(len) = head.body_len.filter(|_| self.framing == LengthFraming::Length) {
            head.headers.push(("content-length".to_owned(), len.to_string().into()));
        }
        (head, body, self.disconnect_at)
    }
}

impl Reply {
    /// The first value of a header field, as text.
    pub fn header(&self, name: &str) -> Option<&str> {
        let (_, value) = self.headers.iter().find(|(each, _)| each == name)?;
        std::str::from_utf8(value).ok()
    }

    /// The body as text.
    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).expect("a body in UTF-8")
    }

    /// The content of the first XML element of that name.
    pub fn element(&self, name: &str) -> Option<&str> {
        let (_, rest) = self.text().split_once(&format!("<{name}>"))?;
        Some(rest.split_once(&format!("</{name}>"))?.0)
    }

    /// The contents of all XML elements of that name.
    pub fn elements(&self, name: &str) -> Vec<&str> {
        let pieces = self.text().split(&format!("<{name}>")).skip(1).collect::<Vec<_>>();
        let end = format!("</{name}>");
        pieces.into_iter().map(|piece| piece.split(&end).next().unwrap_or_default()).collect()
    }

    /// Status and error code (or nothing), as in `404 NoSuchKey`.
    pub fn outcome(&self) -> String {
        let code = if self.status >= 400 { self.element("Code") } else { None };
        match code {
            Some(code) => format!("{} {code}", self.status),
            None => self.status.to_string(),
        }
    }
}
