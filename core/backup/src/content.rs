//! Verifies contents against the checksums that the store has computed at their upload.

use std::{
    fs::File,
    io::{self, ErrorKind, Read},
    path::Path,
};

use mews_admin_api::api::ObjectRecord;
use mews_base::checksum::{Algorithm, Scope};
use mews_domain::digest::{self, Hasher};

/// Uses the checksum of the whole object if there is one, because that is many times faster than the MD5 of an ETag.
pub struct ContentVerifier<'a> {
    object: &'a ObjectRecord,
    hasher: Hasher,
    /// `None` if the ETag is verified.
    checksum: Option<Vec<u8>>,
    /// The lengths of the parts that have not ended, if the ETag is made of them.
    parts: &'a [u64],
    part_sums: Vec<[u8; 16]>,
    part_len: u64,
    len: u64,
}

impl<'a> ContentVerifier<'a> {
    pub fn new(object: &'a ObjectRecord, parts: &'a [u64]) -> Self {
        let whole = object.checksum.as_ref().filter(|it| it.scope == Scope::FullObject.name());
        let whole = whole.and_then(|checksum| {
            let algorithm = Algorithm::from_name(checksum.algorithm.as_bytes())?;
            Some((algorithm, algorithm.decode(checksum.value.as_bytes())?))
        });
        let (algorithm, checksum) = whole.unzip();
        let parts = if checksum.is_some() { &[] } else { parts };
        let hasher = Hasher::new(algorithm.unwrap_or(Algorithm::Md5));
        Self { object, hasher, checksum, parts, part_sums: Vec::new(), part_len: 0, len: 0 }
    }

    pub fn update(&mut self, mut bytes: &[u8]) {
        self.len += bytes.len() as u64;
        while let Some((part, later)) = self.parts.split_first() {
            let left = usize::try_from(part - self.part_len).unwrap_or(usize::MAX);
            let Some((own, rest)) = bytes.split_at_checked(left) else { break };
            self.hasher.update(own);
            let sum = std::mem::replace(&mut self.hasher, Hasher::new(Algorithm::Md5)).finish();
            self.part_sums.extend(<[u8; 16]>::try_from(sum.value).ok());
            (self.parts, self.part_len, bytes) = (later, 0, rest);
        }
        self.hasher.update(bytes);
        self.part_len += bytes.len() as u64;
    }

    pub fn is_match(mut self) -> bool {
        // Ends the empty parts of an empty object.
        self.update(&[]);
        let value = self.hasher.finish().value;
        self.len == self.object.size
            && match self.checksum {
                Some(checksum) => checksum == value,
                None if self.part_sums.is_empty() => digest::to_hex(&value) == self.object.etag,
                None => digest::multipart_etag(&self.part_sums) == self.object.etag,
            }
    }

    /// Reads a whole file. `count` gets the length of each piece.
    pub fn matches_file(mut self, path: &Path, mut count: impl FnMut(u64)) -> io::Result<bool> {
        let mut file = File::open(path)?;
        let mut buffer = vec![0; self.object.size.clamp(1, 256 << 10) as usize];
        loop {
            match file.read(&mut buffer) {
                Ok(0) => return Ok(self.is_match()),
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
        for (content, is_right) in [("abcde", true), ("abcdE", false), ("abcd", false)] {
            for piece_len in 1..=5 {
                let mut verifier = ContentVerifier::new(&object, &[3, 2, 0]);
                content.as_bytes().chunks(piece_len).for_each(|piece| verifier.update(piece));
                assert_eq!(verifier.is_match(), is_right, "{content} {piece_len}");
            }
        }
    }
}
