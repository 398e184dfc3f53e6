//! The fields of an object row that a listing shows or that lead to its payload, read without a copy.
//!
//! A page has a thousand rows, and decoding them whole took a quarter of its time. A property test holds this to the
//! same results as [`ObjectRow`](super::object::ObjectRow).

use mews_base::{
    checksum::ChecksumKind,
    id::VersionId,
    time::{Stamp, Timestamp},
};
use serde::{Deserialize, de::value::StrDeserializer};

use super::ROW_VERSION;
use crate::{StoreError, Table};

#[derive(Debug, Default)]
pub struct Summary<'a> {
    pub version: VersionId,
    pub written: Timestamp,
    /// Whether its bytes are in a row of their own.
    pub is_inline: bool,
    pub size: u64,
    pub etag: &'a str,
    pub checksum: Option<ChecksumKind>,
    /// The encoded header fields.
    headers: &'a [u8],
}

impl<'a> Summary<'a> {
    /// Reads an encoded object row. `None` for a tombstone or a delete marker.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if it is no object row.
    pub fn decode(encoded: &'a [u8]) -> Result<Option<Self>, StoreError> {
        let summary = encoded.strip_prefix(&[ROW_VERSION]).and_then(|row| Self::row(Cbor(row)));
        summary.ok_or_else(|| StoreError::Damaged {
            table: Table::Object,
            reason: "an object row does not decode".to_owned(),
        })
    }

    /// The value of a stored header field.
    pub fn header(&self, name: &str) -> Option<&'a [u8]> {
        let mut cbor = Cbor(self.headers);
        for _ in 0..cbor.head(ARRAY)? {
            cbor.head(ARRAY)?;
            let (stored, value) = (cbor.string(TEXT)?, cbor.string(BYTES)?);
            if stored == name.as_bytes() {
                return Some(value);
            }
        }
        None
    }

    fn row(mut cbor: Cbor<'a>) -> Option<Option<Self>> {
        let (mut version, mut late, mut content) = (None, None, None);
        for _ in 0..cbor.head(MAP)? {
            match cbor.string(TEXT)? {
                b"v" => version = VersionId::from_slice(cbor.string(BYTES)?),
                b"c" => content = Some(Self::content(&mut cbor)?),
                b"w" => late = Some(Stamp(cbor.head(UNSIGNED)?)),
                _ => drop(cbor.item()?),
            }
        }
        let version = version?;
        let written = late.unwrap_or(version.stamp()).wall();
        Some(content?.map(|summary| Self { version, written, ..summary }))
    }

    /// A variant without fields is its name. The others are a map from their name to their fields, of which the first
    /// is the `Meta`.
    fn content(cbor: &mut Cbor<'a>) -> Option<Option<Self>> {
        if cbor.kind()? == TEXT {
            return cbor.item().map(|_| None);
        }
        cbor.head(MAP)?;
        let is_inline = cbor.string(TEXT)? == b"i";
        let fields = if cbor.kind()? == ARRAY { cbor.head(ARRAY)? } else { 1 };
        let summary = Self::meta(cbor)?;
        for _ in 1..fields {
            cbor.item()?;
        }
        Some(Some(Self { is_inline, ..summary }))
    }

    fn meta(cbor: &mut Cbor<'a>) -> Option<Self> {
        let mut summary = Self::default();
        for _ in 0..cbor.head(MAP)? {
            match cbor.string(TEXT)? {
                b"s" => summary.size = cbor.head(UNSIGNED)?,
                b"e" => summary.etag = cbor.text()?,
                b"h" => summary.headers = cbor.item()?,
                b"k" => summary.checksum = Some(checksum(cbor)?),
                _ => drop(cbor.item()?),
            }
        }
        Some(summary)
    }
}

fn checksum(cbor: &mut Cbor<'_>) -> Option<ChecksumKind> {
    let (mut algorithm, mut scope) = (None, None);
    for _ in 0..cbor.head(MAP)? {
        match cbor.string(TEXT)? {
            b"a" => algorithm = cbor.variant(),
            b"s" => scope = cbor.variant(),
            _ => drop(cbor.item()?),
        }
    }
    Some(ChecksumKind { algorithm: algorithm?, scope: scope? })
}

// The major types of RFC 8949, 3.1.
const UNSIGNED: u8 = 0;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;

/// The unread rest of CBOR with definite lengths, as all rows have. Methods return `None` for anything else.
struct Cbor<'a>(&'a [u8]);

impl<'a> Cbor<'a> {
    /// The major type of the next item.
    fn kind(&self) -> Option<u8> {
        self.0.first().map(|first| first >> 5)
    }

    /// Reads the head of an item of this type, and returns its number or length.
    fn head(&mut self, kind: u8) -> Option<u64> {
        let first = self.0.split_off_first().filter(|first| **first >> 5 == kind)?;
        match first & 0x1f {
            small @ 0..24 => Some(small.into()),
            width @ 24..28 => {
                let bytes = self.0.split_off(..1_usize << (width - 24))?;
                Some(bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
            }
            _ => None,
        }
    }

    fn string(&mut self, kind: u8) -> Option<&'a [u8]> {
        let len = usize::try_from(self.head(kind)?).ok()?;
        self.0.split_off(..len)
    }

    fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.string(TEXT)?).ok()
    }

    fn variant<T: Deserialize<'a>>(&mut self) -> Option<T> {
        T::deserialize(StrDeserializer::<serde::de::value::Error>::new(self.text()?)).ok()
    }

    /// Passes the next item with all that it contains, and returns its bytes.
    fn item(&mut self) -> Option<&'a [u8]> {
        let (all, mut left) = (self.0, 1_u64);
        while left > 0 {
            let inside = match self.kind()? {
                kind @ (BYTES | TEXT) => self.string(kind).map(|_| 0)?,
                ARRAY => self.head(ARRAY)?,
                MAP => self.head(MAP)?.checked_mul(2)?,
                TAG => self.head(TAG).map(|_| 1)?,
                kind => self.head(kind).map(|_| 0)?,
            };
            left = (left - 1).checked_add(inside)?;
        }
        Some(&all[..all.len() - self.0.len()])
    }
}
