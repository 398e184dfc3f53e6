//! `/check`: whether a domain belongs to a bucket. A proxy asks this before it requests a
//! certificate.

use mews_cluster::task::Cx;
use mews_domain::site::{self, DomainOwner};

use crate::{error::AdminError, query::AdminQuery};

pub(super) const PATH: &str = "/check";

/// The answer does not reveal whether a private bucket exists.
pub(super) async fn check_domain(cx: &Cx, query: &[u8]) -> Result<String, AdminError> {
    let query = AdminQuery::parse_known(PATH, &["domain"], query)?;
    let domain = query.require("domain")?;
    match site::find_domain_owner(cx, domain).await? {
        Some(DomainOwner::PublicBucket) => Ok(format!("{domain} belongs to a public bucket.\n")),
        Some(DomainOwner::Website) => Ok(format!("{domain} belongs to a website.\n")),
        None => Err(AdminError::invalid(format!(
            "the domain `{domain}` belongs to no public bucket and no website"
        ))),
    }
}
