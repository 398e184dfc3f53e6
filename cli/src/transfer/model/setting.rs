//! The settings of a bucket that S3 reads and writes as documents, such as its CORS rules.

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub kind: SettingKind,
    /// XML as Mews prints it. A policy is JSON instead, and an ACL is a name such as `public-read`.
    pub document: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SettingKind {
    /// The name in messages.
    pub name: &'static str,
    /// The query parameter of the requests that read and write the setting, as in
    /// `GET /photos?cors`.
    pub parameter: &'static str,
}

impl SettingKind {
    pub const fn new(name: &'static str, parameter: &'static str) -> Self {
        Self { name, parameter }
    }
}

pub const VERSIONING: SettingKind = SettingKind::new("versioning", "versioning");
pub const OBJECT_LOCK: SettingKind = SettingKind::new("object lock", "object-lock");
pub const CORS: SettingKind = SettingKind::new("CORS rules", "cors");
pub const LIFECYCLE: SettingKind = SettingKind::new("lifecycle rules", "lifecycle");
pub const TAGS: SettingKind = SettingKind::new("tags", "tagging");
pub const ENCRYPTION: SettingKind = SettingKind::new("default encryption", "encryption");
pub const OWNERSHIP: SettingKind = SettingKind::new("ownership controls", "ownershipControls");
pub const POLICY: SettingKind = SettingKind::new("policy", "policy");
pub const ACL: SettingKind = SettingKind::new("ACL", "acl");
pub const ACCESS_BLOCK: SettingKind = SettingKind::new("public access block", "publicAccessBlock");
pub const WEBSITE: SettingKind = SettingKind::new("website", "website");
pub const NOTIFICATIONS: SettingKind = SettingKind::new("event notifications", "notification");

/// The settings that an import carries over, in the order in which they must be written. Object
/// lock needs versioning. A public access block may refuse a new policy or ACL, so it comes after
/// both.
pub const KINDS: [SettingKind; 11] = [
    VERSIONING,
    OBJECT_LOCK,
    CORS,
    LIFECYCLE,
    TAGS,
    ENCRYPTION,
    OWNERSHIP,
    POLICY,
    ACL,
    ACCESS_BLOCK,
    WEBSITE,
];

/// The settings that decide who has access to a bucket.
pub const ACCESS_KINDS: [SettingKind; 5] = [POLICY, ACL, WEBSITE, ACCESS_BLOCK, OWNERSHIP];

/// All settings that a bucket of the cluster can have. Only a restore carries notifications over.
pub fn list_cluster_kinds() -> impl Iterator<Item = SettingKind> {
    KINDS.into_iter().chain([NOTIFICATIONS])
}

pub fn find_document(settings: &[Setting], kind: SettingKind) -> Option<&str> {
    settings.iter().find(|setting| setting.kind == kind).map(|setting| setting.document.as_str())
}
