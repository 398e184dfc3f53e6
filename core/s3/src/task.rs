//! Creates the tasks for requests to the S3 API and to websites.

use std::sync::Arc;

use mews_base::{api::Api, seed::Seed};
use mews_cluster::{node::RefusalReason, task::Task, view::View};
use mews_http::RequestHead;

use crate::{
    error::{Code, S3Error},
    health::HealthCheck,
    serve::{self, answer::refuse_request},
    web::{self, challenge},
};

/// Whether a request to the S3 API is one of MinIO's health checks.
pub fn is_health_check(head: &RequestHead) -> bool {
    HealthCheck::parse(head).is_some()
}

pub fn create_api_task(
    view: Arc<View>,
    seed: Seed,
    head: RequestHead,
    refusal: Option<RefusalReason>,
) -> Task {
    match refusal.map(refusal_error) {
        // A request of an ACME authority, or one for an object with such a key.
        None if challenge::find_token(&head, &view).is_some() => {
            Task::new("challenge", seed, view, |cx| async move {
                let operation = (Api::S3, "AcmeChallenge");
                if !challenge::try_respond(&cx, &head, operation).await {
                    Box::pin(serve::serve_request(cx, head)).await;
                }
            })
        }
        None => Task::new("request", seed, view, |cx| serve::serve_request(cx, head)),
        Some(error) if error.code == Code::SlowDown && head.get("origin").is_some() => {
            Task::new("refusal", seed, view, |cx| serve::refuse_cors_request(cx, head, error))
        }
        Some(error) => Task::new("refusal", seed, view, |cx| async move {
            refuse_request(&cx, &head, &error);
        }),
    }
}

pub fn create_website_task(
    view: Arc<View>,
    seed: Seed,
    head: RequestHead,
    refusal: Option<RefusalReason>,
) -> Task {
    match refusal.map(refusal_error) {
        None if challenge::find_token(&head, &view).is_some() => {
            Task::new("challenge", seed, view, |cx| async move {
                if !challenge::try_respond(&cx, &head, (Api::Web, "GET")).await {
                    Box::pin(web::serve::serve(cx, head)).await;
                }
            })
        }
        None => Task::new("page", seed, view, |cx| web::serve::serve(cx, head)),
        Some(error) => {
            Task::new("refusal", seed, view, |cx| web::serve::refuse_request(cx, head, error))
        }
    }
}

fn refusal_error(reason: RefusalReason) -> S3Error {
    let unavailable = |reason| S3Error::new(Code::ServiceUnavailable, reason);
    match reason {
        RefusalReason::Busy => S3Error::new(Code::SlowDown, "Please reduce your request rate."),
        RefusalReason::NoCluster => unavailable(
            "This node belongs to no cluster. Assign it a role with `mews layout assign`, then run \
             `mews layout apply`.",
        ),
        RefusalReason::NoRole => unavailable("This node has no role in the cluster layout."),
    }
}
