//! Decides which settings of the source a bucket of the cluster gets, and when.
//!
//! A new setting can do harm in a bucket that is in use: a lifecycle rule deletes objects, and a
//! policy publishes them. So most changes to such a bucket need `--overwrite`. A restore also needs
//! the user's consent for each setting that may give access, and that alone adds a missing one. The
//! same holds for an import into a bucket that clients have written to.
//!
//! Some settings would also hinder the copy itself. For example, older versions cannot be copied
//! while versioning is suspended. Such a setting is *deferred*: it is written after the objects.
//! During the copy, the bucket may have a *provisional* document instead, such as enabled
//! versioning.

use mews_domain::bucket::public::has_acls;
use mews_store::table::public::PublicAccessBlock;

use super::{list::TransferPlan, policy};
use crate::transfer::model::{
    access::{AccessGuard, AccessSettings, is_weaker},
    inventory::{InventoryBucket, Treatment},
    notes::Notes,
    options::AccessConsent,
    parsed::{ObjectLock, ParsedSetting, Versioning, unblock_public_acls},
    setting::{
        ACCESS_BLOCK, ACL, NOTIFICATIONS, OBJECT_LOCK, OWNERSHIP, POLICY, Setting, SettingEffect,
        SettingKind, VERSIONING, WEBSITE, find_document,
    },
    statement,
};

/// Whether a setting gives access or deletes objects. If only the cluster has such a setting, the
/// transfer reports it, or removes it with `--overwrite`. Other settings that only the cluster has
/// are left alone.
fn is_risky(kind: SettingKind) -> bool {
    matches!(kind.effect(), SettingEffect::GivesAccess | SettingEffect::DeletesObjects)
}

const VERSIONING_ENABLED: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

/// How the cluster's bucket behaves while the objects are copied into it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TargetFeatures {
    pub keeps_versions: bool,
    pub has_object_lock: bool,
    /// Whether each new object is locked by default.
    pub has_default_retention: bool,
    /// Whether an upload with a public ACL would fail.
    pub refuses_acls: bool,
    /// Whether the source's policy has a `Deny` that the cluster's bucket does not get. Any new
    /// permission or public access could then allow more than at the source, so none is given.
    pub lacks_denial: bool,
    /// Whether the source's policy limits its website, and the cluster's bucket does not get that
    /// policy. A website would then serve all objects, so none is set.
    pub lacks_website_limit: bool,
}

/// The changes to the settings of one bucket.
#[derive(Debug, Default)]
pub struct SettingsPlan {
    /// The documents to write before the objects, in this order. `None` removes a setting.
    pub writes: Vec<(SettingKind, Option<String>)>,
    /// The documents to write after the objects.
    pub deferred: Vec<(SettingKind, String)>,
    pub notes: Notes,
    /// Whether the source's policy keeps its website from serving all objects.
    pub has_limited_website: bool,
    pub features: TargetFeatures,
}

/// Compares the settings of `source` with the `existing` ones of the cluster's bucket. `target` is
/// that bucket in the cluster's inventory, whose settings may be older, or `None` if it is new.
/// `transfer` tells what the user has allowed.
pub fn plan_settings(
    source: &InventoryBucket,
    existing: &[Setting],
    target: Option<&InventoryBucket>,
    transfer: &TransferPlan,
) -> SettingsPlan {
    let has_objects = target.is_some_and(InventoryBucket::may_have_objects);
    let wanted_access = source.find_access();
    let prefixes = target.and_then(|bucket| bucket.public_prefixes.as_deref());
    let present_access = AccessSettings::new(existing, prefixes);
    let mut guard = AccessGuard::new(present_access.clone());
    let has_limited_website = wanted_access.has_limited_website();
    let mut plan = SettingsPlan { has_limited_website, ..SettingsPlan::default() };
    let mut kinds: Vec<_> = SettingKind::list_documents().collect();
    // The cluster refuses to remove a policy that limits a website, so the website goes first.
    kinds.sort_by_key(|kind| *kind != WEBSITE || source.find_setting(WEBSITE).is_some());
    for kind in kinds {
        let present = find_document(existing, kind);
        let mut wanted = source.find_setting(kind);
        // A setting that only imitates a default of the source never replaces one of the cluster.
        if let Some((_, notes)) = source.default_settings.iter().find(|(each, _)| *each == kind) {
            match present {
                Some(_) => wanted = present,
                None => plan.notes.append(kind.title(), notes),
            }
        }
        if source.treatment == Treatment::ObjectsOnly {
            wanted = present;
        }
        let setting = SettingPair { source, kind, wanted, present };
        let may_replace = transfer.overwrites || setting.is_safe_to_write(has_objects);
        let may_write = may_replace || setting.is_restored_addition();
        let gives_access = || source.needs_consent() && guard.gives_access(kind, &wanted_access);
        let is_withheld = may_write
            && transfer.consent == AccessConsent::Missing
            && setting.needs_change()
            && (!may_replace || gives_access());
        if is_withheld {
            let is_wider_now =
                AccessGuard::new(wanted_access.clone()).gives_access(kind, &present_access);
            plan.note_withheld(&setting, is_wider_now);
            plan.features.note_setting(kind, present);
        } else if plan.decide_write(&setting, may_write) {
            guard.record_change(kind, &wanted_access);
            plan.note_dropped_denials(&setting);
            plan.schedule_write(kind, wanted, source.is_from_files());
        } else {
            plan.features.note_setting(kind, present);
        }
    }
    plan
}

/// The behaviour of a bucket with these settings, if none of them is changed.
pub fn find_features(settings: &[Setting]) -> TargetFeatures {
    let mut features = TargetFeatures::default();
    for setting in settings {
        features.note_setting(setting.kind, Some(&setting.document));
    }
    features
}

impl TargetFeatures {
    /// Takes into account that the bucket has this document for a setting during the copy.
    fn note_setting(&mut self, kind: SettingKind, document: Option<&str>) {
        let Some(document) = document else { return };
        if kind == VERSIONING {
            self.keeps_versions = Versioning::parse(document).is_enabled;
        } else if kind == OBJECT_LOCK {
            self.has_object_lock = true;
            self.has_default_retention = ObjectLock::parse(document).has_default_retention;
        } else if kind == OWNERSHIP {
            self.refuses_acls |= !has_acls(&AccessSettings::from_document(kind, document).to_row());
        } else if kind == ACCESS_BLOCK {
            self.refuses_acls |= parse_block(document).block_acls;
        }
    }

    /// Whether writing this setting could publish objects that a missing policy protects at the
    /// source.
    pub fn would_bypass_policy(self, kind: SettingKind) -> bool {
        (self.lacks_denial && matches!(kind, ACL | WEBSITE))
            || (self.lacks_website_limit && kind == WEBSITE)
    }
}

fn parse_block(document: &str) -> PublicAccessBlock {
    AccessSettings::from_document(ACCESS_BLOCK, document).find_block()
}

/// One setting of a bucket, as the source wants it and as the cluster has it. `None` means unset.
struct SettingPair<'a> {
    source: &'a InventoryBucket,
    kind: SettingKind,
    wanted: Option<&'a str>,
    present: Option<&'a str>,
}

impl SettingPair<'_> {
    /// Whether the two sides differ in a way that matters.
    fn needs_change(&self) -> bool {
        let kind = self.kind;
        match (self.wanted, self.present) {
            (None, None) => false,
            (Some(_), None) => true,
            (Some(wanted), Some(present)) if kind == POLICY => !policy::is_equal(wanted, present),
            (Some(wanted), Some(present)) => wanted != present,
            (None, Some(_)) => is_risky(kind) && !self.source.unknown_settings.contains(&kind),
        }
    }

    /// Whether this change adds a policy, ACL or website to a bucket that needs consent. Consent
    /// suffices for that, because `--overwrite` would also replace newer objects. It includes a
    /// policy that only denies, without which the bucket could not get its permissions.
    fn is_restored_addition(&self) -> bool {
        self.source.needs_consent()
            && self.present.is_none()
            && self.kind.effect() == SettingEffect::GivesAccess
    }

    /// Whether the change needs no `--overwrite`, because it cannot undo anybody's decision.
    fn is_safe_to_write(&self, has_objects: bool) -> bool {
        let is_unset = self.present.is_none();
        if !self.source.is_from_files() {
            // An import may configure an empty bucket, and may update a policy that an import has
            // made.
            return (is_unset && !has_objects) || self.is_generated_policy();
        }
        match self.source.treatment {
            // For the copy, a restore enables versioning, and lets the access block accept public
            // ACLs. An interrupted restore may have left these provisional documents, so they may
            // be replaced.
            Treatment::Create => is_unset || matches!(self.kind, VERSIONING | ACCESS_BLOCK),
            Treatment::Finish => self.is_deferred_write(),
            // Versioning and object lock can never be removed from a bucket. So if the bucket lacks
            // them, the owner has not removed them since the backup.
            Treatment::Compare | Treatment::ObjectsOnly => {
                is_unset && !has_objects && matches!(self.kind, VERSIONING | OBJECT_LOCK)
            }
        }
    }

    /// Whether an interrupted restore would have made this change after the objects. Any other
    /// difference in a half-restored bucket is the work of its owner.
    fn is_deferred_write(&self) -> bool {
        match (self.kind, self.wanted, self.present) {
            (VERSIONING, ..) | (NOTIFICATIONS, _, None) => true,
            (ACCESS_BLOCK, Some(wanted), Some(present)) => {
                let wanted = parse_block(wanted);
                let present = parse_block(present);
                wanted.block_acls && !present.block_acls && !is_weaker(wanted, present)
            }
            _ => false,
        }
    }

    /// Whether this is a policy that an import has generated from the rights of single access keys.
    /// Each later import updates such a policy to match the source, as it does with permissions.
    /// That ends once somebody edits the policy in the cluster.
    fn is_generated_policy(&self) -> bool {
        self.kind == POLICY
            && match self.present {
                Some(present) => policy::is_generated(present),
                None => self.wanted.is_some_and(policy::is_only_for_keys),
            }
    }

    /// An access key that the cluster's policy mentions, but that could not be read at the source.
    /// The new policy has no statements for that key, so writing it might lift the key's limits.
    fn find_unreadable_key(&self) -> Option<&String> {
        if self.kind != POLICY {
            return None;
        }
        let policy = self.present?;
        self.source.unreadable_keys.iter().find(|key| statement::names_key(policy, key))
    }
}

impl SettingsPlan {
    /// Reports a setting that stays as it is for lack of consent, and the risks of that.
    /// `is_wider_now` tells whether it gives access that the source's setting does not give.
    fn note_withheld(&mut self, setting: &SettingPair<'_>, is_wider_now: bool) {
        let SettingPair { source, kind, wanted, present } = *setting;
        let name = kind.title();
        let (place, change, verb) = match source.is_from_files() {
            true => ("in the backup", "changed since the backup", "restored"),
            false => ("at the source", "different in the cluster", "imported"),
        };
        self.notes.withhold_access(format!("{name} as {place}"));
        if present.is_some() && is_wider_now {
            self.notes
                .report_omission(format!("{name}: {change}, and may give access. Check that"));
        } else if kind == POLICY && present.is_none() && wanted.is_some_and(statement::has_deny) {
            self.notes.report_omission(format!(
                "policy: not {verb}, so its Deny is not in force. Set the policy before you give \
                 any access"
            ));
        }
    }

    /// Names each `Deny` that the cluster loses when its policy is replaced. Such a statement may
    /// limit a permission or a public prefix that stays.
    fn note_dropped_denials(&mut self, setting: &SettingPair<'_>) {
        let SettingPair { kind: POLICY, wanted, present: Some(present), .. } = *setting else {
            return;
        };
        for denial in statement::list_dropped_denials(present, wanted.unwrap_or_default()) {
            self.notes.hint(format!("policy: this Deny is removed or narrowed: {denial}"));
        }
    }

    /// Returns whether a setting is to be written. If it differs but must stay, a note says why.
    fn decide_write(&mut self, setting: &SettingPair<'_>, may_write: bool) -> bool {
        let SettingPair { source, kind, wanted, present } = *setting;
        let name = kind.title();
        if !setting.needs_change() {
            if source.is_from_files() && wanted.is_none() && present.is_some() {
                self.notes.hint(format!("{name}: only in the cluster, not removed"));
            }
            return false;
        }
        let mut note = if let Some(key) = setting.find_unreadable_key() {
            format!("policy: unchanged. Repeat the command when key {key} can be read")
        } else if !may_write || self.features.would_bypass_policy(kind) {
            format!("{name}: different in the cluster. Add --overwrite")
        } else {
            return true;
        };
        if kind == POLICY && wanted.is_some_and(statement::has_deny) {
            self.features.lacks_denial = true;
            note.push_str(". Until then, no key gets further permissions");
        }
        self.features.lacks_website_limit |= kind == POLICY && self.has_limited_website;
        self.notes.report_omission(note);
        false
    }

    /// Plans to write a setting: before the objects, after them, or provisionally before and
    /// finally after them. `None` removes the setting.
    fn schedule_write(&mut self, kind: SettingKind, document: Option<&str>, is_restore: bool) {
        let Some(document) = document else { return self.writes.push((kind, None)) };
        if is_restore && kind == NOTIFICATIONS {
            // Restored objects are not new, so they must not cause events.
            return self.deferred.push((kind, document.to_owned()));
        }
        let provisional = if kind == VERSIONING && !Versioning::parse(document).is_enabled {
            // A bucket with suspended versioning may have older versions, which must be copied
            // first.
            Some(VERSIONING_ENABLED.to_owned())
        } else if kind == ACCESS_BLOCK && is_restore {
            // Objects may have got their public ACLs before the bucket began to refuse new ones.
            unblock_public_acls(document)
        } else {
            None
        };
        if provisional.is_some() {
            self.deferred.push((kind, document.to_owned()));
        }
        let during_copy = provisional.unwrap_or_else(|| document.to_owned());
        self.features.note_setting(kind, Some(&during_copy));
        self.writes.push((kind, Some(during_copy)));
    }

    /// The names of the settings that change, for the preview. A removed setting gets the prefix
    /// "no", as in "no website".
    pub fn list_changes(&self) -> Vec<String> {
        let mut changes = Vec::new();
        for (kind, document) in &self.writes {
            let negation = if document.is_some() { "" } else { "no " };
            changes.push(format!("{negation}{}", kind.title()));
        }
        // Only notifications are missing from `writes`. Each other deferred setting has a
        // provisional document there, and so is listed already.
        if self.deferred.iter().any(|(kind, _)| *kind == NOTIFICATIONS) {
            changes.push(NOTIFICATIONS.title().to_owned());
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::transfer::model::{
        access::samples::{SITE, build_policy},
        setting::LIFECYCLE,
        source::{FileBucket, FileOrigin, ObjectSource},
    };

    fn to_settings(settings: &[(SettingKind, &str)]) -> Vec<Setting> {
        let setting = |(kind, text): &(_, &str)| Setting { kind: *kind, document: (*text).into() };
        settings.iter().map(setting).collect()
    }

    /// Plans an import of the settings `source` into a bucket that has objects, and the `existing`
    /// settings.
    fn plan_for(
        source: &[(SettingKind, &str)],
        existing: &[(SettingKind, &str)],
        overwrites: bool,
    ) -> SettingsPlan {
        let source = InventoryBucket { settings: to_settings(source), ..Default::default() };
        let transfer = TransferPlan { overwrites, ..TransferPlan::default() };
        plan_settings(&source, &to_settings(existing), Some(&InventoryBucket::default()), &transfer)
    }

    fn build_restored_bucket(treatment: Treatment) -> InventoryBucket {
        let files = FileBucket { origin: FileOrigin::Plain("dir".into()), prefix: String::new() };
        let object_source = Some(ObjectSource::Files(Rc::new(files)));
        InventoryBucket { treatment, object_source, ..InventoryBucket::default() }
    }

    #[test]
    fn website_is_not_restored_without_the_policy_that_limits_it() {
        let existing = to_settings(&[(POLICY, &build_policy(&[("Allow", "GK1", "*")]))]);
        let transfer = TransferPlan { consent: AccessConsent::Given, ..TransferPlan::default() };
        for (objects, has_website) in [("public/*", false), ("*", true)] {
            let settings = to_settings(&[
                (POLICY, &build_policy(&[("Allow", "*", objects)])),
                (WEBSITE, SITE),
            ]);
            let source = InventoryBucket { settings, ..build_restored_bucket(Treatment::Compare) };
            let plan =
                plan_settings(&source, &existing, Some(&InventoryBucket::default()), &transfer);
            assert_eq!(plan.list_changes() == ["website"], has_website, "{plan:?}");
        }
    }

    #[test]
    fn restored_access_needs_consent_and_replaces_a_setting_only_with_overwrite() {
        use AccessConsent::{Given, Missing};
        use Treatment::{Compare, Create};
        let policies = ["Allow", "Deny"].map(|effect| build_policy(&[(effect, "*", "*")]));
        let [allow, deny] = policies.each_ref().map(|policy| Some(policy.as_str()));
        // The last two columns say whether the policy is written, and whether it is withheld.
        for (treatment, wanted, present, overwrites, consent, is_written, is_withheld) in [
            (Create, allow, None, false, Missing, false, true),
            (Create, allow, None, false, Given, true, false),
            (Create, deny, None, false, Missing, true, false),
            (Compare, allow, None, true, Missing, false, true),
            (Compare, allow, None, false, Given, true, false),
            (Compare, deny, None, false, Missing, false, true),
            (Compare, deny, None, false, Given, true, false),
            (Compare, allow, deny, false, Given, false, false),
            (Compare, allow, deny, true, Missing, false, true),
            (Compare, allow, deny, true, Given, true, false),
            (Compare, None, deny, true, Missing, false, true),
            (Compare, None, allow, true, Missing, true, false),
            (Compare, None, None, false, Missing, false, false),
        ] {
            let to_policy =
                |text: Option<&str>| to_settings(text.map(|it| (POLICY, it)).as_slice());
            let source =
                InventoryBucket { settings: to_policy(wanted), ..build_restored_bucket(treatment) };
            let transfer = TransferPlan { overwrites, consent, ..TransferPlan::default() };
            let plan = plan_settings(
                &source,
                &to_policy(present),
                Some(&InventoryBucket::default()),
                &transfer,
            );
            assert_eq!(
                (!plan.writes.is_empty(), !plan.notes.withheld.is_empty()),
                (is_written, is_withheld),
                "{treatment:?} {wanted:?} {present:?} {overwrites} {consent:?}"
            );
        }
    }

    #[test]
    fn restore_without_consent_keeps_the_policy_that_limits_a_remaining_website() {
        let existing =
            to_settings(&[(POLICY, &build_policy(&[("Allow", "*", "a/*")])), (WEBSITE, SITE)]);
        let transfer = TransferPlan { overwrites: true, ..TransferPlan::default() };
        for (wanted, writes) in
            [(&[(WEBSITE, SITE)][..], &[][..]), (&[], &[(WEBSITE, None), (POLICY, None)])]
        {
            let mut source = build_restored_bucket(Treatment::Compare);
            source.settings = to_settings(wanted);
            assert_eq!(plan_settings(&source, &existing, None, &transfer).writes, writes);
        }
    }

    #[test]
    fn website_that_the_source_has_closed_is_named_or_removed() {
        let kept = plan_for(&[], &[(WEBSITE, "<a/>")], false);
        assert!(kept.writes.is_empty() && kept.notes.omissions.len() == 1, "{kept:?}");
        assert_eq!(plan_for(&[], &[(WEBSITE, "<a/>")], true).writes, [(WEBSITE, None)]);
    }

    #[test]
    fn website_is_removed_before_the_policy_that_limits_it() {
        let plan = plan_for(&[], &[(POLICY, "{}"), (WEBSITE, "<a/>")], true);
        assert_eq!(plan.writes, [(WEBSITE, None), (POLICY, None)]);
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
        let transfer = &TransferPlan { overwrites: true, ..TransferPlan::default() };
        let kept =
            plan_settings(&source, &deny("old"), Some(&InventoryBucket::default()), transfer);
        assert!(kept.writes.is_empty() && kept.features.lacks_denial, "{kept:?}");
        assert_eq!(
            plan_settings(&source, &deny("older"), Some(&InventoryBucket::default()), transfer)
                .writes
                .len(),
            1
        );
    }

    #[test]
    fn restore_writes_only_the_settings_that_nobody_has_decided_against() {
        use Treatment::*;
        for (treatment, kind, present, has_objects, is_safe) in [
            (Create, POLICY, None, true, true),
            (Create, POLICY, Some("other"), true, false),
            (Create, VERSIONING, Some("other"), true, true),
            (Finish, POLICY, None, true, false),
            (Finish, VERSIONING, Some("other"), true, true),
            (Finish, NOTIFICATIONS, None, true, true),
            (Finish, NOTIFICATIONS, Some("other"), true, false),
            (Compare, LIFECYCLE, None, false, false),
            (Compare, OBJECT_LOCK, None, false, true),
            (Compare, OBJECT_LOCK, None, true, false),
        ] {
            let source = &build_restored_bucket(treatment);
            let setting = SettingPair { source, kind, wanted: Some("wanted"), present };
            let row = (treatment, kind.title(), present, has_objects);
            assert_eq!(setting.is_safe_to_write(has_objects), is_safe, "{row:?}");
        }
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
