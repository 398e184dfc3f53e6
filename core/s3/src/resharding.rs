//! Requests to a bucket that [moves](mews_store::table::reshard) to more shards.
//!
//! A request waits while its key is in transit. If it has used the key's old shard, it then asks
//! that shard whether the key was frozen meanwhile. If not, the copy comes later and contains all
//! that the request has written or seen. Otherwise, its outcome does not count: a read is repeated,
//! and a write is answered with 503.

use std::{borrow::Cow, sync::Arc, time::Duration};

use mews_base::backoff::Backoff;
use mews_cluster::task::{Cx, Reason};
use mews_domain::{bucket::find::ResolvedBucket, index};
use mews_store::table::access::BucketRow;

use crate::{
    call::S3Call,
    error::{Code, S3Error},
};

/// The pauses of a request for a key in transit. A slice of keys takes some tens of round trips.
const TRANSIT_BACKOFF: Backoff = Backoff::from_millis(10, 500);

/// As long as a call to another node may take.
const TRANSIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until the key is not in transit. The call then has the bucket's newer row.
pub(crate) async fn wait_for_key(
    cx: &Cx,
    call: &mut Cow<'_, S3Call>,
    key: &[u8],
) -> Result<(), S3Error> {
    if call.bucket().is_in_transit(key) {
        let row = Box::pin(wait_until_moved(cx, call.bucket(), key)).await?;
        set_bucket_row(call, row);
    }
    Ok(())
}

/// Whether the outcome of an operation on a key counts. If not, the call has the bucket's newer
/// row.
pub(crate) async fn passes_freeze_check(
    cx: &Cx,
    call: &mut Cow<'_, S3Call>,
    key: &[u8],
) -> Result<bool, S3Error> {
    if !call.bucket().may_move(cx) {
        return Ok(true);
    }
    let frozen = Box::pin(find_row_if_frozen(cx, call.bucket(), key)).await?;
    Ok(frozen.map(|row| set_bucket_row(call, row)).is_none())
}

pub(super) fn set_bucket_row(call: &mut Cow<'_, S3Call>, row: BucketRow) {
    call.to_mut().object = None;
    if let Some(bucket) = &mut call.to_mut().bucket {
        bucket.row = Arc::new(row);
    }
}

/// Waits until a key in transit has moved, and returns the bucket's newer row.
pub(super) async fn wait_until_moved(
    cx: &Cx,
    bucket: &ResolvedBucket,
    key: &[u8],
) -> Result<BucketRow, S3Error> {
    let shard = index::old_shard(&bucket.row, key);
    let end = cx.now().mono.after(TRANSIT_TIMEOUT);
    for retry in (0..).take_while(|_| cx.now().mono < end) {
        let pause = TRANSIT_BACKOFF.delay(retry);
        cx.sleep(pause, Reason("waiting for a key to reach its new shard")).await;
        let row = index::read_row_at_shard(cx, (bucket.id, &bucket.row), shard).await?;
        if row.active_reshard().is_none_or(|reshard| reshard.moved.covers(key)) {
            return Ok(row);
        }
    }
    Err(in_transit_error())
}

/// The bucket's newer row, if a request has used the old shard of a key that is frozen by now.
pub(super) async fn find_row_if_frozen(
    cx: &Cx,
    bucket: &ResolvedBucket,
    key: &[u8],
) -> Result<Option<BucketRow>, S3Error> {
    let shard = index::old_shard(&bucket.row, key);
    if bucket.row.shard_of(key) != shard || !is_moving(cx, bucket).await? {
        return Ok(None);
    }
    let row = index::read_row_at_shard(cx, (bucket.id, &bucket.row), shard).await?;
    Ok((!row.is_active_shard(shard, key)).then_some(row))
}

/// Like [`ResolvedBucket::may_move`], but a long request first re-reads the local bucket row.
pub(super) async fn is_moving(cx: &Cx, bucket: &ResolvedBucket) -> Result<bool, S3Error> {
    if !bucket.may_move(cx) {
        return Ok(false);
    }
    if bucket.row.reshard.is_some() || index::may_have_missed_reshard(cx.view()) {
        return Ok(true);
    }
    Ok(index::read_local_row(cx, bucket.id).await?.is_none_or(|row| row.reshard.is_some()))
}

pub(super) fn in_transit_error() -> S3Error {
    S3Error::new(
        Code::ServiceUnavailable,
        "The bucket is being resharded, and this key is moving. Please try again.",
    )
}
