//! UndoDeletions: brings the deleted objects of a bucket back, a page of keys at a time. See `architecture/undo.md`.
//!
//! The node remembers nothing between pages. Each page asks all nodes for their snapshots again, so it has a fresh view, and
//! an interrupted undo can simply be repeated.

mod bucket;
mod coverage;
mod cursor;
mod listing;
mod object;
mod overwrite;
mod page;
mod reach;
mod snapshots;

use mews_admin_api::{
    api::{ErrorCode, Refusal, UndoPage, UndoRequest},
    call::Call,
};
use mews_base::{date, time::Timestamp};
use mews_cluster::{
    flow::{self, BoxFuture},
    task::Cx,
};
use mews_domain::undo::{rule::Rule, source::SnapshotSource};

use self::{bucket::UndoTarget, cursor::Cursor, listing::KeyPage, object::ObjectUndo};
pub(super) use self::{
    reach::describe_reach,
    snapshots::{list_own_snapshots, request_own_snapshot},
};
use crate::{authorize::AdminPrincipal, cluster, error::AdminError};

pub(super) fn run_page<'a>(
    cx: &'a Cx,
    principal: &'a AdminPrincipal,
    request: UndoRequest,
) -> BoxFuture<'a, Result<UndoPage, AdminError>> {
    // In a weaker consistency mode, a read that misses a write would take an object for deleted.
    Box::pin(async move { undo_page(&cx.for_deletion(), principal, &request).await })
}

async fn undo_page(
    cx: &Cx,
    principal: &AdminPrincipal,
    request: &UndoRequest,
) -> Result<UndoPage, AdminError> {
    let since = parse_since(cx, &request.since)?;
    let cursor = Cursor::decode(request.cursor.as_deref())?;
    if request.allow_access && !request.dry_run {
        principal.check_scope(Call::UpdateBucket.name())?;
    }
    let buckets = Box::pin(bucket::find_source_and_target(cx, request, since));
    let (buckets, offers) = flow::join(buckets, Box::pin(snapshots::list_offers(cx))).await;
    let (source, mut target) = buckets?;
    let mut offers = offers?;
    let ring = &cx.view().ring;
    coverage::drop_superseded(ring, since, &mut offers.snapshots);
    let prefix = request.prefix.as_deref().unwrap_or_default().as_bytes();
    let after = cursor.after.as_deref();
    let listed = Box::pin(listing::read_keys(cx, &source, offers, prefix, after));
    let first_target_key = Box::pin(target.find_first_key(cx, prefix, after));
    let (listed, first_target_key) = flow::join(listed, first_target_key).await;
    let first_target_key = first_target_key?;
    let KeyPage { records, last_key, snapshots, mut missing_nodes } = listed?;
    let now = cx.now().wall;
    let rule =
        Rule { since, now, node: cx.view().node, bucket: &source.row, snapshots: &snapshots };
    let with_bucket = (0..snapshots.len()).filter(|index| snapshots[*index].bucket.is_some());
    let Some(former) = rule.choose_snapshot(with_bucket) else {
        return Err(describe_lack_of_snapshots(missing_nodes.len()));
    };
    for node in coverage::list_uncovered_nodes(ring, &source.list_positions(), &snapshots) {
        let reason = "none of them has this bucket";
        missing_nodes.entry(node.to_string()).or_insert_with(|| reason.to_owned());
    }

    let mut former_bucket = None;
    if target.is_new() {
        let former = &snapshots[former];
        if request.cursor.is_none() {
            former_bucket = Some(Box::pin(bucket::describe_former(cx, source.id, former)).await?);
        }
        if request.dry_run {
            target.plan_settings(former);
        } else if request.cursor.is_none() || target.id.is_none() {
            principal.check_scope(Call::CreateBucket.name())?;
            Box::pin(target.create(cx, source.id, former)).await?;
        }
    }
    let status = cluster::read_status(cx).await;
    let mut page = UndoPage {
        bucket_id: source.id.to_string(),
        time: date::to_iso8601(cursor.overwrites_before.unwrap_or(now)),
        target: target.describe(),
        former_bucket,
        missing_nodes,
        oldest_snapshot: find_oldest_time(&snapshots).map(date::to_iso8601),
        is_shortened: status.nodes.iter().any(|node| node.notices.holds.is_yielding),
        has_versions: source.row.new_version_slot().is_some(),
        ..UndoPage::default()
    };
    if needs_preparation(request, &target, &cursor) {
        let prepared = Box::pin(overwrite::prepare(cx, &target.row, cursor)).await?;
        page.is_waiting = prepared.overwrites_before.is_none();
        page.time = date::to_iso8601(prepared.overwrites_before.unwrap_or(now));
        page.next = Some(prepared.encode());
        return Ok(page);
    }

    overwrite::check_clock(&cursor, now)?;
    let writer = target.create_writer(cx);
    let undo = ObjectUndo {
        cx,
        request,
        cursor: &cursor,
        rule,
        source: source.id,
        target: &target,
        first_target_key,
        writer,
    };
    let next = Box::pin(page::undo_keys(&undo, records, last_key, &mut page)).await?;
    page.next = next.map(|cursor| cursor.encode());
    Ok(page)
}

fn parse_since(cx: &Cx, text: &str) -> Result<Timestamp, AdminError> {
    let Some(since) = date::parse_iso8601(text.as_bytes()) else {
        let message = format!("since: invalid time `{text}`; example: 2026-01-31T12:00:00Z");
        return Err(AdminError::invalid(message));
    };
    let now = cx.now().wall;
    if since.is_ahead_of(now.max(cx.view().corrected_time(cx.now()))) {
        let now = date::to_iso8601(now);
        return Err(AdminError::invalid(format!("since: `{text}` is in the future; it is {now}")));
    }
    Ok(since)
}

/// Whether the undo is about to replace objects, and has not yet made sure that they can come back in turn.
fn needs_preparation(request: &UndoRequest, target: &UndoTarget, cursor: &Cursor) -> bool {
    request.overwrite
        && !request.dry_run
        && target.is_source()
        && cursor.overwrites_before.is_none()
}

fn find_oldest_time(snapshots: &[SnapshotSource]) -> Option<Timestamp> {
    let with_bucket = snapshots.iter().filter(|snapshot| snapshot.bucket.is_some());
    with_bucket.map(|snapshot| snapshot.id.at).min()
}

fn describe_lack_of_snapshots(missing_nodes: usize) -> AdminError {
    let mut message = "no snapshot has this bucket: it is newer than the last daily snapshot, or \
         snapshots keep no deleted data; see `mews status`"
        .to_owned();
    if missing_nodes > 0 {
        message.push_str(". The snapshots of some nodes cannot be read, and may have it");
    }
    AdminError::conflict(ErrorCode::InvalidBucketState, message).with_refusal(Refusal::NoSnapshot)
}
