//! Creates the tasks for requests to the S3 API, websites and the Admin API, for requests of other nodes, and for
//! background jobs.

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
    rpc,
    s3::{
        self,
        error::{Code, S3Error},
    },
    seed::Seed,
    task::{Cx, Task},
    view::View,
    web::{self, challenge},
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
    fn create_request_task(
        &self,
        api: Api,
        view: Arc<View>,
        seed: Seed,
        head: RequestHead,
        refusal: Option<RefusalReason>,
    ) -> Task {
        match (api, refusal.map(refusal_error)) {
            (Api::S3 | Api::Web, None) if challenge::find_token(&head, &view).is_some() => {
                Task::new("challenge", seed, move |cx| serve_acme_challenge(cx, api, view, head))
            }
            (Api::S3, None) => {
                Task::new("request", seed, |cx| s3::serve::serve_request(cx, view, head))
            }
            (Api::S3, Some(error)) => Task::new("refusal", seed, move |cx| async move {
                s3::serve::refuse_request(cx, &view, &head, &error);
            }),
            (Api::Web, None) => Task::new("page", seed, |cx| web::serve::serve(cx, view, head)),
            (Api::Web, Some(error)) => {
                Task::new("refusal", seed, |cx| web::serve::refuse_request(cx, view, head, error))
            }
            (Api::Admin, _) => {
                let tokens = Arc::clone(&self.tokens);
                Task::new("admin", seed, |cx| admin::serve(cx, view, head, tokens))
            }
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
        job::create_task(job, view, seed)
    }
}

/// Serves a request of an ACME authority, or one for an object with such a key.
async fn serve_acme_challenge(cx: Cx, api: Api, view: Arc<View>, head: RequestHead) {
    let metrics = &view.metrics;
    let operation = match api {
        Api::S3 => (&metrics.s3, "AcmeChallenge"),
        Api::Web | Api::Admin => (&metrics.web, "GET"),
    };
    if challenge::try_respond(cx, &view, &head, operation).await {
        return;
    }
    match api {
        Api::S3 => Box::pin(s3::serve::serve_request(cx, view, head)).await,
        Api::Web | Api::Admin => Box::pin(web::serve::serve(cx, view, head)).await,
    }
}

fn refusal_error(reason: RefusalReason) -> S3Error {
    let unavailable = |reason| S3Error::new(Code::ServiceUnavailable, reason);
    match reason {
        RefusalReason::Busy => S3Error::new(Code::SlowDown, "Please reduce your request rate."),
        RefusalReason::NoCluster => unavailable(
            "This node belongs to no cluster. Assign it a role with `mews layout assign`, then run `mews layout apply`.",
        ),
        RefusalReason::NoRole => unavailable("This node has no role in the cluster layout."),
    }
}
