//! Finds the website of a request.

use mews_cluster::{
    effect::PeerError,
    task::Cx,
    view::{Config, View, WebConfig},
};
use mews_http::host;
use mews_store::table::access::Website;

use crate::bucket::find::{ResolvedBucket, find_public_bucket, find_website};

#[derive(Debug)]
pub struct Site {
    pub bucket: ResolvedBucket,
    pub website: Website,
}

impl Site {
    /// `host` is the value of a Host header.
    pub async fn find(cx: Cx, view: &View, host: &str) -> Result<Option<Self>, PeerError> {
        Self::find_matching(cx, view, host, |_| true).await
    }

    /// Like [`Site::find`]. Asks other nodes unless this node's copy, which may be outdated, passes `is_acceptable`.
    pub async fn find_matching(
        cx: Cx,
        view: &View,
        host: &str,
        is_acceptable: impl Fn(&ResolvedBucket) -> bool,
    ) -> Result<Option<Self>, PeerError> {
        let name = bucket_name_of_host(host, &view.config.web);
        if name.is_empty() {
            return Ok(None);
        }
        let bucket = find_website(cx, view, &name, is_acceptable).await?;
        Ok(bucket.and_then(|bucket| {
            let website = bucket.row.website.value.clone()?;
            Some(Self { bucket, website })
        }))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DomainOwner {
    PublicBucket,
    Website,
}

/// Whether a host belongs to a bucket, so that it may get a TLS certificate: it is the host of a website, or consists of
/// a public bucket's global alias, of one label or more, and the S3 root domain.
pub async fn find_domain_owner(
    cx: Cx,
    view: &View,
    host: &str,
) -> Result<Option<DomainOwner>, PeerError> {
    if let Some(name) = bucket_of_host(host, &view.config)
        && find_public_bucket(cx, view, &name).await?.is_some()
    {
        return Ok(Some(DomainOwner::PublicBucket));
    }
    Ok(Site::find(cx, view, host).await?.map(|_| DomainOwner::Website))
}

/// The bucket of a host's website: the labels before the root domain, or else the whole name. So a bucket named like a
/// domain is the website of that domain, if it points here.
pub fn bucket_name_of_host(host: &str, web: &WebConfig) -> String {
    let name = host::normalize_name(host);
    let front = web.root_domain.as_deref().and_then(|root| host::strip_domain(&name, root));
    front.map_or_else(|| name.clone(), str::to_owned)
}

/// The bucket in a host name: one or more labels before the configured root domain.
pub fn bucket_of_host(host: &str, config: &Config) -> Option<String> {
    let root = config.root_domain.as_deref()?;
    host::strip_domain(&host::normalize_name(host), root).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_name_is_the_subdomain_or_the_whole_host() {
        let web =
            WebConfig { root_domain: Some("web.example.org".to_owned()), ..WebConfig::default() };
        for (host, expected) in [
            ("blog.web.example.org", "blog"),
            ("BLOG.web.example.org:3902", "blog"),
            ("my.blog.web.example.org.", "my.blog"),
            ("www.example.com", "www.example.com"),
            ("web.example.org", "web.example.org"),
        ] {
            assert_eq!(bucket_name_of_host(host, &web), expected, "{host}");
        }
        assert_eq!(
            bucket_name_of_host("blog.web.example.org", &WebConfig::default()),
            "blog.web.example.org"
        );
    }
}
