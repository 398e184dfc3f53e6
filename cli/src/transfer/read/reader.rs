//! Reads the versions of a source in the same way, whether that source is a store, a backup or an
//! ordinary folder.

use std::io;

use super::{
    error::CopyError,
    file::{self, OpenFile, Piece},
    folder,
    inspect::{Inspection, Inspector, select_version},
    listing,
};
use crate::{
    client::{HttpResponse, S3Bucket, S3Connection, S3Request},
    transfer::model::{
        source::{FileBucket, ObjectSource},
        version::{ListedVersion, ObjectFeatures, VersionInfo},
    },
};

/// Reads one object at a time: through a connection to a store, or from the file that is open.
pub enum SourceReader<'a> {
    /// The second connection is opened on demand, for requests while a GET occupies the first.
    Store(&'a S3Bucket, Box<S3Connection>, Option<Box<S3Connection>>),
    Files(&'a FileBucket, Option<OpenFile>),
}

impl<'a> SourceReader<'a> {
    pub fn new(source: &'a ObjectSource) -> Self {
        match source {
            ObjectSource::Store(bucket) => Self::for_store(bucket),
            ObjectSource::Files(bucket) => Self::Files(bucket, None),
        }
    }

    pub fn for_store(bucket: &'a S3Bucket) -> Self {
        Self::Store(bucket, S3Connection::new(&bucket.store).into(), None)
    }

    /// Lists one key anew. Returns its versions, the oldest first.
    pub async fn look_up_key(
        &mut self,
        key: &str,
        lists_versions: bool,
    ) -> Result<Vec<ListedVersion>, String> {
        match self {
            Self::Store(bucket, connection, _) => {
                listing::look_up_key(connection, bucket, key, lists_versions).await
            }
            Self::Files(bucket, _) => folder::look_up_key(bucket, key),
        }
    }

    /// Asks a store for the current object of a key, whatever its listings say. `None` for a
    /// folder.
    pub async fn probe_key(&mut self, key: &str) -> Result<Option<HttpResponse>, String> {
        let Self::Store(bucket, connection, _) = self else { return Ok(None) };
        let head = connection.send(bucket, &S3Request::object("HEAD", key)).await?;
        if head.is_transient() { Err(head.error_text()) } else { Ok(Some(head)) }
    }

    /// Reads the metadata, the tags, the lock and the ACL of a listed version.
    pub async fn inspect_version(
        &mut self,
        key: &str,
        listed: &ListedVersion,
        features: ObjectFeatures,
    ) -> Result<Inspection, String> {
        match self {
            Self::Store(bucket, connection, _) => {
                Inspector { connection, bucket, features, key }.inspect_version(listed).await
            }
            Self::Files(..) => Ok(match &listed.file {
                Some(source) => file::inspect_file(source, listed, features),
                None => Inspection::Missing,
            }),
        }
    }

    /// Describes a version by the metadata in its listing, which needs no request. Returns `None`
    /// if the listing has none, or if the version cannot be copied.
    pub async fn inspect_listed(
        &mut self,
        key: &str,
        listed: &ListedVersion,
        features: ObjectFeatures,
    ) -> Result<Option<VersionInfo>, String> {
        let (Self::Store(bucket, connection, _), Some(metadata)) = (self, &listed.metadata) else {
            return Ok(None);
        };
        let mut inspector = Inspector { connection, bucket, features, key };
        Ok(match inspector.inspect_head(listed, &metadata.head, Some(&metadata.tags)).await? {
            Inspection::Found(info) => Some(VersionInfo { is_provisional: true, ..*info }),
            Inspection::Missing | Inspection::Unreadable(_) => None,
        })
    }

    /// Like [`Self::inspect_version`], but begins to read a version of one part, so that a single
    /// request serves its inspection and its copy. It then also returns the head of that response,
    /// whose bytes come from [`Self::read_chunk`].
    pub async fn inspect_for_copy(
        &mut self,
        key: &str,
        listed: &ListedVersion,
        features: ObjectFeatures,
    ) -> Result<(Inspection, Option<HttpResponse>), String> {
        // After any failure, the HEAD below retries, and finds the reason.
        if let Self::Store(bucket, connection, spare) = self
            && !listed.etag.contains('-')
            && let read = build_read(key, listed, Piece::Whole)
            && let Ok(head) = connection.open_response(bucket, &read).await
            && head.status == 200
            && head.content_length().is_some()
        {
            let connection = spare.get_or_insert_with(|| S3Connection::new(&bucket.store).into());
            let listed_tags = listed.metadata.as_ref().map(|metadata| &metadata.tags);
            let mut inspector = Inspector { connection, bucket, features, key };
            return Ok((inspector.inspect_head(listed, &head, listed_tags).await?, Some(head)));
        }
        Ok((self.inspect_version(key, listed, features).await?, None))
    }

    /// Asks a store for the length of one part of a multipart version. Numbers begin with 1.
    /// Returns `None` if the store does not tell it, or if the source is a folder.
    pub async fn measure_part(
        &mut self,
        key: &str,
        listed: &ListedVersion,
        number: u64,
    ) -> Result<Option<u64>, String> {
        let Self::Store(bucket, connection, _) = self else { return Ok(None) };
        let query = select_version(&format!("partNumber={number}"), listed.id.as_deref());
        let part = connection.send(bucket, &S3Request::object("HEAD", key).query(query)).await?;
        Ok(if part.is_success() { part.content_length() } else { None })
    }

    /// Begins to read a piece of a version, and returns the head of the response. If that is a
    /// success, [`Self::read_chunk`] returns the bytes. A store refuses the read if the content has
    /// changed.
    pub async fn open_piece(
        &mut self,
        key: &str,
        version: &VersionInfo,
        piece: Piece,
    ) -> Result<HttpResponse, CopyError> {
        match self {
            Self::Store(bucket, connection, _) => Ok(connection
                .open_response(bucket, &build_read(key, &version.listed, piece))
                .await?),
            Self::Files(_, open) => {
                let source = version.listed.file.as_ref().ok_or(CopyError::SourceChanged)?;
                let (head, opened) = file::open_piece(source, piece)?;
                *open = Some(opened);
                Ok(head)
            }
        }
    }

    /// The next bytes of the open piece; `None` at its end.
    pub async fn read_chunk(&mut self) -> Result<Option<&[u8]>, CopyError> {
        match self {
            Self::Store(_, connection, _) => Ok(connection.read_chunk().await?),
            Self::Files(_, Some(file)) => file.read_chunk(),
            Self::Files(_, None) => Err(io::Error::from(io::ErrorKind::NotConnected).into()),
        }
    }
}

/// Whether a read needs `If-Match` to get the listed content. A version ID other than `null`
/// already fixes the content, and SeaweedFS 4.18 would compare the header with the ETag of the
/// newest version.
fn needs_condition(listed: &ListedVersion) -> bool {
    !listed.etag.is_empty() && matches!(listed.id.as_deref(), None | Some("" | "null"))
}

/// The GET request for a piece of a version. It never returns another content.
fn build_read<'a>(key: &'a str, listed: &ListedVersion, piece: Piece) -> S3Request<'a> {
    let mut request = S3Request::object("GET", key);
    if needs_condition(listed) {
        request = request.header("if-match", format!("\"{}\"", listed.etag));
    }
    let mut parameter = String::new();
    match piece {
        Piece::Whole => request = request.header("x-amz-checksum-mode", "ENABLED"),
        Piece::Part(number) => parameter = format!("partNumber={number}"),
        Piece::Range { start, len } => {
            request = request.header("range", format!("bytes={start}-{}", start + len - 1));
        }
    }
    request.query(select_version(&parameter, listed.id.as_deref()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_that_can_be_overwritten_are_read_with_a_condition() {
        let conditions = [None, Some("null"), Some(""), Some("3a")].map(|id| {
            let id = id.map(str::to_owned);
            needs_condition(&ListedVersion { id, etag: "1".to_owned(), ..ListedVersion::default() })
        });
        assert_eq!(conditions, [true, true, true, false]);
    }
}
