//! Reads small ZIP archives, as MinIO writes them: deflated or stored, without encryption.
//!
//! An archive ends with a *directory* that has an entry for each file, and then a record that says
//! where the directory begins. The offsets of all fields are from PKWARE's APPNOTE.TXT, section
//! 4.3.

use miniz_oxide::inflate::decompress_to_vec_with_limit;

/// The limit for all unpacked files and their names, which is enough for a million users. The size
/// of the archive is no such limit, because many entries can refer to the same compressed data.
const UNPACKED_BYTES_MAX: usize = 256 << 20;

/// The first bytes of the record at the end of an archive.
const END_SIGNATURE: &[u8] = b"PK\x05\x06";
/// The first bytes of each entry in the directory.
const ENTRY_SIGNATURE: &[u8] = b"PK\x01\x02";

/// The number of the method "no compression".
const STORED: usize = 0;
const DEFLATED: usize = 8;

/// Unpacks an archive. Returns the name and the content of each file.
pub fn read(archive: &[u8]) -> Result<Vec<(String, Vec<u8>)>, String> {
    parse_files(archive)
        .ok_or_else(|| "the answer is not a ZIP archive that Mews can read".to_owned())
}

/// Reads a little-endian number of `len` bytes at the offset `at`. `None` beyond the end.
fn read_le(bytes: &[u8], at: usize, len: usize) -> Option<usize> {
    let bytes = bytes.get(at..at.checked_add(len)?)?;
    Some(bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

/// Like [`read`]; `None` if the archive is malformed, too large, or has another compression.
fn parse_files(archive: &[u8]) -> Option<Vec<(String, Vec<u8>)>> {
    let end = archive.windows(END_SIGNATURE.len()).rposition(|bytes| bytes == END_SIGNATURE)?;
    let file_count = read_le(archive, end + 10, 2)?;
    let mut entry_start = read_le(archive, end + 16, 4)?;
    let mut files = Vec::new();
    let mut bytes_left = UNPACKED_BYTES_MAX;
    for _ in 0..file_count {
        let entry =
            archive.get(entry_start..).filter(|entry| entry.starts_with(ENTRY_SIGNATURE))?;
        let method = read_le(entry, 10, 2)?;
        let packed_len = read_le(entry, 20, 4)?;
        let name_len = read_le(entry, 28, 2)?;
        let extra_len = read_le(entry, 30, 2)?;
        let comment_len = read_le(entry, 32, 2)?;
        let header_start = read_le(entry, 42, 4)?;
        let name = String::from_utf8(entry.get(46..46 + name_len)?.to_vec()).ok()?;
        let data_start = skip_file_header(archive, header_start)?;
        let data = archive.get(data_start..data_start.checked_add(packed_len)?)?;
        let content = match method {
            STORED => data.to_vec(),
            DEFLATED => decompress_to_vec_with_limit(data, bytes_left).ok()?,
            _ => return None,
        };
        // The packed length counts if it is larger, because long data that unpacks to nothing takes
        // time.
        bytes_left = bytes_left.checked_sub(name.len() + content.len().max(packed_len))?;
        files.push((name, content));
        entry_start += 46 + name_len + extra_len + comment_len;
    }
    Some(files)
}

/// The offset of a file's data. It follows a header of 30 bytes, the name, and some extra fields.
fn skip_file_header(archive: &[u8], header_start: usize) -> Option<usize> {
    let name_len = read_le(archive, header_start + 26, 2)?;
    let extra_len = read_le(archive, header_start + 28, 2)?;
    Some(header_start + 30 + name_len + extra_len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_of_minio_is_read() {
        let archive = include_bytes!("../../../../testdata/import/minio/iam.zip");
        let files = read(archive).expect("an archive");
        let users = files.iter().find(|(name, _)| name == "iam-assets/users.json");
        let (_, users) = users.expect("the file of the users");
        let json = |text: &[u8]| serde_json::from_slice::<serde_json::Value>(text).expect("JSON");
        let expected = include_bytes!("../../../../testdata/import/minio/users.json");
        assert_eq!(json(users), json(expected));
        for end in [0, 10, archive.len() / 2, archive.len() - 8] {
            assert!(read(&archive[..end]).is_err(), "{end}");
        }
    }
}
