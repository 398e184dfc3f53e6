//! Drops data whose writer is gone, because its process has ended.

use mews_base::id::{Position, VersionId};
use mews_cluster::{
    effect::PeerError,
    node::pace::WorkKind,
    task::Cx,
    view::{AgreedTime, View},
};
use mews_domain::pager::Pager;
use mews_store::{
    Stored, Table,
    table::{
        self, key,
        upload::{IntentRow, RowRef},
    },
};

use crate::{
    Job, JobOutcome,
    gc::{
        drop_replicated::{DataKind, DataRef},
        stale_intent::{find_stale_referrer, is_own_intent},
        veto::{CleanupError, Deletion},
    },
    outcome::report_error,
    pacing::rest_after_page,
    pass::RowPass,
    report::{NEXT_RUN, fail},
    rows::{is_database_failure, malformed_key},
};

/// Drops the data of every stale intent, unless a row refers to it. Skips intents of the running
/// process: their writers are alive and may take any time, or have panicked, and then the next
/// start cleans up.
pub async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let mut dropped = 0_u64;
    let mut verdict = JobOutcome::Done;
    let pass = RowPass::resume(cx, Job::Intents.name()).await?;
    let mut pager = Pager::local(cx, Table::Intent, pass.trim_range(key::ALL));
    'slice: while let Some(rows) = pager.next_page().await? {
        for (row_key, value) in rows {
            let now = cx.view().agreed_time(cx.now());
            if waits_for_agreed_time(cx.view(), now, &value) {
                verdict = verdict.and(JobOutcome::Waiting);
                continue;
            }
            let stale = match find_stale(cx.view(), now, &row_key, &value) {
                Ok(Some(stale)) => stale,
                Ok(None) => continue,
                Err(error) => {
                    // A damaged row does not block the others.
                    fail!(cx, NEXT_RUN, "intent {}: {error}", hex::encode(&row_key));
                    verdict = JobOutcome::Failed;
                    continue;
                }
            };
            let data = DataRef { cx, position: stale.position, id: stale.id };
            let kind = DataKind::Data(stale.referrer.as_ref());
            match data.drop_unless_in_doubt(Deletion::InterruptedWrite, kind).await {
                Ok(gone) => dropped += u64::from(gone),
                Err(CleanupError::Vetoed(doubt)) => {
                    verdict = verdict.and(JobOutcome::Stalled(doubt.describe_wait()));
                }
                Err(CleanupError::Failed(error)) if is_database_failure(&error) => {
                    return Err(error);
                }
                Err(CleanupError::Failed(error)) => {
                    let item = format!("cannot drop data {:?}", data.id);
                    verdict = verdict.and(report_error(cx, &item, &error).await);
                }
            }
            // Check after each drop, because it asks other nodes, and a whole page could take
            // minutes.
            if pass.is_slice_over() {
                pager.next = Some(key::successor(&row_key));
                break 'slice;
            }
        }
        rest_after_page(&pager, WorkKind::Maintenance).await;
        if pass.is_slice_over() {
            break;
        }
    }
    if dropped > 0 {
        log::info!("dropped the data of {dropped} interrupted or aborted uploads");
    }
    pass.end_slice(pager.next, verdict).await
}

/// Whether an intent is another node's, and its age is unknown. The job then retries soon: the
/// first run after a start often knows too few clocks, and the next regular run would be a day
/// later.
fn waits_for_agreed_time(view: &View, now: Option<AgreedTime>, value: &Stored) -> bool {
    let Ok(IntentRow::Writing { node, abandoned: false, .. }) = table::decode(Table::Intent, value)
    else {
        return false;
    };
    !is_own_intent(view, node) && now.is_none()
}

/// The intent of data whose writer is gone.
struct StaleIntent {
    position: Position,
    id: VersionId,
    /// The row that was to refer to the data, if known.
    referrer: Option<RowRef>,
}

/// The data of an intent, if its writer is gone and this node may decide.
fn find_stale(
    view: &View,
    now: Option<AgreedTime>,
    row_key: &[u8],
    value: &Stored,
) -> Result<Option<StaleIntent>, PeerError> {
    let (position, id) =
        key::parse_intent(row_key).ok_or_else(|| malformed_key(Table::Intent, row_key))?;
    let intent = table::decode(Table::Intent, value)?;
    // Only holders decide: rows that are left on a former holder may be outdated.
    let referrer =
        find_stale_referrer(view, now, id, intent).filter(|_| view.ring.holds(view.node, position));
    Ok(referrer.map(|referrer| StaleIntent { position, id, referrer }))
}
