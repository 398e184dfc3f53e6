//! Reads the listings of the source and of the cluster side by side, and pairs their versions by
//! object key.
//!
//! Both listings should be sorted by key, so only one key of each is in memory. But SeaweedFS lists
//! `a/b` before `a-b`. The comparison then reaches `a-b` in the cluster's listing before the source
//! has listed it. Such a key is returned twice: first as if only the cluster had it, and later with
//! the versions of both.

use super::{
    folder::{self, FileKeys},
    listing::{ListedKey, Listing},
    records::{RecordListing, look_up_records},
};
use crate::{
    client::{S3Bucket, S3Connection},
    transfer::model::{source::ObjectSource, version::KeyVersions},
};

enum SourceKeys<'a> {
    Store(Box<Listing>, Box<S3Connection>),
    Files(FileKeys<'a>),
}

/// The listing of the cluster's bucket, with a connection of its own.
struct TargetKeys<'a> {
    bucket: &'a S3Bucket,
    listing: RecordListing<'a>,
    connection: S3Connection,
}

/// The listing that has failed, and why.
#[derive(Debug)]
pub enum ListingError {
    Source(String),
    Cluster(String),
}

pub struct Comparison<'a> {
    source: SourceKeys<'a>,
    /// `None` if the cluster lacks the bucket.
    target: Option<TargetKeys<'a>>,
    lists_versions: bool,
    /// The key that was read from the source, but not returned yet.
    next_source: Option<ListedKey>,
    /// The key that was read from the cluster, but not returned yet.
    next_target: Option<ListedKey>,
    /// The last key of the cluster that was returned.
    passed_key: String,
}

impl<'a> Comparison<'a> {
    /// Opens both listings. `target` addresses the cluster's bucket with the admin token. Without
    /// it, all keys of the source are new.
    pub fn new(
        source: &'a ObjectSource,
        target: Option<&'a S3Bucket>,
        lists_versions: bool,
        lists_metadata: bool,
    ) -> Result<Self, String> {
        let prefix = source.prefix();
        Ok(Self {
            source: match source {
                ObjectSource::Store(bucket) => SourceKeys::Store(
                    Listing::new(bucket, prefix, lists_versions)
                        .with_metadata(lists_metadata)
                        .into(),
                    S3Connection::new(&bucket.store).into(),
                ),
                ObjectSource::Files(bucket) => SourceKeys::Files(folder::list_keys(bucket)?),
            },
            target: target.map(|bucket| TargetKeys {
                bucket,
                listing: RecordListing::new(bucket, prefix, lists_versions),
                connection: S3Connection::new(&bucket.store),
            }),
            lists_versions,
            next_source: None,
            next_target: None,
            passed_key: String::new(),
        })
    }

    /// The next key of either side, with its versions on both sides. `None` after the last key.
    pub async fn next_key_versions(&mut self) -> Result<Option<KeyVersions>, ListingError> {
        self.read_ahead().await?;
        let source_key = self.next_source.as_ref().map(|(key, _)| key);
        let comes_first = |(key, _): &mut ListedKey| source_key.is_none_or(|other| *key <= *other);
        if let Some((key, target)) = self.next_target.take_if(comes_first) {
            let same_key = self.next_source.take_if(|(other, _)| *other == key);
            let (_, source) = same_key.unwrap_or_default();
            self.passed_key.clone_from(&key);
            return Ok(Some(KeyVersions { key, source, target }));
        }
        let Some((key, source)) = self.next_source.take() else { return Ok(None) };
        let target = match &mut self.target {
            // The source lists out of order, so the cluster's listing is past this key already.
            Some(TargetKeys { bucket, connection, .. }) if key <= self.passed_key => {
                look_up_records(connection, bucket, &key, self.lists_versions)
                    .await
                    .map_err(ListingError::Cluster)?
            }
            Some(_) | None => Vec::new(),
        };
        Ok(Some(KeyVersions { key, source, target }))
    }

    /// Reads the next key of each side that has none waiting.
    async fn read_ahead(&mut self) -> Result<(), ListingError> {
        if self.next_source.is_none() {
            let next = match &mut self.source {
                SourceKeys::Store(listing, connection) => listing.next_key(connection).await,
                SourceKeys::Files(keys) => keys.next().transpose(),
            };
            self.next_source = next.map_err(ListingError::Source)?;
        }
        if let (None, Some(keys)) = (&self.next_target, &mut self.target) {
            let next = keys.listing.next_key(&mut keys.connection).await;
            self.next_target = next.map_err(ListingError::Cluster)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::client::{
        S3Store,
        tests::{list_page_edges, response_with_body, split_into_pages, start_server},
    };

    /// An HTTP response with a listing of these keys. `rest` has further elements.
    fn build_page(keys: &[&str], rest: &str) -> &'static str {
        let lines: String =
            keys.iter().map(|key| format!("<Contents><Key>{key}</Key></Contents>")).collect();
        response_with_body(&format!("<ListBucketResult>{lines}{rest}</ListBucketResult>"))
    }

    /// A bucket of a fake store that sends these responses. The thread returns the requests.
    fn serve_pages(pages: Vec<&'static str>) -> (S3Bucket, std::thread::JoinHandle<Vec<String>>) {
        let (addr, server) = start_server(vec![pages]);
        (S3Store::resolve(&addr.to_string(), "").unwrap().bucket("b"), server)
    }

    /// A line for each pair. `a 10` means that the key `a` has 1 version at the source, and 0 in
    /// the target.
    fn compare_buckets(
        source: &S3Bucket,
        target: Option<&S3Bucket>,
    ) -> Result<Vec<String>, ListingError> {
        let source = ObjectSource::Store(source.clone().into());
        let mut comparison = Comparison::new(&source, target, false, false).unwrap();
        let mut lines = Vec::new();
        while let Some(pair) = smol::block_on(comparison.next_key_versions())? {
            lines.push(format!("{} {}{}", pair.key, pair.source.len(), pair.target.len()));
        }
        Ok(lines)
    }

    const TRUNCATED: &str = "<IsTruncated>true</IsTruncated>";

    #[test]
    fn truncated_page_without_a_token_continues_after_its_last_key() {
        let pages = vec![build_page(&["a", "b"], TRUNCATED), build_page(&["b", "c"], "")];
        let (source, server) = serve_pages(pages);
        assert_eq!(compare_buckets(&source, None).unwrap(), ["a 10", "b 10", "c 10"]);
        assert!(server.join().unwrap()[1].contains("&start-after=b&marker=b "));
    }

    #[test]
    fn listing_without_is_truncated_is_complete_at_the_edges_of_its_pages() {
        for count in list_page_edges(1000) {
            let keys: Vec<_> = (0..count).map(|number| format!("{number:04}")).collect();
            let keys: Vec<_> = keys.iter().map(String::as_str).collect();
            let pages = split_into_pages(&keys, 1000).map(|page| build_page(page, ""));
            let (source, _) = serve_pages(pages.collect());
            let expected: Vec<_> = keys.iter().map(|key| format!("{key} 10")).collect();
            assert_eq!(compare_buckets(&source, None).unwrap(), expected);
        }
    }

    #[test]
    fn endless_or_cut_listing_is_an_error() {
        let token = |n| format!("{TRUNCATED}<NextContinuationToken>{n}</NextContinuationToken>");
        for pages in [
            vec![build_page(&["a"], &token(1)), build_page(&["a"], &token(2))],
            vec![build_page(&[], &token(1)); 3],
            vec![build_page(&[], TRUNCATED)],
            vec![response_with_body("<html></html>")],
        ] {
            assert!(compare_buckets(&serve_pages(pages).0, None).is_err());
        }
    }

    #[test]
    fn key_out_of_order_is_looked_up_in_the_target() {
        let (source, _) = serve_pages(vec![build_page(&["a/b", "a-b"], "")]);
        let build_records = |keys: &[&str]| {
            let to_record = |key: &&str| json!({ "key": key, "modified": "", "size": 0 });
            let versions: Vec<_> = keys.iter().map(to_record).collect();
            response_with_body(&json!({ "versions": versions }).to_string())
        };
        let (target, _) =
            serve_pages(vec![build_records(&["a-b", "a/b"]), build_records(&["a-b"])]);
        let target = target.store.with_admin_token("t").bucket("id");
        assert_eq!(
            compare_buckets(&source, Some(&target)).unwrap(),
            ["a-b 01", "a/b 11", "a-b 11"]
        );
    }
}
