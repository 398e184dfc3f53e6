//! Aborts open multipart uploads that nobody is going to complete: those of deleted buckets, those
//! that a lifecycle rule names, and those without a new part for a week.
//!
//! Rows of deleted buckets stay for ever. Without them, a node that was away could revive a bucket.
//! So this job iterates over the uploads on this node, which are few, and not over the buckets.

use std::collections::BTreeMap;

use mews_base::id::{BucketId, Position};
use mews_cluster::{effect::PeerError, node::pace::WorkKind, quorum, task::Cx};
use mews_domain::{
    data::Target,
    lifecycle::{ItemKind, LifecycleItem, find_due_rule},
    pager::Pager,
    upload::Upload,
};
use mews_store::{
    Table,
    table::{self, access::BucketRow, key, lifecycle::LifecycleRule, upload::UploadRow},
};

use super::confirm_rules;
use crate::{
    Job, JobOutcome,
    gc::veto::{self, CleanupError, Deletion, Scope},
    outcome::report_error,
    pacing::rest_after_page,
    pass::RowPass,
    report::{NEXT_RUN, fail},
    rows::is_database_failure,
};

/// Upload rows contain their object's headers: up to a few KiB each.
const UPLOADS_PER_PAGE: usize = 64;

/// Aborts every such upload. Each holder of an upload does, and the first is enough.
pub async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let mut verdict = JobOutcome::Done;
    let pass = RowPass::resume(cx, Job::Uploads.name()).await?;
    let mut pager =
        Pager::local(cx, Table::Upload, pass.trim_range(key::ALL)).limit_at_most(UPLOADS_PER_PAGE);
    while let Some(rows) = pager.next_page().await? {
        let mut open: BTreeMap<BucketId, Vec<Upload>> = BTreeMap::new();
        for (row_key, value) in rows {
            // The repair of tables replaces damaged rows.
            if value.is_damaged() {
                continue;
            }
            let named = key::object_of_upload(&row_key).and_then(|(object, id)| {
                Some(Upload { target: Target::from_row_key(object)?, id })
            });
            match (table::decode::<UploadRow>(Table::Upload, &value), named) {
                (Ok(row), Some(upload)) if row.is_open() => {
                    open.entry(upload.target.bucket).or_default().push(upload);
                }
                (Ok(_), Some(_)) => {}
                // A damaged row does not block the others.
                (row, _) => {
                    fail!(
                        cx,
                        NEXT_RUN,
                        "upload {}: damaged row {:?}",
                        hex::encode(&row_key),
                        row.err()
                    );
                    verdict = JobOutcome::Failed;
                }
            }
        }
        let buckets = read_buckets(cx, open.keys().copied().collect(), &mut verdict).await?;
        for (bucket, row) in buckets {
            for upload in open.remove(&bucket).unwrap_or_default() {
                match abort_if_due(cx, &row, &upload).await {
                    Ok(()) => {}
                    Err(CleanupError::Vetoed(doubt)) => {
                        verdict = verdict.and(JobOutcome::Stalled(doubt.describe_wait()));
                    }
                    Err(CleanupError::Failed(error)) if is_database_failure(&error) => {
                        return Err(error);
                    }
                    // The other uploads may not need the node that fails.
                    Err(CleanupError::Failed(error)) => {
                        let item = format!("cannot abort an upload in bucket {bucket}");
                        verdict = verdict.and(report_error(cx, &item, &error).await);
                    }
                }
            }
        }
        rest_after_page(&pager, WorkKind::Maintenance).await;
        if pass.is_slice_over() {
            break;
        }
    }
    pass.end_slice(pager.next, verdict).await
}

async fn abort_if_due(cx: &Cx, bucket: &BucketRow, upload: &Upload) -> Result<(), CleanupError> {
    if let Some(reason) = find_abort_reason(cx, bucket, upload).await?
        && abort_upload(cx, bucket, upload).await?
    {
        log::info!("aborted a multipart upload in bucket {}: {reason}", upload.target.bucket);
    }
    Ok(())
}

/// Returns false if the upload is closed already.
async fn abort_upload(cx: &Cx, bucket: &BucketRow, upload: &Upload) -> Result<bool, CleanupError> {
    if bucket.deleted {
        // The first holder is enough, and need not ask the others first.
        return Ok(upload.close(cx).await?);
    }
    let position = Position::of_shard(upload.target.bucket, upload.target.shard);
    veto::request_permit(cx, Deletion::StaleUpload, Scope::Position(position)).await?;
    Ok(upload.abort(cx).await?)
}

/// Why to abort an upload, if there is a reason.
async fn find_abort_reason(
    cx: &Cx,
    bucket: &BucketRow,
    upload: &Upload,
) -> Result<Option<&'static str>, PeerError> {
    if bucket.deleted {
        return Ok(Some("the bucket is deleted"));
    }
    let Some(now) = cx.view().agreed_time(cx.now()) else { return Ok(None) };
    let since = upload.id.stamp().wall();
    let key = upload.target.key();
    if !bucket.is_active_shard(upload.target.shard, key) {
        return Ok(None);
    }
    let item = LifecycleItem { kind: ItemKind::Upload, key, size: None, tags: None, since };
    let is_due = |rules: &[LifecycleRule]| {
        find_due_rule(rules, &item).is_some_and(|due| now.has_reached(due.at))
    };
    if is_due(&bucket.lifecycle.value) && is_due(&confirm_rules(cx, upload.target.bucket).await?) {
        return Ok(Some("a lifecycle rule"));
    }
    let is_idle = match cx.view().config.upload_idle_max {
        Some(max) if now.has_reached(since.after(max)) => {
            now.has_reached(upload.last_activity(cx).await?.after(max))
        }
        Some(_) | None => false,
    };
    Ok(is_idle.then_some("no new part for too long"))
}

/// The rows of these buckets, as far as this node knows.
async fn read_buckets(
    cx: &Cx,
    buckets: Vec<BucketId>,
    verdict: &mut JobOutcome,
) -> Result<BTreeMap<BucketId, BucketRow>, PeerError> {
    let mut found = BTreeMap::new();
    if buckets.is_empty() {
        return Ok(found);
    }
    let keys = buckets.iter().map(|bucket| (Table::Bucket, bucket.0.to_vec())).collect();
    let rows = quorum::get_local(cx, keys).await?;
    for (bucket, value) in buckets.into_iter().zip(rows) {
        match table::decode_optional(Table::Bucket, value) {
            Ok(row) => found.extend(row.map(|row| (bucket, row))),
            Err(error) => {
                fail!(cx, NEXT_RUN, "bucket {bucket}: {error}");
                *verdict = JobOutcome::Failed;
            }
        }
    }
    Ok(found)
}
