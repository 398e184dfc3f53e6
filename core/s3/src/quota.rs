//! Quotas of buckets and of access keys.
//!
//! A request that creates an object is checked against the quotas before its body is read and, if
//! the body is long, again before the object becomes visible. Concurrent writes are not counted. So
//! a bucket may exceed its quota by the size of all concurrent uploads.
//!
//! A quota of size also limits metadata, and the [turnover](mews_cluster::node::turnover).

use std::sync::Arc;

use mews_base::{size::RoundSize, span};
use mews_cluster::{
    effect::PeerError,
    node::{
        control,
        turnover::{Allowance, QuotaHolder},
    },
    quorum::{self, BucketUsage},
    task::Cx,
};
use mews_domain::{
    bucket::find::{RowSource, decode_live_key},
    data::Target,
    key::OPERATOR_ID,
    limits::{BUCKETS_PER_QUOTA_MAX, PUT_SIZE_MAX},
    object::row,
    quota::{limit_metadata, list_owned, may_see_usage},
};
use mews_store::{
    Table,
    table::{
        access::{AccessKeyRow, BucketRow, Quotas, Versioning},
        object::{ObjectRow, VersionSlot},
    },
    weight,
};

use crate::{
    call::S3Call,
    error::{Code, S3Error},
};

/// The turnover in addition to twice the quota. It lets a camera replace a megabyte every ten
/// seconds.
const TURNOVER_MIN: u64 = 128 << 20;

/// The turnover of a new bucket: far more than its row, because that outlives it on every node.
const BUCKET_TURNOVER: u64 = 128 << 10;

/// A copy that shares blocks adds only rows that refer to them: about a byte for this many bytes of
/// data.
const SHARED_BYTES_PER_ROW_BYTE: u64 = 4096;

/// The data that a request adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Addition {
    /// An object of at least this size, or an upload.
    Object(u64),
    /// A part, with the size of the one that it replaces. It is accepted if the final object would
    /// be, although the replaced object is stored until the completion.
    Part { size: u64, replaced: u64 },
    /// An object whose bytes and metadata are counted already.
    Completion,
}

impl Addition {
    fn size(self) -> u64 {
        match self {
            Self::Object(size) | Self::Part { size, .. } => size,
            Self::Completion => 0,
        }
    }

    fn replaced_part(self) -> Option<u64> {
        if let Self::Part { replaced, .. } = self { Some(replaced) } else { None }
    }
}

/// Whether the size of an [`Addition`] is final.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Length {
    Known,
    /// The body may fill all the room, so an upper bound of the usage would cut it off too early.
    Open,
}

/// A quota that applies to a request.
struct Quota {
    holder: QuotaHolder,
    limits: Quotas,
    /// `None` for that of the bucket.
    key: Option<Arc<AccessKeyRow>>,
}

impl Quota {
    fn of_key(id: &str, key: &Arc<AccessKeyRow>) -> Option<Self> {
        let limits = Some(key.quotas.value).filter(|limits| *limits != Quotas::default())?;
        Some(Self { holder: QuotaHolder::Key(id.to_owned()), limits, key: Some(Arc::clone(key)) })
    }

    /// The usage, or an upper bound of it that `fits`.
    async fn read_usage(
        &self,
        cx: &Cx,
        call: &S3Call,
        fits: &(dyn Fn(BucketUsage) -> bool + Sync),
    ) -> Result<BucketUsage, PeerError> {
        let bucket = call.bucket();
        let buckets = match &self.key {
            Some(key) => list_owned(cx, key).await?,
            None => vec![(bucket.id, bucket.row.all_shards())],
        };
        quorum::read_usage_or_bound(cx, &buckets, fits).await
    }

    /// Whether the console shows this quota's usage to the sender.
    fn is_usage_visible(&self, call: &S3Call) -> bool {
        let Some(signer) = &call.signer else { return false };
        let bucket = call.bucket();
        let permissions = signer.key.permissions(bucket.id);
        match &self.holder {
            QuotaHolder::Bucket(_) => may_see_usage(&signer.id, permissions, &bucket.row),
            QuotaHolder::Key(id) => {
                signer.id == *id || (signer.id == OPERATOR_ID && permissions.owner)
            }
        }
    }

    /// `reason` contains the usage. If the sender may not see that, only the trace gets it.
    fn exceeded_error(&self, call: &S3Call, reason: &str) -> S3Error {
        let is_visible = self.is_usage_visible(call);
        let usage = if is_visible { format!(": {reason}") } else { String::new() };
        let message = format!(
            "The request exceeds the quota of {}{usage}. Delete objects and their versions, \
             abort incomplete uploads, or ask the operator for a higher quota.",
            describe_holder(&self.holder)
        );
        let mut error = S3Error::new(Code::QuotaExceeded, message);
        if !is_visible {
            error = error.with_cause(reason);
        }
        error.detail("BucketName", call.bucket().name.clone())
    }
}

fn describe_holder(holder: &QuotaHolder) -> &'static str {
    match holder {
        QuotaHolder::Bucket(_) => "this bucket",
        QuotaHolder::Key(_) => "the access key that owns this bucket",
    }
}

/// The quotas that apply to a request. Usually there are none, so the methods box their work.
pub(crate) struct QuotaCheck<'a> {
    call: &'a S3Call,
    quotas: Vec<Quota>,
}

impl<'a> QuotaCheck<'a> {
    /// Finds the quota of the bucket, and those of the signer and of the bucket's creator if they
    /// own it. Without the latter, a key could open its bucket and fill it without a signature.
    pub(crate) async fn load(cx: &Cx, call: &'a S3Call) -> Result<Self, S3Error> {
        let bucket = call.bucket();
        let signer = call.signer.as_ref();
        let mut quotas = Vec::from_iter(signer.and_then(|it| Quota::of_key(&it.id, &it.key)));
        if let Some((id, _)) = &bucket.row.owner
            && signer.is_none_or(|signer| signer.id != *id)
        {
            let row = RowSource::Local.get(cx, Table::AccessKey, id.clone().into()).await?;
            quotas.extend(decode_live_key(row.as_ref())?.and_then(|key| Quota::of_key(id, &key)));
        }
        quotas.retain(|quota| quota.key.iter().all(|key| key.permissions(bucket.id).owner));
        let limits = bucket.row.quotas.value;
        if limits != Quotas::default() {
            quotas.push(Quota { holder: QuotaHolder::Bucket(bucket.id), limits, key: None });
        }
        Ok(Self { call, quotas })
    }

    /// The first [check](Self::check) of a request with a body, which also charges its turnover.
    /// Returns the size that the body may reach.
    pub(crate) async fn admit(
        &self,
        cx: &Cx,
        target: &Target,
        added: Addition,
    ) -> Result<u64, S3Error> {
        let is_known = crate::body::has_binding_length(&self.call.request);
        let length = if is_known { Length::Known } else { Length::Open };
        let room = self.check_room(cx, target, added, length).await?;
        self.charge_addition(cx, target, added, added.size()).await?;
        Ok(room)
    }

    /// [`Self::admit`] for an addition of which only `stored` bytes are stored anew. It shares the
    /// rest with its source.
    pub(crate) async fn admit_copy(
        &self,
        cx: &Cx,
        target: &Target,
        added: Addition,
        stored: u64,
    ) -> Result<(), S3Error> {
        self.check(cx, target, added).await?;
        self.charge_addition(cx, target, added, stored).await
    }

    async fn charge_addition(
        &self,
        cx: &Cx,
        target: &Target,
        added: Addition,
        stored: u64,
    ) -> Result<(), S3Error> {
        // Several replicas keep a replaced part until its upload ends.
        let kept = added
            .replaced_part()
            .filter(|_| !quorum::has_single_replica(cx.view(), target.position));
        let references = added.size().saturating_sub(stored) / SHARED_BYTES_PER_ROW_BYTE;
        self.charge(cx, stored, weigh_tombstone(target) + kept.unwrap_or(0) + references).await
    }

    /// Fails if the addition would exceed a quota. Does not count the object that it replaces,
    /// unless that stays as a version.
    pub(crate) async fn check(
        &self,
        cx: &Cx,
        target: &Target,
        added: Addition,
    ) -> Result<(), S3Error> {
        self.check_room(cx, target, added, Length::Known).await.map(drop)
    }

    /// Returns a size that would pass: with an open length, the greatest.
    async fn check_room(
        &self,
        cx: &Cx,
        target: &Target,
        added: Addition,
        length: Length,
    ) -> Result<u64, S3Error> {
        if self.quotas.is_empty() {
            return Ok(u64::MAX);
        }
        Box::pin(async {
            let replaced = row::read(cx, target, false).await?;
            let bucket = &self.call.bucket().row;
            let replaced = replaced.and_then(|stored| count_freed_bytes(bucket, &stored.row));
            let mut room = u64::MAX;
            for quota in &self.quotas {
                let accepts_bound = length == Length::Known || quota.limits.max_size.is_none();
                let fits =
                    |bound| accepts_bound && find_room(quota.limits, bound, None, added).is_ok();
                let usage = quota.read_usage(cx, self.call, &fits).await?;
                let found = find_room(quota.limits, usage, replaced, added);
                let wanted = usage.parts.saturating_add(added.size());
                let refused_bytes = if found.is_err() { Some(wanted) } else { None };
                cx.ask(control::NoteQuota { holder: quota.holder.clone(), refused_bytes }).await;
                room = room.min(found.map_err(|reason| quota.exceeded_error(self.call, &reason))?);
            }
            Ok(room)
        })
        .await
    }

    /// The objects and bytes that all quotas still admit.
    pub(crate) async fn measure_room(&self, cx: &Cx) -> Result<Quotas, PeerError> {
        let narrow = |room: Option<u64>, limit: Option<u64>, used| {
            limit.map(|limit| limit.saturating_sub(used)).into_iter().chain(room).min()
        };
        let mut room = Quotas::default();
        for quota in &self.quotas {
            let usage = quota.read_usage(cx, self.call, &|_| false).await?;
            let bytes = usage.bytes.saturating_add(usage.parts);
            room.max_objects = narrow(room.max_objects, quota.limits.max_objects, usage.objects);
            room.max_size = narrow(room.max_size, quota.limits.max_size, bytes);
        }
        Ok(room)
    }

    /// Fails if no more metadata may be stored.
    pub(crate) async fn check_metadata(&self, cx: &Cx) -> Result<(), S3Error> {
        for quota in &self.quotas {
            let Some(max) = quota.limits.max_size else { continue };
            let fits = |bound| check_metadata(max, bound).is_ok();
            let usage = Box::pin(quota.read_usage(cx, self.call, &fits)).await?;
            check_metadata(max, usage)
                .map_err(|reason| quota.exceeded_error(self.call, &reason))?;
        }
        Ok(())
    }

    /// Charges the part of a stored body that was not `declared`. Its size is unknown after a
    /// failure: it may have filled the `room`.
    pub(crate) async fn charge_undeclared(
        &self,
        cx: &Cx,
        declared: u64,
        room: u64,
        size: Option<u64>,
    ) {
        let request = &self.call.request;
        let size = size.unwrap_or_else(|| match request.head.body_len {
            _ if crate::body::has_binding_length(request) => declared,
            len => len.unwrap_or(PUT_SIZE_MAX).min(room),
        });
        self.charge_stored(cx, size.saturating_sub(declared)).await;
    }

    /// Charges bytes that are stored already. An allowance that is used up refuses the next
    /// request.
    pub(crate) async fn charge_stored(&self, cx: &Cx, size: u64) {
        drop(self.charge(cx, size, 0).await);
    }

    /// Charges bytes whose garbage would stay as long as blocks do, and as long as tombstones do.
    async fn charge(&self, cx: &Cx, data: u64, rows: u64) -> Result<(), S3Error> {
        let config = &cx.view().config;
        let mut charges = Vec::new();
        for Quota { holder, limits, .. } in &self.quotas {
            let Some(max) = limits.max_size else { continue };
            let bytes = max.saturating_mul(2).saturating_add(TURNOVER_MIN);
            for (period, used) in [(2 * config.block_delay, data), (config.tombstone_delay, rows)] {
                charges.extend(
                    (used > 0).then(|| (Allowance { holder: holder.clone(), bytes, period }, used)),
                );
            }
        }
        if charges.is_empty() {
            return Ok(());
        }
        let used_up = cx.ask(control::Charge(charges)).await;
        let Some(Allowance { holder, bytes, period }) = used_up else { return Ok(()) };
        let message = format!(
            "Writes are too fast for the quota of {}: replaced and deleted data keeps its space \
             for {}, and at most {bytes} bytes may be added in that time. Try again later, or ask \
             the operator for a higher quota.",
            describe_holder(&holder),
            span::format_duration(period)
        );
        Err(S3Error::new(Code::SlowDown, message))
    }
}

/// The bytes that leave the usage when a write replaces this row. `None` if the row is no object.
pub fn count_freed_bytes(bucket: &BucketRow, replaced: &ObjectRow) -> Option<u64> {
    let is_kept = match bucket.versioning.value {
        Versioning::Never => false,
        Versioning::Suspended => replaced.slot == Some(VersionSlot::Id),
        Versioning::Enabled => true,
    };
    replaced.content.meta().map(|meta| if is_kept { 0 } else { meta.size })
}

/// [`QuotaCheck::admit`] for a request without a body.
pub(crate) async fn admit(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    added: Addition,
) -> Result<(), S3Error> {
    QuotaCheck::load(cx, call).await?.admit_copy(cx, target, added, added.size()).await
}

/// Whether there is room for tombstones or delete markers of this weight, even if they delete
/// nothing. No deletion is refused: without room, or if that is unknown, it skips absent objects.
pub(crate) async fn admit_tombstones(cx: &Cx, call: &S3Call, weight: u64) -> bool {
    let Ok(quotas) = QuotaCheck::load(cx, call).await else { return false };
    let makes_markers = call.bucket().row.new_version_slot().is_some();
    (!makes_markers || quotas.check_metadata(cx).await.is_ok())
        && quotas.charge(cx, 0, weight).await.is_ok()
}

pub(crate) fn weigh_tombstone(target: &Target) -> u64 {
    u64::from(weight::ROW) + target.row_key.len() as u64
}

/// Fails if the signer's quota allows no new bucket.
pub(crate) async fn admit_bucket(cx: &Cx, call: &S3Call) -> Result<(), S3Error> {
    let signer = call.signer();
    let Some(quota) = Quota::of_key(&signer.id, &signer.key) else { return Ok(()) };
    if list_owned(cx, &signer.key).await?.len() >= BUCKETS_PER_QUOTA_MAX {
        let message = format!(
            "An access key with a quota can own at most {BUCKETS_PER_QUOTA_MAX} buckets. Delete \
             some, or use another key."
        );
        return Err(S3Error::new(Code::TooManyBuckets, message));
    }
    QuotaCheck { call, quotas: vec![quota] }.charge(cx, 0, BUCKET_TURNOVER).await
}

/// The greatest size of an addition to an object that frees `replaced` bytes of another. The error
/// explains why this one exceeds the quotas.
fn find_room(
    quotas: Quotas,
    usage: BucketUsage,
    replaced: Option<u64>,
    added: Addition,
) -> Result<u64, String> {
    let BucketUsage { objects, bytes, parts, .. } = usage;
    if let Some(max) = quotas.max_objects
        && replaced.is_none()
        && objects >= max
    {
        return Err(format!("it has {objects} objects, and the quota is {max}"));
    }
    let Some(max) = quotas.max_size.filter(|_| added != Addition::Completion) else {
        return Ok(u64::MAX);
    };
    check_metadata(max, usage)?;
    let used = bytes.saturating_add(parts);
    let replaced = replaced.unwrap_or_default();
    let kept = used.saturating_sub(replaced).saturating_sub(added.replaced_part().unwrap_or(0));
    // A write that does not increase the size is allowed, even if the bucket already exceeds its
    // quota.
    let room = max.saturating_sub(kept).max(added.replaced_part().unwrap_or(replaced));
    if added.size() <= room {
        return Ok(room);
    }
    let excess = kept.saturating_add(added.size()).saturating_sub(max);
    Err(format!(
        "it has {used} bytes ({parts} of them in incomplete uploads), and would exceed the quota \
         of {} by {excess} bytes",
        RoundSize(max)
    ))
}

fn check_metadata(max_size: u64, usage: BucketUsage) -> Result<(), String> {
    let BucketUsage { objects, versions, uploads, metadata, .. } = usage;
    let max = limit_metadata(max_size);
    if metadata < max {
        return Ok(());
    }
    Err(format!(
        "its {objects} objects, {versions} versions and delete markers, and {uploads} incomplete \
         uploads have {metadata} bytes of metadata, and the quota allows {}",
        RoundSize(max)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_within_quota(
        max: (Option<u64>, Option<u64>),
        used: (u64, u64),
        new: (Option<u64>, u64),
    ) -> bool {
        let quotas = Quotas { max_objects: max.0, max_size: max.1 };
        let usage = BucketUsage { objects: used.0, bytes: used.1, ..BucketUsage::default() };
        find_room(quotas, usage, new.0, Addition::Object(new.1)).is_ok()
    }

    #[test]
    fn upload_parts_count_toward_size_quota() {
        let allowed = |replaced, part: Option<u64>, size| {
            let quotas = Quotas { max_objects: None, max_size: Some(1000) };
            let usage =
                BucketUsage { objects: 1, bytes: 500, parts: 400, ..BucketUsage::default() };
            let added =
                part.map_or(Addition::Object(size), |replaced| Addition::Part { size, replaced });
            find_room(quotas, usage, replaced, added).is_ok()
        };
        assert!(allowed(None, None, 100) && !allowed(None, None, 101));
        assert!(allowed(None, Some(0), 100) && !allowed(None, Some(0), 101));
        assert!(allowed(None, Some(400), 500) && !allowed(None, Some(400), 501), "sent again");
        // The object will replace one of 300 bytes.
        assert!(allowed(Some(300), Some(0), 400) && !allowed(Some(300), Some(0), 401));
    }

    #[test]
    fn object_count_quota_is_enforced() {
        assert!(is_within_quota((Some(3), None), (2, 900), (None, 1 << 40)));
        assert!(!is_within_quota((Some(3), None), (3, 900), (None, 0)));
        assert!(is_within_quota((Some(3), None), (3, 900), (Some(5), 1 << 40)), "it replaces one");
        assert!(!is_within_quota((Some(0), None), (0, 0), (None, 0)));
    }

    #[test]
    fn size_quota_is_enforced() {
        assert!(is_within_quota((None, Some(1000)), (2, 900), (None, 100)));
        assert!(!is_within_quota((None, Some(1000)), (2, 900), (None, 101)));
        assert!(is_within_quota((None, Some(1000)), (2, 900), (Some(50), 150)), "it replaces some");
        assert!(!is_within_quota((None, Some(1000)), (2, 900), (Some(50), 151)));
    }

    #[test]
    fn overwrite_without_growth_is_allowed_over_quota() {
        assert!(is_within_quota((Some(1), Some(1000)), (9, 5000), (Some(50), 50)));
        assert!(!is_within_quota((Some(1), Some(1000)), (9, 5000), (Some(50), 51)));
        assert!(!is_within_quota((None, Some(1000)), (9, u64::MAX), (None, u64::MAX)));
    }
}
