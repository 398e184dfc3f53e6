//! Reads small ZIP archives, as MinIO writes them: deflated or stored, without encryption.

use miniz_oxide::inflate::decompress_to_vec_with_limit;

/// The maximum size of all files with their names: a million users. Entries may share their data, so the size of the
/// archive does not limit that.
const UNPACKED_BYTES_MAX: usize = 256 << 20;

/// The record at the end, and the entry of a file in the directory before it.
const END_SIGNATURE: &[u8] = b"PK\x05\x06";
const ENTRY_SIGNATURE: &[u8] = b"PK\x01\x02";

const STORED: usize = 0;
const DEFLATED: usize = 8;

/// The files with their names.
pub fn read(archive: &[u8]) -> Result<Vec<(String, Vec<u8>)>, String> {
    parse_files(archive)
        .ok_or_else(|| "the answer is not a ZIP archive that Mews can read".to_owned())
}

fn read_le(bytes: &[u8], at: usize, len: usize) -> Option<usize> {
    let bytes = bytes.get(at..at.checked_add(len)?)?;
    Some(bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

fn parse_files(archive: &[u8]) -> Option<Vec<(String, Vec<u8>)>> {
    let end = archive.windows(END_SIGNATURE.len()).rposition(|bytes| bytes == END_SIGNATURE)?;
    let count = read_le(archive, end + 10, 2)?;
    let mut at = read_le(archive, end + 16, 4)?;
    let mut files = Vec::new();
    let mut left = UNPACKED_BYTES_MAX;
    for _ in 0..count {
        let entry = archive.get(at..).filter(|entry| entry.starts_with(ENTRY_SIGNATURE))?;
        let method = read_le(entry, 10, 2)?;
        let size = read_le(entry, 20, 4)?;
        let name_len = read_le(entry, 28, 2)?;
        let name = String::from_utf8(entry.get(46..46 + name_len)?.to_vec()).ok()?;
        // The file has a header of its own, with other extra fields.
        let header = read_le(entry, 42, 4)?;
        let start =
            header + 30 + read_le(archive, header + 26, 2)? + read_le(archive, header + 28, 2)?;
        let data = archive.get(start..start.checked_add(size)?)?;
        let content = match method {
            STORED => data.to_vec(),
            DEFLATED => decompress_to_vec_with_limit(data, left).ok()?,
            _ => return None,
        };
        // Deflated data may be long, and have no content.
        left = left.checked_sub(name.len() + content.len().max(size))?;
        files.push((name, content));
        at += 46 + name_len + read_le(entry, 30, 2)? + read_le(entry, 32, 2)?;
    }
    Some(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_of_minio_is_read() {
        let archive = include_bytes!("../../../testdata/import/minio/iam.zip");
        let files = read(archive).expect("an archive");
        let users = files.iter().find(|(name, _)| name == "iam-assets/users.json");
        let (_, users) = users.expect("the file of the users");
        let json = |text: &[u8]| serde_json::from_slice::<serde_json::Value>(text).expect("JSON");
        let expected = include_bytes!("../../../testdata/import/minio/users.json");
        assert_eq!(json(users), json(expected));
        for end in [0, 10, archive.len() / 2, archive.len() - 8] {
            assert!(read(&archive[..end]).is_err(), "{end}");
        }
    }
}
