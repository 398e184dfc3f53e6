//! Lists the [trace](mews_cluster::trace) of one node, or of all. Needs no quorum.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mews_admin_api::{
    api::{self, ListRequestsRequest, ListRequestsResponse, TracedRequest},
    call::{self, Call, NodeCall},
    node_names::{NodeNames, capitalize_name},
};
use mews_base::{api::Api, date, id::BucketId, sort};
use mews_cluster::{
    node::{control, status::Status},
    problem::format_id,
    task::Cx,
    trace::{TraceEntry, TraceFilter, TraceGap, TracePosition},
};
use mews_domain::bucket::find::find_bucket_locally;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::{authorize::AdminPrincipal, cluster, error::AdminError, per_node};

const DEFAULT_LIMIT: u32 = 100;

/// The requests of one node must fit into a message.
const ANSWER_BYTES_MAX: usize = 768 << 10;

const REQUESTS_TIMEOUT: Duration = Duration::from_secs(5);

/// The traffic is only a detail of an access key, so a hung node must not delay the rest.
const TRAFFIC_TIMEOUT: Duration = Duration::from_secs(1);

/// The trace names the objects, keys and addresses of all users.
pub(super) fn check_access(call: Call, principal: &AdminPrincipal) -> Result<(), AdminError> {
    let is_trace = matches!(
        call,
        Call::ListRequests
            | Call::ListNodeRequests
            | Call::ListKeyTraffic
            | Call::ListNodeKeyTraffic
    );
    if is_trace && !principal.has_full_access() {
        let message =
            format!("this token has no access to {}, which needs the scope *", call.name());
        return Err(AdminError::out_of_scope(message));
    }
    Ok(())
}

/// The position of each node, by its short ID.
type Cursor = BTreeMap<String, TracePosition>;

fn format_cursor(cursor: &Cursor) -> String {
    let parts = cursor.iter().map(|(node, at)| format!("{node}-{}-{}", at.run, at.number));
    parts.collect::<Vec<_>>().join(".")
}

fn parse_cursor(text: &str) -> Result<Cursor, AdminError> {
    let parse_part = |part: &str| {
        let (node, position) = part.split_once('-')?;
        let (run, number) = position.split_once('-')?;
        let position = TracePosition { run: run.parse().ok()?, number: number.parse().ok()? };
        Some((node.to_owned(), position))
    };
    let cursor: Option<Cursor> = text.split_terminator('.').map(parse_part).collect();
    cursor.ok_or_else(|| AdminError::invalid("invalid `after`; use the cursor of an answer"))
}

fn parse_limit(request: &ListRequestsRequest) -> Result<usize, AdminError> {
    let limit = request.limit.unwrap_or(DEFAULT_LIMIT);
    let max = ListRequestsRequest::LIMIT_MAX;
    if !(1..=max).contains(&limit) {
        return Err(AdminError::invalid(format!("`limit` must be from 1 to {max}")));
    }
    Ok(limit as usize)
}

/// ListNodeRequests.
pub(super) async fn list_own_requests(
    cx: &Cx,
    request: Option<ListRequestsRequest>,
) -> Result<ListRequestsResponse, AdminError> {
    let request = request.unwrap_or_default();
    let limit = parse_limit(&request)?;
    let ListRequestsRequest { access_key, bucket, failed, after, .. } = request;
    let short_id = format_id(cx.view().node);
    let after = parse_cursor(&after.unwrap_or_default())?.remove(&short_id);
    let mut bucket_id = bucket.as_deref().and_then(BucketId::from_hex);
    if let (Some(name), None) = (&bucket, bucket_id) {
        bucket_id = find_bucket_locally(cx, name).await?.map(|bucket| bucket.id);
    }
    let filter = TraceFilter { access_key, bucket, bucket_id, is_failed: failed, after };
    let found = cx.ask(control::FindRequests(filter)).await;
    let node = cx.view().node.to_string();
    let name = NodeNames::from_status(&cluster::read_status(cx).await).get(&node);
    let mut list = ListRequestsResponse {
        requests: found.entries.into_iter().map(|it| describe_entry(it, &node, &name)).collect(),
        cursor: format_cursor(&Cursor::from([(short_id, found.end)])),
        warnings: Vec::from_iter(found.gap.map(|gap| describe_gap(gap, &name))),
        ..Default::default()
    };
    shorten_list(&mut list, limit);
    while json!(list.requests).to_string().len() > ANSWER_BYTES_MAX {
        let fewer = list.requests.len() * 3 / 4;
        shorten_list(&mut list, fewer);
    }
    Ok(list)
}

fn describe_gap(gap: TraceGap, node_name: &str) -> String {
    let event = match gap {
        TraceGap::Restarted => "has restarted",
        TraceGap::Displaced => "has served more requests than it can keep",
    };
    format!("{} {event}, so some of its requests may be missing.", capitalize_name(node_name))
}

fn describe_entry(entry: TraceEntry, node: &str, node_name: &str) -> TracedRequest {
    let known = |text: String| if text.is_empty() { None } else { Some(text) };
    let TraceEntry { ended, duration, request, outcome, transferred, facts } = entry;
    let failure = *facts.failure.unwrap_or_default();
    let api = match outcome.api {
        Api::S3 => "s3",
        Api::Web => "web",
        Api::Admin => "console",
    };
    TracedRequest {
        time: date::to_iso8601(ended.wall),
        node: node.to_owned(),
        node_name: node_name.to_owned(),
        request_id: request.map(|id| id.to_text()),
        api: api.to_owned(),
        client: known(facts.client),
        access_key_name: if facts.actor_id.is_empty() { None } else { Some(facts.actor_name) },
        access_key_id: known(facts.actor_id).or(known(failure.unknown_key)),
        used_previous_secret: facts.has_previous_secret,
        operation: outcome.operation.to_owned(),
        bucket: known(facts.bucket),
        object: known(String::from_utf8_lossy(&facts.key).into_owned()),
        source: facts.source.map(|source| source.format_path()),
        status: outcome.status,
        bytes_received: transferred.received,
        bytes_sent: transferred.sent,
        duration_micros: u64::try_from(duration.as_micros()).unwrap_or(u64::MAX),
        error: known(failure.code.to_owned()),
        cause: known(failure.cause.to_owned()),
        reason: known(failure.reason),
        advice: known(failure.advice),
    }
}

/// Keeps the newest requests. Up to half of the places go to the last failure of each known key and
/// cause, which a flood would otherwise hide.
fn shorten_list(list: &mut ListRequestsResponse, limit: usize) {
    let mut causes = BTreeSet::new();
    let mut kept = BTreeSet::new();
    for (at, request) in list.requests.iter().enumerate().rev() {
        if kept.len() < limit / 2
            && request.access_key_name.is_some()
            && request.cause.is_some()
            && causes.insert((&request.access_key_id, &request.cause))
        {
            kept.insert(at);
        }
    }
    for at in (0..list.requests.len()).rev() {
        if kept.len() < limit {
            kept.insert(at);
        }
    }
    list.has_more |= list.requests.len() > limit;
    list.requests = kept.into_iter().map(|at| std::mem::take(&mut list.requests[at])).collect();
}

/// ListRequests.
pub(super) async fn list_requests(
    cx: &Cx,
    request: Option<ListRequestsRequest>,
) -> Result<ListRequestsResponse, AdminError> {
    let request = request.unwrap_or_default();
    // A missing node keeps its position.
    let mut cursor = parse_cursor(request.after.as_deref().unwrap_or_default())?;
    let own = list_own_requests(cx, Some(request.clone())).await?;
    let status = cluster::read_status(cx).await;
    let body = json!(request).to_string();
    let call = NodeCall::ListNodeRequests(call::ListNodeRequests);
    let others = ask_other_nodes(cx, &status, call, &body, REQUESTS_TIMEOUT).await?;
    let mut list = ListRequestsResponse {
        warnings: describe_missing_nodes(&others.error, &status),
        missing_nodes: others.error,
        ..Default::default()
    };
    for answer in others.success.into_values().chain([own]) {
        cursor.extend(parse_cursor(&answer.cursor)?);
        list.requests.extend(answer.requests);
        list.warnings.extend(answer.warnings);
        list.has_more |= answer.has_more;
    }
    list.cursor = format_cursor(&cursor);
    sort::by_key(&mut list.requests, |request| request.time.clone());
    shorten_list(&mut list, parse_limit(&request)?);
    if list.has_more && request.after.is_some() {
        list.warnings.push("Too many new requests match, so some are left out.".to_owned());
    }
    Ok(list)
}

/// ListNodeKeyTraffic.
pub(super) async fn list_own_traffic(cx: &Cx) -> api::LocalListKeyTrafficResponse {
    let traffic = cx.ask(control::ReadKeyTraffic).await;
    let now = cx.now();
    let keys = traffic.keys.into_iter().map(|(id, counts)| {
        let counted = counts.last_used.mono.since(counts.since);
        let traffic = api::KeyTraffic {
            requests: counts.requests,
            bytes_received: counts.transferred.received,
            bytes_sent: counts.transferred.sent,
            last_used: date::to_iso8601(counts.last_used.wall),
            since: date::to_iso8601(counts.last_used.wall.before(counted)),
        };
        (id.into(), traffic)
    });
    let counted_secs = now.mono.since(traffic.complete_since).as_secs();
    api::LocalListKeyTrafficResponse { keys: keys.collect(), counted_secs }
}

/// ListKeyTraffic.
pub(super) async fn list_traffic(cx: &Cx) -> Result<api::ListKeyTrafficResponse, AdminError> {
    let mut sum = list_own_traffic(cx).await;
    let status = cluster::read_status(cx).await;
    let call = NodeCall::ListNodeKeyTraffic(call::ListNodeKeyTraffic);
    let others: api::PerNode<api::LocalListKeyTrafficResponse> =
        ask_other_nodes(cx, &status, call, "", TRAFFIC_TIMEOUT).await?;
    for answer in others.success.into_values() {
        sum.counted_secs = sum.counted_secs.min(answer.counted_secs);
        for (id, traffic) in answer.keys {
            sum.keys.entry(id).and_modify(|sum| add_traffic(sum, &traffic)).or_insert(traffic);
        }
    }
    Ok(api::ListKeyTrafficResponse {
        keys: sum.keys,
        since: date::to_iso8601(cx.now().wall.before(Duration::from_secs(sum.counted_secs))),
        warnings: describe_missing_nodes(&others.error, &status),
        missing_nodes: others.error,
    })
}

fn add_traffic(sum: &mut api::KeyTraffic, more: &api::KeyTraffic) {
    sum.requests += more.requests;
    sum.bytes_received += more.bytes_received;
    sum.bytes_sent += more.bytes_sent;
    sum.last_used = sum.last_used.as_str().max(&more.last_used).to_owned();
    sum.since = sum.since.as_str().min(&more.since).to_owned();
}

/// Asks no node that is down, because the call would wait for its connection.
async fn ask_other_nodes<T: DeserializeOwned>(
    cx: &Cx,
    status: &Status,
    call: NodeCall,
    body: &str,
    timeout: Duration,
) -> Result<api::PerNode<T>, AdminError> {
    let others = status.nodes.iter().map(|node| node.id);
    let others = others.filter(|id| *id != status.node && !status.is_locked_out(*id));
    let (up, down): (Vec<_>, Vec<_>) = others.partition(|id| status.is_up(*id));
    let mut answers =
        per_node::fan_out_to(cx, status, &up, call, body.as_bytes(), Some(timeout)).await?;
    answers.error.extend(down.iter().map(|id| (id.to_string(), "it is down".to_owned())));
    Ok(answers)
}

fn describe_missing_nodes(missing: &BTreeMap<String, String>, status: &Status) -> Vec<String> {
    let names = NodeNames::from_status(status);
    let describe = |(node, reason): (&String, &String)| {
        format!("The requests of {} are missing: {reason}.", names.get(node))
    };
    missing.iter().map(describe).collect()
}
