//! Checksums of stored values. redb verifies its pages only after an unclean stop, so it returns values with
//! bit rot without an error.
//!
//! A value is followed by a CRC-32C of key and value, and by [`MARK`].

use crc_fast::{CrcAlgorithm, Digest};

/// Ends every value with a checksum. Format 2 had values with and without one, and told them apart by this.
pub const MARK: [u8; 4] = [0xf7, b'm', b'w', 0x02];

fn checksum(row_key: &[u8], value: &[u8]) -> [u8; 4] {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    digest.update(row_key);
    digest.update(value);
    let sum = u32::try_from(digest.finalize()).expect("a CRC of 32 bits");
    sum.to_be_bytes()
}

pub fn stored(row_key: &[u8], value: &[u8]) -> Vec<u8> {
    [value, &checksum(row_key, value), &MARK].concat()
}

/// The value in these stored bytes; `None` if it is damaged.
pub fn verify<'v>(row_key: &[u8], stored: &'v [u8]) -> Option<&'v [u8]> {
    let (value, sum) = stored.strip_suffix(&MARK)?.split_last_chunk::<4>()?;
    (checksum(row_key, value) == *sum).then_some(value)
}
