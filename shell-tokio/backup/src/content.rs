//! Verifies contents against the checksums that the store has computed at their upload.

use std::{
    fs::File,
    io::{self, ErrorKind, Read},
    path::Path,
};

use mews_admin_api::api::ObjectRecord;
use mews_base::checksum::{Algorithm, Scope};
use mews_domain::digest::{self, Hasher};

use crate::format::Entry;

/// What a verification needs beside the record of an object.
#[derive(Clone, Debug, Default)]
pub struct ContentFacts {
    pub parts: Vec<u64>,
    pub crc64nvme: Option<String>,
}

impl ContentFacts {
    pub fn of(entry: &Entry) -> Self {
        Self { parts: entry.parts.clone(), crc64nvme: entry.crc64nvme.clone() }
    }
}

enum Expected {
    /// Preferred, because it is many times faster than MD5.
    Checksum(Vec<u8>),
    Etag,
    /// A copy of a multipart object keeps its ETag, but not its parts. The node has verified its blocks.
    Nothing,
}

pub struct ContentVerifier<'a> {
    object: &'a ObjectRecord,
    hasher: Hasher,
    expected: Expected,
    /// The lengths of the parts that have not ended, if the ETag is made of them.
    parts: &'a [u64],
    part_sums: Vec<[u8; 16]>,
    part_len: u64,
    len: u64,
}

impl<'a> ContentVerifier<'a> {
    pub fn new(object: &'a ObjectRecord, facts: &'a ContentFacts) -> Self {
        let whole = object.checksum.as_ref().filter(|it| it.scope == Scope::FullObject.name());
        let whole =
            whole.and_then(|it| Some((Algorithm::from_name(it.algorithm.as_bytes())?, &it.value)));
        let known = whole.or(facts.crc64nvme.as_ref().map(|value| (Algorithm::Crc64Nvme, value)));
        let (algorithm, expected, parts) = match known {
            Some((algorithm, value)) => {
                let value = algorithm.decode(value.as_bytes()).unwrap_or_default();
                (algorithm, Expected::Checksum(value), &[][..])
            }
            None if object.etag.contains('-') && facts.parts.is_empty() => {
                (Algorithm::Crc64Nvme, Expected::Nothing, &[][..])
            }
            None => (Algorithm::Md5, Expected::Etag, &facts.parts[..]),
        };
        let hasher = Hasher::new(algorithm);
        Self { object, hasher, expected, parts, part_sums: Vec::new(), part_len: 0, len: 0 }
    }

    pub fn update(&mut self, mut bytes: &[u8]) {
        self.len += bytes.len() as u64;
        while let Some((part, later)) = self.parts.split_first() {
            let left = usize::try_from(part - self.part_len).unwrap_or(usize::MAX);
            let Some((own, rest)) = bytes.split_at_checked(left) else { break };
            self.hasher.update(own);
            let sum = std::mem::replace(&mut self.hasher, Hasher::new(Algorithm::Md5)).finish();
            self.part_sums.extend(<[u8; 16]>::try_from(sum.value).ok());
            self.parts = later;
            self.part_len = 0;
            bytes = rest;
        }
        self.hasher.update(bytes);
        self.part_len += bytes.len() as u64;
    }

    /// Whether the content is right, and its checksum for later verifications if it had none.
    pub fn finish(mut self) -> (bool, Option<String>) {
        // Ends the empty parts of an empty object.
        self.update(&[]);
        let sum = self.hasher.finish();
        let etag = &self.object.etag;
        let is_match = match &self.expected {
            Expected::Checksum(value) => *value == sum.value,
            Expected::Etag if self.part_sums.is_empty() => digest::to_hex(&sum.value) == *etag,
            Expected::Etag => digest::multipart_etag(&self.part_sums) == *etag,
            Expected::Nothing => true,
        };
        let own = matches!(self.expected, Expected::Nothing).then(|| sum.to_base64(None));
        (is_match && self.len == self.object.size, own)
    }

    /// Reads a whole file. `count` gets the length of each piece.
    pub fn matches_file(mut self, path: &Path, mut count: impl FnMut(u64)) -> io::Result<bool> {
        let mut file = File::open(path)?;
        let mut buffer = vec![0; self.object.size.clamp(1, 256 << 10) as usize];
        loop {
            match file.read(&mut buffer) {
                Ok(0) => return Ok(self.finish().0),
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
                assert_eq!(verifier.finish(), (is_right, None), "{content} {piece_len}");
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
        let (is_right, own) = verify(None, b"a");
        assert!(is_right && verify(own.clone(), b"a").0 && !verify(own, b"b").0);
    }
}
