//! Writes a version whose ID the client has got before the end of its request.

use mews_cluster::task::Cx;
use mews_store::Guard;

use crate::{
    data::Target,
    object::{
        ObjectError,
        block_writer::StoredBody,
        row::{ObjectWrite, WriteAttempt, WriteOutcome, commit_once},
    },
};

/// The ID may be old by now. Versions with later IDs are concurrent, and stay the later ones.
pub(super) async fn write_promised(
    cx: &Cx,
    target: &Target,
    attempt: WriteAttempt,
    write: ObjectWrite,
    body: Option<&StoredBody>,
) -> Result<WriteOutcome, ObjectError> {
    // After that, the tombstone of a later delete marker may be collected.
    let deadline = attempt.version.stamp().wall().after(cx.view().config.tombstone_delay);
    let guards = write.guards.iter().cloned().chain([Guard::Before { deadline }]).collect();
    commit_once(cx, target, attempt, guards, &write, body).await
}
