//! The settings of a bucket that S3 reads and writes as documents, such as its CORS rules.

pub use mews_domain::bucket::setting::{BucketSetting as SettingKind, SettingEffect};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub kind: SettingKind,
    /// XML as Mews prints it. A policy is JSON instead, and an ACL is a name such as `public-read`.
    pub document: String,
}

pub const VERSIONING: SettingKind = SettingKind::Versioning;
pub const OBJECT_LOCK: SettingKind = SettingKind::ObjectLock;
pub const CORS: SettingKind = SettingKind::Cors;
pub const LIFECYCLE: SettingKind = SettingKind::Lifecycle;
pub const TAGS: SettingKind = SettingKind::Tags;
pub const ENCRYPTION: SettingKind = SettingKind::Encryption;
pub const OWNERSHIP: SettingKind = SettingKind::Ownership;
pub const POLICY: SettingKind = SettingKind::Policy;
pub const ACL: SettingKind = SettingKind::Acl;
pub const ACCESS_BLOCK: SettingKind = SettingKind::PublicAccessBlock;
pub const WEBSITE: SettingKind = SettingKind::Website;
pub const NOTIFICATIONS: SettingKind = SettingKind::Notifications;

/// The documents that an import carries over, in the order in which they must be written.
pub fn list_imported_kinds() -> Vec<SettingKind> {
    SettingKind::list_documents().filter(|kind| kind.is_imported()).collect()
}

pub fn find_document(settings: &[Setting], kind: SettingKind) -> Option<&str> {
    settings.iter().find(|setting| setting.kind == kind).map(|setting| setting.document.as_str())
}
