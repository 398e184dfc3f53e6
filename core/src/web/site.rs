//! Finds the website of a request.

use crate::{
    effect::PeerError,
    http::host,
    s3::{
        access,
        call::Bucket,
        cors::{self, CorsRequest},
        request,
    },
    table::access::Website,
    task::Cx,
    view::{View, Web},
};

#[derive(Debug)]
pub struct Site {
    pub bucket: Bucket,
    pub website: Website,
}

impl Site {
    /// `host` is the value of a Host header.
    pub async fn of(cx: Cx, view: &View, host: &str) -> Result<Option<Self>, PeerError> {
        Self::such(cx, view, host, |_| true).await
    }

    /// Like [`Site::of`], for CORS requests. Asks other nodes unless the CORS rules in this node's copy allow the
    /// request, because that copy may be outdated.
    pub async fn asked(
        cx: Cx,
        view: &View,
        host: &str,
        asked: &CorsRequest,
    ) -> Result<Option<Self>, PeerError> {
        let allows = |bucket: &Bucket| cors::allowed(&bucket.row.cors.value, asked).is_some();
        Self::such(cx, view, host, allows).await
    }

    async fn such(
        cx: Cx,
        view: &View,
        host: &str,
        will_do: impl Fn(&Bucket) -> bool,
    ) -> Result<Option<Self>, PeerError> {
        let name = bucket_of(host, &view.config.web);
        if name.is_empty() {
            return Ok(None);
        }
        let bucket = access::website_named(cx, view, &name, will_do).await?;
        Ok(bucket.and_then(|bucket| {
            let website = bucket.row.website.value.clone()?;
            Some(Self { bucket, website })
        }))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    PublicBucket,
    Website,
}

/// Whether a host belongs to a bucket, so that it may get a TLS certificate: it is the host of a website, or consists of
/// a public bucket's global alias, of one label or more, and the S3 root domain.
pub async fn owner(cx: Cx, view: &View, host: &str) -> Result<Option<Owner>, PeerError> {
    if let Some(name) = request::bucket_of_host(host, &view.config)
        && access::public_named(cx, view, &name).await?.is_some()
    {
        return Ok(Some(Owner::PublicBucket));
    }
    Ok(Site::of(cx, view, host).await?.map(|_| Owner::Website))
}

/// The bucket of a host's website: the labels before the root domain, or else the whole name. So a bucket named like a
/// domain is the website of that domain, if it points here.
pub fn bucket_of(host: &str, web: &Web) -> String {
    let name = host::name(host);
    let front = web.root_domain.as_deref().and_then(|root| host::in_front_of(&name, root));
    front.map_or_else(|| name.clone(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_is_named_by_what_stands_before_the_root_domain_or_by_all_of_it() {
        let web = Web { root_domain: Some("web.example.org".to_owned()), ..Web::default() };
        for (host, expected) in [
            ("blog.web.example.org", "blog"),
            ("BLOG.web.example.org:3902", "blog"),
            ("my.blog.web.example.org.", "my.blog"),
            ("www.example.com", "www.example.com"),
            ("web.example.org", "web.example.org"),
        ] {
            assert_eq!(bucket_of(host, &web), expected, "{host}");
        }
        assert_eq!(bucket_of("blog.web.example.org", &Web::default()), "blog.web.example.org");
    }
}
