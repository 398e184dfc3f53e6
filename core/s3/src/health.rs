//! The health checks of MinIO, because compose files and load balancers were written for them. Also
//! the refusal of its admin API.

use mews_cluster::{
    node::{control, status::survival::Outage},
    quorum,
    task::Cx,
};
use mews_http::RequestHead;
use mews_store::Table;

use crate::{
    auth,
    call::Response,
    error::{Code, S3Error},
};

/// A check reads this alias to prove that reads work. Whether it exists does not matter.
const PROBED_ALIAS: &[u8] = b"minio";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HealthCheck {
    Live,
    Ready,
    Cluster,
    ClusterRead,
}

impl HealthCheck {
    /// `None` for any other request. With a signature, the same paths name objects of the bucket
    /// `minio`.
    pub(super) fn parse(head: &RequestHead) -> Option<Self> {
        let check = match head.path_and_query().0.strip_prefix(b"/minio/health/")? {
            b"live" => Self::Live,
            b"ready" => Self::Ready,
            b"cluster" => Self::Cluster,
            b"cluster/read" => Self::ClusterRead,
            _ => return None,
        };
        let is_signed =
            head.get("authorization").is_some() || auth::find_claimed_key(head, None).is_some();
        let is_check = match head.method.as_str() {
            "GET" | "HEAD" => true,
            // HAProxy's default method. With an origin, the request is a CORS preflight.
            "OPTIONS" => head.get("origin").is_none(),
            _ => false,
        };
        if is_signed || !is_check {
            return None;
        }
        Some(check)
    }
}

pub(super) async fn run_check(
    cx: &Cx,
    head: &RequestHead,
    check: HealthCheck,
) -> Result<Response, S3Error> {
    let (_, query) = head.path_and_query();
    let mut parameters = query.unwrap_or_default().split(|byte| *byte == b'&');
    if matches!(check, HealthCheck::Cluster | HealthCheck::ClusterRead)
        && parameters.any(|pair| pair.eq_ignore_ascii_case(b"maintenance=true"))
        // Boxed to keep this rarely needed future out of every request's task.
        && let Some(outage) = Box::pin(find_outage_without_this_node(cx)).await
        && (check == HealthCheck::Cluster || outage == Outage::Reads)
    {
        let message = format!("Keep this node running: without it, {outage}. See `mews status`.");
        return Err(S3Error::new(Code::PreconditionFailed, message));
    }
    let keys = vec![(Table::Alias, PROBED_ALIAS.to_vec())];
    let result = if check == HealthCheck::Live {
        quorum::get_local(cx, keys).await
    } else {
        quorum::get_confirmed(cx, keys).await
    };
    match result {
        Ok(_) => Ok(Response::empty(200)),
        Err(error) => Err(S3Error::new(
            Code::ServiceUnavailable,
            format!("This node cannot serve requests now: {error}"),
        )),
    }
}

async fn find_outage_without_this_node(cx: &Cx) -> Option<Outage> {
    let status = cx.ask(control::ReadStatus).await;
    status.assess_without(&[status.node]).find_outage()
}

/// `mc admin` signs without a region, which no valid request for a bucket named `minio` does.
pub(super) fn refuse_minio_admin(head: &RequestHead) -> Result<(), S3Error> {
    let lacks_region = |value| String::from_utf8_lossy(value).contains("//s3/aws4_request");
    if head.path_and_query().0.starts_with(b"/minio/admin/")
        && head.get("authorization").is_some_and(lacks_region)
    {
        let message = "This server is Mews, which does not have the admin API of MinIO. Instead of \
             `mc admin`, use `mews status`, `mews key` and `mews bucket`.";
        return Err(S3Error::new(Code::AuthorizationHeaderMalformed, message));
    }
    Ok(())
}
