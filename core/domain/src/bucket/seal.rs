//! A seal blocks writes during a bucket's deletion, so that no object is acknowledged after the
//! emptiness check.
//!
//! The deleter first *seals* the bucket on a write quorum of each index shard, and on a majority of
//! all nodes. A sealed replica refuses rows that create an object
//! ([`Guard::Unsealed`](mews_store::Guard::Unsealed)), in the transaction that would store them.
//! The deleter then lists the bucket on a write quorum of sealed replicas of each shard. Every
//! acknowledged write needs one of these replicas. So an object either precedes the seal and is
//! listed, or is refused.
//!
//! A seal holds the stamp of the bucket's alias, and lasts until that alias is renewed. Ballots
//! ([`quorum::change_alias`]) decide both the deletion and the renewal, each only if the alias is
//! unchanged. So a writer that meets a seal neither waits nor trusts a clock: it lifts the seal,
//! which cancels the deletion, or learns that the bucket is deleted. A crashed deleter only costs
//! the next writer this extra step.

use mews_base::{
    id::{BucketId, NodeId, Position},
    time::Stamp,
};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_store::{
    Batch, Op,
    table::access::{AliasRow, BucketRow, Lww, is_internal_alias},
};

use super::alias::build_change;

/// Seals a bucket under the alias with this stamp. Returns the nodes that have stored the seal.
pub(super) async fn seal_bucket(
    cx: &Cx,
    id: BucketId,
    row: &BucketRow,
    name: &str,
    at: Stamp,
) -> Result<Vec<NodeId>, PeerError> {
    let mut row = row.clone();
    row.seals.insert(name.to_owned(), at);
    let op = Op::merge(id.0, &row);
    let batch = Batch::new(cx.now().wall, vec![op]);
    quorum::write_full_copy_at(cx, &shard_positions(id, &row), batch).await
}

pub fn shard_positions(id: BucketId, row: &BucketRow) -> Vec<Position> {
    row.all_shards().into_iter().map(|shard| Position::of_shard(id, shard)).collect()
}

/// Why a seal could not be lifted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LiftError {
    Deleted {
        name: String,
    },
    /// Too few nodes answer.
    Peer(PeerError),
}

impl From<PeerError> for LiftError {
    fn from(error: PeerError) -> Self {
        Self::Peer(error)
    }
}

/// Lifts a bucket's seal for a writer of these positions. Afterwards, no deletion in progress can
/// succeed.
///
/// # Errors
/// The bucket is deleted; or too few nodes answer.
pub async fn lift_seal(cx: &Cx, id: BucketId, positions: &[Position]) -> Result<(), LiftError> {
    let row: Option<BucketRow> = quorum::get_confirmed_row(cx, &id.0).await?;
    let row = row.ok_or(PeerError::Busy)?;
    let used: Vec<_> = row.aliases.iter().filter(|(_, used)| used.value && !row.deleted).collect();
    if used.is_empty() && !row.deleted {
        // The deleter has added a hidden alias that has not arrived yet. The writer retries.
        return Ok(());
    }
    let mut renewed = BucketRow { aliases: Default::default(), ..row.clone() };
    for (name, used) in used {
        let decided = renew_alias(cx, id, &row, name, used).await?;
        if decided.bucket.value == Some(id) {
            let at = decided.bucket.at;
            renewed.aliases.insert(name.clone(), Lww { at, value: true });
        }
    }
    if renewed.aliases.is_empty() {
        let mut names = row.aliases.keys().filter(|name| !is_internal_alias(name));
        return Err(LiftError::Deleted { name: names.next().cloned().unwrap_or_default() });
    }
    // A majority of all nodes has the renewal, but the replicas that refused the write may not.
    let op = Op::merge(id.0, &renewed);
    let batch = Batch::new(cx.now().wall, vec![op]);
    quorum::write_full_copy_at(cx, positions, batch).await?;
    Ok(())
}

/// Gives an alias a later stamp if it still points to this bucket.
async fn renew_alias(
    cx: &Cx,
    id: BucketId,
    row: &BucketRow,
    name: &str,
    used: &Lww<bool>,
) -> Result<AliasRow, PeerError> {
    let now = cx.now().wall;
    let seen = row.seals.get(name).copied().unwrap_or(Stamp(0)).max(used.at);
    quorum::change_alias(cx, name, |current| {
        let at = Stamp::later_than(now, seen.max(current.bucket.at));
        (current.bucket.value == Some(id)).then(|| build_change(id, row, name, at, true))
    })
    .await
}
