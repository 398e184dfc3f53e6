//! An *inventory* describes the access keys and buckets of a transfer's source, without the
//! objects.
//!
//! The source is another store, a backup or an ordinary folder. Each kind of source builds its
//! inventory, so the plan needs to know none of them. An inventory has only facts, and no decision.

use std::rc::Rc;

use mews_admin_api::api::BucketCreator;
use mews_s3::bucket::document::normalize_setting;
use serde_json::Value;

use super::{
    access::AccessSettings,
    census::HiddenKeys,
    exclusion::BucketName,
    grant::{Grant, Permissions},
    notes::Notes,
    parsed::{ParsedSetting, parse_setting},
    scope::RestoreScope,
    setting::{ACCESS_BLOCK, POLICY, Setting, SettingEffect, SettingKind, find_document},
    source::ObjectSource,
    statement,
    version::ObjectFeatures,
};

/// The name of the access key that an import creates in the cluster for its own requests.
pub const TEMPORARY_KEY_NAME: &str = "mews-import (temporary)";

/// What the user wants from a source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Purpose {
    /// The source is another store, which is still in use. Its present state counts.
    #[default]
    Import,
    /// The source is a folder with a past state. Later decisions in the cluster take precedence.
    Restore,
    /// `mews restore --lost`: only objects whose data the cluster has lost get that data back.
    HealLost {
        /// Whether the user has selected some buckets, so that losses in others are no failure.
        is_selection: bool,
    },
}

impl Purpose {
    /// Whether the command is `mews restore`, with or without `--lost`.
    pub fn is_restore(self) -> bool {
        self != Self::Import
    }

    pub fn only_heals(self) -> bool {
        matches!(self, Self::HealLost { .. })
    }
}

#[derive(Default)]
pub struct Inventory {
    pub keys: Vec<InventoryKey>,
    pub buckets: Vec<SourceBucket>,
    /// For an import: the buckets that are not selected, or cannot be read. Only their names and
    /// IDs are known.
    pub other_buckets: Vec<SourceBucket>,
    /// For an import: the URL of the source's S3 API.
    pub address: String,
    /// The lasting access key that reads a store without IDs.
    pub access_key_id: Option<String>,
    /// Whether the inventory has all access keys, permissions and quotas. The S3 API alone shows
    /// none of them, and what is merely unknown must not be revoked in the cluster.
    pub is_complete: bool,
    pub purpose: Purpose,
    /// Set if objects are copied from a backup. Only such a restore marks its buckets.
    pub scope: Option<RestoreScope>,
    pub notes: Notes,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InventoryKey {
    pub id: String,
    pub name: String,
    pub secret: String,
    pub creates_buckets: bool,
    /// Whether the key may create buckets only under local aliases, as in Garage. Mews has no such
    /// permission.
    pub creates_local_buckets: bool,
    /// The key's maximum number of bytes, and of objects.
    pub quotas: (Option<u64>, Option<u64>),
    /// The time at which the key expires, in ISO 8601.
    pub expiration: Option<String>,
    /// Why the store refuses all requests of this key, such as "it has expired".
    pub disabled_reason: Option<String>,
    /// Whether the cluster lacks this access key, and must not get it without the user's consent.
    pub is_withheld: bool,
    /// Why an access key from a backup may have been rotated or deleted since.
    pub doubt: Option<String>,
    pub notes: Notes,
}

/// A statement for the policy of a bucket, still without its `Principal`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyStatement {
    /// The ID of the access key that the statement is for; `None` for unsigned requests.
    pub key: Option<String>,
    pub statement: Value,
}

#[derive(Clone, Default)]
pub struct SourceBucket {
    /// The ID in the Admin API. Empty if the source has no such IDs.
    pub id: String,
    /// For an import: identifies the bucket among those of all stores, if its store can.
    pub origin_id: Option<String>,
    /// The global aliases: the names by which all keys know the bucket.
    pub aliases: Vec<String>,
    /// The names that the bucket had in the backup, if `--to` has replaced them, or those of an
    /// import's source, if the cluster has given some to other buckets.
    pub former_names: Vec<BucketName>,
    pub grants: Vec<Grant>,
    /// Access that is finer than the permissions to read, write and own. It becomes the bucket's
    /// policy.
    pub statements: Vec<KeyStatement>,
    pub max_size: Option<u64>,
    pub max_objects: Option<u64>,
    /// The prefixes of `mews bucket public`. An empty list publishes all objects, and `None` none.
    pub public_prefixes: Option<Vec<String>>,
    pub settings: Vec<Setting>,
    /// Whether a website at an import's source serves only the objects that are public anyway.
    pub has_limited_website: bool,
    /// Only a backup tells it.
    pub creator: Option<BucketCreator>,
    /// The settings that could not be read, or are not transferred. The cluster keeps its own ones.
    pub unknown_settings: Vec<SettingKind>,
    /// The settings that only imitate behaviour of the whole source, such as MinIO's default for
    /// CORS. Such a setting and its notes apply only if the cluster's bucket has no setting of that
    /// kind.
    pub default_settings: Vec<(SettingKind, Notes)>,
    /// The IDs of the source's access keys that could not be read. Their permissions in the cluster
    /// stay as they are.
    pub unreadable_keys: Rc<[String]>,
    pub features: ObjectFeatures,
    /// The number of objects, if the store tells it.
    pub objects: Option<u64>,
    pub hidden_keys: HiddenKeys,
    /// Where to read the objects. `None` if no access key may read them.
    pub object_source: Option<ObjectSource>,
    /// Whether the access key in `object_source` owns the bucket, and so may read its settings.
    pub has_owner_access: bool,
    pub notes: Notes,
}

impl SourceBucket {
    /// The name in messages and plans: a global alias, or else `KEY:LOCAL_ALIAS`, or else the ID.
    pub fn name(&self) -> String {
        let local = self.grants.iter().flat_map(|grant| {
            grant.aliases.iter().map(move |alias| format!("{}:{alias}", grant.key))
        });
        self.aliases.iter().cloned().chain(local).next().unwrap_or_else(|| self.id.clone())
    }

    /// The names that `--bucket` matches: the global aliases, or else [`Self::name`].
    pub fn list_names(&self) -> Vec<String> {
        if self.aliases.is_empty() { vec![self.name()] } else { self.aliases.clone() }
    }

    /// The names that `--exclude` matches.
    pub fn list_pattern_names(&self) -> Vec<BucketName> {
        let mut names = self.former_names.clone();
        names.extend(self.aliases.iter().map(|alias| BucketName::from_alias(alias)));
        if self.aliases.is_empty() {
            for Grant { key, aliases, .. } in &self.grants {
                names.extend(aliases.iter().map(|alias| BucketName::from_local_alias(key, alias)));
            }
        }
        if !self.id.is_empty() {
            names.push(BucketName::from_id(&self.id));
        }
        names
    }

    /// A valid bucket name that is made of an ID. An import addresses a bucket without a global
    /// alias by this name.
    pub fn name_by_id(id: &str) -> String {
        id.chars().take(40).collect()
    }

    /// The names by which the bucket's policy may refer to the bucket when the import writes it.
    pub fn list_policy_names(&self) -> Vec<String> {
        if self.aliases.is_empty() {
            vec![Self::name_by_id(&self.id)]
        } else {
            self.aliases.clone()
        }
    }

    /// Whether the objects come from a backup or an ordinary folder, so that the command is a
    /// restore.
    pub fn is_from_files(&self) -> bool {
        matches!(self.object_source, Some(ObjectSource::Files(_)))
    }

    /// The maximum number of bytes, and of objects.
    pub fn quotas(&self) -> (Option<u64>, Option<u64>) {
        (self.max_size, self.max_objects)
    }

    /// Whether the bucket has objects, or may have some because their number is unknown.
    pub fn may_have_objects(&self) -> bool {
        self.objects != Some(0)
    }

    /// Whether the access key with this ID has a grant for the bucket, or occurs in its policy.
    pub fn mentions_key(&self, key: &str) -> bool {
        self.find_grant(key).is_some()
            || self.statements.iter().any(|statement| statement.key.as_deref() == Some(key))
            || self.find_setting(POLICY).is_some_and(|policy| statement::names_key(policy, key))
    }

    pub fn find_grant(&self, key: &str) -> Option<&Grant> {
        self.grants.iter().find(|grant| grant.key == key)
    }

    /// The document of a setting. `None` if the bucket lacks the setting.
    pub fn find_setting(&self, kind: SettingKind) -> Option<&str> {
        find_document(&self.settings, kind)
    }

    /// Parses a setting. `None` if the bucket lacks the setting.
    pub fn parse_setting<T: ParsedSetting>(&self) -> Option<T> {
        parse_setting(&self.settings)
    }

    /// Sets the document of a setting; `None` removes the setting.
    pub fn replace_setting(&mut self, kind: SettingKind, document: Option<String>) {
        self.settings.retain(|setting| setting.kind != kind);
        self.settings.extend(document.map(|document| Setting { kind, document }));
    }

    /// Leaves a setting out of the transfer: the cluster neither gets it, nor loses its own.
    pub fn skip_setting(&mut self, kind: SettingKind) {
        self.replace_setting(kind, None);
        self.unknown_settings.push(kind);
    }

    pub fn find_access(&self) -> AccessSettings {
        AccessSettings::new(&self.settings, self.public_prefixes.as_deref())
    }

    /// Whether each setting that can restrict access could be read.
    pub fn knows_restrictions(&self) -> bool {
        let may_restrict =
            |kind: &SettingKind| *kind == POLICY || kind.effect() == SettingEffect::RestrictsAccess;
        !self.unknown_settings.iter().any(may_restrict)
    }

    /// Leaves out everything that would open the bucket or its objects to the public.
    pub fn close_public_access(&mut self) {
        for kind in SettingKind::list_documents() {
            if kind.effect() == SettingEffect::GivesAccess {
                self.skip_setting(kind);
            }
        }
        self.public_prefixes = None;
        self.features.has_acls = false;
    }

    /// Removes the permissions of the keys whose ID `is_selected`. Their local aliases stay,
    /// because these may be the only names of the bucket.
    pub fn withhold_grants(&mut self, is_selected: impl Fn(&str) -> bool) {
        for grant in self.grants.iter_mut().filter(|grant| is_selected(&grant.key)) {
            grant.permissions = Permissions::NONE;
            grant.prefixes = Vec::new();
        }
    }

    /// Removes the permissions of all access keys. Their local aliases stay.
    pub fn withhold_all_grants(&mut self) {
        self.withhold_grants(|_| true);
    }

    /// Makes the bucket ignore public ACLs. Garage and MinIO accept `public-read` on an upload, but
    /// keep the object private. Without this setting, their clients would publish objects in Mews.
    pub fn ignore_public_acls(&mut self) {
        let document = "<PublicAccessBlockConfiguration><IgnorePublicAcls>true</IgnorePublicAcls>\
                        </PublicAccessBlockConfiguration>";
        let document = normalize_setting(ACCESS_BLOCK.name(), document).ok();
        self.replace_setting(ACCESS_BLOCK, document);
    }
}
