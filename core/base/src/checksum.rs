//! The additional checksums of S3.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/checking-object-integrity.html>

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};

/// An algorithm of `x-amz-checksum-algorithm`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Algorithm {
    /// CRC-32 (ISO-HDLC).
    #[serde(rename = "crc32")]
    Crc32,
    /// CRC-32C (Castagnoli).
    #[serde(rename = "crc32c")]
    Crc32c,
    #[serde(rename = "crc64nvme")]
    Crc64Nvme,
    #[serde(rename = "sha1")]
    Sha1,
    #[serde(rename = "sha256")]
    Sha256,
    #[serde(rename = "sha512")]
    Sha512,
    #[serde(rename = "md5")]
    Md5,
    /// XXH64 with seed 0.
    #[serde(rename = "xxh64")]
    XxHash64,
    /// XXH3 of 64 bits with seed 0.
    #[serde(rename = "xxh3")]
    XxHash3,
    /// XXH3 of 128 bits with seed 0.
    #[serde(rename = "xxh128")]
    XxHash128,
}

impl Algorithm {
    /// As on AWS, the algorithm for data that comes without a checksum.
    pub const DEFAULT: Self = Self::Crc64Nvme;

    pub const ALL: [Self; 10] = [
        Self::Crc32,
        Self::Crc32c,
        Self::Crc64Nvme,
        Self::Sha1,
        Self::Sha256,
        Self::Sha512,
        Self::Md5,
        Self::XxHash64,
        Self::XxHash3,
        Self::XxHash128,
    ];

    /// Its name, its header and its XML element.
    fn spellings(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Crc32 => ("CRC32", "x-amz-checksum-crc32", "ChecksumCRC32"),
            Self::Crc32c => ("CRC32C", "x-amz-checksum-crc32c", "ChecksumCRC32C"),
            Self::Crc64Nvme => ("CRC64NVME", "x-amz-checksum-crc64nvme", "ChecksumCRC64NVME"),
            Self::Sha1 => ("SHA1", "x-amz-checksum-sha1", "ChecksumSHA1"),
            Self::Sha256 => ("SHA256", "x-amz-checksum-sha256", "ChecksumSHA256"),
            Self::Sha512 => ("SHA512", "x-amz-checksum-sha512", "ChecksumSHA512"),
            Self::Md5 => ("MD5", "x-amz-checksum-md5", "ChecksumMD5"),
            Self::XxHash64 => ("XXHASH64", "x-amz-checksum-xxhash64", "ChecksumXXHASH64"),
            Self::XxHash3 => ("XXHASH3", "x-amz-checksum-xxhash3", "ChecksumXXHASH3"),
            Self::XxHash128 => ("XXHASH128", "x-amz-checksum-xxhash128", "ChecksumXXHASH128"),
        }
    }

    /// Its name in `x-amz-checksum-algorithm` and `ChecksumAlgorithm`.
    pub fn name(self) -> &'static str {
        self.spellings().0
    }

    /// Ignores case.
    pub fn from_name(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|each| name.eq_ignore_ascii_case(each.name().as_bytes()))
    }

    /// The header or trailer with its value.
    pub fn header_name(self) -> &'static str {
        self.spellings().1
    }

    /// `name` must be in lower case.
    pub fn from_header(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|each| each.header_name() == name)
    }

    /// The XML element with its value.
    pub fn element_name(self) -> &'static str {
        self.spellings().2
    }

    /// The length of a value in bytes.
    pub fn digest_len(self) -> usize {
        match self {
            Self::Crc32 | Self::Crc32c => 4,
            Self::Crc64Nvme | Self::XxHash64 | Self::XxHash3 => 8,
            Self::Md5 | Self::XxHash128 => 16,
            Self::Sha1 => 20,
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// Whether multipart uploads may request this scope. CRC-64/NVME always covers the full object.
    /// Hashes cannot be combined, so they are always composite.
    pub fn allows_scope(self, scope: Scope) -> bool {
        matches!(self, Self::Crc32 | Self::Crc32c) || scope == self.default_scope()
    }

    /// The scope if a multipart upload requests only the algorithm.
    pub fn default_scope(self) -> Scope {
        if self == Self::Crc64Nvme { Scope::FullObject } else { Scope::Composite }
    }

    /// Decodes a value from Base64. `None` if its length is wrong for this algorithm.
    pub fn decode(self, text: &[u8]) -> Option<Vec<u8>> {
        STANDARD.decode(text).ok().filter(|value| value.len() == self.digest_len())
    }
}

/// What a multipart object's checksum covers: `x-amz-checksum-type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Scope {
    #[serde(rename = "full")]
    FullObject,
    #[serde(rename = "comp")]
    Composite,
}

impl Scope {
    /// Its name in `x-amz-checksum-type` and `ChecksumType`.
    pub fn name(self) -> &'static str {
        match self {
            Self::FullObject => "FULL_OBJECT",
            Self::Composite => "COMPOSITE",
        }
    }

    /// Ignores case.
    pub fn from_name(name: &[u8]) -> Option<Self> {
        [Self::FullObject, Self::Composite]
            .into_iter()
            .find(|each| name.eq_ignore_ascii_case(each.name().as_bytes()))
    }
}

/// The kind of checksum that an upload requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ChecksumKind {
    #[serde(rename = "a")]
    pub algorithm: Algorithm,
    #[serde(rename = "s")]
    pub scope: Scope,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Checksum {
    #[serde(rename = "a")]
    pub algorithm: Algorithm,
    #[serde(rename = "s")]
    pub scope: Scope,
    /// Big-endian, not in Base64.
    #[serde(rename = "v", with = "serde_bytes")]
    pub value: Vec<u8>,
    /// Whether the value is encrypted with the client's key of its object. It would reveal the
    /// content otherwise.
    #[serde(rename = "e", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_encrypted: bool,
}

impl Checksum {
    pub fn new(algorithm: Algorithm, scope: Scope, value: Vec<u8>) -> Self {
        Self { algorithm, scope, value, is_encrypted: false }
    }

    /// The value in Base64, as in headers and documents. A composite one of `parts` parts ends with
    /// their number.
    pub fn to_base64(&self, parts: Option<u16>) -> String {
        let value = STANDARD.encode(&self.value);
        match (self.scope, parts) {
            (Scope::Composite, Some(parts)) => format!("{value}-{parts}"),
            (Scope::Composite, None) | (Scope::FullObject, _) => value,
        }
    }
}
