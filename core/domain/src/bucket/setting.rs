//! The settings of a bucket, and how backup, import, undo and deletion treat each of them.
//!
//! Each `match` here is exhaustive, and [`merge_returning_settings`] names each field of the
//! bucket's row. So a new setting does not compile until it has all its answers.

use mews_base::time::Timestamp;
use mews_store::table::{access::BucketRow, lock::ObjectLock, merge::Row};

mews_base::named_enum! {
    /// The name of a [document](Self::is_document) is its query parameter in S3, as in
    /// `GET /photos?cors`, and its key in backups.
    ///
    /// Import and restore write the documents in this order. Object lock needs versioning. A public
    /// access block may refuse a new policy or ACL, so it comes after both.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum BucketSetting {
        /// The access key that has created the bucket. Its quota applies to everybody's writes
        /// there.
        Creator = "creator",
        Location = "location",
        Quotas = "quotas",
        PublicRead = "public-read",
        Versioning = "versioning",
        ObjectLock = "object-lock",
        Cors = "cors",
        Lifecycle = "lifecycle",
        Tags = "tagging",
        Encryption = "encryption",
        Ownership = "ownershipControls",
        Policy = "policy",
        Acl = "acl",
        PublicAccessBlock = "publicAccessBlock",
        Website = "website",
        Notifications = "notification",
    }
}

/// What a setting can do to the objects of its bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingEffect {
    Harmless,
    GivesAccess,
    RestrictsAccess,
    DeletesObjects,
    SendsEvents,
}

impl BucketSetting {
    /// The name in messages.
    pub fn title(self) -> &'static str {
        match self {
            Self::Creator => "creator",
            Self::Location => "location",
            Self::Quotas => "quotas",
            Self::PublicRead => "public read",
            Self::Versioning => "versioning",
            Self::ObjectLock => "object lock",
            Self::Cors => "CORS rules",
            Self::Lifecycle => "lifecycle rules",
            Self::Tags => "tags",
            Self::Encryption => "default encryption",
            Self::Ownership => "ownership controls",
            Self::Policy => "policy",
            Self::Acl => "ACL",
            Self::PublicAccessBlock => "public access block",
            Self::Website => "website",
            Self::Notifications => "event notifications",
        }
    }

    /// Whether S3 reads and writes the setting as a document. Backup and restore carry all
    /// documents.
    pub fn is_document(self) -> bool {
        match self {
            Self::Creator | Self::Location | Self::Quotas | Self::PublicRead => false,
            Self::Versioning
            | Self::ObjectLock
            | Self::Cors
            | Self::Lifecycle
            | Self::Tags
            | Self::Encryption
            | Self::Ownership
            | Self::Policy
            | Self::Acl
            | Self::PublicAccessBlock
            | Self::Website
            | Self::Notifications => true,
        }
    }

    pub fn list_documents() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(|setting| setting.is_document())
    }

    /// Whether the setting has a row of that name in the table `Setting`, instead of a field in the
    /// bucket's row.
    pub fn has_own_row(self) -> bool {
        match self {
            Self::Tags => true,
            Self::Creator
            | Self::Location
            | Self::Quotas
            | Self::PublicRead
            | Self::Versioning
            | Self::ObjectLock
            | Self::Cors
            | Self::Lifecycle
            | Self::Encryption
            | Self::Ownership
            | Self::Policy
            | Self::Acl
            | Self::PublicAccessBlock
            | Self::Website
            | Self::Notifications => false,
        }
    }

    /// Whether `mews import` copies the setting from another store.
    pub fn is_imported(self) -> bool {
        match self {
            // These refer to the accounts, regions and queues of the other store.
            Self::Creator | Self::Location | Self::Notifications => false,
            Self::Quotas
            | Self::PublicRead
            | Self::Versioning
            | Self::ObjectLock
            | Self::Cors
            | Self::Lifecycle
            | Self::Tags
            | Self::Encryption
            | Self::Ownership
            | Self::Policy
            | Self::Acl
            | Self::PublicAccessBlock
            | Self::Website => true,
        }
    }

    pub fn effect(self) -> SettingEffect {
        match self {
            Self::PublicRead | Self::Policy | Self::Acl | Self::Website => {
                SettingEffect::GivesAccess
            }
            Self::Ownership | Self::PublicAccessBlock => SettingEffect::RestrictsAccess,
            Self::Lifecycle => SettingEffect::DeletesObjects,
            Self::Notifications => SettingEffect::SendsEvents,
            Self::Creator
            | Self::Location
            | Self::Quotas
            | Self::Versioning
            | Self::ObjectLock
            | Self::Cors
            | Self::Tags
            | Self::Encryption => SettingEffect::Harmless,
        }
    }

    /// The documents that decide who has access to a bucket.
    pub fn list_access_documents() -> impl Iterator<Item = Self> {
        Self::list_documents().filter(|setting| {
            matches!(setting.effect(), SettingEffect::GivesAccess | SettingEffect::RestrictsAccess)
        })
    }

    /// Whether a bucket that an undo creates gets the setting. The other settings may be an
    /// attacker's.
    pub fn returns_in_undo(self) -> bool {
        match self.effect() {
            SettingEffect::Harmless | SettingEffect::RestrictsAccess => true,
            SettingEffect::GivesAccess
            | SettingEffect::DeletesObjects
            | SettingEffect::SendsEvents => false,
        }
    }

    /// The row of a deleted bucket stays on every node for ever, so it loses its large settings.
    pub(super) fn clear_for_deletion(self, row: &mut BucketRow, now: Timestamp) {
        match self {
            Self::PublicRead => row.public_read.set(None, now),
            Self::Cors => row.cors.set(Vec::new(), now),
            Self::Lifecycle => row.lifecycle.set(Vec::new(), now),
            Self::Policy => row.policy.set(None, now),
            Self::Website => row.website.set(None, now),
            Self::Notifications => row.notifications.set(Vec::new(), now),
            // The store removes the bucket's rows of the table `Setting`.
            Self::Tags => {}
            // These are small.
            Self::Creator
            | Self::Location
            | Self::Quotas
            | Self::Versioning
            | Self::ObjectLock
            | Self::Encryption
            | Self::Ownership
            | Self::Acl
            | Self::PublicAccessBlock => {}
        }
    }
}

/// Adds the settings that [return in an undo](BucketSetting::returns_in_undo) to the row of the new
/// bucket. They keep their stamps, so a repeated undo never overrules a later change.
pub fn merge_returning_settings(row: &BucketRow, former: &BucketRow) -> BucketRow {
    let mut returning = BucketRow {
        created: row.created,
        shards: row.shards,
        reshard: row.reshard.clone(),
        deleted: row.deleted,
        aliases: row.aliases.clone(),
        seals: row.seals.clone(),
        owner: copy_if_returning(BucketSetting::Creator, &former.owner),
        location: copy_if_returning(BucketSetting::Location, &former.location),
        quotas: copy_if_returning(BucketSetting::Quotas, &former.quotas),
        public_read: copy_if_returning(BucketSetting::PublicRead, &former.public_read),
        versioning: copy_if_returning(BucketSetting::Versioning, &former.versioning),
        lock: copy_if_returning(BucketSetting::ObjectLock, &former.lock),
        cors: copy_if_returning(BucketSetting::Cors, &former.cors),
        lifecycle: copy_if_returning(BucketSetting::Lifecycle, &former.lifecycle),
        encryption: copy_if_returning(BucketSetting::Encryption, &former.encryption),
        encryption_options: copy_if_returning(
            BucketSetting::Encryption,
            &former.encryption_options,
        ),
        ownership: copy_if_returning(BucketSetting::Ownership, &former.ownership),
        policy: copy_if_returning(BucketSetting::Policy, &former.policy),
        acl: copy_if_returning(BucketSetting::Acl, &former.acl),
        public_access_block: copy_if_returning(
            BucketSetting::PublicAccessBlock,
            &former.public_access_block,
        ),
        website: copy_if_returning(BucketSetting::Website, &former.website),
        notifications: copy_if_returning(BucketSetting::Notifications, &former.notifications),
    };
    if let Some(lock) = &mut returning.lock.value {
        // An attacker's default retention would lock each object that comes back.
        *lock = ObjectLock::default();
    }
    row.clone().merge(returning)
}

/// The default value of a field loses each merge.
fn copy_if_returning<T: Clone + Default>(setting: BucketSetting, field: &T) -> T {
    if setting.returns_in_undo() { field.clone() } else { T::default() }
}
