//! Serves requests of other nodes.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    admin,
    block::{LoadForm, Payload, encoding, pieces::LoadedRange},
    effect::PeerError,
    id::{Hash, NodeId},
    job::{facts::damage, gc::own_drops},
    quorum,
    rpc::{BlockHead, Reply, ReplySlot, Request, decode_request, encode_reply},
    seed::Seed,
    store::{
        Answer, Batch, Op, Outcome, Read, Table,
        digest::{CompareQuery, CompareResult, RowKey},
    },
    task::{Cx, Task},
    view::View,
    wire::Message,
};

/// Creates the task for a peer's request. It only performs effects on this node, and has no client.
pub fn serve(view: Arc<View>, peer: NodeId, message: Message, seed: Seed) -> (Task, ReplySlot) {
    let slot = ReplySlot::default();
    let result = Arc::clone(&slot);
    let task = Task::new("peer's request", seed, view, |cx| async move {
        let answered = match decode_request(&message) {
            Ok(request) => handle_and_log(&cx, peer, request, message.payload).await,
            Err(error) => Err(error),
        };
        let (reply, payload) =
            answered.unwrap_or_else(|error| (Reply::Failed(error), Bytes::new()));
        slot.set(encode_reply(&reply, payload)).expect("a request is answered once");
    });
    (task, result)
}

/// The log target for requests of other nodes.
pub const PEER_LOG: &str = "peers";

/// Answers a request. All log lines meanwhile contain the ID of the client's request behind it.
async fn handle_and_log(
    cx: &Cx,
    peer: NodeId,
    request: Request,
    payload: Bytes,
) -> Result<(Reply, Bytes), PeerError> {
    let name = request.name();
    let began = cx.now().mono;
    let client_request = request.request_id();
    if let Some(id) = client_request {
        cx.set_request(id);
    }
    let result = handle_request(cx, request, payload).await;
    if client_request.is_none() && matches!(result, Ok((Reply::Block(_), _))) {
        cx.view().metrics.blocks_sent.with_label(peer).increment();
    }
    let failure = result.as_ref().err();
    log::debug!(
        target: PEER_LOG,
        operation = name,
        millis = cx.now().mono.since(began).as_secs_f64() * 1000.0,
        peer = peer.to_string().as_str();
        "{name} for {peer}{}", failure.map_or_default(|error| format!(": {error}"))
    );
    result
}

/// A recovering node may have lost later versions of the rows, so its outcome must not rule them
/// out.
fn adjust_for_recovery(view: &View, outcome: Outcome, ops: &[Op]) -> Outcome {
    match outcome {
        Outcome::Applied(applied) if view.recovering => {
            Outcome::Applied(applied.mark_uncertain(ops))
        }
        Outcome::Applied(_) | Outcome::Refused { .. } => outcome,
    }
}

/// Sets the batch's time to this node's clock, which decides when queued jobs are due and whether
/// the batch meets its deadline.
fn with_local_time(cx: &Cx, batch: Batch) -> Batch {
    Batch { at: cx.now().wall, ..batch }
}

async fn handle_request(
    cx: &Cx,
    request: Request,
    payload: Bytes,
) -> Result<(Reply, Bytes), PeerError> {
    let view = cx.view();
    let at = view.node;
    let reply = match request {
        // As for snapshots, the layout and lost rows do not matter: an absent entry proves nothing.
        Request::Read { read: read @ Read::Trash(_), .. } if read.is_bounded() => {
            Reply::Answer(cx.read(at, read).await?)
        }
        Request::Read { layout, vouched, read, .. } => {
            check_layout(view, layout)?;
            if !read.is_bounded() {
                return Err(PeerError::Malformed);
            }
            // Comparisons may read existing rows even so. Otherwise, two nodes that have lost rows
            // would wait for each other.
            if !view.vouches_for(vouched) && !matches!(read, Read::Compare(_)) {
                return Err(PeerError::Syncing);
            }
            let wanted = find_synced_rows(&read);
            let table = wanted.as_ref().map(|(table, _)| *table);
            let dropped_lists = own_drops::find_dropped_lists(cx, wanted.as_ref()).await?;
            let mut answer = cx.read(at, read).await?;
            record_sent(cx, wanted, &answer).await?;
            if let (Some(table), Answer::Compared(CompareResult::Rows(rows))) = (table, &mut answer)
            {
                own_drops::hide_drops(cx, table, rows, &dropped_lists);
            }
            Reply::Answer(answer)
        }
        // A former holder and a recovering node answer too: an absent row of a snapshot proves
        // nothing anyway.
        Request::ReadSnapshot { snapshot, read, .. } => {
            let is_plain = matches!(
                read,
                Read::Get(_) | Read::Scan { .. } | Read::List(_) | Read::ListDigest(_)
            );
            if !is_plain || !read.is_bounded() {
                return Err(PeerError::Malformed);
            }
            Reply::Answer(cx.read_snapshot(at, snapshot, read).await?)
        }
        Request::Commit { layout, batch, vouched: version, .. } => {
            check_layout(view, layout)?;
            if version.is_some_and(|version| !view.vouches_for(version)) {
                return Err(PeerError::Syncing);
            }
            let ops = if view.recovering { batch.ops.clone() } else { Vec::new() };
            let may_revoke = batch.writes_full_copy();
            let outcome = cx.commit(at, with_local_time(cx, batch)).await;
            if may_revoke && outcome.is_err() {
                quorum::distrust_full_copies(cx).await;
            }
            Reply::Outcome(adjust_for_recovery(view, outcome?, &ops))
        }
        Request::StoreBlock { layout, block, then, .. } => {
            check_layout(view, layout)?;
            let block = verify_payload(block, payload)?;
            let ops = if view.recovering { then.ops.clone() } else { Vec::new() };
            let hash = block.hash();
            let outcome = cx.store_block(at, block, with_local_time(cx, then)).await?;
            if matches!(outcome, Outcome::Refused { .. }) {
                Box::pin(quorum::release_refused_block(cx, hash)).await;
            }
            Reply::Outcome(adjust_for_recovery(view, outcome, &ops))
        }
        Request::LoadBlock { hash, .. } => {
            let loaded = cx.load_block_as(at, hash, LoadForm::Stored).await;
            return answer_load(cx, hash, loaded.map(LoadedRange::Block)).await;
        }
        Request::LoadPieces { range, .. } => {
            if !range.is_valid() {
                return Err(PeerError::Malformed);
            }
            let loaded = cx.load_pieces(at, range, LoadForm::Stored, false).await;
            return answer_load(cx, range.block(), loaded).await;
        }
        Request::Holds { blocks, .. } => Reply::Held(cx.has_blocks(at, blocks).await?),
        Request::Admin(call) => Reply::Admin(admin::handle_peer_call(cx, &call).await),
        // The node's machine answers these without a task.
        Request::Gossip(_) | Request::Meet(_) | Request::Join(_) | Request::Probe(_) => {
            return Err(PeerError::Malformed);
        }
    };
    Ok((reply, Bytes::new()))
}

async fn answer_load(
    cx: &Cx,
    hash: Hash,
    loaded: Result<LoadedRange, PeerError>,
) -> Result<(Reply, Bytes), PeerError> {
    if let Err(PeerError::Missing | PeerError::Corrupt | PeerError::Disk(_)) = loaded {
        // The peer expects the block here, so its loss needs a repair.
        quorum::queue_block_repair(cx, hash).await;
    }
    Ok(match loaded? {
        LoadedRange::Block(block) => {
            let (head, bytes) = BlockHead::split_block(&block);
            (Reply::Block(head), bytes)
        }
        LoadedRange::Pieces(pieces) => {
            (Reply::Pieces { proof: pieces.proof().clone() }, pieces.bytes().clone())
        }
    })
}

/// The rows that another replica requests because they differ.
fn find_synced_rows(read: &Read) -> Option<(Table, Vec<RowKey>)> {
    let Read::Compare(CompareQuery::Rows { table, keys, .. }) = read else { return None };
    Some((*table, keys.clone()))
}

/// Counts the rows that a sync gets, and reports those that it does not get because they are
/// damaged.
async fn record_sent(
    cx: &Cx,
    wanted: Option<(Table, Vec<RowKey>)>,
    answer: &Answer,
) -> Result<(), PeerError> {
    let metrics = &cx.view().metrics;
    if let (Some((table, keys)), Answer::Compared(CompareResult::Rows(rows))) = (wanted, answer) {
        metrics.table(table).sent.add(rows.iter().flatten().count() as u64);
        let unsent = keys.into_iter().zip(rows).filter(|(_, row)| row.is_none());
        let unsent: Vec<RowKey> = unsent.map(|(key, _)| key).collect();
        // Boxed, so that the future of every other request stays small.
        Box::pin(damage::report_unsent_rows(cx, table, &unsent)).await?;
    } else if let Answer::Compared(CompareResult::Objects(rows)) = answer {
        metrics.table(Table::Object).sent.add(rows.len() as u64);
    }
    Ok(())
}

/// A sender that only knows older layouts than those in force misses replicas that its write must
/// reach. A newer layout is accepted, because the sender counts the quorums.
fn check_layout(view: &View, layout: u64) -> Result<(), PeerError> {
    if layout < view.ring.oldest() { Err(PeerError::Outdated) } else { Ok(()) }
}

fn verify_payload(head: BlockHead, bytes: Bytes) -> Result<Payload, PeerError> {
    let BlockHead { hash, form } = head;
    encoding::verify_block(hash, form, bytes, encoding::BLOCK_MAX).map_err(|error| {
        log::error!("received a damaged block {hash} from a peer: {error}");
        PeerError::Corrupt
    })
}

#[cfg(test)]
#[path = "peer_tests.rs"]
mod tests;
