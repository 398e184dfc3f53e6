//! Fetches blocks from other nodes: those of a new partition, and those whose file is lost or damaged.
//!
//! [`Table::Fetch`] lists the blocks to check. Hooks, the scrub, reads and repairs add to it. A block that is needed
//! here and has no sound file is fetched from the nearest node that has it. If no node provides the block, it gets a
//! row in [`Table::BlockError`]. It is retried after a minute, then after two, and in the end every hour.

use std::{
    fmt::Write as _,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{Verdict, commit_local, damaged, is_needed, pace::Slice, remove, scan_local};
use crate::{
    block::{
        Payload,
        chore::{Chore, ChoreReport, Soundness},
        encoding,
    },
    effect::PeerError,
    flow::Window,
    id::{Hash, NodeId, Position},
    node::pace::Work,
    quorum,
    store::{Batch, Guard, Op, Outcome, Read, Table, is_damaged},
    table::{self, block::BlockErrorRow, key, queue::QueueItem},
    task::Cx,
    time::Timestamp,
    view::View,
};

/// The retry delay after the first failure. It doubles with each further one.
pub(super) const RETRY: Duration = Duration::from_secs(60);

/// The maximum retry delay.
pub(super) const RETRY_MAX: Duration = Duration::from_secs(3600);

/// Blocks between two rests, and between two commits of the progress.
const PAGE: usize = 64;

/// The key of the [`FetchedRow`] in [`Table::Meta`].
pub(super) const KEY: &[u8] = b"fetched";

/// The progress of fetching: the value of the row at [`KEY`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FetchedRow {
    /// When the queue last had its first block after being empty. The counts begin there.
    #[serde(rename = "s")]
    pub since: Timestamp,
    #[serde(rename = "c")]
    pub checked: u64,
    #[serde(rename = "f")]
    pub fetched: u64,
    /// The uncompressed size of the fetched blocks.
    #[serde(rename = "b")]
    pub bytes: u64,
}

/// Checks the queued blocks for one time slice. Once the disk is full, it fetches nothing more, and only strikes off the
/// blocks that are here or not needed. Then the run fails with [`PeerError::Full`].
pub(super) async fn run(cx: Cx, view: &View) -> Result<Verdict, PeerError> {
    let slice = Slice::begin(cx, view);
    revive(cx, view, slice).await?;
    let mut from = Vec::new();
    let mut progress = load(cx, view).await?;
    let is_full = AtomicBool::new(false);
    let end = || if is_full.load(Relaxed) { Err(PeerError::Full) } else { Ok(()) };
    loop {
        let began = cx.now().mono;
        let page = scan_local(cx, view, Table::Fetch, from, None, PAGE).await?;
        if !page.rows.is_empty() {
            if progress.checked == 0 {
                progress.since = cx.now().wall;
            }
            let worked = side_by_side(cx, view, slice, page.rows, &is_full, &mut progress).await;
            save(cx, view, &progress).await?;
            worked?;
        }
        match page.next {
            Some(_) if slice.is_over(cx) => return end().map(|()| Verdict::Paused),
            Some(next) => from = next,
            None => break,
        }
        slice.rest(cx, Work::Missing, began).await;
    }
    end()?;
    end_of_queue(cx, view, progress).await?;
    Ok(Verdict::Done)
}

/// Once the queue is empty, logs the counts and resets them.
async fn end_of_queue(cx: Cx, view: &View, progress: FetchedRow) -> Result<(), PeerError> {
    let counts = Read::Count(vec![Table::Fetch]);
    let left = quorum::read_local(cx, view, counts).await?.into_counts();
    let FetchedRow { checked, fetched, bytes, .. } = progress;
    if checked == 0 || left != [0] {
        return Ok(());
    }
    log::info!("fetch: checked {checked} blocks, fetched {fetched} ({bytes} bytes)");
    commit_local(cx, view, vec![remove(Table::Meta, KEY.to_vec())]).await
}

/// All zeros while nothing is queued.
pub(super) async fn load(cx: Cx, view: &View) -> Result<FetchedRow, PeerError> {
    let mut values = quorum::get_local(cx, view, vec![(Table::Meta, KEY.to_vec())]).await?;
    let Some(value) = values.pop().flatten() else { return Ok(FetchedRow::default()) };
    Ok(table::decode(Table::Meta, &value).unwrap_or_else(|error| {
        log::warn!("fetch: cannot read the saved progress, starting at 0: {error}");
        FetchedRow::default()
    }))
}

async fn save(cx: Cx, view: &View, row: &FetchedRow) -> Result<(), PeerError> {
    let (key, value) = (KEY.to_vec(), table::encode(row));
    commit_local(cx, view, vec![Op::Merge { table: Table::Meta, key, value, inline: None }]).await
}

/// Queues failed blocks again whose retry delay is over. While many blocks cannot be fetched, each run reads all their
/// rows, of some 200 bytes each, with the rest of the slice after each page.
async fn revive(cx: Cx, view: &View, slice: Slice) -> Result<(), PeerError> {
    let mut from = Vec::new();
    loop {
        let began = cx.now().mono;
        let page = scan_local(cx, view, Table::BlockError, from, None, super::PAGE).await?;
        let now = cx.now().wall;
        let mut ops = Vec::new();
        for (row_key, value) in page.rows {
            let block = Hash::from_slice(&row_key);
            let block = block.ok_or_else(|| damaged(Table::BlockError, &row_key))?;
            let mut row = if is_damaged(Table::BlockError, &value) {
                BlockErrorRow { errors: 1, first: now, last: now, next: now, reason: String::new() }
            } else {
                table::decode(Table::BlockError, &value).map_err(PeerError::Store)?
            };
            // A date beyond the maximum delay is from a wrong clock.
            if row.next > now && row.next <= now.after(RETRY_MAX) {
                continue;
            }
            row.next = now.after(backoff(row.errors));
            let value = table::encode(&row);
            ops.push(Op::Merge { table: Table::BlockError, key: row_key, value, inline: None });
            ops.push(Op::Enqueue { due: now, job: QueueItem::Fetch { block } });
        }
        if !ops.is_empty() {
            commit_local(cx, view, ops).await?;
        }
        let Some(next) = page.next else { return Ok(()) };
        from = next;
        slice.rest(cx, Work::Missing, began).await;
    }
}

/// The retry delay after this many failures in a row.
pub(super) fn backoff(errors: u32) -> Duration {
    RETRY.saturating_mul(1 << errors.saturating_sub(1).min(16)).min(RETRY_MAX)
}

async fn side_by_side(
    cx: Cx,
    view: &View,
    slice: Slice,
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    is_full: &AtomicBool,
    progress: &mut FetchedRow,
) -> Result<(), PeerError> {
    let mut window = Window::new(slice.window());
    let mut count = |looked: Looked| {
        progress.checked += 1;
        if let Looked::Fetched { len } = looked {
            progress.fetched += 1;
            progress.bytes += u64::from(len);
        }
    };
    for (row_key, value) in rows {
        if window.is_full() {
            count(window.next().await.expect("a full window is not empty")?);
        }
        if slice.is_over(cx) {
            break;
        }
        window.push(one(cx, view, row_key, value, is_full));
    }
    while let Some(looked) = window.next().await {
        count(looked?);
    }
    Ok(())
}

/// The result of checking a block.
enum Looked {
    /// This node has no reference to it.
    NotNeeded,
    /// Its file is sound and durable.
    Sound,
    /// It was fetched, with `len` bytes uncompressed, and stored. Its row is removed from the queue.
    Fetched { len: u32 },
    /// No node provided it.
    Failed { reason: String },
    /// A node provided it, but no data directory could store it.
    Unstored { reason: String },
    /// There is no room for it. It stays in the queue.
    NoRoom,
}

/// Checks a block and removes it from the queue. If the database or the disk fails, so does the run: blocks that cannot
/// be stored are not worth a transfer each.
async fn one(
    cx: Cx,
    view: &View,
    row_key: Vec<u8>,
    value: Vec<u8>,
    is_full: &AtomicBool,
) -> Result<Looked, PeerError> {
    let block = Hash::from_slice(&row_key).ok_or_else(|| damaged(Table::Fetch, &row_key))?;
    let began = cx.now().mono;
    let looked = look(cx, view, block, &value, is_full).await?;
    note(view, &looked, cx.now().mono.since(began));
    match &looked {
        Looked::NotNeeded | Looked::Sound => {
            cx.commit(view.node, struck_off(cx, block, value)).await?;
        }
        Looked::Fetched { .. } | Looked::NoRoom => {}
        Looked::Failed { reason } => fail(cx, view, block, value, reason).await?,
        Looked::Unstored { reason } => {
            // The next run begins with another block, whose data directory may work.
            fail(cx, view, block, value, reason).await?;
            return Err(PeerError::Disk(reason.clone()));
        }
    }
    Ok(looked)
}

/// Updates the metrics.
fn note(view: &View, looked: &Looked, took: Duration) {
    let fetches = &view.metrics.fetches;
    fetches.looked_at.increment();
    fetches.duration.took(took);
    match looked {
        Looked::NotNeeded | Looked::Sound => {}
        Looked::Fetched { .. } => fetches.fetched.increment(),
        Looked::Failed { .. } | Looked::Unstored { .. } | Looked::NoRoom => {
            fetches.failed.increment();
        }
    }
}

/// Removes a block from the queue and from the list of errors, unless it has been queued again meanwhile.
fn struck_off(cx: Cx, block: Hash, value: Vec<u8>) -> Batch {
    let key = key::block_count(block);
    let ops = vec![remove(Table::Fetch, key.clone()), remove(Table::BlockError, key.clone())];
    let unchanged = Guard::Unchanged { table: Table::Fetch, key, value };
    Batch::new(cx.now().wall, ops).guarded(unchanged)
}

async fn look(
    cx: Cx,
    view: &View,
    block: Hash,
    value: &[u8],
    is_full: &AtomicBool,
) -> Result<Looked, PeerError> {
    if !is_needed(cx, view, block).await? {
        return Ok(Looked::NotNeeded);
    }
    let mut damaged = false;
    match cx.chore(Chore::VerifyAndSync(block)).await {
        Ok(ChoreReport::Checked(Soundness::Sound)) => return Ok(Looked::Sound),
        Ok(ChoreReport::Checked(Soundness::Damaged)) => damaged = true,
        Ok(ChoreReport::Checked(Soundness::Missing)) => {}
        Ok(other) => panic!("the block store answered Verify with {other:?}"),
        // The disk cannot read or sync the file. A fetched file replaces it.
        Err(PeerError::Disk(reason)) => log::error!("block {block}: {reason}"),
        Err(error) => return Err(error),
    }
    if !view.ring.holds(view.node, Position::of_block(block)) {
        // Struck off, it would be missing if a layout gave its partition back before the reference is let go.
        let reason = "its partition moved to other nodes; it is removed here once they have it";
        return Ok(Looked::Failed { reason: reason.to_owned() });
    }
    if is_full.load(Relaxed) {
        return Ok(Looked::NoRoom);
    }
    let payload = match from_peers(cx, view, block).await {
        Ok(payload) => payload,
        Err(reason) => return Ok(Looked::Failed { reason }),
    };
    let len = payload.len();
    // If the block is no longer needed by now, its file is an orphan, which `job::orphans` finds.
    let held = Guard::Held { block };
    let then = struck_off(cx, block, value.to_vec()).guarded(held);
    match cx.store_block(view.node, as_configured(view, payload), then).await {
        Ok(Outcome::Applied(_)) => {
            if damaged && let Err(error) = cx.chore(Chore::Verify(block)).await {
                // Here the damaged file would have gone; the scrub comes by again.
                log::warn!("cannot verify fetched block {block}: {error}");
            }
            Ok(Looked::Fetched { len })
        }
        Ok(Outcome::Refused { .. }) => Ok(Looked::Fetched { len: 0 }),
        Err(PeerError::Disk(reason)) => Ok(Looked::Unstored { reason }),
        Err(PeerError::Full) => {
            is_full.store(true, Relaxed);
            Ok(Looked::NoRoom)
        }
        Err(error) => Err(error),
    }
}

/// The block from the nearest node that provides it, or the reasons why none does. A node that finds its own copy
/// damaged or missing repairs it itself.
///
/// After the known holders, all other nodes are asked. Of two layouts that were applied at the same time, one is
/// forgotten, and with it the holders of the blocks that were written under it.
async fn from_peers(cx: Cx, view: &View, block: Hash) -> Result<Payload, String> {
    let mut reason = String::new();
    let mut nodes = view.ring.sources(Position::of_block(block));
    let others = view.peers.iter().filter(|(node, peer)| peer.up && !nodes.contains(node));
    let others: Vec<NodeId> = others.map(|(node, _)| *node).collect();
    nodes.extend(others);
    for node in nodes {
        if node == view.node {
            continue;
        }
        let down = view.peers.get(&node).is_some_and(|peer| !peer.up);
        let loaded =
            if down { Err(PeerError::Unreachable) } else { cx.load_block(node, block).await };
        match loaded {
            Ok(payload) => return Ok(payload),
            Err(error) => {
                let comma = if reason.is_empty() { "" } else { ", " };
                write!(reason, "{comma}{node:?}: {error}").expect("text grows");
            }
        }
    }
    Err(if reason.is_empty() { "no other node stores it".to_owned() } else { reason })
}

/// Compresses the block as this node stores blocks, if it arrived uncompressed.
fn as_configured(view: &View, payload: Payload) -> Payload {
    match (payload.plain(), view.config.compression) {
        (Some(plain), level @ Some(_)) => encoding::encode_block(plain, level),
        (Some(_), None) | (None, _) => payload,
    }
}

/// Moves a block from the queue to the list of errors.
async fn fail(
    cx: Cx,
    view: &View,
    block: Hash,
    value: Vec<u8>,
    reason: &str,
) -> Result<(), PeerError> {
    let row_key = key::block_count(block);
    let keys = vec![(Table::BlockError, row_key.clone())];
    let before = quorum::get_local(cx, view, keys).await?.pop().flatten();
    let before = before.and_then(|value| {
        // A damaged row is replaced.
        table::decode::<BlockErrorRow>(Table::BlockError, &value).ok()
    });
    let now = cx.now().wall;
    let errors = before.as_ref().map_or(0, |row| row.errors).saturating_add(1);
    let wait = backoff(errors);
    let level = if view.ring.holds(view.node, Position::of_block(block)) {
        log::Level::Error
    } else {
        log::Level::Debug
    };
    log::log!(level, "cannot fetch block {block}: {reason}; retrying in {} s", wait.as_secs());
    let row = BlockErrorRow {
        errors,
        first: before.map_or(now, |row| row.first),
        last: now,
        next: now.after(wait),
        reason: reason.to_owned(),
    };
    let error = Op::Merge {
        table: Table::BlockError,
        key: row_key.clone(),
        value: table::encode(&row),
        inline: None,
    };
    let ops = vec![remove(Table::Fetch, row_key.clone()), error];
    let unchanged = Guard::Unchanged { table: Table::Fetch, key: row_key, value };
    cx.commit(view.node, Batch::new(now, ops).guarded(unchanged)).await?;
    Ok(())
}
