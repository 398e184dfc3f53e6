//! Extracts the few facts from a bucket's XML settings on which a transfer must decide, such as
//! "versioning is enabled". The documents themselves go to the cluster as text, so they lose
//! nothing.

use mews_s3::bucket::document::normalize_setting;

use super::{
    setting::{
        ACCESS_BLOCK, ENCRYPTION, OBJECT_LOCK, OWNERSHIP, Setting, SettingKind, VERSIONING,
        WEBSITE, find_document,
    },
    xml::Element,
};

/// The facts of one kind of setting. In the default value, every feature is off.
pub trait ParsedSetting: Default {
    const KIND: SettingKind;

    /// Reads the facts from the root element of the setting's document.
    fn from_root(root: &Element) -> Self;

    /// A malformed document gives the default. The cluster will refuse that document, and say why.
    fn parse(document: &str) -> Self {
        Element::parse_any(document).map_or_default(|root| Self::from_root(&root))
    }
}

/// Finds the setting of the type `T` among those of a bucket, and parses it.
pub fn parse_setting<T: ParsedSetting>(settings: &[Setting]) -> Option<T> {
    find_document(settings, T::KIND).map(T::parse)
}

#[derive(Default)]
pub struct Versioning {
    pub is_enabled: bool,
}

impl ParsedSetting for Versioning {
    const KIND: SettingKind = VERSIONING;

    fn from_root(root: &Element) -> Self {
        Self { is_enabled: root.find_text("Status") == Some("Enabled") }
    }
}

#[derive(Default)]
pub struct ObjectLock {
    pub has_default_retention: bool,
}

impl ParsedSetting for ObjectLock {
    const KIND: SettingKind = OBJECT_LOCK;

    fn from_root(root: &Element) -> Self {
        Self { has_default_retention: find_in_rules(root, "DefaultRetention").is_some() }
    }
}

#[derive(Default)]
pub struct Encryption {
    /// Whether uploads get SSE-S3 by default.
    pub encrypts_uploads: bool,
}

impl ParsedSetting for Encryption {
    const KIND: SettingKind = ENCRYPTION;

    fn from_root(root: &Element) -> Self {
        let default = find_in_rules(root, "ApplyServerSideEncryptionByDefault");
        let algorithm = default.and_then(|it| it.find_text("SSEAlgorithm"));
        Self { encrypts_uploads: algorithm == Some("AES256") }
    }
}

#[derive(Default)]
pub struct Ownership {
    pub disables_acls: bool,
}

impl ParsedSetting for Ownership {
    const KIND: SettingKind = OWNERSHIP;

    fn from_root(root: &Element) -> Self {
        let ownership = find_in_rules(root, "ObjectOwnership");
        Self { disables_acls: ownership.is_some_and(|it| it.text == "BucketOwnerEnforced") }
    }
}

#[derive(Default)]
pub struct AccessBlock {
    /// Whether the bucket refuses an upload or an update that sets a public ACL.
    pub blocks_public_acls: bool,
    /// Whether existing public ACLs have no effect.
    pub ignores_public_acls: bool,
    /// Whether public policies, public prefixes and the website have no effect.
    pub restricts_public_access: bool,
}

const BLOCK_PUBLIC_ACLS: &str = "BlockPublicAcls";

impl ParsedSetting for AccessBlock {
    const KIND: SettingKind = ACCESS_BLOCK;

    fn from_root(root: &Element) -> Self {
        Self {
            blocks_public_acls: root.find_text(BLOCK_PUBLIC_ACLS) == Some("true"),
            ignores_public_acls: root.find_text("IgnorePublicAcls") == Some("true"),
            restricts_public_access: root.find_text("RestrictPublicBuckets") == Some("true"),
        }
    }
}

impl AccessBlock {
    /// Returns the document with `BlockPublicAcls` turned off, or `None` if that was not on.
    pub fn unblock_public_acls(document: &str) -> Option<String> {
        let mut root = Element::parse_any(document).ok()?;
        let is_block = |it: &&mut Element| it.name == BLOCK_PUBLIC_ACLS && it.text == "true";
        root.children.iter_mut().find(is_block)?.text = "false".to_owned();
        let document = root.to_xml();
        Some(normalize_setting(ACCESS_BLOCK.name(), &document).unwrap_or(document))
    }
}

#[derive(Default)]
pub struct Website {
    /// Whether the website only redirects to another host, and so shows no object.
    pub redirects_all: bool,
}

impl ParsedSetting for Website {
    const KIND: SettingKind = WEBSITE;

    fn from_root(root: &Element) -> Self {
        Self { redirects_all: root.find("RedirectAllRequestsTo").is_some() }
    }
}

/// The first element with this name in any `<Rule>` of a document.
fn find_in_rules<'a>(root: &'a Element, name: &str) -> Option<&'a Element> {
    root.find_all("Rule").find_map(|rule| rule.find(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Wraps `content` in the element `root`, lets Mews print that document, and parses the result.
    fn parse_printed<T: ParsedSetting>(root: &str, content: &str) -> T {
        let document = format!("<{root}>{content}</{root}>");
        T::parse(&normalize_setting(T::KIND.name(), &document).unwrap())
    }

    #[test]
    fn documents_of_the_cluster_are_understood() {
        for (status, is_enabled) in [("Enabled", true), ("Suspended", false)] {
            let content = format!("<Status>{status}</Status>");
            let parsed: Versioning = parse_printed("VersioningConfiguration", &content);
            assert_eq!(parsed.is_enabled, is_enabled);
        }
        for (owner, disables_acls) in [("BucketOwnerEnforced", true), ("ObjectWriter", false)] {
            let content = format!("<Rule><ObjectOwnership>{owner}</ObjectOwnership></Rule>");
            let parsed: Ownership = parse_printed("OwnershipControls", &content);
            assert_eq!(parsed.disables_acls, disables_acls);
        }
        let retention = "<Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days>\
                         </DefaultRetention></Rule>";
        for (rule, has_default) in [(retention, true), ("", false)] {
            let content = format!("<ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}");
            let parsed: ObjectLock = parse_printed("ObjectLockConfiguration", &content);
            assert_eq!(parsed.has_default_retention, has_default);
        }
    }

    #[test]
    fn unblocking_public_acls_changes_nothing_else() {
        let print = |blocks: bool| {
            let document = format!(
                "<PublicAccessBlockConfiguration><BlockPublicAcls>{blocks}</BlockPublicAcls>\
                 <IgnorePublicAcls>true</IgnorePublicAcls></PublicAccessBlockConfiguration>"
            );
            normalize_setting(ACCESS_BLOCK.name(), &document).unwrap()
        };
        assert!(AccessBlock::parse(&print(true)).blocks_public_acls);
        assert!(AccessBlock::parse(&print(false)).ignores_public_acls);
        assert_eq!(AccessBlock::unblock_public_acls(&print(true)), Some(print(false)));
        assert_eq!(AccessBlock::unblock_public_acls(&print(false)), None);
    }
}
