//! The gap records of buckets. The hooks write them too, so each change has a guard.

use mews_base::{id::BucketId, time::Timestamp};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::pager::Pager;
use mews_store::{
    Guard, Table,
    table::key,
    trash::{
        GAP_PREFIX,
        entry::{self, Owner},
    },
};

use super::Times;
use crate::rows::{commit_if, commit_local, get_value, merge_op, remove_op};

/// The latest date of all sound records.
pub(super) async fn find_latest(cx: &Cx) -> Result<Option<Timestamp>, PeerError> {
    let mut latest = None;
    let mut pager = Pager::local(cx, Table::Meta, key::prefix_range(GAP_PREFIX));
    while let Some((_, value)) = pager.next_row().await? {
        latest = latest.max(entry::split_date(&value).map(|(date, _)| date));
    }
    Ok(latest)
}

/// Records that the bucket may lack entries up to this date. Call before their removal.
pub(super) async fn extend_gap(
    cx: &Cx,
    bucket: BucketId,
    mut date: Timestamp,
) -> Result<(), PeerError> {
    let table = Table::Meta;
    loop {
        let key = entry::gap_key(bucket);
        let guard = match get_value(cx, table, &key).await? {
            None => Guard::Absent { table, key },
            Some(value) => {
                match entry::split_date(&value) {
                    Some((until, _)) if date <= until => return Ok(()),
                    Some(_) => {}
                    None => date = date.max(cx.view().corrected_time(cx.now()).date()),
                }
                Guard::Unchanged { table, key, value }
            }
        };
        let record = merge_op(table, entry::gap_key(bucket), entry::join_date(date, &[]));
        if commit_if(cx, vec![record], guard).await? {
            return Ok(());
        }
    }
}

/// Removes expired records, and corrects misdated ones. Returns the oldest date that remains, or
/// the present time.
pub(super) async fn expire_gaps(cx: &Cx, times: Times) -> Result<Timestamp, PeerError> {
    let table = Table::Meta;
    let mut oldest = times.now;
    let mut pager = Pager::local(cx, table, key::prefix_range(GAP_PREFIX));
    while let Some((key, value)) = pager.next_row().await? {
        let change = match entry::split_date(&value) {
            Some((date, _)) if date < times.horizon => remove_op(table, key.clone()),
            Some((date, _)) if !times.is_misdated(date) => {
                oldest = oldest.min(date);
                continue;
            }
            Some(_) | None => {
                let now = cx.view().corrected_time(cx.now()).date();
                merge_op(table, key.clone(), entry::join_date(now, &[]))
            }
        };
        // A refusal means that a hook has just renewed the record.
        commit_if(cx, vec![change], Guard::Unchanged { table, key, value }).await?;
    }
    Ok(oldest)
}

/// Replaces a damaged row of the trash by a gap. Without its switch or its state, the job restarts
/// the complete period.
pub(crate) async fn remove_damaged_row(cx: &Cx, row_key: &[u8]) -> Result<(), PeerError> {
    if let Some(Owner::Bucket(bucket)) = entry::parse_owner(row_key) {
        extend_gap(cx, bucket, cx.view().corrected_time(cx.now()).date()).await?;
        if row_key.starts_with(GAP_PREFIX) {
            return Ok(());
        }
    }
    commit_local(cx, vec![remove_op(Table::Meta, row_key.to_vec())]).await
}
