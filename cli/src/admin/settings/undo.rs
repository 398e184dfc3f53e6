//! The setting `undo`: for how long deletions can be undone. Nodes store it as a hold that is a day
//! longer, because the snapshot with a deleted object may be a day older than the deletion.

use std::{collections::BTreeMap, time::Duration};

use mews_admin_api::{
    api::{PerNode, Refusal},
    call,
};
use mews_base::{size::BinarySize, span};
use mews_cluster::view::Tuning;

use super::{Variables, fetch_variables, send_variable};
use crate::{
    admin::{
        Client, Failure, Output, confirm::require_confirmation, find, format_node_errors,
        undo::describe_pause, value::shorten_id,
    },
    page::Page,
    times,
};

pub(super) const NAME: &str = "undo";

const OFF: &str = "off";
pub(in crate::admin) const HOLD: &str = "metadata-snapshot-hold";
const DAY: Duration = Duration::from_hours(24);

/// Nodes accept a hold of up to 366 days.
const DAYS_MAX: u32 = 365;

/// The variables that can switch the undo off whatever the hold is: each with that value, and with
/// its default.
const SWITCHES: [(&str, &str, &str); 2] =
    [("metadata-daily-snapshot", "off", "on"), ("metadata-snapshots-kept", "0", "2")];

/// The value of the setting at a node with these variables.
pub(super) fn format_value(variables: &Variables) -> Option<String> {
    let hold = read_hold(variables)?;
    Some(if find_obstacle(variables).is_some() { OFF.to_owned() } else { format_hold(hold) })
}

fn read_hold(variables: &Variables) -> Option<Duration> {
    span::parse(variables.get(HOLD)?)
}

/// A variable that switches the undo off, and the value that switches it on.
fn find_obstacle(variables: &Variables) -> Option<(&'static str, &'static str)> {
    let has_value = |name, value| variables.get(name).is_some_and(|it: &String| it == value);
    let (name, _, on) = SWITCHES.into_iter().find(|(name, off, _)| has_value(*name, *off))?;
    Some((name, on))
}

fn format_hold(hold: Duration) -> String {
    if hold.is_zero() {
        OFF.to_owned()
    } else if hold <= DAY {
        "until the next daily snapshot".to_owned()
    } else {
        span::format_duration(hold.saturating_sub(DAY))
    }
}

/// The hold for a value of the setting.
fn parse_hold(value: &str) -> Result<Duration, String> {
    match span::parse(value) {
        None if value == OFF => Ok(Duration::ZERO),
        Some(Duration::ZERO) => Ok(Duration::ZERO),
        Some(_) if value.trim().parse::<u64>().is_ok() => {
            Err(format!("{value} needs a unit, such as {value}d or {value}h"))
        }
        Some(time) if time <= DAY * DAYS_MAX => Ok(times::parse_duration(value)? + DAY),
        Some(_) | None => {
            Err(format!("{NAME} must be {OFF}, or a duration of up to {DAYS_MAX}d, such as 7d"))
        }
    }
}

/// `mews settings undo VALUE`.
pub(super) fn set_undo(
    client: &Client,
    node: &str,
    value: &str,
    yes: bool,
) -> Result<Output, Failure> {
    let hold = parse_hold(value).map_err(Failure::Usage)?;
    let before = fetch_variables(client, node)?;
    if !hold.is_zero() {
        check_daily_snapshots(&before)?;
    }
    let mut pause = Ok(None);
    if let Some(effect) = describe_shortening(&before, hold) {
        pause = find::fetch_status(client).map(|status| describe_pause(&status));
        let effect = warn_of_pause(&pause) + &effect;
        require_confirmation(yes, &client.name_nodes(&effect))?;
    }
    let json = send_variable(client, node, HOLD, &span::format_duration(hold))?;
    let answers = json.parse()?;
    let mut page = Page::new();
    if !answers.success.is_empty() {
        let nodes = join_ids(&answers.success);
        // With `--yes`, no question has warned that this change ends a pause of the expiry, so the
        // result says it.
        if let (Ok(Some(pause)), true) = (&pause, yes) {
            page = page.line(format!("{pause} This change ends that protection on {nodes}."));
        }
        page = page.line(format!("Set {NAME} to {} on {nodes}.", format_hold(hold)));
        if before.success.values().any(|variables| find_obstacle(variables).is_none()) {
            page = page.line(describe_snapshots(hold, fetch_snapshot_bytes(client, node)));
        }
        page = page.lines(describe_side_effect(hold));
    }
    Ok(Output::with_page(json, page).with_failure(format_node_errors(&answers)))
}

/// Asks before `mews worker set` shortens the hold.
pub(in crate::admin) fn confirm_hold(
    client: &Client,
    node: &str,
    hold: Duration,
) -> Result<(), Failure> {
    let effect = match fetch_variables(client, node) {
        Ok(before) => describe_shortening(&before, hold),
        Err(failure) if failure.is_refusal(Refusal::OutOfScope) => {
            Some("This token may not read the current value, so this may shorten the undo".into())
        }
        Err(failure) => return Err(failure),
    };
    let Some(effect) = effect else { return Ok(()) };
    let pause = find::fetch_status(client).map(|status| describe_pause(&status));
    require_confirmation(false, &client.name_nodes(&(warn_of_pause(&pause) + &effect)))
}

/// The sentences that begin the plan of a shorter undo.
fn warn_of_pause(pause: &Result<Option<String>, Failure>) -> String {
    match pause {
        Ok(None) => String::new(),
        Ok(Some(pause)) => format!(
            "{pause} This change ends that protection, so run `mews lost` and any undo that you \
             need first. "
        ),
        Err(reason) => format!("Cannot check whether data is in doubt: {reason}. "),
    }
}

fn join_ids<T>(by_node: &BTreeMap<String, T>) -> String {
    by_node.keys().map(|id| shorten_id(id)).collect::<Vec<_>>().join(", ")
}

fn check_daily_snapshots(nodes: &PerNode<Variables>) -> Result<(), Failure> {
    for (id, variables) in &nodes.success {
        if let Some((name, on)) = find_obstacle(variables) {
            return Err(Failure::Failed(format!(
                "nothing was changed because the undo requires daily snapshots. Enable them with \
                 `mews worker set {name} {on} --node {}`, or choose another node with --node",
                shorten_id(id)
            )));
        }
    }
    Ok(())
}

/// The effect to confirm, unless the hold gets shorter at no node. A node that is down adopts the
/// value later.
fn describe_shortening(before: &PerNode<Variables>, hold: Duration) -> Option<String> {
    let longest = before.success.values().filter_map(read_hold).max().unwrap_or_default();
    let new = format_hold(hold);
    let loss = if hold.is_zero() {
        "You will no longer be able to undo any earlier deletion".to_owned()
    } else {
        format!("You will no longer be able to undo deletions older than {new}")
    };
    if hold < longest {
        Some(format!("This changes the undo period from {} to {new}. {loss}", format_hold(longest)))
    } else if before.error.is_empty() {
        None
    } else {
        let nodes = join_ids(&before.error);
        Some(format!(
            "The current value on {nodes} is unknown, so this may shorten the undo period there"
        ))
    }
}

/// The size of the newest daily snapshot, at the node where it is largest.
fn fetch_snapshot_bytes(client: &Client, node: &str) -> Result<Option<u64>, Failure> {
    let selector = find::node_selector(client, node)?;
    let nodes = client.fetch(call::GetNodeStatistics, &[("node", &selector)])?;
    Ok(nodes.success.values().filter_map(|node| node.snapshot_bytes).max())
}

fn describe_snapshots(hold: Duration, bytes: Result<Option<u64>, Failure>) -> String {
    let count = hold.as_secs().div_ceil(DAY.as_secs()).max(1);
    let kept = match count {
        1 => "Each node keeps 1 daily snapshot of its metadata".to_owned(),
        _ => format!("Each node keeps up to {count} daily snapshots of its metadata"),
    };
    match bytes {
        Ok(Some(bytes)) => format!(
            "{kept}: about {} per node, based on the size of the newest one.",
            BinarySize(bytes.saturating_mul(count))
        ),
        Ok(None) => {
            format!("{kept}. None has been measured yet; each is about as large as db.redb.")
        }
        Err(reason) => format!("{kept}. Cannot read the size of a snapshot: {reason}."),
    }
}

fn describe_side_effect(hold: Duration) -> Option<String> {
    if hold.is_zero() {
        Some("The space used by deleted data will be freed in about 20 minutes.".to_owned())
    } else if hold > Tuning::default().firm_hold() {
        Some(format!(
            "A snapshot from `mews meta snapshot` or from an upgrade now keeps deleted data for {}, \
             even on a full disk.",
            span::format_duration(hold)
        ))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::value::sample;

    #[test]
    fn undo_is_stored_as_a_hold_that_is_a_day_longer() {
        for (value, stored) in [("7d", "8d"), ("12h", "1d 12h"), ("365d", "366d"), ("off", "0s")] {
            let hold = parse_hold(value).unwrap();
            assert_eq!(span::format_duration(hold), stored);
            assert_eq!(format_hold(hold), value);
        }
        assert_eq!(parse_hold("0d"), Ok(Duration::ZERO));
        assert_eq!(format_hold(DAY), "until the next daily snapshot");
        for (value, advice) in [("7", "needs a unit"), ("366d", "up to 365d"), ("on", "such as 7d")]
        {
            assert!(parse_hold(value).unwrap_err().contains(advice), "{value}");
        }
    }

    #[test]
    fn confirmation_is_needed_if_any_node_may_lose_deletions() {
        let success = json!({ "aa": { HOLD: "5d" }, "bb": { HOLD: "8d" } });
        let all_up = sample(&json!({ "success": success, "error": {} }));
        assert_eq!(describe_shortening(&all_up, 8 * DAY), None);
        assert!(describe_shortening(&all_up, 7 * DAY).unwrap().contains("from 7d to 6d"));
        let one_down = sample(&json!({ "success": success, "error": { "cc": "down" } }));
        assert!(describe_shortening(&one_down, 8 * DAY).unwrap().contains("on cc is unknown"));
    }

    #[test]
    fn plan_of_a_shorter_undo_names_the_doubt_first() {
        let warning = warn_of_pause(&Ok(Some("Data is in doubt.".to_owned())));
        assert!(warning.starts_with("Data is in doubt. This change ends that"), "{warning}");
        assert!(warn_of_pause(&Err(Failure::failed("denied"))).starts_with("Cannot check"));
        assert_eq!(warn_of_pause(&Ok(None)), "");
    }

    #[test]
    fn each_day_of_the_hold_keeps_a_snapshot() {
        for (hours, count) in [(0, 1), (36, 2), (192, 8)] {
            let line = describe_snapshots(DAY / 24 * hours, Ok(Some(100)));
            assert!(line.contains(&format!(" {count} daily")), "{line}");
            assert!(line.contains(&format!("about {count}00 B")), "{line}");
        }
    }
}
