//! Finds the undo that brings back earlier contents of a lost object.
//!
//! A dry run would not do: it looks for no block, and the loss may have taken the earlier contents
//! too.

use std::time::Duration;

use mews_admin_api::api::{UndoOffer, UndoOffers};
use mews_base::{
    date,
    id::{NodeId, Position},
    time::Timestamp,
};
use mews_cluster::{flow::BoxFuture, task::Cx};
use mews_domain::{
    data::{Target, Version},
    undo::{
        Omission,
        judge::{Arrival, Judgement, judge_candidate},
        rule::{Candidate, Rule, Verdict},
        source::SourceReader,
        versions::{add_versions, needs_versions},
    },
};
use mews_job::version_name::VersionName;

use super::{
    bucket::{self, UndoSource},
    contents::check_contents,
    coverage, gaps,
    listing::{self, KeyPage},
    object::{find_hidden_null, read_live_row},
    period::Period,
    snapshots,
};
use crate::error::AdminError;

/// A call begins no further check after this time, because a layout change waits for it.
pub(crate) const RESCUE_TIME: Duration = Duration::from_secs(5);

/// The earlier versions of one key that are tried. Each asks all nodes, and a slow node may have
/// missed the data of several.
const VERSIONS_MAX: usize = 8;

/// Checks lost objects for about `time`, and counts the rest.
pub(crate) fn find_offers<'a>(
    cx: &'a Cx,
    lost: &'a [VersionName],
    time: Duration,
) -> BoxFuture<'a, UndoOffers> {
    Box::pin(async move {
        let mut offers = UndoOffers::default();
        let cx = &cx.for_deletion();
        let deadline = cx.now().mono.after(time);
        for (index, name) in lost.iter().filter(|name| name.upload.is_none()).enumerate() {
            if index >= UndoOffers::OBJECTS_MAX || cx.now().mono > deadline {
                offers.unchecked += 1;
                continue;
            }
            match Box::pin(find_offer(cx, name)).await {
                Ok(offer) => offers.objects.extend(offer),
                Err(error) => {
                    log::debug!("cannot look for earlier contents of {name}: {}", error.message);
                    offers.unchecked += 1;
                }
            }
        }
        offers
    })
}

async fn find_offer(cx: &Cx, name: &VersionName) -> Result<Option<UndoOffer>, AdminError> {
    let id = Box::pin(bucket::find_by_name(cx, &name.bucket, cx.now().wall, false)).await?;
    let Some(row) = bucket::read_row(cx, id).await? else { return Ok(None) };
    let source = UndoSource { id, row };
    let key = name.key.as_bytes();
    let target = Target::with_bucket_rules(id, &source.row, key);
    let Some(present) = read_live_row(cx, &target).await.map_err(convert_omission)? else {
        return Ok(None);
    };
    // An undo would replace the current version, which may be sound.
    if name.version.unwrap_or(Version::Null) != Version::of(&present) {
        return Ok(None);
    }
    let hidden_null = find_hidden_null(cx, &target, Some(&present)).await;
    let hidden_null = hidden_null.map_err(convert_omission)?;
    let mut since = present.last_modified();
    if since > cx.now().wall {
        return Err(AdminError::unavailable("its date is in the future"));
    }
    let horizon = gaps::find_horizon(cx).await;
    for _ in 0..VERSIONS_MAX {
        let mut page = Box::pin(read_prefix(cx, &source, key, since)).await?;
        let has_longer_keys = page.records.len() > 1 || page.last_key.is_some();
        let Some(record) = page.records.iter_mut().find(|it| it.key == key) else {
            return Ok(None);
        };
        let rule = Rule {
            since,
            until: None,
            as_deleted: false,
            keeps_restored: false,
            now: cx.now().wall,
            horizon,
            node: cx.view().node,
            bucket: &source.row,
            snapshots: &page.snapshots,
        };
        if needs_versions(&rule, record) {
            Box::pin(add_versions(cx, &rule, id, record)).await?;
        }
        let Verdict::Overwritten { candidate, .. } = rule.choose_versions(record).verdict else {
            return Ok(None);
        };
        let arrival = Arrival {
            key,
            target: &source.row,
            is_foreign: false,
            audience: rule.find_audience_row(&candidate),
            hidden_null: hidden_null.as_ref(),
            is_undated: false,
            // The undo itself asks about new readers.
            allows_access: true,
            config: &cx.view().config,
            now: rule.now,
        };
        let written = candidate.sighting.row.last_modified();
        if matches!(judge_candidate(&candidate, &arrival), Judgement::Accepted { .. })
            && Box::pin(is_complete(cx, &source, key, &page, &candidate)).await?
        {
            return Ok(Some(UndoOffer {
                bucket: name.bucket.clone(),
                key: name.key.clone(),
                since: date::to_iso8601(since),
                last_modified: date::to_iso8601(written),
                has_longer_keys,
            }));
        }
        since = since.min(written);
    }
    Err(AdminError::unavailable("it has too many incomplete versions"))
}

/// The first page of an undo with this prefix.
async fn read_prefix(
    cx: &Cx,
    source: &UndoSource,
    prefix: &[u8],
    since: Timestamp,
) -> Result<KeyPage, AdminError> {
    let mut offers = snapshots::list_offers(cx).await?;
    coverage::drop_superseded(&cx.view().ring, since, &mut offers.snapshots);
    listing::read_keys(cx, source, offers, Period { since, until: None }, prefix, None).await
}

async fn is_complete(
    cx: &Cx,
    source: &UndoSource,
    key: &[u8],
    page: &KeyPage,
    Candidate { sighting, .. }: &Candidate,
) -> Result<bool, AdminError> {
    let trashes: Vec<NodeId> = page.trashes.iter().map(|trash| trash.node).collect();
    let reader = SourceReader {
        cx,
        snapshots: &page.snapshots,
        trashes: &trashes,
        bucket: source.id,
        key,
        origin: sighting.origin,
        position: Position::of_shard(source.id, sighting.shard),
    };
    match check_contents(&reader, &sighting.row).await {
        Ok(()) => Ok(true),
        Err(omission) if omission.is_incomplete() => Ok(false),
        Err(omission) => Err(convert_omission(omission)),
    }
}

fn convert_omission(omission: Omission) -> AdminError {
    AdminError::unavailable(omission.message)
}
