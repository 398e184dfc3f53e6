//! The health checks of MinIO, because compose files and load balancers were written for them.

use super::{
    call::Response,
    error::{Code, S3Error},
};
use crate::{http::RequestHead, quorum, store::Table, task::Cx, view::View};

/// The paths of the health checks begin with this valid bucket name.
const BUCKET: &[u8] = b"minio";

/// `None` if the request is not a health check. A bucket named `minio` takes precedence.
pub(super) async fn answer(
    cx: Cx,
    view: &View,
    head: &RequestHead,
) -> Option<Result<Response, S3Error>> {
    let check = head.path_and_query().0.strip_prefix(b"/minio/health/")?;
    let needs_others = match check {
        b"live" => false,
        b"ready" | b"cluster" | b"cluster/read" => true,
        _ => return None,
    };
    if !matches!(head.method.as_str(), "GET" | "HEAD") || head.get("authorization").is_some() {
        return None;
    }
    let alias = || vec![(Table::Alias, BUCKET.to_vec())];
    let own = quorum::get_local(cx, view, alias()).await;
    if own.as_ref().is_ok_and(|rows| rows.iter().any(Option::is_some)) {
        return None;
    }
    let result = if needs_others { quorum::confirm(cx, view, alias()).await } else { own };
    Some(match result {
        Ok(_) => Ok(Response::empty(200)),
        Err(error) => Err(S3Error::new(
            Code::ServiceUnavailable,
            format!("This node cannot serve requests now: {error}"),
        )),
    })
}
