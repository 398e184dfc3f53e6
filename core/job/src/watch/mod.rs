//! The job `watch` reports what the status needs to know about this node's data: known loss,
//! unreadable versions and snapshots, held rows, the encryption keys in use, expiring access keys,
//! faulty policies, and a jump of the clock.
//!
//! It is the only job that runs every few seconds from the start, so it also has five duties that
//! must not wait:
//!
//! * It stores the errors of the disks, and the mark of a ban.
//! * It adopts the values of variables that were set for all nodes.
//! * It ends the holds of daily snapshots, and lets the trash expire, unless data is in doubt. The
//!   job `snapshot` may be copying the database for a long time.
//! * It notes up to when the other storage nodes have all writes.

mod access;
mod disks;
pub(crate) mod holds;
mod salvage;

use std::collections::BTreeSet;

use holds::review_holds;
use mews_cluster::{
    effect::PeerError,
    node::{WatchReport, control, gossip::Notices},
    problem::{Subject, code},
    task::Cx,
};
use mews_domain::{
    clock,
    loss::Loss,
    meta::{self, MetaRow},
    pager::PAGE_ROWS,
};
use mews_store::{Op, Table, claim, key_use, table::names::MetaKey};

use crate::{
    JobOutcome,
    facts::{
        loss::GIVEN_UP_ROW, offload_progress::assess_doubt, received::record_receipts, recheck,
    },
    gc::pause::OwnFindings,
    keep,
    repair::{self, Repair},
    returning::held_rows,
    rows::{commit_local, scan_meta},
    snapshot::{earlier, unreadable},
    variables,
};

pub use disks::clear_disk_errors;

const BAN_MARK_ROW: MetaRow<meta::Raw> = MetaRow::new(MetaKey::BanMark);

/// Unreadable versions that the status names.
const NAMES_SHOWN: usize = 3;

/// Forgets the known loss and the unreadable versions. Returns false if there are none.
pub async fn confirm_loss(cx: &Cx) -> Result<bool, PeerError> {
    let is_known = meta::LOSS.exists(cx).await?
        || GIVEN_UP_ROW.exists(cx).await?
        || find_unreadable(cx).await?.is_some();
    if is_known {
        let unrepaired = Repair::Objects.unrepaired_row();
        let mut ops =
            vec![meta::LOSS.remove_op(), GIVEN_UP_ROW.remove_op(), unrepaired.remove_op()];
        ops.extend(earlier::accept_restore_op(cx).await?);
        commit_local(cx, ops).await?;
    }
    Ok(is_known)
}

/// Reads the rows, and reports the problems to the node.
pub async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let mut notices = Notices::default();
    let mut problems = Vec::new();
    let loss = meta::LOSS.read(cx).await?;
    let open_salvage = salvage::follow_salvage(cx, loss.is_some()).await?;
    if let Some(loss) = loss {
        let unreadable = || Loss { at: None, text: "Data loss; see the log.".to_owned() };
        let Loss { at, text: mut seen } = loss.sound().unwrap_or_else(unreadable);
        if let Some(row) = &open_salvage {
            seen += " Until you accept the loss, the node keeps its earlier snapshots, and \
                     deletions free no space on it.";
            seen.extend(salvage::offer_undo(cx, row).await.map(|offer| format!(" {offer}")));
        } else {
            seen += " Until you accept the loss, unfinished uploads stay on the disks.";
        }
        problems.push(code::DATA_LOSS.report(Subject::Node, seen).since(at));
    }
    if let Some(since) = GIVEN_UP_ROW.read(cx).await? {
        let seen = "The nodes that were declared destroyed may have held the only copies of \
            recent writes.";
        problems.push(code::RECENT_WRITES_LOST.report(Subject::Node, seen).since(since.sound()));
    }
    if let Some(repair::Unrepaired { count, names }) = find_unreadable(cx).await? {
        let shown = names[..names.len().min(NAMES_SHOWN)].join(", ");
        let seen = format!("Objects or versions that cannot be read: {count}, such as {shown}.");
        problems.push(code::UNREADABLE_OBJECTS.report(Subject::Node, seen));
    }
    let (trusted_clock, jump) = clock::check_clock(cx).await?;
    let suspension = meta::CLAIM_SUSPENSION.read_encoded(cx).await?;
    if let Some(shorter) = claim::shorten_suspension(suspension, cx.own_time().date()) {
        commit_local(cx, vec![shorter]).await?;
    }
    if let Some(jump) = jump.filter(|_| cx.view().ring.full_copy().nodes.len() == 1) {
        problems.push(code::CLOCK_JUMP.report(Subject::Node, jump));
    }
    // Read the end of the repair first: it is written after all the key records that it covers.
    notices.are_keys_counted = repair::has_ended(cx, Repair::Objects).await?;
    let keys = scan_meta(cx, key_use::ROW_KEY_PREFIX, PAGE_ROWS).await?.rows;
    let keys = keys.iter().filter_map(|(row_key, _)| key_use::parse_row_key(row_key));
    let keys: BTreeSet<_> = keys.chain(keep::list_encryption_keys(cx).await?).collect();
    notices.keys_in_use = keys.into_iter().map(u64::from_be_bytes).collect();
    let held_rows = held_rows::count_rows(cx).await?;
    notices.doubt = assess_doubt(cx, held_rows).await?;
    notices.snapshots = earlier::describe_snapshots(cx).await?;
    let due_check = recheck::find_due_check(cx).await?;
    let awaits_check = recheck::is_check_late(cx).await? || recheck::has_open_finding(cx).await?;
    let findings = OwnFindings { problems: &problems, held_rows, awaits_check };
    // A failure must not hide the other findings.
    let holds = review_holds(cx, findings).await;
    notices.holds = holds.as_ref().map_or_default(|holds| holds.summary.clone());
    let restored_from = earlier::read_open_restore(cx).await?.map(|row| row.cluster);
    let report = WatchReport { notices, problems, held_rows, trusted_clock, restored_from };
    cx.ask(control::ReportWatch(report)).await;
    // A failure must not keep the other steps from running.
    let marked = store_ban_mark(cx).await;
    let requested = match due_check.filter(|_| holds.is_ok()) {
        Some(recovery) => recheck::request_check(cx, recovery).await,
        None => Ok(()),
    };
    let ended = async { holds?.end_withdrawn(cx).await }.await;
    let stored = disks::store_errors(cx).await;
    let adopted = variables::adopt_shared_values(cx).await;
    let recorded = record_receipts(cx).await;
    let reviewed = access::check_if_due(cx).await;
    // Last, because a sleeping disk may take seconds to answer.
    let checked = unreadable::check_files(cx).await.and(earlier::search_if_due(cx).await);
    stored.and(adopted).and(marked).and(requested).and(ended).and(recorded).and(checked)?;
    reviewed?;
    Ok(JobOutcome::Done)
}

/// Snapshots take it along, so a node that is restored from one knows of the ban.
async fn store_ban_mark(cx: &Cx) -> Result<(), PeerError> {
    let Some(value) = cx.view().ban_mark.as_deref().map(<[u8]>::to_vec) else { return Ok(()) };
    if BAN_MARK_ROW.read_encoded(cx).await?.is_some_and(|it| it.equals(&value)) {
        return Ok(());
    }
    let key = BAN_MARK_ROW.key().to_vec();
    commit_local(cx, vec![Op::Merge { table: Table::Meta, key, value, inline: None }]).await
}

async fn find_unreadable(cx: &Cx) -> Result<Option<repair::Unrepaired>, PeerError> {
    let leftovers = repair::read_unrepaired(cx, Repair::Objects).await?;
    Ok(leftovers.filter(|leftovers| leftovers.count > 0))
}
