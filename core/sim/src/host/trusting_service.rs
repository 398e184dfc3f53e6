//! The service of a node with the planted fault
//! [`TrustedCutOffRows`](crate::fault::PlantedFault::TrustedCutOffRows).

use std::sync::Arc;

use mews_core::{
    api::Api,
    http::RequestHead,
    id::NodeId,
    job::{Job, ResultSlot},
    node::{self, RefusalReason},
    rpc::ReplySlot,
    seed::Seed,
    service::Service,
    task::Task,
    view::{AccessRows, View},
    wire::Message,
};

/// Lets the node's own keys decide wherever it should refuse all requests.
pub(super) struct TrustingService(pub Service);

impl node::Service for TrustingService {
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
        if view.access_rows == AccessRows::Unavailable {
            Arc::make_mut(&mut view).access_rows = AccessRows::CutOff;
        }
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
