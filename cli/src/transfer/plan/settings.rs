//! Decides which settings of the source a bucket of the cluster gets, and when.
//!
//! A new setting can do harm in a bucket that is in use: a lifecycle rule deletes objects, and a
//! policy publishes them. So most changes to such a bucket need `--overwrite`. A restore also needs
//! the user's consent for each setting that may give access, and that alone adds a missing one. The
//! same holds for an import after the cutover, and for a setting that was changed in the cluster.
//!
//! Some settings would also hinder the copy itself. For example, older versions cannot be copied
//! while versioning is suspended. Such a setting is *deferred*: it is written after the objects.
//! During the copy, the bucket may have a *provisional* document instead, such as enabled
//! versioning.

use mews_domain::bucket::public::has_acls;
use mews_store::table::public::PublicAccessBlock;

use super::{
    decision::{Step, Verdicts},
    origin::is_changed_in_cluster,
    policy,
    transfer_plan::BucketPlan,
};
use crate::transfer::model::{
    access::{AccessGuard, AccessSettings, is_weaker},
    cluster::ClusterBucket,
    inventory::SourceBucket,
    notes::Notes,
    parsed::{ObjectLock, ParsedSetting, Versioning, unblock_public_acls},
    placement::Treatment,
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
    /// Whether a deletion adds a delete marker, and destroys the version `null`.
    pub suspends_versioning: bool,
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
pub fn plan_settings(
    source: &SourceBucket,
    existing: &[Setting],
    target: Option<&ClusterBucket>,
    BucketPlan { placement, verdicts, .. }: &BucketPlan,
) -> SettingsPlan {
    let has_objects = target.is_some_and(ClusterBucket::may_have_objects);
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
        if placement.treatment == Treatment::ObjectsOnly {
            wanted = present;
        }
        let setting = SettingPair { source, treatment: placement.treatment, kind, wanted, present };
        let is_changed = target.is_some_and(|it| is_changed_in_cluster(it, kind, present));
        let opening = if is_changed { Step::GiveAccessAgain } else { Step::GiveAccess };
        let may_replace = verdicts.allows(Step::ReplaceSetting)
            || setting.is_safe_to_write(has_objects, *verdicts);
        let may_write = may_replace || (verdicts.guards(opening) && setting.is_added_opening());
        let is_withheld = may_write
            && !verdicts.allows(opening)
            && setting.needs_change()
            && (!may_replace || guard.gives_access(kind, &wanted_access));
        if !may_write
            && !verdicts.allows(opening)
            && setting.needs_change()
            && guard.gives_access(kind, &wanted_access)
        {
            plan.notes.hint(format!("{}: its replacement also needs --allow-access", kind.title()));
        }
        if is_withheld {
            let is_wider_now =
                AccessGuard::new(wanted_access.clone()).gives_access(kind, &present_access);
            plan.note_withheld(&setting, is_wider_now);
            // Before the cutover, new access still arrives, which this policy may have to limit.
            if verdicts.allows(Step::GiveAccess) && plan.note_missing_policy(&setting) {
                plan.notes
                    .report_omission("no key gets permissions, because a Deny is not in force");
            }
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
            self.suspends_versioning = !self.keeps_versions;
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
    source: &'a SourceBucket,
    treatment: Treatment,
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

    /// Whether this change adds a policy, ACL or website. Where that needs consent, the consent
    /// suffices, because `--overwrite` would also replace newer objects. It includes a policy that
    /// only denies, without which the bucket could not get its permissions.
    fn is_added_opening(&self) -> bool {
        self.present.is_none() && self.kind.effect() == SettingEffect::GivesAccess
    }

    /// Whether the change needs no `--overwrite`, because it cannot undo anybody's decision.
    fn is_safe_to_write(&self, has_objects: bool, verdicts: Verdicts) -> bool {
        let is_unset = self.present.is_none();
        if !self.source.is_from_files() {
            // An import may configure an empty bucket as it would a new one. It may update a policy
            // that an import has made, unless clients rely on that by now.
            return (is_unset && !has_objects && verdicts.allows(Step::CreateBucket))
                || (self.is_generated_policy() && !verdicts.is_after_cutover());
        }
        match self.treatment {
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
        let SettingPair { source, kind, wanted, present, .. } = *setting;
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
        let SettingPair { source, kind, wanted, present, .. } = *setting;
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
        if self.note_missing_policy(setting) {
            note.push_str(". Until then, no key gets further permissions");
        }
        self.notes.report_omission(note);
        false
    }

    /// Keeps back the access that depends on a setting which is not written. Returns whether that
    /// includes all permissions.
    fn note_missing_policy(&mut self, setting: &SettingPair<'_>) -> bool {
        if setting.kind != POLICY {
            return false;
        }
        self.features.lacks_website_limit |= self.has_limited_website;
        self.features.lacks_denial |= setting.wanted.is_some_and(statement::has_deny);
        self.features.lacks_denial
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
mod tests;
