//! Tells how to undo a deletion, but only where that can work.

use mews_admin_api::{
    api::{
        GetClusterStatusResponse, HistoryEntry, ListHistoryRequest, OmissionReason, UndoPage,
        UndoRequest,
    },
    call,
    node_names::NodeNames,
};
use mews_base::shell;

use super::deletions::{UNKNOWN_START, fetch_bursts, may_be_accident};
use crate::admin::{Client, value::format_time};

/// A deletion that the operator may want to undo.
#[derive(Clone, Copy, Debug)]
pub struct Accident<'a> {
    pub bucket_id: &'a str,
    pub bucket_name: Option<&'a str>,
    /// A time before the deletion.
    pub since: &'a str,
    pub prefix: Option<&'a str>,
}

/// The line of `mews status`. There is none until a daily snapshot or the trash keeps deleted data.
pub fn describe_reach(status: &GetClusterStatusResponse) -> Option<String> {
    let undo = status.undo.as_ref()?;
    if undo.is_off {
        return Some("The undo is off. Turn it on with: mews settings undo 4d".to_owned());
    }
    let names = NodeNames::from_answer(status);
    let full: Vec<String> = undo.nearly_full_nodes.iter().map(|id| names.get(id)).collect();
    let full = full.join(", ");
    let Some(since) = undo.trash_since.as_ref().or(undo.since.as_ref()) else {
        if full.is_empty() {
            return None;
        }
        return Some(format!("Deletions cannot be undone: a disk on {full} is nearly full."));
    };
    let mut line =
        format!("Deletions since {} can be undone: `mews undo BUCKET`.", format_time(since));
    if !full.is_empty() {
        line += &format!(" A nearly full disk on {full} has shortened this period.");
    } else if undo.has_dropped_early {
        line += " Some deleted objects were purged early because space ran out or their records \
                 were damaged.";
    }
    if undo.trash_since.is_none() {
        return Some(line + " Objects that were less than a day old may not be recoverable.");
    }
    if let Some(earlier) = undo.since.as_ref().filter(|earlier| *earlier < since) {
        line += &format!(" Daily snapshots go back to {}.", format_time(earlier));
    }
    Some(line)
}

/// The lines that tell how to undo an accident. They are only a hint, so a failure leaves them out.
pub fn advise_undo(client: &Client, accident: Accident<'_>) -> Vec<String> {
    choose_advice(client, accident, None)
}

/// The advice below the entries that `mews history` shows for a filter.
pub fn advise_after_history(
    client: &Client,
    filter: &ListHistoryRequest,
    shown: &[HistoryEntry],
) -> Vec<String> {
    let Some(last) = shown.iter().rfind(|entry| may_be_accident(entry)) else { return Vec::new() };
    // Groups have no cursor, so the time of the last entry stands for `--before`.
    let until = Some(last.time.clone());
    let filter = ListHistoryRequest { until, ..filter.clone() };
    let Ok(menu) = fetch_bursts(client, &filter) else { return Vec::new() };
    let Some(burst) = menu.bursts.first() else { return Vec::new() };
    let Some(bucket_id) = &burst.entry.bucket_id else { return Vec::new() };
    let accident = Accident {
        bucket_id,
        bucket_name: burst.entry.bucket.as_deref(),
        since: &burst.since,
        prefix: filter.key.as_deref().or(filter.prefix.as_deref()),
    };
    let mut lines = choose_advice(client, accident, Some(&burst.until));
    if burst.is_start_unknown && !lines.is_empty() {
        lines.push(format!(
            "{UNKNOWN_START} To find the start, run `mews undo` without --since and --until."
        ));
    }
    lines
}

fn choose_advice(client: &Client, accident: Accident<'_>, until: Option<&str>) -> Vec<String> {
    // The name may mean another bucket by now, or be a local alias.
    for bucket in accident.bucket_name.into_iter().chain([accident.bucket_id]) {
        let request = UndoRequest {
            as_deleted: true,
            bucket: Some(bucket.to_owned()),
            since: accident.since.to_owned(),
            until: until.map(str::to_owned),
            prefix: accident.prefix.map(str::to_owned),
            dry_run: true,
            ..UndoRequest::default()
        };
        let page = client.post(call::UndoDeletions, &request).and_then(|json| json.parse());
        let Some(page) = page.ok().filter(|page| page.bucket_id == accident.bucket_id) else {
            continue;
        };
        if !is_promising(&page) {
            return Vec::new();
        }
        let command = format_undo(bucket, &request);
        return vec![format!("To restore the objects: {command}")];
    }
    Vec::new()
}

/// Judges by the first page of the plan, because a large bucket has many.
fn is_promising(page: &UndoPage) -> bool {
    let has_new_objects = page.omitted.iter().any(|it| it.reason == OmissionReason::TooNew);
    page.deleted.objects > 0 || (page.next.is_some() && !has_new_objects)
}

/// The command for a request. It never has `--allow-access`: each run asks for that anew.
pub(super) fn format_undo(bucket: &str, request: &UndoRequest) -> String {
    let mut command = format!("mews undo {} {}", shell::quote(bucket), format_times(request));
    if let Some(prefix) = &request.prefix {
        command += &format!(" --prefix {}", shell::quote(prefix));
    }
    if request.overwrite {
        command += " --overwrite";
    }
    if request.keep_restored {
        command += " --keep-restored";
    }
    if let Some(to) = &request.to {
        command += &format!(" --to {}", shell::quote(to));
    }
    command
}

/// The flags that select the same versions again. An age such as `2h` would mean a later time by
/// then.
pub(super) fn format_times(request: &UndoRequest) -> String {
    let mut flags = format!("--since {}", request.since);
    if let Some(until) = &request.until {
        flags += &format!(" --until {until}");
    }
    if request.as_deleted {
        flags += " --as-deleted";
    }
    flags
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::admin::value::sample;

    const OLDEST: &str = "2026-03-02T03:00:00.000Z";

    #[test]
    fn status_names_the_reach_of_the_undo() {
        let describe = |undo: Value| {
            let nodes = json!([{ "id": "aa", "hostname": "attic", "displayName": "attic" }]);
            describe_reach(&sample(&json!({ "nodes": nodes, "undo": undo }))).unwrap_or_default()
        };
        assert_eq!(
            describe(json!({ "trashSince": OLDEST, "trashBytes": 12 })),
            "Deletions since 2026-03-02T03:00:00Z can be undone: `mews undo BUCKET`."
        );
        let later = "2026-03-03T00:00:00.000Z";
        for (undo, part) in [
            (json!({ "since": OLDEST, "trashSince": later }), "go back to 2026-03-02T03:00:00Z"),
            (json!({ "since": OLDEST }), "less than a day old may not"),
            (json!({ "since": OLDEST, "nearlyFullNodes": ["aa"] }), "on attic has shortened"),
            (json!({ "trashSince": OLDEST, "hasDroppedEarly": true }), "were purged early"),
            (json!({ "nearlyFullNodes": ["aa"] }), "cannot be undone: a disk on attic"),
        ] {
            let line = describe(undo);
            assert!(line.contains(part), "{line}");
        }
        assert_eq!(describe(json!({})), "");
    }

    #[test]
    fn large_bucket_of_new_objects_gets_no_advice() {
        let too_new = json!([{ "reason": "too-new" }]);
        for (page, expected) in [
            (json!({ "deleted": { "objects": 1 }, "omitted": too_new }), true),
            (json!({ "next": "ab" }), true),
            (json!({ "next": "ab", "omitted": too_new }), false),
            (json!({}), false),
        ] {
            assert_eq!(is_promising(&sample(&page)), expected, "{page}");
        }
    }
}
