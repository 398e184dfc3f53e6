//! Finds the requests whose host has had no write quorum from their arrival to their end. Their
//! writes must never take effect.

use std::sync::Arc;

use mews_core::{
    api::Api,
    http::RequestHead,
    id::NodeId,
    job::{Job, ResultSlot},
    node::{Node, RefusalReason, Service},
    rpc::ReplySlot,
    seed::Seed,
    task::Task,
    view::View,
    wire::Message,
};

/// The absent members, without which no partition has a write quorum.
pub(super) struct Isolation(Vec<NodeId>);

impl Isolation {
    /// Goes by the links of the node, so that it does not rely on the view of a request.
    pub(super) fn find(node: &Node) -> Option<Self> {
        let View { node: me, ring, .. } = &**node.view();
        let (linked, absent): (Vec<NodeId>, Vec<NodeId>) =
            ring.members().iter().partition(|it| *it == me || node.link_to(**it).is_some());
        let is_writable =
            |(first, _)| ring.write_sets(first).iter().all(|set| set.has_write_quorum(&linked));
        (!absent.is_empty() && !ring.partitions().any(is_writable)).then_some(Self(absent))
    }

    pub(super) fn has_ended(&self, node: &Node) -> bool {
        self.0.iter().any(|absent| node.link_to(*absent).is_some())
    }
}

/// Plants [`HiddenIsolation`](crate::fault::PlantedFault::HiddenIsolation).
pub(super) struct IsolationHider<S>(pub S);

impl<S: Service> Service for IsolationHider<S> {
    fn is_administrative(&self, api: Api, view: &View, head: &RequestHead) -> bool {
        self.0.is_administrative(api, view, head)
    }

    fn create_request_task(
        &self,
        api: Api,
        mut view: Arc<View>,
        seed: Seed,
        head: RequestHead,
        refusal: Option<RefusalReason>,
    ) -> Task {
        Arc::make_mut(&mut view).peers.values_mut().for_each(|peer| peer.up = true);
        self.0.create_request_task(api, view, seed, head, refusal)
    }

    fn create_peer_task(
        &self,
        view: Arc<View>,
        peer: NodeId,
        message: Message,
        seed: Seed,
    ) -> (Task, ReplySlot) {
        self.0.create_peer_task(view, peer, message, seed)
    }

    fn create_job_task(&self, job: Job, view: Arc<View>, seed: Seed) -> (Task, ResultSlot) {
        self.0.create_job_task(job, view, seed)
    }
}
