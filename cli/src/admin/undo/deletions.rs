//! Finds the times of an accident in the history, and shows the menu. The node chooses its bursts.

use mews_admin_api::{
    api::{DeletionBurst, HistoryEntry, ListHistoryRequest, UndoRequest},
    call,
};
use mews_base::{date, time::Timestamp};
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
        value::{format_count, format_time},
    },
    client::wall_clock,
    page::Page,
    terminal,
    times::format_with_age,
};

/// The length of the menu if the nodes find no bursts.
const GROUPS_MAX: usize = 5;

const NO_BURSTS: &str = "Undoing a single burst of deletions from the menu needs 0.8.0 on all \
                         nodes.";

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

/// Deletions that one undo brings back.
pub(super) struct Choice {
    pub deletions: HistoryEntry,
    pub period: Period,
}

/// The `--since` that covers a deletion at this time.
pub fn subtract_margin(deleted_at: Timestamp) -> String {
    format_time(&date::to_iso8601(deleted_at.before(DeletionBurst::MARGIN)))
}

/// The undo of a group and of all later deletions.
pub(super) fn cover_group(group: &HistoryEntry) -> Option<Choice> {
    let first_time = group.first_time.as_ref().unwrap_or(&group.time);
    let since = subtract_margin(date::parse_iso8601(first_time.as_bytes())?);
    Some(Choice {
        deletions: group.clone(),
        period: Period { since, until: None, is_start_unknown: false },
    })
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

pub(super) struct Menu {
    pub choices: Vec<Choice>,
    /// Sentences about deletions that the choices may lack or include.
    warnings: Vec<String>,
    expiries: Option<DeletionBurst>,
}

/// The largest bursts that match a filter, and then the newest. `None` if a node is older than 0.8.0.
pub(super) fn fetch_bursts(
    client: &Client,
    filter: &ListHistoryRequest,
) -> Result<Option<Menu>, Failure> {
    let request = ListHistoryRequest { before: None, bursts: true, ..filter.clone() };
    let answer = match client.post(call::ListHistory, &request) {
        // An old node refuses the field with 400, and a new one with old peers with 501.
        Err(Failure::Api { status: 400 | 501, .. }) => return Ok(None),
        answer => answer?.parse()?,
    };
    let choices = answer.bursts.into_iter().map(|burst| Choice {
        deletions: burst.entry,
        period: Period {
            since: burst.since,
            until: Some(burst.until),
            is_start_unknown: burst.is_start_unknown,
        },
    });
    Ok(Some(Menu {
        choices: choices.collect(),
        warnings: answer.warnings,
        expiries: answer.expiries,
    }))
}

fn fetch_menu(client: &Client, filter: ListHistoryRequest) -> Result<Menu, Failure> {
    if let Some(menu) = fetch_bursts(client, &filter)? {
        return Ok(menu);
    }
    let groups = list_groups(client, filter)?;
    let choices = groups.iter().rev().filter_map(cover_group).take(GROUPS_MAX).collect();
    Ok(Menu { choices, warnings: vec![NO_BURSTS.to_owned()], expiries: None })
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
    let Menu { choices, warnings, expiries } = fetch_menu(client, filter).map_err(|failure| {
        Failure::Failed(format!("cannot read the history: {failure}\nInstead, {SINCE_ADVICE}"))
    })?;
    terminal::print_to_stderr(&warnings.iter().fold(Page::new(), Page::warning));
    let place = format!("{bucket}{}", describe_prefix(prefix));
    let expiries = expiries.map(|expiries| describe_expiries(expiries, bucket, wanted));
    let overwrites = advise_on_overwrites(bucket, prefix);
    let Some(first) = choices.first() else {
        if let Some(line) = expiries {
            return Err(Failure::Usage(format!(
                "the history shows only lifecycle expirations in {place}\n{line}\n{overwrites}"
            )));
        }
        let mut lines = vec![format!("the history shows no deletions in {place}; {SINCE_ADVICE}")];
        lines.extend(prefix.map(|prefix| advise_on_prefix(bucket, prefix)));
        lines.push(overwrites);
        return Err(Failure::Usage(lines.join("\n")));
    };
    let (heading, question) = match first.period.until {
        Some(_) => ("Largest and most recent deletions", "Undo which one? "),
        None => ("Most recent deletions", "Undo which one (and all later ones)? "),
    };
    let heading = Page::new().line(format!("{heading} in {place}:"));
    let menu = heading.lines(format_choices(&choices)).lines(expiries).line(overwrites);
    terminal::print_to_stderr(&menu);
    loop {
        let answer = ask_for_line(question).ok_or_else(abort)?;
        let index = answer.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        if let Some(choice) = index.and_then(|index| choices.get(index)) {
            return Ok(choice.period.clone());
        }
        terminal::print_message(&format!("Enter a number from 1 to {}.", choices.len()));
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

fn format_choices(choices: &[Choice]) -> Vec<String> {
    // The times have one format, so their texts sort like them.
    let newest = choices.iter().map(|choice| &choice.deletions.time).max();
    let lines = choices.iter().zip(1..).map(|(Choice { deletions, period }, number)| {
        let mark = if Some(&deletions.time) == newest { "  (newest)" } else { "" };
        let loss = if period.is_start_unknown { "  (start no longer in the history)" } else { "" };
        format!("  {number}  {}{mark}{loss}", format_deletions(deletions))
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
