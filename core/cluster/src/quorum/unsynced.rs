//! Finds the stamps of acknowledged rows that reads miss while a forced layout change lasts.
//!
//! A write reaches a quorum of each replica set in force. If the quorum in the set that reads use
//! is then lost, only the other sets have the row. A writer whose clock is behind must still choose
//! a later stamp, or the sync would undo its write.

use mews_base::{
    id::{NodeId, Position},
    time::Stamp,
};
use mews_store::{
    Read, Stored,
    table::{self, merge::Row},
};

use super::{
    hedged::PendingCalls, latest_write::count_overlap, prefer_temporary, read::check_answer,
};
use crate::{effect::PeerError, task::Cx};

/// The latest stamp at each key among all replica sets in force. Outside a forced layout change, it
/// asks no node and returns zeros, because a quorum read then finds each acknowledged row.
///
/// # Errors
/// [`PeerError`] if so few replicas of a set answer that the write would fail too.
pub(super) async fn read_unsynced_stamps<R: Row>(
    cx: &Cx,
    position: Position,
    row_keys: &[impl AsRef<[u8]>],
    stamp_of: fn(&R) -> Stamp,
) -> Result<Vec<Stamp>, PeerError> {
    let ring = &cx.view().ring;
    let mut stamps = vec![Stamp(0); row_keys.len()];
    if ring.forced_version() <= ring.oldest() || ring.write_sets(position).len() == 1 {
        return Ok(stamps);
    }
    let read = Read::Get(row_keys.iter().map(|key| (R::TABLE, key.as_ref().to_vec())).collect());
    for values in Box::pin(read_each_set(cx, position, read)).await? {
        for (stamp, value) in stamps.iter_mut().zip(values) {
            // A damaged row wins no merge.
            if let Some(Stored::Sound(value)) = value {
                *stamp = stamp_of(&table::decode(R::TABLE, &value)?).max(*stamp);
            }
        }
    }
    Ok(stamps)
}

/// A stamp that a new row at this key must exceed, in addition to that of a quorum read. It is 0
/// outside a forced layout change.
///
/// # Errors
/// [`PeerError`] if so few replicas of a set answer that the write would fail too.
pub async fn read_unsynced_stamp<R: Row>(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
    stamp_of: fn(&R) -> Stamp,
) -> Result<Stamp, PeerError> {
    Ok(read_unsynced_stamps(cx, position, &[row_key], stamp_of).await?[0])
}

/// The values on a read quorum of each set. Recovering replicas refuse reads but accept writes, so
/// they cause no error.
async fn read_each_set(
    cx: &Cx,
    position: Position,
    read: Read,
) -> Result<Vec<Vec<Option<Stored>>>, PeerError> {
    let view = cx.view();
    let sets = view.ring.write_sets(position);
    let has_quorums =
        |nodes: &[NodeId]| sets.iter().all(|set| set.count_among(nodes) >= count_overlap(*set));
    let mut pending = PendingCalls::new();
    for node in view.ring.holders(position) {
        pending.push(node, cx.read(node, read.clone()));
    }
    let mut answers = Vec::new();
    let mut complete = Vec::new();
    let mut reached = Vec::new();
    let mut failure = None;
    while !pending.is_empty() && !has_quorums(&complete) {
        let (node, answer) = pending.next().await;
        match answer.and_then(|answer| check_answer(&read, answer)) {
            Ok(answer) => {
                answers.push(answer.into_values());
                reached.push(node);
                if node != view.node || !view.recovering {
                    complete.push(node);
                }
            }
            Err(PeerError::Syncing) => reached.push(node),
            Err(error) => failure = Some(prefer_temporary(failure, error)),
        }
    }
    if has_quorums(&reached) { Ok(answers) } else { Err(failure.unwrap_or(PeerError::Unreachable)) }
}
