//! The plan of an undo in sentences.

use mews_admin_api::api::{
    ObjectCount, ReturningObject, UndoGapKind, UndoRequest, UndoTargetState,
};
use mews_base::{plural::format_count, shell, size::BinarySize, time::Timestamp};

use super::{Mode, advice::format_times, overwrites, pages::Sums};
use crate::{admin::value::format_time, page::Page, times::format_with_age};

const QUOTA_ADVICE: &str =
    "Raise it with `mews bucket set-quotas`, or with `mews key set-quotas` for the bucket's owner.";

fn count_objects(number: u64) -> String {
    format_count(number, "object", "objects")
}

fn format_amount(count: ObjectCount) -> String {
    format!("{} ({})", count_objects(count.objects), BinarySize(count.bytes))
}

pub(super) fn describe_plan(plan: &Sums, request: &UndoRequest, mode: Mode) -> Page {
    Page::new()
        .lines(describe_changes(plan, request, mode.is_from_menu))
        .lines(describe_changed(plan, request))
        .lines(describe_exceptions(plan, request))
        .lines(describe_quota(plan))
        .lines(describe_limits(plan, request))
        .lines(describe_fruitless_prefix(plan, request))
        .lines(overwrites::describe_earlier_gap(plan))
        .lines(overwrites::describe_planned(plan, request, mode.is_dry_run))
        // The question about access follows this line.
        .lines(describe_publication(plan))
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

pub(super) fn describe_no_work(plan: &Sums) -> &'static str {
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

/// Never "the original contents": an attack may have begun before the period.
pub(super) fn name_contents_at_start(request: &UndoRequest) -> String {
    format!("contents as of {}", format_time(&request.since))
}

fn has_returning_objects(plan: &Sums, request: &UndoRequest) -> bool {
    plan.deleted.objects > 0 || (request.overwrite && plan.overwritten.objects > 0)
}

/// A deleted bucket comes back even if all its objects were deleted after `--until`.
pub(super) fn revives_bucket(plan: &Sums, request: &UndoRequest) -> bool {
    request.until.is_some() && request.to.is_none() && plan.target.id.is_none()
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

fn describe_fruitless_prefix(plan: &Sums, request: &UndoRequest) -> Option<String> {
    let prefix = request.prefix.as_deref()?;
    let changed = plan.deleted.objects + plan.overwritten.objects + plan.written;
    let left_out = plan.omitted_objects + plan.skipped.objects + plan.expired;
    let at_other_times = plan.deleted_earlier + plan.deleted_later + plan.overwritten_later;
    if changed + left_out + at_other_times + plan.kept_overwrites.count_objects() > 0 {
        return None;
    }
    Some(advise_on_prefix(request.bucket.as_deref().unwrap_or(&plan.bucket_id), prefix))
}

fn describe_deleted(plan: &Sums, request: &UndoRequest) -> String {
    let since = plan.format_time(&request.since);
    let period = match &request.until {
        Some(until) => format!("between {since} and {}", plan.format_time(until)),
        None => format!("since {since}"),
    };
    let prefix = describe_prefix(request.prefix.as_deref());
    let amount = format_amount(plan.deleted);
    match plan.deleted.objects {
        0 => format!("Deleted {period}{prefix}: nothing to restore."),
        1 => {
            let object = plan.returning.iter().find(|object| !object.is_overwritten);
            let name = object.map_or_default(|object| format!(": {:?}", object.key));
            format!("{amount} was deleted {period} and will be restored{name}.")
        }
        _ => format!("{amount} were deleted {period} and will be restored."),
    }
}

/// Objects that were created after `--since` are often temporary files, locks or withdrawn uploads.
fn describe_short_lived(plan: &Sums, request: &UndoRequest, is_from_menu: bool) -> Vec<String> {
    let is_named_already =
        plan.deleted.objects == 1 && !plan.examples.iter().any(|object| object.is_public);
    if plan.short_lived.objects == 0 || is_named_already {
        return Vec::new();
    }
    let objects = format_count(plan.short_lived.objects, "object was", "objects were");
    let mut lines = vec![format!(
        "{objects} also created in this period and may have been deleted on purpose:"
    )];
    for object in &plan.examples {
        let remark = if object.is_public { " (becomes public again)" } else { "" };
        lines.push(format!("  {:?}{remark}", object.key));
    }
    let unnamed = plan.short_lived.objects.saturating_sub(plan.examples.len() as u64);
    if unnamed > 0 {
        lines.push(format!("  and {unnamed} more (use --dry-run to list them)"));
    }
    if request.until.is_none() && !is_from_menu {
        let line = "To undo a single burst of deletions, omit --since and choose it from the menu.";
        lines.push(line.to_owned());
    }
    lines
}

/// The objects that come back, and their bucket.
fn describe_changes(plan: &Sums, request: &UndoRequest, is_from_menu: bool) -> Vec<String> {
    let mut lines = vec![describe_deleted(plan, request)];
    lines.extend(describe_short_lived(plan, request, is_from_menu));
    if plan.overwritten.objects > 0 {
        // With `as_deleted`, each object has its own time.
        let contents = if request.as_deleted {
            "earlier contents".to_owned()
        } else {
            name_contents_at_start(request)
        };
        let fate = if request.overwrite {
            format!("The {contents} will be restored.")
        } else {
            format!("Add --overwrite to restore the {contents}.")
        };
        let amount = format_amount(plan.overwritten);
        let also = if request.as_deleted { " or recreated after a deletion" } else { "" };
        lines.push(format!("Overwritten in this period{also}: {amount}. {fate}"));
    }
    let name = &plan.target.name;
    let has_objects = has_returning_objects(plan, request);
    if has_objects && plan.target.state == UndoTargetState::Existing {
        lines.push(format!(
            "The objects will be restored into the bucket {name}. No existing objects will be \
             replaced."
        ));
    }
    if (has_objects && plan.target.id.is_none()) || revives_bucket(plan, request) {
        lines.push(format!(
            "The bucket {name} will be created as a private bucket with no permissions."
        ));
    }
    lines
}

/// The objects that have two contents to choose from.
pub(super) fn describe_changed(plan: &Sums, request: &UndoRequest) -> Vec<String> {
    let contents = name_contents_at_start(request);
    let fate = match (plan.changed, plan.outdated) {
        (0, 0) => return Vec::new(),
        (0, _) => {
            format!("The {contents} will be restored. For the newest contents, add --as-deleted.")
        }
        (_, _) => format!(
            "The newest contents will be restored. If they were written by ransomware, omit \
             --as-deleted to restore the {contents}."
        ),
    };
    let number = plan.changed + plan.outdated;
    let objects = count_objects(number);
    let mut lines = vec![format!("Modified in this period and then deleted: {objects}. {fate}")];
    lines.extend(plan.changed_keys.iter().map(|key| format!("  {key:?}")));
    let named = plan.changed_keys.len() as u64;
    if (1..number).contains(&named) {
        lines.push(format!("  and {} more (use --dry-run to list them)", number - named));
    }
    lines
}

/// The objects that do not come back.
fn describe_exceptions(plan: &Sums, request: &UndoRequest) -> Vec<String> {
    let last_deletion = match &plan.last_earlier_deletion {
        Some(time) => format!("The last such deletion was at {}. ", plan.format_time(time)),
        None => String::new(),
    };
    let earlier = format!("{last_deletion}Use an earlier --since to include more.");
    let later = "Use a later --until to include more.";
    // New objects and later edits are normal. They matter only if they may hide an overwrite.
    let is_trash_complete = plan.has_trash && plan.gaps.is_empty();
    let written = if is_trash_complete && !request.overwrite { 0 } else { plan.written };
    let overwritten_later = if request.overwrite { plan.overwritten_later } else { 0 };
    let fate_of_written = if plan.has_trash {
        "New objects are left unchanged."
    } else {
        "New objects are left unchanged. If they replaced objects that were less than a day old, \
         those cannot be restored."
    };
    let exceptions = [
        (plan.too_new, "Not found in the trash or any snapshot", "See the lines marked `!`."),
        (written, "Created since then", fate_of_written),
        (plan.deleted_earlier, "Deleted earlier (not restored)", earlier.as_str()),
        (plan.deleted_later, "Deleted later (not restored)", later),
        (overwritten_later, "Overwritten later (not restored)", later),
        (
            plan.expired,
            "Expired by a lifecycle rule (not restored)",
            "If the rule is a mistake, remove it first.",
        ),
        (
            plan.public_acls,
            "To be restored without the public ACL",
            "Add --allow-access to keep it.",
        ),
        (
            plan.exposed,
            "Would be exposed to new readers",
            "To restore such objects, add --allow-access, or use --to with a new bucket.",
        ),
    ];
    let mut lines = Vec::new();
    for (number, label, consequence) in exceptions {
        if number > 0 {
            lines.push(format!("{label}: {}. {consequence}", count_objects(number)));
        }
    }
    lines.extend(plan.public_settings.iter().map(|setting| format!("  Reason: {setting}.")));
    lines
}

pub(super) fn describe_quota(plan: &Sums) -> Vec<String> {
    let mut lines = Vec::new();
    if plan.skipped.objects > 0 {
        lines.push(format!(
            "A quota is too small to restore everything, so the undo skips {} created after \
             --since.",
            format_amount(plan.skipped)
        ));
    }
    lines.extend(describe_excess(plan));
    lines
}

/// A reason for an exit code of 1.
pub(super) fn describe_skipped(plan: &Sums, request: &UndoRequest) -> Option<String> {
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

fn describe_excess(plan: &Sums) -> Option<String> {
    let room = plan.quota_room?;
    let mut lacking = Vec::new();
    if let Some(objects) = room.objects.filter(|objects| *objects < plan.growth.objects) {
        lacking.push(count_objects(plan.growth.objects - objects));
    }
    if let Some(bytes) = room.bytes.filter(|bytes| *bytes < plan.growth.bytes) {
        lacking.push(BinarySize(plan.growth.bytes - bytes).to_string());
    }
    if lacking.is_empty() {
        return None;
    }
    Some(format!(
        "A quota is too small by {}, so some objects will be rejected. {QUOTA_ADVICE}",
        lacking.join(" and ")
    ))
}

fn describe_limits(plan: &Sums, request: &UndoRequest) -> Vec<String> {
    let since = request.since.as_str();
    let mut lines = Vec::new();
    if !plan.has_trash && has_returning_objects(plan, request) {
        let line = "Objects modified after their last daily snapshot may be restored with their \
                    earlier contents.";
        lines.push(line.to_owned());
    }
    if plan.is_shortened {
        let line = "A nearly full disk has shortened the undo period, so the data of some objects \
                    may have been purged.";
        lines.push(line.to_owned());
    }
    // The times have one format, so their texts sort like them.
    if let Some(oldest) = plan.oldest_snapshot.as_deref().filter(|oldest| *oldest > since)
        && !is_in_trash_before(plan, oldest)
    {
        let oldest = plan.format_time(oldest);
        lines.push(format!(
            "The oldest snapshot is from {oldest}. Earlier deletions cannot be undone."
        ));
    }
    if plan.has_versions {
        lines.push("Only the current version of each object will be restored.".to_owned());
    }
    lines
}

/// Whether the trash reaches further back than this time.
fn is_in_trash_before(plan: &Sums, time: &str) -> bool {
    let mut beginnings = plan.gaps.iter().filter(|gap| gap.kind == UndoGapKind::NotKept);
    plan.has_trash && beginnings.all(|gap| gap.until.as_deref().is_some_and(|until| until < time))
}

/// By this time, operators can tell their own new website from the work of a thief.
fn describe_publication(plan: &Sums) -> Option<String> {
    if plan.exposed == 0 {
        return None;
    }
    let time = plan.format_time(plan.public_since.as_deref()?);
    Some(format!("The bucket became public with its current settings at {time}."))
}

pub(super) fn format_access_question(plan: &Sums) -> String {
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
        let mut plan = Sums::default();
        plan.add_page(sample(page));
        let since = "2026-03-02T12:00:00.000Z".to_owned();
        describe_plan(&plan, &UndoRequest { since, ..UndoRequest::default() }, Mode::default())
            .render(Screen::default())
    }

    #[test]
    fn one_new_object_gets_one_sentence_unless_it_is_public() {
        let render = |is_public: bool| {
            render_plan(&json!({
                "target": { "id": "ab", "state": "same" }, "hasTrash": true,
                "deleted": { "objects": 1, "bytes": 6 }, "shortLived": { "objects": 1 },
                "returning": [{ "key": "a", "isShortLived": true, "isPublic": is_public }],
            }))
        };
        assert_eq!(
            render(false),
            "1 object (6 B) was deleted since 2026-03-02T12:00:00Z and will be restored: \"a\".\n"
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
            let text = describe_plan(&Sums::default(), &request, Mode::default())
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
            "2 objects (2.0 KiB) were deleted since 2026-03-02T12:00:00Z and will be restored.\n\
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
            "2 objects (2.0 KiB) were deleted since 2026-03-02T12:00:00Z and will be restored.\n"
        );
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
