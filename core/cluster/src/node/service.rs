//! The interface to the services above the node. They decide how to answer clients and peers; the
//! node decides when a task begins, and with which view.

use std::sync::Arc;

use mews_base::{api::Api, id::NodeId, seed::Seed};
use mews_http::RequestHead;
use mews_wire::Message;

use crate::{
    job::{self, Job},
    rpc,
    task::Task,
    view::View,
};

/// Creates the tasks that a node runs.
pub trait Service: Send + Sync {
    /// See [`RequestId::is_administrative`](mews_base::id::RequestId::is_administrative).
    fn is_administrative(&self, api: Api, view: &View, head: &RequestHead) -> bool;

    /// Answers a client's request, or tells the client why it is refused.
    fn create_request_task(
        &self,
        api: Api,
        view: Arc<View>,
        seed: Seed,
        head: RequestHead,
        refusal: Option<RefusalReason>,
    ) -> Task;

    /// Answers another node's request. The task performs effects of the own node only, and has no
    /// client.
    fn create_peer_task(
        &self,
        view: Arc<View>,
        peer: NodeId,
        message: Message,
        seed: Seed,
    ) -> (Task, rpc::ReplySlot);

    /// The job as a task, and the slot for its result. A task that leaves the slot empty has
    /// panicked.
    fn create_job_task(&self, job: Job, view: Arc<View>, seed: Seed) -> (Task, job::ResultSlot);
}

/// The reason for refusing a client's request without handling it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// Too many requests are in flight.
    Busy,
    NoCluster,
    NoRole,
}
