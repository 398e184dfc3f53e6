//! The answers of `domain::bucket::readers`, and wrong ones that the properties must refute.

use mews_domain::bucket::readers::{Object, Readers, Way, WaySetting, Who};
use mews_store::table::access::{BucketRow, PublicRead};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    None,
    /// Each website of the earlier state counts as one that serves all objects.
    LimitedWebsiteIsPublic,
    TagsGiveNoAccess,
    /// A setting is compared with its earlier value, without the other settings.
    SingleSettings,
    /// The policy is compared as if `RestrictPublicBuckets` did not concern it.
    PolicyIgnoresTheBlock,
    /// The summary calls a bucket private if the node allows no unsigned request.
    OptionClosesSignedAccess,
    PolicyNamesNoKeys,
    ObjectsHaveNoAcls,
    /// Any other text of a policy counts as a gain.
    PolicyIsComparedAsText,
    /// An object gains whatever its bucket gains.
    ObjectIsNotSelected,
}

impl Fault {
    /// `objects` is the object in both states, unless the whole bucket is compared.
    pub fn list_gains(
        self,
        before: &BucketRow,
        after: &BucketRow,
        objects: Option<[Object<'_>; 2]>,
    ) -> Vec<Way> {
        let sound = |before: &BucketRow, after: &BucketRow| compare(before, after, objects);
        match self {
            Self::LimitedWebsiteIsPublic if before.website.value.is_some() => {
                let mut public = before.clone();
                public.public_read.value = Some(PublicRead::default());
                sound(&public, after)
            }
            Self::TagsGiveNoAccess => {
                let objects = objects.map(|[old, new]| [Object { tags: new.tags, ..old }, new]);
                compare(before, after, objects)
            }
            Self::SingleSettings => {
                let pairs = split_settings(before).into_iter().zip(split_settings(after));
                pairs.flat_map(|(before, after)| sound(&before, &after)).collect()
            }
            Self::PolicyIgnoresTheBlock if before.policy != after.policy => {
                let [mut before, mut after] = [before.clone(), after.clone()];
                if before.public_access_block == after.public_access_block {
                    before.public_access_block.value = None;
                    after.public_access_block.value = None;
                }
                sound(&before, &after)
            }
            Self::PolicyIsComparedAsText if before.policy != after.policy => {
                let mut gains = sound(before, after);
                gains.extend(sound(&BucketRow::default(), after));
                gains
            }
            Self::ObjectIsNotSelected => {
                [sound(before, after), compare(before, after, None)].concat()
            }
            Self::None
            | Self::LimitedWebsiteIsPublic
            | Self::PolicyIgnoresTheBlock
            | Self::OptionClosesSignedAccess
            | Self::PolicyNamesNoKeys
            | Self::ObjectsHaveNoAcls
            | Self::PolicyIsComparedAsText => sound(before, after),
        }
    }

    /// Distorts the `ways` of a node with this option.
    pub fn distort_ways(self, mut ways: Vec<Way>, allows_unsigned: bool) -> Vec<Way> {
        ways.retain(|way| match self {
            Self::OptionClosesSignedAccess => {
                allows_unsigned || way.setting != WaySetting::Prefixes
            }
            Self::PolicyNamesNoKeys => !matches!(way.who, Who::Key(_)),
            Self::ObjectsHaveNoAcls => way.setting != WaySetting::ObjectAcl,
            Self::None
            | Self::LimitedWebsiteIsPublic
            | Self::TagsGiveNoAccess
            | Self::SingleSettings
            | Self::PolicyIgnoresTheBlock
            | Self::PolicyIsComparedAsText
            | Self::ObjectIsNotSelected => true,
        });
        ways
    }
}

fn compare(before: &BucketRow, after: &BucketRow, objects: Option<[Object<'_>; 2]>) -> Vec<Way> {
    let mut before = Readers::of(before, true);
    let mut after = Readers::of(after, true);
    if let Some([old, new]) = objects {
        before = before.narrow(old);
        after = after.narrow(new);
    }
    let gains = after.list_gains(&before);
    let public: Vec<_> = gains.iter().filter(|gain| gain.is_public()).cloned().collect();
    assert_eq!(after.list_public_gains(&before), public);
    gains
}

/// A bucket for each setting, which has no other one.
fn split_settings(row: &BucketRow) -> [BucketRow; 6] {
    let row = row.clone();
    let empty = BucketRow::default;
    [
        BucketRow { public_read: row.public_read, ..empty() },
        BucketRow { policy: row.policy, ..empty() },
        BucketRow { acl: row.acl, ..empty() },
        BucketRow { website: row.website, ..empty() },
        BucketRow { ownership: row.ownership, ..empty() },
        BucketRow { public_access_block: row.public_access_block, ..empty() },
    ]
}
