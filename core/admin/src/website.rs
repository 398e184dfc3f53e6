//! The website of a bucket in UpdateBucket and GetBucketInfo.

use mews_admin_api::api::{self, WebsiteAccess};
use mews_domain::website::{self, RedirectTarget, WebsiteError, WebsiteRule};
use mews_s3::web::rule::DEFAULT_REDIRECT;
use mews_store::table::access::{RedirectAll, RoutingRule, Website};

use crate::error::AdminError;

/// The default status of a rule. S3 uses 301, which browsers cache for ever. Clients of this API
/// expect 302.
const DEFAULT_REDIRECT_STATUS: u16 = 302;

/// A parsed [`WebsiteAccess`].
pub(super) enum WebsiteChange {
    Off,
    On {
        index: Option<String>,
        error: Option<String>,
        /// `None` keeps the stored rules.
        rules: Option<Vec<RoutingRule>>,
    },
    /// Redirects all requests to another host.
    Redirect(RedirectAll),
}

impl From<WebsiteError> for AdminError {
    fn from(invalid: WebsiteError) -> Self {
        Self::invalid(invalid.to_string())
    }
}

pub(super) fn parse_access(access: WebsiteAccess) -> Result<WebsiteChange, AdminError> {
    let WebsiteAccess { enabled, index_document: index, error_document: error, .. } = access;
    let rules = access.routing_rules.map(|rules| {
        let rules = rules.into_iter().map(|rule| {
            // The default code must not make an empty redirect valid.
            rule.clone().parse()?;
            rule.with_default_code(DEFAULT_REDIRECT_STATUS).parse()
        });
        rules.collect::<Result<Vec<_>, _>>()
    });
    let rules = rules.transpose()?;
    let all = access.redirect_all_requests_to.map(RedirectTarget::parse).transpose()?;
    let is_bare = index.is_none() && error.is_none() && rules.as_ref().is_none_or(Vec::is_empty);
    match (enabled, all) {
        (true, None) => Ok(WebsiteChange::On { index, error, rules }),
        (true, Some(all)) if is_bare => Ok(WebsiteChange::Redirect(all)),
        (true, Some(_)) => Err(WebsiteError::RedirectAllNotAlone.into()),
        (false, None) if is_bare => Ok(WebsiteChange::Off),
        (false, _) => Err(AdminError::invalid(
            "`indexDocument`, `errorDocument`, `routingRules` and `redirectAllRequestsTo` require \
             `enabled: true`",
        )),
    }
}

impl WebsiteChange {
    /// The new website of a bucket that has `stored`. `default` is the index document if none is
    /// named.
    pub(super) fn apply(
        &self,
        stored: Option<&Website>,
        default: &str,
    ) -> Result<Option<Website>, AdminError> {
        let site = match self {
            Self::Off => return Ok(None),
            Self::Redirect(all) => {
                if stored.is_some_and(|site| !site.rules.is_empty()) {
                    return Err(AdminError::invalid(
                        "a redirect of all requests would delete the routing rules of this \
                         website; set `enabled: false` first",
                    ));
                }
                Website { redirect_all: Some(all.clone()), ..Website::default() }
            }
            Self::On { index, error, rules } => {
                if let Some(all) = stored.and_then(|site| site.redirect_all.as_ref()) {
                    return Err(AdminError::invalid(format!(
                        "documents or rules would delete the redirect of all requests to {}; set \
                         `enabled: false` first",
                        all.host
                    )));
                }
                let index = index.clone().unwrap_or_else(|| default.to_owned());
                let rules = rules.as_ref().or(stored.map(|site| &site.rules));
                let rules = rules.cloned().unwrap_or_default();
                Website { index, error: error.clone(), redirect_all: None, rules }
            }
        };
        website::check_config(&site)?;
        Ok(Some(site))
    }
}

/// A website as GetBucketInfo returns it. Rules always contain their status.
pub(super) fn describe_website(site: &Website) -> api::GetBucketInfoWebsiteResponse {
    let rules =
        site.rules.iter().map(|rule| WebsiteRule::from(rule).with_default_code(DEFAULT_REDIRECT));
    api::GetBucketInfoWebsiteResponse {
        index_document: site.index.clone(),
        error_document: site.error.clone(),
        routing_rules: rules.collect(),
        redirect_all_requests_to: site.redirect_all.as_ref().map(RedirectTarget::from),
    }
}
