use std::rc::Rc;

use super::*;
use crate::transfer::model::{
    access::samples::{SITE, build_policy},
    options::{AccessConsent, Flags},
    placement::{Placement, Stance},
    setting::LIFECYCLE,
    source::{FileBucket, FileOrigin, ObjectSource},
};
use crate::transfer::plan::decision::Verdicts;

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
    let source = SourceBucket { settings: to_settings(source), ..Default::default() };
    let transfer = plan_import(overwrites);
    plan_settings(&source, &to_settings(existing), Some(&ClusterBucket::default()), &transfer)
}

fn plan_import(overwrite: bool) -> BucketPlan {
    let verdicts = Verdicts::new(Stance::Following, Flags { overwrite, ..Flags::default() });
    BucketPlan { verdicts, ..BucketPlan::default() }
}

fn plan_restore(treatment: Treatment, overwrite: bool, consent: AccessConsent) -> BucketPlan {
    let flags = Flags { overwrite, consent, ..Flags::default() };
    let placement = Placement { treatment, ..Placement::default() };
    BucketPlan {
        placement,
        verdicts: Verdicts::new(Stance::Restoring, flags),
        ..Default::default()
    }
}

fn build_restored_bucket() -> SourceBucket {
    let files = FileBucket { origin: FileOrigin::Plain("dir".into()), prefix: String::new() };
    let object_source = Some(ObjectSource::Files(Rc::new(files)));
    SourceBucket { object_source, ..SourceBucket::default() }
}

#[test]
fn website_is_not_restored_without_the_policy_that_limits_it() {
    let existing = to_settings(&[(POLICY, &build_policy(&[("Allow", "GK1", "*")]))]);
    let transfer = plan_restore(Treatment::Compare, false, AccessConsent::Given);
    for (objects, has_website) in [("public/*", false), ("*", true)] {
        let settings =
            to_settings(&[(POLICY, &build_policy(&[("Allow", "*", objects)])), (WEBSITE, SITE)]);
        let source = SourceBucket { settings, ..build_restored_bucket() };
        let plan = plan_settings(&source, &existing, Some(&ClusterBucket::default()), &transfer);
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
        let to_policy = |text: Option<&str>| to_settings(text.map(|it| (POLICY, it)).as_slice());
        let source = SourceBucket { settings: to_policy(wanted), ..build_restored_bucket() };
        let transfer = plan_restore(treatment, overwrites, consent);
        let plan =
            plan_settings(&source, &to_policy(present), Some(&ClusterBucket::default()), &transfer);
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
    let transfer = plan_restore(Treatment::Compare, true, AccessConsent::Missing);
    for (wanted, writes) in
        [(&[(WEBSITE, SITE)][..], &[][..]), (&[], &[(WEBSITE, None), (POLICY, None)])]
    {
        let mut source = build_restored_bucket();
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
    let source = SourceBucket { settings, unreadable_keys, ..Default::default() };
    let transfer = &plan_import(true);
    let kept = plan_settings(&source, &deny("old"), Some(&ClusterBucket::default()), transfer);
    assert!(kept.writes.is_empty() && kept.features.lacks_denial, "{kept:?}");
    assert_eq!(
        plan_settings(&source, &deny("older"), Some(&ClusterBucket::default()), transfer)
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
        let source = &build_restored_bucket();
        let setting = SettingPair { source, treatment, kind, wanted: Some("wanted"), present };
        let row = (treatment, kind.title(), present, has_objects);
        assert_eq!(setting.is_safe_to_write(has_objects, Verdicts::default()), is_safe, "{row:?}");
    }
}

#[test]
fn versioning_is_suspended_after_the_copies() {
    let suspended = "<Status>Suspended</Status>";
    let plan = plan_for(&[(VERSIONING, suspended)], &[], true);
    assert_eq!(plan.writes, [(VERSIONING, Some(VERSIONING_ENABLED.to_owned()))]);
    assert!(plan.features.keeps_versions && plan.deferred == [(VERSIONING, suspended.to_owned())]);
    let again = plan_for(&[(VERSIONING, suspended)], &[(VERSIONING, suspended)], true);
    assert!(again.writes.is_empty() && !again.features.keeps_versions);
}
