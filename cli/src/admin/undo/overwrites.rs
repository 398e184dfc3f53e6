//! The lines about the overwrites that an undo leaves in place, and the commands that revert them.

use mews_admin_api::api::{OverwriteHour, UndoRequest, UndoSums, UndoTargetState};
use mews_base::{plural::format_count, shell};

use super::advice::format_undo;

const ADVICE: &str = "If you suspect ransomware, open the objects below and run the first command \
                      whose object is damaged, which also reverts later edits and deletions:";

/// The commands are aligned in a column behind their labels. A label above this length is ignored
/// for that, so that one long key does not push all commands to the right.
const LABEL_WIDTH_MAX: usize = 50;

/// Tells how to find overwritten objects. The menu of deletions needs this line, because it is
/// built from the history, which does not record overwrites.
pub(super) fn advise_on_overwrites(bucket: &str, prefix: Option<&str>) -> String {
    let prefix = prefix.map_or_default(|it| format!(" --prefix {}", shell::quote(it)));
    format!(
        "For overwritten objects, run: mews undo {} --since 0s{prefix} --dry-run",
        shell::quote(bucket)
    )
}

/// The lines of a plan about the overwrites that stay, with a command for each selected hour. A dry
/// run lists all hours with overwrites, and also says if there are none.
pub(super) fn describe_planned(
    plan: &UndoSums,
    request: &UndoRequest,
    is_dry_run: bool,
) -> Vec<String> {
    let kept = &plan.kept_overwrites;
    match kept.count_objects() {
        0 if is_dry_run => describe_absence(plan),
        0 => Vec::new(),
        _ => {
            let hours =
                if is_dry_run { kept.list_hours() } else { kept.select_hours(&request.since) };
            // Empty lines set this part off from the plan and from the question.
            let mut lines =
                vec![String::new(), format!("{}.", plan.describe_kept_overwrites(true))];
            lines.extend(list_commands(plan, request, &hours));
            lines.push(String::new());
            lines
        }
    }
}

/// The lines about the overwrites that remain after the undo has run. `request` is the request of
/// the plan.
pub(super) fn describe_remaining(
    work: &UndoSums,
    plan: &UndoSums,
    request: &UndoRequest,
) -> Vec<String> {
    if work.kept_overwrites.count_objects() == 0 {
        return Vec::new();
    }
    let sentence = work.describe_kept_overwrites(false);
    // The commands that the plan has printed are outdated in two cases, and are then printed anew.
    // If the undo has created the bucket, they could replace nothing in it. If objects waited for
    // the question about access, the plan has not counted those.
    let are_commands_outdated = plan.target.id.is_none() || plan.exposed > 0;
    if !are_commands_outdated && !plan.kept_overwrites.list_hours().is_empty() {
        return vec![format!("{sentence}; see the commands above.")];
    }
    let mut lines = vec![format!("{sentence}.")];
    lines.extend(list_commands(work, request, &work.kept_overwrites.select_hours(&request.since)));
    lines
}

/// Says that the plan has found no overwrites, which does not prove that the objects are sound. If
/// an undo has recreated the bucket, its name and a recent `--since` select the new bucket, which
/// has no earlier versions. An empty plan therefore tells how to select the old one.
fn describe_absence(plan: &UndoSums) -> Vec<String> {
    let mut lines = vec![format!("{}.", plan.describe_kept_overwrites(true))];
    let changes = plan.deleted.objects + plan.overwritten.objects + plan.deleted_earlier;
    if changes == 0 && plan.target.state == UndoTargetState::Same {
        let line = "If an undo has recreated this bucket, omit --since and choose its deletion \
                    from the menu to see earlier overwrites.";
        lines.push(line.to_owned());
    }
    lines
}

/// The advice, and a line for each of these hours.
fn list_commands(sums: &UndoSums, request: &UndoRequest, hours: &[&OverwriteHour]) -> Vec<String> {
    let bucket = request.bucket.as_deref().unwrap_or(&sums.bucket_id);
    let labels: Vec<String> = hours.iter().copied().map(format_label).collect();
    let lengths = labels.iter().map(|label| label.chars().count());
    let width = lengths.filter(|length| *length <= LABEL_WIDTH_MAX).max().unwrap_or_default();
    let mut lines = vec![ADVICE.to_owned()];
    for (hour, label) in hours.iter().zip(&labels) {
        let command = format_undo(bucket, &hour.build_undo(request, &sums.target));
        lines.push(format!("  {label:width$}  {command}"));
    }
    let unlisted = sums.kept_overwrites.list_hours().len() - hours.len();
    if unlisted > 0 {
        let hours = format_count(unlisted, "more hour", "more hours");
        lines.push(format!("  and {hours} (use --dry-run to list them)"));
    }
    lines
}

fn format_label(hour: &OverwriteHour) -> String {
    match hour.objects {
        1 => format!("1 object, {:?}:", hour.key),
        objects => format!("{objects} objects, such as {:?}:", hour.key),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::admin::value::sample;

    /// One page with these numbers of objects in the hours from 01:00 on.
    fn sum_hours(target: &Value, counts: &[u64]) -> UndoSums {
        let hours = counts.iter().zip(1..).map(|(objects, hour)| {
            let first = format!("2026-03-02T{hour:02}:00:00.250Z");
            json!({ "objects": objects, "first": first, "key": "a\"b" })
        });
        let mut sums = UndoSums::default();
        let hours = Vec::from_iter(hours);
        sums.add_page(sample(&json!({ "target": target, "keptOverwrites": hours })));
        sums
    }

    fn build_request() -> UndoRequest {
        sample(&json!({
            "bucket": "photos", "prefix": "a b/", "asDeleted": true, "allowAccess": true,
            "since": "2026-03-02T12:00:00.000Z", "until": "2026-03-02T13:00:00.000Z",
        }))
    }

    #[test]
    fn command_of_an_hour_has_only_the_exact_time_and_the_prefix() {
        let plan = sum_hours(&json!({ "id": "ab", "state": "same" }), &[25, 1]);
        let expected = [
            "",
            "26 objects will keep contents that replaced earlier ones.",
            ADVICE,
            "  25 objects, such as \"a\\\"b\":  mews undo photos --since 2026-03-02T01:00:00.250Z \
             --prefix 'a b/' --overwrite --keep-restored",
            "  1 object, \"a\\\"b\":            mews undo photos --since 2026-03-02T02:00:00.250Z \
             --prefix 'a b/' --overwrite --keep-restored",
            "",
        ];
        assert_eq!(describe_planned(&plan, &build_request(), false), expected);
        assert_eq!(
            describe_remaining(&plan, &plan, &build_request()),
            ["26 objects still have contents that replaced earlier ones; see the commands above."]
        );
    }

    #[test]
    fn only_a_dry_run_lists_more_than_six_hours() {
        let plan = sum_hours(&json!({ "id": "ab", "state": "same" }), &[2; 10]);
        for (is_dry_run, commands) in [(false, 6), (true, 10)] {
            let text = describe_planned(&plan, &build_request(), is_dry_run).join("\n");
            assert_eq!(text.matches("mews undo").count(), commands, "{text}");
            assert_eq!(text.contains("and 4 more hours"), !is_dry_run, "{text}");
        }
    }

    #[test]
    fn work_that_creates_the_bucket_prints_the_commands_again_with_a_new_name() {
        let plan = sum_hours(&json!({ "state": "new" }), &[3]);
        let work = sum_hours(&json!({ "id": "cd", "state": "new" }), &[3]);
        let before = describe_planned(&plan, &build_request(), false).join("\n");
        assert!(before.ends_with("--keep-restored\n"), "{before}");
        let after = describe_remaining(&work, &plan, &build_request()).join("\n");
        assert!(after.ends_with("--keep-restored --to photos-20260302-010000-250"), "{after}");
    }
}
