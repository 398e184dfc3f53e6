//! Copies an object as a multipart upload.
//!
//! The ETag of such an object depends on where its parts begin, and some applications store ETags.
//! So the copy gets the parts of the original wherever the source can send them one by one.
//! Otherwise, the object is read in ranges whose size is a guess.

use mews_domain::digest;

use super::copier::{Copier, CopyTask, PUT_MAX, StoredCopy, check_read, retry_transient};
use crate::{
    client::{S3Request, uri_encode},
    transfer::{
        model::{
            version::{ListedVersion, count_etag_parts},
            xml::escape_xml,
        },
        read::{
            error::CopyError,
            file::{Piece, list_checksum_headers},
        },
    },
};

/// The most parts that S3 allows for one object.
const PARTS_MAX: u64 = 10_000;

/// The sizes of parts that clients use, in MiB, the most frequent first.
const COMMON_PART_MIB: [u64; 14] = [8, 16, 5, 64, 10, 32, 128, 100, 50, 25, 15, 20, 256, 512];

/// How an object is divided into parts for its copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PartLayout {
    /// The object has this many parts, and the source sends each by its number.
    SourceParts(u64),
    /// The object has `total` bytes, which are read in ranges of `size` bytes.
    Ranges { total: u64, size: u64 },
}

impl PartLayout {
    /// Chooses the layout for an object of `total` bytes with this ETag. `first` is the length that
    /// the source reports for part 1. A store that ignores part numbers reports the whole length
    /// there.
    fn new(total: u64, etag: &str, first: Option<u64>) -> Self {
        match (count_etag_parts(etag), first) {
            (Some(1), Some(first)) if first == total => Self::SourceParts(1),
            (Some(count @ 2..=PARTS_MAX), Some(first)) if (1..total).contains(&first) => {
                Self::SourceParts(count)
            }
            (count, _) => Self::guess_ranges(total, count),
        }
    }

    /// Takes the first common size of parts that divides `total` bytes into `count` parts. If that
    /// guess is right, the copy gets the ETag of the original. Without a match, parts have at least
    /// 64 MiB.
    fn guess_ranges(total: u64, count: Option<u64>) -> Self {
        let fits = |size: &u64| Some(total.div_ceil(*size)) == count;
        let fallback = total.div_ceil(PARTS_MAX).next_multiple_of(1 << 20).max(64 << 20);
        let size = COMMON_PART_MIB.into_iter().map(|mib| mib << 20).find(fits).unwrap_or(fallback);
        Self::Ranges { total, size }
    }

    /// The number of parts.
    fn count(self) -> u64 {
        match self {
            Self::SourceParts(count) => count,
            Self::Ranges { total, size } => total.div_ceil(size).max(1),
        }
    }

    /// What to read from the source for the part with this number. Numbers begin with 1.
    fn select_part(self, number: u64) -> Piece {
        match self {
            Self::SourceParts(_) => Piece::Part(number),
            Self::Ranges { total, size } => {
                let start = (number - 1) * size;
                Piece::Range { start, len: size.min(total - start) }
            }
        }
    }
}

/// The parts that a backup has recorded for a version. `None` for other sources, and for single
/// uploads.
fn find_recorded_layout(listed: &ListedVersion) -> Option<PartLayout> {
    match listed.file.as_ref()?.entry.parts.len() {
        0 => None,
        count => Some(PartLayout::SourceParts(count as u64)),
    }
}

/// Copies a version in parts. If the source turns out not to send its own parts, the copy begins
/// again with ranges.
pub async fn copy_in_parts(
    copier: &mut Copier<'_>,
    task: CopyTask<'_>,
) -> Result<StoredCopy, CopyError> {
    let listed = &task.version.listed;
    let first_len = copier.source.measure_part(task.key, listed, 1).await?;
    let mut layout = find_recorded_layout(listed)
        .unwrap_or_else(|| PartLayout::new(listed.size, &listed.etag, first_len));
    loop {
        if let Some(copy) = copy_with_layout(copier, task, layout).await? {
            return Ok(copy);
        }
        let PartLayout::SourceParts(count) = layout else {
            return Err(CopyError::Permanent("the source sends wrong ranges of it".to_owned()));
        };
        copier.rewind_progress(0);
        layout = PartLayout::guess_ranges(listed.size, Some(count));
    }
}

/// Performs one multipart upload, and aborts it unless it succeeds. Returns `None` if the source
/// does not send the parts of this layout, for example because the numbers of its parts have gaps.
async fn copy_with_layout(
    copier: &mut Copier<'_>,
    task: CopyTask<'_>,
    layout: PartLayout,
) -> Result<Option<StoredCopy>, CopyError> {
    let file = task.version.listed.file.as_ref();
    let checksum = file.map_or_default(|file| list_checksum_headers(file));
    let upload = Upload::begin_upload(copier, task, layout, checksum).await?;
    let result = match upload.copy_parts(copier).await {
        Ok(Some(etags)) => upload.complete(copier, &etags).await.map(Some),
        Ok(None) => Ok(None),
        Err(error) => Err(error),
    };
    if !matches!(result, Ok(Some(_))) {
        upload.abort_upload(copier).await;
    }
    result
}

/// Uploads the content of a version from a folder, and then aborts the upload, so no object
/// appears. The cluster identifies its blocks of data by their hash. So the upload brings back the
/// blocks of an existing version with the same content, if the cluster has lost them.
pub async fn store_blocks(copier: &mut Copier<'_>, task: CopyTask<'_>) -> Result<(), CopyError> {
    let listed = &task.version.listed;
    // The blocks are only the same if the parts are.
    let single_part = PartLayout::Ranges { total: listed.size, size: PUT_MAX };
    let layout = find_recorded_layout(listed).unwrap_or(single_part);
    copier.counted_bytes = 0;
    let upload = Upload::begin_upload(copier, task, layout, Vec::new()).await?;
    let result = upload.copy_parts(copier).await;
    upload.abort_upload(copier).await;
    result.map(drop)
}

/// A multipart upload to the cluster.
struct Upload<'a> {
    task: CopyTask<'a>,
    layout: PartLayout,
    /// `uploadId=…`, which each request of this upload has in its query.
    query: String,
}

impl<'a> Upload<'a> {
    /// Creates the upload. `checksum` has the header fields that ask for a certain kind of
    /// checksum.
    async fn begin_upload(
        copier: &mut Copier<'_>,
        task: CopyTask<'a>,
        layout: PartLayout,
        checksum: Vec<(String, String)>,
    ) -> Result<Self, CopyError> {
        let begin = S3Request::object("POST", task.key).query("uploads=");
        let begin = begin.raw_headers(task.headers).headers(checksum);
        let response = copier.target.send(task.target, &begin).await?;
        match response.element("UploadId") {
            Some(id) if response.is_success() => {
                Ok(Self { task, layout, query: format!("uploadId={}", uri_encode(&id, false)) })
            }
            Some(_) | None => Err(CopyError::from_response("cannot store it", &response)),
        }
    }

    async fn abort_upload(self, copier: &mut Copier<'_>) {
        let abort = S3Request::object("DELETE", self.task.key).query(self.query);
        // A failure does no harm: the cluster aborts an idle upload by itself, a week later.
        let _aborted = copier.target.send(self.task.target, &abort).await;
    }

    /// Copies all parts, and verifies them against the ETag of the original where that is possible.
    /// Returns the ETags of the parts, or `None` if the source's parts do not add up to the object.
    async fn copy_parts(&self, copier: &mut Copier<'_>) -> Result<Option<Vec<String>>, CopyError> {
        let version = self.task.version;
        let mut etags = Vec::new();
        for number in 1..=self.layout.count() {
            let before = copier.counted_bytes;
            let copy = async || {
                copier.rewind_progress(before);
                self.copy_part(copier, number).await
            };
            let Some(etag) = retry_transient(copy).await? else { return Ok(None) };
            etags.push(etag);
        }
        if copier.counted_bytes != version.listed.size {
            return Ok(None);
        }
        let sums: Vec<[u8; 16]> =
            etags.iter().filter_map(|etag| hex::decode(etag).ok()?.try_into().ok()).collect();
        // Guessed ranges may give another ETag. So may an encrypted object of another store, whose
        // ETag can be made of the sums of the encrypted parts.
        let must_match = matches!(self.layout, PartLayout::SourceParts(_))
            && !copier.ignores_etags
            && (version.encryption.is_none() || version.is_from_backup());
        if must_match && digest::multipart_etag(&sums) != version.listed.etag {
            return Err(CopyError::etag_mismatch(version));
        }
        Ok(Some(etags))
    }

    /// One attempt to copy a part. Returns its ETag, or `None` if the source does not send this
    /// part.
    async fn copy_part(
        &self,
        copier: &mut Copier<'_>,
        number: u64,
    ) -> Result<Option<String>, CopyError> {
        let CopyTask { key, version, .. } = self.task;
        let piece = self.layout.select_part(number);
        let expected_len = if let Piece::Range { len, .. } = piece { Some(len) } else { None };
        let response = copier.source.open_piece(key, version, piece).await?;
        if expected_len.is_none() && matches!(response.status, 400 | 404 | 416) {
            return Ok(None);
        }
        let len = check_read(&response)?;
        // Some stores answer with an empty body for a part that they lack. A backup's empty part is
        // real.
        let is_missing = len == 0 && !version.is_from_backup();
        if is_missing || expected_len.is_some_and(|expected| expected != len) {
            return Ok(None);
        }
        let query = format!("partNumber={number}&{}", self.query);
        let put = S3Request::object("PUT", self.task.key).query(query);
        let computes_md5 = true;
        let (response, sum) = copier.stream_body(self.task.target, put, len, computes_md5).await?;
        if !response.is_success() {
            return Err(CopyError::from_response("cannot store it", &response));
        }
        let etag = response.etag();
        if sum.is_some_and(|sum| sum != etag) {
            return Err(CopyError::Transient("it was damaged on its way".to_owned()));
        }
        Ok(Some(etag))
    }

    /// Turns the uploaded parts, which have these ETags, into the object.
    async fn complete(
        &self,
        copier: &mut Copier<'_>,
        etags: &[String],
    ) -> Result<StoredCopy, CopyError> {
        let task = self.task;
        let part = |(at, etag): (usize, &String)| {
            let number = at + 1;
            let etag = escape_xml(etag);
            format!("<Part><PartNumber>{number}</PartNumber><ETag>\"{etag}\"</ETag></Part>")
        };
        let parts: String = etags.iter().enumerate().map(part).collect();
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let post = S3Request::object("POST", task.key).query(&self.query).body(body.as_bytes());
        let post = post.headers([task.origin_header(), task.write_condition()]);
        let response = copier.target.send(task.target, &post).await?;
        let failed = || Err(CopyError::from_response("cannot store it", &response));
        match (response.status, response.element("ETag")) {
            (200, Some(etag)) => {
                let etag = etag.replace("&quot;", "\"").trim_matches('"').to_owned();
                Ok(StoredCopy::new(etag, &response))
            }
            // If an earlier attempt has succeeded and only its answer was lost, the copy exists
            // already.
            (404 | 409 | 412, _) => match copier.resolve_conflict(task).await {
                Err(CopyError::TargetChanged) if response.status == 404 => failed(),
                resolved => resolved,
            },
            _ => failed(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_those_of_the_source_if_possible() {
        let mib = |count: u64| count << 20;
        let is = |total, etag, first, layout| {
            assert_eq!(PartLayout::new(total, etag, first), layout, "{total} {etag} {first:?}");
        };
        let ranges = |total, size| PartLayout::Ranges { total, size };
        is(mib(20), "e-3", Some(mib(8)), PartLayout::SourceParts(3));
        is(100, "e-1", Some(100), PartLayout::SourceParts(1));
        is(mib(20), "e-20", Some(mib(1)), PartLayout::SourceParts(20));
        // The source ignores the part number.
        is(mib(20), "e-3", Some(mib(20)), ranges(mib(20), mib(8)));
        is(mib(20), "e-3", None, ranges(mib(20), mib(8)));
        is(mib(6000), "e", None, ranges(mib(6000), mib(64)));
        let large = PartLayout::new(5 << 40, "e", None);
        assert!(large.count() <= PARTS_MAX, "{large:?}");
    }
}
