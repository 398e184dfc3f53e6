//! Takes headers and scalars from bytes. Nothing here is generic, so each function is compiled once.

use std::{fmt, io};

use ciborium::de::Error;
use ciborium_ll::{Decoder, Header, simple, tag};
use serde::de::{Error as _, Unexpected};

const NULL: u8 = 0xf6;
const UNDEFINED: u8 = 0xf7;
const BREAK: u8 = 0xff;
const MAJOR_TYPE_ARRAY: u8 = 4;

/// Boxed, so that the results of decoders are small.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct DecodeError(Box<Error<io::Error>>);

impl DecodeError {
    #[cold]
    fn new(error: Error<io::Error>) -> Self {
        Self(Box::new(error))
    }

    #[cold]
    pub(super) fn too_deep() -> Self {
        Self::new(Error::RecursionLimitExceeded)
    }

    #[cold]
    fn mismatch(found: Header, expected: &str) -> Self {
        let found = match found {
            Header::Positive(number) => Unexpected::Unsigned(number),
            Header::Negative(number) => Unexpected::Signed(!number.cast_signed()),
            Header::Float(number) => Unexpected::Float(number),
            Header::Bytes(_) => Unexpected::Other("bytes"),
            Header::Text(_) => Unexpected::Other("string"),
            Header::Array(_) => Unexpected::Seq,
            Header::Map(_) => Unexpected::Map,
            Header::Tag(_) => Unexpected::Other("tag"),
            Header::Simple(simple::FALSE) => Unexpected::Bool(false),
            Header::Simple(simple::TRUE) => Unexpected::Bool(true),
            Header::Simple(simple::NULL) => Unexpected::Other("null"),
            Header::Simple(simple::UNDEFINED) => Unexpected::Other("undefined"),
            Header::Simple(_) => Unexpected::Other("simple"),
            Header::Break => Unexpected::Other("break"),
        };
        Self::invalid_type(found, &expected)
    }

    fn too_large() -> Self {
        Self::custom("integer too large")
    }
}

impl serde::de::Error for DecodeError {
    #[cold]
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::new(Error::Semantic(None, message.to_string()))
    }
}

/// Reads all that the encoder writes. That excludes strings in segments, and tags other than those of large integers.
pub(super) struct Input<'de> {
    rest: &'de [u8],
    total_len: usize,
}

impl<'de> Input<'de> {
    pub(super) fn new(bytes: &'de [u8]) -> Self {
        Self { rest: bytes, total_len: bytes.len() }
    }

    pub(super) fn rest(&self) -> &'de [u8] {
        self.rest
    }

    fn offset(&self) -> usize {
        self.total_len - self.rest.len()
    }

    fn take_header(&mut self) -> Result<Header, DecodeError> {
        let offset = self.offset();
        Decoder::from(&mut self.rest).pull().map_err(|error| match error {
            ciborium_ll::Error::Io(error) => DecodeError::new(Error::Io(error)),
            ciborium_ll::Error::Syntax(_) => DecodeError::new(Error::Syntax(offset)),
        })
    }

    pub(super) fn peek_header(&self) -> Result<Header, DecodeError> {
        Self { ..*self }.take_header()
    }

    fn take_slice(&mut self, len: usize) -> Result<&'de [u8], DecodeError> {
        let truncated = || DecodeError::new(Error::Io(io::ErrorKind::UnexpectedEof.into()));
        self.rest.split_off(..len).ok_or_else(truncated)
    }

    /// Whether the next byte is this one. It is then consumed.
    fn take_byte(&mut self, byte: u8) -> bool {
        let is_next = self.rest.first() == Some(&byte);
        self.rest = &self.rest[usize::from(is_next)..];
        is_next
    }

    pub(super) fn take_break(&mut self) -> bool {
        self.take_byte(BREAK)
    }

    #[inline(never)]
    pub(super) fn take_null(&mut self) -> bool {
        self.take_byte(NULL) || self.take_byte(UNDEFINED)
    }

    pub(super) fn is_at_array(&self) -> bool {
        self.rest.first().is_some_and(|byte| byte >> 5 == MAJOR_TYPE_ARRAY)
    }

    #[inline(never)]
    pub(super) fn take_unit(&mut self) -> Result<(), DecodeError> {
        if self.take_null() {
            return Ok(());
        }
        Err(DecodeError::mismatch(self.take_header()?, "unit"))
    }

    #[inline(never)]
    pub(super) fn take_bool(&mut self) -> Result<bool, DecodeError> {
        let offset = self.offset();
        let Header::Simple(value @ (simple::FALSE | simple::TRUE)) = self.take_header()? else {
            return Err(DecodeError::new(Error::semantic(offset, "expected bool")));
        };
        Ok(value == simple::TRUE)
    }

    #[inline(never)]
    pub(super) fn take_float(&mut self) -> Result<f64, DecodeError> {
        let header = self.take_header()?;
        let Header::Float(number) = header else {
            return Err(DecodeError::mismatch(header, "float"));
        };
        Ok(number)
    }

    /// Whether the integer is negative, and its bits. Those of a negative one are inverted.
    fn take_integer(&mut self) -> Result<(bool, u128), DecodeError> {
        let header = self.take_header()?;
        if let Header::Positive(bits) | Header::Negative(bits) = header {
            return Ok((matches!(header, Header::Negative(_)), bits.into()));
        }
        let Header::Tag(sign @ (tag::BIGPOS | tag::BIGNEG)) = header else {
            return Err(DecodeError::mismatch(header, "integer"));
        };
        let append = |bits: u128, byte: &u8| Some(bits.checked_mul(256)? | u128::from(*byte));
        let bits = self.take_bytes()?.iter().try_fold(0, append);
        Ok((sign == tag::BIGNEG, bits.ok_or_else(DecodeError::too_large)?))
    }

    #[inline(never)]
    pub(super) fn take_u128(&mut self) -> Result<u128, DecodeError> {
        match self.take_integer()? {
            (false, bits) => Ok(bits),
            (true, _) => Err(DecodeError::custom("unexpected negative integer")),
        }
    }

    #[inline(never)]
    pub(super) fn take_i128(&mut self) -> Result<i128, DecodeError> {
        let (is_negative, bits) = self.take_integer()?;
        let number = i128::try_from(bits).map_err(|_| DecodeError::too_large())?;
        Ok(if is_negative { !number } else { number })
    }

    #[inline(never)]
    pub(super) fn take_u64(&mut self) -> Result<u64, DecodeError> {
        self.take_u128()?.try_into().map_err(|_| DecodeError::too_large())
    }

    #[inline(never)]
    pub(super) fn take_i64(&mut self) -> Result<i64, DecodeError> {
        self.take_i128()?.try_into().map_err(|_| DecodeError::too_large())
    }

    #[inline(never)]
    pub(super) fn take_bytes(&mut self) -> Result<&'de [u8], DecodeError> {
        let header = self.take_header()?;
        let Header::Bytes(Some(len)) = header else {
            return Err(DecodeError::mismatch(header, "bytes"));
        };
        self.take_slice(len)
    }

    #[inline(never)]
    pub(super) fn take_text(&mut self) -> Result<&'de str, DecodeError> {
        let offset = self.offset();
        let header = self.take_header()?;
        let Header::Text(Some(len)) = header else {
            return Err(DecodeError::mismatch(header, "string"));
        };
        str::from_utf8(self.take_slice(len)?).map_err(|_| DecodeError::new(Error::Syntax(offset)))
    }

    pub(super) fn take_array_len(&mut self) -> Result<Option<usize>, DecodeError> {
        let header = self.take_header()?;
        let Header::Array(len) = header else { return Err(DecodeError::mismatch(header, "array")) };
        Ok(len)
    }

    pub(super) fn take_map_len(&mut self) -> Result<Option<usize>, DecodeError> {
        let header = self.take_header()?;
        let Header::Map(len) = header else { return Err(DecodeError::mismatch(header, "map")) };
        Ok(len)
    }

    /// A variant without fields is its name. Any other is a map of one entry, with the name as its key.
    pub(super) fn advance_to_variant_name(&mut self) -> Result<(), DecodeError> {
        let before = self.rest;
        let header = self.take_header()?;
        if matches!(header, Header::Text(_)) {
            self.rest = before;
        } else if header != Header::Map(Some(1)) {
            return Err(DecodeError::mismatch(header, "enum"));
        }
        Ok(())
    }
}
