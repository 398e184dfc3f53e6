//! Reads object rows without serde: the fields that a listing shows or that lead to the payload,
//! and whole plain rows.
//!
//! A page has a thousand rows, and decoding them whole took a quarter of its time. Property tests
//! hold this to the same results as the decoder of [`ObjectRow`]. The permissions of access keys
//! are read in the same way.

use mews_base::{
    checksum::{Checksum, ChecksumKind},
    id::{BucketId, VersionId},
    time::{Stamp, Timestamp},
};
use serde::{Deserialize, de::value::StrDeserializer};

use super::{
    Decode, ROW_VERSION,
    access::{AccessKeyRow, Lww, Permissions},
    deserialize_row,
    object::{Content, Meta, ObjectRow},
};
use crate::{StoreError, Table};

#[derive(Debug, Default)]
pub struct ObjectSummary<'a> {
    pub version: VersionId,
    pub last_modified: Timestamp,
    /// Whether its bytes are in a row of their own.
    pub is_inline: bool,
    pub size: u64,
    pub etag: &'a str,
    pub checksum: Option<ChecksumKind>,
    /// The encoded header fields.
    headers: &'a [u8],
}

impl<'a> ObjectSummary<'a> {
    /// Reads an encoded object row. `None` for a tombstone or a delete marker.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if it is no object row.
    pub fn decode(encoded: &'a [u8]) -> Result<Option<Self>, StoreError> {
        let summary =
            encoded.strip_prefix(&[ROW_VERSION]).and_then(|row| Self::read_row(CborReader(row)));
        summary.ok_or_else(|| StoreError::Damaged {
            table: Table::Object,
            reason: "an object row does not decode".to_owned(),
        })
    }

    /// The value of a stored header field.
    pub fn header(&self, name: &str) -> Option<&'a [u8]> {
        let mut cbor = CborReader(self.headers);
        for _ in 0..cbor.read_head(ARRAY)? {
            cbor.read_head(ARRAY)?;
            let stored = cbor.read_string(TEXT)?;
            let value = cbor.read_string(BYTES)?;
            if stored == name.as_bytes() {
                return Some(value);
            }
        }
        None
    }

    fn read_row(mut cbor: CborReader<'a>) -> Option<Option<Self>> {
        let mut version = None;
        let mut written_at = None;
        let mut content = None;
        let mut date = None;
        for _ in 0..cbor.read_head(MAP)? {
            match cbor.read_string(TEXT)? {
                b"v" => version = VersionId::from_slice(cbor.read_string(BYTES)?),
                b"c" => content = Some(Self::read_content(&mut cbor)?),
                b"w" => written_at = Some(Stamp(cbor.read_head(UNSIGNED)?)),
                b"d" => date = Some(Timestamp(cbor.read_head(UNSIGNED)?)),
                _ => drop(cbor.skip_item()?),
            }
        }
        let version = version?;
        let last_modified = date.unwrap_or(written_at.unwrap_or(version.stamp()).wall());
        Some(content?.map(|summary| Self { version, last_modified, ..summary }))
    }

    /// A variant without fields is its name. The others are a map from their name to their fields,
    /// of which the first is the `Meta`.
    fn read_content(cbor: &mut CborReader<'a>) -> Option<Option<Self>> {
        if cbor.peek_type()? == TEXT {
            return cbor.skip_item().map(|_| None);
        }
        cbor.read_head(MAP)?;
        let is_inline = cbor.read_string(TEXT)? == b"i";
        let fields = if cbor.peek_type()? == ARRAY { cbor.read_head(ARRAY)? } else { 1 };
        let summary = Self::read_meta(cbor)?;
        for _ in 1..fields {
            cbor.skip_item()?;
        }
        Some(Some(Self { is_inline, ..summary }))
    }

    fn read_meta(cbor: &mut CborReader<'a>) -> Option<Self> {
        let mut summary = Self::default();
        for _ in 0..cbor.read_head(MAP)? {
            match cbor.read_string(TEXT)? {
                b"s" => summary.size = cbor.read_head(UNSIGNED)?,
                b"e" => summary.etag = cbor.read_text()?,
                b"h" => summary.headers = cbor.skip_item()?,
                b"k" => summary.checksum = Some(read_checksum_kind(cbor)?),
                _ => drop(cbor.skip_item()?),
            }
        }
        Some(summary)
    }
}

/// Serde takes a tenth of the time of a small GET, so the usual row of a small object is read
/// directly.
impl Decode for ObjectRow {
    fn decode_row(table: Table, encoded: &[u8]) -> Result<Self, StoreError> {
        read_plain_row(encoded).map_or_else(|| deserialize_row(table, encoded), Ok)
    }
}

/// An inline object without optional fields, except for headers and checksum. `None` for any other
/// row.
fn read_plain_row(encoded: &[u8]) -> Option<ObjectRow> {
    // A map of two fields: the version, and the content's variant.
    let rest = encoded.strip_prefix(&[ROW_VERSION, 0xa2, 0x61, b'v', 0x50])?;
    let (version, rest) = rest.split_first_chunk()?;
    let mut cbor = CborReader(rest.strip_prefix(&[0x61, b'c', 0xa1, 0x61, b'i'])?);
    let fields = cbor.read_head(MAP)?.checked_sub(2)?;
    let size = cbor.expect_name(b"s")?.read_head(UNSIGNED)?;
    let etag = cbor.expect_name(b"e")?.read_text()?.to_owned();
    let mut meta = Meta { size, etag, ..Meta::default() };
    for _ in 0..fields {
        match cbor.read_string(TEXT)? {
            b"h" => {
                for _ in 0..cbor.read_head(ARRAY)? {
                    cbor.read_head(ARRAY).filter(|len| *len == 2)?;
                    let name = cbor.read_text()?.to_owned();
                    meta.headers.push((name, cbor.read_string(BYTES)?.to_vec().into()));
                }
            }
            b"k" => {
                cbor.read_head(MAP).filter(|len| *len == 3)?;
                let algorithm = cbor.expect_name(b"a")?.read_variant()?;
                let scope = cbor.expect_name(b"s")?.read_variant()?;
                let value = cbor.expect_name(b"v")?.read_string(BYTES)?.to_vec();
                meta.checksum = Some(Checksum::new(algorithm, scope, value));
            }
            _ => return None,
        }
    }
    cbor.0.is_empty().then(|| ObjectRow::new(VersionId(*version), Content::Inline(meta)))
}

/// A key can have thousands of buckets, and the creation of another one decodes its row twice.
impl Decode for AccessKeyRow {
    fn decode_row(table: Table, encoded: &[u8]) -> Result<Self, StoreError> {
        read_key_row(encoded).map_or_else(|| deserialize_row(table, encoded), Ok)
    }
}

/// Reads the permissions for buckets directly, and the other fields with serde.
pub(super) fn read_key_row(encoded: &[u8]) -> Option<AccessKeyRow> {
    let mut cbor = CborReader(encoded.strip_prefix(&[ROW_VERSION])?);
    cbor.read_head(MAP)?;
    while cbor.read_string(TEXT)? != b"b" {
        cbor.skip_item()?;
    }
    let before = &encoded[..encoded.len() - cbor.0.len()];
    let mut buckets = Vec::new();
    for _ in 0..cbor.read_head(MAP)? {
        let bucket = BucketId::from_slice(cbor.read_string(BYTES)?)?;
        cbor.0 = cbor.0.strip_prefix(&[0xa2, 0x61, b't'])?;
        let at = Stamp(cbor.read_head(UNSIGNED)?);
        let [0x61, b'v', 0xa3, 0x61, b'r', read, 0x61, b'w', write, 0x61, b'o', owner] =
            *cbor.0.split_off(..12)?
        else {
            return None;
        };
        let flag = |byte| matches!(byte, 0xf4 | 0xf5).then_some(byte == 0xf5);
        let value = Permissions { read: flag(read)?, write: flag(write)?, owner: flag(owner)? };
        buckets.push((bucket, Lww { at, value }));
    }
    let rest = deserialize_row(Table::AccessKey, &[before, &[MAP << 5], cbor.0].concat()).ok()?;
    Some(AccessKeyRow { buckets: buckets.into_iter().collect(), ..rest })
}

fn read_checksum_kind(cbor: &mut CborReader<'_>) -> Option<ChecksumKind> {
    let mut algorithm = None;
    let mut scope = None;
    for _ in 0..cbor.read_head(MAP)? {
        match cbor.read_string(TEXT)? {
            b"a" => algorithm = cbor.read_variant(),
            b"s" => scope = cbor.read_variant(),
            _ => drop(cbor.skip_item()?),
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

/// The unread rest of CBOR with definite lengths, as all rows have. Methods return `None` for
/// anything else.
///
/// This crate is optimised for size, which would turn each field of a listing into several calls.
struct CborReader<'a>(&'a [u8]);

impl<'a> CborReader<'a> {
    /// The major type of the next item.
    fn peek_type(&self) -> Option<u8> {
        self.0.first().map(|first| first >> 5)
    }

    /// Reads the head of an item of this type, and returns its number or length.
    #[inline(always)]
    fn read_head(&mut self, kind: u8) -> Option<u64> {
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

    #[inline(always)]
    fn read_string(&mut self, kind: u8) -> Option<&'a [u8]> {
        let len = usize::try_from(self.read_head(kind)?).ok()?;
        self.0.split_off(..len)
    }

    fn read_text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.read_string(TEXT)?).ok()
    }

    /// Passes the name of the next field, if it is this one.
    fn expect_name(&mut self, name: &[u8]) -> Option<&mut Self> {
        (self.read_string(TEXT)? == name).then_some(self)
    }

    fn read_variant<T: Deserialize<'a>>(&mut self) -> Option<T> {
        T::deserialize(StrDeserializer::<serde::de::value::Error>::new(self.read_text()?)).ok()
    }

    /// Passes the next item with all that it contains, and returns its bytes.
    fn skip_item(&mut self) -> Option<&'a [u8]> {
        let all = self.0;
        let mut left = 1_u64;
        while left > 0 {
            let inside = match self.peek_type()? {
                kind @ (BYTES | TEXT) => self.read_string(kind).map(|_| 0)?,
                ARRAY => self.read_head(ARRAY)?,
                MAP => self.read_head(MAP)?.checked_mul(2)?,
                TAG => self.read_head(TAG).map(|_| 1)?,
                kind => self.read_head(kind).map(|_| 0)?,
            };
            left = (left - 1).checked_add(inside)?;
        }
        Some(&all[..all.len() - self.0.len()])
    }
}
