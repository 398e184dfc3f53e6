//! Recognises virtual-hosted requests at a host that is not below `root_domain`.

use mews_cluster::view::Config;
use mews_http::{RequestHead, host};

use super::Request;
use crate::{error::S3Error, refusal::Refusal};

/// Parameters of a listing of objects that some clients also send with ListBuckets.
const AMBIGUOUS_PARAMETERS: [&str; 4] = ["prefix", "delimiter", "marker", "encoding-type"];

/// The requested host name, in lower case and without its port.
pub(crate) fn read_host(head: &RequestHead) -> String {
    host::normalize_name(&String::from_utf8_lossy(head.get("host").unwrap_or_default()))
}

/// Whether this host name is the store's own, and so contains no bucket.
pub(crate) fn is_endpoint(host: &str, config: &Config) -> bool {
    let public = config.public_url.as_deref().and_then(host::parse_authority);
    !host::is_domain(host)
        || config.root_domain.as_deref() == Some(host)
        || public.is_some_and(|public| host::normalize_name(public) == host)
}

/// Refuses a ListBuckets that is probably a listing of one of these `buckets`. Its client would
/// take the list of buckets for an empty folder, and a sync would delete its files.
pub(crate) fn check_list_buckets<'a>(
    request: &Request,
    config: &Config,
    mut buckets: impl Iterator<Item = &'a str>,
) -> Result<(), S3Error> {
    let query = &request.query;
    let is_explicit = query.has("max-buckets")
        || query.has("bucket-region")
        || query.get("x-id") == Some("ListBuckets");
    if is_explicit || !AMBIGUOUS_PARAMETERS.iter().any(|name| query.has(name)) {
        return Ok(());
    }
    let host = read_host(&request.head);
    if is_endpoint(&host, config) {
        return Ok(());
    }
    let begins_host = |name: &&str| host.strip_prefix(name).is_some_and(|it| it.starts_with('.'));
    let Some(bucket) = buckets.find(begins_host) else { return Ok(()) };
    let error = S3Error::invalid_request(format!(
        "This request seems to list the objects of the bucket {bucket}, but its path names no \
         bucket. Switch the client to path style, or set root_domain on the server. If this host \
         name is that of the server itself, set public_url to it."
    ));
    Err(error.because(Refusal::HostBeginsWithBucket { host, bucket: bucket.to_owned() }))
}
