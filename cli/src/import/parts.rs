//! Copies an object in parts. If they are those of the source, the copy has the same entity tag.

use mews_core::s3::digest;

use super::{
    listing::{BucketPair, CopyItem},
    object::{
        AttemptResult, CopiedObject, Copier, CopyError, CopyOutcome, body_len, write_condition,
    },
    settings::escape_xml,
};
use crate::client::{ATTEMPTS_MAX, HttpResponse, S3Request, back_off};

/// The limits of S3.
const PART_MIN: u64 = 5 << 20;
const PARTS_MAX: u64 = 10_000;

/// The sizes of parts that clients use, in MiB, the most frequent first.
const COMMON_PART_MIB: [u64; 14] = [8, 16, 5, 64, 10, 32, 128, 100, 50, 25, 15, 20, 256, 512];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartLayout {
    /// The source returns each of its parts, whose number this is.
    SourceParts(u64),
    /// Ranges of this size.
    Ranges { total: u64, size: u64 },
}

impl PartLayout {
    /// For an object with this length and entity tag. `first` is the length of its first part, if the source tells it.
    pub fn new(total: u64, etag: &str, first: Option<u64>) -> Self {
        let count = etag.rsplit_once('-').and_then(|(_, count)| count.parse::<u64>().ok());
        match (count, first) {
            (Some(1), Some(first)) if first == total => return Self::SourceParts(1),
            (Some(count @ 2..=PARTS_MAX), Some(first)) if (PART_MIN..total).contains(&first) => {
                return Self::SourceParts(count);
            }
            _ => {}
        }
        // With the right guess, the entity tags are equal, too.
        let fits = |size: &u64| Some(total.div_ceil(*size)) == count;
        let least = total.div_ceil(PARTS_MAX).next_multiple_of(1 << 20).max(64 << 20);
        let size = COMMON_PART_MIB.into_iter().map(|mib| mib << 20).find(fits).unwrap_or(least);
        Self::Ranges { total, size }
    }

    fn count(self) -> u64 {
        match self {
            Self::SourceParts(count) => count,
            Self::Ranges { total, size } => total.div_ceil(size).max(1),
        }
    }

    /// The request for a part. The numbers begin with 1.
    fn select_part<'a>(self, request: S3Request<'a>, number: u64) -> S3Request<'a> {
        match self {
            Self::SourceParts(_) => request.query(format!("partNumber={number}")),
            Self::Ranges { total, size } => {
                let end = (number * size).min(total);
                request.header("range", format!("bytes={}-{}", (number - 1) * size, end - 1))
            }
        }
    }
}

/// Copies an object. `source_head` is the answer to a HEAD.
pub async fn copy_in_parts(
    copier: &mut Copier<'_>,
    pair: &BucketPair,
    item: &CopyItem,
    source_head: &HttpResponse,
    layout: PartLayout,
) -> AttemptResult {
    let key = &item.entry.key;
    let headers = copier.build_headers(pair, key, source_head).await?;
    let begin = S3Request::object("POST", key).query("uploads=").headers(headers);
    let response = copier.target.send(&pair.target, &begin).await.map_err(CopyError::Transient)?;
    let id = response.element("UploadId").filter(|_| response.is_success());
    let id = id.ok_or_else(|| CopyError::from_response("cannot store it", &response))?;
    let upload = Upload { pair, item, source_head, layout, query: format!("uploadId={id}") };
    let result = upload.copy_parts(copier).await;
    if !matches!(result, Ok(Ok(_))) {
        let abort = S3Request::object("DELETE", key).query(upload.query);
        // Otherwise, the cluster aborts it later.
        let _aborted = copier.target.send(&pair.target, &abort).await;
    }
    result
}

/// A multipart upload to the cluster.
struct Upload<'a> {
    pair: &'a BucketPair,
    item: &'a CopyItem,
    source_head: &'a HttpResponse,
    layout: PartLayout,
    /// The query that selects the upload.
    query: String,
}

impl Upload<'_> {
    async fn copy_parts(&self, copier: &mut Copier<'_>) -> AttemptResult {
        let mut etags = Vec::new();
        for number in 1..=self.layout.count() {
            let mut attempts = 0;
            etags.push(loop {
                let before = copier.counted_bytes;
                match self.copy_part(copier, number).await {
                    Ok(etag) => break etag,
                    Err(CopyError::Transient(_)) if attempts + 1 < ATTEMPTS_MAX => {
                        copier.rewind_progress(before);
                        back_off(attempts).await;
                        attempts += 1;
                    }
                    Err(CopyError::Transient(reason)) => return Err(CopyError::Permanent(reason)),
                    Err(error) => return Err(error),
                }
            });
        }
        let sums: Vec<[u8; 16]> =
            etags.iter().filter_map(|etag| hex::decode(etag).ok()?.try_into().ok()).collect();
        let must_match = matches!(self.layout, PartLayout::SourceParts(_)) && !copier.ignores_etags;
        if must_match && digest::multipart_etag(&sums) != self.source_head.etag() {
            return Err(CopyError::etag_mismatch());
        }
        self.complete(copier, &etags).await
    }

    /// Copies a part. Returns its entity tag.
    async fn copy_part(&self, copier: &mut Copier<'_>, number: u64) -> Result<String, CopyError> {
        let (pair, key) = (self.pair, &self.item.entry.key);
        let get = S3Request::object("GET", key);
        let get = get.header("if-match", format!("\"{}\"", self.source_head.etag()));
        let get = self.layout.select_part(get, number);
        let response = copier.source.open_response(&pair.source, &get).await?;
        let len = match response.status {
            200 | 206 => body_len(&response)?,
            404 | 412 => return Err(CopyError::SourceChanged),
            _ => return Err(CopyError::from_response("cannot read it", &response)),
        };
        let put =
            S3Request::object("PUT", key).query(format!("partNumber={number}&{}", self.query));
        let (response, sum) = copier.stream_body(&pair.target, put, len, true).await?;
        if !response.is_success() {
            return Err(CopyError::from_response("cannot store it", &response));
        }
        let etag = response.etag();
        if sum.is_some_and(|sum| sum != etag) {
            return Err(CopyError::Transient("it was damaged on its way".to_owned()));
        }
        Ok(etag)
    }

    async fn complete(&self, copier: &mut Copier<'_>, etags: &[String]) -> AttemptResult {
        let Self { pair, item, source_head, .. } = *self;
        let part = |(at, etag): (usize, &String)| {
            let (number, etag) = (at + 1, escape_xml(etag));
            format!("<Part><PartNumber>{number}</PartNumber><ETag>\"{etag}\"</ETag></Part>")
        };
        let parts: String = etags.iter().enumerate().map(part).collect();
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let post = S3Request::object("POST", &item.entry.key).query(&self.query);
        let post = post.body(body.as_bytes()).headers([write_condition(item.replaces.as_deref())]);
        let response =
            copier.target.send(&pair.target, &post).await.map_err(CopyError::Transient)?;
        let failed = || Err(CopyError::from_response("cannot store it", &response));
        match (response.status, response.element("ETag")) {
            (200, Some(etag)) => {
                let etag = etag.replace("&quot;", "\"").trim_matches('"').to_owned();
                Ok(Ok(CopiedObject::new(source_head, etag)))
            }
            // The upload is completed already if the first answer was lost.
            (404 | 409 | 412, _) => match copier.resolve_conflict(pair, item, source_head).await? {
                Err(CopyOutcome::TargetKept) if response.status == 404 => failed(),
                tried => Ok(tried),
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
        // The source ignores the part number, or its parts are too small.
        is(mib(20), "e-3", Some(mib(20)), ranges(mib(20), mib(8)));
        is(mib(20), "e-3", None, ranges(mib(20), mib(8)));
        is(mib(20), "e-20", Some(mib(1)), ranges(mib(20), mib(64)));
        is(mib(6000), "e", None, ranges(mib(6000), mib(64)));
        let large = PartLayout::new(5 << 40, "e", None);
        assert!(large.count() <= PARTS_MAX, "{large:?}");
    }
}
