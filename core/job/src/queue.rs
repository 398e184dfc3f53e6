//! Processes the jobs of the queue that are due, oldest first.
//!
//! The queue goes by this node's own clock, because that clock has dated its entries. A due time
//! only starts the checks for a deletion, and permits none.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use mews_base::{
    backoff::Backoff,
    id::{Position, VersionId},
    span::format_seconds,
    time::Instant,
};
use mews_cluster::{
    effect::PeerError, flow::Window, node::pace::WorkKind, task::Cx, view::OwnTime,
};
use mews_domain::{
    clock::{ClockState, assess_clock},
    object::promotion,
    pager::{PAGE_ROWS, Pager},
};
use mews_store::{
    Op, StoreError, Table,
    table::{
        self,
        key::{self, RowRange},
        queue::QueueItem,
    },
};

use crate::{
    JobOutcome,
    gc::{
        blocks::{earlier::adopt_earlier_holds, gate::reap_due_blocks, parked, unlink::ReapEntry},
        claims::resolve_claims,
        drop_replaced::{DropGroup, ReplacedData},
        drop_replicated::DataRef,
        drop_single::is_sole_holder,
        tombstones::{self, Tombstone},
        veto::{CleanupError, Deletion},
    },
    pacing::{backoff_since, rest_after_page, run_concurrently, yield_to_requests},
    report::{NEXT_RUN, fail, note},
    rows::{commit_local, parse_position, remove_op},
};

/// Concurrent jobs: enough to share commits, few enough that their pages (256 rows of some 100
/// bytes each) stay small.
const CONCURRENT_ITEMS: usize = 8;

/// The encoded entries that are processed together: some 15,000, in about 10 MiB of memory. Those
/// of one object share a scan of its versions.
const BATCH_BYTES: usize = 2 << 20;

/// Retry delay of a job that could not reach a node, or whose disk failed.
const RETRY_DELAY: Duration = Duration::from_mins(1);

/// Retry delay of a job that met a damaged row. A repair may replace the row meanwhile.
const DAMAGED_RETRY_DELAY: Duration = Duration::from_hours(1);

/// Retry delays of a job that belongs to an upload. For example, data of a replaced part stays
/// while the upload is open.
const UPLOAD_BACKOFF: Backoff = Backoff::from_secs(60, 3600);

const ITEMS_PER_LOG_LINE: u64 = 10_000;

/// A job counts as misdated only if its due time is too late by more than this. Smaller corrections
/// of a clock are normal.
const MISDATED_MARGIN: Duration = Duration::from_hours(24);

/// A queued job, with the key of its row.
type QueueEntry = (Vec<u8>, QueueItem);

type QueuedDrop<'a> = (&'a QueueEntry, ReplacedData<'a>);

/// Processes the jobs that are due, and then deletes the trashed and parked blocks that need not
/// stay.
pub async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let processed = process_due_jobs(cx).await;
    // Also after an error, which a full disk may have caused.
    let freed = parked::free_blocks(cx).await;
    Ok(processed?.and(freed?))
}

/// Processes all jobs that are due. A job that fails is postponed, and does not block the others.
/// If even that cannot be committed, the row stays as it is, and the run fails.
async fn process_due_jobs(cx: &Cx) -> Result<JobOutcome, PeerError> {
    adopt_earlier_holds(cx).await?;
    resolve_claims(cx).await?;
    let now = cx.own_time();
    let until = key::queue_from(now.after(Duration::from_millis(1)));
    let due = process_range(cx, (Vec::new(), Some(until))).await?;
    if matches!(assess_clock(cx).await?, ClockState::Behind(_)) {
        // Skip the search for misdated jobs. All would look misdated, and get new dates that have
        // passed once the clock is corrected.
        return Ok(due);
    }
    // A job that is due later than any delay allows was queued under a wrong clock. Run it now, or
    // it would wait for as long as that clock was off.
    let config = &cx.view().config;
    let longest = config.tombstone_delay.max(config.block_delay).max(tombstones::BACKOFF.max);
    let longest = longest.max(config.tuning.firm_hold());
    let beyond = now.after(longest).after(MISDATED_MARGIN);
    // The range ends before the trashed and parked blocks, whose due times are no dates.
    let misdated = (key::queue_from(beyond), Some(key::queue_from(key::TRASHED_FROM)));
    Ok(due.and(process_range(cx, misdated).await?))
}

async fn process_range(cx: &Cx, range: RowRange) -> Result<JobOutcome, PeerError> {
    let mut verdict = JobOutcome::Done;
    let mut seen = 0_u64;
    let mut tombstones = Vec::new();
    let mut others = Vec::new();
    let mut batch_bytes = 0;
    let mut pager = Pager::local(cx, Table::Queue, range);
    while let Some(rows) = pager.next_page().await? {
        let before = seen;
        seen += rows.len() as u64;
        // Only a long queue is worth a line in the log.
        if seen / ITEMS_PER_LOG_LINE > before / ITEMS_PER_LOG_LINE {
            log::info!("queue: processed {seen} entries in this run, more are due");
        }
        let mut reaps = Vec::new();
        for (row_key, value) in rows {
            batch_bytes += row_key.len() + value.as_wire().len();
            match table::decode::<QueueItem>(Table::Queue, &value) {
                Ok(QueueItem::Reap { block }) => reaps.push((row_key, block)),
                Ok(QueueItem::Collect { table, key, value, since: waiting_since }) => {
                    let queue_key = row_key;
                    tombstones.push(Tombstone { table, key, value, waiting_since, queue_key });
                }
                Ok(job) => others.push((row_key, job)),
                Err(error) if value.is_damaged() => {
                    // Its data stays until a repair of versions, uploads or block-refs finds it.
                    note!("dropping damaged queue entry {}: {error}", hex::encode(&row_key));
                    commit_local(cx, vec![remove_op(Table::Queue, row_key)]).await?;
                }
                Err(error) => {
                    // An entry that does not decode cannot be queued again, so it stays.
                    fail!(cx, NEXT_RUN, "invalid queue entry {}: {error}", hex::encode(&row_key));
                    verdict = JobOutcome::Failed;
                }
            }
        }
        reap_blocks(cx, reaps).await?;
        rest_after_page(&pager, WorkKind::Backlog).await;
        if batch_bytes >= BATCH_BYTES || !pager.has_more() {
            process_batch(cx, mem::take(&mut others), mem::take(&mut tombstones)).await?;
            batch_bytes = 0;
        }
    }
    Ok(verdict)
}

/// Rests after each [`PAGE_ROWS`] entries.
struct Pacer {
    began: Instant,
    entries: usize,
}

impl Pacer {
    fn new(cx: &Cx) -> Self {
        Self { began: cx.now().mono, entries: 0 }
    }

    /// Call before the work on these entries, so that no rest follows the last ones.
    async fn admit_entries(&mut self, cx: &Cx, entries: usize) {
        if self.entries >= PAGE_ROWS {
            yield_to_requests(cx, WorkKind::Backlog, self.began, 1).await;
            *self = Self::new(cx);
        }
        self.entries += entries;
    }
}

async fn process_batch(
    cx: &Cx,
    entries: Vec<QueueEntry>,
    tombstones: Vec<Tombstone>,
) -> Result<(), PeerError> {
    let entries = remove_repeated_promotions(cx, entries).await?;
    let mut pacer = Pacer::new(cx);
    process_entries(cx, &entries, &mut pacer).await?;
    // Last, because a tombstone that waits for one of those jobs would be postponed by up to a day.
    for page in tombstones.chunks(PAGE_ROWS) {
        pacer.admit_entries(cx, page.len()).await;
        collect_tombstone_page(cx, page.to_vec()).await?;
    }
    Ok(())
}

/// Leaves one promotion for each object. Each deletion of a current version queues one, and each
/// reads all tombstones.
async fn remove_repeated_promotions(
    cx: &Cx,
    entries: Vec<QueueEntry>,
) -> Result<Vec<QueueEntry>, PeerError> {
    let mut objects = BTreeSet::new();
    let (repeated, others): (Vec<QueueEntry>, _) = entries.into_iter().partition(
        |(_, job)| matches!(job, QueueItem::Promote { key } if !objects.insert(key.clone())),
    );
    for page in repeated.chunks(PAGE_ROWS) {
        let ops = page.iter().map(|(row_key, _)| remove_op(Table::Queue, row_key.clone()));
        commit_local(cx, ops.collect()).await?;
    }
    Ok(others)
}

/// Deletes the blocks that neither a snapshot nor the trash keeps, and postpones the others.
async fn reap_blocks(cx: &Cx, entries: Vec<ReapEntry>) -> Result<(), PeerError> {
    let reaped = reap_due_blocks(cx, entries).await?;
    for ((row_key, block), error) in reaped.failed {
        postpone_entry(cx, row_key, QueueItem::Reap { block }, error).await?;
    }
    Ok(())
}

/// Collects a page of tombstones. If a row is damaged, tries each tombstone alone to find it.
async fn collect_tombstone_page(cx: &Cx, tombstones: Vec<Tombstone>) -> Result<(), PeerError> {
    match tombstones::collect_tombstones(cx, tombstones.clone()).await {
        Err(PeerError::Store(StoreError::Damaged { .. })) => {}
        done => return done,
    }
    for tombstone in tombstones {
        if let Err(error) = tombstones::collect_tombstones(cx, vec![tombstone.clone()]).await {
            let row_key = tombstone.queue_key.clone();
            postpone_entry(cx, row_key, tombstone.into_queue_item(), error).await?;
        }
    }
    Ok(())
}

async fn process_entries(
    cx: &Cx,
    entries: &[QueueEntry],
    pacer: &mut Pacer,
) -> Result<(), PeerError> {
    let mut groups: BTreeMap<DropGroup, Vec<QueuedDrop<'_>>> = BTreeMap::new();
    let mut others = Vec::new();
    for entry in entries {
        let Some(data) = ReplacedData::from_job(cx, &entry.1) else {
            others.push(entry);
            continue;
        };
        match data.find_group() {
            Ok(group) => groups.entry(group).or_default().push((entry, data)),
            Err(error) => finish_entry(cx, entry.clone(), Err(error.into())).await?,
        }
    }
    for page in others.chunks(PAGE_ROWS) {
        pacer.admit_entries(cx, page.len()).await;
        process_single_entries(cx, page).await?;
    }
    // Small groups run beside each other. A large group runs alone, because it fills the window by
    // itself.
    let (exclusive, small): (Vec<_>, Vec<_>) = groups
        .iter()
        .partition(|(group, drops)| group.is_upload || drops.len() >= CONCURRENT_ITEMS);
    for page in small.chunks(PAGE_ROWS) {
        pacer.admit_entries(cx, page.len()).await;
        let mut runs = Vec::new();
        for (group, drops) in page {
            runs.push(async {
                Box::pin(process_group(cx, group, drops, 1, &mut Pacer::new(cx))).await
            });
        }
        run_concurrently(CONCURRENT_ITEMS, runs).await?;
    }
    for (group, drops) in exclusive {
        // Two jobs on one upload must not run concurrently.
        let concurrency = if group.is_upload { 1 } else { CONCURRENT_ITEMS };
        process_group(cx, group, drops, concurrency, pacer).await?;
    }
    Ok(())
}

/// Runs the drops of a group around one scan of their object's versions.
async fn process_group(
    cx: &Cx,
    group: &DropGroup,
    drops: &[QueuedDrop<'_>],
    concurrency: usize,
    pacer: &mut Pacer,
) -> Result<(), PeerError> {
    let mut unproven = Vec::new();
    for page in drops.chunks(PAGE_ROWS) {
        pacer.admit_entries(cx, page.len()).await;
        let mut checks = Vec::new();
        for &(entry, data) in page {
            checks.push(async move {
                let result = match data.check_rows(group).await {
                    Ok(Some(permit)) => return Ok(Some((entry, data, permit))),
                    Ok(None) => Ok(None),
                    Err(error) => Err(error),
                };
                finish_entry(cx, entry.clone(), result).await.map(|()| None)
            });
        }
        unproven.extend(run_concurrently(concurrency, checks).await?.into_iter().flatten());
    }
    if unproven.is_empty() {
        return Ok(());
    }
    let ids = unproven.iter().map(|(_, replaced, _)| replaced.data.id).collect();
    let findings = &group.scan_versions(cx, &ids).await;
    for page in unproven.chunks(PAGE_ROWS) {
        pacer.admit_entries(cx, page.len()).await;
        let mut runs = Vec::new();
        for &(entry, data, permit) in page {
            runs.push(async move {
                let is_done = match findings {
                    Ok(findings) => data.drop_unless_named(permit, findings).await,
                    Err(error) => Err(error.clone()),
                };
                let delay = is_done.map(|is_done| if is_done { None } else { Some(RETRY_DELAY) });
                finish_entry(cx, entry.clone(), delay.map_err(CleanupError::Failed)).await
            });
        }
        run_concurrently(concurrency, runs).await?;
    }
    Ok(())
}

/// Removes the finished entries in one commit. After a crash before that commit, they run again and
/// find nothing to do.
async fn process_single_entries(cx: &Cx, entries: &[&QueueEntry]) -> Result<(), PeerError> {
    let mut window = Window::new(CONCURRENT_ITEMS);
    let mut removals = Vec::new();
    for (row_key, job) in entries {
        let is_exclusive = upload_of(job).is_some();
        // Two jobs on one upload must not run concurrently.
        while window.is_full() || (is_exclusive && !window.is_empty()) {
            removals.extend(window.next().await.expect("not empty")?);
        }
        window.push(Box::pin(process_entry(cx, row_key.clone(), job.clone())));
        if is_exclusive {
            removals.extend(window.next().await.expect("just pushed")?);
        }
    }
    while let Some(removal) = window.next().await {
        removals.extend(removal?);
    }
    commit_local(cx, removals).await
}

/// Returns the removal of the entry if its job is done. Postpones any other job.
async fn process_entry(
    cx: &Cx,
    row_key: Vec<u8>,
    mut job: QueueItem,
) -> Result<Option<Op>, PeerError> {
    match run_entry(cx, &mut job).await {
        Ok(None) => Ok(Some(remove_op(Table::Queue, row_key))),
        result => finish_entry(cx, (row_key, job), result).await.map(|()| None),
    }
}

/// Removes a job that has run from the queue, or postpones it. Fails only if the database does.
async fn finish_entry(
    cx: &Cx,
    (row_key, job): QueueEntry,
    retry_delay: Result<Option<Duration>, CleanupError>,
) -> Result<(), PeerError> {
    let retry_delay = match retry_delay {
        Ok(delay) => delay,
        Err(CleanupError::Vetoed(doubt)) => {
            log::debug!("{job:?} postponed: {}", doubt.describe_wait());
            Some(choose_retry_delay(cx.own_time(), &job))
        }
        Err(CleanupError::Failed(error)) => return postpone_entry(cx, row_key, job, error).await,
    };
    let mut ops = vec![remove_op(Table::Queue, row_key)];
    ops.extend(retry_delay.map(|wait| Op::Enqueue { due: cx.own_time().after(wait), job }));
    commit_local(cx, ops).await
}

/// Returns the delay after which the job has to run again, unless it is done.
async fn run_entry(cx: &Cx, job: &mut QueueItem) -> Result<Option<Duration>, CleanupError> {
    let at = |position: &Position, id: &VersionId| DataRef { cx, position: *position, id: *id };
    match job {
        QueueItem::DropData { position, data, unless: None } => {
            let data = at(position, data);
            let permit = data.request_permit(Deletion::GivenUpData).await?;
            // A left-out node drops no data. Its proof that the data is unused may come from one
            // side of a fork, while the present holders still need the data.
            if data.needs_drop(permit).await? && !cx.view().is_left_out {
                data.drop_unreferenced(permit).await?;
            }
        }
        QueueItem::DropUpload { position, upload, unless: None, aborted } => {
            let upload = at(position, upload);
            let permit = upload.request_permit(Deletion::GivenUpData).await?;
            if is_sole_holder(cx.view(), *position) {
                upload.drop_sole_upload(permit).await?;
            } else {
                upload.drop_aborted(permit, aborted.as_deref()).await?;
            }
        }
        QueueItem::DropPart { position, upload, data, since } => {
            let upload = at(position, upload);
            let permit = upload.request_permit(Deletion::GivenUpData).await?;
            if is_sole_holder(cx.view(), *position) {
                upload.drop_sole_part(permit, *data).await?;
            } else if !upload.drop_part(permit, *data).await? {
                let now = cx.own_time();
                let since = *since.get_or_insert(now.date());
                return Ok(Some(backoff_since(now, since, UPLOAD_BACKOFF)));
            }
        }
        QueueItem::TidyUpload { position, upload } => {
            if !at(position, upload).drop_unused_parts().await? {
                return Ok(Some(choose_retry_delay(cx.own_time(), job)));
            }
        }
        QueueItem::Promote { key } => {
            promotion::promote_with_full_scan(cx, parse_position(Table::Object, key)?, key).await?;
        }
        QueueItem::DropData { .. } | QueueItem::DropUpload { .. } => {
            panic!("the data of replaced rows is dropped by the group")
        }
        QueueItem::Collect { .. } => panic!("tombstones are collected by the page"),
        QueueItem::Reap { .. } => panic!("blocks are reaped by the page"),
        QueueItem::Fetch { .. } | QueueItem::Follow { .. } => {
            panic!("blocks to be fetched are in a table of their own")
        }
    }
    Ok(None)
}

/// The delay of a job that waits for a node or for the end of a doubt.
fn choose_retry_delay(now: OwnTime, job: &QueueItem) -> Duration {
    match upload_of(job) {
        // Such a job needs every holder, and may wait for long. It backs off from the start of the
        // upload, for lack of a better date.
        Some(upload) => backoff_since(now, upload.stamp().wall(), UPLOAD_BACKOFF),
        None => RETRY_DELAY,
    }
}

/// Postpones a failed job. If the database itself fails, the run fails.
async fn postpone_entry(
    cx: &Cx,
    row_key: Vec<u8>,
    job: QueueItem,
    error: PeerError,
) -> Result<(), PeerError> {
    let now = cx.own_time();
    let wait = match &error {
        PeerError::Store(StoreError::Engine(_) | StoreError::Closed) => return Err(error),
        PeerError::Store(StoreError::Damaged { .. }) => {
            fail!(cx, DAMAGED_RETRY_DELAY, "{error}, for {job:?}");
            DAMAGED_RETRY_DELAY
        }
        // A node is away, and `status` names it. The job can wait, for weeks if necessary.
        PeerError::Unreachable
        | PeerError::TimedOut
        | PeerError::Busy
        | PeerError::Outdated
        | PeerError::Syncing => {
            let wait = choose_retry_delay(now, &job);
            log::debug!("{job:?} postponed by {}: {error}", format_seconds(wait.as_secs()));
            wait
        }
        PeerError::Malformed
        | PeerError::Missing
        | PeerError::Corrupt
        | PeerError::Full
        | PeerError::MetadataFull
        | PeerError::Disk(_) => {
            fail!(cx, RETRY_DELAY, "{error}, for {job:?}");
            RETRY_DELAY
        }
    };
    let due = now.after(wait);
    let ops = vec![remove_op(Table::Queue, row_key), Op::Enqueue { due, job }];
    commit_local(cx, ops).await
}

fn upload_of(job: &QueueItem) -> Option<VersionId> {
    match job {
        QueueItem::DropUpload { upload, .. }
        | QueueItem::TidyUpload { upload, .. }
        | QueueItem::DropPart { upload, .. } => Some(*upload),
        QueueItem::DropData { .. }
        | QueueItem::Promote { .. }
        | QueueItem::Collect { .. }
        | QueueItem::Reap { .. }
        | QueueItem::Fetch { .. }
        | QueueItem::Follow { .. } => None,
    }
}
