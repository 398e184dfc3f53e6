//! A sweep reads all entries twice: to choose the evictions, and to remove entries and count the rest.

use mews_base::time::Timestamp;
use mews_cluster::{effect::PeerError, node::pace::WorkKind, task::Cx};
use mews_domain::pager::Pager;
use mews_store::{
    Table,
    trash::{self, entry},
};

use super::{PAGE_ENTRIES, Times, gaps, survey::Survey};
use crate::{
    pacing::rest_after_page,
    rows::{commit_local, merge_op, remove_op},
};

/// The rows that a sweep has left.
pub(super) struct Remains {
    pub weight: u64,
    /// The oldest date, or the beginning of the sweep.
    pub oldest: Timestamp,
}

fn page_entries(cx: &Cx) -> Pager<'_> {
    let range = (trash::PREFIX.to_vec(), Some(trash::GAP_PREFIX.to_vec()));
    Pager::local(cx, Table::Meta, range).limit(PAGE_ENTRIES)
}

/// Removes expired, evicted and damaged entries, and corrects misdated ones.
pub(super) async fn sweep_entries(
    cx: &Cx,
    budget: u64,
    times: Times,
) -> Result<Remains, PeerError> {
    let mut survey = survey_entries(cx, times).await?;
    let cutoffs = survey.choose_cutoffs(budget);
    for (account, cutoff) in &cutoffs {
        if let Some(bucket) = account {
            gaps::extend_gap(cx, *bucket, *cutoff).await?;
        }
    }
    let mut remains = Remains { weight: 0, oldest: gaps::expire_gaps(cx, times).await? };
    let mut pager = page_entries(cx);
    while let Some(rows) = pager.next_page().await? {
        let mut ops = Vec::new();
        for (key, value) in rows {
            let Some((owner, (date, body))) =
                entry::parse_owner(&key).zip(entry::split_date(&value))
            else {
                gaps::remove_damaged_row(cx, &key).await?;
                continue;
            };
            let (account, account_date) = survey.find_account(owner, date);
            let is_evicted = cutoffs.get(&account).is_some_and(|cutoff| account_date <= *cutoff);
            if is_evicted || date.max(account_date) < times.horizon {
                ops.push(remove_op(Table::Meta, key));
                continue;
            }
            remains.weight += trash::weigh(&key, value.as_wire());
            remains.oldest = remains.oldest.min(date.max(account_date));
            if times.is_misdated(date) {
                let now = cx.view().corrected_time(cx.now()).date();
                ops.push(merge_op(Table::Meta, key, entry::join_date(now, body)));
            }
        }
        commit_local(cx, ops).await?;
        rest_after_page(&pager, WorkKind::Backlog).await;
    }
    Ok(remains)
}

/// Surveys the sound entries that have not expired.
async fn survey_entries(cx: &Cx, times: Times) -> Result<Survey, PeerError> {
    let mut survey = Survey::default();
    let mut pager = page_entries(cx);
    while let Some(rows) = pager.next_page().await? {
        for (key, value) in rows {
            if let Some(owner) = entry::parse_owner(&key)
                && let Some((date, body)) = entry::split_date(&value)
                && date.max(survey.find_account(owner, date).1) >= times.horizon
            {
                let weight = trash::weigh(&key, value.as_wire());
                survey.add_entry(owner, date, weight, entry::list_named_data(&key, body));
            }
        }
        rest_after_page(&pager, WorkKind::Backlog).await;
    }
    Ok(survey)
}
