//! S3 requests with timeouts and retries.

use std::{
    io,
    time::{Duration, Instant},
};

use mews_base::backoff::Backoff;
use mews_http::RequestHead;
use smol::Timer;

use super::{HttpClient, HttpResponse, S3Bucket, S3Request, S3Store, with_timeout};

/// How long to retry after a 503.
const BUSY_RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// How often to try a request. With the pauses in between, a restart of the server is survived.
pub const ATTEMPTS_MAX: u32 = 7;

/// The pauses between all attempts take 31 s in total.
const BACKOFF: Backoff = Backoff::from_millis(500, 16_000);

/// The longest wait for one read or write, and the error after it.
const IO_TIMEOUT: Duration = Duration::from_mins(1);
const IO_TIMEOUT_REASON: &str = "no response for 60 seconds";

/// Repeats a request while the store answers 503. Other failures are not retried.
pub fn retry_while_busy<E>(
    mut send: impl FnMut() -> Result<HttpResponse, E>,
) -> Result<HttpResponse, E> {
    let until = Instant::now() + BUSY_RETRY_TIMEOUT;
    loop {
        let response = send()?;
        if response.status != 503 || Instant::now() > until {
            return Ok(response);
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// Waits before the next try; `attempts` counts from 0.
pub async fn back_off(attempts: u32) {
    Timer::after(BACKOFF.delay(attempts)).await;
}

/// Fails if nothing happens for too long.
async fn with_io_timeout<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match with_timeout(IO_TIMEOUT, IO_TIMEOUT_REASON, work).await {
        // This is how a blocking socket reports its timeout.
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(io::Error::new(io::ErrorKind::TimedOut, IO_TIMEOUT_REASON))
        }
        result => result,
    }
}

/// A connection to a store, for any of its keys and buckets.
pub struct S3Connection(HttpClient);

impl S3Connection {
    pub fn new(store: &S3Store) -> Self {
        Self(HttpClient::new(&store.endpoint))
    }

    /// A connection for a thread that has no other work. Its reads and writes block, which saves a
    /// timer and a turn through the reactor for each of them.
    pub fn with_blocking_io(store: &S3Store) -> Self {
        Self(HttpClient::new(&store.endpoint.with_blocking_io(IO_TIMEOUT)))
    }

    /// Sends a request and returns the whole answer, successful or not. Retries transient failures.
    pub async fn send(
        &mut self,
        bucket: &S3Bucket,
        request: &S3Request<'_>,
    ) -> Result<HttpResponse, String> {
        self.send_with_retries(&bucket.store, || bucket.build_head(request), request.body).await
    }

    /// Like [`Self::send`], for a call of the Admin API that changes nothing. `store` must have the
    /// admin token, and `target` is the encoded path and query.
    pub async fn send_admin_read(
        &mut self,
        store: &S3Store,
        target: &str,
    ) -> Result<HttpResponse, String> {
        self.send_with_retries(store, || store.build_admin_head(target), b"").await
    }

    /// Each attempt builds its own head, because a signature expires.
    async fn send_with_retries(
        &mut self,
        store: &S3Store,
        build_head: impl Fn() -> Result<RequestHead, String>,
        body: &[u8],
    ) -> Result<HttpResponse, String> {
        let mut attempts = 0;
        loop {
            let head = build_head()?;
            attempts += 1;
            let is_last = attempts == ATTEMPTS_MAX;
            match with_io_timeout(self.0.request(&head, body, true)).await {
                Ok(response) if is_last || !response.is_transient() => return Ok(response),
                Err(error) if is_last || error.kind() == io::ErrorKind::FileTooLarge => {
                    return Err(format!("{}: {error}", store.url));
                }
                // The server has closed an idle connection.
                Err(_) if attempts == 1 => {}
                Ok(_) | Err(_) => back_off(attempts - 1).await,
            }
        }
    }

    /// Sends a GET, and returns the head of the answer. [`Self::read_chunk`] returns the body of a
    /// success.
    pub async fn open_response(
        &mut self,
        bucket: &S3Bucket,
        request: &S3Request<'_>,
    ) -> io::Result<HttpResponse> {
        let head = bucket.build_head(request).map_err(io::Error::other)?;
        with_io_timeout(self.0.open_response(&head)).await
    }

    /// The next bytes of the body; `None` at its end.
    pub async fn read_chunk(&mut self) -> io::Result<Option<&[u8]>> {
        with_io_timeout(self.0.read_chunk()).await
    }

    /// Begins a request whose body follows with [`Self::write_body`].
    pub async fn begin_request(
        &mut self,
        bucket: &S3Bucket,
        request: &S3Request<'_>,
    ) -> io::Result<()> {
        let head = bucket.build_head(request).map_err(io::Error::other)?;
        with_io_timeout(self.0.begin_request(&head)).await
    }

    pub async fn write_body(&mut self, piece: &[u8]) -> io::Result<()> {
        with_io_timeout(self.0.write_body(piece)).await
    }

    /// Reads the answer to a request that was sent in pieces. `sent` is the result of sending them.
    pub async fn finish_request(&mut self, sent: io::Result<()>) -> io::Result<HttpResponse> {
        with_io_timeout(self.0.finish_request(sent)).await
    }
}
