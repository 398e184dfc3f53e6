//! Signed requests to an S3 store, with retries.

use std::{cell::RefCell, future::Future, io, time::Duration};

use bytes::Bytes;
use mews_core::{
    http::RequestHead,
    s3::{
        date,
        sign::{Payload, Signer},
    },
    time::Timestamp,
};
use smol::{Timer, future::FutureExt};

use crate::{
    bench::{
        Failure,
        client::{Client, Endpoint, Response},
        load::wall,
        target,
    },
    doctor::session::{element, encoded, wire},
};

/// How long to wait for the next bytes.
const PATIENCE: Duration = Duration::from_secs(60);

/// How often to try a request. With the pauses in between, a restart of the server is survived.
pub const TRIES: u32 = 7;

/// The pause after the first failure. It doubles with each further one: 31 s in total.
const PAUSE: Duration = Duration::from_millis(500);

/// An S3 endpoint and an access key.
pub struct Store {
    /// As given by the user.
    pub url: String,
    pub endpoint: Endpoint,
    host: String,
    region: String,
    signer: RefCell<Signer>,
}

impl Store {
    pub fn new(url: &str, id: &str, secret: &str, region: &str) -> Result<Self, Failure> {
        let (endpoint, host) = target::locate(url)?;
        let signer = RefCell::new(Signer::new(id, secret, region));
        Ok(Self { url: url.to_owned(), endpoint, host, region: region.to_owned(), signer })
    }

    /// The same store with another key.
    pub fn with_key(&self, id: &str, secret: &str) -> Self {
        Self {
            url: self.url.clone(),
            endpoint: self.endpoint.clone(),
            host: self.host.clone(),
            region: self.region.clone(),
            signer: RefCell::new(Signer::new(id, secret, &*self.region)),
        }
    }

    /// Signs for the region that the store demands, if it demands another one.
    pub async fn learn_region(&mut self, id: &str, secret: &str) -> Result<(), String> {
        let answer = Connection::new(self).ask(self, &Request::new("GET", "", None)).await?;
        let text = answer.text();
        let wanted = element(&text, "Region").filter(|region| !region.is_empty());
        if let Some(region) = wanted.filter(|_| !answer.ok()) {
            self.region = region.to_owned();
            *self.signer.borrow_mut() = Signer::new(id, secret, region);
        }
        Ok(())
    }

    /// The signed head of a request with a body of this length.
    fn head(&self, request: &Request<'_>, len: u64) -> Result<Vec<u8>, String> {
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
        let payload = if is_whole { Payload::Signed(request.body) } else { Payload::Unsigned };
        let signed = self.signer.borrow_mut().sign(&mut head, payload, wall());
        signed.map_err(|error| error.to_string())?;
        Ok(wire(&head.method, &head.target, &head.headers, len))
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
        let mut path = format!("/{}", encoded(self.bucket, true));
        if let Some(key) = self.key {
            path.push('/');
            path.push_str(&encoded(key, true));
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
pub struct Answer(pub Response);

impl Answer {
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.0.headers.iter();
        headers.find(|(each, _)| each == name).map(|(_, value)| value.as_str())
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.body).into_owned()
    }

    pub fn ok(&self) -> bool {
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
        element(&self.text(), "Code").unwrap_or_default().to_owned()
    }

    /// The error as text.
    pub fn error(&self) -> String {
        let text = self.text();
        let part = |name| element(&text, name).unwrap_or_default();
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
    pub fn done(self) -> Result<Self, String> {
        if self.ok() { Ok(self) } else { Err(self.error()) }
    }
}

/// Fails if nothing happens for too long.
async fn patient<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = async {
        Timer::after(PATIENCE).await;
        Err(io::Error::new(io::ErrorKind::TimedOut, "no response for 60 seconds"))
    };
    work.or(late).await
}

/// Waits before the next try; `tried` counts from 0.
pub async fn pause(tried: u32) {
    Timer::after(PAUSE * 2_u32.saturating_pow(tried)).await;
}

/// A connection to a store, for any of its keys.
pub struct Connection(Client);

impl Connection {
    pub fn new(store: &Store) -> Self {
        Self(Client::new(store.endpoint.clone()))
    }

    /// Sends a request and returns the whole answer, successful or not. Retries transient failures.
    pub async fn ask(&mut self, store: &Store, request: &Request<'_>) -> Result<Answer, String> {
        let mut tried = 0;
        loop {
            let head = store.head(request, request.body.len() as u64)?;
            let is_head = request.method == "HEAD";
            let answer = patient(self.0.request(&head, request.body, is_head, true)).await;
            let answer = answer.map(Answer);
            tried += 1;
            match answer {
                Ok(answer) if !answer.is_transient() || tried == TRIES => return Ok(answer),
                Err(error) if tried == TRIES => return Err(format!("{}: {error}", store.url)),
                // The server has closed an idle connection.
                Err(_) if tried == 1 => {}
                Ok(_) | Err(_) => pause(tried - 1).await,
            }
        }
    }

    /// Sends a GET, and returns the head of the answer. [`Self::piece`] returns the body of a success.
    pub async fn open(&mut self, store: &Store, request: &Request<'_>) -> io::Result<Answer> {
        let head = store.head(request, 0).map_err(io::Error::other)?;
        let mut answer = Answer(patient(self.0.open(&head, false)).await?);
        if !answer.ok() {
            while let Some(piece) = self.piece().await? {
                answer.0.body.extend_from_slice(piece);
            }
        }
        Ok(answer)
    }

    /// The next bytes of the body; `None` at its end.
    pub async fn piece(&mut self) -> io::Result<Option<&[u8]>> {
        patient(self.0.piece()).await
    }

    /// Begins a request with a body of `len` bytes, which follow with [`Self::write`].
    pub async fn begin(
        &mut self,
        store: &Store,
        request: &Request<'_>,
        len: u64,
    ) -> io::Result<()> {
        let head = store.head(request, len).map_err(io::Error::other)?;
        patient(self.0.begin(&head)).await
    }

    pub async fn write(&mut self, piece: &[u8]) -> io::Result<()> {
        patient(self.0.write(piece)).await
    }

    /// Reads the answer to a request that was sent in pieces. `sent` is the result of sending them.
    pub async fn finish(&mut self, sent: io::Result<()>) -> io::Result<Answer> {
        patient(self.0.finish(sent)).await.map(Answer)
    }
}
