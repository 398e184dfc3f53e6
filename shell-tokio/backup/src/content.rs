//! Verifies the bytes of an object against a checksum that the store has computed at the upload.
//!
//! A run verifies each content while it copies it, and `mews backup verify` reads the files again.
//! The best available proof is used: a checksum of the whole object, or else the ETag.

use std::{
    fs::File,
    io::{self, ErrorKind, Read},
    path::Path,
};

use mews_admin_api::api::ObjectRecord;
use mews_base::checksum::{Algorithm, Scope};
use mews_domain::digest::{self, Hasher};

use crate::format::Entry;

/// The facts that a verification needs beside the store's record of the object. The backup stores
/// these facts in its index of versions.
#[derive(Clone, Debug, Default)]
pub struct ContentFacts {
    /// The lengths of the parts of a multipart upload; empty for other objects.
    pub parts: Vec<u64>,
    /// A checksum that the backup has computed itself, because the store had no usable one.
    pub crc64nvme: Option<String>,
}

impl ContentFacts {
    pub fn of(entry: &Entry) -> Self {
        Self { parts: entry.parts.clone(), crc64nvme: entry.crc64nvme.clone() }
    }
}

/// The value that a content is compared with.
enum Expected {
    /// A checksum of the whole object. It is preferred, because CRCs are many times faster than
    /// MD5.
    Checksum(Vec<u8>),
    /// The MD5 sum of the content, or for a multipart upload the sum of the sums of its parts.
    Etag,
    /// There is nothing to compare with: `CopyObject` keeps the ETag of a multipart object, but not
    /// the lengths of its parts. The verifier then computes a checksum for later verifications.
    Nothing,
}

/// The result of a verification.
#[derive(Debug, PartialEq, Eq)]
pub struct Verdict {
    pub is_right: bool,
    /// The CRC-64 of the content in Base64, if there was nothing to compare the content with.
    pub new_checksum: Option<String>,
}

/// Chooses the hash to compute over a content, and the value to compare it with.
fn choose_proof(object: &ObjectRecord, facts: &ContentFacts) -> (Algorithm, Expected) {
    let expect_checksum = |algorithm: Algorithm, base64: &str| {
        (algorithm, Expected::Checksum(algorithm.decode(base64.as_bytes()).unwrap_or_default()))
    };
    if let Some(checksum) = &object.checksum
        && checksum.scope == Scope::FullObject.name()
        && let Some(algorithm) = Algorithm::from_name(checksum.algorithm.as_bytes())
    {
        return expect_checksum(algorithm, &checksum.value);
    }
    if let Some(own_checksum) = &facts.crc64nvme {
        return expect_checksum(Algorithm::Crc64Nvme, own_checksum);
    }
    let has_multipart_etag = object.etag.contains('-');
    if has_multipart_etag && facts.parts.is_empty() {
        return (Algorithm::Crc64Nvme, Expected::Nothing);
    }
    (Algorithm::Md5, Expected::Etag)
}

/// Hashes a content that arrives in pieces of any length.
pub struct ContentVerifier<'a> {
    object: &'a ObjectRecord,
    /// Hashes the whole content, or only the present part if a multipart ETag is expected.
    hasher: Hasher,
    expected: Expected,
    /// For a multipart ETag: the lengths of the present part and of all later ones.
    parts: &'a [u64],
    /// The MD5 sums of the finished parts.
    part_sums: Vec<[u8; 16]>,
    /// The number of bytes that have arrived of the present part.
    part_len: u64,
    /// The number of bytes that have arrived in all.
    len: u64,
}

impl<'a> ContentVerifier<'a> {
    pub fn new(object: &'a ObjectRecord, facts: &'a ContentFacts) -> Self {
        let (algorithm, expected) = choose_proof(object, facts);
        let parts: &[u64] = if matches!(expected, Expected::Etag) { &facts.parts } else { &[] };
        let hasher = Hasher::new(algorithm);
        Self { object, hasher, expected, parts, part_sums: Vec::new(), part_len: 0, len: 0 }
    }

    /// Adds the next piece of the content. A piece may complete several parts.
    pub fn update(&mut self, mut bytes: &[u8]) {
        self.len += bytes.len() as u64;
        while let Some((part, later_parts)) = self.parts.split_first() {
            let lacking = usize::try_from(part - self.part_len).unwrap_or(usize::MAX);
            let Some((end_of_part, rest)) = bytes.split_at_checked(lacking) else { break };
            self.hasher.update(end_of_part);
            let sum = std::mem::replace(&mut self.hasher, Hasher::new(Algorithm::Md5)).finish();
            self.part_sums.extend(<[u8; 16]>::try_from(sum.value).ok());
            self.parts = later_parts;
            self.part_len = 0;
            bytes = rest;
        }
        self.hasher.update(bytes);
        self.part_len += bytes.len() as u64;
    }

    /// Compares the length and the hash of all pieces with the expected values.
    pub fn finish(mut self) -> Verdict {
        // An empty object gets no piece, but may have an empty part that must be completed.
        self.update(&[]);
        let sum = self.hasher.finish();
        let etag = &self.object.etag;
        let mut new_checksum = None;
        let is_match = match &self.expected {
            Expected::Checksum(value) => *value == sum.value,
            Expected::Etag if self.part_sums.is_empty() => digest::to_hex(&sum.value) == *etag,
            Expected::Etag => digest::multipart_etag(&self.part_sums) == *etag,
            Expected::Nothing => {
                new_checksum = Some(sum.to_base64(None));
                true
            }
        };
        Verdict { is_right: is_match && self.len == self.object.size, new_checksum }
    }

    /// Whether a file has the right content. `count` is called with the length of each piece that
    /// is read.
    pub fn matches_file(mut self, path: &Path, mut count: impl FnMut(u64)) -> io::Result<bool> {
        let mut file = File::open(path)?;
        let mut buffer = vec![0; self.object.size.clamp(1, 256 << 10) as usize];
        loop {
            match file.read(&mut buffer) {
                Ok(0) => return Ok(self.finish().is_right),
                Ok(len) => {
                    self.update(&buffer[..len]);
                    count(len as u64);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etag_of_parts_is_verified_in_pieces_of_any_length() {
        let etag = digest::multipart_etag(&[&b"abc"[..], b"de", b""].map(digest::md5));
        let object = ObjectRecord { etag, size: 5, ..ObjectRecord::default() };
        let facts = ContentFacts { parts: vec![3, 2, 0], crc64nvme: None };
        for (content, is_right) in [("abcde", true), ("abcdE", false), ("abcd", false)] {
            for piece_len in 1..=5 {
                let mut verifier = ContentVerifier::new(&object, &facts);
                content.as_bytes().chunks(piece_len).for_each(|piece| verifier.update(piece));
                let expected = Verdict { is_right, new_checksum: None };
                assert_eq!(verifier.finish(), expected, "{content} {piece_len}");
            }
        }
    }

    #[test]
    fn copy_of_a_multipart_object_without_a_checksum_gets_one() {
        let object = ObjectRecord { etag: "e-2".to_owned(), size: 1, ..ObjectRecord::default() };
        let verify = |crc64nvme, content: &[u8]| {
            let facts = ContentFacts { parts: Vec::new(), crc64nvme };
            let mut verifier = ContentVerifier::new(&object, &facts);
            verifier.update(content);
            verifier.finish()
        };
        let Verdict { is_right, new_checksum } = verify(None, b"a");
        assert!(is_right);
        assert!(verify(new_checksum.clone(), b"a").is_right);
        assert!(!verify(new_checksum, b"b").is_right);
    }
}
