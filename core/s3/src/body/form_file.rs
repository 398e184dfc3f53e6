//! Finds the end of the file in a form.

use bytes::{Buf, BytesMut};

use super::{BodyError, HashingSink};

/// Decodes the part of a `multipart/form-data` body that begins with the content of the file.
/// Ignores what follows it.
#[derive(Debug)]
pub(super) struct FormFileDecoder {
    delimiter: Vec<u8>,
    len_max: u64,
    /// Bytes that are not passed on yet. Only those after the scanned ones may belong to a
    /// delimiter.
    buffer: BytesMut,
    scanned: usize,
    has_ended: bool,
}

impl FormFileDecoder {
    /// `len_max` is the maximum length of the file.
    pub(super) fn new(boundary: &[u8], len_max: u64) -> Self {
        let delimiter = [b"\r\n--", boundary].concat();
        Self { delimiter, len_max, buffer: BytesMut::new(), scanned: 0, has_ended: false }
    }

    /// Outputs at most `raw.len()` bytes, because `out` has no more room. The buffered rest is
    /// shorter than the delimiter, so it is flushed while the delimiter arrives.
    pub(super) fn push(
        &mut self,
        raw: &[u8],
        sink: &mut HashingSink,
        out: &mut BytesMut,
    ) -> Result<(), BodyError> {
        if !self.has_ended {
            self.buffer.extend_from_slice(raw);
            self.find_delimiter();
        }
        debug_assert!(self.scanned <= self.buffer.len());
        let len = self.scanned.min(raw.len());
        if sink.len + len as u64 > self.len_max {
            return Err(BodyError::OverLimit);
        }
        sink.write(&self.buffer[..len], out)?;
        self.buffer.advance(len);
        self.scanned -= len;
        Ok(())
    }

    pub(super) fn finish(&self) -> Result<(), BodyError> {
        if self.has_ended { Ok(()) } else { Err(BodyError::Malformed("the form has no end")) }
    }

    /// Looks for the delimiter in the bytes that may belong to it.
    fn find_delimiter(&mut self) {
        while let Some(found) = self.buffer[self.scanned..].iter().position(|byte| *byte == b'\r') {
            self.scanned += found;
            let rest = &self.buffer[self.scanned..];
            if rest.len() < self.delimiter.len() && self.delimiter.starts_with(rest) {
                return;
            }
            if rest.starts_with(&self.delimiter) {
                self.buffer.truncate(self.scanned);
                self.has_ended = true;
                return;
            }
            self.scanned += 1;
        }
        self.scanned = self.buffer.len();
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// Decodes a body that arrives in pieces of this length.
    fn decode_in_pieces(body: &str, piece: usize, max: u64) -> Result<String, BodyError> {
        let mut file = FormFileDecoder::new(b"X", max);
        let mut sink = HashingSink::new(None);
        let mut out = BytesMut::new();
        for raw in body.as_bytes().chunks(piece) {
            let before = out.len();
            file.push(raw, &mut sink, &mut out)?;
            assert!(out.len() - before <= raw.len());
        }
        file.finish()?;
        Ok(String::from_utf8(out.to_vec()).expect("text"))
    }

    #[test]
    fn form_file_ends_at_the_delimiter_for_any_split() {
        for content in ["", "a", "a\r\n--", "\r\n-\r\n--Y\r", "--X", "\r\r\n"] {
            for piece in 1..20 {
                let body = format!("{content}\r\n--X\r\nwhat follows\r\n--X--\r\n");
                assert_eq!(
                    decode_in_pieces(&body, piece, u64::MAX).as_deref(),
                    Ok(content),
                    "{piece}"
                );
            }
        }
    }

    #[test]
    fn a_file_that_is_too_long_or_has_no_end_is_refused() {
        assert_eq!(decode_in_pieces("12345\r\n--X--", 3, 5).as_deref(), Ok("12345"));
        assert_eq!(decode_in_pieces("123456\r\n--X--", 3, 5), Err(BodyError::OverLimit));
        assert_matches!(decode_in_pieces("12345\r\n--", 3, u64::MAX), Err(BodyError::Malformed(_)));
    }
}
