//! Reads one version from a backup or an ordinary folder as if it came from a store.
//!
//! The code that copies objects expects HTTP responses. So this module builds the response that the
//! store would have sent, from what the backup has recorded. Import and restore then share that
//! code. The cluster lists its own versions as the same records, so they are described alike.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom, Take},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use mews_admin_api::api::ObjectRecord;
use mews_backup::Entry;
use mews_base::checksum::Algorithm;
use mews_http::is_token_byte;
use mews_s3::{object::meta::encode_rfc2047, request::acl::canned_name};
use mews_store::table::public::Acl;

use super::{
    error::CopyError,
    inspect::{Inspection, parse_head},
};
use crate::{
    client::{HttpResponse, wall_clock},
    transfer::model::{
        attributes::{Attributes, Retention},
        version::{
            ENCRYPTION_HEADER, ListedVersion, ObjectFeatures, SourceFile, USER_PREFIX, VersionInfo,
        },
    },
};

/// The most bytes that are read from a file at once.
const READ_LEN: u64 = 256 << 10;

/// The canned ACLs that give others access to an object. All other ACLs count as `private`.
const SHARING_ACLS: [Acl; 3] = [Acl::PublicRead, Acl::PublicReadWrite, Acl::AuthenticatedRead];

/// The bytes of a version that one request reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Piece {
    Whole,
    /// The part of a multipart upload with this number. Numbers begin with 1.
    Part(u64),
    Range {
        start: u64,
        len: u64,
    },
}

/// The header fields with which an upload stores the metadata of this version again.
///
/// An upload by an HTML form can store metadata with characters that HTTP forbids in a header. A
/// field with such a character in its name is left out. Control characters in a value are encoded
/// if the field is user metadata, and become spaces in any other field.
pub fn list_stored_headers(object: &ObjectRecord) -> Vec<(String, Bytes)> {
    let is_control = |byte: &u8| byte.is_ascii_control() && *byte != b'\t';
    let mut headers = Vec::new();
    for (name, value) in &object.headers {
        if !name.bytes().all(is_token_byte) {
            continue;
        }
        let value = value.as_bytes();
        let sent = if name.starts_with(USER_PREFIX) && value.iter().any(is_control) {
            encode_rfc2047(value)
        } else {
            value.iter().map(|byte| if is_control(byte) { b' ' } else { *byte }).collect()
        };
        headers.push((name.clone(), sent.into()));
    }
    headers
}

/// The header fields that ask a multipart upload for the kind of checksum that this version had.
pub fn list_checksum_headers(file: &SourceFile) -> Vec<(String, String)> {
    let Some(checksum) = &file.entry.object.checksum else { return Vec::new() };
    vec![
        ("x-amz-checksum-algorithm".to_owned(), checksum.algorithm.clone()),
        ("x-amz-checksum-type".to_owned(), checksum.scope.clone()),
    ]
}

/// The head of the response with which the store would have sent `len` bytes of this version.
/// `crc64nvme` is the backup's own checksum of a version that has none.
fn build_head(object: &ObjectRecord, crc64nvme: Option<&str>, len: u64) -> HttpResponse {
    let mut headers = Vec::new();
    for (name, value) in list_stored_headers(object) {
        // The store encodes user metadata that is not ASCII.
        let value =
            if name.starts_with(USER_PREFIX) { encode_rfc2047(&value) } else { value.into() };
        headers.push((name, String::from_utf8_lossy(&value).into_owned()));
    }
    let mut add = |name: &str, value: &str| headers.push((name.to_owned(), value.to_owned()));
    add("content-length", &len.to_string());
    add("etag", &object.etag);
    if object.encryption.is_some() {
        add(ENCRYPTION_HEADER, "AES256");
    }
    if let Some(checksum) = &object.checksum
        && let Some(algorithm) = Algorithm::from_name(checksum.algorithm.as_bytes())
    {
        add(algorithm.header_name(), &checksum.value);
        add("x-amz-checksum-type", &checksum.scope);
    } else if let Some(checksum) = crc64nvme {
        add(Algorithm::Crc64Nvme.header_name(), checksum);
    }
    HttpResponse { status: 200, headers, ..HttpResponse::default() }
}

/// Describes a version from a folder, without reading its content. `features` tells whether the
/// copy shall get the lock and the ACL of the version.
pub fn inspect_file(
    file: &SourceFile,
    listed: &ListedVersion,
    features: ObjectFeatures,
) -> Inspection {
    let Entry { object, missing, .. } = &file.entry;
    if let Some(reason) = missing {
        let context = if file.is_from_backup { "the backup lacks it: " } else { "" };
        return Inspection::Unreadable(format!("{context}{reason}"));
    }
    match describe_record(object, listed, features) {
        Ok(info) => Inspection::Found(info.into()),
        Err(reason) => Inspection::Unreadable(reason),
    }
}

/// Describes a `listed` version by its record, with the attributes that `features` selects.
pub fn describe_record(
    record: &ObjectRecord,
    listed: &ListedVersion,
    features: ObjectFeatures,
) -> Result<VersionInfo, String> {
    let attributes = read_attributes(record, features)?;
    let mut info = VersionInfo { attributes, ..VersionInfo::default() };
    parse_head(&mut info, &build_head(record, None, record.size), &record.key);
    Ok(VersionInfo { listed: listed.clone(), ..info })
}

/// The attributes that the copy of a recorded version gets.
fn read_attributes(record: &ObjectRecord, features: ObjectFeatures) -> Result<Attributes, String> {
    // Without `..`, so a new field of the record does not compile until restores handle it. The
    // listing and the head have the ignored fields.
    let ObjectRecord {
        tags,
        acl,
        retention,
        legal_hold,
        key: _,
        version_id: _,
        modified: _,
        delete_marker: _,
        size: _,
        etag: _,
        checksum: _,
        encryption: _,
        headers: _,
    } = record;
    let retention = match retention {
        Some(recorded) => Retention::parse(&recorded.mode, &recorded.until, wall_clock())
            .map_err(|reason| format!("its retention: {reason}"))?,
        None => None,
    };
    let is_recorded = |canned: &Acl| acl.as_deref() == Some(canned_name(*canned));
    Ok(Attributes {
        tags: tags.clone(),
        retention: if features.drops_locks { None } else { retention },
        has_legal_hold: *legal_hold && !features.drops_locks,
        acl: if features.has_acls { SHARING_ACLS.into_iter().find(is_recorded) } else { None },
    })
}

/// Opens a piece of a version from a folder. Returns the head of a response, and its body.
pub fn open_piece(file: &SourceFile, piece: Piece) -> Result<(HttpResponse, OpenFile), CopyError> {
    let (start, len) = locate_piece(&file.entry, piece);
    let head = build_head(&file.entry.object, file.entry.crc64nvme.as_deref(), len);
    let Some(path) = &file.path else { return Ok((head, OpenFile::default())) };
    let failed = |error| describe_error(path, &error);
    let mut opened = File::open(path).map_err(failed)?;
    let size = opened.seek(SeekFrom::End(0)).map_err(failed)?;
    if size != file.entry.object.size {
        // Somebody may edit the files of an ordinary folder, but not those of a backup.
        let error = if file.is_from_backup {
            CopyError::damaged_backup()
        } else {
            CopyError::SourceChanged
        };
        return Err(error);
    }
    opened.seek(SeekFrom::Start(start)).map_err(failed)?;
    let buffer = vec![0; len.min(READ_LEN) as usize];
    Ok((head, OpenFile { rest: Some(opened.take(len)), buffer, path: path.clone() }))
}

/// The offset and the length of a piece in the file of a version.
fn locate_piece(entry: &Entry, piece: Piece) -> (u64, u64) {
    match piece {
        Piece::Whole => (0, entry.object.size),
        Piece::Range { start, len } => (start, len),
        Piece::Part(number) => {
            let mut start = 0;
            let mut len = 0;
            for (part_len, _) in entry.parts.iter().zip(0..number) {
                start += len;
                len = *part_len;
            }
            (start, len)
        }
    }
}

fn describe_error(path: &Path, error: &io::Error) -> CopyError {
    CopyError::BadFile(format!("cannot read {}: {error}", path.display()))
}

/// A piece that is being read. The default is empty, for a version without a file.
#[derive(Default)]
pub struct OpenFile {
    /// The bytes of the piece that are not read yet.
    rest: Option<Take<File>>,
    buffer: Vec<u8>,
    path: PathBuf,
}

impl OpenFile {
    /// The next bytes of the piece; `None` at its end.
    pub fn read_chunk(&mut self) -> Result<Option<&[u8]>, CopyError> {
        let Some(rest) = self.rest.as_mut().filter(|rest| rest.limit() > 0) else {
            return Ok(None);
        };
        let chunk = &mut self.buffer[..rest.limit().min(READ_LEN) as usize];
        rest.read_exact(chunk).map_err(|error| describe_error(&self.path, &error))?;
        Ok(Some(chunk))
    }
}
