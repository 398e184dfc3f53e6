//! Finds the website of a request.

use mews_base::api::Api;
use mews_cluster::{
    effect::PeerError,
    task::Cx,
    view::{Config, WebConfig},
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
    pub async fn find(cx: &Cx, host: &str) -> Result<Option<Self>, PeerError> {
        Self::find_matching(cx, host, |_| true).await
    }

    /// Like [`Site::find`]. Asks other nodes unless this node's copy, which may be outdated, passes
    /// `is_acceptable`.
    pub async fn find_matching(
        cx: &Cx,
        host: &str,
        is_acceptable: impl Fn(&ResolvedBucket) -> bool,
    ) -> Result<Option<Self>, PeerError> {
        let name = bucket_name_of_host(host, &cx.view().config.web);
        if name.is_empty() {
            return Ok(None);
        }
        let bucket = find_website(cx, &name, is_acceptable).await?;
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

/// Whether a host belongs to a bucket, so that it may get a TLS certificate: it is the host of a
/// website, or consists of a public bucket's global alias, of one label or more, and the S3 root
/// domain.
pub async fn find_domain_owner(cx: &Cx, host: &str) -> Result<Option<DomainOwner>, PeerError> {
    if let Some(name) = bucket_of_host(host, &cx.view().config)
        && find_public_bucket(cx, &name).await?.is_some()
    {
        return Ok(Some(DomainOwner::PublicBucket));
    }
    Ok(Site::find(cx, host).await?.map(|_| DomainOwner::Website))
}

/// The bucket of a host's website: the labels before the root domain, or else the whole name. So a
/// bucket named like a domain is the website of that domain, if it points here.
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

/// The API of a request to a port that websites share with the S3 API.
///
/// Only the host decides. If a signature counted, any key could show its own pages in the origin of
/// a website.
pub fn select_api(host: &str, config: &Config) -> Api {
    let name = host::normalize_name(host);
    let measure_root = |root: &Option<String>| {
        let is_within = |root: &&str| name == *root || host::strip_domain(&name, root).is_some();
        root.as_deref().filter(is_within).map(str::len)
    };
    let public = config.public_url.as_deref().and_then(host::parse_authority);
    let is_s3 = !host::is_domain(&name)
        || public.is_some_and(|public| host::normalize_name(public) == name)
        // One root domain may be below the other.
        || measure_root(&config.root_domain) > measure_root(&config.web.root_domain);
    if is_s3 { Api::S3 } else { Api::Web }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_port_selects_the_api_by_host_name() {
        for (s3, web) in [("s3.a.org", "web.a.org"), ("a.org", "web.a.org"), ("s3.a.org", "a.org")]
        {
            let config = Config {
                root_domain: Some(s3.to_owned()),
                web: WebConfig { root_domain: Some(web.to_owned()), ..WebConfig::default() },
                public_url: Some("https://Store.b.org:8443".to_owned()),
                ..Config::default()
            };
            let bucket = format!("photos.{s3}.:443");
            for host in [s3, &bucket, "store.b.org", "nas:443", "192.0.2.1:443", "[::1]", ""] {
                assert_eq!(select_api(host, &config), Api::S3, "{host}");
            }
            for host in [web, &format!("blog.{web}"), "www.b.org", "x.store.b.org"] {
                assert_eq!(select_api(host, &config), Api::Web, "{host}");
            }
        }
    }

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
