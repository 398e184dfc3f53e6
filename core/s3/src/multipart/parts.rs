//! The part list of a CompleteMultipartUpload: compares it with the uploaded parts, and derives the
//! object's length, entity tag, checksum and manifest.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CompleteMultipartUpload.html>
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/qfacts.html>

use mews_base::checksum::{Algorithm, Checksum, ChecksumKind, Scope};
use mews_domain::{digest, limits::PARTS_MAX};
use mews_store::table::upload::{ManifestPart, ManifestRow, PartRow};
use serde::Deserialize;

use crate::{
    error::{Code, S3Error},
    request::query::parse_part_number,
    xml,
};

/// The maximum length of a part, and of the range of one copy request: 5 GiB.
pub const PART_LEN_MAX: u64 = 5 << 30;

/// The maximum length of an object: 5 TiB.
pub const OBJECT_SIZE_MAX: u64 = 5 << 40;

/// One part in the client's list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedPart {
    pub number: u16,
    /// Without quotes.
    pub etag: String,
    /// Not yet decoded.
    pub checksum: Option<(Algorithm, String)>,
}

#[derive(Deserialize)]
struct ListedPartXml {
    #[serde(rename = "PartNumber")]
    number: String,
    #[serde(rename = "ETag")]
    etag: String,
    #[serde(rename = "ChecksumCRC32")]
    crc32: Option<String>,
    #[serde(rename = "ChecksumCRC32C")]
    crc32c: Option<String>,
    #[serde(rename = "ChecksumCRC64NVME")]
    crc64nvme: Option<String>,
    #[serde(rename = "ChecksumSHA1")]
    sha1: Option<String>,
    #[serde(rename = "ChecksumSHA256")]
    sha256: Option<String>,
    #[serde(rename = "ChecksumSHA512")]
    sha512: Option<String>,
    #[serde(rename = "ChecksumMD5")]
    md5: Option<String>,
    #[serde(rename = "ChecksumXXHASH64")]
    xxhash64: Option<String>,
    #[serde(rename = "ChecksumXXHASH3")]
    xxhash3: Option<String>,
    #[serde(rename = "ChecksumXXHASH128")]
    xxhash128: Option<String>,
}

impl ListedPartXml {
    fn checksum(self) -> Option<(Algorithm, String)> {
        let named = [
            (Algorithm::Crc32, self.crc32),
            (Algorithm::Crc32c, self.crc32c),
            (Algorithm::Crc64Nvme, self.crc64nvme),
            (Algorithm::Sha1, self.sha1),
            (Algorithm::Sha256, self.sha256),
            (Algorithm::Sha512, self.sha512),
            (Algorithm::Md5, self.md5),
            (Algorithm::XxHash64, self.xxhash64),
            (Algorithm::XxHash3, self.xxhash3),
            (Algorithm::XxHash128, self.xxhash128),
        ];
        // Some clients send every element, and leave the unused ones empty.
        let is_used = |value: &String| !value.trim().is_empty();
        named.into_iter().find_map(|(algorithm, value)| Some((algorithm, value.filter(is_used)?)))
    }
}

pub const XML_ROOT: &str = "CompleteMultipartUpload";

/// The parts read so far from the request's body. Part numbers ascend, so there are at most
/// [`PARTS_MAX`].
#[derive(Debug, Default)]
pub struct PartListParser(Vec<ListedPart>);

impl PartListParser {
    pub fn add_element(&mut self, element: &xml::Element<'_>) -> Result<(), S3Error> {
        if element.name() != "Part" {
            return Ok(());
        }
        let part: ListedPartXml = element.parse()?;
        let number = parse_part_number(part.number.trim())?;
        if self.0.last().is_some_and(|before| number < before.number) {
            return Err(S3Error::new(
                Code::InvalidPartOrder,
                "The list of parts was not in ascending order. Parts must be ordered by part \
                 number.",
            ));
        }
        // The last one with the same number counts.
        self.0.pop_if(|before| number == before.number);
        let etag = part.etag.trim().trim_matches('"').to_ascii_lowercase();
        self.0.push(ListedPart { number, etag, checksum: part.checksum() });
        Ok(())
    }

    /// Returns the complete list. Fails if it is empty.
    pub fn finish(self) -> Result<Vec<ListedPart>, S3Error> {
        debug_assert!(self.0.len() <= usize::from(PARTS_MAX), "part numbers ascend strictly");
        if self.0.is_empty() {
            return Err(S3Error::new(Code::MalformedXML, "You must specify at least one part"));
        }
        Ok(self.0)
    }
}

/// Returns the parts of the object with their offsets. Fails unless each listed part is stored with
/// the listed entity tag and checksum. All but the last must have at least `min_size` bytes.
pub fn select_listed<'a>(
    listed: &[ListedPart],
    min_size: u64,
    stored: impl Fn(u16) -> Option<&'a PartRow>,
) -> Result<Vec<ManifestPart>, S3Error> {
    let mut offset = 0_u64;
    let mut parts = Vec::with_capacity(listed.len());
    for (at, entry) in listed.iter().enumerate() {
        let part = stored(entry.number).filter(|part| matches_stored(entry, part));
        let Some(part) = part else { return Err(invalid_part(entry.number)) };
        if at + 1 < listed.len() && part.size < min_size {
            return Err(S3Error::new(
                Code::EntityTooSmall,
                format!(
                    "Your proposed upload is smaller than the minimum allowed size: part {} has {} \
                     bytes, and a part that others follow needs {min_size}",
                    entry.number, part.size
                ),
            ));
        }
        parts.push(ManifestPart { number: entry.number, offset, part: part.clone() });
        // 10,000 parts of 5 GiB cannot overflow u64.
        offset += part.size;
    }
    if offset > OBJECT_SIZE_MAX {
        return Err(S3Error::new(
            Code::EntityTooLarge,
            format!(
                "Your proposed upload exceeds the maximum allowed size of {OBJECT_SIZE_MAX} bytes"
            ),
        ));
    }
    Ok(parts)
}

fn matches_stored(entry: &ListedPart, part: &PartRow) -> bool {
    let checksum = match (&entry.checksum, &part.checksum) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some((algorithm, value)), Some(stored)) => {
            let value = algorithm.decode(value.trim().as_bytes());
            *algorithm == stored.algorithm && value.as_deref() == Some(&stored.value[..])
        }
    };
    part.etag == entry.etag && checksum
}

fn invalid_part(number: u16) -> S3Error {
    S3Error::new(
        Code::InvalidPart,
        format!(
            "One or more of the specified parts could not be found. Part {number} may not have \
             been uploaded, or its entity tag or checksum is not the one listed."
        ),
    )
}

pub fn total_len(parts: &[ManifestPart]) -> u64 {
    parts.last().map_or(0, |part| part.offset + part.part.size)
}

/// The object's checksum of the requested kind; `None` if a part lacks its checksum.
pub fn combine_checksums(parts: &[ManifestPart], kind: ChecksumKind) -> Option<Checksum> {
    let checksums = parts.iter().map(|part| part.part.checksum.as_ref());
    let values = checksums.map(|checksum| {
        checksum.filter(|each| each.algorithm == kind.algorithm).map(|each| &each.value[..])
    });
    let values: Vec<&[u8]> = values.collect::<Option<_>>()?;
    match kind.scope {
        Scope::Composite => digest::composite_checksum(kind.algorithm, values),
        Scope::FullObject => {
            let lengths = parts.iter().map(|part| part.part.size);
            digest::combine_crcs(kind.algorithm, values.into_iter().zip(lengths))
        }
    }
}

/// The checksum of an object whose upload has requested none. All parts need the same CRC: the
/// default, or the client's.
pub fn derive_full_checksum(parts: &[ManifestPart]) -> Option<Checksum> {
    let algorithm = parts.first()?.part.checksum.as_ref()?.algorithm;
    combine_checksums(parts, ChecksumKind { algorithm, scope: Scope::FullObject })
}

/// Returns the manifest pages, and the offset in the object at which each begins.
pub fn to_manifest_pages(parts: Vec<ManifestPart>) -> (Vec<ManifestRow>, Vec<u64>) {
    let mut rows = Vec::with_capacity(parts.len().div_ceil(ManifestRow::PARTS_PER_PAGE));
    let mut offsets = Vec::with_capacity(rows.capacity());
    let mut parts = parts.into_iter().peekable();
    while let Some(first) = parts.peek() {
        offsets.push(first.offset);
        rows.push(ManifestRow {
            parts: parts.by_ref().take(ManifestRow::PARTS_PER_PAGE).collect(),
            completion: None,
        });
    }
    (rows, offsets)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mews_base::id::VersionId;
    use mews_cluster::view::PART_MIN;
    use mews_domain::digest::combine_etags;

    use super::*;

    const MD5_A: &str = "0cc175b9c0f1b6a831c399e269772661";
    const MD5_B: &str = "92eb5ffee6ae2fec3ad71c777531578f";

    fn part_row(etag: &str, size: u64) -> PartRow {
        PartRow {
            data: VersionId::default(),
            size,
            block_max: 1 << 20,
            etag: etag.to_owned(),
            checksum: None,
            salt: None,
            finished: None,
        }
    }

    fn listed_part(number: u16, etag: &str) -> ListedPart {
        ListedPart { number, etag: etag.to_owned(), checksum: None }
    }

    fn error_code(result: Result<impl std::fmt::Debug, S3Error>) -> Code {
        result.expect_err("refused").code
    }

    fn parse_list(body: &[u8]) -> Result<Vec<ListedPart>, S3Error> {
        let mut list = PartListParser::default();
        let more = xml::ElementReader::new(body, XML_ROOT)?
            .read(u64::MAX, |element| list.add_element(element))?;
        assert!(!more, "read to its end");
        list.finish()
    }

    fn completion_xml(parts: &[(u32, &str)]) -> String {
        let lines = parts.iter().map(|(number, etag)| {
            format!("<Part><ETag>{etag}</ETag><PartNumber>{number}</PartNumber></Part>\n")
        });
        format!(
            "<CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\n\
             {}</CompleteMultipartUpload>",
            lines.collect::<String>()
        )
    }

    #[test]
    fn part_etags_are_parsed_with_and_without_quotes() {
        let body = completion_xml(&[(1, "\"AB\""), (3, "&quot;cd&quot;"), (10_000, "ef")]);
        let list = parse_list(body.as_bytes()).expect("a good list");
        assert_eq!(list, [listed_part(1, "ab"), listed_part(3, "cd"), listed_part(10_000, "ef")]);
    }

    #[test]
    fn part_numbers_must_ascend() {
        let body = completion_xml(&[(2, "ab"), (1, "ab")]);
        assert_eq!(error_code(parse_list(body.as_bytes())), Code::InvalidPartOrder);
        let again = parse_list(completion_xml(&[(1, "ab"), (1, "cd"), (2, "ef")]).as_bytes());
        assert_eq!(
            again.ok(),
            Some(vec![listed_part(1, "cd"), listed_part(2, "ef")]),
            "the last one counts"
        );
    }

    #[test]
    fn empty_or_malformed_part_list_is_refused() {
        assert_eq!(error_code(parse_list(completion_xml(&[]).as_bytes())), Code::MalformedXML);
        assert_eq!(error_code(parse_list(b"<CompleteMultipartUpload>")), Code::MalformedXML);
        assert_eq!(error_code(parse_list(b"")), Code::MalformedXML);
        assert_eq!(error_code(parse_list(b"<Delete></Delete>")), Code::MalformedXML);
        for number in [0, 10_001, 70_000] {
            assert_eq!(
                error_code(parse_list(completion_xml(&[(number, "ab")]).as_bytes())),
                Code::InvalidArgument
            );
        }
    }

    #[test]
    fn part_offsets_are_contiguous() {
        let stored = BTreeMap::from([(1, part_row(MD5_A, PART_MIN)), (7, part_row(MD5_B, 1))]);
        let parts =
            select_listed(&[listed_part(1, MD5_A), listed_part(7, MD5_B)], PART_MIN, |number| {
                stored.get(&number)
            })
            .expect("both are there");
        assert_eq!(parts.iter().map(|part| part.offset).collect::<Vec<_>>(), [0, PART_MIN]);
        assert_eq!(total_len(&parts), PART_MIN + 1);
        let last = select_listed(&[listed_part(7, MD5_B)], PART_MIN, |number| stored.get(&number))
            .expect("a part may be left out");
        assert_eq!(total_len(&last), 1);
    }

    #[test]
    fn listed_part_must_match_stored_etag_and_checksum() {
        let mut stored = BTreeMap::from([(1, part_row(MD5_A, 1))]);
        assert_eq!(
            error_code(
                select_listed(&[listed_part(2, MD5_A)], PART_MIN, |number| stored.get(&number))
            ),
            Code::InvalidPart
        );
        assert_eq!(
            error_code(
                select_listed(&[listed_part(1, MD5_B)], PART_MIN, |number| stored.get(&number))
            ),
            Code::InvalidPart
        );
        let mut with = listed_part(1, MD5_A);
        with.checksum = Some((Algorithm::Crc32, "AAAAAQ==".to_owned()));
        assert_eq!(
            error_code(
                select_listed(std::slice::from_ref(&with), PART_MIN, |number| stored.get(&number))
            ),
            Code::InvalidPart
        );
        let mut stored_with = |value: u8| {
            let scope = Scope::FullObject;
            let value = vec![0, 0, 0, value];
            let checksum = Some(Checksum::new(Algorithm::Crc32, scope, value));
            stored.insert(1, PartRow { checksum, ..part_row(MD5_A, 1) });
            select_listed(std::slice::from_ref(&with), PART_MIN, |number| stored.get(&number))
        };
        assert_eq!(error_code(stored_with(2)), Code::InvalidPart);
        assert_eq!(stored_with(1).expect("as listed").len(), 1);
    }

    #[test]
    fn undersized_part_before_the_last_is_refused() {
        let stored = BTreeMap::from([(1, part_row(MD5_A, PART_MIN - 1)), (2, part_row(MD5_B, 1))]);
        let list = [listed_part(1, MD5_A), listed_part(2, MD5_B)];
        assert_eq!(
            error_code(select_listed(&list, PART_MIN, |number| stored.get(&number))),
            Code::EntityTooSmall
        );
    }

    #[test]
    fn multipart_object_is_limited_to_5_tib() {
        let stored: BTreeMap<u16, PartRow> =
            (1..=1025).map(|number| (number, part_row(MD5_A, PART_LEN_MAX))).collect();
        let list: Vec<_> = (1..=1025).map(|number| listed_part(number, MD5_A)).collect();
        assert_eq!(
            total_len(
                &select_listed(&list[..1024], PART_MIN, |number| stored.get(&number))
                    .expect("5 TiB")
            ),
            OBJECT_SIZE_MAX
        );
        assert_eq!(
            error_code(select_listed(&list, PART_MIN, |number| stored.get(&number))),
            Code::EntityTooLarge
        );
    }

    #[test]
    fn object_etag_is_md5_of_part_etags() {
        // By md5sum: md5(unhex(MD5_A) + unhex(MD5_B)).
        let etag = combine_etags([MD5_A, MD5_B].into_iter());
        assert_eq!(etag.as_deref(), Some("96e024ba2074fe77e8e965ba43a704be-2"));
        assert_eq!(mews_domain::digest::combine_etags(["xyz"].into_iter()), None);
    }

    fn with_checksum(number: u16, offset: u64, bytes: &[u8], algorithm: Algorithm) -> ManifestPart {
        let checksum = Some(digest::compute_checksum(algorithm, bytes));
        let part = PartRow { checksum, ..part_row(MD5_A, bytes.len() as u64) };
        ManifestPart { number, offset, part }
    }

    #[test]
    fn combined_part_crcs_equal_crc_of_whole_object() {
        for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme] {
            let parts = [
                with_checksum(1, 0, b"12345", algorithm),
                with_checksum(2, 5, b"", algorithm),
                with_checksum(3, 5, b"6789", algorithm),
            ];
            let kind = ChecksumKind { algorithm, scope: Scope::FullObject };
            assert_eq!(
                combine_checksums(&parts, kind),
                Some(digest::compute_checksum(algorithm, b"123456789"))
            );
        }
    }

    #[test]
    fn composite_checksum_hashes_the_part_checksums() {
        let algorithm = Algorithm::Sha256;
        let parts =
            [with_checksum(1, 0, b"12345", algorithm), with_checksum(2, 5, b"6789", algorithm)];
        let kind = ChecksumKind { algorithm, scope: Scope::Composite };
        let joined: Vec<u8> = parts
            .iter()
            .flat_map(|part| part.part.checksum.clone().expect("it has one").value)
            .collect();
        let expected = digest::compute_checksum(algorithm, &joined).value;
        assert_eq!(combine_checksums(&parts, kind).map(|checksum| checksum.value), Some(expected));
        let other = ChecksumKind { algorithm: Algorithm::Crc32, scope: Scope::Composite };
        assert_eq!(combine_checksums(&parts, other), None);
    }

    #[test]
    fn manifest_is_split_into_pages() {
        let part = |number: u16| ManifestPart {
            number,
            offset: u64::from(number) * 10,
            part: part_row(MD5_A, 10),
        };
        let (rows, offsets) = to_manifest_pages((0..1001).map(part).collect());
        assert_eq!(rows.iter().map(|row| row.parts.len()).collect::<Vec<_>>(), [500, 500, 1]);
        assert_eq!(offsets, [0, 5_000, 10_000]);
        assert_eq!(to_manifest_pages(Vec::new()), (vec![], vec![]));
    }
}
