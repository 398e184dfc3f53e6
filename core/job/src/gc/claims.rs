//! Cleans up the claims of conditional writes.

use mews_base::id::VersionId;
use mews_cluster::{effect::PeerError, flow, quorum::ClaimQuorum, task::Cx, view::View};
use mews_domain::{data::Target, object::register, pager::Pager};
use mews_store::{
    Batch, Guard, Op, StoreError, Stored, Table,
    claim::{self, ClaimRow, ClaimState},
    table::{self, key},
};

use crate::rows::{commit_local, get_value, parse_position, remove_op, scan_meta};

/// Completes the conditional writes whose writers are gone, so that they do not take effect much
/// later. Deletes the promises of those that have ended.
pub(crate) async fn resolve_claims(cx: &Cx) -> Result<(), PeerError> {
    let now = cx.own_time().date();
    let mut is_reachable = true;
    let mut pager = Pager::local(cx, Table::Claim, key::ALL);
    while let Some(rows) = pager.next_page().await? {
        let mut forgotten = if rows.is_empty() { None } else { read_forgotten(cx).await? };
        let mut store_forgotten = None;
        let mut removable = Vec::new();
        for (key, value) in rows {
            if let Stored::Sound(claim) = &value {
                match check_claim(cx, &key, claim).await {
                    Err(PeerError::Store(StoreError::Damaged { .. })) => {
                        // The claim stays until the repair of tables has restored the row.
                        continue;
                    }
                    Err(error) => return Err(error),
                    Ok(ClaimState::InProgress) => continue,
                    // If a quorum is missing, the queue need not wait for each key.
                    Ok(ClaimState::Unfinished) if is_holder(cx.view(), &key) => {
                        if is_reachable && let Some(target) = Target::from_row_key(key) {
                            let quorum = ClaimQuorum::Majority;
                            let done = register::complete_proposals(cx, &target, quorum).await;
                            is_reachable = !done.is_err_and(|error| error.is_unavailable());
                        }
                        continue;
                    }
                    // If it is unfinished, this node is a former holder, and the present ones
                    // complete it.
                    Ok(ClaimState::Unfinished | ClaimState::Finished) => {
                        let row: ClaimRow = table::decode(Table::Claim, &value)?;
                        store_forgotten = claim::forget_promise(&mut forgotten, row.promised, now);
                    }
                }
            }
            removable.push((key, value));
        }
        remove_claims(cx, removable, store_forgotten).await?;
    }
    Ok(())
}

/// Removes each of these claims in a batch of its own, because a new claim may have replaced any of
/// them. The batches are sent together, so that they share a sync.
///
/// `store_forgotten` stores the greatest ballot of all these claims. Each batch has it, so their
/// order does not matter.
async fn remove_claims(
    cx: &Cx,
    claims: Vec<(Vec<u8>, Stored)>,
    store_forgotten: Option<Op>,
) -> Result<(), PeerError> {
    let now = cx.own_time().date();
    let mut commits = Vec::new();
    for (key, value) in claims {
        let mut ops = vec![remove_op(Table::Claim, key.clone())];
        if value.is_damaged() {
            ops.push(claim::suspend_claims(now));
        } else {
            ops.extend(store_forgotten.clone());
        }
        let unchanged = Guard::Unchanged { table: Table::Claim, key, value };
        commits.push(cx.commit(cx.view().node, Batch::new(now, ops).with_guard(unchanged)));
    }
    flow::try_join_bounded(commits).await?;
    Ok(())
}

/// The greatest ballot among the deleted promises. A damaged row counts as none, and is replaced.
async fn read_forgotten(cx: &Cx) -> Result<Option<VersionId>, PeerError> {
    let value = scan_meta(cx, claim::FORGOTTEN_BALLOT_KEY, 1).await?.rows.pop();
    let value = value.map(|(_, value)| value);
    Ok(claim::decode_forgotten_ballot(value, cx.own_time().date()))
}

fn is_holder(view: &View, row_key: &[u8]) -> bool {
    parse_position(Table::Claim, row_key).is_ok_and(|position| view.ring.holds(view.node, position))
}

/// The state of the conditional write that made this claim.
async fn check_claim(cx: &Cx, row_key: &[u8], claim: &[u8]) -> Result<ClaimState, PeerError> {
    let claim: ClaimRow = table::decode(Table::Claim, claim)?;
    if claim.at > cx.own_time().after(claim::WRITE_DURATION_MAX) {
        // Its date is from a clock that has been corrected since. A greater promise is always safe,
        // and dates it anew.
        let key = row_key.to_vec();
        let ballot = claim.promised.next(claim.promised);
        commit_local(cx, vec![Op::Claim { key, ballot, proposal: None, writer: None }]).await?;
        return Ok(ClaimState::InProgress);
    }
    if claim.at.after(claim::WRITE_DURATION_MAX) > cx.own_time().date() {
        // The object row does not matter yet. An undo leaves hundreds of such claims each second.
        return Ok(ClaimState::InProgress);
    }
    let row = get_value(cx, Table::Object, row_key).await?;
    let row = row.map(|row| row.require(Table::Object)).transpose()?;
    Ok(claim.state_at(cx.own_time().date(), row.as_deref(), cx.view().config.tombstone_delay)?)
}
