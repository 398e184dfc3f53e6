//! Checks that the referenced blocks have files, and queues the others to be fetched. Until the
//! check that is due has passed, the node counts as incomplete.
//!
//! | check | looks for | is due after |
//! |---|---|---|
//! | quick | the first blocks and the newest block of each folder | a start, a change of a directory's state, a fetch |
//! | full | all blocks | a directory was copied, moved, removed, away, or added with blocks; a restore; a failed quick check |
//!
//! At other times, no data disk is touched, so it can sleep.

mod listings;

use std::{collections::BTreeSet, time::Duration};

use mews_base::{id::Hash, time::Timestamp};
use mews_cluster::{
    effect::PeerError, job::BlockCheck, node::pace::WorkKind, quorum, task::Cx, view::View,
};
use mews_domain::{
    meta::{self, MetaRow},
    pager::{PAGE_ROWS, Pager},
};
use mews_store::{
    Op, Stored, Table,
    block::{
        chore::BlockChore,
        presence::{CheckRow, DirIdentities, FullCheck, NEWEST_PREFIX},
        status::DiskState,
    },
    table::{self, block::BlockCountRow, key, names::MetaKey},
};

use self::listings::Listings;
use super::inspect;
use crate::{
    JobOutcome,
    pacing::yield_to_requests,
    report::note,
    rows::{commit_local, is_referenced, parse_block, scan_from, scan_meta},
};

/// A full check pauses after this time, so that the missing blocks are fetched meanwhile.
const TURN_LENGTH: Duration = Duration::from_secs(5);

/// The blocks that a quick check takes from the beginning of a folder, for each data directory.
const BLOCKS_PER_FOLDER: usize = 2;

/// Enough rows for the first blocks of a folder, in most cases.
const FOLDER_PAGE_ROWS: usize = 64;

/// The number of folders in a data directory.
const FOLDER_COUNT: usize = 256;

/// Requests a quick check.
const REQUEST_ROW: MetaRow<bool> = MetaRow::new(MetaKey::BlockCheckDue);

/// Makes or continues the check that is due.
pub(super) async fn run_due_check(cx: &Cx) -> Result<JobOutcome, PeerError> {
    // Its blocks would all count as missing. The check stays due.
    if cx.view().faulty_dirs.values().any(|state| *state == DiskState::Hung) {
        return Ok(JobOutcome::Done);
    }
    let mut row = load_row(cx).await?;
    if !is_current(&row, cx.view()) {
        // A disk with the only copies may be back.
        inspect::retry_all(cx).await?;
        row = begin_check(cx, row).await?;
        meta::BLOCK_CHECK.save(cx, &row).await?;
    }
    let end = cx.now().mono.after(TURN_LENGTH);
    while let Some(full) = row.full.take() {
        let began = cx.now().mono;
        if began >= end {
            return Ok(JobOutcome::Paused);
        }
        row.full = continue_full_check(cx, full).await?;
        meta::BLOCK_CHECK.save(cx, &row).await?;
        if row.full.is_some() {
            yield_to_requests(cx, WorkKind::Recovery, began, 1).await;
        }
    }
    Ok(JobOutcome::Done)
}

pub(super) async fn read_state(cx: &Cx) -> Result<BlockCheck, PeerError> {
    let row = load_row(cx).await?;
    Ok(match &row.full {
        Some(full) => BlockCheck::Full { percent: key::thousandths_before(&full.from) / 10 },
        None if is_current(&row, cx.view()) => BlockCheck::Passed,
        None => BlockCheck::Due,
    })
}

/// Requests a quick check, because a file was missing, and that is rarely the only one. The disks
/// are awake then anyway.
pub(super) fn request_check_op() -> Op {
    REQUEST_ROW.set_op(&true)
}

/// Makes the quick check that was requested, unless another check is due.
pub(super) async fn run_requested_check(cx: &Cx) -> Result<(), PeerError> {
    if !REQUEST_ROW.exists(cx).await? {
        return Ok(());
    }
    let row = load_row(cx).await?;
    if !is_current(&row, cx.view()) || row.full.is_some() {
        return Ok(());
    }
    let mut ops = vec![REQUEST_ROW.remove_op()];
    if !passes_quick_check(cx, &row.dirs).await? {
        ops.push(meta::BLOCK_CHECK.set_op(&CheckRow::unchecked()));
    }
    commit_local(cx, ops).await
}

/// A damaged row proves nothing.
async fn load_row(cx: &Cx) -> Result<CheckRow, PeerError> {
    Ok(meta::BLOCK_CHECK.read_sound(cx).await?.unwrap_or_else(CheckRow::unchecked))
}

fn is_current(row: &CheckRow, view: &View) -> bool {
    (row.boot, row.dir_changes) == (view.boot, view.dir_changes) && *row != CheckRow::unchecked()
}

/// Begins a check, which is a full one unless the directories are those of the last check and pass
/// the quick check. In that case, the result or the progress of the last check still holds. Unused
/// new directories do not count as a difference.
async fn begin_check(cx: &Cx, last: CheckRow) -> Result<CheckRow, PeerError> {
    let view = cx.view();
    let dirs = cx.run_chore(BlockChore::IdentifyDirs).await?.into_dirs();
    let known_returns = if last.boot == view.boot { last.dirs.returns } else { 0 };
    let has_returned = dirs.returns != known_returns;
    let is_same = !has_returned && has_same_markers(cx, &last.dirs, &dirs).await?;
    // No listing is trusted after a directory has returned, because the count of returns does not
    // tell which one was away. Nor is one trusted if unchanged directories fail the quick check,
    // because the unknown cause may have truncated files.
    let listable = if has_returned || (is_same && last.full.is_none()) {
        BTreeSet::new()
    } else {
        list_unchanged_dirs(cx, &last, &dirs).await
    };
    let full = if is_same && passes_quick_check(cx, &dirs).await? {
        last.full
    } else {
        Some(FullCheck::default())
    };
    let may_list = full.is_some()
        && !listable.is_empty()
        && listings::are_reliable(cx, &listable, &list_sample(cx, &dirs).await?).await;
    let listings = if may_list { Listings::new(listable) } else { Listings::default() };
    listings.remember(cx).await;
    Ok(CheckRow { boot: view.boot, dir_changes: view.dir_changes, dirs, full })
}

/// Ignores an added directory that had no block files, because it has taken no block's place.
async fn has_same_markers(
    cx: &Cx,
    last: &DirIdentities,
    dirs: &DirIdentities,
) -> Result<bool, PeerError> {
    if dirs.markers == last.markers {
        return Ok(true);
    }
    let unused = cx.run_chore(BlockChore::ListUnusedDirs).await?.into_paths();
    let mut markers = dirs.markers.clone();
    markers.retain(|path, _| last.markers.contains_key(path) || !unused.contains(path));
    Ok(markers == last.markers)
}

/// The directories whose markers are those of the last check that has ended.
async fn list_unchanged_dirs(cx: &Cx, last: &CheckRow, dirs: &DirIdentities) -> BTreeSet<String> {
    let mut unchanged = BTreeSet::from_iter(dirs.markers.keys().cloned());
    unchanged.retain(|path| last.dirs.markers.get(path) == dirs.markers.get(path));
    if last.full.is_some() {
        // The unfinished check has recorded the markers of copied directories too, so an equal
        // marker proves nothing. Only the directories whose listings that check has trusted remain.
        unchanged = &unchanged & &Listings::recall(cx).await.dirs;
    }
    unchanged
}

/// Checks the next page. Returns `None` after the last one.
async fn continue_full_check(
    cx: &Cx,
    mut check: FullCheck,
) -> Result<Option<FullCheck>, PeerError> {
    let started = *check.started.get_or_insert(cx.own_time().date());
    let mut listings = Listings::recall(cx).await;
    let page = check_listed_page(cx, &check.from, Some(started), &mut listings).await?;
    if page.next.is_none() {
        // Frees the last list.
        listings = Listings::default();
    }
    listings.remember(cx).await;
    check.checked += page.checked;
    check.missing += page.missing;
    let FullCheck { checked, missing, .. } = check;
    if page.next.is_none() && checked > 0 {
        log::info!("checked the files of all {checked} blocks; {missing} are missing");
    }
    Ok(page.next.map(|from| FullCheck { from, ..check }))
}

pub(crate) struct CheckedPage {
    pub checked: u64,
    pub missing: u64,
    /// The first key of the next page.
    pub next: Option<Vec<u8>>,
}

/// Examines the files of a page of referenced blocks, and queues the missing ones.
pub(crate) async fn check_page(cx: &Cx, from: &[u8]) -> Result<CheckedPage, PeerError> {
    check_listed_page(cx, from, None, &mut Listings::default()).await
}

/// As [`check_page`], but skips the blocks in `listings`. [`BlockChore::Search`] describes
/// `copied_before`.
async fn check_listed_page(
    cx: &Cx,
    from: &[u8],
    copied_before: Option<Timestamp>,
    listings: &mut Listings,
) -> Result<CheckedPage, PeerError> {
    let page = scan_from(cx, Table::BlockCount, from).await?;
    let mut blocks = Vec::new();
    for (row_key, value) in page.rows {
        blocks.extend(parse_referenced(&row_key, &value)?);
    }
    let checked = blocks.len() as u64;
    let unlisted = listings.select_unlisted(cx, blocks).await;
    let missing = search_files(cx, unlisted, copied_before).await?;
    inspect::queue_retry(cx, &missing).await?;
    Ok(CheckedPage { checked, missing: missing.len() as u64, next: page.next })
}

/// The blocks of a quick check.
async fn list_sample(cx: &Cx, dirs: &DirIdentities) -> Result<Vec<Hash>, PeerError> {
    let mut blocks = list_first_blocks(cx, BLOCKS_PER_FOLDER * dirs.markers.len()).await?;
    // An older copy of a directory lacks these.
    let newest = scan_meta(cx, NEWEST_PREFIX, FOLDER_COUNT).await?.rows;
    blocks.extend(
        newest.iter().filter_map(|(_, value)| table::decode::<Hash>(Table::Meta, value).ok()),
    );
    Ok(Vec::from_iter(blocks))
}

/// False if a block has no file, and is not known to be missing.
async fn passes_quick_check(cx: &Cx, dirs: &DirIdentities) -> Result<bool, PeerError> {
    for page in list_sample(cx, dirs).await?.chunks(PAGE_ROWS) {
        for block in search_files(cx, page.to_vec(), None).await? {
            if is_unknown_loss(cx, block).await? {
                note!(
                    "block {block} is in use but has no file. Check for a new data directory or a \
                     failed disk. Checking all blocks now and fetching missing ones from other \
                     nodes"
                );
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Whether a block that had no file is still referenced, is not queued to be fetched, and has not
/// arrived since.
async fn is_unknown_loss(cx: &Cx, block: Hash) -> Result<bool, PeerError> {
    if !is_referenced(cx, block).await? {
        return Ok(false);
    }
    let keys = [Table::Fetch, Table::BlockError].map(|table| (table, key::block_count(block)));
    let is_queued = quorum::get_local(cx, keys.to_vec()).await?.iter().any(Option::is_some);
    Ok(!is_queued && !search_files(cx, vec![block], None).await?.is_empty())
}

/// The first `count` referenced blocks of each folder.
async fn list_first_blocks(cx: &Cx, count: usize) -> Result<BTreeSet<Hash>, PeerError> {
    let mut blocks = BTreeSet::new();
    let mut taken = [0; FOLDER_COUNT];
    let mut next = Some(Vec::new());
    while let Some(from) = next {
        let pager = Pager::local(cx, Table::BlockCount, (from, None));
        let page = pager.limit(FOLDER_PAGE_ROWS).first_page().await?;
        next = page.next;
        for (row_key, value) in page.rows {
            let Some(block) = parse_referenced(&row_key, &value)? else { continue };
            let taken = &mut taken[usize::from(block.0[0])];
            if *taken < count {
                *taken += 1;
                blocks.insert(block);
            }
        }
        let folder = next.as_ref().and_then(|from| from.first().copied());
        if let Some(folder) = folder.filter(|it| taken[usize::from(*it)] == count) {
            next = key::after_prefix(&[folder]);
        }
    }
    Ok(blocks)
}

/// The block in a row of [`Table::BlockCount`], if it has references. A damaged count means yes.
fn parse_referenced(row_key: &[u8], value: &Stored) -> Result<Option<Hash>, PeerError> {
    let is_referenced =
        value.is_damaged() || table::decode::<BlockCountRow>(Table::BlockCount, value)?.refs > 0;
    is_referenced.then(|| parse_block(Table::BlockCount, row_key)).transpose()
}

async fn search_files(
    cx: &Cx,
    blocks: Vec<Hash>,
    copied_before: Option<Timestamp>,
) -> Result<Vec<Hash>, PeerError> {
    if blocks.is_empty() {
        return Ok(blocks);
    }
    Ok(cx.run_chore(BlockChore::Search { blocks, copied_before }).await?.into_files())
}
