//! Finds the end of the file in a form.

use bytes::{Buf, BytesMut};

use super::{BodyError, Sink};

/// Decodes the part of a `multipart/form-data` body that begins with the content of the file. Ignores what follows it.
#[derive(Debug)]
pub(super) struct FileDecoder {
    delimiter: Vec<u8>,
    max: u64,
    /// Bytes that are not passed on yet. Only those after the scanned ones may belong to a delimiter.
    held: BytesMut,
    known: usize,
    ended: bool,
}

impl FileDecoder {
    /// `max` is the maximum length of the file.
    pub(super) fn new(boundary: &[u8], max: u64) -> Self {
        let delimiter = [b"\r\n--", boundary].concat();
        Self { delimiter, max, held: BytesMut::new(), known: 0, ended: false }
    }

    /// Outputs at most `raw.len()` bytes, because `out` has no more room. The buffered rest is shorter than the
    /// delimiter, so it is flushed while the delimiter arrives.
    pub(super) fn push(
        &mut self,
        raw: &[u8],
        sink: &mut Sink,
        out: &mut BytesMut,
    ) -> Result<(), BodyError> {
        if !self.ended {
            self.held.extend_from_slice(raw);
            self.search();
        }
        debug_assert!(self.known <= self.held.len());
        let len = self.known.min(raw.len());
        if sink.len + len as u64 > self.max {
            return Err(BodyError::OverLimit);
        }
        sink.take(&self.held[..len], out)?;
        self.held.advance(len);
        self.known -= len;
        Ok(())
    }

    pub(super) fn finish(&self) -> Result<(), BodyError> {
        if self.ended { Ok(()) } else { Err(BodyError::Malformed("the form has no end")) }
    }

    /// Looks for the delimiter in the bytes that may belong to it.
    fn search(&mut self) {
        while let Some(found) = self.held[self.known..].iter().position(|byte| *byte == b'\r') {
            self.known += found;
            let rest = &self.held[self.known..];
            if rest.len() < self.delimiter.len() && self.delimiter.starts_with(rest) {
                return;
            }
            if rest.starts_with(&self.delimiter) {
                self.held.truncate(self.known);
                self.ended = true;
                return;
            }
            self.known += 1;
        }
        self.known = self.held.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes a body that arrives in pieces of this length.
    fn decode(body: &str, piece: usize, max: u64) -> Result<String, BodyError> {
        let (mut file, mut sink) = (FileDecoder::new(b"X", max), Sink::new(None));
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
    fn a_file_ends_before_its_delimiter_however_it_arrives() {
        for content in ["", "a", "a\r\n--", "\r\n-\r\n--Y\r", "--X", "\r\r\n"] {
            for piece in 1..20 {
                let body = format!("{content}\r\n--X\r\nwhat follows\r\n--X--\r\n");
                assert_eq!(decode(&body, piece, u64::MAX).as_deref(), Ok(content), "{piece}");
            }
        }
    }

    #[test]
    fn a_file_that_is_too_long_or_has_no_end_is_refused() {
        assert_eq!(decode("12345\r\n--X--", 3, 5).as_deref(), Ok("12345"));
        assert_eq!(decode("123456\r\n--X--", 3, 5), Err(BodyError::OverLimit));
        assert!(matches!(decode("12345\r\n--", 3, u64::MAX), Err(BodyError::Malformed(_))));
    }
}
