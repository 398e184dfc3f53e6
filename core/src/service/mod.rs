//! Creates the tasks for requests to the S3 API, websites and the Admin API, for requests of other
//! nodes, and for background jobs.

pub mod peer;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use crate::{
    admin::{self, auth::Tokens},
    api::Api,
    http::RequestHead,
    id::NodeId,
    job::{self, Job},
    node::{self, RefusalReason},
    rpc, s3,
    seed::Seed,
    task::Task,
    view::View,
    wire::Message,
};

#[derive(Debug, Default)]
pub struct Service {
    tokens: Arc<Tokens>,
}

impl Service {
    /// `tokens` grant access to the Admin API.
    pub fn new(tokens: Tokens) -> Self {
        Self { tokens: Arc::new(tokens) }
    }
}

impl node::Service for Service {
    fn is_administrative(&self, api: Api, view: &View, head: &RequestHead) -> bool {
        match api {
            Api::S3 => s3::task::is_health_check(head),
            Api::Web => false,
            Api::Admin => !admin::is_object_request(view, head),
        }
    }

    fn create_request_task(
        &self,
        api: Api,
        view: Arc<View>,
        seed: Seed,
        head: RequestHead,
        refusal: Option<RefusalReason>,
    ) -> Task {
        match api {
            Api::S3 => s3::task::create_api_task(view, seed, head, refusal),
            Api::Web => s3::task::create_website_task(view, seed, head, refusal),
            Api::Admin => admin::create_task(view, seed, head, Arc::clone(&self.tokens)),
        }
    }

    fn create_peer_task(
        &self,
        view: Arc<View>,
        peer: NodeId,
        message: Message,
        seed: Seed,
    ) -> (Task, rpc::ReplySlot) {
        peer::serve(view, peer, message, seed)
    }

    fn create_job_task(&self, job: Job, view: Arc<View>, seed: Seed) -> (Task, job::ResultSlot) {
        if job == Job::Alerts {
            return admin::create_alert_task(view, seed);
        }
        job::create_task(job, view, seed)
    }
}
