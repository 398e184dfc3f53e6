//! A sweep removes expired, evicted and damaged entries, corrects misdated ones, and counts the
//! rest. If room is lacking, it first reads all entries to choose the evictions.
//!
//! A sweep may take several runs of the job. Its state is only in memory, because a new sweep can
//! always begin again.

use mews_base::time::Timestamp;
use mews_cluster::{effect::PeerError, node::control, task::Cx};
use mews_domain::pager::Pager;
use mews_store::{
    Rows, Table,
    trash::{self, entry},
};

use super::{
    PAGE_ENTRIES, Times, gaps, rest_or_pause,
    survey::{Cutoffs, DataUsers, Survey},
};
use crate::{
    pacing::TimeSlice,
    rows::{commit_local, merge_op, remove_op},
};

/// The rows that a sweep has left.
#[derive(Clone, Copy, Debug)]
pub(super) struct Remains {
    pub weight: u64,
    /// The oldest date, or the beginning of the sweep.
    pub oldest: Timestamp,
}

#[derive(Debug)]
pub(super) struct Sweep {
    /// The weight that the hooks had added when the sweep began. `None` without a sound switch.
    pub added_before: Option<u64>,
    /// The horizon when the sweep began. A later one would expire block lists whose objects the
    /// sweep has already kept.
    horizon: Timestamp,
    /// The first key of the next page.
    next: Vec<u8>,
    /// `None` during the pass that removes entries.
    survey: Option<Survey>,
    users: DataUsers,
    cutoffs: Cutoffs,
    remains: Remains,
}

impl Sweep {
    pub(super) fn new(added_before: Option<u64>, may_evict: bool, times: Times) -> Self {
        Self {
            added_before,
            horizon: times.horizon,
            next: trash::PREFIX.to_vec(),
            survey: if may_evict { Some(Survey::default()) } else { None },
            users: DataUsers::default(),
            cutoffs: Cutoffs::new(),
            remains: Remains { weight: 0, oldest: times.now },
        }
    }

    /// Works for one time slice. Returns `None` if the sweep has paused; the node then remembers it
    /// for the next run.
    pub(super) async fn advance(
        mut self,
        cx: &Cx,
        budget: u64,
        times: Times,
    ) -> Result<Option<Remains>, PeerError> {
        let times = Times { horizon: times.horizon.min(self.horizon), ..times };
        let slice = TimeSlice::begin(cx);
        loop {
            let began = cx.now().mono;
            let range = (self.next.clone(), Some(trash::GAP_PREFIX.to_vec()));
            let pager = Pager::local(cx, Table::Meta, range).limit_at_most(PAGE_ENTRIES);
            let page = pager.first_page().await?;
            match &mut self.survey {
                Some(survey) => survey_page(survey, &mut self.users, page.rows, times),
                None => self.clean_page(cx, page.rows, times).await?,
            }
            if let Some(next) = page.next {
                self.next = next;
                if rest_or_pause(cx, slice, began).await.is_break() {
                    cx.ask(control::Remember(self)).await;
                    return Ok(None);
                }
            } else if let Some(survey) = self.survey.take() {
                self.begin_eviction(cx, survey.choose_cutoffs(budget)).await?;
            } else {
                let oldest = self.remains.oldest.min(gaps::expire_gaps(cx, times).await?);
                return Ok(Some(Remains { oldest, ..self.remains }));
            }
        }
    }

    async fn begin_eviction(&mut self, cx: &Cx, cutoffs: Cutoffs) -> Result<(), PeerError> {
        for (account, cutoff) in &cutoffs {
            if let Some(bucket) = account {
                gaps::extend_gap(cx, *bucket, *cutoff).await?;
            }
        }
        self.cutoffs = cutoffs;
        self.next = trash::PREFIX.to_vec();
        Ok(())
    }

    async fn clean_page(&mut self, cx: &Cx, rows: Rows, times: Times) -> Result<(), PeerError> {
        let mut ops = Vec::new();
        for (key, value) in rows {
            let Some((owner, (date, body))) =
                entry::parse_owner(&key).zip(entry::split_date(&value))
            else {
                gaps::remove_damaged_row(cx, &key).await?;
                continue;
            };
            let (account, account_date) = self.users.find_account(owner, date);
            let is_evicted = self.cutoffs.get(&account).is_some_and(|last| account_date <= *last);
            if is_evicted || date.max(account_date) < times.horizon {
                ops.push(remove_op(Table::Meta, key));
                continue;
            }
            // Also after a survey, which lacks the objects that were deleted while it ran.
            self.users.add_user(account, account_date, entry::list_named_data(&key, body));
            self.remains.weight += trash::weigh(&key, value.as_wire());
            self.remains.oldest = self.remains.oldest.min(date.max(account_date));
            if times.is_misdated(date) {
                let now = cx.view().corrected_time(cx.now()).date();
                ops.push(merge_op(Table::Meta, key, entry::join_date(now, body)));
            }
        }
        commit_local(cx, ops).await
    }
}

/// Surveys the sound entries that have not expired.
fn survey_page(survey: &mut Survey, users: &mut DataUsers, rows: Rows, times: Times) {
    for (key, value) in rows {
        let Some((owner, (date, body))) = entry::parse_owner(&key).zip(entry::split_date(&value))
        else {
            continue;
        };
        let (account, account_date) = users.find_account(owner, date);
        if date.max(account_date) >= times.horizon {
            survey.add_entry(account, account_date, trash::weigh(&key, value.as_wire()));
            users.add_user(account, account_date, entry::list_named_data(&key, body));
        }
    }
}
