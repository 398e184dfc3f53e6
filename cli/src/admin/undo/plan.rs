//! The plan of an undo in sentences.

use mews_admin_api::api::{
    ObjectCount, ReturningObject, UndoGapKind, UndoRequest, UndoTargetState,
};
use mews_base::shell;
use mews_cluster::placement::explain::BinarySize;

use super::{advice::format_undo, pages::Sums};
use crate::{
    admin::value::{format_count, format_time},
    page::Page,
};

fn count_objects(number: u64) -> String {
    format_count(number, "object", "objects")
}

fn format_amount(count: ObjectCount) -> String {
    format!("{}, {}", count_objects(count.objects), BinarySize(count.bytes))
}

pub(super) fn describe_plan(plan: &Sums, request: &UndoRequest) -> Page {
    Page::new()
        .lines(describe_changes(plan, request))
        .lines(describe_exceptions(plan))
        .lines(describe_rewrites(plan, request))
        .lines(describe_quota(plan))
        .lines(describe_limits(plan, request))
}

/// A line of `--dry-run`.
pub(super) fn format_returning(object: &ReturningObject) -> String {
    let sign = if object.is_overwritten { '~' } else { '+' };
    let written = format_time(&object.last_modified);
    let remark = if object.is_short_lived { ", created after --since" } else { "" };
    format!("{sign} {} ({}, from {written}{remark})", object.key, BinarySize(object.size))
}

pub(super) fn describe_no_work(plan: &Sums) -> &'static str {
    if plan.rewritten > 0 {
        "Nothing comes back with this --since. For the overwritten objects, see the command above."
    } else if plan.overwritten.objects + plan.exposed > 0 {
        "Nothing comes back without the flags that are named above."
    } else {
        "There is nothing to bring back."
    }
}

fn has_returning_objects(plan: &Sums, request: &UndoRequest) -> bool {
    plan.deleted.objects > 0 || (request.overwrite && plan.overwritten.objects > 0)
}

/// The objects that come back, and their bucket.
fn describe_changes(plan: &Sums, request: &UndoRequest) -> Vec<String> {
    let since = format_time(&request.since);
    let mut lines = Vec::new();
    if plan.deleted.objects > 0 {
        let amount = format_amount(plan.deleted);
        lines.push(format!("Deleted since {since}: {amount}. They come back."));
    } else {
        lines.push(format!("Deleted since {since}: nothing to bring back."));
    }
    if plan.short_lived.objects > 0 {
        lines.push(format!(
            "Of these, created since then: {}. They may include temporary files and locks.",
            format_amount(plan.short_lived)
        ));
    }
    if plan.overwritten.objects > 0 {
        let fate = if request.overwrite {
            "Their earlier contents come back."
        } else {
            "They stay as they are; --overwrite brings back their earlier contents."
        };
        lines.push(format!("Overwritten since then: {}. {fate}", format_amount(plan.overwritten)));
    }
    let name = &plan.target.name;
    let has_objects = has_returning_objects(plan, request);
    if has_objects && plan.target.state == UndoTargetState::Existing {
        lines.push(format!("They go into the bucket {name}. Nothing is replaced there."));
    }
    if has_objects && plan.target.id.is_none() {
        lines.push(format!("The bucket {name} is created: private, and without permissions."));
    }
    lines
}

/// The objects that do not come back, or not as they last were.
fn describe_exceptions(plan: &Sums) -> Vec<String> {
    let last_deletion = match &plan.last_earlier_deletion {
        Some(time) => format!("The last of these deletions was at {}. ", format_time(time)),
        None => String::new(),
    };
    let earlier = format!("{last_deletion}For them, use an earlier --since.");
    let fate_of_written = if plan.has_trash {
        "They stay."
    } else {
        "They stay. Any object under a day old that they have replaced cannot come back."
    };
    let exceptions = [
        (plan.too_new, "In neither the trash nor a snapshot", "They are listed above."),
        (plan.written, "New since then", fate_of_written),
        (
            plan.outdated,
            "Changed since then, before their deletion",
            "They come back as they were before. For their last contents, use a later --since.",
        ),
        (plan.deleted_earlier, "Deleted before then", earlier.as_str()),
        (
            plan.expired,
            "Expired by a lifecycle rule",
            "They do not come back. If the rule is a mistake, remove it first.",
        ),
        (plan.public_acls, "With a public ACL", "They come back private; --allow-access keeps it."),
        (
            plan.exposed,
            "Would get new readers",
            "They are listed above, and come back only with --allow-access, or --to a new bucket.",
        ),
    ];
    let mut lines = Vec::new();
    for (number, label, consequence) in exceptions {
        if number > 0 {
            lines.push(format!("{label}: {}. {consequence}", count_objects(number)));
        }
    }
    lines.extend(plan.public_settings.iter().map(|setting| format!("  The reason: {setting}.")));
    lines
}

/// The objects that did not exist yet at `--since`, and the command that reaches their earlier contents.
fn describe_rewrites(plan: &Sums, request: &UndoRequest) -> Vec<String> {
    let Some(since) = &plan.first_rewrite else { return Vec::new() };
    let bucket = request.bucket.as_deref().unwrap_or(&plan.bucket_id);
    let command = format_undo(bucket, since, request.prefix.as_deref());
    let to = request.to.as_deref().map(|to| format!(" --to {}", shell::quote(to)));
    // An undo replaces no object in another bucket, or in one that it has created again.
    let caveat = if plan.target.state == UndoTargetState::Same {
        "This command also reverts harmless edits after its time; --dry-run lists them"
    } else {
        "If their last contents are back already, this command needs --to with a new bucket"
    };
    vec![
        format!(
            "Created since then, and then overwritten: {}. For their earlier contents, first try \
             a later --since.",
            count_objects(plan.rewritten)
        ),
        format!("{caveat}:"),
        format!("  {command} --overwrite{}", to.unwrap_or_default()),
    ]
}

pub(super) fn describe_quota(plan: &Sums) -> Option<String> {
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
        "A quota is too small by {}, so some objects will be refused. Raise it with `mews bucket \
         set-quotas`, or with `mews key set-quotas` for the bucket's owner.",
        lacking.join(" and ")
    ))
}

fn describe_limits(plan: &Sums, request: &UndoRequest) -> Vec<String> {
    let since = request.since.as_str();
    let mut lines = Vec::new();
    if !plan.has_trash && has_returning_objects(plan, request) {
        let line = "An object that was changed after its last daily snapshot may come back with \
                    its earlier contents.";
        lines.push(line.to_owned());
    }
    if plan.is_shortened {
        let line = "A nearly full disk has shortened the undo, so some objects may have lost their \
                    data.";
        lines.push(line.to_owned());
    }
    // The times have one format, so their texts sort like them.
    if let Some(oldest) = plan.oldest_snapshot.as_deref().filter(|oldest| *oldest > since)
        && !is_in_trash_before(plan, oldest)
    {
        let oldest = format_time(oldest);
        lines.push(format!(
            "The oldest snapshot is from {oldest}. Earlier deletions cannot be undone."
        ));
    }
    if plan.has_versions {
        lines.push("Only the current version of each object comes back.".to_owned());
    }
    lines
}

/// Whether the trash reaches further back than this time.
fn is_in_trash_before(plan: &Sums, time: &str) -> bool {
    let mut beginnings = plan.gaps.iter().filter(|gap| gap.kind == UndoGapKind::NotKept);
    plan.has_trash && beginnings.all(|gap| gap.until.as_deref().is_some_and(|until| until < time))
}

pub(super) fn format_access_question(plan: &Sums) -> String {
    let mut effects = Vec::new();
    if plan.public_acls > 0 {
        effects.push(format!("keep the public ACL of {}", count_objects(plan.public_acls)));
    }
    if plan.exposed > 0 {
        effects.push(format!("bring back {} for new readers", count_objects(plan.exposed)));
    }
    format!("Give access: {}?", effects.join(", and "))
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
        describe_plan(&plan, &UndoRequest { since, ..UndoRequest::default() })
            .render(Screen::default())
    }

    #[test]
    fn plain_plan_has_the_objects_and_the_limit_of_snapshots() {
        let text = render_plan(&json!({
            "target": { "name": "photos", "id": "ab", "state": "same" },
            "deleted": { "objects": 2, "bytes": 2048 }, "oldestSnapshot": "2026-03-01T03:00:00.000Z",
        }));
        assert_eq!(
            text,
            "Deleted since 2026-03-02T12:00:00Z: 2 objects, 2.0 KiB. They come back.\n\
             An object that was changed after its last daily snapshot may come back with its \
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
            "Deleted since 2026-03-02T12:00:00Z: 2 objects, 2.0 KiB. They come back.\n\
             New since then: 3 objects. They stay.\n"
        );
    }

    #[test]
    fn later_time_is_advised_with_its_milliseconds_prefix_and_target() {
        let first_rewrite = Some("2026-03-02T13:00:00.250Z".to_owned());
        let plan = Sums { rewritten: 2, first_rewrite, ..Sums::default() };
        let [bucket, prefix, to] = ["photos", "a b/", "rescue"].map(|it| Some(it.to_owned()));
        let request = UndoRequest { bucket, prefix, to, ..UndoRequest::default() };
        assert_eq!(
            describe_rewrites(&plan, &request)[2],
            "  mews undo photos --since 2026-03-02T13:00:00.250Z --prefix 'a b/' --overwrite --to \
             rescue"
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
        }));
        let parts = [
            "2 objects, 0 B. They come back.",
            "--overwrite brings back",
            "The bucket photos is created",
            "nor a snapshot: 1 object.",
            "New since then: 9 objects. They stay. Any object under a day old",
            "before their deletion: 4 objects",
            "5 objects. The last of these deletions was at 2026-03-02T11:59:00Z",
            "lifecycle rule: 6 objects",
            "public ACL: 7 objects",
            "new readers: 8 objects",
            "it is a website",
            "its earlier contents",
            "nearly full disk",
            "oldest snapshot is from 2026-03-03T03:00:00Z",
            "current version",
        ];
        assert_eq!(text.lines().count(), parts.len(), "{text}");
        for (line, part) in text.lines().zip(parts) {
            assert!(line.contains(part), "`{line}` lacks `{part}`");
        }
    }
}
