//! Extracts the few facts from a bucket's XML settings on which a transfer must decide, such as
//! "versioning is enabled". The documents themselves go to the cluster as text, so they lose
//! nothing.

use mews_s3::bucket::document::normalize_setting;

use super::{
    setting::{
        ACCESS_BLOCK, ENCRYPTION, OBJECT_LOCK, Setting, SettingKind, VERSIONING, find_document,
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

/// Returns a public access block with `BlockPublicAcls` turned off, or `None` if that was not on.
pub fn unblock_public_acls(document: &str) -> Option<String> {
    let mut root = Element::parse_any(document).ok()?;
    let is_block = |it: &&mut Element| it.name == "BlockPublicAcls" && it.text == "true";
    root.children.iter_mut().find(is_block)?.text = "false".to_owned();
    let document = root.to_xml();
    Some(normalize_setting(ACCESS_BLOCK.name(), &document).unwrap_or(document))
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
        assert_eq!(unblock_public_acls(&print(true)), Some(print(false)));
        assert_eq!(unblock_public_acls(&print(false)), None);
    }
}
