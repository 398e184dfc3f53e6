//! Requests to a bucket that [moves](mews_store::table::reshard) to more shards.
//!
//! A request waits while its key is in transit. If it has used the key's old shard, it then asks that shard whether the
//! key was frozen meanwhile. If not, the copy comes later and contains all that the request has written or seen.
//! Otherwise, its outcome does not count: a read is repeated, and a write is answered with 503.

use std::{borrow::Cow, sync::Arc, time::Duration};

use mews_base::backoff::Backoff;
use mews_cluster::{
    quorum,
    task::{Cx, Reason},
    view::View,
};
use mews_domain::{bucket::find::ResolvedBucket, index};
use mews_store::table::access::BucketRow;

use crate::{
    call::{Response, S3Call},
    dispatch::dispatch_operation,
    error::{Code, S3Error},
    request::Operation,
};

/// The pauses of a request for a key in transit. A slice of keys takes some tens of round trips.
const TRANSIT_BACKOFF: Backoff = Backoff::from_millis(10, 500);

/// As long as a call to another node may take.
const TRANSIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the operation of a call, wherever its keys are.
pub(crate) async fn run_operation(cx: Cx, call: &S3Call) -> Result<Response, S3Error> {
    let key = match (&call.bucket, &call.request.key) {
        (Some(bucket), _) if call.request.op.is_listing() && bucket.may_move(cx, &call.view) => {
            return Box::pin(run_listing(cx, call)).await;
        }
        (Some(_), Some(key)) if call.request.op != Operation::Options => key,
        _ => return dispatch_operation(cx, call).await,
    };
    let mut call = Cow::Borrowed(call);
    loop {
        wait_for_key(cx, &mut call, key).await?;
        let outcome = dispatch_operation(cx, &call).await;
        if passes_freeze_check(cx, &mut call, key).await? {
            return outcome;
        }
        if !matches!(&call.request.head.method[..], "GET" | "HEAD") {
            return Err(in_transit_error());
        }
    }
}

async fn run_listing(cx: Cx, call: &S3Call) -> Result<Response, S3Error> {
    let mut call = Cow::Borrowed(call);
    let row: Option<BucketRow> =
        quorum::get_confirmed_row(cx, &call.view, &call.bucket().id.0).await?;
    if let Some(row) = row {
        set_bucket_row(&mut call, row);
    }
    dispatch_operation(cx, &call).await
}

/// Waits until the key is not in transit. The call then has the bucket's newer row.
pub(crate) async fn wait_for_key(
    cx: Cx,
    call: &mut Cow<'_, S3Call>,
    key: &[u8],
) -> Result<(), S3Error> {
    if call.bucket().is_in_transit(key) {
        let row = Box::pin(wait_until_moved(cx, &call.view, call.bucket(), key)).await?;
        set_bucket_row(call, row);
    }
    Ok(())
}

/// Whether the outcome of an operation on a key counts. If not, the call has the bucket's newer row.
pub(crate) async fn passes_freeze_check(
    cx: Cx,
    call: &mut Cow<'_, S3Call>,
    key: &[u8],
) -> Result<bool, S3Error> {
    if !call.bucket().may_move(cx, &call.view) {
        return Ok(true);
    }
    let frozen = Box::pin(find_row_if_frozen(cx, &call.view, call.bucket(), key)).await?;
    Ok(frozen.map(|row| set_bucket_row(call, row)).is_none())
}

fn set_bucket_row(call: &mut Cow<'_, S3Call>, row: BucketRow) {
    if let Some(bucket) = &mut call.to_mut().bucket {
        bucket.row = Arc::new(row);
    }
}

/// Waits until a key in transit has moved, and returns the bucket's newer row.
pub(super) async fn wait_until_moved(
    cx: Cx,
    view: &View,
    bucket: &ResolvedBucket,
    key: &[u8],
) -> Result<BucketRow, S3Error> {
    let (shard, end) = (index::old_shard(&bucket.row, key), cx.now().mono.after(TRANSIT_TIMEOUT));
    for retry in (0..).take_while(|_| cx.now().mono < end) {
        let pause = TRANSIT_BACKOFF.delay(retry);
        cx.sleep(pause, Reason("waiting for a key to reach its new shard")).await;
        let row = index::read_row_at_shard(cx, view, (bucket.id, &bucket.row), shard).await?;
        if row.active_reshard().is_none_or(|reshard| reshard.moved.covers(key)) {
            return Ok(row);
        }
    }
    Err(in_transit_error())
}

/// The bucket's newer row, if a request has used the old shard of a key that is frozen by now.
pub(super) async fn find_row_if_frozen(
    cx: Cx,
    view: &View,
    bucket: &ResolvedBucket,
    key: &[u8],
) -> Result<Option<BucketRow>, S3Error> {
    let shard = index::old_shard(&bucket.row, key);
    if bucket.row.shard_of(key) != shard || !is_moving(cx, view, bucket).await? {
        return Ok(None);
    }
    let row = index::read_row_at_shard(cx, view, (bucket.id, &bucket.row), shard).await?;
    Ok((!row.is_active_shard(shard, key)).then_some(row))
}

/// Like [`ResolvedBucket::may_move`], but a long request first re-reads the local bucket row.
pub(super) async fn is_moving(
    cx: Cx,
    view: &View,
    bucket: &ResolvedBucket,
) -> Result<bool, S3Error> {
    if !bucket.may_move(cx, view) {
        return Ok(false);
    }
    if bucket.row.reshard.is_some() || index::may_have_missed_reshard(view) {
        return Ok(true);
    }
    Ok(index::read_local_row(cx, view, bucket.id).await?.is_none_or(|row| row.reshard.is_some()))
}

pub(super) fn in_transit_error() -> S3Error {
    S3Error::new(
        Code::ServiceUnavailable,
        "The bucket is being resharded, and this key is moving. Please try again.",
    )
}
