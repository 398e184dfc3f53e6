//! Prints the plan of an undo: the facts of [`UndoSums`], with times in UTC and advice on flags.

use mews_admin_api::api::{
    ReturningObject, UndoFact, UndoFactKind, UndoFactPart, UndoPartKind, UndoRequest, UndoSums,
};
use mews_base::{plural::format_count, shell, size::BinarySize, time::Timestamp};

use super::{Mode, advice::format_times, overwrites};
use crate::{admin::value::format_time, page::Page, times::format_with_age};

const QUOTA_ADVICE: &str =
    "Raise it with `mews bucket set-quotas`, or with `mews key set-quotas` for the bucket's owner.";

fn count_objects(number: u64) -> String {
    format_count(number, "object", "objects")
}

pub(super) fn describe_plan(plan: &UndoSums, request: &UndoRequest, mode: Mode) -> Page {
    let mut page = Page::new();
    for fact in plan.describe_plan(request) {
        page = page.lines(format_fact(&fact, plan, request));
        if fact.kind == UndoFactKind::ShortLived && request.until.is_none() && !mode.is_from_menu {
            page = page.line(
                "To undo a single burst of deletions, omit --since and choose it from the menu.",
            );
        }
    }
    page.lines(overwrites::describe_planned(plan, request, mode.is_dry_run))
        // The question about access follows this line.
        .lines(plan.describe_publication().map(|fact| format_parts(&fact.parts, plan.now)))
}

/// The lines that can change once the exposed objects are included.
pub(super) fn describe_effects_of_access(plan: &UndoSums, request: &UndoRequest) -> Page {
    let facts = plan.describe_changed(request).into_iter().chain(plan.describe_quota());
    Page::new().lines(facts.flat_map(|fact| format_fact(&fact, plan, request)))
}

/// Nodes appear as their IDs, which the caller can replace with names.
pub(super) fn format_parts(parts: &[UndoFactPart], now: Option<Timestamp>) -> String {
    let format_part = |UndoFactPart { kind, value }: &UndoFactPart| match kind {
        UndoPartKind::Text => value.clone(),
        UndoPartKind::Key => format!("{value:?}"),
        UndoPartKind::Time => format_with_age(value, now),
        UndoPartKind::ExactTime => format_time(value),
        UndoPartKind::Node => format!("{value:.16}"),
    };
    parts.iter().map(format_part).collect()
}

fn format_fact(fact: &UndoFact, plan: &UndoSums, request: &UndoRequest) -> Vec<String> {
    let mut lines = vec![format_parts(&fact.parts, plan.now)];
    if let Some(advice) = advise_on_fact(fact.kind, plan, request) {
        lines[0] = format!("{} {advice}", lines[0]);
    }
    lines.extend(fact.items.iter().map(|item| format!("  {}", format_parts(item, plan.now))));
    if !fact.items.is_empty() && fact.unlisted > 0 {
        lines.push(format!("  and {} more (use --dry-run to list them)", fact.unlisted));
    }
    lines
}

fn advise_on_fact(kind: UndoFactKind, plan: &UndoSums, request: &UndoRequest) -> Option<String> {
    let contents = name_contents_at_start(request);
    let advice = match kind {
        // With `--as-deleted`, each object returns as of its own deletion, so the advice names no
        // time.
        UndoFactKind::OverwrittenKept if request.as_deleted => {
            "Add --overwrite to restore the earlier contents."
        }
        UndoFactKind::OverwrittenKept => &format!("Add --overwrite to restore the {contents}."),
        UndoFactKind::ChangedNewest => &format!(
            "If they were written by ransomware, omit --as-deleted to restore the {contents}."
        ),
        UndoFactKind::ChangedEarlier => "For the newest contents, add --as-deleted.",
        UndoFactKind::TooNew => "See the lines marked `!`.",
        UndoFactKind::DeletedEarlier => "Use an earlier --since to include more.",
        UndoFactKind::AfterPeriod => "Use a later --until to include more.",
        UndoFactKind::AlreadyRestored => {
            "If no undo has done that, omit --keep-restored for their --prefix."
        }
        UndoFactKind::PublicAcls => "Add --allow-access to keep it.",
        UndoFactKind::Exposed => {
            "To restore such objects, add --allow-access, or use --to with a new bucket."
        }
        UndoFactKind::OverQuota => QUOTA_ADVICE,
        UndoFactKind::UnmatchedPrefix => {
            let bucket = request.bucket.as_deref().unwrap_or(&plan.bucket_id);
            &advise_on_prefix(bucket, request.prefix.as_deref()?)
        }
        UndoFactKind::Remark
        | UndoFactKind::Bucket
        | UndoFactKind::Deleted
        | UndoFactKind::ShortLived
        | UndoFactKind::Skipped
        | UndoFactKind::EarlierGap
        | UndoFactKind::RecordsPurged
        | UndoFactKind::MissingNode => return None,
    };
    Some(advice.to_owned())
}

/// A line of `--dry-run`.
pub(super) fn format_returning(object: &ReturningObject, now: Option<Timestamp>) -> String {
    let sign = if object.is_overwritten { '~' } else { '+' };
    let written = format_with_age(&object.last_modified, now);
    let remark = if object.is_short_lived {
        ", created after --since"
    } else if object.is_changed {
        ", modified after --since"
    } else {
        ""
    };
    format!("{sign} {} ({}, from {written}{remark})", object.key, BinarySize(object.size))
}

pub(super) fn describe_no_work(plan: &UndoSums) -> &'static str {
    if plan.overwritten.objects + plan.exposed > 0 {
        "Nothing to restore without the flags mentioned above."
    } else if plan.skipped.objects > 0 {
        "Nothing can be restored within the current quota."
    } else if plan.deleted_later + plan.overwritten_later > 0 {
        "Nothing to restore with this --until."
    } else if plan.kept_overwrites.count_objects() > 0 {
        "Nothing to restore in this period. To revert overwrites, use an earlier or later --since; \
         see above."
    } else {
        "There is nothing to restore."
    }
}

/// Names the restored contents by their time. They are never called "the original contents",
/// because an attack may have begun before the period.
pub(super) fn name_contents_at_start(request: &UndoRequest) -> String {
    format!("contents as of {}", format_time(&request.since))
}

/// Continues a sentence about deletions.
pub(super) fn describe_prefix(prefix: Option<&str>) -> String {
    prefix.map_or_default(|prefix| format!(" with the prefix {prefix:?}"))
}

/// For a prefix that has matched nothing. It may be meant as a path, a URL or a pattern.
pub(super) fn advise_on_prefix(bucket: &str, prefix: &str) -> String {
    let plain = crate::admin::prefix::simplify_prefix(bucket, prefix);
    if plain == prefix {
        return "Check the prefix, or try without --prefix.".to_owned();
    }
    let remedy = match plain {
        "" => "without --prefix".to_owned(),
        plain => format!("--prefix {}", shell::quote(plain)),
    };
    format!(
        "The prefix is matched literally, so omit the bucket name, leading slash and wildcards. \
         Try {remedy}"
    )
}

/// A reason for an exit code of 1.
pub(super) fn describe_skipped(plan: &UndoSums, request: &UndoRequest) -> Option<String> {
    if plan.skipped.objects == 0 {
        return None;
    }
    let objects = format_count(plan.skipped.objects, "object is", "objects are");
    let menu =
        if request.until.is_none() { ", or omit --since and choose from the menu" } else { "" };
    Some(format!(
        "{objects} skipped because of a quota. {QUOTA_ADVICE} Then repeat the undo with {}. \
         Alternatively, select fewer objects with --prefix{menu}",
        format_times(request)
    ))
}

pub(super) fn format_access_question(plan: &UndoSums) -> String {
    let mut effects = Vec::new();
    if plan.public_acls > 0 {
        effects.push(format!("keep the public ACL of {}", count_objects(plan.public_acls)));
    }
    if plan.exposed > 0 {
        effects.push(format!("restore and expose {} to new readers", count_objects(plan.exposed)));
    }
    format!("Allow access: {}?", effects.join(", and "))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{admin::value::sample, page::Screen};

    fn render_plan(page: &Value) -> String {
        let mut plan = UndoSums::default();
        plan.add_page(sample(page));
        let since = "2026-03-02T12:00:00.000Z".to_owned();
        describe_plan(&plan, &UndoRequest { since, ..UndoRequest::default() }, Mode::default())
            .render(Screen::default())
    }

    #[test]
    fn one_new_object_gets_one_sentence_unless_it_is_public() {
        let render = |is_public: bool| {
            render_plan(&json!({
                "target": { "name": "photos", "id": "ab", "state": "same" }, "hasTrash": true,
                "deleted": { "objects": 1, "bytes": 6 }, "shortLived": { "objects": 1 },
                "returning": [{ "key": "a", "isShortLived": true, "isPublic": is_public }],
            }))
        };
        assert_eq!(
            render(false),
            "Bucket: photos\n\
             1 object (6 B) was deleted since 2026-03-02T12:00:00Z and will be restored: \"a\".\n"
        );
        assert!(render(true).contains("\"a\" (becomes public again)\nTo undo a single burst"));
    }

    #[test]
    fn empty_plan_names_its_prefix_and_corrects_an_odd_one() {
        for (prefix, advice) in [
            ("/2026/", "Try --prefix 2026/"),
            ("2026/*", "Try --prefix 2026/"),
            ("photos/2026/", "Try --prefix 2026/"),
            ("s3://photos/2026/", "Try --prefix 2026/"),
            ("*.jpg", "Try without --prefix"),
            ("2062/", "Check the prefix"),
        ] {
            let request = sample(&json!({ "bucket": "photos", "prefix": prefix }));
            let text = describe_plan(&UndoSums::default(), &request, Mode::default())
                .render(Screen::default());
            assert!(
                text.contains(&format!("prefix {prefix:?}")) && text.contains(advice),
                "{text}"
            );
        }
    }

    #[test]
    fn plain_plan_has_the_objects_and_the_limit_of_snapshots() {
        let text = render_plan(&json!({
            "target": { "name": "photos", "id": "ab", "state": "same" },
            "deleted": { "objects": 2, "bytes": 2048 }, "oldestSnapshot": "2026-03-01T03:00:00.000Z",
        }));
        assert_eq!(
            text,
            "Bucket: photos\n\
             2 objects (2.0 KiB) were deleted since 2026-03-02T12:00:00Z and will be restored.\n\
             Objects modified after their last daily snapshot may be restored with their \
             earlier contents.\n"
        );
    }

    #[test]
    fn plan_with_a_complete_trash_has_no_caveat() {
        let text = render_plan(&json!({
            "target": { "name": "photos", "id": "ab", "state": "same" }, "hasTrash": true,
            "deleted": { "objects": 2, "bytes": 2048 }, "written": 3,
            "oldestSnapshot": "2026-03-03T03:00:00.000Z",
        }));
        assert_eq!(
            text,
            "Bucket: photos\n\
             2 objects (2.0 KiB) were deleted since 2026-03-02T12:00:00Z and will be restored.\n"
        );
    }

    #[test]
    fn plan_names_the_source_also_if_the_objects_go_to_another_bucket() {
        let request = sample(&json!({ "bucket": "0123abcd", "to": "rescue" }));
        for (name, expected) in [(Some("photos"), "photos"), (None, "0123abcdef")] {
            let mut plan = UndoSums::default();
            plan.add_page(sample(&json!({
                "bucketId": "0123abcdef", "bucketName": name, "target": { "name": "rescue" },
            })));
            let text = describe_plan(&plan, &request, Mode::default()).render(Screen::default());
            assert!(text.starts_with(&format!("Bucket: {expected}\n")), "{text}");
        }
    }

    #[test]
    fn plan_reports_the_latest_gap_before_its_period() {
        let mut plan = UndoSums::default();
        for until in [Some("2026-03-02T05:00:00.000Z"), Some("2026-03-02T04:00:00.000Z"), None] {
            plan.add_page(sample(&json!({ "earlierGapUntil": until })));
        }
        let page = describe_plan(&plan, &UndoRequest::default(), Mode::default());
        let text = page.render(Screen::default());
        assert!(text.contains("a gap up to 2026-03-02T05:00:00Z"), "{text}");
    }

    #[test]
    fn plan_names_a_quota_only_if_the_objects_exceed_it() {
        let render = |room: Value| {
            render_plan(&json!({ "growth": { "objects": 5, "bytes": 900 }, "quotaRoom": room }))
        };
        assert!(!render(json!({ "objects": 5, "bytes": 900 })).contains("quota"));
        assert!(render(json!({ "objects": 4 })).contains("too small by 1 object,"));
        assert!(render(json!({ "objects": 0, "bytes": 800 })).contains("by 5 objects and 100 B,"));
    }

    #[test]
    fn plan_names_each_exception_and_limit() {
        let text = render_plan(&json!({
            "target": { "name": "photos", "state": "new" },
            "deleted": { "objects": 2 }, "overwritten": { "objects": 3 },
            "omitted": [{ "key": "k", "reason": "too-new" }], "outdated": 4, "deletedEarlier": 5,
            "lastEarlierDeletion": "2026-03-02T11:59:00.000Z", "expired": 6, "publicAcls": 7,
            "exposed": 8, "publicSettings": ["it is a website"], "isShortened": true,
            "oldestSnapshot": "2026-03-03T03:00:00.000Z", "hasVersions": true, "written": 9,
            "deletedLater": 10, "publicSince": "2026-03-02T12:30:00.000Z",
        }));
        let parts = [
            "Bucket: photos",
            "2 objects (0 B) were deleted",
            "Add --overwrite to restore the contents as of 2026-03-02T12:00:00Z.",
            "The bucket photos will be created",
            "and then deleted: 4 objects. The contents as of 2026-03-02T12:00:00Z will",
            "or any snapshot: 1 object.",
            "Created since then: 9 objects. New objects are left unchanged. If they replaced",
            "5 objects. The last such deletion was at 2026-03-02T11:59:00Z",
            "later (not restored): 10 objects",
            "lifecycle rule (not restored): 6 objects",
            "public ACL: 7 objects",
            "new readers: 8 objects",
            "it is a website",
            "with their earlier contents",
            "nearly full disk",
            "oldest snapshot is from 2026-03-03T03:00:00Z",
            "current version",
            "became public with its current settings at 2026-03-02T12:30:00Z",
        ];
        assert_eq!(text.lines().count(), parts.len(), "{text}");
        for (line, part) in text.lines().zip(parts) {
            assert!(line.contains(part), "`{line}` lacks `{part}`");
        }
    }
}
