//! Tells how to undo a deletion, but only where that can work.

use mews_admin_api::{
    api::{
        GetClusterStatusResponse, HistoryEntry, ListHistoryRequest, OmissionReason, UndoPage,
        UndoRequest, UndoResp,
    },
    call,
    node_names::NodeNames,
};
use mews_base::shell;

use super::deletions::{
    Choice, UNKNOWN_START, cover_group, fetch_bursts, list_groups, may_be_accident,
};
use crate::admin::{Client, Failure, find::fetch_status, value::format_time};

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
    let way = if undo.is_available {
        ": `mews undo BUCKET`."
    } else {
        " with `mewsd export --at`. `mews undo` needs 0.6.0 on all nodes."
    };
    let mut line = format!("Deletions since {} can be undone{way}", format_time(since));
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
    choose_advice(client, fetch_reach(client).as_ref(), accident, None)
}

/// The advice below the entries that `mews history` shows for a filter.
pub fn advise_after_history(
    client: &Client,
    filter: &ListHistoryRequest,
    shown: &[HistoryEntry],
) -> Vec<String> {
    let Some(last) = shown.iter().rfind(|entry| may_be_accident(entry)) else { return Vec::new() };
    let reach = fetch_reach(client);
    // Groups have no cursor, so the time of the last entry stands for `--before`.
    let until = Some(last.time.clone());
    let filter = ListHistoryRequest { until, ..filter.clone() };
    let choice = if let Ok(Some(menu)) = fetch_bursts(client, &filter) {
        menu.choices.into_iter().next()
    } else {
        // A node before 0.6.0 makes no groups either.
        let groups = list_groups(client, filter.clone()).unwrap_or_else(|_| shown.to_vec());
        select_largest(&groups, reach.as_ref().and_then(find_oldest_time)).and_then(cover_group)
    };
    let Some(Choice { deletions, period }) = choice else { return Vec::new() };
    let Some(bucket_id) = &deletions.bucket_id else { return Vec::new() };
    let accident = Accident {
        bucket_id,
        bucket_name: deletions.bucket.as_deref(),
        since: &period.since,
        prefix: filter.key.as_deref().or(filter.prefix.as_deref()),
    };
    let mut lines = choose_advice(client, reach.as_ref(), accident, period.until.as_deref());
    if period.is_start_unknown && !lines.is_empty() {
        lines.push(format!(
            "{UNKNOWN_START} To find the start, run `mews undo` without --since and --until."
        ));
    }
    lines
}

/// `None` if the token may not read the status.
fn fetch_reach(client: &Client) -> Option<UndoResp> {
    fetch_status(client).ok()?.undo
}

/// Deletions from this time on are in a snapshot or in the trash.
fn find_oldest_time(reach: &UndoResp) -> Option<&str> {
    [&reach.since, &reach.trash_since].into_iter().flatten().map(String::as_str).min()
}

/// The last deletion is often harmless, such as that of a lock file. Of equal groups, the first is
/// chosen, because its undo covers the later ones.
fn select_largest<'a>(
    groups: &'a [HistoryEntry],
    oldest_time: Option<&str>,
) -> Option<&'a HistoryEntry> {
    // The times have one format, so their texts sort like them.
    let is_reached = |group: &HistoryEntry| oldest_time.is_none_or(|at| at <= group.time.as_str());
    let candidates = groups.iter().filter(|group| may_be_accident(group) && is_reached(group));
    candidates.rev().max_by_key(|group| group.count.unwrap_or(1))
}

fn choose_advice(
    client: &Client,
    reach: Option<&UndoResp>,
    accident: Accident<'_>,
    until: Option<&str>,
) -> Vec<String> {
    if let Some(undo) = reach.filter(|undo| !undo.is_available) {
        return advise_export(undo, accident);
    }
    // The name may mean another bucket by now, or be a local alias.
    for bucket in accident.bucket_name.into_iter().chain([accident.bucket_id]) {
        let mut request = UndoRequest {
            as_deleted: true,
            bucket: Some(bucket.to_owned()),
            since: accident.since.to_owned(),
            until: until.map(str::to_owned),
            prefix: accident.prefix.map(str::to_owned),
            dry_run: true,
            ..UndoRequest::default()
        };
        let mut answer = client.post(call::UndoDeletions, &request);
        if matches!(answer, Err(Failure::Api { status: 400, .. })) {
            // A node before 0.9.0 refuses the field.
            request.as_deleted = false;
            answer = client.post(call::UndoDeletions, &request);
        }
        let page = answer.and_then(|json| json.parse());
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

fn advise_export(undo: &UndoResp, accident: Accident<'_>) -> Vec<String> {
    if undo.since.as_deref().is_none_or(|oldest| oldest > accident.since) {
        return Vec::new();
    }
    format_export(accident.bucket_id, accident.since)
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
    if let Some(to) = &request.to {
        command += &format!(" --to {}", shell::quote(to));
    }
    command
}

/// The flags that select the same versions again. An age such as `2h` would mean a later time by then.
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

/// Names no node: the one with the oldest snapshot may have been off, and lack most objects.
pub(super) fn format_export(bucket: &str, since: &str) -> Vec<String> {
    let introduction = "`mews undo` needs 0.6.0 on all nodes. Until then, run these commands with \
                        a new directory DIR, on a node that was up during the day before the \
                        deletion:";
    vec![
        introduction.to_owned(),
        format!("  mewsd export DIR --at {since} --bucket {}", shell::quote(bucket)),
        "  mews restore DIR".to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::admin::value::sample;

    const OLDEST: &str = "2026-03-02T03:00:00.000Z";

    #[test]
    fn status_names_the_way_that_works() {
        let describe = |undo: Value| {
            let nodes = json!([{ "id": "aa", "hostname": "attic" }]);
            describe_reach(&sample(&json!({ "nodes": nodes, "undo": undo }))).unwrap_or_default()
        };
        assert_eq!(
            describe(json!({ "trashSince": OLDEST, "trashBytes": 12, "isAvailable": true })),
            "Deletions since 2026-03-02T03:00:00Z can be undone: `mews undo BUCKET`."
        );
        let later = "2026-03-03T00:00:00.000Z";
        for (undo, part) in [
            (json!({ "since": OLDEST, "trashSince": later }), "go back to 2026-03-02T03:00:00Z"),
            (json!({ "since": OLDEST, "isAvailable": true }), "less than a day old may not"),
            (json!({ "since": OLDEST }), "with `mewsd export --at`. `mews undo` needs 0.6.0"),
            (json!({ "since": OLDEST, "nearlyFullNodes": ["aa"] }), "on attic has shortened"),
            (json!({ "trashSince": OLDEST, "hasDroppedEarly": true }), "were purged early"),
            (json!({ "nearlyFullNodes": ["aa"] }), "cannot be undone: a disk on attic"),
        ] {
            let line = describe(undo);
            assert!(line.contains(part), "{line}");
        }
        assert_eq!(describe(json!({ "isAvailable": true })), "");
    }

    #[test]
    fn export_is_advised_only_within_the_reach_of_snapshots() {
        let advise = |oldest: Option<&str>, since: &str| {
            let accident = Accident { bucket_id: "ab", bucket_name: None, since, prefix: None };
            advise_export(&sample(&json!({ "since": oldest })), accident)
        };
        let lines = advise(Some(OLDEST), "2026-03-02T12:00:00Z");
        assert_eq!(lines[1], "  mewsd export DIR --at 2026-03-02T12:00:00Z --bucket ab");
        assert!(advise(Some(OLDEST), "2026-03-01T12:00:00Z").is_empty());
        assert!(advise(None, "2026-03-02T12:00:00Z").is_empty());
    }

    #[test]
    fn advice_takes_the_beginning_of_the_largest_deletion_within_reach() {
        let groups: Vec<HistoryEntry> = sample(&json!([
            { "kind": "deletion", "time": "2026-03-01T10:00:00.000Z", "count": 900 },
            { "kind": "deletion", "time": "2026-03-02T09:00:00.000Z", "count": 800, "actorKind": "lifecycle" },
            { "kind": "deletion", "time": "2026-03-02T10:20:00.000Z", "count": 10, "firstTime": "2026-03-02T10:00:00.500Z" },
            { "kind": "deletion", "time": "2026-03-02T11:00:00.000Z", "count": 10 },
            { "kind": "deletion", "time": "2026-03-02T12:00:00.000Z" },
        ]));
        let choice = select_largest(&groups, Some(OLDEST)).and_then(cover_group).unwrap();
        assert_eq!(choice.period.since, "2026-03-02T09:59:00Z");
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
