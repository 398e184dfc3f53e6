//! Decides which parked and trashed blocks are deleted: those whose time is over, and as many
//! others as a tight disk needs.
//!
//! A block that only daily snapshots hold is *parked* at the far end of the queue, in the order of
//! the deletions. The blocks of an ended hold are the oldest, so they are in front. A tight disk
//! takes further blocks from the front, which is called a *yield*. So a yield costs a few old
//! objects as a whole, and not a few blocks of every object. The range of the trash works in the
//! same way.
//!
//! During a pause of expiry, a yield begins at its [`Boundary`] instead of the front.
//!
//! **Invariant:** a yield ends a hold only after its last block. Before a block yields, each hold
//! on the block records the time of the block's deletion in `shortened_until`, and the status then
//! promises only later deletions.

use std::{collections::BTreeSet, time::Duration};

use mews_base::{date, id::Hash, time::Timestamp};
use mews_cluster::{
    effect::PeerError,
    node::{control, pace::WorkKind},
    task::Cx,
};
use mews_domain::pager::{PAGE_ROWS, Pager};
use mews_store::{
    Op, Rows, Table,
    table::{self, block::BlockCountRow, queue::QueueItem},
};

use super::{
    entries::{WaitingRange, is_due_at, read_counts, reschedule_ops},
    expiry::{count_extended, end_hold_for_room},
    gate::{BlockGate, Cover, measure_or_assume},
    hold::{edit_daily, list_daily_holds},
    trashed::{self, TrashLedger},
    unlink::ReapEntry,
};
use crate::{
    JobOutcome,
    gc::pause::{Boundary, read_boundary},
    pacing::{TimeSlice, rest_after_page},
    report::{NEXT_RUN, fail, note},
    rows::{commit_local, remove_op},
};

/// The blocks that are measured together. A yield exceeds the shortage by less than one such group.
const GROUP_LEN: usize = 16;

/// The wait of a block whose deletion has met a damaged row. A repair may replace the row
/// meanwhile.
const DAMAGED_RETRY_DELAY: Duration = Duration::from_hours(1);

/// Once writes have been refused for this long, the later snapshots go even if the disks may not
/// show all freed room yet. A full wait before them, and another one before the spared data, would
/// refuse writes for over a minute.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(15);

/// The blocks that may yield, in the order in which a tight disk takes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tier {
    /// The blocks that only [extended](super::expiry) holds keep.
    Extended,
    Trashed,
    Daily,
}

impl Tier {
    fn range(self) -> WaitingRange {
        match self {
            Self::Extended | Self::Daily => WaitingRange::Parked,
            Self::Trashed => WaitingRange::Trashed,
        }
    }
}

/// The room that a run must still free.
#[derive(Clone, Copy, Debug)]
struct Demand {
    /// The bytes to free. This number never rises during a run, because a later tier could
    /// otherwise yield before an earlier one.
    shortage: u64,
    /// During a pause, only blocks that were deleted after this boundary yield.
    boundary: Option<Boundary>,
    /// The trash also evicts the blocks beyond its budget.
    enforces_budget: bool,
}

/// What happens to the entry at the front of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// The block is gone, or has references again, so only its entry is removed. Its next deletion
    /// queues a new entry.
    Forget,
    /// The entry does not match the block's count, so the block is judged again after the delay of
    /// a deletion. Either the block was deleted a second time, or a repair has rebuilt its count,
    /// and then the block has no other entry.
    Delay,
    /// A hold that never yields keeps the block until this time.
    WaitUntil(Timestamp),
    /// The block belongs in the other range, so it is judged again at once. For example, its
    /// snapshot has failed.
    Move,
    /// Nothing keeps the block any more, so the block is deleted.
    Release,
    /// A daily hold or the trash keeps the block, but its room is needed, so the block is deleted.
    Yield,
    /// A daily hold or the trash keeps the block. The blocks behind it were deleted later, so they
    /// stay too.
    Stop,
}

/// `may_yield` says that the block's tier must free more room than the blocks in front of this one
/// do.
fn judge_entry(
    range: WaitingRange,
    row_key: &[u8],
    count: Option<BlockCountRow>,
    cover: Cover,
    may_yield: bool,
) -> Verdict {
    let Some(count) = count else { return Verdict::Forget };
    if count.refs > 0 {
        return Verdict::Forget;
    }
    if !is_due_at(row_key, range.to_due(&count)) {
        return Verdict::Delay;
    }
    let has_daily_hold = cover.newest_daily.is_some();
    let is_kept = has_daily_hold || cover.is_in_window;
    let home = if has_daily_hold { WaitingRange::Parked } else { WaitingRange::Trashed };
    if is_kept && home != range {
        return Verdict::Move;
    }
    if is_kept && !may_yield {
        return Verdict::Stop;
    }
    match cover.firm_until {
        Some(until) => Verdict::WaitUntil(until),
        None if is_kept => Verdict::Yield,
        None => Verdict::Release,
    }
}

/// Deletes the parked and trashed blocks that need not stay.
///
/// Call only after the queue has parked all blocks that are due. Blocks that become due together
/// are parked in the order of their hashes, so a yield in between would take blocks of many
/// objects.
pub(crate) async fn free_blocks(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let boundary = read_boundary(cx).await?;
    let mut demand = Demand { shortage: read_shortage(cx).await, boundary, enforces_budget: true };
    let mut outcome = free_tier(cx, Tier::Extended, &mut demand).await?;
    if demand.shortage > 0 && end_hold_for_room(cx, boundary, false).await? {
        // Ending the hold frees the snapshot's file, whose size is unknown. Unless writes are
        // refused, assume that it covers the whole shortage until the disks are measured again.
        let is_refusing = cx.ask(control::MeasureShortage).await.refusing_for.is_some();
        let freed = if is_refusing { 0 } else { demand.shortage };
        cx.ask(control::ReportFreed(freed)).await;
        demand.shortage -= freed;
    }
    outcome = outcome.and(free_tier(cx, Tier::Trashed, &mut demand).await?);
    if demand.shortage > 0 {
        outcome = outcome.and(free_tier(cx, Tier::Daily, &mut demand).await?);
    }
    if demand.shortage > 0 && boundary.is_some() {
        outcome = outcome.and(end_refusal(cx, boundary).await?);
    }
    trashed::correct_gap(cx).await?;
    Ok(outcome)
}

/// Call when no block after the `boundary` is left. If writes are refused, gives up the later
/// snapshots. If a new measurement of the disks still shows a refusal, one step of the spared data
/// follows.
async fn end_refusal(cx: &Cx, boundary: Option<Boundary>) -> Result<JobOutcome, PeerError> {
    let mut outcome = JobOutcome::Done;
    let measured = cx.ask(control::MeasureShortage).await;
    if measured.refusing_for.is_none_or(|time| measured.is_outdated && time < REFUSAL_PATIENCE) {
        return Ok(outcome);
    }
    while end_hold_for_room(cx, boundary, true).await? {
        cx.ask(control::ReportFreed(0)).await;
    }
    if cx.ask(control::MeasureShortage).await.is_outdated {
        return Ok(outcome);
    }
    let shortage = measured.bytes.min(measured.step);
    let mut demand = Demand { shortage, boundary: None, enforces_budget: false };
    for tier in [Tier::Extended, Tier::Trashed, Tier::Daily] {
        outcome = outcome.and(free_tier(cx, tier, &mut demand).await?);
    }
    if demand.shortage > 0 && end_hold_for_room(cx, None, false).await? {
        cx.ask(control::ReportFreed(0)).await;
    }
    Ok(outcome)
}

/// Deletes blocks from the front of the tier's range, until the first block that may stay. Lowers
/// the shortage to the bytes that the next tier must free.
async fn free_tier(cx: &Cx, tier: Tier, demand: &mut Demand) -> Result<JobOutcome, PeerError> {
    let yields_from = demand.boundary.map_or_default(|it| tier.range().to_key(it));
    let mut has_skipped_spared = false;
    let slice = TimeSlice::begin(cx);
    let mut outcome = JobOutcome::Done;
    let mut has_found_entries = false;
    // The queue runs each second, and usually the first block stays. So the first page has only one
    // row.
    let mut pager = Pager::local(cx, Table::Queue, tier.range().to_rows()).limit(1);
    while let Some(rows) = pager.next_page().await? {
        if rows.is_empty() {
            break;
        }
        has_found_entries = true;
        let page = decode_page(cx, rows);
        if page.has_invalid_entry {
            outcome = JobOutcome::Failed;
        }
        commit_local(cx, page.repairs).await?;
        demand.shortage = read_shortage(cx).await.min(demand.shortage);
        let mut bytes_needed = demand.shortage;
        if tier == Tier::Trashed && demand.enforces_budget {
            bytes_needed = bytes_needed.max(trashed::read_excess(cx).await?);
        }
        let gate = BlockGate::load(cx).await?;
        if gate.awaits_sync {
            return Ok(outcome);
        }
        let mut plan = plan_page(cx, &gate, tier, page.entries, bytes_needed, &yields_from).await?;
        if tier == Tier::Trashed {
            add_ledger_change(cx, &gate, &mut plan, demand.boundary).await?;
        }
        demand.shortage = demand.shortage.saturating_sub(plan.bytes);
        let stopped_at = plan.stopped_at.take();
        carry_out(cx, &gate, plan).await?;
        if let Some(row_key) = stopped_at {
            if bytes_needed == 0 || row_key >= yields_from {
                return Ok(outcome);
            }
            pager.next = Some(yields_from.clone());
            has_skipped_spared = true;
        }
        if pager.has_more() && slice.is_over(cx) {
            demand.shortage = 0;
            return Ok(outcome.and(JobOutcome::Paused));
        }
        if bytes_needed == 0 {
            rest_after_page(&pager, WorkKind::Backlog).await;
        }
        pager = pager.limit_at_most(PAGE_ROWS);
    }
    if has_skipped_spared {
        return Ok(outcome);
    }
    // The range is empty now, so any bytes that are still counted for it are an error of the
    // estimates.
    if tier == Tier::Trashed {
        trashed::clear_bytes(cx).await?;
    } else if has_found_entries {
        clear_estimates(cx).await?;
    }
    Ok(outcome)
}

/// The bytes that a yield must free now.
async fn read_shortage(cx: &Cx) -> u64 {
    let shortage = cx.ask(control::MeasureShortage).await;
    if shortage.pauses_eviction() { 0 } else { shortage.bytes }
}

/// The rows of one page of a range.
#[derive(Default)]
struct ParkedPage {
    entries: Vec<ReapEntry>,
    /// The changes that take damaged rows and other jobs out of the range.
    repairs: Vec<Op>,
    /// A row is sound, but does not decode. It cannot be queued again, so it stays.
    has_invalid_entry: bool,
}

fn decode_page(cx: &Cx, rows: Rows) -> ParkedPage {
    let now = cx.own_time();
    let mut page = ParkedPage::default();
    for (row_key, value) in rows {
        match table::decode::<QueueItem>(Table::Queue, &value) {
            Ok(QueueItem::Reap { block }) => page.entries.push((row_key, block)),
            // Only an absurd clock gives another job such a due time, so the job becomes due now.
            Ok(job) => {
                page.repairs.push(remove_op(Table::Queue, row_key));
                page.repairs.push(Op::Enqueue { due: now.date(), job });
            }
            Err(error) if value.is_damaged() => {
                note!("dropping damaged queue entry {}: {error}", hex::encode(&row_key));
                page.repairs.push(remove_op(Table::Queue, row_key));
            }
            Err(error) => {
                fail!(cx, NEXT_RUN, "invalid queue entry {}: {error}", hex::encode(&row_key));
                page.has_invalid_entry = true;
            }
        }
    }
    page
}

/// A block whose entry leaves its range.
struct Departure {
    entry: ReapEntry,
    count: BlockCountRow,
    /// The size of its file. A parked block is measured only if it is deleted for room, and has 0
    /// otherwise.
    bytes: u64,
}

/// The verdicts on one page.
#[derive(Default)]
struct Plan {
    /// The changes that precede the deletions.
    ops: Vec<Op>,
    deletions: Vec<Departure>,
    /// The sum of the deletions.
    bytes: u64,
    /// The blocks that stay, and whose entries `ops` removes or moves.
    survivors: Vec<Departure>,
    /// The key of the entry that has got [`Verdict::Stop`].
    stopped_at: Option<Vec<u8>>,
}

/// Judges the entries in their order. The blocks of the tier yield from the key `yields_from` on,
/// until the deletions add up to `bytes_needed`.
async fn plan_page(
    cx: &Cx,
    gate: &BlockGate,
    tier: Tier,
    entries: Vec<ReapEntry>,
    bytes_needed: u64,
    yields_from: &[u8],
) -> Result<Plan, PeerError> {
    let yielding_holds = match tier {
        Tier::Extended if bytes_needed > 0 => count_extended(cx, &gate.daily_holds).await?,
        Tier::Extended | Tier::Trashed => 0,
        Tier::Daily => gate.daily_holds.len(),
    };
    let counts = read_counts(cx, &entries).await?;
    let blocks: Vec<(ReapEntry, Option<BlockCountRow>)> = entries.into_iter().zip(counts).collect();
    let now = cx.own_time();
    let after_delay = now.after(cx.view().config.block_delay);
    let mut plan = Plan::default();
    for group in blocks.chunks(GROUP_LEN) {
        let is_short = plan.bytes < bytes_needed;
        let mut deletions = Vec::new();
        for (entry, count) in group.iter().cloned() {
            let row = count.unwrap_or_default();
            let cover = gate.find_cover(&row);
            let may_yield = is_short
                && entry.0.as_slice() >= yields_from
                && cover.newest_daily.is_none_or(|hold| hold < yielding_holds);
            let departure = Departure { entry: entry.clone(), count: row, bytes: 0 };
            match judge_entry(tier.range(), &entry.0, count, cover, may_yield) {
                Verdict::Forget => plan.ops.push(remove_op(Table::Queue, entry.0)),
                Verdict::Delay => plan.ops.extend(reschedule_ops(entry, after_delay)),
                Verdict::WaitUntil(due) => plan.ops.extend(reschedule_ops(entry, due)),
                Verdict::Move => plan.ops.extend(reschedule_ops(entry, now.date())),
                Verdict::Release | Verdict::Yield => {
                    deletions.push(departure);
                    continue;
                }
                Verdict::Stop => {
                    plan.stopped_at = Some(entry.0);
                    break;
                }
            }
            plan.survivors.push(departure);
        }
        if is_short || tier == Tier::Trashed {
            plan.bytes += measure_departures(cx, &mut deletions).await;
        }
        plan.deletions.extend(deletions);
        if plan.stopped_at.is_some() {
            break;
        }
    }
    Ok(plan)
}

/// Gives each of these blocks the average size of their files, and returns the sum.
async fn measure_departures(cx: &Cx, departures: &mut [Departure]) -> u64 {
    if departures.is_empty() {
        return 0;
    }
    let blocks: Vec<Hash> = departures.iter().map(|departure| departure.entry.1).collect();
    let count = blocks.len() as u64;
    let average = measure_or_assume(cx, blocks).await.div_ceil(count);
    for departure in departures {
        departure.bytes = average;
    }
    average * count
}

/// Lets a plan for the trashed range record the bytes that leave the trash, and its evictions.
async fn add_ledger_change(
    cx: &Cx,
    gate: &BlockGate,
    plan: &mut Plan,
    boundary: Option<Boundary>,
) -> Result<(), PeerError> {
    if plan.deletions.is_empty() && plan.survivors.is_empty() {
        return Ok(());
    }
    measure_departures(cx, &mut plan.survivors).await;
    let mut ledger = TrashLedger::load(cx).await?;
    for departure in plan.deletions.iter().chain(&plan.survivors) {
        ledger.subtract_entry(&departure.entry.0, departure.bytes, boundary);
    }
    for Departure { count, .. } in &plan.deletions {
        if gate.find_cover(count).is_in_window {
            ledger.record_eviction(count.unreferenced_at);
        }
    }
    plan.ops.push(ledger.set_op());
    Ok(())
}

async fn carry_out(cx: &Cx, gate: &BlockGate, plan: Plan) -> Result<(), PeerError> {
    for Departure { count, .. } in &plan.deletions {
        debug_assert_eq!(count.refs, 0, "a block in use never yields");
        debug_assert_eq!(gate.find_cover(count).firm_until, None, "a firm hold never yields");
    }
    commit_local(cx, plan.ops).await?;
    shorten_holds(cx, gate, &plan.deletions).await?;
    let entries = plan.deletions.iter().map(|deletion| deletion.entry.clone()).collect();
    let reaped = gate.reap_free_blocks(cx, entries).await?;
    // A block that a lagging site still keeps is not among the deleted blocks, and frees nothing.
    let deleted: BTreeSet<Hash> = reaped.deleted.into_iter().collect();
    let mut bytes_freed = 0;
    for deletion in &plan.deletions {
        if deleted.contains(&deletion.entry.1) {
            bytes_freed += deletion.bytes;
        }
    }
    if bytes_freed > 0 {
        // The disks are measured only every ten seconds. Without the report, the next run would
        // free the same bytes again.
        cx.ask(control::ReportFreed(bytes_freed)).await;
    }
    let retry_at = cx.own_time().after(DAMAGED_RETRY_DELAY);
    let mut retries = Vec::new();
    for (entry, error) in reaped.failed {
        fail!(cx, DAMAGED_RETRY_DELAY, "cannot delete block {}: {error}", entry.1);
        retries.extend(reschedule_ops(entry, retry_at));
    }
    commit_local(cx, retries).await
}

/// Records in each daily hold which of its blocks are about to yield.
async fn shorten_holds(
    cx: &Cx,
    gate: &BlockGate,
    deletions: &[Departure],
) -> Result<(), PeerError> {
    let now = cx.view().corrected_time(cx.now()).date();
    for (index, hold) in gate.daily_holds.iter().enumerate() {
        let mut last_deleted_at = None;
        let mut bytes = 0;
        for deletion in deletions {
            if hold.row.covers(&deletion.count) {
                last_deleted_at = last_deleted_at.max(deletion.count.unreferenced_at);
            }
            // The bytes of a block count only for its newest hold.
            if gate.find_cover(&deletion.count).newest_daily == Some(index) {
                bytes += deletion.bytes;
            }
        }
        let Some(last_deleted_at) = last_deleted_at else { continue };
        if hold.daily().shortened_until.is_none() {
            note!(
                "a disk is nearly full, so the daily snapshot of {} gives up the data of its \
                 oldest deletions",
                date::to_iso8601(hold.at)
            );
        }
        // A deletion in the future is from a clock that was ahead, so it counts as happening now.
        let until = Some(last_deleted_at.min(now));
        edit_daily(cx, hold.at, move |daily| {
            daily.bytes = daily.bytes.saturating_sub(bytes);
            daily.shortened_until = daily.shortened_until.max(until);
        })
        .await?;
    }
    Ok(())
}

/// Sets the estimated bytes of each daily hold to 0, once no block is parked. The estimates would
/// otherwise keep counting the blocks that have got references again.
async fn clear_estimates(cx: &Cx) -> Result<(), PeerError> {
    for hold in list_daily_holds(cx).await? {
        if hold.daily().bytes > 0 {
            edit_daily(cx, hold.at, |daily| daily.bytes = 0).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mews_store::table::key;

    use super::*;

    #[test]
    fn trashed_block_is_never_deleted_under_a_hold() {
        let count = BlockCountRow { unreferenced_at: Some(Timestamp(1)), ..Default::default() };
        let row_key = key::queue_from(WaitingRange::Trashed.to_due(&count));
        let until = Timestamp(9);
        let young = Cover { is_in_window: true, ..Cover::default() };
        for (cover, may_yield, verdict) in [
            (Cover::default(), false, Verdict::Release),
            (young, false, Verdict::Stop),
            (young, true, Verdict::Yield),
            (Cover { newest_daily: Some(0), ..young }, true, Verdict::Move),
            (Cover { firm_until: Some(until), ..young }, true, Verdict::WaitUntil(until)),
        ] {
            let judged =
                judge_entry(WaitingRange::Trashed, &row_key, Some(count), cover, may_yield);
            assert_eq!(judged, verdict, "{cover:?}, may yield: {may_yield}");
        }
    }

    #[test]
    fn parked_block_is_deleted_only_without_a_hold_or_for_room() {
        let dropped =
            BlockCountRow { unreferenced_at: Some(Timestamp(1)), ..BlockCountRow::default() };
        let dropped_again = BlockCountRow { unreferenced_at: Some(Timestamp(2)), ..dropped };
        let in_use = BlockCountRow { refs: 1, ..BlockCountRow::default() };
        let row_key = key::queue_from(WaitingRange::Parked.to_due(&dropped));
        let until = Timestamp(9);
        let free = Cover::default();
        let daily = Cover { newest_daily: Some(0), ..free };
        let firm = Cover { firm_until: Some(until), ..free };
        let both = Cover { firm_until: Some(until), ..daily };
        for (count, cover, is_short, verdict) in [
            (None, free, false, Verdict::Forget),
            (Some(in_use), free, true, Verdict::Forget),
            (Some(dropped_again), free, false, Verdict::Delay),
            (Some(dropped_again), daily, true, Verdict::Delay),
            (Some(dropped), free, false, Verdict::Release),
            (Some(dropped), Cover { is_in_window: true, ..free }, false, Verdict::Move),
            (Some(dropped), daily, false, Verdict::Stop),
            (Some(dropped), daily, true, Verdict::Yield),
            (Some(dropped), firm, false, Verdict::WaitUntil(until)),
            (Some(dropped), both, false, Verdict::Stop),
            (Some(dropped), both, true, Verdict::WaitUntil(until)),
        ] {
            let judged = judge_entry(WaitingRange::Parked, &row_key, count, cover, is_short);
            assert_eq!(judged, verdict, "{count:?} under {cover:?}, short: {is_short}");
        }
    }
}
