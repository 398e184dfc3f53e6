//! Answers an ACME authority that checks a domain with the method `http-01`.

use bytes::Bytes;
use mews_base::api::Api;
use mews_cluster::{acme::Method, effect::ResponseBody, task::Cx, view::View};
use mews_domain::{bucket::find::RowSource, certificate::ORDERS, request_log::RequestLog};
use mews_http::{RequestHead, ResponseHead, host};

const CHALLENGE_PREFIX: &str = "/.well-known/acme-challenge/";

/// The token of a request that may come from an authority. Buckets may have objects at such paths,
/// too.
pub fn find_token<'a>(head: &'a RequestHead, view: &View) -> Option<&'a str> {
    let path = head.path_and_query().0;
    let token = std::str::from_utf8(path).ok()?.strip_prefix(CHALLENGE_PREFIX)?;
    (view.config.acme.is_some() && head.method == "GET").then_some(token)
}

/// Answers the request if the token belongs to a pending challenge. Otherwise, it returns false.
pub async fn try_respond(
    cx: &Cx,
    head: &RequestHead,
    (api, operation): (Api, &'static str),
) -> bool {
    let Some(token) = find_token(head, cx.view()) else { return false };
    let host = host::normalize_name(&String::from_utf8_lossy(head.get("host").unwrap_or_default()));
    let order = ORDERS.get(cx, RowSource::Local, &host).await;
    let order = order.unwrap_or_else(|error| {
        log::error!("cannot read the challenge for {host}: {error}");
        None
    });
    let challenge =
        order.as_ref().and_then(|order| order.pending_challenge(Method::Http, cx.now().wall));
    let Some(challenge) = challenge.filter(|challenge| challenge.token == token) else {
        return false;
    };
    let visit = RequestLog::begin(cx, head).with_host(&host);
    let answer = Bytes::from(challenge.answer.clone());
    let response = ResponseHead::new(200, answer.len() as u64);
    let response = response.header("content-type", "application/octet-stream");
    cx.respond(response, ResponseBody::Full(answer));
    visit.end(cx, api, operation, 200, false);
    true
}
