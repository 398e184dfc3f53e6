//! Changes of a version's lock, and deletions of versions in buckets with object lock.
//!
//! Several replicas agree on them like on a conditional write, with the version's own row as
//! [register](super::register). So a lock and a deletion at the same time have the same order on
//! every node: either the deletion is refused, or there is nothing left to lock.

use mews_base::id::VersionId;
use mews_cluster::{
    effect::PeerError,
    quorum::{self, ClaimQuorum, Proposal, ProposalOutcome},
    task::Cx,
};
use mews_store::{
    Guard, ObjectReply,
    table::{
        self,
        lock::{Lock, Retention, RetentionMode},
        object::{Content, ObjectRow, VersionSlot},
    },
};

use super::{
    ObjectError,
    lock_time::LockTime,
    register::{CLAIM_TIMEOUT, ROUNDS_MAX, RowRegister},
    row::{self, StoredObject},
};
use crate::data::{Target, Version};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockChange {
    /// `None` removes the retention.
    Retention(Option<Retention>),
    /// Only an owner of the bucket may end a legal hold. Otherwise, a key that may write could
    /// delete what it has written.
    Hold {
        on: bool,
        by_owner: bool,
    },
    Delete,
}

/// Changes a version, if its lock allows it. `bypass` ignores the governance mode. Returns whether
/// the version exists.
///
/// `stored` is the row that keeps the version, with its payload, if the caller has read it.
pub async fn apply_change(
    cx: &Cx,
    target: &Target,
    version: Version,
    stored: Option<StoredObject>,
    change: LockChange,
    bypass: bool,
) -> Result<bool, ObjectError> {
    let cx = &cx.for_deletion();
    let bucket = target.bucket.to_string();
    let version_target = target.version_row(version);
    let register = RowRegister { cx, target: &version_target, bucket: &bucket };
    let stored = match stored {
        Some(stored) => Some(stored),
        None => ensure_version_row(register, target, version).await?,
    };
    let Some(stored) = stored else { return Ok(false) };
    // Later than the version, whatever its writer's clock said: new tags give its row an empty lock
    // under the version's own ID as ballot, which must lose against this change.
    let mut seen = stored.row.version.stamp();
    let mut known_lock = stored.row.lock;
    let began = cx.now().mono;
    for round in 0..ROUNDS_MAX {
        register.back_off(round).await;
        if cx.now().mono.since(began) > CLAIM_TIMEOUT {
            break;
        }
        let now = LockTime::read(cx, known_lock).await?;
        let ballot = cx.new_version_after(seen);
        // The claim has these guards, too. So no replica accepts a proposal that others would
        // refuse for ever.
        let conditions = change_guards(target, known_lock, change, now);
        let claimed = register
            .claim_guarded(ballot, ClaimQuorum::Majority, &mut seen, conditions.clone())
            .await?;
        let Some(claimed) = claimed else { continue };
        let exists = |row: &ObjectRow| row.content != Content::Deleted;
        let Some(current) = claimed.current.filter(exists) else { return Ok(false) };
        if current.lock != known_lock {
            known_lock = current.lock;
            continue;
        }
        let oldest = register.oldest_place_time(ballot);
        // A majority may have accepted a pending proposal, so complete it before this change.
        let earlier = claimed.proposal.map(|proposal| proposal.row.with_ballot(ballot, oldest));
        let is_ours = earlier.is_none();
        let row = match earlier {
            Some(row) => row,
            None => build_or_explain(&current, change, bypass, ballot, now)?,
        };
        // A job that completes the proposal may write it to a replica that has missed the version.
        let payload = stored.inline.clone().filter(|_| matches!(row.content, Content::Inline(_)));
        let proposal = Proposal { row, payload, manifest: Vec::new() };
        match register.propose(ballot, &proposal, conditions.clone()).await {
            ProposalOutcome::Accepted => {
                write_accepted_row(register, proposal.row, &stored).await?;
                if is_ours {
                    return Ok(true);
                }
            }
            ProposalOutcome::Refused(promised) => seen = seen.max(promised.stamp()),
            ProposalOutcome::GuardFailed { guard } => {
                return Err(row::guard_error(cx, target, Guard::at(&conditions, guard)?).await);
            }
            ProposalOutcome::NoSpace | ProposalOutcome::Uncertain => {}
        }
    }
    Err(ObjectError::Contended)
}

/// Deletes a version for a job, if its lock allows it. Returns whether it did.
pub async fn delete_if_unlocked(
    cx: &Cx,
    target: &Target,
    version: Version,
) -> Result<bool, PeerError> {
    match apply_change(cx, target, version, None, LockChange::Delete, false).await {
        Ok(deleted) => Ok(deleted),
        Err(ObjectError::Locked | ObjectError::LockedUntilClockIsConfirmed) => Ok(false),
        Err(error) => {
            log::info!("a version in a bucket with object lock stays for now: {error}");
            Err(PeerError::Busy)
        }
    }
}

/// Reads the version row. Creates it for a null version from before versioning.
async fn ensure_version_row(
    register: RowRegister<'_>,
    target: &Target,
    version: Version,
) -> Result<Option<StoredObject>, ObjectError> {
    let RowRegister { cx, target: version_target, .. } = register;
    // Read the object row first, because a concurrent write moves the null version from there to
    // its version row.
    let current = match version {
        Version::Null => row::read(cx, target, true).await?,
        Version::Id(_) => None,
    };
    let found = row::read(cx, version_target, true).await?;
    let found = found.filter(|stored| stored.row.content != Content::Deleted);
    let is_null =
        |row: &ObjectRow| row.content.meta().is_some() && Version::of(row) == Version::Null;
    let current = current.filter(|stored| found.is_none() && is_null(&stored.row));
    let Some(current) = current else { return Ok(found) };
    // With a lock, later changes of its tags reach the protected row, too.
    let lock = Some(current.row.lock.unwrap_or_default());
    let row = ObjectRow { slot: Some(VersionSlot::Null), lock, ..current.row.clone() };
    let found =
        ObjectReply { row: table::encode(&row), inline: current.inline.clone(), blocks: vec![] };
    let ops = quorum::build_object_ops(cx, target.position, &target.row_key, &found).await?;
    register.write_accepted(&row.content, ops).await?;
    Ok(row.to_version_row(&target.row_key, true).map(|(_, row)| StoredObject { row, ..current }))
}

/// [`build_changed_row`], whose refusal says so if a confirmation of the clock would lift it.
fn build_or_explain(
    current: &ObjectRow,
    change: LockChange,
    bypass: bool,
    ballot: VersionId,
    now: LockTime,
) -> Result<ObjectRow, ObjectError> {
    let build = |time| build_changed_row(current, change, bypass, ballot, time);
    match build(now) {
        Err(ObjectError::Locked) if build(now.without_doubt()).is_ok() => {
            Err(ObjectError::LockedUntilClockIsConfirmed)
        }
        result => result,
    }
}

/// The new row. Its place follows from its ballot only, for locks and tombstones alike.
fn build_changed_row(
    current: &ObjectRow,
    change: LockChange,
    bypass: bool,
    ballot: VersionId,
    now: LockTime,
) -> Result<ObjectRow, ObjectError> {
    let before = current.lock.unwrap_or_default();
    let row = match change {
        LockChange::Delete => ObjectRow::self_copy(current, ballot, Content::Deleted),
        LockChange::Hold { .. } | LockChange::Retention(_) => current.clone(),
    };
    let lock = match change {
        LockChange::Delete if now.forbids_deletion(before, bypass) => {
            return Err(ObjectError::Locked);
        }
        LockChange::Delete => Lock::default(),
        LockChange::Hold { on: false, by_owner: false } if before.legal_hold == Some(true) => {
            return Err(ObjectError::HoldNeedsOwner);
        }
        LockChange::Hold { on, .. } => Lock { legal_hold: Some(on), ..before },
        LockChange::Retention(retention) => match now.find_retention(before) {
            Some(before) if !may_replace_retention(before, retention, bypass) => {
                return Err(ObjectError::Locked);
            }
            Some(_) | None => Lock { retention, ..before },
        },
    };
    Ok(ObjectRow { lock: Some(Lock { ballot: Some(ballot), ..lock }), ..row })
}

/// Whether a retention in force may be replaced by another one.
fn may_replace_retention(before: Retention, after: Option<Retention>, bypass: bool) -> bool {
    let is_longer =
        after.is_some_and(|after| after.mode == before.mode && after.until >= before.until);
    is_longer || (bypass && before.mode == RetentionMode::Governance)
}

/// The replicas must have the same bucket rules. An expired retention must have expired by their
/// clocks, too.
fn change_guards(
    target: &Target,
    lock: Option<Lock>,
    change: LockChange,
    now: LockTime,
) -> Vec<Guard> {
    let retention = lock.and_then(|lock| lock.retention);
    let ended = retention.filter(|retention| now.has_ended(*retention));
    let ended = ended.filter(|_| !matches!(change, LockChange::Hold { .. }));
    let ended = ended.map(|retention| Guard::After { time: retention.until });
    target.rules_guard().into_iter().chain(ended).collect()
}

/// Writes an accepted row, with all that a replica without this version needs.
async fn write_accepted_row(
    register: RowRegister<'_>,
    row: ObjectRow,
    stored: &StoredObject,
) -> Result<(), ObjectError> {
    let RowRegister { cx, target, .. } = register;
    let found =
        ObjectReply { row: table::encode(&row), inline: stored.inline.clone(), blocks: vec![] };
    let ops = quorum::build_object_ops(cx, target.position, &target.row_key, &found).await?;
    register.write_accepted(&row.content, ops).await
}

#[cfg(test)]
mod tests {
    use mews_base::time::{Stamp, Timestamp};

    use super::*;

    const NOW: Timestamp = Timestamp(1000);

    fn retention_until(mode: RetentionMode, at: u64) -> Option<Retention> {
        Some(Retention { mode, until: Timestamp(at) })
    }

    #[test]
    fn retention_is_only_extended_unless_governance_is_bypassed() {
        use RetentionMode::{Compliance, Governance};
        let may = |before: Option<Retention>, after, bypass| {
            let lock = Some(Lock { retention: before, ..Lock::default() });
            let version = VersionId::new(Stamp(1), [0; 8]);
            let row = ObjectRow { lock, ..ObjectRow::new(version, Content::Marker) };
            build_changed_row(
                &row,
                LockChange::Retention(after),
                bypass,
                version,
                LockTime::assume(NOW),
            )
            .is_ok()
        };
        for (before, after, without, with) in [
            (retention_until(Governance, 2000), retention_until(Governance, 3000), true, true),
            (retention_until(Governance, 2000), retention_until(Governance, 2000), true, true),
            (retention_until(Governance, 2000), retention_until(Governance, 1500), false, true),
            (retention_until(Governance, 2000), retention_until(Compliance, 2000), false, true),
            (retention_until(Governance, 2000), None, false, true),
            (retention_until(Compliance, 2000), retention_until(Compliance, 3000), true, true),
            (retention_until(Compliance, 2000), retention_until(Compliance, 1500), false, false),
            (retention_until(Compliance, 2000), retention_until(Governance, 3000), false, false),
            (retention_until(Compliance, 2000), None, false, false),
            (retention_until(Compliance, 1000), None, true, true),
            (None, retention_until(Compliance, 3000), true, true),
        ] {
            let may = (may(before, after, false), may(before, after, true));
            assert_eq!(may, (without, with), "{before:?} to {after:?}");
        }
    }
}
