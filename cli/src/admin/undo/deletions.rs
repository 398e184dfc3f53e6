//! Finds the time of an accident in the history, which joins the deletions of one actor into groups.

use std::time::Duration;

use mews_admin_api::{
    api::{HistoryEntry, ListHistoryRequest},
    call,
};
use mews_base::{date, time::Timestamp};
use mews_cluster::history::{ActorKind, EntryKind};

use crate::{
    admin::{
        Client, Failure,
        confirm::{abort, ask_for_line, can_ask},
        value::{format_count, format_time},
    },
    page::Page,
    terminal,
};

/// The deletions of a request can be older than its entry in the history, and clocks differ.
const MARGIN: Duration = Duration::from_secs(60);

const CHOICES_MAX: usize = 5;

const SINCE_ADVICE: &str = "add --since with a time before the deletion, such as --since 2h";

/// The `--since` that covers a deletion at this time.
pub fn subtract_margin(deleted_at: Timestamp) -> String {
    format_time(&date::to_iso8601(deleted_at.before(MARGIN)))
}

/// The `--since` that covers all deletions of a group.
pub(super) fn find_since(group: &HistoryEntry) -> Option<String> {
    let first_time = group.first_time.as_ref().unwrap_or(&group.time);
    date::parse_iso8601(first_time.as_bytes()).map(subtract_margin)
}

/// The work of a lifecycle rule is no accident, and an undo leaves it alone.
pub(super) fn may_be_accident(entry: &HistoryEntry) -> bool {
    entry.kind == EntryKind::Deletion.name() && entry.actor_kind != ActorKind::Lifecycle.name()
}

/// The groups of deletions that match a filter, oldest first.
pub(super) fn list_groups(
    client: &Client,
    filter: ListHistoryRequest,
) -> Result<Vec<HistoryEntry>, Failure> {
    let request = ListHistoryRequest {
        kind: Some(EntryKind::Deletion.name().to_owned()),
        before: None,
        limit: Some(ListHistoryRequest::LIMIT_MAX),
        group: true,
        ..filter
    };
    let mut groups = client.post(call::ListHistory, &request)?.parse()?.entries;
    groups.retain(may_be_accident);
    Ok(groups)
}

/// Lets the operator choose among the last deletions in a bucket. Returns the `--since` for the choice.
pub(super) fn ask_for_time(client: &Client, bucket: &str) -> Result<String, Failure> {
    if !can_ask() {
        return Err(Failure::usage(SINCE_ADVICE));
    }
    let filter = ListHistoryRequest { bucket: Some(bucket.to_owned()), ..Default::default() };
    let groups = list_groups(client, filter).map_err(|failure| {
        Failure::Failed(format!("cannot read the history: {failure}\nInstead, {SINCE_ADVICE}"))
    })?;
    let choices: Vec<&HistoryEntry> = groups.iter().rev().take(CHOICES_MAX).collect();
    if choices.is_empty() {
        return Err(Failure::Usage(format!(
            "the history has no deletion in {bucket}; {SINCE_ADVICE}"
        )));
    }
    let lines = choices.iter().enumerate().map(|(at, group)| format_choice(at + 1, group));
    let heading = Page::new().line(format!("The last deletions in {bucket}:"));
    terminal::print_to_stderr(&heading.lines(lines));
    loop {
        let answer = ask_for_line("Undo which one, with all later ones? ").ok_or_else(abort)?;
        let index = answer.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        if let Some(group) = index.and_then(|index| choices.get(index)) {
            return find_since(group).ok_or_else(|| Failure::usage(SINCE_ADVICE));
        }
        terminal::print_message(&format!("Enter a number from 1 to {}.", choices.len()));
    }
}

fn format_choice(number: usize, group: &HistoryEntry) -> String {
    let time = format_time(group.first_time.as_ref().unwrap_or(&group.time));
    let objects = match (group.count, &group.key) {
        (None, Some(key)) => format!("{key:?}"),
        (count, _) => format_count(count.unwrap_or(1), "object", "objects"),
    };
    let actor = match group.actor_name.as_ref().or(group.actor_id.as_ref()) {
        Some(actor) => format!("by {actor:?}"),
        None => "unsigned".to_owned(),
    };
    format!("  {number}  {time}  {objects}  {actor}")
}
