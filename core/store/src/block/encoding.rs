//! Encodes and decodes blocks: hashing, compression if it saves space, verification.

use bytes::Bytes;
use mews_base::id::Hash;
use zstd::{
    bulk::{Compressor, Decompressor},
    zstd_safe,
};

use super::{BlockEncoding, LoadForm, Payload, pieces::PieceHashes};

pub use mews_base::size::BLOCK_MAX;

/// Bytes to compress as a test. Media and archives fail it, and the rest of the block is then not
/// tried.
const COMPRESSION_SAMPLE_BYTES: usize = 64 << 10;

/// Percentage that compression must save to be worth a decompression at every read.
const GAIN_MIN_PERCENT: usize = 3;

/// Why stored bytes do not hold the expected block.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeBlockError {
    /// More plain bytes than a block may have, by size or by header.
    #[error("{len} bytes are more than a block may have")]
    TooLarge { len: u64 },
    /// The zstd frame is damaged. The text is the decoder's.
    #[error("damaged zstd frame: {0}")]
    Frame(String),
    /// The plain bytes have another hash.
    #[error("the bytes have the hash {found}")]
    Mismatch { found: Hash },
}

/// Hashes `plain`, and compresses it if `level` is set and it gets smaller by more than 3 %.
/// CPU-bound: a few milliseconds for a block of 1 MiB. Holds at most one more buffer of the block's
/// size while it works.
pub fn encode_block(plain: Bytes, level: Option<i32>) -> Payload {
    let len = u32::try_from(plain.len()).expect("blocks are cut far below 4 GiB");
    assert!(len <= BLOCK_MAX, "a block of {len} bytes: the configuration allows up to {BLOCK_MAX}");
    let hash = Hash::of(&plain);
    match level.and_then(|level| compress_block(&plain, level)) {
        Some(frame) => Payload { hash, len, form: BlockEncoding::Zstd, bytes: frame.into() },
        None => Payload { hash, len, form: BlockEncoding::Plain, bytes: plain },
    }
}

/// Verifies a block from a disk or a peer, and decompresses it if necessary. `max` bounds the plain
/// bytes, and with them the memory allocated. The result is in [`BlockEncoding::Plain`].
pub fn decode_block(
    hash: Hash,
    form: BlockEncoding,
    stored: Bytes,
    max: u32,
) -> Result<Payload, DecodeBlockError> {
    decode_and_hash(hash, form, stored, max, &mut Hash::of)
}

/// Like [`decode_block`]. Also returns the hashes of the block's pieces, if it has several.
pub fn decode_block_in_pieces(
    hash: Hash,
    form: BlockEncoding,
    stored: Bytes,
) -> Result<(Payload, Option<PieceHashes>), DecodeBlockError> {
    let mut hashes = None;
    let block = decode_and_hash(hash, form, stored, BLOCK_MAX, &mut |plain| {
        hashes = PieceHashes::compute(plain);
        hashes.as_ref().map_or_else(|| Hash::of(plain), PieceHashes::compute_block_hash)
    })?;
    Ok((block, hashes))
}

fn decode_and_hash(
    hash: Hash,
    form: BlockEncoding,
    stored: Bytes,
    max: u32,
    compute_hash: &mut dyn FnMut(&[u8]) -> Hash,
) -> Result<Payload, DecodeBlockError> {
    let plain = match form {
        BlockEncoding::Plain => stored,
        BlockEncoding::Zstd => decompress_block(&stored, max)?.into(),
    };
    let too_large = || DecodeBlockError::TooLarge { len: plain.len() as u64 };
    let len = u32::try_from(plain.len()).map_err(|_| too_large())?;
    if len > max {
        return Err(too_large());
    }
    let found = compute_hash(&plain);
    if found != hash {
        return Err(DecodeBlockError::Mismatch { found });
    }
    Ok(Payload { hash, len, form: BlockEncoding::Plain, bytes: plain })
}

/// Verifies a block and keeps its bytes as they are, for a disk or a peer. `max` bounds the plain
/// bytes.
pub fn verify_block(
    hash: Hash,
    form: BlockEncoding,
    stored: Bytes,
    max: u32,
) -> Result<Payload, DecodeBlockError> {
    let len = decode_block(hash, form, stored.clone(), max)?.len;
    Ok(Payload { hash, len, form, bytes: stored })
}

/// Verifies a loaded block, and returns it in the `wanted` form.
pub fn decode_block_as(
    hash: Hash,
    form: BlockEncoding,
    stored: Bytes,
    wanted: LoadForm,
) -> Result<Payload, DecodeBlockError> {
    match wanted {
        LoadForm::Plain => decode_block(hash, form, stored, BLOCK_MAX),
        LoadForm::Stored => verify_block(hash, form, stored, BLOCK_MAX),
    }
}

fn compress_block(plain: &[u8], level: i32) -> Option<Vec<u8>> {
    if plain.len() > COMPRESSION_SAMPLE_BYTES {
        compress_if_smaller(&plain[..COMPRESSION_SAMPLE_BYTES], level)?;
    }
    compress_if_smaller(plain, level)
}

/// The zstd frame, if it is small enough. The buffer has only the size that counts as a gain, so
/// the encoder fails if the frame is larger. After its other errors the block is stored
/// uncompressed too.
fn compress_if_smaller(plain: &[u8], level: i32) -> Option<Vec<u8>> {
    let mut frame = Vec::with_capacity(plain.len() - plain.len() * GAIN_MIN_PERCENT / 100);
    Compressor::new(level).and_then(|mut zstd| zstd.compress_to_buffer(plain, &mut frame)).ok()?;
    frame.shrink_to_fit();
    Some(frame)
}

fn decompress_block(frame: &[u8], max: u32) -> Result<Vec<u8>, DecodeBlockError> {
    let damaged = |reason: &str| DecodeBlockError::Frame(reason.to_owned());
    let len = zstd_safe::get_frame_content_size(frame)
        .map_err(|_| damaged("no frame header"))?
        .ok_or_else(|| damaged("the frame does not tell its length"))?;
    if len > u64::from(max) {
        return Err(DecodeBlockError::TooLarge { len });
    }
    let len = usize::try_from(len).map_err(|_| DecodeBlockError::TooLarge { len })?;
    let mut plain = Vec::with_capacity(len);
    Decompressor::new()
        .and_then(|mut zstd| zstd.decompress_to_buffer(frame, &mut plain))
        .map_err(|error| DecodeBlockError::Frame(error.to_string()))?;
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;

    use super::*;
    use mews_base::seed::Seed;

    fn random_bytes(len: usize) -> Bytes {
        let mut seed = Seed::new([7; 32]);
        let mut bytes = Vec::with_capacity(len + 32);
        while bytes.len() < len {
            bytes.extend_from_slice(&seed.bytes::<32>());
        }
        bytes.truncate(len);
        bytes.into()
    }

    #[test]
    fn incompressible_block_stays_plain_without_a_copy() {
        let plain = random_bytes(1 << 20);
        let payload = encode_block(plain.clone(), Some(1));
        assert_eq!(payload.stored_bytes().0, BlockEncoding::Plain);
        assert_eq!(payload.plain_bytes().map(|b| b.as_ptr()), Some(plain.as_ptr()));
    }

    #[test]
    fn text_is_compressed_only_with_a_compression_level() {
        let plain = Bytes::from(b"the quick brown fox ".repeat(10_000));
        assert_eq!(encode_block(plain.clone(), None).stored_bytes().0, BlockEncoding::Plain);
        let payload = encode_block(plain.clone(), Some(1));
        let (form, stored) = payload.stored_bytes();
        assert_eq!((form, payload.plain_bytes()), (BlockEncoding::Zstd, None));
        assert!(stored.len() * 10 < plain.len());
        let decoded = decode_block(payload.hash(), form, stored.clone(), BLOCK_MAX).unwrap();
        assert!(decoded.plain_bytes() == Some(plain));
    }

    #[test]
    fn incompressible_prefix_skips_compression() {
        let mut plain = random_bytes(COMPRESSION_SAMPLE_BYTES).to_vec();
        plain.resize(1 << 20, 0);
        assert_eq!(encode_block(plain.into(), Some(1)).stored_bytes().0, BlockEncoding::Plain);
    }

    #[test]
    fn oversized_block_is_rejected_before_allocation() {
        let payload = encode_block(vec![0; 1 << 20].into(), Some(1));
        let (form, stored) = payload.stored_bytes();
        let error = decode_block(payload.hash(), form, stored.clone(), (1 << 20) - 1);
        assert_eq!(error, Err(DecodeBlockError::TooLarge { len: 1 << 20 }));
        let error = decode_block(payload.hash(), BlockEncoding::Plain, vec![0; 9].into(), 8);
        assert_eq!(error, Err(DecodeBlockError::TooLarge { len: 9 }));
    }

    #[test]
    fn trailing_zstd_frame_is_rejected() {
        let payload = encode_block(vec![1; 4096].into(), Some(1));
        let twice = payload.stored_bytes().1.repeat(2);
        let error =
            decode_block(payload.hash(), BlockEncoding::Zstd, twice.into(), BLOCK_MAX).unwrap_err();
        assert_matches!(error, DecodeBlockError::Frame(_), "{error}");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(mews_golden::search::size(32, 256)))]

        #[test]
        fn block_encoding_round_trips(
            plain in proptest::collection::vec(prop_oneof![Just(0u8), any::<u8>()], 0..4096),
            level in proptest::option::of(-3..6),
        ) {
            let payload = encode_block(plain.clone().into(), level);
            let (form, stored) = payload.stored_bytes();
            let decoded = decode_block(payload.hash(), form, stored.clone(), BLOCK_MAX).unwrap();
            prop_assert_eq!(decoded.plain_bytes().unwrap(), plain);
        }

        #[test]
        fn corrupted_block_never_decodes_to_wrong_bytes(
            plain in proptest::collection::vec(prop_oneof![Just(0u8), any::<u8>()], 1..4096),
            at in any::<proptest::sample::Index>(),
            flip in 1u8..,
            cut in any::<bool>(),
        ) {
            let payload = encode_block(plain.clone().into(), Some(1));
            let (form, stored) = payload.stored_bytes();
            let mut bytes = stored.to_vec();
            let at = at.index(bytes.len());
            if cut { bytes.truncate(at) } else { bytes[at] ^= flip }
            // A flipped bit in a part of the frame that zstd ignores may still give the right
            // bytes.
            if let Ok(decoded) = decode_block(payload.hash(), form, bytes.into(), BLOCK_MAX) {
                prop_assert_eq!(decoded.plain_bytes().unwrap(), plain);
            }
        }
    }
}
