//! The signature chain of an `aws-chunked` body. Each signature covers the previous one, and the first covers that of
//! the request head.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/sigv4-streaming.html>

use ring::{digest, hmac};

use crate::s3::auth::canonical::{CredentialScope, EMPTY_SHA256};

#[derive(Clone)]
pub(crate) struct Chain {
    key: hmac::Key,
    /// One per line.
    context: String,
    /// The previous signature, in hexadecimal.
    previous: [u8; 64],
    /// Reused to avoid an allocation per chunk.
    text: Vec<u8>,
}

impl Chain {
    /// `seed` is the signature of the request head: 32 bytes.
    pub(crate) fn new(key: hmac::Key, date: &str, scope: &CredentialScope, seed: &[u8]) -> Self {
        let mut context = String::with_capacity(64);
        context.extend([date, "\n"]);
        context.extend(scope.parts());
        context.push('\n');
        Self { key, context, previous: hexadecimal(seed), text: Vec::new() }
    }

    /// The second part of the scope.
    pub(crate) fn region(&self) -> &str {
        self.context.split('/').nth(1).unwrap_or_default()
    }

    /// Verifies the next chunk, given its SHA-256. On success, advances the chain.
    pub(crate) fn accept_chunk(&mut self, sha256: &digest::Digest, signature: &[u8; 32]) -> bool {
        self.chunk_text(sha256);
        self.accept(signature)
    }

    /// Verifies the trailer, given the SHA-256 of its canonical form.
    pub(crate) fn accept_trailer(&mut self, sha256: &digest::Digest, signature: &[u8; 32]) -> bool {
        self.trailer_text(sha256);
        self.accept(signature)
    }

    /// Returns the signature in hexadecimal.
    pub(crate) fn sign_chunk(&mut self, sha256: &digest::Digest) -> [u8; 64] {
        self.chunk_text(sha256);
        self.sign()
    }

    /// Returns the signature in hexadecimal.
    pub(crate) fn sign_trailer(&mut self, sha256: &digest::Digest) -> [u8; 64] {
        self.trailer_text(sha256);
        self.sign()
    }

    fn chunk_text(&mut self, sha256: &digest::Digest) {
        self.begin("AWS4-HMAC-SHA256-PAYLOAD\n");
        self.text.extend_from_slice(EMPTY_SHA256.as_bytes());
        self.text.push(b'\n');
        self.text.extend_from_slice(&hexadecimal(sha256.as_ref()));
    }

    fn trailer_text(&mut self, sha256: &digest::Digest) {
        self.begin("AWS4-HMAC-SHA256-TRAILER\n");
        self.text.extend_from_slice(&hexadecimal(sha256.as_ref()));
    }

    fn begin(&mut self, kind: &str) {
        self.text.clear();
        self.text.extend_from_slice(kind.as_bytes());
        self.text.extend_from_slice(self.context.as_bytes());
        self.text.extend_from_slice(&self.previous);
        self.text.push(b'\n');
    }

    fn accept(&mut self, signature: &[u8; 32]) -> bool {
        // This comparison takes constant time.
        let holds = hmac::verify(&self.key, &self.text, signature).is_ok();
        if holds {
            self.previous = hexadecimal(signature);
        }
        holds
    }

    fn sign(&mut self) -> [u8; 64] {
        let signature = hmac::sign(&self.key, &self.text);
        self.previous = hexadecimal(signature.as_ref());
        self.previous
    }
}

impl std::fmt::Debug for Chain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Chain").field("context", &self.context).finish_non_exhaustive()
    }
}

fn hexadecimal(bytes: &[u8]) -> [u8; 64] {
    let mut text = [0; 64];
    hex::encode_to_slice(bytes, &mut text).expect("a SHA-256 has 32 bytes");
    text
}
