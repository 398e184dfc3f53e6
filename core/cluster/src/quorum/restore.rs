//! Restores damaged rows from other replicas, which also answer in place of the damaged one.

use mews_base::id::NodeId;
use mews_store::{
    Answer, Batch, Op, Read, StoreError, Stored, Table,
    table::{
        self,
        object::{Content, ObjectRow},
    },
};

use super::write::PendingCommit;
use crate::{effect::PeerError, task::Cx};

/// Whether a node has failed because of a damaged row.
pub(super) fn is_damaged_row_error(error: &PeerError) -> bool {
    matches!(error, PeerError::Store(StoreError::Damaged { .. }))
}

/// Tells a client to try again after a replica has failed because of a damaged row, which it
/// restores from the other replicas. A job gets the original error, and skips the row.
pub(super) fn make_damage_retryable(cx: &Cx, error: PeerError) -> PeerError {
    if is_damaged_row_error(&error) && cx.serves_request() {
        log::debug!("a replica cannot serve a request: {error}");
        return PeerError::Syncing;
    }
    error
}

/// The answer to a scan, if all of its rows are sound. A damaged row may be newer than the other
/// replicas' rows.
pub(super) fn check_intact(read: &Read, answer: Answer) -> Result<Answer, PeerError> {
    if let (Read::Scan { table, .. }, Answer::Rows(rows)) = (read, &answer)
        && let Some((row_key, _)) = rows.iter().find(|(_, value)| value.is_damaged())
    {
        let reason = format!("wrong checksum at {}", hex::encode(row_key));
        return Err(PeerError::Store(StoreError::Damaged { table: *table, reason }));
    }
    Ok(answer)
}

/// Gives nodes with a damaged row the rows of a read quorum of the others. Sound rows merge as
/// usual. The read does not wait, because a damaged disk may also hang. After a failure, the next
/// read and the repair of tables try again.
pub(super) fn restore_rows(cx: &Cx, nodes: &[NodeId], (read, merged): (&Read, &Answer)) {
    for node in nodes {
        if let Some(commit) = begin_restore(cx, *node, read, merged) {
            commit.detach();
        }
    }
}

/// Restores rows of the own node from the others' answers, if it cannot answer itself because of a
/// damaged row. Waits for the commit.
pub async fn restore_local_rows(cx: &Cx, read: &Read, merged: &Answer) {
    let answer = cx.read(cx.view().node, read.clone()).await;
    if answer.is_err_and(|error| is_damaged_row_error(&error))
        && let Some(commit) = begin_restore(cx, cx.view().node, read, merged)
        && let Err(error) = commit.await
    {
        log::error!("cannot repair a damaged row: {error}");
    }
}

/// `None` if the answer has no row to restore.
fn begin_restore(cx: &Cx, node: NodeId, read: &Read, merged: &Answer) -> Option<PendingCommit> {
    let ops = build_restore_ops(read, merged);
    if ops.is_empty() {
        return None;
    }
    log::warn!("repaired a damaged row of node {node} from other replicas");
    Some(cx.commit(node, Batch::new(cx.now().wall, ops)))
}

fn build_restore_ops(read: &Read, merged: &Answer) -> Vec<Op> {
    let merge = |table: Table, key: &[u8], value: &Stored| {
        let value = value.clone().sound()?;
        Some(Op::Merge { table, key: key.to_vec(), value, inline: None })
    };
    // An object's row needs its payload, which only `Read::Object` returns.
    let needs_no_payload = |table: Table| table != Table::Object;
    match (read, merged) {
        (Read::Object { key, .. }, Answer::Object(Some(found))) => {
            let row = table::decode::<ObjectRow>(Table::Object, &found.row);
            let inline = matches!(row, Ok(ObjectRow { content: Content::Inline(_), .. }));
            if inline && found.inline.is_none() {
                return Vec::new();
            }
            let key = key.clone();
            let value = found.row.clone();
            let inline = found.inline.clone().filter(|_| inline);
            let blocks = found.blocks.iter();
            let blocks = blocks.filter_map(|(key, value)| merge(Table::BlockList, key, value));
            let object = Op::Merge { table: Table::Object, key, value, inline };
            blocks.chain([object]).collect()
        }
        (Read::Get(keys), Answer::Values(values)) => {
            let rows = keys.iter().zip(values).filter(|((table, _), _)| needs_no_payload(*table));
            rows.filter_map(|((table, key), value)| merge(*table, key, value.as_ref()?)).collect()
        }
        (Read::Scan { table, .. }, Answer::Rows(rows)) if needs_no_payload(*table) => {
            rows.iter().filter_map(|(key, value)| merge(*table, key, value)).collect()
        }
        (_, _) => Vec::new(),
    }
}
