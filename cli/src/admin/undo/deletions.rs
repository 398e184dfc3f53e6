//! Finds the times of an accident in the history, and shows the menu. The node chooses its bursts.

use mews_admin_api::{
    api::{DeletionBurst, HistoryEntry, ListHistoryRequest, ListHistoryResponse, UndoRequest},
    call,
};
use mews_base::{date, plural::format_count, time::Timestamp};
use mews_cluster::history::{ActorKind, EntryKind};

use super::{
    advice::format_undo,
    overwrites::advise_on_overwrites,
    plan::{advise_on_prefix, describe_prefix},
};
use crate::{
    admin::{
        Client, Failure,
        confirm::{abort, ask_for_line, can_ask},
        value::format_time,
    },
    client::wall_clock,
    page::Page,
    terminal,
    times::format_with_age,
};

pub(super) const UNKNOWN_START: &str =
    "The start of these deletions is no longer in the history, so they may have begun earlier.";

const SINCE_ADVICE: &str = "add --since with a time before the deletion, such as --since 2h";

/// The `--since` and the `--until` of an undo.
#[derive(Clone, Debug)]
pub(super) struct Period {
    pub since: String,
    pub until: Option<String>,
    /// See [`DeletionBurst::is_start_unknown`].
    pub is_start_unknown: bool,
}

/// The `--since` that covers a deletion at this time.
pub fn subtract_margin(deleted_at: Timestamp) -> String {
    format_time(&date::to_iso8601(deleted_at.before(DeletionBurst::MARGIN)))
}

/// The work of a lifecycle rule is no accident, and an undo leaves it alone.
pub(super) fn may_be_accident(entry: &HistoryEntry) -> bool {
    entry.kind == EntryKind::Deletion.name() && entry.actor_kind != ActorKind::Lifecycle.name()
}

/// The largest bursts that match a filter, and then the newest.
pub(super) fn fetch_bursts(
    client: &Client,
    filter: &ListHistoryRequest,
) -> Result<ListHistoryResponse, Failure> {
    let request = ListHistoryRequest { before: None, bursts: true, ..filter.clone() };
    client.post(call::ListHistory, &request)?.parse()
}

/// Lets the operator choose among the deletions in a bucket.
pub(super) fn ask_for_period(client: &Client, wanted: &UndoRequest) -> Result<Period, Failure> {
    let bucket = wanted.bucket.as_deref().unwrap_or_default();
    let prefix = wanted.prefix.as_deref();
    if !can_ask() {
        return Err(Failure::usage(SINCE_ADVICE));
    }
    let filter = ListHistoryRequest {
        bucket: Some(bucket.to_owned()),
        prefix: prefix.map(str::to_owned),
        ..ListHistoryRequest::default()
    };
    let history = fetch_bursts(client, &filter).map_err(|failure| {
        Failure::Failed(format!("cannot read the history: {failure}\nInstead, {SINCE_ADVICE}"))
    })?;
    let ListHistoryResponse { bursts, warnings, expiries, .. } = history;
    terminal::print_to_stderr(&warnings.iter().fold(Page::new(), Page::warning));
    let place = format!("{bucket}{}", describe_prefix(prefix));
    let expiries = expiries.map(|expiries| describe_expiries(expiries, bucket, wanted));
    let overwrites = advise_on_overwrites(bucket, prefix);
    if bursts.is_empty() {
        if let Some(line) = expiries {
            return Err(Failure::Usage(format!(
                "the history shows only lifecycle expirations in {place}\n{line}\n{overwrites}"
            )));
        }
        let mut lines = vec![format!("the history shows no deletions in {place}; {SINCE_ADVICE}")];
        lines.extend(prefix.map(|prefix| advise_on_prefix(bucket, prefix)));
        lines.push(overwrites);
        return Err(Failure::Usage(lines.join("\n")));
    }
    let heading = Page::new().line(format!("Largest and most recent deletions in {place}:"));
    let menu = heading.lines(format_bursts(&bursts)).lines(expiries).line(overwrites);
    terminal::print_to_stderr(&menu);
    loop {
        let answer = ask_for_line("Undo which one? ").ok_or_else(abort)?;
        let index = answer.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        if let Some(burst) = index.and_then(|index| bursts.get(index)) {
            return Ok(Period {
                since: burst.since.clone(),
                until: Some(burst.until.clone()),
                is_start_unknown: burst.is_start_unknown,
            });
        }
        terminal::print_message(&format!("Enter a number from 1 to {}.", bursts.len()));
    }
}

fn describe_expiries(expiries: DeletionBurst, bucket: &str, wanted: &UndoRequest) -> String {
    let DeletionBurst { entry, since, until, is_start_unknown } = expiries;
    let objects = format_count(entry.count.unwrap_or(1), "object", "objects");
    let loss =
        if is_start_unknown { ", and possibly more that require an earlier --since" } else { "" };
    let request = UndoRequest {
        since,
        until: Some(until),
        as_deleted: true,
        overwrite: false,
        ..wanted.clone()
    };
    format!(
        "Expired by lifecycle rules: {objects}{loss}. To undo all deletions in that period, remove \
         the rule and run: {}",
        format_undo(bucket, &request)
    )
}

fn format_bursts(bursts: &[DeletionBurst]) -> Vec<String> {
    // The times have one format, so their texts sort like them.
    let newest = bursts.iter().map(|burst| &burst.entry.time).max();
    let lines = bursts.iter().zip(1..).map(|(burst, number)| {
        let mark = if Some(&burst.entry.time) == newest { "  (newest)" } else { "" };
        let loss = if burst.is_start_unknown { "  (start no longer in the history)" } else { "" };
        format!("  {number}  {}{mark}{loss}", format_deletions(&burst.entry))
    });
    lines.collect()
}

fn format_deletions(group: &HistoryEntry) -> String {
    let first_time = group.first_time.as_ref().unwrap_or(&group.time);
    let key = group.key.as_deref().unwrap_or_default();
    let objects = match (group.count, count_minutes(first_time, &group.time)) {
        (None, _) => format!("{key:?}"),
        (Some(count), None | Some(0)) => format!("{count} objects, such as {key:?}"),
        (Some(count), Some(minutes)) => {
            let length = format_count(minutes, "minute", "minutes");
            format!("{count} objects in {length}, such as {key:?}")
        }
    };
    let actor = match group.actor_name.as_ref().or(group.actor_id.as_ref()) {
        Some(actor) => format!("by {actor:?}"),
        None => "unsigned".to_owned(),
    };
    format!("{}  {objects}  {actor}", format_with_age(first_time, Some(wall_clock())))
}

fn count_minutes(first_time: &str, last_time: &str) -> Option<u64> {
    let first = date::parse_iso8601(first_time.as_bytes())?;
    let last = date::parse_iso8601(last_time.as_bytes())?;
    Some(last.0.saturating_sub(first.0) / 60_000)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::value::sample;

    #[test]
    fn line_on_expiries_has_their_number_and_a_command_that_overwrites_nothing() {
        let expiries = json!({ "entry": { "count": 35 }, "since": "A", "until": "B" });
        let wanted = sample(&json!({ "prefix": "logs/", "overwrite": true }));
        let line = describe_expiries(sample(&expiries), "files", &wanted);
        assert!(line.contains("35 objects."), "{line}");
        assert!(line.ends_with("mews undo files --since A --until B --as-deleted --prefix logs/"));
    }
}
