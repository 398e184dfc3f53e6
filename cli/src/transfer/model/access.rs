//! The settings of a bucket that decide who has access to it, in the form in which the core can
//! compare them.

use mews_domain::bucket::{public::has_limited_website, readers::Readers};
use mews_s3::bucket::document::parse_settings;
use mews_store::table::{
    access::{BucketRow, PublicRead},
    public::PublicAccessBlock,
};

use super::setting::{Setting, SettingKind};

/// The default has those of a new bucket.
#[derive(Clone, Debug, Default)]
pub struct AccessSettings {
    documents: Vec<Setting>,
    /// Those of `mews bucket public`. An empty list publishes all objects, and `None` none.
    prefixes: Option<Vec<String>>,
}

impl AccessSettings {
    pub fn new(settings: &[Setting], prefixes: Option<&[String]>) -> Self {
        let decides_access =
            |setting: &&Setting| SettingKind::list_access_documents().any(|it| it == setting.kind);
        let documents = settings.iter().filter(decides_access);
        Self { documents: documents.cloned().collect(), prefixes: prefixes.map(<[_]>::to_vec) }
    }

    /// A bucket with only this one document.
    pub fn from_document(kind: SettingKind, document: &str) -> Self {
        Self::new(&[Setting { kind, document: document.to_owned() }], None)
    }

    /// These settings, but with one of them as in `other`.
    pub fn take_setting(&self, kind: SettingKind, other: &Self) -> Self {
        let kept = self.documents.iter().filter(|setting| setting.kind != kind);
        let taken = other.documents.iter().filter(|setting| setting.kind == kind);
        let prefixes = if kind == SettingKind::PublicRead { other } else { self }.prefixes.clone();
        Self { documents: kept.chain(taken).cloned().collect(), prefixes }
    }

    /// The bucket as it would be after the removal of all its other settings.
    pub fn keep_only(&self, kind: SettingKind) -> Self {
        Self::default().take_setting(kind, self)
    }

    pub fn find_readers(&self) -> Readers {
        match self.parse_row() {
            Ok(row) => Readers::of(&row, true),
            Err(document) => Readers::of_unreadable(document),
        }
    }

    /// Whether the policy keeps the website from serving all objects. In doubt, it does.
    pub fn has_limited_website(&self) -> bool {
        self.parse_row().as_ref().map_or(true, has_limited_website)
    }

    /// The row of a bucket with these settings. If one is malformed, the row has none of them; the
    /// cluster will refuse that setting, and say why.
    pub fn to_row(&self) -> BucketRow {
        self.parse_row().unwrap_or_default()
    }

    pub fn find_block(&self) -> PublicAccessBlock {
        let row = self.keep_only(SettingKind::PublicAccessBlock).to_row();
        row.public_access_block.value.unwrap_or_default()
    }

    fn parse_row(&self) -> Result<BucketRow, &str> {
        let mut row = parse_settings(self.documents.iter().map(|it| (it.kind, &*it.document)))?;
        row.public_read.value = self
            .prefixes
            .as_ref()
            .map(|all| PublicRead { prefixes: all.iter().cloned().collect() });
        Ok(row)
    }
}

/// Follows the changes of a bucket's settings in the order of their writes, and tells which of them
/// would give access. So no state between two writes is wider than the first one, wherever a
/// transfer is interrupted.
pub struct AccessGuard {
    first: AccessSettings,
    latest: AccessSettings,
}

impl AccessGuard {
    pub fn new(first: AccessSettings) -> Self {
        Self { latest: first.clone(), first }
    }

    /// Whether somebody would gain access if one more setting became as in `wanted`.
    ///
    /// Other settings can hide a gain for now: a website does nothing while the bucket is blocked,
    /// and a statement for a stolen key adds nothing while the bucket is public. The owner may
    /// remove these settings later, so the bucket is also compared without them. For the same
    /// reason, each weaker public access block counts.
    pub fn gives_access(&self, kind: SettingKind, wanted: &AccessSettings) -> bool {
        let next = self.latest.take_setting(kind, wanted);
        has_gains(&self.first, &next)
            || has_gains(&self.first.keep_only(kind), &next.keep_only(kind))
            || is_weaker(next.find_block(), self.latest.find_block())
    }

    /// Notes that one more setting becomes as in `wanted`.
    pub fn record_change(&mut self, kind: SettingKind, wanted: &AccessSettings) {
        self.latest = self.latest.take_setting(kind, wanted);
    }
}

fn has_gains(before: &AccessSettings, after: &AccessSettings) -> bool {
    !after.find_readers().list_gains(&before.find_readers()).is_empty()
}

/// Whether the block `one` lacks a switch that `other` has.
pub fn is_weaker(one: PublicAccessBlock, other: PublicAccessBlock) -> bool {
    let list_switches = |block| {
        let PublicAccessBlock { block_acls, ignore_acls, block_policy, restrict } = block;
        [block_acls, ignore_acls, block_policy, restrict]
    };
    list_switches(one).into_iter().zip(list_switches(other)).any(|(one, other)| other && !one)
}

/// Documents for tests.
#[cfg(test)]
pub mod samples {
    use serde_json::{Value, json};

    pub const SITE: &str = "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix>\
                            </IndexDocument></WebsiteConfiguration>";

    pub const REDIRECT: &str = "<WebsiteConfiguration><RedirectAllRequestsTo><HostName>a.example\
                                </HostName></RedirectAllRequestsTo></WebsiteConfiguration>";

    pub fn build_block(switch: &str) -> String {
        let root = "PublicAccessBlockConfiguration";
        format!("<{root}><{switch}>true</{switch}></{root}>")
    }

    /// A statement about reading the objects that match `keys`. `who` is `*`, or the ID of a key.
    pub fn build_statement(effect: &str, who: &str, keys: &str) -> Value {
        let principal =
            if who == "*" { who.to_owned() } else { format!("arn:aws:iam:::user/{who}") };
        json!({
            "Effect": effect, "Principal": { "AWS": principal },
            "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::site/{keys}"),
        })
    }

    pub fn build_policy(statements: &[(&str, &str, &str)]) -> String {
        let build = |(effect, who, keys): &(&str, &str, &str)| build_statement(effect, who, keys);
        json!({ "Statement": statements.iter().map(build).collect::<Value>() }).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::{samples::*, *};
    use crate::transfer::model::setting::{ACCESS_BLOCK, ACL, POLICY, WEBSITE};

    #[test]
    fn change_gives_access_if_it_does_so_now_or_without_the_other_settings() {
        let some = &*build_policy(&[("Allow", "*", "web/*")]);
        let fewer = &*build_policy(&[("Allow", "*", "web/img/*")]);
        let for_key = &*build_policy(&[("Allow", "GK1", "*")]);
        let both = &*build_policy(&[("Allow", "*", "web/*"), ("Allow", "GK1", "*")]);
        let deny = &*build_policy(&[("Deny", "GK1", "*")]);
        let restricted = &*build_block("RestrictPublicBuckets");
        let no_policies = &*build_block("BlockPublicPolicy");
        for (row, (present, kind, wanted, expected)) in (1..).zip([
            (vec![], POLICY, Some(some), true),
            (vec![], POLICY, Some(deny), false),
            (vec![], POLICY, Some("{"), true),
            (vec![(POLICY, some)], POLICY, Some(fewer), false),
            (vec![(POLICY, fewer)], POLICY, Some(some), true),
            (vec![(POLICY, some)], POLICY, None, false),
            (vec![(POLICY, deny)], POLICY, None, true),
            // The website would serve all objects.
            (vec![(POLICY, some), (WEBSITE, SITE)], POLICY, None, true),
            // The statement for the key would wake.
            (vec![(POLICY, both)], POLICY, Some(for_key), false),
            (vec![(POLICY, both), (ACCESS_BLOCK, restricted)], POLICY, Some(for_key), true),
            // These gains are hidden for now.
            (vec![(WEBSITE, SITE)], POLICY, Some(for_key), true),
            (vec![(ACCESS_BLOCK, restricted)], WEBSITE, Some(SITE), true),
            (vec![(ACCESS_BLOCK, restricted)], ACCESS_BLOCK, Some(no_policies), true),
            (vec![], ACCESS_BLOCK, Some(restricted), false),
            (vec![(WEBSITE, REDIRECT)], WEBSITE, Some(SITE), true),
            (vec![(WEBSITE, SITE)], WEBSITE, Some(REDIRECT), false),
            (vec![], ACL, Some("public-read"), true),
            (vec![(ACL, "public-read")], ACL, Some("authenticated-read"), false),
        ]) {
            let to_setting = |(kind, text): (_, &str)| Setting { kind, document: text.to_owned() };
            let present: Vec<_> = present.into_iter().map(to_setting).collect();
            let guard = AccessGuard::new(AccessSettings::new(&present, None));
            let wanted = wanted.map_or_default(|text| AccessSettings::from_document(kind, text));
            assert_eq!(guard.gives_access(kind, &wanted), expected, "row {row}");
        }
    }
}
