//! Decides whether `mewsd restore` may replace a database by a snapshot of another cluster.
//!
//! Such a snapshot has none of the present cluster's writes, of which a member may have the only
//! copy. So a node restores it before it joins.

use mews_base::{id::ClusterId, time::Timestamp};
use mews_store::{
    Snapshot, StoreError, Table,
    table::{
        self,
        origin::{ORIGIN_KEY, OriginRow, RestoredRow},
    },
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the snapshot is from another cluster, so it lacks all writes to this node's cluster, and this \
     node may have their only copy. If all metadata was lost and this node has joined without its \
     snapshot, follow the steps of `mews fix`. To replace the database anyway, add --force"
)]
pub struct ForeignSnapshot;

/// How a restored snapshot relates to the cluster of its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreKind {
    OwnCluster,
    /// The node is a member of a cluster that the snapshot is not from.
    OtherCluster,
    /// The node has lost its layout, or has never had one.
    NoCluster,
}

impl RestoreKind {
    /// `origin` is the snapshot's cluster, and `own` that of the node's layout.
    pub fn find(origin: ClusterId, own: Option<ClusterId>) -> Self {
        match own {
            Some(own) if own == origin => Self::OwnCluster,
            Some(_) => Self::OtherCluster,
            None => Self::NoCluster,
        }
    }
}

/// The cluster of a snapshot, if the snapshot names one.
pub fn read_origin(rows: &dyn Snapshot) -> Result<Option<ClusterId>, StoreError> {
    let origin = rows.get(Table::Meta, ORIGIN_KEY)?;
    Ok(table::decode_optional::<OriginRow>(Table::Meta, origin)?.and_then(|origin| origin.cluster))
}

/// Returns the row that the restored database gets, unless the snapshot is from the node's cluster.
///
/// `origin` is the snapshot's cluster, `taken_at` the time in its name, and `own` the cluster of
/// the node's layout.
pub fn plan_restore(
    origin: ClusterId,
    taken_at: Option<Timestamp>,
    own: Option<ClusterId>,
    is_forced: bool,
) -> Result<Option<RestoredRow>, ForeignSnapshot> {
    match RestoreKind::find(origin, own) {
        RestoreKind::OwnCluster => Ok(None),
        RestoreKind::OtherCluster if !is_forced => Err(ForeignSnapshot),
        RestoreKind::OtherCluster | RestoreKind::NoCluster => {
            let at = taken_at.unwrap_or(Timestamp(0));
            Ok(Some(RestoredRow { cluster: origin, at, is_accepted: false }))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EARLIER: ClusterId = ClusterId([1; 16]);
    const PRESENT: ClusterId = ClusterId([2; 16]);
    const ROW: RestoredRow = RestoredRow { cluster: EARLIER, at: Timestamp(5), is_accepted: false };

    #[test]
    fn only_a_member_needs_force_for_the_snapshot_of_another_cluster() {
        for (own, is_forced, expected) in [
            (None, false, Ok(Some(ROW))),
            (Some(EARLIER), false, Ok(None)),
            (Some(PRESENT), false, Err(ForeignSnapshot)),
            (Some(PRESENT), true, Ok(Some(ROW))),
        ] {
            assert_eq!(plan_restore(EARLIER, Some(ROW.at), own, is_forced), expected, "{own:?}");
        }
    }

    #[test]
    fn renamed_snapshot_is_older_than_all_others() {
        let row = RestoredRow { at: Timestamp(0), ..ROW };
        assert_eq!(plan_restore(EARLIER, None, None, false), Ok(Some(row)));
    }
}
