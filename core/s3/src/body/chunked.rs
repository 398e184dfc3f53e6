//! The `aws-chunked` framing: chunks with a size and, if signed, a signature, and in some modes a
//! trailer.
//!
//! ```text
//! 10000;chunk-signature=<64 hex>\r\n   (the extension only where chunks are signed)
//! <65536 bytes>\r\n
//! 0;chunk-signature=<64 hex>\r\n
//! x-amz-checksum-crc32c:sOO8/Q==\r\n   (only with a trailer)
//! x-amz-trailer-signature:<64 hex>\r\n (only with a signed one)
//! \r\n
//! ```
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/sigv4-streaming.html> and
//! `sigv4-streaming-trailers.html` beside it.

use bytes::BytesMut;
use mews_base::checksum::Algorithm;
use ring::digest::{self, Context, SHA256};

use crate::{
    auth::SignatureChain,
    body::{BodyError, HashingSink},
};

/// The maximum length of a line. A chunk's head has 98 bytes, and a trailer field with a SHA-512 in
/// Base64 about 110.
const LINE_MAX: usize = 1024;

/// The maximum number of trailer lines, including blank ones: a checksum, its signature, and blank
/// lines that some clients add.
const TRAILER_LINES_MAX: u32 = 16;

#[derive(Debug)]
pub(super) struct ChunkedDecoder {
    state: ChunkState,
    /// The current line. Kept to avoid an allocation per chunk.
    line: Vec<u8>,
    verifier: Option<ChunkVerifier>,
    trailer: Trailer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChunkState {
    /// In the head of a chunk.
    Head,
    /// In the data of a chunk, with this many bytes left.
    Data(u64),
    /// In the line end after the data. `cr`: the carriage return has been read.
    DataEnd { cr: bool },
    /// In the trailer, after this many lines.
    Trailer(u32),
    /// After the last chunk of a body without trailer, with this many bytes of the final line end
    /// read.
    FinalCrlf(usize),
}

struct ChunkVerifier {
    chain: SignatureChain,
    /// The digest of the current chunk.
    sha256: Context,
    signature: [u8; 32],
}

#[derive(Debug)]
struct Trailer {
    /// Whether the body has a trailer.
    is_expected: bool,
    /// The checksum named in `x-amz-trailer`.
    announced: Option<Algorithm>,
    /// The text of the checksum, once received.
    value: Option<Vec<u8>>,
    /// Whether the signature of the trailer was valid.
    is_verified: bool,
}

impl ChunkedDecoder {
    /// `chain` is set if chunks are signed.
    pub(super) fn new(
        chain: Option<SignatureChain>,
        trailer: bool,
        announced: Option<Algorithm>,
    ) -> Self {
        Self {
            state: ChunkState::Head,
            line: Vec::with_capacity(128),
            verifier: chain.map(|chain| ChunkVerifier {
                chain,
                sha256: Context::new(&SHA256),
                signature: [0; 32],
            }),
            trailer: Trailer { is_expected: trailer, announced, value: None, is_verified: false },
        }
    }

    pub(super) fn push(
        &mut self,
        mut raw: &[u8],
        sink: &mut HashingSink,
        out: &mut BytesMut,
    ) -> Result<(), BodyError> {
        while !raw.is_empty() {
            match self.state {
                ChunkState::Data(left) => {
                    let len = usize::try_from(left).unwrap_or(usize::MAX).min(raw.len());
                    let (data, rest) = raw.split_at(len);
                    raw = rest;
                    sink.write(data, out)?;
                    if let Some(verifier) = &mut self.verifier {
                        verifier.sha256.update(data);
                    }
                    self.state = match left - len as u64 {
                        0 => ChunkState::DataEnd { cr: false },
                        left => ChunkState::Data(left),
                    };
                }
                ChunkState::DataEnd { cr } => {
                    let byte = raw[0];
                    raw = &raw[1..];
                    self.state = match (cr, byte) {
                        (false, b'\r') => ChunkState::DataEnd { cr: true },
                        (true, b'\n') => {
                            self.verify_chunk()?;
                            ChunkState::Head
                        }
                        _ => {
                            return Err(BodyError::Malformed(
                                "a chunk is longer than its size says",
                            ));
                        }
                    };
                }
                ChunkState::FinalCrlf(at) => {
                    if b"\r\n".get(at) != Some(&raw[0]) {
                        return Err(BodyError::Malformed("bytes after the last chunk"));
                    }
                    raw = &raw[1..];
                    self.state = ChunkState::FinalCrlf(at + 1);
                }
                ChunkState::Head => {
                    if self.read_line(&mut raw)? {
                        let line = std::mem::take(&mut self.line);
                        let result = self.parse_chunk_head(&line, sink);
                        self.reuse_line_buffer(line);
                        result?;
                    }
                }
                ChunkState::Trailer(lines) => {
                    if self.read_line(&mut raw)? {
                        if lines == TRAILER_LINES_MAX {
                            return Err(BodyError::Malformed("the trailer has too many lines"));
                        }
                        let line = std::mem::take(&mut self.line);
                        let result = self.parse_trailer_line(&line);
                        self.reuse_line_buffer(line);
                        result?;
                        self.state = ChunkState::Trailer(lines + 1);
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks that the body is complete.
    pub(super) fn finish(&mut self) -> Result<(), BodyError> {
        match self.state {
            // Some clients omit the last line end. The empty last chunk is signed and marks the end
            // anyway.
            ChunkState::FinalCrlf(0 | 2) => Ok(()),
            ChunkState::Trailer(_) if self.line.is_empty() => {
                if self.trailer.announced.is_some() && self.trailer.value.is_none() {
                    return Err(BodyError::Trailer("the announced trailer is missing"));
                }
                if self.verifier.is_some() && !self.trailer.is_verified {
                    return Err(BodyError::Malformed("the trailer is not signed"));
                }
                Ok(())
            }
            ChunkState::Head
            | ChunkState::Data(_)
            | ChunkState::DataEnd { .. }
            | ChunkState::Trailer(_)
            | ChunkState::FinalCrlf(_) => Err(BodyError::Incomplete),
        }
    }

    /// Takes the text of the checksum in the trailer.
    pub(super) fn take_checksum(&mut self) -> Option<Vec<u8>> {
        self.trailer.value.take()
    }

    /// Moves bytes up to a line feed into `line`. Returns true at the line feed, which it removes.
    fn read_line(&mut self, raw: &mut &[u8]) -> Result<bool, BodyError> {
        let end = raw.iter().position(|byte| *byte == b'\n');
        let take = end.unwrap_or(raw.len());
        if self.line.len() + take > LINE_MAX {
            return Err(BodyError::Malformed("a line of the chunk framing is too long"));
        }
        self.line.extend_from_slice(&raw[..take]);
        *raw = &raw[take + usize::from(end.is_some())..];
        Ok(end.is_some())
    }

    fn reuse_line_buffer(&mut self, mut line: Vec<u8>) {
        line.clear();
        self.line = line;
    }

    /// Parses the head of a chunk: its size and, if chunks are signed, its signature.
    fn parse_chunk_head(&mut self, line: &[u8], sink: &HashingSink) -> Result<(), BodyError> {
        let line = line
            .strip_suffix(b"\r")
            .ok_or(BodyError::Malformed("a chunk's head does not end with CR LF"))?;
        let mut fields = line.split(|byte| *byte == b';');
        let size = parse_chunk_size(fields.next().unwrap_or_default())?;
        if let Some(verifier) = &mut self.verifier {
            let signature = fields.find_map(|field| field.strip_prefix(b"chunk-signature="));
            let signature = signature.ok_or(BodyError::Malformed("a chunk is not signed"))?;
            hex::decode_to_slice(signature, &mut verifier.signature)
                .map_err(|_| BodyError::Malformed("a chunk's signature is not hexadecimal"))?;
        }
        if sink.declared_len.is_some_and(|declared| size > declared.saturating_sub(sink.len)) {
            return Err(BodyError::LengthMismatch);
        }
        if size > 0 {
            self.state = ChunkState::Data(size);
            return Ok(());
        }
        self.verify_chunk()?;
        self.state = if self.trailer.is_expected {
            ChunkState::Trailer(0)
        } else {
            ChunkState::FinalCrlf(0)
        };
        Ok(())
    }

    /// Verifies the signature of a completely received chunk.
    fn verify_chunk(&mut self) -> Result<(), BodyError> {
        let Some(verifier) = &mut self.verifier else { return Ok(()) };
        let sha256 = std::mem::replace(&mut verifier.sha256, Context::new(&SHA256)).finish();
        if verifier.chain.verify_chunk(&sha256, &verifier.signature) {
            Ok(())
        } else {
            Err(BodyError::BadSignature)
        }
    }

    /// Parses a line of the trailer. Clients use different line ends and extra blank lines. Both
    /// are harmless, because the trailer extends to the end of the body and every other line is
    /// checked.
    fn parse_trailer_line(&mut self, line: &[u8]) -> Result<(), BodyError> {
        let line = line.trim_ascii();
        if line.is_empty() {
            return Ok(());
        }
        if self.trailer.is_verified {
            return Err(BodyError::Malformed("bytes after the trailer's signature"));
        }
        let colon = line.iter().position(|byte| *byte == b':');
        let colon = colon.ok_or(BodyError::Malformed("a trailer line has no colon"))?;
        let name = line[..colon].trim_ascii().to_ascii_lowercase();
        let value = line[colon + 1..].trim_ascii();
        if name == b"x-amz-trailer-signature" {
            return self.verify_trailer(value);
        }
        let announced = self.trailer.announced.map(|algorithm| algorithm.header_name().as_bytes());
        if announced != Some(&name[..]) {
            return Err(BodyError::Trailer("a trailer was not announced in x-amz-trailer"));
        }
        match self.trailer.value.replace(value.to_vec()) {
            None => Ok(()),
            Some(_) => Err(BodyError::Malformed("a trailer is given twice")),
        }
    }

    fn verify_trailer(&mut self, value: &[u8]) -> Result<(), BodyError> {
        let Some(verifier) = &mut self.verifier else {
            return Err(BodyError::Malformed("a trailer is signed, but the body is not"));
        };
        let mut signature = [0; 32];
        hex::decode_to_slice(value, &mut signature)
            .map_err(|_| BodyError::Malformed("the trailer's signature is not hexadecimal"))?;
        let mut canonical = Vec::new();
        if let (Some(algorithm), Some(value)) = (self.trailer.announced, &self.trailer.value) {
            canonical = [algorithm.header_name().as_bytes(), b":", value, b"\n"].concat();
        }
        let sha256 = digest::digest(&SHA256, &canonical);
        if !verifier.chain.verify_trailer(&sha256, &signature) {
            return Err(BodyError::BadSignature);
        }
        self.trailer.is_verified = true;
        Ok(())
    }
}

impl std::fmt::Debug for ChunkVerifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Signed").field("chain", &self.chain).finish_non_exhaustive()
    }
}

/// Parses the size of a chunk: 1 to 16 hexadecimal digits.
fn parse_chunk_size(digits: &[u8]) -> Result<u64, BodyError> {
    const NOT_HEX: BodyError = BodyError::Malformed("a chunk's size is not a hexadecimal number");
    if digits.is_empty() || digits.len() > 16 {
        return Err(NOT_HEX);
    }
    digits.iter().try_fold(0u64, |size, byte| {
        let digit = char::from(*byte).to_digit(16).ok_or(NOT_HEX)?;
        Ok(size << 4 | u64::from(digit))
    })
}
