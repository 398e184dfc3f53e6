//! Presigned requests: their targets fit into raw bytes. This code signs independently of the core,
//! so that each checks the other.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/sigv4-query-string-auth.html>

use std::{
    net::SocketAddr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use mews_core::{date, time::Timestamp};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};

use crate::{
    daemon::{ACCESS_KEY, BUCKET, Daemon, SECRET_KEY},
    wire::{RawConnection, Response},
};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// The status of an unsigned GET of `BUCKET/KEY`.
pub fn read_anonymously(daemon: &Daemon, path: &str) -> u16 {
    let host = daemon.s3();
    let mut connection = RawConnection::try_connect(host).expect("the daemon listens");
    connection.send(format!("GET /{path} HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes());
    connection.response(false, RESPONSE_TIMEOUT).expect("a response").status
}
const QUERY_ESCAPES: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const PATH_ESCAPES: &AsciiSet = &QUERY_ESCAPES.remove(b'/');

/// An access key and the bucket to use.
#[derive(Clone, Copy, Debug)]
pub struct BucketAccess<'a> {
    pub id: &'a str,
    pub secret: &'a str,
    pub bucket: &'a str,
}

/// The key and the bucket of every daemon under test.
pub(crate) const DEFAULT_ACCESS: BucketAccess<'static> =
    BucketAccess { id: ACCESS_KEY, secret: SECRET_KEY, bucket: BUCKET };

/// The target of a request for `key` in the bucket, valid for a minute. `?` and an encoded query
/// may follow `key`. The request must have `headers` (names in lower case, in order, none before
/// `host`), which are signed too.
pub fn presign_target(
    daemon: &Daemon,
    method: &str,
    key: &str,
    headers: &[(&str, &str)],
) -> String {
    DEFAULT_ACCESS.presign(daemon, method, key, headers)
}

impl BucketAccess<'_> {
    /// As [`presign_target`], with this key.
    pub fn presign(
        &self,
        daemon: &Daemon,
        method: &str,
        key: &str,
        headers: &[(&str, &str)],
    ) -> String {
        self.presign_at(daemon.s3(), method, key, headers)
    }

    /// The same for a server at this address.
    pub fn presign_at(
        &self,
        address: SocketAddr,
        method: &str,
        key: &str,
        headers: &[(&str, &str)],
    ) -> String {
        self.presign_for(SystemTime::now(), address, method, key, headers)
    }

    /// The same for a server whose clock shows this time.
    pub fn presign_for(
        &self,
        time: SystemTime,
        address: SocketAddr,
        method: &str,
        key: &str,
        headers: &[(&str, &str)],
    ) -> String {
        let since = time.duration_since(UNIX_EPOCH).expect("it is past 1970");
        let now = date::to_amz(Timestamp(
            u64::try_from(since.as_millis()).expect("before the year 9999"),
        ));
        let (key, query) = key.rsplit_once('?').unwrap_or((key, ""));
        let path = format!("/{}/{}", self.bucket, utf8_percent_encode(key, PATH_ESCAPES));
        let scope = format!("{}/mews/s3/aws4_request", &now[..8]);
        let credential = format!("{}/{scope}", self.id);
        let names: Vec<&str> =
            ["host"].into_iter().chain(headers.iter().map(|(n, _)| *n)).collect();
        let lines: String =
            headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let mut pairs = vec![
            "X-Amz-Algorithm=AWS4-HMAC-SHA256".to_owned(),
            format!("X-Amz-Credential={}", utf8_percent_encode(&credential, QUERY_ESCAPES)),
            format!("X-Amz-Date={now}"),
            "X-Amz-Expires=600".to_owned(),
            format!("X-Amz-SignedHeaders={}", names.join("%3B")),
        ];
        // The canonical form has hexadecimal digits in upper case.
        pairs.extend(query.split('&').filter(|pair| !pair.is_empty()).map(upper_escapes));
        pairs.sort();
        let query = pairs.join("&");
        let canonical = format!(
            "{method}\n{path}\n{query}\nhost:{address}\n{lines}\n{}\nUNSIGNED-PAYLOAD",
            names.join(";")
        );
        let hash = digest::digest(&digest::SHA256, canonical.as_bytes());
        let to_sign = format!("AWS4-HMAC-SHA256\n{now}\n{scope}\n{}", hex::encode(hash));
        let secret = format!("AWS4{}", self.secret).into_bytes();
        let parts = [&now[..8], "mews", "s3", "aws4_request", &to_sign];
        let signature = parts.iter().fold(secret, |key, part| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
        });
        format!("{path}?{query}&X-Amz-Signature={}", hex::encode(signature))
    }

    /// As [`send`], with this key.
    pub fn send(&self, daemon: &Daemon, method: &str, key: &str, body: &[u8]) -> Response {
        let response = self.try_send(daemon.s3(), method, key, body);
        response.unwrap_or_else(|reason| panic!("{method} {key}: {reason}"))
    }

    fn try_send(
        &self,
        address: SocketAddr,
        method: &str,
        key: &str,
        body: &[u8],
    ) -> Result<Response, String> {
        let target = self.presign_at(address, method, key, &[]);
        let length = body.len();
        let head = format!(
            "{method} {target} HTTP/1.1\r\n\
             Host: {address}\r\nContent-Length: {length}\r\n\
             Connection: close\r\n\r\n"
        );
        let mut conn = RawConnection::try_connect(address).ok_or("nobody listens")?;
        conn.send(&[head.as_bytes(), body].concat());
        let response = conn.response(method == "HEAD", RESPONSE_TIMEOUT);
        let response = response.map_err(|error| format!("{error:?}"))?;
        if response.complete { Ok(response) } else { Err("the response was cut short".to_owned()) }
    }
}

fn upper_escapes(pair: &str) -> String {
    let mut escape = -1;
    let upper = |letter: char| {
        escape = if letter == '%' { 2 } else { escape - 1 };
        if escape >= 0 { letter.to_ascii_uppercase() } else { letter }
    };
    pair.chars().map(upper).collect()
}

pub fn put(daemon: &Daemon, key: &str, body: &[u8]) -> Response {
    send(daemon, "PUT", key, body)
}

pub fn get(daemon: &Daemon, key: &str) -> Response {
    send(daemon, "GET", key, b"")
}

/// Sends a signed request on its own connection; panics without a complete response.
pub fn send(daemon: &Daemon, method: &str, key: &str, body: &[u8]) -> Response {
    DEFAULT_ACCESS.send(daemon, method, key, body)
}

/// The same, to a daemon that may be down.
///
/// # Errors
/// The reason for which there is no complete response.
pub fn try_send(
    address: SocketAddr,
    method: &str,
    key: &str,
    body: &[u8],
) -> Result<Response, String> {
    DEFAULT_ACCESS.try_send(address, method, key, body)
}

/// A connection for many signed requests.
pub struct SignedSession<'a> {
    daemon: &'a Daemon,
    wire: RawConnection,
}

impl<'a> SignedSession<'a> {
    /// A connection to `daemon`, if it listens.
    pub fn open(daemon: &'a Daemon) -> Option<Self> {
        RawConnection::try_connect(daemon.s3()).map(|conn| Self { daemon, wire: conn })
    }

    /// Sends a request and waits for its answer; `None` if that is not complete in time.
    pub fn send(
        &mut self,
        method: &str,
        key: &str,
        headers: &[(&str, &str)],
        body: &[u8],
        timeout: Duration,
    ) -> Option<Response> {
        let target = presign_target(self.daemon, method, key, headers);
        let mut head = format!("{method} {target} HTTP/1.1\r\nHost: {}\r\n", self.daemon.s3());
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        head.push_str(&format!("Content-Length: {}\r\n\r\n", body.len()));
        self.wire.send(&[head.as_bytes(), body].concat());
        let response = self.wire.response(method == "HEAD", timeout);
        response.ok().filter(|response| response.complete)
    }
}
