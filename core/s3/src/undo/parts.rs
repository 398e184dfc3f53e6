//! Brings an object with parts back through an upload of its own, with the old parts.
//!
//! Parts with open intents would not do: a proposal protects only a single block list from the
//! intents job. An upload also keeps the parts of a very large object from one page of the undo to
//! the next.

use mews_base::{id::VersionId, time::Stamp};
use mews_cluster::{flow::Window, quorum, task::Cx};
use mews_domain::{
    data::Target,
    object::{block_writer, copy::close_intent_op, row::WriteOutcome},
    undo::{
        Omission, OmissionKind,
        blocks::{RelistedData, relist},
        source::SourceReader,
    },
    upload::Upload,
};
use mews_store::{
    Batch, Op, Outcome, Stored,
    table::{
        self,
        object::{ManifestRef, Meta},
        upload::{ManifestPart, PartRow, UploadOptions, UploadRow},
    },
};

use super::{RestoreAttempt, admit_object, write_row};
use crate::{
    call::S3Call,
    error::{S3Error, no_such_bucket},
    multipart::{
        complete::{StoredParts, build_write, read_all_parts},
        upload_part::build_part_guards,
    },
};

/// The initiator of the uploads of an undo. No access key has such an ID, so no upload of a client
/// is taken for one.
const INITIATOR: &str = "mews undo";

/// See [`CHUNK_BYTES`](mews_domain::undo::blocks::CHUNK_BYTES): each has that many bytes in flight.
const PARTS_IN_FLIGHT: usize = 4;

pub(super) enum UploadEnd {
    Unfinished(VersionId),
    /// The result of the conditional write.
    Written(Result<WriteOutcome, S3Error>),
}

pub(super) async fn upload_again(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    attempt: &RestoreAttempt<'_>,
    (meta, manifest): (&Meta, &ManifestRef),
    new_id: VersionId,
) -> Result<UploadEnd, Omission> {
    let mut parts = attempt.reader.read_parts(meta, manifest).await?;
    let (upload, mut stored) = open_upload(cx, call, target, meta, attempt.upload, new_id).await?;
    match copy_parts(&upload, attempt, &parts, &mut stored).await {
        Ok(true) => {}
        Ok(false) => return Ok(UploadEnd::Unfinished(upload.id)),
        Err(omission) => {
            abort_upload(cx, &upload).await;
            return Err(omission);
        }
    }
    for part in &mut parts {
        part.part.clone_from(&stored[&part.number].0);
    }
    let object = (meta.clone(), attempt.attrs.clone());
    let write = build_write(cx, call, &upload, object, parts, &stored);
    let report = write_row(cx, call, target, attempt.seen, write).await;
    if report.is_data_unused {
        abort_upload(cx, &upload).await;
    }
    Ok(UploadEnd::Written(report.result))
}

/// Continues the earlier upload if it is for the same object, or else creates one. Also returns its
/// parts.
async fn open_upload(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    meta: &Meta,
    earlier: Option<VersionId>,
    new_id: VersionId,
) -> Result<(Upload, StoredParts), S3Error> {
    // Without tags and ACL: a client that completes the upload must not publish the object.
    let row = UploadRow::Open(UploadOptions {
        headers: meta.headers.clone(),
        sse: meta.sse,
        initiator: INITIATOR.to_owned(),
        ..UploadOptions::default()
    });
    if let Some(id) = earlier {
        let upload = Upload { target: target.clone(), id };
        if upload.read_row(cx).await? == row {
            let stored = read_all_parts(cx, &upload).await?;
            return Ok((upload, stored));
        }
        abandon_upload(cx, target.clone(), id).await;
    }
    admit_object(cx, call, target, meta.size, 0).await?;
    let upload = Upload { target: target.clone(), id: new_id };
    let guard = call.bucket().exists_guard(cx.view(), target.position);
    let batch = Batch::new(cx.now().wall, vec![upload.merge_op(&row)]).with_guard(guard);
    match quorum::write(cx, target.position, batch).await? {
        Outcome::Applied(_) => Ok((upload, StoredParts::new())),
        Outcome::Refused { .. } => Err(no_such_bucket(&call.bucket().name)),
    }
}

/// Adds the parts that `stored` lacks. Returns false if the deadline has passed before the last
/// one.
async fn copy_parts(
    upload: &Upload,
    attempt: &RestoreAttempt<'_>,
    parts: &[ManifestPart],
    stored: &mut StoredParts,
) -> Result<bool, Omission> {
    let reader = &attempt.reader;
    let mut missing = Vec::new();
    for part in parts {
        match stored.get(&part.number) {
            Some((row, _)) if has_same_bytes(row, &part.part) => {}
            other => missing.push((part, other.map_or(Stamp(0), |(row, _)| row.finished_at()))),
        }
    }
    let mut missing = missing.into_iter();
    let mut failure = None;
    let mut is_late = false;
    let mut window = Window::new(PARTS_IN_FLIGHT);
    loop {
        while failure.is_none()
            && !is_late
            && !window.is_full()
            && let Some((part, replaced)) = missing.next()
        {
            window.push(copy_part(upload, reader, part, replaced));
        }
        // Also after a failure: a dropped future would leave an open intent, which stays until this
        // process ends.
        match window.next_ready().await {
            Some(Ok((number, row))) => {
                let encoded = Stored::Sound(table::encode(&row));
                stored.insert(number, (row, encoded));
            }
            Some(Err(omission)) => failure = Some(omission),
            None => break,
        }
        is_late = attempt.deadline.is_some_and(|deadline| reader.cx.now().mono >= deadline);
    }
    failure.map_or(Ok(missing.len() == 0), Err)
}

fn has_same_bytes(stored: &PartRow, old: &PartRow) -> bool {
    (stored.size, &stored.etag, stored.salt) == (old.size, &old.etag, old.salt)
}

/// The new part is later than `replaced`, the stamp of another one with its number.
async fn copy_part(
    upload: &Upload,
    reader: &SourceReader<'_>,
    old: &ManifestPart,
    replaced: Stamp,
) -> Result<(u16, PartRow), Omission> {
    let cx = reader.cx;
    let position = upload.target.position;
    let part_ref = upload.part_ref(old.number);
    let relisting = relist(reader, (old.part.data, old.part.size), (position, part_ref.clone()));
    let RelistedData { data, intent } = relisting.await?;
    let finished = Some(Stamp::later_than(cx.now().wall, replaced.max(data.stamp())));
    let row = PartRow { data, finished, ..old.part.clone() };
    let ops = vec![Op::merge(part_ref.key, &row), close_intent_op(position, data)];
    let guards = build_part_guards(cx.view(), upload, data, true);
    let batch = Batch { guards, ..Batch::new(cx.now().wall, ops) };
    let outcome = quorum::write(cx, position, batch).await;
    if matches!(outcome, Ok(Outcome::Applied(_))) {
        return Ok((old.number, row));
    }
    // Among several replicas, one may have the row. Then only the intents job may drop the data.
    if quorum::has_single_replica(cx.view(), position) {
        block_writer::drop_data(cx, position, data, &intent).await;
    }
    outcome?;
    Err(Omission::new(OmissionKind::Unavailable, "its upload was aborted; repeat the undo"))
}

/// Aborts an upload, if an undo has created it.
pub(super) async fn abandon_upload(cx: &Cx, target: Target, id: VersionId) {
    let upload = Upload { target, id };
    match upload.read_row(cx).await {
        Ok(UploadRow::Open(options)) if options.initiator == INITIATOR => {
            abort_upload(cx, &upload).await;
        }
        Ok(UploadRow::Open(_) | UploadRow::Closed { .. }) => {}
        Err(error) => log::warn!("cannot read upload {id} of an undo: {error}"),
    }
}

/// After a failure, the upload stays until it has been idle for too long, as that of a client does.
async fn abort_upload(cx: &Cx, upload: &Upload) {
    if let Err(error) = upload.close(cx).await {
        log::warn!("cannot abort upload {} of an undo: {error}", upload.id);
    }
}
