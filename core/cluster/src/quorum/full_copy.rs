//! Full-copy tables: read locally, written to all nodes, settled by a majority.

use mews_base::id::{NodeId, Position};
use mews_store::{
    Answer, Batch, Op, Outcome, Read, Rows, StoreError, Stored, Table, digest::FULL_COPY_TABLES,
    redb::is_page_damage, table::key::RowRange,
};

use super::{
    has_single_full_copy,
    hedged::hedged_read_of_sets,
    read::{check_answer, merge_replica_answers},
    repair,
    restore::{check_intact, is_damaged_row_error, restore_rows},
    timer::WriteTimer,
    write::{write_to_sets, write_until_decided},
};
use crate::{effect::PeerError, node::control, task::Cx};

/// The maximum number of rows to read in one message. A bucket's row has at most about 260 KiB,
/// with all possible settings and the space for its names. Twice as many rows fit into a message
/// ([`MESSAGE_MAX`](mews_wire::limits::MESSAGE_MAX)).
pub const FULL_COPY_PAGE: usize = 128;

/// Reads from the own node, which has a full copy of the tables that are not sharded. It may lag
/// behind: before telling a client that something does not exist, call [`get_confirmed`].
pub async fn read_local(cx: &Cx, read: Read) -> Result<Answer, PeerError> {
    cx.read(cx.view().node, read).await
}

/// Reads from one holder, which may be this node. While this node recovers, its own rows prove
/// nothing.
pub async fn read_holder(cx: &Cx, holder: NodeId, read: Read) -> Result<Answer, PeerError> {
    if holder == cx.view().node && cx.view().recovering {
        return Err(PeerError::Syncing);
    }
    cx.read(holder, read).await
}

/// The rows at these keys of the full-copy tables, in order, as the own node has them. If one is
/// damaged here, as a quorum has them.
pub async fn get_local(
    cx: &Cx,
    keys: Vec<(Table, Vec<u8>)>,
) -> Result<Vec<Option<Stored>>, PeerError> {
    if has_single_full_copy(cx.view()) {
        return Ok(read_local(cx, Read::Get(keys)).await?.into_values());
    }
    let answer = read_local(cx, Read::Get(keys.clone())).await;
    let replicated = |(table, _): &(Table, Vec<u8>)| FULL_COPY_TABLES.contains(table);
    match answer {
        Err(PeerError::Store(error)) if is_damage(&error) && keys.iter().all(replicated) => {
            Box::pin(get_confirmed(cx, keys)).await
        }
        answer => Ok(answer?.into_values()),
    }
}

pub(super) fn is_damage(error: &StoreError) -> bool {
    matches!(error, StoreError::Damaged { .. }) || is_page_damage(error)
}

/// The same, as a quorum of all nodes has them. The own node gets the rows that it lacks.
///
/// # Errors
/// [`PeerError`] if too few nodes answer.
pub async fn get_confirmed(
    cx: &Cx,
    keys: Vec<(Table, Vec<u8>)>,
) -> Result<Vec<Option<Stored>>, PeerError> {
    if has_single_full_copy(cx.view()) {
        return Ok(read_local(cx, Read::Get(keys)).await?.into_values());
    }
    let mut values = Vec::with_capacity(keys.len());
    for page in keys.chunks(FULL_COPY_PAGE) {
        match get_confirmed_page(cx, page.to_vec()).await {
            // One damaged row fails a node's whole answer, yet each row may be sound on a quorum.
            Err(PeerError::Store(error)) if is_damage(&error) && page.len() > 1 => {}
            answer => {
                values.extend(answer?);
                continue;
            }
        }
        for key in page {
            values.extend(get_confirmed_page(cx, vec![key.clone()]).await?);
        }
    }
    Ok(values)
}

async fn get_confirmed_page(
    cx: &Cx,
    keys: Vec<(Table, Vec<u8>)>,
) -> Result<Vec<Option<Stored>>, PeerError> {
    let read = Read::Get(keys);
    let answers = read_from_quorum(cx, &read).await?;
    let merged = merge_replica_answers(&read, &answers)?;
    repair::repair_full_copy(cx, &read, &answers, &merged).await?;
    let values = merged.into_values();
    let Read::Get(keys) = read else { unreachable!("it was a Get a moment ago") };
    copy_to_gateway(cx, keys, &values);
    Ok(values)
}

/// At most `limit` rows in a range of a full-copy table, as a quorum of all nodes has them.
///
/// # Errors
/// [`PeerError`] if too few nodes answer.
pub async fn scan_confirmed(
    cx: &Cx,
    table: Table,
    (from, until): RowRange,
    limit: usize,
) -> Result<Rows, PeerError> {
    let read = Read::Scan { table, from, until, limit };
    if has_single_full_copy(cx.view()) {
        return Ok(read_local(cx, read).await?.into_rows());
    }
    let answers = read_from_quorum(cx, &read).await?;
    Ok(merge_replica_answers(&read, &answers)?.into_rows())
}

async fn read_from_quorum(cx: &Cx, read: &Read) -> Result<Vec<Answer>, PeerError> {
    let replicas = cx.view().ring.full_copy();
    let mut damaged = Vec::new();
    let failed =
        |node, error: &PeerError| damaged.extend(is_damaged_row_error(error).then_some(node));
    let call =
        |node| Box::pin(async move { check_intact(read, cx.read(node, read.clone()).await?) });
    let answers =
        hedged_read_of_sets(cx, (replicas, replicas.read_quorum()), &[], call, failed).await?;
    let answers: Vec<Answer> = answers
        .into_iter()
        .map(|(_, answer)| check_answer(read, answer))
        .collect::<Result<_, _>>()?;
    if !damaged.is_empty() {
        restore_rows(cx, &damaged, (read, &merge_replica_answers(read, &answers)?));
    }
    Ok(answers)
}

/// Writes rows of the other nodes to the own one, without waiting. The own node may be a gateway,
/// which does not count for quorums.
fn copy_to_gateway(cx: &Cx, keys: Vec<(Table, Vec<u8>)>, values: &[Option<Stored>]) {
    let view = cx.view();
    let rows = keys.into_iter().zip(values);
    let ops: Vec<Op> = rows
        .filter_map(|((table, key), value)| {
            let value = value.clone()?.sound()?;
            Some(Op::Merge { table, key, value, inline: None })
        })
        .collect();
    if !ops.is_empty() && !view.ring.full_copy().nodes.contains(&view.node) {
        cx.commit(view.node, Batch::new(cx.now().wall, ops)).detach();
    }
}

/// Applies a batch to the full-copy tables on every node with a role. Returns once a majority of
/// the storage nodes has it, in each layout in force. Outcome and errors as in
/// [`write`](super::write()).
pub async fn write_full_copy_to_majority(cx: &Cx, batch: Batch) -> Result<Outcome, PeerError> {
    let sets = cx.view().ring.full_copy_write_sets();
    let timer = &mut WriteTimer::for_commit(cx, &sets);
    write_to_sets(timer, &sets, cx.view().ring.members(), |node| cx.commit(node, batch.clone()))
        .await
}

/// [`write_full_copy_to_majority`], but returns only once each other node has applied it too or is
/// unreachable. A change that may take access away needs
/// [`write_access_change`](super::write_access_change).
pub async fn write_full_copy_everywhere(cx: &Cx, batch: Batch) -> Result<Outcome, PeerError> {
    let view = cx.view();
    let sets = view.ring.full_copy_write_sets();
    let call = |node| cx.commit(node, batch.clone());
    let timer = &mut WriteTimer::for_commit(cx, &sets);
    let mut applied = Vec::new();
    let outcome =
        write_until_decided(timer, &sets, view.ring.members(), call, |_| false, &mut applied)
            .await?;
    if matches!(outcome, Outcome::Applied(_)) && applied.iter().all(|(node, _)| *node != view.node)
    {
        distrust_full_copies(cx).await;
    }
    Ok(outcome)
}

/// Reports that the own node has failed to commit rows of the full-copy tables, which may have
/// revoked a permission.
pub async fn distrust_full_copies(cx: &Cx) {
    cx.ask(control::DistrustFullCopies).await;
}

/// [`write_full_copy_to_majority`], but returns only once a write quorum of each of `positions` has
/// it too. From then on, no write to these positions passes a guard that the new rows cause to
/// fail. Returns the nodes that have applied it by then, including those quorums. For batches
/// without guards.
pub async fn write_full_copy_at(
    cx: &Cx,
    positions: &[Position],
    batch: Batch,
) -> Result<Vec<NodeId>, PeerError> {
    let view = cx.view();
    let mut sets = view.ring.full_copy_write_sets();
    for position in positions {
        for set in view.ring.write_sets(*position) {
            if !sets.contains(&set) {
                sets.push(set);
            }
        }
    }
    let mut applied = Vec::new();
    let call = |node| cx.commit(node, batch.clone());
    let timer = &mut WriteTimer::for_commit(cx, &sets);
    match write_until_decided(timer, &sets, view.ring.members(), call, |_| true, &mut applied)
        .await?
    {
        Outcome::Applied(_) => Ok(applied.into_iter().map(|(node, _)| node).collect()),
        Outcome::Refused { guard } => panic!("guard {guard} of a batch without guards"),
    }
}
