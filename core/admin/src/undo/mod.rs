//! UndoDeletions: brings the deleted objects of a bucket back, a page of keys at a time. See
//! `architecture/undo.md`.
//!
//! The node remembers nothing between pages. Each page asks all nodes for their snapshots again, so
//! it has a fresh view, and an interrupted undo can simply be repeated.

mod bucket;
mod contents;
mod coverage;
mod cursor;
mod equal_pages;
mod former;
mod gaps;
mod listing;
mod object;
mod overwrite;
mod page;
mod period;
mod reach;
mod rescue;
mod snapshots;
mod summary;

use mews_admin_api::{
    api::{ErrorCode, Refusal, UndoPage, UndoRequest},
    call::Call,
};
use mews_base::{date, time::Timestamp};
use mews_cluster::{
    flow::{self, BoxFuture},
    task::Cx,
};
use mews_domain::undo::{access::date_publication, rule::Rule, source::SnapshotSource};

use self::{
    bucket::{UndoSource, UndoTarget},
    cursor::Cursor,
    former::FormerBucket,
    listing::KeyPage,
    object::ObjectUndo,
    period::Period,
};
pub(super) use self::{
    gaps::find_horizon,
    reach::{date_former_holders, describe_reach},
    rescue::{RESCUE_TIME, find_offers},
    snapshots::{list_own_snapshots, request_own_snapshot},
};
use crate::{authorize::AdminPrincipal, cluster, error::AdminError};

pub(super) fn run_page<'a>(
    cx: &'a Cx,
    principal: &'a AdminPrincipal,
    mut request: UndoRequest,
) -> BoxFuture<'a, Result<UndoPage, AdminError>> {
    Box::pin(async move {
        let sums = summary::take_sums(&mut request)?.map(Box::new);
        // In a weaker consistency mode, a read that misses a write would take an object for
        // deleted.
        let mut page = undo_page(&cx.for_deletion(), principal, &request).await?;
        if let Some(sums) = sums {
            summary::add_summary(&mut page, *sums, &request);
        }
        Ok(page)
    })
}

async fn undo_page(
    cx: &Cx,
    principal: &AdminPrincipal,
    request: &UndoRequest,
) -> Result<UndoPage, AdminError> {
    let period = Period::parse(cx, request)?;
    let since = period.since;
    if request.key.is_some() && request.prefix.is_some() {
        return Err(AdminError::invalid("`key` and `prefix` are mutually exclusive"));
    }
    let mut cursor = Cursor::decode(request.cursor.as_deref())?;
    if request.allow_access && !request.dry_run {
        principal.check_scope(Call::UpdateBucket.name())?;
    }
    let buckets = Box::pin(bucket::find_source_and_target(cx, request, since));
    let (buckets, offers) = flow::join(buckets, Box::pin(snapshots::list_offers(cx))).await;
    let (source, mut target) = buckets?;
    let mut offers = offers?;
    let ring = &cx.view().ring;
    coverage::drop_superseded(ring, since, &mut offers.snapshots);
    let prefix =
        request.key.as_deref().or(request.prefix.as_deref()).unwrap_or_default().as_bytes();
    let after = cursor.after.as_deref();
    let listed = Box::pin(listing::read_keys(cx, &source, offers, period, prefix, after));
    let first_target_key = Box::pin(target.find_first_key(cx, prefix, after));
    let (listed, first_target_key) = flow::join(listed, first_target_key).await;
    let first_target_key = first_target_key?;
    let mut listed = listed?;
    if request.key.is_some() {
        // A key precedes all others that begin with it, so no further page can have it.
        listed.records.retain(|record| record.key == prefix);
        listed.last_key = None;
    }
    let mut page = describe_sources(cx, &source, &listed, since)?;
    if !request.dry_run && cursor.after.is_some() {
        // The rows that this undo replaces may overflow the trash, which costs it nothing.
        page.gaps.clear();
    }
    let horizon = gaps::find_horizon(cx).await;
    page.has_uncovered_gap = gaps::has_uncovered_gap(cx, &source, &listed.trashes, horizon, period);
    let earlier_gap = gaps::find_earlier_gap(ring, &source, &listed, horizon, since);
    page.earlier_gap_until = earlier_gap.map(date::to_iso8601);
    let until = period.build_until(ring, &source, &listed, &cursor);
    cursor.had_all_writes = until.is_some_and(|until| until.has_all_writes);
    let KeyPage { records, last_key, snapshots, trashes, .. } = listed;
    let now = cx.now().wall;
    let rule = Rule {
        since,
        until,
        as_deleted: request.as_deleted,
        keeps_restored: request.keep_restored,
        now,
        horizon,
        node: cx.view().node,
        bucket: &source.row,
        snapshots: &snapshots,
    };

    if target.is_new() {
        let former = FormerBucket::find(&rule, &trashes);
        if request.cursor.is_none() {
            page.former_bucket = Some(Box::pin(former.describe(cx, source.id)).await?);
        }
        if request.dry_run {
            target.plan_settings(former.row);
        } else if request.cursor.is_none() || target.id.is_none() {
            principal.check_scope(Call::CreateBucket.name())?;
            Box::pin(target.create(cx, source.id, &former)).await?;
        }
    }
    let status = cluster::read_status(cx).await;
    page.is_shortened = status.nodes.iter().any(|node| node.notices.holds.is_yielding);
    page.time = date::to_iso8601(cursor.overwrites_before.unwrap_or(now));
    page.target = target.describe();
    page.public_since = date_publication(&target.row, &cx.view().config).map(date::to_iso8601);
    if request.dry_run && request.cursor.is_none() {
        page.quota_room = Box::pin(target.measure_room(cx)).await?;
    }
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
        trashes: trashes.iter().map(|trash| trash.node).collect(),
        source: source.id,
        target: &target,
        first_target_key,
        writer,
    };
    let next = Box::pin(page::undo_keys(&undo, records, last_key, &mut page)).await?;
    page.next = next.map(|cursor| cursor.encode());
    Ok(page)
}

/// Begins a page with the reach of its sources. Fails if no source can have a deleted object of the
/// bucket.
fn describe_sources(
    cx: &Cx,
    source: &UndoSource,
    listed: &KeyPage,
    since: Timestamp,
) -> Result<UndoPage, AdminError> {
    let KeyPage { snapshots, trashes, .. } = listed;
    let ring = &cx.view().ring;
    let mut page = UndoPage {
        bucket_id: source.id.to_string(),
        bucket_name: source.find_name().map(str::to_owned),
        missing_nodes: listed.missing_nodes.clone(),
        oldest_snapshot: find_oldest_time(snapshots).map(date::to_iso8601),
        has_versions: source.row.new_version_slot().is_some(),
        has_trash: trashes.iter().any(|trash| trash.complete_since.is_some()),
        gaps: gaps::list_gaps(ring, trashes, &source.row, since),
        supports_until: true,
        // Set the list even on a page that only waits, because a client of 0.10.0 takes a missing
        // list as the sign of a node that is too old to count overwrites.
        kept_overwrites: Some(Vec::new()),
        ..UndoPage::default()
    };
    if page.oldest_snapshot.is_some() {
        let complete = trashes.iter().filter(|trash| trash.covers_bucket(&source.row, since));
        let with_trash: Vec<_> = complete.map(|trash| trash.node).collect();
        let shards = source.list_positions();
        for node in coverage::list_uncovered_nodes(ring, &shards, snapshots, &with_trash) {
            let reason = "none of them contains this bucket";
            page.missing_nodes.entry(node.to_string()).or_insert_with(|| reason.to_owned());
        }
    } else if !page.has_trash && (source.row.deleted || !page.has_versions) {
        return Err(describe_lack_of_snapshots(cx, page.missing_nodes.len()));
    }
    Ok(page)
}

/// Whether the undo is about to replace objects, and has not yet made sure that they can come back
/// in turn.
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

fn describe_lack_of_snapshots(cx: &Cx, missing_nodes: usize) -> AdminError {
    let mut message = reach::explain_lack_of_sources(cx.view()).to_owned();
    if missing_nodes > 0 {
        message.push_str(". The bucket may be in snapshots that could not be read on some nodes");
    }
    AdminError::conflict(ErrorCode::InvalidBucketState, message).with_refusal(Refusal::NoSnapshot)
}
