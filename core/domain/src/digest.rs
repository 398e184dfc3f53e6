//! Incremental digests, and the digests of multipart objects.

use std::fmt;

use crc_fast::CrcAlgorithm;
use fast_md5::Md5;
use mews_base::checksum::{Algorithm, Checksum, Scope};
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA512};
use xxhash_rust::{xxh3::Xxh3Default, xxh64::Xxh64};

/// Computes an additional checksum incrementally.
pub struct Hasher {
    algorithm: Algorithm,
    state: HasherState,
}

enum HasherState {
    Crc(crc_fast::Digest),
    Ring(Context),
    Md5(Md5),
    XxHash64(Xxh64),
    /// XXH3 with 64 or 128 bits. Boxed: its state takes half a KiB.
    XxHash3(Box<Xxh3Default>),
}

impl Hasher {
    pub fn new(algorithm: Algorithm) -> Self {
        let state = match algorithm {
            Algorithm::Sha1 => HasherState::Ring(Context::new(&SHA1_FOR_LEGACY_USE_ONLY)),
            Algorithm::Sha256 => HasherState::Ring(Context::new(&SHA256)),
            Algorithm::Sha512 => HasherState::Ring(Context::new(&SHA512)),
            Algorithm::Md5 => HasherState::Md5(Md5::new()),
            Algorithm::XxHash64 => HasherState::XxHash64(Xxh64::new(0)),
            Algorithm::XxHash3 | Algorithm::XxHash128 => HasherState::XxHash3(Box::default()),
            Algorithm::Crc32 => HasherState::Crc(crc_fast::Digest::new(CrcAlgorithm::Crc32IsoHdlc)),
            Algorithm::Crc32c => HasherState::Crc(crc_fast::Digest::new(CrcAlgorithm::Crc32Iscsi)),
            Algorithm::Crc64Nvme => {
                HasherState::Crc(crc_fast::Digest::new(CrcAlgorithm::Crc64Nvme))
            }
        };
        Self { algorithm, state }
    }

    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    pub fn update(&mut self, bytes: &[u8]) {
        match &mut self.state {
            HasherState::Crc(digest) => digest.update(bytes),
            HasherState::Ring(context) => context.update(bytes),
            HasherState::Md5(digest) => digest.update(bytes),
            HasherState::XxHash64(state) => state.update(bytes),
            HasherState::XxHash3(state) => state.update(bytes),
        }
    }

    pub fn finish(self) -> Checksum {
        let value = match self.state {
            HasherState::Crc(digest) => crc_bytes(self.algorithm, digest.finalize()),
            HasherState::Ring(context) => context.finish().as_ref().to_vec(),
            HasherState::Md5(digest) => digest.finalize().to_vec(),
            HasherState::XxHash64(state) => state.digest().to_be_bytes().to_vec(),
            HasherState::XxHash3(state) if self.algorithm == Algorithm::XxHash128 => {
                state.digest128().to_be_bytes().to_vec()
            }
            HasherState::XxHash3(state) => state.digest().to_be_bytes().to_vec(),
        };
        Checksum::new(self.algorithm, Scope::FullObject, value)
    }
}

impl fmt::Debug for Hasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hasher").field("algorithm", &self.algorithm).finish_non_exhaustive()
    }
}

pub fn compute_checksum(algorithm: Algorithm, bytes: &[u8]) -> Checksum {
    let mut hasher = Hasher::new(algorithm);
    hasher.update(bytes);
    hasher.finish()
}

pub fn md5(bytes: &[u8]) -> [u8; 16] {
    fast_md5::digest(bytes)
}

pub fn sha256_hex(bytes: &[u8]) -> String {
    to_hex(ring::digest::digest(&SHA256, bytes).as_ref())
}

/// Faster than `hex::encode`, which appends characters one by one.
pub fn to_hex(bytes: &[u8]) -> String {
    let mut text = vec![0; 2 * bytes.len()];
    hex::encode_to_slice(bytes, &mut text).expect("two digits for each byte");
    String::from_utf8(text).expect("ASCII")
}

/// The ETag of a multipart object, without quotes: the MD5 of the parts' MD5s, then `-` and the
/// number of parts.
pub fn multipart_etag<'a>(parts: impl IntoIterator<Item = &'a [u8; 16]>) -> String {
    let mut digest = Md5::new();
    let mut count = 0u32;
    for part in parts {
        digest.update(part);
        count += 1;
    }
    format!("{}-{count}", hex::encode(digest.finalize()))
}

/// The composite checksum of a multipart object: the checksum of the parts' checksums. `None` if a
/// part's value does not fit the algorithm.
pub fn composite_checksum<'a>(
    algorithm: Algorithm,
    parts: impl IntoIterator<Item = &'a [u8]>,
) -> Option<Checksum> {
    let mut hasher = Hasher::new(algorithm);
    for part in parts {
        if part.len() != algorithm.digest_len() {
            return None;
        }
        hasher.update(part);
    }
    Some(Checksum { scope: Scope::Composite, ..hasher.finish() })
}

/// The full-object checksum of a multipart object, from each part's checksum and length. `None` if
/// a part's value does not fit the algorithm, and for algorithms whose values cannot be combined
/// (all but the CRCs).
pub fn combine_crcs<'a>(
    algorithm: Algorithm,
    parts: impl IntoIterator<Item = (&'a [u8], u64)>,
) -> Option<Checksum> {
    let polynomial = CrcPolynomial::of(algorithm)?;
    let mut whole = 0;
    // Nearly all parts have the same length.
    let mut last_len = 0;
    let mut factor = polynomial.one;
    for (value, len) in parts {
        if value.len() != algorithm.digest_len() {
            return None;
        }
        if len != last_len {
            last_len = len;
            factor = polynomial.compute_shift(len);
        }
        let part = value.iter().fold(0u64, |sum, byte| sum << 8 | u64::from(*byte));
        whole = polynomial.multiply(whole, factor) ^ part;
    }
    Some(Checksum::new(algorithm, Scope::FullObject, crc_bytes(algorithm, whole)))
}

/// Arithmetic modulo the polynomial of a CRC, with reflected bits. `crc_fast::checksum_combine`
/// squares a matrix for each bit of each length, which is too slow for 10,000 parts in a task that
/// cannot yield.
#[derive(Clone, Copy)]
struct CrcPolynomial {
    bits: u64,
    /// x⁰: the highest bit.
    one: u64,
}

impl CrcPolynomial {
    #[allow(clippy::wildcard_enum_match_arm, reason = "only CRCs have one")]
    fn of(algorithm: Algorithm) -> Option<Self> {
        match algorithm {
            Algorithm::Crc32 => Some(Self { bits: 0xEDB8_8320, one: 1 << 31 }),
            Algorithm::Crc32c => Some(Self { bits: 0x82F6_3B78, one: 1 << 31 }),
            Algorithm::Crc64Nvme => Some(Self { bits: 0x9A6C_9329_AC4B_C9B5, one: 1 << 63 }),
            _ => None,
        }
    }

    fn multiply(self, left: u64, mut right: u64) -> u64 {
        let mut product = 0;
        let mut bit = self.one;
        while bit != 0 {
            product ^= if left & bit == 0 { 0 } else { right };
            right = (right >> 1) ^ if right & 1 == 0 { 0 } else { self.bits };
            bit >>= 1;
        }
        product
    }

    /// The factor by which `len` more bytes change the CRC of those before them: x to the power of
    /// their bits.
    fn compute_shift(self, mut len: u64) -> u64 {
        let mut factor = self.one;
        let mut square = self.one >> 8;
        while len != 0 {
            if len & 1 == 1 {
                factor = self.multiply(factor, square);
            }
            square = self.multiply(square, square);
            len >>= 1;
        }
        factor
    }
}

fn crc_bytes(algorithm: Algorithm, value: u64) -> Vec<u8> {
    value.to_be_bytes()[8 - algorithm.digest_len()..].to_vec()
}

/// The entity tag of a multipart object, from those of its parts; `None` if one of them is not an
/// MD5.
pub fn combine_etags<'a>(etags: impl Iterator<Item = &'a str>) -> Option<String> {
    let md5 = |etag: &str| {
        let mut md5 = [0; 16];
        hex::decode_to_slice(etag, &mut md5).ok().map(|()| md5)
    };
    let digests: Vec<[u8; 16]> = etags.map(md5).collect::<Option<_>>()?;
    Some(multipart_etag(&digests))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn checksum_algorithms_match_known_test_vectors() {
        let hexadecimal = |algorithm| hex::encode(compute_checksum(algorithm, b"123456789").value);
        assert_eq!(hexadecimal(Algorithm::Crc32), "cbf43926");
        assert_eq!(hexadecimal(Algorithm::Crc32c), "e3069283");
        assert_eq!(hexadecimal(Algorithm::Crc64Nvme), "ae8b14860a799888");
        assert_eq!(hexadecimal(Algorithm::Sha1), "f7c3bc1d808e04732adf679965ccc34ca7ae3441");
        assert_eq!(
            hexadecimal(Algorithm::Sha256),
            "15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225"
        );
        assert_eq!(hexadecimal(Algorithm::Md5), "25f9e794323b453885f5181f1b624d0b");
        assert_eq!(
            hexadecimal(Algorithm::Sha512),
            "d9e6762dd1c8eaf6d61b3c6192fc408d4d6d5f1176d0c29169bc24e71c3f274a\
             d27fcd5811b313d681f7e55ec02d73d499c95455b6b5bb503acf574fba8ffe85"
        );
        assert_eq!(hexadecimal(Algorithm::XxHash64), "8cb841db40e6ae83");
        assert_eq!(hexadecimal(Algorithm::XxHash3), "72dcb18b67a17dff");
        assert_eq!(hexadecimal(Algorithm::XxHash128), "33119477ede5dcd5e9716427681d5860");
        assert_eq!(hex::encode(md5(b"123456789")), "25f9e794323b453885f5181f1b624d0b");
    }

    #[test]
    fn empty_input_has_a_checksum() {
        assert_eq!(compute_checksum(Algorithm::Crc32, b"").to_base64(None), "AAAAAA==");
        assert_eq!(
            combine_crcs(Algorithm::Crc32c, []).unwrap(),
            compute_checksum(Algorithm::Crc32c, b"")
        );
    }

    #[test]
    fn multipart_etag_is_md5_of_part_md5s() {
        // By `printf a | md5sum` and `printf b | md5sum`, then the MD5 of both in binary.
        let parts = [md5(b"a"), md5(b"b")];
        let whole = hex::encode(md5(&parts.concat()));
        assert_eq!(multipart_etag(&parts), format!("{whole}-2"));
    }

    #[test]
    fn composite_checksum_hashes_the_part_checksums() {
        let parts = [
            compute_checksum(Algorithm::Sha256, b"a").value,
            compute_checksum(Algorithm::Sha256, b"b").value,
        ];
        let whole = composite_checksum(Algorithm::Sha256, parts.iter().map(Vec::as_slice)).unwrap();
        assert_eq!(whole.scope, Scope::Composite);
        assert_eq!(whole.value, compute_checksum(Algorithm::Sha256, &parts.concat()).value);
        assert!(whole.to_base64(Some(2)).ends_with("=-2"));
        assert_eq!(composite_checksum(Algorithm::Sha1, parts.iter().map(Vec::as_slice)), None);
        assert_eq!(combine_crcs(Algorithm::Sha256, [(&parts[0][..], 1)]), None);
        assert_eq!(combine_crcs(Algorithm::Crc32, [(&parts[0][..], 1)]), None);
    }

    proptest! {
        #[test]
        fn parts_combine_to_the_whole(parts in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..50), 0..6)) {
            for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme] {
                let sums: Vec<_> = parts.iter().map(|part| (compute_checksum(algorithm, part).value, part.len() as u64)).collect();
                let whole = combine_crcs(algorithm, sums.iter().map(|(value, len)| (value.as_slice(), *len)));
                prop_assert_eq!(whole.unwrap(), compute_checksum(algorithm, &parts.concat()));
            }
        }

        #[test]
        fn long_parts_combine_like_in_the_library(first: u64, second: u64, len in 1..=5u64 << 30) {
            let values = [first, second].map(u64::to_be_bytes);
            let whole = combine_crcs(Algorithm::Crc64Nvme, [(&values[0][..], 1), (&values[1][..], len)]);
            let expected = crc_fast::checksum_combine(CrcAlgorithm::Crc64Nvme, first, second, len);
            prop_assert_eq!(whole.unwrap().value, expected.to_be_bytes());
        }

        #[test]
        fn pieces_hash_like_the_whole(bytes in proptest::collection::vec(any::<u8>(), 0..100), at in any::<prop::sample::Index>()) {
            let at = at.index(bytes.len() + 1);
            for algorithm in Algorithm::ALL {
                let mut hasher = Hasher::new(algorithm);
                hasher.update(&bytes[..at]);
                hasher.update(&bytes[at..]);
                prop_assert_eq!(hasher.finish(), compute_checksum(algorithm, &bytes));
            }
        }
    }
}
