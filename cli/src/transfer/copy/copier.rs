//! The connections with which one task copies one version after another, and the requests that all
//! kinds of copies share. The bytes of an object pass through in small pieces, and are not kept.

use bytes::Bytes;
use mews_base::checksum::Algorithm;
use mews_domain::digest::Hasher;
use mews_s3::object::meta::IMPORT_HEADER;

use super::{pair::BucketPair, progress::Progress};
use crate::{
    client::{ATTEMPTS_MAX, HttpResponse, S3Bucket, S3Connection, S3Request, back_off},
    transfer::{
        model::version::{ListedVersion, VersionInfo},
        plan::attributes::AttributeUpdate,
        read::{
            error::CopyError,
            inspect::{format_origin, select_version},
            reader::SourceReader,
            records::look_up_records,
        },
    },
};

/// The largest object that S3 accepts in one request. A larger one must be stored in parts.
pub const PUT_MAX: u64 = 5 << 30;

/// One version to copy into the cluster.
#[derive(Clone, Copy)]
pub struct CopyTask<'a> {
    pub key: &'a str,
    pub version: &'a VersionInfo,
    pub target: &'a S3Bucket,
    /// The header fields that give the copy its metadata, tags, lock and ACL.
    pub headers: &'a [(String, Bytes)],
    /// The ETag of the object that the cluster had under this key at the comparison, if it had one.
    pub replaces: Option<&'a str>,
}

impl CopyTask<'_> {
    /// The header that makes the write fail if a client has written the key since the comparison.
    pub fn write_condition(&self) -> (String, String) {
        match self.replaces {
            None => ("if-none-match".to_owned(), "*".to_owned()),
            Some(etag) => ("if-match".to_owned(), format!("\"{etag}\"")),
        }
    }

    /// The header that marks an object in the cluster as the copy of this version.
    pub fn origin_header(&self) -> (String, String) {
        (IMPORT_HEADER.to_owned(), format_origin(self.key, &self.version.listed.etag))
    }
}

/// The version that a copy has created in the cluster.
pub struct StoredCopy {
    pub etag: String,
    /// The version ID; `None` without versioning.
    pub id: Option<String>,
}

impl StoredCopy {
    /// Takes the version ID from the cluster's `response`.
    pub fn new(etag: String, response: &HttpResponse) -> Self {
        Self { etag, id: response.header("x-amz-version-id").map(str::to_owned) }
    }
}

pub struct Copier<'a> {
    pub pair: &'a BucketPair,
    pub source: SourceReader<'a>,
    /// The connection to the cluster.
    pub target: S3Connection,
    /// A second connection to the cluster, which reads copies to compare them. It is opened on
    /// demand.
    pub copy_reader: Option<SourceReader<'a>>,
    /// The connection to the cluster's Admin API, which is opened on demand.
    records: Option<S3Connection>,
    pub progress: &'a Progress,
    /// How many bytes of the present object are counted in `progress`.
    pub counted_bytes: u64,
    /// Whether the ETags of the source are no MD5 sums, so that they cannot verify a content.
    pub ignores_etags: bool,
}

impl<'a> Copier<'a> {
    pub fn new(pair: &'a BucketPair, progress: &'a Progress, ignores_etags: bool) -> Self {
        let source = SourceReader::new(&pair.source);
        let target = S3Connection::new(&pair.cluster);
        Self {
            pair,
            source,
            target,
            copy_reader: None,
            records: None,
            progress,
            counted_bytes: 0,
            ignores_etags,
        }
    }

    /// The versions that the cluster has for a key right now, the oldest first.
    pub async fn look_up_target(
        &mut self,
        key: &str,
        lists_versions: bool,
    ) -> Result<Vec<ListedVersion>, String> {
        let Some(bucket) = &self.pair.records else { return Ok(Vec::new()) };
        let connection = self.records.get_or_insert_with(|| S3Connection::new(&bucket.store));
        look_up_records(connection, bucket, key, lists_versions).await
    }

    /// The bucket of the cluster. Only a preview may lack access to that bucket, and such a
    /// preview never calls this function.
    pub fn require_target(&self) -> Result<&'a S3Bucket, CopyError> {
        let missing = || CopyError::Permanent("the cluster lacks its bucket".to_owned());
        self.pair.target.as_ref().ok_or_else(missing)
    }

    /// Takes the bytes of the present object out of the progress, except for the first `kept` ones.
    /// After a failed attempt, they would otherwise be counted twice.
    pub fn rewind_progress(&mut self, kept: u64) {
        self.progress.remove_bytes(self.counted_bytes - kept);
        self.counted_bytes = kept;
    }

    /// Finds out why the cluster has refused a conditional write. If the key now has the copy, an
    /// earlier attempt has succeeded, and only its answer was lost. Otherwise, a client has written
    /// the key meanwhile.
    pub async fn resolve_conflict(&mut self, task: CopyTask<'_>) -> Result<StoredCopy, CopyError> {
        let existing = self.target.send(task.target, &S3Request::object("HEAD", task.key)).await?;
        let (_, origin) = task.origin_header();
        let is_marked_as_copy = existing.header(IMPORT_HEADER) == Some(origin.as_str());
        let has_same_etag = existing.is_success() && existing.etag() == task.version.listed.etag;
        if is_marked_as_copy || has_same_etag {
            Ok(StoredCopy::new(existing.etag(), &existing))
        } else {
            Err(CopyError::TargetChanged)
        }
    }

    /// Sends `request` to the cluster. The body is the `len` bytes that the source has begun to
    /// send. Returns the cluster's answer, and with `computes_md5` also the MD5 sum of the body, in
    /// hexadecimal.
    pub async fn stream_body(
        &mut self,
        to: &S3Bucket,
        request: S3Request<'_>,
        len: u64,
        computes_md5: bool,
    ) -> Result<(HttpResponse, Option<String>), CopyError> {
        let mut hasher = if computes_md5 { Some(Hasher::new(Algorithm::Md5)) } else { None };
        self.target.begin_request(to, &request.streamed_body(len)).await?;
        let mut sent = Ok(());
        while let Some(piece) = self.source.read_chunk().await? {
            sent = self.target.write_body(piece).await;
            if sent.is_err() {
                // The cluster may have refused the request early. Its answer then has the real
                // reason.
                break;
            }
            if let Some(hasher) = &mut hasher {
                hasher.update(piece);
            }
            self.counted_bytes += piece.len() as u64;
            self.progress.add_bytes(piece.len() as u64);
        }
        let response = self.target.finish_request(sent).await?;
        Ok((response, hasher.map(|hasher| hex::encode(hasher.finish().value))))
    }

    /// Changes the tags, the lock or the ACL of the version `id` in the cluster; `None` is the
    /// current one.
    pub async fn update_attribute(
        &mut self,
        key: &str,
        id: Option<&str>,
        update: &AttributeUpdate,
    ) -> Result<(), CopyError> {
        let query = select_version(&format!("{}=", update.parameter), id);
        let request = S3Request::object("PUT", key).query(query).headers(update.header);
        let request = request.body_with_md5(update.document.as_bytes());
        let response = self.target.send(self.require_target()?, &request).await?;
        if response.is_success() {
            return Ok(());
        }
        Err(CopyError::from_response(&format!("cannot set its {}", update.parameter), &response))
    }
}

/// Checks the head of the response to a GET, and returns the length of its body.
pub fn check_read(response: &HttpResponse) -> Result<u64, CopyError> {
    match (response.status, response.content_length()) {
        (200 | 206, Some(len)) => Ok(len),
        (200 | 206, None) => Err(CopyError::Permanent("it has no length".to_owned())),
        (404 | 412, _) => Err(CopyError::SourceChanged),
        _ => Err(CopyError::from_response("cannot read it", response)),
    }
}

/// Repeats `attempt` after each transient error, with growing pauses, up to [`ATTEMPTS_MAX`] times.
pub async fn retry_transient<T>(
    mut attempt: impl AsyncFnMut() -> Result<T, CopyError>,
) -> Result<T, CopyError> {
    for attempts in 0..ATTEMPTS_MAX - 1 {
        match attempt().await {
            Err(CopyError::Transient(_)) => back_off(attempts).await,
            result => return result,
        }
    }
    attempt().await
}
