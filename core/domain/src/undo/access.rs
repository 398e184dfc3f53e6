//! The dates of the settings that decide who can read a returning object.

use mews_base::time::Timestamp;
use mews_cluster::view::Config;
use mews_store::table::access::BucketRow;

use crate::bucket::public::{PublicAccess, PublicSetting};

/// When the bucket got its present public settings. `None` if it is private.
pub fn date_publication(row: &BucketRow, config: &Config) -> Option<Timestamp> {
    let settings = PublicAccess::of(row, config.allow_public_access).settings;
    let stamps = settings.iter().map(|setting| match setting {
        PublicSetting::Prefixes(_) => row.public_read.at,
        PublicSetting::Policy => row.policy.at,
        PublicSetting::Acl(_) => row.acl.at.max(row.ownership.at),
        PublicSetting::Website => row.website.at,
        PublicSetting::LimitedWebsite => row.website.at.max(row.policy.at),
    });
    // A public access block may have suspended these settings until its last change.
    Some(stamps.max()?.max(row.public_access_block.at).wall())
}

/// The last change of any setting that decides who has access.
pub(super) fn date_last_change(row: &BucketRow) -> Timestamp {
    row.list_access_stamps().into_iter().max().unwrap_or_default().wall()
}
