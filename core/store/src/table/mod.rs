//! The data model: row schemas with their merges, and the encoding of rows and keys.
//!
//! Every row is a CRDT: merging is commutative, associative and idempotent. So replicas that have
//! seen the same rows agree, in whatever order these arrived. A row is encoded as a version byte
//! and CBOR. Replicas keep stored bytes as they are, and re-encode only rows that a merge has
//! changed.

pub mod access;
pub mod ballot;
pub mod block;
pub mod conditional;
pub mod event;
pub mod key;
pub mod lifecycle;
pub mod lock;
pub mod merge;
pub mod names;
pub mod object;
pub mod origin;
pub mod public;
pub mod queue;
pub mod reshard;
pub mod summary;
pub mod token;
pub mod upload;

use std::collections::{BTreeMap, BTreeSet};

use mews_base::time::Timestamp;
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_bytes::ByteBuf;

use crate::{Encoded, StoreError, Table};

/// The first byte of every encoded row. A later format takes the next number, and old ones stay
/// readable for ever.
pub const ROW_VERSION: u8 = 1;

/// Encodes a row: version byte, then CBOR.
#[inline(never)]
pub fn encode<T: Serialize>(row: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    bytes.push(ROW_VERSION);
    ciborium::into_writer(row, &mut bytes).expect("rows are plain data and memory does not fail");
    bytes
}

/// A type of row. [`impl_decode`](crate::impl_decode) gives it one decoder that is not generic: a
/// generic one would be compiled again in each crate that calls it.
pub trait Decode: Sized {
    fn decode_row(table: Table, bytes: &[u8]) -> Result<Self, StoreError>;
}

/// Implements [`Decode`] for types with `Deserialize`.
#[macro_export]
macro_rules! impl_decode {
    ($($row:ty),+ $(,)?) => {$(
        impl $crate::table::Decode for $row {
            fn decode_row(table: $crate::Table, bytes: &[u8]) -> Result<Self, $crate::StoreError> {
                $crate::table::deserialize_row(table, bytes)
            }
        }
    )+};
}

impl_decode! {
    access::AliasRow, access::BucketRow, access::SettingRow, ballot::BallotRow,
    block::BlockCountRow, block::BlockErrorRow, block::BlockListRow, block::BlockRefRow, block::FetchRow,
    event::DeliveredRow, event::EventRow, origin::OriginRow, origin::RestoredRow, queue::QueueItem,
    token::AdminTokenRow, upload::IntentRow, upload::ManifestRow, upload::OpenUploadRow, upload::PartRow,
    upload::UploadRow, CounterRow,
}

// Local rows without a type of their own.
impl_decode! {
    (), u64, String, Timestamp, ByteBuf, (ByteBuf, Option<ByteBuf>), (u64, Vec<String>), BTreeMap<String, String>,
    BTreeMap<String, mews_base::time::Stamp>, BTreeSet<String>, IgnoredAny,
}

/// Decodes a row. A damaged one is an error, which names `table`.
pub fn decode<T: Decode>(table: Table, value: impl Encoded) -> Result<T, StoreError> {
    T::decode_row(table, value.as_stored().require(table)?)
}

/// The body of each [`Decode::decode_row`].
pub fn deserialize_row<T: DeserializeOwned>(table: Table, bytes: &[u8]) -> Result<T, StoreError> {
    let damaged = |reason: String| StoreError::Damaged { table, reason };
    let Some((&version, mut body)) = bytes.split_first() else {
        return Err(damaged("no value".to_owned()));
    };
    if version != ROW_VERSION {
        return Err(damaged(format!(
            "row format {version}, and this program knows up to {ROW_VERSION}: was the database \
             used by a newer Mews?"
        )));
    }
    // Only names of fields and variants need the buffer. The default one has 4 KiB, which would be
    // cleared for each row.
    let row = ciborium::de::from_reader_with_buffer(&mut body, &mut [0; 256]);
    let row = row.map_err(|error| damaged(error.to_string()))?;
    if body.is_empty() {
        Ok(row)
    } else {
        Err(damaged("bytes after the end of the row".to_owned()))
    }
}

/// Decodes a row, if there is one.
pub fn decode_optional<T: Decode>(
    table: Table,
    value: Option<impl Encoded>,
) -> Result<Option<T>, StoreError> {
    value.map(|value| decode(table, value)).transpose()
}

/// The value of a row in [`Table::Counter`], keyed by bucket id. Local; kept by the hooks of
/// `Object`, `Upload` and `Part`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CounterRow {
    /// Live objects.
    #[serde(rename = "o")]
    pub objects: u64,
    /// Their bytes.
    #[serde(rename = "b")]
    pub bytes: u64,
    /// Open multipart uploads.
    #[serde(rename = "u")]
    pub uploads: u64,
    /// Bytes of their parts.
    #[serde(rename = "p", default, skip_serializing_if = "is_zero")]
    pub parts: u64,
    /// Versions that are kept, delete markers included. `bytes` counts them, too.
    #[serde(rename = "v", default, skip_serializing_if = "is_zero")]
    pub versions: u64,
    /// The [weight](crate::weight) of all these.
    #[serde(rename = "m", default, skip_serializing_if = "is_zero")]
    pub metadata: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks so")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}
