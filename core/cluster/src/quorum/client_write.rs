//! Writes the rows that clients see, so that a write which fails leaves as little as possible.
//!
//! A replica cannot tell a failed write from one that is under way. So a row on a single replica
//! may be read there, and may later replace writes that were acknowledged elsewhere.

use std::time::Duration;

use mews_base::id::{NodeId, Position};
use mews_store::{Applied, Batch, Outcome};

use super::{
    is_single_node,
    own_zone::{list_held_replicas, write_own_zone_last},
    timer::WriteTimer,
    write::write_until_decided,
};
use crate::{
    effect::PeerError,
    node::control,
    task::Cx,
    view::{Replicas, View, collect_distinct},
};

/// A younger request trusts the connections in its view, which saves small writes a command.
const VIEW_LIFETIME: Duration = Duration::from_secs(1);

/// [`write()`](super::write()) for the row of an object, a version, an upload or a part that a
/// client has asked for. Nothing is sent unless the connected nodes are a write quorum, and the
/// replicas in this node's zone get it last if they are none. In a job, it is a plain write.
///
/// # Errors
/// As [`write()`](super::write())'s.
pub async fn write_for_client(
    cx: &Cx,
    position: Position,
    batch: Batch,
) -> Result<Outcome, PeerError> {
    let sets = cx.view().ring.write_sets(position);
    write_for_client_until_decided(cx, &sets, &batch, |_| true, &mut Vec::new()).await
}

/// [`write_for_client`], with `is_decided` and `answers` as in [`write_until_decided`].
pub(super) async fn write_for_client_until_decided(
    cx: &Cx,
    sets: &[Replicas<'_>],
    batch: &Batch,
    is_decided: impl Fn(&[(NodeId, Applied)]) -> bool,
    answers: &mut Vec<(NodeId, Applied)>,
) -> Result<Outcome, PeerError> {
    if cx.serves_request() && !is_single_node(sets) {
        let connected = require_connected_quorum(cx, sets).await?;
        let held = list_held_replicas(cx.view(), sets, connected);
        if !held.is_empty() {
            return Box::pin(write_own_zone_last(cx, sets, &held, batch, is_decided, answers))
                .await;
        }
    }
    let timer = &mut WriteTimer::for_commit(cx, sets);
    let call = |node| cx.commit(node, batch.clone());
    write_until_decided(timer, sets, &[], call, is_decided, answers).await
}

/// The connected replicas, if they are a write quorum of each set. Only the node's newest view can
/// refuse a write, because a replica may have connected since the request began.
async fn require_connected_quorum(
    cx: &Cx,
    sets: &[Replicas<'_>],
) -> Result<Vec<NodeId>, PeerError> {
    let find_quorum = |view: &View| {
        let replicas = sets.iter().flat_map(|set| set.nodes);
        let connected = collect_distinct(replicas.filter(|node| view.is_up(**node)));
        sets.iter().all(|set| set.has_write_quorum(&connected)).then_some(connected)
    };
    if cx.age() < VIEW_LIFETIME
        && let Some(connected) = find_quorum(cx.view())
    {
        return Ok(connected);
    }
    let newest = cx.ask(control::ReadView).await;
    find_quorum(&newest).ok_or(PeerError::Unreachable)
}
