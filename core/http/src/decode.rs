//! Decodes a request's body while it is read: unwraps, hashes and verifies it.

use bytes::{Bytes, BytesMut};
use mews_base::checksum::Checksum;

/// Decodes and verifies one body. The code that reads the connection uses only this trait.
pub trait BodyDecoder: std::fmt::Debug + Send + Sync {
    /// The plain bytes still to come, if the client has declared their number.
    fn remaining(&self) -> Option<u64>;

    /// Decodes the next bytes of the body, after HTTP's framing, and appends the plain bytes to
    /// `out`. Errors are final: later calls repeat them.
    fn push(&mut self, raw: &[u8], out: &mut BytesMut) -> Result<(), BodyError>;

    /// Whether the client has proven who it is.
    fn is_authenticated(&self) -> bool;

    /// Whether it decodes only a prefix of the body: the first requested piece. The next decoder
    /// gets the rest.
    fn is_prefix_only(&self) -> bool {
        false
    }

    /// Bytes that the decoder before this one has passed on, and that this one decodes first.
    fn take_unread(&mut self) -> Bytes {
        Bytes::new()
    }

    /// Verifies the whole body at its end, which is not possible earlier. `trailers` are those of
    /// HTTP's own framing, names in lower case.
    fn finish(&mut self, trailers: &[(String, Vec<u8>)]) -> Result<BodySummary, BodyError>;
}

/// Facts about a body that was received and verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BodySummary {
    /// Plain bytes in all.
    pub len: u64,
    /// MD5 of the plain bytes; the ETag of a simple object is its hexadecimal form.
    pub md5: [u8; 16],
    /// The additional checksum: sent and verified, or computed on request.
    pub checksum: Option<Checksum>,
}

/// Why a body was not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BodyError {
    /// The client disconnected, or the body ended before its declared length.
    Incomplete,
    /// The client stalled for longer than the limit.
    TimedOut,
    TooLarge,
    /// The file of a form is longer than its policy allows.
    OverLimit,
    /// A body without a declared length is longer than a quota allows.
    OverQuota,
    /// The framing, HTTP's or `aws-chunked`'s, is broken; the text says how.
    Malformed(&'static str),
    /// An announced trailer is missing, or another one was sent; the text says which.
    Trailer(&'static str),
    /// The signature of a chunk or of a trailer is wrong.
    BadSignature,
    /// The plain bytes' SHA-256 differs from the signed `x-amz-content-sha256`.
    Sha256Mismatch,
    /// The body does not match Content-MD5.
    BadDigest,
    /// The body does not match the additional checksum in its header or trailer.
    BadChecksum,
    /// The decoded length differs from `x-amz-decoded-content-length`.
    LengthMismatch,
}
