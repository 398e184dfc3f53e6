//! Writes a deleted version again, as a conditional PUT would. So quotas, object lock, events and
//! resharding apply, and no concurrent write is lost.
//!
//! Nothing is decrypted: a cipher depends only on the key and the salt, which the new row keeps.

mod parts;

use std::{borrow::Cow, sync::Arc};

use mews_base::{
    id::{BucketId, VersionId},
    time::{Instant, Stamp},
};
use mews_cluster::{flow::BoxFuture, task::Cx};
use mews_domain::{
    bucket::{self, find::ResolvedBucket},
    data::Target,
    key::OPERATOR_ID,
    object::{
        ObjectError, block_writer,
        copy::close_intent_op,
        row::{self, ObjectWrite, WriteOutcome},
    },
    undo::{
        Omission, OmissionKind,
        blocks::{RelistedData, relist},
        rule::Candidate,
        source::SourceReader,
    },
};
use mews_store::table::{
    access::{BucketRow, Permissions, Quotas},
    object::{AttrValues, BlockListRef, Content},
};

use crate::{
    call::S3Call,
    error::{Code, S3Error},
    event,
    object::{
        conditional_write::{self, WriteCondition, WriteReport},
        lock,
    },
    quota::{Addition, QuotaCheck},
    request::Request,
    resharding,
};
pub use crate::{object::conditional_write::SeenRow, quota::count_freed_bytes};

/// One attempt to bring a version back.
pub struct RestoreAttempt<'a> {
    pub key: &'a [u8],
    pub candidate: &'a Candidate,
    pub reader: SourceReader<'a>,
    pub attrs: AttrValues,
    /// The state that the key must still have in the target.
    pub seen: SeenRow,
    /// For an object with parts: the upload that an earlier page has left unfinished.
    pub upload: Option<VersionId>,
    /// For an object with parts: no further part begins after this.
    pub deadline: Option<Instant>,
}

#[derive(Debug)]
pub enum RestoreOutcome {
    Restored,
    /// The deadline has passed. This upload has the parts so far.
    Unfinished(VersionId),
    /// The bucket's rules or shards have changed. The writer has the new row, for another attempt.
    BucketChanged,
    Omitted(Omission),
}

/// Writes into the target of an undo.
#[derive(Clone)]
pub struct UndoWriter {
    call: Arc<S3Call>,
}

impl UndoWriter {
    /// A quorum must have confirmed `row` after `read_at`.
    pub fn new(cx: &Cx, id: BucketId, name: &str, row: BucketRow, read_at: Instant) -> Self {
        let request = Request::for_own_writes(name);
        let mut bucket = ResolvedBucket {
            name: name.to_owned(),
            id,
            row: Arc::new(row),
            read_at,
            permissions: Permissions::ALL,
            prefixes: Default::default(),
            ignores_policy: true,
            event_context: None,
        };
        bucket.event_context =
            event::build_context(cx, &request, Some(OPERATOR_ID), &bucket).map(Arc::new);
        Self { call: Arc::new(S3Call { bucket: Some(bucket), ..S3Call::new(request) }) }
    }

    pub fn bucket(&self) -> &ResolvedBucket {
        self.call.bucket()
    }

    fn set_row(&mut self, cx: &Cx, row: BucketRow, read_at: Instant) {
        *self = Self::new(cx, self.bucket().id, &self.bucket().name, row, read_at);
    }

    /// The objects and bytes that the quotas of the bucket and of its owner still admit.
    pub fn measure_room<'a>(&'a self, cx: &'a Cx) -> BoxFuture<'a, Result<Quotas, S3Error>> {
        Box::pin(async { Ok(QuotaCheck::load(cx, &self.call).await?.measure_room(cx).await?) })
    }

    /// Waits while the key moves to another shard.
    pub async fn wait_for_key(&mut self, cx: &Cx, key: &[u8]) -> Result<(), Omission> {
        let mut call = Cow::Borrowed(&*self.call);
        resharding::wait_for_key(cx, &mut call, key).await?;
        if let Cow::Owned(S3Call { bucket: Some(bucket), .. }) = call {
            self.set_row(cx, BucketRow::clone(&bucket.row), bucket.read_at);
        }
        Ok(())
    }

    pub fn restore_object<'a>(
        &'a mut self,
        cx: &'a Cx,
        attempt: RestoreAttempt<'a>,
    ) -> BoxFuture<'a, RestoreOutcome> {
        Box::pin(async move {
            let new_upload = cx.new_version_after(Stamp(0));
            let outcome = Box::pin(write_object(cx, &self.call, &attempt, new_upload)).await;
            let has_failed = outcome.as_ref().is_err_and(|it| it.kind == OmissionKind::Unavailable);
            let refreshed = Box::pin(self.refresh_row(cx, attempt.key, has_failed)).await;
            match (refreshed, outcome) {
                (Ok(true), _) => {
                    if matches!(attempt.candidate.sighting.row.content, Content::Parts(..)) {
                        let key = attempt.key;
                        Box::pin(self.abandon_attempt(cx, key, new_upload)).await;
                    }
                    RestoreOutcome::BucketChanged
                }
                (Ok(false), Ok(outcome)) => outcome,
                (_, Err(omission)) | (Err(omission), _) => RestoreOutcome::Omitted(omission),
            }
        })
    }

    /// Returns whether the bucket has changed so that the outcome of a write of this key does not
    /// count.
    async fn refresh_row(
        &mut self,
        cx: &Cx,
        key: &[u8],
        has_failed: bool,
    ) -> Result<bool, Omission> {
        let read_at = cx.now().mono;
        let mut call = Cow::Borrowed(&*self.call);
        if !resharding::passes_freeze_check(cx, &mut call, key).await? {
            let row = BucketRow::clone(&call.bucket().row);
            self.set_row(cx, row, read_at);
            return Ok(true);
        }
        // Without a newer row, the failure of the write stands.
        if has_failed
            && let Ok(row) = bucket::get(cx, self.bucket().id).await
            && row.rules_changed_at() != self.bucket().row.rules_changed_at()
        {
            self.set_row(cx, row, read_at);
            return Ok(true);
        }
        Ok(false)
    }

    /// Aborts the upload of an attempt that does not count. It is still open if its completion was
    /// proposed and then refused, or if resharding has copied it before its end.
    async fn abandon_attempt(&mut self, cx: &Cx, key: &[u8], id: VersionId) {
        match self.wait_for_key(cx, key).await {
            Ok(()) => self.abandon_upload(cx, key, id).await,
            Err(Omission { message, .. }) => {
                log::warn!("cannot abort upload {id} of an undo: {message}");
            }
        }
    }

    /// Aborts an upload that an undo has left unfinished. Leaves any other one alone.
    pub async fn abandon_upload(&self, cx: &Cx, key: &[u8], id: VersionId) {
        Box::pin(parts::abandon_upload(cx, self.bucket().target(key), id)).await;
    }
}

/// An object with parts gets an upload with the ID `new_upload`, unless it continues an earlier
/// one.
async fn write_object(
    cx: &Cx,
    call: &S3Call,
    attempt: &RestoreAttempt<'_>,
    new_upload: VersionId,
) -> Result<RestoreOutcome, Omission> {
    let RestoreAttempt { key, candidate, reader, .. } = attempt;
    let target = lock::target_with_lock(cx, call, call.bucket().target(key), None).await?;
    let old = &candidate.sighting.row;
    let guards = vec![call.bucket().exists_guard(cx.view(), target.position)];
    let build_write = |content| ObjectWrite::new(content, attempt.attrs.clone(), guards);
    let result = match &old.content {
        Content::Inline(meta) => {
            admit_object(cx, call, &target, meta.size, meta.size).await?;
            let inline = Some(reader.read_payload(old.version, meta.size).await?);
            let write = ObjectWrite { inline, ..build_write(old.content.clone()) };
            write_row(cx, call, &target, attempt.seen, write).await.result
        }
        Content::Blocks(meta, list) => {
            admit_object(cx, call, &target, meta.size, 0).await?;
            let position = target.position;
            let relisting = relist(reader, (list.data, meta.size), (position, target.row_ref()));
            let RelistedData { data, intent } = Box::pin(relisting).await?;
            let content = Content::Blocks(meta.clone(), BlockListRef { data, ..*list });
            let ops = vec![close_intent_op(position, data)];
            let write = ObjectWrite { ops, ..build_write(content) };
            let report = write_row(cx, call, &target, attempt.seen, write).await;
            if report.is_data_unused {
                block_writer::drop_data(cx, position, data, &intent).await;
            }
            report.result
        }
        Content::Parts(meta, manifest) => {
            let upload =
                parts::upload_again(cx, call, &target, attempt, (meta, manifest), new_upload);
            match Box::pin(upload).await? {
                parts::UploadEnd::Unfinished(id) => return Ok(RestoreOutcome::Unfinished(id)),
                parts::UploadEnd::Written(result) => result,
            }
        }
        Content::Deleted | Content::Marker => unreachable!("a candidate has contents"),
    };
    match result {
        Ok(WriteOutcome::Done(..)) => Ok(RestoreOutcome::Restored),
        Ok(WriteOutcome::Refused(_)) => {
            let message = "its bucket or its upload was deleted during the undo";
            Err(Omission::new(OmissionKind::Refused, message))
        }
        Err(error) if error.code == Code::PreconditionFailed => {
            // A concurrent undo, or an earlier attempt, may have brought it back.
            let current = Box::pin(row::read(cx, &target, false)).await.map_err(convert_error)?;
            match current {
                Some(current) if current.row.content.meta() == Some(candidate.meta()) => {
                    Ok(RestoreOutcome::Restored)
                }
                Some(_) | None => Err(Omission::changed()),
            }
        }
        Err(error) => Err(error.into()),
    }
}

/// Checks the quotas for an object, of which only `stored` bytes take new space.
async fn admit_object(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    size: u64,
    stored: u64,
) -> Result<(), S3Error> {
    let quotas = QuotaCheck::load(cx, call).await?;
    quotas.admit_copy(cx, target, Addition::Object(size), stored).await
}

async fn write_row(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    seen: SeenRow,
    write: ObjectWrite,
) -> WriteReport {
    let condition = WriteCondition::unchanged(seen);
    Box::pin(conditional_write::write(cx, &call.bucket().name, target, &condition, write)).await
}

pub fn convert_error(error: ObjectError) -> Omission {
    S3Error::from(error).into()
}

impl From<S3Error> for Omission {
    fn from(error: S3Error) -> Self {
        let kind = if error.code.status() == 503 || error.code == Code::OperationAborted {
            OmissionKind::Unavailable
        } else if error.code == Code::InternalError {
            OmissionKind::Damaged
        } else {
            OmissionKind::Refused
        };
        Self::new(kind, error.message)
    }
}
