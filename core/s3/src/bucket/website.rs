//! GetBucketWebsite, PutBucketWebsite, DeleteBucketWebsite.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketWebsite.html>
//!
//! As an extension to AWS, a rule may have the code 200 or 404, which serves another object without
//! a redirect. Of the codes that AWS accepts, 304 and 305 are refused, and so are conditions on
//! 5xx.

use bytes::Bytes;
use mews_domain::website::{self, RedirectTarget, WebsiteError, WebsiteRule};
use mews_store::table::access::{BucketRow, Lww, Website};
use serde::{Deserialize, Serialize};

use super::setting::Setting;
use crate::{
    error::{Code, S3Error},
    xml,
};

const ROOT: &str = "WebsiteConfiguration";

/// The document that clients send.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct WebsiteXml {
    index_document: Option<IndexDocument>,
    error_document: Option<ErrorDocument>,
    redirect_all_requests_to: Option<RedirectTarget>,
    routing_rules: Option<RoutingRules>,
}

/// The document that clients receive.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct WebsiteResponseXml {
    #[serde(skip_serializing_if = "Option::is_none")]
    redirect_all_requests_to: Option<RedirectTarget>,
    #[serde(skip_serializing_if = "Option::is_none")]
    index_document: Option<IndexDocument>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_document: Option<ErrorDocument>,
    #[serde(skip_serializing_if = "Option::is_none")]
    routing_rules: Option<RoutingRules>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct IndexDocument {
    suffix: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct ErrorDocument {
    key: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct RoutingRules {
    #[serde(default)]
    routing_rule: Vec<WebsiteRule>,
}

/// The website configuration of a bucket.
pub(crate) struct BucketWebsite;

impl Setting for BucketWebsite {
    type Value = Option<Website>;
    type Row = BucketRow;
    const RENEWS_DELETION: bool = true;
    const UNSET_ERROR: Option<(Code, &str)> = Some((
        Code::NoSuchWebsiteConfiguration,
        "The specified bucket does not have a website configuration",
    ));

    fn field_mut(row: &mut BucketRow) -> &mut Lww<Option<Website>> {
        &mut row.website
    }

    fn parse(document: &[u8]) -> Result<Option<Website>, S3Error> {
        xml::parse_strict::<WebsiteXml>(document, ROOT)?.parse().map(Some)
    }

    fn to_xml(site: &Option<Website>) -> Result<Bytes, S3Error> {
        xml::to_xml(ROOT, &site.as_ref().map(WebsiteResponseXml::from))
    }
}

impl WebsiteXml {
    fn parse(self) -> Result<Website, S3Error> {
        let rules = self.routing_rules.map_or_default(|rules| rules.routing_rule);
        let rules = rules.into_iter().map(WebsiteRule::parse).collect::<Result<_, _>>();
        let redirect_all = self.redirect_all_requests_to.map(RedirectTarget::parse).transpose();
        if self.index_document.is_none() && !matches!(redirect_all, Ok(Some(_))) {
            // An invalid redirect has its own error.
            redirect_all.map_err(to_s3_error)?;
            let message = "A value for IndexDocument Suffix must be provided if \
                 RedirectAllRequestsTo is empty";
            return Err(S3Error::invalid_argument("IndexDocument", "null", message));
        }
        let site = Website {
            index: self.index_document.map_or_default(|index| index.suffix),
            error: self.error_document.map(|error| error.key),
            redirect_all: redirect_all.map_err(to_s3_error)?,
            rules: rules.map_err(to_s3_error)?,
        };
        website::check_config(&site).map_err(to_s3_error)?;
        Ok(site)
    }
}

impl From<&Website> for WebsiteResponseXml {
    fn from(site: &Website) -> Self {
        let has_documents = site.redirect_all.is_none();
        let rules: Vec<_> = site.rules.iter().map(WebsiteRule::from).collect();
        Self {
            redirect_all_requests_to: site.redirect_all.as_ref().map(RedirectTarget::from),
            index_document: has_documents.then(|| IndexDocument { suffix: site.index.clone() }),
            error_document: site.error.clone().map(|key| ErrorDocument { key }),
            routing_rules: (!rules.is_empty()).then_some(RoutingRules { routing_rule: rules }),
        }
    }
}

fn to_s3_error(invalid: WebsiteError) -> S3Error {
    let text = invalid.to_string();
    let mut letters = text.chars();
    let first = letters.next().into_iter().flat_map(char::to_uppercase);
    let message = first.chain(letters).chain(['.']).collect::<String>();
    #[allow(clippy::wildcard_enum_match_arm, reason = "AWS has one code for most")]
    match invalid {
        WebsiteError::RedirectAllNotAlone => {
            S3Error::invalid_argument("RedirectAllRequestsTo", "not null", message)
        }
        WebsiteError::Index(index) => S3Error::invalid_argument("IndexDocument", index, message),
        WebsiteError::EmptyErrorDocument => xml::malformed_error(&text),
        _ => S3Error::invalid_request(message),
    }
}
