//! Asks all nodes before a step that would stall without one of them.

use mews_base::{
    id::{BucketId, Position, VersionId},
    time::Timestamp,
};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::data::intent_op;
use mews_store::{Batch, Guard, Outcome, table::upload::IntentRow};

use super::copy::deadline_guard;
use crate::report::{NEXT_RUN, fail};

/// Checks that every node answers, has room for rows, and runs a release that knows of moves.
/// Changes nothing, because the batch is always too late.
pub(super) async fn probe_nodes(cx: &Cx, bucket: BucketId) -> Result<(), PeerError> {
    commit_on_all(cx, build_probe(cx, bucket)).await
}

/// Checks that every storage node would apply a copy. Otherwise, a slice would be frozen in vain,
/// and each attempt would leave block lists without a row.
pub(super) async fn probe_holders(cx: &Cx, bucket: BucketId) -> Result<(), PeerError> {
    let nodes = cx.view().ring.list_storage_nodes();
    if !nodes.iter().all(|node| cx.view().is_up(*node)) {
        return Err(PeerError::Unreachable);
    }
    let mut batch = build_probe(cx, bucket);
    batch.guards.insert(0, deadline_guard(cx));
    let calls: Vec<_> = nodes.iter().map(|node| (node, cx.commit(*node, batch.clone()))).collect();
    for (node, call) in calls {
        if matches!(call.await?, Outcome::Refused { guard: 0 }) {
            fail!(
                cx,
                NEXT_RUN,
                "resharding waits for node {node}, whose clock is hours ahead of this one"
            );
            return Err(PeerError::Busy);
        }
    }
    Ok(())
}

fn build_probe(cx: &Cx, bucket: BucketId) -> Batch {
    let stores = IntentRow::writing(cx.view().boot, cx.view().node, None);
    Batch::new(cx.now().wall, vec![intent_op(Position(0), VersionId::default(), stores)])
        .with_guard(Guard::Before { deadline: Timestamp(0) })
        .with_guard(Guard::Uncopied { bucket, key: Vec::new() })
}

/// Commits a batch on every node with a role.
pub(super) async fn commit_on_all(cx: &Cx, batch: Batch) -> Result<(), PeerError> {
    let nodes = cx.view().ring.members().iter();
    let calls: Vec<_> = nodes.map(|node| (node, cx.commit(*node, batch.clone()))).collect();
    for (node, call) in calls {
        if let Err(error) = call.await {
            log::debug!("resharding waits for node {node}: {error}");
            return Err(error);
        }
    }
    Ok(())
}
