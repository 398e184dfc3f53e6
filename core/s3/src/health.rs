//! The health checks of MinIO, because compose files and load balancers were written for them. Also the refusal of its
//! admin API.

use mews_cluster::{
    node::{control, status::survival::Outage},
    quorum,
    task::Cx,
};
use mews_http::RequestHead;
use mews_store::Table;

use crate::{
    call::Response,
    error::{Code, S3Error},
};

/// The paths of the health checks begin with this valid bucket name.
const MINIO_BUCKET: &[u8] = b"minio";

/// `None` if the request is not a health check. A bucket named `minio` takes precedence.
pub(super) async fn handle_check(cx: &Cx, head: &RequestHead) -> Option<Result<Response, S3Error>> {
    let (path, query) = head.path_and_query();
    let check = path.strip_prefix(b"/minio/health/")?;
    let needs_quorum = match check {
        b"live" => false,
        b"ready" | b"cluster" | b"cluster/read" => true,
        _ => return None,
    };
    if !matches!(head.method.as_str(), "GET" | "HEAD") || head.get("authorization").is_some() {
        return None;
    }
    let alias = || vec![(Table::Alias, MINIO_BUCKET.to_vec())];
    let local_rows = quorum::get_local(cx, alias()).await;
    if local_rows.as_ref().is_ok_and(|rows| rows.iter().any(Option::is_some)) {
        return None;
    }
    let mut parameters = query.unwrap_or_default().split(|byte| *byte == b'&');
    if check.starts_with(b"cluster")
        && parameters.any(|pair| pair.eq_ignore_ascii_case(b"maintenance=true"))
        // Boxed to keep this rarely needed future out of every request's task.
        && let Some(outage) = Box::pin(find_outage_without_this_node(cx)).await
        && (check == b"cluster" || outage == Outage::Reads)
    {
        let message = format!("Keep this node running: without it, {outage}. See `mews status`.");
        return Some(Err(S3Error::new(Code::PreconditionFailed, message)));
    }
    let result = if needs_quorum { quorum::get_confirmed(cx, alias()).await } else { local_rows };
    Some(match result {
        Ok(_) => Ok(Response::empty(200)),
        Err(error) => Err(S3Error::new(
            Code::ServiceUnavailable,
            format!("This node cannot serve requests now: {error}"),
        )),
    })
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
