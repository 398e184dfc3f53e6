//! Signed requests to an S3 store, with retries.

use std::{cell::RefCell, future::Future, io, time::Duration};

use bytes::Bytes;
use mews_core::{
    http::RequestHead,
    s3::{
        date,
        sign::{PayloadSigning, RequestSigner},
    },
    time::Timestamp,
};
use smol::{Timer, future::FutureExt};

use crate::{
    bench::{
        ToolError,
        client::{Endpoint, HttpClient, HttpResponse},
        load::wall_clock,
        target,
    },
    doctor::session::{encode_head, find_element, uri_encode},
};

/// How long to wait for the next bytes.
const IO_TIMEOUT: Duration = Duration::from_secs(60);

/// How often to try a request. With the pauses in between, a restart of the server is survived.
pub const ATTEMPTS_MAX: u32 = 7;

/// The pause after the first failure. It doubles with each further one: 31 s in total.
const FIRST_BACKOFF: Duration = Duration::from_millis(500);

/// An S3 endpoint and an access key.
pub struct S3Store {
    /// As given by the user.
    pub url: String,
    pub endpoint: Endpoint,
    host: String,
    region: String,
    signer: RefCell<RequestSigner>,
}

impl S3Store {
    pub fn new(url: &str, id: &str, secret: &str, region: &str) -> Result<Self, ToolError> {
        let (endpoint, host) = target::resolve_endpoint(url)?;
        let signer = RefCell::new(RequestSigner::new(id, secret, region));
        Ok(Self { url: url.to_owned(), endpoint, host, region: region.to_owned(), signer })
    }

    /// The same store with another key.
    pub fn with_key(&self, id: &str, secret: &str) -> Self {
        Self {
            url: self.url.clone(),
            endpoint: self.endpoint.clone(),
            host: self.host.clone(),
            region: self.region.clone(),
            signer: RefCell::new(RequestSigner::new(id, secret, &*self.region)),
        }
    }

    /// Signs for the region that the store demands, if it demands another one.
    pub async fn detect_region(&mut self, id: &str, secret: &str) -> Result<(), String> {
        let response = S3Connection::new(self).send(self, &Request::new("GET", "", None)).await?;
        let text = response.text();
        let wanted = find_element(&text, "Region").filter(|region| !region.is_empty());
        if let Some(region) = wanted.filter(|_| !response.is_success()) {
            self.region = region.to_owned();
            *self.signer.borrow_mut() = RequestSigner::new(id, secret, region);
        }
        Ok(())
    }

    /// The signed head of a request with a body of this length.
    fn sign_head(&self, request: &Request<'_>, len: u64) -> Result<Vec<u8>, String> {
        let path = request.path();
        let host = Bytes::copy_from_slice(self.host.as_bytes());
        let mut head = RequestHead {
            method: request.method.to_owned(),
            target: path.into_bytes(),
            headers: vec![("host".to_owned(), host)],
            body_len: Some(len),
            peer: String::new(),
            is_secure: false,
        };
        let own = request.headers.iter();
        head.headers.extend(own.map(|(name, value)| (name.clone(), Bytes::from(value.clone()))));
        let is_whole = len == request.body.len() as u64;
        let payload =
            if is_whole { PayloadSigning::Signed(request.body) } else { PayloadSigning::Unsigned };
        let signed = self.signer.borrow_mut().sign(&mut head, payload, wall_clock());
        signed.map_err(|error| error.to_string())?;
        Ok(encode_head(&head.method, &head.target, &head.headers, len))
    }
}

/// A request to build.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    method: &'static str,
    bucket: &'a str,
    key: Option<&'a str>,
    query: String,
    headers: Vec<(String, String)>,
    body: &'a [u8],
}

impl<'a> Request<'a> {
    /// A request for the store (without a bucket), a bucket or an object.
    pub fn new(method: &'static str, bucket: &'a str, key: Option<&'a str>) -> Self {
        Self { method, bucket, key, query: String::new(), headers: Vec::new(), body: b"" }
    }

    /// Sets the query, which must be encoded.
    pub fn query(mut self, query: impl Into<String>) -> Self {
        self.query = query.into();
        self
    }

    pub fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    pub fn headers(mut self, headers: impl IntoIterator<Item = (String, String)>) -> Self {
        self.headers.extend(headers);
        self
    }

    pub fn body(mut self, body: &'a [u8]) -> Self {
        self.body = body;
        self
    }

    fn path(&self) -> String {
        let mut path = format!("/{}", uri_encode(self.bucket, true));
        if let Some(key) = self.key {
            path.push('/');
            path.push_str(&uri_encode(key, true));
        }
        if !self.query.is_empty() {
            path.push('?');
            path.push_str(&self.query);
        }
        path
    }
}

/// The answer of a store.
#[derive(Clone, Debug, Default)]
pub struct S3Response(pub HttpResponse);

impl S3Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.0.headers.iter();
        headers.find(|(each, _)| each == name).map(|(_, value)| value.as_str())
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.body).into_owned()
    }

    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.0.status)
    }

    pub fn status(&self) -> u16 {
        self.0.status
    }

    /// The entity tag, without quotes.
    pub fn etag(&self) -> String {
        self.header("etag").unwrap_or_default().trim_matches('"').to_owned()
    }

    /// The length of the object, or of the part.
    pub fn len(&self) -> Option<u64> {
        self.header("content-length")?.parse().ok()
    }

    pub fn modified(&self) -> Option<Timestamp> {
        date::parse_http(self.header("last-modified")?.as_bytes())
    }

    /// The code in an error document.
    pub fn code(&self) -> String {
        find_element(&self.text(), "Code").unwrap_or_default().to_owned()
    }

    /// The error as text.
    pub fn error_text(&self) -> String {
        let text = self.text();
        let part = |name| find_element(&text, name).unwrap_or_default();
        let words =
            [self.0.status.to_string(), part("Code").to_owned(), part("Message").to_owned()];
        words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
    }

    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        // SlowDown, InternalError, timeouts. A 501 is permanent.
        matches!(self.0.status, 408 | 429 | 500 | 502 | 503 | 504)
            || self.code() == "RequestTimeout"
    }

    /// The answer if it is a success.
    pub fn require_success(self) -> Result<Self, String> {
        if self.is_success() { Ok(self) } else { Err(self.error_text()) }
    }
}

/// Fails if nothing happens for too long.
async fn with_timeout<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = async {
        Timer::after(IO_TIMEOUT).await;
        Err(io::Error::new(io::ErrorKind::TimedOut, "no response for 60 seconds"))
    };
    work.or(late).await
}

/// Waits before the next try; `attempts` counts from 0.
pub async fn back_off(attempts: u32) {
    Timer::after(FIRST_BACKOFF * 2_u32.saturating_pow(attempts)).await;
}

/// A connection to a store, for any of its keys.
pub struct S3Connection(HttpClient);

impl S3Connection {
    pub fn new(store: &S3Store) -> Self {
        Self(HttpClient::new(store.endpoint.clone()))
    }

    /// Sends a request and returns the whole answer, successful or not. Retries transient failures.
    pub async fn send(
        &mut self,
        store: &S3Store,
        request: &Request<'_>,
    ) -> Result<S3Response, String> {
        let mut attempts = 0;
        loop {
            let head = store.sign_head(request, request.body.len() as u64)?;
            let is_head = request.method == "HEAD";
            let response = with_timeout(self.0.request(&head, request.body, is_head, true)).await;
            let response = response.map(S3Response);
            attempts += 1;
            match response {
                Ok(response) if !response.is_transient() || attempts == ATTEMPTS_MAX => {
                    return Ok(response);
                }
                Err(error) if attempts == ATTEMPTS_MAX => {
                    return Err(format!("{}: {error}", store.url));
                }
                // The server has closed an idle connection.
                Err(_) if attempts == 1 => {}
                Ok(_) | Err(_) => back_off(attempts - 1).await,
            }
        }
    }

    /// Sends a GET, and returns the head of the answer. [`Self::read_chunk`] returns the body of a success.
    pub async fn open_response(
        &mut self,
        store: &S3Store,
        request: &Request<'_>,
    ) -> io::Result<S3Response> {
        let head = store.sign_head(request, 0).map_err(io::Error::other)?;
        let mut response = S3Response(with_timeout(self.0.open_response(&head, false)).await?);
        if !response.is_success() {
            while let Some(piece) = self.read_chunk().await? {
                response.0.body.extend_from_slice(piece);
            }
        }
        Ok(response)
    }

    /// The next bytes of the body; `None` at its end.
    pub async fn read_chunk(&mut self) -> io::Result<Option<&[u8]>> {
        with_timeout(self.0.read_chunk()).await
    }

    /// Begins a request with a body of `len` bytes, which follow with [`Self::write_body`].
    pub async fn begin_request(
        &mut self,
        store: &S3Store,
        request: &Request<'_>,
        len: u64,
    ) -> io::Result<()> {
        let head = store.sign_head(request, len).map_err(io::Error::other)?;
        with_timeout(self.0.begin_request(&head)).await
    }

    pub async fn write_body(&mut self, piece: &[u8]) -> io::Result<()> {
        with_timeout(self.0.write_body(piece)).await
    }

    /// Reads the answer to a request that was sent in pieces. `sent` is the result of sending them.
    pub async fn finish_request(&mut self, sent: io::Result<()>) -> io::Result<S3Response> {
        with_timeout(self.0.finish_request(sent)).await.map(S3Response)
    }
}
