//! Checksums of stored values. redb verifies its pages only after an unclean stop, so it returns
//! values with bit rot without an error.
//!
//! A value is followed by a CRC-32C of key and value, and by [`CHECKSUM_TRAILER`].

use crc_fast::{CrcAlgorithm, Digest};

/// Ends every value with a checksum. Format 2 had values with and without one, and told them apart
/// by this.
pub const CHECKSUM_TRAILER: [u8; 4] = [0xf7, b'm', b'w', 0x02];

fn row_checksum(row_key: &[u8], value: &[u8]) -> [u8; 4] {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    digest.update(row_key);
    digest.update(value);
    let sum = u32::try_from(digest.finalize()).expect("a CRC of 32 bits");
    sum.to_be_bytes()
}

pub fn append_checksum(row_key: &[u8], value: &[u8]) -> Vec<u8> {
    [value, &row_checksum(row_key, value), &CHECKSUM_TRAILER].concat()
}

/// The value in these stored bytes; `None` if it is damaged.
pub fn verify_checksum<'v>(row_key: &[u8], stored: &'v [u8]) -> Option<&'v [u8]> {
    let (value, sum) = stored.strip_suffix(&CHECKSUM_TRAILER)?.split_last_chunk::<4>()?;
    (row_checksum(row_key, value) == *sum).then_some(value)
}
