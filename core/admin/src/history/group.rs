//! Joins the groups of several nodes. Behind a load balancer, each node has a share of one mass
//! deletion.

use std::collections::BTreeMap;

use mews_admin_api::api::HistoryEntry;
use mews_base::{date, sort, time::Timestamp};
use mews_cluster::history::search::{Grouping, is_groupable};

pub(super) fn parse_time(text: &str) -> Timestamp {
    date::parse_iso8601(text.as_bytes()).unwrap_or(Timestamp(0))
}

pub(super) fn find_start(entry: &HistoryEntry) -> Timestamp {
    parse_time(entry.first_time.as_ref().unwrap_or(&entry.time))
}

/// Joins by the rule of each node's search. The result is in the order of the cursors.
pub(super) fn join_groups(mut entries: Vec<HistoryEntry>, grouping: Grouping) -> Vec<HistoryEntry> {
    let pause_max = grouping.pause_max();
    sort::by_key(&mut entries, find_start);
    let mut joined: Vec<HistoryEntry> = Vec::new();
    let mut latest = BTreeMap::new();
    for entry in entries {
        if !is_groupable(&entry.kind, &entry.operation, entry.failure.is_some()) {
            joined.push(entry);
            continue;
        }
        let actor = (entry.actor_kind.clone(), entry.actor_id.clone());
        let key = (entry.kind.clone(), entry.bucket_id.clone(), actor);
        let group = latest.get(&key).and_then(|index: &usize| joined.get_mut(*index));
        match group {
            Some(group) if find_start(&entry) <= parse_time(&group.time).after(pause_max) => {
                extend_group(group, entry);
            }
            Some(_) | None => {
                latest.insert(key, joined.len());
                joined.push(entry);
            }
        }
    }
    sort::by_key(&mut joined, |entry| entry.cursor.clone());
    joined
}

pub(super) fn extend_group(group: &mut HistoryEntry, entry: HistoryEntry) {
    let count = group.count.unwrap_or(1) + entry.count.unwrap_or(1);
    let first_time = date::to_iso8601(find_start(group).min(find_start(&entry)));
    if entry.cursor > group.cursor {
        *group = entry;
    }
    group.count = Some(count);
    group.first_time = Some(first_time);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_group(actor: &str, (first, last): (u64, u64), count: u64) -> HistoryEntry {
        let format_minute = |minute: u64| date::to_iso8601(Timestamp(minute * 60_000));
        HistoryEntry {
            kind: "deletion".to_owned(),
            actor_id: Some(actor.to_owned()),
            time: format_minute(last),
            cursor: format_minute(last),
            first_time: Some(format_minute(first)),
            count: Some(count),
            ..HistoryEntry::default()
        }
    }

    #[test]
    fn overlapping_and_adjacent_groups_of_one_actor_are_joined() {
        let entries = vec![
            build_group("a", (3, 4), 2),
            build_group("b", (5, 6), 3),
            build_group("a", (1, 20), 10),
            build_group("a", (25, 26), 5),
            build_group("a", (32, 33), 7),
        ];
        let joined = join_groups(entries, Grouping::Overview);
        let summary: Vec<_> =
            joined.iter().map(|it| (find_start(it).0 / 60_000, it.count)).collect();
        assert_eq!(summary, [(5, Some(3)), (1, Some(17)), (32, Some(7))]);
    }
}
