//! The client side of Signature V4, for tests, the load generator and other S3 clients.

use std::time::Duration;

use bytes::Bytes;
use mews_base::{
    checksum::{Algorithm, Checksum},
    date,
    time::Timestamp,
};
use mews_http::RequestHead;
use ring::{
    digest::{SHA256, digest},
    hmac,
};

use crate::{
    auth::{
        SignatureChain,
        canonical::{self, ALGORITHM, CanonicalRequest, CredentialScope},
    },
    error::S3Error,
    request::QueryParams,
};

/// Signs requests with one access key for one region.
#[derive(Clone)]
pub struct RequestSigner {
    key_id: String,
    secret: String,
    region: String,
    /// The signing key of a day takes four HMACs. Clients with thousands of requests per second
    /// reuse it.
    cached_key: Option<(String, hmac::Key)>,
}

/// How the signature covers the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PayloadSigning<'a> {
    /// The signature does not cover the body.
    Unsigned,
    /// The signature covers the SHA-256 of these bytes.
    Signed(&'a [u8]),
    /// In signed chunks, with an optional checksum in the trailer.
    Chunked(Option<Algorithm>),
    /// In unsigned chunks, with a checksum in the trailer.
    UnsignedChunked(Algorithm),
}

/// Encodes a body with `aws-chunked` framing and continues the signature chain of the request head.
#[derive(Debug)]
pub struct ChunkEncoder {
    chain: Option<SignatureChain>,
    trailer: Option<Algorithm>,
}

impl RequestSigner {
    pub fn new(
        key_id: impl Into<String>,
        secret: impl Into<String>,
        region: impl Into<String>,
    ) -> Self {
        let key_id = key_id.into();
        let secret = secret.into();
        let region = region.into();
        Self { key_id, secret, region, cached_key: None }
    }

    /// Keeps the key ID and the region.
    #[must_use]
    pub fn with_secret(self, secret: impl Into<String>) -> Self {
        Self { secret: secret.into(), cached_key: None, ..self }
    }

    /// Signs all relevant fields of the head, which must contain `host`. Adds `x-amz-date`,
    /// `x-amz-content-sha256`, `authorization` and, with a trailer, `x-amz-trailer`. Returns the
    /// framer for a chunked body. Fails if the target's query is malformed.
    pub fn sign(
        &mut self,
        head: &mut RequestHead,
        payload: PayloadSigning<'_>,
        now: Timestamp,
    ) -> Result<ChunkEncoder, S3Error> {
        let stamp = date::to_amz(now);
        let (value, trailer) = match payload {
            PayloadSigning::Unsigned => ("UNSIGNED-PAYLOAD".to_owned(), None),
            PayloadSigning::Signed(bytes) => (hex::encode(digest(&SHA256, bytes)), None),
            PayloadSigning::Chunked(None) => {
                ("STREAMING-AWS4-HMAC-SHA256-PAYLOAD".to_owned(), None)
            }
            PayloadSigning::Chunked(trailer) => {
                ("STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER".to_owned(), trailer)
            }
            PayloadSigning::UnsignedChunked(trailer) => {
                ("STREAMING-UNSIGNED-PAYLOAD-TRAILER".to_owned(), Some(trailer))
            }
        };
        if let Some(trailer) = trailer {
            let name = Bytes::from_static(trailer.header_name().as_bytes());
            head.headers.push(("x-amz-trailer".to_owned(), name));
        }
        head.headers.push(("x-amz-date".to_owned(), Bytes::from(stamp.clone())));
        head.headers.push(("x-amz-content-sha256".to_owned(), Bytes::from(value.clone())));

        let (path, query) = head.path_and_query();
        let query = QueryParams::parse(query.unwrap_or_default())?;
        let mut signed: Vec<&str> = head.headers.iter().map(|(name, _)| name.as_str()).collect();
        signed.retain(|name| {
            name.starts_with("x-amz-")
                || matches!(*name, "host" | "content-md5" | "content-type" | "range")
        });
        signed.sort_unstable();
        signed.dedup();
        let parts = CanonicalRequest {
            method: &head.method,
            path,
            query: &query,
            is_presigned: false,
            headers: &head.headers,
            signed_headers: &signed,
            payload_hash: &value,
        };
        let scope = self.scope(&stamp);
        let key = self.signing_key(&scope);
        let text = canonical::string_to_sign(&stamp, &scope, &parts.format());
        let seed = hmac::sign(&key, text.as_bytes());
        let authorization = format!(
            "{ALGORITHM} Credential={}/{scope}, SignedHeaders={}, Signature={}",
            self.key_id,
            signed.join(";"),
            hex::encode(seed)
        );
        head.headers.push(("authorization".to_owned(), Bytes::from(authorization)));
        let chain = matches!(payload, PayloadSigning::Chunked(_))
            .then(|| SignatureChain::new(key, &stamp, &scope, seed.as_ref()));
        Ok(ChunkEncoder { chain, trailer })
    }

    /// Returns the raw target of a presigned URL for `method` on `target` (a path with an optional
    /// query) at `host`. It is valid for `expires` from `now` on. Fails if the target's query is
    /// malformed.
    pub fn presign(
        &mut self,
        method: &str,
        host: &str,
        target: &str,
        expires: Duration,
        now: Timestamp,
    ) -> Result<String, S3Error> {
        let stamp = date::to_amz(now);
        let scope = self.scope(&stamp);
        let mut credential = String::new();
        canonical::uri_encode(
            &mut credential,
            format!("{}/{scope}", self.key_id).as_bytes(),
            false,
        );
        let separator = if target.contains('?') { '&' } else { '?' };
        let target = format!(
            "{target}{separator}X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={credential}&\
             X-Amz-Date={stamp}&X-Amz-Expires={}&X-Amz-SignedHeaders=host",
            expires.as_secs()
        );
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let query = QueryParams::parse(query.as_bytes())?;
        let headers = [("host".to_owned(), Bytes::copy_from_slice(host.as_bytes()))];
        let parts = CanonicalRequest {
            method,
            path: path.as_bytes(),
            query: &query,
            is_presigned: true,
            headers: &headers,
            signed_headers: &["host"],
            payload_hash: "UNSIGNED-PAYLOAD",
        };
        let text = canonical::string_to_sign(&stamp, &scope, &parts.format());
        let signature = hmac::sign(&self.signing_key(&scope), text.as_bytes());
        Ok(format!("{target}&X-Amz-Signature={}", hex::encode(signature)))
    }

    fn scope(&self, stamp: &str) -> CredentialScope {
        CredentialScope {
            day: stamp[..8].to_owned(),
            region: self.region.clone(),
            service: "s3".to_owned(),
        }
    }

    fn signing_key(&mut self, scope: &CredentialScope) -> hmac::Key {
        if let Some((day, key)) = &self.cached_key
            && *day == scope.day
        {
            return key.clone();
        }
        let key = canonical::signing_key(&self.secret, scope);
        self.cached_key = Some((scope.day.clone(), key.clone()));
        key
    }
}

impl std::fmt::Debug for RequestSigner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Signer")
            .field("key_id", &self.key_id)
            .field("region", &self.region)
            .finish_non_exhaustive()
    }
}

impl ChunkEncoder {
    /// Encodes the whole `body` in chunks of `chunk` bytes. Returns it unchanged if the head was
    /// not signed for chunks.
    pub fn encode(mut self, body: &[u8], chunk: usize) -> Vec<u8> {
        assert!(chunk > 0, "a chunk of no bytes ends the body");
        if self.chain.is_none() && self.trailer.is_none() {
            return body.to_vec();
        }
        let mut out = Vec::with_capacity(body.len() + (body.len() / chunk + 2) * 100);
        for piece in body.chunks(chunk) {
            self.write_chunk_header(&mut out, piece);
            out.extend_from_slice(piece);
            out.extend_from_slice(b"\r\n");
        }
        self.write_chunk_header(&mut out, b"");
        if let Some(algorithm) = self.trailer {
            let checksum: Checksum = mews_domain::digest::compute_checksum(algorithm, body);
            let line = format!("{}:{}", algorithm.header_name(), checksum.to_base64(None));
            out.extend_from_slice(line.as_bytes());
            out.extend_from_slice(b"\r\n");
            if let Some(chain) = &mut self.chain {
                let signature =
                    chain.sign_trailer(&digest(&SHA256, format!("{line}\n").as_bytes()));
                out.extend_from_slice(b"x-amz-trailer-signature:");
                out.extend_from_slice(&signature);
                out.extend_from_slice(b"\r\n");
            }
        }
        out.extend_from_slice(b"\r\n");
        out
    }

    fn write_chunk_header(&mut self, out: &mut Vec<u8>, piece: &[u8]) {
        out.extend_from_slice(format!("{:x}", piece.len()).as_bytes());
        if let Some(chain) = &mut self.chain {
            out.extend_from_slice(b";chunk-signature=");
            out.extend_from_slice(&chain.sign_chunk(&digest(&SHA256, piece)));
        }
        out.extend_from_slice(b"\r\n");
    }
}
