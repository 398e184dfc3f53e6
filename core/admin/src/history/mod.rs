//! Lists the [history](mews_cluster::history) of one node, or of all.

mod bursts;
pub(super) mod change;
mod group;
mod names;

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use mews_admin_api::{
    api::{self, ListHistoryRequest, ListHistoryResponse},
    call::{self, NodeCall},
    node_names::{NodeNames, capitalize_name},
};
use mews_base::{
    date,
    id::{BucketId, NodeId},
    time::Timestamp,
};
use mews_cluster::{
    flow::{Either, either},
    history::{
        ActorKind, EntryKind,
        search::{Entry, Filter, Grouping},
    },
    node::status::Status,
    problem::format_id,
    rpc::RPC_TIMEOUT,
    task::{Cx, Reason},
};
use mews_domain::bucket::find::find_bucket_locally;
use serde_json::Value;

use crate::{cluster, error::AdminError, per_node};

const DEFAULT_LIMIT: u32 = 100;

/// Cursors sort as texts.
fn format_cursor(entry: &Entry, node: &str) -> String {
    format!("{}/{node:.16}/{:08x}", date::to_iso8601(entry.at), entry.number)
}

/// The time and the number before which the entries of the node `own` precede a cursor.
fn parse_cursor(cursor: &str, own: NodeId) -> Option<(Timestamp, u64)> {
    let (time, rest) = cursor.split_once('/')?;
    let (node, number) = rest.split_once('/')?;
    let number = u64::from_str_radix(number, 16).ok()?;
    let number = match format_id(own).as_str().cmp(node) {
        Ordering::Less => u64::MAX,
        Ordering::Equal => number,
        Ordering::Greater => 0,
    };
    Some((date::parse_iso8601(time.as_bytes())?, number))
}

fn parse_filter(request: Option<ListHistoryRequest>, own: NodeId) -> Result<Filter, AdminError> {
    let ListHistoryRequest {
        kind,
        bucket,
        key,
        prefix,
        actor,
        since,
        until,
        before,
        limit,
        group,
        bursts,
    } = request.unwrap_or_default();
    let parse_kind = |name: String| {
        EntryKind::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(|| {
            let known = EntryKind::ALL.map(EntryKind::name).join(", ");
            AdminError::invalid(format!("unknown kind `{name}`; use one of: {known}"))
        })
    };
    let parse_time = |text: String| {
        let invalid =
            || AdminError::invalid(format!("invalid time `{text}`; example: 2026-01-31T12:00:00Z"));
        date::parse_iso8601(text.as_bytes()).ok_or_else(invalid)
    };
    let limit = limit.unwrap_or(DEFAULT_LIMIT);
    let max = ListHistoryRequest::LIMIT_MAX;
    if !(1..=max).contains(&limit) {
        return Err(AdminError::invalid(format!("`limit` must be from 1 to {max}")));
    }
    if group && before.is_some() {
        return Err(AdminError::invalid("`group` and `before` are mutually exclusive"));
    }
    if bursts && before.is_some() {
        return Err(AdminError::invalid("`bursts` and `before` are mutually exclusive"));
    }
    let grouping = match (bursts, group) {
        (true, _) => Some(Grouping::Bursts),
        (false, true) => Some(Grouping::Overview),
        (false, false) => None,
    };
    let limit = if bursts { max } else { limit };
    let invalid = || AdminError::invalid("invalid `before`; use the cursor of an entry");
    let before = before.map(|cursor| parse_cursor(&cursor, own).ok_or_else(invalid)).transpose()?;
    let until = until.map(parse_time).transpose()?.map(|time| (time, u64::MAX));
    let (until, before_number) = until.into_iter().chain(before).min().unzip();
    Ok(Filter {
        kind: kind.map(parse_kind).transpose()?,
        bucket_id: bucket.as_deref().and_then(BucketId::from_hex),
        bucket,
        key,
        prefix,
        actor,
        since: since.map(parse_time).transpose()?,
        until,
        before_number,
        limit: limit as usize,
        grouping,
    })
}

/// ListNodeHistory. Needs no quorum.
pub(super) async fn list_own_entries(
    cx: &Cx,
    request: Option<ListHistoryRequest>,
) -> Result<ListHistoryResponse, AdminError> {
    let mut filter = parse_filter(request, cx.view().node)?;
    let node = cx.view().node.to_string();
    if let (Some(name), None) = (&filter.bucket, filter.bucket_id) {
        filter.bucket_id = find_bucket_locally(cx, name).await?.map(|bucket| bucket.id);
    }
    let is_for_menu = filter.grouping == Some(Grouping::Bursts);
    let timeout = cx.sleep(RPC_TIMEOUT, Reason("the history's files"));
    let Either::Left(found) = either(cx.search_history(filter), timeout).await else {
        return Err(AdminError::unavailable("the metadata disk did not respond in time"));
    };
    let found = found.map_err(AdminError::internal)?;
    let names = NodeNames::from_status(&cluster::read_status(cx).await);
    let name = capitalize_name(&names.get(&node));
    let starts = found
        .beginnings
        .iter()
        .map(|(section, at)| (section.actor.name().to_owned(), date::to_iso8601(*at)));
    // The menu's line on expiries has its own warning.
    let relevant = found
        .beginnings
        .iter()
        .filter(|(section, _)| !is_for_menu || section.actor != ActorKind::Lifecycle);
    let beginnings = relevant.map(|(section, at)| {
        let actor = section.actor.name();
        let kind = section.kind.name();
        let at = date::to_iso8601(*at);
        format!("{name} keeps no {actor} entries of the kind {kind} from before {at}.")
    });
    let damage = (found.damaged_lines > 0)
        .then(|| format!("{name} has damaged entries, probably from a power failure."));
    Ok(ListHistoryResponse {
        warnings: beginnings.chain(damage).collect(),
        entries: found.entries.into_iter().map(|it| describe_entry(it, &node, &names)).collect(),
        has_more: found.has_more,
        missing_nodes: BTreeMap::new(),
        bursts: Vec::new(),
        expiries: found
            .expiries
            .map(|it| bursts::cover_expiries(describe_entry(*it, &node, &names))),
        complete_since: if is_for_menu { Some(starts.collect()) } else { None },
    })
}

fn describe_entry(entry: Entry, node: &str, names: &NodeNames) -> api::HistoryEntry {
    let known = |text: String| Some(text).filter(|text| !text.is_empty());
    let is_group = entry.count > 1;
    api::HistoryEntry {
        count: if is_group { Some(entry.count) } else { None },
        first_time: if is_group { Some(date::to_iso8601(entry.first_at)) } else { None },
        time: date::to_iso8601(entry.at),
        cursor: format_cursor(&entry, node),
        node: node.to_owned(),
        node_name: names.get(node),
        kind: entry.section.kind.name().to_owned(),
        operation: entry.operation,
        actor_kind: entry.section.actor.name().to_owned(),
        actor_id: known(entry.actor_id),
        actor_name: known(entry.actor_name),
        client: known(entry.client),
        request_id: known(entry.request),
        bucket_id: entry.bucket_id.map(|id| id.to_string()),
        bucket: known(entry.bucket),
        key: known(entry.key),
        failure: known(entry.failure),
        detail: known(names.replace_ids(&entry.detail)),
    }
}

/// ListHistory. The nodes get the `body` of the request as it came.
pub(super) async fn list_entries(
    cx: &Cx,
    request: Option<ListHistoryRequest>,
    body: &[u8],
) -> Result<ListHistoryResponse, AdminError> {
    let Filter { limit, grouping, .. } = parse_filter(request.clone(), cx.view().node)?;
    let mut list = match grouping {
        None => search_all_nodes(cx, body, limit).await?,
        Some(Grouping::Overview) => {
            let mut merged = search_all_nodes(cx, body, usize::MAX).await?;
            merged.entries = group::join_groups(merged.entries, Grouping::Overview);
            keep_newest(&mut merged, limit);
            merged
        }
        Some(Grouping::Bursts) => bursts::list_bursts(cx, request.unwrap_or_default()).await?,
    };
    if !list.entries.is_empty() {
        try_add_names(cx, &mut list.entries).await;
    }
    Ok(list)
}

/// A failure leaves the IDs in place, because the history is needed most when a disk is failing.
async fn try_add_names(cx: &Cx, entries: &mut [api::HistoryEntry]) {
    let timeout = cx.sleep(RPC_TIMEOUT, Reason("the names in the history"));
    match either(Box::pin(names::add_names(cx, entries)), timeout).await {
        Either::Left(Ok(())) => {}
        Either::Left(Err(error)) => log::warn!("cannot read the names in the history: {error}"),
        Either::Right(()) => log::warn!("cannot read the names in the history: timed out"),
    }
}

async fn search_all_nodes(
    cx: &Cx,
    body: &[u8],
    limit: usize,
) -> Result<ListHistoryResponse, AdminError> {
    let (answers, names) = ask_all_nodes(cx, body).await?;
    let mut list = merge_answers(answers, limit, &names);
    list.warnings.extend(describe_removed_nodes(&cluster::read_status(cx).await, &names));
    Ok(list)
}

/// The history is not replicated, so the entries of a node leave the cluster with it. The kept
/// layouts remember such a node for longer than the list of peers does.
fn describe_removed_nodes(status: &Status, names: &NodeNames) -> Option<String> {
    let layouts = status.lineage.active().chain(status.lineage.retired());
    let members = layouts.flat_map(|layout| layout.roles.keys().copied());
    let mut removed: BTreeSet<NodeId> =
        members.chain(status.gone_nodes.iter().map(|node| node.id)).collect();
    removed.retain(|id| status.find_node(*id).is_none() || status.is_locked_out(*id));
    let removed: Vec<String> = removed.iter().map(|id| names.get(&id.to_string())).collect();
    if removed.is_empty() {
        return None;
    }
    Some(format!(
        "The entries of removed nodes are gone, because each node keeps its own: {}.",
        removed.join(", ")
    ))
}

async fn ask_all_nodes(
    cx: &Cx,
    body: &[u8],
) -> Result<(api::PerNode<Value>, NodeNames), AdminError> {
    let call = NodeCall::ListNodeHistory(call::ListNodeHistory);
    let answers = per_node::fan_out(cx, call, Some("*"), body).await?;
    Ok((answers, NodeNames::from_status(&cluster::read_status(cx).await)))
}

fn keep_newest(list: &mut ListHistoryResponse, limit: usize) {
    list.has_more |= list.entries.len() > limit;
    list.entries.drain(..list.entries.len().saturating_sub(limit));
}

pub(super) fn merge_answers(
    answers: api::PerNode<Value>,
    limit: usize,
    names: &NodeNames,
) -> ListHistoryResponse {
    let mut merged = ListHistoryResponse { missing_nodes: answers.error, ..Default::default() };
    // Before the first entry of a shortened answer, the list would have holes.
    let mut complete_since = None;
    for (node, answer) in answers.success {
        match serde_json::from_value::<ListHistoryResponse>(answer) {
            Ok(answer) => {
                let first = answer.entries.first().filter(|_| answer.has_more);
                complete_since = complete_since.max(first.map(|entry| entry.cursor.clone()));
                merged.entries.extend(answer.entries);
                merged.warnings.extend(answer.warnings);
            }
            Err(error) => drop(merged.missing_nodes.insert(node, error.to_string())),
        }
    }
    merged.entries.retain(|entry| Some(&entry.cursor) >= complete_since.as_ref());
    merged.entries.sort_by(|a, b| a.cursor.cmp(&b.cursor));
    merged.has_more = complete_since.is_some();
    keep_newest(&mut merged, limit);
    for (node, reason) in &merged.missing_nodes {
        merged.warnings.push(format!("The entries of {} are missing: {reason}.", names.get(node)));
    }
    merged
}
