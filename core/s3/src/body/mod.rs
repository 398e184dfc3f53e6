//! Decodes request bodies: `aws-chunked` framing, signatures of chunks and trailers, digests. Pure:
//! the shell pushes bytes through it and stores the output.
//!
//! Bytes are passed on before the signature or checksum that covers them arrives, so that none must
//! be held back. This is safe because no part of a body takes effect before [`BodyDecoder::finish`]
//! returns its [`BodySummary`].

mod chunked;
mod form_file;
mod open;
#[cfg(test)]
mod tests;

use bytes::{Bytes, BytesMut};
use chunked::ChunkedDecoder;
use fast_md5::Md5;
use form_file::FormFileDecoder;
use mews_base::checksum::{Algorithm, Checksum};
use mews_domain::{
    digest::Hasher,
    encryption::{Encryptor, cipher::Cipher},
    limits::PUT_SIZE_MAX,
};
pub use mews_http::decode::{BodyDecoder, BodyError, BodySummary};
pub(crate) use open::{
    check_length, has_binding_length, invalid_checksum_error, open_unsigned_decoder,
};
use ring::digest::Context;

use crate::error::S3Error;

/// Decodes and checks the body of one request.
#[derive(Debug)]
pub struct S3BodyDecoder {
    framing: BodyFraming,
    sink: HashingSink,
    expected: ExpectedDigests,
    /// Set once the body was refused or has ended. Further calls return this error.
    final_error: Option<BodyError>,
    is_authenticated: bool,
    /// Encrypts the decoded bytes.
    seal: Option<(Encryptor, Cipher)>,
    /// Whether it passes on only the beginning of the body.
    is_prefix_only: bool,
    /// Bytes that another decoder has passed on.
    unread: Bytes,
}

#[derive(Debug)]
enum BodyFraming {
    Plain,
    Chunked(Box<ChunkedDecoder>),
    Form(FormFileDecoder),
}

/// The expected digests of the body.
#[derive(Debug, Default)]
struct ExpectedDigests {
    md5: Option<[u8; 16]>,
    sha256: Option<[u8; 32]>,
    checksum: ExpectedChecksum,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum ExpectedChecksum {
    /// The client sends none. One may be computed nevertheless.
    #[default]
    Nothing,
    /// From a header.
    Value(Vec<u8>),
    /// In the trailer.
    Trailer,
}

/// Counts and hashes decoded bytes.
struct HashingSink {
    md5: Md5,
    sha256: Option<Context>,
    hasher: Option<Hasher>,
    len: u64,
    declared_len: Option<u64>,
    /// The length at which a quota cuts the body off.
    room: u64,
}

impl S3BodyDecoder {
    /// For the authenticated request of a body without signature and checksum. `len` is its length,
    /// if known.
    pub fn plain(len: Option<u64>) -> Self {
        Self {
            framing: BodyFraming::Plain,
            sink: HashingSink::new(len),
            expected: ExpectedDigests::default(),
            final_error: None,
            is_authenticated: true,
            seal: None,
            is_prefix_only: false,
            unread: Bytes::new(),
        }
    }

    /// For the beginning of a body. Another decoder gets the rest.
    pub fn for_prefix() -> Self {
        Self { is_prefix_only: true, is_authenticated: false, ..Self::plain(None) }
    }

    /// For the body of an unsigned request.
    pub(super) fn unauthenticated(self) -> Self {
        Self { is_authenticated: false, ..self }
    }

    /// Computes an additional checksum if the client sends none. Call it before the first
    /// [`push`](Self::push). Fails if the client sends a checksum of another algorithm.
    pub fn require_checksum(&mut self, algorithm: Algorithm) -> Result<(), S3Error> {
        match &self.sink.hasher {
            Some(hasher) if hasher.algorithm() == algorithm => Ok(()),
            Some(hasher) if self.expected.checksum != ExpectedChecksum::Nothing => {
                Err(S3Error::invalid_request(format!(
                    "Checksum Type mismatch occurred, expected checksum Type: {}, actual checksum \
                     Type: {}",
                    algorithm.name().to_ascii_lowercase(),
                    hasher.algorithm().name().to_ascii_lowercase()
                )))
            }
            Some(_) | None => {
                self.sink.hasher = Some(Hasher::new(algorithm));
                Ok(())
            }
        }
    }

    /// Encrypts the decoded bytes. The digests stay those of the plain bytes, but for the entity
    /// tag.
    pub(super) fn encrypt(&mut self, seal: &Encryptor) {
        self.seal = Some((seal.clone(), seal.cipher()));
    }

    pub(super) fn limit_to_quota(&mut self, room: u64) {
        self.sink.room = room;
    }

    /// The algorithm of the additional checksum, sent or computed.
    pub fn algorithm(&self) -> Option<Algorithm> {
        self.sink.hasher.as_ref().map(Hasher::algorithm)
    }

    fn verify_body(
        &mut self,
        sink: HashingSink,
        trailers: &[(String, Vec<u8>)],
    ) -> Result<BodySummary, BodyError> {
        let algorithm = sink.hasher.as_ref().map(Hasher::algorithm);
        let mut trailer = None;
        match &mut self.framing {
            BodyFraming::Plain => {
                if sink.declared_len.is_some_and(|declared| declared != sink.len) {
                    return Err(BodyError::Incomplete);
                }
                if let Some(algorithm) = algorithm {
                    let mut fields =
                        trailers.iter().filter(|(name, _)| name == algorithm.header_name());
                    trailer = fields.next().map(|(_, value)| value.clone());
                }
            }
            BodyFraming::Chunked(chunked) => {
                chunked.finish()?;
                if sink.declared_len.is_some_and(|declared| declared != sink.len) {
                    return Err(BodyError::LengthMismatch);
                }
                trailer = chunked.take_checksum();
            }
            BodyFraming::Form(file) => file.finish()?,
        }
        let md5 = sink.md5.finalize();
        if self.expected.md5.is_some_and(|expected| expected != md5) {
            return Err(BodyError::BadDigest);
        }
        if let (Some(expected), Some(context)) = (self.expected.sha256, sink.sha256)
            && context.finish().as_ref() != expected
        {
            return Err(BodyError::Sha256Mismatch);
        }
        let checksum = sink.hasher.map(Hasher::finish);
        self.check_checksum(checksum.as_ref(), trailer)?;
        let md5 = self.seal.as_ref().map_or(md5, |(seal, _)| seal.entity_tag(md5));
        Ok(BodySummary { len: sink.len, md5, checksum })
    }

    fn check_checksum(
        &self,
        checksum: Option<&Checksum>,
        trailer: Option<Vec<u8>>,
    ) -> Result<(), BodyError> {
        let Some(Checksum { algorithm, value, .. }) = checksum else { return Ok(()) };
        let is_expected = match &self.expected.checksum {
            ExpectedChecksum::Nothing => true,
            ExpectedChecksum::Value(expected) => value == expected,
            ExpectedChecksum::Trailer => {
                let text = trailer.ok_or(BodyError::Trailer("the announced trailer is missing"))?;
                let malformed = BodyError::Malformed("the trailer is not a checksum in Base64");
                *value == algorithm.decode(&text).ok_or(malformed)?
            }
        };
        if is_expected { Ok(()) } else { Err(BodyError::BadChecksum) }
    }
}

impl BodyDecoder for S3BodyDecoder {
    fn is_authenticated(&self) -> bool {
        self.is_authenticated
    }

    fn is_prefix_only(&self) -> bool {
        self.is_prefix_only
    }

    fn take_unread(&mut self) -> Bytes {
        std::mem::take(&mut self.unread)
    }

    fn remaining(&self) -> Option<u64> {
        self.sink.declared_len.map(|declared| declared.saturating_sub(self.sink.len))
    }

    fn push(&mut self, raw: &[u8], out: &mut BytesMut) -> Result<(), BodyError> {
        if let Some(error) = &self.final_error {
            return Err(error.clone());
        }
        let begin = out.len();
        let result = match &mut self.framing {
            BodyFraming::Plain => self.sink.write(raw, out),
            BodyFraming::Chunked(chunked) => chunked.push(raw, &mut self.sink, out),
            BodyFraming::Form(file) => file.push(raw, &mut self.sink, out),
        };
        if let Some((_, cipher)) = &mut self.seal {
            cipher.apply(&mut out[begin..]);
        }
        result.inspect_err(|error| self.final_error = Some(error.clone()))
    }

    fn finish(&mut self, trailers: &[(String, Vec<u8>)]) -> Result<BodySummary, BodyError> {
        let ended = BodyError::Malformed("used after its end");
        if let Some(error) = self.final_error.replace(ended) {
            self.final_error = Some(error.clone());
            return Err(error);
        }
        let sink = std::mem::replace(&mut self.sink, HashingSink::new(None));
        let result = self.verify_body(sink, trailers);
        result.inspect_err(|error| self.final_error = Some(error.clone()))
    }
}

impl HashingSink {
    fn new(declared_len: Option<u64>) -> Self {
        Self { md5: Md5::new(), sha256: None, hasher: None, len: 0, declared_len, room: u64::MAX }
    }

    /// Counts, hashes and passes on decoded bytes.
    fn write(&mut self, bytes: &[u8], out: &mut BytesMut) -> Result<(), BodyError> {
        let len = self.len.checked_add(bytes.len() as u64).ok_or(BodyError::TooLarge)?;
        if len > PUT_SIZE_MAX {
            return Err(BodyError::OverLimit);
        }
        if self.declared_len.is_some_and(|declared| len > declared) {
            return Err(BodyError::LengthMismatch);
        }
        if len > self.room {
            return Err(BodyError::OverQuota);
        }
        self.len = len;
        self.md5.update(bytes);
        if let Some(context) = &mut self.sha256 {
            context.update(bytes);
        }
        if let Some(hasher) = &mut self.hasher {
            hasher.update(bytes);
        }
        out.extend_from_slice(bytes);
        Ok(())
    }
}

impl std::fmt::Debug for HashingSink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sink")
            .field("len", &self.len)
            .field("declared", &self.declared_len)
            .field("hasher", &self.hasher)
            .finish_non_exhaustive()
    }
}
