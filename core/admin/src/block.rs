//! Calls about blocks: their state, failed fetches, retries, purges.

use std::collections::BTreeSet;

use mews_admin_api::api::{self, BlockRequest, ErrorCode, PURGE_MAX, PurgeRequest, RetryRequest};
use mews_base::id::Hash;
use mews_cluster::{effect::PeerError, flow, task::Cx};
use mews_job::block::{
    inspect,
    purge::{self, Purge, Survival},
};
use mews_store::table::block::BlockErrorRow;

use crate::error::AdminError;

fn parse_hash(text: &str) -> Result<Hash, AdminError> {
    let hash = Hash::from_hex(text);
    hash.ok_or_else(|| {
        AdminError::invalid(format!("invalid block hash `{text}`: expected 64 hexadecimal digits"))
    })
}

pub(super) async fn list_errors(cx: &Cx) -> Result<Vec<api::BlockErrorResp>, AdminError> {
    let mut all = Vec::new();
    let mut after = None;
    // Bounds the memory of the response.
    while all.len() < 10 * inspect::ERRORS_PER_PAGE {
        let page = inspect::list_errors(cx, after).await?;
        let Some((last, _)) = page.last() else { break };
        after = Some(*last);
        for (block, row) in
            page.into_iter().filter(|(block, _)| inspect::is_held(cx.view(), *block))
        {
            let refs = inspect::read_info(cx, block).await?.refs;
            all.push(describe_error(cx, block, refs, &row));
        }
    }
    Ok(all)
}

fn describe_error(
    cx: &Cx,
    block: Hash,
    refs: Option<u64>,
    row: &BlockErrorRow,
) -> api::BlockErrorResp {
    let now = cx.now().wall;
    api::BlockErrorResp {
        block_hash: block.to_string(),
        refcount: refs.unwrap_or(0),
        error_count: row.errors.into(),
        last_try_secs_ago: now.0.saturating_sub(row.last_failure.0) / 1000,
        next_try_in_secs: row.next_attempt.0.saturating_sub(now.0) / 1000,
        reason: row.reason.clone(),
    }
}

pub(super) async fn get_info(
    cx: &Cx,
    request: BlockRequest,
) -> Result<api::LocalGetBlockInfoResponse, AdminError> {
    let info = inspect::read_info(cx, parse_hash(&request.block_hash)?).await?;
    if info.refs.is_none() && info.referrers.is_empty() && !info.has_file {
        let message = format!("this node has no record of block {}", info.block);
        return Err(AdminError::not_found(ErrorCode::NoSuchBlock, message));
    }
    let versions = info.referrers.iter().map(|referrer| {
        api::BlockVersion {
            version_id: referrer.data.to_string(),
            ref_deleted: !referrer.row.is_live(),
            // A reference is dropped with its version, and its row is removed with it.
            version_deleted: !referrer.row.is_live(),
            garbage_collected: false,
        }
    });
    Ok(api::LocalGetBlockInfoResponse {
        block_hash: info.block.to_string(),
        refcount: info.refs.unwrap_or(0),
        held: info.has_file,
        queued: info.queued,
        error: info.error.as_ref().map(|row| describe_error(cx, info.block, info.refs, row)),
        versions: versions.collect(),
    })
}

pub(super) async fn retry_fetches(
    cx: &Cx,
    request: RetryRequest,
) -> Result<api::LocalRetryBlockResyncResponse, AdminError> {
    if request.all != request.block_hashes.is_empty() {
        return Err(AdminError::invalid("use either `all` or `blockHashes`"));
    }
    let count = if request.all {
        inspect::retry_all(cx).await?
    } else {
        let hashes: Vec<Hash> =
            request.block_hashes.iter().map(|text| parse_hash(text)).collect::<Result<_, _>>()?;
        inspect::queue_retry(cx, &hashes).await?;
        hashes.len() as u64
    };
    Ok(api::LocalRetryBlockResyncResponse { count })
}

/// Bounds the response of a preview: a key has up to 1 KiB.
const PREVIEW_NAMES_MAX: usize = 500;

/// The blocks of the request. Fails unless all of them are lost for certain.
async fn check_lost(cx: &Cx, PurgeRequest(hashes): PurgeRequest) -> Result<Vec<Hash>, AdminError> {
    if hashes.is_empty() || hashes.len() > PURGE_MAX {
        return Err(AdminError::invalid(format!("expected 1 to {PURGE_MAX} block hashes")));
    }
    let blocks: Vec<Hash> = hashes.iter().map(|text| parse_hash(text)).collect::<Result<_, _>>()?;
    let checks = blocks.iter().map(|block| check_block_lost(cx, *block)).collect();
    flow::try_join_bounded(checks).await?;
    Ok(blocks)
}

async fn check_block_lost(cx: &Cx, block: Hash) -> Result<(), AdminError> {
    let message = match purge::find_survival(cx, block).await {
        None => return Ok(()),
        Some(Survival::Sound(node)) => format!(
            "block {block} is not lost: node {:.16} has a sound copy. Nothing was deleted. To \
                 fetch it, run `mews block retry-now --all --node '*'`",
            node.to_string()
        ),
        Some(Survival::Unknown(node, PeerError::Disk(reason))) => format!(
            "node {:.16} may have block {block} on a disk that it cannot read: {reason}. \
                 Nothing was deleted. Reconnect that disk, or replace it if it is gone for good",
            node.to_string()
        ),
        Some(Survival::Unknown(node, error)) => format!(
            "node {:.16} may have block {block}, and cannot be asked: {error}. Nothing was \
                 deleted. Start that node, or replace it if it is gone for good",
            node.to_string()
        ),
    };
    Err(AdminError::conflict(ErrorCode::BlockNotLost, message))
}

pub(super) async fn preview_purge(
    cx: &Cx,
    request: PurgeRequest,
) -> Result<api::LocalPreviewPurgeBlocksResponse, AdminError> {
    let found = purge::preview_purge(cx, &check_lost(cx, request).await?).await?;
    let names: BTreeSet<String> = found.names.iter().map(ToString::to_string).collect();
    let more = found.more
        || found.objects + found.uploads > found.names.len() as u64
        || names.len() > PREVIEW_NAMES_MAX;
    let names = names.into_iter().take(PREVIEW_NAMES_MAX).collect();
    let locked = found.locked_names.iter().take(PREVIEW_NAMES_MAX).map(ToString::to_string);
    Ok(api::LocalPreviewPurgeBlocksResponse { names, more, locked: locked.collect() })
}

pub(super) async fn purge_blocks(
    cx: &Cx,
    request: PurgeRequest,
) -> Result<api::LocalPurgeBlocksResponse, AdminError> {
    let blocks = check_lost(cx, request).await?;
    let Purge { objects, uploads, references, unknown, more, unneeded, locked, .. } =
        purge::purge_blocks(cx, &blocks).await?;
    // A block of a locked version would otherwise pause the expiry of all buckets until the lock
    // ends.
    inspect::give_up(cx, &[&unneeded[..], &locked].concat()).await?;
    Ok(api::LocalPurgeBlocksResponse {
        blocks_purged: unneeded.len(),
        blocks_given_up: locked.len(),
        block_refs_purged: references,
        objects_deleted: objects,
        uploads_deleted: uploads,
        // Each object has one version.
        versions_deleted: objects,
        refs_without_owner: unknown,
        more,
    })
}
