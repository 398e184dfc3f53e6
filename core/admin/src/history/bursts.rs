//! Chooses the bursts of deletions that the menu of an undo offers, in `mews` and in the console.

use std::{cmp::Reverse, mem};

use mews_admin_api::api::{DeletionBurst, HistoryEntry, ListHistoryRequest, ListHistoryResponse};
use mews_base::{date, level::Feature, sort};
use mews_cluster::{history::search::Grouping, task::Cx};
use mews_s3::error::S3Error;
use serde_json::json;

use super::{
    group::{find_start, join_groups, parse_time},
    search_all_nodes,
};
use crate::{error::AdminError, undo::find_horizon};

/// The largest bursts come first, because the last deletion is often harmless, such as that of a lock file.
const LARGEST_OFFERED: usize = 3;

/// The newest ones follow, because an accident can also be a single file.
const NEWEST_OFFERED: usize = 3;

pub(super) async fn list_bursts(
    cx: &Cx,
    request: ListHistoryRequest,
) -> Result<ListHistoryResponse, AdminError> {
    cx.view().check_level(Feature::Bursts.level()).map_err(S3Error::from)?;
    if request.since.is_none() {
        // The history reaches back months. Its largest bursts must not displace those that can still be undone.
        let since = Some(date::to_iso8601(find_horizon(cx)));
        let recent = search_bursts(cx, &ListHistoryRequest { since, ..request.clone() }).await?;
        if !recent.bursts.is_empty() {
            return Ok(recent);
        }
    }
    // Versions and explicit snapshots can outlast the trash.
    search_bursts(cx, &request).await
}

async fn search_bursts(
    cx: &Cx,
    request: &ListHistoryRequest,
) -> Result<ListHistoryResponse, AdminError> {
    let body = json!(request).to_string();
    let mut answer = search_all_nodes(cx, body.as_bytes(), usize::MAX).await?;
    let mut entries = mem::take(&mut answer.entries);
    // An entry without a bucket stands for lost entries.
    entries.retain(|entry| entry.bucket_id.is_some());
    for entry in &mut entries {
        // A failed deletion may have taken effect, so it joins its burst.
        entry.failure = None;
    }
    let offered = select_offered(join_groups(entries, Grouping::Bursts));
    answer.bursts = offered.into_iter().map(add_margins).collect();
    Ok(answer)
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
    }
}
