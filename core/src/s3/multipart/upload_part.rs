//! UploadPart: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_UploadPart.html>

use super::{named, no_such_upload, parts};
use crate::{
    checksum::ChecksumKind,
    domain::upload::Upload,
    flow, quorum,
    s3::{
        block_writer::{self, Ingested},
        call::{Call, Response},
        error::S3Error,
        object::{put, row},
        quota,
        sse::{self, Seal},
    },
    store::{Guard, Op, Outcome},
    table::{
        object::Sse,
        upload::{PartRow, UploadRow},
    },
    task::Cx,
    time::Stamp,
};

/// Stores the body in blocks, and makes them the part of this number. Replaces an earlier one.
pub(crate) async fn upload_part(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let upload = named(call)?;
    let number = number_of(call)?;
    // A part may be as long as an object uploaded with one PUT.
    let len = put::check_length(call)?;
    let Opened { kind, seen, before, sse } = open(&upload, cx, call, number).await?;
    quota::check_part(cx, call, &upload.target, before, len).await?;
    let seal = sse::of_part(cx, call, sse.as_ref())?;
    // The completion needs this checksum, even if the client does not send it.
    call.open_data(cx, seal.as_ref(), kind.map(|kind| kind.algorithm))?;
    let sse = seal.as_ref().map(|seal| seal.stored);
    let view = &call.view;
    let first = cx.pull(view.config.block_size, view.config.inline_max).await?;
    let (position, part) = (upload.target.position, upload.part(number));
    let ingested = block_writer::blocks(cx, view, position, part, first, seen).await?;
    if let Err(error) =
        quota::check_part(cx, call, &upload.target, before, ingested.summary.len).await
    {
        block_writer::discard(cx, view, position, &ingested).await;
        return Err(error);
    }
    let row = commit(cx, call, &upload, number, &ingested, seal.as_ref()).await?;
    let response = Response::empty(200).header("etag", format!("\"{}\"", row.etag));
    let response = sse::tell(response, call, sse.as_ref());
    Ok(match &ingested.summary.checksum {
        Some(checksum) => response.header(checksum.algorithm.header(), checksum.text(None)),
        None => response,
    })
}

pub(crate) fn number_of(call: &Call) -> Result<u16, S3Error> {
    parts::number(call.request.query.get("partNumber").unwrap_or_default())
}

/// The settings of an open upload, and the part that a new one replaces.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Opened {
    /// The checksum type that its parts need.
    pub kind: Option<ChecksumKind>,
    /// The stamp of the existing part with this number. The new part needs a later one, whatever the clock says, or it
    /// would lose to the part that it replaces.
    pub seen: Stamp,
    /// The length of the existing part.
    pub before: u64,
    /// The encryption of the upload.
    pub sse: Option<Sse>,
}

/// Checks that the upload is open before the body is read, and reads the existing part.
pub(crate) async fn open(
    upload: &Upload,
    cx: Cx,
    call: &Call,
    number: u16,
) -> Result<Opened, S3Error> {
    let (row, before) = if quorum::is_sole(&call.view, upload.target.position) {
        (upload.row(cx, &call.view).await?, None)
    } else {
        let before = upload.parts(cx, &call.view, number, 1);
        let (row, before) = Box::pin(flow::join(upload.row(cx, &call.view), before)).await;
        (row?, Some(before?))
    };
    let (kind, sse) = match row {
        UploadRow::Open(options) => (options.checksum, options.sse),
        UploadRow::Closed { .. } => return Err(no_such_upload()),
    };
    let before = match before {
        Some(before) => before,
        None => upload.parts(cx, &call.view, number, 1).await?,
    };
    let before = before.first().filter(|(found, ..)| *found == number);
    let (seen, before) = before.map_or((Stamp(0), 0), |(_, row, _)| (row.finished(), row.size));
    Ok(Opened { kind, seen, before, sse })
}

/// Makes the stored data the part of this number if the upload is still open. Otherwise, drops the data.
pub(crate) async fn commit(
    cx: Cx,
    call: &Call,
    upload: &Upload,
    number: u16,
    ingested: &Ingested,
    seal: Option<&Seal>,
) -> Result<PartRow, S3Error> {
    let etag = hex::encode(ingested.summary.md5);
    let row = PartRow {
        data: ingested.data,
        size: ingested.summary.len,
        block_max: ingested.block_max,
        checksum: sse::seal_checksum(&call.view, seal, &etag, ingested.summary.checksum.clone()),
        etag,
        salt: seal.map(|seal| seal.stored.salt),
        // The data is later than the part that it replaces.
        finished: Some(Stamp::past(cx.now().wall, ingested.data.stamp())),
    };
    let (view, position) = (&call.view, upload.target.position);
    let op = Op::merge(upload.part(number).key, &row);
    let mut guards = vec![upload.alive(view)];
    let sole = quorum::is_sole(view, position);
    if !sole {
        guards.extend(block_writer::in_time(view, position, ingested.data));
    } else if ingested.intent.is_some() {
        guards.push(Guard::Wanted { position, data: ingested.data });
    }
    match block_writer::finish(cx, view, position, ingested, guards, vec![op]).await {
        Ok(Outcome::Applied(_)) => Ok(row),
        Ok(Outcome::Refused { guard }) => {
            if sole {
                block_writer::discard(cx, view, position, ingested).await;
            }
            Err(if guard == 0 { no_such_upload() } else { row::given_up() })
        }
        Err(error) => {
            if sole {
                block_writer::discard(cx, view, position, ingested).await;
            }
            Err(error)
        }
    }
}
