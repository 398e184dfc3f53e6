//! Changes of a version's lock, and deletions of versions in buckets with object lock.
//!
//! Several replicas agree on them like on a [conditional write](crate::s3::object::conditional), with the version's own row as
//! register. So a lock and a deletion at the same time have the same order on every node: either the deletion is refused,
//! or there is nothing left to lock.

use crate::{
    effect::PeerError,
    id::VersionId,
    quorum::{self, Grant, Proposal, Proposed},
    s3::{
        access,
        call::{Target, Version},
        error::{Code, S3Error},
        object::{
            register::{CLAIM_MAX, ROUNDS, Register},
            row::{self, Stored},
        },
    },
    store::{Found, Guard},
    table::{
        self,
        lock::{Lock, Retention, RetentionMode},
        object::{Content, ObjectRow, Slot},
    },
    task::Cx,
    time::{Stamp, Timestamp},
    view::View,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// `None` removes the retention.
    Retention(Option<Retention>),
    /// Only an owner of the bucket may end a legal hold. Otherwise, a key that may write could delete what it has written.
    Hold {
        on: bool,
        by_owner: bool,
    },
    Delete,
}

/// Changes a version, if its lock allows it. `bypass` ignores the governance mode. Returns whether the version exists.
///
/// `stored` is the row that keeps the version, with its payload, if the caller has read it.
pub(crate) async fn change(
    cx: Cx,
    view: &View,
    target: &Target,
    version: Version,
    stored: Option<Stored>,
    change: Change,
    bypass: bool,
) -> Result<bool, S3Error> {
    let view = &view.for_deletion();
    let bucket = target.bucket.to_string();
    let own = Target { row_key: target.version_key(version), ..target.clone() };
    let register = Register { cx, view, target: &own, bucket: &bucket };
    let stored = match stored {
        Some(stored) => Some(stored),
        None => kept(register, target, version).await?,
    };
    let Some(stored) = stored else { return Ok(false) };
    let (mut seen, mut known) = (Stamp(0), stored.row.lock);
    let began = cx.now().mono;
    for round in 0..ROUNDS {
        register.pause(round).await;
        if cx.now().mono.since(began) > CLAIM_MAX {
            break;
        }
        let ballot = cx.version_past(seen);
        // The claim has these guards, too. So no replica accepts a proposal that others would refuse for ever.
        let conditions = guards(target, known, change, cx.now().wall);
        let claimed =
            register.claim_if(ballot, Grant::Majority, &mut seen, conditions.clone()).await?;
        let Some(claimed) = claimed else { continue };
        let exists = |row: &ObjectRow| row.content != Content::Deleted;
        let Some(current) = claimed.current.filter(exists) else { return Ok(false) };
        if current.lock != known {
            known = current.lock;
            continue;
        }
        let oldest = register.oldest(ballot);
        // A majority may have accepted a pending proposal, so complete it before this change.
        let earlier = claimed.proposal.map(|proposal| proposal.row.with_ballot(ballot, oldest));
        let is_ours = earlier.is_none();
        let row = match earlier {
            Some(row) => row,
            None => changed(&current, change, bypass, ballot, cx.now().wall)?,
        };
        // A job that completes the proposal may write it to a replica that has missed the version.
        let payload = stored.inline.clone().filter(|_| matches!(row.content, Content::Inline(_)));
        let proposal = Proposal { row, payload, manifest: Vec::new() };
        match register.propose(ballot, &proposal, conditions.clone()).await {
            Proposed::Accepted => {
                publish(register, proposal.row, &stored).await?;
                if is_ours {
                    return Ok(true);
                }
            }
            Proposed::Refused(promised) => seen = seen.max(promised.stamp()),
            Proposed::Unwanted { guard } => {
                return Err(row::refused(cx, view, target, &conditions[guard]).await);
            }
            Proposed::Uncertain => {}
        }
    }
    Err(row::too_fast())
}

/// Deletes a version for a job, if its lock allows it. Returns whether it did.
pub(crate) async fn delete(
    cx: Cx,
    view: &View,
    target: &Target,
    version: Version,
) -> Result<bool, PeerError> {
    match change(cx, view, target, version, None, Change::Delete, false).await {
        Ok(deleted) => Ok(deleted),
        Err(error) if error.code == Code::AccessDenied => Ok(false),
        Err(error) => {
            log::info!("a version in a bucket with object lock stays for now: {error}");
            Err(PeerError::Busy)
        }
    }
}

/// Reads the version row. Creates it for a null version from before versioning.
async fn kept(
    register: Register<'_>,
    target: &Target,
    version: Version,
) -> Result<Option<Stored>, S3Error> {
    let Register { cx, view, target: own, .. } = register;
    // Read the object row first, because a concurrent write moves the null version from there to its version row.
    let current = match version {
        Version::Null => row::read(cx, view, target, true).await?,
        Version::Id(_) => None,
    };
    let found = row::read(cx, view, own, true).await?;
    let found = found.filter(|stored| stored.row.content != Content::Deleted);
    let is_null =
        |row: &ObjectRow| row.content.meta().is_some() && Version::of(row) == Version::Null;
    let current = current.filter(|stored| found.is_none() && is_null(&stored.row));
    let Some(current) = current else { return Ok(found) };
    // With a lock, later changes of its tags reach the protected row, too.
    let lock = Some(current.row.lock.unwrap_or_default());
    let row = ObjectRow { slot: Some(Slot::Null), lock, ..current.row.clone() };
    let found = Found { row: table::encode(&row), inline: current.inline.clone(), blocks: vec![] };
    let ops = quorum::whole(cx, view, target.position, &target.row_key, &found).await?;
    register.write(&row.content, ops).await?;
    Ok(row.kept(&target.row_key, true).map(|(_, row)| Stored { row, ..current }))
}

/// The new row. Its place follows from its ballot only, for locks and tombstones alike.
fn changed(
    current: &ObjectRow,
    change: Change,
    bypass: bool,
    ballot: VersionId,
    now: Timestamp,
) -> Result<ObjectRow, S3Error> {
    let before = current.lock.unwrap_or_default();
    let row = match change {
        Change::Delete => ObjectRow::copy_of(current, ballot, Content::Deleted),
        Change::Hold { .. } | Change::Retention(_) => current.clone(),
    };
    let lock = match change {
        Change::Delete if before.forbids_deletion(now, bypass) => return Err(locked_error()),
        Change::Delete => Lock::default(),
        Change::Hold { on: false, by_owner: false } if before.hold == Some(true) => {
            return Err(access::denied("only a key that owns the bucket may end a legal hold."));
        }
        Change::Hold { on, .. } => Lock { hold: Some(on), ..before },
        Change::Retention(retention) => match before.retention_at(now) {
            Some(before) if !may_replace(before, retention, bypass) => return Err(locked_error()),
            Some(_) | None => Lock { retention, ..before },
        },
    };
    Ok(ObjectRow { lock: Some(Lock { ballot: Some(ballot), ..lock }), ..row })
}

/// Whether a retention in force may be replaced by another one.
fn may_replace(before: Retention, after: Option<Retention>, bypass: bool) -> bool {
    let is_longer =
        after.is_some_and(|after| after.mode == before.mode && after.until >= before.until);
    is_longer || (bypass && before.mode == RetentionMode::Governance)
}

/// The replicas must have the same bucket rules. An expired retention must have expired by their clocks, too.
fn guards(target: &Target, lock: Option<Lock>, change: Change, now: Timestamp) -> Vec<Guard> {
    let retention = lock.and_then(|lock| lock.retention);
    let ended = retention.filter(|retention| retention.until <= now);
    let ended = ended.filter(|_| !matches!(change, Change::Hold { .. }));
    let ended = ended.map(|retention| Guard::After { time: retention.until });
    target.same_rules().into_iter().chain(ended).collect()
}

/// Writes an accepted row, with all that a replica without this version needs.
async fn publish(register: Register<'_>, row: ObjectRow, stored: &Stored) -> Result<(), S3Error> {
    let Register { cx, view, target, .. } = register;
    let found = Found { row: table::encode(&row), inline: stored.inline.clone(), blocks: vec![] };
    let ops = quorum::whole(cx, view, target.position, &target.row_key, &found).await?;
    register.write(&row.content, ops).await
}

pub(crate) fn locked_error() -> S3Error {
    S3Error::new(Code::AccessDenied, "Access Denied because object protected by object lock.")
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1000);

    fn until(mode: RetentionMode, at: u64) -> Option<Retention> {
        Some(Retention { mode, until: Timestamp(at) })
    }

    #[test]
    fn retention_is_replaced_as_on_aws() {
        use RetentionMode::{Compliance, Governance};
        let may = |before: Option<Retention>, after, bypass| {
            let lock = Some(Lock { retention: before, ..Lock::default() });
            let version = VersionId::new(Stamp(1), [0; 8]);
            let row = ObjectRow { lock, ..ObjectRow::new(version, Content::Marker) };
            changed(&row, Change::Retention(after), bypass, version, NOW).is_ok()
        };
        for (before, after, without, with) in [
            (until(Governance, 2000), until(Governance, 3000), true, true),
            (until(Governance, 2000), until(Governance, 2000), true, true),
            (until(Governance, 2000), until(Governance, 1500), false, true),
            (until(Governance, 2000), until(Compliance, 2000), false, true),
            (until(Governance, 2000), None, false, true),
            (until(Compliance, 2000), until(Compliance, 3000), true, true),
            (until(Compliance, 2000), until(Compliance, 1500), false, false),
            (until(Compliance, 2000), until(Governance, 3000), false, false),
            (until(Compliance, 2000), None, false, false),
            (until(Compliance, 1000), None, true, true),
            (None, until(Compliance, 3000), true, true),
        ] {
            let may = (may(before, after, false), may(before, after, true));
            assert_eq!(may, (without, with), "{before:?} to {after:?}");
        }
    }
}
