//! Chooses the bursts of deletions that the menu of an undo offers, in `mews` and in the console.

use std::{cmp::Reverse, collections::BTreeMap, mem};

use mews_admin_api::api::{
    DeletionBurst, HistoryEntry, ListHistoryRequest, ListHistoryResponse, read_answer,
};
use mews_base::{date, sort, time::Timestamp};
use mews_cluster::{
    history::{ActorKind, GAP_OPERATION, search::Grouping},
    task::Cx,
};
use mews_domain::lifecycle::TOMBSTONE_BACKDATING;
use serde_json::json;

use super::{
    ask_all_nodes,
    group::{extend_group, find_start, join_groups, parse_time},
    merge_answers,
};
use crate::{error::AdminError, undo::find_horizon};

/// The largest bursts come first, because the last deletion is often harmless, such as that of a
/// lock file.
const LARGEST_OFFERED: usize = 3;

/// The newest ones follow, because an accident can also be a single file.
const NEWEST_OFFERED: usize = 3;

pub(super) async fn list_bursts(
    cx: &Cx,
    request: ListHistoryRequest,
) -> Result<ListHistoryResponse, AdminError> {
    if request.since.is_some() {
        return search_bursts(cx, &request).await;
    }
    // The history reaches back months. Its largest bursts must not displace those that can still be
    // undone.
    let horizon = find_horizon(cx).await;
    let since = Some(date::to_iso8601(horizon));
    let mut recent = search_bursts(cx, &ListHistoryRequest { since, ..request.clone() }).await?;
    if recent.bursts.is_empty() {
        // Versions and explicit snapshots can outlast the trash.
        let all = search_bursts(cx, &request).await?;
        return Ok(ListHistoryResponse { expiries: recent.expiries, ..all });
    }
    for burst in &mut recent.bursts {
        burst.is_start_unknown |= may_begin_before(&burst.entry, horizon);
    }
    Ok(recent)
}

async fn search_bursts(
    cx: &Cx,
    request: &ListHistoryRequest,
) -> Result<ListHistoryResponse, AdminError> {
    let (answers, names) = ask_all_nodes(cx, json!(request).to_string().as_bytes()).await?;
    // `merge_answers` reports the malformed answers.
    let of_nodes: Vec<ListHistoryResponse> =
        answers.success.values().filter_map(|it| read_answer(it).ok()).collect();
    let losses = Losses::collect(&of_nodes);
    let mut answer = merge_answers(answers, usize::MAX, &names);
    let mut entries = mem::take(&mut answer.entries);
    // An entry without a bucket stands for lost entries.
    entries.retain(|entry| entry.bucket_id.is_some());
    for entry in &mut entries {
        // A failed deletion may have taken effect, so it joins its burst.
        entry.failure = None;
    }
    let offered = select_offered(join_groups(entries, Grouping::Bursts));
    answer.bursts = offered.into_iter().map(add_margins).collect();
    answer.expiries = join_expiries(of_nodes);
    for burst in answer.bursts.iter_mut().chain(&mut answer.expiries) {
        burst.is_start_unknown = losses.may_hide_start(&burst.entry);
    }
    answer.complete_since = Some(losses.complete_since);
    Ok(answer)
}

/// The deletions that the history of any node lacks. Behind a load balancer, each node may have
/// served the start of a burst.
#[derive(Default)]
struct Losses {
    /// By the kind of actor.
    complete_since: BTreeMap<String, String>,
    /// The entries that stand for unwritten ones, each with the time of the last.
    gaps: Vec<HistoryEntry>,
}

impl Losses {
    fn collect(answers: &[ListHistoryResponse]) -> Self {
        let mut losses = Self::default();
        for answer in answers {
            for (actor_kind, time) in answer.complete_since.iter().flatten() {
                losses.add_beginning(actor_kind, parse_time(time));
            }
            if answer.has_more {
                losses.begin_at_oldest(&answer.entries);
            }
            let gaps = answer.entries.iter().filter(|entry| entry.operation == GAP_OPERATION);
            losses.gaps.extend(gaps.cloned());
        }
        losses
    }

    fn begin_at_oldest(&mut self, entries: &[HistoryEntry]) {
        for actor_kind in ActorKind::ALL.map(ActorKind::name) {
            let of_kind = entries.iter().filter(|entry| entry.actor_kind == actor_kind);
            if let Some(time) = of_kind.map(find_start).min() {
                self.add_beginning(actor_kind, time);
            }
        }
    }

    fn add_beginning(&mut self, actor_kind: &str, time: Timestamp) {
        let latest = self.complete_since.entry(actor_kind.to_owned()).or_default();
        *latest = date::to_iso8601(time.max(parse_time(latest)));
    }

    fn may_hide_start(&self, burst: &HistoryEntry) -> bool {
        let beginning = self.complete_since.get(&burst.actor_kind).map(|time| parse_time(time));
        let gaps = self.gaps.iter().filter(|gap| gap.actor_kind == burst.actor_kind);
        let ends = gaps.map(|gap| parse_time(&gap.time)).filter(|end| *end <= find_start(burst));
        ends.chain(beginning).any(|time| may_begin_before(burst, time))
    }
}

/// Whether an unknown deletion up to this time could belong to the burst.
fn may_begin_before(burst: &HistoryEntry, time: Timestamp) -> bool {
    find_start(burst) <= time.after(Grouping::Bursts.pause_max())
}

fn join_expiries(answers: Vec<ListHistoryResponse>) -> Option<DeletionBurst> {
    let mut groups = answers.into_iter().filter_map(|answer| answer.expiries);
    let mut joined = groups.next()?.entry;
    groups.for_each(|group| extend_group(&mut joined, group.entry));
    Some(cover_expiries(joined))
}

/// An undo goes by the dates of the tombstones, which are earlier than the entries.
pub(super) fn cover_expiries(entry: HistoryEntry) -> DeletionBurst {
    let since = find_start(&entry).before(TOMBSTONE_BACKDATING + DeletionBurst::MARGIN);
    DeletionBurst { since: date::to_iso8601(since), ..add_margins(entry) }
}

fn select_offered(mut bursts: Vec<HistoryEntry>) -> Vec<HistoryEntry> {
    sort::by_key(&mut bursts, |burst| Reverse((burst.count, parse_time(&burst.time))));
    if let Some(others) = bursts.get_mut(LARGEST_OFFERED..) {
        sort::by_key(others, |burst| Reverse(parse_time(&burst.time)));
    }
    bursts.truncate(LARGEST_OFFERED + NEWEST_OFFERED);
    bursts
}

/// Keeps the milliseconds: a rounded time could reach into the next burst.
fn add_margins(entry: HistoryEntry) -> DeletionBurst {
    DeletionBurst {
        since: date::to_iso8601(find_start(&entry).before(DeletionBurst::MARGIN)),
        until: date::to_iso8601(parse_time(&entry.time).after(DeletionBurst::MARGIN)),
        entry,
        is_start_unknown: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_is_unknown_within_a_minute_of_any_loss_of_its_kind() {
        let at = |second: u64| date::to_iso8601(Timestamp(second * 1000));
        let burst = json!({ "actorKind": "client", "firstTime": at(100), "time": at(500) });
        let gap = |second| json!([{ "actorKind": "client", "operation": GAP_OPERATION, "time": at(second) }]);
        for (answer, expected) in [
            (json!({ "completeSince": { "client": at(39) } }), false),
            (json!({ "completeSince": { "client": at(40) } }), true),
            (json!({ "completeSince": { "client": at(300) } }), true),
            (json!({ "completeSince": { "admin": at(100) } }), false),
            (json!({ "entries": gap(90) }), true),
            (json!({ "entries": gap(900) }), false),
            (json!({ "entries": [burst] }), false),
            (json!({ "entries": [burst], "hasMore": true }), true),
        ] {
            let other = json!({ "completeSince": { "client": at(1) } });
            let losses = Losses::collect(&[&answer, &other].map(|it| read_answer(it).unwrap()));
            assert_eq!(losses.may_hide_start(&read_answer(&burst).unwrap()), expected, "{answer}");
        }
    }
}
