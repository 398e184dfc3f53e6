//! Whether the settings of a bucket let somebody read a returning object who could not read it
//! before.
//!
//! Policies are compared as texts, because any other text may allow more.

use mews_base::time::Timestamp;
use mews_cluster::view::Config;
use mews_store::table::access::BucketRow;

use crate::bucket::public::{PublicAccess, PublicSetting};

/// Describes each setting of `now` that opens the key beyond `then`. Without `then`, the bucket
/// counts as private.
pub fn list_new_openings(
    then: Option<&BucketRow>,
    now: &BucketRow,
    key: &[u8],
    config: &Config,
) -> Vec<String> {
    let earlier = then.map_or_default(|row| PublicAccess::of(row, config).settings);
    let has_same_policy =
        then.and_then(|row| row.policy.value.as_ref()) == now.policy.value.as_ref();
    let was_served = earlier.iter().any(|setting| serves_key(setting, key));
    let is_new = |setting: &&PublicSetting| match setting {
        // A policy may have denied what these allow.
        PublicSetting::Prefixes(_) | PublicSetting::Website => {
            serves_key(setting, key) && !(was_served && has_same_policy)
        }
        PublicSetting::Policy => !(earlier.contains(setting) && has_same_policy),
        PublicSetting::LimitedWebsite => {
            !((was_served || earlier.contains(setting)) && has_same_policy)
        }
        PublicSetting::Acl(_) => !earlier.contains(setting),
    };
    let settings = PublicAccess::of(now, config).settings;
    let mut openings: Vec<_> =
        settings.iter().filter(is_new).map(PublicSetting::describe).collect();
    if now.policy.value.is_some() && !has_same_policy && !settings.contains(&PublicSetting::Policy)
    {
        openings
            .push("the policy is new and may grant read access to other access keys".to_owned());
    }
    openings
}

/// Whether the bucket may let everybody read this key. Any public policy and any website count,
/// whatever the policy's resources.
pub fn is_key_public(row: &BucketRow, key: &[u8], config: &Config) -> bool {
    let settings = PublicAccess::of(row, config).settings;
    settings.iter().any(|setting| {
        matches!(setting, PublicSetting::Policy | PublicSetting::LimitedWebsite)
            || serves_key(setting, key)
    })
}

/// When the bucket got its present public settings. `None` if it is private.
pub fn date_publication(row: &BucketRow, config: &Config) -> Option<Timestamp> {
    let settings = PublicAccess::of(row, config).settings;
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

/// The last change of any setting on which [`list_new_openings`] depends.
pub(super) fn date_last_change(row: &BucketRow) -> Timestamp {
    row.list_access_stamps().into_iter().max().unwrap_or_default().wall()
}

fn serves_key(setting: &PublicSetting, key: &[u8]) -> bool {
    match setting {
        PublicSetting::Prefixes(public) => public.covers(key),
        PublicSetting::Website => true,
        PublicSetting::Policy | PublicSetting::Acl(_) | PublicSetting::LimitedWebsite => false,
    }
}
