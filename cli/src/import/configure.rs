//! Gives a bucket of the cluster the settings of the source.

use super::{
    bucket_policy,
    inventory::{InventoryBucket, Notes},
    settings::{
        ACCESS_BLOCK, ACL, LIFECYCLE, NOTIFICATIONS, OBJECT_LOCK, OWNERSHIP, POLICY, Setting,
        SettingKind, VERSIONING, WEBSITE, find_document, list_cluster_kinds,
    },
};
use crate::client::{S3Bucket, S3Connection, S3Request};

/// Settings that give access or delete objects. It matters if only the cluster has them.
const RISKY_KINDS: [SettingKind; 4] = [LIFECYCLE, POLICY, ACL, WEBSITE];

const BLOCKS_ACLS: &str = "<BlockPublicAcls>true";

const VERSIONING_ENABLED: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

/// What the settings of the cluster's bucket mean for copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TargetFeatures {
    pub keeps_versions: bool,
    pub has_object_lock: bool,
    pub has_default_retention: bool,
    pub refuses_acls: bool,
    /// Whether a `Deny` of the source is not in force. Then the bucket gets no further access.
    pub lacks_denial: bool,
}

/// The changes of a bucket's settings.
#[derive(Debug, Default)]
pub struct SettingsPlan {
    /// `None` removes a setting.
    pub writes: Vec<(SettingKind, Option<String>)>,
    pub notes: Notes,
    pub features: TargetFeatures,
    /// The writes that wait for the objects. For example, older versions cannot be copied while versioning is suspended.
    deferred: Vec<(SettingKind, String)>,
}

/// Compares the settings. `has_objects` tells whether a new setting could publish or delete objects of the cluster.
pub fn plan_settings(
    source: &InventoryBucket,
    existing: &[Setting],
    has_objects: bool,
    overwrites: bool,
) -> SettingsPlan {
    let mut plan = SettingsPlan::default();
    for kind in list_cluster_kinds() {
        let present = find_document(existing, kind);
        let default = source.default_settings.iter().find(|(each, _)| *each == kind);
        if let (Some((_, notes)), None) = (default, present) {
            plan.notes.append(kind.0, notes);
        }
        let is_kept = source.is_partial || (default.is_some() && present.is_some());
        let wanted = if is_kept { present } else { source.find_setting(kind) };
        let is_equal = match (wanted, present) {
            (Some(one), Some(other)) if kind == POLICY => bucket_policy::is_equal(one, other),
            (None, _) if !RISKY_KINDS.contains(&kind) => true,
            (None, _) if source.unknown_settings.contains(&kind) => true,
            _ => wanted == present,
        };
        // Like permissions, the statements for keys follow the source, as long as nobody has edited them.
        let is_ours = kind == POLICY
            && match present {
                Some(present) => bucket_policy::is_generated(present),
                None => wanted.is_some_and(bucket_policy::is_only_for_keys),
            };
        // Versioning and object lock cannot be removed, so nobody has decided against them since a backup.
        let is_safe = match (source.is_from_files(), source.is_unfinished) {
            (false, _) => is_ours || (present.is_none() && !has_objects),
            (true, true) => present.is_none() || matches!(kind, VERSIONING | ACCESS_BLOCK),
            (true, false) => {
                present.is_none() && !has_objects && matches!(kind, VERSIONING | OBJECT_LOCK)
            }
        };
        let opens_bucket = plan.features.lacks_denial && matches!(kind, ACL | WEBSITE);
        // The new policy lacks the statements that limit this key.
        let unreadable = source.unreadable_keys.iter().find(|key| {
            kind == POLICY && present.is_some_and(|it| it.contains(&format!(":user/{key}\"")))
        });
        let mut result = present;
        if !is_equal && (is_safe || overwrites) && !opens_bucket && unreadable.is_none() {
            plan.writes.push((kind, wanted.map(str::to_owned)));
            result = wanted;
        } else if !is_equal {
            let mut note = match unreadable {
                Some(key) => {
                    format!("policy: unchanged. Repeat the command when key {key} can be read")
                }
                None => format!("{}: different in the cluster. Add --overwrite", kind.0),
            };
            if kind == POLICY && wanted.is_some_and(bucket_policy::has_deny) {
                plan.features.lacks_denial = true;
                note.push_str(". Until then, no key gets further permissions");
            }
            plan.notes.omit(note);
        } else if source.is_from_files() && wanted.is_none() && present.is_some() {
            plan.notes.hint(format!("{}: only in the cluster, not removed", kind.0));
        }
        let is_deferred = source.is_from_files() && plan.defer_for_restore(kind);
        let refuses_acls =
            |it: &str| it.contains(BLOCKS_ACLS) || it.contains(">BucketOwnerEnforced<");
        plan.features.refuses_acls |= matches!(kind, ACCESS_BLOCK | OWNERSHIP)
            && !is_deferred
            && result.is_some_and(refuses_acls);
        if kind == VERSIONING {
            plan.plan_versioning(result);
        } else if kind == OBJECT_LOCK {
            plan.features.has_object_lock = result.is_some();
            plan.features.has_default_retention =
                result.is_some_and(|it| it.contains("<DefaultRetention>"));
        }
    }
    plan
}

impl SettingsPlan {
    fn plan_versioning(&mut self, result: Option<&str>) {
        self.features.keeps_versions = result.is_some_and(|it| it.contains(">Enabled<"));
        if let (false, Some((VERSIONING, document))) =
            (self.features.keeps_versions, self.writes.last_mut())
        {
            let suspension = document.replace(VERSIONING_ENABLED.to_owned());
            self.deferred.extend(suspension.map(|document| (VERSIONING, document)));
            self.features.keeps_versions = true;
        }
    }

    /// Restored objects cause no events, and may have public ACLs that are older than the block of new ones.
    fn defer_for_restore(&mut self, kind: SettingKind) -> bool {
        let last = self.writes.last_mut().filter(|(last, _)| *last == kind);
        let Some((_, Some(write))) = last else { return false };
        let document = write.clone();
        if kind == NOTIFICATIONS {
            self.writes.pop();
        } else if kind == ACCESS_BLOCK && document.contains(BLOCKS_ACLS) {
            *write = document.replace(BLOCKS_ACLS, "<BlockPublicAcls>false");
        } else {
            return false;
        }
        self.deferred.push((kind, document));
        true
    }

    /// The names of the settings that change.
    pub fn list_changes(&self) -> Vec<String> {
        let describe = |((name, _), document): &(SettingKind, Option<String>)| match document {
            Some(_) => (*name).to_owned(),
            None => format!("no {name}"),
        };
        let later = self.deferred.iter().filter(|(kind, _)| *kind == NOTIFICATIONS);
        self.writes.iter().map(describe).chain(later.map(|(kind, _)| kind.0.to_owned())).collect()
    }

    /// Writes the settings, and notes those that the cluster refuses. Fails if the bucket must not get objects.
    pub fn write_settings(&mut self, target: &S3Bucket) -> Result<(), String> {
        let mut connection = S3Connection::new(&target.store);
        for (kind, document) in std::mem::take(&mut self.writes) {
            if self.features.lacks_denial && matches!(kind, ACL | WEBSITE) {
                continue;
            }
            let mut write =
                |document: Option<&str>| write_setting(&mut connection, target, kind, document);
            let Err(reason) = write(document.as_deref()) else { continue };
            let refusal = format!("{}: refused by the cluster: {reason}", kind.0);
            if matches!(kind, VERSIONING | OBJECT_LOCK | ACCESS_BLOCK) {
                return Err(refusal);
            }
            self.notes.omit(refusal);
            if let (POLICY, Some(document)) = (kind, &document) {
                let stricter = bucket_policy::remove_connection_conditions(document);
                if stricter.is_some_and(|stricter| write(Some(&stricter)).is_ok()) {
                    self.notes.omit("policy: imported without the access that depends on this");
                } else if bucket_policy::has_deny(document) {
                    self.notes.omit("no key gets permissions, because a Deny is not in force");
                    self.features.lacks_denial = true;
                }
            }
        }
        Ok(())
    }

    /// Writes what had to wait for the objects.
    pub fn finish_settings(&self, target: &S3Bucket) -> Result<(), String> {
        let mut connection = S3Connection::new(&target.store);
        self.deferred.iter().try_for_each(|(kind, document)| {
            write_setting(&mut connection, target, *kind, Some(document))
                .map_err(|reason| format!("{}: refused by the cluster: {reason}", kind.0))
        })
    }
}

fn write_setting(
    connection: &mut S3Connection,
    target: &S3Bucket,
    kind: SettingKind,
    document: Option<&str>,
) -> Result<(), String> {
    let request = match (kind, document) {
        (ACL, _) => S3Request::bucket("PUT").header("x-amz-acl", document.unwrap_or("private")),
        (_, Some(document)) => S3Request::bucket("PUT").body_with_md5(document.as_bytes()),
        (_, None) => S3Request::bucket("DELETE"),
    };
    let request = request.query(format!("{}=", kind.1));
    smol::block_on(connection.send(target, &request))?.require_success().map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_settings(settings: &[(SettingKind, &str)]) -> Vec<Setting> {
        let setting = |(kind, text): &(_, &str)| Setting { kind: *kind, document: (*text).into() };
        settings.iter().map(setting).collect()
    }

    fn plan_for(
        source: &[(SettingKind, &str)],
        existing: &[(SettingKind, &str)],
        overwrites: bool,
    ) -> SettingsPlan {
        let source = InventoryBucket { settings: to_settings(source), ..Default::default() };
        plan_settings(&source, &to_settings(existing), true, overwrites)
    }

    #[test]
    fn website_that_the_source_has_closed_is_named_or_removed() {
        let kept = plan_for(&[], &[(WEBSITE, "<a/>")], false);
        assert!(kept.writes.is_empty() && kept.notes.omissions.len() == 1, "{kept:?}");
        assert_eq!(plan_for(&[], &[(WEBSITE, "<a/>")], true).writes, [(WEBSITE, None)]);
    }

    #[test]
    fn deny_that_is_not_in_force_withholds_further_access() {
        let deny = r#"{"Statement": {"Effect": "Deny", "Principal": "*"}}"#;
        assert!(plan_for(&[(POLICY, deny)], &[], false).features.lacks_denial);
        assert!(!plan_for(&[(POLICY, deny)], &[], true).features.lacks_denial);
        assert!(!plan_for(&[(POLICY, deny)], &[(POLICY, deny)], false).features.lacks_denial);
    }

    #[test]
    fn policy_that_names_an_unreadable_key_stays() {
        let deny = |key: &str| {
            let principal = serde_json::json!({ "AWS": format!("arn:aws:iam:::user/{key}") });
            let policy =
                serde_json::json!({ "Statement": { "Effect": "Deny", "Principal": principal } });
            to_settings(&[(POLICY, &policy.to_string())])
        };
        let settings = deny("new");
        let unreadable_keys = ["old".to_owned()].into();
        let source = InventoryBucket { settings, unreadable_keys, ..Default::default() };
        let kept = plan_settings(&source, &deny("old"), true, true);
        assert!(kept.writes.is_empty() && kept.features.lacks_denial, "{kept:?}");
        assert_eq!(plan_settings(&source, &deny("older"), true, true).writes.len(), 1);
    }

    #[test]
    fn versioning_is_suspended_after_the_copies() {
        let suspended = "<Status>Suspended</Status>";
        let plan = plan_for(&[(VERSIONING, suspended)], &[], true);
        assert_eq!(plan.writes, [(VERSIONING, Some(VERSIONING_ENABLED.to_owned()))]);
        assert!(
            plan.features.keeps_versions && plan.deferred == [(VERSIONING, suspended.to_owned())]
        );
        let again = plan_for(&[(VERSIONING, suspended)], &[(VERSIONING, suspended)], true);
        assert!(again.writes.is_empty() && !again.features.keeps_versions);
    }
}
