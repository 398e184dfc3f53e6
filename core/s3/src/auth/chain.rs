//! The signature chain of an `aws-chunked` body. Each signature covers the previous one, and the
//! first covers that of the request head.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/sigv4-streaming.html>

use ring::{digest, hmac};

use crate::auth::canonical::{CredentialScope, EMPTY_SHA256};

#[derive(Clone)]
pub(crate) struct SignatureChain {
    key: hmac::Key,
    /// One per line.
    date_and_scope: String,
    /// The previous signature, in hexadecimal.
    previous: [u8; 64],
    /// Reused to avoid an allocation per chunk.
    string_to_sign: Vec<u8>,
}

impl SignatureChain {
    /// `seed` is the signature of the request head: 32 bytes.
    pub(crate) fn new(key: hmac::Key, date: &str, scope: &CredentialScope, seed: &[u8]) -> Self {
        let mut date_and_scope = String::with_capacity(64);
        date_and_scope.extend([date, "\n"]);
        date_and_scope.extend(scope.parts());
        date_and_scope.push('\n');
        Self { key, date_and_scope, previous: to_hex(seed), string_to_sign: Vec::new() }
    }

    /// The second part of the scope.
    pub(crate) fn region(&self) -> &str {
        self.date_and_scope.split('/').nth(1).unwrap_or_default()
    }

    /// Verifies the next chunk, given its SHA-256. On success, advances the chain.
    pub(crate) fn verify_chunk(&mut self, sha256: &digest::Digest, signature: &[u8; 32]) -> bool {
        self.prepare_chunk(sha256);
        self.verify(signature)
    }

    /// Verifies the trailer, given the SHA-256 of its canonical form.
    pub(crate) fn verify_trailer(&mut self, sha256: &digest::Digest, signature: &[u8; 32]) -> bool {
        self.prepare_trailer(sha256);
        self.verify(signature)
    }

    /// Returns the signature in hexadecimal.
    pub(crate) fn sign_chunk(&mut self, sha256: &digest::Digest) -> [u8; 64] {
        self.prepare_chunk(sha256);
        self.sign()
    }

    /// Returns the signature in hexadecimal.
    pub(crate) fn sign_trailer(&mut self, sha256: &digest::Digest) -> [u8; 64] {
        self.prepare_trailer(sha256);
        self.sign()
    }

    fn prepare_chunk(&mut self, sha256: &digest::Digest) {
        self.start_string("AWS4-HMAC-SHA256-PAYLOAD\n");
        self.string_to_sign.extend_from_slice(EMPTY_SHA256.as_bytes());
        self.string_to_sign.push(b'\n');
        self.string_to_sign.extend_from_slice(&to_hex(sha256.as_ref()));
    }

    fn prepare_trailer(&mut self, sha256: &digest::Digest) {
        self.start_string("AWS4-HMAC-SHA256-TRAILER\n");
        self.string_to_sign.extend_from_slice(&to_hex(sha256.as_ref()));
    }

    fn start_string(&mut self, kind: &str) {
        self.string_to_sign.clear();
        self.string_to_sign.extend_from_slice(kind.as_bytes());
        self.string_to_sign.extend_from_slice(self.date_and_scope.as_bytes());
        self.string_to_sign.extend_from_slice(&self.previous);
        self.string_to_sign.push(b'\n');
    }

    fn verify(&mut self, signature: &[u8; 32]) -> bool {
        // This comparison takes constant time.
        let is_valid = hmac::verify(&self.key, &self.string_to_sign, signature).is_ok();
        if is_valid {
            self.previous = to_hex(signature);
        }
        is_valid
    }

    fn sign(&mut self) -> [u8; 64] {
        let signature = hmac::sign(&self.key, &self.string_to_sign);
        self.previous = to_hex(signature.as_ref());
        self.previous
    }
}

impl std::fmt::Debug for SignatureChain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Chain").field("context", &self.date_and_scope).finish_non_exhaustive()
    }
}

fn to_hex(bytes: &[u8]) -> [u8; 64] {
    let mut text = [0; 64];
    hex::encode_to_slice(bytes, &mut text).expect("a SHA-256 has 32 bytes");
    text
}
