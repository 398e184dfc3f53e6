//! The requests of the probes to their bucket.

use std::{collections::BTreeSet, sync::Barrier, time::Duration};

use mews_base::time::Timestamp;
use mews_http::RequestHead;
use mews_s3::sign::PayloadSigning;

use crate::{
    client::{
        HttpClient, HttpResponse, S3Bucket, S3Request, retry_while_busy, wall_clock, with_timeout,
    },
    failure::Failure,
};

/// How long a presigned URL is valid.
pub const PRESIGNED_LIFETIME: Duration = Duration::from_mins(1);

/// The reason for which a probe cannot continue.
#[derive(Debug)]
pub enum RequestError {
    /// The store has returned this error.
    Refused(HttpResponse),
    /// There is no answer.
    Broken(String),
}

impl From<String> for RequestError {
    fn from(reason: String) -> Self {
        Self::Broken(reason)
    }
}

/// A response with any status, or the reason why there is none.
type SendResult = Result<HttpResponse, String>;

/// The response if it is a success.
pub fn require_success(response: HttpResponse) -> Result<HttpResponse, RequestError> {
    if response.is_success() { Ok(response) } else { Err(RequestError::Refused(response)) }
}

/// The bucket of the probes.
pub struct Session {
    pub bucket: S3Bucket,
    prefix: String,
    own_bucket: bool,
    client: HttpClient,
    /// All keys that may exist.
    keys: BTreeSet<String>,
}

impl Session {
    /// Opens the bucket. Creates it if `own_bucket` is set.
    pub fn open(bucket: S3Bucket, prefix: String, own_bucket: bool) -> Result<Self, Failure> {
        let url = bucket.store.url.clone();
        let name = bucket.name.clone();
        let client = HttpClient::new(&bucket.store.endpoint);
        let mut session = Self { bucket, prefix, own_bucket, client, keys: BTreeSet::new() };
        let reason = match session.send(S3Request::bucket(if own_bucket { "PUT" } else { "HEAD" }))
        {
            Ok(response) if response.is_success() => return Ok(session),
            Ok(response) if own_bucket => format!(
                "cannot create the bucket {name}: {}. To use an existing bucket, add --bucket",
                response.summary()
            ),
            Ok(response) => format!("cannot use the bucket {name}: {}", response.summary()),
            Err(reason) => format!("{reason}. Check that the server runs"),
        };
        Err(Failure::Failed(format!("{url}: {reason}")))
    }

    /// A key of this session. Its object is deleted at the end.
    pub fn register_key(&mut self, name: &str) -> String {
        let key = format!("{}{name}", self.prefix);
        self.keys.insert(key.clone());
        key
    }

    /// Puts an object. Returns its key.
    pub fn create_object(&mut self, name: &str, body: &[u8]) -> Result<String, RequestError> {
        let key = self.register_key(name);
        self.require(S3Request::put(&key, body))?;
        Ok(key)
    }

    /// The body of an object that must exist.
    pub fn read_object(&mut self, key: &str) -> Result<Vec<u8>, RequestError> {
        Ok(self.require(S3Request::object("GET", key))?.body)
    }

    /// Sends a request. Retries while the store is busy.
    pub fn send(&mut self, request: S3Request<'_>) -> SendResult {
        retry_while_busy(|| sign_and_send(&mut self.client, &self.bucket, &request))
    }

    /// Sends a request that must succeed.
    pub fn require(&mut self, request: S3Request<'_>) -> Result<HttpResponse, RequestError> {
        require_success(self.send(request)?)
    }

    /// Puts an object in `aws-chunked` encoding. `change` modifies the encoded body after signing.
    pub fn put_chunked(
        &mut self,
        key: &str,
        body: &[u8],
        signing: PayloadSigning<'_>,
        change: fn(&mut [u8]),
    ) -> SendResult {
        let request = S3Request::put(key, body).header("content-encoding", "aws-chunked");
        let request = request.header("x-amz-decoded-content-length", body.len().to_string());
        let request = request.signing(signing);
        retry_while_busy(|| {
            let (mut head, encoder) = self.bucket.sign(&request)?;
            let mut encoded = encoder.encode(body, 64 << 10);
            change(&mut encoded);
            head.body_len = Some(encoded.len() as u64);
            send_raw(&mut self.client, &head, &encoded)
        })
    }

    pub fn send_with_wrong_secret(&mut self, request: &S3Request<'_>) -> SendResult {
        let store = self.bucket.store.with_secret("another secret than the right one");
        sign_and_send(&mut self.client, &store.bucket(&self.bucket.name), request)
    }

    /// Sends the same request concurrently on several connections, each with its own body.
    pub fn send_concurrently(
        &self,
        request: &S3Request<'_>,
        bodies: &[String],
    ) -> Result<Vec<HttpResponse>, String> {
        let ready = &Barrier::new(bodies.len());
        std::thread::scope(|scope| {
            let mut threads = Vec::new();
            for body in bodies {
                let bucket = self.bucket.clone();
                let request = request.clone().body(body.as_bytes());
                threads.push(scope.spawn(move || {
                    let mut client = HttpClient::new(&bucket.store.endpoint);
                    // A first request, so that the connections are established.
                    let warm = sign_and_send(&mut client, &bucket, &S3Request::bucket("HEAD"));
                    ready.wait();
                    warm.and_then(|_| sign_and_send(&mut client, &bucket, &request))
                }));
            }
            let panicked = |_| Err("a thread panicked".to_owned());
            let joined: Vec<_> = threads.into_iter().map(|thread| thread.join()).collect();
            joined.into_iter().map(|result| result.unwrap_or_else(panicked)).collect()
        })
    }

    /// The encoded target of an object.
    pub fn object_path(&self, key: &str) -> String {
        self.bucket.build_target(&S3Request::object("GET", key))
    }

    /// Sends a request to this target without a signature in the header.
    pub fn send_unsigned(&mut self, method: &str, target: String, body: &[u8]) -> SendResult {
        let head = self.bucket.store.server.build_head(method, target, Some(body.len() as u64));
        send_raw(&mut self.client, &head, body)
    }

    /// The target of a presigned URL for an object, created some time ago.
    pub fn presign(
        &self,
        method: &'static str,
        key: &str,
        ago: Duration,
    ) -> Result<String, String> {
        let ago = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
        let start = Timestamp(wall_clock().0.saturating_sub(ago));
        self.bucket.presign(&S3Request::object(method, key), start, PRESIGNED_LIFETIME)
    }

    /// Deletes all objects, and the bucket if the session has created it.
    pub fn clean_up(&mut self) -> Result<(), Failure> {
        let mut failures = Vec::new();
        let mut record = |what: &str, result: SendResult| match result {
            Ok(response) if response.is_success() => {}
            Ok(response) => failures.push(format!("{what}: {}", response.summary())),
            Err(reason) => failures.push(format!("{what}: {:?}", RequestError::Broken(reason))),
        };
        for key in std::mem::take(&mut self.keys) {
            let request = S3Request::object("DELETE", &key);
            // With versioning, a plain DELETE would only add a delete marker. Without, a server may
            // refuse the parameter.
            if self.require(request.clone().query("versionId=null")).is_err() {
                match self.send(request) {
                    Ok(response) if response.status == 404 => {}
                    result => record(&key, result),
                }
            }
        }
        if self.own_bucket {
            record("the bucket", self.send(S3Request::bucket("DELETE")));
        }
        if failures.is_empty() {
            return Ok(());
        }
        let bucket = &self.bucket.name;
        Err(Failure::Failed(format!("cannot delete from {bucket}: {}", failures.join(", "))))
    }
}

fn sign_and_send(
    client: &mut HttpClient,
    bucket: &S3Bucket,
    request: &S3Request<'_>,
) -> SendResult {
    send_raw(client, &bucket.sign(request)?.0, request.body)
}

fn send_raw(client: &mut HttpClient, head: &RequestHead, body: &[u8]) -> SendResult {
    let response = client.request(head, body, true);
    let response = with_timeout(Duration::from_secs(30), "no response for 30 seconds", response);
    smol::block_on(response).map_err(|error| error.to_string())
}
